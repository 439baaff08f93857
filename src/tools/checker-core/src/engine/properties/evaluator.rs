//! Evaluation of the properties in each visited state.
//!
//! Most states differ from some other only in their messages, and most properties never look at
//! those. So a property is evaluated once for each combination of nodes and environment (the
//! clients, history variables and fault budget), which is the state's [core](crate::subsumption).
//! Once the property has read the messages, it is evaluated in every state. Sets of properties are
//! bit sets, indexed by the position of the property in the model.
//!
//! A property is *decided* once a state violates it, or is an example of it in the case of a
//! `sometimes`. Until then it is *open* (undecided). A *fair suffix* is the fair run, once faults
//! end, that checks a `recovers` property from one state.

use crate::engine::outcome::Options;
use crate::engine::properties::fair_suffix::{FairSuffixes, Start, SuffixSpace};
use crate::engine::properties::symmetry_audit;
use crate::engine::space::Space;
use crate::engine::space::symmetry::Symmetry;
use crate::engine::storage::ids_and_hashes::{
    ENVELOPE, NODE, NONE, StateVector, VectorParts, bits, hash_all, low, mix, short,
};
use crate::engine::storage::interning::Interned;
use crate::engine::storage::memo::Cache;
use crate::engine::symmetry_images::Images;
use crate::error::Rule;
use crate::models::DynModel;
use crate::nodes::panics::raise;
use crate::properties::property::{Condition, DynProperty, Kind, Pairs, Scope};
use crate::values::value::{DynValue, fingerprint};

