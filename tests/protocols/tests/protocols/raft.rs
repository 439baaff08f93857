//! Raft: the contract of every machine, and reads without log entries step by step. The submodules
//! test whole clusters of full Raft.

mod catching_up;
mod client_requests;
mod elections;
mod large_states;
mod members;
mod operator_requests;
mod sizes;
mod spool;
mod timing;

use std::convert::Infallible;
use std::time::Duration;

use proptest::collection::vec;
use proptest::prelude::*;
use quorate_checker::contract::{self, Move};
use quorate_machine::encoding::{decode, encode};
use quorate_machine::{CallId, Input, Machine, NodeId, NodeSet, Output, State, Step};
use quorate_protocols::consensus::raft::{
    Call, Chunk, Command, CurrentMembership, Durable, ELECTION_MIN_MS, Elections, Entry, Event,
    FirstEntry, Flow, Index, Leadership, MemberChange, MemberChanges, Membership, Message,
    NO_WINDOW, Operation, Piece, Position, Raft, Reads, Refusal, Reply, RequestId, Rest, Role,
    Snapshots, Term, Timeouts, Timer,
};
use quorate_protocols::values::kv::Record;

fn number() -> impl Strategy<Value = u64> {
    prop_oneof![12 => 0..4_u64, 1 => Just(u64::MAX)]
}

fn node() -> impl Strategy<Value = NodeId> {
    prop_oneof![8 => 0..4_u64, 1 => any::<u64>()].prop_map(NodeId)
}

fn position() -> impl Strategy<Value = Position> {
    (number(), number()).prop_map(|(term, index)| Position {
        term: Term(term),
        index: Index(index),
    })
}

fn operation() -> impl Strategy<Value = Operation> {
    let key = || "x".to_owned();
    prop_oneof![
        Just(Operation::Get { key: key() }),
        "[AB]".prop_map(move |value| Operation::Put { key: key(), value }),
        Just(Operation::Delete { key: key() }),
        any::<i64>().prop_map(move |by| Operation::Increment { key: key(), by }),
    ]
}

fn request_id() -> impl Strategy<Value = RequestId> {
    (0..3_u64, number(), number()).prop_map(|(client, serial, since)| RequestId {
        client,
        serial,
        since,
    })
}

fn entry() -> impl Strategy<Value = Entry> {
    let command = prop_oneof![
        Just(Command::NoOp),
        membership().prop_map(Command::Members),
        (request_id(), operation()).prop_map(|(request_id, operation)| Command::Apply {
            request_id,
            operation
        }),
    ];
    (number(), command).prop_map(|(term, command)| Entry {
        term: Term(term),
        command,
    })
}

fn nodes() -> impl Strategy<Value = NodeSet> {
    vec(0..4_u64, 0..4).prop_map(|nodes| nodes.into_iter().map(NodeId).collect())
}

fn membership() -> impl Strategy<Value = Membership> {
    (nodes(), nodes(), nodes()).prop_map(|(voters, outgoing, learners)| Membership {
        voters,
        outgoing,
        learners,
    })
}

fn record() -> impl Strategy<Value = Record> {
    (number(), operation(), number()).prop_map(|(serial, operation, moment)| Record {
        serial,
        digest: operation.digest(),
        reply: Reply::Done,
        moment,
    })
}

fn piece() -> impl Strategy<Value = Piece> {
    prop_oneof![
        ("[xy]", "[AB]").prop_map(|(key, value)| Piece::Value(key, value)),
        (0..3_u64, record()).prop_map(|(client, last)| Piece::Session(client, last)),
    ]
}

