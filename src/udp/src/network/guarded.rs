//! Runs the [guard against rollbacks](crate::rollback_guard): stores its tokens in the node's
//! journal, keeps its timers, and holds the protocol's messages back until it lets them go.

use std::collections::{BTreeMap, VecDeque};
use std::mem::take;
use std::time::Duration;

use quorate_journal::Journal;
use quorate_machine::encoding::{Undecodable, decode, encode_unchecked};
use quorate_machine::{
    Coins, Durable, Input, Machine as _, NodeId, Output, Sealed, State, Step, handle,
};

use super::{Transport, Unsendable};
use crate::deadlines::Deadlines;
use crate::rollback_guard::{Call, Entry, Greeting, Guard, Timer, Tokens};

/// Messages wait for a link to open for this time, and up to this many bytes. Others are lost.
const HOLD_MAX: Duration = Duration::from_secs(2);
const HELD_BYTES_MAX: usize = 8 << 20;

pub(crate) struct Guarded {
    guard: Guard,
    state: State<Guard>,
    /// The steps whose changes the journal has yet to get.
    steps: Option<Sealed<Guard>>,
    /// The outputs of the steps whose changes are in the journal's present commit.
    outputs: Vec<Output<Guard>>,
    timers: Deadlines<Timer>,
    held: BTreeMap<NodeId, Held>,
    /// The peers whose last greeting the transport has refused.
    unsendable: BTreeMap<NodeId, Unsendable>,
}

#[derive(Default)]
struct Held {
    messages: VecDeque<(Duration, Vec<u8>)>,
    bytes: usize,
}

impl Guarded {
    pub(crate) fn boot<D: Durable>(
        guard: Guard,
        journal: &Journal<D>,
    ) -> Result<Self, Undecodable> {
        let mut tokens = Tokens::default();
        for note in journal.notes() {
            tokens.apply(decode(note)?);
        }
        let Step { state, sealed } = quorate_machine::boot(&guard, tokens);
        Ok(Self {
            guard,
            state,
            steps: Some(sealed),
            outputs: Vec::new(),
            timers: Deadlines::default(),
            held: BTreeMap::new(),
            unsendable: BTreeMap::new(),
        })
    }

    fn take_step(&mut self, input: Input<Guard>) -> Sealed<Guard> {
        Coins::given(&[]).step_with(&mut self.state, |state, out| {
            handle(&self.guard, state, input, out);
        })
    }

    /// Takes a step, whose outputs wait for the next [commit](Self::add_to).
    pub(crate) fn step(&mut self, input: Input<Guard>) {
        let step = self.take_step(input);
        match &mut self.steps {
            Some(steps) => steps.join(step),
            None => self.steps = Some(step),
        }
    }

    pub(crate) fn fire_timers(&mut self, now: Duration) {
        while let Some(timer) = self.timers.pop_due(now) {
            self.step(Input::Timer(timer));
        }
    }

    pub(crate) fn next_deadline(&self) -> Option<Duration> {
        let at_once = self.steps.is_some().then_some(Duration::ZERO);
        at_once.or(self.timers.earliest())
    }

    /// The peer that has stored a token which this node has lost, if there is one.
    pub(crate) fn refused_by(&self) -> Option<NodeId> {
        self.state.volatile.refused_by
    }

    /// Handles `message` if it is a greeting. Returns true if the protocol is to get it instead.
    pub(super) fn receive(&mut self, from: NodeId, message: &[u8]) -> bool {
        let Some(message) = Greeting::from_bytes(message) else {
            return self.state.volatile.hears(from);
        };
        self.step(Input::Message { from, message });
        false
    }

    /// Adds the changed tokens to the journal's next commit, which must precede [`Self::release`].
    pub(crate) fn add_to<D: Durable>(&mut self, journal: &mut Journal<D>) {
        let Some(steps) = self.steps.take() else {
            return;
        };
        let Ok(outputs) = steps.persist::<std::convert::Infallible>(|entries| {
            for entry in entries {
                journal.set_note(&key(entry), encode_unchecked(entry));
            }
            Ok(())
        });
        self.outputs.extend(outputs);
    }

