#!/usr/bin/env bash
# The crate sctp-proto 0.11.0, seen on 2027-01-04.
# Expected, from RFC 9260, section 9.2: a graceful shutdown first delivers all accepted messages.
# Guess before the run: `shutdown` announces the end at once, so the association closes without
# the messages that wait for the congestion window or for a retransmission.
# Seen: just that. The receiver sees an ordinary close after 4 of 50 messages on a link without
# losses, and before a single message whose packet was lost. If the sender itself waits before it
# calls `shutdown`, all messages arrive.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
cargo init -q --name finding
cargo add -q sctp-proto@=0.11.0 --no-default-features
cat >src/main.rs <<'RUST'
use std::time::{Duration, Instant};

use sctp_proto::*;

fn run(count: usize, loses_first_packet: bool, waits: bool) {
    let (peer, mut now) = (([127, 0, 0, 1], 1).into(), Instant::now());
    // Fixed bytes take the place of random ones.
    set_fill(|bytes| bytes.fill(1));
    let mut client = Endpoint::new(Default::default(), None);
    let server = Endpoint::new(Default::default(), Some(Default::default()));
    let (_, association) = client.connect(now, ClientConfig::new(), peer).unwrap();
    let (mut endpoints, mut ends) = ([client, server], vec![association]);
    let (mut received, mut loses) = (0, false);

    // The handshake has the first second, and a sender that waits does so for half a minute.
    for tick in 0..6_000 {
        now += Duration::from_millis(10);
        if tick == 100 {
            let mut stream = ends[0].open_stream(0, PayloadProtocolIdentifier::Binary).unwrap();
            (0..count).for_each(|_| assert_eq!(stream.write(&[0; 1_000]).unwrap(), 1_000));
            loses = loses_first_packet;
        }
        if tick == if waits { 3_000 } else { 101 } {
            ends[0].shutdown().unwrap();
        }
        for from in 0..ends.len() {
            ends[from].handle_timeout(now);
            while let Some(transmit) = ends[from].poll_transmit(now) {
                let Payload::RawEncode(packets) = transmit.payload else { continue };
                for packet in packets.into_iter().filter(|_| !std::mem::take(&mut loses)) {
                    match endpoints[1 - from].handle(now, peer, None, None, packet).unwrap().1 {
                        DatagramEvent::NewAssociation(association) => ends.push(association),
                        DatagramEvent::AssociationEvent(it) => ends[1 - from].handle_event(it),
                    }
                    if let Ok(mut stream) = ends[1].stream(0) {
                        received += std::iter::from_fn(|| stream.read().unwrap()).count();
                    }
                }
            }
        }
        while let Some(event) = ends.get_mut(1).and_then(Association::poll) {
            if let Event::AssociationLost { reason } = event {
                print!("loss {loses_first_packet}, waits {waits}: ");
                return println!("{received} of {count}, then {reason:?}");
            }
        }
    }
}

fn main() {
    for waits in [false, true] {
        run(50, false, waits);
        run(1, true, waits);
    }
}
RUST
cargo run -q | tee seen
diff seen - <<'SEEN'
loss false, waits false: 4 of 50, then AssociationClosed
loss true, waits false: 0 of 1, then AssociationClosed
loss false, waits true: 50 of 50, then AssociationClosed
loss true, waits true: 1 of 1, then AssociationClosed
SEEN
