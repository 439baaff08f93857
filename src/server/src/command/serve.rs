//! The command `serve`.

use std::io;
use std::net::TcpListener;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use clap::Args;
use signal_hook::consts::{SIGINT, SIGTERM, SIGXFSZ};
use signal_hook::iterator::Signals;
use tracing::level_filters::LevelFilter;
use tracing_appender::non_blocking::{NonBlockingBuilder, WorkerGuard};

use super::{ConfigFile, configure, print};
use crate::config::{Config, resolve};
use crate::failure::Failure;
use crate::metrics;
use crate::node::Node;
use crate::port::Port;
use crate::service::Service;

/// The time between two looks at the status and the members.
const WATCH_INTERVAL: Duration = Duration::from_millis(500);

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
        let bind = |address, setting| {
            TcpListener::bind(address).map_err(|error| {
                Failure::Failed(format!(
                    "cannot listen on {address}: {error}\nFree that address, or change {setting}."
                ))
            })
        };
        // The ports open after the recovery, so that clients meanwhile turn to another node.
        let port = Arc::new(Port::new(Node::start(config, service)?, password));
        let clients = bind(address, "this node's `clients` in the config files")?;
        let scrapers = metrics_address
            .map(|address| bind(address, "`--metrics`, or `metrics` in the config file"))
            .transpose()?;
        start_threads(&port, clients, scrapers)
            .map_err(|error| Failure::Failed(format!("cannot start: {error}")))?;
        print(&greeting);

        let stopped = port.node.running.join();
        stopped.map_err(|stop| Failure::Failed(format!("the node has stopped: {stop}")))
    }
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

/// Logs the changes of the protocol's status, such as a new role. A brief one may be missed. Also
/// revokes the members that the log has removed.
fn watch(node: &Node) {
    let mut before = Vec::new();
    loop {
        // After a failure, the next round tries again.
        let _ = node.follow_log();
        if let Ok(status) = node.status() {
            let mut fields = status.protocol;
            fields.retain(|(_, value)| !value.is_number());
            for (name, value) in fields.iter().filter(|field| !before.contains(*field)) {
                tracing::info!("{name}: {value}");
            }
            before = fields;
        }
        thread::sleep(WATCH_INTERVAL);
    }
}

fn start_threads(
    port: &Arc<Port>,
    clients: TcpListener,
    scrapers: Option<TcpListener>,
) -> io::Result<()> {
    let spawn = |name: &str, work: Box<dyn FnOnce(Arc<Port>) + Send>| {
        let port = Arc::clone(port);
        let builder = thread::Builder::new().name(name.into());
        builder.spawn(move || work(port)).map(drop)
    };
    let mut signals = Signals::new([SIGTERM, SIGINT])?;
    // If the disk hangs, so does the stop. A second signal then ends the process at once.
    let is_stopping = Arc::default();
    for signal in [SIGTERM, SIGINT] {
        signal_hook::flag::register_conditional_default(signal, Arc::clone(&is_stopping))?;
        signal_hook::flag::register(signal, Arc::clone(&is_stopping))?;
    }
    let stop_on_signal = move |port: Arc<Port>| {
        signals.forever().next();
        tracing::info!("stopping");
        // The main thread reports the outcome.
        let _ = port.node.running.shutdown();
    };
    spawn("status", Box::new(|port| watch(&port.node)))?;
    spawn("signals", Box::new(stop_on_signal))?;
    if let Some(listener) = scrapers {
        spawn(
            "metrics",
            Box::new(move |port| metrics::listen(&port, &listener)),
        )?;
    }
    port.start(clients)
}
