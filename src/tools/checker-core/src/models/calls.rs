//! Models whose clients wait for answers, such as those of a [`Protocol`]: the numbering of calls,
//! the history of the clients' calls and answers, and the properties that apply to every protocol.
//!
//! A *call* is a client request. Its *answer* is a reply, a refusal (the call had no effect), or an
//! unknown outcome. A client's *script* is its list of calls, and its *contacts* are the nodes that
//! it may call.

use std::collections::BTreeMap;
use std::fmt;
use std::hash::Hash;
use std::sync::Arc;
use std::time::Duration;

use quorate_linearizability::{Event, History, Limits, Operation, OperationId, Report};
use quorate_machine::encoding::encode;
use quorate_machine::protocol::{Answer, Member, Numbered, Protocol};
use quorate_machine::{CallId, Machine, NodeId, NodeSet, Value};

use crate::models::ClusterModel;
use crate::models::dyn_model::NamedEncoding;
use crate::nodes::node::{DynMachine, downcast_machines, erase_machines};
use crate::nodes::variant::Variant;
use crate::properties::property::{Property, Within};
use crate::properties::scope::{observed, of_clients};
use crate::states::action::Partition;
use crate::states::ghost::Ghost;
use crate::states::state::{NEW_CALL, nobody_waits};
use crate::values::permutation::Permutation;
use crate::values::symbolic_keys::Symbolic;
use crate::values::value::DynValue;

/// The property that, once faults end, each call gets a reply or is given up, unless
/// its node has crashed. A refused call is retried. See [`ClusterModel::returns_within`].
pub const RETURNS: Property = Property {
    name: "every call returns",
    meaning: "Once faults end, each call is answered.",
};
/// The property that no call is answered twice, or by a node that was not called.
pub const RETURNS_ONCE: Property = Property {
    name: "a call returns at most once, at its own node",
    meaning: "No call is answered twice, or by another node.",
};
/// The name of the property that some call gets a reply, so that [`ClusterModel::linearizable`]
/// does not hold vacuously. In addition, each of the first 32 scripted calls has a property of its
/// own, which says that the call gets a reply in some state.
pub const REPLIES: &str = "some call gets a reply";
/// The property that [`ClusterModel::linearizable`] adds.
pub const LINEARIZABLE: Property = Property {
    name: "linearizable",
    meaning: "Each call seems to take effect at one moment between its start and its reply.",
};
/// The property that [`ClusterModel::tolerates`] adds.
pub const TOLERATES: Property = Property {
    name: "every call returns though nodes stay down",
    meaning: "Each call is answered, even if the tolerated number of nodes never come back.",
};
/// The property that [`ClusterModel::serves_despite`] adds.
pub const SERVES_WHILE_PARTITION: Property = Property {
    name: "serves while a partition lasts",
    meaning: "The nodes that can still reach each other go on answering calls.",
};

/// The default time within which calls must return once faults end.
const PATIENCE: Duration = Duration::from_secs(60);

/// A machine whose calls and answers carry their ids, as those of a [`Protocol`]'s member do.
pub trait Answers:
    Machine<
        Call = Numbered<<Self as Answers>::Request>,
        Event = Numbered<Answer<<Self as Answers>::Reply>>,
    >
{
    /// A call without its id.
    type Request: Value;
    /// The reply to a call.
    type Reply: Value;

    /// The machine with the same settings for the node `id` among `members`.
    #[must_use]
    fn peer(&self, id: NodeId, members: NodeSet) -> Self;
}

impl<P: Protocol> Answers for Member<P> {
    type Request = P::Call;
    type Reply = P::Reply;

    fn peer(&self, id: NodeId, members: NodeSet) -> Self {
        Self::new(self.protocol.clone(), id, members).with_signer(Symbolic(id))
    }
}

/// The type of model that [`ClusterModel::of_peers`] returns.
pub type AnsweringModel<M> =
    ClusterModel<Variant<M>, CallHistory<<M as Answers>::Request, <M as Answers>::Reply>>;

/// The type of model that [`ClusterModel::of`] returns.
pub type ModelOf<P> = ClusterModel<MachineOf<P>, Calls<P>>;

