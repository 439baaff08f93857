//! Commands with request ids, in the CP setting. Each command takes effect once, whichever node
//! leads and whatever is written between its attempts.

use quorate_checker::prefix::{N0, N1, N2, client_calls, deliver, pattern};
use quorate_storage::cap::{Call, Cap, Effect, Event, Message, Origin, Pending, Setting, Timer};
use quorate_storage::expired::Expired;
use quorate_values::kv::{self, Reply, RequestId};

use super::obsolete::{obsolete_at_receiver, obsolete_at_sender};
use super::properties::LINEARIZABLE;
use super::script::CommandOp::{Add, DeleteWithSameId, Get, Increment, Put, PutOtherKey, Retry};
use super::script::CommandScript;
use super::{KEY, machines, recovering};
use crate::kv::{CONFLICT, ClientHistory, FORGOTTEN, RETRIED, RETRY, operation_id, without_expiry};
use crate::prelude::*;

/// Under one leader, a new command is executed, however many others have written its key since its
/// request id was chosen.
const STAYS_NEW: &str = "a new command is not forgotten";
const OUTLASTED: &str = "a command is executed after the records of its time have expired";

/// The commands of clients, and their replies.
#[derive(Clone, PartialEq, Eq, Hash, Default)]
pub(super) struct History(pub(super) ClientHistory);

impl fmt::Debug for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl<M: Machine<Call = Call, Event = Event>> Ghost<M> for History {
    fn call_id(call: &Call) -> Option<CallId> {
        <super::History as Ghost<M>>::call_id(call)
    }

    fn finished(event: &Event) -> Option<CallId> {
        <super::History as Ghost<M>>::finished(event)
    }

    fn on_call(&mut self, _: usize, _: NodeId, call: &Call) {
        let (call_id, operation) = match call.clone() {
            Call::Put {
                call_id,
                key,
                value,
            } => (call_id, kv::Operation::Put { key, value }),
            Call::Delete { call_id, key } => (call_id, kv::Operation::Delete { key }),
            Call::Get { call_id, key } => (call_id, kv::Operation::Get { key }),
            Call::Command {
                call_id, operation, ..
            }
            | Call::Apply { call_id, operation } => (call_id, operation),
        };
        self.0.asked(operation_id(call_id), operation);
    }

    fn on_event(&mut self, _: NodeId, event: &Event) {
        let (call_id, reply) = match event {
            Event::Done { call_id, .. } => (call_id, Reply::Done),
            Event::Got { call_id, value, .. } => (call_id, Reply::Value(value.clone())),
            Event::Replied { call_id, reply, .. } => (call_id, reply.clone()),
            Event::Refused {
                call_id,
                effect: Effect::None,
                ..
            } => return self.0.refused(operation_id(*call_id)),
            // The outcome of this refused command is unknown.
            Event::Refused { .. } | Event::Elected { .. } => return,
        };
        self.0.replied(operation_id(*call_id), &reply);
    }
}

/// Translates a script into the calls of one client.
fn script(client: u64, ops: CommandScript, call_ids: &mut CallId) -> Vec<Call> {
    let mut calls: Vec<Call> = Vec::new();
    let mut serial = 0;
    for &op in ops {
        let mut last = calls.last().cloned();
        if let (Retry, Some(Call::Command { call_id, .. })) = (op, &mut last) {
            *call_id += RETRY;
            calls.extend(last);
            continue;
        }
        let call_id = *call_ids;
        *call_ids += 1;
        serial += u64::from(op == Increment);
        let key = KEY.to_owned();
        let command = |operation| Call::Command {
            call_id,
            request_id: RequestId::new(client, serial),
            operation,
        };
        calls.push(match op {
            Increment => command(kv::Operation::Increment { key, by: 1 }),
            Add => Call::Apply {
                call_id,
                operation: kv::Operation::Increment { key, by: 1 },
            },
            DeleteWithSameId => command(kv::Operation::Delete { key }),
            Get => Call::Get { call_id, key },
            Put(value) => Call::Put {
                call_id,
                key,
                value: value.to_owned(),
            },
            PutOtherKey(value) => Call::Put {
                call_id,
                key: "y".to_owned(),
                value: value.to_owned(),
            },
            Retry => unreachable!("a retry follows a command"),
        });
    }
    calls
}

