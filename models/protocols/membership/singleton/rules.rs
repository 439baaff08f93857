//! Properties of the single [steps](crate::trials::steps) of the singleton service.

use quorate_membership::lease::{self, Outcome};
use quorate_membership::singleton::{
    Call, Event, Links, REQUESTS_UNBOUNDED, Role, Singleton, Timer, Volatile,
};
use quorate_membership::split_brain::{Alone, CHANGES_MAX, Roster, Strategy};

use crate::lease::timers_of;
use crate::prelude::*;
use crate::trials::steps::{Rule, VariantState};

/// A role changes only after the failure detector's view has been stable for the settling time, and
/// the new role is the one that the strategy selects.
pub(super) const ROLES: &str = "roles follow the view";
/// A node asks for the lease exactly while it runs the service, and has only the timers that it
/// needs.
pub(super) const ASKS: &str = "only a running node asks for the lease";

type Step<'a> = crate::trials::steps::Step<'a, Singleton>;
type Reports = Map<NodeId, NodeSet>;

pub(super) const RULES: &[Rule<Singleton>] = &[
    Rule {
        name: ROLES,
        holds: roles_follow_the_view,
    },
    Rule {
        name: ASKS,
        holds: |step| asks_while_running(step) && timers_match(step),
    },
];

/// The inputs on which the rules are also checked in each state: a write, and views in which the
/// node reaches each subset of the other workers.
pub(super) fn extra_inputs(
    singleton: &Singleton,
    _: &VariantState<Singleton>,
) -> Vec<Input<Variant<Singleton>>> {
    let me = singleton.lease.me;
    let workers = singleton.lease.holders;
    let last = NodeSet::from(NodeId(workers.len() as u64 - 1));
    let all_up = Roster {
        up: workers,
        ..Roster::default()
    };
    let joining = Roster {
        up: workers.difference(last),
        joining: last,
        ..all_up
    };
    let mut calls = vec![Call::Write {
        call_id: 0,
        value: "v".to_owned(),
    }];
    for side in subsets(workers).into_iter().filter(|it| it.contains(me)) {
        let mutual: Reports = side.iter().map(|node| (node, side)).collect();
        let mut views = vec![(all_up, mutual.clone()), (joining, mutual.clone())];
        // The highest node of the side reaches all workers, or only itself and this node.
        if let Some(other) = side.iter().last().filter(|other| *other != me) {
            for reached in [workers, NodeSet::from_iter([me, other])] {
                let mut reports = mutual.clone();
                reports.insert(other, reached);
                views.push((all_up, reports));
            }
        }
        let change = |(roster, reports)| Call::ViewChanged { roster, reports };
        calls.extend(views.into_iter().map(change));
    }
    // Views in which all workers are reachable, but there are further members that are not: two
    // that are up, or as many leaving ones as are allowed, or one more than that.
    let further = |count: usize| NodeSet::from(10..10 + count as u64);
    let rosters = [
        Roster {
            up: workers.union(further(2)),
            ..all_up
        },
        Roster {
            leaving: further(CHANGES_MAX),
            ..all_up
        },
        Roster {
            leaving: further(CHANGES_MAX + 1),
            ..all_up
        },
    ];
    let reports: Reports = workers.iter().map(|node| (node, workers)).collect();
    calls.extend(rosters.map(|roster| Call::ViewChanged {
        roster,
        reports: reports.clone(),
    }));
    calls.into_iter().map(Input::Call).collect()
}

/// The input to try after a step that brought a new view: the timer at which the node decides on
/// that view.
pub(super) fn follow_ups(step: &Step<'_>) -> Vec<Input<Variant<Singleton>>> {
    let is_new = step.started.contains(&Timer::Settle);
    Vec::from_iter(is_new.then_some(Input::Timer(Timer::Settle)))
}

fn subsets(nodes: NodeSet) -> Vec<NodeSet> {
    let mut sets = vec![NodeSet::EMPTY];
    for node in nodes {
        sets.extend(sets.clone().into_iter().map(|set| set.union(node.into())));
    }
    sets
}

/// True if `side` stays active under this strategy, as [`Strategy`] describes it. For the strategy
/// with a lease, true if `side` may ask for the lease before the other sides.
fn stays_active(strategy: &Strategy, members: NodeSet, side: NodeSet) -> bool {
    let ours = members.intersection(side);
    match strategy {
        Strategy::StaticQuorum(size) => {
            *size as usize <= ours.len() && members.len() < 2 * *size as usize
        }
        Strategy::KeepMajority | Strategy::LeaseMajority => {
            let has_lowest = members.iter().next() == ours.iter().next();
            members.len() < 2 * ours.len() + usize::from(has_lowest)
        }
        Strategy::KeepOldest(seniority, alone) => {
            let oldest = NodeSet::from(seniority[0]);
            let is_alone = ours == oldest || members.difference(ours) == oldest;
            oldest.is_subset(ours) != (is_alone && *alone == Alone::Leaves)
        }
        Strategy::DownAll => ours == members,
    }
}

/// The first worker of `side` that is not passed over, counting cyclically from the line's front.
pub(crate) fn first_in_line(side: NodeSet, links: &Links) -> Option<NodeId> {
    let from_front = side.iter().skip_while(|it| *it < links.front);
    let mut line = from_front.chain(side);
    line.find(|it| !links.passed_over.contains(*it))
}

