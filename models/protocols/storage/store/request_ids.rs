//! Commands with request ids: each takes effect once, whoever leads and whatever is written in
//! between.

use quorate_checker::prefix::{N0, N1, client_calls, deliver, fire, pattern};
use quorate_storage::expired::Expired;
use quorate_storage::store::{Call, Message, Role, Store, Timer};

use super::properties::{ABORTED, FENCED_CALLED, FINISHED, LINEARIZABLE, SEEN, TWO_LEADERS};
use super::script::Op::{Add, DeleteWithSameId, Get, Increment, Put, Retry};
use super::script::Script;
use super::{Cluster, Model, THREE, TWO, correct, reduced, world};
use crate::kv::{CONFLICT, FORGOTTEN, RETRIED, without_expiry};
use crate::prelude::*;

/// Under one leader, a new command is executed, and is not refused as expired. This holds however
/// many others have written its key since its request id was chosen.
pub(super) const STAYS_NEW: &str = "a new command is not forgotten";
const OUTLASTED: &str = "a command is executed after the records of its time have expired";
const GROUPED: &str = "two increments become one version";

const ONE_TERM: Cluster = Cluster { terms: 1, ..TWO };

/// A cluster that keeps, for each key, the completion record of only one client. That record holds
/// the client's last request id and reply, by which a retry is recognized.
const ONE_RECORD: Cluster = Cluster { clients: 1, ..TWO };

/// Three clients increment under one leader, which keeps the record of one client. All have chosen
/// their request ids before the first write, and the first `waiting` of them have already called.
fn new_commands(waiting: usize, make: Make<'_, Store>) -> Model {
    let mut prefix = vec![
        fire(N0, pattern!(Timer::Election)),
        deliver(N0, N1, pattern!(Message::RequestVote { .. })),
        deliver(N1, N0, pattern!(Message::Vote { .. })),
    ];
    prefix.extend((0..waiting).map(|client| client_calls(client, N0)));
    let words = match waiting {
        0 => "n0 is elected",
        _ => "n0 is elected, and the clients call it",
    };
    let cluster = Cluster {
        terms: 1,
        ..ONE_RECORD
    };
    world(cluster, &[&[Increment], &[Increment], &[Increment]], make)
        .always(observed(STAYS_NEW), |seen| !seen.ghost.clients.forgotten)
        .begins_after(words, &prefix)
}

pub(super) fn worlds() -> Vec<Check> {
    vec![
        Check::holds(|| {
            new_commands(0, &Variant::correct)
                .named("new-commands")
                .describe("two members keep the record of one client; three increment in one term")
                .never(kind!(fire Timer::Election))
                .never(kind!(fire Timer::Heartbeat))
                .never(kind!(deliver Message::RequestVote))
                .never(kind!(deliver Message::Vote))
                .except(TWO_LEADERS)
                .except(FENCED_CALLED)
                .except(FINISHED)
                .except(ABORTED)
                .except(SEEN)
        }),
        Check::holds(|| {
            correct(THREE, &[&[Increment, Retry]])
                .sometimes(observed(RETRIED), |seen| seen.ghost.clients.has_retried())
                .named("retry")
                .describe("three members, two terms; a client increments, and retries that")
                .except(ABORTED)
                .except(SEEN)
        }),
        Check::holds_by_subsumption(|| {
            correct(THREE, &[&[Increment, Retry], &[Put("A")]])
                .sometimes(observed(RETRIED), |seen| seen.ghost.clients.has_retried())
                .named("retry-between-puts")
                .describe("three members, two terms; one client retries an increment, another puts")
                .except(SEEN)
        })
        .deep(),
        Check::holds(|| {
            correct(THREE, &[&[Increment, DeleteWithSameId]])
                .sometimes(observed(CONFLICT), |seen| seen.ghost.clients.has_conflict())
                .named("id-conflict")
                .describe("three members, two terms; a client uses one request id for two commands")
                .except(ABORTED)
                .except(SEEN)
        }),
        Check::holds_by_subsumption(|| {
            correct(
                ONE_RECORD,
                &[&[Increment, Retry], &[Increment], &[Increment]],
            )
            .sometimes(observed(OUTLASTED), |seen| {
                let mut values = seen.ghost.decided.values();
                values.any(|(_, value)| value.as_deref() == Some("3"))
            })
            .sometimes(observed(FORGOTTEN), |seen| seen.ghost.clients.forgotten)
            .named("expiry-while-waiting")
            .describe("two members keep the record of one client; three increment, one retries")
            .except(TWO_LEADERS)
            .except(FENCED_CALLED)
            .except(ABORTED)
            .except(SEEN)
        }),
        Check::holds_by_subsumption(|| {
            correct(TWO, &[&[Add], &[Add], &[Add], &[Get]])
                .sometimes(observed(GROUPED), |seen| {
                    let third = seen.ghost.decided.get(&("x".into(), 2));
                    third.is_some_and(|(_, value)| value.as_deref() == Some("3"))
                })
                .named("groups")
                .describe("two members, two terms; three increments without request ids, and a get")
                .except(TWO_LEADERS)
                .except(FENCED_CALLED)
                .except(ABORTED)
        }),
    ]
}

