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

/// The one of `names` that `written` stands for.
pub(crate) fn recognise(written: &str, names: &[&'static str]) -> Option<&'static str> {
    let mut names = names.iter().copied();
    let exact = names.clone().find(|name| *name == written);
    exact.or_else(|| names.find(|name| spells(written.as_bytes(), name)))
}

/// The value of an object's field.
pub(crate) fn field<'j, 'a>(json: &'j Json<'a>, name: &str) -> Option<&'j Json<'a>> {
    let Json::Object(fields) = json else {
        return None;
    };
    let mut fields = fields.iter();
    fields.find_map(|(key, value)| spells(key.as_bytes(), name).then_some(value))
}

/// Gives the fields of an object their proper `names`, and passes each to `convert`, which returns
/// false to drop it. A field that is repeated with the same value is dropped too. With another
/// value it stays, and serde refuses it.
pub(crate) fn respell<'a>(
    json: &mut Json<'a>,
    names: &[&'static str],
    convert: impl Fn(Option<&str>, &mut Json<'a>) -> bool,
) {
    let Json::Object(fields) = json else {
        return;
    };
    let mut kept = 0;
    for at in 0..fields.len() {
        let (earlier, rest) = fields.split_at_mut(at);
        let this = &mut rest[0];
        let name = recognise(&this.0, names);
        if let Some(name) = name {
            this.0 = Cow::Borrowed(name);
        }
        // No valid object has more fields, and the limit keeps the time linear.
        if convert(name, &mut this.1) && !earlier[..kept.min(names.len())].contains(this) {
            fields.swap(kept, at);
            kept += 1;
        }
    }
    fields.truncate(kept);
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
