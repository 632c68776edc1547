//! The lines that the guardian prints. It prints them itself, because `redlock run` may be dead or frozen.

use std::cell::OnceCell;
use std::env;

use crate::output::names;
use crate::output::stderr::Reporter;
use crate::run::process::signals;
use crate::run::work::Work;

#[derive(Default)]
pub(super) struct Notices {
    /// Started for the first line. Most runs have none.
    reporter: OnceCell<Reporter>,
    has_explained_wait: bool,
    has_named_protected: bool,
}

impl Notices {
    pub(super) fn holder_has_died(&self) {
        self.print(format!("the process that held {} has died; stopping the command", resources()));
    }

    /// `left` names the processes that go on without the lease.
    pub(super) fn command_was_killed(&self, signal: i32, left: Option<String>) {
        let left = left.map(|names| format!("; it leaves {names} running")).unwrap_or_default();
        self.print(format!("{}: the command was killed by {}{left}", resources(), signals::name(signal)));
    }

    /// Says, once, which processes keep the resource locked.
    pub(super) fn explain_wait(&mut self, work: &Work) {
        if !self.has_explained_wait
            && let Some(names) = work.names()
        {
            self.has_explained_wait = true;
            self.print(format!(
                "the command has ended, but its work still has processes; {} stays locked until the end of {names}. \
                 To kill them: {}",
                resources(),
                work.kill_command()
            ));
        }
    }

    /// Names, once, the processes that this program may not signal.
    pub(super) fn name_protected(&mut self, work: &Work) {
        if !self.has_named_protected
            && let Some(names) = work.protected_names()
        {
            self.has_named_protected = true;
            self.print(format!("{}: no permission to send a signal to {names}", resources()));
        }
    }

    pub(super) fn could_not_stop(&self, work: &Work) {
        let names = work.names().unwrap_or_else(|| "all processes".to_owned());
        self.print(format!("could not stop {names}; the work goes on without the lease on {}", resources()));
    }

    pub(super) fn flush(&self) {
        self.reporter.get().inspect(|reporter| reporter.flush());
    }

    fn print(&self, line: String) {
        self.reporter.get_or_init(|| Reporter::new(false)).print(line);
    }
}

/// Returns the resources of the lease, as they stand in messages.
fn resources() -> String {
    names::join(&env::var("REDLOCK_RESOURCE").unwrap_or_default().split('\n').collect::<Vec<_>>())
}
