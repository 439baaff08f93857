//! PBFT: the contract of every machine, and single steps of a replica.

use proptest::collection::vec;
use proptest::prelude::*;
use quorate_checker::contract::{self, Move};
use quorate_checker::value::fingerprint;
use quorate_machine::{
    Input, Machine as _, NodeId, NodeSet, Outbox, Output, State, Step, boot, step,
};
use quorate_models::consensus::pbft::Symbolic;
use quorate_protocols::consensus::pbft::{
    Assignment, Batch, Call, Certificate, Checkpoint, Commit, Digest, Durable, Event, Keys, Kind,
    Message, NewView, Node, OPERATION_BYTES_MAX, Part, Path, Pbft, PrePrepare, Prepare, Proof,
    Reads, Refusal, Request, Root, Sequence, Service, Signature, Signed, Sizes, Stable, Stage,
    Statement, Timer, View, ViewChange, ViewStatus, Watermarks,
};
use quorate_protocols::values::kv::{Operation, Reply, RequestId};
use serde::Serialize;

use crate::harness::in_name_of;

mod catching_up;
mod deployment;
mod forgeries;
mod guarantees;
mod load;
mod replicas;
mod retransmission;
mod transfer;
mod tree;

/// Keys whose signatures consist of the signer and the kind of statement.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct NamedKeys(NodeId);

fn digest<T: Serialize>(value: &T) -> Digest {
    let bytes = postcard::to_vec(value).expect("plain data has an encoding");
    let mut digest = [0; 32];
    digest[..8].copy_from_slice(&fingerprint(&bytes).to_le_bytes());
    Digest(digest)
}

impl Keys for NamedKeys {
    fn digest<T: Serialize>(&self, value: &T) -> Digest {
        digest(value)
    }

    fn sign<T: Statement>(&self, _: &T) -> Signature {
        Signature(signature(self.0, T::KIND))
    }

    fn verify<T: Statement>(&self, by: NodeId, _: &T, signature: &Signature) -> bool {
        signature.0 == self::signature(by, T::KIND)
    }
}

fn signature(node: NodeId, kind: Kind) -> Vec<u8> {
    format!("{node} {kind:?}").into_bytes()
}

fn assignment(view: u64, sequence: u64, digest: Digest) -> Assignment {
    Assignment {
        view: View(view),
        sequence: Sequence(sequence),
        digest,
    }
}

fn signatures(nodes: &[u64], kind: Kind) -> Vec<(NodeId, Signature)> {
    let one = |node: &u64| (NodeId(*node), Signature(signature(NodeId(*node), kind)));
    nodes.iter().map(one).collect()
}

fn replica(me: u64) -> Pbft<NamedKeys> {
    let watermarks = Watermarks {
        interval: 2,
        window: 4,
    };
    Pbft {
        batch_requests_max: 2,
        orders_max: u64::MAX,
        clients_max: u32::MAX,
        reads: Reads::Ordered,
        ..Pbft::new(NodeId(me), Sizes::of(4), watermarks, NamedKeys(NodeId(me)))
    }
}

fn signed<T: Statement>(by: u64, value: T) -> Signed<T> {
    NamedKeys(NodeId(by)).signed(NodeId(by), value)
}

fn increment(client: u64, serial: u64) -> Signed<Request> {
    let request_id = RequestId::new(0, serial);
    let operation = Operation::Increment {
        key: "x".into(),
        by: 1,
    };
    signed(
        client,
        Request {
            request_id,
            operation,
        },
    )
}

fn order(by: u64, sequence: u64, batch: &Batch) -> Message {
    let ordered = digest(batch);
    Message::PrePrepare {
        order: signed(by, PrePrepare(assignment(0, sequence, ordered))),
        batch: batch.clone(),
    }
}

fn receive(
    machine: &Pbft<NamedKeys>,
    state: State<Pbft<NamedKeys>>,
    from: u64,
    message: Message,
) -> (State<Pbft<NamedKeys>>, Vec<Output<Pbft<NamedKeys>>>) {
    let input = Input::Message {
        from: NodeId(from),
        message,
    };
    let Step { state, sealed } = step(machine, state, input);
    let outputs = sealed.persist(|_| Ok::<(), ()>(()));
    (state, outputs.expect("the disk works"))
}

