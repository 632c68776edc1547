//! The steps that lead a node with a plain URL from an old primary to the current one.

use redlock_core::{Cause, CauseKind, Fault, Instant, Problem};

use super::NodeMachine;
use crate::redis::codec::Greeting;
use crate::redis::rules::kind::NodeKind;
use crate::redis::rules::outbox::{Notice, Output};
use crate::redis::rules::pipeline::{
    EndedTry, Findings, Hold, QueryReply, Topics, is_executed_write,
};
use crate::redis::rules::server::succession::Found;
use crate::request::{Request, Role};

/// Looking for a successor.
impl<S> NodeMachine<S> {
    /// Returns whether only its address can lead the node to a promoted replica.
    pub(super) const fn follows_address(&self) -> bool {
        matches!(self.kind, NodeKind::Standalone) && self.connections.follows_replicas()
    }

    /// Returns whether a dial with this result must open further connections, and take the current
    /// one of the primaries that they lead to.
    pub(crate) fn must_compare(&self, greeting: &Greeting) -> bool {
        self.follows_address() && self.succession.must_compare(greeting)
    }

    /// Takes the result of a dial. Returns whether its connection is dropped: the dial was only a
    /// look and has found no other primary, or it has found an old one.
    pub(crate) fn decline_connection(&mut self, now: Instant, greeting: Option<&Greeting>) -> bool {
        let Some(began) = self.dialer.running_since() else {
            return false;
        };
        let is_old = self.age.is_old(now);
        let is_only_look = self.succession.is_look_due(began) && !is_old;
        let can_keep = self.has_working_connection() && !self.host.is_fallback();

        let found = self.succession.compare(now, greeting);
        if found == Found::Same {
            self.succession.on_found_again();
        }
        if found == Found::Predecessor && !can_keep && self.succession.refuse_predecessor(now) {
            let detail = "the address leads to a primary that has been replaced";
            self.on_dial_failed(now, Cause::described(CauseKind::Unreachable, detail));
            return true;
        }

        let keeps = match found {
            _ if !can_keep => false,
            Found::Same | Found::Replica | Found::Unknown => is_only_look,
            Found::Predecessor => {
                !self.host.must_leave() || self.succession.refuse_predecessor(now)
            }
            Found::YoungRival => !self.host.must_leave(),
            Found::Successor | Found::Other => false,
        };
        if !keeps && found != Found::Same {
            return false;
        }

        if let Some(list) = greeting.and_then(|it| it.server.replication.as_ref())
            && list.is_followed()
        {
            let is_confirming = false;
            self.succession.on_list(now, list, is_confirming);
        }
        if keeps {
            self.dialer.on_ended();
        }
        if keeps && is_old {
            self.age.begin_lifetime(now, &self.host, &mut self.jitter);
        }

        self.on_looked(now, began);
        keeps
    }

    /// Notes that a dial which `began` then has found no successor.
    pub(super) fn on_looked(&mut self, now: Instant, began: Instant) {
        self.succession.on_looked(began);
        self.review_search(now);
    }

    /// Takes the server of a new connection. If it has replaced the last one, it may lack releases.
    pub(super) fn on_new_primary(&mut self, now: Instant, generation: u64, greeting: &Greeting) {
        let found = self.succession.compare(now, Some(greeting));
        if found == Found::Same {
            return;
        }

        self.succession.on_other_server(generation, found);
        if found == Found::Successor {
            self.out.push(Output::Notice(Notice::Successor));
            self.releases.repeat_recent(now);
            self.send_pending_releases(now);
        }
    }

    /// Takes the reply to a query on the connection of this generation.
    pub(super) fn watch_primary(&mut self, now: Instant, generation: u64, reply: &QueryReply) {
        if let Some(lineage) = &reply.server.lineage
            && self.connections.is_current(generation)
        {
            self.succession.on_lineage(now, generation, lineage);
        }
        if reply.confirming() > 0 {
            self.succession.on_confirmed();
        }
        let Some(list) = &reply.server.replication else {
            return;
        };

        let connection = self.connections.get_mut(generation);
        let is_confirming = connection.is_some_and(|it| it.is_confirming());
        self.succession.on_list(now, list, is_confirming);

        if self.succession.is_replicated() {
            self.releases.keep_recent();
        }

        // The writes in front of this query are judged next.
        if self.succession.is_paused() {
            self.connections.set_hold(self.succession.hold());
        }
    }

    /// Does what is due in the search for a successor, and after a release.
    pub(super) fn expire_search(&mut self, now: Instant) {
        self.succession.expire_pause(now);
        self.review_search(now);

        if self.succession.take_check(now)
            && let Some(connection) = self.connections.current_mut()
        {
            connection.plan_query(Topics::REPLICATION);
        }
    }

    /// Begins the look that is due in a pause, or lets the calls go on after its end.
    pub(super) fn review_search(&mut self, now: Instant) {
        if let Some(at) = self.succession.next_timeout(now) {
            self.out.wake_at(at);
        }

        if self.succession.is_paused() {
            if self.succession.is_look_due(now) && self.phase.is_up() && self.dialer.is_idle() {
                self.dial_at(now, now);
            }
        } else if self.connections.hold() != Hold::Nothing {
            self.end_pause(now);
        }
    }

    fn end_pause(&mut self, now: Instant) {
        self.connections.set_hold(Hold::Nothing);

        let connections = self.connections.iter_mut();
        let generations: Vec<_> = connections.map(|it| it.generation()).collect();
        for generation in generations {
            self.review_unconfirmed(now, generation, Findings::default());
        }

        if !self.is_guarded() {
            self.wake_guarded_calls();
        }
    }
}

/// Requests.
impl<S> NodeMachine<S> {
    /// Fails the waiting acquires during a pause. Their calls begin again after it.
    #[inline]
    pub(super) fn refuse_during_pause(&mut self, now: Instant) {
        if self.succession.is_paused() {
            let cause = Problem::LostReplica.cause();
            self.fail_waiting(now, &cause, Request::needs_open_server);
        }
    }

    /// Notes the end of a release that the primary has replied to.
    #[inline]
    pub(super) fn on_released(&mut self, now: Instant) {
        if let Some(check_at) = self.succession.on_release(now) {
            self.out.wake_at(check_at);
        }
    }

    /// Turns the yes to a write into a fault if its primary may be replaced, and it cannot wait to
    /// find that out.
    pub(super) fn judge_by_primary(&self, generation: u64, ended: EndedTry<S>) -> EndedTry<S> {
        let is_replaced = self.succession.is_replaced(generation);
        let may_be_replaced = is_replaced || self.succession.is_paused();
        if !may_be_replaced || !is_executed_write(&ended) {
            return ended;
        }

        let request = &ended.entry().request;
        let is_lost = if is_replaced {
            // The recent releases are repeated at the new primary.
            request.role != Role::Release
        } else {
            // The lease deletes its key, and its call begins again.
            request.needs_open_server() && !self.succession.hold().includes(request)
        };

        if is_lost {
            ended.replace(Fault::Unknown(Problem::LostReplica.cause()))
        } else {
            ended
        }
    }
}
