//! Finds the records in a line, among what a logger adds and what a crash leaves.

use crate::json::{Json, Malformed};
use crate::spelling::spells;

/// Tells the records of one format from other text.
pub(crate) struct Format {
    /// True for an object that is a record even with other text around it.
    pub(crate) is_record: fn(&Json<'_>) -> bool,
    /// The names of all fields.
    pub(crate) fields: &'static [&'static str],
    /// The names of the kinds of records.
    pub(crate) types: &'static [&'static str],
}

#[derive(Debug)]
pub(crate) enum Piece<'a> {
    Record(Json<'a>),
    /// The beginning of a record, which the end of the line or other output cuts off.
    Fragment(&'a [u8]),
    /// A record that is no JSON from this offset on.
    Malformed(usize),
    /// An object that names a kind of record, and yet is none. It may have one inside.
    Wrapped,
    /// A whole line that is not UTF-8 text.
    Binary,
    /// A whole line that has nothing of a record.
    Text,
}

/// The text since the last record.
#[derive(Default)]
struct Rest {
    /// The offset up to which it has been searched for fields.
    searched: usize,
    names_field: bool,
    /// The beginning and the mistake of the object that is most likely a record.
    broken: Option<(usize, usize)>,
    /// True if that object names a field before its mistake.
    is_certain: bool,
}

impl Format {
    /// The pieces of a line in their order. There is at least one.
    pub(crate) fn pieces<'a>(&self, line: &'a [u8]) -> Vec<Piece<'a>> {
        let mut pieces = Vec::new();
        let mut rest = Rest::default();
        let mut at = 0;
        while let Some(offset) = line[at..].iter().position(|byte| *byte == b'{') {
            let start = at + offset;
            match Json::parse(line, start) {
                Ok((json, end)) if end - start == line.len() => return vec![Piece::Record(json)],
                Ok((json, end)) => {
                    rest.names_field |= self.names_field(&line[rest.searched..start]);
                    // Within a broken record, a command may look like a record.
                    let next = line[end..].trim_ascii_start().first();
                    let is_nested = rest.broken.is_some_and(|(_, mistake)| end < mistake)
                        && matches!(next, Some(b',' | b'}' | b']'));
                    if !is_nested && (self.is_record)(&json) {
                        let before = std::mem::take(&mut rest).damage(&line[..start]);
                        pieces.extend(before.map(|(from, _)| Piece::Fragment(&line[from..start])));
                        pieces.push(Piece::Record(json));
                    } else if rest.broken.is_none() && self.names_type(&line[start..end]) {
                        pieces.push(Piece::Wrapped);
                    }
                    (at, rest.searched) = (end, end);
                }
                Err(Malformed { mistake, last }) => {
                    let inside = line[start + 1..].trim_ascii_start();
                    if !rest.is_certain && (inside.starts_with(b"\"") || line.len() == 1) {
                        rest.is_certain = self.names_field(&line[start..mistake]);
                        rest.broken = Some((start, mistake));
                    }
                    at = last.max(start + 1);
                }
            }
        }
        rest.names_field |= self.names_field(&line[rest.searched..]);
        let is_text = || str::from_utf8(line).is_ok_and(|text| !text.contains('\0'));
        // A restarted process may go on with plain text in the same line.
        let is_cut_off = |at: usize| at > 0 && !line[at - 1..].contains(&b'}') && is_text();
        match rest.damage(line) {
            Some((from, mistake)) if mistake == line.len() || is_cut_off(mistake) => {
                pieces.push(Piece::Fragment(&line[from..]));
            }
            _ if pieces.is_empty() && !is_text() => pieces.push(Piece::Binary),
            Some((_, mistake)) => pieces.push(Piece::Malformed(mistake)),
            None if !pieces.is_empty() => {}
            None if line.starts_with(b"{") && line.ends_with(b"}") => {
                pieces.push(Piece::Malformed(1));
            }
            None => pieces.push(Piece::Text),
        }
        pieces
    }

    fn names_type(&self, text: &[u8]) -> bool {
        let mut words = text.split(|byte| b"\"\\".contains(byte));
        words.any(|word| self.types.iter().any(|name| spells(word, name)))
    }

    /// True if the text has a field in any kind of quotes, or both `node:` and `type:` without.
    fn names_field(&self, text: &[u8]) -> bool {
        let mut bare = [false; 2];
        let mut labels = text.split(|byte| *byte == b':');
        labels.next_back();
        labels.any(|label| {
            let is_in_name = |byte: &u8| byte.is_ascii_alphanumeric() || b"_-".contains(byte);
            let label = label.trim_ascii_end();
            let quoted = label.strip_suffix(b"\"").or(label.strip_suffix(b"'"));
            let label = quoted.map_or(label, |label| label.strip_suffix(b"\\").unwrap_or(label));
            let name = label.rsplit(|byte| !is_in_name(byte)).next();
            let is = |field: &&str| name.is_some_and(|name| spells(name, field));
            bare = [bare[0] || is(&"node"), bare[1] || is(&"type")];
            bare == [true; 2] || quoted.is_some() && self.fields.iter().any(is)
        })
    }
}

impl Rest {
    /// The beginning and the mistake of a broken record, if `text` ends with one.
    fn damage(&self, text: &[u8]) -> Option<(usize, usize)> {
        let is_open = |(start, _): &(usize, usize)| !text[*start..].contains(&b'}');
        let broken = self.broken.filter(|one| self.names_field || is_open(one));
        broken.or(self.names_field.then_some((0, 0)))
    }
}
