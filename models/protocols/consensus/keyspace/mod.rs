//! The model of [`quorate_values::keyspace`], on the machines that `quorate serve` runs.
//!
//! Raft and PBFT themselves have larger worlds of their own. The worlds here begin after the first
//! election. Heartbeats, retries by timers and view changes happen only in *quiet suffixes*: from
//! every reachable state, the checker follows one fair schedule without further faults to check
//! progress. The commands themselves are tried on one replica without consensus, in `commands.rs`.
//! In both kinds of world, replies are compared with `specification.rs`.

mod agreed_time;
mod bugs;
mod clocks;
mod commands;
mod expired;
mod frozen;
mod glob;
mod history;
mod memory;
mod replica;
mod script;
mod scripts;
mod specification;

use std::time::Duration;

use quorate_checker::bounds::Bound;
use quorate_checker::calls::RETURNS;
use quorate_checker::check::{Check, Suite};
use quorate_checker::ghost::Ghost;
use quorate_checker::prefix::{N0, N1, Pattern, PrefixStep, client_calls, deliver, fire, pattern};
use quorate_checker::property::Promise;
use quorate_checker::scope::observed;
use quorate_checker::state::nobody_waits;
use quorate_checker::variant::{Modification, Variant};
use quorate_checker::world::{Draw, World, kind};
use quorate_consensus::pbft::{self, Pbft, Sizes, Watermarks};
use quorate_consensus::raft::server::{Call, Message, Server, Timer};
use quorate_consensus::raft::{self, Role};
use quorate_machine::{Input, Machine, NodeId, NodeSet, Outbox, State};
use quorate_values::kv::{Operation, RequestId};
use quorate_values::transaction::{Action, Batch, Condition, Expiry};

use crate::pbft::Symbolic;
use crate::raft::picture::of_server;
use bugs::Bug;
pub use bugs::TrustsEveryStamp;
use history::{
    DRIFT, History, LINEARIZABLE, NOT_EARLY, NOT_LATE, STAYS_EXPIRED, TICK, TIME_TO_LIVE,
};
use script::Op::{
    GetAt, GetBoth, LockAt, LoggedGetAt, SetWithDeadline, Transfer, TransferIfUnchanged, Watch,
};
use script::Script;
pub use specification::Keys as Specification;

const DURABLE: Promise = Promise {
    name: "committed entries are durable",
    meaning: "A committed entry is on the disks of a majority.",
    // This holds for the entry at each member's commit index, although leaders send entries before
    // they write them.
};

const ONE_HOLDER: Promise = Promise {
    name: "a lock has one holder",
    meaning: "Of two clients that ask for a lock at the same time, at most one gets it.",
    // This is real time, and not that of the members' clocks.
};

/// The error of a clock from which on the other members do not confirm it.
const FAR_OFF: u64 = 2 * TIME_TO_LIVE;

type Model<M> = World<Variant<M>, History>;

/// A client that makes all its calls at one node.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Client {
    node: NodeId,
    /// The amount by which the node's clock is ahead of the real time.
    clock_error: i64,
    script: Script,
}

impl Client {
    /// A client at a node whose clock shows the real time.
    const fn at(node: NodeId, script: Script) -> Self {
        Self {
            node,
            clock_error: 0,
            script,
        }
    }

    fn with_clock_error(self, clock_error: i64) -> Self {
        Self {
            clock_error,
            ..self
        }
    }
}

const WATCHING: &[Client] = &[
    Client::at(NodeId(1), &[Watch, TransferIfUnchanged]),
    Client::at(NodeId(0), &[Transfer, GetBoth]),
];

/// Takes a lock, as `SET lock 1 NX PX` does.
fn lock() -> Action {
    Action::Set {
        value: "1".into(),
        condition: Condition::Absent,
        expiry: Expiry::In(TIME_TO_LIVE),
    }
}

