//! The pane *History*: the requests of clients as Herlihy and Wing draw them (TOPLAS 12(3), 1990).
//!
//! Time runs to the right. Each client has a lane, and each request is a bar from its call to its
//! answer. Only the order of these moments matters, so each has a column of the same width.

use super::frames::answer_class;
use super::retries::Repetition;
use crate::compact_debug::{compact, compact_together};
use crate::counterexample::{AnswerKind, Counterexample, Property, Request};
use crate::diagram::wrong_reply;
use crate::escape;

/// The requests of one client that do not overlap.
struct Lane {
    client: Option<usize>,
    /// The column at which its last bar ends.
    end: usize,
}

/// Draws the pane, or nothing if no client makes a request.
pub(super) fn draw(run: &Counterexample) -> String {
    let requests = &run.requests;
    if requests.is_empty() {
        return String::new();
    }
    let mut moments: Vec<_> = requests.iter().flat_map(Request::moments).collect();
    moments.sort_by_key(|moment| moment.time);
    // The first column has the names of the clients.
    let column = |time| 2 + moments.partition_point(|moment| moment.time < time);
    let mut words: Vec<String> = moments.iter().map(|moment| moment.value.clone()).collect();
    compact_together(&mut words);
    let words_at = |time| escape(&words[column(time) - 2]);

    let mut by_client: Vec<&Request> = requests.iter().collect();
    by_client.sort_by_key(|request| (request.client.is_none(), request.client));
    let mut lanes: Vec<Lane> = Vec::new();
    let mut html = String::new();
    let mut has_mark = false;
    for request in by_client {
        let Request { client, call, .. } = request;
        let answer = request.answer.as_ref().map(|answer| &answer.event);
        let start = column(call.time);
        let end = answer.map_or(moments.len() + 3, |answer| column(answer.time) + 1);
        let is_free = |lane: &Lane| lane.client == *client && lane.end <= start;
        let lane = lanes.iter().position(is_free).unwrap_or_else(|| {
            let name = client.map_or("new client".to_owned(), |index| format!("client {index}"));
            html += &format!("<b style=grid-row:{}>{name}</b>", lanes.len() + 2);
            let client = *client;
            lanes.push(Lane { client, end });
            lanes.len() - 1
        });
        lanes[lane].end = end;
        let repetition = Repetition::of(requests, request);
        let mut class = request.outcome().map_or("open", answer_class).to_owned();
        let mut ending = answer.map_or("no answer".to_owned(), |answer| words_at(answer.time));
        if let Some(charge) = charge(run, request, repetition.as_ref()) {
            has_mark = true;
            class += " violating";
            ending += &format!("<strong>{}</strong>", escape(&charge));
        }
        html += &format!(
            "<button class=\"{class}\" style=grid-area:{0}/{start}/{0}/{end} data-call={1} \
             data-answer=\"{2}\"><span>{3} <small>at {4}{5}</small></span> \
             <span>⇒ {ending}</span></button>",
            lane + 2,
            call.step,
            answer.map_or("", |answer| &answer.step),
            words_at(call.time),
            escape(&run.name_of(request.node)),
            repetition.as_ref().map_or_default(Repetition::words),
        );
    }
    let steps = moments.iter().map(|moment| {
        let is_call = requests.iter().any(|one| one.call.time == moment.time);
        let class = if is_call { "" } else { " class=answer" };
        format!("<i{class}>{}</i>", moment.step)
    });
    let violated = run.property.as_ref().filter(|_| has_mark);
    format!(
        "<section data-pane=history><div class=history style=--moments:{}><i>step</i>{}<i></i>\
         {html}</div><p class=legend>{}</p></section>",
        moments.len(),
        steps.collect::<String>(),
        escape(&legend(requests, violated))
    )
}

/// Says what is wrong with the answer to a request, if it violates the property.
fn charge(
    run: &Counterexample,
    request: &Request,
    repetition: Option<&Repetition<'_>>,
) -> Option<String> {
    let answer = request.answer.as_ref()?;
    if let Some(wrong) = &answer.wrong_reply {
        let words = wrong_reply(wrong);
        return Some(format!("No order that the property allows lets it {words}"));
    }
    let mut sentence = "With this answer, the property is violated.".to_owned();
    if let Some(Repetition::Retry(first)) = repetition
        && let Some(earlier) = &first.answer
        && earlier.kind == AnswerKind::Reply
    {
        sentence += &format!(" The first attempt got {}.", compact(&earlier.event.value));
    }
    let is_blamed = run.blames(&answer.event.step, &answer.event.value);
    is_blamed.then_some(sentence)
}

/// Says how the bars are read. `violated` is the property that marks one of them, which may ask for
/// more or for less than linearizability.
fn legend(requests: &[Request], violated: Option<&Property>) -> String {
    let has = |outcome| requests.iter().any(|request| request.outcome() == outcome);
    let mut text = "A bar lasts from a request to its answer. In a linearizable history, each \
        request seems to take effect at one moment within its bar."
        .to_owned();
    if has(Some(AnswerKind::Refused)) {
        text += " A refused request must never take effect.";
    }
    let mut repetitions = requests
        .iter()
        .filter_map(|one| Repetition::of(requests, one));
    if repetitions.any(|one| matches!(one, Repetition::Retry(_))) {
        text += " A request and the retries with its request id must take effect at most once.";
    }
    if has(None) || has(Some(AnswerKind::Unknown)) {
        text += " A request with a dashed bar may take effect at any later time, or never";
        text += violated.map_or(".", |_| ", unless the property forbids that.");
    }
    if let Some(Property { name, meaning, .. }) = violated {
        let joint = if meaning.is_empty() { "." } else { ": " };
        text += &format!(" The red answer violates “{name}”{joint}{meaning}");
    }
    text
}
