//! Logs of Raft's messages: each wrong line beside its correct twin, and logs that are damaged.

use std::io::{BufReader, Read, repeat};

use quorate_conform::messages::{self, Rule};
use quorate_conform::{Log, Verdict};
use serde_json::{Value as Json, json};

use crate::cluster::{Cluster, Position, busy};
use crate::{ERROR, INCONCLUSIVE, PASS, VIOLATION, conform};

/// Lets `events` follow the first commit, once with its mistake and once without.
#[track_caller]
fn twins(rule: Rule, phrases: &[&str], events: impl Fn(&mut Cluster, bool)) {
    let [wrong, right] = [true, false].map(|is_wrong| {
        let mut cluster = Cluster::with_one_commit();
        events(&mut cluster, is_wrong);
        cluster
    });
    right.is(Verdict::Pass, &[]);
    let summary = wrong.is(Verdict::Violation, phrases);
    assert!(summary.broken_rules().eq([rule]), "{summary}");
}

fn snapshot((index, term): Position) -> Json {
    json!({"type": "InstallSnapshot", "lastIncludedIndex": index, "lastIncludedTerm": term})
}

fn pick<T>(is_wrong: bool, wrong: T, right: T) -> T {
    if is_wrong { wrong } else { right }
}

#[test]
fn wrong_elections_are_refused() {
    let phrases = [
        "at n3.log:7: node 3 votes for node 2 in term 2",
        "n3.log:5: it has voted",
    ];
    twins(Rule::OneVote, &phrases, |cluster, is_wrong| {
        cluster.elect(1, 2, (1, 1), &[3]);
        cluster.elect(2, pick(is_wrong, 2, 3), (1, 1), &[3]);
    });
    let phrases = [
        "the log of node 3 ends at index 0",
        "n2.log:5: it has acknowledged",
    ];
    twins(Rule::UpToDate, &phrases, |cluster, is_wrong| {
        cluster.ask(3, 2, 2, (0, 0));
        let result = json!({"type": "RequestVoteResult", "voteGranted": is_wrong});
        cluster.send(2, 3, 2, result);
    });
    twins(
        Rule::UpToDate,
        &["has sent no RequestVote"],
        |cluster, is_wrong| {
            cluster.ask(2, 3, pick(is_wrong, 3, 2), (1, 1));
            cluster.send(
                3,
                2,
                2,
                json!({"type": "RequestVoteResult", "voteGranted": true}),
            );
        },
    );
    let phrases = ["has not received the votes of a majority of"];
    twins(Rule::MajorityOfVotes, &phrases, |cluster, is_wrong| {
        cluster.elect(2, 2, (1, 1), &[3]).ask(2, 3, 3, (1, 1));
        cluster.append((2, 3, pick(is_wrong, 3, 2)), (1, 1), &[], 0);
    });
}

#[test]
fn what_a_node_has_said_must_survive_a_restart() {
    let start = |term: u64, vote: Json, last: u64| {
        json!({"type": "Start", "currentTerm": term, "votedFor": vote,
            "lastLogIndex": last, "lastLogTerm": last})
    };
    for (wrong, phrase) in [
        (start(0, Json::Null, 1), "starts in term 0"),
        (start(1, Json::Null, 1), "without its vote"),
        (start(1, 3.into(), 1), "without its vote"),
        (
            start(1, 1.into(), 0),
            "starts with a log that ends at index 0",
        ),
    ] {
        twins(Rule::Persistence, &[phrase], |cluster, is_wrong| {
            cluster.write(2, pick(is_wrong, wrong.clone(), start(1, 1.into(), 1)));
        });
    }
    // The leader has counted itself, so it is bound too.
    for node in [1, 2] {
        twins(
            Rule::Persistence,
            &["asks for votes in term 2"],
            |cluster, is_wrong| {
                cluster.ask(node, 3, 2, pick(is_wrong, (0, 0), (1, 1)));
            },
        );
    }
}

