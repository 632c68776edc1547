//! Tests on small tables which processes are the work, and what is said about it.

use super::fixtures::{COMMAND, ROOT, command, process, table};
use super::*;

/// Returns the work after one table from before any stop.
fn running(processes: &[Process]) -> Work {
    let mut work = Work::new(COMMAND);
    work.note_daemons(table(processes));
    work
}

/// Returns the work that an ended command has left.
fn left(group: GroupState, processes: &[Process]) -> Work {
    let mut work = Work::new(COMMAND);
    work.set_command(None);
    work.refresh(Table {
        group,
        ..table(processes)
    });
    work
}

fn members(work: &Work) -> Vec<i32> {
    work.living().map(|process| process.pid).collect()
}

fn orphan(pid: i32) -> Process {
    process(pid, ROOT).running("job")
}

fn daemon() -> Process {
    process(200, ROOT).in_session(200).running("daemon")
}

#[test]
fn orphan_is_a_daemon_only_outside_the_groups_of_the_work() {
    let work = running(&[
        command(),
        orphan(101),
        orphan(102).in_group(103),
        process(103, COMMAND).in_group(103),
        process(104, 102).in_session(104),
        daemon(),
        process(201, 200).in_session(201),
    ]);

    assert_eq!(members(&work), [COMMAND, 101, 102, 103, 104]);
}

#[test]
fn orphan_after_a_stop_is_work_unless_it_comes_from_a_daemon() {
    let in_own_group = || orphan(200).in_group(200);
    let new = || orphan(300).in_group(300);

    for (daemon, orphan, is_work) in [
        (daemon(), new().in_session(200).in_group(300), false),
        (daemon(), new().in_session(300), true),
        (in_own_group(), new().in_group(200), false),
        // The work shares its session with this daemon.
        (in_own_group(), new(), true),
    ] {
        let mut work = running(&[command(), daemon.clone()]);
        work.refresh(table(&[command(), daemon, orphan.clone()]));

        assert_eq!(members(&work).contains(&300), is_work, "{orphan:?}");
        assert!(!members(&work).contains(&200), "{orphan:?}");
    }
}

#[test]
fn beside_a_hidden_member_a_daemon_has_only_the_session_that_it_leads() {
    for (state, session, is_work) in [
        (State::Running, 199, false),
        (State::Hidden, 199, true),
        (State::Hidden, 200, false),
    ] {
        let mut tree = vec![
            command(),
            process(101, COMMAND).in_state(state),
            daemon().in_session(session),
        ];
        let mut work = running(&tree);

        tree.push(orphan(300).in_session(session));
        work.refresh(table(&tree));

        let context = format!("{state:?}, {session}");
        assert_eq!(members(&work).contains(&300), is_work, "{context}");
    }
}

#[test]
fn later_process_with_the_id_of_a_daemon_is_work() {
    let mut work = running(&[command(), daemon()]);
    let child = process(200, COMMAND).in_group(7).started_at(1);
    work.refresh(table(&[command(), child]));

    assert_eq!(members(&work), [COMMAND, 200]);
}

#[test]
fn orphan_that_has_got_a_signal_is_no_daemon() {
    let child = |pid, parent| process(pid, parent).in_session(pid);
    let mut work = running(&[command(), child(101, COMMAND), child(102, COMMAND)]);
    work.note_signalled(&[101].into());
    work.note_daemons(table(&[command(), child(101, ROOT), child(102, ROOT)]));

    assert_eq!(members(&work), [COMMAND, 101]);
}

#[test]
fn orphan_of_an_inner_guardian_is_a_daemon_also_after_the_work_adopts_it() {
    let inner_daemon = |parent| process(103, parent).in_session(103).started_at(2);
    let mut work = running(&[
        command(),
        process(101, COMMAND).running(GUARDIAN_NAME),
        inner_daemon(101),
        process(104, 101).in_group(104).started_at(1),
    ]);
    assert_eq!(members(&work), [COMMAND, 101, 104]);

    work.refresh(table(&[command(), inner_daemon(COMMAND)]));
    assert_eq!(members(&work), [COMMAND]);
}

#[test]
fn work_has_ended_when_only_zombies_of_other_parents_are_left() {
    let zombie = |parent| process(101, parent).in_state(State::Zombie);

    for (group, processes, has_ended) in [
        (GroupState::Empty, vec![], true),
        (GroupState::Exists, vec![zombie(7)], true),
        (GroupState::Exists, vec![zombie(ROOT)], false),
        (GroupState::Exists, vec![process(101, 7)], false),
        (GroupState::Exists, vec![], false),
        (GroupState::Protected, vec![], false),
    ] {
        let work = left(group, &processes);
        assert_eq!(work.has_ended(), has_ended, "{group:?}, {processes:?}");
    }
}

#[test]
fn work_is_suspended_only_if_all_of_it_is_seen_to_be_stopped() {
    let stopped = || orphan(101).in_state(State::Stopped);

    for (group, processes, is_suspended) in [
        (GroupState::Exists, vec![stopped()], true),
        (GroupState::Exists, vec![stopped(), orphan(102)], false),
        (GroupState::Exists, vec![stopped().in_group(101)], false),
        (GroupState::Empty, vec![], false),
    ] {
        let work = left(group, &processes);
        assert_eq!(work.is_suspended(), is_suspended, "{processes:?}");
    }
}

#[test]
fn work_is_out_of_reach_only_if_all_that_is_left_is_protected() {
    let protected = || orphan(101).protected();

    for (group, processes, expected) in [
        (GroupState::Protected, vec![protected()], true),
        (GroupState::Protected, vec![], true),
        (GroupState::Protected, vec![orphan(101).in_group(7)], false),
        (GroupState::Exists, vec![protected(), orphan(102)], false),
        (GroupState::Exists, vec![protected().in_group(7)], false),
        (GroupState::Empty, vec![], false),
    ] {
        let work = left(group, &processes);
        assert_eq!(work.is_out_of_reach(), expected, "{group:?}, {processes:?}");
    }
}

#[test]
fn group_is_named_where_the_table_may_lack_its_processes() {
    let seen = left(GroupState::Exists, &[orphan(101)]);
    assert_eq!(seen.names().unwrap(), "process 101 (job)");
    assert_eq!(
        seen.names_with_group().unwrap(),
        "process 101 (job), and process group 100"
    );

    let unseen = left(GroupState::Exists, &[]);
    assert_eq!(unseen.names().unwrap(), "process group 100");

    let ended = left(GroupState::Empty, &[]);
    assert_eq!(ended.names(), None);
    assert_eq!(ended.names_with_group(), None);
}

#[test]
fn kill_command_names_a_group_only_if_the_work_has_made_it() {
    for (group, processes, targets) in [
        (GroupState::Exists, vec![], "-100"),
        (GroupState::Exists, vec![orphan(101)], "-100"),
        (GroupState::Empty, vec![orphan(101).in_group(101)], "-101"),
        (GroupState::Empty, vec![orphan(101).in_group(7)], "101"),
    ] {
        let expected = format!("kill -s KILL -- {targets}");
        assert_eq!(left(group, &processes).kill_command(), expected);
    }
}
