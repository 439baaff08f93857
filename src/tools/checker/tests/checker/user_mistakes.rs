//! Honest mistakes that would make a verdict false. Each ends in an error that names the node, the
//! input or the field, and says what to change.

use std::collections::HashSet;
use std::fmt::Debug;
use std::hash::{Hash, Hasher};
use std::marker::PhantomData;
use std::process::Command;
use std::sync::atomic::{AtomicU8, Ordering};

use quorate_checker::check::{Report, Settings};
use quorate_checker::engine::ignore_progress;
use quorate_checker::error::{CheckError, Rule};
use quorate_checker::model::{Byzantine, INVARIANTS};
use quorate_checker::prelude::*;
use quorate_checker::state::Envelope;
use quorate_checker::tooling::DynModel;
use quorate_checker::variant::{Mutation, Variant};
use quorate_machine::protocol::Member;
use quorate_machine::{Durable, Input, Output};
use serde::{Deserialize, Serialize};

use crate::engines::own_search;

fn run(check: &Check, threads: usize) -> Result<Report, CheckError> {
    let mut settings = Settings::default();
    settings.workers.threads = threads;
    check.run("test", &settings, &mut ignore_progress)
}

fn check_of(model: impl Into<DynModel>) -> Check {
    let model: DynModel = model.into();
    Check::holds(move || model.clone())
}

/// Asserts that a model has no verdict, under stateright and under quorate's own search with one
/// worker or two.
#[track_caller]
fn assert_breaks(model: impl Into<DynModel>, expected: Rule, phrases: &[&str]) {
    let check = check_of(model);
    let own = check.run("test", &own_search(), &mut ignore_progress);
    for result in [run(&check, 1), own, run(&check, 2)] {
        let error = result.map(|report| report.verdict).unwrap_err();
        let is_expected = matches!(error, CheckError::Broken { rule, .. } if rule == expected);
        assert!(is_expected, "{error}");
        for phrase in phrases.iter().chain([&expected.advice()]) {
            assert!(
                error.to_string().contains(phrase),
                "no {phrase:?} in: {error}"
            );
        }
    }
}

/// A value that [`Copier`] stores, sends or keeps.
trait Sample: Default + Debug {
    fn of(number: u8) -> Self;
}

impl Sample for u8 {
    fn of(number: u8) -> Self {
        number
    }
}

/// A protocol that is correct if its types are. A call stores a number in the durable state `D`,
/// and sends it as the message `M` to the other nodes, which keep it in their volatile state `V`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(bound = "")]
struct Copier<D, M, V>(PhantomData<(D, M, V)>);

impl<D: Durable, M: Data, V: Data> Data for Copier<D, M, V> {}

impl<D: Durable + Sample, M: Data + Sample, V: Data + Sample> Protocol for Copier<D, M, V> {
    type Call = u8;
    type Reply = ();
    type Message = M;
    type Timer = ();
    type Durable = D;
    type Volatile = V;

    fn on_call(&self, node: &mut Node<Self>, id: CallId, number: u8) {
        node.durable = D::of(number);
        node.broadcast(M::of(number));
        node.reply(id, ());
    }

    fn on_message(&self, node: &mut Node<Self>, _: NodeId, _: M) {
        node.volatile = V::of(1);
    }
}

fn copier<D: Durable + Sample, M: Data + Sample, V: Data + Sample>() -> ModelOf<Copier<D, M, V>> {
    ClusterModel::of("copier", 2, Copier(PhantomData)).client_at(NodeId(0), [1, 2, 0])
}

#[test]
fn the_protocols_of_these_tests_hold_without_their_mistakes() {
    let symmetric = broadcast(Mistake::None).symmetric(NodeSet::first(3));
    let report = run(&check_of(symmetric), 1).unwrap();
    assert_eq!(report.mismatch, None);
    assert_eq!(
        report.premises,
        ["{n0, n1, n2} are interchangeable (tested on samples)"]
    );
    assert_eq!(
        run(&check_of(copier::<u8, u8, u8>()), 1).unwrap().mismatch,
        None
    );
}