fn install() -> impl Strategy<Value = Message> {
    let current = (number(), membership()).prop_map(|(index, membership)| CurrentMembership {
        index: Index(index),
        membership,
    });
    let rest = prop_oneof![Just(Rest::More), Just(Rest::Nothing)];
    (
        (number(), position(), proptest::option::of(current)),
        ((number(), 0..3_u64), vec(piece(), 0..3), rest, number()),
    )
        .prop_map(
            |((term, position, members), ((forgotten, offset), pieces, rest, round))| {
                Message::InstallSnapshot {
                    term: Term(term),
                    chunk: Chunk {
                        position,
                        members,
                        forgotten,
                        offset,
                        pieces,
                        rest,
                        round,
                    },
                }
            },
        )
}

fn answer() -> impl Strategy<Value = Message> {
    prop_oneof![
        number().prop_map(|term| Message::PreVote { term: Term(term) }),
        number().prop_map(|term| Message::Vote { term: Term(term) }),
        number().prop_map(|term| Message::Stale { term: Term(term) }),
        number().prop_map(|term| Message::TimeoutNow { term: Term(term) }),
        (number(), position(), number(), number()).prop_map(|(term, position, offset, round)| {
            Message::Received {
                term: Term(term),
                position,
                offset,
                round,
            }
        }),
        (number(), number(), number()).prop_map(|(term, matching, round)| Message::Appended {
            term: Term(term),
            matching: Index(matching),
            round,
        }),
        (number(), number(), position(), number()).prop_map(|(term, at, hint, round)| {
            Message::Conflict {
                term: Term(term),
                at: Index(at),
                hint,
                round,
            }
        }),
    ]
}

fn message() -> impl Strategy<Value = Message> {
    prop_oneof![
        1 => (number(), position()).prop_map(|(term, last)| Message::RequestPreVote {
            term: Term(term),
            last,
        }),
        1 => (number(), position()).prop_map(|(term, last)| Message::RequestVote {
            term: Term(term),
            last,
        }),
        1 => (number(), position()).prop_map(|(term, last)| Message::RequestVoteAsTransferee {
            term: Term(term),
            last,
        }),
        2 => (number(), position(), vec(entry(), 0..3), number(), number()).prop_map(
            |(term, previous, entries, commit, round)| Message::AppendEntries {
                term: Term(term),
                previous,
                entries,
                commit: Index(commit),
                round,
            }
        ),
        2 => install(),
        3 => answer(),
    ]
}

fn change() -> impl Strategy<Value = MemberChange> {
    prop_oneof![
        node().prop_map(MemberChange::AddLearner),
        node().prop_map(MemberChange::Promote),
        node().prop_map(MemberChange::Remove),
        nodes().prop_map(MemberChange::Replace),
    ]
}

fn call() -> impl Strategy<Value = Call> {
    prop_oneof![
        (any::<u64>(), request_id(), operation()).prop_map(|(call_id, request_id, operation)| {
            Call::Command {
                call_id,
                request_id,
                operation,
            }
        }),
        any::<u64>().prop_map(|call_id| Call::Read {
            call_id,
            key: "x".into(),
        }),
        (any::<u64>(), change()).prop_map(|(call_id, change)| Call::Members { call_id, change }),
        (any::<u64>(), node()).prop_map(|(call_id, to)| Call::Transfer { call_id, to }),
    ]
}

fn any_move() -> impl Strategy<Value = Move<Raft>> {
    let timer = prop_oneof![
        Just(Timer::Election),
        any::<u8>().prop_map(Timer::LongElection),
        Just(Timer::Heartbeat),
        Just(Timer::Quorum),
        Just(Timer::Transfer),
        number().prop_map(Timer::Lease),
        (number(), number()).prop_map(|(attempt, pieces)| Timer::Spooled { attempt, pieces }),
    ];
    prop_oneof![
        3 => call().prop_map(|call| Move::Input(Input::Call(call))),
        12 => (node(), message())
            .prop_map(|(from, message)| Move::Input(Input::Message { from, message })),
        4 => timer.prop_map(|timer| Move::Input(Input::Timer(timer))),
        1 => Just(Move::Restart),
    ]
}

