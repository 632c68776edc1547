//! Tests each rule of the machine on a small table. Times are in milliseconds.

use std::assert_matches;
use std::time::Duration;

use rustix::process::Signal;

use crate::args::OnLost;
use crate::run::guardian::machine::Machine;
use crate::run::guardian::machine::events::{Forwarding, Input, Notice, Output, Policy};
use crate::run::guardian::messages::{Order, Report, Status};
use crate::run::timing::Margins;
use crate::run::work::fixtures::{COMMAND, NONE, ROOT, command, ids, process, table};
use crate::run::work::table::{Detail, Process, State};

const GRACE: u64 = 2_000;
const POLICY: Policy = Policy {
    on_lost: OnLost::Term,
    grace: ms(GRACE),
    margins: Margins {
        stop: ms(1_000),
        kill: ms(100),
    },
    forwarding: Forwarding::Default,
    is_watched: false,
};
const STOP: Order = Order::Forward(Signal::TERM);

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// A machine, the processes that it sees, and the outputs of its last round.
struct Rig {
    machine: Machine,
    processes: Vec<Process>,
    now: Duration,
    outputs: Vec<Output>,
}

impl Rig {
    fn new(policy: Policy, processes: &[Process]) -> Self {
        Self {
            machine: Machine::new(policy, COMMAND, false, ms(0)),
            processes: processes.to_vec(),
            now: ms(0),
            outputs: Vec::new(),
        }
    }

    /// Plays a round with a table, whether or not one is due.
    fn after(&mut self, millis: u64) -> &mut Self {
        self.now += ms(millis);
        self.machine.tick(self.now);
        self.machine.on_table(table(&self.processes), self.now);
        self.outputs = self.machine.take_outputs();
        self
    }

    fn input(&mut self, input: Input) -> &mut Self {
        self.machine.handle(input, self.now);
        self.after(0)
    }

    fn order(&mut self, order: Order) -> &mut Self {
        self.input(Input::Order(order))
    }

    /// Ends the command, which leaves these processes, and plays the round that follows.
    fn end(&mut self, status: Status, left: &[Process]) -> &mut Self {
        self.processes = left.to_vec();
        self.machine.handle(Input::CommandEnded(status), self.now);
        self.machine.handle(Input::Order(Order::Finish), self.now);
        self.after(5)
    }

    fn exit(&mut self, left: &[Process]) -> &mut Self {
        self.end(Status::Exited(0), left)
    }

    fn receivers(&self, wanted: Signal) -> Vec<i32> {
        let receivers = |output: &Output| match output {
            Output::Signal {
                signal, targets, ..
            } if *signal == wanted => ids(targets),
            _ => Vec::new(),
        };
        self.outputs.iter().flat_map(receivers).collect()
    }

    fn reported_signals(&self) -> Vec<Signal> {
        let reported = |output: &Output| match output {
            Output::Signal {
                signal,
                is_reported: true,
                ..
            } => Some(*signal),
            _ => None,
        };
        self.outputs.iter().filter_map(reported).collect()
    }

    fn notices(&self) -> Vec<Notice> {
        let notice = |output: &Output| match output {
            Output::Notice(notice) => Some(notice.clone()),
            _ => None,
        };
        self.outputs.iter().filter_map(notice).collect()
    }

    fn has_reported(&self, report: Report) -> bool {
        self.outputs.contains(&Output::Report(report))
    }

    fn is_finished(&self) -> bool {
        self.machine.is_finished()
    }

    #[track_caller]
    fn assert_kills_after(&mut self, millis: u64) {
        assert_eq!(self.after(millis - 1).receivers(Signal::KILL), NONE);
        assert_eq!(self.machine.deadline(), self.now + ms(1));
        assert_eq!(self.after(1).receivers(Signal::KILL), [-COMMAND]);
    }
}

const WORKER: &str = "process 101 (worker)";
const DAEMON: &str = "process 200 (daemon)";

