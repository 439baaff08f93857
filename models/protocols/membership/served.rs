//! The worlds whose nodes come from [`Membership::new`], as those of `quorate serve` do.

use quorate_protocols::membership::singleton::{self, Role};
use quorate_protocols::membership::split_brain::Roster;
use quorate_protocols::membership::swim::{self, MemberState, Status};
use quorate_protocols::membership::{Call, Event, Membership, Message, Timer, lease};

use super::mutants::Mutant;
use super::{BELIEVED_DEAD, BOTH_RUN, Bounds, History, KEEP_LEASE, Model, RETRY, live_workers};
use crate::prelude::*;
use crate::singleton::{has_its_timers, role_in};
use crate::trials::steps::{Inputs, NodeState, Rule, with_rules};

/// Once SWIM's view has settled, the lowest worker of a majority runs the service, and no other.
const MAJORITY: &str = "the majority runs the service";
/// The authority and the resource neither get into SWIM nor hear from it.
const WORKERS_ONLY: &str = "only workers take part in SWIM";
/// Without a fault, the lowest worker renews its first lease for ever, and nobody is suspected.
const STABLE: &str = "a healthy cluster is stable";

/// The timer of a probe, of which no worker has any left within the bounds.
const PROBE: &str = "fire Swim Probe";

type Step<'a> = crate::trials::steps::Step<'a, Membership>;

const RULES: &[Rule<Membership>] = &[
    Rule {
        name: MAJORITY,
        holds: majority_runs,
    },
    Rule {
        name: WORKERS_ONLY,
        holds: only_workers_take_part,
    },
];

/// Two workers that probe only in the recovery. Of two, only the first can go on alone.
const TWO: Bounds = Bounds {
    is_served: true,
    probes: &[0, 0],
    requests: 1,
    writes: &[],
    can_crash: NodeSet::EMPTY,
};

/// Three workers, the second of which probes once.
const THREE: Bounds = Bounds {
    probes: &[0, 1, 0],
    ..TWO
};

/// A call to read the view, and the news that a worker is dead, from every node.
fn extra_inputs(node: &Membership, _: &NodeState<Membership>) -> Vec<Input<Variant<Membership>>> {
    let mut inputs = vec![Input::Call(Call::Members { call_id: 0 })];
    for from in (0..=node.singleton.lease.resource.0).map(NodeId) {
        let states = [(NodeId(0), MemberState::new(Status::Dead, 7))].into();
        let message = Message::Swim(swim::Message::Leave { states });
        inputs.push(Input::Message { from, message });
    }
    inputs
}

fn majority_runs(step: &Step<'_>) -> bool {
    let (singleton, after) = (&step.machine.singleton, &step.after.volatile);
    let up = singleton.lease.holders;
    if !up.contains(singleton.lease.me) {
        // The service can move only if the authority ends each term, even after a restart.
        let expire = Timer::Singleton(singleton::Timer::Lease(lease::Timer::Expire));
        let grant = step.after.durable.lease.authority.grant.as_ref();
        return after.singleton == singleton::Volatile::default()
            && step.timers == BTreeSet::from_iter(grant.map(|_| expire));
    }
    let settle = Timer::Singleton(singleton::Timer::Settle);
    let seen = live_workers(&after.swim);
    let reports = seen.iter().map(|node| (node, seen)).collect();
    let roster = Roster {
        up,
        ..Roster::default()
    };
    let of_service = step.timers.iter().filter_map(|timer| match timer {
        Timer::Singleton(timer) => Some(timer.clone()),
        Timer::Swim(_) => None,
    });
    let is_settled = !step.timers.contains(&settle);
    // A view that does not change must not postpone the decision.
    step.started.contains(&settle) == (seen != live_workers(&step.before.volatile.swim))
        && (!is_settled || after.singleton.role == role_in(singleton, roster, &reports))
        && has_its_timers(&after.singleton, &of_service.collect())
}

fn only_workers_take_part(step: &Step<'_>) -> bool {
    let lease = &step.machine.singleton.lease;
    match &step.input {
        Input::Call(Call::Members { call_id }) => {
            let (call_id, states) = (*call_id, step.before.volatile.swim.view.clone());
            states.is_empty() != lease.holders.contains(lease.me)
                && step.events == [Event::Swim(swim::Event::Members { call_id, states })]
        }
        Input::Message {
            from,
            message: Message::Swim(_),
        } => NodeSet::from_iter([*from, lease.me]).is_subset(lease.holders) || step.has_no_effect(),
        Input::Call(Call::Write { .. }) | Input::Message { .. } | Input::Timer(_) => true,
    }
}