proptest! {
    /// A deployed node stops if it cannot read back a message that it sends.
    #[test]
    fn every_message_survives_its_encoding(message in message()) {
        prop_assert_eq!(decode(&encode(&message).unwrap()), Ok(message));
    }

    #[test]
    fn the_contract_of_every_machine_holds(
        members in 1..4_usize,
        elections in prop_oneof![Just(Elections::Direct), Just(Elections::PreVote)],
        first_entry in prop_oneof![Just(FirstEntry::NoOp), Just(FirstEntry::Client)],
        leadership in prop_oneof![
            Just(Leadership::UntilDeposed),
            Just(Leadership::CheckQuorum),
        ],
        reads in prop_oneof![
            Just(Reads::Log),
            Just(Reads::ReadIndex),
            Just(Reads::Lease { drift_ms: 30 }),
        ],
        flow in prop_oneof![
            Just(Flow::StopAndWait),
            Just(Flow::Pipelined { messages_max: 2 }),
        ],
        snapshots in prop_oneof![
            Just(Snapshots::Never),
            (1..3_u32, 0..2_u32).prop_map(|(entries, kept)| Snapshots::Every {
                entries,
                kept, kept_max: 3 * kept, pieces_max: 1,
            }),
        ],
        changes in prop_oneof![
            Just(MemberChanges::Never),
            Just(MemberChanges::OneByOne),
            Just(MemberChanges::Joint),
        ],
        moves in vec(any_move(), 0..60),
    ) {
        let machine = Raft {
            me: NodeId(0),
            members: NodeSet::first(members),
            elections,
            first_entry,
            leadership,
            reads,
            application: std::marker::PhantomData,
            pending_max: 2,
            batch_entries_max: 2,
            batch_bytes_max: 100,
window_bytes_max: NO_WINDOW,
small_snapshot_bytes: usize::MAX,
timeouts: Timeouts::DEFAULT,
election_doublings_max: 0,
            clients_max: 2,
            flow,
            snapshots,
            changes,
            spares: NodeSet::from_iter([NodeId(4)]),
        };
        contract::check(&machine, moves);
    }
}

const NONE: [u64; 0] = [];
const LEASE: Reads = Reads::Lease { drift_ms: 30 };

/// Node 0 of three.
struct Simulated {
    machine: Raft,
    state: State<Raft>,
}

/// The outputs of a step.
struct Outputs(Vec<Output<Raft>>);

impl Outputs {
    /// The answered reads.
    fn answered(&self) -> Vec<CallId> {
        let answered = self.0.iter().filter_map(|output| match output {
            Output::Event(Event::Replied { call_id, .. }) => Some(*call_id),
            Output::Event(_)
            | Output::Send { .. }
            | Output::SetTimer(_)
            | Output::CancelTimer(_) => None,
        });
        answered.collect()
    }

    /// The rounds that were begun or repeated.
    fn rounds(&self) -> Vec<u64> {
        let rounds = self.0.iter().filter_map(|output| match output {
            Output::Send {
                to: NodeId(1),
                message: Message::AppendEntries { round, .. },
            } => Some(*round),
            Output::Send { .. }
            | Output::Event(_)
            | Output::SetTimer(_)
            | Output::CancelTimer(_) => None,
        });
        rounds.collect()
    }

    fn has(&self, output: &Output<Raft>) -> bool {
        self.0.contains(output)
    }
}

impl Simulated {
    fn new(reads: Reads) -> Self {
        let machine = Raft {
            me: NodeId(0),
            members: NodeSet::first(3),
            spares: NodeSet::EMPTY,
            elections: Elections::Direct,
            first_entry: FirstEntry::NoOp,
            leadership: Leadership::UntilDeposed,
            pending_max: quorate_protocols::consensus::raft::PENDING_MAX,
            reads,
            application: std::marker::PhantomData,
            batch_entries_max: 8,
            batch_bytes_max: 1000,
            window_bytes_max: NO_WINDOW,
            small_snapshot_bytes: usize::MAX,
            timeouts: Timeouts::DEFAULT,
            election_doublings_max: 0,
            clients_max: u32::MAX,
            flow: Flow::StopAndWait,
            snapshots: Snapshots::Never,
            changes: MemberChanges::Never,
        };
        let state = quorate_machine::boot(&machine, Durable::default()).state;
        Self { machine, state }
    }