/// The type of the machines in a [`ModelOf`]. An adversary of your own implements
/// [`Byzantine<MachineOf<P>>`](crate::faults::byzantine::Byzantine).
pub type MachineOf<P> = Variant<Member<P>>;

/// An operation of a protocol's client.
pub type OperationOf<'a, P> = Operation<'a, <P as Protocol>::Call, <P as Protocol>::Reply>;

/// A function that checks a history for linearizability against the sequential specification that
/// [`ClusterModel::linearizable`] was given. The second argument converts each reply of the
/// specification into a `DynValue`, so that it can be compared with the replies in the history.
pub type HistoryCheck<C, R> =
    Arc<dyn Fn(&[Operation<'_, C, DynValue>], fn(R) -> DynValue, Limits) -> Report + Send + Sync>;

/// The ghost (history variable) of [`ClusterModel::of`].
pub type Calls<P> = CallHistory<<P as Protocol>::Call, <P as Protocol>::Reply>;

/// All calls of type `C`, and their answers with replies of type `R`, in their order.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct CallHistory<C, R> {
    history: History<C, Answer<R>>,
    /// The unanswered calls, sorted by id, each with the node that was called. The node is `None`
    /// if it has crashed since the call.
    open: Vec<(CallId, Option<NodeId>)>,
    has_stray_answer: bool,
    callers: Callers,
}

/// The origin of each call, if a model has asked for it.
#[derive(Clone, PartialEq, Eq, Hash)]
enum Callers {
    Unrecorded,
    Clients(BTreeMap<OperationId, usize>),
    Nodes(BTreeMap<OperationId, NodeId>),
}

impl<C, R> Default for CallHistory<C, R> {
    fn default() -> Self {
        Self {
            history: History::default(),
            open: Vec::new(),
            has_stray_answer: false,
            callers: Callers::Unrecorded,
        }
    }
}

impl<C: Value, R: Value> CallHistory<C, R> {
    /// The calls that were not refused, with their replies so far. A call whose outcome is unknown
    /// stays without a reply: it may take effect at any later time, or never.
    pub fn operations(&self) -> Vec<Operation<'_, C, R>> {
        let all = self.history.operations().into_iter();
        let accepted = all.filter_map(|one| {
            let reply = match one.reply {
                Some(Answer::Refused) => return None,
                Some(Answer::Reply(reply)) => Some(reply),
                Some(Answer::Unknown) | None => None,
            };
            Some(Operation::new(
                one.id,
                (one.called_at, one.call),
                one.returned_at.zip(reply),
            ))
        });
        accepted.collect()
    }

    /// Records from now on which client makes each call. Pass this to [`ClusterModel::with_ghost`],
    /// for a property about the calls of one client. The id of a call does not tell its client,
    /// once a simulation generates or repeats calls. A playground has further clients, whose
    /// indices follow those of the scripts.
    pub fn record_clients(&mut self) {
        self.callers = Callers::Clients(BTreeMap::new());
    }

    /// As [`CallHistory::record_clients`], but records the node that is called, and not the client.
    pub fn record_nodes(&mut self) {
        self.callers = Callers::Nodes(BTreeMap::new());
    }

    /// The index of the client that has made an operation, if that [was recorded][record].
    ///
    /// [record]: CallHistory::record_clients
    pub fn client_of(&self, operation: OperationId) -> Option<usize> {
        match &self.callers {
            Callers::Clients(clients) => clients.get(&operation).copied(),
            Callers::Unrecorded | Callers::Nodes(_) => None,
        }
    }

    /// The node at which an operation was called, if that [was recorded][record].
    ///
    /// [record]: CallHistory::record_nodes
    pub fn node_of(&self, operation: OperationId) -> Option<NodeId> {
        match &self.callers {
            Callers::Nodes(nodes) => nodes.get(&operation).copied(),
            Callers::Unrecorded | Callers::Clients(_) => None,
        }
    }

    /// True if the call with this id has had a reply.
    pub fn has_reply(&self, id: CallId) -> bool {
        let mut events = self.history.events().iter();
        let id = operation_id(id);
        events.any(|event| matches!(event, Event::Returned(of, Answer::Reply(_)) if *of == id))
    }

    /// Records that a client calls `node`. Ids count from 1.
    fn record_call(&mut self, node: NodeId, id: CallId, call: C) {
        let operation = operation_id(id);
        self.open.push((id, Some(node)));
        self.open.sort_unstable();
        if self
            .history
            .record(Event::Called(operation, call.clone()))
            .is_ok()
        {
            return;
        }
        let before = std::mem::take(&mut self.history);
        // A call is retried under the same id. An earlier attempt that was refused is removed from
        // the history. One whose outcome is unknown may yet take effect, so it stays under another
        // id. Only the new client of `tolerates` retries such a call, and no scripted call follows
        // it, so any id that is free now stays free.
        let is_unknown = before
            .events()
            .contains(&Event::Returned(operation, Answer::Unknown));
        let is_free = |id: &OperationId| before.events().iter().all(|event| event.id() != *id);
        let spare = is_unknown.then(|| (0..u32::MAX).map(OperationId).find(is_free));
        let others = before.events().iter().filter_map(|event| match event {
            _ if event.id() != operation => Some(event.clone()),
            Event::Called(_, call) => Some(Event::Called(spare??, call.clone())),
            Event::Returned(_, answer) => Some(Event::Returned(spare??, answer.clone())),
        });
        for event in others.chain([Event::Called(operation, call)]) {
            self.history
                .record(event)
                .expect("each call has an id of its own");
        }
    }

    /// Records that `node` answers the call with this id.
    fn record_answer(&mut self, node: NodeId, id: CallId, answer: Answer<R>) {
        if let Ok(at) = self.open.binary_search(&(id, Some(node))) {
            self.open.remove(at);
            let returned = self.history.returned(operation_id(id), answer);
            returned.expect("an open call has not returned");
        } else {
            // An answer to a call whose node has crashed is ignored, since no client waits for it.
            // Any other unexpected answer violates `RETURNS_ONCE`.
            self.has_stray_answer |= !self.open.contains(&(id, None));
        }
    }

    /// Records that `node` crashes, so that nobody waits for its answers any longer.
    fn record_crash(&mut self, node: NodeId) {
        for (_, called) in &mut self.open {
            called.take_if(|called| *called == node);
        }
    }
}