#[test]
fn one_order_of_the_primary_is_accepted_for_each_sequence_number_within_the_watermarks() {
    let machine = replica(1);
    let state = boot(&machine, Durable::default()).state;
    let one = Batch(vec![increment(9, 1)]);
    let other = Batch(vec![increment(8, 1)]);
    for refused in [order(2, 1, &one), order(0, 0, &one), order(0, 5, &one)] {
        let (after, _) = receive(&machine, state.clone(), 0, refused);
        assert_eq!(after, state);
    }
    let (state, outputs) = receive(&machine, state, 0, order(0, 4, &one));
    let prepares = outputs.iter().filter(|output| {
        matches!(
            output,
            Output::Send {
                message: Message::Prepare(_),
                ..
            }
        )
    });
    assert_eq!(prepares.count(), 3, "to the three others");
    let (after, _) = receive(&machine, state.clone(), 0, order(0, 4, &other));
    assert_eq!(after, state, "a second order is refused");
}

/// Lets n1 execute a batch in view 0. True if that gives the primary more time.
fn execute(state: &mut State<Pbft<NamedKeys>>, sequence: u64, batch: &Batch) -> bool {
    let vote = assignment(0, sequence, digest(batch));
    let messages = [
        order(0, sequence, batch),
        Message::Prepare(signed(2, Prepare(vote))),
        Message::Commit(signed(0, Commit(vote))),
        Message::Commit(signed(2, Commit(vote))),
    ];
    let mut out = Outbox::default();
    for message in messages {
        replica(1).on_message(state, NodeId(0), message, &mut out);
    }
    assert_eq!(state.durable.service.executed, Sequence(sequence));
    out.drain()
        .any(|output| matches!(output, Output::SetTimer(Timer::Suspect { .. })))
}

#[test]
fn only_the_oldest_request_gives_the_primary_more_time() {
    let mut state = boot(&replica(1), Durable::default()).state;
    for client in [7, 6, 5] {
        replica(1).on_message(
            &mut state,
            NodeId(client),
            Message::Request(increment(client, 1)),
            &mut Outbox::default(),
        );
    }
    assert!(!execute(&mut state, 1, &Batch::default()));
    assert!(!execute(&mut state, 2, &Batch(vec![increment(5, 1)])));
    assert!(execute(&mut state, 3, &Batch(vec![increment(7, 1)])));
}

#[test]
fn votes_for_an_executed_batch_that_is_ordered_again_are_requested() {
    let mut state = boot(&replica(1), Durable::default()).state;
    execute(&mut state, 1, &Batch(vec![increment(5, 1)]));
    // As after a view change.
    state.durable.slots.get_mut(&Sequence(1)).unwrap().stage = Stage::PrePrepared;
    let mut out = Outbox::default();
    replica(1).on_timer(&mut state, Timer::Resend, &mut out);
    assert!(out.drain().any(|output| matches!(
        output,
        Output::Send {
            message: Message::Status {
                executed: Sequence(0),
                ..
            },
            ..
        }
    )));
}

/// A view change with these certificates for the first sequence number, by view and digest.
fn view_change(by: u64, view: u64, prepared: &[(u64, Digest)]) -> (NodeId, Signed<ViewChange>) {
    let certificate = |(then, digest): &(u64, Digest)| Certificate {
        assignment: assignment(*then, 1, *digest),
        pre_prepare: Signature::default(),
        prepares: Proof::default(),
    };
    let change = ViewChange {
        view: View(view),
        stable: None,
        prepared: prepared.iter().map(certificate).collect(),
    };
    (NodeId(by), signed(by, change))
}

// The next two tests are about seeded bugs that only three views refute: `oldest-certificate-wins`
// and `one-view-carried`.

