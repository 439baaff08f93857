//! The authority: grants one lease at a time, and waits until the lease's duration, its *term*, is
//! over.

use super::{
    Deserialize, Epoch, Event, Lease, Map, Message, NodeId, Outbox, RequestId, Serialize, State,
    Timer,
};

quorate_machine::state! {
    /// The authority's durable state.
    #[derive(Default)]
    pub struct Authority {
        /// The token of the last lease.
        pub epoch: Epoch,
        /// The current lease, or `None` once its term is over.
        pub grant: Option<Grant>,
        /// The last granted request of each node. A node's requests are granted in order, and each
        /// once.
        pub latest: Map<NodeId, RequestId>,
    }
}

/// A lease whose term is not over.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Grant {
    /// The node that holds the lease.
    pub to: NodeId,
    /// The request that began the present term.
    pub request: RequestId,
}

impl Authority {
    /// True if this part of the state satisfies its invariant.
    pub(super) fn holds(&self) -> bool {
        self.grant
            .as_ref()
            .is_none_or(|grant| self.latest.get(&grant.to) == Some(&grant.request))
    }
}

impl Lease {
    /// Grants, renews or refuses a lease.
    pub(super) fn on_request(
        state: &mut State<Self>,
        from: NodeId,
        request: RequestId,
        renews: Option<Epoch>,
        out: &mut Outbox<Self>,
    ) {
        let authority = &mut state.durable.authority;
        let owner = authority.grant.as_ref().map(|grant| grant.to);
        let latest = authority.latest.get(&from);
        if owner == Some(from) && latest == Some(&request) {
            // The request is a retransmission, so the answer may have been lost. Answer again,
            // without extending the term.
            let epoch = authority.epoch;
            out.send(from, Message::Granted { request, epoch });
            return;
        }
        if latest.is_some_and(|latest| *latest >= request) {
            return; // A delayed request, for which the holder no longer waits.
        }
        let is_renewal = renews == Some(authority.epoch) && owner == Some(from);
        let may = match (renews, owner) {
            // A holder that asks for a new lease has stopped or crashed, so it no longer uses its
            // old lease.
            (None, Some(owner)) => owner == from,
            (None, None) => true,
            // Only the current lease can be renewed, and only by its holder.
            (Some(_), _) => is_renewal,
        };
        if !may {
            out.send(from, Message::Denied { request });
            return;
        }
        if is_renewal {
            out.emit(Event::Extended { to: from, request });
        } else {
            // Each lease has a new token, even if the holder is the same.
            let Some(next) = authority.epoch.0.checked_add(1) else {
                return; // The tokens are exhausted.
            };
            authority.epoch = Epoch(next);
            out.emit(Event::Leased {
                to: from,
                request,
                epoch: authority.epoch,
            });
        }
        authority.grant = Some(Grant { to: from, request });
        authority.latest.insert(from, request);
        // The grant and the token are durable before the answer leaves, like every output of a
        // step.
        out.set_timer(Timer::Expire);
        let epoch = authority.epoch;
        out.send(from, Message::Granted { request, epoch });
    }

    /// Ends the term on the authority's clock. If the drift is within its bound, the holder has
    /// already stopped.
    pub(super) fn on_expire(state: &mut State<Self>, out: &mut Outbox<Self>) {
        let authority = &mut state.durable.authority;
        if authority.grant.take().is_some() {
            let epoch = authority.epoch;
            out.emit(Event::Expired { epoch });
        }
    }
}
