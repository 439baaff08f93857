//! The code behind the commands, for `cargo servers` and this repository's tests. It may change in
//! any release.

/// The commands and their arguments.
pub mod cli {
    pub use crate::cli::*;
}

/// The simulation of whole clusters in one thread.
pub mod cluster {
    pub use crate::cluster::*;
}

/// Faults for clusters of real processes.
pub mod nemesis {
    pub use crate::nemesis::*;
}

/// The replay of a counterexample by real processes.
pub mod trace_replay {
    pub use crate::trace_replay::*;
}
