//! The calls that a member must refuse, and those that it must not.
//!
//! A script with every possible call would multiply the states. So a [trial](crate::trials) makes
//! each call at a copy of each running member, and compares the result with the rules that are
//! written here.

use quorate_consensus::raft::server::{Call, Event, Server};
use quorate_consensus::raft::{MemberChange, MemberChanges, Membership, Reads, Refusal, Role};
use quorate_machine::{Machine as _, NodeId, NodeSet, Outbox, Output, State};

use super::super::NEW_CLIENT;
use super::{Member, Model, calls, changes, transfer};
use crate::raft::script::Op::{Get, Put};
use crate::trials::{self, Trial};

/// A call is refused if and only if there is a documented reason, and the refusal names that
/// reason. A membership change that is not refused has exactly the requested effect. It takes
/// effect at once, unless the leader must first poll the new voters to see that a majority of them
/// answer.
pub(super) const REFUSALS: &str = "calls are refused for their reasons only";

/// Adds [`REFUSALS`].
pub(super) fn with_refusals(world: Model) -> Model {
    trials::always(world, REFUSALS, |trial| {
        let raft = &trial.machine().raft;
        let mut tried = calls(NEW_CLIENT, &[Put("Z"), Get]);
        // Include one node beyond the cluster, which no member knows.
        for (count, node) in NodeSet::first(raft.members.len() + raft.spares.len() + 1)
            .iter()
            .enumerate()
        {
            tried.push(transfer(node.0));
            tried.extend(changes(&[
                MemberChange::AddLearner(node),
                MemberChange::Promote(node),
                MemberChange::Remove(node),
                MemberChange::Replace(NodeSet::first(count)),
                MemberChange::Replace(NodeSet::from_iter([node])),
            ]));
        }
        tried.iter().all(|call| is_judged_right(trial, call))
    })
}

fn refusal_in(event: &Event) -> Option<Refusal> {
    let Event::Refused { refusal, .. } = event else {
        return None;
    };
    Some(*refusal)
}

/// The reason, if any, for which the Raft member inside the server refuses the call. The server
/// does not pass this refusal on to the client, but keeps the call for the next leader.
fn refusal_by_raft(server: &Server, state: &State<Member>, call: Call) -> Option<Refusal> {
    let mut inner = State {
        durable: state.durable.clone(),
        volatile: state.volatile.raft.clone(),
    };
    let mut out = Outbox::default();
    server.raft.on_call(&mut inner, call, &mut out);
    out.drain().find_map(|output| {
        let Output::Event(event) = output else {
            return None;
        };
        refusal_in(&event)
    })
}

fn is_judged_right(trial: &Trial<Server>, call: &Call) -> bool {
    let server = trial.machine();
    let state = &trial.state;
    let expected = expected(server, state, call);
    let mut after = trial.clone();
    let refusal = after.call(call.clone()).events.iter().find_map(refusal_in);
    match call {
        Call::Command { .. } | Call::Read { .. } => {
            let is_full = server.raft.pending_max <= state.volatile.pending.len();
            refusal == is_full.then_some(Refusal::Busy)
                && refusal_by_raft(server, state, call.clone()) == expected.err()
        }
        // Whether a learner that lacks entries has caught up is the subject of `promotion.rs`.
        Call::Members {
            change: MemberChange::Promote(node),
            ..
        } if expected.is_ok() && refusal.is_some() => refusal == lag_of(state, *node),
        Call::Members { .. } | Call::Transfer { .. } => {
            let mut members = after.state.volatile.raft.members.membership;
            if let Some(poll) = after.state.volatile.poll {
                members = poll.membership;
            }
            // A joint membership whose quorum is the leader alone ends within the same step.
            if expected.is_ok_and(|it| it.is_joint()) && !members.is_joint() {
                members.outgoing = state.volatile.raft.members.membership.voters;
            }
            refusal.map_or(Ok(members), Err) == expected
        }
    }
}

/// The refusal that describes the lag of a learner, or `None` if it has all committed entries.
fn lag_of(state: &State<Member>, learner: NodeId) -> Option<Refusal> {
    let Role::Leader(leader) = &state.volatile.raft.role else {
        return None;
    };
    let matching = leader.progress.get(&learner)?.matching;
    let commit = state.volatile.raft.commit;
    (matching < commit).then_some(Refusal::LearnerBehind {
        learner,
        matching,
        commit,
    })
}

