//! The snapshots of a state machine: when one is taken, and how it is cut into pieces.
//!
//! A store is a series of *frames*, each with [a part](quorate_machine::parts) of the state, with
//! some sessions, or with both. An entry or a reply may be longer than a message, so each frame is
//! cut into *fragments*, which are the pieces.
//!
//! A new leader continues the transfer that the old one has begun. If the two run different
//! releases, their bytes may differ. So the key of a piece is the hash of all bytes before it.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::iter;

use quorate_machine::encoding::encode_unchecked;
use quorate_machine::parts::{Bookmark, Part};
use quorate_machine::{Codec, Seq};
use serde::{Deserialize, Serialize};

use super::super::state_machine::AnyState;
use super::super::{Piece, Pieces, StateMachine, Store};
use super::{Applied, Content, EncodingError, Guard, Stored, UserApplication};
use crate::values::bytes::Bytes;
use crate::values::kv::{Digest, Record};
use crate::values::ring::murmur3;

/// The size at which a frame is full, in bytes.
const FRAME_BYTES: usize = 128 << 10;
/// The longest fragment, in bytes. Four of them fill a chunk.
const FRAGMENT_BYTES: usize = 15_000;
/// The most bytes that the clone for a snapshot may copy, for each byte of commands until the next.
const COPIED_PER_WRITTEN_MAX: usize = 4;
/// The number of commands after which a snapshot that has failed is tried again.
const RETRY_COMMANDS: u32 = 10_000;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct SnapshotFault {
    /// The text of the [`EncodingError`], which itself has no order, and so cannot be in a state.
    pub(super) reason: String,
    /// The number of commands until the next attempt.
    pub(super) commands_left: u32,
}

/// A member's knowledge of the cost of its snapshots.
#[derive(Clone, Default)]
pub(super) struct Pace {
    /// True if the state exceeds one frame. The node's own thread reads a smaller state back before
    /// each snapshot. A large one is read back only when it is written or sent.
    is_large: bool,
    /// The bytes of commands that must yet be executed, to pay for the clone of the last snapshot.
    debt: usize,
}

impl Pace {
    pub(super) fn note_size(&mut self, bytes: usize) {
        self.is_large = bytes > FRAME_BYTES;
    }

    pub(super) fn note_written(&mut self, bytes: usize) {
        self.debt = self.debt.saturating_sub(bytes);
    }
}

impl<S: StateMachine, G: Guard> UserApplication<S, G> {
    /// The reason why a transfer of `store` cannot go on from `place`, if there is one.
    pub fn transfer_fault(store: &Store<Self>, place: &FragmentPlace) -> Option<String> {
        Some(frame(store, &place.next).err()?.to_string())
    }

    pub(super) fn is_ready_for_snapshot(&mut self) -> bool {
        let fault = self.snapshot_fault.as_ref();
        if self.pace.0.debt > 0 || fault.is_some_and(|fault| fault.commands_left > 0) {
            return false;
        }
        if !self.pace.0.is_large {
            let bytes = self.state().map_or(Ok(0), Self::read_back);
            self.snapshot_fault = bytes.as_ref().err().map(|error| SnapshotFault {
                reason: error.to_string(),
                commands_left: RETRY_COMMANDS,
            });
            self.pace.0.note_size(bytes.unwrap_or(0));
        }
        if self.pace.0.is_large
            && let Some(state) = self.state()
        {
            let copied = G::run(|| state.unshared_bytes()).unwrap_or(0);
            self.pace.0.debt = copied / COPIED_PER_WRITTEN_MAX;
        }
        self.snapshot_fault.is_none()
    }

    /// Checks that the first part of a state survives its encoding. Returns the size of the state,
    /// or `usize::MAX` if it has further parts.
    fn read_back(state: &dyn AnyState) -> Result<usize, EncodingError> {
        let part = Self::part(state, &Bookmark::default())?;
        Ok(part.next.map_or(part.bytes.len(), |_| usize::MAX))
    }

    fn part(state: &dyn AnyState, from: &Bookmark) -> Result<Part, EncodingError> {
        Self::encoding(|| state.encode_part(from, FRAME_BYTES))
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(bound = "")]
struct Frame<S: StateMachine> {
    /// In the first frame: the version, with the first part of the state.
    first: Option<Stored>,
    /// A later part, with the number of its entries.
    later: Option<(Bytes, u64)>,
    sessions: Vec<(u64, Record<Applied<S>>)>,
    is_last: bool,
}

/// A piece of a state machine's snapshot.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Fragment {
    /// Some bytes of a frame.
    pub bytes: Bytes,
    /// True if these are its last.
    pub ends_frame: bool,
}

