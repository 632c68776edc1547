//! Ways to write a call that must compile.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::borrow::Cow;
use std::cell::Cell;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use redlock_tokio::{Config, Error, Lease, Locks, Manager, MemoryServer, PartError, Tokio};

fn manager() -> Manager {
    Manager::single(MemoryServer::new(Tokio::default()), Config::default()).unwrap()
}

/// Asserts that each argument names the resources `a` and `b`.
macro_rules! assert_names {
    ($($names:expr),*) => {$(
        assert_eq!(manager().lock_all($names).resources().concat(), "ab");
        assert_eq!(String::from_iter(manager().lock_any($names).resources()), "ab");
    )*};
}

#[test]
fn lists_of_names_are_borrowed() {
    let names = ["a", "b"];
    let strings = Vec::from(names.map(String::from));
    assert_names!(
        &names,
        &names[..],
        &strings,
        &strings[..],
        &BTreeSet::from(names)
    );
    assert_names!(
        &names.map(Arc::<str>::from),
        &names.map(Box::<str>::from),
        &names.map(Cow::from)
    );
}

#[test]
fn iterators_and_types_of_the_user_are_names() {
    struct Name(&'static str);

    impl AsRef<str> for Name {
        fn as_ref(&self) -> &str {
            self.0
        }
    }

    let strings = ["a", "b"].map(String::from);
    assert_names!(strings.iter(), [Name("a"), Name("b")]);
}

/// This box converts from the same errors as `anyhow::Error`.
#[tokio::test(start_paused = true)]
async fn errors_of_run_are_boxed_whatever_the_work_returns()
-> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    /// Neither `Debug`, `Sync` nor `'static`.
    struct Page<'a>(&'a Cell<u8>);
    struct NoDebug(u8);

    let (lock, number) = (manager().lock("a"), Cell::new(7));
    assert_eq!(lock.run(async |_| 7).await?, 7);
    assert_eq!(lock.run(async |_| NoDebug(7)).await?.0, 7);
    assert_eq!(
        Locks::new([lock.clone()])
            .run(async |_| NoDebug(7))
            .await?
            .0,
        7
    );
    assert_eq!(
        lock.run(async |_| Page(&number))
            .await
            .map_err(Error::from)?
            .0
            .get(),
        7
    );
    assert_eq!(
        Locks::new([lock])
            .run(async |_| Page(&number))
            .await
            .map_err(PartError::from)?
            .0
            .get(),
        7
    );
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn work_runs_in_a_spawned_task() {
    let task = tokio::spawn(async {
        let (manager, names, patience) = (manager(), vec!["a".to_owned()], Duration::from_secs(1));
        assert!(manager.lock("a").run(|_: &Lease| async { true }).await?);
        assert!(
            manager
                .lock_all(&names)
                .run_within(patience, async |lease| lease.is_valid())
                .await?
        );
        assert!(
            manager
                .lock_any(&names)
                .run_within(patience, async |lease| lease.is_valid())
                .await?
        );
        let locks = Locks::new([manager.lock("a")]);
        locks
            .run_within(patience, async |leases| leases.extend(patience).await)
            .await??;
        Ok::<_, Error>(())
    });
    task.await.unwrap().unwrap();
}
