//! The bounds of a model, in words. A verdict is true only within them, so it names them all.
//!
//! The checker describes what it can see, such as the numbers of nodes, calls and faults. Whatever
//! else withholds an input, fixes a beginning or scripts a disk takes its description from the
//! model's author, as an argument that cannot be left out.

use quorate_machine::{NodeId, NodeSet};

use crate::faults::network::Network;
use crate::nodes::bound_reports::ANNOUNCED;
use crate::nodes::input::{NodeInput, Outcomes};
use crate::nodes::node::{Detail, DiskModel};
use crate::properties::property::{Kind, Plan, DynProperty};
use crate::models::DynModel;

const SCENARIO_STATES: usize = 1_000;

/// A number with its noun, as in "1 call" and "2 calls".
pub(crate) fn counted(count: usize, one: &str, several: &str) -> String {
    format!("{count} {}", if count == 1 { one } else { several })
}

impl DynModel {
    /// Every bound of this model, each as a clause: its size, its faults, and then its
    /// *restrictions*, such as a fixed beginning, withheld inputs, a boundary or an assumption.
    pub fn bounds(&self) -> Vec<String> {
        let mut bounds = match &self.simulated {
            Some(cluster) => vec![cluster.clone()],
            None => vec![self.describe_size(), self.describe_faults()],
        };
        if let Some(most) = self.drawn_calls_max() {
            bounds.push(if self.replaces_scripts() {
                format!("a seed draws up to {most} calls, or follows the scripts")
            } else {
                format!("a seed draws up to {most} calls")
            });
        } else if self.is_simulation && !self.scripts.is_empty() {
            bounds.push("a run seldom makes more than fifty calls".to_owned());
        }
        bounds.extend(self.describe_contacts());
        bounds.extend(self.restrictions());
        if !self.reruns.is_empty() {
            bounds.push("a refused call is retried at most once until faults end".to_owned());
        }
        bounds.extend(self.describe_fair_suffixes());
        let is_removed = |name: &&&str| self.properties.iter().all(|it| it.name != **name);
        let removed: Vec<String> = self
            .promised
            .iter()
            .filter(is_removed)
            .map(|it| format!("{it:?}"))
            .collect();
        if !removed.is_empty() && !self.expects_violation {
            bounds.push(format!("not checked here: {}", removed.join(", ")));
        }
        bounds
    }

    /// The bounds that take runs away from a model of this size: a fixed beginning, inputs that are
    /// withheld, scripted disks, a boundary and an assumption.
    pub(super) fn restrictions(&self) -> Vec<String> {
        let mut restrictions = Vec::new();
        if !self.prefix.is_empty() {
            let steps = counted(self.prefix.len(), "fixed step", "fixed steps");
            restrictions.push(format!(
                "the search begins after {steps}: {}",
                self.beginning
            ));
        }
        restrictions.extend(self.bounds_of_machines());
        restrictions.extend(self.declared_bounds.iter().cloned());
        if let Some(late) = &self.late {
            let until = if self.has_fair_suffixes() {
                "until faults end"
            } else {
                "throughout"
            };
            restrictions.push(format!("timers held back {until}: {}", late.words));
        }
        if let Some(words) = &self.boundary_words {
            restrictions.push(format!("the search stays where {words}"));
        }
        if let Some(assumption) = &self.assumption {
            restrictions.push(format!("it is assumed that {}", assumption.words));
        }
        restrictions
    }

    /// True if this model, which has so many `states`, is a *scenario*: a script with a little
    /// branching. That is so if it has [restrictions](Self::bounds), and they leave fewer
    /// than 1,000 states.
    pub fn is_scenario(&self, states: usize) -> bool {
        states < SCENARIO_STATES && !self.restrictions().is_empty()
    }

    /// True if a fair suffix may take a step that the search does not take.
    pub(super) fn withholds_steps(&self) -> bool {
        let adds_steps = |plan: &Plan| plan.restarts || plan.new_call.is_some();
        // A random run takes only some steps, and a client of a fair suffix may retry a refused
        // call more than once.
        self.is_simulation
            || !self.reruns.is_empty()
            || self.plans().any(adds_steps)
            || self.late.is_some()
            || self.fair_suffix_machines.is_some()
            || self.boundary.is_some()
            || self.faults.network.has_queues()
            || !self.bounds_of_machines().is_empty()
    }

    /// The options of all fair suffixes.
    fn plans(&self) -> impl Iterator<Item = &Plan> {
        let recovers = |it: &&DynProperty| matches!(it.kind, Kind::Recovers { .. });
        let cases = self
            .properties
            .iter()
            .chain(self.spare_fair_suffixes())
            .filter(recovers)
            .flat_map(DynProperty::fair_suffixes);
        cases.map(|case| &case.plan)
    }