fn calls(
    client: u64,
    Client {
        clock_error,
        script,
        ..
    }: Client,
) -> impl Iterator<Item = pbft::Call> {
    (1..).zip(script).map(move |(serial, &op)| {
        let time = if let GetAt(time) | LoggedGetAt(time) | LockAt(time) = op {
            time
        } else {
            0
        };
        let from = ("x", Action::Increment(-1));
        let to = ("y", Action::Increment(1));
        let steps = match op {
            Transfer => vec![from, to],
            Watch => vec![("x", Action::Watch)],
            TransferIfUnchanged => vec![("x", Action::Unchanged(1)), from, to],
            SetWithDeadline => vec![(
                "x",
                Action::Set {
                    value: "1".into(),
                    condition: Condition::Always,
                    expiry: Expiry::In(TIME_TO_LIVE),
                },
            )],
            LockAt(_) => vec![("lock", lock())],
            GetBoth => vec![("x", Action::Get), ("y", Action::Get)],
            GetAt(_) | LoggedGetAt(_) => vec![("x", Action::Get)],
        };
        let steps = steps
            .into_iter()
            .map(|(key, action)| (key.into(), action))
            .collect();
        let mut batch = Batch::new(
            u64::saturating_add_signed(time, clock_error),
            [steps].into(),
        );
        batch.is_time_trusted = clock_error.unsigned_abs() < FAR_OFF;
        batch.is_logged |= matches!(op, LoggedGetAt(_));
        pbft::Call {
            call_id: time * TICK + client * 10 + serial,
            request_id: RequestId::new(client, serial),
            operation: Operation::Batch(batch),
        }
    })
}

/// A random transaction, which is the first call of a session of its own. No time passes.
fn any_call(draw: &mut Draw) -> pbft::Call {
    let scripts: [Script; 4] = [&[Transfer], &[GetBoth], &[LoggedGetAt(0)], &[LockAt(0)]];
    let client = Client::at(N0, draw.rng.any_of(&scripts));
    calls(draw.id, client).next().expect("a script of one call")
}

/// A world of these machines and clients. `call` converts a call of PBFT into a call of `M`. Once
/// faults end, all calls must return `within` the given time, even if `failures` nodes stay down.
fn world<M: Machine>(
    machines: Vec<Variant<M>>,
    clients: &[Client],
    call: fn(pbft::Call) -> M::Call,
    failures: usize,
    within: Duration,
) -> Model<M>
where
    History: Ghost<Variant<M>>,
{
    let all = NodeSet::first(machines.len());
    let (history, properties) = if clients
        .first()
        .is_some_and(|it| it.script.starts_with(&[SetWithDeadline]))
    {
        (History::timed(), &[NOT_EARLY, NOT_LATE, STAYS_EXPIRED][..])
    } else {
        (History::default(), &[LINEARIZABLE][..])
    };
    let mut world = World::new("", machines, history);
    for (id, client) in (0..).zip(clients) {
        world = world.client_at(client.node, calls(id, *client).map(call));
    }
    for &property in properties {
        world = world.always(observed(property), move |it| {
            !it.ghost.violations.of(property)
        });
    }
    if clients == WATCHING {
        world = world
            .sometimes(observed("a watching transaction commits"), |it| {
                it.ghost.has_watched(true)
            })
            .sometimes(observed("a watching transaction aborts"), |it| {
                it.ghost.has_watched(false)
            });
    }
    world.recovers_with(
        RETURNS,
        within,
        |it| nobody_waits(it.clients),
        |it| {
            it.despite_if_any(failures, all)
                .without_history()
                .without_messages()
        },
    )
}

/// A member as the server runs it, but without a flow-control window, election backoff or a commit
/// index in its journal. The worlds of Raft check those features.
fn raft_member(me: NodeId, all: NodeSet) -> Server {
    let mut server = <Server>::deployed(me, all, 100, None);
    server.raft.window_bytes_max = raft::NO_WINDOW;
    server.raft.election_doublings_max = 0;
    server.commit_interval = 0;
    server
}

