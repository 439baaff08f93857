//! A [`Diagram`] for the terminal, after the violated property and before the values that violate
//! it.
//!
//! ```text
//!       n0  n1  n2
//!    2  ├───┼──>●   n0→n2 RequestVote(term=3)  src/raft.rs:210
//!       │   │   │     term 3, voted for n0
//! ```
//!
//! An arrow stands in the line of the step that receives its message. That line ends with the
//! places in the code from which the step sends its own messages and replies.

use super::wrap;
use crate::counterexample::{Counterexample, Property, Status};
use crate::diagram::{Cell, Diagram, Line, Piece, Row};
use crate::terminal::WIDTH_MAX;

/// The columns that are left to the words, however many lanes there are.
const WORDS_MIN: usize = 50;
/// The fewest columns for the id of a step, and the columns of each lane.
const ID_MIN: usize = 4;
const LANE: usize = 4;

/// Formats a counterexample for the terminal: the violated property, each step with what it changes
/// in its node, the mistake, and the values that conflict.
pub fn counterexample(run: &Counterexample) -> String {
    let run = run.drawn();
    let diagram = Diagram::of(run);
    let id_width = ID_MIN.max(diagram.id_width());
    let paragraph = |text: &str| wrap("", "", text, WIDTH_MAX);
    let title = format!("{}/{}: {}", run.protocol, run.model, run.summary);
    let mut text = paragraph(title.trim_end_matches([':', ' ']));
    text += &paragraph(&format!("{}.", run.headline));
    for sentence in run
        .property
        .iter()
        .map(Property::labelled_meaning)
        .filter(|sentence| !sentence.is_empty())
    {
        text += &paragraph(&sentence);
    }
    let kinds = diagram.kinds();
    if !kinds.is_empty() {
        text += &paragraph(&format!("The nodes: {kinds}."));
    }
    text += &format!("\n{}", heading(&diagram, id_width));
    let mut page = Page {
        diagram: &diagram,
        id_width,
        statuses: run.nodes.iter().map(|node| node.status).collect(),
        text,
    };
    diagram.lines.iter().for_each(|line| page.line(line));
    let mut text = page.text;
    if !diagram.evidence.is_empty() {
        text += "\nThe evidence:\n";
    }
    for sentence in &diagram.evidence {
        text += &wrap("  ", "    ", sentence, WIDTH_MAX);
    }
    // A run that is played by hand keeps only the remarks on its steps.
    if let Some(narration) = run.narration.as_ref().filter(|told| !told.title.is_empty()) {
        let why = narration.why.replace("**", "");
        text += &format!("\n{}", paragraph(&format!("{}. {why}", narration.title)));
    }
    text
}

/// The names above the lanes. If some are wider than a lane, each gets a line of its own.
fn heading(diagram: &Diagram, id_width: usize) -> String {
    let line = |text: &str| format!("{:id_width$}  {}\n", "", text.trim_end());
    let names = diagram.lanes.iter().map(|lane| &lane.name);
    if names.clone().all(|name| name.chars().count() < LANE) {
        return line(
            &names
                .map(|name| format!("{name:LANE$}"))
                .collect::<String>(),
        );
    }
    let lane = format!("{:LANE$}", '│');
    names
        .enumerate()
        .map(|(at, name)| line(&(lane.repeat(at) + name)))
        .collect()
}

struct Page<'a> {
    diagram: &'a Diagram,
    id_width: usize,
    /// The status of each node after the steps so far.
    statuses: Vec<Status>,
    text: String,
}

