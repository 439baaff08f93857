//! Tickets, which let only members begin a handshake, wherever they are.
//!
//! A handshake costs time and memory before TLS has proved anything. If anyone could begin one, any
//! limit on handshakes would let a stranger crowd the members out. So the first packet carries a
//! ticket as its token (RFC 9000, §17.2.2), and the ticket's HMAC as its connection id. The key of
//! the HMAC is the X25519 secret of the two members' keys, which nobody else can compute.
//!
//! A ticket only earns a handshake, in which the member still has to prove its key. As in
//! `WireGuard`, tickets bear growing timestamps, so a new one voids all that an attacker recorded.

use std::time::{Duration, Instant, SystemTime};

use quinn_proto::ConnectionId;
use quorate_machine::NodeId;
use quorate_udp::{PublicKey, SecretKey};
use ring::hmac;

pub(crate) const TAG_BYTES: usize = 16;
/// The least time between two handshakes that are answered for one member.
const ANSWER_INTERVAL: Duration = Duration::from_millis(50);
/// The time after the last answer at which any timestamp is accepted again, so that a member whose
/// clock was set back is not shut out for long.
const TIMESTAMP_LIFE: Duration = Duration::from_secs(10);

/// A member's request for one handshake.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Ticket {
    pub(crate) fingerprint: u32,
    pub(crate) from: NodeId,
    pub(crate) to: NodeId,
    pub(crate) timestamp: u64,
}

impl Ticket {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let fingerprint = self.fingerprint.into();
        let words = [fingerprint, self.from.0, self.to.0, self.timestamp];
        words.map(u64::to_le_bytes).concat()
    }

    pub(crate) fn decode(token: &[u8]) -> Option<Self> {
        let (&[fingerprint, from, to, timestamp], []) = token.as_chunks() else {
            return None;
        };
        Some(Self {
            fingerprint: u64::from_le_bytes(fingerprint).try_into().ok()?,
            from: NodeId(u64::from_le_bytes(from)),
            to: NodeId(u64::from_le_bytes(to)),
            timestamp: u64::from_le_bytes(timestamp),
        })
    }
}

/// The state of the tickets between this node and one peer.
#[derive(Debug)]
pub(crate) struct Tickets {
    key: hmac::Key,
    last_issued: u64,
    /// The peer's tickets with lower timestamps are void.
    least_valid: u64,
    answered_at: Option<Instant>,
}

impl Tickets {
    /// An Ed25519 key may safely be used for X25519 too (Thormarker, IACR ePrint 2021/509).
    pub(crate) fn new(own: &SecretKey, peer: &PublicKey) -> Self {
        let shared = peer.0.to_montgomery().mul_clamped(own.0.to_scalar_bytes());
        let salt = hmac::Key::new(hmac::HMAC_SHA256, b"quorate tickets");
        let derived = hmac::sign(&salt, shared.as_bytes());
        Self {
            key: hmac::Key::new(hmac::HMAC_SHA256, derived.as_ref()),
            last_issued: 0,
            least_valid: 0,
            answered_at: None,
        }
    }

    /// The timestamp of this node's next ticket, in microseconds.
    pub(crate) fn next_timestamp(&mut self) -> u64 {
        let clock = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        let micros = u64::try_from(clock.as_micros()).unwrap_or(0);
        self.last_issued = micros.max(self.last_issued + 1);
        self.last_issued
    }

    /// The connection id that authenticates a ticket.
    pub(crate) fn tag(&self, ticket: &Ticket) -> ConnectionId {
        ConnectionId::new(&hmac::sign(&self.key, &ticket.encode()).as_ref()[..TAG_BYTES])
    }

    pub(crate) fn is_authentic(&self, ticket: &Ticket, id: ConnectionId) -> bool {
        // All bytes are compared, so that the time does not tell how many of them are right.
        let tag = self.tag(ticket);
        let pairs = tag.iter().zip(id.iter());
        id.len() == TAG_BYTES && pairs.fold(0, |bits, (left, right)| bits | (left ^ right)) == 0
    }

    /// Returns true if an authentic ticket may be answered now.
    pub(crate) fn admit(&mut self, timestamp: u64, now: Instant) -> bool {
        let since_answer = self.answered_at.map_or(Duration::MAX, |at| now - at);
        if timestamp < self.least_valid && since_answer < TIMESTAMP_LIFE {
            return false;
        }
        // Even a ticket that comes too soon voids the older ones, which may be what it waits for.
        self.least_valid = timestamp;
        since_answer >= ANSWER_INTERVAL
    }

    /// Notes that an admitted ticket was answered.
    pub(crate) fn spend(&mut self, timestamp: u64, now: Instant) {
        self.least_valid = timestamp.saturating_add(1);
        self.answered_at = Some(now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Offers tickets, each as its timestamp and its time of arrival in milliseconds.
    fn answered(offers: &[(u64, u64)]) -> Vec<(u64, u64)> {
        let secret = SecretKey::generate().unwrap();
        let mut tickets = Tickets::new(&secret, &secret.public());
        let start = Instant::now();
        let mut answered = Vec::new();
        for &(timestamp, millis) in offers {
            let now = start + Duration::from_millis(millis);
            if tickets.admit(timestamp, now) {
                tickets.spend(timestamp, now);
                answered.push((timestamp, millis));
            }
        }
        answered
    }

    #[test]
    fn a_replayed_or_older_ticket_is_not_answered() {
        assert_eq!(answered(&[(5, 0), (5, 100), (4, 200)]), [(5, 0)]);
    }

    #[test]
    fn recorded_tickets_cannot_use_up_the_answers_for_a_new_one() {
        let offers = [(1, 0), (9, 10), (2, 50), (3, 99), (9, 100)];
        assert_eq!(answered(&offers), [(1, 0), (9, 100)]);
    }

    #[test]
    fn a_member_whose_clock_was_set_back_is_answered_after_a_while() {
        let offers = [(9, 0), (1, 9_000), (2, 10_000)];
        assert_eq!(answered(&offers), [(9, 0), (2, 10_000)]);
    }
}
