//! The bounds that keep the models of SWIM finite: the number of probes, and what becomes of
//! crashed members and of suspicions.

use quorate_protocols::membership::swim::{Durable, Swim, Timer, Volatile};

use crate::common::prelude::*;

#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    /// The maximum number of probes per boot of the first members. The others make none.
    pub(super) probes: &'static [u64],
    /// True if inquiries (asking a live member about a dead one) happen in the search too, and not
    /// only in the fair suffix.
    pub(super) inquires: bool,
    pub(super) crash: Crash,
    /// True if the last member is not in the group at first, and joins it through the first member.
    pub(super) last_joins: bool,
    pub(super) suspicion: Suspicion,
    /// True if all messages are lost until the fair suffix, so that even many members have few
    /// states.
    pub(super) loses_all_messages: bool,
    /// The members of which one may fail permanently at the start of a fair suffix, if not all may.
    pub(super) may_fail: Option<NodeSet>,
    /// The maximum number of timers that fire in a fair suffix.
    pub(super) timers_max: u32,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            probes: &[],
            inquires: false,
            crash: Crash::Restart,
            last_joins: false,
            suspicion: Suspicion::TimesOut,
            loses_all_messages: false,
            may_fail: None,
            timers_max: 120,
        }
    }
}

impl Limits {
    /// The bounds of a member in the search.
    pub(super) fn of(&self, me: NodeId) -> MemberBounds {
        let probes = (0..).zip(self.probes).find(|(id, _)| *id == me.0);
        MemberBounds {
            probes: probes.map_or(0, |(_, count)| *count),
            inquires: self.inquires,
            loses_disk: self.crash == Crash::EmptyDisk && me == NodeId(0),
            suspicion: self.suspicion,
            is_cut_off: self.loses_all_messages,
        }
    }

    /// The bounds of a member in a fair suffix, where it probes without end.
    pub(super) fn in_fair_suffix(&self, me: NodeId) -> MemberBounds {
        MemberBounds {
            probes: u64::MAX,
            inquires: true,
            suspicion: Suspicion::TimesOut,
            is_cut_off: false,
            ..self.of(me)
        }
    }
}

/// The bounds of a member.
///
/// Only the probe timer begins a probe, and only a probe begins a suspicion. So the bounded member
/// behaves exactly like the real machine in every schedule that fires no further probe timers.
#[derive(Clone, Copy, Debug)]
pub(super) struct MemberBounds {
    /// The maximum number of probes per boot.
    probes: u64,
    inquires: bool,
    /// See [`Crash::EmptyDisk`].
    loses_disk: bool,
    suspicion: Suspicion,
    /// True if every message to the member is lost.
    is_cut_off: bool,
}

impl MemberBounds {
    /// The bounds in words, for the verdict.
    pub(super) fn describe(self) -> String {
        let mut words = match (self.probes, self.inquires) {
            (0, false) => "no probe or inquiry begins".to_owned(),
            (0, true) => "no probe begins".to_owned(),
            (count, false) => {
                format!("probes end at number {count} of each boot, and no inquiry begins")
            }
            (count, true) => format!("probes end at number {count} of each boot"),
        };
        if self.suspicion == Suspicion::Stays {
            words += ", and no suspicion times out";
        }
        if self.is_cut_off {
            words += ", and no message arrives";
        }
        if self.loses_disk {
            words += ", and a crash empties the disk, and no message of n1 arrives";
        }
        words
    }
}

/// The fate of a suspicion that is not refuted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Suspicion {
    /// The suspicion becomes a death when its timer fires.
    TimesOut,
    /// The suspicion stays, because its timer never fires.
    Stays,
}

/// The fate of a member that crashes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Crash {
    /// Restarts from its disk.
    Restart,
    /// Never restarts.
    Stop,
    /// Member 0 restarts with an empty disk. It first starts in incarnation 2, as if it had booted
    /// twice before, so that losing the disk sets its incarnation back. It receives nothing from
    /// member 1.
    EmptyDisk,
}

/// The size of the range of probe numbers that each incarnation uses. So a probe number modulo this
/// size counts the probes since boot.
const NUMBERS: u64 = 1 << 32;

/// True for a member that has crashed and restarted.
pub(super) fn has_restarted(volatile: &Volatile) -> bool {
    NUMBERS <= volatile.number
}

impl Mutation<Swim> for MemberBounds {
    fn boot(
        &self,
        correct: &dyn Fn(&mut Durable, &mut Outbox<Swim>) -> Volatile,
        durable: &mut Durable,
        out: &mut Outbox<Swim>,
    ) -> Volatile {
        if self.loses_disk {
            durable.next = if durable.next == 0 { 2 } else { 0 };
        }
        correct(durable, out)
    }

    fn modify_input(
        &self,
        _: &Swim,
        state: &mut State<Swim>,
        input: Input<Swim>,
        out: &mut Outbox<Swim>,
    ) -> Option<Input<Swim>> {
        let is_beyond = match &input {
            Input::Timer(Timer::Probe { .. }) => self.probes <= state.volatile.number % NUMBERS,
            Input::Timer(Timer::Suspicion { .. }) => self.suspicion == Suspicion::Stays,
            Input::Timer(Timer::Inquire { .. }) => !self.inquires,
            Input::Timer(_) | Input::Call(_) | Input::Message { .. } => false,
        };
        match input {
            Input::Message { .. } if self.is_cut_off => None,
            Input::Message { from, .. } if self.loses_disk && from.0 == 1 => None,
            Input::Timer(timer) if is_beyond => {
                out.set_timer(timer);
                None
            }
            input @ (Input::Call(_) | Input::Message { .. } | Input::Timer(_)) => Some(input),
        }
    }
}
