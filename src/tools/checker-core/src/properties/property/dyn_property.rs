//! Properties and the options of their fair suffixes, with their types erased.
//!
//! A *fair suffix* is the fair run, once faults end, that checks a `recovers` property. Its options
//! are its *plan*. A *new call* is a client request that is made after the goal is reached, at some
//! nodes, its *contacts*. The *ghost* is the model's history variable. The *environment* is the
//! part of a state outside the nodes and the messages: the clients, the history variables and the
//! fault budget.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use quorate_machine::{Machine, NodeId, NodeSet};

use crate::nodes::input::DynEnvelope;
use crate::nodes::node::{DynNode, NodeState};
use crate::nodes::watchdog::{Code, Running};
use crate::properties::explanation::{Evidence, Holds as _};
#[cfg(doc)]
use crate::properties::property::FairSuffix;
use crate::properties::property::{Kind, Property, Within};
use crate::states::action::Partition;
use crate::states::ghost::Ghost;
use crate::states::state::{Client, ModelState, Observed, Parts, Snapshot};
use crate::values::permutation::Permutation;
use crate::values::value::DynValue;

/// The part of a state that a condition reads. The condition needs to be evaluated only once for
/// each distinct value of that part.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// The environment.
    Observed,
    /// The nodes alone.
    Nodes,
    /// The state without its messages.
    WithoutMessages,
    /// The whole state.
    Whole,
}

/// A condition on the clients.
pub(crate) type ClientCondition = Arc<dyn Fn(&[Client]) -> bool + Send + Sync>;

/// Functions that extract key-value pairs from nodes and messages, for [`Condition::OneValue`].
pub struct Pairs {
    /// The pairs that a node keeps.
    pub(crate) of_node: Box<dyn Fn(&DynNode) -> Vec<[DynValue; 2]> + Send + Sync>,
    /// The pairs that a message carries.
    pub(crate) of_message: Box<dyn Fn(&DynEnvelope) -> Vec<[DynValue; 2]> + Send + Sync>,
}

impl Pairs {
    fn require_one_value(&self, parts: &Parts<'_>) -> Result<(), Evidence> {
        let on_disks = (0..).map(NodeId).zip(parts.nodes());
        let on_disks = on_disks.map(|(id, node)| (("on the disk of", id), (self.of_node)(node)));
        let sent = parts.messages().iter();
        let sent = sent.map(|sent| (("in a message from", sent.from), (self.of_message)(sent)));
        let mut known = BTreeMap::new();
        for ((place, node), pairs) in on_disks.chain(sent) {
            for [key, value] in pairs {
                let entry = known.entry(key.clone());
                let (first, first_place, first_node) =
                    entry.or_insert((value.clone(), place, node));
                crate::require!(
                    *first == value,
                    "{key:?} has the value {first:?} {first_place} {first_node}, and {value:?} \
                     {place} {node}."
                )?;
            }
        }
        Ok(())
    }
}

