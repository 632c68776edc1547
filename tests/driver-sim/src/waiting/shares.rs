//! Managers that acquire one resource again and again get it in turns.

use std::cell::Cell;

use futures_util::future::join_all;

use crate::several::setup::{HOUR, simulate_unguarded};
use crate::world::handle::pause;

#[test]
fn managers_get_equal_shares() {
    for (nodes, clients, distance) in [(1, 3, 1), (3, 3, 1), (1, 8, 1), (3, 3, 20)] {
        let wins = vec![Cell::new(0); clients];
        simulate_unguarded(nodes, clients, distance, async |_, managers| {
            join_all(managers.iter().zip(&wins).map(async |(manager, own)| {
                while wins.iter().all(|wins| wins.get() < 30) {
                    let lease = manager.lock("a").acquire_within(HOUR).await.unwrap();
                    own.set(own.get() + 1);
                    pause(1).await;
                    lease.release().await.unwrap();
                }
            }))
            .await;
        });
        let wins: Vec<u32> = wins.iter().map(Cell::get).collect();
        println!("{nodes} nodes at {distance} ms: {wins:?}");
        assert!(
            wins.iter().all(|wins| *wins >= 27),
            "{nodes} nodes at {distance} ms: {wins:?}"
        );
    }
}
