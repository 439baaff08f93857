//! The time of a replicated write without any I/O, on our Raft and on raft-rs.
//!
//! ```sh
//! cargo run --release -p quorate-workspace-tests --features tikv --bin in-memory
//! ```
//!
//! Three nodes run on one thread, with 64 writes in flight. Each node applies the writes to an
//! ordered map of 100,000 keys, notes the client's serial number, and compacts its log every 10,000
//! entries. The systems take turns, and the figures are medians. This is a program and no `bench`
//! target, for which cargo would compile all models.

use std::collections::BTreeMap;
use std::hint::black_box;
use std::mem::take;
use std::time::{Duration, Instant};

use quorate_machine::protocol::{CallIds, Calls};
use quorate_machine::{Coins, Input, Map, NodeSet, Output, handle, state};
use quorate_protocols::consensus::raft::server::{Event, Request, Server, Timer};
use quorate_protocols::consensus::raft::{
    self as ours, Application, Encoded, Instruction, KeyValues, Operation, Role, StateMachine,
    UserApplication,
};
use raft::prelude::{Entry, Message};
use raft::storage::MemStorage;
use raft::{Config, RawNode, StateRole};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const CLIENTS: u64 = 64;
const WRITES: u32 = 200_000;
const TURNS: usize = 3;

/// Makes the key with this number.
type Key = fn(u64) -> String;

const KEYS: [(&str, Key); 2] = [
    ("short keys", |number| format!("key:{number:012}")),
    ("long keys", |number| {
        format!("/registry/pods/production/{number:012}")
    }),
];

state! {
    #[derive(Default)]
    struct Notes(Map<String, String>);
}

impl StateMachine for Notes {
    type Command = (String, String);
    type Reply = ();

    fn apply(&mut self, (key, value): (String, String)) {
        self.0.insert(key, value);
    }
}

fn main() {
    let systems: [(&str, fn(Key) -> Duration); 3] = [
        ("raft-rs", on_raft_rs),
        ("the built-in store", |key| {
            on_ours::<KeyValues>(key, |key, value| Operation::Put { key, value })
        }),
        ("a state machine with a `Map`", |key| {
            on_ours::<UserApplication<Notes>>(key, |key, value| {
                let command = Encoded::command::<Notes>(&(key, value));
                Instruction::Command(command.expect("strings have an encoding"))
            })
        }),
    ];
    for (shape, key) in KEYS {
        let turns = [(); TURNS].map(|()| systems.map(|(_, run)| run(key)));
        for (column, (name, _)) in systems.iter().enumerate() {
            let mut times = turns.map(|turn| turn[column]);
            times.sort();
            let microseconds = 1e6 * (times[TURNS / 2] / WRITES).as_secs_f64();
            println!("{shape}, {name}: {microseconds:.1} µs a write");
        }
    }
}

/// The key and the value of a write.
fn content(key: Key, write: u64) -> (String, String) {
    (key(write * 7919 % 100_000), format!("{write:016}"))
}

fn on_ours<A: Application>(key: Key, put: fn(String, String) -> A::Operation) -> Duration {
    let members = NodeSet::first(3);
    let deployed = |id| Server::<A>::deployed(id, members, 10_000, None);
    let machines: Vec<_> = members.iter().map(deployed).collect();
    let coins = Coins::seeded(1);
    let boot = |machine| coins.boot(machine, ours::Durable::default()).state;
    let mut states: Vec<_> = machines.iter().map(boot).collect();
    let election = Input::Timer(Timer::Raft(ours::Timer::Election));
    let mut inboxes = [vec![election], vec![], vec![]];
    let (mut sent, mut done) = (0, 0);
    let started = Instant::now();
    while done < u64::from(WRITES) {
        while matches!(states[0].volatile.raft.role, Role::Leader(_)) && sent < done + CLIENTS {
            // Replies come in the order of the requests, so this client is idle.
            let ids = CallIds {
                call: sent,
                client: sent % CLIENTS,
                serial: sent / CLIENTS + 1,
            };
            let (key, value) = content(key, sent);
            let request = Request::Command(put(key, value));
            inboxes[0].push(Input::Call(machines[0].call(&states[0], ids, request)));
            sent += 1;
        }
        for (node, from) in members.iter().enumerate() {
            let inputs = take(&mut inboxes[node]);
            let sealed = coins.step_with(&mut states[node], |state, out| {
                for input in inputs {
                    handle(&machines[node], state, input, out);
                }
            });
            let Ok(outputs) = sealed.persist(|changes| {
                black_box(changes);
                Ok::<(), std::convert::Infallible>(())
            });
            for output in outputs {
                if let Output::Send { to, message } = output {
                    let to = usize::try_from(to.0).expect("the id of a member");
                    inboxes[to].push(Input::Message { from, message });
                } else if let Output::Event(Event::Replied { .. }) = output {
                    done += 1;
                }
            }
            if states[node].volatile.unwritten.is_some() {
                inboxes[node].insert(0, Input::Timer(Timer::Write));
            }
        }
    }
    started.elapsed()
}

