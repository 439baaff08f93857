//! The reductions that skip states: their soundness checks on random models, and their gain on
//! Paxos.

use std::collections::HashSet;
use std::ops::Range;
use std::time::Duration;

use proptest::prelude::*;
use proptest::strategy::ValueTree as _;
use proptest::test_runner::TestRunner;
use quorate_checker::action::{Action, Partition};
use quorate_checker::check::Check;
use quorate_checker::engine::{
    Options, Outcome, Verdict, check_dropped, example, ignore_progress, search,
};
use quorate_checker::ghost::NoGhost;
use quorate_checker::model::ClusterModel;
use quorate_checker::prefix::{N0, N2, deliver, pattern};
use quorate_checker::state::{DynEnvelope, Envelope, ModelState};
use quorate_checker::tooling::DynModel;
use quorate_checker::trace::replay;
use quorate_checker::value::{Shared, fingerprint};
use quorate_checker::{fusion, obsolete_messages, symmetry};
use quorate_machine::{Machine, NodeId, NodeSet, Outbox, State};
use quorate_models::published::paxos::{
    AGREEMENT, CHOSEN, Chosen, Message, Paxos, Proposers, is_obsolete, paxos,
};

use crate::random_models::{Plan, comparing, is_within, plan};

fn search_all(model: &DynModel) -> Outcome {
    search(model, Options::default(), &mut ignore_progress)
}

/// Whether the search decided each property: a violation, or for a `sometimes` an example.
fn decided(outcome: &Outcome) -> Vec<(&'static str, bool)> {
    let findings = outcome.findings.iter();
    findings
        .map(|finding| (finding.property, finding.steps.is_some()))
        .collect()
}

proptest! {
    #![proptest_config(comparing(550))]

    #[test]
    fn fused_steps_keep_every_environment(plan in plan()) {
        prop_assume!(is_within(&plan.observed(), 1_500));
        let fused = || plan.observed().fuse_invisible_steps();
        let checked = fusion::check_soundness(fused)?;
        prop_assert!(checked.reduced <= checked.states);
        let options = Options { engine: plan.engine(), ..Options::default() };
        let reduced = search(&fused(), options, &mut ignore_progress);
        prop_assert_eq!(decided(&reduced), decided(&search_all(&plan.observed())));
        // Traces show single steps.
        for (property, _) in decided(&reduced).into_iter().filter(|(_, is_decided)| *is_decided) {
            let path = example(&fused(), property).expect("the property is decided");
            let single = example(&plan.observed(), property);
            prop_assert_eq!(Some(path.len()), single.map(|path| path.len()));
            prop_assert_eq!(replay(&fused(), &path).len(), path.len() + 1);
        }
    }
}

/// Random conditions are seldom both sound and effective, so both verdicts are counted.
#[test]
fn the_audit_refutes_what_brute_force_refutes() {
    let mut runner = TestRunner::deterministic();
    let mut verdicts = [0; 2];
    for _ in 0..4_000 {
        let plan = plan().new_tree(&mut runner).unwrap().current();
        if plan.has_assumption || !is_within(&plan.observed(), 300) {
            continue;
        }
        let is_chosen = move |sent: &Envelope<'_, u64>, _: &_| {
            fingerprint(&(plan.seed, sent.from, sent.to, sent.message)).is_multiple_of(3)
        };
        let model = || {
            plan.observed()
                .drop_obsolete(is_chosen, |_, node| !fingerprint(node).is_multiple_of(4))
        };
        let oracle = obsolete_messages::check_soundness(model);
        let audit = check_dropped(&model(), usize::MAX);
        // The audit is stricter in one case: it objects to a lost forgery even if that has no
        // effect.
        let is_strict = audit
            .as_ref()
            .is_err_and(|error| error.to_string().contains("cannot be forged"));
        assert!(
            is_strict || oracle.is_ok() == audit.is_ok(),
            "{plan:?}: {oracle:?}, {audit:?}"
        );
        match oracle {
            Ok(done) => verdicts[0] += usize::from(0 < done.inert),
            Err(_) => verdicts[1] += 1,
        }
    }
    assert!(20 < verdicts[0] && 20 < verdicts[1], "{verdicts:?}");
}

/// Two nodes that count in turns, each count in a message of its own.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Counter(NodeId);

