//! The depth-first search for a valid order. It can be paused, and does not recurse.
//!
//! Wing & Gong, *Testing and verifying concurrent objects*, JPDC 17, 1993: take any operation that
//! no remaining one precedes, compare its reply with that of the specification, continue, and
//! backtrack. Lowe, *Testing for linearizability*, Concurrency and Computation 29(4), 2017:
//! remember the nodes that failed, and take operations just in time. Whole nodes are compared, so
//! no hash collision can change a verdict.
//!
//! A *node* of the search is a state of the object, with the set of operations *taken* (put into
//! the order) so far. An *item* is an operation with a *deadline* by which it must take effect. It
//! is *pending* if it has no deadline, because its outcome is unknown. The remaining item with the
//! earliest deadline is *due*, and the remaining items with a deadline that were called by that
//! time are *open*. An *observer* is an operation whose reply depends on the state, and its
//! *sources* are the writes that may be the last before it.
//!
//! The following rules prune the search further. Each skips an order only if the search still
//! covers another order that is valid whenever the skipped one is:
//!
//! - A read that the state allows is taken at once, without an alternative.
//! - Of equal operations, the one that returns first goes first. Of equal pending operations, the
//!   one that was called first goes first.
//! - A pending operation is taken only just before one that depends on it.
//! - A node fails if an equal node has already failed with more pending operations left.
//! - A node fails if an observer can see neither its state nor any remaining source.
//! - All states that no observer can see count as equal. In such a state, a write that no observer
//!   can see is taken at once.

use std::hash::BuildHasher;
use std::ops::Range;
use std::rc::Rc;

use foldhash::quality::FixedState;
use hashbrown::HashTable;

use crate::limits::{Budget, Limit};
use crate::object::{INITIAL, NEVER, NEXT, Object, SCRATCH, State};
use crate::problem::{Item, Problem};
use crate::specification::Effect;

/// The maximum number of observers, beyond the open ones, that are examined to decide whether a
/// state can still be seen.
const LOOKAHEAD: usize = 24;
/// The maximum number of items by which an approximate search may backtrack, once it has refused a
/// pending item because too many came in a row. Beyond that it gives up, so that another strategy
/// can be tried.
const RETREAT_MAX: usize = 24;
/// The number of open items that can be scanned for about the cost of one [`Object::step`].
const CROWD: usize = 64;
/// The index that stands for every state that no observer can see.
const UNOBSERVABLE: State = usize::MAX;

/// The order in which a search tries operations, and how it treats pending ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Strategy {
    /// Tries operations in the order of their calls, pending or not, as Porcupine does. All other
    /// strategies try them in the order of their returns.
    ByCall,
    /// Takes at most this many pending operations in a row, and does not tell nodes apart by the
    /// pending operations that are left. It can refute the history only if neither shortcut
    /// affected the search.
    Approximate(usize),
    /// Lets a pending operation take effect any number of times. This allows too many orders, so
    /// the strategy can refute a history but never prove it valid.
    Repeating,
    /// Searches without any approximation.
    Exact,
}

/// The end of a search.
pub(crate) enum End {
    Found(Vec<usize>),
    Refuted,
    /// The strategy cannot decide this problem.
    Inconclusive,
}

/// The moves from a node, in the order in which they are tried.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    New,
    /// All moves of [`Strategy::ByCall`].
    ByCall,
    /// Taking the due item, or an open item that has to precede it.
    Due,
    /// Leaving out the due item, unless it is required.
    Omit,
    /// Taking an open item that makes possible the item which was refused in [`Phase::Due`].
    OpenEnabling,
    PendingEnabling,
    Open,
    Pending,
    Failed,
    /// No move is left, and the node is not worth remembering.
    Closed,
}

/// A node on the current path.
#[derive(Clone, Copy)]
struct SearchNode {
    /// The item that led here.
    item: usize,
    is_omitted: bool,
    state: State,
    /// The state under which a failure of this node is remembered: `state`, or [`UNOBSERVABLE`].
    key: State,
    /// The first item that is not taken.
    due: usize,
    /// The number of items of [`Problem::by_call`] that were called by the deadline of `due`.
    admitted: usize,
    /// The last entry of [`Search::uses`] on the path.
    used: usize,
    /// The number of pending items in a row that led here.
    run: usize,
    /// The hash of the set of items taken.
    hash: u64,
    phase: Phase,
    /// The position within the phase.
    cursor: usize,
    /// The item that [`Phase::Due`] tried, and whether the state refused it.
    first: (usize, bool),
}

