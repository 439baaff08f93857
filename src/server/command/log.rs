//! The log of the `quorate` command: a `tracing` subscriber that writes to standard error.
//!
//! The libraries only emit events, so a program that embeds them may install any subscriber.
//!
//! A write to a pipe, a socket or a terminal blocks for as long as the reader does not read. So the
//! lines for those wait in a queue for a thread of their own, and are dropped if the queue is full.
//! A regular file has no reader to wait for. It is written directly, so that a kill loses no line.
//!
//! ```text
//! time=2026-01-31T12:00:00.000000Z level=info node=n0 event=ready message="n0 is ready"
//! ```

use std::fmt::{self, Write as _};
use std::io;
use std::sync::mpsc::channel;
use std::sync::{Arc, OnceLock};
use std::thread;
use std::time::Duration;

use clap::{Args, ValueEnum};
use tracing::field::{Field, Visit};
use tracing::level_filters::LevelFilter;
use tracing::{Event, Subscriber};
use tracing_appender::non_blocking::{ErrorCounter, NonBlockingBuilder, WorkerGuard};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::{self, FormatTime as _};
use tracing_subscriber::fmt::writer::BoxMakeWriter;
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::util::SubscriberInitExt as _;

/// The number of lines that may wait for the reader of the log.
const QUEUED_LINES_MAX: usize = 4096;
/// The longest time for which a member waits for a reader when it starts or ends.
const READER_WAIT_MAX: Duration = Duration::from_secs(1);

/// The command-line options that select what is logged on standard error, and in which format.
#[derive(Clone, Copy, Debug, Args)]
pub(super) struct LogOptions {
    /// The level of the log on standard error
    #[arg(long = "log", value_name = "LEVEL", value_enum, default_value_t = Level::Info)]
    log_level: Level,
    /// The format of each line of the log
    #[arg(long, value_name = "FORMAT", value_enum, default_value_t = Format::Text)]
    log_format: Format,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Level {
    /// Failures that need an operator
    Error,
    /// Also unreachable members, lost leaders and lost quorums
    Warn,
    /// Also elections, recoveries and changes of the members
    Info,
    /// As info, and each event of the protocol, with the keys and values of clients
    Events,
    /// As events, and details of the transport and of other libraries
    Debug,
    /// Everything, down to single packets
    Trace,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Format {
    /// Lines of key=value pairs
    Text,
    /// One JSON object on each line
    Json,
}

impl LogOptions {
    /// Installs the log for the whole process, unless the program has a subscriber of its own.
    pub(super) fn install(self) -> Log {
        let (writer, log) = if is_a_file() {
            (BoxMakeWriter::new(io::stderr), Log::default())
        } else {
            queued()
        };
        let registry = tracing_subscriber::registry().with(self.log_level.filter());
        // The layer writes each line in one call, so the lines of several processes do not mix. It
        // must not report a failed write, because it would use `eprintln!`, which panics if
        // standard error is broken.
        let layer = tracing_subscriber::fmt::layer()
            .with_writer(writer)
            .log_internal_errors(false);
        let _ = match self.log_format {
            Format::Text => registry.with(layer.event_format(KeyValue)).try_init(),
            Format::Json => registry.with(layer.json().flatten_event(true)).try_init(),
        };
        log
    }

    /// True if the log is in JSON, in which case nothing else should be written to standard error.
    pub(crate) fn is_json(self) -> bool {
        self.log_format == Format::Json
    }
}

/// The installed log. Dropping this writes the queued lines, if the reader takes them soon.
#[must_use = "the queued lines are written only while this exists"]
#[derive(Debug, Default)]
pub(super) struct Log {
    worker: Option<WorkerGuard>,
    /// The count of the dropped lines, if lines can be dropped.
    pub(super) dropped_lines: Option<ErrorCounter>,
}

impl Drop for Log {
    fn drop(&mut self) {
        // If the queue is full, the guard complains on standard output, which may be the same pipe.
        if let Some(worker) = self.worker.take() {
            unless_blocked(move || drop(worker));
        }
    }
}

/// Runs `write`, which writes to a standard stream, and stops waiting for it if the stream blocks.
pub(super) fn unless_blocked(write: impl FnOnce() + Send + 'static) {
    let (done, finished) = channel();
    // If there is no thread to be had, the sender is dropped, which ends the wait.
    let _ = thread::Builder::new().spawn(move || {
        write();
        done.send(())
    });
    let _ = finished.recv_timeout(READER_WAIT_MAX);
}

/// True if standard error is known to be a regular file.
fn is_a_file() -> bool {
    std::fs::metadata("/dev/stderr").is_ok_and(|it| it.is_file())
}

/// A writer to standard error that never blocks.
fn queued() -> (BoxMakeWriter, Log) {
    let counter = Arc::new(OnceLock::new());
    let output = Output {
        dropped_lines: Arc::clone(&counter),
        reported: 0,
    };
    let (writer, worker) = NonBlockingBuilder::default()
        .lossy(true)
        .buffered_lines_limit(QUEUED_LINES_MAX)
        .thread_name("log")
        .finish(output);
    let log = Log {
        worker: Some(worker),
        dropped_lines: Some(counter.get_or_init(|| writer.error_counter()).clone()),
    };
    (BoxMakeWriter::new(writer), log)
}

/// Standard error, as the thread of the log writes it.
struct Output {
    dropped_lines: Arc<OnceLock<ErrorCounter>>,
    /// The number of dropped lines that the log has mentioned.
    reported: usize,
}

impl io::Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        io::stderr().write(bytes)
    }

