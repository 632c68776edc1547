use std::time::Duration;

use redlock_core::{Cause, CauseKind, Instant};

use super::machine::{Primary, Report, SentinelMachine, Stage, Verdict};

const OLD: u16 = 1;
const NEW: u16 = 2;

fn at(millis: u64) -> Instant {
    Instant::from_epoch(Duration::from_millis(millis))
}

fn primary(port: u16) -> Primary {
    Primary { host: "server".into(), port }
}

fn uses(port: u16) -> Verdict {
    Verdict::Primary(primary(port))
}

/// Passes a report, and returns the verdict.
fn tell(machine: &mut SentinelMachine, now: u64, index: usize, report: (u64, u16, Stage)) -> Verdict {
    let report = Report { epoch: report.0, primary: primary(report.1), stage: report.2, sentinels: 3 };
    assert!(machine.on_report(at(now), index, machine.version(index), report));
    machine.decide(at(now))
}

/// Three sentinels that name the old primary in epoch 5.
fn agreed() -> SentinelMachine {
    let mut machine = SentinelMachine::new(3, Duration::from_secs(5));
    let verdicts = [0, 1, 2].map(|index| tell(&mut machine, 0, index, (5, OLD, Stage::None)));
    assert_eq!(verdicts, [Verdict::Undecided, Verdict::Undecided, uses(OLD)]);
    machine
}

fn fail(machine: &mut SentinelMachine, index: usize) {
    machine.on_failure(index, Cause::new(CauseKind::Unreachable));
}

#[test]
fn silent_sentinel_delays_only_the_first_verdict() {
    let mut machine = SentinelMachine::new(2, Duration::from_secs(5));
    assert_eq!(tell(&mut machine, 10, 1, (0, OLD, Stage::None)), Verdict::Undecided);
    assert_eq!(machine.next_timeout(at(10)), Some(at(260)));
    assert_eq!(machine.decide(at(260)), uses(OLD));
}

#[test]
fn failover_lasts_from_its_event_to_the_promotion() {
    let mut machine = agreed();
    let asked = machine.version(2);
    machine.on_event(at(100), 2);
    let earlier = Report { epoch: 5, primary: primary(OLD), stage: Stage::None, sentinels: 3 };
    assert!(!machine.on_report(at(101), 2, asked, earlier));
    assert_eq!(tell(&mut machine, 102, 0, (5, OLD, Stage::None)), Verdict::Failover);
    assert_eq!(tell(&mut machine, 103, 2, (5, OLD, Stage::Started)), Verdict::Failover);
    assert_eq!(tell(&mut machine, 1_200, 2, (6, NEW, Stage::Promoted)), uses(NEW));
    assert!(machine.is_reconfiguring_replicas());
    // The `+switch-master` of an observer, and then that of the leader.
    for index in [0, 2] {
        machine.on_event(at(1_300), index);
        assert_eq!(machine.decide(at(1_300)), uses(NEW));
    }
    assert!(!machine.is_reconfiguring_replicas());
}

#[test]
fn failover_that_is_aborted_or_stuck_ends() {
    let mut machine = agreed();
    machine.on_event(at(100), 0);
    assert_eq!(tell(&mut machine, 200, 0, (5, OLD, Stage::None)), uses(OLD));

    assert_eq!(tell(&mut machine, 1_000, 0, (5, OLD, Stage::Started)), Verdict::Failover);
    fail(&mut machine, 0);
    assert_eq!(machine.decide(at(5_999)), Verdict::Failover);
    assert_eq!(machine.next_timeout(at(5_999)), Some(at(6_000)));
    assert_eq!(tell(&mut machine, 6_000, 0, (5, OLD, Stage::Started)), uses(OLD));
    machine.on_event(at(7_000), 0);
    assert_eq!(machine.decide(at(7_000)), Verdict::Failover, "its next attempt");
}

#[test]
fn outdated_sentinel_does_not_lead_back() {
    let mut machine = agreed();
    assert_eq!(tell(&mut machine, 1, 1, (6, NEW, Stage::None)), uses(NEW));
    fail(&mut machine, 1);
    fail(&mut machine, 2);
    machine.on_dialled(at(2), false);
    assert_eq!(tell(&mut machine, 60_000, 0, (5, OLD, Stage::Started)), uses(NEW));
    fail(&mut machine, 0);
    assert_eq!(machine.decide(at(60_000)), Verdict::NoSentinel);
}

#[test]
fn sentinels_that_are_set_up_again_are_believed() {
    for sees_the_removal in [false, true] {
        let mut machine = agreed();
        fail(&mut machine, 2);
        if sees_the_removal {
            machine.on_failure(0, Cause::with_detail(CauseKind::Unreachable, "knows no primary called a"));
        }
        assert_eq!(tell(&mut machine, 1, 0, (0, NEW, Stage::None)), uses(OLD));
        assert_eq!(tell(&mut machine, 2, 1, (0, NEW, Stage::None)), uses(NEW));
    }
}

#[test]
fn majority_wins_against_a_later_primary_that_cannot_be_used() {
    let mut machine = agreed();
    assert_eq!(tell(&mut machine, 1, 0, (9, NEW, Stage::None)), uses(NEW));
    machine.on_dialled(at(10), false);
    assert_eq!(machine.decide(at(5_009)), Verdict::Failover);
    assert_eq!(machine.decide(at(5_010)), uses(OLD));
    machine.on_dialled(at(5_011), true);
    assert_eq!(tell(&mut machine, 6_000, 0, (9, NEW, Stage::None)), uses(OLD));
    assert_eq!(tell(&mut machine, 7_000, 1, (9, NEW, Stage::None)), uses(NEW));
}
