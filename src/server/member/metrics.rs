//! The metrics of a node, in Prometheus's text format, version 0.0.4.
//!
//! | metric | type | labels | value |
//! |---|---|---|---|
//! | `quorate_info` | gauge | `protocol`, `version`, `node` | 1 |
//! | `quorate_messages_received_total` | counter | `type` | messages passed to the machine |
//! | `quorate_messages_sent_total` | counter | `type` | messages passed to the transport |
//! | `quorate_events_total` | counter | `type` | events of the machine: replies, elections, decisions |
//! | `quorate_messages_lost_total` | counter | `why` | messages not sent, or dropped by an injected fault |
//! | `quorate_datagrams_received_total` | counter | | datagrams, valid or not |
//! | `quorate_datagrams_dropped_total` | counter | `reason` | datagrams without a message for this node |
//! | `quorate_datagrams_sent_total` | counter | | datagrams passed to the kernel |
//! | `quorate_sent_bytes_total` | counter | | their bytes, without the headers of UDP and IP |
//! | `quorate_loop_batches_total` | counter | | batches of the event loop with at least one step |
//! | `quorate_commits_total` | counter | | batches that changed durable state |
//! | `quorate_loop_batch_seconds` | histogram | | duration of a batch, without the disk |
//! | `quorate_timer_lateness_seconds` | histogram | | delay between a timer's deadline and its firing |
//! | `quorate_flush_seconds` | histogram | | duration of writing and flushing a commit group |
//! | `quorate_flushed_batches` | histogram | | batches in a commit group |
//! | `quorate_batches_in_flight` | gauge | | batches that wait for the disk |
//! | `quorate_insecure` | gauge | | 1 if members run without keys, else 0 |
//! | `quorate_channels` | gauge | | members with a protected channel to this one |
//! | `quorate_journal_commits` | gauge | | commits since the node was bootstrapped |
//! | `quorate_journal_bytes` | gauge | | length of the journal |
//! | `quorate_failed_snapshots` | gauge | | snapshots that could not be written since the start |
//! | `quorate_client_connections` | gauge | | open connections at the client port |
//! | `quorate_client_connections_max` | gauge | | limit of clients' connections |
//! | `quorate_commands_total` | counter | `command` | answered commands of clients |
//! | `quorate_command_errors_total` | counter | `command`, `code` | those answered by an error |
//! | `quorate_command_duration_seconds` | histogram | `command` | time until the reply |
//! | `quorate_log_lines_dropped_total` | counter | | lines of the log that its reader did not take in time |
//! | `quorate_calls_waiting` | gauge | | calls of clients without an answer yet |
//! | `quorate_state` | gauge | `what` | numbers of the protocol's state, such as `term` |
//! | `quorate_stored` | gauge | `what` | items that the node keeps besides live data, such as `tombstones` |
//! | `quorate_uncollected` | gauge | | those of them that it has yet to free: 0 in an idle, healthy cluster |
//! | `quorate_state_info` | gauge | `what`, `value` | words of the protocol's state, such as `role`; 1 |
//!
//! Machines do not know of metrics: messages and events are counted by the names of their variants.
//! With `--log events` each event is also a log line.

use std::time::Duration;

use prometheus::proto::{self, LabelPair, Metric, MetricFamily, MetricType};
use prometheus::{HistogramOpts, HistogramVec, IntCounterVec, Opts, Registry, TextEncoder};
use quorate_machine::NodeId;
use quorate_runtime::Histogram;
use quorate_runtime::journal::JournalStatistics;
use quorate_runtime::net::{Counters, Refusal, Transport};

use super::status::Status;
use super::watch::{TypeCounts, Watch};
use crate::served::{Figure, Line, Stored};

/// The upper bounds of the buckets for command durations, in seconds. They range from the duration
/// of a local read to that of a timeout.
const COMMAND_BUCKETS: [f64; 15] = [
    0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0,
];
/// The maximum length of an error code, in bytes. A longer first word is not taken for a code.
const CODE_BYTES_MAX: usize = 16;
/// The runtime's histograms count times in microseconds.
const MICROS_PER_SECOND: f64 = 1e6;

/// The metrics of clients' commands. Clones share their counts.
#[derive(Clone, Debug)]
pub struct CommandMetrics {
    registry: Registry,
    commands: IntCounterVec,
    errors: IntCounterVec,
    durations: HistogramVec,
}

impl Default for CommandMetrics {
    fn default() -> Self {
        Self::register().expect("the names are valid and distinct")
    }
}

