//! The structures that the axioms allow: sizes of the sorts, immutable symbols, and quorums.

use std::collections::BTreeSet;

use batsat::Lit;
use fastrand::Rng;

use super::circuit::Bit;
use super::instance::{Instance, Table, TooLarge};
use super::sat::Sat;
use crate::logic::{Binder, Formula, Kind, NODE, SymbolId, System, Term};

/// The most members of a sort that are tried, to satisfy the axioms.
const SIZE_MAX: usize = 7;
/// The solver leaves a question open after this many conflicts.
const CONFLICTS_MAX: u64 = 5_000;

/// The axioms of an instance (a specification whose sorts have fixed sizes), in a SAT solver.
pub(crate) struct Axioms {
    pub sat: Sat,
}

impl Axioms {
    pub(crate) fn new(instance: &mut Instance<'_>) -> Result<Self, TooLarge> {
        let assumptions = instance.assumptions()?;
        let mut sat = Sat::new(CONFLICTS_MAX);
        let assumptions = sat.literal(&instance.circuit, assumptions);
        sat.add_clause([assumptions]);
        Ok(Self { sat })
    }

    /// For each immutable symbol that sorts the nodes into kinds, such as `honest`, the literal
    /// that it is *mixed*: that not all nodes are of one kind.
    fn mixtures(&mut self, instance: &mut Instance<'_>) -> Vec<Lit> {
        let vocabulary = &instance.system.vocabulary;
        let mut mixtures = Vec::new();
        for (symbol, table) in instance.tables() {
            let kinds = match (&symbol.columns[..], symbol.is_function) {
                ([only], false) if only.sort == NODE => 1,
                ([node, kind], true) if node.sort == NODE => {
                    vocabulary.sorts[kind.sort].values.len()
                }
                _ => 0,
            };
            if symbol.kind != Kind::Immutable || kinds == 0 {
                continue;
            }
            let circuit = &mut instance.circuit;
            let mut is_mixed = Bit::FALSE;
            for kind in 0..kinds {
                let nodes = || table.atoms().skip(kind).step_by(kinds).map(Bit::input);
                let some = circuit.any(nodes());
                let all = circuit.all(nodes());
                let some_but_not_all = circuit.and(some, !all);
                is_mixed = circuit.or(is_mixed, some_but_not_all);
            }
            mixtures.push(self.sat.literal(circuit, is_mixed));
        }
        mixtures
    }

    /// For each quorum, the literal that it has more than half of the nodes.
    fn majorities(&mut self, instance: &mut Instance<'_>) -> Vec<Lit> {
        let nodes = instance.sizes[NODE];
        let minorities = (0..1_usize << nodes).filter(|set| 2 * set.count_ones() as usize <= nodes);
        let mut bits = Vec::new();
        for table in &instance.quorums {
            for first in table.atoms().step_by(1 << nodes) {
                bits.extend(minorities.clone().map(|set| !Bit::input(first + set)));
            }
        }
        for symbol in memberships(instance.system) {
            let table = &instance.symbols[symbol];
            let is_node_first = instance.system.vocabulary.symbols[symbol].columns[0].sort == NODE;
            for quorum in 0..table.shape[usize::from(is_node_first)] {
                let row = |node| {
                    if is_node_first {
                        [node, quorum]
                    } else {
                        [quorum, node]
                    }
                };
                for set in minorities.clone() {
                    let outside = (0..nodes)
                        .filter(|node| set >> node & 1 == 0)
                        .map(|node| Bit::input(table.atom(&row(node))));
                    bits.push(instance.circuit.any(outside));
                }
            }
        }
        let literals = bits.into_iter();
        literals
            .map(|bit| self.sat.literal(&instance.circuit, bit))
            .collect()
    }

    /// Literals which make a cluster like a real one, as far as the axioms allow: it has nodes of
    /// several kinds, and no node is a quorum by itself. Returns `None` if the solver gives up.
    pub(crate) fn realistic(
        &mut self,
        instance: &mut Instance<'_>,
        rng: &mut Rng,
    ) -> Option<Vec<Lit>> {
        let mut wishes = self.mixtures(instance);
        rng.shuffle(&mut wishes);
        wishes.extend(self.majorities(instance));
        self.sat.solve_granting(&mut wishes).then_some(wishes)
    }

