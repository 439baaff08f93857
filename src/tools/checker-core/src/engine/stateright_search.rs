//! stateright's search of the compiled model.
//!
//! stateright keeps the visited states and those that wait, chooses the order, and asks for each
//! property in each state. [`CompiledModel`] answers with the code that quorate's own search uses,
//! a [`Search`], so both have the same boundary, reductions, tests of determinism and coverage.
//!
//! - **Without subsumption**, the successors of a state depend on that state alone. stateright
//!   searches breadth first, and the counts of a complete search are its own.
//! - **[With subsumption](crate::subsumption)**, the model discards every successor that an earlier
//!   state covers. So the model is not a pure function, and stateright could not rebuild a path
//!   through it. stateright searches depth first, because the shortest path to a core sends the
//!   fewest messages, and whatever follows that core would be searched again with more.
//!
//! stateright runs on one thread, because the numbers in a state belong to one `Space`.

use std::hash::{Hash, Hasher};
use std::panic::resume_unwind;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use stateright::{Checker, HasDiscoveries, Model, Property};

use crate::engine::choice::{
    Choice, Reason, STATERIGHT_BUG_STATES_MAX, STATERIGHT_DEPTH_MAX, STATERIGHT_STATES_MAX,
    STATERIGHT_WAITING_BYTES_MAX,
};
use crate::engine::outcome::{Options, Progress, Stop, Subsumption, Tally, Watch};
use crate::engine::search::Search;
use crate::engine::storage::ids_and_hashes::{Fingerprint, StateVector};
use crate::error::CheckError;
use crate::models::DynModel;
use crate::nodes::panics::{Guard, raise};
use crate::properties::for_stateright::{self, Decides};

/// The number of bits by which stateright tells states apart.
pub(super) const FINGERPRINT_BITS: i32 = 64;

/// The most states between two reports of progress. Each greater depth is reported too.
const STATES_PER_REPORT: usize = 1024;
/// The longest time between two reports, so that a search of costly states can be stopped.
const REPORT_PAUSE_MAX: Duration = Duration::from_millis(200);

/// About the bytes of a waiting state, and those of each step of its path. stateright copies a path
/// and then appends to it, which doubles its capacity.
const WAITING_BYTES: usize = 400;
const STEP_BYTES: usize = 2 * size_of::<usize>();

/// A property that is true until the search is to end. stateright has no other way to be stopped
/// from outside. And without an undecided property, it would not expand a state.
const GOES_ON: &str = "quorate: the search goes on";

self_cell::self_cell!(
    /// A model, and the search that borrows it.
    pub(super) struct OwnedSearch {
        owner: DynModel,
        #[not_covariant]
        dependent: Search,
    }
);

/// Lets stateright search a model. Returns the tally, and the search with all steps that it has
/// computed. An error of the protocol is [raised](raise) on the calling thread.
///
/// # Errors
///
/// If the model turns out to need quorate's own search.
pub(super) fn run(
    model: &DynModel,
    options: Options,
    watch: &mut Watch<'_>,
) -> Result<(Tally, OwnedSearch), Reason> {
    let (reports, reported) = channel();
    let (answer, answers) = channel();
    let builder = CompiledModel::new(model, options, Some(Watcher { reports, answers }))
        .checker()
        .finish_when(HasDiscoveries::AnyOf([GOES_ON].into()));
    let judge = move |Report { progress, visited }, found: usize| {
        let ending = if watch(&progress).is_break() {
            Some(Ending::Stopped)
        } else {
            reason_to_give_way(model, options, found, visited, progress.depth).map(Ending::Outgrown)
        };
        let _ = answer.send(ending);
    };
    let (driver, counts) = if options.subsumption == Subsumption::Never {
        supervise(builder.spawn_bfs(), reported, judge)
    } else {
        supervise(builder.spawn_dfs(), reported, judge)
    };
    let Driver {
        mut search, walk, ..
    } = driver;
    let tally = search.with_dependent_mut(|_, search| walk.conclude(search, counts))?;
    Ok((tally, search))
}

