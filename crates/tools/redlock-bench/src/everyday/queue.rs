//! Adds and processes items with `redlock-claims`, or with a list and redis-rs.

use std::time::Duration;

use redis::Cmd;
use redlock_claims::Claims;
use redlock_tokio::{Config, Manager, Tokio};

use super::plain::Plain;
use super::tally::Outcome;
use super::{PATIENCE, TTL};
use crate::failure::Failure;
use crate::subject::Kind;

pub(super) enum Queue {
    Claims(Box<Claims<Tokio>>),
    /// A worker moves an item from `ready` to `taken`, and removes it there after its work.
    Lists {
        client: Plain,
        ready: String,
        taken: String,
    },
}

impl Queue {
    /// Connects with the library's default timeouts, unless `timeout` is given.
    pub(super) async fn connect(
        kind: Kind,
        url: &str,
        name: &str,
        timeout: Option<Duration>,
    ) -> Result<Self, Failure> {
        match kind {
            Kind::Redlock => {
                let config = match timeout {
                    Some(timeout) => Config::builder().operation_timeout(timeout),
                    None => Config::builder(),
                };
                let manager = Manager::single(url, config.build()?)?;
                let claims = Claims::new(&manager, name)?;
                let claims = claims.configure(|settings| settings.ttl(TTL))?;
                Ok(Self::Claims(Box::new(claims)))
            }
            Kind::Baseline => Ok(Self::Lists {
                client: Plain::connect(url, timeout).await?,
                ready: format!("{name}:ready"),
                taken: format!("{name}:taken"),
            }),
            Kind::Rslock => Err("rslock has no queue".into()),
        }
    }

    pub(super) async fn add(&self, id: &str) -> Result<(), Failure> {
        match self {
            Self::Claims(claims) => {
                claims.add(id, "").await?;
            }
            Self::Lists { client, ready, .. } => client.query::<()>(&Cmd::lpush(ready, id)).await?,
        }
        Ok(())
    }

    /// Takes an item, runs `work` with its id, and completes it. Returns `None` if it got no item.
    /// A failure to complete shows as an item that is left or repeated.
    pub(super) async fn process(&self, work: impl AsyncFnOnce(&str)) -> Option<Outcome> {
        match self {
            Self::Claims(claims) => {
                let Ok(Some(claim)) = claims.claim_within(PATIENCE).await else {
                    return None;
                };

                if claim.run(work(claim.id())).await.is_err() {
                    return Some(Outcome::Lost);
                }

                let _ = claim.complete().await;
                Some(Outcome::Done)
            }
            Self::Lists {
                client,
                ready,
                taken,
            } => {
                let mut take = redis::cmd("EVAL");
                take.arg(TAKE).arg(2).arg(ready).arg(taken);
                let Ok(Some(id)) = client.query::<Option<String>>(&take).await else {
                    return None;
                };

                work(&id).await;

                let _ = client.query::<()>(&Cmd::lrem(taken, 1, &id)).await;
                Some(Outcome::Done)
            }
        }
    }

    /// Counts the items that are not completed.
    pub(super) async fn count_left(&self) -> Result<usize, Failure> {
        match self {
            Self::Claims(claims) => {
                let counts = claims.counts().await?;
                Ok((counts.ready + counts.later + counts.claimed + counts.failed) as usize)
            }
            Self::Lists {
                client,
                ready,
                taken,
            } => {
                let ready: usize = client.query(&Cmd::llen(ready)).await?;
                let taken: usize = client.query(&Cmd::llen(taken)).await?;
                Ok(ready + taken)
            }
        }
    }
}

/// Returns the worker's unfinished item first. Otherwise each unanswered try would lose an item.
const TAKE: &str =
    "return redis.call('LINDEX', KEYS[2], 0) or redis.call('RPOPLPUSH', KEYS[1], KEYS[2])";
