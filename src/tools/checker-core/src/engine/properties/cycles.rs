//! Liveness: infinite, weakly fair runs that never reach a goal.
//!
//! A property of the kind [`Kind::Eventually`](crate::property::Kind::Eventually) is
//! violated if, on some *weakly fair* run, the goal is missed forever from some point on. In a
//! finite model such a run ends up in one strongly connected component of the states that miss the
//! goal. The component is fair if, for each [`ActionId`] that requires fairness, it has a state in
//! which the action is disabled or a transition that takes it. If a component is not fair, no part
//! of it is: the neglected action is enabled in all of it. So it is enough to check each maximal
//! component once.
//!
//! The counterexample is a *lasso*: a shortest path into the component and a fair cycle in it. If
//! no action requires fairness, the run may stop there, and the cycle is empty.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};

use crate::engine::space::Space;
use crate::engine::storage::ids_and_hashes::{
    ActionId, Fingerprint, Input, NONE, RETRY, StateVector, low, short,
};
use crate::engine::storage::state_vectors::StateVectors;
use crate::engine::successors::Successors;

/// The state graph.
#[derive(Default)]
struct Graph {
    vectors: StateVectors,
    /// Length of a shortest path to each state.
    levels: Vec<usize>,
    /// The first edge to each state: its source and its action.
    parents: Vec<Option<(u32, ActionId)>>,
    /// The end of each state's edges in `edges`.
    ends: Vec<usize>,
    edges: Vec<(ActionId, u32)>,
    /// For each state, whether the goal is false there.
    misses: Vec<bool>,
}

/// Stands for every state outside the boundary.
const OUTSIDE: u32 = u32::MAX;
/// Marks a state that Tarjan's algorithm has not visited yet.
const UNSEEN: u32 = u32::MAX;

/// Finds a lasso that violates the property with this index. Returns the path into the cycle and
/// one round of the cycle. Each action is given by its index among the actions enabled at that
/// point.
pub(crate) fn lasso(space: &mut Space<'_>, property: usize) -> Option<Vec<usize>> {
    let graph = Graph::new(space, property);
    let entry = |component: &Vec<u32>| {
        let rank = |state: &u32| {
            (
                graph.levels[*state as usize],
                graph.fingerprint(*state),
                *state,
            )
        };
        component.iter().map(rank).min()
    };
    let components = graph.components().into_iter();
    let fair = components.filter(|component| graph.is_fair(component));
    let (component, (_, _, entry)) = fair
        .filter_map(|component| Some((entry(&component)?, component)))
        .min_by_key(|(entry, _)| *entry)
        .map(|(entry, component)| (component, entry))?;
    let mut steps = graph.path_to(entry);
    steps.extend(graph.fair_cycle(entry, &component));
    Some(retrace(space, &graph, &steps))
}

/// Identifies the action behind a transition, which takes `step` from a state with this
/// `environment` to the state `next`.
fn action(space: &Space<'_>, environment: u32, step: u32, next: &StateVector) -> ActionId {
    let environment = space.environments.get(environment);
    if step == NONE {
        let after = space.environments.get(next[space.node_count]);
        return match (environment.adversary.partition, after.adversary.partition) {
            (Some(_), None) => ActionId::Heal,
            _ => ActionId::Fault,
        };
    }
    let (node, input) = space.cause(step);
    let place = space.stepped(step).place;
    match input {
        Input::Message(envelope) if !space.is_forged(input) => ActionId::Deliver(envelope),
        Input::Message(_) | Input::Crash => ActionId::Fault,
        Input::Timer(at) => ActionId::Fire(place, space.timers(node)[at as usize].number),
        Input::Boot(lost) => ActionId::Restart(place, lost),
        Input::Call(call) => {
            let caller = environment.calls.iter().find(|(_, next)| *next == call);
            match caller.expect("a client makes the call").0 {
                RETRY.. => ActionId::Fault,
                client => ActionId::Call(client),
            }
        }
    }
}

