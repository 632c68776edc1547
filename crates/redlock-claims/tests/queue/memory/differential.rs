//! Runs the same random calls with the scripts on a real server and on a `MemoryNode`, and compares each reply.

use std::assert_matches;
use std::cell::RefCell;
use std::collections::BTreeSet;

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;
use proptest::strategy::ValueTree as _;
use proptest::test_runner::TestRunner;
use redis::{ConnectionLike as _, Value, cmd};
use redlock_claims::{MAX_PAYLOAD, SCRIPTS};
use redlock_core::{Instant, MemoryNode, Reply, ServerError};
use redlock_driver::QueueScript;

use crate::support::{Fixture, ms};

/// The milliseconds since the last call, a script, and its arguments.
type Step = (u64, QueueScript, Vec<String>);

const START: u64 = 1_800_000_000_000;

fn step() -> impl Strategy<Value = Step> {
    use QueueScript::*;
    let words = |words: &'static [&'static str]| select(words).prop_map(str::to_owned).boxed();
    let id = || words(&["a", "B", "ab", "ü", "c", "d"]);
    let (token, payload) = (|| words(&["t", "u", "v"]), || words(&["", "x", "\r\n"]));
    let (delay, ttl, most) = (
        || words(&["0", "0", "1", "5"]),
        || words(&["2", "30"]),
        || words(&["1", "2", "3"]),
    );
    let (flag, time) = (
        || words(&["0", "1"]),
        (START..START + 40)
            .prop_map(|time| time.to_string())
            .boxed(),
    );
    let (attempt, set) = (words(&["unused", "failed", "dropped", "dropped"]), || {
        words(&["claimed", "failed"])
    });
    let claim = || {
        vec![
            token(),
            ttl(),
            most(),
            words(&["0", "0", "0", "1800000000000000"]),
        ]
    };
    let calls = prop_oneof![
        4 => (Just(Add), vec![id(), payload(), delay(), ttl(), flag()]),
        1 => (Just(Add), vec![id(), payload(), id(), payload(), id(), payload(), delay(), ttl(), flag()]),
        2 => (Just(Update), vec![id(), payload(), ttl(), flag()]),
        8 => (Just(Claim), claim()),
        3 => (Just(Claim), vec(claim(), 2..5).prop_map(|calls| calls.concat())),
        1 => (Just(Prolong), vec![token(), ttl()]),
        1 => (Just(KeyCheck), vec![token()]),
        3 => (Just(Complete), vec![token()]),
        2 => (Just(Complete), vec(token(), 2..5)),
        1 => (Just(Counts), vec![words(&["dead"]), delay()]),
        1 => (Just(Clear), vec![words(&["dead"]), words(&["0", "0", "1800000000020"]), delay(), flag()]),
        5 => (Just(GiveBack), vec![token(), delay(), attempt, most(), words(&["", "17", "\0\n"])]),
        1 => (Just(Backlog), Just(Vec::new())),
        2 => (Just(Counts), Just(Vec::new())),
        3 => (Just(Counts), vec![words(&["age", "age", "fields"])]),
        2 => (Just(List), vec![set(), most()]),
        2 => (Just(List), vec![set(), most(), time, prop_oneof![id(), token()].boxed()]),
        1 => (Just(Revive), vec![id(), flag()]),
        1 => (Just(Remove), vec![id(), flag()]),
        1 => (Just(ReviveOldest), vec![most(), flag()]),
        1 => (Just(Clear), vec![words(&["ready", "later", "claimed", "failed", "items"]), words(&["0"]), flag()]),
    ];
    (select(&[0, 0, 0, 1, 2][..]), calls)
        .prop_map(|(pause, (script, arguments))| (pause, script, arguments))
}

