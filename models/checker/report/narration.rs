//! Steps as sentences, for traces, diagrams and the Explorer.

use quorate_machine::NodeId;

use crate::world::AnyWorld;
use crate::world::action::Action;
use crate::world::input::NodeInput;
use crate::world::node::Effect;
use crate::world::state::{AnyEnvelope, Failure, FailureKind, WorldState};
use crate::world::value::Shared;
use crate::world::variant::as_correct;

/// Describes an action that is taken in the state `last`. Unlike [`Action::sentence`], this prints
/// a call with its arguments.
pub(crate) fn sentence_in(world: &AnyWorld, last: &WorldState, action: &Action) -> String {
    if let Action::Call { client, node } = action.plain()
        && let Some(at) = last.environment.clients.get(*client)
        && let Some(call) = world.call(*client, *at)
    {
        return format!("client {client} calls {node}: {call:?}") + &action.choosing_clause();
    }
    if let Action::Retry { .. } = action.plain()
        && let Some((_, NodeInput::Call(call))) = world.input(last, action)
    {
        let sentence = action.plain().sentence(&[]);
        return format!("{sentence}: {call:?}") + &action.choosing_clause();
    }
    if let Action::Restart { node, .. } = action.plain()
        && last.environment.adversary.unstarted > 0
    {
        return format!("{node} starts") + &action.choosing_clause();
    }
    action.sentence(&world.faults.cuts)
}

/// Describes the visible effects of a step, one line for each: its events, its messages, and a
/// failure of its node.
///
/// On the default network, which keeps every message, only messages that are sent for the first
/// time are listed. On the other networks, every message that is sent or lost is listed.
pub(crate) fn consequences(
    world: &AnyWorld,
    last: &WorldState,
    action: &Action,
    next: &WorldState,
) -> Vec<String> {
    let mut lines = Vec::new();
    for (node, event) in world.events(last, action) {
        lines.push(format!("{node} emits {event:?}"));
    }
    if !world.faults.network.has_queues() {
        let new = next.network.iter();
        let new = new.filter(|sent| last.network.binary_search(sent).is_err());
        lines.extend(sends(new));
    } else if let Some((_, effect)) = world.effect(last, action) {
        if let Action::Deliver(received) = action.plain() {
            let ahead = last
                .network
                .iter()
                .filter(|it| it.link() == received.link() && it.position < received.position);
            lines.extend(ahead.map(loss));
        }
        // The order and the number of messages matter here, so only the consecutive copies of a
        // broadcast are merged into one line.
        let sent = &effect.sent;
        for run in sent.chunk_by(|one, next| one.message == next.message && one.to < next.to) {
            lines.extend(sends(run));
        }
    } else {
        lines.extend(
            last.network
                .iter()
                .filter(|it| !next.network.contains(it))
                .map(loss),
        );
    }
    if let Some(failed) = &next.environment.failure {
        lines.extend(failure(failed).lines().map(String::from));
    }
    lines
}

fn loss(lost: &Shared<AnyEnvelope>) -> String {
    format!("lost from {} to {}: {:?}", lost.from, lost.to, lost.message)
}

pub(crate) fn failure(Failure { node, kind, .. }: &Failure) -> String {
    match kind {
        FailureKind::Panic(words) => format!("{node} panics: {words}"),
        FailureKind::Invariant => format!("{node} violates its local invariant"),
        FailureKind::Refinement(words) => format!("{node} leaves the specification: {words}"),
    }
}

/// Describes messages, one line for each. A message that a node sends to several receivers takes
/// one line.
fn sends<'a>(sent: impl IntoIterator<Item = &'a Shared<AnyEnvelope>>) -> Vec<String> {
    // The first envelope of each distinct sender and message, with the receivers of all.
    let mut groups: Vec<(&AnyEnvelope, Vec<NodeId>)> = Vec::new();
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

/// Describes what the correct machine would do for `action`, if the seeded bug does something else.
/// Returns `None` if both do the same.
pub(crate) fn deviation(world: &AnyWorld, last: &WorldState, action: &Action) -> Option<String> {
    let (node, input) = world.input(last, action)?;
    let effect = world.effect_of(last, node, &input, action.outcomes())?;
    let correct = as_correct(|| world.recompute(last, node, &input, action.outcomes()))?;
    if correct.sent == effect.sent && correct.events == effect.events {
        let timers = correct.after.timers();
        let others = effect.after.timers();
        if timers != others {
            return Some(format!(
                "The correct machine now has the timers {timers:?}, not {others:?}."
            ));
        }
        let differs = correct.after != effect.after;
        return differs.then(|| "The correct machine goes to another state here.".to_owned());
    }
    Some(match output_clauses(node, &correct).join("; ").as_str() {
        "" => "The correct machine sends and emits nothing here.".to_owned(),
        words => format!("The correct machine does this instead: {words}."),
    })
}

fn output_clauses(node: NodeId, effect: &Effect) -> Vec<String> {
    let events = effect.events.iter();
    let events = events.map(|event| format!("{node} emits {event:?}"));
    events.chain(sends(&effect.sent)).collect()
}

/// Describes the messages, the events and the failure of a step of `node`, in one clause.
pub(crate) fn outputs(node: NodeId, effect: &Effect) -> String {
    let mut clauses = output_clauses(node, effect);
    clauses.extend(effect.failure.as_deref().map(failure));
    if clauses.is_empty() {
        return format!("{node} sends and emits nothing");
    }
    clauses.join(" and ")
}
