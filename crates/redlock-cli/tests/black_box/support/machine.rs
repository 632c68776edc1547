//! What this machine can run, and its processes.

use std::fs::{self, File};
use std::io::Write as _;
use std::process::{Command, Stdio};
use std::{env, thread};

/// Returns whether a shell command succeeds. If not, the test is reported as not run.
pub(crate) fn can_run(line: &str) -> bool {
    let output = Command::new("sh").args(["-c", line]).stdin(Stdio::null()).output().unwrap();
    if !output.status.success() {
        report_not_run(&format!("`{line}` fails"));
    }
    output.status.success()
}

/// Reports that the test, or a part of it, is not run, as `may_own_servers` does.
pub(crate) fn report_not_run(reason: &str) {
    let line = format!("{} ({reason})\n", thread::current().name().unwrap());
    eprint!("not run: {line}");
    if let Some(path) = env::var_os("REDLOCK_SKIPPED_FILE") {
        let mut file = File::options().create(true).append(true).open(path).unwrap();
        file.write_all(line.as_bytes()).unwrap();
    }
}

/// Returns the children of a process, zombies included. All ids are those of the test's namespace.
pub(crate) fn children(parent: i32) -> Vec<i32> {
    let child = |entry: fs::DirEntry| {
        let status = fs::read_to_string(entry.path().join("status")).ok()?;
        entry.file_name().to_str()?.parse().ok().filter(|_| status.contains(&format!("\nPPid:\t{parent}\n")))
    };
    fs::read_dir("/proc").unwrap().flatten().filter_map(child).collect()
}

#[track_caller]
pub(crate) fn only_child(parent: i32) -> i32 {
    let children = children(parent);
    assert_eq!(children.len(), 1, "{children:?}");
    children[0]
}
