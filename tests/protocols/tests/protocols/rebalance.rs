//! Ring changes: the contract of every machine, each set of rules left out, steps, streams and
//! cells that are handed over.

use quorate_machine::{Input, Map, NodeId, NodeSet, Output, boot, step};
use quorate_models::storage::rebalance::ablation::{Ablation, Effect, Rule, effect, effects};
use quorate_protocols::storage::database::{
    self, Accepted, Cell, Cleanup, Conflicts, Database, Hints, OperationId, Placement, Promise,
    Promises, QuorumMode, ReadRepair, Stamp, Tombstones, Version,
};
use quorate_protocols::storage::rebalance::{
    self, CHUNK_BYTES_MAX, Call, Durable, Event, Item, Log, Message, Proposal, Rebalance, Refusal,
    Stage, Step, Timer, VIRTUAL_NODES_MAX, Vote, WriteQuorum, Writers,
};
use quorate_protocols::values::clock::HybridTime;
use quorate_protocols::values::merkle::keyed::Shape;
use quorate_protocols::values::ring::{Epoch, Member, Rack, Ring, Token};
use quorate_simulation::Manual;

use super::database::strategies;
use crate::prelude::*;

mod changes;

/// Every set of rules that is left out violates a property, and so does each rule by itself.
#[test]
#[ignore = "slow"]
fn every_rule_is_needed() {
    let effects: Vec<Effect> = effects(3).collect();
    assert_eq!(effects.len(), 64);
    let harmless: Vec<Ablation> = effects
        .iter()
        .filter(|effect| effect.violated.is_none())
        .map(|effect| effect.without)
        .collect();
    assert_eq!(harmless, [Ablation::default()]);
    let violated = Rule::ALL.map(|rule| {
        let without = Ablation::of(rule);
        let effect = effects.iter().find(|effect| effect.without == without);
        let violated = effect.and_then(|effect| effect.violated);
        (rule, violated.expect("a violation"))
    });
    let regular = "regular";
    let monotonic = "reads do not go back";
    let expected = [
        (Rule::FencedWrites, (regular, 18)),
        (Rule::FencedReads, (regular, 23)),
        (Rule::CountedPending, (regular, 19)),
        (Rule::StreamedFromQuorum, (regular, 15)),
        (Rule::RepairedPending, (monotonic, 20)),
        (Rule::Barrier, (regular, 21)),
    ];
    assert_eq!(violated, expected);
}

/// With two replicas a quorum is all of them: a test of ring changes with two replicas shows
/// nothing.
#[test]
#[ignore = "slow"]
fn two_replicas_need_no_rule() {
    let violated: Vec<Effect> = effects(2)
        .filter(|effect| effect.violated.is_some())
        .collect();
    assert_eq!(violated, []);
    let states = effect(2, Ablation::EVERYTHING).states;
    assert!(states > 1_000, "{states} states");
}

const LOG: NodeId = NodeId(5);

/// One of six nodes. The first three are the initial members, and the last has the log.
fn node(me: u64) -> Rebalance {
    let member = |id| (NodeId(id), Member::new(NodeId(id), Rack(0), 4));
    let first = Ring::new(3, (0..3).map(member)).expect("a ring");
    Rebalance {
        log: Log::Node(LOG),
        nodes: NodeSet::first(6),
        racks: vec![NodeSet::first(6)],
        write_quorum: WriteQuorum::BothRings,
        missed_polls_max: None,
        database: Database {
            me: NodeId(me),
            placement: Placement::from(first.clone()),
            conflicts: Conflicts::LastWriterWins,
            read_repair: ReadRepair::Blocking,
            hints: Hints::Kept { max: 3 },
            quorum_mode: QuorumMode::Strict,
            anti_entropy: Some(Shape {
                fan_bits: 1,
                bucket_max: 1,
            }),
            tombstones: Tombstones::Kept,
            promises: Promises::Freed,
            turns: database::Turns::Taken,
            retries_max: Some(2),
            clients_max: 2,
            limits: database::Limits::default(),
            timeouts: database::Timeouts::DEFAULT,
        },
        first,
        timeouts: rebalance::Timeouts::DEFAULT,
    }
}

