//! Writes messages to standard error without blocking the caller.

use std::io::{self, IsTerminal as _, Write as _};
use std::sync::mpsc::{self, Receiver, SyncSender, TrySendError};
use std::thread;
use std::time::Duration;

use redlock_tokio::printable;
use rustix::event::{PollFd, PollFlags, Timespec, poll};

/// Writes a line at once. It may block, so it must not be used while a lease is held.
pub(crate) fn note(line: &str) {
    write(&format!("redlock: {}\n", printable(line)));
}

/// Writes messages to standard error from a thread of its own.
///
/// A direct write blocks while the reader is stalled, for example a log collector. That would delay
/// renewals, and the end of a command whose lease is lost. When [`QUEUE_LEN`] messages wait,
/// further ones are dropped. Clones share the thread.
#[derive(Clone)]
pub(crate) struct Reporter {
    messages: SyncSender<Message>,
    verbose: bool,
    terminal: bool,
}

enum Message {
    /// A complete line.
    Line(String),
    /// Replaces the previous progress line. An empty one only removes it.
    Progress(String),
    /// Signals the sender when all earlier messages are written.
    Flush(SyncSender<()>),
}

impl Reporter {
    /// Starts the thread.
    pub(crate) fn new(verbose: bool) -> Self {
        let (messages, queue) = mpsc::sync_channel(QUEUE_LEN);
        // If the thread cannot be started, the channel is closed, and `send` writes the lines.
        let _ = thread::Builder::new()
            .name("stderr".to_owned())
            .spawn(move || write_messages(&queue));
        Self {
            messages,
            verbose,
            terminal: io::stderr().is_terminal(),
        }
    }

    /// Writes a line.
    pub(crate) fn print(&self, line: impl Into<String>) {
        self.send(Message::Line(line.into()));
    }

    /// Writes a line if `--verbose` is given.
    pub(crate) fn print_verbose(&self, line: impl FnOnce() -> String) {
        if self.verbose {
            self.print(line());
        }
    }

    /// Writes a line if standard error is a terminal or `--verbose` is given.
    pub(crate) fn print_interactive(&self, line: impl Into<String>) {
        if self.verbose || self.terminal {
            self.print(line);
        }
    }

    /// Shows a line on a terminal that the next message replaces.
    pub(crate) fn show_progress(&self, line: impl Into<String>) {
        if self.terminal {
            self.send(Message::Progress(line.into()));
        }
    }

    /// Removes the progress line. Call this before another program writes to the terminal.
    pub(crate) fn clear_progress(&self) {
        if self.terminal {
            self.show_progress(String::new());
            self.flush();
        }
    }

    pub(crate) const fn is_verbose(&self) -> bool {
        self.verbose
    }

    pub(crate) const fn is_terminal(&self) -> bool {
        self.terminal
    }

    /// Waits until all messages are written, or for [`FLUSH_TIMEOUT`].
    pub(crate) fn flush(&self) {
        let (sender, written) = mpsc::sync_channel(1);
        if self.messages.try_send(Message::Flush(sender)).is_ok() {
            let _ = written.recv_timeout(FLUSH_TIMEOUT);
        }
    }

    fn send(&self, message: Message) {
        if let Err(TrySendError::Disconnected(Message::Line(line))) =
            self.messages.try_send(message)
        {
            note_unless_stalled(&line);
        }
    }
}

/// Writes the start of a line if standard error has room for it.
fn note_unless_stalled(line: &str) {
    let stderr = io::stderr();
    let mut sources = [PollFd::new(&stderr, PollFlags::OUT)];
    let no_wait = Timespec::default();
    let has_room = poll(&mut sources, Some(&no_wait)) == Ok(1);

    if has_room {
        let start: String = printable(line).chars().take(MAX_DIRECT_CHARS).collect();
        note(&start);
    }
}

/// Writes messages until all reporters are dropped. Each one erases the progress line before it.
fn write_messages(messages: &Receiver<Message>) {
    let mut has_progress_line = false;
    for message in messages {
        let mut text = String::new();
        if has_progress_line {
            text.push_str(ERASE_LINE);
            has_progress_line = false;
        }

        match message {
            Message::Line(line) => text.push_str(&format!("redlock: {}\n", printable(&line))),
            Message::Progress(line) if line.is_empty() => {}
            Message::Progress(line) => {
                has_progress_line = true;
                let line = format!("redlock: {}", printable(&line));
                text.extend(line.chars().take(progress_width()));
            }
            Message::Flush(sender) => {
                write(&text);
                let _ = sender.send(());
                continue;
            }
        }
        write(&text);
    }
}

/// Returns how long a progress line may be. Of a line that wraps, only the end would be erased.
fn progress_width() -> usize {
    let columns = rustix::termios::tcgetwinsize(io::stderr()).map_or(0, |size| size.ws_col);
    columns.checked_sub(1).map_or(usize::MAX, usize::from)
}

/// Writes the text in one call, so that lines of several processes do not mix.
fn write(text: &str) {
    // Fails if standard error is closed. There is no other place to report that.
    let _ = io::stderr().write_all(text.as_bytes());
}

/// Moves the cursor to the start of the line and erases the line.
const ERASE_LINE: &str = "\r\x1b[K";

/// How many characters fit into the 4,096 bytes that a writable pipe takes without blocking.
const MAX_DIRECT_CHARS: usize = 1000;

/// Maximum number of messages that wait to be written.
const QUEUE_LEN: usize = 256;

/// How long [`Reporter::flush`] waits for a stalled reader.
const FLUSH_TIMEOUT: Duration = Duration::from_millis(500);
