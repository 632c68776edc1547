//! Lets `promtool` check the metrics, and evaluate the alerts on series that were scraped from the service.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::process::{Command, Stdio};

use redlock_tests::harness::promtool;

use crate::service::Service;

pub(crate) const RULES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/alerts.yml");

/// The seconds that Prometheus is told lie between two scrapes. No range of a rule is a multiple of it, because versions
/// of Prometheus differ in whether a range includes its beginning.
const INTERVAL: usize = 35;

/// The scrapes of one process, and the alerts that must fire at each.
#[derive(Default)]
pub(crate) struct Scrapes {
    values: BTreeMap<String, BTreeMap<usize, String>>,
    firing: Vec<&'static [&'static str]>,
}

impl Scrapes {
    /// Scrapes `count` times. At each of them exactly these alerts must fire.
    pub(crate) fn take(
        &mut self,
        service: &Service,
        count: usize,
        firing: &'static [&'static str],
    ) {
        for _ in 0..count {
            let metrics = service.request("GET /metrics").body;
            for line in metrics.lines().filter(|line| !line.starts_with('#')) {
                let (series, value) = line.rsplit_once(' ').unwrap();
                self.values
                    .entry(series.to_owned())
                    .or_default()
                    .insert(self.firing.len(), value.to_owned());
            }
            self.firing.push(firing);
        }
    }

    /// Makes each second in a series a minute, so that a test need not wait for a limit.
    pub(crate) fn turn_seconds_into_minutes(&mut self, series: &str) {
        for value in self.values.get_mut(series).unwrap().values_mut() {
            *value = (value.parse::<f64>().unwrap() * 60.0).to_string();
        }
    }

    /// Evaluates the rules at each scrape, for a target that has labels with the names of ours.
    #[track_caller]
    pub(crate) fn check_alerts(self) {
        let mut test = format!("rule_files: ['{RULES}']\nevaluation_interval: {INTERVAL}s\n");
        test += &format!("tests:\n- interval: {INTERVAL}s\n  input_series:\n");
        for (series, values) in &self.values {
            let values =
                (0..self.firing.len()).map(|at| values.get(&at).map_or("stale", String::as_str));
            let series = with_target_labels(series);
            test += &format!(
                "  - {{series: '{series}', values: '{}'}}\n",
                Vec::from_iter(values).join(" ")
            );
        }
        test += "  promql_expr_test:\n";
        for (at, firing) in self.firing.iter().enumerate() {
            let samples = firing
                .iter()
                .map(|name| format!("{{labels: '{{alertname=\"{name}\"}}', value: 1}}"));
            test += "  - expr: count by (alertname) (ALERTS{alertstate=\"firing\"})\n";
            test += &format!("    eval_time: {}s\n", at * INTERVAL);
            test += &format!(
                "    exp_samples: [{}]\n",
                Vec::from_iter(samples).join(", ")
            );
        }
        run(&["test", "rules", "/dev/stdin"], &test);
    }
}

/// Does what Prometheus does to a series of a target with these labels: it renames those of the series that collide.
pub(crate) fn with_target_labels(series: &str) -> String {
    let (name, own) = series.split_once('{').unwrap_or((series, "}"));
    let mut labels = format!(",{own}");
    for label in ["node", "state", "primary", "reason"] {
        labels = format!(
            ",{label}=\"target\"{}",
            labels.replace(&format!(",{label}="), &format!(",exported_{label}="))
        );
    }
    format!("{name}{{job=\"shop\",instance=\"web-1\"{labels}")
}

#[track_caller]
pub(crate) fn check_metrics(text: &str) {
    run(&["check", "metrics"], text);
}

#[test]
fn rules_are_valid() {
    run(&["check", "rules", "--lint-fatal", RULES], "");
}

#[track_caller]
pub(crate) fn run(arguments: &[&str], input: &str) {
    let mut command = Command::new(promtool());
    command
        .args(arguments)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let mut process = command
        .spawn()
        .expect("promtool: fetch it with `cargo xtask servers`, or install Prometheus");
    process
        .stdin
        .take()
        .unwrap()
        .write_all(input.as_bytes())
        .unwrap();
    let output = process.wait_with_output().unwrap();
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat())
    );
}
