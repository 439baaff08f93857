//! The models of Viewstamped Replication: their bounds, their properties, and the messages that
//! they drop.

use quorate_checker::action::Partition;
use quorate_checker::calls::Calls;
use quorate_checker::model::Draw;
use quorate_checker::prefix::PrefixStep;
use quorate_checker::prelude::*;
use quorate_checker::state::{Envelope, NodeState, Snapshot, nobody_waits};
use quorate_checker::variant::{Mutation, Variant};
use quorate_machine::encoding::encode_unchecked;
use quorate_machine::protocol::Member;
use quorate_machine::{Input, Outbox, State};
use quorate_protocols::consensus::vsr::{
    Durable, ENVELOPE_BYTES, Message, Request, Timeouts, Timer, ViewChanges, Volatile, Vsr,
};
use quorate_protocols::values::kv::{Operation, Presence};

use super::{abstraction, state_view};

pub const SURVIVE: Property = Property {
    name: "committed operations survive",
    meaning: "A primary's log has every operation executed in its view or before, at the same \
        position.",
    // See §8.1 of the paper.
};
pub const LIVENESS: Property = Property {
    name: "calls return and replicas catch up",
    meaning: "Once faults end, all calls return, and all running replicas execute the same log \
        in one view.",
    // This is not required if more than f replicas have failed.
};
pub const SERVES: Property = Property {
    name: "serves while a partition lasts",
    meaning: "While one link or replica is cut off, some primary stays in office and serves.",
    // The replicas that are connected to that primary execute its log and get their replies. Each
    // replica that is connected to all possible primaries then serves a new client request.
};
pub const FITS: Property = Property {
    name: "the log fits a message",
    meaning: "No replica has more requests than a view change or a recovery can send.",
};
pub const REFUSALS: Property = Property {
    name: "a refused call has no effect",
    meaning: "No replica executes more requests than there are calls that were not refused.",
};
/// The room for requests in [`Bounds::model_with_limit`]: enough for one increment, and not two.
const LOG_BYTES_MAX: usize = 100;
/// The time within which the cluster must make progress once faults end.
pub const PATIENCE: Duration = Duration::from_secs(10);

type Replica = Variant<Member<Vsr>>;

/// A client request of a random run. Most are increments, whose replies reveal the most.
fn any_call(draw: &mut Draw) -> Operation {
    let keys = &["x", "y", "z"][..=draw.shape.any_index(3)];
    let key = String::from(draw.rng.any_of(keys));
    let new = draw.id.to_string();
    match draw.rng.below(10) {
        0 | 1 => Operation::Get { key },
        2 => Operation::Put { key, value: new },
        3 => Operation::Delete { key },
        4 => {
            // An increment of an absent key leaves this value.
            let expected = draw.rng.one_in(2).then(|| "1".into());
            Operation::CompareAndSwap { key, expected, new }
        }
        5 => {
            let presences = [Presence::Any, Presence::Absent, Presence::Present];
            let presence = draw.rng.any_of(&presences);
            Operation::Exchange { key, new, presence }
        }
        _ => Operation::Increment { key, by: 1 },
    }
}

/// Keeps [`Timer::Stop`] set at these replicas. A crash is then a clean stop if it follows that
/// timer, and a kill otherwise.
#[derive(Clone, Copy, Debug)]
struct MayStop(NodeSet);

impl Mutation<Member<Vsr>> for MayStop {
    fn modifies_outputs(&self) -> bool {
        false
    }

    fn boot(
        &self,
        correct: &dyn Fn(&mut Durable, &mut Outbox<Member<Vsr>>) -> Volatile,
        durable: &mut Durable,
        out: &mut Outbox<Member<Vsr>>,
    ) -> Volatile {
        out.set_timer(Timer::Stop);
        correct(durable, out)
    }

    fn modify_input(
        &self,
        correct: &Member<Vsr>,
        _: &mut State<Member<Vsr>>,
        input: Input<Member<Vsr>>,
        out: &mut Outbox<Member<Vsr>>,
    ) -> Option<Input<Member<Vsr>>> {
        if input != Input::Timer(Timer::Stop) {
            return Some(input);
        }
        out.set_timer(Timer::Stop);
        self.0.contains(correct.id).then_some(input)
    }
}

