//! The differences between a service and Redis.

use super::replica_list::ReplicaList;
use crate::harness::fake::refusal::Refusal;

/// The differences between a service and Redis.
#[derive(Clone, Copy, Debug)]
pub struct Service {
    /// Its name in `docs/operations/servers.md`.
    pub name: &'static str,
    /// The page or source file that documents the differences.
    pub source: &'static str,
    /// The commands that it refuses, and how. The first entry that contains a command applies.
    pub refuses: &'static [(Commands, Refusal)],
    /// Changes to the reply of `INFO`: `run_id` removes a field, `role:replica` replaces its value.
    pub info: &'static [&'static str],
    /// How it lists the replicas of a primary.
    pub replicas: ReplicaList,
    /// Whether it is a proxy, which keeps the connections of its clients when the server behind it restarts.
    pub proxy: bool,
    /// Whether the `OK` that a script returns arrives as a bulk string.
    pub status_as_text: bool,
}

/// Commands by name. Further words must be among the arguments, in this order: `CLIENT TRACKING`, `SET IFEQ`.
#[derive(Clone, Copy, Debug)]
pub enum Commands {
    /// These.
    These(&'static [&'static str]),
    /// All others.
    AllBut(&'static [&'static str]),
}

impl Service {
    /// No differences.
    pub const REDIS: Self = Self {
        name: "",
        source: "",
        refuses: &[],
        info: &[],
        replicas: ReplicaList::Complete,
        proxy: false,
        status_as_text: false,
    };

    /// Returns whether the service executes this command, such as `WAIT`.
    pub fn supports(&self, command: &str) -> bool {
        self.refusal_of(&[command.into()]).is_none()
    }

    /// How the service refuses a command, with the name of the command; `None` if it supports the command.
    pub(super) fn refusal_of(&self, words: &[Vec<u8>]) -> Option<(String, Refusal)> {
        self.refuses
            .iter()
            .find_map(|(commands, refusal)| Some((commands.name_of(words)?, *refusal)))
    }

    /// Applies the changes of [`replicas`](Self::replicas) and of [`info`](Self::info).
    pub(super) fn edit_info(&self, info: &str) -> String {
        let info = self.replicas.edit_info(info);

        let change_of = |line: &str| {
            let (field, _) = line.split_once(':')?;
            self.info
                .iter()
                .find(|change| change.split(':').next() == Some(field))
        };
        let lines = info.lines().filter_map(|line| match change_of(line) {
            None => Some(line),
            Some(change) => change.contains(':').then_some(*change),
        });
        lines.map(|line| format!("{line}\r\n")).collect()
    }
}

impl Commands {
    /// The name of a command if it is one of these.
    fn name_of(&self, words: &[Vec<u8>]) -> Option<String> {
        let listed =
            |names: &[&'static str]| names.iter().copied().find(|name| matches(name, words));
        match self {
            Self::These(names) => listed(names).map(str::to_owned),
            Self::AllBut(names) if listed(names).is_some() => None,
            Self::AllBut(_) => Some(String::from_utf8_lossy(words.first()?).into_owned()),
        }
    }
}

/// Whether `words` begin with the first word of `name` and contain the others in this order.
fn matches(name: &str, words: &[Vec<u8>]) -> bool {
    let mut name = name.split(' ');
    let is = |expected: &str, word: &[u8]| word.eq_ignore_ascii_case(expected.as_bytes());
    let mut words = words.iter();
    let begins = name
        .next()
        .zip(words.next())
        .is_some_and(|(expected, word)| is(expected, word));
    begins && name.all(|expected| words.any(|word| is(expected, word)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_are_matched_by_their_words() {
        let words = |line: &str| {
            line.split(' ')
                .map(|word| word.as_bytes().to_vec())
                .collect::<Vec<_>>()
        };
        for (name, line, expected) in [
            ("SET", "set a b", true),
            ("SET IFEQ", "SET a b IFEQ b PX 1", true),
            ("SET IFEQ", "SET a b NX PX 1", false),
            ("CLIENT TRACKING", "client tracking ON", true),
            ("CLIENT TRACKING", "CLIENT SETINFO LIB-NAME x", false),
            ("GET", "GETDEL a", false),
        ] {
            assert_eq!(matches(name, &words(line)), expected, "{name}: {line}");
        }
    }
}
