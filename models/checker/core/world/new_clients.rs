//! The calls that a person can make in a [playground](super::playground), beyond the scripts.
//!
//! Each is made by a new client, which makes no other call. So nobody waits for an answer, any
//! number of calls can overlap, and a promise to one client cannot be broken by two calls that do
//! not belong together.

use std::sync::Arc;

use quorate_machine::{CallId, NodeId, NodeSet};

use crate::world::AnyWorld;
use crate::world::action::Action;
use crate::world::drawn::Draw;
use crate::world::fields::Edit;
use crate::world::input::NodeInput;
use crate::world::state::WorldState;
use crate::world::value::AnyValue;

/// A call that a new client can make.
#[derive(Clone, Debug)]
pub struct Offer {
    pub call: AnyValue,
    /// The nodes at which it can be made.
    pub contacts: NodeSet,
}

/// Given the number of calls that new clients have made, the choices for the next one.
pub type Menu = Arc<dyn Fn(u8) -> Vec<Offer> + Send + Sync>;

#[doc(hidden)]
impl AnyWorld {
    /// Gives the playground of this world its calls.
    #[must_use]
    pub fn offering(mut self, menu: Menu) -> Self {
        self.changing().menu = Some(menu);
        self
    }

    /// True if the world has got its [calls](Self::offering).
    pub fn has_menu(&self) -> bool {
        self.menu.is_some()
    }

    /// True if the world gives its calls their ids, and not the author of its scripts.
    pub fn numbers_calls(&self) -> bool {
        self.ghost.numbers_calls()
    }

    /// The call with another id, if the world [numbers its calls](Self::numbers_calls).
    pub fn call_with_id(&self, call: &AnyValue, id: CallId) -> AnyValue {
        self.ghost.with_id(call, id)
    }

    /// The id by which a client waits for the answer to this call, if it waits.
    pub fn id_of_call(&self, call: &AnyValue) -> Option<CallId> {
        self.ghost.call_id(call)
    }

    /// The call with changed fields. Returns `None` if it is of another type than the calls of this
    /// world, or if the changed fields make no value of that type.
    pub fn edited_call(&self, call: &AnyValue, edit: Edit<'_>) -> Option<AnyValue> {
        self.ghost.edited(call, edit)
    }

    /// A call of `World::random_calls`, if the world has that function.
    pub fn random_call(&self, draw: &mut Draw) -> Option<AnyValue> {
        let call = self.random_calls.as_ref()?(draw);
        Some(self.ghost.with_id(&call, draw.id))
    }

    /// In the world of a seeded bug, true for the calls that quiet suffixes add to the scripts.
    pub fn is_call_of_quiet_suffix(&self, call: &AnyValue) -> bool {
        self.expects_violation && (self.reruns.contains(call) || self.new_calls.contains(call))
    }

    /// The index under which the ghost sees the new client that makes this call in `last`. The
    /// first index after the scripts is that of the client of a quiet suffix.
    pub fn new_client(&self, last: &WorldState, call: &AnyValue) -> usize {
        if self.is_call_of_quiet_suffix(call) {
            return self.scripts.len();
        }
        self.scripts.len() + 1 + usize::from(last.environment.adversary.new_calls)
    }

    /// Offers the calls of new clients. The playground of a seeded bug also has those of its quiet
    /// suffixes, since its counterexample may end with one.
    pub(super) fn offer_new_calls(&self, last: &WorldState, visit: &mut dyn FnMut(Action)) {
        let running: NodeSet = last.running().collect();
        let mut offer = |call: &AnyValue, contacts: NodeSet| {
            for node in contacts.intersection(running) {
                let call = call.clone();
                visit(Action::NewCall { node, call });
            }
        };
        if let Some(menu) = &self.menu {
            for Offer { call, contacts } in menu(last.environment.adversary.new_calls) {
                offer(&call, contacts);
            }
        }
        if self.expects_violation {
            for call in self.reruns.iter().chain(&self.new_calls) {
                offer(call, running);
            }
        }
    }

    /// The state after [`Action::NewCall`].
    pub(super) fn make_new_call(
        &self,
        last: &WorldState,
        node: NodeId,
        call: &AnyValue,
        outcomes: &[usize],
    ) -> Option<WorldState> {
        let mut next = last.clone();
        let environment = &mut next.environment;
        let client = self.new_client(last, call);
        environment.ghost = self.memo.on_call(&environment.ghost, client, node, call);
        if !self.is_call_of_quiet_suffix(call) {
            environment.adversary.new_calls = environment.adversary.new_calls.checked_add(1)?;
        }
        let after = self.happen(&next, node, &NodeInput::Call(call), outcomes);
        Some(after.unwrap_or(next))
    }
}
