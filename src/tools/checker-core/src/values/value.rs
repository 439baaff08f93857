//! Values of machines whose types the checker does not know, and their content hashes.

use std::any::Any;
use std::cmp::Ordering;
use std::fmt::{self, Write as _};
use std::hash::{BuildHasher, Hash, Hasher};
use std::ops::Deref;
use std::sync::Arc;

use foldhash::quality::{FixedState, FoldHasher};

use crate::values::permutation::{Content, content};
use crate::values::round_trip::{Encoding, encoding, round_trip};
use crate::values::tree::hash_without_numbers;

/// The content hash of a value: a pure function of the value, equal in every run, thread and build.
///
/// If the `Hash` of a type is not prefix-free, different values can get the same hash. Every search
/// can be repeated with full equality ([`crate::brute_force`]) to detect that.
pub fn fingerprint<T: Hash + ?Sized>(value: &T) -> u64 {
    let mut hasher = hasher();
    value.hash(&mut hasher);
    hasher.finish()
}

/// The hasher of [`fingerprint`], for content that comes in pieces.
pub(crate) fn hasher() -> FoldHasher<'static> {
    FixedState::with_seed(0x0071_756f_7261_7465).build_hasher()
}

/// An immutable, reference-counted value with its content hash.
///
/// Hashing a `Shared` feeds only the stored hash to the hasher. Equality compares the pointers,
/// then the hashes, then the content.
pub struct Shared<T>(Arc<Hashed<T>>);

/// A value with its content hash.
pub(crate) struct Hashed<T> {
    pub(crate) fingerprint: u64,
    pub(crate) value: T,
}

impl<T: Hash> Hashed<T> {
    pub(crate) fn new(value: T) -> Self {
        let fingerprint = fingerprint(&value);
        Self { fingerprint, value }
    }
}

impl<T: Hash> Shared<T> {
    /// Shares a value.
    pub fn new(value: T) -> Self {
        Self(Arc::new(Hashed::new(value)))
    }
}

impl<T: Clone + Default + Hash> Shared<T> {
    /// Takes the value out, and leaves the default. The value is copied only if others share it.
    pub(crate) fn take(&mut self) -> T {
        let Self(old) = std::mem::replace(self, Self::new(T::default()));
        Arc::try_unwrap(old).map_or_else(|shared| shared.value.clone(), |own| own.value)
    }
}

impl<T> Shared<T> {
    /// The content hash, computed when the value was shared.
    pub fn fingerprint(&self) -> u64 {
        self.0.fingerprint
    }
}

impl<T> Clone for Shared<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<T> Deref for Shared<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0.value
    }
}

impl<T: PartialEq> PartialEq for Shared<T> {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
            || (self.0.fingerprint == other.0.fingerprint && self.0.value == other.0.value)
    }
}

impl<T: Eq> Eq for Shared<T> {}

impl<T: Ord> PartialOrd for Shared<T> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl<T: Ord> Ord for Shared<T> {
    fn cmp(&self, other: &Self) -> Ordering {
        if Arc::ptr_eq(&self.0, &other.0) {
            return Ordering::Equal;
        }
        self.0.value.cmp(&other.0.value)
    }
}

impl<T> Hash for Shared<T> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u64(self.0.fingerprint);
    }
}

impl<T: fmt::Debug> fmt::Debug for Shared<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.value.fmt(f)
    }
}

/// A type-erased call, message, timer or event. It is compared, hashed and printed as the value
/// that it holds.
#[derive(Clone)]
pub struct DynValue(Arc<dyn Erased>);

trait Erased: Any + fmt::Debug + Send + Sync {
    fn compare(&self, other: &dyn Any) -> Ordering;
    fn hash_into(&self, hasher: &mut dyn Hasher);
    fn encoding(&self) -> Encoding;
    fn tree(&self) -> Content;
    fn round_trip(&self) -> Result<(), String>;
}

impl<T: quorate_machine::Value> Erased for T {
    fn compare(&self, other: &dyn Any) -> Ordering {
        let other = other.downcast_ref();
        self.cmp(other.expect("values of one model have one type each"))
    }

