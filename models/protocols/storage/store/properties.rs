//! Properties of the strong store.

use quorate_storage::store::{Durable, Phase, Purpose, Role, Status, Term};

use super::{History, Member, Model};
use crate::prelude::*;

/// Each operation takes effect at one moment between its call and its return. A refused operation
/// never takes effect.
pub(super) const LINEARIZABLE: &str = "linearizable";
/// At most one member is elected in a term, and at most one member leads that term.
pub(super) const ONE_LEADER: &str = "one leader per term";
/// A leader never serves a call that was made after a majority had promised a later term. To
/// promise a term is to adopt it.
pub(super) const FENCED: &str = "no acknowledgement under a fenced term";
/// A majority of disks has each decided record, or a later version that builds on it.
pub(super) const SURVIVES: &str = "acknowledged writes survive";
/// No two values are decided as one version of a key.
pub(super) const ONE_VALUE: &str = "one value per version";
/// Every committed record on a disk was decided.
pub(super) const ONLY_DECIDED: &str = "only decided writes are committed";
/// Once faults have ended, every call returns and a new write is acknowledged.
pub(super) const SERVES: &str = "serves again";

pub(super) const TWO_LEADERS: &str = "two leaders of different terms at once";
pub(super) const FENCED_CALLED: &str = "a fenced leader is asked";
pub(super) const FINISHED: &str = "a leader finishes what another prepared";
pub(super) const ABORTED: &str = "what one leader prepared gives way to what another decided";
pub(super) const SEEN: &str = "a get sees a write";
pub(super) const MISMATCHED: &str = "a swap finds what it did not expect";
pub(super) const DECIDED: &str = "a write is decided";

type Seen<'a, M> = Snapshot<'a, M, History>;

/// Adds the safety properties.
pub(super) fn invariants<M: Member>(
    world: World<M, History>,
    members: NodeSet,
) -> World<M, History> {
    let majority = members.majority();
    world
        .always(observed(LINEARIZABLE), |seen| seen.ghost.is_linearizable())
        .always(observed(FENCED), |seen| !seen.ghost.violates(FENCED))
        .always(observed(ONE_VALUE), |seen| !seen.ghost.violates(ONE_VALUE))
        .always(ONE_LEADER, has_one_leader_per_term)
        .always(SURVIVES, move |state| decisions_survive(state, majority))
        .always(ONLY_DECIDED, only_decisions_are_committed)
}

/// Adds the safety properties, and the `sometimes` properties that show that they are not vacuous.
pub(super) fn safety(world: Model, members: NodeSet) -> Model {
    invariants(world, members)
        .sometimes(TWO_LEADERS, |state| leaders(state).count() > 1)
        .sometimes(FINISHED, finishes)
        .sometimes(ABORTED, has_aborted)
        .sometimes(observed(FENCED_CALLED), |seen| {
            seen.ghost.has_called_a_fenced_leader()
        })
        .sometimes(observed(DECIDED), |seen| !seen.ghost.decided.is_empty())
        .sometimes(observed(SEEN), |seen| seen.ghost.has_read_a_value)
}

fn leaders<'a, M: Member>(state: &Seen<'a, M>) -> impl Iterator<Item = (NodeId, &'a State<M>)> {
    let leads = |state: &State<M>| matches!(M::role(&state.volatile), Role::Leader(_));
    state.running().filter(move |(_, state)| leads(state))
}

fn has_one_leader_per_term<M: Member>(state: &Seen<'_, M>) -> bool {
    let terms = leaders(state).map(|(_, leader)| leader.durable.term);
    let mut terms: Vec<Term> = terms.collect();
    let count = terms.len();
    terms.sort_unstable();
    terms.dedup();
    !state.ghost.violates(ONE_LEADER) && terms.len() == count
}

fn decisions_survive<M: Member>(state: &Seen<'_, M>, majority: usize) -> bool {
    let mut decided = state.ghost.decided.iter();
    decided.all(|((key, version), (term, value))| {
        let has = |durable: &Durable| {
            let record = durable.records.get(key);
            record.is_some_and(|record| {
                let is_it = record.version == *version && record.value == *value;
                *term <= record.term && (is_it || *version < record.version)
            })
        };
        majority
            <= state
                .durable_states()
                .filter(|(_, durable)| has(durable))
                .count()
    })
}

fn only_decisions_are_committed<M: Member>(state: &Seen<'_, M>) -> bool {
    state.durable_states().all(|(_, durable)| {
        durable.records.iter().all(|(key, record)| {
            let decided = state.ghost.decided.get(&(key.clone(), record.version));
            let is_decided = decided.is_some_and(|(_, value)| *value == record.value);
            record.status == Status::Prepared || is_decided
        })
    })
}

/// True if a leader is finishing a record that an earlier leader left prepared, by preparing it
/// again.
pub(super) fn finishes<M: Member>(state: &Seen<'_, M>) -> bool {
    let finishes = |phase: &Phase| match phase {
        Phase::Preparing { purpose, .. } => *purpose == Purpose::Finish,
        Phase::Inquiring { .. } => false,
    };
    state
        .running()
        .any(|(_, state)| match M::role(&state.volatile) {
            Role::Leader(leader) => leader.work.values().any(|work| finishes(&work.phase)),
            Role::Follower { .. } | Role::Candidate { .. } => false,
        })
}

/// True if a disk has a record of a version that was decided with another value.
fn has_aborted<M: Member>(state: &Seen<'_, M>) -> bool {
    state.durable_states().any(|(_, durable)| {
        durable.records.iter().any(|(key, record)| {
            let decided = state.ghost.decided.get(&(key.clone(), record.version));
            decided.is_some_and(|(_, value)| *value != record.value)
        })
    })
}

/// True if no call waits, and a majority would follow some leader. [`SERVES`] requires this state
/// first, and then makes its new write.
pub(super) fn has_leader<M: Member>(state: &Seen<'_, M>) -> bool {
    let followed = |term| {
        let members = state.running();
        members
            .filter(|(_, node)| node.durable.term <= term)
            .count()
    };
    nobody_waits(state.clients)
        && leaders(state).any(|(_, leader)| state.nodes().len() < 2 * followed(leader.durable.term))
}
