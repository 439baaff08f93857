//! Worlds, properties and seeded bugs of [`quorate_protocols::storage::replace`].
//!
//! In every world of a store, n0 of three replicas may lose its disk at any moment.

use std::collections::BTreeSet;

use quorate_checker::bounded::Bound;
use quorate_checker::check::{Check, Obligation, Protocol};
use quorate_checker::mutant::Variant;
use quorate_checker::state::{Snapshot, nobody_waits};
use quorate_checker::world::World;
use quorate_machine::{Machine, NodeId, NodeSet, Quorums, State};
use quorate_protocols::storage::cap::{self, Cap, Setting};
use quorate_protocols::storage::causal::{self, Causal};
use quorate_protocols::storage::database::{self, Database};
use quorate_protocols::storage::gossip::{self, Gossip};
use quorate_protocols::storage::rebalance::{self, Rebalance};
use quorate_protocols::storage::register::{self, Reads, Register};
use quorate_protocols::storage::store::{self, Store};
use quorate_protocols::values::merkle::keyed::Shape;
use quorate_protocols::values::ring::{Member, Rack, Ring, Token};

mod history;
mod host;
mod roster;
mod stores;

use history::History;
use host::{Call, Host, LOST, Mutant};
use roster::{ADMITTED, REJECTED, Roster};
use stores::{Convergent, DELETED, KEY, Replica, Reply};

/// Each put and get takes effect at one moment between call and return.
const LINEARIZABLE: &str = "linearizable";
/// In a recovery the disk is rebuilt, every call returns, and a new put succeeds.
const SERVES: &str = "the store serves again";
/// In a recovery all disks converge to the same values. If there is a single writer, they have its
/// last value, unless that writer has since lost its disk.
const CONVERGE: &str = "replicas converge";

/// No two nodes are ever elected in the same term.
const ONE_LEADER: &str = "one leader per term";
/// No two nodes have different changes of the ring after the same stage.
const AGREE: &str = "nodes learn the same steps";

const TREE: Shape = Shape {
    fan_bits: 1,
    bucket_max: 2,
};

type Model<M> = World<Host<M>, History>;