/// A condition on a state.
#[derive(Clone)]
pub enum Condition {
    /// A condition that reads only the clients.
    Clients(ClientCondition),
    /// No key has two values.
    OneValue(Arc<Pairs>),
    /// A condition that reads the part of the state that the [`Scope`] names.
    Of(Scope, Arc<dyn Fn(&Parts<'_>) -> bool + Send + Sync>),
}

impl Condition {
    /// True if the condition is true of `state`.
    pub fn holds_in(&self, state: &ModelState) -> bool {
        self.holds(&state.parts())
    }

    /// True if the condition is true of the state that `parts` shows.
    pub fn holds(&self, parts: &Parts<'_>) -> bool {
        let _running = Running::new(Code::Property);
        match self {
            Self::Clients(condition) => condition(&parts.environment.clients),
            Self::OneValue(pairs) => pairs.require_one_value(parts).holds(),
            Self::Of(_, condition) => condition(parts),
        }
    }

    /// Evaluates the condition in a state of a fair suffix, which does not keep the messages that
    /// were sent. A condition that needs those messages cannot be evaluated there, and counts as
    /// true.
    pub(crate) fn holds_in_fair_suffix(&self, parts: &Parts<'_>) -> bool {
        let holds = self.holds(parts);
        // Further messages would only add pairs, so a conflict between disks is a real one.
        let is_unknown = parts.were_messages_read() && !matches!(self, Self::OneValue(_));
        holds || is_unknown
    }

    /// True if the condition reads nothing but the nodes.
    pub(crate) fn is_of_nodes(&self) -> bool {
        matches!(self, Self::Of(Scope::Nodes, _) | Self::OneValue(_))
    }

    pub(crate) fn any_of(conditions: Vec<Self>) -> Self {
        let any =
            move |parts: &Parts<'_>| conditions.iter().any(|condition| condition.holds(parts));
        Self::Of(Scope::Whole, Arc::new(any))
    }

    pub(crate) fn clients(condition: impl Fn(&[Client]) -> bool + Send + Sync + 'static) -> Self {
        Self::Clients(Arc::new(condition))
    }

    pub(crate) fn observed<M: Machine, G: Ghost<M>>(
        condition: impl Fn(&Observed<'_, G>) -> bool + Send + Sync + 'static,
    ) -> Self {
        let erased = move |parts: &Parts<'_>| condition(&Observed::new::<M>(parts.environment));
        Self::Of(Scope::Observed, Arc::new(erased))
    }

    pub(crate) fn nodes<M: Machine>(
        condition: impl Fn(&[&NodeState<M>]) -> bool + Send + Sync + 'static,
    ) -> Self {
        let erased = move |parts: &Parts<'_>| {
            let nodes: Vec<&NodeState<M>> = parts.nodes().iter().map(|node| node.typed()).collect();
            condition(&nodes)
        };
        Self::Of(Scope::Nodes, Arc::new(erased))
    }

    pub(crate) fn whole<M: Machine, G: Ghost<M>>(
        condition: impl Fn(&Snapshot<'_, M, G>) -> bool + Send + Sync + 'static,
    ) -> Self {
        let erased = move |parts: &Parts<'_>| condition(&Snapshot::new(parts));
        Self::Of(Scope::Whole, Arc::new(erased))
    }
}

/// A name with its condition. No other crate can build one, and so none can misstate a scope.
pub struct NamedCondition {
    pub(crate) property: Property,
    pub(crate) condition: Condition,
}

/// A property of a model.
#[derive(Clone)]
pub struct DynProperty {
    /// The name, which is unique within a model. The protocol's documentation uses the same name.
    pub name: &'static str,
    /// The sentence that says what the property guarantees. Empty if nobody has given one.
    pub meaning: &'static str,
    /// Whether this is a property of safety, of reachability or of liveness.
    pub kind: Kind,
    /// The condition, or for [`Kind::Recovers`] and [`Kind::Eventually`] the goal.
    pub condition: Condition,
    /// The options of the fair suffix, for [`Kind::Recovers`].
    pub plan: Plan,
    /// For [`Kind::Recovers`], one case for each permanent partition and each new call, with its
    /// own goal and plan. May be empty if the property is its own only case.
    pub(crate) cases: Vec<DynProperty>,
}

impl DynProperty {
    /// A property whose fair suffix, if it has one, has the default options.
    pub(crate) fn new(property: Property, kind: Kind, condition: Condition) -> Self {
        Self {
            name: property.name,
            meaning: property.meaning,
            kind,
            plan: Plan {
                has_history: !matches!(condition, Condition::Clients(_)),
                ..Plan::default()
            },
            condition,
            cases: Vec::new(),
        }
    }

    /// The cases of a [`Kind::Recovers`] property, all of which must succeed.
    pub fn fair_suffixes(&self) -> &[DynProperty] {
        if self.cases.is_empty() {
            std::slice::from_ref(self)
        } else {
            &self.cases
        }
    }

    /// The names of the `sometimes` properties which check that the goal is ever required.
    pub(crate) fn preconditions(&self) -> impl Iterator<Item = String> {
        let conditional = self
            .fair_suffixes()
            .iter()
            .filter(|case| case.plan.when.is_some());
        conditional.map(|case| precondition_of(self.name, case.plan.partition.as_ref()))
    }

    /// Splits a fair suffix that asks for several new calls into one case for each call.
    pub(crate) fn into_cases(mut self) -> Vec<Self> {
        let further_new_calls = std::mem::take(&mut self.plan.further_new_calls);
        let mut cases = vec![self];
        for new_call in further_new_calls {
            let mut case = cases[0].clone();
            case.plan.new_call = Some(new_call);
            cases.push(case);
        }
        cases
    }

    /// The symmetric counterparts of `case`: the [fair suffixes](Self::fair_suffixes) whose
    /// partition and whose called nodes result from renaming those of `case` by `permutation`.
    pub(crate) fn images_of(&self, case: &Self, permutation: &Permutation) -> Vec<&Self> {
        let is_image = |other: &&Self| {
            let partitions_match = case.plan.partition.as_ref().is_none_or(|partition| {
                permutation
                    .find_partition(other.plan.partition.as_slice(), partition)
                    .is_some()
            });
            let new_calls_match = match (&case.plan.new_call, &other.plan.new_call) {
                // Under another partition, the call may name other nodes.
                (Some(ours), Some(theirs)) => {
                    permutation.set(ours.contacts) == theirs.contacts
                        && ours.until.is_some() == theirs.until.is_some()
                        && (ours.call == theirs.call || case.plan.partition != other.plan.partition)
                }
                (None, None) => true,
                (Some(_), None) | (None, Some(_)) => false,
            };
            partitions_match && new_calls_match
        };
        self.fair_suffixes().iter().filter(is_image).collect()
    }

    /// The partitions under which the goal must be reached:
    /// [`ClusterModel::tolerates_partitions`](crate::model::ClusterModel::tolerates_partitions).
    pub fn permanent_partitions(&self) -> Vec<Partition> {
        let mut partitions: Vec<Partition> = self
            .cases
            .iter()
            .filter_map(|case| case.plan.partition.clone())
            .collect();
        partitions.dedup(); // A partition has one case for each new call.
        partitions
    }

    /// The sets of nodes whose permanent failure must not prevent the goal: see
    /// [`FairSuffix::despite`].
    pub fn failures(&self) -> &[NodeSet] {
        &self.plan.failures
    }

    /// True for an `always` or `sometimes` property that reads only the environment.
    pub(crate) fn is_of_environment(&self) -> bool {
        let looks_there = match &self.condition {
            Condition::Clients(_) | Condition::Of(Scope::Observed, _) => true,
            Condition::OneValue(_)
            | Condition::Of(Scope::Nodes | Scope::WithoutMessages | Scope::Whole, _) => false,
        };
        looks_there && matches!(self.kind, Kind::Always | Kind::Sometimes)
    }
}

impl fmt::Debug for DynProperty {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} {:?}", self.kind, self.name)
    }
}

/// Given the name of a liveness property, returns the name of the `sometimes` property which checks
/// that its [condition](FairSuffix::when), under the permanent `partition` if there is one, is true
/// in some state.
pub(crate) fn precondition_of(name: &str, partition: Option<&Partition>) -> String {
    match partition {
        Some(partition) => format!("some state asks that {name}, while {partition}"),
        None => format!("some state asks that {name}"),
    }
}

/// The options of a [`FairSuffix`], without types.
#[derive(Clone)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "each is an option of its own"
)]
pub struct Plan {
    pub(crate) when: Option<Condition>,
    pub(crate) failures: Vec<NodeSet>,
    /// The partition that lasts throughout the fair suffix.
    pub(crate) partition: Option<Partition>,
    pub(crate) steadiness: Option<Steadiness>,
    pub(crate) new_call: Option<NewCall>,
    /// The new calls after the first, which [`DynProperty::into_cases`] turns into cases of their
    /// own.
    pub(crate) further_new_calls: Vec<NewCall>,
    /// Set if the fair suffix ends with a [rerun](crate::steps::rerun) of the scripted calls.
    pub(crate) rerun: Option<Answers>,
    /// A misuse of the builder, which the validation of the model reports.
    pub(crate) mistake: Option<&'static str>,
    pub(crate) has_history: bool,
    pub(crate) has_calls: bool,
    /// False if all messages that were sent before the fair suffix are lost.
    pub delivers: bool,
    pub(crate) restarts: bool,
}

