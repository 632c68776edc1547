//! Tests of what the shell that has called `redlock` sees of Ctrl-C and Ctrl-\.

use std::fs;
use std::process::Command;

use super::job::Job;
use crate::support::{Pty, can_run};

/// Returns the start of a command line that runs a command under the lease of the job.
fn redlock(job: &Job, options: &str) -> String {
    let program = env!("CARGO_BIN_EXE_redlock");
    format!(
        "{program} run --node {} --timeout 60s --resource {} {options} --",
        job.urls[0], job.resource
    )
}

/// Runs `line` in a script on a terminal, and types `keys` when `prompt` appears. Returns the exit code that the next line
/// of the script has seen, if it has run.
fn next_line_after(job: &Job, shell: &str, line: &str, prompt: &str, keys: &str) -> Option<String> {
    let _ = fs::remove_file(job.files.path("next"));
    let script = format!(
        "ulimit -c 0; cd {}\n{line}\necho $? >next",
        job.files.text("")
    );
    // The session outlives the script, because its end would send SIGHUP to `redlock`.
    let session = "trap : INT QUIT; { \"$@\" 3>&1 >/dev/tty; } | (trap '' INT QUIT; cat)";
    let mut terminal =
        Pty::start(Command::new("sh").args(["-c", session, "sh", shell, "-c", &script]));
    terminal.expect(prompt);
    terminal.type_in(keys);
    terminal.finish();
    job.files
        .exists("next")
        .then(|| job.files.await_line("next"))
}

#[test]
fn script_stops_as_it_does_with_flock() {
    if !can_run("flock --version") {
        return;
    }
    let job = Job::new();
    for (shell, keys) in [
        ("bash", "\x03"),
        ("sh", "\x03"),
        ("bash", "\x1c"),
        ("sh", "\x1c"),
    ] {
        for command in [
            "sh -c 'echo begun; read line'",
            // With a redirection, `redlock` stays in the foreground.
            "sh -c 'echo begun >&2; exec sleep 60' >/dev/null",
            "sh -c 'trap \"exit 130\" INT; trap \"exit 131\" QUIT; echo begun; read line'",
        ] {
            let next = |lock: &str| {
                next_line_after(&job, shell, &format!("{lock} {command}"), "begun", keys)
            };
            let seen = next(&redlock(&job, ""));
            assert_eq!(seen, next("flock lock"), "{shell}, {keys:?}: {command}");
            // bash ignores SIGQUIT.
            assert!(
                seen.is_none() || (keys == "\x1c" && seen.unwrap() == "131"),
                "{shell}: {command}"
            );
            assert!(!job.is_locked());
        }
    }
}

#[test]
fn script_stops_also_if_one_redlock_runs_another() {
    let (job, inner) = (Job::new(), Job::new());
    let line = format!(
        "{} {} sh -c 'echo begun; read line'",
        redlock(&job, ""),
        redlock(&inner, "")
    );
    assert_eq!(next_line_after(&job, "bash", &line, "begun", "\x03"), None);
    assert!(!job.is_locked() && !inner.is_locked());
}

#[test]
fn script_stops_at_ctrl_c_during_the_wait_for_the_lease() {
    let job = Job::new();
    let _holder = job.start(&mut job.command(&[], "exec sh worker"));
    job.await_workers(1);
    let run = redlock(&job, "--wait forever");
    for line in [
        format!("{run} true"),
        run.replace(" run ", " acquire ") + "ttl 1m",
    ] {
        assert_eq!(
            next_line_after(&job, "bash", &line, "waiting for", "\x03"),
            None,
            "{line}"
        );
    }
}

#[test]
fn script_goes_on_if_the_signal_was_not_typed_or_the_command_has_handled_it() {
    let job = Job::new();
    for (shell, command, keys, code) in [
        ("sh", "read line; kill -INT $$", "\n", "130"),
        ("bash", "read line; kill -INT $PPID; read line", "\n", "130"),
        ("bash", "read line", "\x03", "9"),
    ] {
        let trap = if code == "9" {
            "trap \"exit 9\" INT;"
        } else {
            ""
        };
        let line = format!("{} sh -c '{trap} echo begun; {command}'", redlock(&job, ""));
        assert_eq!(
            next_line_after(&job, shell, &line, "begun", keys).as_deref(),
            Some(code),
            "{command}"
        );
    }
}

#[test]
fn loop_at_the_prompt_stops_after_the_release_and_the_exit_code_is_130() {
    let job = Job::new();
    let mut bash = Command::new("bash");
    let mut shell = Pty::start(
        bash.args(["--norc", "--noprofile", "--noediting", "-i"])
            .env("PS1", "ready> "),
    );
    shell.expect("ready> ");
    shell.type_in(&format!(
        "for n in 1 2; do {} sh -c 'echo begun; read line'; done\n",
        redlock(&job, "")
    ));
    shell.expect("begun\r");
    shell.type_in("\x03");
    let shown = shell.expect("ready> ");
    assert!(
        !job.is_locked() && !shown.contains("begun") && !shown.contains("redlock:"),
        "{shown}"
    );
    shell.type_in("echo code=$?\n");
    shell.expect("code=130\r");
}