impl CommandMetrics {
    fn register() -> prometheus::Result<Self> {
        let commands = Opts::new("quorate_commands_total", "Answered commands of clients.");
        let errors = Opts::new(
            "quorate_command_errors_total",
            "Commands that were answered by an error, by its code.",
        );
        let durations = HistogramOpts::new(
            "quorate_command_duration_seconds",
            "Time from a command to its reply.",
        );
        let metrics = Self {
            registry: Registry::new(),
            commands: IntCounterVec::new(commands, &["command"])?,
            errors: IntCounterVec::new(errors, &["command", "code"])?,
            durations: HistogramVec::new(durations.buckets(COMMAND_BUCKETS.into()), &["command"])?,
        };
        let registry = &metrics.registry;
        registry.register(Box::new(metrics.commands.clone()))?;
        registry.register(Box::new(metrics.errors.clone()))?;
        registry.register(Box::new(metrics.durations.clone()))?;
        Ok(metrics)
    }

    /// Counts an answered command. `error` is the code of its error, such as `BUSY`, or the whole
    /// text, which begins with the code.
    pub fn observe(&self, command: &'static str, error: Option<&str>, took: Duration) {
        self.commands.with_label_values(&[command]).inc();
        let durations = self.durations.with_label_values(&[command]);
        durations.observe(took.as_secs_f64());
        if let Some(error) = error {
            self.errors.with_label_values(&[command, code(error)]).inc();
        }
    }

    /// Renders these metrics in Prometheus's text format, together with the number of client
    /// connections and its limit.
    pub fn page(&self, connections: usize, connections_max: usize) -> String {
        let mut families = Families(self.registry.gather());
        families.gauge(
            "quorate_client_connections",
            "Open connections at the client port.",
            connections as u64,
        );
        families.gauge(
            "quorate_client_connections_max",
            "The limit of clients' connections.",
            connections_max as u64,
        );
        families.encode()
    }
}

/// Renders the metric of the process's log.
pub(crate) fn log_page(dropped_lines: usize) -> String {
    let mut families = Families(Vec::new());
    families.counter(
        "quorate_log_lines_dropped_total",
        "Lines of the log that its reader did not take in time.",
        dropped_lines as u64,
    );
    families.encode()
}

/// Returns the code with which an error text begins, or `ERR` if it begins with no code. Using the
/// whole text as a label would create a time series for each distinct message.
fn code(error: &str) -> &str {
    let word = error.split_once(' ').map_or(error, |(word, _)| word);
    let is_code = (1..=CODE_BYTES_MAX).contains(&word.len())
        && word.bytes().all(|byte| byte.is_ascii_uppercase());
    if is_code { word } else { "ERR" }
}

/// The measurements of a member at one moment. The event loop counts in plain integers, which are
/// converted to metrics only when the metrics are scraped.
pub(crate) struct Scrape<'a> {
    pub(crate) node: NodeId,
    pub(crate) has_keys: bool,
    pub(crate) channels: usize,
    pub(crate) counters: &'a Counters,
    pub(crate) watch: &'a Watch,
    pub(crate) batch_times: &'a Histogram,
    pub(crate) timer_lateness: &'a Histogram,
    /// `None` if the member has no disk.
    pub(crate) journal: Option<JournalStatistics>,
    pub(crate) calls_waiting: usize,
    pub(crate) status: &'a Status,
    pub(crate) stored: &'a [Stored],
}

impl Scrape<'_> {
    /// The text of the member's metrics.
    pub(crate) fn page(&self) -> String {
        let mut families = Families(Vec::new());
        self.add_member(&mut families);
        self.add_state(&mut families);
        add_messages(&mut families, self.counters, self.watch);
        add_datagrams(&mut families, self.counters);
        if let Some(journal) = &self.journal {
            add_journal(&mut families, journal);
        }
        families.encode()
    }

    fn add_member(&self, families: &mut Families) {
        let node = self.node.0.to_string();
        let labels = [
            ("protocol", self.status.protocol.as_str()),
            ("version", env!("CARGO_PKG_VERSION")),
            ("node", &node),
        ];
        families.gauges(
            "quorate_info",
            "The member's protocol, version and id. Always 1.",
            [gauge(&labels, 1)],
        );
        families.gauge(
            "quorate_insecure",
            "1 if the members run without keys, else 0.",
            u64::from(!self.has_keys),
        );
        families.gauge(
            "quorate_channels",
            "Members with a protected channel to this one.",
            self.channels as u64,
        );
        families.gauge(
            "quorate_calls_waiting",
            "Calls of clients without an answer yet.",
            self.calls_waiting as u64,
        );
        families.counter(
            "quorate_loop_batches_total",
            "Batches of the event loop with at least one step.",
            self.counters.batches,
        );
        families.counter(
            "quorate_commits_total",
            "Batches that changed durable state.",
            self.counters.commits,
        );
        families.histogram(
            "quorate_loop_batch_seconds",
            "Duration of a batch, without the disk.",
            self.batch_times,
            MICROS_PER_SECOND,
        );
        families.histogram(
            "quorate_timer_lateness_seconds",
            "Delay between a timer's deadline and its firing.",
            self.timer_lateness,
            MICROS_PER_SECOND,
        );
    }

    fn add_state(&self, families: &mut Families) {
        let mut numbers = Vec::new();
        let mut words = Vec::new();
        let ready = self.status.ready_line();
        for Line { name, figure } in self.status.state_lines().iter().chain([&ready]) {
            match figure {
                Figure::Number(number) => numbers.push(gauge(&[("what", name)], *number)),
                Figure::Text(text) => words.push(gauge(&[("what", name), ("value", text)], 1)),
            }
        }
        families.gauges(
            "quorate_state",
            "Numbers of the protocol's state, such as the term.",
            numbers,
        );
        families.gauges(
            "quorate_state_info",
            "Words of the protocol's state, such as the role. Always 1.",
            words,
        );
        families.gauges(
            "quorate_stored",
            "Items that the member keeps besides live data, such as tombstones.",
            self.stored
                .iter()
                .map(|it| gauge(&[("what", it.name)], it.count as u64)),
        );
        families.gauge(
            "quorate_uncollected",
            "Stored items that the member has yet to free: 0 in an idle, healthy cluster.",
            self.status.uncollected as u64,
        );
    }
}

