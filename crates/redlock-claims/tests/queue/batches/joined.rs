//! Calls that are made together share scripts, and each has its own result.

use futures_util::FutureExt as _;
use futures_util::future::{join, join_all};
use redis::cmd;
use redlock_claims::{Added, Claims, MAX_PAYLOAD};
use redlock_tests::harness::{HANG_LIMIT, Server, may_own_servers};
use redlock_tokio::{Config, Error, Manager, MemoryServer, Tokio};
use tokio::time::{Instant, sleep, timeout};

use crate::support::{Claim, Fixture, Queue, claim, ms, numbers};

/// Starts a server whose statistics have only the scripts of the test.
fn counting_server() -> Option<Server> {
    may_own_servers().then(|| Server::builder().new_to_clients().start())
}

/// Returns a queue whose dial asks nothing. Behind some proxies, that would take a script.
fn counted_queue(server: &Server) -> Queue {
    let config = Config::builder()
        .ttl(HANG_LIMIT)
        .operation_timeout(HANG_LIMIT)
        .restart_guard(ms(0))
        .replicas(0)
        .allow_eviction(true);
    let manager = Manager::single(server.url(), config.build().unwrap()).unwrap();
    Claims::new(&manager, "jobs").unwrap()
}

fn scripts(server: &Server) -> u64 {
    server.command_calls("eval") + server.command_calls("evalsha")
}

#[tokio::test]
async fn adds_claims_and_completions_share_scripts() {
    let Some(server) = &counting_server() else {
        return;
    };
    let queue = counted_queue(server);
    let ids = Vec::from_iter((0..30).map(|id| (id % 28).to_string()));
    let added = join_all(ids.iter().map(|id| queue.add(id, id))).await;
    assert_eq!(
        added,
        [vec![Ok(Added::New); 28], vec![Ok(Added::Known); 2]].concat()
    );
    assert!(scripts(server) <= 2);

    let claims = join_all((0..24).map(|_| claim(&queue))).await;
    assert!(
        claims
            .iter()
            .zip(&ids)
            .all(|(claim, id)| claim.id() == id && claim.payload() == id.as_bytes())
    );
    assert!(claims.is_sorted_by(|first, second| first.fencing_token() < second.fencing_token()));
    assert!(scripts(server) <= 6, "{}", scripts(server));
    assert_eq!(numbers(&queue).await, [4, 0, 24, 0]);

    assert_eq!(
        (queue.remove("5").await, queue.add_or_update("6", "").await),
        (Ok(true), Ok(Added::Known))
    );
    let before = scripts(server);
    let mut ended = join_all(claims.into_iter().map(Claim::complete)).await;
    assert!(matches!(ended.remove(5), Err(Error::LockLost(_))) && ended.iter().all(Result::is_ok));
    assert!(scripts(server) <= before + 3);
    assert_eq!(
        (
            numbers(&queue).await,
            queue.counts().await.unwrap().completed
        ),
        ([5, 0, 0, 0], 23)
    );
}

#[tokio::test]
async fn adds_keep_their_delays_and_their_order_among_other_calls() {
    let queue = Fixture::new().queue;
    let (a, later, b, removed, again) = tokio::join!(
        queue.add("a", ""),
        queue.add_in(HANG_LIMIT, "later", ""),
        queue.add("b", ""),
        queue.remove("a"),
        queue.add("a", "")
    );
    assert_eq!(
        ([a, later, b, again], removed),
        ([Added::New; 4].map(Ok), Ok(true))
    );
    assert_eq!(
        (numbers(&queue).await, claim(&queue).await.id()),
        ([2, 1, 0, 0], "b")
    );
}

#[tokio::test(start_paused = true)]
async fn add_waits_for_no_other_and_a_dropped_one_harms_none() {
    let server = MemoryServer::new(Tokio::default());
    let queue = Claims::new(
        &Manager::single(&server, Config::default()).unwrap(),
        "work",
    )
    .unwrap();
    server.set_reply_delay(ms(100));
    let begun = Instant::now();
    assert!(queue.add("never sent", "").now_or_never().is_none());
    let (late, first, second) = tokio::join!(
        timeout(ms(50), queue.add("dropped", "")).then(|dropped| {
            assert!(dropped.is_err());
            queue.add("late", "")
        }),
        queue.add("a", ""),
        queue.add("a", ""),
    );
    assert_eq!(
        [late, first, second],
        [Added::New, Added::New, Added::Known].map(Ok)
    );
    assert_eq!(
        (begun.elapsed(), numbers(&queue).await),
        (ms(150), [3, 0, 0, 0])
    );
}

