//! Worlds with the settings of a deployment: [`Pbft::new`], with smaller sizes.
//!
//! Clients call replicas, as they do in `quorate serve`. Signatures and proofs name their signers,
//! so that all of the verification code runs, and Byzantine replicas send [forgeries]. Every step
//! is [audited](super::audit).
//!
//! With these settings, a world in which everything may happen is too large. So each world begins
//! with the disks that one earlier run has left, and explores one phase of the protocol. The
//! [inputs of other phases](Scenario::happens) are held back until the *recovery*: the fair run
//! without further faults that the checker starts from every reachable state to check progress.
//! Each recovery runs the whole protocol, and is audited too.

use std::collections::VecDeque;

use quorate_checker::check::Check;
use quorate_checker::ghost::Ghost as _;
use quorate_checker::refinement::{Judge, StateRef, Step};
use quorate_checker::scope::{observed, of_nodes};
use quorate_checker::state::{FailureKind, NodeState, Snapshot as Now, nobody_waits};
use quorate_checker::variant::{Modification, Variant};
use quorate_checker::world::{NO_PANIC, TransitionKind, World, kind};
use quorate_consensus::pbft::{
    Assignment, Batch, Call, Checkpoint, Commit, Durable, Event, Message, OPERATION_BYTES_MAX,
    Operation, Pbft, PrePrepare, Prepare, Reading, Reply, Request, RequestId, Sequence, Signed,
    Sizes, Snapshot, Timeouts, Timer, View, ViewStatus, Volatile, Watermarks,
};
use quorate_machine::{Input, Machine as _, NodeId, NodeSet, Outbox, Output, State, handle};
use quorate_proofs::Refinement;

use super::audit::{self, Audit};
use super::bugs::Bug;
use super::forgeries::{self, Forgeries, OUTSIDER, UNKNOWN, signed};
use super::history::History;
use super::properties::{have_one_state, is_bounded, is_supported};
use super::validity::digest;
use super::{
    AGREEMENT, BOUNDED, EXECUTED, IN_ORDER, LINEARIZABLE, ONE_STATE, PROMPT, PbftAbstraction,
    REASONS, REFUSES, REPAIRS, Replica, SENDS_VALID, SERVES, STABLE, Symbolic, TIDY, TIMERS,
    UNIQUE, VALIDITY, refinement,
};
use crate::kv::RETRY;

mod cuts;
mod long;
mod moving;
mod requests;

type Model = World<Variant<Replica>, History>;

const N0: NodeId = NodeId(0);
const N1: NodeId = NodeId(1);
const N2: NodeId = NodeId(2);
const N3: NodeId = NodeId(3);

/// The properties that [`History`], the checker's record of a run, checks.
const OF_HISTORY: [&str; 4] = [AGREEMENT, UNIQUE, IN_ORDER, VALIDITY];

/// The number of timers that may fire in a recovery: enough to replace two primaries.
const ROUNDS: u32 = 400;

/// The size of a page of a state transfer. Exactly two one-letter keys with one-letter values fit.
const PAGE_BYTES_MAX: usize = 132;

/// A node of a deployment with the given number of replicas, scaled down.
fn scaled(me: NodeId, replicas: usize) -> Replica {
    let watermarks = Watermarks {
        interval: 2,
        window: 4,
    };
    Pbft {
        batch_requests_max: 2,
        // Room for two puts with one-letter keys and values.
        batch_bytes_max: 4,
        page_bytes_max: PAGE_BYTES_MAX,
        // Pages are short, so each firing of the resend timer is a timeout of their source.
        timeouts: Timeouts {
            fetch_ms: Timeouts::DEFAULT.resend_ms,
            ..Timeouts::DEFAULT
        },
        ..Pbft::new(me, Sizes::of(replicas), watermarks, Symbolic::Of(me))
    }
}

/// A cluster, the run that precedes its world, and the part of its behaviour that the world
/// explores.
struct Scenario {
    /// The settings of each node.
    nodes: Vec<Replica>,
    past: Past,
    /// Returns true if a node handles this input during the search. Other inputs are held back
    /// until the recovery. Calls and the messages of Byzantine nodes are always handled, whatever
    /// this function returns.
    happens: fn(NodeId, &State<Replica>, &Input<Replica>) -> bool,
    /// The Byzantine replica, and its messages with their receivers.
    byzantine: Option<(NodeId, Vec<(NodeId, Message)>)>,
    bug: Option<Bug>,
    /// Whether each step is audited. This is false for a seeded bug that must show as a failed
    /// recovery, because the audit would end that recovery at the first wrong step, before the bug
    /// has done its harm.
    is_audited: bool,
}

/// The result of the run that precedes a world.
#[derive(Default)]
struct Past {
    disks: Vec<Durable>,
    history: History,
}

