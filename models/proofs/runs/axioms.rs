//! The structures that the axioms allow: sizes of the sorts, immutable symbols, and quorums.

use batsat::Lit;
use fastrand::Rng;

use super::circuit::Bit;
use super::instance::{Instance, Table, TooLarge};
use super::sat::Sat;
use crate::logic::{Kind, NODE, System};

/// The axioms of an instance, in a solver.
pub(super) struct Axioms {
    pub(super) sat: Sat,
}

impl Axioms {
    pub(super) fn new(instance: &mut Instance<'_>) -> Result<Self, TooLarge> {
        let assumptions = instance.assumptions()?;
        let mut sat = Sat::new();
        let assumptions = sat.literal(&instance.circuit, assumptions);
        sat.add_clause([assumptions]);
        Ok(Self { sat })
    }

    /// For each immutable set of nodes, such as `honest`, the literal that it is *mixed*: it has some
    /// nodes and lacks some.
    fn mixtures(&mut self, instance: &mut Instance<'_>) -> Vec<Lit> {
        let mut mixtures = Vec::new();
        for (symbol, table) in instance
            .system
            .vocabulary
            .symbols
            .iter()
            .zip(&instance.symbols)
        {
            let is_of_nodes = matches!(symbol.columns[..], [only] if only.sort == NODE);
            if is_of_nodes && symbol.kind == Kind::Immutable && !symbol.is_function {
                let some = instance.circuit.any(table.atoms().map(Bit::input));
                let all = instance.circuit.all(table.atoms().map(Bit::input));
                let is_mixed = instance.circuit.and(some, !all);
                mixtures.push(self.sat.literal(&instance.circuit, is_mixed));
            }
        }
        mixtures
    }

    /// True if each set of nodes can be mixed, though perhaps not all at once.
    pub(super) fn can_mix_nodes(&mut self, instance: &mut Instance<'_>) -> bool {
        let mixtures = self.mixtures(instance);
        mixtures
            .iter()
            .all(|it| self.sat.solve(&[*it]) == Some(true))
    }

    /// Literals which say that as many sets of nodes are mixed as the axioms allow at once.
    pub(super) fn mixed_nodes(&mut self, instance: &mut Instance<'_>, rng: &mut Rng) -> Vec<Lit> {
        let mut wishes = self.mixtures(instance);
        rng.shuffle(&mut wishes);
        self.sat.solve_granting(&mut wishes);
        wishes
    }

    /// Draws the truth of the immutable atoms and of the quorums. All other atoms are false.
    ///
    /// There are as many quorums as the axioms allow, since each one allows further runs. If
    /// `prefers_majorities`, the largest sets come first, which gives the usual majorities. Otherwise
    /// a quorum is often a single node, which makes runs short.
    pub(super) fn draw(
        &mut self,
        instance: &mut Instance<'_>,
        prefers_majorities: bool,
        rng: &mut Rng,
    ) -> Option<Vec<bool>> {
        let mut wishes = Vec::new();
        let symbols = instance.system.vocabulary.symbols.iter();
        for (symbol, table) in symbols.zip(&instance.symbols) {
            match (symbol.kind, symbol.is_function) {
                (Kind::Immutable, true) => wish_for_results(table, rng, &mut wishes),
                (Kind::Immutable, false) => wish_for_rows(table, rng, &mut wishes),
                (Kind::Local | Kind::Fact | Kind::Ghost, _) => {}
            }
        }
        for table in &instance.quorums {
            let nodes = instance.sizes[NODE];
            wish_for_quorums(table, nodes, prefers_majorities, rng, &mut wishes);
        }
        wishes.sort_by_key(|wish| wish.rank);
        let mut literals = self.mixed_nodes(instance, rng);
        literals.extend(wishes.iter().filter_map(|it| self.sat.known(it.bit())));
        if !self.sat.solve_granting(&mut literals) {
            return None;
        }
        let mut state = vec![false; instance.atoms];
        // The solver does not know the atoms that no axiom mentions, and those get their wish.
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

/// The truth that an atom should have, unless the axioms and the wishes of lower ranks forbid it.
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

fn wish_for_quorums(
    table: &Table,
    nodes: usize,
    prefers_majorities: bool,
    rng: &mut Rng,
    wishes: &mut Vec<Wish>,
) {
    for (row, atom) in table.rows() {
        let members = row[row.len() - 1].count_ones() as i32;
        // The empty quorum would be the first that a missing axiom allows, and would explain least.
        let mut wish = Wish::new(atom, members > 0, rng);
        let surplus = 2 * members - nodes as i32;
        wish.rank -= match prefers_majorities {
            true => surplus * Wish::RANKS,
            false => surplus * Wish::RANKS / (4 * nodes as i32),
        };
        wishes.push(wish);
    }
}

/// Grows the sorts from `least`, which the axioms must allow, until each has the `wanted` size or
/// can grow no more.
pub(super) fn fit(system: &System, least: &[usize], wanted: &[usize]) -> Vec<usize> {
    let is_allowed = |sizes: &Vec<usize>| {
        let axioms = Instance::new(system, sizes).and_then(|mut it| Axioms::new(&mut it));
        axioms.is_ok_and(|mut axioms| axioms.sat.solve(&[]) == Some(true))
    };
    let ideal: Vec<usize> = least.iter().zip(wanted).map(|(a, b)| *a.max(b)).collect();
    if is_allowed(&ideal) {
        return ideal;
    }
    let mut sizes = least.to_vec();
    loop {
        let small = (0..sizes.len()).filter(|sort| sizes[*sort] < wanted[*sort]);
        let mut candidates = small.flat_map(|sort| enlargements(system, &sizes, sort));
        match candidates.find(is_allowed) {
            Some(larger) => sizes = larger,
            None => return sizes,
        }
    }
}

/// Sizes in which one sort is larger. Axioms can forbid a size, as if nodes come in pairs, or tie
/// sorts to each other, as if each node has a name of its own.
fn enlargements(system: &System, sizes: &[usize], sort: usize) -> Vec<Vec<usize>> {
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
