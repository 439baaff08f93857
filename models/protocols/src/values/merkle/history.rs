//! The history variables (ghosts) that record what the clients of a log accepted and what
//! replicas found by comparing their trees, and check it. Followers and readers get no client
//! requests, and a comparison is not atomic, so no history of calls can judge them.

use quorate_protocols::values::merkle::Head;

use super::comparison::{self, LEAVES, Replica};
use super::follower::{self, Follower};
use super::reader::{self, Reader};
use super::specification::{is_prefix, lists};
use super::symbolic_hash::{Proven, Term};
use super::tree::Tree;
use super::{AGREEMENT, APPEND_ONLY, EXACT, IN_PLACE, NEVER_ACCUSED, ONE_FORM, ONE_LIST};
use crate::common::prelude::*;

/// The heads that clients accepted and compared.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct Followed {
    log: Conduct,
    last: Map<NodeId, Head<Term>>,
    pub(super) has_accepted_twice: bool,
    /// Two clients with different heads found them consistent.
    pub(super) has_agreed_by_proof: bool,
    pub(super) has_accused: bool,
    pub(super) violations: Violations,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
enum Conduct {
    /// The log only appends, so an accusation is a violation.
    Honest,
    #[default]
    Byzantine,
}

impl Followed {
    pub(super) fn of_honest_log() -> Self {
        Self {
            log: Conduct::Honest,
            ..Self::default()
        }
    }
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

impl Ghost<Variant<Follower>> for Followed {
    fn on_event(&mut self, node: NodeId, event: &follower::Event) {
        match event {
            follower::Event::Accepted(head) => {
                if let Some(older) = self.last.insert(node, head.clone()) {
                    let extends = require!(
                        is_prefix(&older, head),
                        "{node} accepts the head {head:?}, whose list does not extend that of its \
                         last head, {older:?}."
                    );
                    self.violations.check(APPEND_ONLY, extends);
                    self.has_accepted_twice = true;
                }
            }
            follower::Event::Agreed(theirs) => {
                if let Some(mine) = self.last.get(&node) {
                    let is_one_list = require!(
                        is_prefix(mine, theirs) || is_prefix(theirs, mine),
                        "{node} finds its head {mine:?} consistent with {theirs:?}, but neither \
                         list is a prefix of the other."
                    );
                    self.violations.check(AGREEMENT, is_one_list);
                    self.has_agreed_by_proof |= mine != theirs;
                }
            }
            follower::Event::Accused(one, other) => {
                let is_just = require!(
                    self.log == Conduct::Byzantine,
                    "{node} takes the heads {one:?} and {other:?} for a fork, but the log has \
                     only appended."
                );
                self.violations.check(NEVER_ACCUSED, is_just);
                self.has_accused = true;
            }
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

impl Ghost<Variant<Reader>> for Read {
    fn on_event(&mut self, node: NodeId, event: &reader::Event) {
        match event {
            reader::Event::Entry(index, proven) => {
                self.has_read_entry = true;
                let mut lists = lists(&self.letters, self.size_max).into_iter();
                let list = lists
                    .find(|entries| self.tree.root(entries) == proven.head.root)
                    .unwrap_or_default();
                let index = usize::try_from(*index).unwrap_or(usize::MAX);
                let Proven {
                    entry, path, head, ..
                } = proven;
                let is_there = list.get(index) == Some(entry);
                let in_place = require!(
                    is_there,
                    "{node} accepts {entry:?} at index {index}, but the list of the head \
                     {head:?} is {list:?}."
                );
                self.violations.check(IN_PLACE, in_place);
                if is_there {
                    let computed = self.tree.path(index, &list);
                    let has_form = require!(
                        computed == path.0,
                        "{node} accepts the path {path:?} for index {index} of {list:?}, but the \
                         log computes {computed:?}."
                    );
                    self.violations.check(ONE_FORM, has_form);
                }
            }
            reader::Event::List(root, entries) => {
                if let Some(known) = self.lists.insert(root.clone(), entries.clone()) {
                    let is_same = require!(
                        known == *entries,
                        "{node} accepts both {known:?} and {entries:?} under the root {root:?}."
                    );
                    self.violations.check(ONE_LIST, is_same);
                }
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

impl Ghost<Variant<Replica>> for Compared {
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

    fn on_event(&mut self, node: NodeId, event: &comparison::Event) {
        match event {
            comparison::Event::Differ { call_id, leaves } => {
                let written = self.open.remove(call_id).unwrap_or_default();
                let mut unwritten = (0..LEAVES).filter(|leaf| !written.contains(leaf));
                let is_exact = unwritten.try_for_each(|leaf| {
                    let differs = self.differs(leaf);
                    require!(
                        leaves.contains(&leaf) == differs,
                        "{node} reports that the leaves {leaves:?} differ, but the replicas {} \
                         in leaf {leaf}, which nobody wrote meanwhile.",
                        if differs { "also differ" } else { "agree" }
                    )
                });
                let is_exact = is_exact.map_err(|evidence| evidence.with_calls([*call_id]));
                self.violations.check(EXACT, is_exact);
                self.most_found = self.most_found.max(leaves.len());
            }
            comparison::Event::Busy { call_id } => {
                self.open.remove(call_id);
            }
            comparison::Event::Done { .. } => {}
        }
    }
}
