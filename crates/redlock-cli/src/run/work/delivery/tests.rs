//! Tests each rule of delivery on a small table.

use super::*;
use crate::run::work::GUARDIAN_NAME;
use crate::run::work::fixtures::{COMMAND, NONE, ROOT, command, ids, process, table};
use crate::run::work::table::{GroupState, State, Table};

/// The time of the signal, and its clock tick.
const NOW: Duration = Duration::from_secs(5);
const TICK: u64 = 500;

const SPARING: [Scope; 2] = [Scope::Main, Scope::Program];

/// A signal that has been sent.
struct Case {
    work: Work,
    delivery: Delivery,
    first: Vec<i32>,
}

impl Case {
    fn new(signal: Signal, scope: Scope, processes: &[Process]) -> Self {
        let mut work = Work::new(COMMAND);
        show(&mut work, processes);
        Self::begin(Delivery::new(signal, scope), work)
    }

    fn begin(delivery: Delivery, mut work: Work) -> Self {
        let mut delivery = delivery.without_clean_up(&work, NOW);
        let first = ids(&delivery.begin(&mut work, NOW).targets);
        Self {
            work,
            delivery,
            first,
        }
    }

    /// Returns the receivers in a later table.
    fn then(&mut self, processes: &[Process]) -> Vec<i32> {
        show(&mut self.work, processes);
        self.delivery.note_origins(&self.work, NOW);
        ids(&self.delivery.follow_up(&mut self.work, true).targets)
    }

    /// Returns the daemons after two tables with these processes.
    fn daemons(&mut self, processes: &[Process]) -> Vec<i32> {
        self.then(processes);
        self.then(processes);
        Vec::from_iter(self.delivery.new_daemons(&self.work))
    }

    fn widen(&mut self) -> Vec<i32> {
        ids(&self.delivery.widen(&mut self.work).targets)
    }
}

fn show(work: &mut Work, processes: &[Process]) {
    if processes.iter().all(|process| process.pid != COMMAND) {
        work.set_command(None);
    }
    work.refresh(table(processes));
}

fn term(scope: Scope, processes: &[Process]) -> Case {
    Case::new(Signal::TERM, scope, processes)
}

/// Returns a process that has started after the signal.
fn new(pid: i32, parent: i32) -> Process {
    process(pid, parent).started_at(TICK)
}

fn script() -> Process {
    command().shell().trapping()
}

#[test]
fn each_scope_has_its_first_receivers() {
    let tree = [
        script(),
        process(101, COMMAND),
        process(102, 101),
        process(103, COMMAND).in_group(103),
    ];
    assert_eq!(term(Scope::Main, &tree).first, [COMMAND]);
    assert_eq!(term(Scope::Program, &tree).first, [COMMAND, 101, 103]);
    assert_eq!(term(Scope::Group, &tree).first, [-COMMAND]);
    assert_eq!(term(Scope::All, &tree).first, [-COMMAND, -103]);
    assert_eq!(
        Case::new(Signal::USR1, Scope::Program, &tree).first,
        [COMMAND, 101]
    );
}

#[test]
fn orphan_belongs_to_a_script_and_not_to_a_program() {
    let orphan = || process(101, ROOT);
    assert_eq!(
        term(Scope::Program, &[script(), orphan()]).first,
        [-COMMAND]
    );
    assert_eq!(term(Scope::Group, &[command(), orphan()]).first, [-COMMAND]);
    assert_eq!(term(Scope::Program, &[orphan()]).first, [101]);
    assert_eq!(term(Scope::Main, &[orphan()]).first, [-COMMAND]);

    let mut case = term(Scope::Program, &[command(), orphan()]);
    assert_eq!(case.first, [COMMAND]);
    assert_eq!(case.then(&[command(), orphan()]), NONE);
}

#[test]
fn group_of_a_shell_or_a_hidden_command_gets_the_signal_except_with_main() {
    for command in [[script()], [command().in_state(State::Hidden)]] {
        assert_eq!(term(Scope::Program, &command).first, [-COMMAND]);
        assert_eq!(term(Scope::Main, &command).first, [COMMAND]);
    }
    assert_eq!(term(Scope::Program, &[command()]).first, [COMMAND]);
}

