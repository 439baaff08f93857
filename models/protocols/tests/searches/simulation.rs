//! The simulation of models finds violations, shrinks them, and repeats for one seed.

use quorate_checker::check::{Report, Sampling};
use quorate_checker::error::CheckError;
use quorate_checker::prelude::*;
use quorate_checker::property::Kind;
use quorate_checker::saved_trace::{self, Ending};
use quorate_checker::tooling::DynModel;
use quorate_models::published::{Stage, two_phase};
use quorate_models::storage::quorum_register;

fn sampling(nodes: Option<usize>, rounds: Option<usize>, seeds: Range<u64>) -> Sampling {
    let mut sampling = Sampling::of(seeds);
    sampling.size.nodes = nodes;
    sampling.size.rounds = rounds;
    sampling
}

fn simulate(model: &DynModel, sampling: &Sampling) -> Result<Report, CheckError> {
    let model = model.clone();
    Check::holds(move || model.clone()).simulate("test", sampling)
}

/// The number of steps of one kind in all runs.
fn times(report: &Report, kind: &str) -> u64 {
    let mut coverage = report.coverage.iter();
    coverage
        .find(|row| row.kind == kind)
        .map_or(0, |row| row.times)
}

#[test]
fn every_bug_of_the_register_is_caught() {
    for check in &quorum_register::protocol().bugs {
        let report = check.simulate("quorum_register", &Sampling::of(0..5_000));
        // A run is finite, and refutes no property of infinite runs.
        if check.model().properties()[0].kind == Kind::Eventually {
            assert!(report.unwrap_err().to_string().contains("use `check`"));
        } else {
            assert_eq!(report.unwrap().mismatch, None, "{}", check.name());
        }
    }
}

#[test]
fn a_trace_has_no_unneeded_steps() {
    let model = two_phase(4).always("not everybody commits", |state| {
        let stages = state.running().map(|(_, node)| &node.volatile);
        !stages.take(4).all(|stage| *stage == Stage::Committed)
    });
    let report = simulate(&model, &Sampling::of(0..5_000)).unwrap();
    // Four prepare, the manager receives four messages and decides, four receive the decision.
    assert_eq!(report.counterexample.unwrap().steps.len(), 13);
}

state! {
    /// n0 counts the client requests of all nodes. If both the count and the caller's id reach the
    /// `limit`, a coin decides whether the reply is wrong.
    struct Counter { limit: u64 }
    enum Message { Ask(CallId), Counted(CallId, u64) }
    #[derive(Default)]
    struct Counts(Vec<CallId>);
}

impl Protocol for Counter {
    type Call = ();
    type Reply = u64;
    type Message = Message;
    type Timer = CallId;
    type Durable = Counts;
    type Volatile = BTreeSet<CallId>;

    fn on_call(&self, node: &mut Node<Self>, id: CallId, (): ()) {
        node.volatile.insert(id);
        self.on_timer(node, id);
    }

    fn on_message(&self, node: &mut Node<Self>, from: NodeId, message: Message) {
        match message {
            Message::Ask(id) => {
                if !node.durable.0.contains(&id) {
                    node.durable.0.push(id);
                }
                let count = node
                    .durable
                    .0
                    .iter()
                    .take_while(|other| **other != id)
                    .count() as u64;
                let is_wrong = from.0.min(count) >= self.limit && node.choose(2) == 1;
                node.send(
                    from,
                    Message::Counted(id, count + u64::from(is_wrong) * 1_000),
                );
            }
            Message::Counted(id, count) if node.volatile.remove(&id) => node.reply(id, count),
            Message::Counted(..) => {}
        }
    }

    fn on_timer(&self, node: &mut Node<Self>, id: CallId) {
        if node.volatile.contains(&id) {
            node.send(NodeId(0), Message::Ask(id));
            node.set_timer(id);
        }
    }
}

fn counter(limit: u64) -> ModelOf<Counter> {
    ClusterModel::of("counter", 2, Counter { limit })
        .client([(), ()])
        .crashes(0..2, 1)
        .linearizable(|count: &mut u64, ()| std::mem::replace(count, *count + 1))
}

