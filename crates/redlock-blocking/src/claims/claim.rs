//! An item that was claimed.

use std::sync::Arc;
use std::time::Duration;

use redlock_driver::{Error, FencingToken, LockLost};

use crate::background::{BackgroundThread, wait};
use crate::close_on_drop::CloseOnDrop;
use crate::lost::Lost;

/// An item that this worker has, until [`valid_for`](Self::valid_for) is over. It is renewed in the
/// background, unless [`Claims::configure`](super::Claims::configure) has turned that off.
///
/// If a claim is dropped, in a panic too, its item is given back as after a crash, and the attempt
/// counts. See [`redlock_claims::Claim`].
#[must_use = "a claim that is dropped gives its item back"]
#[derive(Debug)]
pub struct Claim {
    claim: redlock_claims::Claim<BackgroundThread>,
    /// Dropped after the claim, because the last handle of a manager waits until all items are
    /// given back.
    _manager: Arc<CloseOnDrop>,
}

impl Claim {
    pub(super) const fn new(
        manager: Arc<CloseOnDrop>,
        claim: redlock_claims::Claim<BackgroundThread>,
    ) -> Self {
        Self {
            claim,
            _manager: manager,
        }
    }

    /// The id with which the item was added.
    #[must_use]
    pub fn id(&self) -> &str {
        self.claim.id()
    }

    /// The payload that the item had when it was claimed.
    #[must_use]
    pub fn payload(&self) -> &[u8] {
        self.claim.payload()
    }

    /// The number of this attempt, counted from 1.
    #[must_use]
    pub fn attempt(&self) -> u32 {
        self.claim.attempt()
    }

    /// Whether the item has no further attempt, so that [`retry_in`](Self::retry_in) sets it aside.
    /// It does not see an [update](super::Claims::add_or_update), which restores all attempts.
    #[must_use]
    pub fn is_last_attempt(&self) -> bool {
        self.claim.is_last_attempt()
    }

    /// A number that is larger than those of all earlier claims of the queue, as long as the server
    /// loses no data. Each claim has one, so this is never `None`.
    #[must_use]
    pub fn fencing_token(&self) -> Option<FencingToken> {
        self.claim.fencing_token()
    }

    /// Returns the [fencing token](Self::fencing_token), as the method of a lease does.
    ///
    /// # Errors
    /// None, because each claim has a token.
    pub fn require_fencing_token(&self) -> Result<FencingToken, Error> {
        self.claim.require_fencing_token()
    }

    /// How long the item is still this worker's if the claim is not renewed; zero if it is lost.
    /// Needs no network.
    #[must_use]
    pub fn valid_for(&self) -> Duration {
        self.claim.valid_for()
    }

    /// Whether the item is still this worker's. Needs no network.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        self.claim.is_valid()
    }

    /// Fails if the claim is lost. Call `claim.check()?` between the steps of your work. Needs no
    /// network.
    ///
    /// # Errors
    /// [`LockLost`], with the reason.
    pub fn check(&self) -> Result<(), LockLost> {
        self.claim.check()
    }

    /// Returns a handle that waits for the end of the claim, on any thread.
    pub fn lost(&self) -> Lost {
        Lost::new([self.claim.lost()])
    }

    /// Sets the ttl of the claim, starting now, and that of later automatic renewals.
    ///
    /// # Errors
    /// As for [`redlock_claims::Claim::extend`].
    pub fn extend(&self, ttl: Duration) -> Result<(), Error> {
        wait(|| self.claim.extend(ttl))
    }

    /// Removes the item from the queue, because its work is done. An item that was
    /// [updated](super::Claims::add_or_update) during the claim goes to the end of the queue
    /// instead.
    ///
    /// # Errors
    /// As for [`redlock_claims::Claim::complete`].
    pub fn complete(self) -> Result<(), Error> {
        wait(|| self.claim.complete())
    }

    /// Gives the item back because its work has failed. It is handed out again after `delay`, if
    /// attempts are left.
    ///
    /// # Errors
    /// As for [`redlock_claims::Claim::retry_in`].
    pub fn retry_in(self, delay: Duration) -> Result<(), Error> {
        wait(|| self.claim.retry_in(delay))
    }

    /// Sets the item aside at once, because further attempts would fail too.
    /// [`redlock_claims::Claim::set_aside`] says how much of `reason` is stored, and what becomes
    /// of an item that was updated.
    ///
    /// # Errors
    /// As for [`redlock_claims::Claim::set_aside`].
    pub fn set_aside(self, reason: &str) -> Result<(), Error> {
        wait(|| self.claim.set_aside(reason))
    }

    /// Gives the item back untouched. The next worker gets it, and the attempt does not count.
    ///
    /// # Errors
    /// As for [`redlock_claims::Claim::release`].
    pub fn release(self) -> Result<(), Error> {
        wait(|| self.claim.release())
    }

    /// Gives the item back untouched. It is handed out again after `delay`, and the attempt does
    /// not count.
    ///
    /// # Errors
    /// As for [`redlock_claims::Claim::postpone`].
    pub fn postpone(self, delay: Duration) -> Result<(), Error> {
        wait(|| self.claim.postpone(delay))
    }
}
