//! Properties: their names, their kinds, and the options of fair suffixes.
//!
//! A *fair suffix* is the run by which a liveness property is checked: from a reachable state,
//! faults end, and the nodes run under one fair schedule until they reach the property's goal. The
//! *ghost* is the model's history variable. The *environment* is the part of a state outside the
//! nodes and the messages: the clients, the ghost and the remaining budget of faults.

pub(crate) mod dyn_property;
mod violations;

use std::fmt;
use std::hash::Hash;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use quorate_machine::{Machine, NodeId, NodeSet};

use crate::nodes::node::NodeState;
pub(crate) use crate::properties::property::dyn_property::{
    Condition, DynProperty, NewCall, Pairs, Plan, Scope, Steadiness, precondition_of,
};
pub use crate::properties::property::violations::Violations;
use crate::states::ghost::Ghost;
use crate::states::state::Snapshot;
use crate::values::value::{DynValue, fingerprint};

/// The name of a property, and its meaning for somebody who reads a counterexample.
///
/// ```
/// # use quorate_checker::prelude::*;
/// const AGREEMENT: Property = Property {
///     name: "agreement",
///     meaning: "No two nodes decide different values.",
/// };
///
/// # fn example<P: Protocol<Durable = Option<u8>>>(model: ModelOf<P>) -> ModelOf<P> {
/// model.always(AGREEMENT, |state| {
///     let decisions: BTreeSet<u8> = state
///         .durable_states()
///         .filter_map(|(_, decided)| *decided)
///         .collect();
///     decisions.len() <= 1
/// })
/// # }
/// ```
///
/// A method that takes a property also takes a plain name, which has no meaning. Only the name
/// identifies a property, so a change of the meaning changes no verdict.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Property {
    /// A few words, which no other property of the model has as its name.
    pub name: &'static str,
    /// One sentence that says what must hold.
    pub meaning: &'static str,
}

impl Property {
    /// The same property, in words that say more exactly what one protocol guarantees.
    #[must_use]
    pub const fn means(self, meaning: &'static str) -> Self {
        Self { meaning, ..self }
    }
}

impl From<&'static str> for Property {
    fn from(name: &'static str) -> Self {
        Self { name, meaning: "" }
    }
}

impl AsRef<str> for Property {
    fn as_ref(&self) -> &str {
        self.name
    }
}

impl PartialEq<Property> for &str {
    fn eq(&self, property: &Property) -> bool {
        *self == property.name
    }
}

/// Prints the name.
impl fmt::Display for Property {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self.name, f)
    }
}

/// Prints the name in quotes, as messages cite a property.
impl fmt::Debug for Property {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self.name, f)
    }
}

/// The kind of a property.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Kind {
    /// Safety: true of every reachable state.
    Always,
    /// Reachability: true of some reachable state. Such a property shows that the others do not
    /// hold vacuously.
    Sometimes,
    /// Liveness that is checked state by state: from every reachable state, once all faults end,
    /// the goal is reached in time. See [`crate::fair_suffix`].
    Recovers {
        /// The time, or the number of timers, within which the goal must be reached.
        within: Within,
    },
    /// Liveness of runs: on every weakly fair run, the goal is reached, and is reached again
    /// whenever it stops being true.
    ///
    /// Weak fairness means that an action which stays possible is not postponed forever. It applies
    /// to the delivery of a message that would change something, a timer that is set, a restart, a
    /// client's next call and the healing of a partition. Further faults may or may not happen.
    Eventually,
}

/// The limit within which a fair suffix must reach its goal. A `u32` converts to `Timers`, and a
/// `Duration` converts to `Time`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Within {
    /// At most this many timers fire.
    Timers(u32),
    /// At most this much time passes, measured by the delays of the timers that fire. Each timer
    /// counts as at least 1/100,000 of the bound, so that every fair suffix ends.
    Time(Duration),
}

impl Within {
    /// The total cost that a fair suffix may spend: a number of timers, or a time in nanoseconds.
    pub(crate) fn budget(self) -> u64 {
        match self {
            Self::Timers(count) => count.into(),
            Self::Time(time) => nanoseconds(time),
        }
    }

