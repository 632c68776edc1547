//! What this machine can run, and its processes.

use std::fs;
use std::process::{Command, Stdio};

use redlock_tests::harness::{HANG_LIMIT, report_not_run, wait_until};

/// Returns whether a shell command succeeds. If not, the test is reported as not run.
pub(crate) fn can_run(line: &str) -> bool {
    let output = Command::new("sh")
        .args(["-c", line])
        .stdin(Stdio::null())
        .output()
        .unwrap();
    if !output.status.success() {
        report_not_run(&format!("`{line}` fails"));
    }
    output.status.success()
}

/// Returns the children of a process, zombies included. All ids are those of the test's namespace.
pub(crate) fn children(parent: i32) -> Vec<i32> {
    let child = |entry: fs::DirEntry| {
        let status = fs::read_to_string(entry.path().join("status")).ok()?;
        entry
            .file_name()
            .to_str()?
            .parse()
            .ok()
            .filter(|_| status.contains(&format!("\nPPid:\t{parent}\n")))
    };
    fs::read_dir("/proc")
        .unwrap()
        .flatten()
        .filter_map(child)
        .collect()
}

#[track_caller]
pub(crate) fn only_child(parent: i32) -> i32 {
    let children = children(parent);
    assert_eq!(children.len(), 1, "{children:?}");
    children[0]
}

/// Waits until `redlock` has a child with this name, and returns its id.
#[track_caller]
pub(crate) fn await_helper(redlock: i32, name: &str) -> i32 {
    let has_name = |pid: &i32| {
        fs::read_to_string(format!("/proc/{pid}/comm")).is_ok_and(|it| it.trim() == name)
    };
    let mut found = None;
    wait_until(name, HANG_LIMIT, || {
        found = children(redlock).into_iter().find(has_name);
        found.is_some()
    });
    found.unwrap()
}
