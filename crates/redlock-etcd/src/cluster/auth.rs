//! Keeps the token of a user, and decides when it needs a new one.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use redlock_driver::{Instant, Runtime as _};
use redlock_tokio::Tokio;
use tokio::sync::Semaphore;

use super::logins::Logins;
use super::time::TICK;
use crate::api::{AuthToken, AuthenticateRequest};
use crate::provider::Provider;

/// Credentials, and the token that the cluster has given for them.
pub(crate) struct Auth {
    pub(super) logins: Logins,
    /// One caller logs in, and the others wait for its token.
    pub(super) turn: Semaphore,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    token: Option<AuthToken>,
    /// Since when requests with this token wait, and none has got a reply.
    silent_since: Option<Instant>,
    /// How many tokens were replaced for that reason since the last reply that was in time.
    silent_tokens: u32,
}

impl Auth {
    pub(crate) fn new(user: Provider<AuthenticateRequest>) -> Self {
        let logins = Logins::new(user);
        Self {
            logins,
            turn: Semaphore::new(1),
            state: Mutex::default(),
        }
    }

    /// Returns the token, unless it is `silent`: one whose requests get no reply.
    pub(super) fn token(&self, silent: Option<&AuthToken>) -> Option<AuthToken> {
        self.state()
            .token
            .clone()
            .filter(|token| Some(token) != silent)
    }

    /// Stores a new token.
    pub(super) fn on_login(&self, token: AuthToken) {
        let mut state = self.state();
        state.silent_since = None;

        // A token that etcd has refused is forgotten before the login, so this one was silent.
        let replaced = state.token.replace(token);
        if replaced.is_some() {
            state.silent_tokens = MAX_DOUBLINGS.min(state.silent_tokens + 1);
        }
    }

    /// Forgets the token, unless it was replaced already.
    pub(super) fn forget(&self, token: &AuthToken) {
        self.state().token.take_if(|current| current == token);
    }

    /// Notes that a request has got a reply after this time.
    pub(super) fn on_reply(&self, took: Duration) {
        let mut state = self.state();
        state.silent_since = None;

        // If a late reply ended the backoff, a slow cluster would get a login for each request.
        if took < MAX_SILENCE {
            state.silent_tokens = 0;
        }
    }

    /// Resolves when a request that waits should get another token. Checks once in each `interval`.
    ///
    /// A token names a raft index, and a member waits for that index before it accepts or refuses
    /// the token. The restore of a backup resets the index, so requests with an older token get no
    /// reply at all.
    pub(super) async fn silence(&self, token: &AuthToken, runtime: &Tokio, interval: Duration) {
        loop {
            let start = runtime.now();
            runtime.sleep_until(start.saturating_add(interval)).await;

            let mut state = self.state();
            if state.token.as_ref() != Some(token) {
                // Another caller has replaced or forgotten the token.
                return;
            }

            // The reply may have arrived while the runtime was blocked.
            if runtime.now().saturating_since(start) > interval + TICK {
                state.silent_since = None;
                continue;
            }

            let since = *state.silent_since.get_or_insert(start);
            // The limit doubles, because logins would keep an overloaded cluster overloaded.
            let limit = MAX_SILENCE * (1 << state.silent_tokens);
            if runtime.now().saturating_since(since) >= limit {
                return;
            }
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// How long all requests may stay without a reply before the token is replaced. Most elections are
/// shorter.
const MAX_SILENCE: Duration = Duration::from_secs(2);
/// How often that time is doubled while the silence lasts, which gives 64 s at most.
const MAX_DOUBLINGS: u32 = 5;

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn tokens_are_replaced_ever_more_rarely_until_a_reply() {
        let auth = Auth::new(Provider::default());
        let runtime = Tokio::default();

        for (number, seconds) in [2, 4, 8, 16, 32, 64, 64, 2].into_iter().enumerate() {
            let token = Some(number.into());
            auth.on_login(token.clone());
            if seconds == 2 {
                auth.on_reply(Duration::ZERO);
            }
            let start = runtime.now();
            auth.silence(&token, &runtime, Duration::from_millis(500))
                .await;
            assert_eq!(runtime.now().saturating_since(start).as_secs(), seconds);
            assert_eq!(auth.token(None).as_ref(), Some(&token));
        }
    }
}
