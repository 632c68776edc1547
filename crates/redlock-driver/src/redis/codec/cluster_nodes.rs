//! Reads the reply to `CLUSTER NODES`.

use std::sync::Arc;

use super::info::address_name;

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

/// Returns those of the `followers` of that server which the cluster certainly does not promote:
/// they are no members, or have `cluster-replica-no-failover` beside a replica without it.
///
/// A member may have another address here than in the `INFO` of its primary. And one that has just
/// become a replica is still listed in its former role.
pub(super) fn outsiders(nodes: &str, followers: &[&Arc<str>]) -> Vec<Arc<str>> {
    let others = || nodes.lines().filter(|line| !has_flag(line, "myself"));
    let own_id = nodes.lines().find(|line| has_flag(line, "myself"));
    let Some(own_id) = own_id.and_then(|line| line.split(' ').next()) else {
        return Vec::new();
    };

    let is_own = |line: &&str| line.split(' ').nth(3) == Some(own_id);
    let is_follower = |line: &str| followers.iter().any(|it| has_address(line, it));
    let has_slots = |line: &str| line.split(' ').nth(8).is_some_and(|it| !it.is_empty());

    // A replica that is found under its address shows that the two lists name servers alike.
    let are_all_found = others().filter(is_own).all(is_follower);
    let is_any_found = others().any(|line| is_own(&line));
    let may_have_joined = |line: &str| {
        let is_known_replica = has_flag(line, "slave") && is_any_found;
        !has_slots(line) && !is_known_replica && !is_follower(line)
    };
    if !are_all_found || others().any(may_have_joined) {
        return Vec::new();
    }

    let has_candidate = !own_replicas(nodes).is_empty();
    let may_be_promoted = |line: &&str| !has_candidate || !has_flag(line, "nofailover");
    let is_outsider = |address: &&&Arc<str>| {
        let mut members = others().filter(may_be_promoted);
        !members.any(|line| has_address(line, address))
    };
    let outsiders = followers.iter().filter(is_outsider);
    outsiders.map(|it| Arc::clone(it)).collect()
}

/// Returns whether the member in a line has this address, by its IP address or its host name.
fn has_address(line: &str, address: &str) -> bool {
    // `IP:PORT@BUS_PORT,HOST_NAME`, where an address of IPv6 has no brackets.
    let mut parts = line.split(' ').nth(1).unwrap_or_default().split(['@', ',']);
    let Some((ip, port)) = parts.next().and_then(|it| it.rsplit_once(':')) else {
        return false;
    };

    let hosts = [Some(ip), parts.nth(1)].into_iter().flatten();
    let mut addresses = hosts.filter_map(|host| Some(address_name(host, port.parse().ok()?)));
    addresses.any(|it| *it == *address)
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWN: &str = "a 10.0.0.1:1@2 myself,master - 0 0 1 connected 0-99\n\
        b 10.0.0.2:1@2 master - 0 0 2 connected 100-16383\n";
    const REPLICA: &str = "c 10.0.0.3:1@2,third slave a 0 0 1 connected\n";
    const OF_OTHER: &str = "d 10.0.0.4:1@2 slave b 0 0 2 connected\n";
    const EMPTY: &str = "e 10.0.0.5:1@2 master - 0 0 0 connected\n";

    #[test]
    fn follower_is_an_outsider_only_if_no_member_can_be_at_its_address() {
        let cases: [(&[&str], &[&str], bool); 9] = [
            (&[], &[], true),
            (&[REPLICA, OF_OTHER], &["10.0.0.3:1"], true),
            (&[REPLICA], &["third:1"], true),
            // The replica announces another address, or has no connection.
            (&[REPLICA], &["192.168.0.3:1"], false),
            (&[REPLICA], &[], false),
            // A member may have joined under another address.
            (&[REPLICA, EMPTY], &["10.0.0.3:1"], false),
            (&[OF_OTHER], &[], false),
            // It has joined under its own.
            (&[REPLICA, EMPTY], &["10.0.0.3:1", "10.0.0.5:1"], true),
            (&[REPLICA, OF_OTHER], &["10.0.0.3:1", "10.0.0.4:1"], true),
        ];

        for (members, replicas, is_outsider) in cases {
            let tool = Arc::<str>::from("10.0.0.9:1");
            let replicas: Vec<Arc<str>> = replicas.iter().copied().map(Arc::from).collect();
            let followers: Vec<_> = replicas.iter().chain([&tool]).collect();

            let found = outsiders(&(OWN.to_owned() + &members.concat()), &followers);
            let expected = Vec::from_iter(is_outsider.then_some(tool));
            assert_eq!(found, expected, "{members:?} {replicas:?}");
        }
    }

    #[test]
    fn replica_without_failover_is_an_outsider_beside_another() {
        let reader = "f 10.0.0.6:1@2 slave,nofailover a 0 0 1 connected\n";
        let [first, second] = ["10.0.0.6:1", "10.0.0.3:1"].map(Arc::<str>::from);

        let alone = outsiders(&[OWN, reader].concat(), &[&first]);
        let beside = outsiders(&[OWN, reader, REPLICA].concat(), &[&first, &second]);
        assert_eq!((alone, beside), (vec![], vec![first]));
    }
}