/// Implements [`Sample`] by an expression of the number.
macro_rules! sample {
    ($name:ident, $number:ident => $value:expr) => {
        impl Sample for $name {
            fn of($number: u8) -> Self {
                $value
            }
        }
    };
}

state! {
    #[derive(Default)] struct Skipped { term: u8, #[serde(skip)] vote: u8 }
    #[derive(Default)] struct Flattened { #[serde(flatten)] inner: Skipped }
    #[derive(Default)] struct Sparse {
        #[serde(skip_serializing_if = "Option::is_none")] value: Option<u8>,
    }
}

sample!(Skipped, vote => Self { term: 0, vote });
sample!(Flattened, _number => Self::default());
sample!(Sparse, number => Self { value: (number > 0).then_some(number) });

#[test]
fn a_durable_field_that_serde_skips_is_named() {
    let phrases = [
        "the durable state",
        "n0 is called with 1",
        "the field `vote` differs",
    ];
    assert_breaks(copier::<Skipped, u8, u8>(), Rule::Encodable, &phrases);
}

type Single = Option<u8>;
type Nested = Option<Single>;

sample!(Nested, number => (number > 0).then_some(None));
sample!(Single, number => (number > 0).then_some(0));

/// The checker's own encoding gives this value back, but that of a deployed node does not.
#[test]
fn some_none_is_refused_in_a_durable_state_and_in_a_message() {
    let in_state = copier::<Nested, u8, u8>();
    assert_breaks(
        in_state,
        Rule::Encodable,
        &["the durable state", "`Some(None)`"],
    );
    let in_message = copier::<u8, Nested, u8>();
    assert_breaks(in_message, Rule::Encodable, &["a message", "`Some(None)`"]);
    let twin = check_of(copier::<Single, Single, u8>());
    assert_eq!(run(&twin, 1).unwrap().mismatch, None);
}

#[test]
fn a_flattened_durable_field_cannot_be_encoded() {
    let phrases = ["n0 starts", "Flattened { inner:", "cannot be encoded"];
    assert_breaks(copier::<Flattened, u8, u8>(), Rule::Encodable, &phrases);
}

#[test]
fn a_message_that_omits_a_field_cannot_be_decoded() {
    let phrases = [
        "n0 is called with 0",
        "Sparse { value: None } cannot be decoded",
    ];
    assert_breaks(copier::<u8, Sparse, u8>(), Rule::Encodable, &phrases);
}

/// A durable state whose journal has one of three faults, by `FAULT`.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
struct Journaled<const FAULT: u8> {
    term: u8,
    vote: u8,
}

const OMITS_THE_VOTE: u8 = 0;
const NEVER_GOES_BACK: u8 = 1;
const FAILS_TO_COMPACT: u8 = 2;

impl<const FAULT: u8> Sample for Journaled<FAULT> {
    fn of(number: u8) -> Self {
        Self {
            term: number,
            vote: number,
        }
    }
}

impl<const FAULT: u8> Durable for Journaled<FAULT> {
    type Change = u8;

    fn changes_since(&self, older: &Self) -> Vec<u8> {
        // One step raises the term by one at most, so only a compaction sees a larger gap.
        let is_lost = FAULT == FAILS_TO_COMPACT && self.term > older.term + 1;
        Vec::from_iter((self != older && !is_lost).then_some(self.term))
    }

    fn apply(&mut self, number: u8) {
        match FAULT {
            OMITS_THE_VOTE => self.term = number,
            NEVER_GOES_BACK => *self = Self::of(number.max(self.term)),
            _ => *self = Self::of(number),
        }
    }
}