    /// The thread calls this whenever it has emptied the queue, so the report finds room there.
    fn flush(&mut self) -> io::Result<()> {
        let total = self.dropped_lines.get();
        let total = total.map_or(0, ErrorCounter::dropped_lines);
        let lines = total - std::mem::replace(&mut self.reported, total);
        if lines > 0 {
            tracing::error!(
                event = "log_dropped",
                lines,
                "{lines} lines of this log were dropped, because its reader did not take them"
            );
        }
        Ok(())
    }
}

impl Level {
    fn filter(self) -> Targets {
        // A target is matched by its prefix, so this covers all of our crates. Other crates are
        // left out: quinn, for example, warns about single packets, so an outsider could fill the
        // log.
        let ours = |level: LevelFilter| Targets::new().with_target("quorate", level);
        match self {
            Self::Error => ours(LevelFilter::ERROR),
            Self::Warn => ours(LevelFilter::WARN),
            Self::Info => ours(LevelFilter::INFO),
            Self::Events => {
                ours(LevelFilter::INFO).with_target("quorate_server::events", LevelFilter::DEBUG)
            }
            Self::Debug => Targets::new().with_default(LevelFilter::DEBUG),
            Self::Trace => Targets::new().with_default(LevelFilter::TRACE),
        }
    }
}

/// The text format, known as logfmt. Unlike the default format of `tracing_subscriber`, it quotes
/// only the values that need quotes, and no value can begin a new line.
struct KeyValue;

impl<S, N> FormatEvent<S, N> for KeyValue
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(
        &self,
        _: &FmtContext<'_, S, N>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        let metadata = event.metadata();
        let level = metadata.level().as_str().to_ascii_lowercase();
        writer.write_str("time=")?;
        time::SystemTime.format_time(&mut writer)?;
        write!(writer, " level={level}")?;
        if !metadata.target().starts_with("quorate") {
            write!(writer, " target={}", metadata.target())?;
        }
        let mut fields = Fields::default();
        event.record(&mut fields);
        writeln!(writer, "{} message={:?}", fields.pairs, fields.message)
    }
}

/// The fields of one event as text.
#[derive(Default)]
struct Fields {
    /// All fields except the message, as `key=value` pairs that are each preceded by a space.
    pairs: String,
    message: String,
}

impl Visit for Fields {
    fn record_str(&mut self, field: &Field, value: &str) {
        let is_plain = |byte: u8| byte.is_ascii_graphic() && !b"\"=\\".contains(&byte);
        // Writing to a string cannot fail.
        let _ = match field.name() {
            "message" => self.message.write_str(value),
            name if value.bytes().all(is_plain) => write!(self.pairs, " {name}={value}"),
            name => write!(self.pairs, " {name}={value:?}"),
        };
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.record_str(field, &format!("{value:?}"));
    }
}
