//! Builds a *world*, a finite model for the model checker, of a state machine that Raft replicates.

use quorate_checker::calls::WorldOf;
use quorate_checker::prefix::{N0, N1, PrefixStep, deliver, fire, pattern};
use quorate_checker::scope::of_nodes;
use quorate_checker::state::NodeState;
use quorate_checker::variant::Variant;
use quorate_checker::world::World;
use quorate_machine::protocol::Member;
use quorate_machine::{NodeId, NodeSet};
use quorate_protocols::consensus::raft::obsolete::{Rules, View};
use quorate_protocols::consensus::raft::{
    Application, Message, Replicated, StateMachine, Timer, Whole,
};

/// The name of the property that every state which a member reaches survives encoding and decoding
/// unchanged. A field that the encoding skips would violate this property.
pub const RESTORES: &str = "a snapshot restores the state";
/// The name of the property that shows that the world exercises snapshots: in some reachable state,
/// a snapshot that contains a command is on its way to a member that will install it.
pub const TRANSFERS: &str = "a member catches up by a snapshot";

/// The steps after which the world begins: node 0 is elected, and commits its no-op.
fn first_election<S: StateMachine>() -> [PrefixStep<Message<Whole<S>>, Timer>; 5] {
    [
        fire(N0, pattern!(Timer::Election)),
        deliver(N0, N1, pattern!(Message::RequestVote { .. })),
        deliver(N1, N0, pattern!(Message::Vote { .. })),
        deliver(N0, N1, pattern!(Message::AppendEntries { .. })),
        deliver(N1, N0, pattern!(Message::Appended { .. })),
    ]
}

/// A world of three members with the settings of [`Replicated::small`]. The cluster must be
/// linearizable with respect to [`StateMachine::apply`], and must tolerate the loss of any one
/// member. The caller adds clients and crashes.
///
/// Node 0 leads term 1 when the world begins. In the exhaustive search, any member may campaign up
/// to term `terms`, and no heartbeats are sent. Both restrictions are lifted in the fault-free runs
/// with which the checker tests that the cluster makes progress. The worlds that check Raft itself
/// do not restrict heartbeats.
///
/// With two terms and a crash, checking two calls takes seconds, and each further call multiplies
/// that time.
pub fn replicated<S: StateMachine>(name: &str, terms: u64) -> WorldOf<Replicated<S>> {
    let protocol = Replicated::<S>::small();
    let members = NodeSet::first(3);
    let rules = Rules::new(&protocol.raft(NodeId(0), members), u32::MAX);
    World::of(name, members.len(), protocol)
        .describe(&format!(
            "Raft on three members, from the first election up to term {terms}"
        ))
        .begins_after("n0 wins the first election", &first_election())
        .timers_fire_if(&format!("terms end at {terms}"), move |state, timer| {
            *timer != Timer::Election || state.durable.term.0 < terms
        })
        .fires_only_in_quiet_suffix("heartbeats", |timer| *timer == Timer::Heartbeat)
        .drop_obsolete(
            move |sent, from| rules.obsolete_at_sender(sent.message, sent.to, view(from)),
            move |sent, to| rules.obsolete_at_receiver(sent.message, sent.from, view(to)),
        )
        .linearizable(S::apply)
        .tolerates(members, 1)
        .always(of_nodes(RESTORES), |nodes| {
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