impl Page<'_> {
    fn line(&mut self, line: &Line) {
        match line {
            Line::Step(place) => self.step(&self.diagram.rows[*place]),
            Line::Folded { text, changes, .. } | Line::Omitted { text, changes, .. } => {
                self.words("... ", &format!("{text}."));
                self.cells(changes);
            }
            Line::Heading { title, text } => self.words("-- ", &format!("{title} {text}")),
            Line::State { title, cells } => {
                self.words("-- ", title);
                self.cells(cells);
            }
        }
    }

    fn step(&mut self, row: &Row) {
        self.statuses.clone_from(&row.statuses);
        let margin = format!(
            "{:>2$}  {}",
            row.id,
            self.lanes(row.from, row.node),
            self.id_width
        );
        let sources = row.sources.iter().map(|place| format!("  {place}"));
        let sentence = row.sentence.clone() + &sources.collect::<String>();
        self.add(&margin, "", &sentence);
        for line in lines(&row.change) {
            self.words("  ", &line);
        }
        for event in &row.events {
            self.words("  => ", event);
        }
        for charge in &row.mistake {
            self.words("  ^ BUG. ", &charge.text);
            for item in lines(&charge.state_view).iter().chain(&charge.items) {
                self.words("    - ", item);
            }
        }
        row.remarks
            .iter()
            .for_each(|remark| self.words("  # ", remark));
    }

    fn cells(&mut self, cells: &[Cell]) {
        for cell in cells {
            let names = self.diagram.names(cell);
            let first = format!("  {names}: ");
            for (at, line) in lines(&cell.pieces).iter().enumerate() {
                self.words(if at == 0 { &first } else { "    " }, line);
            }
        }
    }

    /// The lanes, with a dot in that of `node` and an arrow to it.
    fn lanes(&self, from: Option<usize>, node: Option<usize>) -> String {
        let mut letters = vec![' '; LANE * self.statuses.len()];
        for (lane, status) in self.statuses.iter().enumerate() {
            letters[LANE * lane] = match status {
                Status::Up => '│',
                Status::Down => '┊',
                Status::Byzantine => '║',
            };
        }
        if let Some(end) = node.map(|node| LANE * node) {
            let start = from.map_or(end, |from| LANE * from);
            letters[start.min(end)..start.max(end)].fill('─');
            if start < end {
                letters[start] = '├';
                letters[end - 1] = '>';
            } else if end < start {
                letters[start] = '┤';
                letters[end + 1] = '<';
            }
            letters[end] = '●';
        }
        String::from_iter(letters)
    }

    fn idle_margin(&self) -> String {
        format!("{:2$}  {}", "", self.lanes(None, None), self.id_width)
    }

    fn words(&mut self, first: &str, text: &str) {
        self.add(&self.idle_margin(), first, text);
    }

    /// Adds a text to the right of the lanes. Its first line has this `margin`.
    fn add(&mut self, margin: &str, first: &str, text: &str) {
        let idle = self.idle_margin();
        let width = WORDS_MIN.max(WIDTH_MAX.saturating_sub(idle.chars().count()));
        for (at, line) in wrap(first, "      ", text, width).lines().enumerate() {
            self.text += if at == 0 { margin } else { &idle };
            self.text += line;
            self.text.push('\n');
        }
    }
}

/// A line for the pieces of a state view, if there are any, and the lines of fields.
fn lines(all: &[Piece]) -> Vec<String> {
    let of_state_view = Some(state_view(all)).filter(|line| !line.is_empty());
    let mut lines = Vec::from_iter(of_state_view);
    for piece in all {
        if let Piece::Fields(fields) = piece {
            lines.push(fields.text());
        }
    }
    lines
}

/// The pieces of a state view as words, such as `leader, term 2 | log: [A t1] (B t2); no longer (C
/// t1)`. Each lost fact has a "no longer" of its own, since "no longer A, B" could also mean that B
/// is new.
fn state_view(pieces: &[Piece]) -> String {
    let mut parts = Vec::new();
    for part in Piece::parts(pieces).filter(|part| !matches!(part, [Piece::Fields(_)])) {
        let mut present = Vec::new();
        let mut lost = Vec::new();
        let mut label = None;
        for piece in part {
            match piece {
                Piece::Label(text) => label = Some(text),
                Piece::Fact(fact) => present.push(fact.clone()),
                Piece::LostFact(fact) => lost.push(format!("no longer “{fact}”")),
                Piece::Tile(tile) | Piece::KeptTile(tile) => present.push(tile.to_string()),
                Piece::LostTile(tile) if lost.is_empty() => lost.push(format!("no longer {tile}")),
                Piece::LostTile(tile) => lost.push(tile.to_string()),
                Piece::Fields(_) => {}
            }
        }
        let joint = match (present.is_empty(), lost.is_empty()) {
            (true, true) => "empty",
            (true, false) | (false, true) => "",
            (false, false) => "; ",
        };
        let separator = if label.is_some() { " " } else { ", " };
        let [present, lost] = [present, lost].map(|words| words.join(separator));
        let label = label.map_or_default(|label| format!("{label}: "));
        parts.push(format!("{label}{present}{joint}{lost}"));
    }
    parts.join(" | ")
}
