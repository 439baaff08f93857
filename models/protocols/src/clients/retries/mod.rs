//! The model of [`quorate_protocols::clients::retries`].
//!
//! Clients send requests to a server through *callers*. Each caller has a circuit *breaker*, a
//! *budget* for retries, and a *bulkhead* that limits each tenant to a *share* of calls in
//! progress. The breaker's *generation* is a counter of its changes of state, by which it
//! recognises answers to outdated attempts.

use quorate_checker::model::Draw;
use quorate_checker::refinement::REFINES;
use quorate_protocols::clients::retries::{
    Add, BreakerLimits, Call, Counting, Event, Message, Outcome, RECORDS_MAX, Request, RequestId,
    RetryLimits, Service, Stage, Tenant, Timeouts,
};

mod abstraction;
mod bugs;
mod history;
mod state_view;

pub use abstraction::{SPECIFICATION, refinement};
use bugs::Bug;
use history::{Breaker, History, Reached};

use crate::common::prelude::*;

const DONE_ONCE: Property = Property {
    name: "executed at most once",
    meaning: "No request is executed twice, and every executed request was made by a client.",
};
const ONE_RESULT: Property = Property {
    name: "one result",
    meaning: "Every answer to a request has the result of its one execution.",
};
const ONE_REQUEST: Property = Property {
    name: "one request per id",
    meaning: "A different request with the same id is refused and not executed.",
};
const DECLINED: Property = Property {
    name: "declined requests are not executed",
    meaning: "A request that the server has declined as impossible is not executed, then or \
        later.",
};
const OPEN: Property = Property {
    name: "open means no attempt",
    meaning: "While the breaker is open, no attempt is sent.",
};
const FEW_PROBES: Property = Property {
    name: "probes are bounded",
    meaning: "A half-open breaker has only a bounded number of trial attempts in progress.",
    // Only the attempts of the present generation count.
};
const CLOSED_BY: Property = Property {
    name: "closed by its own generation",
    meaning: "Only an attempt admitted since the breaker last became half open may close it.",
    // Such an attempt has the present generation.
};
const SHARES: Property = Property {
    name: "shares are kept",
    meaning: "No tenant has more calls in progress than its share.",
};
const NOBODY_SHED: Property = Property {
    name: "tenants are isolated",
    meaning: "The bulkhead refuses (sheds) a tenant's call only if that tenant's own share is \
        used up.",
};
const PAID: Property = Property {
    name: "retries are paid for",
    meaning: "A caller makes no more retries than its budget pays for.",
    // The budget consists of its initial savings, an amount for each new call, and periodic grants.
};
const FILLS: Property = Property {
    name: "the budget fills",
    meaning: "Once faults end, the retry budget grows until it can pay for a retry.",
};
const CALLS_RETURN: Property = Property {
    name: "calls return",
    meaning: "Once faults end, every call at a live caller ends.",
};
const NOTHING_LEFT: Property = Property {
    name: "no permit leaks",
    meaning: "Once faults end, all calls end, the bulkhead empties, and the breaker admits an \
        attempt.",
};
const SERVES: Property = Property {
    name: "serves while a partition lasts",
    meaning: "While a partition lasts, all calls end, and a caller that reaches the server gets a \
        result.",
};

const SERVER: NodeId = NodeId(0);

/// The maximum number of timers that may fire between the last fault and the goal of a liveness
/// property: one for each attempt, and one for each time that the breaker opens.
const ROUNDS: u32 = 12;

/// The callers and their limits.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Setup {
    callers: usize,
    attempts_max: u32,
    earned_percent: u32,
    saved_percent_max: u32,
    granted_percent: u32,
    failures_max: u32,
    probes_max: u32,
    share: u32,
}

