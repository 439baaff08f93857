//! Values as `Debug` prints them, and the differences between two of them.
//!
//! The text is split at brackets and commas. Text that cannot be parsed this way is left whole.

use std::collections::{HashMap, VecDeque};
use std::fmt;

use crate::counterexample::Node;

/// A value of up to this many bytes is always shown in full.
const SHORT: usize = 50;

/// A parsed value. Its text consists of `head` (up to and including any opening bracket), the
/// children, and `tail`.
#[derive(Default)]
pub(crate) struct Tree<'a> {
    /// The name of the field or the key in the map, if it has one.
    pub(crate) key: &'a str,
    pub(crate) text: &'a str,
    pub(crate) head: &'a str,
    pub(crate) children: Vec<Self>,
    pub(crate) tail: &'a str,
}

/// The offsets of those bytes of `text` that are among the ASCII characters `wanted`, and that
/// stand outside all string literals and brackets. The outermost brackets count as outside.
///
/// Every text is scanned once for each level of its brackets, and this crate is not optimised. With
/// the adapters of iterators in place of this loop, the scan took most of the time of the gallery.
pub(crate) fn outermost(text: &str, wanted: &[u8]) -> Vec<usize> {
    let bytes = text.as_bytes();
    let mut offsets = Vec::new();
    let mut depth = 0;
    let mut is_quoted = false;
    let mut is_escaped = false;
    let mut at = 0;
    while at < bytes.len() {
        let byte = bytes[at];
        is_quoted ^= byte == b'"' && !is_escaped;
        is_escaped = byte == b'\\' && !is_escaped;
        if !is_quoted {
            if matches!(byte, b')' | b']' | b'}') {
                depth -= 1;
            }
            if depth == 0 && wanted.contains(&byte) {
                offsets.push(at);
            }
            if matches!(byte, b'(' | b'[' | b'{') {
                depth += 1;
            }
        }
        at += 1;
    }
    offsets
}

/// Splits a text at the separators that are outside all brackets. A separator is ASCII, and not
/// empty.
fn split<'a>(text: &'a str, separator: &str) -> Vec<&'a str> {
    let mut parts = Vec::new();
    let mut start = 0;
    for at in outermost(text, &separator.as_bytes()[..1]) {
        if text[at..].starts_with(separator) {
            parts.push(&text[start..at]);
            start = at + separator.len();
        }
    }
    parts.extend((!text.is_empty()).then_some(&text[start..]));
    parts
}

/// Splits the text between two brackets into its elements. In a struct or a map, text without a key
/// belongs to the value before it, whose own `Debug` prints a comma.
fn elements(inner: &str, may_have_keys: bool) -> Vec<&str> {
    let has_key = |part: &str| split(part, ": ").len() > 1;
    let parts = split(inner, ", ");
    if !(may_have_keys && parts.first().is_some_and(|first| has_key(first))) {
        return parts;
    }
    let mut start = 0;
    let merged = parts.chunk_by(|_, next| !has_key(next)).map(|parts| {
        let with_commas: usize = parts.iter().map(|part| part.len() + ", ".len()).sum();
        start += with_commas;
        &inner[start - with_commas..start - ", ".len()]
    });
    merged.collect()
}

/// True if two texts differ at most in that some struct has more fields in one than in the other.
pub fn are_alike(one: &str, other: &str) -> bool {
    one == other || Tree::parse("", one).is_like(&Tree::parse("", other))
}

impl<'a> Tree<'a> {
    fn is_like(&self, other: &Self) -> bool {
        if self.children.len() > other.children.len() {
            return other.is_like(self);
        }
        let is_pair = |one: &Self, other: &Self| one.key == other.key && one.is_like(other);
        let mut others = other.children.iter();
        let may_differ = self.is_struct() && other.is_struct();
        // The tail begins with the closing bracket, if there is one.
        let rests = [self, other].map(|tree| tree.tail.trim_start().get(1..).unwrap_or_default());
        self.head == other.head
            && (may_differ || self.children.len() == other.children.len())
            && self
                .children
                .iter()
                .all(|one| others.any(|other| is_pair(one, other)))
            && are_alike(rests[0], rests[1])
    }

