//! Sends requests to the members of a cluster until one has replied.
//!
//! `end` is the deadline of a call. A *token* is what etcd gives a user at a login. [`Tries`]
//! records whether a request may have been executed.

mod auth;
mod choice;
mod connection;
mod connector;
mod deadline;
mod error;
mod executor;
mod logins;
mod member;
mod members;
mod schedule;
mod time;
mod tries;

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use redlock_driver::{Cause, Instant, Problem, Runtime as _};
use redlock_tokio::Tokio;
use tonic::transport::Endpoint;

pub(crate) use self::auth::Auth;
use self::connection::Connection;
pub(crate) use self::deadline::Deadline;
pub(crate) use self::error::CallError;
use self::error::TryError;
use self::logins::PING_INTERVAL;
use self::members::{Members, Target};
use self::schedule::{Schedule, reply_timeout};
pub(crate) use self::time::jittered;
pub(crate) use self::tries::Tries;
use crate::api::{AuthToken, Call, KeepsKeys, StatusRequest, Watch};
use crate::tls::Tls;

/// The members of one cluster. Each of them can execute every request.
pub(crate) struct Cluster {
    runtime: Tokio,
    members: Members,
    tls: Arc<Tls>,
    auth: Option<Auth>,
    /// The member that has replied last.
    current: AtomicUsize,
    /// How long the last reply to a read took, and that to a write.
    read_latency: Mutex<Duration>,
    write_latency: Mutex<Duration>,
}

impl Cluster {
    pub(crate) fn new(
        runtime: Tokio,
        endpoints: Vec<Endpoint>,
        tls: Tls,
        auth: Option<Auth>,
    ) -> Self {
        let tls = Arc::new(tls);
        Self {
            members: Members::new(&runtime, endpoints, &tls),
            runtime,
            tls,
            auth,
            current: AtomicUsize::new(0),
            read_latency: Mutex::default(),
            write_latency: Mutex::default(),
        }
    }

    pub(crate) const fn runtime(&self) -> &Tokio {
        &self.runtime
    }

    /// Returns the time that is this far from now.
    pub(crate) fn after(&self, time: Duration) -> Instant {
        self.runtime.now().saturating_add(time)
    }

    /// Returns the deadline of a call for which no caller waits, and which may take this long.
    pub(crate) fn in_background(&self, time: Duration) -> Deadline {
        Deadline {
            due: self.runtime.now(),
            end: self.after(time),
        }
    }

    /// Returns the output of a future, or `None` if `end` comes first.
    pub(crate) async fn until<T>(
        &self,
        end: Instant,
        future: impl Future<Output = T>,
    ) -> Option<T> {
        tokio::select! {
            biased;
            output = future => Some(output),
            () = self.runtime.sleep_until(end) => None,
        }
    }

    /// Sends the next request to this member first.
    #[cfg(test)]
    pub(crate) fn prefer(&self, member: usize) {
        self.current.store(member, Ordering::Relaxed);
    }

    pub(crate) fn close(&self) {
        self.members.close();
        if let Some(auth) = &self.auth {
            auth.logins.clear();
        }
    }

    /// Returns why previous credentials or certificates are in use, if they are.
    pub(crate) fn provider_failure(&self, problem: Problem) -> Option<Cause> {
        match problem {
            Problem::NoCredentials => self.auth.as_ref()?.logins.provider_failure(),
            Problem::NoCertificates => self.tls.failure(),
            _ => None,
        }
    }

    /// Watches a key at the member that has replied last.
    pub(crate) async fn watch(&self, key: &[u8], end: Instant) -> Result<Watch, CallError> {
        let token = &self.token(end.into()).await?;

        let target = Target::only(self.current.load(Ordering::Relaxed), end);
        let watch = |connection: Arc<Connection>| async move {
            connection.watch(key.to_vec(), token.clone()).await
        };
        Ok(self.members.with_connection(target, watch).await?)
    }

    /// Sends a request to each member, and returns the replies with the names of the members.
    pub(crate) async fn call_each<C: KeepsKeys>(
        &self,
        request: &C,
        end: Instant,
    ) -> Result<Vec<(String, Result<C::Reply, CallError>)>, CallError> {
        let token = &self.token(end.into()).await?;

        let calls = (0..self.members.len()).map(|member| async move {
            let call = self.call_member(member, request, token, end);
            let reply = self.until(end, call).await;
            reply.unwrap_or_else(|| Err(CallError::timeout()))
        });
        let replies = join_all(calls).await;

        Ok(self.members.names().zip(replies).collect())
    }

