//! Properties, and how much of a state each looks at.

use std::collections::BTreeMap;
use std::fmt;
use std::hash::Hash;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use quorate_machine::{Machine, NodeSet};

use crate::action::Cut;
use crate::ghost::Ghost;
use crate::input::AnyEnvelope;
use crate::node::{AnyNode, Node};
use crate::permutation::Permutation;
use crate::state::{Client, Observed, Parts, Snapshot, WithoutMessages};
use crate::value::{AnyValue, fingerprint};
use crate::watchdog::{Code, Running};

/// The kind of a property.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Kind {
    /// Safety: true of every reachable state.
    Always,
    /// Not vacuous: true of some reachable state.
    Sometimes,
    /// Liveness that is checked state by state: from every reachable state, once all faults end, the goal is
    /// reached in time. See [`crate::recovery`].
    Recovers {
        /// The bound.
        within: Within,
    },
    /// Liveness of runs: on every weakly fair run, the goal is reached, and reached again whenever it was left.
    ///
    /// Weakly fair: a message that could arrive and would change something, a timer that is set, a restart, a
    /// client's next call and the healing of a cut are not put off for ever while they are possible all the
    /// time. Further faults may happen or not.
    Eventually,
}

/// The bound of a recovery. A number converts to timers, a `Duration` to time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Within {
    /// At most so many timers fire.
    Timers(u32),
    /// At most so much time passes, by the delays of timers. Each timer takes at least a 100,000th of it.
    Time(Duration),
}

impl Within {
    /// The sum of costs that a recovery may have.
    pub(crate) fn budget(self) -> u64 {
        match self {
            Self::Timers(count) => count.into(),
            Self::Time(time) => nanoseconds(time),
        }
    }

    /// The cost of a timer that fires so long after the one before: never 0, so that every recovery ends.
    pub(crate) fn cost(self, waited: Duration) -> u64 {
        match self {
            Self::Timers(_) => 1,
            Self::Time(_) => nanoseconds(waited).max(self.budget() / 100_000 + 1),
        }
    }
}

/// Saturates at a century, so that sums of two do not overflow.
fn nanoseconds(time: Duration) -> u64 {
    u64::try_from(time.as_nanos())
        .unwrap_or(u64::MAX)
        .min(1 << 62)
}

impl From<u32> for Within {
    fn from(timers: u32) -> Self {
        Self::Timers(timers)
    }
}

impl From<Duration> for Within {
    fn from(time: Duration) -> Self {
        Self::Time(time)
    }
}

impl fmt::Display for Within {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Timers(1) => f.write_str("within 1 timer that fired"),
            Self::Timers(count) => write!(f, "within {count} timers that fired"),
            Self::Time(time) => write!(f, "within {time:?}"),
        }
    }
}

/// The part of a state that a condition looks at, and may be evaluated once for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scope {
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

/// The pairs of a key and a value in nodes and in messages.
pub(crate) struct Pairs {
    pub(crate) of_node: Box<dyn Fn(&AnyNode) -> Vec<[AnyValue; 2]> + Send + Sync>,
    pub(crate) of_message: Box<dyn Fn(&AnyEnvelope) -> Vec<[AnyValue; 2]> + Send + Sync>,
}

