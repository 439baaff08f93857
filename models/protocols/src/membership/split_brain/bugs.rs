//! The seeded bugs of split-brain prevention.
//!
//! After a partition, each node decides whether its *side* (the nodes that reach each other) stays
//! active. A node on a losing side *steps aside*: it stops serving, like a node that downs itself
//! in Akka. A node on the winning side *takes over* after a delay, the *margin*.
//!
//! Each heartbeat carries a *report*: the nodes that its sender hears. A report is *settled* once
//! it has been stable for a set time. A node's *view* consists of the reports that it holds.

use quorate_checker::prefix::{N0, N1};
use quorate_protocols::membership::split_brain::{
    Alone, Answer, Call, Durable, Event, Message, Round, SplitBrain, Stage, Status, Strategy, Timer,
};

use super::synchronous::Lateness;
use super::{
    ASIDE, NEEDED_MS, ONE_SIDE, REJOIN, STAYS_ACTIVE, changing, late, model, needed_margin,
    one_way, partitions, shapes,
};
use crate::common::prelude::*;

/// The delay of a timer that does not wait.
const AT_ONCE: Range<Duration> = Duration::ZERO..Duration::from_millis(1);

pub(super) fn add(suite: &mut Suite) {
    of_sides(suite);
    of_members(suite);
    of_time(suite);
    of_status(suite);
    of_age(suite);
}

/// These bugs are wrong about which side stays active.
fn of_sides(suite: &mut Suite) {
    let mut table = suite.table(model);
    let halves = shapes([Partition::Split(NodeSet::first(2))]);
    table
        .bug(
            "any-quorum",
            "two nodes are a quorum, although there are four",
        )
        .changes("view::keeps")
        .on_input(|node, input| stay_if(node, input, |reachable, _| reachable >= 2))
        .breaks(ONE_SIDE, nodes(4).limit(halves));
    table
        .bug(
            "majority-of-the-reachable",
            "a side is a majority of the reachable nodes, not of the members",
        )
        .changes("view::has_majority")
        .on_input(|node, input| stay_if(node, input, |_, _| true))
        .breaks(ONE_SIDE, nodes(3));
    table
        .bug("tie-undecided", "each of two halves stays active")
        .changes("view::has_majority")
        .on_input(|node, input| stay_if(node, input, |reachable, all| 2 * reachable == all))
        .breaks(ONE_SIDE, nodes(2));
    table
        .bug(
            "assumes-symmetric-links",
            "a node that sends heartbeats counts as one that receives them",
        )
        .changes("on_message")
        .on_message(|node, _, message| {
            let Message::Heartbeat {
                reachable, echo, ..
            } = message;
            reachable.insert(node.machine.me);
            *echo = Some(latest_round(node.state));
        })
        .breaks(ONE_SIDE, nodes(3));
    table
        .bug(
            "majority-steps-aside",
            "a node with an incomplete view steps aside, even in a majority",
        )
        .changes("decide")
        .on_input(|node, input| decide_by(node, input, Strategy::DownAll))
        .breaks(STAYS_ACTIVE, nodes(3))
        .long();
}

/// These bugs are wrong about which nodes are members.
fn of_members(suite: &mut Suite) {
    let mut table = suite.table(model);
    table
        .bug(
            "counts-at-once",
            "a new member counts at once, although other nodes do not know of it yet",
        )
        .changes("roster::change_members")
        .on_call(|node, call| {
            let Call::Admit { node: new, .. } = *call else {
                return Handling::Pass;
            };
            node.machine.on_call(node.state, *call, node.out);
            if let Some(stage) = node.state.durable.stages.get_mut(&new) {
                *stage = Stage::Up;
            }
            Handling::Ignore
        })
        .breaks(ONE_SIDE, changing(Stage::Joining))
        .long();
    let link = shapes([Partition::Link(N0, N1)]);
    table
        .bug(
            "members-forgotten",
            "a restarted node has only its initial members",
        )
        .changes("boot")
        .before_boot(|disk| *disk = Durable::default())
        .breaks(ONE_SIDE, changing(Stage::Joining).crashes(1).limit(link))
        .long();
}

/// These bugs wait for too short a time, or for too long.
fn of_time(suite: &mut Suite) {
    let mut table = suite.table(model);
    table
        .bug("no-margin", "a node that stays takes over at once")
        .changes("decide")
        .delays(|node, timer| {
            if *timer == Timer::TakeOver {
                AT_ONCE
            } else {
                node.delay(timer)
            }
        })
        .breaks(ONE_SIDE, nodes(2))
        .long();
    table
        .bug(
            "no-settling",
            "a node decides at once, and takes over at once",
        )
        .changes("unsettle")
        .delays(|node, timer| {
            if matches!(timer, Timer::Settle | Timer::TakeOver) {
                AT_ONCE
            } else {
                node.delay(timer)
            }
        })
        .breaks(ONE_SIDE, nodes(3).limit(partitions(2)));
    table
        .bug(
            "unsettled-reports",
            "a node relies on a report that has not settled at its sender",
        )
        .changes("on_report")
        .on_message(|_, _, Message::Heartbeat { is_settled, .. }| *is_settled = true)
        .breaks(ONE_SIDE, one_way())
        .long();
    table
        .bug(
            "short-settling",
            "a new report settles before all copies of the old one have timed out",
        )
        .changes("delay")
        .set(|node| node.timing.settle_ms = node.timing.missing_ms)
        .breaks(ONE_SIDE, one_way())
        .long();
    table
        .bug(
            "old-decision",
            "a changed view does not withdraw a takeover",
        )
        .changes("withdraw")
        .after_step(|node| {
            if let old @ Status::TookOver(_) = node.before.volatile.status
                && node.state.volatile.status == Status::Undecided
            {
                node.state.volatile.status = old;
                let withdrawal = Output::Event(Event::StatusChanged(Status::Undecided));
                node.outputs.retain(|output| *output != withdrawal);
            }
        })
        .breaks(ONE_SIDE, nodes(2))
        .long();
    let flapping = shapes([Partition::Mute(N1.into()), Partition::Isolate(N1)]);
    table
        .bug(
            "no-limit",
            "a node serves as long as its view does not settle",
        )
        .changes("on_timer")
        .on_timer(|_, timer| Handling::ignore_if(*timer == Timer::Limit))
        .breaks(ONE_SIDE, nodes(2).limit(partitions(3)).limit(flapping))
        .long();
    table
        .bug(
            "short-margin",
            "the margin is shorter than the time until other nodes step aside",
        )
        .changes("delay")
        .set(|node| node.timing.margin_ms = NEEDED_MS - 1)
        .breaks(ONE_SIDE, needed_margin())
        .long();
}