#[test]
fn of_two_certificates_the_one_of_the_later_view_wins() {
    let machine = replica(2);
    let early = Digest([1; 32]);
    let late = Digest([2; 32]);
    for nodes in [[0, 1, 3], [3, 1, 0], [1, 0, 3]] {
        let [one, other, nobody] = nodes;
        let changes = [
            view_change(one, 2, &[(0, early)]),
            view_change(other, 2, &[(1, late)]),
            view_change(nobody, 2, &[]),
        ];
        let (_, obliged) = machine.carried_over(&changes.into_iter().collect());
        assert_eq!(obliged, [(Sequence(1), late)]);
    }
}

#[test]
fn a_certificate_is_carried_through_views_that_prepare_nothing() {
    let machine = replica(1);
    let state = boot(&machine, Durable::default()).state;
    let batch = Batch(vec![increment(9, 1)]);
    let ordered = digest(&batch);
    let vote = |by| Message::Prepare(signed(by, Prepare(assignment(0, 1, ordered))));
    let (state, _) = receive(&machine, state, 0, order(0, 1, &batch));
    let (mut state, _) = receive(&machine, state, 2, vote(2));
    for view in 1..=3 {
        let failed_views = state.volatile.failed_views;
        let Step {
            state: next,
            sealed,
        } = step(
            &machine,
            state,
            Input::Timer(Timer::Suspect { failed_views }),
        );
        state = next;
        let outputs = sealed
            .persist(|_| Ok::<(), ()>(()))
            .expect("the disk works");
        let change = outputs
            .iter()
            .find_map(|output| match output {
                Output::Send {
                    message: Message::ViewChange(change),
                    ..
                } => Some(&change.value),
                Output::Send { .. }
                | Output::SetTimer(_)
                | Output::CancelTimer(_)
                | Output::Event(_) => None,
            })
            .expect("it sends a view change");
        assert_eq!(change.view, View(view));
        let [certificate] = change.prepared.as_slice() else {
            panic!("one certificate, not {change:?}");
        };
        assert_eq!(certificate.assignment, assignment(0, 1, ordered));
    }
}

#[test]
fn requests_that_arrive_during_agreement_form_one_batch() {
    let machine = Pbft {
        batch_requests_max: 8,
        orders_max: 1,
        clients_max: u32::MAX,
        ..replica(0)
    };
    let mut state = boot(&machine, Durable::default()).state;
    let mut ordered = Vec::new();
    let mut receive_and_note = |state, from, message| {
        let (after, outputs) = receive(&machine, state, from, message);
        for output in outputs {
            if let Output::Send {
                to: NodeId(1),
                message: Message::PrePrepare { order, batch },
            } = output
            {
                ordered.push((order.value.0, batch.0.len()));
            }
        }
        after
    };
    for client in 10..15 {
        state = receive_and_note(state, client, Message::Request(increment(client, 1)));
    }
    let first = Batch(vec![increment(10, 1)]);
    let one = assignment(0, 1, digest(&first));
    for by in [1, 2] {
        state = receive_and_note(state, by, Message::Prepare(signed(by, Prepare(one))));
        state = receive_and_note(state, by, Message::Commit(signed(by, Commit(one))));
    }
    assert_eq!(state.durable.service.executed, Sequence(1));
    let sizes: Vec<_> = ordered
        .iter()
        .map(|(one, size)| (one.sequence.0, *size))
        .collect();
    assert_eq!(sizes, [(1, 1), (2, 4)]);
}

