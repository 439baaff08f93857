//! The input of the search for a linearization: the operations on one part of an object (such as
//! one key), and the facts about their order that can be deduced without a search.
//!
//! The question is whether a valid order contains all *required* operations and any of the others.
//! For a verdict, all operations that returned are required. An explanation asks the question again
//! with fewer required operations.
//!
//! An *observer* is an operation whose reply depends on the state. Its *sources* are the writes
//! that may be the last before it. An observer without a source refutes the history. If an observer
//! has only one source, that write took effect before it. A write of unknown outcome that is the
//! source of no observer is left out. So if all written values are unique, these rules settle every
//! unknown outcome.
//!
//! A *class* is a set of operations with the same call and reply.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::limits::{Budget, Limit};
use crate::object::{INITIAL, NEVER, Object, State};
use crate::specification::Effect;

/// The maximum number of sources that are stored for an observer. If it has more, none are stored.
const SOURCES_MAX: usize = 12;
/// The maximum number of writes with a deadline that are examined as sources of one observer.
const WRITES_MAX: usize = 1024;

/// An operation, as the search sees it.
#[derive(Clone)]
pub(crate) struct Item {
    /// The index in the [`Object`].
    pub(crate) operation: usize,
    pub(crate) called: usize,
    /// The time by which the operation must have taken effect: its return, or an earlier time that
    /// was deduced. An item whose deadline is [`NEVER`] is *pending*.
    pub(crate) deadline: usize,
    pub(crate) is_required: bool,
    has_reply: bool,
    is_excluded: bool,
    pub(crate) effect: Effect<State>,
    /// See [`Object::class`].
    pub(crate) class: usize,
    /// The pending item of the same class that was called next.
    pub(crate) twin: Option<usize>,
    /// The time from which no observer can see this item's effect, or [`NEVER`] if none is known.
    pub(crate) expires: usize,
    /// The operations that must precede this one, as a range of [`Problem::lists`].
    pub(crate) after: Range<usize>,
    /// The sources of a required observer, as a range of [`Problem::lists`]. None if there are too
    /// many to store.
    pub(crate) sources: Option<Range<usize>>,
}

impl Item {
    pub(crate) fn is_observer(&self) -> bool {
        self.has_reply && !matches!(self.effect, Effect::Overwrites(_))
    }

    /// True for a *barrier*: a required write that has certainly replaced the earlier state by its
    /// deadline.
    fn is_barrier(&self) -> bool {
        self.is_required && self.has_reply && self.written().is_some()
    }

    /// True for a write of unknown outcome that depends on the state.
    fn is_conditional(&self) -> bool {
        !self.has_reply && matches!(self.effect, Effect::Replaces(_))
    }

    fn written(&self) -> Option<State> {
        match self.effect {
            Effect::Overwrites(state) | Effect::Replaces(state) => Some(state),
            Effect::Reads | Effect::Updates => None,
        }
    }
}

#[derive(Default)]
pub(crate) struct Problem {
    /// First the items with a deadline, sorted by deadline, and then the pending items, sorted by
    /// time of call.
    pub(crate) items: Vec<Item>,
    /// The indices of the items with a deadline, sorted by time of call.
    pub(crate) by_call: Vec<usize>,
    /// The first pending item of each class.
    pub(crate) pending: Vec<usize>,
    /// The storage to which [`Item::after`] and [`Item::sources`] refer.
    pub(crate) lists: Vec<usize>,
    /// The indices of the observers, sorted by time of call.
    pub(crate) observers: Vec<usize>,
    /// The items that are [`Item::is_barrier`].
    pub(crate) barriers: Vec<usize>,
    /// The items that are [`Item::is_conditional`]. Of a class of pending items, only the last is
    /// listed.
    pub(crate) conditionals: Vec<usize>,
    /// True if the sources of observers were deduced, which needs a problem without any
    /// [`Effect::Updates`].
    pub(crate) has_sources: bool,
    /// True if the deductions show that no valid order can contain all required operations.
    pub(crate) is_refuted: bool,
    /// Pairs `(later, earlier)` of operations whose order is known. [`Self::sort`] moves them into
    /// `lists`.
    edges: Vec<(usize, usize)>,
}