#[test]
fn group_of_a_hidden_command_gets_the_signal_also_if_other_members_are_seen() {
    let tree = [command().in_state(State::Hidden), process(101, ROOT)];
    assert_eq!(term(Scope::Program, &tree).first, [-COMMAND]);
}

#[test]
fn hidden_worker_brings_no_further_signal_to_its_group() {
    let worker = |parent| process(101, parent).in_state(State::Hidden);
    let mut case = term(Scope::Program, &[command(), worker(COMMAND)]);
    assert_eq!(case.first, [COMMAND]);
    assert_eq!(case.then(&[command(), worker(ROOT)]), [101]);
}

#[test]
fn group_that_the_work_has_only_joined_gets_no_signal() {
    let tree = [command(), process(101, COMMAND).in_group(7)];
    assert_eq!(term(Scope::All, &tree).first, [-COMMAND, 101]);
}

#[test]
fn what_the_command_leaves_gets_the_signal_once() {
    let left = [process(101, ROOT), process(102, 101)];
    for (scope, receiver) in [(Scope::Main, -COMMAND), (Scope::Program, 101)] {
        let mut case = term(
            scope,
            &[
                command().trapping(),
                process(101, COMMAND),
                process(102, 101),
            ],
        );
        assert_eq!(case.then(&left), [receiver]);
        assert_eq!(case.then(&left), NONE);
    }
}

#[test]
fn signal_for_the_group_reaches_an_orphan_with_the_children_in_its_group() {
    let step = |parent| process(101, parent).in_group(101);
    let child = |pid, group| process(pid, 101).in_group(group);
    let mut case = term(Scope::Group, &[command(), step(COMMAND)]);

    let left = [step(ROOT), child(102, 101), child(103, 103)];
    assert_eq!(case.then(&left), [-101]);
}

#[test]
fn main_reaches_no_orphan_while_the_command_runs() {
    let mut case = term(Scope::Main, &[script(), process(101, COMMAND)]);
    assert_eq!(case.then(&[script(), process(101, ROOT)]), NONE);
}

#[test]
fn process_that_replaces_the_command_gets_the_signal_and_is_no_daemon() {
    let mut case = term(Scope::Main, &[script()]);
    case.work.set_command(Some(101));
    case.work.refresh(table(&[process(101, ROOT)
        .started_at(TICK)
        .in_session(101)]));
    assert!(case.delivery.new_daemons(&case.work).is_empty());
    assert_eq!(
        ids(&case.delivery.follow_up(&mut case.work, false).targets),
        [101]
    );
}

#[test]
fn last_stage_of_a_pipeline_gets_the_signal_before_the_first() {
    let producer = [process(101, COMMAND), process(104, 101)];
    let consumer = [process(102, COMMAND).shell(), process(103, 102)];
    let tree = [&[script()][..], &producer, &consumer].concat();
    assert_eq!(term(Scope::Program, &tree).first, [COMMAND, 102, 103, 101]);
}

#[test]
fn only_what_a_handler_may_have_started_is_spared() {
    let orphan = |tick| process(101, ROOT).in_group(7).started_at(tick);
    for scope in SPARING {
        let handler = || command().trapping();
        assert_eq!(term(scope, &[handler()]).then(&[orphan(TICK)]), NONE);
        assert_eq!(term(scope, &[handler()]).then(&[orphan(TICK - 1)]), [101]);
        assert_eq!(term(scope, &[command()]).then(&[orphan(TICK)]), [101]);
        assert_eq!(
            term(scope, &[handler(), orphan(TICK)]).then(&[orphan(TICK)]),
            [101]
        );
    }
}

#[test]
fn child_that_a_worker_has_started_before_its_own_signal_is_no_clean_up() {
    let child = |parent| process(102, parent).started_at(TICK);
    let mut case = term(
        Scope::Program,
        &[command().trapping(), process(101, COMMAND)],
    );
    assert_eq!(case.then(&[process(101, ROOT), child(101)]), [101]);
    assert_eq!(case.then(&[child(ROOT)]), [102]);
}

#[test]
fn daemon_of_a_clean_up_is_a_new_orphan_in_a_new_session() {
    let mut case = term(Scope::Main, &[script(), process(101, COMMAND)]);
    let daemons = case.daemons(&[
        script(),
        process(101, ROOT).in_session(101),
        new(102, ROOT).in_group(102),
        new(103, COMMAND).in_session(103),
        new(104, ROOT).in_session(103),
        new(105, ROOT).in_session(105),
        new(107, ROOT).in_session(106),
        new(108, 105).in_session(105),
        new(109, 105),
    ]);
    assert_eq!(daemons, [105, 107, 108]);
}

