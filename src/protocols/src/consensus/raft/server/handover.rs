//! The transfer of the leadership before a clean stop, which spares the cluster an election timeout
//! (thesis §3.10).

use quorate_machine::{CallId, NodeSet, Outbox, State};
use serde::{Deserialize, Serialize};

use super::super::Application;
use super::Server;

/// The id in the [event](super::Event::Transferred) that ends the transfer. No client waits for it.
const CALL_ID: CallId = CallId::MAX;

/// A leader's search for a successor. A voter that died a moment ago still looks up to date, so the
/// leader begins a round of heartbeats, and chooses among the voters that answer *that* round.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Handover {
    /// The round of heartbeats that the leader began for this search.
    pub round: u64,
    /// The nodes that have answered that round or a later one.
    pub answered: NodeSet,
}

impl<A: Application> Server<A> {
    /// Begins the search, or begins the transfer if the search has found a successor. After a
    /// transfer that times out, the search begins again.
    pub(super) fn hand_over(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        // No transfer begins during a poll.
        if state.volatile.poll.is_some() {
            return;
        }
        let search = state.volatile.handover;
        let mut next = None;
        self.run(state, out, |state, out| {
            let Some(mut leading) = self.raft.leading(state) else {
                return;
            };
            if leading.leader.transfer.is_some() {
                return;
            }
            let Some(Handover { answered, .. }) = search else {
                leading.begin_round(out);
                leading.heartbeat(out);
                next = Some(Handover {
                    round: leading.leader.round,
                    answered: NodeSet::EMPTY,
                });
                return;
            };
            let voters = leading.members.membership.voters;
            let live = answered.iter().filter(|node| voters.contains(*node));
            let progress = &leading.leader.progress;
            let best = live.filter_map(|node| Some((progress.get(&node)?.matching, node)));
            // The first to answer may be far behind, and no command is taken while it catches up.
            match best.max() {
                Some((matching, to)) if matching >= leading.commit => {
                    self.raft.on_transfer(state, CALL_ID, to, out);
                }
                _ => next = search,
            }
        });
        state.volatile.handover = next;
    }
}
