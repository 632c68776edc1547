//! Says what to do about a cause.

use super::{Cause, CauseKind, ConnectStep, Problem};
use crate::command::ErrorClass;

impl Cause {
    /// Returns what to do about an error of a server, or about a server that evicts keys, or
    /// refuses scripts or more connections. Returns `None` for other causes, or if no remedy is known.
    #[must_use]
    pub fn remedy(&self) -> Option<&'static str> {
        if self.kind == CauseKind::NoScripts {
            return Some(SCRIPTS_REMEDY);
        }

        if self.kind == CauseKind::Evicting {
            return Some(
                "keep locks on a separate Redis, or accept a second holder with allow_eviction (--allow-eviction)",
            );
        }

        // The server sends this and closes the connection, so it comes with several kinds.
        if self.problem == Problem::MaxClients {
            return Some("the server takes no more connections: raise maxclients, or open fewer");
        }

        Some(match self.code()? {
            "READONLY" => "name the primary instead of this replica",
            "LOADING" => "wait until the server has read its data",
            "MASTERDOWN" => "this replica has lost its primary: name a primary instead",
            "MISCONF" => "the server cannot save its data: look at its log and disk",
            "OOM" => {
                "the server is out of memory: raise maxmemory if its machine has more, or use another Redis"
            }
            "NOREPLICAS" => {
                "the server has too few replicas to take writes: see min-replicas-to-write"
            }
            "WRONGTYPE" => {
                "the key holds another type of data: use another key for the lock or the fencing counter"
            }
            "BUSY" => {
                "the server is busy with a script: wait, or ask its owner whether SCRIPT KILL may abort it"
            }
            _ if self.problem.is_forbidden() => {
                "grant the Redis user the ACL permissions that docs/operations.md#acl-permissions lists"
            }
            _ if self.problem == Problem::NoCounter => {
                "this is not a fencing counter, and may be another program's data: use another key. If leases have \
                 had tokens from it, raise the new counter first: see docs/fencing.md#what-must-the-nodes-do"
            }
            _ if self.problem == Problem::NoEval => SCRIPTS_REMEDY,
            _ if self.problem == Problem::NotInScripts => {
                "a script needs a command that is missing, as after rename-command: restore the one that redlock \
                 check names"
            }
            "NOAUTH" => {
                "this server requires authentication: give a user and a password. In a URL, a password without a user \
                 needs its colon: :PASSWORD@HOST"
            }
            "WRONGPASS" => "correct the user and the password for this server",
            "MOVED" | "ASK" => {
                "this is one shard of a Redis Cluster: write redis+cluster://HOST:PORT"
            }
            "CLUSTERDOWN" => {
                "the Redis Cluster has slots without a primary: wait for the failover, or see CLUSTER INFO"
            }
            "CROSSSLOT" => {
                "on a Redis Cluster, give the keys the same {tag}, and write redis+cluster://HOST:PORT"
            }
            "TRYAGAIN" => {
                "the Redis Cluster is moving the slot of these keys: wait, or finish the resharding"
            }
            _ => return None,
        })
    }

    /// Whether waiting does not help. For our own crates, and not part of the API.
    #[doc(hidden)]
    #[must_use]
    pub fn is_lasting(&self) -> bool {
        if matches!(self.kind, CauseKind::Closed | CauseKind::NoScripts) {
            return true;
        }

        match self.problem {
            Problem::ForbiddenKey
            | Problem::ForbiddenCommand
            | Problem::NoCounter
            | Problem::NoEval
            | Problem::NotInScripts => true,
            // With another kind, it may be the reply of only one of several servers.
            Problem::UnknownCommand | Problem::UnknownRead => self.kind == CauseKind::Server,
            _ => self.code().map(ErrorClass::of) == Some(ErrorClass::WrongKey),
        }
    }

    /// Returns what to do about any cause that has only one likely reason. For our own crates, and
    /// not part of the API.
    #[doc(hidden)]
    #[must_use]
    pub fn advice(&self) -> Option<&'static str> {
        if let Some(remedy) = self.remedy() {
            return Some(remedy);
        }

        let timed_out_step = if self.is_timeout { self.step } else { None };
        let advice = match (self.problem, timed_out_step) {
            (Problem::WrongUrl | Problem::NoDatabase, _) => "correct the URL",
            (Problem::NoCredentials, _) => "check where the password comes from",
            (Problem::NoThread, _) => {
                "raise the limit on processes and threads (pids.max, ulimit -u)"
            }
            (Problem::NoDescriptor, _) => "raise the limit on open files (ulimit -n)",
            (Problem::NoPort, _) => {
                "open fewer connections from this machine, or widen its range of ports"
            }
            (Problem::NoHost, _) => {
                "set cluster-announce-hostname on that member, or cluster-preferred-endpoint-type ip on all"
            }
            (Problem::AwaitsReplicas, _) => {
                "check that the primary has enough replicas (INFO replication)"
            }
            (Problem::LateReplica, _) => {
                "check that replica and its link to the primary (INFO replication)"
            }
            (Problem::NotPrimary, _) => "wait until the sentinels name a primary",
            (_, Some(ConnectStep::Provider)) => {
                "check where the password and the certificates come from"
            }
            (_, Some(ConnectStep::LookUp)) => {
                "check the resolver and its search domains; a host name that ends with a dot skips them"
            }
            (_, Some(ConnectStep::Tls)) => {
                "check that the server is not overloaded, and that this port speaks TLS"
            }
            _ => return None,
        };
        Some(advice)
    }
}

