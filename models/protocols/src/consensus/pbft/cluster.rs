//! The parts that the models about safety share with those that have correct clients: machines,
//! the adversary, reductions, and the property that a quorum serves.

use quorate_protocols::consensus::pbft::{
    Batch, Call, Event, Operation, Pbft, Reads, Request, RequestId, Sequence, Signed, Sizes,
    TimeoutReset, View, Watermarks,
};

use super::bounds::{Bounded, Scope};
use super::byzantine::Adversary;
use super::limits::{Behaviour, Limits, PbftBounds, RequestIds, put};
use super::obsolete::Obsolete;
use super::properties::SERVES;
use super::{Replica, Symbolic};
use crate::common::prelude::*;

type Model<G> = ClusterModel<Variant<Replica>, G>;

/// The number of timers that fire in a fair suffix of about seven seconds, in which two primaries
/// are replaced. Most of these timers are retransmissions.
const TIMER_FIRINGS_OF_TWO_VIEWS: u32 = 220;

/// The first of `count` replicas with the settings of a deployment, except that it has a window of
/// this size and reaches no checkpoint.
pub(super) fn deployed_replica(count: usize, window: u64) -> Replica {
    let interval = 1_000;
    let watermarks = Watermarks { interval, window };
    Pbft::new(NodeId(0), Sizes::of(count), watermarks, Symbolic::Checked)
}

/// As [`deployed_replica`], without the extensions.
pub(super) fn basic_replica(count: usize, window: u64) -> Replica {
    Pbft {
        batch_requests_max: 1,
        orders_max: u64::MAX,
        clients_max: u32::MAX,
        reads: Reads::Ordered,
        timeout_reset: TimeoutReset::AfterExecution,
        ..deployed_replica(count, window)
    }
}

/// The nodes of `bounds`, all with the settings and the bug of `first`, and without properties.
pub(super) fn model<G: Ghost<Variant<Replica>> + Default>(
    bounds: &PbftBounds,
    first: &Variant<Replica>,
    scope: Scope,
    calls: impl FnMut(usize, &[Operation]) -> Vec<Call>,
) -> Model<G> {
    let limits = &bounds.limits;
    let machine = |me| {
        let suspects = limits.isolated.is_none_or(|isolated| isolated == me);
        let last_view = View(if suspects { limits.last_view } else { 0 });
        let bounded = Bounded { last_view, scope };
        let replica = first.machine().clone();
        let machine = first.seeded_in(Pbft { me, ..replica });
        machine.bounded(&bounded.describe(), bounded)
    };
    let model = bounds.model(G::default(), machine, calls);
    model.bounded_by(&limits.describe_lies())
}

/// The messages that a model of this scope may drop.
pub(super) fn obsolete(bounds: &PbftBounds, replica: &Replica, scope: Scope) -> Obsolete {
    let limits = &bounds.limits;
    let byzantine = limits.byzantine_replicas;
    let orders_early = !matches!(limits.behaviour, Behaviour::Silent | Behaviour::Replies)
        && !limits.primaries(replica).intersection(byzantine).is_empty();
    Obsolete {
        sizes: replica.sizes,
        byzantine,
        last_view: View(limits.last_view),
        has_checkpoints: limits.has_checkpoints(replica),
        follows: scope == Scope::Whole,
        keeps_votes: bounds.crashes == 0,
        answers_follow_calls: limits.request_ids == RequestIds::Distinct && !orders_early,
    }
}

/// Drops obsolete messages, and makes these replicas interchangeable.
pub(super) fn reduced<G: Ghost<Variant<Replica>>>(
    model: Model<G>,
    obsolete: Obsolete,
    symmetric: NodeSet,
) -> Model<G> {
    let model = model.drop_obsolete(|_, _| true, move |sent, to| obsolete.holds(sent, to));
    if 1 < symmetric.len() {
        return model.symmetric(symmetric);
    }
    model
}