fn join(node: u64) -> Proposal {
    Proposal::Join {
        node: NodeId(node),
        rack: Rack(0),
        virtual_nodes: 4,
    }
}

const LEAVE: Proposal = Proposal::Leave { node: NodeId(0) };

fn stage(epoch: u64, step: Step) -> Stage {
    let epoch = Epoch(epoch);
    Stage { epoch, step }
}

fn message(from: NodeId, message: Message) -> Input<Rebalance> {
    Input::Message { from, message }
}

fn learn(stage: Stage, proposal: Option<Proposal>) -> Input<Rebalance> {
    message(LOG, Message::Learn { stage, proposal })
}

fn sent(outputs: Vec<Output<Rebalance>>) -> Vec<(NodeId, Message)> {
    pick!(outputs, Output::Send { to, message } => (to, message))
}

/// The stages that a node learns.
fn learned(machine: &Rebalance, inputs: Vec<Input<Rebalance>>) -> Vec<Stage> {
    pick!(outputs_of(machine, inputs), Output::Event(Event::Learned { stage }) => stage)
}

#[test]
fn stages_follow_each_other() {
    let mut stages = vec![stage(1, Step::Settled)];
    for _ in 0..4 {
        stages.extend(stages.last().and_then(|stage| stage.next()));
    }
    assert!(stages.is_sorted());
    assert_eq!(stages[3], stage(2, Step::Settled));
    assert_eq!(stage(u64::MAX, Step::Switched).next(), None);
}

#[test]
fn the_log_takes_one_change_at_a_time_and_each_once() {
    let propose = |at, proposal| {
        let at = Epoch(at);
        message(NodeId(0), Message::Propose { at, proposal })
    };
    let steps = |inputs| learned(&node(5), inputs).len();
    assert_eq!(steps(vec![propose(1, join(3))]), 1);
    assert_eq!(steps(vec![propose(1, join(3)), propose(1, join(4))]), 1);
    assert_eq!(steps(vec![propose(2, join(3))]), 0, "an unknown epoch");
    assert_eq!(steps(vec![propose(1, join(0))]), 0, "a member");
    assert_eq!(steps(vec![propose(1, join(9))]), 0, "an unknown node");
    assert_eq!(steps(vec![propose(1, LEAVE)]), 0, "too few members");
}

#[test]
fn the_log_answers_a_poll_with_the_next_step() {
    let propose = Message::Propose {
        at: Epoch(1),
        proposal: join(3),
    };
    let poll = |stage| message(NodeId(1), Message::Poll { stage });
    let inputs = [
        message(NodeId(0), propose),
        poll(stage(1, Step::Settled)),
        poll(stage(1, Step::Announced)),
    ];
    let sent = sent(outputs_of(&node(5), inputs));
    let announced = Message::Learn {
        stage: stage(1, Step::Announced),
        proposal: Some(join(3)),
    };
    assert_eq!(sent.len(), 5 + 1, "to all other nodes, and one answer");
    assert_eq!(sent.last(), Some(&(NodeId(1), announced)));
}

#[test]
fn a_node_learns_the_next_step_alone() {
    let learned = |inputs| learned(&node(0), inputs);
    let announced = stage(1, Step::Announced);
    let switched = stage(1, Step::Switched);
    assert_eq!(learned(vec![learn(switched, None)]), []);
    let in_order = vec![learn(announced, Some(join(3))), learn(switched, None)];
    assert_eq!(learned(in_order), [announced, switched]);
    let repeated = vec![learn(announced, Some(join(3))); 2];
    assert_eq!(learned(repeated), [announced]);
    let by_another = Message::Learn {
        stage: announced,
        proposal: Some(join(3)),
    };
    assert_eq!(learned(vec![message(NodeId(1), by_another)]), []);
    let without_proposal = vec![learn(announced, None)];
    assert_eq!(learned(without_proposal), []);
}

#[test]
fn a_change_that_cannot_be_proposed_is_refused_with_the_reason() {
    let refused = |inputs: Vec<Input<Rebalance>>| {
        let events = events_in(outputs_of(&node(0), inputs));
        pick!(events, Event::Refused { refusal, .. } => refusal)
    };
    assert_eq!(refused(vec![change(join(3))]), []);
    assert_eq!(refused(vec![change(join(1))]), [Refusal::NoSuchRing]);
    assert_eq!(refused(vec![change(join(6))]), [Refusal::NoSuchRing]);
    let announced = learn(stage(1, Step::Announced), Some(join(3)));
    assert_eq!(refused(vec![announced, change(join(4))]), [Refusal::Busy]);
}