/// True if the first worker has renewed the first lease for several terms and has kept
/// probing, and no worker has ever been suspected.
fn is_stable(state: &Snapshot<'_, Variant<Membership>, History>) -> bool {
    let mut nodes = state.running().map(|(_, node)| &node.volatile);
    let is_unsuspected = |it: &MemberState| *it == MemberState::alive(0);
    let has_renewed = nodes.next().is_some_and(|first| {
        let holding = first.singleton.lease.holding.as_ref();
        first.singleton.role == Role::Runs
            && 10 <= first.swim.number
            && holding.is_some_and(|it| it.epoch == lease::Epoch(1) && 10 <= it.number)
    });
    has_renewed && nodes.all(|node| node.swim.view.values().all(is_unsuspected))
}

/// A world with all properties.
fn world(name: &str, bounds: Bounds, make: Make<'_, Membership>) -> Model {
    let inputs = Inputs {
        has_messages: false,
        extra: extra_inputs,
        follow_ups: |_| Vec::new(),
    };
    with_rules(super::world(name, bounds, make), RULES, inputs)
}

/// A world of two workers, which is also asked to be stable from its start.
fn healthy(name: &str, bounds: Bounds, make: Make<'_, Membership>) -> Model {
    let crashes = u32::from(!bounds.can_crash.is_empty());
    world(name, bounds, make)
        .never(PROBE)
        .except(BELIEVED_DEAD)
        .except(BOTH_RUN)
        .recovers_with(STABLE, Duration::from_secs(6), is_stable, |recovery| {
            recovery.without_history().when(move |state| {
                let mut nodes = state.running();
                state.adversary.crashes == crashes
                    && nodes.all(|(_, node)| node.volatile.singleton.lease.requests == 0)
            })
        })
}

/// The first worker gets the lease, and the second then believes it dead.
const DEPOSED: &[&str] = &[
    "n0's timer fires: Singleton(Settle",
    "n2's timer fires: Singleton(Settle",
    "n3 receives from n0",
    "n0 receives from n3",
    "n1's timer fires: Swim(Probe { peer: n0",
    "n1's timer fires: Swim(Direct",
    "n1's timer fires: Swim(Indirect",
    "n1's timer fires: Swim(Suspicion",
];

/// A world that begins after [`DEPOSED`], in which a client writes at each of the two workers.
fn takeover(name: &str, bounds: Bounds) -> Model {
    world(name, bounds, &Variant::correct)
        .begins_after(DEPOSED)
        .never(PROBE)
        .never(RETRY)
        .never(KEEP_LEASE)
        .client_at(NodeId(0), [write(0)])
        .client_at(NodeId(1), [write(1)])
        .sometimes_observed("two nodes write, each in its epoch", |seen| {
            seen.ghost.service.both_wrote()
        })
        .sometimes_observed("a write is fenced", |seen| seen.ghost.service.fenced)
}

fn write(call_id: CallId) -> Call {
    let value = call_id.to_string();
    Call::Write { call_id, value }
}

pub(super) fn worlds() -> Vec<Check> {
    vec![
        Check::holds(406, 1_120, || {
            let bounds = Bounds { requests: 2, ..TWO };
            healthy("served-renewal", bounds, &Variant::correct)
                .client_at(NodeId(0), [write(0)])
                .never(RETRY)
                .describe(
                    "two workers as served; the first renews its lease once while a client writes; \
                     probes wait for the recovery",
                )
        }),
        Check::holds(712, 2_071, || {
            let bounds = Bounds {
                can_crash: NodeSet::first(4),
                ..TWO
            };
            healthy("served-crash", bounds, &Variant::correct)
                .client_at(NodeId(0), [write(0)])
                .never(RETRY)
                .never(KEEP_LEASE)
                .describe(
                    "two workers as served, and one crash of any node; a client writes; probes \
                     wait for the recovery",
                )
        }),
        Check::holds(83_856, 442_865, || {
            takeover("served-takeover", THREE).describe(
                "three workers as served, after the second has come to believe the first dead, \
                     which holds the lease; a client writes at each",
            )
        }),
        Check::holds_by_subsumption(18_096, 18_096, || {
            let bounds = Bounds {
                can_crash: NodeSet::from(3..5),
                ..THREE
            };
            takeover("served-takeover-crash", bounds)
                .describe("as served-takeover, with one crash of the authority or of the resource")
        })
        .deep(),
    ]
}

pub(super) fn mutants() -> Vec<Check> {
    vec![
        Check::violates(MAJORITY, 0, || {
            world("death-not-settled", TWO, &with(Mutant::ViewsNotForwarded))
                .describe("a death in SWIM's view leads to no new decision")
        }),
        Check::violates(WORKERS_ONLY, 0, || {
            world("trusts-non-workers", TWO, &with(Mutant::TrustsNonWorkers))
                .describe("a worker takes news of SWIM from the authority")
        }),
        Check::violates(STABLE, 0, || {
            healthy("never-renews", TWO, &with(Mutant::NeverRenews))
                .describe("the running worker lets each lease run out before it asks again")
        }),
    ]
}
