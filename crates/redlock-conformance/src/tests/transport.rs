//! Correct transports pass, and each fault fails at its check.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::{Stream, unfold};
use redlock_core::{
    Cause, CauseKind, Command, CommandExtras, DelayedRelease, Fault, Intent, Reply, Ttl,
};
use redlock_driver::{IntoNode as _, MemoryServer, Node, Transport};

use super::wrong::{Kind, Wrong};
use crate::run::Check;
use crate::{check_transport, transport_checks};

/// The fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Flaw {
    None,
    SendsTwice,
    HasNoScripts,
    ExtendsAnyToken,
    NeverExpires,
    MixesUpMany,
    MixesUpAfterADrop,
    IgnoresProposals,
    LocksOneKey,
    ExtendsOneKey,
    DeletesOneKey,
    KeepsTheToken,
    ReleasesOneKey,
    RepeatsTheTtl,
    ReportsNoDeletes,
    ForgetsDeletes,
    Panics,
}

struct Wired {
    flaw: Flaw,
    server: MemoryServer,
    /// The same server.
    nodes: Arc<[Node]>,
    waiting: Arc<AtomicUsize>,
    dropped: Arc<AtomicUsize>,
}

impl Wired {
    fn new(flaw: Flaw) -> Self {
        let runtime = Wrong::new(Kind::Right);
        let server = MemoryServer::new(runtime.clone());
        server.set_request_delay(Duration::from_millis(1));
        let nodes = [(&server).into_node(&runtime).unwrap()].into();
        Self {
            flaw,
            server,
            nodes,
            waiting: Arc::default(),
            dropped: Arc::default(),
        }
    }
}

impl Transport for Wired {
    fn send(
        &self,
        command: &Command,
    ) -> impl Future<Output = Result<Reply, Fault>> + Send + 'static {
        let flaw = self.flaw;
        let mut command = command.clone();
        let of_a_lease = command.id.get() < 100;
        match (flaw, &mut command.intent) {
            (Flaw::Panics, _) => std::panic::resume_unwind(Box::new("not implemented")),
            (Flaw::NeverExpires, Intent::SetNxPx { ttl, .. }) => {
                *ttl = Ttl::from_millis(60_000).unwrap();
            }
            (Flaw::ForgetsDeletes, Intent::CompareAndDelete { .. }) if of_a_lease => {
                command.key = "another".into();
            }
            _ => {}
        }
        let send = || -> BoxFuture<'static, _> { Box::pin(self.nodes.send(&command)) };
        let first = send();
        let again = (flaw == Flaw::SendsTwice).then(send);
        let fenced = matches!(command.intent, Intent::FencedAcquire { .. });
        let extends = matches!(command.intent, Intent::CompareAndPexpire { .. });
        let many = self.waiting.fetch_add(1, Ordering::Relaxed) > 50;
        let call = Call {
            waiting: Arc::clone(&self.waiting),
            dropped: Arc::clone(&self.dropped),
            over: false,
        };
        let after_a_drop = self.dropped.load(Ordering::Relaxed) > 0;
        async move {
            let mut call = call;
            let mut reply = first.await;
            if let Some(again) = again {
                reply = again.await;
            }
            call.over = true;
            match flaw {
                Flaw::HasNoScripts if fenced => {
                    Err(Fault::NotExecuted(Cause::new(CauseKind::UnexpectedReply)))
                }
                Flaw::ExtendsAnyToken if extends => Ok(Reply::Int(1)),
                Flaw::MixesUpMany if many => Ok(Reply::Ok),
                Flaw::MixesUpAfterADrop if after_a_drop => Ok(Reply::Ok),
                _ => reply,
            }
        }
    }

    fn supports_extras(&self) -> bool {
        // This flaw shows in the last check, so a transport without extras passes the others.
        self.flaw != Flaw::ForgetsDeletes
    }

    fn send_with_extras(
        &self,
        command: &Command,
        extras: &CommandExtras,
    ) -> impl Future<Output = Result<Reply, Fault>> + Send + 'static {
        assert!(self.supports_extras());
        let mut extras = extras.clone();
        match (self.flaw, &command.intent) {
            (Flaw::IgnoresProposals, _) => extras.proposal = None,
            (Flaw::LocksOneKey, Intent::FencedAcquire { .. })
            | (Flaw::ExtendsOneKey, Intent::CompareAndPexpire { .. })
            | (Flaw::DeletesOneKey, Intent::CompareAndDelete { .. }) => extras.resources = None,
            _ => {}
        }
        let sent: BoxFuture<'static, _> = Box::pin(self.nodes.send_with_extras(command, &extras));
        sent
    }

    fn send_delayed_release(
        &self,
        command: &Command,
        extras: &CommandExtras,
        mut release: DelayedRelease,
    ) -> Option<impl Future<Output = Result<Reply, Fault>> + Send + 'static> {
        let Intent::CompareAndPexpire { token, ttl } = command.intent else {
            unreachable!()
        };
        let mut extras = extras.clone();
        match self.flaw {
            Flaw::ForgetsDeletes => return None,
            Flaw::KeepsTheToken => release.replacement = token,
            Flaw::ReleasesOneKey => extras.resources = None,
            Flaw::RepeatsTheTtl => {
                let again = Intent::CompareAndPexpire {
                    token: release.replacement,
                    ttl,
                };
                self.server
                    .with(|node, now| node.execute(now, &command.key, &again));
            }
            _ => {}
        }
        let reply = self
            .server
            .with(|node, now| node.execute_delayed_release(now, command, &extras, release));
        Some(std::future::ready(Ok(reply)))
    }

    fn watch(
        &self,
        key: &Arc<str>,
    ) -> Option<impl Stream<Item = Option<Vec<u8>>> + Send + 'static> {
        let flaw = self.flaw;
        let server = self.server.clone();
        let key = Arc::clone(key);
        let changes = unfold(None, move |last| {
            let server = server.clone();
            let key = Arc::clone(&key);
            async move {
                loop {
                    let value = server.get(&key).map(String::into_bytes);
                    let hidden =
                        flaw == Flaw::ReportsNoDeletes && last.is_some() && value.is_none();
                    if !hidden && last.as_ref() != Some(&value) {
                        return Some((value.clone(), Some(value)));
                    }
                    tokio::time::sleep(Duration::from_millis(1)).await;
                }
            }
        });
        matches!(flaw, Flaw::None | Flaw::ReportsNoDeletes).then_some(changes)
    }
}