/// The size and the bounds of a model.
#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    pub replicas: usize,
    /// For each client, the node that it calls and the number of its requests.
    pub clients: &'static [(u64, usize)],
    /// The last view of the search. In this view no replica times out, except in the fault-free
    /// runs that check liveness.
    pub last_view: u64,
    pub view_changes: ViewChanges,
    pub crashes: u32,
    pub can_crash: &'static [u64],
    /// Whether a crash may also be a clean stop.
    pub clean_stops: bool,
    /// Whether the `Resend` timer may fire during the search. If not, it fires only in the
    /// fault-free runs that check liveness. The network duplicates messages anyway, so the search
    /// then lacks only the primary's heartbeats.
    pub heartbeats: bool,
    /// Scripted steps that lead to the state in which the search begins.
    pub prefix: &'static [PrefixStep<Message, Timer>],
    /// A description of those steps, for the checker's report.
    pub beginning: &'static str,
}

impl Bounds {
    fn summary(self, can_crash: NodeSet) -> String {
        let calls = self
            .clients
            .iter()
            .map(|(node, calls)| format!("{calls} at n{node}"));
        let parts = [
            Some(format!("{} replicas", self.replicas)),
            Some(format!("calls: {}", calls.collect::<Vec<_>>().join(", "))),
            Some(format!("view changes: {}", self.last_view)),
            (self.crashes > 0).then(|| format!("crashes: {} of {can_crash}", self.crashes)),
            self.clean_stops.then(|| "clean or not".into()),
            (self.view_changes == ViewChanges::ByMajority).then(|| "as deployed".into()),
            (!self.heartbeats).then(|| "no heartbeats".into()),
            (!self.prefix.is_empty()).then(|| format!("after {} given steps", self.prefix.len())),
        ];
        parts.into_iter().flatten().collect::<Vec<_>>().join("; ")
    }

    pub fn model(self, name: &str) -> ModelOf<Vsr> {
        let all = NodeSet::first(self.replicas);
        self.safety_model(name, None).recovers_with(
            LIVENESS,
            PATIENCE,
            |model| is_settled(model) || !has_majority(model),
            |suffix| {
                suffix
                    .despite_if_any(all.len() - all.majority(), all)
                    .without_history()
                    .without_messages()
            },
        )
    }

    /// The model with these bounds, and a log that has room for one request. Its clients retry a
    /// refused call for ever, so it has no liveness property.
    pub fn model_with_limit(self, name: &str) -> ModelOf<Vsr> {
        self.safety_model(name, Some(ENVELOPE_BYTES + LOG_BYTES_MAX))
            .always(of_nodes(FITS), |nodes| {
                volatile_states(nodes).all(|(_, replica)| {
                    let lengths = replica.log.requests.iter().map(encode_unchecked);
                    lengths.map(|bytes| bytes.len()).sum::<usize>() <= LOG_BYTES_MAX
                })
            })
            .always(REFUSALS, |model| {
                let accepted = model.ghost.operations().len();
                let mut replicas = model.running();
                replicas.all(|(_, state)| state.volatile.log.commit <= accepted)
            })
    }

