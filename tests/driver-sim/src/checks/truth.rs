//! Checks that "taken", "unreachable", "lost" and `Ok` agree with what has happened.

use redlock_core::{
    CauseKind, Error, LossReason, NotAcquired, NotAcquiredReason, Obstacle, Operation, Outcome,
    Problem, QuorumError, Renewal, Token,
};

use super::call::{Call, LockKind, Mode, overlap};
use crate::choices::{Millis, millis};
use crate::coverage::Situation;
use crate::defaults::faults::FaultGroup;
use crate::exemptions::Exemption;
use crate::scenario::ConnectionKind;
use crate::world::history::{Executed, Role, Short};
use crate::world::state::{Server, State};

impl State {
    pub(crate) fn check_not_acquired(&mut self, call: &Call, error: &Error) {
        match error {
            Error::Closed
            | Error::NotAcquired(NotAcquired {
                reason: NotAcquiredReason::Cancelled,
                ..
            }) => {
                self.require_closed(call.client, error);
            }
            Error::LockLost(_) if call.ticket.is_some() => self.check_ticket_refused(call),
            Error::NotAcquired(failure) => {
                let is_unconfirmed = self.may_be_unconfirmed_at_limit(call);
                self.check_faults(call, &failure.quorum, is_unconfirmed);
                self.check_votes(call, failure);
                self.check_reason(call, failure);
            }
            _ => self.require(
                "error",
                false,
                format_args!("an acquire fails with: {error}"),
            ),
        }
    }

    /// Checks a release that has returned `Ok`.
    pub(crate) fn check_released(&mut self, token: Token) {
        self.check_released_unless(token, Vec::new());
    }

    /// Checks a lease that was valid when it was dropped, or when `run` released it. Call it an operation timeout
    /// later.
    pub(crate) fn check_released_in_background(&mut self, call: &Call, token: Token) {
        // A late replica gets the span of `hold_at_least` late too.
        let has_span = call.config.hold_at_least().is_some();
        let exemptions = vec![
            (
                Exemption::Outage,
                self.disturbed_nodes(call.client, call.begun) > 0,
            ),
            (
                Exemption::LateReplica,
                has_span && self.has_late_replica(call.client, self.now),
            ),
        ];
        self.check_released_unless(token, exemptions);
    }

    fn check_released_unless(&mut self, token: Token, mut exemptions: Vec<(Exemption, bool)>) {
        // The client repeats it at the current primary later. `check_no_key_is_left` demands that.
        exemptions.push((Exemption::LostRelease, self.is_released_at_former(token)));

        let is_exempt = exemptions
            .iter()
            .any(|(it, applies)| *applies && it.is_on());
        let span = self.history.leases[&token].config.hold_at_least();
        if let (Some(span), false) = (span, is_exempt) {
            return self.promise_span(token, millis(span));
        }

        let quorum = self.scenario.quorum();
        let free = self.count_nodes(|node| !self.has_token(node, token));
        let undone =
            self.count_nodes(|node| self.has_token(node, token) && self.loses_release(node, token));
        exemptions.push((
            Exemption::LostRelease,
            undone > 0 && free + undone >= quorum,
        ));

        let message = format_args!(
            "{} is released, and only {free} nodes are free of it",
            Short(token)
        );
        self.require_unless("released", free >= quorum, &exemptions, message);
    }

    /// Checks the error of an extension, a release or the work. The lease was last known to be `valid_until` then.
    pub(crate) fn check_lease_error(
        &mut self,
        call: &Call,
        token: Token,
        valid_until: Millis,
        error: &Error,
    ) {
        let (situation, report) = match error {
            Error::LockLost(lost) => return self.check_loss(call, token, valid_until, lost.reason),
            Error::NotHeld(_) => return self.require_closed(call.client, error),
            Error::NotExtended(report) => (Situation::NotExtended, report),
            Error::NotReleased(report) => (Situation::NotReleased, report),
            _ => {
                return self.require(
                    "error",
                    false,
                    format_args!("{} fails with: {error}", Short(token)),
                );
            }
        };
        self.count(situation.name());
        self.check_faults(call, report, false);
        let has_cause = self.disturbed_nodes(call.client, call.begun) > 0
            || self.closed_at[call.client].is_some()
            || self.now >= valid_until;
        self.require(
            "unreachable",
            has_cause,
            format_args!("without a fault, {} is {error}", Short(token)),
        );
    }

    /// Returns whether a snapshot has brought back a key that outlasts the first one of this lease.
    /// It cannot be told from the key of a later holder, so no restore replaces it.
    fn is_outlasted(&self, token: Token) -> bool {
        let lease = &self.history.leases[&token];
        let first_expiry = lease.granted_at + millis(lease.config.ttl().as_duration());

        // The client counts from before its request, and until the reply to its restore.
        let delays = 2 * millis(lease.config.operation_timeout());
        let outlasts = |node: usize, resource: &str| {
            let lock = self.lock_in(&self.servers[node].memory, resource);
            lock.is_some_and(|(value, end)| value != token && end + delays >= first_expiry)
        };
        self.count_nodes(|node| lease.resources.iter().any(|it| outlasts(node, it))) > 0
    }

