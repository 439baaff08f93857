//! The handover of a leader that is about to stop.
//!
//! A handover consists of a round of heartbeats and a transfer, whose safety other models check. A
//! [probe](crate::common::probes) checks whom the leader chooses, from each reachable state.

use quorate_checker::property::Property;
use quorate_machine::NodeId;
use quorate_protocols::consensus::raft::Role;
use quorate_protocols::consensus::raft::server::{Message, Server, Timer};

use super::Model;
use crate::common::probes::{self, Probe};

pub(super) const HANDS_OVER: Property = Property {
    name: "a leader that stops hands over to a live voter",
    meaning: "If only one voter answers a leader that is about to stop, then that voter is asked \
        to campaign, and no other.",
};

pub(super) fn with_handover(model: Model) -> Model {
    probes::always(model, HANDS_OVER, |node| {
        let volatile = &node.state.volatile;
        let role = &volatile.raft.role;
        let is_free = matches!(role, Role::Leader(leader) if leader.transfer.is_none())
            && volatile.poll.is_none();
        let voters = volatile.raft.members.membership.voters;
        let others = voters.difference(node.machine().raft.me.into());
        !is_free || others.iter().all(|live| successors(node, live) == [live])
    })
}

/// The nodes that `leader` asks to campaign, if it is to stop and only `live` answers it.
fn successors(leader: &Probe<Server>, live: NodeId) -> Vec<NodeId> {
    let mut leader = leader.clone();
    let mut sent = leader.fire(Timer::Stop).sent;
    sent.extend(leader.fire(Timer::Stop).sent);
    let appended = Message::Appended {
        term: leader.state.durable.term,
        matching: leader.state.durable.log.last().index,
        round: u64::MAX,
    };
    sent.extend(leader.receive(live, appended).sent);
    sent.extend(leader.fire(Timer::Stop).sent);
    sent.retain(|(_, message)| matches!(message, Message::TimeoutNow { .. }));
    sent.into_iter().map(|(to, _)| to).collect()
}