/// A node that failed.
struct Failure {
    hash: u64,
    key: State,
    used: usize,
    /// The node's open items, as a range of [`Search::failed_open`]. They determine which items
    /// with a deadline were taken, so the taken items need not be stored.
    open: Range<usize>,
}

pub(crate) struct Search {
    problem: Rc<Problem>,
    pub(crate) strategy: Strategy,
    node: SearchNode,
    /// The ancestors of the node.
    path: Vec<SearchNode>,
    /// The items with a deadline that may come next, sorted.
    open: Vec<usize>,
    /// The first remaining pending item of each class, sorted.
    pending: Vec<usize>,
    /// For each operation, 0 if it is not taken. A taken operation has 1 if it has a deadline, and
    /// the number of its entry in `uses` if it is pending.
    taken: Vec<usize>,
    /// The pending items that were taken on any path so far, as a tree. Each entry has an item and
    /// the number of the previous entry on its path. Entries are numbered from 1.
    uses: Vec<(usize, usize)>,
    failures: HashTable<Failure>,
    failed_open: Vec<u32>,
    /// True if [`Strategy::Approximate`] has refused a pending item because too many came in a row.
    pub(crate) has_cut: bool,
    /// True if [`Strategy::Approximate`] has treated nodes with different pending items as equal.
    has_merged: bool,
    /// The longest path so far, with none in place of each omitted item, and the length of the
    /// prefix that it shares with the current path.
    longest: (Vec<Option<usize>>, usize),
    furthest: usize,
    /// The cost so far, roughly in calls of the specification.
    pub(crate) work: usize,
}

impl Search {
    pub(crate) fn new(problem: Rc<Problem>, strategy: Strategy, operations: usize) -> Self {
        let phase = if problem.is_refuted {
            Phase::Closed
        } else {
            Phase::New
        };
        let node = SearchNode {
            item: 0,
            is_omitted: true,
            state: INITIAL,
            key: INITIAL,
            due: 0,
            admitted: 0,
            used: 0,
            run: 0,
            hash: 0,
            phase,
            cursor: 0,
            first: (0, false),
        };
        let mut search = Self {
            strategy,
            node,
            path: Vec::with_capacity(operations.min(1024)),
            open: Vec::with_capacity(16),
            pending: problem.pending.clone(),
            taken: vec![0; operations],
            uses: Vec::new(),
            failures: HashTable::new(),
            failed_open: Vec::new(),
            has_cut: false,
            has_merged: false,
            longest: (Vec::new(), 0),
            furthest: 0,
            work: 0,
            problem,
        };
        search.admit();
        search
    }

    /// Starts again with another strategy.
    pub(crate) fn restart(&mut self, strategy: Strategy) {
        *self = Self::new(Rc::clone(&self.problem), strategy, self.taken.len());
    }

    /// The memory of the tables that grow as the search runs. The table of failures counts twice,
    /// to allow for its next resizing.
    pub(crate) fn bytes(&self) -> usize {
        2 * self.failures.allocation_size()
            + 4 * self.failed_open.capacity()
            + 16 * self.uses.capacity()
    }

    /// The valid order that got furthest through the history so far.
    pub(crate) fn longest(&mut self) -> Vec<usize> {
        self.note_progress();
        self.longest
            .0
            .iter()
            .flatten()
            .map(|&at| self.problem.items[at].operation)
            .collect()
    }

    /// Continues the search for `work` units, and for `credit` more units each time that the path
    /// grows longer than before.
    pub(crate) fn resume(
        &mut self,
        object: &mut dyn Object,
        work: usize,
        credit: usize,
        budget: Budget,
    ) -> Result<Option<End>, Limit> {
        let problem = Rc::clone(&self.problem);
        let mut end = self.work.saturating_add(work);
        let mut check_at = self.work + 1024;
        let mut depth = self.longest.0.len().max(self.path.len());
        while self.work < end {
            if self.node.due == problem.by_call.len() && !problem.is_refuted {
                let is_valid = self.strategy != Strategy::Repeating;
                return Ok(Some(if is_valid {
                    End::Found(self.order(object))
                } else {
                    End::Inconclusive
                }));
            }
            if !self.advance(&problem, object) && !self.backtrack(&problem) {
                return Ok(Some(if self.has_cut || self.has_merged {
                    End::Inconclusive
                } else {
                    End::Refuted
                }));
            }
            if self.has_cut && self.node.due + RETREAT_MAX < self.furthest {
                return Ok(Some(End::Inconclusive));
            }
            if self.path.len() > depth {
                depth += 1;
                end = end.saturating_add(credit);
            }
            if self.work >= check_at {
                check_at = self.work + 1024;
                budget.check_time()?;
                if self.bytes() + object.bytes() > budget.memory_bytes {
                    return Err(Limit::Memory);
                }
            }
        }
        Ok(None)
    }