/// The bounds of a member of Raft. In a cluster of three, n2 only listens and forwards, and n1 may
/// begin a second term.
#[derive(Clone, Copy, Debug)]
struct Bounds {
    me: u64,
    members: usize,
    reads: u64,
    gives_up: bool,
}

impl Bound<Server> for Bounds {
    fn describe(&self) -> String {
        let calls = if self.gives_up {
            ""
        } else {
            ", timeout of a call"
        };
        if self.members == 2 {
            return format!("no election, quorum check, heartbeat{calls} or retry takes place");
        }
        format!(
            "only n1 campaigns, for term 2, and only n0 checks its quorum, n2 gets no request for \
             a vote and only its forwarded calls arrive, and no heartbeat{calls} or retry takes \
             place"
        )
    }

    fn is_beyond(&self, state: &State<Server>, timer: &Timer) -> bool {
        match timer {
            Timer::Raft(raft::Timer::Election) => {
                state.durable.term.0 != self.me || self.members as u64 <= self.me + 1
            }
            Timer::Raft(raft::Timer::Quorum) => self.members == 2 || self.me != 0,
            Timer::GiveUp(_) => !self.gives_up,
            Timer::Write | Timer::Poll | Timer::Pause => false,
            Timer::Raft(_) | Timer::Resend(_) => true,
        }
    }

    fn is_lost(&self, from: NodeId, message: &Message) -> bool {
        let is_vote = matches!(
            message,
            Message::RequestPreVote { .. } | Message::RequestVote { .. }
        );
        from.0 == 2 && !matches!(message, Message::Forward(_)) || self.me == 2 && is_vote
    }
}

/// A forwarded read begins a round of heartbeats each time that it arrives. To keep the world
/// finite, the leader drops forwarded reads once it has begun as many rounds as the scripts have
/// reads.
impl Modification<Server> for Bounds {
    fn modify_input(
        &self,
        _: &Server,
        state: &mut State<Server>,
        input: Input<Server>,
        _: &mut Outbox<Server>,
    ) -> Option<Input<Server>> {
        let is_read = matches!(
            input,
            Input::Message {
                message: Message::Forward(Call::Read { .. }),
                ..
            }
        );
        let is_exhausted = matches!(
            &state.volatile.raft.role,
            Role::Leader(leader) if self.reads <= leader.round
        );
        (!is_read || !is_exhausted).then_some(input)
    }
}

// The messages that the steps below tell apart by their place in the log.
const ENTRIES_AFTER_1: Pattern<Message> =
    pattern!(Message::AppendEntries { previous, .. } if previous.index.0 == 1);
const APPENDED_UP_TO_2: Pattern<Message> =
    pattern!(Message::Appended { matching, .. } if matching.0 == 2);

/// The steps with which a world begins. In the first seven, n0 is elected and commits its no-op. In
/// the rest, n0 commits the first call of the first client.
const PREFIX: [PrefixStep<Message, Timer>; 10] = [
    fire(N0, pattern!(Timer::Raft(raft::Timer::Election))),
    deliver(N0, N1, pattern!(Message::RequestPreVote { .. })),
    deliver(N1, N0, pattern!(Message::PreVote { .. })),
    deliver(N0, N1, pattern!(Message::RequestVote { .. })),
    deliver(N1, N0, pattern!(Message::Vote { .. })),
    deliver(N0, N1, pattern!(Message::AppendEntries { .. })),
    deliver(N1, N0, pattern!(Message::Appended { .. })),
    client_calls(0, N0),
    deliver(N0, N1, ENTRIES_AFTER_1),
    deliver(N1, N0, APPENDED_UP_TO_2),
];

/// Converts a call of PBFT into the equivalent call of Raft.
fn raft_call(call: pbft::Call) -> Call {
    let request_id = (!call.operation.is_read()).then_some(call.request_id);
    Call::new(call.call_id, call.operation, request_id)
}

