//! The alerts on made-up series, for patterns of failures that take too long for real servers.

use crate::prometheus::{RULES, run, with_target_labels};

/// The second at which trouble begins, and the length of a run.
const BEGIN: u64 = 300;
const END: u64 = 1_800;

/// A service that gets a request every `every` seconds.
#[derive(Clone, Copy)]
struct Traffic {
    every: u64,
    /// Whether a request fails, and whether the service counts as unusable, this many seconds after [`BEGIN`].
    fails: fn(u64) -> bool,
    is_down: fn(u64) -> bool,
    /// The counter of the requests that fail.
    counter: &'static str,
}

impl Traffic {
    fn with_outages(every: u64, is_down: fn(u64) -> bool) -> Self {
        Self {
            every,
            fails: is_down,
            is_down,
            counter: "unreachable",
        }
    }

    /// Checks that `alerts` selects a firing alert at each of these seconds, or at none. It does so for several intervals
    /// of scrapes and evaluations, and wherever in a minute the trouble begins.
    #[track_caller]
    fn check(self, alerts: &str, seconds: impl Iterator<Item = u64> + Clone, fires: bool) {
        for (scrape, evaluation) in [(15, 15), (30, 60)] {
            let mut test =
                format!("rule_files: ['{RULES}']\nevaluation_interval: {evaluation}s\ntests:\n");
            for begin in [BEGIN, BEGIN + 19, BEGIN + 47] {
                test += &format!(
                    "- interval: {scrape}s\n  input_series:\n{}",
                    self.series(begin, scrape)
                );
                test += "  promql_expr_test:\n";
                for second in seconds.clone() {
                    test += &format!(
                        "  - expr: count(count(ALERTS{{alertstate=\"firing\",{alerts}}}))\n"
                    );
                    test += &format!("    eval_time: {}s\n", begin + second);
                    test += if fires {
                        "    exp_samples: [{value: 1}]\n"
                    } else {
                        "    exp_samples: []\n"
                    };
                }
            }
            run(&["test", "rules", "/dev/stdin"], &test);
        }
    }

    fn series(self, begin: u64, scrape: usize) -> String {
        let calls = |until: u64, failed: bool| {
            let seconds = (0..until).filter(|second| second % self.every == begin % self.every);
            seconds
                .filter(|second| second.checked_sub(begin).is_some_and(self.fails) == failed)
                .count()
        };
        let line = |name: &str, value: &dyn Fn(u64) -> usize| {
            let values: Vec<_> = (0..END)
                .step_by(scrape)
                .map(|at| value(at).to_string())
                .collect();
            format!(
                "  - {{series: '{}', values: '{}'}}\n",
                with_target_labels(name),
                values.join(" ")
            )
        };
        let mut unused = vec![
            "unreachable",
            "evicting",
            "queue_errors",
            "items_added",
            "items_claimed",
            "items_completed",
            "items_given_back",
        ];
        unused.retain(|name| *name != self.counter);
        unused
            .iter()
            .map(|name| line(&format!("redlock_{name}_total"), &|_| 0))
            .collect::<String>()
            + &line(&format!("redlock_{}_total", self.counter), &|at| {
                calls(at, true)
            })
            + &line("redlock_acquired_total", &|at| calls(at, false))
            + &line(
                r#"redlock_node_unprotected{node="a",hazard="failover"}"#,
                &|at| at.checked_sub(begin).is_some_and(self.is_down).into(),
            )
            + &line("redlock_usable", &|at| {
                (!at.checked_sub(begin).is_some_and(self.is_down)).into()
            })
    }
}

const CALLS_FAIL: &str = r#"alertname="RedlockCallsFail""#;
const CRITICAL: &str = r#"severity="critical""#;

fn minutes(from: u64, to: u64) -> impl Iterator<Item = u64> + Clone {
    (from * 60..=to * 60).step_by(30)
}

