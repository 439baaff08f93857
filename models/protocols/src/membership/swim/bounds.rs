//! The bounds that keep the models of SWIM finite: the number of probes, and what becomes of
//! crashed members and of suspicions.

use quorate_checker::variant::Mutation;
use quorate_machine::{Input, Outbox, State};
use quorate_protocols::membership::swim::{Durable, Swim, Timer, Volatile};

/// The bounds of a member.
///
/// Only the probe timer begins a probe, and only a probe begins a suspicion. So the bounded member
/// behaves exactly like the real machine in every schedule that fires no further probe timers.
#[derive(Clone, Copy, Debug)]
pub(super) struct Bounds {
    /// The maximum number of probes per boot.
    pub(super) probes: u64,
    pub(super) crash: Crash,
    pub(super) suspicion: Suspicion,
    /// True if every message to the member is lost.
    pub(super) is_cut_off: bool,
}

impl Bounds {
    /// The bounds in words, for the verdict.
    pub(super) fn describe(self) -> String {
        let mut words = match self.probes {
            0 => "no probe or inquiry begins".to_owned(),
            count => format!("probes end at number {count} of each boot, and no inquiry begins"),
        };
        if self.suspicion == Suspicion::Stays {
            words += ", and no suspicion times out";
        }
        if self.is_cut_off {
            words += ", and no message arrives";
        }
        words += match self.crash {
            Crash::Restart | Crash::Stop => "",
            Crash::EmptyDisk => ", and a crash empties the disk, and no message of n1 arrives",
        };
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
    /// Restarts with an empty disk. The member first starts in incarnation 2, as if it had booted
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

impl Mutation<Swim> for Bounds {
    fn boot(
        &self,
        correct: &dyn Fn(&mut Durable, &mut Outbox<Swim>) -> Volatile,
        durable: &mut Durable,
        out: &mut Outbox<Swim>,
    ) -> Volatile {
        if self.crash == Crash::EmptyDisk {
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
            // Inquiries (asking a live member about a dead one) matter only while a partition
            // lasts. So they happen only in the runs that check liveness, in which probes are
            // unbounded.
            Input::Timer(Timer::Inquire { .. }) => self.probes != u64::MAX,
            Input::Timer(_) | Input::Call(_) | Input::Message { .. } => false,
        };
        match input {
            Input::Message { .. } if self.is_cut_off => None,
            Input::Message { from, .. } if self.crash == Crash::EmptyDisk && from.0 == 1 => None,
            Input::Timer(timer) if is_beyond => {
                out.set_timer(timer);
                None
            }
            input @ (Input::Call(_) | Input::Message { .. } | Input::Timer(_)) => Some(input),
        }
    }
}
