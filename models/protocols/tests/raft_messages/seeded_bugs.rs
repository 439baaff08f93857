//! The stored trace of each seeded safety bug is refused, or a list says why it cannot be.

use std::collections::BTreeMap;
use std::fs;

use quorate_checker::check::Suite;
use quorate_checker::property::Kind;
use quorate_checker::saved_trace;
use quorate_conform::messages::Rule;
use quorate_models::ROOT;

use crate::damage::assert_never_passed;
use crate::full::Full;
use crate::judge_numbered;
use crate::paper::Paper;
use crate::recorder::{Mapping, Recorder};
use Expected::{Refused, RefusedAfterHeartbeats, RefusedAfterRestart};

/// A trace is as short as possible, so it may end while the harm is still only in a node's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Expected {
    /// The trace itself breaks the rule.
    Refused(Rule),
    /// The trace breaks the rule if the leaders then send heartbeats.
    RefusedAfterHeartbeats(Rule),
    /// The trace breaks the rule if the nodes then restart, and tell what is on their disks.
    RefusedAfterRestart(Rule),
}

const PAPER: &[(&str, Expected)] = &[
    ("vote-forgotten", Refused(Rule::ElectionSafety)),
    ("counts-old-votes", Refused(Rule::MajorityOfVotes)),
    ("no-up-to-date-check", Refused(Rule::UpToDate)),
    ("longest-log-wins", Refused(Rule::UpToDate)),
    ("figure-8-counted", Refused(Rule::Commitment)),
    ("figure-8-counted-from-boot", Refused(Rule::Commitment)),
    (
        "no-consistency-check",
        RefusedAfterHeartbeats(Rule::StateMachineSafety),
    ),
    ("always-truncates", Refused(Rule::UpToDate)),
    ("log-forgotten", Refused(Rule::Persistence)),
];

const FULL: &[(&str, Expected)] = &[
    ("half-elects", Refused(Rule::MajorityOfVotes)),
    ("vote-forgotten", Refused(Rule::Persistence)),
    ("term-forgotten", Refused(Rule::Persistence)),
    ("vote-counted-twice", Refused(Rule::MajorityOfVotes)),
    ("late-vote", Refused(Rule::MajorityOfVotes)),
    ("votes-without-the-term", Refused(Rule::ElectionSafety)),
    ("step-down-clears-vote", Refused(Rule::ElectionSafety)),
    ("following-clears-vote", Refused(Rule::OneVote)),
    ("no-up-to-date-check", Refused(Rule::UpToDate)),
    ("last-term-alone", Refused(Rule::UpToDate)),
    ("half-commits", Refused(Rule::Commitment)),
    ("log-forgotten", Refused(Rule::Persistence)),
    ("counts-older-terms", Refused(Rule::Commitment)),
    ("figure-8-counted", Refused(Rule::Commitment)),
    ("leader-overwrites-entries", Refused(Rule::LogMatching)),
    ("never-steps-down", Refused(Rule::ElectionSafety)),
    ("no-consistency-check", Refused(Rule::Acknowledgement)),
    ("truncates-always", RefusedAfterRestart(Rule::Persistence)),
    ("truncates-never", Refused(Rule::StateMachineSafety)),
    ("commits-its-own-tail", Refused(Rule::StateMachineSafety)),
    ("acknowledges-its-own-tail", Refused(Rule::Acknowledgement)),
    (
        "accepts-stale-leader",
        RefusedAfterRestart(Rule::Persistence),
    ),
    ("byzantine-voter", Refused(Rule::ElectionSafety)),
    ("keeps-the-log", RefusedAfterRestart(Rule::Persistence)),
    (
        "compacted-is-a-conflict",
        RefusedAfterRestart(Rule::Persistence),
    ),
    ("removed-leader-counts", Refused(Rule::Commitment)),
    ("vote-before-flush", Refused(Rule::Persistence)),
    ("ack-before-flush", RefusedAfterRestart(Rule::Persistence)),
    (
        "server-counts-unwritten-entry",
        RefusedAfterRestart(Rule::Persistence),
    ),
];

/// The properties of the other bugs, whose traces break no rule that messages show.
const UNJUDGED: &[&str] = &[
    // Reads, leases, sessions and the replies to clients.
    "linearizable",
    "no other leader during a lease",
    "each answer is due",
    "a call has one entry",
    "a pipeline takes effect in order",
    "a read index covers earlier writes",
    // The contents of snapshots.
    "stores match the log",
    "snapshots and members match the log",
    // The choice of voters. These traces end before a second majority has acted.
    "no second majority",
    "invalid changes are refused",
    "impossible messages are ignored",
    "a learner that keeps pace is promoted",
    "a learner that falls behind is refused",
    // Availability and the use of resources.
    "a healthy leader is not deposed",
    "a leader that stops hands over to a live voter",
    "election timeouts grow with failed elections",
    "the log outlasts a snapshot transfer",
    "memory stays within its limits",
    "messages stay within their limits",
    "the window bounds the bytes in flight",
];

/// This bug's trace ends with a wrong `matchIndex`, on which the leader has not yet acted.
const ONLY_IN_STATE: &str = "stale-acknowledgement";

/// The first rule that a trace breaks, by itself or with a few more steps, and the report.
fn refusal<'a>(trace: &Recorder<'a>) -> Option<(Expected, String)> {
    let judge_after = |sequel: fn(&mut Recorder<'a>), expected: fn(Rule) -> Expected| {
        let mut run = trace.clone();
        sequel(&mut run);
        let summary = judge_numbered(&run.logs);
        let rule = summary.broken_rules().next()?;
        assert_never_passed(&run.logs, rule);
        Some((expected(rule), summary.to_string()))
    };
    judge_after(|_| {}, Refused)
        .or_else(|| judge_after(Recorder::send_heartbeats, RefusedAfterHeartbeats))
        .or_else(|| judge_after(Recorder::restart_all, RefusedAfterRestart))
}

fn assert_table(protocol: &Suite, mapping: &dyn Mapping, table: &[(&str, Expected)]) {
    let mut unmet: BTreeMap<&str, Expected> = table.iter().copied().collect();
    let mut mistakes = Vec::new();
    for bug in &protocol.bugs {
        let model = bug.model();
        let property = &model.properties()[0];
        if property.kind != Kind::Always {
            continue;
        }
        let name = model.name();
        let file = format!("{ROOT}/tests/traces/{}/{name}.txt", protocol.name);
        let text = fs::read_to_string(file).unwrap();
        let path = saved_trace::follow(&model, property.name, &text).expect(name);
        match (
            unmet.remove(name),
            refusal(&Recorder::of(mapping, &model, &path)),
        ) {
            (None, None) if UNJUDGED.contains(&property.name) || name == ONLY_IN_STATE => {}
            (Some(expected), Some((found, _))) if expected == found => {}
            (expected, Some((found, report))) => mistakes.push(format!(
                "{name} is {found:?}, but the table has {expected:?}:\n{report}"
            )),
            (expected, None) => mistakes.push(format!(
                "{name} is not refused, and the table has {expected:?}"
            )),
        }
    }
    assert!(mistakes.is_empty(), "{}", mistakes.join("\n"));
    assert!(unmet.is_empty(), "these are no safety bugs: {unmet:?}");
}

#[test]
fn the_bugs_of_the_papers_raft_are_refused() {
    assert_table(
        &quorate_papers_models::raft_paper::protocol(),
        &Paper,
        PAPER,
    );
}

#[test]
fn the_bugs_of_the_full_raft_are_refused() {
    assert_table(&quorate_models::consensus::raft::protocol(), &Full, FULL);
}
