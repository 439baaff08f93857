//! Membership changes (§6; thesis chapter 4).

use quorate_checker::prefix::{N0, N1, N2, N3, client_calls, crash, restart};
use quorate_protocols::consensus::raft::MemberChange::{AddLearner, Promote, Remove, Replace};
use quorate_protocols::consensus::raft::{
    Call, Command, Entry, Event, MemberChange, MemberChanges, Membership, Message, Raft, Reply,
    Role, Timer, unchecked,
};

use super::bounds::{
    RaftBounds, in_turn, no_ops, one_spare, plain, pre_votes, quorum_checks, read_index, terms,
    two_terms,
};
use super::bugs::{commit, followers_with, sends};
use super::clients::Op::{Change, Get, Put};
use super::fault_effects::restarting_after_a_change;
use super::history::ClientHistory;
use super::model::{
    OVERWRITTEN, TIMER_FIRINGS_MAX, TWO_LEADERS, drop_obsolete, model, serving, with_one_leader,
};
use super::prefixes::FIRST_COMMIT;
use super::properties::{self, A_LEADER_COMMITS, HasHistory, SECOND_MAJORITY, SURVIVES, is_leader};
use super::{Member, Model};
use crate::common::prelude::*;
use crate::common::properties::LINEARIZABLE;

pub(super) const CHANGED: &str = "the members change";
const COMPLETED: &str = "a change by joint consensus is over";

pub(super) fn one_by_one(raft: &mut Raft) {
    raft.changes = MemberChanges::OneByOne;
}

fn jointly(raft: &mut Raft) {
    raft.changes = MemberChanges::Joint;
}

/// A model whose members change.
pub(super) fn changing(bounds: &RaftBounds) -> Model {
    with_properties(model(bounds))
}

fn reading(bounds: &RaftBounds) -> Model<ClientHistory> {
    drop_obsolete(with_properties(serving(bounds)))
}

fn with_properties<G: HasHistory<Member>>(model: Model<G>) -> Model<G> {
    let all = NodeSet::first(model.len());
    model
        .recovers_with(
            A_LEADER_COMMITS,
            TIMER_FIRINGS_MAX,
            |state| properties::a_leader_committed(state) || properties::lacks_quorum(state),
            |suffix| suffix.without_history().without_messages().despite(1, all),
        )
        .always(of_nodes(SECOND_MAJORITY), properties::no_second_majority)
        .sometimes(observed(CHANGED), |seen| {
            seen.ghost.as_ref().memberships().next().is_some()
        })
}

/// Two members and a spare.
fn with_spare(last_term: u64) -> RaftBounds {
    nodes(3)
        .limit(terms(last_term))
        .set(one_spare)
        .set(no_ops)
        .set(one_by_one)
}

/// Members of which only n0 may lead the first term, and only n1 the second.
fn taking_turns(count: usize, last_term: u64) -> RaftBounds {
    nodes(count)
        .limit(terms(last_term))
        .limit(in_turn)
        .set(no_ops)
        .set(one_by_one)
}

/// Three members, of which two are removed.
fn shrinking() -> RaftBounds {
    taking_turns(3, 1).client([Remove(N2), Remove(N1)].map(Change))
}

/// The first of three members replaces the voters by itself alone.
fn shrinking_jointly(last_term: u64) -> RaftBounds {
    let cluster = taking_turns(3, last_term).set(jointly);
    cluster.client([Change(Replace(N0.into()))])
}

/// A command may commit while the joint membership after it has not.
fn joint_under_load() -> RaftBounds {
    shrinking_jointly(2).client([Put("A")])
}

/// An even number of members, and two leaders that each remove a different member. These are the
/// conditions of the bug in single-server changes that was reported in 2015.
fn apart() -> RaftBounds {
    let cluster = two_terms(4).limit(in_turn).set(one_by_one);
    cluster
        .client([Change(Remove(N3))])
        .client([Change(Remove(N0))])
}

/// As in `quorate serve`, the members use pre-votes and quorum checks.
fn leader_of_two() -> RaftBounds {
    let cluster = two_terms(2)
        .set(no_ops)
        .set(one_by_one)
        .set(pre_votes)
        .set(quorum_checks);
    cluster.crashes(1).client([Change(Remove(N0))])
}

