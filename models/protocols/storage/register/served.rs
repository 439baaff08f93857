//! The register as `quorate serve` runs it by default: majorities, and atomic reads.
//!
//! The predicates that take a `Trial` give inputs to a copy of a node, in every reachable state,
//! and check how the copy reacts.

use quorate_storage::register::{
    Call, Event, KEY_BYTES_MAX, Message, Operation, PENDING_MAX, Phase, Reads, Refusal, Register,
    Tag, Timer, VALUE_BYTES_MAX, Version,
};

use super::obsolete::{obsolete_at_receiver, obsolete_at_sender};
use super::script::Op::{Get, Put};
use super::script::Script;
use super::{Bug, Cluster, FAIR_RUNS, Model, world};
use crate::prelude::*;
use crate::trials::{
    self, BUSY, CALL_ID, Entry, INVALID, OUTSIDER, PROMPT, REFUSALS, TIMERS, Trial,
};

/// Under every cut of one node or one link, each node that is connected to a majority completes its
/// operations, and serves a new put.
const UNDER_CUTS: &str = "serves while a cut lasts";
/// Once faults have ended, no operation stays pending, even if a minority stays down.
const FREED: &str = "pending operations are freed";

/// A world with all properties but [`BUSY`] and [`FAIR_RUNS`].
fn served(replicas: usize, clients: &[Script], make: Make<'_, Register>) -> Model {
    let all = NodeSet::first(replicas);
    let cluster = Cluster {
        replicas,
        coordinators: 0,
        read: all.majority(),
        write: all.majority(),
        reads: Reads::Atomic,
    };
    let world = world("", cluster, clients, make);
    let world = trials::always(world, REFUSALS, refuses_exactly);
    let world = trials::always(world, INVALID, ignores_invalid_messages);
    trials::always(world, TIMERS, has_its_timers).recovers_with(
        PROMPT,
        0,
        |state| nobody_waits(state.clients),
        |recovery| {
            recovery
                .when(|state| nobody_waits(state.clients))
                .without_history()
                .without_messages()
        },
    )
}

fn correct(replicas: usize, clients: &[Script]) -> Model {
    served(replicas, clients, &Variant::correct)
        .drop_obsolete(obsolete_at_sender, obsolete_at_receiver)
}

/// True if none of these nodes has a pending operation.
fn are_idle(state: &Snapshot<'_, Variant<Register>, super::History>, nodes: NodeSet) -> bool {
    let mut running = state.running();
    running.all(|(id, node)| !nodes.contains(id) || node.volatile.pending.is_empty())
}

/// Adds [`UNDER_CUTS`] and [`FREED`].
fn with_lasting_cuts(world: Model) -> Model {
    let all = NodeSet::first(world.len());
    let bound = Duration::from_secs(1);
    world
        .tolerates_cuts(
            UNDER_CUTS,
            bound,
            Cut::partial(all),
            move |state, cut| are_idle(state, cut.with_majority(all)),
            |recovery, cut| {
                let able = cut.with_majority(all);
                let put = Call::Put {
                    call_id: CALL_ID,
                    key: "x".into(),
                    value: "new".into(),
                };
                // The put is made at each node in `able`. The put is never refused, so a node
                // without a pending operation has completed it.
                recovery
                    .without_history()
                    .then_reaches(able, put, move |nodes| {
                        let mut nodes = all.iter().zip(nodes).filter(|(id, _)| able.contains(*id));
                        nodes.all(|(_, node)| {
                            node.up().is_some_and(|it| it.volatile.pending.is_empty())
                        })
                    })
            },
        )
        .recovers_with(
            FREED,
            bound,
            move |state| are_idle(state, all),
            |recovery| {
                recovery
                    .without_history()
                    .despite(all.len() - all.majority(), all)
            },
        )
}

pub(super) fn worlds() -> Vec<Check> {
    vec![
        Check::holds(|| {
            trials::always(correct(3, &[&[Put("A")], &[Get]]), BUSY, is_busy_when_full)
                .eventually(of_clients(FAIR_RUNS), nobody_waits)
                .named("served-crash")
                .describe("as served: 3 replicas, n0 may crash; one client puts, another gets")
                .crashes(0..1, 1)
                .never(kind!(fire Timer::Retry))
        }),
        Check::holds(|| {
            correct(3, &[&[Put("A"), Put("B"), Get]])
                .named("served-in-a-row")
                .describe(
                    "as served: 3 replicas, n0 may crash; a client of n0 and n1 puts twice and \
                     gets",
                )
                .contacts(NodeSet::first(2))
                .crashes(0..1, 1)
                .except("operations overlap")
                .never(kind!(fire Timer::Retry))
        }),
        Check::holds(|| {
            with_lasting_cuts(correct(3, &[&[Put("A")], &[Get]]))
                .named("served-lasting-cuts")
                .describe("as served: 3 replicas; a put and a get at n0 or n1; then any cut lasts")
                .contacts(NodeSet::first(2))
                .never(kind!(fire Timer::Retry))
        }),
        Check::holds(|| {
            correct(1, &[&[Get, Put("A"), Get], &[Put("B"), Get]])
                .named("served-alone")
                .describe("as served: 1 replica, 1 crash; two clients put and get")
                .crashes(0..1, 1)
                // Every call returns in the step that receives it.
                .except("operations overlap")
                .except("a get sees a put that has not returned")
        }),
    ]
}

