//! The requests that a member makes for a client's pipeline: batches of commands in one session,
//! and a read index for reads of its own store.

use quorate_checker::check::Check;
use quorate_checker::prefix::{N0, N1};
use quorate_checker::property::Property;
use quorate_checker::scope::observed;
use quorate_checker::state::Snapshot;
use quorate_checker::variant::{Make, Mutation};
use quorate_machine::{Input, Outbox, State};
use quorate_protocols::consensus::raft::server::{Call, Message, Server};
use quorate_protocols::consensus::raft::{Command, Entry, Index, Operation, RequestId};

use super::super::abstraction::{Voters, reads, refinement};
use super::super::history::call_id;
use super::super::properties::LINEARIZABLE;
use super::super::script::Op::Put;
use super::forwarding::elected;
use super::history::ServerHistory;
use super::models::Builder;
use super::transition_kinds::{ELECTIONS, VOTE_REQUESTS};
use super::{BASE, CORRECT, Member, Model, Setup, calls, without};
use crate::common::prelude::{name_of, with};

const IN_ORDER: Property = Property {
    name: "a pipeline takes effect in order",
    meaning: "A batch whose outcome was unknown never takes effect after a later batch of its \
        session.",
};
const FRESH: Property = Property {
    name: "a read index covers earlier writes",
    meaning: "A member answers a request for a read index only once it has applied all that was \
        committed when it took the request.",
};

const OVERTAKEN: &str = "the second batch is committed without the first";
const AWAITS: &str = "a follower waits until it has applied its read index";

type Seen<'a> = Snapshot<'a, Member, ServerHistory>;

/// A batch that sets x to this number, and then increments it.
fn batch(number: u64) -> Operation {
    let key = || "x".to_owned();
    let value = number.to_string();
    let operations = [
        Operation::Put { key: key(), value },
        Operation::Increment { key: key(), by: 1 },
    ];
    Operation::Batch(operations.into())
}

fn has_batch(entries: &[(Entry, impl Sized)], number: u64) -> bool {
    entries.iter().any(|(entry, _)| {
        let Command::Apply { operation, .. } = &entry.command else {
            return false;
        };
        *operation == batch(number)
    })
}

/// True if each member that has applied the second batch has the value which that batch leaves.
fn is_in_order(state: &Seen<'_>) -> bool {
    let committed = &state.ghost.clients.cluster.committed;
    state.running().all(|(_, node)| {
        let raft = &node.volatile.raft;
        let applied = usize::try_from(raft.commit.0).map_or(0, |count| count.min(committed.len()));
        let value = raft.store.values.get("x").map(String::as_str);
        !has_batch(&committed[..applied], 20) || value == Some("21")
    })
}

fn pipeline(name: &str, make: Make<'_, Server>) -> Model {
    let setup = Setup {
        members: 2,
        voters_min: 2,
        candidates: &[&[0], &[1]],
        checks_quorum: true,
        gives_up: true,
        ..BASE
    };
    let batches = [1, 2].map(|serial| Call::Command {
        call_id: call_id(0, serial, 0),
        request_id: RequestId::new(0, serial),
        operation: batch(10 * serial),
    });
    elected(setup, name, make)
        .client_at(N1, batches.to_vec())
        .always(IN_ORDER, is_in_order)
        .sometimes(observed(OVERTAKEN), |seen| {
            let committed = &seen.ghost.clients.cluster.committed;
            has_batch(committed, 20) && !has_batch(committed, 10)
        })
        .describe(
            "as deployed: two members; the second forwards two batches of one session, gives each \
             up at any time, and may be elected",
        )
}

fn read_index(name: &str, make: Make<'_, Server>) -> Model {
    let setup = Setup {
        members: 2,
        voters_min: 2,
        rounds: 2,
        gives_up: true,
        ..BASE
    };
    let call_id = call_id(1, 1, 0);
    let model = elected(setup, name, make)
        .refines(refinement::<Server>(Voters::Changing).and(reads::refinement()))
        .client_at(N0, calls(0, &[Put("A")]))
        .client(vec![Call::ReadIndex { call_id }])
        .crashes(N1, 1)
        .always(observed(FRESH), |seen| !seen.ghost.has_stale_read_index)
        .sometimes(AWAITS, |state| {
            let mut members = state.running();
            members.any(|(_, node)| !node.volatile.read_indices.is_empty())
        })
        .describe(
            "as deployed: two members; either asks for a read index during a write, and gives up \
             at any time; the follower may crash",
        );
    without(&[ELECTIONS, VOTE_REQUESTS], model)
}

pub(super) fn models() -> Vec<Check> {
    vec![
        Check::holds(|| pipeline("deployed-pipeline", CORRECT)),
        Check::holds(|| read_index("deployed-read-index", CORRECT)),
    ]
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Bug {
    BatchInReverse,
    LateBatchExecuted,
    ReadIndexNotAwaited,
}

/// A check that `bug` violates `property` in `model`.
#[track_caller]
fn seeded(bug: Bug, model: Builder, property: Property, description: &'static str) -> Check {
    Check::violates(property, move || {
        model(&format!("server-{}", name_of(bug)), &with(bug)).describe(description)
    })
}

pub(super) fn bugs() -> Vec<Check> {
    vec![
        seeded(
            Bug::BatchInReverse,
            pipeline,
            LINEARIZABLE,
            "the operations of a forwarded batch are executed from the last to the first",
        ),
        seeded(
            Bug::LateBatchExecuted,
            pipeline,
            IN_ORDER,
            "a batch that arrives after a later one of its session is taken for a new one",
        ),
        seeded(
            Bug::ReadIndexNotAwaited,
            read_index,
            FRESH,
            "a follower reads as soon as the leader answers, whatever it has applied",
        ),
    ]
}

impl Mutation<Server> for Bug {
    fn modify_input(
        &self,
        _: &Server,
        state: &mut State<Server>,
        mut input: Input<Server>,
        _: &mut Outbox<Server>,
    ) -> Option<Input<Server>> {
        let Input::Message { message, .. } = &mut input else {
            return Some(input);
        };
        match (self, message) {
            (
                Self::BatchInReverse,
                Message::Forward(Call::Command {
                    operation: Operation::Batch(operations),
                    ..
                }),
            ) => *operations = operations.iter().rev().cloned().collect(),
            (Self::LateBatchExecuted, Message::Forward(Call::Command { request_id, .. })) => {
                if let Some(last) = state.volatile.raft.store.sessions.get(&request_id.client)
                    && request_id.serial < last.serial
                {
                    request_id.serial = last.serial + 1;
                }
            }
            (Self::ReadIndexNotAwaited, Message::ReadIndex(_, index)) => *index = Index(0),
            _ => {}
        }
        Some(input)
    }
}
