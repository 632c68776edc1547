//! A client that reads commands from its input, a line each, and writes each result as a line.
//!
//! The test `upgrade` runs it twice: built with the released crates, and with the current ones. So it uses only the
//! released API.
//!
//! ```text
//! contender URL...                  one node, with fencing tokens; or several, without
//!
//! try RESOURCE                      held, held TOKEN, or taken
//! wait RESOURCE                     held, once a release has woken it
//! extend MILLISECONDS               extended
//! release                           released
//! probe RESOURCE                    true if the nodes are usable, or false
//! contend NAME FILE RESOURCE...     acquires one lease after the other until the next line, and appends to FILE when
//!                                   each of them begins and ends; then: done
//! ```

use std::error::Error as StdError;
use std::fs::{File, OpenOptions};
use std::io::{self, Write as _};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{env, process};

use redlock_tokio::{Config, Error, Lease, Lock, Manager, Renewal};
use tokio::task::JoinSet;
use tokio::time::sleep;

type Failure = Box<dyn StdError + Send + Sync>;

/// Long enough for a busy machine.
const TTL: Duration = Duration::from_secs(60);

#[tokio::main]
async fn main() -> Result<(), Failure> {
    let urls: Vec<String> = env::args().skip(1).collect();
    let config = Config::builder()
        .ttl(TTL)
        .auto_renew(Renewal::Off)
        .fencing_by_clock(false)
        .build()?;
    let manager = match urls.as_slice() {
        [url] => Manager::single(url, config)?,
        urls => Manager::redlock(urls, config)?,
    };
    let lock = |resource: &str| {
        let lock = manager.lock(resource);
        if urls.len() == 1 {
            lock.fencing(format!("{resource}-fence"))
        } else {
            lock
        }
    };
    let mut lease = None;
    let mut lines = io::stdin().lines();
    while let Some(line) = lines.next().transpose()? {
        let words: Vec<&str> = line.split(' ').collect();
        let answer = match (words.as_slice(), &lease) {
            (["try", resource], None) => match lock(resource).try_acquire().await {
                Ok(acquired) => format!("held{}", token(lease.insert(acquired))),
                Err(Error::NotAcquired(failure)) if failure.is_taken() => "taken".to_owned(),
                Err(error) => return Err(error.into()),
            },
            (["wait", resource], None) => {
                let lock = lock(resource).configure(|settings| settings.retry_delay(10 * TTL));
                lease = Some(lock.acquire_within(20 * TTL).await?);
                "held".to_owned()
            }
            (["extend", millis], Some(lease)) => {
                lease.extend(Duration::from_millis(millis.parse()?)).await?;
                "extended".to_owned()
            }
            (["release"], Some(_)) => {
                if let Some(held) = lease.take() {
                    held.release().await?;
                }
                "released".to_owned()
            }
            (["probe", resource], _) => manager.probe(*resource).await?.is_usable().to_string(),
            (["contend", name, file, resources @ ..], None) => {
                let file = Arc::new(OpenOptions::new().append(true).open(file)?);
                let stop = Arc::new(AtomicBool::new(false));
                let mut tasks = JoinSet::new();
                for &resource in resources {
                    let note = format!("{resource} {name}");
                    tasks.spawn(contend(
                        lock(resource),
                        note,
                        Arc::clone(&file),
                        Arc::clone(&stop),
                    ));
                }
                lines.next().transpose()?;
                stop.store(true, Ordering::Relaxed);
                tasks.join_all().await;
                "done".to_owned()
            }
            _ => return Err(format!("cannot do this now: {line}").into()),
        };
        println!("{answer}");
    }
    manager.close().await;
    Ok(())
}

/// The fencing token after a space, if there is one.
fn token(lease: &Lease) -> String {
    lease
        .fencing_token()
        .map(|token| format!(" {token}"))
        .unwrap_or_default()
}

async fn contend(lock: Lock, note: String, file: Arc<File>, stop: Arc<AtomicBool>) {
    while !stop.load(Ordering::Relaxed) {
        if let Err(error) = work(&lock, &note, &file).await {
            // Ends the process, so that the test fails at once.
            eprintln!("{note}: {error}");
            process::exit(1);
        }
    }
}

async fn work(lock: &Lock, note: &str, mut file: &File) -> Result<(), Failure> {
    let lease = lock.acquire_within(TTL).await?;
    // One write for each line, so that the lines of several processes do not mix.
    file.write_all(format!("{note} begins{}\n", token(&lease)).as_bytes())?;
    sleep(Duration::from_millis(2)).await;
    lease.extend(TTL).await?;
    file.write_all(format!("{note} ends\n").as_bytes())?;
    lease.release().await?;
    Ok(())
}