    /// Sends a request to one member, and once more with a new token if it refuses this one.
    async fn call_member<C: KeepsKeys>(
        &self,
        member: usize,
        request: &C,
        token: &AuthToken,
        end: Instant,
    ) -> Result<C::Reply, CallError> {
        let target = Target::only(member, end);
        let reply = self.members.call(target, request, token).await;

        match (reply.map_err(CallError::from), &self.auth) {
            // A token expires at each member that gets no requests.
            (Err(error), Some(auth)) if error.is_about_token() => {
                auth.forget(token);
                let new_token = self.token(end.into()).await?;
                Ok(self.members.call(target, request, &new_token).await?)
            }
            (reply, _) => reply,
        }
    }

    /// Does what [`change`](Self::change) does, for a request that changes no key.
    pub(crate) async fn call<C: KeepsKeys>(
        &self,
        request: &C,
        deadline: impl Into<Deadline>,
    ) -> Result<C::Reply, CallError> {
        self.change(request, &mut Tries::default(), deadline).await
    }

    /// Sends a request, and returns the reply. Fails at the deadline.
    ///
    /// The request goes to one member after the other until one replies. So it must be a request
    /// that may be executed several times, and also after the deadline.
    ///
    /// It starts over with a new token if etcd refuses the old one, but only once, and whenever a
    /// token gets no replies for too long.
    pub(crate) async fn change<C: Call>(
        &self,
        request: &C,
        tries: &mut Tries,
        deadline: impl Into<Deadline>,
    ) -> Result<C::Reply, CallError> {
        let deadline = deadline.into();
        let start = self.runtime.now();
        let mut is_repeated = false;

        loop {
            let token = self.token(deadline).await?;
            let send = |target| self.members.call(target, request, &token);
            let reply = self.ask_members(send, C::IS_WRITE, C::is_no, tries, deadline);
            let Some(auth) = &self.auth else {
                return reply.await;
            };

            // After the restore of a backup, requests with an older token get no reply at all. If
            // etcd has authentication disabled, `token` is `None`, and there is none to replace.
            let replaced = async {
                let interval = reply_timeout(self.runtime.now(), deadline.end);
                auth.silence(&token, &self.runtime, interval).await;
                Box::pin(self.log_in(auth, Some(&token), deadline)).await
            };
            let reply = tokio::select! {
                biased;
                reply = reply => reply,
                // The silent token was replaced, so the request starts over. Its copies with the
                // old token may still be executed, and `tries` goes on counting them.
                replaced = replaced, if token.is_some() => {
                    replaced?;
                    continue;
                }
            };

            match reply {
                Err(error) if error.is_about_token() => {
                    auth.forget(&token);
                    if is_repeated {
                        return Err(CallError::transient(error.cause));
                    }
                    is_repeated = true;
                }
                // All other results are returned. Those that show that the token works also reset
                // the time of its silence (`on_reply`). A transient error does not show that.
                Err(error) if !error.is_final => return Err(error),
                // Nor does a keep-alive, the only call on a stream: etcd does not check its token.
                reply if C::IS_STREAM => return reply,
                reply => {
                    auth.on_reply(self.runtime.now().saturating_since(start));
                    return reply;
                }
            }
        }
    }

    /// Returns the token for a request, and logs in if there is none.
    async fn token(&self, deadline: Deadline) -> Result<AuthToken, CallError> {
        let Some(auth) = &self.auth else {
            return Ok(None);
        };
        match auth.token(None) {
            Some(token) => Ok(token),
            None => Box::pin(self.log_in(auth, None, deadline)).await,
        }
    }

    /// Gets a new token. `silent` is an old one whose requests get no reply. Other callers use that
    /// one meanwhile, because it may be valid.
    ///
    /// The future is large and rarely needed, so callers put it into a box.
    async fn log_in(
        &self,
        auth: &Auth,
        silent: Option<&AuthToken>,
        deadline: Deadline,
    ) -> Result<AuthToken, CallError> {
        // One caller logs in at a time. That one may have a later deadline, so the wait for it is
        // limited to ours.
        let _turn = self
            .until(deadline.end, auth.turn.acquire())
            .await
            .ok_or_else(CallError::timeout)?;

        // The caller before this one may have logged in.
        if let Some(token) = auth.token(silent) {
            return Ok(token);
        }

        let send = |target: Target| {
            let log_in = move |connection| self.log_in_at(auth, target.member, connection);
            self.members.with_connection(target, log_in)
        };
        // A silent member does not get the login again, and each token counts as a success.
        let is_write = false;
        let is_no: fn(&AuthToken) -> bool = |_| false;
        let token = self
            .ask_members(send, is_write, is_no, &mut Tries::default(), deadline)
            .await?;
        auth.on_login(token.clone());
        Ok(token)
    }

