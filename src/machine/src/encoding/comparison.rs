//! Checks that a decoded value has all the data of the bytes that it was read from.
//!
//! The reader cannot see every loss. A set drops duplicates, `#[serde(other)]` drops a name, and
//! serde reads a flattened, tagged or untagged type from a buffer of its own. So the value is
//! encoded again, and each stored number, string, list and map must be there at least as often,
//! under the same path of names and positions.
//!
//! The elements of a set all have one path, and so do the entries of a map with compound keys. They
//! are compared as a group, field by field. No element has to be searched for, so each level of
//! nesting takes one pass and one sort, however an edit or a hasher has changed the order.

use alloc::vec::Vec;
use core::iter;

use serde::de::Error as _;

use super::error::Undecodable;
use super::reader::DeclaredNames;
use super::token::{NIL, Token, as_text, take_token, take_value};
use super::writer::COLLECTION;

/// The way from a value to one of its parts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Step<'a> {
    // These steps end a path. They say what the value itself is.
    Scalar(&'a [u8]),
    /// A [`Signed`](crate::Signed), whose signature covers its exact form.
    Signed(&'a [u8]),
    List,
    Map,
    // These steps lead to another value.
    Position(usize),
    SetElement,
    /// A field, a variant, or the entry of a map with this scalar key.
    Key(&'a [u8]),
    CompoundKey,
    ValueOfCompoundKey,
}

#[derive(Clone, Copy)]
struct Part<'a> {
    step: Step<'a>,
    /// Empty if the step ends a path.
    value: &'a [u8],
    /// True for a struct's field that is `None`, which is the only thing that may be dropped.
    is_unset: bool,
}

/// Checks that the values `again` have all the data of the values `stored`, which have one path.
pub(super) fn check_kept(
    stored: &[&[u8]],
    again: &[&[u8]],
    declared: &DeclaredNames,
) -> Result<(), Undecodable> {
    if stored == again || stored.is_empty() {
        return Ok(());
    }
    if stored.len() > again.len() {
        return Err(Undecodable::lost());
    }
    let is_set = stored.iter().any(|value| {
        value.starts_with(&[COLLECTION]) && matches!(first_token(value), Some(Token::List(_)))
    });
    let stored_parts = sorted_parts(stored, is_set);
    let again_parts = sorted_parts(again, is_set);

    // serde does not tell which name an `alias` stands for. So the parts whose declared name has
    // gone are compared, as one group, with those whose name has become more frequent.
    let mut under_old_names: Vec<&Part<'_>> = Vec::new();
    let mut under_new_names = Vec::new();
    let mut grown = Vec::new();
    for (step, stored, again) in by_step(&stored_parts, &again_parts) {
        if stored.len() < again.len() {
            grown.push((step, stored, again));
            continue;
        }
        let has_shrunk = stored.len() > again.len();
        let data = stored.iter().filter(|part| !(has_shrunk && part.is_unset));
        if again.is_empty() && data.clone().all(|part| part.is_declared(declared)) {
            under_old_names.extend(data);
        } else {
            check_kept(&values(data), &values(again), declared)
                .map_err(|error| step.locate(error))?;
        }
    }
    for (step, stored, again) in grown {
        if !under_old_names.is_empty() && step.name().is_some() {
            under_old_names.extend(stored);
            under_new_names.extend(again);
        } else {
            check_kept(&values(stored), &values(again), declared)
                .map_err(|error| step.locate(error))?;
        }
    }
    let Some(renamed) = under_old_names.first().map(|part| part.step) else {
        return Ok(());
    };
    check_kept(&values(under_old_names), &values(under_new_names), declared)
        .map_err(|error| renamed.locate(error))
}

fn values<'a: 'b, 'b>(parts: impl IntoIterator<Item = &'b Part<'a>>) -> Vec<&'a [u8]> {
    parts.into_iter().map(|part| part.value).collect()
}

fn first_token(mut bytes: &[u8]) -> Option<Token<'_>> {
    take_token(&mut bytes)
}

