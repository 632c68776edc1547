//! Parses the command line.

use crate::failure::Failure;

/// The groups of workloads, in the order in which they run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Group {
    Cycles,
    Connections,
    HolderChange,
    Contention,
    Waiting,
    Faults,
    Several,
    Everyday,
    Overload,
    Etcd,
    Cluster,
    Fencing,
    Blocking,
    Held,
    Core,
}

impl Group {
    pub(crate) const ALL: [Self; 15] = [
        Self::Cycles,
        Self::Connections,
        Self::HolderChange,
        Self::Contention,
        Self::Waiting,
        Self::Faults,
        Self::Several,
        Self::Everyday,
        Self::Overload,
        Self::Etcd,
        Self::Cluster,
        Self::Fencing,
        Self::Blocking,
        Self::Held,
        Self::Core,
    ];

    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Cycles => "cycles",
            Self::Connections => "connections",
            Self::HolderChange => "holder-change",
            Self::Contention => "contention",
            Self::Waiting => "waiting",
            Self::Faults => "faults",
            Self::Several => "several",
            Self::Everyday => "everyday",
            Self::Overload => "overload",
            Self::Etcd => "etcd",
            Self::Cluster => "cluster",
            Self::Fencing => "fencing",
            Self::Blocking => "blocking",
            Self::Held => "held",
            Self::Core => "core",
        }
    }
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Options {
    /// How often each subject runs each workload of the cycles.
    rounds: Option<usize>,
    only: Option<String>,
    /// Runs also the workloads that take a minute each.
    pub(crate) long: bool,
    /// Counts instructions instead of measuring time.
    pub(crate) instructions: bool,
    /// Fails if the core takes more instructions than are on record.
    pub(crate) check: bool,
}

impl Options {
    pub(crate) fn parse(words: &[String]) -> Result<Self, Failure> {
        let mut options = Self::default();
        let mut words = words.iter();
        while let Some(word) = words.next() {
            let mut value = || {
                words
                    .next()
                    .cloned()
                    .ok_or_else(|| format!("{word} needs a value"))
            };
            match word.as_str() {
                // Scripts may name this group as released states do.
                "--only" => {
                    options.only = Some(value()?.replace("hand-over", Group::HolderChange.name()));
                }
                "--long" => options.long = true,
                "--instructions" => options.instructions = true,
                "--check" => options.check = true,
                rounds if options.rounds.is_none() && !rounds.starts_with('-') => {
                    options.rounds = Some(
                        rounds
                            .parse()
                            .map_err(|_| format!("not a number of rounds: {rounds}"))?,
                    );
                }
                _ => return Err(format!("bench has no option {word}").into()),
            }
        }
        if options.check && !options.instructions {
            return Err("--check needs --instructions".into());
        }
        Ok(options)
    }

    pub(crate) fn rounds(&self) -> usize {
        self.rounds.unwrap_or(7)
    }

    /// Returns whether to run a workload. `--only` takes a part of its name or of its group's name. A long workload
    /// runs only with `--long`, but those of `held` and `overload` also run if `--only` names them.
    pub(crate) fn wants(&self, group: Group, workload: &str, long: bool) -> bool {
        let is_long = long && !self.long;
        match &self.only {
            Some(only) if matches!(group, Group::Held | Group::Overload) => {
                // `etcd` is a group, and also a part of the names of rows that take minutes.
                let names_a_group = Group::ALL.iter().any(|group| group.name() == only);
                let names_workload = !names_a_group && workload.contains(only);
                group.name().contains(only) || names_workload
            }
            Some(only) => !is_long && (group.name().contains(only) || workload.contains(only)),
            None => !is_long,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<Options, String> {
        let words: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
        Options::parse(&words).map_err(|error| error.to_string())
    }

    #[test]
    fn options_are_parsed() {
        assert_eq!(parse("").unwrap().rounds(), 7);
        let options = parse("3 --only hand --long").unwrap();
        assert_eq!((options.rounds(), options.long), (3, true));
        assert!(parse("--instructions --check").unwrap().check);
    }

    #[test]
    fn unknown_arguments_are_named() {
        assert_eq!(
            parse("--lnog"),
            Err("bench has no option --lnog".to_owned())
        );
        assert_eq!(parse("3 4"), Err("bench has no option 4".to_owned()));
        assert_eq!(
            parse("many"),
            Err("not a number of rounds: many".to_owned())
        );
        assert_eq!(parse("--only"), Err("--only needs a value".to_owned()));
        assert_eq!(
            parse("--check"),
            Err("--check needs --instructions".to_owned())
        );
    }

    #[test]
    fn long_workloads_run_only_on_request() {
        let wants = |line, group, workload, long| parse(line).unwrap().wants(group, workload, long);
        assert!(wants("", Group::Cycles, "alone, 1 node", false));
        assert!(!wants("", Group::Held, "10000 leases", true));
        assert!(wants("--long", Group::Held, "10000 leases", true));
        assert!(wants("--only held", Group::Held, "10000 leases", true));
        assert!(wants(
            "--only hand-over",
            Group::HolderChange,
            "one process, 1 node",
            false
        ));
        assert!(!wants("--only held", Group::Cycles, "alone, 1 node", false));
        assert!(wants("--only alone", Group::Cycles, "alone, 1 node", false));
        assert!(!wants(
            "--only contention",
            Group::Contention,
            "8 tasks, 60 s",
            true
        ));
        assert!(!wants(
            "--only tasks",
            Group::Contention,
            "8 tasks, 60 s",
            true
        ));
        assert!(wants(
            "--only 60 --long",
            Group::Contention,
            "8 tasks, 60 s",
            true
        ));
        assert!(!wants(
            "--only 60 --long",
            Group::Contention,
            "8 tasks, 1 node",
            false
        ));
    }

    #[test]
    fn name_of_a_group_selects_no_row_of_overload() {
        let row = "2 times the capacity, etcd, one member";

        let group = parse("--only etcd").unwrap();
        assert!(group.wants(Group::Etcd, "etcd", false));
        assert!(!group.wants(Group::Overload, row, true));

        for line in ["--only overload", "--only member"] {
            assert!(parse(line).unwrap().wants(Group::Overload, row, true));
        }
    }
}
