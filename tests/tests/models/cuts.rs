//! The table of the protocols that are asked for progress while a cut lasts.

use std::fmt::Write as _;

use quorate_checker::action::Cut;
use quorate_checker::check::{Depth, Suite};
use quorate_checker::tooling::Property;
use quorate_machine::NodeSet;

/// The protocols without a default world that is asked under every partial cut, with the reasons.
const EXCEPTIONS: &[(&str, &str)] = &[
    (
        "raft_paper",
        "Figure 2 has no pre-votes. So a server that hears nothing begins one election after \
         another, and stops the cluster (`raft_paper/deaf-server`).",
    ),
    (
        "store",
        "Its election has no pre-votes, so a node that hears nothing stops the cluster \
         (`store/deaf-node`).",
    ),
    (
        "commit",
        "Two-phase commit blocks if its coordinator is deaf, mute or cut off, as if it were down.",
    ),
    (
        "clock",
        "A logical clock never waits for a message, so a cut cannot block it.",
    ),
    (
        "detector",
        "A detector is right to suspect a node whose link is down, so no progress is owed.",
    ),
    (
        "split_brain",
        "Its model has a common clock and cuts the links itself. The property \
         *a side stays active* is checked under those cuts.",
    ),
    (
        "singleton",
        "Neither the lease authority nor the resource has a substitute, so neither is deaf, mute \
         or cut off.",
    ),
    (
        "batch",
        "The one log has no substitute, so it is not deaf, mute or cut off.",
    ),
    (
        "backoff",
        "The one server has no substitute, so it is not deaf, mute or cut off.",
    ),
    (
        "matrix",
        "These worlds only compare stores. Each store is checked under cuts in its own worlds.",
    ),
];

/// A default world that is asked under lasting cuts.
struct Asked {
    name: String,
    /// The number of partial cuts that some property of the world lists, and the number of all.
    listed: usize,
    all: usize,
}

fn asked_worlds(protocol: &Suite) -> Vec<Asked> {
    let checks = protocol.worlds.iter();
    let worlds = checks.filter(|check| check.depth == Depth::Default);
    let asked = worlds.map(|check| {
        let world = check.world();
        let properties = world.properties().iter();
        let cuts: Vec<Cut> = properties.flat_map(Property::lasting_cuts).collect();
        let partial = Cut::partial(NodeSet::first(world.len()));
        Asked {
            name: world.name().to_owned(),
            listed: partial.iter().filter(|cut| cuts.contains(cut)).count(),
            all: partial.len(),
        }
    });
    asked.filter(|world| world.listed > 0).collect()
}

/// The table, unless a protocol lacks a world or an exception, or has an exception in vain.
pub(crate) fn table(registry: &[Suite]) -> Result<String, String> {
    let mut table =
        "| protocol | worlds, with the number of cuts under which each is checked | exception |\n"
            .to_owned();
    table.push_str("|---|---|---|\n");
    let mut wrong = String::new();
    for protocol in registry {
        let name = protocol.name;
        let worlds = asked_worlds(protocol);
        let exception = EXCEPTIONS.iter().find(|(of, _)| *of == name);
        let has_all_cuts = worlds.iter().any(|world| world.listed == world.all);
        if has_all_cuts == exception.is_some() {
            let _ = writeln!(
                wrong,
                "{name} needs either a world with all partial cuts or an exception"
            );
        }
        let is_served = |name: &str| name.starts_with("served");
        if protocol
            .worlds
            .iter()
            .any(|it| is_served(it.world().name()))
            && !worlds.iter().any(|world| is_served(&world.name))
        {
            let _ = writeln!(wrong, "no served world of {name} is asked under cuts");
        }
        let cell = |world: &Asked| format!("`{}` ({} of {})", world.name, world.listed, world.all);
        let worlds: Vec<String> = worlds.iter().map(cell).collect();
        let reason = exception.map_or("", |(_, reason)| reason);
        let _ = writeln!(table, "| `{name}` | {} | {reason} |", worlds.join(", "));
    }
    if wrong.is_empty() {
        Ok(table)
    } else {
        Err(wrong)
    }
}
