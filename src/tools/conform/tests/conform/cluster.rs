//! Writes the logs of a cluster's messages by hand.

use std::collections::BTreeMap;

use quorate_conform::messages::{self, Summary};
use quorate_conform::{Log, Verdict};
use serde_json::{Value as Json, json};

/// The files of a cluster whose nodes are numbered from 1. No message is lost.
#[derive(Clone)]
pub(crate) struct Cluster(pub(crate) BTreeMap<u64, Vec<String>>);

/// An index and a term.
pub(crate) type Position = (u64, u64);

impl Cluster {
    pub(crate) fn of(count: u64) -> Self {
        let mut cluster = Self(BTreeMap::new());
        for node in 1..=count {
            cluster.write(node, json!({"type": "Start"}));
        }
        cluster
    }

    /// Node 1 leads term 1, and has committed "a" at index 1 with node 2. Node 3 has no entry.
    pub(crate) fn with_one_commit() -> Self {
        let mut cluster = Self::of(3);
        cluster.elect(1, 1, (0, 0), &[2, 3]);
        cluster.replicate(1, 2, 1, (0, 0), &[(1, "a")], 0);
        cluster.apply(1, 1, "a");
        cluster
    }

    pub(crate) fn write(&mut self, node: u64, mut line: Json) -> &mut Self {
        line["node"] = node.into();
        self.0.entry(node).or_default().push(line.to_string());
        self
    }

    pub(crate) fn send(&mut self, from: u64, to: u64, term: u64, mut message: Json) -> &mut Self {
        message["from"] = from.into();
        message["to"] = to.into();
        message["term"] = term.into();
        self.write(from, message.clone()).write(to, message)
    }

    pub(crate) fn ask(&mut self, from: u64, to: u64, term: u64, last: Position) -> &mut Self {
        let request = json!({"type": "RequestVote", "lastLogIndex": last.0, "lastLogTerm": last.1});
        self.send(from, to, term, request)
    }

    pub(crate) fn elect(
        &mut self,
        node: u64,
        term: u64,
        last: Position,
        voters: &[u64],
    ) -> &mut Self {
        for &voter in voters {
            let vote = json!({"type": "RequestVoteResult", "voteGranted": true});
            self.ask(node, voter, term, last)
                .send(voter, node, term, vote);
        }
        self
    }

    pub(crate) fn append(
        &mut self,
        (from, to, term): (u64, u64, u64),
        previous: Position,
        entries: &[(u64, &str)],
        commit: u64,
    ) -> &mut Self {
        let entry = |&(term, command): &(u64, &str)| {
            let command = Some(command).filter(|text| !text.is_empty());
            json!({"term": term, "command": command})
        };
        let request = json!({
            "type": "AppendEntries",
            "prevLogIndex": previous.0,
            "prevLogTerm": previous.1,
            "entries": entries.iter().map(entry).collect::<Json>(),
            "leaderCommit": commit,
        });
        self.send(from, to, term, request)
    }

    pub(crate) fn acknowledge(&mut self, from: u64, to: u64, term: u64, index: u64) -> &mut Self {
        let result = json!({"type": "AppendEntriesResult", "success": true, "matchIndex": index});
        self.send(from, to, term, result)
    }

    /// An empty command stands for null.
    pub(crate) fn replicate(
        &mut self,
        from: u64,
        to: u64,
        term: u64,
        previous: Position,
        entries: &[(u64, &str)],
        commit: u64,
    ) -> &mut Self {
        self.append((from, to, term), previous, entries, commit)
            .acknowledge(to, from, term, previous.0 + entries.len() as u64)
    }

    pub(crate) fn apply(&mut self, node: u64, index: u64, command: &str) -> &mut Self {
        self.write(
            node,
            json!({"type": "Apply", "index": index, "command": command}),
        )
    }

    pub(crate) fn voters(&mut self, node: u64, voters: &[u64]) -> &mut Self {
        self.write(node, json!({"type": "Voters", "voters": voters}))
    }

    /// Gives each line a `seq`.
    pub(crate) fn number(&mut self) -> &mut Self {
        for (seq, line) in self.0.values_mut().flat_map(|lines| (1..).zip(lines)) {
            *line = line.replacen('{', &format!("{{\"seq\":{seq},"), 1);
        }
        self
    }

    pub(crate) fn lines(&mut self, node: u64) -> &mut Vec<String> {
        self.0.get_mut(&node).unwrap()
    }

    pub(crate) fn text(&self) -> String {
        self.0
            .values()
            .flatten()
            .map(|line| format!("{line}\n"))
            .collect()
    }

    /// Judges the files in both orders, which must not matter.
    pub(crate) fn judge(&self) -> Summary {
        let texts: Vec<(String, String)> = self
            .0
            .iter()
            .map(|(node, lines)| (format!("n{node}.log"), lines.join("\n")))
            .collect();
        let logs = || {
            texts
                .iter()
                .map(|(name, text)| Log::new(name, text.as_bytes()))
        };
        let summary = messages::judge(logs().collect()).unwrap();
        let reversed = messages::judge(logs().rev().collect()).unwrap();
        assert_eq!(summary.verdict(), reversed.verdict(), "{summary}{reversed}");
        summary
    }

    #[track_caller]
    pub(crate) fn is(&self, verdict: Verdict, phrases: &[&str]) -> Summary {
        let summary = self.judge();
        assert_eq!(summary.verdict(), verdict, "{summary}");
        let text = summary.to_string();
        let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
        for phrase in phrases {
            assert!(text.contains(phrase), "expected `{phrase}` in: {summary}");
        }
        summary
    }
}

/// Two terms with two commits each, which all three nodes apply.
pub(crate) fn busy() -> Cluster {
    let mut cluster = Cluster::of(3);
    let mut last = (0, 0);
    for (leader, term) in [(1, 1), (2, 2)] {
        let followers = [3 - leader, 3];
        cluster.elect(leader, term, last, &followers);
        for index in last.0 + 1..=last.0 + 2 {
            let command = index.to_string();
            for follower in followers {
                cluster.replicate(leader, follower, term, last, &[(term, &command)], last.0);
            }
            last = (index, term);
            cluster.apply(leader, index, &command);
            for follower in followers {
                cluster.append((leader, follower, term), last, &[], index);
                cluster.apply(follower, index, &command);
            }
        }
    }
    cluster
}
