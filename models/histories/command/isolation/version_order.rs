//! Searches for an order of each key's *unplaced* versions, those whose order no read shows. A
//! version is the state of a key after the writes of one transaction.
//!
//! Versions that directly follow each other form a *chain*. The chains of a key must not overlap:
//! the last writer of one, and its readers, precede the first writer of the next. The search looks
//! only at the pairs that overlap in the current topological order, and chooses an order for each.
//! The *choice* is forced if the opposite order closes a cycle, and is a *guess* if neither does.
//! If both orders close a cycle, the search reverses the latest guess that the cycles rest on, and
//! keeps all choices that do not depend on it (Ginsberg, *Dynamic backtracking*, JAIR 1, 1993).
//!
//! The search is fast only if it starts near a valid order. If the times in the history suggest no
//! such order, the search estimates one from the dependencies.
//!
//! The *shape* of a cycle is its class, such as G1c, and the session or real-time order that it
//! uses. The shape determines which levels forbid the cycle.

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashSet};
use std::ops::ControlFlow;

use foldhash::fast::FixedState;
use quorate_histories::Limit;

use super::anomaly::{Anomaly, AnomalyKind, CycleClass, Dependency, Evidence, Shape};
use super::dependencies::{Chosen, describe, shortened};
use super::effort::Effort;
use super::graph::{Edge, Graph, Label};
use super::history::{Map, NONE};
use super::level::Isolation;
use super::observations::Observations;

/// A sequence of unplaced versions of a key, in which the writer of each version read the previous
/// version.
#[derive(Clone, Copy)]
struct Chain {
    key: u32,
    first_version: u32,
    last_version: u32,
    first_writer: u32,
    last_writer: u32,
    /// An auxiliary node after the readers of the last version, or [`NONE`] if it has none.
    end: u32,
}

/// Two chains of one key, in order.
#[derive(Clone, Copy)]
struct Pair {
    earlier: Chain,
    later: Chain,
}

impl Pair {
    fn reversed(self) -> Self {
        Self {
            earlier: self.later,
            later: self.earlier,
        }
    }
}

/// The premises from which the search concluded that an order of two chains is forced or
/// impossible.
#[derive(Clone, Default)]
struct Reason {
    /// The guesses on which the conclusion rests.
    guesses: BTreeSet<u32>,
    /// The mildest shape among all the cycles that led to the conclusion.
    shape: Shape,
}

impl Reason {
    fn include(&mut self, other: &Self) {
        self.guesses.extend(&other.guesses);
        self.shape = self.shape.or(other.shape);
    }
}

/// The reason why two chains cannot be in some order.
struct Obstacle {
    reason: Reason,
    /// The cycle that the order closes. None if the order failed only after further choices.
    cycle: Option<Vec<Dependency>>,
    /// A choice on the cycle whose shape is not known yet, and so is missing from the reason.
    shapeless_premise: Option<u32>,
}

/// Two chains for which both orders lead to a cycle.
struct Conflict {
    pair: Pair,
    anomaly: Anomaly,
}

struct Choice {
    pair: Pair,
    /// The premises of the choice. The only premise of a guess is the guess itself.
    reason: Reason,
    /// Whether the shape in `reason` has been computed. For an order that was forced before the
    /// first guess, this is put off until a cycle passes through the choice.
    has_shape: bool,
    /// The choices that rest on this one.
    dependents: Vec<u32>,
}

impl Choice {
    /// An estimate of the memory, with the edges and the entries among the dependents of others.
    fn bytes(&self) -> usize {
        400 + 24 * self.reason.guesses.len()
    }
}

pub(super) struct Solver<'a> {
    all: &'a Observations<'a>,
    level: Isolation,
    pub(super) graph: Graph,
    /// The chains of each key that has several.
    keys: Vec<Vec<Chain>>,
    choices: Map<u32, Choice>,
    /// The number of the next choice.
    next: u32,
    may_guess: bool,
    /// The position of each node in the order that was last estimated from the dependencies. Empty
    /// if the times in the history are a good enough guide.
    estimates: Vec<u32>,
    bytes: usize,
}

