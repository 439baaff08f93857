//! The search engine's fast check of `recovers` properties.
//!
//! A *fair suffix* is one fair run that starts in a reachable state once faults end, and that must
//! reach a *goal* within a limit. Its *plan* (the property's options) may ask for more: that it
//! succeeds with some nodes permanently down, that the goal then stays true, or that a new call
//! then succeeds. The *history* is the part of the environment (the clients, the history variables
//! or *ghost*, and the fault budget) that a fair suffix tracks.
//!
//! [`crate::fair_suffix`] defines the schedule, and tests compare this implementation with
//! it. A fair suffix is deterministic, so its result is cached at its start and before each timer
//! fires, and most fair suffixes soon reach a point whose result is known.
//!
//! Two states have the same fair suffix if delivering their messages in flight leads to the same
//! nodes, and sends and emits the same messages and events. No time has passed at that point, so
//! the nodes determine which timers are due when. The remaining fault budget never matters.
//!
//! The less a goal reads, the more fair suffixes share a result. The history, and the state of
//! permanently failed nodes, distinguish fair suffixes only if the goal reads them. A goal is
//! evaluated when no message is in flight.
//!
//! A *new call* is a client request that is made after the goal is reached. A client's *contacts*
//! are the nodes that it may call. A `place` is the index of a node in the model.

use std::time::Duration;

use quorate_machine::{NodeId, NodeSet};
use smallvec::SmallVec;

use crate::engine::space::interner::{Barrier, NodeStatus};
use crate::engine::space::symmetry::Symmetry;
use crate::engine::space::{Origin, Space, each_part};
use crate::engine::storage::ids_and_hashes::{
    ENVELOPE, ENVIRONMENT, Input, KINDS, NODE, NONE, StateVector, VectorParts, low, mix, places,
    select, short,
};
use crate::engine::storage::memo::{Cache, pair, scale};
use crate::models::DynModel;
use crate::properties::property::{
    Condition, DynProperty, NewCall, Plan, Scope, Steadiness, Within,
};
use crate::states::state::{Client, Notice, Parts};
use crate::steps::fair_suffix::{Attempt, Attempts, DELIVERIES_MAX, Watched, arriving_in_order};
use crate::steps::rerun::Rerun;

/// The state space in which fair suffixes run. It is separate from the searched space, because
/// fair suffixes exceed the bounds of the model.
pub(crate) struct SuffixSpace<'w> {
    space: Space<'w>,
    /// Indexed by permutation, kind of part, and a part's number in the searched space: the number
    /// of the permuted part in `space`, or [`NONE`] until it is imported.
    imported: Vec<[Vec<u32>; KINDS]>,
    /// A buffer for the nodes and the environment from which a fair suffix starts.
    start: Vec<u32>,
    /// A buffer for the messages to one node.
    inbox: Vec<u32>,
    /// A buffer for the [key](Arrivals::key) of each node.
    keys: Vec<u64>,
}

/// The state from which a fair suffix starts: the searched state `vector`, with its node ids
/// renamed by `permutation`.
pub(crate) struct Start<'a, 'w> {
    pub(crate) searched: &'a Space<'w>,
    pub(crate) symmetry: &'a mut Symmetry,
    pub(crate) permutation: u32,
    pub(crate) vector: &'a StateVector,
}

impl<'a, 'w> Start<'a, 'w> {
    /// Starts from the canonical permutation of a state. Fair suffixes break ties by node id, so
    /// the result would otherwise depend on which permutation the search found first. `sorting` is
    /// the canonical permutation if the nodes and the environment alone determine it, and otherwise
    /// [`NONE`].
    #[inline]
    pub(crate) fn new(
        searched: &'a Space<'w>,
        symmetry: &'a mut Symmetry,
        vector: &'a StateVector,
        sorting: u32,
    ) -> Self {
        let permutation = match sorting {
            NONE => {
                let fingerprint = searched.fingerprint(vector);
                symmetry.canonical(searched, vector, fingerprint).1
            }
            sorting => sorting,
        };
        Self {
            searched,
            symmetry,
            permutation,
            vector,
        }
    }
}

impl<'w> SuffixSpace<'w> {
    pub(crate) fn new(model: &'w DynModel) -> Self {
        Self {
            space: Space::new(model.for_fair_suffixes()),
            imported: Vec::new(),
            start: Vec::new(),
            inbox: Vec::new(),
            keys: vec![0; model.len()],
        }
    }

    /// Applies the permutation of `start` to a part of the searched space, and returns the number
    /// of the result in `self.space`.
    #[inline]
    fn import(&mut self, start: &mut Start<'_, '_>, kind: usize, part: u32) -> u32 {
        let known = self.imported.get(start.permutation as usize);
        match known.and_then(|known| known[kind].get(part as usize)) {
            Some(&number) if number != NONE => number,
            Some(_) | None => self.first_import(start, kind, part),
        }
    }

    #[cold]
    #[inline(never)]
    fn first_import(&mut self, start: &mut Start<'_, '_>, kind: usize, part: u32) -> u32 {
        let searched = start.searched;
        let index = start.permutation;
        let hash =
            (kind == NODE).then(|| low(start.symmetry.image_of(searched, index, NODE, &[part])));
        let permutation = start.symmetry.permutation(index);
        let number = self
            .space
            .import(searched, kind, part, permutation, hash.unwrap_or(0));
        let len = self.imported.len().max(index as usize + 1);
        self.imported.resize_with(len, Default::default);
        let known = &mut self.imported[index as usize][kind];
        known.resize(searched.count(kind), NONE);
        known[part as usize] = number;
        number
    }

