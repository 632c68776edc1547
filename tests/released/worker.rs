//! A client of a queue that reads commands from its input, a line each, and writes each result as a line.
//!
//! The test `upgrade` runs it twice: built with the released crates, and with the current ones. So it uses only the
//! released API.
//!
//! ```text
//! worker URL QUEUE                an item has two attempts
//!
//! add ID PAYLOAD MILLISECONDS     adds an item with this delay: the variant of `Added`
//! claim                           waits for an item: ID PAYLOAD ATTEMPT FENCING-TOKEN
//! try                             the same for at most 5 ms, or: none
//! complete, retry, expire         ends the claim in this way: done
//! counts                          READY LATER CLAIMED FAILED COMPLETED
//! failed                          the first item that was set aside: ID ATTEMPT
//! revive ID, remove ID            true or false
//! update ID PAYLOAD               the variant of `Added`
//! add_many ID...                  how many of these items are new
//! set_aside REASON                ends the claim: done
//! drop COUNT                      claims so many items, and drops their claims: done
//! ```

use std::error::Error;
use std::time::Duration;
use std::{env, io, mem};

use redlock_claims::{Added, Claims, Counts};
use redlock_tokio::{Config, Manager, Renewal};

/// Long enough for a busy machine.
const LIMIT: Duration = Duration::from_secs(60);

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = env::args().skip(1).collect();
    let [url, name] = arguments.as_slice() else {
        return Err("usage: worker URL QUEUE".into());
    };
    let config = Config::builder()
        .ttl(10 * LIMIT)
        .operation_timeout(LIMIT)
        .build()?;
    let queue = Claims::new(&Manager::single(url, config)?, name.as_str())?;
    let queue = queue.configure(|settings| settings.attempts(2).auto_renew(Renewal::Off))?;
    let mut held = None;
    for line in io::stdin().lines() {
        let line = line?;
        match line.split(' ').collect::<Vec<_>>()[..] {
            ["add", id, payload, "0"] => println!("{:?}", queue.add(id, payload).await?),
            ["add", id, payload, delay] => {
                println!(
                    "{:?}",
                    queue
                        .add_in(Duration::from_millis(delay.parse()?), id, payload)
                        .await?
                );
            }
            ["update", id, payload] => println!("{:?}", queue.add_or_update(id, payload).await?),
            [command @ ("claim" | "try")] => {
                let patience = if command == "try" {
                    Duration::from_millis(5)
                } else {
                    LIMIT
                };
                let Some(claim) = queue.claim_within(patience).await? else {
                    println!("none");
                    continue;
                };
                let claim = held.insert(claim);
                let token = claim.fencing_token().ok_or("no fencing token")?;
                println!(
                    "{} {} {} {token}",
                    claim.id(),
                    str::from_utf8(claim.payload())?,
                    claim.attempt()
                );
            }
            [end @ ("complete" | "retry" | "expire")] => {
                let claim = held.take().ok_or("no claim")?;
                match end {
                    "complete" => claim.complete().await?,
                    "retry" => claim.retry_in(Duration::from_millis(1)).await?,
                    // As after a crash: the claim runs out, and is not given back.
                    _ => claim
                        .extend(Duration::from_secs(3))
                        .await
                        .map(|()| mem::forget(claim))?,
                }
                println!("done");
            }
            ["set_aside", reason] => {
                held.take().ok_or("no claim")?.set_aside(reason).await?;
                println!("done");
            }
            ["drop", count] => {
                let mut claims = Vec::new();
                for _ in 0..count.parse()? {
                    claims.push(queue.claim_within(LIMIT).await?.ok_or("no item")?);
                }
                drop(claims);
                println!("done");
            }
            ["add_many", ref ids @ ..] => {
                let items = Vec::from_iter(ids.iter().map(|id| (*id, "payload")));
                let added: Result<Vec<_>, _> = queue.add_many(&items).await.into_iter().collect();
                println!(
                    "{}",
                    added?.iter().filter(|added| **added == Added::New).count()
                );
            }
            ["counts"] => {
                let Counts {
                    ready,
                    later,
                    claimed,
                    failed,
                    completed,
                    ..
                } = queue.counts().await?;
                println!("{ready} {later} {claimed} {failed} {completed}");
            }
            ["failed"] => {
                let item = queue.failed(1).await?.pop().ok_or("no failed item")?;
                println!("{} {}", item.id, item.attempt);
            }
            ["remove", id] => println!("{}", queue.remove(id).await?),
            ["revive", id] => println!("{}", queue.revive(id).await?),
            _ => return Err(format!("no such command: {line}").into()),
        }
    }
    queue.close().await;
    Ok(())
}