fn worker(parent: i32) -> Process {
    process(101, parent).running("worker")
}

fn daemon() -> Process {
    process(200, ROOT)
        .in_session(200)
        .fork_of(1)
        .running("daemon")
}

fn service(policy: Policy) -> Rig {
    Rig::new(policy, &[command().trapping(), worker(COMMAND)])
}

const fn killed(signal: Signal) -> Status {
    Status::Killed(signal.as_raw())
}

#[test]
fn mode_decides_about_a_forwarded_signal_but_not_about_a_key_or_a_loss() {
    let tree = [
        command().shell(),
        worker(COMMAND).in_group(101),
        process(102, 101).in_group(101),
    ];
    for (forwarding, term, usr1) in [
        (Forwarding::Main, &[COMMAND][..], COMMAND),
        (Forwarding::Default, &[-COMMAND, 101], -COMMAND),
        (Forwarding::All, &[-COMMAND, -101], -COMMAND),
    ] {
        let rig = || {
            Rig::new(
                Policy {
                    forwarding,
                    ..POLICY
                },
                &tree,
            )
        };
        assert_eq!(rig().order(STOP).receivers(Signal::TERM), term);
        assert_eq!(
            rig()
                .order(Order::Forward(Signal::USR1))
                .receivers(Signal::USR1),
            [usr1]
        );

        for order in [Order::Lost, Order::Broadcast(Signal::TERM)] {
            assert_eq!(rig().order(order).receivers(Signal::TERM), [-COMMAND, -101]);
        }
        assert_eq!(
            rig()
                .input(Input::Typed(Signal::INT))
                .receivers(Signal::INT),
            [-101]
        );
    }
}

#[test]
fn widened_signal_reaches_the_rest_of_the_group() {
    let mut rig = service(POLICY);
    assert_eq!(rig.order(STOP).receivers(Signal::TERM), [COMMAND]);

    rig.order(Order::Widen(Signal::TERM));
    assert_eq!(rig.receivers(Signal::TERM), [101]);
}

#[test]
fn signal_is_widened_unless_the_guardian_has_got_it_too() {
    for signal in [Signal::TERM, Signal::HUP, Signal::TSTP] {
        let mut rig = service(POLICY);
        rig.order(Order::Forward(Signal::WINCH));
        assert!(
            rig.input(Input::Received(signal))
                .has_reported(Report::Received(signal))
        );
        rig.after(499).order(Order::Forward(signal));
        assert_eq!(rig.order(Order::Widen(signal)).receivers(signal), NONE);
        assert_eq!(
            rig.after(1).order(Order::Widen(signal)).receivers(signal),
            [101]
        );
    }
}

#[test]
fn pending_signals_are_merged_at_the_later_place() {
    let mut rig = service(POLICY);
    for signal in [Signal::HUP, Signal::USR1, Signal::HUP] {
        rig.machine
            .handle(Input::Order(Order::Forward(signal)), rig.now);
    }
    assert_eq!(rig.after(0).reported_signals(), [Signal::USR1, Signal::HUP]);
}

#[test]
fn table_is_read_when_it_is_due_and_in_the_detail_that_is_needed() {
    let mut rig = service(POLICY);
    rig.machine.handle(Input::ChildChanged, ms(0));
    assert_eq!(rig.machine.tick(ms(19)), None);
    assert_eq!(rig.machine.tick(ms(20)), Some(Detail::Tree));
    assert_eq!(rig.after(5_000).machine.deadline(), ms(5_500));
    assert_eq!(rig.after(55_000).machine.deadline(), ms(61_000));

    rig.machine.handle(Input::Order(STOP), rig.now);
    assert_eq!(rig.machine.tick(rig.now), Some(Detail::Programs));
    assert_eq!(rig.after(0).machine.deadline(), ms(60_020));
    rig.machine.handle(Input::ChildChanged, rig.now);
    assert_eq!(rig.machine.tick(ms(60_005)), Some(Detail::Programs));

    rig.after(5).order(Order::Lost);
    assert_eq!(rig.machine.tick(ms(61_000)), Some(Detail::Complete));
    assert_eq!(rig.after(1_495).machine.deadline(), ms(61_540));
}

