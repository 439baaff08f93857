//! Worlds, properties and seeded bugs of [`quorate_storage::store`].
//!
//! Terms are unbounded, so each world has a last term, in which no election timer fires
//! (`bounds.rs`). All states within the bound are reached, and the search is EXHAUSTED.
//!
//! Progress is checked by a *quiet suffix*: a fair run without further faults, which the checker
//! starts from every reachable state. A quiet suffix may continue beyond the last term.

use std::ops::RangeFrom;

use quorate_checker::refinement::REFINES;
use quorate_storage::store::server::Server;
use quorate_storage::store::{
    Call, Durable, Event, Operation, RequestId, Role, Store, Term, Timeouts, Timer,
};
use quorate_values::kv::FromOperation as _;

pub mod abstraction;
mod bounds;
mod bugs;
mod forwarding;
mod growth;
mod history;
mod lasting_cuts;
mod obsolete;
pub(crate) mod picture;
mod properties;
mod request_ids;
mod script;
mod served;
mod simulation;

use crate::kv::{RETRY, any_operation, drawn_id};
use crate::prelude::*;
pub use abstraction::{SPECIFICATION, refinement};
use bounds::LastTerm;
use bugs::{Bug, MemberBug};
use history::History;
use obsolete::{obsolete_at_receiver, obsolete_at_sender};
use properties::{
    ABORTED, FENCED, FENCED_CALLED, FINISHED, LINEARIZABLE, MISMATCHED, ONE_LEADER, ONE_VALUE,
    ONLY_DECIDED, SEEN, SERVES, SURVIVES, TWO_LEADERS, has_leader, safety,
};
use script::Op::{DeleteWithSameId, Get, Increment, Put, Retry, Swap, SwitchKey};
use script::Script;
pub use simulation::SimulatedStore;

/// A cluster and its bounds.
#[derive(Clone, Copy)]
struct Cluster {
    members: usize,
    terms: u64,
    crashes: u32,
    cuts: u32,
    /// For each key, the number of clients whose last command is remembered, so that its retry
    /// takes no second effect.
    clients: u32,
}

const THREE: Cluster = Cluster {
    members: 3,
    terms: 2,
    crashes: 0,
    cuts: 0,
    clients: u32::MAX,
};
const TWO: Cluster = Cluster {
    members: 2,
    ..THREE
};
const FOUR: Cluster = Cluster {
    members: 4,
    ..THREE
};
const ONE_TERM: Cluster = Cluster { terms: 1, ..THREE };
const THREE_TERMS: Cluster = Cluster { terms: 3, ..THREE };
const CRASH: Cluster = Cluster {
    crashes: 1,
    ..THREE
};
const CRASH_OF_TWO: Cluster = Cluster { crashes: 1, ..TWO };

impl Cluster {
    const fn all(self) -> NodeSet {
        NodeSet::first(self.members)
    }

    fn machines(self, make: Make<'_, Store>) -> Vec<Variant<Store>> {
        let machine = |me| Store {
            me,
            members: self.all(),
            clients_max: self.clients,
            timeouts: Timeouts::DEFAULT,
            election_doublings_max: 0,
        };
        let members = self.all().iter();
        members
            .map(|me| make(machine(me)).within(LastTerm(Term(self.terms))))
            .collect()
    }
}

type Model = World<Variant<Store>, History>;

/// A member of the store, as the properties see it: either a bare [`Store`], or one inside a
/// [`Server`].
trait Member: Machine<Call = Call, Event = Event, Durable = Durable> {
    /// True if a member that does not lead keeps a call for the leader, instead of refusing it.
    const FORWARDS: bool;

    fn role(volatile: &Self::Volatile) -> &Role;
}

impl Member for Variant<Store> {
    const FORWARDS: bool = false;

    fn role(volatile: &Self::Volatile) -> &Role {
        &volatile.role
    }
}

impl Member for Variant<Server> {
    const FORWARDS: bool = true;

    fn role(volatile: &Self::Volatile) -> &Role {
        &volatile.role
    }
}

