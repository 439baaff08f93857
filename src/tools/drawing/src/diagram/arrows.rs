//! The arrows of a diagram: one for each message that arrives, and one that ends in a cross for
//! each that is known not to.

use super::{Arrow, lane};
use crate::compact_debug::name;
use crate::counterexample::{Counterexample, Envelope, Status, Step, StepKind};

/// A message that a listed step sends to one receiver.
struct Sending {
    place: usize,
    envelope: Envelope,
    fate: Fate,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Fate {
    /// No step is known to receive or to drop this copy.
    Open,
    Received,
    Dropped,
}

pub(super) fn of(run: &Counterexample, steps: &[&Step]) -> Vec<Arrow> {
    let arrow = |envelope: &Envelope, sent: usize, received: Option<usize>| {
        let (from, to) = lane(run, envelope.from).zip(lane(run, envelope.to))?;
        (from != to).then(|| Arrow {
            from,
            to,
            sent,
            received,
            name: name(&envelope.message),
        })
    };
    let mut sendings = Vec::new();
    let mut arrows = Vec::new();
    for (place, step) in steps.iter().enumerate() {
        if let Some(envelope) = message_of(step) {
            let sent = run.sender_of(place).unwrap_or(place);
            settle(&mut sendings, &envelope, |at| at == sent, Fate::Received);
            arrows.extend(arrow(&envelope, sent, Some(place)));
        }
        sendings.extend(step.sent().into_iter().map(|envelope| Sending {
            place,
            envelope,
            fate: Fate::Open,
        }));
    }
    // Without a fault, a network drops only messages that would change nothing.
    let is_fault = |step: &&Step| step.kind.is_fault() || step.kind == StepKind::Network;
    if steps.iter().any(is_fault) {
        for (place, step) in steps.iter().enumerate() {
            for envelope in &step.dropped {
                settle(&mut sendings, envelope, |at| at <= place, Fate::Dropped);
            }
        }
    }
    let lost = lost(run, steps, sendings).into_iter();
    arrows.extend(lost.filter_map(|one| arrow(&one.envelope, one.place, None)));
    arrows
}

/// The message that a step receives. A disconnect notification is none.
fn message_of(step: &Step) -> Option<Envelope> {
    step.sender().and_then(|_| step.received())
}

/// Gives a `fate` to the latest open copy of a message, of those whose place `fits`.
fn settle(sendings: &mut [Sending], envelope: &Envelope, fits: impl Fn(usize) -> bool, fate: Fate) {
    let mut open = sendings.iter_mut().filter(|one| one.fate == Fate::Open);
    if let Some(sending) = open.rfind(|one| fits(one.place) && one.envelope == *envelope) {
        sending.fate = fate;
    }
}

/// The messages that get a cross.
fn lost(run: &Counterexample, steps: &[&Step], mut sendings: Vec<Sending>) -> Vec<Sending> {
    // A message of one of so many first steps is lost unless a listed step receives it.
    let settled = match &run.fair_suffix {
        // Such a run leaves out the messages that would change nothing, or is still being played.
        _ if run.property.is_none() => steps.iter().rposition(|step| step.drops_all).unwrap_or(0),
        // The steps in which the messages of a fair schedule arrive may be omitted.
        Some(suffix) if suffix.delivers && suffix.partition.is_none() => 0,
        Some(_) => run.prefix.len() + run.steps.len(),
        // The messages of the last step have had no time to arrive.
        None => steps.len().saturating_sub(1),
    };
    let blocked = steps.iter().rev().find_map(|step| step.blocked.as_deref());
    let blocked = blocked.unwrap_or_default();
    let down = run.fair_suffix.as_ref().map(|suffix| &suffix.down[..]);
    let down = down.unwrap_or_default();
    let received: Vec<Option<Envelope>> = steps.iter().copied().map(message_of).collect();
    sendings.retain(|sending| {
        let (place, envelope) = (sending.place, &sending.envelope);
        let is_withheld = steps[place].lost_to.contains(&envelope.to);
        // A Byzantine node hears every message without a step.
        let receiver = lane(run, envelope.to).map(|index| run.nodes[index].status);
        if is_withheld || run.is_timed || receiver == Some(Status::Byzantine) {
            return is_withheld;
        }
        let is_stopped = place < settled
            || blocked.contains(&[envelope.from, envelope.to])
            || down.contains(&envelope.to);
        let mut later = received[place + 1..].iter().flatten();
        sending.fate == Fate::Dropped || is_stopped && !later.any(|other| other == envelope)
    });
    sendings
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::counterexample::{Node, Outcome, Sent};

    const PING: &str = "Ping";

    /// n0 sends a ping to n1 and n2.
    fn broadcast() -> Step {
        let sent = vec![Sent {
            to: vec![1, 2],
            message: PING.to_owned(),
        }];
        Step {
            node: Some(0),
            result: Some(Outcome {
                sent,
                ..Outcome::default()
            }),
            ..Step::default()
        }
    }

    fn arrival(to: u64) -> Step {
        Step {
            kind: StepKind::Deliver,
            node: Some(to),
            from: Some(0),
            input: Some(PING.to_owned()),
            ..Step::default()
        }
    }

    fn loss(to: u64) -> Step {
        Step {
            kind: StepKind::Network,
            dropped: Vec::from_iter(arrival(to).received()),
            ..Step::default()
        }
    }

    fn cut(links: &[[u64; 2]]) -> Step {
        Step {
            kind: StepKind::Partition,
            blocked: Some(links.to_vec()),
            ..Step::default()
        }
    }

    /// The place and the receiver of each cross in a run that violates nothing.
    fn crosses(steps: &[Step]) -> Vec<(usize, usize)> {
        let run = Counterexample {
            nodes: vec![Node::default(); 3],
            steps: steps.to_vec(),
            ..Counterexample::default()
        };
        let steps: Vec<&Step> = run.all_steps().collect();
        let all = of(&run, &steps).into_iter();
        let lost = all.filter(|arrow| arrow.received.is_none());
        lost.map(|arrow| (arrow.sent, arrow.to)).collect()
    }

    #[test]
    fn a_lost_message_has_a_cross_even_if_a_later_copy_arrives() {
        assert_eq!(crosses(&[broadcast(), loss(2)]), [(0, 2)]);
        let resent = [broadcast(), broadcast(), loss(2), arrival(2)];
        assert_eq!(crosses(&resent), [(0, 2)]);
    }

    #[test]
    fn a_message_on_a_cut_link_has_a_cross_until_the_link_heals() {
        let steps = [cut(&[[0, 1], [1, 0]]), broadcast(), cut(&[])];
        assert_eq!(crosses(&steps[..2]), [(1, 1)]);
        assert_eq!(crosses(&steps), []);
    }
}
