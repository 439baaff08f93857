//! The table of a story as SVG, for pages and as a file.
//!
//! All text has a monospaced font, so its width, and with it the height of the table, are known
//! here. That lets the selection of a story promise that it fits one screen. Lengths are pixels.

use super::{Line, Piece, Row, Story, Tone};
use crate::escape;
use crate::picture::Tile;
use crate::text::wrap;

/// The style sheet of the table.
pub(crate) const STYLE: &str = include_str!("table.css");

/// The room that a screen of 1280 × 720 has beside the title and below the page's header.
const WIDTH: usize = 910;
const HEIGHT_MAX: usize = 640;
/// The width of ten characters.
const TEN_CHARACTERS: usize = 73;
const ID_WIDTH: usize = 40;
/// The characters of a line in the column of sentences.
const SENTENCE_CHARACTERS: usize = 38;
const TEXT_HEIGHT: usize = 17;
const PIECE_HEIGHT: usize = 23;
const SWATCH: usize = 13;
const GAP: usize = 5;
/// The room around the content of a cell.
const PADDING: usize = 7;

fn width_of(text: &str) -> usize {
    (text.chars().count() * TEN_CHARACTERS).div_ceil(10)
}

fn piece_width(piece: &Piece) -> usize {
    match piece {
        Piece::Fact(text) => width_of(text) + GAP,
        Piece::Gone(text) | Piece::Label(text) => width_of(text),
        Piece::Tile(tile) => width_of(&tile.content()) + 2 * GAP,
        Piece::Swatch(_) | Piece::Down { is_spelled: false } => SWATCH,
        Piece::Down { is_spelled: true } => width_of("down"),
    }
}

/// The left edge of each column of nodes, and then the right edge of the table. Each column gets
/// room for its widest piece with that piece's label, and a share of the rest by what its fullest
/// cell needs.
fn edges(story: &Story) -> Vec<usize> {
    let first = ID_WIDTH + SENTENCE_CHARACTERS * TEN_CHARACTERS / 10 + PADDING;
    let fair_share = ((WIDTH - first) / story.columns.len().max(1)).saturating_sub(2 * PADDING);
    let needs = story.columns.iter().enumerate().map(|(place, column)| {
        let cells = story.lines.iter().filter_map(|line| match line {
            Line::Step(row) => row.cells.get(place),
            Line::Mistake(_) | Line::Phase(_) => None,
        });
        let mut least = width_of(&format!("{} {}", column.name, column.kind));
        let mut most = least;
        for cell in cells {
            least = cell.iter().map(piece_width).fold(least, usize::max);
            for pair in cell
                .windows(2)
                .filter(|it| matches!(it[0], Piece::Label(_)))
            {
                let both = piece_width(&pair[0]) + GAP + piece_width(&pair[1]);
                least = least.max(both.min(fair_share));
            }
            most = most.max(cell.iter().map(|piece| piece_width(piece) + GAP).sum());
        }
        (least + 2 * PADDING, most.max(least) - least + 1)
    });
    let needs: Vec<(usize, usize)> = needs.collect();
    let spare = WIDTH.saturating_sub(first + needs.iter().map(|(least, _)| least).sum::<usize>());
    let wishes: usize = needs.iter().map(|(_, wish)| wish).sum();
    let mut edges = vec![first];
    let mut edge = first;
    for (least, wish) in needs {
        edge += least + spare * wish / wishes;
        edges.push(edge);
    }
    edges
}

/// The position of each piece of a cell, as its offset and its line. A label begins a new line,
/// unless its tiles fit behind it.
fn flow(cell: &[Piece], width: usize) -> Vec<(usize, usize)> {
    let mut positions = Vec::new();
    let mut offset = 0;
    let mut line = 0;
    for (place, piece) in cell.iter().enumerate() {
        let mut needed = piece_width(piece);
        if let Piece::Label(_) = piece {
            let tiles = cell[place + 1..]
                .iter()
                .take_while(|it| !matches!(it, Piece::Label(_)));
            needed += tiles.map(|tile| GAP + piece_width(tile)).sum::<usize>();
        }
        if offset > 0 && offset + needed > width {
            offset = 0;
            line += 1;
        }
        positions.push((offset, line));
        offset += piece_width(piece) + GAP;
    }
    positions
}

