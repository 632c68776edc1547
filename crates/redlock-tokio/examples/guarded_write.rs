//! Checks a fencing token at the protected resource.
//!
//! ```text
//! cargo run -p redlock-tokio --example guarded_write                       # needs no Redis
//! cargo run -p redlock-tokio --example guarded_write redis://HOST:PORT
//! ```
//!
//! A process can be paused between its check of the lease and its write: by a garbage collector, by the scheduler, or
//! with its whole virtual machine. When it continues, it believes that it still holds the lease. No lock service can
//! prevent that, but the resource can: it stores the highest fencing token so far, and refuses lower ones.

use std::env;
use std::error::Error;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{self, ExitCode};
use std::time::Duration;

use redlock_tokio::{Config, FencingToken, Manager, MemoryServer, Renewal, Tokio};
use rusqlite::{Connection, params};

/// Any error, in a form that can be sent between tasks.
type Failure = Box<dyn Error + Send + Sync>;

async fn example() -> Result<(), Failure> {
    let config = Config::builder()
        .ttl(Duration::from_millis(500))
        .auto_renew(Renewal::Off) // a paused process renews nothing
        .attempts(20)
        .build()?;
    let manager = match env::args().nth(1) {
        Some(url) => Manager::single(url, config)?,
        None => Manager::single(MemoryServer::new(Tokio::default()), config)?,
    };
    // The counter for the tokens stays in Redis after the release.
    let lock = manager
        .lock("lock:example:{stock}")
        .fencing("lock:example:{stock}:fence");
    let database = Database::create()?;

    // The first holder checks its lease, and is paused before it can write.
    let lease = lock.acquire().await?;
    let stale = lease.require_fencing_token()?;
    println!(
        "first holder:  token {stale}, lease valid: {}; about to write, paused ...",
        lease.is_valid()
    );

    // The second holder is another task. It waits until the key of the first one has expired.
    let path = database.path.clone();
    let second = tokio::spawn(async move {
        lock.run(async |lease| {
            let token = lease.require_fencing_token()?;
            let stock = Stock::open(&path)?;
            for items in [41, 40] {
                println!(
                    "second holder: token {token}, writes {items}: {}",
                    verdict(stock.write(items, token)?)
                );
            }
            Ok::<_, Failure>(())
        })
        .await
    });
    // The first holder is paused until now. The three errors are: the task has panicked, the lease was not acquired or
    // was lost, and the work has failed.
    second.await???;

    // A check of the lease would not help: the pause could come right after it.
    let stock = Stock::open(&database.path)?;
    let written = stock.write(99, stale)?;
    println!(
        "first holder:  ... goes on: token {stale}, writes 99: {}",
        verdict(written)
    );
    if let Err(error) = lease.release().await {
        println!("first holder:  release: {error}");
    }
    manager.close().await;

    let items = stock.read()?;
    println!("in stock: {items}");
    if written || items != 40 {
        Err("a stale write went through".into())
    } else {
        Ok(())
    }
}

const fn verdict(written: bool) -> &'static str {
    if written {
        "done"
    } else {
        "REFUSED, there was a newer holder"
    }
}

/// The protected resource.
struct Stock {
    connection: Connection,
}

impl Stock {
    fn open(path: &Path) -> Result<Self, rusqlite::Error> {
        Ok(Self {
            connection: Connection::open(path)?,
        })
    }

    /// Writes, unless a higher token has been used before. The check and the write are one statement, so that no pause
    /// can come between them.
    ///
    /// With `last_fence < ?2`, each holder could write only once.
    fn write(&self, items: u32, token: FencingToken) -> Result<bool, Failure> {
        // This always fits: the integers of SQLite and the counter in Redis both have 64 bits with a sign.
        let fence = i64::try_from(token)?;
        let update = "UPDATE stock SET items = ?1, last_fence = ?2 WHERE last_fence <= ?2";
        Ok(self.connection.execute(update, params![items, fence])? == 1)
    }

    fn read(&self) -> Result<u32, rusqlite::Error> {
        self.connection
            .query_row("SELECT items FROM stock", [], |row| row.get(0))
    }
}

/// The database file, which is removed when this is dropped.
struct Database {
    path: PathBuf,
}

impl Database {
    fn create() -> Result<Self, rusqlite::Error> {
        let path = env::temp_dir().join(format!("redlock-guarded-write-{}.sqlite", process::id()));
        let database = Self { path };
        Connection::open(&database.path)?.execute_batch(
            "CREATE TABLE stock (items INTEGER NOT NULL, last_fence INTEGER NOT NULL);
             INSERT INTO stock VALUES (42, 0);",
        )?;
        Ok(database)
    }
}

impl Drop for Database {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_file(&self.path) {
            eprintln!("{}: {error}", self.path.display());
        }
    }
}

#[tokio::main]
async fn main() -> ExitCode {
    match example().await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}