#[test]
fn an_entry_may_be_dropped_only_for_a_leader_that_lacks_it() {
    twins(
        Rule::Persistence,
        &["index 2 of term 1"],
        |cluster, is_wrong| {
            // Node 1 never learns that node 3 has the entry, which a leader without it may replace.
            cluster.append((1, 3, 1), (0, 0), &[(1, "a"), (1, "b")], 1);
            cluster.acknowledge(3, 1, 1, 2);
            if !is_wrong {
                cluster
                    .elect(2, 2, (1, 1), &[1])
                    .append((2, 3, 2), (1, 1), &[(2, "c")], 0);
            }
            cluster.ask(3, 1, 3, (1, 1));
        },
    );
}

#[test]
fn wrong_replication_is_refused() {
    twins(
        Rule::LogMatching,
        &["sends \"b\" at index 1", "has \"a\""],
        |cluster, is_wrong| {
            cluster.elect(2, 2, (1, 1), &[3]);
            cluster.append((2, 3, 2), (0, 0), &[(1, pick(is_wrong, "b", "a"))], 0);
        },
    );
    twins(
        Rule::LogMatching,
        &["its log has term 1 there"],
        |cluster, is_wrong| {
            cluster.elect(2, 2, (1, 1), &[3]);
            cluster.append((2, 3, 2), pick(is_wrong, (0, 0), (1, 1)), &[(2, "b")], 0);
        },
    );
    twins(
        Rule::LogMatching,
        &["no earlier leader has sent"],
        |cluster, is_wrong| {
            cluster.ask(2, 3, 2, (pick(is_wrong, 2, 1), 1));
        },
    );
    twins(
        Rule::LogMatching,
        &["of the earlier term 1"],
        |cluster, is_wrong| {
            cluster
                .elect(2, 2, (1, 1), &[3])
                .append((2, 1, 2), (1, 1), &[(2, "b")], 0);
            cluster.append((1, 3, 1), (1, 1), &[(pick(is_wrong, 2, 1), "b")], 0);
        },
    );
    twins(
        Rule::Acknowledgement,
        &["acknowledges index 2"],
        |cluster, is_wrong| {
            cluster.append((1, 2, 1), (1, 1), &[(1, "b")], 0);
            cluster.append((1, 3, 1), (0, 0), &[(1, "a")], 0);
            cluster.acknowledge(3, 1, 1, pick(is_wrong, 2, 1));
        },
    );
}

#[test]
fn wrong_commits_are_refused() {
    let phrases = [
        "lacks results from a majority",
        "node 2 has acknowledged index 1",
    ];
    twins(Rule::Commitment, &phrases, |cluster, is_wrong| {
        cluster.replicate(1, 2, 1, (1, 1), &[(1, "b")], pick(is_wrong, 2, 1));
    });
    // Figure 8 of the paper.
    twins(
        Rule::Commitment,
        &["index 3, the first of its own term"],
        |cluster, is_wrong| {
            cluster
                .elect(1, 2, (2, 1), &[2])
                .replicate(1, 2, 2, (1, 1), &[(1, "b")], 1);
            if !is_wrong {
                cluster.replicate(1, 2, 2, (2, 1), &[(2, "")], 1);
            }
            cluster.apply(1, 2, "b");
        },
    );
    let phrases = ["it has that commit index from a later term"];
    twins(Rule::Commitment, &phrases, |cluster, is_wrong| {
        cluster
            .elect(2, 2, (1, 1), &[3])
            .replicate(2, 1, 2, (1, 1), &[(2, "b")], 0);
        cluster.append((2, 1, 2), (2, 2), &[], 2);
        cluster.append((1, 3, 1), (0, 0), &[(1, "a")], pick(is_wrong, 2, 1));
    });
    twins(
        Rule::Commitment,
        &["no message has told it"],
        |cluster, is_wrong| {
            let other = json!({"type": "Other", "commitIndex": pick(is_wrong, 0, 1)});
            cluster.send(1, 2, 1, other).apply(2, 1, "a");
        },
    );
}