    /// Makes the next move from the node. False if none is left.
    fn advance(&mut self, problem: &Problem, object: &mut dyn Object) -> bool {
        let is_by_call = self.strategy == Strategy::ByCall;
        loop {
            self.work += 1;
            let SearchNode {
                phase,
                due,
                run,
                state,
                first: (_, is_refused),
                ..
            } = self.node;
            let (has_moved, next) = match phase {
                Phase::New => {
                    self.node.phase = Phase::Closed;
                    if self.take_read(problem, object) {
                        return true;
                    }
                    let Some(key) = self.outlook(problem, object, state) else {
                        return false;
                    };
                    self.node.key = key;
                    if key == UNOBSERVABLE && self.take_unobservable(problem, object) {
                        return true;
                    }
                    if self.has_failed(problem) {
                        return false;
                    }
                    (
                        false,
                        if is_by_call {
                            Phase::ByCall
                        } else {
                            Phase::Due
                        },
                    )
                }
                Phase::ByCall => (self.take_by_call(problem, object), Phase::Omit),
                Phase::Due => (
                    self.node.cursor == 0 && self.take_due(problem, object),
                    Phase::Omit,
                ),
                Phase::Omit
                    if self.node.cursor == 0 && run == 0 && !problem.items[due].is_required =>
                {
                    self.node.cursor = 1;
                    self.push(due, state);
                    self.node.is_omitted = true;
                    return true;
                }
                Phase::Omit if is_by_call => (false, Phase::Failed),
                Phase::Omit if is_refused => (false, Phase::OpenEnabling),
                Phase::Omit => (false, Phase::Open),
                Phase::OpenEnabling => (self.take_open(problem, object), Phase::PendingEnabling),
                Phase::PendingEnabling if self.is_frugal() => (false, Phase::Open),
                Phase::PendingEnabling => (self.take_pending(problem, object), Phase::Open),
                Phase::Open => (self.take_open(problem, object), Phase::Pending),
                Phase::Pending => (self.take_pending(problem, object), Phase::Failed),
                Phase::Failed | Phase::Closed => return false,
            };
            if has_moved {
                return true;
            }
            self.node.phase = next;
            self.node.cursor = 0;
        }
    }

    fn deadline(&self) -> usize {
        self.problem.items[self.node.due].deadline
    }

    /// The first operation in this range of the problem's `lists` that is not taken.
    fn remaining(&self, list: &Range<usize>) -> Option<usize> {
        self.problem.lists[list.clone()]
            .iter()
            .copied()
            .find(|&operation| self.taken[operation] == 0)
    }

    /// True if the item can come next. The state after it is then in [`NEXT`].
    fn allows(&mut self, object: &mut dyn Object, item: &Item) -> bool {
        self.work += 1;
        self.remaining(&item.after).is_none() && object.step(self.node.state, item.operation, NEXT)
    }

    /// Counts a pass over the open items as work, if there are many. Without this, a search with
    /// many open items, such as all the dequeues that drain a queue, would overrun its turn and the
    /// time limit.
    fn charge_for_scan(&mut self) {
        self.work += self.open.len() / CROWD;
    }

    fn take_read(&mut self, problem: &Problem, object: &mut dyn Object) -> bool {
        self.charge_for_scan();
        for place in 0..self.open.len() {
            let item = &problem.items[self.open[place]];
            if item.effect == Effect::Reads && self.allows(object, item) {
                self.push(self.open[place], self.node.state);
                return true;
            }
        }
        false
    }

    fn take_unobservable(&mut self, problem: &Problem, object: &mut dyn Object) -> bool {
        for place in 0..self.open.len() {
            let item = &problem.items[self.open[place]];
            if let Effect::Overwrites(state) = item.effect
                && item.expires <= self.deadline()
                && self.allows(object, item)
            {
                self.push(self.open[place], state);
                return true;
            }
        }
        false
    }

