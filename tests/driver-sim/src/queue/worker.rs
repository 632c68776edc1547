//! Makes random calls of a queue, and checks what they return.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex, MutexGuard};

use futures_util::future::join_all;
use redlock_claims::{Claim, Claims, Error};

use super::ATTEMPTS;
use crate::checks::verdict::Bound;
use crate::choices::{Choices, Millis, duration};
use crate::coverage::listed;
use crate::exemptions::Exemption;
use crate::overload::REFUSAL;
use crate::scenario::Feature;
use crate::world::handle::{World, pause};
use crate::world::runtime::Simulated;

use crate::world::state::State;

listed! {
    /// What the window does to a claim.
    HeldBack {
        Delayed,
        Refused,
    }
}

/// The name of the only call that has a limit of its caller.
const CLAIM_WITHIN: &str = "claim_within";

/// An id and a payload. Each is sent once: the payload is 0 for an add, and 1 for an update.
type Version = (String, u8);

/// The time from the beginning of a call to its end.
type CallTime = RangeInclusive<Millis>;

/// What all callers were told.
#[derive(Default)]
pub(super) struct Ledger {
    ids: u64,
    /// Whether callers clear the queue. Any item may be deleted then, because a call that has failed may arrive late.
    clears: bool,
    updated: BTreeSet<String>,
    removed: BTreeSet<String>,
    /// The versions whose add or update was `Ok`, and the time of that call.
    stored: BTreeMap<Version, CallTime>,
    /// The versions for which a worker has called `complete`, and the time of the last call that was `Ok`.
    completed: BTreeMap<Version, Option<CallTime>>,
    fencing: BTreeMap<String, u64>,
    /// For each client, until when each of its claims can have an attempt in flight.
    claims: BTreeMap<usize, Vec<Millis>>,
    /// For each client, the most claims that it has had at once.
    most_claims: BTreeMap<usize, u64>,
}

impl Ledger {
    pub(super) fn new(clears: bool) -> Self {
        Self {
            clears,
            ..Self::default()
        }
    }

    /// Notes a claim that may take `bound`, even if it is dropped. Returns its place among those of its client.
    fn begin_claim(&mut self, client: usize, now: Millis, bound: Millis) -> usize {
        let claims = self.claims.entry(client).or_default();
        claims.push(now + bound);

        let at_once = claims.iter().filter(|end| now < **end).count() as u64;
        let most = self.most_claims.entry(client).or_default();
        *most = at_once.max(*most);

        claims.len() - 1
    }

    /// Checks that each version that was stored is completed, replaced by a completed one, or deleted.
    pub(super) fn check_no_item_is_lost(&self, state: &mut State) {
        for (version @ (id, payload), call) in &self.stored {
            let is_deleted = self.clears
                || self.removed.contains(id)
                || state.servers[0].queue.deletable.contains(id);
            if is_deleted {
                continue;
            }

            let is_done = (*payload..=1).any(|it| self.completed.contains_key(&(id.clone(), it)));
            let crash = (Exemption::CrashOfQueue, state.may_have_undone(call));
            let message = format_args!("no worker has completed {version:?}");
            state.require_unless("loss", is_done, &[crash], message);
        }
    }
}

pub(super) struct Worker {
    pub(super) world: World,
    pub(super) client: usize,
    pub(super) queue: Claims<Simulated>,
    pub(super) ledger: Arc<Mutex<Ledger>>,
    pub(super) choices: Choices,
}

impl Worker {
    pub(super) async fn run(mut self) {
        let timeout = self.world.scenario.timeout;
        for _ in 0..4 * self.world.scenario.clients[self.client].calls {
            let ids = self.ledger().ids;
            let recent = ids.saturating_sub(self.choices.within(0..=2)).to_string();
            match self.choices.below(26) {
                0..6 => {
                    let delay = self.choices.one_of(&[0, 0, 1, 2 * timeout]);
                    self.add_in(delay).await;
                }
                6..8 => self.update(recent).await,
                8 => {
                    _ = self
                        .call("revive", timeout, self.queue.revive(&recent))
                        .await;
                }
                9 => {
                    self.ledger().removed.insert(recent.clone());
                    self.call("remove", timeout, self.queue.remove(&recent))
                        .await;
                }
                10..13 if self.world.scenario.has(Feature::Cancel) => {
                    let longest = self.choices.one_of(&[timeout / 10, 2 * timeout]);
                    _ = tokio::time::timeout(self.choices.span(0..=longest), self.work()).await;
                }
                20 => self.inspect().await,
                21 => self.add_many().await,
                // It counts, and takes a step. A second one follows if another caller has revived an item meanwhile.
                22 => {
                    _ = self
                        .call("revive_all", 3 * timeout, self.queue.revive_all(&mut 0))
                        .await;
                }
                23 if self.ledger().clears => {
                    self.call("clear", 5 * timeout, self.queue.clear(&mut 0))
                        .await;
                }
                24 => {
                    let age = duration(self.choices.one_of(&[0, timeout, 20 * timeout]));
                    self.call("clear_failed", timeout, self.queue.clear_failed(age))
                        .await;
                }
                25 => self.burst().await,
                _ => self.work().await,
            }
            if self.world.scenario.has(Feature::LongPauses) && self.choices.one_in(8) {
                pause(self.choices.one_of(&[1_500, 40_000])).await;
            }
        }
    }

