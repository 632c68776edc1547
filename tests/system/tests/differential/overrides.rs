//! The scripts of the second step, a take-over and a restore, on each state of the lock and the counter.

use std::time::Duration;

use redis::{Client, cmd};
use redlock_core::{
    CommandExtras, FencingToken, Instant, MemoryNode, MemoryScript, OtherHolders, Override, Reply,
    script,
};
use redlock_tests::harness::{own_servers, shared_primaries, unique};

use super::step::{Lifetime, Name, Value, What};

#[test]
fn every_override_on_every_state() {
    let [primary] = &shared_primaries(1)[..] else {
        panic!("one node")
    };
    let mut connection = Client::open(primary.url())
        .unwrap()
        .get_connection()
        .unwrap();
    let (now, keys) = (
        Instant::EPOCH,
        [unique("override-lock"), unique("override-fence")],
    );
    let [ours, theirs] = [Name::Ours, Name::Theirs].map(|name| Value::from(name).0);
    let time = What::ProposeTime
        .extras(None)
        .proposal
        .and_then(FencingToken::new)
        .unwrap();
    let (number, take_over) = (time.to_string(), Override::TakeOver(Name::Ours.token()));
    let scripts = [
        (
            script::RAISE_COUNTER,
            Override::RaiseCounter(time),
            What::ProposeTime,
            Name::Ours,
            vec![&ours, "60000", &number],
        ),
        (
            script::TAKE_OVER,
            take_over,
            What::SetNxPx,
            Name::Theirs,
            vec![&theirs, "60000", &ours],
        ),
        (
            script::FENCED_TAKE_OVER,
            take_over,
            What::ProposeTime,
            Name::Theirs,
            vec![&theirs, "60000", &number, &ours],
        ),
        (
            script::RESTORE,
            Override::Restore(Some(time)),
            What::ProposeTime,
            Name::Ours,
            vec![&ours, "60000", &number, ""],
        ),
    ];
    let values = || Value::all().map(|value| Some(value.0)).chain([None]);
    for state in values().flat_map(|value| [[value.clone(), None], [Some(ours.clone()), value]]) {
        for (script, overridden, what, name, arguments) in &scripts {
            let mut model = MemoryNode::new();
            for (key, value) in keys
                .iter()
                .zip(&state)
                .filter_map(|(key, value)| Some((key, value.as_ref()?)))
            {
                model.set(now, key, value, None);
                cmd("SET")
                    .arg(key)
                    .arg(value)
                    .exec(&mut connection)
                    .unwrap();
            }
            let intent = what.intent(&keys[1], *name, Lifetime::Minutes(1));
            let in_memory = MemoryScript::Override(*overridden);
            let modelled = match model.execute_script(
                now,
                &keys[0],
                &intent,
                &what.extras(None),
                &in_memory,
                None,
            ) {
                Reply::Nil => Some(redis::Value::Nil),
                Reply::Ok => Some(redis::Value::Okay),
                Reply::Int(number) => Some(redis::Value::Int(number)),
                Reply::Text(text) => Some(redis::Value::BulkString(text.into())),
                _ => None,
            };
            let real = cmd("EVAL")
                .arg(script)
                .arg(2)
                .arg(&keys)
                .arg(arguments)
                .query(&mut connection)
                .ok();
            assert_eq!(real, modelled, "{overridden:?} on {state:?}");
            for key in &keys {
                let value: Option<String> = cmd("GET").arg(key).query(&mut connection).unwrap();
                let ttl: i64 = cmd("PTTL").arg(key).query(&mut connection).unwrap();
                let modelled = (model.get(now, key), model.pttl(now, key).as_redis().min(0));
                assert_eq!(
                    (value.as_deref(), ttl.min(0)),
                    modelled,
                    "{overridden:?} on {state:?}"
                );
                cmd("DEL").arg(key).exec(&mut connection).unwrap();
            }
        }
    }
}

#[test]
fn restore_treats_the_keys_of_other_holders_as_its_model_does() {
    let Some(servers) = own_servers(1) else {
        return;
    };
    let mut connection = servers[0].connection();
    let now = Instant::EPOCH;
    let keys = ["{r}:first", "{r}:second", "{r}:fence"];
    let ours = Name::Ours.token().to_hex().as_str().to_owned();
    let [earlier, other] = ["e", "f"].map(|digit| digit.repeat(40));
    let labelled = format!("{earlier} label");

    let values = [
        None,
        Some(&ours[..]),
        Some(&earlier),
        Some(&labelled),
        Some(&other),
        Some("no lock"),
    ];
    let states = values
        .iter()
        .flat_map(|first| values.map(|second| [*first, second]));
    for state in states {
        let shared = script::SHARED_COUNTER.to_owned() + &earlier;
        let with_earlier = ["6", "7", "8"].map(|it| [(it, &earlier[..]), (it, &shared[..])]);
        for (counter, replaced) in with_earlier
            .into_iter()
            .flatten()
            .chain([("6", ""), ("8", "*")])
        {
            let mut model = MemoryNode::new();
            cmd("DEL").arg(&keys).exec(&mut connection).unwrap();
            for (key, value) in keys.iter().zip(state) {
                if let Some(value) = value {
                    model.set(now, key, value, Some(Duration::from_secs(600)));
                    servers[0].set_px(key, value, Duration::from_secs(600));
                }
            }
            model.set(now, keys[2], counter, None);
            servers[0].set(keys[2], counter);

            let intent = What::ProposeTime.intent(keys[2], Name::Ours, Lifetime::Minutes(1));
            let mut extras = CommandExtras::default();
            extras.resources = Some([keys[0].into(), keys[1].into()].into());
            let in_memory = MemoryScript::Replace(FencingToken::new(7), replaced.to_owned());
            let modelled = model.execute_script(now, keys[0], &intent, &extras, &in_memory, None);

            let mut call = cmd("EVAL");
            call.arg(script::RESTORE).arg(3).arg(&keys);
            call.arg(&[&ours, "60000", "7", replaced]);
            let case = format!("{state:?} {counter} {replaced}");
            match (call.query(&mut connection).unwrap(), &modelled) {
                (redis::Value::Nil, Reply::Nil) | (redis::Value::Okay, Reply::Ok) => {}
                (redis::Value::Array(found), Reply::Array(_)) => {
                    let tokens = OtherHolders::of(&modelled).unwrap().tokens;
                    assert_eq!(found[0], redis::Value::BulkString(tokens.into()), "{case}");
                }
                (real, _) => panic!("{case}: {real:?}, and in memory {modelled:?}"),
            }
            for key in keys {
                assert_eq!(
                    servers[0].get(key).as_deref(),
                    model.get(now, key),
                    "{case}"
                );
            }
        }
    }
}
