//! All that a protocol tells the simulation about itself.

use std::sync::Arc;
use std::time::Duration;

use quorate_checker_core::refinement::Oracle;
use quorate_checker_core::variant::Mutation;
use quorate_machine::protocol::Calls;
use quorate_machine::{CallId, Machine, NodeId, NodeSet, State};

use crate::Rng;
use crate::simulation::{Member, Simulation};
use crate::workload::Workload;

/// The operations of a system's clients.
pub(crate) type OperationOf<S> = <<S as SystemUnderTest>::Workload as Workload>::Operation;
/// The replies to a system's clients.
pub(crate) type ReplyOf<S> = <<S as SystemUnderTest>::Workload as Workload>::Reply;

/// A protocol, as the simulation knows it: its limits, its calls and answers, its operator's
/// actions, and its guarantees. The faults, the clients and the checks are the simulation's.
pub trait SystemUnderTest: Sync {
    /// The machine of a node. Its clients get the answers that those of a deployed node get.
    type Machine: Calls;
    /// The object that the protocol implements.
    type Workload: Workload;
    /// The check of the protocol's own properties, or `()` if the replies show them all.
    type Observer: Observer<Self::Machine>;

    /// The name on the command line.
    const NAME: &'static str;
    /// The kinds of messages and events that a search must meet, as a [`Tally`](crate::Tally) names
    /// them. List those that take the most to reach.
    const RARE_EVENTS: &'static [&'static str] = &[];
    /// The [share of messages](crate::Faults::old_answer_percent) that get an old answer first, for
    /// as long as a run has faults. Set it if nodes wait for answers so briefly that old messages
    /// at random times do not meet them.
    const OLD_ANSWER_PERCENT: u64 = 0;

    /// The workload of a cluster with this machine. The generator draws its mix of operations.
    fn workload(&self, rng: &mut Rng, machine: &Self::Machine) -> Self::Workload;

    /// The machines of a cluster, in the order of their ids. The generator draws their features and
    /// limits, which should be so small that a hundred calls reach them. The generator also draws
    /// the number of members, unless that is given.
    fn machines(&self, rng: &mut Rng, members: Option<usize>) -> Vec<Self::Machine>;

    /// The guarantees of a cluster with this machine.
    fn guarantees(&self, machine: &Self::Machine) -> Guarantees;

    /// The refinement check against the protocol's specification, if it has one.
    fn oracle(&self) -> Option<Arc<dyn Oracle<Self::Machine>>> {
        None
    }

    /// True if the node with this machine has a role in which it takes the operation.
    fn accepts(&self, _: &Self::Machine, _: &OperationOf<Self>) -> bool {
        true
    }

    /// The progress of the store as this member knows it, such as Raft's commit index. A new
    /// request id carries this position.
    fn position(&self, _: &Member<Self::Machine>, _: &OperationOf<Self>) -> u64 {
        0
    }

    /// Translates an attempt of a client into a call.
    fn call(&self, attempt: Attempt<'_, Self>) -> <Self::Machine as Machine>::Call;

    /// Converts the machine's [reply](Calls::answer) into that of the workload.
    /// Returns `None` if it leaves the outcome unknown. The `event` may have more than a client
    /// gets, such as the version of a value.
    fn reply(
        reply: <Self::Machine as Calls>::Reply,
        event: &<Self::Machine as Machine>::Event,
    ) -> Option<ReplyOf<Self>>;

    /// A random call of an operator at this member, such as a change of the members.
    fn operate(
        &self,
        _: &mut Rng,
        _: &Member<Self::Machine>,
        _: CallId,
    ) -> Option<<Self::Machine as Machine>::Call> {
        None
    }

    /// The nodes that may lose their disks now. By default there are none.
    fn replaceable(&self, _: &Simulation<Self::Machine>) -> NodeSet {
        NodeSet::EMPTY
    }

    /// The nodes at which clients must be served once faults have ended. By default, all are.
    fn serving(&self, cluster: &Simulation<Self::Machine>) -> NodeSet {
        cluster.live()
    }

    /// The permanent failure that the cluster must survive, as it is now.
    fn tolerance(&self, cluster: &Simulation<Self::Machine>) -> Tolerance;

    /// Describes something that the cluster has yet to finish, to copy or to garbage-collect, if
    /// there is anything. Without faults and calls, there must soon be nothing.
    fn unfinished(&self, cluster: &Simulation<Self::Machine>) -> Option<String>;

    /// Describes something that the survivors of a crash have yet to learn or to copy, if there is
    /// anything. They get the time of [`Guarantees::repair`].
    fn unrepaired(&self, _: &Simulation<Self::Machine>) -> Option<String> {
        None
    }

    /// True if the message is within the limits of this machine's settings.
    fn fits(_: &Self::Machine, _: &<Self::Machine as Machine>::Message) -> bool {
        true
    }

    /// Names a property about one node that a step has violated, if there is any: a limit on what
    /// the node stores, for example. The arguments are the node's machine, its disk before the
    /// step, and its state afterwards.
    fn violated_property(
        _: &Self::Machine,
        _: &<Self::Machine as Machine>::Durable,
        _: &State<Self::Machine>,
    ) -> Option<&'static str> {
        None
    }

    /// The abilities of Byzantine nodes, if a cluster with this machine tolerates any.
    fn adversary(&self, _: &Self::Machine) -> Option<Adversary<Self::Machine>> {
        None
    }

    /// The seeded bugs, by which the reach of the simulation is measured.
    fn bugs(&self) -> Vec<Bug<Self::Machine>> {
        Vec::new()
    }
}

