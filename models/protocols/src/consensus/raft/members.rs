//! Membership changes (§6; thesis chapter 4).

use quorate_checker::check::{Check, SoundnessCheck};
use quorate_checker::ghost::Ghost;
use quorate_checker::model::{TransitionKind, kind};
use quorate_checker::prefix::{N0, N1, client_calls, crash, restart};
use quorate_checker::scope::{observed, of_nodes};
use quorate_checker::variant::{Make, Mutation, Variant};
use quorate_machine::{Input, NodeId, NodeSet, Outbox, Output, State};
use quorate_protocols::consensus::raft::{
    Call, Command, Durable, Elections, Entry, Event, FirstEntry, Leadership, MemberChange,
    MemberChanges, Membership, Message, Raft, Reads, Reply, Role, Timer, Volatile, unchecked,
};

use super::bugs::change_progress;
use super::fault_effects::restarting_after_a_change;
use super::history::{ClientHistory, History, OPERATOR, call_id};
use super::properties::{
    self, A_LEADER_COMMITS, LINEARIZABLE, SECOND_MAJORITY, SURVIVES, is_leader,
};
use super::script::Op::{Get, Put};
use super::{
    Candidates, Cluster, FIRST_COMMIT, INDIRECTLY, Member, Model, NO_OPS, OVERWRITTEN,
    TIMER_FIRINGS_MAX, TWO_LEADERS, calls, drop_obsolete, model, serving,
};
use crate::common::prelude::with;

pub(super) const CHANGED: &str = "the members change";
const COMPLETED: &str = "a change by joint consensus is over";

/// Two members and a spare, which is a node that may become a member.
const SPARE: Cluster = Cluster {
    members: 2,
    spares: 1,
    changes: MemberChanges::OneByOne,
    ..NO_OPS
};

const JOINT: Cluster = Cluster {
    changes: MemberChanges::Joint,
    ..SPARE
};

/// Three members, of which two are removed.
const SHRINKING: Cluster = Cluster {
    members: 3,
    spares: 0,
    terms: 1,
    crashes: 1,
    candidates: Candidates::InTurn,
    ..SPARE
};

const SHRINK: [MemberChange; 2] = [
    MemberChange::Remove(NodeId(2)),
    MemberChange::Remove(NodeId(1)),
];

/// An even number of members, and two leaders that each remove a different member. These are the
/// conditions of the bug in single-server changes that was reported in 2015.
const APART: Cluster = Cluster {
    members: 4,
    spares: 0,
    candidates: Candidates::InTurn,
    ..SPARE
};

const CHANGES_APART: [&[MemberChange]; 2] = [
    &[MemberChange::Remove(NodeId(3))],
    &[MemberChange::Remove(NodeId(0))],
];

const ADD: [MemberChange; 1] = [MemberChange::AddLearner(NodeId(2))];

fn replace() -> [MemberChange; 1] {
    [MemberChange::Replace(NodeSet::from_iter([
        NodeId(1),
        NodeId(2),
    ]))]
}

/// A model with one client for each list of membership changes in `clients`.
pub(super) fn changing(
    name: &str,
    cluster: Cluster,
    clients: &[&[MemberChange]],
    make: Make<'_, Raft>,
) -> Model {
    let without_clients = model::<History>(name, cluster, &[], make);
    let model = (1..)
        .zip(clients)
        .fold(without_clients, |model, (client, changes)| {
            let calls = (100 * client..).zip(*changes);
            model.client(calls.map(|(call_id, change)| Call::Members {
                call_id,
                change: *change,
            }))
        });
    with_properties(model, cluster)
}

/// Adds the properties of a model whose members change.
fn with_properties<G: Ghost<Member> + AsRef<History>>(
    model: Model<G>,
    cluster: Cluster,
) -> Model<G> {
    model
        .recovers_with(
            A_LEADER_COMMITS,
            TIMER_FIRINGS_MAX,
            |snapshot| {
                properties::a_leader_committed(snapshot) || properties::lacks_quorum(snapshot)
            },
            |suffix| {
                suffix
                    .without_history()
                    .without_messages()
                    .despite(1, cluster.nodes())
            },
        )
        .always(of_nodes(SECOND_MAJORITY), properties::no_second_majority)
        .sometimes(observed(CHANGED), |seen| {
            seen.ghost.as_ref().memberships().next().is_some()
        })
}

fn correct(name: &str, cluster: Cluster, clients: &[&[MemberChange]]) -> Model {
    drop_obsolete(changing(name, cluster, clients, &Variant::correct), cluster)
}

