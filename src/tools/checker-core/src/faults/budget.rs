//! The faults that a world allows, and their numbers.

use quorate_machine::NodeSet;

use crate::faults::byzantine::{Derivation, Forge};
use crate::faults::network::Network;
use crate::faults::tampering::Tampering;
use crate::nodes::node::DiskModel;
use crate::states::action::Cut;
use crate::values::value::AnyValue;
#[cfg(doc)]
use crate::worlds::World;

/// The faults of a world.
#[derive(Clone)]
pub struct Faults {
    /// The kind of network.
    pub network: Network,
    /// The capacity of [`World::link_capacity`].
    pub link_capacity: Option<u32>,
    /// The message of [`World::notices_broken_connections`].
    pub(crate) notice: Option<AnyValue>,
    pub(crate) can_crash: NodeSet,
    /// The number of crashes in a run, over all nodes.
    pub crashes: u32,
    /// The behaviour of a disk at a restart.
    pub disk: DiskModel,
    /// The cuts that may happen.
    pub cuts: Vec<Cut>,
    /// The number of cuts in a run.
    pub cut_budget: u32,
    /// The nodes that the adversary controls.
    pub byzantine: NodeSet,
    pub(crate) forge: Option<Forge>,
    pub(crate) derivation: Option<Derivation>,
    /// The number of messages that [`World::byzantine_any_of`] was given.
    pub(crate) listed_forgeries: Option<usize>,
    /// The means to damage messages in a random run, if the forger permits that.
    pub(crate) tampering: Option<Tampering>,
    /// True if the nodes sign with symbolic keys.
    pub(crate) has_signatures: bool,
}

impl Faults {
    /// No faults but those of the default network.
    pub(crate) const NONE: Self = Self {
        network: Network::Repeating,
        link_capacity: None,
        notice: None,
        can_crash: NodeSet::EMPTY,
        crashes: 0,
        disk: DiskModel::Honest,
        cuts: Vec::new(),
        cut_budget: 0,
        byzantine: NodeSet::EMPTY,
        forge: None,
        derivation: None,
        listed_forgeries: None,
        tampering: None,
        has_signatures: false,
    };
}

/// The numbers of faults in a world.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FaultBudget {
    /// The most crashes in one run.
    pub crashes: u32,
    /// The most partitions in one run.
    pub cuts: u32,
    /// The number of Byzantine nodes.
    pub byzantine: usize,
}
