//! The manager, the locks and the queue that all callers share.

use std::cell::RefCell;
use std::sync::Arc;
use std::time::Duration;

use redlock_claims::Claims;
use redlock_driver::{AnyLock, Config, Lock, Locks, Manager, MemoryServer, Renewal, Ticket};
use redlock_tests::harness::Random;

use crate::handles::Handles;
use crate::runtime::Manual;

pub(super) const TTL: Duration = Duration::from_secs(3);

pub(super) struct Program {
    pub(super) runtime: Manual,
    pub(super) servers: Vec<MemoryServer>,
    pub(super) manager: Manager<Manual>,
    pub(super) lock: Lock<Manual>,
    pub(super) any: AnyLock<Manual>,
    pub(super) locks: Locks<Manual>,
    /// `None` in Redlock mode.
    pub(super) queue: Option<Claims<Manual>>,
    pub(super) handles: Arc<Handles>,
    /// The ticket of the last lease that was handed over.
    pub(super) ticket: RefCell<Option<Ticket>>,
}

impl Program {
    /// Draws the mode, the renewal, the attempts of an item, and whether there is a listener.
    pub(super) fn draw(random: &mut Random) -> Self {
        let runtime = Manual::new(random.number());
        let count = *random.one_of(&[1, 1, 3]);
        let mut servers = Vec::from_iter((0..count).map(|_| MemoryServer::new(runtime.clone())));

        // A manager orders its nodes by their names, and `memory-10` comes before `memory-9`. A run
        // must not depend on how many servers the process has made before.
        servers.sort_by(|one, other| one.name().cmp(other.name()));

        let renewal = *random.one_of(&[Renewal::Off, Renewal::ThirdOfTtl]);
        let config = Config::builder().ttl(TTL).auto_renew(renewal);
        let config = config.build().unwrap();
        let manager = match &servers[..] {
            [server] => Manager::single_on(runtime.clone(), server, config).unwrap(),
            servers => Manager::redlock_on(runtime.clone(), servers, config).unwrap(),
        };

        // With a listener, a lease handles each event outside its mutex.
        if random.below(2) == 0 {
            assert!(manager.set_listener(|_, _| ()));
        }

        // With one attempt, items are set aside often enough for the calls that list them.
        let attempts = *random.one_of(&[1, 5]);
        let new_queue = || {
            let queue = Claims::new(&manager, "queue").unwrap();
            queue.configure(|it| it.attempts(attempts)).unwrap()
        };

        // The resources overlap, so that callers of different types wait for each other.
        Self {
            lock: manager.lock("a"),
            any: manager.lock_any(["a", "b"]),
            locks: Locks::new([manager.lock("b"), manager.lock("c")]),
            queue: (count == 1).then(new_queue),
            handles: Arc::default(),
            ticket: RefCell::default(),
            runtime,
            servers,
            manager,
        }
    }
}
