//! Models whose clients wait for answers, such as those of a [`Protocol`]: the numbering of calls,
//! the history of the clients' calls and answers, and the properties that apply to every protocol.
//!
//! A *call* is a client request. Its *answer* is a reply, a refusal (the call had no effect), or an
//! unknown outcome. A client's *script* is its list of calls, and its *contacts* are the nodes that
//! it may call.

mod history;

use std::sync::Arc;
use std::time::Duration;

use quorate_linearizability::{Limits, Operation, Report};
use quorate_machine::encoding::encode;
use quorate_machine::protocol::{Answer, Member, Numbered, Protocol};
use quorate_machine::{CallId, Machine, NodeId, NodeSet, Value};

use crate::models::ClusterModel;
pub use crate::models::calls::history::{CallHistory, HistoryOf, OfCalls};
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

impl<M: Answers> Ghost<Variant<M>> for CallHistory<M::Request, M::Reply> {
    const HAS_REPLY: Option<fn(&Self, CallId) -> bool> = Some(Self::has_reply);

    fn is_refusal(answer: &Numbered<Answer<M::Reply>>) -> bool {
        answer.1 == Answer::Refused
    }

    fn assign_id(call: &mut Numbered<M::Request>, id: CallId) {
        call.0 = id;
    }

    fn on_call(&mut self, client: usize, node: NodeId, Numbered(id, call): &Numbered<M::Request>) {
        self.record_call(client, node, *id, call.clone());
    }

    fn on_event(&mut self, node: NodeId, Numbered(id, answer): &Numbered<Answer<M::Reply>>) {
        self.record_answer(node, *id, answer.clone());
    }

    fn on_crash(&mut self, node: NodeId) {
        self.record_crash(node);
    }

    fn permuted(&self, permutation: &Permutation) -> Self {
        self.with_nodes_permuted(permutation)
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
            model.ghost.require_single_answers()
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
