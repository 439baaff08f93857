//! The sizes of messages and of the journal's changes, in the encoding that a deployed node uses.

use std::cell::Cell;
use std::rc::Rc;

use quorate_machine::encoding::{decode, encode};
use quorate_machine::{Durable as _, NodeId, NodeSet, Value, state};
use quorate_protocols::consensus::raft::server::{Call, Event, Request, Server};
use quorate_protocols::consensus::raft::{
    Application, BATCH_BYTES_MAX, Chunk, Command, CurrentMembership, Durable, Encoded, Entry,
    Fragment, Index, Instruction, KeyValues, Membership, Message, Operation, Piece, Position,
    Refusal, Reply, RequestId, Rest, StateMachine, Term, UserApplication,
};
use quorate_protocols::values::kv::{Digest, Presence, Record};
use quorate_simulation::{Answer, Simulation, ms};

/// The value of `Udp::MESSAGE_BYTES_MAX`.
const DATAGRAM_BYTES: usize = 65_000;

state! {
    #[derive(Default)] struct Notes(Vec<String>);
}

impl StateMachine for Notes {
    type Command = String;
    type Reply = usize;

    fn apply(&mut self, note: String) -> usize {
        self.0.push(note);
        self.0.len()
    }
}

fn bytes(value: &impl Value) -> usize {
    encode(value).unwrap().len()
}

fn put(number: u64, length: usize) -> Operation {
    Operation::Put {
        key: number.to_string(),
        value: "v".repeat(length),
    }
}

fn note(_: u64, length: usize) -> Instruction<Notes> {
    Instruction::Command(Encoded::command::<Notes>(&"v".repeat(length)).unwrap())
}

/// The membership with the longest encoding.
const EVERYONE: Membership = Membership {
    voters: NodeSet::first(64),
    outgoing: NodeSet::first(64),
    learners: NodeSet::first(64),
};

fn assert_entry_is_bounded<A: Application>(command: Command<A>) {
    let term = Term(u64::MAX);
    let entry = Entry { term, command };
    assert!(bytes(&entry) <= entry.bytes(), "{} bytes", bytes(&entry));
}

fn assert_operation_is_bounded<A: Application>(operation: A::Operation) {
    let request_id = RequestId {
        client: u64::MAX,
        serial: u64::MAX,
        since: u64::MAX,
    };
    assert_entry_is_bounded::<A>(Command::Apply {
        request_id,
        operation,
    });
}

/// Messages are filled by these sizes, so one that is too small lets a message outgrow its limit.
#[test]
fn no_entry_or_piece_is_longer_than_its_reported_size() {
    fn assert_piece_is_bounded<A: Application>(piece: &Piece<A>) {
        assert!(bytes(piece) <= A::piece_bytes(piece), "{}", bytes(piece));
    }
    // A text of this length has the longest header.
    let long = || "x".repeat(1 << 16);
    assert_entry_is_bounded::<KeyValues>(Command::NoOp);
    assert_entry_is_bounded::<KeyValues>(Command::Members(EVERYONE));
    let operations = [
        Operation::Get { key: long() },
        Operation::Delete { key: long() },
        Operation::Put {
            key: long(),
            value: long(),
        },
        Operation::CompareAndSwap {
            key: long(),
            expected: Some(long()),
            new: long(),
        },
        Operation::Increment {
            key: long(),
            by: i64::MIN,
        },
        Operation::Exchange {
            key: long(),
            new: long(),
            presence: Presence::Present,
        },
    ];
    let batch = Operation::Batch(operations.clone().into());
    let group = Operation::Group(operations.clone().into());
    for operation in operations.into_iter().chain([batch, group]) {
        assert_operation_is_bounded::<KeyValues>(operation);
    }
    assert_operation_is_bounded::<UserApplication<Notes>>(Instruction::Upgrade(u32::MAX));
    let mut first = Encoded::new_in(u32::MAX, &long()).unwrap();
    <UserApplication<Notes>>::default().admits(&mut first);
    let batch = Instruction::Batch(vec![first.clone(); 20]);
    for count in [0, 20] {
        assert_operation_is_bounded::<UserApplication<Notes>>(Instruction::Group {
            commands: vec![first.clone(); count].into_iter().collect(),
            term: Some(Term(u64::MAX)),
        });
    }
    assert_operation_is_bounded::<UserApplication<Notes>>(Instruction::Command(first));
    assert_operation_is_bounded::<UserApplication<Notes>>(batch);

    let record = Record {
        serial: u64::MAX,
        digest: Digest(u64::MAX),
        reply: Reply::Value(Some(long())),
        moment: u64::MAX,
    };
    assert_piece_is_bounded::<KeyValues>(&Piece::Value(long(), long()));
    for reply in [Reply::Mismatched, Reply::Value(Some("x".repeat(256)))] {
        let reply = Reply::Batch(vec![reply; 100].into());
        let record = Record { reply, ..record };
        assert_piece_is_bounded::<KeyValues>(&Piece::Session(u64::MAX, record));
    }
    assert_piece_is_bounded::<KeyValues>(&Piece::Session(u64::MAX, record));
    assert_piece_is_bounded::<UserApplication<Notes>>(&Piece::Value(
        u64::MAX,
        Fragment {
            bytes: vec![0xff; 70_000].as_slice().into(),
            ends_frame: true,
        },
    ));
}

