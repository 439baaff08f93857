//! The history variable of the lease model. The properties are not about calls, so it records the
//! holders, the fencing tokens, and the drift of the clocks. A *term* is the time for which a lease
//! is granted.

use quorate_checker::clocks::TimedEvent;
use quorate_protocols::membership::lease::{Epoch, Event, Outcome, RequestId, Timer};

use super::{AUTHORITY, NO_INTERLEAVING, ONE_HOLDER, STORED, TERM, TOKENS_RISE, TimedLease};
use crate::common::prelude::*;

/// A term that both the authority and the holder are timing, with the ticks of each clock so far.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Term {
    to: NodeId,
    request: RequestId,
    authority: u64,
    holder: u64,
}

/// A node that writes, with its token.
type Writer = (NodeId, Epoch);

/// The emitted events, as far as the properties need them.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "each is read by one property"
)]
pub(super) struct History {
    /// The maximum number of ticks that a holder's clock may lose in a term.
    drift: u64,
    /// The id of the successor's request, if the model has a successor: an extra client that asks
    /// for the lease last. `succeeded` is set when that request acquires the lease.
    pub(super) successor: Option<CallId>,
    /// The requests for which the sender is timing a term, each with its sender.
    counting: BTreeSet<(NodeId, RequestId)>,
    /// The token of each holder, by the holder and its request.
    holders: BTreeMap<(NodeId, RequestId), Epoch>,
    term: Option<Term>,
    /// The largest granted token.
    leased: Epoch,
    /// The last writer.
    writer: Option<Writer>,
    /// The writers before the last one.
    earlier_writers: BTreeSet<Writer>,
    /// The nodes with an accepted write that they have not reported as written.
    unreported: NodeSet,
    /// A holder's clock has lost more than `drift` ticks in a term that both the holder and the
    /// authority timed.
    pub(super) drifted: bool,
    /// Two nodes held the lease at once, after a clock had drifted past the bound.
    pub(super) overlapped_by_drift: bool,
    /// A write was refused.
    pub(super) refused: bool,
    /// The successor has acquired the lease.
    pub(super) succeeded: bool,
    /// A lease was extended.
    pub(super) extended: bool,
    pub(super) violations: Violations,
}

impl fmt::Debug for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let holders: Vec<NodeId> = self.holders.keys().map(|(node, _)| *node).collect();
        write!(f, "holders {holders:?}; last lease {}", self.leased.0)?;
        if let Some((node, epoch)) = self.writer {
            write!(f, "; last write by {node} with token {}", epoch.0)?;
        }
        if let Some(Term {
            to,
            authority,
            holder,
            ..
        }) = &self.term
        {
            write!(
                f,
                "; ticks in this term: {authority} of the authority's clock, {holder} of {to}'s"
            )?;
        }
        for (is, words) in [
            (self.drifted, "a clock drifted past the bound"),
            (self.extended, "a lease was extended"),
            (self.overlapped_by_drift, "two nodes held at once, by drift"),
            (self.refused, "a write was refused"),
            (self.succeeded, "the successor has acquired"),
        ] {
            if is {
                write!(f, "; {words}")?;
            }
        }
        write!(f, "{}", self.violations)
    }
}

impl History {
    pub(super) fn new(drift: u64) -> Self {
        Self {
            drift,
            ..Self::default()
        }
    }

    /// True if the holders of two different leases have written.
    pub(super) fn has_two_writers(&self) -> bool {
        !self.earlier_writers.is_empty()
    }

    pub(super) fn last_writer(&self) -> Option<NodeId> {
        self.writer.map(|(node, _)| node)
    }

    /// True if a second lease was granted.
    pub(super) fn has_second_lease(&self) -> bool {
        self.leased > Epoch(1)
    }

    /// Counts a tick of this node's clock. The bound on drift is checked at the end of the
    /// authority's term: a holder that is still timing the same term must be at most `drift` ticks
    /// behind.
    fn on_tick(&mut self, node: NodeId) {
        let Some(term) = &mut self.term else {
            return;
        };
        if node == term.to {
            term.holder = (term.holder + 1).min(TERM);
        } else if node == AUTHORITY {
            term.authority += 1;
            if term.authority == TERM {
                self.drifted |= term.holder + self.drift < TERM;
                self.term = None;
            }
        }
        if self.drifted {
            // From here on no property depends on time.
            self.counting.clear();
        }
    }

