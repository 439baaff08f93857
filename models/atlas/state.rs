//! The state of a node as HTML, with its changes marked.
//!
//! States arrive as `Debug` output and are split at brackets and commas. Text that cannot be parsed
//! this way is left whole.

use std::collections::HashMap;

use serde_json::Value;

use crate::data::{escape, is_in_name, text};

const PARTS: [&str; 4] = ["durable", "volatile", "timers", "unflushed"];
/// The children of a value are shown on separate lines if together they have more characters than
/// this.
const LINE_MAX: usize = 80;

/// A parsed value. Its text consists of `head` (up to and including any opening bracket), the
/// children, and `tail`.
#[derive(Default)]
struct Tree<'a> {
    /// The name of the field or the key in the map, if it has one.
    key: &'a str,
    text: &'a str,
    head: &'a str,
    children: Vec<Self>,
    tail: &'a str,
}

/// A character of the text that is not inside a string literal.
struct Scanned {
    /// The offset in bytes.
    at: usize,
    letter: char,
    /// The number of brackets around the character.
    depth: i32,
}

/// The characters of `text` that are not inside a string literal, each with its byte offset and its
/// bracket depth.
fn scan(text: &str) -> impl Iterator<Item = Scanned> {
    let mut depth = 0;
    let mut is_quoted = false;
    let mut is_escaped = false;
    text.char_indices().filter_map(move |(at, letter)| {
        is_quoted ^= letter == '"' && !is_escaped;
        is_escaped = letter == '\\' && !is_escaped;
        (!is_quoted).then(|| {
            let around = depth - i32::from(matches!(letter, ')' | ']' | '}'));
            depth = around + i32::from(matches!(letter, '(' | '[' | '{'));
            Scanned {
                at,
                letter,
                depth: around,
            }
        })
    })
}

/// Splits a text at the separators that are outside all brackets.
fn split<'a>(text: &'a str, separator: &str) -> Vec<&'a str> {
    let mut parts = Vec::new();
    let mut start = 0;
    for Scanned { at, .. } in
        scan(text).filter(|it| it.depth == 0 && text[it.at..].starts_with(separator))
    {
        parts.push(&text[start..at]);
        start = at + separator.len();
    }
    parts.extend(Some(&text[start..]).filter(|_| !text.is_empty()));
    parts
}