    /// The leader of the first term, whose first entry is committed.
    fn leader(reads: Reads) -> Self {
        let mut node = Self::new(reads);
        node.fire(Timer::Election);
        node.receive(Message::Vote { term: Term(1) });
        node.receive_answer(0);
        node
    }

    fn step(&mut self, input: Input<Raft>) -> Outputs {
        let Step { state, sealed } =
            quorate_machine::step(&self.machine, self.state.clone(), input);
        self.state = state;
        assert!(self.machine.holds(&self.state));
        let Ok(outputs) = sealed.persist(|_| Ok::<(), Infallible>(()));
        Outputs(outputs)
    }

    fn fire(&mut self, timer: Timer) -> Outputs {
        self.step(Input::Timer(timer))
    }

    fn receive(&mut self, message: Message) -> Outputs {
        let from = NodeId(1);
        self.step(Input::Message { from, message })
    }

    /// Node 1 answers this round.
    fn receive_answer(&mut self, round: u64) -> Outputs {
        self.receive(Message::Appended {
            term: Term(1),
            matching: Index(1),
            round,
        })
    }

    fn read(&mut self, call_id: CallId) -> Outputs {
        let key = "x".into();
        self.step(Input::Call(Call::Read { call_id, key }))
    }

    fn has_lease(&self) -> bool {
        match &self.state.volatile.role {
            Role::Leader(leader) => leader.lease.held.is_some(),
            Role::Follower { .. } | Role::PreCandidate { .. } | Role::Candidate { .. } => false,
        }
    }

    fn votes_for(&mut self, request: Message) -> bool {
        let to = NodeId(1);
        let term = Term(2);
        let message = Message::Vote { term };
        self.receive(request).has(&Output::Send { to, message })
    }
}

/// If each read began a round of its own, every answer would be to a round that is over.
#[test]
fn later_reads_do_not_delay_those_that_wait() {
    let mut node = Simulated::leader(Reads::ReadIndex);
    assert_eq!(node.read(7).rounds(), [1]);
    assert_eq!(node.read(8).rounds(), NONE);
    assert_eq!(node.read(9).rounds(), NONE);
    let outputs = node.receive_answer(1);
    assert_eq!(outputs.answered(), [7]);
    assert_eq!(
        outputs.rounds(),
        [2],
        "the next round is for all later reads"
    );
    assert_eq!(node.read(10).rounds(), NONE);
    assert_eq!(
        node.receive_answer(1).answered(),
        NONE,
        "that round is over"
    );
    assert_eq!(node.receive_answer(2).answered(), [8, 9]);
    assert_eq!(node.receive_answer(3).answered(), [10]);
    assert_eq!(node.read(11).rounds(), [4]);
}

#[test]
fn a_read_needs_no_further_write_however_much_of_the_log_is_compacted() {
    for kept in 0..3 {
        let mut node = Simulated::new(Reads::ReadIndex);
        node.machine.snapshots = Snapshots::Every {
            entries: 1,
            kept,
            kept_max: kept,
            pieces_max: 1,
        };
        node.fire(Timer::Election);
        node.receive(Message::Vote { term: Term(1) });
        node.receive_answer(0);
        assert_eq!(node.state.durable.log.base().index == Index(1), kept == 0);
        node.read(7);
        assert_eq!(node.receive_answer(1).answered(), [7], "{kept} kept");
    }
}