/// Each step of two sorted lists, with the parts that have it in each.
fn by_step<'a, 'b>(
    mut stored: &'b [Part<'a>],
    mut again: &'b [Part<'a>],
) -> impl Iterator<Item = (Step<'a>, &'b [Part<'a>], &'b [Part<'a>])> {
    iter::from_fn(move || {
        let firsts = stored.first().into_iter().chain(again.first());
        let step = firsts.map(|part| part.step).min()?;
        let take = |parts: &mut &'b [Part<'a>]| {
            let count = parts.iter().take_while(|part| part.step == step).count();
            parts.split_off(..count)
        };
        Some((step, take(&mut stored)?, take(&mut again)?))
    })
}

/// The parts of all these values. With `is_set`, the elements of lists have no positions.
fn sorted_parts<'a>(values: &[&'a [u8]], is_set: bool) -> Vec<Part<'a>> {
    let mut parts = Vec::new();
    for value in values {
        let mut rest = *value;
        let token = take_token(&mut rest);
        let mut inner = iter::from_fn(|| take_value(&mut rest));
        match token {
            None => {}
            Some(Token::List(_)) => {
                parts.push(Part::end(Step::List));
                parts.extend(inner.enumerate().map(|(position, element)| {
                    if is_set {
                        Part::new(Step::SetElement, element)
                    } else {
                        Part::new(Step::Position(position), element)
                    }
                }));
            }
            Some(Token::Map(_)) if is_signed(value) => parts.push(Part::end(Step::Signed(value))),
            Some(Token::Map(_)) => {
                let is_struct = !value.starts_with(&[COLLECTION]);
                parts.push(Part::end(Step::Map));
                while let Some((key, value)) = inner.next().zip(inner.next()) {
                    if let Some(Token::List(_) | Token::Map(_)) = first_token(key) {
                        parts.push(Part::new(Step::CompoundKey, key));
                        parts.push(Part::new(Step::ValueOfCompoundKey, value));
                    } else {
                        parts.push(Part {
                            is_unset: is_struct && value == NIL,
                            ..Part::new(Step::Key(key), value)
                        });
                    }
                }
            }
            Some(_) => parts.push(Part::end(Step::Scalar(value))),
        }
    }
    parts.sort_by_key(|part| part.step);
    parts
}

/// True for a map with the fields of a [`Signed`](crate::Signed).
fn is_signed(mut map: &[u8]) -> bool {
    matches!(take_token(&mut map), Some(Token::Map(3)))
        && ["by", "value", "signature"].iter().all(|field| {
            take_value(&mut map).and_then(as_text) == Some(field) && take_value(&mut map).is_some()
        })
}

impl<'a> Part<'a> {
    fn new(step: Step<'a>, value: &'a [u8]) -> Self {
        Self {
            step,
            value,
            is_unset: false,
        }
    }

    fn end(step: Step<'a>) -> Self {
        Self::new(step, &[])
    }

    fn is_declared(&self, declared: &DeclaredNames) -> bool {
        let name = self.step.name();
        name.is_some_and(|name| declared.contains(&name.as_ptr().addr()))
    }
}

impl<'a> Step<'a> {
    /// The encoded text of this step, which may name a field or a variant.
    fn name(self) -> Option<&'a [u8]> {
        let (Self::Scalar(name) | Self::Key(name)) = self else {
            return None;
        };
        as_text(name).map(|_| name)
    }

    /// An error beyond this step, as seen from the value before it.
    fn locate(self, error: Undecodable) -> Undecodable {
        match self {
            Self::Scalar(scalar) => match as_text(scalar) {
                Some(text) => {
                    Undecodable::custom(format_args!("the type has no place for `{text:.64}`"))
                }
                None => Undecodable::custom("the type drops, moves or changes a stored value"),
            },
            Self::Signed(_) => Undecodable::custom(
                "the type of a signed statement has changed, so its signature no longer holds",
            ),
            Self::List | Self::Map => Undecodable::custom("the stored value has another type"),
            Self::Position(position) => error.at_position(position),
            Self::Key(key) => error.under_key(key),
            Self::SetElement | Self::CompoundKey | Self::ValueOfCompoundKey => error,
        }
    }
}
