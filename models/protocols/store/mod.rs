//! Worlds, properties and seeded bugs of [`quorate_protocols::storage::store`].
//!
//! Terms are unbounded, so each world has a last term, in which no election timer fires
//! (`bounds.rs`). All states within the bound are reached, and the search is EXHAUSTED. The bound
//! restricts only the adversary: recoveries continue into later terms.

use std::ops::RangeFrom;

use quorate_protocols::storage::store::server::Server;
use quorate_protocols::storage::store::{
    Call, Durable, Event, Operation, RequestId, Role, Store, Term, Timeouts,
};

mod bounds;
mod forwarding;
mod growth;
mod history;
mod lasting_cuts;
mod mutants;
mod obsolete;
mod properties;
mod request_ids;
mod rules;
mod served;

use crate::kv::RETRY;
use crate::prelude::*;
use bounds::{CrashStop, LastTerm};
use history::History;
use mutants::{Bug, Mutant};
use obsolete::{obsolete_at_receiver, obsolete_at_sender};
use properties::{
    ABORTED, FENCED, FENCED_CALLED, FINISHED, LINEARIZABLE, MISMATCHED, ONE_LEADER, ONE_VALUE,
    ONLY_DECIDED, SEEN, SERVES, SURVIVES, TWO_LEADERS, has_leader, safety,
};

/// A cluster and its bounds.
#[derive(Clone, Copy)]
struct Cluster {
    members: usize,
    terms: u64,
    crashes: u32,
    /// The number of those crashes after which the node stays down.
    stopped: usize,
    cuts: u32,
    /// The number of clients whose completion records are kept for each key.
    clients: u32,
}

