//! The table for users of `flock`. Both commands of each row run, and must do the same.

use std::thread;

use redlock_tests::harness::{HANG_LIMIT, wait_until};
use redlock_tests::manual::table;

use super::Site;
use crate::support::{Running, ms};

/// Returns the line for `flock` and the line for `redlock` of each row that has these words.
fn rows(words: &str) -> Vec<[String; 2]> {
    let page = include_str!("../../../../../../docs/reference/migrating.md");
    let rows = table(page.split_once("## From flock").unwrap().1).split_off(1);

    let rows: Vec<_> = rows
        .into_iter()
        .filter(|row| row[0].contains(words))
        .collect();
    assert!(!rows.is_empty(), "{words}");
    rows.into_iter()
        .map(|row| row.try_into().unwrap())
        .collect()
}

/// Takes both locks, and holds them until the file `holder.waits` is removed.
fn hold_both_locks(site: &Site) -> Running {
    site.install_step("holder");
    site.install_step("job");
    site.write("steps", "");
    site.write("holder.waits", "");

    let holder = site.spawn("flock job.lock redlock run --resource lock:job -- holder");
    wait_until("the holder runs", HANG_LIMIT, || site.steps() == "holder");
    holder
}

#[test]
fn both_commands_wait_for_the_holder_unless_flock_has_nonblock() {
    let Some(site) = Site::start() else { return };

    for lines in rows("flock") {
        let mut holder = hold_both_locks(&site);
        let mut commands = lines.each_ref().map(|line| site.spawn(line));

        let is_waiting = !lines[0].contains("--nonblock");
        if is_waiting {
            thread::sleep(ms(500));
            assert!(commands.iter_mut().all(Running::is_running), "{lines:?}");
        } else {
            assert_eq!(commands.each_mut().map(|it| it.finish().code), [1, 75]);
        }
        assert_eq!(site.steps(), "holder");

        site.remove("holder.waits");
        holder.finish().succeeded();
        if !is_waiting {
            commands = lines.each_ref().map(|line| site.spawn(line));
        }
        assert_eq!(commands.each_mut().map(|it| it.finish().code), [0, 0]);
        assert_eq!(site.steps(), "holder job job", "{lines:?}");
    }
}

#[test]
#[ignore = "slow"]
fn both_commands_give_up_after_the_timeout_of_flock() {
    let Some(site) = Site::start() else { return };
    let mut holder = hold_both_locks(&site);

    for lines in rows("--timeout 10") {
        for (line, code) in lines.iter().zip([1, 75]) {
            let finished = site.run(line);
            assert_eq!(finished.code, code, "{line}: {finished:?}");
            assert!(finished.taken > ms(9_000), "{line}: {finished:?}");
        }
    }
    assert_eq!(site.steps(), "holder");

    site.remove("holder.waits");
    holder.finish().succeeded();
}

#[test]
fn script_locks_itself() {
    let Some(site) = Site::start() else { return };
    let page = include_str!("../../../../../../docs/reference/migrating.md");
    let is_the_line = |line: &&str| line.contains("exec redlock run");
    let line = page.lines().find(is_the_line).unwrap();
    site.install("locked", &format!("#!/bin/sh\n{line}\n\"$@\"\n"));
    let run = || site.spawn("./locked job").finish().code;

    let mut holder = hold_both_locks(&site);
    assert_eq!((run(), &*site.steps()), (75, "holder"));

    site.remove("holder.waits");
    holder.finish().succeeded();
    assert_eq!((run(), &*site.steps()), (0, "holder job"));
}
