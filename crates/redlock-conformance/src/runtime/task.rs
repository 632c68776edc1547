//! Checks of `spawn` and `here`.

use std::any::Any;
use std::future::Future;
use std::panic::resume_unwind;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use futures_channel::oneshot;
use futures_util::FutureExt as _;
use futures_util::future::join_all;
use redlock_core::Instant;
use redlock_driver::{NotRunning, Runtime, SuspendAwareClock};

use super::super::outcome::{During as _, Failure, Outcome, must};
use super::super::time::{LATE, eventually, ms, pause, with_timeout, yield_now};

/// Checks that `spawn` returns while its task still runs: the task waits for that return.
pub(super) async fn spawn_does_not_wait<R: Runtime>(runtime: R) -> Outcome {
    let returned = Arc::new(AtomicBool::new(false));
    let (sender, verdict) = oneshot::channel();
    let seen = Arc::clone(&returned);
    let real = SuspendAwareClock::new();
    let task = async move {
        // On another thread, the task may start before `spawn` has returned, but only briefly.
        let mut timed_out = false;
        while !seen.load(Ordering::Acquire) && !timed_out {
            timed_out = real.now() > Instant::from_epoch(SPAWN_TIMEOUT);
            yield_now().await;
        }
        let _ = sender.send(timed_out);
    };

    runtime.spawn(task).map_err(refused)?;
    returned.store(true, Ordering::Release);

    // Whether the task runs is a matter of the next check.
    match with_timeout(&runtime, ms(500), verdict).await {
        Some(Ok(true)) => Err(Failure::likely(format_args!(
            "spawn() had not returned after its task had run for {SPAWN_TIMEOUT:?}"
        ))),
        Some(Ok(false) | Err(oneshot::Canceled)) | None => Ok(()),
    }
}

/// Checks that a task that yields and sleeps runs to its end without being awaited.
pub(super) async fn runs_to_its_end<R: Runtime>(runtime: R) -> Outcome {
    let (sender, mut ending) = oneshot::channel();
    let sleeper = runtime.clone();
    let task = async move {
        for _ in 0..3 {
            yield_now().await;
            pause(&sleeper, ms(2)).await;
        }
        let _ = sender.send(());
    };
    runtime.spawn(task).map_err(refused)?;

    // The task is not awaited, because it must run by itself.
    let mut dropped = false;
    let over = || match ending.try_recv() {
        Ok(Some(())) => true,
        Ok(None) => false,
        Err(oneshot::Canceled) => {
            dropped = true;
            true
        }
    };
    eventually(
        &runtime,
        ms(6) + LATE,
        "a task that sleeps for 6 ms did not end",
        over,
    )
    .await?;
    must(!dropped, format_args!("a task was dropped before its end"))
}

/// Checks that a waiting task does not keep others from running.
pub(super) async fn many_run_at_once<R: Runtime>(runtime: R) -> Outcome {
    // Each task waits until all others have started.
    let (open, gate) = oneshot::channel::<()>();
    let gate = gate.shared();
    let mut begun = Vec::new();
    let mut ended = Vec::new();
    for number in 0..100 {
        let (beginning, has_begun) = oneshot::channel();
        let gate = gate.clone();
        let task = async move {
            let _ = beginning.send(());
            let _ = gate.await;
            number
        };
        ended.push(spawned(&runtime, task)?);
        begun.push(has_begun);
    }

    let all = with_timeout(&runtime, GENEROUS, join_all(begun)).await;
    let all =
        all.ok_or_else(|| Failure::likely("of 100 tasks that wait for each other not all began"))?;
    must(
        all.iter().all(Result::is_ok),
        format_args!("a task was dropped before it began"),
    )?;

    let _ = open.send(());
    for (number, end) in ended.into_iter().enumerate() {
        let same = end.await? == number;
        must(same, format_args!("a task returned the output of another"))?;
    }
    Ok(())
}

/// Checks that a task can spawn another, which may outlive it.
pub(super) async fn may_spawn<R: Runtime>(runtime: R) -> Outcome {
    let outer = runtime.clone();
    // The first task ends without waiting for the second. The second waits for the third.
    let end = spawned(&runtime, async move {
        let inner = outer.clone();
        spawned(&outer, async move {
            pause(&inner, ms(1)).await;
            spawned(&inner, async { 3 })?.await
        })
    })?;

    let innermost = end.await??.await??;
    must(
        innermost == 3,
        format_args!("a task returned the output of another"),
    )
}

/// Checks that a task runs again when a thread outside of the runtime wakes it.
pub(super) async fn is_woken_from_other_threads<R: Runtime>(runtime: R) -> Outcome {
    let mut ends = Vec::new();
    for pause in [Duration::ZERO, ms(1), ms(10)] {
        let (sender, receiver) = oneshot::channel();
        ends.push(spawned(&runtime, receiver)?);
        let wake = move || {
            thread::sleep(pause);
            let _ = sender.send(pause);
        };
        // The thread ends by itself.
        drop(
            thread::Builder::new()
                .spawn(wake)
                .during("starting a thread")?,
        );
    }

    for end in ends {
        end.await?.during("waiting for another thread")?;
    }
    Ok(())
}

