//! PBFT: guarantees that need more views, batches, bytes or cluster sizes than the models have.

use quorate_machine::{Input, Machine as _, NodeId, NodeSet, Output, State, boot};
use quorate_protocols::consensus::pbft::{
    Batch, Call, Certificate, Checkpoint, Commit, Digest, Durable, Kind, Message, NewView, Pbft,
    PrePrepare, Prepare, Proof, Request, Sequence, Signed, Sizes, Timer, View, ViewChange,
    ViewStatus,
};
use quorate_protocols::values::kv::{Operation, Reply, RequestId};
use quorate_simulation::Manual;

use super::{
    NamedKeys, assignment, digest, execute, increment, order, replica, signatures, signed,
    view_change,
};
use crate::harness::{give, is_ignored, pick};

type Replica = Pbft<NamedKeys>;

struct Node {
    machine: Replica,
    state: State<Replica>,
}

impl Node {
    fn new(machine: Replica) -> Self {
        let state = boot(&machine, Durable::default()).state;
        Self { machine, state }
    }

    fn give(&mut self, input: Input<Replica>) -> Vec<Output<Replica>> {
        give(&self.machine, &mut self.state, input)
    }

    fn receive(&mut self, from: u64, message: Message) -> Vec<Output<Replica>> {
        let from = NodeId(from);
        self.give(Input::Message { from, message })
    }

    fn asked_for_view(&mut self, by: u64, view: u64) -> Vec<Output<Replica>> {
        self.receive(by, Message::ViewChange(view_change(by, view, &[]).1))
    }

    /// Lets a quorum vote for the state that this node had at sequence number 2.
    fn stabilise(&mut self) {
        let snapshot = self.state.durable.snapshots.get(&Sequence(2));
        let checkpoint = snapshot.unwrap().checkpoint();
        for by in [0, 2] {
            self.receive(by, Message::Checkpoint(signed(by, checkpoint)));
        }
    }

    fn ignores(&self, from: u64, message: Message) -> bool {
        is_ignored(&self.machine, &self.state, NodeId(from), message)
    }
}

fn request(client: u64, operation: Operation) -> Signed<Request> {
    let request = Request {
        request_id: RequestId::new(0, 1),
        operation,
    };
    signed(client, request)
}

fn status(view: u64, long_batches: &[u64]) -> Message {
    Message::Status {
        view: View(view),
        status: ViewStatus::Active,
        executed: Sequence(0),
        long_batches: long_batches.iter().copied().map(Sequence).collect(),
        declined: NodeSet::EMPTY,
    }
}

/// The start of view 1 from the view changes of `nodes`, which have prepared `batch` in view 0.
fn new_view(nodes: &[u64], batch: &Batch) -> NewView {
    let old = assignment(0, 1, digest(batch));
    let change = ViewChange {
        view: View(1),
        stable: None,
        prepared: vec![Certificate {
            assignment: old,
            pre_prepare: signed(0, PrePrepare(old)).signature,
            prepares: Proof(signatures(&[1, 3], Kind::Prepare)),
        }],
    };
    let change_of = |by: &u64| (NodeId(*by), signed(*by, change.clone()));
    let new = assignment(1, 1, digest(batch));
    NewView {
        view: View(1),
        changes: nodes.iter().map(change_of).collect(),
        pre_prepares: vec![(new, signed(1, PrePrepare(new)).signature)],
    }
}

#[test]
fn a_backup_that_lacks_a_carried_batch_takes_no_other_and_executes_it_on_arrival() {
    // The batch may also arrive with the order for another sequence number.
    for sequence in [1, 2] {
        let mut node = Node::new(replica(2));
        let carried = Batch(vec![increment(9, 1)]);
        let start = signed(1, new_view(&[0, 1, 3], &carried));
        node.receive(1, Message::NewView(start));
        let order = |sequence, batch: Batch| Message::PrePrepare {
            order: signed(1, PrePrepare(assignment(1, sequence, digest(&batch)))),
            batch,
        };
        for other in [Batch::default(), Batch(vec![increment(8, 1)])] {
            assert!(node.ignores(1, order(1, other)));
        }
        let vote = assignment(1, 1, digest(&carried));
        for by in [0, 3] {
            node.receive(by, Message::Prepare(signed(by, Prepare(vote))));
        }
        for by in [1, 3] {
            node.receive(by, Message::Commit(signed(by, Commit(vote))));
        }
        node.receive(1, order(sequence, carried));
        assert_eq!(node.state.durable.service.executed, Sequence(1));
        // Others refuse a view change whose certificate has more prepares than needed.
        let (_, certificate) = node.state.durable.certificates.first().unwrap();
        assert_eq!(certificate.prepares.0.len(), node.machine.sizes.prepares);
    }
}

