//! The longest messages, and states that are transferred in pages.

use std::collections::BTreeMap;

use fastrand::Rng;
use quorate_machine::{NodeId, NodeSet, Output, boot};
use quorate_protocols::consensus::pbft::{
    Assignment, BATCH_BYTES_MAX, Batch, Certificate, Checkpoint, Digest, Durable, Entry, Keys as _,
    Message, NewView, Node, OPERATION_BYTES_MAX, PAGE_BYTES_MAX, Part, Path, PrePrepare, Proof,
    Request, Root, Sequence, Service, Signature, Signed, Sizes, Snapshot, Stable, StateTree,
    TRANSFER_BYTES, View, ViewChange, ViewStatus, Watermarks,
};
use quorate_protocols::values::keyspace::Limits;
use quorate_protocols::values::kv::{Operation, Record, Reply, RequestId};
use quorate_runtime::net::MESSAGE_BYTES_MAX;
use quorate_server::served::BuiltIn;
use quorate_server::served::pbft::{NEW_VIEW_BYTES_MAX, new_view_bytes_max, watermarks};

use super::{assignment, deliver, key_rings, machine, stable};

const SMALL_BYTES: usize = 32 << 10;

#[test]
fn the_low_watermark_never_decreases() {
    let keys = key_rings();
    let machine = machine(&keys[1], 1);
    let tree = |sequence| {
        let service = Service {
            executed: Sequence(sequence),
            ..Service::default()
        };
        StateTree::of(&keys[0], service, None, PAGE_BYTES_MAX)
    };
    let mut state = boot(&machine, Durable::default()).state;
    // A new view proved that 4 is stable elsewhere. This replica has no state of it yet.
    state.durable.stable = Some(stable(&keys, tree(4).checkpoint()));
    let earlier = Message::State {
        stable: stable(&keys, tree(2).checkpoint()),
        root: tree(2).root(),
        base: None,
        parts: Vec::new(),
    };
    let (after, outputs) = deliver(&machine, &state, 0, &earlier);
    assert!(after == state && outputs.is_empty());
}

/// A state with `count` values and replies, of about `bytes` bytes each.
fn large_service(count: u64, bytes: usize) -> Service {
    let mut service = Service {
        executed: Sequence(2),
        ..Service::default()
    };
    for number in 0..count {
        let value = format!("{number:0bytes$}");
        service
            .values
            .restore_row(&format!("key {number}").into(), Some(value.into()));
        let record = Record {
            serial: number,
            digest: Operation::Get { key: "x".into() }.digest(),
            reply: Reply::Value(Some("r".repeat(bytes))),
            moment: number + 1,
        };
        let client = (NodeId(number % 4), number);
        service.sessions.insert(client, record);
    }
    service
}

/// Altered copies of an answer: for another checkpoint, without nodes, and with a false node.
fn altered_pages(message: &Message) -> Vec<Message> {
    let mut altered = vec![message.clone(); 3];
    for (kind, message) in altered.iter_mut().enumerate() {
        let Message::Parts { checkpoint, parts } = message else {
            return Vec::new();
        };
        match kind {
            0 => checkpoint.sequence.0 += 2,
            1 => parts.clear(),
            _ => parts[0].node = Node::Page(Vec::new()),
        }
    }
    altered.retain(|altered| altered != message);
    altered
}

