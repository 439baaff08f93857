//! The application that executes a [`StateMachine`].
//!
//! The state machine is a user's code, which may panic, and whose values may not survive their
//! encoding. Each such failure stops as little as it can:
//!
//! | what fails | what follows |
//! |---|---|
//! | the encoding of a command, or `read` | the command is refused, and never logged |
//! | the encoding of a reply | the command has taken effect, and its client is told so |
//! | the encoding of the state | the journal keeps the commands, and for a small state so does the log |
//! | `apply`, or the conversion of the state | the member stops: the state may be half changed |
//! | the decoding of a logged command or of a snapshot | the member stops, and names what does not fit |
//!
//! Two releases of a program may encode one value differently, for example after a new field. So
//! may two processes, if the value has a hash table. So whatever the members must agree on depends
//! only on the bytes in the log, which are the same at every member, and never on a member's own
//! encoding.
//!
//! A command is logged in one or more *forms*: one encoding for each version of the state machine
//! that can express it.

mod effects;
mod instruction;
mod packed;
mod snapshots;

use alloc::boxed::Box;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::any::Any;
use core::borrow::Borrow;
use core::cmp::Ordering;
use core::fmt::{self, Debug};
use core::hash::{Hash, Hasher};
use core::marker::PhantomData;

use serde::ser::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::local::Local;
use super::state_machine::{AnyReply, AnyState, Loaded, load, oldest, upgrade};
use super::{Application, Encoded, Index, Piece, Pieces, Position, StateMachine, Store};
use crate::values::bytes::Bytes;
use crate::values::kv::{BATCH_REPLY_BYTES_MAX, Digest, GROUP_REPLY_BYTES, Record};
pub use effects::Effects;
use instruction::forms_bytes;
pub use instruction::{Applied, GROUP_BYTES, Instruction};
pub use packed::Packed;
use quorate_machine::Codec;
use quorate_machine::encoding::{Undecodable, Unencodable};
pub use snapshots::{Fragment, FragmentPlace};
use snapshots::{Incoming, Pace, SnapshotFault};

/// The longest command that a session keeps beside its reply, in bytes.
const KEPT_COMMAND_BYTES_MAX: usize = 1024;

/// The way in which a [`UserApplication`] runs the code of its state machine. Only a crate with
/// `std` can catch a panic, so the server brings a guard of its own.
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
enum EncodingError {
    /// The encoding does not give the value back.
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
pub struct UserApplication<S, G = Unguarded> {
    content: Content,
    /// The version and the bytes from which the content was decoded, until the next instruction.
    /// A snapshot is written again with these. Otherwise `decode` would see other bytes after an
    /// edit of the state's type, or with a hash table, and would take that for a loss of data.
    source: Local<Option<(u32, Bytes)>>,
    /// The reason why this member's last attempt at a snapshot failed, if it did. Never set in a
    /// snapshot.
    snapshot_fault: Option<SnapshotFault>,
    pace: Local<Pace>,
    effects: Local<Effects>,
    /// The progress of the pieces, while the state is being put together from them.
    incoming: Option<Incoming>,
    types: PhantomData<(S, G)>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Content {
    /// Nothing was written yet. Programs of different versions must begin with equal states, so
    /// the version is not their own: it is 0 until an upgrade or the first command decides it.
    Empty {
        version: u32,
    },
    Live(Shared),
    /// The log or a snapshot holds data of this version, which this program cannot decode.
    Unknown {
        version: u32,
        /// The part that does not fit, if the program has that version.
        misfit: Option<String>,
    },
    /// The state machine of this version has panicked, with this message.
    Panicked {
        version: u32,
        message: String,
    },
}

/// A state that the latest snapshot shares until the next command.
#[derive(Clone)]
struct Shared(Arc<dyn AnyState>);

impl<S: StateMachine, G: Guard> UserApplication<S, G> {
    /// The earliest version that this program can execute. The latest is `S::VERSION`.
    pub fn oldest_version() -> u32 {
        oldest::<S>()
    }

    /// The state, unless no command was executed yet or the state has another version.
    pub fn get(&self) -> Option<&S> {
        (self.state()? as &dyn Any).downcast_ref()
    }

    /// True until a command has changed the state, which is then the default of `S`.
    pub fn is_initial(&self) -> bool {
        matches!(self.content, Content::Empty { .. })
    }

    /// Tells which commands of the applied entries have taken effect.
    pub fn effects(&self) -> &Effects {
        &self.effects.0
    }

