//! Runs one member of a cluster. A `Handle` runs it on a new thread beside the rest of a program,
//! and `quorate serve` on the main thread. This module handles no signals and prints nothing.
//!
//! The event loop and the clients' connections are tasks on one thread. The journal, the admin port
//! and the reloading of settings each have a thread of their own.

use std::fmt::{self, Display};
use std::io::{self, ErrorKind};
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::panic::resume_unwind;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::atomic::AtomicBool;
use std::sync::mpsc::sync_channel;
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Instant;

use quorate_machine::NodeId;
use quorate_runtime::journal::{JournalError, Problem, Writer};
use quorate_runtime::net::Transport;
use quorate_runtime::{Identity, Io, OpenedJournal, Stop, catch_panic};
use tokio::sync::Notify;
use tokio::task::{LocalSet, spawn_local};
use tracing_appender::non_blocking::ErrorCounter;

use crate::member::metrics::CommandMetrics;
use crate::member::recording::{self, Recorder};
use crate::member::requests::REQUESTS_MAX;
use crate::member::{Hosted, Member, Seeds};
use crate::operations::{bootstrap, verdict};
use crate::ports::admin::{self, Admin};
use crate::ports::connections::{Connections, EXTRA_SLOTS};
use crate::ports::redis::listener::{ConnectionSettings, Listener, LocalClients};
use crate::random;
use crate::served::{Factory, Served};
use crate::settings::connections::ConnectionLimits;
use crate::settings::credentials::Admission;
use crate::settings::keys::{KeyError, SecretKey};
use crate::settings::profile::Data;
use crate::settings::profile::Profile;
use crate::settings::timeouts;
use crate::settings::{Cluster, ConfigurationError, LocalMember, Network, Settings};
use driver::{Alarm, Driver};
use reload::Reloader;
pub(super) use reload::Source;
use socket::MemberSocket;

mod driver;
mod faults;
mod reload;
mod socket;

/// Permission for clients to inject network and clock faults.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FaultInjection {
    /// Clients may not inject faults.
    Refused,
    /// Clients may inject faults. This is for tests.
    Allowed,
}

/// The reason why a node does not run.
#[derive(Debug)]
pub enum ServeError {
    /// The settings are not valid. Nothing was started or changed.
    Configuration(ConfigurationError),
    /// An address cannot be bound. Nothing was started or changed.
    Listen(SocketAddr, io::Error),
    /// The journal cannot be used. It was not changed.
    Journal(JournalError),
    /// The recording cannot be created. The member took no part.
    Recording(PathBuf, io::Error),
    /// The operating system refused a resource. Nothing was started.
    System(io::Error),
    /// The node ran and had to stop.
    Stopped(NodeId, Stop),
}

impl Display for ServeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Configuration(error) => error.fmt(f),
            Self::Listen(address, error) if error.kind() == ErrorKind::AddrInUse => write!(
                f,
                "{address} is in use: stop the process that uses it, or choose another address"
            ),
            Self::Listen(address, error) => write!(
                f,
                "cannot listen on {address} ({error}): it must be an address of this machine"
            ),
            Self::Journal(error) => error.fmt(f),
            Self::Recording(path, error) if error.kind() == ErrorKind::AlreadyExists => write!(
                f,
                "{} exists: give --record a new file for each start",
                path.display()
            ),
            Self::Recording(path, error) => write!(
                f,
                "cannot create the recording {} ({error}): give --record a file that can be \
                 created",
                path.display()
            ),
            Self::System(error) => write!(f, "cannot start: {error}"),
            Self::Stopped(node, stop) => write!(f, "{node} stopped: {stop}"),
        }
    }
}

impl std::error::Error for ServeError {}

/// The kind of a [`ServeError`], which says whether another start can succeed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// A setting is wrong, or names the wrong file. No start succeeds until it is corrected.
    Setting,
    /// A name, an address or a journal is not available yet. `quorate serve` waits for it.
    Passing,
    /// The machine, its disk or the program has failed.
    Failure,
}

