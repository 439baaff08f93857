//! Tests, while a model is searched, the [rules](Rule) that the verdict depends on, such as
//! determinism.
//!
//! The search computes each distinct step of a node once, and tells states apart by their hashes.
//! Real nodes also encode their messages and replay their journals, which the search does not
//! do. A protocol that breaks one of the rules could therefore get a verdict that is false, or that
//! is true of the model only. So every step of the search passes through an [`Inspector`].
//!
//! | tested | for |
//! |---|---|
//! | the value survives its encoding | every distinct message, timer, event and durable state; sampled volatile states |
//! | values with one hash are equal | the results of every step |
//! | equal values have one encoding | sampled and rechecked steps |
//! | the changes, replayed, give the new durable state | every distinct step, and every durable state from an empty disk |
//! | computing the step again gives the same result | sampled steps, [`REPEATS`] times each; rechecked steps, once |
//! | swapping symmetric nodes swaps the result | sampled steps |
//!
//! The expensive tests run only on *sampled* steps. The samples are spread over the whole
//! search: first every step, then every second, and so on, down to one in [`STRIDE`]. Other steps
//! may be *rechecked*, which is a cheaper test. With the full budget of [`SAMPLES`], every step
//! that is not sampled is rechecked; with a tenth of that budget, every tenth step is. The steps
//! that `recovers` properties simulate are not inspected.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::hash::{BuildHasher as _, RandomState};

use foldhash::fast::FixedState;
use hashbrown::{HashMap, HashSet};
use quorate_machine::NodeId;

use crate::error::Rule;
use crate::models::DynModel;
use crate::nodes::input::{Cause, DynEnvelope, NodeInput, Outcomes};
use crate::nodes::node::{Detail, DynNode, Effect};
use crate::nodes::panics::{quietly, raise};
use crate::nodes::watchdog::{Code, Running};
use crate::states::ghost::DynGhost;
use crate::states::symmetry_signature::Signature;
use crate::steps::choices::each_effect;
use crate::steps::narration::outputs;
use crate::values::permutation::Permutation;
use crate::values::round_trip::{JournalFault, differing_field};
use crate::values::value::{DynValue, Shared, fingerprint};

/// The number of times that a sampled step is computed again. A step that picks one of two results
/// at random goes unnoticed with a chance of one in a million.
const REPEATS: usize = 20;
/// The full sampling budget: the number of steps at the start of a search that are all sampled.
pub const SAMPLES: usize = 5_000;
/// However long a search is, at least one step in this many is sampled.
const STRIDE: usize = 1024;

/// Chooses the `first` items of a sequence, every second of the next as many, and so on. The number
/// of samples thus grows with the logarithm of the length.
#[derive(Clone, Copy)]
struct Sampler {
    first: usize,
    seen: usize,
}

impl Sampler {
    fn takes_next(&mut self) -> bool {
        self.seen += 1;
        let stride = match self.first {
            0 => STRIDE,
            first => self.seen.div_ceil(first).min(STRIDE),
        };
        self.seen.is_multiple_of(stride)
    }

    /// True if the latest item, although not sampled, is to be rechecked.
    fn rechecks_latest(self) -> bool {
        let stride = SAMPLES.checked_div(self.first);
        stride.is_some_and(|stride| self.seen.is_multiple_of(stride.max(1)))
    }
}

/// A counter of the hash tables that this thread has created. Reading it counts as creating one.
///
/// The standard library increments a thread's first hash key for each table, and shows the key in
/// the `Debug` output of a hasher. It guarantees neither, and offers no other way to notice a
/// table. So the counter is used only if it [is seen to work](can_count_hash_tables).
fn hash_tables_created() -> Option<u64> {
    let hasher = format!("{:?}", RandomState::new().build_hasher());
    let (_, rest) = hasher.split_once("k0: ")?;
    rest.split(',').next()?.parse().ok()
}

/// True if [`hash_tables_created`] notices a new table. If it does not, every rechecked step is
/// suspected of creating one, which makes a check slower but no weaker.
fn can_count_hash_tables() -> bool {
    let has_table = || drop(std::collections::HashSet::<()>::new());
    creates_hash_table(has_table) && !creates_hash_table(|| ())
}

/// True if `run` creates a `HashMap` or a `HashSet` of the standard library.
fn creates_hash_table(run: impl FnOnce()) -> bool {
    let before = hash_tables_created();
    run();
    before
        .zip(hash_tables_created())
        .is_some_and(|(before, after)| after.wrapping_sub(before) > 1)
}

