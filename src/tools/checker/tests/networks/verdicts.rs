//! Small protocols that tell the networks apart, with counts and traces that were derived by hand.

use quorate_checker::check::Sampling;
use quorate_checker::check::{Report, Settings};
use quorate_checker::engine::Verdict;
use quorate_checker::engine::{Workers, ignore_progress, search_with};
use quorate_checker::error::{CheckError, Rule};
use quorate_checker::prelude::*;
use quorate_checker::saved_trace;
use quorate_checker::tooling::DynModel;
use serde_json::json;

use crate::{RELIABLE, RESETTING, exhaust};

state! {
    /// The first node sends the next number to all others whenever its timer fires. Each node
    /// keeps the numbers that it has sent, or the first three that it has received.
    struct Stream { numbers: Vec<u8>, resends_last: bool }
}

const SENDER: NodeId = NodeId(0);

impl Protocol for Stream {
    type Call = ();
    type Reply = ();
    type Message = u8;
    type Timer = ();
    type Durable = Vec<u8>;
    type Volatile = ();

    fn on_start(&self, node: &mut Node<Self>) {
        if node.id == SENDER && (self.resends_last || node.durable != self.numbers) {
            node.set_timer(());
        }
    }

    fn on_call(&self, _: &mut Node<Self>, _: CallId, (): ()) {}

    fn on_message(&self, node: &mut Node<Self>, _: NodeId, number: u8) {
        node.durable.push(number);
        node.durable.truncate(3);
    }

    fn on_timer(&self, node: &mut Node<Self>, (): ()) {
        node.durable.extend(self.numbers.get(node.durable.len()));
        for to in node.members.iter().skip(1) {
            node.send(to, *node.durable.last().unwrap());
        }
        self.on_start(node);
    }
}

fn stream(nodes: usize, numbers: &[u8], network: Network) -> ModelOf<Stream> {
    let protocol = Stream {
        numbers: numbers.to_vec(),
        resends_last: false,
    };
    ClusterModel::of("stream", nodes, protocol).network(network)
}

fn heartbeats(network: Network) -> ModelOf<Stream> {
    let protocol = Stream {
        numbers: vec![1],
        resends_last: true,
    };
    ClusterModel::of("heartbeats", 2, protocol).network(network)
}

/// A stream of 1 and 2 with a property for each guarantee that a network can give.
fn with_guarantees(nodes: usize, network: Network) -> ModelOf<Stream> {
    stream(nodes, &[1, 2], network)
        .always("once", |state| {
            state.durable_states().all(|(_, log)| *log != [1, 1])
        })
        .always("in order", |state| {
            state.durable_states().all(|(_, log)| log.is_sorted())
        })
        .always("no gap", |state| {
            state.durable_states().all(|(_, log)| *log != [2])
        })
        .recovers("complete", 5, |state| {
            state.durable_states().all(|(_, log)| log.len() >= 2)
        })
}

fn violated(model: &DynModel) -> Vec<&'static str> {
    let findings = exhaust(model).findings.into_iter();
    findings
        .filter_map(|finding| finding.steps.and(Some(finding.property)))
        .collect()
}

fn check(model: ModelOf<Stream>) -> Report {
    let model = DynModel::from(model);
    let check = Check::holds(move || model.clone());
    check
        .run("stream", &Settings::default(), &mut ignore_progress)
        .unwrap()
}

#[test]
fn states_are_those_counted_by_hand() {
    let states = |numbers, network| exhaust(&stream(2, numbers, network)).unique;
    // The terms are for no, one and two messages sent. The log is any word of up to three of them.
    assert_eq!(states(&[1, 2], Network::Repeating), 1 + 4 + 15);
    // The log is any word without a repetition.
    assert_eq!(states(&[1, 2], Network::AtMostOnce), 1 + 2 + 5);
    // Both copies can arrive.
    assert_eq!(states(&[1, 1], Network::AtMostOnce), 1 + 2 + 3);
    // The log is any prefix.
    assert_eq!(states(&[1, 2], RELIABLE), 1 + 2 + 3);
    // In addition, all messages are lost, or either of two is left: in flight, or in the log.
    assert_eq!(states(&[1, 2], RESETTING), 1 + (2 + 1) + (3 + 1 + 2 * 2));
}

