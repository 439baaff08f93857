//! The history variables (ghosts) that record what the clients of a log accepted, and check it.

use quorate_values::merkle::Head;

use super::bugs::Tree;
use super::follower::{self, Follower};
use super::reader::{self, Reader};
use super::specification::{is_prefix, lists};
use super::symbolic_hash::Term;
use super::{AGREEMENT, APPEND_ONLY, IN_PLACE, ONE_FORM, ONE_LIST};
use crate::prelude::*;

/// The heads that clients accepted and compared.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct Followed {
    last: Map<NodeId, Head<Term>>,
    pub(super) has_accepted_twice: bool,
    /// Two clients with different heads found them consistent.
    pub(super) has_agreed_by_proof: bool,
    pub(super) has_accused: bool,
    pub(super) violations: Violations,
}

impl fmt::Debug for Followed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let accused = if self.has_accused {
            "; the log is accused"
        } else {
            ""
        };
        write!(
            f,
            "last accepted {:?}{accused}{}",
            self.last, self.violations
        )
    }
}

impl Ghost<Follower> for Followed {
    fn on_event(&mut self, node: NodeId, event: &follower::Event) {
        match event {
            follower::Event::Accepted(head) => {
                if let Some(older) = self.last.insert(node, head.clone()) {
                    self.violations.note(!is_prefix(&older, head), APPEND_ONLY);
                    self.has_accepted_twice = true;
                }
            }
            follower::Event::Agreed(theirs) => {
                if let Some(mine) = self.last.get(&node) {
                    let is_one_list = is_prefix(mine, theirs) || is_prefix(theirs, mine);
                    self.violations.note(!is_one_list, AGREEMENT);
                    self.has_agreed_by_proof |= mine != theirs;
                }
            }
            follower::Event::Accused(..) => self.has_accused = true,
        }
    }
}

/// The lists and entries that clients have read. The log's lists consist of at most `size_max`
/// entries from `letters`, so the list behind a root can be found by trying them all.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct Read {
    pub(super) tree: Tree,
    pub(super) letters: Vec<&'static str>,
    pub(super) size_max: usize,
    /// The lists by root.
    pub(super) lists: BTreeMap<Term, Vec<String>>,
    pub(super) has_read_entry: bool,
    pub(super) violations: Violations,
}

impl fmt::Debug for Read {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "lists by root {:?}{}", self.lists, self.violations)
    }
}

impl Ghost<Reader> for Read {
    fn on_event(&mut self, _: NodeId, event: &reader::Event) {
        match event {
            reader::Event::Entry(index, proven) => {
                self.has_read_entry = true;
                let mut lists = lists(&self.letters, self.size_max).into_iter();
                let list = lists.find(|entries| self.tree.root(entries) == proven.head.root);
                let list = list.unwrap_or_default();
                let index = usize::try_from(*index).unwrap_or(usize::MAX);
                let is_there = list.get(index) == Some(&proven.entry);
                self.violations.note(!is_there, IN_PLACE);
                let has_form = !is_there || self.tree.path(index, &list) == proven.path.0;
                self.violations.note(!has_form, ONE_FORM);
            }
            reader::Event::List(root, entries) => {
                let known = self.lists.insert(root.clone(), entries.clone());
                let has_two = known.is_some_and(|known| known != *entries);
                self.violations.note(has_two, ONE_LIST);
            }
        }
    }
}