/// A world of Raft members that begins after the election of n0. If `gives_up` is set, a member may
/// give up a call at any time.
fn raft(members: usize, clients: &[Client], gives_up: bool) -> Model<Server> {
    let all = NodeSet::first(members);
    let reads = clients
        .iter()
        .flat_map(|it| it.script)
        .filter(|op| matches!(op, GetBoth | GetAt(_)))
        .count() as u64;
    let server = |me| Variant::correct(raft_member(me, all));
    let bounded = all.iter().map(|node| {
        let bounds = Bounds {
            me: node.0,
            members,
            reads,
            gives_up,
        };
        let words =
            format!("from round {reads} of its heartbeats on, a leader drops forwarded reads");
        server(node).within(bounds).bounded(&words, bounds)
    });
    // Once faults end, calls must return within two seconds. That is too short for a call to return
    // by being given up.
    let world = world(
        bounded.collect(),
        clients,
        raft_call,
        members - all.majority(),
        Duration::from_secs(2),
    )
    .picture(|node| of_server(node.durable, node.volatile));
    // These kinds of steps never change the state in a cluster of two. `deliver Vote` is not among
    // them, because a late vote, like any message, makes the leader write its log to disk.
    let elections = [
        kind!(deliver raft::Message::RequestVote),
        kind!(fire Timer::Raft, raft::Timer::Election),
        kind!(fire Timer::Raft, raft::Timer::Quorum),
    ];
    let idle = elections
        .into_iter()
        .filter(|_| members == 2)
        .chain((!gives_up).then_some(kind!(fire Timer::GiveUp)));
    idle.fold(world, World::never)
        .always(DURABLE, move |it| {
            it.running().all(|(_, node)| {
                let committed = node.durable.log.position(node.volatile.raft.commit);
                let has = |durable: &raft::Durable<_>| {
                    committed.is_some_and(|it| durable.log.contains(it))
                };
                all.majority()
                    <= it
                        .durable_states()
                        .filter(|(_, durable)| has(durable))
                        .count()
            })
        })
        .never(kind!(fire Timer::Raft, raft::Timer::Heartbeat))
        .never(kind!(fire Timer::Resend))
        .quiet_suffix_machines(all.iter().map(server).collect())
        .begins_after(
            "n1 elects n0, and the two commit its first entry",
            &PREFIX[..7],
        )
}

/// A world in which the leader may crash between sending an entry and writing it.
fn leader_crash() -> Model<Server> {
    let world = raft(3, &[Client::at(NodeId(1), &[Transfer, GetBoth])], false)
        .crashes(0..1, 1)
        .random_calls(|draw| raft_call(any_call(draw)));
    world.sometimes("a follower has an entry that its leader lost", |it| {
        let last: Vec<_> = it
            .durable_states()
            .map(|(_, durable)| durable.log.last())
            .collect();
        let is_follower =
            |node: &State<Variant<Server>>| !matches!(node.volatile.raft.role, Role::Leader(_));
        last[0] < last[1]
            && last[0].term == last[1].term
            && it.running().all(|(_, node)| is_follower(node))
    })
}

/// Seeds a bug only in the machines that run during quiet suffixes.
fn in_quiet_suffixes(world: Model<Server>, bug: Bug) -> Model<Server> {
    let buggy = |it: &Variant<Server>| Variant::buggy(it.machine().clone(), bug);
    let machines = world.machines().map(buggy).collect();
    world.quiet_suffix_machines(machines)
}

/// A world in which a key with a deadline is written at n0. The clock of n1 is ahead of the clock
/// of n0 by `error`, which may be negative.
fn expiry(error: i64) -> Model<Server> {
    let clients = if 0 < error {
        [
            Client::at(NodeId(0), &[SetWithDeadline, GetAt(10)]),
            Client::at(NodeId(1), &[LoggedGetAt(8), GetAt(9), LoggedGetAt(9)])
                .with_clock_error(error),
        ]
    } else {
        [
            Client::at(NodeId(0), &[SetWithDeadline, LoggedGetAt(11)]),
            Client::at(NodeId(1), &[GetAt(12), GetAt(13), LoggedGetAt(13)]).with_clock_error(error),
        ]
    };
    raft(2, &clients, false)
        .begins_after("n0 is elected, and commits a key with a deadline", &PREFIX)
        .sometimes(observed("the key expires"), |it| it.ghost.has_expired)
}

