//! Liveness while a partition lasts, and goals that must stay reached.

use quorate_checker::calls::SERVES_WHILE_PARTITION;
use quorate_checker::check::Report;
use quorate_checker::prelude::*;
use quorate_checker::state::NodeState;
use quorate_checker::tooling::DynModel;
use quorate_checker::variant::Mutation;
use quorate_machine::Output;
use quorate_machine::protocol::Numbered;

use crate::engines::check_and_compare;

const SECOND: Duration = Duration::from_secs(1);
const RESTS: &str = "the epoch comes to rest";

state! {
    /// A node answers a call once `quorum` nodes have echoed it. Every 100 ms each node sends a
    /// heartbeat, and if `is_restless`, it counts an epoch unless it has heard from all others.
    pub(crate) struct Poll { quorum: usize, is_restless: bool }
    pub(crate) enum Message { Ask(CallId), Echo(CallId), Heartbeat }
    #[derive(Default)]
    pub(crate) struct Volatile {
        call: Option<CallId>,
        echoes: NodeSet,
        heard: NodeSet,
        epoch: u8,
        has_ticked: bool,
    }
}

impl Protocol for Poll {
    type Call = ();
    type Reply = ();
    type Message = Message;
    type Timer = ();
    type Durable = ();
    type Volatile = Volatile;

    fn on_start(&self, node: &mut Node<Self>) {
        node.set_timer(());
    }

    fn on_call(&self, node: &mut Node<Self>, id: CallId, (): ()) {
        node.volatile.call = Some(id);
        node.volatile.echoes = NodeSet::EMPTY;
        for member in node.members {
            node.send(member, Message::Ask(id));
        }
    }

    fn on_message(&self, node: &mut Node<Self>, from: NodeId, message: Message) {
        match message {
            Message::Ask(id) => node.send(from, Message::Echo(id)),
            Message::Echo(id) if node.volatile.call == Some(id) => {
                node.volatile.echoes.insert(from);
                if node.volatile.echoes.len() >= self.quorum {
                    node.volatile.call = None;
                    node.reply(id, ());
                }
            }
            Message::Echo(_) => {}
            Message::Heartbeat => {
                node.volatile.heard.insert(from);
            }
        }
    }

    fn on_timer(&self, node: &mut Node<Self>, (): ()) {
        let heard = std::mem::take(&mut node.volatile.heard);
        if self.is_restless && heard != node.members {
            node.volatile.epoch = (node.volatile.epoch + 1) % 3;
        }
        for member in node.members {
            node.send(member, Message::Heartbeat);
            if let Some(id) = node.volatile.call {
                node.send(member, Message::Ask(id));
            }
        }
        node.volatile.has_ticked = true;
        node.set_timer(());
    }

    fn delay(&self, (): &()) -> Range<Duration> {
        SECOND / 10..SECOND / 10 + Duration::from_micros(1)
    }
}

/// Timers fire only in fair suffixes, which keeps the model tiny.
pub(crate) fn model(quorum: usize, is_restless: bool) -> ModelOf<Poll> {
    let poll = Poll {
        quorum,
        is_restless,
    };
    ClusterModel::of("poll", 3, poll)
        .client_at(NodeId(0), [()])
        .timers_fire_if("no timer fires", |_, ()| false)
}

fn partial() -> Vec<Partition> {
    Partition::partial(NodeSet::first(3))
}

fn check(model: impl Into<DynModel>) -> Result<Report, String> {
    Ok(check_and_compare("poll", model)?)
}

#[test]
fn a_majority_serves_under_every_partial_partition_and_a_quorum_of_all_does_not() {
    let under_partitions =
        |quorum| check(model(quorum, false).serves_despite(partial(), SECOND, ()));
    assert_eq!(under_partitions(2).unwrap().refuted, None);
    assert_eq!(check(model(3, false)).unwrap().refuted, None);
    let report = under_partitions(3).unwrap();
    assert_eq!(report.refuted, Some(SERVES_WHILE_PARTITION.name));
    let trace = report.trace.unwrap();
    assert!(
        trace.contains("From here on, n0 receives nothing."),
        "{trace}"
    );
    assert!(!trace.contains("n0 receives from n1"), "{trace}");
}

/// The node in the middle still reaches all.
#[test]
fn each_partition_blocks_only_its_own_links() {
    let [a, b] = [0, 1].map(NodeId);
    for partition in [Partition::Link(a, b), Partition::OneWay { from: a, to: b }] {
        let report = check(model(3, false).serves_despite(vec![partition], SECOND, ()));
        assert_eq!(report.unwrap().refuted, None);
    }
}

#[test]
fn a_goal_that_is_reached_but_does_not_last_is_refuted() {
    let asked = |is_restless, period: Duration| {
        let model = model(2, is_restless).tolerates_partitions(
            RESTS,
            2 * SECOND,
            partial(),
            |_, _| true,
            |suffix, _| {
                suffix.then_keeps(period, |state| {
                    let epochs = state.running().map(|(_, node)| node.volatile.epoch);
                    epochs.collect::<Vec<_>>()
                })
            },
        );
        check(model).unwrap()
    };
    assert_eq!(asked(false, SECOND).refuted, None);
    assert_eq!(asked(true, Duration::ZERO).refuted, None);
    let report = asked(true, SECOND);
    assert_eq!(report.refuted, Some(RESTS));
    let trace = report.trace.unwrap();
    assert!(trace.contains("but never lasted"), "{trace}");
}