/// The first node state that was seen with a given hash.
struct Known {
    node: DynNode,
    /// The content hash of its durable state.
    durable: u64,
}

/// The distinct values of one type that steps have produced.
#[derive(Default)]
struct Values {
    by_hash: HashMap<u64, DynValue, FixedState>,
    by_order: BTreeSet<DynValue>,
}

/// Computes the steps of one search, and [raises](raise) an error at the first broken rule.
pub(crate) struct Inspector<'w> {
    model: &'w DynModel,
    steps: Sampler,
    /// The steps that are not sampled, but create a hash table.
    hashing_steps: Sampler,
    can_count_hash_tables: bool,
    forgeries: Sampler,
    folds: Sampler,
    volatile_states: Sampler,
    /// Every pair of nodes that the model declares interchangeable.
    swaps: Vec<[NodeId; 2]>,
    nodes: HashMap<u64, Known, FixedState>,
    /// The hashes of the durable states whose encoding has been tested.
    durable_states: HashSet<u64, FixedState>,
    /// The hashes of the durable state before and after each step whose journal was replayed.
    writes: HashSet<(u64, u64), FixedState>,
    messages: Values,
    timers: Values,
    events: Values,
    ghosts: HashMap<u64, DynGhost, FixedState>,
}

/// The step that is being inspected, for error messages.
#[derive(Clone, Copy)]
struct At<'a> {
    id: NodeId,
    before: &'a DynNode,
    input: &'a NodeInput<'a>,
    /// The outcomes of the step's first random choices.
    outcomes: &'a [usize],
}

impl At<'_> {
    #[cold]
    fn fail(self, rule: Rule, fault: &str, evidence: &str) -> ! {
        let cause = Cause::new(self.id, self.input);
        raise(rule.broken(format!("{fault} when {cause}: {evidence}.")))
    }

    #[cold]
    fn fail_to_encode(self, what: &str, evidence: &str) -> ! {
        let fault = format!("{what} does not survive its encoding");
        self.fail(Rule::Encodable, &fault, evidence)
    }

    #[cold]
    fn fail_to_distinguish(self, by: &str, one: &dyn Debug, other: &dyn Debug) -> ! {
        let field = differing_field(one, other);
        let evidence = format!("{one:?} and {other:?} are different{field}");
        let fault = format!("{by} takes two values for one");
        self.fail(Rule::Distinguishable, &fault, &evidence)
    }
}

impl Values {
    /// Inspects a value that a step produced. If an earlier value has the same hash, the two must
    /// be equal; with `is_thorough`, their encodings must be equal too. Returns true if the value
    /// is new.
    fn inspect(&mut self, at: At<'_>, what: &str, value: &DynValue, is_thorough: bool) -> bool {
        let hash = fingerprint(value);
        if let Some(known) = self.by_hash.get(&hash) {
            if known != value || is_thorough && known.encoding() != value.encoding() {
                at.fail_to_distinguish("`Hash`", known, value);
            }
            return false;
        }
        if let Err(evidence) = value.round_trip() {
            at.fail_to_encode(what, &evidence);
        }
        // The network and the timers of a node are sorted sets, so `Ord` decides what they keep.
        if let Some(known) = self.by_order.replace(value.clone()) {
            at.fail_to_distinguish("`Ord`", &known, value);
        }
        self.by_hash.insert(hash, value.clone());
        true
    }
}

impl<'w> Inspector<'w> {
    /// Creates an inspector that samples the first `samples` steps, and immediately inspects the
    /// steps that lead to the initial state.
    pub(crate) fn new(model: &'w DynModel, samples: usize) -> Self {
        let sampler = Sampler {
            first: samples,
            seen: 0,
        };
        let mut inspector = Self {
            model,
            steps: sampler,
            hashing_steps: sampler,
            can_count_hash_tables: can_count_hash_tables(),
            forgeries: sampler,
            folds: sampler,
            volatile_states: sampler,
            swaps: model.symmetric_pairs(),
            nodes: HashMap::default(),
            durable_states: HashSet::default(),
            writes: HashSet::default(),
            messages: Values::default(),
            timers: Values::default(),
            events: Values::default(),
            ghosts: HashMap::default(),
        };
        inspector.inspect_beginning();
        inspector
    }