impl Cause {
    /// The cause of an error with a file or an address that a setting names.
    fn of_io(error: &io::Error) -> Self {
        let is_setting = matches!(
            error.kind(),
            ErrorKind::NotFound
                | ErrorKind::PermissionDenied
                | ErrorKind::AlreadyExists
                | ErrorKind::IsADirectory
                | ErrorKind::NotADirectory
                | ErrorKind::InvalidInput
                | ErrorKind::InvalidData
        );
        if is_setting {
            Self::Setting
        } else {
            Self::Failure
        }
    }

    fn of_journal(problem: &Problem) -> Self {
        match problem {
            // The disk may not be mounted yet, the operator may be about to supply a journal, and
            // the previous process may still be stopping.
            Problem::Missing | Problem::Locked => Self::Passing,
            Problem::Exists
            | Problem::NotAJournal
            | Problem::OlderFormat
            | Problem::NewerFormat(_)
            | Problem::OtherCluster(_)
            | Problem::OtherNode(_)
            | Problem::OtherProtocol(_)
            | Problem::OtherParameters => Self::Setting,
            Problem::MissingFile
            | Problem::Damaged { .. }
            | Problem::Unusable(_)
            | Problem::Unwritable(_)
            | Problem::Failed => Self::Failure,
        }
    }
}

impl ServeError {
    /// The kind of this error.
    pub fn cause(&self) -> Cause {
        use ConfigurationError::{AsResolved, Key, Unreadable, Unresolved};
        match self {
            Self::Configuration(Unresolved(_) | AsResolved(_)) => Cause::Passing,
            Self::Listen(_, error)
                if matches!(
                    error.kind(),
                    ErrorKind::AddrInUse | ErrorKind::AddrNotAvailable
                ) =>
            {
                Cause::Passing
            }
            Self::Configuration(Unreadable(_, error) | Key(KeyError::Unreadable(_, error)))
            | Self::Listen(_, error)
            | Self::Recording(_, error) => Cause::of_io(error),
            Self::Configuration(_) => Cause::Setting,
            Self::Journal(error) => Cause::of_journal(&error.problem),
            Self::System(_) | Self::Stopped(..) => Cause::Failure,
        }
    }
}

/// The options of a member that are not settings of its cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ServeOptions {
    /// Permission for clients to inject faults.
    pub fault_injection: FaultInjection,
    /// The new file that records all inputs and outputs of the node, if any.
    pub record: Option<PathBuf>,
}

/// The flags by which other threads or signal handlers steer a member. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Control {
    /// Set this to stop the member once it has handed over and answered its commands. An idle
    /// member reads it every 100 ms.
    pub stop: Arc<AtomicBool>,
    /// Set this to make the member read its settings again. It is read and cleared every 100 ms.
    pub reload: Arc<AtomicBool>,
    /// Ends a wait of the event loop.
    pub wake: Arc<Notify>,
    /// The count of the log's dropped lines, if the log can drop any.
    pub dropped_lines: Option<ErrorCounter>,
}

/// The report that a member has read its journal, and is about to serve clients.
#[derive(Debug)]
pub(crate) struct Ready {
    /// One line for the operator, with the member's addresses, journal and status.
    pub summary: String,
    pub clients: LocalClients,
    /// The [checksum](Cluster::checksum) of the cluster.
    pub checksum: u32,
    /// The thread that reloads settings. It is the only thread that a member does not wait for,
    /// because a slow DNS lookup may hold it up.
    pub reloader: JoinHandle<()>,
}

/// Validates the settings of a member as [`Serving::run`] does, and summarises them. Nothing is
/// started or changed.
///
/// # Errors
///
/// The first error in the settings.
pub(super) fn check<M: Served>(
    factory: &Factory<M>,
    settings: &Settings,
    cluster: &Cluster,
) -> Result<String, ConfigurationError> {
    let local = settings.local_member(cluster)?;
    settings.check_loopback(cluster, &local)?;
    let protected = match cluster.network {
        Network::Hostile => local.secret(cluster).map(|_| "protected by keys"),
        Network::Trusted => Ok("insecure"),
    }?;
    factory.configured(cluster, &local)?;
    Admission::checked(cluster, local.node)?;
    Ok(format!(
        "{} of {} members of {}, {protected}, journal in {}",
        local.node,
        cluster.members.len(),
        cluster.protocol.name,
        local.data.display()
    ))
}