#[test]
fn each_network_gives_more_guarantees_than_the_one_before() {
    let all = ["once", "in order", "no gap", "complete"];
    let networks = [Network::Repeating, Network::AtMostOnce, RESETTING, RELIABLE];
    for (network, kept) in networks.into_iter().zip([0, 1, 2, 4]) {
        // Up to three symmetric nodes have keys of another kind than four have.
        for nodes in [2, 3, 5] {
            let model = with_guarantees(nodes, network)
                .symmetric(NodeSet::first(nodes).iter().skip(1).collect());
            assert_eq!(violated(&model), all[kept..], "{network}");
        }
    }
}

#[test]
fn crashes_and_partitions_lose_messages_on_ordered_links_but_keep_their_order() {
    let model = || with_guarantees(2, RELIABLE);
    let lossy = [
        model().crashes(0..1, 1),
        model().crashes(1..2, 1),
        model().partitions(vec![Partition::Isolate(SENDER)], 1),
    ];
    for model in lossy {
        assert_eq!(violated(&model), ["no gap", "complete"]);
    }
    assert!(violated(&model().partitions(vec![Partition::Deaf(SENDER)], 1)).is_empty());
}

#[test]
fn the_failure_of_a_third_node_loses_nothing_on_an_ordered_link() {
    let model = |network| {
        stream(3, &[1, 2], network).recovers_with(
            "complete",
            5,
            |state| state.running().all(|(_, node)| node.durable.len() >= 2),
            |suffix| suffix.despite(1, (1..3).into()).without_messages(),
        )
    };
    assert!(violated(&model(RELIABLE)).is_empty());
    assert_eq!(violated(&model(Network::AtMostOnce)), ["complete"]);
}

#[test]
fn a_fair_run_delivers_what_no_reset_has_lost() {
    let live = |model: ModelOf<Stream>| {
        violated(&model.eventually("heard", |state| {
            state.durable_states().all(|(_, log)| !log.is_empty())
        }))
    };
    assert!(live(stream(2, &[1], RELIABLE)).is_empty());
    assert_eq!(live(stream(2, &[1], RESETTING)), ["heard"]);
    // Resets are free during a partition, but a cycle of them is not fair: the partition has to
    // heal.
    let resending = heartbeats(RESETTING).link_capacity(1);
    assert!(live(resending.partitions(vec![Partition::Isolate(SENDER)], 1)).is_empty());
}

#[test]
fn endless_sending_is_bounded_until_a_capacity_is_declared_and_named() {
    for (network, unit) in [(RELIABLE, "messages"), (Network::AtMostOnce, "copies")] {
        let open = check(heartbeats(network));
        assert!(matches!(open.verdict, Verdict::Inconclusive { .. }));
        assert!(open.mismatch.unwrap().contains(".link_capacity(..)"));
        let closed = check(heartbeats(network).link_capacity(5));
        assert_eq!(closed.verdict, Verdict::Pass);
        // The log has 0 to 3 entries, and the link 0 to 5.
        assert_eq!(closed.unique, 4 * 6);
        assert!(closed.premises[0].starts_with(&network.to_string()));
        assert!(closed.premises[0].contains(&format!("5 {unit}")));
    }
}

