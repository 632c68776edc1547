//! Parses the options of `cargo xtask test`.

use crate::servers::{self, Entry};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Options {
    /// Runs also the tests that take minutes.
    pub(crate) long: bool,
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
                _ => return Err(format!("test has no option {word}")),
            }
        }
        if options.quick && (options.long || options.servers.is_some()) {
            return Err("--quick goes with no other option".to_owned());
        }
        Ok(options)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_are_parsed() {
        assert_eq!(Options::parse(&[]), Ok(Options::default()));
        let long = Options { long: true, ..Options::default() };
        assert_eq!(Options::parse(&["--long", "--long"]), Ok(long));
        let quick = Options { quick: true, ..Options::default() };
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