    /// Records that the authority begins a term. The term is tracked only if the holder is timing
    /// it too, since otherwise there are no two clocks to compare.
    fn on_term(&mut self, to: NodeId, request: RequestId) {
        let is_counted = self.counting.contains(&(to, request));
        self.term = is_counted.then_some(Term {
            to,
            request,
            authority: 0,
            holder: 0,
        });
    }

    fn on_held(&mut self, node: NodeId, request: RequestId, token: Epoch) {
        if let Some((other, _)) = self.holders.keys().find(|(other, _)| *other != node) {
            let is_excused = require!(
                self.drifted,
                "{node} begins to hold the lease while {other} still holds it, although no clock \
                 has drifted past the bound."
            );
            self.violations.check(ONE_HOLDER, is_excused);
            self.overlapped_by_drift |= self.drifted;
        }
        self.holders.insert((node, request), token);
    }

    fn on_accepted(&mut self, writer: Writer) {
        let (node, token) = writer;
        self.unreported.insert(node);
        if let Some((last, last_token)) = self.writer {
            // A node that has restarted, or whose lease has expired, is a later holder than it was.
            let is_latest = require!(
                last_token <= token,
                "The resource accepts a write of {node} with the token {token:?}, although {last} \
                 has written with {last_token:?}."
            );
            self.violations.check(TOKENS_RISE, is_latest);
            // Two holders may also interleave with the same token.
            let is_in_turn = require!(
                last == node || !self.earlier_writers.contains(&writer),
                "The resource accepts another write of {node} with the token {token:?}, although \
                 {last} has written with {last_token:?} in between."
            );
            self.violations.check(NO_INTERLEAVING, is_in_turn);
        }
        if let Some(before) = self.writer.replace(writer)
            && before != writer
        {
            self.earlier_writers.insert(before);
        }
    }

    /// True if the resource has accepted a write of this node that the node has not reported. A
    /// write under a lease that has ended, by a crash or by expiry, does not count.
    fn has_unreported_write(&self, node: NodeId) -> bool {
        let has_written =
            |writer| self.writer == Some(writer) || self.earlier_writers.contains(&writer);
        let mut leases = self.holders.iter();
        self.unreported.contains(node)
            && leases.any(|((holder, _), token)| *holder == node && has_written((node, *token)))
    }

    fn on_lease_event(&mut self, node: NodeId, event: &Event) {
        match event {
            Event::Requested { request } => {
                if !self.drifted {
                    self.counting.insert((node, *request));
                }
            }
            Event::Held { request, epoch } => self.on_held(node, *request, *epoch),
            Event::Stopped { request } => {
                self.counting.remove(&(node, *request));
                self.holders.remove(&(node, *request));
                self.term
                    .take_if(|term| (term.to, term.request) == (node, *request));
            }
            Event::Leased { to, request, epoch } => {
                self.leased = self.leased.max(*epoch);
                self.on_term(*to, *request);
            }
            Event::Extended { to, request } => {
                self.extended = true;
                self.on_term(*to, *request);
            }
            Event::Expired { .. } => self.term = None,
            Event::Accepted { from, epoch } => self.on_accepted((*from, *epoch)),
            Event::Refused { .. } => self.refused = true,
            Event::Done { call_id, outcome } => {
                let is_successor = self.successor == Some(*call_id);
                self.succeeded |= is_successor && matches!(outcome, Outcome::Acquired(_));
                if *outcome == Outcome::Written {
                    let is_stored = require!(
                        self.has_unreported_write(node),
                        "{node} answers call {call_id} with Written, but the resource has not \
                         accepted that write."
                    );
                    let is_stored = is_stored.map_err(|evidence| evidence.with_calls([*call_id]));
                    self.violations.check(STORED, is_stored);
                    self.unreported = self.unreported.difference(node.into());
                }
            }
        }
    }
}

impl Ghost<TimedLease> for History {
    fn on_event(&mut self, node: NodeId, event: &TimedEvent<Event, Timer>) {
        match event {
            TimedEvent::Ticked => self.on_tick(node),
            TimedEvent::Started(_) | TimedEvent::Stopped(_) => {}
            TimedEvent::Event(event) => self.on_lease_event(node, event),
        }
    }

    /// Forgets the leases and terms of a crashed holder. If the authority crashed, the tick counts
    /// start over, because a restarted authority waits for a whole term again.
    fn on_crash(&mut self, node: NodeId) {
        self.counting.retain(|(other, _)| *other != node);
        self.holders.retain(|(other, _), _| *other != node);
        self.term.take_if(|term| term.to == node);
        if let Some(term) = &mut self.term
            && node == AUTHORITY
        {
            term.authority = 0;
            term.holder = 0;
        }
    }
}
