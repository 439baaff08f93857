//! Keys and signatures.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use quorate_machine::{Map, NodeId, Output, State, boot};
use quorate_protocols::consensus::pbft::{
    Answer, Batch, Checkpoint, Commit, Digest, Durable, Keys as _, Message, NewView, PrePrepare,
    Prepare, Reading, Sequence, Statement, View, ViewChange,
};
use quorate_protocols::values::kv::Reply;
use quorate_server::served::pbft::KeyRing;
use quorate_server::settings::keys::{KeyError, PublicKey, SecretKey, read_key, write_key};
use tempfile::TempDir;

use super::{
    CLUSTER, Machine, assignment, deliver, key_rings, key_rings_of, machine, put, secrets,
};

#[test]
fn a_secret_key_is_kept_in_a_file_that_only_its_owner_reads() {
    let directory = TempDir::new().unwrap();
    let path = directory.path().join("n0.key");
    let secret = SecretKey::generate().unwrap();
    write_key(&path, &secret).unwrap();
    assert_eq!(read_key(&path).unwrap().public(), secret.public());
    assert!(matches!(
        write_key(&path, &secret),
        Err(KeyError::Exists(_))
    ));
    let digits = &fs::read_to_string(&path).unwrap()[10..74];
    assert!(!format!("{secret:?}").contains(digits));

    let permissions = fs::metadata(&path).unwrap().permissions();
    assert_eq!(permissions.mode() & 0o777, 0o600);
    fs::set_permissions(&directory, fs::Permissions::from_mode(0o755)).unwrap();
    fs::set_permissions(&path, fs::Permissions::from_mode(0o644)).unwrap();
    let error = read_key(&path).unwrap_err();
    assert!(matches!(error, KeyError::Exposed(_, 0o644)), "{error}");
    assert!(error.to_string().contains("chmod 600"), "{error}");
    fs::set_permissions(&path, permissions).unwrap();

    for wrong in ["", "secret = \"00\"", "secret = 7", "public = \"x\"", "\0"] {
        fs::write(&path, wrong).unwrap();
        let error = read_key(&path).unwrap_err();
        assert!(matches!(error, KeyError::Malformed(_)), "{wrong}: {error}");
    }
    let missing = read_key(&directory.path().join("none")).unwrap_err();
    assert!(missing.to_string().contains("cannot read"), "{missing}");
}

#[test]
fn a_public_key_is_64_digits_and_not_a_weak_key() {
    let key = SecretKey::generate().unwrap().public();
    assert_eq!(key.to_string().parse::<PublicKey>().unwrap(), key);
    // The neutral element, for which a signature can fit any statement.
    let weak = format!("01{}", "0".repeat(62));
    for wrong in ["", "00", &weak, &"zz".repeat(32), &"0".repeat(66)] {
        assert!(wrong.parse::<PublicKey>().is_err(), "{wrong}");
    }
}

/// Signs a statement of each kind, and returns whether `verifier` accepts each as one of member
/// `by`.
fn accepted(signer: &KeyRing, verifier: &KeyRing, by: u64) -> Vec<bool> {
    fn accepts<T: Statement>(signer: &KeyRing, verifier: &KeyRing, by: u64, value: T) -> bool {
        verifier.is_genuine(&signer.signed(NodeId(by), value))
    }
    let request = put(signer, by, 1, "A").value;
    let answer = Answer {
        view: View(0),
        client: NodeId(0),
        request_id: request.request_id,
        of: request.operation.digest(),
        reply: Reply::Done,
    };
    let one = assignment(0, 1, Digest([7; 32]));
    let checkpoint = Checkpoint {
        sequence: Sequence(2),
        digest: Digest([7; 32]),
    };
    let new_view = NewView {
        view: View(1),
        changes: Map::default(),
        pre_prepares: Vec::new(),
    };
    vec![
        accepts(signer, verifier, by, request),
        accepts(signer, verifier, by, answer.clone()),
        accepts(signer, verifier, by, Reading(answer)),
        accepts(signer, verifier, by, PrePrepare(one)),
        accepts(signer, verifier, by, Prepare(one)),
        accepts(signer, verifier, by, Commit(one)),
        accepts(signer, verifier, by, checkpoint),
        accepts(signer, verifier, by, view_change(1)),
        accepts(signer, verifier, by, new_view),
    ]
}

fn view_change(view: u64) -> ViewChange {
    ViewChange {
        view: View(view),
        stable: None,
        prepared: Vec::new(),
    }
}

#[test]
fn a_signature_belongs_to_one_node_of_one_cluster() {
    let (secrets, public) = secrets();
    let keys = key_rings_of(CLUSTER, &secrets, &public);
    let other_cluster = key_rings_of(CLUSTER + 1, &secrets, &public);
    let without_secret = KeyRing::without_secret(CLUSTER, NodeId(1), public);
    let verifier = &keys[0];
    assert_eq!(accepted(&keys[1], verifier, 1), [true; 9]);
    assert_eq!(accepted(&other_cluster[1], verifier, 1), [false; 9]);
    assert_eq!(accepted(&keys[1], verifier, 2), [false; 9], "another node");
    assert_eq!(accepted(&keys[1], verifier, 9), [false; 9], "no member");
    assert_eq!(accepted(&without_secret, verifier, 1), [false; 9]);
    assert_eq!(verifier.stats().refused, 36);
    assert_eq!(verifier.stats().verified, 9);
}

