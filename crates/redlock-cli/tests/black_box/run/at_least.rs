//! Tests of `redlock run --at-least`.

use std::fs;
use std::process::Command;

use redlock_tests::harness::{Relay, unique};

use crate::support::{Files, Finished, Running, is_anywhere, run, run_script, shared};

const SPAN: &[&str] = &["--at-least", "10m"];

/// A command that exits with 126 or 127 has run, and may have done a part of its work.
#[test]
fn resource_stays_locked_whatever_the_exit_code() {
    let (nodes, urls) = shared(1);
    for code in [0, 126, 127] {
        let (resource, script) = (unique("cli:at-least"), format!("echo ran; exit {code}"));
        let run = || Finished::of(&mut run_script(&urls, &resource, SPAN, &script));
        let (first, second) = (run(), run());
        assert_eq!((first.code, first.stdout.as_str()), (code, "ran\n"));
        assert_eq!((second.code, second.stdout.as_str()), (75, ""));
        nodes[0].del(&resource);
    }
}

#[test]
fn command_that_cannot_start_leaves_the_resource_free() {
    let ((nodes, urls), files) = (shared(3), Files::new());
    // Another process writes the files. A child of another test could inherit them from this one, and exec refuses a
    // file that is open for writing.
    let script = "echo \"#!$PWD/missing\" | tee not-executable >no-interpreter && chmod +x no-interpreter";
    assert!(Command::new("sh").args(["-c", script]).current_dir(files.path("")).status().unwrap().success());
    for (name, code) in [("missing", 127), ("not-executable", 126), ("no-interpreter", 127)] {
        let resource = unique("cli:not-started");
        let finished = Finished::of(run(&urls, &resource, SPAN).arg(files.path(name)));
        assert_eq!(finished.code, code, "{finished:?}");
        assert!(!is_anywhere(&resource, &nodes), "{name}");
    }
}

#[test]
fn command_inherits_no_further_descriptor() {
    let ((nodes, urls), resource) = (shared(1), unique("cli:descriptors"));
    let [without, with] =
        [&[], SPAN].map(|options| Finished::of(&mut run_script(&urls, &resource, options, "ls /dev/fd")));
    assert_eq!((with.code, with.stdout), (0, without.stdout));
    nodes[0].del(&resource);
}

#[test]
fn span_that_is_not_confirmed_is_reported() {
    let ((nodes, _), resource, files) = (shared(1), unique("cli:unconfirmed"), Files::new());
    let relay = Relay::start(nodes[0].address());
    let script =
        format!("echo ran >{}; while [ ! -e {} ]; do sleep 0.02; done", files.text("ran"), files.text("go"));
    let options = [SPAN, &["--timeout", "1s", "--wait", "1m"]].concat();
    let mut running = Running::start(&mut run_script(&[relay.url()], &resource, &options, &script));
    files.await_line("ran");
    relay.refuse(true);
    relay.reset_all();
    fs::write(files.path("go"), "").unwrap();
    let finished = running.finish();
    assert_eq!(finished.code, 0, "{finished:?}");
    assert!(finished.stderr.contains("may be free before --at-least is over"), "{finished:?}");
    nodes[0].del(&resource);
}
