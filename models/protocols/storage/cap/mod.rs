//! Worlds, properties and seeded bugs of [`quorate_storage::cap`].
//!
//! In the *CP* setting the store is consistent: a node must lead an *epoch* (a Paxos ballot) to
//! serve a call, and claims a new epoch if it does not. In the *AP* setting it is available: each
//! node answers from its own copy.

use quorate_storage::cap::{
    Call, Cap, Event, Level, Message, Setting, Tag, Timeouts, Timer, Version,
};

use quorate_checker::prefix::{N0, N1, PrefixStep, client_calls, deliver, pattern};
use quorate_checker::property::Within;
use quorate_checker::refinement::REFINES;
use quorate_checker::state::Client;
use quorate_checker::world::AnyWorld;

mod abstraction;
mod bugs;
pub(crate) mod during_faults;
mod history;
mod lasting_cuts;
mod obsolete;
mod properties;
mod request_ids;
pub(crate) mod script;
mod sequential;
mod served;

pub use abstraction::refinement;
use bugs::Bug;
use during_faults::{Required, answers};
use history::Detail;
pub(crate) use history::History;
use obsolete::{obsolete_at_receiver, obsolete_at_sender, pending};
pub(crate) use properties::all_are_equal;
use properties::{
    ALONE, AVAILABLE, BOTH, CALLS_RETURN, CONVERGENCE, EFFECTS_LATER, EPOCH_ONCE, LINEARIZABLE,
    MAJORITY_SERVES, MINORITY, NOT_BACK, ONE_VALUE, READS_NOT_BACK, REFUSED, RETURN_ONCE, RYW,
    STAYS, of_ap, of_cp,
};

use crate::prelude::*;
use script::Op::{Delete, Get, Put};
use script::{Op, Script};
pub use sequential::Calls;
pub use sequential::is_sequential;

/// A fixed run from which worlds may begin: n0 completes the first write of client 0, with n1 as
/// its majority.
const FIRST_WRITE_DONE: &[PrefixStep<Message, Timer>] = &[
    client_calls(0, N0),
    deliver(N0, N1, pattern!(Message::Query { .. })),
    deliver(N1, N0, pattern!(Message::Answer { .. })),
    deliver(N0, N1, pattern!(Message::Store { .. })),
    deliver(N1, N0, pattern!(Message::Stored { .. })),
];

/// The result of [`FIRST_WRITE_DONE`], in words.
const AFTER_FIRST_WRITE: &str = "n0 becomes the leader, and completes the first write with n1";

/// The one key of these worlds.
const KEY: &str = "x";
/// The CP setting in which a call may claim two epochs.
const CP: Setting = Setting::Leader {
    claims_max: 2,
    clients_max: 0,
};
/// The CP setting in which a call may claim one epoch.
const CP_ONCE: Setting = Setting::Leader {
    claims_max: 1,
    clients_max: 0,
};

/// The number of timers that may fire between the last fault and the goal of a progress property.
/// An operation that makes no progress is retried about ten times before its node gives up.
const ROUNDS: u32 = 24;
/// The same bound for the served setting, as a time. There a call may wait for a dead leader before
/// it begins, and all waiting calls are resent meanwhile, so a number of timers says little.
const TAKEOVER_MAX: Duration = Duration::from_secs(3);

type Model = World<Variant<Cap>, History>;
type State<'a> = Snapshot<'a, Variant<Cap>, History>;

/// One script for each client.
pub(crate) type Scripts = &'static [Script];

fn call(op: Op, call_id: CallId, key: &str) -> Call {
    let key = key.to_owned();
    match op {
        Get => Call::Get { call_id, key },
        Delete => Call::Delete { call_id, key },
        Put(value) => Call::Put {
            call_id,
            key,
            value: value.to_owned(),
        },
    }
}

fn machines(nodes: usize, setting: Setting, make: Make<'_, Cap>) -> Vec<Variant<Cap>> {
    let members = NodeSet::first(nodes);
    let machine = |me| Cap {
        me,
        members,
        setting,
        timeouts: Timeouts::DEFAULT,
    };
    members.iter().map(|me| make(machine(me))).collect()
}