/// A world's name, its clients, the links that lose everything until the recovery, and its bug.
///
/// `"0:AB 12:r"` is a client that puts A and B at n0, and one that gets at n1 or n2. `-` deletes,
/// `+` lets n3 join, and a digit fires the timer with that index in the store's list. `"12"` is the
/// link between n1 and n2.
#[derive(Clone, Copy)]
struct Plan(&'static str, &'static str, &'static str, Option<Mutant>);

/// The nodes from which nothing arrives.
#[derive(Debug)]
struct Unheard(NodeSet);

impl<M: Machine> Bound<M> for Unheard {
    fn is_beyond(&self, _: &State<M>, _: &M::Timer) -> bool {
        false
    }

    fn is_lost(&self, from: NodeId, _: &M::Message) -> bool {
        self.0.contains(from)
    }
}

fn nodes(digits: &str) -> NodeSet {
    digits
        .bytes()
        .map(|digit| NodeId((digit - b'0').into()))
        .collect()
}

fn world<M: Replica>(
    plan: Plan,
    timers: &[M::Timer],
    store: &dyn Fn(NodeId, NodeSet) -> M,
    history: History,
) -> Model<M> {
    let Plan(name, clients, cuts, mutant) = plan;
    // A fourth node exists if a client uses it as a coordinator, or if it joins.
    let count = 3 + u64::from(clients.contains("3:") || clients.contains('+'));
    let host = |me: NodeId| {
        let cut = cuts.split(' ').map(nodes).filter(|link| link.contains(me));
        let store =
            Variant::correct(store(me, NodeSet::first(3))).within(Unheard(cut.flatten().collect()));
        Host {
            me,
            next: NodeId((me.0 + 1) % count),
            store,
            mutant,
        }
    };
    let mut world = World::new(name, (0..count).map(NodeId).map(host).collect(), history);
    let mut call_ids = 0..;
    for (contacts, script) in clients.split(' ').filter_map(|it| it.split_once(':')) {
        let calls =
            script
                .chars()
                .zip(&mut call_ids)
                .map(|(letter, call_id)| match letter.to_digit(10) {
                    Some(timer) => Call::Fire(timers[timer as usize].clone()),
                    None if letter == '+' => Call::Join,
                    None if letter == 'r' => Call::Get(call_id),
                    None => Call::Put(call_id, letter.into()),
                });
        world = world.client_at(nodes(contacts), calls);
    }
    world
        .crashes(NodeSet::from_iter([LOST]), 1)
        .fires_only_in_recovery(|_| true)
        .drop_obsolete(
            |_, _| true,
            move |sent, node| {
                node.durable().is_some_and(|disk| {
                    Host::<M>::ignores(mutant, disk, (sent.from, sent.to), sent.message)
                })
            },
        )
        .sometimes_without_messages("the disk is rebuilt", |state| {
            state
                .running()
                .any(|(id, it)| id == LOST && 1 < it.durable.journal && it.volatile.store.is_some())
        })
}

/// True if no two pairs have the same key.
fn is_function<K: Ord, V>(pairs: &BTreeSet<(K, V)>) -> bool {
    pairs.iter().is_sorted_by(|one, next| one.0 < next.0)
}

/// True if every node has a disk, and no call waits.
fn is_whole<M: Replica>(state: &Snapshot<'_, Host<M>, History>) -> bool {
    nobody_waits(state.clients) && state.running().all(|(_, it)| it.volatile.store.is_some())
}

/// A world of a linearizable store. A node `is_ready` if it takes calls or knows the one that does.
fn linearizable<M: Replica>(
    plan: Plan,
    timers: &[M::Timer],
    is_ready: fn(&M::Volatile) -> bool,
    store: &dyn Fn(NodeId, NodeSet) -> M,
) -> Model<M> {
    // Clients that only fire timers observe nothing: such a world is about elections.
    let world = if plan.1.contains(|it: char| it.is_alphabetic() || it == '+') {
        world(
            plan,
            timers,
            store,
            History::Calls(crate::register::History::default()),
        )
        .always_observed(
            LINEARIZABLE,
            |seen| matches!(seen.ghost, History::Calls(calls) if calls.linearizable),
        )
    } else {
        world(plan, timers, store, History::Leaders(BTreeSet::new())).always_observed(
            ONE_LEADER,
            |seen| matches!(seen.ghost, History::Leaders(all) if is_function(all)),
        )
    };
    world.recovers_with(
        SERVES,
        if plan.1.contains('+') { 300 } else { 20 },
        move |state| {
            is_whole(state)
                && state
                    .running()
                    .flat_map(|(_, it)| &it.volatile.store)
                    .all(is_ready)
        },
        |recovery| {
            let recovery = recovery
                .without_history()
                .without_calls()
                .without_messages();
            recovery.then_serves(
                NodeSet::first(3),
                Call::Put(99, "new".into()),
                |(_, reply)| *reply == Reply::Done,
            )
        },
    )
}

fn convergent<M: Convergent>(
    plan: Plan,
    timers: &[M::Timer],
    store: &dyn Fn(NodeId, NodeSet) -> M,
) -> Model<M> {
    let has_converged = |state: &Snapshot<'_, Host<M>, History>| {
        let mut values: Vec<_> = state
            .disks()
            .map(|(_, disk)| M::values(&disk.store))
            .collect();
        // A fourth node has no values, but may have hints.
        let is_delivered = values.drain(3..).all(|it| it.is_some());
        if let History::LastWrite {
            value,
            is_kept: true,
            ..
        } = state.ghost
        {
            values.push(Some(Vec::from_iter(
                (value != DELETED).then(|| value.clone()),
            )));
        }
        values.dedup();
        is_whole(state) && is_delivered && matches!(values[..], [Some(_)])
    };
    let history = History::LastWrite {
        writers: NodeSet::EMPTY,
        value: DELETED.into(),
        is_kept: true,
    };
    world(plan, timers, store, history).recovers_with(CONVERGE, 300, has_converged, |it| {
        it.without_calls().without_messages()
    })
}

