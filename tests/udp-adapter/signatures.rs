//! Embedded nodes of a protocol that signs.

use std::net::UdpSocket;

use quorate_machine::protocol::{Node, Protocol};
use quorate_machine::{CallId, NodeId, Signed, state};
use quorate_runtime::net::SecretKey;
use quorate_runtime::{CallError, Options, Security, StartError, start_protocol};
use tempfile::TempDir;

state! {
    /// Signs the number 1, or countersigns what it is given.
    struct Notary;
    struct Deed(u8);
}

impl Protocol for Notary {
    type Call = Option<Signed<Deed>>;
    type Reply = Signed<Deed>;
    type Message = ();
    type Timer = ();
    type Durable = ();
    type Volatile = ();

    const SIGNS: bool = true;

    fn on_call(&self, node: &mut Node<Self>, id: CallId, deed: Option<Signed<Deed>>) {
        node.reply(id, node.sign(deed.map_or(Deed(1), |deed| deed.value)));
    }

    fn on_message(&self, _: &mut Node<Self>, _: NodeId, (): ()) {}
}

fn options(folder: &TempDir, security: Security) -> Options {
    let address = UdpSocket::bind("127.0.0.1:0").unwrap().local_addr();
    Options::new(NodeId(0), [address.unwrap()], folder.path(), security).bootstrap()
}

/// Makes one call at a new node, whose key is made from `seed`.
fn call(
    name: &str,
    cluster: u64,
    seed: u8,
    deed: Option<Signed<Deed>>,
) -> Result<Signed<Deed>, CallError> {
    let folder = TempDir::new().unwrap();
    let secret = SecretKey::from_seed(&[seed; 32]);
    let public = [(NodeId(0), secret.public())].into();
    let mut options = options(&folder, Security::Keys { secret, public });
    options.cluster = cluster;
    let node = start_protocol(name, Notary, options).unwrap();
    node.call(deed)
}

#[test]
fn a_signature_is_valid_for_one_statement_key_protocol_and_cluster() {
    let deed = call("notary", 7, 1, None).unwrap();
    assert_eq!(deed.signature.0.len(), 64);
    assert_eq!(call("notary", 7, 1, Some(deed.clone())), Ok(deed.clone()));
    let altered = Signed {
        value: Deed(2),
        ..deed.clone()
    };
    for refused in [
        call("notary", 7, 1, Some(altered)),
        call("notary", 7, 2, Some(deed.clone())),
        call("notary", 8, 1, Some(deed.clone())),
        call("another", 7, 1, Some(deed)),
    ] {
        assert_eq!(refused, Err(CallError::Refused));
    }
}

#[test]
fn a_protocol_that_signs_does_not_start_without_keys() {
    let folder = TempDir::new().unwrap();
    let started = start_protocol("notary", Notary, options(&folder, Security::Trusted));
    assert!(matches!(started, Err(StartError::NeedsKeys)));
}
