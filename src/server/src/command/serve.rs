//! The command `serve`.

use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, channel};
use std::thread;
use std::time::{Duration, Instant};
use std::{fs, io};

use clap::Args;
use quorate_journal::{Directory, Problem, Start};
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM, SIGXFSZ};
use signal_hook::iterator::Signals;
use signal_hook::low_level::emulate_default_handler;
use socket2::{Domain, Socket, Type};
use tracing::level_filters::LevelFilter;
use tracing_appender::non_blocking::{NonBlockingBuilder, WorkerGuard};

use super::{ConfigFile, configure, print};
use crate::config::{Config, resolve};
use crate::failure::Failure;
use crate::metrics;
use crate::node::Node;
use crate::port::Port;
use crate::service::Service;

/// The time between two looks at the status.
const WATCH_INTERVAL: Duration = Duration::from_millis(500);
/// The time in which the client port writes the node's last replies, before the process ends.
const LAST_REPLIES: Duration = Duration::from_millis(50);
/// Signals within this time of the first count as one. A terminal and a script may each send
/// theirs.
const SAME_SIGNAL: Duration = Duration::from_secs(5);
/// The connections that wait to be accepted. A client whose handshake is dropped loses a second.
const BACKLOG: i32 = 4096;

#[derive(Args)]
pub(super) struct Serve {
    #[command(flatten)]
    config: ConfigFile,
    /// Serves /metrics to Prometheus at this address, instead of the config's `metrics`
    #[arg(long, value_name = "HOST:PORT")]
    metrics: Option<String>,
    /// The level of the log on the standard error: off, error, warn, info, debug or trace
    #[arg(long, value_name = "LEVEL", default_value = "info")]
    log: LevelFilter,
}

impl Serve {
    pub(super) fn run(self, services: &[Service]) -> Result<(), Failure> {
        let config = Config::read(&self.config.path)?;
        let service = configure(services, &config)?;
        let password = config.password()?;
        let own = config.peer(config.node).expect("`read` has checked it");
        let address = resolve(config.listen_clients.as_ref().unwrap_or(&own.clients))?;
        if password.is_none() && !address.ip().is_loopback() {
            return Err(Failure::invalid(format!(
                "the client port {address} is not on loopback, and so needs a password: put one \
                 in a file, and name that as `password_file` in the config file"
            )));
        }
        let metrics_address = self
            .metrics
            .as_ref()
            .or(config.metrics.as_ref())
            .map(|text| resolve(text))
            .transpose()?;
        let greeting = format!(
            "n{} of {} serves clients at {address}",
            own.id, config.protocol
        );

        let _log = start_log(self.log);
        // With a handler, a write beyond `ulimit -f` fails with an error that the node can report.
        // Without one, the signal kills the process.
        let _ = signal_hook::flag::register(SIGXFSZ, Arc::default());
        // A recovery may take long, so a busy port is reported before it.
        let clients = Reserved::bind(address, "this node's `clients` in the config files")
            .map_err(|failure| already_running(&config).unwrap_or(failure))?;
        let scrapers = metrics_address
            .map(|address| Reserved::bind(address, "`--metrics`, or `metrics` in the config file"))
            .transpose()?;
        let signals = catch_signals().map_err(cannot_start)?;
        let port = Arc::new(Port::new(Node::start(config, service)?, password));
        let open = || {
            let scrapers = scrapers.map(Reserved::listen).transpose()?;
            start_threads(&port, signals, clients.listen()?, scrapers).map_err(cannot_start)
        };
        open().inspect_err(|_| drop(port.node.running.shutdown()))?;
        print(&greeting);

        let stopped = port.node.running.join();
        thread::sleep(LAST_REPLIES);
        stopped.map_err(|stop| Failure::Failed(format!("the node has stopped: {stop}")))
    }
}

/// A port that is bound, but refuses connections. During a long recovery, clients then turn to
/// another node.
struct Reserved {
    socket: Socket,
    address: SocketAddr,
    /// The setting that names the address.
    setting: &'static str,
}

impl Reserved {
    fn bind(address: SocketAddr, setting: &'static str) -> Result<Self, Failure> {
        let bind = || {
            let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
            // The connections of the previous process may still linger.
            socket.set_reuse_address(true)?;
            socket.bind(&address.into())?;
            Ok(socket)
        };
        Ok(Self {
            socket: bind().map_err(|error| cannot_listen(address, setting, &error))?,
            address,
            setting,
        })
    }

