//! The command `init`.

use std::fs;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use clap::Args;
use quorate_udp::SecretKey;

use super::{configure, print, program};
use crate::config::{self, Config, ConfigError, Peer, resolve};
use crate::failure::Failure;
use crate::service::Service;

/// The ports of node 0. Each further node has the next ones.
const FIRST_PORT: u64 = 7000;
const FIRST_CLIENT_PORT: u64 = 6379;
const PASSWORD_FILE: &str = "password";

#[derive(Args)]
pub(super) struct Init {
    /// The directory for the files, which must be new or empty
    directory: PathBuf,
    /// The protocol
    #[arg(long)]
    protocol: String,
    /// The number of nodes [default: one for each --host, or 3, or the protocol's minimum]
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u8).range(1..=64))]
    nodes: Option<u8>,
    /// The UDP address at which the others reach a node. Give it once for each node
    /// [default: 127.0.0.1, and port 7000 + id]
    #[arg(long = "host", value_name = "HOST[:PORT]")]
    hosts: Vec<String>,
    /// The TCP address of a node's client port. Give it once for each node. `call`, `status` and
    /// `member` reach only the nodes whose client ports they can connect to. Any address but
    /// loopback gets a password, and is not encrypted [default: 127.0.0.1, and port 6379 + id]
    #[arg(long, value_name = "HOST[:PORT]")]
    clients: Vec<String>,
    /// One of the protocol's settings, such as `timeouts.election_ms=500` for Raft
    #[arg(long = "set", value_name = "KEY=VALUE")]
    settings: Vec<String>,
}

impl Init {
    pub(super) fn run(self, services: &[Service]) -> Result<(), Failure> {
        let service = services
            .iter()
            .find(|service| service.name() == self.protocol)
            .expect("the parser knows the names");
        let count = self.node_count(service)?;
        let secrets: Vec<_> = (0..count).map(|_| secret()).collect::<Result<_, _>>()?;
        let peers: Vec<_> = (0..)
            .zip(secrets.iter().enumerate())
            .map(|(id, (at, secret))| peer(id, self.hosts.get(at), self.clients.get(at), secret))
            .collect();
        let mut is_exposed = false;
        for (place, peer) in peers.iter().enumerate() {
            check_addresses(peer, &peers[..place])?;
            is_exposed |= !resolve(&peer.clients)?.ip().is_loopback();
        }
        let first = Config {
            protocol: self.protocol.clone(),
            // JSON's numbers are exact up to 2^53.
            cluster: fastrand::u64(1..1 << 53),
            founders: count,
            node: 0,
            data: PathBuf::new(),
            key_file: PathBuf::new(),
            password_file: is_exposed.then(|| PASSWORD_FILE.into()),
            listen: None,
            listen_clients: None,
            metrics: None,
            connections_max: config::CONNECTIONS_MAX,
            client_timeout_ms: config::CLIENT_TIMEOUT_MS,
            call_timeout_ms: config::CALL_TIMEOUT_MS,
            stored_bytes_max: config::STORED_BYTES_MAX,
            settings: settings(service, &self.settings)?,
            peers,
        };
        let service = configure(services, &first)?;

        let directory = &self.directory;
        let unusable = |error| ConfigError::File(directory.clone(), error);
        fs::create_dir_all(directory).map_err(unusable)?;
        if entries(directory).map_err(unusable)?.next().is_some() {
            let mistake = format!("{} is not empty: name a new directory", directory.display());
            return Err(Failure::Invalid(mistake));
        }
        let mut paths = Vec::new();
        let mut write_all = || {
            if is_exposed {
                config::create(&directory.join(PASSWORD_FILE), &secret()?.to_hex())?;
            }
            for (id, secret) in (0..).zip(&secrets) {
                let config = config_of(id, &first);
                let path = directory.join(format!("n{id}.toml"));
                config::create(&directory.join(&config.key_file), &secret.to_hex())?;
                config.write(&path)?;
                service
                    .bootstrap(&Config::read(&path)?.options()?)
                    .map_err(Failure::invalid)?;
                paths.push(path);
            }
            Ok(())
        };
        // The directory was empty. A failure leaves it so, and the command can be repeated.
        write_all().inspect_err(|_: &Failure| empty(directory))?;

        self.print_next_steps(&paths, is_exposed);
        Ok(())
    }

    fn node_count(&self, service: &Service) -> Result<usize, Failure> {
        let sizes = service.sizes();
        let listed = self.hosts.len().max(self.clients.len());
        let count = match (self.nodes, listed) {
            (Some(count), _) => count.into(),
            (None, 0) => 3.max(*sizes.start()).min(*sizes.end()),
            (None, listed) => listed,
        };
        for (flag, given) in [
            ("--host", self.hosts.len()),
            ("--clients", self.clients.len()),
        ] {
            if given != 0 && given != count {
                let mistake = format!("give {flag} once for each of the {count} nodes, or never");
                return Err(Failure::Invalid(mistake));
            }
        }
        Ok(count)
    }