/// The reason to leave a model to quorate's own search, once stateright has `found` so many states,
/// has `visited` so many, and has reached this `depth`.
fn reason_to_give_way(
    model: &DynModel,
    options: Options,
    found: usize,
    visited: usize,
    depth: usize,
) -> Option<Reason> {
    let waiting_bytes = (found - visited).saturating_mul(WAITING_BYTES + depth * STEP_BYTES);
    let states_max = if model.expects_violation {
        STATERIGHT_BUG_STATES_MAX
    } else {
        STATERIGHT_STATES_MAX
    };
    if options.engine == Choice::Stateright {
        None
    } else if found > states_max || waiting_bytes > STATERIGHT_WAITING_BYTES_MAX {
        Some(Reason::Large)
    } else {
        (depth > STATERIGHT_DEPTH_MAX).then_some(Reason::LongPaths)
    }
}

/// stateright's own counts.
#[derive(Clone, Copy)]
struct Counts {
    unique: usize,
    generated: usize,
}

/// Passes each report to `judge`, with the number of states that stateright has found, until the
/// search has ended. Then frees stateright's states.
fn supervise(
    mut checker: impl Checker<CompiledModel>,
    reported: Receiver<Report>,
    judge: impl FnMut(Report, usize),
) -> (Driver, Counts) {
    let threads = checker.handles();
    let model = checker.model();
    let driver = std::thread::scope(|scope| {
        let waiter = scope.spawn(|| {
            // The driver catches every panic, so only stateright's own code could fail here. The
            // counts would then show that states are left.
            threads.into_iter().for_each(|thread| drop(thread.join()));
            let mut driver = model.lock().take().expect("a search ends once");
            // This ends the loop below.
            driver.walk.watcher = None;
            driver
        });
        // If `judge` panics, it must be dropped within this scope, which stops the search.
        let mut judge = judge;
        for report in reported {
            judge(report, checker.unique_state_count());
        }
        waiter.join().unwrap_or_else(|panic| resume_unwind(panic))
    });
    let counts = Counts {
        unique: checker.unique_state_count(),
        generated: checker.state_count(),
    };
    (driver, counts)
}

/// A state as the numbers of its parts. States are equal if their keys are, so all permutations of
/// symmetric nodes are one state.
#[derive(Clone, Debug)]
struct CompiledState {
    vector: Box<StateVector>,
    key: Fingerprint,
    /// The number of transitions on the path by which the search came here.
    depth: usize,
    /// The result of [`Walk::visit`]. stateright asks for each property separately.
    decided: OnceLock<Option<u64>>,
}

impl CompiledState {
    fn new((vector, key): (&StateVector, Fingerprint), depth: usize) -> Self {
        Self {
            vector: vector.into(),
            key,
            depth,
            decided: OnceLock::new(),
        }
    }
}

impl PartialEq for CompiledState {
    fn eq(&self, other: &Self) -> bool {
        self.key == other.key
    }
}

impl Hash for CompiledState {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.key.hash(hasher);
    }
}

/// The compiled form of a model, as stateright sees it.
struct CompiledModel {
    properties: Vec<Property<Self>>,
    /// Taken out when the search has ended, since stateright never gives its model back.
    driver: Mutex<Option<Driver>>,
}

/// All that changes during a search.
struct Driver {
    search: OwnedSearch,
    walk: Walk,
    guard: Guard,
}

impl CompiledModel {
    fn new(model: &DynModel, options: Options, watcher: Option<Watcher>) -> Self {
        let mut properties = for_stateright::convert(model.properties());
        properties.push(Property::always(GOES_ON, |model: &Self, state| {
            model.visit(state).is_some()
        }));
        let driver = Driver {
            search: OwnedSearch::new(model.clone(), |model| {
                Search::for_stateright(model, options)
            }),
            walk: Walk::new(options, watcher),
            guard: Guard::new(),
        };
        Self {
            properties,
            driver: Mutex::new(Some(driver)),
        }
    }

    fn lock(&self) -> MutexGuard<'_, Option<Driver>> {
        self.driver.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Does some work of the search, which may run the user's code. Returns `None` if the search
    /// has ended, or if the work fails.
    fn drive<T>(&self, work: impl FnOnce(&mut Walk, &mut Search<'_>) -> T) -> Option<T> {
        let mut driver = self.lock();
        let Driver {
            search,
            walk,
            guard,
        } = driver.as_mut()?;
        if walk.ending.is_some() {
            return None;
        }
        guard
            .run(|| search.with_dependent_mut(|_, search| work(walk, search)))
            .map_err(|error| walk.ending = Some(Ending::Failed(error)))
            .ok()
    }

    fn visit(&self, state: &CompiledState) -> Option<u64> {
        *state
            .decided
            .get_or_init(|| self.drive(|walk, search| walk.visit(search, state))?)
    }
}

impl Decides for CompiledModel {
    fn decides(&self, property: usize, state: &CompiledState) -> bool {
        self.visit(state).unwrap_or(0) >> property & 1 == 1
    }
}

impl Model for CompiledModel {
    type State = CompiledState;
    /// An action is the state that it leads to, since all successors are computed at once.
    type Action = CompiledState;

