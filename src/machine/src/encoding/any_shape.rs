//! Lets the checker take a field whose type needs a self-describing format, that is, one with the
//! names of fields and variants.
//!
//! The checker renames nodes and copies states through postcard, which cannot read what
//! `skip_serializing_if`, `flatten`, `tag` and `untagged` write. With this attribute, such a field
//! passes through postcard as the bytes of [`encode`]. The checker cannot look into those, so node
//! ids there must not be declared symmetric. The attribute changes nothing in a deployed node.
//!
//! ```
//! quorate_machine::state! {
//!     #[serde(untagged)] enum Amount { Cents(u64), Text(String) }
//!     struct Payment { #[serde(with = "quorate_machine::encoding::any_shape")] amount: Amount }
//! }
//! ```

use alloc::vec::Vec;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{encode, read};
use crate::Value;

/// A value that survives a round trip through postcard is *plain*. It is written as itself, so that
/// the checker still sees the node ids in it.
#[derive(Serialize, Deserialize)]
enum Form<T> {
    Plain(T),
    Named(Vec<u8>),
}

/// Writes the field. A value that survives a round trip through neither format is written as a
/// plain one, so that the test of the whole type can say where it differs.
///
/// # Errors
///
/// The error of the serializer.
pub fn serialize<T: Value, S: Serializer>(value: &T, to: S) -> Result<S::Ok, S::Error> {
    if to.is_human_readable() {
        return value.serialize(to);
    }
    let is_plain = postcard::to_vec(value).is_ok_and(
        |bytes| matches!(postcard::take_from_bytes::<T>(&bytes), Ok((back, [])) if back == *value),
    );
    let form = if is_plain {
        Form::Plain(value)
    } else {
        encode(value).map_or(Form::Plain(value), Form::Named)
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
        Form::Named(bytes) => read(&bytes, None).map_err(D::Error::custom),
    }
}
