//! A counterexample as data. The doc comments become the descriptions of the JSON Schema.

use std::fmt;
use std::panic::Location;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::state_view::StateView;

/// A run of a model, with the effect of each step. Usually it violates a property. The run starts
/// in the state `nodes`, and takes the steps of `prefix`, `steps` and `fair_suffix`, in that
/// order.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct Counterexample {
    /// The name of the protocol.
    pub protocol: String,
    /// The name of the model or of the seeded bug.
    pub model: String,
    /// A description of the model in one sentence.
    pub summary: String,
    /// The property that is violated or reached. Null if the run neither violates nor reaches one.
    pub property: Option<Property>,
    /// The result and the length of the run, as a sentence without its full stop.
    pub headline: String,
    /// True if `steps` is a shortest path from the end of `prefix` to a violation, or into a cycle
    /// that violates the property.
    pub shortest: bool,
    /// The shell command that finds the run again. Null if no search does.
    pub command: Option<String>,
    /// The model's assumption in words, if it has one. Runs that break it were not searched.
    pub assumption: Option<String>,
    /// The network in words. Null for the default one, which loses, repeats and reorders messages.
    pub network: Option<String>,
    /// The name of the specification whose actions the steps name, if the model refines one.
    pub specification: Option<String>,
    /// The names that an external implementation has for the nodes n0, n1 and so on. Usually empty.
    pub names: Vec<String>,
    /// The nodes after their first boot.
    pub nodes: Vec<Node>,
    /// The messages that the nodes have sent in that boot.
    pub first_messages: Vec<Envelope>,
    /// The scripted steps that lead to the state in which the search begins.
    pub prefix: Vec<Step>,
    /// The steps that the search found.
    pub steps: Vec<Step>,
    /// For `eventually`: the step, counted from 1, from which the steps repeat forever. Null if
    /// the run stops instead.
    pub cycle: Option<usize>,
    /// The run that follows `steps` once faults end, if it misses its goal or violates safety.
    pub fair_suffix: Option<FairSuffix>,
    /// Sentences about the last state: the property's own explanation, or the goal that is missed.
    pub findings: Vec<String>,
    /// The values for which the property is false: those that conflict, or the client requests that
    /// are unanswered.
    pub witnesses: Vec<Witness>,
    /// The id of the mistake that decides the run: the last one from which on correct nodes would
    /// not violate the property. Null if there is no such step, or only one mistake.
    pub cause: Option<String>,
    /// The requests of clients, in the order in which they are made.
    pub requests: Vec<Request>,
    /// A hand-written explanation of the run, if there is one.
    pub narration: Option<Narration>,
    /// Sentences that explain how the protocol prints its values. May be empty.
    pub notation: String,
    /// The history variable in the last state. Empty if the model has none.
    pub history: String,
    /// True if the model's only node simulates a *timed cluster*: several members with a common
    /// clock.
    pub is_cluster: bool,
    /// For such a cluster, the same run as the steps of its members. Diagrams show that run. Its
    /// step `5.2` is the second thing that happens in step 5 of the cluster.
    pub members: Option<Box<Counterexample>>,
    /// True if this run is the `members` of a timed cluster. Each of its steps says where its
    /// message comes from, and which of its own messages are lost.
    pub is_timed: bool,
    /// The file, line and column of the panic with which the run ends, if it ends with one.
    #[serde(skip)]
    pub panic_location: Option<String>,
    /// The encoded messages that Byzantine nodes have made up in a random run. A replay needs them.
    #[serde(skip)]
    pub forgeries: Vec<Vec<u8>>,
}

/// A message between two nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Envelope {
    /// The sender.
    pub from: u64,
    /// The receiver.
    pub to: u64,
    /// The content, as `Debug` prints it.
    pub message: String,
}

impl Envelope {
    /// A few letters that name the message in the address of a page.
    pub fn key(&self) -> String {
        // FNV-1a. A saved address must stay valid, so the hash is none that may change.
        let text = format!("{} {} {}", self.from, self.to, self.message);
        let hash = text.bytes().fold(0xcbf2_9ce4_8422_2325, |hash: u64, byte| {
            (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3)
        });
        format!("{:08x}", (hash ^ hash >> 32) & 0xffff_ffff)
    }
}

