//! Looks into encoded values without knowing their types.
//!
//! A struct is a map from the names of its fields to their values. A variant with data is a map
//! with one entry, and a variant without data is its name. Tuples and sequences are lists.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use rmp::Marker;
use rmp::decode::{read_array_len, read_map_len, read_str_from_slice};
use serde::Deserialize;
use serde::de::IgnoredAny;

use super::{DEPTH_MAX, Undecodable};

/// The outermost level of a value. Its parts are still encoded.
enum Node<'a> {
    Map(Vec<Part<'a>>),
    List(Vec<Part<'a>>),
    /// A number, a string, or bytes that are no value at all.
    Leaf,
}

/// An entry of a map, or an element of a list, whose key is then empty.
#[derive(Clone, Copy)]
struct Part<'a> {
    position: usize,
    key: &'a [u8],
    value: &'a [u8],
}

impl<'a> Node<'a> {
    fn of(bytes: &'a [u8]) -> Self {
        let mut rest = bytes;
        if let Ok(count) = read_map_len(&mut rest) {
            return parts(rest, count, true).map_or(Self::Leaf, Self::Map);
        }
        let mut rest = bytes;
        if let Ok(count) = read_array_len(&mut rest) {
            return parts(rest, count, false).map_or(Self::Leaf, Self::List);
        }
        Self::Leaf
    }
}

/// Splits bytes into `count` parts. Returns `None` unless they are exactly that.
fn parts(mut rest: &[u8], count: u32, has_keys: bool) -> Option<Vec<Part<'_>>> {
    let mut parts = Vec::new();
    for _ in 0..count {
        let key = if has_keys { take(&mut rest)? } else { &[] };
        let value = take(&mut rest)?;
        parts.push(Part {
            position: parts.len(),
            key,
            value,
        });
    }
    rest.is_empty().then_some(parts)
}

/// Removes the first value from `rest`, and returns its bytes.
fn take<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let all = *rest;
    let mut deserializer = rmp_serde::Deserializer::new(&mut *rest);
    deserializer.set_max_depth(DEPTH_MAX);
    IgnoredAny::deserialize(&mut deserializer).ok()?;
    Some(&all[..all.len() - rest.len()])
}

fn as_text(bytes: &[u8]) -> Option<&str> {
    let (text, rest) = read_str_from_slice(bytes).ok()?;
    rest.is_empty().then_some(text)
}

/// True for `None`, `false`, 0, and an empty string or collection.
fn is_blank(bytes: &[u8]) -> bool {
    let blank = [
        Marker::Null,
        Marker::False,
        Marker::FixPos(0),
        Marker::FixStr(0),
        Marker::FixArray(0),
        Marker::FixMap(0),
    ];
    blank.iter().any(|marker| bytes == [marker.to_u8()])
}

impl Part<'_> {
    /// Puts this part's name, or else its position, before a path within it.
    fn join(&self, path: &str) -> String {
        let name = as_text(self.key).map_or_else(|| format!("#{}", self.position), String::from);
        if path.is_empty() {
            name
        } else {
            format!("{name}.{path}")
        }
    }

    /// An error within this part, as seen from the value around it.
    fn leads_to(&self, error: Undecodable) -> Undecodable {
        let path = self.join(&error.path);
        Undecodable { path, ..error }
    }
}

/// The path to the innermost part of a value that holds the byte at `offset`.
pub(super) fn path_to(bytes: &[u8], offset: usize) -> String {
    let (Node::Map(parts) | Node::List(parts)) = Node::of(bytes) else {
        return String::new();
    };
    // The parts lie back to back, and the last one ends with the value.
    let mut end = bytes.len();
    for part in parts.iter().rev() {
        let value_start = end - part.value.len();
        end = value_start - part.key.len();
        if end <= offset {
            let within = offset.checked_sub(value_start);
            let path = within.map(|offset| path_to(part.value, offset));
            return part.join(&path.unwrap_or_default());
        }
    }
    String::new()
}

