//! Bounds of the strong store: a last term, crashes without a restart, and instant pre-votes.

use quorate_checker::bounded::Bound;
use quorate_checker::variant::Modification;
use quorate_machine::{Input, Machine as _, NodeId, Outbox, Output, State};
use quorate_storage::store::server::Server;
use quorate_storage::store::{Durable, Message, Role, Store, Term, Timer, Volatile};

/// The last term of a world. Only an election timer begins a new term, so bounding that timer is
/// enough.
#[derive(Clone, Copy, Debug)]
pub(super) struct LastTerm(pub(super) Term);

impl Bound<Store> for LastTerm {
    fn describe(&self) -> String {
        "TODO".to_owned()
    }

    fn is_beyond(&self, state: &State<Store>, timer: &Timer) -> bool {
        *timer == Timer::Election && self.0 <= state.durable.term
    }
}

/// A bound under which every pre-vote is granted at once, and every reply to a heartbeat is lost.
///
/// Pre-votes can only prevent campaigns, so granting them all loses no behaviour, and makes the
/// world much smaller. The runs that check progress must not use this bound, because progress
/// depends on real pre-votes.
#[derive(Clone, Copy, Debug)]
pub(super) struct InstantPreVotes;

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

/// Models permanent crashes. The checker restarts a crashed member, but under this bound the member
/// then ignores all messages, and only refuses calls. A member with an empty disk did nothing
/// before its crash, and starts as if for the first time.
#[derive(Clone, Copy, Debug)]
pub(super) struct CrashStop(pub(super) NodeId);

impl CrashStop {
    /// The role that marks a crashed member. The member follows itself, which no correct member
    /// does.
    pub(super) fn role(self) -> Role {
        let leader = Some(self.0);
        Role::Follower { leader }
    }
}

impl Modification<Store> for CrashStop {
    fn boot(
        &self,
        correct: &dyn Fn(&mut Durable, &mut Outbox<Store>) -> Volatile,
        durable: &mut Durable,
        out: &mut Outbox<Store>,
    ) -> Volatile {
        if *durable == Durable::default() {
            return correct(durable, out);
        }
        Volatile { role: self.role() }
    }

    fn modify_input(
        &self,
        _: &Store,
        state: &mut State<Store>,
        input: Input<Store>,
        _: &mut Outbox<Store>,
    ) -> Option<Input<Store>> {
        let is_message = matches!(input, Input::Message { .. });
        (!is_message || state.volatile.role != self.role()).then_some(input)
    }
}