fn register(plan: Plan) -> Model<Register> {
    linearizable(plan, &[], |_| true, &|me, members| Register {
        me,
        quorums: Quorums::unchecked(members, 2, 2),
        reads: Reads::Atomic,
        timeouts: register::Timeouts::DEFAULT,
    })
}

fn store(plan: Plan) -> Model<Store> {
    let is_ready = |it: &store::Volatile| {
        matches!(
            it.role,
            store::Role::Leader(_) | store::Role::Follower { leader: Some(_) }
        )
    };
    linearizable(plan, &[store::Timer::Election], is_ready, &|me, members| {
        Store {
            me,
            members,
            clients_max: 0,
            timeouts: store::Timeouts::DEFAULT,
            election_doublings_max: 0,
        }
    })
}

fn cap_cp(plan: Plan) -> Model<Cap> {
    let setting = Setting::Leader {
        claims_max: 2,
        clients_max: 1,
    };
    linearizable(plan, &[], |_| true, &|me, members| Cap {
        me,
        members,
        setting,
        timeouts: cap::Timeouts::DEFAULT,
    })
}

fn cap_ap(plan: Plan) -> Model<Cap> {
    let timers = [0, 1, 2].map(NodeId).map(cap::Timer::Spread);
    convergent(plan, &timers, &|me, members| Cap {
        me,
        members,
        setting: Setting::AP,
        timeouts: cap::Timeouts::DEFAULT,
    })
}

/// A world of gossip. The digits 0 to 2 of a script begin an exchange with that peer, and 3 begins
/// a sweep. A script must follow the order in which the node visits its peers, because only one
/// exchange timer is set at a time.
fn gossip(plan: Plan) -> Model<Gossip> {
    let exchanges = [0, 1, 2].map(NodeId).map(gossip::Timer::Gossip);
    let timers = [&exchanges[..], &[gossip::Timer::Sweep]].concat();
    convergent(plan, &timers, &|me, members| {
        Gossip::new(me, members.into())
    })
}

fn causal(plan: Plan) -> Model<Causal> {
    convergent(plan, &[], &|me, members| Causal {
        me,
        members,
        held_max: 2,
        has_inquiries: false,
        timeouts: causal::Timeouts::DEFAULT,
    })
}

fn replica(me: NodeId, members: NodeSet) -> Database {
    Database {
        me,
        placement: database::Placement::Full(members),
        nearby: members,
        conflicts: database::Conflicts::LastWriterWins,
        read_repair: database::ReadRepair::Blocking,
        hints: database::Hints::Off,
        quorum_mode: database::QuorumMode::Strict,
        anti_entropy: None,
        tombstones: database::Tombstones::Kept,
        promises: database::Promises::Kept,
        retries_max: None,
        clients_max: 0,
        limits: database::Limits::default(),
        timeouts: database::Timeouts::DEFAULT,
    }
}

/// With one put, quorum reads that repair are linearizable.
fn database(plan: Plan) -> Model<Database> {
    linearizable(plan, &[database::Timer::Retry(0)], |_| true, &replica)
}

fn transactions(plan: Plan) -> Model<Database> {
    linearizable(
        plan,
        &[database::Timer::Retry(0)],
        |_| true,
        &|me, members| Database {
            clients_max: 2,
            ..replica(me, members)
        },
    )
}

fn tombstones(plan: Plan) -> Model<Database> {
    convergent(plan, &[database::Timer::Collect], &|me, members| Database {
        anti_entropy: Some(TREE),
        tombstones: database::Tombstones::Collected,
        ..replica(me, members)
    })
}