#[test]
fn tables_follow_each_other_sooner_during_a_stop_and_later_for_many_threads() {
    assert_eq!(
        service(POLICY).order(STOP).after(60_000).machine.deadline(),
        ms(60_040)
    );

    let mut rig = Rig::new(POLICY, &[command().with(|it| it.threads = 300)]);
    assert_eq!(rig.after(20).machine.deadline(), ms(320));
}

#[test]
fn work_is_stopped_and_killed_before_the_last_expiry() {
    let mut rig = service(POLICY);
    rig.order(Order::ValidUntil(ms(5_000)))
        .order(Order::ValidUntil(ms(10_000)));
    assert_eq!(rig.after(8_999).outputs, []);
    assert_eq!(rig.machine.deadline(), ms(9_000));
    assert!(rig.after(1).has_reported(Report::Expiring));
    assert_eq!(rig.receivers(Signal::TERM), [-COMMAND]);

    assert_eq!(rig.order(Order::Lost).receivers(Signal::TERM), NONE);
    rig.assert_kills_after(900);
}

#[test]
fn renewal_during_the_stop_only_restores_the_grace_time() {
    let mut rig = service(POLICY);
    rig.order(Order::ValidUntil(ms(10_000))).after(9_000);

    assert_eq!(rig.order(Order::ValidUntil(ms(20_000))).outputs, []);
    rig.assert_kills_after(GRACE);
}

#[test]
fn lease_that_is_granted_late_keeps_half_of_its_time_for_a_renewal() {
    let mut rig = service(POLICY);
    assert_eq!(rig.order(Order::ValidUntil(ms(600))).after(299).outputs, []);
    assert!(rig.after(1).has_reported(Report::Expiring));
    rig.assert_kills_after(200);
}

#[test]
fn grace_time_after_a_loss_ends_before_the_expiry() {
    let mut rig = service(POLICY);
    rig.order(Order::ValidUntil(ms(10_000))).after(8_500);
    rig.order(Order::Lost).assert_kills_after(1_400);
}

#[test]
fn work_that_has_run_beyond_the_expiry_is_killed_at_once() {
    let mut rig = service(POLICY);
    rig.order(Order::ValidUntil(ms(10_000)));
    assert_eq!(rig.after(60_000).receivers(Signal::KILL), [-COMMAND]);
}

#[test]
fn max_hold_has_no_margin_and_its_grace_time_needs_the_lease() {
    for (valid_until, grace) in [(60_000, GRACE), (2_000, 1_400)] {
        let mut rig = service(POLICY);
        rig.order(Order::ValidUntil(ms(valid_until)))
            .order(Order::HoldUntil(ms(500)));
        assert_eq!(rig.after(499).outputs, []);
        assert!(rig.after(1).has_reported(Report::MaxHoldOver));
        assert_eq!(rig.receivers(Signal::TERM), [-COMMAND]);
        rig.assert_kills_after(grace);
    }
}

#[test]
fn loss_stops_and_continues_the_work_once() {
    let mut rig = service(POLICY);
    assert_eq!(rig.order(Order::Lost).reported_signals(), [Signal::TERM]);
    assert_eq!(rig.receivers(Signal::CONT), [-COMMAND]);
    assert!(rig.outputs.contains(&Output::EndListener));
    assert_eq!(rig.order(Order::Lost).outputs, []);

    rig.assert_kills_after(GRACE);
    assert_eq!(rig.reported_signals(), [Signal::KILL]);
    assert_eq!(rig.after(20).receivers(Signal::KILL), [-COMMAND]);
    assert_eq!(rig.reported_signals(), []);

    assert_eq!(rig.end(killed(Signal::KILL), &[]).notices(), []);
    assert_eq!(rig.after(60_000).notices(), []);
}