impl<'a> Tree<'a> {
    fn parse(key: &'a str, text: &'a str) -> Self {
        let mut tree = Self {
            key,
            text,
            head: text,
            ..Self::default()
        };
        let mut brackets = scan(text)
            .filter(|it| it.depth == 0 && "([{}])".contains(it.letter))
            .map(|it| it.at);
        if let (Some(open), Some(close)) = (brackets.next(), brackets.next()) {
            let start = close - text[open + 1..close].trim_start().len();
            let inner = text[start..close].trim_end();
            tree.head = &text[..start];
            tree.tail = &text[start + inner.len()..];
            for child in split(inner, ", ") {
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

    fn is_struct(&self) -> bool {
        let is_field = |child: &Self| !child.key.is_empty() && child.key.chars().all(is_in_name);
        self.head.ends_with(" { ") && self.children.iter().all(is_field)
    }

    /// The path of a child, given this value's path `own`. All elements of a collection share one
    /// path.
    fn path(&self, own: &str, child: &Self) -> String {
        format!("{own}.{}", if self.is_struct() { child.key } else { "" })
    }

    fn label(&self) -> String {
        if self.key.is_empty() {
            String::new()
        } else {
            escape(self.key) + ": "
        }
    }

    /// Finds the child of `self` that corresponds to child number `at` of `other`, which is an
    /// earlier or a later version of the same value.
    fn counterpart(&self, other: &Self, at: usize) -> Option<&Self> {
        let child = &other.children[at];
        if child.key.is_empty() && self.children.len() == other.children.len() {
            return self.children.get(at);
        }
        let is_same =
            |own: &&Self| own.key == child.key && (!own.key.is_empty() || own.text == child.text);
        let repeats = other.children[..at].iter().filter(is_same).count();
        self.children.iter().filter(is_same).nth(repeats)
    }
}

/// True if the first field in `states` that begins with `name` is exactly `whole`.
fn is_first_with_name(states: &[String], name: &str, whole: &str) -> bool {
    let from_field = states
        .iter()
        .find_map(|state| state.get(state.find(name)?..));
    let rest = from_field.and_then(|it| it.strip_prefix(whole));
    rest.is_some_and(|rest| rest.starts_with("<p") || rest.starts_with("</div>"))
}

/// Tracks which fields of the nodes are *quiet* in one trace, so that the page can hide them. A
/// field is quiet if its value never changes, and the field is either empty or present from the
/// start.
///
/// The map's keys are the paths of fields. A quiet field maps to its only value, and any other
/// field maps to `None`.
#[derive(Default)]
pub(crate) struct Fields<'a>(HashMap<String, Option<&'a str>>);

impl<'a> Fields<'a> {
    pub(crate) fn add(&mut self, node: &'a Value, is_initial: bool) {
        for part in PARTS.into_iter().filter(|part| node[part].is_string()) {
            self.visit(
                part.to_owned(),
                &Tree::parse("", text(&node[part])),
                is_initial,
            );
        }
    }

    fn visit(&mut self, path: String, tree: &Tree<'a>, is_initial: bool) {
        for child in &tree.children {
            self.visit(tree.path(&path, child), child, is_initial);
        }
        let only = self
            .0
            .entry(path)
            .or_insert((is_initial || is_empty(tree)).then_some(tree.text));
        only.take_if(|only| *only != tree.text);
    }

    fn is_quiet(&self, path: &str) -> bool {
        self.0.get(path).is_some_and(Option::is_some)
    }

    /// Renders a node's state as a list of its parts, and marks the differences from `before`.
    /// Quiet fields, which never change in the trace, get the CSS class `q`, and within a line the
    /// element `small`. A `span` is a line of its own. Both are frequent, so their markup is short.
    ///
    /// A quiet field that one of the `first` states shows already is left empty, and the page's
    /// script copies it from there. Without the script, quiet fields cannot be shown anyway.
    pub(crate) fn html(&self, node: &Value, before: &Value, first: &[String]) -> String {
        let mut html = String::new();
        for part in PARTS.into_iter().filter(|part| node[part].is_string()) {
            let new = Tree::parse("", text(&node[part]));
            let old = Tree::parse("", text(&before[part]));
            let class = |path: &str| if self.is_quiet(path) { " class=q" } else { "" };
            html += &format!("<div{}><dt>{part}<dd>", class(part));
            if new.is_struct() && new.tail == " }" && (old.text.is_empty() || old.head == new.head)
            {
                for (at, field) in new.children.iter().enumerate() {
                    let path = new.path(part, field);
                    let (value, _) = self.value(&path, field, old.counterpart(&new, at));
                    let name = format!("<p{}><i>{}</i>", class(&path), field.key);
                    let whole = format!("{name} {value}");
                    let is_known = self.is_quiet(&path) && is_first_with_name(first, &name, &whole);
                    html += if is_known { &name } else { &whole };
                }
            } else {
                html += &format!("<p>{}", self.value(part, &new, Some(&old)).0);
            }
            html += "</div>";
        }
        html
    }

    /// Renders `new` as HTML, with its differences from `old` marked. Also returns the number of
    /// visible characters.
    fn value(&self, path: &str, new: &Tree<'_>, old: Option<&Tree<'_>>) -> (String, usize) {
        let Some(old) = old.filter(|old| (old.head, old.tail) == (new.head, new.tail)) else {
            let (html, length) = self.value(path, new, Some(new));
            let old = old.map(removed).unwrap_or_default();
            return (format!("{old}<ins>{html}</ins>"), length);
        };
        let gone = (0..old.children.len()).filter(|at| new.counterpart(old, *at).is_none());
        let gone = gone.map(|at| &old.children[at]);
        let gone: String = gone
            .map(|child| removed(child).replacen('>', &format!(">{}", child.label()), 1))
            .collect();
        let path = |child: &Tree<'_>| new.path(path, child);
        let is_quiet = |child: &Tree<'_>| new.is_struct() && self.is_quiet(&path(child));
        let mut children = Vec::new();
        let mut length = new.head.len() + new.tail.len();
        for (at, child) in new.children.iter().enumerate() {
            let (html, shown) = self.value(&path(child), child, old.counterpart(new, at));
            let comma = match &new.children[at + 1..] {
                [] => "",
                rest if !is_quiet(child) && rest.iter().all(is_quiet) => "<small>, </small>",
                _ => ", ",
            };
            children.push((is_quiet(child), child.label() + &html + comma));
            length += if is_quiet(child) {
                0
            } else {
                child.key.len() + shown + 2
            };
        }
        let is_long =
            LINE_MAX < length && 1 < children.iter().filter(|(is_quiet, _)| !is_quiet).count();
        // Neighbours that are quiet share one element, which keeps the pages small.
        let runs = children.chunk_by(|left, right| left.0 && right.0);
        let children = runs.map(|run| {
            let html: String = run.iter().map(|(_, html)| html.as_str()).collect();
            match (run[0].0, is_long) {
                (true, _) => format!("<small>{html}</small>"),
                (false, true) => format!("<span>{html}</span>"),
                (false, false) => html,
            }
        });
        (
            escape(new.head) + &gone + &children.collect::<String>() + &escape(new.tail),
            length,
        )
    }
}

fn is_empty(tree: &Tree<'_>) -> bool {
    ["", "{}", "[]", "None", "false", "0"].contains(&tree.text)
        || tree.is_struct() && tree.children.iter().all(is_empty)
}

/// Renders a removed value. A long value is shown without its children, which the reader can see in
/// the previous step.
fn removed(old: &Tree<'_>) -> String {
    match old.text.len() {
        50.. if !old.children.is_empty() => {
            format!("<del>{}…{}</del>", escape(old.head), escape(old.tail))
        }
        _ => format!("<del>{}</del>", escape(old.text)),
    }
}
