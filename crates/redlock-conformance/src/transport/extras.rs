//! Checks of `send_with_extras`. They pass if the transport does not support extras.
//!
//! `must` fails a check at once. After a failed `should` it is tried again, because a busy machine
//! may be the cause.

use std::sync::Arc;

use redlock_core::{CommandExtras, Intent, Token, Vote};
use redlock_driver::{Runtime, Transport};

use super::super::key::key;
use super::super::outcome::{Failure, Outcome, must, should};
use super::super::time::pause;
use super::bench::{LONG, TransportBench, delete, extend, fenced, set, token};

/// Checks that a proposal above the fencing counter becomes the fencing token, and that tokens
/// still grow with a smaller one. Passes if the transport has no extras.
pub(super) async fn heeds_proposals<R: Runtime, T: Transport>(
    bench: TransportBench<R, T>,
) -> Outcome {
    if !bench.transport.supports_extras() {
        return Ok(());
    }

    let key = key()?;
    let token = token()?;
    let first = propose(&bench, &key, token, 1).await?;
    let proposal = first.saturating_add(1_000);
    let raised = propose(&bench, &key, token, proposal).await?;
    // The counter may be larger if other programs run these checks at the same time.
    should(
        raised == proposal,
        format_args!("after {first}, the proposal {proposal} got the number {raised}"),
    )?;

    let mut last = raised;
    for proposal in [raised, first] {
        let next = propose(&bench, &key, token, proposal).await?;
        must(
            next > last,
            format_args!("after {last}, the proposal {proposal} got the number {next}"),
        )?;
        last = next;
    }
    Ok(())
}

/// Acquires a free key with a proposal, checks that a second acquire is refused, and deletes the
/// key. Returns the fencing token.
async fn propose<R: Runtime, T: Transport>(
    bench: &TransportBench<R, T>,
    key: &str,
    token: Token,
    proposal: u64,
) -> Outcome<u64> {
    let mut extras = CommandExtras::default();
    extras.proposal = Some(proposal);
    let Vote::Yes(Some(number)) = bench.vote_with(key, fenced(token)?, &extras).await? else {
        return Err(Failure::certain(
            "a proposal for a free key got no fencing token",
        ));
    };

    let again = bench.vote_with(key, fenced(token)?, &extras).await?;
    must(
        again == Vote::No,
        format_args!("a proposal for a taken key got the reply {again:?}"),
    )?;

    bench.vote(key, delete(token)).await?;
    Ok(number.get())
}

/// Checks that a command acts on all its keys, and acquires all or none. Passes if the transport
/// cannot lock several resources.
pub(super) async fn locks_several_keys<R: Runtime, T: Transport>(
    bench: TransportBench<R, T>,
) -> Outcome {
    if !bench.transport.supports_several_resources() {
        return Ok(());
    }

    let first = key()?;
    let second = key()?;
    let ours = token()?;
    let theirs = token()?;
    let one = &[&*first][..];
    let other = &[&*second][..];
    let both = &[&*first, &*second][..];

    for acquire in [set(ours, LONG)?, fenced(ours)?] {
        // Each step has the keys, the command, whether it must succeed, and words for a failure.
        let steps = [
            (other, set(theirs, LONG)?, true, "a free key"),
            (
                both,
                acquire.clone(),
                false,
                "two keys of which the second is taken",
            ),
            (
                one,
                delete(ours),
                false,
                "the free key of a refused acquire",
            ),
            (
                other,
                delete(theirs),
                true,
                "the taken key of a refused acquire",
            ),
            (both, acquire.clone(), true, "two free keys"),
            (both, extend(ours, LONG)?, true, "two keys of this token"),
            (both, delete(theirs), false, "two keys of another token"),
            (both, delete(ours), true, "two keys of this token"),
            (both, acquire, true, "two keys that were deleted together"),
            (other, delete(ours), true, "the second of two acquired keys"),
            (other, set(theirs, LONG)?, true, "a free key"),
            (
                both,
                extend(ours, LONG)?,
                false,
                "two keys of which the second is lost",
            ),
            (
                both,
                delete(ours),
                false,
                "two keys of which the second is lost",
            ),
            (
                one,
                delete(ours),
                false,
                "a key that was deleted together with a lost one",
            ),
            (
                other,
                delete(theirs),
                true,
                "a key that another token has tried to delete",
            ),
        ];
        for (keys, intent, yes, case) in steps {
            expect(&bench, keys, intent, yes, case).await?;
        }
    }

    // An extension to a short ttl shows soon whether it has reached both keys: another token can
    // then acquire them. Each of these steps must succeed (`true`).
    let (ttl, wait) = bench.short_ttl();
    expect(&bench, both, set(ours, LONG)?, true, "two free keys").await?;
    expect(
        &bench,
        both,
        extend(ours, ttl)?,
        true,
        "two keys of this token",
    )
    .await?;
    pause(&bench.runtime, wait).await;
    expect(
        &bench,
        both,
        set(theirs, ttl)?,
        true,
        "two keys whose extension has expired",
    )
    .await
}

/// Sends a command for these keys as a lease does, and compares the vote.
async fn expect<R: Runtime, T: Transport>(
    bench: &TransportBench<R, T>,
    keys: &[&str],
    intent: Intent,
    yes: bool,
    case: &str,
) -> Outcome {
    let name = intent.name();
    let vote = if let [key] = keys {
        bench.vote(key, intent).await?
    } else {
        let mut extras = CommandExtras::default();
        extras.resources = Some(keys.iter().copied().map(Arc::from).collect());
        // The script for a fenced acquire of several keys needs a proposal. Any number will do,
        // because the fencing token is not checked here.
        extras.proposal = matches!(intent, Intent::FencedAcquire { .. }).then_some(1);
        bench.vote_with(keys[0], intent, &extras).await?
    };

    let is_granted = vote != Vote::No;
    must(
        is_granted == yes,
        format_args!("{name} with {case} got the reply {vote:?}"),
    )
}