fn tagged(version: &Version) -> (Tag, Option<String>) {
    (version.tag, version.value.clone())
}

/// A world without faults and with one property: [`ONE_VALUE`].
fn world(
    nodes: usize,
    setting: Setting,
    scripts: Scripts,
    detail: Detail,
    make: Make<'_, Cap>,
) -> Model {
    let world = World::new("", machines(nodes, setting, make), History::new(detail));
    let mut world = match setting {
        Setting::Leader { claims_max, .. } => world
            .bounded_by(&format!(
                "a call is given up after claim {claims_max} of the leadership"
            ))
            .refines(refinement()),
        Setting::Leaderless { .. } => world.outside_specification("the setting has no leader"),
    };
    let mut call_ids = 0..;
    for script in scripts {
        let calls = script.iter().copied().zip(call_ids.by_ref());
        let calls: Vec<Call> = calls.map(|(op, id)| call(op, id, KEY)).collect();
        world = world.client(calls);
    }
    world.always_one_value(
        ONE_VALUE,
        |durable| durable.versions.values().map(tagged).collect(),
        |message| match message {
            Message::Answer { version, .. } | Message::Store { version, .. } => {
                vec![tagged(version)]
            }
            Message::Spread { versions } => versions
                .iter()
                .map(|(_, version)| tagged(version))
                .collect(),
            Message::Query { .. }
            | Message::Stored { .. }
            | Message::Behind { .. }
            | Message::Pass { .. }
            | Message::Return { .. } => Vec::new(),
        },
    )
}

/// Adds [`CALLS_RETURN`].
fn recovering<G: Ghost<Variant<Cap>>>(world: World<Variant<Cap>, G>) -> World<Variant<Cap>, G> {
    let all = NodeSet::first(world.len());
    let setting = world.machines().next().map(|node| node.machine().setting);
    let within = match setting {
        Some(Setting::CP) => Within::Time(TAKEOVER_MAX),
        Some(_) | None => Within::Timers(ROUNDS),
    };
    world.recovers_with(
        CALLS_RETURN,
        within,
        |state| nobody_waits(state.clients),
        |recovery| {
            recovery
                .without_history()
                .despite_if_any(all.len() - all.majority(), all)
                .then_serves(all, call(Put("Z"), 999, KEY), |event| {
                    matches!(event, Event::Done { .. })
                })
        },
    )
}

/// The number of crashes, of any node, and of cuts, of any shape, that a world allows.
#[derive(Clone, Copy)]
struct Faults {
    crashes: u32,
    cuts: u32,
}

const NONE: Faults = Faults {
    crashes: 0,
    cuts: 0,
};
const CRASH: Faults = Faults { crashes: 1, ..NONE };
const CRASH_AND_CUT: Faults = Faults { cuts: 1, ..CRASH };

fn faulty(world: Model, faults: Faults) -> Model {
    let nodes = world.len();
    world
        .crashes(NodeSet::first(nodes), faults.crashes)
        .cuts(Cut::all(nodes as u64), faults.cuts)
}

/// A CP world of the correct machine.
fn cp(setting: Setting, scripts: Scripts, faults: Faults) -> Model {
    let world = of_cp(world(3, setting, scripts, Detail::Calls, &Variant::correct));
    let world = faulty(world, faults).drop_obsolete(obsolete_at_sender, obsolete_at_receiver);
    if faults.cuts == 0 {
        return world;
    }
    let isolated: Vec<Option<NodeId>> = world
        .listed_cuts()
        .iter()
        .map(|cut| match cut {
            Cut::Isolate(node) => Some(*node),
            Cut::Split(_)
            | Cut::Mute(_)
            | Cut::Bridge { .. }
            | Cut::Deaf(_)
            | Cut::Link(..)
            | Cut::OneWay { .. } => None,
        })
        .collect();
    world.sometimes(observed("a minority refuses"), move |seen| {
        let isolated = seen.adversary.cut.and_then(|cut| isolated[cut]);
        isolated.is_some_and(|node| seen.ghost.unavailable.contains(node))
    })
}