    /// The version in which this member would execute the next command.
    pub fn current_version(&self) -> u32 {
        match &self.content {
            Content::Empty { version: 0 } => oldest::<S>(),
            Content::Empty { version }
            | Content::Unknown { version, .. }
            | Content::Panicked { version, .. } => *version,
            Content::Live(state) => state.0.version(),
        }
    }

    /// Prepares a command for the log. Returns false if it has no form for the state's version, and
    /// so has to wait for an upgrade.
    ///
    /// A command that may be the first one takes the initial state with it. Until the first
    /// snapshot, a restart executes the log from there, and the next release may have another
    /// `Default`.
    pub fn admits(&self, command: &mut Encoded<S::Command>) -> bool {
        if let Content::Empty { .. } = self.content {
            let initial_states = command.forms.iter().filter_map(|(version, _)| {
                let bytes = G::run(|| load::<S>(*version, None)?.ok()?.encode().ok());
                Some((*version, Bytes::from(&bytes.ok()??)))
            });
            command.initial_states = initial_states.collect();
        }
        command.has_form(self.current_version())
    }

    /// The reply of [`StateMachine::read`] in this state, if it has one.
    pub fn try_read(&self, command: &Encoded<S::Command>) -> Option<Applied<S>> {
        let version = self.version_for(command);
        let form = command.form(version)?;
        let reply = G::run(|| match self.state() {
            Some(state) => state.read(form),
            None => load::<S>(version, None)?.ok()?.read(form),
        });
        Some(match reply {
            Ok(reply) => Self::replied(version, &*reply?)
                .unwrap_or_else(|error| Applied::ReadFailed(error.to_string())),
            Err(panic) => Applied::ReadFailed(format!("`read` panicked: {panic}")),
        })
    }

    /// The reason why this member takes no snapshots, if its last attempt has failed.
    pub fn snapshot_fault(&self) -> Option<&str> {
        Some(&self.snapshot_fault.as_ref()?.reason)
    }

    fn replied(version: u32, reply: &dyn AnyReply) -> Result<Applied<S>, EncodingError> {
        let bytes = Self::encoding(|| reply.to_bytes())?;
        let forms = [(version, Bytes::from(&bytes))];
        Ok(Applied::Reply(Encoded::new(forms.into())))
    }

    fn encoding<T>(encode: impl FnOnce() -> Result<T, Unencodable>) -> Result<T, EncodingError> {
        let encoded = G::run(encode).map_err(EncodingError::Panicked)?;
        Ok(encoded?)
    }

    fn state(&self) -> Option<&dyn AnyState> {
        match &self.content {
            Content::Live(state) => Some(&*state.0),
            Content::Empty { .. } | Content::Unknown { .. } | Content::Panicked { .. } => None,
        }
    }

    /// The content that `make` gives, which returns `None` for a version that this program lacks.
    fn content_of(version: u32, make: impl FnOnce() -> Loaded) -> Content {
        match G::run(make).map(Option::transpose) {
            Ok(Ok(Some(state))) => Content::Live(Shared(state)),
            Ok(Ok(None)) => Content::Unknown {
                version,
                misfit: None,
            },
            Ok(Err(error)) => Content::Unknown {
                version,
                misfit: Some(format!("its state does not fit: {error}")),
            },
            Err(Panicked { message }) => Content::Panicked { version, message },
        }
    }

    /// The version in which a command is executed. The first command decides it, by the oldest
    /// version that it has a form for, so that members with an older program can follow.
    fn version_for(&self, command: &Encoded<S::Command>) -> u32 {
        match (&self.content, command.forms.last()) {
            (Content::Empty { version: 0 }, Some((oldest, _))) => *oldest,
            _ => self.current_version(),
        }
    }

    fn apply(&mut self, command: &Encoded<S::Command>) -> Applied<S> {
        let version = self.version_for(command);
        let Some(form) = command.form(version) else {
            return Applied::OtherVersion(version);
        };
        if let Content::Empty { .. } = self.content {
            // A read under a request id is logged, and must not decide the version.
            if let Some(reply @ Applied::Reply(_)) = self.try_read(command) {
                return reply;
            }
            let initial = command
                .initial_states
                .iter()
                .find(|(of, _)| *of == version)
                .map(|(_, bytes)| &**bytes);
            self.content = Self::content_of(version, || load::<S>(version, initial));
        }
        let Some(reply) = self.change("a command", |state| state.apply(form)) else {
            // The member stops before this reply can leave it.
            return Applied::OtherVersion(version);
        };
        if let Some(fault) = &mut self.snapshot_fault {
            fault.commands_left = fault.commands_left.saturating_sub(1);
        }
        Self::replied(version, &*reply).unwrap_or(Applied::ReplyLost)
    }