    /// Waits for a login at one member. If there is a choice of members, it checks at intervals
    /// that this one runs, and fails if it does not.
    async fn log_in_at(
        &self,
        auth: &Auth,
        member: usize,
        connection: Arc<Connection>,
    ) -> Result<AuthToken, TryError> {
        let has_choice = self.members.len() > 1;

        loop {
            if has_choice {
                // This cheap request tells a busy member from a frozen one. Some versions refuse it
                // without a token, which also shows that the member runs.
                let no_token = None;
                let status = connection.call(StatusRequest {}, no_token, None).await;
                if let Err(error) = status
                    && error.is_about_member()
                {
                    return Err(error);
                }
            }

            // Dropping this future does not end the login, so the next round waits for the same
            // one.
            let login = auth.logins.ask(member, &connection, self.runtime.now());
            if let Some(reply) = self.until(self.after(PING_INTERVAL), login).await {
                return reply;
            }
        }
    }

    /// Calls `send` for one member after the other, at the times of a [`Schedule`], and returns the
    /// first reply. With `is_write`, a silent member gets the request again.
    ///
    /// `is_no` recognizes a *refusal*: a reply that nothing was changed. Its reason may be that
    /// another copy of the request was executed first. So it is returned only after the copies in
    /// flight have had a little time to succeed. No further copy is sent meanwhile.
    async fn ask_members<T, F: Future<Output = Result<T, TryError>>>(
        &self,
        send: impl Fn(Target) -> F,
        is_write: bool,
        is_no: fn(&T) -> bool,
        tries: &mut Tries,
        deadline: Deadline,
    ) -> Result<T, CallError> {
        let first = self.current.load(Ordering::Relaxed);
        let start = self.runtime.now();
        let latency = self.expected_latency(is_write);
        let mut end = deadline.next_after(start);
        let others_asked_at = start.saturating_add(2 * reply_timeout(start, end));
        let mut schedule = Schedule::new(self.members.len(), first, latency, start, deadline);
        let mut replies = FuturesUnordered::new();
        let mut refusal = None;

        while refusal.is_none() || !replies.is_empty() {
            let now = self.runtime.now();

            // A call becomes overdue only by silence. Its caller must learn of any other cause.
            if now >= end && refusal.is_none() && self.may_reply_late(&schedule) {
                end = deadline.end;
            }
            if now >= end {
                break;
            }

            // Send the next copy if it is due. Otherwise wait for a reply until it is.
            let next = match refusal {
                Some(_) => None,
                None => schedule.next(),
            };
            let wake_at = match next {
                Some((member, at)) if at <= now => {
                    let sent = tries.begin();
                    let call = send(Target {
                        member,
                        deadline,
                        were_others_asked: now >= others_asked_at,
                    });
                    replies.push(async move { (member, sent, now, call.await) });
                    schedule.on_sent(member, is_write, now);
                    continue;
                }
                Some((_, at)) => at.min(end),
                None => end,
            };

            let (member, sent, sent_at, reply) = tokio::select! {
                biased;
                Some(replied) = replies.next() => replied,
                () = self.runtime.sleep_until(wake_at) => continue,
            };

            match reply {
                Ok(reply) => {
                    self.current.store(member, Ordering::Relaxed);
                    *self.latency(is_write) = self.runtime.now().saturating_since(sent_at);
                    if !is_no(&reply) {
                        return Ok(reply);
                    }

                    // This copy has changed nothing. The others get one more reply timeout at most.
                    tries.rule_out(sent);
                    refusal = Some(reply);
                    end = end.min(self.runtime.now().saturating_add(schedule.reply_timeout()));
                }
                Err(error) => {
                    if !error.may_be_executed() {
                        tries.rule_out(sent);
                    }

                    if error.is_final() {
                        return refusal.ok_or_else(|| error.into());
                    }

                    let now = self.runtime.now();
                    if error.is_overload() {
                        schedule.on_overload(member, error.into_cause(), now);
                    } else {
                        schedule.on_error(member, error.into_cause(), now);
                    }
                }
            }
        }

        // The member may be frozen, so the next call must reach the others within its time.
        if refusal.is_none() && !schedule.has_asked_majority() {
            *self.latency(false) /= 2;
            *self.latency(true) /= 2;
        }
        refusal.ok_or_else(|| CallError::transient(self.members.explain(schedule.into_cause())))
    }

    fn may_reply_late(&self, schedule: &Schedule) -> bool {
        schedule.has_silent_member() && self.members.connect_step().is_none()
    }

    /// Returns how long a reply may take. The last write may be long ago, and is no faster than a
    /// read.
    fn expected_latency(&self, is_write: bool) -> Duration {
        let read = *self.latency(false);
        read.max(*self.latency(is_write))
    }

    fn latency(&self, is_write: bool) -> MutexGuard<'_, Duration> {
        let latency = if is_write {
            &self.write_latency
        } else {
            &self.read_latency
        };
        latency.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
