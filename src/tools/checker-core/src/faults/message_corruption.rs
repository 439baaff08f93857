//! Corrupted (*damaged*) copies of a *real* message, one that the correct protocol would send. A
//! Byzantine node sends such copies in a random run.
//!
//! A message that is built at random is almost always rejected for its first defect, so it tests
//! only a receiver's first condition. A real message with one defect passes all conditions but one.
//! For example, here are three copies of a certificate, of which n3 is the Byzantine sender:
//!
//! ```text
//! real       [Vote(view 1) by n0, Vote(view 1) by n1, Vote(view 1) by n3]
//! changed    [Vote(view 1) by n0, Vote(view 1) by n1, Vote(view 2) by n3]
//! dropped    [Vote(view 1) by n0,                     Vote(view 1) by n3]
//! repeated   [Vote(view 1) by n0, Vote(view 1) by n3, Vote(view 1) by n3]
//! ```
//!
//! The sender signs whatever it has changed with its own key, so every signature in a copy is
//! valid. The code works on [trees](crate::faults::message_tree), and so is compiled once for all
//! protocols.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

use quorate_machine::signatures::{is_genuine, sign};
use quorate_machine::{NodeId, NodeSet, Signature};
use serde_content::{Data, Number};

use crate::faults::message_tree::{AUTHOR, SIGNATURE, STATEMENT, author, decode};
use crate::faults::tampering::Tampering;
use crate::values::permutation::{Content, content, node_id, node_set};
use crate::values::rng::Rng;
use crate::values::symbolic_keys::{Symbolic, in_form};
use crate::values::tree::{parts_mut, parts_of};
use crate::values::value::{DynValue, fingerprint};

/// The most values that the copies of one message have together. A copy costs time in proportion
/// to its size, so a large message gets fewer of them.
const VALUES_MAX: usize = 25_000;
/// The number of copies for each edit of each field, unless the message is too large for that.
const COPIES_PER_EDIT: usize = 2;
/// One copy in this many has a second defect.
const COPIES_PER_SECOND_DEFECT: u64 = 5;
/// A new signature can move its value within a set, and then the signature around that set must be
/// made again. A copy is given up if it is still changing after so many times.
const SIGNINGS_MAX: usize = 4;

/// A way to change one value in a message.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Edit {
    /// Puts a value of the same type from this or another message in its place.
    Replace,
    /// Moves a number, a node or another plain value to one nearby, or empties an `Option`.
    Nudge,
    /// Makes a Byzantine node the author of a signed value.
    SignAnew,
    /// Removes an element of a collection.
    Drop,
    /// Adds an element of a collection of the same type.
    Insert,
    /// Adds an element a second time.
    Repeat,
    /// Adds an element a second time in place of another, so that the length stays.
    RepeatInPlace,
    /// Exchanges two elements.
    Swap,
}

/// A value inside a message.
struct Site<'a> {
    value: &'a Content,
    /// The position of the value among its neighbours, at each level from the root on.
    path: Vec<usize>,
    /// Stands for the fields that lead to the value. All elements of a collection share it.
    field: u64,
    /// Stands for the type of the value, as far as a tree shows it.
    kind: u64,
}

impl<'a> Site<'a> {
    /// All values in a message, the message itself first. The authors and signatures of signed
    /// values are left out, since they follow from who has made the change.
    fn all_in(message: &'a Content) -> Vec<Self> {
        let mut sites = Vec::new();
        let root = Self {
            value: message,
            path: Vec::new(),
            field: 0,
            kind: named_kind(message).unwrap_or(0),
        };
        root.add_to(&mut sites);
        sites
    }

    fn add_to(self, sites: &mut Vec<Self>) {
        let is_plain = node_id(self.value).is_some() || node_set(self.value).is_some();
        let is_signed = author(self.value).is_some();
        let inner: Vec<Self> = parts_of(self.value)
            .into_iter()
            .enumerate()
            .filter(|(position, _)| !is_plain && (!is_signed || *position == STATEMENT))
            .map(|(position, part)| self.inner(position, part))
            .collect();
        sites.push(self);
        for site in inner {
            site.add_to(sites);
        }
    }