/// The database as it is served, with hints, on a ring of `members` of the four nodes. The first
/// three have the key.
fn on_ring(me: NodeId, members: u64, anti_entropy: Option<Shape>) -> Rebalance {
    let ring = |tokens| {
        let member = |node| (node, Member::new(node, Rack(0), tokens));
        Ring::new(3, (0..members).map(NodeId).map(member)).ok()
    };
    let fits = |ring: &Ring| ring.replica_set(Token::of(KEY.as_bytes())) == NodeSet::first(3);
    Rebalance {
        log: rebalance::Log::Members,
        nodes: NodeSet::first(4),
        first: (1..256)
            .filter_map(ring)
            .find(fits)
            .expect("one in four fits"),
        write_quorum: rebalance::WriteQuorum::BothRings,
        missed_polls_max: None,
        database: Database {
            hints: database::Hints::Kept { max: 2 },
            anti_entropy,
            ..replica(me, NodeSet::first(4))
        },
        timeouts: rebalance::Timeouts::DEFAULT,
    }
}

const RING_TIMERS: &[rebalance::Timer] = &[
    rebalance::Timer::Database(database::Timer::Deliver),
    rebalance::Timer::Ballot,
];

fn ring(plan: Plan, members: u64) -> Model<Rebalance> {
    linearizable(plan, RING_TIMERS, |_| true, &|me, _| {
        on_ring(me, members, None)
    })
}

fn hints(plan: Plan, anti_entropy: Option<Shape>) -> Model<Rebalance> {
    convergent(plan, RING_TIMERS, &|me, _| on_ring(me, 4, anti_entropy))
}

fn join(plan: Plan) -> Model<Rebalance> {
    ring(plan, 3).always_of_nodes(AGREE, |nodes| {
        let disks = nodes.iter().filter_map(|node| node.durable());
        let changes = disks.flat_map(|disk| &disk.store.changes);
        is_function(&changes.collect())
    })
}