/// A condition on a state.
#[derive(Clone)]
pub(crate) enum Condition {
    /// On the clients alone.
    Clients(ClientCondition),
    /// No key has two values.
    OneValue(Arc<Pairs>),
    /// On so much of a state.
    Of(Scope, Arc<dyn Fn(&Parts<'_>) -> bool + Send + Sync>),
}

impl Condition {
    pub(crate) fn holds(&self, parts: &Parts<'_>) -> bool {
        let _running = Running::new(Code::Property);
        match self {
            Self::Clients(condition) => condition(&parts.environment.clients),
            Self::OneValue(pairs) => {
                let kept = parts.nodes().iter().flat_map(|node| (pairs.of_node)(node));
                let sent = parts
                    .messages()
                    .iter()
                    .flat_map(|sent| (pairs.of_message)(sent));
                let mut known = BTreeMap::new();
                kept.chain(sent)
                    .all(|[key, value]| *known.entry(key).or_insert(value.clone()) == value)
            }
            Self::Of(_, condition) => condition(parts),
        }
    }

    pub(crate) fn any_of(conditions: Vec<Self>) -> Self {
        let any = move |parts: &Parts<'_>| conditions.iter().any(|it| it.holds(parts));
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
        condition: impl Fn(&[&Node<M>]) -> bool + Send + Sync + 'static,
    ) -> Self {
        let erased = move |parts: &Parts<'_>| {
            let nodes: Vec<&Node<M>> = parts.nodes().iter().map(|node| node.typed()).collect();
            condition(&nodes)
        };
        Self::Of(Scope::Nodes, Arc::new(erased))
    }

    pub(crate) fn without_messages<M: Machine, G: Ghost<M>>(
        condition: impl Fn(&WithoutMessages<'_, M, G>) -> bool + Send + Sync + 'static,
    ) -> Self {
        let erased = move |parts: &Parts<'_>| condition(&WithoutMessages::new(parts));
        Self::Of(Scope::WithoutMessages, Arc::new(erased))
    }

    pub(crate) fn whole<M: Machine, G: Ghost<M>>(
        condition: impl Fn(&Snapshot<'_, M, G>) -> bool + Send + Sync + 'static,
    ) -> Self {
        let erased = move |parts: &Parts<'_>| condition(&Snapshot::new(parts));
        Self::Of(Scope::Whole, Arc::new(erased))
    }
}

/// A property of a world.
#[derive(Clone)]
pub struct Property {
    /// The name, which the protocol's page uses too.
    pub name: &'static str,
    /// The kind.
    pub kind: Kind,
    /// The condition, or for [`Kind::Recovers`] and [`Kind::Eventually`] the goal.
    pub(crate) condition: Condition,
    /// The recoveries of [`Kind::Recovers`].
    pub(crate) plan: Plan,
    /// If the property is asked while cuts last, the goal and the plan under each cut.
    pub(crate) under_cuts: Vec<Property>,
}

impl Property {
    /// The goals and plans that a [`Kind::Recovers`] consists of. All of them must succeed.
    pub(crate) fn recoveries(&self) -> &[Property] {
        if self.under_cuts.is_empty() {
            std::slice::from_ref(self)
        } else {
            &self.under_cuts
        }
    }

    /// Each of the [recoveries](Self::recoveries), with the one under the image of its cut.
    pub(crate) fn recoveries_with_images(&self, permutation: &Permutation) -> Vec<(&Self, &Self)> {
        let cuts = self.lasting_cuts();
        let cases = self.recoveries().iter().filter_map(|case| {
            let image = match &case.plan.cut {
                Some(cut) => &self.under_cuts[permutation.find_cut(&cuts, cut)?],
                None => case,
            };
            Some((case, image))
        });
        cases.collect()
    }

    /// The cuts under which the goal must be reached:
    /// [`World::tolerates_cuts`](crate::world::World::tolerates_cuts).
    pub fn lasting_cuts(&self) -> Vec<Cut> {
        let cuts = self.under_cuts.iter().map(|case| case.plan.cut.clone());
        cuts.flatten().collect()
    }

    /// The sets of nodes without which the goal must be reached, too: [`Recovery::despite`].
    pub fn failures(&self) -> &[NodeSet] {
        &self.plan.failures
    }

    /// True if the property is of states, and looks at the environment alone.
    pub(crate) fn is_of_environment(&self) -> bool {
        let looks_there = match &self.condition {
            Condition::Clients(_) | Condition::Of(Scope::Observed, _) => true,
            Condition::OneValue(_)
            | Condition::Of(Scope::Nodes | Scope::WithoutMessages | Scope::Whole, _) => false,
        };
        looks_there && matches!(self.kind, Kind::Always | Kind::Sometimes)
    }
}

impl fmt::Debug for Property {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} {:?}", self.kind, self.name)
    }
}

/// The options of a [`Recovery`], without types.
#[derive(Clone)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "each is an option of its own"
)]
pub(crate) struct Plan {
    pub(crate) when: Option<Condition>,
    pub(crate) failures: Vec<NodeSet>,
    /// The cut that lasts throughout the recovery.
    pub(crate) cut: Option<Cut>,
    pub(crate) steadiness: Option<Steadiness>,
    pub(crate) probe: Option<Probe>,
    pub(crate) has_history: bool,
    pub(crate) has_calls: bool,
    pub(crate) delivers: bool,
    pub(crate) restarts: bool,
}

impl Default for Plan {
    fn default() -> Self {
        Self {
            when: None,
            failures: Vec::new(),
            cut: None,
            steadiness: None,
            probe: None,
            has_history: true,
            has_calls: true,
            delivers: true,
            restarts: false,
        }
    }
}

