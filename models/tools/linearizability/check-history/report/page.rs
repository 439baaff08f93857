//! The data of the page that draws a history.

use serde_json::{Map, Value as Json, json};

use super::{Finding, Report};
use crate::history::{Outcome, Record};
use crate::value::{Numbers, Value, shortened};

/// The maximum number of operations on a page, since a browser takes minutes to load a million.
/// Operations that belong to findings are drawn even beyond this limit.
const OPERATIONS_MAX: usize = 20_000;
/// The maximum number of findings on a page.
const FINDINGS_MAX: usize = 200;

/// For each record in `records`, counts the positions in that list to the nearest *anchor*, and
/// stores the count in `distances` if it is smaller than the entry there. An anchor is a record
/// whose distance is 0.
fn spread(distances: &mut [usize], records: &[usize]) {
    let mut sweep = |records: &mut dyn Iterator<Item = &usize>| {
        let mut distance = usize::MAX;
        for &record in records {
            distance = if distances[record] == 0 {
                0
            } else {
                distance.saturating_add(1)
            };
            distances[record] = distances[record].min(distance);
        }
    };
    sweep(&mut records.iter());
    sweep(&mut records.iter().rev());
}

/// The indices of the records to draw, in ascending order.
///
/// Of a long history, these are the records closest to an operation of a finding. Distance is
/// counted in the order of calls, either among all operations or among those on the same key,
/// whichever gives less.
fn neighbourhood(records: &[Record], findings: &[Finding]) -> Vec<usize> {
    let mut by_call: Vec<usize> = (0..records.len()).collect();
    if records.len() <= OPERATIONS_MAX {
        return by_call;
    }
    by_call.sort_by_key(|&record| records[record].called);
    let mut distances = vec![usize::MAX; records.len()];
    for finding in findings {
        for &record in finding.operations.iter().chain(finding.order.last()) {
            distances[record] = 0;
        }
    }
    let anchors = distances.iter().filter(|distance| **distance == 0).count();
    spread(&mut distances, &by_call);
    let mut keys = Numbers::default();
    let mut by_key = Vec::new();
    for &record in &by_call {
        let key = keys.of(&records[record].key);
        by_key.resize_with(keys.values.len(), Vec::new);
        by_key[key].push(record);
    }
    for part in &by_key {
        spread(&mut distances, part);
    }
    // The sort is stable, so a history without findings shows its beginning.
    by_call.sort_by_key(|&record| distances[record]);
    by_call.truncate(OPERATIONS_MAX.max(anchors));
    by_call.sort_unstable();
    by_call
}

/// Encodes an operation for the page, with its times relative to `first`.
fn row(record: &Record, first: usize) -> Json {
    let outcome = match record.outcome {
        Outcome::Ok(_) | Outcome::Echo => "ok",
        Outcome::Failed => "failed",
        Outcome::Unknown => "unknown",
    };
    json!([
        record.client.to_string(),
        record.key.present().map(Value::to_string),
        record.called - first,
        record.returned.saturating_sub(first),
        outcome,
        shortened(record.to_string(), 400),
        record.place().to_string()
    ])
}

impl Report<'_> {
    /// A self-contained HTML page that draws the history. For a long history, the page has only the
    /// operations near the findings.
    pub fn html(&self) -> String {
        let history = self.history;
        let records = &history.records;
        let findings = &self.findings[..self.findings.len().min(FINDINGS_MAX)];
        let kept = neighbourhood(records, findings);
        // Times are made relative to the first event, because a JavaScript number cannot hold the
        // nanoseconds since 1970 exactly.
        let calls = records.iter().map(|record| record.called);
        let fault_times = history.faults.iter().map(|(time, _)| *time);
        let first = calls.chain(fault_times.clone()).min().unwrap_or(0);

        let mut data = self.json_with(findings, &|record| kept.binary_search(&record).ok());
        let mut omissions = Vec::new();
        if kept.len() < records.len() {
            let count = kept.len();
            let all = records.len();
            omissions.push(if findings.iter().all(Finding::is_general) {
                format!("the first {count} of {all} operations")
            } else {
                format!("the {count} of {all} operations that are closest to the findings")
            });
        }
        if findings.len() < self.findings.len() {
            let all = self.findings.len();
            omissions.push(format!("the first {FINDINGS_MAX} of {all} findings"));
        }
        data["omissions"] = omissions.into();
        data["operations"] = kept.iter().map(|&at| row(&records[at], first)).collect();
        data["faults"] = history
            .faults
            .iter()
            .map(|(time, text)| json!([time - first, shortened(text.clone(), 400)]))
            .collect();
        let times = kept
            .iter()
            .flat_map(|&at| [records[at].called, records[at].returned]);
        let reading = |time: usize| {
            let elapsed = history.clock.get(time)? - history.clock[0];
            Some((time.saturating_sub(first).to_string(), elapsed.into()))
        };
        let clock: Map<_, _> = times.chain(fault_times).filter_map(reading).collect();
        data["clock"] = clock.into();
        // The data stands inside a script element, which a `</script>` in a value would end.
        let data = data.to_string().replace('<', "\\u003c");
        include_str!("../page.html").replace("{{report}}", &data)
    }
}