impl<'a> Solver<'a> {
    /// Prepares a search in the sorted graph of the certain dependencies.
    pub(super) fn new(all: &'a Observations<'a>, level: Isolation, mut graph: Graph) -> Self {
        let mut keys = Vec::new();
        let mut needs_sort = false;
        for (key, index) in all.keys.iter().zip(0..) {
            if key.excuse.applies_at(level) || all.unplaced(key).nth(1).is_none() {
                continue;
            }
            let followers: HashSet<u32, FixedState> =
                all.unplaced(key).map(|at| all.version(at).next).collect();
            let mut chains = Vec::new();
            for first_version in all.unplaced(key).filter(|at| !followers.contains(at)) {
                let mut last_version = first_version;
                while all.version(last_version).next != NONE {
                    last_version = all.version(last_version).next;
                }
                let mut end = NONE;
                for read in all.binding_reads(last_version, level) {
                    if end == NONE {
                        end = graph.auxiliary();
                        needs_sort = true;
                    }
                    graph.link(
                        graph.layout.start(all.read(read).reader),
                        end,
                        Label::Silent,
                    );
                }
                let first_writer = all.version(first_version).writer;
                let last_writer = all.version(last_version).writer;
                chains.push(Chain {
                    key: index,
                    first_version,
                    last_version,
                    first_writer,
                    last_writer,
                    end,
                });
            }
            keys.extend((chains.len() > 1).then_some(chains));
        }
        if needs_sort {
            graph.sort();
        }
        Self {
            all,
            level,
            graph,
            keys,
            choices: Map::default(),
            next: 0,
            may_guess: false,
            estimates: Vec::new(),
            bytes: 0,
        }
    }

    /// Searches until the topological order of the graph explains all reads. If both orders of two
    /// chains fail, calls `report` with the anomaly. If `report` asks to continue, the search
    /// resumes without those two chains.
    pub(super) fn solve(
        &mut self,
        effort: &mut Effort,
        report: &mut dyn FnMut(Anomaly, &mut Effort) -> ControlFlow<()>,
    ) -> Result<(), Limit> {
        let mut keys = std::mem::take(&mut self.keys);
        let needs_balance = !keys.is_empty() && self.all.has_useless_times();
        loop {
            if needs_balance && !self.may_guess {
                self.estimates = self.graph.balance().to_vec();
                effort.spend(self.graph.take_work())?;
            }
            let before = self.next;
            let mut is_valid = true;
            for chains in &mut keys {
                chains.retain(|chain| !self.is_excused(chain));
                chains.sort_by_key(|chain| {
                    self.graph
                        .position(self.graph.layout.commit(chain.first_writer))
                });
                effort.spend(chains.len())?;
                for adjacent in chains.windows(2) {
                    let pair = Pair {
                        earlier: adjacent[0],
                        later: adjacent[1],
                    };
                    if self.holds(pair) {
                        continue;
                    }
                    is_valid = false;
                    if self.holds(pair.reversed())
                        || adjacent.iter().any(|chain| self.is_excused(chain))
                    {
                        continue;
                    }
                    let Some(Conflict { pair, anomaly }) = self.separate(pair, effort)? else {
                        continue;
                    };
                    let level = anomaly.level;
                    if report(anomaly, effort).is_break() {
                        return Ok(());
                    }
                    for chain in [pair.earlier, pair.later] {
                        self.all
                            .version(chain.first_version)
                            .excuse
                            .grant_from(level);
                    }
                }
            }
            if is_valid {
                return Ok(());
            }
            // Guessing begins only after a whole pass has found no forced choice.
            self.may_guess |= self.next == before;
        }
    }

    fn is_excused(&self, chain: &Chain) -> bool {
        self.all
            .version(chain.first_version)
            .excuse
            .applies_at(self.level)
    }

    /// True if the topological order has the chains one after the other.
    fn holds(&self, Pair { earlier, later }: Pair) -> bool {
        let start = |at| self.graph.position(self.graph.layout.start(at));
        let commit = |at| self.graph.position(self.graph.layout.commit(at));
        let mut reads = self.all.binding_reads(earlier.last_version, self.level);
        commit(earlier.last_writer) < start(later.first_writer)
            && reads.all(|read| start(self.all.read(read).reader) < commit(later.first_writer))
    }

    /// The edges that put two chains in order.
    fn edges(
        &self,
        Pair { earlier, later }: Pair,
        choice: u32,
    ) -> impl Iterator<Item = Edge> + use<> {
        let layout = self.graph.layout;
        let written = layout.before(
            earlier.last_writer,
            later.first_writer,
            Label::ChosenWrite(choice),
        );
        let read = Edge {
            from: earlier.end,
            to: layout.commit(later.first_writer),
            label: Label::ChosenRead(choice),
        };
        std::iter::once(written).chain((earlier.end != NONE).then_some(read))
    }

