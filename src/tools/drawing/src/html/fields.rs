//! The state of a node as HTML, with its changes marked.

use std::collections::HashMap;

use crate::counterexample::Node;
use crate::escape;
use crate::value::Tree;

/// The children of a value are shown on separate lines if together they have more characters than
/// this.
const LINE_MAX: usize = 80;

/// Tracks which fields of the nodes are *unchanging* in one trace, so that the page can hide them.
/// A field is unchanging if its value never changes, and the field is either empty or present from
/// the start.
///
/// The map's keys are the paths of fields. An unchanging field maps to its only value, and any
/// other field maps to `None`.
#[derive(Default)]
pub(super) struct Fields<'a>(HashMap<String, Option<&'a str>>);

impl<'a> Fields<'a> {
    pub(super) fn add(&mut self, node: &'a Node, is_initial: bool) {
        for (part, text) in node.parts() {
            if let Some(text) = text {
                self.visit(part.to_owned(), &Tree::parse("", text), is_initial);
            }
        }
    }

    fn visit(&mut self, path: String, tree: &Tree<'a>, is_initial: bool) {
        for child in &tree.children {
            self.visit(tree.path(&path, child), child, is_initial);
        }
        let only = self
            .0
            .entry(path)
            .or_insert((is_initial || tree.is_empty()).then_some(tree.text));
        only.take_if(|only| *only != tree.text);
    }

    fn is_unchanging(&self, path: &str) -> bool {
        self.0.get(path).is_some_and(Option::is_some)
    }

    /// Renders a node's state as a list of its parts, and marks the differences from `before`.
    /// Unchanging fields get the CSS class `q`, and within a line the
    /// element `small`. A `span` is a line of its own. Both are frequent, so their markup is short.
    ///
    /// Without a state `before`, nothing is marked. With one, a part of the class `changes` lacks
    /// the fields that have not changed, which the page's script takes from the earlier state.
    pub(super) fn html(&self, node: &Node, before: Option<&Node>) -> String {
        let mut html = String::new();
        let parts = node.parts().into_iter().zip(before.unwrap_or(node).parts());
        for ((part, new), (_, old)) in parts {
            let Some(new) = new else { continue };
            if before.is_some() && old == Some(new) {
                html += &format!("<div class=changes><dt>{part}</div>");
                continue;
            }
            let new = Tree::parse("", new);
            let old = Tree::parse("", old.unwrap_or_default());
            let class = |path: &str| {
                if self.is_unchanging(path) {
                    " class=q"
                } else {
                    ""
                }
            };
            if !new.has_fields() {
                let (value, _) = self.value(part, &new, Some(&old));
                html += &format!("<div{}><dt>{part}<dd><p>{value}</div>", class(part));
                continue;
            }
            let is_alike = old.has_fields()
                && old.head == new.head
                && old.children.len() == new.children.len();
            let has_only_changes = is_alike && before.is_some();
            let own_class = if has_only_changes {
                " class=changes"
            } else {
                class(part)
            };
            html += &format!("<div{own_class}><dt>{part}<dd>");
            for (field, earlier) in new.children.iter().zip(new.counterparts(&old)) {
                let earlier = earlier.filter(|_| is_alike).map(|at| &old.children[at]);
                if !has_only_changes || earlier.is_none_or(|earlier| earlier.text != field.text) {
                    let path = new.path(part, field);
                    let (value, _) = self.value(&path, field, earlier);
                    html += &format!("<p{}><i>{}</i> {value}", class(&path), field.key);
                }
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
            let old = old.map_or_default(removed);
            return (format!("{old}<ins>{html}</ins>"), length);
        };
        let counterparts = new.counterparts(old);
        let gone: String = old
            .children_except(&counterparts)
            .into_iter()
            .map(|child| removed(child).replacen('>', &format!(">{}", escape(&child.label())), 1))
            .collect();
        let path = |child: &Tree<'_>| new.path(path, child);
        let is_unchanging = |child: &Tree<'_>| new.is_struct() && self.is_unchanging(&path(child));
        let mut children = Vec::new();
        let mut length = new.head.len() + new.tail.len();
        for (at, child) in new.children.iter().enumerate() {
            let earlier = counterparts[at].map(|index| &old.children[index]);
            let (html, shown) = self.value(&path(child), child, earlier);
            let comma = match &new.children[at + 1..] {
                [] => "",
                rest if !is_unchanging(child) && rest.iter().all(is_unchanging) => {
                    "<small>, </small>"
                }
                _ => ", ",
            };
            children.push((is_unchanging(child), escape(&child.label()) + &html + comma));
            length += if is_unchanging(child) {
                0
            } else {
                child.key.len() + shown + 2
            };
        }
        let is_long = LINE_MAX < length
            && 1 < children
                .iter()
                .filter(|(is_unchanging, _)| !is_unchanging)
                .count();
        // Unchanging neighbours share one element, which keeps the pages small.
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
