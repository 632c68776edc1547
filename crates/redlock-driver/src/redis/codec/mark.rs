//! Encodes the commands for a *mark*: a script that does nothing, and that a client leaves in the
//! script cache once it has waited for a restart, a promotion or an eviction. Later clients then
//! need not wait.

use std::sync::Arc;

use redlock_core::{ErrorClass, Reply, script};

use super::packed::PackedPipeline;

/// The script that marks a run, or a count of evictions.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Mark {
    script: Arc<str>,
    digest: Arc<str>,
}

impl Mark {
    /// Makes the mark that does not name its run.
    pub(crate) fn plain() -> Self {
        Self::new(script::MARK)
    }

    /// Makes the mark that names a run or a promotion, for a server that may have the plain one from
    /// before that.
    pub(crate) fn of_run(id: &str) -> Self {
        Self::new(&format!("{} -- {id}", script::MARK))
    }

    /// Makes the mark which says that this run has reached this count of evictions 2 s ago or
    /// earlier.
    pub(crate) fn of_evictions(run_id: &str, count: u64) -> Self {
        Self::new(&format!("return 'redlock: evicted' -- {run_id} {count}"))
    }

    fn new(script: &str) -> Self {
        Self {
            script: script.into(),
            digest: redis::Script::new(script).get_hash().into(),
        }
    }

    /// Appends the commands that leave the mark. If the server refuses them, other clients only wait
    /// for their own guard.
    pub(crate) fn pack_leave(&self, out: &mut PackedPipeline) {
        out.push([b"EVAL", self.script.as_bytes(), b"0"], 0);

        // Clients without `INFO` do not know the run id.
        let names_run = self.script.starts_with(script::MARK) && *self.script != *script::MARK;
        if names_run {
            out.push([b"EVAL", script::MARK.as_bytes(), b"0"], 0);
        }
    }

    /// Appends the command that reads the mark. It needs no permission besides `EVALSHA`.
    pub(crate) fn pack_read(&self, out: &mut PackedPipeline) {
        out.push([b"EVALSHA", self.digest.as_bytes(), b"0"], 0);
    }

    /// Appends a read that a cluster treats as a command for this key.
    pub(crate) fn pack_read_with_key(&self, key: &str, out: &mut PackedPipeline) {
        out.push(
            [b"EVALSHA", self.digest.as_bytes(), b"1", key.as_bytes()],
            0,
        );
    }

    /// Returns whether the reply to a read shows that the server has the mark.
    pub(crate) const fn is_in(reply: &Reply) -> bool {
        !matches!(reply, Reply::Error(_))
    }

    /// Returns whether the reply to a read shows that the server lacks the mark.
    pub(crate) fn is_missing_in(reply: &Reply) -> bool {
        matches!(reply, Reply::Error(error) if ErrorClass::of(error.code()) == ErrorClass::NoScript)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Clients of all versions must find the marks of each other.
    #[test]
    fn mark_keeps_its_text() {
        assert_eq!(&*Mark::plain().script, "return 'redlock: open'");
        assert_eq!(&*Mark::of_run("a").script, "return 'redlock: open' -- a");
        assert_eq!(
            &*Mark::of_evictions("a", 7).script,
            "return 'redlock: evicted' -- a 7"
        );
    }
}
