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
//! complete, retry, expire         ends the claim in this way: done
//! counts                          READY LATER CLAIMED FAILED COMPLETED
//! revive ID                       true or false
//! ```

use std::error::Error;
use std::time::Duration;
use std::{env, io, mem};

use redlock_claims::{Claims, Counts};
use redlock_tokio::{Config, Manager, Renewal};

/// Long enough for a busy machine.
const LIMIT: Duration = Duration::from_secs(60);

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = env::args().skip(1).collect();
    let [url, name] = arguments.as_slice() else { return Err("usage: worker URL QUEUE".into()) };
    let config = Config::builder().ttl(10 * LIMIT).operation_timeout(LIMIT).build()?;
    let queue = Claims::new(&Manager::single(url, config)?, name.as_str())?;
    let queue = queue.configure(|settings| settings.attempts(2).auto_renew(Renewal::Off))?;
    let mut held = None;
    for line in io::stdin().lines() {
        let line = line?;
        match line.split(' ').collect::<Vec<_>>()[..] {
            ["add", id, payload, "0"] => println!("{:?}", queue.add(id, payload).await?),
            ["add", id, payload, delay] => {
                println!("{:?}", queue.add_in(Duration::from_millis(delay.parse()?), id, payload).await?);
            }
            ["claim"] => {
                let claim = held.insert(queue.claim_within(LIMIT).await?.ok_or("no item")?);
                let token = claim.fencing_token().ok_or("no fencing token")?;
                println!("{} {} {} {token}", claim.id(), str::from_utf8(claim.payload())?, claim.attempt());
            }
            [end @ ("complete" | "retry" | "expire")] => {
                let claim = held.take().ok_or("no claim")?;
                match end {
                    "complete" => claim.complete().await?,
                    "retry" => claim.retry_in(Duration::from_millis(1)).await?,
                    // As after a crash: the claim runs out, and is not given back.
                    _ => claim.extend(Duration::from_secs(3)).await.map(|()| mem::forget(claim))?,
                }
                println!("done");
            }
            ["counts"] => {
                let Counts { ready, later, claimed, failed, completed, .. } = queue.counts().await?;
                println!("{ready} {later} {claimed} {failed} {completed}");
            }
            ["revive", id] => println!("{}", queue.revive(id).await?),
            _ => return Err(format!("no such command: {line}").into()),
        }
    }
    queue.close().await;
    Ok(())
}
