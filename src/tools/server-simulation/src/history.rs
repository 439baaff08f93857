//! The record of a run's requests and faults, and the judgement of its replies.

mod watching;

use std::fmt::{self, Display};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use quorate_linearizability::{Operation, OperationId};
use quorate_machine::NodeId;
use quorate_machine::protocol::Answer;

use crate::totals::{Count, Totals};
use crate::violation::Violation;
use crate::workload::{DynWorkload, RequestKey};
use watching::Watching;

/// The number of events that are printed with a violation.
const EXCERPT_EVENTS: usize = 40;

/// The requests, outcomes and faults of a run, in order. It prints one line for each. The alternate
/// form `{:#}` prints only the last 40 that led to the violation.
pub struct History {
    workload: Arc<dyn DynWorkload>,
    events: Vec<(Duration, Event)>,
    requests: Vec<Request>,
    /// The number of events up to the violation, if there is one.
    violated_after: Option<usize>,
    /// The number of a request that was executed although the first of its pipeline was refused.
    pub(crate) after_refusal: Option<usize>,
    watching: Option<Watching>,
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
    /// The number of the first request of its pipeline, if it is in one.
    pipeline: Option<usize>,
    /// An index of `events`.
    called: usize,
    /// An index of `events`, and the outcome.
    ended: Option<(usize, Answer<String>)>,
}