/// One caller without retries, whose other limits are never reached.
const PLAIN: Setup = Setup {
    callers: 1,
    attempts_max: 1,
    earned_percent: 0,
    saved_percent_max: 0,
    granted_percent: 0,
    failures_max: 9,
    probes_max: 1,
    share: 9,
};
const ONE_CALLER: Setup = Setup {
    attempts_max: 2,
    saved_percent_max: 100,
    ..PLAIN
};
const SESSIONS: Setup = Setup {
    callers: 2,
    ..ONE_CALLER
};
const BREAKER: Setup = Setup {
    failures_max: 1,
    ..PLAIN
};
const TENANTED: Setup = Setup { share: 1, ..PLAIN };
const BUDGET: Setup = Setup {
    attempts_max: 3,
    earned_percent: 50,
    saved_percent_max: 100,
    ..PLAIN
};
const GRANTED: Setup = Setup {
    saved_percent_max: 100,
    granted_percent: 100,
    ..PLAIN
};
const COMPOSED: Setup = Setup {
    earned_percent: 50,
    failures_max: 2,
    share: 1,
    ..SESSIONS
};

impl Setup {
    fn machine(self, me: NodeId) -> Service {
        Service {
            work: Counting,
            me,
            server: SERVER,
            retry: RetryLimits {
                attempts_max: self.attempts_max,
                earned_percent: self.earned_percent,
                saved_percent_max: self.saved_percent_max,
                granted_percent: self.granted_percent,
                wait_ms: 50,
                wait_ms_max: 200,
            },
            breaker: BreakerLimits {
                failures_max: self.failures_max,
                probes_max: self.probes_max,
                cool_ms: 500,
            },
            share: self.share,
            records_max: RECORDS_MAX,
            timeouts: Timeouts::DEFAULT,
        }
    }
}

/// The calls of each client, one after the other. Their ids are assigned later.
type Scripts = &'static [&'static [Call]];

const fn call(client: u64, serial: u64, by: i64) -> Call {
    Call {
        call_id: 0,
        tenant: Tenant(0),
        request: Request {
            request_id: RequestId { client, serial },
            acknowledged: 0,
            operation: Add { by },
        },
        again: false,
    }
}

const fn acknowledging(call: Call, acknowledged: u64) -> Call {
    let request = Request {
        acknowledged,
        ..call.request
    };
    Call { request, ..call }
}

const AGAIN: Call = Call {
    again: true,
    ..call(1, 1, 1)
};

/// The call that must be served once faults end. The server may have no room left for its client,
/// but the call acknowledges all earlier requests.
const NEW_CALL: Call = Call {
    call_id: 99,
    ..acknowledging(call(1, 99, 0), 99)
};

const TWO: Scripts = &[&[call(1, 1, 1)], &[call(2, 1, 1)]];
const THREE: Scripts = &[&[call(1, 1, 1)], &[call(2, 1, 1)], &[call(3, 1, 1)]];
const TWO_EACH: Scripts = &[
    &[call(1, 1, 1), call(1, 2, 1)],
    &[call(2, 1, 1), call(2, 2, 1)],
];
/// One client repeats its request, through any caller.
const REPEATED: Scripts = &[&[call(1, 1, 5), call(1, 1, 5)], &[call(2, 1, 5)]];
/// Two clients use the same request id for different requests.
const ONE_NAME: Scripts = &[&[call(1, 1, 5)], &[call(1, 1, 7), call(1, 1, 5)]];
/// The second request acknowledges the first, so that the server discards the first result. The
/// first request is then repeated.
const COLLECTED: Scripts = &[&[
    call(1, 1, 5),
    acknowledging(call(1, 2, 7), 2),
    call(1, 1, 5),
]];
/// The second request is declined, because it would overflow the server's sum. After the third
/// request, a late copy of the second would no longer overflow.
const TOO_MUCH: Scripts = &[&[
    call(1, 1, i64::MAX),
    call(1, 2, i64::MAX),
    call(1, 3, -i64::MAX),
]];
/// Two clients of one tenant, and one of another.
const TENANTS: Scripts = &[
    &[call(1, 1, 1), call(1, 2, 1)],
    &[call(2, 1, 1)],
    &[Call {
        tenant: Tenant(1),
        ..call(3, 1, 1)
    }],
];
const CALLED_AGAIN: Scripts = &[&[call(1, 1, 1), AGAIN, AGAIN], &[call(2, 1, 1)]];