/// Translates a script into the calls of one client.
fn script(client: u64, ops: Script, call_ids: &mut RangeFrom<CallId>) -> Vec<Call> {
    let mut calls: Vec<Call> = Vec::new();
    let mut key = "x";
    let mut serial = 0;
    for &op in ops {
        let mut last = calls.last().cloned();
        if let (Retry, Some(Call::Command { call_id, .. })) = (op, &mut last) {
            *call_id += RETRY;
            calls.extend(last);
            continue;
        }
        if op == SwitchKey {
            key = "y";
            continue;
        }
        let call_id = call_ids.next().unwrap_or_default();
        let key = key.to_owned();
        serial += u64::from(op == Increment);
        let request_id = RequestId::new(client, serial);
        calls.push(match op {
            Get => Call::Get { call_id, key },
            Swap(expected, new) => Call::CompareAndSwap {
                call_id,
                key,
                expected: expected.map(str::to_owned),
                new: new.to_owned(),
            },
            Increment => Call::Command {
                call_id,
                request_id,
                operation: Operation::Increment { key, by: 1 },
            },
            script::Op::Add => Call::Apply {
                call_id,
                operation: Operation::Increment { key, by: 1 },
            },
            DeleteWithSameId => Call::Command {
                call_id,
                request_id,
                operation: Operation::Delete { key },
            },
            Put(value) => Call::Put {
                call_id,
                key,
                value: value.to_owned(),
            },
            Retry => unreachable!("a retry follows a command"),
            SwitchKey => unreachable!("switching the key makes no call"),
        });
    }
    calls
}

/// The maximum number of timers that may fire once faults have ended. By then every call must have
/// returned, and a cluster of three must have acknowledged a new write, even with one member down.
///
/// The number covers the heartbeats of a leader that does not know it is deposed, until another
/// member's election timer fires. It also covers a second election, in case the others have already
/// promised the first candidate's term to another member.
const ROUNDS: u32 = 7;

/// A world with all properties.
fn world(cluster: Cluster, scripts: &[Script], make: Make<'_, Store>) -> Model {
    let history = History::new(cluster.members);
    let mut world = World::new("", cluster.machines(make), history)
        .picture(picture::draw)
        .refines(refinement::<Store>());
    let mut call_ids = 0..;
    for (client, ops) in (0..).zip(scripts) {
        world = world.client(script(client, ops, &mut call_ids));
    }
    let world = world
        .random_calls(|draw| {
            let call = Call::from_operation(drawn_id(draw), any_operation(draw), None);
            call.expect("the store executes every operation")
        })
        .crashes(cluster.all(), cluster.crashes)
        .cuts(Cut::all(cluster.members as u64), cluster.cuts);
    let call_id = u64::MAX;
    let key = "x".into();
    let value = "new".into();
    safety(world, cluster.all()).recovers_with(SERVES, ROUNDS, has_leader, |suffix| {
        suffix
            .without_history()
            .despite_if_any((cluster.members - 1) / 2, cluster.all())
            .then_serves(
                cluster.all(),
                Call::Put {
                    call_id,
                    key,
                    value,
                },
                move |event| *event == Event::Done { call_id },
            )
    })
}

/// A world that drops obsolete messages and treats the members as symmetric. These reductions
/// assume the correct machine.
fn reduced(cluster: Cluster, scripts: &[Script], make: Make<'_, Store>) -> Model {
    let crashes = cluster.crashes > 0;
    world(cluster, scripts, make)
        .drop_obsolete(obsolete_at_sender, move |sent, to| {
            obsolete_at_receiver(sent, to, crashes)
        })
        // The network duplicates messages anyway, so heartbeats matter only in quiet suffixes.
        .never(kind!(fire Timer::Heartbeat))
        .symmetric(cluster.all())
}

/// A world of the correct machine, with all properties and reductions.
fn correct(cluster: Cluster, scripts: &[Script]) -> Model {
    reduced(cluster, scripts, &Variant::correct)
}

fn make(bug: Bug) -> impl Fn(Store) -> Variant<Store> {
    move |correct| {
        let me = correct.me;
        Variant::buggy(correct, MemberBug { me, bug })
    }
}

/// A world with a seeded bug. It has no reductions, because they could hide the bug.
fn buggy(bug: Bug, cluster: Cluster, scripts: &[Script]) -> Model {
    world(cluster, scripts, &make(bug)).named(&name_of(bug))
}

