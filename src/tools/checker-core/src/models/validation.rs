//! Finds the mistakes in a model that can be detected before any state is searched.
//!
//! Most of these mistakes would make the model weaker than its author believes, so that a wrong
//! protocol would pass.

use std::collections::BTreeSet;

use quorate_machine::NodeSet;

use crate::error::{CheckError, Rule};
use crate::models::DynModel;
use crate::nodes::node::DiskModel;
use crate::properties::property::DynProperty;
use crate::states::action::Partition;
use crate::values::permutation::Permutation;

/// The most properties that a model may have. The search stores a set of properties as the bits of
/// one `u64`.
const PROPERTIES_MAX: usize = 64;

/// Succeeds if `is_right`, and otherwise fails with the description of the mistake.
fn require(is_right: bool, mistake: impl FnOnce() -> String) -> Result<(), String> {
    if is_right { Ok(()) } else { Err(mistake()) }
}

impl DynModel {
    /// Checks that the model does not contradict itself. No handler runs.
    ///
    /// # Errors
    ///
    /// The first mistake, in one sentence that says what to change.
    pub fn validate(&self) -> Result<(), CheckError> {
        let name = &self.name;
        let invalid = |mistake| Err(CheckError::InvalidModel(mistake));
        match self.len() {
            0 => return invalid(format!("{name} has no nodes: give it at least one")),
            65.. => {
                return invalid(format!(
                    "{name} has more than 64 nodes: give it fewer, best 3 to 5"
                ));
            }
            _ => {}
        }
        self.mistakes
            .first()
            .cloned()
            .map_or(Ok(()), Err)
            .and_then(|()| self.validate_clients())
            .and_then(|()| self.validate_faults())
            .and_then(|()| self.validate_properties())
            .map_err(|mistake| self.invalid(&mistake))?;
        for call in self.scripts.iter().flatten() {
            call.round_trip().map_err(|evidence| {
                Rule::Encodable.broken(format!("a call does not survive its encoding: {evidence}."))
            })?;
        }
        self.validate_reductions()?;
        self.validate_symmetry()
            .and_then(|()| self.validate_tolerance())
            .map_err(|mistake| self.invalid(&mistake))
    }

    fn invalid(&self, mistake: &str) -> CheckError {
        CheckError::InvalidModel(format!("in {}, {mistake}", self.name))
    }

    /// Requires `nodes` to be a non-empty subset of the model's nodes. The error message begins
    /// with `role`.
    fn require_nodes(&self, role: &str, nodes: NodeSet) -> Result<(), String> {
        let all = NodeSet::first(self.len());
        require(!nodes.is_empty() && nodes.is_subset(all), || {
            format!("{role} {nodes}: choose from its nodes, {all}")
        })
    }

    fn validate_clients(&self) -> Result<(), String> {
        for (client, own) in self.own_contacts.iter().enumerate() {
            let contacts = own.unwrap_or(self.contacts);
            self.require_nodes(&format!("client {client} calls"), contacts)?;
            require(!self.contacts_of(client).is_empty(), || {
                format!("client {client} calls only Byzantine nodes: give it a correct one")
            })?;
        }
        let mut ids = BTreeSet::new();
        for call in self.scripts.iter().flatten() {
            let is_new = self.ghost.call_id(call).is_none_or(|id| ids.insert(id));
            require(is_new, || {
                format!("{call:?} has the id of an earlier call: give each call its own")
            })?;
        }
        Ok(())
    }

