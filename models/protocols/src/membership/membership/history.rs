//! The history variable of membership. The properties are not about replies, so it records what the
//! singleton service's history does, and the changes of SWIM's views.

use quorate_protocols::membership::swim::{self, Status};
use quorate_protocols::membership::{Call, Event, Membership, singleton};

use crate::common::prelude::*;
use crate::membership::singleton::History as ServiceHistory;

/// The history of the service, and whether any worker was declared dead or revived in another
/// worker's view.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct History {
    pub(super) service: ServiceHistory,
    pub(super) believed_dead: bool,
    pub(super) revived: bool,
}

impl fmt::Debug for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.service.fmt(f)?;
        match (self.believed_dead, self.revived) {
            (false, _) => Ok(()),
            (true, false) => write!(f, "; a worker was believed dead"),
            (true, true) => write!(f, "; a worker was believed dead, and alive again"),
        }
    }
}

impl Ghost<Variant<Membership>> for History {
    fn on_call(&mut self, client: usize, node: NodeId, call: &Call) {
        if let Call::Write { call_id, value } = call.clone() {
            let write = singleton::Call::Write { call_id, value };
            self.service.on_call(client, node, &write);
        }
    }

    fn on_event(&mut self, node: NodeId, event: &Event) {
        match event {
            Event::Singleton(event) => self.service.on_event(node, event),
            Event::Swim(swim::Event::Changed { member_state, .. }) => {
                self.revived |= self.believed_dead && member_state.status == Status::Alive;
                self.believed_dead |= member_state.status == Status::Dead;
            }
            Event::Swim(_) => {}
        }
    }

    fn on_crash(&mut self, node: NodeId) {
        self.service.on_crash(node);
    }
}
