//! Commands that are ordered by the wall clock of the member that takes them.

use quorate_machine::{CallId, State};
use quorate_protocols::values::wall_clock::Witnesses;

use super::{Answer, Calls, Command, IssuedId};

/// The capability of a protocol that orders writes by their timestamps.
///
/// One timestamp from the future pushes the hybrid logical clocks of all members forward. Until
/// real time has caught up, a write may then lose to an earlier one. So the members compare their
/// clocks, and one whose clock is far off issues no timestamp.
pub trait Timestamps<M: Calls> {
    /// The members with which this one compares its clock.
    fn clock_witnesses(&self, state: &State<M>) -> Witnesses;

    /// True if the command gets a timestamp.
    fn is_stamped(&self, command: &Command) -> bool;

    /// True if the command can succeed at a member that reaches no other.
    fn succeeds_alone(&self, session: &M::Session, command: &Command) -> bool;

    /// Translates a command into a call with the timestamp `time`, in milliseconds since 1970.
    ///
    /// # Errors
    ///
    /// The answer, if no call is needed to give it.
    fn call_at(
        &self,
        time: u64,
        call_id: CallId,
        request_id: Option<IssuedId>,
        session: &mut M::Session,
        state: &State<M>,
        command: Command,
    ) -> Result<M::Call, Answer>;
}
