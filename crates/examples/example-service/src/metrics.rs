//! `GET /metrics`: the states of the nodes, and the counters and times of the manager, in the text format of Prometheus.

use std::time::Duration;

use axum::extract::State;
use axum::http::header::CONTENT_TYPE;
use axum::response::IntoResponse;
use redlock_tokio::{Health, Histogram, Manager, NodeState, Protection, Stats, printable};

use crate::health::probe;
use crate::leader;

pub(crate) async fn metrics(State(manager): State<Manager>) -> impl IntoResponse {
    let health = probe(&manager).await;
    let stats = manager.stats();
    let text = [
        nodes(&health),
        protections(&health),
        work(&stats),
        oldest_lease(&manager),
    ]
    .concat();
    ([(CONTENT_TYPE, "text/plain; version=0.0.4")], text)
}

fn nodes(health: &Health) -> String {
    let usable = header(
        "usable",
        "gauge",
        "Whether a majority of the nodes is usable.",
    ) + &format!("redlock_usable {}\n", u8::from(health.is_usable()));
    let mut states = header("node_state", "gauge", "Whether a node is in this state.");
    let mut outages = header(
        "node_down_seconds",
        "gauge",
        "For how long a node has been down.",
    );
    let mut reasons = header("node_down_info", "gauge", "Why a node is down.");
    let mut reply_times = header(
        "node_reply_seconds",
        "gauge",
        "How long a node takes to reply.",
    );
    let mut primaries = header(
        "node_primary_info",
        "gauge",
        "The primary that the sentinels name.",
    );
    for node in health.nodes() {
        let name = label("node", node.name());
        let (current, seconds) = match node.state() {
            NodeState::Connected => ("connected", 0.0),
            NodeState::Down { duration, .. } => ("down", duration.as_secs_f64()),
            _ => ("unused", 0.0),
        };
        for state in ["unused", "connected", "down"] {
            states += &format!(
                "redlock_node_state{{{name},state=\"{state}\"}} {}\n",
                u8::from(state == current)
            );
        }
        outages += &format!("redlock_node_down_seconds{{{name}}} {seconds}\n");
        if let NodeState::Down { cause, .. } = node.state() {
            // Not the whole text, because each different value would begin a new series.
            let reason = cause
                .code()
                .map_or_else(|| format!("{:?}", cause.kind()), str::to_owned);
            reasons += &format!(
                "redlock_node_down_info{{{name},{}}} 1\n",
                label("reason", &reason)
            );
        }
        if let Some(time) = node.reply_time() {
            let seconds = time.as_secs_f64();
            reply_times += &format!("redlock_node_reply_seconds{{{name}}} {seconds}\n");
        }
        if let Some(primary) = node.primary() {
            primaries += &format!(
                "redlock_node_primary_info{{{name},{}}} 1\n",
                label("primary", primary)
            );
        }
    }
    [usable, states, outages, reasons, reply_times, primaries].concat()
}

fn protections(health: &Health) -> String {
    let mut states = header(
        "node_protection",
        "gauge",
        "Whether the protection of a node against a hazard is in this state.",
    );
    // An alert cannot rely on the label `state`, which Prometheus renames if the target has one too.
    let mut unprotected = header(
        "node_unprotected",
        "gauge",
        "Whether a hazard can give a second holder at a node.",
    );

    for node in health.nodes() {
        for (hazard, protection) in node.protections().iter() {
            let labels = [label("node", node.name()), label("hazard", hazard.name())].join(",");
            for state in ["unknown", "in-force", "not-needed", "off"] {
                let is_current = u8::from(state == protection.name());
                states += &format!(
                    "redlock_node_protection{{{labels},state=\"{state}\"}} {is_current}\n"
                );
            }

            let is_off = u8::from(matches!(protection, Protection::Off(_)));
            unprotected += &format!("redlock_node_unprotected{{{labels}}} {is_off}\n");
        }
    }
    states + &unprotected
}