pub(super) fn bugs() -> Vec<Check> {
    let seeded = |bug: trials::Bug| bug.label(served(2, &[&[Put("A")]], &with(bug)));
    vec![
        Check::violates(REFUSALS, move || seeded(trials::Bug::SilentRefusals)),
        Check::violates(BUSY, move || {
            trials::always(seeded(trials::Bug::SilentlyBusy), BUSY, is_busy_when_full)
        }),
        Check::violates(INVALID, move || seeded(trials::Bug::OutsiderAdmitted)),
        Check::violates(TIMERS, move || seeded(trials::Bug::TimersNotCancelled)),
        Check::violates(PROMPT, move || seeded(trials::Bug::SentOnlyByTimers)),
        Check::violates(UNDER_CUTS, || {
            let bug = Bug::AsksOneQuorum;
            with_lasting_cuts(served(3, &[&[Put("A")]], &with(bug)))
                .only(&[UNDER_CUTS])
                .named(&name_of(bug))
                .describe("a coordinator asks only the next replica, with which it has a quorum")
        }),
        Check::violates(FREED, || {
            let bug = Bug::AnsweredOperationKept;
            with_lasting_cuts(served(3, &[&[Put("A")]], &with(bug)))
                .only(&[FREED])
                .named(&name_of(bug))
                .describe("an operation stays pending after its call has returned")
        }),
    ]
}

/// True if the node refuses a call as too long exactly when its key or value exceeds the limit.
fn refuses_exactly(node: &Trial<Register>) -> bool {
    let call_id = CALL_ID;
    let too_long = || Event::Refused {
        call_id,
        refusal: Refusal::TooLong,
    };
    let entries = Entry::around(KEY_BYTES_MAX, VALUE_BYTES_MAX);
    entries.into_iter().all(|entry| {
        let get = Call::Get {
            call_id,
            key: entry.key.clone(),
        };
        let put = Call::Put {
            call_id,
            key: entry.key,
            value: entry.value,
        };
        node.refuses_iff(entry.is_key_too_long, get, too_long())
            && node.refuses_iff(entry.is_too_long, put, too_long())
    })
}

/// True if a node with `PENDING_MAX` pending operations refuses the next call as busy. Filling a
/// node takes a thousand steps, so only nodes that have done nothing yet are tested.
fn is_busy_when_full(node: &Trial<Register>) -> bool {
    if node.state.volatile.next > 0 || !node.state.durable.versions.is_empty() {
        return true;
    }
    let get = |call_id| Call::Get {
        call_id,
        key: "x".into(),
    };
    let refusal = Refusal::Busy;
    node.is_full_after(PENDING_MAX, get, |call_id| Event::Refused {
        call_id,
        refusal,
    })
}

/// A version that is newer than any that the clients of a world write.
fn newest(value: String) -> Version {
    Version {
        tag: Tag {
            number: 100,
            writer: Some(OUTSIDER),
        },
        value: Some(value),
    }
}

fn ignores_invalid_messages(node: &Trial<Register>) -> bool {
    let operation = Operation::default();
    let no_replica = node.with_machine(Register {
        me: OUTSIDER,
        ..*node.machine()
    });
    let entries = Entry::around(KEY_BYTES_MAX, VALUE_BYTES_MAX);
    let checks_requests = entries.into_iter().all(|entry| {
        let query = Message::Query {
            operation,
            key: entry.key.clone(),
        };
        let store = Message::Store {
            operation,
            key: entry.key,
            version: newest(entry.value),
        };
        // Any node may coordinate, but only replicas answer.
        node.ignores(OUTSIDER, store.clone()) == entry.is_too_long
            && no_replica.ignores(NodeId(0), query)
            && no_replica.ignores(NodeId(0), store)
    });
    let mut pending = node.state.volatile.pending.iter();
    checks_requests && pending.all(|(number, it)| counts_only_awaited(node, *number, it.phase))
}

/// True if an operation counts the replies of the members that it waits for, and no other replies.
fn counts_only_awaited(node: &Trial<Register>, number: u64, phase: Phase) -> bool {
    let members = node.machine().quorums.members();
    let this_boot = node.state.durable.incarnation;
    members.iter().chain([OUTSIDER]).all(|from| {
        [this_boot, this_boot.wrapping_sub(1)]
            .into_iter()
            .all(|incarnation| {
                let operation = Operation {
                    incarnation,
                    number,
                };
                let answer = Message::Answer {
                    operation,
                    version: newest("new".into()),
                };
                let stored = Message::Stored { operation };
                let (reply, of_other_phase) = match phase {
                    Phase::Query { .. } => (answer, stored),
                    Phase::Store { .. } => (stored, answer),
                };
                let is_awaited = incarnation == this_boot && awaited(members, phase).contains(from);
                node.ignores(from, reply) != is_awaited && node.ignores(from, of_other_phase)
            })
    })
}

/// The members that have not replied in this phase.
fn awaited(members: NodeSet, phase: Phase) -> NodeSet {
    let (Phase::Query { answered, .. } | Phase::Store { stored: answered }) = phase;
    members.difference(answered)
}

/// True if the node has one retry timer for each pending operation and no other timer, and each
/// retry goes to exactly the members that have not replied.
fn has_its_timers(node: &Trial<Register>) -> bool {
    let members = node.machine().quorums.members();
    let volatile = &node.state.volatile;
    let retries = volatile.pending.keys().copied().map(Timer::Retry);
    node.timers == retries.collect()
        && node.ignores_timer(Timer::Retry(volatile.next))
        && volatile.pending.iter().all(|(number, pending)| {
            node.clone().fire(Timer::Retry(*number)).receivers() == awaited(members, pending.phase)
        })
}