    fn check_loss(&mut self, call: &Call, token: Token, valid_until: Millis, reason: LossReason) {
        self.count(Situation::Lost.name());
        let granted_at = self.history.leases[&token].granted_at;
        let has_expired = self.now >= valid_until;
        let is_due = match reason {
            LossReason::Closed => self.closed_at[call.client].is_some(),
            LossReason::MaxHold => call
                .config
                .max_hold()
                .is_some_and(|max| self.now >= granted_at + millis(max)),
            LossReason::Expired => has_expired && call.config.renewal() == Renewal::Off,
            LossReason::Refused => has_expired,
            _ => false,
        };

        let is_disturbed = self.disturbed_nodes(call.client, call.begun) > 0;
        let exemption = match reason {
            LossReason::Expired => Some((Exemption::Outage, has_expired && is_disturbed)),
            LossReason::RenewalFailed => Some((Exemption::Outage, is_disturbed)),
            LossReason::Refused => self.exemption_for_missing_key(token).map(|it| (it, true)),
            _ => None,
        };

        let name = Short(token);
        let message = format_args!("{name}, valid until {valid_until}, is lost: {reason}");
        self.require_unless("lost", is_due, exemption.as_slice(), message);
    }

    /// Returns why the key of a valid lease may be missing for good.
    fn exemption_for_missing_key(&self, token: Token) -> Option<Exemption> {
        if self.count_nodes(|node| self.has_forgotten(node, token)) == 0 {
            return None;
        }

        // A release may reach a restarted server before the restore.
        let is_in_use = self.history.leases[&token]
            .ended_at
            .is_none_or(|at| at == self.now);
        let must_be_restored = is_in_use && self.scenario.fault_group == Some(FaultGroup::Restarts);

        if !must_be_restored {
            Some(Exemption::LostKey)
        } else if self.is_outlasted(token) {
            Some(Exemption::OldKeyReturns)
        } else {
            None
        }
    }

    /// Checks that a report blames only nodes that had a fault, and for no fault that these servers cannot have.
    fn check_faults(&mut self, call: &Call, report: &QuorumError, is_unconfirmed: bool) {
        let (client, since) = (call.client, call.begun);
        for (node, reported) in report.nodes.iter().enumerate() {
            let Outcome::Fault(fault) = &reported.outcome else {
                continue;
            };
            let is_true = match fault.cause().kind() {
                CauseKind::Closed => self.closed_at[client].is_some(),
                CauseKind::Quarantined => {
                    self.count(Situation::Quarantined.name());
                    let servers = if self.scenario.is_cluster {
                        &self.servers[..]
                    } else {
                        &self.servers[node..=node]
                    };
                    let is_disturbed = self.is_disturbed(client, node, since);

                    if fault.cause().problem() == Problem::LostReplica {
                        is_disturbed
                    } else {
                        is_disturbed && servers.iter().any(Server::may_have_guard)
                    }
                }
                CauseKind::NotReplicated => {
                    self.count(Situation::NotReplicated.name());
                    self.is_disturbed(client, node, since)
                }
                CauseKind::Evicting => {
                    self.count(Situation::Evicting.name());
                    self.has_evicted() && self.is_disturbed(client, node, since)
                }
                // An attempt may have less time than a reply takes. `check_reason` judges what follows from that.
                CauseKind::Timeout => true,
                CauseKind::Overloaded => self.may_lack_room(client, since),
                CauseKind::NotCounted => self.disturbed_nodes(client, since) > 0,
                // An acquire that has failed at the other nodes is not sent again in another syntax.
                CauseKind::NoScripts => !self.scenario.has_scripts,
                CauseKind::Server if fault.cause().code() == Some("NOSCRIPT") => {
                    report.operation == Operation::Acquire
                }
                CauseKind::Unreachable
                | CauseKind::Disconnected
                | CauseKind::Stale
                | CauseKind::Server => self.is_disturbed(client, node, since),
                _ => false,
            };
            // A call with a limit ends within the wait for a replica.
            let names_replica = fault.cause().kind() == CauseKind::NotReplicated
                || fault.cause().problem() == Problem::LostReplica;
            self.require_unless(
                "cause",
                is_true,
                &[(Exemption::LateReplica, names_replica && is_unconfirmed)],
                format_args!("client {client} is told of node {node}: {fault}"),
            );
        }
    }