/// The entries may come from a new leader that has not compacted them.
#[test]
fn a_part_of_a_snapshot_is_freed_once_its_last_entry_is_committed() {
    let mut node = Simulated::new(Reads::ReadIndex);
    let term = Term(1);
    let index = Index(1);
    let chunk = Chunk {
        position: Position { term, index },
        members: None,
        forgotten: 0,
        offset: 0,
        pieces: vec![Piece::Value("x".into(), "1".into())],
        rest: Rest::More,
        round: 0,
    };
    node.receive(Message::InstallSnapshot { term, chunk });
    assert!(node.state.volatile.receiving.is_some());
    let command = Command::NoOp;
    node.receive(Message::AppendEntries {
        term: Term(2),
        previous: Position::default(),
        entries: vec![Entry { term, command }],
        commit: index,
        round: 0,
    });
    assert_eq!(node.state.volatile.receiving, None);
}

#[test]
fn a_read_is_refused_if_reads_are_off() {
    let refusal = Refusal::NoReads;
    let refused = Output::Event(Event::Refused {
        call_id: 7,
        refusal,
    });
    assert!(Simulated::leader(Reads::Log).read(7).has(&refused));
}

#[test]
fn a_leader_without_answers_keeps_only_as_many_calls_as_it_may() {
    let mut node = Simulated::leader(Reads::ReadIndex);
    node.machine.pending_max = 2;
    let refusal = Refusal::Busy;
    let busy = |call_id| Output::Event(Event::Refused { call_id, refusal });
    for serial in 1..=3 {
        let command = Call::Command {
            call_id: serial,
            request_id: RequestId::new(0, serial),
            operation: Operation::Delete { key: "x".into() },
        };
        assert_eq!(
            node.step(Input::Call(command)).has(&busy(serial)),
            serial == 3
        );
        assert_eq!(node.read(10 + serial).has(&busy(10 + serial)), serial == 3);
    }
}

#[test]
fn a_leader_with_a_lease_reads_without_a_round() {
    let mut node = Simulated::leader(LEASE);
    let outputs = node.read(7);
    assert_eq!((outputs.answered(), outputs.rounds()), (vec![], vec![1]));
    assert_eq!(node.receive_answer(1).answered(), [7]);
    assert!(node.has_lease());
    let outputs = node.read(8);
    assert_eq!((outputs.answered(), outputs.rounds()), (vec![8], vec![]));
    node.fire(Timer::Lease(1));
    assert!(!node.has_lease());
    let outputs = node.read(9);
    assert_eq!((outputs.answered(), outputs.rounds()), (vec![], vec![2]));
}

#[test]
fn a_heartbeat_renews_the_lease_before_it_ends() {
    let mut node = Simulated::leader(LEASE);
    let outputs = node.fire(Timer::Heartbeat);
    assert!(outputs.has(&Output::SetTimer(Timer::Lease(1))));
    assert!(!node.has_lease());
    node.receive_answer(1);
    assert!(node.has_lease());
    assert_eq!(node.fire(Timer::Heartbeat).rounds(), [2]);
    let outputs = node.fire(Timer::Heartbeat);
    assert_eq!(
        outputs.rounds(),
        [2],
        "a round in progress counts from its start"
    );
    assert!(!outputs.has(&Output::SetTimer(Timer::Lease(2))));
    let outputs = node.receive_answer(2);
    assert!(outputs.has(&Output::CancelTimer(Timer::Lease(1))));
    node.fire(Timer::Lease(1));
    assert!(node.has_lease());
    node.fire(Timer::Lease(2));
    assert!(!node.has_lease());
    assert_eq!(node.receive_answer(2).answered(), NONE);
    assert!(!node.has_lease(), "a late answer brings no lease");
}