/// An AP world of the correct machine.
fn ap(nodes: usize, scripts: Scripts, faults: Faults) -> Model {
    let make = &Variant::correct;
    let world = of_ap(world(nodes, Setting::AP, scripts, Detail::Order, make));
    faulty(world, faults).drop_obsolete(obsolete_at_sender, obsolete_at_receiver)
}

/// A leaderless world in which each operation needs a majority.
fn majorities(scripts: Scripts) -> Model {
    leaderless(Level::Quorum, scripts)
}

/// A leaderless world in which a put needs a majority, and a get needs at least a majority.
fn leaderless(reads: Level, scripts: Scripts) -> Model {
    let setting = Setting::Leaderless {
        reads,
        writes: Level::Quorum,
    };
    recovering(world(3, setting, scripts, Detail::Calls, &Variant::correct))
        .always(observed(LINEARIZABLE), |seen| seen.ghost.is_linearizable)
        .always(observed(RETURN_ONCE), |seen| {
            !seen.ghost.violates(RETURN_ONCE)
        })
        .drop_obsolete(obsolete_at_sender, obsolete_at_receiver)
        // The network duplicates messages anyway, so retries matter only when progress is checked.
        .never(kind!(fire Timer::Retry))
}

/// Builds the world of `make`, and adds `property`: the `required` nodes answer while faults
/// persist. If `property` is [`BOTH`], it also requires linearizability.
fn serving(property: &'static str, required: Required, make: impl Fn() -> Model) -> Model {
    let fair = make();
    make().always(property, move |state| {
        (property != BOTH || state.ghost.is_linearizable) && answers(&fair, state, required)
    })
}

/// A world in which all calls are made while one node is isolated.
fn during_a_cut(property: &'static str, setting: Setting, scripts: Scripts) -> Model {
    serving(property, Required::Up, || {
        let isolate = NodeSet::first(3).iter().map(Cut::Isolate);
        world(3, setting, scripts, Detail::Calls, &Variant::correct)
            .cuts(isolate.collect(), 1)
            .within("a node is isolated, or no client has called yet", |state| {
                let is_idle = |client: &Client| client.next == 0 && client.waiting.is_none();
                state.adversary.cut.is_some() || state.clients.iter().all(is_idle)
            })
    })
}

/// A world of the CAP matrix: three nodes, and no property but [`ONE_VALUE`].
pub(crate) fn of_sessions(setting: Setting, scripts: Scripts, make: Make<'_, Cap>) -> Model {
    world(3, setting, scripts, Detail::Sessions, make)
        .drop_obsolete(obsolete_at_sender, obsolete_at_receiver)
}

/// A CP world with a seeded bug. No message is dropped, because a message that is obsolete for the
/// correct machine may still affect the buggy one.
fn buggy_cp(bug: Bug, scripts: Scripts, faults: Faults) -> Model {
    let world = world(3, CP_ONCE, scripts, Detail::Calls, &with(bug));
    faulty(of_cp(world), faults)
}

/// A CP world with a seeded bug and the property [`MAJORITY_SERVES`].
fn buggy_unavailable_cp(bug: Bug, faults: Faults) -> Model {
    serving(MAJORITY_SERVES, Required::InMajority, || {
        faulty(world(3, CP, &[&[Get]], Detail::Calls, &with(bug)), faults)
    })
}

/// A world of two nodes with [`Bug::RewritesUnderLaterEpoch`]. With this bug, a [`Message::Behind`]
/// is obsolete only when its operation has ended.
fn buggy_rewriting(scripts: Scripts) -> Model {
    let make = &with(Bug::RewritesUnderLaterEpoch);
    let world = of_cp(world(2, CP, scripts, Detail::Calls, make));
    world.drop_obsolete(obsolete_at_sender, |sent, to| match sent.message {
        Message::Behind { operation, .. } => pending(to, *operation).is_none(),
        Message::Query { .. }
        | Message::Answer { .. }
        | Message::Store { .. }
        | Message::Stored { .. }
        | Message::Pass { .. }
        | Message::Return { .. }
        | Message::Spread { .. } => obsolete_at_receiver(sent, to),
    })
}

