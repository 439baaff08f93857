//! Pairs the requests of clients with their answers, and finds the reply that makes their history
//! cease to be linearizable.

use std::collections::BTreeSet;

use quorate_checker_core::histories::Watcher;
use quorate_checker_core::tooling::{DynModel, DynProperty, quietly};
use quorate_drawing::{Answer, AnswerKind, Counterexample, Moment, Request, WrongReply};
use quorate_machine::CallId;

use crate::property::Kind;
use crate::state::ModelState;
use crate::traces::counterexample::past::{Observation, Past};
use crate::traces::counterexample::step::answer_kind;

/// The requests of a `run`, which ends in the state `last`, where it violates `property`.
pub(super) fn of(
    run: &Counterexample,
    model: &DynModel,
    property: Option<&DynProperty>,
    past: &Past,
    last: &ModelState,
) -> Vec<Request> {
    let ghost = &last.environment.ghost;
    let safety = property.filter(|property| property.kind == Kind::Always);
    let mut wrong = safety.and_then(|property| wrong_reply(model, property, past, last));
    let mut requests: Vec<(CallId, Request)> = Vec::new();
    for (time, observed) in past.observed.iter().enumerate() {
        let moment = |value| Moment {
            step: observed.step.clone(),
            time,
            value: format!("{value:?}"),
        };
        match &observed.observation {
            Observation::Call(client, call) => {
                let request = Request {
                    client: Some(*client).filter(|client| *client < model.scripts.len()),
                    node: observed.node.0,
                    call: moment(call),
                    answer: None,
                };
                requests.extend(ghost.call_id(call).map(|id| (id, request)));
            }
            Observation::Event(event) => {
                let Some((id, answer)) = ghost.answer(event) else {
                    continue;
                };
                let mut open = requests.iter_mut().filter(|(_, one)| one.answer.is_none());
                if let Some((_, request)) = open.rfind(|(of, _)| *of == id) {
                    let own = wrong.take_if(|(at, _)| *at == time);
                    request.answer = Some(Answer {
                        event: moment(event),
                        kind: answer_kind(&answer),
                        wrong_reply: own.map(|(_, reply)| reply),
                    });
                }
            }
            Observation::Crash => {}
        }
    }
    // A fair suffix may retry a request thousands of times.
    let listed: BTreeSet<&String> = run.all_steps().map(|step| &step.id).collect();
    let is_shown = |request: &Request| {
        request.outcome() == Some(AnswerKind::Reply) || listed.contains(&request.call.step)
    };
    let all = requests.into_iter().map(|(_, request)| request);
    all.filter(is_shown).collect()
}

/// The observation with which the property becomes false, and the replies that were allowed there,
/// if the model finds the history not to be linearizable at that moment.
fn wrong_reply(
    model: &DynModel,
    property: &DynProperty,
    past: &Past,
    last: &ModelState,
) -> Option<(usize, WrongReply)> {
    let first = model.booted().environment.ghost;
    let holds_after = |count: usize| {
        let mut state = last.clone();
        state.environment.ghost = past.history(&first, count)?;
        quietly(&mut || property.condition.holds_in(&state)).ok()
    };
    let counts: Vec<usize> = (0..=past.observed.len()).collect();
    let count = counts.partition_point(|count| holds_after(*count) != Some(false));
    let time = count.checked_sub(1).filter(|_| count < counts.len())?;
    let mut watcher = Watcher::default();
    watcher.watch(|| _ = holds_after(time));
    let wrong = watcher.watch(|| _ = holds_after(count))?;
    let reply = WrongReply {
        actual: wrong.actual,
        allowed: wrong.allowed.into_iter().collect(),
    };
    Some((time, reply))
}