    pub(crate) fn parse(key: &'a str, text: &'a str) -> Self {
        let mut tree = Self {
            key,
            text,
            head: text,
            ..Self::default()
        };
        let mut brackets = outermost(text, b"([{}])").into_iter();
        if let (Some(open), Some(close)) = (brackets.next(), brackets.next()) {
            let start = close - text[open + 1..close].trim_start().len();
            let inner = text[start..close].trim_end();
            tree.head = &text[..start];
            tree.tail = &text[start + inner.len()..];
            for child in elements(inner, tree.head.contains('{')) {
                tree.children.push(match split(child, ": ")[..] {
                    [key, _, ..] if tree.head.contains('{') => {
                        Self::parse(key, &child[key.len() + 2..])
                    }
                    _ => Self::parse("", child),
                });
            }
        }
        tree
    }

    pub(crate) fn is_struct(&self) -> bool {
        let is_field = |child: &Self| !child.key.is_empty() && child.key.chars().all(is_in_name);
        self.head.ends_with(" { ") && self.children.iter().all(is_field)
    }

    /// True if the value is a struct, and no text follows it.
    pub(crate) fn has_fields(&self) -> bool {
        self.is_struct() && self.tail == " }"
    }

    /// The path of a child, given this value's path `own`. All elements of a collection share one
    /// path.
    pub(crate) fn path(&self, own: &str, child: &Self) -> String {
        format!("{own}.{}", if self.is_struct() { child.key } else { "" })
    }

    pub(crate) fn label(&self) -> String {
        if self.key.is_empty() {
            String::new()
        } else {
            format!("{}: ", self.key)
        }
    }

    /// True for a list in square brackets, in which the order matters.
    pub(crate) fn is_list(&self) -> bool {
        self.head.ends_with('[')
    }

    /// True for a list, a set or a map.
    pub(crate) fn is_collection(&self) -> bool {
        self.head.ends_with(['[', '{'])
    }

    /// For each child, the index of the corresponding child of `other`, which is an earlier or a
    /// later version of the same value.
    ///
    /// Fields and entries of maps correspond by their keys. The elements of two equally long lists
    /// correspond by their places, and any other elements only if they are equal.
    pub(crate) fn counterparts(&self, other: &Self) -> Vec<Option<usize>> {
        if !self.head.contains('{') && self.children.len() == other.children.len() {
            return (0..self.children.len()).map(Some).collect();
        }
        self.equal_counterparts(other)
    }

    /// As [`Self::counterparts`], but no elements correspond by their places.
    fn equal_counterparts(&self, other: &Self) -> Vec<Option<usize>> {
        let identity = |child: &Self| {
            if child.key.is_empty() {
                child.text
            } else {
                child.key
            }
        };
        let mut unmatched: HashMap<&str, VecDeque<usize>> = HashMap::new();
        for (at, child) in other.children.iter().enumerate() {
            unmatched.entry(identity(child)).or_default().push_back(at);
        }
        self.children
            .iter()
            .map(|child| unmatched.get_mut(identity(child))?.pop_front())
            .collect()
    }

    /// The children that are not among these [`counterparts`](Self::counterparts).
    pub(crate) fn children_except(&self, matched: &[Option<usize>]) -> Vec<&Self> {
        let mut children: Vec<Option<&Self>> = self.children.iter().map(Some).collect();
        for at in matched.iter().flatten() {
            children[*at] = None;
        }
        children.into_iter().flatten().collect()
    }

    /// True if the value is `None`, `()` or an empty collection.
    pub(crate) fn is_absent(&self) -> bool {
        ["{}", "[]", "()", "None"].contains(&self.text)
    }

    /// True if the value is zero, false, absent or empty, or a struct of such values.
    pub(crate) fn is_empty(&self) -> bool {
        ["", "{}", "[]", "()", "None", "false", "0"].contains(&self.text)
            || self.is_struct() && self.children.iter().all(Self::is_empty)
    }

    fn without_empty_fields(&self) -> String {
        // A short value is clearer as a whole: `Vote { granted: false }`.
        if self.text.len() <= SHORT || self.children.is_empty() {
            return self.text.to_owned();
        }
        let is_shown = |child: &&Self| !(self.is_struct() && child.is_empty());
        let mut shown: Vec<String> = self
            .children
            .iter()
            .filter(is_shown)
            .map(|child| child.label() + &child.without_empty_fields())
            .collect();
        if shown.len() < self.children.len() {
            shown.push("..".to_owned());
        }
        format!("{}{}{}", self.head, shown.join(", "), self.tail)
    }
}

