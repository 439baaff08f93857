//! The protocols that a program serves.

use std::path::Path;
use std::sync::Arc;
use std::{fmt, io};

use quorate_machine::{NodeId, NodeSet};

use super::serve::{self, Control, Ready, ServeError, ServeOptions, Serving};
use crate::operations::backup::{self, BackupError, Direction};
use crate::operations::bootstrap::{Occasion, bootstrap};
use crate::operations::operator::{Operator, OperatorError};
use crate::operations::replace;
use crate::operations::{list_timeouts, salvage};
use crate::served::{BuiltIn, Factory, FromSettings, Recovery, Served, Visitor};
use crate::settings::profile::Profile;
use crate::settings::{Cluster, ConfigurationError, Settings};

/// The protocols that a program serves. Its `main` function makes this value, and passes it to the
/// commands.
///
/// Settings choose a protocol by its name. If they name none, they get the first.
#[derive(Clone)]
pub struct Registry {
    protocols: Vec<Arc<dyn Procedures>>,
}

impl Registry {
    /// The built-in protocols. Without the feature `built-in`, the registry is empty.
    pub fn built_in() -> Self {
        let with_glue = BuiltIn::visit_each(Erase).into_iter();
        let protocols = with_glue.map(|(_, procedures)| procedures);
        #[cfg(feature = "built-in")]
        let protocols =
            protocols.chain(crate::served::without_glue::factories().map(|it| Arc::new(it) as _));
        Self {
            protocols: protocols.collect(),
        }
    }

    /// A registry with one protocol.
    pub fn of<M: Served>(factory: Factory<M>) -> Self {
        let protocols = Vec::new();
        Self { protocols }.with(factory)
    }

    /// Adds a protocol in front of the others. So it becomes the default, and hides any other
    /// protocol of the same name.
    #[must_use]
    pub fn with<M: Served>(mut self, factory: Factory<M>) -> Self {
        self.protocols.insert(0, Arc::new(factory));
        self
    }

    /// The profiles of the protocols, as [`Settings::cluster`] takes them.
    pub fn profiles(&self) -> Vec<Profile> {
        self.protocols.iter().map(|it| it.profile()).collect()
    }

    /// Replaces a member that lost its disk, as `quorate replace` does, and returns a summary.
    ///
    /// If the protocol rebuilds disks, `settings` must be the settings of `node`, which must not be
    /// running. The nodes in `gone` are not contacted: they must be outside the hash ring, and must
    /// never run again.
    ///
    /// # Errors
    ///
    /// If the protocol is not in this registry, if no other member has a copy of the node's data,
    /// if another node does not answer, or if the journal cannot be written.
    pub fn replace(
        &self,
        operator: &mut Operator<'_>,
        node: NodeId,
        settings: &Settings,
        gone: NodeSet,
    ) -> Result<String, OperatorError> {
        let procedures = self.select(Some(operator.cluster.protocol.name));
        procedures
            .map_err(invalid)?
            .replace(operator, node, settings, gone)
    }

    /// Runs a member on this thread until [`Control::stop`] is set. `source` is called for the
    /// settings at the start, and again whenever [`Control::reload`] is set, for new addresses and
    /// keys of the other members. `on_ready` is called once, before the first client is served.
    ///
    /// # Errors
    ///
    /// If the member cannot start, `on_ready` fails, or the member has to stop by itself.
    ///
    /// # Panics
    ///
    /// If called in a task of a tokio runtime.
    pub(super) fn serve(
        &self,
        source: impl Fn() -> Result<Settings, ConfigurationError> + Send + Sync + 'static,
        options: &ServeOptions,
        control: &Control,
        on_ready: impl Fn(Ready) -> io::Result<()>,
    ) -> Result<(), ServeError> {
        let settings = &source().map_err(ServeError::Configuration)?;
        let (procedures, cluster) = self.open(settings).map_err(ServeError::Configuration)?;
        let local = settings
            .local_member(&cluster)
            .map_err(ServeError::Configuration)?;
        procedures.serve(Serving {
            source: Arc::new(source),
            protocols: &self.profiles(),
            settings,
            cluster: &cluster,
            local: &local,
            options,
            control,
            on_ready: &on_ready,
        })
    }

    /// Runs [`serve::check`].
    pub(super) fn check(&self, settings: &Settings) -> Result<String, ConfigurationError> {
        let (procedures, cluster) = self.open(settings)?;
        procedures.check(settings, &cluster)
    }

    /// The protocol's [warning](Served::warning) about these settings, if they are valid and it has
    /// one.
    pub(super) fn warning(&self, settings: &Settings) -> Option<String> {
        let (procedures, cluster) = self.open(settings).ok()?;
        procedures.warning(&cluster, NodeId(settings.id?))
    }

    /// Runs [`bootstrap()`].
    pub(super) fn bootstrap(
        &self,
        settings: &Settings,
        occasion: Occasion,
    ) -> Result<String, OperatorError> {
        let (procedures, cluster) = self.open(settings).map_err(invalid)?;
        let recovery = |node| procedures.recovery(&cluster, node);
        bootstrap(settings, &cluster, occasion, &recovery)
    }