/// A call of a random run. The serials of a client grow slowly, and jump back and forth, so many
/// calls repeat a request. A few use its id for another one. In some runs, the sum overflows.
fn any_call(draw: &mut Draw) -> Call {
    let amounts = draw
        .shape
        .any_of(&[[1, 5, 7], [i64::MAX, i64::MAX, -i64::MAX]]);
    let serial = 1 + draw.id / 6 + draw.rng.below(3);
    let place = serial + u64::from(draw.rng.one_in(10));
    let new = call(
        1 + draw.client as u64,
        serial,
        amounts[(place % 3) as usize],
    );
    Call {
        // The calls that check liveness have the id 99.
        call_id: 100 + draw.id,
        tenant: draw.rng.any_of(&[Tenant(0), Tenant(0), Tenant(1)]),
        again: draw.rng.one_in(5),
        ..acknowledging(new, serial.saturating_sub(draw.rng.below(4)))
    }
}

type Model = ClusterModel<Variant<Service>, History>;

fn model(name: &str, setup: Setup, scripts: Scripts, make: Make<'_, Service>) -> Model {
    let nodes = NodeSet::first(1 + setup.callers);
    let machines = nodes.iter().map(|me| make(setup.machine(me)));
    let callers = nodes.iter().filter(|node| *node != SERVER).collect();
    let mut model = ClusterModel::new(name, machines.collect(), History::new(setup))
        .state_view(state_view::draw)
        .contacts(callers)
        .random_calls(any_call)
        // The other limits are tiny already, and the history variable relies on their values.
        .random_settings(|rng, service| service.records_max = rng.any_of(&[1, 2, 3]))
        .refines(refinement());
    let mut call_ids = 0..;
    for script in scripts {
        let calls = script.iter().zip(&mut call_ids);
        model = model.client(calls.map(|(call, call_id)| Call { call_id, ..*call }));
    }
    let properties = [
        DONE_ONCE,
        ONE_RESULT,
        ONE_REQUEST,
        OPEN,
        FEW_PROBES,
        CLOSED_BY,
        SHARES,
        NOBODY_SHED,
        PAID,
    ];
    for property in properties {
        // `observed`: the property reads only the history variable, the clients and the remaining
        // faults.
        model = model.always(observed(property), move |seen| {
            !seen.ghost.violated.of(property)
        });
    }
    model
        // `of_clients`: the property reads only the clients.
        .recovers(of_clients(CALLS_RETURN), ROUNDS, nobody_waits)
        .recovers_with(NOTHING_LEFT, ROUNDS, nothing_is_left, |suffix| {
            suffix
                .without_history()
                .despite_if_any(setup.callers - 1, callers)
                .then_serves(callers, NEW_CALL, |event| {
                    matches!(
                        event,
                        Event::Returned {
                            outcome: Outcome::Done(_),
                            ..
                        }
                    )
                })
        })
        .sometimes(observed("all that was asked is done"), |seen| {
            let mut calls = seen.ghost.calls.values();
            !seen.ghost.calls.is_empty()
                && calls.all(|(_, request)| seen.ghost.executed.contains_key(&request.request_id))
        })
}

fn nothing_is_left(snapshot: &Snapshot<'_, Variant<Service>, History>) -> bool {
    snapshot.running().all(|(_, state)| {
        let volatile = &state.volatile;
        let admits = match volatile.breaker.stage {
            Stage::Closed { .. } => true,
            Stage::Open => false,
            Stage::HalfOpen { probes } => probes == 0,
        };
        admits && volatile.pending.is_empty() && volatile.bulkhead.total() == 0
    })
}