    /// Draws the truth of the immutable atoms and of the quorums. All other atoms are false.
    ///
    /// There are as many quorums as the axioms allow, since each one allows further runs. Unless
    /// the cluster `is_realistic`, a quorum is often a single node, which makes runs short.
    pub(crate) fn draw(
        &mut self,
        instance: &mut Instance<'_>,
        is_realistic: bool,
        rng: &mut Rng,
    ) -> Option<Vec<bool>> {
        let mut wishes = Vec::new();
        for (symbol, table) in instance.tables() {
            match (symbol.kind, symbol.is_function) {
                (Kind::Immutable, true) => wish_for_results(&table, rng, &mut wishes),
                (Kind::Immutable, false) => wish_for_rows(&table, rng, &mut wishes),
                (Kind::Local | Kind::Fact | Kind::Ghost, _) => {}
            }
        }
        for table in &instance.quorums {
            wish_for_quorums(table, is_realistic, rng, &mut wishes);
        }
        wishes.sort_by_key(|wish| wish.rank);
        let mut literals = if is_realistic {
            self.realistic(instance, rng)?
        } else {
            self.mixtures(instance)
        };
        literals.extend(wishes.iter().filter_map(|wish| self.sat.known(wish.bit())));
        if !self.sat.solve_granting(&mut literals) {
            return None;
        }
        let mut state = vec![false; instance.atoms];
        // The solver does not know the atoms that no axiom mentions, so those get their preferred
        // values.
        for wish in &wishes {
            state[wish.atom] = wish.truth;
        }
        for (atom, truth) in state.iter_mut().enumerate() {
            if let Some(literal) = self.sat.known(Bit::input(atom)) {
                *truth = self.sat.is_true(literal);
            }
        }
        Some(state)
    }
}

/// A soft constraint: the truth value that an atom should have, unless the axioms and the wishes of
/// lower ranks forbid it.
struct Wish {
    rank: i32,
    atom: usize,
    truth: bool,
}

impl Wish {
    /// The wishes for symbols have random ranks below this one.
    const RANKS: i32 = 1_000;

    fn new(atom: usize, truth: bool, rng: &mut Rng) -> Self {
        let rank = rng.i32(0..Self::RANKS);
        Self { rank, atom, truth }
    }

    fn bit(&self) -> Bit {
        let bit = Bit::input(self.atom);
        if self.truth { bit } else { !bit }
    }
}

fn wish_for_results(table: &Table, rng: &mut Rng, wishes: &mut Vec<Wish>) {
    let results = table.shape[table.shape.len() - 1];
    for first in table.atoms().step_by(results) {
        wishes.push(Wish::new(first + rng.usize(..results), true, rng));
    }
}

fn wish_for_rows(table: &Table, rng: &mut Rng, wishes: &mut Vec<Wish>) {
    // Most guards ask that an immutable relation holds, so most tables are dense.
    let percent = rng.u32(30..100);
    for atom in table.atoms() {
        wishes.push(Wish::new(atom, rng.u32(..100) < percent, rng));
    }
}

fn wish_for_quorums(table: &Table, is_realistic: bool, rng: &mut Rng, wishes: &mut Vec<Wish>) {
    let nodes = table.shape[table.shape.len() - 1].ilog2().cast_signed();
    for (row, atom) in table.rows() {
        let members = row[row.len() - 1].count_ones().cast_signed();
        // The empty quorum would be the first that a missing axiom allows, and would explain least.
        let mut wish = Wish::new(atom, members > 0, rng);
        let surplus = 2 * members - nodes;
        wish.rank -= if is_realistic {
            surplus * Wish::RANKS
        } else {
            surplus * Wish::RANKS / (4 * nodes)
        };
        wishes.push(wish);
    }
}

/// The relations that say which nodes belong to a quorum, where quorums are a sort, as in Ivy. Some
/// axiom then says that there is a node with such a relation to them.
fn memberships(system: &System) -> BTreeSet<SymbolId> {
    let mut found = BTreeSet::new();
    for axiom in &system.axioms {
        axiom.body.visit(true, &mut |part, _| {
            let Formula::Quantified(Binder::Exists, variables, body) = part else {
                return;
            };
            let nodes: Vec<Term> = variables
                .iter()
                .filter(|variable| system.vocabulary.sort_of(**variable) == NODE)
                .map(|variable| Term::Variable(*variable))
                .collect();
            body.mentions(&mut |mention| {
                let symbol = &system.vocabulary.symbols[mention.symbol];
                let is_binary = !symbol.is_function && symbol.columns.len() == 2;
                let has_other_sort = symbol.columns.iter().any(|column| column.sort != NODE);
                let has_witness = mention
                    .arguments
                    .iter()
                    .any(|argument| nodes.contains(argument));
                if mention.is_positive && is_binary && has_other_sort && has_witness {
                    found.insert(mention.symbol);
                }
            });
        });
    }
    found
}

