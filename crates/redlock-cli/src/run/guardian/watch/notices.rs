//! The lines that the guardian prints. It prints them itself, because `redlock run` may be dead or frozen.

use std::cell::OnceCell;
use std::{env, mem};

use crate::output::names;
use crate::output::stderr::Reporter;
use crate::run::guardian::machine::events::Notice;
use crate::run::process::signals;

#[derive(Default)]
pub(super) struct Notices {
    /// Started for the first line. Most runs have none.
    reporter: OnceCell<Reporter>,
    has_explained_wait: bool,
    has_named_protected: bool,
}

impl Notices {
    /// Prints the line. The machine repeats some notices at each look, and these are printed once.
    pub(super) fn print(&mut self, notice: Notice) {
        let resources = resources();
        let line = match notice {
            Notice::HolderDied => {
                format!("the process that held {resources} has died; stopping the command")
            }
            Notice::CommandKilled { signal, left } => {
                let left = left
                    .map(|names| format!("; it leaves {names} running"))
                    .unwrap_or_default();
                format!(
                    "{resources}: the command was killed by {}{left}",
                    signals::name(signal)
                )
            }
            Notice::Waiting { .. } if mem::replace(&mut self.has_explained_wait, true) => return,
            Notice::Waiting {
                names,
                kill_command,
            } => format!(
                "the command has ended, but its work still has processes; {resources} stays locked until the end of \
                 {names}. To kill them: {kill_command}"
            ),
            Notice::NoPermission(_) if mem::replace(&mut self.has_named_protected, true) => return,
            Notice::NoPermission(names) => {
                format!("{resources}: no permission to send a signal to {names}")
            }
            Notice::NotStopped(names) => {
                let names = names.as_deref().unwrap_or("all processes");
                format!("could not stop {names}; the work goes on without the lease on {resources}")
            }
        };
        self.reporter
            .get_or_init(|| Reporter::new(false))
            .print(line);
    }

    pub(super) fn flush(&self) {
        self.reporter.get().inspect(|reporter| reporter.flush());
    }
}

/// Returns the resources of the lease, as they stand in messages.
fn resources() -> String {
    names::join(
        &env::var("REDLOCK_RESOURCE")
            .unwrap_or_default()
            .split('\n')
            .collect::<Vec<_>>(),
    )
}
