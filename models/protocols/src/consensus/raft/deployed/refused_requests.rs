//! The requests of an operator that a member must refuse.
//!
//! A script with every such call would multiply the states. So a [probe](crate::common::probes)
//! makes each call at a copy of each running member.

use quorate_checker::property::Property;
use quorate_machine::NodeSet;
use quorate_protocols::consensus::raft::MemberChange::{AddLearner, Promote, Remove, Replace};
use quorate_protocols::consensus::raft::MemberChanges;
use quorate_protocols::consensus::raft::server::{Call, Event, Server};

use super::super::clients::{Op, calls};
use super::super::history::OPERATOR;
use super::Model;
use crate::common::probes::{self, OUTSIDER, Probe};

pub(super) const REFUSALS: Property = Property {
    name: "invalid changes are refused",
    meaning: "A request that makes no sense for the current members is refused, and changes no \
        member.",
    // Such requests are the removal of the last voter, the addition of a member or of an unknown
    // node, the promotion of a node that is no learner, a transfer to a node that is no other
    // voter, and a kind of change that the settings do not allow.
};

/// Adds [`REFUSALS`].
pub(super) fn with_refusals(model: Model) -> Model {
    probes::always(model, REFUSALS, |member| {
        invalid_calls(member).into_iter().all(|call| {
            let mut after = member.clone();
            let reaction = after.call(call);
            matches!(reaction.events[..], [Event::Refused { .. }])
                && after.state.volatile.raft.members == member.state.volatile.raft.members
        })
    })
}

fn invalid_calls(member: &Probe<Server>) -> Vec<Call> {
    let raft = &member.machine().raft;
    let members = member.state.volatile.raft.members.membership;
    let known = raft.members.union(raft.spares);
    let unknown = NodeSet::from(OUTSIDER);
    let nodes = known.union(unknown);

    let mut invalid = vec![Replace(NodeSet::EMPTY), Replace(unknown)];
    invalid.extend(members.everyone().union(unknown).iter().map(AddLearner));
    invalid.extend(nodes.difference(members.learners).iter().map(Promote));
    invalid.extend(nodes.difference(members.everyone()).iter().map(Remove));
    if members.voters.len() == 1 || raft.changes != MemberChanges::OneByOne {
        invalid.extend(members.voters.iter().map(Remove));
    }
    match raft.changes {
        MemberChanges::Never => invalid.extend(known.iter().map(AddLearner)),
        MemberChanges::OneByOne => invalid.push(Replace(known)),
        MemberChanges::Joint => invalid.extend(known.iter().map(Promote)),
    }

    let successors = members.voters.difference(raft.me.into());
    let mut script: Vec<Op> = invalid.into_iter().map(Op::Change).collect();
    script.extend(nodes.difference(successors).iter().map(Op::Transfer));
    calls(OPERATOR, &script)
}
