//! Explains why exec has failed. The system reports a missing interpreter as if the script itself
//! were missing.

use std::env;
use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Read as _};
use std::path::{Path, PathBuf};

use crate::exit::{Code, Failure};

/// Returns the exit code and the message for a command that could not be started.
pub(super) fn failure(program: &Path, error: &io::Error) -> Failure {
    let (code, reason) = match error.kind() {
        io::ErrorKind::NotFound => (Code::NOT_FOUND, what_is_missing(program)),
        io::ErrorKind::PermissionDenied => (Code::NOT_EXECUTABLE, "not executable".to_owned()),
        _ => (Code::NOT_EXECUTABLE, error.to_string()),
    };
    Failure::new(code, format!("{}: {reason}", program.display()))
}

/// Explains a "not found" of exec: the program is missing, or its interpreter or loader is.
fn what_is_missing(program: &Path) -> String {
    if let Some(file) = find(program) {
        return match first_line(&file).unwrap_or_default().strip_prefix("#!") {
            Some(line) if line.ends_with('\r') => {
                "the script has Windows line endings (CRLF): convert them to LF".to_owned()
            }
            Some(line) => format!("its interpreter was not found: {}", line.trim()),
            None => {
                "the file exists, but not the loader that it needs: it may be built for another \
                 system"
                    .to_owned()
            }
        };
    }

    let name = program.to_string_lossy();
    let has_shell_syntax = name.contains([' ', '=', '$', '~', '|', ';']);
    let is_shell_builtin = ["cd", "source", "export", "exec"].contains(&&*name);
    let hint = if name.ends_with('\r') {
        "; its name ends with a carriage return, from a file with Windows line endings"
    } else if has_shell_syntax || is_shell_builtin {
        "; it is run without a shell: give each argument by itself, or write sh -c '...'"
    } else if program.is_file() {
        "; for the file in this directory, write ./ before its name"
    } else {
        ""
    };
    format!("command not found{hint}")
}

/// Looks for the file where exec does.
pub(super) fn find(program: &Path) -> Option<PathBuf> {
    if program.to_string_lossy().contains('/') {
        return program.is_file().then(|| program.to_owned());
    }
    env::split_paths(&env::var_os("PATH")?)
        .map(|folder| folder.join(program))
        .find(|file| file.is_file())
}

fn first_line(file: &Path) -> Option<String> {
    let start = BufReader::new(File::open(file).ok()?.take(256));
    let line = start.split(b'\n').next()?.ok()?;
    Some(String::from_utf8_lossy(&line).into_owned())
}
