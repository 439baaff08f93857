//! Output for a terminal: its width, wrapped messages, and tables. The commands of the checker and
//! of the prover print through this module.

use std::io;

use crate::text::wrap;

/// The longest line of any output, however wide the terminal is.
pub const WIDTH_MAX: usize = 100;
/// Lines are never wrapped at fewer columns than this.
const WIDTH_MIN: usize = 40;
/// The number of spaces between two columns of a table.
const GAP: usize = 2;
/// If less room than this remains for the last column of a table, its cells get lines of their own.
const LAST_COLUMN_MIN: usize = 16;
/// The indentation of the lines that continue a row of a table.
pub const INDENT: &str = "    ";

/// The number of columns to fill: [`WIDTH_MAX`], unless standard output is a narrower terminal.
pub fn width() -> usize {
    terminal_size::terminal_size_of(io::stdout()).map_or(WIDTH_MAX, |(columns, _)| {
        usize::from(columns.0).clamp(WIDTH_MIN, WIDTH_MAX)
    })
}

/// Wraps each line of `text` that is longer than the terminal is wide. A word is never broken, so
/// that a path can be copied.
pub fn fit(text: &str) -> String {
    fit_to(text, width())
}

/// Wraps each line of `text` that is longer than `width`. The continuation of an indented line is
/// indented further.
pub fn fit_to(text: &str, width: usize) -> String {
    let fit_line = |line: &str| {
        if length(line) <= width {
            return line.to_owned();
        }
        let words = line.trim_start_matches(' ');
        let indent = &line[..line.len() - words.len()];
        let further = if indent.is_empty() { "" } else { "  " };
        let wrapped = wrap(indent, &format!("{indent}{further}"), words, width);
        wrapped.trim_end().to_owned()
    };
    let lines: Vec<String> = text.split('\n').map(fit_line).collect();
    lines.join("\n")
}

/// Wraps `text` beside a label, to the width of the terminal. The result ends with a line break.
pub fn labelled(label: &str, text: &str) -> String {
    let width = width();
    let indent = " ".repeat(length(label).min(width / 3));
    wrap(label, &indent, text, width)
}

fn length(text: &str) -> usize {
    text.chars().count()
}

/// A column of a [`Table`].
#[derive(Clone, Debug)]
pub struct Column {
    title: &'static str,
    width: usize,
    is_right_aligned: bool,
}

impl Column {
    /// A left-aligned column that is as wide as its title.
    pub fn left(title: &'static str) -> Self {
        Self {
            title,
            width: length(title),
            is_right_aligned: false,
        }
    }

    /// A right-aligned column that is as wide as its title.
    pub fn right(title: &'static str) -> Self {
        Self {
            is_right_aligned: true,
            ..Self::left(title)
        }
    }

    /// Widens the column so that each of these cells fits.
    #[must_use]
    pub fn fitting(mut self, cells: impl IntoIterator<Item: AsRef<str>>) -> Self {
        for cell in cells {
            self.width = cell
                .as_ref()
                .lines()
                .map(length)
                .fold(self.width, usize::max);
        }
        self
    }
}

/// The layout of a table. The widths are fixed in advance, so that each row can be printed as soon
/// as it is known.
///
/// No cell is ever shortened. The last column is wrapped, and a cell of another column may have
/// line breaks. A first cell that is too wide gets a line of its own, and any other pushes its
/// neighbours to the right.
///
/// ```
/// use quorate_drawing::terminal::{Column, Table};
///
/// let models = Column::left("model").fitting(["figure-8"]);
/// let table = Table::new([models, Column::right("states"), Column::left("bounds")]);
/// assert_eq!(table.header(), "model     states  bounds\n");
/// assert_eq!(table.row(&["figure-8", "2,992", "4 terms"]), "figure-8   2,992  4 terms\n");
/// ```
#[derive(Clone, Debug)]
pub struct Table {
    columns: Vec<Column>,
    width: usize,
}

impl Table {
    /// A table with these columns, for the width of the terminal.
    pub fn new(columns: impl IntoIterator<Item = Column>) -> Self {
        Self {
            columns: columns.into_iter().collect(),
            width: width(),
        }
    }

    /// Widens the column with this index so that `cell` fits. A new header must follow.
    pub fn widen(&mut self, index: usize, cell: &str) {
        let column = &mut self.columns[index];
        column.width = column.width.max(length(cell));
    }

    /// The line with the titles of the columns.
    pub fn header(&self) -> String {
        let titles: Vec<&str> = self.columns.iter().map(|column| column.title).collect();
        self.row(&titles)
    }

