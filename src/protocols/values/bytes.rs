//! Byte strings that are cheap to clone.

use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::cmp::Ordering;
use core::fmt;
use core::hash::{Hash, Hasher};
use core::ops::Deref;

use serde::de::{SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// The length up to which a string is kept inside its [`Bytes`], which then takes three words.
const INLINE_MAX: usize = 22;

/// A byte string. One that is valid UTF-8 is printed and encoded like a `String`.
#[derive(Clone)]
pub struct Bytes(Storage);

#[derive(Clone)]
enum Storage {
    /// A short string with its length, padded with zeros. Most keys are short, and then a search in
    /// a map follows no pointer, and neither decoding nor cloning allocates.
    Inline([u8; INLINE_MAX], u8),
    /// A long string, which clones share.
    Shared(Arc<[u8]>),
}

impl Bytes {
    /// The concatenation of `parts`.
    pub fn concat(parts: &[&[u8]]) -> Self {
        let length = parts.iter().map(|part| part.len()).sum();
        let mut bytes = Self(match u8::try_from(length) {
            Ok(short) if length <= INLINE_MAX => Storage::Inline([0; INLINE_MAX], short),
            Ok(_) | Err(_) => Storage::Shared(core::iter::repeat_n(0, length).collect()),
        });
        let mut rest = bytes.make_mut();
        for part in parts {
            let (own, after) = rest.split_at_mut(part.len());
            own.copy_from_slice(part);
            rest = after;
        }
        bytes
    }

    /// The bytes for changing them in place. They are copied first if a clone shares them.
    pub fn make_mut(&mut self) -> &mut [u8] {
        match &mut self.0 {
            Storage::Inline(bytes, length) => &mut bytes[..usize::from(*length)],
            Storage::Shared(bytes) => Arc::make_mut(bytes),
        }
    }

    /// The bytes as text, if they are UTF-8.
    pub fn text(&self) -> Option<&str> {
        str::from_utf8(self).ok()
    }

    /// Parses the bytes as a decimal integer. Returns `None` unless they are in canonical form,
    /// without a plus sign or leading zeros.
    pub fn number(&self) -> Option<i64> {
        let is_plain = matches!(**self, [b'0'] | [b'1'..=b'9', ..] | [b'-', b'1'..=b'9', ..]);
        (is_plain && self.len() <= 20).then(|| self.text()?.parse().ok())?
    }
}

impl Deref for Bytes {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match &self.0 {
            Storage::Inline(bytes, length) => &bytes[..usize::from(*length)],
            Storage::Shared(bytes) => bytes,
        }
    }
}

impl Default for Bytes {
    fn default() -> Self {
        Self(Storage::Inline([0; INLINE_MAX], 0))
    }
}

/// The order is that of the bytes.
impl Ord for Bytes {
    #[expect(clippy::many_single_char_names, reason = "they are six bytes")]
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        // The padding is zeros, so of two strings that are equal with it, the shorter is less.
        let numbers = |bytes: &[u8; INLINE_MAX], length: u8| {
            let [head @ .., a, b, c, d, e, f] = *bytes;
            let tail = u64::from_be_bytes([a, b, c, d, e, f, 0, length]);
            (u128::from_be_bytes(head), tail)
        };
        match (&self.0, &other.0) {
            (Storage::Inline(ours, length), Storage::Inline(theirs, their_length)) => {
                numbers(ours, *length).cmp(&numbers(theirs, *their_length))
            }
            (Storage::Shared(ours), Storage::Shared(theirs)) if Arc::ptr_eq(ours, theirs) => {
                Ordering::Equal
            }
            (Storage::Inline(..) | Storage::Shared(_), _) => (**self).cmp(other),
        }
    }
}

impl PartialOrd for Bytes {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Bytes {
    fn eq(&self, other: &Self) -> bool {
        self.len() == other.len() && self.cmp(other) == Ordering::Equal
    }
}

impl Eq for Bytes {}

impl Hash for Bytes {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        (**self).hash(hasher);
    }
}

impl AsRef<[u8]> for Bytes {
    fn as_ref(&self) -> &[u8] {
        self
    }
}

impl<T: AsRef<[u8]> + ?Sized> From<&T> for Bytes {
    fn from(bytes: &T) -> Self {
        let bytes = bytes.as_ref();
        if bytes.len() <= INLINE_MAX {
            Self::concat(&[bytes])
        } else {
            Self(Storage::Shared(bytes.into()))
        }
    }
}

impl From<String> for Bytes {
    fn from(text: String) -> Self {
        Self::from(&text)
    }
}

impl fmt::Debug for Bytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.text() {
            Some(text) => text.fmt(f),
            None => write!(f, "b\"{}\"", self.escape_ascii()),
        }
    }
}

impl Serialize for Bytes {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if serializer.is_human_readable()
            && let Some(text) = self.text()
        {
            return serializer.serialize_str(text);
        }
        serializer.serialize_bytes(self)
    }
}

impl<'de> Deserialize<'de> for Bytes {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if deserializer.is_human_readable() {
            deserializer.deserialize_any(AnyBytes)
        } else {
            // With `deserialize_bytes`, the journal's decoder would have to hold a whole record in
            // memory.
            deserializer.deserialize_byte_buf(AnyBytes)
        }
    }
}

struct AnyBytes;

impl<'de> Visitor<'de> for AnyBytes {
    type Value = Bytes;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a string or a list of bytes")
    }

    fn visit_str<E>(self, text: &str) -> Result<Bytes, E> {
        Ok(text.into())
    }

    fn visit_bytes<E>(self, bytes: &[u8]) -> Result<Bytes, E> {
        Ok(bytes.into())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Bytes, A::Error> {
        let bytes = core::iter::from_fn(|| list.next_element().transpose());
        Ok(Bytes::from(&bytes.collect::<Result<Vec<u8>, _>>()?))
    }
}
