//! Sends requests to the members of a cluster until one has replied.

mod auth;
mod channels;
mod connector;
mod error;
mod executor;
mod logins;
mod schedule;
mod tries;

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use futures_util::{StreamExt as _, TryFutureExt as _};
use redlock_driver::{Instant, Runtime as _};
use redlock_tokio::Tokio;
use tonic::transport::{Channel, Endpoint};

pub(crate) use self::auth::Auth;
use self::channels::Channels;
pub(crate) use self::error::CallError;
use self::error::TryError;
use self::logins::PROBE_INTERVAL;
use self::schedule::{Schedule, reply_timeout};
pub(crate) use self::tries::Tries;
use crate::api::{self, AuthToken, Call, KeepsKeys, StatusRequest, Watch};

/// The members of one cluster. Each of them can execute every request.
pub(crate) struct Cluster {
    runtime: Tokio,
    channels: Channels,
    auth: Option<Auth>,
    /// The member that has replied last.
    current: AtomicUsize,
    /// The id of the cluster to which the names of the members have led, or 0 before the first reply.
    id: AtomicU64,
}

impl Cluster {
    pub(crate) fn new(runtime: Tokio, endpoints: Vec<Endpoint>, auth: Option<Auth>) -> Self {
        Self {
            channels: Channels::new(&runtime, endpoints),
            runtime,
            auth,
            current: AtomicUsize::new(0),
            id: AtomicU64::new(0),
        }
    }

    pub(crate) const fn runtime(&self) -> &Tokio {
        &self.runtime
    }

    /// Returns the time that is this far from now.
    pub(crate) fn after(&self, time: Duration) -> Instant {
        self.runtime.now().saturating_add(time)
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
        self.channels.close();
        if let Some(auth) = &self.auth {
            auth.logins.clear();
        }
    }

    /// Fails if a reply is from another cluster, while a member is reached at its last address because DNS gives no answer.
    /// The next request then begins with another member, on a new connection.
    pub(crate) fn check_id(&self, id: u64) -> Result<(), CallError> {
        if id == self.id.load(Ordering::Relaxed) {
            return Ok(());
        }
        let Some(cause) = self.channels.dns_failure() else {
            self.id.store(id, Ordering::Relaxed);
            return Ok(());
        };
        let next = (self.current.load(Ordering::Relaxed) + 1) % self.channels.get()?.len();
        self.current.store(next, Ordering::Relaxed);
        self.channels.reopen();
        Err(CallError::passing(cause))
    }

    /// Watches a key at the member that has replied last.
    pub(crate) async fn watch(&self, key: Vec<u8>, end: Instant) -> Result<Watch, CallError> {
        let (channels, token) = (self.channels.get()?, self.token(end).await?);
        let member = self.current.load(Ordering::Relaxed);
        Ok(api::watch(channels[member].clone(), key, token)
            .await
            .map_err(TryError::from)?)
    }

    /// Sends a request to each member, and returns the replies with the names of the members.
    pub(crate) async fn call_each<C: KeepsKeys>(
        &self,
        request: &C,
        end: Instant,
    ) -> Result<Vec<(String, Result<C::Reply, CallError>)>, CallError> {
        let (channels, token) = (self.channels.get()?, &self.token(end).await?);
        let calls = channels
            .iter()
            .zip(self.channels.names())
            .map(|(channel, name)| async move {
                let call = |token| {
                    api::call(channel.clone(), request.clone(), token)
                        .map_err(|status| CallError::from(TryError::from(status)))
                };
                let reply = self.until(end, async {
                    match (call(token.clone()).await, &self.auth) {
                        // A token expires at each member that gets no requests.
                        (Err(error), Some(auth)) if error.is_about_token() => {
                            auth.forget(token);
                            call(self.token(end).await?).await
                        }
                        (reply, _) => reply,
                    }
                });
                (
                    name,
                    reply.await.unwrap_or_else(|| Err(CallError::timeout())),
                )
            });
        Ok(join_all(calls).await)
    }

    /// Does what [`change`](Self::change) does, for a request that changes no key.
    pub(crate) async fn call<C: KeepsKeys>(
        &self,
        request: &C,
        end: Instant,
    ) -> Result<C::Reply, CallError> {
        self.change(request, &mut Tries::default(), end).await
    }

