//! The seeded bugs of SWIM. Those that need the deployed settings are in `deployed.rs`.
//!
//! *Helpers* are the members that ping a target on behalf of another member (indirect probes).

use quorate_checker::refinement::REFINES;
use quorate_protocols::membership::swim::{
    Durable, Event, MemberState, MemberStates, Message, Status, Swim, Timer,
};

use super::properties::{
    ANSWERS, ASKED, COMPLETENESS, CONVERGE, FRESH, INDEPENDENT, NO_REVIVAL, REFUTES, RELAY,
};
use super::{
    Model, SwimBounds, after_lost_disk, client_leaves, confirmations, losing_a_disk, members,
    model, partial_views, stops, with_calls,
};
use crate::common::prelude::*;

const LOST_WRITES: &str = "a disk loses what it acknowledged";

pub(super) fn add(suite: &mut Suite) {
    of_incarnations(suite);
    of_detection(suite);
    of_confirmations(suite);
    of_answers_and_disks(suite);
    of_partial_views(suite);
}

fn two() -> SwimBounds {
    members(2, &[1, 1])
}

fn lying(model: Model) -> Model {
    let model = model.disk(DiskModel::Lying);
    model.outside_specification(LOST_WRITES)
}

fn of_incarnations(suite: &mut Suite) {
    let mut table = suite.table(model);
    table
        .bug(
            "same-incarnation-refutes",
            "a suspect is believed alive again in the suspected incarnation",
        )
        .changes("view::learn")
        .on_message(|node, from, message| {
            accept_old_alive(node, from, message, |known, received| {
                known.incarnation == received.incarnation
            });
        })
        .breaks(REFINES, two())
        .long();
    table
        .bug(
            "stale-alive-revives",
            "a dead member is believed alive again in any incarnation",
        )
        .changes("view::learn")
        .on_message(|node, from, message| {
            accept_old_alive(node, from, message, |known, _| known.status == Status::Dead);
        })
        .breaks(NO_REVIVAL, two());
    table
        .bug(
            "dead-forgotten",
            "a dead member is removed from the view, so that any state of it is new",
        )
        .changes("view::learn")
        .after_step(|node| {
            let view = &mut node.state.volatile.view;
            view.retain(|_, member| member.status != Status::Dead);
        })
        .breaks(NO_REVIVAL, two())
        .long();
    table
        .bug(
            "peer-raises-incarnation",
            "a member that gets an answer from a suspect begins an incarnation in its place",
        )
        .changes("probe::on_ack")
        .on_message(|node, from, message| {
            if let Message::Ack { target, .. } = *message
                && is_read(node.state, from, message)
            {
                node.machine
                    .on_message(node.state, from, message.clone(), node.out);
                if let Some(known) = node.state.volatile.view.get(&target).copied()
                    && known.status == Status::Suspect
                {
                    adopt(node, target, MemberState::alive(known.incarnation + 1));
                }
                return Handling::Ignore;
            }
            Handling::Pass
        })
        .breaks(REFINES, members(3, &[1, 1]))
        .long();
    table
        .bug(
            "own-plus-one",
            "a refutation is one more than the own incarnation, which a lying disk has lost",
        )
        .changes("view::refute")
        .after_step(|node| {
            for output in node.outputs.iter_mut() {
                if let Output::Event(Event::Refuted { incarnation, .. }) = output {
                    let own = node.before.volatile.view.get(&node.machine.me);
                    *incarnation = own.map_or(0, |own| own.incarnation) + 1;
                    let own = MemberState::alive(*incarnation);
                    node.state.volatile.view.insert(node.machine.me, own);
                    node.state.durable.next = *incarnation + 1;
                }
            }
        })
        .breaks(REFUTES, two().crashes(1))
        // Correct code, too, reuses an incarnation that the disk has lost.
        .with(|model| lying(model).except(FRESH))
        .long();
    table
        .bug(
            "incarnation-forgotten",
            "the incarnation is not on the disk",
        )
        .changes("boot")
        .before_boot(|disk| *disk = Durable::default())
        .breaks(FRESH, two().crashes(1));
}

fn of_detection(suite: &mut Suite) {
    let mut table = suite.table(model);
    table
        .bug(
            "no-indirect-probe",
            "a member is suspected when its first answer is late",
        )
        .changes("probe::on_direct_timeout")
        .on_timer(|_, timer| {
            if let Timer::Direct { health } = *timer {
                *timer = Timer::Indirect { health };
            }
        })
        .breaks(ASKED, members(3, &[1]))
        .long();
    table
        .bug("never-confirmed", "a suspicion never becomes a death")
        .changes("view::on_suspicion")
        .on_timer(|_, timer| Handling::ignore_if(matches!(timer, Timer::Suspicion { .. })))
        .breaks(COMPLETENESS, two().crashes(1).limit(stops))
        .long();
    table
        .bug(
            "dead-never-contacted",
            "a dead member is never contacted again",
        )
        .changes("view::update_timers")
        .on_timer(|_, timer| {
            Handling::ignore_if(matches!(
                timer,
                Timer::Announce { .. } | Timer::Inquire { .. }
            ))
        })
        .breaks(CONVERGE, two());
    table
        .bug("no-refutation", "a suspected member does not refute")
        .changes("view::merge")
        .on_message(|node, _, message| {
            if let Some(states) = states_of(message) {
                states.remove(&node.machine.me);
            }
        })
        .breaks(CONVERGE, two())
        .long();
    table
        .bug(
            "numbers-restart",
            "after the loss of a disk probes count from 0, and helpers take them for old ones",
        )
        .changes("probe::on_outdated")
        .on_message(|_, _, message| {
            Handling::ignore_if(matches!(message, Message::Outdated { .. }))
        })
        .breaks(RELAY, losing_a_disk())
        .with(after_lost_disk)
        .long();
}

