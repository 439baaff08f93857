//! The encoding of a user's types, which may use any of serde's attributes.
//!
//! quorate's own types are encoded with postcard, which writes values without names or types. It
//! cannot read back what `skip_serializing_if`, `flatten`, `tag` and `untagged` write, nor a
//! `serde_json::Value`. `MessagePack` describes itself, and can. But like every such format it
//! writes `Some(None)` as it writes `None`. So neither format is enough alone, and [`encode`] takes
//! the first one that gives the value back:
//!
//! ```
//! use quorate_machine::encoding::{decode, encode};
//!
//! quorate_machine::state! {
//!     #[serde(untagged)] enum Amount { Cents(u64), Text(String) }
//!     struct Forgetful { #[serde(skip)] cents: u64 }
//! }
//!
//! assert_eq!(decode(&encode(&Amount::Cents(5))?), Some(Amount::Cents(5)));
//! assert_eq!(decode(&encode(&Some(None::<u8>))?), Some(Some(None::<u8>)));
//! assert!(encode(&Forgetful { cents: 5 }).is_err());
//! # Ok::<(), quorate_machine::encoding::Unencodable>(())
//! ```
//!
//! Bytes that `encode` has returned are thus known to be readable, before anything stores them.

use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::any::type_name;
use core::fmt;

use serde::Serialize;

use crate::{Durable, Value};

/// The bytes that come before `MessagePack`. An encoding in postcard may begin with them too, so
/// they only say which format to try first.
const DESCRIBED: &[u8] = b"\xc1qrt";

/// The error for a value that no format gives back.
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
                "a `{name}` is decoded as another value, as happens with `#[serde(skip)]`, or \
                 with `untagged` variants that look alike"
            ),
        }
    }
}

impl core::error::Error for Unencodable {}

/// Returns bytes from which [`decode`] makes an equal value. This decodes them, and so takes about
/// three times as long as an encoding alone.
///
/// # Errors
///
/// If neither format gives the value back.
pub fn encode<T: Value>(value: &T) -> Result<Vec<u8>, Unencodable> {
    let gives_back = |bytes: &[u8]| decode::<T>(bytes).is_some_and(|back| back == *value);
    if let Ok(bytes) = postcard::to_allocvec(value)
        && gives_back(&bytes)
    {
        return Ok(bytes);
    }
    let error = match to_described(value) {
        Ok(bytes) if gives_back(&bytes) => return Ok(bytes),
        Ok(bytes) => from_described::<T>(&bytes[DESCRIBED.len()..]).err(),
        Err(error) => Some(error),
    };
    let type_name = type_name::<T>();
    Err(Unencodable { type_name, error })
}

/// Decodes the bytes of [`encode`]. Returns `None` if they are no value of this type, or if they
/// hold more than the value does.
pub fn decode<T: Value>(bytes: &[u8]) -> Option<T> {
    if let Some(described) = bytes.strip_prefix(DESCRIBED)
        && let Ok(value) = from_described::<T>(described)
        // serde skips the fields that a type lacks, so a program with older types would drop data
        // silently. The bytes themselves are not compared, since a hash map may change their order.
        && to_described(&value).is_ok_and(|again| again.len() == bytes.len())
    {
        return Some(value);
    }
    let (value, rest) = postcard::take_from_bytes(bytes).ok()?;
    rest.is_empty().then_some(value)
}

/// Returns bytes that stand for the value in a hash, but may not be readable. They are empty if the
/// value has no encoding at all.
pub fn for_hashing(value: &impl Serialize) -> Vec<u8> {
    let bytes = postcard::to_allocvec(value).or_else(|_| to_described(value));
    bytes.unwrap_or_default()
}

/// Returns bytes that stand for the fields of a durable state in a hash: their names, their order
/// and their defaults.
///
/// A journal knows a field by its position, and does not store a field that still has its default.
/// So a journal is labelled with these bytes, and is refused once they change.
pub fn layout_of<D: Durable>() -> Vec<u8> {
    to_described(&D::default()).unwrap_or_default()
}

// Both directions claim to be readable by humans, because serde claims that for whatever stands in
// a flattened, tagged or untagged type. An address or a UUID there must thus be written as text.

fn to_described(value: &impl Serialize) -> Result<Vec<u8>, String> {
    let mut bytes = DESCRIBED.to_vec();
    let serializer = rmp_serde::Serializer::new(&mut bytes);
    let written = value.serialize(&mut serializer.with_struct_map().with_human_readable());
    written.map_err(|error| error.to_string())?;
    Ok(bytes)
}

fn from_described<T: Value>(bytes: &[u8]) -> Result<T, String> {
    /// The deepest nesting that is read. Deeper bytes could overflow the stack of a thread.
    const DEPTH_MAX: usize = 256;
    let mut deserializer = rmp_serde::Deserializer::from_read_ref(bytes).with_human_readable();
    deserializer.set_max_depth(DEPTH_MAX);
    T::deserialize(&mut deserializer).map_err(|error| error.to_string())
}

/// Lets a field of any shape stand in a type that postcard encodes, as the checker does with
/// messages and states. The field itself is then encoded by [`encode`]. If postcard cannot read
/// it, the checker cannot look into it: node ids there must not be declared symmetric.
///
/// ```
/// quorate_machine::state! {
///     #[serde(untagged)] enum Amount { Cents(u64), Text(String) }
///     struct Payment { #[serde(with = "quorate_machine::encoding::any_shape")] amount: Amount }
/// }
/// ```
pub mod any_shape {
    use alloc::vec::Vec;

    use serde::de::Error as _;
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    use super::{DESCRIBED, decode, encode};
    use crate::Value;

    /// A plain value stands as itself, so that the checker still sees the node ids in it.
    #[derive(Serialize, Deserialize)]
    enum Form<T> {
        Plain(T),
        Described(Vec<u8>),
    }

    /// Writes the field. A value that no format gives back is written as a plain one, so that the
    /// test of the whole type can say where it differs.
    ///
    /// # Errors
    ///
    /// The error of the serializer.
    pub fn serialize<T: Value, S: Serializer>(value: &T, to: S) -> Result<S::Ok, S::Error> {
        if to.is_human_readable() {
            return value.serialize(to);
        }
        let form = match encode(value) {
            Ok(bytes) if bytes.starts_with(DESCRIBED) => Form::Described(bytes),
            Ok(_) | Err(_) => Form::Plain(value),
        };
        form.serialize(to)
    }

    /// Reads the field.
    ///
    /// # Errors
    ///
    /// If the input is no value of this type.
    pub fn deserialize<'de, T: Value, D: Deserializer<'de>>(from: D) -> Result<T, D::Error> {
        if from.is_human_readable() {
            return T::deserialize(from);
        }
        match Form::deserialize(from)? {
            Form::Plain(value) => Ok(value),
            Form::Described(bytes) => {
                decode(&bytes).ok_or_else(|| D::Error::custom("a value of another type"))
            }
        }
    }
}
