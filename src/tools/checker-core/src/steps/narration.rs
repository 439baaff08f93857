//! Steps as sentences.

use quorate_machine::NodeId;

use crate::models::DynModel;
use crate::models::describe_bounds::counted;
use crate::nodes::input::NodeInput;
use crate::nodes::node::Effect;
use crate::states::action::Action;
use crate::states::state::{DynEnvelope, Failure, FailureKind, ModelState};
use crate::steps::connections::notices_ahead;
use crate::values::value::Shared;

/// Describes an action that is taken in the state `last`. Unlike [`Action::sentence`], this prints
/// a call with its arguments.
pub fn sentence_in(model: &DynModel, last: &ModelState, action: &Action) -> String {
    if let Action::Call { client, node } = action.plain()
        && let Some(at) = last.environment.clients.get(*client)
        && let Some(call) = model.call(*client, *at)
    {
        return format!("client {client} calls {node}: {call:?}") + &action.choosing_clause();
    }
    if let Action::Retry { .. } = action.plain()
        && let Some((_, NodeInput::Call(call))) = model.input(last, action)
    {
        let sentence = action.plain().sentence(&[]);
        return format!("{sentence}: {call:?}") + &action.choosing_clause();
    }
    if let Action::Fire { timer, .. } = action.plain()
        && model.has_members()
    {
        return format!("the cluster takes a step: {timer:?}") + &action.choosing_clause();
    }
    if let Action::Restart { node, .. } = action.plain()
        && last.environment.adversary.unstarted > 0
    {
        return format!("{node} starts") + &action.choosing_clause();
    }
    if let Action::Deliver(sent) = action.plain()
        && let overtaken @ 1.. = notices_ahead(last, sent).count()
    {
        let DynEnvelope {
            to, from, message, ..
        } = &**sent;
        let notices = counted(overtaken, "notice", "notices");
        return format!("{to} receives from {from}, ahead of {notices}: {message:?}")
            + &action.choosing_clause();
    }
    action.sentence(&model.faults.partitions)
}

/// Describes the messages that an action makes the network lose, and the notices of broken
/// connections that it causes. The default network keeps every message, so it loses none in a step.
pub fn network_changes(
    model: &DynModel,
    last: &ModelState,
    action: &Action,
    next: &ModelState,
) -> Vec<String> {
    if !model.faults.network.has_queues() {
        return Vec::new();
    }
    let is_lost = |sent: &&Shared<DynEnvelope>| {
        if let Action::Deliver(received) = action.plain() {
            sent.notice.is_none()
                && sent.link() == received.link()
                && sent.position < received.position
        } else {
            model.input(last, action).is_none() && !next.network.contains(sent)
        }
    };
    let is_new_notice = |sent: &&Shared<DynEnvelope>| {
        // A delivery only moves notices within their queue.
        sent.ends_connection()
            && model.input(last, action).is_none()
            && !last.network.contains(sent)
    };
    let notices = next
        .network
        .iter()
        .filter(is_new_notice)
        .map(|notice| format!("a notice about {} is pending at {}", notice.from, notice.to));
    let losses = last.network.iter().filter(is_lost).map(loss);
    losses.chain(notices).collect()
}

fn loss(lost: &Shared<DynEnvelope>) -> String {
    format!("lost from {} to {}: {:?}", lost.from, lost.to, lost.message)
}

/// Describes the failure of a node.
pub fn failure(Failure { node, kind, .. }: &Failure) -> String {
    match kind {
        FailureKind::Panic(words) => format!("{node} panics: {words}"),
        FailureKind::Invariant => format!("{node} violates its local invariant"),
        FailureKind::Refinement(words) => format!("{node} leaves the specification: {words}"),
        FailureKind::Step(name) => format!("this step of {node} violates {name:?}"),
    }
}

/// Describes messages, one line for each. A message that a node sends to several receivers takes
/// one line.
fn sends<'a>(sent: impl IntoIterator<Item = &'a Shared<DynEnvelope>>) -> Vec<String> {
    // The first envelope of each distinct sender and message, with the receivers of all.
    let mut groups: Vec<(&DynEnvelope, Vec<NodeId>)> = Vec::new();
    for envelope in sent {
        let mut known = groups.iter_mut();
        match known
            .find(|(first, _)| first.from == envelope.from && first.message == envelope.message)
        {
            Some((_, receivers)) => receivers.push(envelope.to),
            None => groups.push((envelope, vec![envelope.to])),
        }
    }
    let lines = groups.into_iter().map(|(first, to)| {
        let to: Vec<String> = to.iter().map(ToString::to_string).collect();
        format!(
            "{} sends {}: {:?}",
            first.from,
            to.join(", "),
            first.message
        )
    });
    lines.collect()
}

/// Describes the messages, the events and the failure of a step of `node`, in one clause.
pub fn outputs(node: NodeId, effect: &Effect) -> String {
    let events = effect.events.iter();
    let mut clauses: Vec<String> = events
        .map(|event| format!("{node} emits {event:?}"))
        .collect();
    clauses.extend(sends(&effect.sent));
    clauses.extend(effect.failure.as_deref().map(failure));
    if clauses.is_empty() {
        return format!("{node} sends and emits nothing");
    }
    clauses.join(" and ")
}
