//! PBFT as it is deployed: with Ed25519 signatures, and with messages that must fit a datagram.

use std::collections::HashSet;
use std::mem::{Discriminant, discriminant};

use ed25519_dalek::{Signer as _, SigningKey};
use quorate_machine::encoding::{decode, encode};
use quorate_machine::protocol::{self, CallIds, Calls as _};
use quorate_machine::signatures::Signer;
use quorate_machine::{Durable as _, NodeId, NodeSet, Value, boot};
use quorate_protocols::consensus::pbft::{
    Answer, Assignment, BATCH_BYTES_MAX, BATCH_REQUESTS_MAX, Batch, Certificate, Change,
    Checkpoint, Commit, DeployedKeys, Digest, Durable, Entry, Keys as _, MESSAGE_BYTES_MAX,
    Message, NewView, Node, OPERATION_BYTES_MAX, Part, Path, Pbft, PrePrepare, Prepare, Proof,
    REPLICAS_MAX, Request, Root, Sequence, Signature, Signed, Sizes, Stable, Statement,
    TRANSFER_BYTES, View, ViewChange, Watermarks,
};
use quorate_protocols::values::kv::{Operation, Reply, RequestId};
use quorate_simulation::{Simulation, ms};

use super::assignment;
use super::replicas::{get, increment, put};
use crate::harness::is_ignored;

type Replica = Pbft<DeployedKeys>;

/// The index of this node's key, and the keys of all four nodes.
#[derive(Debug)]
struct Ed25519(usize, Vec<SigningKey>);

impl Signer for Ed25519 {
    fn sign(&self, statement: &[u8]) -> Signature {
        Signature(self.1[self.0].sign(statement).to_bytes().into())
    }

    fn verify(&self, by: NodeId, statement: &[u8], signature: &Signature) -> bool {
        let key = usize::try_from(by.0).ok().and_then(|by| self.1.get(by));
        key.zip(ed25519_dalek::Signature::from_slice(&signature.0).ok())
            .is_some_and(|(key, signature)| key.verify_strict(statement, &signature).is_ok())
    }
}

fn replica(me: u64) -> Replica {
    let keys = (0..4).map(|seed| SigningKey::from_bytes(&[seed; 32]));
    let signer = Ed25519(me.try_into().unwrap(), keys.collect());
    Pbft::deployed(NodeId(me), NodeSet::first(4), signer)
}

fn signed<T: Statement>(by: u64, value: T) -> Signed<T> {
    replica(by).keys.signed(NodeId(by), value)
}

/// A batch with one request of n0, and the order in which n0 assigns it to sequence number 1.
fn first_order(operation: Operation) -> (Assignment, Message) {
    let request = Request {
        request_id: RequestId::new(0, 1),
        operation,
    };
    let batch = Batch(vec![signed(0, request)]);
    let assigned = assignment(0, 1, replica(0).keys.digest(&batch));
    let order = signed(0, PrePrepare(assigned));
    (assigned, Message::PrePrepare { order, batch })
}

fn sum(sum: u64) -> protocol::Answer<Reply> {
    protocol::Answer::Reply(Reply::Value(Some(sum.to_string())))
}

#[test]
fn a_signature_belongs_to_one_node_and_one_kind_of_statement() {
    let keys = replica(0).keys;
    let vote = assignment(0, 1, Digest([7; 32]));
    let signature = signed(1, Prepare(vote)).signature;
    assert!(keys.verify(NodeId(1), &Prepare(vote), &signature));
    assert!(!keys.verify(NodeId(2), &Prepare(vote), &signature));
    assert!(!keys.verify(NodeId(9), &Prepare(vote), &signature));
    assert!(!keys.verify(NodeId(1), &PrePrepare(vote), &signature));
    assert!(!keys.verify(NodeId(1), &Commit(vote), &signature));
}

#[test]
fn a_signed_message_with_a_flipped_bit_has_no_effect() {
    let backup = replica(1);
    let state = boot(&backup, Durable::default()).state;
    let change = |by| {
        let change = ViewChange {
            view: View(2),
            stable: None,
            prepared: Vec::new(),
        };
        (NodeId(by), signed(by, change))
    };
    let new_view = NewView {
        view: View(2),
        changes: [0, 2, 3].map(change).into_iter().collect(),
        pre_prepares: Vec::new(),
    };
    let messages = [
        first_order(increment()).1,
        Message::ViewChange(change(3).1),
        Message::NewView(signed(2, new_view)),
    ];
    for message in messages {
        assert!(!is_ignored(&backup, &state, NodeId(0), message.clone()));
        let bytes = encode(&message).unwrap();
        for place in 0..bytes.len() {
            let mut flipped = bytes.clone();
            flipped[place] ^= 1 << (place % 8);
            if let Ok(forged) = decode::<Message>(&flipped)
                && forged != message
            {
                let is_futile = is_ignored(&backup, &state, NodeId(0), forged);
                assert!(is_futile, "byte {place} of {message:?}");
            }
        }
    }
}

