//! Gives a reply to the node of a cluster, as its map of slots and as a redirect.

use std::pin::pin;
use std::task::{Context, Poll, Waker};

use redis::{Value, cmd, from_redis_value_ref};
use redlock_driver::{Connection as _, IntoNode as _, Node};

use super::offline::Offline;

pub(super) fn check(reply: &Value) {
    if matches!(reply, Value::ServerError(_)) {
        redirect(reply);
    } else {
        map(reply);
    }
}

fn map(reply: &Value) {
    let port = |range: &Value| {
        from_redis_value_ref::<u16>(range.as_sequence()?.get(2)?.as_sequence()?.get(1)?).ok()
    };
    let ports: Vec<u16> = reply
        .as_sequence()
        .unwrap_or_default()
        .iter()
        .filter_map(port)
        .collect();
    let node = node(&Offline::new(reply.clone()));
    for (name, _) in finish(node.connect_to_primaries()).unwrap_or_default() {
        assert!(name.bytes().all(|byte| byte.is_ascii_graphic()), "{name:?}");
        assert!(
            ports.iter().any(|port| name.ends_with(&format!(":{port}"))),
            "{name} is not in {reply:?}"
        );
    }
    // This asks the members that the first map has named.
    drop(finish(node.connect_to_primaries()));
    drop(finish(node.connect_for("key")));
}

fn redirect(error: &Value) {
    let primary = Value::Array(vec![Value::BulkString("primary".into()), Value::Int(1)]);
    let slots = Value::Array(vec![Value::Array(vec![
        Value::Int(0),
        Value::Int(16_383),
        primary,
    ])]);
    let node = node(&Offline {
        slots,
        other: error.clone(),
    });
    let connection = finish(node.connect_for("key")).expect("the map is valid");
    let reply = finish(connection.call(cmd("GET")));
    assert!(reply.is_err(), "{error:?} has led to {reply:?}");
}

fn node(runtime: &Offline) -> Node {
    "redis+cluster://seed:1"
        .into_node(runtime)
        .expect("the URL is valid")
}

/// Returns the output of a future that only waits for [`Offline`], which replies at once.
fn finish<T>(future: impl Future<Output = T>) -> T {
    let (mut future, mut context) = (pin!(future), Context::from_waker(Waker::noop()));
    // A future that polls many others yields in between.
    let output = (0..1_000).find_map(|_| match future.as_mut().poll(&mut context) {
        Poll::Ready(output) => Some(output),
        Poll::Pending => None,
    });
    output.expect("the call ends")
}