/// Two members, one of which may crash. As in `quorate serve`, they use pre-votes and quorum
/// checks.
const DEPLOYED: Cluster = Cluster {
    spares: 0,
    crashes: 1,
    elections: Elections::PreVote,
    leadership: Leadership::CheckQuorum,
    ..SPARE
};

const REMOVE_FIRST: [MemberChange; 1] = [MemberChange::Remove(NodeId(0))];

/// Four members, of which the first leads and may crash.
fn leader_of_four(name: &str, make: Make<'_, Raft>) -> Model {
    let cluster = Cluster {
        terms: 1,
        crashes: 1,
        ..APART
    };
    drop_obsolete(changing(name, cluster, &[&REMOVE_FIRST], make), cluster)
        .without_crashes()
        .crashes(NodeSet::first(1), 1)
}

/// The first of two members removes itself while it leads. The second may then elect itself, and
/// take a write of which the first never hears.
fn reading_at_removed_leader(name: &str, make: Make<'_, Raft>) -> Model<ClientHistory> {
    let cluster = Cluster {
        spares: 0,
        candidates: Candidates::InTurn,
        reads: Reads::ReadIndex,
        ..SPARE
    };
    let removal = Call::Members {
        call_id: call_id(OPERATOR, 1, 0),
        change: MemberChange::Remove(N0),
    };
    let model = serving(name, cluster, &[&[Put("A"), Get]], make).client_at(N0, [removal]);
    drop_obsolete(with_properties(model, cluster), cluster)
}

/// The leader of three members takes a command, and replaces the voters by itself alone. The
/// command may commit while the joint membership after it has not.
fn joint_under_load(name: &str, make: Make<'_, Raft>) -> Model {
    let cluster = Cluster {
        terms: 2,
        crashes: 0,
        changes: MemberChanges::Joint,
        ..SHRINKING
    };
    let replace = [MemberChange::Replace(NodeSet::first(1))];
    drop_obsolete(changing(name, cluster, &[&replace], make), cluster)
        .client(calls(0, &[Put("A")]))
        .contacts(NodeSet::first(1))
}

/// A disk that is empty after every crash.
#[derive(Debug)]
struct ReplacedDisk;

impl Mutation<Raft> for ReplacedDisk {
    fn boot(
        &self,
        correct: &dyn Fn(&mut Durable, &mut Outbox<Raft>) -> Volatile,
        durable: &mut Durable,
        out: &mut Outbox<Raft>,
    ) -> Volatile {
        *durable = Durable::default();
        correct(durable, out)
    }
}

/// A model in which node 1 is removed, restarts with an empty disk, and is added again in the same
/// term. Messages from before its removal may still arrive.
fn rejoining(name: &str, make: Make<'_, Raft>) -> Model {
    let cluster = Cluster {
        spares: 0,
        terms: 1,
        crashes: 1,
        candidates: Candidates::InTurn,
        ..SPARE
    };
    let changes = [
        MemberChange::Remove,
        MemberChange::AddLearner,
        MemberChange::Promote,
    ]
    .map(|change| change(NodeId(1)));
    let replacement = [client_calls(0, N0), crash(N1), restart(N1)];
    changing(name, cluster, &[&changes], &|raft| {
        make(raft).bounded("a crash empties the disk", ReplacedDisk)
    })
    .outside_specification("a member's disk is replaced by an empty one")
    .contacts(NodeSet::first(1))
    .begins_after(
        "n0 leads and appends the removal of n1, which restarts with an empty disk",
        &[&FIRST_COMMIT[..], &replacement].concat(),
    )
}

pub(super) fn models() -> Vec<Check> {
    let mut all = basic_changes();
    all.extend(corner_cases());
    all
}