    fn print_next_steps(&self, paths: &[PathBuf], is_exposed: bool) {
        print(&format!(
            "Created a cluster of {}. Start each node:\n",
            self.protocol
        ));
        for path in paths {
            print(&format!(
                "  {} serve --config {}",
                program().display(),
                path.display()
            ));
        }
        if !self.hosts.is_empty() {
            print(&format!("\n{MOVE_ADVICE}"));
        }
        if is_exposed {
            print(&format!(
                "Every node and every client needs the password in {}. The client ports are not \
                 encrypted.",
                self.directory.join(PASSWORD_FILE).display()
            ));
        }
    }
}

pub(super) const MOVE_ADVICE: &str = "\
For a node N on another host, move nN.toml, nN.key and the directory nN there. The
directory must outlive the process: the others refuse a node that starts from an older copy.";

/// The entries of a directory, apart from the one that a new file system has at its root.
fn entries(directory: &Path) -> std::io::Result<impl Iterator<Item = fs::DirEntry>> {
    let entries = fs::read_dir(directory)?.flatten();
    Ok(entries.filter(|entry| entry.file_name() != "lost+found"))
}

/// Removes the files of an `init` that has failed.
fn empty(directory: &Path) {
    for entry in entries(directory).into_iter().flatten() {
        let _ = fs::remove_file(entry.path()).or_else(|_| fs::remove_dir_all(entry.path()));
    }
}

pub(super) fn secret() -> Result<SecretKey, Failure> {
    SecretKey::generate().map_err(|error| Failure::Failed(format!("cannot make a key: {error}")))
}

/// The config of node `id`, with what all nodes share from `other`.
pub(super) fn config_of(id: u64, other: &Config) -> Config {
    Config {
        node: id,
        data: format!("n{id}").into(),
        key_file: format!("n{id}.key").into(),
        listen: None,
        listen_clients: None,
        metrics: None,
        ..other.clone()
    }
}

/// A node's entry, with the defaults for the hosts and ports that were not given.
pub(super) fn peer(
    id: u64,
    host: Option<&String>,
    clients: Option<&String>,
    secret: &SecretKey,
) -> Peer {
    Peer {
        id,
        address: with_port(host, FIRST_PORT + id),
        clients: client_address(id, clients),
        key: secret.public().to_string(),
    }
}

pub(super) fn client_address(id: u64, given: Option<&String>) -> String {
    with_port(given, FIRST_CLIENT_PORT + id)
}

/// Refuses a node that could not reach one of the `others`, or could not listen beside it.
pub(super) fn check_addresses(new: &Peer, others: &[Peer]) -> Result<(), Failure> {
    let address = resolve(&new.address)?;
    let host = address.ip();
    let clients = resolve(&new.clients)?;
    for other in others {
        let id = other.id;
        // A node that is gone for good may no longer have a name.
        let Ok(other_address) = resolve(&other.address) else {
            continue;
        };
        if address == other_address {
            return Err(Failure::Invalid(format!(
                "n{} needs a host and port of its own, not {address}",
                new.id
            )));
        }
        let other_host = other_address.ip();
        if host.is_ipv4() != other_host.is_ipv4() {
            return Err(Failure::Invalid(format!(
                "{host} cannot reach n{id} at {other_host}: use IPv4 or IPv6 for all nodes"
            )));
        }
        // Each host has a loopback interface of its own.
        let is_beside = host == other_host || host.is_loopback() || !clients.ip().is_loopback();
        if is_beside && resolve(&other.clients).ok() == Some(clients) {
            return Err(Failure::Invalid(format!(
                "n{id} has the client port {clients} already: choose another with --clients"
            )));
        }
    }
    Ok(())
}

fn with_port(host: Option<&String>, port: u64) -> String {
    let host = host.map_or("127.0.0.1", String::as_str);
    if let Ok(IpAddr::V6(ip)) = host.trim_matches(['[', ']']).parse() {
        format!("[{ip}]:{port}")
    } else if host.contains(':') {
        host.into()
    } else {
        format!("{host}:{port}")
    }
}

/// The service's initial settings, with the values of `--set`. A value that is not TOML is a
/// string.
fn settings(service: &Service, assignments: &[String]) -> Result<toml::Table, Failure> {
    let mut text = String::new();
    for assignment in assignments {
        let Some((key, value)) = assignment.split_once('=') else {
            return Err(Failure::invalid(format!(
                "--set takes KEY=VALUE, not `{assignment}`"
            )));
        };
        let value = value.parse().unwrap_or(toml::Value::from(value));
        text += &format!("{key} = {value}\n");
    }
    let given: toml::Table = text
        .parse()
        .map_err(|error| Failure::invalid(format!("--set: {error}")))?;
    let mut settings = service.initial_settings.clone();
    settings.extend(given);
    Ok(settings)
}
