//! The model of [`quorate_protocols::clients::backoff`].
//!
//! A server executes a request only if no other request arrives in the same time *slot*. Requests
//! that share a slot *overlap*, and their clients retry after a random delay.

use quorate_protocols::clients::backoff::{Backoff, Call, Event, Timer};

mod bugs;
mod state_view;

use bugs::Bug;

use crate::common::prelude::*;

const ALONE: Property = Property {
    name: "one request per slot",
    meaning: "An executed request was the only one in its slot.",
};
const DONE_ONCE: Property = Property {
    name: "executed at most once",
    meaning: "No request is executed twice.",
};
const BOUNDED: Property = Property {
    name: "waits are bounded",
    meaning: "No client waits longer than the largest back-off.",
};
const SERVED: Property = Property {
    name: "everyone is served",
    meaning: "Once faults end, every client's request is executed and answered.",
};
const SERVED_IF_FAIR: Property = Property {
    name: "everyone is served on every fair run",
    meaning: "On every fair run, every client's request is answered.",
    // This holds only if there is a single client, because a fair schedule may let the retries of
    // two clients overlap forever.
};
const OVERLAPS_END: Property = Property {
    name: "overlaps end",
    meaning: "Once faults end, clients whose requests overlapped get their answers.",
};
const SERVES: Property = Property {
    name: "serves while a partition lasts",
    meaning: "While a partition lasts, every client that still reaches the server gets its answer.",
    // A new request at such a client is answered too.
};

const SERVER: NodeId = NodeId(0);
const DOUBLINGS_MAX: u32 = 3;

/// The maximum number of timers that may fire between the last fault and the goal of a liveness
/// property. Each slot takes one timer for each client and one for the server.
const ROUNDS: u32 = 60;

/// The executed requests, and whether any overlapped.
#[derive(Clone, PartialEq, Eq, Hash, Default)]
struct History {
    done: BTreeSet<(NodeId, u64)>,
    overlapped: bool,
    served_after: bool,
    violated: Violations,
}

impl fmt::Debug for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.done.is_empty() {
            write!(f, "no call is executed")?;
        }
        for (number, (node, call_id)) in self.done.iter().enumerate() {
            let separator = if number == 0 { "" } else { ", " };
            write!(f, "{separator}call {call_id} of {node} is executed")?;
        }
        if self.overlapped {
            write!(f, "; requests overlapped")?;
        }
        write!(f, "{}", self.violated)
    }
}

impl<M: Machine<Call = Call, Event = Event>> Ghost<M> for History {
    fn on_event(&mut self, _: NodeId, event: &Event) {
        match event {
            Event::Tried {
                from,
                call_id,
                together,
                done,
            } => {
                self.overlapped |= *together > 1;
                self.violated.note(*done && *together > 1, ALONE);
                let again = *done && !self.done.insert((*from, *call_id));
                self.violated.note(again, DONE_ONCE);
            }
            Event::Waits { doublings, .. } => {
                self.violated.note(*doublings > DOUBLINGS_MAX, BOUNDED);
            }
            Event::Returned { .. } => self.served_after |= self.overlapped,
            Event::Refused { .. } => {}
        }
    }
}

type Model = ClusterModel<Variant<Backoff>, History>;

/// A model of a server and `clients` clients. There is one further node for each client, and each
/// client makes one request.
fn model(name: &str, clients: usize, make: Make<'_, Backoff>) -> Model {
    let nodes = NodeSet::first(1 + clients);
    let machines = nodes.iter().map(|me| {
        make(Backoff {
            me,
            server: SERVER,
            slot_ms: 10,
            doublings_max: DOUBLINGS_MAX,
        })
    });
    let contacts = nodes.iter().filter(|node| *node != SERVER).collect();
    let mut model = ClusterModel::new(name, machines.collect(), History::default())
        .state_view(state_view::draw)
        .contacts(contacts)
        .random_calls(|draw| Call { call_id: draw.id });
    for call_id in (0..).take(clients) {
        model = model.client([Call { call_id }]);
    }
    for property in [ALONE, DONE_ONCE, BOUNDED] {
        // `observed`: the property reads only the history variable, the clients and the remaining
        // faults.
        model = model.always(observed(property), move |seen| {
            !seen.ghost.violated.of(property)
        });
    }
    model
        .recovers_with(
            SERVED,
            ROUNDS,
            |state| nobody_waits(state.clients),
            |suffix| {
                suffix
                    .without_history()
                    .despite_if_any(clients - 1, contacts)
            },
        )
        .recovers(OVERLAPS_END, ROUNDS, |snapshot| {
            !snapshot.ghost.overlapped || nobody_waits(snapshot.clients)
        })
}

fn correct(name: &str, clients: usize) -> Model {
    model(name, clients, &Variant::correct)
        .sometimes(observed("one is served after two overlapped"), |seen| {
            seen.ghost.served_after
        })
        .sometimes(observed("everything is done"), move |seen| {
            seen.ghost.done.len() == clients
        })
}