/// Evaluates each property in every new state until it is decided.
#[derive(Default)]
pub(crate) struct Evaluator<'w> {
    properties: &'w [DynProperty],
    /// Undecided properties.
    open: u64,
    /// The properties that read only the environment.
    of_environment: u64,
    /// The properties that read only the nodes.
    of_nodes: u64,
    /// The properties that are evaluated once for each core.
    of_core: u64,
    /// The properties that are evaluated in every state.
    of_state: u64,
    /// The `eventually` properties whose goals have been true in every state so far.
    always_met: u64,
    /// The `always_one_value` properties, each with its index.
    of_pairs: Vec<(usize, PairSets<'w>)>,
    /// The properties whose conditions have read the messages of a state, which can rule out a
    /// search by subsumption. `always_one_value` is never among them: more messages only add
    /// key-value pairs, so the states with the most messages show every violation.
    pub(crate) read_messages: u64,
    /// The cores that have been evaluated. Each maps to the permutation that makes it canonical
    /// under symmetry, or to [`NONE`] if the core alone does not determine one.
    cores: Cache<u32, 5>,
    /// The canonical hashes of the cores, and of the nodes alone, that have been evaluated. A
    /// permutation of one of them need not be evaluated again.
    classes: Cache,
    suffixes: Vec<(usize, FairSuffixes<'w>)>,
    suffix_space: Option<SuffixSpace<'w>>,
    /// Fair suffixes that are yet to be looked up.
    pending: Vec<Pending>,
    /// The permutations of node ids under which properties are evaluated too, if their symmetry is
    /// audited.
    images: Vec<Images<'w>>,
    /// The number of images that may still be audited.
    images_left: usize,
}

/// A fair suffix that delivers the messages in flight, and whose cache lookup is deferred until
/// the end of the batch. `suffix` is an index in `Evaluator::suffixes`, and `vector` is the index
/// of the starting state in the batch.
struct Pending {
    suffix: usize,
    vector: usize,
    permutation: u32,
    hash: u64,
}

impl<'w> Evaluator<'w> {
    /// Creates an evaluator of all properties of `model`. In an exact search, no evaluation is
    /// skipped because of a matching hash, except for fair suffixes.
    pub(crate) fn new(model: &'w DynModel, options: &Options) -> Self {
        let exact = options.exact;
        let audited = if options.audited_images > 0 {
            model.audited_permutations()
        } else {
            &[]
        };
        let mut new = Self {
            properties: model.properties(),
            open: u64::MAX,
            images: Images::all(model, audited),
            images_left: options.audited_images,
            ..Self::default()
        };
        for (place, property) in model.properties().iter().enumerate() {
            match (property.kind, &property.condition) {
                // `eventually` is about runs, not single states, so `cycles.rs` checks it.
                (Kind::Eventually, _) => new.always_met |= 1 << place,
                (Kind::Recovers { within }, _) => {
                    for case in property.fair_suffixes() {
                        let suffixes = FairSuffixes::new(within, case, model);
                        new.suffixes.push((place, suffixes));
                    }
                }
                (_, Condition::Of(Scope::Observed, _)) => new.of_environment |= 1 << place,
                _ if exact => new.of_state |= 1 << place,
                (_, Condition::OneValue(pairs)) => new.of_pairs.push((place, PairSets::new(pairs))),
                (_, Condition::Of(Scope::Nodes, _)) => new.of_nodes |= 1 << place,
                _ => new.of_core |= 1 << place,
            }
        }
        new.suffix_space = (!new.suffixes.is_empty()).then(|| SuffixSpace::new(model));
        new
    }

    /// The properties whose goals have been true at every point so far, so that any protocol would
    /// meet them. The built-in goals are left out, since no author has asked for them.
    pub(crate) fn always_met(&self, model: &DynModel) -> u64 {
        let mut always_met = self.always_met;
        for (place, DynProperty { name, kind, .. }) in self.properties.iter().enumerate() {
            if matches!(kind, Kind::Recovers { .. }) && !model.is_built_in(name) {
                let mut cases = self.suffixes.iter().filter(|(of, _)| *of == place);
                always_met |= u64::from(cases.all(|(_, suffixes)| suffixes.asks_nothing)) << place;
            }
        }
        always_met
    }

    /// Restarts the evaluation with the properties in the bit set `open`, and forgets which states
    /// were evaluated.
    pub(crate) fn ask(&mut self, open: u64) {
        self.open = open;
        self.cores = Cache::default();
        self.classes = Cache::default();
        self.of_pairs
            .iter_mut()
            .for_each(|(_, sets)| sets.seen = Cache::default());
    }

    /// The open properties that any of these states decides, by a counterexample or by an example
    /// of a `sometimes`.
    ///
    /// Lookups are prefetched in an earlier pass, so that their cache misses overlap.
    pub(crate) fn decide(
        &mut self,
        space: &Space<'_>,
        symmetry: &mut Symmetry,
        vectors: &[&StateVector],
    ) -> u64 {
        let hashes: Vec<_> = vectors
            .iter()
            .map(|vector| hash_all(0, &vector[..=space.node_count]))
            .inspect(|hash| self.cores.prefetch(*hash))
            .collect();
        let open = self.open;
        for (at, hash) in hashes.into_iter().enumerate() {
            if !space.is_starting(vectors[at]) {
                self.test_goals(space, vectors[at]);
                self.open &= !self.decide_one(space, symmetry, (at, vectors[at]), hash);
            }
        }
        for pending in self.pending.drain(..) {
            let (place, suffixes) = &mut self.suffixes[pending.suffix];
            if let Some(suffix_space) = &mut self.suffix_space
                && !suffixes.is_good(pending.hash)
                && self.open >> *place & 1 != 0
            {
                let mut start = Start {
                    searched: space,
                    symmetry,
                    permutation: pending.permutation,
                    vector: vectors[pending.vector],
                };
                self.open &= !(u64::from(!suffixes.succeed(suffix_space, &mut start)) << *place);
            }
        }
        open & !self.open
    }

    /// Notes the `eventually` properties whose goals are false for the first time in this state.
    #[inline]
    fn test_goals(&mut self, space: &Space<'_>, vector: &StateVector) {
        for place in bits(self.always_met) {
            if !self.properties[place].condition.holds(&space.view(vector)) {
                self.always_met &= !(1 << place);
            }
        }
    }

    /// Returns the open properties that one state decides, except for its [`Pending`] fair
    /// suffixes. `at` is the index of the state in the batch, and `hash` is the hash of its core.
    #[inline]
    fn decide_one(
        &mut self,
        space: &Space<'_>,
        symmetry: &mut Symmetry,
        (at, vector): (usize, &StateVector),
        hash: u64,
    ) -> u64 {
        let core = &vector[..=space.node_count];
        let mut found = space.decides(core[space.node_count]) & self.of_environment & self.open;
        let mut asked = self.of_state;
        let mut audited = 0;
        let environment = mix(mix(0, 1), core[space.node_count].into());
        if !self.images.is_empty() && self.classes.is_new(environment) {
            audited |= self.of_environment;
        }
        for (place, sets) in &mut self.of_pairs {
            asked |= u64::from(sets.is_new(space, vector)) << *place;
        }
        if self.open & (self.of_nodes | self.of_core) != 0
            || self.suffix_space.is_some() && self.open != 0
        {
            let mut is_new = false;
            // Skipping a known core is sound even for a property that could read messages. If the
            // property did not read them in one state of this core, it does not in any other. If it
            // did, it is in `of_state` by now.
            let sorting = self.cores.get(hash).unwrap_or_else(|| {
                let sorting = symmetry.sorting(space, core);
                let (key, permutation) =
                    symmetry.canonical_by(sorting, space, core, space.fingerprint(core));
                is_new = symmetry.is_trivial() || self.classes.is_new(low(key));
                if is_new {
                    asked |= self.of_core;
                    // While only one environment is known, a core can be new only in its nodes, so
                    // the nodes need no lookup of their own.
                    let is_alone = space.environments.len() == 1;
                    if self.of_nodes != 0
                        && (is_alone
                            || self.classes.is_new(low(symmetry.image_of(
                                space,
                                permutation,
                                NODE,
                                &core[..space.node_count],
                            ))))
                    {
                        asked |= self.of_nodes;
                    }
                }
                self.cores.insert(hash, sorting.unwrap_or(NONE))
            });
            if is_new && !self.images.is_empty() {
                audited |= self
                    .suffixes
                    .iter()
                    .fold(0, |set, (place, _)| set | 1 << place);
            }
            found |= self.recover(space, symmetry, (at, vector), sorting, is_new);
        }
        asked &= self.open;
        if !self.images.is_empty() {
            self.audit(space, vector, (asked | audited) & self.open);
        }
        if asked != 0 {
            // A view sorts its messages, which is wasted if the properties read only the nodes.
            let parts = space.view(if asked & !self.of_nodes == 0 {
                core
            } else {
                vector
            });
            for place in bits(asked) {
                let property = &self.properties[place];
                found |= u64::from(
                    property.condition.holds(&parts) == (property.kind == Kind::Sometimes),
                ) << place;
                // A property that reads messages may differ between states with the same core, so
                // from now on it is evaluated in every state.
                let has_read = u64::from(parts.were_messages_read()) << place & self.of_core;
                self.of_state |= has_read;
                self.read_messages |= has_read;
            }
        }
        found
    }

    /// Raises an error if one of the `asked` properties has another value in an image of the state.
    #[cold]
    fn audit(&mut self, space: &Space<'_>, vector: &StateVector, asked: u64) {
        if asked == 0 {
            return;
        }
        let state = space.view(vector).to_state();
        for images in &mut self.images {
            let image = images.state(&state);
            for place in bits(asked) {
                if let Err(evidence) =
                    symmetry_audit::compare(images, &self.properties[place], &state, &image)
                {
                    raise(
                        Rule::Symmetric.broken(format!("the nodes are not symmetric: {evidence}")),
                    );
                }
            }
        }
        self.images_left = self.images_left.saturating_sub(self.images.len());
        if self.images_left == 0 {
            self.images.clear();
        }
    }

    /// Returns the open `recovers` properties that fail from this state. On unordered networks,
    /// fair suffixes that deliver messages are queued in `pending` and decided later.
    #[inline]
    fn recover(
        &mut self,
        space: &Space<'_>,
        symmetry: &mut Symmetry,
        (at, vector): (usize, &StateVector),
        sorting: u32,
        is_new_core: bool,
    ) -> u64 {
        let Some(suffix_space) = &mut self.suffix_space else {
            return 0;
        };
        let mut failed = 0;
        for (suffix, (place, suffixes)) in self.suffixes.iter_mut().enumerate() {
            let plan = suffixes.plan();
            if (self.open & !failed) >> *place & 1 == 0 {
                continue;
            }
            if let Some(when) = &plan.when {
                let parts = space.view(vector);
                let is_asked = when.holds(&parts);
                self.read_messages |= u64::from(parts.were_messages_read()) << *place;
                if !is_asked {
                    continue;
                }
            }
            if space.rules.network.is_ordered() {
                let mut start = Start::new(space, symmetry, vector, sorting);
                failed |= u64::from(!suffixes.succeed_in_order(suffix_space, &mut start)) << *place;
                continue;
            }
            let core = &vector[..=space.node_count];
            // The fair suffix that loses all messages depends on the core alone, so once per core
            // is enough. But `when` may read messages, and may have rejected the core's first
            // state.
            if is_new_core || plan.when.is_some() {
                let mut start = Start::new(space, symmetry, core, sorting);
                failed |= u64::from(!suffixes.succeed(suffix_space, &mut start)) << *place;
            }
            if plan.delivers && core.len() < vector.len() {
                let mut start = Start::new(space, symmetry, vector, sorting);
                match suffixes.prepare(suffix_space, &mut start) {
                    Some(hash) => self.pending.push(Pending {
                        suffix,
                        vector: at,
                        permutation: start.permutation,
                        hash,
                    }),
                    None => failed |= 1 << *place,
                }
            }
        }
        failed
    }
}

/// The sets of key-value pairs seen so far, for an `always_one_value` property. The property is
/// evaluated once for each distinct set.
struct PairSets<'w> {
    pairs: &'w Pairs,
    numbers: Interned<[DynValue; 2]>,
    /// For each node and each message, the bit set of its key-value pairs, by their `numbers`. Bit
    /// 127 stands for all pairs numbered 127 or higher.
    of_parts: [Vec<u128>; 2],
    seen: Cache,
}