#[test]
fn on_lost_kill_sends_only_sigkill_also_to_suspended_work() {
    for order in [Order::Lost, Order::ValidUntil(ms(0))] {
        let mut rig = Rig::new(
            Policy {
                on_lost: OnLost::Kill,
                ..POLICY
            },
            &[command().in_state(State::Stopped)],
        );
        assert_eq!(rig.order(order).reported_signals(), [Signal::KILL]);
        assert_eq!(rig.receivers(Signal::CONT), NONE);
    }
}

#[test]
fn on_lost_warn_leaves_the_work_alone() {
    let mut rig = service(Policy {
        on_lost: OnLost::Warn,
        ..POLICY
    });
    assert_eq!(rig.order(Order::ValidUntil(ms(0))).outputs, []);
    assert_eq!(rig.order(Order::Lost).outputs, []);
    assert!(!rig.is_finished());
    assert!(rig.input(Input::ParentDied).is_finished());
    assert_eq!(rig.machine.last_notice(), None);
}

#[test]
fn suspended_work_gets_its_grace_time_when_it_continues() {
    let mut rig = Rig::new(POLICY, &[command().in_state(State::Stopped)]);
    rig.order(Order::ValidUntil(ms(0)));
    assert_eq!(rig.after(60_000).outputs, []);
    rig.order(Order::Lost).assert_kills_after(GRACE);
}

#[test]
fn work_that_continues_before_the_expiry_is_killed_before_it() {
    let mut rig = Rig::new(POLICY, &[command().in_state(State::Stopped)]);
    rig.order(Order::ValidUntil(ms(10_000))).after(9_500);
    rig.order(Order::Lost).assert_kills_after(400);
}

#[test]
fn work_of_a_dead_parent_is_killed_before_the_lease_ends() {
    for (valid_until, kill_at) in [(1_000, 800), (60_000, GRACE)] {
        let mut rig = service(POLICY);
        rig.order(Order::ValidUntil(ms(valid_until)));
        assert_eq!(rig.input(Input::ParentDied).notices(), [Notice::HolderDied]);
        rig.assert_kills_after(kill_at);
        assert!(!rig.is_finished());
    }
}

#[test]
fn survivor_of_sigkill_is_given_up_only_without_the_lease() {
    for (survivor, limit) in [(command(), 5_000), (command().protected(), 100)] {
        let mut rig = Rig::new(POLICY, &[survivor.clone(), daemon()]);
        rig.order(Order::Lost).after(GRACE);
        assert!(!rig.after(limit - 1).is_finished());
        assert!(rig.after(1).is_finished());
        assert_matches!(rig.notices().last(), Some(Notice::NotStopped(Some(_))));
        assert_eq!(
            rig.machine.last_notice(),
            Some(Notice::LeftRunning(DAEMON.into()))
        );

        assert!(
            !Rig::new(POLICY, &[survivor])
                .order(Order::Kill)
                .after(60_000)
                .is_finished()
        );
    }
}

#[test]
fn missing_permission_is_named_for_receivers_of_a_stop() {
    let mut rig = Rig::new(
        POLICY,
        &[
            command().running("sudo").protected(),
            worker(COMMAND).protected(),
        ],
    );
    assert_eq!(rig.order(Order::Forward(Signal::WINCH)).notices(), []);
    assert_eq!(
        rig.order(STOP).notices(),
        [Notice::NoPermission("process 100 (sudo)".into())]
    );
    assert_eq!(rig.reported_signals(), []);
}

#[test]
fn what_a_command_leaves_by_itself_needs_no_lease() {
    let mut rig = Rig::new(POLICY, &[worker(ROOT)]);
    let status = Status::Exited(0);
    assert!(
        rig.input(Input::CommandEnded(status))
            .has_reported(Report::Ended(status))
    );
    assert!(!rig.is_finished());
    assert_eq!(
        rig.order(Order::ValidUntil(ms(1))).after(60_000).outputs,
        []
    );
    assert_eq!(rig.input(Input::ParentDied).outputs, []);
    assert!(rig.is_finished());
}

