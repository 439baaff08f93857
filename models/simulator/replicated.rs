//! The world of a state machine that Raft replicates.

use quorate_checker::calls::WorldOf;
use quorate_checker::state::NodeState;
use quorate_checker::variant::Variant;
use quorate_checker::world::World;
use quorate_machine::protocol::Member;
use quorate_machine::{NodeId, NodeSet};
use quorate_protocols::consensus::raft::obsolete::{Rules, View};
use quorate_protocols::consensus::raft::{
    Application, Message, Replicated, StateMachine, Timer, Whole,
};

/// Every state that a member reaches survives encoding and decoding unchanged. A field that the
/// encoding skips would violate this property.
pub const RESTORES: &str = "a snapshot restores the state";
/// A snapshot with a command in it is on its way to a member that will install it.
pub const TRANSFERS: &str = "a member catches up by a snapshot";

/// The election of node 0, and the commit of its no-op.
const ELECTED: [&str; 5] = [
    "n0's timer fires: Election",
    "n1 receives from n0: RequestVote",
    "n0 receives from n1: Vote",
    "n1 receives from n0: AppendEntries",
    "n0 receives from n1: Appended",
];

/// A world of three members with the settings of [`Replicated::small`], which must be linearizable
/// by [`StateMachine::apply`] and tolerate the loss of any one member. Add clients and crashes.
///
/// Node 0 leads term 1 when the world begins. Any member may campaign up to term `terms`, and
/// beyond that term in recoveries. Heartbeats are sent in recoveries only, a restriction that
/// Raft's own worlds do not need. With two terms and a crash, checking two calls takes seconds, and
/// each further call multiplies that time.
pub fn replicated<S: StateMachine>(name: &str, terms: u64) -> WorldOf<Replicated<S>> {
    let protocol = Replicated::<S>::small();
    let members = NodeSet::first(3);
    let rules = Rules::new(&protocol.raft(NodeId(0), members), u32::MAX);
    World::of(name, members.len(), protocol)
        .describe(&format!(
            "Raft on three members, from the first election up to term {terms}"
        ))
        .begins_after(&ELECTED)
        .timers_fire_if(move |state, timer| {
            *timer != Timer::Election || state.durable.term.0 < terms
        })
        .fires_only_in_recovery(|timer| *timer == Timer::Heartbeat)
        .drop_obsolete(
            move |sent, from| rules.obsolete_at_sender(sent.message, sent.to, view(from)),
            move |sent, to| rules.obsolete_at_receiver(sent.message, sent.from, view(to)),
        )
        .linearizable(S::apply)
        .tolerates(members, 1)
        .always_of_nodes(RESTORES, |nodes| {
            let mut stores = nodes.iter().filter_map(|node| Some(&view(node).1?.store));
            stores.all(|store| Whole::join(&Whole::split(store)).as_ref() == Some(store))
        })
        .sometimes(TRANSFERS, |world| {
            world.messages().any(|sent| {
                let to = world.node(sent.to).and_then(NodeState::durable);
                matches!((sent.message, to), (Message::InstallSnapshot { term, chunk }, Some(disk))
                    if term.0 == 1 && disk.term <= *term && disk.log.last() < chunk.position)
            })
        })
}

fn view<S: StateMachine>(node: &NodeState<Variant<Member<Replicated<S>>>>) -> View<'_, Whole<S>> {
    (
        node.durable(),
        node.up().and_then(|state| state.volatile.raft.as_ref()),
    )
}
