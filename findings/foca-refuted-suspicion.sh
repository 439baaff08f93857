#!/usr/bin/env bash
# The crate foca 2.0.0, seen on 2026-12-28.
# Expected, from the SWIM paper: a member that refutes a suspicion in time stays a member.
# Guess before the run: with notify_down_members, the suspicion's timer tells the member that it
# is down, even if the suspicion was refuted.
# Seen: just that, with both presets that have this setting. One lost ping makes the member
# defunct, although its peer lists it as alive. (Its identity here cannot be renewed.)
# Config::simple, which lacks the setting, keeps the member.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
cargo init -q --name finding
cargo add -q foca@=2.0.0 --features std,postcard-codec
cargo add -q rand@=0.10.5 --no-default-features
cat >src/main.rs <<'RUST'
use std::net::SocketAddr;
use std::time::Duration;

use foca::{AccumulatingRuntime, Config, Foca, Member, OwnedNotification, PostcardCodec};
use rand::{SeedableRng, rngs::SmallRng};

/// Runs two nodes for two minutes. Timers are punctual, and only the first message is lost.
fn run(name: &str, config: Config) {
    let ids = [0, 1].map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
    let mut nodes = ids.map(|id| {
        let mut foca = Foca::new(id, config.clone(), SmallRng::seed_from_u64(1), PostcardCodec);
        let mut runtime = AccumulatingRuntime::new();
        foca.apply_many(ids.into_iter().map(Member::alive), false, &mut runtime).unwrap();
        (foca, runtime)
    });
    let mut now = Duration::ZERO;
    let mut timers = Vec::new();
    let mut sent = 0;
    let mut status = "a member";
    while now < Duration::from_secs(120) && status != "defunct" {
        let Some(at) = nodes.iter().position(|(_, runtime)| runtime.backlog() > 0) else {
            timers.sort();
            let (due, at, timer): (_, usize, _) = timers.remove(0);
            now = due;
            let (foca, runtime) = &mut nodes[at];
            foca.handle_timer(timer, runtime).unwrap();
            continue;
        };
        if let Some((delay, timer)) = nodes[at].1.to_schedule() {
            timers.push((now + delay, at, timer));
        }
        if nodes[at].1.to_notify() == Some(OwnedNotification::Defunct) && at == 1 {
            status = "defunct";
        }
        if let Some((_, bytes)) = nodes[at].1.to_send() {
            sent += 1;
            let (foca, runtime) = &mut nodes[1 - at];
            if sent > 1 {
                foca.handle_data(&bytes, runtime).unwrap();
            }
        }
    }
    let listed = nodes[0].0.iter_membership_state().next().unwrap();
    print!("{name}: {status}, ");
    println!("while listed as {:?} with incarnation {}", listed.state(), listed.incarnation());
}

fn main() {
    run("lan", Config::new_lan(2.try_into().unwrap()));
    run("wan", Config::new_wan(2.try_into().unwrap()));
    run("simple", Config::simple());
}
RUST
cargo run -q | tee seen
diff seen - <<'SEEN'
lan: defunct, while listed as Alive with incarnation 1
wan: defunct, while listed as Alive with incarnation 1
simple: a member, while listed as Alive with incarnation 1
SEEN