/// Everything needed to run a member, except its machine.
pub(super) struct Serving<'a> {
    pub source: Source,
    pub protocols: &'a [Profile],
    pub settings: &'a Settings,
    pub cluster: &'a Cluster,
    pub local: &'a LocalMember,
    pub options: &'a ServeOptions,
    pub control: &'a Control,
    pub on_ready: &'a dyn Fn(Ready) -> io::Result<()>,
}

impl Serving<'_> {
    /// Runs the member on this thread until [`Control::stop`] is set.
    pub(super) fn run<M: Served>(self, factory: &Factory<M>) -> Result<(), ServeError> {
        let machine = factory
            .configured(self.cluster, self.local)
            .map_err(ServeError::Configuration)?;
        let node = self.local.node;
        let factory = factory.clone();
        let outcome = catch_panic(|| {
            self.run_member(
                Box::new(move |cluster| factory.identity(cluster, node)),
                Box::new(|boot| self.boot(machine, boot)),
            )
        });
        outcome.unwrap_or_else(|panic| Err(ServeError::Stopped(node, Stop::Panic(panic))))
    }

    /// The part of [`Serving::run`] that is the same for all machines. `identify` computes the
    /// member's labels, and `boot` opens its journal and boots its machine.
    fn run_member(
        &self,
        identify: Box<dyn Fn(&Cluster) -> Identity + Send>,
        boot: Box<dyn FnOnce(Boot) -> Result<Box<dyn Hosted>, ServeError> + '_>,
    ) -> Result<(), ServeError> {
        let Self {
            cluster,
            local,
            options,
            control,
            ..
        } = self;
        self.settings
            .check_loopback(cluster, local)
            .map_err(ServeError::Configuration)?;
        let secret = match cluster.network {
            Network::Hostile => Some(local.secret(cluster).map_err(ServeError::Configuration)?),
            Network::Trusted => None,
        };
        // Bind all addresses before the journal is opened, so that a node that is started twice by
        // mistake creates no journal.
        let socket = UdpSocket::bind(local.listen)
            .map_err(|error| ServeError::Listen(local.listen, error))?;
        let ports = Ports::bind(cluster, local, options)?;
        let node = local.node;
        let identity = identify(cluster);
        let reloader = Reloader {
            me: node,
            local: (*local).clone(),
            source: Arc::clone(&self.source),
            settings: self.settings.clone(),
            cluster: Arc::clone(&ports.settings.cluster),
            admission: Arc::clone(&ports.settings.admission),
            protocols: self.protocols.to_vec(),
            identity: identify,
        };
        let runtime = crate::single_threaded_runtime().map_err(ServeError::System)?;
        let _context = runtime.enter();
        let started = Instant::now();
        let mut member = boot(self.prepare(identity, socket, secret, started)?)?;
        member.set_verdict(verdict::read(&local.data).map_err(ServeError::Journal)?);
        member.set_listed(cluster.members.keys().copied().collect());
        let (reloads, reloader) = reloader
            .start(Arc::clone(&control.reload))
            .map_err(ServeError::System)?;
        member.set_call_timeout(ports.settings.command_timeout);
        let connections = Ports::connections(node, cluster)?;
        let (requests, admin_requests) = sync_channel(REQUESTS_MAX);
        let admin = Admin {
            requests,
            wake: Arc::clone(&control.wake),
            iterated: Arc::default(),
            clients: Arc::clone(&connections),
            commands: CommandMetrics::default(),
            dropped_lines: control.dropped_lines.clone(),
            knows_quorums: member.knows_its_quorums(),
        };
        let metrics = admin.commands.clone();
        let listener = Listener::new(ports.settings, metrics, &control.wake, Rc::new(random));
        let driver = Driver {
            node,
            member,
            data: local.data.clone(),
            exclusion: None,
            started,
            listener,
            connections,
            admin_requests,
            reloads,
            stop: Arc::clone(&control.stop),
            alarm: Alarm::new(Arc::clone(&control.wake)),
            iterated: Arc::clone(&admin.iterated),
        };
        let admin_thread = ports.admin.map(|port| admin.listen(node, port));
        let _admin_thread = admin_thread.transpose().map_err(ServeError::System)?;
        // Dropping the set ends all tasks, which closes the client port and its connections.
        let tasks = LocalSet::new();
        tasks.block_on(&runtime, self.drive(driver, ports.clients, reloader))
    }

    /// Connects to the other members, opens the client port, and runs the event loop to its end.
    async fn drive(
        &self,
        mut driver: Driver,
        port: Option<TcpListener>,
        reloader: JoinHandle<()>,
    ) -> Result<(), ServeError> {
        let stopped = |reason| ServeError::Stopped(self.local.node, reason);
        driver.await_sessions().await.map_err(stopped)?;
        driver
            .listener
            .follow(&*driver.member, driver.started.elapsed());
        let listener = &driver.listener;
        if let Some(port) = port {
            listener
                .accept(port, Arc::clone(&driver.connections))
                .map_err(ServeError::System)?;
        }
        let ready = Ready {
            summary: ready_line(self.cluster, self.local, &*driver.member),
            clients: listener.accept_local(),
            checksum: self.cluster.checksum(),
            reloader,
        };
        (self.on_ready)(ready).map_err(ServeError::System)?;
        // The loop is spawned as a task, so that it runs after the connections that were woken
        // before it, and their commands form one batch.
        match spawn_local(driver.run()).await {
            Ok(outcome) => outcome.map_err(stopped),
            Err(failure) => resume_unwind(failure.into_panic()),
        }
    }
}