    fn inspect_beginning(&mut self) {
        let model = self.model;
        for (id, node) in (0..).map(NodeId).zip(&model.unbooted().nodes) {
            self.step(id, node, &NodeInput::Boot { lost: 0 }, &[]);
        }
        let mut state = model.booted();
        for action in model.begin().1 {
            if let Some((id, input)) = model.input(&state, &action)
                && let Some(node) = state.node(id)
            {
                self.step(id, node, &input, action.outcomes());
            }
            state = model.apply(&state, &action).unwrap_or(state);
        }
    }

    /// Computes and inspects the effect of an input on a node. Returns `None` if the node cannot
    /// take that input in its present state.
    pub(crate) fn step(
        &mut self,
        id: NodeId,
        before: &DynNode,
        input: &NodeInput<'_>,
        outcomes: &[usize],
    ) -> Option<Effect> {
        let at = At {
            id,
            before,
            input,
            outcomes,
        };
        // A node that is down has no step on most inputs, and those would waste the samples.
        let is_possible = before.is_up() != matches!(input, NodeInput::Boot { .. });
        let is_sampled = is_possible && self.steps.takes_next();
        let detail = if is_sampled {
            Detail::Full
        } else {
            Detail::Quick
        };
        let mut effect = self.compute(at, detail)?;
        let is_thorough = is_sampled || self.steps.rechecks_latest();
        let _running = Running::new(Code::Encoding);
        if !effect.after.is_same_allocation(before) {
            if is_thorough {
                self.compare_encodings(at, &effect.after);
            }
            // Continue with the first copy of this node state, so that later comparisons succeed on
            // the pointers alone.
            effect.after = self.inspect_node(at, &effect.after);
        }
        for sent in &effect.sent {
            let is_new = self
                .messages
                .inspect(at, "a message", &sent.message, is_thorough);
            if is_new
                && let Some(encoding) = self.model.named_encoding
                && let Err(error) = (encoding.of_message)(&sent.message)
            {
                at.fail_to_encode("a message", &format!("{:?}: {error}", sent.message));
            }
        }
        for timer in &effect.timers {
            self.timers.inspect(at, "a timer", timer, is_thorough);
        }
        for event in &effect.events {
            self.events
                .inspect(at, "a reply or an event", event, is_thorough);
        }
        if is_sampled {
            self.repeat(at, &effect, REPEATS, detail);
            self.inspect_invariant(at, &effect);
            for swap in &self.swaps {
                self.inspect_symmetry(at, &effect, *swap);
            }
        } else if is_thorough {
            let is_suspect = !self.can_count_hash_tables
                || self.creates_hash_table(at) && self.hashing_steps.takes_next();
            self.repeat(at, &effect, if is_suspect { REPEATS } else { 1 }, detail);
        }
        Some(effect)
    }

    /// True if the step creates a `HashMap` or a `HashSet` of the standard library, whose order of
    /// iteration is random. One repetition would miss a choice between two orders half the time.
    fn creates_hash_table(&self, at: At<'_>) -> bool {
        let Some(machine) = self.model.machine(at.id) else {
            return false;
        };
        let disk = self.model.faults.disk;
        let outcomes = Outcomes::Given(at.outcomes);
        creates_hash_table(|| {
            machine.step(disk, at.id, at.before, at.input, outcomes, Detail::Quick);
        })
    }

    fn compute(&self, at: At<'_>, detail: Detail) -> Option<Effect> {
        self.model
            .step(at.id, at.before, at.input, at.outcomes, detail)
    }

    /// Detects a field that `Hash` or `Eq` wrongly ignores. If the node `after` a step has the same
    /// hash as an earlier node, or equals the node before the step, their encodings must be equal
    /// too.
    fn compare_encodings(&self, at: At<'_>, after: &DynNode) {
        let encodings = after.encodings();
        let compare = |by: &str, other: &DynNode, is_equal: [bool; 2]| {
            let others = other.encodings();
            for part in 0..2 {
                if is_equal[part] && others[part] != encodings[part] {
                    at.fail_to_distinguish(by, other.parts()[part], after.parts()[part]);
                }
            }
        };
        match self.nodes.get(&after.fingerprint()) {
            Some(known) => compare("`Hash`", &known.node, [true; 2]),
            // `Eq` decides whether a step has changed its node, and whether the disk is written.
            None => compare("`Eq`", at.before, after.equal_parts(at.before)),
        }
    }

