//! The metrics of a node, in Prometheus's text format, version 0.0.4.
//!
//! | metric | type | labels | value |
//! |---|---|---|---|
//! | `quorate_info` | gauge | `protocol`, `version`, `node` | 1 |
//! | `quorate_messages_received_total` | counter | `type` | messages passed to the machine |
//! | `quorate_messages_sent_total` | counter | `type` | messages passed to the operating system |
//! | `quorate_events_total` | counter | `type` | events of the machine: replies, elections, decisions |
//! | `quorate_messages_lost_total` | counter | `why` | messages not sent, or dropped by an injected fault |
//! | `quorate_datagrams_received_total` | counter | | datagrams, valid or not |
//! | `quorate_datagrams_dropped_total` | counter | `reason` | datagrams without a message for this node |
//! | `quorate_parts_sent_total` | counter | | parts of messages longer than a datagram |
//! | `quorate_parts_received_total` | counter | | the same, received |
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
//! | `quorate_client_connections_max` | gauge | | places for clients |
//! | `quorate_calls_waiting` | gauge | | calls of clients without an answer yet |
//! | `quorate_state` | gauge | `what` | numbers of the protocol's state, such as `term` |
//! | `quorate_stored` | gauge | `what` | items that the node keeps besides live data, such as `tombstones` |
//! | `quorate_uncollected` | gauge | | those of them that it has yet to free: 0 in an idle, healthy cluster |
//! | `quorate_state_info` | gauge | `what`, `value` | words of the protocol's state, such as `role`; 1 |
//!
//! Machines do not know of metrics: messages and events are counted by the names of their variants. With
//! `--log events` each event is also a log line.

use std::collections::BTreeMap;
use std::fmt::{self, Debug, Write as _};
use std::time::Duration;

/// Upper bounds of a histogram's buckets. One more bucket has all larger values.
const BUCKETS: [u64; 12] = [
    50, 100, 200, 500, 1_000, 2_000, 5_000, 10_000, 20_000, 50_000, 100_000, 1_000_000,
];

/// A histogram of numbers, or of times in microseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Histogram {
    counts: [u64; BUCKETS.len() + 1],
    sum: u64,
}

impl Histogram {
    /// Counts a time.
    pub fn time(&mut self, time: Duration) {
        self.count(u64::try_from(time.as_micros()).unwrap_or(u64::MAX));
    }

    /// Counts a number.
    pub fn count(&mut self, value: u64) {
        let bucket = BUCKETS.partition_point(|bound| *bound < value);
        self.counts[bucket] += 1;
        self.sum = self.sum.saturating_add(value);
    }

    /// Count of all values.
    pub fn total(&self) -> u64 {
        self.counts.iter().sum()
    }
}

/// Counts of messages or events by type, the name of their variant.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TypeCounts(BTreeMap<String, u64>);

impl TypeCounts {
    /// Counts a message or an event.
    pub fn count(&mut self, message: &impl Debug) {
        let name = VariantName::of(message);
        let name = name.text();
        match self.0.get_mut(name) {
            Some(count) => *count += 1,
            None => drop(self.0.insert(name.into(), 1)),
        }
    }

    /// The count of this type.
    pub fn of(&self, name: &str) -> u64 {
        self.0.get(name).copied().unwrap_or(0)
    }
}

/// A writer that keeps the first word, which in `Debug` output is the variant's name.
#[derive(Default)]
struct VariantName {
    bytes: [u8; 32],
    length: usize,
}

/// The type of a message or an event: the name of its variant.
pub(super) fn type_of(what: &impl Debug) -> String {
    VariantName::of(what).text().into()
}

impl VariantName {
    fn of(what: &impl Debug) -> Self {
        let mut name = Self::default();
        // The error ends the formatting after the name.
        let _ = write!(name, "{what:?}");
        name
    }

    fn text(&self) -> &str {
        std::str::from_utf8(&self.bytes[..self.length]).unwrap_or("")
    }
}

impl fmt::Write for VariantName {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        for byte in text.bytes() {
            if !byte.is_ascii_alphanumeric() || self.length == self.bytes.len() {
                return Err(fmt::Error);
            }
            self.bytes[self.length] = byte;
            self.length += 1;
        }
        Ok(())
    }
}

/// A page of metrics.
#[derive(Debug, Default)]
pub struct Page(String);

impl Page {
    /// Writes a value of a metric. Write all values of one metric in succession.
    pub fn value(
        &mut self,
        name: &str,
        kind: &str,
        labels: &[(&str, &str)],
        value: impl fmt::Display,
    ) {
        let declares = format!("# TYPE {name} {kind}\n");
        if !self.0.contains(&declares) {
            self.0.push_str(&declares);
        }
        self.line(name, labels, value);
    }

    /// Writes counters by type.
    pub fn types(&mut self, name: &str, types: &TypeCounts) {
        for (of, count) in &types.0 {
            self.value(name, "counter", &[("type", of)], count);
        }
    }

    /// Writes a histogram of times, in seconds.
    pub fn times(&mut self, name: &str, histogram: &Histogram) {
        self.histogram(name, histogram, |micros| {
            format!("{}.{:06}", micros / 1_000_000, micros % 1_000_000)
        });
    }

    /// Writes a histogram of numbers.
    pub fn numbers(&mut self, name: &str, histogram: &Histogram) {
        self.histogram(name, histogram, |number| format!("{number}"));
    }

    /// The page's text.
    pub fn finish(self) -> String {
        self.0
    }

    fn histogram(&mut self, name: &str, histogram: &Histogram, shown: impl Fn(u64) -> String) {
        let _ = writeln!(self.0, "# TYPE {name} histogram");
        let mut below = 0;
        let bounds: Vec<String> = BUCKETS.iter().map(|bound| shown(*bound)).collect();
        let bounds = bounds.iter().map(String::as_str).chain(["+Inf"]);
        let bucket = format!("{name}_bucket");
        for (bound, count) in bounds.zip(histogram.counts) {
            below += count;
            self.line(&bucket, &[("le", bound)], below);
        }
        self.line(&format!("{name}_sum"), &[], shown(histogram.sum));
        self.line(&format!("{name}_count"), &[], below);
    }

    fn line(&mut self, name: &str, labels: &[(&str, &str)], value: impl fmt::Display) {
        self.0.push_str(name);
        for (number, (label, text)) in labels.iter().enumerate() {
            let opens = if number == 0 { '{' } else { ',' };
            // Escaped as the format requires.
            let text = text
                .replace('\\', "\\\\")
                .replace('"', "\\\"")
                .replace('\n', "\\n");
            let _ = write!(self.0, "{opens}{label}=\"{text}\"");
        }
        if !labels.is_empty() {
            self.0.push('}');
        }
        let _ = writeln!(self.0, " {value}");
    }
}