#[test]
fn child_of_a_launcher_is_a_daemon_but_a_worker_and_its_session_are_not() {
    let mut case = term(Scope::Main, &[script()]);
    case.then(&[
        script(),
        new(101, COMMAND),
        new(102, 101).in_session(102),
        new(103, COMMAND).in_session(103),
        new(104, COMMAND).in_session(104),
        new(105, 104).in_session(104),
    ]);

    let left = [
        new(102, ROOT).in_session(102),
        new(103, ROOT).in_session(103),
        new(105, ROOT).in_session(104),
    ];
    assert_eq!(case.daemons(&left), [102]);
}

#[test]
fn orphan_is_a_worker_if_an_earlier_process_can_have_been_its_parent() {
    let orphan = || new(101, ROOT).in_session(101);
    let parent = || script().with(|it| it.stack = 7);
    for (orphan, daemons) in [
        (orphan(), &[][..]),
        (orphan().fork_of(7), &[]),
        (orphan().fork_of(8), &[101]),
        (orphan().started_at(TICK + 1), &[101]),
    ] {
        let mut case = term(Scope::Main, &[parent()]);
        // The parent has ended while this table was read.
        case.then(&[parent(), orphan.clone()]);
        assert_eq!(case.daemons(&[orphan]), daemons);
    }
}

#[test]
fn child_of_a_clean_up_that_has_got_the_signal_is_no_daemon() {
    for scope in SPARING {
        let mut case = term(scope, &[script()]);
        case.delivery.stop_sparing();
        assert_eq!(case.then(&[new(101, ROOT)]), NONE);
        assert_eq!(case.then(&[new(101, ROOT)]).len(), 1);

        case.then(&[new(101, ROOT), new(102, 101).in_session(102)]);
        assert_eq!(case.daemons(&[new(102, ROOT).in_session(102)]), NONE);
    }
}

#[test]
fn launcher_can_start_between_a_key_and_the_first_table() {
    for (started, daemons) in [(TICK - 20, &[102][..]), (TICK - 21, &[])] {
        let parent = || process(101, COMMAND).started_at(started);
        let mut work = Work::new(COMMAND);
        show(&mut work, &[script(), parent()]);
        let typed = Delivery::new(Signal::INT, Scope::All).without_group(&work);
        let mut case = Case::begin(typed, work);

        case.then(&[script(), parent(), new(102, 101)]);
        assert_eq!(case.daemons(&[new(102, ROOT).in_session(102)]), daemons);
    }
}

#[test]
fn consumer_gets_the_signal_before_its_producer() {
    let tree = |producer| {
        [
            producer,
            process(101, COMMAND).consumer(),
            process(102, 101),
        ]
    };
    for (signal, producer, receivers) in [
        (Signal::TERM, script(), &[101, COMMAND][..]),
        (Signal::TERM, command().trapping(), &[101, COMMAND]),
        (Signal::HUP, command(), &[101, COMMAND]),
        (Signal::HUP, command().trapping(), &[COMMAND]),
        (Signal::WINCH, command(), &[COMMAND]),
    ] {
        let case = Case::new(signal, Scope::Program, &tree(producer));
        assert_eq!(case.first, receivers, "{signal:?}");
    }
}

#[test]
fn reader_of_a_log_is_spared_with_its_children() {
    let tree = [
        script(),
        process(101, COMMAND).shell().log_reader(),
        process(102, 101),
    ];
    for scope in SPARING {
        let mut case = term(scope, &tree);
        assert_eq!(case.first, [COMMAND]);
        assert_eq!(term(scope, &tree).widen(), [101, 102]);

        assert_eq!(case.then(&[process(102, ROOT)]), NONE);
        assert_eq!(case.delivery.names_without_signal(&case.work), None);
    }
    assert_eq!(term(Scope::All, &tree).first, [-COMMAND]);
}