    /// Completes all items, also those that were set aside. There must be no faults.
    pub(super) async fn drain(&self) {
        for _ in 0..2 {
            for item in self.queue.failed(u32::MAX).await.unwrap() {
                assert!(
                    item.reason.is_some() && item.failed_at.is_some(),
                    "{item:?}"
                );
                assert_eq!(self.queue.revive(&item.id).await, Ok(true));
            }
            while let Some(claim) = self.queue.try_claim().await.unwrap() {
                self.check_new(&claim);
                self.complete(claim).await;
            }
        }
    }

    /// Asks an empty queue for items faster than its server replies, so that the window holds claims back.
    pub(super) async fn overload(&self) {
        let (world, timeout) = (&self.world, self.world.scenario.timeout);
        world.state().backlog.server_rate = Some(16_000 / timeout);
        world.state().disturb_node(0, world.now() + 100 * timeout);

        let claim = |number| async move {
            pause(number * timeout / 16).await;
            self.call("claim", timeout, self.queue.try_claim()).await;
        };
        join_all((0..100).map(claim)).await;
        world.state().backlog.server_rate = None;
    }

    async fn add_in(&self, delay: Millis) {
        self.ledger().ids += 1;
        let (id, timeout) = (self.ledger().ids.to_string(), self.world.scenario.timeout);
        let begun = self.world.now();
        if self
            .call("add", timeout, self.queue.add_in(duration(delay), &id, [0]))
            .await
            .is_some()
        {
            let call = begun..=self.world.now();
            self.ledger().stored.insert((id, 0), call);
        }
    }

    async fn add_many(&self) {
        self.ledger().ids += 3;
        let (last, timeout) = (self.ledger().ids, self.world.scenario.timeout);
        let items = [2, 1, 0].map(|back| ((last - back).to_string(), [0]));
        let add = async {
            self.queue
                .add_many(&items)
                .await
                .into_iter()
                .collect::<Result<Vec<_>, _>>()
        };
        let begun = self.world.now();
        if self.call("add_many", timeout, add).await.is_some() {
            let call = begun..=self.world.now();
            self.ledger()
                .stored
                .extend(items.map(|(id, _)| ((id, 0), call.clone())));
        }
    }

    /// Adds, claims and completes several items at once, so that the calls share scripts.
    async fn burst(&self) {
        let one = |_| async {
            self.add_in(0).await;
            if let Some(Some(claim)) = self
                .call("claim", self.world.scenario.timeout, self.queue.try_claim())
                .await
            {
                self.check_new(&claim);
                self.complete(claim).await;
            }
        };
        join_all((0..4).map(one)).await;
    }

    async fn update(&self, id: String) {
        let (is_first, timeout) = (
            self.ledger().updated.insert(id.clone()),
            self.world.scenario.timeout,
        );
        let begun = self.world.now();
        if is_first
            && self
                .call("update", timeout, self.queue.add_or_update(&id, [1]))
                .await
                .is_some()
        {
            let call = begun..=self.world.now();
            self.ledger().stored.insert((id, 1), call);
        }
    }

    async fn inspect(&self) {
        let timeout = self.world.scenario.timeout;
        self.call("status", timeout, self.queue.status()).await;
        // One item takes one request, and so does an empty list.
        self.call("claimed", timeout, self.queue.claimed(1)).await;
    }

    async fn work(&mut self) {
        let (timeout, ttl) = (self.world.scenario.timeout, self.world.scenario.ttl);
        let patience = self.choices.one_of(&[0, timeout / 2, 6 * timeout]);
        let claimed = self
            .call(
                CLAIM_WITHIN,
                patience + timeout,
                self.queue.claim_within(duration(patience)),
            )
            .await;
        let Some(claim) = claimed.flatten() else {
            return;
        };
        self.check_new(&claim);
        if self.world.scenario.has(Feature::Extend) && self.choices.one_in(3) {
            _ = claim.extend(self.choices.span(ttl / 2..=ttl)).await;
        }
        let longest = self.choices.one_of(&[0, 1, 1, 12]) * timeout;
        pause(self.choices.within(0..=longest)).await;
        self.check_exclusion(&claim);
        match self.choices.below(9) {
            0 => drop(claim),
            1 => _ = claim.release().await,
            2 | 3 => {
                _ = claim
                    .retry_in(duration(self.choices.one_of(&[0, timeout])))
                    .await;
            }
            4 => _ = claim.set_aside("refused").await,
            _ => self.complete(claim).await,
        }
    }

