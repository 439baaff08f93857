//! The deployed runtime under faults: simulated clusters, and traces that real processes replay.

mod cluster;
mod live;
mod many;
mod recordings;
mod served;
mod walk;