/// More than the 8,192 messages for which the engine keeps obsolescence in bits.
const COUNT_MAX: u64 = 8_300;

impl Machine for Counter {
    type Call = ();
    type Message = u64;
    type Timer = ();
    type Event = ();
    type Durable = ();
    type Volatile = u64;

    fn boot(&self, (): &mut (), out: &mut Outbox<Self>) -> u64 {
        if self.0 == NodeId(0) {
            out.send(NodeId(1), 1);
        }
        0
    }

    fn on_message(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        count: u64,
        out: &mut Outbox<Self>,
    ) {
        if (state.volatile + 1..=COUNT_MAX).contains(&count) {
            state.volatile = count;
            out.send(from, count + 1);
        }
    }

    fn on_call(&self, _: &mut State<Self>, (): (), _: &mut Outbox<Self>) {}

    fn on_timer(&self, _: &mut State<Self>, (): (), _: &mut Outbox<Self>) {}

    fn delay(&self, (): &()) -> Range<Duration> {
        Duration::ZERO..Duration::ZERO
    }
}

#[test]
fn obsolete_messages_are_dropped_however_many_are_distinct() {
    let model = ClusterModel::new(
        "counters",
        vec![Counter(NodeId(0)), Counter(NodeId(1))],
        NoGhost,
    )
    .drop_obsolete(
        |_, _| true,
        |sent, to| to.up().is_some_and(|to| *sent.message <= to.volatile),
    )
    .always("one message is kept", |state| state.messages().count() == 1);
    let outcome = search_all(&model);
    assert_eq!(
        (outcome.unique as u64, outcome.verdict),
        (COUNT_MAX + 1, Verdict::Pass)
    );
}

/// A regression: an event is visible even where it leaves the ghost unchanged.
#[test]
fn a_step_with_an_event_is_visible() {
    let plan = Plan {
        seed: 12_724_623_196_992_675_014,
        nodes: 3,
        clients: vec![vec![1], vec![3, 4]],
        crashes: 1,
        has_lying_disks: false,
        partitions: 0,
        has_byzantine_node: false,
        drops_obsolete: false,
        has_assumption: false,
        messages_max: 2,
    };
    let checked = fusion::check_soundness(|| plan.observed().fuse_invisible_steps());
    assert!(checked.expect("visible steps are not deferred").deferred > 0);
}

#[test]
fn fusion_despite_partitions_is_refuted() {
    let model = || paxos(1, 3, Proposers::Correct).partitions(Partition::all(4), 1);
    let refusal = fusion::check_soundness(|| DynModel::from(model()).fused_despite_partitions())
        .expect_err("a partition may come between the fused steps");
    assert!(refusal.to_string().contains("cannot wait"), "{refusal}");
    // Sound fusion defers nothing before the last partition, which is possible in every state: no
    // gain.
    let checked = fusion::check_soundness(|| model().fuse_invisible_steps())
        .expect("fusion waits for the last partition");
    assert_eq!(checked.reduced, checked.states);
}

const PROPOSERS: NodeSet = NodeSet::first(2);

type PaxosModel = ClusterModel<Paxos, Chosen>;

/// Two proposers and three acceptors, without obsolete messages.
fn relevant(proposers: Proposers) -> PaxosModel {
    paxos(2, 3, proposers).drop_obsolete(|_, _| true, is_obsolete)
}

fn with_symmetry(model: PaxosModel) -> PaxosModel {
    model.symmetric(NodeSet::first(5).difference(PROPOSERS))
}

#[test]
fn every_reduction_of_paxos_is_sound() {
    let relevant = || relevant(Proposers::Correct);
    let symmetric = || with_symmetry(relevant());
    let dropped =
        obsolete_messages::check_soundness(relevant).expect("dropped messages are obsolete");
    assert_eq!((dropped.states, dropped.reduced), (14_032, 3_646));
    let permuted = symmetry::check_soundness(symmetric).expect("acceptors are symmetric");
    assert_eq!((permuted.states, permuted.reduced), (3_646, 748));
    let fused =
        fusion::check_soundness(|| symmetric().fuse_invisible_steps()).expect("votes can wait");
    assert_eq!((fused.states, fused.reduced), (3_646, 832));
    assert!(0 < dropped.inert && 0 < permuted.permuted);
    assert!(0 < fused.deferred);
}