#[test]
fn only_its_opposite_aborts_a_change_and_only_before_the_switch() {
    let first = node(0).view(&Durable::default());
    let after = |steps: &[Option<Proposal>]| {
        let view = steps
            .iter()
            .try_fold(first.clone(), |view, step| view.advanced(*step))?;
        Some((view.stage(), view.members().len()))
    };
    let add = Some(join(3));
    let remove = Some(Proposal::Leave { node: NodeId(3) });
    assert_eq!(after(&[add, remove]), Some((stage(2, Step::Settled), 3)));
    assert_eq!(
        after(&[add, None, None, remove, add]),
        Some((stage(3, Step::Settled), 4))
    );
    assert_eq!(after(&[add, Some(LEAVE)]), None);
    assert_eq!(after(&[add, None, remove]), None);
}

fn replicated(me: u64) -> Rebalance {
    Rebalance {
        log: Log::Members,
        ..node(me)
    }
}

#[test]
fn a_ballot_follows_the_latest_known_and_none_follows_the_last() {
    let machine = replicated(0);
    let stage = stage(1, Step::Settled);
    let after = |number| {
        let vote = Vote {
            promised: Some((number, NodeId(2))),
            accepted: None,
        };
        let change = Call::Change {
            call_id: 0,
            proposal: join(3),
        };
        let inputs = [
            message(NodeId(1), Message::Voted { stage, vote }),
            Input::Call(change),
        ];
        sent(outputs_of(&machine, inputs))
            .pop()
            .map(|(_, message)| message)
    };
    let ballot = (1_001, NodeId(0));
    assert_eq!(after(1_000), Some(Message::Prepare { stage, ballot }));
    assert_eq!(after(u64::MAX), None);
}

fn change(proposal: Proposal) -> Input<Rebalance> {
    Input::Call(Call::Change {
        call_id: 0,
        proposal,
    })
}

/// The answer to one member's first ballot arrives only after a rival's change has been chosen, and
/// nobody hears of that choice.
#[test]
fn members_that_propose_different_changes_adopt_the_same_one_despite_delayed_answers() {
    let between = |pair: [u64; 2]| {
        move |from: u64, to: u64, message: &Message| {
            pair.contains(&from) && pair.contains(&to) && !matches!(message, Message::Learn { .. })
        }
    };
    for (first, rival, voter) in [(0, 1, 2), (0, 2, 1), (1, 2, 0)] {
        let mut network = Manual::new(3, replicated);
        network.give(first, change(join(3)));
        network.deliver(|from, to, _| (from, to) == (first, voter));
        network.give(rival, change(join(4)));
        network.deliver(between([rival, voter]));
        network.deliver(|_, to, message| to == first && matches!(message, Message::Prepare { .. }));
        network.give(first, Input::Timer(Timer::Ballot));
        network.deliver(between([first, voter]));
        let views = network.states().map(|state| state.durable.view.as_ref());
        let rings: Vec<NodeSet> = views.flatten().map(|view| view.next().members()).collect();
        let chosen = NodeSet::from_iter([0, 1, 2, 4].map(NodeId));
        assert_eq!(rings, [chosen; 2]);
    }
}

/// Otherwise the operator would get no answer until the other members return.
#[test]
fn a_change_or_an_abort_is_refused_at_once_if_no_majority_of_the_members_is_heard() {
    let machine = Rebalance {
        missed_polls_max: Some(1),
        ..replicated(0)
    };
    let abort = Proposal::Leave { node: NodeId(3) };
    for (is_announced, proposal) in [(false, join(3)), (true, abort)] {
        for heard in 0..3 {
            let announced = learn(stage(1, Step::Announced), Some(join(3)));
            let mut inputs: Vec<_> = is_announced.then_some(announced).into_iter().collect();
            inputs.extend(vec![Input::Timer(Timer::Poll); 3]);
            let stage = stage(1, Step::Settled);
            let poll = |id| message(NodeId(id), Message::Poll { stage });
            inputs.extend((1..=heard).chain([3]).map(poll));
            inputs.push(change(proposal));
            let events = events_in(outputs_of(&machine, inputs));
            let refusals = pick!(events, Event::Refused { refusal, .. } => refusal);
            let is_refused = matches!(refusals[..], [Refusal::Unreachable(_)]);
            assert_eq!(is_refused, heard == 0, "{proposal:?}, {heard} heard");
        }
    }
}