impl Graph {
    fn new(space: &mut Space<'_>, property: usize) -> Self {
        let mut graph = Self::default();
        let mut numbers: HashMap<Fingerprint, u32> = HashMap::new();
        let (vector, fingerprint) = space.initial();
        graph.add(
            &vector,
            fingerprint,
            0,
            None,
            misses(space, property, &vector),
        );
        numbers.insert(fingerprint, 0);

        let mut at = 0;
        let mut successors = Successors::default();
        while at < graph.vectors.len() {
            let number = short(at);
            let source = graph.vectors.get(at).0;
            let vectors = space.successors(source, &mut successors);
            let actions = (0..vectors.len()).map(|at| {
                action(
                    space,
                    source[space.node_count],
                    successors.step(at),
                    vectors.get(at).0,
                )
            });
            let mut edges: Vec<(usize, ActionId)> = actions.enumerate().collect();
            // The order of the edges determines which of several lassos is reported.
            edges.sort_by_key(|(at, action)| match action {
                ActionId::Deliver(_) => (0, 0),
                ActionId::Fire(..) | ActionId::Restart(..) => (1, 0),
                ActionId::Call(client) => (2, *client),
                ActionId::Heal | ActionId::Fault => (3, u32::from(successors.step(*at) != NONE)),
            });
            for (place, action) in edges {
                let (vector, fingerprint) = vectors.get(place);
                let known = numbers.get(&fingerprint).copied();
                let next = known.unwrap_or_else(|| {
                    if !space.is_within_boundary(vector) {
                        numbers.insert(fingerprint, OUTSIDE);
                        return OUTSIDE;
                    }
                    let next = short(graph.vectors.len());
                    let level = graph.levels[at] + 1;
                    let misses = misses(space, property, vector);
                    graph.add(vector, fingerprint, level, Some((number, action)), misses);
                    numbers.insert(fingerprint, next);
                    next
                });
                // An edge to `OUTSIDE` is kept, so that its action still counts as enabled.
                // Otherwise a run that stops at the boundary would look fair.
                graph.edges.push((action, next));
            }

            graph.ends.push(graph.edges.len());
            at += 1;
        }
        graph
    }

    fn add(
        &mut self,
        vector: &StateVector,
        fingerprint: Fingerprint,
        level: usize,
        parent: Option<(u32, ActionId)>,
        misses: bool,
    ) {
        self.vectors.push(vector, fingerprint);
        self.levels.push(level);
        self.parents.push(parent);
        self.misses.push(misses);
    }

    fn fingerprint(&self, state: u32) -> u64 {
        low(self.vectors.get(state as usize).1)
    }

    fn edges(&self, state: u32) -> &[(ActionId, u32)] {
        let at = state as usize;
        let start = at.checked_sub(1).map_or(0, |before| self.ends[before]);
        &self.edges[start..self.ends[at]]
    }

    /// The actions that are enabled in a state and require fairness.
    fn enabled(&self, state: u32) -> BTreeSet<ActionId> {
        let actions = self.edges(state).iter().map(|(action, _)| *action);
        actions.filter(ActionId::requires_fairness).collect()
    }

    /// The strongly connected components of the states that miss the goal (Tarjan's algorithm,
    /// without recursion).
    fn components(&self) -> Vec<Vec<u32>> {
        let count = self.misses.len();
        let mut order = vec![UNSEEN; count];
        let mut low = vec![0; count];
        let mut is_open = vec![false; count];
        let mut open = Vec::new();
        let mut found = Vec::new();
        let mut next = 0;
        for root in (0..count).filter(|at| self.misses[*at]) {
            if order[root] != UNSEEN {
                continue;
            }
            // The depth-first stack: each state with the number of its edges followed so far.
            let mut path = vec![(short(root), 0)];
            while let Some((state, followed)) = path.last_mut() {
                let at = *state as usize;
                let state_now = *state;
                if *followed == 0 {
                    order[at] = next;
                    low[at] = next;
                    next += 1;
                    open.push(state_now);
                    is_open[at] = true;
                }
                let edge = self.edges(state_now).get(*followed);
                *followed += 1;
                let Some((_, to)) = edge else {
                    path.pop();
                    if let Some((before, _)) = path.last() {
                        let before = *before as usize;
                        low[before] = low[before].min(low[at]);
                    }
                    if low[at] == order[at] {
                        let start = open.iter().rposition(|other| *other == state_now);
                        let component = open.split_off(start.expect("it is open"));
                        for state in &component {
                            is_open[*state as usize] = false;
                        }
                        // A single state without a loop counts too: a run may stop there if no
                        // enabled action requires fairness.
                        found.push(component);
                    }
                    continue;
                };
                if *to == OUTSIDE || !self.misses[*to as usize] {
                    continue;
                }
                let there = *to as usize;
                if order[there] == UNSEEN {
                    path.push((*to, 0));
                } else if is_open[there] {
                    low[at] = low[at].min(order[there]);
                }
            }
        }
        found
    }