/// The demand that a goal stays reached, and that a value stays the same: [`Recovery::then_keeps`].
#[derive(Clone)]
pub(crate) struct Steadiness {
    pub(crate) period: Within,
    value: Arc<dyn Fn(&Parts<'_>) -> u64 + Send + Sync>,
}

impl Steadiness {
    /// The hash of the value in a state.
    pub(crate) fn value(&self, parts: &Parts<'_>) -> u64 {
        let _running = Running::new(Code::Property);
        (self.value)(parts)
    }
}

/// A new call after a recovery. It succeeds by an event that it `serves`, or in a state of which `until` holds.
#[derive(Clone)]
pub(crate) struct Probe {
    pub(crate) contacts: NodeSet,
    /// The index of the call among the probes of the world.
    pub(crate) call: usize,
    pub(crate) serves: Arc<dyn Fn(&AnyValue) -> bool + Send + Sync>,
    pub(crate) until: Option<Condition>,
}

/// The options of a [recovery](crate::recovery), for [`World::recovers_with`](crate::world::World::recovers_with).
#[must_use]
pub struct Recovery<M, G> {
    pub(crate) plan: Plan,
    /// The new calls of all recoveries of the world.
    pub(crate) probes: Vec<AnyValue>,
    pub(crate) types: PhantomData<fn(M, G)>,
}

impl<M: Machine, G: Ghost<M>> Recovery<M, G> {
    /// Asks for the goal also if any `count` of these nodes, or fewer, fail for good: they crash in the state from which
    /// the recovery starts, whatever the budget of crashes, and the messages on their way are lost.
    pub fn despite(mut self, count: usize, nodes: NodeSet) -> Self {
        self.plan.failures.extend(subsets(count, nodes));
        self
    }

    /// Counts the goal as reached only if it then stays true for this `period`, during which the
    /// `value` does not change. With the term as the value, a cluster fails that elects one leader
    /// after another, though it has a leader now and then.
    ///
    /// The period does not count towards the bound of the recovery. It is finite, so choose one
    /// that is several times the longest timeout of the protocol.
    pub fn then_keeps<V: Hash>(
        mut self,
        period: impl Into<Within>,
        value: impl Fn(&Snapshot<'_, M, G>) -> V + Send + Sync + 'static,
    ) -> Self {
        self.plan.steadiness = Some(Steadiness {
            period: period.into(),
            value: Arc::new(move |parts| fingerprint(&value(&Snapshot::new(parts)))),
        });
        self
    }

    /// Asks that a new call is served once the goal is reached: a goal such as "every call returns" is met by
    /// refusals, too. The call is made at one running contact after the other until a node emits an event that
    /// `serves` it, and as many timers may fire again. The ghost sees nothing of it.
    pub fn then_serves(
        self,
        contacts: NodeSet,
        call: M::Call,
        serves: impl Fn(&M::Event) -> bool + Send + Sync + 'static,
    ) -> Self {
        self.probe(
            contacts,
            call,
            Arc::new(move |event| serves(event.typed())),
            None,
        )
    }

    /// As [`Recovery::then_serves`], for a call that is made at every running contact, and leads to a goal of the nodes.
    pub fn then_reaches(
        self,
        contacts: NodeSet,
        call: M::Call,
        goal: impl Fn(&[&Node<M>]) -> bool + Send + Sync + 'static,
    ) -> Self {
        self.probe(
            contacts,
            call,
            Arc::new(|_| false),
            Some(Condition::nodes(goal)),
        )
    }

    fn probe(
        mut self,
        contacts: NodeSet,
        call: M::Call,
        serves: Arc<dyn Fn(&AnyValue) -> bool + Send + Sync>,
        until: Option<Condition>,
    ) -> Self {
        let call = AnyValue::new(call);
        let known = self.probes.iter().position(|other| *other == call);
        let call = known.unwrap_or_else(|| {
            self.probes.push(call);
            self.probes.len() - 1
        });
        self.plan.probe = Some(Probe {
            contacts,
            call,
            serves,
            until,
        });
        self
    }

    /// Asks for the goal only from states of which this is true. The world also gets a `sometimes`
    /// property that there is such a state.
    pub fn when(
        mut self,
        condition: impl Fn(&Snapshot<'_, M, G>) -> bool + Send + Sync + 'static,
    ) -> Self {
        self.plan.when = Some(Condition::whole(condition));
        self
    }

    /// Declares that the goal does not look at the ghost, which is then not kept up to date: much cheaper.
    pub fn without_history(mut self) -> Self {
        self.plan.has_history = false;
        self
    }

    /// Stops the scripts of the clients.
    pub fn without_calls(mut self) -> Self {
        self.plan.has_calls = false;
        self
    }

    /// Loses the messages on their way in every case: much cheaper, and hardly weaker, since the state after their
    /// arrival is a state of the world, too.
    pub fn without_messages(mut self) -> Self {
        self.plan.delivers = false;
        self
    }

    /// Crashes and restarts every node first, so that the recovery depends on the disks alone: for worlds that leave
    /// out the memory and the timers that only progress needs.
    pub fn from_disks(mut self) -> Self {
        self.plan.restarts = true;
        self.without_messages()
    }
}

/// The subsets of 1 to `count` nodes, smallest first.
fn subsets(count: usize, nodes: NodeSet) -> Vec<NodeSet> {
    let mut sets = vec![NodeSet::EMPTY];
    for node in nodes {
        let open = sets.clone().into_iter().filter(|set| set.len() < count);
        sets.extend(open.map(|set| set.union(NodeSet::from_iter([node]))));
    }
    sets.sort_by_key(|set| set.len());
    sets.split_off(1)
}
