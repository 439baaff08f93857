//! The bounds of a model, in words. A verdict is true only within them, so it names them all.
//!
//! The checker describes what it can see, such as the numbers of nodes, requests and faults.
//! Whatever else withholds an input, fixes a beginning or scripts a disk takes its description
//! from the model's author, as an argument that cannot be left out.

use quorate_machine::{NodeId, NodeSet};

use crate::faults::network::Network;
use crate::models::DynModel;
use crate::nodes::bound_reports::ANNOUNCED;
use crate::nodes::input::{NodeInput, Outcomes};
use crate::nodes::node::{Detail, DiskModel};
use crate::properties::property::{DynProperty, Kind, Plan};

const SCENARIO_STATES: usize = 1_000;
const DEFAULT_NETWORK: &str = "any message may be lost, repeated or late";

/// A number with its noun, as in "1 request" and "2 requests".
pub(crate) fn counted(count: usize, one: &str, several: &str) -> String {
    format!("{count} {}", if count == 1 { one } else { several })
}

/// The [bounds](DynModel::bounds) of a model as the cells of a table. The only part left out is the
/// author's description of a fixed beginning.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BoundsSummary {
    /// True if the only node [simulates](crate::model::ClusterModel::simulates) a cluster. Its
    /// author describes that cluster in `other`, and `clients`, `requests` and `faults` are empty.
    pub simulates_cluster: bool,
    /// The number of nodes, or `None` for a simulated cluster that does not show its members.
    pub nodes: Option<usize>,
    /// The number of clients.
    pub clients: usize,
    /// The number of requests of all clients, or `None` if each seed draws its own.
    pub requests: Option<usize>,
    /// A few words for each kind of fault of nodes and links, such as "2 crashes".
    pub faults: Vec<String>,
    /// All other bounds, including the network. Each clause can be read without the others.
    pub other: Vec<String>,
}

/// The form in which bounds are described.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Form {
    /// Clauses that are read in their order.
    Paragraph,
    /// Short and independent clauses, so that a table can tell which of them its models share.
    Table,
}

impl Form {
    /// The clauses of a description by a model's author, in which semicolons separate the bounds.
    fn clauses(self, words: &str) -> Vec<String> {
        match self {
            Self::Paragraph => vec![words.to_owned()],
            Self::Table => words.split("; ").map(str::to_owned).collect(),
        }
    }
}

impl DynModel {
    /// Every bound of this model, each as a clause: its size, its faults, and then its
    /// *restrictions*, such as a fixed beginning, withheld inputs, a boundary or an assumption.
    pub fn bounds(&self) -> Vec<String> {
        let mut bounds = match &self.bounds.simulated {
            Some(cluster) => vec![cluster.clone()],
            None => vec![self.describe_size(), self.describe_faults()],
        };
        bounds.extend(self.further_bounds(Form::Paragraph));
        bounds
    }

    /// The same bounds as [`Self::bounds`], for a row of a table.
    pub fn bounds_summary(&self) -> BoundsSummary {
        let mut summary = match &self.bounds.simulated {
            Some(cluster) => BoundsSummary {
                simulates_cluster: true,
                nodes: self.has_members().then(|| self.shown_len()),
                other: vec![cluster.clone()],
                ..BoundsSummary::default()
            },
            None => self.summarize_size_and_faults(),
        };
        summary.other.extend(self.describe_network());
        summary.other.extend(self.further_bounds(Form::Table));
        summary
    }

    /// The nodes and their faults in a few words, such as "3 nodes, 1 crash".
    pub fn size_in_words(&self) -> String {
        if let Some(cluster) = &self.bounds.simulated {
            return cluster.clone();
        }
        let mut words = vec![counted(self.len(), "node", "nodes")];
        words.extend(self.summarize_faults().0);
        let steps = self.prefix.steps.len();
        words.extend((steps > 0).then(|| counted(steps, "fixed step", "fixed steps")));
        words.join(", ")
    }

    /// The short form of [`Self::describe_size`] and [`Self::describe_faults`].
    fn summarize_size_and_faults(&self) -> BoundsSummary {
        let (faults, mut other) = self.summarize_faults();
        other.extend(self.default_network());
        BoundsSummary {
            simulates_cluster: false,
            nodes: Some(self.len()),
            clients: self.scripts.len(),
            requests: self.scripted_requests(),
            faults,
            other,
        }
    }

    /// The number of requests of all clients, or `None` if each seed draws its own.
    fn scripted_requests(&self) -> Option<usize> {
        (!self.draws_calls()).then(|| self.scripts.iter().flatten().count())
    }

    /// The clause for the default network, if the model has that network.
    fn default_network(&self) -> Option<String> {
        (self.faults.network == Network::Repeating).then(|| DEFAULT_NETWORK.to_owned())
    }

    /// True if the model's own partitions happen. A simulation cuts links by losing their messages
    /// instead.
    fn takes_partitions(&self) -> bool {
        self.faults.partition_budget > 0 && !self.is_simulation()
    }

