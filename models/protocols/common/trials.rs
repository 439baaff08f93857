//! Trials: properties that give an input to a copy of a node, and judge the reaction.
//!
//! Correct members never send an invalid message, and no world (finite model) is large enough for a
//! thousand pending calls. So the search alone would never run the code that refuses such inputs. A
//! trial runs that code in every state that a node reaches in a world. The copy is then discarded,
//! so a trial adds no states to the search.
//!
//! The trace of a violation ends in the state in which the trial fails. With `SHOW_STEPS=1` in the
//! environment, `cargo model check` also prints the last step of that trial.
//!
//! A [`Trial`] chooses its own inputs, and may give several in a row. The rules of [`steps`] are
//! trials of one step each, and are checked for every input that a node can get.

pub mod steps;

use std::cell::RefCell;
use std::collections::HashMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{LazyLock, RwLock};

use quorate_machine::handle;
use quorate_values::kv::{Digest, Operation, Record, Records, Reply, RequestId};

use crate::kv::RETRY;
use crate::prelude::*;

/// A call that breaks a documented limit is refused for that reason and changes nothing. A call
/// exactly at the limit is not refused for that reason.
pub const REFUSALS: &str = "refusals are exact";
/// A node accepts as many pending calls as its documentation says, and refuses the next call.
pub const BUSY: &str = "only a full node is busy";
/// A node ignores a message that no correct member would send, and a reply that matches no request.
pub const INVALID: &str = "invalid messages are ignored";
/// The timers that are set are exactly those that the pending work needs. A retry goes to exactly
/// the nodes that must still answer.
pub const TIMERS: &str = "timers match the pending work";
/// In an idle cluster that loses no messages, calls are answered before any timer fires.
pub const PROMPT: &str = "a healthy cluster needs no timer";

/// A node that is not a member in any world.
pub const OUTSIDER: NodeId = NodeId(9);
/// The id of a call in a trial. The scripted calls of clients all have smaller ids.
pub const CALL_ID: CallId = 1000;

static SHOWS_STEPS: LazyLock<bool> = LazyLock::new(|| std::env::var_os("SHOW_STEPS").is_some());

thread_local! {
    /// The latest step of a trial on this thread, as text. Empty unless `SHOW_STEPS` is set.
    static LAST_STEP: RefCell<String> = const { RefCell::new(String::new()) };
}

/// Prints the latest step of a trial, if `SHOW_STEPS` is set.
fn show_last_step(heading: &str) {
    if *SHOWS_STEPS {
        LAST_STEP.with_borrow(|step| eprintln!("{heading}:\n{step}"));
    }
}

/// A copy of a running node, to which a property can give inputs. The bounds that keep the world
/// finite do not apply to the copy.
#[derive(Clone)]
pub struct Trial<M: Machine> {
    machine: Variant<M>,
    pub state: State<Variant<M>>,
    /// The timers that are set.
    pub timers: BTreeSet<M::Timer>,
}

/// The outputs of one step.
pub struct Reaction<M: Machine> {
    pub sent: Vec<(NodeId, M::Message)>,
    pub events: Vec<M::Event>,
    /// The timers that the step started or restarted.
    pub started: Vec<M::Timer>,
}

impl<M: Machine> Reaction<M> {
    /// The nodes that were sent a message.
    pub fn receivers(&self) -> NodeSet {
        self.sent.iter().map(|(to, _)| *to).collect()
    }
}

impl<M: Machine> Trial<M> {
    pub fn new(machine: &Variant<M>, state: State<Variant<M>>, timers: &[M::Timer]) -> Self {
        Self {
            machine: machine.seeded_in(machine.machine().clone()),
            state,
            timers: timers.iter().cloned().collect(),
        }
    }

    /// The settings of the node.
    pub fn machine(&self) -> &M {
        self.machine.machine()
    }

    /// A copy of this node with the same state and different settings.
    #[must_use]
    pub fn with_machine(&self, machine: M) -> Self {
        Self {
            machine: self.machine.seeded_in(machine),
            ..self.clone()
        }
    }

    /// The node after a crash and a restart.
    #[must_use]
    pub fn restarted(&self) -> Self {
        let mut durable = self.state.durable.clone();
        let mut out = Outbox::default();
        let volatile = self.machine.boot(&mut durable, &mut out);
        let mut restarted = Self::new(&self.machine, State { durable, volatile }, &[]);
        restarted.react(out);
        restarted
    }

    pub fn call(&mut self, call: M::Call) -> Reaction<M> {
        self.give(Input::Call(call))
    }

    pub fn receive(&mut self, from: NodeId, message: M::Message) -> Reaction<M> {
        self.give(Input::Message { from, message })
    }

    pub fn fire(&mut self, timer: M::Timer) -> Reaction<M> {
        self.give(Input::Timer(timer))
    }

