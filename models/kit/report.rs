//! The verdicts of scripts, and their text. Each script tests for one bug, whose *critical
//! situation* is the moment at which an implementation that has the bug would go wrong.

use std::fmt;

use serde::Serialize;

use crate::history::{Envelope, Event};
use crate::interface::{Entry, Input, Kind};

/// The result of a script.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    /// The critical situation arose, and no property was violated, then or later.
    Immune,
    /// A property was violated.
    Exposed,
    /// A feature is missing, or the critical situation never arose.
    CannotBePlayed,
}

/// A verdict and its evidence. Prints as one line, and with `{:#}` as the whole run.
#[derive(Clone, Debug, Serialize)]
pub struct Outcome {
    /// The name of the bug.
    pub bug: String,
    /// The result of the script.
    pub verdict: Verdict,
    /// The reason for the verdict: the critical situation that was handled correctly, the
    /// violation, or what kept the script from being played.
    pub reason: String,
    /// True if the run has random steps besides those of the script.
    pub varied: bool,
    /// The step of `run`, counted from 1, at which the critical situation arose.
    pub critical: Option<usize>,
    /// Each input of the run, with its result.
    pub run: Vec<String>,
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let varied = if self.varied { " of a variation" } else { "" };
        let last = self.run.len();
        let verdict = match (self.verdict, self.critical) {
            (Verdict::CannotBePlayed, _) => "cannot be played".into(),
            (Verdict::Immune, step) => format!("immune at step {}{varied}", step.unwrap_or(last)),
            (Verdict::Exposed, Some(_)) => format!("EXPOSED at step {last}{varied}"),
            (Verdict::Exposed, None) => format!("EXPOSED early, at step {last}{varied}"),
        };
        write!(f, "{:32}{verdict}: {}", self.bug, self.reason)?;
        if f.alternate() {
            for (step, line) in (1..).zip(&self.run) {
                let mark = if self.critical == Some(step) {
                    '*'
                } else {
                    ' '
                };
                write!(f, "\n{mark}{step:3}  {line}")?;
            }
        }
        Ok(())
    }
}

/// The outcomes of several scripts. Prints one line for each outcome, and then the totals.
#[derive(Clone, Debug)]
pub struct Report(pub Vec<Outcome>);

impl Report {
    /// The bugs that have this verdict.
    pub fn bugs(&self, verdict: Verdict) -> Vec<&str> {
        let outcomes = self.0.iter().filter(|it| it.verdict == verdict);
        outcomes.map(|it| it.bug.as_str()).collect()
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for outcome in &self.0 {
            outcome.fmt(f)?;
            writeln!(f)?;
        }
        let [immune, exposed, rest] = [Verdict::Immune, Verdict::Exposed, Verdict::CannotBePlayed]
            .map(|it| self.bugs(it).len());
        writeln!(
            f,
            "{immune} immune, {exposed} exposed, {rest} cannot be played"
        )
    }
}

impl fmt::Display for Envelope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} t{}", self.kind, self.term)?;
        if matches!(self.kind, Kind::Append | Kind::Snapshot) {
            write!(f, " ({}, {}]", self.previous, self.last)?;
        }
        Ok(())
    }
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let input = match &self.input {
            Input::Boot => "boots".into(),
            Input::Tick => "ticks".into(),
            Input::Message { from, body } => format!("receives from n{from}: {body}"),
            Input::Timeout { timer } => format!("times out: {timer:?}"),
            Input::Write { add, .. } => format!("is asked to add {add}"),
            Input::Read { .. } => "is asked to read".into(),
            Input::AddLearner { member } => format!("is asked to add the learner n{member}"),
            Input::Remove { member } => format!("is asked to remove n{member}"),
            Input::Replace { voters } => format!("is asked for the voters {voters:?}"),
            Input::Transfer { to } => format!("is asked to transfer to n{to}"),
        };
        let entry = |it: &Entry| match (it.change, it.add) {
            (true, _) => format!("change@t{}", it.term),
            (_, add) => format!("+{add}@t{}", it.term),
        };
        let id = self.id;
        let state = &self.after;
        let log = state.log.iter().map(entry).collect::<Vec<_>>().join(" ");
        write!(
            f,
            "n{id} {input:38} => t{} [{log}] commit {}",
            state.term, state.commit
        )?;
        if state.leads {
            write!(f, ", leads, matched {:?}", state.matched)?;
        }
        self.sent
            .iter()
            .try_for_each(|it| write!(f, "; to n{}: {it}", it.to))?;
        self.answers
            .iter()
            .try_for_each(|(_, sum)| write!(f, "; answers {sum}"))
    }
}
