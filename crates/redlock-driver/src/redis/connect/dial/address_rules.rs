//! Decides which addresses a host has, from the answers of DNS. Does no I/O.
//!
//! `getaddrinfo` sends one query for IPv4 and one for IPv6. If only one fails, it returns the
//! addresses of the other without an error. So if an answer lacks a whole family, and has all known
//! addresses of the other, the name has not moved. The missing addresses are called *omitted*.

use std::net::SocketAddr;

/// The addresses of one host. Their ports are ignored.
#[derive(Debug, Default)]
pub(super) struct KnownAddresses {
    answer: Vec<SocketAddr>,
    omitted: Vec<SocketAddr>,
    /// The last answer with which a connection was opened.
    connected: Vec<SocketAddr>,
}

impl KnownAddresses {
    /// Takes an answer, which has at least one address.
    pub(super) fn on_answer(&mut self, answer: &[SocketAddr]) {
        let known = self.answer.iter().chain(&self.omitted);
        let (comparable, omitted): (Vec<SocketAddr>, Vec<SocketAddr>) =
            known.partition(|address| has_family_of(answer, address));

        // If the answer has only a family that the host never had, nothing ties it to the server.
        let is_same_server =
            !comparable.is_empty() && comparable.iter().all(|address| has(answer, address));

        self.omitted = if is_same_server { omitted } else { Vec::new() };
        self.answer = answer.to_vec();
    }

    /// Notes that a connection was opened to one of the addresses of this answer.
    pub(super) fn on_connected(&mut self, answer: &[SocketAddr]) {
        self.connected = answer.to_vec();
    }

    /// Returns the last answer. It is empty before the first.
    pub(super) fn last_answer(&self) -> &[SocketAddr] {
        &self.answer
    }

    /// Returns whether the host still has this address, as far as DNS has told.
    pub(super) fn contains(&self, address: &SocketAddr) -> bool {
        has(&self.answer, address) || has(&self.omitted, address)
    }

    /// Returns the addresses for a fallback.
    pub(super) fn for_fallback(&self) -> Vec<SocketAddr> {
        // If a family was removed on purpose, its addresses may pass to another owner. So they are
        // dialled only until a connection has worked without them.
        let needed = self
            .omitted
            .iter()
            .filter(|address| has(&self.connected, address));

        needed.chain(&self.answer).copied().collect()
    }
}

fn has(addresses: &[SocketAddr], address: &SocketAddr) -> bool {
    addresses.iter().any(|other| other.ip() == address.ip())
}

fn has_family_of(addresses: &[SocketAddr], address: &SocketAddr) -> bool {
    addresses
        .iter()
        .any(|other| other.is_ipv4() == address.is_ipv4())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addresses(text: &str) -> Vec<SocketAddr> {
        text.split(' ')
            .map(|ip| SocketAddr::new(ip.parse().unwrap(), 0))
            .collect()
    }

    /// Connects with the first answer, and then takes the others.
    fn after(answers: &[&str]) -> KnownAddresses {
        let mut known = KnownAddresses::default();
        known.on_connected(&addresses(answers[0]));
        for answer in answers {
            known.on_answer(&addresses(answer));
        }
        known
    }

    fn keeps_first_address(answers: &[&str]) -> bool {
        after(answers).contains(&addresses(answers[0])[0])
    }

    #[test]
    fn missing_family_is_no_move() {
        assert!(keeps_first_address(&["127.0.0.1 ::1", "::1", "::1"]));
        assert!(keeps_first_address(&["::1 127.0.0.1", "127.0.0.1"]));
    }

    #[test]
    fn families_may_be_missing_in_turn() {
        assert!(keeps_first_address(&["127.0.0.1 ::1", "127.0.0.1", "::1"]));
    }

    #[test]
    fn further_address_is_no_move() {
        assert!(keeps_first_address(&["127.0.0.1", "127.0.0.2 127.0.0.1"]));
        assert!(keeps_first_address(&["127.0.0.1 ::1", "::2 ::1"]));
    }

    #[test]
    fn other_address_of_the_same_family_is_a_move() {
        assert!(!keeps_first_address(&["127.0.0.1 ::1", "127.0.0.2 ::1"]));
        assert!(!keeps_first_address(&["127.0.0.1 ::1", "::1", "127.0.0.2"]));
    }

    #[test]
    fn change_to_another_family_is_a_move() {
        assert!(!keeps_first_address(&["127.0.0.1", "::1"]));
    }

    #[test]
    fn missing_family_moves_with_the_other() {
        assert!(!keeps_first_address(&["127.0.0.1 ::1", "::1", "::2"]));
        assert!(!keeps_first_address(&["127.0.0.1 ::1 ::2", "::2"]));
    }

    #[test]
    fn last_answer_lacks_the_missing_family() {
        assert_eq!(KnownAddresses::default().last_answer(), []);

        let known = after(&["127.0.0.1 ::1", "::1"]);
        assert_eq!(known.last_answer(), addresses("::1"));
    }

    #[test]
    fn fallback_has_the_missing_family_until_a_connection_works_without_it() {
        let mut known = after(&["127.0.0.1 ::1", "::1"]);
        assert_eq!(known.for_fallback(), addresses("127.0.0.1 ::1"));

        known.on_connected(&addresses("::1"));
        assert_eq!(known.for_fallback(), addresses("::1"));
    }
}