fn basic_changes() -> Vec<Check> {
    vec![
        Check::holds_by_subsumption(|| {
            let changes = [
                MemberChange::AddLearner(NodeId(2)),
                MemberChange::Promote(NodeId(2)),
                MemberChange::Remove(NodeId(0)),
            ];
            correct("one-by-one-members", SPARE, &[&changes]).describe(
                "two members and a spare, two terms; a learner joins and becomes a voter, another \
                 leaves",
            )
        }),
        Check::holds(|| {
            correct("joint-members", JOINT, &[&replace()])
                .sometimes(observed(COMPLETED), |seen| {
                    seen.ghost.memberships().any(|members| !members.is_joint())
                })
                .describe(
                    "two members and a spare, two terms; a voter is replaced by joint consensus",
                )
                .except(OVERWRITTEN)
        }),
        Check::holds_by_subsumption(|| {
            joint_under_load("joint-under-load", &Variant::correct).describe(
                "three members, two terms; two are removed by joint consensus while a command is \
                 in flight",
            )
        }),
        Check::holds(|| {
            restarting_after_a_change(correct("removed-and-restarted", SHRINKING, &[&SHRINK]))
                .describe(
                    "three members, one term, one crash; two are removed, one after the other",
                )
                .except(TWO_LEADERS)
                .except(OVERWRITTEN)
                .except(INDIRECTLY)
        }),
        Check::holds_by_subsumption(|| {
            correct("leader-of-two-removed", DEPLOYED, &[&REMOVE_FIRST])
                .except(TWO_LEADERS)
                .except(OVERWRITTEN)
                .describe(
                    "two members with pre-votes and quorum checks, two terms, one crash; either \
                     removes the first",
                )
        }),
    ]
}

fn corner_cases() -> Vec<Check> {
    vec![
        Check::holds(|| {
            leader_of_four("leader-of-four-removed", &Variant::correct)
                .except(TWO_LEADERS)
                .except(OVERWRITTEN)
                .except(INDIRECTLY)
                .describe("four members, one term; the leader removes itself, and may crash")
        }),
        Check::holds(|| {
            reading_at_removed_leader("reads-at-a-removed-leader", &Variant::correct)
                .except(OVERWRITTEN)
                .describe("two members, two terms; the first removes itself; a put and a get")
        }),
        Check::holds(|| {
            rejoining("replaced-disk", &Variant::correct)
                .except(TWO_LEADERS)
                .except(OVERWRITTEN)
                .except(INDIRECTLY)
                .never(TransitionKind::CRASH)
                .never(TransitionKind::RESTART)
                .never(kind!(deliver Message::Vote))
                .never(kind!(fire Timer::Election))
                .describe(
                    "two members; one is removed, gets an empty disk, and joins again in the \
                     same term",
                )
        }),
        Check::holds_by_subsumption(|| {
            correct("two-leaders-change", APART, &CHANGES_APART)
                .describe(
                    "four members, two terms begun with no-ops, one candidate in each; two \
                     removals",
                )
                .except(OVERWRITTEN)
        })
        .deep(),
    ]
}

#[expect(clippy::too_many_lines, reason = "a list of checks")]
pub(super) fn bugs() -> Vec<Check> {
    let one_term = Cluster { terms: 1, ..SPARE };
    let no_crash = Cluster {
        crashes: 0,
        ..SHRINKING
    };
    vec![
        Check::violates(SECOND_MAJORITY, || {
            let cluster = Cluster {
                first_entry: FirstEntry::Client,
                ..APART
            };
            let make = with(Bug::ChangesTooEarly);
            let model = changing("changes-too-early", cluster, &CHANGES_APART, &make);
            drop_obsolete(model, cluster).describe(
                "a leader changes the members before it commits an entry of its term: the bug of \
                 2015",
            )
        }),
        Check::violates(A_LEADER_COMMITS, || {
            changing(
                "removed-never-campaigns",
                DEPLOYED,
                &[&REMOVE_FIRST],
                &with(Bug::RemovedNeverCampaigns),
            )
            .describe(
                "a node whose removal is not committed does not campaign, and refuses its vote to \
                 a shorter log",
            )
        }),
        Check::violates(A_LEADER_COMMITS, || {
            leader_of_four(
                "removed-of-four-never-campaigns",
                &with(Bug::RemovedNeverCampaigns),
            )
            .describe(
                "a leader of four removes itself, restarts and does not campaign, while another \
                 member is down",
            )
        }),
        Check::violates(A_LEADER_COMMITS, || {
            let changes = [ADD[0], REMOVE_FIRST[0]];
            changing(
                "learner-hides-its-term",
                SPARE,
                &[&changes],
                &with(Bug::LearnerHidesTerm),
            )
            .describe("a learner with a later term ignores the leader, and never tells it so")
        }),
        Check::violates(A_LEADER_COMMITS, || {
            rejoining(
                "answer-from-before-removal",
                &with(Bug::AcceptsAnswerFromBefore),
            )
            .describe(
                "an answer from before a node was removed counts after it was added again \
                 (raft-rs, issue 571)",
            )
        }),
        Check::violates(SECOND_MAJORITY, || {
            let make = with(Bug::CountsFromCommit);
            changing("counts-from-commit", SHRINKING, &[&SHRINK], &make).describe(
                "a change takes effect when it is known to be committed, which a restart forgets",
            )
        }),
        Check::violates(SECOND_MAJORITY, move || {
            let make = with(Bug::OverlappingChanges);
            changing("overlapping-changes", no_crash, &[&SHRINK], &make)
                .describe("a change begins before the previous one is committed")
        }),
        Check::violates(SECOND_MAJORITY, || {
            let make = with(Bug::CompletesUncommittedChange);
            joint_under_load("completes-uncommitted-change", &make).describe(
                "a leader ends joint consensus at its next commit, even if that is of an earlier \
                 entry",
            )
        }),
        Check::violates(SURVIVES, move || {
            let remove = [MemberChange::Remove(NodeId(0))];
            let make = with(Bug::RemovedLeaderCounts);
            changing("removed-leader-counts", one_term, &[&remove], &make)
                .describe("a leader that is no longer a member counts its own copy")
        }),
        Check::violates(LINEARIZABLE, || {
            let make = with(Bug::RemovedLeaderConfirms);
            reading_at_removed_leader("removed-leader-confirms-read", &make).describe(
                "a leader that is removing itself counts itself for a read (raft-io 1.0.0)",
            )
        }),
        Check::violates(SECOND_MAJORITY, move || {
            let cluster = Cluster {
                changes: MemberChanges::Joint,
                ..no_crash
            };
            let replace = [MemberChange::Replace(NodeSet::first(1))];
            let make = with(Bug::NewMajorityAlone);
            changing("new-majority-alone", cluster, &[&replace], &make)
                .describe("during joint consensus, a majority of the new members is enough")
        }),
    ]
}

