#!/usr/bin/env bash
# The crate laminar 0.5.0, seen on 2027-01-04.
# Expected, from its documentation: a reliable, ordered packet may be fragmented, and arrives as it
# was sent unless a fragment is lost.
# Guess before the run: fragments are joined in their order of arrival.
# Seen: just that. If the second of two fragments overtakes the first, the application gets a
# payload with its two parts swapped, and no error. Fragments that arrive in order are joined well.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
cargo init -q --name finding
cargo add -q laminar@=0.5.0 --no-default-features
cat >src/main.rs <<'RUST'
use std::{net::SocketAddr, time::Instant};

use laminar::{Config, Connection, ConnectionMessenger, Packet, SocketEvent, VirtualConnection};

/// Takes the place of the sockets of both ends.
#[derive(Default)]
struct Link {
    config: Config,
    datagrams: Vec<Vec<u8>>,
    received: Vec<u8>,
}

impl ConnectionMessenger<SocketEvent> for Link {
    fn config(&self) -> &Config {
        &self.config
    }

    fn send_event(&mut self, _: &SocketAddr, event: SocketEvent) {
        if let SocketEvent::Packet(packet) = event {
            self.received.extend(packet.payload());
        }
    }

    fn send_packet(&mut self, _: &SocketAddr, datagram: &[u8]) {
        self.datagrams.push(datagram.to_vec());
    }
}

fn main() {
    let (peer, now) = (SocketAddr::from(([127, 0, 0, 1], 1)), Instant::now());
    for (case, order) in [("overtaken", [1, 0]), ("in order", [0, 1])] {
        let link = &mut Link::default();
        let mut sender = VirtualConnection::create_connection(link, peer, now);
        let mut receiver = VirtualConnection::create_connection(link, peer, now);
        let payload = [vec![b'a'; link.config.fragment_size.into()], vec![b'b'; 100]].concat();
        sender.process_event(link, Packet::reliable_ordered(peer, payload, None), now);
        let fragments = std::mem::take(&mut link.datagrams);
        for index in order {
            receiver.process_packet(link, &fragments[index], now);
        }
        let runs = link.received.chunk_by(u8::eq).map(|run| (run[0] as char, run.len()));
        println!("{case}: {:?}", runs.collect::<Vec<_>>());
    }
}
RUST
cargo run -q | tee seen
diff seen - <<'SEEN'
overtaken: [('b', 100), ('a', 1024)]
in order: [('a', 1024), ('b', 100)]
SEEN