impl Plan {
    /// True if the fair suffix requires more than that its goal is reached.
    pub(crate) fn goes_beyond_goal(&self) -> bool {
        self.new_call.is_some() || self.rerun.is_some() || self.steadiness.is_some()
    }

    /// Treats the `added` nodes as the `old` ones, wherever the plan treats all of those alike:
    /// they get the new call too, and may fail too, as many at once as before.
    pub(crate) fn include(&mut self, old: NodeSet, added: NodeSet) {
        let may_fail = self.failures.iter().flat_map(|failed| failed.iter());
        if old.is_subset(may_fail.collect()) {
            // All sets of nodes would be too many, so each added node fails with its predecessors.
            let most = self.failures.iter().map(|failed| failed.len()).max();
            let all: Vec<NodeId> = old.union(added).iter().collect();
            let groups = all
                .windows(most.unwrap_or(1))
                .map(|group| group.iter().copied().collect::<NodeSet>());
            self.failures
                .extend(groups.filter(|group| !group.is_subset(old)));
        }
        // A call that the ghost records has one copy for each of the old contacts.
        if let Some(new_call) = self
            .new_call
            .as_mut()
            .filter(|new_call| !new_call.is_recorded())
            && old.is_subset(new_call.contacts)
        {
            new_call.contacts = new_call.contacts.union(added);
        }
    }