/// An AP world of two nodes with a seeded bug. [`CONVERGENCE`] is checked only after the clients
/// have made all their calls, so that a counterexample shows those calls.
fn buggy_ap(bug: Bug, scripts: Scripts, faults: Faults) -> Model {
    let make = &with(bug);
    let world = || of_ap(world(2, Setting::AP, scripts, Detail::Order, make));
    let finished = world();
    let world =
        world()
            .except(CONVERGENCE)
            .recovers_with(CONVERGENCE, ROUNDS, all_are_equal, |recovery| {
                recovery.when(move |snapshot| finished.is_finished(&snapshot.to_state()))
            });
    faulty(world, faults)
}

/// The CAP store, its worlds and its seeded bugs.
pub fn protocol() -> Suite {
    let worlds = worlds()
        .into_iter()
        .chain(request_ids::worlds())
        .chain(served::worlds())
        .chain(lasting_cuts::worlds());
    let bugs = cp_bugs()
        .into_iter()
        .chain(request_ids::bugs())
        .chain(ap_bugs())
        .chain(weakened())
        .chain(served::bugs())
        .chain(lasting_cuts::bugs());
    Suite {
        name: "cap",
        summary: "the CAP store: consistent or available, and never both during a partition",
        worlds: worlds.collect(),
        bugs: bugs.collect(),
        obligations: obligations(),
    }
}

fn worlds() -> Vec<Check> {
    let mut all = consistent_worlds();
    all.extend(available_worlds());
    all
}

fn consistent_worlds() -> Vec<Check> {
    vec![
        Check::holds(|| {
            cp(CP, &[&[Put("A")], &[Get]], NONE)
                .named("cp")
                .describe("CP, two claims a call: three nodes; one client puts, another gets")
        })
        .cross_checked(),
        Check::holds_by_subsumption(|| {
            cp(CP_ONCE, &[&[Put("A")], &[Get, Get]], NONE)
                .named("cp-two-gets")
                .describe("CP, one claim a call: three nodes; one client puts, another gets twice")
        }),
        Check::holds(|| {
            cp(CP_ONCE, &[&[Put("A")], &[Get]], CRASH_AND_CUT)
                .named("cp-crash-and-cut")
                .describe("CP, one claim a call: three nodes, one crash, one cut; a put and a get")
        }),
        Check::holds_by_subsumption(|| {
            cp(CP_ONCE, &[&[Put("A")], &[Put("B"), Get]], NONE)
                .named("cp-two-writers")
                .describe("CP, one claim a call: three nodes; two clients put, one of them gets")
        })
        .deep(),
        Check::holds_by_subsumption(|| {
            cp(CP_ONCE, &[&[Put("A"), Delete, Get]], CRASH)
                .named("cp-in-a-row")
                .describe("CP, one claim a call: three nodes, one crash; a put, a delete and a get")
        })
        .deep(),
        Check::holds(|| {
            serving(MAJORITY_SERVES, Required::InMajority, || {
                let world = world(3, CP, &[&[Put("A"), Get]], Detail::Calls, &Variant::correct);
                recovering(faulty(world, CRASH_AND_CUT))
            })
            .drop_obsolete(obsolete_at_sender, obsolete_at_receiver)
            .sometimes(observed("a put has returned and a cut stands"), |seen| {
                seen.adversary.cut.is_some() && seen.ghost.latest() != Tag::default()
            })
            .named("cp-majority")
            .describe("CP, two claims a call: three nodes, one crash, one cut; a put, then a get")
        }),
        Check::holds(|| {
            majorities(&[&[Put("A")], &[Get, Get]])
                .named("majorities")
                .describe("no leader, quorum reads and writes; one client puts, another gets twice")
        }),
        Check::holds(|| {
            leaderless(Level::All, &[&[Put("A"), Put("B"), Get]])
                .contacts(NodeSet::first(2))
                .named("reads-of-all")
                .describe(
                    "no leader, reads of all and quorum writes; a client of n0 and n1 puts twice \
                     and gets",
                )
        }),
    ]
}