    fn inner(&self, position: usize, value: &'a Content) -> Self {
        let label = if let Content::Seq(_) = self.value {
            (0, 0)
        } else if let Content::Map(_) = self.value {
            (0, position % 2)
        } else if let Content::Enum(outer) = self.value {
            (outer.variant_index, position)
        } else {
            (0, position)
        };
        Self {
            value,
            path: [&self.path[..], &[position]].concat(),
            field: fingerprint(&(self.field, label)),
            // A number or a list has no name, so it is known by the field that holds it.
            kind: named_kind(value).unwrap_or_else(|| fingerprint(&(self.kind, label))),
        }
    }

    fn edits(&self) -> &'static [Edit] {
        use Edit::{Drop, Insert, Nudge, Repeat, RepeatInPlace, Replace, SignAnew, Swap};
        match self.value {
            _ if author(self.value).is_some() => &[Replace, SignAnew],
            _ if node_id(self.value).is_some() || node_set(self.value).is_some() => &[Nudge],
            Content::Seq(elements) if elements.is_empty() => &[Replace, Insert],
            Content::Seq(_) => &[Replace, Drop, Insert, Repeat, RepeatInPlace, Swap],
            Content::Map(_) => &[Replace, Drop, Insert, Swap],
            Content::Struct(_) | Content::Tuple(_) => &[Replace],
            Content::Enum(value) if value.data != Data::Unit => &[Replace],
            Content::Unit => &[],
            Content::Enum(_)
            | Content::Option(_)
            | Content::Bool(_)
            | Content::Number(_)
            | Content::Char(_)
            | Content::String(_)
            | Content::Bytes(_) => &[Replace, Nudge],
        }
    }
}

/// Stands for the type of a struct or an enum. That of a `Signed` includes its statement's.
fn named_kind(value: &Content) -> Option<u64> {
    if author(value).is_some() {
        Some(fingerprint(&named_kind(parts_of(value)[STATEMENT])))
    } else if let Content::Struct(value) = value {
        Some(fingerprint(&value.name))
    } else if let Content::Enum(value) = value {
        Some(fingerprint(&value.name))
    } else {
        None
    }
}

/// The Byzantine sender of damaged copies, and the nodes around it.
#[derive(Clone, Copy)]
pub(crate) struct Sender {
    pub(crate) id: NodeId,
    /// The nodes whose keys it has, itself included.
    pub(crate) byzantine: NodeSet,
    pub(crate) all: NodeSet,
}

/// Returns distinct copies of `message`, most of them with one defect. Each field gets its share,
/// however many elements its collections have. The messages in `known` provide further values.
pub(crate) fn damaged_copies(
    tampering: &Tampering,
    sender: Sender,
    message: &DynValue,
    known: &[DynValue],
    rng: &mut Rng,
) -> Vec<DynValue> {
    let tree = tampering.tree(message);
    let others: Vec<Content> = known
        .iter()
        .map(|message| tampering.tree(message))
        .collect();
    let mut by_kind: BTreeMap<u64, Vec<&Content>> = BTreeMap::new();
    for site in others.iter().chain([&tree]).flat_map(Site::all_in) {
        by_kind.entry(site.kind).or_default().push(site.value);
    }
    let sites = Site::all_in(&tree);
    let defects = possible_defects(&sites, rng);
    let count = (COPIES_PER_EDIT * defects.len()).min(VALUES_MAX.div_ceil(sites.len()));
    let mut editor = Editor {
        sender,
        by_kind,
        rng,
    };
    let mut copies = BTreeSet::new();
    for (edit, candidates) in defects.iter().cycle().take(count) {
        let mut copy = tree.clone();
        editor.edit_any(&mut copy, candidates, *edit);
        if editor.rng.one_in(COPIES_PER_SECOND_DEFECT) {
            let (edit, candidates) = &defects[editor.rng.any_index(defects.len())];
            editor.edit_any(&mut copy, candidates, *edit);
        }
        if copy != tree {
            copies.extend(signed_message(tampering, sender, copy));
        }
    }
    copies.remove(message);
    copies.into_iter().collect()
}

/// Each edit of each field, with the values that stand in that field, in a random order.
fn possible_defects<'s, 'a>(
    sites: &'s [Site<'a>],
    rng: &mut Rng,
) -> Vec<(Edit, Vec<&'s Site<'a>>)> {
    let mut by_field: BTreeMap<(u64, Edit), Vec<&Site<'_>>> = BTreeMap::new();
    for site in sites {
        for edit in site.edits() {
            by_field.entry((site.field, *edit)).or_default().push(site);
        }
    }
    let mut defects: Vec<_> = by_field
        .into_iter()
        .map(|((_, edit), sites)| (edit, sites))
        .collect();
    defects.sort_by_cached_key(|_| rng.below(1 << 31));
    defects
}

