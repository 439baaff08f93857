//! A member's membership list (its *view*), and the changes to it (*updates*) that are piggybacked
//! on pings and answers.

use alloc::collections::BTreeSet;
use core::ops::Bound::{Excluded, Unbounded};

use serde::{Deserialize, Serialize};

use super::{
    Event, MEMBERS_MAX, MemberState, MemberStates, Message, Status, Swim, Timer, Volatile,
};
use quorate_machine::{NodeId, Outbox, State};

/// One member's own record of a suspicion of another member.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Suspicion {
    /// True if this member has raised or confirmed the suspicion, so that it must not count again.
    pub is_counted: bool,
    /// The number of times that the suspicion's timer has fired.
    pub timeouts: u8,
}

impl Swim {
    /// The other members that this one believes alive or only suspects.
    pub fn live(&self, volatile: &Volatile) -> impl Iterator<Item = NodeId> {
        let view = volatile.view.iter();
        let live = view.filter(|(node, member)| **node != self.me && member.is_live());
        live.map(|(node, _)| *node)
    }

    /// True if this member periodically announces itself to `peer`. It does so to a seed whose
    /// state it does not know, and, with a full view, to a member that it believes dead.
    pub(super) fn is_announced_to(&self, volatile: &Volatile, peer: NodeId) -> bool {
        match volatile.view.get(&peer) {
            Some(member) => member.status == Status::Dead && self.neighbours_max.is_none(),
            None => self.seeds.contains(peer),
        }
    }

    /// Announces this member to `peer`, and sets the timer for the next time.
    pub(super) fn announce(&self, volatile: &Volatile, peer: NodeId, out: &mut Outbox<Self>) {
        out.send(peer, self.announcement(volatile, peer));
        out.set_timer(Timer::Announce { peer });
    }

    fn announcement(&self, volatile: &Volatile, peer: NodeId) -> Message {
        let held = volatile.view.get(&peer).copied();
        let states = self.about(volatile, peer);
        Message::Announce { held, states }
    }

    /// Asks a live member for its view, and tells that member that `peer`, which this member
    /// believes dead, is suspect. An announcement to `peer` itself cannot correct a false belief if
    /// the direct link is broken.
    pub(super) fn inquire(&self, volatile: &Volatile, peer: NodeId, out: &mut Outbox<Self>) {
        let Some(dead) = volatile
            .view
            .get(&peer)
            .filter(|member| member.status == Status::Dead)
        else {
            return;
        };
        out.set_timer(Timer::Inquire { peer });
        // The helper changes with the probe number, so a reachable one is chosen eventually.
        let start = self.scatter(volatile, volatile.number);
        let helper = self
            .live(volatile)
            .min_by_key(|node| (*node < start, *node));
        let Some(helper) = helper else {
            return;
        };
        // A suspicion is enough to make a running member refute, and unlike a death it removes no
        // healthy member from the helper's view. memberlist's `mergeState` does the same.
        let mut states = self.about(volatile, helper);
        states.insert(peer, MemberState::new(Status::Suspect, dead.incarnation));
        let held = volatile.view.get(&helper).copied();
        out.send(helper, Message::Announce { held, states });
    }

    /// Asks for the views of the first neighbour, and of the next dead member whose id follows
    /// `after`.
    pub(super) fn exchange(&self, volatile: &Volatile, after: NodeId, out: &mut Outbox<Self>) {
        if self.has_left(volatile) {
            return;
        }
        let view = &volatile.view;
        let mut circle = view.range((Excluded(after), Unbounded)).chain(view);
        let dead =
            circle.find_map(|(node, member)| (member.status == Status::Dead).then_some(*node));
        for peer in self.neighbours(volatile).into_iter().take(1).chain(dead) {
            out.send(peer, self.announcement(volatile, peer));
        }
        let after = dead.unwrap_or(after);
        out.set_timer(Timer::Exchange { after });
    }

    /// Merges the states that a message carries.
    pub(super) fn merge(
        &self,
        state: &mut State<Self>,
        states: &MemberStates,
        out: &mut Outbox<Self>,
    ) {
        if self.has_left(&state.volatile) {
            return; // This member has left.
        }
        for (node, member) in states {
            if *node == self.me {
                self.refute(state, *member, out);
            } else if node.0 < MEMBERS_MAX {
                self.learn(state, *node, *member, out);
            }
        }
    }

    /// Refutes `accusation`, a state of this member that others hold, if it would override the
    /// member's own state.
    fn refute(&self, state: &mut State<Self>, accusation: MemberState, out: &mut Outbox<Self>) {
        let mine = state.volatile.view.get(&self.me);
        if mine.is_some_and(|mine| accusation <= *mine) {
            return; // The accusation overrides nothing, or has already been refuted.
        }
        // §4.2: the new incarnation is one above the accusation's. It thus overrides the accusation
        // even if this member's disk has lost its earlier incarnations.
        let Some(incarnation) = accusation.incarnation.checked_add(1) else {
            return; // No incarnation is greater.
        };
        state.durable.next = incarnation.saturating_add(1);
        let alive = MemberState::alive(incarnation);
        state.volatile.view.insert(self.me, alive);
        // Lifeguard §III.A: a suspected member may be slow.
        self.lower_health(&mut state.volatile);
        out.emit(Event::Refuted {
            accusation,
            incarnation,
        });
    }

    /// Stores another member's state if it overrides the known one, and queues it to be spread as
    /// an update.
    pub(super) fn learn(
        &self,
        state: &mut State<Self>,
        node: NodeId,
        member: MemberState,
        out: &mut Outbox<Self>,
    ) {
        let known = state.volatile.view.get(&node).copied();
        if known.is_some_and(|known| member <= known) {
            return; // §4.2: older, or equal.
        }
        state.volatile.view.insert(node, member);
        if self.update_pings > 0 {
            state.volatile.updates.insert(node, self.update_pings);
        }
        out.emit(Event::Changed {
            node,
            member_state: member,
        });
        self.update_timers(state, node, known, member, out);
    }

