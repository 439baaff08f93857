//! The comparison of wall clocks, with round trips, aging readings and lying members.

use proptest::prelude::*;
use quorate_machine::{NodeId, NodeSet};
use quorate_protocols::values::wall_clock::{
    Comparison, Doubt, Message, OBJECTION_MS_MAX, Proposal, READING_MS_MAX, ROUND_TRIP_MS_MAX,
    Witnesses,
};

const TOLERANCE: u64 = 1_000;
/// The real time at which the member started.
const START: u64 = 1_000_000_000;

/// The witnesses of n0 among so many members.
fn witnesses(members: usize, needed: usize) -> Witnesses {
    let others = NodeSet::first(members).difference(NodeId(0).into());
    Witnesses { others, needed }
}

/// A comparison whose member has the clock `own`, and has sent its first probe at its start.
fn having_asked(own: u64) -> Comparison {
    let mut comparison = Comparison::new(TOLERANCE);
    comparison.probe(own, 0);
    comparison
}

/// A comparison in which n1, n2, ... have answered that probe at once with these clocks.
fn having_read(own: u64, clocks: &[u64]) -> Comparison {
    let mut comparison = having_asked(own);
    for (node, &clock) in (1..).map(NodeId).zip(clocks) {
        let answer = Message::Answer {
            round: 1,
            asked_at: 0,
            clock,
        };
        comparison.on_message(node, answer, own, 0);
    }
    comparison
}

