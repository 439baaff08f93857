//! Bounds of the strong store: a last term, a fixed order of leaders, and instant pre-votes.

use quorate_checker::bounded::Bound;
use quorate_checker::variant::{Modification, Variant};
use quorate_machine::{Machine as _, NodeId, Outbox, Output, State};
use quorate_storage::store::server::Server;
use quorate_storage::store::{Message, Store, Term, Timer};

/// The last term of a world. Only an election timer begins a new term, so bounding that timer is
/// enough.
#[derive(Clone, Copy, Debug)]
pub(super) struct LastTerm(pub(super) Term);

impl Bound<Store> for LastTerm {
    fn describe(&self) -> String {
        format!("terms end at {}", self.0.0)
    }

    fn is_beyond(&self, state: &State<Store>, timer: &Timer) -> bool {
        *timer == Timer::Election && self.0 <= state.durable.term
    }
}

/// The timers of a [`Server`] that may fire in the search. Heartbeats and retries never do: they
/// happen only in the fair runs that check progress.
#[derive(Clone, Copy, Debug)]
pub(super) struct Timers {
    /// The last term. Only n0 campaigns for the first term, and only n1 for the second. A member
    /// that is alone campaigns for both.
    pub(super) terms: u64,
    /// True if a member may give up a call that it forwards.
    pub(super) gives_up: bool,
    /// True if a leader checks whether a majority still answers it.
    pub(super) checks_quorum: bool,
}

impl Timers {
    /// Only the election timer of n0 fires.
    pub(super) const ONE_TERM: Self = Self {
        terms: 1,
        gives_up: false,
        checks_quorum: false,
    };
    /// Only the election timers of n0 and n1 fire.
    pub(super) const TWO_TERMS: Self = Self {
        terms: 2,
        ..Self::ONE_TERM
    };

    /// Holds back all other timers of `server`.
    pub(super) fn restrict(self, server: Variant<Server>) -> Variant<Server> {
        let Server(store) = server.machine();
        let bound = TimersOfMember {
            me: store.me,
            is_alone: store.members.len() == 1,
            timers: self,
        };
        server.within(bound)
    }
}

#[derive(Debug)]
struct TimersOfMember {
    me: NodeId,
    is_alone: bool,
    timers: Timers,
}

impl Bound<Server> for TimersOfMember {
    fn describe(&self) -> String {
        let campaigns = match self.timers.terms {
            terms if self.is_alone => format!("terms end at {terms}"),
            1 => "only n0 campaigns, for term 1".to_owned(),
            _ => "only n0 campaigns for term 1, and only n1 for term 2, the last".to_owned(),
        };
        let silent = match (self.timers.gives_up, self.timers.checks_quorum) {
            (true, true) => "heartbeats and retries",
            (true, false) => "heartbeats, retries and quorum checks",
            (false, true) => "heartbeats, retries and giving up calls",
            (false, false) => "heartbeats, retries, quorum checks and giving up calls",
        };
        format!("{campaigns}, and the timers for {silent} do not fire until faults end")
    }

    fn is_beyond(&self, state: &State<Server>, timer: &Timer) -> bool {
        let term = state.durable.term.0;
        match timer {
            Timer::Election => {
                let is_its_turn = self.is_alone || term == self.me.0;
                !is_its_turn || term >= self.timers.terms
            }
            Timer::GiveUp(_) => !self.timers.gives_up,
            Timer::QuorumCheck => !self.timers.checks_quorum,
            Timer::Heartbeat | Timer::Resend(_) => true,
            Timer::Extension { .. } | Timer::Shrink => false,
        }
    }
}

/// The bound of a world whose servers have `election_doublings_max: 0`, in words.
pub(super) const NO_GROWTH: &str = "election timeouts do not grow";

/// Bounds `server` so that every pre-vote is granted at once, and every reply to a heartbeat is
/// lost.
///
/// Pre-votes can only prevent campaigns, so granting them all loses no behaviour, and makes the
/// world much smaller. The runs that check progress must not use this bound, because progress
/// depends on real pre-votes.
pub(super) fn with_instant_pre_votes(server: Variant<Server>) -> Variant<Server> {
    let words = "pre-votes are granted at once and replies to heartbeats are lost until faults end";
    server.bounded(words, InstantPreVotes)
}

#[derive(Clone, Copy, Debug)]
struct InstantPreVotes;

impl Modification<Server> for InstantPreVotes {
    fn modify_output(
        &self,
        correct: &Server,
        _: &State<Server>,
        state: &mut State<Server>,
        outputs: Vec<Output<Server>>,
    ) -> Vec<Output<Server>> {
        let mut out = Outbox::default();
        for output in outputs {
            match output {
                Output::Send {
                    to,
                    message: Message::RequestPreVote { term },
                } => correct.on_message(state, to, Message::PreVote { term }, &mut out),
                Output::Send {
                    message: Message::HeartbeatReply { .. },
                    ..
                } => {}
                Output::Send { .. }
                | Output::SetTimer(_)
                | Output::CancelTimer(_)
                | Output::Event(_) => out.push(output),
            }
        }
        out.drain().collect()
    }
}