#[test]
fn order_that_crosses_the_end_of_the_command_is_a_stop() {
    for (order, is_stop) in [
        (Order::Forward(Signal::HUP), true),
        (Order::Kill, true),
        (Order::Forward(Signal::WINCH), false),
    ] {
        let mut rig = service(POLICY);
        rig.exit(&[worker(ROOT)]);
        rig.machine.handle(Input::Order(order), rig.now);
        assert_eq!(rig.is_finished(), !is_stop, "{order:?}");
        assert_eq!(rig.after(0).is_finished(), !is_stop, "{order:?}");
    }
}

#[test]
fn reload_is_a_stop_if_it_ends_the_command() {
    for (grace, later, status, is_stop) in [
        (GRACE, GRACE - 1, Status::Exited(0), true),
        (GRACE, GRACE, Status::Exited(0), false),
        (1, 999, Status::Exited(0), true),
        (GRACE, GRACE, Status::Exited(129), true),
        (GRACE, 0, killed(Signal::SEGV), false),
    ] {
        let mut rig = service(Policy {
            grace: ms(grace),
            ..POLICY
        });
        rig.order(Order::Forward(Signal::HUP))
            .after(later)
            .end(status, &[worker(ROOT)]);
        assert_eq!(rig.is_finished(), !is_stop, "{later}, {status:?}");
        assert_eq!(rig.receivers(Signal::HUP) == [101], is_stop);
    }
}

#[test]
fn reload_follows_orphans_only_within_the_grace_time() {
    for (later, receivers) in [(GRACE - 1, &[101][..]), (GRACE, &[])] {
        let mut rig = service(POLICY);
        rig.order(Order::Forward(Signal::HUP));
        rig.processes[1] = worker(ROOT);
        assert_eq!(rig.after(later).receivers(Signal::HUP), receivers);
    }
}

#[test]
fn wrapper_has_time_to_forward_the_signal() {
    let wrapper = command()
        .running("unshare worker")
        .with(|it| it.held = u64::MAX);
    let mut rig = Rig::new(POLICY, &[wrapper, worker(COMMAND)]);
    assert_eq!(
        rig.after(1_000)
            .order(STOP)
            .after(199)
            .receivers(Signal::TERM),
        NONE
    );
    assert_eq!(rig.after(1).receivers(Signal::TERM), [101]);
}

#[test]
fn death_by_a_signal_from_elsewhere_is_reported() {
    for (signal, left) in [
        (Signal::KILL, Some(WORKER.to_owned())),
        (Signal::TERM, None),
    ] {
        let mut rig = service(Policy {
            is_watched: true,
            ..POLICY
        });
        rig.end(killed(signal), &[worker(ROOT)]);
        assert_eq!(rig.is_finished(), left.is_some());
        assert_eq!(rig.receivers(signal), NONE);
        assert_eq!(
            rig.notices(),
            [Notice::CommandKilled {
                signal: signal.as_raw(),
                left
            }]
        );
        assert_eq!(rig.machine.last_notice(), None);
    }

    let mut rig = service(POLICY);
    rig.order(STOP).end(killed(Signal::TERM), &[worker(ROOT)]);
    assert_eq!(rig.notices(), []);
    assert_eq!(rig.receivers(Signal::TERM), [101]);
}

#[test]
fn worker_that_loses_its_parent_during_a_stop_is_waited_for() {
    let worker = |parent| worker(parent).in_group(101);
    let mut rig = Rig::new(POLICY, &[command(), worker(COMMAND)]);
    rig.order(STOP);

    rig.processes[1] = worker(ROOT);
    rig.after(5).exit(&[worker(ROOT)]);

    assert!(!rig.is_finished());
}