    fn validate_faults(&self) -> Result<(), String> {
        let faults = &self.faults;
        require(faults.link_capacity != Some(0), || {
            "the links have no room for a message: give `.link_capacity(..)` at least 1".into()
        })?;
        require(!self.has_notices() || faults.network.is_ordered(), || {
            "only ordered links have connections that break: add `.network(Network::Ordered { \
             resets: 1 })`"
                .into()
        })?;
        if faults.crashes > 0 {
            self.require_nodes("the nodes that crash are", faults.can_crash)?;
        }
        require(
            faults.disk == DiskModel::Honest || faults.crashes > 0,
            || "disks lose writes, but only in a crash: add `.crashes(..)`".into(),
        )?;
        if faults.is_crash_stop {
            require(faults.crashes > 0, || {
                "crashes are permanent, but no node may crash: add `.crashes(..)`".into()
            })?;
            require(faults.disk == DiskModel::Honest, || {
                "disks lose writes, but no node restarts: remove `.disk(..)` or `.crash_stop()`"
                    .into()
            })?;
        }
        if faults.forge.is_some() {
            require(!faults.byzantine.is_empty(), || {
                "the set of Byzantine nodes is empty: name at least one, or remove the adversary"
                    .into()
            })?;
            self.require_nodes("the Byzantine nodes are", faults.byzantine)?;
        }
        require(!faults.has_signatures || !self.is_symmetric(), || {
            "a signature does not survive a renaming of nodes: remove `.symmetric(..)`".into()
        })?;
        require(
            faults.partition_budget == 0 || !faults.partitions.is_empty(),
            || "the list of partitions is empty: give `.partitions(..)` at least one".into(),
        )?;
        let all = NodeSet::first(self.len());
        for partition in &faults.partitions {
            let blocks = |from| all.iter().any(|to| partition.blocks(from, to));
            require(all.iter().any(blocks), || {
                format!("{partition:?} cuts no link between its nodes, {all}: remove it")
            })?;
        }
        let machines = self.liveness.machines.as_ref();
        require(
            machines.is_none_or(|machines| machines.len() == self.len()),
            || "`.fair_suffix_machines(..)` has the wrong length: give it one for each node".into(),
        )?;
        require(
            machines.is_none() || self.is_simulation() || !self.restrictions().is_empty(),
            || {
                "`.fair_suffix_machines(..)` lifts a bound that nothing names: add \
                 `.bounded_by_setting(..)`"
                    .into()
            },
        )
    }

    fn validate_properties(&self) -> Result<(), String> {
        let count = self.properties.len();
        require(count <= PROPERTIES_MAX, || {
            format!("there are {count} properties: keep at most {PROPERTIES_MAX}, or join some")
        })?;
        let all = NodeSet::first(self.len());
        let mut names = BTreeSet::new();
        for DynProperty { name, .. } in &self.properties {
            require(names.insert(name), || {
                format!("two properties are called {name:?}: rename or remove one")
            })?;
        }
        for DynProperty { name, plan, .. } in
            self.properties.iter().flat_map(DynProperty::fair_suffixes)
        {
            if let Some(partition) = &plan.partition {
                let blocks = |from| all.iter().any(|to| partition.blocks(from, to));
                require(all.iter().any(blocks), || {
                    format!("{name:?} lists {partition:?}, which cuts no link in {all}: remove it")
                })?;
            }
            require(self.len() == 1 || !plan.failures.contains(&all), || {
                format!("{name:?} lets all nodes stay down: leave one for the clients")
            })?;
            if self.faults.is_crash_stop {
                require(!plan.restarts, || {
                    format!("{name:?} restarts all nodes: check it without `.crash_stop()`")
                })?;
                // The nodes that must serve are chosen by the partition alone.
                require(plan.partition.is_none(), || {
                    format!(
                        "{name:?} adds a permanent partition to permanent crashes: check it \
                         without `.crash_stop()`"
                    )
                })?;
            }
            if let Some(mistake) = plan.mistake {
                return Err(format!("{name:?} {mistake}"));
            }
            let contacts = plan.new_call.iter().map(|new_call| &new_call.contacts);
            for nodes in plan.failures.iter().chain(contacts) {
                self.require_nodes(&format!("{name:?} names"), *nodes)?;
            }
        }
        Ok(())
    }

    fn validate_tolerance(&self) -> Result<(), String> {
        let mut properties = self.properties.iter();
        match properties
            .find(|property| property.plan.rerun.is_some() && self.liveness.reruns.is_empty())
        {
            Some(DynProperty { name, .. }) => Err(format!(
                "{name:?} is true of any protocol without a client: add one"
            )),
            None => Ok(()),
        }
    }

    /// Rejects the reductions that are sound only on a network that can repeat messages, if the
    /// model has another network.
    fn validate_network(&self) -> Result<(), String> {
        let network = self.faults.network;
        let refuse = |is_used: bool, method: &str, advice: &str| {
            require(!is_used || !network.has_queues(), || {
                format!("`.{method}` needs a network that repeats, not {network}: {advice}")
            })
        };
        refuse(self.is_fused(), "fuse_invisible_steps()", "remove it")?;
        refuse(self.drops_obsolete(), "drop_obsolete(..)", "remove it")?;
        refuse(
            self.defers_timers(),
            "fires_only_in_fair_suffix(..)",
            "bound the resending with `.link_capacity(..)` or `.timers_fire_if(..)` instead",
        )
    }

