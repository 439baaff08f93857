//! Transactions without request ids, checked as operations on one linearizable register.

use quorate_checker::histories::{self, OperationId, Specification};
use quorate_protocols::storage::database::{
    Call, Conflicts, Database, Event, Failure, Message, Value,
};
use quorate_protocols::values::kv::{self, Operation};

use super::bugs::Bug;
use super::obsolete::{obsolete_at_receiver, obsolete_at_sender};
use super::properties::{LINEARIZABLE, RETURN_ONCE, SETTLED};
use super::script::TransactionOp::{SerialRead, SetIfAbsent};
use super::script::{TransactionOp, TransactionScript};
use super::{Cluster, KEY, NEW_CALL, QUORUM, refinement, serving};
use crate::common::kv::{OneStore, single_attempt};
use crate::common::prelude::*;

/// A cluster in which a transaction gives up after two ballots.
pub(super) const TWO_BALLOTS: Cluster = Cluster {
    coordinators: 0,
    conflicts: Conflicts::Agreement,
    retries_max: Some(1),
    ..QUORUM
};

/// A cluster in which a transaction gives up after one ballot.
pub(super) const ONE_BALLOT: Cluster = Cluster {
    retries_max: Some(0),
    ..TWO_BALLOTS
};

/// The history of the client requests, and whether that history is linearizable.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) struct History {
    calls: histories::History<Request, Reply>,
    pub(crate) is_linearizable: bool,
    /// True if the transactions are linearizable even under the condition that each timed-out one
    /// took effect before its timeout or never. This is *strict linearizability* (Aguilera and
    /// Frølund, 2003).
    pub(crate) is_settled: bool,
    is_once: bool,
}

impl Default for History {
    fn default() -> Self {
        Self {
            calls: histories::History::default(),
            is_linearizable: true,
            is_settled: true,
            is_once: true,
        }
    }
}

impl fmt::Debug for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verdict = match (self.is_linearizable, self.is_settled) {
            (true, true) => "linearizable",
            (true, false) => "linearizable, but a transaction took effect after it timed out",
            (false, _) => "not linearizable",
        };
        write!(f, "{} ({verdict})", self.calls)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Request(Operation);

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Reply {
    Given(kv::Reply),
    /// The reply to a change that timed out. The change may or may not have taken effect.
    TimedOut,
}

impl fmt::Display for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0.values().next() {
            Some(new) => write!(f, "{new} if nothing"),
            None => f.write_str("serial read"),
        }
    }
}

impl fmt::Display for Reply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Given(kv::Reply::Done) => "applied",
            Self::Given(kv::Reply::Value(found)) => found.as_deref().unwrap_or("nothing"),
            Self::Given(_) => "not applied",
            Self::TimedOut => "timed out",
        })
    }
}

/// The specification: one key of [`OneStore`], whose changes may time out.
struct Register;

impl Specification for Register {
    type Call = Request;
    type Reply = Reply;
    type Key = ();
    type Part = Value;

    fn key_of(_: &Request) -> &() {
        &()
    }

    fn part(&self, (): &()) -> Value {
        None
    }

    fn apply(value: &Value, call: &Request) -> (Value, Reply) {
        let (next, reply) = OneStore::apply(value, &call.0);
        (next, Reply::Given(reply))
    }

    fn only_reads(call: &Request) -> bool {
        OneStore::only_reads(&call.0)
    }

    fn allows(value: &Value, call: &Request, reply: Option<&Reply>) -> Option<Value> {
        let (next, expected) = Self::apply(value, call);
        let is_allowed = |reply: &Reply| *reply == Reply::TimedOut || *reply == expected;
        reply.is_none_or(is_allowed).then_some(next)
    }
}

impl Ghost<Variant<Database>> for History {
    fn on_call(&mut self, _: usize, _: NodeId, call: &Call) {
        if let Call::Transact {
            call_id, operation, ..
        } = call
        {
            let request = Request(operation.clone());
            self.is_once &= self.calls.called(single_attempt(*call_id), request).is_ok();
        }
    }

    fn on_event(&mut self, _: NodeId, event: &Event) {
        let (call_id, reply) = match event {
            Event::Replied { call_id, reply } => (call_id, Reply::Given(reply.clone())),
            Event::Failed {
                call_id,
                failure: Failure::TimedOut,
            } => return self.on_timeout(single_attempt(*call_id)),
            // The client request has no effect.
            Event::Refused { .. } | Event::Failed { .. } => return,
            Event::Wrote { .. } | Event::Read { .. } => unreachable!("all calls are transactions"),
        };
        self.is_once &= self.calls.returned(single_attempt(*call_id), reply).is_ok();
        self.evaluate();
    }
}