    /// Sets and cancels the timers that depend on a member's state.
    fn update_timers(
        &self,
        state: &mut State<Self>,
        peer: NodeId,
        known: Option<MemberState>,
        member: MemberState,
        out: &mut Outbox<Self>,
    ) {
        if known.is_some_and(|known| {
            (known.incarnation, known.status) == (member.incarnation, member.status)
        }) {
            // Only a confirmation was added. The deadline still counts from the first suspicion.
            return;
        }
        state.volatile.suspicions.remove(&peer);
        if member.status == Status::Suspect {
            out.set_timer(Timer::Suspicion { peer });
        } else {
            out.cancel_timer(Timer::Suspicion { peer });
        }
        if self.is_announced_to(&state.volatile, peer) {
            out.set_timer(Timer::Announce { peer });
            out.set_timer(Timer::Inquire { peer });
        } else {
            out.cancel_timer(Timer::Announce { peer });
            if known.is_some_and(|known| known.status == Status::Dead) {
                out.cancel_timer(Timer::Inquire { peer });
            }
        }
        let was_live = known.is_some_and(MemberState::is_live);
        match (was_live, member.is_live()) {
            (false, true) => {
                if self.neighbours_max.is_none() {
                    state.volatile.round.insert(peer);
                }
                self.set_probe_timers(&mut state.volatile, out);
            }
            (true, false) => self.stop_probing(state, peer, out),
            (true, true) | (false, false) => {}
        }
    }

    /// Raises or confirms the suspicion of a member whose probe failed.
    pub(super) fn suspect(
        &self,
        state: &mut State<Self>,
        node: NodeId,
        asked: BTreeSet<NodeId>,
        out: &mut Outbox<Self>,
    ) {
        let Some(mut member) = state.volatile.view.get(&node).copied() else {
            return;
        };
        let is_counted = state
            .volatile
            .suspicions
            .get(&node)
            .is_some_and(|suspicion| suspicion.is_counted);
        match member.status {
            Status::Alive => member.status = Status::Suspect,
            Status::Suspect if !is_counted && member.confirmations < self.confirmations_max => {
                member.confirmations += 1;
            }
            Status::Suspect | Status::Dead | Status::Left => return,
        }
        out.emit(Event::Suspected { node, asked });
        self.learn(state, node, member, out);
        if member.confirmations < self.confirmations_max {
            let suspicions = &mut state.volatile.suspicions;
            suspicions
                .entry_or_insert_with(node, Suspicion::default)
                .is_counted = true;
        }
    }

    /// Returns how many times the suspicion timer must fire before a suspect with this many
    /// confirmations is declared dead.
    pub(super) fn timeouts(&self, confirmations: u8) -> u8 {
        2_u8.saturating_pow(self.confirmations_max.saturating_sub(confirmations).into())
    }

    /// Handles the suspicion timer: declares the suspect dead if its deadline has passed.
    pub(super) fn on_suspicion(
        &self,
        state: &mut State<Self>,
        peer: NodeId,
        out: &mut Outbox<Self>,
    ) {
        let Some(member) = state.volatile.view.get(&peer).copied() else {
            return; // Not suspected.
        };
        if member.status == Status::Suspect {
            let suspicion = state
                .volatile
                .suspicions
                .entry_or_insert_with(peer, Suspicion::default);
            suspicion.timeouts += 1;
            if suspicion.timeouts < self.timeouts(member.confirmations) {
                return out.set_timer(Timer::Suspicion { peer });
            }
            let dead = MemberState::new(Status::Dead, member.incarnation);
            self.learn(state, peer, dead, out);
        }
    }

    /// Returns the states of this member and of `node`. Every message to or about `node` carries
    /// them, so that `node` can refute a suspicion of itself.
    pub(super) fn about(&self, volatile: &Volatile, node: NodeId) -> MemberStates {
        let both = [self.me, node].into_iter();
        both.filter_map(|node| Some((node, *volatile.view.get(&node)?)))
            .collect()
    }

    /// Returns the states of [`Self::about`] plus updates. The updates that have been sent least
    /// often go first (§4.1).
    pub(super) fn with_updates(&self, volatile: &Volatile, to: NodeId) -> MemberStates {
        let mut states = self.about(volatile, to);
        for updated in self.next_updates(volatile, to) {
            if let Some(member) = volatile.view.get(&updated) {
                states.insert(updated, *member);
            }
        }
        states
    }

    /// The members whose states are the updates on the next message to `to`.
    fn next_updates(
        &self,
        volatile: &Volatile,
        to: NodeId,
    ) -> impl Iterator<Item = NodeId> + use<> {
        let mut updates: alloc::vec::Vec<(u32, NodeId)> = volatile
            .updates
            .iter()
            .filter(|(node, _)| **node != to)
            .map(|(node, left)| (u32::MAX - left, *node))
            .collect();
        updates.sort_unstable();
        let first = updates.into_iter().take(self.updates_max as usize);
        first.map(|(_, node)| node)
    }

    /// Records that a ping to `to` has carried the next updates, and drops those that have been
    /// sent often enough.
    pub(super) fn count_ping(&self, volatile: &mut Volatile, to: NodeId) {
        for node in self.next_updates(volatile, to) {
            match volatile.updates.get(&node).copied() {
                Some(left) if left > 1 => {
                    volatile.updates.insert(node, left - 1);
                }
                Some(_) | None => {
                    volatile.updates.remove(&node);
                }
            }
        }
    }
}
