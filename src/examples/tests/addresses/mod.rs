//! Free addresses for the nodes of a test.

use std::hash::{BuildHasher as _, RandomState};
use std::net::{Ipv4Addr, TcpListener};

/// The flags of `init` for `count` nodes. On Linux, each cluster gets a loopback address of its
/// own, so that no other test takes a port while its node is down.
pub fn init_flags(count: usize) -> String {
    let [a, b, c, ..] = RandomState::new().hash_one(()).to_le_bytes();
    let own = Ipv4Addr::new(127, a.max(1), b, c.clamp(1, 254));
    let bind = |_| TcpListener::bind((own, 0)).or_else(|_| TcpListener::bind("127.0.0.1:0"));
    let listeners: Vec<_> = (0..count).map(bind).map(Result::unwrap).collect();
    let addresses = listeners
        .iter()
        .map(|listener| listener.local_addr().unwrap());
    addresses
        .map(|address| format!(" --host {address} --clients {address}"))
        .collect()
}