    fn safety_model(self, name: &str, message_bytes_max: Option<usize>) -> ModelOf<Vsr> {
        let can_crash: NodeSet = self.can_crash.iter().copied().map(NodeId).collect();
        let vsr = Vsr {
            view_changes: self.view_changes,
            timeouts: Timeouts::DEFAULT,
            message_bytes_max,
        };
        let mut model = ClusterModel::of(name, self.replicas, vsr).state_view(state_view::draw);
        for &(node, calls) in self.clients {
            // The reply to an increment reveals whether an earlier operation was lost or repeated.
            let key = "x".into();
            model = model.client_at(
                NodeId(node),
                vec![Operation::Increment { key, by: 1 }; calls],
            );
        }
        if self.clean_stops {
            let words = format!("{can_crash} may save their state at any time");
            model = model.restricted_by(&words, MayStop(can_crash));
        }
        if !self.heartbeats {
            model = model.never(kind!(fire Timer::Resend));
        }
        if self.last_view == 0 {
            model = model.never(kind!(fire Timer::Timeout));
            if self.clients.iter().all(|(node, _)| *node == 0) {
                model = model.never(kind!(deliver Message::Request, Request));
            }
        }
        if self.crashes > 0 && self.prefix.is_empty() {
            model = self.with_effects_of_crashes(model);
        }
        let mut timers = format!("no replica times out in view {}", self.last_view);
        if !self.heartbeats {
            timers += ", and none sends heartbeats or resends a message";
        }
        model
            .describe(&self.summary(can_crash))
            .begins_after(self.beginning, self.prefix)
            .crashes(can_crash, self.crashes)
            .random_calls(any_call)
            .timers_fire_if(&timers, move |state, timer| match timer {
                Timer::Resend => self.heartbeats,
                Timer::Timeout => state.volatile.view < self.last_view,
                Timer::Stop => true,
            })
            .drop_obsolete(
                |_, _| true,
                move |sent, node| is_obsolete(sent, node, can_crash),
            )
            .linearizable(|store, operation| operation.execute(store))
            // Refinement implies this, but stops at the first wrong step. This property lets the
            // trace of a seeded bug go on until an operation is lost, in a model with one client
            // request.
            .always(of_nodes(SURVIVE), survive)
            .refines(abstraction::refinement())
            .except(RETURNS)
    }

    /// Requires that the crashes have their typical effects.
    fn with_effects_of_crashes(self, mut model: ModelOf<Vsr>) -> ModelOf<Vsr> {
        let name = "every replica that crashes recovers, and executes an operation";
        model = model.sometimes(name, move |model| {
            let recovered = model.running().filter(|(_, state)| {
                !state.volatile.is_recovering() && state.volatile.log.commit > 0
            });
            let restarts: u64 = recovered.map(|(_, state)| state.durable.boots - 1).sum();
            restarts == u64::from(self.crashes)
        });
        if self.last_view > 0 && self.can_crash.contains(&0) {
            let name = "the first primary crashes, and the next one executes an operation";
            model = model.sometimes(of_nodes(name), |nodes| {
                let next = nodes[1].up().map(|state| &state.volatile);
                nodes[0].up().is_none()
                    && next.is_some_and(|next| next.is_normal_in(1) && next.log.commit > 0)
            });
        }
        if self
            .clients
            .iter()
            .any(|(node, calls)| *node > 0 && *calls > 1)
        {
            model = model.sometimes("a client gets a reply after its restart", |model| {
                let mut replicas = model.running();
                replicas.any(|(_, state)| state.durable.boots > 1 && state.volatile.answered > 0)
            });
        }
        model
    }

    /// The model with these bounds, and with the additional property [`SERVES`].
    pub fn model_with_partitions(self, name: &str) -> ModelOf<Vsr> {
        let all = NodeSet::first(self.replicas);
        // Five seconds are both the time limit, and the time for which the primary must then stay
        // in office. They are more than three times the longest timeout.
        let five_seconds = Duration::from_secs(5);
        self.model(name).tolerates_partitions(
            SERVES,
            five_seconds,
            Partition::partial(all),
            |model, partition| working_view(model, partition).is_some(),
            |suffix, partition| {
                let contacts = partition.well_connected(all);
                let is_served = move |nodes: &[&NodeState<Replica>]| {
                    volatile_states(nodes).all(|(id, replica)| {
                        !contacts.contains(NodeId(id)) || replica.calls.is_empty()
                    })
                };
                let partition = partition.clone();
                suffix
                    .without_history()
                    .then_keeps(five_seconds, move |model| working_view(model, &partition))
                    .then_reaches(
                        contacts,
                        Operation::Get { key: "x".into() }.into(),
                        is_served,
                    )
            },
        )
    }
}