impl<C: fmt::Debug, R: fmt::Debug> fmt::Debug for CallHistory<C, R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.history.fmt(f)
    }
}

fn operation_id(id: CallId) -> OperationId {
    OperationId(u32::try_from(id.saturating_sub(1)).unwrap_or(u32::MAX))
}

impl<M: Answers> Ghost<Variant<M>> for CallHistory<M::Request, M::Reply> {
    const HAS_REPLY: Option<fn(&Self, CallId) -> bool> = Some(Self::has_reply);

    fn is_refusal(answer: &Numbered<Answer<M::Reply>>) -> bool {
        answer.1 == Answer::Refused
    }

    fn assign_id(call: &mut Numbered<M::Request>, id: CallId) {
        call.0 = id;
    }

    fn on_call(&mut self, client: usize, node: NodeId, Numbered(id, call): &Numbered<M::Request>) {
        match &mut self.callers {
            Callers::Unrecorded => {}
            Callers::Clients(clients) => _ = clients.insert(operation_id(*id), client),
            Callers::Nodes(nodes) => _ = nodes.insert(operation_id(*id), node),
        }
        self.record_call(node, *id, call.clone());
    }

    fn on_event(&mut self, node: NodeId, Numbered(id, answer): &Numbered<Answer<M::Reply>>) {
        self.record_answer(node, *id, answer.clone());
    }

    fn on_crash(&mut self, node: NodeId) {
        self.record_crash(node);
    }