impl Past {
    /// Makes these calls at node 0, one after the other, while all nodes are correct. Messages
    /// arrive in order, except those for which `is_lost` returns true, given the receiver and the
    /// message. No timer fires.
    fn of(nodes: &[Replica], calls: &[Call], is_lost: fn(NodeId, &Message) -> bool) -> Self {
        /// The number of steps after which the run is abandoned, in case a bug keeps it from
        /// ending.
        const STEPS_MAX: usize = 1_000;
        let boot = |node: &Replica| {
            let mut durable = Durable::default();
            let volatile = node.boot(&mut durable, &mut Outbox::default());
            State { durable, volatile }
        };
        let mut states: Vec<State<Replica>> = nodes.iter().map(boot).collect();
        let mut history = History::default();
        for call in calls {
            history.on_call(0, N0, call);
            let mut inputs = VecDeque::from([(N0, Input::Call(call.clone()))]);
            for _ in 0..STEPS_MAX {
                let Some((from, input)) = inputs.pop_front() else {
                    break;
                };
                let index = usize::try_from(from.0).expect("a node of the world");
                let mut out = Outbox::default();
                handle(&nodes[index], &mut states[index], input, &mut out);
                for output in out.drain() {
                    match output {
                        Output::Send { to, message } if !is_lost(to, &message) => {
                            inputs.push_back((to, Input::Message { from, message }));
                        }
                        Output::Event(event) => history.on_event(from, &event),
                        Output::Send { .. } | Output::SetTimer(_) | Output::CancelTimer(_) => {}
                    }
                }
            }
        }
        let disks = states.into_iter().map(|state| state.durable).collect();
        Self { disks, history }
    }

    /// The last sequence number that some replica has executed.
    fn executed(&self) -> Sequence {
        let executed = self.disks.iter().map(|durable| durable.service.executed);
        executed.max().unwrap_or_default()
    }

    /// The snapshot of node 0's latest checkpoint, or of the initial state if it has none.
    fn snapshot(&self, replica: &Replica) -> Snapshot {
        let last = self
            .disks
            .first()
            .and_then(|durable| durable.snapshots.last());
        let service = last.map(|(_, snapshot)| snapshot.service.clone());
        Snapshot::of(
            &replica.keys,
            service.unwrap_or_default(),
            replica.page_bytes_max,
        )
    }

    /// The judge of refinement for a world that follows this run.
    fn judge(&self) -> AfterPast {
        AfterPast {
            disks: self.disks.clone(),
            refinement: refinement(),
        }
    }
}

/// Judges the steps of a world that follows a [`Past`]. To the checker, a node's first boot turns
/// an empty disk into the disk of that run. This judge lets the boot begin with the latter. The
/// steps of the earlier run are not judged.
struct AfterPast {
    disks: Vec<Durable>,
    refinement: Refinement<PbftAbstraction<Symbolic>>,
}

impl Judge<Replica> for AfterPast {
    fn specification(&self) -> &str {
        self.refinement.specification()
    }

    fn judge(&self, step: &Step<'_, Replica>) -> Result<(), String> {
        let is_first = step.before.volatile.is_none() && *step.before.durable == Durable::default();
        let index = usize::try_from(step.node.0).expect("a node of the world");
        let Some(durable) = self.disks.get(index).filter(|_| is_first) else {
            return self.refinement.judge(step);
        };
        self.refinement.judge(&Step {
            before: StateRef {
                durable,
                volatile: None,
            },
            after: StateRef { ..step.after },
            sent: step.sent.clone(),
            events: step.events.clone(),
            ..*step
        })
    }
}

/// Restricts one node to the phase of a [`Scenario`]: the node starts from `durable`, and handles
/// only the inputs that `happens` allows.
#[derive(Debug)]
struct Phase {
    durable: Durable,
    byzantine: NodeSet,
    happens: fn(NodeId, &State<Replica>, &Input<Replica>) -> bool,
}

impl Modification<Replica> for Phase {
    fn boot(
        &self,
        correct: &dyn Fn(&mut Durable, &mut Outbox<Replica>) -> Volatile,
        durable: &mut Durable,
        out: &mut Outbox<Replica>,
    ) -> Volatile {
        if *durable == Durable::default() {
            durable.clone_from(&self.durable);
        }
        correct(durable, out)
    }

    fn modify_input(
        &self,
        replica: &Replica,
        state: &mut State<Replica>,
        input: Input<Replica>,
        out: &mut Outbox<Replica>,
    ) -> Option<Input<Replica>> {
        match &input {
            Input::Call(_) => Some(input),
            Input::Message { from, .. } if self.byzantine.contains(*from) => Some(input),
            _ if (self.happens)(replica.me, state, &input) => Some(input),
            Input::Message { .. } => None,
            Input::Timer(timer) => {
                out.set_timer(*timer);
                None
            }
        }
    }

    fn modifies_outputs(&self) -> bool {
        false
    }
}

impl Scenario {
    /// Four correct replicas with empty disks.
    fn four(
        happens: fn(NodeId, &State<Replica>, &Input<Replica>) -> bool,
        bug: Option<Bug>,
    ) -> Self {
        Self {
            nodes: NodeSet::first(4).iter().map(|me| scaled(me, 4)).collect(),
            past: Past::default(),
            happens,
            byzantine: None,
            bug,
            is_audited: true,
        }
    }

    /// Makes a replica Byzantine. The replica sends each correct replica the messages that
    /// `messages` returns for that receiver.
    fn corrupt(&mut self, node: NodeId, messages: impl Fn(NodeId) -> Vec<Message>) {
        let correct = NodeSet::first(4).difference(node.into());
        let addressed = |to| messages(to).into_iter().map(move |message| (to, message));
        self.byzantine = Some((node, correct.iter().flat_map(addressed).collect()));
        self.nodes.push(scaled(OUTSIDER, 4));
    }