    fn give(&mut self, input: Input<Variant<M>>) -> Reaction<M> {
        let cause = SHOWS_STEPS.then(|| format!("  before  {:?}\n  input   {input:?}", self.state));
        if let Input::Timer(timer) = &input {
            self.timers.remove(timer);
        }
        let mut out = Outbox::default();
        handle(&self.machine, &mut self.state, input, &mut out);
        let reaction = self.react(out);
        if let Some(cause) = cause {
            LAST_STEP.set(format!(
                "{cause}\n  after   {:?}\n  sent    {:?}\n  events  {:?}\n  timers  {:?}",
                self.state, reaction.sent, reaction.events, self.timers
            ));
        }
        reaction
    }

    fn react(&mut self, mut out: Outbox<Variant<M>>) -> Reaction<M> {
        let mut reaction = Reaction {
            sent: Vec::new(),
            events: Vec::new(),
            started: Vec::new(),
        };
        for output in out.drain() {
            match output {
                Output::Send { to, message } => reaction.sent.push((to, message)),
                Output::Event(event) => reaction.events.push(event),
                Output::SetTimer(timer) => {
                    self.timers.insert(timer.clone());
                    reaction.started.push(timer);
                }
                Output::CancelTimer(timer) => {
                    self.timers.remove(&timer);
                }
            }
        }
        reaction
    }

    /// True if the node's state satisfies the machine's own invariant.
    pub fn is_sound(&self) -> bool {
        self.machine.holds(&self.state)
    }

    /// True if the input changes nothing, and has no outputs but these events.
    fn only_emits(&self, input: Input<Variant<M>>, events: &[M::Event]) -> bool {
        let mut after = self.clone();
        let reaction = after.give(input);
        after.state == self.state
            && after.timers == self.timers
            && reaction.sent.is_empty()
            && reaction.started.is_empty()
            && reaction.events == events
    }

    /// True if the message changes nothing and has no outputs.
    pub fn ignores(&self, from: NodeId, message: M::Message) -> bool {
        self.only_emits(Input::Message { from, message }, &[])
    }

    /// True if the timer changes nothing and has no outputs.
    pub fn ignores_timer(&self, timer: M::Timer) -> bool {
        self.only_emits(Input::Timer(timer), &[])
    }

    /// True if the call gets this refusal and has no other effect.
    pub fn refuses(&self, call: M::Call, refusal: M::Event) -> bool {
        self.only_emits(Input::Call(call), &[refusal])
    }

    /// If `is_due`, checks that `call` gets `refusal` and has no other effect. Otherwise, checks
    /// that `call` does not get `refusal`, and that it preserves the invariant that the runtime
    /// asserts.
    pub fn refuses_iff(&self, is_due: bool, call: M::Call, refusal: M::Event) -> bool {
        if is_due {
            self.refuses(call, refusal)
        } else {
            let mut after = self.clone();
            !after.call(call).events.contains(&refusal)
                && self.machine.still_holds(&self.state, &after.state)
        }
    }

    /// True if the node accepts `count` more calls without answering any, and refuses the next
    /// call. Given a call id, `call` builds the call and `busy` builds the expected refusal.
    pub fn is_full_after(
        &self,
        count: usize,
        call: impl Fn(CallId) -> M::Call,
        busy: impl Fn(CallId) -> M::Event,
    ) -> bool {
        let mut node = self.clone();
        let next = CALL_ID + count as u64;
        (CALL_ID..next).all(|call_id| node.call(call(call_id)).events.is_empty())
            && node.is_sound()
            && node.refuses(call(next), busy(next))
    }
}

/// Turns `rule`, a test of one node, into a condition that every running node passes it. `rule`
/// gets the node's index, state and timers. `nodes` is the number of nodes in the world.
pub fn of_each_node<M: Machine>(
    nodes: usize,
    rule: impl Fn(usize, &State<M>, &[M::Timer]) -> bool + Send + Sync + 'static,
) -> impl Fn(&[&NodeState<M>]) -> bool + Send + Sync + 'static {
    // One state of a node is part of many states of the world, so its verdict is cached.
    let verdicts: Vec<RwLock<HashMap<NodeState<M>, bool>>> =
        (0..nodes).map(|_| RwLock::default()).collect();
    move |nodes| {
        nodes.iter().enumerate().all(|(index, node)| {
            let Some(state) = node.up() else {
                return true;
            };
            let verdicts = &verdicts[index];
            let known = verdicts.read().expect("no panic").get(*node).copied();
            known.unwrap_or_else(|| {
                // A machine that panics fails its trial.
                let trial = AssertUnwindSafe(|| rule(index, state, node.timers()));
                let holds = catch_unwind(trial).unwrap_or(false);
                if !holds {
                    show_last_step("A trial fails, and this is its last step");
                }
                let mut verdicts = verdicts.write().expect("no panic");
                verdicts.insert((*node).clone(), holds);
                holds
            })
        })
    }
}

/// Adds the safety property `name`: `passes` is true for a copy of every running node. The world's
/// machines are copied now, so any bug must be seeded before this call.
pub fn always<M: Machine, G: Ghost<Variant<M>>>(
    world: World<Variant<M>, G>,
    name: &'static str,
    passes: fn(&Trial<M>) -> bool,
) -> World<Variant<M>, G> {
    let machines: Vec<Variant<M>> = world.machines().cloned().collect();
    let condition = of_each_node(world.len(), move |index, state, timers| {
        passes(&Trial::new(&machines[index], state.clone(), timers))
    });
    world.always(of_nodes(name), condition)
}

