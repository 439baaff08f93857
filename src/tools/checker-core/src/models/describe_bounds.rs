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

/// The short form of a model's [bounds](DynModel::bounds). It has each bound without which a reader
/// would overrate a verdict.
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
    /// True if some of those faults are crashes.
    pub has_crashes: bool,
    /// The other bounds, including the network.
    pub other: Vec<ShortBound>,
}

/// One bound in a few words.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShortBound {
    /// A clause that can be read on its own, as in the cell of a table.
    pub words: String,
    /// If the bound takes runs or checks away from the cluster that the others describe, a phrase
    /// that names what is left out.
    pub left_out: Option<String>,
}

impl From<String> for ShortBound {
    fn from(words: String) -> Self {
        let left_out = None;
        Self { words, left_out }
    }
}

/// One bound, in its full form and in its short one.
struct Clause {
    full: String,
    short: Option<ShortBound>,
}

impl Clause {
    /// A bound that reads the same in both forms.
    fn new(words: impl Into<String>) -> Self {
        let full = words.into();
        let short = Some(full.clone().into());
        Self { full, short }
    }

    /// A bound that only the full form has.
    fn detail(words: impl Into<String>) -> Self {
        let full = words.into();
        Self { full, short: None }
    }

    /// Gives the bound the two texts of a [`ShortBound`].
    fn leaving_out(self, left_out: impl Into<String>, words: impl Into<String>) -> Self {
        let short = Some(ShortBound {
            words: words.into(),
            left_out: Some(left_out.into()),
        });
        Self { short, ..self }
    }
}

/// The bounds in a description by a model's author, who separates them by semicolons.
fn split(words: &str) -> impl Iterator<Item = String> {
    words.split("; ").map(str::to_owned)
}

impl DynModel {
    /// Every bound of this model, each as a clause: its size, its faults, and then its
    /// *restrictions*, such as a fixed beginning, withheld inputs, a boundary or an assumption.
    pub fn bounds(&self) -> Vec<String> {
        let mut bounds = match &self.bounds.simulated {
            Some(cluster) => vec![cluster.clone()],
            None => [vec![self.describe_size()], self.describe_faults()].concat(),
        };
        bounds.extend(self.further_bounds().into_iter().map(|bound| bound.full));
        bounds
    }

    /// The short form of [`Self::bounds`].
    pub fn bounds_summary(&self) -> BoundsSummary {
        let mut summary = match &self.bounds.simulated {
            Some(cluster) => BoundsSummary {
                simulates_cluster: true,
                nodes: self.has_members().then(|| self.shown_len()),
                other: vec![cluster.clone().into()],
                ..BoundsSummary::default()
            },
            None => self.summarize_size_and_faults(),
        };
        let network = self.describe_network();
        summary.other.extend(network.map(ShortBound::from));
        let further = self.further_bounds().into_iter();
        summary
            .other
            .extend(further.filter_map(|bound| bound.short));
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
            has_crashes: self.faults.crashes > 0,
            other: other.into_iter().map(ShortBound::from).collect(),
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
    fn further_bounds(&self) -> Vec<Clause> {
        let mut bounds = Vec::new();
        if self.faults.partition_budget > 0 && !self.takes_partitions() {
            bounds.push(Clause::new("partitions are simulated as lost messages"));
        }
        if let Some(most) = self.drawn_calls_max() {
            bounds.push(Clause::new(if self.replaces_scripts() {
                format!("a seed draws up to {most} requests, or follows the scripts")
            } else {
                format!("a seed draws up to {most} requests")
            }));
        } else if self.is_simulation() && !self.scripts.is_empty() {
            bounds.push(Clause::new("a run seldom makes more than fifty requests"));
        }
        if self.draws_settings() {
            bounds.push(Clause::new("most seeds draw the settings of the machines"));
        }
        bounds.extend(self.describe_contacts().into_iter().map(Clause::new));
        bounds.extend(self.restricting_clauses());
        if !self.liveness.reruns.is_empty() {
            bounds.push(
                Clause::new("a refused request is retried at most once until faults end")
                    .leaving_out(
                        "a second retry of a refused request",
                        "a refused request is retried at most once",
                    ),
            );
        }
        if !self.between.is_empty() && !self.is_simulation() {
            bounds.push(Clause::detail(
                "invariants compare the nodes' current states, and only `simulate` also compares \
                 them with what a node held before a crash",
            ));
        }
        bounds.extend(self.describe_fair_suffixes());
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
            let noun = match removed.len() {
                1 => "property",
                _ => "properties",
            };
            let names = removed.join(", ");
            let words = format!("not checked here: {names}");
            bounds.push(Clause::new(&words).leaving_out(format!("the {noun} {names}"), words));
        }
        bounds
    }

