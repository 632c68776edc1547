//! `GET /metrics`: the counters of the manager, in the text format of Prometheus.

use axum::extract::State;
use axum::http::header::CONTENT_TYPE;
use axum::response::IntoResponse;
use redlock_tokio::Manager;

pub(crate) async fn metrics(State(manager): State<Manager>) -> impl IntoResponse {
    let stats = manager.stats();
    let counters = [
        ("acquired", stats.acquired),
        ("not_acquired", stats.not_acquired),
        ("renewed", stats.renewed),
        ("renewals_failed", stats.renewals_failed),
        ("released", stats.released),
        ("not_released", stats.not_released),
        // Alert if one of these two grows: work may have run at two places at the same time.
        ("lost", stats.lost),
        ("already_expired", stats.already_expired),
    ];
    let mut text = format!("# TYPE redlock_running gauge\nredlock_running {}\n", stats.running);
    for (name, value) in counters {
        text += &format!("# TYPE redlock_{name}_total counter\nredlock_{name}_total {value}\n");
    }
    ([(CONTENT_TYPE, "text/plain; version=0.0.4")], text)
}
