//! Models, properties and seeded bugs of the server's [list of members](quorate_roster).

mod host;
mod properties;

use quorate_checker::check::{Bounds, Suite, nodes};
use quorate_checker::prefix::{N0, N1, N2};
use quorate_checker::prelude::*;
use quorate_checker::variant::Variant;
use quorate_roster::{Logged, Message, Stage, Timer};

use host::Op::{self, Add, Full, Remove, Uncommitted};
use host::{Host, Packet};
use properties::{
    KNOWN, ONE_KEY, RETIRED, contesting, contesting_despite_a_crash, contesting_while_cut_off,
    hearing_of_a_full_node, model, retiring,
};

type HostBounds = Bounds<Host, Op>;
type Model = ClusterModel<Variant<Host>, NoGhost>;

pub(crate) fn suite() -> Suite {
    let summary = "no protocol, but the server's list of its members, their keys and their health";
    let mut suite = Suite::named("roster", summary).source("src/roster/src/lib.rs");
    models(&mut suite);
    bugs_of_keys(&mut suite);
    bugs_of_members(&mut suite);
    suite
}

/// The only founder adds a node, is full for a while, and either may crash.
fn growing() -> HostBounds {
    nodes(2).client_at(N0, [Add('A'), Full(true), Full(false)])
}

fn without_health(host: &mut Host) {
    host.tells_health = false;
}

/// All nodes are founders, so the new one never runs.
fn all_founders(host: &mut Host) {
    host.founders = host.all.len() as u64;
}

/// n0 and n1 both lead. One operator asks n0, and the other asks n2, which follows n1.
fn two_operators() -> HostBounds {
    let operators = nodes(3).client_at(N0, [Add('A')]).client_at(N2, [Add('B')]);
    let bounds = operators.set(without_health).set(all_founders);
    bounds.set(|host| host.leader = N1)
}

/// The same, with the node that the operators add.
fn with_the_new_node() -> HostBounds {
    let operators = nodes(4).client_at(N0, [Add('A')]).client_at(N2, [Add('B')]);
    operators.set(without_health).set(|host| host.leader = N1)
}

/// A third node is added and removed, and n1 may learn of either late or never.
fn adding_and_removing() -> HostBounds {
    let bounds = nodes(2).client_at(N0, [Add('A'), Remove(N2)]);
    let doubts = [Uncommitted(Some(N0)), Uncommitted(None)];
    bounds
        .client_at(N1, doubts)
        .set(without_health)
        .set(all_founders)
}

/// Two founders add a node, which has to learn from n1 itself that n1 is full.
fn third_member() -> HostBounds {
    nodes(3)
        .client_at(N0, [Add('A')])
        .client_at(N1, [Full(true)])
}

fn without_ticks(model: Model) -> Model {
    let words = "the periodic messages";
    model.fires_only_in_fair_suffix(words, |timer| {
        matches!(timer, Timer::Tick | Timer::Silence(_))
    })
}

/// The founders know each other from the start.
fn of_founders(model: Model) -> Model {
    model.except(KNOWN)
}

fn models(suite: &mut Suite) {
    let mut table = suite.table(model);
    table
        .holds("from-boot", growing().crashes(1))
        .with(hearing_of_a_full_node)
        .by_subsumption();
    table
        .holds("two-operators", two_operators())
        .with(|model| of_founders(without_ticks(contesting(model))))
        .by_subsumption();
    let isolated = vec![Partition::Isolate(N0)];
    table
        .holds(
            "crash-and-partition",
            two_operators().crashes(1).partitions(isolated, 1),
        )
        .with(|model| contesting_despite_a_crash(contesting_while_cut_off(model)))
        .with(|model| of_founders(without_ticks(model)))
        .by_subsumption()
        .long();
    table
        .holds("removal", adding_and_removing())
        .with(|model| of_founders(retiring(model)))
        .by_subsumption();
    table
        .holds("third-member", third_member())
        .with(without_ticks)
        .by_subsumption();
    table
        .holds("loser-learns", with_the_new_node())
        .about("the node whose key was accepted runs")
        .with(|model| without_ticks(contesting(model)))
        .by_subsumption()
        .long();
}

fn bugs_of_keys(suite: &mut Suite) {
    let mut table = suite.table(model);
    table
        .bug(
            "one-answer-is-enough",
            "a leader takes any peer's hints for a majority",
        )
        .changes("leader::count_hints")
        .after_step(|node| {
            if let Some(job) = node.state.volatile.jobs.front_mut()
                && let Stage::Announcing { stored_by, .. } = &mut job.stage
            {
                *stored_by = node.machine.all;
            }
        })
        .breaks(ONE_KEY, two_operators())
        .with(without_ticks);
    table
        .bug(
            "last-listing-wins",
            "a node replaces a listing with any that it hears",
        )
        .changes("listings::on_hints")
        .on_message(|_, _, packet| {
            if let Packet::Signed {
                message: Message::Hints { hints, .. },
                ..
            } = packet
            {
                hints.proved = hints.added.keys().copied().collect();
            }
        })
        .breaks(ONE_KEY, two_operators())
        .with(without_ticks);
    table
        .bug(
            "listing-not-stored",
            "a node forgets the listings when it restarts",
        )
        .changes("Members::boot")
        .before_boot(|disk| disk.roster.added.clear())
        .breaks(ONE_KEY, two_operators().crashes(1))
        .with(without_ticks);
}

fn bugs_of_members(suite: &mut Suite) {
    let mut table = suite.table(model);
    table
        .bug(
            "retires-before-commit",
            "a removal counts as soon as it is in a node's log",
        )
        .changes("listings::follow")
        .after_step(|node| {
            let disk = &mut node.state.durable;
            if let Some(logged) = node.state.volatile.view.log {
                let commit = Some(disk.log.commit);
                disk.roster
                    .follow(node.machine.founders, Logged { commit, ..logged });
            }
        })
        .breaks(RETIRED, adding_and_removing());
    table
        .bug(
            "retires-while-behind",
            "a node retires a new member that its own log has yet to reach",
        )
        .changes("listings::follow")
        .after_step(|node| {
            node.state
                .durable
                .roster
                .added_by
                .iter_mut()
                .for_each(|(_, index)| *index = 0);
        })
        .breaks(RETIRED, adding_and_removing());
    table
        .bug(
            "health-only-to-founders",
            "a later member is not told who is full",
        )
        .changes("health::send_health")
        .on_message(|node, _, packet| {
            let is_health = matches!(
                packet,
                Packet::Signed {
                    message: Message::Health(_),
                    ..
                }
            );
            Handling::ignore_if(is_health && node.state.durable.own.is_some())
        })
        .breaks(KNOWN, growing());
    table
        .bug(
            "first-listing-stays",
            "a node keeps the key that has lost, and never hears the new member",
        )
        .changes("listings::on_hints")
        .on_message(|_, _, packet| {
            if let Packet::Signed {
                message: Message::Hints { hints, .. },
                ..
            } = packet
            {
                hints.proved.clear();
            }
        })
        .breaks(KNOWN, with_the_new_node())
        .with(without_ticks);
}
