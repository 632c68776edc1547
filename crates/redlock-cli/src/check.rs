//! `redlock check`: tests whether the nodes are fit for leases.

use std::env;
use std::io::{self, IsTerminal as _};
use std::time::Duration;

use redlock_tokio::Renewal;
use redlock_tokio::topology::{
    Finding, FindingKind, NodeFacts, Role, Severity, TopologyReport, Trial,
};
use serde_json::{Value, json};

use crate::args::CheckArgs;
use crate::exit::{Code, Failure};
use crate::nodes::{Advice, Target};
use crate::output::stdout::{escape_json, print};
use crate::runtime::block_on;

/// Takes a test lease at every node, queries the server's settings, and prints what is wrong or
/// risky.
pub(crate) fn run(args: &CheckArgs) -> Result<Code, Failure> {
    let target = Target::from_args(&args.nodes)?;
    // `run` renews its leases, so the test lease has the same settings.
    let config = args
        .durability
        .config(args.ttl, args.nodes.timeout)
        .auto_renew(Renewal::ThirdOfTtl)
        .build()?;
    let manager = target.manager(config)?;

    // Without `--timeout`, wait much longer than a lease would. The report can then say how long a
    // slow step took, and not only that it timed out.
    let timeout = args.nodes.timeout.unwrap_or(Duration::from_secs(10));
    let trial = Trial::default()
        .key_prefix(args.key_prefix.as_str())
        .fencing(args.fencing);
    let report = block_on(async { Ok(manager.verify_with(timeout, &trial).await?) })?;

    let text = if args.json {
        escape_json(&format!("{:#}\n", to_json(&report, target.advice)))
    } else {
        to_text(&report, target.advice, use_colour())
    };
    print(&text);

    Ok(match worst(&report) {
        None => Code::OK,
        Some(Severity::Warning) => Code::WARNINGS,
        Some(Severity::Error) => Code::ERRORS,
    })
}

/// Returns the worst severity, or `None` if the nodes are sound.
///
/// A recent start alone is no fault: a server that may forget locks at a restart has a warning for
/// that too.
fn worst(report: &TopologyReport) -> Option<Severity> {
    let is_fault = |finding: &Finding| !matches!(finding.kind, FindingKind::Young { .. });
    if report.findings.iter().any(is_fault) {
        report.worst()
    } else {
        None
    }
}

/// Formats one finding per line. The report has the worst first.
fn to_text(report: &TopologyReport, advice: Advice, colour: bool) -> String {
    if worst(report).is_none() {
        let mut text = match report.nodes.len() {
            1 => "the node is sound\n".to_owned(),
            count => format!("all {count} nodes are sound\n"),
        };
        // Sound nodes can have findings too: that a server has started recently.
        for finding in &report.findings {
            text += &format!("note: {finding}\n");
        }
        return text;
    }

    let line = |finding: &Finding| {
        let name = severity_name(finding.severity);
        // The remedy of the library names its settings, and not the options of this program.
        let text = finding
            .to_string()
            .replace(&finding.kind.remedy(), &remedy(finding, advice));
        if !colour {
            return format!("{name}: {text}\n");
        }

        let start = match finding.severity {
            Severity::Error => "\x1b[1;31m",
            Severity::Warning => "\x1b[1;33m",
        };
        format!("{start}{name}\x1b[0m: {text}\n")
    };
    report.findings.iter().map(line).collect()
}

/// Formats the findings and the facts about each server as one object.
fn to_json(report: &TopologyReport, advice: Advice) -> Value {
    let verdict = match worst(report) {
        None => "sound",
        Some(Severity::Warning) => "warnings",
        Some(Severity::Error) => "errors",
    };

    let nodes =
        |names: &[std::sync::Arc<str>]| names.iter().map(ToString::to_string).collect::<Vec<_>>();
    let findings: Vec<Value> = report
        .findings
        .iter()
        .map(|finding| {
            json!({
                "severity": severity_name(finding.severity),
                "kind": finding.kind.name(),
                "nodes": nodes(&finding.nodes),
                "what": finding.kind.to_string(),
                "remedy": remedy(finding, advice),
            })
        })
        .collect();

    json!({
        "verdict": verdict,
        "findings": findings,
        "nodes": report.nodes.iter().map(node_facts).collect::<Vec<_>>(),
    })
}

/// Returns what to do about a finding, in terms of the options of this program.
fn remedy(finding: &Finding, advice: Advice) -> String {
    match &finding.kind {
        FindingKind::Unreachable { cause } | FindingKind::NoLease { cause, .. } => advice
            .remedy(cause)
            .unwrap_or("docs/errors.md lists what can cause this")
            .to_owned(),
        kind @ (FindingKind::ForgetsOnRestart { .. } | FindingKind::ForgetsOnCrash { .. }) => {
            kind.remedy() + " (--restart-guard)"
        }
        FindingKind::RestartGuardUnsupported { .. } => {
            "leave --restart-guard out and keep a restarted node away for a full ttl, or use \
             Redis or Valkey"
                .to_owned()
        }
        kind => kind.remedy(),
    }
}

/// Formats what one server has said about itself, or why it could not be asked.
fn node_facts(node: &NodeFacts) -> Value {
    match &node.server {
        Ok(Some(server)) => json!({
            "node": &*node.name,
            "version": server.version,
            "role": match server.role {
                Role::Primary => "primary",
                Role::Replica => "replica",
            },
            "run_id": server.run_id,
            "uptime_s": server.uptime.as_secs(),
            "appendonly": server.appendonly,
            "maxmemory": server.maxmemory,
            "maxmemory_policy": server.maxmemory_policy,
        }),
        // The node is no Redis server, and so reports no such facts.
        Ok(None) => json!({ "node": &*node.name }),
        Err(cause) => json!({ "node": &*node.name, "error": cause.to_string() }),
    }
}

const fn severity_name(severity: Severity) -> &'static str {
    match severity {
        Severity::Warning => "warning",
        Severity::Error => "error",
    }
}

/// Returns whether to print colours: on a terminal, unless `NO_COLOR` is set.
fn use_colour() -> bool {
    io::stdout().is_terminal() && env::var_os("NO_COLOR").is_none_or(|value| value.is_empty())
}