#[test]
fn too_large_and_concurrent_calls_are_refused() {
    let machine = Pbft {
        waiting_max: 2,
        ..replica(0)
    };
    let state = boot(&machine, Durable::default()).state;
    let call = |call_id, value: String| Call {
        call_id,
        request_id: RequestId::new(1, call_id),
        operation: Operation::Put {
            key: "x".into(),
            value,
        },
    };
    let large = "a".repeat(OPERATION_BYTES_MAX);
    let refusal_of = |state: State<Pbft<NamedKeys>>, call| {
        let Step { state, sealed } = step(&machine, state, Input::Call(call));
        let outputs = sealed
            .persist(|_| Ok::<(), ()>(()))
            .expect("the disk works");
        let refusal = outputs.iter().find_map(|output| match output {
            Output::Event(Event::Refused { refusal, .. }) => Some(*refusal),
            Output::Send { .. }
            | Output::SetTimer(_)
            | Output::CancelTimer(_)
            | Output::Event(_) => None,
        });
        (state, refusal)
    };
    let (state, refusal) = refusal_of(state, call(1, large));
    assert_eq!(refusal, Some(Refusal::TooLarge));
    let (state, refusal) = refusal_of(state, call(2, "A".into()));
    assert_eq!(refusal, None);
    let (mut state, refusal) = refusal_of(state, call(3, "B".into()));
    assert_eq!(
        refusal,
        Some(Refusal::Busy),
        "one call at a time for each client"
    );
    for (client, expected) in [(2, None), (3, Some(Refusal::Busy))] {
        let mut call = call(10 + client, "C".into());
        call.request_id.client = client;
        let refusal;
        (state, refusal) = refusal_of(state, call);
        assert_eq!(refusal, expected, "the node has room for two calls");
    }
}

fn digests() -> impl Strategy<Value = Digest> {
    let batches = [
        Batch::default(),
        Batch(vec![request(5, 1)]),
        Batch(vec![request(6, 1)]),
    ];
    let digests = batches.map(|batch| Symbolic::Checked.digest(&batch));
    prop::sample::select(digests.to_vec())
}

/// A request with a symbolic signature.
fn request(client: u64, serial: u64) -> Signed<Request> {
    Signed {
        signature: Signature::default(),
        ..increment(client, serial)
    }
}

fn valid_proof() -> Proof {
    Symbolic::Checked.join(Vec::new())
}

fn assignments() -> impl Strategy<Value = Assignment> {
    (0_u64..4, 0_u64..5, digests())
        .prop_map(|(view, sequence, digest)| assignment(view, sequence, digest))
}

fn changes() -> impl Strategy<Value = Signed<ViewChange>> {
    (0_u64..5, 0_u64..4, vec(assignments(), 0..3)).prop_map(|(by, view, prepared)| {
        let certificate = |assignment| Certificate {
            assignment,
            pre_prepare: Signature::default(),
            prepares: valid_proof(),
        };
        let change = ViewChange {
            view: View(view),
            stable: None,
            prepared: prepared.into_iter().map(certificate).collect(),
        };
        in_name_of(by, change)
    })
}

