//! Properties, the part of a state that each one reads, and the options of quiet suffixes.
//!
//! A *quiet suffix* is the run by which a progress property is checked: from a reachable state,
//! faults end, and the nodes run under one fair schedule until they reach the property's goal. The
//! *ghost* is the world's history variable. The *environment* is the part of a state outside the
//! nodes and the messages: the clients, the ghost and the remaining budget of faults.

use std::collections::BTreeMap;
use std::fmt;
use std::hash::Hash;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use quorate_machine::{Machine, NodeId, NodeSet};

use crate::reductions::permutation::Permutation;
use crate::rules::watchdog::{Code, Running};
use crate::world::action::Cut;
use crate::world::ghost::Ghost;
use crate::world::input::AnyEnvelope;
use crate::world::node::{AnyNode, NodeState};
use crate::world::rerun::Answers;
use crate::world::state::{Client, Observed, Parts, Snapshot};
use crate::world::value::{AnyValue, fingerprint};

/// The kind of a property.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Kind {
    /// Safety: true of every reachable state.
    Always,
    /// Reachability: true of some reachable state. Such a property shows that the others do not
    /// hold vacuously.
    Sometimes,
    /// Liveness that is checked state by state: from every reachable state, once all faults end,
    /// the goal is reached in time. See [`crate::world::quiet_suffix`].
    Recovers {
        /// The time, or the number of timers, within which the goal must be reached.
        within: Within,
    },
    /// Liveness of runs: on every weakly fair run, the goal is reached, and is reached again
    /// whenever it stops being true.
    ///
    /// Weak fairness means that an action which stays possible is not postponed forever. It applies
    /// to the delivery of a message that would change something, a timer that is set, a restart, a
    /// client's next call and the healing of a cut. Further faults may or may not happen.
    Eventually,
}

/// The limit within which a quiet suffix must reach its goal. A `u32` converts to `Timers`, and a
/// `Duration` converts to `Time`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Within {
    /// At most this many timers fire.
    Timers(u32),
    /// At most this much time passes, measured by the delays of the timers that fire. Each timer
    /// counts as at least 1/100,000 of the bound, so that every quiet suffix ends.
    Time(Duration),
}

impl Within {
    /// The total cost that a quiet suffix may spend: a number of timers, or a time in nanoseconds.
    pub(crate) fn budget(self) -> u64 {
        match self {
            Self::Timers(count) => count.into(),
            Self::Time(time) => nanoseconds(time),
        }
    }