    fn listen(self) -> Result<TcpListener, Failure> {
        match self.socket.listen(BACKLOG) {
            Ok(()) => Ok(self.socket.into()),
            Err(error) => Err(cannot_listen(self.address, self.setting, &error)),
        }
    }
}

/// The better explanation of a busy port, if this very node holds it.
fn already_running(config: &Config) -> Option<Failure> {
    let error = Directory::lock(&config.data, Start::Recover).err()?;
    matches!(error.problem, Problem::Locked).then(|| Failure::Failed(error.to_string()))
}

fn cannot_listen(address: SocketAddr, setting: &str, error: &io::Error) -> Failure {
    Failure::Failed(format!(
        "cannot listen on {address}: {error}\nFree that address, or change {setting}."
    ))
}

#[expect(clippy::needless_pass_by_value, reason = "it is passed to `map_err`")]
fn cannot_start(error: io::Error) -> Failure {
    Failure::Failed(format!("cannot start: {error}"))
}

/// Returns a channel that gets the first signal to stop. If the disk hangs, so does the stop, so a
/// further signal after [`SAME_SIGNAL`] ends the process at once.
fn catch_signals() -> io::Result<Receiver<()>> {
    let hangup = (!is_ignored(SIGHUP)).then_some(SIGHUP);
    let mut signals = Signals::new([SIGTERM, SIGINT].into_iter().chain(hangup))?;
    let (stop, stops) = channel();
    thread::Builder::new()
        .name("signals".into())
        .spawn(move || {
            signals.forever().next();
            let first = Instant::now();
            let _ = stop.send(());
            for signal in signals.forever().filter(|_| first.elapsed() > SAME_SIGNAL) {
                let _ = emulate_default_handler(signal);
            }
        })?;
    Ok(stops)
}

/// True if the parent has set a signal to be ignored, as `nohup` does. To ask `sigaction` would
/// need unsafe code.
fn is_ignored(signal: i32) -> bool {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let mask = mask.and_then(|digits| u128::from_str_radix(digits.trim(), 16).ok());
    mask.is_some_and(|mask| mask >> (signal - 1) & 1 == 1)
}

/// Lines wait in a queue, and are dropped if it is full, so that a reader that stalls does not
/// stall the node. Dropping the guard writes the rest.
fn start_log(level: LevelFilter) -> WorkerGuard {
    let queue = NonBlockingBuilder::default().buffered_lines_limit(4096);
    let (writer, guard) = queue.finish(io::stderr());
    let subscriber = tracing_subscriber::fmt()
        .with_target(false)
        .with_max_level(level);
    // A user's program may have installed its own.
    let _ = subscriber.with_writer(writer).try_init();
    guard
}

/// Logs the changes of the protocol's status, such as a new role, and each obstacle that is seen
/// twice in a row. A brief change may be missed.
fn watch(node: &Node) {
    let mut before = Vec::new();
    let (mut seen, mut logged) = (None, None);
    loop {
        if let Ok(status) = node.status() {
            let mut fields = status.protocol;
            fields.retain(|(_, value)| !value.is_number());
            for (name, value) in fields.iter().filter(|field| !before.contains(*field)) {
                tracing::info!("{name}: {value}");
            }
            before = fields;
            // Other numbers do not make it another obstacle.
            let kind = status
                .obstacle
                .as_ref()
                .map(|text| text.replace(char::is_numeric, ""));
            if kind == seen && kind != logged {
                if let Some(obstacle) = status.obstacle {
                    tracing::warn!("not ready: {obstacle}");
                } else {
                    tracing::info!("ready");
                }
                logged.clone_from(&kind);
            }
            seen = kind;
        }
        thread::sleep(WATCH_INTERVAL);
    }
}

fn start_threads(
    port: &Arc<Port>,
    signals: Receiver<()>,
    clients: TcpListener,
    scrapers: Option<TcpListener>,
) -> io::Result<()> {
    let spawn = |name: &str, work: Box<dyn FnOnce(Arc<Port>) + Send>| {
        let port = Arc::clone(port);
        let builder = thread::Builder::new().name(name.into());
        builder.spawn(move || work(port)).map(drop)
    };
    let stop_on_signal = move |port: Arc<Port>| {
        let _ = signals.recv();
        tracing::info!("stopping");
        // The main thread reports the outcome.
        let _ = port.node.running.shutdown();
    };
    spawn("status", Box::new(|port| watch(&port.node)))?;
    spawn("stop", Box::new(stop_on_signal))?;
    if let Some(listener) = scrapers {
        metrics::start(Arc::clone(port), listener)?;
    }
    port.start(clients)
}
