//! Prints manual pages and shell completions, made from the definition of the command line.

use std::io;

use clap::CommandFactory as _;
use clap_complete::Shell;
use clap_mangen::Man;

use crate::args::Cli;
use crate::exit::{Code, Failure};
use crate::output::stdout::print;

/// Prints the completions for a shell.
pub(crate) fn print_completions(shell: Shell) -> Result<Code, Failure> {
    let mut text = Vec::new();
    clap_complete::generate(shell, &mut Cli::command(), "redlock", &mut text);
    print(&String::from_utf8_lossy(&text));
    Ok(Code::OK)
}

/// Prints the manual page of a subcommand, or that of the program if none is given.
pub(crate) fn print_page(subcommand: Option<&str>) -> Result<Code, Failure> {
    let mut program = Cli::command();
    program.build();

    let command = match subcommand {
        None => program,
        Some(name) => {
            let Some(command) = program.find_subcommand(name) else {
                return Err(Failure::usage(format!(
                    "no subcommand {name}: write run, acquire, release, list, status, check, \
                     fence, queue or bench"
                )));
            };
            // `build` names it `redlock run`. A page name has no space.
            let command = command.clone().display_name(format!("redlock-{name}"));
            if name == "run" {
                with_all_sections(command)
            } else {
                command
            }
        }
    };

    let text =
        render(command).map_err(|error| Failure::internal("cannot make the manual page", error))?;
    print(&text);
    Ok(Code::OK)
}

/// Puts the examples of `run` and the rules for signals behind its options. clap_mangen leaves out
/// the text before the options, and `--help` has no room for the rules.
fn with_all_sections(run: clap::Command) -> clap::Command {
    let examples = run.get_before_help().cloned().unwrap_or_default();
    let end_of_help = run.get_after_long_help().cloned().unwrap_or_default();
    run.after_long_help(format!("{examples}\n\n{SIGNAL_RULES}\n{end_of_help}"))
}

fn render(mut command: clap::Command) -> io::Result<String> {
    // The synopsis of clap_mangen lacks the values of options, and the `--` before a command.
    let usage = command.render_usage().to_string().replace("Usage:", "");
    let page = Man::new(command.override_usage(usage));

    let mut text = Vec::new();
    // clap_mangen leaves out an empty date, and `man` then takes the source for the date.
    page.date(" ")
        .source(concat!("redlock ", env!("CARGO_PKG_VERSION")))
        .render(&mut text)?;
    Ok(lay_out(&String::from_utf8_lossy(&text)))
}

/// The part of a manual page that is being laid out.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Section {
    /// The description and the options.
    Options,
    /// The text after the options, such as the exit codes. clap_mangen calls it `EXTRA`.
    AfterHelp,
    /// An example within that text.
    Example,
}

/// Turns the headings and indented blocks of the help texts into those of roff. clap_mangen copies
/// them as they are, and `man` would wrap their columns into each other.
fn lay_out(page: &str) -> String {
    // A block is a run of indented lines, or one other line.
    let lines: Vec<_> = page.lines().collect();
    let is_indented = |line: &str| line.starts_with("  ");
    let mut blocks = lines
        .chunk_by(|one, next| is_indented(one) && is_indented(next))
        .peekable();

    let mut text = String::new();
    let mut section = Section::Options;
    while let Some(block) = blocks.next() {
        let has_body = blocks.peek().is_some_and(|next| is_indented(next[0]));
        match block[0] {
            ".SH EXTRA" => section = Section::AfterHelp,
            // Without hyphenation and justification, options can be searched for and copied.
            ".SH NAME" => text += ".nh\n.ad l\n.SH NAME\n",
            line if is_indented(line) => text += &indented_block(block, section),
            "" if section != Section::Options => text += ".PP\n",
            // After the options, a line above an indented block is its heading, as "Exit codes:".
            line if section != Section::Options && has_body => {
                section = if line.starts_with("Example") {
                    Section::Example
                } else {
                    Section::AfterHelp
                };
                text += &heading(line);
            }
            line => text += &format!("{line}\n"),
        }
    }
    text
}

/// Formats an indented block: an example line by line, and any other as a list.
fn indented_block(lines: &[&str], section: Section) -> String {
    match section {
        Section::Options => format!(".RS\n{}.RE\n.IP\n", list(lines)),
        Section::AfterHelp => list(lines),
        Section::Example => lines
            .iter()
            .map(|line| format!("\\&{}\n.br\n", &line[2..]))
            .collect(),
    }
}

fn heading(line: &str) -> String {
    let title = line.trim_end_matches(':').to_uppercase();
    // The escape for an apostrophe must keep its case.
    format!(".SH {}\n", title.replace("(AQ", "(Aq"))
}

/// Formats an indented block. A line with two columns begins an entry, and lines with more
/// indentation continue it.
///
/// In roff, `.TP` begins an entry, `.PP` returns to plain text, and `\&` keeps a line that begins
/// with a dot from being read as a request.
fn list(lines: &[&str]) -> String {
    let mut text = String::new();
    let mut is_entry = false;

    for line in lines {
        if let Some((term, meaning)) = line.trim().split_once("  ") {
            is_entry = true;
            text += &format!(".TP\n\\fB{term}\\fR\n\\&{}\n", meaning.trim());
        } else {
            let continues_entry = line.starts_with("   ");
            if is_entry && !continues_entry {
                is_entry = false;
                text += ".PP\n";
            }
            text += &format!("\\&{}\n", line.trim());
        }
    }
    text
}

/// The two sections on signals of `docs/cli.md`, in the layout of a help text. The published crate
/// does not have that page, so this is a copy, and a test compares the two.
const SIGNAL_RULES: &str = include_str!("signals.txt");