    /// Checks that each node that is reported to have refused has done so, and not only because of a lease that this
    /// client had released before.
    fn check_votes(&mut self, call: &Call, failure: &NotAcquired) {
        // Within one millisecond, only the order of the calls of one caller is known.
        let is_only_caller = self.scenario.clients[call.client].callers == 1;
        let is_released = |token: &Token| {
            self.history.leases.get(token).is_some_and(|lease| {
                lease.client == call.client
                    && !lease.is_kept
                    && lease.config.hold_at_least().is_none()
                    && lease
                        .ended_at
                        .is_some_and(|at| at < call.begun + u64::from(is_only_caller))
            })
        };
        let outcome = |node: usize| &failure.quorum.nodes[node].outcome;
        let state = &*self;
        let refusals = |node| {
            let is_at_node = move |command: &&Executed| state.replies_for(command.node, node);
            let acquires = state.acquires_of(call).filter(is_at_node);
            acquires.filter(|command| !command.is_done)
        };
        let invented = self
            .count_nodes(|node| *outcome(node) == Outcome::No && refusals(node).next().is_none());
        let is_outdated = |node| {
            *outcome(node) == Outcome::No
                && call.ticket.is_none()
                && refusals(node).all(|command| command.found.iter().all(is_released))
        };
        let outdated = self.count_nodes(is_outdated);

        let is_own = self.scenario.clients[call.client].connection == ConnectionKind::Own;
        let unexplained = self.count_nodes(|node| {
            !is_own && !self.was_ever_disturbed(call.client, node) && is_outdated(node)
        });
        let against =
            self.count_nodes(|node| !matches!(outcome(node), Outcome::Yes | Outcome::NotAwaited));
        let is_decided = against - unexplained > self.scenario.nodes - self.scenario.quorum();
        let is_overtaken = invented == 0 && outdated > 0 && (unexplained == 0 || is_decided);

        let message = format_args!(
            "a node has no other lease, and client {} is told: {failure}",
            call.client
        );
        let exemption = (Exemption::OvertakenRelease, is_overtaken);
        self.require_unless("taken", invented + outdated == 0, &[exemption], message);
    }

    fn check_reason(&mut self, call: &Call, failure: &NotAcquired) {
        let spare = self.scenario.nodes - self.scenario.quorum();
        let refuses = |node: usize| failure.quorum.nodes[node].outcome == Outcome::No;
        let refusals = self.count_nodes(refuses);
        let is_not_counted = |node: usize| matches!(&failure.quorum.nodes[node].outcome, Outcome::Fault(it) if it.cause().kind() == CauseKind::NotCounted);
        let disturbed = self.count_nodes(|node| {
            is_not_counted(node)
                || !refuses(node) && self.is_disturbed(call.client, node, call.begun)
        });
        let reason = match failure.reason {
            NotAcquiredReason::WaitedInVain { seen } => Obstacle::into(seen),
            reason => reason,
        };
        let (check, is_true) = match reason {
            NotAcquiredReason::Taken => {
                self.count(Situation::Taken.name());
                ("taken", refusals > spare)
            }
            NotAcquiredReason::Unreachable => {
                self.count(Situation::Unreachable.name());
                ("unreachable", refusals == 0 && disturbed > spare)
            }
            NotAcquiredReason::SplitVote => ("split-vote", refusals > 0 && spare > 0),
            NotAcquiredReason::Mixed => (
                "unreachable",
                (1..=spare).contains(&refusals) && refusals + disturbed > spare,
            ),
            // A part may reach its `max_hold` while `Locks` waits for the others.
            NotAcquiredReason::ExpiredWhileAcquiring => {
                ("error", disturbed > 0 || call.kind == LockKind::Locks)
            }
            NotAcquiredReason::FencingDisagreement => (
                "disagreement",
                call.is_fenced && !call.is_shared && spare > 0,
            ),
            _ => ("error", false),
        };
        let message = format_args!(
            "{disturbed} nodes had a fault, and client {} is told: {failure}",
            call.client
        );
        // Only a single node has a replica that is late without a fault of that node.
        let is_silent = matches!(
            reason,
            NotAcquiredReason::Unreachable | NotAcquiredReason::ExpiredWhileAcquiring
        );
        if is_silent && refusals == 0 && self.may_be_unconfirmed_at_limit(call) {
            return self.require_unless(check, is_true, &[(Exemption::LateReplica, true)], message);
        }
        self.require(check, is_true, message);
    }

    /// Returns whether an acquire has reached the limit of its caller, and a replica was late.
    fn may_be_unconfirmed_at_limit(&self, call: &Call) -> bool {
        let Mode::AcquireWithin(patience) = call.mode else {
            return false;
        };
        self.has_late_replica(call.client, call.begun) && self.now >= call.begun + patience
    }

    /// Returns the acquires that may belong to this call. Those of other callers of its manager look the same.
    pub(super) fn acquires_of(&self, call: &Call) -> impl Iterator<Item = &Executed> {
        self.history.commands.values().flatten().filter(|command| {
            command.client == call.client
                && command.role == Role::Acquire
                && command.written_at >= call.begun
                && overlap(&command.keys, &call.resources)
        })
    }

    fn was_ever_disturbed(&self, client: usize, node: usize) -> bool {
        self.is_disturbed(client, node, 0)
    }

    fn has_token(&self, node: usize, token: Token) -> bool {
        let mut resources = self.history.leases[&token].resources.iter();
        resources.any(|resource| {
            self.lock_at(node, resource)
                .is_some_and(|(value, _)| value == token)
        })
    }

    fn require_closed(&mut self, client: usize, error: &Error) {
        let message =
            format_args!("client {client} has not closed its manager, and is told: {error}");
        self.require("error", self.closed_at[client].is_some(), message);
    }
}