/// The members after Raft has accepted a call, or the reason why it must refuse the call.
fn expected(server: &Server, state: &State<Member>, call: &Call) -> Result<Membership, Refusal> {
    let raft = &server.raft;
    let volatile = &state.volatile.raft;
    let members = volatile.members.membership;
    let refuse_if = |is_refused: bool, refusal| if is_refused { Err(refusal) } else { Ok(()) };
    let is_read = matches!(call, Call::Read { .. });
    refuse_if(is_read && raft.reads == Reads::Log, Refusal::NoReads)?;
    let Role::Leader(leader) = &volatile.role else {
        return Err(Refusal::NotLeader);
    };
    let is_full = raft.pending_max <= leader.waiting.len();
    let is_of_operator = matches!(call, Call::Members { .. } | Call::Transfer { .. });
    let is_polling = state.volatile.poll.is_some();
    refuse_if(is_of_operator && is_polling, Refusal::ChangeUnderWay)?;
    match call {
        Call::Read { .. } => refuse_if(raft.pending_max <= leader.reads.len(), Refusal::Busy)?,
        Call::Command { .. } => {
            refuse_if(leader.transfer.is_some(), Refusal::TransferUnderWay)?;
            refuse_if(is_full, Refusal::Busy)?;
        }
        Call::Transfer { to, .. } => {
            refuse_if(leader.transfer.is_some(), Refusal::TransferUnderWay)?;
            let is_other_voter = *to != raft.me && members.voters.contains(*to);
            refuse_if(!is_other_voter, Refusal::Invalid)?;
        }
        Call::Members { change, .. } => {
            refuse_if(raft.changes == MemberChanges::Never, Refusal::FixedMembers)?;
            refuse_if(leader.transfer.is_some(), Refusal::TransferUnderWay)?;
            refuse_if(is_full, Refusal::Busy)?;
            let is_committed = volatile.members.index <= volatile.commit;
            refuse_if(!is_committed || members.is_joint(), Refusal::ChangeUnderWay)?;
            let committed = state.durable.log.position(volatile.commit);
            let is_own = committed.is_some_and(|entry| entry.term == state.durable.term);
            refuse_if(!is_own, Refusal::NoCommitInTerm)?;
            let after = changed(server, state, *change).ok_or(Refusal::Invalid)?;
            let voters = after.voters.union(after.outgoing);
            let silent = voters.difference(members.everyone());
            let can_answer = after.is_quorum(members.everyone());
            refuse_if(!can_answer, Refusal::NoQuorumAfterChange { voters, silent })?;
            return Ok(after);
        }
    }
    Ok(members)
}

/// The membership after a change, or `None` if the change is invalid for the current membership.
fn changed(server: &Server, state: &State<Member>, change: MemberChange) -> Option<Membership> {
    let raft = &server.raft;
    let volatile = &state.volatile.raft;
    let Membership {
        voters, learners, ..
    } = volatile.members.membership;
    let known = raft.members.union(raft.spares);
    let is_single = raft.changes == MemberChanges::OneByOne;
    let one = |node: NodeId| NodeSet::from_iter([node]);
    let mut after = Membership {
        voters,
        outgoing: NodeSet::EMPTY,
        learners,
    };
    let is_valid = match change {
        MemberChange::AddLearner(node) => {
            after.learners = learners.union(one(node));
            let free = known.difference(voters).difference(learners);
            free.contains(node)
        }
        MemberChange::Promote(node) => {
            after.voters = voters.union(one(node));
            after.learners = learners.difference(one(node));
            is_single && learners.contains(node)
        }
        MemberChange::Remove(node) => {
            after.voters = voters.difference(one(node));
            after.learners = learners.difference(one(node));
            learners.contains(node) || is_single && voters.contains(node)
        }
        MemberChange::Replace(new) => {
            after.voters = new;
            after.outgoing = voters;
            after.learners = learners.difference(new);
            !is_single && new.is_subset(known) && new != voters
        }
    };
    (is_valid && !after.voters.is_empty()).then_some(after)
}
