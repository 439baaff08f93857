//! Scripts: the counterexamples of known Raft bugs, as steps that can be played to any
//! implementation.

use serde::{Deserialize, Serialize};

use crate::interface::{Config, Feature, Id, Input, Kind};

/// The script of one bug. In `scripts.jsonl` it is one line, followed by one line for each step.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Script {
    /// The name of the bug.
    pub bug: String,
    /// The bug in a sentence.
    pub summary: String,
    /// The bug's critical situation in words: the moment at which an implementation that has the
    /// bug would go wrong. A run must reach it to get the verdict *immune*. `None` if the
    /// counterexample is caused by bad settings, and not by a bug in the code.
    pub expect: Option<String>,
    /// The features without which the bug cannot exist.
    pub needs: Vec<Feature>,
    /// The settings of the cluster. Features that an implementation lacks are left out when the
    /// script is played.
    pub config: Config,
    /// The steps, which refer to each other by number, counted from 1.
    #[serde(skip)]
    pub steps: Vec<Step>,
}

/// A step of a script. A step that does not apply, such as the delivery of a vote that was refused,
/// is skipped.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(tag = "do", rename_all = "snake_case")]
#[allow(missing_docs, reason = "each variant explains its fields")]
pub enum Step {
    /// Fire a timer of a node, call it, or restart it.
    Give {
        node: Id,
        #[serde(flatten)]
        input: Input<()>,
    },
    /// Deliver a message of this `kind` from `from` to `to`: the one that step number `sent_in`
    /// caused, or else the latest one. If `entry_of` is given, the two nodes then keep exchanging
    /// messages until the receiver has the log entry that step number `entry_of` created.
    Deliver {
        from: Id,
        to: Id,
        kind: Kind,
        sent_in: usize,
        #[serde(skip_serializing_if = "Option::is_none")]
        entry_of: Option<usize>,
    },
    /// Stop a node until it boots.
    Crash { node: Id },
    /// Complete the removal of a node, and start it with an empty disk.
    ReplaceDisk { node: Id },
    /// Let all clocks tick.
    Wait { ticks: usize },
    /// Let the leaders among these nodes send heartbeats, and deliver all messages among them.
    Settle { nodes: Vec<Id> },
    /// Lose the messages in flight, and run without further faults, while the nodes in `down` stay
    /// down. Expect a new write to be applied by all members that run.
    Recover { down: Vec<Id> },
}

/// The scripts of all bugs.
pub fn scripts() -> Vec<Script> {
    let mut scripts: Vec<Script> = Vec::new();
    for line in include_str!("scripts.jsonl").lines() {
        match (serde_json::from_str(line), scripts.last_mut()) {
            (Ok(step), Some(script)) => script.steps.push(step),
            _ => scripts.push(serde_json::from_str(line).expect("a step or a script")),
        }
    }
    scripts
}