/// Two clients try to take a lock at once. The follower's clock shows a time before the deadline
/// that the leader's clock would give, by more than the time to live.
fn stale_stamp() -> Model<Server> {
    let behind = -FAR_OFF.cast_signed();
    let clients = [
        Client::at(NodeId(1), &[LockAt(FAR_OFF), Transfer]).with_clock_error(behind),
        Client::at(NodeId(0), &[LockAt(FAR_OFF)]),
    ];
    raft(2, &clients, false)
        .always(observed(ONE_HOLDER), |it| it.ghost.locks_granted() <= 1)
        .sometimes(observed("the lock is granted"), |it| {
            it.ghost.locks_granted() == 1
        })
}

fn pbft() -> Model<Pbft<Symbolic>> {
    let sizes = Sizes::of(2);
    let replica = |me| {
        let watermarks = Watermarks {
            interval: 8,
            window: 16,
        };
        Variant::correct(Pbft {
            batch_requests_max: 2,
            orders_max: 1,
            clients_max: 2,
            ..Pbft::new(me, sizes, watermarks, Symbolic::Checked)
        })
    };
    world(
        sizes.replicas.iter().map(replica).collect(),
        WATCHING,
        |call| call,
        0,
        Duration::from_secs(10),
    )
    .picture(crate::pbft::picture::draw)
    .timers_fire_if("no timer fires", |_, _| false)
    .never(kind!(fire pbft::Timer::Resend))
    .never(kind!(fire pbft::Timer::Retry))
    .never(kind!(fire pbft::Timer::Suspect))
}