/// Adds the property [`SERVES`] to a model of two callers, under every partition that cuts one link
/// or isolates one node.
fn under_partitions(model: Model) -> Model {
    let nodes = NodeSet::first(3);
    model.tolerates_partitions(
        SERVES,
        Duration::from_secs(3),
        Partition::partial(nodes),
        |snapshot, _| nothing_is_left(snapshot),
        |suffix, partition| {
            let connected = connected_to(SERVER, nodes, partition);
            if connected.is_empty() {
                return suffix.without_history();
            }
            suffix
                .without_history()
                .then_serves(connected, NEW_CALL, |event| {
                    matches!(
                        event,
                        Event::Returned {
                            outcome: Outcome::Done(_),
                            ..
                        }
                    )
                })
        },
    )
}

/// Adds the property that every caller's budget grows until it can pay for a retry, even if no
/// client calls.
fn fills(model: Model) -> Model {
    model.recovers(FILLS, ROUNDS, |snapshot| {
        let mut nodes = snapshot.nodes();
        nodes.all(|node| {
            node.up()
                .is_some_and(|state| state.volatile.budget.can_pay())
        })
    })
}

/// Adds the property that declined requests are not executed. The model must decline some request.
fn declines(model: Model) -> Model {
    let model = model
        .with_ghost(|ghost| ghost.declined = Some(BTreeSet::new()))
        .always(observed(DECLINED), |seen| !seen.ghost.violated.of(DECLINED));
    reaches(model, "a request is declined", Reached::Declined)
}

fn reaches(model: Model, name: &'static str, what: Reached) -> Model {
    model.sometimes(observed(name), move |seen| {
        seen.ghost.reached.contains(&what)
    })
}

fn is_pending(node: &NodeState<Variant<Service>>, call_id: CallId) -> bool {
    node.up()
        .is_some_and(|state| state.volatile.pending.contains_key(&call_id))
}

/// True if the sender no longer waits for an answer to the message. A message is dropped from the
/// search if it is obsolete both at its sender and at its receiver.
fn obsolete_at_sender(sent: &Envelope<'_, Message>, from: &NodeState<Variant<Service>>) -> bool {
    match sent.message {
        Message::Try { call_id, .. } => !is_pending(from, *call_id),
        Message::Tried { .. } => true,
    }
}

/// True if the message can no longer change its receiver's state: the receiver ignores it, or only
/// answers it.
fn obsolete_at_receiver(sent: &Envelope<'_, Message>, to: &NodeState<Variant<Service>>) -> bool {
    match sent.message {
        Message::Try { request, .. } => to.durable().is_some_and(|durable| {
            durable.sessions.knows(request.request_id) && request.acknowledged == 0
        }),
        Message::Tried { call_id, .. } => !is_pending(to, *call_id),
    }
}

fn correct(name: &str, setup: Setup, scripts: Scripts) -> Model {
    model(name, setup, scripts, &Variant::correct)
        .drop_obsolete(obsolete_at_sender, obsolete_at_receiver)
}

fn buggy(bug: Bug, setup: Setup, scripts: Scripts) -> Model {
    model(&name_of(bug), setup, scripts, &with(bug))
}

/// The service, its models and its seeded bugs.
pub fn protocol() -> Suite {
    Suite {
        models: models(),
        bugs: [server_bugs(), caller_bugs(), weakened()]
            .into_iter()
            .flatten()
            .collect(),
        soundness_checks: soundness_checks(),
        ..Suite::named(
            "retries",
            "at-most-once execution, and callers with retries, circuit breaker and bulkhead",
        )
    }
    .narrated(include_str!("narrations.md"))
}