/// One field in which two states of a node differ. Values and keys are whole, as `Debug` prints
/// them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// The part of the node that has the field: `durable`, `volatile` or `timers`.
    pub part: &'static str,
    /// The path of the field, such as `log.entries` or `votes[n1].term`.
    pub field: String,
    /// The way in which the field differs.
    pub edit: Edit,
}

/// The way in which a field differs between a first and a second state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Edit {
    /// The field has another value.
    Replaced {
        /// The value in the first state.
        old: String,
        /// The value in the second state.
        new: String,
    },
    /// The field is a collection, and has this element only in the second state.
    Gained(Element),
    /// The field is a collection, and has this element only in the first state.
    Lost(Element),
}

/// An element of a collection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Element {
    /// The key, if the collection is a map.
    pub key: Option<String>,
    /// The index, if the element was inserted into a list, and not appended.
    pub index: Option<usize>,
    /// The element itself, or the value of its key.
    pub value: String,
}

impl Element {
    fn of(child: &Tree<'_>, index: Option<usize>) -> Self {
        Self {
            key: (!child.key.is_empty()).then(|| child.key.to_owned()),
            index,
            value: child.text.to_owned(),
        }
    }

    /// The element in words, such as `n1: 3` or `B at index 1`. `print` formats each value.
    pub(crate) fn words(&self, print: &dyn Fn(&str) -> String) -> String {
        let key = self.key.as_ref().map(|key| format!("{}: ", print(key)));
        let index = self.index.map(|index| format!(" at index {index}"));
        key.unwrap_or_default() + &print(&self.value) + &index.unwrap_or_default()
    }
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let field = &self.field;
        match &self.edit {
            Edit::Replaced { old, new } => write!(f, "{field}: {} -> {}", brief(old), brief(new)),
            Edit::Gained(element) => write!(f, "{field} gains {}", element.words(&brief)),
            Edit::Lost(element) => write!(f, "{field} loses {}", element.words(&brief)),
        }
    }
}

/// A value as `Debug` prints it, but a long one without its empty fields.
pub(crate) fn brief(text: &str) -> String {
    Tree::parse("", text).without_empty_fields()
}

/// The innermost fields in which two states differ. A part that only one state has, such as the
/// volatile state before a crash, is not compared.
///
/// ```
/// use quorate_drawing::{Node, changes};
///
/// let node = |durable: &str| Node { durable: Some(durable.into()), ..Node::default() };
/// let old = node("Disk { term: 1, log: [A] }");
/// let new = node("Disk { term: 2, log: [A, B] }");
/// let words: Vec<String> = changes(&old, &new).iter().map(ToString::to_string).collect();
/// assert_eq!(words, ["term: 1 -> 2", "log gains B"]);
/// ```
pub fn changes(old: &Node, new: &Node) -> Vec<Change> {
    compare_nodes(old, new, false)
}

/// The fields in which two states differ, each with its value in both states. Unlike [`changes`],
/// this does not list the elements that a collection gains or loses. It reports the whole
/// collection as [replaced](Edit::Replaced).
pub fn differing_fields(one: &Node, other: &Node) -> Vec<Change> {
    compare_nodes(one, other, true)
}

fn compare_nodes(old: &Node, new: &Node, has_whole_collections: bool) -> Vec<Change> {
    let mut comparison = Comparison {
        has_whole_collections,
        ..Comparison::default()
    };
    for ((part, old), (_, new)) in old.parts().into_iter().zip(new.parts()) {
        // The earlier durable states only repeat the changes of the durable state.
        if let Some((old, new)) = old
            .zip(new)
            .filter(|(old, new)| part != "unflushed" && old != new)
        {
            let old = Tree::parse("", old);
            let new = Tree::parse("", new);
            let has_fields = new.is_struct() && old.head == new.head && old.tail == new.tail;
            comparison.part = part;
            comparison.compare(if has_fields { "" } else { part }, &old, &new);
        }
    }
    comparison.found
}

#[derive(Default)]
struct Comparison {
    part: &'static str,
    has_whole_collections: bool,
    found: Vec<Change>,
}

