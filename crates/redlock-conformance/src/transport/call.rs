//! Checks of `send`.
//!
//! `must` fails a check at once. After a failed `should` it is tried again, because a busy machine
//! may be the cause. `Vote::Yes(None)` is a success without a fencing token.

use std::task::{Context, Waker};

use futures_channel::oneshot;
use redlock_core::{Vote, interpret};
use redlock_driver::{Runtime, Transport};

use super::super::key::key;
use super::super::outcome::{During as _, Failure, Outcome, must, should};
use super::super::time::{pause, with_timeout};
use super::bench::{GENEROUS, LONG, TransportBench, delete, extend, fenced, set, token};

/// Checks the vote for each intent on a key that is free, ours or another client's, and that
/// fencing tokens grow.
pub(super) async fn carries_every_command<R: Runtime, T: Transport>(
    bench: TransportBench<R, T>,
) -> Outcome {
    let key = key()?;
    let ours = token()?;
    let theirs = token()?;
    let yes = Vote::Yes(None);
    let no = Vote::No;

    let steps = [
        (delete(ours), &no, "no key"),
        (extend(ours, LONG)?, &no, "no key"),
        (set(ours, LONG)?, &yes, "no key"),
        (set(theirs, LONG)?, &no, "a key of another token"),
        (extend(theirs, LONG)?, &no, "a key of another token"),
        (delete(theirs), &no, "a key of another token"),
        (extend(ours, LONG)?, &yes, "the key of this token"),
        (set(ours, LONG)?, &no, "the key of this token"),
        (fenced(theirs)?, &no, "a key of another token"),
        (delete(ours), &yes, "the key of this token"),
        (delete(ours), &no, "a key that was deleted"),
    ];
    for (intent, expected, case) in steps {
        let name = intent.name();
        let vote = bench.vote(&key, intent).await?;
        must(
            vote == *expected,
            format_args!("{name} with {case} got the reply {vote:?}"),
        )?;
    }

    let mut last = None;
    for _ in 0..5 {
        let Vote::Yes(Some(number)) = bench.vote(&key, fenced(ours)?).await? else {
            return Err(Failure::certain(
                "fenced-acquire of a free key returned no fencing token",
            ));
        };
        must(
            last.is_none_or(|last| last < number),
            format_args!("{number:?} came after {last:?}"),
        )?;
        last = Some(number);

        let deleted = bench.vote(&key, delete(ours)).await?;
        must(
            deleted == yes,
            format_args!("fenced-acquire left no key with its token"),
        )?;
    }
    Ok(())
}

/// Checks that a key expires by the ttl that was set last, be it longer or shorter than before.
pub(super) async fn lets_keys_expire<R: Runtime, T: Transport>(
    bench: TransportBench<R, T>,
) -> Outcome {
    let short = key()?;
    let extended = key()?;
    let shortened = key()?;
    let token = token()?;
    let (ttl, wait) = bench.short_ttl();

    for (key, before, after) in [
        (&short, ttl, None),
        (&extended, ttl, Some(LONG)),
        (&shortened, LONG, Some(ttl)),
    ] {
        bench.vote(key, set(token, before)?).await?;
        if let Some(after) = after {
            bench.vote(key, extend(token, after)?).await?;
        }
    }

    let early = bench.vote(&short, set(token, LONG)?).await?;
    should(
        early == Vote::No,
        format_args!("a key of {ttl:?} was gone at once"),
    )?;

    pause(&bench.runtime, wait).await;
    for (key, vote, case) in [
        (&short, Vote::No, format!("set for {ttl:?}")),
        (
            &extended,
            Vote::Yes(None),
            format!("set for {ttl:?} and extended to 30 s"),
        ),
        (
            &shortened,
            Vote::No,
            format!("set for 30 s and cut down to {ttl:?}"),
        ),
    ] {
        let seen = bench.vote(key, delete(token)).await?;
        must(
            seen == vote,
            format_args!("after {wait:?}, deleting a key {case} got the reply {seen:?}"),
        )?;
    }
    Ok(())
}

/// Checks that each of 100 tasks gets its own replies. Some commands must be refused, so that a
/// reply to the wrong command is noticed.
pub(super) async fn serves_many_callers<R: Runtime, T: Transport>(
    bench: TransportBench<R, T>,
) -> Outcome {
    let mut ends = Vec::new();
    for _ in 0..100 {
        let (sender, end) = oneshot::channel();
        let bench = bench.clone();
        let runtime = bench.runtime.clone();
        let task = async move {
            // The check may have ended.
            let _ = sender.send(acquire_and_release(&bench).await);
        };
        runtime.spawn(task).during("spawning a task")?;
        ends.push(end);
    }

    for end in ends {
        end.await.during("waiting for a task that sends")??;
    }
    Ok(())
}

/// Acquires, extends and deletes a new key, while a second token must be refused.
async fn acquire_and_release<R: Runtime, T: Transport>(bench: &TransportBench<R, T>) -> Outcome {
    let key = key()?;
    let ours = token()?;
    let theirs = token()?;
    for (intent, must_succeed) in [
        (set(ours, LONG)?, true),
        (set(theirs, LONG)?, false),
        (extend(ours, LONG)?, true),
        (delete(theirs), false),
        (delete(ours), true),
    ] {
        let name = intent.name();
        let vote = bench.vote(&key, intent).await?;
        let is_granted = vote != Vote::No;
        must(
            is_granted == must_succeed,
            format_args!("among many commands, {name} got the reply {vote:?}"),
        )?;
    }
    Ok(())
}

/// Checks that the reply to a dropped command goes to no other. It drops the commands that succeed
/// and keeps those that are refused, so any yes is a wrong reply.
pub(super) async fn forgets_dropped_calls<R: Runtime, T: Transport>(
    bench: TransportBench<R, T>,
) -> Outcome {
    let taken = key()?;
    let ours = token()?;
    bench.vote(&taken, set(ours, LONG)?).await?;

    let mut kept = Vec::new();
    for number in 0..30 {
        let is_refused = number % 2 == 1;
        let key = if is_refused { taken.clone() } else { key()? };
        let intent = set(token()?, GENEROUS)?;
        let mut sent = bench.send(&key, &intent);
        let polled = sent.as_mut().poll(&mut Context::from_waker(Waker::noop()));
        if is_refused && polled.is_pending() {
            kept.push((intent, sent));
        }
    }

    for (intent, sent) in kept {
        let reply = with_timeout(&bench.runtime, GENEROUS, sent).await;
        let reply =
            reply.ok_or_else(|| Failure::likely("a command got no reply within two seconds"))?;
        let vote = interpret(&intent, reply);
        must(
            vote == Vote::No,
            format_args!("beside dropped commands, a command that must be refused got {vote:?}"),
        )?;
    }

    let deleted = bench.vote(&taken, delete(ours)).await?;
    must(
        deleted == Vote::Yes(None),
        format_args!("after dropped commands, a delete got {deleted:?}"),
    )
}
