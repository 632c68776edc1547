//! A server that is evicting keys grants nothing.

use std::assert_matches;

use redlock_core::CauseKind;

use super::*;
use crate::redis::testing::{delete, extend, set};

const CACHE: &str = "used_memory:100 maxmemory:1000 maxmemory_policy:volatile-lru";

#[test]
fn grant_is_judged_by_the_count_behind_it() {
    let mut node = Node::new(CACHE);
    assert_eq!(node.call(set(1, 0)), Ok(Reply::Ok));

    node.server.set("evicted_keys:1");
    let fault = node.call(set(2, 0)).unwrap_err();
    assert_matches!(&fault, Fault::Unknown(cause) if cause.kind() == CauseKind::Evicting);
}

#[test]
fn full_cache_gets_renewals_and_releases_but_no_acquire() {
    let mut node = Node::new(&format!("{CACHE} used_memory:950 evicted_keys:5"));
    assert_matches!(node.call(set(1, 0)), Err(Fault::NotExecuted(_)));
    assert_eq!(node.server.take_count("SET"), 0);

    assert_eq!(node.call(extend(2, 0)), Ok(Reply::Int(1)));
    assert_eq!(node.call(delete(2, 0)), Ok(Reply::Int(1)));
}

#[test]
fn full_cache_grants_with_allow_eviction() {
    let settings = NodeSettings {
        refuses_eviction: false,
        ..NodeSettings::default()
    };
    let server = Node::new(&format!("{CACHE} used_memory:950 evicted_keys:5")).server;
    assert_eq!(Node::on(server, settings).call(set(1, 0)), Ok(Reply::Ok));
}