#[test]
fn a_large_state_is_transferred_page_by_page() {
    let keys = key_rings();
    let mut sender = machine(&keys[0], 0);
    let mut receiver = machine(&keys[1], 1);
    sender.transfer_bytes = SMALL_BYTES;
    receiver.transfer_bytes = SMALL_BYTES;
    let service = large_service(200, 1_000);
    let tree = StateTree::of(&keys[0], service.clone(), None, PAGE_BYTES_MAX);
    let digest = tree.checkpoint().digest;
    let snapshot = Snapshot { digest, service };
    let mut durable = Durable {
        service: snapshot.service.clone(),
        stable: Some(stable(&keys, snapshot.checkpoint())),
        ..Durable::default()
    };
    durable.snapshots.insert(Sequence(2), snapshot.clone());
    let mut sender_state = boot(&sender, durable).state;
    let mut state = boot(&receiver, Durable::default()).state;
    let mut request = Some(Message::Status {
        view: View(0),
        status: ViewStatus::Active,
        executed: Sequence(0),
        long_batches: Vec::new(),
        declined: NodeSet::EMPTY,
    });
    let mut part_count = 0;
    let mut altered = 0;
    while let Some(message) = request.take() {
        let (next, outputs) = deliver(&sender, &sender_state, 1, &message);
        sender_state = next;
        for output in outputs {
            let Output::Send {
                to: NodeId(1),
                message,
            } = output
            else {
                continue;
            };
            let length = postcard::to_stdvec(&message).unwrap().len();
            assert!(length <= MESSAGE_BYTES_MAX, "{length} bytes");
            if let Message::Parts { parts, .. } = &message {
                part_count += parts.len();
            }
            for message in altered_pages(&message) {
                let (after, outputs) = deliver(&receiver, &state, 0, &message);
                assert!(after == state && outputs.is_empty());
                altered += 1;
            }
            let (next, outputs) = deliver(&receiver, &state, 0, &message);
            state = next;
            let fetch = outputs.into_iter().find_map(|output| match output {
                Output::Send {
                    to: NodeId(0),
                    message: fetch @ Message::Fetch { .. },
                } => Some(fetch),
                Output::Send { .. }
                | Output::SetTimer(_)
                | Output::CancelTimer(_)
                | Output::Event(_) => None,
            });
            request = fetch.or(request);
        }
    }
    assert_eq!(part_count, tree.parts(None).count());
    assert!(0 < altered);
    assert_eq!(state.durable.service, snapshot.service);
    assert_eq!(state.durable.low(), Sequence(2));
    assert_eq!(state.volatile.fetching, None);
}

#[test]
fn pages_are_bounded_sorted_and_linked_by_digests() {
    let keys = key_rings();
    let mut rng = Rng::with_seed(1);
    for count in [0, 1, 7, 40] {
        let service = large_service(count, rng.usize(1..OPERATION_BYTES_MAX - 9));
        let tree = StateTree::of(&keys[0], service.clone(), None, SMALL_BYTES);
        assert_eq!(keys[0].digest(&tree.root()), tree.checkpoint().digest);
        let top = Part {
            path: Path::default(),
            node: tree.root().node,
            kept: 0,
        };
        let mut listed = BTreeMap::from([(Vec::new(), keys[0].digest(&top.node))]);
        let mut entry_count = 0;
        for Part { path, node, .. } in std::iter::once(top).chain(tree.parts(None)) {
            assert_eq!(listed.remove(&path.0), Some(keys[0].digest(&node)));
            assert!(postcard::to_stdvec(&node).unwrap().len() < SMALL_BYTES + 100);
            match node {
                Node::Page(entries) => {
                    assert!(entries.is_sorted());
                    entry_count += entries.len();
                }
                Node::Digests(digests) => {
                    for (digit, digest) in (0_u8..).zip(digests) {
                        let child = [&path.0[..], &[digit]].concat();
                        listed.extend(digest.map(|digest| (child, digest)));
                    }
                }
            }
        }
        assert!(listed.is_empty(), "each digest has its node");
        let count = service.values.rows().len() + service.sessions.len();
        assert_eq!(entry_count, count);
    }
}

const DIGEST: Digest = Digest([0xFF; 32]);

/// A statement with a signature of the maximum length.
fn signed<T>(by: u64, value: T) -> Signed<T> {
    Signed {
        by: NodeId(by),
        value,
        signature: signature(),
    }
}

fn signature() -> Signature {
    Signature(vec![0xFF; 64])
}

fn longest_assignment() -> Assignment {
    assignment(u64::MAX, u64::MAX, DIGEST)
}

