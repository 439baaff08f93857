//! Causal consistency of session histories.
//!
//! A session is the sequence of operations of one client, with their results. Sessions have no
//! common clock: unlike in [`quorate_checker::histories`], real-time order between them does
//! not count. There are two criteria:
//!
//! - [`causal`]: weak causal consistency (`CC`). Operations have a causal order that extends the
//!   session order. For each get, the operations that causally precede it (its *causes*) can be
//!   arranged in a sequence that respects the causal order and explains the get's result. Different
//!   gets may use different sequences.
//! - [`convergent`]: causal convergence (`CCv`). In addition, a single sequence of all operations
//!   explains all gets. Causal+ stores guarantee this criterion (Lloyd et al., SOSP 2011).
//!
//! The definitions are those of Bouajjani, Enea, Guerraoui and Hamza, *On Verifying Causal
//! Consistency* (POPL 2017). Both problems are NP-complete in general, and polynomial if no two
//! puts write the same value to one key: then a history is consistent if and only if it has none of
//! a few *bad patterns*. A history in which two puts do write the same value to one key is rejected
//! as ambiguous.
//!
//! # Complexity
//!
//! The causal order is the transitive closure of session order and reads-from. Each session is
//! totally ordered, so the causal order can be kept as one vector clock per operation. For a get,
//! it is enough to check the last put to its key that precedes it in each session. So *n*
//! operations in *k* sessions take O(*n·k* log *n*) steps, whereas a literal search for the bad
//! patterns takes O(*n*³). This follows Biswas and Enea, *On the Complexity of Checking
//! Transactional Consistency*, OOPSLA 2019, for a fixed number of sessions.
//!
//! # Unknown outcomes
//!
//! A put that never returned may have taken effect at any later time, or not at all. Such a put
//! follows the earlier operations of its session, but does not precede the later ones. It is
//! therefore treated as a session of its own, and counts towards *k*. A get that never returned
//! carries no information, and must be left out of the history.

use std::collections::BTreeMap;
use std::error::Error;
use std::fmt::{self, Display};

use serde::{Deserialize, Serialize};

/// An operation of a client, with its result.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Operation<K, V> {
    /// Writes a value.
    Put {
        /// The key that is written.
        key: K,
        /// The value, which no other put writes to this key.
        value: V,
        /// True if the client received the reply.
        returned: bool,
    },
    /// Reads a value.
    Get {
        /// The key that is read.
        key: K,
        /// The result, if the key had a value.
        value: Option<V>,
    },
}

/// The position of an operation in a history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Place {
    /// Index of the session.
    pub session: usize,
    /// Index of the operation in its session.
    pub operation: usize,
}

/// Writes the fifth operation of the third session as `2.4`.
impl Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.session, self.operation)
    }
}

/// The reason why a history is rejected. The names in italics are those of the bad patterns in
/// Bouajjani et al.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Pattern {
    /// Two puts write the same value to one key, so reads-from is ambiguous. The history may be
    /// consistent or not.
    Ambiguous(Place, Place),
    /// *`ThinAirRead`*: a get returned a value that was never written.
    ThinAir(Place),
    /// *`CyclicCO`*: an operation is among its own causes.
    CyclicCauses(Place),
    /// *`WriteCOInitRead`*: a get returned nothing, though a put is among its causes.
    PutBeforeNothing {
        /// A put to the key of the get, which causally precedes the get.
        put: Place,
        /// The get that found no value.
        get: Place,
    },
    /// *`WriteCORead`*: a get returned a stale value. Another put causally follows the put that was
    /// read, and causally precedes the get.
    Overwritten {
        /// The put that was read.
        seen: Place,
        /// The put that overwrites it.
        newer: Place,
        /// The get that returned the value of `seen`.
        get: Place,
    },
    /// *`CyclicCF`*: no single order of concurrent puts explains all gets, since this operation
    /// would precede itself.
    CyclicConflicts(Place),
}

