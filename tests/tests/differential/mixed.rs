//! Members of both kinds in one cluster agree on what is committed.

use crate::translation::{AnyMessage, round_trips, their_id};
use crate::{Bug, Counts, Plan, Property, run};
use quorate_machine::NodeId;
use raft::eraftpb::{self, MessageType};

const SEEDS: u64 = 8_000;

#[test]
fn members_of_both_kinds_agree_on_what_is_committed() {
    let mut counts = Counts::default();
    for seed in 0..SEEDS {
        let plan = Plan::of(seed, None);
        match run(&plan) {
            Ok(one) => counts.add(&one),
            Err(violation) => panic!("{violation}, by {plan:?}"),
        }
    }
    // Each event occurs at least once in four runs, for each kind of member and of leader.
    let often = |counts: &[u64]| counts.iter().all(|count| SEEDS / 4 < *count);
    let by_kind = [
        counts.elections,
        counts.restarts,
        counts.committed,
        counts.indirect,
    ];
    assert!(by_kind.iter().all(|counts| often(counts)), "{counts:?}");
    let each = [
        counts.replicated,
        counts.truncated,
        counts.received,
        counts.conflicts,
    ];
    assert!(
        each.iter().flatten().all(|counts| often(counts)),
        "{counts:?}"
    );
    // Heartbeats of theirs, and answers to them: ours have none among themselves.
    let [[none, theirs], answers] = counts.heartbeats;
    assert!(
        none == 0 && often(&[theirs]) && often(&answers),
        "{counts:?}"
    );
    // Three of one kind are one in eight, and half of the clusters are of three.
    assert!(
        counts.homogeneous.iter().all(|count| SEEDS / 20 < *count),
        "{counts:?}"
    );
}

/// Asserts that the seeded bug violates the property within 500 seeds.
#[track_caller]
fn violates(property: Property, bug: Bug) {
    let violates = |seed: &u64| {
        run(&Plan::of(*seed, Some(bug))).is_err_and(|violation| violation.property == property)
    };
    assert!((0..500).any(|seed| violates(&seed)), "{bug:?}");
}

#[test]
fn election_safety_is_violated_if_a_member_votes_twice() {
    violates(Property::ElectionSafety, Bug::VotesTwice);
}

#[test]
fn election_safety_is_violated_if_a_member_counts_late_votes() {
    violates(Property::ElectionSafety, Bug::CountsLateVotes);
}

#[test]
fn log_matching_is_violated_if_a_member_appends_blindly() {
    violates(Property::LogMatching, Bug::NoConsistencyCheck);
}

#[test]
fn leader_completeness_is_violated_if_a_member_votes_for_any_log() {
    violates(Property::LeaderCompleteness, Bug::VotesForAnyLog);
}

#[test]
fn state_machine_safety_is_violated_if_a_member_commits_its_tail() {
    violates(Property::StateMachineSafety, Bug::CommitsItsTail);
}

#[test]
fn committed_entries_survive_is_violated_if_a_member_acknowledges_without_appending() {
    violates(
        Property::CommittedEntriesSurvive,
        Bug::AcknowledgesWithoutAppending,
    );
}

#[test]
fn committed_entries_survive_is_violated_if_a_member_overestimates_a_match_index() {
    violates(Property::CommittedEntriesSurvive, Bug::MatchIndexOffByOne);
}

#[test]
fn committed_entries_survive_is_violated_if_a_member_forgets() {
    violates(Property::CommittedEntriesSurvive, Bug::NothingPersisted);
}

#[test]
fn a_leader_commits_is_violated_if_a_member_never_acknowledges() {
    violates(Property::ALeaderCommits, Bug::NeverAcknowledges);
}

#[test]
fn a_panic_is_caught() {
    violates(Property::NoPanic, Bug::Panics);
}

#[test]
fn a_field_that_the_translation_drops_is_noticed() {
    let [from, to] = [0, 1].map(NodeId);
    let mut message = eraftpb::Message::default();
    message.set_msg_type(MessageType::MsgAppend);
    message.set_from(their_id(from));
    message.set_to(their_id(to));
    let survives = |message: &eraftpb::Message| {
        round_trips(from, to, &AnyMessage::Theirs(Box::new(message.clone())))
    };
    assert!(survives(&message));
    message.set_request_snapshot(1);
    assert!(!survives(&message));
}