    fn permuted(&self, permutation: &Permutation) -> Self {
        let mut calls = self.clone();
        for (_, called) in &mut calls.open {
            *called = called.map(|node| permutation.node(node));
        }
        if let Callers::Nodes(nodes) = &mut calls.callers {
            for node in nodes.values_mut() {
                *node = permutation.node(*node);
            }
        }
        // A reply may name a node, such as the leader. The calls come from fixed scripts.
        calls.history = History::default();
        for mut event in self.history.events().iter().cloned() {
            if let Event::Returned(_, Answer::Reply(reply)) = &mut event {
                *reply = permutation.value(reply);
            }
            let recorded = calls.history.record(event);
            recorded.expect("the events were recorded in this order before");
        }
        calls
    }
}

/// True if a call is answered with a reply, and not with a refusal or an unknown outcome.
fn is_reply<R>(Numbered(_, answer): &Numbered<Answer<R>>) -> bool {
    matches!(answer, Answer::Reply(_))
}

/// The members of a cluster with `count` nodes, with the settings of `first`.
fn peers<M: Answers>(first: &M, count: usize) -> impl Iterator<Item = M> {
    let peer = move |id| first.peer(NodeId(id), NodeSet::first(count));
    (0..).take(count).map(peer)
}

/// The machines of `count` nodes, with the settings and the seeded bugs of the first of `machines`.
fn resize<M: Answers>(machines: &[Arc<dyn DynMachine>], count: usize) -> Vec<Arc<dyn DynMachine>> {
    let first = downcast_machines::<Variant<M>>(machines).take(1);
    let resized =
        first.flat_map(|first| peers(first.machine(), count).map(|peer| first.seeded_in(peer)));
    erase_machines(resized.collect())
}

impl<P: Protocol> ModelOf<P> {
    /// A model of `count` nodes that run `protocol`, with the properties [`RETURNS`] and
    /// [`RETURNS_ONCE`]. Its network loses, repeats and reorders messages; add clients and other
    /// faults.
    pub fn of(name: &str, count: usize, protocol: P) -> Self {
        let description = format!("{count} nodes of {protocol:?}");
        let first = Member::new(protocol, NodeId(0), NodeSet::EMPTY);
        let named_encoding = NamedEncoding {
            of_message: |message| encode(message.typed::<P::Message>()).map(drop),
            of_durable_state: |node| match node.typed::<Variant<Member<P>>>().durable() {
                Some(durable) => encode(durable).map(drop),
                None => Ok(()),
            },
        };
        Self::of_peers(name, count, &first)
            .with(|model| {
                model.faults.has_signatures = P::SIGNS;
                model.named_encoding = Some(named_encoding);
            })
            .describe(&description)
    }
}

impl<M: Answers> AnsweringModel<M> {
    /// As [`ClusterModel::of`], for `count` machines with the settings of `first`.
    pub fn of_peers(name: &str, count: usize, first: &M) -> Self {
        // A model has at most 64 nodes. Building at most 65 is enough for validation to report a
        // larger `count`, however large it is.
        let machines = peers(first, count).take(65).map(Variant::correct);
        Self::new(name, machines.collect(), CallHistory::default())
            .with(|model| model.resize = Some(resize::<M>))
            .expects_answers()
    }

    /// The linearizability check that [`ClusterModel::linearizable`] installed, if any, so that it
    /// can also be applied to the history of a real cluster.
    pub fn specification(&self) -> Option<HistoryCheck<M::Request, M::Reply>> {
        self.specification.as_ref()?.downcast_ref().cloned()
    }
}

/// # Calls and answers
impl<M: Answers> AnsweringModel<M> {
    /// Adds the properties [`RETURNS_ONCE`] and [`RETURNS`]. [`ClusterModel::of`] has already done
    /// so.
    #[must_use]
    pub fn expects_answers(self) -> Self {
        self.always(observed(RETURNS_ONCE), |model| {
            !model.ghost.has_stray_answer
        })
        .returns_within(PATIENCE)
        .with(|model| {
            model
                .property_names
                .built_in
                .extend([RETURNS_ONCE.name, RETURNS.name]);
        })
    }

    /// Sets how soon after the last fault all clients must have finished, as a time or as a number
    /// of timers that fire. Default: a minute.
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// # fn example<P: Protocol>(model: ModelOf<P>) -> ModelOf<P> {
    /// // Two seconds leave time for one election and one round of replication.
    /// model.returns_within(Duration::from_secs(2))
    /// # }
    /// ```
    #[must_use]
    pub fn returns_within(self, bound: impl Into<Within>) -> Self {
        self.except(RETURNS)
            .recovers(of_clients(RETURNS), bound, nobody_waits)
    }