const SCRIPTS_REMEDY: &str = "allow EVAL and EVALSHA on this server, and to this user: see docs/operations.md#acl-permissions";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn known_server_errors_have_a_remedy() {
        let remedy = |error| {
            Cause::with_detail(CauseKind::Server, error)
                .remedy()
                .unwrap_or_default()
        };
        for (error, part) in [
            (
                "READONLY You can't write against a read only replica.",
                "primary",
            ),
            ("LOADING Redis is loading the dataset in memory", "wait"),
            ("MASTERDOWN Link with MASTER is down", "primary"),
            ("MISCONF Errors writing to the AOF file", "disk"),
            ("OOM command not allowed", "maxmemory"),
            (
                "NOREPLICAS Not enough good replicas to write.",
                "min-replicas-to-write",
            ),
            ("BUSY Redis is busy running a script.", "SCRIPT KILL"),
            ("NOPERM this user has no permissions", "ACL permissions"),
            (
                "ERR The user executing the script can't run this command or subcommand",
                "ACL permissions",
            ),
            (
                "ERR ACL failure in script: User locker has no permissions",
                "ACL permissions",
            ),
            (
                "ERR unknown command 'EVALSHA', with args beginning with:",
                "EVAL",
            ),
            ("ERR Command is not available: 'EVAL'", "EVAL"),
            (
                "ERR value is not an integer or out of range",
                "fencing counter",
            ),
            ("ERR the fencing counter is negative", "fencing counter"),
            (
                "WRONGTYPE Operation against a key holding the wrong kind of value",
                "fencing counter",
            ),
            ("NOAUTH Authentication required.", "password"),
            ("WRONGPASS invalid username-password pair", "password"),
            ("CLUSTERDOWN Hash slot not served", "Cluster"),
            ("MOVED 1 127.0.0.1:1", "Cluster"),
            ("ASK 1 127.0.0.1:1", "Cluster"),
            (
                "CROSSSLOT Keys in request don't hash to the same slot",
                "Cluster",
            ),
            (
                "TRYAGAIN Multiple keys request during rehashing of slot",
                "Cluster",
            ),
        ] {
            assert!(remedy(error).contains(part), "{error}: {:?}", remedy(error));
        }
        assert_eq!(remedy("ERR unknown command"), "");
        assert_eq!(Cause::with_detail(CauseKind::Timeout, "OOM").remedy(), None);
        assert!(
            Cause::new(CauseKind::NoScripts)
                .remedy()
                .is_some_and(|remedy| remedy.contains("EVAL"))
        );
    }
}