/// The replacement of a lost disk, with its worlds and seeded bugs.
#[expect(clippy::too_many_lines, reason = "a list of checks")]
pub fn protocol() -> Protocol {
    Protocol {
        name: "replace",
        summary: "a lost disk: the others notice it, fence it off and rebuild it",
        worlds: vec![
            Check::holds(49_844, 177_581, || {
                register(Plan("register", "01:A 2:r", "", None))
                    .describe("register; a put at n0 or n1, a get at n2")
            }),
            Check::holds(83_152, 278_819, || {
                register(Plan("register-anywhere", "012:Ar", "", None))
                    .describe("register; a put and then a get, at any nodes")
            }),
            Check::holds(22_500, 55_250, || {
                store(Plan("store", "1:0A 2:00Br", "12", None))
                    .describe("strong store; n1 and n2 campaign and put, and reach only n0")
            }),
            Check::holds_by_subsumption(5_352, 6_084, || {
                store(Plan("store-leader", "0:0A0r", "", None))
                    .describe("strong store; n0 leads, puts, leads again and gets")
            }),
            Check::holds(1_110, 2_018, || {
                store(Plan("store-votes", "1:00 2:00", "12", None))
                    .describe("strong store; n1 and n2 campaign twice, and reach only n0")
            }),
            Check::holds(7_669, 21_397, || {
                cap_cp(Plan("cap-cp", "1:A 2:r", "12", None))
                    .describe("CP; n1 puts, n2 gets, and both reach only n0")
            }),
            Check::holds_by_subsumption(1_105, 1_267, || {
                cap_cp(Plan("cap-cp-leader", "0:ABr", "", None))
                    .describe("CP; n0 puts twice and gets")
            }),
            Check::holds(1_171, 2_043, || {
                cap_ap(Plan("cap-ap", "0:A1B2 1:C0", "", None))
                    .describe("AP; n0 puts twice, n1 once")
            }),
            Check::holds(15_832, 56_434, || {
                gossip(Plan("gossip", "0:A1BC", "", None))
                    .describe("gossip; three puts of n0 spread by digest and by push")
            }),
            Check::holds_by_subsumption(11_483, 20_432, || {
                gossip(Plan("gossip-siblings", "0:A 1:B 2:C0", "", None))
                    .describe("gossip; all three put concurrently")
            }),
            Check::holds(9_606, 29_371, || {
                gossip(Plan("gossip-delete", "1:A2-3", "", None))
                    .describe("gossip; n1 puts and deletes")
            }),
            Check::holds(17_448, 76_111, || {
                causal(Plan("causal", "0:ABC", "", None))
                    .describe("causal store; n0 puts three times")
            }),
            Check::holds(10_410, 31_833, || {
                causal(Plan("causal-two-origins", "0:A 1:B", "", None))
                    .describe("causal store; n0 and n1 put")
            }),
            Check::holds(90_368, 397_297, || {
                database(Plan("database", "3:A 3:0 2:r", "", None))
                    .describe("database; a fourth node coordinates a put and retries, n2 gets")
            }),
            Check::holds(73_481, 237_808, || {
                transactions(Plan("transactions", "1:A 2:r 12:0", "12", None))
                    .describe("database; transactions of n1 and n2, which reach only n0")
            }),
            Check::holds(4_540, 11_477, || {
                tombstones(Plan("tombstones", "1:A-00", "", None))
                    .describe("database; n1 puts, deletes and collects the tombstone")
            }),
            Check::holds(81_036, 292_442, || {
                ring(Plan("ring", "3:A 2:r", "", None), 4)
                    .describe("ring of four with hints; n3, which is no replica, puts, and n2 gets")
            }),
            Check::holds(98_702, 317_645, || {
                hints(Plan("hints", "3:A0 1:B", "", None), Some(TREE))
                    .describe("ring of four; n3 and n1 put, and n3 delivers its hint")
            }),
            Check::holds(359, 709, || {
                hints(Plan("hints-lost", "0:A0B 3:", "", None), Some(TREE))
                    .describe("ring of four; n0 puts twice, and loses its hints")
            }),
            Check::holds(1_854, 4_217, || {
                join(Plan("ring-votes", "1:+ 2:+1", "12 03 13 23", None))
                    .describe("n1 and n2 propose different rings, and reach only n0")
            }),
            Check::holds(27_264, 65_093, || {
                join(Plan("ring-join", "1:A+r", "12 23 02", None))
                    .sometimes_without_messages("the new member has the key", |state| {
                        state
                            .disks()
                            .skip(3)
                            .any(|(_, disk)| !disk.store.database.table.cells.is_empty())
                    })
                    .describe("n1 puts, lets n3 join and gets, while n2 is cut off")
            }),
            Check::holds(79_477, 330_096, || {
                roster::world("roster-older", Roster::Correct, 0)
                    .describe("three sessions; the journal is swapped for an older copy")
            }),
            Check::holds(74_497, 307_804, || {
                roster::world("roster-new", Roster::Correct, 1)
                    .describe("three sessions; the journal is swapped for a new one")
            }),
        ],
        mutants: vec![
            Check::violates(LINEARIZABLE, 21, || {
                store(Plan(
                    "empty-disk",
                    "1:0A 2:0r",
                    "12",
                    Some(Mutant::NothingCopied),
                ))
                .describe("a member takes part with an empty disk")
            }),
            Check::violates(LINEARIZABLE, 15, || {
                register(Plan("one-copy", "2:A 1:r", "12", Some(Mutant::OneCopy)))
                    .describe("the disk is copied from one other replica")
            }),
            Check::violates(LINEARIZABLE, 18, || {
                database(Plan(
                    "unstable-quorum",
                    "3:A 3:0 2:r",
                    "23 12",
                    Some(Mutant::NoRestart),
                ))
                .describe("a coordinator keeps an acknowledgement of the lost disk")
            }),
            Check::violates(LINEARIZABLE, 14, || {
                database(Plan(
                    "one-round",
                    "3:A 2:r",
                    "23 12",
                    Some(Mutant::OneRound),
                ))
                .describe("a node is copied before the next is fenced")
            }),
            Check::violates(CONVERGE, 11, || {
                causal(Plan("held-update", "0:ABC", "02", Some(Mutant::NoRestart))).describe(
                    "an update of the lost disk waits in memory while its dot is used again",
                )
            }),
            Check::violates(CONVERGE, 9, || {
                causal(Plan(
                    "lost-journal-heard",
                    "0:AB",
                    "",
                    Some(Mutant::LostJournalHeard),
                ))
                .describe("messages of the lost journal arrive after the fence")
            }),
            Check::violates(CONVERGE, 2, || {
                causal(Plan("origin-unknown", "1:A", "", Some(Mutant::Forgets)))
                    .describe("the new disk does not know that a node has its own updates")
            }),
            Check::violates(CONVERGE, 11, || {
                cap_ap(Plan(
                    "tag-reused",
                    "0:A1B2",
                    "",
                    Some(Mutant::NothingCopied),
                ))
                .describe("anti-entropy alone is to fill an empty disk, whose clock starts again")
            }),
            Check::violates(CONVERGE, 11, || {
                gossip(Plan("dot-reused", "0:A1B", "", Some(Mutant::NothingCopied)))
                    .describe("gossip alone is to fill an empty disk, whose dots start again")
            }),
            Check::violates(SERVES, 2, || {
                register(Plan(
                    "never-repeated",
                    "1:A",
                    "",
                    Some(Mutant::NeverRepeated),
                ))
                .describe("an interrupted replacement is not run again")
            }),
            Check::violates(ONE_LEADER, 13, || {
                store(Plan(
                    "vote-forgotten",
                    "1:0 2:0",
                    "12",
                    Some(Mutant::ForgetsVote),
                ))
                .describe("the new disk may vote in the latest term")
            }),
            Check::violates(ONE_LEADER, 13, || {
                store(Plan(
                    "term-forgotten",
                    "1:0 2:0",
                    "12",
                    Some(Mutant::Forgets),
                ))
                .describe("the new disk begins in the first term")
            }),
            Check::violates(SERVES, 4, || {
                cap_cp(Plan(
                    "epoch-forgotten",
                    "2:A",
                    "12",
                    Some(Mutant::ForgetsVote),
                ))
                .describe("the new disk has versions of an epoch that it has not promised")
            }),
            Check::violates(AGREE, 22, || {
                join(Plan(
                    "ballot-forgotten",
                    "1:+ 2:+1",
                    "12 03 13 23",
                    Some(Mutant::ForgetsVote),
                ))
                .describe("the new disk has promised nothing about the next ring")
            }),
            Check::violates(AGREE, 19, || {
                join(Plan(
                    "ring-unsettled",
                    "1:+ 2:+",
                    "12 03 13 23",
                    Some(Mutant::RefusalIgnored),
                ))
                .describe("if the copies know different rings, the first is taken")
            }),
            Check::violates(CONVERGE, 4, || {
                hints(Plan("hints-alone", "3:A", "", None), None).describe(
                    "without anti-entropy, no hint repeats what the lost disk acknowledged",
                )
            }),
            Check::violates(REJECTED, 5, || {
                roster::world("number-ignored", Roster::NumberIgnored, 1)
                    .describe("only commits are compared")
            }),
            Check::violates(ADMITTED, 7, || {
                roster::world("latest-count", Roster::LatestCount, 0)
                    .describe("a report is compared with those that overtook it")
            }),
            Check::violates(REJECTED, 11, || {
                roster::world("rejection-forgotten", Roster::RejectionForgotten, 0)
                    .describe("new commits make up for lost ones")
            }),
        ],
        obligations: vec![Obligation::obsolete("ended sessions", || {
            register(Plan("", "1:A", "12", None))
        })],
    }
}