impl<'w> PairSets<'w> {
    fn new(pairs: &'w Pairs) -> Self {
        Self {
            pairs,
            numbers: Interned::default(),
            of_parts: Default::default(),
            seen: Cache::default(),
        }
    }

    /// Records the set of key-value pairs in a state. Returns false if an earlier state is known to
    /// have had the same set.
    fn is_new(&mut self, space: &Space<'_>, vector: &StateVector) -> bool {
        let VectorParts {
            nodes, envelopes, ..
        } = space.parts(vector);
        let mut set = 0;
        for (kind, parts) in [(NODE, nodes), (ENVELOPE, envelopes)] {
            let known = &mut self.of_parts[kind];
            while known.len() < space.count(kind) {
                let pairs = space
                    .interner
                    .pairs(self.pairs, kind, short(known.len()))
                    .into_iter();
                known.push(pairs.fold(0, |set, pair| {
                    set | 1 << self.numbers.put(fingerprint(&pair), pair).min(127)
                }));
            }
            set = parts
                .iter()
                .fold(set, |set, part| set | known[*part as usize]);
        }
        // Bit 127 is shared by many pairs, so a set that has it must always count as new.
        set >> 127 != 0 || self.seen.is_new(mix(mix(0, low(set)), low(set >> 64)))
    }
}