fn longest_proof(count: usize) -> Proof {
    let nodes = (0..count as u64).map(NodeId);
    Proof(nodes.map(|node| (node, signature())).collect())
}

fn longest_stable(sizes: &Sizes) -> Stable {
    Stable {
        checkpoint: Checkpoint {
            sequence: Sequence(u64::MAX),
            digest: DIGEST,
        },
        proof: longest_proof(sizes.checkpoints),
    }
}

fn longest_new_view(sizes: &Sizes, window: u64) -> Message {
    let certificate = |_| Certificate {
        assignment: longest_assignment(),
        pre_prepare: signature(),
        prepares: longest_proof(sizes.prepares),
    };
    let change = |node| {
        let change = ViewChange {
            view: View(u64::MAX),
            stable: Some(longest_stable(sizes)),
            prepared: (0..window).map(certificate).collect(),
        };
        (NodeId(node), signed(node, change))
    };
    let pre_prepare = |_| (longest_assignment(), signature());
    let new_view = NewView {
        view: View(u64::MAX),
        changes: (0..sizes.view_changes as u64).map(change).collect(),
        pre_prepares: (0..window).map(pre_prepare).collect(),
    };
    Message::NewView(signed(0, new_view))
}

fn length(message: &Message) -> usize {
    postcard::to_stdvec(message).unwrap().len()
}

#[test]
fn the_longest_new_view_fits_a_message() {
    for count in BuiltIn::Pbft.profile().members() {
        let sizes = Sizes::of(count);
        let Watermarks { interval, window } = watermarks(&sizes);
        assert_eq!((window, window % interval), (2 * interval, 0));
        let length = length(&longest_new_view(&sizes, window));
        let bound = new_view_bytes_max(&sizes, window);
        let is_bounded = length <= bound && bound <= NEW_VIEW_BYTES_MAX;
        assert!(is_bounded, "{count}: {length} of {bound}");
        assert!(bound < length + length / 10, "{length} of {bound}");
    }
    assert_eq!(watermarks(&Sizes::of(4)).interval, 32);
    let too_many = Sizes::of(*BuiltIn::Pbft.profile().members().end() + 1);
    assert!(NEW_VIEW_BYTES_MAX < new_view_bytes_max(&too_many, 2));
}

#[test]
fn the_longest_batch_and_the_longest_page_fit_a_message() {
    let bytes = BATCH_BYTES_MAX / 32;
    let request = |client| {
        let operation = Operation::Put {
            key: "k".repeat(bytes / 2),
            value: "v".repeat(bytes - bytes / 2),
        };
        let request_id = RequestId::new(u64::MAX - client, u64::MAX);
        signed(
            u64::MAX,
            Request {
                request_id,
                operation,
            },
        )
    };
    let order = Message::PrePrepare {
        order: signed(0, PrePrepare(longest_assignment())),
        batch: Batch((0..32).map(request).collect()),
    };
    assert!(BATCH_BYTES_MAX < length(&order) && length(&order) <= MESSAGE_BYTES_MAX);

    // A message is almost full, and its last node is as long as the longest reply.
    let reply_bytes = Limits::DEPLOYED.batch_cost_max + Limits::DEPLOYED.transaction_cost_max;
    let part = |bytes| Part {
        path: Path(vec![3; 128]),
        kept: u64::MAX,
        node: Node::Page(vec![Entry::Value("".into(), "v".repeat(bytes).into())]),
    };
    let parts = vec![part(TRANSFER_BYTES), part(reply_bytes)];
    let root = Root {
        forgotten: u64::MAX,
        executed: Sequence(u64::MAX),
        node: Node::Digests([Some(DIGEST); 4]),
    };
    let stable = longest_stable(&Sizes::of(*BuiltIn::Pbft.profile().members().end()));
    let state = Message::State {
        stable,
        root,
        base: None,
        parts,
    };
    assert!(length(&state) <= MESSAGE_BYTES_MAX);
}