proptest! {
    #[test]
    fn delays_never_fail_a_right_clock_and_excuse_at_most_one_round_trip(
        there in 0..=ROUND_TRIP_MS_MAX / 2,
        back in 0..=ROUND_TRIP_MS_MAX / 2,
        age in 0..=READING_MS_MAX,
        error in -4_000..4_000_i64,
    ) {
        let own = |uptime: u64| (START + uptime).saturating_add_signed(error);
        let mut comparison = having_asked(own(0));
        let answer = Message::Answer { round: 1, asked_at: 0, clock: START + there };
        comparison.on_message(NodeId(1), answer, own(there + back), there + back);
        let uptime = there + back + age;
        if let Ok(stamp) = comparison.stamp(0, own(uptime), uptime, witnesses(3, 1)) {
            prop_assert!(error != 0 || stamp == own(uptime));
            prop_assert!(error.unsigned_abs() <= TOLERANCE + there + back);
        } else {
            prop_assert!(TOLERANCE < error.unsigned_abs());
        }
    }

    #[test]
    fn no_numbers_in_an_answer_cause_a_panic(
        asked_at in prop_oneof![Just(0), Just(u64::MAX), any::<u64>()],
        theirs in prop_oneof![Just(0), Just(u64::MAX), any::<u64>()],
        own in prop_oneof![Just(0), Just(u64::MAX), any::<u64>()],
    ) {
        let mut comparison = having_asked(own);
        let answer = Message::Answer { round: 1, asked_at, clock: theirs };
        comparison.on_message(NodeId(1), answer, own, 5);
        let _ = comparison.stamp(0, own, 9, witnesses(2, 1)).map_err(|doubt| doubt.to_string());
        comparison.admits(Proposal::Ordered(theirs), own, 9, witnesses(2, 1));
    }

    /// All members stamp with one time, so none of them ends another's lock early.
    #[test]
    fn a_minority_of_clocks_within_the_tolerance_moves_no_stamp(
        errors in prop::collection::vec(-500..=500_i64, 1..=3),
        me in any::<prop::sample::Index>(),
    ) {
        let mut clocks = vec![START; errors.len() + 1];
        clocks.extend(errors.iter().map(|error| START.saturating_add_signed(*error)));
        let witnesses = witnesses(clocks.len(), errors.len());
        let own = clocks.remove(me.index(clocks.len()));
        let stamp = having_read(own, &clocks).stamp(1, own, 0, witnesses).unwrap();
        // Clocks are read in whole milliseconds, at both ends of a link.
        prop_assert!(stamp.abs_diff(START) <= 2);
    }

    /// Among five members, at most two clocks are ahead at any moment, and any answer may be lost.
    /// Each clock is wrong during one span of rounds, and all by the same amount.
    #[test]
    fn clocks_that_go_wrong_in_turn_do_not_vouch_for_each_other(
        spans in prop::array::uniform5((0..8_u64, 0..8_u64)),
        losses in any::<[[bool; 5]; 8]>(),
    ) {
        let is_wrong = |node: usize, round: u64| (spans[node].0..spans[node].1).contains(&round);
        let witnesses = Witnesses::against_a_minority(witnesses(5, 0).others);
        let mut comparison = Comparison::new(TOLERANCE);
        let is_tolerated = |round: &u64| (0..5).filter(|it| is_wrong(*it, *round)).count() <= 2;
        for (uptime, lost) in (0..).take_while(is_tolerated).zip(losses) {
            let clock = |node| uptime + if is_wrong(node, uptime) { 2 * START } else { START };
            let is_misled = |it: &Comparison| {
                is_wrong(0, uptime) && it.check(clock(0), uptime, witnesses).is_ok()
            };
            prop_assert!(!is_misled(&comparison));
            let probe = comparison.probe(clock(0), uptime);
            for node in (1..5).filter(|node| !lost[*node]) {
                let mut other = Comparison::new(TOLERANCE);
                let answer = other.on_message(NodeId(0), probe, clock(node), 0);
                comparison.on_message(NodeId(node as u64), answer.unwrap(), clock(0), uptime);
                prop_assert!(!is_misled(&comparison));
            }
        }
    }

    /// Three of four replicas have clocks within a tolerance, and the fourth says anything.
    #[test]
    fn each_stage_admits_what_an_earlier_one_has_and_nothing_far_ahead(
        errors in [0..=TOLERANCE, 0..=TOLERANCE, 0..=TOLERANCE],
        lies in [0..2 * START, 0..2 * START, 0..2 * START],
        lead in 0..5 * TOLERANCE,
    ) {
        let clocks = errors.map(|error| START + error);
        let admits = |me: usize, proposal| {
            let others = [clocks[(me + 1) % 3], clocks[(me + 2) % 3], lies[me]];
            having_read(clocks[me], &others).admits(proposal, clocks[me], 0, witnesses(4, 1))
        };
        let time = START + lead;
        prop_assert!(admits(1, Proposal::ToBackup(clocks[2])));
        prop_assert!(!admits(1, Proposal::ToBackup(time)) || admits(0, Proposal::ToPrimary(time)));
        prop_assert!(!admits(0, Proposal::ToPrimary(time)) || admits(2, Proposal::Ordered(time)));
        prop_assert!(!admits(2, Proposal::Ordered(time)) || time <= clocks[2] + 3 * TOLERANCE);
    }
}

/// Every way in which at most one of four, or two of seven, clocks are wrong while any of the other
/// members are silent. A former member always agrees with n0.
#[test]
fn a_tolerated_number_of_wrong_clocks_misleads_nobody() {
    const CLOCKS: [u64; 3] = [START, START / 2, 2 * START];
    for (members, tolerated) in [(4, 1), (7, 2)] {
        let witnesses = witnesses(members, tolerated);
        let mut cases = Vec::from(CLOCKS.map(|own| vec![own]));
        while let Some(clocks) = cases.pop() {
            let right = clocks.iter().filter(|clock| **clock == START).count();
            if clocks.len() > members || clocks.len() - right > tolerated {
                continue;
            }
            cases.extend(CLOCKS.map(|next| [&clocks[..], &[next]].concat()));
            let own = clocks[0];
            let mut comparison = having_read(own, &clocks[1..]);
            let answer = Message::Answer {
                round: 1,
                asked_at: 0,
                clock: own,
            };
            comparison.on_message(NodeId(9), answer, own, 0);

            let verdict = comparison.stamp(0, own, 0, witnesses);
            let is_vouched_for = own == START && right > tolerated;
            assert_eq!(verdict.is_ok(), is_vouched_for, "{clocks:?}");
            if own == START || clocks.len() > 2 * tolerated {
                let admits = |time| comparison.admits(Proposal::Ordered(time), own, 0, witnesses);
                assert!(
                    admits(START) && !admits(START + 4 * TOLERANCE),
                    "{clocks:?}"
                );
            }
        }
    }
}

