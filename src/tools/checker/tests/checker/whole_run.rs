//! A property of `always_between` remembers what a node has forgotten.

use quorate_checker::action::Action;
use quorate_checker::prelude::*;
use quorate_checker::saved_trace::{self, Ending};
use quorate_checker::state::ModelState;
use quorate_checker::tooling::DynModel;

const AGREEMENT: &str = "agreement";

state! {
    /// Decides whatever a client says, in memory. `None` makes it forget.
    struct Gullible;
}

impl Protocol for Gullible {
    type Call = Option<u8>;
    type Reply = ();
    type Message = ();
    type Timer = ();
    type Durable = ();
    type Volatile = Option<u8>;

    fn on_call(&self, node: &mut Node<Self>, id: CallId, value: Option<u8>) {
        node.volatile = value;
        node.reply(id, ());
    }

    fn on_message(&self, _: &mut Node<Self>, _: NodeId, (): ()) {}
}

fn model(script: &[Option<u8>]) -> DynModel {
    let model = ClusterModel::of("gullible", 2, Gullible)
        .client(script.to_vec())
        .crashes(NodeSet::first(2), 2)
        .always_between(
            AGREEMENT,
            |node| node.up()?.volatile,
            |(a, one), (b, other)| require!(one == other, "{a} decides {one}, and {b} {other}."),
        );
    model.into()
}

fn call(node: u64) -> Action {
    let node = NodeId(node);
    Action::Call { client: 0, node }
}

fn crash(node: u64) -> Action {
    Action::Crash(NodeId(node))
}

fn holds_after(script: &[Option<u8>], path: &[Action]) -> bool {
    let model = model(script).only(&[AGREEMENT]);
    let step = |state: ModelState, action| model.apply(&state, action).unwrap();
    let last = path.iter().fold(model.initial(), step);
    model.satisfies(&model.properties()[0], &last)
}

#[test]
fn neither_a_crash_nor_forgetting_hides_a_conflict() {
    for (forgets, path) in [
        (false, &[call(0), call(1)][..]),
        (false, &[call(0), crash(0), call(1)]),
        (false, &[call(0), call(1), crash(0), crash(1)]),
        (false, &[call(0), call(0)]),
        (true, &[call(0), call(0), call(1)]),
    ] {
        let script = |second| {
            let mut script = vec![Some(1), None, Some(second)];
            script.retain(|value| forgets || value.is_some());
            script
        };
        assert!(!holds_after(&script(2), path), "{path:?}");
        assert!(holds_after(&script(1), path), "{path:?}");
    }
}

#[test]
fn a_search_finds_a_conflict_within_one_state() {
    model(&[Some(1), Some(2)]).assert_violates(AGREEMENT);
}

#[test]
fn the_bounds_of_a_search_say_that_it_does_not_remember() {
    let bounds = model(&[Some(1)]).bounds().join("; ");
    assert!(
        bounds.contains("what a node held before a crash"),
        "{bounds}"
    );
}

#[test]
fn a_replay_names_the_node_that_has_crashed() {
    let saved = "# gullible/gullible: by hand\n# A run of 3 steps\n\n \
        1  client 0 calls n0: Some(1) [call 1]\n \
        2  n0 crashes\n \
        3  client 0 calls n1: Some(2) [call 2]\n";
    let replayed = saved_trace::replay("gullible", &model(&[Some(1), Some(2)]), saved).unwrap();
    assert_eq!(replayed.ending, Ending::Fails);
    assert_eq!(replayed.run.findings, ["n0 decides 1, and n1 2."]);
}
