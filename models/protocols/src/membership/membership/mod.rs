//! The model of [`quorate_protocols::membership`].
//!
//! This protocol runs a singleton service on top of SWIM. One of the *workers* runs the service: it
//! gets a lease from an *authority*, and writes to a *resource*.
//!
//! In the singleton service's own model, the checker makes up the views of the failure detectors.
//! Here the detector is SWIM, so the view of a worker results from real probes, answers and
//! updates.

use std::fmt;

use quorate_checker::bounds::Bound;
use quorate_checker::check::{Check, Suite};
use quorate_checker::ghost::Ghost;
use quorate_checker::model::{ClusterModel, TransitionKind, kind};
use quorate_checker::property::Property;
use quorate_checker::scope::{observed, of_nodes};
use quorate_checker::state::{NodeState, Snapshot, nobody_waits};
use quorate_checker::variant::{Make, Variant};
use quorate_machine::{NodeId, NodeSet, State};
use quorate_protocols::membership::lease::{self, Lease, Outcome};
use quorate_protocols::membership::singleton::{self, Role, Singleton};
use quorate_protocols::membership::split_brain::Strategy;
use quorate_protocols::membership::swim::{self, RELAYS_MAX, Status, Swim};
use quorate_protocols::membership::{Call, Event, Membership, Message, Timer};
use quorate_protocols::values::group::Group;

use crate::membership::lease::with_crash_effects;
use crate::membership::singleton::{History as ServiceHistory, NEVER_FALL, ONE_WRITER, RUNS_AGAIN};

mod bugs;
mod deployed;
mod simulation;
mod state_view;

pub use simulation::SimulatedMembership;

use bugs::Bug;

const SEES: Property = Property {
    name: "the service has the view of SWIM",
    meaning: "The singleton service sees the same live members as SWIM.",
};

const BELIEVED_DEAD: &str = "a running worker is believed dead";
const BOTH_RUN: &str = "both are to run";

type Model = ClusterModel<Variant<Membership>, History>;

const WORKERS: usize = 2;
const AUTHORITY: NodeId = NodeId(2);
const RESOURCE: NodeId = NodeId(3);
/// The name of the step in which the retry timer fires. That step never changes the state during
/// the search, because a retry repeats messages that are already in the network.
const RETRY: TransitionKind =
    kind!(fire Timer::Singleton, singleton::Timer::Lease, lease::Timer::Retry);
/// The name of the step in which a node's timer asks for the lease again. In most models the bounds
/// allow no further request, so that the step has no effect.
const KEEP_LEASE: TransitionKind = kind!(fire Timer::Singleton, singleton::Timer::KeepLease);
/// The name of the step in which SWIM asks a live member about a dead one. That matters only while
/// a partition lasts, so the timer fires only in the runs that check liveness.
const INQUIRE: TransitionKind = kind!(fire Timer::Swim, swim::Timer::Inquire);
/// The maximum number of timers that may fire between the last fault and the goal of a liveness
/// property.
const ROUNDS: u32 = 400;

/// The history of the service, and whether any worker was declared dead or revived in another
/// worker's view.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub struct History {
    service: ServiceHistory,
    believed_dead: bool,
    revived: bool,
}

impl fmt::Debug for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.service.fmt(f)?;
        match (self.believed_dead, self.revived) {
            (false, _) => Ok(()),
            (true, false) => write!(f, "; a worker was believed dead"),
            (true, true) => write!(f, "; a worker was believed dead, and alive again"),
        }
    }
}

impl Ghost<Variant<Membership>> for History {
    fn on_call(&mut self, client: usize, node: NodeId, call: &Call) {
        if let Call::Write { call_id, value } = call.clone() {
            let write = singleton::Call::Write { call_id, value };
            self.service.on_call(client, node, &write);
        }
    }

    fn on_event(&mut self, node: NodeId, event: &Event) {
        match event {
            Event::Singleton(event) => self.service.on_event(node, event),
            Event::Swim(swim::Event::Changed { member_state, .. }) => {
                self.revived |= self.believed_dead && member_state.status == Status::Alive;
                self.believed_dead |= member_state.status == Status::Dead;
            }
            Event::Swim(_) => {}
        }
    }

    fn on_crash(&mut self, node: NodeId) {
        self.service.on_crash(node);
    }
}