#[test]
fn an_audit_says_how_far_it_went_and_refutes_wrong_declarations() {
    let audit = |states, make: fn() -> PaxosModel| {
        let premises = Check::holds(make).audit(states);
        premises.map(|all| all.join("; ")).map_err(String::from)
    };
    let sound = || with_symmetry(relevant(Proposers::Correct));
    assert!(audit(3_646, sound).unwrap().contains("in every state"));
    assert!(
        audit(3_645, sound)
            .unwrap()
            .contains("no longer matter (tested on samples)")
    );
    let unlike = || paxos(2, 3, Proposers::Correct).symmetric(NodeSet::first(5));
    assert!(audit(1_000, unlike).is_err());
    let at_boot = || paxos(2, 3, Proposers::Correct).drop_obsolete(|_, _| true, |_, _| true);
    assert!(audit(1, at_boot).unwrap_err().contains("has an effect"));
    let in_prefix = || {
        let is_promise =
            |sent: &Envelope<'_, Message>, _: &_| matches!(sent.message, Message::Promise(_));
        let model = paxos(2, 3, Proposers::Correct).drop_obsolete(|_, _| true, is_promise);
        model.begins_after("n2 hears from n0", &[deliver(N0, N2, pattern!(_))])
    };
    assert!(audit(1, in_prefix).unwrap_err().contains("has an effect"));
    // The first states have no such message: only a walk finds one.
    let late = || {
        let is_late =
            |sent: &Envelope<'_, Message>, _: &_| matches!(sent.message, Message::Accepted);
        paxos(2, 3, Proposers::Correct).drop_obsolete(|_, _| true, is_late)
    };
    assert!(audit(100, late).unwrap_err().contains("has an effect"));
}

/// The number of states in a network that is a multiset and may lose any message: that of
/// stateright's actors, and of most models.
fn states_with_a_lossy_multiset(model: &DynModel) -> usize {
    /// A state without messages, and its messages, sorted.
    type Whole = (ModelState, Vec<Shared<DynEnvelope>>);
    let initial = model.initial();
    let messages = initial.network.to_vec();
    let first: Whole = (initial.without_messages(), messages);
    let mut seen = HashSet::from([first.clone()]);
    let mut waiting = vec![first];
    while let Some((state, messages)) = waiting.pop() {
        for place in 0..messages.len() {
            let mut rest = messages.clone();
            let delivery = Action::Deliver(rest.remove(place));
            let received = model.apply(&state, &delivery).map(|next| {
                let mut messages = rest.clone();
                messages.extend(next.network.iter().cloned());
                messages.sort_unstable();
                (next.without_messages(), messages)
            });
            let lost = (state.clone(), rest);
            for next in received.into_iter().chain([lost]) {
                if !seen.contains(&next) {
                    seen.insert(next.clone());
                    waiting.push(next);
                }
            }
        }
    }
    seen.len()
}

#[test]
fn reductions_leave_a_thousandth_of_the_states_of_paxos() {
    let relevant = || relevant(Proposers::Correct);
    let ladder = [
        paxos(2, 3, Proposers::Correct),
        relevant(),
        relevant().fuse_invisible_steps(),
        with_symmetry(relevant()),
        with_symmetry(relevant()).fuse_invisible_steps(),
    ];
    let plain = states_with_a_lossy_multiset(&ladder[0]);
    let unique = ladder.map(|model| search_all(&model).unique);
    assert_eq!((plain, unique), (893_738, [14_032, 3_646, 832, 748, 221]));
    assert!(unique[4] * 1_000 < plain);
}

#[test]
fn every_reduction_keeps_the_shortest_counterexample() {
    let models: [fn(Proposers) -> PaxosModel; 4] = [
        |proposers| paxos(2, 3, proposers),
        relevant,
        |proposers| with_symmetry(relevant(proposers)),
        |proposers| with_symmetry(relevant(proposers)).fuse_invisible_steps(),
    ];
    for model in models {
        let correct = search_all(&model(Proposers::Correct));
        assert_eq!(decided(&correct)[2..], [(AGREEMENT, false), (CHOSEN, true)]);
        // A proposer that ignores values accepted in earlier rounds.
        let bug = search_all(&model(Proposers::Bug));
        assert_eq!(decided(&bug)[2..], [(AGREEMENT, true), (CHOSEN, true)]);
        assert_eq!(bug.trace.map(|trace| trace.len()), Some(16));
    }
}
