//! The protocol under test: a built-in one, or one of your own with its clients.

use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use quorate_server::served::{BuiltIn, Factory, Served};
use quorate_server::settings::profile::Profile;

use super::{Outcome, Plan, simulate};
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
    pub(super) simulate: Box<dyn Fn(Plan) -> Outcome + Send + Sync>,
}

impl Subject {
    /// The protocol whose machines `factory` makes, and whose clients `workload` describes.
    pub(crate) fn own<M: Served>(factory: Factory<M>, workload: Workload) -> Self {
        Self::Own(Arc::new(Own {
            profile: factory.profile(),
            workload: Arc::new(workload),
            simulate: Box::new(move |plan| simulate(factory.clone(), plan)),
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

    /// The clients of a protocol of your own.
    pub(crate) fn workload(&self) -> Option<&Arc<Workload>> {
        match self {
            Self::BuiltIn(_) => None,
            Self::Own(own) => Some(&own.workload),
        }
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

/// The hash goes into every seed, so it must not depend on names or addresses. A protocol of your
/// own counts as the one after the last built-in protocol.
impl Hash for Subject {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        match self {
            Self::BuiltIn(protocol) => protocol.hash(hasher),
            Self::Own(_) => (BuiltIn::ALL.len().cast_signed(), 0_usize).hash(hasher),
        }
    }
}

impl fmt::Debug for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}