    fn audited(&self, node: &Replica) -> Variant<Replica> {
        let inner = match self.bug {
            Some(bug) => Variant::buggy(node.clone(), bug),
            None => Variant::correct(node.clone()),
        };
        if self.is_audited {
            Variant::correct(node.clone()).bounded("TODO", Audit(inner))
        } else {
            inner
        }
    }

    /// The nodes as the search runs them, before any recovery. Each starts with its disk from the
    /// earlier run, and takes only the inputs of this scenario's phase.
    fn bounded(&self, byzantine: NodeSet) -> Vec<Variant<Replica>> {
        let bounded = |(index, node): (usize, _)| {
            self.audited(node).bounded(
                "TODO",
                Phase {
                    durable: self.past.disks.get(index).cloned().unwrap_or_default(),
                    byzantine,
                    happens: self.happens,
                },
            )
        };
        self.nodes.iter().enumerate().map(bounded).collect()
    }

    /// The world without its clients, with all properties.
    fn world(mut self, name: &str) -> Model {
        let Replica {
            sizes, watermarks, ..
        } = self.nodes[0];
        let faulty = self.byzantine.take();
        let byzantine: NodeSet = faulty.iter().flat_map(|(it, _)| [*it, OUTSIDER]).collect();
        let mut world = World::new(name, self.bounded(byzantine), self.past.history.clone());
        if let Some((_, messages)) = faulty {
            let checkpoint = self.past.snapshot(&self.nodes[0]).checkpoint();
            world = world.byzantine(
                byzantine,
                Forgeries {
                    messages,
                    checkpoint,
                },
            );
        }
        let correct = sizes.replicas.difference(byzantine);
        let spare = correct.len() - sizes.commits;
        let mut probe = call(9, 1, put("z", "Z"));
        probe.request_id.since = self.past.executed().0;
        let is_done = |event: &Event| {
            matches!(
                event,
                Event::Replied {
                    reply: Reply::Done,
                    ..
                }
            )
        };
        with_history_and_audit(world)
            .refines(self.past.judge())
            .always(observed(LINEARIZABLE), |seen| {
                seen.ghost.clients.0.linearizable
            })
            .always(of_nodes(ONE_STATE), have_one_state)
            .always(of_nodes(BOUNDED), move |nodes| {
                is_bounded(nodes, watermarks.window)
            })
            .always(of_nodes(STABLE), move |nodes| {
                is_supported(nodes, sizes.honest)
            })
            .recovery_machines(self.nodes.iter().map(|node| self.audited(node)).collect())
            .recovers(EXECUTED, ROUNDS, has_ended_well)
            .recovers_with(
                SERVES,
                ROUNDS,
                |now| nobody_waits(now.clients),
                |recovery| {
                    let recovery = recovery.without_messages().without_history();
                    recovery
                        .despite(spare, correct)
                        .then_serves(correct, probe, is_done)
                },
            )
    }
}

/// Adds the properties that `History` checks, and those of the audit.
fn with_history_and_audit(mut world: Model) -> Model {
    for property in OF_HISTORY {
        world = world.always(observed(property), move |seen| {
            !seen.ghost.violates(property)
        });
    }
    for property in [REFUSES, SENDS_VALID, PROMPT, REPAIRS, TIDY, TIMERS, REASONS] {
        world = world.always(observed(property), move |it| {
            !audit::violates(it.failure, property)
        });
    }
    // A failed audit is also a panic. Checking for panics last lets the report name the violated
    // rule instead.
    world.except(NO_PANIC).always(observed(NO_PANIC), |seen| {
        seen.failure
            .is_none_or(|it| !matches!(it.kind, FailureKind::Panic(_)))
    })
}

/// True if all calls have returned, and the recovery has kept the properties of the history.
fn has_ended_well(now: &Now<'_, Variant<Replica>, History>) -> bool {
    let nodes: Vec<&NodeState<Variant<Replica>>> = now.nodes().collect();
    nobody_waits(now.clients)
        && now.ghost.clients.0.linearizable
        && !OF_HISTORY.iter().any(|it| now.ghost.violates(it))
        && have_one_state(&nodes)
}

fn call(client: u64, serial: u64, operation: Operation) -> Call {
    Call {
        call_id: client * 6 + serial,
        request_id: RequestId::new(client, serial),
        operation,
    }
}

/// Marks `call` as made by a client that has seen a replica execute up to `sequence`. The request
/// can take effect only at a later sequence number.
fn since(sequence: u64, mut call: Call) -> Call {
    call.request_id.since = sequence;
    call
}

fn retry(call: &Call) -> Call {
    Call {
        call_id: call.call_id + RETRY,
        ..call.clone()
    }
}

fn put(key: &str, value: &str) -> Operation {
    Operation::Put {
        key: key.into(),
        value: value.into(),
    }
}

fn get(key: &str) -> Operation {
    Operation::Get { key: key.into() }
}

fn increment(key: &str) -> Operation {
    Operation::Increment {
        key: key.into(),
        by: 1,
    }
}

/// The request that a node signs for a call.
fn request(by: NodeId, call: &Call) -> Signed<Request> {
    let request = Request {
        request_id: call.request_id,
        operation: call.operation.clone(),
    };
    signed(by, request)
}

