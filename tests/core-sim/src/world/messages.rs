//! Sends and delivers commands and replies.

use redlock_core::{Cause, CauseKind, Command, Fault, Override, Reply, ServerError};

use crate::clock::format_ms;
use crate::report::describe;
use crate::report::summary::Coverage;
use crate::system::events::{ReplyMessage, Request, SimEvent};
use crate::world::network::Delivery;
use crate::world::state::{Step, World};

impl World {
    /// Sends a command of a machine.
    pub(super) fn send_command(&mut self, handle: usize, mut command: Command) {
        let now = self.participants.now;
        let sent_at = self.participants.machine_time(handle);
        let sender = &mut self.participants.handles[handle];
        let extras = sender.machine.extras(&command);
        let delayed_release = sender.machine.delayed_release(&command);
        self.summary.count_many(
            Coverage::ReleaseDelayed,
            u64::from(delayed_release.is_some()),
        );
        let overridden = sender.machine.override_of(&command);
        sender.sabotage.alter_command(&mut command);
        let (client, incarnation) = (sender.client, sender.incarnation);
        let server = self.participants.clients[client].route[command.node.index()];
        if matches!(overridden, Some(Override::RaiseCounter(_))) {
            // It changes no lock.
            self.summary.count(Coverage::CounterRaised);
        } else {
            self.oracle
                .sent(&self.participants, handle, server, &command);
        }
        self.coverage
            .sent(handle, server, &command, &mut self.summary);
        let local = self.participants.clients[client].clock.read(now);
        let guard = self.participants.clients[client].guards.get_mut(server);
        let connected = guard.map(|guard| {
            guard.connect(
                now,
                local,
                &self.participants.servers[server],
                &command.intent,
            )
        });
        let (mut server_run, allowed) =
            connected.map_or((None, Ok(())), |(run, allowed)| (Some(run), allowed));
        let mut kept_back = allowed.err().map(Err);
        if let Some(connection) = self.participants.clients[client].connections.get(server) {
            let mode = self.participants.mode;
            kept_back = connection.keep_back(mode, local, &command.intent, overridden);
            server_run = connection.run();
        }
        let mut request = Request {
            handle,
            incarnation,
            server,
            command,
            extras,
            delayed_release,
            overridden,
            sent_at,
            sent: now,
            gets_reply: true,
            server_run,
        };
        if let Some(result) = kept_back {
            return self.keep_back(&request, result);
        }

        let network = &mut self.network;
        let (Delivery { arrives, breaks }, shared) =
            network.route_request(&mut self.choices, now, client, server);
        if shared {
            self.summary.count(Coverage::SentTogether);
            self.summary
                .count_many(Coverage::LostTogether, u64::from(arrives.is_none()));
        }
        request.gets_reply = !breaks;
        self.trace.record(now, || {
            describe::sent(&self.participants, &request, arrives)
        });
        if (arrives.is_none() || breaks)
            && network.draws(&mut self.choices, network.options.report_loss)
        {
            let cause = Cause::new(CauseKind::Disconnected);
            let never = arrives.is_none() && self.choices.chance(500);
            let fault = if never {
                Fault::NotExecuted(cause)
            } else {
                Fault::Unknown(cause)
            };
            let latest = self
                .choices
                .pick(&[network.options.delay.1, network.options.straggler_delay]);
            let at = now + self.choices.between(network.options.delay.0, latest);
            self.events.add(
                at,
                SimEvent::ReplyArrives(Box::new(ReplyMessage::new(&request, Err(fault)))),
            );
        }
        if breaks || arrives.is_none() {
            self.oracle.disturbed(&self.participants, &request);
        }
        let Some(at) = arrives else {
            self.oracle.request_done(&request);
            return;
        };
        if network.draws(&mut self.choices, network.options.repeat_request) {
            let again = at
                + self
                    .choices
                    .between(network.options.delay.0, network.options.straggler_delay);
            self.summary.count(Coverage::RequestRepeated);
            self.oracle.disturbed(&self.participants, &request);
            self.trace.record(now, || {
                format!("  and again, arriving at {}", format_ms(again))
            });
            self.events
                .add(again, SimEvent::RequestArrives(Box::new(request.clone())));
        }
        self.events
            .add(at, SimEvent::RequestArrives(Box::new(request)));
    }

    /// Answers a request instead of sending it, because the restart guard keeps it back.
    fn keep_back(&mut self, request: &Request, result: Result<Reply, Fault>) {
        let now = self.participants.now;
        self.summary.count(Coverage::KeptBack);
        self.trace.record(now, || {
            let why = match &result {
                Ok(_) => "there is no proof".to_owned(),
                Err(fault) => fault.to_string(),
            };
            format!(
                "  {} is not sent to server {}: {why}",
                describe::command(&self.participants, request),
                request.server
            )
        });
        self.oracle.request_done(request);
        self.events.add(
            now,
            SimEvent::ReplyArrives(Box::new(ReplyMessage::new(request, result))),
        );
    }