impl Comparison {
    fn add(&mut self, field: &str, edit: Edit) {
        self.found.push(Change {
            part: self.part,
            field: field.to_owned(),
            edit,
        });
    }

    fn add_whole(&mut self, field: &str, old: &Tree<'_>, new: &Tree<'_>) {
        let [old, new] = [old, new].map(|tree| tree.text.to_owned());
        self.add(field, Edit::Replaced { old, new });
    }

    /// Adds at least one change, unless the two values are equal.
    fn compare(&mut self, field: &str, old: &Tree<'_>, new: &Tree<'_>) {
        if old.text == new.text {
            return;
        }
        let is_short = old.text.len().max(new.text.len()) <= SHORT / 2;
        // `None -> Some(1)` and `Some(1) -> Some(2)` read best as a whole.
        let is_whole = (old.head, old.tail) != (new.head, new.tail)
            || is_short && !new.is_collection() && !new.is_struct();
        let count = self.found.len();
        if !is_whole {
            self.compare_children(field, old, new);
        }
        if self.found.len() == count {
            self.add_whole(field, old, new);
        }
    }

    /// Adds nothing if the elements have changed their order, which only the whole value shows.
    fn compare_children(&mut self, field: &str, old: &Tree<'_>, new: &Tree<'_>) {
        // The timers are printed as a list, but are a set.
        let is_timers = field == "timers" && self.part == "timers";
        let counterparts = if is_timers {
            new.equal_counterparts(old)
        } else {
            new.counterparts(old)
        };
        if !counterparts.iter().flatten().is_sorted() {
            return;
        }
        let lost = old.children_except(&counterparts);
        if !self.has_whole_collections {
            for child in lost {
                self.add(field, Edit::Lost(Element::of(child, None)));
            }
        } else if !lost.is_empty() || counterparts.contains(&None) {
            self.add_whole(field, old, new);
        }
        let is_ordered = new.is_list() && !is_timers;
        let last_kept = counterparts.iter().rposition(Option::is_some);
        for (at, (child, before)) in new.children.iter().zip(counterparts).enumerate() {
            let Some(before) = before else {
                let index = (is_ordered && Some(at) < last_kept).then_some(at);
                if !self.has_whole_collections {
                    self.add(field, Edit::Gained(Element::of(child, index)));
                }
                continue;
            };
            let inner = match child.key {
                "" if is_ordered && new.children.len() > 1 => format!("{field}[{at}]"),
                // Without their places, the changes of two members of a tuple could look alike.
                "" if !new.is_collection() && new.children.len() > 1 && field.is_empty() => {
                    at.to_string()
                }
                "" if !new.is_collection() && new.children.len() > 1 => format!("{field}.{at}"),
                "" => field.to_owned(),
                key if !new.is_struct() => format!("{field}[{key}]"),
                key if field.is_empty() => key.to_owned(),
                key => format!("{field}.{key}"),
            };
            self.compare(&inner, &old.children[before], child);
        }
    }
}

/// One field of a node's state. A durable and a volatile field may have the same path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Field<'a> {
    /// The part of the node that has the field: `durable` or `volatile`.
    pub part: &'static str,
    /// The path within that part, such as `log.entries`.
    pub path: String,
    /// The value, as `Debug` prints it.
    pub value: &'a str,
}

/// The fields of a node's durable and volatile state. A long struct is replaced by its own fields.
///
/// ```
/// use quorate_drawing::{Node, fields};
///
/// let node = Node { durable: Some("Disk { term: 1, log: [A] }".into()), ..Node::default() };
/// let found: Vec<_> = fields(&node).into_iter().map(|field| (field.path, field.value)).collect();
/// assert_eq!(found, [("term".to_owned(), "1"), ("log".to_owned(), "[A]")]);
/// ```
pub fn fields(node: &Node) -> Vec<Field<'_>> {
    fn add<'a>(part: &'static str, path: &str, tree: &Tree<'a>, found: &mut Vec<Field<'a>>) {
        for field in &tree.children {
            let path = format!("{path}{}", field.key);
            // A variant of an enum is a struct too, but its name would be lost.
            if field.has_fields() && field.children.len() > 3 {
                add(part, &format!("{path}."), field, found);
            } else {
                let value = field.text;
                found.push(Field { part, path, value });
            }
        }
    }
    let mut found = Vec::new();
    for (part, text) in [("durable", &node.durable), ("volatile", &node.volatile)] {
        let Some(text) = text else { continue };
        let tree = Tree::parse("", text);
        if tree.has_fields() {
            add(part, "", &tree, &mut found);
        } else {
            found.push(Field {
                part,
                path: part.to_owned(),
                value: tree.text,
            });
        }
    }
    found
}