struct Editor<'a> {
    sender: Sender,
    /// The values of all known messages, by the kinds of their sites.
    by_kind: BTreeMap<u64, Vec<&'a Content>>,
    rng: &'a mut Rng,
}

impl<'a> Editor<'a> {
    /// Edits one of the `candidates` in a copy of their message. An earlier edit may have removed
    /// the one that is drawn, and then nothing happens.
    fn edit_any(&mut self, message: &mut Content, candidates: &[&Site<'_>], edit: Edit) {
        let site = self.rng.any_of(candidates);
        let found = site.path.iter().try_fold(message, |value, position| {
            parts_mut(value).into_iter().nth(*position)
        });
        let Some(value) = found else {
            return;
        };
        match edit {
            Edit::Replace => value.clone_from(self.other_than(site)),
            Edit::Nudge => self.nudge(value),
            Edit::SignAnew => self.sign_anew(value),
            Edit::Drop | Edit::Insert | Edit::Repeat | Edit::RepeatInPlace | Edit::Swap => {
                let other = self.other_than(site);
                if let Content::Seq(elements) = value {
                    self.edit_list(elements, other, edit);
                } else if let Content::Map(entries) = value {
                    self.edit_map(entries, other, edit);
                }
            }
        }
    }

    /// A known value of the site's kind, which differs from the site's own if one is soon found.
    fn other_than(&mut self, site: &Site<'_>) -> &'a Content {
        let alike = &self.by_kind[&site.kind];
        let drawn = [(); 8].map(|()| self.rng.any_of(alike));
        let different = drawn.into_iter().find(|candidate| *candidate != site.value);
        different.unwrap_or(drawn[0])
    }

    fn edit_list(&mut self, elements: &mut Vec<Content>, other: &Content, edit: Edit) {
        if edit == Edit::Insert {
            let place = self.rng.any_index(elements.len() + 1);
            let new = self.rng.pick(&parts_of(other));
            elements.splice(place..place, new.cloned());
            return;
        }
        if elements.is_empty() {
            return;
        }
        // A set can hold an element twice only with two signatures, which takes its author's key.
        let is_own = |at: &usize| self.is_own(&elements[*at]);
        let own: Vec<usize> = (0..elements.len()).filter(is_own).collect();
        let any = self.rng.any_index(elements.len());
        let source = self.rng.pick(&own).unwrap_or(any);
        let target = (source + 1 + self.rng.any_index(elements.len() - 1)) % elements.len();
        let mut repeated = elements[source].clone();
        if !own.is_empty() {
            self.sign_anew(&mut repeated);
        }
        match edit {
            Edit::Drop => drop(elements.remove(any)),
            Edit::Repeat => elements.insert(source, repeated),
            Edit::RepeatInPlace => elements[target] = repeated,
            Edit::Swap => elements.swap(source, target),
            Edit::Replace | Edit::Nudge | Edit::SignAnew | Edit::Insert => {}
        }
    }

    fn edit_map(&mut self, entries: &mut Vec<(Content, Content)>, other: &Content, edit: Edit) {
        let [one, another] = [(); 2].map(|()| self.rng.any_index(entries.len()));
        if let (Edit::Insert, Content::Map(others)) = (edit, other) {
            entries.extend(self.rng.pick(others));
        } else if edit == Edit::Drop && !entries.is_empty() {
            entries.remove(one);
        } else if !entries.is_empty() {
            let value = entries[one].1.clone();
            entries[one].1 = std::mem::replace(&mut entries[another].1, value);
        }
    }

    fn is_own(&self, value: &Content) -> bool {
        author(value).is_some_and(|by| self.sender.byzantine.contains(by))
    }

    /// Gives a signed value of a Byzantine node another valid signature. The value of a correct
    /// node gets a Byzantine author, whose signature is made later.
    fn sign_anew(&mut self, value: &mut Content) {
        let Some(by) = author(value) else {
            return;
        };
        let mut parts = parts_mut(value);
        if !self.sender.byzantine.contains(by) {
            let by = self.rng.any_node(self.sender.byzantine);
            *parts[AUTHOR] = content(&by.unwrap_or(self.sender.id));
        } else if let Some(signature) = decode::<Signature>(parts[SIGNATURE]) {
            *parts[SIGNATURE] = content(&in_form(signature, 1));
        }
    }

    fn nudge(&mut self, value: &mut Content) {
        let all = self.sender.all;
        if let Some(id) = node_id(value) {
            let other = self.rng.any_node(all.difference(id.into()));
            *value = content(&other.unwrap_or(id));
            return;
        } else if let Some(set) = node_set(value) {
            let toggled = NodeSet::from_iter(self.rng.any_node(all));
            *value = content(&set.union(toggled).difference(set.intersection(toggled)));
            return;
        }
        // Many protocols give each node the same role again after as many rounds as there are
        // nodes.
        let rotation = i8::try_from(all.len()).unwrap_or(i8::MAX);
        let step = self.rng.any_of(&[1, 1, -1, -1, rotation]);
        match value {
            Content::Number(number) => *number = moved(*number, step),
            Content::Bool(truth) => *truth = !*truth,
            Content::Char(letter) => {
                let code = u32::from(*letter).saturating_add_signed(step.into());
                *letter = char::from_u32(code).unwrap_or(*letter);
            }
            Content::String(text) if step < 0 => drop(text.to_mut().pop()),
            Content::String(text) => text.to_mut().push('x'),
            Content::Bytes(bytes) if step < 0 => drop(bytes.to_mut().pop()),
            Content::Bytes(bytes) => bytes.to_mut().push(0),
            Content::Option(part) => *part = None,
            // If the other variant has fields, or does not exist, the copy cannot be decoded.
            Content::Enum(variant) => {
                variant.variant_index = variant.variant_index.saturating_add_signed(step.into());
            }
            Content::Unit
            | Content::Seq(_)
            | Content::Map(_)
            | Content::Struct(_)
            | Content::Tuple(_) => {}
        }
    }
}

/// Adds `step` to a whole number, as far as its type allows.
fn moved(number: Number, step: i8) -> Number {
    match number {
        Number::U8(number) => number.saturating_add_signed(step).into(),
        Number::U16(number) => number.saturating_add_signed(step.into()).into(),
        Number::U32(number) => number.saturating_add_signed(step.into()).into(),
        Number::U64(number) => number.saturating_add_signed(step.into()).into(),
        Number::U128(number) => number.saturating_add_signed(step.into()).into(),
        Number::I8(number) => number.saturating_add(step).into(),
        Number::I16(number) => number.saturating_add(step.into()).into(),
        Number::I32(number) => number.saturating_add(step.into()).into(),
        Number::I64(number) => number.saturating_add(step.into()).into(),
        Number::I128(number) => number.saturating_add(step.into()).into(),
        // A message has no floating-point numbers, since it must have an order.
        Number::F32(_) | Number::F64(_) | _ => number,
    }
}

/// The message of an edited tree, with valid signatures. Returns `None` if the tree is no message.
fn signed_message(tampering: &Tampering, sender: Sender, mut tree: Content) -> Option<DynValue> {
    for _ in 0..SIGNINGS_MAX {
        sort_maps(&mut tree);
        // A signature covers the message as its receiver decodes it, with each set in order.
        let message = tampering.decode(&postcard::to_vec(&tree).ok()?)?;
        tree = tampering.tree(&message);
        if !sign_changes(&mut tree, sender) {
            return Some(message);
        }
    }
    None
}

/// Puts the keys of each map in order, each once, since the decoder of a `Map` requires that.
fn sort_maps(value: &mut Content) {
    parts_mut(value).into_iter().for_each(sort_maps);
    if let Content::Map(entries) = value {
        entries.sort_by(|one, other| one.0.partial_cmp(&other.0).unwrap_or(Ordering::Equal));
        entries.dedup_by(|one, other| one.0 == other.0);
    }
}

/// Signs each value whose signature no longer fits, from the inside out. A value of a correct node
/// becomes one of the sender. Returns false if all signatures were valid.
fn sign_changes(value: &mut Content, sender: Sender) -> bool {
    let Some(mut by) = author(value) else {
        let mut has_signed = false;
        for part in parts_mut(value) {
            has_signed |= sign_changes(part, sender);
        }
        return has_signed;
    };
    if is_genuine(&Symbolic(by), value) {
        return false;
    }
    if !sender.byzantine.contains(by) {
        by = sender.id;
    }
    let mut parts = parts_mut(value);
    sign_changes(parts[STATEMENT], sender);
    *parts[AUTHOR] = content(&by);
    *parts[SIGNATURE] = content(&sign(&Symbolic(by), &*parts[STATEMENT]));
    true
}
