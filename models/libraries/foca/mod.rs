//! The worlds (finite models) that check `foca`, an implementation of the membership protocol SWIM.

mod environment;
mod glue;

use foca::{Config, Member, State, Timer};
use quorate_hosting::checker::check::Suite;
use quorate_hosting::prelude::*;

use crate::common::protocol;
use environment::{Address, Submitted, address, node};
use glue::Glue;

const NOTIFIED: &str = "notifications match the list of members";
const JUSTIFIED: &str = "a node stops only if it left or was declared down";
const MONOTONIC: &str = "a member that is down stays down";
const DETECTED: &str = "nodes that have stopped are declared down";

#[derive(Clone, Debug, PartialEq)]
pub struct Leave;

#[derive(Clone, Debug, Default, PartialEq)]
pub struct View {
    members: Vec<Member<Address>>,
    /// The members that are up according to the library's notifications.
    notified_up: NodeSet,
    /// True once the library has said that this node is no member any more.
    is_defunct: bool,
}

impl View {
    fn having(&self, state: State) -> NodeSet {
        let members = self.members.iter().filter(|it| it.state() == state);
        members.map(|it| node(it.id())).collect()
    }

    fn active(&self) -> NodeSet {
        self.having(State::Alive).union(self.having(State::Suspect))
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Departures {
    left: NodeSet,
    /// For each node, the members that it has ever listed as down.
    declared: [NodeSet; 3],
}

impl History<Glue> for Departures {
    fn on_call(&mut self, node: NodeId, _: &Leave) {
        self.left.insert(node);
    }

    fn on_view(&mut self, node: NodeId, view: &View) {
        self.declared[node.0 as usize].extend(view.having(State::Down));
    }
}

type World = LibraryWorld<Glue, Departures>;

fn cluster(nodes: usize, founders: usize, config: Config, probes: u32) -> Cluster<Glue> {
    let founders = NodeSet::first(founders);
    Cluster::new(nodes, Glue { config, founders })
        .timer_budget(pattern!(Submitted(Timer::ProbeRandomMember(_), _)), probes)
        .timer_budget(pattern!(Submitted(Timer::RemoveDown(_), _)), 0)
}

fn world(name: &str, cluster: Cluster<Glue>) -> World {
    let world = cluster.world_with(name, Departures::default());
    let nodes = NodeSet::first(world.len());
    world
        .network(Network::AtMostOnce)
        .always(NOTIFIED, |state| {
            views(state).all(|(_, view)| view.notified_up == view.active())
        })
        .always(JUSTIFIED, |state| {
            let Departures { left, declared } = state.ghost.history;
            let gone = declared.into_iter().fold(left, NodeSet::union);
            views(state).all(|(id, view)| !view.is_defunct || gone.contains(id))
        })
        .always(MONOTONIC, |state| {
            let declared = state.ghost.history.declared;
            views(state).all(|(id, view)| view.active().is_disjoint(declared[id.0 as usize]))
        })
        .recovers_with(
            DETECTED,
            Duration::from_secs(20),
            |state| {
                let members = || views(state).filter(|(_, view)| !view.is_defunct);
                let ids = members().map(|(id, _)| id).collect();
                members().all(|(_, view)| view.active().is_subset(ids))
            },
            |suffix| {
                suffix
                    .despite(1, nodes)
                    .without_history()
                    .without_messages()
            },
        )
}

fn some_node(world: World, name: &'static str, condition: fn(&View) -> bool) -> World {
    world.sometimes(name, move |state| views(state).any(|(_, it)| condition(it)))
}

/// A world in which some run must declare a suspect down, and some run must have a suspect refute
/// the suspicion.
fn suspecting(name: &str, cluster: Cluster<Glue>) -> World {
    let is_down = |view: &View| !view.having(State::Down).is_empty();
    let world = some_node(world(name, cluster), "a suspect is declared down", is_down);
    some_node(world, "a suspect refutes the suspicion", |view| {
        view.members.iter().any(|it| it.incarnation() > 0)
    })
}

fn pair() -> Cluster<Glue> {
    cluster(2, 2, Config::simple(), 2)
}

pub fn checks() -> Suite {
    let worlds = vec![
        Check::holds(|| {
            let cluster = cluster(3, 3, Config::simple(), 2)
                .timer_budget(pattern!(Submitted(Timer::SendIndirectProbe { .. }, _)), 1)
                .timers_fire_if("only n0 probes", |id, _, _| id == NodeId(0));
            suspecting("suspicion", cluster)
                .describe("Three members; n0 probes twice, and once indirectly.")
        }),
        Check::holds(|| {
            // The library has no disk, so a node that restarts forgets who is down.
            suspecting("crash", pair())
                .crashes(0..2, 1)
                .except(MONOTONIC)
                .describe("Two members, two probes by any of them, and a crash of either.")
        }),
        Check::holds(|| {
            let cluster = cluster(3, 2, Config::simple(), 1).client([Leave]);
            let world = world("membership", cluster)
                .describe("Two members and a newcomer, one probe, and any node leaves.");
            let world = some_node(world, "n2 joins", |it| it.active().contains(NodeId(2)));
            some_node(world, "a departure is noticed", |it| {
                !it.having(State::Down).is_empty()
            })
        }),
    ];
    let violations = vec![
        Check::violates(DETECTED, || {
            let cluster = pair().bug_before_step(|_, input| {
                if let Input::Timer(Submitted(Timer::ChangeSuspectToDown { incarnation, .. }, _)) =
                    input
                {
                    *incarnation = 0;
                }
            });
            world("timer-loses-incarnation", cluster)
                .describe("Seeded: the timer of a suspicion loses its incarnation number.")
        }),
        Check::violates(MONOTONIC, || {
            let cluster = pair().bug_before_step(|(foca, _), input| {
                if let Input::Message(from, _) = input {
                    let timer = Timer::RemoveDown(address(*from));
                    _ = foca.handle_timer(timer, foca::AccumulatingRuntime::new());
                }
            });
            world("forgets-too-early", cluster)
                .describe("Seeded: a member that is down is forgotten at its next message.")
        }),
        Check::violates(NOTIFIED, || {
            let cluster = pair().bug_before_step(|(foca, _), input| {
                if let Input::Timer(Submitted(timer @ Timer::ChangeSuspectToDown { .. }, _)) = input
                {
                    _ = foca.handle_timer(timer.clone(), foca::AccumulatingRuntime::new());
                }
            });
            world("runtime-not-drained", cluster)
                .describe("Seeded: the outputs of a suspicion's timer are dropped.")
        }),
        Check::violates(JUSTIFIED, || {
            let config = Config {
                notify_down_members: true,
                ..Config::simple()
            };
            world("refuted-suspicion", cluster(2, 2, config, 2))
                .describe("Found: two members with `notify_down_members`, and two probes.")
        }),
    ];
    protocol("foca", "The crate foca 2.0.0.", worlds, violations)
}