/// A checkpoint of a state that does not exist.
fn unknown(sequence: u64) -> Checkpoint {
    Checkpoint {
        sequence: Sequence(sequence),
        digest: UNKNOWN,
    }
}

/// The message in an input, if it is one.
fn message(input: &Input<Replica>) -> Option<&Message> {
    match input {
        Input::Message { message, .. } => Some(message),
        Input::Call(_) | Input::Timer(_) => None,
    }
}

fn is_commit_at(sequence: u64, message: &Message) -> bool {
    matches!(message, Message::Commit(commit) if commit.value.0.sequence == Sequence(sequence))
}

/// True if the input is a message, unless it is a commit whose receiver has not yet prepared the
/// batch.
fn is_in_turn(state: &State<Replica>, input: &Input<Replica>) -> bool {
    message(input).is_some_and(|message| {
        let certificates = &state.durable.certificates;
        !matches!(message, Message::Commit(it) if !certificates.contains_key(&it.value.0.sequence))
    })
}

/// Declares that these kinds of steps change nothing in a world, because they wait for the recovery
/// or are refused.
fn without(world: Model, kinds: &[TransitionKind]) -> Model {
    kinds.iter().copied().fold(world, World::never)
}

fn false_votes(name: &str, bug: Option<Bug>) -> Model {
    let calls = [call(0, 1, increment("x")), since(1, call(0, 2, get("x")))];
    let batch = Batch(vec![request(N1, &calls[0])]);
    let mut scenario = Scenario::four(|_, state, input| is_in_turn(state, input), bug);
    scenario.corrupt(N3, |to| {
        let mut messages = forgeries::false_votes(to, &batch);
        if to == N1 {
            messages.extend(calls.iter().flat_map(|it| forgeries::false_replies(to, it)));
            // These two replies are valid and are counted, but are too few to complete a call.
            let wrong = |call| forgeries::wrong_answer(to, call);
            messages.push(Message::Answer(signed(N3, wrong(&calls[0]))));
            messages.push(Message::Reading(signed(N3, Reading(wrong(&calls[1])))));
        }
        messages
    });
    let world = scenario.world(name).client_at(N1, calls);
    without(
        world,
        &[
            kind!(deliver Message::Fetch),
            kind!(deliver Message::Status),
            kind!(fire Timer::Resend),
            kind!(fire Timer::Retry),
            kind!(fire Timer::Suspect),
        ],
    )
    .sometimes(observed("an optimistic read returns"), |it| {
        it.ghost.clients.0.has_read()
    })
    .describe(
        "served settings, 1 view, a write and a read at a backup; another backup sends false \
             votes and replies; timers and early commits wait for the recovery",
    )
}

fn false_orders(name: &str) -> Model {
    let mut scenario = Scenario::four(|_, state, input| is_in_turn(state, input), None);
    for node in &mut scenario.nodes {
        // Allow three requests, so that a forged batch can have two requests of one client that are
        // not adjacent.
        node.batch_requests_max = 3;
    }
    let replica = scenario.nodes[0].clone();
    // The batch is exactly as large as it may be. The id of its second request claims a future
    // sequence number.
    let mut requests = [forgeries::request(0, 2), forgeries::request(1, 2)];
    requests[1].request_id.since = 1;
    let batch = Batch(requests.map(|request| signed(OUTSIDER, request)).into());
    scenario.corrupt(N0, |to| {
        let mut messages = vec![forgeries::order(batch.clone())];
        if to == N1 {
            messages.extend(forgeries::false_orders(&replica));
            messages.extend(forgeries::requests());
        }
        messages
    });
    without(
        scenario.world(name),
        &[
            kind!(deliver Message::Answer),
            kind!(deliver Message::Fetch),
            kind!(deliver Message::Read),
            kind!(deliver Message::Request),
            kind!(deliver Message::Status),
            kind!(fire Timer::Resend),
            kind!(fire Timer::Suspect),
        ],
    )
    .sometimes(observed("a batch of two is executed"), |it| {
        it.ghost.has_executed_several()
    })
    .describe(
        "served settings, 1 view; the primary sends a batch of two, malformed batches, and \
             false orders and requests; timers and early commits wait for the recovery",
    )
}

/// Three puts. With a checkpoint every two sequence numbers, they lead to a checkpoint at sequence
/// number 2 and one batch after it.
fn three_puts() -> [Call; 3] {
    [
        call(1, 1, put("x", "1")),
        since(1, call(1, 2, put("y", "2"))),
        since(2, call(1, 3, put("x", "3"))),
    ]
}