/// The number of file descriptors that connections never take. They are reserved for the journal,
/// the sockets and the standard streams.
const RESERVED_DESCRIPTORS: usize = 48;

/// The TCP ports of a member.
struct Ports {
    clients: Option<TcpListener>,
    admin: Option<TcpListener>,
    settings: ConnectionSettings,
}

impl Ports {
    fn bind(
        cluster: &Cluster,
        local: &LocalMember,
        options: &ServeOptions,
    ) -> Result<Self, ServeError> {
        let bind = |at| TcpListener::bind(at).map_err(|error| ServeError::Listen(at, error));
        let node = local.node;
        let admission = Admission::read(cluster, node).map_err(ServeError::Configuration)?;
        Ok(Self {
            settings: ConnectionSettings {
                protocol: cluster.protocol.name,
                cluster: Arc::new(Mutex::new(cluster.clone())),
                faults_allowed: options.fault_injection == FaultInjection::Allowed,
                admission: Arc::new(Mutex::new(admission)),
                command_timeout: timeouts::command_timeout(&cluster.timeouts),
            },
            clients: local.clients.map(bind).transpose()?,
            admin: local.admin.map(bind).transpose()?,
        })
    }

    /// The table of the clients' connections. This logs what will keep clients out, so it is called
    /// only after all that a member may wait for.
    fn connections(node: NodeId, cluster: &Cluster) -> Result<Arc<Connections>, ServeError> {
        let most = clients_max(node, cluster.connection_limits).map_err(ServeError::System)?;
        Ok(Connections::new(node, "client", most))
    }
}

/// The number of clients that the settings allow, and for which the process has file descriptors.
fn clients_max(node: NodeId, limits: ConnectionLimits) -> io::Result<usize> {
    #[cfg(unix)]
    let limit = usize::try_from(rlimit::Resource::NOFILE.get()?.0).unwrap_or(usize::MAX);
    #[cfg(not(unix))]
    let limit = usize::MAX;
    let others = RESERVED_DESCRIPTORS + admin::REQUESTS_MAX + 2 * EXTRA_SLOTS;
    let wanted = limits.connections_max;
    // Unless told otherwise, a member leaves half of the descriptors to a program that embeds it.
    let (usable, needed) = if limits.is_chosen {
        (limit, others + wanted)
    } else {
        (limit / 2, (others + wanted).max(2 * wanted))
    };
    let granted = wanted.min(usable).min(limit.saturating_sub(others));
    let advice = format!("raise `ulimit -n`, or LimitNOFILE in systemd, to {needed}");
    if granted == 0 {
        let why = format!("{limit} file descriptors are too few: {advice}");
        return Err(io::Error::other(why));
    } else if granted < wanted {
        tracing::warn!(
            node = %node,
            event = "connections_lowered",
            "{limit} file descriptors allow {granted} clients, not {wanted}: {advice}, or set \
             `connections_max` to {granted}"
        );
    }
    Ok(granted)
}