    /// Checks that no reduction skips states which a property or the boundary looks at.
    pub(crate) fn validate_reductions(&self) -> Result<(), CheckError> {
        self.validate_network()
            .map_err(|mistake| self.invalid(&mistake))?;
        if !self.is_fused() {
            return Ok(());
        }
        let reduction = "`.fuse_invisible_steps()`";
        let needy: Vec<String> = self
            .properties
            .iter()
            .filter(|property| !property.is_of_environment())
            .map(|property| format!("{:?}", property.name))
            .collect();
        if !needy.is_empty() {
            return Err(self.invalid(&format!(
                "{reduction} skips states that are needed to check {}: remove the reduction, or \
                 give up each of these properties with `.except(..)`",
                needy.join(" and ")
            )));
        }
        if self.is_bounded() {
            return Err(self.invalid(&format!(
                "{reduction} skips states that `.within(..)` looks at: remove one of them"
            )));
        }
        Ok(())
    }

    /// Checks that clients and faults treat symmetric nodes alike.
    fn validate_symmetry(&self) -> Result<(), String> {
        let mut declared = NodeSet::EMPTY;
        for &kind in &self.reductions.symmetric {
            self.require_nodes("the symmetric nodes are", kind)?;
            require(declared.intersection(kind).is_empty(), || {
                format!("{kind} overlaps other symmetric nodes: declare each node once")
            })?;
            declared = declared.union(kind);
            let require_alike = |role: &str, nodes: NodeSet| {
                let some = nodes.intersection(kind);
                require(some.is_empty() || some == kind, || {
                    format!(
                        "{kind} are declared symmetric, but of them {role} only {some}: \
                         treat all alike, or declare fewer"
                    )
                })
            };
            for client in 0..self.scripts.len() {
                require_alike(&format!("client {client} calls"), self.contacts_of(client))?;
            }
            if self.faults.crashes > 0 {
                require_alike("crashes hit", self.faults.can_crash)?;
            }
            require_alike("the adversary controls", self.faults.byzantine)?;
            for (one, other) in kind.iter().zip(kind.iter().skip(1)) {
                let swap = Permutation::swap(self.len(), one, other);
                let lasting = self
                    .properties
                    .iter()
                    .map(DynProperty::permanent_partitions);
                for partitions in lasting.chain([self.faults.partitions.clone()]) {
                    let lacks_image = |partition: &&Partition| {
                        swap.find_partition(&partitions, partition).is_none()
                    };
                    if let Some(partition) = partitions.iter().find(lacks_image) {
                        return Err(format!(
                            "{one} and {other} are declared symmetric, but {partition:?} \
                             is not listed with the two swapped: add that partition, or declare \
                             fewer nodes"
                        ));
                    }
                }
                for property in &self.properties {
                    validate_fair_suffixes(property, &swap).map_err(|why| {
                        let name = property.name;
                        format!("{one} and {other} are declared symmetric, but {name:?} {why}")
                    })?;
                }
            }
        }
        Ok(())
    }
}

/// Checks that the options of a `recovers` property, such as the nodes that stay down, treat the
/// two nodes of `swap` alike.
fn validate_fair_suffixes(property: &DynProperty, swap: &Permutation) -> Result<(), String> {
    for case in property.fair_suffixes() {
        // A fair suffix runs from only one permutation of each state. A new client that called
        // only one of two symmetric nodes would therefore never meet the other node's states.
        let images = property.images_of(case, swap);
        let has_equally_many =
            |image: &&&DynProperty| property.images_of(image, swap).len() == images.len();
        let image = images.first().filter(has_equally_many).ok_or(
            "has a new client that calls only one of them: add the same call at the other node, \
             or declare fewer nodes",
        )?;
        let has_image = |nodes: &NodeSet| image.plan.failures.contains(&swap.set(*nodes));
        require(case.plan.failures.iter().all(has_image), || {
            "lets only one of them fail: let both, or declare fewer nodes".into()
        })?;
        // The search may evaluate the `when` condition in one permutation of a state, and check
        // liveness from another permutation, in which the same partition would affect other nodes.
        require(
            case.plan.when.is_none() || case.plan.partition == image.plan.partition,
            || {
                "has `.when(..)` under a partition that tells them apart: remove the condition, or \
                 declare fewer nodes"
                    .into()
            },
        )?;
    }
    Ok(())
}