pub(super) fn soundness_checks() -> Vec<SoundnessCheck> {
    vec![
        SoundnessCheck::obsolete("obsolete with a learner", || {
            correct("", Cluster { terms: 1, ..SPARE }, &[&ADD])
        }),
        SoundnessCheck::obsolete("obsolete with joint consensus", || {
            correct("", Cluster { terms: 1, ..JOINT }, &[&replace()])
        }),
    ]
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Bug {
    ChangesTooEarly,
    /// A change takes effect only once it is committed. Its entry is sent with the next heartbeat.
    CountsFromCommit,
    OverlappingChanges,
    CompletesUncommittedChange,
    RemovedLeaderCounts,
    RemovedLeaderConfirms,
    NewMajorityAlone,
    RemovedNeverCampaigns,
    AcceptsAnswerFromBefore,
    LearnerHidesTerm,
}

impl Mutation<Raft> for Bug {
    fn boot(
        &self,
        correct: &dyn Fn(&mut Durable, &mut Outbox<Raft>) -> Volatile,
        durable: &mut Durable,
        out: &mut Outbox<Raft>,
    ) -> Volatile {
        let mut volatile = correct(durable, out);
        if *self == Self::CountsFromCommit {
            let mut committed = durable.clone();
            committed.log.truncate(volatile.commit);
            volatile.members = correct(&mut committed, &mut Outbox::default()).members;
        }
        volatile
    }

    fn modify_input(
        &self,
        correct: &Raft,
        state: &mut State<Raft>,
        input: Input<Raft>,
        out: &mut Outbox<Raft>,
    ) -> Option<Input<Raft>> {
        match (self, input) {
            (_, Input::Call(Call::Members { change, .. }))
                if self.begins_change(correct, state) =>
            {
                let last = state.durable.log.last().index;
                let members = correct.members_at(&state.durable, last).membership;
                let command = Command::Members(changed(members, change));
                if *self == Self::CountsFromCommit {
                    let term = state.durable.term;
                    state.durable.log.push(Entry { term, command });
                    let position = state.durable.log.last();
                    out.emit(Event::Proposed { position });
                } else {
                    unchecked::propose(correct, state, command, out);
                }
                None
            }
            (Self::RemovedNeverCampaigns, Input::Timer(Timer::Election))
                if !state.volatile.members.membership.has_voter(correct.me) =>
            {
                out.set_timer(Timer::Election);
                None
            }
            (_, input) => Some(input),
        }
    }

    fn modify_output(
        &self,
        correct: &Raft,
        before: &State<Raft>,
        state: &mut State<Raft>,
        mut outputs: Vec<Output<Raft>>,
    ) -> Vec<Output<Raft>> {
        match self {
            Self::CountsFromCommit => {
                let commit = state.volatile.commit;
                state.volatile.members = correct.members_at(&state.durable, commit);
            }
            Self::LearnerHidesTerm => outputs.retain(|output| {
                !matches!(
                    output,
                    Output::Send {
                        message: Message::Stale { .. },
                        ..
                    }
                )
            }),
            Self::NewMajorityAlone => {
                state.volatile.members.membership.outgoing = NodeSet::EMPTY;
            }
            Self::CompletesUncommittedChange => {
                let mut members = state.volatile.members.membership;
                if members.is_joint() && state.volatile.commit > before.volatile.commit {
                    members.outgoing = NodeSet::EMPTY;
                    let mut out = Outbox::default();
                    unchecked::propose(correct, state, Command::Members(members), &mut out);
                    outputs.extend(out.drain());
                }
            }
            Self::RemovedLeaderCounts => {
                let mut out = Outbox::default();
                count_own_copy(correct, state, &mut out);
                outputs.extend(out.drain());
            }
            Self::RemovedLeaderConfirms => {
                let answers = count_own_confirmation(correct, state);
                outputs.extend(answers.into_iter().map(Output::Event));
            }
            Self::ChangesTooEarly | Self::OverlappingChanges | Self::RemovedNeverCampaigns => {}
            Self::AcceptsAnswerFromBefore => {
                change_progress(state, |progress| progress.first_round = 0);
            }
        }
        outputs
    }
}

impl Bug {
    /// True if this bug appends a requested membership change itself, instead of passing the call
    /// to the correct machine. The correct machine might refuse the change, or let it take effect
    /// sooner.
    fn begins_change(self, correct: &Raft, state: &State<Raft>) -> bool {
        let log = &state.durable.log;
        let commit = state.volatile.commit;
        let committed = log.position(commit);
        let has_committed = committed.is_some_and(|position| position.term == state.durable.term);
        let is_pending = commit < correct.members_at(&state.durable, log.last().index).index;
        is_leader(&state.volatile)
            && match self {
                Self::ChangesTooEarly => !is_pending,
                Self::OverlappingChanges => has_committed,
                Self::CountsFromCommit => has_committed && !is_pending,
                Self::CompletesUncommittedChange
                | Self::RemovedLeaderCounts
                | Self::RemovedLeaderConfirms
                | Self::NewMajorityAlone
                | Self::RemovedNeverCampaigns
                | Self::AcceptsAnswerFromBefore
                | Self::LearnerHidesTerm => false,
            }
    }
}

/// The membership after a change, whether or not the change is permitted.
fn changed(mut members: Membership, change: MemberChange) -> Membership {
    match change {
        MemberChange::AddLearner(node) => {
            members.learners.insert(node);
        }
        MemberChange::Promote(node) => {
            members.learners.remove(node);
            members.voters.insert(node);
        }
        MemberChange::Remove(node) => {
            members.voters.remove(node);
        }
        MemberChange::Replace(voters) => members.voters = voters,
    }
    members
}

/// If the leader is no longer a voter, commits its log as soon as its own copy would complete a
/// majority.
fn count_own_copy(correct: &Raft, state: &mut State<Raft>, out: &mut Outbox<Raft>) {
    let Role::Leader(leader) = &state.volatile.role else {
        return;
    };
    let voters = state.volatile.members.membership.voters;
    let last = state.durable.log.last().index;
    let copies = leader
        .progress
        .values()
        .filter(|progress| last <= progress.matching);
    if !voters.contains(correct.me)
        && voters.majority() <= copies.count() + 1
        && state.volatile.commit < last
    {
        unchecked::commit(correct, state, last, out);
    }
}

/// If the leader is no longer a voter, answers the reads for which its own confirmation would
/// complete a majority.
fn count_own_confirmation(correct: &Raft, state: &mut State<Raft>) -> Vec<Event> {
    let volatile = &mut state.volatile;
    let voters = volatile.members.membership.voters;
    let mut answers = Vec::new();
    if let Role::Leader(leader) = &mut volatile.role
        && !voters.contains(correct.me)
        && voters.majority() <= leader.confirmed.len()
    {
        leader.reads.retain(|read| {
            let is_ready = read.round <= leader.round && read.index <= volatile.commit;
            if is_ready {
                let call_id = read.call_id;
                let value = read
                    .key
                    .as_ref()
                    .and_then(|key| volatile.store.values.get(key));
                let reply = Reply::Value(value.cloned());
                answers.push(Event::Replied { call_id, reply });
            }
            !is_ready
        });
    }
    answers
}