#[test]
fn the_other_fields_of_a_message_leave_room_for_a_full_batch() {
    let term = Term(u64::MAX);
    let index = Index(u64::MAX);
    let chunk: Chunk = Chunk {
        position: Position { term, index },
        members: Some(CurrentMembership {
            index,
            membership: EVERYONE,
        }),
        forgotten: u64::MAX,
        offset: u64::MAX,
        pieces: Vec::new(),
        rest: Rest::Nothing,
        round: u64::MAX,
    };
    let header = bytes(&Message::InstallSnapshot { term, chunk });
    assert!(header + BATCH_BYTES_MAX as usize + 100 <= DATAGRAM_BYTES);
}

/// Lets a deployed member miss `count` commands, and catch up from the log or from a snapshot.
/// Every message must fit a datagram, and the member's journal must restore its disk.
fn catch_up<A: Application>(operation: fn(u64, usize) -> A::Operation, length: usize, count: u64) {
    const LAGGARD: NodeId = NodeId(2);
    for needs_snapshot in [false, true] {
        let entries = if needs_snapshot { count / 4 } else { 2 * count };
        let entries = u32::try_from(entries).unwrap();
        let mut cluster =
            Simulation::of(3, |me, all| Server::<A>::deployed(me, all, entries, None));
        cluster.crash(LAGGARD);
        let longest = Rc::new(Cell::new(0));
        let shared = Rc::clone(&longest);
        cluster.lose(move |_, _, message| {
            shared.set(shared.get().max(bytes(message)));
            false
        });
        cluster.run_for(ms(1000));
        for number in 0..count {
            cluster.submit(NodeId(0), |call_id| Call::Command {
                call_id,
                request_id: RequestId::new(u64::MAX - number, 1),
                operation: operation(number, length),
            });
        }
        cluster.run_for(ms(200));
        cluster.restart(LAGGARD);
        let events = cluster.run_for(ms(3000));

        let has_installed = events
            .iter()
            .any(|(_, event)| matches!(event, Event::Installed { .. }));
        assert_eq!(has_installed, needs_snapshot);
        let state = &cluster.members[&LAGGARD].state;
        assert!(state.volatile.raft.commit.0 > count);
        let longest = longest.get();
        assert!((20_000..=DATAGRAM_BYTES).contains(&longest), "{longest}");

        let mut restored = Durable::<A>::default();
        state.durable.clone().into_changes(&mut |change| {
            let encoded = encode(&change).unwrap();
            assert!(encoded.len() < 2 * DATAGRAM_BYTES);
            restored.apply(decode(&encoded).unwrap());
        });
        assert!(restored == state.durable);
    }
}

#[test]
fn the_batches_and_chunks_of_a_key_value_store_fit_a_datagram() {
    for (length, count) in [(0, 1000), (200, 1000), (21_000, 20), (63_900, 8)] {
        catch_up::<KeyValues>(put, length, count);
    }
}

#[test]
fn the_batches_and_chunks_of_a_state_machine_fit_a_datagram() {
    for (length, count) in [(0, 1000), (200, 1000), (21_000, 20), (63_900, 8)] {
        catch_up::<UserApplication<Notes>>(note, length, count);
    }
}

/// Its entry would never reach the followers, so no later one could be committed.
#[test]
fn a_command_that_exceeds_a_datagram_is_refused() {
    let mut cluster = Simulation::of(3, Server::new);
    let event = cluster.call_with(NodeId(0), |call_id| Call::Command {
        call_id,
        request_id: RequestId::new(1, 1),
        operation: put(0, DATAGRAM_BYTES),
    });
    let bytes_max = BATCH_BYTES_MAX;
    assert!(matches!(event, Some(Event::Refused { refusal, .. })
        if refusal == Refusal::TooLong { bytes_max }));
    let unwritten = cluster.call(NodeId(0), Request::get("0"));
    assert_eq!(unwritten, Answer::Reply(Reply::Value(None)));
}