    /// The bounds that take runs away from a model of this size: a fixed beginning, inputs that are
    /// withheld, scripted disks, a boundary and an assumption.
    pub(super) fn restrictions(&self) -> Vec<String> {
        let clauses = self.restricting_clauses().into_iter();
        clauses.map(|clause| clause.full).collect()
    }

    fn restricting_clauses(&self) -> Vec<Clause> {
        let mut clauses = Vec::new();
        if !self.prefix.steps.is_empty() {
            let steps = counted(self.prefix.steps.len(), "fixed step", "fixed steps");
            let description = &self.prefix.description;
            clauses.push(
                Clause::new(format!("the search begins after {steps}: {description}")).leaving_out(
                    format!("every run that does not begin with the model's {steps}"),
                    format!("after {steps}"),
                ),
            );
        }
        let declared = self.bounds.declared.iter().flat_map(|words| split(words));
        let of_author = self.bounds_of_machines().into_iter().chain(declared);
        clauses.extend(of_author.map(Clause::new));
        if let Some(late) = &self.bounds.late {
            let timers = &late.words;
            let (until, when) = if self.has_fair_suffixes() {
                ("until faults end", " while there are faults")
            } else {
                ("throughout", "")
            };
            let words = format!("timers held back {until}: {timers}");
            let left_out = format!("every run in which these timers fire{when}: {timers}");
            clauses.push(Clause::new(&words).leaving_out(left_out, words));
        }
        if let Some(words) = &self.bounds.boundary_words {
            clauses.push(Clause::new(format!("the search stays where {words}")));
        }
        if let Some(assumption) = &self.assumption {
            let words = format!("it is assumed that {}", assumption.words);
            clauses.push(Clause::new(words));
        }
        clauses
    }

    /// True if this model, which has so many `states`, is a *scenario*: a script with a little
    /// branching. That is so if it has [restrictions](Self::bounds), and they leave fewer
    /// than 1,000 states.
    pub fn is_scenario(&self, states: usize) -> bool {
        states < SCENARIO_STATES && !self.restricting_clauses().is_empty()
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
            || !self.bounds_of_machines().is_empty()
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

    fn describe_fair_suffixes(&self) -> Vec<Clause> {
        if !self.has_fair_suffixes() {
            return Vec::new();
        }
        let starts = if self.is_simulation() {
            "a few states of some runs"
        } else {
            "each state"
        };
        let liveness = format!("liveness is checked on one fair schedule from {starts}");
        let left_out = format!("other schedules for liveness: one fair one is tried from {starts}");
        let mut clauses = vec![Clause::new(&liveness).leaving_out(left_out, liveness)];
        let failures = self.plans().flat_map(|plan| &plan.failures);
        if let Some(most) = failures.map(|nodes| nodes.len()).max() {
            let nodes = counted(most, "node", "nodes");
            let words = format!("liveness is also checked with up to {nodes} down");
            clauses.push(Clause::detail(words));
        }
        if self.plans().any(|plan| plan.partition.is_some()) {
            let words = "liveness is also checked under some permanent partitions";
            clauses.push(Clause::detail(words));
        }
        let excluded = self.excluded_timers();
        if self.is_simulation() && !excluded.is_empty() {
            let timers = excluded.join(" or ");
            let words = format!(
                "the model's own goals are checked only from states that are reached without \
                 {timers}"
            );
            let left_out = format!("the model's own liveness properties after {timers}");
            clauses.push(Clause::new(&words).leaving_out(left_out, words));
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
            let words = format!("not checked along that schedule: {}", unchecked.join(", "));
            clauses.push(Clause::detail(words));
        }
        clauses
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

    fn describe_faults(&self) -> Vec<String> {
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
        parts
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
            qualifications.extend(self.summarize_forgeries());
        }
        (kinds, qualifications)
    }

    /// Says in some clauses which messages the Byzantine nodes may send.
    fn summarize_forgeries(&self) -> Vec<String> {
        match &self.faults.derivation {
            Some(derivation) if self.tampering().is_none() => split(&derivation.premise).collect(),
            Some(_) | None => {
                let messages = self.describe_forgeries();
                vec![format!("Byzantine nodes can send only {messages}")]
            }
        }
    }

    /// The messages that the Byzantine nodes may send.
    fn describe_forgeries(&self) -> String {
        let choice = match self.faults.listed_forgeries {
            Some(count) => counted(count, "listed message", "listed messages"),
            None if self.faults.derivation.is_some() => {
                "the messages that they can make of the signatures that they know".to_owned()
            }
            None => "the forged messages that the model's author has chosen".to_owned(),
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
    fn bounds_of_machines(&self) -> Vec<String> {
        let mut bounds: Vec<(String, NodeSet)> = Vec::new();
        for node in self.correct_nodes() {
            for words in self
                .announced_by(node)
                .iter()
                .flat_map(|words| split(words))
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