pub(super) fn bugs() -> Vec<Check> {
    fn buggy(bug: Bug, cluster: Cluster, scripts: &[Script]) -> Model {
        reduced(cluster, scripts, &with(bug)).named(&name_of(bug))
    }
    vec![
        Check::violates(LINEARIZABLE, || {
            buggy(Bug::NoRequestIds, ONE_TERM, &[&[Increment, Retry]])
                .describe("a retried command is executed again")
        }),
        Check::violates(LINEARIZABLE, || {
            let cluster = Cluster {
                terms: 1,
                ..ONE_RECORD
            };
            buggy(
                Bug::ExpiredSessionAccepted,
                cluster,
                &[&[Increment, Retry], &[Increment]],
            )
            .describe("a client whose record is forgotten counts as a new one")
        }),
        Check::violates(STAYS_NEW, || {
            new_commands(3, &with(Bug::IdsExpireInQueue))
                .named(&name_of(Bug::IdsExpireInQueue))
                .describe("a request id expires while its command waits at the leader")
        }),
        Check::violates(STAYS_NEW, || {
            new_commands(0, &with(Bug::IdsExpireUnused))
                .named(&name_of(Bug::IdsExpireUnused))
                .describe("a request id expires before its command reaches the leader")
        }),
    ]
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Bug {
    NoRequestIds,
    ExpiredSessionAccepted,
    IdsExpireInQueue,
    IdsExpireUnused,
}

impl Modification<Store> for Bug {
    fn modify_input(
        &self,
        _: &Store,
        _: &mut State<Store>,
        mut input: Input<Store>,
        _: &mut Outbox<Store>,
    ) -> Option<Input<Store>> {
        if let Input::Call(Call::Command {
            call_id,
            request_id,
            ..
        }) = &mut input
            && *self == Self::NoRequestIds
        {
            request_id.serial = *call_id;
        }
        Some(input)
    }

    fn modify_output(
        &self,
        _: &Store,
        _: &State<Store>,
        state: &mut State<Store>,
        mut outputs: Vec<Output<Store>>,
    ) -> Vec<Output<Store>> {
        if let Role::Leader(leader) = &state.volatile.role
            && (*self == Self::IdsExpireInQueue
                || (*self == Self::IdsExpireUnused && leader.work.is_empty()))
        {
            state.volatile.expired = Expired::default();
        }
        if *self != Self::ExpiredSessionAccepted {
            return outputs;
        }
        for key in state.durable.records.keys().cloned().collect::<Vec<_>>() {
            if let Some(mut record) = state.durable.records.remove(&key) {
                record.sessions = without_expiry(&record.sessions);
                state.durable.records.insert(key, record);
            }
        }
        for output in &mut outputs {
            if let Output::Send { message, .. } = output
                && let Message::Prepare { write, .. } | Message::Commit { write, .. } = message
            {
                write.sessions = without_expiry(&write.sessions);
            }
        }
        outputs
    }
}