fn leader_of_four() -> RaftBounds {
    taking_turns(4, 1)
        .crashes_of(N0, 1)
        .client([Change(Remove(N0))])
}

/// The first of two members removes itself while it leads. The second may then elect itself, and
/// take a write of which the first never hears.
fn removed_reader() -> RaftBounds {
    let cluster = taking_turns(2, 2).set(read_index);
    cluster
        .client([Put("A"), Get])
        .client_at(N0, [Change(Remove(N0))])
}

/// Node 1 is removed, restarts with an empty disk, and is added again in the same term. Messages
/// from before its removal may still arrive.
fn rejoining() -> RaftBounds {
    taking_turns(2, 1)
        .crashes(1)
        .limit(|limits| limits.crash_empties_disk = true)
        .client([Remove(N1), AddLearner(N1), Promote(N1)].map(Change))
}

fn after_replacing_the_disk(model: Model) -> Model {
    let replacement = [client_calls(0, N0), crash(N1), restart(N1)];
    model
        .outside_specification("a member's disk is replaced by an empty one")
        .contacts(N0.into())
        .begins_after(
            "n0 leads and appends the removal of n1, which restarts with an empty disk",
            &[&FIRST_COMMIT[..], &replacement].concat(),
        )
}

pub(super) fn add(suite: &mut Suite) {
    models(suite);
    bug_of_2015(suite);
    bugs_of_liveness(suite);
    bugs_of_timing(suite);
    bugs_of_counting(suite);
}

fn models(suite: &mut Suite) {
    let mut table = suite.table(|bounds| drop_obsolete(changing(bounds)));
    let changes = [AddLearner(N2), Promote(N2), Remove(N0)].map(Change);
    let replacing = |last_term| {
        let replace = Change(Replace(NodeSet::from(1..3)));
        with_spare(last_term).set(jointly).client([replace])
    };
    table
        .holds("one-by-one-members", with_spare(2).client(changes))
        .by_subsumption()
        .long();
    table.holds("joint-members", replacing(2)).with(|model| {
        model
            .except(OVERWRITTEN)
            .sometimes(observed(COMPLETED), |seen| {
                seen.ghost.memberships().any(|members| !members.is_joint())
            })
    });
    table
        .holds("joint-under-load", joint_under_load())
        .with(|model| model.contacts(N0.into()))
        .by_subsumption();
    table
        .holds("removed-and-restarted", shrinking().crashes(1))
        .with(|model| with_one_leader(restarting_after_a_change(model)));
    table
        .holds("leader-of-two-removed", leader_of_two())
        .with(|model| model.except(TWO_LEADERS).except(OVERWRITTEN))
        .by_subsumption();
    table
        .holds("leader-of-four-removed", leader_of_four())
        .with(with_one_leader)
        .long();
    let obsolete = SoundnessCheck::obsolete;
    let learning = with_spare(1).client([Change(AddLearner(N2))]);
    table.sound(obsolete, "obsolete with a learner", learning);
    table.sound(obsolete, "obsolete with joint consensus", replacing(1));

    suite
        .table(reading)
        .holds("reads-at-a-removed-leader", removed_reader())
        .with(|model| model.except(OVERWRITTEN));
    let mut table = suite.table(changing);
    table
        .holds("replaced-disk", rejoining())
        .about("n1 restarts during its removal")
        .with(|model| {
            with_one_leader(after_replacing_the_disk(model))
                .never(TransitionKind::CRASH)
                .never(TransitionKind::RESTART)
                .never(kind!(deliver Message::Vote))
                .never(kind!(fire Timer::Election))
        });
    table
        .holds("two-leaders-change", apart().set(no_ops))
        .with(|model| drop_obsolete(model).except(OVERWRITTEN))
        .by_subsumption()
        .deep();
}

