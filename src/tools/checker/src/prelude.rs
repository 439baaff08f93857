//! The names that a protocol of your own needs.

pub use std::collections::{BTreeMap, BTreeSet};
pub use std::ops::Range;
pub use std::process::ExitCode;
pub use std::time::Duration;

pub use quorate_machine::protocol::{Node, Protocol, StatusValue};
// `Durable` is left out. Every data type implements it, so its method `apply` would clash with the
// `apply` of a user's state machine.
pub use quorate_machine::{
    CallId, Data, Machine, Map, NodeId, NodeSet, Outbox, Seq, Signed, State, state,
};
pub use serde;

pub use crate::Network;
pub use crate::action::Partition;
pub use crate::calls::{LINEARIZABLE, MachineOf, ModelOf, RETURNS, TOLERATES};
pub use crate::check::{Assertions, BoundsOf, Check, Handling, Suite, nodes};
pub use crate::cli::Main;
pub use crate::explanation::Evidence;
pub use crate::ghost::{Ghost, NoGhost};
pub use crate::model::{Byzantine, ClusterModel, DiskModel, Domains, TransitionKind, kind};
pub use crate::property::Property;
pub use crate::refinement::REFINES;
pub use crate::require;
pub use crate::scope::{observed, of_clients, of_nodes};
pub use crate::state::{Envelope, NodeStates};
pub use crate::state_view::{StateView, Tile};