/// The strong store, its worlds and its seeded bugs.
pub fn protocol() -> Suite {
    let worlds = small_worlds()
        .into_iter()
        .chain(large_worlds())
        .chain(largest_worlds())
        .chain(request_ids::worlds())
        .chain(forwarding::worlds())
        .chain(served::worlds())
        .chain(lasting_cuts::worlds())
        .chain(growth::worlds());
    let bugs = bugs_of_leaders()
        .into_iter()
        .chain(bugs_of_members())
        .chain(request_ids::bugs())
        .chain(forwarding::bugs())
        .chain(served::bugs())
        .chain(lasting_cuts::bugs())
        .chain(growth::bugs());
    Suite {
        name: "store",
        summary: "the strong store: two phases, a majority, and terms that fence off old leaders",
        worlds: worlds.collect(),
        bugs: bugs.collect(),
        soundness_checks: soundness_checks(),
    }
    .explained(
        &[
            include_str!("growth.rs"),
            include_str!("lasting_cuts.rs"),
            include_str!("properties.rs"),
            include_str!("request_ids.rs"),
            include_str!("served.rs"),
            quorate_common_models::probes::SOURCE,
        ],
        include_str!("narrations.md"),
    )
}

fn small_worlds() -> Vec<Check> {
    vec![
        Check::holds(|| {
            correct(TWO, &[&[Put("A")], &[Get]])
                .named("two-members")
                .describe("two members, two terms; one client puts, another gets")
                .except(TWO_LEADERS)
                .except(FENCED_CALLED)
                .except(ABORTED)
        })
        .cross_checked(),
        Check::holds(|| {
            let cluster = Cluster {
                cuts: 1,
                ..CRASH_OF_TWO
            };
            correct(cluster, &[&[Put("A")]])
                .named("two-members-crash-and-cut")
                .describe("two members, two terms, one crash, one cut; a client puts")
                .except(TWO_LEADERS)
                .except(FENCED_CALLED)
                .except(FINISHED)
                .except(ABORTED)
                .except(SEEN)
        })
        .cross_checked(),
        Check::holds(|| {
            correct(THREE, &[&[Put("A")], &[Put("B")]])
                .named("two-puts")
                .describe("three members, two terms; two clients put")
                .except(SEEN)
        }),
        Check::holds(|| {
            correct(CRASH, &[&[Put("A")], &[Get]])
                .named("crash")
                .describe("three members, two terms, one crash; one client puts, another gets")
                .except(ABORTED)
        }),
        Check::holds_by_subsumption(|| {
            correct(TWO, &[&[Put("A"), SwitchKey, Put("B")], &[Get]])
                .named("two-keys")
                .describe("two members, two terms; one client puts two keys, another gets one")
                .except(TWO_LEADERS)
                .except(FENCED_CALLED)
                .except(ABORTED)
        }),
    ]
}

/// Worlds with more calls, crashes, terms or members.
fn large_worlds() -> Vec<Check> {
    vec![
        Check::holds_by_subsumption(|| {
            correct(THREE, &[&[Put("A")], &[Get, Get]])
                .named("two-gets")
                .describe("three members, two terms; one client puts, another gets twice")
                .except(ABORTED)
        })
        .deep(),
        Check::holds_by_subsumption(|| {
            correct(THREE, &[&[Swap(None, "A")], &[Swap(Some("A"), "B"), Get]])
                .named("swaps")
                .describe("three members, two terms; two clients compare and swap, one gets")
                .except(ABORTED)
                .sometimes(observed(MISMATCHED), |seen| seen.ghost.has_mismatch)
        })
        .deep(),
        Check::holds_by_subsumption(|| {
            let two_crashes = Cluster {
                crashes: 2,
                ..THREE
            };
            correct(two_crashes, &[&[Put("A")], &[Get]])
                .named("two-crashes")
                .describe("three members, two terms, two crashes; one client puts, another gets")
                .except(ABORTED)
        })
        .deep(),
        Check::holds_by_subsumption(|| {
            correct(THREE_TERMS, &[&[Put("A")], &[Put("B")]])
                .named("puts-in-three-terms")
                .describe("three members, three terms; two clients put")
                .except(SEEN)
        })
        .deep(),
        Check::holds_by_subsumption(|| {
            correct(THREE, &[&[Put("A")], &[Put("B")], &[Get]])
                .named("three-clients")
                .describe("three members, two terms; two clients put, another gets")
        })
        .deep(),
        Check::holds_by_subsumption(|| {
            correct(FOUR, &[&[Put("A")], &[Get]])
                .named("four-members")
                .describe("four members, two terms; one client puts, another gets")
                .except(ABORTED)
        })
        .deep(),
    ]
}

