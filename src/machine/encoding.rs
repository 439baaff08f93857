//! The encoding of a user's values in journals, snapshots and messages.
//!
//! The format is `MessagePack`, with the names of all fields and variants. So stored bytes keep
//! their meaning when the next release of a program edits its types. An edit is either harmless, or
//! [`decode`] fails and names what does not fit:
//!
//! ```
//! use quorate_machine::encoding::{decode, encode};
//!
//! quorate_machine::state! {
//!     enum First { Deposit(u64), Withdraw { sum: u64, note: String } }
//!     enum Second { Charge(u32), Withdraw { note: String, sum: u64 } }
//!     enum Third { Withdraw { sum: u64 } }
//! }
//!
//! let note = String::from("rent");
//! let stored = encode(&First::Withdraw { sum: 30, note: note.clone() })?;
//! assert_eq!(decode(&stored), Ok(Second::Withdraw { note, sum: 30 }));
//! let error = decode::<Third>(&stored).unwrap_err();
//! assert!(error.to_string().contains("`Withdraw.note`"));
//! # Ok::<(), quorate_machine::encoding::Unencodable>(())
//! ```
//!
//! The page "Editing your types" of quorate's book lists the usual edits.
//!
//! The types may use any of serde's attributes, such as `flatten`, `tag` and `untagged`. But
//! [`encode`] reads its bytes back, and refuses a value that has changed on the way. That happens
//! to a field with `#[serde(skip)]`, and to `Some(None)` and `Some(())`, which `MessagePack` writes
//! as it writes `None`. Use an enum of your own in place of those two. A value that is nested 256
//! levels deep is refused too.
//!
//! quorate's own types, such as the messages of the served Raft, use postcard instead. That format
//! is shorter, because it stores positions in place of names.

use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::any::type_name;
use core::fmt;

use rmp_serde::decode::Error;
use serde::de::IgnoredAny;
use serde::{Deserialize as _, Serialize};

use crate::Value;

pub mod any_shape;
mod tree;

/// The deepest nesting that is read. Deeper bytes could overflow the stack of a thread.
const DEPTH_MAX: usize = 256;

/// The error for a value that its encoding does not give back.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unencodable {
    type_name: &'static str,
    /// The error of serde, or `None` if the bytes were decoded as another value.
    error: Option<String>,
}

impl fmt::Display for Unencodable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = self.type_name;
        match &self.error {
            Some(error) => write!(f, "a `{name}` does not survive its encoding ({error})"),
            None => write!(
                f,
                "a `{name}` is decoded as another value, as happens with `#[serde(skip)]`, with \
                 `Some(None)` or `Some(())`, or with `untagged` variants that look alike"
            ),
        }
    }
}

impl core::error::Error for Unencodable {}

/// The error for bytes that do not fit a type, mostly because the type was edited after they were
/// written. Its text may quote a stored key or value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Undecodable {
    /// The fields, variants and keys that lead to the part that does not fit, joined by dots.
    path: String,
    reason: String,
}

impl fmt::Display for Undecodable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.reason)?;
        if !self.path.is_empty() {
            write!(f, " (reading stopped at `{}`)", self.path)?;
        }
        Ok(())
    }
}

impl core::error::Error for Undecodable {}

/// Returns bytes from which [`decode`] makes an equal value. This decodes them, and so takes about
/// three times as long as an encoding alone.
///
/// # Errors
///
/// If the bytes do not give the value back.
pub fn encode<T: Value>(value: &T) -> Result<Vec<u8>, Unencodable> {
    let error = match write(value) {
        Ok(bytes) => match read::<T>(&bytes) {
            Ok(back) if back == *value => return Ok(bytes),
            Ok(_) => None,
            Err(error) => Some(error.to_string()),
        },
        Err(error) => Some(error.to_string()),
    };
    let type_name = type_name::<T>();
    Err(Unencodable { type_name, error })
}

/// Like [`encode`], without reading the bytes back. This is for bytes that are only hashed or
/// compared. They are empty if the value has no encoding at all.
pub fn encode_unchecked(value: &impl Serialize) -> Vec<u8> {
    write(value).unwrap_or_default()
}

/// Decodes the bytes of [`encode`], which another release of the program may have written.
///
/// # Errors
///
/// If the bytes are no value of this type, or if the value would lose some of their data.
pub fn decode<T: Value>(bytes: &[u8]) -> Result<T, Undecodable> {
    let value = match read::<T>(bytes) {
        Ok(value) => value,
        Err(error) => return Err(locate(&error, bytes, |part| read::<T>(part).err())),
    };
    // serde skips the fields that a type lacks, and reads a struct from a tuple by position. To see
    // that neither has happened, the stored bytes are compared with those of the value.
    let gives_the_value = |other: &[u8]| read::<T>(other).is_ok_and(|it| it == value);
    tree::check_kept(bytes, &encode_unchecked(&value), &gives_the_value)?;
    Ok(value)
}

/// Adds to an error the place in `bytes` at which `read` has failed.
///
/// The decoder does not tell its position. But it reads from the front, so its position is the end
/// of the shortest prefix on which it fails for another reason than the lack of further bytes.
fn locate(error: &Error, bytes: &[u8], read: fn(&[u8]) -> Option<Error>) -> Undecodable {
    let mut too_short = 0;
    let mut long_enough = bytes.len();
    while too_short + 1 < long_enough {
        let middle = too_short.midpoint(long_enough);
        match read(&bytes[..middle]) {
            Some(Error::InvalidMarkerRead(_) | Error::InvalidDataRead(_)) => too_short = middle,
            Some(_) | None => long_enough = middle,
        }
    }
    let reason = if matches!(error, Error::TypeMismatch(_)) {
        "the stored value has another type".into()
    } else if matches!(error, Error::LengthMismatch(_)) {
        "the stored value has more parts".into()
    } else {
        error.to_string()
    };
    let path = tree::path_to(bytes, too_short);
    Undecodable { path, reason }
}

// Both directions claim to be readable by humans, because serde claims that for whatever stands in
// a flattened, tagged or untagged type. An address or a UUID there must thus be written as text.

fn write(value: &impl Serialize) -> Result<Vec<u8>, rmp_serde::encode::Error> {
    // Most values fit, and then need only one allocation.
    let mut bytes = Vec::with_capacity(128);
    let serializer = rmp_serde::Serializer::new(&mut bytes);
    value.serialize(&mut serializer.with_struct_map().with_human_readable())?;
    Ok(bytes)
}

fn read<T: Value>(bytes: &[u8]) -> Result<T, Error> {
    if is_too_deep(bytes) {
        return Err(Error::DepthLimitExceeded);
    }
    T::deserialize(&mut rmp_serde::Deserializer::from_read_ref(bytes).with_human_readable())
}

/// The decoder's own limit does not count the variants of an enum. To a pass that ignores the
/// types, those are maps, which it does count.
fn is_too_deep(bytes: &[u8]) -> bool {
    let mut deserializer = rmp_serde::Deserializer::from_read_ref(bytes);
    deserializer.set_max_depth(DEPTH_MAX);
    // Each level takes at least one byte.
    bytes.len() >= DEPTH_MAX
        && matches!(
            IgnoredAny::deserialize(&mut deserializer),
            Err(Error::DepthLimitExceeded)
        )
}
