//! Tests whole nodes under faults, in two ways that share a [`Workload`] of clients:
//!
//! - A [`Simulation`] runs the adapter's event loop and journal in one thread, on a simulated
//!   network, disk and clock. A seed determines its faults, so a failure can be repeated.
//! - The [`Nemesis`] runs the server's processes, with real sockets and files, and kills, pauses
//!   and partitions them.
//!
//! Both check that the replies are linearizable and that the workload's [`Properties`] hold. They
//! count what has happened, so that a run without faults or replies is no pass. Neither knows any
//! protocol. A user's program has them as the [commands](command) `simulate-cluster` and `nemesis`.

pub mod command;
mod history;
mod nemesis;
mod partition;
mod properties;
mod simulation;
mod totals;
mod violation;
mod workload;

pub use history::History;
pub use nemesis::{Nemesis, NemesisError};
pub use properties::{Attempt, Coverage, Properties, SeenNode, Watch};
pub use simulation::{Cluster, Simulation, SimulationError};
pub use totals::{Count, Totals};
pub use violation::Violation;
pub use workload::{Workload, reply_of, reply_text};
