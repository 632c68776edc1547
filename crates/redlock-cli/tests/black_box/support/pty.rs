//! A terminal whose keyboard and screen the test controls.

use std::fs::{File, OpenOptions};
use std::io::{Read as _, Write as _};
use std::process::{Child, Command};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use redlock_tests::harness::{HANG_LIMIT, Stopwatch, wait_until};
use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};

/// A program that runs as the first of a session on a new terminal. It is killed when this is dropped.
pub(crate) struct Pty {
    keyboard: File,
    screen: Arc<Mutex<String>>,
    child: Child,
}

impl Pty {
    /// Starts a program with the terminal as its standard input, output and error.
    pub(crate) fn start(command: &Command) -> Self {
        // Other tests start programs meanwhile, which must not inherit the descriptor.
        let master =
            openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC).unwrap();
        grantpt(&master).unwrap();
        unlockpt(&master).unwrap();
        let name = ptsname(&master, Vec::new()).unwrap().into_string().unwrap();
        let terminal = OpenOptions::new()
            .read(true)
            .write(true)
            .open(name)
            .unwrap();

        let mut session = Command::new("env");
        session
            .args([super::command::DEFAULT_SIGNALS, "setsid", "--ctty"])
            .arg(command.get_program())
            .args(command.get_args())
            .env("TERM", "dumb");
        for (variable, value) in command.get_envs() {
            match value {
                Some(value) => session.env(variable, value),
                None => session.env_remove(variable),
            };
        }
        let copy = || terminal.try_clone().unwrap();
        let child = session
            .stdin(copy())
            .stdout(copy())
            .stderr(copy())
            .spawn()
            .unwrap();

        let keyboard = File::from(master);
        let screen = Arc::new(Mutex::new(String::new()));
        let mut output = keyboard.try_clone().unwrap();
        let shown = Arc::clone(&screen);
        thread::spawn(move || {
            let mut bytes = [0; 4096];
            // The read fails when the session has ended.
            while let Ok(count @ 1..) = output.read(&mut bytes) {
                shown
                    .lock()
                    .unwrap()
                    .push_str(&String::from_utf8_lossy(&bytes[..count]));
            }
        });
        Self {
            keyboard,
            screen,
            child,
        }
    }

    /// Types keys. `\x03` is Ctrl-C, `\x1a` is Ctrl-Z.
    pub(crate) fn type_in(&mut self, keys: &str) {
        self.keyboard.write_all(keys.as_bytes()).unwrap();
    }

    /// Waits until `text` appears after the text of the previous call. Returns what came before it.
    #[track_caller]
    pub(crate) fn expect(&self, text: &str) -> String {
        let watch = Stopwatch::start();
        let found = loop {
            let seen = self.screen.lock().unwrap().clone();
            if let Some(found) = seen.find(text) {
                break found;
            }
            assert!(
                watch.elapsed() < HANG_LIMIT,
                "{text:?} did not appear; what did: {seen:?}"
            );
            thread::sleep(Duration::from_millis(10));
        };
        let mut screen = self.screen.lock().unwrap();
        let rest = screen.split_off(found + text.len());
        let mut before = std::mem::replace(&mut *screen, rest);
        before.truncate(found);
        before
    }

    /// Waits until the program has ended, and returns its exit code.
    #[track_caller]
    pub(crate) fn finish(&mut self) -> i32 {
        let mut status = None;
        wait_until("the session has ended", HANG_LIMIT, || {
            status = self.child.try_wait().unwrap();
            status.is_some()
        });
        status.and_then(|status| status.code()).unwrap_or(-1)
    }

    pub(crate) fn pid(&self) -> i32 {
        i32::try_from(self.child.id()).unwrap()
    }
}

impl Drop for Pty {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