/// Returns the view of a working primary, if there is one. Such a primary is connected to a
/// majority, and each replica connected to it has executed its log and has no pending request.
fn working_view(model: &Snapshot<'_, Replica, Calls<Vsr>>, partition: &Partition) -> Option<u64> {
    let all = NodeSet::first(model.nodes().count());
    let replicas = || model.running().map(|(id, state)| (id, &state.volatile));
    let mut primaries = replicas().filter(|(id, Volatile { view, log, .. })| {
        let mut connected = replicas().filter(|(other, _)| partition.connects(*id, *other));
        view % all.len() as u64 == id.0
            && partition.with_majority(all).contains(*id)
            && log.commit == log.requests.len()
            && connected.all(|(_, replica)| {
                replica.is_normal_in(*view) && replica.log == *log && replica.calls.is_empty()
            })
    });
    primaries.next().map(|(_, volatile)| volatile.view)
}

/// The volatile state of each running replica, with the replica's number.
fn volatile_states<'a>(
    nodes: &[&'a NodeState<Replica>],
) -> impl Iterator<Item = (u64, &'a Volatile)> {
    (0..)
        .zip(nodes)
        .filter_map(|(id, node)| Some((id, &node.up()?.volatile)))
}

/// True if the log of `holder` begins with all operations that `other` has executed.
fn holds(holder: &Volatile, other: &Volatile) -> bool {
    holder.log.requests.shared_prefix(&other.log.requests) >= other.log.commit
}

fn survive(nodes: &[&NodeState<Replica>]) -> bool {
    volatile_states(nodes).all(|(id, one)| {
        let leads = one.is_normal_in(one.view) && one.view % nodes.len() as u64 == id;
        !leads
            || volatile_states(nodes)
                .all(|(_, other)| other.last_normal > one.view || holds(one, other))
    })
}

/// True if at most f replicas have failed, as the paper assumes. A recovering replica still counts
/// as failed (§8.2).
pub fn has_majority(model: &Snapshot<'_, Replica, Calls<Vsr>>) -> bool {
    let operational = model
        .running()
        .filter(|(_, state)| !state.volatile.is_recovering());
    2 * operational.count() > model.nodes().count()
}

/// True if no client waits, and all running replicas have executed one log in the view of a running
/// primary.
fn is_settled(model: &Snapshot<'_, Replica, Calls<Vsr>>) -> bool {
    let replicas = || model.running().map(|(id, state)| (id, &state.volatile));
    nobody_waits(model.clients)
        && replicas().any(|(id, Volatile { view, log, .. })| {
            view % model.nodes().count() as u64 == id.0
                && log.commit == log.requests.len()
                && replicas().all(|(_, other)| other.is_normal_in(*view) && other.log == *log)
        })
}

/// True if the receiver has no further use for a message. Few messages are obsolete for a receiver
/// that can crash, because a crash makes it forget its view.
fn is_obsolete(
    sent: &Envelope<'_, Message>,
    node: &NodeState<Replica>,
    can_crash: NodeSet,
) -> bool {
    let unless = |waits: &dyn Fn(u64, &Volatile) -> bool| match (node.up(), node.durable()) {
        (Some(state), _) => !waits(state.durable.boots, &state.volatile),
        (None, Some(durable)) => {
            let resumed = abstraction::resumed(sent.to, durable);
            !resumed.is_some_and(|volatile| waits(durable.boots, &volatile))
        }
        (None, None) => true,
    };
    match *sent.message {
        Message::Reply { number, .. } => {
            unless(&|boots, replica| number == (boots, replica.answered))
        }
        Message::RecoveryResponse { nonce, .. } => {
            unless(&|boots, replica| nonce == boots && replica.is_recovering())
        }
        // These messages matter only to the primary of their view. Even after a crash a primary
        // never returns to its view, so they become obsolete whether or not the receiver can crash.
        Message::PrepareOk { view, op } => {
            unless(&|_, replica| replica.is_normal_in(view) && replica.log.commit < op)
        }
        Message::GetState { view, .. } | Message::Following { view } => {
            unless(&|_, replica| replica.is_normal_in(view))
        }
        _ if can_crash.contains(sent.to) => false,
        Message::Prepare { view, .. }
        | Message::Commit { view, .. }
        | Message::NewState { view, .. } => unless(&|_, replica| replica.view <= view),
        Message::StartViewChange { view, .. }
        | Message::DoViewChange { view, .. }
        | Message::StartView { view, .. } => unless(&|_, replica| replica.is_before(view)),
        Message::Request(_) | Message::Recovery { .. } | Message::Suspect { .. } => false,
    }
}