/// The bounds of a model.
#[derive(Clone, Copy)]
struct Bounds {
    /// True if the nodes have the settings of `quorate serve`.
    is_deployed: bool,
    /// The maximum number of probes of each worker per boot. The length of the slice is the number
    /// of workers.
    probes: &'static [u64],
    /// For each worker in the order of ids, the maximum number of pings that it sends to the
    /// authority and the resource. All but the last of a worker's pings are lost. Workers beyond
    /// the end of the slice ping only in the runs that check liveness.
    pings: &'static [u64],
    /// The number of requests for the lease after which the timer `KeepLease` no longer fires.
    requests: u64,
    /// The number of writes of each client.
    writes: &'static [u64],
    /// The nodes that may crash. There is at most one crash in total.
    can_crash: NodeSet,
}

/// The second worker probes once, and so may believe the first dead.
const PROBED: Bounds = Bounds {
    is_deployed: false,
    probes: &[0, 1],
    pings: &[],
    requests: 1,
    writes: &[1, 1],
    can_crash: NodeSet::EMPTY,
};
const WITHOUT_WRITES: Bounds = Bounds {
    writes: &[],
    ..PROBED
};

/// The bounds of one node. They are enforced by holding back timers, which suffices because only
/// timers begin probes and repeat requests.
#[derive(Clone, Copy, Debug)]
struct NodeBounds {
    me: NodeId,
    probes: u64,
    /// The maximum number of pings of each worker: see [`Bounds::pings`].
    pings: &'static [u64],
    requests: u64,
}

impl NodeBounds {
    fn pings_of(&self, worker: NodeId) -> u64 {
        let place = usize::try_from(worker.0).ok();
        let pings = place.and_then(|place| self.pings.get(place));
        pings.copied().unwrap_or(0)
    }
}

impl Bound<Membership> for NodeBounds {
    fn describe(&self) -> String {
        let probes = match self.probes {
            0 => "no probe begins".to_owned(),
            count => format!("probes end at number {count} of each boot"),
        };
        let pings = match self.pings {
            [] => "no worker pings the authority or times out there".to_owned(),
            counts => format!(
                "the workers send {counts:?} pings of which only the last may arrive, only n0 \
                 times out at the authority or loses its place in the line for a vacant lease"
            ),
        };
        format!(
            "{probes}, a worker's timer asks for the lease only up to request {}, {pings}, and no \
             worker inquires about a dead one",
            self.requests
        )
    }

    fn is_beyond(&self, state: &State<Membership>, timer: &Timer) -> bool {
        /// The size of the range of probe numbers that each incarnation uses. So a probe number
        /// modulo this size counts the probes since boot.
        const NUMBERS: u64 = 1 << 32;
        match timer {
            Timer::Swim(swim::Timer::Probe { .. }) => {
                self.probes <= state.volatile.swim.number % NUMBERS
            }
            Timer::Singleton(singleton::Timer::KeepLease) => {
                self.requests <= state.volatile.singleton.lease.requests
            }
            Timer::Singleton(singleton::Timer::Ping) => {
                self.pings_of(self.me) <= state.volatile.singleton.links.pings
            }
            // The authority may time out only on the pings of the first worker, and only in a model
            // with pings.
            Timer::Singleton(singleton::Timer::Silence(worker)) => {
                self.pings.is_empty() || *worker != NodeId(0)
            }
            Timer::Singleton(singleton::Timer::Vacancy) => {
                self.pings.is_empty() || state.volatile.singleton.links.front != NodeId(0)
            }
            Timer::Swim(swim::Timer::Inquire { .. }) => true,
            Timer::Swim(_) | Timer::Singleton(_) => false,
        }
    }

    fn is_lost(&self, from: NodeId, message: &Message) -> bool {
        matches!(message, Message::Singleton(singleton::Message::Ping { number, .. })
            if *number < self.pings_of(from))
    }
}

fn machine(me: NodeId) -> Membership {
    let workers = NodeSet::first(WORKERS);
    Membership {
        swim: Swim {
            me,
            members: workers.into(),
            seeds: NodeSet::EMPTY,
            neighbours_max: None,
            helpers: 1,
            relays_max: RELAYS_MAX,
            updates_max: 2,
            update_pings: 1,
            health_max: 0,
            period_ms: 10,
            suspicion_periods: 2,
            confirmations_max: 0,
            announce_periods: 3,
        },
        singleton: Singleton {
            lease: Lease {
                me,
                authority: AUTHORITY,
                resource: RESOURCE,
                holders: workers,
                term_ms: 100,
                drift_ms: 10,
                attempts: 1,
            },
            // With this strategy both sides may run.
            strategy: Strategy::LeaseMajority,
            settle_ms: 20,
            turn_ms: 20,
            requests_max: singleton::REQUESTS_UNBOUNDED,
            ping_ms: None,
        },
    }
}

