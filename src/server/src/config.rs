//! A node's config file, which `init` writes.
//!
//! A node has three things of its own: this file, its secret key, and the directory of its journal.
//! Relative paths begin at the directory of the config file, so the three can move together.

use std::fmt::Display;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_machine::NodeId;
pub use quorate_roster::Peer;
use quorate_udp::{Keys, Options, PublicKey};
use serde::{Deserialize, Serialize};

pub(crate) const CONNECTIONS_MAX: u32 = 1024;
pub(crate) const CLIENT_TIMEOUT_MS: u32 = 10_000;
/// Some of Redis's clients send a command again after 3 s, which would execute it twice.
pub(crate) const CALL_TIMEOUT_MS: u32 = 2000;
/// The default of [`Config::stored_bytes_max`]: 2 GiB, as in etcd.
pub(crate) const STORED_BYTES_MAX: u64 = 2 << 30;
const HEADER: &str = "\
# To change a limit, set it here, above the first table: connections_max, client_timeout_ms,
# call_timeout_ms or stored_bytes_max.
";

/// The content of a config file. A limit that has its default is not written, so that a later
/// release can change that.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Config {
    /// The name of the protocol.
    pub protocol: String,
    /// A random number that tells this cluster from others.
    pub cluster: u64,
    /// The number of nodes with which the cluster began. It never changes.
    pub founders: usize,
    /// The id of this node.
    pub node: u64,
    /// The directory of the journal.
    pub data: PathBuf,
    /// The file with this node's secret key.
    pub key_file: PathBuf,
    /// The file with the password of the client ports, which is the same at all nodes. It is
    /// required unless the client port listens on loopback.
    pub password_file: Option<PathBuf>,
    /// The UDP address to bind, if it is not this node's [`Peer::address`].
    pub listen: Option<String>,
    /// The TCP address to bind for clients, if it is not this node's [`Peer::clients`].
    pub listen_clients: Option<String>,
    /// The TCP address that serves `/metrics` to Prometheus, without a password.
    pub metrics: Option<String>,
    /// The limit on open client connections.
    #[serde(default = "default::<CONNECTIONS_MAX>")]
    #[serde(skip_serializing_if = "is::<CONNECTIONS_MAX>")]
    pub connections_max: u32,
    /// The time within which a client must authenticate, finish a request that it has begun, or
    /// take a reply. An idle connection has no limit.
    #[serde(default = "default::<CLIENT_TIMEOUT_MS>")]
    #[serde(skip_serializing_if = "is::<CLIENT_TIMEOUT_MS>")]
    pub client_timeout_ms: u32,
    /// The time after which an unanswered client request ends with an unknown outcome. Keep it a
    /// second below the time after which your clients send a command again.
    #[serde(default = "default::<CALL_TIMEOUT_MS>")]
    #[serde(skip_serializing_if = "is::<CALL_TIMEOUT_MS>")]
    pub call_timeout_ms: u32,
    /// The size of this node's data above which the cluster refuses writes. Reads and deletes go
    /// on. The node needs up to four times as much memory.
    #[serde(default = "stored_bytes_max")]
    #[serde(skip_serializing_if = "is_stored_bytes_max")]
    pub stored_bytes_max: u64,
    /// The protocol's own settings.
    #[serde(default)]
    pub settings: toml::Table,
    /// The nodes as this node sees them, itself included. It learns of later members by itself.
    pub peers: Vec<Peer>,
}

fn default<const VALUE: u32>() -> u32 {
    VALUE
}

#[expect(
    clippy::trivially_copy_pass_by_ref,
    reason = "serde passes a reference"
)]
fn is<const VALUE: u32>(value: &u32) -> bool {
    *value == VALUE
}

#[expect(
    clippy::trivially_copy_pass_by_ref,
    reason = "serde passes a reference"
)]
fn is_stored_bytes_max(value: &u64) -> bool {
    *value == STORED_BYTES_MAX
}

fn stored_bytes_max() -> u64 {
    STORED_BYTES_MAX
}

/// A node that is embedded in a program, and so has no client port.
pub(crate) fn embedded_peer(id: NodeId, address: &dyn Display, key: PublicKey) -> Peer {
    Peer {
        id: id.0,
        address: address.to_string(),
        clients: String::new(),
        key: key.to_string(),
    }
}

/// The reason why a config file, or something that it names, cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// This file cannot be read or written.
    #[error("{}: {}", .0.display(), .1)]
    File(PathBuf, io::Error),
    /// This file has the mistake that the text describes.
    #[error("{}: {}", .0.display(), .1)]
    Content(PathBuf, String),
    /// This address cannot be resolved.
    #[error("cannot resolve `{0}`, which should be HOST:PORT: {1}")]
    Address(String, io::Error),
    /// This node is listed among the peers twice, or with an invalid id or key.
    #[error("list n{0} once in [[peers]], with an id below 64 and a key of 64 hexadecimal digits")]
    Peer(u64),
}

impl From<ConfigError> for crate::failure::Failure {
    fn from(error: ConfigError) -> Self {
        Self::invalid(error)
    }
}

