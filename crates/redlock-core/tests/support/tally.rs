//! Counts the situations in scenarios, so that a test can check that they occur.

use std::collections::{BTreeMap, BTreeSet};

use redlock_core::{Event, Intent, NotAcquiredReason, Override, ReleaseOutcome};

use crate::lease_events::choices::step::Kind;
use crate::scenario::{Nodes, Scenario};

/// The situations, and how often each must occur in 300 scenarios.
const SITUATIONS: [(&str, u32); 15] = [
    ("admitted", 50),
    ("stopped", 5),
    ("taken over", 1),
    ("acquired", 50),
    ("acquired after another client", 50),
    ("hinted", 50),
    ("acquired by a hint", 50),
    ("not acquired", 50),
    ("numbers differed", 5),
    ("extended", 50),
    ("renewed", 50),
    ("not extended", 50),
    ("checked after a missing key", 50),
    ("lost", 50),
    ("released", 50),
];

/// Those that need honest nodes: a command is executed after a later one to the same node, or after its attempt.
const LATE_EXECUTIONS: [(&str, u32); 3] = [
    ("overtaken", 50),
    ("extension overtaken", 50),
    ("outdated", 50),
];

/// Those that need arbitrary replies, because honest nodes keep their keys in a restart.
const RESTORES: [(&str, u32); 1] = [("restored", 5)];

#[derive(Debug, Default)]
pub(crate) struct Tally(BTreeMap<&'static str, u32>);

impl Tally {
    pub(crate) fn play(&mut self, scenario: &Scenario) {
        let (mut tokens, mut told, mut last_holder) = ([None; 3], [0; 3], None);
        let (mut hinted, mut late) = (Vec::new(), BTreeSet::new());
        let mut sent_before = [0; 3];
        let mut last_kind = Kind::Acquire;
        scenario.play(|kind, world| {
            let cause = if kind == Kind::Admit { last_kind } else { kind };
            last_kind = kind;

            for (index, client) in world.clients.iter().enumerate() {
                let (token, sent) = (client.machine().token(), client.sent.all());
                let is_new_attempt = tokens[index].replace(token) != Some(token);
                self.count("admitted", is_new_attempt && kind == Kind::Admit);
                if is_new_attempt && matches!(cause, Kind::Hint | Kind::HintWithFullTimeout) {
                    self.count("hinted", true);
                    hinted.push(token);
                }
                for (event, token) in &client.events[told[index]..] {
                    self.count_event(event);
                    self.count("stopped", kind == Kind::StopHolding);
                    let is_renewed = matches!(event, Event::Renewed { .. });
                    let follows_restore = sent
                        .last()
                        .is_some_and(|it| matches!(it.overridden, Some(Override::Restore(_))));
                    self.count("restored", is_renewed && follows_restore);
                    if matches!(event, Event::Acquired { .. }) {
                        self.count("acquired by a hint", hinted.contains(token));
                        self.count(
                            "taken over",
                            sent.last().is_some_and(|it| it.overridden.is_some()),
                        );
                        let last = last_holder.replace(index);
                        self.count(
                            "acquired after another client",
                            last.is_some_and(|last| last != index),
                        );
                    }
                }
                told[index] = client.events.len();

                let has_sent = sent.len() > sent_before[index];
                sent_before[index] = sent.len();
                let is_check =
                    kind == Kind::MissingKey && has_sent && client.machine().is_recovering();
                self.count("checked after a missing key", is_check);

                late.retain(|&(of, position, name): &(usize, usize, _)| {
                    let is_executed = of == index && sent[position].reply.is_some();
                    self.count(name, is_executed);
                    !is_executed
                });
                for command in client.sent.on_the_way() {
                    let position = command.id.get() as usize;
                    let mut later = sent[position..].iter();
                    let overtaken =
                        later.any(|it| it.command.node == command.node && it.reply.is_some());
                    let extends = matches!(command.intent, Intent::CompareAndPexpire { .. });
                    let applies = [
                        overtaken,
                        overtaken && extends,
                        command.intent.token() != token,
                    ];
                    let names = LATE_EXECUTIONS
                        .iter()
                        .zip(applies)
                        .filter(|(_, applies)| *applies);
                    late.extend(names.map(|((name, _), _)| (index, position, *name)));
                }
            }
        });
    }

    pub(crate) fn assert_all_occurred(&self, nodes: Nodes) {
        for (name, least) in SITUATIONS
            .iter()
            .chain(LATE_EXECUTIONS.iter().filter(|_| nodes != Nodes::Arbitrary))
            .chain(RESTORES.iter().filter(|_| nodes == Nodes::Arbitrary))
        {
            assert!(
                self.0.get(name) >= Some(least),
                "{nodes:?}: too seldom \"{name}\": {self:?}"
            );
        }
    }

    fn count_event(&mut self, event: &Event) {
        let name = match event {
            Event::Acquired { .. } => "acquired",
            Event::AcquireFailed(_) => "not acquired",
            Event::AttemptFailed { cause, .. }
                if cause.reason == NotAcquiredReason::FencingDisagreement =>
            {
                "numbers differed"
            }
            Event::Extended { .. } => "extended",
            Event::Renewed { .. } => "renewed",
            Event::ExtendFailed(_) | Event::RenewFailed { .. } => "not extended",
            Event::Lost { .. } => "lost",
            Event::Released(ReleaseOutcome::Released) => "released",
            _ => return,
        };
        self.count(name, true);
    }

    fn count(&mut self, name: &'static str, has_occurred: bool) {
        *self.0.entry(name).or_default() += u32::from(has_occurred);
    }
}
