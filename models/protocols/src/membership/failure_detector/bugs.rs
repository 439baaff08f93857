//! Seeded bugs of the failure detector.

use quorate_checker::variant::Mutation;
use quorate_machine::{Input, Machine as _, Outbox, Output, State};
use quorate_protocols::membership::failure_detector::{
    Detector, Durable, Event, Message, Timer, Verdict, Volatile,
};

/// A seeded bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Bug {
    /// A node that sends heartbeats counts as having received one from every other node.
    SendCountsAsReceipt,
    /// A node without any heartbeat yet is suspected at boot.
    SuspectsAtBoot,
    /// Heartbeats of a suspected node are ignored.
    SuspicionIsFinal,
    /// A suspected node gets no heartbeats.
    NoHeartbeatsToSuspects,
}

impl Mutation<Detector> for Bug {
    fn boot(
        &self,
        correct: &dyn Fn(&mut Durable, &mut Outbox<Detector>) -> Volatile,
        durable: &mut Durable,
        out: &mut Outbox<Detector>,
    ) -> Volatile {
        let mut volatile = correct(durable, out);
        if *self == Self::SuspectsAtBoot {
            for node in volatile.peers.keys().copied().collect::<Vec<_>>() {
                if let Some(peer) = volatile.peers.get_mut(&node) {
                    peer.verdict = Verdict::Suspected;
                    out.emit(Event::Suspected { peer: node });
                }
            }
        }
        volatile
    }

    fn modify_input(
        &self,
        correct: &Detector,
        state: &mut State<Detector>,
        input: Input<Detector>,
        out: &mut Outbox<Detector>,
    ) -> Option<Input<Detector>> {
        match (self, &input) {
            (Self::SuspicionIsFinal, Input::Message { from, .. })
                if state.volatile.suspects().contains(*from) =>
            {
                return None;
            }
            (Self::SendCountsAsReceipt, Input::Timer(Timer::Heartbeat)) => {
                for peer in correct.peers() {
                    let known = state.volatile.peers.get(&peer);
                    let incarnation = known.and_then(|known| known.incarnation).unwrap_or(0);
                    correct.on_message(state, peer, Message::Heartbeat { incarnation }, out);
                }
            }
            _ => {}
        }
        Some(input)
    }

    fn modify_output(
        &self,
        _: &Detector,
        _: &State<Detector>,
        state: &mut State<Detector>,
        mut outputs: Vec<Output<Detector>>,
    ) -> Vec<Output<Detector>> {
        if *self == Self::NoHeartbeatsToSuspects {
            let suspects = state.volatile.suspects();
            outputs.retain(
                |output| !matches!(output, Output::Send { to, .. } if suspects.contains(*to)),
            );
        }
        outputs
    }
}