/// By these bugs a node serves although it must not, or never rejoins.
fn of_status(suite: &mut Suite) {
    let mut table = suite.table(model);
    table
        .bug(
            "serves-as-it-boots",
            "a restarted node serves before it has a view",
        )
        .changes("boot")
        .after_boot(|node| {
            node.volatile.status = Status::Undecided;
            let changed = Output::Event(Event::StatusChanged(Status::Undecided));
            node.outputs
                .extend([Output::SetTimer(Timer::Limit), changed]);
        })
        .breaks(ONE_SIDE, nodes(2).crashes(1))
        .long();
    table
        .bug(
            "serves-after-stepping-aside",
            "a node that has stepped aside serves",
        )
        .changes("on_call")
        .on_call(|node, call| {
            let Call::MayServe { call_id } = *call else {
                return Handling::Pass;
            };
            let answer = Answer::Serve;
            node.out.emit(Event::Answered { call_id, answer });
            Handling::Ignore
        })
        .breaks(ASIDE, nodes(2));
    table
        .bug(
            "silent-after-stepping-aside",
            "a node that has stepped aside sends no more heartbeats",
        )
        .changes("set_status")
        .after_step(|node| {
            let stepped_aside = Output::Event(Event::StatusChanged(Status::Aside));
            if node.outputs.contains(&stepped_aside) {
                node.outputs.push(Output::CancelTimer(Timer::Heartbeat));
            }
        })
        .breaks(REJOIN, nodes(2));
    table
        .bug(
            "heartbeats-only-to-reachable",
            "a node sends heartbeats only to nodes that it receives them from, so that two that \
             have lost each other never rejoin",
        )
        .changes("send_heartbeats")
        .after_step(|node| {
            let memory = &node.before.volatile;
            // It waits until its report has settled, or no two nodes would ever meet.
            if memory.settled.contains(node.machine.me) {
                let is_lost = |to: &_| !memory.reports.contains_key(to);
                node.outputs
                    .retain(|output| !matches!(output, Output::Send { to, .. } if is_lost(to)));
            }
        })
        .breaks(REJOIN, nodes(2))
        .long();
}

/// These bugs are wrong about the age of a report.
fn of_age(suite: &mut Suite) {
    let mut table = suite.table(model);
    table
        .bug(
            "old-heartbeats-count",
            "the age of a report is counted from its arrival",
        )
        .changes("rounds::is_stale")
        .on_message(|node, _, Message::Heartbeat { echo, .. }| {
            *echo = echo.and(Some(latest_round(node.state)));
        })
        .breaks(ONE_SIDE, late(Lateness::OldHeartbeat));
    table
        .bug(
            "limit-from-waking",
            "a node that wakes from a pause serves for a whole limit",
        )
        .changes("rounds::on_overdue")
        .on_timer(|_, timer| Handling::ignore_if(matches!(timer, Timer::Overdue(_))))
        .breaks(ONE_SIDE, late(Lateness::Pause));
}

/// Keeps the node's side active if it `stays`, given the numbers of reachable nodes and of members.
fn stay_if(
    node: &mut Before<'_, SplitBrain>,
    input: &Input<SplitBrain>,
    stays: fn(usize, usize) -> bool,
) -> Handling {
    let reachable = node.state.volatile.reports.len() + 1;
    if !stays(reachable, node.machine.members.len()) {
        return Handling::Pass;
    }
    let own_side = Strategy::KeepOldest(vec![node.machine.me], Alone::Stays);
    decide_by(node, input, own_side)
}

/// Handles an input with another strategy. No client request leads to a decision.
fn decide_by(
    node: &mut Before<'_, SplitBrain>,
    input: &Input<SplitBrain>,
    strategy: Strategy,
) -> Handling {
    if let Input::Call(_) = input {
        return Handling::Pass;
    }
    let misled = SplitBrain {
        strategy,
        ..node.machine.clone()
    };
    quorate_machine::handle(&misled, node.state, input.clone(), node.out);
    Handling::Ignore
}

fn latest_round(state: &State<SplitBrain>) -> Round {
    Round {
        incarnation: state.durable.incarnation,
        number: state.volatile.rounds.latest,
    }
}
