//! Gives a third-party library's values the `Ord`, `Hash` and serde implementations that the
//! checker needs. Each value has a key, by which it is compared.
//!
//! A search meets the same few values again and again. It interns each, under a hash of its `Debug`
//! output. A [simulation](crate::instances::simulation) makes millions of values and meets few of
//! them twice, so it interns none, and prints only the messages.

use std::any::{Any, TypeId, type_name};
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::fmt::{self, Write as _};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use quorate_checker::error::CheckError;
use quorate_machine::protocol::Numbered;
use quorate_machine::{CallId, Data};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use crate::Plain;
use crate::values::canonical_debug::{canonical, may_have_set};

/// Room for the `Debug` output of most messages.
const TEXT_BYTES: usize = 256;

/// A hash of 128 bits, so that collisions are negligible beside those of the checker's own hashes.
pub(crate) fn fingerprint(value: &impl Hash) -> u128 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    let high = hasher.finish();
    hasher.write_u8(1);
    u128::from(high) << 64 | u128::from(hasher.finish())
}

trait Value: Any + fmt::Debug + Send + Sync {
    fn equals(&self, other: &dyn Any) -> bool;
}

impl<T: Any + fmt::Debug + PartialEq + Send + Sync> Value for T {
    fn equals(&self, other: &dyn Any) -> bool {
        other.downcast_ref() == Some(self)
    }
}

struct Keyed<T: ?Sized> {
    key: u128,
    /// The `Debug` output, unless the value was never printed.
    text: Option<String>,
    description: Option<String>,
    value: T,
}

/// Every value that was interned or encoded, by its key. A value is encoded as its key, and
/// decoding has no context, so the table is global and its values live as long as the process.
fn table() -> MutexGuard<'static, BTreeMap<u128, Opaque>> {
    static TABLE: Mutex<BTreeMap<u128, Opaque>> = Mutex::new(BTreeMap::new());
    TABLE.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A library's value as the checker holds it. You need this type only for the few methods of
/// `World` that [`Cluster`](crate::Cluster) has no counterpart of, such as `drop_obsolete`. To
/// compare two disks, compare what [`Opaque::get`] returns: in a simulation, the wrappers of equal
/// disks differ.
///
/// ```
/// let call = quorate_hosting::Opaque::new(7_u8);
/// assert_eq!(*call.get::<u8>(), 7);
/// ```
#[derive(Clone)]
pub struct Opaque(Arc<Keyed<dyn Value>>);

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
        let mut table = table();
        let known = table.entry(key).or_insert_with(|| {
            Self(Arc::new(Keyed {
                key,
                text: Some(text),
                description,
                value: value.clone(),
            }))
        });
        known.clone()
    }

    /// Wraps a value that equals all others with the same `Debug` output, and is not interned.
    pub(crate) fn printed<T: Plain>(value: T, description: Option<String>) -> Self {
        let mut text = String::with_capacity(TEXT_BYTES);
        write!(text, "{value:?}").expect("`Debug` does not fail");
        if may_have_set(&text) {
            text = canonical(&text);
        }
        Self(Arc::new(Keyed {
            key: fingerprint(&(TypeId::of::<T>(), &text)),
            text: Some(text),
            description,
            value,
        }))
    }

    /// Wraps a value that is neither printed nor interned. It equals only those with the same
    /// `key`, which should therefore determine the value.
    pub(crate) fn keyed<T: Any + fmt::Debug + PartialEq + Send + Sync>(
        value: T,
        key: u128,
    ) -> Self {
        Self(Arc::new(Keyed {
            key,
            text: None,
            description: None,
            value,
        }))
    }

    /// Returns the value, if its type is `T`.
    pub(crate) fn downcast<T: Any>(&self) -> Option<&T> {
        (&self.0.value as &dyn Any).downcast_ref()
    }

    /// Returns the value. Panics if its type is not `T`.
    pub fn get<T: Any>(&self) -> &T {
        let value = self.downcast();
        value.unwrap_or_else(|| panic!("{self:?} is not a `{}`", type_name::<T>()))
    }

    /// Returns a call of type `C`, and its id if a client waits for the answer. Such a call is held
    /// as a `Numbered<C>`.
    pub(crate) fn as_call<C: Plain>(&self) -> (Option<CallId>, &C) {
        match self.downcast() {
            Some(Numbered(id, call)) => (Some(*id), call),
            None => (None, self.get()),
        }
    }

    pub(crate) fn text(&self) -> &str {
        self.0.text.as_deref().unwrap_or_default()
    }
}

impl Data for Opaque {}

impl fmt::Debug for Opaque {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0.description.as_ref().or(self.0.text.as_ref()) {
            Some(text) => f.write_str(text),
            None => f.write_str(&canonical(&format!("{:?}", &self.0.value))),
        }
    }
}

/// The key of a value that was not printed stands for the inputs that led to the value. Two such
/// values have one key only if a step was taken twice, and then a library that is not deterministic
/// may have made them differ. So in that rare case the values themselves are compared.
impl PartialEq for Opaque {
    fn eq(&self, other: &Self) -> bool {
        self.0.key == other.0.key
            && (self.0.text.is_some()
                || Arc::ptr_eq(&self.0, &other.0)
                || self.0.value.equals(&other.0.value))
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
        table().entry(self.0.key).or_insert_with(|| self.clone());
        self.0.key.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Opaque {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let key = u128::deserialize(deserializer)?;
        let known = table().get(&key).cloned();
        known.ok_or_else(|| de::Error::custom("a value that this process has not seen"))
    }
}