impl History {
    pub(crate) fn new(workload: Arc<dyn DynWorkload>) -> Self {
        Self {
            watching: workload.watch().map(Watching::new),
            workload,
            events: Vec::new(),
            requests: Vec::new(),
            violated_after: None,
            after_refusal: None,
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
            pipeline: None,
            called: self.events.len(),
            ended: None,
        });
        self.events.push((now, Event::Called(key.number)));
        key
    }

    /// Records requests that will be sent on one connection, without waiting for their replies.
    pub(crate) fn call_pipeline(
        &mut self,
        now: Duration,
        client: usize,
        positions: Range<usize>,
        node: NodeId,
    ) -> Vec<RequestKey> {
        let first = self.requests.len();
        let keys = positions
            .map(|position| self.call(now, client, position, node))
            .collect();
        for request in &mut self.requests[first..] {
            request.pipeline = Some(first);
        }
        keys
    }

    pub(crate) fn end(&mut self, now: Duration, key: RequestKey, answer: Answer<String>) {
        self.requests[key.number].ended = Some((self.events.len(), answer));
        self.events.push((now, Event::Ended(key.number)));
    }

    /// Records a fault or its end, for the reader.
    pub(crate) fn note(&mut self, now: Duration, text: String) {
        self.events.push((now, Event::Note(text)));
    }

    /// The numbers of replies, refusals, unknown outcomes and pipelines.
    pub(crate) fn totals(&self) -> Totals {
        let mut totals = Totals::default();
        for request in &self.requests {
            totals.add(match request.ended {
                Some((_, Answer::Reply(_))) => Count::Reply,
                Some((_, Answer::Refused)) => Count::Refusal,
                Some((_, Answer::Unknown)) | None => Count::UnknownOutcome,
            });
            if request.pipeline == Some(request.key.number) {
                totals.add(Count::Pipeline);
            }
        }
        totals
    }

    /// Checks the replies. A refused request is left out, so any effect of it is a violation. A
    /// request with an unknown outcome may take effect at any time after its call, or never, but
    /// not after a later request of its pipeline.
    pub(crate) fn check(&mut self) -> Result<(), Violation> {
        self.watch_the_rest()?;
        if let Some(request) = self.after_refusal.map(|number| &self.requests[number]) {
            self.violated_after = request.ended.as_ref().map(|(at, _)| at + 1);
            return Err(Violation::RanAfterRefusal(self.outcome(request)));
        }
        let operations: Vec<_> = (0..)
            .zip(&self.requests)
            .filter_map(|(id, request)| {
                let reply = match &request.ended {
                    Some((_, Answer::Refused)) => return None,
                    Some((at, Answer::Reply(reply))) => Some((*at, reply)),
                    Some((_, Answer::Unknown)) | None => None,
                };
                let call = (request.called, &request.key);
                Some(Operation {
                    pipeline: request.pipeline,
                    ..Operation::new(OperationId(id), call, reply)
                })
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
        let pipeline = request
            .pipeline
            .map_or_default(|first| format!(", in the pipeline from #{first}"));
        let node = request.node;
        format!("#{number} of client {client} at {node}{pipeline}: {text}")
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

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use fastrand::Rng;
    use quorate_machine::NodeSet;

    use super::*;
    use crate::workload::Workload;
    use Command::{Get, Incr, Set};

    const NOW: Duration = Duration::ZERO;
    const NODE: NodeId = NodeId(0);
    const UNKNOWN: Answer<u64> = Answer::Unknown;

    #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
    enum Command {
        Get,
        Set(u64),
        Incr,
    }

    /// Every command replies with the new value.
    fn apply(value: &mut u64, command: Command) -> u64 {
        match command {
            Get => {}
            Set(new) => *value = new,
            Incr => *value += 1,
        }
        *value
    }

    fn history(workload: Workload<Command>) -> History {
        let workload = workload.linearizable(|_| (), |value, command| apply(value, *command));
        History::new(Arc::new(workload))
    }

    fn end(history: &mut History, key: RequestKey, answer: &Answer<u64>) {
        let answer = match answer {
            Answer::Reply(value) => Answer::Reply(value.to_string()),
            Answer::Refused => Answer::Refused,
            Answer::Unknown => Answer::Unknown,
        };
        history.end(NOW, key, answer);
    }

    /// Checks a pipeline, after which another client reads the values `seen`, one after another.
    fn check(pipeline: &[(Command, Answer<u64>)], seen: &[u64]) -> Result<(), Violation> {
        let script = pipeline.iter().map(|(command, _)| *command).collect();
        let workload = Workload::default()
            .script(NodeSet::first(1), script)
            .script(NodeSet::first(1), vec![Get]);
        let mut history = history(workload);
        let keys = history.call_pipeline(NOW, 0, 0..pipeline.len(), NODE);
        for (key, (_, answer)) in keys.into_iter().zip(pipeline) {
            end(&mut history, key, answer);
        }
        for value in seen {
            let key = history.call(NOW, 1, 0, NODE);
            end(&mut history, key, &Answer::Reply(*value));
        }
        assert_eq!(history.totals()[Count::Pipeline], 1);
        history.check()
    }

    #[track_caller]
    fn conflict(outcome: Result<(), Violation>) -> Vec<String> {
        match outcome {
            Err(Violation::NotLinearizable { conflict }) => conflict,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_swapped_pair_is_refused() {
        let writes = [(Set(1), Answer::Reply(1)), (Set(2), Answer::Reply(2))];
        assert_eq!(check(&writes, &[2]), Ok(()));
        conflict(check(&writes, &[1]));

        let read_back = |value| [(Set(1), Answer::Reply(1)), (Get, Answer::Reply(value))];
        assert_eq!(check(&read_back(1), &[]), Ok(()));
        assert_eq!(
            conflict(check(&read_back(0), &[])),
            [
                "0.0000 to 0.0000 s: #0 of client 0 at n0, in the pipeline from #0: Set(1) -> 1",
                "0.0000 to 0.0000 s: #1 of client 0 at n0, in the pipeline from #0: Get -> 0",
            ]
        );
    }

    #[test]
    fn an_unknown_write_cannot_surface_after_a_later_request() {
        let overwritten = [(Set(1), UNKNOWN), (Set(2), Answer::Reply(2))];
        assert_eq!(check(&overwritten, &[2, 2]), Ok(()));
        conflict(check(&overwritten, &[2, 1]));

        let read_back = |value| [(Set(1), UNKNOWN), (Get, Answer::Reply(value))];
        assert_eq!(check(&read_back(1), &[1]), Ok(()));
        assert_eq!(check(&read_back(0), &[0]), Ok(()));
        conflict(check(&read_back(0), &[1]));
    }

    #[test]
    fn unknown_writes_surface_in_their_order_or_not_at_all() {
        let writes = [(Set(1), UNKNOWN), (Set(2), UNKNOWN), (Get, UNKNOWN)];
        for seen in [[0, 0, 0], [0, 1, 1], [0, 2, 2], [0, 1, 2]] {
            assert_eq!(check(&writes, &seen), Ok(()));
        }
        conflict(check(&writes, &[0, 2, 1]));
    }

    #[test]
    fn an_unknown_write_cannot_overtake_an_earlier_request() {
        let read_first = |value| [(Get, Answer::Reply(value)), (Set(1), UNKNOWN)];
        assert_eq!(check(&read_first(0), &[1]), Ok(()));
        conflict(check(&read_first(1), &[1]));
    }

    #[test]
    fn an_unknown_write_may_surface_after_a_refusal() {
        let writes = [(Set(1), UNKNOWN), (Set(2), Answer::Refused)];
        assert_eq!(check(&writes, &[0, 1]), Ok(()));
        conflict(check(&writes, &[0, 2]));
    }

    /// The history of four clients of a correct server. Now and then a client gives up, and the
    /// server goes on with some of its pipeline.
    fn long_history(seed: u64, command: fn(u64) -> Command) -> History {
        let workload = Workload::default().clients(4, NodeSet::first(1), command);
        let mut history = history(workload);
        let mut rng = Rng::with_seed(seed);
        let mut value = 0;
        // For each client, the requests that the server has yet to execute, and its unread replies.
        let mut connections = vec![(VecDeque::new(), VecDeque::new()); 4];
        for _ in 0..6000 {
            let client = rng.usize(..4);
            let (requests, replies) = &mut connections[client];
            if requests.is_empty() && replies.is_empty() {
                let length = if rng.u8(..4) == 0 {
                    rng.usize(2..=4)
                } else {
                    1
                };
                requests.extend(history.call_pipeline(NOW, client, 0..length, NODE));
            } else if rng.u8(..50) == 0 {
                // A request that the history never ends has an unknown outcome.
                replies.clear();
                for key in requests.drain(..).filter(|_| rng.bool()) {
                    apply(&mut value, command(key.number as u64));
                }
            } else if let Some(key) = requests.pop_front() {
                replies.push_back((key, apply(&mut value, command(key.number as u64))));
            } else if let Some((key, reply)) = replies.pop_front() {
                end(&mut history, key, &Answer::Reply(reply));
            }
        }
        history
    }

    /// The limit on the search is one of memory, so this needs no quick machine.
    #[test]
    fn a_long_history_with_unknown_outcomes_passes() {
        let unique = |number| [Set(number * 1000), Incr, Get][(number % 3) as usize];
        let repeated = |number| [Set(1), Get, Set(2), Set(3), Get][(number % 5) as usize];
        for seed in 0..5 {
            for command in [unique, repeated] {
                let mut history = long_history(seed, command);
                assert!(history.totals()[Count::UnknownOutcome] > 100);
                assert_eq!(history.check(), Ok(()), "seed {seed}");
            }
        }
    }

    /// Tries every order of the requests that are `left`, and may leave out those without a reply.
    fn has_order(value: u64, left: &[&Request], command: fn(u64) -> Command) -> bool {
        let reply = |request: &Request| match &request.ended {
            Some((at, Answer::Reply(reply))) => Some((*at, reply.clone())),
            _ => None,
        };
        let may_be_next = |next: &&Request| {
            let is_earlier = |other: &&Request| {
                reply(other).is_some_and(|(at, _)| at < next.called)
                    || (other.pipeline == next.pipeline && other.called < next.called)
            };
            let (skipped, mut rest): (Vec<_>, Vec<_>) = left.iter().copied().partition(is_earlier);
            rest.retain(|other| other.called != next.called);
            let mut value = value;
            let given = apply(&mut value, command(next.key.number as u64)).to_string();
            skipped.into_iter().all(|other| reply(other).is_none())
                && reply(next).is_none_or(|(_, reply)| reply == given)
                && has_order(value, &rest, command)
        };
        left.iter().all(|request| reply(request).is_none()) || left.iter().any(may_be_next)
    }

    #[test]
    fn the_check_agrees_with_brute_force() {
        let command = |number| [Set(1), Set(2), Get, Incr][Rng::with_seed(number).usize(..4)];
        let mut verdicts = [0; 2];
        for seed in 0..3000 {
            let mut rng = Rng::with_seed(seed);
            let mut history = history(Workload::default().clients(1, NodeSet::first(1), command));
            // A request's number determines its command, so these vary the commands that follow.
            let skipped = rng.usize(..50);
            for key in history.call_pipeline(NOW, 0, 0..skipped, NODE) {
                history.end(NOW, key, Answer::Refused);
            }
            let mut open = Vec::new();
            while history.requests.len() < skipped + 7 {
                open.extend(history.call_pipeline(NOW, 0, 0..rng.usize(1..=3), NODE));
                for key in open.extract_if(.., |_| rng.bool()).collect::<Vec<_>>() {
                    let mut value = rng.u64(..3);
                    let reply = apply(&mut value, command(key.number as u64));
                    end(&mut history, key, &Answer::Reply(reply));
                }
            }
            let requests: Vec<_> = history.requests[skipped..].iter().collect();
            let is_valid = has_order(0, &requests, command);
            assert_eq!(history.check().is_ok(), is_valid, "seed {seed}\n{history}");
            verdicts[usize::from(is_valid)] += 1;
        }
        assert!(verdicts.iter().all(|count| *count > 300), "{verdicts:?}");
    }
}
