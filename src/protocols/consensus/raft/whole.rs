//! The application that executes a [`StateMachine`]. A snapshot of it is the whole state, encoded
//! at once.
//!
//! The state machine is a user's code, which may panic, and whose values may not survive their
//! encoding. Each such failure stops as little as it can:
//!
//! | what fails | what follows |
//! |---|---|
//! | the encoding of a command, or `read` | the command is refused, and never logged |
//! | the encoding of a reply | the command has taken effect, and its client is told so |
//! | the encoding of the state | no snapshot is taken, so the log is kept |
//! | `apply`, or the conversion of the state | the member stops: the state may be half changed |

use alloc::format;
use alloc::string::{String, ToString};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::any::Any;
use core::cmp::Ordering;
use core::fmt::{self, Debug};
use core::hash::{Hash, Hasher};
use core::marker::PhantomData;

use serde::ser::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::state_machine::{AnyReply, AnyState, load, oldest, upgrade};
use super::{Application, Encoded, Parts, Piece, StateMachine, Store};
use quorate_machine::encoding::Unencodable;
use quorate_machine::{Erased, Map};
use quorate_values::bytes::Bytes;
use quorate_values::kv::Digest;
use quorate_values::ring::murmur3;

/// The size of one part of an encoded state, in bytes. A part fits in a datagram.
const PART_BYTES: usize = 1024;
/// The number of bytes of the state that are hashed for each command, on average. A state of a
/// megabyte is hashed after every thousandth command.
const HASHED_BYTES: usize = 1024;

/// The way in which a [`Whole`] runs the code of its state machine. Only a crate with `std` can
/// catch a panic, so the server brings a guard of its own.
pub trait Guard: Copy + Ord + Hash + Send + Sync + 'static {
    /// Runs a user's code.
    ///
    /// # Errors
    ///
    /// If the code panics.
    fn run<T>(code: impl FnOnce() -> T) -> Result<T, Panicked>;
}

/// The error for a panic that a [`Guard`] has caught.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Panicked {
    /// The message of the panic.
    pub message: String,
}

/// The reason why a state or a reply has no encoding that could be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EncodingError {
    /// No format gives the value back.
    #[error(transparent)]
    Unencodable(#[from] Unencodable),
    /// The user's implementation of `Serialize` or `Deserialize` has panicked.
    #[error("an encoding panicked: {0}")]
    Panicked(Panicked),
}

/// The guard that catches nothing, so that the checker reports each panic as a counterexample.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Unguarded;

impl Guard for Unguarded {
    fn run<T>(code: impl FnOnce() -> T) -> Result<T, Panicked> {
        Ok(code())
    }
}

