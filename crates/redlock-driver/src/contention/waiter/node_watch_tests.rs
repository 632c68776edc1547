use std::collections::VecDeque;
use std::future::poll_fn;
use std::time::Duration;

use super::*;
use crate::redis::testing::FakeServer;
use crate::transport::ValueDigest;

/// Returns one state after the other.
struct Script(VecDeque<KeyState>);

impl KeyWatch for Script {
    fn poll_state(&mut self, _: &mut Context<'_>) -> Poll<KeyState> {
        self.0.pop_front().map_or(Poll::Pending, Poll::Ready)
    }
}

const US: &[u8] = b"0123456789abcdef0123456789abcdef01234567";

const CHANGED: KeyState = KeyState::Changed;

fn held(holder: u8) -> KeyState {
    KeyState::Held(ValueDigest::of(&[holder]))
}

struct Rig {
    watch: NodeWatch<FakeServer>,
}

impl Rig {
    /// The event of one more state.
    fn show(&mut self, state: KeyState) -> Option<WatchEvent> {
        self.watch.watch = Box::new(Script([state].into()));
        self.event().now_or_never()
    }

    fn event(&mut self) -> impl Future<Output = WatchEvent> {
        poll_fn(|cx| self.watch.poll(cx))
    }
}

fn watch() -> NodeWatch<FakeServer> {
    NodeWatch::new(
        FakeServer::new([]),
        Box::new(Script(VecDeque::new())),
        Trigger::Release(ValueDigest::of(US).manager()),
    )
}

/// The states after which a release was reported.
fn releases(states: &[KeyState]) -> Vec<usize> {
    let mut rig = Rig { watch: watch() };
    let mut releases = Vec::new();
    for (number, state) in states.iter().enumerate() {
        match rig.show(*state) {
            Some(WatchEvent::Released) => releases.push(number),
            Some(WatchEvent::Ended) => assert_eq!(*state, KeyState::Ended),
            None => {}
        }
    }
    releases
}

#[tokio::test(start_paused = true)]
async fn free_key_and_first_change_of_a_held_one_are_reported() {
    assert_eq!(releases(&[KeyState::Free]), [0]);
    assert_eq!(releases(&[held(1), CHANGED]), [1]);
    assert_eq!(releases(&[held(1), KeyState::Ended]), []);
}

#[tokio::test(start_paused = true)]
async fn change_by_a_renewing_holder_is_read_first() {
    let renewals = [held(1), CHANGED, held(1), CHANGED, held(1), CHANGED, held(1), CHANGED, KeyState::Free];
    assert_eq!(releases(&renewals), [1, 8]);
    // The next holder is not known to renew.
    assert_eq!(releases(&[held(1), CHANGED, held(1), CHANGED, held(2), CHANGED]), [1, 5]);
}

#[tokio::test(start_paused = true)]
async fn taking_a_free_key_is_not_reported() {
    assert_eq!(releases(&[KeyState::Free, CHANGED, held(1), CHANGED]), [0, 3]);
}

#[tokio::test(start_paused = true)]
async fn deleting_our_own_key_is_read_first() {
    let ours = KeyState::Held(ValueDigest::of(US));
    assert_eq!(releases(&[ours, CHANGED, KeyState::Free]), [2]);
    assert_eq!(releases(&[ours, CHANGED, held(1), CHANGED]), [3]);
}

/// The machine ignores hints for a moment after a split vote.
#[tokio::test(start_paused = true)]
async fn free_key_is_reported_again_until_it_is_taken() {
    let mut rig = Rig { watch: watch() };
    assert_eq!(rig.show(KeyState::Free), Some(WatchEvent::Released));
    let begun = tokio::time::Instant::now();
    for _ in 0..10 {
        assert_eq!(rig.event().await, WatchEvent::Released);
    }
    let millis = begun.elapsed().as_millis();
    assert!((200..300).contains(&millis), "10 times in {millis} ms");
    assert_eq!(rig.show(CHANGED), None);
    assert_eq!(rig.show(held(1)), None);
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert_eq!(rig.event().now_or_never(), None);
}
