//! The properties of the list of members, and the model that has them.

use quorate_checker::prelude::*;
use quorate_checker::state::NodeState;
use quorate_checker::variant::Variant;
use quorate_papers_models::faults::sometimes_cut_off;

use super::host::{Disk, Host, Log};
use super::{HostBounds, Model};

pub(super) const ONE_KEY: Property = Property {
    name: "at most one key for an id is accepted",
    meaning: "Of two operators who add the same id with different keys, at most one is told that \
        the node is added, and so may start it.",
};
pub(super) const RETIRED: Property = Property {
    name: "no member is retired except by the log",
    meaning: "No node revokes the key of one that is a member by the latest committed log.",
};
pub(super) const KNOWN: Property = Property {
    name: "members know each other",
    meaning: "Once faults end, every member that has been started knows the address and the key \
        of every other, and whether it is full.",
};

type Nodes<'a> = [&'a NodeState<Variant<Host>>];

pub(super) fn model(bounds: &HostBounds) -> Model {
    let machine = |me| {
        bounds.variant(Host {
            me,
            all: bounds.all(),
            founders: bounds.all().len() as u64 - 1,
            leader: NodeId(0),
            tells_health: true,
        })
    };
    let model = bounds.model(NoGhost, machine, |_, script| script.to_vec());
    let hosts: Vec<Host> = model
        .machines()
        .map(|node| node.machine().clone())
        .collect();
    let first = hosts[0].clone();
    model
        .always(of_nodes(ONE_KEY), has_one_key)
        .always(of_nodes(RETIRED), move |nodes| {
            retires_no_member(&first, nodes)
        })
        .recovers_with(
            KNOWN,
            Duration::from_secs(5),
            move |state| know_each_other(&hosts, &state.running().collect::<Vec<_>>()),
            |suffix| suffix.without_history().without_messages(),
        )
}

fn accepted_keys(nodes: &Nodes<'_>) -> BTreeSet<String> {
    let asked = nodes
        .durable_states()
        .filter_map(|(_, disk)| disk.asked.as_ref());
    let accepted = asked.filter(|(_, is_accepted)| *is_accepted);
    accepted.map(|(peer, _)| peer.key.clone()).collect()
}

fn has_one_key(nodes: &Nodes<'_>) -> Result<(), Evidence> {
    let keys = accepted_keys(nodes);
    require!(keys.len() <= 1, "The keys {keys:?} are both accepted.")
}

fn latest<'a>(disks: impl Iterator<Item = &'a Disk>) -> Log {
    disks.map(|disk| disk.log).max().unwrap_or_default()
}

fn retires_no_member(host: &Host, nodes: &Nodes<'_>) -> Result<(), Evidence> {
    let log = latest(nodes.durable_states().map(|(_, disk)| disk));
    let members = host.membership(log).everyone();
    for (id, disk) in nodes.durable_states() {
        for retired in disk.roster.retired.iter().map(|id| NodeId(*id)) {
            require!(
                !members.contains(retired),
                "{id} has retired the member {retired}."
            )?;
        }
    }
    Ok(())
}

fn know_each_other(hosts: &[Host], nodes: &[(NodeId, &State<Variant<Host>>)]) -> bool {
    let log = latest(nodes.iter().map(|(_, node)| &node.durable));
    let members = hosts[0].membership(log).everyone();
    let started = || {
        let nodes = hosts
            .iter()
            .zip(nodes)
            .filter(|(host, _)| members.contains(host.me));
        nodes.filter_map(|(host, (_, node))| Some((host, host.own(&node.durable)?, *node)))
    };
    started().all(|(host, _, node)| {
        let mut others = started().filter(|(other, ..)| other.me != host.me);
        others.all(|(other, listing, theirs)| {
            node.volatile.peers.get(&other.me).is_some_and(|link| {
                let is_full = link.health.map(|health| health.limits.of_data);
                link.listing == listing
                    && (!host.tells_health || is_full == Some(theirs.durable.is_full))
            })
        })
    })
}

pub(super) fn hearing_of_a_full_node(model: Model) -> Model {
    model.sometimes(
        of_nodes("a new member hears that a founder is full"),
        |nodes| {
            nodes.running().any(|(_, node)| {
                let mut links = node.volatile.peers.values();
                node.durable.own.is_some()
                    && links.any(|link| link.health.is_some_and(|health| health.limits.of_data))
            })
        },
    )
}

/// Two nodes have listed different keys, and one of those is accepted.
fn has_rivals(disks: &[&Disk]) -> bool {
    let listed = disks.iter().flat_map(|disk| disk.roster.added.values());
    listed.collect::<BTreeSet<_>>().len() == 2
        && disks
            .iter()
            .any(|disk| matches!(disk.asked, Some((_, true))))
}

pub(super) fn contesting(model: Model) -> Model {
    model.sometimes(of_nodes("one of two listed keys is accepted"), |nodes| {
        has_rivals(
            &nodes
                .durable_states()
                .map(|(_, disk)| disk)
                .collect::<Vec<_>>(),
        )
    })
}

pub(super) fn contesting_despite_a_crash(model: Model) -> Model {
    model.sometimes(
        of_nodes("a key is accepted, and a node has crashed"),
        |nodes| nodes.running().count() < nodes.len() && !accepted_keys(nodes).is_empty(),
    )
}

pub(super) fn contesting_while_cut_off(model: Model) -> Model {
    sometimes_cut_off(
        model,
        "a leader is cut off, and the other's key is accepted",
        |state, _| {
            has_rivals(
                &state
                    .durable_states()
                    .map(|(_, disk)| disk)
                    .collect::<Vec<_>>(),
            )
        },
    )
}

pub(super) fn retiring(model: Model) -> Model {
    model.sometimes(of_nodes("a follower retires a node"), |nodes| {
        let mut followers = nodes.durable_states().skip(1);
        followers.any(|(_, disk)| !disk.roster.retired.is_empty())
    })
}
