//! The application that executes a [`StateMachine`]. A snapshot of it is the whole state, encoded
//! at once.

use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::any::Any;
use core::cmp::Ordering;
use core::fmt::{self, Debug};
use core::hash::{Hash, Hasher};
use core::marker::PhantomData;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::state_machine::{AnyState, decode, encode, load, oldest, upgrade};
use super::{Application, Encoded, Parts, Piece, StateMachine, Store};
use quorate_machine::{Erased, Map};
use quorate_values::bytes::Bytes;
use quorate_values::kv::Digest;
use quorate_values::ring::murmur3;

/// The size of one part of an encoded state, in bytes. A part fits in a datagram.
const PART_BYTES: usize = 1024;
/// The number of bytes of the state that are hashed for each command, on average. A state of a
/// megabyte is hashed after every thousandth command.
const HASHED_BYTES: usize = 1024;

/// Wraps a [`StateMachine`] so that it can be the application of [`Raft`](super::Raft).
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Whole<S> {
    content: Content,
    /// The number of operations that pass before the state is hashed again.
    unhashed: u64,
    state_machine: PhantomData<S>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Content {
    /// Nothing was written yet. Programs of different versions must begin with equal states, so
    /// the version is not their own: it is 0 until an upgrade or the first command decides it.
    Empty {
        version: u32,
        /// The parts of an unfinished import, which the first command discards.
        imported: Map<Image, Bytes>,
    },
    Live(Shared),
    /// The log or a snapshot holds data of this version, which this program cannot decode.
    Unknown(u32),
}

/// A state that the latest snapshot shares until the next command.
#[derive(Clone)]
struct Shared(Arc<dyn AnyState>);

/// Names one part of an exported state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Image {
    /// The version of the state.
    pub version: u32,
    /// A hash of the whole state, so that the parts of two exports are never joined.
    pub hash: u64,
    /// The number of parts.
    pub parts: u64,
    /// The number of this part, from 0.
    pub part: u64,
}

/// The content of a log entry, or a read.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(bound = "")]
pub enum Instruction<S: StateMachine> {
    /// A client's command.
    Command(Encoded<S::Command>),
    /// Converts the state to this version, unless it has that or a later one.
    Upgrade(u32),
    /// Adds a part of an [exported](Whole::export) state. The last one makes that the state.
    Import(Image, Bytes),
}

/// The reply to an [`Instruction`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(bound = "")]
pub enum Applied<S: StateMachine> {
    /// The reply of the state machine.
    Reply(Encoded<S::Reply>),
    /// An upgrade, a part of an import or a membership change is complete.
    Done,
    /// The request id was already used for another command. See [`Application::CONFLICT`].
    Conflict,
    /// See [`Application::FORGOTTEN`].
    Forgotten,
    /// The command has no form for this version, which the state has. Nothing changed.
    OtherVersion(u32),
    /// The import came after a command, or its parts form no state. Nothing changed.
    NotImported,
    /// The command was sent as a read, because it is one in the state of the member that took it.
    /// In the leader's state it is not. Nothing changed, and the client may try again.
    NotARead,
}

impl<S: StateMachine> Whole<S> {
    /// The earliest version that this program can execute. The latest is `S::VERSION`.
    pub fn oldest_version() -> u32 {
        oldest::<S>()
    }

    /// The state, unless no command was executed yet or the state has another version.
    pub fn get(&self) -> Option<&S> {
        (self.state()? as &dyn Any).downcast_ref()
    }

    /// The version in which this member would execute the next command.
    pub fn current_version(&self) -> u32 {
        match &self.content {
            Content::Empty { version: 0, .. } => oldest::<S>(),
            Content::Empty { version, .. } | Content::Unknown(version) => *version,
            Content::Live(state) => state.0.version(),
        }
    }

    /// Drops the forms of a command that are older than the state. Returns false if the command has
    /// no form for the state's version, and so has to wait for an upgrade.
    pub fn admits(&self, command: &mut Encoded<S::Command>) -> bool {
        let version = self.current_version();
        command.forms.retain(|(of, _)| version <= *of);
        command.form(version).is_some()
    }

    /// The reply of [`StateMachine::read`] in this state, if it has one.
    pub fn try_read(&self, command: &Encoded<S::Command>) -> Option<Applied<S>> {
        let version = self.version_for(command);
        let initial = self
            .state()
            .map_or_else(|| load::<S>(version, None), |_| None);
        let state = self.state().or(initial.as_deref())?;
        Some(replied(version, &state.read(command.form(version)?)?))
    }

    /// The encoded state in parts, which [`Instruction::Import`] gives to a new cluster.
    pub fn export(&self) -> Vec<(Image, Bytes)> {
        let bytes = self.state().map(AnyState::encode).unwrap_or_default();
        let chunks = bytes.chunks(PART_BYTES);
        let first = Image {
            version: self.current_version(),
            hash: murmur3(&bytes).0,
            parts: chunks.len() as u64,
            part: 0,
        };
        let named = |(part, chunk)| (Image { part, ..first }, Bytes::from(chunk));
        (0..).zip(chunks).map(named).collect()
    }