/// The [place](super::Application::Place) of a [`Fragment`].
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct FragmentPlace {
    /// The hash of the earlier fragments.
    hash: u64,
    /// The frame that is being sent, and the number of its bytes that are in earlier fragments.
    frame: Bytes,
    sent: usize,
    next: NextFrame,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
enum NextFrame {
    #[default]
    First,
    Part(Bookmark),
    /// The sessions from this client on.
    Sessions(u64),
    None,
}

/// The receiver's side of a [`FragmentPlace`].
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) struct Incoming {
    hash: u64,
    /// The size of all fragments so far.
    bytes: usize,
    /// The fragments of the incomplete frame.
    fragments: Seq<Bytes>,
}

fn hash_after(hash: u64, fragment: &[u8]) -> u64 {
    Digest::of(&(hash, murmur3(fragment).0)).0
}

pub(super) fn pieces<S: StateMachine, G: Guard>(
    store: &Store<UserApplication<S, G>>,
    mut place: FragmentPlace,
) -> impl Pieces<UserApplication<S, G>> {
    iter::from_fn(move || {
        if place.sent >= place.frame.len() {
            if place.next == NextFrame::None {
                return None;
            }
            let Ok((frame, next)) = frame(store, &place.next) else {
                place.next = NextFrame::None;
                return Some(None);
            };
            place.frame = Bytes::from(&encode_unchecked(&frame));
            place.sent = 0;
            place.next = next;
        }
        let end = place.frame.len().min(place.sent + FRAGMENT_BYTES);
        let fragment = Fragment {
            bytes: Bytes::from(&place.frame[place.sent..end]),
            ends_frame: end == place.frame.len(),
        };
        let key = place.hash;
        place.hash = hash_after(key, &fragment.bytes);
        place.sent = end;
        Some(Some((Piece::Value(key, fragment), place.clone())))
    })
}

/// Makes a frame, and says which one follows it.
fn frame<S: StateMachine, G: Guard>(
    store: &Store<UserApplication<S, G>>,
    which: &NextFrame,
) -> Result<(Frame<S>, NextFrame), EncodingError> {
    let mut next = NextFrame::Sessions(0);
    let mut part = |state: &dyn AnyState, from: &Bookmark| {
        let part = UserApplication::<S, G>::part(state, from)?;
        if let Some(bookmark) = part.next {
            next = NextFrame::Part(bookmark);
        }
        Ok::<_, EncodingError>((part.bytes, part.entries))
    };
    let (mut first, mut later) = (None, None);
    match (which, store.values.state()) {
        (NextFrame::First, _) => {
            let start = Bookmark::default();
            let bytes = |state: &dyn AnyState| part(state, &start).map(|(bytes, _)| bytes);
            first = Some(store.values.stored(bytes)?);
        }
        (NextFrame::Part(from), Some(state)) => {
            let (bytes, entries) = part(state, from)?;
            later = Some((Bytes::from(&bytes), entries));
        }
        (NextFrame::Part(_), None) => {}
        (NextFrame::Sessions(_) | NextFrame::None, _) => next = which.clone(),
    }
    let mut sessions = Vec::new();
    if let NextFrame::Sessions(from) = next {
        next = NextFrame::None;
        let mut bytes = 0;
        for (client, record) in store.sessions.range(from..) {
            if bytes >= FRAME_BYTES {
                next = NextFrame::Sessions(*client);
                break;
            }
            bytes += encode_unchecked(record).len();
            sessions.push((*client, record.clone()));
        }
    }
    let frame = Frame {
        first,
        later,
        sessions,
        is_last: next == NextFrame::None,
    };
    Ok((frame, next))
}

pub(super) fn add<S: StateMachine, G: Guard>(
    store: &mut Store<UserApplication<S, G>>,
    piece: Piece<UserApplication<S, G>>,
) -> bool {
    let application = &mut store.values;
    let incoming = application.incoming.get_or_insert_default();
    let fragment = match piece {
        Piece::Value(key, fragment) if key == incoming.hash => fragment,
        Piece::Value(..) | Piece::Session(..) => return false,
    };
    incoming.hash = hash_after(incoming.hash, &fragment.bytes);
    incoming.bytes += fragment.bytes.len();
    incoming.fragments.push(fragment.bytes);
    if !fragment.ends_frame {
        return true;
    }
    application.pace.0.note_size(incoming.bytes);
    let mut bytes = Vec::new();
    while let Some(fragment) = incoming.fragments.pop_front() {
        bytes.extend_from_slice(&fragment);
    }
    let frame: Frame<S> = match Codec::Vouched.decode(&bytes) {
        Ok(frame) => frame,
        Err(error) => {
            let version = application.current_version();
            let misfit = Some(format!("its snapshot does not fit: {error}"));
            application.content = Content::Unknown { version, misfit };
            return true;
        }
    };
    drop(bytes);
    if let Some(first) = &frame.first {
        application.content = UserApplication::<S, G>::restored(first);
    }
    if let Some((bytes, entries)) = &frame.later {
        application.change("its state", |state| state.add_part(bytes, *entries));
    }
    application.incoming.take_if(|_| frame.is_last);
    for (client, record) in frame.sessions {
        store.sessions.insert(client, record);
    }
    true
}
