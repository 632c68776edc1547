//! Checks of `send_delayed_release`. They pass if the transport has no such step.
//!
//! `must` fails a check at once. After a failed `should` it is tried again, because a busy machine
//! may be the cause. `Vote::Yes(None)` is a success without a fencing token.

use std::sync::Arc;

use redlock_core::{CommandExtras, Vote};
use redlock_driver::{Runtime, Transport};

use super::super::key::key;
use super::super::outcome::{Outcome, must, should};
use super::super::time::pause;
use super::bench::{LONG, TransportBench, delete, extend, set, token};

/// Checks delayed releases, which keep a key locked for a time under a replacement token. Passes if
/// the transport has none.
pub(super) async fn delays_releases<R: Runtime, T: Transport>(
    bench: TransportBench<R, T>,
) -> Outcome {
    let free_key = key()?;
    let extras = CommandExtras::default();
    let tokens = [token()?, token()?];
    let Some(vote) = bench.release(&free_key, &extras, tokens, LONG).await? else {
        return Ok(());
    };
    must(
        vote == Vote::No,
        format_args!("a delayed release of no key got the reply {vote:?}"),
    )?;

    replaces_the_token(&bench, &[key()?.into()]).await?;
    if bench.transport.supports_several_resources() {
        replaces_the_token(&bench, &[key()?.into(), key()?.into()]).await?;
    }
    sets_the_ttl_once(&bench).await
}

/// Checks that a delayed release needs our token, and may be repeated. Afterwards the keys stay
/// locked, and our token can neither extend nor delete them.
async fn replaces_the_token<R: Runtime, T: Transport>(
    bench: &TransportBench<R, T>,
    keys: &[Arc<str>],
) -> Outcome {
    let ours = token()?;
    let replacement = token()?;
    let mut extras = CommandExtras::default();
    extras.resources = (keys.len() > 1).then(|| keys.into());
    for key in keys {
        bench.vote(key, set(ours, LONG)?).await?;
    }

    for (tokens, expected, case) in [
        ([token()?, token()?], Vote::No, "another token"),
        ([ours, replacement], Vote::Yes(None), "this token"),
        ([ours, replacement], Vote::Yes(None), "the replacement"),
    ] {
        let Some(vote) = bench.release(&keys[0], &extras, tokens, LONG).await? else {
            return Ok(());
        };
        must(
            vote == expected,
            format_args!("a delayed release of a key with {case} got the reply {vote:?}"),
        )?;
    }

    for (number, key) in (1..).zip(keys) {
        for intent in [extend(ours, LONG)?, delete(ours), set(token()?, LONG)?] {
            let name = intent.name();
            let vote = bench.vote(key, intent).await?;
            must(
                vote == Vote::No,
                format_args!("after a delayed release, {name} of key {number} succeeded"),
            )?;
        }
    }
    Ok(())
}

/// Checks that a delayed release sets a longer or shorter ttl, and that its repetition does not.
async fn sets_the_ttl_once<R: Runtime, T: Transport>(bench: &TransportBench<R, T>) -> Outcome {
    let lengthened = key()?;
    let shortened = key()?;
    let ours = token()?;
    let replacement = token()?;
    let (short, wait) = bench.short_ttl();

    for (key, before, span) in [(&lengthened, short, LONG), (&shortened, LONG, short)] {
        bench.vote(key, set(ours, before)?).await?;
        // The second one is a repetition, and must change nothing.
        for ttl in [span, before] {
            let vote = bench
                .release(key, &CommandExtras::default(), [ours, replacement], ttl)
                .await?;
            should(
                vote == Some(Vote::Yes(None)),
                format_args!("a key of {short:?} was gone at once"),
            )?;
        }
    }

    pause(&bench.runtime, wait).await;
    for (key, span, expected) in [
        (&lengthened, LONG, Vote::No),
        (&shortened, short, Vote::Yes(None)),
    ] {
        let vote = bench.vote(key, set(token()?, short)?).await?;
        must(
            vote == expected,
            format_args!(
                "{wait:?} after a release that was delayed by {span:?} and repeated, an acquire got {vote:?}"
            ),
        )?;
    }
    Ok(())
}