impl Problem {
    /// Builds the problem from the recorded times, without deducing any further order.
    pub(crate) fn plain(object: &mut dyn Object, required: &[bool]) -> Self {
        Self::unsorted(object, required).sort()
    }

    /// Builds the problem, and narrows it with the hints of the specification. The hints show which
    /// writes each observer may have seen, and which operations can be left out.
    pub(crate) fn deduced(
        object: &mut dyn Object,
        required: &[bool],
        budget: Budget,
    ) -> Result<Self, Limit> {
        let mut problem = Self::unsorted(object, required);
        problem.has_sources = true;
        for item in &mut problem.items {
            item.is_excluded |= item.called > item.deadline;
            if item.is_excluded || item.effect == Effect::Reads {
                continue;
            }
            item.effect = object.effect(item.operation);
            item.class = object.class(item.operation);
            problem.has_sources &= item.effect != Effect::Updates;
        }
        if problem.has_sources {
            problem.find_sources(object, budget)?;
        }
        let mut problem = problem.sort();
        let items = &problem.items;
        problem.observers.extend(
            problem
                .by_call
                .iter()
                .filter(|&&at| items[at].is_observer()),
        );
        problem.barriers = select(items, &Item::is_barrier);
        problem.conditionals = select(items, &|item| item.is_conditional() && item.twin.is_none());
        Ok(problem)
    }

    fn unsorted(object: &mut dyn Object, required: &[bool]) -> Self {
        let mut items = Vec::with_capacity(required.len());
        let mut end = 0;
        for (operation, &is_required) in required.iter().enumerate() {
            let span = object.span(operation);
            let reads = object.reads(operation);
            let is_pending = span.returned == NEVER && !reads;
            end = end.max(if is_required { span.returned } else { 0 });
            items.push(Item {
                operation,
                called: span.called,
                deadline: span.returned,
                is_required,
                has_reply: span.has_reply,
                is_excluded: reads && !is_required,
                effect: if reads {
                    Effect::Reads
                } else {
                    Effect::Updates
                },
                class: if is_pending {
                    object.class(operation)
                } else {
                    operation
                },
                twin: None,
                expires: NEVER,
                after: 0..0,
                sources: None,
            });
        }
        // An operation that was called after all required ones had returned cannot affect them.
        let late = items.iter_mut().rev().take_while(|item| item.called > end);
        late.for_each(|item| item.is_excluded = true);
        Self {
            edges: pipeline_edges(object, &items),
            items,
            ..Self::default()
        }
    }

    /// Records that `earlier` must precede `later` in every order that contains `later`.
    fn order(&mut self, earlier: usize, later: usize) {
        // An operation that has to precede itself is excluded.
        let Ok([first, second]) = self.items.get_disjoint_mut([earlier, later]) else {
            self.items[later].is_excluded = true;
            return;
        };
        second.called = second.called.max(first.called);
        // The precedence holds only in orders that contain `later`, so it constrains `earlier` only
        // if `later` is required.
        if second.is_required {
            first.is_required = true;
            first.deadline = first.deadline.min(second.deadline);
        }
        // No edge is needed if the times alone put the two operations in order.
        if first.is_required && first.deadline >= second.called {
            self.edges.push((later, earlier));
        }
    }

