//! Creates a new cluster: `quorate init` writes each member's settings and key, and a systemd unit
//! for any of them. `quorate extend` and `quorate rekey` change those files later.

use std::collections::BTreeMap;
use std::fmt;
use std::iter;
use std::net::IpAddr;

use crate::operations::bootstrap;
use crate::random;
use crate::settings::advice::argument;
use crate::settings::keys::{KeyError, Password, SecretKey, generate_key, write_key};
use crate::settings::profile::{Data, Profile, Suggestion, Writes};
use crate::settings::{ConfigurationError, Member, PublicKeyOf, Settings};
use quorate_machine::NodeId;
use quorate_protocols::values::group::MEMBERS_MAX;
use quorate_runtime::files;
use std::fs;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

/// The default ports for members and for clients. Several members on one host get consecutive
/// ports, starting at these.
const PORT: u16 = 7000;
const CLIENTS_PORT: u16 = 6379;

/// The systemd unit of a member.
const UNIT: &str = include_str!("init/quorate@.service");
const UNIT_NAME: &str = "quorate@.service";
/// The unit has a subdirectory of its own. `kubectl create secret --from-file` takes every file of
/// a directory and refuses a name with `@`, but skips subdirectories.
const UNIT_DIRECTORY: &str = "systemd";

const CLIENTS_PASSWORD: &str = "clients.password";
const OPERATORS_PASSWORD: &str = "operators.password";

/// The plan of a new cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Plan {
    pub protocol: Profile,
    /// The number of members on this machine. The default is three, or the protocol's minimum if
    /// that is more.
    pub members: Option<usize>,
    /// The host names or IP addresses of the members, one for each member. If the list is empty,
    /// all members run on this machine.
    pub hosts: Vec<String>,
    /// The setting [`Settings::writes`].
    pub writes: Option<Writes>,
    /// The setting [`Settings::replication_factor`].
    pub replication_factor: Option<u32>,
    /// The setting [`Settings::racks`].
    pub racks: Option<BTreeMap<String, Vec<u64>>>,
}

/// The reason why the cluster was not created. Files written before the error remain.
#[derive(Debug)]
pub enum InitError {
    /// The directory cannot be created, usually because it exists already.
    Directory(PathBuf, io::Error),
    /// A file cannot be written.
    File(PathBuf, io::Error),
    /// A key cannot be generated or written.
    Key(KeyError),
    /// The plan is not a valid cluster.
    Configuration(ConfigurationError),
    /// This member would have a loopback address, though others are on other machines.
    Unreachable(NodeId),
}

impl fmt::Display for InitError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Directory(path, error) if error.kind() == io::ErrorKind::AlreadyExists => write!(
                f,
                "{} exists and was not changed: choose a new directory",
                path.display()
            ),
            Self::Directory(path, error) => {
                write!(f, "cannot create the directory {}: {error}", path.display())
            }
            Self::File(path, error) => write!(f, "cannot write {}: {error}", path.display()),
            Self::Key(error) => error.fmt(f),
            Self::Configuration(error) => error.fmt(f),
            Self::Unreachable(node) => write!(
                f,
                "{node} would have a loopback address, which members on other hosts cannot reach, \
                 and nothing was changed: give each member a --host that all others can reach"
            ),
        }
    }
}

impl std::error::Error for InitError {}

impl Plan {
    /// True if other machines may reach a client port.
    fn is_exposed(&self) -> bool {
        !self.hosts.iter().all(|host| is_loopback(host))
    }

    /// The number of earlier members on the same host as the member `id`.
    fn neighbours(&self, id: usize) -> u64 {
        let is_neighbour = |other: &usize| self.hosts.get(*other) == self.hosts.get(id);
        (0..id).filter(is_neighbour).count() as u64
    }

    /// The options with which `redis-cli` reaches the member `id`.
    fn redis_options(&self, id: usize) -> String {
        let port = u64::from(CLIENTS_PORT) + self.neighbours(id);
        match self.hosts.get(id) {
            Some(host) => format!("-h {host} -p {port}"),
            None => format!("-p {port}"),
        }
    }

