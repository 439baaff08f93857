//! A served machine that calls `choose`: its outcomes vary, and a replay reproduces them.

use std::collections::BTreeSet;
use std::fs::File;
use std::net::UdpSocket;
use std::time::Duration;

use quorate_machine::protocol::{Member, Node, Numbered, Protocol};
use quorate_machine::{CallId, NodeId, NodeSet, state};
use quorate_runtime::net::Transport;
use quorate_runtime::{EventLoop, Identity, Io};
use quorate_server::member::inline_disk::Inline;
use quorate_server::member::recording::format::Entry;
use quorate_server::member::recording::{Recorder, Recording, replay};
use tempfile::NamedTempFile;

use crate::blocking::NoDisk;

const ME: NodeId = NodeId(0);
/// So many that two throws are practically never equal.
const SIDES: usize = 1 << 30;

state! {
    /// Throws once at each start, and as often as a call says. Keeps all results.
    struct Dice;
}

impl Protocol for Dice {
    type Call = usize;
    type Reply = Vec<usize>;
    type Message = ();
    type Timer = ();
    type Durable = Vec<usize>;
    type Volatile = ();

    fn on_start(&self, node: &mut Node<Self>) {
        throw(node);
    }

    fn on_call(&self, node: &mut Node<Self>, id: CallId, throws: usize) {
        (0..throws).for_each(|_| throw(node));
        node.reply(id, node.durable.clone());
    }

    fn on_message(&self, _: &mut Node<Self>, _: NodeId, (): ()) {}
}

fn throw(node: &mut Node<Dice>) {
    let result = node.choose(SIDES);
    node.durable.push(result);
}

fn member() -> Member<Dice> {
    Member::new(Dice, ME, NodeSet::first(1))
}

/// Boots a node, and lets it throw in two steps of one batch, not at all in the next batch, in a
/// restart, and in a last batch. Returns the results and the recording.
fn serve(seed: u64) -> (Vec<usize>, Recording) {
    let file = NamedTempFile::new().unwrap();
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    let members = [(ME, socket.local_addr().unwrap())].into();
    let io = Io {
        transport: Transport::new(socket, &Identity::new(0, "dice", &(), ME), members).unwrap(),
        flush: Box::new(Inline::new(NoDisk)),
        recorder: Recorder::begin(file.reopen().unwrap(), String::new(), 0).unwrap(),
    };
    let mut node = EventLoop::boot(member(), ME, Vec::new(), io, seed).unwrap();
    let now = Duration::ZERO;
    node.run_batch(now, [Numbered(1, 2), Numbered(2, 1)])
        .unwrap();
    node.run_batch(now, [Numbered(3, 0)]).unwrap();
    node.restart(now).unwrap();
    node.run_batch(now, [Numbered(4, 1)]).unwrap();
    let recording = Recording::open(File::open(&file).unwrap()).unwrap();
    (node.state().durable.clone(), recording)
}

#[test]
fn outcomes_vary_between_steps_boots_and_seeds() {
    let results: BTreeSet<usize> = (0..3).flat_map(|seed| serve(seed).0).collect();
    assert_eq!(results.len(), 3 * 6);
    assert_eq!(serve(1).0, serve(1).0);
}

#[test]
fn a_replay_has_the_recorded_outcomes() {
    let (results, mut recording) = serve(7);
    let replayed = replay(&member(), &mut recording).unwrap();
    assert_eq!(replayed.state.durable, results);
    assert_eq!((replayed.steps, replayed.outputs), (4, 4));
}

#[test]
fn only_a_boot_or_a_batch_that_chooses_has_an_entry_for_it() {
    let (_, mut recording) = serve(7);
    let mut lengths = Vec::new();
    while let Some(entry) = recording.entry::<Member<Dice>, (), ()>().unwrap() {
        if let Entry::Choices(outcomes) = entry {
            lengths.push(outcomes.len());
        }
    }
    assert_eq!(lengths, [1, 3, 1, 1]);
}