    fn describe_fair_suffixes(&self) -> Vec<String> {
        if !self.has_fair_suffixes() {
            return Vec::new();
        }
        let starts = if self.is_simulation {
            "a few states of some runs"
        } else {
            "each state"
        };
        let mut progress = format!("progress is checked on one fair schedule from {starts}");
        let failures = self.plans().flat_map(|plan| &plan.failures);
        if let Some(most) = failures.map(|nodes| nodes.len()).max() {
            progress += &format!(", also with up to {} down", counted(most, "node", "nodes"));
        }
        if self.plans().any(|plan| plan.partition.is_some()) {
            progress += ", also under some permanent partitions";
        }
        let excluded = self.excluded_timers();
        if self.is_simulation && !excluded.is_empty() {
            progress += &format!(
                "; the model's own goals only from states that are reached without {}",
                excluded.join(" or ")
            );
        }
        let mut unchecked = Vec::new();
        if self.withholds_steps() {
            unchecked.push("the messages in flight".to_owned());
        }
        if self.plans().any(Plan::hides_calls) {
            unchecked.push("the values that new calls return".to_owned());
        }
        for property in self.properties.iter().filter(|it| it.kind == Kind::Always) {
            if self.only_within_bounds.contains(&property.name) {
                unchecked.push(format!("{:?}", property.name));
            }
        }
        let unchecked = (!unchecked.is_empty())
            .then(|| format!("not checked along that schedule: {}", unchecked.join(", ")));
        [progress].into_iter().chain(unchecked).collect()
    }

    fn describe_size(&self) -> String {
        let nodes = counted(self.len(), "node", "nodes");
        if self.scripts.is_empty() {
            return format!("{nodes} and no client");
        }
        let clients = counted(self.scripts.len(), "client", "clients");
        if self.draws_calls() {
            return format!("{nodes} and {clients}");
        }
        let calls = counted(self.scripts.iter().flatten().count(), "call", "calls");
        format!("{nodes}, and {clients} with {calls}")
    }

    fn describe_faults(&self) -> String {
        let faults = &self.faults;
        let mut parts = Vec::new();
        if faults.crashes > 0 {
            let crashes = counted(faults.crashes as usize, "crash", "crashes");
            let mut part = format!("at most {crashes}");
            if faults.can_crash != NodeSet::first(self.len()) {
                part += &format!(" of {}", faults.can_crash);
            }
            if faults.disk != DiskModel::Honest {
                part += " with lost writes";
            }
            parts.push(part);
        }
        // A simulation cuts links by losing their messages, and never takes the model's own cuts.
        if faults.partition_budget > 0 && !self.is_simulation {
            let partitions = counted(faults.partition_budget as usize, "partition", "partitions");
            let shapes = counted(faults.partitions.len(), "shape", "shapes");
            parts.push(format!("at most {partitions}, out of {shapes}"));
        }
        if !faults.byzantine.is_empty() {
            let choice = match faults.listed_forgeries {
                Some(count) => counted(count, "listed message", "listed messages"),
                None => "the messages that the model's adversary offers".to_owned(),
            };
            let damaged = match self.tampering() {
                Some(_) => " and damaged copies of real messages",
                None => "",
            };
            parts.push(format!(
                "Byzantine {} with {choice}{damaged}",
                faults.byzantine
            ));
        }
        if faults.crashes == 0 {
            parts.push("no crash".to_owned());
        }
        if faults.network == Network::Repeating {
            parts.push("any message may be lost, repeated or late".to_owned());
        }
        parts.join(", ")
    }

    /// A clause for each client that may not call every correct node.
    fn describe_contacts(&self) -> Vec<String> {
        let contacts: Vec<NodeSet> = (0..self.scripts.len())
            .map(|client| self.contacts_of(client))
            .collect();
        let is_restricted = |nodes: NodeSet| nodes != self.correct_nodes();
        if let [first, rest @ ..] = &contacts[..]
            && is_restricted(*first)
            && rest.iter().all(|nodes| nodes == first)
        {
            return vec![format!("calls go only to {first}")];
        }
        let restricted = contacts
            .iter()
            .enumerate()
            .filter(|it| is_restricted(*it.1));
        restricted
            .map(|(client, nodes)| format!("client {client} calls only {nodes}"))
            .collect()
    }

    /// The bounds inside the machines. A bound that only some nodes have names those nodes.
    fn bounds_of_machines(&self) -> Vec<String> {
        let mut bounds: Vec<(String, NodeSet)> = Vec::new();
        for node in self.correct_nodes() {
            for words in self.announced_by(node) {
                match bounds.iter_mut().find(|(known, _)| *known == words) {
                    Some((_, nodes)) => *nodes = nodes.union(node.into()),
                    None => bounds.push((words, node.into())),
                }
            }
        }
        let describe = |(words, nodes): (String, NodeSet)| {
            if nodes == self.correct_nodes() {
                words
            } else {
                format!("at {nodes}, {words}")
            }
        };
        bounds.into_iter().map(describe).collect()
    }

    fn announced_by(&self, node: NodeId) -> Vec<String> {
        let Some(machine) = self.machine(node) else {
            return Vec::new();
        };
        ANNOUNCED.set(Some(Vec::new()));
        let boot = NodeInput::Boot { lost: 0 };
        // Not through the cache of steps, which would skip the boot.
        let empty = machine.unbooted();
        machine.step(
            DiskModel::Honest,
            node,
            &empty,
            &boot,
            Outcomes::Fair,
            Detail::Quick,
        );
        ANNOUNCED.take().unwrap_or_default()
    }
}
