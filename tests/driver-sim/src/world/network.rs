//! Carries commands to the servers and replies back, with the faults of single commands.

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::task::Waker;

use redlock_tests::harness::read_request;

use super::digest::Traffic;
use super::link::{Event, Link, LinkKind, SentCommand};
use super::protocol::{Readable, Script};
use super::state::{BACKGROUND_PAUSE, RECOVERY, State};
use crate::choices::Millis;
use crate::exemptions::Exemption;
use crate::scenario::{CommandFault, Focus};

impl State {
    /// Opens a connection and returns its number.
    pub(super) fn open(
        &mut self,
        client: usize,
        server: usize,
        kind: LinkKind,
    ) -> io::Result<usize> {
        self.record(self.links.len(), &Traffic::Open { client, server });

        let node = self.node_of(server);
        if self.now
            < self.servers[server]
                .down_until
                .max(self.partitioned_until[client][node])
        {
            self.note(format_args!(
                "    client {client} node {server}: connection refused"
            ));
            if kind != LinkKind::Own {
                self.check_pause_between_dials(client, server);
            }
            return Err(io::ErrorKind::ConnectionRefused.into());
        }

        let mut accepted_at = self.now;
        if let Some(capacity) = &mut self.backlog.capacity {
            let earliest = self.now.max(self.servers[server].frozen_until);
            accepted_at = capacity.charge_connection(server, earliest);
        }

        let link = self.links.len();
        self.links.push(Link {
            client,
            node,
            server,
            kind,
            opened_at: self.now,
            is_dialed_to_former: self.is_former_behind_address(server),
            accepted_at,
            ..Link::default()
        });
        self.note_link(link, format_args!("connected"));
        self.end_wait_for_guard(link);
        Ok(link)
    }

    /// Takes bytes from the client.
    pub(super) fn write(&mut self, link: usize, bytes: &[u8]) {
        self.record(link, &Traffic::Write(bytes));

        let mut written = std::mem::take(&mut self.links[link].written);
        written.extend_from_slice(bytes);
        let (mut rest, mut used) = (&written[..], 0);
        while let Some(words) = read_request(&mut rest) {
            used = written.len() - rest.len();
            self.send(
                link,
                words
                    .into_iter()
                    .map(|word| String::from_utf8(word).unwrap())
                    .collect(),
            );
        }
        written.drain(..used);
        self.links[link].written = written;
    }

    /// Sends bytes to the client.
    pub(super) fn reply(&mut self, link: usize, bytes: Vec<u8>) {
        if !self.links[link].is_cut {
            let at = self.next_reply_at(link);

            let contains = |text: &[u8]| bytes.windows(text.len()).any(|part| part == text);
            if contains(b"redlock: open") {
                self.on_dial_step(link, at);
            }
            self.schedule(at, Event::Deliver(link, bytes));
        }
    }

    /// Breaks a connection. Commands on their way are lost.
    pub(super) fn cut(&mut self, link: usize) {
        self.links[link].commands.clear();
        self.reset(link);
    }

    /// Breaks the connections of a server. The replies on their way are lost too.
    pub(crate) fn lose_replies(&mut self, server: usize) {
        let links = &self.links;
        let is_reply = |event: &Event| matches!(event, Event::Deliver(link, _) if links[*link].server == server);
        self.events.retain(|_, event| !is_reply(event));

        self.cut_all(server);
    }

    /// Returns the wakers of the clients that have something to read.
    pub(super) fn run_due_events(&mut self) -> Vec<Waker> {
        let mut readers = Vec::new();
        while let Some(due) = self
            .events
            .first_entry()
            .filter(|event| event.key().0 <= self.now)
        {
            match due.remove() {
                Event::Serve(link) => self.serve(link),
                Event::Failover(node) => self.fail_over(node),
                Event::Synchronize(server) => self.synchronize(server),
                Event::Deliver(link, bytes) => {
                    self.links[link].unread.extend_from_slice(&bytes);
                    readers.extend(self.links[link].reader.take());
                }
                Event::Reset(link) => {
                    self.note_link(link, format_args!("reset"));
                    self.links[link].is_reset = true;
                    readers.extend(self.links[link].reader.take());
                }
                Event::Expire(node, key) if self.lock_at(node, &key).is_none() => {
                    self.expire(node, &key);
                }
                Event::Expire(..) => {}
            }
        }
        readers
    }

