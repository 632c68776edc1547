//! A client that hands leases over and takes them over. It reads commands from its input, a line each, and writes each
//! result as a line.
//!
//! The test `upgrade` runs it twice: built with the released crates, and with the current ones. So it uses only the
//! released API.
//!
//! ```text
//! tickets LABEL RESOURCE URL...     one node or several, with fencing tokens
//!
//! acquire                           FENCING-TOKEN
//! hand_over                         TICKET
//! take_over TICKET                  FENCING-TOKEN, or lost
//! holder                            the label of the holder, or free
//! release                           released
//! ```

use std::error::Error as StdError;
use std::time::Duration;
use std::{env, io};

use redlock_tokio::{Config, Error, Lease, Manager};

/// Long enough for a busy machine.
const LIMIT: Duration = Duration::from_secs(60);

#[tokio::main]
async fn main() -> Result<(), Box<dyn StdError>> {
    let arguments: Vec<String> = env::args().skip(1).collect();
    let [label, resource, urls @ ..] = arguments.as_slice() else {
        return Err("usage: tickets LABEL RESOURCE URL...".into());
    };
    let config = Config::builder()
        .ttl(10 * LIMIT)
        .operation_timeout(LIMIT)
        .build()?;
    let manager = match urls {
        [url] => Manager::single(url, config)?,
        urls => Manager::redlock(urls, config)?,
    };
    let lock = manager
        .lock(resource.as_str())
        .label(label.as_str())
        .fencing(format!("{resource}-fence"));
    let token = |lease: &Lease| lease.fencing_token().ok_or("no fencing token");
    let mut held = None;
    for line in io::stdin().lines() {
        let line = line?;
        match line.split(' ').collect::<Vec<_>>()[..] {
            ["acquire"] => println!("{}", token(held.insert(lock.acquire().await?))?),
            ["hand_over"] => println!(
                "{}",
                held.take().ok_or("no lease")?.hand_over(5 * LIMIT).await?
            ),
            ["take_over", ticket] => match lock.take_over(&ticket.parse()?).await {
                Err(Error::LockLost(_)) => println!("lost"),
                lease => println!("{}", token(held.insert(lease?))?),
            },
            ["holder"] => match manager.holder(resource.as_str()).await? {
                Some(holder) => println!("{}", holder.label().ok_or("no label")?),
                None => println!("free"),
            },
            ["release"] => {
                held.take().ok_or("no lease")?.release().await?;
                println!("released");
            }
            _ => return Err(format!("no such command: {line}").into()),
        }
    }
    manager.close().await;
    Ok(())
}
