//! Finds the client requests that repeat an earlier one.

use crate::compact_debug::{compact, field};
use crate::counterexample::{AnswerKind, Request};

/// The relation of a request to the first one that it repeats.
pub(super) enum Repetition<'a> {
    /// The client makes the very same call again, which has had no reply.
    Attempt(&'a Request),
    /// A new call has the same request id, and the same operation.
    Retry(&'a Request),
    /// A new call has the same request id, but another operation.
    SameId(&'a Request),
}

impl<'a> Repetition<'a> {
    /// Returns `None` unless `request` repeats an earlier one of the `requests`.
    pub(super) fn of(requests: &'a [Request], request: &Request) -> Option<Self> {
        let call = request.call.value.as_str();
        let is_earlier = |other: &&Request| other.call.time < request.call.time;
        let mut earlier = requests.iter().take_while(is_earlier);
        let Some(id) = field(call, "request_id") else {
            let first = earlier.find(|other| {
                (other.client, other.call.value.as_str()) == (request.client, call)
                    && other.outcome() != Some(AnswerKind::Reply)
            });
            return first.map(Self::Attempt);
        };
        let first = earlier.find(|other| field(&other.call.value, "request_id") == Some(id))?;
        let operation = |text: &str| compact(field(text, "operation").unwrap_or(text));
        Some(if operation(&first.call.value) == operation(call) {
            Self::Retry(first)
        } else {
            Self::SameId(first)
        })
    }

    /// The words that follow the request in its bar.
    pub(super) fn words(&self) -> String {
        match self {
            Self::Attempt(first) | Self::Retry(first) => {
                format!(", a retry of step {}", first.call.step)
            }
            Self::SameId(first) => format!(", with the request id of step {}", first.call.step),
        }
    }
}