fn false_views(name: &str, bug: Option<Bug>) -> Model {
    let happens = |_, state: &State<Replica>, input: &Input<Replica>| match input {
        Input::Timer(timer) => {
            matches!(timer, Timer::Suspect { .. }) && state.durable.view < View(2)
        }
        Input::Call(_) | Input::Message { .. } => {
            matches!(
                message(input),
                Some(Message::ViewChange(_) | Message::NewView(_))
            )
        }
    };
    let mut scenario = Scenario::four(happens, bug);
    // Only node 0 executes the third put, and node 3 does not see the checkpoint become stable.
    scenario.past = Past::of(&scenario.nodes, &three_puts(), |to, message| {
        is_commit_at(3, message) && to != N0
            || matches!(message, Message::Checkpoint(_)) && to == N3
    });
    let replica = scaled(N0, 4);
    let checkpoint = Checkpoint {
        sequence: Sequence(2),
        digest: scenario.past.snapshot(&replica).checkpoint().digest,
    };
    scenario.corrupt(N1, |to| {
        let mut messages = Vec::new();
        if to == N2 {
            messages.extend(forgeries::false_view_changes(&replica, to, checkpoint));
        }
        if to == N3 {
            messages.extend(forgeries::false_new_views(to, checkpoint));
        }
        messages
    });
    without(
        scenario.world(name),
        &[
            kind!(deliver Message::Fetch),
            kind!(deliver Message::PrePrepare),
            kind!(deliver Message::Prepare),
            kind!(deliver Message::Status),
            kind!(fire Timer::Resend),
            TransitionKind::FORGE,
        ],
    )
    .sometimes("all correct replicas enter the third view", |now| {
        now.durable_states()
            .all(|(_, it)| it.view == View(2) && it.status == ViewStatus::Active)
    })
    .describe(
        "served settings, 3 views, after a checkpoint and a batch that one replica executed; \
             the second primary sends false view changes and new views; votes wait for the \
             recovery",
    )
}

fn false_state(name: &str, bug: Option<Bug>) -> Model {
    let happens = |me, _: &State<Replica>, input: &Input<Replica>| match input {
        Input::Timer(timer) => me == N2 && !matches!(timer, Timer::Suspect { .. }),
        Input::Message { from, message } => {
            let is_transfer = matches!(
                message,
                Message::Status { .. }
                    | Message::State { .. }
                    | Message::Fetch { .. }
                    | Message::Page { .. }
            );
            is_transfer && (me == N0 || *from == N0)
        }
        Input::Call(_) => true,
    };
    let mut scenario = Scenario::four(happens, bug);
    for node in &mut scenario.nodes {
        node.clients_max = 3;
    }
    // The fourth client displaces the session of the first.
    let calls = [
        call(1, 1, put("x", "1")),
        since(1, call(2, 1, put("y", "2"))),
        since(2, call(3, 1, increment("x"))),
        since(3, call(4, 1, increment("y"))),
    ];
    scenario.past = Past::of(&scenario.nodes, &calls, |to, _| to == N2);
    let replica = scaled(N0, 4);
    let snapshot = scenario.past.snapshot(&replica);
    let fetch = |checkpoint, index| Message::Fetch { checkpoint, index };
    scenario.corrupt(N3, |to| match to {
        N2 => {
            let mut messages = forgeries::false_state(&replica, to, &snapshot);
            // This request is pending until the state that includes it has arrived.
            messages.push(Message::Request(request(N0, &calls[3])));
            messages
        }
        N1 => vec![
            fetch(unknown(4), 0),
            fetch(snapshot.checkpoint(), u64::MAX),
            fetch(unknown(2), 0),
        ],
        _ => Vec::new(),
    });
    let first = since(4, call(0, 1, increment("x")));
    let again = retry(&first);
    let conflicting = Call {
        call_id: 2,
        operation: put("x", "7"),
        ..first.clone()
    };
    // The request id of the last call is older than the session that has expired.
    let script = [first, again, conflicting, call(5, 1, put("x", "8"))];
    let world = scenario.world(name).client_at(N2, script).crashes(N2, 1);
    world
    .never(kind!(deliver Message::Answer))
    .never(kind!(deliver Message::Checkpoint))
    .never(kind!(fire Timer::Suspect))
    .sometimes("three pages are transferred, the first one full", |now| {
        now.durable_states().all(|(_, durable)| {
            let snapshot = durable.snapshots.get(&Sequence(4));
            snapshot.is_some_and(|snapshot| {
                let first = snapshot.page(0, PAGE_BYTES_MAX);
                snapshot.pages.len() == 3 && first.is_some_and(|page| page.entries.len() == 2)
            })
        })
    })
    .describe(
        "served settings; a replica that missed 2 checkpoints fetches 3 pages, and may crash; a \
             backup sends false checkpoints and pages; ordering waits for the recovery",
    )
}

fn overtaken_transfer(name: &str, bug: Option<Bug>) -> Model {
    let happens = |me, state: &State<Replica>, input: &Input<Replica>| {
        let executed = state.durable.service.executed;

        match (me, input) {
            (N2, Input::Timer(timer)) => {
                *timer == Timer::Resend
                    && executed == Sequence(1)
                    && state.volatile.fetching.is_none()
            }
            (N2, Input::Message { from, message }) => {
                matches!(message, Message::State { .. } | Message::Page { .. })
                    || matches!(message, Message::Commit(_)) && *from != N1
            }
            _ => matches!(
                message(input),
                Some(Message::Status { .. } | Message::Fetch { .. })
            ),
        }
    };
    let mut scenario = Scenario::four(happens, bug);
    // Node 2 lacks the commits after the first batch. Only node 1 has a stable checkpoint.
    scenario.past = Past::of(&scenario.nodes, &three_puts(), |to, message| {
        matches!(message, Message::Commit(it) if 1 < it.value.0.sequence.0 && to == N2)
            || matches!(message, Message::Checkpoint(_)) && to != N1
    });
    without(
        scenario.world(name),
        &[
            kind!(deliver Message::Answer),
            kind!(deliver Message::Checkpoint),
            kind!(deliver Message::PrePrepare),
            kind!(deliver Message::Prepare),
            kind!(fire Timer::Suspect),
        ],
    )
    .sometimes("a replica with commits fetches a state", |now| {
        now.running()
            .any(|(_, it)| it.volatile.fetching.is_some() && !it.volatile.votes.is_empty())
    })
    .describe(
        "served settings, 4 correct replicas; one that lags gets both the pages of a state and \
             the commits that lead to it; all else waits for the recovery",
    )
}