/// A faulty primary may order one batch several times.
#[test]
fn a_batch_outlives_a_checkpoint_if_it_is_ordered_again_after_it() {
    let mut node = Node::new(replica(1));
    let batch = Batch(vec![increment(9, 1)]);
    execute(&mut node.state, 1, &batch);
    execute(&mut node.state, 2, &batch);
    node.receive(0, order(0, 3, &batch));
    node.stabilise();
    let vote = Prepare(assignment(0, 3, digest(&batch)));
    let outputs = node.receive(2, Message::Prepare(signed(2, vote)));
    let commits = pick!(outputs, Output::Send { message: Message::Commit(commit), .. } => commit);
    assert!(!commits.is_empty());
}

#[test]
fn a_cluster_of_any_size_executes_a_call_without_a_timeout() {
    for count in 1..=7 {
        let sizes = Sizes::of(count);
        let mut replicas = Manual::new(count as u64, |me| Pbft {
            sizes,
            ..replica(me)
        });
        let call = Call {
            call_id: 1,
            request_id: RequestId::new(0, 1),
            operation: increment(0, 1).value.operation,
        };
        replicas.give(0, Input::Call(call));
        replicas.deliver(|_, _, _| true);
        for state in replicas.states() {
            let executed = state.durable.service.executed;
            assert_eq!(executed, Sequence(1), "{count} replicas");
        }
    }
}

/// Other replicas may have answered each of these writes before the read began.
#[test]
fn a_read_sees_every_write_that_was_prepared_before_it() {
    let batch = |sequence| Batch(vec![increment(sequence + 4, 1)]);
    let vote = |sequence| assignment(0, sequence, digest(&batch(sequence)));
    for commits in [[1, 2, 3], [3, 2, 1], [2, 1, 3]] {
        let mut node = Node::new(replica(1));
        for sequence in 1..=3 {
            node.receive(0, order(0, sequence, &batch(sequence)));
            node.receive(2, Message::Prepare(signed(2, Prepare(vote(sequence)))));
        }
        let read = request(9, Operation::Get { key: "x".into() });
        let mut outputs = node.receive(9, Message::Read(read));
        for sequence in commits {
            for by in [0, 2] {
                let commit = signed(by, Commit(vote(sequence)));
                outputs.extend(node.receive(by, Message::Commit(commit)));
            }
        }
        let sent = pick!(outputs, Output::Send { message, .. } => message);
        let replies = pick!(sent, Message::Reading(reading) => reading.value.0.reply);
        assert_eq!(replies, [Reply::Value(Some("3".into()))]);
    }
}

/// A replica sends its status ten times a second, so needless copies would fill a slow link.
#[test]
fn a_status_is_answered_with_a_bounded_amount_of_the_long_batches_that_its_sender_can_use() {
    let mut node = Node::new(Pbft {
        flight_bytes_max: 5_000,
        ..replica(1)
    });
    for sequence in 1..=4 {
        let put = Operation::Put {
            key: "x".into(),
            value: "v".repeat(2_000),
        };
        let batch = Batch(vec![request(sequence + 4, put)]);
        node.receive(0, order(0, sequence, &batch));
    }
    let mut sent = |status| {
        let messages = pick!(node.receive(3, status), Output::Send { message, .. } => message);
        pick!(messages, Message::PrePrepare { order, .. } => order.value.0.sequence.0)
    };
    for has in [&[][..], &[1], &[1, 3], &[1, 2, 3]] {
        let sent = sent(status(0, has));
        assert!((1..=2).contains(&sent.len()), "two fit the limit: {sent:?}");
        assert!(sent.iter().all(|sequence| !has.contains(sequence)));
    }
    assert!(sent(status(1, &[])).is_empty(), "it is in another view");
}

#[test]
fn a_faulty_vote_neither_hides_nor_feigns_that_a_replica_is_behind() {
    let vote = |by, sequence| {
        let checkpoint = Checkpoint {
            sequence: Sequence(sequence),
            digest: Digest([7; 32]),
        };
        Message::Checkpoint(signed(by, checkpoint))
    };
    for (faulty, correct) in [(2, 4), (4, 100), (100, 4), (2, 100), (100, 50), (50, 100)] {
        let mut node = Node::new(replica(1));
        execute(&mut node.state, 1, &Batch::default());
        execute(&mut node.state, 2, &Batch::default());
        assert!(node.receive(3, vote(3, faulty)).is_empty());
        let mut outputs = node.receive(0, vote(0, correct));
        // The faulty replica also replays an earlier vote of a correct one.
        outputs.extend(node.receive(3, vote(0, 2)));
        outputs.extend(node.receive(2, vote(2, correct)));
        let timers = pick!(outputs, Output::SetTimer(timer) => timer);
        assert!(timers.contains(&Timer::Resend), "it will ask for the state");
    }
}

/// The last timer in the outputs that will suspect the primary.
fn suspicion(outputs: Vec<Output<Replica>>) -> Timer {
    let mut timers = pick!(outputs, Output::SetTimer(timer @ Timer::Suspect { .. }) => timer);
    timers.pop().expect("the replica waits for the primary")
}