    /// Changes the state by `what`. Returns `None` if there is no state, or no longer.
    fn change<T>(
        &mut self,
        what: &str,
        change: impl FnOnce(&mut dyn AnyState) -> Result<T, Undecodable>,
    ) -> Option<T> {
        let Content::Live(Shared(state)) = &mut self.content else {
            return None;
        };
        let version = state.version();
        let outcome = G::run(|| {
            if Arc::get_mut(state).is_none() {
                *state = state.copy();
            }
            change(Arc::get_mut(state).expect("nobody shares a new copy"))
        });
        self.content = match outcome {
            Ok(Ok(result)) => return Some(result),
            Ok(Err(error)) => Content::Unknown {
                version,
                misfit: Some(format!("{what} does not fit: {error}")),
            },
            Err(Panicked { message }) => Content::Panicked { version, message },
        };
        None
    }

    /// The content that was stored in this form.
    fn restored(stored: &Stored) -> Content {
        match *stored {
            Stored::Empty(version) => Content::Empty { version },
            Stored::Live(version, ref bytes) => {
                Self::content_of(version, || load::<S>(version, Some(bytes)))
            }
            Stored::Unknown(version) => Content::Unknown {
                version,
                misfit: None,
            },
            Stored::Begun(ref stored, _) => Self::restored(stored),
        }
    }

    /// The form in which the content is stored, if `encode` gives the bytes of a state.
    fn stored<E>(
        &self,
        encode: impl FnOnce(&dyn AnyState) -> Result<Vec<u8>, E>,
    ) -> Result<Stored, E> {
        Ok(match &self.content {
            Content::Empty { version } => Stored::Empty(*version),
            Content::Live(Shared(state)) => {
                Stored::Live(state.version(), Bytes::from(&encode(&**state)?))
            }
            Content::Unknown { version, .. } | Content::Panicked { version, .. } => {
                Stored::Unknown(*version)
            }
        })
    }

    /// Applies the commands of the entry at `index` until their replies exceed `bytes_max`.
    fn apply_all(
        &mut self,
        index: Index,
        commands: impl IntoIterator<Item: Borrow<Encoded<S::Command>>>,
        bytes_max: usize,
    ) -> Packed<Applied<S>> {
        let mut flags = Vec::new();
        let mut bytes = 0;
        let replies = commands.into_iter().map_while(|command| {
            let applied = (bytes <= bytes_max).then(|| self.apply(command.borrow()));
            if let Some(Applied::Reply(reply)) = &applied {
                bytes += forms_bytes(&reply.forms);
            }
            flags.push(applied.as_ref().is_some_and(Applied::is_executed));
            applied
        });
        let replies: Packed<_> = replies.collect();
        self.effects.0.note(index, flags, replies.bytes.clone());
        replies
    }

    fn upgrade(&mut self, to: u32) {
        match &mut self.content {
            Content::Empty { version } => *version = to.max(*version),
            Content::Live(Shared(state)) if state.version() < to => {
                self.content = Self::content_of(to, || upgrade::<S>(&**state, to).map(Ok));
                self.snapshot_fault = None;
                self.pace.0 = Pace::default();
            }
            Content::Live(_) | Content::Unknown { .. } | Content::Panicked { .. } => {}
        }
    }
}

impl<S: StateMachine, G: Guard> Application for UserApplication<S, G> {
    type Operation = Instruction<S>;
    type Query = Instruction<S>;
    type Reply = Applied<S>;
    type Key = u64;
    type Part = Fragment;
    type Place = FragmentPlace;

    const DONE: Applied<S> = Applied::Done;
    const CONFLICT: Applied<S> = Applied::Conflict;
    const FORGOTTEN: Applied<S> = Applied::Forgotten;
    /// The user's values are only bytes here, which were checked when they were made.
    const CODEC: Codec = Codec::Vouched;

    fn execute(&mut self, instruction: &Instruction<S>) -> Applied<S> {
        self.execute_at(Position::default(), instruction)
    }

