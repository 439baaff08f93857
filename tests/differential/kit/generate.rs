//! The translation of the checker's counterexamples into the scripts of the kit.

use std::collections::BTreeMap;

use quorate_checker::check::{Check, Expected};
use quorate_checker::replay::{Instruction, Line, LocalInput};
use quorate_machine::NodeId;
use quorate_protocols::consensus::raft::{
    Call, Durable, Elections, Leadership, MemberChange, Message, Operation, Raft, Reads, RequestId,
    Snapshots,
};
use quorate_raft_kit::{
    Config, ELECTION_TICKS, Feature, Id, Input, Kind, Script, Step, Timer, situation,
};
use serde::de::DeserializeOwned;

use crate::ours::{described, ids};

/// The ticks by which an answer is late, where a trace has a slow clock: just within a lease.
const DELAY: usize = 6;

fn decode<T: DeserializeOwned>(bytes: &[u8]) -> T {
    postcard::from_bytes(bytes).expect("the checker encoded it")
}

/// A message of a trace, as the checker encoded it.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct SentMessage {
    from: Id,
    to: Id,
    bytes: Vec<u8>,
}

#[derive(Default)]
struct Translation {
    bug: String,
    steps: Vec<Step>,
    needs: Vec<Feature>,
    /// The step that first sent each message.
    sent: BTreeMap<SentMessage, usize>,
    /// The step that created the entry of each term and index.
    entries: BTreeMap<(u64, u64), usize>,
    writes: BTreeMap<(RequestId, Operation), u64>,
    ticks: BTreeMap<Id, usize>,
    delay: usize,
}

pub(crate) fn script(check: &Check) -> Script {
    let bug = check.name();
    let member = quorate_models::raft::member(&check.world());
    let mut raft = member.machine().clone();
    let mut translation = Translation {
        needs: needs(&bug, &raft),
        bug: bug.clone(),
        ..Translation::default()
    };
    if situation(&bug).is_some() {
        let trace = check.script().unwrap().expect("a seeded bug has a trace");
        // The kit boots the nodes by itself.
        trace.lines[check.world().len()..]
            .iter()
            .for_each(|line| translation.line(line));
        translation.finish(check.expected);
    }
    if bug == "no-consistency-check" {
        // The logs of two members never conflict.
        raft.members.insert(NodeId(2));
    }
    let Translation {
        steps, mut needs, ..
    } = translation;
    let mut features = needs.clone();
    features.extend((raft.elections == Elections::PreVote).then_some(Feature::PreVote));
    features.extend((raft.leadership == Leadership::CheckQuorum).then_some(Feature::CheckQuorum));
    for list in [&mut needs, &mut features] {
        list.sort_by_key(|it| *it as u8);
        list.dedup();
    }
    let config = Config {
        nodes: raft.members.len() + raft.spares.len(),
        voters: ids(raft.members),
        features,
    };
    Script {
        expect: situation(&bug).map(Into::into),
        summary: check.summary(),
        bug,
        needs,
        config,
        steps,
    }
}

/// The features that a bug needs, besides those of its calls.
fn needs(bug: &str, raft: &Raft) -> Vec<Feature> {
    let expires = raft.clients_max == 1;
    let features = [
        (Feature::PreVote, bug.contains("pre-vote")),
        (Feature::CheckQuorum, bug == "step-down-clears-vote"),
        (Feature::Reads, raft.reads == Reads::ReadIndex),
        (Feature::Leases, matches!(raft.reads, Reads::Lease { .. })),
        (Feature::Snapshots, raft.snapshots != Snapshots::Never),
        (Feature::SnapshotChunks, bug == "mixes-snapshots"),
        (
            Feature::Sessions,
            expires || bug.contains("session") || bug == "id-conflict-ignored",
        ),
        (Feature::SessionExpiry, expires),
    ];
    features
        .into_iter()
        .filter_map(|(it, is_needed)| is_needed.then_some(it))
        .collect()
}

impl Translation {
    fn give(&mut self, node: Id, input: Input<()>) {
        self.steps.push(Step::Give { node, input });
    }

    fn line(&mut self, line: &Line) {
        if let ("lease-from-answer", Some(4)) | ("lease-from-stale-reply", Some(1)) =
            (&*self.bug, line.step)
        {
            self.delay = DELAY;
            self.steps.push(Step::Wait { ticks: DELAY });
        }
        let replaces_disk = self.bug == "answer-from-before-removal";
        let node = match line.instruction {
            Instruction::Kill(node) if replaces_disk => {
                return self.steps.push(Step::ReplaceDisk { node });
            }
            Instruction::Kill(node) => return self.steps.push(Step::Crash { node }),
            Instruction::Boot { node, .. } => return self.give(node, Input::Boot),
            Instruction::Input { node, ref input } => {
                if let LocalInput::Call(call) = input {
                    let input = self.call(decode(call));
                    self.give(node, input);
                } else {
                    self.timer(node, line.sentence.rsplit(' ').next().expect("a timer"));
                }
                node
            }
            Instruction::Deliver {
                from,
                to,
                ref message,
            } => {
                self.deliver(from, to, message, line);
                to
            }
            Instruction::Nothing => unreachable!("no world of Raft has partitions"),
        };
        let (outcome, sent) = line.expected.as_ref().expect("the node runs");
        for (to, message) in sent {
            let message = SentMessage {
                from: node,
                to: *to,
                bytes: message.clone(),
            };
            self.sent.entry(message).or_insert(self.steps.len());
        }
        // An encoded state begins with its durable part.
        let last = decode::<Durable>(&outcome.state).log.last();
        self.entries
            .entry((last.term.0, last.index.0))
            .or_insert(self.steps.len());
    }