#[expect(clippy::too_many_lines, reason = "a list of checks")]
pub fn protocol() -> Suite {
    const AHEAD: i64 = DRIFT.cast_signed();
    let watching = || raft(2, WATCHING, false);
    let failover = || raft(3, &[Client::at(NodeId(2), &[Transfer])], false);
    let impatient = || raft(2, &[Client::at(NodeId(1), &[Transfer, GetBoth])], true);
    let mut protocol = Suite {
        name: "keyspace",
        summary: "the store behind Redis's commands: transactions, watches and expiry, at any \
            member",
        worlds: vec![
            Check::holds(move || {
                watching().named("transactions").describe(
                    "two members of Raft; a client at the follower watches and transfers, one at \
                     the leader transfers and reads",
                )
            }),
            Check::holds(|| {
                pbft()
                    .named("pbft-transactions")
                    .describe("the same clients at two replicas of PBFT")
            }),
            Check::holds(move || {
                failover()
                    .named("forwarding")
                    .never(kind!(deliver raft::Message::Conflict))
                    .describe(
                        "three members, of which the third only listens; it forwards a transfer \
                         while the leader changes",
                    )
            }),
            Check::holds_by_subsumption(|| {
                leader_crash().named("leader-crash").describe(
                    "the same members; the second forwards a transfer and a read, and may become \
                     the leader; the first may crash, also between sending an entry and writing it",
                )
            })
            .for_playground(),
            Check::holds(move || {
                impatient().crashes(1..2, 1).named("giving-up").describe(
                    "two members; the follower gives up a transfer or a read at any time, and may \
                     crash",
                )
            }),
            Check::holds(|| {
                expiry(AHEAD).named("expiry-clock-ahead").describe(
                    "two members; four reads around a deadline, with the follower's clock as far \
                     ahead as allowed",
                )
            }),
            Check::holds(|| {
                expiry(-AHEAD)
                    .named("expiry-clock-behind")
                    .describe("the same with that clock as far behind")
            }),
            Check::holds(|| {
                stale_stamp().named("stale-stamp").describe(
                    "two members; a client at each takes a lock, and the follower's clock is far \
                     behind",
                )
            }),
            Check::holds(|| {
                expired::world().named("expired-keys").describe(
                    "three members; a key with a deadline is written while the leader changes or \
                     crashes, and another key after that deadline, also while a cut lasts",
                )
            }),
            Check::holds(|| {
                scripts::snapshots().named("snapshots").describe(
                    "one member that takes snapshots and may crash; six commands of one \
                           client, and a delete",
                )
            }),
        ],
        bugs: vec![
            Check::violates(LINEARIZABLE, move || {
                watching()
                    .with_bug(Bug::HalfApplied)
                    .named("half-applied")
                    .describe("only the first write of a transaction stays")
            }),
            Check::violates(LINEARIZABLE, move || {
                watching()
                    .with_bug(Bug::AppliedTwice)
                    .named("applied-twice")
                    .describe("a forwarded transaction is executed as often as it arrives")
            }),
            Check::violates(LINEARIZABLE, move || {
                watching()
                    .with_bug(Bug::WatchOutlivesWrite)
                    .named("watch-outlives-write")
                    .describe("a watched key keeps its stamp when it is written")
            }),
            Check::violates(LINEARIZABLE, move || {
                impatient()
                    .with_bug(Bug::UnknownReportedAsRefused)
                    .named("unknown-reported-as-refused")
                    .describe("a forwarded command without an answer is said to have had no effect")
            }),
            Check::violates(RETURNS, move || {
                in_quiet_suffixes(impatient(), Bug::NeverResent)
                    .named("never-resent")
                    .describe("a call is forwarded to each leader only once")
            }),
            Check::violates(DURABLE, || {
                leader_crash()
                    .with_bug(Bug::CountsUnwrittenEntry)
                    .named("counts-unwritten-entry")
                    .describe(
                        "a leader commits an entry by a follower's copy and its own, which is not \
                         on its disk yet",
                    )
            }),
            Check::violates(NOT_EARLY, || {
                expiry(AHEAD + 1).named("clock-past-the-bound").describe(
                    "no bug: a clock is further ahead than assumed, and a lock ends while its \
                     holder relies on it",
                )
            }),
            Check::violates(ONE_HOLDER, || {
                stale_stamp()
                    .with_bug(TrustsEveryStamp)
                    .named("trusts-every-stamp")
                    .describe("a time that no other clock has confirmed counts like any other")
            }),
            Check::violates(NOT_LATE, || {
                expiry(-AHEAD)
                    .with_bug(Bug::ReadsIgnoreDeadlines)
                    .named("reads-ignore-deadlines")
                    .describe("only writes make keys expire")
            }),
            Check::violates(STAYS_EXPIRED, || {
                expiry(AHEAD)
                    .with_bug(Bug::ExpiresWithoutLog)
                    .named("expires-without-log")
                    .describe(
                        "a read hides a key that has expired by its clock, without a log entry",
                    )
            }),
            Check::violates(expired::FREED, || {
                in_quiet_suffixes(expired::world(), Bug::ExpiresOnlyNamedKeys)
                    .named("expires-only-named-keys")
                    .describe("an expired key stays until a command names it")
            }),
            Check::violates(expired::FREED_UNDER_CUTS, || {
                in_quiet_suffixes(expired::world(), Bug::ExpiresOnlyNamedKeys)
                    .named("expires-only-named-keys-under-cuts")
                    .describe("the same while a cut lasts")
            }),
        ],
        soundness_checks: Vec::new(),
    };
    protocol.worlds.extend(commands::worlds());
    protocol.worlds.extend(memory::worlds());
    protocol.bugs.extend(commands::bugs());
    protocol.worlds.extend(clocks::worlds());
    protocol.bugs.extend(clocks::bugs());
    protocol.worlds.extend(frozen::worlds());
    protocol.bugs.extend(frozen::bugs());
    protocol.worlds.extend(agreed_time::worlds());
    protocol.bugs.extend(agreed_time::bugs());
    protocol.narrated(include_str!("narrations.md"))
}
