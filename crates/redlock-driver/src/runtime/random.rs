//! Random bytes of the operating system, for the tokens and the jitter of leases.

use std::sync::Mutex;
use std::time::Duration;

use redlock_core::{Error, Instant, Token};

use super::sync::lock;

/// The random bytes of one lease: its part of the token, and the seed of its jitter.
pub(crate) type LeaseSeed = [u8; Token::LEN + size_of::<u64>()];

/// Reads the random bytes for [`SEEDS`] leases in one system call.
///
/// Without that (`SEEDS = 1`), 64 callers get 17 % fewer leases on one node and 5 % fewer on five.
/// Seeds are used for [`MAX_SEED_AGE`] only, and not in a forked child: a program may be copied
/// with a snapshot of its virtual machine or by a fork, and two copies must not go on with the same
/// bytes.
#[derive(Debug, Default)]
pub(crate) struct RandomPool {
    state: Mutex<Seeds>,
}

#[derive(Debug, Default)]
struct Seeds {
    seeds: [LeaseSeed; SEEDS],
    /// How many seeds at the front are unused.
    left: usize,
    use_before: Instant,
    fork_guard: forkguard::Guard,
}

impl RandomPool {
    /// Returns bytes that no other lease gets. `fill` reads new ones.
    pub(crate) fn next(
        &self,
        now: Instant,
        fill: impl FnOnce(&mut [u8]) -> Result<(), Error>,
    ) -> Result<LeaseSeed, Error> {
        let mut state = lock(&self.state);
        let may_be_copied = state.fork_guard.detected_fork() || now >= state.use_before;
        if may_be_copied || state.left == 0 {
            // If `fill` fails, the next call must not use the old seeds.
            state.left = 0;
            fill(state.seeds.as_flattened_mut())?;
            state.left = SEEDS;
            state.use_before = now.saturating_add(MAX_SEED_AGE);
        }

        state.left -= 1;
        let index = state.left;
        Ok(std::mem::take(&mut state.seeds[index]))
    }
}

const SEEDS: usize = 16;
const MAX_SEED_AGE: Duration = Duration::from_millis(1);

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn fill(bytes: &mut [u8]) -> Result<(), Error> {
        getrandom::fill(bytes).map_err(|_| Error::NoRandomness)
    }

    #[test]
    fn no_seed_is_used_twice() {
        let pool = RandomPool::default();
        let seeds = (0..1_000).map(|at| {
            let now = Instant::from_epoch(Duration::from_micros(at * 50));
            pool.next(now, fill).unwrap()
        });
        let different: BTreeSet<_> = seeds.collect();
        assert_eq!(different.len(), 1_000);
        assert!(!different.contains(&LeaseSeed::default()));
    }

    #[test]
    fn old_seeds_are_not_used() {
        let pool = RandomPool::default();
        pool.next(Instant::EPOCH, fill).unwrap();
        let old = pool.state.lock().unwrap().seeds;
        let seed = pool
            .next(Instant::EPOCH.saturating_add(MAX_SEED_AGE), fill)
            .unwrap();
        assert!(!old.contains(&seed));
    }

    #[cfg(unix)]
    #[test]
    fn forked_child_has_seeds_of_its_own() {
        use fork::{Fork, fork, waitpid};

        let pool = RandomPool::default();
        pool.next(Instant::EPOCH, fill).unwrap();
        let old = pool.state.lock().unwrap().seeds;
        match fork().unwrap() {
            Fork::Child => {
                let is_new = pool
                    .next(Instant::EPOCH, fill)
                    .is_ok_and(|seed| !old.contains(&seed));
                std::process::exit(i32::from(!is_new));
            }
            Fork::Parent(child) => assert_eq!(waitpid(child).unwrap(), 0),
        }
        assert!(old.contains(&pool.next(Instant::EPOCH, fill).unwrap()));
    }
}