    /// Delivers the messages in flight to the node at index `place` of the searched state, and
    /// returns a summary of the result. Appends the steps that have an effect to `steps`.
    #[inline(never)]
    fn arrive(
        &mut self,
        start: &mut Start<'_, '_>,
        place: usize,
        plan: &Plan,
        steps: &mut Vec<u32>,
    ) -> Arrivals {
        let searched = start.searched;
        let vector = start.vector;
        let mut inbox = std::mem::take(&mut self.inbox);
        let envelopes = searched.parts(vector).envelopes;
        let count = select(
            &mut inbox,
            envelopes,
            envelopes
                .iter()
                .map(|envelope| searched.receiver(*envelope) == place),
        )
        .len();
        for envelope in &mut inbox[..count] {
            *envelope = self.import(start, ENVELOPE, *envelope);
        }
        let mut node = self.import(start, NODE, vector[place]);
        let space = &mut self.space;
        if plan.restarts
            && let Some(crash) = space.step(node, Input::Crash)
        {
            node = space.stepped(crash).after;
        }
        let first = steps.len();
        let checks_safety = !space.interner.model.liveness.kept_properties.is_empty();
        let mut hash = 0;
        if count > 0 {
            space.interner.sort(&mut inbox[..count]);
            let boot = restart(space, node);
            let mut now = boot.map_or(node, |step| space.stepped(step).after);
            for envelope in &inbox[..count] {
                if let Some(step) = space.busy_delivery(now, *envelope) {
                    let stepped = space.stepped(step);
                    if checks_safety && stepped.after != now {
                        hash = mix(hash, pair(3, stepped.after));
                    }
                    now = stepped.after;
                    if stepped.observation != NONE {
                        hash = mix(hash, pair(1, stepped.observation));
                    }
                    hash = space
                        .sent(step)
                        .iter()
                        .fold(hash, |hash, envelope| mix(hash, (*envelope).into()));
                    steps.push(step);
                }
            }
            if first < steps.len() {
                hash = boot.map_or(hash, |step| mix(hash, pair(2, step)));
                // The node is still in its first state while earlier nodes take their messages.
                if checks_safety {
                    hash = mix(hash, pair(4, node));
                }
                node = now;
            }
        }
        // With `plan.restarts`, a running node and a crashed one can lead to the same `node`, but
        // only the crash of the running one changes the history.
        let hash = mix(hash, searched.is_up(vector[place]).into());
        self.inbox = inbox;
        Arrivals {
            key: self.keys[place],
            hash: mix(mix(hash, node.into()), 0),
            steps: [short(first), short(steps.len())],
        }
    }
}

/// The steps that the messages in flight cause at one node when a fair suffix starts. Deliveries
/// without an effect are left out.
#[derive(Clone, Copy, Default)]
struct Arrivals {
    /// The fingerprint of the searched node, the messages to it and the permutation.
    key: u64,
    /// The hash of the result of the steps: the final node, what they send and emit, and the
    /// restart before them. If safety is checked, it covers the states before each step, too.
    hash: u64,
    /// The range of the steps in [`FairSuffixes::steps`].
    steps: [u32; 2],
}

/// The number of [`Arrivals`] that are kept.
const ARRIVALS: usize = 1 << 14;

/// Runs the fair suffixes towards one goal, and caches their results.
pub(crate) struct FairSuffixes<'w> {
    limit: Within,
    property: &'w DynProperty,
    /// True while the goal has been true in every fair suffix from its start, and the plan asks
    /// for nothing beyond the goal.
    pub(crate) asks_nothing: bool,
    /// The hashes of the cases known to succeed: starts, starts with failed nodes, and new calls.
    good: Cache,
    /// Maps the hash of an intermediate state of a fair suffix to the remaining cost of reaching
    /// the goal: a number of timers or of nanoseconds, depending on `limit`.
    known: Cache<u64, 4>,
    /// Whether the goal is reached, by the hash of the nodes and the history.
    reached: Cache<bool, 7>,
    /// Maps the hash of the nodes and the history to the hash of the value that must stay the same
    /// after the goal is reached.
    values: Cache<u64, 4>,
    schedule: Schedule<'w>,
    /// The intermediate states of the current fair suffix: the cost up to each state, and its
    /// hash.
    path: Vec<(u64, u64)>,
    /// A direct-mapped cache of recent `Arrivals`, whose steps are stored in `steps`.
    arrivals: Vec<Arrivals>,
    steps: Vec<u32>,
    /// For each node of the current start, the range of its arrivals in `steps`.
    bounds: Vec<[u32; 2]>,
    /// The sets of nodes whose permanent failure is tried from the current start. Such a failure
    /// loses all messages in flight, so this is empty if any of those messages has an effect.
    failures: &'w [NodeSet],
}

/// The part of the environment that the goal looks at.
#[derive(Clone, Copy, PartialEq, Eq)]
enum History {
    /// Only the state of the clients, as its interned number. The clients are tracked even if the
    /// goal ignores them, because they make calls.
    Clients(u32),
    /// The whole environment, with its remaining fault budget removed.
    Environment(u32),
    /// Only whether the new call has succeeded.
    NewCall { is_served: bool },
    /// Only the progress of the client that makes the scripted calls again.
    Rerun(Rerun),
}

impl History {
    /// A word for hashes.
    fn word(self) -> u64 {
        match self {
            Self::Clients(number) | Self::Environment(number) => pair(0, number),
            Self::NewCall { is_served } => pair(1, is_served.into()),
            Self::Rerun(rerun) => pair(2, rerun.word()),
        }
    }

    /// True once the goal has been reached, and a new client has taken over.
    fn is_of_new_client(self) -> bool {
        matches!(self, Self::NewCall { .. } | Self::Rerun(_))
    }
}

