//! The trait for a state machine of your own, and the versions of such a state machine.
//!
//! # Why an upgrade needs the old code
//!
//! Members take their snapshots at different entries. Suppose that a new version counts deposits,
//! and that each member converts its snapshot at its restart, with a count of 0:
//!
//! ```text
//! log       deposit  deposit  deposit
//! n0                 snapshot           converts, applies one deposit, and counts 1
//! n1        snapshot                    converts, applies two deposits, and counts 2
//! ```
//!
//! So an upgrade is an entry of the log instead. Every member applies the entries before it with
//! the [previous](StateMachine::PREVIOUS) version's `apply`, and converts the same state. The
//! operator requests that entry once all members run a program that has the new version. Until
//! then, old and new programs serve side by side.

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::any::Any;
use core::cmp::Ordering;
use core::fmt::{self, Debug};
use core::hash::{Hash, Hasher};
use core::marker::PhantomData;

use crate::values::bytes::Bytes;
use quorate_machine::Data;
use quorate_machine::encoding::{Undecodable, Unencodable, decode, encode, unshared_bytes};
use quorate_machine::parts::{Bookmark, Part, add_part, encode_part};
use serde::{Deserialize, Serialize};

/// A deterministic state machine that Raft can replicate. Its initial state is its `Default`.
///
/// Commands change the state in place, so it may be made of ordinary collections. It is cloned once
/// for each snapshot, which costs nothing for `Map` and `Seq`. The journal and a member that lags
/// get it [in parts](quorate_machine::parts). The three types may use any of serde's attributes,
/// but must be [decoded][encoding] as they were. They may hold hash tables, but `apply` must not
/// depend on the order of their iteration.
///
/// [encoding]: quorate_machine::encoding
pub trait StateMachine: Data + Default {
    /// A command of a client.
    type Command: Data;
    /// The reply to a command.
    type Reply: Data;

    /// The version of the state machine, from 1 on. Raise it when a command gets another effect,
    /// or when stored data no longer fits the types. Keep the old state machine as
    /// [`StateMachine::PREVIOUS`] then. Values are stored [by name](quorate_machine::encoding),
    /// so a new variant or a new order of fields needs no new version.
    const VERSION: u32 = 1;
    /// The version from which a running cluster can be upgraded to this one. It can be removed once
    /// every member reports this version, and no backup of the older one is needed.
    const PREVIOUS: Option<Previous<Self>> = None;

    /// Executes a command. The result must depend only on the state and the command. A panic here
    /// stops every member until the program is corrected, because all execute each committed
    /// command, and execute it again after a restart.
    fn apply(&mut self, command: Self::Command) -> Self::Reply;

    /// Answers a command that changes nothing, as [`StateMachine::apply`] would. Such a command
    /// needs neither a log entry nor a disk write, unless it has a request id. Returns `None` for
    /// any other command. If that depends on the state, a member that lags may have to decline a
    /// client request. A panic here only refuses the command.
    fn read(&self, command: &Self::Command) -> Option<Self::Reply> {
        let _ = command;
        None
    }

    /// Returns false for a command that only deletes. A server whose data has reached its limit
    /// takes only such commands, and those that [`StateMachine::read`] answers.
    fn adds_data(command: &Self::Command) -> bool {
        let _ = command;
        true
    }
}

/// The version before the state machine `S`, with the conversions between the two.
pub struct Previous<S: StateMachine> {
    oldest: fn() -> u32,
    load: fn(u32, Option<&[u8]>) -> Loaded,
    convert: fn(&dyn AnyState) -> Option<S>,
    upgrade: fn(&dyn AnyState, u32) -> Option<Arc<dyn AnyState>>,
    add_forms: fn(&S::Command, &mut Vec<(u32, Bytes)>),
    reply: fn(u32, &[u8]) -> Option<S::Reply>,
}

impl<S: StateMachine> Previous<S> {
    /// Names `Old` as the previous version. `impl From<Old> for S` converts the state.
    ///
    /// If the commands or the replies have new types too, they need conversions as well. Those
    /// serve the clients of a new program while the cluster still runs the old version. A command
    /// that `TryFrom` rejects is declined until the upgrade.
    ///
    /// ```
    /// use quorate::protocols::consensus::raft::{Previous, StateMachine};
    ///
    /// quorate::machine::state! {
    ///     #[derive(Default)] struct Sum(u64);
    ///     #[derive(Default)] struct CountedSum { sum: u64, terms: u64 }
    /// }
    ///
    /// impl StateMachine for Sum {
    ///     type Command = u64;
    ///     type Reply = u64;
    ///
    ///     fn apply(&mut self, term: u64) -> u64 {
    ///         self.0 = self.0.wrapping_add(term);
    ///         self.0
    ///     }
    /// }
    ///
    /// impl From<Sum> for CountedSum {
    ///     fn from(Sum(sum): Sum) -> Self {
    ///         Self { sum, terms: 0 }
    ///     }
    /// }
    ///
    /// impl StateMachine for CountedSum {
    ///     type Command = u64;
    ///     type Reply = u64;
    ///     const VERSION: u32 = 2;
    ///     const PREVIOUS: Option<Previous<Self>> = Some(Previous::of::<Sum>());
    ///
    ///     fn apply(&mut self, term: u64) -> u64 {
    ///         self.terms += 1;
    ///         self.sum = self.sum.wrapping_add(term);
    ///         self.sum
    ///     }
    /// }
    /// ```
    pub const fn of<Old>() -> Self
    where
        Old: StateMachine<Reply: Into<S::Reply>> + Into<S>,
        S::Command: TryInto<Old::Command>,
    {
        assert!(
            Old::VERSION < S::VERSION,
            "raise `VERSION` above that of the previous state machine"
        );
        Self {
            oldest: oldest::<Old>,
            load: load::<Old>,
            convert: |state| convert::<Old>(state).map(Into::into),
            upgrade: upgrade::<Old>,
            add_forms: |command, forms| {
                if let Ok(old) = command.clone().try_into() {
                    // Without the older form, the command waits for the upgrade.
                    let _ = add_forms::<Old>(&old, forms);
                }
            },
            reply: |version, bytes| reply::<Old>(version, bytes).map(Into::into),
        }
    }
}

