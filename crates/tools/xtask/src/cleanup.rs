//! Cleans up when this program ends, also by Ctrl-C or `SIGKILL`.
//!
//! A shell script reads from a pipe that only this process writes to. When the pipe closes, the script ends the child
//! processes that are still running, with their children, and removes temporary folders.

use std::io::{self, Write as _};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{self, Child, ChildStdin, Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Mutex, PoisonError};
use std::{env, fs};

/// Each line that it reads is a keyword and a value. Folders are kept in the arguments, so that they can have any name.
const SCRIPT: &str = r#"
running=' '
while IFS= read -r line; do
  value=${line#* }
  case $line in
    'started '*) running="$running$value " ;;
    'ended '*) running="${running%% $value *} ${running#* $value }" ;;
    'folder '*) set -- "$@" "$value" ;;
  esac
done
# cargo does not forward SIGTERM. A test program that hangs would stay, and keep our output open.
for pid in $running; do kill "$pid" $(pgrep -P "$pid"); done
# The servers of tests end by themselves, and may write files until then.
for _ in 1 2 3 4 5 6 7 8 9 10; do
  rm -rf "$@"
  sleep 0.2
done
"#;

/// Makes the script remove `folder` when this program ends.
pub(crate) fn remove_on_exit(folder: &Path) -> io::Result<()> {
    send(format_args!("folder {}", folder.display()))
}

/// Creates a temporary folder that is removed when this program ends.
pub(crate) fn temporary_folder() -> Result<PathBuf, String> {
    temporary_folder_in(&env::temp_dir())
}

/// Does the same in another place than the system's.
pub(crate) fn temporary_folder_in(parent: &Path) -> Result<PathBuf, String> {
    static COUNT: AtomicU32 = AtomicU32::new(0);
    let count = COUNT.fetch_add(1, Ordering::Relaxed);
    // The name is short, because it is a part of the paths of Unix sockets.
    let folder = parent.join(format!("rl-{}-{count}", process::id()));
    let created = remove_on_exit(&folder).and_then(|()| fs::create_dir_all(&folder));
    created
        .map(|()| folder)
        .map_err(|error| format!("no temporary folder: {error}"))
}

/// Makes the script end a child process when this program ends, until this is dropped.
#[derive(Debug)]
pub(crate) struct KillOnExit(u32);

impl KillOnExit {
    pub(crate) fn new(child: &Child) -> io::Result<Self> {
        send(format_args!("started {}", child.id()))?;
        Ok(Self(child.id()))
    }
}

impl Drop for KillOnExit {
    fn drop(&mut self) {
        // Fails only if the script has ended, and then it ends no process.
        let _ = send(format_args!("ended {}", self.0));
    }
}

fn send(line: std::fmt::Arguments<'_>) -> io::Result<()> {
    static SCRIPT_INPUT: Mutex<Option<ChildStdin>> = Mutex::new(None);
    let mut input = SCRIPT_INPUT.lock().unwrap_or_else(PoisonError::into_inner);
    if input.is_none() {
        *input = start()?.stdin;
    }
    // Written at once and unbuffered, so that no part is lost if this program is killed.
    input.as_mut().map_or(Ok(()), |input| {
        input.write_all(format!("{line}\n").as_bytes())
    })
}

fn start() -> io::Result<Child> {
    let mut script = Command::new("sh");
    script.args(["-c", SCRIPT, "redlock-cleanup"]);
    // In its own process group, so that Ctrl-C does not end it. Without our output, so that a program that reads the
    // output does not wait for the script.
    script
        .process_group(0)
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;
    use std::os::unix::process::ExitStatusExt as _;

    use super::*;

    #[test]
    fn processes_and_folders_are_cleaned_up() {
        let folder = env::temp_dir().join(format!("redlock it's left {}", process::id()));
        fs::create_dir_all(folder.join("below")).unwrap();
        let mut sleepers = [0; 3].map(|_| Command::new("sleep").arg("60").spawn().unwrap());
        let pids = sleepers.each_ref().map(Child::id);

        let mut script = start().unwrap();
        let mut input = script.stdin.take().unwrap();
        pids.iter()
            .for_each(|pid| writeln!(input, "started {pid}").unwrap());
        writeln!(input, "ended {}\nfolder {}", pids[1], folder.display()).unwrap();
        drop(input);
        script.wait().unwrap();

        assert!(!folder.exists());
        assert_eq!(sleepers[1].try_wait().unwrap(), None);
        sleepers[1].kill().unwrap();
        let signals = sleepers
            .each_mut()
            .map(|sleeper| sleeper.wait().unwrap().signal());
        assert_eq!(signals, [Some(15), Some(9), Some(15)]);
    }

    #[test]
    fn child_of_a_process_ends_with_it() {
        // As cargo does, the shell waits for its child, and forwards no signal.
        let mut shell = Command::new("sh");
        shell.args(["-c", "cat; true"]);
        shell.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut shell = shell.spawn().unwrap();
        let mut to_child = shell.stdin.take().unwrap();
        let mut from_child = shell.stdout.take().unwrap();

        // The echo shows that the child has started.
        writeln!(to_child).unwrap();
        from_child.read_exact(&mut [0]).unwrap();

        let mut script = start().unwrap();
        writeln!(script.stdin.take().unwrap(), "started {}", shell.id()).unwrap();
        script.wait().unwrap();
        shell.wait().unwrap();

        // This fails if the child has closed the pipe already.
        let _ = write!(to_child, "still running");
        drop(to_child);
        assert_eq!(io::read_to_string(from_child).unwrap(), "");
    }
}