/// The clusters that a search for sizes accepts.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cluster {
    Any,
    /// A cluster of several nodes, in which each symbol such as `honest` can be mixed.
    Varied,
}

/// Whether the axioms allow these sizes, or `None` if the instance is too large or too hard.
fn decide(system: &System, sizes: &[usize], cluster: Cluster) -> Option<bool> {
    let mut instance = Instance::new(system, sizes).ok()?;
    let mut axioms = Axioms::new(&mut instance).ok()?;
    let mixtures = match cluster {
        Cluster::Any => Vec::new(),
        Cluster::Varied if sizes[NODE] == 1 => return Some(false),
        Cluster::Varied => axioms.mixtures(&mut instance),
    };
    if !axioms.sat.solve(&[])? {
        return Some(false);
    }
    for mixture in mixtures {
        if !axioms.sat.solve(&[mixture])? {
            return Some(false);
        }
    }
    Some(true)
}

/// True if the axioms are known to allow these sizes.
fn allows(system: &System, sizes: &[usize], cluster: Cluster) -> bool {
    decide(system, sizes, cluster) == Some(true)
}

/// Small sizes that the axioms allow, if some are found.
pub(crate) fn least(system: &System, cluster: Cluster) -> Option<Vec<usize>> {
    let sorts = &system.vocabulary.sorts;
    let uniform = |nodes: usize, others: usize| {
        let sizes = sorts.iter().map(|sort| {
            if sort.is_enumeration() {
                sort.values.len()
            } else {
                others
            }
        });
        [nodes].into_iter().chain(sizes.skip(1)).collect::<Vec<_>>()
    };
    let sizes = 1..=SIZE_MAX;
    let mut candidates = sizes
        .clone()
        .flat_map(|others| sizes.clone().map(move |nodes| (nodes, others)));
    let (nodes, others) =
        candidates.find(|&(nodes, others)| allows(system, &uniform(nodes, others), cluster))?;
    let mut least = uniform(nodes, others);
    for sort in (0..sorts.len()).filter(|sort| !sorts[*sort].is_enumeration()) {
        let mut smaller =
            (1..least[sort]).map(|size| [&least[..sort], &[size], &least[sort + 1..]].concat());
        least = smaller
            .find(|sizes| allows(system, sizes, cluster))
            .unwrap_or(least);
    }
    Some(least)
}

/// Sizes that the axioms allow, as near as possible to the wanted ones.
pub(crate) struct Fit {
    pub sizes: Vec<usize>,
    /// True if the wanted sizes were given up although the axioms may allow them.
    pub has_given_up: bool,
}

/// Grows the sorts from `least`, which the axioms must allow, until each has the `wanted` size or
/// can grow no more.
pub(crate) fn fit(system: &System, least: &[usize], wanted: &[usize], cluster: Cluster) -> Fit {
    let is_allowed = |sizes: &Vec<usize>| allows(system, sizes, cluster);
    let ideal: Vec<usize> = least.iter().zip(wanted).map(|(a, b)| *a.max(b)).collect();
    let is_ideal_allowed = decide(system, &ideal, cluster);
    let has_given_up = is_ideal_allowed.is_none();
    if is_ideal_allowed == Some(true) {
        return Fit {
            sizes: ideal,
            has_given_up,
        };
    }
    let mut sizes = least.to_vec();
    loop {
        let small = (0..sizes.len()).filter(|sort| sizes[*sort] < wanted[*sort]);
        let mut candidates = small.flat_map(|sort| scalings(system, &sizes, sort));
        match candidates.find(is_allowed) {
            Some(larger) => sizes = larger,
            None => {
                return Fit {
                    sizes,
                    has_given_up,
                };
            }
        }
    }
}

/// Sizes in which one sort is larger. Axioms can forbid a size, as if nodes come in pairs, or tie
/// sorts to each other, as if each node has a name of its own.
fn scalings(system: &System, sizes: &[usize], sort: usize) -> Vec<Vec<usize>> {
    let grown = |sorts: &[usize]| {
        let mut sizes = sizes.to_vec();
        sorts.iter().for_each(|sort| sizes[*sort] += 1);
        sizes
    };
    let is_open = |sort: &usize| !system.vocabulary.sorts[*sort].is_enumeration();
    let all: Vec<usize> = (0..sizes.len()).filter(is_open).collect();
    let pairs = all.iter().map(|other| grown(&[sort, *other]));
    let candidates = [grown(&[sort])].into_iter().chain(pairs);
    candidates.chain([grown(&all)]).collect()
}