    /// Runs [`backup::copy`].
    pub(super) fn copy(
        &self,
        settings: &Settings,
        direction: Direction<'_>,
    ) -> Result<String, BackupError> {
        let (procedures, cluster) = self.open(settings).map_err(BackupError::Configuration)?;
        procedures.copy(settings, &cluster, direction)
    }

    /// Runs [`salvage::salvage`].
    pub(super) fn salvage(
        &self,
        settings: &Settings,
        path: &Path,
    ) -> Result<String, OperatorError> {
        let (procedures, cluster) = self.open(settings).map_err(invalid)?;
        procedures.salvage(settings, &cluster, path)
    }

    /// Runs [`list_timeouts::list_timeouts`].
    pub(super) fn list_timeouts(&self, settings: Settings) -> Result<String, ConfigurationError> {
        self.select(settings.protocol.as_deref())?
            .list_timeouts(settings)
    }

    /// Validates the settings of the cluster, and finds its protocol.
    fn open(&self, settings: &Settings) -> Result<(&dyn Procedures, Cluster), ConfigurationError> {
        let cluster = settings.cluster(&self.profiles())?;
        Ok((self.select(Some(cluster.protocol.name))?, cluster))
    }

    fn select(&self, name: Option<&str>) -> Result<&dyn Procedures, ConfigurationError> {
        let profile = Profile::select(&self.profiles(), name);
        let profile = profile.map_err(ConfigurationError::UnknownProtocol)?;
        let found = self.protocols.iter().find(|it| it.profile() == profile);
        Ok(found.expect("the profile is one of these").as_ref())
    }
}

impl fmt::Debug for Registry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = self.protocols.iter().map(|it| it.profile().name);
        f.debug_list().entries(names).finish()
    }
}

fn invalid(error: ConfigurationError) -> OperatorError {
    OperatorError::Invalid(error.to_string())
}

/// The procedures that need the type of a protocol's machine. This trait erases that type.
trait Procedures: Send + Sync {
    fn profile(&self) -> Profile;
    fn serve(&self, serving: Serving<'_>) -> Result<(), ServeError>;
    fn check(&self, settings: &Settings, cluster: &Cluster) -> Result<String, ConfigurationError>;
    fn warning(&self, cluster: &Cluster, node: NodeId) -> Option<String>;
    fn recovery(&self, cluster: &Cluster, node: NodeId) -> Recovery;
    fn copy(
        &self,
        settings: &Settings,
        cluster: &Cluster,
        direction: Direction<'_>,
    ) -> Result<String, BackupError>;
    fn replace(
        &self,
        operator: &mut Operator<'_>,
        node: NodeId,
        settings: &Settings,
        gone: NodeSet,
    ) -> Result<String, OperatorError>;
    fn salvage(
        &self,
        settings: &Settings,
        cluster: &Cluster,
        path: &Path,
    ) -> Result<String, OperatorError>;
    fn list_timeouts(&self, settings: Settings) -> Result<String, ConfigurationError>;
}

impl<M: Served> Procedures for Factory<M> {
    fn profile(&self) -> Profile {
        Factory::profile(self)
    }

    fn serve(&self, serving: Serving<'_>) -> Result<(), ServeError> {
        serving.run(self)
    }

    fn check(&self, settings: &Settings, cluster: &Cluster) -> Result<String, ConfigurationError> {
        serve::check(self, settings, cluster)
    }

    fn warning(&self, cluster: &Cluster, node: NodeId) -> Option<String> {
        self.machine(cluster, node).warning()
    }

    fn recovery(&self, cluster: &Cluster, node: NodeId) -> Recovery {
        Factory::recovery(self, cluster, node)
    }

    fn copy(
        &self,
        settings: &Settings,
        cluster: &Cluster,
        direction: Direction<'_>,
    ) -> Result<String, BackupError> {
        backup::copy(self, settings, cluster, direction)
    }

    fn replace(
        &self,
        operator: &mut Operator<'_>,
        node: NodeId,
        settings: &Settings,
        gone: NodeSet,
    ) -> Result<String, OperatorError> {
        replace::replace(self, operator, node, settings, gone)
    }

    fn salvage(
        &self,
        settings: &Settings,
        cluster: &Cluster,
        path: &Path,
    ) -> Result<String, OperatorError> {
        salvage::salvage(self, settings, cluster, path)
    }

    fn list_timeouts(&self, settings: Settings) -> Result<String, ConfigurationError> {
        list_timeouts::list_timeouts(self, settings)
    }
}

#[derive(Clone, Copy)]
struct Erase;

impl Visitor for Erase {
    type Output = Arc<dyn Procedures>;

    fn visit<M: FromSettings>(self, factory: Factory<M>) -> Self::Output {
        Arc::new(factory)
    }
}