fn bug_of_2015(suite: &mut Suite) {
    suite
        .table(changing)
        .bug(
            "changes-too-early",
            "a leader changes the members before it commits an entry of its term: the bug of 2015",
        )
        .changes("membership::admit_change")
        .on_call(|node, call| match entry_for(node, call) {
            Some(command) if !is_changing(node) => propose(node, command),
            _ => Handling::Pass,
        })
        .breaks(SECOND_MAJORITY, apart())
        .with(drop_obsolete);
}

fn bugs_of_liveness(suite: &mut Suite) {
    let mut table = suite.table(changing);
    table
        .bug(
            "removed-never-campaigns",
            "a node whose removal is not committed does not campaign, and refuses its vote to a \
             shorter log",
        )
        .changes("membership::may_campaign")
        .on_timer(|node, timer| {
            let members = node.state.volatile.members.membership;
            if *timer == Timer::Election && !members.has_voter(node.machine.me) {
                node.out.set_timer(Timer::Election);
                return Handling::Ignore;
            }
            Handling::Pass
        })
        .breaks(A_LEADER_COMMITS, leader_of_two());
    table
        .again("removed-never-campaigns")
        .named(
            "removed-of-four-never-campaigns",
            "a leader of four removes itself, restarts and does not campaign, while another \
             member is down",
        )
        .breaks(A_LEADER_COMMITS, leader_of_four())
        .with(drop_obsolete)
        .long();
    let changes = [AddLearner(N2), Remove(N0)].map(Change);
    table
        .bug(
            "learner-hides-its-term",
            "a learner with a later term ignores the leader, and never tells it so",
        )
        .changes("membership::wait_as_non_voter")
        .after_step(|node| {
            let is_stale = |message: &Message| matches!(message, Message::Stale { .. });
            node.outputs.retain(|output| !sends(output, is_stale));
        })
        .breaks(A_LEADER_COMMITS, with_spare(2).client(changes))
        .long();
    table
        .bug(
            "answer-from-before-removal",
            "an answer from before a node was removed counts after it was added again (raft-rs, \
             issue 571)",
        )
        .changes("membership::precedes_joining")
        .after_step(|node| {
            if let Role::Leader(leader) = &mut node.state.volatile.role {
                unchecked::change_progress(leader, |progress| progress.first_round = 0);
            }
        })
        .breaks(A_LEADER_COMMITS, rejoining())
        .with(after_replacing_the_disk);
}

/// A change begins, takes effect or ends at the wrong moment.
fn bugs_of_timing(suite: &mut Suite) {
    let mut table = suite.table(changing);
    table
        .bug(
            "counts-from-commit",
            "a change takes effect when it is known to be committed, which a restart forgets",
        )
        .changes("membership::adopt_appended_membership")
        // The entry is sent with the next heartbeat.
        .on_call(|node, call| match entry_for(node, call) {
            Some(command) if has_committed_in_term(node) && !is_changing(node) => {
                let term = node.state.durable.term;
                node.state.durable.log.push(Entry { term, command });
                let position = node.state.durable.log.last();
                node.out.emit(Event::Proposed { position });
                Handling::Ignore
            }
            _ => Handling::Pass,
        })
        .after_step(|node| {
            let State { durable, volatile } = &mut *node.state;
            volatile.members = node.machine.members_at(durable, volatile.commit);
        })
        .after_boot(|node| {
            let raft = plain(N0, NodeSet::first(3));
            node.volatile.members = raft.members_at(node.durable, node.volatile.commit);
        })
        .breaks(SECOND_MAJORITY, shrinking().crashes(1))
        .long();
    table
        .bug(
            "overlapping-changes",
            "a change begins before the previous one is committed",
        )
        .changes("membership::admit_change")
        .on_call(|node, call| match entry_for(node, call) {
            Some(command) if has_committed_in_term(node) => propose(node, command),
            _ => Handling::Pass,
        })
        .breaks(SECOND_MAJORITY, shrinking())
        .long();
    table
        .bug(
            "completes-uncommitted-change",
            "a leader ends joint consensus at its next commit, even if that is of an earlier entry",
        )
        .changes("membership::complete_change")
        .after_step(|node| {
            let mut members = node.state.volatile.members.membership;
            if members.is_joint() && node.state.volatile.commit > node.before.volatile.commit {
                members.outgoing = NodeSet::EMPTY;
                let (command, mut out) = (Command::Members(members), Outbox::default());
                unchecked::propose(node.machine, node.state, command, &mut out);
                node.outputs.extend(out.drain());
            }
        })
        .breaks(SECOND_MAJORITY, joint_under_load())
        .with(|model| drop_obsolete(model).contacts(N0.into()))
        .long();
}

