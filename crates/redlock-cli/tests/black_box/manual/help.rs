//! The help of `redlock run`, and its man page.

use std::fs;
use std::os::unix::fs::symlink;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, Stdio};

use redlock_tests::harness::own_servers;
use rustix::process::{Pid, Signal, kill_process_group};

use crate::support::{DEFAULT_SIGNALS, Files, Finished, Running, redlock};

/// Returns what the program prints without a terminal, which is 100 columns wide.
fn print(words: &[&str]) -> String {
    Finished::of(redlock().args(words).env_remove("COLUMNS")).succeeded()
}

/// Returns the lines of each example, without their indentation.
fn examples(help: &str) -> Vec<Vec<&str>> {
    help.split("\n\n")
        .filter(|paragraph| paragraph.starts_with("Example"))
        .map(|example| example.lines().skip(1).map(str::trim).collect())
        .collect()
}

/// Only the address of the server and the folder of the programs are changed.
#[test]
fn examples_run_as_printed() {
    let Some(nodes) = own_servers(1) else { return };
    let files = Files::new();
    symlink(env!("CARGO_BIN_EXE_redlock"), files.path("redlock")).unwrap();
    symlink("/bin/echo", files.path("report")).unwrap();

    let run = |script: &str| {
        let script = script
            .replace("redis://127.0.0.1:6379", &nodes[0].url())
            .replace("redis://redis-a:6379", &nodes[0].url())
            .replace("/usr/local/bin", &files.text(""));
        let mut shell = Command::new("/bin/sh");
        shell.args(["-ac", &script]).env_clear();
        Finished::of(shell.stdout(Stdio::piped()).stderr(Stdio::piped()))
    };

    let (short, long) = (print(&["run", "-h"]), print(&["run", "--help"]));
    assert_eq!(examples(&short), examples(&long));
    let [by_hand, crontab] = examples(&short).try_into().unwrap();

    let typed = format!("PATH=/usr/local/bin:/usr/bin:/bin\n{}", by_hand.join("\n"));
    assert_eq!(run(&typed).succeeded(), "hello\n");

    // cron has no `/usr/local/bin` in its path, unless the crontab says so.
    let (job, variables) = crontab.split_last().unwrap();
    let command = job.splitn(6, ' ').last().unwrap();
    let script = format!("PATH=/usr/bin:/bin\n{}\n{command}", variables.join("\n"));
    assert_eq!(run(&script).succeeded(), "\n");

    let second_machine = run(&script);
    assert_eq!((second_machine.code, &*second_machine.stderr), (75, ""));
}

#[test]
fn cancelled_examples_start_no_further_step() {
    let help = print(&["run", "--help"]);
    let shell = help.lines().find(|line| line.contains("./upload")).unwrap();
    let one_command = format!("exec redlock run --timeout 60s --resource r -- {shell}");

    let help = print(&["acquire", "--help"]);
    let [lines] = examples(&help).try_into().unwrap();
    let with_ticket = lines
        .join("\n")
        .replace("--resource", "--timeout 60s --resource")
        .replacen("...", "./upload", 1)
        .replacen("...", "./switch", 1);

    for script in [one_command, with_ticket] {
        for signal in [Signal::INT, Signal::TERM] {
            let Some(nodes) = own_servers(1) else { return };
            let files = Files::new();
            symlink(env!("CARGO_BIN_EXE_redlock"), files.path("redlock")).unwrap();

            let upload = "trap 'exit 0' INT TERM; echo >runs; while :; do sleep 0.02; done 2>&-";
            for (name, step) in [("upload", upload), ("switch", "echo >switched")] {
                // A file that this process has written may still be open in a child of another
                // test, and fail to start.
                fs::write(files.path("step"), format!("#!/bin/sh\n{step}\n")).unwrap();
                let mut install = Command::new("install");
                Finished::of(install.args(["step", name]).current_dir(&files)).succeeded();
            }

            let mut runner = Command::new("env");
            runner.args([
                DEFAULT_SIGNALS,
                "bash",
                "-c",
                &format!("PATH=.:$PATH\n{script}"),
            ]);
            runner.env("REDLOCK_NODES", nodes[0].url());
            runner.current_dir(&files).stdin(Stdio::null());
            let mut job = Running::start(runner.process_group(0));
            files.await_line("runs");

            kill_process_group(Pid::from_raw(job.pid()).unwrap(), signal).unwrap();
            assert_ne!(job.finish().code, 0, "{script}");
            assert!(!files.path("switched").exists(), "{script}");
        }
    }
}

/// `man` takes the next paragraph for a missing title.
#[test]
fn man_page_has_examples_and_no_section_without_a_title() {
    let roff = print(&["man", "run"]);

    assert!(roff.contains("\n.SH EXAMPLE"), "{roff}");
    assert!(!roff.contains("\n.SH \n"), "{roff}");
}
