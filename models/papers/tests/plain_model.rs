//! The checker against `models/plain`, which has the same rules and shares no code with it.
//!
//! Without reductions, the two must enable the same actions in corresponding states, and those must
//! lead to corresponding states. With reductions, the search must meet the same states of the
//! nodes, up to their names. With fused steps, it must give the same verdict.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::{Arc, Mutex};

use quorate_checker::action::Action;
use quorate_checker::engine::{Options, Subsumption, Verdict, ignore_progress, search};
use quorate_checker::prelude::*;
use quorate_checker::property::Kind;
use quorate_checker::state::{ModelState, NodeState};
use quorate_checker::symmetry::Permutation;
use quorate_checker::tooling::{Condition, DynModel, Scope};
use quorate_machine::protocol::Member;
use quorate_papers::{cap_store, epidemics, paxos, raft};
use quorate_papers_models::raft_paper;
use quorate_plain_model as plain;
use stateright::{Checker as _, Model as _};

/// The checker's model of the same cluster. It may have the Byzantine node's `lies`.
fn ours<P: Protocol>(cluster: &plain::Cluster<P>, lies: Vec<P::Message>) -> ModelOf<P> {
    let (all, may_fire) = (cluster.members, cluster.may_fire);
    let mut model = ClusterModel::of("ours", all.len(), cluster.protocol.clone())
        .timers_fire_if("as in the plain model", may_fire);
    for script in &cluster.scripts {
        model = model.client(script.clone());
    }
    if cluster.crashes > 0 {
        model = model.crashes(all, cluster.crashes);
    }
    if cluster.partitions > 0 {
        let splits = sides(all).into_iter().map(Partition::Split);
        model = model.partitions(splits.collect(), cluster.partitions);
    }
    match &cluster.byzantine {
        Some(byzantine) => model.byzantine_any_of(byzantine.node, lies),
        None => model,
    }
}

/// The splits of two or three nodes, each by its side without the last node.
fn sides(all: NodeSet) -> Vec<NodeSet> {
    let sides = [0..1, 1..2, 0..2].map(NodeSet::from);
    sides[..if all.len() == 2 { 1 } else { 3 }].to_vec()
}

fn translated<P: Protocol>(state: &ModelState, all: NodeSet, action: &Action) -> plain::Action<P> {
    let coins = action.outcomes().to_vec();
    let next = |client: usize| state.environment.clients[client].next as usize;
    let (node, cause) = match *action.plain() {
        Action::Call { client, node } => {
            let place = next(client);
            (node, plain::Cause::Call { client, place })
        }
        Action::Retry { client, node } => {
            let place = next(client) - 1;
            (node, plain::Cause::Call { client, place })
        }
        Action::Deliver(ref sent) | Action::Forge(ref sent) => {
            let message = sent.message.typed::<P::Message>().clone();
            (sent.to, plain::Cause::Message(sent.from, message))
        }
        Action::Fire { node, ref timer } => {
            (node, plain::Cause::Timer(timer.typed::<P::Timer>().clone()))
        }
        Action::Crash(node) => return plain::Action::Crash(node),
        Action::Restart { node, lost: 0 } => return plain::Action::Restart { node, coins },
        Action::Partition(index) => return plain::Action::Partition(sides(all)[index]),
        Action::Heal => return plain::Action::Heal,
        Action::Restart { .. }
        | Action::NewCall { .. }
        | Action::Reset { .. }
        | Action::Disconnect(..)
        | Action::LiftBounds
        | Action::Choosing { .. } => panic!("the plain model has no {action:?}"),
    };
    plain::Action::Handle { node, cause, coins }
}

/// The correct nodes of a state, in the plain model's form.
fn nodes_of<P: Protocol>(state: &ModelState) -> Vec<plain::Node<P>> {
    let nodes = state.nodes.iter().map(|node| node.get::<MachineOf<P>>());
    let correct = nodes.filter_map(|node| match node.expect("a node of the protocol") {
        NodeState::Up { state, timers, .. } => {
            let (durable, volatile) = (state.durable.clone(), state.volatile.clone());
            let timers = timers.iter().cloned().collect();
            Some(plain::Node::Up(State { durable, volatile }, timers))
        }
        NodeState::Down { durable, .. } => Some(plain::Node::Down(durable.clone())),
        NodeState::Byzantine => None,
    });
    correct.collect()
}

fn corresponds<P: Protocol>(state: &ModelState, now: &plain::Snapshot<P>) -> bool {
    let messages = state.network.iter().map(|sent| {
        let message = sent.message.typed::<P::Message>().clone();
        (sent.from, sent.to, message)
    });
    nodes_of(state)
        .iter()
        .eq(now.nodes.values().map(|node| &**node))
        && messages.collect::<BTreeSet<_>>() == *now.network
}

