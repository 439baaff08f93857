//! The lines of code at which a handler sends its messages and emits its events.

use alloc::format;
use alloc::rc::Rc;
use alloc::string::String;
use alloc::vec::Vec;
use core::cell::RefCell;
use core::fmt::Debug;
use core::panic::Location;

use crate::NodeId;

/// One call of [`Outbox::send`](crate::Outbox::send) or [`Outbox::emit`](crate::Outbox::emit).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Origin {
    /// The receiver of a message, or `None` for an event.
    pub to: Option<NodeId>,
    /// The message or the event, as `Debug` prints it.
    pub output: String,
    /// The place of the call. If a helper of yours makes the call, give it `#[track_caller]` to get
    /// the place of the helper's caller instead.
    pub location: &'static Location<'static>,
}

/// A record of where the outputs of a step come from. The checker keeps one when it describes a
/// counterexample, and neither a search nor a deployed node does. Clones share one record.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Origins(Rc<RefCell<Vec<Origin>>>);

impl Origins {
    /// Returns the origins in the order of their calls, and leaves the record empty.
    pub fn take(&self) -> Vec<Origin> {
        self.0.take()
    }

    #[cold]
    #[track_caller]
    pub(crate) fn record(&self, to: Option<NodeId>, output: &dyn Debug) {
        let origin = Origin {
            to,
            output: format!("{output:?}"),
            location: Location::caller(),
        };
        self.0.borrow_mut().push(origin);
    }
}