    /// The lines of a row that has one cell for each column.
    pub fn row(&self, cells: &[impl AsRef<str>]) -> String {
        let mut cells: Vec<&str> = cells.iter().map(AsRef::as_ref).collect();
        let mut words = cells
            .pop()
            .unwrap_or_default()
            .split_whitespace()
            .peekable();
        let mut lines = Vec::new();
        if let (Some(first), Some(column)) = (cells.first_mut(), self.columns.first())
            && first.lines().any(|line| length(line) > column.width)
        {
            lines.push(std::mem::take(first).to_owned());
        }
        let fixed = self.columns.iter().take(cells.len());
        let start: usize = fixed.map(|column| column.width + GAP).sum();
        let has_room = start + LAST_COLUMN_MIN <= self.width;
        let heights = cells.iter().map(|cell| cell.lines().count());
        let height = heights.max().unwrap_or(0);
        for level in 0.. {
            let is_continuation = level >= height;
            if is_continuation && words.peek().is_none() {
                break;
            }
            let mut line = self.fixed_columns(&cells, level);
            if has_room || is_continuation {
                let mut place = if has_room { start } else { INDENT.len() };
                place = place.max(first_free_place(&line));
                // A line without other cells takes at least one word, however long it is.
                while let Some(word) =
                    words.next_if(|word| line.is_empty() || place + length(word) <= self.width)
                {
                    put(&mut line, place, word);
                    place = length(&line) + 1;
                }
            }
            lines.push(line.trim_end().to_owned());
        }
        fit_to(&lines.join("\n"), self.width) + "\n"
    }

    /// One line of the cells before the last column.
    fn fixed_columns(&self, cells: &[&str], level: usize) -> String {
        let mut line = String::new();
        let mut start = 0;
        for (cell, column) in cells.iter().zip(&self.columns) {
            if let Some(text) = cell.lines().nth(level) {
                let place = if column.is_right_aligned {
                    (start + column.width).saturating_sub(length(text))
                } else {
                    start
                };
                let place = place.max(first_free_place(&line));
                put(&mut line, place, text);
            }
            start += column.width + GAP;
        }
        line
    }
}

/// The first place at which a further cell can begin in this line.
fn first_free_place(line: &str) -> usize {
    if line.is_empty() {
        0
    } else {
        length(line) + GAP
    }
}

/// Pads a line with spaces up to `place`, and appends `text`.
fn put(line: &mut String, place: usize, text: &str) {
    *line += &" ".repeat(place.saturating_sub(length(line)));
    *line += text;
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table(width: usize) -> Table {
        let columns = vec![
            Column::left("model"),
            Column::left("result"),
            Column::right("states").fitting(["1,000,000"]),
            Column::left("bounds"),
        ];
        Table { columns, width }
    }

    #[test]
    fn the_last_column_wraps_beside_the_lines_of_other_cells() {
        let row = table(44).row(&[
            "two\nlines",
            "PASS",
            "12",
            "2 terms; no heartbeats; 9 fixed steps",
        ]);
        let expected = [
            "two    PASS           12  2 terms; no",
            "lines                     heartbeats; 9",
            "                          fixed steps",
        ];
        assert_eq!(row.lines().collect::<Vec<_>>(), expected);
    }

    #[test]
    fn a_wide_cell_uses_the_padding_of_its_neighbour() {
        let row = table(100).row(&["crash", "VIOLATION", "12", "1 term"]);
        assert_eq!(row, "crash  VIOLATION      12  1 term\n");
    }

    #[test]
    fn a_long_name_gets_a_line_of_its_own() {
        let row = table(100).row(&["figure-8", "PASS", "12", ""]);
        assert_eq!(row, "figure-8\n       PASS           12\n");
    }

    #[test]
    fn a_row_keeps_every_word_and_fits_at_any_width() {
        let cells = [
            "crash",
            "INCONCLUSIVE",
            "12,345,678,901",
            "2 terms; no heartbeats",
        ];
        for width in WIDTH_MIN..=WIDTH_MAX {
            let row = table(width).row(&cells);
            assert!(row.lines().all(|line| length(line) <= width), "{row}");
            assert!(
                row.split_whitespace().eq(cells.join(" ").split(' ')),
                "{row}"
            );
        }
    }

    #[test]
    fn only_long_lines_are_wrapped() {
        let text = "a  b\n  one two three\n\nfour five six\n";
        assert_eq!(
            fit_to(text, 10),
            "a  b\n  one two\n    three\n\nfour five\nsix\n"
        );
    }
}