/// Wraps a [`StateMachine`] so that it can be the application of [`Raft`](super::Raft).
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Whole<S, G = Unguarded> {
    content: Content,
    /// The number of operations that pass before the state is hashed again.
    unhashed: u64,
    /// The failure of this member's last attempt at a snapshot. So no snapshot has one.
    snapshot_fault: Option<SnapshotFault>,
    types: PhantomData<(S, G)>,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct SnapshotFault {
    /// The text of the [`EncodingError`], which itself has no order, and so cannot be in a state.
    reason: String,
    /// True once the state has been hashed again. An attempt takes a pass over the state too, so it
    /// is repeated no more often than that.
    may_retry: bool,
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
    /// The state machine of this version has panicked, with this message.
    Panicked {
        version: u32,
        message: String,
    },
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
    /// The command was a read, and has failed for this reason. Nothing changed.
    ReadFailed(String),
    /// The command was executed, but its reply cannot be encoded. The reason is left out, because
    /// members compare their replies, and its text differs between builds.
    ReplyLost,
}

impl<S: StateMachine, G: Guard> Whole<S, G> {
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
            Content::Empty { version, .. }
            | Content::Unknown(version)
            | Content::Panicked { version, .. } => *version,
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
        let form = command.form(version)?;
        let reply = G::run(|| match self.state() {
            Some(state) => state.read(form),
            None => load::<S>(version, None)?.read(form),
        });
        Some(match reply {
            Ok(reply) => Self::replied(version, &*reply?)
                .unwrap_or_else(|error| Applied::ReadFailed(error.to_string())),
            Err(panic) => Applied::ReadFailed(format!("`read` panicked: {panic}")),
        })
    }

    /// True if the state machine has panicked while it could change the state.
    pub fn has_panicked(&self) -> bool {
        matches!(self.content, Content::Panicked { .. })
    }

    /// The reason why this member takes no snapshots, if its last attempt has failed.
    pub fn snapshot_fault(&self) -> Option<&str> {
        Some(&self.snapshot_fault.as_ref()?.reason)
    }

    /// The encoded state in parts, which [`Instruction::Import`] gives to a new cluster.
    ///
    /// # Errors
    ///
    /// If no cluster could read the state.
    pub fn export(&self) -> Result<Vec<(Image, Bytes)>, EncodingError> {
        let bytes = self.encoded_state()?;
        let chunks = bytes.chunks(PART_BYTES);
        let first = Image {
            version: self.current_version(),
            hash: murmur3(&bytes).0,
            parts: chunks.len() as u64,
            part: 0,
        };
        let named = |(part, chunk)| (Image { part, ..first }, Bytes::from(chunk));
        Ok((0..).zip(chunks).map(named).collect())
    }

    /// The bytes of the state, which are known to be readable. Without a state they are empty.
    fn encoded_state(&self) -> Result<Vec<u8>, EncodingError> {
        self.state()
            .map_or(Ok(Vec::new()), |state| Self::encoding(|| state.encode()))
    }

    fn replied(version: u32, reply: &dyn AnyReply) -> Result<Applied<S>, EncodingError> {
        let bytes = Self::encoding(|| reply.to_bytes())?;
        let forms = [(version, Bytes::from(&bytes))];
        Ok(Applied::Reply(Encoded::new(forms.into())))
    }

    fn encoding(
        encode: impl FnOnce() -> Result<Vec<u8>, Unencodable>,
    ) -> Result<Vec<u8>, EncodingError> {
        let encoded = G::run(encode).map_err(EncodingError::Panicked)?;
        Ok(encoded?)
    }

    fn state(&self) -> Option<&dyn AnyState> {
        match &self.content {
            Content::Live(state) => Some(&*state.0),
            Content::Empty { .. } | Content::Unknown(_) | Content::Panicked { .. } => None,
        }
    }

    /// The content that `make` gives, which returns `None` for data that it cannot decode.
    fn content_of(version: u32, make: impl FnOnce() -> Option<Arc<dyn AnyState>>) -> Content {
        match G::run(make) {
            Ok(Some(state)) => Content::Live(Shared(state)),
            Ok(None) => Content::Unknown(version),
            Err(Panicked { message }) => Content::Panicked { version, message },
        }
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
            if let Some(reply @ Applied::Reply(_)) = self.try_read(command) {
                return reply;
            }
            self.content = Self::content_of(version, || load::<S>(version, None));
        }
        if let Content::Live(Shared(state)) = &mut self.content {
            let reply = G::run(|| {
                if Arc::get_mut(state).is_none() {
                    *state = state.copy();
                }
                Arc::get_mut(state)?.apply(form)
            });
            self.content = match reply {
                Ok(Some(reply)) => {
                    return Self::replied(version, &*reply).unwrap_or(Applied::ReplyLost);
                }
                Ok(None) => Content::Unknown(version),
                Err(Panicked { message }) => Content::Panicked { version, message },
            };
        }
        // The member stops before this reply can leave it.
        Applied::OtherVersion(version)
    }

    fn upgrade(&mut self, to: u32) {
        match &mut self.content {
            Content::Empty { version, .. } => *version = to.max(*version),
            Content::Live(Shared(state)) if state.version() < to => {
                self.content = Self::content_of(to, || upgrade::<S>(&**state, to));
                self.snapshot_fault = None;
            }
            Content::Live(_) | Content::Unknown(_) | Content::Panicked { .. } => {}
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
        let content = Self::content_of(image.version, || load::<S>(image.version, Some(&bytes)));
        // All members must refuse alike, so one that lacks the version cannot judge, and stops.
        let has_version = load::<S>(image.version, None).is_some();
        if murmur3(&bytes).0 != image.hash || has_version && !matches!(content, Content::Live(_)) {
            return Applied::NotImported;
        }
        self.content = content;
        Applied::Done
    }
}

