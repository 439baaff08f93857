//! Worlds that require progress while a link or a replica stays cut off, and that require timeouts
//! to shrink after a view change.

use std::time::Duration;

use quorate_checker::action::Cut;
use quorate_checker::check::Check;
use quorate_checker::state::NodeState;
use quorate_checker::variant::Variant;
use quorate_checker::world::kind;
use quorate_consensus::pbft::{Call, Message, Reply, Timer, View, ViewStatus};
use quorate_machine::{Input, NodeId, NodeSet, State};

use super::{
    Model, N0, N1, N2, N3, Past, Scenario, call, increment, is_commit_at, message, put, scaled,
    since, three_puts, without,
};
use crate::pbft::bugs::Bug;
use crate::pbft::{Replica, SERVES_DESPITE_CUT, TIMEOUTS_SHRINK};

/// The time within which a cluster must serve again. This is enough for two view changes.
const RECOVERY_MAX: Duration = Duration::from_secs(5);

/// The time for which views must then remain unchanged: several timeouts of a replica that has left
/// a view.
const REST: Duration = Duration::from_secs(8);

/// True if the call has returned at each of the `proxies`, the replicas at which it was made, and
/// has taken effect for each of them.
fn is_served_at(nodes: &[&NodeState<Variant<Replica>>], proxies: NodeSet, call: &Call) -> bool {
    let states = || nodes.iter().filter_map(|node| node.up());
    let mut proxies = (0..).zip(states()).filter_map(|(index, state)| {
        let node = NodeId(index);
        proxies.contains(node).then_some((node, state))
    });
    proxies.all(|(proxy, state)| {
        let client = (proxy, call.request_id.client);
        let mut records = states().filter_map(|it| it.durable.service.sessions.get(&client));
        state.volatile.waiting.is_empty() && records.any(|record| record.reply == Reply::Done)
    })
}

/// Builds the world of `scenario`, and adds `SERVES_DESPITE_CUT`. The world begins after three
/// puts, of which only nodes 0 and 1 have executed the last. A client of node 2 makes one more
/// call.
///
/// Under each cut, every replica that is connected to a quorum must serve. That includes a backup
/// that cannot reach the primary.
fn under_cuts(name: &str, mut scenario: Scenario) -> Model {
    scenario.is_audited = scenario.bug.is_none();
    scenario.past = Past::of(&scenario.nodes, &three_puts(), |to, message| {
        is_commit_at(3, message) && ![N0, N1].contains(&to)
    });
    let sizes = scenario.nodes[0].sizes;
    let with_quorum = move |cut: &Cut| -> NodeSet {
        let peers = |node| {
            sizes
                .replicas
                .iter()
                .filter(move |it| cut.connects(node, *it))
        };
        let replicas = sizes.replicas.iter();
        replicas
            .filter(|node| sizes.commits <= peers(*node).count())
            .collect()
    };
    let world = scenario.world(name);
    world
        .client_at(N2, [since(2, call(2, 1, increment("x")))])
        .tolerates_cuts(
            SERVES_DESPITE_CUT,
            RECOVERY_MAX,
            Cut::partial(sizes.replicas),
            move |now, cut| {
                let able = with_quorum(cut);
                now.running()
                    .all(|(node, state)| !able.contains(node) || state.volatile.waiting.is_empty())
            },
            |recovery, cut| {
                let able = with_quorum(cut);
                let probe = since(2, call(8, 1, put("z", "Z")));
                recovery
                    .without_history()
                    .then_keeps(REST, move |now| {
                        let disks = now
                            .durable_states()
                            .filter(|(node, _)| able.contains(*node));
                        disks.map(|(_, durable)| durable.view).collect::<Vec<_>>()
                    })
                    .then_reaches(able, probe.clone(), move |nodes| {
                        is_served_at(nodes, able, &probe)
                    })
            },
        )
}

fn four_replicas(name: &str, bug: Option<Bug>) -> Model {
    let happens = |me, state: &State<Replica>, input: &Input<Replica>| {
        let is_first_view = state.durable.view == View(0);
        match (input, message(input)) {
            (Input::Timer(Timer::Suspect { .. }), _) => is_first_view && [N2, N3].contains(&me),
            (_, Some(Message::Request(_))) => is_first_view,
            (_, Some(Message::ViewChange(_))) => me == N1,
            (_, Some(Message::NewView(_))) => me != N3,
            _ => false,
        }
    };
    let world = under_cuts(name, Scenario::four(happens, bug)).recovers_with(
        TIMEOUTS_SHRINK,
        RECOVERY_MAX,
        |now| {
            now.running().all(|(_, state)| {
                state.durable.status == ViewStatus::Changing || state.volatile.failed_views == 0
            })
        },
        |recovery| {
            // Make no calls, because executing a new request would shrink the timeouts anyway.
            let recovery = recovery.without_calls().without_messages();
            recovery.without_history().then_keeps(REST, |_| ())
        },
    );
    without(
        world,
        &[
            kind!(deliver Message::PrePrepare),
            kind!(deliver Message::Prepare),
            kind!(fire Timer::Resend),
            kind!(fire Timer::Retry),
        ],
    )
    .sometimes("a view starts while a write is under way", |now| {
        now.running().any(|(_, state)| {
            state.durable.new_view.is_some() && !state.volatile.waiting.is_empty()
        })
    })
    .describe(
        "served settings, 4 correct replicas, 2 views, 2 writes under way; each of 30 cuts may \
         begin and last; votes wait for the recovery",
    )
}

fn five_replicas(name: &str) -> Model {
    let happens = |me, state: &State<Replica>, input: &Input<Replica>| {
        matches!(input, Input::Timer(Timer::Suspect { .. }))
            && me == N3
            && state.durable.view == View(0)
    };
    let scenario = Scenario {
        nodes: NodeSet::first(5).iter().map(|me| scaled(me, 5)).collect(),
        ..Scenario::four(happens, None)
    };
    without(
        under_cuts(name, scenario),
        &[
            kind!(deliver Message::Request),
            kind!(deliver Message::ViewChange),
            kind!(fire Timer::Resend),
            kind!(fire Timer::Retry),
        ],
    )
    .describe(
        "served settings, 5 correct replicas, of which one may leave the view alone; 2 writes \
         under way; each of 45 cuts may begin and last; messages wait for the recovery",
    )
}

pub(super) fn worlds() -> Vec<Check> {
    vec![
        Check::holds(|| four_replicas("served-lasting-cuts", None)),
        Check::holds(|| five_replicas("served-lasting-cuts-five")),
    ]
}

pub(super) fn bugs() -> Vec<Check> {
    vec![
        Check::violates(SERVES_DESPITE_CUT, || {
            four_replicas("talking-primary-trusted", Some(Bug::TalkingPrimaryTrusted))
                .describe("any message of the primary gives it more time, so a deaf one stays")
        }),
        Check::violates(TIMEOUTS_SHRINK, || {
            four_replicas("idle-timeout-stays", Some(Bug::IdleTimeoutStays))
                .describe("only an execution shrinks the timeout, so an idle cluster keeps it")
        }),
    ]
}