    /// Requires that calls are served within a minute even while any `count` of `nodes` are
    /// permanently down. A client whose contacts are all down makes no further calls.
    ///
    /// A call that is affected by the failure may be given up. So afterwards a new client makes all
    /// scripted calls again, in order, and retries each until it gets a real reply. The history
    /// records these calls too, so its properties judge their replies. If your calls cannot be made
    /// twice, state the goal yourself with [`ClusterModel::recovers_with`].
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// # fn example<P: Protocol>(model: ModelOf<P>) -> ModelOf<P> {
    /// // Calls return even if any one of the three nodes never restarts.
    /// model.tolerates(0..3, 1)
    /// # }
    /// ```
    #[must_use]
    pub fn tolerates(self, nodes: impl Into<NodeSet>, count: usize) -> Self {
        let nodes = nodes.into();
        let model = self.with(|model| {
            if nodes.is_empty() || count == 0 {
                model.note_mistake("`.tolerates(..)` lets no node fail: name at least one".into());
            }
        });
        model.recovers_with(
            TOLERATES,
            PATIENCE,
            |model| nobody_waits(model.clients),
            |suffix| {
                let mut suffix = suffix
                    .despite(count, nodes)
                    .without_history()
                    .without_messages();
                suffix.plan.rerun = Some(Arc::new(|event| {
                    let event = event.typed();
                    let is_new = M::answered(event).is_some_and(|(id, _)| id > NEW_CALL);
                    is_new.then(|| is_reply(event))
                }));
                suffix
            },
        )
    }

    /// Requires the protocol to serve clients while any one of `partitions` lasts, such as those of
    /// [`Partition::partial`]. From every reachable state, the partition begins, and the nodes run
    /// for the time `to_settle`. Then a new client makes `call` at each node that is still
    /// [connected to a majority](Partition::with_majority), and one of those nodes must reply
    /// within a minute. Neither a refusal nor an unknown outcome counts as a reply. The history
    /// records these calls, so [`ClusterModel::linearizable`] and its other properties judge every
    /// reply, also one that comes up to a minute after the first.
    ///
    /// To require other goals, such as a leader that stays the same, use
    /// [`ClusterModel::tolerates_partitions`].
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// # state! { enum Call { Put(u8), Get } }
    /// # fn example<P: Protocol<Call = Call>>(model: ModelOf<P>) -> ModelOf<P> {
    /// // The nodes get two seconds to elect a leader under the partition.
    /// // Then a write must get a reply.
    /// let partitions = Partition::partial(NodeSet::first(3));
    /// model.serves_despite(partitions, Duration::from_secs(2), Call::Put(1))
    /// # }
    /// ```
    #[must_use]
    pub fn serves_despite(
        self,
        partitions: Vec<Partition>,
        to_settle: Duration,
        call: M::Request,
    ) -> Self {
        let all = NodeSet::first(self.len());
        let model = self.with(|model| {
            let lacks_majority = |partition: &&Partition| partition.with_majority(all).is_empty();
            if let Some(partition) = partitions.iter().find(lacks_majority) {
                model.note_mistake(format!(
                    "{partition:?} leaves no node with a majority: remove it from \
                     `.serves_despite(..)`"
                ));
            }
        });
        let is_new_reply = |event: &M::Event| {
            M::answered(event).is_some_and(|(id, _)| id >= NEW_CALL) && is_reply(event)
        };
        model.tolerates_partitions(
            SERVES_WHILE_PARTITION,
            PATIENCE,
            partitions,
            |_, _| true,
            |suffix, partition| {
                let call_at = |node: NodeId| Numbered(NEW_CALL + node.0, call.clone());
                suffix
                    .without_history()
                    .then_keeps(to_settle, |_| ())
                    .then_serves_on_record(partition.with_majority(all), call_at, is_new_reply)
            },
        )
    }
}