/// The primary orders a different write at each backup, and votes for it in the name of every
/// replica. In the same way it answers each client request falsely.
#[test]
fn each_increment_takes_effect_once_despite_a_byzantine_primary() {
    let mut cluster = Simulation::of(4, |me, _| replica(me.0));
    let byzantine = NodeId(0);
    cluster.crash(byzantine);
    let keys = replica(0).keys;
    for backup in (1..4).map(NodeId) {
        let (vote, order) = first_order(put(backup.0, 1));
        cluster.inject(byzantine, backup, order);
        for by in NodeSet::first(4) {
            cluster.inject(by, backup, Message::Prepare(keys.signed(by, Prepare(vote))));
            cluster.inject(by, backup, Message::Commit(keys.signed(by, Commit(vote))));
        }
    }
    for count in 1..=6 {
        let contact = NodeId(1 + count % 3);
        let member = &cluster.members[&contact];
        let ids = CallIds {
            call: count,
            client: 1,
            serial: count,
        };
        let call = member.machine.call(&member.state, ids, increment());
        let lie = Answer {
            view: View(0),
            client: contact,
            request_id: call.request_id,
            of: increment().digest(),
            reply: Reply::NotANumber,
        };
        for by in NodeSet::first(4) {
            let lie = Message::Answer(keys.signed(by, lie.clone()));
            cluster.inject_at(cluster.now + ms(1), by, contact, lie);
        }
        // The second attempt is a retry.
        for _ in 0..2 {
            let event = cluster.call_with(contact, |call_id| {
                let mut attempt = call.clone();
                attempt.call_id = call_id;
                attempt
            });
            assert_eq!(Replica::answer(event.unwrap()), sum(count));
        }
    }
    cluster.run_for(ms(100));
    for member in cluster.members.values() {
        assert_eq!(member.state.durable.view, View(1));
        assert_eq!(member.state.durable.service.values.len(), 1);
    }
}

#[test]
fn only_a_call_that_is_too_large_is_not_retried() {
    let machine = replica(0);
    let state = boot(&machine, Durable::default()).state;
    let ids = CallIds {
        call: 1,
        client: 1,
        serial: 1,
    };
    let is_retried = |bytes| machine.is_retryable(&machine.call(&state, ids, put(0, bytes)));
    assert!(is_retried(OPERATION_BYTES_MAX - 1));
    assert!(!is_retried(OPERATION_BYTES_MAX));
}

/// The size of the encoding, which must also give the value back.
fn length(value: &impl Value) -> usize {
    encode(value).unwrap().len()
}

/// A cluster that encodes all its messages and the changes of its disks, as the adapter does.
struct Encoding {
    cluster: Simulation<Replica>,
    disks: [Durable; 4],
    messages: HashSet<Discriminant<Message>>,
    changes: HashSet<Discriminant<Change>>,
}

impl Encoding {
    fn call(&mut self, node: u64, operation: Operation) {
        let answer = self.cluster.call(NodeId(node), operation);
        assert_eq!(answer.kind(), protocol::Answer::Reply(()));
        self.encode_all();
    }

    fn encode_all(&mut self) {
        for (_, _, message) in self.cluster.sent.replace(Vec::new()).unwrap() {
            assert!(length(&message) <= MESSAGE_BYTES_MAX);
            self.messages.insert(discriminant(&message));
        }
        for (node, disk) in (0..).map(NodeId).zip(&mut self.disks) {
            let Some(member) = self.cluster.members.get(&node) else {
                continue;
            };
            for change in member.state.durable.changes_since(disk) {
                self.changes.insert(discriminant(&change));
                disk.apply(decode(&encode(&change).unwrap()).unwrap());
            }
            assert!(*disk == member.state.durable);
        }
    }
}

/// n3 misses a state of tiny or of large values, and gets it while no client calls.
#[test]
fn all_messages_of_a_run_fit_a_datagram_and_all_changes_are_read_back() {
    for (keys, bytes) in [(2_000, 0), (40, OPERATION_BYTES_MAX - 2)] {
        let machine = |me: NodeId| Pbft {
            watermarks: Watermarks {
                interval: 2,
                window: 4,
            },
            clients_max: 2,
            batch_requests_max: 2,
            ..replica(me.0)
        };
        let mut cluster = Simulation::of(4, |me, _| machine(me));
        let mut disk = Durable::default();
        for key in 0..keys {
            put(key, bytes).execute(&mut disk.service.values);
        }
        for me in NodeSet::first(3) {
            cluster.crash(me);
            cluster.start(me, machine(me), disk.clone());
        }
        cluster.sent = Some(Vec::new());
        cluster.isolate(NodeId(3));
        let mut run = Encoding {
            cluster,
            disks: Default::default(),
            messages: HashSet::new(),
            changes: HashSet::new(),
        };
        (0..5).for_each(|_| run.call(1, increment()));
        run.cluster.heal();
        run.cluster.run_for(ms(3_000));
        run.encode_all();
        assert!(run.disks[3].service == run.disks[0].service);

        run.cluster.crash(NodeId(0));
        run.call(3, Operation::Delete { key: "0".into() });
        run.call(3, get());
        assert_eq!(run.messages.len(), 14, "every kind of message was sent");
        assert_eq!(run.changes.len(), 12, "all but `SessionsCleared`");
    }
}