#[test]
fn a_journal_that_does_not_restore_the_durable_state_is_noticed() {
    assert_breaks(
        copier::<Journaled<OMITS_THE_VOTE>, u8, u8>(),
        Rule::Journaled,
        &["n0 is called with 1", "the field `vote` differs"],
    );
    // The durable state after this step is one that an earlier step had written correctly.
    assert_breaks(
        copier::<Journaled<NEVER_GOES_BACK>, u8, u8>(),
        Rule::Journaled,
        &["n0 is called with 0", "from Journaled { term: 2"],
    );
    assert_breaks(
        copier::<Journaled<FAILS_TO_COMPACT>, u8, u8>(),
        Rule::Journaled,
        &["n0 is called with 2", "from Journaled { term: 0"],
    );
}

/// A value whose `Eq`, `Hash` or `Ord` ignores the field `payload`, as the parameters say.
#[derive(Clone, Debug, Default, Serialize, Deserialize, Durable)]
struct Blind<const EQ: bool, const HASH: bool, const ORD: bool> {
    payload: u8,
}

impl<const EQ: bool, const HASH: bool, const ORD: bool> PartialEq for Blind<EQ, HASH, ORD> {
    fn eq(&self, other: &Self) -> bool {
        EQ || self.payload == other.payload
    }
}

impl<const EQ: bool, const HASH: bool, const ORD: bool> Hash for Blind<EQ, HASH, ORD> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u8(if HASH { 0 } else { self.payload });
    }
}

impl<const EQ: bool, const HASH: bool, const ORD: bool> Ord for Blind<EQ, HASH, ORD> {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        let key = |value: &Self| if ORD { 0 } else { value.payload };
        key(self).cmp(&key(other))
    }
}

impl<const EQ: bool, const HASH: bool, const ORD: bool> PartialOrd for Blind<EQ, HASH, ORD> {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl<const EQ: bool, const HASH: bool, const ORD: bool> Eq for Blind<EQ, HASH, ORD> {}

impl<const EQ: bool, const HASH: bool, const ORD: bool> Data for Blind<EQ, HASH, ORD> {}

impl<const EQ: bool, const HASH: bool, const ORD: bool> Sample for Blind<EQ, HASH, ORD> {
    fn of(payload: u8) -> Self {
        Self { payload }
    }
}

type BlindAll = Blind<true, true, true>;
type BlindHash = Blind<false, true, false>;
type BlindOrd = Blind<false, false, true>;
type BlindEq = Blind<true, false, false>;

#[test]
fn comparisons_that_ignore_a_field_are_noticed() {
    let rule = Rule::Distinguishable;
    let field = "the field `payload` differs";
    let at_n1 = "n1 receives 1 from n0";
    assert_breaks(copier::<u8, u8, BlindAll>(), rule, &[field, at_n1]);
    assert_breaks(copier::<u8, u8, BlindHash>(), rule, &[field, at_n1]);
    assert_breaks(copier::<u8, u8, BlindEq>(), rule, &[field, at_n1, "`Eq`"]);
    assert_breaks(copier::<BlindAll, u8, u8>(), rule, &[field]);
    assert_breaks(copier::<BlindEq, u8, u8>(), rule, &[field, "`Eq`"]);
    assert_breaks(copier::<u8, BlindAll, u8>(), rule, &[field, "`Hash`"]);
    assert_breaks(copier::<u8, BlindOrd, u8>(), rule, &[field, "`Ord`"]);
}

impl<M: Machine> Ghost<M> for BlindAll {
    fn call_id(_: &M::Call) -> Option<CallId> {
        None
    }

    fn finished(_: &M::Event) -> Option<CallId> {
        None
    }

