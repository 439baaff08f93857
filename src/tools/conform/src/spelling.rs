//! Takes a name in another letter case, or with `_` or `-` between its words, for that name.

use std::borrow::Cow;

use crate::json::Json;

/// True if `written` is some spelling of `name`.
pub(crate) fn spells(written: &[u8], name: &str) -> bool {
    let letters = written.iter().filter(|byte| !matches!(byte, b'_' | b'-'));
    let lower = letters.map(u8::to_ascii_lowercase);
    // With a leading `_`, it is a field of the logger, such as `_type`.
    written.first() != Some(&b'_') && lower.eq(name.bytes().map(|byte| byte.to_ascii_lowercase()))
}

/// The place in `names` of the one that `written` stands for.
pub(crate) fn recognise(written: &str, names: &[&str]) -> Option<usize> {
    // This runs for each field of each line, and most are spelt as documented.
    let mut at = 0;
    while at < names.len() {
        if names[at].len() == written.len() && *names[at] == *written {
            return Some(at);
        }
        at += 1;
    }
    names
        .iter()
        .position(|name| spells(written.as_bytes(), name))
}

/// The value of an object's field.
pub(crate) fn field<'j, 'a>(json: &'j Json<'a>, name: &str) -> Option<&'j Json<'a>> {
    let Json::Object(fields) = json else {
        return None;
    };
    let mut fields = fields.iter();
    fields.find_map(|(key, value)| spells(key.as_bytes(), name).then_some(value))
}

/// Gives the fields of an object their proper `names`, of which there are at most 64, and passes
/// each to `convert`. A field that is repeated with the same value is dropped. With another value
/// it stays, and serde refuses it. An unknown field is passed with an empty name.
pub(crate) fn respell<'a>(
    json: &mut Json<'a>,
    names: &[&'static str],
    convert: impl Fn(&str, &mut Json<'a>),
) {
    let Json::Object(fields) = json else {
        return;
    };
    let (mut seen, mut has_repeats) = (0_u64, false);
    for (key, value) in &mut *fields {
        let Some(at) = recognise(key, names) else {
            convert("", value);
            continue;
        };
        *key = Cow::Borrowed(names[at]);
        convert(names[at], value);
        has_repeats |= seen & (1 << at) != 0;
        seen |= 1 << at;
    }
    if has_repeats {
        fields.sort_by(|one, other| one.0.cmp(&other.0));
        fields.dedup();
    }
}

/// The words of an error, with the remedy for a field that [`respell`] has left twice.
pub(crate) fn explained(error: serde::de::value::Error) -> String {
    let words = error.to_string();
    if words.starts_with("duplicate field") {
        words + ", with different values. Give it once, in any one spelling"
    } else {
        words
    }
}