    fn take_by_call(&mut self, problem: &Problem, object: &mut dyn Object) -> bool {
        let items = &problem.items;
        loop {
            self.charge_for_scan();
            let is_tried = |at: &usize| items[*at].operation < self.node.cursor;
            let pending = self
                .pending
                .get(self.pending.partition_point(is_tried))
                .filter(|&&at| items[at].called <= self.deadline());
            let open = self
                .open
                .iter()
                .filter(|&at| !is_tried(at) && items[*at].effect != Effect::Reads);
            let Some(&at) = open.chain(pending).min_by_key(|&&at| items[at].operation) else {
                return false;
            };
            self.node.cursor = items[at].operation + 1;
            if self.allows(object, &items[at]) {
                self.push(at, object.intern());
                self.node.run = 0;
                return true;
            }
        }
    }

    fn take_due(&mut self, problem: &Problem, object: &mut dyn Object) -> bool {
        let mut at = self.node.due;
        for _ in 0..self.open.len() {
            let earlier = self.remaining(&problem.items[at].after);
            let find = |earlier| {
                self.open
                    .iter()
                    .find(|&&open| problem.items[open].operation == earlier)
            };
            let Some(&earlier) = earlier.and_then(find) else {
                break;
            };
            at = earlier;
        }
        let is_allowed = self.allows(object, &problem.items[at]);
        self.node.cursor = 1;
        self.node.first = (at, !is_allowed);
        let is_taken = is_allowed && self.needs_previous(object, &problem.items[at]);
        if is_taken {
            self.push(at, object.intern());
        }
        is_taken
    }

    fn take_open(&mut self, problem: &Problem, object: &mut dyn Object) -> bool {
        while let Some(&at) = self.open.get(self.node.cursor) {
            let item = &problem.items[at];
            let place = self.node.cursor;
            self.node.cursor += 1;
            let has_twin = |open: &[usize]| {
                let mut earlier = open[..place].iter().map(|&other| &problem.items[other]);
                earlier.any(|other| other.class == item.class && other.is_required)
            };
            // The cheaper test goes first. `has_twin` scans the earlier open items, so if there are
            // many, it costs more than `allows`.
            let is_crowded = place >= CROWD;
            if is_crowded && self.remaining(&item.after).is_some() {
                // `charge_for_scan` has paid for this test.
                continue;
            }
            if item.effect != Effect::Reads
                && at != self.node.first.0
                && (is_crowded || !has_twin(&self.open))
                && self.allows(object, item)
                && !(is_crowded && has_twin(&self.open))
                && self.is_in_phase(object)
                && self.needs_previous(object, item)
            {
                self.push(at, object.intern());
                return true;
            }
        }
        false
    }

    /// Takes the next pending item that is worth trying, and returns false if there is none. The
    /// latest calls are tried first, because most operations take effect soon or never.
    fn take_pending(&mut self, problem: &Problem, object: &mut dyn Object) -> bool {
        let deadline = self.deadline();
        let run = self.node.run;
        let is_full = self.strategy == Strategy::Approximate(run);
        let called = self
            .pending
            .partition_point(|&at| problem.items[at].called <= deadline);
        while self.node.cursor < called && !(is_full && self.has_cut) {
            self.node.cursor += 1;
            let at = self.pending[called - self.node.cursor];
            let item = &problem.items[at];
            if item.expires > deadline
                && self.allows(object, item)
                && !object.same(NEXT, self.node.state)
                && (self.is_frugal() || self.is_in_phase(object))
                && self.needs_previous(object, item)
                && self.outlook(problem, object, NEXT) == Some(NEXT)
                && !self
                    .path
                    .iter()
                    .rev()
                    .take(run)
                    .any(|earlier| object.same(NEXT, earlier.state))
            {
                if !is_full {
                    self.push(at, object.intern());
                    return true;
                }
                self.has_cut = true;
            }
        }
        false
    }

    /// True if the strategy tries pending items only after all open ones. That is slower, but
    /// leaves more pending items available for later.
    fn is_frugal(&self) -> bool {
        matches!(
            self.strategy,
            Strategy::Approximate(..usize::MAX) | Strategy::Exact
        )
    }