    fn on_event(&mut self, _: NodeId, _: &M::Event) {
        self.payload += 1;
    }
}

#[test]
fn a_ghost_whose_comparisons_ignore_a_field_is_noticed() {
    let machines = broadcast(Mistake::None).machines().cloned().collect();
    let model = ClusterModel::new("ghost", machines, BlindAll::default()).client([()]);
    assert_breaks(model, Rule::Distinguishable, &["the ghost", "`payload`"]);
}

state! {
    /// A broadcast with one mistake: a call is announced to all nodes, which note that in memory.
    #[derive(Copy)]
    enum Mistake {
        None,
        HashSet,
        GlobalCounter,
        OnlyAtN0,
        Loop,
        Recursion,
        EndlessOutput,
        PanickingDelay,
        HugeDelay,
        PanickingTimer,
        PanickingReceiver,
        UnknownReceiver,
    }
}

impl Protocol for Mistake {
    type Call = ();
    type Reply = u8;
    type Message = u8;
    type Timer = ();
    type Durable = ();
    type Volatile = bool;

    fn on_call(&self, node: &mut Node<Self>, id: CallId, (): ()) {
        static COUNTER: AtomicU8 = AtomicU8::new(0);
        let reply = match (self, node.id) {
            (Self::HashSet, _) => HashSet::from([1, 2]).into_iter().next().unwrap(),
            (Self::GlobalCounter, _) => COUNTER.fetch_add(1, Ordering::Relaxed),
            _ => 1,
        };
        if matches!(
            self,
            Self::PanickingDelay | Self::HugeDelay | Self::PanickingTimer
        ) {
            return node.set_timer(());
        }
        if *self == Self::UnknownReceiver {
            node.send(NodeId(3), 7);
        }
        node.broadcast(7);
        node.reply(id, reply);
    }

    fn on_message(&self, node: &mut Node<Self>, from: NodeId, message: u8) {
        assert!(*self != Self::PanickingReceiver, "no message was expected");
        if *self == Self::Recursion {
            // `black_box` keeps the compiler from turning the recursion into a loop.
            self.on_message(node, from, std::hint::black_box(message));
        }
        while std::hint::black_box(matches!(self, Self::Loop | Self::EndlessOutput)) {
            if *self == Self::EndlessOutput {
                node.send(from, message);
            }
        }
        node.volatile = !(*self == Self::OnlyAtN0 && node.id == NodeId(0));
        std::hint::black_box(node);
    }

    fn delay(&self, (): &()) -> Range<Duration> {
        assert!(*self != Self::PanickingDelay, "no delay is configured");
        let start = if *self == Self::HugeDelay {
            Duration::MAX
        } else {
            Duration::ZERO
        };
        start..start.saturating_add(Duration::from_secs(1))
    }