/// A world of `nodes` nodes, which keep the completion records (latest replies) of `clients_max`
/// clients for each key.
fn world(
    nodes: usize,
    clients_max: u32,
    scripts: &[CommandScript],
    make: Make<'_, Cap>,
) -> World<Variant<Cap>, History> {
    let setting = Setting::Leader {
        claims_max: 1,
        clients_max,
    };
    let mut world = without_clients(machines(nodes, setting, make));
    let mut call_ids = 0;
    for (client, ops) in (0..).zip(scripts) {
        world = world.client(script(client, ops, &mut call_ids));
    }
    world
}

/// A world of these nodes that checks linearizability and progress. The caller adds the clients.
pub(super) fn without_clients(machines: Vec<Variant<Cap>>) -> World<Variant<Cap>, History> {
    recovering(World::new("", machines, History::default()))
        .refines(super::refinement())
        .always(observed(LINEARIZABLE), |seen| seen.ghost.0.linearizable)
        .drop_obsolete(obsolete_at_sender, obsolete_at_receiver)
}

/// Three clients increment at one node, which keeps the record of one client. All have chosen their
/// request ids before the first write.
fn new_commands(make: Make<'_, Cap>) -> World<Variant<Cap>, History> {
    let client: (NodeId, CommandScript) = (N0, &[Increment]);
    at_nodes(2, 1, &[client; 3], make).always(observed(STAYS_NEW), |seen| !seen.ghost.0.forgotten)
}

/// A world whose clients call fixed nodes. A key keeps the record of one client.
fn at_nodes(
    nodes: usize,
    claims_max: u32,
    clients: &[(NodeId, CommandScript)],
    make: Make<'_, Cap>,
) -> World<Variant<Cap>, History> {
    let setting = Setting::Leader {
        claims_max,
        clients_max: 1,
    };
    let mut world = without_clients(machines(nodes, setting, make));
    let mut call_ids = 0;
    for (client, (node, ops)) in (0..).zip(clients) {
        world = world.client_at(*node, script(client, ops, &mut call_ids));
    }
    world
}

/// Two nodes, of which n0 leads and has executed an increment. The other clients follow.
fn led_by_n0(
    others: &[(NodeId, CommandScript)],
    make: Make<'_, Cap>,
) -> World<Variant<Cap>, History> {
    let first: &[(NodeId, CommandScript)] = &[(N0, &[Increment])];
    at_nodes(2, 2, &[first, others].concat(), make)
        .begins_after(super::AFTER_FIRST_WRITE, super::FIRST_WRITE_DONE)
}

/// n0 leads, and may crash. A client of n1 increments without a request id, and one of n0 gets.
fn passed_write(make: Make<'_, Cap>) -> World<Variant<Cap>, History> {
    led_by_n0(&[(N1, &[Add]), (N0, &[Get])], make).crashes(NodeSet::first(1), 1)
}

/// n0 has executed two increments, of which the second has expired the record of the first. No
/// other node has stored them. n1 has then executed two others in their place, and n0 knows that.
fn discarded_writes(make: Make<'_, Cap>) -> World<Variant<Cap>, History> {
    let clients: &[(NodeId, CommandScript)] = &[
        (N0, &[Increment, Retry]),
        (N0, &[Increment]),
        (N1, &[Increment]),
        (N1, &[Increment]),
    ];
    let query = pattern!(Message::Query { .. });
    let answer = pattern!(Message::Answer { .. });
    let second_query = pattern!(Message::Query { operation, .. } if operation.number == 1);
    let second_answer = pattern!(Message::Answer { operation, .. } if operation.number == 1);
    let second_store = pattern!(Message::Store { operation, .. } if operation.number == 1);
    let second_stored = pattern!(Message::Stored { operation } if operation.number == 1);
    at_nodes(3, 1, clients, make).begins_after(
        "n0 executes two increments that no other node stores, and n1 deposes it and completes \
         two others",
        &[
            client_calls(0, N0),
            deliver(N0, N1, query),
            deliver(N1, N0, answer),
            client_calls(1, N0),
            deliver(N0, N1, second_query),
            deliver(N1, N0, second_answer),
            client_calls(2, N1),
            deliver(N1, N2, query),
            deliver(N2, N1, answer),
            deliver(N1, N2, pattern!(Message::Store { .. })),
            deliver(N2, N1, pattern!(Message::Stored { .. })),
            client_calls(3, N1),
            deliver(N1, N2, second_query),
            deliver(N2, N1, second_answer),
            deliver(N1, N0, second_store),
            deliver(N0, N1, second_stored),
        ],
    )
}

pub(super) fn worlds() -> Vec<Check> {
    let mut all = retry_worlds();
    all.extend(leader_worlds());
    all
}

