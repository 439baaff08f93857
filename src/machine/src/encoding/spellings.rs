//! Notices that an edit of a type has merged two keys of a [`Map`](crate::Map) in a journal.
//!
//! A snapshot has all entries of a map in one value, so its decoder meets both keys. A journal has
//! a change for each entry, and the second would replace the first in silence.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::iter;

use serde::de::Error as _;

use super::error::Undecodable;
use super::token::{Token, as_text, take_token, take_value};
use super::writer::COLLECTION;
use super::{decode, decode_and_encode, encode_unchecked};
use crate::{Durable, Value};

/// The header of a variant with data. Its name follows.
const VARIANT: u8 = 0x81;
/// The header of a list of two values.
const PAIR: u8 = 0x92;
const EMPTY_MAP: [u8; 2] = [COLLECTION, 0x80];

/// Decodes the values of a journal, and follows each key of a `Map` that is stored under another
/// *spelling* than this release writes, as after a rename with `#[serde(alias)]`.
///
/// If there are [such keys](Self::has_outdated_keys), their earlier changes have passed unnoticed.
/// So replay the journal a second time, and [check](Self::check) the result. Then store the whole
/// state anew: a new spelling that follows the old one would look like a second key.
#[derive(Debug, Default)]
pub struct Spellings {
    /// The keys with an outdated spelling, by the path of their map and their present spelling.
    keys: BTreeMap<(Vec<u8>, Vec<u8>), Key>,
}

#[derive(Debug, Default)]
struct Key {
    /// The spellings that were inserted, and not removed since.
    live: BTreeSet<Vec<u8>>,
    /// The last insertion under the present spelling, if that is live.
    insertion: Option<Vec<u8>>,
    /// True if the removal of one spelling has taken the entry of another.
    is_lost: bool,
}