/// A line of a source file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Place {
    /// The path of the file, as the compiler was given it.
    pub file: String,
    /// The number of the line, counted from 1.
    pub line: u32,
}

impl Place {
    /// The number of the line, counted from 0.
    pub(crate) fn index(&self) -> usize {
        self.line.saturating_sub(1) as usize
    }
}

impl From<&Location<'_>> for Place {
    fn from(location: &Location<'_>) -> Self {
        Self {
            file: location.file().to_owned(),
            line: location.line(),
        }
    }
}

/// Prints `file:line`, which editors and terminals turn into a link.
impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.file, self.line)
    }
}

/// One attempt of a client to have a request served.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Request {
    /// The index of the client. Null for a client without a script.
    pub client: Option<usize>,
    /// The node that is called.
    pub node: u64,
    /// The request.
    pub call: Moment,
    /// Null if no event answers it.
    pub answer: Option<Answer>,
}

impl Request {
    /// The kind of its answer, if it has one.
    pub fn outcome(&self) -> Option<AnswerKind> {
        self.answer.as_ref().map(|answer| answer.kind)
    }

    /// Its call, and then its answer.
    pub(crate) fn moments(&self) -> impl Iterator<Item = &Moment> {
        let answer = self.answer.as_ref().map(|answer| &answer.event);
        [&self.call].into_iter().chain(answer)
    }
}

/// The end of a request.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Answer {
    /// The event that answers the request.
    pub event: Moment,
    /// The outcome that it reports.
    pub kind: AnswerKind,
    /// Null unless this is the reply with which the history ceases to be linearizable.
    pub wrong_reply: Option<WrongReply>,
}

/// The beginning or the end of a request.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Moment {
    /// The id of the step, which may be among the omitted ones.
    pub step: String,
    /// A number that is greater for each later moment.
    pub time: usize,
    /// The request or the event, as `Debug` prints it.
    pub value: String,
}

/// The outcome that an event reports to a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum AnswerKind {
    /// The request has taken effect.
    Reply,
    /// The request has no effect, now or later.
    Refused,
    /// The request may take effect at any time, or never.
    Unknown,
}

/// A reply that no order of the requests explains, in the terms of the sequential specification.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct WrongReply {
    /// The reply that the client has got.
    pub actual: String,
    /// The replies with which the history would be linearizable.
    pub allowed: Vec<String>,
}

/// One of the values that together make a property false.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Witness {
    /// The node that has, emits or sends the value, or that owes the answer.
    pub node: u64,
    /// The id of the step in which an event is emitted. Null for the other kinds.
    pub step: Option<String>,
    /// The source of the value: a field, an event, a message or a client request.
    pub kind: WitnessKind,
    /// The path of a field, the client request that an event answers, or the receiver of a message.
    /// May be empty.
    pub subject: String,
    /// The content of the field, or the event, the message or the request, as `Debug` prints it.
    pub value: String,
}

impl Witness {
    pub(crate) fn is_event(&self, step: &str, event: &str) -> bool {
        self.step.as_deref() == Some(step) && self.value == event
    }
}

/// The place in which a property has read a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum WitnessKind {
    /// A field of a node's last state.
    Field,
    /// An event in the history.
    Event,
    /// A message that has been sent.
    Message,
    /// A client request that is still unanswered when the run ends.
    Unanswered,
}

impl Witness {
    /// The witness as a clause that follows the name of its node.
    pub(crate) fn clause(&self) -> String {
        let Self { subject, value, .. } = self;
        match self.kind {
            WitnessKind::Field => format!("has {subject} = {value}"),
            WitnessKind::Event if subject.is_empty() => format!("emits {value}"),
            WitnessKind::Event => format!("answers {subject} with {value}"),
            WitnessKind::Message => format!("sends {subject} {value}"),
            WitnessKind::Unanswered => format!("has not answered {value}"),
        }
    }
}

/// A hand-written account of a counterexample.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct Narration {
    /// The name by which the bug is known.
    pub title: String,
    /// The papers and the reports that describe it.
    pub source: String,
    /// The reason why the run goes wrong. Backticks mark code, and two asterisks mark emphasis.
    pub why: String,
    /// Remarks on single steps. Empty if they were written for another run of the same bug.
    pub remarks: Vec<Remark>,
}

