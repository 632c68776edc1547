//! Reads tables and examples of the documentation.

#![allow(clippy::expect_used, reason = "a test fails by panicking")]

use std::fs;
use std::sync::LazyLock;

/// Returns the language and the text of each block of code.
pub fn code_blocks(page: &str) -> impl Iterator<Item = (&str, &str)> {
    page.split("```")
        .skip(1)
        .step_by(2)
        .filter_map(|block| block.split_once('\n'))
}

/// Returns the head and the rows of the first table, without emphasis and targets of links.
pub fn table(page: &str) -> Vec<Vec<String>> {
    let is_row = |line: &&str| line.starts_with('|');
    let rows = page
        .lines()
        .skip_while(|line| !is_row(line))
        .take_while(is_row);
    let plain = |cell: &str| {
        cell.split_once("](")
            .map_or(cell, |(text, _)| text)
            .trim()
            .replace(['[', '`', '*'], "")
    };
    rows.filter(|row| !row.starts_with("| ---"))
        .map(|row| row.trim_matches('|').split('|').map(plain).collect())
        .collect()
}

/// Returns the name of each row of the first table, with its cell in a column.
///
/// # Panics
/// If the column or a cell is missing.
pub fn column(page: &str, name: &str) -> Vec<(String, String)> {
    let rows = table(page);
    let index = rows[0]
        .iter()
        .position(|head| head == name)
        .expect("the table has the column");
    rows[1..]
        .iter()
        .map(|row| (row[0].clone(), row[index].clone()))
        .collect()
}

/// Returns each command of the `console` blocks, with the output that is printed below it.
///
/// # Panics
/// If the page has another number of commands, so that a new one fails the tests until they name it.
pub fn commands<const N: usize>(page: &str) -> [(&str, &str); N] {
    let blocks = code_blocks(page).filter(|(language, _)| *language == "console");
    let commands = blocks
        .flat_map(|(_, text)| text.split("$ "))
        .filter_map(|text| text.split_once('\n'));
    commands
        .collect::<Vec<_>>()
        .try_into()
        .expect("the test names each command of the page")
}

/// Compares output with what a page shows, word by word and line by line.
///
/// # Panics
/// If they differ in more than the width of columns, measured times such as `2.1 s`, and the sample values of a holder, a
/// process, a host, an address and a wait.
#[track_caller]
pub fn assert_output(printed: &str, output: &str) {
    assert!(
        is_same_output(printed, output),
        "the page shows:\n{printed}\nbut the output is:\n{output}"
    );
}

/// Returns the text of `docs/operations.md`.
///
/// # Panics
/// If the file cannot be read.
pub fn operations() -> &'static str {
    static PAGE: LazyLock<String> = LazyLock::new(|| read("operations.md"));
    &PAGE
}

fn maintenance() -> &'static str {
    static PAGE: LazyLock<String> = LazyLock::new(|| read("operations/maintenance.md"));
    &PAGE
}

fn rare_setups() -> &'static str {
    static PAGE: LazyLock<String> = LazyLock::new(|| read("operations/rare-setups.md"));
    &PAGE
}

/// Reads a page at run time, so that an edit does not rebuild all tests.
fn read(page: &str) -> String {
    const DOCS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs");
    let path = format!("{DOCS}/{page}");
    fs::read_to_string(&path).expect(&path)
}

/// Returns the rules of the documented `ACL SETUSER locker` command whose rules begin with `start`.
///
/// # Panics
/// If there is no such command.
pub fn acl_rules(start: &str) -> &'static str {
    let mut commands = operations()
        .lines()
        .filter_map(|line| line.strip_prefix("ACL SETUSER locker "));
    commands
        .find(|rules| rules.starts_with(start))
        .expect(start)
}

/// Returns the text below a heading of `docs/operations.md`, `docs/operations/maintenance.md` or
/// `docs/operations/rare-setups.md`, up to the next heading.
///
/// # Panics
/// If there is no such heading.
pub fn section(heading: &str) -> &'static str {
    let (_, rest) = [operations(), maintenance(), rare_setups()]
        .iter()
        .find_map(|page| page.split_once(&format!("# {heading}\n")))
        .expect(heading);
    rest.split_once("\n#").map_or(rest, |(text, _)| text)
}