    fn execute_at(&mut self, position: Position, instruction: &Instruction<S>) -> Applied<S> {
        self.source.0 = None;
        self.pace.0.note_written(Self::operation_bytes(instruction));
        let index = position.index;
        match instruction {
            Instruction::Command(command) => {
                let applied = self.apply(command);
                let reply = Packed::<Applied<S>>::of([&applied]);
                let flags = [applied.is_executed()].into();
                self.effects.0.note(index, flags, reply.bytes);
                applied
            }
            Instruction::Upgrade(version) => {
                self.upgrade(*version);
                self.note_skipped(index);
                Applied::Done
            }
            Instruction::Batch(commands) => {
                let replies = self.apply_all(index, commands, BATCH_REPLY_BYTES_MAX);
                Applied::Batch(replies.items().collect())
            }
            Instruction::Group { commands, term } if term.is_some_and(|it| it != position.term) => {
                self.note_skipped(index);
                let refusals = commands.items().map(|_| Applied::OtherTerm(position.term));
                Applied::Group(index, refusals.collect())
            }
            Instruction::Group { commands, .. } => {
                let replies = self.apply_all(index, commands.items(), GROUP_REPLY_BYTES);
                Applied::Group(index, replies)
            }
        }
    }

    fn read(&self, instruction: &Instruction<S>) -> Applied<S> {
        match instruction {
            Instruction::Command(command) => self.try_read(command).unwrap_or(Applied::NotARead),
            Instruction::Upgrade(version) if *version <= self.current_version() => Applied::Done,
            Instruction::Upgrade(_) | Instruction::Batch(_) | Instruction::Group { .. } => {
                Applied::NotARead
            }
        }
    }

    fn pieces(store: &Store<Self>, from: FragmentPlace) -> impl Pieces<Self> {
        snapshots::pieces(store, from)
    }

    fn add(store: &mut Store<Self>, piece: Piece<Self>) -> bool {
        snapshots::add(store, piece)
    }

    /// A command's digest is that of its latest form, without the version.
    fn digest(instruction: &Instruction<S>) -> Digest {
        match instruction {
            Instruction::Command(command) => form_digests(command).next().unwrap_or(Digest(0)),
            Instruction::Upgrade(_) | Instruction::Batch(_) | Instruction::Group { .. } => {
                Digest::of(&(2_u8, instruction))
            }
        }
    }

    fn kept(instruction: &Instruction<S>, reply: &Applied<S>) -> Applied<S> {
        if let Instruction::Command(command) = instruction
            && forms_bytes(&command.forms) <= KEPT_COMMAND_BYTES_MAX
        {
            Applied::Kept(Encoded::new(command.forms.clone()), Box::new(reply.clone()))
        } else {
            reply.clone()
        }
    }

    /// A retry may come through another release, which encodes the command in other bytes. So the
    /// commands are compared as values. If that is impossible, the outcome is reported as unknown.
    /// A conflict would tell the client that its command was not executed, and to send it again.
    fn repeat(instruction: &Instruction<S>, record: &Record<Applied<S>>) -> Applied<S> {
        let (first, reply) = if let Applied::Kept(first, reply) = &record.reply {
            (Some(first), &**reply)
        } else {
            (None, &record.reply)
        };
        let is_retry = match instruction {
            Instruction::Command(command)
                if form_digests(command).any(|digest| digest == record.digest) =>
            {
                Some(true)
            }
            Instruction::Command(command) => {
                first.and_then(|first| G::run(|| command.equals::<S>(first)).ok()?)
            }
            Instruction::Upgrade(_) => Some(Self::digest(instruction) == record.digest),
            Instruction::Batch(_) | Instruction::Group { .. } => {
                (Self::digest(instruction) == record.digest).then_some(true)
            }
        };
        match is_retry {
            Some(true) => reply.clone(),
            Some(false) => Self::CONFLICT,
            None => Self::FORGOTTEN,
        }
    }

    // The numbers allow for the names of fields and variants, for lengths, and for integers.

    fn operation_bytes(instruction: &Instruction<S>) -> usize {
        let bytes = Encoded::bytes;
        match instruction {
            Instruction::Command(command) => bytes(command),
            Instruction::Upgrade(_) => 20,
            Instruction::Batch(commands) => commands.iter().map(bytes).sum::<usize>() + 20,
            Instruction::Group { commands, .. } => commands.bytes.len() + GROUP_BYTES,
        }
    }

