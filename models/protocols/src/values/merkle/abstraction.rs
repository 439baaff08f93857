//! The refinement mapping: the meaning of the followers' and the readers' steps in the terms of
//! `merkle.spec`.
//!
//! A symbolic digest is the tree under it. So the abstraction can name the digests that a correct
//! proof has, and the specification decides whether they lead to what the client has accepted.
//!
//! A *head* is the size and the root hash of a list of entries, signed by the log.

use quorate_checker::refinement::{StateRef, Step};
use quorate_checker::value::fingerprint;
use quorate_protocols::values::merkle::Head;
use quorate_prover::{Abstraction, Refinement, Suggestions, Value, View, encoded, hashed, pair};
pub use quorate_specs::MERKLE as SPECIFICATION;

use super::follower::{self, Follower, LOG, Trust};
use super::reader::{self, Reader};
use super::specification::{k, root};
use super::symbolic_hash::{SymbolicHash, Term};
use crate::common::prelude::*;

/// Checks that the followers refine [`SPECIFICATION`]. Unless it lies, their log appends these
/// `entries`.
pub(super) fn of_followers(entries: Vec<String>) -> Refinement<Following> {
    Refinement::new(&SPECIFICATION, move |step: &Step<'_, Follower>| {
        [Following {
            is_log: step.node == LOG,
            trees: Trees {
                history: entries.clone(),
                byzantine: step.byzantine,
            },
        }]
    })
    .allow_untaken_actions()
}

/// Checks that the readers refine [`SPECIFICATION`].
pub(super) fn of_readers() -> Refinement<Reading> {
    Refinement::new(&SPECIFICATION, |step: &Step<'_, Reader>| {
        [Reading(Trees {
            history: Vec::new(),
            byzantine: step.byzantine,
        })]
    })
    .allow_untaken_actions()
}

/// The abstraction of a log, or of a client that follows it.
#[derive(Hash)]
pub(super) struct Following {
    is_log: bool,
    trees: Trees,
}

impl Abstraction for Following {
    type Machine = Follower;

    const LIES: &'static [&'static str] = &["fork"];

    fn state(&self, state: &StateRef<'_, Follower>, view: &mut View<'_>) {
        let follower::Durable { head, trust } = state.durable;
        if !self.is_log {
            view.local("head", head_of(head));
        }
        add_signed(head, view);
        if let Trust::Unproven(theirs) = trust {
            add_signed(theirs, view);
        }
    }

    fn message(&self, _: NodeId, _: NodeId, message: &follower::Message, view: &mut View<'_>) {
        let (follower::Message::Answer { head, .. } | follower::Message::Gossip(head)) = message;
        add_signed(head, view);
    }

    fn event(&self, event: &follower::Event, step: &Step<'_, Follower>, view: &mut View<'_>) {
        if let Some((newer, older)) = compared(event, step) {
            view.fact("extends", (head_of(newer), head_of(older)));
        }
        if let follower::Event::Accused(one, other) = event {
            view.fact("accused", (head_of(one), head_of(other)));
        }
    }

    fn suggest(&self, step: &Step<'_, Follower>, suggestions: &mut Suggestions<'_>) {
        for (newer, older) in step.events.iter().filter_map(|event| compared(event, step)) {
            let head = head_of(newer);
            for split in splits(0..newer.size, &newer.root) {
                split.suggest("descend", head, suggestions);
            }
            for split in splits(0..older.size, &older.root).iter().rev() {
                split.suggest("ascend", head, suggestions);
            }
        }
    }

    fn relation(&self, name: &str, arguments: &[Value]) -> Option<bool> {
        self.trees.relation(name, arguments)
    }

    fn function(&self, name: &str, arguments: &[Value]) -> Option<Value> {
        self.trees.function(name, arguments)
    }
}

/// The newer and the older of the two heads that an event declares to be consistent.
fn compared<'a>(
    event: &'a follower::Event,
    step: &Step<'a, Follower>,
) -> Option<(&'a Head<Term>, &'a Head<Term>)> {
    let own = &step.before.durable.head;
    match event {
        follower::Event::Agreed(theirs) if theirs.size < own.size => Some((own, theirs)),
        follower::Event::Agreed(head) | follower::Event::Accepted(head) => {
            (own.size > 0).then_some((head, own))
        }
        follower::Event::Accused(..) => None,
    }
}

fn add_signed(head: &Head<Term>, view: &mut View<'_>) {
    if head.size > 0 {
        view.fact("signed", head_of(head));
    }
}

/// The abstraction of a client that reads entries. It keeps nothing, and believes no message.
#[derive(Hash)]
pub(super) struct Reading(Trees);

impl Abstraction for Reading {
    type Machine = Reader;

    const LIES: &'static [&'static str] = &["fork"];

    fn state(&self, _: &StateRef<'_, Reader>, _: &mut View<'_>) {}

    fn message(&self, _: NodeId, _: NodeId, _: &reader::Message, _: &mut View<'_>) {}

    /// To accept a whole list is to accept each of its entries.
    fn event(&self, event: &reader::Event, _: &Step<'_, Reader>, view: &mut View<'_>) {
        let head = head_of(&head_in(event));
        let mut add = |index: u64, entry: &str| {
            view.fact("included", (head, index, entry_of(entry.as_bytes())));
        };
        match event {
            reader::Event::Entry(index, proven) => add(*index, &proven.entry),
            reader::Event::List(_, entries) => {
                for (index, entry) in (0..).zip(entries) {
                    add(index, entry);
                }
            }
        }
    }

    fn suggest(&self, step: &Step<'_, Reader>, suggestions: &mut Suggestions<'_>) {
        for head in step.events.iter().map(|event| head_in(event)) {
            for split in splits(0..head.size, &head.root) {
                split.suggest("descend", head_of(&head), suggestions);
            }
        }
    }

    fn relation(&self, name: &str, arguments: &[Value]) -> Option<bool> {
        self.0.relation(name, arguments)
    }

    fn function(&self, name: &str, arguments: &[Value]) -> Option<Value> {
        self.0.function(name, arguments)
    }
}