    /// The cost of a timer that fires `waited` after the previous timer. The cost is never 0, so
    /// that every quiet suffix ends.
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

/// The part of a state that a condition reads. The condition needs to be evaluated only once for
/// each distinct value of that part.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[doc(hidden)]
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
#[doc(hidden)]
pub struct Pairs {
    pub of_node: Box<dyn Fn(&AnyNode) -> Vec<[AnyValue; 2]> + Send + Sync>,
    pub of_message: Box<dyn Fn(&AnyEnvelope) -> Vec<[AnyValue; 2]> + Send + Sync>,
}

/// A condition on a state.
#[derive(Clone)]
#[doc(hidden)]
pub enum Condition {
    /// A condition that reads only the clients.
    Clients(ClientCondition),
    /// No key has two values.
    OneValue(Arc<Pairs>),
    /// A condition that reads the part of the state that the [`Scope`] names.
    Of(Scope, Arc<dyn Fn(&Parts<'_>) -> bool + Send + Sync>),
}

impl Condition {
    pub fn holds(&self, parts: &Parts<'_>) -> bool {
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

    /// Evaluates the condition in a state of a quiet suffix, which does not keep the messages that
    /// were sent. A condition that needs those messages cannot be evaluated there, and counts as
    /// true.
    pub(crate) fn holds_in_quiet_suffix(&self, parts: &Parts<'_>) -> bool {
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

/// A property of a world.
#[derive(Clone)]
pub struct Property {
    /// The name, which is unique within a world. The protocol's documentation uses the same name.
    pub name: &'static str,
    /// Whether this is a property of safety, of reachability or of liveness.
    pub kind: Kind,
    /// The condition, or for [`Kind::Recovers`] and [`Kind::Eventually`] the goal.
    #[doc(hidden)]
    pub condition: Condition,
    /// The options of the quiet suffix, for [`Kind::Recovers`].
    #[doc(hidden)]
    pub plan: Plan,
    /// For [`Kind::Recovers`], one case for each lasting cut and each new call, with its own goal
    /// and plan. May be empty if the property is its own only case.
    pub(crate) cases: Vec<Property>,
}

impl Property {
    /// The cases of a [`Kind::Recovers`] property, all of which must succeed.
    #[doc(hidden)]
    pub fn quiet_suffixes(&self) -> &[Property] {
        if self.cases.is_empty() {
            std::slice::from_ref(self)
        } else {
            &self.cases
        }
    }

    /// The names of the `sometimes` properties which check that progress is ever asked for.
    pub(super) fn preconditions(&self) -> impl Iterator<Item = String> {
        let conditional = self
            .quiet_suffixes()
            .iter()
            .filter(|it| it.plan.when.is_some());
        conditional.map(|case| precondition_of(self.name, case.plan.cut.as_ref()))
    }

    /// Splits a quiet suffix that asks for several new calls into one case for each call.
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

    /// The symmetric counterparts of `case`: the [quiet suffixes](Self::quiet_suffixes) whose cut
    /// and whose called nodes result from renaming those of `case` by `permutation`.
    pub(crate) fn images_of(&self, case: &Self, permutation: &Permutation) -> Vec<&Self> {
        let is_image = |other: &&Self| {
            let cuts_match = case.plan.cut.as_ref().is_none_or(|cut| {
                permutation
                    .find_cut(other.plan.cut.as_slice(), cut)
                    .is_some()
            });
            let new_calls_match = match (&case.plan.new_call, &other.plan.new_call) {
                // Under another cut, the call may name other nodes.
                (Some(ours), Some(theirs)) => {
                    permutation.set(ours.contacts) == theirs.contacts
                        && ours.until.is_some() == theirs.until.is_some()
                        && (ours.call == theirs.call || case.plan.cut != other.plan.cut)
                }
                (None, None) => true,
                (Some(_), None) | (None, Some(_)) => false,
            };
            cuts_match && new_calls_match
        };
        self.quiet_suffixes().iter().filter(is_image).collect()
    }

    /// The cuts under which the goal must be reached:
    /// [`World::tolerates_cuts`](crate::world::World::tolerates_cuts).
    pub fn lasting_cuts(&self) -> Vec<Cut> {
        let cuts = self.cases.iter().filter_map(|case| case.plan.cut.clone());
        let mut cuts: Vec<Cut> = cuts.collect();
        cuts.dedup(); // A cut has one case for each new call.
        cuts
    }

    /// The sets of nodes whose permanent failure must not prevent the goal: see
    /// [`QuietSuffix::despite`].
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

impl fmt::Debug for Property {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} {:?}", self.kind, self.name)
    }
}

/// Given the name of a progress property, returns the name of the `sometimes` property which checks
/// that its [condition](QuietSuffix::when), under the lasting `cut` if there is one, is true in
/// some state.
pub(super) fn precondition_of(name: &str, cut: Option<&Cut>) -> String {
    match cut {
        Some(cut) => format!("some state asks that {name}, while {cut}"),
        None => format!("some state asks that {name}"),
    }
}

/// The options of a [`QuietSuffix`], without types.
#[derive(Clone)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "each is an option of its own"
)]
#[doc(hidden)]
pub struct Plan {
    pub(crate) when: Option<Condition>,
    pub(crate) failures: Vec<NodeSet>,
    /// The cut that lasts throughout the quiet suffix.
    pub(crate) cut: Option<Cut>,
    pub(crate) steadiness: Option<Steadiness>,
    pub(crate) new_call: Option<NewCall>,
    /// The new calls after the first, which [`Property::into_cases`] turns into cases of their own.
    pub(crate) further_new_calls: Vec<NewCall>,
    /// Set if the quiet suffix ends with a [rerun](crate::world::rerun) of the scripted calls.
    pub(crate) rerun: Option<Answers>,
    /// A misuse of the builder, which the validation of the world reports.
    pub(crate) mistake: Option<&'static str>,
    pub(crate) has_history: bool,
    pub(crate) has_calls: bool,
    pub delivers: bool,
    pub(crate) restarts: bool,
}

impl Plan {
    /// True if the quiet suffix requires more than that its goal is reached.
    pub(crate) fn goes_beyond_goal(&self) -> bool {
        self.new_call.is_some() || self.rerun.is_some() || self.steadiness.is_some()
    }

    /// Treats the `added` nodes as the `old` ones, wherever the plan treats all of those alike:
    /// they get the new call too, and may fail too, as many at once as before.
    pub(super) fn include(&mut self, old: NodeSet, added: NodeSet) {
        let may_fail = self.failures.iter().flat_map(|failed| failed.iter());
        if old.is_subset(may_fail.collect()) {
            // All sets of nodes would be too many, so each added node fails with its predecessors.
            let most = self.failures.iter().map(|failed| failed.len()).max();
            let all: Vec<NodeId> = old.union(added).iter().collect();
            let groups = all.windows(most.unwrap_or(1));
            let groups = groups.map(|group| group.iter().copied().collect::<NodeSet>());
            self.failures
                .extend(groups.filter(|group| !group.is_subset(old)));
        }
        // A call on record has one copy for each of the old contacts.
        if let Some(new_call) = self.new_call.as_mut().filter(|it| !it.is_recorded())
            && old.is_subset(new_call.contacts)
        {
            new_call.contacts = new_call.contacts.union(added);
        }
    }

    /// True if the quiet suffix ends with calls that the ghost does not see.
    pub(crate) fn hides_calls(&self) -> bool {
        self.new_call.as_ref().is_some_and(|it| !it.is_recorded())
    }
}

impl Default for Plan {
    fn default() -> Self {
        Self {
            when: None,
            failures: Vec::new(),
            cut: None,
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
/// [`QuietSuffix::then_keeps`].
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

/// A new call that is made once a quiet suffix has reached its goal, to test that the cluster still
/// answers. The call succeeds when a node emits an event for which `serves` is true, or when the
/// condition `until` holds.
#[derive(Clone)]
pub(crate) struct NewCall {
    pub(crate) contacts: NodeSet,
    /// The index of the call in the world's list `new_calls`.
    call: usize,
    /// Set if the ghost records the call. Each contact then gets a copy with an id of its own, and
    /// these are the indices of the copies, in the order of the contacts.
    copies: Option<Vec<usize>>,
    pub(crate) serves: Arc<dyn Fn(&AnyValue) -> bool + Send + Sync>,
    pub(crate) until: Option<Condition>,
}

impl NewCall {
    /// The index in the world's list `new_calls` of the call that `node` gets.
    pub(crate) fn at(&self, node: NodeId) -> usize {
        let place = self.contacts.iter().position(|it| it == node);
        let copy = self.copies.as_ref().zip(place);
        copy.map_or(self.call, |(copies, place)| copies[place])
    }

    /// True if the ghost records the call and its events. The call is then made at every contact,
    /// even once one has served it, because any of them may be the one whose reply is wrong.
    pub(crate) fn is_recorded(&self) -> bool {
        self.copies.is_some()
    }
}

/// The options of a [quiet suffix](crate::world::quiet_suffix), for
/// [`World::recovers_with`](crate::world::World::recovers_with).
#[must_use]
pub struct QuietSuffix<M, G> {
    pub(crate) plan: Plan,
    /// The calls that the world's quiet suffixes make after reaching their goals, without
    /// duplicates.
    pub(crate) new_calls: Vec<AnyValue>,
    pub(crate) types: PhantomData<fn(M, G)>,
}

impl<M: Machine, G: Ghost<M>> QuietSuffix<M, G> {
    /// Requires the goal to be reached even if up to `count` of `nodes` fail permanently. Those
    /// nodes crash in the state from which the quiet suffix starts, regardless of the budget of
    /// crashes, and all messages in flight are lost. On ordered links, only the messages from and
    /// to the failed nodes are lost.
    ///
    /// A second call adds alternatives: its nodes do not fail together with those of the first. The
    /// world is refused if `count` is 0 or `nodes` is empty, since no node would fail.
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// # fn example<P: Protocol<Durable = Option<u8>>>(world: WorldOf<P>) -> WorldOf<P> {
    /// // n0 coordinates and must stay up. Any two of the other four nodes may fail.
    /// world.recovers_with(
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
                 `.despite_if_any(..)` if this world is too small for that",
            );
        }
        self.despite_if_any(count, nodes)
    }

    /// As [`QuietSuffix::despite`], but asks for nothing if `count` is 0 or `nodes` is empty. This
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
    /// The period does not count towards the bound of the quiet suffix. It is finite, so choose one
    /// that is several times the longest timeout of the protocol.
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// # fn example<P>(world: WorldOf<P>) -> WorldOf<P>
    /// # where P: Protocol<Durable = u64, Volatile = bool> {
    /// // The durable state is the term, and the volatile state says whether the node leads.
    /// world.recovers_with(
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
    /// event for which `serves` is true. The quiet suffix's bound starts afresh for this call. The
    /// ghost records neither the call nor its events, so only `serves` judges the reply. To have it
    /// judged by the properties of the history, use
    /// [`World::serves_despite`](crate::world::World::serves_despite).
    ///
    /// This method and [`then_reaches`](Self::then_reaches) may be used several times. Each call is
    /// then tried in a quiet suffix of its own, so that the calls do not see each other, and all
    /// must succeed. Use that to require that each of several nodes serves.
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// # state! { enum Call { Put(u8), Get } }
    /// use quorate_checker::state::nobody_waits;
    /// use quorate_machine::protocol::{Answer, Numbered};
    ///
    /// # fn example<P: Protocol<Call = Call>>(world: WorldOf<P>) -> WorldOf<P> {
    /// // Scripted calls are numbered from 1, so this id differs from all of theirs.
    /// const NEW_CALL: CallId = 1_000;
    /// world.recovers_with(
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

    /// As [`QuietSuffix::then_serves`], but the call is made at every running node of `contacts`,
    /// and succeeds when `goal` is true of the nodes.
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// # state! { enum Call { Put(u8), Get } }
    /// use quorate_checker::state::nobody_waits;
    /// use quorate_machine::protocol::Numbered;
    ///
    /// # fn example<P: Protocol<Call = Call, Durable = u8>>(world: WorldOf<P>) -> WorldOf<P> {
    /// world.recovers_with(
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

    /// As [`QuietSuffix::then_serves`], but the ghost records the calls and their events, so that
    /// the properties of the history judge them. `call_at` makes the call for each contact, with an
    /// id that no other call has.
    pub(crate) fn then_serves_on_record(
        mut self,
        contacts: NodeSet,
        call_at: impl Fn(NodeId) -> M::Call,
        serves: impl Fn(&M::Event) -> bool + Send + Sync + 'static,
    ) -> Self {
        let copies = contacts.iter().map(|node| self.index_of(call_at(node)));
        let copies: Vec<usize> = copies.collect();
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
        let call = AnyValue::new(call);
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
        serves: Arc<dyn Fn(&AnyValue) -> bool + Send + Sync>,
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

    /// Requires progress only from states in which `condition` is true. The world also gets a
    /// `sometimes` property that such a state exists, and under lasting cuts one for each cut.
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// # fn example<P: Protocol<Durable = Option<u8>>>(world: WorldOf<P>) -> WorldOf<P> {
    /// world.recovers_with(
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
    /// quiet suffix, which is much cheaper, unless a safety property must be checked along it.
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// # fn example<P: Protocol<Durable = Option<u8>>>(world: WorldOf<P>) -> WorldOf<P> {
    /// // The goal reads only the durable states, and not `state.ghost`.
    /// world.recovers_with(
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

    /// Stops the clients: they make no further scripted calls during the quiet suffix.
    pub fn without_calls(mut self) -> Self {
        self.plan.has_calls = false;
        self
    }

    /// Tries only the quiet suffix in which the messages in flight are lost. By default, a second
    /// quiet suffix is tried in which they arrive. Leaving it out is much cheaper and hardly
    /// weaker: the state after their arrival is also a reachable state, so a quiet suffix starts
    /// from there anyway.
    ///
    /// This has no effect on [ordered links](crate::Network::Ordered), where the messages arrive.
    pub fn without_messages(mut self) -> Self {
        self.plan.delivers = false;
        self
    }

    /// Crashes and restarts every node first, so that the quiet suffix depends only on the disks.
    /// This suits a world whose machines, to keep the search small, omit volatile state and timers
    /// that only progress needs.
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// # fn example<P: Protocol<Volatile = bool>>(world: WorldOf<P>) -> WorldOf<P> {
    /// // The volatile state says whether the node leads.
    /// world.recovers_with(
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
