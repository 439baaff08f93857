//! Chooses the world that stands for a protocol, and the one in which a seeded bug is switched off.

use std::cmp::Reverse;

use quorate_checker_core::tooling::{AnyWorld, Run, Switches, guarded};

use crate::Network;
use crate::check::{Check, Suite};
use crate::presentation::explorer::playground::recording::Recording;
use crate::presentation::explorer::playground::show::{Code, Show};
use crate::world::DiskModel;

/// The correct world that is marked for the playground, or else the first one of those that are
/// most like a deployment.
pub(super) fn usual(protocol: &Suite) -> Option<&Check> {
    let merits = |world: AnyWorld| {
        [
            world.shown_len() > 1,
            !world.scripts.is_empty(),
            world.assumption.is_none(),
            !world.has_prefix(),
            world.shown_len() >= 3,
            world.faults.disk == DiskModel::Honest,
            world.chosen_network() == Network::Repeating,
        ]
    };
    let worlds = protocol.worlds.iter();
    let marked = worlds.clone().find(|check| check.is_for_playground);
    marked.or_else(|| worlds.min_by_key(|check| Reverse(merits(check.world()))))
}

/// The switches with which the playground of a seeded `bug` follows its counterexample furthest.
pub(super) fn switches_for(bug: &AnyWorld, recording: &Recording) -> Switches {
    let show = |switches| {
        let mut run = Run::new(bug.clone().playground_with(switches));
        Show::new(recording, &mut run, &[], Code::Recorded)
    };
    let own = Switches {
        has_own_machines: true,
        is_mended: false,
    };
    let usual = show(Switches::default());
    if !usual.is_whole && usual.steps.len() < show(own).steps.len() {
        own
    } else {
        Switches::default()
    }
}

/// The playground of the correct code, on the cluster of a seeded `bug`. If that takes another
/// world, a sentence says so. Returns `None` if the protocol has no correct world.
pub(super) fn without_bug(
    protocol: &Suite,
    bug: &AnyWorld,
    switches: Switches,
) -> Option<(AnyWorld, Option<String>)> {
    let reason = if bug.has_seeded_code() {
        let switches = Switches {
            is_mended: true,
            ..switches
        };
        let mended = bug.clone().playground_with(switches);
        if guarded(|| mended.initial()).is_ok() {
            return Some((mended, None));
        }
        "The given beginning of this bug's world needs the bug"
    } else {
        "This mistake lies in a setting or an assumption, and has no switch in the code"
    };
    let calls = |world: &AnyWorld| format!("{:?}", world.scripts);
    let likeness = |world: &AnyWorld| {
        [
            world.shown_len() == bug.shown_len(),
            world.has_nodes_like(bug),
            world.has_prefix() == bug.has_prefix(),
            calls(world) == calls(bug),
            world.faults.byzantine == bug.faults.byzantine,
        ]
    };
    let worlds = protocol.worlds.iter().map(Check::world);
    let nearest = worlds.min_by_key(|world| Reverse(likeness(world)))?;
    let size = if nearest.shown_len() == bug.shown_len() {
        ""
    } else {
        ", which has another number of nodes"
    };
    let note = format!(
        "{reason}. This is the nearest correct world, `{}`{size}.",
        nearest.name()
    );
    Some((nearest.playground_with(switches), Some(note)))
}
