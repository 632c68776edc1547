//! `GET /health`: whether enough nodes grant leases to this process, with a line for each.

use axum::extract::State;
use axum::http::StatusCode;
use redlock_tokio::{Health, Manager, NodeHealth, NodeState};

/// The reply names the servers, so keep it from the clients of the service. Use it as a probe of readiness and not of
/// liveness: a restart does not bring Redis back.
pub(crate) async fn health(State(manager): State<Manager>) -> (StatusCode, String) {
    let health = probe(&manager).await;
    let status = if health.is_usable() {
        StatusCode::OK
    } else {
        StatusCode::SERVICE_UNAVAILABLE
    };
    (status, health.nodes().iter().map(line).collect())
}

/// Sends a request to Redis, because an idle manager would not notice an outage.
pub(crate) async fn probe(manager: &Manager) -> Health {
    // An outage is no `Err`: it shows in `Health`. `Err` means a wrong call, such as an empty name.
    // In that case, `health()` gives the last known state.
    manager
        .probe("lock:health")
        .await
        .unwrap_or_else(|_| manager.health())
}

fn line(node: &NodeHealth) -> String {
    let state = match node.state() {
        NodeState::Connected => "connected".to_owned(),
        NodeState::Down {
            duration, cause, ..
        } => format!("down for {} s: {cause}", duration.as_secs()),
        _ => "unused".to_owned(),
    };
    let primary = node
        .primary()
        .map(|primary| format!(" (primary {primary})"))
        .unwrap_or_default();
    format!("{}{primary}: {state}\n", node.name())
}