#[test]
fn wrong_applies_are_refused() {
    let commit_more = |cluster: &mut Cluster, second: &str| {
        cluster.replicate(1, 2, 1, (1, 1), &[(1, second), (1, "c")], 1);
        cluster.append((1, 2, 1), (3, 1), &[], 3).apply(2, 1, "a");
    };
    let phrases = ["applies \"x\" at index 2", "the committed command is \"b\""];
    twins(Rule::StateMachineSafety, &phrases, |cluster, is_wrong| {
        commit_more(cluster, "b");
        cluster.apply(2, 2, pick(is_wrong, "x", "b"));
    });
    twins(
        Rule::ApplyInOrder,
        &["has skipped index 2"],
        |cluster, is_wrong| {
            commit_more(cluster, pick(is_wrong, "b", ""));
            cluster.apply(2, 3, "c");
        },
    );
    twins(
        Rule::ApplyInOrder,
        &["has skipped index 2"],
        |cluster, is_wrong| {
            commit_more(cluster, "b");
            let index = pick(is_wrong, 1, 2);
            let snapshot = snapshot((index, 1));
            cluster
                .send(1, 2, 1, snapshot)
                .write(2, json!({"type": "Start"}));
            cluster.apply(2, 3, "c");
        },
    );
    twins(
        Rule::ApplyInOrder,
        &["applies index 1 again"],
        |cluster, is_wrong| {
            if !is_wrong {
                cluster.write(1, json!({"type": "Start"}));
            }
            cluster.apply(1, 1, "a");
        },
    );
}

#[test]
fn two_disjoint_majorities_are_refused() {
    let split = |term: u64| {
        let mut cluster = Cluster::of(5);
        cluster.voters(1, &[1, 2, 3]).voters(5, &[3, 4, 5]);
        for (leader, follower, term, command) in [(1, 2, 1, "a"), (5, 4, term, "b")] {
            cluster.elect(leader, term, (0, 0), &[follower]);
            cluster.replicate(leader, follower, term, (0, 0), &[(term, command)], 0);
            cluster.apply(leader, 1, command);
        }
        cluster
    };
    split(1).is(Verdict::Violation, &["Election Safety"]);
    split(2).is(
        Verdict::Violation,
        &["leads term 2 without index 1 of term 1"],
    );
    let mut alone = Cluster::of(2);
    alone
        .voters(1, &[1])
        .apply(1, 1, "a")
        .voters(2, &[2])
        .apply(2, 1, "b");
    alone.is(Verdict::Violation, &["State Machine Safety"]);
}

#[test]
fn a_sole_voter_needs_no_messages_until_others_join() {
    let joined = |commit: u64| {
        let mut cluster = Cluster::of(2);
        cluster
            .voters(1, &[1])
            .apply(1, 1, "a")
            .apply(1, 2, "b")
            .voters(1, &[1, 2]);
        cluster
            .replicate(1, 2, 4, (0, 0), &[(2, "a"), (4, "b"), (4, "c")], 2)
            .apply(2, 1, "a");
        cluster.append((1, 2, 4), (3, 4), &[(4, "d")], commit);
        cluster
    };
    joined(3).is(Verdict::Pass, &["the choice of voters"]);
    joined(4).is(Verdict::Violation, &["lacks results"]);
}

#[test]
fn a_sole_voter_may_tell_late_how_far_it_has_committed() {
    let snapshot = snapshot((2, 2));
    let interludes: [&dyn Fn(&mut Cluster); 2] = [
        &|cluster| _ = cluster.append((1, 2, 1), (1, 1), &[], 1),
        &|cluster| {
            cluster.send(2, 3, 2, snapshot.clone());
            cluster.acknowledge(3, 2, 2, 2);
        },
    ];
    for interlude in interludes {
        let mut cluster = Cluster::with_one_commit();
        cluster.append((1, 2, 1), (1, 1), &[], 1).voters(2, &[2]);
        cluster.append((2, 3, 2), (1, 1), &[(2, "b"), (2, "c")], 1);
        cluster.voters(2, &[2, 3]);
        interlude(&mut cluster);
        cluster.append((2, 3, 2), (3, 2), &[], 3);
        cluster.is(Verdict::Pass, &[]);
    }
}