fn available_worlds() -> Vec<Check> {
    vec![
        Check::holds(|| {
            ap(2, &[&[Put("A")], &[Put("B")]], Faults { cuts: 1, ..NONE })
                .named("ap")
                .describe("AP: two nodes, one cut; two clients put")
        })
        .cross_checked(),
        Check::holds_by_subsumption(|| {
            ap(3, &[&[Put("A")], &[Put("B"), Get]], CRASH_AND_CUT)
                .named("ap-crash-and-cut")
                .describe("AP: three nodes, one crash, one cut; two clients put, one of them gets")
        }),
        Check::holds(|| {
            ap(
                2,
                &[&[Put("A"), Delete, Get], &[Put("B"), Get]],
                CRASH_AND_CUT,
            )
            .named("ap-two-nodes")
            .describe("AP: two nodes, one crash, one cut; two clients put and get, one deletes")
        }),
    ]
}

#[expect(clippy::too_many_lines, reason = "a list of checks")]
fn cp_bugs() -> Vec<Check> {
    vec![
        Check::violates(MINORITY, || {
            buggy_cp(Bug::CountsOnlyReachable, &[&[Put("A")]], NONE)
                .named("majority-of-the-reachable")
                .describe("members that do not answer in time are not counted as members")
        }),
        Check::violates(LINEARIZABLE, || {
            buggy_cp(Bug::ReadsLocally, &[&[Put("A"), Get]], NONE)
                .named("reads-locally")
                .describe("a get is answered from the node's own copy, whatever others answer")
        }),
        Check::violates(LINEARIZABLE, || {
            buggy_cp(Bug::NoWriteBack, &[&[Put("A")], &[Get, Get]], NONE)
                .named("no-write-back")
                .describe("a get returns a value without writing it back to a majority")
        }),
        Check::violates(MINORITY, || {
            buggy_cp(
                Bug::AcknowledgesDiscarded,
                &[&[Put("A")], &[Put("B")]],
                NONE,
            )
            .named("discarded-is-acknowledged")
            .describe("a member discards the write of a deposed leader, and acknowledges it")
        }),
        Check::violates(REFUSED, || {
            buggy_cp(Bug::UnknownReportedAsFailed, &[&[Put("A")], &[Get]], NONE)
                .named("unknown-reported-as-failed")
                .describe("a put that was sent to others is refused as if it had no effect")
        }),
        Check::violates(MAJORITY_SERVES, || {
            buggy_unavailable_cp(Bug::FixedLeader, CRASH)
                .named("fixed-leader")
                .describe("the leader is n0 forever: no other node is elected")
        }),
        Check::violates(MAJORITY_SERVES, || {
            buggy_unavailable_cp(Bug::IgnoresEmptyReplies, NONE)
                .named("ignores-empty-replies")
                .describe("an answer without a value does not count")
        }),
        Check::violates(EPOCH_ONCE, || {
            buggy_cp(Bug::ForgetsEpoch, &[&[Put("A"), Put("B")]], CRASH)
                .named("epoch-forgotten")
                .describe("a restart forgets the epoch that the node has joined")
        }),
        Check::violates(MINORITY, || {
            buggy_cp(Bug::ForgetsVersions, &[&[Put("A")]], CRASH)
                .named("nothing-persisted")
                .describe("a restart forgets all versions")
        }),
        Check::violates(LINEARIZABLE, || {
            buggy_cp(Bug::ForgetsIncarnation, &[&[Get], &[Put("A"), Get]], NONE)
                .named("incarnation-forgotten")
                .contacts(NodeSet::first(2))
                .crashes(NodeSet::first(1), 1)
                .describe("after a restart of n0 its operation ids begin anew")
        }),
        Check::violates(LINEARIZABLE, || {
            buggy_rewriting(&[&[Put("A")], &[Get, Put("B"), Get]])
                .named("rewrites-under-later-epoch")
                .describe("two nodes: a pending put is written again under a later epoch")
        }),
        Check::violates(RETURN_ONCE, || {
            buggy_cp(Bug::AnswersTwice, &[&[Put("A")]], NONE)
                .named("answered-twice")
                .describe("a call is answered again by every late acknowledgement")
        }),
        Check::violates(CALLS_RETURN, || {
            buggy_cp(Bug::NoTimers, &[&[Put("A")]], NONE)
                .named("no-timers")
                .describe("lost messages are not sent again, and no node gives up")
        }),
    ]
}