fn without_properties(name: &str, bounds: Bounds, make: Make<'_, Membership>) -> Model {
    let workers = bounds.probes.len();
    let node = |me: NodeId| {
        let machine = if bounds.is_deployed {
            Membership::new(me, &Group::first(workers + 2))
        } else {
            machine(me)
        };
        let place = usize::try_from(me.0).ok();
        let probes = place.and_then(|place| bounds.probes.get(place).copied());
        make(machine).within(NodeBounds {
            me,
            probes: probes.unwrap_or(0),
            pings: bounds.pings,
            requests: bounds.requests,
        })
    };
    let nodes = NodeSet::first(workers + 2);
    let machines = nodes.iter().map(node).collect();
    let mut model = ClusterModel::new(name, machines, History::default())
        .state_view(state_view::draw)
        .contacts(NodeSet::first(workers))
        // `never`: this kind of step is expected never to change the state.
        .never(INQUIRE)
        .crashes(bounds.can_crash, u32::from(!bounds.can_crash.is_empty()));
    for (client, count) in (0..).zip(bounds.writes) {
        let write = |place: u64| {
            let call_id = 10 * client + place;
            let value = call_id.to_string();
            Call::Write { call_id, value }
        };
        model = model.client((0..*count).map(write));
    }
    model.random_calls(|draw| {
        let call_id = draw.id;
        let value = call_id.to_string();
        draw.rng
            .any_of(&[Call::Write { call_id, value }, Call::Members { call_id }])
    })
}

fn model(name: &str, bounds: Bounds, make: Make<'_, Membership>) -> Model {
    let mut model = without_properties(name, bounds, make);
    for name in [ONE_WRITER, NEVER_FALL] {
        // `observed`: the property reads only the history variable, the clients and the remaining
        // faults.
        model = model.always(observed(name), move |seen| {
            !seen.ghost.service.violations.of(name)
        });
    }
    let workers = NodeSet::first(bounds.probes.len());
    // With the settings of a deployment, a side with exactly half of the workers stays active only
    // if it has the first worker. So of two workers, the first must not fail.
    let is_tied = bounds.is_deployed && workers.len() == 2;
    let may_fail = workers.difference(NodeSet::first(is_tied.into()));
    let call_id = 100;
    let value = "new".into();
    let written = Event::Singleton(singleton::Event::Lease(lease::Event::Done {
        call_id,
        outcome: Outcome::Written,
    }));
    model
        .recovers_with(RUNS_AGAIN, ROUNDS, first_runs, |suffix| {
            let suffix = suffix
                .without_history()
                .without_calls()
                .despite_if_any(1, may_fail)
                .then_serves(workers, Call::Write { call_id, value }, move |event| {
                    *event == written
                });
            if bounds.writes.is_empty() && !bounds.is_deployed {
                suffix
            } else {
                suffix.without_messages()
            }
        })
        // `of_nodes`: the property reads only the nodes.
        .always(of_nodes(SEES), move |nodes| {
            nodes.iter().copied().take(workers.len()).all(views_agree)
        })
        .sometimes(observed(BELIEVED_DEAD), |seen| seen.ghost.believed_dead)
        .sometimes(observed(BOTH_RUN), |seen| seen.ghost.service.both_run())
}

/// The workers that SWIM believes alive or only suspects, its own node included.
fn live_workers(swim: &swim::Volatile) -> NodeSet {
    let live = swim
        .view
        .iter()
        .filter(|(_, state)| state.status <= Status::Suspect);
    live.map(|(node, _)| *node).collect()
}

/// True if, at this node, the service's view has exactly the members that SWIM believes alive.
fn views_agree(node: &NodeState<Variant<Membership>>) -> bool {
    node.up().is_none_or(|state| {
        let view = state.volatile.singleton.view.as_ref();
        let seen = view.map(|(_, reports)| reports.keys().copied().collect::<NodeSet>());
        seen == Some(live_workers(&state.volatile.swim))
    })
}

/// A correct model in which clients write.
fn writing(name: &str, bounds: Bounds) -> Model {
    model(name, bounds, &Variant::correct)
        .never(RETRY)
        .sometimes(observed("two nodes write, each in its epoch"), |seen| {
            seen.ghost.service.both_wrote()
        })
        .sometimes(observed("a write is fenced"), |seen| {
            seen.ghost.service.fenced
        })
}

