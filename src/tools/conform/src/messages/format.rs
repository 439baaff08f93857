//! One line of a log of messages. The doc comments become the descriptions of the JSON Schema.

use schemars::JsonSchema;
use serde::{Deserialize, Deserializer};
use serde_json::Value as Json;

use crate::json::Json as Exact;
use crate::pieces::Format;
use crate::spelling::{explained, field, recognise, respell};

pub(super) const FORMAT: Format = Format {
    is_record: |json| {
        field(json, "type").is_some_and(|kind| {
            field(json, "node").is_some()
                || matches!(kind, Exact::String(name) if recognise(name, &["NewRun"]).is_some())
        })
    },
    fields: &[
        "node",
        "type",
        "from",
        "to",
        "term",
        "seq",
        "command",
        "index",
        "entries",
        "success",
        "prevLogIndex",
        "prevLogTerm",
        "leaderCommit",
        "matchIndex",
        "lastLogIndex",
        "lastLogTerm",
        "voteGranted",
        "lastIncludedIndex",
        "lastIncludedTerm",
        "commitIndex",
        "currentTerm",
        "votedFor",
        "voters",
        "oldVoters",
        "note",
    ],
    // A program's other output often has the words "start" and "other".
    types: TYPES.split_at(7).0,
};

const TYPES: &[&str] = &[
    "AppendEntries",
    "AppendEntriesResult",
    "Apply",
    "RequestVote",
    "RequestVoteResult",
    "InstallSnapshot",
    "InstallSnapshotResult",
    "Other",
    "Start",
    "Voters",
    "NewRun",
];

/// A line that one node of a Raft cluster has logged. A message is logged at both ends: before it
/// is sent, and before it is handled. A field or a type may also be in another letter case, or in
/// snake case. Other fields are ignored.
#[derive(Deserialize, JsonSchema)]
pub(super) struct Line {
    /// The node that writes the line. Only `NewRun` has none.
    pub(super) node: Option<Name>,
    /// The number of the line among those of its node. It grows by 1, and begins anew at a Start.
    pub(super) seq: Option<Number>,
    #[serde(flatten)]
    pub(super) content: Content,
}

impl Line {
    pub(super) fn read(mut json: Exact<'_>) -> Result<Self, String> {
        // A heartbeat may leave out `entries`, so entries under another name would be taken for one.
        let is_entry = |entry: &Exact<'_>| field(entry, "term").is_some();
        let has_entries =
            |value: &Exact<'_>| matches!(value, Exact::Array(all) if all.iter().any(is_entry));
        if json.values().any(has_entries)
            && field(&json, "entries").is_none()
            && field(&json, "prevLogIndex").is_some()
        {
            return Err("the entries have another name: call their field `entries`".to_owned());
        }
        respell(&mut json, FORMAT.fields, convert);
        Self::deserialize(&json).map_err(explained)
    }
}

/// Brings the value of a field into the form that serde reads.
fn convert(name: &str, value: &mut Exact<'_>) {
    match (name.as_bytes(), &mut *value) {
        (b"", _) => *value = Exact::Null,
        (b"command", _) => *value = Exact::String(value.to_string().into()),
        (b"type", Exact::String(written)) => {
            if let Some(at) = recognise(written, TYPES) {
                *written = TYPES[at].into();
            }
        }
        (b"entries", Exact::Array(entries)) => {
            for entry in entries {
                // An entry may also be a list of its term and its command.
                if let Exact::Array(cells) = entry {
                    _ = cells.get_mut(1).map(|cell| convert("command", cell));
                }
                respell(entry, &["term", "command"], convert);
            }
        }
        // A name may have more than 64 bits.
        (b"node" | b"from" | b"to" | b"votedFor", Exact::Number(digits)) => {
            *value = Exact::String(std::mem::take(digits));
        }
        (b"voters" | b"oldVoters", Exact::Array(names)) => {
            names.iter_mut().for_each(|one| convert("node", one));
        }
        _ => {}
    }
}

