//! A call, a message, a timer, an event or a change of an [`AnyMachine`](super::AnyMachine).

use std::any::Any;
use std::borrow::Cow;
use std::cmp::Ordering;
use std::fmt::{self, Debug};
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use quorate_machine::Value;
use quorate_machine::encoding::{Unencodable, decode, encode, encode_unchecked};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::catch_panic;

/// A value of any type. It is written as the bytes of its [encoding](quorate_machine::encoding).
#[derive(Clone)]
pub struct AnyValue(Form);

#[derive(Clone)]
enum Form {
    /// A value that stays in this process. Only a recording needs its bytes.
    Local(Arc<dyn Erased>),
    /// A value that leaves this process, with bytes that are known to give it back.
    Encoded(Arc<dyn Erased>, Arc<[u8]>),
    /// The bytes from a datagram or a file, which only the machine can decode.
    Received(Arc<[u8]>),
}

trait Erased: Any + Debug + Send + Sync {
    fn to_bytes(&self) -> Vec<u8>;
    /// Returns `None` if `other` has another type.
    fn compare(&self, other: &dyn Any) -> Option<Ordering>;
}

impl<T: Value> Erased for T {
    fn to_bytes(&self) -> Vec<u8> {
        encode_unchecked(self)
    }

    fn compare(&self, other: &dyn Any) -> Option<Ordering> {
        other.downcast_ref().map(|other| self.cmp(other))
    }
}

impl AnyValue {
    /// Erases the type of a value that is neither sent nor stored.
    pub fn new(value: impl Value) -> Self {
        Self(Form::Local(Arc::new(value)))
    }

    /// Erases the type of a value that is to be sent or stored.
    pub(super) fn encoded(value: impl Value) -> Result<Self, Unencodable> {
        let bytes = encode(&value)?;
        Ok(Self(Form::Encoded(Arc::new(value), bytes.into())))
    }

    /// The value, if this process has made it, and it has this type.
    pub fn get<T: Value>(&self) -> Option<&T> {
        (self.erased()? as &dyn Any).downcast_ref()
    }

    /// The value, or the reason why it is no `T`.
    pub(crate) fn into_typed<T: Value>(self) -> Result<T, String> {
        match self.0 {
            Form::Local(value) | Form::Encoded(value, _) => {
                let typed = (value as Arc<dyn Any + Send + Sync>).downcast();
                typed
                    .map(Arc::unwrap_or_clone)
                    .map_err(|_| "it has another type".into())
            }
            // Decoding changes no state, so a panic in it costs only this value.
            Form::Received(bytes) => match catch_panic(|| decode(&bytes)) {
                Ok(decoded) => decoded.map_err(|error| error.to_string()),
                Err(panic) => Err(format!("decoding it panicked: {panic}")),
            },
        }
    }

    fn erased(&self) -> Option<&dyn Erased> {
        match &self.0 {
            Form::Local(value) | Form::Encoded(value, _) => Some(&**value),
            Form::Received(_) => None,
        }
    }

    pub(super) fn bytes(&self) -> Cow<'_, [u8]> {
        match &self.0 {
            Form::Local(value) => {
                Cow::Owned(catch_panic(|| (**value).to_bytes()).unwrap_or_default())
            }
            Form::Encoded(_, bytes) | Form::Received(bytes) => Cow::Borrowed(bytes),
        }
    }
}

/// The timers of a node are told apart as values, since two of them may have the same bytes. Only a
/// replay compares a value with bytes, and only for equality.
impl Ord for AnyValue {
    fn cmp(&self, other: &Self) -> Ordering {
        let values = self.erased().zip(other.erased());
        values
            .and_then(|(ours, theirs)| ours.compare(theirs))
            .unwrap_or_else(|| self.bytes().cmp(&other.bytes()))
    }
}

compared_by_ord!(AnyValue);

impl Hash for AnyValue {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.bytes().hash(hasher);
    }
}

impl Serialize for AnyValue {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.bytes())
    }
}

impl<'de> Deserialize<'de> for AnyValue {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let bytes: Vec<u8> = serde_bytes::deserialize(deserializer)?;
        Ok(Self(Form::Received(bytes.into())))
    }
}

impl Debug for AnyValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.erased() {
            Some(value) => value.fmt(f),
            None => write!(f, "Encoded({})", hex::encode(self.bytes())),
        }
    }
}