#[test]
fn redis_that_is_away_for_a_third_of_the_time_fires() {
    let traffic = Traffic::with_outages(5, |second| second < 300 && second % 30 < 10);
    traffic.check(CALLS_FAIL, minutes(4, 6), true);
    traffic.check(CRITICAL, minutes(12, 20), false);
}

#[test]
fn outages_without_calls_fire_a_warning() {
    let traffic = Traffic {
        every: 5,
        fails: |_| false,
        is_down: |second| second % 90 < 30,
        counter: "unreachable",
    };
    traffic.check(r#"alertname="RedlockFlapping""#, minutes(5, 20), true);
}

#[test]
fn rare_calls_that_all_fail_fire_although_the_probe_passes() {
    Traffic {
        every: 90,
        fails: |_| true,
        is_down: |_| false,
        counter: "unreachable",
    }
    .check(CALLS_FAIL, minutes(6, 20), true);
}

#[test]
fn calls_that_an_evicting_cache_refuses_fire() {
    Traffic {
        every: 5,
        fails: |_| true,
        is_down: |_| false,
        counter: "evicting",
    }
    .check(CALLS_FAIL, minutes(5, 20), true);
}

#[test]
fn share_of_the_failures_decides() {
    let traffic = |fails| Traffic {
        every: 1,
        fails,
        is_down: |_| false,
        counter: "unreachable",
    };
    traffic(|second| second % 10 == 0).check(CALLS_FAIL, minutes(5, 20), true);
    traffic(|second| second % 50 == 0).check(CRITICAL, minutes(0, 20), false);
}

#[test]
fn one_failover_fires_no_critical_alert_with_any_traffic() {
    for every in [1, 90] {
        Traffic::with_outages(every, |second| second < 45).check(CRITICAL, minutes(0, 20), false);
    }
}

#[test]
fn protection_fires_only_if_it_stays_off() {
    const OFF: &str = r#"alertname="RedlockProtectionOff""#;

    Traffic::with_outages(5, |second| second < 59).check(OFF, minutes(0, 20), false);
    Traffic::with_outages(5, |_| true).check(OFF, minutes(12, 20), true);
}

#[test]
fn node_is_named_with_and_without_a_label_of_the_target() {
    let mut test = format!("rule_files: ['{RULES}']\ntests:\n");
    for labels in ["node: redis-a", "node: worker-7, exported_node: redis-a"] {
        let selector = labels.replace(": ", "=\"").replace(", ", "\",");
        test += &format!(
            "- interval: 30s
  input_series:
  - {{series: 'redlock_node_down_seconds{{instance=\"web-1\",{selector}\"}}', values: '1+30x10'}}
  alert_rule_test:
  - eval_time: 3m
    alertname: RedlockNodeDown
    exp_alerts:
    - exp_labels: {{severity: warning, instance: web-1, {labels}}}
      exp_annotations:
        summary: redis-a grants no leases to web-1
        description: The other nodes still do. /health and redlock_node_down_info name the cause.
"
        );
    }
    run(&["test", "rules", "/dev/stdin"], &test);
}

#[test]
fn lease_that_is_held_for_over_five_minutes_fires_until_it_ends() {
    let test = format!(
        "rule_files: ['{RULES}']
tests:
- interval: 1m
  input_series:
  - {{series: 'redlock_oldest_lease_seconds{{instance=\"hangs\"}}', values: '0+60x6 0'}}
  - {{series: 'redlock_oldest_lease_seconds{{instance=\"busy\"}}', values: '59x7'}}
  alert_rule_test:
  - {{eval_time: 5m, alertname: RedlockLeaseHeldLong, exp_alerts: []}}
  - eval_time: 6m
    alertname: RedlockLeaseHeldLong
    exp_alerts:
    - exp_labels: {{severity: warning, instance: hangs}}
      exp_annotations:
        summary: hangs has held a lease for 6m 0s
        description: Its work may hang, and keeps the resource locked. redlock_oldest_lease_info names the resource.
  - {{eval_time: 7m, alertname: RedlockLeaseHeldLong, exp_alerts: []}}
"
    );
    run(&["test", "rules", "/dev/stdin"], &test);
}