/// The innermost fields in which two values differ. They belong to no part of a node.
pub(crate) fn differences(old: &str, new: &str) -> Vec<Change> {
    let mut comparison = Comparison::default();
    comparison.compare("", &Tree::parse("", old), &Tree::parse("", new));
    comparison.found
}

/// The fields of one part of a state that are not empty, as in `term: 2, log: [A]`.
pub(crate) fn summary(text: &str) -> String {
    let tree = Tree::parse("", text);
    if !tree.has_fields() {
        return tree.without_empty_fields();
    }
    let is_short = text.len() <= 2 * SHORT;
    let fields: Vec<String> = tree
        .children
        .iter()
        .filter(|child| is_short || !child.is_empty())
        .map(|field| field.label() + &field.without_empty_fields())
        .collect();
    fields.join(", ")
}

pub(crate) fn is_in_name(letter: char) -> bool {
    letter.is_alphanumeric() || letter == '_'
}

#[cfg(test)]
mod tests {
    #[test]
    fn texts_are_alike_if_only_a_struct_has_further_fields() {
        let old = "n1 gets Put { at: 0, all: [Entry { value: \"a\" }] } [call 1]";
        let like = |from, to| are_alike(old, &old.replace(from, to));
        assert!(like("\"a\"", "\"a\", key: None"));
        assert!(like("at: 0, ", ""));
        assert!(!like("at: 0", "at: 1, key: None"));
        assert!(!like("at: 0", "to: 0"));
        assert!(!like("}]", "}, Entry { value: \"b\" }]"));
        assert!(!like("call 1", "call 2"));
        assert!(!like("n1", "n2"));
    }

    use super::*;

    fn words(old: &str, new: &str) -> String {
        let node = |text: &str| Node {
            volatile: Some(text.to_owned()),
            ..Node::default()
        };
        let found: Vec<String> = changes(&node(old), &node(new))
            .iter()
            .map(ToString::to_string)
            .collect();
        found.join("; ")
    }

    #[test]
    fn a_change_names_the_innermost_field() {
        for (old, new, expected) in [
            ("1", "2", "volatile: 1 -> 2"),
            ("S { a: None }", "S { a: Some(1) }", "a: None -> Some(1)"),
            ("S { a: T { b: 1 } }", "S { a: T { b: 2 } }", "a.b: 1 -> 2"),
            ("S { a: [1, 2] }", "S { a: [2] }", "a loses 1"),
            ("S { a: {} }", "S { a: {n1: 3} }", "a gains n1: 3"),
            ("S { a: {n1: 2} }", "S { a: {n1: 3} }", "a[n1]: 2 -> 3"),
            (
                "{}",
                "{1: a, b, 2: c}",
                "volatile gains 1: a, b; volatile gains 2: c",
            ),
            ("S { a: {n0} }", "S { a: {n1} }", "a loses n0; a gains n1"),
            (
                "S { a: [1, 2] }",
                "S { a: [1, 3, 2] }",
                "a gains 3 at index 1",
            ),
            (
                "S { a: [1, 2] }",
                "S { a: [2, 1, 3] }",
                "a: [1, 2] -> [2, 1, 3]",
            ),
            ("Idle", "Busy { a: 1 }", "volatile: Idle -> Busy { a: 1 }"),
            (r#"S { a: "}, " }"#, r#"S { a: "{" }"#, r#"a: "}, " -> "{""#),
        ] {
            assert_eq!(words(old, new), expected);
        }
    }

    /// A protocol may implement `Debug` in any way.
    #[test]
    fn no_text_makes_the_comparison_panic() {
        let pieces = ["", "(", ")", "[", " }", "S { ", "a: ", ", ", "\"", "é"];
        for pair in crate::texts_of(&pieces).windows(2) {
            words(&pair[0], &pair[1]);
            summary(&pair[0]);
        }
    }
}
