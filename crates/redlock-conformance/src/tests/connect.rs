//! Correct connections pass, and each fault fails at its check.

use std::time::Duration;

use super::server::ThreadServer;
use super::socket::{Dialler, SocketFlaw};
use crate::report::Violation;
use crate::run::{Check, run_all};
use crate::{check_connect, connect_checks};

#[tokio::test]
async fn correct_connections_pass() {
    let server = ThreadServer::start();
    for flaw in [SocketFlaw::None, SocketFlaw::FlatErrors] {
        let report = check_connect(Dialler::new(flaw), server.url()).await;
        let report = report.unwrap_or_else(|violation| panic!("{violation}"));
        let names: Vec<_> = connect_checks::<Dialler>("")
            .iter()
            .map(Check::name)
            .collect();
        assert_eq!((report.passed(), names.len()), (&names[..], 13));
    }
}

async fn violation_of(flaw: SocketFlaw, url: &str) -> Violation {
    match run_all(
        connect_checks(url),
        Duration::from_secs(60),
        Dialler::new(flaw),
    )
    .await
    {
        Err(violation) => violation,
        Ok(report) => panic!("{flaw:?}: {report}"),
    }
}

async fn all_fail_at(expected: &[(SocketFlaw, &str, &str)]) {
    let server = ThreadServer::start();
    for (flaw, check, seen) in expected {
        let violation = violation_of(*flaw, server.url()).await;
        assert_eq!(violation.check, *check, "{flaw:?}: {violation}");
        assert!(violation.seen.contains(seen), "{flaw:?}: {violation}");
    }
}

#[tokio::test]
async fn wrong_dials() {
    all_fail_at(&[
        (
            SocketFlaw::HidesRefusal,
            "connect::reports_a_refused_connection",
            "succeeded",
        ),
        (
            SocketFlaw::DialsToTheEnd,
            "connect::may_be_dropped",
            "its socket was still open",
        ),
        (
            SocketFlaw::DialsOnce,
            "connect::makes_one_connection",
            "two calls of connect()",
        ),
        (
            SocketFlaw::NeverCloses,
            "connect::closes_with_the_last_clone",
            "still open",
        ),
    ])
    .await;
}

#[tokio::test]
async fn wrong_calls() {
    all_fail_at(&[
        (
            SocketFlaw::SendsLate,
            "connect::keeps_order",
            "polled as number 60 got the reply Ok(int(1))",
        ),
        (
            SocketFlaw::HasASmallBuffer,
            "connect::keeps_order",
            "polled as number 60",
        ),
        (
            SocketFlaw::MixesUpMany,
            "connect::serves_many_callers",
            "got the reply",
        ),
        (
            SocketFlaw::HidesErrors,
            "connect::shows_server_errors",
            "NOSCRIPT got the reply Ok(nil)",
        ),
        (
            SocketFlaw::ForgetsWithTheCall,
            "connect::forgets_dropped_calls",
            "got the reply",
        ),
        (
            SocketFlaw::TimesOut,
            "connect::has_no_timeout",
            "a command that takes the server 700ms",
        ),
    ])
    .await;
}

#[tokio::test]
async fn wrong_behaviour_on_broken_connections() {
    all_fail_at(&[
        (
            SocketFlaw::HangsWhenCut,
            "connect::ends_calls_when_cut",
            "did not end",
        ),
        (
            SocketFlaw::RepeatsWhenCut,
            "connect::ends_calls_when_cut",
            "did not end",
        ),
        (
            SocketFlaw::ListensInVain,
            "connect::hears_of_changes",
            "CLIENT TRACKING ON",
        ),
        (
            SocketFlaw::BreaksOffLongCommands,
            "connect::carries_a_lease",
            "acquiring a lease",
        ),
    ])
    .await;
}

#[tokio::test]
async fn missing_server_and_invalid_url_are_reported() {
    let nowhere = violation_of(SocketFlaw::None, "redis://127.0.0.1:1").await;
    assert_eq!(nowhere.check, "connect::dials_and_calls");
    assert!(
        nowhere.seen.starts_with("connecting to the server: "),
        "{nowhere}"
    );
    let unusable = violation_of(SocketFlaw::None, "http://user:secret@127.0.0.1").await;
    assert_eq!(unusable.seen, "the URL of the server is invalid");
}
