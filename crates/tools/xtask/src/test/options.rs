//! Parses the options of `cargo xtask test`.

use super::long;
use crate::servers::{self, Entry};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Options {
    /// Runs the long jobs, or with `servers` the long forms of those tests.
    pub(crate) long: bool,
    /// The long jobs to run. If there is none, all run.
    pub(crate) jobs: Vec<&'static str>,
    /// Runs only steps that take seconds and need no server.
    pub(crate) quick: bool,
    /// Runs only the tests that depend on the server, on each of these servers.
    pub(crate) servers: Option<Vec<&'static Entry>>,
}

impl Options {
    pub(crate) fn parse(words: &[&str]) -> Result<Self, String> {
        let mut options = Self::default();
        let mut words = words.iter();
        while let Some(word) = words.next() {
            match *word {
                "--long" => options.long = true,
                "--quick" => options.quick = true,
                "--servers" => {
                    let names = words.next().ok_or("--servers needs names, or all")?;
                    options.servers = Some(servers::select(names)?);
                }
                names if options.long && !names.starts_with('-') => {
                    for name in names.split(',') {
                        options.jobs.push(long::find(name)?.name);
                    }
                }
                _ => return Err(format!("test has no option {word}")),
            }
        }
        if options.quick && (options.long || options.servers.is_some()) {
            return Err("--quick goes with no other option".to_owned());
        }
        if options.servers.is_some() && !options.jobs.is_empty() {
            return Err("--servers goes with no name of a job".to_owned());
        }
        Ok(options)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_jobs_are_chosen_by_name() {
        assert_eq!(
            Options::parse(&["--long", "model,fuzz", "etcd"])
                .unwrap()
                .jobs,
            ["model", "fuzz", "etcd"]
        );
        assert!(
            Options::parse(&["--long", "modle"])
                .unwrap_err()
                .starts_with("no such job: modle; there are ")
        );
        for line in ["model", "--long model --servers all"] {
            assert!(
                Options::parse(&Vec::from_iter(line.split(' '))).is_err(),
                "{line}"
            );
        }
    }

    #[test]
    fn options_are_parsed() {
        assert_eq!(Options::parse(&[]), Ok(Options::default()));
        let long = Options {
            long: true,
            ..Options::default()
        };
        assert_eq!(Options::parse(&["--long", "--long"]), Ok(long));
        let quick = Options {
            quick: true,
            ..Options::default()
        };
        assert_eq!(Options::parse(&["--quick"]), Ok(quick));
        assert!(Options::parse(&["--quick", "--long"]).is_err());
        assert!(Options::parse(&["--long", "all"]).is_err());
        let some = Options::parse(&["--servers", "redis-6.2,valkey-9.1", "--long"]).unwrap();
        assert!(some.long);
        assert_eq!(some.servers.unwrap().len(), 2);
        let error = Options::parse(&["--servers"]).unwrap_err();
        assert_eq!(error, "--servers needs names, or all");
        assert!(Options::parse(&["--servers", "redis-1"]).is_err());
    }
}