#[test]
fn a_bug_that_needs_more_nodes_more_calls_and_a_coin_is_found_and_replayed() {
    let model = counter(5);
    model.assert_holds();
    let report = simulate(&model, &sampling(Some(9), None, 0..5_000)).unwrap();
    assert_eq!(report.refuted, Some(LINEARIZABLE.name));
    let text = report.trace.unwrap();
    assert!(
        text.starts_with("# test/counter+9-nodes-8-rounds"),
        "{text}"
    );
    let replay = |model: &DynModel| saved_trace::replay("test", model, &text).unwrap().ending;
    assert_eq!(replay(&model), Ending::Fails);
    assert_ne!(replay(&counter(u64::MAX)), Ending::Fails);
}

#[test]
fn a_correct_protocol_passes_and_a_seed_determines_its_run() {
    let model = counter(u64::MAX);
    model.assert_holds_in_simulation(9, 8);
    let run = |seeds| simulate(&model, &sampling(Some(9), None, seeds)).unwrap();
    assert_eq!(run(1..2).coverage, run(1..2).coverage);
    assert_ne!(run(1..2).coverage, run(2..3).coverage);
    let report = run(0..20);
    assert!(
        times(&report, "crash") > 20 && times(&report, "call") > 20 * 2,
        "{:?}",
        report.coverage
    );
}

#[test]
#[should_panic(expected = "no call, message or timer ever changes a state")]
fn a_simulation_in_which_nothing_happens_fails() {
    ClusterModel::of("idle", 2, Counter { limit: 0 }).assert_holds_in_simulation(3, 1);
}

#[test]
fn a_size_that_a_model_cannot_have_is_refused() {
    let refusal = |model: &DynModel, nodes, rounds| {
        let report = simulate(model, &sampling(nodes, rounds, 0..1));
        report.unwrap_err().to_string()
    };
    assert!(refusal(&counter(0), Some(1), None).contains("choose 2 to 63"));
    assert!(refusal(&counter(0), None, Some(0)).contains("choose 1 to 100"));
    assert!(refusal(&two_phase(2), Some(9), None).contains("`ClusterModel::of`"));
    assert!(refusal(&two_phase(2), None, Some(2)).contains("choose one round"));
}

state! {
    /// n0 leads until its timer fires, and then nobody does.
    struct Resigns;
    struct Tired;
}

impl Protocol for Resigns {
    type Call = ();
    type Reply = ();
    type Message = ();
    type Timer = Tired;
    type Durable = ();
    /// The number of client requests so far, or `None` once the node has resigned.
    type Volatile = Option<u8>;

    fn on_start(&self, node: &mut Node<Self>) {
        node.volatile = Some(0);
        node.set_timer(Tired);
    }

    fn on_call(&self, node: &mut Node<Self>, id: CallId, (): ()) {
        node.volatile = node.volatile.map(|calls| calls.saturating_add(1));
        node.reply(id, ());
    }

    fn on_message(&self, _: &mut Node<Self>, _: NodeId, (): ()) {}

    fn on_timer(&self, node: &mut Node<Self>, _: Tired) {
        node.volatile = None;
    }
}

/// A model without timeouts, whose goal is that the node leads, and has had fewer than so many
/// `calls`.
fn without_timeouts(calls: u8) -> ModelOf<Resigns> {
    ClusterModel::of("resigns", 1, Resigns)
        .client([()])
        .timers_fire_if("no timer fires", |_, _| false)
        .never(kind!(fire Tired))
        .recovers("it leads", Duration::from_secs(1), move |model| {
            let mut running = model.running();
            running.all(|(_, node)| node.volatile.is_some_and(|count| count < calls))
        })
}

#[test]
fn a_goal_is_judged_beyond_the_scripts_but_not_after_a_timeout_that_the_model_excludes() {
    let correct = simulate(&without_timeouts(u8::MAX), &Sampling::of(0..200)).unwrap();
    assert_eq!(correct.refuted, None);
    assert!(times(&correct, "fire Tired") > 0, "safety is still tested");
    let wrong = simulate(&without_timeouts(5), &Sampling::of(0..200)).unwrap();
    assert_eq!(wrong.refuted, Some("it leads"));
}