#[tokio::test]
async fn burst_has_the_text_of_its_script_once() {
    let Some(server) = &counting_server() else {
        return;
    };
    let queue = counted_queue(server);
    let ids = Vec::from_iter((0..30).map(|id| id.to_string()));
    for texts in [1, 2] {
        // The burst has two scripts. If their `NOSCRIPT` errors were read one by one, each would
        // get the text. A frozen server replies to both together.
        server.freeze();
        let burst = join_all(ids.iter().map(|id| queue.add_or_update(id, "")));
        let thaw = async {
            sleep(ms(50)).await;
            server.thaw();
        };
        let (results, ()) = join(burst, thaw).await;

        assert!(results.iter().all(Result::is_ok));
        assert_eq!(server.command_calls("eval"), texts);
        cmd("SCRIPT")
            .arg("FLUSH")
            .exec(&mut server.connection())
            .unwrap();
    }
    // In the second round, joined calls get `NOSCRIPT`.
    for _ in 0..2 {
        let claims = join_all((0..15).map(|_| claim(&queue))).await;
        assert!(
            join_all(claims.into_iter().map(Claim::complete))
                .await
                .iter()
                .all(Result::is_ok)
        );
        cmd("SCRIPT")
            .arg("FLUSH")
            .exec(&mut server.connection())
            .unwrap();
    }
    assert_eq!(numbers(&queue).await, [0; 4]);
}

/// After small items the connection expects small replies, and joins as many claims as it can.
#[tokio::test]
async fn joined_claims_get_the_largest_items() {
    let queue = Fixture::new().queue;
    for size in [2, MAX_PAYLOAD] {
        let items =
            Vec::from_iter((10..50).map(|id| (id.to_string().repeat(size / 2), vec![b'\n'; size])));
        assert!(queue.add_many(&items).await.iter().all(Result::is_ok));
        let claims = join_all(items.iter().map(|_| claim(&queue))).await;
        assert!(claims.iter().all(|claim| claim.payload().len() == size));
        assert!(
            join_all(claims.into_iter().map(Claim::complete))
                .await
                .iter()
                .all(Result::is_ok)
        );
    }
}

/// Claims that share a script get their items when the last has arrived. On a narrow link, all of
/// them would time out.
#[tokio::test]
async fn claims_of_large_items_share_no_script_once_the_size_is_known() {
    let Some(server) = &counting_server() else {
        return;
    };
    let queue = counted_queue(server);
    let items = Vec::from_iter((0..40).map(|id| (id.to_string(), vec![b'x'; 60_000])));

    // Half of these claims find no item, which must not count as a small one.
    assert!(queue.add_many(&items[..8]).await.iter().all(Result::is_ok));
    let first = join_all((0..16).map(async |_| queue.try_claim().await.unwrap())).await;
    assert_eq!(first.iter().flatten().count(), 8);

    assert!(queue.add_many(&items[8..]).await.iter().all(Result::is_ok));
    let before = scripts(server);
    let _second = join_all((0..32).map(|_| claim(&queue))).await;
    assert_eq!(scripts(server) - before, 32);
}

/// A script that was executed in part leaves such entries.
#[tokio::test]
async fn joined_claims_skip_entries_that_are_left() {
    for entries in [
        ["a", "b", "b", "c"],
        ["a", "b", "gone", "c"],
        ["a", "b", "held", "c"],
    ] {
        let fixture = Fixture::new();
        let queue = &fixture.queue;
        assert!(
            queue
                .add_many(&["held", "a", "b", "c"].map(|id| (id, "")))
                .await
                .iter()
                .all(Result::is_ok)
        );
        let _held = claim(queue).await;
        queue.add_or_update("held", "").await.unwrap();
        fixture.ask::<()>(cmd("DEL").arg(fixture.key("ready")));
        fixture.ask::<()>(cmd("RPUSH").arg(fixture.key("ready")).arg(&entries));
        let claims = join_all((0..6).map(async |_| queue.try_claim().await.unwrap())).await;
        assert_eq!(
            Vec::from_iter(claims.iter().flatten().map(Claim::id)),
            ["a", "b", "c"]
        );
    }
}