/// A key and a value whose lengths are at or just over their limits. No scripted client uses such a
/// key.
pub struct Entry {
    pub key: String,
    pub value: String,
    pub is_key_too_long: bool,
    /// True if the key or the value is too long.
    pub is_too_long: bool,
}

impl Entry {
    /// Three entries: the longest valid one, one whose key is a byte too long, and one whose value
    /// is a byte too long.
    pub fn around(key_max: usize, value_max: usize) -> [Self; 3] {
        let entry = |key: usize, value: usize| Self {
            key: "k".repeat(key),
            value: "v".repeat(value),
            is_key_too_long: key_max < key,
            is_too_long: key_max < key || value_max < value,
        };
        [
            entry(key_max, value_max),
            entry(key_max + 1, value_max),
            entry(key_max, value_max + 1),
        ]
    }

    /// The writes that contain the key and no value.
    pub fn writes_of_key(&self) -> [Operation; 2] {
        let key = || self.key.clone();
        [
            Operation::Delete { key: key() },
            Operation::Increment { key: key(), by: 1 },
        ]
    }

    /// The writes that contain the key and the value, with the value in each field that can hold
    /// one.
    pub fn writes_of_value(&self) -> [Operation; 3] {
        let key = || self.key.clone();
        [
            Operation::Put {
                key: key(),
                value: self.value.clone(),
            },
            Operation::CompareAndSwap {
                key: key(),
                expected: None,
                new: self.value.clone(),
            },
            Operation::CompareAndSwap {
                key: key(),
                expected: Some(self.value.clone()),
                new: String::new(),
            },
        ]
    }
}

/// The calls of one client: a command of every kind with every outcome, and a retry of the last
/// command. `call` wraps each command in the protocol's own type of call.
pub fn every_command<C>(call: impl Fn(CallId, RequestId, Operation) -> C) -> Vec<C> {
    let key = || "x".to_owned();
    let swap = |expected: &str, new: &str| Operation::CompareAndSwap {
        key: key(),
        expected: Some(expected.into()),
        new: new.into(),
    };
    let increment = || Operation::Increment { key: key(), by: 2 };
    let operations = [
        Operation::Put {
            key: key(),
            value: "5".into(),
        },
        increment(),
        swap("7", "A"),
        swap("7", "B"),
        increment(),
        Operation::Get { key: key() },
        Operation::Delete { key: key() },
        increment(),
    ];
    let retry = (operations.len() as u64 + RETRY, increment());
    let calls = (1..).zip(operations).chain([retry]);
    calls
        .map(|(call_id, operation)| call(call_id, RequestId::new(0, call_id % RETRY), operation))
        .collect()
}

/// A table of sessions in which each of `clients` clients has completed one command.
pub fn sessions_of(clients: u32) -> Records<u64> {
    let mut sessions = Records::default();
    for client in 0..u64::from(clients) {
        let record = Record {
            serial: 1,
            digest: Digest(0),
            reply: Reply::Done,
            moment: client + 1,
        };
        sessions.insert(client, record);
    }
    sessions
}

/// Bugs that can be seeded into any machine, to show that the properties of this module can fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bug {
    SilentRefusals,
    SilentlyBusy,
    OutsiderAdmitted,
    TimersNotCancelled,
    SentOnlyByTimers,
}

impl Bug {
    /// Gives the world of this bug its name and its description.
    pub fn label<M: Machine, G: Ghost<M>>(self, world: World<M, G>) -> World<M, G> {
        world.named(&name_of(self)).describe(match self {
            Self::SilentRefusals => "a call that is too long gets no answer",
            Self::SilentlyBusy => "a call at a full node gets no answer",
            Self::OutsiderAdmitted => "a message of a node that is no member counts as one of n1",
            Self::TimersNotCancelled => "a timer stays set when its work is done",
            Self::SentOnlyByTimers => "the messages of a call leave only when a timer resends them",
        })
    }
}

impl<M: Machine> Modification<M> for Bug {
    fn modify_input(
        &self,
        correct: &M,
        state: &mut State<M>,
        mut input: Input<M>,
        out: &mut Outbox<M>,
    ) -> Option<Input<M>> {
        if let Input::Message { from, .. } = &mut input
            && *self == Self::OutsiderAdmitted
            && *from == OUTSIDER
        {
            *from = NodeId(1);
        }
        let is_call = matches!(input, Input::Call(_));
        let before = state.clone();
        let mut inner = Outbox::default();
        handle(correct, state, input, &mut inner);
        for output in inner.drain() {
            let is_dropped = match self {
                Self::SilentRefusals | Self::SilentlyBusy => is_call && *state == before,
                Self::OutsiderAdmitted => false,
                Self::TimersNotCancelled => matches!(output, Output::CancelTimer(_)),
                Self::SentOnlyByTimers => is_call && matches!(output, Output::Send { .. }),
            };
            if !is_dropped {
                out.push(output);
            }
        }
        None
    }
}
