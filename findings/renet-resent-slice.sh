#!/usr/bin/env bash
# The crate renet 2.0.1, seen on 2027-01-04.
# Expected: a reliable channel holds no memory for messages that the application has received.
# Guess before the run: an unordered channel hands over a long message while an earlier one is
# missing. A slice that is then resent reserves memory for that message, which is never freed.
# Seen: just that. On a link that loses a fifth of its packets, the channel's budget (here 50 kB)
# runs out and the connection ends with an error, although at most two messages are ever under way.
# The ordered channel carries them all, as does the unordered one without losses.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
cargo init -q --name finding
cargo add -q renet@=2.0.1 --no-default-features
cat >src/main.rs <<'RUST'
use std::time::Duration;

use renet::{ChannelConfig, ConnectionConfig, RenetClient, SendType};

const BUDGET: usize = 50_000;
const TICK: Duration = Duration::from_millis(300);

fn run(name: &str, send_type: SendType, loss_percent: u64) {
    let channel = ChannelConfig { channel_id: 0, max_memory_usage_bytes: BUDGET, send_type };
    let mut ends = [(); 2].map(|_| {
        RenetClient::new(ConnectionConfig {
            server_channels_config: vec![channel.clone()],
            client_channels_config: vec![channel.clone()],
            ..ConnectionConfig::default()
        })
    });
    ends.iter_mut().for_each(RenetClient::set_connected);
    let (mut random, mut received) = (1, 0);
    for _ in 0..5_000 {
        ends[0].send_message(0, vec![1; 10]);
        ends[0].send_message(0, vec![2; 2_000]);
        // Both messages are acknowledged before the next two are sent.
        while ends[0].channel_available_memory(0) < BUDGET {
            for from in [0, 1] {
                ends[from].update(TICK);
                for packet in ends[from].get_packets_to_send() {
                    random = random * 48_271 % 0x7fff_ffff;
                    if random % 100 >= loss_percent {
                        ends[1 - from].process_packet(&packet);
                    }
                }
            }
            received += std::iter::from_fn(|| ends[1].receive_message(0)).count();
            if let Some(reason) = ends[1].disconnect_reason() {
                return println!("{name}: {received} received\n{reason:?}");
            }
        }
    }
    println!("{name}: {received} received");
}

fn main() {
    run("unordered", SendType::ReliableUnordered { resend_time: TICK }, 20);
    run("ordered", SendType::ReliableOrdered { resend_time: TICK }, 20);
    run("unordered, no losses", SendType::ReliableUnordered { resend_time: TICK }, 0);
}
RUST
cargo run -q | tee seen
diff seen - <<'SEEN'
unordered: 5628 received
ReceiveChannelError { channel_id: 0, error: ReliableChannelMaxMemoryReached }
ordered: 10000 received
unordered, no losses: 10000 received
SEEN