/// The safety properties that a fair suffix must keep, by the part of the state that they read.
#[derive(Default)]
struct Safety<'w> {
    of_nodes: Vec<&'w Condition>,
    of_history: Vec<&'w Condition>,
    of_both: Vec<&'w Condition>,
    /// The hashes of the parts that are known to keep their properties.
    safe: Cache,
}

impl<'w> Safety<'w> {
    fn new(kept: &'w [DynProperty]) -> Option<Box<Self>> {
        let mut safety = Self::default();
        for DynProperty { condition, .. } in kept {
            let group = match condition {
                _ if condition.is_of_nodes() => &mut safety.of_nodes,
                Condition::Clients(_) | Condition::Of(Scope::Observed, _) => &mut safety.of_history,
                Condition::OneValue(_) | Condition::Of(..) => &mut safety.of_both,
            };
            group.push(condition);
        }
        (!kept.is_empty()).then(|| Box::new(safety))
    }
}

/// The state of a fair suffix in progress.
#[expect(
    clippy::struct_excessive_bools,
    reason = "the flags are independent of each other"
)]
struct Schedule<'w> {
    plan: &'w Plan,
    has_history: bool,
    safety: Option<Box<Safety<'w>>>,
    /// True once the model's assumption has been broken, even if it holds again by now.
    is_beyond_assumption: bool,
    /// The partition that stays in effect throughout the fair suffix, if any.
    barrier: Option<Barrier>,
    nodes: Vec<u32>,
    history: History,
    /// Once a new client has taken over, the environment, if its ghost records that client's calls.
    recorded: Option<u32>,
    /// The number of nodes that have received the new call, and have not answered it.
    unanswered: usize,
    /// The messages in flight, in the order of sending.
    in_flight: Vec<u32>,
    /// The number of messages at the front of `in_flight` that have arrived.
    delivered: usize,
    /// The number of messages at the front of `in_flight` that can be disconnect notifications,
    /// because they are older than the fair suffix.
    inherited: usize,
    /// The timers that are set, in no particular order.
    due: Vec<DueTimer>,
    failed: bool,
    /// The bit set of the nodes that are permanently down.
    down: u64,
    /// True once a goal has read more than the running nodes.
    sees_down: bool,
    attempts: Attempts,
}

/// A timer that is set during a fair suffix.
#[derive(Clone, Copy, PartialEq, Eq)]
struct DueTimer {
    /// The nanoseconds until the timer fires.
    left: u64,
    /// The index of the node that has set the timer.
    place: u32,
    /// The interned number of the timer.
    timer: u32,
}

const WAITING: History = History::NewCall { is_served: false };

impl<'w> FairSuffixes<'w> {
    pub(crate) fn new(limit: Within, property: &'w DynProperty, model: &'w DynModel) -> Self {
        let kept = &model.for_fair_suffixes().liveness.kept_properties;
        let partition = property.plan.partition.as_ref();
        let schedule = Schedule {
            plan: &property.plan,
            barrier: partition.map(|partition| Barrier::new(partition, model.len())),
            has_history: model.for_fair_suffixes().tracks_history(&property.plan),
            is_beyond_assumption: false,
            safety: Safety::new(kept),
            nodes: Vec::new(),
            history: WAITING,
            recorded: None,
            unanswered: 0,
            in_flight: Vec::new(),
            delivered: 0,
            inherited: 0,
            due: Vec::new(),
            failed: false,
            down: 0,
            sees_down: false,
            attempts: Attempts::default(),
        };
        let plan = &property.plan;
        Self {
            limit,
            property,
            asks_nothing: !plan.goes_beyond_goal(),
            good: Cache::default(),
            known: Cache::default(),
            reached: Cache::default(),
            values: Cache::default(),
            schedule,
            path: Vec::new(),
            arrivals: Vec::new(),
            steps: Vec::new(),
            bounds: Vec::new(),
            failures: &[],
        }
    }