    fn members(&self) -> Vec<Member> {
        if !self.hosts.is_empty() {
            let on_host = |(index, host): (usize, &String)| {
                member_at(index as u64, host, self.neighbours(index))
            };
            return self.hosts.iter().enumerate().map(on_host).collect();
        }
        let count = self.members.unwrap_or(self.protocol.usual_size);
        // The count is capped at one above the limit. Validation still refuses such a list, and a
        // huge count does not allocate a huge one.
        (0..=MEMBERS_MAX)
            .take(count)
            .map(|id| member(id, None))
            .collect()
    }
}

fn is_loopback(host: &str) -> bool {
    host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}

/// True if a member has a loopback address, and so runs on this machine.
fn is_local(member: &Member) -> bool {
    let host = member.address.rsplit_once(':').unwrap_or_default().0;
    is_loopback(host.trim_matches(['[', ']']))
}

/// Checks that either all members or none have a loopback address.
fn check_hosts(settings: &Settings) -> Result<(), InitError> {
    let members = || settings.members.iter().flatten();
    match members().find(|it| is_local(it)) {
        Some(local) if !members().all(is_local) => Err(InitError::Unreachable(NodeId(local.id))),
        Some(_) | None => Ok(()),
    }
}

/// Returns a member with the default ports on `host`. Without a host, the member is on this
/// machine, and its ports are offset by its id.
fn member(id: u64, host: Option<&str>) -> Member {
    match host {
        Some(host) => member_at(id, host, 0),
        None => member_at(id, "127.0.0.1", id),
    }
}

/// Returns a member on `host` whose ports come after those of the `neighbours` members that are
/// already there.
fn member_at(id: u64, host: &str, neighbours: u64) -> Member {
    let at = |port: u16| address_at(host, u64::from(port) + neighbours);
    Member {
        id,
        address: at(PORT),
        clients: Some(at(CLIENTS_PORT)),
    }
}

/// Joins a host and a port. An IPv6 address gets brackets.
fn address_at(host: &str, port: impl fmt::Display) -> String {
    if host.contains(':') {
        format!("[{host}]:{port}")
    } else {
        format!("{host}:{port}")
    }
}

/// Creates the directory with each member's settings and key, and returns the paths of the
/// settings.
///
/// # Errors
///
/// If the plan is not valid, or the directory exists.
pub(crate) fn init(directory: &Path, plan: &Plan) -> Result<Vec<PathBuf>, InitError> {
    let failed = |error| InitError::Key(KeyError::Random(error));
    let settings = Settings {
        // The cluster id drops one bit, because TOML integers are signed.
        cluster: Some(random().map_err(failed)? >> 1),
        protocol: Some(plan.protocol.name.into()),
        members: Some(plan.members()),
        // The files name the way even if it is the default, since it can never change.
        writes: plan.writes.or(plan.protocol.writes),
        replication_factor: plan.replication_factor,
        racks: plan.racks.clone(),
        password: plan.is_exposed().then(|| CLIENTS_PASSWORD.into()),
        ..Settings::default()
    };
    check_hosts(&settings)?;
    write(directory, settings, &[plan.protocol])
}

/// Creates the directory with each member's settings and key, for a cluster with these `settings`,
/// and returns the paths of the settings files. `settings` must not contain settings of a single
/// member. Also creates the operators' password, and the clients' password if the settings name a
/// file for it.
///
/// # Errors
///
/// If the settings are not valid for one of `protocols`, or the directory exists.
pub fn write(
    directory: &Path,
    mut settings: Settings,
    protocols: &[Profile],
) -> Result<Vec<PathBuf>, InitError> {
    // Validate before anything is written.
    let cluster = settings
        .cluster(protocols)
        .map_err(InitError::Configuration)?;
    let secrets = cluster.members.keys().map(|node| {
        let secret = generate_key().map_err(InitError::Key)?;
        Ok((*node, secret))
    });
    let secrets: Vec<_> = secrets.collect::<Result<_, InitError>>()?;
    let public = secrets.iter().map(|(node, secret)| PublicKeyOf {
        id: node.0,
        key: secret.public().to_string(),
    });
    settings.public_keys = Some(public.collect());
    files::private_directory()
        .create(directory)
        .map_err(|error| InitError::Directory(directory.into(), error))?;
    settings.operator_password = Some(OPERATORS_PASSWORD.into());
    for file in settings.password.iter().chain(&settings.operator_password) {
        Password::create(&directory.join(file)).map_err(InitError::Key)?;
    }
    let units = directory.join(UNIT_DIRECTORY);
    let unit = units.join(UNIT_NAME);
    fs::create_dir(&units).map_err(|error| InitError::Directory(units, error))?;
    fs::write(&unit, UNIT).map_err(|error| InitError::File(unit, error))?;
    let write = |(node, secret)| write_member(directory, node, &secret, &settings);
    secrets.into_iter().map(write).collect()
}