/// A hand-written remark on one step.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Remark {
    /// The id of the step.
    pub step: String,
    /// The remark, as plain text.
    pub text: String,
}

/// The name, the meaning and the kind of a property.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Property {
    /// The name, which is unique within the model.
    pub name: String,
    /// The property in one sentence. Empty if the model does not say it.
    pub meaning: String,
    /// The kind, which says in which states or runs the property must hold.
    pub kind: PropertyKind,
}

impl Property {
    /// The meaning with a label, so that nobody takes it for a fact about a run that violates it.
    /// Empty if the property has no meaning.
    pub(crate) fn labelled_meaning(&self) -> String {
        if self.meaning.is_empty() {
            String::new()
        } else {
            format!("The property: {}", self.meaning)
        }
    }
}

/// The kind of a property.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum PropertyKind {
    /// True in every state.
    Always,
    /// True in some state.
    Sometimes,
    /// Reached from every state, once all faults end.
    Recovers,
    /// Reached on every fair run.
    Eventually,
}

/// The fair run that follows the last fault, perhaps under a permanent partition, and that violates
/// liveness or safety.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct FairSuffix {
    /// Sentences that say which faults remain, and what becomes of the messages in flight.
    pub conditions: String,
    /// True if the messages that were sent before the schedule arrive, false if they are lost.
    pub delivers: bool,
    /// The nodes that stay down.
    pub down: Vec<u64>,
    /// The partition that lasts throughout the schedule, as a sentence without its full stop.
    pub partition: Option<String>,
    /// The steps, up to the last one. Those that repeat earlier ones are omitted, and counted in
    /// the `fold` of the next step.
    pub steps: Vec<Step>,
    /// The reason why the checker has ended the schedule.
    pub end: String,
    /// The panic, or the violation of safety, that ends the schedule, if one does.
    pub failure: Option<String>,
}

/// One action. It changes at most one node.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct Step {
    /// The number of the step, counted from 1. `p3` is the third step of the prefix, and `r13` the
    /// thirteenth of the recovery, that is, of the fair suffix.
    pub id: String,
    /// The steps of a fair suffix that are left out right before this one.
    pub fold: Option<Fold>,
    /// The kind of the action.
    pub kind: StepKind,
    /// The action as a sentence.
    pub text: String,
    /// The node at which the action happens. Null for a partition, its healing, a connection reset
    /// and a clock tick.
    pub node: Option<u64>,
    /// The sender of a message that is delivered or forged, or the peer that a disconnect
    /// notification is about.
    pub from: Option<u64>,
    /// The index of the client that makes the request. Null for the extra request that a liveness
    /// property makes once faults have ended, since no scripted client makes that one.
    pub client: Option<usize>,
    /// The client request, the message or the timer.
    pub input: Option<String>,
    /// The effect at the node.
    pub result: Option<Outcome>,
    /// For each event of the result, the kind of answer that it is. Null if it answers no request.
    pub answers: Vec<Option<AnswerKind>>,
    /// The lines of code that send the messages and emit the events, in order.
    pub sources: Vec<Place>,
    /// The messages that the network itself adds: notices of broken connections, and duplicates.
    pub added: Vec<Envelope>,
    /// The messages that the network drops in this step. The default network never says so.
    pub dropped: Vec<Envelope>,
    /// True if all earlier messages are lost before this step, the first of a fair suffix.
    pub drops_all: bool,
    /// If the partition changes, the links that are cut from now on, each from its sender to its
    /// receiver.
    pub blocked: Option<Vec<[u64; 2]>>,
    /// The effect that the step would have without the seeded bug. Null if the bug makes no
    /// difference in this step.
    pub correct: Option<Outcome>,
    /// The names of the specification's actions of which the step consists.
    pub actions: Vec<String>,
    /// The refinement violation: why the specification does not allow the step. Only the first such
    /// step has one.
    pub refusal: Option<Refusal>,
    /// Further sentences, such as the messages that the step makes an ordered link lose.
    pub remarks: Vec<String>,
    /// The history variable after the action, if the action changes it.
    pub history: Option<String>,
    /// In a timed cluster, the id of the step that has sent the message which arrives here.
    pub sent_in: Option<String>,
    /// In a timed cluster, the members that the messages of this step cannot reach.
    pub lost_to: Vec<u64>,
    /// If a node of a playground refuses a client request at once, the nodes that would not.
    #[serde(skip)]
    pub takers: Option<Vec<u64>>,
}

