//! The adapter, through its public interface.

mod calls;
mod clusters;
mod datagrams;
mod failures;
mod harness;
mod peers;
mod random_runs;
mod scripted_machine;
mod starting;
mod stops;
mod turns;

use std::net::{SocketAddr, UdpSocket};
use std::path::Path;
use std::time::Duration;

use quorate_machine::NodeId;
use quorate_udp::{Keys, Options, SecretKey};

/// A deadline that only a hanging test reaches.
const PATIENCE: Duration = Duration::from_secs(120);

/// The options of a cluster on free ports of the loopback interface.
fn cluster(size: u64, folder: &Path) -> Vec<Options> {
    // On Linux, all of 127.0.0.0/8 is local. With a host of its own, no other test can take a port
    // while a node restarts.
    let host = if cfg!(target_os = "linux") {
        [
            127,
            fastrand::u8(1..),
            fastrand::u8(..),
            fastrand::u8(1..255),
        ]
    } else {
        [127, 0, 0, 1]
    };
    let sockets: Vec<_> = (0..size)
        .map(|_| UdpSocket::bind(SocketAddr::from((host, 0))).unwrap())
        .collect();
    (0..size)
        .map(|id| {
            let addresses = sockets.iter().map(|socket| socket.local_addr().unwrap());
            let mut options = Options::new(NodeId(id), addresses, folder.join(id.to_string()));
            options.call_timeout = PATIENCE;
            options
        })
        .collect()
}

/// Gives each node a new key.
fn add_keys(cluster: &mut [Options]) {
    let secrets: Vec<_> = cluster
        .iter()
        .map(|_| SecretKey::generate().unwrap())
        .collect();
    for (options, secret) in cluster.iter_mut().zip(&secrets) {
        options.keys = Some(Keys {
            secret: secret.clone(),
            public: (0..)
                .map(NodeId)
                .zip(secrets.iter().map(SecretKey::public))
                .collect(),
        });
    }
}

fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}