/// Writes the key and the settings of a new member, and returns the path of the settings.
///
/// A member on this machine also gets the permit for its first start. Any other member does not,
/// because its files are copied to its host, and may be copied again after it has lost its disk.
fn write_member(
    directory: &Path,
    node: NodeId,
    secret: &SecretKey,
    shared: &Settings,
) -> Result<PathBuf, InitError> {
    let key = format!("{node}.key");
    write_key(&directory.join(&key), secret).map_err(InitError::Key)?;
    let settings = Settings {
        id: Some(node.0),
        data: Some(node.to_string().into()),
        key: Some(key.into()),
        listen: None,
        listen_clients: None,
        admin: None,
        ..shared.clone()
    };
    if shared.members.iter().flatten().all(is_local) {
        let data = directory.join(node.to_string());
        bootstrap::permit(&data).map_err(|error| InitError::File(data, error))?;
    }
    let path = directory.join(format!("{node}.toml"));
    write_settings(&path, &settings).map(|()| path)
}

fn write_settings(path: &Path, settings: &Settings) -> Result<(), InitError> {
    let written = files::write_atomically(path, &path.with_extension("toml.new"), |file| {
        file.write_all(
            toml::to_string(settings)
                .map_err(io::Error::other)?
                .as_bytes(),
        )
    });
    written.map_err(|error| InitError::File(path.into(), error))
}

/// Reads all settings files in a directory that [`init`] created. There must be at least one.
/// `host` is the host that the caller is about to put a member on: if other machines can reach it,
/// the settings must have a password for clients.
fn read_all(directory: &Path, host: Option<&str>) -> Result<Vec<(PathBuf, Settings)>, InitError> {
    let path = |id| directory.join(format!("n{id}.toml"));
    let mut paths: Vec<PathBuf> = (0..MEMBERS_MAX)
        .map(path)
        .filter(|it| it.exists())
        .collect();
    if paths.is_empty() {
        paths.push(path(0));
    }
    let read = |path: PathBuf| {
        let settings = Settings::read_verbatim(&path)?;
        if settings.password.is_none() && !host.is_none_or(is_loopback) {
            return Err(ConfigurationError::Missing {
                setting: "password",
                give: "the file of a password for clients, as other machines can reach that host",
            });
        }
        Ok((path, settings))
    };
    let all: Result<_, _> = paths.into_iter().map(read).collect();
    all.map_err(InitError::Configuration)
}

/// Adds a Raft member to all settings files in a directory that [`init`] created, and writes the
/// new member's own settings and key. Without a `host`, the member is on this machine. Comments in
/// the files are lost. Returns instructions for the operator's next steps.
///
/// # Errors
///
/// If the new settings would not be valid, in which case nothing is written, or if a file cannot be
/// written.
pub(crate) fn extend(
    directory: &Path,
    host: Option<&str>,
    protocols: &[Profile],
) -> Result<String, InitError> {
    let mut all = read_all(directory, host)?;
    let cluster = all[0]
        .1
        .cluster(protocols)
        .map_err(InitError::Configuration)?;
    let id = cluster.members.keys().last().map_or(0, |node| node.0 + 1);
    let secret = generate_key().map_err(InitError::Key)?;
    for (_, settings) in &mut all {
        let key = secret.public().to_string();
        settings
            .members
            .get_or_insert_default()
            .push(member(id, host));
        settings
            .public_keys
            .get_or_insert_default()
            .push(PublicKeyOf { id, key });
        settings.added.get_or_insert_default().push(id);
        settings
            .cluster(protocols)
            .map_err(InitError::Configuration)?;
        check_hosts(settings)?;
    }
    let new = write_member(directory, NodeId(id), &secret, &all[0].1)?;
    all.iter()
        .try_for_each(|(path, settings)| write_settings(path, settings))?;
    let new = argument(&new);
    let permit = if host.is_none_or(is_loopback) {
        String::new()
    } else {
        format!("  quorate bootstrap --config {new}\n")
    };
    Ok(format!(
        "n{id} is listed. {DISTRIBUTE}:\n{permit}  quorate serve --config {new}\n  quorate join \
         {id} --config {new}"
    ))
}

