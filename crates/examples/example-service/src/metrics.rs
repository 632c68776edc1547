//! `GET /metrics`: the counters and times of the manager, in the text format of Prometheus.

use axum::extract::State;
use axum::http::header::CONTENT_TYPE;
use axum::response::IntoResponse;
use redlock_tokio::{Histogram, Manager};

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
    text += &histogram("redlock_wait_seconds", &stats.waited);
    text += &histogram("redlock_hold_seconds", &stats.held);
    ([(CONTENT_TYPE, "text/plain; version=0.0.4")], text)
}

fn histogram(name: &str, times: &Histogram) -> String {
    let mut text = format!("# TYPE {name} histogram\n");
    for (bound, count) in times.buckets() {
        text += &format!("{name}_bucket{{le=\"{}\"}} {count}\n", bound.as_secs_f64());
    }
    let (count, sum) = (times.count(), times.sum().as_secs_f64());
    text + &format!("{name}_bucket{{le=\"+Inf\"}} {count}\n{name}_sum {sum}\n{name}_count {count}\n")
}