/// The largest bounds for members, for terms with a crash, and for keys.
fn largest_worlds() -> Vec<Check> {
    vec![
        Check::holds_by_subsumption(|| {
            let five = Cluster {
                members: 5,
                ..THREE
            };
            correct(five, &[&[Put("A")]])
                .named("five-members")
                .describe("five members, two terms; a client puts")
                .except(FINISHED)
                .except(ABORTED)
                .except(SEEN)
        })
        .deep(),
        Check::holds_by_subsumption(|| {
            let cluster = Cluster {
                crashes: 1,
                ..THREE_TERMS
            };
            correct(cluster, &[&[Put("A")], &[Get]])
                .named("three-terms-and-a-crash")
                .describe("three members, three terms, one crash; one client puts, another gets")
                .except(ABORTED)
        })
        .deep(),
        Check::holds_by_subsumption(|| {
            correct(THREE, &[&[Put("A"), SwitchKey, Put("B")], &[Get]])
                .named("two-keys-of-three")
                .describe("three members, two terms; one client puts two keys, another gets one")
                .except(ABORTED)
        })
        .deep(),
    ]
}

/// Bugs of candidates and leaders.
#[expect(clippy::too_many_lines, reason = "a list of checks")]
fn bugs_of_leaders() -> Vec<Check> {
    let crash_in_one_term = Cluster { terms: 1, ..CRASH };
    vec![
        Check::violates(ONE_LEADER, || {
            buggy(Bug::LeadsWithoutVotes, TWO, &[])
                .describe("a member without a leader leads at once, without votes")
        }),
        Check::violates(SERVES, || {
            buggy(Bug::FixedLeader, THREE, &[&[Put("A")]])
                .describe("after the first leader no other is elected")
        }),
        Check::violates(ONE_LEADER, move || {
            buggy(Bug::ForgetsVote, crash_in_one_term, &[])
                .named("vote-forgotten")
                .describe("the vote is not persisted")
        }),
        Check::violates(ONE_LEADER, move || {
            buggy(Bug::ForgetsTerm, crash_in_one_term, &[])
                .named("term-forgotten")
                .describe("neither vote nor term is persisted")
        }),
        Check::violates(FENCED, || {
            buggy(Bug::LeadsAfterRestart, CRASH, &[&[Get, Get]])
                .describe("a leader that crashed continues to lead when it restarts")
        }),
        Check::violates(LINEARIZABLE, || {
            buggy(Bug::ReadsLocally, THREE, &[&[Put("A"), Get]])
                .named("gets-unconfirmed")
                .describe(
                    "a leader answers gets from its own disk, without confirming that it leads",
                )
        }),
        Check::violates(LINEARIZABLE, || {
            buggy(Bug::AbortUndoesNothing, THREE, &[&[Put("A"), Get]]).describe(
                "after a timeout a leader reports a write as failed, and does not undo it",
            )
        }),
        Check::violates(LINEARIZABLE, || {
            buggy(Bug::UnknownReportedAsFailed, THREE, &[&[Put("A"), Get]])
                .describe("a deposed leader reports a write of unknown outcome as failed")
        }),
        Check::violates(SURVIVES, || {
            buggy(Bug::AbortsByKey, THREE, &[&[Put("A"), Put("B")]])
                .named("abort-by-key")
                .describe("an abort removes whatever is prepared of a key")
        }),
        Check::violates(ONE_VALUE, || {
            buggy(Bug::VersionsFromClock, THREE, &[&[Put("A"), Put("B")]])
                .describe("versions are milliseconds, and two writes may share one")
        }),
        Check::violates(SERVES, || {
            buggy(Bug::NoRetries, THREE, &[&[Put("A")]])
                .describe("lost messages are not sent again")
        }),
        Check::violates(ONE_VALUE, || {
            buggy(Bug::NewLeaderSkipsQuery, THREE, &[&[Put("A"), Put("B")]])
                .describe("a new leader goes by its own disk, and aborts what was committed")
        }),
        Check::violates(LINEARIZABLE, || {
            buggy(Bug::PresumesAbort, THREE, &[&[Put("A"), Get]])
                .named("ignores-prepared")
                .describe("a new leader takes prepared records for aborted ones")
        }),
        Check::violates(ONLY_DECIDED, || {
            buggy(Bug::PresumesCommit, THREE, &[&[Put("A"), Get]])
                .describe("a new leader takes prepared records for committed ones")
        }),
        Check::violates(SURVIVES, || {
            buggy(Bug::DecidesAlone, THREE, &[&[Put("A")]])
                .named("ignores-replies")
                .describe("a leader decides without waiting for acknowledgements")
        }),
        Check::violates(SURVIVES, || {
            buggy(Bug::CountsOnlyReachable, THREE, &[&[Put("A")]])
                .describe("members that do not answer in time are not counted as members")
        }),
    ]
}

