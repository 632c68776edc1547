//! Executes the acquires that take a fencing number.

use alloc::format;

use super::server::Server;
use crate::command::{Reply, ServerError};
use crate::config::Ttl;
use crate::token::Token;

/// The smallest number that a double cannot tell from the next one. See
/// [`FENCED_ACQUIRE_WITH_PROPOSAL`](crate::script::FENCED_ACQUIRE_WITH_PROPOSAL).
const TOO_LARGE: u64 = 1 << 53;

impl Server<'_> {
    /// Runs [`FENCED_ACQUIRE`](crate::script::FENCED_ACQUIRE), or with a proposal
    /// [`FENCED_ACQUIRE_WITH_PROPOSAL`](crate::script::FENCED_ACQUIRE_WITH_PROPOSAL). A read-only
    /// server runs these and the other scripts up to their first write.
    pub(super) fn fenced_acquire(
        &mut self,
        key: &str,
        fence: &str,
        token: Token,
        ttl: Ttl,
    ) -> Result<Reply, ServerError> {
        if self.value(key).is_some() {
            return Ok(Reply::Int(0));
        }

        if self.extras.proposal.is_some() {
            let number = self.raise_counter(fence)?;
            self.psetex(key, token, ttl)?;
            return Ok(number);
        }

        let counter = self.value(fence);
        if counter.is_some_and(|counter| counter.starts_with('-')) {
            return Err(ServerError::new("ERR", "the fencing counter is negative"));
        }

        self.incr(fence)?;
        self.psetex(key, token, ttl)?;
        match self.value(fence) {
            Some(counter) => Ok(Reply::Text(counter.as_bytes().into())),
            None => Ok(Reply::Nil),
        }
    }

    /// Raises the counter to the proposal, or by 1 if it has reached that, and returns its new value.
    pub(super) fn raise_counter(&mut self, fence: &str) -> Result<Reply, ServerError> {
        let counter = self.counter(fence)?;
        // Digits that are no `u64` are too large a number.
        let next = counter.parse().unwrap_or(u64::MAX).saturating_add(1);
        let proposal = self.extras.proposal.unwrap_or_default();
        let number = next.max(proposal);
        if number >= TOO_LARGE {
            let message = "the fencing counter or the proposed number is too large";
            return Err(ServerError::new("ERR", message));
        }

        self.check_writable()?;
        let text = format!("{number}");
        let expires = None;
        self.keys.put(fence, text.as_str().into(), expires);
        Ok(Reply::Text(text.into_bytes().into()))
    }

    /// Returns the digits of the counter. As Redis does, it refuses a plus sign, a space and a
    /// leading zero.
    pub(super) fn counter(&self, fence: &str) -> Result<&str, ServerError> {
        let counter = self.value(fence).unwrap_or("0");
        if counter != "0" && !is_positive_integer(counter) {
            return Err(ServerError::new(
                "ERR",
                "the fencing counter is not a positive integer",
            ));
        }
        Ok(counter)
    }

    /// Runs `INCR`. A missing counter counts as zero, and an existing one keeps its expiry.
    fn incr(&mut self, key: &str) -> Result<(), ServerError> {
        self.check_writable()?;

        // The caller has refused negative numbers.
        let digits = self.counter(key).ok();
        let number: i64 = digits
            .and_then(|digits| digits.parse().ok())
            .ok_or_else(|| ServerError::new("ERR", "value is not an integer or out of range"))?;
        let next = number
            .checked_add(1)
            .ok_or_else(|| ServerError::new("ERR", "increment or decrement would overflow"))?;

        let expires = self.keys.get(self.now, key).and_then(|entry| entry.expires);
        self.keys.put(key, format!("{next}").into(), expires);
        Ok(())
    }
}

