//! Lets the user write the behaviour of Byzantine nodes in the library's own type of messages.

use std::sync::Arc;

use quorate_checker::state::Envelope;
use quorate_checker::world::Byzantine;
use quorate_machine::NodeId;

use crate::instances::replay::Seeded;
use crate::{Hosted, Library, Opaque, Plain};

/// The function that the user gives to [`Cluster::byzantine`](crate::Cluster::byzantine).
pub(crate) type Forge<M> =
    Box<dyn Fn(NodeId, &[Envelope<'_, M>]) -> Vec<(NodeId, M)> + Send + Sync>;

/// Unwraps the messages that the user's function gets, and wraps those that it returns.
pub(crate) struct Forger<L: Library> {
    pub(crate) library: Arc<Seeded<L>>,
    pub(crate) forge: Forge<L::Message>,
}

impl<L: Library> Byzantine<Hosted<L>> for Forger<L> {
    fn forge(
        &self,
        me: NodeId,
        seen: &mut dyn Iterator<Item = Envelope<'_, Opaque>>,
    ) -> Vec<(NodeId, Opaque)> {
        let seen: Vec<_> = seen.filter_map(typed).collect();
        let forged = (self.forge)(me, &seen).into_iter();
        forged
            .map(|(to, message)| (to, self.library.erase_message(message)))
            .collect()
    }
}

/// Unwraps a library's message. Returns `None` for the notice of a broken connection.
fn typed<M: Plain>(sent: Envelope<'_, Opaque>) -> Option<Envelope<'_, M>> {
    Some(Envelope {
        to: sent.to,
        from: sent.from,
        message: sent.message.downcast()?,
    })
}
