//! The journals, options and keys with which a node starts, and those that it refuses.

use std::collections::BTreeMap;
use std::fs;
use std::net::UdpSocket;
use std::sync::{Arc, Mutex};

use quorate_journal::Problem;
use quorate_machine::protocol::{Node, Protocol};
use quorate_machine::signatures::Signer;
use quorate_machine::{CallId, NodeId};
use quorate_udp::{Deployment, Options, PublicKey, SecretKey, StartError, Udp};
use tempfile::TempDir;

use crate::scripted_machine::{ScriptedMachine, deployment};
use crate::{add_keys, cluster};

fn problem<T>(result: Result<T, StartError>) -> Problem {
    let Err(StartError::Journal(error)) = result else {
        panic!("the journal was not refused");
    };
    error.problem
}

#[test]
fn a_node_starts_only_from_its_own_journal() {
    let folder = TempDir::new().unwrap();
    let options = &cluster(2, folder.path())[0];
    let start = |options: &Options| deployment().start(options, Udp::bind);
    assert!(matches!(problem(start(options)), Problem::Missing));
    deployment().bootstrap(options).unwrap();
    assert!(matches!(
        problem(deployment().bootstrap(options)),
        Problem::Exists
    ));

    let running = start(options).unwrap();
    assert!(matches!(problem(start(options)), Problem::Locked));
    drop(running);

    let refusal = |edit: fn(&mut Options)| {
        let mut edited = options.clone();
        edit(&mut edited);
        problem(start(&edited))
    };
    assert!(matches!(
        refusal(|edited| edited.node = NodeId(1)),
        Problem::OtherNode(_)
    ));
    assert!(matches!(
        refusal(|edited| edited.cluster = 1),
        Problem::OtherCluster(_)
    ));
    let other_name = Deployment::machine("other", |_, _| ScriptedMachine).start(options, Udp::bind);
    assert!(matches!(problem(other_name), Problem::OtherProtocol(_)));
}