/// The value changes once, when the first timers fire.
#[test]
fn the_time_before_a_goal_lasts_counts_towards_the_bound() {
    let within = |bound: Duration| {
        let model = model(2, false).recovers_with(
            RESTS,
            bound,
            |_| true,
            |suffix| {
                suffix.then_keeps(10 * SECOND, |state| {
                    state.running().all(|(_, node)| node.volatile.has_ticked)
                })
            },
        );
        check(model).unwrap().refuted
    };
    assert_eq!(within(SECOND / 20), Some(RESTS));
    assert_eq!(within(SECOND / 5), None);
}

#[test]
fn a_mistake_in_the_partitions_gets_one_sentence() {
    let under = |partitions| model(2, false).serves_despite(partitions, SECOND, ());
    let [a, b, c] = [0, 1, 2].map(NodeId);
    for (model, sentence) in [
        (under(Vec::new()), "lists no partition"),
        (under(vec![Partition::Deaf(NodeId(7))]), "cuts no link"),
        (
            under(vec![Partition::Link(a, b)]).symmetric(NodeSet::from_iter([b, c])),
            "is not listed with the two swapped",
        ),
        (
            model(2, false)
                .symmetric(NodeSet::from_iter([b, c]))
                .tolerates_partitions(
                    RESTS,
                    SECOND,
                    partial(),
                    |_, _| true,
                    |suffix, _| suffix.when(|_| true),
                ),
            "under a partition that tells them apart",
        ),
        (
            model(2, false)
                .symmetric(NodeSet::from_iter([b, c]))
                .tolerates_partitions(
                    RESTS,
                    SECOND,
                    partial(),
                    |_, _| true,
                    |suffix, _| suffix.despite(1, b.into()),
                ),
            "lets only one of them fail",
        ),
        (
            ClusterModel::of(
                "poll",
                2,
                Poll {
                    quorum: 2,
                    is_restless: false,
                },
            )
            .serves_despite(vec![Partition::Link(a, b)], SECOND, ()),
            "leaves no node with a majority",
        ),
    ] {
        let error = check(model).err().unwrap();
        assert!(error.contains(sentence), "{error}");
    }
}

/// A fair suffix runs from only one permutation of each state, so a question about one of two
/// symmetric nodes would miss the states in which only the other node fails.
#[test]
fn a_new_client_must_treat_symmetric_nodes_alike() {
    let symmetric = NodeSet::from(1..3);
    let probed = |contacts: NodeSet, watched: Range<usize>| {
        let are_up = move |nodes: &[&NodeState<_>]| {
            nodes[watched.clone()]
                .iter()
                .all(|node| node.up().is_some())
        };
        check(
            model(2, false)
                .crashes(1..3, 1)
                .symmetric(symmetric)
                .recovers_with(
                    "the nodes are up",
                    SECOND,
                    |_| true,
                    |suffix| suffix.then_reaches(contacts, Numbered(99, ()), are_up),
                ),
        )
    };
    assert_eq!(probed(symmetric, 1..3).unwrap().refuted, None);
    let error = probed(NodeId(1).into(), 1..3).unwrap_err();
    assert!(error.contains("calls only one of them"), "{error}");
    let error = probed(symmetric, 1..2).unwrap_err();
    assert!(error.contains("another in its image"), "{error}");
}

#[test]
fn each_of_several_new_calls_must_be_served() {
    let calling = |nodes: &[u64]| {
        let partitions = vec![Partition::Isolate(NodeId(0))];
        let model = model(2, false).symmetric(NodeSet::from(1..3));
        check(model.tolerates_partitions(
            SERVES_WHILE_PARTITION,
            SECOND,
            partitions,
            |_, _| true,
            |mut suffix, _| {
                for &node in nodes {
                    let call = Numbered(99, ());
                    suffix = suffix.then_serves(NodeId(node).into(), call, |event| event.0 == 99);
                }
                suffix
            },
        ))
    };
    assert_eq!(calling(&[1, 2]).unwrap().refuted, None);
    // The isolated node cannot serve, wherever its call stands in the list.
    for nodes in [[0, 1, 2], [1, 0, 2], [1, 2, 0]] {
        assert_eq!(
            calling(&nodes).unwrap().refuted,
            Some(SERVES_WHILE_PARTITION.name)
        );
    }
}

#[test]
fn a_second_watched_value_does_not_silently_replace_the_first() {
    let model = model(2, false).recovers_with(
        RESTS,
        SECOND,
        |_| true,
        |suffix| suffix.then_keeps(SECOND, |_| 1).then_keeps(SECOND, |_| 2),
    );
    let error = check(model).unwrap_err();
    assert!(error.contains("watch a tuple of both values"), "{error}");
}

#[test]
fn a_seeded_bug_reaches_the_machines_of_fair_suffixes() {
    state! { struct NeverAnswers; }
    impl<M: Machine> Mutation<M> for NeverAnswers {
        fn modify_output(
            &self,
            _correct: &M,
            _before: &State<M>,
            _state: &mut State<M>,
            mut outputs: Vec<Output<M>>,
        ) -> Vec<Output<M>> {
            outputs.retain(|output| !matches!(output, Output::Event(_)));
            outputs
        }
    }
    let correct = || {
        let machines = model(2, false).machines().cloned().collect();
        model(2, false)
            .bounded_by("the search has the correct machines")
            .fair_suffix_machines(machines)
            .only(&[RETURNS.name])
    };
    assert_eq!(check(correct()).unwrap().refuted, None);
    let buggy = correct().with_bug(NeverAnswers);
    assert_eq!(check(buggy).unwrap().refuted, Some(RETURNS.name));
}