    fn deliver(&mut self, from: Id, to: Id, bytes: &[u8], line: &Line) {
        let message = described(NodeId(0), decode(bytes));
        let mut answers = line.expected.iter().flat_map(|(_, sent)| sent);
        let mut entry_of = None;
        if let Message::AppendEntries {
            previous, entries, ..
        } = &message.body
            && let Some(last) = entries.last()
            && answers.any(|(_, it)| matches!(decode::<Message>(it), Message::Appended { .. }))
        {
            entry_of = Some(self.entries[&(last.term.0, previous.index.0 + entries.len() as u64)]);
        }
        let kind = message.kind;
        let bytes = bytes.to_vec();
        let sent_in = self.sent[&SentMessage { from, to, bytes }];
        self.steps.push(Step::Deliver {
            from,
            to,
            kind,
            sent_in,
            entry_of,
        });
    }

    fn timer(&mut self, node: Id, name: &str) {
        // In the model, each node's clock has its own pace, and an election timeout is three ticks.
        // The clocks of the kit all tick together.
        if name == "Tick" {
            let count = self.ticks.entry(node).or_default();
            *count += 1;
            if count.is_multiple_of(3) && !matches!(self.steps.last(), Some(Step::Wait { .. })) {
                self.steps.push(Step::Wait {
                    ticks: ELECTION_TICKS - self.delay,
                });
            }
            return;
        }
        let timer = serde_json::from_value(name.to_lowercase().into()).expect("a timer of the kit");
        if timer == Timer::Transfer && self.needs.contains(&Feature::Leases) {
            self.steps.push(Step::Wait {
                ticks: ELECTION_TICKS,
            });
        }
        self.give(node, Input::Timeout { timer });
    }

    fn call(&mut self, call: Call) -> Input<()> {
        let (feature, input) = match call {
            Call::Command {
                request_id,
                operation,
                ..
            } => {
                let next = 1 << self.writes.len();
                let add = *self.writes.entry((request_id, operation)).or_insert(next);
                let request = self
                    .needs
                    .contains(&Feature::Sessions)
                    .then_some((request_id.client, request_id.serial));
                return Input::Write { add, request };
            }
            Call::Read { call_id, .. } => return Input::Read { id: call_id },
            Call::Transfer { to, .. } => (Feature::Transfer, Input::Transfer { to: to.0 as Id }),
            Call::Members { change, .. } => match change {
                MemberChange::AddLearner(id) => {
                    (Feature::Learners, Input::AddLearner { member: id.0 as Id })
                }
                MemberChange::Remove(id) => {
                    (Feature::Membership, Input::Remove { member: id.0 as Id })
                }
                MemberChange::Replace(new) => {
                    (Feature::JointConsensus, Input::Replace { voters: ids(new) })
                }
                MemberChange::Promote(_) => unreachable!("the kit has no input for a promotion"),
            },
        };
        self.needs.push(feature);
        input
    }

    /// Adds the steps that show from outside what the checker sees inside a node, or in a recovery.
    fn finish(&mut self, expected: Expected) {
        if self.needs.contains(&Feature::Leases) {
            let Some(&Step::Deliver {
                from,
                to,
                kind: Kind::Vote,
                ..
            }) = self.steps.last()
            else {
                unreachable!("these traces end with the election of a rival of node 0");
            };
            self.give(
                to,
                Input::Write {
                    add: 1,
                    request: None,
                },
            );
            self.steps.push(Step::Settle {
                nodes: vec![from, to],
            });
            self.give(0, Input::Read { id: 8 });
        }
        let mut down = Vec::new();
        match self.bug.as_str() {
            "snapshot-omits-expiry" => {
                let is_write = |it: &&Step| {
                    matches!(
                        it,
                        Step::Give {
                            input: Input::Write { .. },
                            ..
                        }
                    )
                };
                let retry = self.steps.iter().find(is_write).expect("a write").clone();
                let Some(&Step::Deliver { from, to, .. }) = self.steps.last() else {
                    unreachable!("the trace ends with the last chunk of the snapshot");
                };
                let settle = Step::Settle {
                    nodes: vec![from, to],
                };
                self.steps.extend([settle.clone(), retry, settle]);
            }
            "vote-outlives-its-term" => {
                self.give(
                    0,
                    Input::Timeout {
                        timer: Timer::Election,
                    },
                );
                down.push(2);
            }
            "learner-hides-its-term" => down.push(0),
            "transfer-never-times-out" => down.push(2),
            "removed-of-four-never-campaigns" => down.push(3),
            _ => {}
        }
        let liveness = [
            "a leader commits",
            "a transfer ends",
            "logs converge on every fair run",
        ];
        if matches!(expected, Expected::Violates { property, .. } if liveness.contains(&property)) {
            self.steps.push(Step::Recover { down });
        }
    }
}
