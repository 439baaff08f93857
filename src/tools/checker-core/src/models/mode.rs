//! The modes of a model: as declared, as a simulation model, or as a playground.
//!
//! A *simulation model* is a larger copy for random runs, and a *playground* is a copy that a
//! person steps through. A client's *script* is its list of requests (*calls*). To *draw* calls is
//! to generate them from a random seed.

use std::sync::Arc;

use quorate_machine::{CallId, NodeSet};

use crate::models::DynModel;

/// The way in which a model is explored.
#[derive(Clone)]
pub(crate) enum Mode {
    /// The model as its author declared it, which is searched exhaustively.
    Declared,
    /// A larger copy for random runs: see [`DynModel::simulation_model`].
    Simulation(Workload),
    /// A copy that a person steps through: see [`DynModel::playground`].
    Playground {
        /// The playground of a random run keeps the workload of its simulation model.
        workload: Workload,
        /// The calls that new clients can make.
        menu: Menu,
        /// If the playground's machines have bounds, the copy whose machines have none.
        unbounded: Option<Arc<DynModel>>,
    },
}

/// The client requests of a model that goes beyond its declared scripts.
#[derive(Clone)]
pub(crate) struct Workload {
    /// The number of times that each script repeats its first calls.
    pub(crate) rounds: usize,
    /// The calls that a seed has drawn, if the model has random calls.
    pub(crate) drawn: Option<Drawn>,
}

/// The calls that have been generated from a seed so far.
#[derive(Clone)]
pub(crate) struct Drawn {
    /// The name of the simulation model, without the seed and the calls.
    pub(super) name: String,
    pub(super) seed: u64,
    /// The numbers of the calls that the scripts have, as a set of bits.
    pub(super) made: u128,
    /// The length of each client's script in the original model.
    pub(crate) scripted: Vec<usize>,
}

/// The calls that a person can make in a playground.
#[derive(Clone)]
pub(crate) struct Menu {
    /// The seed of [`Draw::shape`](crate::model::Draw::shape). The properties may rely on one shape
    /// for a whole run.
    pub(super) shape: u64,
    /// For each of the model's clients, the nodes at which calls like its own can be made.
    pub(super) contacts: Vec<NodeSet>,
    /// For each of the model's clients, a seed for each different call that it can draw, or none if
    /// they are too many to offer.
    pub(super) seeds: Vec<Vec<u64>>,
    /// An id for each call of a new client.
    pub(super) ids: Vec<CallId>,
}

impl Mode {
    /// The [rounds](Workload::rounds) of the scripts. A declared model has one.
    pub(crate) fn rounds(&self) -> usize {
        match self {
            Self::Declared => 1,
            Self::Simulation(workload) | Self::Playground { workload, .. } => workload.rounds,
        }
    }

    /// The calls that a seed has drawn, or `None` if the clients follow their scripts.
    pub(crate) fn drawn(&self) -> Option<&Drawn> {
        match self {
            Self::Declared => None,
            Self::Simulation(workload) | Self::Playground { workload, .. } => {
                workload.drawn.as_ref()
            }
        }
    }

    pub(super) fn drawn_mut(&mut self) -> Option<&mut Drawn> {
        match self {
            Self::Declared => None,
            Self::Simulation(workload) | Self::Playground { workload, .. } => {
                workload.drawn.as_mut()
            }
        }
    }

    /// In a playground, the calls that new clients can make.
    pub(super) fn menu(&self) -> Option<&Menu> {
        match self {
            Self::Declared | Self::Simulation(_) => None,
            Self::Playground { menu, .. } => Some(menu),
        }
    }

    /// In a playground whose machines have bounds, the copy whose machines have none.
    pub(crate) fn unbounded(&self) -> Option<&DynModel> {
        match self {
            Self::Declared | Self::Simulation(_) => None,
            Self::Playground { unbounded, .. } => unbounded.as_deref(),
        }
    }
}
