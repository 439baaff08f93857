//! The drawing of a node whose protocol has no state view (no drawing of its own): its fields, by
//! their paths.
//!
//! All values are whole here. [`Diagram::of`](super::Diagram::of) shortens them last, once it knows
//! all that it draws.

use super::Piece;
use crate::compact_debug::{self, exact};
use crate::counterexample::{Node, Status};
use crate::value::{Change, Edit, Tree, changes, outermost};

/// A field with a longer text is drawn as its own fields or elements, one below the other.
const FIELD_BYTES_MAX: usize = 100;

/// The things that one line says about some fields.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Fields {
    /// The path of the element that has all these fields, such as `log[3]`. May be empty.
    pub within: String,
    /// The clauses, in the order of the fields.
    pub clauses: Vec<Clause>,
}

/// A statement about one field, such as `term 1 → 2` or `votes gains n1`. It is read as `path`,
/// `old`, `verb`, `new` and `end`, with spaces between those that are present.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Clause {
    /// The path of the field, after [`Fields::within`].
    pub path: String,
    /// The value that the field had.
    pub old: Option<String>,
    /// One of `=`, `→`, `gains` and `loses`.
    pub verb: &'static str,
    /// The value of the field, or the element that it gains or loses.
    pub new: String,
    /// The place of an element that is inserted into a list, in words.
    pub end: Option<String>,
}

impl Fields {
    /// The line as plain text.
    pub fn text(&self) -> String {
        self.marked(&str::to_owned, &str::to_owned, &str::to_owned)
    }

    /// The line, with each path, each value that is gone and each other value passed through a
    /// function.
    pub(crate) fn marked(
        &self,
        path: &dyn Fn(&str) -> String,
        gone: &dyn Fn(&str) -> String,
        present: &dyn Fn(&str) -> String,
    ) -> String {
        let clauses = self
            .clauses
            .iter()
            .map(|clause| {
                let new = if clause.verb == LOSES { gone } else { present };
                let words = [
                    (!clause.path.is_empty()).then(|| path(&clause.path)),
                    clause.old.as_deref().map(gone),
                    Some(clause.verb.to_owned()),
                    Some(new(&clause.new)),
                    clause.end.clone(),
                ];
                words.into_iter().flatten().collect::<Vec<_>>().join(" ")
            })
            .collect::<Vec<_>>()
            .join("; ");
        if self.within.is_empty() {
            clauses
        } else {
            format!("{}: {clauses}", path(&self.within))
        }
    }

    /// The values, for [`compact_debug::abbreviate`].
    pub(crate) fn values(&mut self) -> impl Iterator<Item = &mut String> {
        let clauses = self.clauses.iter_mut();
        clauses.flat_map(|clause| clause.old.iter_mut().chain([&mut clause.new]))
    }
}

const IS: &str = "=";
const LOSES: &str = "loses";

/// A line that gives the whole value of one field.
fn value_of(path: String, value: &str) -> Fields {
    Fields {
        within: String::new(),
        clauses: vec![Clause {
            path,
            verb: IS,
            new: value.to_owned(),
            ..Clause::default()
        }],
    }
}

/// A line for each field of a node's durable and volatile state.
pub(crate) fn whole(node: &Node) -> Vec<Fields> {
    [of_part(node, "durable"), of_part(node, "volatile")].concat()
}

/// True if the line only says that a field is `None` or empty.
pub(crate) fn is_absent(line: &Fields) -> bool {
    line.clauses
        .iter()
        .all(|clause| Tree::parse("", &clause.new).is_absent())
}

fn of_part(node: &Node, part: &'static str) -> Vec<Fields> {
    let mut parts = node.parts().into_iter();
    let Some((_, Some(text))) = parts.find(|(name, _)| *name == part) else {
        return Vec::new();
    };
    let tree = Tree::parse("", text);
    let mut lines = Vec::new();
    if tree.has_fields() {
        lines.extend(name_of(part, &tree));
        for field in &tree.children {
            add_field(qualified(node, part, field.key), field, &mut lines);
        }
    } else if text != "()" {
        add_field(part.to_owned(), &tree, &mut lines);
    }
    lines
}