    /// The bounds other than the size and the faults.
    fn further_bounds(&self, form: Form) -> Vec<String> {
        let mut bounds = Vec::new();
        if self.faults.partition_budget > 0 && !self.takes_partitions() {
            bounds.push("partitions are simulated as lost messages".to_owned());
        }
        if let Some(most) = self.drawn_calls_max() {
            bounds.push(if self.replaces_scripts() {
                format!("a seed draws up to {most} requests, or follows the scripts")
            } else {
                format!("a seed draws up to {most} requests")
            });
        } else if self.is_simulation() && !self.scripts.is_empty() {
            bounds.push("a run seldom makes more than fifty requests".to_owned());
        }
        if self.draws_settings() {
            bounds.push("most seeds draw the settings of the machines".to_owned());
        }
        bounds.extend(self.describe_contacts());
        bounds.extend(self.restrictions_in(form));
        if !self.liveness.reruns.is_empty() {
            bounds.push("a refused request is retried at most once until faults end".to_owned());
        }
        if !self.between.is_empty() && !self.is_simulation() {
            bounds.push("only `simulate` compares nodes with what they have forgotten".to_owned());
        }
        bounds.extend(self.describe_fair_suffixes(form));
        let is_removed = |name: &&&str| {
            self.properties
                .iter()
                .all(|property| property.name != **name)
        };
        let removed: Vec<String> = self
            .property_names
            .ever_added
            .iter()
            .filter(is_removed)
            .map(|name| format!("{name:?}"))
            .collect();
        if !removed.is_empty() && !self.expects_violation {
            bounds.push(format!("not checked here: {}", removed.join(", ")));
        }
        bounds
    }

    /// The bounds that take runs away from a model of this size: a fixed beginning, inputs that are
    /// withheld, scripted disks, a boundary and an assumption.
    pub(super) fn restrictions(&self) -> Vec<String> {
        self.restrictions_in(Form::Paragraph)
    }

