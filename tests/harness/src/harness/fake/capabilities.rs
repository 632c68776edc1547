//! Which commands that compare before they write a server supports.

use std::assert_matches;
use std::fmt;

use redis::cmd;

use crate::harness::primary::Primary;
use crate::harness::util::unique::unique;

/// The commands with which a server can release and extend a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Capabilities {
    /// `SET key value IFEQ value`.
    pub set_ifeq: bool,
    /// `DELIFEQ key value`.
    pub delifeq: bool,
    /// `DELEX key IFEQ value`.
    pub delex: bool,
    /// `EVAL` and `EVALSHA`, with the right to use them.
    pub scripts: bool,
}

impl Capabilities {
    /// Servers that compare in scripts only.
    pub const OLD: Self = Self {
        set_ifeq: false,
        delifeq: false,
        delex: false,
        scripts: true,
    };
    /// Valkey 8.1.
    pub const VALKEY_8_1: Self = Self {
        set_ifeq: true,
        ..Self::OLD
    };
    /// Valkey from 9.0 on.
    pub const VALKEY_9: Self = Self {
        delifeq: true,
        ..Self::VALKEY_8_1
    };
    /// Redis from 8.4 on.
    pub const REDIS_8_4: Self = Self {
        delex: true,
        ..Self::VALKEY_8_1
    };

    /// The same without the right to use scripts.
    pub const fn without_scripts(self) -> Self {
        Self {
            scripts: false,
            ..self
        }
    }

    /// Whether leases can be released without scripts.
    pub const fn can_release_without_scripts(self) -> bool {
        self.delifeq || self.delex
    }

    /// Whether leases are extended without scripts. `SET IFEQ` crashes some versions of Redis, so it is sent to
    /// servers with `DELIFEQ` only, which are Valkeys.
    pub const fn can_extend_without_scripts(self) -> bool {
        self.set_ifeq && self.delifeq
    }

    /// Tries each command on a missing key of a real server, whose user must have the right to use scripts.
    pub fn detect(primary: &Primary) -> Self {
        let key = unique("capabilities");
        let mut connection = primary.connection();
        let mut supports = |name: &str, arguments: &[&str]| {
            let tried = cmd(name)
                .arg(&key)
                .arg(arguments)
                .query::<Option<i64>>(&mut connection);
            match tried {
                Ok(reply) => {
                    assert_matches!(reply, None | Some(0), "{name}: {reply:?}");
                    true
                }
                Err(error) => {
                    let expected = ["unknown command", "syntax error"];
                    let text = error.to_string();
                    assert!(
                        expected.iter().any(|expected| text.contains(expected)),
                        "{name}: {text}"
                    );
                    false
                }
            }
        };
        Self {
            set_ifeq: supports("SET", &["a", "IFEQ", "a", "PX", "1"]),
            delifeq: supports("DELIFEQ", &["a"]),
            delex: supports("DELEX", &["IFEQ", "a"]),
            scripts: true,
        }
    }
}

impl fmt::Display for Capabilities {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let all = [
            (self.set_ifeq, "SET IFEQ"),
            (self.delifeq, "DELIFEQ"),
            (self.delex, "DELEX"),
            (self.scripts, "scripts"),
        ];
        let supported: Vec<_> = all
            .into_iter()
            .filter_map(|(supported, name)| supported.then_some(name))
            .collect();
        f.write_str(&supported.join(", "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::harness::shared_primaries;

    #[test]
    fn detection_leaves_no_key() {
        let [primary] = &shared_primaries(1)[..] else {
            panic!("one node")
        };
        let capabilities = Capabilities::detect(primary);
        println!("the server under test has {capabilities}");
        assert!(
            !capabilities.delifeq && !capabilities.delex || capabilities.set_ifeq,
            "{capabilities}"
        );
        assert!(primary.keys_matching("capabilities*").is_empty());
    }
}