#[derive(Deserialize, JsonSchema)]
#[serde(tag = "type", rename_all_fields = "camelCase")]
pub(super) enum Content {
    /// A candidate asks for a vote. A pre-vote is no such message.
    RequestVote {
        #[serde(flatten)]
        header: Header,
        last_log_index: Number,
        last_log_term: Number,
    },
    /// The answer to `RequestVote`.
    RequestVoteResult {
        #[serde(flatten)]
        header: Header,
        vote_granted: bool,
    },
    /// A leader sends entries. A heartbeat that names no entry has only leaderCommit.
    AppendEntries {
        #[serde(flatten)]
        header: Header,
        prev_log_index: Option<Number>,
        prev_log_term: Option<Number>,
        entries: Option<Vec<Entry>>,
        leader_commit: Number,
    },
    /// The answer to `AppendEntries`.
    AppendEntriesResult {
        #[serde(flatten)]
        header: Header,
        success: bool,
        /// The index up to which the leader may take the logs to match, or 0. A success needs it.
        /// In a rejection it is judged only if the leader counts it.
        match_index: Option<Number>,
    },
    /// A leader sends a snapshot, or a part of one.
    InstallSnapshot {
        #[serde(flatten)]
        header: Header,
        last_included_index: Number,
        last_included_term: Number,
    },
    /// The answer to `InstallSnapshot`.
    InstallSnapshotResult {
        #[serde(flatten)]
        header: Header,
        /// The index up to which the leader may take the logs to match, or 0.
        match_index: Number,
    },
    /// Another message that carries a commitIndex.
    Other {
        #[serde(flatten)]
        header: Header,
    },
    /// The node's state machine is about to apply an entry.
    Apply {
        index: Number,
        /// The entry's command, as in `AppendEntries`.
        #[schemars(with = "Json")]
        command: String,
    },
    /// The node's process starts. The fields tell what it has found on its disk.
    Start {
        current_term: Option<Number>,
        /// The candidate that has its vote in currentTerm, or null.
        #[serde(default, deserialize_with = "present")]
        #[expect(
            clippy::option_option,
            reason = "absent is unknown, and null is no vote"
        )]
        voted_for: Option<Option<Name>>,
        last_log_index: Option<Number>,
        last_log_term: Option<Number>,
    },
    /// A configuration takes effect at the node.
    Voters {
        voters: Vec<Name>,
        /// The other half of a joint configuration.
        old_voters: Option<Vec<Name>>,
    },
    /// Another run of the whole cluster begins, in a file that has the lines of all nodes.
    NewRun {
        /// A text for people, such as the seed.
        note: Option<String>,
    },
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct Header {
    pub(super) from: Name,
    pub(super) to: Name,
    /// The sender's term.
    pub(super) term: Number,
    /// An index that the sender knows to be committed, if the message carries one.
    pub(super) commit_index: Option<Number>,
}

/// An entry of the log. A field that is left out is not judged.
#[derive(Deserialize, JsonSchema)]
#[serde(expecting = "an entry, such as {\"term\": 1, \"command\": \"x=1\"}")]
pub(super) struct Entry {
    pub(super) term: Option<Number>,
    /// Any value, such as a hash. It is null if the state machine never sees the entry.
    #[serde(default)]
    #[schemars(with = "Option<Json>")]
    pub(super) command: Option<String>,
}

/// The name of a node. The number 1 and the string "1" are the same name.
#[derive(Deserialize, JsonSchema)]
#[serde(try_from = "Json")]
#[schemars(extend("type" = ["string", "integer"]))]
pub(super) struct Name(pub(super) String);

impl TryFrom<Json> for Name {
    type Error = String;

    fn try_from(json: Json) -> Result<Self, String> {
        match json {
            Json::String(name) => Ok(Self(name)),
            Json::Number(number) => Ok(Self(number.to_string())),
            Json::Null | Json::Bool(_) | Json::Array(_) | Json::Object(_) => Err(format!(
                "a node is named by a string or a number, not {json}"
            )),
        }
    }
}

/// A term, an index or a count, from 0 to 2^63 - 1.
#[derive(Clone, Copy, Deserialize, JsonSchema)]
#[serde(try_from = "Json")]
#[schemars(extend("type" = "integer", "minimum" = 0))]
pub(super) struct Number(pub(super) u64);

impl TryFrom<Json> for Number {
    type Error = String;

    fn try_from(json: Json) -> Result<Self, String> {
        // The limit leaves room to add to a number without a check.
        let number = json.as_i64().and_then(|number| number.try_into().ok());
        number.map(Self).ok_or_else(|| {
            format!("{json} is no term or index: write a whole number below 2^63, and 0 for none")
        })
    }
}

/// Reads a field that is there, even if it is null.
fn present<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    deserializer: D,
) -> Result<Option<T>, D::Error> {
    T::deserialize(deserializer).map(Some)
}
