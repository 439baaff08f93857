//! The full Raft in a [simulation](quorate_simulation), with changes of its members.

use std::sync::Arc;

use quorate_checker::check;
use quorate_checker::refinement::{Oracle, StateRef, Step};
use quorate_protocols::consensus::raft::server::{Call, Event, Message, Server};
use quorate_protocols::consensus::raft::{
    Flow, Leadership, MemberChange, MemberChanges, Membership, NO_WINDOW, Operation, Reads, Reply,
    Role, Snapshots,
};
use quorate_simulation::{
    Attempt, Bug, Collection, Guarantees, Member, Retries, Rng, Simulation, SystemUnderTest,
    Tolerance, ms,
};

use super::abstraction::{commands, reads};
use super::deployed::message_fits;
use super::stale_acknowledgement;
use crate::common::prelude::*;
use crate::common::workload::{self, KeyValues};

/// The full Raft, as a system under test.
#[derive(Clone, Copy, Debug)]
pub struct SimulatedRaft;

/// The leader with the highest term.
fn leader(cluster: &Simulation<Server>) -> Option<&Member<Server>> {
    let members = cluster.members.values();
    let leaders =
        members.filter(|member| matches!(member.state.volatile.raft.role, Role::Leader(_)));
    leaders.max_by_key(|leader| leader.state.durable.term)
}

fn membership(member: &Member<Server>) -> Membership {
    member.state.volatile.raft.members.membership
}

impl SystemUnderTest for SimulatedRaft {
    type Machine = Server;
    type Workload = KeyValues;
    type Observer = ();