    fn state(&self) -> Option<&dyn AnyState> {
        match &self.content {
            Content::Live(state) => Some(&*state.0),
            Content::Empty { .. } | Content::Unknown(_) => None,
        }
    }

    fn set_state(&mut self, version: u32, state: Option<Arc<dyn AnyState>>) {
        self.content = state.map_or(Content::Unknown(version), |it| Content::Live(Shared(it)));
    }

    /// The version in which a command is executed. The first command decides it, by the oldest
    /// version that it has a form for, so that members with an older program can follow.
    fn version_for(&self, command: &Encoded<S::Command>) -> u32 {
        match (&self.content, command.forms.last()) {
            (Content::Empty { version: 0, .. }, Some((oldest, _))) => *oldest,
            _ => self.current_version(),
        }
    }

    fn apply(&mut self, command: &Encoded<S::Command>) -> Applied<S> {
        let version = self.version_for(command);
        let Some(form) = command.form(version) else {
            return Applied::OtherVersion(version);
        };
        if let Content::Empty { .. } = self.content {
            // A read under a request id is logged. It must not keep a new cluster from importing.
            if let Some(reply) = self.try_read(command) {
                return reply;
            }
            self.set_state(version, load::<S>(version, None));
        }
        if let Content::Live(Shared(state)) = &mut self.content {
            if Arc::get_mut(state).is_none() {
                *state = state.copy();
            }
            if let Some(reply) = Arc::get_mut(state).and_then(|state| state.apply(form)) {
                return replied(version, &reply);
            }
        }
        self.content = Content::Unknown(version);
        Applied::OtherVersion(version)
    }

    fn upgrade(&mut self, to: u32) {
        match &mut self.content {
            Content::Empty { version, .. } => *version = to.max(*version),
            Content::Live(Shared(state)) if state.version() < to => {
                let upgraded = upgrade::<S>(&**state, to);
                self.set_state(to, upgraded);
            }
            Content::Live(_) | Content::Unknown(_) => {}
        }
    }

    fn import(&mut self, image: Image, bytes: &Bytes) -> Applied<S> {
        let Content::Empty { imported, .. } = &mut self.content else {
            return Applied::NotImported;
        };
        let whole = |image: &Image| Image { part: 0, ..*image };
        if imported
            .first()
            .is_some_and(|(other, _)| whole(other) != whole(&image))
        {
            *imported = Map::new();
        }
        imported.insert(image, bytes.clone());
        if (imported.len() as u64) < image.parts {
            return Applied::Done;
        }
        let bytes = concatenate(core::mem::take(imported).values());
        let state = load::<S>(image.version, Some(&bytes));
        // All members must refuse alike, so one that lacks the version cannot judge, and stops.
        let has_version = load::<S>(image.version, None).is_some();
        if murmur3(&bytes).0 != image.hash || has_version && state.is_none() {
            return Applied::NotImported;
        }
        self.set_state(image.version, state);
        Applied::Done
    }
}

fn replied<S: StateMachine>(version: u32, reply: &[u8]) -> Applied<S> {
    Applied::Reply(Encoded::new([(version, reply.into())].into()))
}

fn concatenate<'a>(parts: impl Iterator<Item = &'a Bytes>) -> Vec<u8> {
    parts.map(|part| &**part).collect::<Vec<_>>().concat()
}

impl<S: StateMachine> Application for Whole<S> {
    type Operation = Instruction<S>;
    type Query = Instruction<S>;
    type Reply = Applied<S>;
    type Key = u64;
    type Part = Bytes;
    type Tree = Erased;

    const DONE: Applied<S> = Applied::Done;
    const CONFLICT: Applied<S> = Applied::Conflict;
    const FORGOTTEN: Applied<S> = Applied::Forgotten;

    fn execute(&mut self, instruction: &Instruction<S>) -> Applied<S> {
        match instruction {
            Instruction::Command(command) => self.apply(command),
            Instruction::Upgrade(version) => {
                self.upgrade(*version);
                Applied::Done
            }
            Instruction::Import(image, bytes) => self.import(*image, bytes),
        }
    }

    fn read(&self, instruction: &Instruction<S>) -> Applied<S> {
        match instruction {
            Instruction::Command(command) => self.try_read(command).unwrap_or(Applied::NotARead),
            Instruction::Upgrade(version) if *version <= self.current_version() => Applied::Done,
            Instruction::Upgrade(_) | Instruction::Import(..) => Applied::NotARead,
        }
    }

    /// Encodes the whole store and cuts the bytes into parts. The sessions are included, because a
    /// reply that is stored in a session may be larger than a message.
    fn split(store: &Store<Self>) -> Store<Self, Parts<Self>> {
        let bytes = encode(store);
        let values = (0..)
            .zip(bytes.chunks(PART_BYTES).map(Bytes::from))
            .collect();
        Store {
            values,
            ..Store::default()
        }
    }

