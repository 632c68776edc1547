//! Counts commands, from the statistics of the servers.

use redlock_tests::harness::Server;

use crate::failure::Failure;

/// Returns how many commands these servers have executed since they started. Those that scripts call count too, but not
/// `INFO` and those that set up a connection.
pub(crate) fn executed(servers: &[Server]) -> Result<u64, Failure> {
    let mut executed = 0;
    for server in servers {
        let statistics: String = redis::cmd("INFO")
            .arg("commandstats")
            .query(&mut server.connection())?;
        executed += statistics.lines().filter_map(calls).sum::<u64>();
    }
    Ok(executed)
}

/// Parses a line such as `cmdstat_set:calls=12,usec=34,...`.
fn calls(line: &str) -> Option<u64> {
    match line.strip_prefix("cmdstat_")?.split_once(":calls=")? {
        // This program sends them too, to read the statistics.
        ("info" | "client|setinfo" | "client|setname" | "hello" | "auth" | "select", _) => None,
        (_, statistics) => statistics.split(',').next()?.parse().ok(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_commands_of_the_workload_are_counted() {
        assert_eq!(
            calls("cmdstat_set:calls=10,usec=1,rejected_calls=0"),
            Some(10)
        );
        assert_eq!(calls("cmdstat_info:calls=2,usec=1"), None);
        assert_eq!(calls("latency_percentiles_usec_set:p50=1"), None);
    }
}