/// Checks that a value has all the data of the bytes from which it was decoded.
///
/// `again` is the encoding of that value. It may have further fields, and its parts may have
/// another order. `gives_the_value` tells whether some other bytes are decoded as the same value.
pub(super) fn check_kept(
    stored: &[u8],
    again: &[u8],
    gives_the_value: &dyn Fn(&[u8]) -> bool,
) -> Result<(), Undecodable> {
    let mut comparison = Comparison {
        whole: stored,
        gives_the_value,
        known_names: BTreeSet::new(),
        probes_left: PROBES_MAX,
        bytes_left: (stored.len() + again.len()).saturating_mul(PASSES_MAX),
    };
    comparison.compare(stored, again)
}

// These two limits keep the time linear, whatever a Byzantine member sends.

/// The count of times that a comparison may pass over its bytes. A level of nesting takes one pass.
const PASSES_MAX: usize = DEPTH_MAX;
/// The count of times that a comparison may decode the bytes again, to find out about a name.
const PROBES_MAX: usize = 32;

struct Comparison<'a> {
    /// All stored bytes. Each stored part is a slice of these.
    whole: &'a [u8],
    gives_the_value: &'a dyn Fn(&[u8]) -> bool,
    known_names: BTreeSet<&'a [u8]>,
    probes_left: usize,
    bytes_left: usize,
}

impl<'a> Comparison<'a> {
    fn compare(&mut self, stored: &'a [u8], again: &[u8]) -> Result<(), Undecodable> {
        if stored == again {
            return Ok(());
        }
        let Some((stored_node, again_node)) = self.open(stored).zip(self.open(again)) else {
            return Err(misfit("the stored value has too many differences"));
        };
        match (stored_node, again_node) {
            (Node::Map(stored), Node::Map(_)) if is_signed(&stored) => Err(misfit(
                "the type of a signed statement has changed, so its signature no longer holds",
            )),
            (Node::Map(stored), Node::Map(again)) => self.compare_maps(&stored, &again),
            (Node::List(stored), Node::List(again)) => self.compare_lists(&stored, &again),
            _ => match as_text(stored).zip(as_text(again)) {
                Some(_) if self.is_known_name(stored) => Ok(()),
                Some((name, _)) => Err(misfit(&format!("the type has no place for `{name}`"))),
                None => Err(misfit("the stored value has another type")),
            },
        }
    }