impl Display for Pattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ambiguous(one, other) => write!(f, "{one} and {other} put one value to one key"),
            Self::ThinAir(get) => write!(f, "{get} read a value that was never written"),
            Self::CyclicCauses(place) => write!(f, "{place} is among its own causes"),
            Self::PutBeforeNothing { put, get } => {
                write!(f, "{get} saw nothing, though {put} is among its causes")
            }
            Self::Overwritten { seen, newer, get } => {
                write!(
                    f,
                    "{get} saw {seen}, which {newer}, among its causes, overwrites"
                )
            }
            Self::CyclicConflicts(place) => {
                write!(
                    f,
                    "no order of concurrent puts has {place} after all it must follow"
                )
            }
        }
    }
}

impl Error for Pattern {}

/// Checks weak causal consistency: no effect is seen before its cause.
///
/// # Errors
///
/// A bad pattern of the history.
pub fn causal<K: Ord, V: Ord>(sessions: &[Vec<Operation<K, V>>]) -> Result<(), Pattern> {
    Causes::of(sessions)?.check(&mut |_, _| {})
}

/// Checks causal convergence: the history is causally consistent, and a single order of concurrent
/// puts explains all gets.
///
/// # Errors
///
/// A bad pattern of the history.
pub fn convergent<K: Ord, V: Ord>(sessions: &[Vec<Operation<K, V>>]) -> Result<(), Pattern> {
    let causes = Causes::of(sessions)?;
    let mut after = causes.after.clone();
    causes.check(&mut |overwritten, seen| after[overwritten].push(seen))?;
    match order(&after) {
        Ok(_) => Ok(()),
        Err(stuck) => Err(Pattern::CyclicConflicts(causes.places[stuck])),
    }
}

/// The causal order of a history. Operations are numbered consecutively and grouped into totally
/// ordered *chains*: the completed operations of one session, or a single put that never returned.
struct Causes<'a, K, V> {
    sessions: &'a [Vec<Operation<K, V>>],
    /// The position of each operation.
    places: Vec<Place>,
    /// The chain of each operation, and its index there.
    links: Vec<(usize, usize)>,
    /// The direct successors of each operation, by session order and reads-from.
    after: Vec<Vec<usize>>,
    /// The vector clock of each operation: for each chain, the number of its operations that
    /// causally precede this operation or are this operation.
    clocks: Vec<Vec<usize>>,
    /// The put that each get reads from.
    seen: BTreeMap<usize, usize>,
    /// For each key and each chain, the chain's puts to that key, in order.
    puts: BTreeMap<&'a K, BTreeMap<usize, Vec<usize>>>,
}

impl<'a, K: Ord, V: Ord> Causes<'a, K, V> {
    fn of(sessions: &'a [Vec<Operation<K, V>>]) -> Result<Self, Pattern> {
        let mut causes = Self {
            sessions,
            places: Vec::new(),
            links: Vec::new(),
            after: Vec::new(),
            clocks: Vec::new(),
            seen: BTreeMap::new(),
            puts: BTreeMap::new(),
        };
        let writers = causes.link()?;
        causes.read(&writers)?;
        let order =
            order(&causes.after).map_err(|stuck| Pattern::CyclicCauses(causes.places[stuck]))?;
        causes.count(&order);
        Ok(causes)
    }