    fn on_timer(&self, _: &mut Node<Self>, (): ()) {
        assert!(*self != Self::PanickingTimer, "no timer was expected");
    }
}

fn broadcast(mistake: Mistake) -> ModelOf<Mistake> {
    ClusterModel::of("broadcast", 3, mistake).client([()])
}

#[test]
fn a_step_with_two_results_is_not_deterministic() {
    let phrases = [
        "not deterministic when n0 is called with ()",
        "emits Reply(",
    ];
    // Without the test of repeated steps, about a third of these runs ended in "holds".
    for _ in 0..20 {
        assert_breaks(broadcast(Mistake::HashSet), Rule::Deterministic, &phrases);
    }
    assert_breaks(
        broadcast(Mistake::GlobalCounter),
        Rule::Deterministic,
        &phrases,
    );
}

struct RandomAdversary;

impl Byzantine<Variant<Member<Mistake>>> for RandomAdversary {
    fn forge(&self, _: NodeId, _: &mut dyn Iterator<Item = Envelope<'_, u8>>) -> Vec<(NodeId, u8)> {
        let values = HashSet::from([1, 2, 3]).into_iter().take(1);
        values.map(|value| (NodeId(0), value)).collect()
    }
}

#[test]
fn a_adversary_with_two_results_is_not_deterministic() {
    let model = broadcast(Mistake::None).byzantine(NodeId(2).into(), RandomAdversary);
    assert_breaks(model, Rule::Deterministic, &["the adversary of n2"]);
}

#[test]
fn a_symmetry_that_one_node_breaks_is_refused() {
    let check = check_of(broadcast(Mistake::OnlyAtN0).symmetric(NodeSet::first(3)));
    for threads in [1, 2] {
        let error = run(&check, threads).unwrap_err().to_string();
        assert!(
            error.contains("n0 and n1 are not symmetric when"),
            "{error}"
        );
        assert!(error.contains(Rule::Symmetric.advice()), "{error}");
    }
}

#[test]
fn a_goal_of_a_fair_suffix_that_names_a_symmetric_node_is_refused() {
    let model = broadcast(Mistake::None)
        .symmetric(NodeSet::first(3))
        .recovers_with(
            "n2 gets the announcement or sends it",
            1,
            |model| model.running().any(|(id, node)| id.0 == 2 && node.volatile),
            |suffix| suffix.when(|model| model.running().all(|(_, node)| node.volatile)),
        );
    let error = run(&check_of(model), 1).unwrap_err().to_string();
    assert!(error.contains("and another in its image"), "{error}");
}

#[test]
fn a_panic_is_no_liveness_violation_and_a_fair_suffix_takes_any_delay() {
    let mismatch = |mistake| {
        run(&check_of(broadcast(mistake)), 1)
            .unwrap()
            .mismatch
            .unwrap()
    };
    assert!(mismatch(Mistake::PanickingTimer).starts_with("\"no machine panics\" is violated"));
    assert!(mismatch(Mistake::HugeDelay).contains(RETURNS.name));
}

#[test]
fn a_mismatch_says_where_the_panic_is() {
    // The receiver panics in the search. The timer panics first in a fair suffix.
    for mistake in [Mistake::PanickingReceiver, Mistake::PanickingTimer] {
        let report = run(&check_of(broadcast(mistake)), 1).unwrap();
        let mismatch = report.mismatch.unwrap();
        let words = format!("the panic is at {}:", file!());
        assert!(mismatch.contains(&words), "{mismatch}");
        assert!(!report.trace.unwrap().contains(file!()));
    }
}

#[test]
fn a_message_to_a_node_that_does_not_exist_is_reported() {
    let receivers = |mistake| {
        let report = run(&check_of(broadcast(mistake)), 2).unwrap();
        report.unknown_receivers
    };
    assert_eq!(receivers(Mistake::UnknownReceiver), [3]);
    assert!(receivers(Mistake::OnlyAtN0).is_empty());
}

#[test]
fn forgeries_that_comparisons_take_for_one_are_noticed() {
    let model = ClusterModel::of("copier", 2, Copier::<u8, BlindAll, u8>(PhantomData))
        .byzantine_any_of(NodeId(1), [1, 2].map(BlindAll::of));
    assert_breaks(model, Rule::Distinguishable, &["from n1", "`payload`"]);
}

/// A value with a field that serde and `Eq` both skip.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
struct Unsent {
    #[serde(skip)]
    inner: BlindEq,
}

impl Data for Unsent {}

sample!(Unsent, number => Self { inner: BlindEq::of(number) });

#[test]
fn a_skipped_field_is_noticed_although_eq_ignores_it() {
    assert_breaks(
        copier::<u8, Unsent, u8>(),
        Rule::Encodable,
        &["`inner.payload`"],
    );
}

#[test]
fn a_step_with_two_results_is_noticed_after_the_first_samples() {
    // A single repetition of that step would miss it in half of these runs.
    for _ in 0..10 {
        let model = ClusterModel::of("counter", 1, LateRandom)
            .client([()])
            .except(RETURNS);
        assert_breaks(model, Rule::Deterministic, &["n0's timer () fires"]);
    }
}

state! {
    /// Counts its timeouts. Only one count, after the first 5,000, draws a random number.
    struct LateRandom;
}

impl Protocol for LateRandom {
    type Call = ();
    type Reply = ();
    type Message = ();
    type Timer = ();
    type Durable = u8;
    type Volatile = u16;

    fn on_call(&self, node: &mut Node<Self>, id: CallId, (): ()) {
        node.reply(id, ());
        node.set_timer(());
    }