#[test]
fn reader_of_one_step_is_not_spared() {
    for scope in SPARING {
        let reader = |parent| process(102, parent).in_group(7).log_reader();
        let mut case = term(scope, &[script(), process(101, COMMAND), reader(101)]);
        assert_eq!(case.then(&[reader(ROOT)]), [102]);
    }
}

#[test]
fn widened_signal_reaches_the_earlier_members_of_the_group_once() {
    for scope in SPARING {
        let mut tree = vec![
            command(),
            process(101, COMMAND),
            process(102, COMMAND).in_group(102),
        ];
        let mut case = term(scope, &tree);
        tree.push(process(103, COMMAND));
        case.then(&tree);
        assert_eq!(case.widen(), [101]);
        assert_eq!(case.widen(), NONE);
    }
}

#[test]
fn process_with_a_widened_signal_gets_no_second_one_with_its_script() {
    let shell = |parent| process(101, parent).shell().in_group(101);
    let step = || process(102, 101);
    let mut case = term(Scope::Program, &[command(), shell(COMMAND), step()]);
    assert_eq!(case.widen(), [102]);

    assert_eq!(case.then(&[shell(ROOT), step()]), [-101]);
}

#[test]
fn processes_without_the_signal_are_named_unless_it_was_for_all() {
    let tree = [
        command(),
        process(101, COMMAND).in_group(101).running("task"),
    ];
    for (scope, names) in [
        (Scope::Program, Some("process 101 (task)")),
        (Scope::All, None),
    ] {
        let mut case = term(scope, &[command()]);
        case.then(&tree);
        assert_eq!(
            case.delivery.names_without_signal(&case.work).as_deref(),
            names
        );
    }
}

#[test]
fn what_a_known_wrapper_signals_is_left_out() {
    let tree = |wrapper| [wrapper, process(101, COMMAND), process(102, 101)];
    let timeout = || command().trapping().running("timeout 1h job");
    assert_eq!(term(Scope::All, &tree(timeout())).first, [COMMAND]);
    assert_eq!(
        term(Scope::All, &tree(timeout().protected())).first,
        [-COMMAND]
    );
    assert_eq!(
        term(Scope::All, &tree(command().running("tini job"))).first,
        [COMMAND, 102]
    );

    let left = [process(103, ROOT)];
    assert_eq!(term(Scope::Program, &tree(timeout())).then(&left), NONE);
    assert_eq!(term(Scope::Main, &tree(timeout())).then(&left), [-COMMAND]);
}

#[test]
fn protected_wrapper_forwards_the_signal_that_the_terminal_has_sent() {
    let wrapper = command().running("tini job").protected();
    let mut work = Work::new(COMMAND);
    show(&mut work, &[wrapper, process(101, COMMAND).in_group(101)]);

    let mut delivery = Delivery::new(Signal::INT, Scope::All).without_group(&work);
    let batch = delivery.begin(&mut work, NOW);

    assert_eq!(batch.targets, []);
    assert_eq!(batch.protected, None);
}

#[test]
fn wrapper_below_a_service_is_not_presumed_to_forward_the_signal() {
    for (parent, gets_it) in [("nice sudo job", true), ("service", false)] {
        let tree = |wakeups| {
            let shell = process(102, 101).shell().trapping().running("sh job");
            [
                command().running(parent),
                process(101, COMMAND).running("sudo job"),
                shell.with(|it| it.wakeups = wakeups),
                process(103, 102),
            ]
        };

        let receivers = term(Scope::Program, &tree(0)).then(&tree(1));
        assert_eq!(receivers.contains(&103), gets_it, "{parent}");
    }
}

#[test]
fn wrapper_that_may_lack_the_signal_is_not_relied_on() {
    let tree = [
        command(),
        process(101, COMMAND).running("tini job"),
        process(102, 101),
    ];
    assert_eq!(
        term(Scope::Program, &tree).then(&[process(102, ROOT)]),
        [102]
    );
}

