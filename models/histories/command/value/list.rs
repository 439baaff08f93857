//! Lists of values, which can share their storage.

use std::cmp::Ordering;
use std::fmt::{self, Debug};
use std::hash::{Hash, Hasher};
use std::ops::Deref;
use std::sync::Arc;

use super::Value;

/// The items of a vector, list, set or array. Dereferences to a slice.
///
/// A set equals the list of its sorted elements, since JSON has no other way to write it.
#[derive(Clone)]
pub struct List {
    storage: Arc<Vec<Value>>,
    /// If true, the items are the `length` values of `storage` that begin at `start`. Otherwise
    /// they are the whole of `storage`.
    is_part: bool,
    start: u32,
    length: u16,
    is_set: bool,
}

impl List {
    fn whole(storage: Arc<Vec<Value>>) -> Self {
        Self {
            storage,
            is_part: false,
            start: 0,
            length: 0,
            is_set: false,
        }
    }

    /// The set of these elements, given in any order.
    pub fn set(mut elements: Vec<Value>) -> Self {
        elements.sort_unstable();
        Self {
            is_set: true,
            ..elements.into()
        }
    }

    /// True if the file had a set here, so that the order of the items means nothing.
    pub fn is_set(&self) -> bool {
        self.is_set
    }
}

impl Deref for List {
    type Target = [Value];

    fn deref(&self) -> &[Value] {
        if self.is_part {
            &self.storage[self.start as usize..][..self.length.into()]
        } else {
            &self.storage
        }
    }
}

impl From<Vec<Value>> for List {
    fn from(items: Vec<Value>) -> Self {
        Self::whole(Arc::new(items))
    }
}

impl<const N: usize> From<[Value; N]> for List {
    fn from(items: [Value; N]) -> Self {
        Vec::from(items).into()
    }
}

impl FromIterator<Value> for List {
    fn from_iter<I: IntoIterator<Item = Value>>(items: I) -> Self {
        Vec::from_iter(items).into()
    }
}

impl PartialEq for List {
    fn eq(&self, other: &Self) -> bool {
        **self == **other
    }
}

impl Eq for List {}

impl PartialOrd for List {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for List {
    fn cmp(&self, other: &Self) -> Ordering {
        (**self).cmp(other)
    }
}

impl Hash for List {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (**self).hash(state);
    }
}

impl Debug for List {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        (**self).fmt(f)
    }
}

/// A pool of allocations from short lists that are no longer needed, which the parser reuses for
/// new lists. `pack` releases thousands of lists at once, and system allocators are slow to free
/// that many.
#[derive(Default)]
pub(crate) struct Spares(Vec<Arc<Vec<Value>>>);

impl Spares {
    const CAPACITY_MAX: usize = 64;
    const COUNT_MAX: usize = 1 << 14;

    /// Moves `items[start..]` into a new list, reusing a spare allocation if there is one.
    pub(crate) fn list(&mut self, items: &mut Vec<Value>, start: usize) -> List {
        let mut storage = self.0.pop().unwrap_or_default();
        Arc::make_mut(&mut storage).extend(items.drain(start..));
        List::whole(storage)
    }

    /// Drops a value, and keeps the storage of its lists.
    pub(crate) fn recycle(&mut self, value: Value) {
        if let Value::List(List { mut storage, .. }) = value
            && storage.capacity() <= Self::CAPACITY_MAX
            && self.0.len() < Self::COUNT_MAX
            && let Some(items) = Arc::get_mut(&mut storage)
        {
            while let Some(item) = items.pop() {
                if matches!(item, Value::List(_)) {
                    self.recycle(item);
                }
            }
            self.0.push(storage);
        }
    }
}

/// Moves the items of all lists among `values` into one allocation, those of the lists within them
/// into a second, and so on. No value changes its meaning.
///
/// A list of integers that is a prefix of a later one takes no space. That is the usual case for
/// the reads of a list that only grows.
pub(crate) fn pack(values: &mut [Value], spares: &mut Spares) {
    let mut storage: Vec<Value> = Vec::new();
    let mut prefixes = Prefixes::default();
    /// A list, and the range of `storage` that now holds its items.
    struct Moved<'a> {
        list: &'a mut List,
        start: u32,
        length: u16,
    }
    let mut moved = Vec::new();
    for value in values.iter_mut().rev() {
        // A list whose length does not fit 16 bits gains nothing from sharing an allocation.
        if let Value::List(list) = value
            && let Ok(length) = u16::try_from(list.len())
            && let Ok(end) = u32::try_from(storage.len())
        {
            let start = prefixes.find(list, &storage).unwrap_or_else(|| {
                prefixes.insert(list, end);
                match Arc::get_mut(&mut list.storage) {
                    Some(items) if !list.is_part => storage.append(items),
                    Some(_) | None => storage.extend_from_slice(list),
                }
                end
            });
            moved.push(Moved {
                list,
                start,
                length,
            });
        }
    }
    if moved.is_empty() {
        return;
    }
    storage.shrink_to_fit();
    pack(&mut storage, spares);
    let storage = Arc::new(storage);
    for Moved {
        list,
        start,
        length,
    } in moved
    {
        let packed = List {
            storage: Arc::clone(&storage),
            is_part: true,
            start,
            length,
            is_set: list.is_set,
        };
        spares.recycle(Value::List(std::mem::replace(list, packed)));
    }
}

/// An index of the lists in a shared storage. It maps the hash of each all-integer prefix of a list
/// to the position at which that list starts.
#[derive(Default)]
struct Prefixes(foldhash::HashMap<u64, u32>);

impl Prefixes {
    /// The hash of each prefix that has only integers.
    fn hashes(items: &[Value]) -> impl Iterator<Item = u64> {
        items.iter().scan(1_u64, |hash, item| {
            let Value::Integer(number) = item else {
                return None;
            };
            // The step of FxHash. A collision costs only space, since `find` compares the items.
            let mixed = hash.rotate_left(5) ^ number.cast_unsigned();
            *hash = mixed.wrapping_mul(0x517c_c1b7_2722_0a95);
            Some(*hash)
        })
    }

    fn insert(&mut self, items: &[Value], start: u32) {
        self.0.extend(Self::hashes(items).map(|hash| (hash, start)));
    }

    fn find(&self, items: &[Value], storage: &[Value]) -> Option<u32> {
        let start = *self.0.get(&Self::hashes(items).last()?)?;
        storage[start as usize..]
            .starts_with(items)
            .then_some(start)
    }
}
