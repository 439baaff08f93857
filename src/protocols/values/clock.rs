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
//! - **Guarantees.** *clock condition*: if one event happens before another, it has the smaller
//!   timestamp. Except for dotted versions, this is also checked across restarts. *no two events
//!   share a stamp*: Lamport stamps include the node and so are totally ordered. *strong clock
//!   condition*: vectors are ordered if and only if their events are. *nothing concurrent is lost*
//!   and *nothing overwritten is kept*: the [`Siblings`] of a replica are exactly the writes that
//!   it knows and that no other known write has overwritten. *bounded by the physical clocks*: no
//!   hybrid clock is ahead of the fastest physical clock, so it leads its own node's physical clock
//!   by at most the clock skew. *the counter is bounded by causes*: a hybrid counter is at most the
//!   number of causes with the same physical time, where the initial state of each clock counts as
//!   one cause at time 0. *within the drift*: whatever messages arrive, no hybrid clock is further
//!   ahead of its physical clock than the configured drift.
//! - **Assumes.** A node stores its clock together with the data that it timestamps, on a disk that
//!   keeps what it acknowledged. Nodes do not forge stamps: a forged stamp breaks [`Lamport`] and
//!   [`Vector`], but moves a [`Hybrid`] ahead by no more than the allowed drift. Physical clocks
//!   may show any time. Replicas exchange all siblings of a key, never a subset.
//! - **Leaves out.** Removing the entries of former members, which needs proof that every member
//!   has seen their last events; interval tree clocks, for members without ids; packing a hybrid
//!   time into 64 bits.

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