/// The role that a node must take, given the members (`roster`) and the nodes that each reachable
/// node reaches (`reports`). Of its side, only the [`first_in_line`] may run the service.
pub(crate) fn role_in(
    singleton: &Singleton,
    roster: Roster,
    reports: &Reports,
    links: &Links,
) -> Role {
    let heard: NodeSet = reports.keys().copied().collect();
    let is_on_side = |node: &NodeId| {
        reports.get(node) == Some(&heard) && reports.values().all(|it| it.contains(*node))
    };
    let side: NodeSet = heard.iter().filter(is_on_side).collect();
    let is_direct = reports.values().all(|reached| reached.is_subset(heard));
    if !is_direct || first_in_line(side, links) != Some(singleton.lease.me) {
        return Role::Aside;
    }
    // Other sides may or may not count the members that are joining or leaving.
    let changing = roster.joining.union(roster.leaving);
    let stays_with = |counted| stays_active(&singleton.strategy, roster.up.union(counted), side);
    if changing.len() <= CHANGES_MAX && subsets(changing).into_iter().all(stays_with) {
        Role::Runs
    } else if singleton.strategy == Strategy::LeaseMajority {
        Role::Second
    } else {
        Role::Aside
    }
}

fn roles_follow_the_view(step: &Step<'_>) -> bool {
    let before = &step.before.volatile;
    let after = &step.after.volatile;
    let role = match (&step.input, &before.view) {
        (Input::Timer(Timer::Settle), Some((roster, reports))) => {
            role_in(step.machine, *roster, reports, &before.links)
        }
        (Input::Timer(Timer::Turn), _) => Role::Runs,
        _ => before.role,
    };
    let mut decisions = step.events.clone();
    decisions.retain(|event| matches!(event, Event::Decided(_)));
    let is_taken = match &step.input {
        Input::Call(Call::ViewChanged { .. }) if !is_worker(step) => step.has_no_effect(),
        Input::Call(Call::ViewChanged { roster, reports }) => {
            after.view == Some((*roster, reports.clone())) && step.started == [Timer::Settle]
        }
        Input::Call(Call::Write { call_id, .. }) if role != Role::Runs => {
            let call_id = *call_id;
            let outcome = Outcome::NotHolding;
            let refusal = Event::Lease(lease::Event::Done { call_id, outcome });
            step.events == [refusal] && step.has_no_effect()
        }
        Input::Call(Call::Write { .. }) | Input::Timer(_) | Input::Message { .. } => true,
    };
    after.role == role
        && decisions == Vec::from_iter((role != before.role).then_some(Event::Decided(role)))
        && is_taken
}

fn is_worker(step: &Step<'_>) -> bool {
    step.machine.lease.holders.contains(step.machine.lease.me)
}

fn asks_while_running(step: &Step<'_>) -> bool {
    let before = &step.before.volatile;
    let after = &step.after.volatile;
    let budget = if step.fires(&Timer::Settle) {
        step.machine.requests_max
    } else {
        before.requests_left
    };
    let is_due = [Timer::Settle, Timer::Turn, Timer::KeepLease]
        .iter()
        .any(|it| step.fires(it));
    let holding = before.lease.holding.as_ref();
    let is_asking =
        before.lease.acquiring.is_some() || holding.is_some_and(|it| it.renewing.is_some());
    let asks = is_due && after.role == Role::Runs && 0 < budget && !is_asking;
    let requests = |service: &Volatile| service.lease.requests;
    let is_repeated = step.fires(&Timer::Lease(lease::Timer::Reacquire));
    // If the node withdraws a request for the lease, it must also emit `Stopped`.
    let old = before.lease.acquiring.as_ref().and_then(|it| it.number);
    let is_stopped = |event: &Event| matches!(event, Event::Lease(lease::Event::Stopped { .. }));
    let withdraws = is_due && after.role != Role::Runs && old.is_some();
    requests(after) == requests(before) + u64::from(asks || is_repeated)
        && after.requests_left == budget - u32::from(asks && budget != REQUESTS_UNBOUNDED)
        && (!withdraws || step.events.iter().any(is_stopped))
}

fn timers_match(step: &Step<'_>) -> bool {
    let is_late = |timer: &Timer| {
        let delay = step.machine.delay(timer);
        let stop = step.machine.lease.delay(&lease::Timer::Stop(0));
        delay.is_empty() || *timer == Timer::KeepLease && stop.start <= delay.end
    };
    !is_worker(step)
        || has_its_timers(&step.after.volatile, &step.timers) && !step.started.iter().any(is_late)
}

/// True if a worker in this state has exactly the timers that it needs.
pub(crate) fn has_its_timers(service: &Volatile, timers: &BTreeSet<Timer>) -> bool {
    let of_lease = timers_of(&service.lease).into_iter();
    let mut expected: BTreeSet<Timer> = of_lease.map(Timer::Lease).collect();
    if timers.contains(&Timer::Settle) {
        expected.insert(Timer::Settle);
    } else if service.role == Role::Second {
        expected.insert(Timer::Turn);
    }
    // After its last request, the node sets the timer once more.
    let keeps_lease = 0 < service.requests_left || timers.contains(&Timer::KeepLease);
    if service.role == Role::Runs && keeps_lease {
        expected.insert(Timer::KeepLease);
    }
    *timers == expected && (service.role == Role::Runs || service.lease.acquiring.is_none())
}
