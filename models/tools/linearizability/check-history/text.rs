//! The text formats: EDN, JSON, and the lines of Jepsen's log.

use std::io::Read;

use crate::edn::Parser;
use crate::error::{Error, LineError};
use crate::events::Events;
use crate::fields::Fields;
use crate::history::History;
use crate::json;
use crate::value::{Interner, Value};
use crate::window::Window;

/// Parses a history in any of the text formats.
///
/// # Errors
///
/// The first malformed line, and what was expected there.
pub fn parse(mut bytes: &[u8]) -> Result<History, Error> {
    read(&mut bytes)
}

/// Parses the value of an option, in JSON or EDN. A bare word is a string.
///
/// # Errors
///
/// The text begins like a string, a keyword or a collection, but is not exactly one such value.
pub fn parse_value(text: &str) -> Result<Value, Error> {
    let interner = &mut Interner::default();
    if let Ok(value) = json::value(text, interner) {
        return Ok(value);
    }
    if text != "nil" && !text.starts_with(['"', ':', '[', '(', '{', '#']) {
        return Ok(text.parse().map_or(text.into(), Value::Integer));
    }
    let mut parser = Parser::new(text, interner);
    match parser.value(0) {
        Ok(value) if parser.rest().trim().is_empty() => Ok(value),
        Ok(_) => Err(Error::TrailingText),
        Err(why) => Err(Error::Value(why)),
    }
}

/// Like [`parse`], but reads from a stream, and keeps only a small part of the text in memory.
pub(crate) fn read(input: &mut dyn Read) -> Result<History, Error> {
    let mut reader = Reader {
        window: Window::new(input),
        interner: Interner::default(),
        events: Events::default(),
    };
    reader.read().map_err(|reason| Error::Line {
        line: reader.window.line,
        reason,
    })?;
    reader.events.finish()
}

#[derive(Clone, Copy)]
enum Format {
    Edn,
    Json,
    Log,
}

struct Reader<'a> {
    window: Window<'a>,
    interner: Interner,
    events: Events,
}

impl Reader<'_> {
    fn read(&mut self) -> Result<(), LineError> {
        if self.window.peek()? == Some('\u{feff}') {
            self.window.consume('\u{feff}'.len_utf8());
        }
        let closer = match self.window.peek()? {
            Some('[') => Some(']'),
            Some('(') => Some(')'),
            _ => None,
        };
        self.window.consume(usize::from(closer.is_some()));
        let format = self.format(closer.is_some())?;
        loop {
            let (fields, length) = match (self.window.peek()?, closer, format) {
                (next, _, _) if next == closer => break,
                (None, Some(closer), _) => {
                    return Err(LineError::UnclosedList(closer));
                }
                (_, _, Format::Edn) => self.edn_map()?,
                (_, _, Format::Json) => self.json_object()?,
                (_, _, Format::Log) => self.log_line()?,
            };
            self.events.add(fields, self.window.line)?;
            self.window.consume(length);
        }
        self.window.consume(usize::from(closer.is_some()));
        self.window
            .peek()?
            .map_or(Ok(()), |next| Err(LineError::TrailingText(next)))
    }

    /// Detects the format from the start of the first operation.
    fn format(&mut self, is_in_list: bool) -> Result<Format, LineError> {
        match self.window.peek()? {
            Some('{') => loop {
                match self.window.rest()[1..].trim_start().chars().next() {
                    Some('"') => return Ok(Format::Json),
                    None if self.window.widen()? => {}
                    Some(_) | None => return Ok(Format::Edn),
                }
            },
            next if next == Some('#') || is_in_list => Ok(Format::Edn),
            _ => Ok(Format::Log),
        }
    }

    /// The next map, and its length in bytes.
    fn edn_map(&mut self) -> Result<(Fields, usize), LineError> {
        loop {
            let text = self.window.rest();
            let mut parser = Parser::new(text, &mut self.interner);
            let fields = parser.fields();
            let unread = parser.rest().len();
            let why = match fields {
                Ok(Some(fields)) => return Ok((fields, text.len() - unread)),
                Ok(None) => Parser::new(text, &mut self.interner).value(0),
                Err(why) => Err(why),
            };
            if unread > 0 || !self.window.widen()? {
                return Err(match why {
                    Ok(other) => other.is_not("a map in EDN").into(),
                    Err(why) => LineError::Edn(why),
                });
            }
        }
    }

    /// The next object, and its length in bytes.
    fn json_object(&mut self) -> Result<(Fields, usize), LineError> {
        loop {
            // The window may end inside a number, and a fragment such as `1e` can be a syntax
            // error. Without the fragment, the parser reports the end of input, and the window is
            // widened.
            let is_in_number = |last: char| last.is_ascii_digit() || "+-.eE".contains(last);
            let text = self.window.rest().trim_end_matches(is_in_number);
            let error = match json::fields(text, &mut self.interner) {
                Ok(object) => return Ok(object),
                Err(error) => error,
            };
            if !error.is_eof() || !self.window.widen()? {
                return Err(LineError::Json(error));
            }
        }
    }

    /// Reads `INFO jepsen.util - 3 :ok :cas [1 2]`, with or without the part up to the dash.
    fn log_line(&mut self) -> Result<(Fields, usize), LineError> {
        let length = self.window.line_length()?;
        let line = &self.window.rest()[..length];
        let malformed = || {
            Value::from(line).is_not("a map in EDN or JSON, or a line like `0 :invoke :write 1`")
        };
        // A line of history.txt has no logger prefix, but its error text may mention jepsen.util.
        // Such a mention comes after a tab and a keyword, and must not be taken for the prefix.
        let logged = line
            .split_once("jepsen.util")
            .filter(|(prefix, _)| !prefix.contains("\t:"))
            .map(|(_, rest)| rest.trim_start_matches([' ', '-']));
        let mut parser = Parser::new(logged.unwrap_or(line), &mut self.interner);
        let mut fields = Fields::default();
        for name in ["process", "type", "f", "value"] {
            let value = parser.value(0).map_err(|reason| LineError::LogLine {
                line: malformed(),
                reason,
            })?;
            fields.insert(Fields::index(name).expect("the name is known"), value);
        }
        if !matches!(&fields.kind, Value::Other(word) if word.starts_with(':')) {
            return Err(malformed().into());
        }
        if (fields.kind.name(), fields.function.name()) == ("fail", "cas")
            && logged.is_some()
            && parser.rest().trim().is_empty()
            && matches!(fields.value.tuple(""), Ok([_, Value::Integer(_)]))
        {
            self.events
                .note("a failed cas without an error was taken as a mismatch, as Porcupine does");
            fields.kind = "ok".into();
            fields.value = Value::Bool(false);
        }
        Ok((fields, length))
    }
}
