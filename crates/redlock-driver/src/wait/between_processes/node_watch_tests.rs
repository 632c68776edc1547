use std::collections::VecDeque;
use std::task::Waker;

use super::*;
use crate::request::ValueDigest;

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

/// Returns the numbers of the states after which an event was reported.
fn events(trigger: Trigger, states: &[KeyState]) -> Vec<usize> {
    let mut watch = NodeWatch::new(None, None);
    let is_event = |number: &usize| {
        watch.watch = Some(Box::new(Script([states[*number]].into())));
        let mut cx = Context::from_waker(Waker::noop());
        watch.poll_release(trigger, &mut cx).is_ready()
    };
    (0..states.len()).filter(is_event).collect()
}

fn releases(states: &[KeyState]) -> Vec<usize> {
    events(Trigger::Release(ValueDigest::of(US).manager()), states)
}

#[test]
fn free_key_and_first_change_of_a_held_one_are_reported() {
    assert_eq!(releases(&[KeyState::Free]), [0]);
    assert_eq!(releases(&[held(1), CHANGED]), [1]);
    assert_eq!(releases(&[held(1), KeyState::Ended]), [1]);
    assert_eq!(releases(&[KeyState::Ended]), []);
}

#[test]
fn change_by_a_renewing_holder_is_read_first() {
    let renewals = [
        held(1),
        CHANGED,
        held(1),
        CHANGED,
        held(1),
        CHANGED,
        held(1),
        CHANGED,
        KeyState::Free,
    ];
    assert_eq!(releases(&renewals), [1, 8]);
    // The next holder is not known to renew.
    assert_eq!(
        releases(&[held(1), CHANGED, held(1), CHANGED, held(2), CHANGED]),
        [1, 5]
    );
}

#[test]
fn taking_a_free_key_is_not_reported() {
    assert_eq!(
        releases(&[KeyState::Free, CHANGED, held(1), CHANGED]),
        [0, 3]
    );
}

#[test]
fn deleting_our_own_key_is_read_first() {
    let ours = KeyState::Held(ValueDigest::of(US));
    assert_eq!(releases(&[ours, CHANGED, KeyState::Free]), [2]);
    assert_eq!(releases(&[ours, CHANGED, held(1), CHANGED]), [3]);
}

#[test]
fn each_new_value_of_a_counter_is_reported() {
    let states = [
        KeyState::Free,
        CHANGED,
        held(1),
        CHANGED,
        held(1),
        CHANGED,
        held(2),
    ];
    assert_eq!(events(Trigger::Change, &states), [0, 2, 6]);
}