    const NAME: &'static str = "raft";
    const RARE_EVENTS: &'static [&'static str] = &[
        "action LoseDisk",
        "event Installed",
        "event Leased",
        "event Transferred",
        "message Conflict",
        "operator's calls done",
    ];

    fn workload(&self, rng: &mut Rng, _: &Server) -> KeyValues {
        KeyValues::any_mix(rng)
    }

    fn machines(&self, rng: &mut Rng, members: Option<usize>) -> Vec<Server> {
        let voters = NodeSet::first(members.unwrap_or_else(|| rng.any_of(&[2, 3, 3, 3, 4])));
        let nodes = NodeSet::first(voters.len() + 1);
        let mut server = Server::new(NodeId(0), voters);
        server.snapshot_bytes = rng.any_of(&[700, 50_000]);
        server.kept_bytes_max = rng.any_of(&[700, 50_000]);
        server.timeouts.give_up_ms = 600;
        server.resend_doublings_max = 1;
        let raft = &mut server.raft;
        let pipelined = |messages_max| Flow::Pipelined { messages_max };
        raft.spares = nodes.difference(voters);
        raft.flow = rng.any_of(&[Flow::StopAndWait, pipelined(2), pipelined(16)]);
        raft.window_bytes_max = rng.any_of(&[NO_WINDOW, 450, 4500]);
        raft.reads = rng.any_of(&[Reads::ReadIndex, Reads::Lease { drift_ms: 30 }]);
        raft.changes = rng.any_of(&[MemberChanges::OneByOne, MemberChanges::Joint]);
        raft.leadership = rng.any_of(&[Leadership::CheckQuorum, Leadership::UntilDeposed]);
        raft.snapshots = Snapshots::Every {
            entries: rng.any_of(&[1, 1, 2, 5]),
            kept: rng.any_of(&[0, 0, 0, 0, 2, 10]),
            kept_max: rng.any_of(&[0, 0, 0, 20]),
            pieces_max: 3,
        };
        raft.small_snapshot_bytes = 400;
        raft.clients_max = rng.any_of(&[4, 12]);
        raft.batch_entries_max = rng.any_of(&[1, 2, 4]);
        raft.batch_bytes_max = 700;
        raft.pending_max = 6;
        raft.timeouts.snapshot_resend_ms = 100;
        raft.election_doublings_max = rng.any_of(&[0, 1, 4]);
        let member = |me| {
            server.raft.me = me;
            server.clone()
        };
        nodes.iter().map(member).collect()
    }

    fn guarantees(&self, server: &Server) -> Guarantees {
        let timeouts = &server.raft.timeouts;
        Guarantees {
            // Split votes can repeat, and a timeout is up to twice its setting.
            recovery: 16 * 2 * ms(timeouts.election_ms.into()),
            // A follower may learn of a commit only with the next heartbeat.
            latency: 2 * ms(timeouts.heartbeat_ms.into()),
            idle_interval: Some(ms(timeouts.heartbeat_ms.into())),
            retries: Retries::AtAnyNode,
            repair: None,
            collection: Some(Collection {
                // A period has more writes than any log keeps.
                within: 4 * ms(timeouts.heartbeat_ms.into()),
                frees_deleted_keys: true,
                survives_a_broken_link: false,
            }),
            deadline: None,
        }
    }

    fn oracle(&self) -> Option<Arc<dyn Oracle<Server>>> {
        let log = commands::refinement::<Server>();
        Some(Arc::new(log.and(reads::refinement().and(AppliesInOrder))))
    }

    fn position(&self, member: &Member<Server>, _: &Operation) -> u64 {
        member.state.volatile.raft.commit.0
    }

    fn call(&self, attempt: Attempt<'_, Self>) -> Call {
        let call_id = attempt.call_id;
        let request_id = workload::request_id(&attempt);
        let operation = workload::sometimes_batched(attempt.client, attempt.operation);
        if let Operation::Get { key } = operation {
            return Call::Read { call_id, key };
        }
        Call::Command {
            call_id,
            request_id,
            operation,
        }
    }

    fn reply(reply: Reply, _: &Event) -> Option<Reply> {
        workload::reply(reply)
    }

    fn operate(&self, rng: &mut Rng, member: &Member<Server>, call_id: CallId) -> Option<Call> {
        // No client has a use for the reply, so only the oracle judges it.
        if call_id.is_multiple_of(8) {
            return Some(Call::ReadIndex { call_id });
        }
        let raft = &member.machine.raft;
        let nodes = raft.members.union(raft.spares);
        let node = rng.any_node(nodes)?;
        let Membership {
            voters, learners, ..
        } = membership(member);
        let change = if rng.one_in(5) {
            return Some(Call::Transfer { call_id, to: node });
        } else if raft.changes == MemberChanges::Joint && rng.one_in(2) {
            MemberChange::Replace(rng.any_subset(nodes).union(rng.any_subset(nodes)))
        } else if learners.contains(node) && !rng.one_in(3) {
            MemberChange::Promote(node)
        } else if voters.union(learners).contains(node) {
            MemberChange::Remove(node)
        } else {
            MemberChange::AddLearner(node)
        };
        Some(Call::Members { call_id, change })
    }

    /// A member must keep its disk. So it gets an empty one only after its removal, and
    /// once no node can return to an entry that names it.
    fn replaceable(&self, cluster: &Simulation<Server>) -> NodeSet {
        let Some(leader) = leader(cluster) else {
            return NodeSet::EMPTY;
        };
        let raft = &leader.machine.raft;
        let members = leader.state.volatile.raft.members;
        let has_applied = |node| {
            let member = cluster.members.get(&node);
            let memory = member.map(|member| &member.state.volatile.raft);
            memory.is_some_and(|raft| raft.members == members && raft.commit >= members.index)
        };
        let others = raft
            .members
            .union(raft.spares)
            .difference(members.membership.everyone());
        // Of two nodes that were removed, one may still take the other for a voter.
        if others.len() == 1 && members.membership.everyone().iter().all(has_applied) {
            others
        } else {
            NodeSet::EMPTY
        }
    }

    fn serving(&self, cluster: &Simulation<Server>) -> NodeSet {
        leader(cluster).map_or(NodeSet::EMPTY, |leader| membership(leader).everyone())
    }

    fn tolerance(&self, cluster: &Simulation<Server>) -> Tolerance {
        let Some(leader) = leader(cluster).filter(|leader| membership(leader).voters.len() >= 3)
        else {
            return Tolerance::Nothing;
        };
        let voters = membership(leader).voters;
        match leader.machine.raft.leadership {
            Leadership::CheckQuorum => Tolerance::Partition(voters),
            // A leader that can send but not receive stays in office.
            Leadership::UntilDeposed => Tolerance::Crash(voters),
        }
    }

    fn unfinished(&self, cluster: &Simulation<Server>) -> Option<String> {
        let Some(leader) = leader(cluster) else {
            return Some("there is no leader".into());
        };
        let goal = &leader.state.volatile.raft;
        membership(leader).everyone().iter().find_map(|node| {
            let member = &cluster.members[&node];
            let memory = &member.state.volatile;
            let is_leading_idly = match &memory.raft.role {
                Role::Leader(leader) => {
                    leader.waiting.is_empty()
                        && leader.reads.is_empty()
                        && leader.transfer.is_none()
                        && leader
                            .progress
                            .values()
                            .all(|progress| progress.sending.is_none())
                }
                Role::Follower { .. } => true,
                Role::PreCandidate { .. } | Role::Candidate { .. } => false,
            };
            let is_at_rest = is_leading_idly
                && memory.raft.commit == leader.state.durable.log.last().index
                && memory.raft.store == goal.store
                && memory.raft.receiving.is_none()
                && memory.pending.is_empty()
                && memory.origins.is_empty()
                && memory.unwritten.is_none()
                && memory.poll.is_none()
                && !member.machine.is_commit_due(&member.state);
            (!is_at_rest).then(|| format!("{node} has {memory:?}"))
        })
    }

    fn fits(server: &Server, message: &Message) -> bool {
        message_fits(server, message)
    }

    fn bugs(&self) -> Vec<Bug<Server>> {
        let bugs = [
            stale_acknowledgement::bug(),
            overwritten_members_kept(),
            applied_in_reverse(),
        ];
        bugs.map(|bug| Bug::new(bug.name(), bug.about(), bug))
            .into()
    }
}

