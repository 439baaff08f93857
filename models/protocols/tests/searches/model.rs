//! Models: published state counts, and every kind of fault, failure and property on a small
//! machine.

use std::collections::HashSet;
use std::ops::Range;
use std::time::Duration;

use quorate_checker::action::{Action, Partition};
use quorate_checker::brute_force::count;
use quorate_checker::engine::{Options, Outcome, Stop, Verdict, ignore_progress, search};
use quorate_checker::ghost::NoGhost;
use quorate_checker::model::{Byzantine, ClusterModel, DiskModel, NO_PANIC};
use quorate_checker::plain_model::PlainModel;
use quorate_checker::prefix::{N1, PrefixStep, fire, pattern};
use quorate_checker::state::{Envelope, FailureKind, ModelState};
use quorate_checker::tooling::DynModel;
use quorate_checker::trace::{Source, page, replay};
use quorate_checker::value::{DynValue, fingerprint};
use quorate_machine::{Machine, NodeId, NodeSet, Outbox, State};
use quorate_models::published::{Message, Stage, Timer, TwoPhase, two_phase};
use stateright::{Checker as _, Model as _};

use crate::random_models::ENGINES;

/// Searches up to the first violation.
fn refute(model: &DynModel) -> Outcome {
    let options = Options {
        stop: Stop::AtViolation,
        ..Options::default()
    };
    search(model, options, &mut ignore_progress)
}

/// The distinct states and the transitions, on which both searches must agree.
fn states(model: &DynModel) -> (usize, usize) {
    let [theirs, own] = ENGINES.map(|engine| {
        let options = Options {
            engine,
            ..Options::default()
        };
        let outcome = search(model, options, &mut ignore_progress);
        assert_eq!(outcome.verdict, Verdict::Pass);
        (outcome.unique, outcome.generated)
    });
    assert_eq!(theirs, own);
    theirs
}

#[test]
fn two_phase_commit_has_the_states_that_tlc_counts() {
    // TLC generates 1,146: it counts steps that change nothing, which are no transitions here.
    assert_eq!(states(&two_phase(3)), (288, 762));
    assert_eq!(states(&two_phase(4)).0, 1_568);
    assert_eq!(states(&two_phase(5)).0, 8_832);
    assert_eq!(states(&two_phase(6)).0, 50_816);
}

#[test]
fn brute_force_and_the_plain_model_count_the_same_with_one_thread_and_with_two() {
    for resources in [3, 4, 5] {
        let (unique, generated) = states(&two_phase(resources));
        let brute_force = count(two_phase(resources));
        assert_eq!(
            (brute_force.unique, brute_force.generated),
            (unique, generated)
        );
        for threads in [1, 2] {
            let checker = || {
                let model = PlainModel::new(two_phase(resources));
                model.checker().threads(threads)
            };
            let breadth_first = checker().spawn_bfs().join();
            assert_eq!(breadth_first.unique_state_count(), unique);
            assert_eq!(breadth_first.state_count(), generated);
            let depth_first = checker().spawn_dfs().join();
            assert_eq!(depth_first.unique_state_count(), unique);
        }
    }
}

/// The fingerprint of the initial state. If it changes, so does every fingerprint that was ever
/// written down.
const INITIAL: u64 = 489_867_365_178_503_886;

#[test]
fn fingerprints_are_the_same_in_every_run_and_build() {
    let initial = fingerprint(&two_phase(3).initial());
    assert_eq!(initial, fingerprint(&two_phase(3).initial()));
    assert_eq!(initial, INITIAL);
}

/// The reachable combinations of node states, whatever the network.
fn node_states(model: &ClusterModel<TwoPhase, NoGhost>) -> HashSet<Vec<Stage>> {
    let mut seen = HashSet::from([model.initial()]);
    let mut waiting = vec![model.initial()];
    while let Some(last) = waiting.pop() {
        model.each_action(&last, |action| {
            if let Some(next) = model.apply(&last, &action)
                && seen.insert(next.clone())
            {
                waiting.push(next);
            }
        });
    }
    let stages = |state: &ModelState| {
        model.view(state, |state| {
            let running = state.running();
            running.map(|(_, node)| node.volatile.clone()).collect()
        })
    };
    seen.iter().map(stages).collect()
}

#[test]
fn partitions_reach_no_node_state_that_loss_alone_does_not() {
    let uncut = node_states(&two_phase(3));
    let partition = node_states(&two_phase(3).partitions(Partition::all(4), 2));
    assert_eq!(uncut, partition);
}