/// Checks that a panic ends only its own task: a waiting task goes on, and a new one runs.
pub(super) async fn panic_stays_inside<R: Runtime>(runtime: R) -> Outcome {
    if cfg!(not(panic = "unwind")) {
        return Ok(());
    }

    let (open, gate) = oneshot::channel();
    let bystander = spawned(&runtime, gate)?;

    for sleeps in [false, true, false] {
        let (sender, receiver) = oneshot::channel::<()>();
        let sleeper = runtime.clone();
        let task = async move {
            let _owned = sender;
            if sleeps {
                pause(&sleeper, ms(1)).await;
            }
            // Prints no message, because this panic is intended.
            resume_unwind(Box::new(
                "a panic of the conformance suite, which should have stayed in its task",
            ));
        };
        runtime.spawn(task).map_err(refused)?;
        let dropped = with_timeout(&runtime, GENEROUS, receiver).await.is_some();
        must(
            dropped,
            format_args!("a task that was to panic did not end and drop what it owned"),
        )?;
    }

    let _ = open.send(5);
    let kept = with_timeout(&runtime, GENEROUS, bystander).await;
    let kept =
        kept.ok_or_else(|| Failure::certain("after a panic in one task another did not go on"))?;
    must(
        matches!(kept?, Ok(5)),
        format_args!("a panic in one task ended another"),
    )?;

    let next = with_timeout(&runtime, GENEROUS, spawned(&runtime, async { 6 })?).await;
    let next =
        next.ok_or_else(|| Failure::certain("after a panic in one task no other was run"))?;
    must(
        next? == 6,
        format_args!("a task returned the output of another"),
    )
}

/// Checks that on a thread outside of the runtime, `spawn` returns `Ok` exactly if the task runs.
pub(super) async fn is_run_or_refused_elsewhere<R: Runtime>(runtime: R) -> Outcome {
    let (sender, receiver) = oneshot::channel();
    let elsewhere = runtime.clone();
    let spawn = move || {
        elsewhere.spawn(async move {
            let _ = sender.send(());
        })
    };
    let thread = thread::Builder::new()
        .spawn(spawn)
        .during("starting a thread")?;
    let spawned = thread.join();
    let spawned = spawned
        .map_err(|_| Failure::certain("spawn() panicked on a thread outside of the runtime"))?;

    match (spawned, receiver.await) {
        (Ok(()), Ok(())) | (Err(NotRunning), Err(oneshot::Canceled)) => Ok(()),
        (Ok(()), Err(oneshot::Canceled)) => {
            Err(Failure::certain("a task was accepted and dropped"))
        }
        (Err(NotRunning), Ok(())) => Err(Failure::certain("a task was refused and run")),
    }
}

/// Checks that `here()` returns the same inside a task as where the task was spawned.
pub(super) async fn runs_where_here_says<R: Runtime>(runtime: R) -> Outcome {
    // The opaque type that `here()` returns is tied to the borrow of its runtime. As `Any`, the
    // value can be compared with that of another call.
    let here = runtime
        .here()
        .map(|here| Box::new(here) as Box<dyn Any + Send + Sync>);
    let in_task = runtime.clone();
    let end = spawned(&runtime, async move {
        match (here, in_task.here()) {
            (Some(here), Some(in_task)) => is_same(&*here, &in_task),
            (here, in_task) => here.is_none() && in_task.is_none(),
        }
    })?;

    must(
        end.await?,
        format_args!("here() returned another runtime in a task than where the task was spawned"),
    )
}

fn is_same<T: Eq + 'static>(one: &dyn Any, other: &T) -> bool {
    one.downcast_ref() == Some(other)
}

/// Spawns a task. Returns a future that resolves with its output.
fn spawned<R: Runtime, F>(
    runtime: &R,
    task: F,
) -> Outcome<impl Future<Output = Outcome<F::Output>> + Send + Unpin + use<R, F>>
where
    F: Future<Output: Send> + Send + 'static,
{
    let (sender, receiver) = oneshot::channel();
    let task = task.map(|output| {
        // The check may have ended.
        let _ = sender.send(output);
    });
    runtime.spawn(task).map_err(refused)?;
    let dropped = |_| Failure::certain("a task was dropped before its end");
    Ok(receiver.map(move |end| end.map_err(dropped)))
}

fn refused(_: NotRunning) -> Failure {
    Failure::certain("within a task, spawn() returned that no runtime is running")
}

/// How long a task waits until the call that has spawned it returns.
const SPAWN_TIMEOUT: Duration = ms(200);

/// How long to wait for something that should take almost no time.
const GENEROUS: Duration = Duration::from_secs(2);