/// Gives a member a new key in all settings files in a directory that [`init`] created, and moves
/// the member to `host`, with its ports, if one is given. The file of the old key is kept. Comments
/// in the settings files are lost. Returns instructions for the operator's next steps.
///
/// # Errors
///
/// The same as for [`extend`]. Some protocols cannot change their keys.
pub(crate) fn rekey(
    directory: &Path,
    id: u64,
    host: Option<&str>,
    protocols: &[Profile],
) -> Result<String, InitError> {
    let mut all = read_all(directory, host)?;
    let secret = generate_key().map_err(InitError::Key)?;
    let key = secret.public().to_string();
    let file = format!("n{id}.{}.key", &key[..8]);
    for (_, settings) in &mut all {
        let keys = settings.public_keys.get_or_insert_default();
        keys.retain(|it| it.id != id);
        keys.push(PublicKeyOf {
            id,
            key: key.clone(),
        });
        for moved in settings.members.iter_mut().flatten() {
            if let Some(host) = host.filter(|_| moved.id == id) {
                for address in iter::once(&mut moved.address).chain(&mut moved.clients) {
                    let port = address.rsplit_once(':').unwrap_or_default().1;
                    *address = address_at(host, port);
                }
            }
        }
        if host.is_some() {
            check_hosts(settings)?;
        }
        if settings.id == Some(id) {
            settings.key = Some(file.as_str().into());
        }
        let cluster = settings.cluster(protocols);
        let protocol = cluster.map_err(InitError::Configuration)?.protocol;
        if !protocol.can_change_keys {
            let error = ConfigurationError::Unchangeable(protocol.name, "keys");
            return Err(InitError::Configuration(error));
        }
    }
    write_key(&directory.join(&file), &secret).map_err(InitError::Key)?;
    all.iter()
        .try_for_each(|(path, settings)| write_settings(path, settings))?;
    Ok(format!(
        "The new key of n{id} is {file}. {DISTRIBUTE} restart n{id}, and delete its old key."
    ))
}

const DISTRIBUTE: &str = "Copy the settings to all hosts, send the other members SIGHUP, and then";

/// Instructions for starting the new cluster.
pub(crate) fn next_steps(plan: &Plan, settings: &[PathBuf]) -> String {
    let for_each = |command: &str| -> String {
        let line = |path: &PathBuf| format!("  quorate {command} --config {}\n", argument(path));
        settings.iter().map(line).collect()
    };
    let permit = if plan.is_exposed() {
        let commands = for_each("bootstrap");
        format!(
            "Copy them to the hosts, and permit each first start there, once. If `serve` gets \
             --data,\nas in the systemd unit, give `bootstrap` the same:\n{commands}"
        )
    } else {
        String::new()
    };
    let serve = for_each("serve");
    let first = settings.first().cloned().unwrap_or_default();
    let password = if plan.is_exposed() {
        format!(
            "REDISCLI_AUTH=$(cat {}) ",
            argument(&first.with_file_name(CLIENTS_PASSWORD))
        )
    } else {
        String::new()
    };
    let first = argument(&first);
    let protocol = plan.protocol.name;
    let suggestions = if plan.protocol.data == Data::Calls {
        &[
            Suggestion::Redis(0, "call YOUR-CALL"),
            Suggestion::Program("call YOUR-CALL"),
        ]
    } else {
        plan.protocol.suggestions
    };
    let line = |suggestion: &Suggestion| match *suggestion {
        Suggestion::Redis(id, command) => {
            let options = plan.redis_options(id);
            format!("  {password}redis-cli {options} {command}\n")
        }
        Suggestion::Program(arguments) => format!("  quorate {arguments} --config {first}\n"),
    };
    let suggestions: String = suggestions.iter().map(line).collect();
    format!(
        "Settings and a key are ready for each member of a `{protocol}` cluster.\n\
         {permit}Start each, with the same command every time:\n\
         {serve}Then try:\n\
         {suggestions}  quorate status --config {first}"
    )
}