/// A quorum is counted among the wrong nodes.
fn bugs_of_counting(suite: &mut Suite) {
    suite
        .table(changing)
        .bug(
            "removed-leader-counts",
            "a leader that is no longer a member counts its own copy",
        )
        .changes("commitment::is_stored_by_majority")
        .after_step(|node| {
            let voters = node.state.volatile.members.membership.voters;
            let last = node.state.durable.log.last().index;
            if let Role::Leader(leader) = &node.state.volatile.role
                && !voters.contains(node.machine.me)
                && voters.majority() <= followers_with(leader, last).len() + 1
                && node.state.volatile.commit < last
            {
                commit(node, last);
            }
        })
        .breaks(SURVIVES, with_spare(1).client([Change(Remove(N0))]));
    suite
        .table(reading)
        .bug(
            "removed-leader-confirms-read",
            "a leader that is removing itself counts itself for a read (raft-io 1.0.0)",
        )
        .changes("reading::answer_reads")
        .after_step(|node| {
            let volatile = &mut node.state.volatile;
            let voters = volatile.members.membership.voters;
            if let Role::Leader(leader) = &mut volatile.role
                && !voters.contains(node.machine.me)
                && voters.majority() <= leader.confirmed.len()
            {
                let ready = leader.reads.extract_if(.., |read| {
                    read.round <= leader.round && read.index <= volatile.commit
                });
                for read in ready {
                    let value = read.key.and_then(|key| volatile.store.values.get(&key));
                    let (call_id, reply) = (read.call_id, Reply::Value(value.cloned()));
                    node.outputs
                        .push(Output::Event(Event::Replied { call_id, reply }));
                }
            }
        })
        .breaks(LINEARIZABLE, removed_reader())
        .long();
    suite
        .table(changing)
        .bug(
            "new-majority-alone",
            "during joint consensus, a majority of the new members is enough",
        )
        .changes("membership::is_quorum")
        .after_step(|node| node.state.volatile.members.membership.outgoing = NodeSet::EMPTY)
        .breaks(SECOND_MAJORITY, shrinking_jointly(1))
        .long();
}

/// The entry for a change that a leader is asked for, whether or not the change is permitted.
fn entry_for(node: &Before<'_, Raft>, call: &Call) -> Option<Command> {
    let Call::Members { change, .. } = *call else {
        return None;
    };
    let durable = &node.state.durable;
    let latest = node.machine.members_at(durable, durable.log.last().index);
    is_leader(&node.state.volatile).then(|| Command::Members(changed(latest.membership, change)))
}

fn changed(mut members: Membership, change: MemberChange) -> Membership {
    match change {
        AddLearner(node) => {
            members.learners.insert(node);
        }
        Promote(node) => {
            members.learners.remove(node);
            members.voters.insert(node);
        }
        Remove(node) => {
            members.voters.remove(node);
        }
        Replace(voters) => members.voters = voters,
    }
    members
}

/// True if the log has a change that is not committed.
fn is_changing(node: &Before<'_, Raft>) -> bool {
    let durable = &node.state.durable;
    let latest = node.machine.members_at(durable, durable.log.last().index);
    node.state.volatile.commit < latest.index
}

fn has_committed_in_term(node: &Before<'_, Raft>) -> bool {
    let committed = node.state.durable.log.position(node.state.volatile.commit);
    committed.is_some_and(|position| position.term == node.state.durable.term)
}

/// Appends and replicates an entry in place of the correct machine, which might refuse it.
fn propose(node: &mut Before<'_, Raft>, command: Command) -> Handling {
    unchecked::propose(node.machine, node.state, command, node.out);
    Handling::Ignore
}
