//! Reads the reply to `CLUSTER NODES`.

use std::sync::Arc;

/// Returns whether the member in a line of `CLUSTER NODES` has this flag.
pub(crate) fn has_flag(line: &str, flag: &str) -> bool {
    let flags = line.split(' ').nth(2).unwrap_or_default();
    flags.split(',').any(|it| it == flag)
}

/// Returns the addresses of the replicas that could replace the server that has replied to
/// `CLUSTER NODES`. A line begins with `ID ADDRESS@BUS_PORT FLAGS ID_OF_PRIMARY`.
pub(crate) fn own_replicas(nodes: &str) -> Vec<Arc<str>> {
    let own_line = nodes.lines().find(|line| has_flag(line, "myself"));
    let Some(own_id) = own_line.and_then(|line| line.split(' ').next()) else {
        return Vec::new();
    };

    nodes
        .lines()
        .filter(|line| line.split(' ').nth(3) == Some(own_id) && !has_flag(line, "nofailover"))
        .filter_map(|line| line.split([' ', '@']).nth(1))
        .map(Arc::from)
        .collect()
}