    fn find_sources(&mut self, object: &dyn Object, budget: Budget) -> Result<(), Limit> {
        let writes = Writes::new(&self.items);
        let mut expires = vec![0; self.items.len()];
        let mut all_expire = 0;
        let mut sources = Vec::new();
        let mut only_sources = Vec::new();
        for (count, at) in select(&self.items, &Item::is_observer)
            .into_iter()
            .enumerate()
        {
            if count % 256 == 255 {
                budget.check_time()?;
            }
            let items = &self.items;
            let end = self.items[at].deadline + 1;
            let leads = |state| object.may_see(state, at);
            let since = writes.overwritten_before(items[at].called);
            let Some(candidates) = writes.between(since.unwrap_or(0), end) else {
                // There are too many writes to examine, so assume that this observer may see any.
                all_expire = end.max(all_expire);
                continue;
            };
            let is_source = |&write: &usize| {
                write != at
                    && items[write].called < end
                    && items[write].written().is_some_and(leads)
            };
            sources.clear();
            sources.extend(candidates.iter().copied().filter(is_source));
            sources
                .iter()
                .for_each(|&write| expires[write] = end.max(expires[write]));
            let mut has_others = since.is_none() && leads(INITIAL);
            for PendingClass { members: class, .. } in writes
                .pending
                .iter()
                .take_while(|class| class.first_call < end)
                .filter(|class| leads(class.state))
            {
                expires[class[0]] = end.max(expires[class[0]]);
                // The search takes the members of a class in order, so the last one that was called
                // before `end` stands for all of them.
                sources.push(class[class.partition_point(|&write| items[write].called < end) - 1]);
                has_others |= class.len() > 1;
            }
            match (has_others, &sources[..]) {
                // Without any source, the observer is ordered before itself, which excludes it.
                (false, []) => only_sources.push((at, at)),
                (false, &[only]) => only_sources.push((only, at)),
                _ => {}
            }
            if items[at].is_required && sources.len() <= SOURCES_MAX {
                self.items[at].sources = Some(self.lists.len()..self.lists.len() + sources.len());
                self.lists.extend(&sources);
            }
        }
        self.expire(object, &writes, &|at| all_expire.max(expires[at]));
        // Observers are handled from last to first. A source that becomes required may itself be an
        // observer, such as a compare-and-swap, and then makes its own source required in turn.
        only_sources
            .into_iter()
            .rev()
            .for_each(|(source, at)| self.order(source, at));
        Ok(())
    }

    /// Sets the `expires` field of each write. A write never expires if a conditional write of
    /// unknown outcome may depend on its value.
    fn expire(&mut self, object: &dyn Object, writes: &Writes, expiry: &dyn Fn(usize) -> usize) {
        let classes = writes
            .pending
            .iter()
            .map(|class| &class.members[..])
            .chain(writes.by_deadline.chunks(1));
        let firsts = classes.clone().map(|class| class[0]);
        let conditionals: Vec<usize> = firsts
            .filter(|&at| self.items[at].is_conditional())
            .collect();
        for class in classes {
            let enables = |state| {
                conditionals.len() > WRITES_MAX
                    || conditionals.iter().any(|&at| object.may_see(state, at))
            };
            if !self.items[class[0]].written().is_some_and(enables) {
                class
                    .iter()
                    .for_each(|&at| self.items[at].expires = expiry(class[0]));
            }
        }
    }

    /// Drops the items that no order needs, and sorts the others.
    fn sort(mut self) -> Self {
        let count = self.items.len();
        self.edges.sort_unstable();
        self.edges.dedup();
        for edges in self.edges.chunk_by(|a, b| a.0 == b.0) {
            self.items[edges[0].0].after = self.lists.len()..self.lists.len() + edges.len();
            self.lists.extend(edges.iter().map(|edge| edge.1));
        }
        self.edges = Vec::new();
        for item in &mut self.items {
            item.is_excluded |=
                item.called > item.deadline || (!item.is_required && item.expires <= item.called);
            self.is_refuted |= item.is_excluded && item.is_required;
        }
        let items = &self.items;
        let timed = sorted(items, &|item| {
            (item.deadline != NEVER).then_some(item.deadline)
        });
        let pending = sorted(items, &|item| {
            (item.deadline == NEVER).then_some(item.called)
        });
        self.items = timed
            .iter()
            .chain(&pending)
            .map(|&at| items[at].clone())
            .collect();
        self.by_call = sorted(&self.items[..timed.len()], &|item| Some(item.called));
        let mut last_of_class = vec![None::<usize>; if pending.is_empty() { 0 } else { count }];
        for at in timed.len()..self.items.len() {
            match last_of_class[self.items[at].class].replace(at) {
                Some(previous) => self.items[previous].twin = Some(at),
                None => self.pending.push(at),
            }
        }
        self
    }
}