/// The end of a change. It follows the *path*: a variant for each field on the way.
#[derive(Clone, Copy)]
enum Edit<'a> {
    Insert { key: &'a [u8] },
    Remove { key: &'a [u8] },
    Whole { value: &'a [u8] },
}

/// Returns the bytes that this release writes for a change, unless it is no change of the state.
type Respell = fn(&[u8]) -> Option<Vec<u8>>;

impl Spellings {
    /// Decodes the value with which a journal begins.
    ///
    /// # Errors
    ///
    /// As [`decode`].
    pub fn decode_default<D: Durable>(&mut self, bytes: &[u8]) -> Result<D, Undecodable> {
        let state = decode(bytes)?;
        self.forget(&[]);
        self.note_entries(&[], bytes, respell::<D::Change>);
        Ok(state)
    }

    /// Decodes the next change of a journal.
    ///
    /// # Errors
    ///
    /// As [`decode`].
    pub fn decode_change<C: Value>(&mut self, bytes: &[u8]) -> Result<C, Undecodable> {
        let (change, again) = decode_and_encode(bytes)?;
        self.note(bytes, &again, respell::<C>)
            .map_or(Ok(change), decode)
    }

    /// True if some key is stored under another spelling than this release writes.
    pub fn has_outdated_keys(&self) -> bool {
        !self.keys.is_empty()
    }

    /// Checks that no entry has replaced or removed that of another key.
    ///
    /// # Errors
    ///
    /// If two stored keys are now one.
    pub fn check(&self) -> Result<(), Undecodable> {
        let mut keys = self.keys.iter();
        let Some(((path, present), _)) = keys.find(|(_, key)| key.live.len() > 1 || key.is_lost)
        else {
            return Ok(());
        };
        let error = Undecodable::custom("a map has the same key twice, under different names");
        let mut rest = path.as_slice();
        let fields: Vec<_> = iter::from_fn(|| take_variant(&mut rest)).collect();
        let outwards = fields.into_iter().rev();
        Err(outwards.fold(error.under_key(present), Undecodable::under_key))
    }

    /// Notes a change, which this release writes as `again`. May return another to apply instead.
    fn note(&mut self, stored: &[u8], again: &[u8], respell: Respell) -> Option<&[u8]> {
        let (stored_path, edit) = split(stored)?;
        let (path, edit_again) = split(again)?;
        let (spelling, present) = match (edit, edit_again) {
            (Edit::Insert { key }, Edit::Insert { key: present })
            | (Edit::Remove { key }, Edit::Remove { key: present }) => (key, present),
            (Edit::Whole { value }, _) => {
                self.forget(path);
                self.note_entries(stored_path, value, respell);
                return None;
            }
            (Edit::Insert { .. } | Edit::Remove { .. }, _) => return None,
        };
        let key = if spelling != present {
            // A user's own enum may have these variants too, but only a `Map` takes this change.
            respell(&[path, &variant("(whole)"), &EMPTY_MAP].concat())?;
            self.keys.entry((path.into(), present.into())).or_default()
        } else if self.has_outdated_keys() {
            self.keys.get_mut(&(path.into(), present.into()))?
        } else {
            return None;
        };
        if let Edit::Insert { .. } = edit {
            key.live.insert(spelling.into());
            key.is_lost = false;
            if spelling == present {
                key.insertion = Some(again.into());
            }
            return None;
        }
        if !key.live.remove(spelling) {
            // Only a release to which the spellings are one key removes what it has not inserted.
            key.live.clear();
        }
        key.insertion.take_if(|_| !key.live.contains(present));
        key.is_lost = !key.live.is_empty() && key.insertion.is_none();
        key.insertion.as_deref()
    }

    /// Forgets the entries of the maps within the part at `path`, which has been replaced.
    fn forget(&mut self, path: &[u8]) {
        let from_there = self.keys.range_mut((path.to_vec(), Vec::new())..);
        for (_, key) in from_there.take_while(|((map, _), _)| map.starts_with(path)) {
            *key = Key::default();
        }
    }

    /// Notes the entries of the maps within `value`, the new content of the part at `path`.
    fn note_entries(&mut self, path: &[u8], value: &[u8], respell: Respell) {
        let mut rest = value;
        let Some(Token::Map(_)) = take_token(&mut rest) else {
            return;
        };
        while let Some((key, inner)) = take_value(&mut rest).zip(take_value(&mut rest)) {
            if !value.starts_with(&[COLLECTION]) {
                self.note_entries(&[path, &[VARIANT], key].concat(), inner, respell);
                continue;
            }
            // The field of a newtype is named in a change, but not in a value.
            let insertion = [Vec::new(), variant("_0")].into_iter().find_map(|field| {
                let stored = [path, &field, &variant("Insert"), &[PAIR], key, inner].concat();
                Some((respell(&stored)?, stored))
            });
            let Some((again, stored)) = insertion else {
                return;
            };
            self.note(&stored, &again, respell);
        }
    }
}

fn respell<C: Value>(bytes: &[u8]) -> Option<Vec<u8>> {
    decode_and_encode::<C>(bytes).ok().map(|(_, again)| again)
}

fn variant(name: &str) -> Vec<u8> {
    [&[VARIANT], encode_unchecked(&name).as_slice()].concat()
}

/// Removes the header and the name of a variant from `rest`, and returns the encoded name.
fn take_variant<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    *rest = rest.strip_prefix(&[VARIANT])?;
    take_value(rest)
}

/// Splits a change into its path and its end, unless it cannot concern a map.
fn split(change: &[u8]) -> Option<(&[u8], Edit<'_>)> {
    let mut rest = change;
    loop {
        let path = &change[..change.len() - rest.len()];
        let edit = match as_text(take_variant(&mut rest)?)? {
            "Insert" => Edit::Insert {
                key: take_value(&mut rest.strip_prefix(&[PAIR])?)?,
            },
            "Remove" => Edit::Remove { key: rest },
            "(whole)" => Edit::Whole { value: rest },
            "Push" => return None,
            _ => continue,
        };
        return Some((path, edit));
    }
}
