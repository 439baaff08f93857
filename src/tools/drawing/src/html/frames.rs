//! A run as the page's script gets it: what each step changes in the cluster, and the step's code.
//!
//! The script adds the changes up, and so knows the nodes, the messages in flight and the cut links
//! after any step.

use std::collections::BTreeMap;

use serde::Serialize;

use super::panel::state_views;
use crate::code::{Code, Quote};
use crate::counterexample::{AnswerKind, Counterexample, Envelope, Node, Status, Step, Updated};
use crate::{StateView, compact, name};

/// The changes of a run, which serialize to the JSON that the script of a page reads.
#[derive(Debug, Serialize)]
pub struct Frames<'a> {
    names: Vec<String>,
    /// The first frame is the boot, and each further one is a step.
    #[serde(rename = "frames")]
    list: Vec<Frame<'a>>,
    /// The messages that the frames name, by their keys.
    messages: BTreeMap<String, Message>,
    /// The id of the step at which the page opens.
    opening: Option<&'a str>,
    code: &'a Code,
}

#[derive(Debug, Default, Serialize)]
struct Frame<'a> {
    id: &'a str,
    node: Option<u64>,
    /// The nodes that have another state after the step.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    views: Vec<View>,
    /// True if no earlier message is known to be in flight any longer.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    clears: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    received: Option<String>,
    sent: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    dropped: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    blocked: Option<&'a [[u64; 2]]>,
    /// The class and the text of each event.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    events: Vec<(&'static str, String)>,
    quotes: &'a [Quote],
}

#[derive(Debug, Serialize)]
struct View {
    node: u64,
    status: Status,
    #[serde(skip_serializing_if = "String::is_empty")]
    kind: String,
    html: String,
}

#[derive(Debug, Serialize)]
struct Message {
    from: u64,
    to: u64,
    label: String,
    text: String,
}

/// The CSS class of the event with the index `at` in a step. Of the answers that violate a property
/// together, only the last is to blame.
pub(super) fn event_class(run: &Counterexample, step: &Step, at: usize) -> &'static str {
    let event = step.result.iter().flat_map(|result| &result.events).nth(at);
    let event = event.map_or("", String::as_str);
    let mut witnesses = run.witnesses.iter();
    match step.answers.get(at).copied().flatten() {
        Some(_) if run.blames(&step.id, event) => "violating",
        Some(kind) => answer_class(kind),
        None if witnesses.any(|witness| witness.is_event(&step.id, event)) => "violating",
        None => "report",
    }
}

pub(super) fn answer_class(kind: AnswerKind) -> &'static str {
    match kind {
        AnswerKind::Reply => "reply",
        AnswerKind::Refused => "refused",
        AnswerKind::Unknown => "unknown",
    }
}

/// The end of a refusal, which says whom to ask.
fn advice(run: &Counterexample, step: &Step) -> String {
    match step.takers.as_deref() {
        None => String::new(),
        Some([]) => "; no other node would take it".to_owned(),
        Some(nodes) => {
            let names: Vec<_> = nodes.iter().map(|node| run.name_of(*node)).collect();
            format!("; ask {}", names.join(" or "))
        }
    }
}

/// The nodes that a step gives a state, also by the steps that are omitted before it.
fn updates(step: &Step) -> impl Iterator<Item = (u64, &Node)> {
    let omitted = step.fold.iter().flat_map(|fold| &fold.updated);
    let own = step.node.zip(step.result.as_ref());
    omitted
        .map(|Updated { node, state }| (*node, state))
        .chain(own.map(|(node, result)| (node, &result.state)))
}

impl<'a> Frames<'a> {
    /// The frames of the run that a diagram shows, with the `code` of its steps.
    pub fn of(run: &'a Counterexample, code: &'a Code) -> Self {
        let run = run.drawn();
        let of_steps = run.all_steps().flat_map(updates).map(|(_, state)| state);
        let mut drawings = state_views(run.nodes.iter().chain(of_steps)).into_iter();
        let mut latest = BTreeMap::new();
        let mut view = |(node, state): (u64, &Node)| {
            let html = drawings.next()?;
            let drawn = (state.status, html.clone());
            let is_new = latest.insert(node, drawn.clone()) != Some(drawn);
            is_new.then(|| View {
                node,
                status: state.status,
                kind: state.state_view.as_ref().map_or("", StateView::kind).into(),
                html,
            })
        };
        let nodes = (0..).zip(&run.nodes);
        let mut all = Self {
            names: nodes.clone().map(|(node, _)| run.name_of(node)).collect(),
            list: Vec::new(),
            messages: BTreeMap::new(),
            opening: run.opening().map(|place| run.step(place).id.as_str()),
            code,
        };
        let boot = Frame {
            id: "start",
            views: nodes.filter_map(&mut view).collect(),
            sent: run.first_messages.iter().map(|one| all.add(one)).collect(),
            ..Frame::default()
        };
        all.list.push(boot);
        for step in run.all_steps() {
            let frame = Frame {
                views: updates(step).filter_map(&mut view).collect(),
                ..all.frame(run, step)
            };
            all.list.push(frame);
        }
        all
    }

    fn frame(&mut self, run: &Counterexample, step: &'a Step) -> Frame<'a> {
        let mut sent = step.sent();
        sent.retain(|envelope| !step.lost_to.contains(&envelope.to));
        let events = step.result.iter().flat_map(|result| &result.events);
        let classed = |(at, event): (_, &String)| match event_class(run, step, at) {
            class @ "refused" => (class, compact(event) + &advice(run, step)),
            class => (class, compact(event)),
        };
        Frame {
            id: &step.id,
            node: step.node,
            views: Vec::new(),
            clears: step.fold.is_some() || step.drops_all,
            received: step.received().map(|one| self.add(&one)),
            sent: sent
                .iter()
                .chain(&step.added)
                .map(|one| self.add(one))
                .collect(),
            dropped: step.dropped.iter().map(Envelope::key).collect(),
            blocked: step.blocked.as_deref(),
            events: events.enumerate().map(classed).collect(),
            quotes: self.code.quotes.get(&step.id).map_or(&[], Vec::as_slice),
        }
    }

    /// Adds a message to the table, and returns its key.
    fn add(&mut self, envelope: &Envelope) -> String {
        let key = envelope.key();
        self.messages.entry(key.clone()).or_insert_with(|| Message {
            from: envelope.from,
            to: envelope.to,
            label: name(&envelope.message),
            text: compact(&envelope.message),
        });
        key
    }
}