impl Config {
    /// Reads a config file, and makes its paths absolute.
    ///
    /// # Errors
    ///
    /// If the file cannot be read, or is no valid config.
    pub fn read(path: &Path) -> Result<Self, ConfigError> {
        let mistake = |text: &str| ConfigError::Content(path.into(), text.into());
        let text = read(path)?;
        let mut config: Self = toml::from_str(&text).map_err(|why| mistake(&why.to_string()))?;
        for id in config.peers.iter().map(|peer| peer.id).chain([config.node]) {
            if id >= 64 || config.peers.iter().filter(|peer| peer.id == id).count() != 1 {
                return Err(ConfigError::Peer(id));
            }
        }
        if config
            .connections_max
            .min(config.client_timeout_ms)
            .min(config.call_timeout_ms)
            == 0
        {
            return Err(mistake(
                "`connections_max` and the timeouts must be at least 1",
            ));
        }
        if config.stored_bytes_max == 0 {
            return Err(mistake(
                "`stored_bytes_max` must be at least 1: for no limit, give a large number",
            ));
        }
        let file = std::path::absolute(path).map_err(|why| ConfigError::File(path.into(), why))?;
        let directory = file.parent().unwrap_or(&file);
        let paths = [&mut config.data, &mut config.key_file].into_iter();
        for path in paths.chain(&mut config.password_file) {
            *path = directory.join(&path);
        }
        Ok(config)
    }

    /// Writes a config file, or replaces one, atomically.
    ///
    /// # Errors
    ///
    /// If the file cannot be written.
    pub fn write(&self, path: &Path) -> Result<(), ConfigError> {
        let text = toml::to_string(self)
            .map_err(|why| ConfigError::Content(path.into(), why.to_string()))?;
        replace(path, &format!("{HEADER}\n{text}"))
    }

    /// The entry of a node in [`Config::peers`].
    pub fn peer(&self, id: u64) -> Option<&Peer> {
        self.peers.iter().find(|peer| peer.id == id)
    }

    /// The adapter's options for this node. Resolves its own address, and reads its secret key.
    ///
    /// # Errors
    ///
    /// If an address or a key is invalid.
    pub fn options(&self) -> Result<Options, ConfigError> {
        let secret = read(&self.key_file)?
            .parse()
            .map_err(|why| ConfigError::Content(self.key_file.clone(), format!("{why}")))?;
        let mut keys = Keys {
            secret,
            public: [].into(),
        };
        let mut options = Options::new(NodeId(self.node), [], &self.data);
        for peer in &self.peers {
            let id = NodeId(peer.id);
            let key = peer.key.parse().map_err(|_| ConfigError::Peer(peer.id))?;
            keys.public.insert(id, key);
            if peer.id != self.node && is_name(&peer.address) {
                options.names.insert(id, peer.address.clone());
            } else {
                options.peers.insert(id, resolve(&peer.address)?);
            }
        }
        options.keys = Some(keys);
        options.founders = self.founders;
        options.cluster = self.cluster;
        options.listen = self.listen.as_deref().map(resolve).transpose()?;
        options.call_timeout = Duration::from_millis(self.call_timeout_ms.into());
        Ok(options)
    }

    /// Reads the password, if there is one.
    ///
    /// # Errors
    ///
    /// If its file cannot be read, or is empty.
    pub fn password(&self) -> Result<Option<String>, ConfigError> {
        let Some(path) = &self.password_file else {
            return Ok(None);
        };
        match read(path)?.trim() {
            "" => Err(ConfigError::Content(
                path.clone(),
                "the password is empty".into(),
            )),
            password => Ok(Some(password.into())),
        }
    }
}

/// True for a `HOST:PORT` whose host is no IP address.
fn is_name(address: &str) -> bool {
    let port = address
        .rsplit_once(':')
        .map(|(_, port)| port.parse::<u16>());
    matches!(port, Some(Ok(1..))) && address.parse::<SocketAddr>().is_err()
}

pub(crate) fn resolve(address: &str) -> Result<SocketAddr, ConfigError> {
    quorate_udp::resolve(address).map_err(|error| ConfigError::Address(address.into(), error))
}

pub(crate) fn read(path: &Path) -> Result<String, ConfigError> {
    quorate_text::read(path).map_err(|error| ConfigError::File(path.into(), error))
}

/// Durably writes a file that only its owner can read. The file must not exist.
pub(crate) fn create(path: &Path, text: &str) -> Result<(), ConfigError> {
    let write = || {
        let mut options = OpenOptions::new();
        #[cfg(unix)]
        std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
        let mut file = options.write(true).create_new(true).open(path)?;
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        sync_directory_of(path)
    };
    write().map_err(|error| ConfigError::File(path.into(), error))
}

/// Writes a file so that a crash leaves the old content or the new.
pub(crate) fn replace(path: &Path, text: &str) -> Result<(), ConfigError> {
    let temporary = path.with_extension("tmp");
    let _ = fs::remove_file(&temporary);
    create(&temporary, text)?;
    rename(&temporary, path)
}

pub(crate) fn rename(from: &Path, to: &Path) -> Result<(), ConfigError> {
    fs::rename(from, to)
        .and_then(|()| sync_directory_of(to))
        .map_err(|error| ConfigError::File(to.into(), error))
}

fn sync_directory_of(path: &Path) -> io::Result<()> {
    let file = std::path::absolute(path)?;
    File::open(file.parent().unwrap_or(&file))?.sync_all()
}