impl History {
    fn request(&self, id: OperationId) -> Option<&Request> {
        self.calls.events().iter().find_map(|event| match event {
            histories::Event::Called(called, request) if *called == id => Some(request),
            histories::Event::Called(..) | histories::Event::Returned(..) => None,
        })
    }

    fn on_timeout(&mut self, id: OperationId) {
        if self
            .request(id)
            .is_some_and(|request| !Register::only_reads(request))
        {
            self.is_once &= self.calls.returned(id, Reply::TimedOut).is_ok();
        }
    }

    fn evaluate(&mut self) {
        let is_timeout = |event: &histories::Event<Request, Reply>| {
            matches!(event, histories::Event::Returned(_, Reply::TimedOut))
        };
        let timeouts = self.calls.events().iter().filter(|event| is_timeout(event));
        let timed_out: Vec<OperationId> = timeouts.map(histories::Event::id).collect();
        // A change that timed out may take effect at any later time, or never.
        self.is_linearizable = self.is_linearizable_if(|event| !is_timeout(event));
        // Each change that timed out either took effect before its timeout or never will. Try every
        // combination, one bit per change, until one explains the history.
        self.is_settled = (0..1_u32 << timed_out.len()).any(|effects| {
            self.is_linearizable_if(|event| {
                let place = timed_out.iter().position(|id| *id == event.id());
                place.is_none_or(|at| effects & (1 << at) != 0)
            })
        });
    }

    /// True if the history is linearizable after all events that fail `is_kept` are removed.
    fn is_linearizable_if(
        &self,
        is_kept: impl Fn(&histories::Event<Request, Reply>) -> bool,
    ) -> bool {
        let mut kept = histories::History::default();
        for event in self.calls.events().iter().filter(|event| is_kept(event)) {
            let recorded = kept.record(event.clone());
            assert!(recorded.is_ok(), "a part of a history is a history");
        }
        histories::linearizable(&Register, &kept).is_ok()
    }

    fn has_applied(&self) -> bool {
        let operations = self.calls.operations();
        let is_applied = |reply| reply == Some(&Reply::Given(kv::Reply::Done));
        operations.iter().any(|one| is_applied(one.reply))
    }

    /// True if a transaction saw a value, although no compare-and-set has been told of its success.
    fn is_finished_by_another(&self) -> bool {
        let sees_a_value = |one: &histories::Operation<'_, Request, Reply>| {
            matches!(
                one.reply,
                Some(Reply::Given(
                    kv::Reply::Mismatched | kv::Reply::Value(Some(_))
                ))
            )
        };
        !self.has_applied() && self.calls.operations().iter().any(sees_a_value)
    }
}

/// Translates a script into the requests of one client.
pub(crate) fn script(ops: TransactionScript, call_ids: &mut CallId) -> Vec<Call> {
    let call = |op: &TransactionOp| {
        let key = KEY.to_owned();
        let operation = match *op {
            SerialRead => Operation::Get { key },
            SetIfAbsent(value) => Operation::CompareAndSwap {
                key,
                expected: None,
                new: value.to_owned(),
            },
        };
        *call_ids += 1;
        Call::Transact {
            call_id: *call_ids - 1,
            now: 10,
            request_id: None,
            operation,
        }
    };
    ops.iter().map(call).collect()
}

/// The transaction that is made once faults end, to check that the cluster serves again.
pub(crate) fn new_transaction() -> Call {
    Call::Transact {
        call_id: NEW_CALL,
        now: NEW_CALL,
        request_id: None,
        operation: Operation::Put {
            key: KEY.into(),
            value: "Z".into(),
        },
    }
}

type Model = ClusterModel<Variant<Database>, History>;

fn model(
    name: &str,
    cluster: Cluster,
    clients: &[TransactionScript],
    make: Make<'_, Database>,
) -> Model {
    let mut call_ids = 0;
    let scripts = clients.iter().map(|ops| script(ops, &mut call_ids));
    let model = ClusterModel::new(name, cluster.machines(make), History::default())
        .state_view(super::state_view::draw);
    serving(
        scripts.fold(model, ClusterModel::client),
        cluster,
        new_transaction(),
    )
    .contacts(cluster.contacts())
    .refines(refinement::<Database>())
    .always(observed(LINEARIZABLE), |seen| seen.ghost.is_linearizable)
    .always(observed(SETTLED), |seen| seen.ghost.is_settled)
    .always(observed(RETURN_ONCE), |seen| seen.ghost.is_once)
    .sometimes(observed("a change is applied"), |seen| {
        seen.ghost.has_applied()
    })
}

