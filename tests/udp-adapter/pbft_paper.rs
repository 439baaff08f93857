//! PBFT as in the paper, on four embedded nodes with real sockets, disks and keys.

use std::collections::BTreeMap;
use std::net::{SocketAddr, UdpSocket};
use std::time::Duration;

use quorate_machine::NodeId;
use quorate_papers::pbft::{Operation, Pbft};
use quorate_runtime::net::SecretKey;
use quorate_runtime::{Options, Security, start_protocol};
use tempfile::TempDir;

fn secret(id: u8) -> SecretKey {
    SecretKey::from_seed(&[id + 1; 32])
}

fn options(id: u8, addresses: &[SocketAddr], folder: &TempDir) -> Options {
    let public: BTreeMap<_, _> = (0..4)
        .map(|id| (NodeId(id.into()), secret(id).public()))
        .collect();
    let secret = secret(id);
    let security = Security::Keys { secret, public };
    let data = folder.path().join(id.to_string());
    let mut options = Options::new(NodeId(id.into()), addresses.to_vec(), data, security);
    options.call_timeout = Duration::from_secs(120);
    options
}

#[test]
fn the_counter_survives_the_loss_of_its_primary_and_a_restart() {
    let folder = TempDir::new().unwrap();
    let sockets = [(); 4].map(|()| UdpSocket::bind("127.0.0.1:0").unwrap());
    let addresses = sockets.map(|socket| socket.local_addr().unwrap());
    let options = |id| options(id, &addresses, &folder);
    let start = |options| start_protocol("pbft", Pbft, options).unwrap();
    let [n0, n1, n2, n3] = [0, 1, 2, 3].map(|id| start(options(id).bootstrap()));
    assert_eq!(n1.call(Operation::Add(1)), Ok(1));
    assert_eq!(n2.call(Operation::Add(10)), Ok(11));

    // The others need a view change, and from then on each of them is needed for a quorum.
    drop(n0);
    assert_eq!(n3.call(Operation::Add(100)), Ok(111));

    drop(n2);
    let n2 = start(options(2));
    assert_eq!(n2.call(Operation::Read), Ok(111));
}
