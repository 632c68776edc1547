//! Decides which slot a key has, and which primary has each slot, from `CLUSTER SLOTS` and
//! redirects. Does no I/O.
//!
//! The `redis` crate keeps its own map private, behind a client that opens connections and repeats
//! commands itself.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crc16::{State, XMODEM};
use redis::{Value, from_redis_value_ref};

/// What is known of a cluster. Addresses are `host:port`, with an IPv6 address in brackets. The
/// host may be [`UNKNOWN`].
#[derive(Debug, Default)]
pub(crate) struct SlotMap {
    /// The primary of each slot. Empty until a member has replied.
    owners: Vec<Option<Arc<str>>>,
    /// How many slots each primary has.
    counts: BTreeMap<Arc<str>, usize>,
    /// Primaries and replicas, with the host name and the IP address that each announces besides
    /// its endpoint.
    members: BTreeMap<Arc<str>, Vec<String>>,
    /// The replicas of each primary, without those that the cluster has flagged as failed.
    replicas: BTreeMap<Arc<str>, BTreeSet<Arc<str>>>,
    /// The ids of the members, or their addresses if a server reports none.
    ids: BTreeSet<Arc<str>>,
    /// The address of each primary that has an id.
    primary_ids: BTreeMap<Arc<str>, Arc<str>>,
    /// The last other address that an earlier map had for such a primary.
    former_addresses: BTreeMap<Arc<str>, Arc<str>>,
    /// How often the map of another cluster has replaced the one before.
    cluster_changes: u64,
}

impl SlotMap {
    /// Reads the reply to `CLUSTER SLOTS` of the member at `from`. Returns `None` if it is
    /// malformed.
    pub(super) fn parse(reply: &Value, from: &str) -> Option<Self> {
        let mut map = Self {
            owners: vec![None; SLOTS.into()],
            ..Self::default()
        };
        for range in reply.as_sequence()? {
            map.add_range(range, from)?;
        }
        Some(map)
    }

    /// Adds one element of the reply: first slot, last slot, primary and replicas. Returns `None`
    /// if the range is malformed. A member that is malformed is skipped.
    fn add_range(&mut self, range: &Value, from: &str) -> Option<()> {
        let [Value::Int(first), Value::Int(last), members @ ..] = range.as_sequence()? else {
            return None;
        };
        let first = usize::try_from(*first).ok()?;
        let last = usize::try_from(*last).ok()?;
        let owners = self.owners.get_mut(first..=last)?;

        for member in members {
            let address = member_address(member, from);
            if let Some(address) = &address {
                self.members
                    .insert(Arc::clone(address), announced_names(member));
            }
            if let Some(id) = id(member).or(address) {
                self.ids.insert(id);
            }
        }

        if let Some(primary) = members.first()
            && let Some(address) = member_address(primary, from)
        {
            *self.counts.entry(Arc::clone(&address)).or_default() += owners.len();
            let replicas = members.iter().skip(1);
            let replicas = replicas.filter_map(|replica| member_address(replica, from));
            self.replicas
                .insert(Arc::clone(&address), replicas.collect());

            if let Some(id) = id(primary) {
                self.primary_ids.insert(id, Arc::clone(&address));
            }
            owners.fill(Some(address));
        }
        Some(())
    }

    /// Returns the addresses of all primaries and replicas.
    pub(super) fn members(&self) -> impl Iterator<Item = &Arc<str>> {
        self.members.keys()
    }

    pub(super) fn has_member(&self, address: &str) -> bool {
        self.members.contains_key(address)
    }

    /// Returns the host name and the IP address that a member announces besides its endpoint.
    pub(super) fn names_of(&self, address: &str) -> Vec<String> {
        self.members.get(address).cloned().unwrap_or_default()
    }

    /// Returns how often the map of another cluster has replaced the one before.
    pub(super) const fn cluster_changes(&self) -> u64 {
        self.cluster_changes
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.counts.is_empty()
    }