const LONGEST_ASSIGNMENT: Assignment = Assignment {
    view: View(u64::MAX),
    sequence: Sequence(u64::MAX),
    digest: Digest([u8::MAX; 32]),
};
const LONGEST_CHECKPOINT: Checkpoint = Checkpoint {
    sequence: Sequence(u64::MAX),
    digest: Digest([u8::MAX; 32]),
};

fn long_signature() -> Signature {
    Signature(vec![u8::MAX; 64])
}

fn long_signed<T>(by: u64, value: T) -> Signed<T> {
    Signed {
        by: NodeId(by),
        value,
        signature: long_signature(),
    }
}

fn long_proof(count: usize) -> Proof {
    Proof(vec![(NodeId(63), long_signature()); count])
}

fn longest_stable(sizes: &Sizes) -> Stable {
    Stable {
        checkpoint: LONGEST_CHECKPOINT,
        proof: long_proof(sizes.checkpoints),
    }
}

/// A new-view message with a quorum of the longest view changes.
fn longest_new_view(replicas: usize) -> Message {
    let sizes = Sizes::of(replicas);
    let window = usize::try_from(Watermarks::deployed(&sizes).window).unwrap();
    let certificate = Certificate {
        assignment: LONGEST_ASSIGNMENT,
        pre_prepare: long_signature(),
        prepares: long_proof(sizes.prepares),
    };
    let change = ViewChange {
        view: View(u64::MAX),
        stable: Some(longest_stable(&sizes)),
        prepared: vec![certificate; window],
    };
    let new_view = NewView {
        view: View(u64::MAX),
        changes: NodeSet::first(sizes.view_changes)
            .iter()
            .map(|by| (by, long_signed(by.0, change.clone())))
            .collect(),
        pre_prepares: vec![(LONGEST_ASSIGNMENT, long_signature()); window],
    };
    Message::NewView(long_signed(63, new_view))
}

#[test]
fn the_longest_new_view_fits_a_datagram() {
    for replicas in 1..=REPLICAS_MAX {
        let bytes = length(&longest_new_view(replicas));
        assert!(bytes <= MESSAGE_BYTES_MAX, "{replicas} replicas: {bytes}");
    }
    assert!(length(&longest_new_view(REPLICAS_MAX + 1)) > MESSAGE_BYTES_MAX);
    // Running clusters depend on these.
    let intervals = [4, 7].map(|replicas| Watermarks::deployed(&Sizes::of(replicas)).interval);
    assert_eq!(intervals, [29, 13]);
}

#[test]
fn the_longest_batch_fits_a_datagram() {
    let count = BATCH_REQUESTS_MAX as usize;
    let third = "v".repeat(BATCH_BYTES_MAX.div_ceil(3 * count));
    let request = Request {
        request_id: RequestId {
            since: u64::MAX,
            ..RequestId::new(u64::MAX, u64::MAX)
        },
        operation: Operation::CompareAndSwap {
            key: third.clone(),
            expected: Some(third.clone()),
            new: third,
        },
    };
    let order = Message::PrePrepare {
        order: long_signed(63, PrePrepare(LONGEST_ASSIGNMENT)),
        batch: Batch(vec![long_signed(u64::MAX, request); count]),
    };
    assert!(length(&order) <= MESSAGE_BYTES_MAX);
}

/// A page that has only lost entries counts least in proportion to its encoding: 17 bytes.
#[test]
fn the_longest_piece_of_a_state_fits_a_datagram() {
    let emptied = Part {
        path: Path(vec![3]),
        node: Node::Page(Vec::new()),
        kept: u32::MAX.into(),
    };
    let value = "v".repeat(OPERATION_BYTES_MAX);
    let long_page = Node::Page(vec![Entry::Value(String::new(), value)]);
    let mut parts = vec![emptied; TRANSFER_BYTES / 17];
    parts.push(Part {
        path: Path(vec![3; 128]),
        node: long_page.clone(),
        kept: 0,
    });
    let state = Message::State {
        stable: longest_stable(&Sizes::of(REPLICAS_MAX)),
        root: Root {
            executed: Sequence(u64::MAX),
            forgotten: u64::MAX,
            node: long_page,
        },
        base: Some(LONGEST_CHECKPOINT),
        parts,
    };
    assert!(length(&state) <= MESSAGE_BYTES_MAX);
}
