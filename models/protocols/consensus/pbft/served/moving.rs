//! A world in which a later checkpoint becomes stable during a state transfer.

use quorate_checker::check::Check;
use quorate_checker::scope::of_nodes;
use quorate_checker::state::NodeState;
use quorate_checker::variant::Variant;
use quorate_checker::world::kind;
use quorate_consensus::pbft::{Message, Sequence, Timer};
use quorate_machine::{Input, NodeId, State};

use super::{
    Model, N0, N1, N2, N3, Past, Scenario, call, put, request, signed, since, three_puts, without,
};
use crate::pbft::bugs::Bug;
use crate::pbft::{OUTLASTS, Replica};

/// True unless node 2 is fetching a state that its source, node 0, no longer has.
fn is_kept(nodes: &[&NodeState<Variant<Replica>>]) -> bool {
    let volatiles = || nodes.iter().filter_map(|node| Some(&node.up()?.volatile));
    let mut fetched = volatiles().filter_map(|volatile| volatile.fetching.as_ref());
    fetched.all(|fetching| {
        let checkpoint = fetching.stable.checkpoint;
        let lent = volatiles().flat_map(|it| it.loans.values().map(|loan| &loan.snapshot));
        let disk = nodes[0].durable().into_iter();
        let mut kept = disk.flat_map(|it| it.snapshots.values()).chain(lent);
        kept.any(|snapshot| snapshot.checkpoint() == checkpoint)
    })
}

/// Node 2 asks once for a state, and then talks only with node 0.
fn happens(me: NodeId, state: &State<Replica>, input: &Input<Replica>) -> bool {
    match input {
        Input::Timer(timer) => {
            me == N2 && *timer == Timer::Resend && state.volatile.source.is_none()
        }
        Input::Message { from, message } => {
            let is_transfer = matches!(
                message,
                Message::Status { .. }
                    | Message::State { .. }
                    | Message::Fetch { .. }
                    | Message::Page { .. }
                    | Message::Patches { .. }
            );
            is_transfer && (me == N0 || *from == N0)
        }
        Input::Call(_) => true,
    }
}

fn moving_target(name: &str, bug: Option<Bug>) -> Model {
    let mut scenario = Scenario::four(happens, bug);
    // The audit would report the seeded bug before it has done its harm.
    scenario.is_audited = bug.is_none();
    let mut calls = three_puts().to_vec();
    calls.push(since(3, call(1, 4, put("z", "4"))));
    // Node 2 misses everything, and node 0 lacks the votes for the second checkpoint.
    scenario.past = Past::of(&scenario.nodes, &calls, |to, message| {
        let is_second = matches!(message, Message::Checkpoint(it) if it.value.sequence.0 == 4);
        to == N2 || to == N0 && is_second
    });
    let second = scenario.past.snapshot(&scenario.nodes[0]).checkpoint();
    // These messages were signed in the preceding run, so relaying them is not a forgery.
    let votes = [N1, N3].map(|by| Message::Checkpoint(signed(by, second)));
    scenario.corrupt(N3, |to| match to {
        N0 => votes.to_vec(),
        N2 => vec![Message::Request(request(N0, &calls[3]))],
        _ => Vec::new(),
    });
    let waiting = [
        kind!(deliver Message::Answer),
        kind!(deliver Message::Commit),
        kind!(deliver Message::PrePrepare),
        kind!(fire Timer::Suspect),
    ];
    without(scenario.world(name), &waiting)
        .always(of_nodes(OUTLASTS), is_kept)
        .sometimes("patches bring the second state", |now| {
            now.running().any(|(_, it)| {
                let mut source = it.volatile.source.iter();
                it.durable.low() == Sequence(4) && source.any(|source| source.rounds == 2)
            })
        })
        .describe(
            "served settings; a replica fetches 2 pages, and a later checkpoint becomes stable at \
             their sender at any time; all else waits for the recovery",
        )
}

pub(super) fn worlds() -> Vec<Check> {
    vec![Check::holds(|| moving_target("served-moving-target", None))]
}

pub(super) fn bugs() -> Vec<Check> {
    vec![Check::violates(OUTLASTS, || {
        moving_target("transfer-restarts", Some(Bug::TransferRestarts))
            .describe("a replica drops the state that it is sending at its next stable checkpoint")
    })]
}
