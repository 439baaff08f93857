//! The protocol under test: a built-in one, or one of your own with its clients.

use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use quorate_server::served::{BuiltIn, Factory, FromSettings, Served, Visitor};
use quorate_server::settings::Cluster;
use quorate_server::settings::profile::Profile;

use super::commands::Repertoire;
use super::process::Deployment;
use super::promises::Promises;
use crate::workload::Workload;

/// The protocol that a simulation or the nemesis tests.
#[derive(Clone)]
pub enum Subject {
    /// One of quorate's protocols, for which the simulator has clients and checks.
    BuiltIn(BuiltIn),
    /// A protocol of your own.
    Own(Arc<Own>),
}

/// A protocol of your own, with all that the simulator needs to run it.
pub struct Own {
    profile: Profile,
    workload: Arc<Workload>,
    deployment: Arc<dyn Deployment>,
}

impl Subject {
    /// The protocol whose machines `factory` makes, and whose clients `workload` describes.
    pub(crate) fn own<M: Served>(factory: Factory<M>, workload: Workload) -> Self {
        Self::Own(Arc::new(Own {
            profile: factory.profile(),
            workload: Arc::new(workload),
            deployment: Arc::new(factory),
        }))
    }

    /// The protocol's name in settings.
    pub fn name(&self) -> &'static str {
        self.profile().name
    }

    pub(crate) fn profile(&self) -> Profile {
        match self {
            Self::BuiltIn(protocol) => protocol.profile(),
            Self::Own(own) => own.profile,
        }
    }

    /// The protocol, unless it is one of your own.
    pub(crate) fn built_in(&self) -> Option<BuiltIn> {
        match self {
            Self::BuiltIn(protocol) => Some(*protocol),
            Self::Own(_) => None,
        }
    }

    /// The protocol as simulated members run it.
    ///
    /// # Panics
    ///
    /// If the protocol is built in, and this crate lacks its feature `built-in`.
    pub(super) fn deployment(&self) -> Arc<dyn Deployment> {
        match self {
            #[cfg(feature = "built-in")]
            Self::BuiltIn(protocol) => super::visit_simulated(*protocol, Deploy),
            #[cfg(not(feature = "built-in"))]
            Self::BuiltIn(protocol) => panic!("this program cannot simulate {}", protocol.name()),
            Self::Own(own) => Arc::clone(&own.deployment),
        }
    }

    /// The commands that members of this cluster accept.
    pub(super) fn repertoire(&self, cluster: &Cluster) -> Repertoire {
        match self {
            Self::BuiltIn(_) => self.deployment().repertoire(cluster),
            Self::Own(_) => Repertoire::own(),
        }
    }

    pub(crate) fn promises(&self) -> Promises {
        Promises::of(self.built_in())
    }

    /// The number of members of a small cluster that can lose one.
    pub(crate) fn usual_members(&self) -> usize {
        // Three candidates for the service, beside the lease authority and the resource.
        self.profile().usual_size + 2 * usize::from(*self == BuiltIn::Membership)
    }

    /// The most calls of a fault phase. The history of a protocol of your own cannot be cut into
    /// keys, so it must be short.
    pub(super) fn calls_max(&self) -> u32 {
        match self {
            Self::BuiltIn(_) => u32::MAX,
            Self::Own(_) => 200,
        }
    }

    /// The clients of a protocol of your own.
    pub(crate) fn workload(&self) -> Option<&Arc<Workload>> {
        match self {
            Self::BuiltIn(_) => None,
            Self::Own(own) => Some(&own.workload),
        }
    }
}

struct Deploy;

impl Visitor for Deploy {
    type Output = Arc<dyn Deployment>;

    fn visit<M: FromSettings>(self, factory: Factory<M>) -> Self::Output {
        Arc::new(factory)
    }
}

impl From<BuiltIn> for Subject {
    fn from(protocol: BuiltIn) -> Self {
        Self::BuiltIn(protocol)
    }
}

impl PartialEq<BuiltIn> for Subject {
    fn eq(&self, other: &BuiltIn) -> bool {
        self.built_in() == Some(*other)
    }
}

/// The hash goes into every seed, so it must not depend on names or addresses. Each protocol has a
/// fixed number, so that the seeds that tests record keep their runs when another protocol is added
/// or removed.
impl Hash for Subject {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        match self.built_in() {
            Some(BuiltIn::Register) => hasher.write_isize(0),
            Some(BuiltIn::Raft) => hasher.write_isize(1),
            Some(BuiltIn::Pbft) => hasher.write_isize(2),
            Some(BuiltIn::Gossip) => hasher.write_isize(6),
            Some(BuiltIn::Causal) => hasher.write_isize(7),
            Some(BuiltIn::Membership) => hasher.write_isize(8),
            Some(BuiltIn::Database) => hasher.write_isize(9),
            Some(BuiltIn::Cache) => hasher.write_isize(10),
            Some(BuiltIn::Log) => hasher.write_isize(11),
            None => (12_isize, 0_usize).hash(hasher),
        }
    }
}

impl fmt::Debug for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}