    fn on_message(&self, _: &mut Node<Self>, _: NodeId, (): ()) {}

    fn on_timer(&self, node: &mut Node<Self>, (): ()) {
        node.volatile += 1;
        if node.volatile == 5_201 {
            node.durable = HashSet::from([1, 2]).into_iter().next().unwrap();
        }
        if node.volatile < 5_300 {
            node.set_timer(());
        }
    }
}

#[test]
fn a_message_that_is_dropped_and_has_an_effect_is_named() {
    let model = broadcast(Mistake::None).drop_obsolete(|_, _| true, |_, _| true);
    assert_breaks(model, Rule::Obsolete, &["7 from n", "has an effect"]);
}

#[test]
fn a_reduction_never_removes_a_property() {
    const NOBODY: &str = "nobody gets the announcement";
    let nobody = |model: ModelOf<Mistake>| {
        model.always(NOBODY, |model| {
            model.running().all(|(_, node)| !node.volatile)
        })
    };
    let model = || broadcast(Mistake::None).except(RETURNS);
    for model in [
        nobody(model()).fuse_invisible_steps(),
        nobody(model().fuse_invisible_steps()),
    ] {
        let error = run(&check_of(model), 1).unwrap_err().to_string();
        assert!(
            error.contains(NOBODY) && error.contains("`.except(..)`"),
            "{error}"
        );
    }
    let asked = nobody(model()).fuse_invisible_steps().except(NOBODY);
    let report = run(&check_of(asked), 1).unwrap();
    assert_eq!(
        report.premises,
        ["steps that send nothing can be merged with the next (not tested)"]
    );
}

#[test]
fn a_panic_outside_a_handler_is_an_error_with_its_place() {
    let in_property =
        broadcast(Mistake::None).always("indexed", |model| model.clients[5].next == 0);
    for (model, words) in [
        (in_property, "index out of bounds"),
        (broadcast(Mistake::PanickingDelay), "no delay is configured"),
    ] {
        for threads in [1, 2] {
            let error = run(&check_of(DynModel::clone(&model)), threads).unwrap_err();
            let text = error.to_string();
            assert!(matches!(error, CheckError::Panicked { .. }), "{text}");
            assert!(
                text.contains("mistakes.rs:") && text.contains(words),
                "{text}"
            );
        }
    }
}

/// A machine that sets its volatile state at a call, and whose two invariants say what the fields
/// say.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Invariants {
    holds: bool,
    still_holds: bool,
}

impl Machine for Invariants {
    type Call = ();
    type Message = ();
    type Timer = ();
    type Event = ();
    type Durable = ();
    type Volatile = bool;

    fn boot(&self, (): &mut (), _: &mut Outbox<Self>) -> bool {
        false
    }

    fn on_call(&self, state: &mut State<Self>, (): (), _: &mut Outbox<Self>) {
        state.volatile = true;
    }

    fn on_message(&self, _: &mut State<Self>, _: NodeId, (): (), _: &mut Outbox<Self>) {}

    fn on_timer(&self, _: &mut State<Self>, (): (), _: &mut Outbox<Self>) {}

    fn delay(&self, (): &()) -> Range<Duration> {
        Duration::ZERO..Duration::MAX
    }

    fn holds(&self, state: &State<Self>) -> bool {
        self.holds || state.volatile
    }

    fn still_holds(&self, (): &Self::Durable, _: &State<Self>) -> bool {
        self.still_holds
    }
}

#[test]
fn an_incremental_invariant_that_would_stop_a_deployed_node_is_noticed() {
    let machine = Variant::correct(Invariants {
        holds: true,
        still_holds: false,
    });
    let model = ClusterModel::new("invariants", vec![machine], NoGhost).client([()]);
    assert_breaks(model, Rule::IncrementalInvariant, &["n0 is called"]);
}

