//! The encoding of all messages, journal changes, commands and snapshots.
//!
//! The format is quorate's own. It is based on `MessagePack`, but each map and each set begins with
//! the byte `0xc1`, which standard decoders refuse.
//!
//! It stores the names of all fields and variants. So stored bytes keep their meaning when the next
//! release of a program edits its types. An edit is either harmless, or [`decode`] fails and names
//! what does not fit:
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
//! Decoding never discards or alters a stored value in silence. The only thing that a type may drop
//! is a struct's field that is `None`. So a field that is added in a rolling upgrade must be an
//! `Option`. The page "Editing your types" of quorate's book lists the usual edits.
//!
//! The types may use any of serde's attributes, such as `flatten`, `tag` and `untagged`. But
//! [`encode`] reads its bytes back, and refuses a value that has changed on the way. That happens
//! to a field with `#[serde(skip)]`, and to `Some(None)` and `Some(())`, which are written like
//! `None`. Use an enum of your own in place of those two. A value that is nested 256 levels deep is
//! refused too.
//!
//! Unless a type was edited or has a hash table, [`encode`] and [`decode`] each take one pass to
//! write and one to read. Any other bytes, also hostile ones, take one more pass and a sort for
//! each level of their nesting. quorate's own protocols save the second pass: see [`Codec`].

use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::any::type_name;
use core::fmt;

use serde::Serialize;
use serde::de::Error as _;

use self::reader::{DeclaredNames, read};
use self::writer::{write, write_shallow};
use crate::Value;

pub mod any_shape;
mod comparison;
mod error;
mod reader;
mod spellings;
mod token;
mod writer;

pub use error::Undecodable;
pub use spellings::Spellings;
pub use writer::unshared_bytes;
pub(crate) use writer::{is_shallow, length_in};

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

/// The checks that go with each encoding and decoding of a type's values. The bytes are the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Codec {
    /// Those of [`encode`] and [`decode`], which take a second pass each.
    Checked,
    /// Only those that one pass can make: an unknown field or variant is still refused, and so is a
    /// number that does not fit. Choose this only if tests show that every value of the type
    /// survives its encoding, and no release will turn a list into a set or use `#[serde(other)]`.
    Vouched,
}

impl Codec {
    /// Encodes a value.
    ///
    /// # Errors
    ///
    /// If the value has no encoding, or fails a check.
    pub fn encode<T: Value>(self, value: &T) -> Result<Vec<u8>, Unencodable> {
        match self {
            Self::Checked => encode(value),
            Self::Vouched => write(value).map_err(|error| Unencodable {
                type_name: type_name::<T>(),
                error: Some(error.to_string()),
            }),
        }
    }

    /// Decodes a value.
    ///
    /// # Errors
    ///
    /// If the bytes are no value of this type, or fail a check.
    pub fn decode<T: Value>(self, bytes: &[u8]) -> Result<T, Undecodable> {
        match self {
            Self::Checked => decode(bytes),
            Self::Vouched => read(bytes, None),
        }
    }
}

/// Returns bytes from which [`decode`] makes an equal value. This decodes them, and so takes about
/// three times as long as an encoding alone.
///
/// # Errors
///
/// If the bytes do not give the value back.
pub fn encode<T: Value>(value: &T) -> Result<Vec<u8>, Unencodable> {
    let error = match write(value) {
        Ok(bytes) => match read::<T>(&bytes, None) {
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
/// compared. They are empty if the value has no encoding at all. Equal values have different bytes
/// if they hold a hash table.
pub fn encode_unchecked(value: &impl Serialize) -> Vec<u8> {
    write(value).unwrap_or_default()
}

/// True if two values are equal and have the same encoding, so that a journal which holds one need
/// not store the other. `==` alone does not tell, since it may compare only an id.
///
/// A [`Map`](crate::Map) or [`Seq`](crate::Seq) whose memory both values share is not inspected.
pub fn is_identical<T: PartialEq + Serialize>(one: &T, other: &T) -> bool {
    core::ptr::eq(one, other)
        || (one == other
            && (write_shallow(one).ok() == write_shallow(other).ok()
                || write(one).ok() == write(other).ok()))
}

/// Decodes the bytes of [`encode`], which another release of the program may have written.
///
/// # Errors
///
/// If the bytes are no value of this type, or if the value would lose some of their data.
pub fn decode<T: Value>(bytes: &[u8]) -> Result<T, Undecodable> {
    decode_and_encode(bytes).map(|(value, _)| value)
}

/// Decodes a value, and also returns the bytes that this release writes for it.
fn decode_and_encode<T: Value>(bytes: &[u8]) -> Result<(T, Vec<u8>), Undecodable> {
    let value = read::<T>(bytes, None)?;
    let again = write(&value).map_err(Undecodable::custom)?;
    if again != bytes {
        // Noting the names takes time, so the first pass does not.
        let mut declared = DeclaredNames::new();
        read::<T>(bytes, Some(&mut declared))?;
        comparison::check_kept(&[bytes], &[&again], &declared)?;
    }
    Ok((value, again))
}