#[test]
fn a_leader_that_transfers_its_leadership_has_no_more_leases() {
    let mut node = Simulated::leader(LEASE);
    node.fire(Timer::Heartbeat);
    node.receive_answer(1);
    let to = NodeId(1);
    let outputs = node.step(Input::Call(Call::Transfer { call_id: 1, to }));
    let message = Message::TimeoutNow { term: Term(1) };
    assert!(outputs.has(&Output::Send { to, message }));
    assert!(!node.has_lease());
    node.fire(Timer::Transfer);
    node.fire(Timer::Heartbeat);
    node.receive_answer(1);
    assert!(!node.has_lease());
    assert_eq!(node.read(8).answered(), NONE);
    assert_eq!(node.receive_answer(2).answered(), [8], "after a round");
    assert!(!node.has_lease());
}

#[test]
fn a_round_that_began_before_a_transfer_brings_no_lease() {
    let mut node = Simulated::leader(LEASE);
    node.fire(Timer::Heartbeat);
    let to = NodeId(1);
    node.step(Input::Call(Call::Transfer { call_id: 1, to }));
    node.receive_answer(1);
    assert_eq!(node.read(8).answered(), NONE);
}

#[test]
fn with_leases_a_follower_votes_only_for_a_transferee_until_its_election_timer_fires() {
    let term = Term(2);
    let last = Position::default();
    let request = || Message::RequestVote { term, last };
    let mut node = Simulated::new(LEASE);
    assert!(!node.votes_for(request()), "it may have promised that");
    node.fire(Timer::Election);
    assert!(node.votes_for(request()));
    let mut node = Simulated::new(LEASE);
    assert!(node.votes_for(Message::RequestVoteAsTransferee { term, last }));
    let mut node = Simulated::new(Reads::ReadIndex);
    assert!(node.votes_for(request()));
}

/// The answer to a heartbeat may have given the leader a lease.
#[test]
fn with_leases_a_follower_does_not_vote_just_after_a_heartbeat() {
    let mut node = Simulated::new(LEASE);
    node.fire(Timer::Election);
    let last = Position::default();
    node.receive(Message::AppendEntries {
        term: Term(1),
        previous: last,
        entries: Vec::new(),
        commit: Index(0),
        round: 1,
    });
    let term = Term(2);
    assert!(!node.votes_for(Message::RequestVote { term, last }));
}

#[test]
fn a_transferee_gets_votes_without_waiting_for_a_timeout() {
    for reads in [Reads::Log, Reads::ReadIndex, LEASE] {
        let outputs = Simulated::new(reads).receive(Message::TimeoutNow { term: Term(1) });
        let mut voter = Simulated::new(reads);
        let wins = |output| match output {
            Output::Send { message, .. } => voter.votes_for(message),
            Output::Event(_) | Output::SetTimer(_) | Output::CancelTimer(_) => false,
        };
        assert!(outputs.0.into_iter().any(wins), "{reads:?}");
    }
}

#[test]
fn a_lease_is_shorter_than_the_shortest_timeout_by_the_drift() {
    let node = Simulated::new(LEASE);
    let election = node.machine.delay(&Timer::Election);
    let lease = node.machine.delay(&Timer::Lease(1));
    let shortest = Duration::from_millis(ELECTION_MIN_MS.into());
    assert_eq!(election.start, shortest);
    assert!(lease.start < lease.end);
    assert_eq!(lease.end + Duration::from_millis(30), shortest);
}

#[test]
fn a_snapshot_at_the_last_index_is_ignored() {
    let chunk = Chunk {
        position: Position {
            index: Index(u64::MAX),
            term: Term(1),
        },
        members: None,
        forgotten: 0,
        offset: 0,
        pieces: Vec::new(),
        rest: Rest::Nothing,
        round: 0,
    };
    let message = Message::InstallSnapshot {
        term: Term(1),
        chunk,
    };
    let input = Input::Message {
        from: NodeId(1),
        message,
    };
    assert_eq!(
        crate::harness::outputs_of(&Simulated::new(Reads::Log).machine, [input]),
        []
    );
}
