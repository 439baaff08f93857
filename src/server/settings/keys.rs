//! The Ed25519 keys of members, and the passwords of clients and operators.
//!
//! A member's secret key is in a file that other users cannot read. The public keys of all members
//! are in the settings. The transport uses the keys to authenticate members, whatever the protocol.

use std::fmt;
use std::path::Path;

use quorate_runtime::net::write_secret;
pub use quorate_runtime::net::{KeyError, PublicKey, SecretKey};
use sha2::{Digest as _, Sha256};
use zeroize::Zeroizing;

/// Reads a file that holds a secret.
///
/// # Errors
///
/// If the file cannot be read, or, on Unix, is not [private](super::privacy).
pub(crate) fn read_secret(path: &Path) -> Result<Zeroizing<String>, KeyError> {
    let unreadable = |error| KeyError::Unreadable(path.into(), error);
    #[cfg(unix)]
    {
        use std::os::unix::fs::MetadataExt as _;
        let accounts = super::privacy::Accounts::of_this_machine();
        if !accounts.is_private(path).map_err(unreadable)? {
            let mode = std::fs::metadata(path).map_err(unreadable)?.mode();
            return Err(KeyError::Exposed(path.into(), mode & 0o777));
        }
    }
    let text = std::fs::read_to_string(path);
    text.map(Zeroizing::new).map_err(unreadable)
}

/// Reads a member's secret key from a file that other users cannot read.
pub(crate) fn read_key(path: &Path) -> Result<SecretKey, KeyError> {
    SecretKey::decode(&read_secret(path)?).ok_or_else(|| KeyError::Malformed(path.into()))
}

/// A password with which TCP clients authenticate. It is never printed.
#[derive(Clone, PartialEq, Eq)]
pub struct Password(Zeroizing<String>);

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a password")
    }
}

impl Password {
    /// Writes a password of 128 random bits to a new file that only its owner can read.
    ///
    /// # Errors
    ///
    /// If the file exists, or cannot be written.
    pub(crate) fn create(path: &Path) -> Result<(), KeyError> {
        let half = || crate::random().map_err(KeyError::Random);
        let text = Zeroizing::new(format!("{:016x}{:016x}\n", half()?, half()?));
        write_secret(path, &text)
    }

    /// Reads the password from the first line of a file that other users cannot read.
    ///
    /// # Errors
    ///
    /// If the file cannot be read, is accessible to other users, or begins with an empty line.
    pub fn read(path: &Path) -> Result<Self, KeyError> {
        Ok(Self::read_all(path)?.swap_remove(0))
    }

    /// Like [`Password::read`], but returns a password for each line that is not blank. There is at
    /// least one.
    pub(super) fn read_all(path: &Path) -> Result<Vec<Self>, KeyError> {
        let text = read_secret(path)?;
        let is_blank = |line: &str| line.trim().is_empty();
        if text.lines().next().is_none_or(is_blank) {
            return Err(KeyError::Empty(path.into()));
        }
        let lines = text.lines().filter(|line| !is_blank(line));
        Ok(lines.map(|it| Self(Zeroizing::new(it.into()))).collect())
    }

    /// True if `given` is the password. Digests are compared, so that the time of the comparison
    /// does not reveal how much of `given` is right.
    pub(crate) fn is(&self, given: &str) -> bool {
        Sha256::digest(given.as_bytes()) == Sha256::digest(self.0.as_bytes())
    }

    /// The password as text.
    pub(crate) fn text(&self) -> &str {
        &self.0
    }
}
