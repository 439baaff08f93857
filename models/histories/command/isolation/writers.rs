//! The search for the writers of values that were written more than once.
//!
//! Each read of such a value poses a *question*, and choosing its writer is an *answer*. A read
//! without an answer is left out of the check, so an anomaly that appears under some answers
//! remains when more are added.
//!
//! The search gives the likeliest answers in batches that double while no anomaly appears and halve
//! when one does, and it backtracks over single answers. When every answer to a question has
//! failed, the search asks that question first after backtracking, which skips the answers that had
//! no part in the failure (Lecoutre et al., *Reasoning from last conflict(s) in constraint
//! programming*, AIJ 173, 2009).

use std::cmp::Reverse;

use quorate_histories::Limit;

use super::anomaly::{Anomaly, AnomalyKind};
use super::decision::{Order, decide};
use super::effort::Effort;
use super::history::{Header, History, NONE};
use super::level::{ClientOrder, Isolation};
use super::observations::{Answers, Observations, Place, Question};
use super::resolution::observe;

/// A read with several possible writers, and how many of them have been tried without success.
struct Attempt {
    question: Question,
    failures: usize,
}

/// The possible writer at this `rank` of likelihood, where rank 0 is the likeliest.
fn answer(history: &History, level: Isolation, question: &Question, rank: usize) -> Option<u32> {
    let reader = history.header(question.reader);
    let is_possible = |&writer: &u32| match question.place {
        Place::Register { .. } if writer == NONE => true,
        Place::Register { .. } => {
            let is_later = Some(history.header(writer).called_at) > reader.returned_at();
            writer != question.reader
                && !(is_later && level.client_order() == ClientOrder::RealTime)
        }
        Place::List { .. } | Place::DirtyList { .. } => true,
    };
    let unlikeliness = |&writer: &u32| {
        let header = (writer != NONE).then(|| history.header(writer));
        let time = header.map_or(0, Header::likely_time);
        let is_doubtful = header.is_some_and(|header| header.returned_at().is_none());
        match question.place {
            // A read of a register usually returns a value that was written shortly before.
            Place::Register { .. } => {
                let is_later =
                    header.is_some_and(|header| Some(header.called_at) > reader.returned_at());
                (is_later, time.abs_diff(reader.called_at), Reverse(writer))
            }
            // The next value of a list usually comes from the earliest remaining append.
            Place::List { .. } | Place::DirtyList { .. } => (is_doubtful, time, Reverse(writer)),
        }
    };
    let mut writers: Vec<u32> = question
        .writers
        .iter()
        .copied()
        .filter(is_possible)
        .collect();
    (rank < writers.len()).then(|| *writers.select_nth_unstable_by_key(rank, unlikeliness).1)
}

/// Searches for writers, and an order of commits, that meet the level. If there are none, returns
/// an anomaly that names the read at which the search last failed.
///
/// `open` must be the observations made without any answers. The caller is responsible for
/// reporting the anomalies that `open` already contains.
pub(super) fn search(
    open: &Observations<'_>,
    level: Isolation,
    effort: &mut Effort,
) -> Result<Result<Order, Anomaly>, Limit> {
    let history = open.timeline.history;
    let mut attempts: Vec<Attempt> = Vec::new();
    let mut answers = Answers::default();
    // The number of attempts that are known to cause no anomaly.
    let mut sound = 0;
    let mut batch = 1;
    let mut dead_end: Option<Question> = None;
    loop {
        effort.spend(256 + 8 * history.size())?;
        effort.hold(48 * history.size() + 200 * open.questions.len().max(attempts.len()))?;
        let mut all = observe(open.timeline, open.is_dirty, &answers);
        let mut has_failed = true;
        if let Some(order) = decide(&all, level, effort)? {
            if all.questions.is_empty() {
                return Ok(Ok(order));
            }
            sound = attempts.len();
            has_failed = false;
            all.questions.sort_by_key(|question| {
                let is_dead_end = dead_end
                    .as_ref()
                    .is_some_and(|end| end.place == question.place);
                (!is_dead_end, history.header(question.reader).likely_time())
            });
            for question in all.questions.into_iter().take(batch) {
                if answers.contains_key(&question.place) {
                    continue;
                }
                effort.spend(question.writers.len())?;
                let Some(writer) = answer(history, level, &question, 0) else {
                    return Ok(Err(anomaly(level, Some(&question))));
                };
                answers.insert(question.place, writer);
                attempts.push(Attempt {
                    question,
                    failures: 0,
                });
            }
            batch = batch.saturating_mul(2);
        }
        if has_failed && attempts.len() > sound + 1 {
            batch = (attempts.len() - sound) / 2;
            for attempt in attempts.drain(sound + batch..) {
                answers.remove(&attempt.question.place);
            }
            batch = batch.div_ceil(2);
        } else if has_failed {
            if !backtrack(history, level, &mut attempts, &mut answers, &mut dead_end) {
                return Ok(Err(anomaly(level, dead_end.as_ref())));
            }
            sound = attempts.len() - 1;
            batch = 1;
        }
    }
}

/// Backtracks to the latest question that has an untried answer, and takes that answer. Returns
/// false if no such question is left.
fn backtrack(
    history: &History,
    level: Isolation,
    attempts: &mut Vec<Attempt>,
    answers: &mut Answers,
    dead_end: &mut Option<Question>,
) -> bool {
    let depth = attempts.len();
    while let Some(mut attempt) = attempts.pop() {
        attempt.failures += 1;
        if let Some(writer) = answer(history, level, &attempt.question, attempt.failures) {
            answers.insert(attempt.question.place, writer);
            attempts.push(attempt);
            return true;
        }
        answers.remove(&attempt.question.place);
        if attempts.len() + 1 == depth {
            *dead_end = Some(attempt.question);
        }
    }
    false
}

/// Builds the anomaly for a question whose answers have all failed. The anomaly lists the reader,
/// followed by the possible writers.
fn anomaly(level: Isolation, question: Option<&Question>) -> Anomaly {
    let mut anomaly = Anomaly::new(AnomalyKind::NoPossibleWriter, level);
    if let Some(question) = question {
        let writers = question
            .writers
            .iter()
            .filter(|&&at| at != NONE && at != question.reader);
        anomaly.transactions = [&question.reader]
            .into_iter()
            .chain(writers)
            .map(|&at| at as usize)
            .collect();
        anomaly.key = Some(question.key);
        anomaly.value = Some(question.value);
    }
    anomaly
}
