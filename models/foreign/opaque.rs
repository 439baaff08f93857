//! Gives a third-party library's values the `Ord`, `Hash` and serde implementations that the
//! checker needs. Each distinct value is interned, under a key that is a hash of its `Debug`
//! output.

use std::any::{Any, type_name};
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::fmt;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::{Mutex, MutexGuard, PoisonError};

use quorate_checker::error::CheckError;
use quorate_machine::protocol::Numbered;
use quorate_machine::{CallId, Data};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use crate::Plain;
use crate::canonical::canonical;

/// A hash of 128 bits, so that collisions are negligible beside those of the checker's own hashes.
pub(crate) fn fingerprint(value: &impl Hash) -> u128 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    let high = hasher.finish();
    hasher.write_u8(1);
    u128::from(high) << 64 | u128::from(hasher.finish())
}

struct Interned {
    key: u128,
    text: String,
    description: Option<String>,
    value: Box<dyn Any + Send + Sync>,
}

/// Every distinct value, by its key. A value is encoded as its key, and decoding has no context,
/// so the table is global and its values live as long as the process.
fn table() -> MutexGuard<'static, BTreeMap<u128, Opaque>> {
    static TABLE: Mutex<BTreeMap<u128, Opaque>> = Mutex::new(BTreeMap::new());
    TABLE.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A library's value as the checker holds it. You need this type only for the few methods of
/// `World` that [`Cluster`](crate::Cluster) has no counterpart of, such as `drop_obsolete`.
///
/// ```
/// let call = quorate_foreign::Opaque::new(7_u8);
/// assert_eq!(*call.get::<u8>(), 7);
/// ```
#[derive(Clone, Copy)]
pub struct Opaque(&'static Interned);

impl Opaque {
    /// Wraps a value. Ends the check with an error if a different value had the same `Debug`
    /// output.
    pub fn new<T: Plain>(value: T) -> Self {
        Self::described(value, None)
    }

    pub(crate) fn described<T: Plain>(value: T, description: Option<String>) -> Self {
        let text = format!("{value:?}");
        let sorted_description = description.as_deref().map(canonical);
        let sorted = Self::intern(&value, canonical(&text), sorted_description, "sorted");
        if *sorted.get::<T>() == value {
            return sorted;
        }
        // The order of the elements matters to this type, although it prints like a set.
        let known = Self::intern(&value, text, description, "as printed");
        if *known.get::<T>() != value || format!("{:?}", sorted.get::<T>()) == known.text() {
            CheckError::InvalidWorld(format!(
                "two different values of `{}` both print as {value:?}: use a type whose `Debug` \
                 shows every field, or encode the value as bytes",
                type_name::<T>()
            ))
            .raise();
        }
        known
    }

    /// Returns the first value of this type that had this text and this description, in this
    /// `form`.
    fn intern<T: Plain>(value: &T, text: String, description: Option<String>, form: &str) -> Self {
        let key = fingerprint(&(type_name::<T>(), form, &text, &description));
        *table().entry(key).or_insert_with(|| {
            let value = Box::new(value.clone());
            Self(Box::leak(Box::new(Interned {
                key,
                text,
                description,
                value,
            })))
        })
    }

    /// Returns the value, if its type is `T`.
    pub(crate) fn downcast<T: Plain>(self) -> Option<&'static T> {
        self.0.value.downcast_ref()
    }

    /// Returns the value. Panics if its type is not `T`.
    pub fn get<T: Plain>(self) -> &'static T {
        let value = self.downcast();
        value.unwrap_or_else(|| panic!("{self:?} is not a `{}`", type_name::<T>()))
    }

    /// Returns a call of type `C`, and its id if a client waits for the answer. Such a call is held
    /// as a `Numbered<C>`.
    pub(crate) fn as_call<C: Plain>(self) -> (Option<CallId>, &'static C) {
        match self.downcast() {
            Some(Numbered(id, call)) => (Some(*id), call),
            None => (None, self.get()),
        }
    }

    pub(crate) fn text(self) -> &'static str {
        &self.0.text
    }
}

impl Data for Opaque {}

impl fmt::Debug for Opaque {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0.description.as_ref().unwrap_or(&self.0.text))
    }
}

impl PartialEq for Opaque {
    fn eq(&self, other: &Self) -> bool {
        self.0.key == other.0.key
    }
}

impl Eq for Opaque {}

impl PartialOrd for Opaque {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// Orders by the `Debug` text rather than by the key. The order decides the schedule by which
/// progress is checked, so it must be stable, whereas keys may change with the compiler.
impl Ord for Opaque {
    fn cmp(&self, other: &Self) -> Ordering {
        (self.text(), self.0.key).cmp(&(other.text(), other.0.key))
    }
}

impl Hash for Opaque {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.0.key.hash(hasher);
    }
}

impl Serialize for Opaque {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.key.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Opaque {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let key = u128::deserialize(deserializer)?;
        let known = table().get(&key).copied();
        known.ok_or_else(|| de::Error::custom("a value that this process has not seen"))
    }
}
