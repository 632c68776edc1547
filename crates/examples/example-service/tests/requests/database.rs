//! One PostgreSQL for all tests of this process, with a database for each test.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, Stdio};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU32, Ordering};

use deadpool_postgres::tokio_postgres::{self, Client, NoTls, SimpleQueryMessage};
use redlock_tests::harness::{HANG_LIMIT, pg_ctl, server_folder, wait_until};
use tokio::runtime::Runtime;

/// Starts a server on a Unix socket in the folder `$1`, with the `pg_ctl` in `$2`. Stops it when the input is closed, which
/// happens however the tests end.
const SCRIPT: &str = r#"
folder=$1 pg_ctl=$2 as=
trap : HUP INT TERM PIPE
mkdir -m 700 "$folder" && cd "$folder" || exit
# PostgreSQL refuses to run as root.
if [ "$(id -u)" = 0 ]; then
  chown 65534 .
  as='setpriv --reuid 65534 --regid 65534 --clear-groups'
fi
control() { $as "$pg_ctl" --pgdata "$folder/data" "$@" </dev/null >>log 2>&1; }
if control initdb -o '--no-sync --no-locale --auth trust --username test' &&
  control start -o "-F -h '' -k '$folder' -p 5432"; then
  echo ready
else
  echo failed
fi
read -r _
control stop --mode immediate
rm -rf "$folder"
"#;

/// The folder of the socket, and the script.
static SERVER: LazyLock<(String, Child)> = LazyLock::new(|| {
    let folder = server_folder();
    let mut command = Command::new("sh");
    command
        .args(["-c", SCRIPT, "sh"])
        .arg(&folder)
        .arg(pg_ctl())
        .process_group(0);
    let mut script = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    let reply = BufReader::new(script.stdout.take().unwrap()).lines().next();
    assert!(
        reply.is_some_and(|line| line.unwrap() == "ready"),
        "PostgreSQL did not start. Fetch it with `cargo xtask servers`, or put `pg_ctl` on the PATH. As root, set \
         REDLOCK_SERVERS_DIR to a folder that all users can read.\n{}",
        fs::read_to_string(folder.join("log")).unwrap_or_default()
    );
    (folder.display().to_string(), script)
});

thread_local! {
    static URL: String = {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let name = format!("test{}", COUNT.fetch_add(1, Ordering::Relaxed));
        let url = |name| format!("host='{}' user=test dbname={name}", SERVER.0);
        query_at(&url("postgres"), &format!("CREATE DATABASE {name}"));
        query_at(&url(&name), include_str!("../../schema.sql"));
        query_at(&url(&name), "INSERT INTO orders (id) SELECT generate_series(1, 99)");
        url(&name)
    };
}

/// Returns the address of the database of this thread's test. It has the orders 1 to 99.
pub(crate) fn url() -> String {
    URL.with(String::clone)
}

/// Runs statements in that database, and returns the first column of all rows.
pub(crate) fn query(sql: &str) -> Vec<String> {
    query_at(&url(), sql)
}

/// Returns how many payments are committed.
pub(crate) fn payments() -> usize {
    query("SELECT order_id FROM payments").len()
}

/// The trigger of a [`Blocker`] that holds up the `COMMIT` of a payment.
pub(crate) const SLOW_COMMIT: &str =
    "CONSTRAINT TRIGGER slow AFTER INSERT ON payments INITIALLY DEFERRED";

/// Makes statements or commits slow: they wait in a trigger until this is dropped.
pub(crate) struct Blocker {
    /// Holds the advisory lock for which the trigger waits. PostgreSQL frees it with the connection.
    _connection: (Runtime, Client),
}

impl Blocker {
    /// Creates a trigger in the database of this thread's test. `trigger` is the part of the
    /// statement between `CREATE` and `FOR EACH ROW`.
    pub(crate) fn start(trigger: &str) -> Self {
        let (runtime, client) = connect(&url());
        let sql = format!(
            "CREATE FUNCTION block() RETURNS trigger LANGUAGE plpgsql
                AS 'BEGIN PERFORM pg_advisory_xact_lock_shared(1); RETURN NEW; END';
            CREATE {trigger} FOR EACH ROW EXECUTE FUNCTION block();
            SELECT pg_advisory_lock(1)"
        );
        runtime.block_on(client.batch_execute(&sql)).unwrap();
        Self {
            _connection: (runtime, client),
        }
    }

    /// Waits until this many connections are in the trigger.
    #[track_caller]
    pub(crate) fn wait_for(&self, count: usize) {
        let waiting = "SELECT pid FROM pg_stat_activity
            WHERE datname = current_database() AND wait_event = 'advisory'";
        wait_until("they are in the trigger", HANG_LIMIT, || {
            query(waiting).len() == count
        });
    }
}

fn connect(url: &str) -> (Runtime, Client) {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    let (client, connection) = runtime
        .block_on(tokio_postgres::connect(url, NoTls))
        .unwrap();
    runtime.spawn(connection);
    (runtime, client)
}

fn query_at(url: &str, sql: &str) -> Vec<String> {
    let (runtime, client) = connect(url);
    let value = |message| match message {
        SimpleQueryMessage::Row(row) => row.get(0).map(str::to_owned),
        _ => None,
    };
    runtime
        .block_on(client.simple_query(sql))
        .unwrap()
        .into_iter()
        .filter_map(value)
        .collect()
}
