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

/// Returns the words of a text in lower case, without markup and punctuation.
fn words(text: &str) -> String {
    let words = text.split(|letter: char| !letter.is_alphanumeric());
    let words: Vec<_> = words.filter(|word| !word.is_empty()).collect();
    words.join(" ").to_lowercase()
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

#[test]
fn help_begins_with_the_usage_and_an_example_and_timeout_points_to_wait() {
    for flag in ["-h", "--help"] {
        let help = print(&["run", flag]);
        let start: Vec<_> = help.lines().take(10).collect();
        for words in ["Usage: redlock run", "  redlock run --node"] {
            assert!(start.iter().any(|line| line.starts_with(words)), "{help}");
        }

        let (_, timeout) = help.split_once("--timeout <DURATION>").unwrap();
        let summary = timeout.trim_start().lines().next().unwrap();
        assert!(summary.contains("--wait"), "{summary}");
    }
}

#[test]
fn man_page_has_the_examples_and_the_rules_for_signals_of_the_manual() {
    let roff = print(&["man", "run"]);
    assert!(roff.contains("\n.SH EXAMPLE"), "{roff}");
    // `man` would take the next paragraph for the missing title.
    assert!(!roff.contains("\n.SH \n"), "{roff}");

    let mut text = roff;
    for markup in ["\\fB", "\\fR", "\\*(Aq", "\n.TP", "\n.PP", "\n.SH"] {
        text = text.replace(markup, " ");
    }
    let (_, in_man_page) = text.split_once("WHICH PROCESSES GET A SIGNAL?").unwrap();
    let (in_man_page, _) = in_man_page.split_once("ENVIRONMENT OF").unwrap();

    let page = include_str!("../../../../../docs/cli.md");
    let (_, sections) = page
        .split_once("### Which processes get a signal?")
        .unwrap();
    let (sections, _) = sections.split_once("The internals have").unwrap();

    // The man page has no heads of tables, and no targets of links.
    let mut lines: Vec<_> = sections.lines().collect();
    while let Some(rule) = lines.iter().position(|line| line.starts_with("| ---")) {
        lines.drain(rule - 1..=rule);
    }
    let mut in_manual = lines.join("\n");
    while let Some((before, link)) = in_manual.split_once("](") {
        in_manual = [before, link.split_once(')').unwrap().1].concat();
    }

    assert_eq!(words(in_man_page), words(&in_manual));
}

#[test]
fn help_says_where_the_manual_is() {
    assert!(print(&["--help"]).contains("share/doc/redlock"));
}