#[test]
fn a_trace_shows_the_network_and_what_a_reset_loses() {
    let model = || with_guarantees(2, RESETTING).only(&["no gap"]);
    let report = check(model());
    let text = report.trace.as_ref().unwrap();
    let steps = "
It runs on ordered links with a budget of 1 reset.

 1  n0's timer fires: ()
      n0 sends n1: 1
 2  the link from n0 to n1 is reset
      lost from n0 to n1: 1
 3  n0's timer fires: ()
      n0 sends n1: 2
 4  n1 receives from n0: 2
";
    let lines = text.split_inclusive('\n');
    let without_states: String = lines.filter(|line| !line.contains("'s state: ")).collect();
    assert!(without_states.contains(steps), "{text}");
    let path = saved_trace::parse("stream", &model(), "no gap", text).unwrap();
    assert_eq!(path.len(), 4);
    assert!(saved_trace::parse("stream", &model().network(RELIABLE), "no gap", text).is_none());
    let data = json!(report);
    assert_eq!(data["network"], json!({ "kind": "ordered", "resets": 1 }));
    assert_eq!(
        data["counterexample"]["network"],
        "ordered links with a budget of 1 reset"
    );
    assert_eq!(data["counterexample"]["steps"][1]["kind"], "reset");
}

#[test]
fn simulations_respect_the_network() {
    let steps = |network| {
        let model = with_guarantees(2, network).only(&["no gap"]);
        let mut sampling = Sampling::of(0..500);
        sampling.size.rounds = Some(1);
        let report = Check::holds(move || model.clone()).simulate("test", &sampling);
        report
            .unwrap()
            .counterexample
            .map(|counterexample| counterexample.steps.len())
    };
    assert_eq!(steps(Network::AtMostOnce), Some(3));
    assert_eq!(steps(RESETTING), Some(4));
    assert_eq!(steps(RELIABLE), None);
}

#[test]
fn declarations_that_rely_on_repetition_are_refused() {
    for network in [Network::AtMostOnce, RELIABLE] {
        let model = move || stream(2, &[1], network).only_observed();
        let mistakes = [
            (model().fuse_invisible_steps(), "fuse_invisible_steps"),
            (
                model().drop_obsolete(|_, _| true, |_, _| true),
                "drop_obsolete",
            ),
            (
                model().fires_only_in_fair_suffix("all timers", |()| true),
                "fires_only_in_fair_suffix",
            ),
            (model().link_capacity(0), "link_capacity"),
        ];
        for (model, method) in mistakes {
            assert!(model.validate().unwrap_err().to_string().contains(method));
        }
        let counts = Check::holds(model).reductions(100);
        assert_eq!((counts.maximal, counts.fused), (None, None));
    }
}

state! {
    /// Sends the ids of all members, in ascending order.
    struct RollCall;
}

impl Protocol for RollCall {
    type Call = ();
    type Reply = ();
    type Message = NodeId;
    type Timer = ();
    type Durable = ();
    type Volatile = ();

    fn on_start(&self, node: &mut Node<Self>) {
        node.members.iter().for_each(|id| node.broadcast(id));
    }

    fn on_call(&self, _: &mut Node<Self>, _: CallId, (): ()) {}

    fn on_message(&self, _: &mut Node<Self>, _: NodeId, _: NodeId) {}
}

#[test]
fn sending_in_the_order_of_ids_breaks_symmetry_only_on_ordered_links() {
    let run = |network| {
        let model = ClusterModel::of("roll-call", 2, RollCall)
            .network(network)
            .symmetric(NodeSet::first(2));
        search_with(
            &model,
            Settings::default().options,
            &Workers::default(),
            &mut ignore_progress,
        )
    };
    assert!(run(Network::AtMostOnce).is_ok());
    let error = run(RELIABLE).unwrap_err();
    assert!(matches!(
        error,
        CheckError::Broken {
            rule: Rule::Symmetric,
            ..
        }
    ));
}

#[test]
fn only_a_model_on_the_default_network_allows_serving() {
    let serves = |network, other: Option<Check>| {
        let protocol = Suite::new(with_guarantees(2, network).into(), other);
        protocol.require_deployed_network().is_ok()
    };
    let harsh = || with_guarantees(2, Network::Repeating);
    assert!(serves(Network::Repeating, None));
    assert!(!serves(Network::AtMostOnce, None));
    assert!(!serves(RESETTING, None));
    assert!(serves(RESETTING, Some(Check::holds(harsh))));
    assert!(!serves(RESETTING, Some(Check::violates("once", harsh))));
}
