//! # Logical clocks
//!
//! Clocks that order events without a shared physical clock. An event *e* *happens before* an event
//! *f* if both are at the same node and *e* comes first, if *e* sent the message that *f* received,
//! or if a chain of such steps leads from *e* to *f*. Then *e* may have influenced *f*, and these
//! pages call *e* a cause of *f*. Each clock is a plain value that its owner stores and sends:
//!
//! | clock | size | order |
//! |---|---|---|
//! | [`Lamport`] | one number | total, and consistent with happens-before |
//! | [`Hybrid`] | two numbers | as `Lamport`, and close to physical time |
//! | [`Vector`] | one number per node | exactly happens-before; tells concurrent events apart |
//! | [`Siblings`] | a vector and a [`Dot`] per version | happens-before of the writes of many clients |
//!
//! - **Source.** Lamport, *Time, Clocks, and the Ordering of Events in a Distributed System*, CACM
//!   21(7), 1978; Mattern, *Virtual Time and Global States of Distributed Systems*, 1988, and
//!   Fidge, *Timestamps in Message-Passing Systems That Preserve the Partial Ordering*, 1988, for
//!   vector clocks; Parker et al., *Detection of Mutual Inconsistency in Distributed Systems*, IEEE
//!   TSE 9(3), 1983, for version vectors; Preguiça, Baquero, Almeida, Fonte, Gonçalves, *Dotted
//!   Version Vectors*, 2010; Kulkarni, Demirbas, Madappa, Avva, Leone, *Logical Physical Clocks*,
//!   OPODIS 2014, for hybrid clocks.
//! - **Guarantees.** If one event happens before another, it has the smaller timestamp. For vectors
//!   the converse holds too. The [`Siblings`] of a replica are exactly the writes that it knows and
//!   that no other known write has overwritten. No hybrid clock is ahead of the fastest physical
//!   clock, or further ahead of its own than the configured drift.
//! - **Assumes.** A node stores its clock together with the data that it timestamps, on a disk that
//!   keeps what it acknowledged. Nodes do not forge stamps: a forged stamp breaks [`Lamport`] and
//!   [`Vector`], but moves a [`Hybrid`] ahead by no more than the allowed drift. Physical clocks
//!   may show any time. Replicas exchange all siblings of a key, never a subset.
//! - **Leaves out.** Removing the entries of former members, which needs proof that every member
//!   has seen their last events; interval tree clocks, for members without ids; packing a hybrid
//!   time into 64 bits.
//!
//! The book's page `src/book/protocols/clock.md` has the properties and the limits of the check.
//!
//! # An example
//!
//! Five events happen at two nodes, and each gets a timestamp from three clocks. n1's physical
//! clock is behind n0's. A vector is written as the counts of n0 and n1, and a hybrid time as its
//! physical part and its counter.
//!
//! ```text
//! event                   physical  Lamport  Vector  Hybrid
//! a  n0 writes            100       1@n0     1, 0    100.0
//! b  n0 sends a message   105       2@n0     2, 0    105.0
//! c  n1 writes            96        1@n1     0, 1    96.0
//! d  n1 receives it       98        3@n1     2, 2    105.1
//! e  n1 writes            110       4@n1     2, 3    110.0
//! ```
//!
//! By physical time, the message is received before it is sent. All three clocks put b before d,
//! because a receipt first takes the maximum of its own clock and the message's stamp, and then
//! counts one event. The hybrid clock returns to physical time at e, once that has passed 105.
//!
//! Neither of b and c happens before the other. The Lamport and hybrid clocks put c first all the
//! same. Only the vectors show that the two are [concurrent](Relation::Concurrent): each is ahead
//! in one count.
//!
//! # The files
//!
//! `lamport.rs`, `vector.rs` and `hybrid.rs` each have one clock, with `tick` for a local event or
//! a send, and `receive` for a receipt. Read them in this order. `dotted.rs` builds [`Siblings`] on
//! vectors.

mod dotted;
mod hybrid;
mod lamport;
mod vector;

use core::fmt;

pub use dotted::{Dot, InvalidSiblings, Siblings, Version};
pub use hybrid::{Hybrid, HybridTime, Refusal};
pub use lamport::{Lamport, Stamp};
pub use vector::{Relation, Vector, ZeroCount};

/// The error of a clock whose counter would overflow. The clock is left unchanged.
///
/// In practice, a 64-bit counter overflows only because of a forged timestamp. The 32-bit counter
/// of a [`HybridTime`] also overflows after 2^32 events at the same physical time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Exhausted;

impl fmt::Display for Exhausted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the clock has no later time")
    }
}

impl core::error::Error for Exhausted {}

#[cfg(test)]
mod tests {
    use quorate_machine::NodeId;

    use super::*;

    #[test]
    fn an_exhausted_clock_refuses_and_does_not_change() {
        let me = NodeId(0);
        let end = Stamp {
            time: u64::MAX,
            node: NodeId(1),
        };
        let mut lamport = Lamport::default();
        assert_eq!(lamport.receive(me, end), Err(Exhausted));
        assert_eq!(lamport, Lamport::default());

        let full = Vector::from_iter([(me, u64::MAX)]);
        let mut vector = full.clone();
        let sent = Vector::from_iter([(NodeId(1), 1)]);
        assert_eq!(vector.tick(me), Err(Exhausted));
        assert_eq!(vector.receive(me, &sent), Err(Exhausted));
        assert_eq!(vector, full);

        let mut siblings = Siblings::default();
        assert_eq!(siblings.write(me, &full, 'A'), Err(Exhausted));
        assert_eq!(siblings, Siblings::default());
    }
}