/// Runs the steps on a new queue, and returns the replies, which are the same for both.
fn compare(steps: &[Step]) -> Vec<Reply> {
    let (fixture, mut model, mut now) = (Fixture::new(), MemoryNode::new(), START);
    let (mut connection, added) = (fixture.node.connection(), fixture.key("added"));
    let run = |(pause, script, arguments): &Step| {
        now += pause;
        let lua = SCRIPTS.iter().find(|it| it.kind() == *script).unwrap();
        let text = lua.text();
        let names = text.lines().find_map(|line| {
            line.strip_prefix("local _, ")?
                .strip_suffix(" = unpack(KEYS)")
        });
        let keys: Vec<_> = ["items"]
            .into_iter()
            .chain(names.into_iter().flat_map(|names| names.split(", ")))
            .map(|key| fixture.key(key))
            .collect();
        // The test sets the clock.
        let text = format!(
            "local test_time = {{table.remove(ARGV), (table.remove(ARGV))}}\n{}",
            text.replace("redis.call('TIME')", "test_time")
        );
        let real = connection
            .req_command(
                cmd("EVAL")
                    .arg(text)
                    .arg(keys.len())
                    .arg(&keys)
                    .arg(arguments)
                    .arg(now % 1_000 * 1_000)
                    .arg(now / 1_000),
            )
            .unwrap();

        let bytes: Vec<_> = arguments.iter().map(String::as_bytes).collect();
        let now = Instant::from_epoch(ms(now));
        let reply = lua.execute(&mut model, now, &keys[0], &bytes);
        match (real, &reply) {
            (Value::ServerError(real), Reply::Error(error)) => {
                assert!(real.to_string().contains(error.message()), "{real}");
            }
            (real, reply) => assert_eq!(&convert(real), reply, "{script:?} {arguments:?}"),
        }
        let wakes: Option<String> = cmd("GET").arg(&added).query(&mut connection).unwrap();
        assert_eq!(
            wakes.as_deref(),
            model.get(now, &added),
            "wake-ups after {script:?}"
        );
        reply
    };
    steps.iter().map(run).collect()
}

/// The script looks ids up in groups of 64.
#[test]
fn known_id_is_found_at_each_place_of_a_batch() {
    let add = |ids: std::ops::Range<usize>| {
        let items = ids.flat_map(|id| [id.to_string(), String::new()]);
        (
            0,
            QueueScript::Add,
            items.chain(["0", "30", "0"].map(str::to_owned)).collect(),
        )
    };
    for known in [0, 1, 62, 63, 64, 65, 127, 128] {
        let digits: Vec<_> = (0..129)
            .map(|id| if id == known { b'0' } else { b'1' })
            .collect();
        assert_eq!(
            compare(&[add(known..known + 1), add(0..129)])[1],
            Reply::Text(digits.into())
        );
    }
}

fn convert(value: Value) -> Reply {
    match value {
        Value::Int(number) => Reply::Int(number),
        Value::BulkString(bytes) => Reply::Text(bytes.into()),
        Value::Array(values) => Reply::Array(values.into_iter().map(convert).collect()),
        Value::ServerError(error) => {
            Reply::Error(ServerError::new(error.code(), error.details().unwrap()))
        }
        other => panic!("no script has this reply: {other:?}"),
    }
}

fn runner() -> TestRunner {
    let cases = if std::env::var_os("REDLOCK_LONG").is_some() {
        1_000
    } else {
        40
    };
    TestRunner::new(ProptestConfig {
        cases,
        failure_persistence: None,
        ..ProptestConfig::default()
    })
}

#[test]
#[ignore = "slow"]
fn random_calls_have_the_same_replies() {
    let effective = RefCell::new(BTreeSet::new());
    let result = runner().run(&vec(step(), 1..200), |steps| {
        let done = steps
            .iter()
            .zip(compare(&steps))
            .filter(|(_, reply)| matches!(reply, Reply::Int(1) | Reply::Array(_) | Reply::Text(_)));
        effective
            .borrow_mut()
            .extend(done.map(|((_, script, _), _)| *script as usize));
        Ok(())
    });
    result.unwrap();
    assert_eq!(
        effective.into_inner().len(),
        SCRIPTS.len(),
        "a script has never done anything"
    );
}

fn call(pause: u64, script: QueueScript, words: &[&str]) -> Step {
    (
        pause,
        script,
        words.iter().copied().map(str::to_owned).collect(),
    )
}