/// A command in progress.
struct Call {
    waiting: Arc<AtomicUsize>,
    dropped: Arc<AtomicUsize>,
    over: bool,
}

impl Drop for Call {
    fn drop(&mut self) {
        self.waiting.fetch_sub(1, Ordering::Relaxed);
        self.dropped
            .fetch_add(usize::from(!self.over), Ordering::Relaxed);
    }
}

#[tokio::test(start_paused = true)]
async fn correct_transport_passes() {
    let report = check_transport(Wrong::new(Kind::Right), Wired::new(Flaw::None)).await;
    let report = report.unwrap_or_else(|violation| panic!("{violation}"));
    let checks = transport_checks::<Wrong, _>(Wired::new(Flaw::None));
    let names: Vec<_> = checks.iter().map(Check::name).collect();
    assert_eq!((report.passed(), names.len()), (&names[..], 9));
}

#[tokio::test(start_paused = true)]
async fn wrong_transports_fail() {
    for (flaw, check, seen) in [
        (
            Flaw::SendsTwice,
            "transport::carries_every_command",
            "set-nx-px with no key got the reply No",
        ),
        (
            Flaw::HasNoScripts,
            "transport::carries_every_command",
            "fenced-acquire failed",
        ),
        (
            Flaw::ExtendsAnyToken,
            "transport::carries_every_command",
            "compare-and-pexpire with no key",
        ),
        (
            Flaw::Panics,
            "transport::carries_every_command",
            "panicked: not implemented",
        ),
        (
            Flaw::NeverExpires,
            "transport::lets_keys_expire",
            "deleting a key set for 150ms got the reply",
        ),
        (
            Flaw::MixesUpMany,
            "transport::serves_many_callers",
            "among many commands",
        ),
        (
            Flaw::MixesUpAfterADrop,
            "transport::forgets_dropped_calls",
            "a command that must be refused got Yes",
        ),
        (
            Flaw::IgnoresProposals,
            "transport::heeds_proposals",
            "got the number",
        ),
        (
            Flaw::LocksOneKey,
            "transport::locks_several_keys",
            "fenced-acquire with two keys",
        ),
        (
            Flaw::ExtendsOneKey,
            "transport::locks_several_keys",
            "compare-and-pexpire with two keys",
        ),
        (
            Flaw::DeletesOneKey,
            "transport::locks_several_keys",
            "two keys that were deleted together",
        ),
        (
            Flaw::KeepsTheToken,
            "transport::delays_releases",
            "compare-and-pexpire of key 1 succeeded",
        ),
        (
            Flaw::ReleasesOneKey,
            "transport::delays_releases",
            "compare-and-pexpire of key 2 succeeded",
        ),
        (
            Flaw::RepeatsTheTtl,
            "transport::delays_releases",
            "and repeated, an acquire got Yes",
        ),
        (
            Flaw::ReportsNoDeletes,
            "transport::reports_changes",
            "after a delete, watch() reported",
        ),
        (
            Flaw::ForgetsDeletes,
            "transport::carries_a_lease",
            "releasing a lease",
        ),
    ] {
        let violation = check_transport(Wrong::new(Kind::Right), Wired::new(flaw))
            .await
            .unwrap_err();
        assert_eq!(violation.check, check, "{flaw:?}: {violation}");
        assert!(violation.seen.contains(seen), "{flaw:?}: {violation}");
    }
}