/// An acknowledged write may be at any majority of the old replicas of its key, and nowhere else.
#[test]
fn a_joining_node_is_ready_only_with_the_data_of_a_majority_for_every_key_that_it_gains() {
    let me = NodeId(5);
    let machine = Rebalance::new(me, NodeSet::first(5), NodeSet::from_iter([me])).expect("a ring");
    let stage = stage(1, Step::Announced);
    let proposal = Some(machine.join(me));
    let mut announced = boot(&machine, Durable::default()).state;
    let learn = message(NodeId(0), Message::Learn { stage, proposal });
    give(&machine, &mut announced, learn);
    let view = machine.view(&announced.durable);
    let all = (0..200).map(|number| view.writers(&format!("key {number}")));
    let gained: Vec<Writers> = all.filter(|writers| writers.new.contains(me)).collect();
    for bits in 0..32_u64 {
        let ids = (0..5).filter(|id| bits & (1 << id) != 0);
        let sources: NodeSet = ids.map(NodeId).collect();
        let mut state = announced.clone();
        let mut events = Vec::new();
        for source in sources {
            let last = Message::Chunk {
                stage,
                after: None,
                items: Vec::new(),
                next: None,
            };
            events.extend(events_in(give(&machine, &mut state, message(source, last))));
        }
        let is_ready = events.contains(&Event::Streamed { stage });
        let has_all = gained
            .iter()
            .all(|writers| writers.old.intersection(sources).len() >= 2);
        assert!(has_all || !is_ready, "ready with {sources} alone");
        assert!(is_ready || sources.len() < 4, "not ready with {sources}");
    }
}

fn from_database(from: NodeId, stage: Stage, inner: database::Message) -> Input<Rebalance> {
    let inner = Message::Database {
        stage,
        message: inner,
    };
    message(from, inner)
}

#[test]
fn a_node_ignores_databases_of_other_stages() {
    let read = |stage| {
        let operation = OperationId {
            incarnation: 1,
            number: 0,
        };
        let key = String::from("k");
        from_database(NodeId(1), stage, database::Message::Read { operation, key })
    };
    let answers = |inputs: Vec<Input<Rebalance>>| {
        let sent = sent(outputs_of(&node(0), inputs)).into_iter();
        let is_answer = |(_, message): &(NodeId, Message)| {
            matches!(
                message,
                Message::Database {
                    message: database::Message::Data { .. },
                    ..
                }
            )
        };
        sent.filter(is_answer).count()
    };
    let settled = stage(1, Step::Settled);
    let announced = stage(1, Step::Announced);
    assert_eq!(answers(vec![read(settled)]), 1);
    assert_eq!(answers(vec![read(announced)]), 0, "a later stage");
    let learned = learn(announced, Some(join(3)));
    assert_eq!(answers(vec![learned.clone(), read(announced)]), 1);
    assert_eq!(answers(vec![learned, read(settled)]), 0, "an earlier stage");
}

fn stamp(physical: u64) -> Stamp {
    let time = HybridTime {
        physical,
        counter: 0,
    };
    let writer = NodeId(0);
    Stamp { time, writer }
}

fn version(value: &str) -> Version {
    Version {
        stamp: stamp(1),
        value: Some(value.into()),
        lineage: None,
    }
}

/// Forty keys: some with a cell, some with acceptor state, some with both. A few of the last kind
/// are larger than a chunk.
fn forty_keys() -> (Vec<String>, Durable) {
    let keys: Vec<String> = (0..40).map(|number| format!("key {number:02}")).collect();
    let mut durable = Durable::default();
    for (place, key) in keys.iter().enumerate() {
        if place % 3 != 0 {
            let cell = Cell::Last(version(&"v".repeat(300)));
            durable.database.table.merge(key, &cell);
        }
        if place % 3 != 1 {
            let promise = Promise {
                promised: stamp(2),
                accepted: Some(Accepted {
                    ballot: stamp(2),
                    version: Some(version(&"v".repeat(place * 19))),
                }),
            };
            durable.database.promises.insert(key.clone(), promise);
        }
    }
    (keys, durable)
}