/// Pairs `(later, earlier)` of required operations that follow each other in a pipeline. An edge
/// cannot order an operation that may be left out, so [`crate::pipelines`] does that.
fn pipeline_edges(object: &dyn Object, items: &[Item]) -> Vec<(usize, usize)> {
    let mut latest = BTreeMap::new();
    let edge = |item: &Item| {
        let earlier = latest.insert(object.span(item.operation).pipeline?, item.operation)?;
        (items[earlier].called < item.called).then_some((item.operation, earlier))
    };
    let required = items.iter().filter(|item| item.is_required);
    required.filter_map(edge).collect()
}

/// The indices of the wanted items that are not excluded.
fn select(items: &[Item], is_wanted: &dyn Fn(&Item) -> bool) -> Vec<usize> {
    (0..items.len())
        .filter(|&at| !items[at].is_excluded && is_wanted(&items[at]))
        .collect()
}

/// The indices of the items, sorted by `key`. Leaves out the excluded items, and the items for
/// which `key` returns none.
fn sorted(items: &[Item], key: &dyn Fn(&Item) -> Option<usize>) -> Vec<usize> {
    let mut keyed = Vec::with_capacity(items.len());
    let included = items
        .iter()
        .zip(0_usize..)
        .filter(|(item, _)| !item.is_excluded);
    keyed.extend(included.filter_map(|(item, at)| Some((key(item)?, at))));
    keyed.sort_unstable();
    keyed.into_iter().map(|(_, at)| at).collect()
}

/// The times of one write, among all writes in the order of their deadlines.
struct WriteTimes {
    deadline: usize,
    /// The latest call of a barrier, among the writes up to this one.
    latest_barrier: Option<usize>,
    /// The earliest call, among the writes from this one on.
    earliest_call: usize,
}

/// A class of pending writes, which all leave the same state.
struct PendingClass {
    first_call: usize,
    state: State,
    /// The items of the class, in the order of their calls.
    members: Vec<usize>,
}

/// The items that leave a known state, indexed by time.
struct Writes {
    by_deadline: Vec<usize>,
    /// The times of each item in `by_deadline`.
    times: Vec<WriteTimes>,
    pending: Vec<PendingClass>,
}

impl Writes {
    fn new(items: &[Item]) -> Self {
        let by_deadline = sorted(items, &|item| {
            item.written()
                .and((item.deadline != NEVER).then_some(item.deadline))
        });
        let mut times = Vec::with_capacity(by_deadline.len());
        let mut latest = None;
        let mut earliest = NEVER;
        for item in by_deadline.iter().map(|&at| &items[at]) {
            latest = latest.max(item.is_barrier().then_some(item.called));
            times.push(WriteTimes {
                deadline: item.deadline,
                latest_barrier: latest,
                earliest_call: item.called,
            });
        }
        for time in times.iter_mut().rev() {
            earliest = earliest.min(time.earliest_call);
            time.earliest_call = earliest;
        }
        let mut pending = Vec::new();
        let mut places = vec![None; items.len()];
        for at in sorted(items, &|item| {
            (item.deadline == NEVER).then_some(item.called)
        }) {
            if let Some(state) = items[at].written() {
                let place = *places[items[at].class].get_or_insert_with(|| {
                    pending.push(PendingClass {
                        first_call: items[at].called,
                        state,
                        members: Vec::new(),
                    });
                    pending.len() - 1
                });
                pending[place].members.push(at);
            }
        }
        Self {
            by_deadline,
            times,
            pending,
        }
    }

    /// The latest time `t` such that every value written before `t` has certainly been overwritten
    /// by `now`. None if no barrier has a deadline before `now`.
    fn overwritten_before(&self, now: usize) -> Option<usize> {
        self.times[..self.times.partition_point(|time| time.deadline < now)]
            .last()?
            .latest_barrier
    }

    /// The writes with a deadline that may take effect between `start` and `end`, and possibly some
    /// others. None if there are more than [`WRITES_MAX`].
    fn between(&self, start: usize, end: usize) -> Option<&[usize]> {
        let first = self.times.partition_point(|time| time.deadline < start);
        let count = self.times[first..].partition_point(|time| time.earliest_call < end);
        (count <= WRITES_MAX).then(|| &self.by_deadline[first..first + count])
    }
}
