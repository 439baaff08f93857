//! The table `[settings.timeouts]`, which may differ between the nodes of a cluster.

use std::collections::BTreeMap;

use quorate_machine::{Machine, NodeId, NodeSet};
use quorate_protocols::clients::{batch::Batch, cache::Cache};
use quorate_protocols::membership::Membership;
use quorate_protocols::storage::{causal::Causal, gossip::Gossip};
use quorate_protocols::storage::{quorum_register::Register, rebalance::Rebalance};
use quorate_protocols::values::timeouts::Timeout;
use quorate_udp::Deployment;
use serde::Deserialize;

use crate::raft::set_timeouts;
use crate::service::BadSettings;

/// The settings of a protocol that has no others.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Settings {
    pub(super) timeouts: Timeouts,
}

/// The timeouts that differ from their defaults, by name, in milliseconds.
#[derive(Clone, Default, Deserialize)]
#[serde(transparent)]
pub(super) struct Timeouts(BTreeMap<String, u32>);

impl Timeouts {
    /// Deploys the machines of `build` with these timeouts.
    pub(super) fn deploy<M: Machine + Tunable>(
        self,
        name: &str,
        founders: usize,
        build: impl Fn(NodeId, NodeSet) -> M + Send + Sync + 'static,
    ) -> Result<Deployment<M>, BadSettings> {
        self.apply(build(NodeId(0), NodeSet::first(founders)))?;
        Ok(Deployment::machine(name, move |me, members| {
            self.apply(build(me, members))
                .expect("the timeouts were checked")
        }))
    }

    pub(super) fn apply<T: Tunable>(&self, mut tunable: T) -> Result<T, BadSettings> {
        set_timeouts(tunable.timeouts(), &self.0)?;
        match tunable.contradiction() {
            Some(advice) => Err(BadSettings(advice.into())),
            None => Ok(tunable),
        }
    }
}

/// Something with timeouts that an operator may set.
pub(super) trait Tunable {
    fn timeouts(&mut self) -> Vec<Timeout<'_>>;

    /// Explains why the timeouts do not fit together, if they do not.
    fn contradiction(&self) -> Option<&'static str> {
        None
    }
}

impl Tunable for Register {
    fn timeouts(&mut self) -> Vec<Timeout<'_>> {
        self.timeouts.by_name()
    }
}

impl Tunable for Batch {
    fn timeouts(&mut self) -> Vec<Timeout<'_>> {
        self.timeouts_by_name()
    }
}

impl Tunable for Gossip {
    fn timeouts(&mut self) -> Vec<Timeout<'_>> {
        self.timeouts.by_name()
    }

    fn contradiction(&self) -> Option<&'static str> {
        self.timeouts.conflict()
    }
}

impl Tunable for Causal {
    fn timeouts(&mut self) -> Vec<Timeout<'_>> {
        self.timeouts.by_name()
    }

    fn contradiction(&self) -> Option<&'static str> {
        self.timeouts.conflict()
    }
}

impl Tunable for Rebalance {
    fn timeouts(&mut self) -> Vec<Timeout<'_>> {
        let mut all = self.database.timeouts.by_name();
        all.extend(self.timeouts.by_name());
        all
    }

    fn contradiction(&self) -> Option<&'static str> {
        self.database.conflict()
    }
}

impl Tunable for Cache {
    fn timeouts(&mut self) -> Vec<Timeout<'_>> {
        self.timeouts_by_name()
    }

    fn contradiction(&self) -> Option<&'static str> {
        self.conflict()
    }
}

impl Tunable for Membership {
    fn timeouts(&mut self) -> Vec<Timeout<'_>> {
        self.timeouts_by_name()
    }

    fn contradiction(&self) -> Option<&'static str> {
        self.conflict()
    }
}