impl Limits {
    /// Adds [`SERVES`], for a new call at `clients`, the nodes that correct clients call.
    ///
    /// Its fair suffixes run the whole replica, without a last view. If the model has no
    /// checkpoints to free sequence numbers, fair suffixes also get a wider window between the
    /// watermarks. Models of [`Scope::Safety`] leave out the replica's timers, so there all
    /// replicas restart first, which sets the timers. They have no correct client, and call
    /// replicas.
    pub(super) fn serving<G: Ghost<Variant<Replica>>>(
        &self,
        model: Model<G>,
        first: &Variant<Replica>,
        scope: Scope,
        clients: NodeSet,
    ) -> Model<G> {
        let mut replica = first.machine().clone();
        if !self.has_checkpoints(&replica) {
            replica.watermarks.window += 4;
        }
        let correct = replica.sizes.replicas.difference(self.byzantine_replicas);
        let spare = correct.len().saturating_sub(replica.sizes.commits);
        let symmetric = self.symmetric(&replica).difference(clients);
        let (contacts, timers) = match scope {
            Scope::Whole => (clients, TIMER_FIRINGS_OF_TWO_VIEWS),
            Scope::Safety => (
                correct.iter().take(spare + 1).collect(),
                4 * TIMER_FIRINGS_OF_TWO_VIEWS,
            ),
        };
        let call = Call {
            call_id: 999,
            request_id: RequestId::new(9, 1),
            operation: put("Z"),
        };
        let whole = |me| {
            let replica = replica.clone();
            first.seeded_in(Pbft { me, ..replica })
        };
        let machines = NodeSet::first(model.len()).iter().map(whole).collect();
        model.fair_suffix_machines(machines).recovers_with(
            SERVES,
            timers,
            |state| nobody_waits(state.clients),
            |suffix| {
                let scoped = match scope {
                    Scope::Whole => suffix.without_messages(),
                    Scope::Safety => suffix.from_durable_states(),
                };
                let mut suffix = scoped.without_history().despite_if_any(spare, correct);
                for contacts in images(contacts, symmetric) {
                    suffix = suffix.then_serves(contacts, call.clone(), |event| {
                        matches!(event, Event::Replied { .. })
                    });
                }
                suffix
            },
        )
    }

    /// The Byzantine nodes, which know `requests` and the invented one.
    pub(super) fn adversary(
        &self,
        replica: &Replica,
        mut requests: Vec<Signed<Request>>,
    ) -> Adversary {
        requests.extend(self.invented.clone());
        let batches = requests.iter().map(|one| Batch(vec![one.clone()]));
        Adversary {
            correct: replica.clone(),
            byzantine: self.byzantine_replicas,
            last_view: View(self.last_view),
            last_sequence: Sequence(self.last_sequence),
            batches: batches.collect(),
            requests,
            ordered: Vec::new(),
            replies: Vec::from_iter(self.false_reply.clone()),
            reads: Vec::new(),
            forges: self.behaviour == Behaviour::Forgeries,
            changes_views: self.behaviour != Behaviour::Votes,
        }
    }

    /// The limits of the sequence numbers and of the Byzantine nodes, as a clause for the checker's
    /// report.
    fn describe_lies(&self) -> String {
        let numbers = format!("sequence numbers end at {}", self.last_sequence);
        let lies = match self.behaviour {
            _ if self.byzantine_replicas.is_empty() => return numbers,
            Behaviour::Silent => "nothing",
            Behaviour::Replies => "only listed replies",
            Behaviour::Votes => "only valid orders and votes for the model's requests",
            Behaviour::All => "only valid signed messages about the model's requests",
            Behaviour::Forgeries => "valid messages and a few kinds of invalid ones",
        };
        format!("{numbers}, and Byzantine nodes send {lies}")
    }

    pub(super) fn has_checkpoints(&self, replica: &Replica) -> bool {
        replica.watermarks.interval <= self.last_sequence
    }

    fn primaries(&self, replica: &Replica) -> NodeSet {
        let views = (0..=self.last_view).map(View);
        views.map(|view| replica.sizes.primary(view)).collect()
    }

    /// The correct replicas that are never primary. Those without a client are interchangeable.
    pub(super) fn symmetric(&self, replica: &Replica) -> NodeSet {
        let correct = replica.sizes.replicas.difference(self.byzantine_replicas);
        correct.difference(self.primaries(replica))
    }
}

/// All sets that result from permuting the `symmetric` replicas in `nodes`. A search keeps only one
/// permutation of each state, so a question about `nodes` must be asked of all these sets.
fn images(nodes: NodeSet, symmetric: NodeSet) -> Vec<NodeSet> {
    let mut sets = vec![nodes.difference(symmetric)];
    for node in symmetric {
        sets.extend(sets.clone().iter().map(|set| set.union(node.into())));
    }
    sets.retain(|set| set.len() == nodes.len());
    sets
}
