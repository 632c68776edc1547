//! Decides which of its resources a lease waits for.

use std::time::Duration;

use redlock_core::{NodeId, NotAcquired, NotAcquiredReason, Obstacle};

/// The resource that prevented the last attempt, and what is known of its key.
///
/// A node that refuses an acquire of several resources *names* the first that is taken, by its
/// index. Invariant: `named` is sorted, and has at most one entry for each node.
#[derive(Default)]
pub(crate) struct AwaitedResource {
    index: usize,
    /// The resource is known to be still taken.
    is_still_taken: bool,
    /// Its key is known to have no expiry.
    never_expires: bool,
    named: Vec<NamedResource>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct NamedResource {
    index: usize,
    node: NodeId,
}

impl AwaitedResource {
    pub(crate) const fn index(&self) -> usize {
        self.index
    }

    /// Sets the resource of a lease that waits before its first attempt.
    pub(crate) const fn start_at(&mut self, index: usize) {
        self.index = index;
    }

    /// Replaces what a node has named before.
    pub(crate) fn on_reply(&mut self, node: NodeId, named: Option<usize>) {
        self.named.retain(|earlier| earlier.node != node);

        if let Some(index) = named {
            self.named.push(NamedResource { index, node });
            self.named.sort_unstable();
        }
    }

    /// Chooses among the named resources.
    ///
    /// One that only a minority has is no obstacle: the lease would see it free at the other nodes,
    /// and ask again without a pause. So the minority with the earliest names is passed over.
    pub(crate) fn choose(&mut self, quorum: usize) {
        // If the lease went to an earlier name at each scheduled attempt, it would come back and
        // reserve that one, beside a holder that has never left.
        if self.is_still_taken {
            return;
        }

        if let Some(named) = self.named.iter().take(quorum).next_back() {
            self.index = named.index;
        }
    }

    pub(crate) const fn set_still_taken(&mut self, is_taken: bool) {
        self.is_still_taken = is_taken;
    }

    pub(crate) const fn set_never_expires(&mut self, never_expires: bool) {
        self.never_expires = never_expires;
    }

    /// Names a key without expiry as the reason why a wait of this length has failed.
    pub(crate) fn explain(&self, failure: &mut NotAcquired, waited: Duration) {
        let taken = NotAcquiredReason::WaitedInVain {
            seen: Obstacle::Taken,
        };
        if self.never_expires && failure.reason == taken && waited >= MIN_EXPLAINED_WAIT {
            failure.reason = NotAcquiredReason::NeverExpires;
        }
    }
}

/// A watch looks up the expiry of a key after 200 ms. The reason of a wait of about that length
/// would depend on chance.
const MIN_EXPLAINED_WAIT: Duration = Duration::from_millis(500);

#[cfg(test)]
mod tests {
    use super::*;

    /// Lets one of three nodes name a resource, and returns the choice.
    fn name(awaited: &mut AwaitedResource, node: u8, index: usize) -> usize {
        awaited.on_reply(NodeId::new(node), Some(index));
        awaited.choose(2);
        awaited.index()
    }

    #[test]
    fn earliest_name_of_a_minority_is_passed_over() {
        let mut awaited = AwaitedResource::default();
        assert_eq!(name(&mut awaited, 0, 1), 1);
        assert_eq!(name(&mut awaited, 1, 4), 4);
        assert_eq!(name(&mut awaited, 0, 1), 4, "a node counts once");
        assert_eq!(name(&mut awaited, 2, 1), 1);
    }

    #[test]
    fn lease_stays_with_a_resource_that_is_still_taken() {
        let mut awaited = AwaitedResource::default();
        assert_eq!(name(&mut awaited, 0, 3), 3);

        awaited.set_still_taken(true);
        assert_eq!(name(&mut awaited, 0, 1), 3);

        awaited.set_still_taken(false);
        assert_eq!(name(&mut awaited, 0, 1), 1);
    }
}