/// The worlds in which commands follow the leader.
fn leader_worlds() -> Vec<Check> {
    vec![
        Check::holds(|| {
            led_by_n0(&[(N1, &[Increment, Retry, Get])], &Variant::correct)
                .sometimes(observed(RETRIED), |seen| seen.ghost.0.has_retried())
                .named("cp-passed-commands")
                .describe("CP: n0 leads; a client of n1 increments, retries that, and gets")
        }),
        Check::holds(|| {
            passed_write(&Variant::correct)
                .sometimes("a write is entrusted to the leader", |state| {
                    let mut passed = state
                        .running()
                        .flat_map(|(_, it)| it.volatile.passed.values());
                    passed.any(Pending::is_entrusted)
                })
                .named("cp-passed-write")
                .describe("CP: n0 leads, gets, and may crash; n1 increments without a request id")
                // The only command is in the fixed beginning.
                .never(kind!(call Call::Command))
        }),
        Check::holds(|| {
            discarded_writes(&Variant::correct)
                .sometimes(observed(FORGOTTEN), |seen| seen.ghost.0.forgotten)
                .named("cp-discarded-writes")
                .describe("CP: n1 has discarded two increments of n0; one of them is retried at n0")
                // n0 has learnt of the new epoch in the fixed beginning.
                .never(kind!(deliver Message::Behind))
                .never(kind!(fire Timer::Retry))
        }),
    ]
}

fn retry_worlds() -> Vec<Check> {
    vec![
        Check::holds(|| {
            new_commands(&Variant::correct)
                .named("cp-new-commands")
                .describe("CP: two nodes that keep the record of one client; three increment at n0")
                .never(kind!(fire Timer::Retry))
        }),
        Check::holds_by_subsumption(|| {
            world(3, 2, &[&[Increment, Retry], &[Put("A")]], &Variant::correct)
                .sometimes(observed(RETRIED), |seen| seen.ghost.0.has_retried())
                .named("cp-retry-between-puts")
                .describe("CP: three nodes; one client retries an increment, another puts")
        })
        .deep(),
        Check::holds(|| {
            world(3, 2, &[&[Increment, DeleteWithSameId]], &Variant::correct)
                .sometimes(observed(CONFLICT), |seen| seen.ghost.0.has_conflict())
                .named("cp-id-conflict")
                .describe("CP: three nodes; a client uses one request id for two commands")
        }),
        Check::holds_by_subsumption(|| {
            let scripts: &[CommandScript] = &[&[Increment, Retry], &[Increment], &[Increment]];
            world(2, 1, scripts, &Variant::correct)
                .sometimes(OUTLASTED, |state| {
                    let mut disks = state.durable_states();
                    disks.any(|(_, disk)| disk.version(KEY).value.as_deref() == Some("3"))
                })
                .named("cp-expiry-while-waiting")
                .describe(
                    "CP: two nodes keep the record of one client; three increment, one retries",
                )
        })
        .deep(),
    ]
}

pub(super) fn bugs() -> Vec<Check> {
    let mut all = retry_bugs();
    all.extend([
        Check::violates(LINEARIZABLE, || {
            discarded_writes(&with(Bug::ExpiredOutliveEpoch))
                .named("cp-expired-outlive-epoch")
                .describe("a node that leads again trusts the expired records of its earlier epoch")
        }),
        Check::violates(LINEARIZABLE, || {
            led_by_n0(
                &[(N1, &[Increment, Get])],
                &with(Bug::RepetitionHasNoEffect),
            )
            .named("cp-passed-without-effect")
            .describe("a command that was passed to the leader is refused as without effect")
        }),
        Check::violates(LINEARIZABLE, || {
            led_by_n0(&[(N1, &[Add])], &with(Bug::TakenForgotten))
                .named("cp-taken-forgotten")
                .describe("a leader executes every copy of a passed write")
        }),
        Check::violates(LINEARIZABLE, || {
            passed_write(&with(Bug::PassOutlivesEpoch))
                .named("cp-pass-outlives-epoch")
                .describe("a node that leads again takes a write that was passed to it before")
        }),
        Check::violates(LINEARIZABLE, || {
            led_by_n0(&[(N1, &[Add])], &with(Bug::EntrustedTakenBack))
                .named("cp-entrusted-taken-back")
                .describe("a follower executes a write without a request id that it has passed on")
        }),
    ]);
    all
}