    fn join(parts: &Store<Self, Parts<Self>>) -> Option<Store<Self>> {
        decode(&concatenate(parts.values.values()))
    }

    /// A command's digest is that of its latest form without the version. So a retry is recognised
    /// after an upgrade, unless the encoding of the command has changed.
    fn digest(instruction: &Instruction<S>) -> Digest {
        match instruction {
            Instruction::Command(command) => Digest::of(&command.forms.first().map(|it| &it.1)),
            Instruction::Upgrade(_) | Instruction::Import(..) => Digest::of(&(2_u8, instruction)),
        }
    }

    fn operation_bytes(instruction: &Instruction<S>) -> usize {
        encoded_bytes(instruction)
    }

    fn piece_bytes(piece: &Piece<Self>) -> usize {
        encoded_bytes(piece)
    }

    /// An `apply` that is not deterministic need not show in any reply, so the state is hashed too.
    fn checksum(&mut self) -> u64 {
        if let Some(rest) = self.unhashed.checked_sub(1) {
            self.unhashed = rest;
            return 0;
        }
        let bytes = self.state().map(AnyState::encode).unwrap_or_default();
        self.unhashed = (bytes.len() / HASHED_BYTES) as u64;
        murmur3(&bytes).0
    }

    fn is_upgrade(instruction: &Instruction<S>) -> bool {
        matches!(instruction, Instruction::Upgrade(_))
    }

    fn failure(&self) -> Option<String> {
        let Content::Unknown(version) = self.content else {
            return None;
        };
        let advice = if S::VERSION < version {
            "the cluster was upgraded, so start the new program"
        } else if load::<S>(version, None).is_none() {
            "keep the state machine of that version as `PREVIOUS`"
        } else {
            "its types have changed, so put them back, and make the change in a new state machine \
             with a higher `VERSION` and the old one as `PREVIOUS`"
        };
        Some(format!(
            "the cluster has data of version {version}, which this program of version {} cannot \
             read, and nothing was lost: {advice}",
            S::VERSION
        ))
    }
}

fn encoded_bytes(value: &impl Serialize) -> usize {
    let counted = postcard::serialize_with_flavor(value, postcard::ser_flavors::Size::default());
    counted.expect("plain data has an encoding")
}

impl<S> Default for Whole<S> {
    fn default() -> Self {
        Self {
            content: Content::Empty {
                version: 0,
                imported: Map::new(),
            },
            unhashed: 0,
            state_machine: PhantomData,
        }
    }
}

/// The encoding of a [`Content`].
#[derive(Serialize, Deserialize)]
enum Stored {
    Empty(u32, Map<Image, Bytes>),
    Live(u32, Bytes),
    Unknown(u32),
}

impl<S> Serialize for Whole<S> {
    fn serialize<T: Serializer>(&self, serializer: T) -> Result<T::Ok, T::Error> {
        let stored = match &self.content {
            Content::Empty { version, imported } => Stored::Empty(*version, imported.clone()),
            Content::Live(Shared(state)) => Stored::Live(state.version(), (&state.encode()).into()),
            Content::Unknown(version) => Stored::Unknown(*version),
        };
        (stored, self.unhashed).serialize(serializer)
    }
}

/// A state that this program cannot decode is no error yet, because a later record of the journal
/// may replace it.
impl<'de, S: StateMachine> Deserialize<'de> for Whole<S> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (stored, unhashed) = Deserialize::deserialize(deserializer)?;
        let mut whole = Self {
            unhashed,
            ..Self::default()
        };
        match stored {
            Stored::Empty(version, imported) => {
                whole.content = Content::Empty { version, imported }
            }
            Stored::Live(version, bytes) => {
                whole.set_state(version, load::<S>(version, Some(&bytes)));
            }
            Stored::Unknown(version) => whole.content = Content::Unknown(version),
        }
        Ok(whole)
    }
}

impl<S> Debug for Whole<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.content {
            Content::Live(state) => state.fmt(f),
            Content::Empty { imported, .. } if imported.is_empty() => f.write_str("Empty"),
            Content::Empty { .. } | Content::Unknown(_) => self.content.fmt(f),
        }
    }
}

impl<S: StateMachine> Debug for Instruction<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Command(command) => command.fmt(f),
            Self::Upgrade(version) => write!(f, "upgrade to version {version}"),
            Self::Import(image, _) => write!(f, "import {image:?}"),
        }
    }
}

impl Debug for Shared {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl Ord for Shared {
    /// Each step compares the snapshot with its former self, which must not take a pass over it.
    fn cmp(&self, other: &Self) -> Ordering {
        if Arc::ptr_eq(&self.0, &other.0) {
            Ordering::Equal
        } else {
            self.0.compare(&*other.0)
        }
    }
}

impl PartialOrd for Shared {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Shared {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other) == Ordering::Equal
    }
}

impl Eq for Shared {}

impl Hash for Shared {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.0.hash_into(hasher);
    }
}