    /// Inspects the node after a step, and the journal of the step. Returns the first copy of this
    /// node state that the search produced.
    fn inspect_node(&mut self, at: At<'_>, after: &DynNode) -> DynNode {
        let (node, durable) = match self.nodes.get(&after.fingerprint()) {
            Some(known) if known.node == *after => (known.node.clone(), known.durable),
            Some(known) => at.fail_to_distinguish("`Hash`", &known.node.parts(), &after.parts()),
            None => (after.clone(), self.add_node(at, after)),
        };
        let lost = match at.input {
            NodeInput::Boot { lost } => *lost,
            NodeInput::Call(_) | NodeInput::Message(_) | NodeInput::Timer(_) => 0,
        };
        // `self.nodes` has no entry for a node that is down. Steps from such a node are few, so the
        // journal of each is replayed.
        let known_before = self.nodes.get(&at.before.fingerprint());
        let old_durable = known_before.map(|known| known.durable);
        if old_durable.is_none_or(|old_durable| self.writes.insert((old_durable, durable))) {
            inspect_journal(at, &mut || after.replay_journal(Some((at.before, lost))));
        }
        node
    }

    /// Inspects the durable and the volatile part of a node state that has not occurred before, and
    /// remembers the state. Returns the hash of its durable part.
    fn add_node(&mut self, at: At<'_>, node: &DynNode) -> u64 {
        let durable = node.durable_fingerprint();
        if self.durable_states.insert(durable) {
            if let Err(evidence) = node.round_trip_durable() {
                at.fail_to_encode("the durable state", &evidence);
            }
            if let Some(encoding) = self.model.named_encoding
                && let Err(error) = (encoding.of_durable_state)(node)
            {
                let [durable, _] = node.parts();
                at.fail_to_encode("the durable state", &format!("{durable:?}: {error}"));
            }
            // The adapter compacts a journal into the changes since the empty disk, so replaying
            // those must work too.
            inspect_journal(at, &mut || node.replay_journal(None));
        }
        // A real node never decodes its volatile state. Only the symmetry reduction and the
        // replay of traces do, so testing a sample is enough.
        if self.volatile_states.takes_next()
            && let Err(evidence) = node.round_trip_volatile()
        {
            at.fail_to_encode("the volatile state", &evidence);
        }
        let known = Known {
            node: node.clone(),
            durable,
        };
        self.nodes.insert(node.fingerprint(), known);
        durable
    }

    fn repeat(&self, at: At<'_>, effect: &Effect, times: usize, detail: Detail) {
        for _ in 0..times {
            let again = self.compute(at, detail);
            if let Some(again) = again.filter(|again| again != effect) {
                let evidence = contrast(at.id, ["once", "another time"], effect, &again);
                at.fail(
                    Rule::Deterministic,
                    "a step is not deterministic",
                    &evidence,
                );
            }
        }
    }

    fn inspect_invariant(&self, at: At<'_>, effect: &Effect) {
        let machine = self.model.machine(at.id);
        if effect.failure.is_none()
            && machine.is_some_and(|machine| !machine.still_holds(at.before, &effect.after))
        {
            let [durable, volatile] = effect.after.parts();
            let evidence = format!(
                "`holds` is true of the durable state {durable:?} and the volatile state \
                 {volatile:?}"
            );
            at.fail(
                Rule::IncrementalInvariant,
                "`still_holds` is false",
                &evidence,
            );
        }
    }