fn stale_state(name: &str) -> Model {
    let happens = |me, state: &State<Replica>, input: &Input<Replica>| match input {
        Input::Timer(timer) => {
            matches!(timer, Timer::Suspect { .. }) && me != N2 && state.durable.view == View(0)
        }
        Input::Call(_) | Input::Message { .. } => {
            matches!(
                message(input),
                Some(Message::ViewChange(_) | Message::NewView(_))
            )
        }
    };
    let mut scenario = Scenario::four(happens, None);
    let mut calls = three_puts().to_vec();
    calls.extend([4, 5].map(|serial| since(3, call(1, serial, increment("x")))));
    // Node 2 misses everything, and nobody commits the fifth batch.
    let is_lost = |to, message: &Message| to == N2 || is_commit_at(5, message);
    let replica = scaled(N0, 4);
    let mut states = Vec::new();
    for count in [2, 5] {
        scenario.past = Past::of(&scenario.nodes, &calls[..count], is_lost);
        let page = scenario
            .past
            .snapshot(&replica)
            .page(0, replica.page_bytes_max);
        let stable = scenario.past.disks[0].stable.clone();
        states.extend(
            stable
                .zip(page)
                .map(|(stable, page)| Message::State { stable, page }),
        );
    }
    scenario.corrupt(N3, |to| if to == N2 { states.clone() } else { Vec::new() });
    without(
        scenario.world(name).crashes(N0, 1),
        &[
            kind!(deliver Message::Fetch),
            kind!(deliver Message::PrePrepare),
            kind!(deliver Message::Prepare),
            kind!(deliver Message::Status),
            kind!(fire Timer::Resend),
        ],
    )
    .sometimes("a view starts after what a replica has executed", |now| {
        now.durable_states()
            .any(|(_, durable)| durable.service.executed < durable.low())
    })
    .describe(
        "served settings, 2 views, 1 crash; a replica that missed 2 checkpoints enters the new \
             view; a backup sends it the first pages of both states; votes wait for the recovery",
    )
}

/// A new primary lacks a batch that its view carries over from the previous view, and gets that
/// batch's request from the client.
fn late_batch(name: &str) -> Model {
    let happens = |me, state: &State<Replica>, input: &Input<Replica>| {
        let view = state.durable.view;
        match (input, message(input)) {
            (Input::Timer(Timer::Retry), _) => view == View(0),
            // Node 0 enters the new view without having left the old one, and may then leave it.
            (Input::Timer(Timer::Suspect { .. }), _) if me == N0 => view == View(1),
            (Input::Timer(Timer::Suspect { .. }), _) => me != N1 && view == View(0),
            (_, Some(Message::ViewChange(change))) => me == N1 && change.by != N0,
            (_, Some(Message::NewView(_))) => true,
            (_, Some(Message::Prepare(_) | Message::Request(_))) => me == N1 && view == View(1),
            _ => false,
        }
    };
    let mut scenario = Scenario::four(happens, None);
    let calls = [call(1, 1, increment("x")), call(2, 1, increment("x"))];
    // Node 1 misses the first batch, and nobody commits it. The second pre-prepare reaches nobody.
    scenario.past = Past::of(&scenario.nodes, &calls, |to, message| {
        to == N1
            || matches!(message, Message::Commit(_))
            || matches!(message, Message::PrePrepare { order, .. } if 1 < order.value.0.sequence.0)
    });
    let world = scenario.world(name).client_at(N0, [retry(&calls[0])]);
    without(
        world,
        &[
            kind!(deliver Message::Commit),
            kind!(deliver Message::PrePrepare),
            kind!(fire Timer::Resend),
        ],
    )
    .sometimes(
        observed("the batch is prepared again in the new view"),
        |seen| seen.ghost.is_prepared_again(PartialEq::eq),
    )
    .describe(
        "served settings, 4 correct replicas, 2 views; the new primary lacks a prepared batch, \
             and its client retries; commits wait for the recovery",
    )
}