/// The counters of a member in one line, for its log.
pub fn summary(counters: &Counters) -> String {
    let dropped = Refusal::ALL.map(|refusal| (counters.dropped(refusal), refusal));
    let mut line = format!(
        "{} messages in, {} out, {} batches, {} commits, {} datagrams dropped",
        counters.messages_in,
        counters.messages_out,
        counters.batches,
        counters.commits,
        dropped.iter().map(|(count, _)| count).sum::<u64>(),
    );
    for (number, (count, refusal)) in dropped.iter().filter(|(n, _)| *n > 0).enumerate() {
        let separator = if number == 0 { ": " } else { ", " };
        line += &format!("{separator}{count} {refusal}");
    }
    for (count, what) in [
        (
            counters.messages_lost,
            "dropped for lack of room or as repetitions",
        ),
        (counters.messages_unaddressed, "for unknown addresses"),
        (counters.messages_unsendable, "too long to send"),
        (counters.messages_withheld, "too new for their receivers"),
        (counters.messages_cut, "cut off on purpose"),
    ] {
        if count > 0 {
            line += &format!(", {count} messages {what}");
        }
    }
    line
}

fn add_messages(families: &mut Families, counters: &Counters, watch: &Watch) {
    let by_type = |counts: &TypeCounts| -> Vec<Metric> {
        let metric = |(name, count)| counter(&[("type", name)], count);
        counts.iter().map(metric).collect()
    };
    families.counters(
        "quorate_messages_received_total",
        "Messages passed to the machine.",
        by_type(&watch.received),
    );
    families.counters(
        "quorate_messages_sent_total",
        "Messages passed to the transport.",
        by_type(&watch.sent),
    );
    families.counters(
        "quorate_events_total",
        "Events of the machine, such as replies, elections and decisions.",
        by_type(&watch.events),
    );
    let lost = |why, count| counter(&[("why", why)], count);
    families.counters(
        "quorate_messages_lost_total",
        "Messages that were not sent, or were dropped by an injected fault.",
        [
            lost("no room or repeated", counters.messages_lost),
            lost("unknown address", counters.messages_unaddressed),
            lost("too long", counters.messages_unsendable),
            lost("too new for the receiver", counters.messages_withheld),
            lost("cut off on purpose", counters.messages_cut),
        ],
    );
}

fn add_datagrams(families: &mut Families, counters: &Counters) {
    families.counter(
        "quorate_datagrams_received_total",
        "Datagrams received, valid or not.",
        counters.datagrams_in,
    );
    families.counters(
        "quorate_datagrams_dropped_total",
        "Datagrams without a message for this member.",
        Refusal::ALL.map(|it| counter(&[("reason", &it.to_string())], counters.dropped(it))),
    );
    families.counter(
        "quorate_datagrams_sent_total",
        "Datagrams passed to the kernel.",
        counters.datagrams_out,
    );
    families.counter(
        "quorate_sent_bytes_total",
        "Bytes of the datagrams sent, without the headers of UDP and IP.",
        counters.bytes_out,
    );
}

