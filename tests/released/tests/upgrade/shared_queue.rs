//! Released workers and current ones work on one queue at the same time.

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::time::Duration;
use std::{env, thread};

use redis::cmd;
use redlock_blocking::claims::{Added, Claims};
use redlock_blocking::{Config, Manager};
use redlock_tests::harness::{HANG_LIMIT, Primary, Random, Stopwatch, shared_primaries, unique};

use crate::support::Program;

pub(crate) struct Shared {
    pub(crate) node: Primary,
    pub(crate) name: String,
}

impl Shared {
    pub(crate) fn new() -> Self {
        Self {
            node: shared_primaries(1).remove(0),
            name: unique("shared"),
        }
    }

    pub(crate) fn old_worker(&self) -> Program {
        let released = env::var_os("REDLOCK_RELEASED_WORKER").expect("set by cargo xtask upgrade");
        Program::start(released, &[self.node.url(), self.name.clone()])
    }

    /// Has the settings of the old one.
    pub(crate) fn new_worker(&self) -> Claims {
        let config = Config::builder()
            .ttl(10 * HANG_LIMIT)
            .operation_timeout(HANG_LIMIT)
            .build()
            .unwrap();
        let queue = Claims::new(
            &Manager::single(self.node.url(), config).unwrap(),
            &*self.name,
        )
        .unwrap();
        queue.configure(|settings| settings.attempts(2)).unwrap()
    }

    /// Checks that the server has only what each empty queue has.
    #[track_caller]
    pub(crate) fn assert_empty(&self) {
        let key = |name| format!("{{{}}}:{name}", self.name);
        let mut keys = self.node.keys_matching(&key("*"));
        // The places of idle workers expire.
        keys.retain(|key| !key.contains("redlock-line"));
        keys.sort();
        assert_eq!(keys, [key("added"), key("items")]);
        let mut fields: Vec<String> = cmd("HKEYS")
            .arg(key("items"))
            .query(&mut self.node.connection())
            .unwrap();
        fields.retain(|field| {
            !["done", "fence", "turn", "suspects", "was_alone"].contains(&&**field)
        });
        assert_eq!(fields, [""; 0]);
    }
}

#[test]
#[ignore = "needs the released program: cargo xtask upgrade"]
fn reason_goes_when_an_old_worker_revives_or_removes_the_item() {
    reason_goes(&[("revive a", "true")]);
    reason_goes(&[("remove a", "true"), ("add a payload 0", "New")]);
}

#[test]
#[ignore = "needs the released program: cargo xtask upgrade"]
fn reason_goes_when_an_old_worker_updates_the_item() {
    reason_goes(&[("update a payload", "Known")]);
}

/// A new worker sets an item aside, and an old one brings it back with these commands.
fn reason_goes(commands: &[(&str, &str)]) {
    let shared = Shared::new();
    let (mut old, new) = (shared.old_worker(), shared.new_worker());
    let reasons = || Vec::from_iter(new.failed(9).unwrap().into_iter().map(|item| item.reason));
    for end in ["complete", "remove", "fail"] {
        new.add("a", "payload").unwrap();
        new.try_claim()
            .unwrap()
            .unwrap()
            .set_aside("too large")
            .unwrap();
        assert_eq!(
            [old.ask("add a other 0"), old.ask("failed")],
            ["Known", "a 1"]
        );
        assert_eq!(reasons(), [Some("too large".into())]);
        if end != "remove" {
            commands
                .iter()
                .for_each(|(command, reply)| assert_eq!(old.ask(command), *reply));
            assert!(old.ask("claim").starts_with("a payload 1 "));
        }
        if end == "fail" {
            old.ask("retry");
            assert!(old.ask("claim").starts_with("a payload 2 "));
            old.ask("retry");
            let own = Some("the last attempt failed".into());
            assert_eq!(reasons(), [own], "the reason is that of an earlier failure");
        }
        old.ask(if end == "complete" {
            "complete"
        } else {
            "remove a"
        });
        shared.assert_empty();
    }
    old.finish();
}

#[test]
#[ignore = "needs the released program: cargo xtask upgrade"]
fn old_worker_gets_the_items_that_new_ones_have_put_off() {
    let shared = Shared::new();
    let (mut old, new) = (shared.old_worker(), shared.new_worker());
    for id in ["a", "b"] {
        new.add(id, "payload").unwrap();
    }
    drop([(); 2].map(|()| new.try_claim().unwrap().unwrap()));
    let alone = new.claim_within(HANG_LIMIT).unwrap().unwrap();
    while new.counts().unwrap().later == 0 {
        assert!(new.try_claim().unwrap().is_none());
    }
    alone.complete().unwrap();
    assert!(old.ask("claim").contains(" payload 2 "));
    old.ask("complete");
    shared.assert_empty();
    old.finish();
}

