//! Splits encoded bytes into numbers, strings, and the headers of lists and maps.

use rmp::Marker;

use super::writer::{COLLECTION, WIDE_NEGATIVE, WIDE_POSITIVE};

/// A value without parts, or the header of one with parts.
#[derive(Clone, Copy)]
pub(super) enum Token<'a> {
    Nil,
    Bool(bool),
    Unsigned(u64),
    Signed(i64),
    WideUnsigned([u8; 16]),
    WideSigned([u8; 16]),
    /// The bits of a float.
    Single(u32),
    Double(u64),
    /// Text that is not yet known to be UTF-8.
    Text(&'a [u8]),
    Bytes(&'a [u8]),
    /// This count of values follows.
    List(u32),
    /// This count of keys follows, each with its value.
    Map(u32),
}

/// The encoding of `None`.
pub(super) const NIL: &[u8] = &[0xc0];

/// Removes the first token from `rest`. Returns `None` if there is no valid one.
#[inline]
pub(super) fn take_token<'a>(rest: &mut &'a [u8]) -> Option<Token<'a>> {
    // Most tokens are names and small numbers. Only this part is inlined.
    let [marker] = take(rest)?;
    match marker {
        0x00..=0x7f => Some(Token::Unsigned(marker.into())),
        0x80..=0x8f => Some(Token::Map((marker & 0x0f).into())),
        0xa0..=0xbf => rest
            .split_off(..usize::from(marker & 0x1f))
            .map(Token::Text),
        _ => take_after(marker, rest),
    }
}

/// Removes the rest of the token that begins with `marker`.
fn take_after<'a>(mut marker: u8, rest: &mut &'a [u8]) -> Option<Token<'a>> {
    if marker == COLLECTION {
        [marker] = take(rest)?;
    }
    Some(match Marker::from_u8(marker) {
        Marker::Null => Token::Nil,
        Marker::False => Token::Bool(false),
        Marker::True => Token::Bool(true),
        Marker::FixPos(number) => Token::Unsigned(number.into()),
        Marker::U8 => Token::Unsigned(take_length::<1>(rest)?.into()),
        Marker::U16 => Token::Unsigned(take_length::<2>(rest)?.into()),
        Marker::U32 => Token::Unsigned(take_length::<4>(rest)?.into()),
        Marker::U64 => Token::Unsigned(u64::from_be_bytes(take(rest)?)),
        Marker::FixNeg(number) => Token::Signed(number.into()),
        Marker::I8 => Token::Signed(i8::from_be_bytes(take(rest)?).into()),
        Marker::I16 => Token::Signed(i16::from_be_bytes(take(rest)?).into()),
        Marker::I32 => Token::Signed(i32::from_be_bytes(take(rest)?).into()),
        Marker::I64 => Token::Signed(i64::from_be_bytes(take(rest)?)),
        Marker::FixExt16 => match i8::from_be_bytes(take(rest)?) {
            WIDE_POSITIVE => Token::WideUnsigned(take(rest)?),
            WIDE_NEGATIVE => Token::WideSigned(take(rest)?),
            _ => return None,
        },
        Marker::F32 => Token::Single(u32::from_be_bytes(take(rest)?)),
        Marker::F64 => Token::Double(u64::from_be_bytes(take(rest)?)),
        Marker::FixStr(length) => Token::Text(rest.split_off(..usize::from(length))?),
        Marker::Str8 => Token::Text(take_string::<1>(rest)?),
        Marker::Str16 => Token::Text(take_string::<2>(rest)?),
        Marker::Str32 => Token::Text(take_string::<4>(rest)?),
        Marker::Bin8 => Token::Bytes(take_string::<1>(rest)?),
        Marker::Bin16 => Token::Bytes(take_string::<2>(rest)?),
        Marker::Bin32 => Token::Bytes(take_string::<4>(rest)?),
        Marker::FixArray(count) => Token::List(count.into()),
        Marker::Array16 => Token::List(take_length::<2>(rest)?),
        Marker::Array32 => Token::List(take_length::<4>(rest)?),
        Marker::FixMap(count) => Token::Map(count.into()),
        Marker::Map16 => Token::Map(take_length::<2>(rest)?),
        Marker::Map32 => Token::Map(take_length::<4>(rest)?),
        Marker::FixExt1
        | Marker::FixExt2
        | Marker::FixExt4
        | Marker::FixExt8
        | Marker::Ext8
        | Marker::Ext16
        | Marker::Ext32
        | Marker::Reserved => return None,
    })
}

/// Removes the first value from `rest`, with all its parts, and returns its bytes.
pub(super) fn take_value<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let all = *rest;
    let mut pending: u64 = 1;
    while pending > 0 {
        let token = take_token(rest)?;
        pending -= 1;
        if let Token::List(count) = token {
            pending = pending.checked_add(count.into())?;
        } else if let Token::Map(count) = token {
            pending = pending.checked_add(2 * u64::from(count))?;
        }
    }
    Some(&all[..all.len() - rest.len()])
}

/// The text with which `bytes` begin, if they do.
pub(super) fn as_text(mut bytes: &[u8]) -> Option<&str> {
    let Token::Text(text) = take_token(&mut bytes)? else {
        return None;
    };
    str::from_utf8(text).ok()
}

#[inline]
fn take<const N: usize>(rest: &mut &[u8]) -> Option<[u8; N]> {
    let (first, after) = rest.split_first_chunk()?;
    *rest = after;
    Some(*first)
}

/// Removes a big-endian number of `N` bytes.
fn take_length<const N: usize>(rest: &mut &[u8]) -> Option<u32> {
    let mut padded = [0; 4];
    padded[4 - N..].copy_from_slice(&take::<N>(rest)?);
    Some(u32::from_be_bytes(padded))
}

/// Removes a length of `N` bytes, and a string of that length.
fn take_string<'a, const N: usize>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = usize::try_from(take_length::<N>(rest)?).ok()?;
    rest.split_off(..length)
}