fn head_in(event: &reader::Event) -> Head<Term> {
    match event {
        reader::Event::Entry(_, proven) => proven.head.clone(),
        reader::Event::List(root, entries) => Head {
            size: entries.len() as u64,
            root: root.clone(),
        },
    }
}

/// The immutable symbols: a hash function without collisions, and the trees of RFC 9162.
#[derive(Hash)]
struct Trees {
    /// The beginning of the one list that a step knows. Empty entries follow.
    history: Vec<String>,
    byzantine: NodeSet,
}

impl Trees {
    fn relation(&self, name: &str, arguments: &[Value]) -> Option<bool> {
        Some(match (name, arguments) {
            ("joins", &[left, right, both]) => joined(left, right) == both,
            ("halves", &[left, right, whole]) => {
                let (start, end) = unpair(whole);
                middle(&(start..end))
                    .is_some_and(|middle| left == pair(start, middle) && right == pair(middle, end))
            }
            ("lies", &[node]) => self.byzantine.contains(NodeId(node.try_into().ok()?)),
            _ => return None,
        })
    }

    fn function(&self, name: &str, arguments: &[Value]) -> Option<Value> {
        Some(match (name, arguments) {
            ("log", []) => LOG.0.into(),
            ("history", []) => 0,
            ("leaf", &[entry]) => leaf(entry),
            ("entry", &[_, index]) => entry_of(self.entry(index.try_into().ok()?).as_bytes()),
            ("digest", &[_, range]) => {
                let (start, end) = unpair(range);
                let entries: Vec<&str> = (start..end).map(|index| self.entry(index)).collect();
                digest_of(&root(&SymbolicHash, &entries))
            }
            ("single", &[index]) => range_of(index.try_into().ok()?, (index + 1).try_into().ok()?),
            // These two undo `head_of`.
            ("all", &[head]) => range_of(0, unpair(head).0),
            ("root", &[head]) => pair(u64::MAX, unpair(head).1),
            _ => return None,
        })
    }

    fn entry(&self, index: u64) -> &str {
        let index = usize::try_from(index).unwrap_or(usize::MAX);
        self.history.get(index).map_or("", String::as_str)
    }
}

/// An inner node of a tree: its range, the index at which that is halved, and its children.
struct Split {
    range: Range<u64>,
    middle: u64,
    left: Value,
    right: Value,
}

impl Split {
    fn suggest(&self, action: &str, head: Value, suggestions: &mut Suggestions<'_>) {
        let Range { start, end } = self.range;
        let first = range_of(start, self.middle);
        let second = range_of(self.middle, end);
        let whole = range_of(start, end);
        let both = joined(self.left, self.right);
        let arguments = (head, first, second, whole, self.left, self.right, both);
        suggestions.action(action, arguments);
    }
}

/// The inner nodes under `digest`, taken as the tree over `range`. Parents precede their children.
fn splits(range: Range<u64>, digest: &Term) -> Vec<Split> {
    let (Some(middle), Term::Node(children)) = (middle(&range), digest) else {
        return Vec::new();
    };
    let (left, right) = &**children;
    let mut all = vec![Split {
        range: range.clone(),
        middle,
        left: digest_of(left),
        right: digest_of(right),
    }];
    all.extend(splits(range.start..middle, left));
    all.extend(splits(middle..range.end, right));
    all
}

/// The index at which RFC 9162 halves a range, if that has several entries.
fn middle(range: &Range<u64>) -> Option<u64> {
    let size = usize::try_from(range.end - range.start).ok()?;
    (size > 1).then(|| range.start + k(size) as u64)
}

/// A head as its size and its root. The head of the empty list is 0.
fn head_of(head: &Head<Term>) -> Value {
    if head.size == 0 {
        return 0;
    }
    let value = pair(head.size, unpair(digest_of(&head.root)).1);
    encoded("head", value, head)
}

fn range_of(start: u64, end: u64) -> Value {
    encoded("range", pair(start, end), &(start..end))
}

fn digest_of(term: &Term) -> Value {
    let digest = match term {
        Term::Empty => hashed("empty"),
        Term::Leaf(bytes) => leaf(entry_of(bytes)),
        Term::Node(children) => joined(digest_of(&children.0), digest_of(&children.1)),
    };
    encoded("digest", digest, term)
}

fn entry_of(bytes: &[u8]) -> Value {
    encoded("entry", hashed(bytes), &String::from_utf8_lossy(bytes))
}

/// The digest of a leaf. With [`hashed`], a counterexample would print it as the pair of "leaf" and
/// the entry's number, which no diagram shows.
fn leaf(entry: Value) -> Value {
    pair(u64::MAX, fingerprint(&("leaf", entry)))
}

fn joined(left: Value, right: Value) -> Value {
    pair(u64::MAX, fingerprint(&("node", left, right)))
}

/// Undoes [`pair`].
#[expect(clippy::cast_possible_truncation, reason = "each half is wanted alone")]
fn unpair(value: Value) -> (u64, u64) {
    ((value >> 64) as u64, value as u64)
}