    fn send(&mut self, link: usize, words: Vec<String>) {
        // A query about earlier writes needs their connection. It is no request, and begins no dial.
        let is_query = matches!(&*words[0], "WAIT" | "INFO" | "ROLE");
        if !is_query {
            self.check_age(link);
        }

        self.on_contact(self.links[link].client, self.links[link].server);
        let fault = self.choose_fault(link, &words);
        if let Some(fault) = fault {
            self.count(fault.name());
            self.links[link].faulty_until.get_or_insert(0);
            self.note_link(
                link,
                format_args!("FAULT {fault:?} at {}", Readable(&words)),
            );
        }
        self.on_guard_query(link, &words, fault.is_some());
        self.links[link].is_silent |= fault == Some(CommandFault::Silence);

        // A write that lacks only its confirmation has the longer limit of a late replica.
        let is_late = matches!(
            fault,
            Some(CommandFault::LateCommand | CommandFault::LateReply)
        );
        let is_unanswered = self.links[link].is_silent || is_late;
        let is_confirmation = words[0] == "WAIT" || words == ["INFO", "replication"];
        if is_unanswered && is_confirmation && self.scenario.has_default_settings() {
            self.delays[self.links[link].client].expect_late_confirmations(self.now + 1);
        }

        if self.links[link].is_silent {
            self.note_link(link, format_args!("{} is lost", Readable(&words)));
            if words[0] == "WAIT" {
                self.links[link].wait_lost_at = Some(self.now);
            }

            // A handshake that hangs ends as late as a dial that hangs, and the pause before the next dial follows.
            let handshake = if self.links[link].executed == 0 {
                500
            } else {
                0
            };
            let pause = if fault == Some(CommandFault::Silence) {
                self.pause_after_silence(link)
            } else {
                0
            };
            return self.disturb_link(link, self.now + handshake + pause);
        }
        let delay = match fault {
            Some(CommandFault::LateCommand | CommandFault::CutThenLate) => self.delay(link),
            _ => 0,
        };
        let arrives_at = self.now + self.distance(link) + delay;
        let arrives_at = self
            .behind_backlog(link, &words, arrives_at)
            .max(self.links[link].last_command_at);
        self.links[link].last_command_at = arrives_at;
        self.links[link].commands.push_back(SentCommand {
            words,
            written_at: self.now,
            arrives_at,
            fault,
        });
        self.schedule(arrives_at, Event::Serve(link));
        if fault == Some(CommandFault::CutThenLate) {
            self.reset(link);
        }
    }

    fn choose_fault(&mut self, link: usize, words: &[String]) -> Option<CommandFault> {
        if !self.has_faults || self.links[link].is_silent || !self.may_have_faults(link) {
            return None;
        }

        let scenario = Arc::clone(&self.scenario);
        let is_second_query =
            scenario.has_default_settings() && may_repeat_query(&self.links[link], words);
        if is_second_query && self.withholds(Exemption::DialBreaksTwice) {
            return None;
        }

        if self.is_second_fault_of_comparison(link) && self.withholds(Exemption::TwoFailures) {
            return None;
        }

        let focused: &[_] = match scenario
            .focus
            .and_then(|focus| Some((focus, Script::of(words)?)))
        {
            Some((Focus::LateExtensions, Script::Extend | Script::ExtendAll)) => {
                &[CommandFault::LateCommand, CommandFault::CutThenLate]
            }
            Some((
                Focus::RejectedDeletes,
                Script::Delete | Script::DeleteAll | Script::JoinedDeletes,
            )) => &[CommandFault::ScriptFlush],
            _ => &[],
        };
        if !focused.is_empty() && self.choices.one_in(2) {
            return Some(self.choices.one_of(focused));
        }
        if scenario.command_faults.is_empty() || !self.choices.one_in(scenario.commands_per_fault) {
            return None;
        }

        let fault = self.choices.one_of(&scenario.command_faults);
        let never_ends = fault == CommandFault::Silence && !self.links[link].kind.has_timeout();
        if never_ends && self.withholds(Exemption::NoTimeout) {
            return None;
        }
        Some(fault)
    }

