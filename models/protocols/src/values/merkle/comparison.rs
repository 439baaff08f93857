//! Two replicas that compare their trees from the root down, to find the leaves that differ.
//!
//! This is the use of Merkle trees in Dynamo (DeCandia et al., §4.7). Equal digests prove that all
//! leaves below them are equal, so a replica asks only for the children of those that differ. The
//! protocol `merkle_sync` does the same with keys that come and go, and also repairs what it finds.
//!
//! A *place* is the position of a subtree in the tree.

use quorate_machine::protocol::Answer;
use quorate_protocols::values::merkle::Hasher;
use quorate_protocols::values::merkle::keyed::{KeyHasher, KeyedTree, Place, Shape};

use super::symbolic_hash::{SymbolicHash, Term};
use crate::common::prelude::*;

/// A binary tree with one key in each leaf.
pub(super) const SHAPE: Shape = Shape {
    fan_bits: 1,
    bucket_max: 1,
};
/// The depth of the leaves.
pub(super) const DEPTH: u8 = 2;
pub(super) const LEAVES: u8 = 1 << DEPTH;

/// The keys of this model are the numbers of the leaves, in order from left to right.
impl KeyHasher for SymbolicHash {
    fn position(&self, key: &str) -> u64 {
        key.parse::<u64>().unwrap_or(0) << (64 - DEPTH)
    }
}

/// One of the two replicas.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Replica {
    pub(super) peer: NodeId,
    /// The letter in each leaf, until a client sets another.
    pub(super) first_letters: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) enum Call {
    /// Writes a leaf of this replica alone.
    Set {
        call_id: CallId,
        leaf: u8,
        value: char,
    },
    /// Asks for the leaves in which the two replicas differ.
    Compare { call_id: CallId },
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) enum Message {
    /// Asks for the digests at these places, which are all at one depth.
    Ask { call_id: CallId, places: Vec<Place> },
    Digests {
        call_id: CallId,
        digests: Vec<(Place, Term)>,
    },
}

/// Repeats the question of the comparison in progress.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) struct AskAgain;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) enum Event {
    Done {
        call_id: CallId,
    },
    Differ {
        call_id: CallId,
        leaves: Vec<u8>,
    },
    /// The replica makes one comparison at a time.
    Busy {
        call_id: CallId,
    },
}

quorate_machine::state! {
    #[derive(Default)]
    pub(super) struct Durable {
        /// The leaves that clients have set.
        written: Map<u8, char>,
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) struct Volatile {
    /// The client request of the comparison in progress, and the places that it has asked for.
    pub(super) asked: Option<(CallId, Vec<Place>)>,
    /// For each place that the latest comparison has visited, whether the replicas differ there.
    pub(super) differs: Map<Place, bool>,
}

impl Replica {
    /// The letter in each leaf.
    pub(super) fn letters(&self, durable: &Durable) -> impl Iterator<Item = char> {
        let first = (0..).zip(self.first_letters.chars());
        first.map(|(leaf, letter)| durable.written.get(&leaf).copied().unwrap_or(letter))
    }

    /// The digest of the subtree at a place.
    pub(super) fn digest(&self, durable: &Durable, place: Place) -> Term {
        let leaves = (0..LEAVES).zip(self.letters(durable));
        let entries = leaves.map(|(leaf, letter)| {
            (
                leaf.to_string(),
                SymbolicHash.leaf(letter.to_string().as_bytes()),
            )
        });
        KeyedTree::of(&SymbolicHash, SHAPE, entries).digest(&SymbolicHash, SHAPE, place)
    }

    fn ask(&self, volatile: &Volatile, out: &mut Outbox<Self>) {
        if let Some((call_id, places)) = volatile.asked.clone() {
            out.send(self.peer, Message::Ask { call_id, places });
            out.set_timer(AskAgain);
        }
    }

    /// Compares one level of the trees. The comparison goes on below the places that differ.
    fn compare(
        &self,
        state: &mut State<Self>,
        call_id: CallId,
        digests: Vec<(Place, Term)>,
        out: &mut Outbox<Self>,
    ) {
        let mut differing = Vec::new();
        for (place, theirs) in digests {
            let differs = self.digest(&state.durable, place) != theirs;
            state.volatile.differs.insert(place, differs);
            differing.extend(differs.then_some(place));
        }
        if differing.iter().all(|place| place.depth == DEPTH) {
            let leaves = differing
                .iter()
                .filter_map(|place| place.prefix.try_into().ok());
            state.volatile.asked = None;
            out.cancel_timer(AskAgain);
            out.emit(Event::Differ {
                call_id,
                leaves: leaves.collect(),
            });
        } else {
            let children = differing.iter().flat_map(|place| place.children(SHAPE));
            state.volatile.asked = Some((call_id, children.collect()));
            self.ask(&state.volatile, out);
        }
    }
}

impl Machine for Replica {
    type Call = Call;
    type Message = Message;
    type Timer = AskAgain;
    type Event = Event;
    type Durable = Durable;
    type Volatile = Volatile;

    fn boot(&self, _: &mut Durable, _: &mut Outbox<Self>) -> Volatile {
        Volatile::default()
    }

    fn on_call(&self, state: &mut State<Self>, call: Call, out: &mut Outbox<Self>) {
        match call {
            Call::Set {
                call_id,
                leaf,
                value,
            } => {
                state.durable.written.insert(leaf, value);
                out.emit(Event::Done { call_id });
            }
            Call::Compare { call_id } if state.volatile.asked.is_some() => {
                out.emit(Event::Busy { call_id });
            }
            Call::Compare { call_id } => {
                state.volatile = Volatile {
                    asked: Some((call_id, vec![Place::ROOT])),
                    differs: Map::new(),
                };
                self.ask(&state.volatile, out);
            }
        }
    }

    fn on_message(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        message: Message,
        out: &mut Outbox<Self>,
    ) {
        match message {
            Message::Ask { call_id, places } => {
                let digest = |place| (place, self.digest(&state.durable, place));
                let digests = places.into_iter().map(digest).collect();
                out.send(from, Message::Digests { call_id, digests });
            }
            Message::Digests { call_id, digests } => {
                // A late answer may belong to an earlier level, or to an earlier comparison.
                let places = digests.iter().map(|(place, _)| *place).collect();
                if state.volatile.asked == Some((call_id, places)) {
                    self.compare(state, call_id, digests, out);
                }
            }
        }
    }

    fn on_timer(&self, state: &mut State<Self>, _: AskAgain, out: &mut Outbox<Self>) {
        self.ask(&state.volatile, out);
    }

    fn delay(&self, _: &AskAgain) -> Range<Duration> {
        Duration::from_millis(100)..Duration::from_millis(101)
    }

    fn call_id(call: &Call) -> Option<CallId> {
        let (Call::Set { call_id, .. } | Call::Compare { call_id }) = call;
        Some(*call_id)
    }

    fn answered(event: &Event) -> Option<(CallId, Answer<()>)> {
        Some(match event {
            Event::Done { call_id } | Event::Differ { call_id, .. } => {
                (*call_id, Answer::Reply(()))
            }
            Event::Busy { call_id } => (*call_id, Answer::Refused),
        })
    }
}