fn is_positive_integer(text: &str) -> bool {
    !text.starts_with('0') && !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::{CommandExtras, Intent};
    use crate::memory::{MemoryNode, Pttl};
    use crate::time::Instant;
    use core::time::Duration;

    const OURS: Token = Token::from_bytes([1; Token::LEN]);
    const THEIRS: Token = Token::from_bytes([2; Token::LEN]);

    fn at(millis: u64) -> Instant {
        Instant::from_epoch(Duration::from_millis(millis))
    }

    fn proposing(number: u64) -> CommandExtras {
        CommandExtras {
            proposal: Some(number),
            resources: None,
        }
    }

    fn fenced(token: Token) -> Intent {
        Intent::FencedAcquire {
            fence: "fence".into(),
            token,
            ttl: Ttl::from_millis(100).unwrap(),
        }
    }

    fn text(text: &str) -> Reply {
        Reply::Text(text.as_bytes().into())
    }

    fn error(code: &str, message: &str) -> Reply {
        Reply::Error(ServerError::new(code, message))
    }

    #[test]
    fn fencing_counter_survives_release_and_expiry() {
        let mut node = MemoryNode::new();
        assert_eq!(node.execute(at(0), "lock", &fenced(OURS)), text("1"));
        assert_eq!(
            node.execute(at(1), "lock", &Intent::CompareAndDelete { token: OURS }),
            Reply::Int(1)
        );
        assert_eq!(node.execute(at(2), "lock", &fenced(THEIRS)), text("2"));
        assert_eq!(node.execute(at(102), "lock", &fenced(OURS)), text("3"));
        assert_eq!(node.pttl(at(102), "fence"), Pttl::NoExpiry);
        assert_eq!(
            node.pttl(at(102), "lock"),
            Pttl::Expires(Duration::from_millis(100))
        );
    }

    // Measured with the script on Redis 7.0.15.
    #[test]
    fn invalid_fencing_counters_are_refused_as_in_redis() {
        let odd = || error("ERR", "value is not an integer or out of range");
        let negative = || error("ERR", "the fencing counter is negative");
        let table = [
            ("0", text("1")),
            ("41", text("42")),
            ("9007199254740992", text("9007199254740993")),
            ("9223372036854775806", text("9223372036854775807")),
            (
                "9223372036854775807",
                error("ERR", "increment or decrement would overflow"),
            ),
            ("9223372036854775808", odd()),
            ("18446744073709551615", odd()),
            ("", odd()),
            ("00", odd()),
            ("01", odd()),
            ("+1", odd()),
            (" 1", odd()),
            ("1 ", odd()),
            ("1.0", odd()),
            ("abc", odd()),
            ("\u{661}", odd()),
            ("-", negative()),
            ("-0", negative()),
            ("-1", negative()),
            ("-9223372036854775808", negative()),
        ];
        for (counter, reply) in table {
            let mut node = MemoryNode::new();
            node.set(at(0), "fence", counter, None);
            assert_eq!(
                node.execute(at(0), "lock", &fenced(OURS)),
                reply,
                "{counter:?}"
            );
            if matches!(reply, Reply::Error(_)) {
                assert_eq!(node.get(at(0), "lock"), None, "{counter:?}");
                assert_eq!(node.get(at(0), "fence"), Some(counter));
            }
        }
    }

    #[test]
    fn fencing_counter_keeps_its_expiry() {
        let mut node = MemoryNode::new();
        node.set(at(0), "fence", "7", Some(Duration::from_millis(50)));
        assert_eq!(node.execute(at(0), "lock", &fenced(OURS)), text("8"));
        assert_eq!(
            node.pttl(at(0), "fence"),
            Pttl::Expires(Duration::from_millis(50))
        );
        assert_eq!(node.execute(at(100), "lock", &fenced(OURS)), text("1"));
    }

    // Measured with the script on Redis 7.0.15.
    #[test]
    fn counter_is_raised_to_the_proposal_or_by_one() {
        let odd = || error("ERR", "the fencing counter is not a positive integer");
        let large = || {
            error(
                "ERR",
                "the fencing counter or the proposed number is too large",
            )
        };
        let table = [
            (None, 0, text("1")),
            (None, 1, text("1")),
            (None, 1_766_335_805_123_456, text("1766335805123456")),
            (None, 9_007_199_254_740_991, text("9007199254740991")),
            (None, 9_007_199_254_740_992, large()),
            (None, u64::MAX, large()),
            (Some("0"), 0, text("1")),
            (Some("5"), 3, text("6")),
            (Some("5"), 6, text("6")),
            (Some("5"), 7, text("7")),
            (Some("1766335805123456"), 5, text("1766335805123457")),
            (Some("9007199254740990"), 0, text("9007199254740991")),
            (Some("9007199254740991"), 0, large()),
            (Some("9223372036854775807"), 0, large()),
            (Some("99999999999999999999"), 0, large()),
            (Some(""), 0, odd()),
            (Some("00"), 0, odd()),
            (Some("01"), 0, odd()),
            (Some("+1"), 0, odd()),
            (Some("-1"), 0, odd()),
            (Some(" 1"), 0, odd()),
            (Some("1.0"), 0, odd()),
            (Some("1e3"), 0, odd()),
            (Some("abc"), 0, odd()),
        ];
        for (counter, proposal, reply) in table {
            let mut node = MemoryNode::new();
            if let Some(counter) = counter {
                node.set(at(0), "fence", counter, Some(Duration::from_millis(50)));
            }
            let answered =
                node.execute_with_extras(at(0), "lock", &fenced(OURS), &proposing(proposal));
            assert_eq!(answered, reply, "{counter:?} {proposal}");
            if let Reply::Text(number) = reply {
                assert_eq!(node.get(at(0), "fence").map(str::as_bytes), Some(&*number));
                assert_eq!(node.pttl(at(0), "fence"), Pttl::NoExpiry);
                assert_eq!(
                    node.pttl(at(0), "lock"),
                    Pttl::Expires(Duration::from_millis(100))
                );
            } else {
                assert_eq!(
                    (node.get(at(0), "fence"), node.get(at(0), "lock")),
                    (counter, None)
                );
            }
        }
    }

    #[test]
    fn both_scripts_share_the_counter() {
        let mut node = MemoryNode::new();
        assert_eq!(node.execute(at(0), "lock", &fenced(OURS)), text("1"));
        assert_eq!(
            node.execute_with_extras(at(0), "lock", &fenced(THEIRS), &proposing(9)),
            Reply::Int(0)
        );
        assert_eq!(
            node.execute_with_extras(at(100), "lock", &fenced(THEIRS), &proposing(9)),
            text("9")
        );
        assert_eq!(node.execute(at(200), "lock", &fenced(OURS)), text("10"));
    }

    #[test]
    fn read_only_node_refuses_a_proposal_at_the_first_write() {
        let mut node = MemoryNode::new();
        node.set_read_only(true);
        let reply = node.execute_with_extras(at(0), "lock", &fenced(OURS), &proposing(9));
        assert_eq!(
            reply,
            error("READONLY", "You can't write against a read only replica.")
        );
        let reply = node.execute_with_extras(at(0), "lock", &fenced(OURS), &proposing(u64::MAX));
        assert_eq!(
            reply,
            error(
                "ERR",
                "the fencing counter or the proposed number is too large"
            )
        );
    }
}