    /// Whether the maps have a member in common.
    pub(super) fn is_same_cluster(&self, other: &Self) -> bool {
        !self.ids.is_disjoint(&other.ids)
    }

    #[inline]
    pub(crate) fn owner(&self, slot: u16) -> Option<&Arc<str>> {
        self.owners.get(usize::from(slot))?.as_ref()
    }

    /// Returns the primaries that have slots.
    pub(crate) fn primaries(&self) -> impl Iterator<Item = &Arc<str>> {
        self.counts.keys()
    }

    pub(crate) fn is_primary(&self, address: &str) -> bool {
        self.counts.contains_key(address)
    }

    /// Returns the addresses of the replicas of a primary.
    pub(super) fn replicas_of(&self, primary: &str) -> impl Iterator<Item = &Arc<str>> {
        self.replicas.get(primary).into_iter().flatten()
    }

    /// Whether the server that `other` has at this address is a primary in this map. Members may
    /// name it differently, so its id decides if it has one.
    pub(super) fn has_primary_of(&self, other: &Self, address: &str) -> bool {
        let mut ids = other.primary_ids.iter();
        match ids.find(|(_, primary)| ***primary == *address) {
            Some((id, _)) => self.primary_ids.contains_key(id),
            None => self.is_primary(address),
        }
    }

    /// Whether the server that an earlier map had at this address is a primary under another one.
    /// Members name a server differently while `cluster-preferred-endpoint-type` differs between
    /// them.
    pub(crate) fn is_renamed(&self, address: &str) -> bool {
        let is_primary = |id| {
            self.primary_ids
                .get(id)
                .is_some_and(|present| self.is_primary(present))
        };
        self.former_addresses
            .iter()
            .any(|(id, former)| **former == *address && is_primary(id))
    }

    /// Prepares this map to replace `earlier`: keeps what only that knows, or counts a change of
    /// the cluster.
    pub(super) fn continue_from(&mut self, earlier: &Self) {
        self.cluster_changes = earlier.cluster_changes;

        if earlier.is_empty() || earlier.is_same_cluster(self) {
            self.keep_former_addresses(earlier);
            self.fill_gaps(earlier);
        } else {
            self.cluster_changes += 1;
        }
    }

    fn keep_former_addresses(&mut self, earlier: &Self) {
        for (id, address) in &self.primary_ids {
            let former = match earlier.primary_ids.get(id) {
                Some(last) if last != address => Some(last),
                _ => earlier.former_addresses.get(id),
            };
            if let Some(former) = former {
                self.former_addresses
                    .insert(Arc::clone(id), Arc::clone(former));
            }
        }
    }

    /// Takes from `earlier` the primary of each slot that has none. During a failover, one member
    /// may know no primary for slots whose primary works.
    fn fill_gaps(&mut self, earlier: &Self) {
        for (owner, earlier) in self.owners.iter_mut().zip(&earlier.owners) {
            if let (None, Some(earlier)) = (&owner, earlier) {
                *self.counts.entry(Arc::clone(earlier)).or_default() += 1;
                *owner = Some(Arc::clone(earlier));
            }
        }
    }

    /// Gives a slot to another primary. A server that loses its last slot stops being a primary.
    pub(crate) fn set_owner(&mut self, slot: u16, primary: &Arc<str>) {
        let Some(owner) = self.owners.get_mut(usize::from(slot)) else {
            return;
        };
        let former = owner.replace(Arc::clone(primary));

        *self.counts.entry(Arc::clone(primary)).or_default() += 1;
        if let Some(former) = former
            && let Some(count) = self.counts.get_mut(&former)
        {
            *count -= 1;
        }
        self.counts.retain(|_, count| *count > 0);
    }
}