/// A refinement violation: the reason why a specification does not allow a step.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Refusal {
    /// Sentences for the author of the abstraction (the refinement mapping): the effects of the
    /// step that no actions of the specification produce, and the likely causes.
    pub diagnosis: String,
    /// The rule that the step breaks. Null if no single one stands out.
    pub rule: Option<BrokenRule>,
}

/// A part of a specification that a step contradicts. Each of the `values` is a text such as
/// `n = n0`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum BrokenRule {
    /// The action would explain the whole step if this one guard held, and no other action is as
    /// likely.
    Guard {
        /// The name of the action.
        action: String,
        /// The guard that is false, as the specification writes it.
        guard: String,
        /// The parameters that the guard mentions.
        values: Vec<String>,
    },
    /// An axiom is false for the values of the step.
    Axiom {
        /// The axiom, as the specification writes it.
        formula: String,
        /// The variables for which it is false.
        values: Vec<String>,
    },
    /// The node loses state that the specification keeps, and nothing else is wrong.
    Forgotten {
        /// The lost state, such as `term(n0) = 2`.
        facts: Vec<String>,
        /// True if the step only fails to make the state durable, so that a crash would lose it.
        is_by_later_crash: bool,
    },
}

/// A refinement violation that names no rule.
impl From<String> for Refusal {
    fn from(diagnosis: String) -> Self {
        let rule = None;
        Self { diagnosis, rule }
    }
}

impl Step {
    /// The message or the disconnect notification that the step receives.
    pub fn received(&self) -> Option<Envelope> {
        Some(Envelope {
            from: self.from?,
            to: self.node?,
            message: self.input.clone()?,
        })
    }

    /// The messages that the step sends, one for each receiver.
    pub fn sent(&self) -> Vec<Envelope> {
        let Some((from, result)) = self.node.zip(self.result.as_ref()) else {
            return Vec::new();
        };
        let copies = result.sent.iter().flat_map(|Sent { to, message }| {
            to.iter().map(move |&to| Envelope {
                from,
                to,
                message: message.clone(),
            })
        });
        copies.collect()
    }

    /// The node whose message the step receives. A disconnect notification has none.
    pub(crate) fn sender(&self) -> Option<u64> {
        self.from.filter(|_| self.kind != StepKind::Notice)
    }

    /// True if this step sends the message that `delivery` receives, on the same link.
    pub(crate) fn sends_input_of(&self, delivery: &Self) -> bool {
        let Some((to, message)) = delivery.node.zip(delivery.input.as_ref()) else {
            return false;
        };
        let mut sent = self.result.iter().flat_map(|outcome| &outcome.sent);
        self.node == delivery.from
            && sent.any(|sent| sent.message == *message && sent.to.contains(&to))
    }
}

/// Consecutive steps of a fair suffix that are not listed.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Fold {
    /// The number of steps.
    pub steps: usize,
    /// A sentence that counts them by kind, without its full stop.
    pub text: String,
    /// The nodes that these steps leave in another state.
    pub updated: Vec<Updated>,
}

/// The new state of one node.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Updated {
    /// The number of the node.
    pub node: u64,
    /// The state after the last of the steps.
    pub state: Node,
}

/// The kind of an action.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[expect(missing_docs, reason = "the names are those of the actions")]
pub enum StepKind {
    #[default]
    Call,
    Deliver,
    /// A node learns that one of its connections has broken.
    Notice,
    Forge,
    Timer,
    Crash,
    Restart,
    Partition,
    Heal,
    Reset,
    /// The common clock of a timed cluster advances.
    Tick,
    /// In a run that is played by hand, the network drops or duplicates a message.
    Network,
}

impl StepKind {
    /// True for a forged message, a crash, a partition or a connection reset.
    pub(crate) fn is_fault(self) -> bool {
        matches!(
            self,
            Self::Forge | Self::Crash | Self::Partition | Self::Reset
        )
    }
}

/// The effect of a step.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Outcome {
    /// The node after the step.
    pub state: Node,
    /// The messages that the node sent, including those that it had sent before.
    pub sent: Vec<Sent>,
    /// The events that the node emitted.
    pub events: Vec<String>,
    /// In a fair suffix, where time counts: the timers that the node started, with their delays.
    pub timers: Vec<String>,
    /// A panic, or a violated local invariant.
    pub failure: Option<String>,
}