    /// Sends a request, and returns the reply. Fails at `end`.
    ///
    /// The request goes to one member after the other until one replies. So it must be a request that may be executed several
    /// times, and also after `end`.
    pub(crate) async fn change<C: Call>(
        &self,
        request: &C,
        tries: &mut Tries,
        end: Instant,
    ) -> Result<C::Reply, CallError> {
        let mut is_repeated = false;
        loop {
            let token = self.token(end).await?;
            let send = |_, channel| {
                api::call(channel, request.clone(), token.clone()).map_err(TryError::from)
            };
            let reply = self.ask_members(send, C::IS_WRITE, C::is_no, tries, end);
            let Some(auth) = &self.auth else {
                return reply.await;
            };
            let replaced = async {
                auth.silence(
                    &token,
                    &self.runtime,
                    reply_timeout(self.runtime.now(), end),
                )
                .await;
                Box::pin(self.log_in(auth, Some(&token), end)).await
            };
            let reply = tokio::select! {
                biased;
                reply = reply => reply,
                // The requests that are given up stay in `tries`.
                replaced = replaced, if token.is_some() => {
                    replaced?;
                    continue;
                }
            };
            match reply {
                Err(error) if error.is_about_token() => {
                    auth.forget(&token);
                    if is_repeated {
                        return Err(CallError::passing(error.cause));
                    }
                    is_repeated = true;
                }
                Err(error) if !error.is_final => return Err(error),
                // etcd does not check the token of a keep-alive.
                reply if C::IS_STREAM => return reply,
                reply => {
                    auth.on_reply();
                    return reply;
                }
            }
        }
    }

    async fn token(&self, end: Instant) -> Result<AuthToken, CallError> {
        let Some(auth) = &self.auth else {
            return Ok(None);
        };
        match auth.token(None) {
            Some(token) => Ok(token),
            None => Box::pin(self.log_in(auth, None, end)).await,
        }
    }

    /// Gets a new token. Other callers use a `silent` one until then, because it may be valid.
    ///
    /// The future is large and rarely needed, so callers put it into a box.
    async fn log_in(
        &self,
        auth: &Auth,
        silent: Option<&AuthToken>,
        end: Instant,
    ) -> Result<AuthToken, CallError> {
        let has_choice = self.channels.get()?.len() > 1;
        let send = |member, channel: Channel| async move {
            loop {
                // This cheap request tells a busy member from a frozen one. Some versions refuse it without a token.
                if has_choice
                    && let Err(error) = api::call(channel.clone(), StatusRequest {}, None)
                        .await
                        .map_err(TryError::from)
                    && error.is_about_member()
                {
                    return Err(error);
                }
                let login = auth.logins.ask(member, &channel, self.runtime.now());
                if let Some(reply) = self.until(self.after(PROBE_INTERVAL), login).await {
                    return reply;
                }
            }
        };
        // The caller whose turn it is may have a later deadline.
        let _turn = self
            .until(end, auth.turn.acquire())
            .await
            .ok_or_else(CallError::timeout)?;
        if let Some(token) = auth.token(silent) {
            return Ok(token);
        }
        let token = self
            .ask_members(send, false, |_| false, &mut Tries::default(), end)
            .await?;
        auth.on_login(token.clone());
        Ok(token)
    }

    /// Calls `send` for one member after the other. See [`Call`] for `is_write` and `is_no`.
    async fn ask_members<T, F: Future<Output = Result<T, TryError>>>(
        &self,
        send: impl Fn(usize, Channel) -> F,
        is_write: bool,
        is_no: fn(&T) -> bool,
        tries: &mut Tries,
        mut end: Instant,
    ) -> Result<T, CallError> {
        let channels = self.channels.get()?;
        let first = self.current.load(Ordering::Relaxed);
        let mut schedule = Schedule::new(channels.len(), first, self.runtime.now(), end);
        let mut replies = FuturesUnordered::new();
        // The reason for a no may be that another copy was executed first. So the others get a little time to say yes.
        let mut no = None;
        while no.is_none() || !replies.is_empty() {
            let now = self.runtime.now();
            let next = schedule.next().filter(|_| no.is_none());
            let wake_at = match next {
                _ if now >= end => break,
                Some((member, at)) if at <= now => {
                    let sent = tries.begin();
                    let call = send(member, channels[member].clone());
                    replies.push(async move { (member, sent, call.await) });
                    schedule.on_sent(member, is_write, now);
                    continue;
                }
                Some((_, at)) => at.min(end),
                None => end,
            };
            let (member, sent, reply) = tokio::select! {
                biased;
                Some(replied) = replies.next() => replied,
                () = self.runtime.sleep_until(wake_at) => continue,
            };
            match reply {
                Ok(reply) => {
                    self.current.store(member, Ordering::Relaxed);
                    if !is_no(&reply) {
                        return Ok(reply);
                    }
                    tries.rule_out(sent);
                    no = Some(reply);
                    end = end.min(self.runtime.now().saturating_add(schedule.reply_timeout()));
                }
                Err(error) => {
                    if !error.may_be_executed() {
                        tries.rule_out(sent);
                    }
                    let error = CallError::from(error);
                    if error.is_final {
                        return no.ok_or(error);
                    }
                    schedule.on_error(member, error.cause, self.runtime.now());
                }
            }
        }
        no.ok_or_else(|| CallError::passing(self.channels.explain(schedule.into_cause())))
    }
}
