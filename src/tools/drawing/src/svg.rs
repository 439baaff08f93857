//! A [`Diagram`] as an SVG file, which is narrow enough to be read on a phone.
//!
//! The lanes are on the left, and the words on the right. All text has a monospaced font, so its
//! width is known here. Lengths are pixels. A *fold* (a group of routine steps) stays collapsed
//! into one line.

use crate::counterexample::{AnswerKind, Counterexample, Status, StepKind};
use crate::diagram::{Arrow, Cell, Diagram, Line, Piece, Row};
use crate::escape;
use crate::state_view::Tile;
use crate::text::wrap;

const STYLE: &str = include_str!("svg.css");

/// The least width of the column with the numbers of the steps.
const GUTTER_MIN: usize = 30;
/// The width of all lanes together, unless that leaves less than `LANE_MIN` to each.
const LANES: usize = 112;
const LANE_MIN: usize = 22;
/// The width of ten characters.
const TEN_CHARACTERS: usize = 73;
/// The characters in a line of the words.
const CHARACTERS: usize = 38;
const TEXT_HEIGHT: usize = 16;
const TILE_HEIGHT: usize = 21;
const GAP: usize = 5;
/// The distance from the top of a line to its dot.
const DOT: usize = 13;
/// The distance from the bend of an arrow to the receiver's lane.
const BESIDE: usize = 15;

/// Draws a run, and below it the violated property with the evidence.
pub fn file(run: &Counterexample) -> String {
    let run = run.drawn();
    let diagram = Diagram::of(run);
    let gutter = GUTTER_MIN.max(diagram.id_width() * TEN_CHARACTERS / 10 + GAP);
    let lane = LANE_MIN.max(LANES / diagram.lanes.len().max(1));
    let left = gutter + lane * diagram.lanes.len() + GAP;
    let mut canvas = Canvas {
        diagram: &diagram,
        gutter,
        lane,
        left,
        width: left + CHARACTERS * TEN_CHARACTERS / 10 + GAP,
        top: 0,
        dots: vec![0; diagram.rows.len()],
        grounds: String::new(),
        marks: String::new(),
    };
    canvas.headings();
    diagram.lines.iter().for_each(|line| canvas.line(line));
    let arrows: String = diagram
        .arrows
        .iter()
        .map(|arrow| canvas.arrow(arrow))
        .collect();
    if let Some(property) = run.property.as_ref().filter(|_| run.is_violation()) {
        let top = canvas.top;
        let verdict = format!(
            "Violated: {}. {}",
            property.name,
            property.labelled_meaning()
        );
        let characters = (canvas.width - 2 * GAP) * 10 / TEN_CHARACTERS;
        canvas.top += GAP;
        canvas.text("verdict", GAP, characters, &verdict);
        for sentence in &diagram.evidence {
            canvas.text("", GAP, characters, sentence);
        }
        canvas.end("witness", top, &[]);
    }
    let Canvas {
        width,
        top: height,
        grounds,
        marks,
        ..
    } = canvas;
    // A page shrinks the image to fit. On a wide one, it is a quarter larger than its units.
    format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" width=\"{}\" height=\"{}\" \
         viewBox=\"0 0 {width} {height}\">\n\
         <style>\n{STYLE}</style>\n\
         <marker id=\"head\" overflow=\"visible\" markerUnits=\"userSpaceOnUse\" orient=\"auto\">\
         <path d=\"M-10-3-3 0-10 3z\"/></marker>\n\
         <marker id=\"cross\" overflow=\"visible\" markerUnits=\"userSpaceOnUse\">\
         <path d=\"M-2-2 2 2M-2 2 2-2\"/></marker>\n\
         <rect class=\"ground\" width=\"{width}\" height=\"{height}\"/>\n\
         {grounds}{arrows}{marks}</svg>\n",
        width * 5 / 4,
        height * 5 / 4
    )
}

fn width_of(text: &str) -> usize {
    (text.chars().count() * TEN_CHARACTERS).div_ceil(10)
}

/// A diagram while it is drawn from top to bottom.
struct Canvas<'a> {
    diagram: &'a Diagram,
    /// The width of the column with the numbers of the steps.
    gutter: usize,
    /// The width of one lane.
    lane: usize,
    /// The left edge of the words.
    left: usize,
    width: usize,
    /// The height so far.
    top: usize,
    /// For each step so far, the height at which its arrows begin and end.
    dots: Vec<usize>,
    /// The elements below the arrows, and those above them.
    grounds: String,
    marks: String,
}