/// Random calls on a queue in which each item has crashed twice, which they alone would seldom bring about.
#[test]
#[ignore = "slow"]
fn items_that_go_alone_have_the_same_replies() {
    let ids = ["a", "B", "ab", "c"];
    let mut crashes = Vec::from(ids.map(|id| call(0, QueueScript::Add, &[id, "", "0", "30", "0"])));
    for round in ["first", "second"] {
        crashes.extend(ids.map(|id| {
            call(
                0,
                QueueScript::Claim,
                &[&format!("{round} {id}"), "1", "5", "0"],
            )
        }));
        crashes.push(call(1, QueueScript::Counts, &[]));
    }
    let later = (select(&[1, 1, 1, 125][..]), step()).prop_map(
        |(factor, (pause, script, mut arguments))| {
            if script == QueueScript::Claim {
                arguments[1..3].clone_from_slice(&["400", "5"].map(str::to_owned));
            }
            (factor * pause, script, arguments)
        },
    );
    let result = runner().run(&vec(later, 1..100), |steps| {
        compare(&[crashes.clone(), steps].concat());
        Ok(())
    });
    result.unwrap();
}

/// Random calls while more suspects are in `claimed` or `ready` than one script puts off.
#[test]
#[ignore = "slow"]
fn many_suspects_are_put_off_alike() {
    for is_dropped in [false, true] {
        let ids = Vec::from_iter((0..300).map(|id| id.to_string()));
        let mut steps = Vec::new();
        for id in &ids {
            steps.push(call(0, QueueScript::Add, &[id, "", "0", "30", "0"]));
            steps.push(call(0, QueueScript::Claim, &[id, "1", "2", "0"]));
        }
        let dropped = ids.iter().filter(|_| is_dropped);
        steps.extend(
            dropped.map(|id| call(0, QueueScript::GiveBack, &[id, "0", "dropped", "2", ""])),
        );
        steps.push(call(1, QueueScript::Counts, &[]));
        let mut random = vec(step(), 300).new_tree(&mut runner()).unwrap().current();
        // It would delete the suspects.
        random.retain(|(_, script, _)| *script != QueueScript::Clear);
        steps.extend(random.into_iter().map(|(pause, script, mut arguments)| {
            if script == QueueScript::Claim {
                arguments[2] = "2".to_owned();
            }
            (pause, script, arguments)
        }));
        compare(&steps);
    }
}

#[test]
fn claims_and_pages_stop_at_the_same_item() {
    let mut steps = Vec::new();
    for id in (0..70).map(|id| id.to_string()) {
        steps.push(call(
            0,
            QueueScript::Add,
            &[&id, &"x".repeat(MAX_PAYLOAD / 8), "0", "30", "0"],
        ));
        steps.push(call(0, QueueScript::Claim, &[&id, "1", "1", "0"]));
    }
    steps.push(call(1, QueueScript::Claim, &["last", "1", "1", "0"]));
    steps.extend([
        call(0, QueueScript::Counts, &[]),
        call(0, QueueScript::List, &["failed", "256"]),
    ]);
    assert_matches!(
        &compare(&steps)[..],
        [.., Reply::Int(0), _, Reply::Array(page)] if page.len() == 32
    );
}

#[test]
#[ignore = "slow"]
fn steps_over_all_items_end_at_the_same_item() {
    for (count, size) in [(1_100, 0), (300, 2_000)] {
        let ids = Vec::from_iter((0..count).map(|id| id.to_string() + &"x".repeat(size)));
        let add = |delay| {
            let items = ids.iter().flat_map(|id| [&**id, ""]);
            call(
                0,
                QueueScript::Add,
                &Vec::from_iter(items.chain([delay, "30", "0"])),
            )
        };
        let claim_all =
            || (0..count).map(|id| call(0, QueueScript::Claim, &[&id.to_string(), "1", "1", "0"]));
        let repeat = |times, script, words: &[&str]| vec![call(1, script, words); times];
        let clear = |key| repeat(24, QueueScript::Clear, &[key, "0", "0"]);
        let mut steps = vec![add("0")];
        steps.extend(claim_all());
        steps.extend(repeat(20, QueueScript::Claim, &["last", "1", "1", "0"]));
        steps.push(call(0, QueueScript::Clear, &["dead", "0", "0", "0"]));
        steps.extend(repeat(16, QueueScript::ReviveOldest, &["1090", "0"]));
        steps.extend(
            [
                clear("ready"),
                vec![add("5")],
                clear("later"),
                vec![add("0")],
            ]
            .concat(),
        );
        steps.extend(claim_all().chain(clear("claimed")).chain([call(
            0,
            QueueScript::Counts,
            &[],
        )]));
        assert_eq!(
            compare(&steps).pop(),
            Some(Reply::Array(vec![Reply::Int(0); 7]))
        );
    }
}