/// Bugs in how members store records, and the correct machine on a disk that loses acknowledged
/// writes.
fn bugs_of_members() -> Vec<Check> {
    vec![
        Check::violates(FENCED, || {
            buggy(Bug::NoFencing, THREE, &[&[Get]])
                .named("no-fencing-of-gets")
                .describe("members obey leaders of earlier terms")
        }),
        Check::violates(ONE_VALUE, || {
            buggy(Bug::NoFencing, THREE, &[&[Put("A")], &[Put("B")]])
                .describe("members obey leaders of earlier terms, so that two write at once")
                .symmetric(THREE.all())
        }),
        Check::violates(SURVIVES, || {
            buggy(Bug::PrepareStoresNothing, THREE, &[&[Put("A")]])
                .describe("a member acknowledges a prepare, and persists nothing")
        }),
        Check::violates(SURVIVES, || {
            buggy(Bug::LastArrivalWins, THREE, &[&[Put("A"), Put("B")]])
                .named("arrival-wins")
                .describe("a member keeps whatever record arrives last")
        }),
        Check::violates(SURVIVES, || {
            buggy(Bug::NoDecisionLog, CRASH, &[&[Put("A")]])
                .describe("a leader does not persist its decisions")
        }),
        Check::violates(SURVIVES, || {
            world(CRASH, &[&[Put("A")]], &Variant::correct)
                .named("lying-disk")
                .describe("a disk loses acknowledged writes")
                .disk(DiskModel::Lying)
                .outside_specification("a disk loses acknowledged writes")
        }),
    ]
}

/// Checks that the reductions are sound. The rules of `obsolete.rs` depend on terms, gets, keys,
/// crashes and cuts, so there is a small world for each of these.
fn soundness_checks() -> Vec<SoundnessCheck> {
    let cut_of_two = Cluster { cuts: 1, ..TWO };
    let cut_in_one_term = Cluster {
        cuts: 1,
        ..ONE_TERM
    };
    vec![
        SoundnessCheck::obsolete("obsolete get", || correct(TWO, &[&[Put("A"), Get]])),
        SoundnessCheck::obsolete("obsolete with two keys", || {
            correct(TWO, &[&[Put("A"), SwitchKey, Put("B")]])
        }),
        SoundnessCheck::obsolete("obsolete retry", || correct(TWO, &[&[Increment, Retry]])),
        SoundnessCheck::obsolete("obsolete with three members", || {
            correct(ONE_TERM, &[&[Put("A")]])
        }),
        SoundnessCheck::obsolete("obsolete with a crash", || {
            correct(CRASH_OF_TWO, &[&[Put("A")]])
        }),
        SoundnessCheck::obsolete("obsolete with a cut", move || {
            correct(cut_of_two, &[&[Put("A")]])
        }),
        // A restart forgets the leader, so even a heartbeat from the known leader may still matter.
        // This world drops such heartbeats anyway, and its soundness check must be refuted.
        SoundnessCheck::obsolete("known heartbeats are obsolete in spite of crashes", || {
            let crash = Cluster {
                terms: 1,
                ..CRASH_OF_TWO
            };
            world(crash, &[&[Put("A")]], &Variant::correct)
                .drop_obsolete(obsolete_at_sender, |sent, to| {
                    obsolete_at_receiver(sent, to, false)
                })
        })
        .refuted(),
        SoundnessCheck::symmetric("symmetric put", || correct(ONE_TERM, &[&[Put("A")]])),
        SoundnessCheck::symmetric("symmetric elections", || correct(THREE, &[])),
        SoundnessCheck::symmetric("symmetric swap and get", || {
            correct(TWO, &[&[Swap(None, "A"), Get]])
        }),
        SoundnessCheck::symmetric("symmetric retry", || correct(TWO, &[&[Increment, Retry]])),
        SoundnessCheck::symmetric("symmetric with a crash", || {
            correct(CRASH_OF_TWO, &[&[Put("A")]])
        }),
        SoundnessCheck::symmetric("symmetric with a cut", move || {
            correct(cut_in_one_term, &[])
        }),
        SoundnessCheck::symmetric("symmetric without fencing", || {
            buggy(Bug::NoFencing, TWO, &[&[Put("A")]])
                .except(REFINES)
                .symmetric(TWO.all())
        }),
    ]
}
