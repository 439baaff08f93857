//! A user's types that postcard cannot read, and a user's code that panics.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use pollster::block_on;
use quorate_machine::protocol::{Node, Protocol};
use quorate_machine::{CallId, Data, Durable, Input, Machine, NodeId, Output, boot, state, step};
use quorate_protocols::consensus::raft::{
    Application as _, Applied, Encoded, Image, Instruction, StateMachine,
};
use quorate_protocols::values::bytes::Bytes;
use quorate_runtime::journal::Journal;
use quorate_server::command::{Handle, HandleError};
use quorate_server::served::own::{self, AnyMachine};
use quorate_server::served::state::{Whole, factory};
use quorate_server::served::{self, Answer, Calls as _, FullCopy as _};
use quorate_server::settings::Settings;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::{Command, IS_CORRECTED, Numbers, cluster, execute, read, request_id, start};
use crate::members::{Members, eventually};

state! {
    /// A value with each of the attributes that need a format which describes itself.
    pub(super) struct Note {
        #[serde(default, skip_serializing_if = "Option::is_none")]
        memo: Option<String>,
        amount: Amount,
        kind: Kind,
        #[serde(flatten)]
        rest: BTreeMap<String, Json>,
    }
    #[serde(untagged)] enum Amount { Cents(u64), Text(String) }
    #[serde(tag = "kind")] enum Kind { Cash, Wire { from: std::net::Ipv4Addr } }
}

/// A `serde_json::Value` has no order of its own, so it is ordered by its text.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct Json(serde_json::Value);

impl Data for Json {}

impl Ord for Json {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        self.0.to_string().cmp(&other.0.to_string())
    }
}

