//! Decides which messages of SWIM are *obsolete*: they can never again make a difference to their
//! sender or their receiver. The checker drops such messages, which reduces the number of states.

use quorate_checker::state::{Envelope, NodeState};
use quorate_machine::{NodeId, NodeSet};
use quorate_protocols::membership::swim::{MemberState, MemberStates, Message, Relay, Volatile};

use super::bounds::{Crash, has_restarted};
use super::{Member, Model, SwimBounds};

/// Drops obsolete messages.
pub(super) fn dropped(model: Model, bounds: &SwimBounds) -> Model {
    let crashes = match bounds.limits.crash {
        Crash::Stop => Crashes::Permanent,
        _ if bounds.crashes == 0 => Crashes::Restarts(NodeSet::EMPTY),
        Crash::Restart | Crash::EmptyDisk => {
            Crashes::Restarts(bounds.can_crash.unwrap_or(bounds.all()))
        }
    };
    model.drop_obsolete(
        move |sent, from| obsolete_at_sender(sent, from, crashes),
        move |sent, to| obsolete_at_receiver(sent, to, crashes),
    )
}

/// The effect of the one crash of a model.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Crashes {
    Permanent,
    /// One of these members may restart.
    Restarts(NodeSet),
}

/// True if it does not matter to the sender whether the message arrives.
///
/// A member that may still crash may forget what it knows, so its knowledge makes no message
/// obsolete. The messages of its own finished probes are obsolete all the same, because no two
/// incarnations share a probe number.
fn obsolete_at_sender(
    sent: &Envelope<'_, Message>,
    from: &NodeState<Member>,
    crashes: Crashes,
) -> bool {
    let remembers = crashes.remembers(sent.from, from);
    is_stopped_permanently(from, crashes)
        || match sent.message {
            Message::Ping { origin, number, .. } if *origin == sent.from => is_over(from, *number),
            Message::Ping { origin, number, .. } => remembers && is_relayed(from, *origin, *number),
            Message::Announce { held, .. } => remembers && knows_later(from, sent.to, *held),
            Message::Ack { .. }
            | Message::View { .. }
            | Message::PingRequest { .. }
            | Message::Outdated { .. }
            | Message::Leave { .. } => true,
        }
}

/// True if the receiver ignores the message.
fn obsolete_at_receiver(
    sent: &Envelope<'_, Message>,
    to: &NodeState<Member>,
    crashes: Crashes,
) -> bool {
    let remembers = crashes.remembers(sent.to, to);
    is_stopped_permanently(to, crashes)
        || match sent.message {
            Message::Ack { origin, number, .. } if *origin == sent.to => is_over(to, *number),
            Message::Ack { origin, number, .. } => remembers && is_relayed(to, *origin, *number),
            Message::PingRequest { number, states, .. } => {
                let is_old = relay(to, sent.from).is_some_and(|relay| *number <= relay.number);
                remembers && is_old && knows(to, states)
            }
            // A member that keeps its disk knows every probe number that it has used.
            Message::Outdated { .. } => true,
            Message::View { held, states } => {
                remembers && (knows_later(to, sent.from, *held) || knows(to, states))
            }
            Message::Ping { states, .. }
            | Message::Announce { states, .. }
            | Message::Leave { states } => remembers && knows(to, states),
        }
}

impl Crashes {
    /// True if the node will never run with less knowledge than it has now: it cannot crash, or has
    /// used up the one crash, or does not restart after a crash.
    fn remembers(self, id: NodeId, node: &NodeState<Member>) -> bool {
        let has_restarted = node
            .up()
            .is_some_and(|state| has_restarted(&state.volatile));
        has_restarted || !matches!(self, Self::Restarts(members) if members.contains(id))
    }
}

fn is_stopped_permanently(node: &NodeState<Member>, crashes: Crashes) -> bool {
    crashes == Crashes::Permanent && node.up().is_none()
}

/// True if none of these states is new to the node, now and as long as it runs.
fn knows(node: &NodeState<Member>, states: &MemberStates) -> bool {
    let view = node.up().map(|state| &state.volatile.view);
    view.is_some_and(|view| {
        let mut states = states.iter();
        states.all(|(other, state)| view.get(other).is_some_and(|known| state <= known))
    })
}

/// True if the node holds a later state of `other` than `held`.
fn knows_later(node: &NodeState<Member>, other: NodeId, held: Option<MemberState>) -> bool {
    let view = node.up().map(|state| &state.volatile.view);
    held < view.and_then(|view| view.get(&other).copied())
}

/// True if the probe with this number is not in progress at its origin, and never will be again.
fn is_over(node: &NodeState<Member>, number: u64) -> bool {
    node.up().is_none_or(|state| {
        let Volatile {
            probe,
            number: last,
            ..
        } = &state.volatile;
        let in_progress = probe.as_ref().is_some_and(|probe| probe.number == number);
        !in_progress && number <= *last
    })
}

/// The node's record of the last ping that it sent on behalf of `origin`.
fn relay(node: &NodeState<Member>, origin: NodeId) -> Option<&Relay> {
    node.up()?.volatile.relays.get(&origin)
}

/// True if the node no longer awaits an answer to this ping on behalf of `origin`, and never will
/// again.
fn is_relayed(node: &NodeState<Member>, origin: NodeId, number: u64) -> bool {
    relay(node, origin).is_some_and(|relay| {
        number < relay.number || (number == relay.number && relay.target.is_none())
    })
}