    /// True if a weakly fair run may stay in the component forever.
    fn is_fair(&self, component: &[u32]) -> bool {
        let Some(first) = component.first() else {
            return false;
        };
        let members: BTreeSet<u32> = component.iter().copied().collect();
        // Weak fairness is violated only by an action that is enabled in every state of the
        // component, so the actions of any one state include all candidates.
        let mut postponed = self.enabled(*first);
        for state in component {
            if postponed.is_empty() {
                return true;
            }
            let here = self.enabled(*state);
            postponed.retain(|action| here.contains(action));
            for (action, to) in self.edges(*state) {
                if members.contains(to) {
                    postponed.remove(action);
                }
            }
        }
        postponed.is_empty()
    }

    /// A shortest path from the initial state.
    fn path_to(&self, to: u32) -> Vec<(ActionId, u32)> {
        let mut steps = Vec::new();
        let mut at = to;
        while let Some((from, action)) = self.parents[at as usize] {
            steps.push((action, at));
            at = from;
        }
        steps.reverse();
        steps
    }

    /// The order in which a cycle takes postponed actions. Messages and timers are ordered by their
    /// first edge, since their numbers depend on the order in which the engine computed steps.
    fn rank(&self, action: ActionId) -> (ActionId, Option<usize>) {
        let kind = match action {
            ActionId::Deliver(_) => ActionId::Deliver(0),
            ActionId::Fire(place, _) => ActionId::Fire(place, 0),
            ActionId::Call(_) | ActionId::Restart(..) | ActionId::Heal | ActionId::Fault => action,
        };
        (
            kind,
            self.edges.iter().position(|(taken, _)| *taken == action),
        )
    }

    /// Builds a cycle through `entry` within a fair component. Each action that requires fairness
    /// is either taken or disabled somewhere on the cycle.
    fn fair_cycle(&self, entry: u32, component: &[u32]) -> Vec<(ActionId, u32)> {
        let members: BTreeSet<u32> = component.iter().copied().collect();
        let mut postponed = self.enabled(entry);
        let mut steps = Vec::new();
        let mut at = entry;
        while let Some(action) = postponed
            .iter()
            .copied()
            .min_by_key(|action| self.rank(*action))
        {
            let segment = self.segment(at, &members, |state, last| {
                last == Some(action) || !self.enabled(state).contains(&action)
            });
            for (action, state) in &segment {
                postponed.remove(action);
                let here = self.enabled(*state);
                postponed.retain(|action| here.contains(action));
                at = *state;
            }
            steps.extend(segment);
        }
        steps.extend(self.segment(at, &members, |state, _| state == entry));
        steps
    }

    /// A shortest path among `members` to a state for which `arrives` is true, given the state and
    /// the last action.
    fn segment(
        &self,
        from: u32,
        members: &BTreeSet<u32>,
        arrives: impl Fn(u32, Option<ActionId>) -> bool,
    ) -> Vec<(ActionId, u32)> {
        if arrives(from, None) {
            return Vec::new();
        }
        let mut parents: BTreeMap<u32, (u32, ActionId)> = BTreeMap::new();
        let mut queue = VecDeque::from([from]);
        while let Some(state) = queue.pop_front() {
            for (action, to) in self.edges(state) {
                if !members.contains(to) {
                    continue;
                }
                // Test the edge even if `to` was seen before, because `arrives` may be waiting for
                // this particular action.
                if arrives(*to, Some(*action)) {
                    let mut steps = vec![(*action, *to)];
                    let mut at = state;
                    while at != from {
                        let (before, action) = parents[&at];
                        steps.push((action, at));
                        at = before;
                    }
                    steps.reverse();
                    return steps;
                }
                if *to != from && !parents.contains_key(to) {
                    parents.insert(*to, (state, *action));
                    queue.push_back(*to);
                }
            }
        }
        unreachable!("a component that is fair and strongly connected has such a path")
    }
}

/// True if a state misses the goal of a property.
fn misses(space: &Space<'_>, property: usize, vector: &StateVector) -> bool {
    let goal = &space.rules.properties[property].condition;
    space.is_starting(vector) || !goal.holds(&space.view(vector))
}

/// Replays `steps`, and returns the index of each among the actions enabled at that point.
fn retrace(space: &mut Space<'_>, graph: &Graph, steps: &[(ActionId, u32)]) -> Vec<usize> {
    let mut path = Vec::with_capacity(steps.len());
    for (action, to) in steps {
        let wanted = graph.fingerprint(*to);
        let offers = space.offers(&path);
        let taken = offers.iter().position(|(offered, next)| {
            offered == action
                && next
                    .as_ref()
                    .is_some_and(|(_, fingerprint)| low(*fingerprint) == wanted)
        });
        path.push(taken.expect("the path can be replayed"));
    }
    path
}