fn models() -> Vec<Check> {
    let probes = |model| {
        let model = reaches(model, "a probe closes the breaker", Reached::Closed);
        reaches(model, "a probe fails", Reached::Reopened)
    };
    vec![
        Check::holds(|| {
            let model = correct("sessions", SESSIONS, REPEATED)
                .describe(
                    "two callers; a client repeats its request through any of them; one crash",
                )
                .crashes(NodeSet::first(3), 1);
            let repeated = "a request that was done is answered again";
            reaches(model, repeated, Reached::Repeated)
        }),
        Check::holds(|| {
            let model = correct("id-conflict", SESSIONS, ONE_NAME)
                .describe("two callers; two clients use one request id for two requests");
            reaches(
                model,
                "a request is refused for its name",
                Reached::Conflict,
            )
        }),
        Check::holds(|| {
            let model = correct("collected", SESSIONS, COLLECTED)
                .describe("two callers; a client repeats a request that it has acknowledged");
            reaches(model, "a result is no longer kept", Reached::Collected)
        }),
        Check::holds(|| {
            declines(correct("declined", SESSIONS, TOO_MUCH))
                .describe("two callers; a request is not possible until the next one is executed")
        }),
        Check::holds(move || {
            probes(correct("breaker", BREAKER, TWO_EACH))
                .describe("one caller; its breaker opens after one failure and admits one probe")
        }),
        Check::holds(move || {
            let setup = Setup {
                probes_max: 2,
                ..BREAKER
            };
            probes(correct("two-probes", setup, TWO_EACH)).describe("the same with two probes")
        }),
        Check::holds(|| {
            let model = correct("tenants", TENANTED, TENANTS)
                .describe("one caller, two tenants with a share of one call each; three clients");
            reaches(model, "a call is shed", Reached::Shed)
        }),
        Check::holds(|| {
            correct("budget", BUDGET, THREE)
                .describe("one caller; initial savings pay for one retry, and calls for another")
                .sometimes(observed("a retry is paid for by calls"), |seen| {
                    let mut callers = seen.ghost.callers.values();
                    callers.any(|caller| caller.retries == 2)
                })
        }),
        Check::holds(|| {
            let model = fills(correct("called-again", GRANTED, CALLED_AGAIN))
                .describe("one caller; a client repeats its call twice; grants pay for retries")
                .sometimes(
                    observed("a retry is paid for by what was granted"),
                    |seen| {
                        let mut callers = seen.ghost.callers.values();
                        callers.any(|caller| caller.retries == 2)
                    },
                );
            let unpaid = "a call is not tried again, for nothing could pay for it";
            reaches(model, unpaid, Reached::Unpaid)
        }),
        Check::holds(|| {
            under_partitions(correct("permanent-partition", COMPOSED, TWO))
                .describe("two callers with all limits; two clients call, and a partition lasts")
        }),
        Check::holds(|| {
            let model = correct("composed", COMPOSED, THREE)
                .describe("two callers with all limits; three clients, one crash of any node")
                .crashes(NodeSet::first(3), 1)
                .sometimes(observed("a breaker opens"), |seen| {
                    let mut callers = seen.ghost.callers.values();
                    callers.any(|caller| caller.breaker != Breaker::Closed)
                });
            reaches(model, "a call is shed", Reached::Shed)
        })
        .deep(),
    ]
}

fn server_bugs() -> Vec<Check> {
    vec![
        Check::violates(DONE_ONCE, || {
            buggy(Bug::NoDeduplication, SESSIONS, TWO)
                .describe("the server executes every copy of a request")
        }),
        Check::violates(ONE_REQUEST, || {
            buggy(Bug::IdConflictIgnored, SESSIONS, ONE_NAME)
                .describe("the server does not compare the operations of requests with one id")
        }),
        Check::violates(DECLINED, || {
            declines(buggy(Bug::DeclinedIsFresh, SESSIONS, TOO_MUCH)).describe(
                "the server keeps no record of a declined request, and executes a late copy of it",
            )
        }),
        Check::violates(DONE_ONCE, || {
            buggy(Bug::CollectsOneTooMany, SESSIONS, COLLECTED)
                .describe("the server also discards the first result that is not acknowledged")
        }),
        Check::violates(ONE_RESULT, || {
            buggy(Bug::LatestResult, SESSIONS, TWO)
                .describe("the server answers a repeated request with the present sum")
        }),
    ]
}

