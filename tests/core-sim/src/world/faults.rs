//! Injects faults into servers, links and clients, and ends them.

use crate::clock::{MILLION, MS, format_ms};
use crate::mode::Mode;
use crate::options::FaultKind;
use crate::report::summary::Coverage;
use crate::system::events::{FaultEnd, Message, SimEvent};
use crate::system::participants::Participants;
use crate::system::server::ServerState;
use crate::world::network::Direction;
use crate::world::state::{Step, World};

impl World {
    /// Starts a random fault and schedules the next one.
    pub(super) fn inject(&mut self) -> Step {
        if self.healing || self.options.faults.is_empty() {
            return Ok(());
        }
        let (low, high) = self.options.fault_interval;
        let next = self.participants.now + self.choices.between(low, high);
        self.events.add(next, SimEvent::FaultStarts);
        let fault = self.choices.pick(&self.options.faults);
        let span = self
            .choices
            .between(self.options.ttl / 10, 2 * self.options.ttl);
        let server = self.choices.index(self.participants.servers.len());
        match fault {
            FaultKind::Cut => self.cut_link(server, span),
            FaultKind::Isolate => self.isolate_server(server, span),
            FaultKind::Slow => {
                self.count(Coverage::Slowed, |_| "the network becomes slow".to_owned());
                self.network.slow_down(self.participants.now + span);
            }
            FaultKind::Pause => {
                let client = self.choices.index(self.participants.clients.len());
                self.suspend_client(client, span);
            }
            FaultKind::Die => {
                let client = self.choices.index(self.participants.clients.len());
                self.restart_client(client);
            }
            FaultKind::Freeze
            | FaultKind::CrashKeeping
            | FaultKind::CrashLosing
            | FaultKind::ReadOnly => {
                return self.impair_server(server, fault, span);
            }
            FaultKind::Restart if self.may_restart(server) => {
                let outage = self.choices.between(0, 3_000 * MS);
                self.cut_off_some_clients(server, outage);
                return self.impair_server(server, fault, outage);
            }
            FaultKind::Restart => {}
            FaultKind::Forget => {
                self.trace.record(self.participants.now, || {
                    format!("server {server} restarts without its data")
                });
                self.participants.servers[server].restart_empty();
                return self.collect_replies(server);
            }
            FaultKind::Jump => {
                self.trace.record(self.participants.now, || {
                    format!(
                        "the clock of server {server} jumps by {} ms",
                        format_ms(span)
                    )
                });
                self.participants.servers[server].jump_clock(span);
            }
            FaultKind::LoseCounters => {
                self.trace.record(self.participants.now, || {
                    format!("server {server} loses its counters")
                });
                let now = self.participants.now;
                for handle in &self.participants.handles {
                    if let Some(counter) = handle.machine.spec().fencing_key() {
                        self.participants.servers[server].remove(now, counter);
                    }
                }
            }
        }
        Ok(())
    }

    fn cut_link(&mut self, server: usize, span: u64) {
        let client = self.choices.index(self.participants.clients.len());
        let direction = self.choices.pick(&[Direction::Request, Direction::Reply]);
        let until = self.participants.now + span;
        self.count(Coverage::Cut, |_| {
            let (name, what) = (
                Participants::client_name(client),
                if direction == Direction::Request {
                    "requests"
                } else {
                    "answers"
                },
            );
            format!(
                "{what} between {name} and server {server} get lost until {}",
                format_ms(until)
            )
        });
        self.network.cut(client, server, direction, until);
    }

    fn isolate_server(&mut self, server: usize, span: u64) {
        let until = self.participants.now + span;
        self.count(Coverage::Isolated, |_| {
            format!(
                "server {server} cannot be reached until {}",
                format_ms(until)
            )
        });
        for client in 0..self.participants.clients.len() {
            self.network.cut(client, server, Direction::Request, until);
            self.network.cut(client, server, Direction::Reply, until);
        }
    }

    fn impair_server(&mut self, server: usize, fault: FaultKind, span: u64) -> Step {
        if self.participants.servers[server].state != ServerState::Up {
            return Ok(());
        }
        let number = self.next_fault_id();
        let target = &mut self.participants.servers[server];
        target.fault_id = number;
        let (coverage, what, span) = match fault {
            FaultKind::Freeze => {
                target.freeze();
                (Coverage::Frozen, "freezes", span)
            }
            FaultKind::CrashKeeping => {
                target.crash(true);
                (
                    Coverage::CrashedKeeping,
                    "crashes, but keeps its data",
                    span,
                )
            }
            FaultKind::CrashLosing => {
                target.crash(false);
                // Longer than any key can live, on the slowest clock that the drift factor allows.
                let longest = self.options.longest_ttl;
                let drift = longest / MILLION * u64::from(self.options.drift_ppm) + 2 * MS;
                (
                    Coverage::CrashedLosing,
                    "crashes, and loses its data",
                    longest + drift + span / 4,
                )
            }
            FaultKind::Restart => {
                target.crash(false);
                (Coverage::Restarted, "crashes, and loses its data", span)
            }
            _ => {
                target.make_read_only();
                (Coverage::ReadOnly, "becomes read-only", span)
            }
        };
        let until = self.participants.now + span;
        self.count(coverage, |_| {
            format!("server {server} {what}; until {}", format_ms(until))
        });
        self.events.add(
            until,
            SimEvent::FaultEnds(FaultEnd::Server {
                server,
                fault_id: number,
            }),
        );
        // The commands that the server was executing when it crashed have failed.
        self.collect_replies(server)
    }