/// A message that a step sent, to one receiver or as a broadcast.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Sent {
    /// The receivers.
    pub to: Vec<u64>,
    /// The content.
    pub message: String,
}

/// The state of a node. Its parts are strings, as `Debug` prints them.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Node {
    /// Whether the node is up, down or Byzantine.
    pub status: Status,
    /// The durable state.
    pub durable: Option<String>,
    /// Earlier durable states, to which a disk that loses writes may fall back.
    pub unflushed: Option<String>,
    /// The volatile state.
    pub volatile: Option<String>,
    /// The timers that are set.
    pub timers: Option<String>,
    /// The protocol's own drawing of this state, if it provides one.
    pub state_view: Option<StateView>,
}

/// Whether a node runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Status {
    /// The node runs.
    #[default]
    Up,
    /// The node has crashed, and has only its durable state.
    Down,
    /// The adversary controls the node, which has no state.
    Byzantine,
}

impl Node {
    /// The names of the parts of a state, each with its text if this node has that part.
    pub(crate) fn parts(&self) -> [(&'static str, Option<&str>); 4] {
        [
            ("durable", self.durable.as_deref()),
            ("volatile", self.volatile.as_deref()),
            ("timers", self.timers.as_deref()),
            ("unflushed", self.unflushed.as_deref()),
        ]
    }
}

impl Sent {
    /// The receivers, as in `n1, n2`.
    pub fn receivers(&self) -> String {
        let names: Vec<String> = self.to.iter().map(|to| format!("n{to}")).collect();
        names.join(", ")
    }
}

impl Counterexample {
    /// The steps of the prefix, of the search and of the fair suffix.
    pub fn all_steps(&self) -> impl Iterator<Item = &Step> {
        let suffix = self.fair_suffix.iter().flat_map(|suffix| &suffix.steps);
        self.prefix.iter().chain(&self.steps).chain(suffix)
    }

    /// The step at an index into [`Self::all_steps`], which must exist.
    pub(crate) fn step(&self, place: usize) -> &Step {
        let step = self.all_steps().nth(place);
        step.expect("a place is that of a step of the run")
    }

    /// The run that a diagram shows: that of the [members](Self::members), or else this one.
    pub fn drawn(&self) -> &Self {
        self.members.as_deref().unwrap_or(self)
    }

    /// The index in [`Self::all_steps`] of the step at which a page opens: the
    /// [cause](Self::cause), or else the first mistake, or else the last step.
    pub(crate) fn opening(&self) -> Option<usize> {
        let is_cause = |step: &Step| self.cause.as_ref() == Some(&step.id);
        let is_mistake = |step: &Step| step.correct.is_some() || step.refusal.is_some();
        let cause = self.all_steps().position(is_cause);
        cause
            .or_else(|| self.all_steps().position(is_mistake))
            .or_else(|| self.all_steps().count().checked_sub(1))
    }

    /// True if this event of a step is the last of those that violate the property together.
    pub(crate) fn blames(&self, step: &str, event: &str) -> bool {
        let mut witnesses = self.witnesses.iter();
        let last = witnesses.rfind(|witness| witness.step.is_some());
        last.is_some_and(|witness| witness.is_event(step, event))
    }

    /// Such as `n0`.
    pub(crate) fn name_of(&self, node: u64) -> String {
        let own = usize::try_from(node)
            .ok()
            .and_then(|index| self.names.get(index));
        if let Some(name) = own {
            name.clone()
        } else if self.is_cluster {
            "the cluster".to_owned()
        } else {
            format!("n{node}")
        }
    }

    /// True if the step emits one of the values that violate the property.
    pub(crate) fn is_witness(&self, step: &Step) -> bool {
        let mut witnesses = self.witnesses.iter();
        witnesses.any(|witness| witness.step.as_ref() == Some(&step.id))
    }

    /// Every state of a node that the run has, or would have without the seeded bug.
    pub(crate) fn all_states(&self) -> impl Iterator<Item = &Node> {
        let of_steps = self.all_steps().flat_map(|step| {
            let folded = step.fold.iter().flat_map(|fold| &fold.updated);
            let outcomes = step.result.iter().chain(&step.correct);
            folded
                .map(|updated| &updated.state)
                .chain(outcomes.map(|outcome| &outcome.state))
        });
        self.nodes.iter().chain(of_steps)
    }