    fn operation(&self, at: usize) -> &'a Operation<K, V> {
        let Place { session, operation } = self.places[at];
        &self.sessions[session][operation]
    }

    /// Builds the chains. Returns a map from each key and value to the put that wrote them.
    fn link(&mut self) -> Result<BTreeMap<(&'a K, &'a V), usize>, Pattern> {
        let mut writers = BTreeMap::new();
        let mut lone = self.sessions.len();
        for (session, operations) in self.sessions.iter().enumerate() {
            let mut last: Option<usize> = None;
            let mut length = 0;
            for (index, operation) in operations.iter().enumerate() {
                let at = self.places.len();
                let place = Place {
                    session,
                    operation: index,
                };
                self.places.push(place);
                self.after.push(Vec::new());
                if let Some(last) = last {
                    self.after[last].push(at);
                }
                let pending = matches!(operation, Operation::Put { returned, .. } if !returned);
                let link = if pending {
                    (lone, 0)
                } else {
                    (session, length)
                };
                self.links.push(link);
                if pending {
                    lone += 1;
                } else {
                    last = Some(at);
                    length += 1;
                }
                if let Operation::Put { key, value, .. } = operation {
                    if let Some(other) = writers.insert((key, value), at) {
                        return Err(Pattern::Ambiguous(self.places[other], place));
                    }
                    let chains = self.puts.entry(key).or_default();
                    chains.entry(link.0).or_default().push(at);
                }
            }
        }
        Ok(writers)
    }

    /// Finds the put that each get reads from.
    fn read(&mut self, writers: &BTreeMap<(&'a K, &'a V), usize>) -> Result<(), Pattern> {
        for at in 0..self.places.len() {
            let Operation::Get {
                key,
                value: Some(value),
            } = self.operation(at)
            else {
                continue;
            };
            let Some(put) = writers.get(&(key, value)) else {
                return Err(Pattern::ThinAir(self.places[at]));
            };
            self.seen.insert(at, *put);
            self.after[*put].push(at);
        }
        Ok(())
    }

    /// Computes the vector clocks, in a topological order.
    fn count(&mut self, order: &[usize]) {
        let chains = self.links.iter().map(|(chain, _)| chain + 1).max();
        self.clocks = vec![vec![0; chains.unwrap_or(0)]; self.places.len()];
        for at in order {
            let (chain, place) = self.links[*at];
            let mut clock = std::mem::take(&mut self.clocks[*at]);
            clock[chain] = place + 1;
            for next in &self.after[*at] {
                for (count, more) in self.clocks[*next].iter_mut().zip(&clock) {
                    *count = (*count).max(*more);
                }
            }
            self.clocks[*at] = clock;
        }
    }

    /// True if `one` causally precedes `other`, or is the same operation.
    fn is_before(&self, one: usize, other: usize) -> bool {
        let (chain, place) = self.links[one];
        place < self.clocks[other][chain]
    }

    /// Checks that no get returns a stale value. For each get and each chain, it is enough to look
    /// at the chain's last put to the same key that causally precedes the get.
    ///
    /// If the get read from another put, and that other put does not causally precede the last put,
    /// then convergence requires the last put to be ordered first. This is reported by calling
    /// `conflict(last put, put that was read)`.
    fn check(&self, conflict: &mut impl FnMut(usize, usize)) -> Result<(), Pattern> {
        for at in 0..self.places.len() {
            let Operation::Get { key, .. } = self.operation(at) else {
                continue;
            };
            let seen = self.seen.get(&at).copied();
            for puts in self.puts.get(key).into_iter().flat_map(BTreeMap::values) {
                let before = puts.partition_point(|put| self.is_before(*put, at));
                let Some(last) = before.checked_sub(1).map(|last| puts[last]) else {
                    continue;
                };
                let put = self.places[last];
                let get = self.places[at];
                match seen {
                    None => return Err(Pattern::PutBeforeNothing { put, get }),
                    Some(seen) if seen == last => {}
                    Some(seen) if self.is_before(seen, last) => {
                        return Err(Pattern::Overwritten {
                            seen: self.places[seen],
                            newer: put,
                            get,
                        });
                    }
                    Some(seen) => conflict(last, seen),
                }
            }
        }
        Ok(())
    }
}

/// Sorts the operations topologically (Kahn 1962). If there is a cycle, the error is an operation
/// that lies on a cycle or is reachable from one.
fn order(after: &[Vec<usize>]) -> Result<Vec<usize>, usize> {
    let mut before = vec![0_usize; after.len()];
    for next in after.iter().flatten() {
        before[*next] += 1;
    }
    let mut order: Vec<usize> = (0..after.len()).filter(|at| before[*at] == 0).collect();
    let mut done = 0;
    while let Some(at) = order.get(done).copied() {
        done += 1;
        for next in &after[at] {
            before[*next] -= 1;
            if before[*next] == 0 {
                order.push(*next);
            }
        }
    }
    let stuck = before.iter().position(|count| *count > 0);
    stuck.map_or(Ok(order), Err)
}