#[test]
fn a_failure_at_the_first_boot_is_not_hidden_by_the_next_boot() {
    let machines = [false, true].map(|holds| Invariants {
        holds,
        still_holds: true,
    });
    let model = ClusterModel::new("invariants", machines.into(), NoGhost).client([()]);
    assert_eq!(
        run(&check_of(model), 1).unwrap().refuted,
        Some(INVARIANTS.name)
    );
}

#[derive(Clone, Debug)]
struct SendsNothing;

impl Mutation<Member<Mistake>> for SendsNothing {
    fn modify_input(
        &self,
        _: &Member<Mistake>,
        _: &mut State<Member<Mistake>>,
        _: Input<Member<Mistake>>,
        out: &mut Outbox<Member<Mistake>>,
    ) -> Option<Input<Member<Mistake>>> {
        out.push(Output::CancelTimer(()));
        None
    }
}

#[test]
fn a_model_forgets_its_steps_when_its_machines_change() {
    let sent = |model: &DynModel| {
        let state = model.initial();
        let next = model.apply(&state, &model.actions(&state)[0]);
        next.unwrap().network.len()
    };
    let model = broadcast(Mistake::None);
    assert_eq!(sent(&model), 2);
    assert_eq!(sent(&model.with_bug(SendsNothing)), 0);
}

#[derive(Clone, Debug)]
struct WaitsAnHour;

const HOUR: Range<Duration> = Duration::from_secs(3600)..Duration::from_secs(3601);

impl Mutation<Member<Mistake>> for WaitsAnHour {
    fn delay(&self, _: &Member<Mistake>, (): &()) -> Range<Duration> {
        HOUR
    }
}

#[test]
fn a_bound_does_not_hide_the_delay_of_a_seeded_bug() {
    let buggy = broadcast(Mistake::None).with_bug(WaitsAnHour);
    let bounded = buggy.timers_fire_if("all timers fire", |_, ()| true);
    assert!(bounded.machines().all(|machine| machine.delay(&()) == HOUR));
}

/// The watchdog ends the process, so each endless handler runs in a process of its own.
#[test]
fn a_handler_that_does_not_return_is_named() {
    const VARIABLE: &str = "QUORATE_ENDLESS_HANDLER";
    let mistakes = [Mistake::Loop, Mistake::Recursion, Mistake::EndlessOutput];
    if let Ok(name) = std::env::var(VARIABLE) {
        let mistake = mistakes
            .into_iter()
            .find(|mistake| format!("{mistake:?}") == name);
        panic!("{:?}", run(&check_of(broadcast(mistake.unwrap())), 1));
    }
    // The memory of a step is watched only on Linux.
    let watched = if cfg!(target_os = "linux") { 3 } else { 1 };
    for mistake in &mistakes[..watched] {
        let test = "a_handler_that_does_not_return_is_named";
        let error = exit_message(test, VARIABLE, &format!("{mistake:?}"));
        let message = "A handler does not return when n1 receives 7 from n0.";
        assert!(error.contains(message), "{mistake:?}: {error}");
    }
}

#[test]
#[cfg(target_os = "linux")]
fn a_property_that_does_not_return_is_named() {
    const VARIABLE: &str = "QUORATE_ENDLESS_PROPERTY";
    fn descend(depth: u64) -> bool {
        std::hint::black_box(depth == u64::MAX || descend(std::hint::black_box(depth + 1)))
    }
    if std::env::var_os(VARIABLE).is_some() {
        let model = broadcast(Mistake::None).always("descends", |_| descend(0));
        panic!("{:?}", run(&check_of(model), 1));
    }
    let error = exit_message("a_property_that_does_not_return_is_named", VARIABLE, "1");
    assert!(error.contains("A property, or the function"), "{error}");
}

/// Runs a test of this file again with a variable set, and returns the message with which it exits.
fn exit_message(test: &str, variable: &str, value: &str) -> String {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args(["--exact", &format!("user_mistakes::{test}")]);
    let output = command.env(variable, value).output().unwrap();
    let error = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(output.status.code(), Some(2), "{value}: {error}");
    error
}