/// The start of a view that n1, n2 and n3 have asked for, with nothing to carry.
fn empty_new_view(view: u64) -> Message {
    let changes = [1, 2, 3].map(|by| view_change(by, view, &[]));
    let start = NewView {
        view: View(view),
        changes: changes.into_iter().collect(),
        pre_prepares: Vec::new(),
    };
    Message::NewView(signed(view, start))
}

/// Otherwise no view would ever succeed on a network that is slower than the first timeout.
#[test]
fn each_view_that_fails_gives_the_next_one_more_time() {
    for do_views_start in [false, true] {
        let mut node = Node::new(replica(0));
        let mut timer = suspicion(node.receive(9, Message::Request(increment(9, 1))));
        for view in 1..=3 {
            let before = node.machine.delay(&timer).start;
            let mut outputs = node.give(Input::Timer(timer));
            for by in 1..=3 {
                outputs.extend(node.asked_for_view(by, view));
            }
            if do_views_start {
                outputs.extend(node.receive(view, empty_new_view(view)));
            }
            timer = suspicion(outputs);
            assert!(node.machine.delay(&timer).start >= before * 3 / 2);
        }
    }
}

/// Otherwise each failover would take twice as long as the one before. A busy replica always has
/// some request pending.
#[test]
fn the_timeout_shrinks_again_in_a_view_that_works_whether_it_is_busy_or_idle() {
    let request = || Message::Request(increment(9, 1));
    let shortest = suspicion(Node::new(replica(0)).receive(9, request()));
    let start_view = |node: &mut Node| {
        for by in 1..=3 {
            node.asked_for_view(by, 1);
        }
        node.receive(1, empty_new_view(1));
    };
    let mut idle = Node::new(replica(0));
    start_view(&mut idle);
    assert_eq!(suspicion(idle.receive(9, request())), shortest);

    let mut busy = Node::new(replica(0));
    busy.receive(9, request());
    start_view(&mut busy);
    let batch = Batch(vec![increment(8, 1)]);
    let vote = assignment(1, 1, digest(&batch));
    let order = signed(1, PrePrepare(vote));
    busy.receive(1, Message::PrePrepare { order, batch });
    busy.receive(2, Message::Prepare(signed(2, Prepare(vote))));
    busy.receive(1, Message::Commit(signed(1, Commit(vote))));
    let outputs = busy.receive(2, Message::Commit(signed(2, Commit(vote))));
    assert_eq!(suspicion(outputs), shortest);
}

/// With only the rest of the previous view's time, it could leave a working view alone.
#[test]
fn a_replica_that_missed_a_view_change_gives_the_new_primary_a_whole_timeout() {
    let mut node = Node::new(replica(0));
    let first = suspicion(node.receive(9, Message::Request(increment(9, 1))));
    assert_eq!(suspicion(node.receive(1, empty_new_view(1))), first);
}

/// A Byzantine replica could otherwise prevent every view change, by repeating the earlier ones.
#[test]
fn a_replayed_view_change_does_not_keep_a_later_view_from_starting() {
    let mut node = Node::new(replica(2));
    node.asked_for_view(1, 2);
    node.asked_for_view(1, 1);
    node.asked_for_view(3, 2);
    let durable = &node.state.durable;
    assert_eq!(
        (durable.view, durable.status),
        (View(2), ViewStatus::Active)
    );
}

/// On a slow link, such copies would delay the primary's batch, or the pages of the state.
#[test]
fn a_backup_sends_no_long_batch_unasked_or_to_a_replica_that_needs_a_state_first() {
    let mut node = Node::new(replica(1));
    execute(&mut node.state, 1, &Batch::default());
    execute(&mut node.state, 2, &Batch::default());
    node.stabilise();
    let key = "k".repeat(2_000);
    let batch = Batch(vec![request(9, Operation::Get { key })]);
    node.receive(0, order(0, 3, &batch));
    let mut outputs = node.receive(3, status(0, &[]));
    for _ in 0..9 {
        outputs.extend(node.give(Input::Timer(Timer::Resend)));
    }
    let messages = pick!(outputs, Output::Send { message, .. } => message);
    assert!(pick!(messages, Message::PrePrepare { batch, .. } => batch).is_empty());
}

/// A primary that waited for each batch would order only one in every two round trips.
#[test]
fn a_primary_orders_short_requests_ahead_up_to_the_high_watermark() {
    let mut node = Node::new(replica(0));
    let mut outputs = Vec::new();
    for client in 6..=10 {
        outputs.extend(node.receive(client, Message::Request(increment(client, 1))));
    }
    let messages = pick!(outputs, Output::Send { to: NodeId(1), message } => message);
    let ordered = pick!(messages, Message::PrePrepare { order, .. } => order.value.0.sequence.0);
    assert_eq!(ordered, [1, 2, 3, 4], "the fifth waits for a checkpoint");
}
