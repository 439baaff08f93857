//! The simulation of worlds finds violations, shrinks them, and repeats for one seed.

use quorate_checker::prelude::*;
use quorate_checker::property::Kind;
use quorate_checker::simulation::{Enlarged, Failure, Plan as _};
use quorate_checker::stored::{self, Ending};
use quorate_checker::trace;
use quorate_checker::world::AnyWorld;
use quorate_models::register;
use quorate_published_models::{Stage, two_phase};

fn first_failure(world: &AnyWorld, nodes: Option<usize>, rounds: Option<usize>) -> Option<Failure> {
    Enlarged::new(world, nodes, rounds)
        .unwrap()
        .search(0..5_000)
        .err()
}

#[test]
fn every_bug_of_the_register_is_caught() {
    for check in &register::protocol().bugs {
        let world = check.world();
        // A run is finite, and refutes no property of infinite runs.
        if world.properties()[0].kind != Kind::Eventually {
            let failure = first_failure(&world, None, None);
            let failure = failure.unwrap_or_else(|| panic!("{} is not caught", world.name()));
            assert!(trace::of_simulation("register", &failure).is_some());
        }
    }
}

#[test]
fn a_trace_has_no_unneeded_steps() {
    let world = two_phase(4).always("not everybody commits", |state| {
        let stages = state.running().map(|(_, node)| &node.volatile);
        !stages.take(4).all(|stage| *stage == Stage::Committed)
    });
    let path = first_failure(&world, None, None).unwrap().path.unwrap();
    // Four prepare, the manager receives four messages and decides, four receive the decision.
    assert_eq!(path.actions.len(), 13);
}

state! {
    /// n0 counts the calls of all nodes. If both the count and the caller's id reach the `limit`, a
    /// coin decides whether the reply is wrong.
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
                let count = node.durable.0.iter().take_while(|it| **it != id).count() as u64;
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

fn counter(limit: u64) -> WorldOf<Counter> {
    World::of("counter", 2, Counter { limit })
        .client([(), ()])
        .crashes(0..2, 1)
        .linearizable(|count: &mut u64, ()| std::mem::replace(count, *count + 1))
}

#[test]
fn a_bug_that_needs_more_nodes_more_calls_and_a_coin_is_found_and_replayed() {
    let world = counter(5);
    world.assert_holds();
    let failure = first_failure(&world, Some(9), None).unwrap();
    assert_eq!(failure.promise(), LINEARIZABLE);
    let text = trace::of_simulation("counter", &failure).unwrap().text;
    assert!(
        text.starts_with("# counter/counter+9-nodes-8-rounds"),
        "{text}"
    );
    let replay = |world: &AnyWorld| stored::replay("counter", world, &text).unwrap().ending;
    assert_eq!(replay(&world), Ending::Fails);
    assert_ne!(replay(&counter(u64::MAX)), Ending::Fails);
    let plan = Enlarged::new(&world.except(LINEARIZABLE), Some(9), None).unwrap();
    assert!(plan.search(0..20).unwrap().of("steps with coins") > 0);
}

#[test]
fn a_correct_protocol_passes_and_a_seed_determines_its_run() {
    let world = counter(u64::MAX);
    world.assert_holds_in_simulation(9, 8);
    let plan = Enlarged::new(&world, Some(9), None).unwrap();
    assert_eq!(plan.run(1).unwrap(), plan.run(1).unwrap());
    assert_ne!(plan.run(1).unwrap(), plan.run(2).unwrap());
    let tally = plan.search(0..20).unwrap();
    assert!(
        tally.of("crashes") > 20 && tally.of("calls") > 20 * 2,
        "{tally}"
    );
}

#[test]
#[should_panic(expected = "no run has")]
fn a_simulation_in_which_nothing_happens_fails() {
    World::of("idle", 2, Counter { limit: 0 }).assert_holds_in_simulation(3, 1);
}

#[test]
fn a_size_that_a_world_cannot_have_is_refused() {
    let refusal = |world: &AnyWorld, nodes, rounds| {
        Enlarged::new(world, nodes, rounds).unwrap_err().to_string()
    };
    assert!(refusal(&counter(0), Some(1), None).contains("choose 2 to 64"));
    assert!(refusal(&counter(0), None, Some(0)).contains("choose 1 to 100"));
    assert!(refusal(&two_phase(2), Some(9), None).contains("`World::of`"));
    assert!(refusal(&two_phase(2), None, Some(2)).contains("choose one round"));
}