fn of_confirmations(suite: &mut Suite) {
    let mut table = suite.table(model);
    // A member may probe its suspect again, and no third member exists to confirm the suspicion.
    let unconfirmed = || members(2, &[2, 1]).set(confirmations(2));
    table
        .bug(
            "confirms-itself",
            "a member confirms its own suspicion with each further probe",
        )
        .changes("view::suspect")
        .after_step(|node| {
            for member in node.machine.members.ids() {
                if let Some(suspicion) = node.state.volatile.suspicions.get_mut(member) {
                    suspicion.is_counted = false;
                }
            }
        })
        .breaks(INDEPENDENT, unconfirmed())
        .long();
    table
        .bug(
            "needs-confirmations",
            "a suspicion without confirmations never runs out",
        )
        .changes("view::on_suspicion")
        .after_step(|node| {
            for member in node.machine.members.ids() {
                if let Some(suspicion) = node.state.volatile.suspicions.get_mut(member) {
                    suspicion.timeouts = 0;
                }
            }
        })
        .breaks(COMPLETENESS, unconfirmed().crashes(1).limit(stops))
        .long();
}

fn of_answers_and_disks(suite: &mut Suite) {
    let mut table = suite.table(model);
    table
        .bug(
            "suspects-hidden",
            "the answer to a call leaves out the suspects",
        )
        .changes("on_call")
        .after_step(|node| {
            for output in node.outputs.iter_mut() {
                if let Output::Event(Event::Members { states, .. }) = output {
                    states.retain(|_, member| member.status != Status::Suspect);
                }
            }
        })
        .breaks(ANSWERS, two().client(client_leaves()))
        .with(with_calls)
        .long();
    table
        .bug("lying-disk", LOST_WRITES)
        .breaks(FRESH, two().crashes(1))
        .with(lying)
        .long();
}

fn of_partial_views(suite: &mut Suite) {
    let mut table = suite.table(model);
    let stopping = || members(3, &[1]).set(partial_views).crashes(1).limit(stops);
    table
        .bug(
            "no-exchange",
            "a member with a partial view relies on updates alone",
        )
        .changes("view::exchange")
        .on_timer(|_, timer| Handling::ignore_if(matches!(timer, Timer::Exchange { .. })))
        .breaks(COMPLETENESS, stopping())
        .long();
    table
        .bug("view-not-repaired", "a dead neighbour is not replaced")
        .changes("probe::lines")
        .on_timer(|node, timer| {
            let successor = NodeId((node.machine.me.0 + 1) % 3);
            Handling::ignore_if(matches!(timer, Timer::Probe { peer, .. } if *peer != successor))
        })
        .breaks(COMPLETENESS, stopping())
        .long();
    table
        .bug(
            "exchanges-with-live-only",
            "a member with a partial view announces itself to no dead member",
        )
        .changes("view::exchange")
        .after_step(|node| {
            node.outputs.retain(|output| {
                !matches!(output, Output::Send { message: Message::Announce { held, .. }, .. }
                    if held.is_some_and(|member| !member.is_live()))
            });
        })
        .breaks(CONVERGE, two().set(partial_views))
        .long();
}

/// Lets each `Alive` in the message replace a newer state, if `is_replaced` by that known state and
/// the received one.
fn accept_old_alive(
    node: &mut Before<'_, Swim>,
    from: NodeId,
    message: &mut Message,
    is_replaced: fn(MemberState, MemberState) -> bool,
) {
    if !is_read(node.state, from, message) {
        return;
    }
    for (member, received) in states_of(message).cloned().unwrap_or_default() {
        if let Some(known) = node.state.volatile.view.get(&member).copied()
            && member != node.machine.me
            && received.status == Status::Alive
            && received < known
            && is_replaced(known, received)
        {
            adopt(node, member, received);
        }
    }
}

/// True if the correct machine would read the member states in this message. It ignores those in
/// late answers.
fn is_read(state: &State<Swim>, from: NodeId, message: &Message) -> bool {
    match message {
        Message::Ack { target, number, .. } => {
            let probe = state.volatile.probe.as_ref();
            probe.is_some_and(|probe| (probe.target, probe.number) == (*target, *number))
        }
        Message::View { held, .. } => state.volatile.view.get(&from) == held.as_ref(),
        Message::Ping { .. }
        | Message::PingRequest { .. }
        | Message::Announce { .. }
        | Message::Leave { .. }
        | Message::Outdated { .. } => true,
    }
}

/// Forces `member_state` into the view as the state of `member`, even if a newer state was known.
fn adopt(node: &mut Before<'_, Swim>, member: NodeId, member_state: MemberState) {
    node.state.volatile.view.remove(&member);
    let states = [(member, member_state)].into_iter().collect();
    let message = Message::Leave { states };
    node.machine
        .on_message(node.state, NodeId(63), message, node.out);
}

fn states_of(message: &mut Message) -> Option<&mut MemberStates> {
    match message {
        Message::Ping { states, .. }
        | Message::PingRequest { states, .. }
        | Message::Ack { states, .. }
        | Message::Announce { states, .. }
        | Message::View { states, .. }
        | Message::Leave { states } => Some(states),
        Message::Outdated { .. } => None,
    }
}
