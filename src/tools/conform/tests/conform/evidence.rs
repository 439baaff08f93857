//! Logs that cannot show a violation, each beside a twin that can.

use quorate_conform::Verdict::{Inconclusive, Pass, Violation};
use serde_json::json;

use crate::cluster::{Cluster, busy};

#[test]
fn logs_may_begin_anywhere_on_each_node() {
    let mut numbered = busy();
    numbered.number();
    let mut rng = fastrand::Rng::with_seed(1);
    for whole in [busy(), numbered] {
        for _ in 0..200 {
            let mut late = whole.clone();
            for lines in late.0.values_mut() {
                lines.drain(..rng.usize(..lines.len()) * rng.usize(..4).min(1));
            }
            let summary = late.judge();
            assert_ne!(summary.verdict(), Violation, "{}{summary}", late.text());
        }
    }
}

#[test]
fn a_late_log_still_shows_a_contradiction() {
    for (command, verdict) in [("b", Inconclusive), ("x", Violation)] {
        let mut cluster = Cluster::of(0);
        cluster
            .ask(2, 1, 2, (5, 1))
            .replicate(1, 3, 3, (5, 1), &[(3, "b")], 5);
        cluster
            .apply(1, 6, command)
            .is(verdict, &["may have been running before"]);
    }
}

#[test]
fn logs_without_any_start_are_whole_if_they_show_the_first_election() {
    let mut cluster = Cluster::of(0);
    cluster
        .elect(1, 1, (0, 0), &[2, 3])
        .append((1, 2, 1), (0, 0), &[(1, "a")], 0);
    cluster.apply(1, 1, "a").is(Violation, &["lacks results"]);
}

#[test]
fn a_refusal_says_if_a_lost_line_would_explain_it() {
    let warning = "A lost line could explain this";
    let lose_apply = |cluster: &mut Cluster| {
        let is_lost = |line: &String| line.contains("Apply") && line.contains("\"index\":2");
        cluster.lines(3).retain(|line| !is_lost(line));
    };
    let [mut unnumbered, mut numbered] = [busy(), busy()];
    lose_apply(&mut unnumbered);
    unnumbered.is(Violation, &["has skipped index 2", warning]);
    let summary = unnumbered.number().is(Violation, &["has skipped index 2"]);
    assert!(!summary.to_string().contains("lost line"), "{summary}");
    lose_apply(numbered.number());
    numbered.is(Inconclusive, &["the `seq` of node 3 jumps"]);
}

/// Node 3 gets the entries after `previous`, and rejects a further request with this index.
fn rejected(previous: u64, index: u64) -> Cluster {
    let mut cluster = Cluster::with_one_commit();
    let entries = &[(1, "a"), (1, "b")][usize::try_from(previous).unwrap()..];
    cluster.append((1, 3, 1), (previous, previous), entries, 1);
    cluster.append((1, 3, 1), (5, 1), &[], 1);
    let rejection = json!({"type": "AppendEntriesResult", "success": false, "matchIndex": index});
    cluster.send(3, 1, 1, rejection);
    cluster
}

#[test]
fn a_leader_may_count_a_rejection_whose_index_is_true() {
    rejected(0, 2).apply(1, 2, "b").is(Pass, &[]);
    for (previous, index) in [(0, 1), (1, 2), (0, 5)] {
        // As a mere hint, any index is right.
        rejected(previous, index).is(Pass, &[]);
        rejected(previous, index)
            .apply(1, 2, "b")
            .is(Violation, &["lacks results"]);
    }
}

#[test]
fn a_rejection_binds_its_sender_only_if_the_leader_counts_it() {
    let empty = json!({"type": "Start", "lastLogIndex": 0, "lastLogTerm": 0});
    let mut cluster = rejected(0, 2);
    cluster.write(3, empty).is(Pass, &[]);
    cluster
        .apply(1, 2, "b")
        .is(Violation, &["starts with a log"]);
}