    fn init_states(&self) -> Vec<CompiledState> {
        let mut states = Vec::new();
        self.drive(|_, search| {
            search.begin();
            search.hand_over(|initial| states.push(CompiledState::new(initial, 0)));
        });
        states
    }

    fn actions(&self, state: &CompiledState, actions: &mut Vec<CompiledState>) {
        self.drive(|walk, search| walk.expand(search, state, actions));
    }

    fn next_state(&self, _: &CompiledState, action: CompiledState) -> Option<CompiledState> {
        Some(action)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        self.properties.clone()
    }
}

struct Report {
    progress: Progress,
    /// The number of states that stateright has taken from those that wait.
    visited: usize,
}

/// The way to the calling thread, which has `watch`. The search waits for each answer, so that it
/// cannot run ahead of the work that `watch` does for each state.
struct Watcher {
    reports: Sender<Report>,
    answers: Receiver<Option<Ending>>,
}

impl Watcher {
    /// Reports the progress, and returns the reason to end the search, if there is one.
    fn ask(&self, report: Report) -> Option<Ending> {
        let _ = self.reports.send(report);
        self.answers.recv().unwrap_or(Some(Ending::Stopped))
    }
}

/// The reason why a search has ended before its last state.
enum Ending {
    /// A violation, an obstacle to subsumption, a limit of the options, or the user's wish.
    Stopped,
    Outgrown(Reason),
    Failed(CheckError),
}

/// The counts at the beginning of a breadth-first level.
#[derive(Clone, Copy, Default)]
struct LevelStart {
    unique: usize,
    generated: usize,
    cut_off: usize,
}

/// Follows stateright through the states, and decides when the search ends.
struct Walk {
    options: Options,
    watcher: Option<Watcher>,
    started: Instant,
    /// The time of the last report, since the start.
    reported: Duration,
    visited: usize,
    expanded: usize,
    /// The greatest depth of a visited state.
    depth: usize,
    level_start: LevelStart,
    /// True if the rest of this level is evaluated, but not expanded. A breadth-first search ends
    /// only between levels, so that its verdict and counts do not depend on the order within one.
    is_last_level: bool,
    ending: Option<Ending>,
}

impl Walk {
    fn new(options: Options, watcher: Option<Watcher>) -> Self {
        Self {
            options,
            watcher,
            started: Instant::now(),
            reported: Duration::ZERO,
            visited: 0,
            expanded: 0,
            depth: 0,
            level_start: LevelStart::default(),
            is_last_level: false,
            ending: None,
        }
    }

    fn is_breadth_first(&self) -> bool {
        self.options.subsumption == Subsumption::Never
    }

    /// Evaluates the properties in the next state. Returns those that the state decides, a bit for
    /// the index of each, or `None` if the search ends before this state.
    fn visit(&mut self, search: &mut Search<'_>, state: &CompiledState) -> Option<u64> {
        let is_deeper = self.depth < state.depth;
        self.ending = self.reason_to_end(&search.tally, state.depth);
        if self.ending.is_some() {
            return None;
        }
        if is_deeper || self.visited == 0 {
            self.depth = state.depth;
            self.level_start = LevelStart {
                unique: search.tally.unique,
                generated: search.tally.generated,
                cut_off: search.tally.cut_off,
            };
        }
        self.visited += 1;
        search.tally.depth = state.depth;
        let properties = search.space.interner.model.properties();
        let decided = search.evaluate_one(&state.vector);
        let is_last = self.options.depth_max == Some(state.depth)
            || decided != 0
                && self.options.stop != Stop::Never
                && search.tally.violation(properties).is_some();
        if self.is_breadth_first() {
            self.is_last_level |= is_last;
        } else if is_last || search.tally.obstacle(properties).is_some() {
            self.ending = Some(Ending::Stopped);
        }
        Some(decided)
    }