const THREE: Cluster = Cluster {
    members: 3,
    terms: 2,
    crashes: 0,
    stopped: 0,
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
const CUT: Cluster = Cluster { cuts: 1, ..THREE };
const CRASH_AND_CUT: Cluster = Cluster { cuts: 1, ..CRASH };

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

/// A member of the store, as the properties see it: a [`Store`] by itself, or in a [`Server`].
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
///
/// - `r` gets, and a capital letter puts that letter as the value.
/// - A lowercase letter is a compare-and-swap: `b` replaces A with B, and `a` replaces an absent
///   value with A.
/// - `+` increments under a new request id, and `*` retries the previous command.
/// - `-` deletes under the previous request id.
/// - `/` switches to a second key for the calls that follow.
fn script(client: u64, letters: &str, call_ids: &mut RangeFrom<CallId>) -> Vec<Call> {
    let mut calls: Vec<Call> = Vec::new();
    let (mut key, mut serial) = ("x", 0);
    for letter in letters.chars() {
        let mut last = calls.last().cloned();
        if let ('*', Some(Call::Command { call_id, .. })) = (letter, &mut last) {
            *call_id += RETRY;
            calls.extend(last);
            continue;
        }
        if letter == '/' {
            key = "y";
            continue;
        }
        let (call_id, key) = (call_ids.next().unwrap_or_default(), key.to_owned());
        serial += u64::from(letter == '+');
        let request_id = RequestId::new(client, serial);
        calls.push(match letter {
            'r' => Call::Get { call_id, key },
            'a'..='z' => {
                let new = letter.to_ascii_uppercase();
                let expected = char::from(new as u8 - 1);
                Call::CompareAndSwap {
                    call_id,
                    key,
                    expected: expected.is_ascii_uppercase().then(|| expected.to_string()),
                    new: new.to_string(),
                }
            }
            '+' => Call::Command {
                call_id,
                request_id,
                operation: Operation::Increment { key, by: 1 },
            },
            '-' => Call::Command {
                call_id,
                request_id,
                operation: Operation::Delete { key },
            },
            value => Call::Put {
                call_id,
                key,
                value: value.to_string(),
            },
        });
    }
    calls
}

/// The maximum number of timers that fire in a recovery, until every call has returned and a
/// cluster of three, of which one may be down, has acknowledged a new write.
///
/// The number covers the heartbeats of a leader that does not know it is deposed, until another
/// member's election timer fires. It also covers a second election, in case the first candidate's
/// term was already promised.
const ROUNDS: u32 = 7;

/// A world with all properties.
fn world(cluster: Cluster, scripts: &[&str], make: Make<'_, Store>) -> Model {
    let history = History::new(cluster.members);
    let mut world = World::new("", cluster.machines(make), history);
    let mut call_ids = 0..;
    for (client, letters) in (0..).zip(scripts) {
        world = world.client(script(client, letters, &mut call_ids));
    }
    let world = world
        .crashes(cluster.all(), cluster.crashes)
        .cuts(Cut::all(cluster.members as u64), cluster.cuts);
    let (call_id, key, value) = (u64::MAX, "x".into(), "new".into());
    safety(world, cluster.all()).recovers_with(SERVES, ROUNDS, has_leader, |recovery| {
        recovery
            .without_history()
            .despite((cluster.members - 1) / 2 - cluster.stopped, cluster.all())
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

/// A world with the reductions, which assume the correct machine.
fn reduced(cluster: Cluster, scripts: &[&str], make: Make<'_, Store>) -> Model {
    let crashes = cluster.crashes > 0;
    world(cluster, scripts, make)
        .drop_obsolete(obsolete_at_sender, move |sent, to| {
            obsolete_at_receiver(sent, to, crashes)
        })
        // The network duplicates messages anyway, so heartbeats matter only in recoveries.
        .never("fire Heartbeat")
        .symmetric(cluster.all())
}

/// The correct machine, with all properties.
fn correct(cluster: Cluster, scripts: &[&str]) -> Model {
    reduced(cluster, scripts, &Variant::correct)
}

fn crash_stop(correct: Store) -> Variant<Store> {
    let me = correct.me;
    Variant::correct(correct).bounded(CrashStop(me))
}

fn make(mutant: Mutant) -> impl Fn(Store) -> Variant<Store> {
    move |correct| {
        let me = correct.me;
        Variant::mutant(correct, Bug { me, mutant })
    }
}

/// A world with a seeded bug. It has no reductions, because they could hide the bug.
fn mutant(mutant: Mutant, cluster: Cluster, scripts: &[&str]) -> Model {
    world(cluster, scripts, &make(mutant)).named(&name_of(mutant))
}

/// The strong store, its worlds and its seeded bugs.
pub fn protocol() -> Protocol {
    let worlds = (live_worlds().into_iter())
        .chain(safe_worlds())
        .chain(request_ids::worlds())
        .chain(forwarding::worlds())
        .chain(served::worlds())
        .chain(lasting_cuts::worlds())
        .chain(growth::worlds())
        .chain(large_worlds());
    let mutants = (mutants_of_leaders().into_iter())
        .chain(mutants_of_members())
        .chain(request_ids::mutants())
        .chain(forwarding::mutants())
        .chain(served::mutants())
        .chain(lasting_cuts::mutants())
        .chain(growth::mutants());
    Protocol {
        name: "store",
        summary: "the strong store: two phases, a majority, and terms that fence off old leaders",
        worlds: worlds.collect(),
        mutants: mutants.collect(),
        obligations: obligations(),
    }
}

#[expect(clippy::too_many_lines, reason = "a list of checks")]
fn live_worlds() -> Vec<Check> {
    vec![
        Check::holds(23_975, 133_721, || {
            correct(THREE, &["A", "r"])
                .named("put-and-get")
                .describe("three members, two terms; one client puts, another gets")
                .except(ABORTED)
        }),
        Check::holds(25_390, 128_440, || {
            correct(THREE, &["A", "B"])
                .named("two-puts")
                .describe("three members, two terms; two clients put")
                .except(SEEN)
        }),
        Check::holds(540, 1_155, || {
            correct(TWO, &["A", "r"])
                .named("two-members")
                .describe("two members, two terms; one client puts, another gets")
                .except(TWO_LEADERS)
                .except(FENCED_CALLED)
                .except(ABORTED)
        })
        .cross_checked(),
        Check::holds(465, 1_042, || {
            correct(CRASH_OF_TWO, &["A"])
                .named("two-members-crash")
                .describe("two members, two terms, one crash; a client puts")
                .except(TWO_LEADERS)
                .except(FENCED_CALLED)
                .except(FINISHED)
                .except(ABORTED)
                .except(SEEN)
        })
        .cross_checked(),
        Check::holds(118_760, 684_141, || {
            correct(CRASH, &["A", "r"])
                .named("crash")
                .describe("three members, two terms, one crash; one client puts, another gets")
                .except(ABORTED)
        }),
        Check::holds(121_220, 661_816, || {
            reduced(
                Cluster {
                    stopped: 1,
                    ..CRASH
                },
                &["A", "r"],
                &crash_stop,
            )
            .named("crash-stop")
            .describe("three members, two terms, one crash for good; one client puts, another gets")
            .except(ABORTED)
        }),
        Check::holds_by_subsumption(135_050, 140_158, || {
            correct(CUT, &["A", "r"])
                .named("cut")
                .describe("three members, two terms, one cut; one client puts, another gets")
                .except(ABORTED)
        }),
        Check::holds(132_090, 707_177, || {
            correct(CRASH_AND_CUT, &["A"])
                .named("crash-and-cut")
                .describe("three members, two terms, one crash, one cut; a client puts")
                .except(FINISHED)
                .except(ABORTED)
                .except(SEEN)
        }),
        Check::holds_by_subsumption(64_742, 66_655, || {
            correct(THREE_TERMS, &["A", "r"])
                .named("three-terms")
                .describe("three members, three terms; one client puts, another gets")
                .except(ABORTED)
        }),
    ]
}

#[expect(clippy::too_many_lines, reason = "a list of checks")]
fn safe_worlds() -> Vec<Check> {
    vec![
        Check::holds_by_subsumption(41_037, 43_325, || {
            correct(THREE, &["A", "rr"])
                .named("two-gets")
                .describe("three members, two terms; one client puts, another gets twice")
                .except(ABORTED)
        }),
        Check::holds_by_subsumption(54_745, 57_159, || {
            correct(THREE, &["a", "br"])
                .named("swaps")
                .describe("three members, two terms; two clients compare and swap, one gets")
                .except(ABORTED)
                .sometimes_observed(MISMATCHED, |seen| seen.ghost.has_mismatch)
        }),
        Check::holds_by_subsumption(81_750, 84_844, || {
            correct(THREE, &["AB", "r"])
                .named("puts-and-get")
                .describe("three members, two terms; one client puts twice, another gets")
        }),
        Check::holds(153_667, 821_575, || {
            correct(CRASH, &["A", "B"])
                .named("crash-between-puts")
                .describe("three members, two terms, one crash; two clients put")
                .except(SEEN)
        }),
        Check::holds(354_004, 1_866_568, || {
            correct(CUT, &["A", "B"])
                .named("cut-between-puts")
                .describe("three members, two terms, one cut; two clients put")
                .except(SEEN)
        }),
        Check::holds(296_367, 1_761_374, || {
            let two_crashes = Cluster {
                crashes: 2,
                ..THREE
            };
            correct(two_crashes, &["A", "r"])
                .named("two-crashes")
                .describe("three members, two terms, two crashes; one client puts, another gets")
                .except(ABORTED)
        }),
        Check::holds(204_737, 1_090_250, || {
            correct(THREE_TERMS, &["A", "B"])
                .named("puts-in-three-terms")
                .describe("three members, three terms; two clients put")
                .except(SEEN)
        }),
        Check::holds_by_subsumption(198_805, 222_964, || {
            correct(THREE, &["A/B", "r"])
                .named("two-keys")
                .describe("three members, two terms; one client puts two keys, another gets one")
                .except(ABORTED)
        }),
        Check::holds_by_subsumption(223_907, 232_271, || {
            correct(THREE, &["A", "B", "r"])
                .named("three-clients")
                .describe("three members, two terms; two clients put, another gets")
        }),
        Check::holds_by_subsumption(70_028, 75_820, || {
            correct(FOUR, &["A", "r"])
                .named("four-members")
                .describe("four members, two terms; one client puts, another gets")
                .except(ABORTED)
        }),
        Check::holds(315_574, 2_943_870, || {
            let five = Cluster {
                members: 5,
                ..THREE
            };
            correct(five, &["A"])
                .named("five-members")
                .describe("five members, two terms; a client puts")
                .except(FINISHED)
                .except(ABORTED)
                .except(SEEN)
        })
        .deep(),
    ]
}

fn large_worlds() -> Vec<Check> {
    vec![
        Check::holds(1_656_096, 9_997_985, || {
            correct(CRASH_AND_CUT, &["A", "r"])
                .named("crash-and-cut-and-get")
                .describe(
                    "three members, two terms, one crash, one cut; one client puts, another gets",
                )
                .except(ABORTED)
        }),
        Check::holds(791_705, 4_780_958, || {
            let cluster = Cluster {
                crashes: 1,
                ..THREE_TERMS
            };
            correct(cluster, &["A", "r"])
                .named("three-terms-and-a-crash")
                .describe("three members, three terms, one crash; one client puts, another gets")
                .except(ABORTED)
        }),
    ]
}

/// Bugs of candidates and leaders.
#[expect(clippy::too_many_lines, reason = "a list of checks")]
fn mutants_of_leaders() -> Vec<Check> {
    let crash_in_one_term = Cluster { terms: 1, ..CRASH };
    vec![
        Check::violates(ONE_LEADER, 2, || {
            mutant(Mutant::LeadsWithoutVotes, TWO, &[])
                .describe("a member without a leader leads at once, without votes")
        }),
        Check::violates(SERVES, 0, || {
            mutant(Mutant::FixedLeader, THREE, &["A"])
                .describe("after the first leader no other is elected")
        }),
        Check::violates(ONE_LEADER, 8, move || {
            mutant(Mutant::ForgetsVote, crash_in_one_term, &[])
                .named("vote-forgotten")
                .describe("the vote is not persisted")
        }),
        Check::violates(ONE_LEADER, 7, move || {
            mutant(Mutant::ForgetsTerm, crash_in_one_term, &[])
                .named("term-forgotten")
                .describe("neither vote nor term is persisted")
        }),
        Check::violates(ONE_LEADER, 6, || {
            mutant(Mutant::VotesTwice, ONE_TERM, &[])
                .describe("a member votes for every candidate of a term")
        }),
        Check::violates(ONE_LEADER, 6, || {
            mutant(Mutant::NeverStepsDown, TWO, &[])
                .describe("a leader that learns of a later term leads that")
        }),
        Check::violates(FENCED, 11, || {
            mutant(Mutant::LeadsAfterRestart, CRASH, &["rr"])
                .describe("a leader that crashed continues to lead when it restarts")
        }),
        Check::violates(LINEARIZABLE, 12, || {
            mutant(Mutant::ReadsLocally, THREE, &["Ar"])
                .named("gets-unconfirmed")
                .describe(
                    "a leader answers gets from its own disk, without confirming that it leads",
                )
        }),
        Check::violates(LINEARIZABLE, 13, || {
            mutant(Mutant::DirtyReads, THREE, &["A", "rr"])
                .describe("a get returns a value that is prepared and not decided")
        }),
        Check::violates(FENCED, 10, || {
            mutant(Mutant::CountsLateAnswers, THREE, &["rr"])
                .named("late-reply")
                .describe("an answer to an earlier request counts for the present one")
        }),
        Check::violates(LINEARIZABLE, 12, || {
            mutant(Mutant::AbortUndoesNothing, THREE, &["Ar"]).describe(
                "after a timeout a leader reports a write as failed, and does not undo it",
            )
        }),
        Check::violates(LINEARIZABLE, 14, || {
            mutant(Mutant::UnknownReportedAsFailed, THREE, &["Ar"])
                .describe("a deposed leader reports a write of unknown outcome as failed")
        }),
        Check::violates(SURVIVES, 13, || {
            mutant(Mutant::AbortsByKey, THREE, &["AB"])
                .named("abort-by-key")
                .describe("an abort removes whatever is prepared of a key")
        }),
        Check::violates(ONE_VALUE, 11, || {
            mutant(Mutant::VersionsFromClock, THREE, &["AB"])
                .describe("versions are milliseconds, and two writes may share one")
        }),
        Check::violates(SERVES, 4, || {
            mutant(Mutant::NoRetries, THREE, &["A"]).describe("lost messages are not sent again")
        }),
        Check::violates(ONE_VALUE, 12, || {
            mutant(Mutant::NewLeaderSkipsQuery, THREE, &["AB"])
                .describe("a new leader goes by its own disk, and aborts what was committed")
        }),
        Check::violates(LINEARIZABLE, 14, || {
            mutant(Mutant::PresumesAbort, THREE, &["Ar"])
                .named("ignores-prepared")
                .describe("a new leader takes prepared records for aborted ones")
        }),
        Check::violates(ONLY_DECIDED, 12, || {
            mutant(Mutant::PresumesCommit, THREE, &["Ar"])
                .describe("a new leader takes prepared records for committed ones")
        }),
        Check::violates(SURVIVES, 6, || {
            mutant(Mutant::DecidesAlone, THREE, &["A"])
                .named("ignores-replies")
                .describe("a leader decides without waiting for acknowledgements")
        }),
        Check::violates(SURVIVES, 6, || {
            mutant(Mutant::CountsOnlyReachable, THREE, &["A"])
                .describe("members that do not answer in time are not counted as members")
        }),
        Check::violates(SURVIVES, 10, || {
            mutant(Mutant::HalfDecides, FOUR, &["A"])
                .describe("half of the members count as a majority")
        }),
        Check::violates(SURVIVES, 11, || {
            mutant(Mutant::CountsRepeatedAnswers, FOUR, &["A"])
                .named("reply-counted-twice")
                .describe("a repeated answer counts again")
        }),
    ]
}

/// Bugs of the members that store, and the correct machine on lying disks.
fn mutants_of_members() -> Vec<Check> {
    vec![
        Check::violates(FENCED, 8, || {
            mutant(Mutant::NoFencing, THREE, &["r"])
                .named("no-fencing-of-gets")
                .describe("members obey leaders of earlier terms")
        }),
        Check::violates(ONE_VALUE, 16, || {
            mutant(Mutant::NoFencing, THREE, &["A", "B"])
                .describe("members obey leaders of earlier terms, so that two write at once")
                .symmetric(THREE.all())
        }),
        Check::violates(SURVIVES, 8, || {
            mutant(Mutant::PrepareStoresNothing, THREE, &["A"])
                .describe("a member acknowledges a prepare, and persists nothing")
        }),
        Check::violates(SURVIVES, 12, || {
            mutant(Mutant::LastArrivalWins, THREE, &["AB"])
                .named("arrival-wins")
                .describe("a member keeps whatever record arrives last")
        }),
        Check::violates(ONLY_DECIDED, 7, || {
            mutant(Mutant::CommitsOnPrepare, THREE, &["A"])
                .describe("a member takes prepared records for committed ones")
        }),
        Check::violates(SURVIVES, 10, || {
            mutant(Mutant::NoDecisionLog, CRASH, &["A"])
                .describe("a leader does not persist its decisions")
        }),
        Check::violates(SURVIVES, 10, || {
            world(CRASH, &["A"], &Variant::correct)
                .named("lying-disk")
                .describe("a disk loses acknowledged writes")
                .disk(Disk::Lying)
        }),
    ]
}

/// The rules of `obsolete.rs` differ among terms, gets, keys, crashes and cuts, so there is a small
/// world for each.
fn obligations() -> Vec<Obligation> {
    let cut_of_two = Cluster { cuts: 1, ..TWO };
    let cut_in_one_term = Cluster {
        cuts: 1,
        ..ONE_TERM
    };
    vec![
        Obligation::obsolete("obsolete get", || correct(TWO, &["Ar"])),
        Obligation::obsolete("obsolete with two keys", || correct(TWO, &["A/B"])),
        Obligation::obsolete("obsolete retry", || correct(TWO, &["+*"])),
        Obligation::obsolete("obsolete with three members", || correct(ONE_TERM, &["A"])),
        Obligation::obsolete("obsolete with a crash", || correct(CRASH_OF_TWO, &["A"])),
        Obligation::obsolete("obsolete with a cut", move || correct(cut_of_two, &["A"])),
        Obligation::obsolete("obsolete after a last crash", || {
            reduced(CRASH_OF_TWO, &["A"], &crash_stop)
        }),
        // A restart forgets the leader, so a known leader's heartbeat may still matter.
        Obligation::obsolete("known heartbeats are obsolete in spite of crashes", || {
            let crash = Cluster {
                terms: 1,
                ..CRASH_OF_TWO
            };
            world(crash, &["A"], &Variant::correct).drop_obsolete(obsolete_at_sender, |sent, to| {
                obsolete_at_receiver(sent, to, false)
            })
        })
        .refuted(),
        Obligation::symmetric("symmetric put", || correct(ONE_TERM, &["A"])),
        Obligation::symmetric("symmetric elections", || correct(THREE, &[])),
        Obligation::symmetric("symmetric swap and get", || correct(TWO, &["ar"])),
        Obligation::symmetric("symmetric retry", || correct(TWO, &["+*"])),
        Obligation::symmetric("symmetric with a crash", || correct(CRASH_OF_TWO, &["A"])),
        Obligation::symmetric("symmetric with a cut", move || {
            correct(cut_in_one_term, &[])
        }),
        Obligation::symmetric("symmetric after a last crash", || {
            reduced(CRASH_OF_TWO, &["A"], &crash_stop)
        }),
        Obligation::symmetric("symmetric without fencing", || {
            mutant(Mutant::NoFencing, TWO, &["A"]).symmetric(TWO.all())
        }),
    ]
}
