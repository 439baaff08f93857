//! Worlds, properties and seeded bugs of [`quorate_storage::replace`].
//!
//! In every world of a store, n0 of three replicas may lose its disk at any moment.
//!
//! The other nodes then *fence* off the lost disk, and n0 rebuilds its disk from copies of theirs.
//! A disk is identified by the number of its *journal* (write-ahead log).

use std::collections::BTreeSet;

use quorate_checker::bounds::Bound;
use quorate_checker::check::{Check, SoundnessCheck, Suite};
use quorate_checker::property::Promise;
use quorate_checker::scope::{observed, of_nodes};
use quorate_checker::state::{Snapshot, nobody_waits};
use quorate_checker::variant::Variant;
use quorate_checker::world::World;
use quorate_machine::{Machine, NodeId, NodeSet, Quorums, State};
use quorate_storage::causal::Causal;
use quorate_storage::database::{self, Database};
use quorate_storage::gossip::{self, Gossip};
use quorate_storage::rebalance::{self, Rebalance};
use quorate_storage::register::{self, Reads, Register};
use quorate_values::merkle::keyed::Shape;
use quorate_values::ring::{Member, Rack, Ring, Token};

mod history;
mod host;
mod picture;
mod roster;
mod script;
mod stores;

use history::History;
use host::{Bug, Call, Host, LOST};
use roster::{ADMITTED, REJECTED, Roster};
use script::Op::{Delete, FireTimer, Get, Join, Put};
use script::{Op, Script};
use stores::{Convergent, DELETED, KEY, Replica, Reply};

const LINEARIZABLE: Promise = Promise {
    name: "linearizable",
    meaning: "Each put and get takes effect at one moment between call and return.",
};
const SERVES: Promise = Promise {
    name: "the store serves again",
    meaning: "Once faults end, the disk is rebuilt, every call returns, and a new put succeeds.",
};
const CONVERGE: Promise = Promise {
    name: "replicas converge",
    meaning: "Once faults end, all disks converge to the same values.",
    // If there is a single writer, they have its last value, unless that writer has since lost its
    // disk.
};

const AGREE: Promise = Promise {
    name: "nodes learn the same steps",
    meaning: "No two nodes record different changes of the ring at the same point in its \
        history.",
};

const TREE: Shape = Shape {
    fan_bits: 1,
    bucket_max: 2,
};

type Model<M> = World<Host<M>, History>;

/// The parts of a world that do not depend on the store.
#[derive(Default)]
struct Plan {
    name: &'static str,
    clients: Vec<Client>,
    /// The links that lose every message until faults end, each as the set of its two ends.
    cuts: Vec<NodeSet>,
    bug: Option<Bug>,
}

#[derive(Clone, Copy)]
struct Client {
    /// The nodes among which the client chooses for each call.
    contacts: NodeSet,
    script: Script,
}

impl Plan {
    fn new(name: &'static str) -> Self {
        Self {
            name,
            ..Self::default()
        }
    }

    fn client_at(mut self, contacts: &[u64], script: Script) -> Self {
        let contacts = nodes(contacts);
        self.clients.push(Client { contacts, script });
        self
    }

    fn cut(mut self, one: u64, other: u64) -> Self {
        self.cuts.push(nodes(&[one, other]));
        self
    }

    fn with_bug(mut self, bug: Bug) -> Self {
        self.bug = Some(bug);
        self
    }

    /// The operations of all clients.
    fn ops(&self) -> impl Iterator<Item = Op> {
        self.clients
            .iter()
            .flat_map(|client| client.script)
            .copied()
    }
}

/// A bound under which the links of [`Plan::cuts`] lose every message.
#[derive(Debug)]
struct CutLinks {
    me: NodeId,
    links: Vec<NodeSet>,
}

impl<M: Machine> Bound<M> for CutLinks {
    fn describe(&self) -> String {
        let links: Vec<String> = self.links.iter().map(NodeSet::to_string).collect();
        let links = links.join(", ");
        format!("the store's messages are lost between the nodes of each pair: {links}")
    }

    fn is_beyond(&self, _: &State<M>, _: &M::Timer) -> bool {
        false
    }

    fn is_lost(&self, from: NodeId, _: &M::Message) -> bool {
        self.links.contains(&NodeSet::from_iter([self.me, from]))
    }
}

fn nodes(ids: &[u64]) -> NodeSet {
    ids.iter().copied().map(NodeId).collect()
}

