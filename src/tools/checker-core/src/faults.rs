//! The fault model: the kinds of network, the budget of faults, and the messages of
//! Byzantine nodes.
//!
//! Begin with `budget.rs`. A search must list what a Byzantine node can send: a user writes that
//! list (`byzantine.rs`), or has it derived from the type of the messages (`derived_forgeries.rs`).
//! A random run goes further: `tampering.rs` takes real messages apart, and `message_corruption.rs`
//! makes faulty copies of them.

pub(crate) mod budget;
pub(crate) mod byzantine;
pub(crate) mod derived_forgeries;
pub(crate) mod domains;
pub(crate) mod forgeable_messages;
pub(crate) mod message_corruption;
pub(crate) mod message_shape;
pub(crate) mod message_tree;
pub(crate) mod network;
pub(crate) mod tampering;
