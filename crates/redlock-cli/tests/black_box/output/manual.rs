//! Tests of manual pages and shell completions.

use crate::support::{Finished, redlock};

#[test]
fn every_shell_has_completions() {
    for shell in ["bash", "zsh", "fish", "elvish", "powershell"] {
        let finished = Finished::of(redlock().args(["completions", shell]));
        assert_eq!((finished.code, finished.stderr.as_str()), (0, ""));
        assert!(finished.stdout.contains("on-lost"), "{shell}");
    }
    assert_eq!(
        Finished::of(redlock().args(["completions", "tcsh"])).code,
        64
    );
}

#[test]
fn every_subcommand_has_a_manual_page() {
    let page = Finished::of(redlock().arg("man"));
    assert!(
        page.stdout.contains(".TH redlock 1") && page.stdout.contains("REDLOCK_NODES"),
        "{}",
        page.stdout
    );
    let help = Finished::of(redlock().arg("--help")).succeeded();
    for subcommand in
        "run acquire list check status release fence queue bench completions man".split(' ')
    {
        assert!(help.contains(&format!("\n  {subcommand}  ")), "{help}");
        let page = Finished::of(redlock().args(["man", subcommand])).succeeded();
        assert!(
            page.contains(&format!(".TH redlock-{subcommand} 1")),
            "{page}"
        );
        assert!(
            page.contains("EXIT CODES") || ["completions", "man"].contains(&subcommand),
            "{page}"
        );
        assert!(
            !page.contains("\n  "),
            "`man` would wrap these columns: {page}"
        );
    }
    assert_eq!(Finished::of(redlock().args(["man", "walk"])).code, 64);
}

#[test]
fn manual_page_has_a_list_of_exit_codes() {
    let page = Finished::of(redlock().args(["man", "run"])).succeeded();
    assert!(
        page.contains("\n.SH EXIT CODES\n") && page.contains("\n.TP\n\\fB75\\fR\n"),
        "{page}"
    );
}

#[test]
fn version_names_the_features() {
    let version = Finished::of(redlock().arg("--version")).succeeded();
    assert!(
        version.starts_with(concat!("redlock ", env!("CARGO_PKG_VERSION"), " (")),
        "{version}"
    );
    let features = version.split_once("features: ").unwrap().1;
    assert_eq!(
        ["etcd", "tls"].map(|it| features.contains(it)),
        [cfg!(feature = "etcd"), cfg!(feature = "tls")]
    );
}

#[test]
fn help_says_why_a_scheduled_job_did_not_run() {
    let help = |words: &[&str]| {
        Finished::of(redlock().args(words))
            .succeeded()
            .split_whitespace()
            .collect::<Vec<_>>()
            .join(" ")
    };
    let (program, run) = (help(&["--help"]), help(&["run", "--help"]));
    for words in [
        "Why did a scheduled job not run?",
        "overruns",
        "redlock status",
        "--max-hold",
        "redlock check",
    ] {
        assert!(program.contains(words), "{words}: {program}");
    }
    assert!(
        run.contains("well below the interval") && run.contains("--max-hold 2h"),
        "{run}"
    );
}
