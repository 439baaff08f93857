//! One run of a cluster, as its logs tell it.

use std::collections::BTreeMap;
use std::fmt;

use foldhash::HashMap;
use quorate_machine::{NodeId, NodeSet};
use quorate_prover::{Quorum, Value};

/// The place of a node in a list of all nodes.
pub(super) fn slot(node: NodeId) -> usize {
    usize::try_from(node.0).expect("a run has at most 64 nodes")
}

/// A line of a log: the index of its file, and its number there.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Place {
    pub(super) file: usize,
    pub(super) line: u64,
}

/// An index of the Raft log that a node has reached, such as its commit index, with the line of the
/// input that shows this. A mark that is still at index 0 has no such line.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Mark {
    pub(super) index: u64,
    pub(super) place: Option<Place>,
}

impl Mark {
    pub(super) fn raise(&mut self, index: u64, place: Place) {
        if self.index < index {
            self.index = index;
            self.place = Some(place);
        }
    }
}

/// A term. It is kept as one more than the log says, because some libraries bootstrap with entries
/// of term 0, whereas the specification reserves that term for the empty log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Term(u64);

impl Term {
    /// The term of the empty log, which precedes all others.
    pub(super) const NONE: Self = Self(0);
    pub(super) const MAX: Self = Self(u64::MAX);

    pub(super) fn new(logged: u64) -> Self {
        Self(logged + 1)
    }

    pub(super) fn previous(self) -> Self {
        Self(self.0.saturating_sub(1))
    }

    pub(super) fn value(self) -> Value {
        self.0.into()
    }
}

impl fmt::Display for Term {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.previous().0.fmt(f)
    }
}

/// The term and the index of an entry. A log that ends at a greater position is more up to date.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Position {
    pub(super) term: Term,
    pub(super) index: u64,
}

impl Position {
    pub(super) fn new(index: u64, logged_term: u64) -> Self {
        match index {
            0 => Self::default(),
            _ => Self {
                term: Term::new(logged_term),
                index,
            },
        }
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "index {} of term {}", self.index, self.term)
    }
}

/// The hash of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Command(pub(super) Value);

impl Command {
    /// The command of an entry that no state machine sees.
    pub(super) const NULL: Self = Self(0);
}

/// A configuration. Unless it is a joint one, `old` is empty.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Voters {
    pub(super) new: NodeSet,
    pub(super) old: NodeSet,
}

impl Voters {
    pub(super) fn quorum(self) -> Quorum {
        let majority = |half: NodeSet| Quorum::at_least(half.majority(), half);
        if self.old.is_empty() {
            majority(self.new)
        } else {
            majority(self.new).and(majority(self.old))
        }
    }

    pub(super) fn has_majority(self, nodes: NodeSet) -> bool {
        self.quorum().is_reached_by(nodes)
    }
}

/// A message, without its entries. The sender's and the receiver's lines give equal values.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Message {
    pub(super) term: Term,
    pub(super) from: NodeId,
    pub(super) to: NodeId,
    /// The highest index that the message calls committed.
    pub(super) commit: u64,
    pub(super) body: Body,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Body {
    /// A request for a vote, with the candidate's last entry.
    Request(Position),
    /// A vote that is granted.
    Vote,
    /// The leader's log up to `last`, which is 0 in a heartbeat that names no entry.
    Entries {
        last: u64,
        /// The index before the entries that it carries.
        previous: u64,
    },
    /// The leader's snapshot up to this index.
    Snapshot(u64),
    /// The sender has the leader's log up to this index.
    Acknowledgement(u64),
    /// A rejection that names an index: see `rejections.rs`.
    Rejection(u64),
    /// Anything else, which claims nothing but its commit index.
    Other,
}

impl Message {
    /// If only a leader may send the message, the last index that it names.
    pub(super) fn leader_index(&self) -> Option<u64> {
        match self.body {
            Body::Entries { last: index, .. } | Body::Snapshot(index) => Some(index),
            Body::Request(_)
            | Body::Vote
            | Body::Acknowledgement(_)
            | Body::Rejection(_)
            | Body::Other => None,
        }
    }
}

/// The state that a node has found on its disk, as far as it tells.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Disk {
    pub(super) term: Option<Term>,
    #[expect(
        clippy::option_option,
        reason = "absent is unknown, and null is no vote"
    )]
    pub(super) vote: Option<Option<NodeId>>,
    pub(super) last: Option<Position>,
}

