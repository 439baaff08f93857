//! The faults that a model allows, and their numbers.

use quorate_machine::NodeSet;

use crate::faults::byzantine::{Derivation, Forge};
use crate::faults::network::Network;
use crate::faults::tampering::Tampering;
#[cfg(doc)]
use crate::models::ClusterModel;
use crate::nodes::node::DiskModel;
use crate::states::action::Partition;
use crate::values::value::DynValue;

/// The faults of a model.
#[derive(Clone)]
pub struct Faults {
    /// The kind of network.
    pub network: Network,
    /// The capacity of [`ClusterModel::link_capacity`].
    pub link_capacity: Option<u32>,
    /// The message of [`ClusterModel::notices_broken_connections`].
    pub(crate) notice: Option<DynValue>,
    pub(crate) can_crash: NodeSet,
    /// The number of crashes in a run, over all nodes.
    pub crashes: u32,
    /// True if a node that crashes never restarts: see [`ClusterModel::crash_stop`].
    pub is_crash_stop: bool,
    /// The behaviour of a disk at a restart.
    pub disk: DiskModel,
    /// The partitions that may happen.
    pub partitions: Vec<Partition>,
    /// The number of partitions in a run.
    pub partition_budget: u32,
    /// The nodes that the adversary controls.
    pub byzantine: NodeSet,
    pub(crate) forge: Option<Forge>,
    pub(crate) derivation: Option<Derivation>,
    /// The number of messages that [`ClusterModel::byzantine_any_of`] was given.
    pub(crate) listed_forgeries: Option<usize>,
    /// The functions that corrupt messages in a random run, if Byzantine nodes may do so.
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
        is_crash_stop: false,
        disk: DiskModel::Honest,
        partitions: Vec::new(),
        partition_budget: 0,
        byzantine: NodeSet::EMPTY,
        forge: None,
        derivation: None,
        listed_forgeries: None,
        tampering: None,
        has_signatures: false,
    };
}

/// The numbers of faults in a model.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FaultBudget {
    /// The most crashes in one run.
    pub crashes: u32,
    /// The most partitions in one run.
    pub partitions: u32,
    /// The number of Byzantine nodes.
    pub byzantine: usize,
}