/// A table while it is drawn from top to bottom.
struct Canvas {
    edges: Vec<usize>,
    width: usize,
    /// The height so far.
    top: usize,
    /// The elements so far. `None` if the table is only measured.
    svg: Option<String>,
}

impl Canvas {
    fn draw(story: &Story, svg: Option<String>) -> Self {
        let edges = edges(story);
        let width = edges.last().map_or(WIDTH, |last| WIDTH.max(*last));
        let mut canvas = Self {
            edges,
            width,
            top: 0,
            svg,
        };
        for (place, column) in story.columns.iter().enumerate() {
            let x = canvas.edges[place] + PADDING;
            let [name, kind] = [&column.name, &column.kind].map(|it| escape(it));
            canvas.add(|| {
                format!(r#"<text x="{x}" y="18" class="node">{name} <tspan>{kind}</tspan></text>"#)
            });
        }
        canvas.top = PIECE_HEIGHT + GAP;
        for line in &story.lines {
            match line {
                Line::Step(row) => canvas.row(row),
                Line::Mistake(text) => canvas.band("mistake", &format!("▲ {text}")),
                Line::Phase(text) => canvas.band("phase", text),
            }
        }
        canvas
    }

    fn add(&mut self, element: impl FnOnce() -> String) {
        if let Some(svg) = &mut self.svg {
            *svg += &element();
        }
    }

    /// Begins a group of this class with its background.
    fn begin(&mut self, class: &str, height: usize) {
        let Self { top, width, .. } = *self;
        self.add(|| {
            format!(
                "\n<g class=\"{class}\" transform=\"translate(0 {top})\">\
                 <rect width=\"{width}\" height=\"{height}\"/>"
            )
        });
        self.top += height;
    }

    fn text(&mut self, class: &str, x: usize, y: usize, text: &str) {
        let class = if class.is_empty() {
            String::new()
        } else {
            format!(" class=\"{class}\"")
        };
        self.add(|| format!("<text x=\"{x}\" y=\"{y}\"{class}>{}</text> ", escape(text)));
    }

    /// A sentence across the whole table.
    fn band(&mut self, class: &str, text: &str) {
        let characters = (self.width - ID_WIDTH - PADDING) * 10 / TEN_CHARACTERS;
        let lines = lines("", text, characters);
        self.begin(
            &format!("band {class}"),
            lines.len() * TEXT_HEIGHT + PADDING,
        );
        for (number, line) in (1..).zip(&lines) {
            self.text("", ID_WIDTH, number * TEXT_HEIGHT - 1, line);
        }
        self.add(|| "</g>".to_owned());
    }

    fn row(&mut self, row: &Row) {
        let sentence = lines("", &row.sentence, SENTENCE_CHARACTERS).into_iter();
        let events = row.events.iter().enumerate().flat_map(|(place, event)| {
            let class = if row.conflicts && place == 0 {
                "wrong"
            } else {
                "event"
            };
            let lines = lines("⇒ ", event, SENTENCE_CHARACTERS).into_iter();
            lines.map(move |line| (class, line))
        });
        let texts = sentence.map(|line| ("", line)).chain(events);
        let texts: Vec<(&str, String)> = texts.collect();
        let widths = self
            .edges
            .windows(2)
            .map(|edges| edges[1] - edges[0] - 2 * PADDING);
        let flows = row
            .cells
            .iter()
            .zip(widths)
            .map(|(cell, width)| flow(cell, width));
        let flows: Vec<_> = flows.collect();
        let deepest = flows
            .iter()
            .flatten()
            .map(|(_, line)| line + 1)
            .max()
            .unwrap_or(1);
        let height = (texts.len() * TEXT_HEIGHT + 10).max(deepest * PIECE_HEIGHT + 4);
        let class = match row.tone {
            Tone::Plain if row.conflicts => "row conflict",
            Tone::Plain => "row",
            Tone::Fault => "row fault",
            Tone::Mistake => "row mistake",
            Tone::State => "row whole",
        };
        if !row.id.is_empty() {
            self.add(|| format!("<a href=\"#step-{}\">", escape(&row.id)));
        }
        self.begin(class, height);
        self.text("id", ID_WIDTH - 8, 18, &row.id);
        for (number, (class, line)) in texts.iter().enumerate() {
            self.text(class, ID_WIDTH, 18 + number * TEXT_HEIGHT, line);
        }
        let edges = self.edges.iter().take(row.cells.len());
        let rules: String = edges.map(|edge| format!("M{edge} 0v{height}")).collect();
        self.add(|| format!("<path d=\"{rules}\"/>"));
        for (place, (cell, flow)) in row.cells.iter().zip(flows).enumerate() {
            let edge = self.edges[place];
            for (piece, (offset, line)) in cell.iter().zip(flow) {
                self.piece(piece, edge + PADDING + offset, 4 + line * PIECE_HEIGHT);
            }
        }
        self.add(|| {
            if row.id.is_empty() {
                "</g>"
            } else {
                "</g></a>"
            }
            .to_owned()
        });
    }

    fn piece(&mut self, piece: &Piece, x: usize, y: usize) {
        let baseline = y + 14;
        match piece {
            Piece::Fact(text) => self.text("fact", x, baseline, text),
            Piece::Gone(text) => self.text("gone", x, baseline, text),
            Piece::Label(text) => self.text("label", x, baseline, text),
            Piece::Down { is_spelled: true } => self.text("down", x, baseline, "down"),
            Piece::Down { is_spelled: false } => self.text("down", x, baseline, "✕"),
            Piece::Swatch(tile) => self.rectangle(tile, "swatch", [x, y + 3, SWATCH, SWATCH]),
            Piece::Tile(tile) => {
                self.rectangle(tile, "tile", [x, y, piece_width(piece), PIECE_HEIGHT - 4]);
                self.text("content", x + GAP, baseline, &tile.content());
            }
        }
    }

    fn rectangle(&mut self, tile: &Tile, class: &str, [x, y, width, height]: [usize; 4]) {
        self.add(|| {
            let colour = tile.colour.map(|it| format!(" c{it}")).unwrap_or_default();
            let settled = if tile.settled { " settled" } else { "" };
            format!(
                "<rect x=\"{x}\" y=\"{y}\" width=\"{width}\" height=\"{height}\" \
                 class=\"{class}{colour}{settled}\"/>"
            )
        });
    }
}

/// Wraps a text into lines of at most so many characters. A longer word is broken.
fn lines(first: &str, text: &str, characters: usize) -> Vec<String> {
    let wrapped = wrap(first, "\u{a0}\u{a0}", text, characters);
    let broken = wrapped.lines().flat_map(|line| {
        let letters: Vec<char> = line.chars().collect();
        let pieces = letters.chunks(characters).map(String::from_iter);
        pieces.collect::<Vec<_>>()
    });
    broken.collect()
}

/// True if the table fits one screen. A table that is too wide is shown smaller.
pub(super) fn fits(story: &Story) -> bool {
    let canvas = Canvas::draw(story, None);
    canvas.top * WIDTH <= HEIGHT_MAX * canvas.width
}

/// The table as an element for a page that has the [`STYLE`].
pub(crate) fn element(story: &Story) -> String {
    enclosed(Canvas::draw(story, Some(String::new())), "")
}

/// The table as a file, with the story's ending below it.
pub(crate) fn file(story: &Story, verdict: Option<String>) -> String {
    let mut canvas = Canvas::draw(story, Some(String::new()));
    for sentence in verdict.iter().chain(&story.ending) {
        canvas.band("conflict", sentence);
    }
    let ground = "<rect class=\"ground\" width=\"100%\" height=\"100%\"/>";
    enclosed(canvas, &format!("<style>\n{STYLE}</style>{ground}")) + "\n"
}

fn enclosed(
    Canvas {
        width, top, svg, ..
    }: Canvas,
    first: &str,
) -> String {
    format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" class=\"table\" width=\"{width}\" \
         height=\"{top}\" viewBox=\"0 0 {width} {top}\">{first}{}\n</svg>",
        svg.unwrap_or_default()
    )
}