/// Tests published examples, and compares random histories with the definition.
#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::{Operation, Pattern, Place, causal, convergent};

    type One = Operation<&'static str, u32>;

    fn put(key: &'static str, value: u32) -> One {
        Operation::Put {
            key,
            value,
            returned: true,
        }
    }

    fn lost(key: &'static str, value: u32) -> One {
        Operation::Put {
            key,
            value,
            returned: false,
        }
    }

    fn got(key: &'static str, value: u32) -> One {
        let value = Some(value);
        Operation::Get { key, value }
    }

    fn nothing(key: &'static str) -> One {
        Operation::Get { key, value: None }
    }

    fn at(session: usize, operation: usize) -> Place {
        Place { session, operation }
    }

    #[test]
    fn an_effect_without_its_cause_is_refused() {
        let history = [
            vec![put("question", 1)],
            vec![got("question", 1), put("answer", 2)],
            vec![got("answer", 2), nothing("question")],
        ];
        let why = Pattern::PutBeforeNothing {
            put: at(0, 0),
            get: at(2, 1),
        };
        assert_eq!(causal(&history), Err(why));
        let in_order = [
            vec![put("question", 1)],
            vec![got("question", 1), put("answer", 2)],
            vec![nothing("question"), got("answer", 2), got("question", 1)],
        ];
        assert_eq!(convergent(&in_order), Ok(()));
    }

    #[test]
    fn an_overwritten_value_is_not_read_again() {
        let history = [
            vec![put("x", 1), put("x", 2)],
            vec![got("x", 2), got("x", 1)],
        ];
        let why = Pattern::Overwritten {
            seen: at(0, 0),
            newer: at(0, 1),
            get: at(1, 1),
        };
        assert_eq!(causal(&history), Err(why));
    }

    #[test]
    fn a_value_that_no_put_wrote_is_refused() {
        let history = [vec![put("x", 1)], vec![got("y", 1)]];
        assert_eq!(causal(&history), Err(Pattern::ThinAir(at(1, 0))));
    }

    #[test]
    fn a_value_of_a_later_put_is_refused() {
        let history = [
            vec![got("x", 1), put("y", 2)],
            vec![got("y", 2), put("x", 1)],
        ];
        assert!(matches!(causal(&history), Err(Pattern::CyclicCauses(_))));
    }

    #[test]
    fn two_puts_of_one_value_are_ambiguous() {
        let history = [vec![put("x", 1), put("y", 1)], vec![put("x", 1)]];
        assert_eq!(
            causal(&history),
            Err(Pattern::Ambiguous(at(0, 0), at(1, 0)))
        );
    }

    /// Bouajjani et al., figure 3a: each session reads the other's put last.
    #[test]
    fn two_orders_of_concurrent_puts_are_causal_but_not_convergent() {
        let history = [
            vec![put("x", 1), got("x", 2)],
            vec![put("x", 2), got("x", 1)],
        ];
        assert_eq!(causal(&history), Ok(()));
        assert!(matches!(
            convergent(&history),
            Err(Pattern::CyclicConflicts(_))
        ));
    }

    /// Convergence needs one order of concurrent puts for all keys.
    #[test]
    fn a_cycle_of_orders_of_two_keys_is_causal_but_not_convergent() {
        let history = [
            vec![put("x", 1), put("y", 1)],
            vec![put("y", 2), put("x", 2)],
            vec![got("x", 2), got("x", 1)],
            vec![got("y", 1), got("y", 2)],
        ];
        // A read of x = 1 after x = 2 orders that put, and so y = 2, before x = 1.
        assert_eq!(causal(&history), Ok(()));
        assert!(matches!(
            convergent(&history),
            Err(Pattern::CyclicConflicts(_))
        ));
    }

    #[test]
    fn a_put_of_unknown_outcome_may_take_effect_late_or_never() {
        let never = [vec![put("x", 1), lost("x", 2), got("x", 1)]];
        assert_eq!(convergent(&never), Ok(()));
        let late = [vec![put("x", 1), lost("x", 2), got("x", 1), got("x", 2)]];
        assert_eq!(convergent(&late), Ok(()));
        let back = [vec![put("x", 1), lost("x", 2), got("x", 2), got("x", 1)]];
        assert!(causal(&back).is_err());
        let without_cause = [
            vec![put("x", 1), lost("y", 2)],
            vec![got("y", 2), nothing("x")],
        ];
        assert!(causal(&without_cause).is_err());
    }

    /// The definition as written (Bouajjani et al., table 1): some subset of the puts of unknown
    /// outcome, some total order, and some causal order within it that extends the session order
    /// explain every get.
    struct Definition {
        operations: Vec<One>,
        /// The session order: pairs of operations, the earlier one first.
        sessions: Vec<(usize, usize)>,
    }

    impl Definition {
        fn of(history: &[Vec<One>]) -> Self {
            let mut operations = Vec::new();
            let mut sessions = Vec::new();
            for session in history {
                let mut returned: Vec<usize> = Vec::new();
                for one in session {
                    let place = operations.len();
                    sessions.extend(returned.iter().map(|earlier| (*earlier, place)));
                    if !is_lost(one) {
                        returned.push(place);
                    }
                    operations.push(one.clone());
                }
            }
            Self {
                operations,
                sessions,
            }
        }

        fn holds(&self, converges: bool) -> bool {
            let count = self.operations.len();
            let lost: Vec<usize> = (0..count)
                .filter(|one| is_lost(&self.operations[*one]))
                .collect();
            (0..1_usize << lost.len()).any(|subset| {
                let absent = |one: usize| {
                    let place = lost.iter().position(|other| *other == one);
                    place.is_some_and(|place| subset >> place & 1 == 1)
                };
                let present: Vec<usize> = (0..count).filter(|one| !absent(*one)).collect();
                orders(&present, &self.sessions)
                    .any(|order| self.some_causal_order(&order, converges))
            })
        }

        /// True if some causal order within this total order explains every get.
        fn some_causal_order(&self, order: &[usize], converges: bool) -> bool {
            let pairs: Vec<(usize, usize)> = (0..order.len())
                .flat_map(|later| (0..later).map(move |earlier| (earlier, later)))
                .collect();
            (0..1_u32 << pairs.len()).any(|bits| {
                let chosen = |earlier: usize, later: usize| {
                    let place = pairs.iter().position(|pair| *pair == (earlier, later));
                    place.is_some_and(|place| bits >> place & 1 == 1)
                };
                let is_closed = pairs.iter().all(|(a, b)| {
                    !chosen(*a, *b) || (*b..order.len()).all(|c| !chosen(*b, c) || chosen(*a, c))
                });
                let place = |one| order.iter().position(|other| *other == one);
                let extends = self.sessions.iter().all(|(earlier, later)| {
                    match (place(*earlier), place(*later)) {
                        (Some(earlier), Some(later)) => chosen(earlier, later),
                        _ => true,
                    }
                });
                is_closed
                    && extends
                    && (0..order.len()).all(|get| {
                        let past: Vec<usize> = (0..get).filter(|one| chosen(*one, get)).collect();
                        let Operation::Get { key, value } = &self.operations[order[get]] else {
                            return true;
                        };
                        let explains = |past: &[usize]| {
                            let mut store = BTreeMap::new();
                            for one in past {
                                if let Operation::Put { key, value, .. } =
                                    &self.operations[order[*one]]
                                {
                                    store.insert(*key, *value);
                                }
                            }
                            store.get(key).copied() == *value
                        };
                        let before: Vec<(usize, usize)> = pairs
                            .iter()
                            .copied()
                            .filter(|(a, b)| chosen(*a, *b))
                            .collect();
                        if converges {
                            explains(&past)
                        } else {
                            orders(&past, &before).any(|order| explains(&order))
                        }
                    })
            })
        }
    }

    fn is_lost(one: &One) -> bool {
        matches!(one, Operation::Put { returned, .. } if !returned)
    }

    /// Every order of `items` in which the first of each pair is before the second.
    fn orders(items: &[usize], before: &[(usize, usize)]) -> std::vec::IntoIter<Vec<usize>> {
        fn go(
            left: &[usize],
            before: &[(usize, usize)],
            taken: &mut Vec<usize>,
            all: &mut Vec<Vec<usize>>,
        ) {
            if left.is_empty() {
                all.push(taken.clone());
            }
            for one in left {
                if before
                    .iter()
                    .any(|(first, then)| then == one && left.contains(first))
                {
                    continue;
                }
                let rest: Vec<usize> = left.iter().copied().filter(|other| other != one).collect();
                taken.push(*one);
                go(&rest, before, taken, all);
                taken.pop();
            }
        }
        let mut all = Vec::new();
        go(items, before, &mut Vec::new(), &mut all);
        all.into_iter()
    }

    /// Three sessions with at most five operations in all. Each put has a value of its own.
    fn history() -> impl Strategy<Value = Vec<Vec<One>>> {
        let one = (0..3_usize, 0..2_usize, 0..6_u32, 0..5_u32);
        vec(one, 1..6).prop_map(|ones| {
            let mut history = vec![Vec::new(); 3];
            let puts = ones.iter().filter(|(_, _, kind, _)| *kind < 3).count();
            let puts = u32::try_from(puts).expect("a few");
            let mut next = 0;
            for (session, key, kind, seen) in ones {
                let key = ["x", "y"][key];
                history[session].push(match kind {
                    0..3 => {
                        next += 1;
                        if kind == 0 && seen == 0 {
                            lost(key, next)
                        } else {
                            put(key, next)
                        }
                    }
                    // The value of some put, perhaps of another key, or nothing.
                    _ => match seen % (puts + 1) {
                        0 => nothing(key),
                        value => got(key, value),
                    },
                });
            }
            history
        })
    }

    /// A history of a sequential store.
    fn sequential() -> impl Strategy<Value = Vec<Vec<One>>> {
        vec((0..4_usize, 0..3_usize, any::<bool>()), 0..200).prop_map(|ones| {
            let mut history = vec![Vec::new(); 4];
            let mut store = BTreeMap::new();
            for (value, (session, key, puts)) in (0..).zip(ones) {
                let key = ["x", "y", "z"][key];
                history[session].push(if puts {
                    store.insert(key, value);
                    put(key, value)
                } else {
                    let value = store.get(key).copied();
                    Operation::Get { key, value }
                });
            }
            history
        })
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(400))]

        #[test]
        fn verdicts_are_those_of_the_definition(history in history()) {
            let definition = Definition::of(&history);
            let weak = causal(&history);
            let converges = convergent(&history);
            prop_assert_eq!(weak.is_ok(), definition.holds(false), "{:?}", weak);
            prop_assert_eq!(converges.is_ok(), definition.holds(true), "{:?}", converges);
        }

        #[test]
        fn convergence_implies_causality(history in history()) {
            prop_assert!(convergent(&history).is_err() || causal(&history).is_ok());
        }

        #[test]
        fn a_sequential_store_is_convergent(history in sequential()) {
            prop_assert_eq!(convergent(&history), Ok(()));
        }
    }

    /// The size of a recording: a hundred thousand operations of eight sessions.
    #[test]
    fn long_histories_are_checked() {
        let mut history = vec![Vec::new(); 8];
        let mut store = [None; 3];
        for value in 0..100_000_u32 {
            // Any fixed permutation will do.
            let mixed = value.wrapping_mul(2_654_435_761) >> 16;
            let session = (mixed % 8) as usize;
            let key = (mixed / 8 % 3) as usize;
            let name = ["x", "y", "z"][key];
            history[session].push(if mixed / 24 % 4 == 0 {
                store[key] = Some(value);
                put(name, value)
            } else {
                let value = store[key];
                Operation::Get { key: name, value }
            });
        }
        assert_eq!(convergent(&history), Ok(()));
        // One late get reads a value that was overwritten early.
        let first = first_put(&history, "x");
        history[0].push(got("x", first));
        assert!(matches!(causal(&history), Err(Pattern::Overwritten { .. })));
    }

    fn first_put(history: &[Vec<One>], wanted: &str) -> u32 {
        let puts = history[0].iter().find_map(|one| match one {
            Operation::Put { key, value, .. } if *key == wanted => Some(*value),
            Operation::Put { .. } | Operation::Get { .. } => None,
        });
        puts.expect("session 0 puts that key")
    }

    #[test]
    fn a_history_survives_its_encoding() {
        let history = vec![vec![
            Operation::Put {
                key: "x".to_owned(),
                value: 1_u32,
                returned: true,
            },
            Operation::Get {
                key: "x".to_owned(),
                value: None,
            },
        ]];
        let text = serde_json::to_string(&history).expect("plain data can be encoded");
        let back: Vec<Vec<Operation<String, u32>>> =
            serde_json::from_str(&text).expect("its encoding can be decoded");
        assert_eq!(back, history);
    }
}
