//! Seeded bugs of the singleton service.
//!
//! The node that runs the service gets a lease from an *authority*, and writes to a *resource* with
//! the fencing token of that lease.

use quorate_checker::variant::Mutation;
use quorate_machine::{Input, Machine as _, Outbox, State};
use quorate_protocols::membership::lease::{self, Epoch, Holder, Holding};
use quorate_protocols::membership::singleton::{Call, Message, Role, Singleton, Timer};

/// A seeded bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Bug {
    /// A node that runs the service uses the first fencing token without asking for a lease.
    NoLease,
    /// The resource accepts any token.
    NoFence,
    /// A node that has decided not to run the service still writes while it holds the lease.
    WritesAfterSteppingAside,
    /// A node asks for the lease only once, and neither renews it nor asks again.
    AsksOnce,
    /// A node whose pings go unanswered does not leave the service to another node, unless an
    /// answer of the authority tells it to.
    WaitsToBeToldToGiveWay,
}

impl Mutation<Singleton> for Bug {
    fn modify_input(
        &self,
        correct: &Singleton,
        state: &mut State<Singleton>,
        input: Input<Singleton>,
        out: &mut Outbox<Singleton>,
    ) -> Option<Input<Singleton>> {
        match (self, input) {
            (Self::AsksOnce, Input::Timer(Timer::KeepLease)) => None,
            (Self::WaitsToBeToldToGiveWay, Input::Timer(Timer::Ping)) => {
                let passed_over = state.volatile.links.passed_over;
                correct.on_timer(state, Timer::Ping, out);
                state.volatile.links.passed_over = passed_over;
                None
            }
            (Self::NoLease, Input::Timer(timer)) => {
                correct.on_timer(state, timer, out);
                if state.volatile.role == Role::Runs {
                    hold_without_lease(&mut state.volatile.lease);
                }
                None
            }
            (Self::WritesAfterSteppingAside, Input::Call(call @ Call::Write { .. })) => {
                let role = std::mem::replace(&mut state.volatile.role, Role::Runs);
                correct.on_call(state, call, out);
                state.volatile.role = role;
                None
            }
            (Self::NoFence, input) => {
                if let Input::Message { message, .. } = &input
                    && matches!(message, Message::Lease(lease::Message::Write { .. }))
                {
                    state.durable.resource.epoch = Epoch(0);
                }
                Some(input)
            }
            (_, input) => Some(input),
        }
    }
}

/// Makes a node the holder of the first token, unless it already holds a lease.
pub(crate) fn hold_without_lease(holder: &mut Holder) {
    if holder.holding.is_none() {
        holder.acquiring = None;
        holder.holding = Some(Holding {
            epoch: Epoch(1),
            number: holder.requests,
            renewing: None,
            writes: 0,
            writing: None,
        });
    }
}