    /// Takes the step again with two nodes swapped everywhere, and compares the results.
    fn inspect_symmetry(&self, at: At<'_>, effect: &Effect, [one, other]: [NodeId; 2]) {
        let model = self.model;
        let swap = Permutation::swap(model.len(), one, other);
        let (envelope, timer);
        let input = match *at.input {
            NodeInput::Boot { lost } => NodeInput::Boot { lost },
            NodeInput::Call(call) => NodeInput::Call(call),
            NodeInput::Message(sent) => {
                envelope = model.permuted_envelope(&swap, sent);
                NodeInput::Message(&envelope)
            }
            NodeInput::Timer(fired) => {
                timer = model.permuted_timer(&swap, fired);
                NodeInput::Timer(&timer)
            }
        };
        let swapped = At {
            id: swap.node(at.id),
            before: &model.permuted_node(&swap, at.before),
            input: &input,
            outcomes: &[],
        };
        // An outcome may be an index into a list of nodes, so the image may have other outcomes.
        let found = each_effect(swapped.id, &input, |outcomes| {
            self.compute(
                At {
                    outcomes,
                    ..swapped
                },
                Detail::Quick,
            )
        });
        let expected = model.permuted_effect(&swap, effect);
        let is_image = |found: &Effect| {
            found.is_equivalent(&expected) && model.queues_alike(&found.sent, &expected.sent)
        };
        if let Some(first) = found.first().filter(|_| !found.iter().any(is_image)) {
            let unordered = |effect: &Effect| {
                let signature = &Signature::UNORDERED;
                let sent: BTreeSet<u64> = effect
                    .sent
                    .iter()
                    .map(|envelope| model.envelope_signature(signature, envelope))
                    .collect();
                (
                    model.node_signature(signature, swapped.id, &effect.after),
                    sent,
                )
            };
            // An effect that is equivalent differs in the order of sending, not in that of a list.
            let is_reordered = |other: &&Effect| {
                !other.is_equivalent(&expected)
                    && unordered(other) == unordered(&expected)
                    && other.events == expected.events
            };
            let (rule, found) = match found.iter().find(is_reordered) {
                Some(reordered) => (Rule::UnorderedIds, reordered),
                None => (Rule::Symmetric, first),
            };
            let evidence = format!(
                "swap them, so that {}. {}",
                Cause::new(swapped.id, swapped.input),
                contrast(swapped.id, ["By symmetry", "but in fact"], &expected, found)
            );
            let fault = format!("{one} and {other} are not symmetric");
            at.fail(rule, &fault, &evidence);
        }
    }

    /// Returns the messages that the Byzantine node `id` can forge after it has received `seen`. On
    /// a sample of the calls, also tests that the list is deterministic, and inspects its messages.
    pub(crate) fn forge(&mut self, id: NodeId, seen: &[&DynEnvelope]) -> Vec<Shared<DynEnvelope>> {
        let forged = self.model.forge(id, seen);
        if !self.forgeries.takes_next() {
            return forged;
        }
        if (0..REPEATS).any(|_| self.model.forge(id, seen) != forged) {
            raise(Rule::Deterministic.broken(format!(
                "the adversary of {id} is not deterministic: after {} received messages it returns \
                 different messages, or the same ones in a different order.",
                seen.len()
            )));
        }
        // If `Eq` or `Hash` confused two forged messages, the search would try only one of them.
        let adversary = self.model.machines[0].byzantine();
        for sent in &forged {
            let at = At {
                id: sent.to,
                before: &adversary,
                input: &NodeInput::Message(sent),
                outcomes: &[],
            };
            self.messages
                .inspect(at, "a forged message", &sent.message, true);
        }
        forged
    }

    /// Checks that a ghost (history variable) equals any earlier ghost with the same hash. Ghosts
    /// have no encoding, so their `Debug` texts are compared instead.
    pub(crate) fn inspect_ghost(&mut self, ghost: &DynGhost) {
        if !self.folds.takes_next() {
            return;
        }
        let known = &*self
            .ghosts
            .entry(ghost.fingerprint())
            .or_insert_with(|| ghost.clone());
        if !known.is_same_allocation(ghost)
            && (known != ghost || format!("{known:?}") != format!("{ghost:?}"))
        {
            let field = differing_field(known, ghost);
            raise(Rule::Distinguishable.broken(format!(
                "`Hash` takes two values of the ghost for one: {known:?} and {ghost:?}{field}."
            )));
        }
    }
}

fn inspect_journal(at: At<'_>, replay: &mut dyn FnMut() -> Result<(), JournalFault>) {
    let evidence = match quietly(replay) {
        Ok(Ok(())) => return,
        Ok(Err(JournalFault::Encoding(evidence))) => {
            at.fail_to_encode("a change of the durable state", &evidence)
        }
        Ok(Err(JournalFault::Replay(evidence))) => evidence,
        Err(panic) => format!("replaying the changes panics: {panic}"),
    };
    let fault = "the journal does not restore the durable state";
    at.fail(Rule::Journaled, fault, &evidence)
}

/// Describes how two effects of the same step differ. `first` and `second` label the two.
fn contrast(id: NodeId, [first, second]: [&str; 2], one: &Effect, other: &Effect) -> String {
    let describe = |effect: &Effect| {
        if outputs(id, one) != outputs(id, other) {
            return outputs(id, effect);
        }
        let [durable, volatile] = effect.after.parts();
        let timers = effect.after.timers();
        format!(
            "{id} ends with the durable state {durable:?}, the volatile state {volatile:?} and the \
             timers {timers:?}"
        )
    };
    format!("{first} {}, {second} {}", describe(one), describe(other))
}
