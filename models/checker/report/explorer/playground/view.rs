//! States, messages and actions as the playground's page gets them.

use std::fmt::Debug;

use quorate_drawing::{Node, changes};
use quorate_machine::NodeId;
use serde_json::{Value, json};

use crate::world::AnyWorld;
use crate::world::action::Action;
use crate::world::input::NodeInput;
use crate::world::narration::{failure, sentence_in};
use crate::world::property::Property;
use crate::world::run::Run;
use crate::world::state::{AnyEnvelope, WorldState};
use crate::world::value::{AnyValue, Shared, fingerprint, variant};

/// The name of an action in an address. A key depends only on the action's content, so it names the
/// same action in another world of the protocol.
pub(super) fn key(action: &Action) -> String {
    if let Action::Deliver(sent) = action.plain() {
        return message_key(sent);
    }
    format!("{:x}", fingerprint(action.plain()))
}

/// The key of a message's delivery, which stays the same while the message advances in a queue.
pub(super) fn message_key(sent: &Shared<AnyEnvelope>) -> String {
    let content = (sent.from, sent.to, &sent.message, sent.notice.is_some());
    format!("{:x}", fingerprint(&content))
}

pub(super) fn index(node: NodeId) -> usize {
    usize::try_from(node.0).unwrap_or(usize::MAX)
}

/// The names of a value's variants, or its whole text if it has none.
fn label(value: &dyn Debug) -> String {
    let names = variant(value);
    if names.is_empty() {
        return format!("{value:?}");
    }
    let mut names: Vec<&str> = names.split(' ').collect();
    // A variant that holds a struct of its own name is the innermost one.
    if let Some(at) = names.windows(2).position(|pair| pair[0] == pair[1]) {
        names.truncate(at + 1);
    }
    names.join(" ")
}

pub(super) fn message(sent: &Shared<AnyEnvelope>) -> Value {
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
pub(super) fn call(world: &AnyWorld, state: &WorldState, action: &Action) -> Option<String> {
    let (_, NodeInput::Call(call)) = world.input(state, action)? else {
        return None;
    };
    Some(format!("{call:?}"))
}

pub(super) fn event(world: &AnyWorld, event: &AnyValue) -> Value {
    json!({
        "label": label(event),
        "text": format!("{event:?}"),
        "is_answer": world.is_answer(event),
    })
}

/// The present state of a run, with its possible actions except deliveries and forgeries.
pub(super) fn state(run: &Run, initial: &WorldState, safety: &[Property]) -> Value {
    let world = run.world();
    let state = run.state();
    let nodes = world.print_nodes(state);
    let nodes = nodes.iter().zip(world.print_nodes(initial));
    let nodes: Value = nodes.map(|(now, initial)| node(now, &initial)).collect();
    let clients = state.environment.clients.iter().enumerate();
    let clients = clients.map(|(client, at)| {
        json!({
            "waits_at": at.waiting.map(|node| node.0),
            "has_calls": world.call(client, *at).is_some(),
        })
    });
    let verdict = |it: &Property| json!({ "name": it.name, "holds": world.satisfies(it, state) });
    let actions = run.possible(|it| !matches!(it, Action::Deliver(_)));
    json!({
        "nodes": nodes,
        "clients": clients.collect::<Value>(),
        "actions": actions.iter().filter_map(|it| action(run, it)).collect::<Value>(),
        "properties": safety.iter().map(verdict).collect::<Value>(),
        "failure": state.environment.failure.as_deref().map(failure),
    })
}

fn node(now: &Node, initial: &Node) -> Value {
    let picture = now.picture.as_ref();
    json!({
        "status": now.status,
        "kind": picture.map(|it| it.kind().to_owned()),
        "picture": picture.map(quorate_drawing::Picture::html),
        "fields": picture.is_none().then(|| fields(now, initial)),
        "durable": now.durable,
        "volatile": now.volatile,
    })
}

/// The names and values of the fields that differ from the `initial` state. If none does, these are
/// the fields that are not empty.
fn fields(now: &Node, initial: &Node) -> Vec<[String; 2]> {
    let without_timers = |node: &Node| Node {
        timers: None,
        ..node.clone()
    };
    let mut changed = changes(&without_timers(initial), now);
    if changed.is_empty() {
        let blank = Node {
            durable: Some(String::new()),
            volatile: Some(String::new()),
            ..Node::default()
        };
        changed = changes(&blank, now);
    }
    let mut fields: Vec<[String; 2]> = Vec::new();
    for change in changed {
        let Some(new) = change.new.filter(|it| it != "()") else {
            continue;
        };
        // The elements that one collection has gained stand on one line.
        match fields.last_mut() {
            Some([name, values]) if *name == change.field => *values += &format!(", {new}"),
            Some(_) | None => fields.push([change.field, new]),
        }
    }
    fields
}

/// Describes an action that the page offers as a button, or takes when a timer is due.
fn action(run: &Run, action: &Action) -> Option<Value> {
    let world = run.world();
    let mut described = match action {
        Action::Call { client, .. } | Action::Retry { client, .. } => json!({
            "kind": if matches!(action, Action::Call { .. }) { "call" } else { "retry" },
            "client": client,
            "text": call(world, run.state(), action),
        }),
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
            "text": sentence_in(world, run.state(), action),
        }),
        // A world has one cut at a time. The page cuts any links, by withholding their messages.
        Action::Cut(_)
        | Action::Heal
        | Action::Deliver(_)
        | Action::Forge(_)
        | Action::Choosing { .. } => return None,
    };
    described["key"] = key(action).into();
    described["node"] = action.node().map(|it| it.0).into();
    Some(described)
}