fn ap_bugs() -> Vec<Check> {
    vec![
        Check::violates(EFFECTS_LATER, || {
            buggy_ap(
                Bug::LocalCounter,
                &[&[Put("A"), Put("B")], &[Get, Put("C")]],
                NONE,
            )
            .named("local-counter")
            .describe("a tag is the number of the node's own writes")
        }),
        Check::violates(STAYS, || {
            buggy_ap(
                Bug::StoresUnconditionally,
                &[&[Put("A"), Put("B")], &[Get, Put("C")]],
                NONE,
            )
            .named("puts-do-not-compare")
            .describe("tags as in local-counter, and a put replaces even a later version")
        }),
        Check::violates(EFFECTS_LATER, || {
            buggy_ap(Bug::PhysicalClock, &[&[Put("A")], &[Get, Put("B")]], NONE)
                .named("wall-clock")
                .describe("tags are physical times, and the clock of n1 is ahead")
        }),
        Check::violates(CONVERGENCE, || {
            buggy_ap(Bug::NoTieBreak, &[&[Put("A")], &[Put("B")]], NONE)
                .named("no-tie-break")
                .describe("of two writes of one time each node keeps the one that it has")
        }),
        Check::violates(CONVERGENCE, || {
            buggy_ap(Bug::SpreadsOnce, &[&[Put("A")]], NONE)
                .named("spreads-once")
                .describe("a node sends its copy to the others once")
        }),
        Check::violates(CONVERGENCE, || {
            buggy_ap(Bug::StopsSpreading, &[&[Put("A"), Put("B")]], NONE)
                .named("stops-spreading")
                .describe("a node that receives a copy empties its list of reachable nodes")
        }),
        Check::violates(NOT_BACK, || {
            buggy_ap(Bug::NoTombstones, &[&[Put("A"), Delete, Get]], NONE)
                .named("no-tombstones")
                .describe("a delete removes the key and leaves no tombstone")
        }),
        Check::violates(STAYS, || {
            buggy_ap(Bug::ForgetsVersions, &[&[Put("A")]], CRASH)
                .named("nothing-persisted-in-ap")
                .describe("a restart forgets all versions")
        }),
    ]
}

/// Worlds in which the correct machine fails, because an assumption is taken away, or because its
/// setting does not guarantee the property.
fn weakened() -> Vec<Check> {
    let mut all = trade_offs();
    all.extend(lying_disks());
    all
}