    /// The kind of a node, such as "client" or "Byzantine replica". Empty if it is like the others.
    pub(crate) fn kind_of(&self, node: usize) -> String {
        let node = &self.nodes[node];
        let kind = node.state_view.as_ref().map_or("", StateView::kind);
        match node.status {
            Status::Byzantine => format!("Byzantine {kind}").trim_end().to_owned(),
            Status::Up | Status::Down => kind.to_owned(),
        }
    }

    /// The index in [`Self::all_steps`] of the step that has last sent the message which the step
    /// at `place` receives. Returns `None` if that step may be among the omitted ones.
    pub(crate) fn sender_of(&self, place: usize) -> Option<usize> {
        let steps: Vec<&Step> = self.all_steps().take(place + 1).collect();
        let step = steps
            .get(place)
            .filter(|step| step.kind == StepKind::Deliver)?;
        if self.is_timed {
            return steps
                .iter()
                .rposition(|earlier| Some(&earlier.id) == step.sent_in.as_ref());
        }
        let sender = steps[..place]
            .iter()
            .rposition(|earlier| earlier.sends_input_of(step))?;
        let is_folded = steps[sender + 1..].iter().any(|later| later.fold.is_some());
        (!is_folded).then_some(sender)
    }

    /// True if the step at `place` receives a message that has arrived since it was last sent.
    pub(crate) fn is_duplicate(&self, place: usize) -> bool {
        // On the other networks, two equal messages may be in flight.
        if self.network.is_some() || self.is_timed {
            return false;
        }
        let steps: Vec<&Step> = self.all_steps().take(place + 1).collect();
        let since = &steps[self.sender_of(place).unwrap_or(place)..place];
        since
            .iter()
            .any(|earlier| earlier.text == steps[place].text)
    }

    /// True if the run shows a property to be false.
    pub fn is_violation(&self) -> bool {
        let property = self.property.as_ref();
        property.is_some_and(|property| property.kind != PropertyKind::Sometimes)
    }

    /// The headings that stand before the step at `place`, or after the last step. Each is a title
    /// and the sentences that follow it.
    pub(crate) fn headings(&self, place: usize) -> Vec<(&'static str, &str)> {
        let searched = place.checked_sub(self.prefix.len());
        let mut headings = Vec::new();
        if place == 0 && self.is_timed {
            headings.push((
                "A common clock.",
                "The numbers are those of the steps of the whole cluster. Such a step may have \
                 several lines here, as 5.1 and 5.2, or none.",
            ));
        }
        if place == 0 && !self.prefix.is_empty() {
            headings.push(("The prefix.", "These steps are given, and set the scene."));
        } else if self.cycle.is_some() && self.cycle == searched.map(|place| place + 1) {
            headings.push(("A cycle.", "The steps from here on repeat forever."));
        } else if searched == Some(0) && !self.prefix.is_empty() && !self.steps.is_empty() {
            headings.push(("After the prefix.", "From here on, any step is possible."));
        }
        if let Some(suffix) = &self.fair_suffix
            && searched == Some(self.steps.len())
        {
            headings.push(("A fair schedule.", &suffix.conditions));
        }
        headings
    }
}

/// The states of the nodes while a run is laid out step by step.
pub(crate) struct Nodes<'a> {
    pub(crate) now: Vec<&'a Node>,
    /// The last state in which each node ran. A restart is compared with this one, which shows what
    /// the node has forgotten.
    last_up: Vec<&'a Node>,
}

impl<'a> Nodes<'a> {
    pub(crate) fn new(first: &'a [Node]) -> Self {
        let now: Vec<&Node> = first.iter().collect();
        Self {
            last_up: now.clone(),
            now,
        }
    }

    /// Gives a node its next state. Returns the state with which that one is to be compared, or
    /// `None` if there is no such node.
    pub(crate) fn update(&mut self, node: u64, state: &'a Node) -> Option<&'a Node> {
        let place = usize::try_from(node).ok()?;
        *self.now.get_mut(place)? = state;
        let before = self.last_up[place];
        if state.status == Status::Up {
            self.last_up[place] = state;
        }
        Some(before)
    }
}