    /// The cost of a timer that fires `waited` after the previous timer. The cost is never 0, so
    /// that every fair suffix ends.
    pub(crate) fn cost(self, waited: Duration) -> u64 {
        match self {
            Self::Timers(_) => 1,
            Self::Time(_) => nanoseconds(waited).max(self.budget() / 100_000 + 1),
        }
    }
}

/// Converts to nanoseconds. Saturates at 2^62, about 146 years, so that the sum of two results does
/// not overflow.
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

/// The options of a [fair suffix](crate::fair_suffix), for
/// [`ClusterModel::recovers_with`](crate::model::ClusterModel::recovers_with).
#[must_use]
pub struct FairSuffix<M, G> {
    pub(crate) plan: Plan,
    /// The calls that the model's fair suffixes make after reaching their goals, without
    /// duplicates.
    pub(crate) new_calls: Vec<DynValue>,
    pub(crate) types: PhantomData<fn(M, G)>,
}

impl<M: Machine, G: Ghost<M>> FairSuffix<M, G> {
    /// Requires the goal to be reached even if up to `count` of `nodes` fail permanently. Those
    /// nodes crash in the state from which the fair suffix starts, regardless of the budget of
    /// crashes, and all messages in flight are lost. On ordered links, only the messages from and
    /// to the failed nodes are lost.
    ///
    /// A second call adds alternatives: its nodes do not fail together with those of the first. The
    /// model is invalid if `count` is 0 or `nodes` is empty, since no node would fail.
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// # fn example<P: Protocol<Durable = Option<u8>>>(model: ModelOf<P>) -> ModelOf<P> {
    /// // n0 coordinates and must stay up. Any two of the other four nodes may fail.
    /// model.recovers_with(
    ///     "the running nodes decide",
    ///     Duration::from_secs(5),
    ///     |state| state.running().all(|(_, node)| node.durable.is_some()),
    ///     |suffix| suffix.despite(2, NodeSet::from(1..5)),
    /// )
    /// # }
    /// ```
    pub fn despite(mut self, count: usize, nodes: NodeSet) -> Self {
        if count == 0 || nodes.is_empty() {
            self.plan.mistake = Some(
                "has a `.despite(..)` that lets no node fail: let at least one, or use \
                 `.despite_if_any(..)` if this model is too small for that",
            );
        }
        self.despite_if_any(count, nodes)
    }

    /// As [`FairSuffix::despite`], but asks for nothing if `count` is 0 or `nodes` is empty. This
    /// suits a function that builds clusters of several sizes, of which the smallest tolerate no
    /// failure. The verdict's bounds say how many nodes were down.
    pub fn despite_if_any(mut self, count: usize, nodes: NodeSet) -> Self {
        self.plan.failures.extend(subsets(count, nodes));
        self
    }

