//! One random run: the network, the clocks, the clients and the crashes.

use std::collections::HashMap;
use std::io::Write;
use std::mem::take;

use raft::INVALID_ID;
use raft::prelude::*;
use serde_json::{Value, json};

use crate::disk::Disk;
use crate::node::{Event, Node};
use crate::options::{Mistake, Options};
use crate::{messages, state};

#[derive(Clone, Copy, Debug)]
enum Input {
    ElectionTimeout,
    Restart,
    Proposal,
    ChangeOfMembers,
    Compaction,
    Tick,
    FinishedWrite,
    Delivery,
}

/// Returns each input as many times as its weight.
fn weighted_inputs(options: Options) -> Vec<Input> {
    let nodes = options.nodes as usize;
    let weights = [
        (Input::ElectionTimeout, 2),
        (Input::Restart, 1),
        (Input::Proposal, 7),
        (
            Input::ChangeOfMembers,
            if options.changes_members { 2 } else { 0 },
        ),
        (Input::Compaction, 1),
        (Input::Tick, 6),
        (
            Input::FinishedWrite,
            if options.writes_later { 40 } else { 0 },
        ),
        // The number of messages grows with the cluster.
        (Input::Delivery, 33 * nodes - 17),
    ];
    weights
        .into_iter()
        .flat_map(|(input, weight)| vec![input; weight])
        .collect()
}

pub struct Cluster<'a> {
    seed: u64,
    options: Options,
    rng: fastrand::Rng,
    out: &'a mut dyn Write,
    /// The node with id 1 comes first.
    nodes: Vec<Node>,
    in_flight: Vec<Message>,
    /// For each node, the number of its last line of messages.
    seqs: HashMap<u64, u64>,
    /// For each index, the first entry that any node has applied.
    first_applied: HashMap<u64, Entry>,
    is_harmed: bool,
}

impl<'a> Cluster<'a> {
    /// Logs a run, and returns whether two nodes have applied different entries at one index.
    pub fn run(seed: u64, options: Options, out: &'a mut dyn Write) -> bool {
        let ids: Vec<u64> = (1..=options.nodes).collect();
        let start = |id: &u64| Node::start(*id, Disk::new(ids.clone()), seed, options);
        let mut cluster = Self {
            seed,
            options,
            rng: fastrand::Rng::with_seed(seed),
            out,
            nodes: ids.iter().map(start).collect(),
            in_flight: Vec::new(),
            seqs: HashMap::new(),
            first_applied: HashMap::new(),
            is_harmed: false,
        };
        let note = format!("seed {seed}");
        cluster.write(&if options.logs_state {
            json!({"nodes": ids, "note": note})
        } else {
            json!({"type": "NewRun", "note": note})
        });
        for id in ids {
            cluster.finish_step(id, Input::Restart);
        }
        let inputs = weighted_inputs(options);
        for command in 0..options.steps {
            let input = inputs[cluster.rng.usize(..inputs.len())];
            cluster.take_step(input, command);
        }
        cluster.is_harmed
    }

    /// Gives an input to a random node. If the input is a proposal, it proposes `command`.
    fn take_step(&mut self, input: Input, command: u64) {
        let id = self.rng.u64(1..=self.options.nodes);
        let node = &mut self.nodes[id as usize - 1];
        // The library drops a request that it cannot serve now, and nobody tries it again.
        match input {
            Input::ElectionTimeout => node.campaign(),
            Input::Restart => {
                if self.options.mistake == Some(Mistake::VoteNotStored) {
                    node.disk.hard_state.vote = INVALID_ID;
                }
                *node = Node::start(id, take(&mut node.disk), self.seed, self.options);
            }
            Input::Proposal => {
                let _ = node
                    .raw
                    .propose(Vec::new(), command.to_string().into_bytes());
            }
            Input::ChangeOfMembers => {
                let change = random_change(&mut self.rng, self.options.nodes);
                let _ = node.raw.propose_conf_change(Vec::new(), change);
            }
            Input::Compaction => node.compact(),
            Input::FinishedWrite => node.finish_write(),
            Input::Delivery if !self.in_flight.is_empty() => return self.deliver(),
            Input::Tick | Input::Delivery => {
                node.raw.tick();
            }
        }
        self.finish_step(id, input);
    }

    /// Picks any message in flight, so messages overtake each other. One in 20 stays in flight as
    /// a duplicate, and one in 10 is lost.
    fn deliver(&mut self) {
        let position = self.rng.usize(..self.in_flight.len());
        let message = match self.rng.u8(..20) {
            0 => self.in_flight[position].clone(),
            _ => self.in_flight.swap_remove(position),
        };
        let (from, to, kind) = (message.from, message.to, message.get_msg_type());
        let mut status = SnapshotStatus::Failure;
        if self.rng.u8(..10) != 0 {
            status = SnapshotStatus::Finish;
            self.nodes[to as usize - 1].receive(message);
            self.finish_step(to, Input::Delivery);
        }
        // A leader sends no entries to a follower until it learns what became of the snapshot.
        if kind == MessageType::MsgSnapshot {
            self.nodes[from as usize - 1]
                .raw
                .report_snapshot(to, status);
        }
    }

    /// Lets a node do the work that follows from an input, logs it, and sends its messages.
    fn finish_step(&mut self, id: u64, input: Input) {
        let node = &mut self.nodes[id as usize - 1];
        node.handle_readies();
        let events = take(&mut node.events);
        if self.options.logs_state {
            let line = state::line(node, &format!("{input:?}"), &events);
            self.write(&line);
        } else {
            for mut line in events.iter().filter_map(|event| messages::line(id, event)) {
                let seq = self.seqs.entry(id).or_default();
                *seq += 1;
                line["seq"] = json!(*seq);
                self.write(&line);
            }
        }
        for event in events {
            if let Event::Sent(message) = event {
                self.in_flight.push(message);
            } else if let Event::Applied(entry) = event {
                let first = self
                    .first_applied
                    .entry(entry.index)
                    .or_insert(entry.clone());
                self.is_harmed |= *first != entry;
            }
        }
    }

    fn write(&mut self, line: &Value) {
        writeln!(self.out, "{line}").expect("the log can be written");
    }
}

/// Makes one or two nodes voters or learners. The library changes two by way of a joint
/// configuration. Node 1 always votes, at times alone.
fn random_change(rng: &mut fastrand::Rng, nodes: u64) -> ConfChangeV2 {
    let mut change = ConfChangeV2::default();
    for _ in 0..rng.usize(1..=2) {
        let kinds = [ConfChangeType::AddNode, ConfChangeType::AddLearnerNode];
        change.changes.push(ConfChangeSingle {
            node_id: rng.u64(2..=nodes),
            change_type: kinds[rng.usize(..2)],
            ..ConfChangeSingle::default()
        });
    }
    change
}