    fn serve(&mut self, link: usize) {
        let server = self.links[link].server;
        let stalled_until = self.stalled_until(link);
        if self.now < stalled_until {
            // A server that goes on reads its connections in any order.
            let at = stalled_until + self.choices.within(0..=3);
            return self.schedule(at, Event::Serve(link));
        }
        while self.links[link]
            .commands
            .front()
            .is_some_and(|command| command.arrives_at <= self.now)
        {
            let is_blocked = match self.pods {
                Some(_) => self.is_blocked_at_pod(link),
                None => self.is_blocked(link),
            };
            if is_blocked {
                return;
            }
            let command = self.links[link].commands.pop_front().unwrap();
            if self.servers[server].closes_at.contains(&&*command.words[0]) {
                return self.cut(link);
            }

            match command.fault {
                Some(CommandFault::CutBefore) => return self.cut(link),
                Some(CommandFault::ScriptFlush) => self.servers[server].scripts.clear(),
                Some(CommandFault::LateReply) => {
                    let at = self.now + self.delay(link);
                    self.links[link].last_reply_at = at.max(self.links[link].last_reply_at);
                }
                _ => {}
            }
            let reply = self.execute(link, &command);
            if std::mem::take(&mut self.links[link].has_written) {
                self.note_write_at_replica(link, &command.words);

                if self.pods.is_some() {
                    self.replicate_at_pod(link);
                } else if self.scenario.has_replicas {
                    self.on_write(link, &command);
                }
            }
            let (words, sent, text) = (
                Readable(&command.words),
                command.written_at,
                reply.trim_end(),
            );
            self.note_link(
                link,
                format_args!("{words} (sent at {sent}) = {}", text.escape_debug()),
            );
            let mut reply = reply.into_bytes();
            if command.fault == Some(CommandFault::CutAfter) {
                if self.links[link].kind.is_read_by_driver() {
                    reply.truncate(self.choices.below(reply.len()));
                    self.reply(link, reply);
                }
                return self.cut(link);
            }
            self.reply(link, reply);

            let replied_at = self.links[link].last_reply_at;
            let reads_mark =
                !self.links[link].has_served && Script::of(&command.words) == Some(Script::Mark);
            let is_of_dial = reads_mark || self.asks_for_run(link, &command.words);
            if is_of_dial && !self.links[link].is_cut {
                self.on_dial_step(link, replied_at);
            }
            if replied_at >= command.written_at + self.scenario.timeout {
                let late_reply = command.written_at..replied_at;
                self.prolong_silence_beside(link, &late_reply);
                self.links[link].late_replies.push(late_reply);
            }
        }
    }

    /// Returns whether the fault of a command can have kept a client from a server, from `since` on.
    pub(crate) fn has_command_fault(&self, client: usize, since: Millis) -> bool {
        let mut links = self.links.iter().filter(|it| it.client == client);
        links.any(|it| it.faulty_until > Some(since))
    }

    /// Returns how many attempts of a client may time out together without shrinking its window,
    /// from `since` on.
    pub(crate) fn few_attempts(&self, client: usize, since: Millis) -> u64 {
        let late_replies = self
            .links
            .iter()
            .filter(|link| link.client == client)
            .flat_map(|link| &link.late_replies)
            .filter(|reply| reply.end <= self.now);

        let is_recent = late_replies
            .clone()
            .any(|reply| since < reply.end + BACKGROUND_PAUSE);
        let first_reply_at = late_replies.clone().map(|reply| reply.end).min();
        let last_written_at = late_replies.map(|reply| reply.start).max();
        match first_reply_at.zip(last_written_at) {
            None => 8,
            // After a second round of late replies, even a lone attempt may pause.
            Some((replied_at, written_at)) if is_recent && written_at >= replied_at => 0,
            Some(_) => 4,
        }
    }