    async fn complete(&self, claim: Claim<Simulated>) {
        let (version, begun) = (version(&claim), self.world.now());
        self.ledger().completed.entry(version.clone()).or_default();
        let completed = claim.complete().await;

        let mut state = self.world.state();
        state.note(format_args!(
            "client {}: complete of {version:?} = {completed:?}",
            self.client
        ));
        if completed.is_ok() {
            let call = Some(begun..=state.now);
            let earlier = self.ledger().completed.insert(version.clone(), call);
            check_once(&mut state, &version, earlier.flatten().as_ref());
        }
        state.check_write_duration(
            self.client,
            "complete",
            begun,
            2 * self.world.scenario.timeout,
        );
    }

    /// Makes a call that may take `bound`, and that fails only for a reason.
    async fn call<T: std::fmt::Debug>(
        &self,
        name: &str,
        bound: Millis,
        call: impl Future<Output = Result<T, Error>>,
    ) -> Option<T> {
        let (client, begun) = (self.client, self.world.now());
        let has_limit = name == CLAIM_WITHIN;
        let is_claim = name == "claim" || has_limit;
        let claim = is_claim.then(|| self.ledger().begin_claim(client, begun, bound));
        let result = call.await;
        if let Some(place) = claim {
            self.ledger().claims.get_mut(&client).unwrap()[place] = self.world.now();
        }

        let few_attempts = self.world.state().few_attempts(client, begun);
        let is_one_of_many = claim.is_some() && self.ledger().most_claims[&client] > few_attempts;
        let text = format!("client {client}: {name} = {result:?}");
        let mut state = self.world.state();
        state.note(format_args!("{text}"));

        // After the claims of a burst have timed out, claims wait for room in the window.
        let may_lack_room = is_one_of_many && state.is_disturbed(client, 0, begun);
        let wait = if may_lack_room {
            self.world.scenario.timeout
        } else {
            0
        };
        let mut longest = Bound::new(bound);
        longest.allow(Exemption::FullWindow, wait);

        if has_limit {
            state.check_duration(client, name, begun, longest);
        } else {
            state.allow_wait_for_leader(client, begun, &mut longest);
            state.check_write_duration(client, name, begun, longest);
        }
        if may_lack_room && state.now > begun + bound + wait / 4 {
            state.count(HeldBack::Delayed.name());
        }

        let error = result.as_ref().err();
        if claim.is_some() && error.is_some_and(|it| it.to_string().contains(REFUSAL)) {
            state.count(HeldBack::Refused.name());
            state.require("refusal", may_lack_room, format_args!("{text}"));
        }

        // The bound of a call with a limit is that limit and one operation timeout.
        let is_at_limit = has_limit && state.now + self.world.scenario.timeout >= begun + bound;
        let is_unconfirmed = is_at_limit && state.has_late_replica(client, begun);
        let may_be_fault = error.is_none_or(Error::is_transient);
        let exemptions = [
            (
                Exemption::Outage,
                may_be_fault && state.is_disturbed(client, 0, begun),
            ),
            (Exemption::LateReplica, may_be_fault && is_unconfirmed),
        ];

        let is_right = error.is_none() || state.closed_at[client].is_some();
        state.require_unless("error", is_right, &exemptions, format_args!("{text}"));
        result.ok()
    }

    fn check_new(&self, claim: &Claim<Simulated>) {
        self.check_exclusion(claim);
        let (version, fence) = (version(claim), claim.fencing_token().unwrap().get());
        if !claim.is_valid() || self.ledger().removed.contains(claim.id()) {
            return;
        }
        let (mut ledger, mut state) = (self.ledger(), self.world.state());
        let before = ledger.fencing.insert(claim.id().to_owned(), fence);
        state.require(
            "fencing",
            before < Some(fence),
            format_args!("{version:?}: {fence} after {before:?}"),
        );
        check_once(
            &mut state,
            &version,
            ledger.completed.get(&version).and_then(Option::as_ref),
        );
        state.require(
            "attempts",
            (1..=ATTEMPTS).contains(&claim.attempt()),
            format_args!("{version:?}"),
        );
    }

    fn check_exclusion(&self, claim: &Claim<Simulated>) {
        // An id that is removed and added again is another item.
        if claim.check().is_ok() && !self.ledger().removed.contains(claim.id()) {
            let (id, fence) = (claim.id(), claim.fencing_token().unwrap().get());
            let mut state = self.world.state();
            let last = state.servers[0].queue.granted.get(id).copied();
            state.require(
                "exclusion",
                last == Some(fence),
                format_args!("{id} is valid as {fence}, and was granted as {last:?}"),
            );
        }
    }

    fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.ledger.lock().unwrap()
    }
}

/// Checks that a version which is handed out or completed has not been completed before.
fn check_once(state: &mut State, version: &Version, completed_at: Option<&CallTime>) {
    let is_undone = completed_at.is_some_and(|call| state.may_have_undone(call));
    let is_sent_twice = state.servers[0].queue.sent_twice.contains(&version.0);
    let exemptions = [
        (Exemption::CrashOfQueue, is_undone),
        (Exemption::RepeatedAdd, is_sent_twice),
    ];

    let message = format_args!("{version:?} was completed at {completed_at:?}, and comes again");
    state.require_unless("once", completed_at.is_none(), &exemptions, message);
}

fn version(claim: &Claim<Simulated>) -> Version {
    (claim.id().to_owned(), claim.payload()[0])
}