impl<S: StateMachine> Debug for Previous<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Previous(from version {})", (self.oldest)())
    }
}

// Each of the following functions handles the version of `S`, and leaves any other to the previous
// state machine. They return `None` for a version that none of these has.

/// The earliest version that this program can execute.
pub(super) fn oldest<S: StateMachine>() -> u32 {
    const { assert!(S::VERSION > 0, "count `VERSION` from 1") };
    S::PREVIOUS.map_or(S::VERSION, |previous| (previous.oldest)())
}

/// A state, or the reason why its bytes do not fit its version.
pub(super) type Loaded = Option<Result<Arc<dyn AnyState>, Undecodable>>;

/// Decodes a state of this version. Without bytes, returns the initial one.
pub(super) fn load<S: StateMachine>(version: u32, bytes: Option<&[u8]>) -> Loaded {
    if version != S::VERSION {
        return (S::PREVIOUS?.load)(version, bytes);
    }
    let state = bytes.map_or_else(|| Ok(S::default()), decode);
    Some(state.map(|state| Arc::new(state) as _))
}

/// Converts a state to a later version.
pub(super) fn upgrade<S: StateMachine>(
    state: &dyn AnyState,
    version: u32,
) -> Option<Arc<dyn AnyState>> {
    if version != S::VERSION {
        return (S::PREVIOUS?.upgrade)(state, version);
    }
    Some(Arc::new(convert::<S>(state)?))
}

fn convert<S: StateMachine>(state: &dyn AnyState) -> Option<S> {
    let same = (state as &dyn Any).downcast_ref().cloned();
    same.or_else(|| (S::PREVIOUS?.convert)(state))
}

fn add_forms<S: StateMachine>(
    command: &S::Command,
    forms: &mut Vec<(u32, Bytes)>,
) -> Result<(), Unencodable> {
    forms.push((S::VERSION, Bytes::from(&encode(command)?)));
    if let Some(previous) = S::PREVIOUS {
        (previous.add_forms)(command, forms);
    }
    Ok(())
}

fn reply<S: StateMachine>(version: u32, bytes: &[u8]) -> Option<S::Reply> {
    if version == S::VERSION {
        decode(bytes).ok()
    } else {
        (S::PREVIOUS?.reply)(version, bytes)
    }
}

/// A command or a reply of type `T`, in the encodings of one or more versions. A member can store
/// and forward it without knowing any of them.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Encoded<T> {
    /// Each version with its encoding, the latest first.
    pub(super) forms: Vec<(u32, Bytes)>,
    /// In a command that may be the first of a cluster, the initial state of each of its versions.
    pub(super) initial_states: Vec<(u32, Bytes)>,
    #[serde(skip)]
    value: PhantomData<T>,
}

impl<T> Encoded<T> {
    pub(super) fn new(forms: Vec<(u32, Bytes)>) -> Self {
        Self {
            forms,
            initial_states: Vec::new(),
            value: PhantomData,
        }
    }

    /// Encodes a command for each version of `S` that can express it.
    ///
    /// # Errors
    ///
    /// If the members could not decode the command, which must then not enter the log.
    pub fn command<S: StateMachine<Command = T>>(command: &T) -> Result<Self, Unencodable> {
        let mut forms = Vec::new();
        add_forms::<S>(command, &mut forms)?;
        Ok(Self::new(forms))
    }

    /// Decodes a reply, and converts it if an earlier version of `S` has given it. Returns `None`
    /// if this program lacks that version.
    pub fn reply<S: StateMachine<Reply = T>>(&self) -> Option<T> {
        let (version, bytes) = self.forms.first()?;
        reply::<S>(*version, bytes)
    }

    /// Decodes a command. Returns `None` if another release has made it, and it does not fit.
    pub fn decoded<S: StateMachine<Command = T>>(&self) -> Option<T>
    where
        T: Data,
    {
        match self.form(S::VERSION) {
            Some(bytes) => decode(bytes).ok(),
            None => self.latest(),
        }
    }