fn caller_bugs() -> Vec<Check> {
    vec![
        Check::violates(DONE_ONCE, || {
            buggy(Bug::NewIdPerAttempt, SESSIONS, TWO)
                .describe("each attempt has a request id of its own")
        }),
        Check::violates(FEW_PROBES, || {
            buggy(Bug::UnlimitedProbes, BREAKER, THREE)
                .describe("a half-open breaker admits every call")
        }),
        Check::violates(NOTHING_LEFT, || {
            buggy(Bug::LostProbe, BREAKER, TWO)
                .describe("a lost probe counts as in progress forever")
        }),
        Check::violates(CLOSED_BY, || {
            buggy(Bug::StaleReplyCloses, BREAKER, TWO)
                .describe("the answer to an attempt from before the breaker opened closes it")
        }),
        Check::violates(OPEN, || {
            let setup = Setup {
                failures_max: 1,
                ..ONE_CALLER
            };
            buggy(Bug::RetriesBypassBreaker, setup, TWO)
                .describe("a retry does not need the breaker's permit")
        }),
        Check::violates(NOTHING_LEFT, || {
            buggy(Bug::PermitLeaks, TENANTED, TWO)
                .describe("a call without an answer stays in the bulkhead")
        }),
        Check::violates(SHARES, || {
            buggy(Bug::PermitReleasedTwice, TENANTED, TENANTS)
                .describe("a late answer frees a place in the bulkhead a second time")
        }),
        Check::violates(NOBODY_SHED, || {
            buggy(Bug::OnePool, TENANTED, TENANTS).describe("all tenants have one share in common")
        }),
        Check::violates(PAID, || {
            buggy(Bug::NoBudget, BUDGET, TWO)
                .describe("every call is tried three times, however many fail")
        }),
        Check::violates(SERVES, || {
            // `except` removes a property from the model.
            under_partitions(buggy(Bug::PermitLeaks, COMPOSED, TWO).except(NOTHING_LEFT))
                .named("permit-leaks-under-a-partition")
                .describe("the calls of a caller that is cut off stay in its bulkhead")
        }),
        Check::violates(CALLS_RETURN, || {
            buggy(Bug::NoTimeout, PLAIN, TWO).describe("an attempt has no time-out")
        }),
    ]
}

/// Models in which the correct machine fails, because one of its assumptions does not hold.
fn weakened() -> Vec<Check> {
    vec![
        Check::violates(DONE_ONCE, || {
            model("lying-disk", SESSIONS, TWO, &Variant::correct)
                .describe("the server's disk loses an acknowledged write")
                .crashes(NodeSet::first(1), 1)
                .disk(DiskModel::Lying)
                .outside_specification("a disk loses writes that it acknowledged")
        }),
        Check::violates(FILLS, || {
            let setup = Setup {
                granted_percent: 0,
                ..GRANTED
            };
            fills(model(
                "no-minimum-budget",
                setup,
                CALLED_AGAIN,
                &Variant::correct,
            ))
            .compared_with(model("", GRANTED, CALLED_AGAIN, &Variant::correct))
            .describe("only calls pay for retries: a caller with few calls has none")
        }),
    ]
}

fn soundness_checks() -> Vec<SoundnessCheck> {
    vec![
        SoundnessCheck::obsolete("obsolete with a crash", || {
            correct("", ONE_CALLER, TWO).crashes(NodeSet::first(2), 1)
        }),
        SoundnessCheck::obsolete("obsolete collected request", || {
            correct("", ONE_CALLER, COLLECTED)
        }),
        SoundnessCheck::obsolete("obsolete conflict", || correct("", ONE_CALLER, ONE_NAME)),
        SoundnessCheck::obsolete("obsolete with a breaker", || {
            let setup = Setup {
                failures_max: 2,
                ..ONE_CALLER
            };
            correct("", setup, TWO)
        }),
        SoundnessCheck::obsolete("requests are obsolete without records", || {
            buggy(Bug::NoDeduplication, SESSIONS, TWO)
                .except(REFINES)
                .drop_obsolete(obsolete_at_sender, obsolete_at_receiver)
        })
        .refuted(),
    ]
}