/// A node of raft-rs, with its application.
struct TheirNode {
    raft: RawNode<MemStorage>,
    values: BTreeMap<String, String>,
    serials: BTreeMap<u64, u64>,
    applied: u64,
}

impl TheirNode {
    fn new(id: u64) -> Self {
        let config = Config {
            id,
            max_size_per_msg: 60_000,
            batch_append: true,
            ..Config::default()
        };
        let storage = MemStorage::new_with_conf_state((vec![1, 2, 3], vec![]));
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        Self {
            raft: RawNode::new(&config, storage, &logger).expect("a valid config"),
            values: BTreeMap::new(),
            serials: BTreeMap::new(),
            applied: 0,
        }
    }

    /// Handles these messages, and returns those to send.
    fn turn(&mut self, inbox: Vec<Message>) -> raft::Result<Vec<Message>> {
        inbox
            .into_iter()
            .try_for_each(|next| self.raft.step(next))?;
        if !self.raft.has_ready() {
            return Ok(Vec::new());
        }
        let storage = self.raft.store().clone();
        let mut ready = self.raft.ready();
        let mut sent = ready.take_messages();
        let mut committed = ready.take_committed_entries();
        storage.wl().append(ready.entries())?;
        if let Some(hard_state) = ready.hs() {
            storage.wl().set_hardstate(hard_state.clone());
        }
        sent.extend(ready.take_persisted_messages());
        let mut rest = self.raft.advance(ready);
        sent.extend(rest.take_messages());
        committed.extend(rest.take_committed_entries());
        for entry in &committed {
            self.apply(entry);
            if entry.index % 10_000 == 0 && entry.index > 20_000 {
                storage.wl().compact(entry.index - 20_000)?;
            }
        }
        self.raft.advance_apply();
        Ok(sent)
    }

    fn apply(&mut self, entry: &Entry) {
        if let Some((serial, text)) = entry.data.split_first_chunk()
            && let Ok(text) = str::from_utf8(text)
        {
            let serial = u64::from_le_bytes(*serial);
            let (value, key) = text.split_at(16);
            self.serials.insert(serial % CLIENTS, serial);
            self.values.insert(key.into(), value.into());
            self.applied += 1;
        }
    }
}

fn on_raft_rs(key: Key) -> Duration {
    let mut nodes = [1, 2, 3].map(TheirNode::new);
    let mut inboxes = [vec![], vec![], vec![]];
    nodes[0].raft.campaign().expect("a voter may campaign");
    let mut sent = 0;
    let started = Instant::now();
    while nodes[0].applied < u64::from(WRITES) {
        let leader = &mut nodes[0];
        while leader.raft.raft.state == StateRole::Leader && sent < leader.applied + CLIENTS {
            let (key, value) = content(key, sent);
            let data = [&sent.to_le_bytes()[..], value.as_bytes(), key.as_bytes()].concat();
            leader.raft.propose(vec![], data).expect("it leads");
            sent += 1;
        }
        for (index, node) in nodes.iter_mut().enumerate() {
            for message in node.turn(take(&mut inboxes[index])).expect("no fault") {
                let to = usize::try_from(message.to).expect("the id of a member");
                inboxes[to - 1].push(message);
            }
        }
    }
    started.elapsed()
}
