//! The error of decoding, which says where in the value it has stopped.

use alloc::boxed::Box;
use alloc::format;
use alloc::string::{String, ToString};
use core::fmt::{self, Display};

use serde::de::Error as _;

use super::token::{Token, as_text, take_token};

/// The error for bytes that do not fit a type, mostly because the type was edited after they were
/// written. Its text may quote a stored key or value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Undecodable(Box<Misfit>);

/// Boxed, so that the result of reading a number fits in registers.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Misfit {
    /// The fields, variants and keys that lead to the part that does not fit, joined by dots.
    path: String,
    reason: String,
}

impl Undecodable {
    pub(super) fn lost() -> Self {
        Self::custom("the type has no place for a stored value")
    }

    /// This error in an element, as seen from the list around it.
    pub(super) fn at_position(self, position: usize) -> Self {
        self.under(&format!("#{position}"))
    }

    /// This error in a field, a variant or an entry, whose key is at the start of `key`.
    pub(super) fn under_key(self, mut key: &[u8]) -> Self {
        if let Some(name) = as_text(key) {
            self.under(name)
        } else if let Some(Token::Unsigned(number)) = take_token(&mut key) {
            self.under(&number.to_string())
        } else {
            self.under("?")
        }
    }

    fn under(mut self, name: &str) -> Self {
        let path = &mut self.0.path;
        let dot = if path.is_empty() { "" } else { "." };
        *path = format!("{name:.64}{dot}{path}");
        self
    }
}

impl Display for Undecodable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Misfit { path, reason } = &*self.0;
        f.write_str(reason)?;
        if !path.is_empty() {
            write!(f, " (reading stopped at `{path}`)")?;
        }
        Ok(())
    }
}

impl core::error::Error for Undecodable {}

impl serde::de::Error for Undecodable {
    #[cold]
    fn custom<T: Display>(reason: T) -> Self {
        Self(Box::new(Misfit {
            path: String::new(),
            reason: reason.to_string(),
        }))
    }
}