impl Disk {
    /// False if the `Start` line says nothing of the disk.
    pub(super) fn is_told(&self) -> bool {
        self.term.is_some() || self.last.is_some()
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Event {
    Sent(Message),
    Received(Message),
    Apply { index: u64, command: Command },
    Start(Disk),
    Voters(Voters),
}

impl Event {
    pub(super) fn message(&self) -> Option<Message> {
        match self {
            Self::Sent(message) | Self::Received(message) => Some(*message),
            Self::Apply { .. } | Self::Start(_) | Self::Voters(_) => None,
        }
    }

    /// The disk of a `Start`.
    pub(super) fn disk(&self) -> Option<Disk> {
        match self {
            Self::Start(disk) => Some(*disk),
            Self::Sent(_) | Self::Received(_) | Self::Apply { .. } | Self::Voters(_) => None,
        }
    }
}

/// A line that shows what a node has said: its own, or else that of a receiver.
#[derive(Clone, Copy, Debug)]
pub(super) struct Source {
    pub(super) node: NodeId,
    pub(super) place: Place,
}

/// The evidence that lines of a node are missing.
#[derive(Clone, Copy, Debug)]
pub(super) enum Gap {
    /// No file has a line of the node.
    NoLines,
    /// The node may have been running before its first line, which is this one.
    LateBeginning(Place),
    /// This line cannot be read.
    Damaged(Place),
    /// The `seq` of this line does not follow that of the line before.
    Skipped(Place),
    /// This line of another node receives a message that the node has not logged.
    Unsent(Place),
}

#[derive(Debug, Default)]
pub(super) struct Node {
    pub(super) name: String,
    /// Its lines, in their order.
    pub(super) events: Vec<(Place, Event)>,
    /// The first sign of a gap that its own file shows.
    pub(super) gap: Option<Gap>,
    /// The `seq` of its latest line. If all lines have one, none can be missing unnoticed.
    pub(super) seq: Option<u64>,
    pub(super) lacks_seq: bool,
    pub(super) first_seq: Option<u64>,
    /// True if `seq` begins anew at a restart, and so cannot show a loss just before that.
    pub(super) is_renumbered: bool,
}

#[derive(Debug, Default)]
pub(super) struct Run {
    pub(super) note: Option<String>,
    /// All nodes that a line names. The index is the node's id.
    pub(super) nodes: Vec<Node>,
    /// Those that may be voters. That leaves out a name that only gets results, and one that only
    /// `votedFor` has: some libraries write 0 or -1 there for no vote.
    pub(super) members: NodeSet,
    /// For each term, the entries that its leader has named, by their index and their term.
    pub(super) entries: BTreeMap<Term, BTreeMap<(u64, Term), Source>>,
    /// Each command that a message gives to an index and a term, with the earliest term of such a
    /// message.
    pub(super) commands: BTreeMap<(u64, Term, Command), (Term, Source)>,
    /// The beginning of each command's text.
    pub(super) texts: HashMap<Command, String>,
    /// The first line that has an entry without its term, and the first with one without a command.
    pub(super) without_term: Option<Place>,
    pub(super) without_command: Option<Place>,
}

impl Run {
    pub(super) fn all(&self) -> NodeSet {
        NodeSet::first(self.nodes.len())
    }

    pub(super) fn node(&self, id: NodeId) -> &Node {
        &self.nodes[slot(id)]
    }

    /// True if some node has been the only voter.
    pub(super) fn has_sole_voter(&self) -> bool {
        self.events().any(|(source, event)| {
            let alone = source.node.into();
            matches!(event, Event::Voters(voters) if voters.has_majority(alone))
        })
    }

    /// The members that may not exist, with a line that names one. They have no lines, and are not
    /// named both in an election and in replication, as even a voter that is always down would be.
    pub(super) fn strays(&self) -> Option<(NodeSet, Source)> {
        let (mut electing, mut replicating) = (NodeSet::EMPTY, NodeSet::EMPTY);
        let messages = || {
            let events = self.events();
            events.filter_map(|(source, event)| Some((source.place, event.message()?)))
        };
        for (_, Message { from, to, body, .. }) in messages() {
            let named = match body {
                Body::Request(_) | Body::Vote => &mut electing,
                Body::Entries { .. } | Body::Snapshot(_) | Body::Acknowledgement(_) => {
                    &mut replicating
                }
                Body::Rejection(_) | Body::Other => continue,
            };
            named.insert(from);
            named.insert(to);
        }
        let unproven = self.members.difference(electing.intersection(replicating));
        let is_silent = |node: &NodeId| self.node(*node).events.is_empty();
        let strays: NodeSet = unproven.iter().filter(is_silent).collect();
        messages().find_map(|(place, Message { from, to, .. })| {
            let node = [from, to].into_iter().find(|id| strays.contains(*id))?;
            Some((strays, Source { node, place }))
        })
    }

    /// The lines of all nodes.
    pub(super) fn events(&self) -> impl Iterator<Item = (Source, &Event)> {
        self.all().iter().flat_map(|node| {
            let events = self.node(node).events.iter();
            events.map(move |(place, event)| {
                (
                    Source {
                        node,
                        place: *place,
                    },
                    event,
                )
            })
        })
    }
}
