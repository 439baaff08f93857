//! The meaning of certificates, reads and their answers in the terms of `pbft-reads.spec`.

use quorate_checker::refinement::{StateRef, Step};
use quorate_machine::{NodeId, NodeSet};
use quorate_protocols::consensus::pbft::{
    Event, Keys, Message, Pbft, Reading, Request, Signed, Sizes,
};
use quorate_prover::{Abstraction, Argument as _, Quorum, Refinement, Value, View, hashed};
pub use quorate_specs::PBFT_READS as READS;

/// Returns the check that each step of a replica or a client refines [`READS`].
pub(super) fn refinement<K: Keys>() -> Refinement<ReadsAbstraction<K>> {
    Refinement::new(&READS, |step: &Step<'_, Pbft<K>>| {
        [ReadsAbstraction {
            me: step.node,
            sizes: step.machine.sizes,
            keys: step.machine.keys.clone(),
            byzantine: step.byzantine,
        }]
    })
    .allow_untaken_actions()
}

/// The configuration on which the meaning of one step depends.
#[derive(Debug, Hash)]
pub(super) struct ReadsAbstraction<K> {
    me: NodeId,
    sizes: Sizes,
    keys: K,
    byzantine: NodeSet,
}

/// The read that a request asks for.
fn asked_by(request: &Signed<Request>) -> Value {
    let Request {
        request_id,
        operation,
    } = &request.value;
    hashed(&(request.by, request_id, operation.digest()))
}

/// The read that an answer is for.
fn answered_by(Reading(answer): &Reading) -> Value {
    hashed(&(answer.client, &answer.request_id, answer.of))
}

impl<K: Keys> Abstraction for ReadsAbstraction<K> {
    type Machine = Pbft<K>;

    const LIES: &'static [&'static str] = &["lie"];

    fn state(&self, state: &StateRef<'_, Pbft<K>>, view: &mut View<'_>) {
        view.local("low", state.durable.low().0);
        view.local("last", state.durable.service.executed.0);
        for sequence in state.durable.certificates.keys() {
            view.local("prepared", sequence.0);
            view.fact("commit", (self.me, sequence.0));
        }
        for call in state
            .volatile
            .iter()
            .flat_map(|volatile| volatile.waiting.values())
        {
            for (by, reply) in &call.readings {
                view.fact("reading", (*by, asked_by(&call.request), hashed(reply)));
            }
        }
        let waiting = state
            .volatile
            .iter()
            .flat_map(|volatile| volatile.reads.values());
        waiting.for_each(|request| view.fact("called", asked_by(request)));
    }

    fn message(&self, from: NodeId, to: NodeId, message: &Message, view: &mut View<'_>) {
        let is_sent = from == self.me && to != self.me;
        if let Message::Read(request) = message {
            view.fact("called", asked_by(request));
        } else if let Message::Reading(reading) = message
            && (is_sent || self.keys.is_genuine(reading))
        {
            let reply = hashed(&reading.value.0.reply);
            view.fact("reading", (reading.by, answered_by(&reading.value), reply));
        } else if let Message::Commit(vote) = message
            && is_sent
        {
            view.fact("commit", (self.me, vote.value.0.sequence.0));
        }
    }

    /// A reply does not say whether its read was ordered. So a reply is checked only if another
    /// replica's `Reading` (its response to an optimistic read) completes the quorum.
    fn event(&self, event: &Event, step: &Step<'_, Pbft<K>>, view: &mut View<'_>) {
        if let Event::Replied { reply, .. } = event
            && let Some((_, Message::Reading(reading))) = step.received
        {
            view.fact("returned", (answered_by(&reading.value), hashed(reply)));
        }
    }

    fn quorum(&self, name: &str, _: &[Value]) -> Option<Quorum> {
        let count = match name {
            "commits" => self.sizes.commits,
            "readings" => self.sizes.readings,
            _ => return None,
        };
        Some(Quorum::at_least(count, self.sizes.replicas))
    }

    fn relation(&self, name: &str, arguments: &[Value]) -> Option<bool> {
        let mut byzantine = self.byzantine.iter();
        (name == "honest").then(|| byzantine.all(|node| arguments != [node.value()]))
    }
}
