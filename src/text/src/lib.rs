//! Reads the text files that people save, and writes the [`output`] of commands.
//!
//! Some editors and shells put a byte order mark first, or write UTF-16. Neither shows on the
//! screen, so neither may change what a file means.

pub mod output;

use std::path::Path;
use std::{fs, io};

/// Reads a file of UTF-8, or of UTF-16 with a byte order mark. The text has no mark. Its line ends
/// are those of the file, so split it with [`str::lines`].
///
/// # Errors
///
/// If the file cannot be read, or has malformed bytes.
pub fn read(path: impl AsRef<Path>) -> io::Result<String> {
    match encoding_rs::UTF_8.decode(&fs::read(path)?) {
        (text, _, false) => Ok(text.into_owned()),
        (_, _, true) => Err(io::Error::new(
            io::ErrorKind::InvalidData,
            "the file is not UTF-8 text; save it as UTF-8",
        )),
    }
}

/// The text of a file from [`include_str!`], as [`read`] would return it. That macro refuses all
/// but UTF-8, and keeps a byte order mark.
pub fn included(text: &str) -> &str {
    text.strip_prefix('\u{feff}').unwrap_or(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "sésame 🦀\r\n";

    fn read_saved(bytes: impl IntoIterator<Item = u8>) -> io::Result<String> {
        let file = tempfile::NamedTempFile::new()?;
        fs::write(&file, Vec::from_iter(bytes))?;
        read(&file)
    }

    #[test]
    fn a_mark_chooses_the_encoding_and_is_no_part_of_the_text() {
        for text in [TEXT, ""] {
            let marked = format!("\u{feff}{text}");
            let utf_16 = |order: fn(u16) -> [u8; 2]| marked.encode_utf16().flat_map(order);
            assert_eq!(read_saved(text.bytes()).unwrap(), text);
            assert_eq!(read_saved(marked.bytes()).unwrap(), text);
            assert_eq!(read_saved(utf_16(u16::to_le_bytes)).unwrap(), text);
            assert_eq!(read_saved(utf_16(u16::to_be_bytes)).unwrap(), text);
            assert_eq!([included(text), included(&marked)], [text; 2]);
        }
    }

    #[test]
    fn malformed_bytes_are_refused_and_never_replaced() {
        let (latin_1, half_a_unit) = (b"s\xe9same".to_vec(), b"\xff\xfes\0e".to_vec());
        for bytes in [latin_1, half_a_unit] {
            let error = read_saved(bytes).unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::InvalidData);
            assert!(error.to_string().contains("not UTF-8 text"), "{error}");
        }
    }

    #[test]
    fn a_missing_file_keeps_its_kind_of_error() {
        let folder = tempfile::tempdir().unwrap();
        let error = read(folder.path().join("missing")).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::NotFound);
    }
}