fn trade_offs() -> Vec<Check> {
    let ap = |scripts, detail| world(2, Setting::AP, scripts, detail, &Variant::correct);
    vec![
        Check::violates(AVAILABLE, || {
            during_a_cut(AVAILABLE, CP, &[&[Put("A")]])
                .named("cp-in-a-minority")
                .describe("CP: an isolated node does not answer")
        }),
        Check::violates(BOTH, || {
            during_a_cut(BOTH, CP, &[&[Put("A")], &[Get]])
                .named("cp-is-not-both")
                .describe("CP is linearizable during a cut, and not available")
        }),
        Check::violates(BOTH, || {
            during_a_cut(BOTH, Setting::AP, &[&[Put("A")], &[Get]])
                .named("ap-is-not-both")
                .describe("AP is available during a cut, and not linearizable")
        }),
        Check::violates(LINEARIZABLE, move || {
            ap(&[&[Put("A")], &[Get]], Detail::Calls)
                .always(observed(LINEARIZABLE), |seen| seen.ghost.is_linearizable)
                .named("ap-is-not-linearizable")
                .describe("AP: a put has returned, and another node does not have it yet")
        }),
        Check::violates(RYW, move || {
            ap(&[&[Put("A"), Get]], Detail::Order)
                .always(observed(RYW), |seen| !seen.ghost.violates(RYW))
                .named("ap-moving-writer")
                .describe("AP: a client writes at one node and reads at another")
        }),
        Check::violates(READS_NOT_BACK, move || {
            ap(&[&[Put("A")], &[Get, Get]], Detail::Order)
                .always(observed(READS_NOT_BACK), |seen| {
                    !seen.ghost.violates(READS_NOT_BACK)
                })
                .named("ap-moving-reader")
                .describe("AP: a client reads at one node, and then an older version at another")
        }),
        Check::violates(ALONE, || {
            let world = majorities(&[&[Put("A")]])
                .always(observed(ALONE), |seen| nobody_waits(seen.clients))
                .named("put-needs-a-majority")
                .describe("no leader, and a put needs a majority");
            AnyWorld::from(world).with_obsolete()
        }),
        Check::violates(RYW, || {
            let setting = Setting::Leaderless {
                reads: Level::Local,
                writes: Level::All,
            };
            let make = &with(Bug::CountsOnlyReachable);
            world(3, setting, &[&[Put("A"), Get]], Detail::Order, make)
                .always(observed(RYW), |seen| !seen.ghost.violates(RYW))
                .named("all-of-the-reachable")
                .describe("a put needs all nodes, but for those that do not answer in time")
        }),
    ]
}

fn lying_disks() -> Vec<Check> {
    let ap = |scripts, detail| world(2, Setting::AP, scripts, detail, &Variant::correct);
    vec![
        Check::violates(LINEARIZABLE, || {
            let world = world(
                3,
                CP_ONCE,
                &[&[Put("A")], &[Get]],
                Detail::Calls,
                &Variant::correct,
            );
            faulty(of_cp(world), CRASH)
                .disk(DiskModel::Lying)
                .outside_specification("a disk loses acknowledged writes")
                .named("lying-disk")
                .describe("CP: a disk loses acknowledged writes")
        }),
        Check::violates(ONE_VALUE, move || {
            faulty(of_ap(ap(&[&[Put("A"), Put("B")]], Detail::Order)), CRASH)
                .disk(DiskModel::Lying)
                .named("lying-disk-in-ap")
                .describe("AP: a disk loses acknowledged writes, so that a tag is used twice")
        }),
    ]
}

fn obligations() -> Vec<Obligation> {
    vec![
        Obligation::obsolete("obsolete with a crash", || cp(CP, &[&[Put("A")]], CRASH)),
        Obligation::obsolete("obsolete get", || {
            let scripts: Scripts = &[&[Put("A")], &[Get]];
            of_cp(world(2, CP_ONCE, scripts, Detail::Calls, &Variant::correct))
                .drop_obsolete(obsolete_at_sender, obsolete_at_receiver)
        }),
        Obligation::obsolete("obsolete in AP", || {
            ap(2, &[&[Put("A"), Delete, Get], &[Put("B")]], CRASH)
        }),
        Obligation::obsolete("obsolete to a seeded bug that rewrites", || {
            buggy_rewriting(&[&[Put("A")]])
                .except(REFINES)
                .crashes(NodeSet::first(1), 1)
        }),
        // A node that forgets its epoch may join that epoch again when an old query arrives, so the
        // query is not obsolete.
        Obligation::obsolete("answered queries are obsolete to a forgetful node", || {
            buggy_cp(Bug::ForgetsEpoch, &[&[Put("A")]], CRASH)
                .except(REFINES)
                .drop_obsolete(obsolete_at_sender, obsolete_at_receiver)
        })
        .refuted(),
    ]
}