fn messages() -> impl Strategy<Value = Message> {
    let batches = prop::sample::select(vec![
        Batch::default(),
        Batch(vec![request(5, 1)]),
        Batch(vec![request(6, 1)]),
    ]);
    let page = Node::Page(Vec::new());
    let parent = Node::Digests([Some(Symbolic::Checked.digest(&page)), None, None, None]);
    let nodes = prop::sample::select(vec![page, parent]);
    let paths = vec(0_u8..5, 0..3).prop_map(Path);
    let parts = (paths.clone(), nodes.clone(), 0_u64..2).prop_map(|(path, node, kept)| Part {
        path,
        node,
        kept,
    });
    let roots = (0_u64..5, nodes).prop_map(|(executed, node)| Root {
        executed: Sequence(executed),
        forgotten: executed / 2,
        node,
    });
    let checkpoint = |root: &Root| Checkpoint {
        sequence: root.executed,
        digest: Symbolic::Checked.digest(root),
    };
    prop_oneof![
        (4_u64..7, 0_u64..3).prop_map(|(client, serial)| Message::Request(request(client, serial))),
        (0_u64..4, 0_u64..4, 0_u64..5, batches).prop_map(|(by, view, sequence, batch)| {
            let digest = Symbolic::Checked.digest(&batch);
            let order = in_name_of(by, PrePrepare(assignment(view, sequence, digest)));
            Message::PrePrepare { order, batch }
        }),
        (0_u64..5, assignments())
            .prop_map(|(by, one)| Message::Prepare(in_name_of(by, Prepare(one)))),
        (0_u64..5, assignments())
            .prop_map(|(by, one)| Message::Commit(in_name_of(by, Commit(one)))),
        (0_u64..5, roots.clone())
            .prop_map(move |(by, root)| { Message::Checkpoint(in_name_of(by, checkpoint(&root))) }),
        (4_u64..7, 0_u64..3).prop_map(|(client, serial)| {
            let mut read = request(client, serial);
            read.value.operation = Operation::Get { key: "x".into() };
            Message::Read(read)
        }),
        (vec(paths, 0..3), roots.clone()).prop_map(move |(wanted, root)| Message::Fetch {
            checkpoint: checkpoint(&root),
            base: None,
            wanted,
        }),
        (vec(parts.clone(), 0..3), roots.clone()).prop_map(move |(parts, root)| Message::Parts {
            checkpoint: checkpoint(&root),
            parts,
        }),
        changes().prop_map(Message::ViewChange),
        (vec(changes(), 3), vec(assignments(), 0..2)).prop_map(|(changes, orders)| {
            let view = changes[0].value.view;
            let new_view = NewView {
                view,
                changes: changes
                    .into_iter()
                    .map(|change| (change.by, change))
                    .collect(),
                pre_prepares: orders
                    .into_iter()
                    .map(|one| (one, Signature::default()))
                    .collect(),
            };
            Message::NewView(in_name_of(view.0 % 4, new_view))
        }),
        (0_u64..4, any::<bool>(), 0_u64..5).prop_map(|(view, active, executed)| Message::Status {
            view: View(view),
            status: if active {
                ViewStatus::Active
            } else {
                ViewStatus::Changing
            },
            executed: Sequence(executed),
            long_batches: Vec::new(),
            declined: NodeSet::EMPTY,
        }),
        (roots, vec(parts, 0..2)).prop_map(move |(root, parts)| Message::State {
            stable: Stable {
                checkpoint: checkpoint(&root),
                proof: valid_proof(),
            },
            root,
            base: None,
            parts,
        }),
    ]
}

fn inputs() -> impl Strategy<Value = Move<Pbft<Symbolic>>> {
    prop_oneof![
        8 => (0_u64..7, messages()).prop_map(|(from, message)| Move::Input(Input::Message {
            from: NodeId(from),
            message,
        })),
        1 => (1_u64..100).prop_map(|call_id| Move::Input(Input::Call(Call {
            call_id,
            request_id: RequestId::new(call_id % 3, call_id),
            operation: Operation::Get { key: "x".into() },
        }))),
        1 => (0_u32..3)
            .prop_map(|failed_views| Move::Input(Input::Timer(Timer::Suspect { failed_views }))),
        1 => prop::sample::select(vec![Timer::Resend, Timer::Retry, Timer::Idle])
            .prop_map(|timer| Move::Input(Input::Timer(timer))),
        1 => Just(Move::Restart),
    ]
}

proptest! {
    #[test]
    fn the_contract_of_every_machine_holds(
        me in 0_u64..5,
        batch_requests_max in 1_u32..3,
        moves in vec(inputs(), 0..60),
    ) {
        let watermarks = Watermarks { interval: 1, window: 2 };
        let machine = Pbft {
            batch_requests_max,
            orders_max: u64::from(batch_requests_max),
            clients_max: u32::MAX,
            reads: if me % 2 == 0 { Reads::Ordered } else { Reads::Optimistic },
            ..Pbft::new(NodeId(me), Sizes::of(4), watermarks, Symbolic::Checked)
        };
        contract::check(&machine, moves);
    }

    #[test]
    fn a_service_executes_each_request_once(serials in vec(0_u64..4, 0..12)) {
        let mut service = Service::default();
        let mut sum = 0;
        let mut last = None;
        for serial in serials {
            service.executed = service.executed.next();
            let one = request(5, serial);
            let is_new = last.is_none_or(|last| last < serial);
            prop_assert_eq!(service.execute(&one, 10), is_new);
            if is_new {
                sum += 1;
                last = Some(serial);
            }
            // Only the reply to the last request is kept.
            let reply = if last == Some(serial) {
                Reply::Value(Some(sum.to_string()))
            } else {
                Reply::Forgotten
            };
            prop_assert_eq!(service.reply(&one), Some(reply));
        }
    }
}