#[test]
fn table_from_before_the_end_of_the_command_causes_no_signal() {
    let mut rig = service(POLICY);
    rig.order(STOP);
    rig.processes = vec![worker(ROOT)];
    assert_eq!(
        rig.input(Input::CommandEnded(Status::Exited(0)))
            .receivers(Signal::TERM),
        NONE
    );
    assert_eq!(rig.after(5).receivers(Signal::TERM), [101]);
}

#[test]
fn long_stop_is_explained() {
    let mut rig = service(POLICY);
    assert_eq!(rig.order(STOP).after(GRACE - 1).notices(), []);
    assert_eq!(
        rig.after(1).notices(),
        [Notice::NotSignalled {
            signal: Signal::TERM,
            names: WORKER.into()
        }]
    );

    assert_eq!(rig.exit(&[worker(ROOT)]).after(994).notices(), []);
    assert_eq!(
        rig.after(1).notices(),
        [Notice::Waiting {
            names: WORKER.into(),
            kill_command: "kill -s KILL -- -100".into()
        }]
    );
    assert_eq!(rig.order(Order::Lost).notices(), []);
    assert!(!rig.is_finished());

    rig.processes.clear();
    assert!(rig.after(5).is_finished());
}

#[test]
fn daemon_of_a_clean_up_stays_except_with_signal_all_or_a_dead_parent() {
    for forwarding in [Forwarding::Main, Forwarding::Default, Forwarding::All] {
        for input in [
            Input::Order(STOP),
            Input::Order(Order::Lost),
            Input::Typed(Signal::INT),
            Input::ParentDied,
        ] {
            let mut rig = service(Policy {
                forwarding,
                ..POLICY
            });
            rig.input(input)
                .exit(&[daemon(), process(201, 200).in_session(201)])
                .after(20);

            let stays = forwarding != Forwarding::All && input != Input::ParentDied;
            assert_eq!(rig.is_finished(), stays, "{forwarding:?}, {input:?}");
        }
    }
}

#[test]
fn what_was_spared_gets_the_signal_once_after_the_grace_time() {
    let script = || command().shell().trapping();
    // Without a reader, the group gets the signal as a whole, before the worker starts in it.
    for tree in [&[script()][..], &[script(), worker(COMMAND).log_reader()]] {
        let mut rig = Rig::new(POLICY, tree);
        rig.order(STOP)
            .after(60_000)
            .exit(&[worker(ROOT), daemon()]);
        assert_eq!(rig.receivers(Signal::TERM), NONE);
        assert_eq!(rig.after(GRACE - 6).receivers(Signal::TERM), NONE);
        assert_eq!(rig.after(1).receivers(Signal::TERM), [101]);

        assert_eq!(rig.after(60_000).receivers(Signal::TERM), NONE);
        assert!(!rig.is_finished());
        rig.order(Order::Lost).assert_kills_after(GRACE);
    }
}

fn waiting_script() -> Process {
    command().shell().trapping().with(|it| it.is_waiting = true)
}

fn idle_reader(parent: i32) -> Process {
    worker(parent)
        .log_reader()
        .with(|it| it.awaits_input = true)
}

#[test]
fn awaited_reader_gets_the_signal_once_when_neither_it_nor_its_script_has_woken() {
    let mut rig = Rig::new(POLICY, &[waiting_script(), idle_reader(COMMAND)]);
    assert_eq!(rig.order(STOP).receivers(Signal::TERM), [COMMAND]);

    for woken in [0, 1] {
        rig.processes[woken].wakeups += 1;
        assert_eq!(rig.after(40).receivers(Signal::TERM), NONE);
    }

    assert_eq!(rig.after(40).receivers(Signal::TERM), [101]);
    assert_eq!(rig.after(GRACE).receivers(Signal::TERM), NONE);
}