#[test]
fn a_member_learns_in_which_direction_its_clock_is_wrong() {
    for lead_ms in [-5_000, 5_000] {
        let own = START.saturating_add_signed(lead_ms);
        let objecting = NodeId(1).into();
        let verdict = having_read(own, &[START]).check(own, 0, witnesses(2, 1));
        assert_eq!(verdict, Err(Doubt::FarOff { objecting, lead_ms }));
    }
}

#[test]
fn a_slow_or_overtaken_answer_is_ignored() {
    let mut comparison = Comparison::new(TOLERANCE);
    let answer = |round, asked_at, clock| Message::Answer {
        round,
        asked_at,
        clock,
    };
    let late = ROUND_TRIP_MS_MAX + 1;
    comparison.probe(START - late, 0);
    comparison.on_message(NodeId(1), answer(1, 0, START), START, late);
    let verdict = comparison.check(START, late, witnesses(2, 1));
    assert_eq!(verdict, Err(Doubt::Uncompared));

    comparison.probe(START, late);
    comparison.probe(START, late);
    comparison.on_message(NodeId(1), answer(3, late, START), START, late);
    comparison.on_message(NodeId(1), answer(2, late, 0), START, late);
    assert_eq!(comparison.check(START, late, witnesses(2, 1)), Ok(()));
}

#[test]
fn an_answer_to_a_round_that_has_not_begun_confirms_nothing() {
    let mut comparison = having_read(START, &[START]);
    let answer = Message::Answer {
        round: 2,
        asked_at: 0,
        clock: START,
    };
    comparison.on_message(NodeId(1), answer, START, 0);
    let verdict = comparison.stamp(2, START, 0, witnesses(2, 1));
    assert_eq!(verdict, Err(Doubt::Uncompared));

    comparison.probe(START, 0);
    comparison.on_message(NodeId(1), answer, START, 0);
    assert_eq!(comparison.stamp(2, START, 0, witnesses(2, 1)), Ok(START));
}

#[test]
fn old_readings_agree_but_do_not_object() {
    let comparison = having_read(START, &[START, 0, 0, 0]);
    let serves = |age| comparison.check(START + age, age, witnesses(5, 1)).is_ok();
    assert!(!serves(OBJECTION_MS_MAX));
    assert!(serves(OBJECTION_MS_MAX + 1));
}

#[test]
fn only_a_member_without_others_trusts_its_own_clock() {
    let comparison = Comparison::new(TOLERANCE);
    assert_eq!(comparison.check(START, 0, witnesses(1, 1)), Ok(()));
    let verdict = comparison.check(START, 0, witnesses(2, 1));
    assert_eq!(verdict, Err(Doubt::Uncompared));
}

/// A clock that drifts takes the member's uptime along, and so always agrees with an old reading.
#[test]
fn a_dead_member_does_not_vouch_for_a_drifting_clock() {
    let mut comparison = having_read(START, &[START, START]);
    let check = |it: &Comparison, uptime| it.check(START + uptime, uptime, witnesses(3, 1));
    assert_eq!(check(&comparison, READING_MS_MAX), Ok(()));
    assert_eq!(
        check(&comparison, READING_MS_MAX + 1),
        Err(Doubt::Uncompared)
    );

    let uptime = OBJECTION_MS_MAX + 1;
    comparison.probe(START + uptime, uptime);
    let answer = Message::Answer {
        round: 2,
        asked_at: uptime,
        clock: START + uptime - 2 * TOLERANCE,
    };
    comparison.on_message(NodeId(1), answer, START + uptime, uptime);
    assert!(matches!(
        check(&comparison, uptime),
        Err(Doubt::FarOff { .. })
    ));
}

#[test]
fn half_of_the_clocks_do_not_decide() {
    let serves = |others| {
        having_read(START, others)
            .stamp(0, START, 0, witnesses(4, 1))
            .is_ok()
    };
    assert!(serves(&[START, START, 0]));
    assert!(!serves(&[START, 0, 0]));
}