/// Returns the address in the first two elements of a member that the server at `from` has listed.
fn member_address(member: &Value, from: &str) -> Option<Arc<str>> {
    let [host, port, ..] = member.as_sequence()? else {
        return None;
    };

    let host: Option<String> = from_redis_value_ref(host).ok()?;
    let port = from_redis_value_ref(port).ok()?;
    Some(address(&host.unwrap_or_default(), port, from))
}

/// Returns the id in the third element of a member.
fn id(member: &Value) -> Option<Arc<str>> {
    from_redis_value_ref::<String>(member.as_sequence()?.get(2)?)
        .ok()
        .map(Into::into)
}

/// Returns the host name and the IP address in the fourth element of a member. Redis has that from
/// version 7 on.
fn announced_names(member: &Value) -> Vec<String> {
    let metadata = member
        .as_sequence()
        .and_then(|member| from_redis_value_ref(member.get(3)?).ok());
    let mut metadata: BTreeMap<String, String> = metadata.unwrap_or_default();
    ["hostname", "ip"]
        .into_iter()
        .filter_map(|key| metadata.remove(key))
        .collect()
}

/// The reply that another server has the keys of a command. The command was not executed.
#[derive(Debug, PartialEq)]
pub(crate) struct Redirect {
    /// The slot is still being moved (`ASK`). Only this command goes to the other server, after
    /// `ASKING`.
    pub(crate) is_ask: bool,
    host: Box<str>,
    port: u16,
}

impl Redirect {
    /// Reads an error such as `MOVED 3999 10.0.0.7:6379`.
    pub(crate) fn parse(code: &str, message: &str) -> Option<Self> {
        let is_ask = match code {
            "ASK" => true,
            "MOVED" => false,
            _ => return None,
        };

        let (_slot, address) = message.split_once(' ')?;
        let (host, port) = host_and_port(address)?;
        Some(Self {
            is_ask,
            host: host.into(),
            port,
        })
    }

    /// Returns the address of the other server, if the reply came from the one at `from`.
    pub(crate) fn target(&self, from: &str) -> Arc<str> {
        address(&self.host, self.port, from)
    }
}

pub(super) fn host_and_port(address: &str) -> Option<(&str, u16)> {
    let (host, port) = address.rsplit_once(':')?;
    Some((host.trim_matches(['[', ']']), port.parse().ok()?))
}

/// Returns an address that the server at `from` has named. An empty host means that of this server.
fn address(host: &str, port: u16, from: &str) -> Arc<str> {
    let host = if host.is_empty() {
        host_and_port(from).map_or(UNKNOWN, |(host, _)| host)
    } else {
        host
    };

    // The host comes from the server and goes into logs, so it must have no control characters.
    // Port 0 cannot be dialled.
    let is_usable = port != 0 && host.bytes().all(|byte| byte.is_ascii_graphic());
    let host = if is_usable { host } else { UNKNOWN };
    let host = host.to_ascii_lowercase();

    let is_ipv6 = host.contains(':');
    if is_ipv6 {
        format!("[{host}]:{port}").into()
    } else {
        format!("{host}:{port}").into()
    }
}

/// The host of a member that should announce a name and has none. It stays in the map, because it
/// has keys.
pub(super) const UNKNOWN: &str = "?";

/// The hash slot of `key` in a Redis Cluster, from 0 to 16383.
///
/// If the key contains `{...}` with at least one character between its first `{` and the next `}`,
/// only that tag is hashed. So keys with the same tag share a slot. Otherwise the whole key is
/// hashed.
#[must_use]
pub(crate) fn hash_slot(key: &[u8]) -> u16 {
    State::<XMODEM>::calculate(tag(key)) % SLOTS
}

/// Returns the part of a key that is hashed.
fn tag(key: &[u8]) -> &[u8] {
    let Some(open) = key.iter().position(|&byte| byte == b'{') else {
        return key;
    };

    let rest = &key[open + 1..];
    match rest.iter().position(|&byte| byte == b'}') {
        None | Some(0) => key,
        Some(close) => &rest[..close],
    }
}

pub(crate) const SLOTS: u16 = 16_384;