    /// Sends the greetings that are committed, and the messages that need wait no longer.
    pub(super) fn release(&mut self, transport: &mut dyn Transport, now: Duration) {
        let outputs = take(&mut self.outputs);
        self.carry_out(outputs, transport, now);
        let volatile = &self.state.volatile;
        let free = self.held.extract_if(.., |peer, _| volatile.may_send(*peer));
        for (peer, held) in free.collect::<Vec<_>>() {
            for (since, message) in held.messages {
                if now < since + HOLD_MAX {
                    // This fails only if the peer was revoked meanwhile.
                    let _ = self.send(transport, peer, &message, now);
                }
            }
        }
    }

    fn carry_out(
        &mut self,
        outputs: Vec<Output<Guard>>,
        transport: &mut dyn Transport,
        now: Duration,
    ) {
        for output in outputs {
            match output {
                Output::Send { to, message } => {
                    match transport.send(to, &message.to_bytes()) {
                        Ok(()) => self.unsendable.remove(&to),
                        Err(reason) => self.unsendable.insert(to, reason),
                    };
                }
                Output::SetTimer(timer) => {
                    let delay = self.guard.delay(&timer).start;
                    self.timers.set(timer, now.saturating_add(delay));
                }
                Output::CancelTimer(timer) => self.timers.cancel(&timer),
            }
        }
    }

    /// Sends a message that acknowledges nothing, and so comes with no token. It is lost unless the
    /// link is open.
    pub(super) fn send_aside(
        &mut self,
        transport: &mut dyn Transport,
        peer: NodeId,
        message: &[u8],
    ) {
        if self.state.volatile.hears(peer) {
            let _ = transport.send(peer, message);
        } else if !self.state.volatile.links.contains_key(&peer) {
            self.step(Input::Call(Call::Send(peer)));
        }
    }

    /// Sends a message of the protocol, or holds it back. All that the node has written must be
    /// committed.
    pub(super) fn send(
        &mut self,
        transport: &mut dyn Transport,
        peer: NodeId,
        message: &[u8],
        now: Duration,
    ) -> Result<(), Unsendable> {
        let State { durable, volatile } = &self.state;
        let link = volatile.links.get(&peer);
        // Under load, most messages would tell the guard nothing new.
        if !link.is_some_and(|link| link.is_active && link.owed == durable.latest) {
            let step = self.take_step(Input::Call(Call::Send(peer)));
            let outputs = step.persist(|_| Err("a message changes no token"));
            self.carry_out(outputs.expect("nothing is to be stored"), transport, now);
        }
        // The transport has the better words for a message that is too long.
        if self.state.volatile.may_send(peer) || message.len() > transport.message_bytes_max() {
            return transport.send(peer, message);
        }
        if let Some(reason) = self.unsendable.get(&peer) {
            return Err(*reason);
        }
        let held = self.held.entry(peer).or_default();
        let is_expired = |(since, _): &(Duration, _)| *since + HOLD_MAX <= now;
        let expired = held.messages.partition_point(is_expired);
        for (_, message) in held.messages.drain(..expired) {
            held.bytes -= message.len();
        }
        if held.bytes + message.len() <= HELD_BYTES_MAX {
            held.bytes += message.len();
            held.messages.push_back((now, message.into()));
        }
        Ok(())
    }
}

/// The key of the journal's note that has this entry, and which a later entry replaces.
fn key(entry: &Entry) -> Vec<u8> {
    match entry {
        Entry::Latest(_) => vec![b'l'],
        Entry::Earlier { start, .. } => [&b"e"[..], &start.to_le_bytes()].concat(),
        Entry::Peer(peer, _) => [&b"p"[..], &peer.0.to_le_bytes()].concat(),
    }
}