    /// True if the move to [`NEXT`] belongs to the node's phase. If the state refused the item that
    /// was tried first, the two `Enabling` phases have the moves after which that item is allowed.
    /// The later phases have all other moves.
    fn is_in_phase(&self, object: &mut dyn Object) -> bool {
        let (first, is_refused) = self.node.first;
        let enables = is_refused && object.step(NEXT, self.problem.items[first].operation, SCRATCH);
        enables
            == matches!(
                self.node.phase,
                Phase::OpenEnabling | Phase::PendingEnabling
            )
    }

    /// False if taking `item` here is redundant: the previous item is pending, and the state in
    /// [`NEXT`] is also reached by leaving that item out, or by taking it after `item`.
    fn needs_previous(&self, object: &mut dyn Object, item: &Item) -> bool {
        let Some(parent) = self.path.last().filter(|_| self.node.run > 0) else {
            return true;
        };
        if !object.step(parent.state, item.operation, SCRATCH) {
            return true;
        }
        let previous = self.problem.items[self.node.item].operation;
        !(object.same(SCRATCH, NEXT)
            || (item.deadline != NEVER
                && object.step(SCRATCH, previous, SCRATCH)
                && object.same(SCRATCH, NEXT)))
    }

    /// Returns `state` if some remaining operation may still see it, and otherwise
    /// [`UNOBSERVABLE`]. Returns none for a dead end, where a required observer can no longer get
    /// its reply.
    fn outlook(&mut self, problem: &Problem, object: &dyn Object, state: State) -> Option<State> {
        if !problem.has_sources {
            return Some(state);
        }
        let items = &problem.items;
        let deadline = self.deadline();
        let remains = |item: &&Item| self.taken[item.operation] == 0;
        let barriers =
            &problem.barriers[problem.barriers.partition_point(|&at| at < self.node.due)..];
        // By the deadline of the first remaining barrier (a required write), the state has been
        // overwritten. Observers that are called after this horizon cannot see it.
        let horizon = barriers
            .iter()
            .map(|&at| &items[at])
            .find(remains)
            .map_or(NEVER, |item| item.deadline);
        let later = &problem.observers[problem
            .observers
            .partition_point(|&at| items[at].called <= deadline)..];
        // Observers beyond the lookahead are not examined, so they are assumed to see the state.
        let mut is_observable = later
            .get(LOOKAHEAD)
            .is_some_and(|&at| items[at].called <= horizon);
        let later = later
            .iter()
            .take(LOOKAHEAD)
            .take_while(|&&at| items[at].called <= horizon);
        for item in self
            .open
            .iter()
            .chain(later)
            .map(|&at| &items[at])
            .filter(|item| item.is_observer())
        {
            let needs_state = item
                .sources
                .as_ref()
                .is_some_and(|sources| self.remaining(sources).is_none());
            if needs_state || !is_observable {
                self.work += 1;
                let leads = object.may_see(state, item.operation);
                if needs_state && !leads {
                    return None;
                }
                is_observable |= leads;
            }
        }
        let mut conditionals = problem
            .conditionals
            .iter()
            .map(|&at| &items[at])
            .filter(remains);
        let is_observable = is_observable
            || problem.conditionals.len() > LOOKAHEAD
            || conditionals.any(|item| object.may_see(state, item.operation));
        Some(if is_observable { state } else { UNOBSERVABLE })
    }

    fn hash(&self) -> u64 {
        FixedState::default().hash_one((self.node.hash, self.node.key))
    }

    fn has_failed(&mut self, problem: &Problem) -> bool {
        let hash = self.hash();
        for failure in self.failures.iter_hash(hash) {
            self.work += 1;
            let open = self.failed_open[failure.open.clone()]
                .iter()
                .map(|&at| at as usize);
            if failure.hash != hash
                || failure.key != self.node.key
                || !open.eq(self.open.iter().copied())
            {
                continue;
            }
            // Looks for a pending item that the failed node had used up and that is still available
            // here. Only the part of its path that differs from the current path is examined.
            let mut used = failure.used;
            let mut has_more = false;
            while used > 0 && !has_more && !self.has_merged {
                let (at, parent) = self.uses[used - 1];
                let taken = self.taken[problem.items[at].operation];
                has_more = taken == 0 && problem.items[at].expires > self.deadline();
                used = if taken == used { 0 } else { parent };
                self.work += 1;
            }
            if !has_more || matches!(self.strategy, Strategy::Approximate(_)) {
                self.has_merged |= has_more;
                return true;
            }
        }
        false
    }

