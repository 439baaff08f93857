//! The record of a run's requests and faults, and the judgement of its replies.

use std::fmt::{self, Display};
use std::sync::Arc;
use std::time::Duration;

use quorate_linearizability::{Operation, OperationId};
use quorate_machine::NodeId;
use quorate_machine::protocol::Answer;

use crate::totals::{Count, Totals};
use crate::violation::Violation;
use crate::workload::{DynWorkload, RequestKey};

/// The number of events that are printed with a violation.
const EXCERPT_EVENTS: usize = 40;

/// The requests, outcomes and faults of a run, in order. It prints one line for each. The alternate
/// form `{:#}` prints only the last 40 that led to the violation.
pub struct History {
    workload: Arc<dyn DynWorkload>,
    events: Vec<(Duration, Event)>,
    requests: Vec<Request>,
    /// The number of events up to the reply that no order explains, if there is one.
    violated_after: Option<usize>,
}

enum Event {
    /// The request with this number is made.
    Called(usize),
    Ended(usize),
    Note(String),
}

struct Request {
    key: RequestKey,
    node: NodeId,
    /// An index of `events`.
    called: usize,
    /// An index of `events`, and the outcome.
    ended: Option<(usize, Answer<String>)>,
}

impl History {
    pub(crate) fn new(workload: Arc<dyn DynWorkload>) -> Self {
        Self {
            workload,
            events: Vec::new(),
            requests: Vec::new(),
            violated_after: None,
        }
    }

    /// Records a request, which must not have been sent yet.
    pub(crate) fn call(
        &mut self,
        now: Duration,
        client: usize,
        position: usize,
        node: NodeId,
    ) -> RequestKey {
        let key = RequestKey {
            client,
            position,
            number: self.requests.len(),
        };
        self.requests.push(Request {
            key,
            node,
            called: self.events.len(),
            ended: None,
        });
        self.events.push((now, Event::Called(key.number)));
        key
    }

    pub(crate) fn end(&mut self, now: Duration, key: RequestKey, answer: Answer<String>) {
        self.requests[key.number].ended = Some((self.events.len(), answer));
        self.events.push((now, Event::Ended(key.number)));
    }

    /// Records a fault or its end, for the reader.
    pub(crate) fn note(&mut self, now: Duration, text: String) {
        self.events.push((now, Event::Note(text)));
    }

    /// The numbers of replies, refusals and unknown outcomes.
    pub(crate) fn totals(&self) -> Totals {
        let mut totals = Totals::default();
        for request in &self.requests {
            totals.add(match request.ended {
                Some((_, Answer::Reply(_))) => Count::Reply,
                Some((_, Answer::Refused)) => Count::Refusal,
                Some((_, Answer::Unknown)) | None => Count::UnknownOutcome,
            });
        }
        totals
    }

    /// Checks the replies. A refused request is left out, so any effect of it is a violation. A
    /// request with an unknown outcome may take effect at any time after its call, or never.
    pub(crate) fn check(&mut self) -> Result<(), Violation> {
        let operations: Vec<_> = (0..)
            .zip(&self.requests)
            .filter_map(|(id, request)| {
                let reply = match &request.ended {
                    Some((_, Answer::Refused)) => return None,
                    Some((at, Answer::Reply(reply))) => Some((*at, reply)),
                    Some((_, Answer::Unknown)) | None => None,
                };
                let call = (request.called, &request.key);
                Some(Operation::new(OperationId(id), call, reply))
            })
            .collect();
        let report = self.workload.check(&operations);
        let Some(violation) = report.violations.first() else {
            return report
                .undecided
                .map(Violation::Undecided)
                .map_or(Ok(()), Err);
        };
        let unexplained = &self.requests[violation.refutation.unexplained.0 as usize];
        self.violated_after = unexplained.ended.as_ref().map(|(at, _)| at + 1);
        let describe = |id: &OperationId| {
            let request = &self.requests[id.0 as usize];
            let ended = request.ended.as_ref().map_or(request.called, |(at, _)| *at);
            let [from, to] = [request.called, ended].map(|at| self.events[at].0.as_secs_f64());
            format!("{from:.4} to {to:.4} s: {}", self.outcome(request))
        };
        Err(Violation::NotLinearizable {
            conflict: violation.conflict.iter().map(describe).collect(),
        })
    }

    fn call_text(&self, request: &Request) -> String {
        let RequestKey { client, number, .. } = request.key;
        let text = self.workload.describe(request.key);
        format!("#{number} of client {client} at {}: {text}", request.node)
    }

    fn outcome(&self, request: &Request) -> String {
        let outcome = match &request.ended {
            Some((_, Answer::Reply(reply))) => reply,
            Some((_, Answer::Refused)) => "refused",
            Some((_, Answer::Unknown)) | None => "unknown",
        };
        format!("{} -> {outcome}", self.call_text(request))
    }
}

impl Display for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut shown = 0..self.events.len();
        if f.alternate() {
            shown.end = self.violated_after.unwrap_or(shown.end);
            shown.start = shown.end.saturating_sub(EXCERPT_EVENTS);
        }
        if shown.start > 0 {
            writeln!(f, "    ({} earlier events)", shown.start)?;
        }
        for (time, event) in &self.events[shown] {
            let text = match event {
                Event::Called(number) => self.call_text(&self.requests[*number]),
                Event::Ended(number) => self.outcome(&self.requests[*number]),
                Event::Note(text) => format!("* {text}"),
            };
            writeln!(f, "{:>10.4} s  {text}", time.as_secs_f64())?;
        }
        Ok(())
    }
}

impl fmt::Debug for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self:#}")
    }
}