#[test]
fn a_sole_voter_may_lose_an_entry_that_it_has_sent() {
    let mut cluster = Cluster::with_one_commit();
    cluster.voters(1, &[1]);
    cluster.replicate(1, 2, 1, (1, 1), &[(1, "lost")], 1);
    cluster.write(1, json!({"type": "Start"})).apply(1, 2, "b");
    cluster.append((1, 2, 2), (1, 1), &[(2, "b")], 2);
    cluster.is(Verdict::Pass, &[]);
}

#[test]
fn a_cluster_may_begin_with_entries_and_at_any_index() {
    for first in [(1, 0), (3, 1), (1 << 60, 5)] {
        let mut cluster = Cluster::of(3);
        cluster
            .elect(1, 6, first, &[2])
            .replicate(1, 2, 6, first, &[(6, "a")], first.0);
        cluster.apply(1, first.0 + 1, "a").is(Verdict::Pass, &[]);
    }
}

#[test]
fn a_pass_counts_only_the_runs_that_compare_a_command() {
    let mut idle = Cluster::of(3);
    idle.elect(1, 1, (0, 0), &[2])
        .replicate(1, 2, 1, (0, 0), &[(1, "a")], 0);
    idle.is(Verdict::Inconclusive, &["log an `Apply` line"]);
    Cluster::of(1)
        .apply(1, 1, "a")
        .is(Verdict::Inconclusive, &[]);
    let run = |cluster: &Cluster| format!("{{\"type\": \"NewRun\"}}\n{}", cluster.text());
    let log = run(&idle).repeat(99) + &run(&Cluster::with_one_commit());
    conform(&["raft", "-"], log).is(PASS, &["allows 1 run,", "Not counted: 99 further runs"]);
    conform(&["raft", "-"], "").is(INCONCLUSIVE, &["no lines"]);
}

#[test]
fn no_missing_file_and_no_missing_stretch_of_messages_is_refused() {
    let whole = busy();
    whole.is(Verdict::Pass, &["12 applied commands"]);
    for (&node, lines) in &whole.0 {
        for start in 0..lines.len() {
            for end in start + 1..=lines.len() {
                let lost = &lines[start..end];
                let has = |text: &str| lost.iter().any(|line| line.contains(text));
                // Without `seq`, only a message that is missing at its sender shows a gap.
                if has("Apply") && !has(&format!("\"from\":{node}")) {
                    continue;
                }
                let mut damaged = whole.clone();
                damaged.0.get_mut(&node).unwrap().drain(start..end);
                let summary = damaged.judge();
                let case = format!("n{node}.log without {start}..{end}: {summary}");
                assert_ne!(summary.verdict(), Verdict::Violation, "{case}");
            }
        }
    }
    let mut without_leader = whole;
    without_leader.0.remove(&1);
    let phrases = ["is not judged by the rule", "no file has a line of node 1"];
    without_leader.is(Verdict::Inconclusive, &phrases);
}

#[test]
fn a_missing_file_does_not_hide_a_contradiction() {
    let mut cluster = Cluster::with_one_commit();
    cluster.elect(1, 2, (1, 1), &[3]).elect(2, 2, (1, 1), &[3]);
    cluster.0.remove(&3);
    cluster.is(Verdict::Violation, &["node 3 votes for"]);
}

#[test]
fn a_late_vote_of_a_missing_node_is_not_taken_to_follow_its_acknowledgement() {
    let mut cluster = Cluster::of(3);
    cluster.elect(1, 1, (0, 0), &[2]);
    cluster.replicate(1, 3, 1, (0, 0), &[(1, "a")], 0);
    cluster.elect(1, 1, (0, 0), &[3]).apply(1, 1, "a");
    cluster.0.remove(&3);
    cluster.is(Verdict::Inconclusive, &["no file has a line of node 3"]);
}