impl Canvas<'_> {
    fn middle(&self, lane: usize) -> usize {
        self.gutter + lane * self.lane + self.lane / 2
    }

    fn put(&mut self, class: &str, x: usize, y: usize, text: &str) {
        let class = match class {
            "" => String::new(),
            class => format!(" class=\"{class}\""),
        };
        self.marks += &format!("<text x=\"{x}\" y=\"{y}\"{class}>{}</text>\n", escape(text));
    }

    /// Adds a text that begins at `x`, in lines of so many characters. A longer word is broken.
    fn text(&mut self, class: &str, x: usize, characters: usize, text: &str) {
        for line in wrap("", "\u{a0}\u{a0}", text, characters).lines() {
            let letters: Vec<char> = line.chars().collect();
            for piece in letters.chunks(characters) {
                self.top += TEXT_HEIGHT;
                self.put(class, x, self.top - 4, &String::from_iter(piece));
            }
        }
    }

    fn words(&mut self, class: &str, text: &str) {
        self.text(class, self.left, CHARACTERS, text);
    }

    /// Ends the line that has begun at `top`, and draws its background with these lanes.
    fn end(&mut self, class: &str, top: usize, statuses: &[Status]) {
        self.top += GAP;
        let height = self.top - top;
        if !class.is_empty() {
            self.grounds += &format!(
                "<rect class=\"{class}\" y=\"{top}\" width=\"{}\" height=\"{height}\"/>",
                self.width
            );
        }
        let paths = [
            ("up", Status::Up),
            ("down", Status::Down),
            ("byzantine", Status::Byzantine),
        ];
        for (class, status) in paths {
            let path: String = (0..statuses.len())
                .filter(|lane| statuses[*lane] == status)
                .map(|lane| format!("M{} {top}v{height}", self.middle(lane)))
                .collect();
            if !path.is_empty() {
                self.grounds += &format!("<path class=\"{class}\" d=\"{path}\"/>\n");
            }
        }
    }

    fn headings(&mut self) {
        for (at, lane) in self.diagram.lanes.iter().enumerate() {
            self.put("lane", self.middle(at), DOT + 4, &lane.name);
        }
        self.top += GAP;
        self.words("soft", &self.diagram.kinds());
        // The names of the lanes need their line, even if no kinds stand beside them.
        self.top = self.top.max(GAP + TEXT_HEIGHT);
        self.end("", 0, &[]);
    }

    fn line(&mut self, line: &Line) {
        let rows = &self.diagram.rows;
        let top = self.top;
        self.top += GAP;
        match line {
            Line::Step(place) => {
                self.dots[*place] = top + DOT;
                self.step(&rows[*place], top);
            }
            Line::Folded {
                places,
                text,
                changes,
            } => {
                self.dots[places.clone()].fill(top + DOT);
                self.words("soft", &format!("⋮ {text}."));
                self.cells(changes);
                self.end("band", top, &rows[places.start].statuses);
            }
            Line::Omitted {
                before,
                text,
                changes,
            } => {
                self.words("soft", &format!("⋮ {text}."));
                self.cells(changes);
                self.end("band", top, &rows[*before].statuses);
            }
            Line::Heading { title, text } => {
                self.words("soft", &format!("{title} {text}"));
                self.end("band", top, &[]);
            }
            Line::State { title, cells } => {
                self.words("soft", title);
                self.cells(cells);
                self.end("band", top, &[]);
            }
        }
    }

    fn step(&mut self, row: &Row, top: usize) {
        self.put("id", self.gutter - GAP, top + DOT + 4, &row.id);
        let class = if row.kind.is_fault() { "fault" } else { "" };
        if let Some(node) = row.node {
            let (x, y) = (self.middle(node), top + DOT);
            let class = if row.kind.is_fault() { "fault" } else { "dot" };
            self.marks += &format!("<circle class=\"{class}\" cx=\"{x}\" cy=\"{y}\" r=\"3.5\"/>");
        }
        self.words(class, &row.sentence);
        self.pieces(None, &row.change);
        for (at, event) in row.events.iter().enumerate() {
            let class = match row.answers.get(at).copied().flatten() {
                Some(AnswerKind::Refused | AnswerKind::Unknown) => "soft",
                Some(AnswerKind::Reply) | None => "event",
            };
            self.words(class, &format!("⇒ {event}"));
        }
        for charge in &row.mistake {
            self.words("charge", &format!("▲ {}", charge.text));
            self.pieces(None, &charge.state_view);
            for item in &charge.items {
                self.words("instead", &format!("- {item}"));
            }
        }
        row.remarks
            .iter()
            .for_each(|remark| self.words("note", remark));
        let class = match (row.mistake.is_empty(), row.is_witness) {
            (false, _) => "mistake",
            (true, true) => "witness",
            (true, false) => "",
        };
        self.end(class, top, &row.statuses);
    }

    fn cells(&mut self, cells: &[Cell]) {
        for cell in cells {
            self.pieces(Some(self.diagram.names(cell)), &cell.pieces);
        }
    }

    /// Adds pieces from left to right, in as many lines as they need.
    fn pieces(&mut self, names: Option<String>, pieces: &[Piece]) {
        let names = names.map(|names| ("", names + ":", None));
        let parts = Piece::parts(pieces);
        let pieces =
            parts.flat_map(|part| (1..).zip(part).map(|(at, piece)| (piece, at == part.len())));
        let items = pieces.map(|(piece, is_last)| match piece {
            Piece::Fact(fact) if is_last => ("fact", fact.clone(), None),
            Piece::Fact(fact) => ("fact", format!("{fact},"), None),
            Piece::LostFact(fact) => ("gone", fact.clone(), None),
            Piece::Label(label) if is_last => ("soft", format!("{label} (empty)"), None),
            Piece::Label(label) => ("soft", label.clone(), None),
            Piece::Tile(tile) => ("content", tile.content(), Some(tile)),
            Piece::KeptTile(tile) => ("kept", tile.content(), Some(tile)),
            Piece::LostTile(tile) => ("gone", tile.content(), Some(tile)),
            Piece::Fields(fields) => ("fact", fields.text(), None),
        });
        let mut x = self.width;
        let mut items = names.into_iter().chain(items).peekable();
        while let Some((class, text, tile)) = items.next() {
            let padding = if tile.is_some() { GAP - 1 } else { 0 };
            let width = width_of(&text) + 2 * padding;
            if width > self.width - self.left {
                self.words(class, &text);
                x = self.width;
                continue;
            }
            // A label stays with its first tile.
            let next = items
                .peek()
                .filter(|(.., next)| tile.is_none() && next.is_some());
            let kept_together = next.map_or(0, |(_, text, _)| width_of(text) + 3 * GAP + 1);
            if x + width + kept_together > self.width {
                x = self.left;
                self.top += TILE_HEIGHT;
            }
            if let Some(tile) = tile {
                self.tile(tile, class == "content", x, width);
            }
            self.put(class, x + padding, self.top - 6, &text);
            x += width + GAP + 3;
        }
    }

    fn tile(&mut self, tile: &Tile, is_new: bool, x: usize, width: usize) {
        let colour = tile.colour.map_or_default(|colour| format!(" c{colour}"));
        let settled = if tile.settled { " settled" } else { "" };
        let pale = if is_new { "" } else { " pale" };
        self.marks += &format!(
            "<rect class=\"tile{colour}{settled}{pale}\" x=\"{x}\" y=\"{}\" width=\"{width}\" \
             height=\"17\" rx=\"3\"/>",
            self.top + 2 - TILE_HEIGHT
        );
    }

    /// An arrow, or nothing if it would lie within one fold.
    fn arrow(&self, arrow: &Arrow) -> String {
        let (start, goal) = (self.middle(arrow.from), self.middle(arrow.to));
        let top = self.dots[arrow.sent];
        let is_folded = self.dots.iter().filter(|dot| **dot == top).count() > 1;
        let (class, x, y) = match arrow.received {
            Some(at) if self.diagram.rows[at].kind == StepKind::Forge => ("forged", goal, top),
            Some(at) if !is_folded || self.dots[at] != top => ("sent", goal, self.dots[at]),
            None if !is_folded => ("lost", (2 * start + 3 * goal) / 5, top + 8),
            Some(_) | None => return String::new(),
        };
        let bend = if arrow.passes_other_steps() {
            let beside = if start < x { x - BESIDE } else { x + BESIDE };
            format!("{beside} {} ", top + BESIDE)
        } else {
            String::new()
        };
        format!("<path class=\"{class}\" d=\"M{start} {top} {bend}{x} {y}\"/>\n")
    }
}