/// Walks through all states of both models together, and returns the kinds of actions that it has
/// taken. The checker's actions are only those that `is_allowed`.
fn compare<P: Protocol>(
    cluster: &plain::Cluster<P>,
    model: &DynModel,
    is_allowed: fn(&ModelState, &Action) -> bool,
) -> Result<BTreeSet<String>, String> {
    let [first] = &cluster.init_states()[..] else {
        return Err("the plain model has several first states".into());
    };
    let mut waiting = vec![(model.initial(), first.clone())];
    let mut seen = HashSet::new();
    let mut kinds = BTreeSet::new();
    while let Some((state, now)) = waiting.pop() {
        if !corresponds(&state, &now) {
            return Err(format!("the states differ: {state:?} and {now:?}"));
        }
        let mut steps: HashMap<_, _> = cluster.next_steps(&now).into_iter().collect();
        let mut actions = model.actions(&state);
        actions.retain(|action| is_allowed(&state, action));
        for action in actions {
            let Some(next) = model.apply(&state, &action).filter(|next| *next != state) else {
                continue;
            };
            let theirs = steps.remove(&translated(&state, cluster.members, &action));
            let theirs = theirs.ok_or_else(|| format!("only the checker has {action:?}"))?;
            if seen.insert((next.clone(), theirs.clone())) {
                waiting.push((next, theirs));
                kinds.insert(kind_of(&action).to_owned());
            }
        }
        if let Some(action) = steps.keys().next() {
            return Err(format!("only the plain model has {action:?}"));
        }
    }
    Ok(kinds)
}

fn kind_of(action: &Action) -> &'static str {
    [
        (matches!(action, Action::Retry { .. }), "retry"),
        (matches!(action, Action::Forge(_)), "forgery"),
        (matches!(action, Action::Restart { .. }), "restart"),
        (matches!(action, Action::Heal), "heal"),
        (matches!(action, Action::Choosing { .. }), "choice"),
    ]
    .into_iter()
    .find_map(|(is_it, kind)| is_it.then_some(kind))
    .unwrap_or("other")
}

#[track_caller]
fn assert_alike<P: Protocol>(cluster: &plain::Cluster<P>, lies: Vec<P::Message>, kinds: &[&str]) {
    let taken = compare(cluster, &ours(cluster, lies), |_, _| true).unwrap();
    assert!(kinds.iter().all(|kind| taken.contains(*kind)), "{taken:?}");
}

fn faulty_raft() -> plain::Cluster<raft::Raft> {
    plain::Cluster {
        scripts: vec![vec![raft::Command::Set('x', 1)]],
        crashes: 1,
        partitions: 1,
        may_fire: |server: &State<Member<raft::Raft>>, _| server.durable.current_term == 0,
        ..plain::Cluster::new(raft::Raft::default(), 2)
    }
}

#[test]
fn both_have_the_same_crashes_partitions_and_retries() {
    assert_alike(&faulty_raft(), Vec::new(), &["restart", "heal", "retry"]);
}

#[test]
fn both_have_the_same_choices_of_a_node() {
    let cluster = plain::Cluster {
        scripts: vec![vec![epidemics::Call::Update("x".into(), None)]],
        crashes: 1,
        ..plain::Cluster::new(epidemics::Epidemics, 2)
    };
    assert_alike(&cluster, Vec::new(), &["choice", "restart"]);
}

/// An acceptor that promises and accepts the first proposals of the others, whatever it has seen.
fn lies() -> Vec<paxos::Message> {
    let numbers = [0, 1].map(|id| paxos::Number {
        round: 1,
        proposer: NodeId(id),
    });
    let answers = numbers.map(|number| {
        [
            paxos::Message::Promise(number, None),
            paxos::Message::Accepted(number),
        ]
    });
    answers.concat()
}

fn attacked_paxos() -> plain::Cluster<paxos::Paxos> {
    plain::Cluster {
        scripts: vec![
            vec![paxos::Call::Propose('A')],
            vec![paxos::Call::Propose('B')],
        ],
        byzantine: Some(plain::Byzantine {
            node: NodeId(2),
            forge: |_, _| lies(),
        }),
        may_fire: |_, _| false,
        ..plain::Cluster::new(paxos::Paxos, 3)
    }
}

#[test]
fn both_have_the_same_forgeries_and_a_partition_stops_them() {
    let mut cluster = attacked_paxos();
    cluster.scripts.pop();
    cluster.partitions = 1;
    assert_alike(&cluster, lies(), &["forgery", "heal"]);
}

#[test]
fn a_rule_that_the_checker_lacks_is_noticed() {
    let mistakes: [fn(&ModelState, &Action) -> bool; 3] = [
        |state, action| !(is_split(state) && matches!(action, Action::Crash(_))),
        |state, action| !(is_split(state) && matches!(action, Action::Fire { .. })),
        |_, action| !matches!(action, Action::Retry { .. }),
    ];
    let cluster = faulty_raft();
    for is_allowed in mistakes {
        let difference = compare(&cluster, &ours(&cluster, Vec::new()), is_allowed).unwrap_err();
        assert!(
            difference.starts_with("only the plain model has"),
            "{difference}"
        );
    }
}

