//! Compares the machine with transcripts. The files in `tests/transcripts` contain settings and inputs, and below each
//! input the outputs of the machine. So a change of behaviour shows as a diff to review.
//! `UPDATE_TRANSCRIPTS=1 cargo test --test transcripts` writes the files again.
//!
//! A file starts with a comment that says what it shows. `##` starts a case, which has a machine of its own.

#![allow(
    clippy::unwrap_used,
    clippy::panic,
    reason = "a panic is how a test fails"
)]

#[path = "support/notation.rs"]
mod notation;
#[path = "support/parse.rs"]
mod parse;
#[path = "support/render.rs"]
mod render;

use std::fs;
use std::path::PathBuf;

use redlock_core::LeaseMachine;

use parse::{Settings, inputs, settings};
use render::Renderer;

#[test]
fn outputs_match_the_transcripts() {
    let update = std::env::var_os("UPDATE_TRANSCRIPTS").is_some();
    let folder = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/transcripts");
    let mut files: Vec<_> = fs::read_dir(folder)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .collect();
    files.sort();
    assert!(files.len() > 20, "transcripts are missing");
    let mut differences = Vec::new();
    for file in files {
        let written = fs::read_to_string(&file).unwrap();
        assert!(
            written.starts_with("# "),
            "{}: the first line must say what the file shows",
            file.display()
        );
        let played =
            play(&written).unwrap_or_else(|problem| panic!("{}: {problem}", file.display()));
        if update {
            fs::write(&file, played).unwrap();
        } else if let Some(line) = first_difference(&written, &played) {
            differences.push(format!("{}:{line}", file.display()));
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

/// Returns the transcript with the outputs that the machine gives.
fn play(text: &str) -> Result<String, String> {
    let mut played = String::new();
    let mut common = Settings::default();
    let mut case = None;
    let mut machine: Option<(LeaseMachine, Renderer)> = None;
    for line in text.lines().filter(|line| !line.starts_with(' ')) {
        played.push_str(line);
        played.push('\n');
        if line.is_empty() || line.starts_with("# ") {
        } else if line.starts_with("## ") {
            (case, machine) = (Some(common.clone()), None);
        } else if let Some(input) = line.strip_prefix('@') {
            let (machine, renderer) =
                machine.get_or_insert_with(|| case.as_ref().unwrap_or(&common).machine());
            for input in inputs(input)? {
                renderer.play(machine, &input, &mut played)?;
            }
            renderer.drain(machine, &mut played);
        } else {
            settings(line, case.as_mut().unwrap_or(&mut common))?;
        }
    }
    Ok(played)
}

fn first_difference(written: &str, played: &str) -> Option<String> {
    if written == played {
        return None;
    }
    let (old, new): (Vec<_>, Vec<_>) = (written.lines().collect(), played.lines().collect());
    let number = old
        .iter()
        .zip(&new)
        .take_while(|(old, new)| old == new)
        .count();
    let line = |lines: &[&str]| lines.get(number).unwrap_or(&"(end of file)").to_string();
    Some(format!(
        "{}\n  reviewed: {}\n       now: {}",
        number + 1,
        line(&old),
        line(&new)
    ))
}
