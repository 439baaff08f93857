//! The true atoms of one symbol at one node.

use std::cmp::Ordering;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use super::values::Value;
use crate::logic::{Column, Extent, Kind, Symbol};

/// The columns of a symbol's table. Local state leaves out its node, which is always the same.
pub(super) fn columns(symbol: &Symbol) -> &[Column] {
    &symbol.columns[usize::from(symbol.kind == Kind::Local)..]
}

/// The number of columns before the first one with a range.
pub(super) fn exact_count(columns: &[Column]) -> usize {
    let exact = columns
        .iter()
        .take_while(|column| column.extent == Extent::Exact);
    exact.count()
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

/// A table of at most so many rows has one page, and no page has more than twice as many.
const PAGE_ROWS: usize = 32;

/// A sorted set of rows of one width. The table of a function has the result in its last column,
/// and no row whose result is 0.
///
/// The rows are kept in pages, which the copies of a table share. So to copy a long table, to
/// change a row and to compare the copy with the original all take little time.
#[derive(Clone, Debug, Eq)]
pub(super) struct Table {
    width: usize,
    len: usize,
    /// All pages but the last. None is empty.
    earlier: Vec<Arc<Page>>,
    /// Most tables have only this page. It is empty only if the table is.
    last: Page,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Page {
    /// Needed for the width 0, where the cells cannot tell whether there is a row.
    len: usize,
    cells: Vec<Value>,
}

impl Page {
    fn row(&self, width: usize, index: usize) -> &[Value] {
        &self.cells[index * width..][..width]
    }

    /// The index of the first row that is not less than `prefix`.
    fn lower_bound(&self, width: usize, prefix: &[Value]) -> usize {
        let mut low = 0;
        let mut high = self.len;
        while low < high {
            let middle = low.midpoint(high);
            if self.row(width, middle) < prefix {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        low
    }
}

/// An iterator over the rows of a table, in ascending order. It may begin at any row.
#[derive(Clone)]
pub(super) struct Rows<'a> {
    table: &'a Table,
    page: usize,
    /// The index of the next row in its page. It is within the page unless no row is left.
    index: usize,
}

impl<'a> Rows<'a> {
    fn peek(&self) -> Option<&'a [Value]> {
        let page = self.table.page(self.page);
        (self.index < page.len).then(|| page.row(self.table.width, self.index))
    }

    /// The page that begins with the next row, unless that is the last page.
    fn next_page(&self) -> Option<&'a Arc<Page>> {
        self.table
            .earlier
            .get(self.page)
            .filter(|_| self.index == 0)
    }
}

impl<'a> Iterator for Rows<'a> {
    type Item = &'a [Value];

    fn next(&mut self) -> Option<&'a [Value]> {
        let row = self.peek()?;
        self.index += 1;
        let page = self.table.earlier.get(self.page);
        if page.is_some_and(|page| page.len == self.index) {
            self.page += 1;
            self.index = 0;
        }
        Some(row)
    }
}

/// True if two rows or lists of cells are equal. `==` would call `memcmp`, which on some processors
/// is very slow for an empty list, because its pointer dangles. Most tables are empty.
fn is_same(one: &[Value], other: &[Value]) -> bool {
    one.len() == other.len() && one.iter().zip(other).all(|(one, other)| one == other)
}

impl PartialEq for Table {
    fn eq(&self, other: &Self) -> bool {
        if (self.width, self.len) != (other.width, other.len) {
            false
        } else if self.len <= PAGE_ROWS {
            is_same(&self.last.cells, &other.last.cells)
        } else {
            self.differences(other).next().is_none()
        }
    }
}

impl Hash for Table {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        if self.len <= PAGE_ROWS {
            (self.width, self.len, &self.last.cells).hash(hasher);
        } else {
            // Equal tables may be split into pages at different rows.
            self.len.hash(hasher);
            self.rows().for_each(|row| row.hash(hasher));
        }
    }
}

impl Table {
    pub(super) fn new(symbol: &Symbol) -> Self {
        Self {
            width: columns(symbol).len(),
            len: 0,
            earlier: Vec::new(),
            last: Page::default(),
        }
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    fn page(&self, number: usize) -> &Page {
        self.earlier.get(number).map_or(&self.last, |page| page)
    }

    fn page_mut(&mut self, number: usize) -> &mut Page {
        let page = self.earlier.get_mut(number);
        page.map_or(&mut self.last, Arc::make_mut)
    }

    pub(super) fn row(&self, mut index: usize) -> &[Value] {
        for page in &self.earlier {
            if index < page.len {
                return page.row(self.width, index);
            }
            index -= page.len;
        }
        self.last.row(self.width, index)
    }

    pub(super) fn rows(&self) -> Rows<'_> {
        Rows {
            table: self,
            page: 0,
            index: 0,
        }
    }