#[test]
fn child_of_a_wrapper_that_ignores_or_blocks_the_signal_gets_it() {
    let child = |line| process(101, COMMAND).running(line);
    let wrapper = || command().running("time job");
    assert_eq!(
        term(Scope::Program, &[wrapper(), child("job")]).first,
        [COMMAND]
    );

    let ignoring = || wrapper().with(|it| it.ignored = u64::MAX);
    assert_eq!(
        term(Scope::Program, &[ignoring(), child("job")]).first,
        [COMMAND, 101]
    );
    assert_eq!(
        term(Scope::Program, &[ignoring(), child("time job")]).first,
        [COMMAND]
    );

    for (scope, held, line, receivers) in [
        (Scope::Program, u64::MAX, "job", &[101][..]),
        (Scope::Program, u64::MAX, "task", &[]),
        (Scope::Program, 0, "job", &[]),
        (Scope::Main, u64::MAX, "job", &[]),
    ] {
        let tree = [wrapper().with(|it| it.held = held), child(line)];
        assert_eq!(
            term(scope, &tree).then(&tree),
            receivers,
            "{scope:?}, {held}, {line}"
        );
    }
}

#[test]
fn command_of_a_script_gets_the_signal_that_a_program_has_forwarded() {
    let shell = || process(101, COMMAND).shell().running("sh job");
    let trapping = || shell().trapping();
    let waiting = || trapping().with(|it| it.is_waiting = true);
    let woken = |shell: Process| shell.with(|it| it.wakeups += 1);

    for (line, signal, before, after, gets_it) in [
        ("tini job", Signal::TERM, trapping(), trapping(), true),
        (
            "tini job",
            Signal::TERM,
            shell().with(|it| it.ignored = u64::MAX),
            shell(),
            true,
        ),
        ("tini job", Signal::TERM, shell(), shell(), false),
        ("sudo job", Signal::HUP, trapping(), woken(trapping()), true),
        ("sudo job", Signal::TERM, trapping(), trapping(), false),
        ("npm start", Signal::TERM, waiting(), woken(waiting()), true),
        ("npm start", Signal::HUP, waiting(), woken(waiting()), false),
        ("npm start", Signal::TERM, waiting(), waiting(), false),
        (
            "npm start",
            Signal::TERM,
            trapping(),
            woken(waiting()),
            false,
        ),
        (
            "npm start",
            Signal::TERM,
            waiting(),
            woken(trapping()),
            false,
        ),
    ] {
        let context = format!("{line}, {signal:?}, {before:?}, {after:?}");
        let tree = |shell| [command().running(line), shell, process(102, 101)];
        let receivers = Case::new(signal, Scope::Program, &tree(before)).then(&tree(after));
        assert_eq!(receivers.contains(&102), gets_it, "{context}");
    }

    // The end of one of its commands wakes a shell too.
    let mut case = term(
        Scope::Program,
        &[command(), waiting(), process(102, 101), process(103, 101)],
    );
    assert_eq!(
        case.then(&[command(), woken(waiting()), process(102, 101)]),
        NONE
    );
}

#[test]
fn what_an_inner_guardian_signals_is_left_out() {
    let tree = [
        command().running(GUARDIAN_NAME),
        process(101, COMMAND).shell(),
        process(102, 101),
        process(103, 102),
    ];
    assert_eq!(term(Scope::All, &tree).first, [COMMAND, 103]);
    assert_eq!(Case::new(Signal::CONT, Scope::All, &tree).first, [-COMMAND]);

    let later = [tree[0].clone(), process(103, ROOT)];
    assert_eq!(term(Scope::Program, &tree).then(&later), NONE);
}

#[test]
fn sigkill_goes_to_the_group_whatever_the_table_shows() {
    assert_eq!(Case::new(Signal::KILL, Scope::All, &[]).first, [-COMMAND]);
}

#[test]
fn group_that_the_table_does_not_show_gets_the_signal_once() {
    for scope in [Scope::Main, Scope::Program, Scope::Group, Scope::All] {
        for (group, targets, protected) in [
            (GroupState::Exists, &[-COMMAND][..], None),
            (
                GroupState::Protected,
                &[-COMMAND],
                Some("process group 100"),
            ),
            (GroupState::Empty, &[], None),
        ] {
            let mut work = Work::new(COMMAND);
            work.set_command(None);
            work.refresh(Table {
                group,
                ..Table::default()
            });

            let mut delivery = Delivery::new(Signal::TERM, scope);
            let batch = delivery.begin(&mut work, NOW);
            assert_eq!(ids(&batch.targets), targets, "{scope:?}, {group:?}");
            assert_eq!(batch.protected.as_deref(), protected);
            assert_eq!(delivery.follow_up(&mut work, true).targets, []);
        }
    }
}
