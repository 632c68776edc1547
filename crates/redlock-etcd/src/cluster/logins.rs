//! Sends as few logins as possible.
//!
//! etcd hashes the password for each login, also if the client has stopped waiting. When many
//! programs start together, that takes longer than their commands may. So a login outlasts its
//! command, and the next command gets the reply.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, Shared, select_all};
use redlock_driver::{Cause, Instant, Problem};
use tokio::runtime::{Handle, Id};

use super::connection::Connection;
use super::error::TryError;
use crate::api::{AuthToken, AuthenticateRequest};
use crate::provider::{Provider, Secret};

/// The logins whose replies were not used yet: at most one for each member.
pub(super) struct Logins {
    credentials: Arc<Provider<AuthenticateRequest>>,
    sent: Mutex<Vec<Login>>,
    /// A login has succeeded, so leases may depend on the next one.
    is_urgent: AtomicBool,
}

#[derive(Clone)]
struct Login {
    member: usize,
    sent_at: Instant,
    /// When the member was last known to run.
    seen_at: Instant,
    /// The runtime of the connection. A caller on another one cannot rely on it to run.
    runtime: Option<Id>,
    reply: Shared<BoxFuture<'static, Result<AuthToken, TryError>>>,
}

impl Logins {
    pub(super) fn new(credentials: Provider<AuthenticateRequest>) -> Self {
        Self {
            credentials: Arc::new(credentials),
            sent: Mutex::default(),
            is_urgent: AtomicBool::new(false),
        }
    }

    /// Waits for the logins that are under way, and returns the first token or final error. A
    /// transient error is returned only if it comes from `member`, because the caller holds it
    /// against that member.
    ///
    /// The caller has seen `member` run at `now`. [`send_if_due`](Self::send_if_due) decides
    /// whether it gets a login too. If the future is dropped, the logins go on.
    pub(super) async fn ask(
        &self,
        member: usize,
        connection: &Arc<Connection>,
        now: Instant,
    ) -> Result<AuthToken, TryError> {
        loop {
            let logins = self.send_if_due(member, connection, now);
            let replies = logins.iter().map(|login| login.reply.clone());
            let (reply, index, _) = select_all(replies).await;

            let error = match reply {
                Ok(token) => {
                    // From here on leases may be held, and their renewals would wait for the next
                    // login.
                    self.is_urgent.store(true, Ordering::Relaxed);
                    self.clear();
                    return Ok(token);
                }
                Err(error) => error,
            };
            if error.is_final() {
                self.clear();
                return Err(error);
            }

            self.sent().retain(|login| !login.has_failed());
            if logins[index].member == member {
                return Err(error);
            }
        }
    }

    /// Returns why the previous credentials are in use, if they are.
    pub(super) fn provider_failure(&self) -> Option<Cause> {
        self.credentials.failure()
    }

    /// Gives up all logins. Each of them keeps a connection open.
    pub(super) fn clear(&self) {
        self.sent().clear();
    }

    /// Sends a login to `member` if it has none and all others are late. Returns the logins to wait
    /// for, which are at least one.
    fn send_if_due(&self, member: usize, connection: &Arc<Connection>, now: Instant) -> Vec<Login> {
        let runtime = Handle::try_current().ok().map(|runtime| runtime.id());
        let mut sent = self.sent();
        sent.retain(|login| {
            login.runtime == runtime && now.saturating_since(login.sent_at) < LIFETIME
        });

        let is_late = |login: &Login| now.saturating_since(login.seen_at) >= LOGIN_TIMEOUT;
        if let Some(own) = sent.iter_mut().find(|login| login.member == member) {
            // The member runs, so it is probably still hashing the password, and its login gets
            // more time. But it may also have passed the login to a leader that has died, and says
            // so only after 7 s. Held leases cannot wait for that, so an urgent login gets no more
            // time: it becomes late, and another member is asked.
            if !self.is_urgent.load(Ordering::Relaxed) {
                own.seen_at = now;
            }
        } else if sent.len() < MAX_LOGINS && sent.iter().all(is_late) {
            let reply = log_in(Arc::clone(connection), Arc::clone(&self.credentials))
                .boxed()
                .shared();
            sent.push(Login {
                member,
                sent_at: now,
                seen_at: now,
                runtime,
                reply,
            });
        }

        sent.clone()
    }

    fn sent(&self) -> MutexGuard<'_, Vec<Login>> {
        self.sent.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Login {
    fn has_failed(&self) -> bool {
        matches!(self.reply.peek(), Some(Err(_)))
    }
}

impl Secret for AuthenticateRequest {
    const MISSING: Problem = Problem::NoCredentials;

    fn check(&self) -> Result<(), &'static str> {
        if self.name.is_empty() || self.password.is_empty() {
            return Err("the name or the password is empty");
        }
        Ok(())
    }
}

async fn log_in(
    connection: Arc<Connection>,
    credentials: Arc<Provider<AuthenticateRequest>>,
) -> Result<AuthToken, TryError> {
    let current = credentials.current(connection.member()).await;
    let Some(request) = current.map_err(TryError::not_sent)? else {
        return Ok(None);
    };

    match connection.call(request, None, None).await {
        Ok(reply) => Ok(reply.token.parse().ok()),
        Err(error) if error.says("authentication is not enabled") => Ok(None),
        Err(error) => Err(error),
    }
}

/// How often a caller that waits for a login finds out which members run.
pub(super) const PING_INTERVAL: Duration = Duration::from_millis(500);

/// How long a member with a login may be silent before another one gets a login too. A renewal at a
/// third of a ttl of 10 s outlasts it.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(3);

/// If two members fall silent after their logins, they are probably overloaded. A third login would
/// add to that.
const MAX_LOGINS: usize = 2;

/// When a login is given up.
const LIFETIME: Duration = Duration::from_secs(30);