    fn suspend_client(&mut self, client: usize, span: u64) {
        if self.participants.clients[client].paused {
            return;
        }
        let until = self.participants.now + span;
        let holds = (0..self.participants.handles.len()).any(|handle| {
            self.participants.handles[handle].client == client && self.participants.is_held(handle)
        });
        if holds {
            self.summary.count(Coverage::PausedHolding);
        }
        self.count(Coverage::Paused, |_| {
            format!(
                "{} is suspended until {}",
                Participants::client_name(client),
                format_ms(until)
            )
        });
        let number = self.next_fault_id();
        let now = self.participants.now;
        let target = &mut self.participants.clients[client];
        target.paused = true;
        target.fault_id = number;
        if self.participants.mode == Mode::StoppedClock {
            target.clock.stop(now);
        }
        self.events.add(
            until,
            SimEvent::FaultEnds(FaultEnd::Client {
                client,
                fault_id: number,
            }),
        );
    }

    /// Replaces the process of a client. The new one knows nothing of the old, whose keys remain.
    fn restart_client(&mut self, client: usize) {
        self.count(Coverage::Died, |_| {
            format!(
                "the process of {} dies; another begins",
                Participants::client_name(client)
            )
        });
        for handle in 0..self.participants.handles.len() {
            if self.participants.handles[handle].client == client {
                self.coverage.process_died(&self.participants, handle);
                self.participants.restart_machine(handle);
                self.reset_handle(handle);
            }
        }
        self.participants.clients[client].guards = self.participants.new_restart_guards();
        self.participants.clients[client].inbox.clear();
    }

    /// Ends a fault.
    pub(super) fn recover(&mut self, end: FaultEnd) -> Step {
        match end {
            FaultEnd::Server { server, fault_id }
                if self.participants.servers[server].fault_id == fault_id =>
            {
                self.recover_server(server)
            }
            FaultEnd::Client { client, fault_id }
                if self.participants.clients[client].fault_id == fault_id =>
            {
                self.resume_client(client)
            }
            FaultEnd::Server { .. } | FaultEnd::Client { .. } => Ok(()),
        }
    }

    fn recover_server(&mut self, server: usize) -> Step {
        let now = self.participants.now;
        let target = &mut self.participants.servers[server];
        match target.state {
            ServerState::Up => return Ok(()),
            ServerState::DownWithoutData => self.oracle.data_lost(),
            ServerState::Frozen | ServerState::ReadOnly | ServerState::Down => {}
        }
        target.recover(now);
        self.trace
            .record(now, || format!("server {server} is well again"));
        self.collect_replies(server)
    }

    /// Resumes a suspended client: it handles the messages that have arrived meanwhile, and late timers.
    fn resume_client(&mut self, client: usize) -> Step {
        let now = self.participants.now;
        if !std::mem::take(&mut self.participants.clients[client].paused) {
            return Ok(());
        }
        self.participants.clients[client].clock.start(now);
        self.trace.record(now, || {
            format!("{} goes on", Participants::client_name(client))
        });
        let (timers_first, all_at_once) = (self.choices.chance(300), self.choices.chance(500));
        let handles: Vec<usize> = (0..self.participants.handles.len())
            .filter(|handle| self.participants.handles[*handle].client == client)
            .collect();
        if timers_first {
            handles
                .iter()
                .try_for_each(|handle| self.run_timer(*handle))?;
        }
        while let Some(message) = self.participants.clients[client].inbox.pop_front() {
            let (handle, accepted) = match message {
                Message::Reply(reply) => (reply.handle, self.handle_reply(reply)),
                Message::Hint(hint) => (hint.handle, self.handle_hint(hint)),
            };
            if accepted && !all_at_once {
                self.drain(handle)?;
            }
        }
        handles.into_iter().try_for_each(|handle| {
            self.drain(handle)?;
            self.run_timer(handle)
        })
    }

    /// Ends all faults and starts the healing phase. Only a server that has lost its data stays down for its time.
    pub(super) fn start_healing(&mut self) -> Step {
        self.trace.record(self.participants.now, || {
            "nothing goes wrong any more".to_owned()
        });
        self.healing = true;
        self.network.make_reliable();
        for server in 0..self.participants.servers.len() {
            if self.participants.servers[server].state != ServerState::DownWithoutData {
                self.recover_server(server)?;
            }
        }
        (0..self.participants.clients.len()).try_for_each(|client| self.resume_client(client))?;
        (0..self.participants.handles.len()).try_for_each(|handle| self.act(handle))
    }

    fn next_fault_id(&mut self) -> u64 {
        self.last_fault_id += 1;
        self.last_fault_id
    }

    fn count(&mut self, coverage: Coverage, line: impl FnOnce(&Participants) -> String) {
        self.summary.count(coverage);
        self.trace
            .record(self.participants.now, || line(&self.participants));
    }
}