    pub(crate) fn plan(&self) -> &'w Plan {
        &self.property.plan
    }

    /// True if the fair suffix that delivers the messages of `start` succeeds. If no message has
    /// an effect, the fair suffix must also succeed under each set of failures in the plan.
    pub(crate) fn succeed(
        &mut self,
        suffix_space: &mut SuffixSpace<'_>,
        start: &mut Start<'_, '_>,
    ) -> bool {
        let hash = self.prepare(suffix_space, start);
        hash.is_some_and(|hash| self.remembering(hash, |this| this.run(suffix_space, start)))
    }

    /// True if all fair suffixes from `start` succeed, on a network with ordered links. There the
    /// messages in flight always arrive, so states that differ only in their messages cannot share
    /// a result.
    #[inline(never)]
    pub(crate) fn succeed_in_order(
        &mut self,
        suffix_space: &mut SuffixSpace<'_>,
        start: &mut Start<'_, '_>,
    ) -> bool {
        let count = start.searched.node_count;
        if start.searched.has_failed(start.vector[count]) {
            return false;
        }
        let mut image: SmallVec<u32, 32> = each_part(count, start.vector)
            .map(|(kind, part)| suffix_space.import(start, kind, part))
            .collect();
        let space = &mut suffix_space.space;
        // Importing has renamed the nodes, but left them at their old indices.
        image[..count].sort_unstable_by_key(|node| space.interner.place(*node));
        space.interner.sort(&mut image[count + 1..]);
        let plan = self.plan();
        let nodes = (0..).map(NodeId).zip(&image[..count]);
        let running: NodeSet = nodes
            .filter(|(_, node)| space.is_up(**node))
            .map(|(id, _)| id)
            .collect();
        self.path.clear();
        let stopped = stopped(space, &image[..count]);
        let failures = plan.failures.iter();
        let failures = failures.filter(|failed| stopped.is_subset(**failed));
        [NodeSet::EMPTY].iter().chain(failures).all(|failed| {
            self.schedule.reset(space, &image);
            self.schedule.crash(space, *failed);
            self.schedule.begin(space, *failed);
            let interner = &mut space.interner;
            let in_flight = image[count + 1..]
                .iter()
                .map(|envelope| interner.envelope_content(*envelope));
            let arriving = arriving_in_order(interner.model, plan, *failed, running, in_flight)
                .into_iter()
                .filter_map(|envelope| interner.number_envelope(envelope));
            let arriving: SmallVec<u32, 32> = arriving.collect();
            space.register(Origin::Initial);
            // These messages are older than those that the restarted nodes have just sent.
            self.schedule.inherited = arriving.len();
            self.schedule.in_flight.splice(..0, arriving);
            self.follow(space)
        })
    }

    /// True if a start with this hash is remembered to succeed.
    #[inline]
    pub(crate) fn is_good(&self, hash: u64) -> bool {
        self.good.get(hash).is_some()
    }

    /// Delivers the messages in flight in `start`, and returns the hash under which the fair
    /// suffix's result is cached. Returns `None` if a machine has already failed in `start`, so
    /// that no fair suffix can succeed.
    #[inline]
    pub(crate) fn prepare(
        &mut self,
        suffix_space: &mut SuffixSpace<'_>,
        start: &mut Start<'_, '_>,
    ) -> Option<u64> {
        let searched = start.searched;
        let plan = &self.property.plan;
        let VectorParts {
            nodes,
            environment,
            envelopes,
        } = searched.parts(start.vector);
        if searched.has_failed(environment) {
            return None;
        }
        let environment = suffix_space.import(start, ENVIRONMENT, environment);
        let history = if self.schedule.has_history {
            environment
        } else {
            suffix_space.space.clients_of(environment)
        };
        let keys = &mut suffix_space.keys[..nodes.len()];
        for (key, node) in keys.iter_mut().zip(nodes) {
            *key = mix(
                low(searched.nodes.fingerprint(*node)),
                start.permutation.into(),
            );
        }
        for envelope in envelopes {
            let key = &mut keys[searched.receiver(*envelope)];
            *key = key.wrapping_add(low(searched.envelopes.get(*envelope).fingerprint));
        }
        let room = (searched.count(NODE) * 8).next_power_of_two().min(ARRIVALS);
        if self.arrivals.len() < room || ARRIVALS * 8 < self.steps.len() {
            // The entries point into `steps`, so both must be cleared together.
            self.arrivals = vec![Arrivals::default(); room];
            self.steps.clear();
        }
        self.bounds.resize(nodes.len(), [0; 2]);
        let mut hash = 0;
        let mut has_no_arrivals = true;
        for (place, bounds) in self.bounds.iter_mut().enumerate() {
            let key = suffix_space.keys[place];
            let arrivals = &mut self.arrivals[scale(key, room)];
            if arrivals.key != key {
                *arrivals = suffix_space.arrive(start, place, plan, &mut self.steps);
            }
            // `place` is an index before the permutation. A sum ignores that order, and loses
            // nothing, because each hash includes a node's number, which implies its new index.
            hash = arrivals.hash.wrapping_add(hash);
            *bounds = arrivals.steps;
            has_no_arrivals &= bounds[0] == bounds[1];
        }
        self.failures = if has_no_arrivals { &plan.failures } else { &[] };
        let hash = mix(hash, pair(short(self.failures.len()), history));
        self.good.prefetch(hash);
        Some(hash)
    }

    /// Runs the fair suffixes from `start`, which must be the one last passed to
    /// [`Self::prepare`]. Returns true if all of them succeed.
    #[inline(never)]
    fn run(&mut self, suffix_space: &mut SuffixSpace<'_>, start: &mut Start<'_, '_>) -> bool {
        let count = start.searched.node_count;
        suffix_space.start.resize(count + 1, 0);
        suffix_space.start[count] = suffix_space.import(start, ENVIRONMENT, start.vector[count]);
        let mut arrivals: SmallVec<_, 8> = std::iter::repeat_n(0..0, count).collect();
        for (place, [first, end]) in self.bounds.iter().enumerate() {
            let node = suffix_space.import(start, NODE, start.vector[place]);
            let place = suffix_space.space.interner.place(node);
            suffix_space.start[place] = node;
            arrivals[place] = *first as usize..*end as usize;
        }
        let SuffixSpace { space, start, .. } = suffix_space;
        let failures = self.failures;
        self.schedule.reset(space, start);
        let stopped = stopped(space, &self.schedule.nodes);
        // Most fair suffixes with failed nodes are already cached. Prefetching their entries now
        // overlaps the cache misses.
        let hashes = failures
            .iter()
            .map(|failed| self.schedule.hash_without(space, *failed));
        let hashes: SmallVec<_, 16> = hashes.inspect(|hash| self.good.prefetch(*hash)).collect();
        self.schedule.begin(space, NodeSet::EMPTY);
        // Messages are sorted by receiver first, and replies queue behind all of them. So applying
        // the arrivals node by node gives the order of the reference schedule.
        for step in arrivals.iter().flat_map(|range| &self.steps[range.clone()]) {
            self.schedule.apply(space, *step);
        }
        self.path.clear();
        self.follow(space)
            && failures.iter().zip(hashes).all(|(failed, hash)| {
                !stopped.is_subset(*failed)
                    || self.remembering(hash, |this| {
                        this.schedule.reset(space, start);
                        this.schedule.crash(space, *failed);
                        this.schedule.begin(space, *failed);
                        this.follow(space)
                    })
            })
    }

    /// Returns true if the case with this hash is known to succeed, or if `is_good` returns true.
    /// Only successes are cached.
    fn remembering(&mut self, hash: u64, is_good: impl FnOnce(&mut Self) -> bool) -> bool {
        self.is_good(hash) || is_good(self).then(|| self.good.insert(hash, ())).is_some()
    }

    /// Runs the schedule from its current state. Returns true if it reaches the goal within the
    /// limit and, where the plan asks for it, the goal stays true and the new call succeeds.
    fn follow(&mut self, space: &mut Space<'_>) -> bool {
        // `serves` calls this function again. The entries before `first` belong to the outer call.
        let first = self.path.len();
        let budget = self.limit.budget();
        let mut spent = 0;
        // The loop evaluates the goal only after all messages have arrived, which may be what
        // makes it true.
        self.asks_nothing = self.asks_nothing && self.is_reached(space, self.schedule.hash());
        let total = loop {
            let schedule = &mut self.schedule;
            if budget < spent || !schedule.settle(space) {
                return false;
            }
            let refused = schedule.attempts.refused(schedule.callers(space));
            let state = schedule.hash();
            let timers = schedule
                .due
                .iter()
                .map(|due| mix(mix(0, due.left), pair(due.place, due.timer)));
            // `due` is in no particular order, so its hashes are summed. They include the time that
            // is left, not the time of firing, so fair suffixes that get here at different times
            // match.
            let mut hash = mix(state, timers.fold(0, u64::wrapping_add));
            for Attempt { client, call, node } in &refused {
                hash = mix(mix(hash, pair(short(*client), *call)), node.0);
            }
            self.reached.prefetch(state);
            if let Some(rest) = self.known.get(hash) {
                break spent.saturating_add(rest);
            }
            self.path.push((spent, hash));
            if refused.is_empty() && self.is_reached(space, state) {
                if self.schedule.history.is_of_new_client() {
                    if !self.awaits_late_replies(space) {
                        return false;
                    }
                    break spent;
                }
                if let Some(steadiness) = &self.plan().steadiness {
                    match self.watch(space, steadiness) {
                        Watched::Steady => {}
                        Watched::Changed { cost } => {
                            spent = spent.saturating_add(cost);
                            continue;
                        }
                        Watched::Failed => return false,
                    }
                }
                if let Some(new_call) = &self.plan().new_call
                    && !self.serves(space, new_call)
                {
                    return false;
                }
                if self.plan().rerun.is_some() && !self.reruns(space) {
                    return false;
                }
                break spent;
            }
            self.asks_nothing = false;
            let Some(waited) = self.schedule.fire(space) else {
                return false;
            };
            spent += self.limit.cost(Duration::from_nanos(waited));
        };
        // The cache holds costs instead of verdicts, because another fair suffix may reach the
        // same state with a different part of its budget spent.
        for (spent, hash) in self.path.drain(first..) {
            self.known.insert(hash, total - spent);
        }
        total <= budget
    }

    /// Runs on after the first reply to a recorded call, until all its contacts have answered or
    /// the limit has passed once more. Returns false if safety is violated meanwhile.
    fn awaits_late_replies(&mut self, space: &mut Space<'_>) -> bool {
        let is_recorded = self
            .plan()
            .new_call
            .as_ref()
            .is_some_and(NewCall::is_recorded);
        let mut spent = 0;
        while is_recorded && spent < self.limit.budget() && self.schedule.unanswered > 0 {
            let Some(waited) = self.schedule.fire(space) else {
                break;
            };
            spent += self.limit.cost(Duration::from_nanos(waited));
            if !self.schedule.settle(space) {
                return false;
            }
        }
        true
    }

    /// True if the goal holds now. `state` is the [hash](Schedule::hash) of the schedule.
    #[inline]
    fn is_reached(&mut self, space: &Space<'_>, state: u64) -> bool {
        self.reached.get(state).unwrap_or_else(|| {
            let holds = self.schedule.reaches(space, &self.property.condition);
            self.reached.insert(state, holds)
        })
    }

    /// Keeps running after the goal is reached, to check that throughout `steadiness.period` the
    /// goal stays true and `steadiness.value` does not change.
    fn watch(&mut self, space: &mut Space<'_>, steadiness: &Steadiness) -> Watched {
        let first = self.value(space, steadiness);
        let mut kept = 0;
        let mut cost = 0;
        while kept < steadiness.period.budget() {
            let Some(waited) = self.schedule.fire(space).map(Duration::from_nanos) else {
                break;
            };
            kept += steadiness.period.cost(waited);
            cost += self.limit.cost(waited);
            if !self.schedule.settle(space) {
                return Watched::Failed;
            }
            let refused = self.schedule.attempts.refused(self.schedule.callers(space));
            if !refused.is_empty()
                || !self.is_reached(space, self.schedule.hash())
                || self.value(space, steadiness) != first
            {
                return Watched::Changed { cost };
            }
        }
        Watched::Steady
    }

    fn value(&mut self, space: &Space<'_>, steadiness: &Steadiness) -> u64 {
        let state = self.schedule.hash();
        self.values.get(state).unwrap_or_else(|| {
            let value = self.schedule.look(space, |parts| steadiness.value(parts));
            self.values.insert(state, value)
        })
    }

    /// Makes the scripted calls again. Returns true if each gets a reply within the limit.
    fn reruns(&mut self, space: &mut Space<'_>) -> bool {
        self.schedule.hand_over(History::Rerun(Rerun::default()));
        self.remembering(self.schedule.hash(), |this| {
            this.schedule.begin(space, NodeSet::first(space.node_count));
            this.follow(space)
        })
    }

    /// Makes the new call at each of its contacts in turn. Returns true if the call succeeds
    /// within the limit.
    fn serves(&mut self, space: &mut Space<'_>, new_call: &NewCall) -> bool {
        self.schedule.hand_over(WAITING);
        // The key needs no timers, because `begin` starts them all afresh.
        self.remembering(self.schedule.hash(), |this| {
            let schedule = &mut this.schedule;
            // Naming all nodes crashes none. It only keeps those that are down from restarting.
            schedule.begin(space, NodeSet::first(schedule.nodes.len()));
            for place in places(new_call.contacts, space.node_count) {
                let is_wanted = schedule.history == WAITING || new_call.is_recorded();
                if is_wanted && space.is_up(schedule.nodes[place]) {
                    schedule.unanswered += 1;
                    schedule.new_call(space, place, space.new_call_number(new_call, place));
                    if !schedule.settle(space) {
                        return false;
                    }
                }
            }
            this.follow(space)
        })
    }
}