    /// Counts the goal as reached only if it then stays true for this `period`, during which the
    /// `value` does not change. For example, with the term as the value, the property fails for a
    /// cluster that keeps electing new leaders, although it has a leader from time to time.
    ///
    /// The period does not count towards the bound of the fair suffix. It is finite, so choose one
    /// that is several times the longest timeout of the protocol.
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// # fn example<P>(model: ModelOf<P>) -> ModelOf<P>
    /// # where P: Protocol<Durable = u64, Volatile = bool> {
    /// // The durable state is the term, and the volatile state says whether the node leads.
    /// model.recovers_with(
    ///     "a stable leader is elected",
    ///     Duration::from_secs(5),
    ///     |state| state.running().any(|(_, node)| node.volatile),
    ///     |suffix| {
    ///         suffix.then_keeps(Duration::from_secs(2), |state| {
    ///             state.durable_states().map(|(_, term)| *term).max()
    ///         })
    ///     },
    /// )
    /// # }
    /// ```
    pub fn then_keeps<V: Hash>(
        mut self,
        period: impl Into<Within>,
        value: impl Fn(&Snapshot<'_, M, G>) -> V + Send + Sync + 'static,
    ) -> Self {
        if self.plan.steadiness.is_some() {
            self.plan.mistake = Some("has `.then_keeps(..)` twice: watch a tuple of both values");
        }
        self.plan.steadiness = Some(Steadiness {
            period: period.into(),
            value: Arc::new(move |parts| fingerprint(&value(&Snapshot::new(parts)))),
        });
        self
    }

    /// Requires that a new `call` is served once the goal is reached. This matters because a goal
    /// such as "every call returns" can be met without serving anybody.
    ///
    /// The call is made at one running node of `contacts` after another, until a node emits an
    /// event for which `serves` is true. The fair suffix's bound starts afresh for this call. The
    /// ghost records neither the call nor its events, so only `serves` judges the reply. To have it
    /// judged by the properties of the history, use
    /// [`ClusterModel::serves_despite`](crate::model::ClusterModel::serves_despite).
    ///
    /// This method and [`then_reaches`](Self::then_reaches) may be used several times. Each call is
    /// then tried in a fair suffix of its own, so that the calls do not see each other, and all
    /// must succeed. Use that to require that each of several nodes serves.
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// # state! { enum Call { Put(u8), Get } }
    /// use quorate_checker::state::nobody_waits;
    /// use quorate_machine::protocol::{Answer, Numbered};
    ///
    /// # fn example<P: Protocol<Call = Call>>(model: ModelOf<P>) -> ModelOf<P> {
    /// // Scripted calls are numbered from 1, so this id differs from all of theirs.
    /// const NEW_CALL: CallId = 1_000;
    /// model.recovers_with(
    ///     "a new read is served",
    ///     Duration::from_secs(5),
    ///     |state| nobody_waits(state.clients),
    ///     |suffix| {
    ///         let read = Numbered(NEW_CALL, Call::Get);
    ///         suffix.then_serves(NodeSet::first(3), read, |Numbered(id, answer)| {
    ///             *id == NEW_CALL && matches!(answer, Answer::Reply(_))
    ///         })
    ///     },
    /// )
    /// # }
    /// ```
    pub fn then_serves(
        self,
        contacts: NodeSet,
        call: M::Call,
        serves: impl Fn(&M::Event) -> bool + Send + Sync + 'static,
    ) -> Self {
        self.new_call(
            contacts,
            call,
            Arc::new(move |event| serves(event.typed())),
            None,
        )
    }

    /// As [`FairSuffix::then_serves`], but the call is made at every running node of `contacts`,
    /// and succeeds when `goal` is true of the nodes.
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// # state! { enum Call { Put(u8), Get } }
    /// use quorate_checker::state::nobody_waits;
    /// use quorate_machine::protocol::Numbered;
    ///
    /// # fn example<P: Protocol<Call = Call, Durable = u8>>(model: ModelOf<P>) -> ModelOf<P> {
    /// model.recovers_with(
    ///     "a new write reaches every disk",
    ///     Duration::from_secs(5),
    ///     |state| nobody_waits(state.clients),
    ///     |suffix| {
    ///         let write = Numbered(1_000, Call::Put(7));
    ///         suffix.then_reaches(NodeId(0).into(), write, |nodes| {
    ///             nodes.iter().all(|node| node.durable() == Some(&7))
    ///         })
    ///     },
    /// )
    /// # }
    /// ```
    pub fn then_reaches(
        self,
        contacts: NodeSet,
        call: M::Call,
        goal: impl Fn(&[&NodeState<M>]) -> bool + Send + Sync + 'static,
    ) -> Self {
        self.new_call(
            contacts,
            call,
            Arc::new(|_| false),
            Some(Condition::nodes(goal)),
        )
    }

    /// As [`FairSuffix::then_serves`], but the ghost records the calls and their events, so that
    /// the properties of the history judge them. `call_at` makes the call for each contact, with an
    /// id that no other call has.
    pub(crate) fn then_serves_on_record(
        mut self,
        contacts: NodeSet,
        call_at: impl Fn(NodeId) -> M::Call,
        serves: impl Fn(&M::Event) -> bool + Send + Sync + 'static,
    ) -> Self {
        let copies: Vec<usize> = contacts
            .iter()
            .map(|node| self.index_of(call_at(node)))
            .collect();
        self.plan.new_call = Some(NewCall {
            contacts,
            call: copies.first().copied().unwrap_or_default(),
            copies: Some(copies),
            serves: Arc::new(move |event| serves(event.typed())),
            until: None,
        });
        self
    }

    /// The index of a call in `new_calls`, to which it is added if it is not there yet.
    fn index_of(&mut self, call: M::Call) -> usize {
        let call = DynValue::new(call);
        let known = self.new_calls.iter().position(|other| *other == call);
        known.unwrap_or_else(|| {
            self.new_calls.push(call);
            self.new_calls.len() - 1
        })
    }

    fn new_call(
        mut self,
        contacts: NodeSet,
        call: M::Call,
        serves: Arc<dyn Fn(&DynValue) -> bool + Send + Sync>,
        until: Option<Condition>,
    ) -> Self {
        let new_call = NewCall {
            contacts,
            call: self.index_of(call),
            copies: None,
            serves,
            until,
        };
        if self.plan.new_call.is_none() {
            self.plan.new_call = Some(new_call);
        } else {
            self.plan.further_new_calls.push(new_call);
        }
        self
    }

    /// Requires the goal to be reached only from states in which `condition` is true. The model
    /// also gets a `sometimes` property that such a state exists, and under permanent partitions
    /// one for each partition.
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// # fn example<P: Protocol<Durable = Option<u8>>>(model: ModelOf<P>) -> ModelOf<P> {
    /// model.recovers_with(
    ///     "once one node has decided, all nodes decide",
    ///     Duration::from_secs(5),
    ///     |state| state.durable_states().all(|(_, durable)| durable.is_some()),
    ///     |suffix| {
    ///         suffix.when(|state| state.durable_states().any(|(_, durable)| durable.is_some()))
    ///     },
    /// )
    /// # }
    /// ```
    pub fn when(
        mut self,
        condition: impl Fn(&Snapshot<'_, M, G>) -> bool + Send + Sync + 'static,
    ) -> Self {
        if self.plan.when.is_some() {
            self.plan.mistake = Some("has `.when(..)` twice: join both conditions into one");
        }
        self.plan.when = Some(Condition::whole(condition));
        self
    }

    /// Declares that the goal does not read the ghost. The ghost is then not updated during the
    /// fair suffix, which is much cheaper, unless a safety property must be checked along it.
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// # fn example<P: Protocol<Durable = Option<u8>>>(model: ModelOf<P>) -> ModelOf<P> {
    /// // The goal reads only the durable states, and not `state.ghost`.
    /// model.recovers_with(
    ///     "all nodes decide",
    ///     Duration::from_secs(5),
    ///     |state| state.durable_states().all(|(_, durable)| durable.is_some()),
    ///     |suffix| suffix.without_history(),
    /// )
    /// # }
    /// ```
    pub fn without_history(mut self) -> Self {
        self.plan.has_history = false;
        self
    }

    /// Stops the clients: they make no further scripted calls during the fair suffix.
    pub fn without_calls(mut self) -> Self {
        self.plan.has_calls = false;
        self
    }

    /// Tries only the fair suffix in which the messages in flight are lost. By default, a second
    /// fair suffix is tried in which they arrive. Leaving it out is much cheaper and hardly
    /// weaker: the state after their arrival is also a reachable state, so a fair suffix starts
    /// from there anyway.
    ///
    /// This has no effect on [ordered links](crate::Network::Ordered), where the messages arrive.
    pub fn without_messages(mut self) -> Self {
        self.plan.delivers = false;
        self
    }

    /// Crashes and restarts every node first, so that the fair suffix depends only on the disks.
    /// This suits a model whose machines, to keep the search small, omit volatile state and timers
    /// that only liveness needs.
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// # fn example<P: Protocol<Volatile = bool>>(model: ModelOf<P>) -> ModelOf<P> {
    /// // The volatile state says whether the node leads.
    /// model.recovers_with(
    ///     "a leader is elected after all nodes restart",
    ///     Duration::from_secs(5),
    ///     |state| state.running().any(|(_, node)| node.volatile),
    ///     |suffix| suffix.from_durable_states().without_calls(),
    /// )
    /// # }
    /// ```
    pub fn from_durable_states(mut self) -> Self {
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