fn world<M: Replica>(
    plan: Plan,
    timers: &[M::Timer],
    store: &dyn Fn(NodeId, NodeSet) -> M,
    history: History,
) -> Model<M> {
    let Plan { name, bug, .. } = plan;
    // A fourth node exists if a client uses it as a coordinator, or if it joins.
    let is_contacted = plan
        .clients
        .iter()
        .any(|it| it.contacts.contains(NodeId(3)));
    let count = 3 + u64::from(is_contacted || plan.ops().any(|op| op == Join));
    let host = |me: NodeId, bug| {
        let mut store = Variant::correct(store(me, NodeSet::first(3)));
        if !plan.cuts.is_empty() {
            let links = plan.cuts.clone();
            store = store.within(CutLinks { me, links });
        }
        Host {
            me,
            next: NodeId((me.0 + 1) % count),
            store,
            bug,
        }
    };
    let hosts = |bug| (0..count).map(|me| host(NodeId(me), bug)).collect();
    let mut world = World::new(name, hosts(bug), history.clone()).picture(picture::draw);
    if bug.is_some() {
        world = world.compared_with(World::new(name, hosts(None), history));
    }
    let mut call_ids = 0..;
    for client in &plan.clients {
        let ops = client.script.iter().zip(&mut call_ids);
        let calls = ops.map(|(op, call_id)| match *op {
            FireTimer(index) => Call::Fire(timers[index].clone()),
            Join => Call::Join,
            Get => Call::Get { call_id },
            Put(value) => Call::Put {
                call_id,
                value: value.into(),
            },
            Delete => Call::Put {
                call_id,
                value: DELETED.into(),
            },
        });
        world = world.client_at(client.contacts, calls);
    }
    world
        .crashes(NodeSet::from_iter([LOST]), 1)
        .bounded_by("the crash destroys the disk of n0, and the replacement begins at the restart")
        .fires_only_in_quiet_suffix("all timers that no client's script fires", |_| true)
        .drop_obsolete(
            |_, _| true,
            move |sent, node| {
                node.durable().is_some_and(|durable| {
                    Host::<M>::ignores(bug, durable, (sent.from, sent.to), sent.message)
                })
            },
        )
        .sometimes("the disk is rebuilt", |state| {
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

/// A world of a linearizable store. `timers` are the timers that a script can fire, by their index.
fn linearizable<M: Replica>(
    plan: Plan,
    timers: &[M::Timer],
    store: &dyn Fn(NodeId, NodeSet) -> M,
) -> Model<M> {
    let has_join = plan.ops().any(|op| op == Join);
    let history = History::Calls(crate::register::History::default());
    world(plan, timers, store, history)
        .always(
            observed(LINEARIZABLE),
            |seen| matches!(seen.ghost, History::Calls(calls) if calls.linearizable),
        )
        .recovers_with(
            SERVES,
            if has_join { 300 } else { 20 },
            is_whole,
            |suffix| {
                let suffix = suffix.without_history().without_calls().without_messages();
                suffix.then_serves(
                    NodeSet::first(3),
                    Call::Put {
                        call_id: 99,
                        value: "new".into(),
                    },
                    |answer| answer.reply == Reply::Done,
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
            .durable_states()
            .map(|(_, durable)| M::values(&durable.store))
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
    linearizable(plan, &[], &|me, members| Register {
        me,
        quorums: Quorums::unchecked(members, 2, 2),
        reads: Reads::Atomic,
        timeouts: register::Timeouts::DEFAULT,
    })
    .random_calls(|draw| {
        let call_id = draw.id;
        let value = call_id.to_string();
        draw.rng
            .any_of(&[Call::Put { call_id, value }, Call::Get { call_id }])
    })
    .outside_specification("a disk is lost, and rebuilt from the other disks")
}

/// A world of gossip. In a script, `FireTimer(0)` to `FireTimer(2)` begin an exchange with that
/// peer, and `FireTimer(3)` begins a sweep of tombstones. A script must follow the order in which
/// the node visits its peers, because only one exchange timer is set at a time.
fn gossip(plan: Plan) -> Model<Gossip> {
    let exchanges = [0, 1, 2].map(NodeId).map(gossip::Timer::Gossip);
    let timers = [&exchanges[..], &[gossip::Timer::Sweep]].concat();
    convergent(plan, &timers, &|me, members| {
        Gossip::new(me, members.into())
    })
}

fn causal(plan: Plan) -> Model<Causal> {
    convergent(plan, &[], &|me, members| Causal {
        held_max: 2,
        has_inquiries: false,
        ..Causal::new(me, members)
    })
}

fn replica(me: NodeId, members: NodeSet) -> Database {
    Database {
        me,
        placement: database::Placement::Full(members),
        conflicts: database::Conflicts::LastWriterWins,
        read_repair: database::ReadRepair::Blocking,
        hints: database::Hints::Off,
        quorum_mode: database::QuorumMode::Strict,
        anti_entropy: None,
        tombstones: database::Tombstones::Kept,
        promises: database::Promises::Kept,
        turns: database::Turns::Off,
        retries_max: None,
        clients_max: 0,
        limits: database::Limits::default(),
        timeouts: database::Timeouts::DEFAULT,
    }
}

/// A world of the database's plain reads and writes. They are not linearizable in general, but they
/// are with a single put and with quorum reads that repair.
fn database(plan: Plan) -> Model<Database> {
    linearizable(plan, &[database::Timer::Retry(0)], &replica)
}

fn transactions(plan: Plan) -> Model<Database> {
    linearizable(plan, &[database::Timer::Retry(0)], &|me, members| {
        Database {
            conflicts: database::Conflicts::Agreement,
            ..replica(me, members)
        }
    })
}

fn tombstones(plan: Plan) -> Model<Database> {
    convergent(plan, &[database::Timer::Collect], &|me, members| Database {
        anti_entropy: Some(TREE),
        tombstones: database::Tombstones::Collected,
        ..replica(me, members)
    })
}

/// Node `me` of the database on a hash ring, with hints, as `quorate serve` runs it. There are four
/// nodes, and `members` of them are in the ring. The ring is chosen so that the first three nodes
/// replicate the key.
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
        racks: vec![NodeSet::first(4)],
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
    linearizable(plan, RING_TIMERS, &|me, _| on_ring(me, members, None))
}

fn hints(plan: Plan, anti_entropy: Option<Shape>) -> Model<Rebalance> {
    convergent(plan, RING_TIMERS, &|me, _| on_ring(me, 4, anti_entropy))
}

fn join(plan: Plan) -> Model<Rebalance> {
    ring(plan, 3).always(of_nodes(AGREE), |nodes| {
        let disks = nodes.iter().filter_map(|node| node.durable());
        let changes = disks.flat_map(|durable| &durable.store.changes);
        is_function(&changes.collect())
    })
}

/// The replacement of a lost disk, with its worlds and seeded bugs.
#[expect(clippy::too_many_lines, reason = "a list of checks")]
pub fn protocol() -> Suite {
    Suite {
        name: "replace",
        summary: "a lost disk: the others notice it, fence it off and rebuild it",
        worlds: vec![
            Check::holds(|| {
                let plan = Plan::new("register")
                    .client_at(&[0, 1], &[Put("A")])
                    .client_at(&[2], &[Get]);
                register(plan).describe("register; a put at n0 or n1, a get at n2")
            }),
            Check::holds(|| {
                let plan = Plan::new("register-anywhere").client_at(&[0, 1, 2], &[Put("A"), Get]);
                register(plan).describe("register; a put and then a get, at any nodes")
            }),
            Check::holds(|| {
                let plan = Plan::new("register-cut")
                    .client_at(&[1], &[Put("A")])
                    .client_at(&[2], &[Get])
                    .cut(1, 2);
                register(plan).describe("register; n1 puts, n2 gets, and both reach only n0")
            }),
            Check::holds_by_subsumption(|| {
                let plan = Plan::new("register-twice").client_at(&[0], &[Put("A"), Put("B"), Get]);
                register(plan).describe("register; n0 puts twice and gets")
            }),
            Check::holds(|| {
                let plan = Plan::new("gossip")
                    .client_at(&[0], &[Put("A"), FireTimer(1), Put("B"), Put("C")]);
                gossip(plan).describe("gossip; three puts of n0 spread by digest and by push")
            }),
            Check::holds_by_subsumption(|| {
                let plan = Plan::new("gossip-two-writers")
                    .client_at(&[0], &[Put("A"), FireTimer(1), Put("B")])
                    .client_at(&[1], &[Put("C")]);
                gossip(plan).describe("gossip; n0 puts twice, n1 once")
            }),
            Check::holds_by_subsumption(|| {
                let plan = Plan::new("gossip-siblings")
                    .client_at(&[0], &[Put("A")])
                    .client_at(&[1], &[Put("B")])
                    .client_at(&[2], &[Put("C"), FireTimer(0)]);
                gossip(plan).describe("gossip; all three put concurrently")
            }),
            Check::holds(|| {
                let plan = Plan::new("gossip-delete")
                    .client_at(&[1], &[Put("A"), FireTimer(2), Delete, FireTimer(3)]);
                gossip(plan).describe("gossip; n1 puts and deletes")
            }),
            Check::holds(|| {
                let plan = Plan::new("causal").client_at(&[0], &[Put("A"), Put("B"), Put("C")]);
                causal(plan).describe("causal store; n0 puts three times")
            }),
            Check::holds(|| {
                let plan = Plan::new("causal-two-origins")
                    .client_at(&[0], &[Put("A")])
                    .client_at(&[1], &[Put("B")]);
                causal(plan).describe("causal store; n0 and n1 put")
            }),
            Check::holds(|| {
                let plan = Plan::new("database")
                    .client_at(&[3], &[Put("A")])
                    .client_at(&[3], &[FireTimer(0)])
                    .client_at(&[2], &[Get]);
                database(plan)
                    .describe("database; a fourth node coordinates a put and retries, n2 gets")
            }),
            Check::holds(|| {
                let plan = Plan::new("transactions")
                    .client_at(&[1], &[Put("A")])
                    .client_at(&[2], &[Get])
                    .client_at(&[1, 2], &[FireTimer(0)])
                    .cut(1, 2);
                transactions(plan)
                    .describe("database; transactions of n1 and n2, which reach only n0")
            }),
            Check::holds(|| {
                let plan = Plan::new("tombstones")
                    .client_at(&[1], &[Put("A"), Delete, FireTimer(0), FireTimer(0)]);
                tombstones(plan).describe("database; n1 puts, deletes and collects the tombstone")
            }),
            Check::holds(|| {
                let plan = Plan::new("ring")
                    .client_at(&[3], &[Put("A")])
                    .client_at(&[2], &[Get]);
                ring(plan, 4)
                    .describe("ring of four with hints; n3, which is no replica, puts, and n2 gets")
            }),
            Check::holds(|| {
                let plan = Plan::new("hints")
                    .client_at(&[3], &[Put("A"), FireTimer(0)])
                    .client_at(&[1], &[Put("B")]);
                hints(plan, Some(TREE))
                    .describe("ring of four; n3 and n1 put, and n3 delivers its hint")
            }),
            Check::holds(|| {
                let plan = Plan::new("hints-lost")
                    .client_at(&[0], &[Put("A"), FireTimer(0), Put("B")])
                    .client_at(&[3], &[]);
                hints(plan, Some(TREE)).describe("ring of four; n0 puts twice, and loses its hints")
            }),
            Check::holds(|| {
                let plan = Plan::new("ring-votes")
                    .client_at(&[1], &[Join])
                    .client_at(&[2], &[Join, FireTimer(1)])
                    .cut(1, 2)
                    .cut(0, 3)
                    .cut(1, 3)
                    .cut(2, 3);
                join(plan).describe("n1 and n2 propose different rings, and reach only n0")
            }),
            Check::holds(|| {
                let plan = Plan::new("ring-join")
                    .client_at(&[1], &[Put("A"), Join, Get])
                    .cut(1, 2)
                    .cut(2, 3)
                    .cut(0, 2);
                join(plan)
                    .sometimes("the new member has the key", |state| {
                        state
                            .durable_states()
                            .skip(3)
                            .any(|(_, durable)| !durable.store.database.table.cells.is_empty())
                    })
                    .describe("n1 puts, lets n3 join and gets, while n2 is cut off")
            }),
            Check::holds(|| {
                roster::world("roster-older", Roster::Correct, 0)
                    .describe("three sessions; the journal is swapped for an older copy")
            }),
            Check::holds(|| {
                roster::world("roster-new", Roster::Correct, 1)
                    .describe("three sessions; the journal is swapped for a new one")
            }),
        ],
        bugs: vec![
            Check::violates(LINEARIZABLE, || {
                let plan = Plan::new("empty-disk")
                    .client_at(&[1], &[Put("A")])
                    .client_at(&[2], &[Get])
                    .cut(1, 2)
                    .with_bug(Bug::NothingCopied);
                register(plan).describe("a member takes part with an empty disk")
            }),
            Check::violates(LINEARIZABLE, || {
                let plan = Plan::new("one-copy")
                    .client_at(&[2], &[Put("A")])
                    .client_at(&[1], &[Get])
                    .cut(1, 2)
                    .with_bug(Bug::OneCopy);
                register(plan).describe("the disk is copied from one other replica")
            }),
            Check::violates(LINEARIZABLE, || {
                let plan = Plan::new("unstable-quorum")
                    .client_at(&[3], &[Put("A")])
                    .client_at(&[3], &[FireTimer(0)])
                    .client_at(&[2], &[Get])
                    .cut(2, 3)
                    .cut(1, 2)
                    .with_bug(Bug::NoRestart);
                database(plan).describe(
                    "a fence restarts no node, so the lost disk's acknowledgement still counts",
                )
            }),
            Check::violates(LINEARIZABLE, || {
                let plan = Plan::new("one-round")
                    .client_at(&[3], &[Put("A")])
                    .client_at(&[2], &[Get])
                    .cut(2, 3)
                    .cut(1, 2)
                    .with_bug(Bug::OneRound);
                database(plan).describe("a node is copied before the next is fenced")
            }),
            Check::violates(CONVERGE, || {
                let plan = Plan::new("held-update")
                    .client_at(&[0], &[Put("A"), Put("B"), Put("C")])
                    .cut(0, 2)
                    .with_bug(Bug::NoRestart);
                causal(plan).describe(
                    "a fence restarts no node, so a held update outlasts the reuse of its dot",
                )
            }),
            Check::violates(CONVERGE, || {
                let plan = Plan::new("lost-journal-heard")
                    .client_at(&[0], &[Put("A"), Put("B")])
                    .with_bug(Bug::LostJournalHeard);
                causal(plan).describe("messages of the lost journal arrive after the fence")
            }),
            Check::violates(CONVERGE, || {
                let plan = Plan::new("origin-unknown")
                    .client_at(&[1], &[Put("A")])
                    .with_bug(Bug::Forgets);
                causal(plan).describe("the new disk does not know that a node has its own updates")
            }),
            Check::violates(CONVERGE, || {
                let plan = Plan::new("dot-reused")
                    .client_at(&[0], &[Put("A"), FireTimer(1), Put("B")])
                    .with_bug(Bug::NothingCopied);
                gossip(plan)
                    .describe("gossip alone is to fill an empty disk, whose dots start again")
            }),
            Check::violates(SERVES, || {
                let plan = Plan::new("never-repeated")
                    .client_at(&[1], &[Put("A")])
                    .with_bug(Bug::NeverRepeated);
                register(plan).describe("an interrupted replacement is not run again")
            }),
            Check::violates(AGREE, || {
                let plan = Plan::new("ballot-forgotten")
                    .client_at(&[1], &[Join])
                    .client_at(&[2], &[Join, FireTimer(1)])
                    .cut(1, 2)
                    .cut(0, 3)
                    .cut(1, 3)
                    .cut(2, 3)
                    .with_bug(Bug::ForgetsVote);
                join(plan).describe("the new disk has promised nothing about the next ring")
            }),
            Check::violates(AGREE, || {
                let plan = Plan::new("ring-unsettled")
                    .client_at(&[1], &[Join])
                    .client_at(&[2], &[Join])
                    .cut(1, 2)
                    .cut(0, 3)
                    .cut(1, 3)
                    .cut(2, 3)
                    .with_bug(Bug::RefusalIgnored);
                join(plan).describe("if the copies know different rings, the first is taken")
            }),
            Check::violates(CONVERGE, || {
                let plan = Plan::new("hints-alone").client_at(&[3], &[Put("A")]);
                hints(plan, None)
                    .compared_with(hints(Plan::new("").client_at(&[3], &[]), Some(TREE)))
                    .describe(
                        "without anti-entropy, no hint repeats what the lost disk acknowledged",
                    )
            }),
            Check::violates(REJECTED, || {
                roster::world("number-ignored", Roster::NumberIgnored, 1)
                    .describe("only commits are compared")
            }),
            Check::violates(ADMITTED, || {
                roster::world("latest-count", Roster::LatestCount, 0)
                    .describe("a report is compared with those that overtook it")
            }),
            Check::violates(REJECTED, || {
                roster::world("rejection-forgotten", Roster::RejectionForgotten, 0)
                    .describe("new commits make up for lost ones")
            }),
        ],
        soundness_checks: vec![SoundnessCheck::obsolete("ended sessions", || {
            let plan = Plan::new("").client_at(&[1], &[Put("A")]).cut(1, 2);
            register(plan)
        })],
    }
    .narrated(include_str!("narrations.md"))
}