#[test]
fn a_changed_parameter_is_named_with_both_values() {
    let folder = TempDir::new().unwrap();
    let mut options = cluster(2, folder.path()).remove(0);
    let with =
        |fields: &[(&str, u8)]| deployment().parameters(&BTreeMap::from_iter(fields.to_vec()));
    let refusal = |fields: &[(&str, u8)], options: &Options| {
        let error = with(fields).start(options, Udp::bind).err().unwrap();
        assert!(matches!(error, StartError::OtherParameters { .. }));
        error.to_string()
    };
    with(&[("quorum", 2)]).bootstrap(&options).unwrap();
    assert!(refusal(&[("quorum", 1)], &options).contains("`quorum` was 2 and is 1, so set it"));
    assert!(refusal(&[], &options).contains("`quorum` was 2 and is gone"));
    let added = refusal(&[("quorum", 2), ("bug", 0)], &options);
    assert!(added.contains("`bug` did not exist and is 0") && !added.contains("`quorum`"));
    options.founders = 1;
    assert!(refusal(&[("quorum", 2)], &options).contains("`founders` was 2 and is 1"));

    // A directory of an earlier release gets the file at its next start.
    options.founders = 2;
    fs::remove_file(options.data.join("deployment.json")).unwrap();
    assert!(refusal(&[("quorum", 1)], &options).contains(r#"{"quorum":1}. Set them"#));
    drop(with(&[("quorum", 2)]).start(&options, Udp::bind).unwrap());
    assert!(refusal(&[("quorum", 1)], &options).contains("was 2 and is 1"));
}

#[test]
fn a_new_version_keeps_the_journal_but_has_another_fingerprint() {
    let folder = TempDir::new().unwrap();
    let options = cluster(2, folder.path());
    let fingerprint = |id: usize, version| {
        let mut seen = None;
        let bind = |options: &Options, fingerprint| Udp::bind(options, *seen.insert(fingerprint));
        deployment()
            .version(version)
            .start(&options[id], bind)
            .unwrap();
        seen
    };
    for options in &options {
        deployment().bootstrap(options).unwrap();
    }
    assert_eq!(fingerprint(0, 1), fingerprint(1, 1));
    assert_ne!(fingerprint(0, 1), fingerprint(0, 2));
}

#[test]
fn each_mistake_in_the_options_has_its_error_and_creates_nothing() {
    let folder = TempDir::new().unwrap();
    let mut options = cluster(2, folder.path());
    add_keys(&mut options);
    let mistakes: [(fn(&mut Options), &str); 8] = [
        (
            |options| options.node = NodeId(2),
            "n2 is not among the peers",
        ),
        (|options| options.founders = 0, "1 to 64"),
        (|options| options.founders = 65, "1 to 64"),
        (
            |options| set_address(options, "0.0.0.0:7000"),
            "n1 needs a host",
        ),
        (
            |options| set_address(options, "127.0.0.1:0"),
            "n1 needs a host",
        ),
        (
            |options| set_address(options, &options.peers[&NodeId(0)].to_string()),
            "n1 needs a host",
        ),
        (
            |options| options.keys.as_mut().unwrap().public.clear(),
            "n0 has no public key",
        ),
        (
            |options| options.keys.as_mut().unwrap().secret = SecretKey::generate().unwrap(),
            "does not match",
        ),
    ];
    for (edit, expected) in mistakes {
        let mut edited = options[0].clone();
        edit(&mut edited);
        let error = deployment().bootstrap(&edited).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
        assert!(!edited.data.exists());
    }

    deployment().bootstrap(&options[0]).unwrap();
    let _taken = UdpSocket::bind(options[0].peers[&NodeId(0)]).unwrap();
    let started = deployment().start(&options[0], Udp::bind);
    assert!(matches!(started, Err(StartError::Bind(..))));
}

fn set_address(options: &mut Options, address: &str) {
    options.peers.insert(NodeId(1), address.parse().unwrap());
}

quorate_machine::state! { struct Limited { limit: u64 } }

impl Protocol for Limited {
    type Call = ();
    type Reply = u64;
    type Durable = u64;
    type Volatile = ();
    type Message = ();
    type Timer = ();

    fn on_call(&self, node: &mut Node<Self>, id: CallId, (): ()) {
        node.reply(id, self.limit);
    }

    fn on_message(&self, _: &mut Node<Self>, _: NodeId, (): ()) {}

    fn deployed(&self) -> Self {
        Self { limit: 1000 }
    }
}

#[test]
fn a_protocol_runs_with_its_deployed_settings_and_only_at_its_founders() {
    let folder = TempDir::new().unwrap();
    let mut options = cluster(2, folder.path());
    let limited = Deployment::protocol("limited", &Limited { limit: 2 });
    limited.bootstrap(&options[0]).unwrap();
    let node = limited.start(&options[0], Udp::bind).unwrap();
    assert_eq!(node.call(()).wait(), Ok(1000));

    options[1].founders = 1;
    let error = limited.bootstrap(&options[1]).unwrap_err();
    assert!(error.to_string().contains("no founder"));
}

#[test]
fn a_signature_is_valid_for_one_statement_signer_protocol_and_cluster() {
    let folder = TempDir::new().unwrap();
    let mut options = cluster(2, folder.path());
    let signer = |name, options: &Options| {
        let slot = Arc::new(Mutex::new(None));
        let shared = Arc::clone(&slot);
        let deployment = Deployment::signing(name, move |_, _, signer| {
            *shared.lock().unwrap() = Some(signer);
            ScriptedMachine
        });
        let _ = deployment.bootstrap(options);
        slot.lock().unwrap().take()
    };
    assert!(signer("a", &options[0]).is_none(), "it has no keys");

    add_keys(&mut options);
    let signature = signer("a", &options[0]).unwrap().sign(b"yes");
    let verifies = |name, options: &Options, by, statement: &[u8]| {
        signer(name, options)
            .unwrap()
            .verify(NodeId(by), statement, &signature)
    };
    assert!(verifies("a", &options[1], 0, b"yes"));
    assert!(!verifies("a", &options[1], 0, b"no"));
    assert!(!verifies("a", &options[1], 1, b"yes"));
    assert!(!verifies("b", &options[1], 0, b"yes"));
    options[1].cluster = 1;
    assert!(!verifies("a", &options[1], 0, b"yes"));
}

#[test]
fn keys_survive_their_text_and_a_secret_is_not_printed() {
    let secret = SecretKey::generate().unwrap();
    let parsed: SecretKey = format!("{}\n", secret.to_hex()).parse().unwrap();
    assert_eq!(
        parsed.public(),
        secret.public().to_string().parse().unwrap()
    );
    let printed = format!("{secret:?}");
    assert!(!printed.contains(&secret.to_hex()));
    assert!(!printed.contains(&format!("{:?}", secret.0.as_bytes())));
    for invalid in ["", "xyz", &"0".repeat(64), &"1".repeat(66)] {
        assert!(invalid.parse::<PublicKey>().is_err());
    }
}