fn work(stats: &Stats) -> String {
    let counters = [
        ("acquired", stats.acquired, "Leases that were acquired."),
        (
            "not_acquired",
            stats.not_acquired,
            "Acquires that ended without a lease.",
        ),
        (
            "taken",
            stats.taken,
            "Calls that failed because another client has the resource.",
        ),
        (
            "unreachable",
            stats.unreachable,
            "Calls that failed because too few nodes gave a usable reply.",
        ),
        (
            "overloaded",
            stats.overloaded,
            "Calls that failed because there were more than the servers can take.",
        ),
        (
            "evicting",
            stats.evicting,
            "Calls that failed because the servers are evicting keys.",
        ),
        ("renewed", stats.renewed, "Successful renewals."),
        (
            "renewals_failed",
            stats.renewals_failed,
            "Renewals that failed and were repeated.",
        ),
        ("released", stats.released, "Successful releases."),
        (
            "not_released",
            stats.not_released,
            "Releases that too few nodes have confirmed.",
        ),
        (
            "lost",
            stats.lost,
            "Leases that were lost while they were held.",
        ),
        (
            "already_expired",
            stats.already_expired,
            "Releases of a lease that had already ended.",
        ),
        // These stay zero until the service uses a queue.
        (
            "items_added",
            stats.items_added,
            "Items that were added to queues.",
        ),
        (
            "items_claimed",
            stats.items_claimed,
            "Items that were claimed.",
        ),
        (
            "items_completed",
            stats.items_completed,
            "Items that were completed.",
        ),
        (
            "items_given_back",
            stats.items_given_back,
            "Items that were given back or set aside.",
        ),
        (
            "claims_lost",
            stats.claims_lost,
            "Claims that were lost while they were held.",
        ),
        (
            "queue_errors",
            stats.queue_errors,
            "Operations of queues that failed.",
        ),
    ];
    let mut text = header(
        "running",
        "gauge",
        "Leases and clean-ups in progress. The callers that wait for one lock count as one.",
    );
    text += &format!("redlock_running {}\n", stats.running);
    for (name, value, help) in counters {
        text += &header(&format!("{name}_total"), "counter", help);
        text += &format!("redlock_{name}_total {value}\n");
    }
    text + &histogram(
        "wait_seconds",
        &stats.waited,
        "How long callers have waited for leases.",
    ) + &histogram(
        "hold_seconds",
        &stats.held,
        "How long callers have held leases.",
    )
}

fn oldest_lease(manager: &Manager) -> String {
    // The lease of the leader would always be the oldest, and hide a request that hangs.
    let oldest = manager.oldest_lease_where(|resource| resource != leader::RESOURCE);
    let age = oldest.map_or(Duration::ZERO, |it| it.age());
    let mut text = header(
        "oldest_lease_seconds",
        "gauge",
        "For how long the oldest lease has been held, without that of the leader.",
    );
    text += &format!("redlock_oldest_lease_seconds {}\n", age.as_secs_f64());

    text += &header(
        "oldest_lease_info",
        "gauge",
        "The resource of the oldest lease, if that has been held for 10 s.",
    );
    // A young lease is not named, because each different resource would begin a new series.
    if let Some(lease) = oldest
        && age >= Duration::from_secs(10)
    {
        let resource = label("resource", &printable(lease.resource()));
        text += &format!("redlock_oldest_lease_info{{{resource}}} 1\n");
    }
    text
}

fn histogram(name: &str, times: &Histogram, help: &str) -> String {
    let (mut text, name) = (header(name, "histogram", help), format!("redlock_{name}"));
    for (bound, count) in times.buckets() {
        text += &format!("{name}_bucket{{le=\"{}\"}} {count}\n", bound.as_secs_f64());
    }
    let (count, sum) = (times.count(), times.sum().as_secs_f64());
    text + &format!(
        "{name}_bucket{{le=\"+Inf\"}} {count}\n{name}_sum {sum}\n{name}_count {count}\n"
    )
}

fn header(name: &str, kind: &str, help: &str) -> String {
    format!("# HELP redlock_{name} {help}\n# TYPE redlock_{name} {kind}\n")
}

/// Formats a label. The names that redlock returns have no line ends.
fn label(name: &str, value: &str) -> String {
    format!(
        "{name}=\"{}\"",
        value.replace('\\', r"\\").replace('"', "\\\"")
    )
}
