//! The part of a key that a tree keeps in its nodes, so that a search need not follow a pointer for
//! each comparison. In a large map, each of those would miss the processor's caches.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::any::{Any, TypeId};

/// The number of a string's bytes that a head holds. Its last byte is for their number.
const BYTES: usize = 23;

/// The beginning of a key. Keys whose heads differ have the order of their heads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Head(u64, u64, u64);

impl Head {
    /// The head of every key whose order only its own `Ord` knows.
    const UNKNOWN: Self = Self(0, 0, u64::MAX);

    /// The head of a key of type `K`, given in its borrowed form `Q`. It is `None` only if a
    /// program has given a standard type a borrowed form of its own.
    pub(super) fn of<K: 'static, Q: ?Sized + 'static>(key: &Q) -> Option<Self> {
        if reader(TypeId::of::<K>()).is_none() {
            return Some(Self::UNKNOWN);
        }
        let read: &fn(&Q) -> Self = reader(TypeId::of::<Q>())?.downcast_ref()?;
        Some(read(key))
    }

    /// True if no other key has this head.
    #[inline]
    pub(super) fn is_whole(self) -> bool {
        self.2 & 0xff <= BYTES as u64
    }

    fn of_bytes(key: &[u8]) -> Self {
        let mut words = [[0; 8]; 3];
        let bytes = words.as_flattened_mut();
        let length = key.len().min(BYTES);
        bytes[..length].copy_from_slice(&key[..length]);
        // This tells "a" from "a\0".
        bytes[BYTES] = u8::try_from(key.len().min(BYTES + 1)).unwrap_or(u8::MAX);
        let [first, second, third] = words.map(u64::from_be_bytes);
        Self(first, second, third)
    }

    fn of_pair(number: u64, text: &[u8]) -> Self {
        let mut bytes = [0; BYTES + 1];
        let length = text.len().min(bytes.len() - 8);
        bytes[..8].copy_from_slice(&number.to_be_bytes());
        bytes[8..8 + length].copy_from_slice(&text[..length]);
        Self::of_bytes(&bytes[..8 + length])
    }

    fn of_signed(key: i64) -> Self {
        Self(key.abs_diff(i64::MIN), 0, 0)
    }
}

/// The function of type `fn(&T) -> Head`, if the type `T` with this id has one.
#[inline]
fn reader(id: TypeId) -> Option<&'static dyn Any> {
    macro_rules! readers {
        ($($type:ty => $read:expr;)*) => {
            $(if id == TypeId::of::<$type>() {
                const READ: fn(&$type) -> Head = $read;
                return Some(&READ);
            })*
        };
    }
    readers! {
        u64 => |key| Head(*key, 0, 0);
        String => |key| Head::of_bytes(key.as_bytes());
        str => |key| Head::of_bytes(key.as_bytes());
        (u64, u64) => |key| Head(key.0, key.1, 0);
        (u64, String) => |key| Head::of_pair(key.0, key.1.as_bytes());
        u32 => |key| Head((*key).into(), 0, 0);
        usize => |key| Head(*key as u64, 0, 0);
        u128 => |key| Head::of_bytes(&key.to_be_bytes());
        i64 => |key| Head::of_signed(*key);
        i32 => |key| Head::of_signed((*key).into());
        Box<str> => |key| Head::of_bytes(key.as_bytes());
        Arc<str> => |key| Head::of_bytes(key.as_bytes());
        Vec<u8> => |key| Head::of_bytes(key);
        [u8] => |key| Head::of_bytes(key);
    }
    None
}

#[cfg(test)]
mod tests {
    use alloc::collections::BTreeMap;
    use core::borrow::Borrow;
    use core::fmt::Debug;

    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;
    use crate::{Element, Map};

    /// Stores every other key, and then looks for all of them in the form `Q`.
    fn assert_as_standard<K, Q>(keys: &[K])
    where
        K: Element + Ord + Debug + Borrow<Q>,
        Q: Ord + ?Sized + 'static,
    {
        let entries = || keys.iter().step_by(2).cloned().zip(0..);
        let map: Map<K, u32> = entries().collect();
        let standard: BTreeMap<K, u32> = entries().collect();
        assert!(map.iter().eq(&standard));
        for key in keys {
            assert_eq!(map.get::<Q>(key.borrow()), standard.get::<K>(key));
            assert!(map.range(key..).eq(standard.range::<K, _>(key..)));
        }
    }

    /// Strings that differ only around the end of a head, where some have zeros.
    fn strings() -> impl Strategy<Value = Vec<String>> {
        let ending = vec(prop_oneof![Just('\0'), Just('a'), Just('é')], 0..7);
        let string = (prop_oneof![Just(0), 19..23_usize], ending);
        let join =
            |(length, ending): (usize, Vec<char>)| "a".repeat(length) + &String::from_iter(ending);
        vec(string.prop_map(join), 100)
    }

    /// A borrowed form that the table of heads cannot know.
    #[derive(PartialEq, Eq, PartialOrd, Ord)]
    struct Letter(u8);

    static LETTERS: [Letter; 40] = {
        let mut letters = [const { Letter(0) }; 40];
        let mut letter = 0;
        while letter < 40 {
            letters[letter as usize] = Letter(letter);
            letter += 1;
        }
        letters
    };

    impl Borrow<Letter> for usize {
        fn borrow(&self) -> &Letter {
            &LETTERS[*self]
        }
    }

    #[test]
    fn a_key_is_found_by_a_borrowed_form_without_a_head() {
        assert_as_standard::<usize, Letter>(&Vec::from_iter(0..40));
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]

        #[test]
        fn strings_keep_their_order(keys in strings()) {
            fn convert<T: From<String>>(keys: &[String]) -> Vec<T> {
                keys.iter().cloned().map(T::from).collect()
            }
            assert_as_standard::<String, String>(&keys);
            assert_as_standard::<String, str>(&keys);
            let pair = |key: &String| (key.len() as u64 % 2, key.replacen("aaaaaaaa", "", 1));
            let pairs: Vec<_> = keys.iter().map(pair).collect();
            assert_as_standard::<(u64, String), (u64, String)>(&pairs);
            assert_as_standard::<Arc<str>, str>(&convert(&keys));
            assert_as_standard::<Box<str>, str>(&convert(&keys));
            assert_as_standard::<Vec<u8>, [u8]>(&convert(&keys));
            assert_as_standard::<alloc::borrow::Cow<'static, str>, str>(&convert(&keys));
        }

        #[test]
        fn numbers_keep_their_order(
            wide in vec(any::<u128>(), 50),
            signed in vec(any::<i64>(), 50),
            short in vec(any::<i32>(), 50),
            pairs in vec((0..9_u64, any::<u64>()), 50),
        ) {
            assert_as_standard::<u128, u128>(&wide);
            assert_as_standard::<i64, i64>(&signed);
            assert_as_standard::<i32, i32>(&short);
            assert_as_standard::<(u64, u64), (u64, u64)>(&pairs);
        }
    }
}