/// True if every write has returned, and only the running worker that is first in the authority's
/// order of preference runs the service, under the latest lease.
fn first_runs(snapshot: &Snapshot<'_, Variant<Membership>, History>) -> bool {
    let count = snapshot.nodes().len() - 2;
    let authority = snapshot.nodes().nth(count);
    let last = authority
        .and_then(NodeState::durable)
        .map(|durable| durable.lease.authority.epoch);
    let front = authority
        .and_then(NodeState::up)
        .map_or(NodeId(0), |node| node.volatile.singleton.links.front);
    let workers = NodeSet::first(count);
    let mut line: Vec<_> = snapshot
        .running()
        .filter(|(id, _)| workers.contains(*id))
        .collect();
    line.sort_by_key(|(id, _)| *id < front);
    let mut services = line.iter().map(|(_, node)| &node.volatile.singleton);
    nobody_waits(snapshot.clients)
        && services.next().is_some_and(|service| {
            service.role == Role::Runs
                && service.lease.holding.as_ref().map(|holding| holding.epoch) == last
        })
        && services.all(|service| service.role == Role::Aside)
}

/// A model in which a worker is believed dead, and later believed alive again.
fn recovering(name: &str, bounds: Bounds, make: Make<'_, Membership>) -> Model {
    model(name, bounds, make).sometimes(
        observed("a member believed dead is believed alive again"),
        |seen| seen.ghost.revived,
    )
}

/// The composition of SWIM and the singleton service, its models and its seeded bugs.
pub fn protocol() -> Suite {
    Suite {
        models: models().into_iter().chain(deployed::models()).collect(),
        bugs: bugs().into_iter().chain(deployed::bugs()).collect(),
        ..Suite::named(
            "membership",
            "membership: SWIM detects failures, and one of the live workers runs the service",
        )
    }
    .narrated(include_str!("narrations.md"))
}

fn models() -> Vec<Check> {
    let can_crash = NodeSet::first(WORKERS + 2);
    vec![
        Check::holds(|| {
            writing("false-suspicion", PROBED)
                .never(KEEP_LEASE)
                .describe(
                    "two workers, the second of which probes once and may believe the first dead; \
                     two clients write, each at any of them",
                )
        }),
        Check::holds_by_subsumption(move || {
            let bounds = Bounds {
                can_crash,
                ..PROBED
            };

            let model = writing("crash", bounds)
                .never(KEEP_LEASE)
                .describe("the same, and one crash of any node");
            with_crash_effects(model, |durable| &durable.lease)
        })
        .deep(),
        Check::holds_by_subsumption(move || {
            let bounds = Bounds {
                can_crash,
                ..WITHOUT_WRITES
            };

            let model = recovering("recovery-crash", bounds, &Variant::correct)
                .never(RETRY)
                .never(KEEP_LEASE)
                .describe("the same without writes; messages in flight may reach the fair suffix");
            with_crash_effects(model, |durable| &durable.lease)
        }),
    ]
}

fn buggy(bug: Bug, name: &str, writes: &'static [u64]) -> Model {
    let bounds = Bounds { writes, ..PROBED };
    model(name, bounds, &move |correct| Variant::buggy(correct, bug))
}

fn bugs() -> Vec<Check> {
    vec![
        Check::violates(SEES, || {
            buggy(Bug::ViewsNotForwarded, "views-not-forwarded", &[1, 1])
                .describe("the service gets no views from SWIM")
        }),
        // One client writes twice. A single write each would not expose two nodes that share a
        // token, because the resource would take the second node's write for a duplicate.
        Check::violates(ONE_WRITER, || {
            buggy(Bug::NoLease, "no-lease", &[1, 2])
                .describe("a worker that runs the service asks for no lease")
        }),
        Check::violates(NEVER_FALL, || {
            buggy(Bug::NoFence, "no-fence", &[1, 2]).describe(
                "the resource accepts any token, so that an earlier holder writes after a later \
                 one",
            )
        }),
        Check::violates(RUNS_AGAIN, || {
            let make = |correct| Variant::buggy(correct, Bug::OnlyFailuresForwarded);
            recovering("only-failures-forwarded", WITHOUT_WRITES, &make)
                .describe("the service learns of deaths, and not of members that are alive again")
        }),
    ]
}