    /// The cycle that ordering the chains as in `pair` would close, if any. Also computes the
    /// missing shapes of the choices that this cycle passes through.
    fn obstacle(&mut self, pair: Pair, effort: &mut Effort) -> Result<Option<Obstacle>, Limit> {
        // A stack of the choices whose shapes are being computed. The shape of each entry depends
        // on the shape of the entry above it, which is an earlier choice.
        let mut sought: Vec<u32> = Vec::new();
        loop {
            effort.spend(self.graph.take_work())?;
            let obstacle = match sought.last() {
                Some(&number) => self.best_cycle(self.choices[&number].pair.reversed(), number),
                None => self.best_cycle(pair, self.next),
            };
            if let Some(premise) = obstacle.as_ref().and_then(|found| found.shapeless_premise) {
                sought.push(premise);
            } else if let Some(number) = sought.pop() {
                let obstacle = obstacle.expect("the choices that forced this one are permanent");
                self.choices.entry(number).and_modify(|choice| {
                    choice.reason.shape = obstacle.reason.shape;
                    choice.has_shape = true;
                });
            } else {
                return Ok(obstacle);
            }
        }
    }

    /// Picks one of the cycles that ordering the chains as in `pair` would close, using only the
    /// choices numbered below `before`. Prefers the cycle that rests on the earliest guesses, and
    /// then the gravest.
    fn best_cycle(&mut self, pair: Pair, before: u32) -> Option<Obstacle> {
        let edges = self.edges(pair, self.next);
        let Self {
            all,
            graph,
            choices,
            ..
        } = self;
        let premise = |label: Label| choices.get(&label.choice()?);
        let is_later = |label: Label| label.choice().is_some_and(|number| number >= before);
        let cost = |label: Label| {
            let is_guessed = premise(label).is_some_and(|choice| !choice.reason.guesses.is_empty());
            // The penalties make the path avoid later choices above all, and then choices that rest
            // on a guess.
            label.cost() + (u64::from(is_guessed) << 44) + (u64::from(is_later(label)) << 60)
        };
        let chosen = |number| {
            let supposed = Evidence::SupposedAfter(pair.earlier.last_writer as usize);
            let (pair, evidence) = choices
                .get(&number)
                .map_or((pair, supposed), |choice| (choice.pair, Evidence::Inferred));
            Some(Chosen {
                key: all.key(pair.later.key).name,
                evidence,
            })
        };
        let obstacles = edges.filter_map(|edge| {
            let edges = graph
                .closes_cycle(edge)
                .then(|| graph.cycle_with(edge, cost))?;
            if edges[1..].iter().any(|edge| is_later(edge.label)) {
                return None;
            }
            let cycle = shortened(describe(all, graph.layout, &edges, chosen));
            let mut reason = Reason {
                shape: Shape::of(&cycle),
                ..Reason::default()
            };
            let mut shapeless_premise = None;
            for edge in &edges {
                let Some(choice) = premise(edge.label) else {
                    continue;
                };
                reason.include(&choice.reason);
                if !choice.has_shape {
                    shapeless_premise = edge.label.choice();
                }
            }
            Some(Obstacle {
                reason,
                cycle: Some(cycle),
                shapeless_premise,
            })
        });
        obstacles.min_by_key(|Obstacle { reason, cycle, .. }| {
            (
                reason.guesses.last().copied(),
                reason.shape,
                cycle.as_ref().map(Vec::len),
            )
        })
    }

    fn closes_cycle(&mut self, pair: Pair) -> bool {
        self.edges(pair, self.next)
            .any(|edge| self.graph.closes_cycle(edge))
    }