/// Returns the first block of code in a [`section`].
///
/// # Panics
/// If there is none.
pub fn block(heading: &str) -> &'static str {
    let (_, code) = code_blocks(section(heading)).next().expect(heading);
    code.trim()
}

/// Returns the Redis commands in the numbered steps of a [`section`].
///
/// # Panics
/// If it has another number of them, so that a new one fails the tests until they send it.
pub fn steps<const N: usize>(heading: &str) -> [&'static str; N] {
    let mut paragraphs = section(heading).split("\n\n");
    let list = paragraphs
        .find(|text| text.starts_with("1. "))
        .expect(heading);

    let code = list.split('`').skip(1).step_by(2);
    let commands: Vec<_> = code
        .filter(|code| code.starts_with(char::is_uppercase))
        .collect();
    commands.try_into().expect(heading)
}

/// Returns the command that creates a documented user on a server, as a line of `redis.conf`.
///
/// # Panics
/// If the user is not documented.
pub fn user_line(user: &str) -> String {
    let start = format!("ACL SETUSER {user} on >PASSWORD ~lock:* ");
    let mut lines = operations().lines().chain(rare_setups().lines());
    let command = lines.find(|line| line.starts_with(&start));
    command.expect(user).replace("ACL SETUSER", "user")
}

/// Returns the line of `redis.conf` for the documented user, with the [`acl_rules`] of each of `further`.
///
/// # Panics
/// If one of them is not documented.
pub fn locker(password: &str, further: &[&str]) -> String {
    let user = user_line("locker");
    further
        .iter()
        .fold(user.replace("PASSWORD", password), |line, start| {
            line + " " + acl_rules(start)
        })
        + "\n"
}

/// Returns the documented commands of a user that has queues and no locks, such as `+eval`.
///
/// # Panics
/// If they are not documented.
pub fn queue_permissions() -> Vec<String> {
    const ONLY_FOR_LOCKS: &str = "+pexpire +exists +psetex";
    assert!(operations().contains(&format!("can do without `{ONLY_FOR_LOCKS}`")));

    locker("", &["+time"])
        .split_whitespace()
        .filter(|rule| rule.starts_with('+'))
        .filter(|rule| !ONLY_FOR_LOCKS.split(' ').any(|other| other == *rule))
        .map(str::to_owned)
        .collect()
}

fn is_same_output(printed: &str, output: &str) -> bool {
    const SAMPLES: [&str; 5] = ["3f2a9c1b", "4711", "web-3", "127.0.0.1:6379", "2s:"];
    let is_sample = |word: &str| SAMPLES.iter().any(|sample| word.starts_with(sample));
    let (printed, output) = (words(printed), words(output));
    printed.len() == output.len()
        && printed
            .iter()
            .zip(output)
            .all(|(&shown, word)| shown == word || is_sample(shown))
}

/// Splits a text into words and line breaks. A number with a unit of time becomes `TIME`.
fn words(text: &str) -> Vec<&str> {
    let mut words: Vec<&str> = Vec::new();
    for word in text
        .lines()
        .flat_map(|line| line.split_whitespace().chain(["\n"]))
    {
        match words.last_mut() {
            Some(last) if ["s", "min"].contains(&word) && last.parse::<f64>().is_ok() => {
                *last = "TIME";
            }
            _ => words.push(word),
        }
    }
    words
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_samples_times_and_widths_may_differ() {
        let printed = "2 items on web-3\nfor 4 min\n";
        assert!(is_same_output(printed, "2  items on a\r\nfor 0.1 s\r\n"));
        for other in [
            "3 items on a\nfor 1 s",
            "2 items on a for 1 s",
            "2 items on a",
            "2 items on a\nfor 1 s\nb",
        ] {
            assert!(!is_same_output(printed, other), "{other}");
        }
    }
}