    /// Moves to the child that this item leads to.
    fn push(&mut self, at: usize, state: State) {
        self.path.push(self.node);
        let item = &self.problem.items[at];
        let node = &mut self.node;
        *node = SearchNode {
            item: at,
            is_omitted: false,
            state,
            phase: Phase::New,
            run: node.run + 1,
            ..*node
        };
        if item.deadline != NEVER || self.strategy == Strategy::ByCall {
            // XOR makes the hash independent of the order in which the items were taken.
            node.hash ^= FixedState::default().hash_one(at);
        }
        if item.deadline != NEVER {
            node.run = 0;
            self.taken[item.operation] = 1;
            toggle(&mut self.open, at);
            self.admit();
        } else if self.strategy != Strategy::Repeating {
            self.uses.push((at, node.used));
            node.used = self.uses.len();
            self.taken[item.operation] = node.used;
            item.twin
                .into_iter()
                .chain([at])
                .for_each(|at| toggle(&mut self.pending, at));
        }
    }

    /// Finds the due item, and opens those that were called by its deadline.
    fn admit(&mut self) {
        let Problem { items, by_call, .. } = &*self.problem;
        let node = &mut self.node;
        while node.due < by_call.len() && self.taken[items[node.due].operation] != 0 {
            node.due += 1;
        }
        while let Some(&at) = by_call.get(node.admitted)
            && items[at].called <= items[node.due].deadline
        {
            toggle(&mut self.open, at);
            node.admitted += 1;
        }
    }

    /// Moves to the parent. False at the root.
    #[expect(
        clippy::cast_possible_truncation,
        reason = "operations have ids of 32 bits"
    )]
    fn backtrack(&mut self, problem: &Problem) -> bool {
        self.note_progress();
        let Some(parent) = self.path.pop() else {
            return false;
        };
        self.longest.1 = self.longest.1.min(self.path.len());
        let SearchNode {
            item: at,
            key,
            used,
            phase,
            admitted,
            ..
        } = self.node;
        if phase == Phase::Failed {
            let hash = self.hash();
            let start = self.failed_open.len();
            if start == 0 {
                self.failures.reserve(24, |failure| failure.hash);
                self.failed_open.reserve(128);
            }
            self.failed_open
                .extend(self.open.iter().map(|&at| at as u32));
            let open = start..self.failed_open.len();
            self.failures.insert_unique(
                hash,
                Failure {
                    hash,
                    key,
                    used,
                    open,
                },
                |failure| failure.hash,
            );
        }
        let item = &problem.items[at];
        self.taken[item.operation] = 0;
        if item.deadline != NEVER {
            let admitted = &problem.by_call[parent.admitted..admitted];
            admitted
                .iter()
                .chain([&at])
                .for_each(|&at| toggle(&mut self.open, at));
        } else if self.strategy != Strategy::Repeating {
            item.twin
                .into_iter()
                .chain([at])
                .for_each(|at| toggle(&mut self.pending, at));
        }
        self.node = parent;
        true
    }

    fn note_progress(&mut self) {
        if self.node.due > self.furthest && self.strategy != Strategy::Repeating {
            self.furthest = self.node.due;
            let (longest, shared) = &mut self.longest;
            longest.truncate(*shared);
            let nodes = self.path[*shared..].iter().chain([&self.node]).skip(1);
            longest.extend(nodes.map(|node| (!node.is_omitted).then_some(node.item)));
            *shared = longest.len();
        }
    }

    /// Returns the operations on the current search path, in order. A pending operation is left out
    /// if it comes last, or if the next operation reaches the same state without it.
    fn order(&self, object: &mut dyn Object) -> Vec<usize> {
        let mut order = Vec::with_capacity(self.path.len());
        let mut node = &self.node;
        let mut next = None;
        for parent in self.path.iter().rev() {
            let item = &self.problem.items[node.item];
            let is_same = |(next, state)| {
                object.step(parent.state, next, SCRATCH) && object.same(SCRATCH, state)
            };
            if !(node.is_omitted || (item.deadline == NEVER && next.is_none_or(is_same))) {
                order.push(item.operation);
                next = Some((item.operation, node.state));
            }
            node = parent;
        }
        order.reverse();
        order
    }
}

/// Removes the element from a sorted list if it is there, and inserts it otherwise.
fn toggle(list: &mut Vec<usize>, element: usize) {
    match list.binary_search(&element) {
        Ok(place) => drop(list.remove(place)),
        Err(place) => list.insert(place, element),
    }
}