/// The step in which a node restarts, if it is down and its crash is not permanent.
fn restart(space: &mut Space<'_>, node: u32) -> Option<u32> {
    match space.nodes.get(node).status {
        NodeStatus::Down(_) if !space.interner.model.faults.is_crash_stop => {
            space.step(node, Input::Boot(0))
        }
        NodeStatus::Down(_) | NodeStatus::Up(_) | NodeStatus::Byzantine => None,
    }
}

/// Those of `nodes` that have crashed permanently. They count among the failures that the protocol
/// tolerates, so a set of failures is tried only if it includes them.
fn stopped(space: &Space<'_>, nodes: &[u32]) -> NodeSet {
    if !space.interner.model.faults.is_crash_stop {
        return NodeSet::EMPTY;
    }
    (0..)
        .map(NodeId)
        .zip(nodes)
        .filter(|(_, node)| matches!(space.nodes.get(**node).status, NodeStatus::Down(_)))
        .map(|(id, _)| id)
        .collect()
}

impl Schedule<'_> {
    /// Starts a new fair suffix from the nodes and the history of `start`.
    fn reset(&mut self, space: &mut Space<'_>, start: &StateVector) {
        let VectorParts {
            nodes, environment, ..
        } = space.parts(start);
        nodes.clone_into(&mut self.nodes);
        self.down = 0;
        self.recorded = None;
        self.is_beyond_assumption = false;
        self.history = if self.has_history {
            History::Environment(environment)
        } else {
            History::Clients(space.clients_of(environment))
        };
        if self.plan.restarts {
            self.crash(space, NodeSet::first(nodes.len()));
        }
    }

    /// Ends the scripted calls, and lets a new client take over, whose progress is `client`.
    fn hand_over(&mut self, client: History) {
        self.recorded = self.environment().filter(|_| !self.plan.hides_calls());
        self.history = client;
        self.unanswered = 0;
    }

    /// The environment, if its ghost has seen all calls and events so far.
    fn environment(&self) -> Option<u32> {
        match self.history {
            History::Environment(environment) => Some(environment),
            History::Clients(_) | History::NewCall { .. } | History::Rerun(_) => self.recorded,
        }
    }

    /// Lets the new client make the call with this number.
    fn new_call(&mut self, space: &mut Space<'_>, place: usize, call: u32) {
        self.recorded = self
            .recorded
            .map(|recorded| space.after_new_call(recorded, call, place));
        self.step(space, place, Input::Call(call));
        self.test_assumption(space);
    }

    /// Crashes the `failing` nodes that are running.
    fn crash(&mut self, space: &mut Space<'_>, failing: NodeSet) {
        for place in places(failing, space.node_count) {
            let Some(crash) = space.step(self.nodes[place], Input::Crash) else {
                continue;
            };
            self.nodes[place] = space.stepped(crash).after;
            match &mut self.history {
                History::Clients(clients) => *clients = space.clients_after_crash(*clients, place),
                History::Environment(environment) => {
                    *environment = space.after_failure(*environment, place);
                }
                History::NewCall { .. } | History::Rerun(_) => {}
            }
        }
    }

    /// Starts all timers, and restarts the nodes that are down, except those in `stay_down`.
    fn begin(&mut self, space: &mut Space<'_>, stay_down: NodeSet) {
        self.in_flight.clear();
        self.delivered = 0;
        self.inherited = 0;
        self.due.clear();
        self.failed = false;
        self.attempts = Attempts::default();
        self.test_assumption(space);
        for place in 0..self.nodes.len() {
            for timer in space.timers(self.nodes[place]) {
                self.due.push(DueTimer {
                    left: space.interner.delay(place, timer.number),
                    place: short(place),
                    timer: timer.number,
                });
            }
            if !stay_down.contains(NodeId(place as u64))
                && let Some(step) = restart(space, self.nodes[place])
            {
                self.apply(space, step);
            }
            self.down |= u64::from(
                stay_down.contains(NodeId(place as u64)) && !space.is_up(self.nodes[place]),
            ) << place;
        }
    }

    /// The clients, or an empty slice if they make no calls in this phase of the fair suffix.
    fn callers<'s>(&self, space: &'s Space<'_>) -> &'s [Client] {
        match self.history {
            History::Clients(clients) if self.plan.has_calls => space.clients(clients),
            History::Environment(environment) if self.plan.has_calls => {
                space.clients(space.clients_of(environment))
            }
            History::Clients(_)
            | History::Environment(_)
            | History::NewCall { .. }
            | History::Rerun(_) => &[],
        }
    }

    fn reaches(&mut self, space: &Space<'_>, goal: &Condition) -> bool {
        let new_call = self.plan.new_call.as_ref();
        let until = new_call.and_then(|new_call| new_call.until.as_ref());
        let goal = match (self.history, until) {
            (History::Clients(_) | History::Environment(_), _) => goal,
            (WAITING, Some(until)) => until,
            (History::NewCall { is_served }, _) => return is_served,
            (History::Rerun(rerun), _) => {
                return rerun.is_done(space.interner.model, self.running(space));
            }
        };
        self.look(space, |parts| goal.holds(parts))
    }

    /// Evaluates a user's `function` on the nodes and the history, and records in `sees_down`
    /// whether it may have read nodes that are down.
    fn look<T>(&mut self, space: &Space<'_>, function: impl FnOnce(&Parts<'_>) -> T) -> T {
        let interner = &space.interner;
        let environment = match (self.environment(), self.history) {
            (Some(environment), _) => interner.environment_content(environment),
            (None, History::Clients(clients)) => &interner.without_history(space.clients(clients)),
            (None, _) => &interner.without_history(&[]),
        };
        let parts = Parts::new(interner.node_contents(&self.nodes), [], environment);
        let result = function(&parts);
        self.sees_down |= parts.were_all_read.get();
        result
    }

    /// Hashes the history, the nodes, and whether safety is still checked. Permanently failed nodes
    /// are left out until a goal reads them. From then on they are included, so results cached
    /// without them no longer match.
    fn hash(&self) -> u64 {
        // The highest bit of the history's word is never set.
        let seed = self.history.word() | u64::from(self.is_beyond_assumption) << 63;
        let hash = self.hash_nodes(seed);
        self.recorded
            .map_or(hash, |recorded| mix(hash, recorded.into()))
    }

    fn hash_nodes(&self, seed: u64) -> u64 {
        let hidden = if self.sees_down { 0 } else { self.down };
        let nodes = self.nodes.iter().enumerate().map(|(place, node)| {
            if hidden >> place & 1 == 0 {
                *node
            } else {
                NONE
            }
        });
        nodes.fold(mix(0, seed), |hash, node| mix(hash, node.into()))
    }

    /// Hashes the current nodes and history as a cache key for the fair suffix in which the
    /// `failing` nodes are permanently down. The states of those nodes are left out until a goal
    /// reads them. If a goal first reads failed nodes during this very fair suffix, the result is
    /// cached under a hash that is never computed again, so it cannot be reused wrongly.
    fn hash_without(&self, space: &Space<'_>, failing: NodeSet) -> u64 {
        let words = (0..).zip(&self.nodes).map(|(id, node)| {
            match (failing.contains(NodeId(id)), self.sees_down) {
                (false, _) => pair(0, *node),
                (true, true) => pair(1, *node),
                (true, false) => pair(2, space.is_up(*node).into()),
            }
        });
        words.fold(mix(mix(0, 1), self.history.word()), mix)
    }

    /// Gives `input` to the node at `place`. Does nothing if the node cannot take that input.
    fn step(&mut self, space: &mut Space<'_>, place: usize, input: Input) {
        if let Some(step) = space.step(self.nodes[place], input) {
            self.apply(space, step);
        }
    }

    /// Applies a step. All its messages are sent, even those that were sent before.
    fn apply(&mut self, space: &mut Space<'_>, step: u32) {
        let stepped = *space.stepped(step);
        let place = stepped.place as usize;
        let moves = std::mem::replace(&mut self.nodes[place], stepped.after) != stepped.after;
        let observation = stepped.observation;
        if observation != NONE {
            self.failed |= space.interner.is_failure(observation);
            self.recorded = self
                .recorded
                .map(|recorded| space.after_observation(recorded, observation));
            match &mut self.history {
                History::Clients(clients) => {
                    *clients = space.clients_after_observation(*clients, observation);
                }
                History::Environment(environment) => {
                    *environment = space.after_observation(*environment, observation);
                }
                History::NewCall { is_served } => {
                    let mut events = space.interner.events(observation).iter();
                    let new_call = self.plan.new_call.as_ref();
                    *is_served |= new_call.is_some_and(|new_call| events.any(&*new_call.serves));
                    let events = space.interner.events(observation).iter();
                    let answers =
                        events.filter(|event| space.interner.model.answers_new_call(event));
                    self.unanswered = self.unanswered.saturating_sub(answers.count());
                }
                History::Rerun(rerun) => {
                    let events = space.interner.events(observation).iter();
                    let answers = events.filter_map(|event| self.plan.rerun.as_ref()?(event));
                    answers.for_each(|is_reply| rerun.on_answer(is_reply));
                }
            }
        }
        self.test_assumption(space);
        if (moves || observation != NONE)
            && !self.failed
            && !self.is_beyond_assumption
            && let Some(mut safety) = self.safety.take()
        {
            self.failed = !self.is_safe(space, &mut safety);
            self.safety = Some(safety);
        }
        let [sent, set, ended] = space.effects(step);
        match &self.barrier {
            _ if space.rules.notice.is_some() => self.send_on_connections(space, sent),
            None => self.in_flight.extend_from_slice(sent),
            Some(barrier) => {
                let passes = |envelope: &&u32| !barrier.blocks(place, space.receiver(**envelope));
                self.in_flight.extend(sent.iter().filter(passes));
            }
        }
        for timer in set.iter().chain(ended) {
            if let Some(at) = self
                .due
                .iter()
                .position(|due| due.place as usize == place && due.timer == *timer)
            {
                self.due.swap_remove(at);
            }
        }
        for timer in set {
            self.due.push(DueTimer {
                left: space.interner.delay(place, *timer),
                place: short(place),
                timer: *timer,
            });
        }
    }

    /// Notes whether the present state breaks the model's assumption. A call that the ghost does
    /// not see counts as breaking it, since the ghost cannot tell.
    #[inline]
    fn test_assumption(&mut self, space: &Space<'_>) {
        let interner = &space.interner;
        if let Some(assumption) = &interner.model.liveness.assumption {
            let is_kept =
                |environment| (assumption.holds)(&interner.environment_content(environment).ghost);
            self.is_beyond_assumption |= !self.environment().is_some_and(is_kept);
        }
    }

    /// True if the present state keeps the safety properties.
    fn is_safe(&mut self, space: &Space<'_>, safety: &mut Safety<'_>) -> bool {
        let groups = [&safety.of_nodes, &safety.of_history, &safety.of_both];
        // The history is tracked whenever a property needs it, except during calls that the ghost
        // does not see.
        let environment = self.environment();
        let count = if environment.is_some() { 3 } else { 1 };
        for (index, group) in groups.into_iter().enumerate().take(count) {
            let key = match index {
                _ if group.is_empty() => continue,
                0 => self.hash_nodes(u64::MAX),
                // No history has this seed as its word. With such a seed, the key could equal
                // that of the last group in a model of one node.
                1 => mix(mix(0, u64::MAX - 1), environment.unwrap_or(NONE).into()),
                _ => self.hash(),
            };
            if safety.safe.get(key).is_none() {
                if !self.look(space, |parts| {
                    group
                        .iter()
                        .all(|property| property.holds_in_fair_suffix(parts))
                }) {
                    return false;
                }
                safety.safe.insert(key, ());
            }
        }
        true
    }

    fn running(&self, space: &Space<'_>) -> NodeSet {
        let running = (0..self.nodes.len()).filter(|at| space.is_up(self.nodes[*at]));
        running.map(|at| NodeId(at as u64)).collect()
    }

    /// Queues the messages that no partition blocks, except those whose sender has yet to notice
    /// that the connection has broken.
    #[cold]
    fn send_on_connections(&mut self, space: &Space<'_>, sent: &[u32]) {
        for &envelope in sent {
            let (from, to) = space.ends(envelope);
            let is_pending = |envelope: &u32| {
                space.envelopes.get(*envelope).notice == Some(Notice::Queued)
                    && space.ends(*envelope) == (to, from)
            };
            let is_partitioned = self
                .barrier
                .as_ref()
                .is_some_and(|barrier| barrier.blocks(from, to));
            let inherited = &self.in_flight[self.delivered.min(self.inherited)..self.inherited];
            if !is_partitioned && !inherited.iter().any(is_pending) {
                self.in_flight.push(envelope);
            }
        }
    }

    /// Delivers messages and makes calls until none is left. Returns false if a machine fails, or
    /// if that takes more than `DELIVERIES_MAX` steps.
    fn settle(&mut self, space: &mut Space<'_>) -> bool {
        for _ in 0..DELIVERIES_MAX {
            if self.failed {
                return false;
            }
            if let Some(&envelope) = self.in_flight.get(self.delivered) {
                self.delivered += 1;
                let to = space.receiver(envelope);
                if let Some(step) = space.busy_delivery(self.nodes[to], envelope) {
                    self.apply(space, step);
                }
            } else if !self.plan.has_calls || self.call(space).is_none() {
                self.in_flight.clear();
                self.delivered = 0;
                self.inherited = 0;
                return true;
            }
        }
        false
    }

    /// Makes the next call of the first idle client that has a running contact.
    fn call(&mut self, space: &mut Space<'_>) -> Option<()> {
        let clients = match self.history {
            History::Clients(clients) => clients,
            History::Environment(environment) => space.clients_of(environment),
            History::NewCall { .. } => return None,
            History::Rerun(mut rerun) => {
                let (call, node) = rerun.call(space.interner.model, self.running(space))?;
                self.history = History::Rerun(rerun);
                self.new_call(
                    space,
                    usize::try_from(node.0).ok()?,
                    space.rerun_number(call),
                );
                return Some(());
            }
        };
        let mut idle = space
            .clients(clients)
            .iter()
            .enumerate()
            .filter(|(client, at)| at.waiting.is_none() && at.next < space.rules.scripts[*client]);
        struct NextCall {
            client: usize,
            call: u32,
            place: usize,
        }
        let NextCall {
            client,
            call,
            place,
        } = idle.find_map(|(client, at)| {
            let contacts = places(space.rules.contacts[client], space.node_count)
                .filter(|place| space.is_up(self.nodes[*place]))
                .map(|at| NodeId(at as u64));
            let node = self.attempts.choose(client, *at, contacts.collect())?;
            Some(NextCall {
                client,
                call: space.call_number(client, *at),
                place: usize::try_from(node.0).ok()?,
            })
        })?;
        self.history = if let History::Environment(environment) = self.history {
            History::Environment(
                space.after_action(environment, Space::action(Some(short(client)), place)),
            )
        } else {
            History::Clients(space.clients_after_call(clients, client, place))
        };
        self.step(space, place, Input::Call(call));
        // A call changes the ghost even if the node does nothing.
        self.test_assumption(space);
        Some(())
    }

    /// Fires the timer that is due first, and returns the nanoseconds until then. Ties go to the
    /// first node and timer.
    fn fire(&mut self, space: &mut Space<'_>) -> Option<u64> {
        let (waited, place) = self.due.iter().map(|due| (due.left, due.place)).min()?;
        // Ties follow the node's own list, which is sorted by content. Interned numbers depend on
        // the order of the search, so they must not decide.
        let mut timers = (0..).zip(space.timers(self.nodes[place as usize]));
        let (at, index) = timers.find_map(|(at, timer)| {
            let wanted = DueTimer {
                left: waited,
                place,
                timer: timer.number,
            };
            Some((at, self.due.iter().position(|due| *due == wanted)?))
        })?;
        self.due.swap_remove(index);
        self.due.iter_mut().for_each(|due| due.left -= waited);
        if self.plan.has_calls {
            self.attempts.on_timer(self.callers(space));
        }
        if let History::Rerun(rerun) = &mut self.history {
            rerun.on_timer();
        }
        self.step(space, place as usize, Input::Timer(at));
        Some(waited)
    }
}