/// A new primary learns of a stable checkpoint from the view changes, while a request is pending.
/// The request must not get the sequence number of the batch that the view carries over.
fn late_checkpoint(name: &str) -> Model {
    let happens = |me, state: &State<Replica>, input: &Input<Replica>| {
        let is_first_view = state.durable.view == View(0);
        match (input, message(input)) {
            (Input::Timer(Timer::Retry), _) => is_first_view,
            (Input::Timer(Timer::Suspect { .. }), _) => me != N0 && is_first_view,
            (_, Some(Message::ViewChange(_))) => me == N1,
            (_, Some(Message::NewView(_))) => true,
            _ => false,
        }
    };
    let mut scenario = Scenario::four(happens, None);
    // Node 1 does not see the checkpoint become stable, and nobody commits the batch after it.
    scenario.past = Past::of(&scenario.nodes, &three_puts(), |to, message| {
        is_commit_at(3, message) || matches!(message, Message::Checkpoint(_)) && to == N1
    });
    let world = scenario.world(name);
    without(
        world.client_at(N1, [since(2, call(2, 1, put("y", "4")))]),
        &[
            kind!(deliver Message::PrePrepare),
            kind!(deliver Message::Prepare),
            kind!(deliver Message::Request),
            kind!(fire Timer::Resend),
        ],
    )
    .sometimes("a request is ordered after the carried batch", |now| {
        now.durable_states()
            .any(|(_, durable)| durable.slots.contains_key(&Sequence(4)))
    })
    .describe(
        "served settings, 4 correct replicas, 2 views; the new primary has a pending request, \
             and lacks a stable checkpoint; votes wait for the recovery",
    )
}

fn relayed_votes(name: &str) -> Model {
    let mut scenario = Scenario::four(|_, _, _| false, None);
    // The id of the second request is still in the future at sequence number 2, so the request has
    // no effect there.
    let calls = [
        call(1, 1, put("x", "1")),
        since(2, call(2, 1, put("y", "2"))),
    ];
    scenario.past = Past::of(&scenario.nodes, &calls, |to, message| {
        let is_second_order =
            matches!(message, Message::PrePrepare { order, .. } if 1 < order.value.0.sequence.0);
        to == N2 && is_second_order
    });
    let checkpoint = scenario.past.snapshot(&scenario.nodes[0]).checkpoint();
    let batch = Batch(vec![request(N0, &calls[1])]);
    let assignment = Assignment {
        view: View(0),
        sequence: Sequence(2),
        digest: digest(&batch),
    };
    let order = signed(N0, PrePrepare(assignment));
    // These messages were signed in the preceding run, so relaying them is not a forgery.
    let mut relayed = vec![
        Message::Request(request(N0, &calls[1])),
        Message::PrePrepare { order, batch },
        Message::Prepare(signed(N1, Prepare(assignment))),
    ];
    relayed.extend([N0, N1].map(|by| Message::Commit(signed(by, Commit(assignment)))));
    relayed.extend([N0, N1, N3].map(|by| Message::Checkpoint(signed(by, checkpoint))));
    scenario.corrupt(N3, |to| {
        if to == N2 {
            relayed.clone()
        } else {
            Vec::new()
        }
    });
    without(
        scenario.world(name),
        &[
            kind!(deliver Message::Answer),
            kind!(deliver Message::Fetch),
            kind!(deliver Message::Status),
            kind!(fire Timer::Resend),
            kind!(fire Timer::Suspect),
        ],
    )
    .sometimes("the replica that lagged reaches the checkpoint", |now| {
        now.durable_states()
            .all(|(_, durable)| durable.low() == Sequence(2))
    })
    .describe(
        "served settings; a backup relays a batch, its votes and its checkpoints to a replica \
             that missed them, in any order; all else waits for the recovery",
    )
}

fn flood(name: &str) -> Model {
    let mut scenario = Scenario::four(|_, _, _| false, None);
    for node in &mut scenario.nodes {
        node.pending_max = 1;
    }
    // Node 2 has prepared the third batch and not executed it, so reads must wait there.
    let calls = three_puts();
    scenario.past = Past::of(&scenario.nodes, &calls, |to, message| {
        to == N2 && is_commit_at(3, message)
    });
    // The high watermark is 6, so the first of these votes is within the window, and the others are
    // beyond it.
    let votes = [6, 8, 10].map(|sequence| Message::Checkpoint(signed(N3, unknown(sequence))));
    let reads = [
        call(0, 1, get("o")),
        call(0, 2, get("o")),
        call(1, 1, get("o")),
    ];
    let writes = [
        call(0, 1, put("o", "1")),
        call(0, 1, put("o", "2")),
        call(0, 2, put("o", "3")),
    ];
    scenario.corrupt(N3, |to| {
        let mut messages = Vec::new();
        if to == N2 {
            messages.extend(votes.clone());
            messages.extend(
                reads
                    .each_ref()
                    .map(|it| Message::Read(request(OUTSIDER, it))),
            );
            messages.extend(
                writes
                    .each_ref()
                    .map(|it| Message::Request(request(OUTSIDER, it))),
            );
            messages.push(Message::Request(request(N0, &calls[0])));
        }
        messages
    });
    without(
        scenario.world(name),
        &[
            kind!(deliver Message::Answer),
            kind!(deliver Message::Fetch),
            kind!(deliver Message::Status),
            kind!(fire Timer::Resend),
            kind!(fire Timer::Suspect),
        ],
    )
    .sometimes("a read waits", |now| {
        now.running()
            .any(|(_, state)| !state.volatile.reads.is_empty())
    })
    .describe(
        "served settings; a backup sends a replica more valid reads, requests and checkpoints \
             than that keeps; all else waits for the recovery",
    )
}