/// The properties of a protocol that span its nodes or its past. Each method panics if one is
/// violated, with a message of the form `property: what was seen`.
pub trait Observer<M: Machine>: Default {
    /// Sees a call of the client with this `session`, just before its node does.
    fn on_call(&mut self, _: &Simulation<M>, _session: u64, _: &M::Call) {}

    /// Sees an event of a node, just after the step that has emitted it.
    fn on_event(&mut self, _: &Simulation<M>, _: NodeId, _: &M::Event) {}

    /// Sees a cluster that has come to rest: it has finished all its work, and is idle.
    fn at_rest(&self, _: &Simulation<M>) {}
}

impl<M: Machine> Observer<M> for () {}

/// One attempt of a client at an operation.
pub struct Attempt<'a, S: SystemUnderTest + ?Sized> {
    /// The id of the call, which no other attempt has.
    pub call_id: CallId,
    /// The time on the clock of the node that is called, in milliseconds. It may be wrong.
    pub now: u64,
    /// The operation.
    pub operation: OperationOf<S>,
    /// The earlier operations of the client's session that have replies, each with the event of its
    /// reply, oldest first. It is empty unless the workload [has sessions](Workload::has_sessions).
    pub session: Vec<(&'a OperationOf<S>, &'a <S::Machine as Machine>::Event)>,
    /// The number of the operation, which all its attempts share.
    pub client: u64,
    /// The [position](SystemUnderTest::position) of the store before the first attempt.
    pub since: u64,
    /// True if the operation may be attempted again, so that the call needs a request id.
    pub may_be_retried: bool,
}

/// The guarantees of a cluster about time and retries.
#[derive(Clone, Copy, Debug)]
pub struct Guarantees {
    /// The time after the last fault within which the cluster serves, and then comes to rest.
    pub recovery: Duration,
    /// The time within which a cluster at rest replies, on [fast](crate::FAST) links.
    pub latency: Duration,
    /// The time within which a node answers a call under any faults, if only with a failure.
    /// Without such a time, a call may wait until the faults end.
    pub deadline: Option<Duration>,
    /// The shortest average interval between two messages on one link of an idle cluster. Without
    /// one, an idle cluster is silent.
    pub idle_interval: Option<Duration>,
    /// The nodes that recognise a repeated operation.
    pub retries: Retries,
    /// The time within which the others get over the crash of any one node, if they guarantee that:
    /// see [`SystemUnderTest::unrepaired`].
    pub repair: Option<Duration>,
    /// The guarantee of garbage collection under load, if the nodes collect all that they keep
    /// besides live data.
    pub collection: Option<Collection>,
}

impl Guarantees {
    /// The guarantees of a cluster that is silent when idle, and states only these two times.
    pub fn new(recovery: Duration, latency: Duration) -> Self {
        Self {
            recovery,
            latency,
            deadline: None,
            idle_interval: None,
            retries: Retries::Never,
            repair: None,
            collection: None,
        }
    }
}

/// The guarantee that garbage levels off under a load that never pauses.
#[derive(Clone, Copy, Debug)]
pub struct Collection {
    /// The time within which a piece of garbage is freed, on fast links.
    pub within: Duration,
    /// True if a deleted key takes no room in the end.
    pub frees_deleted_keys: bool,
    /// True if garbage is freed although two of at least three nodes have lost their link.
    pub survives_a_broken_link: bool,
}

/// The nodes at which an operation with a request id may be attempted again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Retries {
    /// The protocol has no request ids.
    Never,
    /// Only the node of the first attempt recognises the repetition.
    AtSameNode,
    /// Every node does.
    AtAnyNode,
}

/// A failure that never ends, and that must not keep the other nodes from serving.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tolerance {
    /// The cluster needs all its nodes.
    Nothing,
    /// Any one of these nodes may crash.
    Crash(NodeSet),
    /// Any one of these nodes may crash, become unable to receive or unable to send, or lose one of
    /// its links.
    Partition(NodeSet),
}

/// The Byzantine nodes of a protocol. They run the correct machine, and the simulation changes what
/// they send: to each receiver the truth, a lie, both, or nothing. They also repeat what they have
/// overheard.
#[derive(Clone, Debug)]
pub struct Adversary<M: Machine> {
    /// The nodes that may be Byzantine.
    pub candidates: NodeSet,
    /// The number of those that may be Byzantine together.
    pub count: usize,
    /// Another message that this sender can make in place of the given one.
    pub lie: fn(NodeId, M::Message) -> M::Message,
    /// A random message that this sender can make unprompted.
    pub invent: fn(&mut Rng, NodeId) -> M::Message,
}

/// A deliberate mistake in a protocol.
#[derive(Clone, Debug)]
pub struct Bug<M: Machine> {
    /// The name on the command line.
    pub name: &'static str,
    /// The mistake, as a clause.
    pub about: &'static str,
    /// The change of the machine.
    pub mutation: Arc<dyn Mutation<M>>,
}

impl<M: Machine> Bug<M> {
    /// A bug with this name, which is described by `about`.
    pub fn new(name: &'static str, about: &'static str, change: impl Mutation<M>) -> Self {
        Self {
            name,
            about,
            mutation: Arc::new(change),
        }
    }
}