    fn piece_bytes(piece: &Piece<Self>) -> usize {
        match piece {
            Piece::Value(_, fragment) => fragment.bytes.len() + 60,
            // The sessions are in the fragments.
            Piece::Session(..) => 0,
        }
    }

    fn note_skipped(&mut self, index: Index) {
        self.effects.0.note(index, Vec::new(), Bytes::default());
    }

    fn prepare_snapshot(&mut self) -> bool {
        self.is_ready_for_snapshot()
    }

    fn is_upgrade(instruction: &Instruction<S>) -> bool {
        matches!(instruction, Instruction::Upgrade(_))
    }

    fn failure(&self) -> Option<String> {
        let version = match &self.content {
            Content::Empty { .. } | Content::Live(_) => return None,
            Content::Unknown {
                misfit: Some(misfit),
                ..
            } => {
                return Some(format!(
                    "this program cannot read the cluster's data, and nothing was lost: {misfit}. \
                     Run a program whose types fit: see \"Editing your types\" in quorate's book"
                ));
            }
            Content::Unknown { version, .. } => *version,
            Content::Panicked { version, message } => {
                return Some(format!(
                    "the state machine of version {version} panicked ({message}), and nothing was \
                     lost: see \"A command that panics\" in quorate's book"
                ));
            }
        };
        let advice = if S::VERSION < version {
            "the cluster was upgraded, so start the new program"
        } else {
            "keep the state machine of that version as `PREVIOUS`"
        };
        Some(format!(
            "the cluster has data of version {version}, which this program of version {} cannot \
             read, and nothing was lost: {advice}",
            S::VERSION
        ))
    }
}

/// The digests of the forms of a command, the latest first.
fn form_digests<T>(command: &Encoded<T>) -> impl Iterator<Item = Digest> {
    command.forms.iter().map(|(_, bytes)| Digest::of(bytes))
}

impl<S, G> Default for UserApplication<S, G> {
    fn default() -> Self {
        Self {
            content: Content::Empty { version: 0 },
            source: Local::default(),
            snapshot_fault: None,
            pace: Local::default(),
            effects: Local::default(),
            incoming: None,
            types: PhantomData,
        }
    }
}

/// The encoding of a [`Content`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
enum Stored {
    Empty(u32),
    Live(u32, Bytes),
    Unknown(u32),
    /// The first parts of a state. Only the checker encodes such a one.
    Begun(Box<Self>, Incoming),
}

impl<S: StateMachine, G: Guard> Serialize for UserApplication<S, G> {
    fn serialize<T: Serializer>(&self, serializer: T) -> Result<T::Ok, T::Error> {
        if let Some((version, bytes)) = &self.source.0 {
            return Stored::Live(*version, bytes.clone()).serialize(serializer);
        }
        let stored = self.stored(|state| Self::encoding(|| state.encode()));
        let mut stored = stored.map_err(T::Error::custom)?;
        if let Some(incoming) = &self.incoming {
            stored = Stored::Begun(Box::new(stored), incoming.clone());
        }
        stored.serialize(serializer)
    }
}

/// A state that this program cannot decode is no error yet, because a later record of the journal
/// may replace it.
impl<'de, S: StateMachine, G: Guard> Deserialize<'de> for UserApplication<S, G> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        // Only `decode` needs the source, which takes as much memory as the state.
        let is_by_name = deserializer.is_human_readable();
        let stored = Stored::deserialize(deserializer)?;
        let mut application = Self {
            content: Self::restored(&stored),
            ..Self::default()
        };
        match stored {
            Stored::Live(version, bytes) => {
                application.pace.0.note_size(bytes.len());
                application.source.0 = is_by_name.then_some((version, bytes));
            }
            Stored::Begun(_, incoming) => application.incoming = Some(incoming),
            Stored::Empty(_) | Stored::Unknown(_) => {}
        }
        Ok(application)
    }
}

impl<S, G> Debug for UserApplication<S, G> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.content {
            Content::Live(state) => state.fmt(f),
            Content::Empty { .. } => f.write_str("Empty"),
            Content::Unknown { .. } | Content::Panicked { .. } => self.content.fmt(f),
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

/// A user's state in a snapshot, which the journal stores through `encode` and `decode`.
#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use quorate_machine::encoding::{decode, encode};
    use quorate_machine::{Data, state};

    use super::super::Term;
    use super::*;

    /// Like an `im::HashMap`, this is ordered and hashed in the order of its iteration, which
    /// differs between equal values.
    #[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
    struct Counts(HashMap<u32, u32>);