fn add_field(path: String, tree: &Tree<'_>, lines: &mut Vec<Fields>) {
    let is_map = tree.children.iter().all(|child| !child.key.is_empty());
    if tree.text.len() <= FIELD_BYTES_MAX {
        lines.push(value_of(path, tree.text));
    } else if tree.has_fields() {
        lines.extend(name_of(&path, tree));
        for field in &tree.children {
            add_field(format!("{path}.{}", field.key), field, lines);
        }
    } else if (tree.head, tree.tail) == ("[", "]") {
        let elements = tree.children.iter().enumerate();
        lines.extend(elements.map(|(at, element)| value_of(format!("{path}[{at}]"), element.text)));
    } else if (tree.head, tree.tail) == ("{", "}") && is_map {
        let entries = tree.children.iter();
        lines.extend(
            entries.map(|entry| value_of(format!("{path}[{}]", exact(entry.key)), entry.text)),
        );
    } else {
        lines.push(value_of(path, tree.text));
    }
}

/// A line with the name of a struct whose fields follow, since that may be a variant of an enum.
/// There is none if the name only repeats that of the field.
fn name_of(path: &str, tree: &Tree<'_>) -> Option<Fields> {
    let name = tree.head.trim_end_matches([' ', '{']);
    let field = path.rsplit('.').next().unwrap_or_default().replace('_', "");
    (!name.eq_ignore_ascii_case(&field)).then(|| value_of(path.to_owned(), name))
}

/// The path of a field. The path of a volatile field says `volatile` if a durable field begins with
/// the same name.
fn qualified(node: &Node, part: &str, path: &str) -> String {
    let first = path.split(['.', '[']).next().unwrap_or_default();
    let has_namesake = |durable: &str| {
        // Most states have no such field, and need not be parsed.
        durable.contains(&format!(" {first}: "))
            && Tree::parse("", durable)
                .children
                .iter()
                .any(|child| child.key == first)
    };
    if part == "volatile" && node.durable.as_deref().is_some_and(has_namesake) {
        format!("volatile.{path}")
    } else {
        path.to_owned()
    }
}

/// The difference between two states of a node. It is empty only if their statuses, their durable
/// and volatile parts and their timers are equal.
pub(super) fn between(old: &Node, new: &Node) -> Vec<Piece> {
    let mut changes = changes(old, new);
    // Most steps set some timer, which is worth a line only if nothing else happens.
    if changes.iter().any(|change| change.part != "timers") {
        changes.retain(|change| change.part != "timers");
    }
    let mut lines: Vec<Fields> = Vec::new();
    for change in changes {
        let line = of_change(new, change);
        let stands_alone = |line: &Fields| line.clauses[0].verb == IS;
        match lines.last_mut() {
            Some(last)
                if last.within == line.within && !stands_alone(last) && !stands_alone(&line) =>
            {
                last.clauses.extend(line.clauses);
            }
            Some(_) | None => lines.push(line),
        }
    }
    let status = match (old.status, new.status) {
        (Status::Up, Status::Down) => Some("down"),
        (Status::Down, Status::Up) => {
            // Even an empty field is shown, since the node may just have forgotten its content.
            lines.extend(of_part(new, "volatile"));
            Some("up again")
        }
        _ => None,
    };
    let fact = status.map(|status| Piece::Fact(status.to_owned()));
    fact.into_iter()
        .chain(lines.into_iter().map(Piece::Fields))
        .collect()
}

/// True if two states differ in more than their timers.
pub(super) fn is_more_than_timers(old: &Node, new: &Node) -> bool {
    old.durable != new.durable || old.volatile != new.volatile
}

fn of_change(node: &Node, change: Change) -> Fields {
    let path = compact_debug::path(&qualified(node, change.part, &change.field));
    let (old, verb, new, end) = match change.edit {
        Edit::Replaced { old, new } => (Some(old), "→", new, None),
        Edit::Gained(element) => {
            if let Some(key) = &element.key {
                return value_of(format!("{path}[{}]", exact(key)), &element.value);
            }
            let end = element.index.map(|index| format!("at index {index}"));
            (None, "gains", element.value, end)
        }
        Edit::Lost(element) => (None, LOSES, element.key.unwrap_or(element.value), None),
    };
    // The fields of one element share a line, so that its key is written once.
    let element_end = outermost(&path, b"]").pop().map_or(0, |at| at + 1);
    let (within, rest) = path.split_at(element_end);
    // The number of a member of a tuple keeps its dot, or it would read as a value.
    let name = rest
        .strip_prefix('.')
        .filter(|name| !name.starts_with(char::is_numeric));
    let rest = name.unwrap_or(rest);
    Fields {
        within: within.to_owned(),
        clauses: vec![Clause {
            path: rest.to_owned(),
            old,
            verb,
            new,
            end,
        }],
    }
}