/// The abstraction assumes that a node has applied exactly the entries up to its commit index. This
/// oracle checks that assumption: each step applies exactly the entries between the two commit
/// indices, in their order, except those that a snapshot replaces.
struct AppliesInOrder;

impl Oracle<Server> for AppliesInOrder {
    fn specification(&self) -> &'static str {
        "the order of applied entries"
    }

    fn check(&self, step: &Step<'_, Server>) -> Result<(), String> {
        let commit = |state: &StateRef<'_, Server>| {
            let snapshot = state.durable.snapshot.position.index;
            state
                .volatile
                .map_or(snapshot, |volatile| volatile.raft.commit)
        };
        let mut done = commit(&step.before);
        for event in &step.events {
            if let Event::Installed { position } = event {
                done = position.index;
            } else if let Event::Committed { index, .. } = event {
                if *index != done.next() {
                    return Err(format!("it applies entry {index:?} after entry {done:?}"));
                }
                done = *index;
            }
        }
        match commit(&step.after) {
            committed if committed == done => Ok(()),
            committed => Err(format!(
                "it commits entry {committed:?}, and has applied {done:?}"
            )),
        }
    }
}

/// The store gets the entries in their order all the same, so no reply shows this bug. An
/// application that follows the events would go wrong.
fn applied_in_reverse() -> check::Bug<Server> {
    check::Bug::<Server>::new(
        "applied-in-reverse",
        "a node reports the entries that it applies in one step from the last to the first",
    )
    .after_step(|node| {
        let is_applied =
            |output: &mut Output<Server>| matches!(output, Output::Event(Event::Committed { .. }));
        let applied: Vec<_> = node.outputs.extract_if(.., is_applied).collect();
        node.outputs.extend(applied.into_iter().rev());
    })
}

/// Compare openraft's issue 1808.
fn overwritten_members_kept() -> check::Bug<Server> {
    check::Bug::<Server>::new(
        "overwritten-members-kept",
        "a node keeps using the members of an entry that a snapshot has overwritten",
    )
    .after_step(|node| {
        let is_installation =
            |output: &Output<Server>| matches!(output, Output::Event(Event::Installed { .. }));
        let old = node.before.volatile.raft.members;
        let members = &mut node.state.volatile.raft.members;
        if node.outputs.iter().any(is_installation) && old.index > members.index {
            *members = old;
        }
    })
}