    /// The reason not to visit a further state, which lies at this `depth`.
    fn reason_to_end(&mut self, tally: &Tally, depth: usize) -> Option<Ending> {
        // The initial state is always visited, as in quorate's own search.
        if self.visited == 0 {
            return None;
        }
        let is_deeper = self.depth < depth;
        let is_full = |most| most <= tally.unique;
        if is_deeper && self.is_last_level || self.options.states_max.is_some_and(is_full) {
            return Some(Ending::Stopped);
        }
        let elapsed = self.started.elapsed();
        let is_due = is_deeper
            || self.visited.is_multiple_of(STATES_PER_REPORT)
            || self.reported + REPORT_PAUSE_MAX <= elapsed;
        let watcher = self.watcher.as_ref().filter(|_| is_due)?;
        let ending = watcher.ask(Report {
            progress: Progress {
                unique: tally.unique,
                waiting: tally.unique.saturating_sub(self.visited),
                depth: self.depth.max(depth),
                elapsed,
                ..Progress::default()
            },
            visited: self.visited,
        });
        self.reported = self.started.elapsed();
        // The rest of the last level adds no states, so there is no reason to start anew.
        ending.filter(|ending| !(self.is_last_level && matches!(ending, Ending::Outgrown(_))))
    }

    /// Appends the successors of the state that was visited last.
    fn expand(
        &mut self,
        search: &mut Search<'_>,
        state: &CompiledState,
        successors: &mut Vec<CompiledState>,
    ) {
        if self.is_last_level {
            return;
        }
        self.expanded += 1;
        search.expand_one(&state.vector);
        search.hand_over(|next| successors.push(CompiledState::new(next, state.depth + 1)));
        if self.is_breadth_first() {
            // stateright stores a path as indices into these lists. The order in which the
            // successors are computed depends on the caches.
            successors.sort_unstable_by_key(|successor| successor.key);
        }
    }

    /// The tally of the search, given stateright's `counts`.
    fn conclude(self, search: &mut Search<'_>, counts: Counts) -> Result<Tally, Reason> {
        let is_breadth_first = self.is_breadth_first();
        match self.ending {
            Some(Ending::Outgrown(reason)) => return Err(reason),
            Some(Ending::Failed(error)) => raise(error),
            Some(Ending::Stopped) | None => {}
        }
        let tally = &mut search.tally;
        tally.depth = self.depth;
        // stateright calls a search done whatever has ended it, so only the counts can tell.
        tally.waiting = counts.unique - self.expanded;
        if self.is_last_level {
            // The states of this level that came before the violation have been expanded.
            tally.waiting = tally.unique - self.level_start.unique;
            tally.generated = self.level_start.generated;
            tally.cut_off = self.level_start.cut_off;
        } else if is_breadth_first && tally.waiting == 0 {
            tally.unique = counts.unique;
            tally.generated = counts.generated + tally.cut_off;
            tally.depth += usize::from(counts.unique > 0);
        }
        Ok(search.full_tally())
    }
}

#[cfg(test)]
mod tests {
    use quorate_machine::protocol::{Node, Protocol};
    use quorate_machine::{CallId, NodeId, NodeSet, state};

    use super::*;
    use crate::calls::ModelOf;
    use crate::model::ClusterModel;

    state! {
        /// Each node greets the others once, and remembers the last greeting.
        struct Greeter;
    }

    impl Protocol for Greeter {
        type Call = ();
        type Reply = ();
        type Message = ();
        type Timer = ();
        type Durable = ();
        type Volatile = Option<NodeId>;

        fn on_start(&self, node: &mut Node<Self>) {
            node.set_timer(());
        }

        fn on_call(&self, _: &mut Node<Self>, _: CallId, (): ()) {}

        fn on_message(&self, node: &mut Node<Self>, from: NodeId, (): ()) {
            node.volatile = Some(from);
        }

        fn on_timer(&self, node: &mut Node<Self>, (): ()) {
            node.broadcast(());
        }
    }

    /// stateright rebuilds a path by asking for the same successors again.
    #[test]
    fn without_subsumption_stateright_rebuilds_a_shortest_path() {
        const SOME_IS_ALONE: &str = "some node has not been greeted";
        let model: ModelOf<Greeter> = ClusterModel::of("greetings", 3, Greeter)
            .symmetric(NodeSet::first(3))
            .always(SOME_IS_ALONE, |state| {
                state.running().any(|(_, node)| node.volatile.is_none())
            });
        let model = CompiledModel::new(&model.into(), Options::default(), None);
        let checker = model.checker().spawn_bfs().join();
        let path = checker.discovery(SOME_IS_ALONE).expect("all are greeted");
        // Two nodes send their greetings, and each of the three receives one.
        assert_eq!(path.into_actions().len(), 5);
    }
}