    fn restrictions_in(&self, form: Form) -> Vec<String> {
        let mut restrictions = Vec::new();
        if !self.prefix.steps.is_empty() {
            let steps = counted(self.prefix.steps.len(), "fixed step", "fixed steps");
            restrictions.push(match form {
                Form::Paragraph => format!(
                    "the search begins after {steps}: {}",
                    self.prefix.description
                ),
                Form::Table => format!("after {steps}"),
            });
        }
        restrictions.extend(self.bounds_of_machines(form));
        restrictions.extend(
            self.bounds
                .declared
                .iter()
                .flat_map(|words| form.clauses(words)),
        );
        if let Some(late) = &self.bounds.late {
            let until = if self.has_fair_suffixes() {
                "until faults end"
            } else {
                "throughout"
            };
            restrictions.push(format!("timers held back {until}: {}", late.words));
        }
        if let Some(words) = &self.bounds.boundary_words {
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
        self.is_simulation()
            || !self.liveness.reruns.is_empty()
            || self.plans().any(adds_steps)
            || self.bounds.late.is_some()
            || self.liveness.machines.is_some()
            || self.bounds.boundary.is_some()
            || self.faults.network.has_queues()
            || !self.bounds_of_machines(Form::Paragraph).is_empty()
    }

    /// The options of all fair suffixes.
    fn plans(&self) -> impl Iterator<Item = &Plan> {
        let recovers = |property: &&DynProperty| matches!(property.kind, Kind::Recovers { .. });
        let cases = self
            .properties
            .iter()
            .chain(self.spare_fair_suffixes())
            .filter(recovers)
            .flat_map(DynProperty::fair_suffixes);
        cases.map(|case| &case.plan)
    }

    fn describe_fair_suffixes(&self, form: Form) -> Vec<String> {
        if !self.has_fair_suffixes() {
            return Vec::new();
        }
        let starts = if self.is_simulation() {
            "a few states of some runs"
        } else {
            "each state"
        };
        let mut liveness = format!("liveness is checked on one fair schedule from {starts}");
        let mut cases = Vec::new();
        let failures = self.plans().flat_map(|plan| &plan.failures);
        if let Some(most) = failures.map(|nodes| nodes.len()).max() {
            cases.push(format!(
                "with up to {} down",
                counted(most, "node", "nodes")
            ));
        }
        if self.plans().any(|plan| plan.partition.is_some()) {
            cases.push("under some permanent partitions".to_owned());
        }
        let mut further = Vec::new();
        for case in cases {
            match form {
                Form::Paragraph => liveness += &format!(", also {case}"),
                Form::Table => further.push(format!("liveness is also checked {case}")),
            }
        }
        let excluded = self.excluded_timers();
        if self.is_simulation() && !excluded.is_empty() {
            let states = format!(
                "only from states that are reached without {}",
                excluded.join(" or ")
            );
            match form {
                Form::Paragraph => liveness += &format!("; the model's own goals {states}"),
                Form::Table => further.push(format!("the model's own goals are checked {states}")),
            }
        }
        let mut unchecked = Vec::new();
        if self.withholds_steps() {
            unchecked.push("the messages in flight".to_owned());
        }
        if self.plans().any(Plan::hides_calls) {
            unchecked.push("the values that new requests return".to_owned());
        }
        for property in self
            .properties
            .iter()
            .filter(|property| property.kind == Kind::Always)
        {
            if self.only_within_bounds.contains(&property.name) {
                unchecked.push(format!("{:?}", property.name));
            }
        }
        if !unchecked.is_empty() {
            let schedule = match form {
                Form::Paragraph => "that schedule",
                Form::Table => "the fair schedule",
            };
            further.push(format!(
                "not checked along {schedule}: {}",
                unchecked.join(", ")
            ));
        }
        [liveness].into_iter().chain(further).collect()
    }

    fn describe_size(&self) -> String {
        let nodes = counted(self.len(), "node", "nodes");
        if self.scripts.is_empty() {
            return format!("{nodes} and no client");
        }
        let clients = counted(self.scripts.len(), "client", "clients");
        let Some(count) = self.scripted_requests() else {
            return format!("{nodes} and {clients}");
        };
        let requests = counted(count, "request", "requests");
        format!("{nodes}, and {clients} with {requests}")
    }

    fn counted_crashes(&self) -> String {
        let count = self.faults.crashes as usize;
        if self.faults.is_crash_stop {
            counted(count, "permanent crash", "permanent crashes")
        } else {
            counted(count, "crash", "crashes")
        }
    }

    fn describe_faults(&self) -> String {
        let faults = &self.faults;
        let mut parts = Vec::new();
        if faults.crashes > 0 {
            let mut part = format!("at most {}", self.counted_crashes());
            if faults.can_crash != NodeSet::first(self.len()) {
                part += &format!(" of {}", faults.can_crash);
            }
            if faults.disk != DiskModel::Honest {
                part += " with lost writes";
            }
            parts.push(part);
        }
        if self.takes_partitions() {
            let partitions = counted(faults.partition_budget as usize, "partition", "partitions");
            let shapes = counted(faults.partitions.len(), "shape", "shapes");
            parts.push(format!("at most {partitions}, out of {shapes}"));
        }
        if !faults.byzantine.is_empty() {
            let forgeries = self.describe_forgeries();
            parts.push(format!("Byzantine {} with {forgeries}", faults.byzantine));
        }
        if faults.crashes == 0 {
            parts.push("no crash".to_owned());
        }
        parts.extend(self.default_network());
        parts.join(", ")
    }

    /// The faults of [`Self::describe_faults`] in a few words each, and the clauses that qualify
    /// them.
    fn summarize_faults(&self) -> (Vec<String>, Vec<String>) {
        let faults = &self.faults;
        let mut kinds = Vec::new();
        let mut qualifications = Vec::new();
        if faults.crashes > 0 {
            kinds.push(self.counted_crashes());
            if faults.can_crash != NodeSet::first(self.len()) {
                qualifications.push(format!("only {} may crash", faults.can_crash));
            }
            if faults.disk != DiskModel::Honest {
                qualifications.push("lost writes".to_owned());
            }
        }
        if self.takes_partitions() {
            kinds.push(counted(
                faults.partition_budget as usize,
                "partition",
                "partitions",
            ));
            qualifications.push(counted(
                faults.partitions.len(),
                "partition shape",
                "partition shapes",
            ));
        }
        if !faults.byzantine.is_empty() {
            let nodes = format!("Byzantine {}", faults.byzantine);
            // A list of several nodes would make the column of faults too wide.
            match faults.byzantine.len() {
                1 => kinds.push(nodes),
                count => {
                    kinds.push(format!("{count} Byzantine"));
                    qualifications.push(nodes);
                }
            }
            qualifications.push(format!(
                "Byzantine nodes choose among {}",
                self.describe_forgeries()
            ));
        }
        (kinds, qualifications)
    }

    /// The messages that the Byzantine nodes may send.
    fn describe_forgeries(&self) -> String {
        let choice = match self.faults.listed_forgeries {
            Some(count) => counted(count, "listed message", "listed messages"),
            None => "the messages that the model's adversary offers".to_owned(),
        };
        match self.tampering() {
            Some(_) => choice + " and damaged copies of real messages",
            None => choice,
        }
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
            return vec![format!("requests go only to {first}")];
        }
        let restricted = contacts
            .iter()
            .enumerate()
            .filter(|entry| is_restricted(*entry.1));
        restricted
            .map(|(client, nodes)| format!("requests of client {client} go only to {nodes}"))
            .collect()
    }

    /// The bounds inside the machines. A bound that only some nodes have names those nodes.
    fn bounds_of_machines(&self, form: Form) -> Vec<String> {
        let mut bounds: Vec<(String, NodeSet)> = Vec::new();
        for node in self.correct_nodes() {
            for words in self
                .announced_by(node)
                .iter()
                .flat_map(|words| form.clauses(words))
            {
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