fn retry_bugs() -> Vec<Check> {
    let buggy =
        |bug: Bug, nodes, clients_max, scripts| world(nodes, clients_max, scripts, &with(bug));
    vec![
        Check::violates(LINEARIZABLE, move || {
            buggy(
                Bug::BlindPuts,
                3,
                2,
                &[&[Increment, Retry], &[PutOtherKey("a"), Put("A")]],
            )
            .begins_after(super::AFTER_FIRST_WRITE, super::FIRST_WRITE_DONE)
            .named("cp-blind-puts")
            .describe(
                "a new leader puts without a query, and drops the records of earlier commands",
            )
        }),
        Check::violates(LINEARIZABLE, move || {
            buggy(
                Bug::ExpiredSessionAccepted,
                2,
                1,
                &[&[Increment, Retry], &[Increment]],
            )
            .named("cp-expired-session-accepted")
            .describe("a client whose record is forgotten counts as a new one")
        }),
        Check::violates(STAYS_NEW, || {
            new_commands(&with(Bug::IdsExpireInQueue))
                .begins_after(
                    "all three clients call n0",
                    &[0, 1, 2].map(|client| client_calls(client, N0)),
                )
                .named("cp-ids-expire-in-queue")
                .describe("a request id expires while its command waits for a majority")
        }),
        Check::violates(STAYS_NEW, || {
            new_commands(&with(Bug::IdsExpireUnused))
                .named("cp-ids-expire-unused")
                .describe("a request id expires before its command reaches the leader")
        }),
    ]
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Bug {
    BlindPuts,
    ExpiredSessionAccepted,
    IdsExpireInQueue,
    IdsExpireUnused,
    ExpiredOutliveEpoch,
    RepetitionHasNoEffect,
    TakenForgotten,
    PassOutlivesEpoch,
    EntrustedTakenBack,
}

impl Bug {
    fn modify_pass(self, state: &mut State<Cap>, message: &mut Message) {
        let Message::Pass { epoch, command, .. } = message else {
            return;
        };
        if self == Self::PassOutlivesEpoch {
            *epoch = state.durable.epoch;
        }
        if self == Self::TakenForgotten && matches!(command, kv::Operation::Increment { .. }) {
            state.volatile.taken = Map::new();
        }
    }
}

/// The same node in a setting without completion records, in which a leader puts without a query.
fn without_records(cap: &Cap) -> Cap {
    let setting = Setting::Leader {
        claims_max: 1,
        clients_max: 0,
    };
    Cap { setting, ..*cap }
}

impl Modification<Cap> for Bug {
    fn modify_input(
        &self,
        correct: &Cap,
        state: &mut State<Cap>,
        mut input: Input<Cap>,
        out: &mut Outbox<Cap>,
    ) -> Option<Input<Cap>> {
        match (self, &mut input) {
            (_, Input::Message { message, .. }) => self.modify_pass(state, message),
            (Self::EntrustedTakenBack, Input::Timer(Timer::GiveUp(number))) => {
                if let Some(passed) = state.volatile.passed.get_mut(number) {
                    passed.origin = Origin::Call;
                }
            }
            (Self::BlindPuts, Input::Call(call @ Call::Put { .. })) => {
                without_records(correct).on_call(state, call.clone(), out);
                return None;
            }
            _ => {}
        }
        Some(input)
    }

    fn modify_output(
        &self,
        _: &Cap,
        before: &State<Cap>,
        state: &mut State<Cap>,
        mut outputs: Vec<Output<Cap>>,
    ) -> Vec<Output<Cap>> {
        let volatile = &mut state.volatile;
        if *self == Self::IdsExpireInQueue
            || (*self == Self::IdsExpireUnused && volatile.pending.is_empty())
        {
            volatile.expired = Expired::default();
        }
        if *self == Self::ExpiredOutliveEpoch && volatile.expired.is_empty() {
            volatile.expired = before.volatile.expired.clone();
        }
        if *self == Self::RepetitionHasNoEffect
            && let Some(last) = volatile.pending.last().map(|(number, _)| *number)
            && let Some(pending) = volatile.pending.get_mut(&last)
            && pending.origin == Origin::Repetition
        {
            pending.origin = Origin::Call;
        }
        let known = state.durable.version(KEY);
        if *self == Self::ExpiredSessionAccepted && known.sessions.forgotten() > 0 {
            let mut version = known.clone();
            version.sessions = without_expiry(&known.sessions);
            state.durable.versions.insert(KEY.to_owned(), version);
        }
        for output in &mut outputs {
            if *self == Self::ExpiredSessionAccepted
                && let Output::Send { message, .. } = output
                && let Message::Store { version, .. } | Message::Answer { version, .. } = message
            {
                version.sessions = without_expiry(&version.sessions);
            }
        }
        outputs
    }
}