#[test]
fn awaited_reader_has_the_grace_time_if_it_or_an_orphan_still_works() {
    let busy_reader = worker(COMMAND).log_reader();
    for left in [
        vec![waiting_script(), busy_reader],
        vec![waiting_script(), idle_reader(COMMAND), process(102, ROOT)],
    ] {
        let tree = [
            waiting_script(),
            idle_reader(COMMAND),
            process(102, COMMAND),
        ];
        let mut rig = Rig::new(POLICY, &tree);
        assert_eq!(rig.order(STOP).after(60_000).receivers(Signal::TERM), NONE);

        rig.processes = left;
        assert_eq!(rig.after(40).receivers(Signal::TERM), NONE);
        assert_eq!(rig.after(GRACE - 1).receivers(Signal::TERM), NONE);
        assert_eq!(rig.after(1).receivers(Signal::TERM), [101]);
    }
}

#[test]
fn caller_of_a_waiting_script_keeps_its_own_reader() {
    let inner_script = waiting_script().with(|it| (it.pid, it.parent) = (102, COMMAND));
    let inner_reader = idle_reader(102).with(|it| it.pid = 103);
    let tree = [
        waiting_script(),
        idle_reader(COMMAND),
        inner_script,
        inner_reader,
    ];

    let mut rig = Rig::new(POLICY, &tree);
    assert_eq!(rig.order(STOP).after(40).receivers(Signal::TERM), [103]);
}

#[test]
fn signal_all_gives_a_clean_up_no_grace_time() {
    let mut rig = service(Policy {
        forwarding: Forwarding::All,
        ..POLICY
    });
    rig.order(STOP).exit(&[worker(ROOT), process(102, ROOT)]);
    assert_eq!(rig.receivers(Signal::TERM), [102]);
}

#[test]
fn signal_for_the_group_reaches_a_log_reader_together_with_its_script() {
    let mut rig = Rig::new(POLICY, &[command().shell(), worker(COMMAND).log_reader()]);
    rig.machine.handle(Input::Order(STOP), rig.now);
    rig.order(Order::Widen(Signal::TERM));
    assert_eq!(rig.receivers(Signal::TERM), [-COMMAND]);
}

#[test]
fn daemon_of_a_clean_up_is_always_named() {
    for signal in [Signal::TERM, Signal::HUP] {
        let mut rig = service(POLICY);
        rig.order(Order::Forward(signal))
            .exit(&[daemon()])
            .after(20);
        assert!(rig.is_finished());
        assert_eq!(
            rig.machine.last_notice(),
            Some(Notice::LeftRunning(DAEMON.into()))
        );
    }
}

#[test]
fn work_is_waited_for_as_soon_as_a_signal_from_elsewhere_has_killed_the_command() {
    let mut rig = Rig::new(POLICY, &[command(), worker(COMMAND), daemon()]);
    rig.after(0).after(GRACE);

    let end = Input::CommandEnded(killed(Signal::TERM));
    rig.machine.handle(end, rig.now);
    rig.machine.handle(Input::Order(Order::Finish), rig.now);

    assert!(!rig.is_finished());
}

#[test]
fn daemons_are_named_after_a_loss_or_a_failure_or_to_a_person() {
    let named = Some(Notice::LeftRunning(DAEMON.into()));
    assert_eq!(
        service(POLICY)
            .order(Order::Lost)
            .exit(&[daemon()])
            .machine
            .last_notice(),
        named
    );

    for (is_watched, code, notice) in [
        (true, 0, named.clone()),
        (false, 1, named),
        (false, 0, None),
    ] {
        let mut rig = Rig::new(
            Policy {
                is_watched,
                ..POLICY
            },
            &[daemon()],
        );
        rig.machine
            .handle(Input::CommandEnded(Status::Exited(code)), rig.now);
        rig.machine.handle(Input::Order(Order::Finish), rig.now);
        assert_eq!(rig.machine.tick(rig.now).is_some(), notice.is_some());
        assert_eq!(rig.after(0).machine.last_notice(), notice);
    }
}
