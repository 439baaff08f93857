//! The true atoms of one symbol at one node.

use std::hash::{Hash, Hasher};

use super::values::Value;
use crate::logic::{Column, Extent, Kind, Symbol};

/// The columns of a symbol's table. Local state leaves out its node, which is always the same.
pub(super) fn columns(symbol: &Symbol) -> &[Column] {
    &symbol.columns[usize::from(symbol.kind == Kind::Local)..]
}

/// True if a value in a table stands for the value `asked` too.
pub(super) fn covers(column: Column, given: Value, asked: Value) -> bool {
    match column.extent {
        Extent::Exact => asked == given,
        Extent::UpTo => asked <= given,
        Extent::From => asked >= given,
    }
}

pub(super) fn covers_row(columns: &[Column], given: &[Value], asked: &[Value]) -> bool {
    let mut cells = columns.iter().zip(given.iter().zip(asked));
    cells.all(|(column, (given, asked))| covers(*column, *given, *asked))
}

/// A sorted set of rows of one width. The table of a function has the result in its last column,
/// and no row whose result is 0.
#[derive(Clone, Debug, Eq)]
pub(super) struct Table {
    width: usize,
    /// Needed for the width 0, where the cells cannot tell whether there is a row.
    len: usize,
    cells: Vec<Value>,
}

/// True if two rows or lists of cells are equal. `==` would call `memcmp`, which on some processors
/// is very slow for an empty list, because its pointer dangles. Most tables are empty.
fn is_same(one: &[Value], other: &[Value]) -> bool {
    one.len() == other.len() && one.iter().zip(other).all(|(one, other)| one == other)
}

impl PartialEq for Table {
    fn eq(&self, other: &Self) -> bool {
        (self.width, self.len) == (other.width, other.len) && is_same(&self.cells, &other.cells)
    }
}

impl Hash for Table {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        (self.width, self.len, &self.cells).hash(hasher);
    }
}

impl Table {
    pub(super) fn new(symbol: &Symbol) -> Self {
        Self {
            width: columns(symbol).len(),
            len: 0,
            cells: Vec::new(),
        }
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn row(&self, index: usize) -> &[Value] {
        &self.cells[index * self.width..][..self.width]
    }

    pub(super) fn rows(&self) -> impl Iterator<Item = &[Value]> + Clone {
        (0..self.len).map(|index| self.row(index))
    }

    /// The index of the first row that is not less than `prefix`.
    fn lower_bound(&self, prefix: &[Value]) -> usize {
        let mut low = 0;
        let mut high = self.len;
        while low < high {
            let middle = low.midpoint(high);
            if self.row(middle) < prefix {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        low
    }

    pub(super) fn starting_with<'a>(
        &'a self,
        prefix: &[Value],
    ) -> impl Iterator<Item = &'a [Value]> {
        let rows = (self.lower_bound(prefix)..self.len).map(|index| self.row(index));
        rows.take_while(move |row| is_same(&row[..prefix.len()], prefix))
    }

    pub(super) fn has(&self, row: &[Value]) -> bool {
        self.starting_with(row).next().is_some()
    }

    /// True if the table has the row, or one whose ranges include it.
    pub(super) fn implies(&self, columns: &[Column], row: &[Value]) -> bool {
        let exact = columns.iter().take_while(|it| it.extent == Extent::Exact);
        let mut candidates = self.starting_with(&row[..exact.count()]);
        candidates.any(|given| covers_row(columns, given, row))
    }

    /// The result of a function.
    pub(super) fn result(&self, arguments: &[Value]) -> Value {
        let row = self.starting_with(arguments).next();
        row.map_or(0, |row| row[arguments.len()])
    }

    pub(super) fn insert(&mut self, row: &[Value]) {
        // Abstractions and actions mostly add rows in their order.
        let is_last = self.len == 0 || self.row(self.len - 1) < row;
        let index = if is_last {
            self.len
        } else {
            self.lower_bound(row)
        };
        if is_last || self.row(index) != row {
            self.cells.extend_from_slice(row);
            self.cells[index * self.width..].rotate_right(self.width);
            self.len += 1;
        }
    }

    /// Removes the first row that begins with `prefix`, if there is one.
    pub(super) fn remove(&mut self, prefix: &[Value]) {
        if self.has(prefix) {
            let start = self.lower_bound(prefix) * self.width;
            self.cells.drain(start..start + self.width);
            self.len -= 1;
        }
    }
}