#[test]
fn a_stream_has_every_moving_key_once_in_chunks_that_fit_a_message() {
    let (keys, mixed) = forty_keys();
    let mut only_cells = mixed.clone();
    only_cells.database.promises = Map::new();
    let mut only_promises = mixed.clone();
    only_promises.database.table.cells = Map::new();
    for durable in [mixed, only_cells, only_promises] {
        for chunk_keys_max in [1, 2, 100] {
            let mut source = node(0);
            source.database.limits.chunk_keys_max = chunk_keys_max;
            assert_streams_every_moving_key(&source, &durable, keys.clone());
        }
    }
}

fn assert_streams_every_moving_key(source: &Rebalance, durable: &Durable, keys: Vec<String>) {
    let announced = stage(1, Step::Announced);
    let view = source
        .view(&Durable::default())
        .advanced(Some(join(3)))
        .expect("the next view");
    let is_gained = |key: &String| {
        let token = Token::of(key.as_bytes());
        let mut moves = view.moves().into_iter();
        moves.any(|one| one.gains().contains(NodeId(3)) && one.range.contains(token))
    };
    let mut state = boot(source, durable.clone()).state;
    give(source, &mut state, learn(announced, Some(join(3))));
    let mut after = None;
    let mut streamed = Vec::new();
    let mut chunks = 0;
    loop {
        let pull = Message::Pull {
            stage: announced,
            after,
        };
        let outputs = give(source, &mut state, message(NodeId(3), pull));
        let Some((_, Message::Chunk { items, next, .. })) = sent(outputs).pop() else {
            panic!("a chunk")
        };
        let sizes = items.iter().map(|item| item.key.len() + item.cell.bytes());
        let bytes: usize = sizes.sum();
        assert!(bytes <= CHUNK_BYTES_MAX, "{bytes}");
        streamed.extend(items);
        chunks += 1;
        after = match next {
            Some(next) => Some(next),
            None => break,
        };
    }
    let item = |key: String| Item {
        cell: durable.database.table.cell(&key),
        promise: durable.database.promises.get(&key).cloned(),
        key,
    };
    let mut expected: Vec<Item> = keys.into_iter().filter(is_gained).map(item).collect();
    expected.retain(|item| item.cell != Cell::Empty || item.promise.is_some());
    assert!(expected.len() > 10, "many keys move: {}", expected.len());
    assert_eq!(streamed, expected);
    assert!(chunks > 5, "{chunks}");
    if source.database.limits.chunk_keys_max > expected.len() {
        assert!(chunks < expected.len(), "small items share a chunk");
    }
}

#[test]
fn a_node_hands_over_the_cells_it_no_longer_replicates_and_then_drops_them() {
    let machine = node(0);
    let mut durable = Durable::default();
    for number in 0..1_000 {
        let key = format!("key {number:03}");
        let cell = Cell::Last(version("v"));
        durable.database.table.merge(&key, &cell);
    }
    let mut state = boot(&machine, durable).state;
    for (stage, proposal) in [
        (stage(1, Step::Announced), Some(join(3))),
        (stage(1, Step::Switched), None),
        (stage(2, Step::Settled), None),
        (stage(2, Step::Announced), Some(LEAVE)),
        (stage(2, Step::Switched), None),
        (stage(3, Step::Settled), None),
    ] {
        state = step(&machine, state, learn(stage, proposal)).state;
    }
    let mut handed = 0;
    let mut rounds = 0;
    while state.volatile.cleanup != Cleanup::Done || !state.durable.database.hints.is_empty() {
        rounds += 1;
        assert!(rounds < 100, "{handed} so far");
        let outputs = give(&machine, &mut state, Input::Timer(Timer::Poll));
        for (to, message) in sent(outputs) {
            if let Message::Database {
                stage,
                message: database::Message::Write { operation, .. },
            } = message
            {
                handed += 1;
                let written = database::Message::Written { operation };
                state = step(&machine, state, from_database(to, stage, written)).state;
            }
        }
    }
    assert_eq!(handed, 3_000, "to three replicas each");
    assert_eq!(state.durable.database.table.cells.len(), 0);
    assert!(rounds > 3, "not all at once: {rounds}");
}