#[test]
fn two_late_votes_of_a_missing_node_are_refused() {
    let mut cluster = Cluster::of(5);
    cluster.elect(1, 1, (0, 0), &[2, 4]);
    cluster.replicate(1, 3, 1, (0, 0), &[(1, "a")], 0);
    cluster.elect(1, 1, (0, 0), &[3]).elect(5, 1, (0, 0), &[3]);
    cluster.0.remove(&3);
    cluster.is(Verdict::Violation, &["votes for node 5 in term 1"]);
}

#[test]
fn a_name_for_no_vote_is_no_voter() {
    let mut cluster = Cluster::of(3);
    cluster.write(
        3,
        json!({"type": "Start", "currentTerm": 0, "votedFor": -1}),
    );
    cluster.elect(1, 1, (0, 0), &[2]);
    cluster.replicate(1, 2, 1, (0, 0), &[(1, "a")], 0);
    cluster.apply(1, 1, "a");
    cluster.is(Verdict::Pass, &["voters are taken to be 1, 2 and 3"]);
}

#[test]
fn the_lost_line_of_a_received_snapshot_is_no_skipped_command() {
    let mut cluster = Cluster::with_one_commit();
    cluster.replicate(1, 2, 1, (1, 1), &[(1, "b")], 1);
    cluster.send(1, 3, 1, snapshot((1, 1)));
    cluster.replicate(1, 3, 1, (1, 1), &[(1, "b")], 2);
    cluster.apply(3, 2, "b");
    cluster.is(Verdict::Pass, &[]);
    let lines = cluster.0.get_mut(&3).unwrap();
    lines.retain(|line| !line.contains("InstallSnapshot"));
    cluster.is(Verdict::Inconclusive, &["had received the message"]);
}

#[test]
fn a_leader_whose_log_has_a_gap_need_not_have_counted_itself() {
    let mut cluster = Cluster::with_one_commit();
    let empty = json!({"type": "Start", "lastLogIndex": 0, "lastLogTerm": 0});
    cluster.replicate(1, 3, 1, (0, 0), &[(1, "a")], 0);
    cluster.write(1, empty);
    cluster.is(Verdict::Violation, &["starts with a log"]);
    let lines = cluster.0.get_mut(&1).unwrap();
    lines.retain(|line| !line.contains("\"to\":3"));
    cluster.is(Verdict::Pass, &[]);
}

#[test]
fn seq_tells_a_lost_line_from_a_lost_message() {
    let lose_result = |cluster: &mut Cluster| {
        let lines = cluster.0.get_mut(&1).unwrap();
        lines.retain(|line| !line.contains("matchIndex"));
    };
    let mut lost_message = Cluster::with_one_commit();
    lose_result(&mut lost_message);
    lost_message.is(
        Verdict::Inconclusive,
        &["had received the message of n2.log:5"],
    );
    lost_message.number();
    lost_message.is(Verdict::Violation, &["lacks results"]);
    let mut lost_line = Cluster::with_one_commit();
    lost_line.number();
    lose_result(&mut lost_line);
    lost_line.is(Verdict::Inconclusive, &["the `seq` of node 1 jumps"]);
}

#[test]
fn a_torn_line_is_skipped_with_a_note() {
    let torn = r#"{"node": 2, "type": "AppendEntries", "entries": [{"term": 1}, {"ter"#;
    for separator in [None, Some(""), Some("\n")] {
        let mut cluster = Cluster::with_one_commit();
        let start = r#"{"node": 2, "type": "Start"}"#;
        let rest = separator.map(|separator| format!("{separator}{start}"));
        let lines = cluster.0.get_mut(&2).unwrap();
        lines.push(format!("{torn}{}", rest.unwrap_or_default()));
        let summary = cluster.is(Verdict::Pass, &["Skipped as torn or damaged: n2.log:6"]);
        assert!(!summary.to_string().contains("gaps"), "{summary}");
    }
    let steps = include_str!("../logs/paxos-fixed.jsonl").to_owned() + r#"{"node": "a", "sta"#;
    conform(&["paxos", "-"], steps).is(PASS, &["Skipped as torn"]);
}

