//! The history variables (ghosts) that record what the clients of a log accepted and what
//! replicas found by comparing their trees, and check it.

use quorate_protocols::values::merkle::Head;

use super::bugs::Tree;
use super::comparison::{self, LEAVES, Replica};
use super::follower::{self, Follower};
use super::reader::{self, Reader};
use super::specification::{is_prefix, lists};
use super::symbolic_hash::Term;
use super::{AGREEMENT, APPEND_ONLY, EXACT, IN_PLACE, ONE_FORM, ONE_LIST};
use crate::common::prelude::*;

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
                let list = lists
                    .find(|entries| self.tree.root(entries) == proven.head.root)
                    .unwrap_or_default();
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

/// Keeps its own copy of the leaves of both replicas, and checks the result of each comparison
/// against it.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct Compared {
    /// The letter in each leaf of each replica.
    letters: BTreeMap<NodeId, Vec<char>>,
    /// For each comparison in progress, the leaves that have been written since it began.
    open: BTreeMap<CallId, BTreeSet<u8>>,
    /// The most leaves that one comparison has named.
    pub(super) most_found: usize,
    pub(super) violations: Violations,
}

impl Compared {
    pub(super) fn new(letters: [&str; 2]) -> Self {
        let letters = letters.map(|word| word.chars().collect());
        Self {
            letters: (0..).map(NodeId).zip(letters).collect(),
            open: BTreeMap::new(),
            most_found: 0,
            violations: Violations::default(),
        }
    }

    fn differs(&self, leaf: u8) -> bool {
        let letters: BTreeSet<char> = self
            .letters
            .values()
            .map(|word| word[usize::from(leaf)])
            .collect();
        letters.len() > 1
    }
}

impl fmt::Debug for Compared {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let leaves: Vec<u8> = (0..LEAVES).filter(|leaf| self.differs(*leaf)).collect();
        write!(f, "the leaves {leaves:?} differ{}", self.violations)
    }
}

impl Ghost<Replica> for Compared {
    fn on_call(&mut self, _: usize, node: NodeId, call: &comparison::Call) {
        match *call {
            comparison::Call::Set { leaf, value, .. } => {
                self.letters.entry(node).or_default()[usize::from(leaf)] = value;
                for written in self.open.values_mut() {
                    written.insert(leaf);
                }
            }
            comparison::Call::Compare { call_id } => {
                self.open.insert(call_id, BTreeSet::new());
            }
        }
    }

    fn on_event(&mut self, _: NodeId, event: &comparison::Event) {
        match event {
            comparison::Event::Differ { call_id, leaves } => {
                let written = self.open.remove(call_id).unwrap_or_default();
                let mut unwritten = (0..LEAVES).filter(|leaf| !written.contains(leaf));
                let is_wrong = unwritten.any(|leaf| leaves.contains(&leaf) != self.differs(leaf));
                self.violations.note(is_wrong, EXACT);
                self.most_found = self.most_found.max(leaves.len());
            }
            comparison::Event::Busy { call_id } => {
                self.open.remove(call_id);
            }
            comparison::Event::Done { .. } => {}
        }
    }
}
