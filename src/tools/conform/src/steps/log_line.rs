//! One line of a log. The doc comments become the descriptions of the JSON Schema.

use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Map, Value as Json};

use crate::json::Json as Exact;
use crate::pieces::{Format, Piece};
use crate::spelling::{explained, field, respell};

pub(super) const FORMAT: Format = Format {
    is_record: |json| field(json, "node").or(field(json, "nodes")).is_some(),
    fields: &[
        "nodes", "node", "hears", "state", "says", "restart", "given", "note",
    ],
    types: &[],
};

/// A line with `nodes` begins a run. A line with `node` is one step of one node: all that it does
/// with one input.
#[derive(Deserialize, JsonSchema)]
#[serde(
    deny_unknown_fields,
    expecting = "an object, such as {\"nodes\": [\"a\", \"b\", \"c\"]}"
)]
#[schemars(extend("oneOf" = [{"required": ["nodes"]}, {"required": ["node"]}]))]
pub(super) struct Line {
    /// The names of all nodes of the run.
    #[schemars(with = "Option<Vec<Name>>", length(min = 1, max = 64))]
    pub(super) nodes: Option<Vec<Json>>,
    /// The node that takes the step.
    #[schemars(with = "Option<Name>")]
    pub(super) node: Option<Json>,
    /// The facts in the message that the node receives. An earlier step must have said each.
    pub(super) hears: Option<Vec<Row>>,
    /// The node's state after the step, by symbol. A symbol that is left out has not changed.
    #[schemars(with = "Option<std::collections::BTreeMap<String, StateOfSymbol>>")]
    pub(super) state: Option<Map<String, Json>>,
    /// The facts in the messages that the node sends, and in what it tells its clients.
    pub(super) says: Option<Vec<Row>>,
    /// True if the node has crashed and started again. `state` is then its whole state.
    #[serde(default)]
    pub(super) restart: bool,
    /// Rows of immutable symbols and of quorums. That of a function ends with its result.
    pub(super) given: Option<Vec<Row>>,
    /// A text for people, such as the seed or the real message.
    pub(super) note: Option<String>,
}

/// The name of a symbol, and then its arguments.
#[derive(Deserialize, JsonSchema)]
#[serde(transparent)]
pub(super) struct Row(
    // serde's own error would not say what a row looks like.
    #[schemars(with = "Vec<Json>", extend("minItems" = 1, "prefixItems" = [{"type": "string"}]))]
    pub(super) Json,
);

/// The program's own name for a node.
#[derive(JsonSchema)]
#[schemars(untagged)]
#[expect(dead_code, reason = "only the schema has this type")]
enum Name {
    Text(String),
    Number(i64),
}

/// The new value of a local symbol, without its first argument, which is the node itself.
#[derive(JsonSchema)]
#[schemars(untagged, deny_unknown_fields)]
#[expect(dead_code, reason = "only the schema has this type")]
enum StateOfSymbol {
    /// The rows that have changed. Those of `remove` are removed first.
    Changes {
        add: Option<Vec<Json>>,
        remove: Option<Vec<Json>>,
    },
    /// All rows, or a pair as the result of a function without further arguments. A row of one
    /// value is written as that value.
    Rows(Vec<Json>),
    /// The result of a function without further arguments, or the only value of a relation.
    Value(Name),
    /// The truth of a relation without further arguments.
    Truth(bool),
    /// No rows.
    Empty(()),
}

impl Line {
    pub(super) fn read(piece: Piece<'_>) -> Result<Self, String> {
        let mistake = match piece {
            Piece::Record(mut json) => {
                respell(&mut json, FORMAT.fields, |_, _| {});
                // serde notices a field of the line itself that is there twice.
                if let Some(key) = json.values().find_map(Exact::repeated_key) {
                    return Err(format!("an object has the key `{key}` twice"));
                }
                return Self::deserialize(&json).map_err(explained);
            }
            Piece::Malformed(at) => return Err(format!("it is no JSON from column {} on", at + 1)),
            Piece::Fragment(_) => "the JSON is cut off. Write each object on one line",
            Piece::Binary => "it is not UTF-8 text. Decompress or convert the file",
            Piece::Text | Piece::Wrapped => {
                "each line must be a JSON object. Send the program's other output to standard error"
            }
        };
        Err(mistake.to_owned())
    }
}

/// The JSON Schema of a line.
pub fn schema() -> String {
    format!("{:#}\n", schemars::schema_for!(Line).as_value())
}