    fn hash_into(&self, mut hasher: &mut dyn Hasher) {
        self.hash(&mut hasher);
    }

    fn encoding(&self) -> Encoding {
        encoding(self)
    }

    fn tree(&self) -> Content {
        content(self)
    }

    fn round_trip(&self) -> Result<(), String> {
        round_trip(self).map(drop)
    }
}

/// A search tests this before it encodes a value. In a simulation, this panic is the test.
const ENCODABLE: &str = "plain data can be encoded";

impl DynValue {
    /// Erases the type of a value.
    pub fn new(value: impl quorate_machine::Value) -> Self {
        Self(Arc::new(value))
    }

    /// The value, if it has this type.
    pub fn get<T: 'static>(&self) -> Option<&T> {
        (&*self.0 as &dyn Any).downcast_ref()
    }

    /// Downcasts the value. Panics unless it has the type `T`.
    pub fn typed<T: 'static>(&self) -> &T {
        self.get().expect("values of one model have one type each")
    }

    /// The encoding of the value on the wire.
    pub fn encode(&self) -> Vec<u8> {
        self.encoding().expect(ENCODABLE)
    }

    /// A hash that is equal for values which differ only in numbers, such as terms or ids.
    pub fn shape(&self) -> u64 {
        let mut hasher = hasher();
        hash_without_numbers(&self.0.tree(), &mut hasher);
        hasher.finish()
    }

    pub(crate) fn encoding(&self) -> Encoding {
        self.0.encoding()
    }

    /// Encodes and decodes the value. If the result differs from the original, the error says how.
    pub(crate) fn round_trip(&self) -> Result<(), String> {
        self.0.round_trip()
    }
}

impl PartialEq for DynValue {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other) == Ordering::Equal
    }
}

impl Eq for DynValue {}

impl PartialOrd for DynValue {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for DynValue {
    fn cmp(&self, other: &Self) -> Ordering {
        if Arc::ptr_eq(&self.0, &other.0) {
            return Ordering::Equal;
        }
        self.0.compare(&*other.0)
    }
}

impl Hash for DynValue {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.0.hash_into(state);
    }
}

impl fmt::Debug for DynValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The name of an enum variant, followed by the names of the variants nested in it: `Vote Granted`
/// for `Vote(Granted { .. })`. Empty for a value without a name, such as a number or a tuple.
pub fn variant(value: &dyn fmt::Debug) -> String {
    let mut names = Names::default();
    // The error only says that the rest was left out.
    let _ = write!(names, "{value:?}");
    names
        .0
        .split('(')
        .take_while(|word| word.starts_with(char::is_uppercase))
        .collect::<Vec<_>>()
        .join(" ")
}

/// The beginning of a `Debug` text, for as long as it has only names and opening parentheses. The
/// rest, which may be long, is never formatted.
#[derive(Default)]
struct Names(String);

impl fmt::Write for Names {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        let is_end = |letter: char| !letter.is_alphanumeric() && !"_(".contains(letter);
        let end = text.find(is_end);
        self.0.push_str(&text[..end.unwrap_or(text.len())]);
        end.map_or(Ok(()), |_| Err(fmt::Error))
    }
}

#[cfg(test)]
mod tests {
    use super::variant;

    #[derive(Debug)]
    #[expect(dead_code, reason = "it is printed")]
    enum Outer {
        Plain,
        Inner(Inner),
        Number(u8),
        Named { inner: Inner },
    }

    #[derive(Debug)]
    #[expect(dead_code, reason = "it is printed")]
    enum Inner {
        Deep { with: u8 },
    }

    #[test]
    fn variants_have_the_names_of_their_debug_output() {
        let inner = || Inner::Deep { with: 1 };
        assert_eq!(variant(&Outer::Plain), "Plain");
        assert_eq!(variant(&Outer::Inner(inner())), "Inner Deep");
        assert_eq!(variant(&Outer::Number(3)), "Number");
        assert_eq!(variant(&Outer::Named { inner: inner() }), "Named");
        assert_eq!(variant(&()), "");
        assert_eq!(variant(&7_u8), "");
        assert_eq!(variant(&(Outer::Plain, 7)), "");
    }
}