impl PartialOrd for Json {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

fn note(cents: u64) -> Note {
    let from = std::net::Ipv4Addr::LOCALHOST;
    Note {
        memo: None,
        amount: Amount::Cents(cents),
        kind: Kind::Wire { from },
        rest: [("more".into(), Json(json!({"a": [null, -1, 0.5]})))].into(),
    }
}

fn with_frequent_snapshots(settings: &mut [Settings]) {
    for settings in settings {
        settings.snapshot_entries = Some(5);
    }
}

fn field(handle: &Handle<Numbers>, name: &str) -> Option<String> {
    let lines = block_on(handle.status()).lines();
    let line = lines.iter().find(|line| line.name == name)?;
    Some(line.figure.to_string())
}

/// The third member starts late, so it gets a snapshot, and has to store it in its journal.
#[test]
fn commands_and_states_of_any_shape_survive_snapshots_and_restarts() {
    let (_directory, mut settings) = cluster();
    with_frequent_snapshots(&mut settings);
    let mut handles: Vec<Handle<Numbers>> = settings[..2].iter().map(start).collect();
    for cents in 0..200 {
        execute(&handles[0], &Command::Keep(note(cents)));
    }
    handles.push(start(&settings[2]));
    eventually("a snapshot at the third member", || {
        field(&handles[2], "snapshot").is_some_and(|it| it != "0")
    });
    handles.clear();
    let handles: Vec<Handle<Numbers>> = settings.iter().map(start).collect();
    for handle in &handles {
        assert_eq!(execute(handle, &Command::Has(note(199))), 1);
    }
}

#[test]
fn what_cannot_be_read_back_is_never_stored_and_stops_nobody() {
    let (_directory, mut settings) = cluster();
    with_frequent_snapshots(&mut settings);
    let handles: Vec<Handle<Numbers>> = settings.iter().map(start).collect();
    execute(&handles[0], &Command::Put(0));
    for (command, reason) in [
        (Command::Forgetful { skipped: 1 }, "another value"),
        (Command::PanicInRead, "`read` panicked: in read"),
    ] {
        let refusal = block_on(handles[1].call(&command));
        let is_right = matches!(&refusal, Err(HandleError::Refused(why)) if why.contains(reason));
        assert!(is_right, "{refusal:?}");
    }

    execute(&handles[0], &Command::Hide(7));
    for number in 1..20 {
        execute(&handles[0], &Command::Put(number));
    }
    assert!(field(&handles[0], "snapshot_fault").is_some());
    let snapshot = field(&handles[0], "snapshot");
    drop(handles);

    // The log was kept, so the hidden field is back. Without it, snapshots are taken again.
    let handles: Vec<Handle<Numbers>> = settings.iter().map(start).collect();
    assert_eq!(read(&handles[0], &Command::Hidden), 7);
    execute(&handles[0], &Command::Hide(0));
    eventually("a snapshot", || {
        execute(&handles[0], &Command::Put(0));
        field(&handles[0], "snapshot_fault").is_none()
    });
    assert_ne!(field(&handles[0], "snapshot"), snapshot);
}

/// Follows both ways of the book's page "A command that panics".
#[test]
fn a_panic_in_apply_is_reported_and_loses_nothing() {
    let (_directory, settings) = cluster();
    let handles: Vec<Handle<Numbers>> = settings.iter().map(start).collect();
    execute(&handles[0], &Command::Put(1));
    let id = request_id(&handles[0]);
    // Whoever leads stops first. The last member has no majority left, and may never stop.
    let mut stopped = None;
    eventually("a member's end", || {
        let call = |at: usize| block_on(handles[at].call_once(id, &Command::PanicInApply)).err();
        let mut errors = (0..3).filter_map(|at| Some((at, call(at)?)));
        stopped = errors.find(|(_, error)| matches!(error, HandleError::Stopped(_)));
        stopped.is_some()
    });
    let (at, error) = stopped.unwrap();
    let reason = block_on(handles[at].stopped());
    assert!(reason.contains("panicked (in apply)"), "{reason}");
    assert_eq!(error, HandleError::Stopped(reason));
    assert_eq!(
        block_on(handles[at].call(&Command::Count)),
        Err(error.clone())
    );
    assert_eq!(block_on(handles[at].request_id()), Err(error));
    assert!(handles[at].shutdown().is_err());
    drop(handles);

    // The leader has stopped before it stored the command, but a follower has it.
    let factory = factory::<Numbers>("numbers");
    let salvaged = settings.iter().map(|settings| {
        let cluster = settings.cluster(&[factory.profile()]).unwrap();
        let local = settings.local_member(&cluster).unwrap();
        let identity = factory.identity(&cluster, local.node);
        let durable = Journal::open(&local.data, &identity).unwrap().durable;
        let machine = factory.machine(&cluster, local.node);
        machine.salvage(durable).unwrap()
    });
    let mut salvaged = salvaged.filter(|it| it.position.contains("a command panics"));
    assert_ne!(salvaged.next().unwrap().keyspace.count(), 0);

    IS_CORRECTED.store(true, Ordering::Relaxed);
    let handles: Vec<Handle<Numbers>> = settings.iter().map(start).collect();
    eventually("the reply", || {
        block_on(handles[0].call_once(id, &Command::PanicInApply)) == Ok(1)
    });
}

state! {
    /// Keeps notes, and replies with a value that is lost if the note has no cents.
    #[derive(Default)] struct Diary(Vec<Note>);
    struct Receipt { #[serde(skip)] is_lost: bool }
}

impl StateMachine for Diary {
    type Command = Note;
    type Reply = Receipt;

    fn apply(&mut self, kept: Note) -> Receipt {
        let is_lost = kept == note(0);
        self.0.push(kept);
        Receipt { is_lost }
    }
}

#[test]
fn a_reply_that_cannot_be_encoded_is_reported_and_an_export_can_be_imported() {
    let mut diary = Whole::<Diary>::default();
    let command = Encoded::command::<Diary>(&note(0)).unwrap();
    let applied = diary.execute(&Instruction::Command(command));
    assert_eq!(applied, Applied::ReplyLost);

    let mut copy = Whole::<Diary>::default();
    let parts: Vec<(Image, Bytes)> = diary.export().unwrap();
    for (image, part) in parts {
        let applied = copy.execute(&Instruction::Import(image, part));
        assert_eq!(applied, Applied::Done);
    }
    assert_eq!(copy.get(), Some(&Diary(vec![note(0)])));
}

/// Stores each note, and passes it on.
impl Protocol for Diary {
    type Call = Note;
    type Reply = Vec<Note>;
    type Message = Note;
    type Timer = ();
    type Durable = Vec<Note>;
    type Volatile = ();

    fn on_call(&self, node: &mut Node<Self>, id: CallId, note: Note) {
        node.durable.push(note.clone());
        node.broadcast(note);
        node.reply(id, node.durable.clone());
    }

    fn on_message(&self, node: &mut Node<Self>, _: NodeId, note: Note) {
        node.durable.push(note);
    }
}

/// A value as it comes back from a datagram or a journal.
fn carried<T: quorate_machine::Value>(value: &T) -> T {
    postcard::from_bytes(&postcard::to_stdvec(value).unwrap()).unwrap()
}

/// A note goes in a call to n0, in a message to n1, and through the journal of n1.
#[test]
fn a_served_protocol_may_have_types_of_any_shape() {
    let cluster = Members::prepare("cap", 2, "").cluster.clone();
    let factory = own::protocol("diary", 2..=2, Diary::default(), |it| it);
    let [n0, n1] = [0, 1].map(|id| factory.machine(&cluster, NodeId(id)));
    let call = |machine: &AnyMachine, disk, cents| {
        let state = boot(machine, disk).state;
        let text = served::Command::Call(own::to_json(&note(cents)));
        let call = machine.call(1, &mut (), &state, text).unwrap();
        let stepped = step(machine, state, Input::Call(call));
        let outputs = stepped.sealed.persist(|_| Ok::<(), ()>(())).unwrap();
        (stepped.state, outputs)
    };
    let empty = <AnyMachine as Machine>::Durable::default;
    let (_, outputs) = call(&n0, empty(), 1);
    let Output::Send { message, .. } = &outputs[0] else {
        panic!("{outputs:?}");
    };
    let received = Input::Message {
        from: NodeId(0),
        message: carried(message),
    };
    let mut disk = empty();
    let mut booted = boot(&n1, empty());
    booted.sealed.join(step(&n1, booted.state, received).sealed);
    let written = booted.sealed.persist(|changes| {
        changes.iter().for_each(|it| disk.apply(carried(it)));
        Ok::<(), ()>(())
    });
    written.unwrap();

    let (state, mut outputs) = call(&n1, disk, 2);
    let Some(Output::Event(event)) = outputs.pop() else {
        panic!("{outputs:?}");
    };
    let both = own::to_json(&vec![note(1), note(2)]);
    let answer = n1.answer(event, &mut (), &state);
    assert_eq!(answer, Answer::Value(Some(both)));
}