    impl Ord for Counts {
        fn cmp(&self, other: &Self) -> Ordering {
            self.0.iter().cmp(&other.0)
        }
    }

    impl PartialOrd for Counts {
        fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
            Some(self.cmp(other))
        }
    }

    impl Hash for Counts {
        fn hash<H: Hasher>(&self, hasher: &mut H) {
            self.0.iter().for_each(|entry| entry.hash(hasher));
        }
    }

    impl Data for Counts {}

    impl StateMachine for Counts {
        type Command = u32;
        type Reply = ();

        fn apply(&mut self, key: u32) {
            *self.0.entry(key).or_default() += 1;
        }
    }

    state! {
        #[derive(Default)] struct Sum { sum: u32 }
        #[derive(Default)] struct SumAndLast { sum: u32, last: Option<u32> }
    }

    impl StateMachine for Sum {
        type Command = u32;
        type Reply = ();

        fn apply(&mut self, term: u32) {
            self.sum += term;
        }
    }

    impl StateMachine for SumAndLast {
        type Command = u32;
        type Reply = ();

        fn apply(&mut self, term: u32) {
            self.sum += term;
            self.last = Some(term);
        }
    }

    fn execute<S: StateMachine<Command = u32>>(member: &mut UserApplication<S>, command: u32) {
        let encoded = Encoded::command::<S>(&command).unwrap();
        member.execute(&Instruction::Command(encoded));
    }

    fn after<S: StateMachine<Command = u32>>(
        commands: impl IntoIterator<Item = u32>,
    ) -> UserApplication<S> {
        let mut member = UserApplication::default();
        for command in commands {
            execute(&mut member, command);
        }
        member
    }

    fn restarted<Old: StateMachine, New: StateMachine>(
        member: &UserApplication<Old>,
    ) -> UserApplication<New> {
        decode(&encode(member).unwrap()).unwrap()
    }

    #[test]
    fn a_batch_is_executed_exactly_as_far_as_it_has_replies() {
        for (count, is_whole) in [(0, true), (128, true), (1000, false)] {
            let commands = (1..=count).map(|term| Encoded::command::<SumAndLast>(&term).unwrap());
            let mut member = UserApplication::<SumAndLast>::default();
            let Applied::Batch(replies) = member.execute(&Instruction::Batch(commands.collect()))
            else {
                panic!("a batch has a list of replies");
            };
            let executed = u32::try_from(replies.len()).unwrap();
            assert_eq!(executed == count, is_whole);
            assert_eq!(member, after(1..=executed));
        }
    }

    #[test]
    fn the_stored_form_of_a_group_and_of_its_replies_stays_the_same() {
        let commands: Packed<_> = [Encoded::command::<Sum>(&7).unwrap()].into_iter().collect();
        assert_eq!(*commands.bytes, [1, 1, 1, 7, 0]);
        let replies: [Applied<Sum>; 4] = [
            Applied::Reply(Encoded::new_in(1, &()).unwrap()),
            Applied::OtherVersion(2),
            Applied::ReplyLost,
            Applied::OtherTerm(Term(3)),
        ];
        let packed: Packed<_> = replies.iter().cloned().collect();
        assert_eq!(packed.bytes[..4], [0, 1, 1, 1]);
        assert_eq!(packed.bytes[5..], [0, 4, 2, 7, 11, 3]);
        assert!(packed.items().eq(replies));
    }

    #[test]
    fn members_with_a_hash_map_agree_and_can_restart() {
        for count in [8, 800] {
            let one = after::<Counts>(0..count);
            let other = after::<Counts>(0..count);
            assert_eq!(one, other);
            assert_eq!(restarted(&one), other);
        }
    }

    #[test]
    fn a_snapshot_is_read_after_a_harmless_edit_and_then_follows_its_commands() {
        let mut member: UserApplication<SumAndLast> = restarted(&after::<Sum>([1, 2]));
        assert_eq!(member.get(), Some(&SumAndLast { sum: 3, last: None }));
        execute(&mut member, 4);
        assert_eq!(restarted(&member), after::<SumAndLast>([1, 2, 4]));
    }

    #[test]
    fn a_snapshot_that_would_lose_a_zero_stops_the_member() {
        let member: UserApplication<Sum> = restarted(&after::<SumAndLast>([0]));
        assert!(member.failure().unwrap().contains("`last`"));
    }
}