#[test]
fn each_kind_of_partition_blocks_its_links_alone() {
    let a = NodeId(0);
    let b = NodeId(1);
    let c = NodeId(2);
    let side = NodeSet::from_iter([a]);
    let split = Partition::Split(side);
    assert!(split.blocks(a, b) && split.blocks(b, a) && !split.blocks(b, c));
    let mute = Partition::Mute(side);
    assert!(mute.blocks(a, b) && !mute.blocks(b, a));
    let isolate = Partition::Isolate(c);
    assert!(isolate.blocks(a, c) && isolate.blocks(c, a) && !isolate.blocks(a, b));
    let bridge = Partition::Bridge { side, bridge: b };
    assert!(bridge.blocks(a, c) && bridge.blocks(c, a));
    assert!(!bridge.blocks(a, b) && !bridge.blocks(b, c));
}

#[test]
fn no_message_crosses_a_partition_until_it_heals() {
    let model = two_phase(2).partitions(vec![Partition::Isolate(NodeId(2))], 1);
    let prepare = Action::Fire {
        node: NodeId(0),
        timer: DynValue::new(Timer::Prepare),
    };
    let prepared = model
        .apply(&model.initial(), &prepare)
        .expect("a timer that is set can fire");
    let partition = model
        .apply(&prepared, &Action::Partition(0))
        .expect("the network can be partitioned");
    let delivers = |state| {
        model
            .actions(state)
            .iter()
            .any(|action| matches!(action, Action::Deliver(_)))
    };
    assert!(delivers(&prepared) && !delivers(&partition));
    let healed = model.apply(&partition, &Action::Heal);
    assert!(delivers(&healed.expect("the partition can heal")));
}

/// Counts to 3 on its disk, and sends each count to node 1, which stores the largest that it
/// received.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Counter {
    panics_at: u8,
}

quorate_machine::state! {
    #[derive(Default)]
    struct Count(u8);
}

impl Machine for Counter {
    type Call = ();
    type Message = u8;
    type Timer = ();
    type Event = u8;
    type Durable = Count;
    type Volatile = ();

    fn boot(&self, _: &mut Count, out: &mut Outbox<Self>) {
        out.set_timer(());
    }

    fn on_call(&self, _: &mut State<Self>, (): (), _: &mut Outbox<Self>) {}

    fn on_message(&self, state: &mut State<Self>, _: NodeId, count: u8, _: &mut Outbox<Self>) {
        assert_ne!(count, self.panics_at, "a forbidden count");
        state.durable.0 = state.durable.0.max(count);
    }

    fn on_timer(&self, state: &mut State<Self>, (): (), out: &mut Outbox<Self>) {
        if state.durable.0 < 3 {
            state.durable.0 += 1;
            out.send(NodeId(1), state.durable.0);
            out.set_timer(());
        }
    }

    fn delay(&self, (): &()) -> Range<Duration> {
        Duration::from_secs(1)..Duration::from_secs(2)
    }
}

fn counters(panics_at: u8) -> ClusterModel<Counter, NoGhost> {
    ClusterModel::new("counters", vec![Counter { panics_at }; 2], NoGhost)
}

/// Two counters that never panic.
fn correct_counters() -> ClusterModel<Counter, NoGhost> {
    counters(9)
}

#[test]
fn a_panic_is_a_violation_with_a_trace() {
    let model = counters(2);
    let outcome = refute(&model);
    assert_eq!(
        outcome.verdict,
        Verdict::Violation {
            property: NO_PANIC.name
        }
    );
    let path = outcome.trace.as_ref().expect("a violation has a trace");
    assert_eq!(path.len(), 3, "two timers, and the message of the second");
    let page = page("counters", &model, NO_PANIC.name, path, Source::Search);
    assert!(page.contains("n1 panics: assertion"), "{page}");
    let (end, _) = replay(&model, path).pop().expect("a path has an end");
    let failure = end.environment.failure.expect("the panic is in the state");
    assert!(
        matches!(&failure.kind, FailureKind::Panic(words) if words.contains("a forbidden count"))
    );
}

/// Whether node 0 may have sent a count that its disk has lost.
fn loses_writes(disk: DiskModel) -> bool {
    const STORED: &str = "counts that were sent are on disk";
    let model = correct_counters()
        .crashes(NodeSet::first(1), 1)
        .disk(disk)
        .always(STORED, |state| {
            let own = state.messages().filter(|sent| sent.from == NodeId(0));
            let largest = own.map(|sent| *sent.message).max().unwrap_or(0);
            let stored = state
                .durable_states()
                .next()
                .map_or(0, |(_, count)| count.0);
            largest <= stored
        });
    match refute(&model).verdict {
        Verdict::Pass => false,
        Verdict::Violation { property } => property == STORED,
        Verdict::Inconclusive { .. } | Verdict::PassRandomRuns { .. } => {
            panic!("the model has no boundary")
        }
    }
}