#[test]
fn a_signature_belongs_to_one_kind_of_statement() {
    let keys = key_rings();
    let one = assignment(0, 1, Digest([7; 32]));
    // All three have the same encoding.
    let signatures = [
        keys[1].sign(&PrePrepare(one)),
        keys[1].sign(&Prepare(one)),
        keys[1].sign(&Commit(one)),
    ];
    for (signed, signature) in signatures.iter().enumerate() {
        let accepted = [
            keys[0].verify(NodeId(1), &PrePrepare(one), signature),
            keys[0].verify(NodeId(1), &Prepare(one), signature),
            keys[0].verify(NodeId(1), &Commit(one), signature),
        ];
        assert_eq!(accepted, [0, 1, 2].map(|kind| kind == signed));
    }
    assert_eq!(signatures.iter().collect::<BTreeSet<_>>().len(), 3);
}

struct Backup {
    machine: Machine,
    state: State<Machine>,
    messages: Vec<(u64, Message)>,
}

/// A backup, and a message of each type on which it acts in this state, with its sender.
fn signed_messages(keys: &[KeyRing]) -> Backup {
    let machine = machine(&keys[1], 1);
    let order = |sequence, request| {
        let batch = Batch(vec![request]);
        let assigned = assignment(0, sequence, keys[0].digest(&batch));
        let order = keys[0].signed(NodeId(0), PrePrepare(assigned));
        (assigned, Message::PrePrepare { order, batch })
    };
    let (one, first) = order(1, put(&keys[2], 2, 5, "A"));
    let (_, second) = order(2, put(&keys[3], 3, 6, "B"));
    let state = boot(&machine, Durable::default()).state;
    let (state, _) = deliver(&machine, &state, 0, &first);
    let change = |by: usize, view| keys[by].signed(NodeId(by as u64), view_change(view));
    let changes = [0, 2, 3].map(|by: usize| (NodeId(by as u64), change(by, 2)));
    let new_view = NewView {
        view: View(2),
        changes: changes.into_iter().collect(),
        pre_prepares: Vec::new(),
    };
    let checkpoint = Checkpoint {
        sequence: Sequence(2),
        digest: Digest([7; 32]),
    };
    let two = NodeId(2);
    let three = NodeId(3);
    let messages = vec![
        (2, Message::Request(put(&keys[2], 2, 9, "C"))),
        (0, second),
        (2, Message::Prepare(keys[2].signed(two, Prepare(one)))),
        (3, Message::Commit(keys[3].signed(three, Commit(one)))),
        (3, Message::Checkpoint(keys[3].signed(three, checkpoint))),
        (3, Message::ViewChange(change(3, 1))),
        (2, Message::NewView(keys[2].signed(two, new_view))),
    ];
    Backup {
        machine,
        state,
        messages,
    }
}

#[test]
fn a_signed_message_with_a_flipped_bit_has_no_effect() {
    let keys = key_rings();
    let Backup {
        machine,
        state,
        messages,
    } = signed_messages(&keys);
    for (from, message) in messages {
        let (after, outputs) = deliver(&machine, &state, from, &message);
        let has_effect = after != state || !outputs.is_empty();
        assert!(has_effect, "{message:?}");
        let bytes = postcard::to_stdvec(&message).unwrap();
        let mut refused = 0;
        for bit in 0..bytes.len() * 8 {
            let mut flipped = bytes.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            let Ok((read, [])) = postcard::take_from_bytes::<Message>(&flipped) else {
                continue;
            };
            // The wire drops encodings that are not canonical.
            if postcard::to_stdvec(&read).unwrap() != flipped {
                continue;
            }
            let before = keys[1].stats().refused;
            let (after, outputs) = deliver(&machine, &state, from, &read);
            assert!(after == state, "bit {bit} of {message:?} gives {read:?}");
            assert!(outputs.is_empty(), "bit {bit} of {message:?}: {outputs:?}");
            let counted = keys[1].stats().refused - before;
            assert!(
                counted <= 1,
                "verification stops at the first invalid signature"
            );
            refused += counted;
        }
        // The signature alone has 512 bits. Other flips give another view or sequence number.
        assert!(512 <= refused, "{refused} refused: {message:?}");
    }
}

#[test]
fn a_repeated_message_has_no_effect() {
    let keys = key_rings();
    let Backup {
        machine,
        state,
        messages,
    } = signed_messages(&keys);
    for (from, message) in messages {
        let (once, _) = deliver(&machine, &state, from, &message);
        let (twice, mut outputs) = deliver(&machine, &once, from, &message);
        assert!(twice == once, "{message:?}");
        // Each retry of a pending request is forwarded to the primary.
        outputs.retain(|output| match output {
            Output::Send { message, .. } => !matches!(message, Message::Request(_)),
            Output::SetTimer(_) | Output::CancelTimer(_) | Output::Event(_) => true,
        });
        assert!(outputs.is_empty(), "{message:?}: {outputs:?}");
    }
}

#[test]
fn messages_of_earlier_views_are_dropped_before_their_signature_is_verified() {
    let keys = key_rings();
    let Backup {
        machine,
        state,
        mut messages,
    } = signed_messages(&keys);
    let (from, new_view) = messages.pop().unwrap();
    let (state, _) = deliver(&machine, &state, from, &new_view);
    assert_eq!(state.durable.view, View(2));
    let count = || (keys[1].stats().verified, keys[1].stats().refused);
    for (from, message) in messages {
        // These belong to no view.
        if matches!(message, Message::Request(_) | Message::Checkpoint(_)) {
            continue;
        }
        let before = count();
        let (after, outputs) = deliver(&machine, &state, from, &message);
        assert!(after == state && outputs.is_empty(), "{message:?}");
        assert_eq!(count(), before);
    }
}
