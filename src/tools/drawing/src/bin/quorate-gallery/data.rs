//! Helpers that read and write files, and that take JSON values apart.

use std::path::Path;

use serde_json::Value;

use crate::error::{RenderError, Result};

/// Reads a file of JSON or TOML.
pub(crate) fn read(file: &Path) -> Result<Value> {
    let text = quorate_text::read(file).map_err(|error| RenderError::read(file, error))?;
    if file.extension().is_some_and(|kind| kind == "toml") {
        return toml::from_str(&text).map_err(|error| RenderError::parse(file, error));
    }
    serde_json::from_str(&text).map_err(|error| RenderError::parse(file, error))
}

/// Writes a file, after creating its folder if necessary.
pub(crate) fn write(file: &Path, text: &str) -> Result<()> {
    let folder = file.parent().map_or(Ok(()), std::fs::create_dir_all);
    let written = folder.and_then(|()| std::fs::write(file, text));
    written.map_err(|error| RenderError::Write {
        path: file.to_owned(),
        error,
    })
}

pub(crate) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

pub(crate) fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

pub(crate) fn is_in_name(letter: char) -> bool {
    letter.is_alphanumeric() || letter == '_'
}