    /// True if the fair suffix ends with calls that the ghost does not see.
    pub(crate) fn hides_calls(&self) -> bool {
        self.new_call
            .as_ref()
            .is_some_and(|new_call| !new_call.is_recorded())
    }
}

impl Default for Plan {
    fn default() -> Self {
        Self {
            when: None,
            failures: Vec::new(),
            partition: None,
            steadiness: None,
            new_call: None,
            further_new_calls: Vec::new(),
            rerun: None,
            mistake: None,
            has_history: true,
            has_calls: true,
            delivers: true,
            restarts: false,
        }
    }
}

/// The requirement that a goal stays true, and that a value stays the same:
/// [`FairSuffix::then_keeps`].
#[derive(Clone)]
pub(crate) struct Steadiness {
    pub(crate) period: Within,
    pub(super) value: Arc<dyn Fn(&Parts<'_>) -> u64 + Send + Sync>,
}

impl Steadiness {
    /// The hash of the value in a state.
    pub(crate) fn value(&self, parts: &Parts<'_>) -> u64 {
        let _running = Running::new(Code::Property);
        (self.value)(parts)
    }
}

/// A new call that is made once a fair suffix has reached its goal, to test that the cluster still
/// answers. The call succeeds when a node emits an event for which `serves` is true, or when the
/// condition `until` holds.
#[derive(Clone)]
pub(crate) struct NewCall {
    pub(crate) contacts: NodeSet,
    /// The index of the call in the model's list `new_calls`.
    pub(super) call: usize,
    /// Set if the ghost records the call. Each contact then gets a copy with an id of its own, and
    /// these are the indices of the copies, in the order of the contacts.
    pub(super) copies: Option<Vec<usize>>,
    pub(crate) serves: Arc<dyn Fn(&DynValue) -> bool + Send + Sync>,
    pub(crate) until: Option<Condition>,
}

impl NewCall {
    /// The index in the model's list `new_calls` of the call that `node` gets.
    pub(crate) fn at(&self, node: NodeId) -> usize {
        let place = self.contacts.iter().position(|contact| contact == node);
        let copy = self.copies.as_ref().zip(place);
        copy.map_or(self.call, |(copies, place)| copies[place])
    }

    /// True if the ghost records the call and its events. The call is then made at every contact,
    /// even once one has served it, because any of them may be the one whose reply is wrong.
    pub(crate) fn is_recorded(&self) -> bool {
        self.copies.is_some()
    }
}

/// Tells whether an event answers a call of the new client, and if so, whether with a real reply.
pub(crate) type Answers = Arc<dyn Fn(&DynValue) -> Option<bool> + Send + Sync>;