/// Adds the property [`SERVES`] to a model of two clients, under every partition that cuts one link
/// or isolates one node that leaves a client connected to the server.
fn under_partitions(model: Model) -> Model {
    let nodes = NodeSet::first(3);
    let connected = move |partition: &Partition| connected_to(SERVER, nodes, partition);
    let mut partitions = Partition::partial(nodes);
    partitions.retain(|partition| !connected(partition).is_empty());
    model.tolerates_partitions(
        SERVES,
        Duration::from_secs(1),
        partitions,
        move |state, partition| {
            let mut clients = state
                .running()
                .filter(|(id, _)| connected(partition).contains(*id));
            clients.all(|(_, node)| node.volatile.call.is_none())
        },
        |suffix, partition| {
            suffix.without_history().then_serves(
                connected(partition),
                Call { call_id: 99 },
                |event| matches!(event, Event::Returned { call_id: 99 }),
            )
        },
    )
}

/// True if the server is down, and a client will repeat a request that the server has executed.
fn has_crashed_before_answer(snapshot: &Snapshot<'_, Variant<Backoff>, History>) -> bool {
    is_down(snapshot, SERVER)
        && snapshot.running().any(|(client, state)| {
            let call = state.volatile.call.as_ref();
            call.is_some_and(|(call_id, _)| snapshot.ghost.done.contains(&(client, *call_id)))
        })
}

fn buggy(bug: Bug, clients: usize) -> Model {
    model(&name_of(bug), clients, &with(bug))
}

/// Back-off, its models and its seeded bugs.
pub fn protocol() -> Suite {
    Suite {
        models: models(),
        bugs: [bugs(), weakened()].into_iter().flatten().collect(),
        ..Suite::named(
            "backoff",
            "exponential back-off with jitter: clients that collided retry at random times",
        )
    }
    .narrated(include_str!("narrations.md"))
}

fn models() -> Vec<Check> {
    vec![
        Check::holds(|| {
            model("one-client", 1, &Variant::correct)
                .describe("a server and one client")
                // `except` removes a property from the model.
                .except(OVERLAPS_END)
                // `of_clients`: the property reads only the clients.
                .eventually(of_clients(SERVED_IF_FAIR), nobody_waits)
                .sometimes(observed("everything is done"), |seen| {
                    seen.ghost.done.len() == 1
                })
        }),
        Check::holds(|| {
            under_partitions(correct("two-clients", 2)).describe("a server and two clients")
        }),
        Check::holds(|| {
            correct("three-clients", 3)
                .describe("a server and three clients; requests time out in fair suffixes only")
                .fires_only_in_fair_suffix("the timeouts of requests", |timer| {
                    matches!(timer, Timer::Lost(_))
                })
        })
        .deep(),
        Check::holds(|| {
            correct("crash", 2)
                .describe("a server and two clients; one crash of any node")
                .crashes(NodeSet::first(3), 1)
                .sometimes(
                    "the server crashes after it has executed a request whose client still waits",
                    has_crashed_before_answer,
                )
        }),
    ]
}

fn bugs() -> Vec<Check> {
    vec![
        Check::violates(OVERLAPS_END, || {
            buggy(Bug::NoJitter, 2)
                .describe("delays double but are not random: two clients collide forever")
        }),
        Check::violates(OVERLAPS_END, || {
            buggy(Bug::NeverDoubles, 3).describe(
                "delays are random but do not double: two slots are too few for three clients",
            )
        }),
        Check::violates(SERVED, || {
            buggy(Bug::NoTimeout, 2).describe("a client waits for an answer without a time-out")
        }),
        Check::violates(SERVES, || {
            under_partitions(buggy(Bug::NoTimeout, 2).except(SERVED).except(OVERLAPS_END))
                .named("no-timeout-under-a-partition")
                .describe("a client that still reaches the server does not repeat a lost request")
        }),
        Check::violates(BOUNDED, || {
            buggy(Bug::UnboundedDelay, 2).describe("delays double without a bound")
        }),
        Check::violates(ALONE, || {
            buggy(Bug::ExecutesCollisions, 2)
                .describe("the server executes every request of a slot")
        }),
    ]
}

/// Models in which the correct machine fails, because one of its assumptions does not hold.
fn weakened() -> Vec<Check> {
    vec![
        Check::violates(SERVED_IF_FAIR, || {
            model("fair-but-not-random", 2, &Variant::correct)
                .describe("a schedule that is fair but not random lets two clients collide forever")
                .eventually(of_clients(SERVED_IF_FAIR), nobody_waits)
        }),
        Check::violates(DONE_ONCE, || {
            model("lying-disk", 2, &Variant::correct)
                .describe("the server's disk loses an acknowledged write")
                .crashes(NodeSet::first(1), 1)
                .disk(DiskModel::Lying)
        }),
    ]
}