    /// The rows that are not less than `prefix`.
    fn rows_from(&self, prefix: &[Value]) -> Rows<'_> {
        let ends_before = |page: &Arc<Page>| page.row(self.width, page.len - 1) < prefix;
        let page = self.earlier.partition_point(ends_before);
        Rows {
            table: self,
            page,
            index: self.page(page).lower_bound(self.width, prefix),
        }
    }

    pub(super) fn starting_with<'a>(
        &'a self,
        prefix: &[Value],
    ) -> impl Iterator<Item = &'a [Value]> {
        let rows = self.rows_from(prefix);
        rows.take_while(move |row| is_same(&row[..prefix.len()], prefix))
    }

    /// The rows from `first` to `last`, each of which may be only the beginning of a row.
    pub(super) fn between<'a>(
        &'a self,
        first: &[Value],
        last: &[Value],
    ) -> impl Iterator<Item = &'a [Value]> + Clone {
        let rows = self.rows_from(first);
        rows.take_while(move |row| row[..last.len()] <= *last)
    }

    pub(super) fn has(&self, row: &[Value]) -> bool {
        self.starting_with(row).next().is_some()
    }

    /// True if the table has the row, or one whose ranges include it.
    pub(super) fn implies(&self, columns: &[Column], row: &[Value]) -> bool {
        let exact = exact_count(columns);
        // A range that ends below the value cannot include it.
        let is_up_to = columns
            .get(exact)
            .is_some_and(|column| column.extent == Extent::UpTo);
        self.rows_from(&row[..exact + usize::from(is_up_to)])
            .take_while(|given| is_same(&given[..exact], &row[..exact]))
            .any(|given| covers_row(columns, given, row))
    }

    /// The result of a function.
    pub(super) fn result(&self, arguments: &[Value]) -> Value {
        let row = self.starting_with(arguments).next();
        row.map_or(0, |row| row[arguments.len()])
    }

    /// The rows that just one of two tables has, in ascending order. Each comes with true if it is
    /// this table's.
    pub(super) fn differences<'a>(
        &'a self,
        other: &'a Self,
    ) -> impl Iterator<Item = (&'a [Value], bool)> {
        let (mut ours, mut theirs) = (self.rows(), other.rows());
        std::iter::from_fn(move || {
            loop {
                while let Some((one, other)) = ours.next_page().zip(theirs.next_page())
                    && Arc::ptr_eq(one, other)
                {
                    ours.page += 1;
                    theirs.page += 1;
                }
                let order = match (ours.peek(), theirs.peek()) {
                    (Some(one), Some(other)) => one.cmp(other),
                    (Some(_), None) => Ordering::Less,
                    (None, _) => Ordering::Greater,
                };
                match order {
                    Ordering::Less => return Some((ours.next()?, true)),
                    Ordering::Greater => return Some((theirs.next()?, false)),
                    Ordering::Equal => _ = (ours.next(), theirs.next()),
                }
            }
        })
    }

    pub(super) fn insert(&mut self, row: &[Value]) {
        let width = self.width;
        // Abstractions and actions mostly add rows in their order.
        let is_last = self.len == 0 || self.last.row(width, self.last.len - 1) < row;
        let (number, index) = if is_last {
            (self.earlier.len(), self.last.len)
        } else {
            let place = self.rows_from(row);
            if place.peek().is_some_and(|other| is_same(other, row)) {
                return;
            }
            (place.page, place.index)
        };
        self.len += 1;
        let page = self.page_mut(number);
        page.cells.extend_from_slice(row);
        page.cells[index * width..].rotate_right(width);
        page.len += 1;
        if page.len > 2 * PAGE_ROWS {
            let cells = page.cells.drain(..PAGE_ROWS * width).collect();
            page.len -= PAGE_ROWS;
            let len = PAGE_ROWS;
            self.earlier.insert(number, Arc::new(Page { len, cells }));
        }
    }

    /// Removes the first row that begins with `prefix`, if there is one.
    pub(super) fn remove(&mut self, prefix: &[Value]) {
        if !self.has(prefix) {
            return;
        }
        let width = self.width;
        let Rows {
            page: number,
            index,
            ..
        } = self.rows_from(prefix);
        self.len -= 1;
        let page = self.page_mut(number);
        page.cells.drain(index * width..(index + 1) * width);
        page.len -= 1;
        if page.len == 0 && number < self.earlier.len() {
            self.earlier.remove(number);
        }
        while (self.last.len == 0 || self.len <= PAGE_ROWS)
            && let Some(page) = self.earlier.pop()
        {
            self.last.cells.splice(..0, page.cells.iter().copied());
            self.last.len += page.len;
        }
    }

    /// Gives a function a result.
    pub(super) fn set(&mut self, arguments: &[Value], result: Value) {
        self.remove(arguments);
        if result != 0 {
            self.insert(&[arguments, &[result]].concat());
        }
    }
}
