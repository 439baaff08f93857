//! The way from a cluster's settings to a member's machine.

use std::fmt;
use std::sync::Arc;

use quorate_machine::NodeId;
use quorate_runtime::Identity;
use serde::Serialize;

use super::{Recovery, Served};
use crate::settings::profile::Profile;
use crate::settings::{Cluster, ConfigurationError, LocalMember};

/// A machine that needs nothing but the settings to be made, as every built-in one does.
pub trait FromSettings: Served {
    /// The label of datagrams and journals. A member refuses those with another label, so the label
    /// of a released protocol never changes: see "Changing a format" in quorate's book.
    const VERSION: &'static str;
    /// The latest revision of the messages. A revision adds messages to the one before it, and
    /// [`Served::revision_of`] says which. Two members use the latest revision that both speak.
    const REVISION: u32 = 0;
    /// The earliest revision of the messages that a member still speaks. When [`Self::REVISION`] is
    /// raised, set this to the revision of the last release.
    const OLDEST_REVISION: u32 = Self::REVISION;
    /// The settings on which all members must agree, beside the protocol.
    type ClusterParameters: Serialize;

    /// The settings on which all members of this cluster must agree.
    fn cluster_parameters(cluster: &Cluster) -> Self::ClusterParameters;

    /// The machine that `node` runs in the cluster, without secrets and with default timeouts.
    fn machine(cluster: &Cluster, node: NodeId) -> Self;

    /// The machine with the secrets of this member, such as its signing key.
    ///
    /// # Errors
    ///
    /// If a secret is missing or wrong. Nothing was started.
    fn machine_with_keys(
        cluster: &Cluster,
        local: &LocalMember,
    ) -> Result<Self, ConfigurationError> {
        Ok(Self::machine(cluster, local.node))
    }

    /// The labels that `node` puts on its datagrams and its journal.
    fn identity(cluster: &Cluster, node: NodeId) -> Identity {
        let parameters = Self::cluster_parameters(cluster);
        Identity {
            revisions: Self::OLDEST_REVISION..=Self::REVISION,
            ..Identity::new(cluster.id, Self::VERSION, &parameters, node)
        }
    }
}

/// A protocol as a program serves it: its profile, and the functions that make its machines.
///
/// Unlike [`FromSettings`], a factory is a value. So it can carry parameters that the program
/// chooses and no setting gives: see [`own::protocol`](super::own::protocol).
#[derive(Clone)]
pub struct Factory<M> {
    pub(super) profile: Profile,
    pub(super) identity: Arc<dyn Fn(&Cluster, NodeId) -> Identity + Send + Sync>,
    pub(super) machine: Arc<dyn Fn(&Cluster, NodeId) -> M + Send + Sync>,
    pub(super) machine_with_keys:
        Arc<dyn Fn(&Cluster, &LocalMember) -> Result<M, ConfigurationError> + Send + Sync>,
}

impl<M> fmt::Debug for Factory<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Factory({})", self.profile.name)
    }
}

impl<M: FromSettings> Factory<M> {
    /// The factory that makes `M` from the settings, for the protocol with this profile.
    pub fn new(profile: Profile) -> Self {
        Self {
            profile,
            identity: Arc::new(M::identity),
            machine: Arc::new(M::machine),
            machine_with_keys: Arc::new(M::machine_with_keys),
        }
    }
}

impl<M: Served> Factory<M> {
    /// The protocol's name, and the facts about it that need no machine.
    pub fn profile(&self) -> Profile {
        self.profile
    }

    /// The labels that `node` puts on its datagrams and its journal.
    pub fn identity(&self, cluster: &Cluster, node: NodeId) -> Identity {
        (self.identity)(cluster, node)
    }

    /// The machine that `node` runs in the cluster, without secrets and with default timeouts.
    pub fn machine(&self, cluster: &Cluster, node: NodeId) -> M {
        (self.machine)(cluster, node)
    }

    /// The way in which `node` can return after it has lost its disk.
    pub(crate) fn recovery(&self, cluster: &Cluster, node: NodeId) -> Recovery {
        let machine = self.machine(cluster, node);
        if M::REBUILD.is_some() {
            Recovery::Rebuild
        } else if machine
            .as_members()
            .is_some_and(|it| it.tolerates_empty_disk(node))
        {
            Recovery::Readmit
        } else {
            Recovery::RestoreAll
        }
    }

    /// The machine as this member runs it: with its secrets and the configured timeouts.
    ///
    /// # Errors
    ///
    /// If a secret or a timeout is not valid. Nothing was started.
    pub fn configured(
        &self,
        cluster: &Cluster,
        local: &LocalMember,
    ) -> Result<M, ConfigurationError> {
        (self.machine_with_keys)(cluster, local)?.with_timeouts(cluster)
    }
}