fn any_stage() -> impl Strategy<Value = Stage> {
    let step = any_of! { Step::Settled, Step::Announced, Step::Switched };
    (prop_oneof![8 => 1..3_u64, 1 => any::<u64>()], step)
        .prop_map(|(epoch, step)| stage(epoch, step))
}

fn proposal() -> impl Strategy<Value = Proposal> {
    let virtual_nodes =
        prop_oneof![8 => 0..5_u32, 1 => Just(VIRTUAL_NODES_MAX + 1), 1 => any::<u32>()];
    any_of! {
        Proposal::Join {
            node: node_below(7),
            rack: (0..2_u64).prop_map(Rack),
            virtual_nodes: virtual_nodes,
        },
        Proposal::Leave { node: node_below(7) },
    }
}

fn item() -> impl Strategy<Value = Item> {
    let accepted = option::of(strategies::accepted());
    let some_promise = any_of! { Promise { promised: strategies::stamp(), accepted: accepted } };
    let promise = option::of(some_promise);
    any_of! { Item { key: strategies::key(), cell: strategies::cell(), promise: promise } }
}

fn ballot_message() -> impl Strategy<Value = Message> {
    let ballot = (
        prop_oneof![8 => 1..3_u64, 1 => Just(u64::MAX)],
        node_below(3),
    );
    let parts = (0..4, any_stage(), ballot, option::of(proposal()));
    parts.prop_map(|(kind, stage, ballot, proposal)| match kind {
        0 => Message::Prepare { stage, ballot },
        1 => Message::Accept {
            stage,
            ballot,
            proposal,
        },
        _ => Message::Voted {
            stage,
            vote: Vote {
                promised: Some(ballot),
                accepted: (kind == 2).then_some((ballot, proposal)),
            },
        },
    })
}

fn any_message() -> impl Strategy<Value = Message> {
    let key = || option::of(strategies::key());
    let epoch = (0..4_u64).prop_map(Epoch);
    let database = prop_oneof![strategies::replica_message(), strategies::ballot_message()];
    any_of! {
        1 => Message::Propose { at: epoch, proposal },
        1 => Message::Learn { stage: any_stage(), proposal: option::of(proposal()) },
        4 => from(ballot_message()),
        1 => Message::Poll { stage: any_stage() },
        1 => Message::Ready { stage: any_stage() },
        4 => Message::Database { stage: any_stage(), message: database.boxed() },
        1 => Message::Pull { stage: any_stage(), after: key() },
        1 => Message::Chunk {
            stage: any_stage(),
            after: key(),
            items: vec(item(), 0..3),
            next: key(),
        },
    }
}

fn one_move() -> impl Strategy<Value = Move<Rebalance>> {
    let calls = any_of! {
        3 => Call::Database(strategies::call()),
        1 => Call::Change { call_id, proposal },
    };
    let timers = any_of! { Timer::Database(strategies::timer()), Timer::Poll };
    // The steps of one change come often, so that runs get far.
    let steps = prop_oneof![
        Just((stage(1, Step::Announced), Some(join(3)))),
        Just((stage(1, Step::Switched), None)),
        Just((stage(2, Step::Settled), None)),
    ];
    prop_oneof![
        3 => calls.prop_map(|call| Move::Input(Input::Call(call))),
        9 => (0..7_u64, any_message().boxed())
            .prop_map(|(from, inner)| Move::Input(message(NodeId(from), inner))),
        3 => steps.prop_map(|(stage, proposal)| Move::Input(learn(stage, proposal))),
        2 => timers.prop_map(|timer| Move::Input(Input::Timer(timer))),
        1 => Just(Move::Restart),
    ]
    // Unboxed, the tree of these strategies overflows the stack.
    .boxed()
}

proptest! {
    #[test]
    fn the_contract_of_every_machine_holds(me in 0..6_u64, moves in vec(one_move(), 0..80)) {
        contract::check(&node(me), moves.clone());
        contract::check(&replicated(me), moves);
    }
}
