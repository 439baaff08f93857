//! PBFT with real keys: signatures, long messages, and clusters with a Byzantine replica.

mod byzantine;
mod cluster;
mod messages;
mod signatures;

use std::collections::BTreeMap;

use quorate_machine::{Input, NodeId, Output, State, Step, step};
use quorate_protocols::consensus::pbft::{
    Assignment, Checkpoint, Digest, Keys as _, Message, Pbft, Reads, Request, Sequence, Signed,
    Sizes, Stable, View, Watermarks,
};
use quorate_protocols::values::kv::{Operation, RequestId};
use quorate_server::served::pbft::KeyRing;
use quorate_server::settings::keys::{PublicKey, SecretKey};

type Machine = Pbft<KeyRing>;

const CLUSTER: u64 = 7;

/// The secret keys of four members, and their public keys.
fn secrets() -> (Vec<SecretKey>, BTreeMap<NodeId, PublicKey>) {
    let secrets: Vec<SecretKey> = (0..4).map(|_| SecretKey::generate().unwrap()).collect();
    let public = (0..).map(NodeId).zip(secrets.iter().map(SecretKey::public));
    let public = public.collect();
    (secrets, public)
}

/// The key rings of four members.
fn key_rings() -> Vec<KeyRing> {
    let (secrets, public) = secrets();
    key_rings_of(CLUSTER, &secrets, &public)
}

fn key_rings_of(
    cluster: u64,
    secrets: &[SecretKey],
    public: &BTreeMap<NodeId, PublicKey>,
) -> Vec<KeyRing> {
    let secrets = (0..).map(NodeId).zip(secrets);
    let ring = |(node, secret): (NodeId, &SecretKey)| {
        KeyRing::new(cluster, node, secret.clone(), public.clone())
    };
    secrets.map(ring).collect()
}

fn machine(keys: &KeyRing, me: u64) -> Machine {
    let watermarks = Watermarks {
        interval: 2,
        window: 4,
    };
    Pbft {
        batch_requests_max: 4,
        orders_max: 4,
        clients_max: u32::MAX,
        reads: Reads::Optimistic,
        ..Pbft::new(NodeId(me), Sizes::of(4), watermarks, keys.clone())
    }
}

/// Delivers a message. Returns the next state and the outputs.
fn deliver(
    machine: &Machine,
    state: &State<Machine>,
    from: u64,
    message: &Message,
) -> (State<Machine>, Vec<Output<Machine>>) {
    let from = NodeId(from);
    let message = message.clone();
    let Step { state, sealed } = step(machine, state.clone(), Input::Message { from, message });
    let outputs = sealed.persist(|_| Ok::<(), ()>(()));
    (state, outputs.unwrap())
}

fn put(keys: &KeyRing, by: u64, client: u64, value: &str) -> Signed<Request> {
    let request_id = RequestId::new(client, 1);
    let operation = Operation::Put {
        key: "x".into(),
        value: value.into(),
    };
    keys.signed(
        NodeId(by),
        Request {
            request_id,
            operation,
        },
    )
}

fn assignment(view: u64, sequence: u64, digest: Digest) -> Assignment {
    Assignment {
        view: View(view),
        sequence: Sequence(sequence),
        digest,
    }
}

/// Makes a checkpoint stable with the signatures of all members but 1.
fn stable(keys: &[KeyRing], checkpoint: Checkpoint) -> Stable {
    let signatures = [0, 2, 3].map(|by: usize| (NodeId(by as u64), keys[by].sign(&checkpoint)));
    Stable {
        checkpoint,
        proof: keys[0].join(signatures.to_vec()),
    }
}
