//! The Ed25519 keys of members, and the passwords of clients and operators.
//!
//! A member's secret key is in a file that other users cannot read. The public keys of all members
//! are in the settings. The transport uses the keys to authenticate members, whatever the protocol.

use std::fmt;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use quorate_runtime::files;
pub use quorate_runtime::net::{PublicKey, SecretKey};
use sha2::{Digest as _, Sha256};
use zeroize::Zeroizing;

/// The reason why a key or a password cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum KeyError {
    /// The file cannot be read.
    #[error(
        "cannot read the key or password {path}: {1} (`quorate keygen` makes keys)",
        path = .0.display()
    )]
    Unreadable(PathBuf, io::Error),
    /// The file cannot be written. Nothing was changed.
    #[error("cannot write the key {path}: {1}", path = .0.display())]
    Unwritable(PathBuf, io::Error),
    /// The file exists already, and was left unchanged.
    #[error(
        "{path} exists, and a key that is in use must not be replaced: name another file",
        path = .0.display()
    )]
    Exists(PathBuf),
    /// The file's permissions, given here, let other users access it.
    #[error(
        "others can read or write {path} (its permissions are {1:o}): chmod 600 it, or in \
         Kubernetes set `defaultMode: 0440` and an `fsGroup`; if someone may have read it, make \
         another",
        path = .0.display()
    )]
    Exposed(PathBuf, u32),
    /// The file does not have the format that [`write_key`] produces.
    #[error("{path} is no key: give a file that `quorate keygen` wrote", path = .0.display())]
    Malformed(PathBuf),
    /// A password file has no password on its first line.
    #[error("{path} has no password: write it on the first line", path = .0.display())]
    Empty(PathBuf),
    /// The operating system could not provide random numbers.
    #[error("no random numbers: {0}")]
    Random(io::Error),
    /// The text is not a public key.
    #[error("`{0}` is no public key: give the 64 hexadecimal digits that `quorate keygen` printed")]
    NotPublic(String),
}

/// Writes and flushes a new file that only its owner can read.
///
/// # Errors
///
/// If the file exists, or cannot be written.
fn write_secret(path: &Path, text: &str) -> Result<(), KeyError> {
    let file = files::private().create_new(true).open(path);
    let written = file.and_then(|mut file| {
        file.write_all(text.as_bytes())?;
        file.sync_all()
    });
    written.map_err(|error| {
        if error.kind() == io::ErrorKind::AlreadyExists {
            KeyError::Exists(path.into())
        } else {
            KeyError::Unwritable(path.into(), error)
        }
    })
}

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
///
/// # Errors
///
/// If the file cannot be read, does not contain a key, or is accessible to other users.
pub fn read_key(path: &Path) -> Result<SecretKey, KeyError> {
    let text = read_secret(path)?;
    let malformed = || KeyError::Malformed(path.into());
    let quoted = text.trim().strip_prefix("secret = \"");
    let digits = quoted.and_then(|it| it.strip_suffix('"'));
    let mut seed = Zeroizing::new([0; 32]);
    hex::decode_to_slice(digits.ok_or_else(malformed)?, seed.as_mut_slice())
        .map_err(|_| malformed())?;
    Ok(SecretKey::from_seed(&seed))
}

/// Writes a secret key to a new file that only its owner can read, and flushes the file.
///
/// # Errors
///
/// If the file exists, or cannot be written. An existing file is left unchanged.
pub fn write_key(path: &Path, secret: &SecretKey) -> Result<(), KeyError> {
    let digits = Zeroizing::new(hex::encode(secret.seed()));
    let text = Zeroizing::new(format!("secret = \"{}\"\n", *digits));
    write_secret(path, &text)
}

/// Generates a secret key.
pub(crate) fn generate_key() -> Result<SecretKey, KeyError> {
    SecretKey::generate().map_err(KeyError::Random)
}

/// Generates a key, writes it to a new file, and returns its public half.
pub(crate) fn create_key(path: &Path) -> Result<PublicKey, KeyError> {
    let secret = generate_key()?;
    write_key(path, &secret)?;
    Ok(secret.public())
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
