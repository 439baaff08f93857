//! State views: a protocol's own drawing of a node's state, which replaces the list of its fields.

use std::fmt::{self, Display};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::escape;

/// The number of colours that the style sheet has for tiles.
const COLOURS: u64 = 8;

/// A drawing of one node's state: a caption, and rows of tiles. The state views of all nodes are
/// drawn below each other, so that equal positions line up as in Figure 8 of the Raft paper.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[must_use]
pub struct StateView {
    /// The kind of the node, such as "client" or "coordinator". Empty if all nodes are of one kind.
    pub(crate) kind: String,
    /// A few words, such as the node's role and term.
    caption: String,
    /// The rows, from top to bottom.
    pub(crate) rows: Vec<Row>,
}

/// A row of a state view.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Row {
    /// The name of the row, such as "log".
    pub(crate) label: String,
    /// The tiles, from left to right.
    pub(crate) tiles: Vec<Tile>,
}

/// A box in a state view, such as one entry of a log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[must_use]
pub struct Tile {
    /// A few characters, such as a command.
    pub(crate) text: String,
    /// Small print under the text, such as a term. May be empty.
    note: String,
    /// A colour from 0 to 7. Null for grey.
    pub(crate) colour: Option<u64>,
    /// True if the content is final, as a committed entry is.
    pub(crate) settled: bool,
    /// The tile's share of the width of its row. Null if the tile is as wide as its text.
    span: Option<u32>,
    /// The tile's index in a log. Null if its row is no log.
    pub(crate) index: Option<u64>,
}

impl StateView {
    /// Creates a state view without rows. The caption is a few facts with commas between them, such
    /// as "leader, term 3". A diagram shows only the facts that a step changes, so each must make
    /// sense alone. The drawing adds the node's name, and says if the node is down.
    pub fn new(caption: impl Display) -> Self {
        Self {
            caption: caption.to_string(),
            ..Self::default()
        }
    }

    /// Names the kind of the node, such as "client" or "coordinator", in a protocol that has
    /// several. The kind stands beside the node's name, and must not change during a run.
    pub fn of_kind(self, kind: &str) -> Self {
        let kind = kind.to_owned();
        Self { kind, ..self }
    }

    /// Adds a row. About six tiles fit on a line, and further ones wrap.
    pub fn row(mut self, label: &str, tiles: impl IntoIterator<Item = Tile>) -> Self {
        self.rows.push(Row {
            label: label.to_owned(),
            tiles: tiles.into_iter().collect(),
        });
        self
    }

    /// Adds a row, unless it has no tiles.
    pub fn row_if_any(self, label: &str, tiles: impl IntoIterator<Item = Tile>) -> Self {
        let mut tiles = tiles.into_iter().peekable();
        if tiles.peek().is_none() {
            return self;
        }
        self.row(label, tiles)
    }

    /// The kind of the node. Empty if the protocol has only one.
    pub fn kind(&self) -> &str {
        &self.kind
    }

    /// The facts of the caption.
    pub(crate) fn facts(&self) -> impl Iterator<Item = &str> {
        self.caption.split(", ").filter(|fact| !fact.is_empty())
    }

    /// The tiles of the row with this label, if there is such a row.
    pub(crate) fn tiles(&self, label: &str) -> Option<&[Tile]> {
        let row = self.rows.iter().find(|row| row.label == label);
        row.map(|row| row.tiles.as_slice())
    }

    pub(crate) fn has_fact(&self, fact: &str) -> bool {
        self.facts().any(|own| own == fact)
    }

    /// Draws the state view as the content of an element of the class `state_view`.
    pub(crate) fn html(&self) -> String {
        let mut html = format!("<em>{}</em>", escape(&self.caption));
        for Row { label, tiles } in &self.rows {
            let tiles: String = tiles.iter().map(Tile::html).collect();
            html += &format!("<p><small>{}</small><span>{tiles}</span>", escape(label));
        }
        html
    }
}

impl Tile {
    /// Creates a grey tile whose content is not final.
    pub fn new(text: impl Display) -> Self {
        Self {
            text: text.to_string(),
            ..Self::default()
        }
    }

    /// Adds small print under the text.
    pub fn note(self, note: impl Display) -> Self {
        let note = note.to_string();
        Self { note, ..self }
    }

    /// Colours the tile. Equal numbers get equal colours, and the colours repeat after eight:
    /// from 0 they are teal, yellow, green, blue, pink, orange, violet and red.
    pub fn colour(self, number: u64) -> Self {
        let colour = Some(number % COLOURS);
        Self { colour, ..self }
    }

    /// Says whether the content is final, such as committed or decided. Such a tile has a solid
    /// border, and any other a dashed one. As text, it is in square brackets instead of round ones.
    pub fn settled(self, settled: bool) -> Self {
        Self { settled, ..self }
    }

    /// Makes the tile as wide as so many columns, where the tiles of a row fill its whole width. A
    /// tree is drawn as a row for each level, in which each tile spans the leaves below it.
    pub fn span(self, columns: u32) -> Self {
        let span = Some(columns);
        Self { span, ..self }
    }

    /// Gives the tile its index in a log. A page draws the rows of such tiles as one table, with a
    /// column for each index, so that the logs of all nodes line up.
    pub fn at(self, index: u64) -> Self {
        let index = Some(index);
        Self { index, ..self }
    }

    /// The text with its small print.
    pub(crate) fn content(&self) -> String {
        format!("{} {}", self.text, self.note).trim().to_owned()
    }

    pub(crate) fn html(&self) -> String {
        let colour = self.colour.map(|number| format!(" data-c={number}"));
        let tag = if self.settled { "b" } else { "i" };
        let span = self.span.map(|columns| format!(" style=--span:{columns}"));
        let index = self.index.map(|index| format!(" data-i={index}"));
        format!(
            "<{tag}{}{}{}>{}<small>{}</small></{tag}>",
            colour.unwrap_or_default(),
            index.unwrap_or_default(),
            span.unwrap_or_default(),
            escape(&self.text),
            escape(&self.note)
        )
    }
}

/// Prints the state view on one line, as in `leader, term 2 | log: [A t1] (B t2)`.
impl Display for StateView {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.caption)?;
        for Row { label, tiles } in &self.rows {
            write!(f, " | {label}:")?;
            if tiles.is_empty() {
                f.write_str(" empty")?;
            }
            for tile in tiles {
                write!(f, " {tile}")?;
            }
        }
        Ok(())
    }
}

/// Prints the tile in square brackets if it is settled, and otherwise in round ones.
impl Display for Tile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [open, close] = if self.settled { ['[', ']'] } else { ['(', ')'] };
        write!(f, "{open}{}{close}", self.content())
    }
}