    /// True if this version of the state machine can express the value.
    pub fn has_form(&self, version: u32) -> bool {
        self.form(version).is_some()
    }

    /// The encoding for one version, called a *form*.
    pub(super) fn form(&self, version: u32) -> Option<&[u8]> {
        let (_, bytes) = self.forms.iter().find(|(of, _)| *of == version)?;
        Some(bytes)
    }
}

impl<T: Data> Encoded<T> {
    /// Encodes a value for one version only, which must be the one that `T` belongs to.
    ///
    /// # Errors
    ///
    /// If the value does not survive its encoding.
    pub fn new_in(version: u32, value: &T) -> Result<Self, Unencodable> {
        Ok(Self::new([(version, Bytes::from(&encode(value)?))].into()))
    }

    /// True if this command and `first` are equal values, whichever releases have encoded them.
    /// Returns `None` if this program cannot decode both in one version.
    pub(super) fn equals<S: StateMachine<Command = T>>(&self, first: &Self) -> Option<bool> {
        let mut shared = self.forms.iter().filter_map(|(version, ours)| {
            let theirs = first.form(*version)?;
            load::<S>(*version, None)?.ok()?.are_equal(ours, theirs)
        });
        shared.next().or_else(|| {
            // The program no longer has the version of `first`. The names of its fields and
            // variants may still fit the current type.
            let ours = self.latest()?;
            (first.latest()? == ours).then_some(true)
        })
    }

    /// Decodes the latest form, which must be of the version that `T` belongs to.
    fn latest(&self) -> Option<T> {
        decode(&self.forms.first()?.1).ok()
    }
}

/// Traces show the value, and not its bytes.
impl<T: Data> Debug for Encoded<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.latest() {
            Some(value) => value.fmt(f),
            None => self.forms.fmt(f),
        }
    }
}

/// A reply of any version. It is encoded apart from its command's execution, because a failure of
/// that does not harm the state.
pub(super) trait AnyReply {
    fn to_bytes(&self) -> Result<Vec<u8>, Unencodable>;
}

impl<R: Data> AnyReply for R {
    fn to_bytes(&self) -> Result<Vec<u8>, Unencodable> {
        encode(self)
    }
}

/// A state of any version, whose commands are bytes.
pub(super) trait AnyState: Any + Debug + Send + Sync {
    fn version(&self) -> u32;
    fn apply(&mut self, command: &[u8]) -> Result<Box<dyn AnyReply>, Undecodable>;
    /// Returns `None` for a command that is no read, or cannot be decoded.
    fn read(&self, command: &[u8]) -> Option<Box<dyn AnyReply>>;
    /// Compares two commands. Returns `None` if one cannot be decoded.
    fn are_equal(&self, one: &[u8], other: &[u8]) -> Option<bool>;
    fn encode(&self) -> Result<Vec<u8>, Unencodable>;
    fn encode_part(&self, from: &Bookmark, bytes: usize) -> Result<Part, Unencodable>;
    fn add_part(&mut self, bytes: &[u8], entries: u64) -> Result<(), Undecodable>;
    fn unshared_bytes(&self) -> usize;
    fn copy(&self) -> Arc<dyn AnyState>;
    fn compare(&self, other: &dyn AnyState) -> Ordering;
    fn hash_into(&self, hasher: &mut dyn Hasher);
}

impl<S: StateMachine> AnyState for S {
    fn version(&self) -> u32 {
        S::VERSION
    }

    fn apply(&mut self, command: &[u8]) -> Result<Box<dyn AnyReply>, Undecodable> {
        Ok(Box::new(StateMachine::apply(self, decode(command)?)))
    }

    fn read(&self, command: &[u8]) -> Option<Box<dyn AnyReply>> {
        Some(Box::new(StateMachine::read(self, &decode(command).ok()?)?))
    }

    fn are_equal(&self, one: &[u8], other: &[u8]) -> Option<bool> {
        Some(decode::<S::Command>(one).ok()? == decode(other).ok()?)
    }

    fn encode(&self) -> Result<Vec<u8>, Unencodable> {
        encode(self)
    }

    fn encode_part(&self, from: &Bookmark, bytes: usize) -> Result<Part, Unencodable> {
        encode_part(self, from, bytes)
    }

    fn add_part(&mut self, bytes: &[u8], entries: u64) -> Result<(), Undecodable> {
        add_part(self, bytes, entries)
    }

    fn unshared_bytes(&self) -> usize {
        unshared_bytes(self)
    }

    fn copy(&self) -> Arc<dyn AnyState> {
        Arc::new(self.clone())
    }

    fn compare(&self, other: &dyn AnyState) -> Ordering {
        match (other as &dyn Any).downcast_ref::<S>() {
            // The order of `im::HashMap` calls equal maps unequal if their hashers differ.
            Some(other) if self == other => Ordering::Equal,
            Some(other) => self.cmp(other),
            None => S::VERSION.cmp(&other.version()),
        }
    }

    fn hash_into(&self, mut hasher: &mut dyn Hasher) {
        self.hash(&mut hasher);
    }
}