/// A model of the correct machine. Clients call two of the replicas.
fn correct(name: &str, cluster: Cluster, clients: &[TransactionScript]) -> Model {
    model(name, cluster, clients, &Variant::correct)
        .drop_obsolete(obsolete_at_sender, obsolete_at_receiver)
        .contacts(NodeSet::first(2))
        .sometimes(observed("what never returned is seen"), |seen| {
            seen.ghost.is_finished_by_another()
        })
}

/// A model with a seeded bug and one ballot for each transaction. Clients call two of the replicas.
fn buggy(clients: &[TransactionScript], bug: Bug) -> Model {
    model(&name_of(bug), ONE_BALLOT, clients, &with(bug))
        .contacts(NodeSet::first(2))
        .drop_obsolete(obsolete_at_sender, move |sent, to| {
            let is_ballot = matches!(
                sent.message,
                Message::Prepare { .. } | Message::Propose { .. }
            );
            // With this bug a replica breaks its promises, so a ballot is never obsolete.
            (bug != Bug::AcceptsLowerBallot || !is_ballot) && obsolete_at_receiver(sent, to)
        })
}

pub(super) fn models() -> Vec<Check> {
    vec![
        Check::holds(|| {
            correct(
                "transactions",
                ONE_BALLOT,
                &[&[SetIfAbsent("A")], &[SetIfAbsent("B")]],
            )
            .describe("two clients set a key if it has no value; each tries one ballot")
        }),
        Check::holds_by_subsumption(|| {
            correct(
                "serial-reads",
                ONE_BALLOT,
                &[&[SetIfAbsent("A")], &[SerialRead, SerialRead]],
            )
            .describe(
                "one client sets a key, another reads it twice by transactions; one ballot each",
            )
        })
        .deep(),
        Check::holds_by_subsumption(|| {
            correct(
                "serial-read-again",
                TWO_BALLOTS,
                &[&[SetIfAbsent("A")], &[SerialRead]],
            )
            .describe("one client sets a key, another reads it by a transaction; two ballots each")
        })
        .deep(),
    ]
}

pub(super) fn bugs() -> Vec<Check> {
    vec![
        Check::violates(LINEARIZABLE, || {
            buggy(
                &[&[SetIfAbsent("A")], &[SerialRead, SetIfAbsent("B")]],
                Bug::SerialReadDoesNotFinish,
            )
            .describe("a read by a transaction does not finish an accepted proposal that it finds")
        }),
        Check::violates(SETTLED, || {
            buggy(
                &[&[SetIfAbsent("A")], &[SerialRead, SerialRead]],
                Bug::NoOpSkipsPropose,
            )
            .describe("a transaction that changes nothing returns without a propose phase")
        }),
        Check::violates(SETTLED, || {
            buggy(
                &[&[SetIfAbsent("A")], &[SerialRead, SerialRead]],
                Bug::CommitForgetsBallot,
            )
            .describe(
                "a replica that stores a chosen version forgets the ballot in which it accepted it",
            )
        }),
        Check::violates(LINEARIZABLE, || {
            buggy(
                &[&[SetIfAbsent("A")], &[SetIfAbsent("B")]],
                Bug::IgnoresAcceptedValue,
            )
            .describe("a coordinator proposes its own change, whatever was accepted before")
        }),
        Check::violates(LINEARIZABLE, || {
            buggy(
                &[&[SetIfAbsent("A")], &[SetIfAbsent("B")]],
                Bug::AcceptsLowerBallot,
            )
            .describe("a replica accepts a ballot that is older than the one it has promised")
        }),
    ]
}

pub(super) fn soundness_checks() -> Vec<SoundnessCheck> {
    vec![SoundnessCheck::obsolete("obsolete in transactions", || {
        let two = Cluster {
            replicas: 2,
            ..ONE_BALLOT
        };
        model(
            "",
            two,
            &[&[SetIfAbsent("A")], &[SerialRead]],
            &Variant::correct,
        )
        .drop_obsolete(obsolete_at_sender, obsolete_at_receiver)
    })]
}
