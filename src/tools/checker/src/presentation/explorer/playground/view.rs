//! States, messages and actions as the playground's page gets them.

use std::fmt::Debug;

use quorate_checker_core::tooling::{DynModel, DynProperty, NodeInput, Run, failure, sentence_in};
use quorate_drawing::{Node, StateView, html, name};
use quorate_machine::NodeId;
use serde_json::{Value, json};

use crate::action::Action;
use crate::state::{DynEnvelope, ModelState};
use crate::value::{DynValue, Shared, fingerprint};

/// The name of an action in an address. A key depends only on the action's content, so it names the
/// same action in another model of the protocol.
pub(super) fn key(action: &Action) -> String {
    if let Action::Deliver(sent) = action.plain() {
        return message_key(sent);
    }
    format!("{:x}", fingerprint(action.plain()))
}

/// The key of a message's delivery, which stays the same while the message advances in a queue.
pub(super) fn message_key(sent: &Shared<DynEnvelope>) -> String {
    let content = (sent.from, sent.to, &sent.message, sent.notice.is_some());
    format!("{:x}", fingerprint(&content))
}

pub(super) fn index(node: NodeId) -> usize {
    usize::try_from(node.0).unwrap_or(usize::MAX)
}

fn label(value: &dyn Debug) -> String {
    name(&format!("{value:?}"))
}

pub(super) fn message(sent: &Shared<DynEnvelope>) -> Value {
    json!({
        "key": message_key(sent),
        "from": sent.from.0,
        "to": sent.to.0,
        "label": label(&sent.message),
        "text": format!("{:?}", sent.message),
        "is_notice": sent.notice.is_some(),
    })
}

/// The text of the call that an action makes, if it makes one.
pub(super) fn call(model: &DynModel, state: &ModelState, action: &Action) -> Option<String> {
    let (_, NodeInput::Call(call)) = model.input(state, action)? else {
        return None;
    };
    Some(format!("{call:?}"))
}

pub(super) fn event(model: &DynModel, event: &DynValue) -> Value {
    json!({
        "label": label(event),
        "text": format!("{event:?}"),
        "is_answer": model.is_answer(event),
    })
}

/// The present state of a run, with its possible actions except deliveries and forgeries.
pub(super) fn state(run: &Run, safety: &[DynProperty]) -> Value {
    let model = run.model();
    let state = run.state();
    let printed = model.print_nodes(state);
    let nodes: Value = printed
        .iter()
        .zip(html::state_views(&printed))
        .map(|(described, state_view)| node(described, &state_view))
        .collect();
    let waits = state
        .environment
        .clients
        .iter()
        .filter_map(|client| client.waiting);
    let verdict = |property: &DynProperty| {
        let holds = model.satisfies(property, state);
        json!({ "name": property.name, "holds": holds })
    };
    let actions = run.possible(|action| !matches!(action, Action::Deliver(_)));
    json!({
        "nodes": nodes,
        "waits_at": waits.map(|node| node.0).collect::<Value>(),
        "calls_left": model.calls_left(state),
        "actions": actions.iter().filter_map(|possible| action(run, possible)).collect::<Value>(),
        "properties": safety.iter().map(verdict).collect::<Value>(),
        "failure": state.environment.failure.as_deref().map(failure),
    })
}

fn node(node: &Node, state_view: &str) -> Value {
    json!({
        "status": node.status,
        "kind": node.state_view.as_ref().map_or("", StateView::kind),
        "state_view": state_view,
        "durable": node.durable,
        "volatile": node.volatile,
    })
}

/// Describes an action that the page offers as a button, or takes when a timer is due.
fn action(run: &Run, action: &Action) -> Option<Value> {
    let model = run.model();
    let mut described = match action {
        Action::Call { client, .. } | Action::Retry { client, .. } => json!({
            "kind": if matches!(action, Action::Call { .. }) { "call" } else { "retry" },
            "client": client,
            "text": call(model, run.state(), action),
        }),
        // Such a call keeps its id, so only the replay of a recording may make it.
        Action::NewCall { call, .. } if model.is_call_of_fair_suffix(call) => return None,
        Action::NewCall { call, .. } => json!({ "kind": "new_call", "text": format!("{call:?}") }),
        Action::Fire { node, timer } => {
            let delay = run.delay(*node, timer);
            json!({
                "kind": "fire",
                "label": label(timer),
                "text": format!("{timer:?}"),
                "least_ms": delay.start.as_secs_f64() * 1e3,
                "most_ms": delay.end.as_secs_f64() * 1e3,
            })
        }
        Action::Crash(_) => json!({ "kind": "crash" }),
        Action::Restart { lost, .. } => json!({ "kind": "restart", "lost": lost }),
        Action::Reset { from, to, .. } | Action::Disconnect(from, to) => json!({
            "kind": "break",
            "from": from.0,
            "to": to.0,
            "text": sentence_in(model, run.state(), action),
        }),
        // A model has one partition at a time. The page cuts any links, by withholding their
        // messages.
        Action::Partition(_)
        | Action::Heal
        | Action::LiftBounds
        | Action::Deliver(_)
        | Action::Forge(_)
        | Action::Choosing { .. } => return None,
    };
    described["key"] = key(action).into();
    described["node"] = action.node().map(|id| id.0).into();
    Some(described)
}
