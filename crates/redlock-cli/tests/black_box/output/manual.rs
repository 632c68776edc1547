//! Tests of manual pages and shell completions.

use crate::support::{Finished, redlock};

#[test]
fn every_shell_has_completions() {
    for shell in ["bash", "zsh", "fish", "elvish", "powershell"] {
        let finished = Finished::of(redlock().args(["completions", shell]));
        assert_eq!((finished.code, finished.stderr.as_str()), (0, ""));
        assert!(finished.stdout.contains("on-lost"), "{shell}");
    }
    assert_eq!(Finished::of(redlock().args(["completions", "tcsh"])).code, 64);
}

#[test]
fn every_subcommand_has_a_manual_page() {
    let page = Finished::of(redlock().arg("man"));
    assert!(
        page.stdout.contains(".TH redlock 1") && page.stdout.contains("REDLOCK_NODES"),
        "{}",
        page.stdout
    );
    for subcommand in ["run", "acquire", "list", "check", "status", "release", "fence", "queue", "bench"] {
        let page = Finished::of(redlock().args(["man", subcommand]));
        assert_eq!(page.code, 0);
        assert!(page.stdout.contains(&format!(".TH redlock-{subcommand} 1")), "{}", page.stdout);
    }
    for none in ["walk", "man", "completions"] {
        assert_eq!(Finished::of(redlock().args(["man", none])).code, 64);
    }
}

#[test]
fn help_says_why_a_scheduled_job_did_not_run() {
    let help = |words: &[&str]| {
        Finished::of(redlock().args(words)).succeeded().split_whitespace().collect::<Vec<_>>().join(" ")
    };
    let (program, run) = (help(&["--help"]), help(&["run", "--help"]));
    for words in
        ["Why did a scheduled job not run?", "overruns", "redlock status", "--max-hold", "redlock check"]
    {
        assert!(program.contains(words), "{words}: {program}");
    }
    assert!(run.contains("well below the interval") && run.contains("--max-hold 2h"), "{run}");
}