    /// Returns how much later the client of a silent link may dial, because an earlier link was silent too, or
    /// a reply of the last seconds was late.
    fn pause_after_silence(&self, link: usize) -> Millis {
        let Link { client, server, .. } = self.links[link];
        let mut earlier = self.links[..link]
            .iter()
            .filter(|it| it.client == client && it.server == server);

        let all = earlier.clone().chain([&self.links[link]]);
        let after_late_reply = all
            .flat_map(|it| &it.late_replies)
            .filter(|reply| self.now < reply.end + (4 * (reply.end - reply.start)).min(10_000))
            .map(|reply| 2 * (reply.end - reply.start))
            .max();

        let follows_silence = earlier.any(|it| it.is_silent && !it.is_cut);
        let backoff = if follows_silence { 2_000 } else { 0 };
        after_late_reply.unwrap_or(0).max(backoff)
    }

    /// Notes that a late reply makes its client wait longer on each silent link to the same server.
    fn prolong_silence_beside(&mut self, link: usize, late_reply: &Range<Millis>) {
        let Link { client, server, .. } = self.links[link];
        let is_awaited = |it: &Link| {
            it.client == client && it.server == server && it.is_silent && !it.closed_by_client
        };

        if self.links.iter().any(is_awaited) {
            self.disturb_link(link, self.now + 2 * (late_reply.end - late_reply.start));
        }
    }

    /// Returns how much later the client of a broken link may dial, because it still waits on a silent one.
    fn pause_beside_silent_link(&self, link: usize) -> Millis {
        let Link { client, server, .. } = self.links[link];
        let mut earlier = self.links[..link]
            .iter()
            .filter(|it| it.client == client && it.server == server);

        if earlier.any(|it| it.is_silent && !it.is_cut && !it.closed_by_client) {
            1_000
        } else {
            0
        }
    }

    /// Tells the client that the connection is broken, behind the replies that are on their way.
    fn reset(&mut self, link: usize) {
        self.links[link].is_silent = true;
        if !std::mem::replace(&mut self.links[link].is_cut, true)
            && !self.links[link].closed_by_client
        {
            let at = self.next_reply_at(link);
            self.disturb_link(link, at + self.pause_beside_silent_link(link));
            self.schedule(at, Event::Reset(link));

            if !self.links[link].has_served {
                self.on_dial_step(link, at);
            }
        }
    }

    /// Returns until when the server of a link is frozen, or behind a partition.
    fn stalled_until(&self, link: usize) -> Millis {
        let Link { client, server, .. } = self.links[link];
        let frozen_until = self.servers[server].frozen_until;
        frozen_until.max(self.separated_until(client, server))
    }

    fn next_reply_at(&mut self, link: usize) -> Millis {
        // A frozen server sends its invalidations when it goes on.
        let sent_at = self.now.max(self.stalled_until(link));
        let at = (sent_at + self.distance(link)).max(self.links[link].last_reply_at);
        self.links[link].last_reply_at = at;
        at
    }

    pub(super) fn distance(&mut self, link: usize) -> Millis {
        let Link { client, server, .. } = self.links[link];
        self.scenario.clients[client].distances[server] + Millis::from(self.choices.one_in(4))
    }

    /// Chooses how late a command or reply is.
    fn delay(&mut self, link: usize) -> Millis {
        let longest = self.choices.one_of(&[2, 4, 12]) * self.scenario.timeout;
        let delay = self.choices.within(1..=longest);
        self.disturb_link(link, self.now + delay);
        delay
    }

    fn disturb_link(&mut self, link: usize, until: Millis) {
        if let Some(known) = &mut self.links[link].faulty_until {
            *known = (until + RECOVERY + self.scenario.timeout).max(*known);
        }
        self.faults_end_at = self.faults_end_at.max(until);
        self.disturb(self.links[link].client, self.links[link].node, until);
    }
}

/// Returns whether a command may be the second try of a dial to ask its server about itself. That
/// follows the handshake and one command with a key.
fn may_repeat_query(link: &Link, words: &[String]) -> bool {
    let is_query = words == ["INFO"] || Script::of(words) == Some(Script::Mark);
    is_query && (1..=4).contains(&link.executed)
}