#[test]
fn an_honest_disk_keeps_its_writes_and_a_lying_one_may_not() {
    assert!(!loses_writes(DiskModel::Honest));
    assert!(loses_writes(DiskModel::Lying));
}

#[test]
fn transitions_across_a_boundary_are_counted() {
    let model = correct_counters().within("few messages are in flight", |state| {
        state.messages().count() < 3
    });
    let outcome = search(&model, Options::default(), &mut ignore_progress);
    assert!(
        matches!(outcome.verdict, Verdict::Inconclusive { cut_off, waiting: 0 } if 0 < cut_off)
    );
}

#[test]
fn a_sometimes_that_is_never_true_is_violated() {
    let property = "a count of four";
    let model = correct_counters().sometimes(property, |state| {
        state.durable_states().any(|(_, count)| count.0 == 4)
    });
    let outcome = search(&model, Options::default(), &mut ignore_progress);
    assert_eq!(outcome.verdict, Verdict::Violation { property });
}

#[test]
fn recovers_holds_from_every_state_or_is_violated() {
    let property = "both count to the goal";
    let verdict = |goal: u8| {
        let model =
            correct_counters()
                .crashes(NodeSet::first(2), 1)
                .recovers(property, 6, move |state| {
                    state.durable_states().all(|(_, count)| count.0 == goal)
                });
        refute(&model).verdict
    };
    assert_eq!(verdict(3), Verdict::Pass);
    assert_eq!(verdict(4), Verdict::Violation { property });
}

/// Forges to node 0 the largest count that it received, plus one.
struct PlusOne;

impl Byzantine<Counter> for PlusOne {
    fn forge(
        &self,
        _: NodeId,
        seen: &mut dyn Iterator<Item = Envelope<'_, u8>>,
    ) -> Vec<(NodeId, u8)> {
        let largest = seen.map(|sent| *sent.message).max();
        let forged = largest.map(|count| (NodeId(0), count + 1));
        forged.into_iter().collect()
    }
}

#[test]
fn a_byzantine_node_sends_everything_that_it_can_forge_and_nothing_else() {
    let property = "counts stay small";
    let verdict = |limit: u8| {
        let model = correct_counters()
            .byzantine(NodeSet::from_iter([NodeId(1)]), PlusOne)
            .always(property, move |state| {
                state.durable_states().all(|(_, count)| count.0 < limit)
            });
        refute(&model).verdict
    };
    assert_eq!(
        verdict(4),
        Verdict::Violation { property },
        "it receives 3, and forges 4"
    );
    assert_eq!(
        verdict(5),
        Verdict::Pass,
        "it does not receive what it forges"
    );
}

#[test]
fn a_trace_is_a_shortest_one_and_the_same_in_every_run() {
    let trace = || {
        let property = "nobody commits";
        let model = two_phase(3).always(property, |state| {
            let mut resources = state.running().take(3);
            resources.all(|(_, node)| node.volatile != Stage::Committed)
        });
        let outcome = search(&model, Options::default(), &mut ignore_progress);
        let path = outcome.trace.expect("a resource manager may commit");
        // Three prepare, the manager receives three messages and decides, one receives the
        // decision.
        assert_eq!(path.len(), 8);
        page("two-phase", &model, property, &path, Source::Search)
    };
    assert_eq!(trace(), trace());
}

#[test]
fn a_model_with_a_prefix_has_the_states_after_it() {
    fn after(prefix: &[PrefixStep<Message, Timer>]) -> ClusterModel<TwoPhase, NoGhost> {
        two_phase(2).begins_after("the steps of the test", prefix)
    }
    let all = states(&two_phase(2)).0;
    assert_eq!(after(&[]).initial(), two_phase(2).initial());
    // Once one has aborted, the others can only prepare or abort.
    let aborted = after(&[fire(N1, pattern!(Timer::Abort))]);
    assert_ne!(aborted.initial(), two_phase(2).initial());
    let (some, _) = states(&aborted);
    assert!(1 < some && some < all, "{some} of {all}");
    let theirs = PlainModel::new(aborted).checker().spawn_bfs().join();
    assert_eq!(theirs.unique_state_count(), some);
    // A prefix must name exactly one possible action at each step.
    let none = fire(N1, pattern!(Timer::Commit));
    let several = fire(N1, pattern!(_));
    for (step, reason) in [
        (
            none,
            "`fire(n1, Timer::Commit)`, matches no possible action",
        ),
        (several, "`fire(n1, _)`, matches 2 actions"),
    ] {
        let panicked = std::panic::catch_unwind(|| after(&[step]).initial()).unwrap_err();
        let message = panicked.downcast_ref::<String>().unwrap();
        assert!(message.contains(reason), "{message}");
        assert!(message.contains("- n1's timer fires: Abort"), "{message}");
    }
}