    /// Delivers a request to its server.
    pub(super) fn deliver_request(&mut self, mut request: Request) -> Step {
        let now = self.participants.now;
        let server = request.server;
        if request
            .server_run
            .is_some_and(|run| run != self.participants.servers[server].restarts())
        {
            // The server has restarted, which closed the connection.
            self.oracle.request_done(&request);
            self.send_reply(
                &request,
                Err(Fault::Unknown(Cause::new(CauseKind::Disconnected))),
            );
            return Ok(());
        }
        if self
            .network
            .draws(&mut self.choices, self.network.options.garble)
        {
            self.oracle.disturbed(&self.participants, &request);
            if self.choices.chance(500) {
                // The server refuses the request without executing it.
                self.oracle.request_done(&request);
                let loading = ServerError::new("LOADING", "Redis is loading the dataset in memory");
                self.send_reply(&request, Ok(Reply::Error(loading)));
                return Ok(());
            }
            request.gets_reply = false;
            self.send_reply(
                &Request {
                    gets_reply: true,
                    ..request.clone()
                },
                Ok(Reply::Other),
            );
        }
        if let Err(refused) = self.participants.servers[server].submit(now, request) {
            let (request, fault) = *refused;
            self.oracle.request_done(&request);
            self.oracle.disturbed(&self.participants, &request);
            self.send_reply(&request, Err(fault));
        }
        self.collect_replies(server)
    }

    /// Takes all results from a server and sends the replies.
    pub(super) fn collect_replies(&mut self, server: usize) -> Step {
        let now = self.participants.now;
        while let Some((request, result)) = self.participants.servers[server].next_reply(now) {
            self.trace.record(now, || {
                describe::executed(&self.participants, &request, &result)
            });
            self.oracle.request_done(&request);
            match &result {
                Ok(Reply::Error(_)) | Err(_) => self.oracle.disturbed(&self.participants, &request),
                Ok(reply) => {
                    self.coverage
                        .executed(&self.participants, &request, reply, &mut self.summary);
                    self.oracle.executed(&self.participants, &request)?;
                    self.send_hints(&request, reply);
                }
            }
            self.send_reply(&request, result);
        }
        Ok(())
    }

    /// Sends a reply to its client.
    fn send_reply(&mut self, request: &Request, result: Result<Reply, Fault>) {
        if !request.gets_reply {
            return;
        }
        let now = self.participants.now;
        let client = self.participants.handles[request.handle].client;
        let network = &mut self.network;
        let (arrives, shared) = network.route_reply(&mut self.choices, now, client, request.server);
        self.summary
            .count_many(Coverage::AnsweredTogether, u64::from(shared));
        let Some(at) = arrives else {
            self.oracle.disturbed(&self.participants, request);
            self.trace.record(now, || {
                format!(
                    "  the answer to {} gets lost",
                    describe::command(&self.participants, request)
                )
            });
            return;
        };
        let reply = ReplyMessage {
            is_marked: self.participants.servers[request.server].is_marked(),
            ..ReplyMessage::new(request, result)
        };
        if network.draws(&mut self.choices, network.options.repeat_reply) {
            let again = at
                + self
                    .choices
                    .between(network.options.delay.0, network.options.straggler_delay);
            self.summary.count(Coverage::ReplyRepeated);
            self.events
                .add(again, SimEvent::ReplyArrives(Box::new(reply.clone())));
        }
        self.events.add(at, SimEvent::ReplyArrives(Box::new(reply)));
    }

    /// Delivers a reply to its client.
    pub(super) fn deliver_reply(&mut self, reply: ReplyMessage) -> Step {
        let client = &mut self.participants.clients[self.participants.handles[reply.handle].client];
        if client.paused {
            client.inbox.push_back(reply.into());
            return Ok(());
        }
        let handle = reply.handle;
        let Some(reply) = self.defer_sometimes(reply) else {
            return self.drain(handle);
        };
        if self.handle_reply(reply) {
            self.drain(handle)
        } else {
            Ok(())
        }
    }

    /// Passes a reply to its machine, if that still exists.
    pub(super) fn handle_reply(&mut self, mut reply: ReplyMessage) -> bool {
        self.demand_proof(&mut reply);
        let ReplyMessage {
            handle,
            incarnation,
            id,
            node,
            sent_at,
            is_acquire,
            is_vote,
            result,
            ..
        } = reply;
        if self.participants.handles[handle].incarnation != incarnation {
            return false;
        }
        let now = self.participants.now;
        let sender = &mut self.participants.handles[handle];
        let local = self.participants.clients[sender.client].clock.read(now);
        let matched_id = sender
            .sabotage
            .reply_id(local, sent_at, id, node, is_vote, is_acquire);
        self.trace.record(now, || {
            describe::reply(&self.participants, handle, id, matched_id, &result)
        });
        let machine_time = self.before_input(handle);
        let sender = &mut self.participants.handles[handle];
        sender
            .machine
            .handle_reply(machine_time, matched_id, result);
        true
    }
}