#[test]
fn a_stray_name_causes_no_refusal_and_hides_none() {
    let result = json!({"type": "RequestVoteResult", "voteGranted": false});
    let heartbeat = json!({"type": "AppendEntries", "leaderCommit": 0});
    for (from, to, message, verdict) in [
        (1, 9, &result, Pass),
        (1, 9, &heartbeat, Inconclusive),
        (9, 1, &result, Inconclusive),
    ] {
        let mut cluster = Cluster::with_one_commit();
        cluster.send(from, to, 1, message.clone()).0.remove(&9);
        cluster.is(verdict, &[]);
        cluster.apply(1, 2, "b").is(Violation, &["lacks results"]);
    }
    // A voter that is always down is no stray.
    let mut cluster = Cluster::with_one_commit();
    cluster.ask(1, 9, 1, (0, 0)).0.remove(&9);
    cluster.is(Inconclusive, &["unless node 9 is a voter"]);
    cluster.send(1, 9, 1, heartbeat).0.remove(&9);
    cluster.is(Violation, &["lacks results"]);
}

#[test]
fn a_test_that_has_run_again_is_called_so() {
    let mut other = Cluster::of(3);
    other
        .elect(3, 1, (0, 0), &[1, 2])
        .replicate(3, 2, 1, (0, 0), &[(1, "z")], 0);
    other.apply(3, 1, "z");
    let mut restarted = busy();
    restarted.write(2, json!({"type": "Start"})).number();
    let mut startless = busy();
    for lines in startless.0.values_mut() {
        lines.remove(0);
    }
    startless.number();
    for runs in [
        vec![startless.clone(), startless],
        vec![Cluster::with_one_commit(), other.clone()],
        vec![busy(), busy()],
        vec![restarted.clone(), restarted],
        [busy(), other].into_iter().cycle().take(10).collect(),
    ] {
        let mut files = Cluster::of(0);
        for (node, lines) in runs.into_iter().flat_map(|run| run.0) {
            files.0.entry(node).or_default().extend(lines);
        }
        files.is(Inconclusive, &["seem to hold two runs"]);
    }
    // Here only two of the nodes forget.
    let mut cluster = Cluster::with_one_commit();
    for node in [2, 3] {
        cluster.write(node, json!({"type": "Start"}));
    }
    cluster
        .elect(3, 1, (0, 0), &[2])
        .append((3, 2, 1), (0, 0), &[], 0);
    cluster.is(Violation, &["If the files hold two runs"]);
}

/// In each term, node 3 is sent an old entry. Nothing is committed after the first.
fn lagging(terms: u64) -> Cluster {
    let mut cluster = Cluster::with_one_commit();
    for term in 2..=terms {
        let (last, old) = ((term - 1, term - 1), term / 2);
        cluster
            .elect(1, term, last, &[2])
            .append((1, 2, term), last, &[(term, "")], 1);
        cluster.append((1, 3, term), (old, old), &[], 1);
    }
    cluster
}

#[test]
fn an_entry_far_back_is_judged_like_any_other() {
    let mut cluster = lagging(2_000);
    let mut wrong = cluster.clone();
    wrong.append((1, 3, 2_000), (7, 6), &[], 1);
    wrong.is(Violation, &["its log has term 7 there"]);
    cluster.acknowledge(2, 1, 2_000, 2_000);
    cluster.append((1, 2, 2_000), (2_000, 2_000), &[], 2_000);
    cluster.apply(2, 1, "a").is(Pass, &["2 applied commands"]);
    cluster
        .apply(2, 9, "x")
        .is(Violation, &["the committed command is null"]);
}

#[test]
fn a_success_may_carry_a_later_term_than_its_request() {
    for (index, verdict) in [(2, Pass), (3, Violation)] {
        let mut cluster = Cluster::with_one_commit();
        cluster
            .append((1, 2, 1), (1, 1), &[(1, "b")], 1)
            .ask(3, 2, 2, (0, 0));
        cluster.acknowledge(2, 1, 2, index).is(verdict, &[]);
        cluster.apply(1, 2, "b").is(Violation, &[]);
    }
}