fn add_journal(families: &mut Families, journal: &JournalStatistics) {
    families.histogram(
        "quorate_flush_seconds",
        "Duration of writing and flushing a commit group.",
        &journal.flush_times,
        MICROS_PER_SECOND,
    );
    families.histogram(
        "quorate_flushed_batches",
        "Batches in a commit group.",
        &journal.group_sizes,
        1.0,
    );
    families.gauge(
        "quorate_journal_commits",
        "Commits since the member was bootstrapped.",
        journal.commits,
    );
    families.gauge(
        "quorate_journal_bytes",
        "Length of the journal.",
        journal.bytes,
    );
    families.gauge(
        "quorate_failed_snapshots",
        "Snapshots that could not be written since the start.",
        journal.failed_snapshots,
    );
    families.gauge(
        "quorate_batches_in_flight",
        "Batches that wait for the disk.",
        journal.batches_in_flight as u64,
    );
}

/// The counts that a member's status repeats from its metrics.
pub(super) fn counts(
    transport: &Transport,
    journal: Option<&JournalStatistics>,
    stored: &[Stored],
) -> Vec<Line> {
    let counters = &transport.counters;
    let mut counts = journal.map_or_else(Vec::new, |journal| {
        vec![
            Line::number("journal_commits", journal.commits),
            Line::number("journal_bytes", journal.bytes),
            Line::number("failed_snapshots", journal.failed_snapshots),
            Line::count("batches_in_flight", journal.batches_in_flight),
        ]
    });
    counts.extend([
        Line::number("messages_in", counters.messages_in),
        Line::number("messages_out", counters.messages_out),
        Line::number("messages_cut", counters.messages_cut),
        Line::number("batches", counters.batches),
        Line::count("channels", transport.connected()),
    ]);
    for Stored { name, count, .. } in stored {
        counts.push(Line::count(&format!("stored_{name}"), *count));
    }
    counts
}

/// Metrics in the data model of the `prometheus` crate. The model is built directly, because that
/// crate's own metric types cannot import a histogram that was counted elsewhere.
struct Families(Vec<MetricFamily>);

impl Families {
    fn counter(&mut self, name: &str, help: &str, value: u64) {
        self.counters(name, help, [counter(&[], value)]);
    }

    fn counters(&mut self, name: &str, help: &str, metrics: impl IntoIterator<Item = Metric>) {
        self.add(name, help, MetricType::COUNTER, Vec::from_iter(metrics));
    }

    fn gauge(&mut self, name: &str, help: &str, value: u64) {
        self.gauges(name, help, [gauge(&[], value)]);
    }

    fn gauges(&mut self, name: &str, help: &str, metrics: impl IntoIterator<Item = Metric>) {
        self.add(name, help, MetricType::GAUGE, Vec::from_iter(metrics));
    }

    /// Adds a histogram. Its values are divided by `scale` to get the metric's unit, for example by
    /// a million to turn microseconds into seconds.
    fn histogram(&mut self, name: &str, help: &str, counted: &Histogram, scale: f64) {
        let buckets = counted.cumulative().map(|(bound, count)| {
            let mut bucket = proto::Bucket::default();
            bucket.set_upper_bound(float(bound) / scale);
            bucket.set_cumulative_count(count);
            bucket
        });
        let mut histogram = proto::Histogram::default();
        histogram.set_bucket(buckets.collect());
        histogram.set_sample_count(counted.total());
        histogram.set_sample_sum(float(counted.sum()) / scale);
        let mut metric = Metric::default();
        metric.set_histogram(histogram);
        self.add(name, help, MetricType::HISTOGRAM, vec![metric]);
    }

    fn add(&mut self, name: &str, help: &str, kind: MetricType, metrics: Vec<Metric>) {
        // The encoder refuses a family without a value.
        if metrics.is_empty() {
            return;
        }
        let mut family = MetricFamily::default();
        family.set_name(name.into());
        family.set_help(help.into());
        family.set_field_type(kind);
        family.set_metric(metrics);
        self.0.push(family);
    }

    fn encode(&self) -> String {
        let text = TextEncoder::new().encode_to_string(&self.0);
        text.expect("each family has a name and a value")
    }
}

fn counter(labels: &[(&str, &str)], value: u64) -> Metric {
    let mut counter = proto::Counter::default();
    counter.set_value(float(value));
    let mut metric = labelled(labels);
    metric.set_counter(counter);
    metric
}

fn gauge(labels: &[(&str, &str)], value: u64) -> Metric {
    let mut gauge = proto::Gauge::default();
    gauge.set_value(float(value));
    let mut metric = labelled(labels);
    metric.set_gauge(gauge);
    metric
}

fn labelled(labels: &[(&str, &str)]) -> Metric {
    let pairs = labels.iter().map(|&(name, value)| {
        let mut pair = LabelPair::default();
        pair.set_name(name.into());
        pair.set_value(value.into());
        pair
    });
    Metric::from_label(pairs.collect())
}

#[expect(clippy::cast_precision_loss, reason = "Prometheus stores floats")]
fn float(value: u64) -> f64 {
    value as f64
}