#[cfg(test)]
mod tests {
    use super::*;

    fn slots(ranges: &[(i64, i64, Option<&str>)]) -> Option<SlotMap> {
        let range = |&(first, last, host): &(_, _, Option<&str>)| {
            let primary = vec![
                host.map_or(Value::Nil, |host| Value::BulkString(host.into())),
                Value::Int(7),
            ];
            Value::Array(vec![
                Value::Int(first),
                Value::Int(last),
                Value::Array(primary),
            ])
        };
        SlotMap::parse(&Value::Array(ranges.iter().map(range).collect()), "asked:1")
    }

    #[test]
    fn each_form_of_a_host_is_read() {
        for (host, expected) in [
            (Some("A.b"), Some("a.b:7")),
            (Some("::1"), Some("[::1]:7")),
            (Some(""), Some("asked:7")),
            (None, Some("asked:7")),
            (Some("?"), Some("?:7")),
            (Some("a\x1b"), Some("?:7")),
        ] {
            assert_eq!(
                slots(&[(0, 9, host)]).unwrap().owner(9).map(|it| &**it),
                expected
            );
            let redirect = Redirect::parse("MOVED", &format!("9 {}:7", host.unwrap_or_default()));
            assert_eq!(redirect.map(|it| it.target("asked:1")).as_deref(), expected);
        }
    }

    #[test]
    fn cluster_is_known_by_the_ids_of_its_members_and_not_by_their_addresses() {
        let map = |host: &str, id: &str| {
            let primary = vec![
                Value::BulkString(host.into()),
                Value::Int(7),
                Value::BulkString(id.into()),
            ];
            let range = Value::Array(vec![Value::Int(0), Value::Int(9), Value::Array(primary)]);
            SlotMap::parse(&Value::Array(vec![range]), "asked:1").unwrap()
        };
        assert!(map("a", "07c3").is_same_cluster(&map("b", "07c3")));
        assert!(!map("a", "07c3").is_same_cluster(&map("a", "e7d1")));
    }

    #[test]
    fn impossible_ranges_are_refused() {
        for (first, last) in [(-1, 5), (9, 5), (0, 16_384), (0, i64::MAX)] {
            assert!(
                slots(&[(first, last, Some("a"))]).is_none(),
                "{first} {last}"
            );
        }
    }

    #[test]
    fn server_without_slots_is_no_primary() {
        let mut map = slots(&[(0, 1, Some("a"))]).unwrap();
        map.set_owner(0, &"b:7".into());
        assert!(map.is_primary("a:7"));
        assert!(map.is_primary("b:7"));
        map.set_owner(1, &"b:7".into());
        assert!(!map.is_primary("a:7"));
    }

    /// The expected values are the replies of a Redis 7.0 server to `CLUSTER KEYSLOT`.
    #[test]
    fn agrees_with_a_server() {
        let table = [
            ("", 0),
            ("foo", 12_182),
            ("bar", 5_061),
            ("hello", 866),
            ("123456789", 12_739),
            ("user1000", 3_443),
            ("{user1000}.following", 3_443),
            ("42", 8_000),
            ("orders:{42}:lock", 8_000),
            ("{a}x", 15_495),
            ("foo{bar}{zap}", 5_061),
            ("foo{{bar}}zap", 4_015),
            ("foo{}{bar}", 8_363),
            ("{}", 15_257),
            ("foo{", 7_673),
            ("foo}x{", 14_261),
            ("a}b{c}d", 7_365),
        ];
        for (key, slot) in table {
            assert_eq!(hash_slot(key.as_bytes()), slot, "{key:?}");
        }
    }

    #[test]
    fn keys_with_one_tag_share_a_slot() {
        assert_eq!(hash_slot(b"{order}:lock"), hash_slot(b"{order}:fence"));
        assert_ne!(hash_slot(b"order:lock"), hash_slot(b"order:fence"));
    }
}