    /// Returns `None` once the comparison has taken too long.
    fn open<'b>(&mut self, bytes: &'b [u8]) -> Option<Node<'b>> {
        self.bytes_left = self.bytes_left.saturating_sub(bytes.len());
        (self.bytes_left > 0).then(|| Node::of(bytes))
    }

    /// True if the type knows a stored name that it no longer writes, as it does through an
    /// `alias`. If it does not, the name can be spoilt without any effect on the decoded value.
    fn is_known_name(&mut self, name: &'a [u8]) -> bool {
        if !self.known_names.contains(name) && self.probes_left > 0 {
            self.probes_left -= 1;
            let end = name.as_ptr().addr() - self.whole.as_ptr().addr() + name.len();
            let mut spoilt = self.whole.to_vec();
            spoilt[end - 1] = 0;
            if !(self.gives_the_value)(&spoilt) {
                self.known_names.insert(name);
            }
        }
        self.known_names.contains(name)
    }

    fn compare_maps(&mut self, stored: &[Part<'a>], again: &[Part<'_>]) -> Result<(), Undecodable> {
        let mut unmatched: BTreeMap<_, _> = again.iter().map(|it| (it.key, it.value)).collect();
        let mut missing = Vec::new();
        for part in stored {
            match unmatched.remove(part.key) {
                Some(value) => self
                    .compare(part.value, value)
                    .map_err(|error| part.leads_to(error))?,
                None => missing.push(*part),
            }
        }
        let mut added = again.to_vec();
        added.retain(|part| unmatched.contains_key(part.key));
        // A blank field is no loss. That lets an older program read what a newer one has written,
        // as long as the new fields are unused. But if a field was added too, the blank one may
        // have been renamed without an `alias`, and `Some(0)` must not become `None`.
        if added.is_empty() {
            missing.retain(|part| !is_blank(part.value));
        }
        let are_in_order = missing.len() == added.len()
            && missing
                .iter()
                .zip(&added)
                .all(|(part, other)| self.is_counterpart(part, other));
        if are_in_order {
            return Ok(());
        }
        match self.without_counterpart(&missing, &added) {
            Some(part) => Err(part.leads_to(misfit(LOST))),
            None => Ok(()),
        }
    }

    fn compare_lists(
        &mut self,
        stored: &[Part<'a>],
        again: &[Part<'_>],
    ) -> Result<(), Undecodable> {
        let in_order = stored.iter().try_for_each(|part| {
            let compared = match again.get(part.position) {
                Some(other) => self.compare(part.value, other.value),
                None => Err(misfit(LOST)),
            };
            compared.map_err(|error| part.leads_to(error))
        });
        // The elements of a set change their order if the variants or fields of their type do.
        in_order.or_else(|error| match self.without_counterpart(stored, again) {
            Some(_) => Err(error),
            None => Ok(()),
        })
    }

    /// Matches the stored parts with `others`, in any order. Returns one that is left over.
    fn without_counterpart(
        &mut self,
        stored: &[Part<'a>],
        others: &[Part<'_>],
    ) -> Option<Part<'a>> {
        let mut others = VecDeque::from(self.by_weight(others));
        self.by_weight(stored).into_iter().find(|part| {
            let position = others.iter().position(|it| self.is_counterpart(part, it));
            self.bytes_left == 0 || position.and_then(|it| others.remove(it)).is_none()
        })
    }

    /// True if `other` has the content of `part`, under another name or a key of an edited type.
    fn is_counterpart(&mut self, part: &Part<'a>, other: &Part<'_>) -> bool {
        let is_renamed = as_text(part.key).and(as_text(other.key)).is_some();
        is_renamed && part.value == other.value
            || self.compare(part.key, other.key).is_ok()
                && self.compare(part.value, other.value).is_ok()
    }

    /// Sorts the entries of a map by their keys, or the elements of a list, so that counterparts
    /// come to nearly the same position.
    fn by_weight<'b>(&mut self, parts: &[Part<'b>]) -> Vec<Part<'b>> {
        let mut sorted = parts.to_vec();
        sorted.sort_by_cached_key(|it| {
            self.weight(if it.key.is_empty() { it.value } else { it.key })
        });
        sorted
    }

    /// A sum of hashes of the numbers and strings in a value, without the names of its fields. A
    /// new order of the fields does not change it, and a new field adds the same to each element's.
    fn weight(&mut self, bytes: &[u8]) -> u64 {
        match self.open(bytes) {
            Some(Node::Map(parts) | Node::List(parts)) => {
                parts.iter().map(|part| self.weight(part.value)).sum()
            }
            // FNV-1a. The hash is short, so that the sum cannot overflow.
            Some(Node::Leaf) if !is_blank(bytes) => {
                let mix =
                    |hash: u32, byte: &u8| (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193);
                bytes.iter().fold(0x811c_9dc5, mix).into()
            }
            Some(Node::Leaf) | None => 0,
        }
    }
}

/// True for the fields of a [`Signed`](crate::Signed).
fn is_signed(fields: &[Part<'_>]) -> bool {
    let names = fields.iter().map(|field| as_text(field.key));
    names.eq(["by", "value", "signature"].map(Some))
}

const LOST: &str = "the type has no place for a stored value";

fn misfit(reason: &str) -> Undecodable {
    Undecodable {
        path: String::new(),
        reason: reason.into(),
    }
}