fn is_split(state: &ModelState) -> bool {
    state.environment.adversary.partition.is_some()
}

/// The states of three servers, under each of the six ways to name them.
fn renamed(nodes: &[plain::Node<raft::Raft>]) -> Vec<Vec<plain::Node<raft::Raft>>> {
    let orders = [
        [0, 1, 2],
        [0, 2, 1],
        [1, 0, 2],
        [1, 2, 0],
        [2, 0, 1],
        [2, 1, 0],
    ];
    let rename = |order: [u64; 3]| {
        let names = Permutation::new(order.map(NodeId).into());
        let moved = order.into_iter().zip(nodes).map(|(id, node)| {
            let node = match node {
                plain::Node::Up(state, timers) => {
                    let (durable, volatile) =
                        (names.value(&state.durable), names.value(&state.volatile));
                    plain::Node::Up(State { durable, volatile }, timers.clone())
                }
                plain::Node::Down(disk) => plain::Node::Down(names.value(disk)),
            };
            (id, node)
        });
        moved.collect::<BTreeMap<_, _>>().into_values().collect()
    };
    orders.map(rename).into()
}

/// The model drops obsolete messages, its servers are symmetric, and it is searched by subsumption.
#[test]
fn a_reduced_search_meets_the_same_states_of_the_nodes() {
    let cluster = plain::Cluster {
        scripts: vec![vec![raft::Command::Set('x', 1)]],
        crashes: 1,
        may_fire: |server: &State<Member<raft::Raft>>, timer| {
            *timer == raft::Timer::Election && server.durable.current_term == 0
        },
        ..plain::Cluster::new(raft::Raft::default(), 3)
    };
    let mut expected = HashSet::new();
    let mut waiting = cluster.init_states();
    let mut seen = HashSet::new();
    while let Some(now) = waiting.pop() {
        expected.insert(
            now.nodes
                .values()
                .map(|node| (**node).clone())
                .collect::<Vec<_>>(),
        );
        waiting.extend(
            cluster
                .next_states(&now)
                .into_iter()
                .filter(|next| seen.insert(next.clone())),
        );
    }

    let suite = raft_paper::protocol();
    let mut model = suite.check("crash").unwrap().model().only(&[]);
    model.scripts[0].truncate(1);
    assert!(model.is_symmetric() && model.drops_obsolete());
    let met = Arc::new(Mutex::new(HashSet::new()));
    let shared = Arc::clone(&met);
    let record = Condition::Of(
        Scope::Nodes,
        Arc::new(move |parts| {
            shared
                .lock()
                .unwrap()
                .extend(renamed(&nodes_of(&parts.to_state())));
            true
        }),
    );
    model.add_property("records the nodes", Kind::Always, record);
    let options = Options {
        subsumption: Subsumption::Always,
        ..Options::default()
    };
    let outcome = search(&model, options, &mut ignore_progress);
    assert_eq!(outcome.verdict, Verdict::Pass);
    assert!(outcome.unique * 10 < seen.len(), "the search is reduced");
    let met = met.lock().unwrap();
    assert!(*met == expected, "{} against {}", met.len(), expected.len());
}

/// Requires that both searches find the property to hold, or both to be violated.
#[track_caller]
fn assert_verdict<P: Protocol>(cluster: plain::Cluster<P>, model: ModelOf<P>, holds: bool) {
    let name = cluster.properties[0].name;
    let fused = DynModel::from(model.only(&[name])).fused();
    assert!(fused.is_fused());
    let verdict = search(&fused, Options::default(), &mut ignore_progress).verdict;
    assert_eq!(
        verdict,
        if holds {
            Verdict::Pass
        } else {
            Verdict::Violation { property: name }
        }
    );
    let theirs = cluster.checker().spawn_dfs().join();
    assert_eq!(theirs.discovery(name).is_none(), holds);
}

#[test]
fn fused_steps_give_the_same_verdicts() {
    use cap_store::Level::{All, Local, Quorum};
    use cap_store::{Call, Cap};
    const FRESH: &str = "the get returns the put's value";
    for (reads, writes, holds) in [
        (Quorum, Quorum, true),
        (Local, All, true),
        (Local, Quorum, false),
        (Quorum, Local, false),
    ] {
        let cluster = plain::Cluster {
            scripts: vec![vec![
                Call::Put("x".into(), "A".into()),
                Call::Get("x".into()),
            ]],
            may_fire: |_, _| false,
            properties: vec![stateright::Property::always(
                FRESH,
                |_, now: &plain::Snapshot<Cap>| now.replies().all(|record| record.value.is_some()),
            )],
            ..plain::Cluster::new(Cap::new(reads, writes), 3)
        };
        let model = ours(&cluster, Vec::new()).always(observed(FRESH), |seen| {
            let operations = seen.ghost.operations();
            let mut replies = operations.iter().filter_map(|one| one.reply);
            replies.all(|record| record.value.is_some())
        });
        assert_verdict(cluster, model, holds);
    }
}
