//! The powers of the adversary: the kinds of network, the budget of faults, and the messages of
//! Byzantine nodes.
//!
//! Begin with `budget.rs`. A search must list what a Byzantine node can send: a user writes that
//! list (`byzantine.rs`), or has it derived from the type of the messages (`derivation.rs`). A
//! random run goes further: `tampering.rs` takes real messages apart, and `damage.rs` makes faulty
//! copies of them.

pub(crate) mod budget;
pub(crate) mod byzantine;
pub(crate) mod damage;
pub(crate) mod derivation;
pub(crate) mod domains;
pub(crate) mod forgeable_messages;
pub(crate) mod message_shape;
pub(crate) mod message_tree;
pub(crate) mod network;
pub(crate) mod tampering;