fn concatenate<'a>(parts: impl Iterator<Item = &'a Bytes>) -> Vec<u8> {
    parts.map(|part| &**part).collect::<Vec<_>>().concat()
}

impl<S: StateMachine, G: Guard> Application for Whole<S, G> {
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
        // Only a store that `prepare_snapshot` has refused has no encoding. It gets no parts.
        let bytes = postcard::to_allocvec(store).unwrap_or_default();
        let values = (0..)
            .zip(bytes.chunks(PART_BYTES).map(Bytes::from))
            .collect();
        Store {
            values,
            ..Store::default()
        }
    }

    fn join(parts: &Store<Self, Parts<Self>>) -> Option<Store<Self>> {
        let bytes = concatenate(parts.values.values());
        let (store, rest) = postcard::take_from_bytes(&bytes).ok()?;
        rest.is_empty().then_some(store)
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
        let bytes = self.state().and_then(|it| G::run(|| it.for_hashing()).ok());
        let bytes = bytes.unwrap_or_default();
        self.unhashed = (bytes.len() / HASHED_BYTES) as u64;
        if let Some(fault) = &mut self.snapshot_fault {
            fault.may_retry = true;
        }
        murmur3(&bytes).0
    }

    fn prepare_snapshot(&mut self) -> bool {
        if self.snapshot_fault.as_ref().is_none_or(|it| it.may_retry) {
            self.snapshot_fault = self.encoded_state().err().map(|error| SnapshotFault {
                reason: error.to_string(),
                may_retry: false,
            });
        }
        self.snapshot_fault.is_none()
    }

    fn is_upgrade(instruction: &Instruction<S>) -> bool {
        matches!(instruction, Instruction::Upgrade(_))
    }

    fn failure(&self) -> Option<String> {
        let version = match &self.content {
            Content::Empty { .. } | Content::Live(_) => return None,
            Content::Unknown(version) => *version,
            Content::Panicked { version, message } => {
                return Some(format!(
                    "the state machine of version {version} panicked ({message}), and nothing was \
                     lost: see \"A command that panics\" in quorate's book"
                ));
            }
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

impl<S, G> Default for Whole<S, G> {
    fn default() -> Self {
        Self {
            content: Content::Empty {
                version: 0,
                imported: Map::new(),
            },
            unhashed: 0,
            snapshot_fault: None,
            types: PhantomData,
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

impl<S: StateMachine, G: Guard> Serialize for Whole<S, G> {
    fn serialize<T: Serializer>(&self, serializer: T) -> Result<T::Ok, T::Error> {
        let stored = match &self.content {
            Content::Empty { version, imported } => Stored::Empty(*version, imported.clone()),
            Content::Live(Shared(state)) => {
                let bytes = self.encoded_state().map_err(T::Error::custom)?;
                Stored::Live(state.version(), Bytes::from(&bytes))
            }
            Content::Unknown(version) | Content::Panicked { version, .. } => {
                Stored::Unknown(*version)
            }
        };
        (stored, self.unhashed).serialize(serializer)
    }
}

/// A state that this program cannot decode is no error yet, because a later record of the journal
/// may replace it.
impl<'de, S: StateMachine, G: Guard> Deserialize<'de> for Whole<S, G> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (stored, unhashed) = Deserialize::deserialize(deserializer)?;
        let content = match stored {
            Stored::Empty(version, imported) => Content::Empty { version, imported },
            Stored::Live(version, bytes) => {
                Self::content_of(version, || load::<S>(version, Some(&bytes)))
            }
            Stored::Unknown(version) => Content::Unknown(version),
        };
        Ok(Self {
            content,
            unhashed,
            ..Self::default()
        })
    }
}

impl<S, G> Debug for Whole<S, G> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.content {
            Content::Live(state) => state.fmt(f),
            Content::Empty { imported, .. } if imported.is_empty() => f.write_str("Empty"),
            Content::Empty { .. } | Content::Unknown(_) | Content::Panicked { .. } => {
                self.content.fmt(f)
            }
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