fn batches(name: &str) -> Model {
    let mut world = Scenario::four(|_, _, _| false, None).world(name);
    // The first two puts fill the pipeline. The others form batches, as far as their sizes permit.
    let puts = [(N0, "1"), (N0, "2"), (N0, "long"), (N1, "4"), (N1, "5")];
    for (client, (contact, value)) in (0..).zip(puts) {
        world = world.client_at(contact, [call(client, 1, put("x", value))]);
    }
    without(
        world,
        &[
            kind!(deliver Message::PrePrepare),
            kind!(deliver Message::Request),
            kind!(fire Timer::Resend),
            kind!(fire Timer::Retry),
            kind!(fire Timer::Suspect),
        ],
    )
    .sometimes("a request waits for a batch", |now| {
        now.running().any(|(_, it)| {
            it.durable.slots.len() < it.volatile.pending.len() && !it.durable.slots.is_empty()
        })
    })
    .describe(
        "served settings, 4 correct replicas, 5 concurrent puts, one too long to share a \
             batch; messages wait for the recovery",
    )
}

fn limits(name: &str, bug: Option<Bug>) -> Model {
    // Node 2 is not a replica, and only has clients.
    let mut scenario = Scenario {
        nodes: NodeSet::first(3).iter().map(|me| scaled(me, 2)).collect(),
        past: Past::default(),
        happens: |_, _, input| matches!(message(input), Some(Message::Request(_))),
        byzantine: None,
        bug,
        is_audited: true,
    };
    for node in &mut scenario.nodes {
        node.waiting_max = 2;
        node.pending_max = 1;
    }
    // The window of the primary is full, until it gets the checkpoints that it has missed.
    let earlier = [1, 2, 3, 4].map(|serial| call(7, serial, increment("e")));
    scenario.past = Past::of(&scenario.nodes, &earlier, |to, message| {
        to == N0 && matches!(message, Message::Checkpoint(_))
    });
    let of_size = |bytes: usize| put("y", &"v".repeat(bytes - 1));
    let sizes = [2, OPERATION_BYTES_MAX + 1, OPERATION_BYTES_MAX];
    let puts = (1..)
        .zip(sizes)
        .map(|(serial, bytes)| call(0, serial, of_size(bytes)));
    let world = scenario
        .world(name)
        .client_at(N2, puts)
        .client_at(N2, [call(1, 1, increment("x")), call(1, 3, get("x"))])
        .client_at(N2, [call(1, 2, get("x"))])
        .client_at(N2, [call(2, 1, put("w", "1"))]);
    without(
        world,
        &[
            kind!(deliver Message::Read),
            kind!(fire Timer::Resend),
            kind!(fire Timer::Retry),
            kind!(fire Timer::Suspect),
        ],
    )
    .describe(
        "served settings, 2 replicas with a full window and room for 1 request, 4 callers at a \
             node with room for 2; votes wait for the recovery",
    )
}

pub(super) fn worlds() -> Vec<Check> {
    let mut worlds = vec![
        Check::holds(|| false_votes("served-false-votes", None)),
        Check::holds(|| false_orders("served-false-orders")),
        Check::holds(|| false_views("served-false-views", None)),
        Check::holds(|| false_state("served-false-state", None)),
        Check::holds(|| overtaken_transfer("served-overtaken-transfer", None)),
        Check::holds(|| stale_state("served-stale-state")),
        Check::holds(|| late_batch("served-late-batch")),
        Check::holds(|| late_checkpoint("served-late-checkpoint")),
        Check::holds(|| relayed_votes("served-relayed-votes")),
        Check::holds(|| flood("served-flood")),
        Check::holds(|| batches("served-batches")),
        Check::holds(|| limits("served-limits", None)),
    ];
    worlds.extend(requests::worlds());
    worlds.extend(cuts::worlds());
    worlds.extend(long::worlds());
    worlds.extend(moving::worlds());
    worlds
}

/// A seeded bug for each property of the audit, and for each property about clients and cuts.
pub(super) fn bugs() -> Vec<Check> {
    let mut bugs = vec![
        Check::violates(REFUSES, || {
            false_views("orders-left-out", Some(Bug::OrdersLeftOut))
                .describe("a backup accepts a new view that leaves out the prepared requests")
        }),
        Check::violates(SENDS_VALID, || {
            false_views("short-proof-sent", Some(Bug::ShortProofSent))
                .describe("the proof of the checkpoint in a view change lacks a signature")
        }),
        Check::violates(PROMPT, || {
            false_votes("commits-withheld", Some(Bug::CommitsWithheld))
                .describe("a replica that has prepared a batch sends no commit")
        }),
        Check::violates(REPAIRS, || {
            false_state("status-never-sent", Some(Bug::NoRetransmission))
                .describe("a replica that lags does not say so")
        }),
        Check::violates(TIDY, || {
            overtaken_transfer(
                "transfer-never-abandoned",
                Some(Bug::TransferNeverAbandoned),
            )
            .describe("a replica keeps fetching a state that it has reached by execution")
        }),
        Check::violates(TIMERS, || {
            false_views("timer-before-quorum", Some(Bug::TimesOutAlone)).describe(
                "a replica watches the next primary before a quorum has left for its view",
            )
        }),
        Check::violates(REASONS, || {
            limits("calls-unlimited", Some(Bug::CallsUnlimited))
                .describe("a node takes more calls than its limit")
        }),
    ];
    bugs.extend(requests::bugs());
    bugs.extend(cuts::bugs());
    bugs.extend(long::bugs());
    bugs.extend(moving::bugs());
    bugs
}