    /// Orders two chains that overlap. If both orders close a cycle, reverses the latest guess that
    /// the cycles rest on instead. Returns a conflict if no guess is left to reverse.
    fn separate(&mut self, mut pair: Pair, effort: &mut Effort) -> Result<Option<Conflict>, Limit> {
        // A choice that is forced before the first guess is never retracted, so its reason is
        // computed only on demand. Finding the best cycle for each would be most of the work.
        if !self.may_guess {
            let is_refused = self.closes_cycle(pair);
            let is_reverse_refused = self.closes_cycle(pair.reversed());
            self.charge(effort)?;
            if is_refused != is_reverse_refused {
                self.choose(if is_refused { pair.reversed() } else { pair }, None);
            }
            if !(is_refused && is_reverse_refused) {
                return Ok(None);
            }
        }
        let mut against = self.obstacle(pair, effort)?;
        loop {
            self.charge(effort)?;
            match (against, self.obstacle(pair.reversed(), effort)?) {
                (None, None) => {
                    let guess = Reason {
                        guesses: [self.next].into(),
                        ..Reason::default()
                    };
                    self.choose(self.likelier(pair), Some(guess));
                }
                (None, Some(obstacle)) => self.choose(pair, Some(obstacle.reason)),
                (Some(obstacle), None) => self.choose(pair.reversed(), Some(obstacle.reason)),
                (Some(one), Some(other)) => {
                    let mut reason = one.reason;
                    reason.include(&other.reason);
                    effort.spend(reason.guesses.len())?;
                    let Some(latest) = reason.guesses.pop_last() else {
                        let anomaly = self.anomaly(pair, reason.shape, [one.cycle, other.cycle]);
                        return Ok(Some(Conflict { pair, anomaly }));
                    };
                    pair = self.choices[&latest].pair;
                    against = Some(Obstacle {
                        reason,
                        cycle: None,
                        shapeless_premise: None,
                    });
                    // A guess is among its own dependents, so this retracts the guess too.
                    for dependent in self.choices[&latest].dependents.clone() {
                        self.retract(dependent);
                    }
                    continue;
                }
            }
            return Ok(None);
        }
    }

    /// The order of two chains that departs least from the estimates. The topological order is a
    /// worse guide, since each guess pushes many transactions far from where they belong.
    fn likelier(&self, pair: Pair) -> Pair {
        if self.estimates.is_empty() {
            return pair;
        }
        let estimate = |node: u32| i64::from(self.estimates[node as usize]);
        let departure = |pair| {
            let edges = self.edges(pair, self.next);
            let steps_back = edges.map(|edge| estimate(edge.from) - estimate(edge.to));
            steps_back.max()
        };
        std::cmp::min_by_key(pair, pair.reversed(), |&pair| departure(pair))
    }

    fn charge(&mut self, effort: &mut Effort) -> Result<(), Limit> {
        effort.spend(16 + self.graph.take_work())?;
        effort.hold(if self.next == NONE {
            usize::MAX
        } else {
            self.bytes
        })
    }

    /// Puts two chains in order. The reason may be left out if it rests on no guess.
    fn choose(&mut self, pair: Pair, reason: Option<Reason>) {
        let has_shape = reason.is_some();
        let reason = reason.unwrap_or_default();
        let number = self.next;
        self.next += 1;
        for edge in self.edges(pair, number) {
            assert!(
                self.graph.insert(edge),
                "an order without an obstacle closes no cycle"
            );
        }
        let guesses = reason.guesses.clone();
        let choice = Choice {
            pair,
            reason,
            has_shape,
            dependents: Vec::new(),
        };
        self.bytes += choice.bytes();
        self.choices.insert(number, choice);
        for guess in guesses {
            self.choices
                .entry(guess)
                .and_modify(|guess| guess.dependents.push(number));
        }
    }

    fn retract(&mut self, number: u32) {
        let Some(choice) = self.choices.remove(&number) else {
            return;
        };
        self.bytes -= choice.bytes();
        self.edges(choice.pair, number)
            .for_each(|edge| self.graph.remove(edge));
        for guess in choice.reason.guesses {
            self.choices
                .entry(guess)
                .and_modify(|guess| guess.dependents.retain(|&other| other != number));
        }
    }

    /// Builds the anomaly for two chains of which both orders fail.
    fn anomaly(&self, pair: Pair, shape: Shape, cycles: [Option<Vec<Dependency>>; 2]) -> Anomaly {
        // Chains assume that no update is lost, which only snapshot isolation and stronger levels
        // guarantee. So the anomaly is reported as G-single or milder, whatever its cycles are.
        let shape = shape.or(Shape {
            class: CycleClass::GSingle,
            ..Shape::default()
        });
        let mut anomaly = Anomaly::new(AnomalyKind::Cycle(shape), shape.forbidden_by());
        anomaly.key = Some(self.all.key(pair.later.key).name);
        let mut cycles: Vec<_> = cycles.into_iter().flatten().collect();
        if let [only] = &mut cycles[..] {
            for edge in only
                .iter_mut()
                .filter(|edge| matches!(edge.evidence, Evidence::SupposedAfter(_)))
            {
                edge.evidence = Evidence::Inferred;
            }
        }
        // The order with the milder cycle is more likely the true one, so that cycle is shown
        // first.
        cycles.sort_by_key(|cycle| Reverse(Shape::of(cycle).class));
        cycles.into_iter().fold(anomaly, Anomaly::with_cycle)
    }
}