#[test]
fn an_endless_line_is_an_error() {
    let endless = BufReader::new(b"{\"node\": \"".chain(repeat(b'a')));
    let error = messages::judge(vec![Log::new("n1.log", endless)]).unwrap_err();
    assert!(
        error
            .to_string()
            .starts_with("n1.log:1: the line is longer")
    );
}

#[test]
fn each_mistake_in_a_line_says_what_to_do() {
    let header = r#""node": 1, "from": 1, "to": 2, "term": 1"#;
    for (fields, phrase) in [
        (r#""type": "MsgApp""#, "expected one of `RequestVote`"),
        (r#""type": "RequestVote""#, "missing field `lastLogIndex`"),
        (
            r#""type": "AppendEntriesResult", "success": true"#,
            "plus the number of its entries",
        ),
        (
            r#""type": "AppendEntries", "leaderCommit": -1"#,
            "-1 is no term or index",
        ),
        (
            r#""type": "AppendEntries", "leaderCommit": 0, "entries": [{}]"#,
            "`prevLogIndex`",
        ),
        (
            r#""type": "Apply", "index": 0, "command": 1"#,
            "indexes begin at 1",
        ),
        (
            r#""type": "Start", "lastLogIndex": 1"#,
            "with `lastLogTerm`",
        ),
    ] {
        conform(&["raft", "-"], format!("{{{header}, {fields}}}\n"))
            .is(ERROR, &["stdin:1", phrase]);
    }
    let stranger = r#"{"node": "a", "type": "Other", "from": 1, "to": 2, "term": 1}"#;
    conform(&["raft", "-"], stranger).is(ERROR, &["Give each node one name"]);
    conform(&["raft", "-"], "starting\nup\n").is(ERROR, &["no line of stdin is JSON"]);
    conform(&["raft", "-", "--steps", "3"], stranger).is(ERROR, &["takes no options"]);
    conform(&["--schema", "messages"], "").is(PASS, &["lastIncludedIndex"]);
}

#[test]
fn the_example_of_the_reference_and_the_recorded_cluster_get_their_verdicts() {
    let page = include_str!("../../../../book/reference/conform-messages.md");
    let example = page.split("```").nth(1).unwrap().trim_start_matches("json");
    conform(&["raft", "-"], example).is(INCONCLUSIVE, &["no file has a line of node b"]);
    let folder = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../../examples/conform/hashicorp/recorded"
    );
    let [n1, n2, n3] = [1, 2, 3].map(|node| format!("{folder}/n{node}.log"));
    conform(&["raft", &n1, &n2, &n3], "").is(VIOLATION, &["n3.log:284", "from a later term"]);
}

/// Whatever numbers the lines have, the replay must reach a verdict.
#[test]
fn no_changed_number_and_no_moved_line_makes_it_panic() {
    let mut whole = busy();
    whole.voters(3, &[3]).apply(3, 5, "5").voters(2, &[]);
    let mut rng = fastrand::Rng::with_seed(1);
    for _ in 0..1_000 {
        let mut cluster = whole.clone();
        for _ in 0..rng.usize(1..6) {
            let lines = cluster.0.get_mut(&rng.u64(1..=3)).unwrap();
            let mut line: Json = lines.remove(rng.usize(..lines.len())).parse().unwrap();
            for (name, value) in line.as_object_mut().unwrap() {
                let is_node = ["node", "from", "to"].contains(&name.as_str());
                if value.is_number() && !is_node && rng.u8(..3) == 0 {
                    *value = rng.choice([1, 1, 2, 3, 4, 5, i64::MAX]).into();
                }
            }
            lines.insert(rng.usize(..=lines.len()), line.to_string());
        }
        let text = cluster.text();
        let summary = messages::judge(vec![Log::new("all", text.as_bytes())]).unwrap();
        assert!(!summary.to_string().is_empty());
    }
}