/// The parts of a booting member that do not depend on its machine.
struct Boot {
    identity: Identity,
    /// The transport, still without its roster.
    transport: Transport,
    seeds: Seeds,
    started: Instant,
}

impl Serving<'_> {
    fn prepare(
        &self,
        identity: Identity,
        socket: UdpSocket,
        secret: Option<SecretKey>,
        started: Instant,
    ) -> Result<Boot, ServeError> {
        let cluster = self.cluster;
        let socket = Box::new(MemberSocket::new(socket).map_err(ServeError::System)?);
        let seed = random().map_err(ServeError::System)?;
        let mut transport =
            Transport::with_socket(socket, &identity, cluster.members.clone(), seed);
        if let Some(secret) = secret {
            transport = transport.with_keys(secret, cluster.public_keys.clone());
        }
        let seeds = Seeds {
            timer_delays: random().map_err(ServeError::System)?,
            client_ids: random().map_err(ServeError::System)?,
        };
        Ok(Boot {
            identity,
            transport,
            seeds,
            started,
        })
    }

    fn boot<M: Served>(&self, machine: M, boot: Boot) -> Result<Box<dyn Hosted>, ServeError> {
        let Self { cluster, local, .. } = self;
        let node = local.node;
        let OpenedJournal {
            mut journal,
            durable,
            roster,
        } = bootstrap::open_journal(&local.data, &boot.identity).map_err(ServeError::Journal)?;
        // In a built-in store, a large change is a client's large value.
        if cluster.protocol.data == Data::Calls {
            journal.warn_of_large_changes();
        }
        // The recording must be a new file, so it is created after all that a member may wait for.
        let recorder = self.recorder(boot.started)?;
        let wake = Arc::clone(&self.control.wake);
        let flush =
            Writer::start(journal, move || wake.notify_one()).map_err(ServeError::System)?;
        let io = Io {
            transport: boot.transport.with_roster(roster),
            flush: Box::new(flush),
            recorder,
        };
        let member = Member::with_machine(machine, node, durable, io, boot.seeds)
            .map_err(|stop| ServeError::Stopped(node, stop))?;
        Ok(Box::new(
            member
                .comparing_clocks(cluster.clock_tolerance_ms)
                .with_invariant_budget(),
        ))
    }

    /// Begins the recording, if the options ask for one.
    fn recorder(&self, started: Instant) -> Result<Option<Recorder>, ServeError> {
        let Some(path) = &self.options.record else {
            return Ok(None);
        };
        recording::create(path, self.settings, started)
            .map(Some)
            .map_err(|error| ServeError::Recording(path.clone(), error))
    }
}

fn ready_line(cluster: &Cluster, local: &LocalMember, member: &dyn Hosted) -> String {
    let clients = local
        .clients
        .map_or_else(String::new, |at| format!(", clients at {at}"));
    let status = member.machine_status().into_iter();
    let mut status: Vec<String> = status
        .map(|line| format!("{} {}", line.name, line.figure))
        .collect();
    let trusting = match cluster.network {
        Network::Hostile => "",
        Network::Trusted => ", insecure: anyone who can reach it can act as any member",
    };
    status.insert(
        status.len().min(1),
        format!("journal commits {}", member.commits().unwrap_or(0)),
    );
    let members = if cluster.is_large() {
        format!("n0 to n{}", cluster.members.len() - 1)
    } else {
        cluster.quorums.members().to_string()
    };
    format!(
        "{} serves {} at {}{clients}, members {members}, journal {} ({}){trusting}",
        local.node,
        cluster.protocol.name,
        local.listen,
        local.data.display(),
        status.join(", "),
    )
}
