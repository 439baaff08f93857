//! The requests that a member makes for a client's pipeline: batches of commands in one session,
//! and a read index for reads of its own store.

use quorate_checker::prefix::{N0, N1};
use quorate_protocols::consensus::raft::server::{Call, Message, Server};
use quorate_protocols::consensus::raft::{Command, Entry, Index, Operation};

use super::super::abstraction::{commands, reads};
use super::super::clients::Op::{Batch, Put, ReadIndex};
use super::super::clients::batch;
use super::super::properties::is_unviolated;
use super::bounds::{ServerBounds, challenged, checks_quorum, gives_up, servers};
use super::forwarding::elected;
use super::history::{FRESH, ServerHistory};
use super::transition_kinds::{ELECTIONS, VOTE_REQUESTS};
use super::{DEPLOYED, Member, Model, without};
use crate::common::prelude::*;
use crate::common::properties::LINEARIZABLE;

const IN_ORDER: Property = Property {
    name: "a pipeline takes effect in order",
    meaning: "A batch whose outcome was unknown never takes effect after a later batch of its \
        session.",
};

const OVERTAKEN: &str = "the second batch is committed without the first";
const AWAITS: &str = "a follower waits until it has applied its read index";

type Seen<'a> = Snapshot<'a, Member, ServerHistory>;

fn has_batch(entries: &[(Entry, impl Sized)], number: u64) -> bool {
    entries.iter().any(|(entry, _)| {
        let Command::Apply { operation, .. } = &entry.command else {
            return false;
        };
        *operation == batch(number)
    })
}

/// Each member that has applied the second batch has the value which that batch leaves.
fn is_in_order(state: &Seen<'_>) -> Result<(), Evidence> {
    let committed = &state.ghost.clients.cluster.committed;
    state.running().try_for_each(|(id, node)| {
        let raft = &node.volatile.raft;
        let applied = usize::try_from(raft.commit.0).map_or(0, |count| count.min(committed.len()));
        let value = raft.store.values.get("x").map_or("", String::as_str);
        require!(
            !has_batch(&committed[..applied], 20) || value == "21",
            "{id} has applied the last batch of the session, which leaves x at \"21\", but x is \
             {value:?}."
        )
    })
}

/// The follower forwards two batches of one session, gives each up at any time, and may be elected.
fn pipeline() -> ServerBounds {
    let cluster = servers(2)
        .limit(challenged)
        .limit(checks_quorum)
        .limit(gives_up);
    cluster.client_at(N1, [Batch(10), Batch(20)])
}

fn for_pipeline(model: Model) -> Model {
    model
        .always(IN_ORDER, is_in_order)
        .sometimes(observed(OVERTAKEN), |seen| {
            let committed = &seen.ghost.clients.cluster.committed;
            has_batch(committed, 20) && !has_batch(committed, 10)
        })
}

/// Either member asks for a read index during a write, and gives up at any time.
fn read_index() -> ServerBounds {
    servers(2)
        .crashes_of(N1, 1)
        .limit(gives_up)
        .limit(|limits| limits.rounds = 2)
        .client_at(N0, [Put("A")])
        .client([ReadIndex])
}

fn for_read_index(model: Model) -> Model {
    without(&[ELECTIONS, VOTE_REQUESTS], model)
        .refines(commands::refinement::<Server>().and(reads::refinement()))
        .always(observed(FRESH), is_unviolated(FRESH))
        .sometimes(AWAITS, |state| {
            let mut members = state.running();
            members.any(|(_, node)| !node.volatile.read_indices.is_empty())
        })
}

pub(super) fn add_models(suite: &mut Suite) {
    let mut table = suite.table(elected).about(DEPLOYED);
    table
        .holds("deployed-pipeline", pipeline())
        .with(for_pipeline);
    table
        .holds("deployed-read-index", read_index())
        .with(for_read_index);
}

pub(super) fn add_bugs(suite: &mut Suite) {
    let mut table = suite.table(elected);
    table
        .bug(
            "server-batch-in-reverse",
            "the operations of a forwarded batch are executed from the last to the first",
        )
        .changes("server::execute")
        .on_message(|_, _, message| {
            if let Message::Forward(Call::Command { operation, .. }) = message
                && let Operation::Batch(operations) = operation
            {
                *operations = operations.iter().rev().cloned().collect();
            }
        })
        .breaks(LINEARIZABLE, pipeline())
        .with(for_pipeline)
        .long();
    table
        .bug(
            "server-late-batch-executed",
            "a batch that arrives after a later one of its session is taken for a new one",
        )
        .changes("store::reply_if_known")
        .on_message(|node, _, message| {
            let sessions = &node.state.volatile.raft.store.sessions;
            if let Message::Forward(Call::Command { request_id, .. }) = message
                && let Some(last) = sessions.get(&request_id.client)
                && request_id.serial < last.serial
            {
                request_id.serial = last.serial + 1;
            }
        })
        .breaks(IN_ORDER, pipeline())
        .with(for_pipeline)
        .long();
    table
        .bug(
            "server-read-index-not-awaited",
            "a follower reads as soon as the leader answers, whatever it has applied",
        )
        .changes("server::read_index::answer_read_indices")
        .on_message(|_, _, message| {
            if let Message::ReadIndex(_, index) = message {
                *index = Index(0);
            }
        })
        .breaks(FRESH, read_index())
        .with(for_read_index)
        .long();
}
