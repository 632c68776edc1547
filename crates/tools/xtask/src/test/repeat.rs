//! Repeats failed tests by themselves. Tests of real servers depend on time, and may fail only because others run beside
//! them. If they pass alone, the output says so, and the run goes on.

use std::process::Command;

/// Makes the command that runs only these tests of a test program.
pub(super) fn only(tests: &[String], program: &Command) -> Command {
    let mut command = Command::new(program.get_program());
    command.args(program.get_args()).arg("--exact").args(tests);
    for (name, value) in program.get_envs() {
        match value {
            Some(value) => command.env(name, value),
            None => command.env_remove(name),
        };
    }
    if let Some(folder) = program.get_current_dir() {
        command.current_dir(folder);
    }
    command
}

/// Returns the names in the last list of failed tests in the output of a test program.
pub(super) fn failed_tests(output: &str) -> Vec<String> {
    let Some((_, list)) = output.rsplit_once("\nfailures:\n") else { return Vec::new() };
    list.lines().map_while(|line| line.strip_prefix("    ")).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_failed_tests_are_found() {
        let output =
            "failures:\n\n---- a::b stdout ----\nwhy\n\nfailures:\n    a::b\n    c\n\ntest result: FAILED.";
        assert_eq!(failed_tests(output), ["a::b", "c"]);
        assert!(failed_tests("Segmentation fault").is_empty());
    }
}