#[test]
#[ignore = "needs the released program: cargo xtask upgrade"]
fn old_worker_counts_and_gets_many_suspects_and_items_that_were_added_at_once() {
    let shared = Shared::new();
    let (mut old, new) = (shared.old_worker(), shared.new_worker());
    let items = Vec::from_iter((0..100).map(|id| (id.to_string(), "payload")));
    assert!(
        new.add_many(&items)
            .iter()
            .all(|added| *added == Ok(Added::New))
    );
    assert_eq!(
        [old.ask("add 7 other 0"), old.ask("add old payload 0")],
        ["Known", "New"]
    );
    assert_eq!(
        new.add_many(&[("7", ""), ("old", "")]),
        [Added::Known; 2].map(Ok)
    );
    assert!(old.ask("claim").starts_with("0 payload 1 "));
    old.ask("complete");

    drop([(); 100].map(|()| new.try_claim().unwrap().unwrap()));
    let alone = new.claim_within(HANG_LIMIT).unwrap().unwrap();
    while new.counts().unwrap().later < 99 {
        assert!(new.try_claim().unwrap().is_none());
    }
    assert_eq!(old.ask("counts"), "0 99 1 0 1");
    assert_eq!(old.ask("add delayed payload 1"), "New");
    let delayed = new.claim_within(HANG_LIMIT).unwrap().unwrap();
    assert_eq!(delayed.id(), "delayed");
    for claim in [delayed, alone] {
        claim.complete().unwrap();
    }
    for _ in 0..99 {
        assert!(old.ask("claim").contains(" payload 2 "));
        old.ask("complete");
    }
    shared.assert_empty();
    old.finish();
}

/// Two old and two new workers add items, and end their claims in all ways. Each revives what any has set aside.
#[test]
#[ignore = "needs the released program: cargo xtask upgrade"]
fn each_item_is_with_one_worker_at_a_time_and_is_completed_once() {
    let each = if env::var_os("REDLOCK_LONG").is_some() {
        2_500
    } else {
        200
    };
    let (shared, held, completed) = (
        Shared::new(),
        Mutex::new(BTreeSet::new()),
        Mutex::new(BTreeSet::new()),
    );
    let hold = |id: &str| {
        assert!(
            held.lock().unwrap().insert(id.to_owned()),
            "two workers have {id}"
        );
        assert!(
            !completed.lock().unwrap().contains(id),
            "{id} was completed"
        );
        thread::sleep(Duration::from_millis(1));
        held.lock().unwrap().remove(id);
    };
    let since_completion = Mutex::new(Stopwatch::start());
    let done = |id: &str| {
        assert!(completed.lock().unwrap().insert(id.to_owned()));
        *since_completion.lock().unwrap() = Stopwatch::start();
    };
    let work = |number: u64| {
        let (mut old, new) = (
            (number < 2).then(|| shared.old_worker()),
            shared.new_worker(),
        );
        let (mut random, mut ids) = (Random::new(number), 0..each);
        let mut claims = 0;
        while completed.lock().unwrap().len() < 4 * each {
            assert!(
                since_completion.lock().unwrap().elapsed() < HANG_LIMIT,
                "an item is lost: {:?}",
                new.counts()
            );
            let (added, delay) = (
                ids.next().map(|id| format!("{number}-{id}")),
                random.below(2) as u64,
            );
            let (failed, end) = (new.failed(1).unwrap().pop(), random.below(20));
            if let Some(old) = &mut old {
                added.map(|id| old.ask(&format!("add {id} payload {delay}")));
                failed.map(|item| old.ask(&format!("revive {}", item.id)));
                let line = old.ask("try");
                let Some((id, _)) = line.split_once(' ') else {
                    continue;
                };
                hold(id);
                old.ask(
                    ["expire", "retry", "retry", "retry"]
                        .get(end)
                        .unwrap_or(&"complete"),
                );
                if end >= 4 {
                    done(id);
                }
            } else {
                added.map(|id| {
                    new.add_in(Duration::from_millis(delay), &id, "payload")
                        .unwrap()
                });
                failed.map(|item| new.revive(&item.id).unwrap());
                let Some(claim) = new.claim_within(Duration::from_millis(5)).unwrap() else {
                    continue;
                };
                let id = claim.id().to_owned();
                hold(&id);
                match end {
                    0 | 1 => drop(claim),
                    2 | 3 => claim.set_aside("refused").unwrap(),
                    4 => claim.retry_in(Duration::from_millis(delay)).unwrap(),
                    5 => claim.release().unwrap(),
                    _ => claim.complete().map(|()| done(&id)).unwrap(),
                }
            }
            claims += 1;
        }
        if let Some(old) = old {
            old.finish();
        }
        claims
    };
    let claims = thread::scope(|scope| {
        [0, 1, 2, 3]
            .map(|number| scope.spawn(move || work(number)))
            .map(|worker| worker.join().unwrap())
    });
    println!(
        "{} items; claims of two old and two new workers: {claims:?}",
        4 * each
    );
    assert!(claims.iter().all(|claims| *claims > 0));
    assert_eq!(
        shared.new_worker().counts().unwrap().completed,
        4 * each as u64
    );
    shared.assert_empty();
}
