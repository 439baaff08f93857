//! The methods that build a [`ClusterModel`](crate::model::ClusterModel), by subject.
//!
//! Each file has the typed methods that a user calls, followed by the methods of
//! [`DynModel`](crate::tooling::DynModel) that store and read the same settings. Most of the work
//! is done in the latter, which are compiled only once. The modules are in the order of the
//! documentation.

// The calls and the faults that may happen.
pub(super) mod clients;
pub(crate) mod faults;

// The properties that must hold.
pub(crate) mod safety;

pub(crate) mod steps;

mod whole_run;

pub(crate) mod refinement;

mod liveness;

// The bounds that make a model finite, and the reductions that make it smaller.
pub(crate) mod bounds;
pub(crate) mod reductions;

// The test that the properties catch a mistake.
mod bugs;
