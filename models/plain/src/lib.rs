//! The whole design of quorate in one file: any [`Protocol`] as a [`stateright::Model`].
//!
//! A protocol is a pure function, `(state, input) -> (state, outputs)`. A [`Cluster`] has some
//! nodes that run it, clients with fixed scripts, and an adversary that chooses each [`Action`].
//! The adversary may:
//!
//! - deliver any message that was ever sent: late, again, or never;
//! - fire any timer that is set, however early;
//! - crash a node, which keeps only its disk, and restart it;
//! - split the network in two, and heal it;
//! - speak for one Byzantine node.
//!
//! stateright then tries every choice. `tests/papers.rs` does that for each of the papers.
//!
//! Nothing here makes the search smaller, so only tiny clusters end. `quorate-checker` has the same
//! rules, and adds reductions, liveness and refinement. The two share no code, and a test compares
//! them state by state.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use quorate_machine::protocol::{Answer, Member, Numbered, Protocol};
use quorate_machine::signatures::Signer;
use quorate_machine::{CallId, Coins, Input, NodeId, NodeSet, Output, Signature, State, Step};
use stateright::semantics::{ConsistencyTester, LinearizabilityTester, SequentialSpec};
use stateright::{Model, Property};

/// A finite model: its nodes, its clients, its faults and its properties.
pub struct Cluster<P: Protocol> {
    /// The protocol that every correct node runs.
    pub protocol: P,
    /// All nodes.
    pub members: NodeSet,
    /// The requests of each client, which makes them one after the other, each at any node.
    pub scripts: Vec<Vec<P::Call>>,
    /// The most crashes in one run.
    pub crashes: u32,
    /// The most partitions in one run.
    pub partitions: u32,
    /// The Byzantine node, if there is one.
    pub byzantine: Option<Byzantine<P>>,
    /// False for a timer that must not fire in this state, or terms would never end.
    pub may_fire: fn(&State<Member<P>>, &P::Timer) -> bool,
    /// The properties that stateright checks.
    pub properties: Vec<Property<Self>>,
}

/// A node that runs no protocol.
pub struct Byzantine<P: Protocol> {
    /// Its id.
    pub node: NodeId,
    /// The messages that it may send to anyone, given its own key and those that it has been sent.
    pub forge: fn(&Key, &[&P::Message]) -> Vec<P::Message>,
}

/// One state of a whole [`Cluster`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Snapshot<P: Protocol> {
    /// The correct nodes.
    pub nodes: BTreeMap<NodeId, Arc<Node<P>>>,
    /// Every message that was ever sent. A message is lost in the runs that never deliver it.
    pub network: Arc<BTreeSet<Envelope<P>>>,
    /// One side of the partition, if there is one.
    pub partition: Option<NodeSet>,
    /// The requests and their answers so far, in order.
    pub history: Vec<Event<P>>,
    clients: Vec<Client>,
    crashes_left: u32,
    partitions_left: u32,
}

/// A message with its sender and its receiver.
pub type Envelope<P> = (NodeId, NodeId, <P as Protocol>::Message);

/// A correct node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Node<P: Protocol> {
    /// The node runs, and has set these timers.
    Up(State<Member<P>>, BTreeSet<P::Timer>),
    /// The node has crashed, and has only its disk.
    Down(P::Durable),
}

/// The beginning or the end of a client request.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Event<P: Protocol> {
    /// A client makes a request.
    Called(CallId, P::Call),
    /// The node answers it.
    Answered(CallId, Answer<P::Reply>),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Client {
    /// The number of requests of its script that the client has made.
    made: usize,
    /// The node whose answer it awaits, and the id of the request.
    waiting: Option<(NodeId, CallId)>,
    /// True if its last request may be made again. That needs a refusal, and is allowed only once.
    may_retry: bool,
    is_retrying: bool,
}

/// One choice of the adversary. `coins` are the outcomes of the node's own random choices.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[expect(missing_docs, reason = "the variants explain their fields")]
pub enum Action<P: Protocol> {
    /// A running node handles an input.
    Handle {
        node: NodeId,
        cause: Cause<P>,
        coins: Vec<usize>,
    },
    /// A node loses its memory and its timers.
    Crash(NodeId),
    /// A node boots from its disk.
    Restart { node: NodeId, coins: Vec<usize> },
    /// No message passes between these nodes and the others.
    Partition(NodeSet),
    /// The partition ends.
    Heal,
}

/// The origin of an input.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[expect(missing_docs, reason = "the variants explain their fields")]
pub enum Cause<P: Protocol> {
    /// A client makes the request at this place of its script.
    Call { client: usize, place: usize },
    /// A message arrives, which a correct node has sent or the Byzantine one has forged.
    Message(NodeId, P::Message),
    /// A timer fires.
    Timer(P::Timer),
}

impl<P: Protocol> Cluster<P> {
    /// A cluster of `count` nodes whose only faults are those of the network.
    pub fn new(protocol: P, count: usize) -> Self {
        Self {
            protocol,
            members: NodeSet::first(count),
            scripts: Vec::new(),
            crashes: 0,
            partitions: 0,
            byzantine: None,
            may_fire: |_, _| true,
            properties: Vec::new(),
        }
    }

    fn machine(&self, node: NodeId) -> Member<P> {
        Member::new(self.protocol.clone(), node, self.members).with_signer(Key(node))
    }

    fn input(&self, cause: Cause<P>) -> Input<Member<P>> {
        match cause {
            Cause::Call { client, place } => {
                let call = self.scripts[client][place].clone();
                Input::Call(Numbered(self.id_of(client, place), call))
            }
            Cause::Message(from, message) => Input::Message { from, message },
            Cause::Timer(timer) => Input::Timer(timer),
        }
    }

    /// The requests of all scripts are numbered from 1.
    fn id_of(&self, client: usize, place: usize) -> CallId {
        (self.scripts[..client].iter().flatten().count() + place + 1) as CallId
    }

    /// All that may happen to a running node next.
    fn causes(&self, now: &Snapshot<P>, node: NodeId) -> Vec<Cause<P>> {
        let Node::Up(state, timers) = &*now.nodes[&node] else {
            return Vec::new();
        };
        let mut causes = Vec::new();
        for (client, at) in now.clients.iter().enumerate() {
            let places = at.made - usize::from(at.may_retry)..=at.made;
            let due = places.filter(|place| *place < self.scripts[client].len());
            let due = due.filter(|_| at.waiting.is_none());
            causes.extend(due.map(|place| Cause::Call { client, place }));
        }
        let mut messages: Vec<_> = now
            .sent_to(node)
            .map(|(from, message)| (from, message.clone()))
            .collect();
        if let Some(Byzantine { node: from, forge }) = self.byzantine {
            let seen: Vec<_> = now.sent_to(from).map(|(_, message)| message).collect();
            messages.extend(forge(&Key(from), &seen).into_iter().map(|lie| (from, lie)));
        }
        for (from, message) in messages {
            let is_across = |side: NodeSet| side.contains(from) != side.contains(node);
            if !now.partition.is_some_and(is_across) {
                causes.push(Cause::Message(from, message));
            }
        }
        let due = timers.iter().filter(|timer| (self.may_fire)(state, timer));
        causes.extend(due.cloned().map(Cause::Timer));
        causes
    }

    /// Takes a step of the protocol: its handler, or its boot if there is no `cause`.
    fn step(
        &self,
        now: &Snapshot<P>,
        node: NodeId,
        cause: Option<&Cause<P>>,
        coins: &Coins,
    ) -> Step<Member<P>> {
        let machine = self.machine(node);
        match (&*now.nodes[&node], cause) {
            (Node::Up(state, _), Some(cause)) => {
                coins.step(&machine, state.clone(), self.input(cause.clone()))
            }
            (own, _) => coins.boot(&machine, own.durable().clone()),
        }
    }

    /// Every way in which the node's random choices can turn out in one step.
    fn all_coins(
        &self,
        now: &Snapshot<P>,
        node: NodeId,
        cause: Option<&Cause<P>>,
    ) -> Vec<Vec<usize>> {
        let mut complete = Vec::new();
        let mut begun = vec![Vec::new()];
        while let Some(first) = begun.pop() {
            let coins = Coins::given(&first);
            drop(self.step(now, node, cause, &coins));
            match coins.choices().get(first.len()) {
                Some(next) => {
                    begun.extend((0..next.outcomes).map(|coin| [&first[..], &[coin]].concat()));
                }
                None => complete.push(first),
            }
        }
        complete
    }

    /// Takes a step, and carries out its outputs.
    fn take(&self, now: &mut Snapshot<P>, node: NodeId, cause: Option<&Cause<P>>, coins: &[usize]) {
        let Step { state, sealed } = self.step(now, node, cause, &Coins::given(coins));
        let mut timers = match &*now.nodes[&node] {
            Node::Up(_, timers) => timers.clone(),
            Node::Down(_) => BTreeSet::new(),
        };
        match cause {
            Some(&Cause::Call { client, place }) => {
                let (id, call) = (self.id_of(client, place), &self.scripts[client][place]);
                now.history.push(Event::Called(id, call.clone()));
                now.clients[client] = Client {
                    is_retrying: place < now.clients[client].made,
                    made: place + 1,
                    waiting: Some((node, id)),
                    may_retry: false,
                };
            }
            Some(Cause::Timer(timer)) => _ = timers.remove(timer),
            Some(Cause::Message(..)) | None => {}
        }
        // A real node writes to its disk here, before any output leaves. So a crash can only come
        // before a whole step, or after it.
        let Ok(outputs) = sealed.persist(|_| Ok::<(), std::convert::Infallible>(()));
        for output in outputs {
            match output {
                Output::Send { to, message } => {
                    let sent = (node, to, message);
                    if !now.network.contains(&sent) {
                        Arc::make_mut(&mut now.network).insert(sent);
                    }
                }
                Output::SetTimer(timer) => _ = timers.insert(timer),
                Output::CancelTimer(timer) => _ = timers.remove(&timer),
                Output::Event(Numbered(id, answer)) => now.answer(node, id, answer),
            }
        }
        now.nodes.insert(node, Arc::new(Node::Up(state, timers)));
    }
}

impl<P: Protocol> Model for Cluster<P> {
    type State = Snapshot<P>;
    type Action = Action<P>;

    /// Each correct node has booted from an empty disk.
    fn init_states(&self) -> Vec<Snapshot<P>> {
        let byzantine = self.byzantine.as_ref().map(|one| one.node);
        let correct = self.members.iter().filter(|id| Some(*id) != byzantine);
        let empty = |id| (id, Arc::new(Node::Down(P::Durable::default())));
        let mut states = vec![Snapshot {
            nodes: correct.clone().map(empty).collect(),
            network: Arc::default(),
            partition: None,
            history: Vec::new(),
            clients: vec![Client::default(); self.scripts.len()],
            crashes_left: self.crashes,
            partitions_left: self.partitions,
        }];
        for node in correct {
            for before in std::mem::take(&mut states) {
                for coins in self.all_coins(&before, node, None) {
                    states.extend(self.next_state(&before, Action::Restart { node, coins }));
                }
            }
        }
        states
    }

    fn actions(&self, now: &Snapshot<P>, actions: &mut Vec<Action<P>>) {
        for (&node, own) in &now.nodes {
            for cause in self.causes(now, node) {
                for coins in self.all_coins(now, node, Some(&cause)) {
                    let cause = cause.clone();
                    actions.push(Action::Handle { node, cause, coins });
                }
            }
            if let Node::Down(_) = **own {
                let all = self.all_coins(now, node, None).into_iter();
                actions.extend(all.map(|coins| Action::Restart { node, coins }));
            } else if now.crashes_left > 0 {
                actions.push(Action::Crash(node));
            }
        }
        if now.partition.is_some() {
            actions.push(Action::Heal);
        } else if now.partitions_left > 0 {
            // Each split once, by its side without the last node.
            let side = |bits: u64| self.members.iter().filter(move |id| bits >> id.0 & 1 == 1);
            let splits = 1..1 << (self.members.len() - 1);
            actions.extend(splits.map(|bits| Action::Partition(side(bits).collect())));
        }
    }

    fn next_state(&self, now: &Snapshot<P>, action: Action<P>) -> Option<Snapshot<P>> {
        let mut next = now.clone();
        match action {
            Action::Handle { node, cause, coins } => {
                self.take(&mut next, node, Some(&cause), &coins);
            }
            Action::Restart { node, coins } => self.take(&mut next, node, None, &coins),
            Action::Crash(node) => {
                next.crashes_left -= 1;
                let disk = now.nodes[&node].durable().clone();
                next.nodes.insert(node, Arc::new(Node::Down(disk)));
                // A client gives up on a crashed node. Its request may still take effect.
                for client in &mut next.clients {
                    if client.waiting.take_if(|(at, _)| *at == node).is_some() {
                        client.is_retrying = false;
                    }
                }
            }
            Action::Partition(side) => {
                next.partitions_left -= 1;
                next.partition = Some(side);
            }
            Action::Heal => next.partition = None,
        }
        (next != *now).then_some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        self.properties.clone()
    }
}

impl<P: Protocol> Node<P> {
    /// The state that survives a crash.
    pub fn durable(&self) -> &P::Durable {
        match self {
            Self::Up(state, _) => &state.durable,
            Self::Down(durable) => durable,
        }
    }
}

impl<P: Protocol> Snapshot<P> {
    fn sent_to(&self, node: NodeId) -> impl Iterator<Item = (NodeId, &P::Message)> {
        let own = self.network.iter().filter(move |(_, to, _)| *to == node);
        own.map(|(from, _, message)| (*from, message))
    }

    fn answer(&mut self, node: NodeId, id: CallId, answer: Answer<P::Reply>) {
        let mut clients = self.clients.iter_mut();
        if let Some(client) = clients.find(|client| client.waiting == Some((node, id))) {
            client.waiting = None;
            client.may_retry =
                !std::mem::take(&mut client.is_retrying) && answer == Answer::Refused;
            self.history.push(Event::Answered(id, answer));
        }
    }

    /// The disks of the correct nodes, whether they run or not.
    pub fn disks(&self) -> impl Iterator<Item = &P::Durable> {
        self.nodes.values().map(|node| node.durable())
    }

    /// The replies that clients have got.
    pub fn replies(&self) -> impl Iterator<Item = &P::Reply> {
        self.history.iter().filter_map(|event| match event {
            Event::Answered(_, Answer::Reply(reply)) => Some(reply),
            Event::Answered(..) | Event::Called(..) => None,
        })
    }

    /// True if one object that executes each request with `apply`, at some moment between the
    /// request and its reply, could have given these replies. `seen` makes them comparable.
    pub fn is_linearizable<S: Clone + Default, R: Clone + PartialEq + std::fmt::Debug>(
        &self,
        apply: fn(&mut S, &P::Call) -> R,
        seen: fn(&P::Reply) -> R,
    ) -> bool {
        let mut tester = LinearizabilityTester::new(Object(S::default(), apply));
        for (place, event) in self.history.iter().enumerate() {
            let answer = |id| {
                self.history[place..].iter().find_map(|later| match later {
                    Event::Answered(of, answer) if of == id => Some(answer),
                    Event::Answered(..) | Event::Called(..) => None,
                })
            };
            // A refused request has no effect. One with an unknown outcome never returns.
            let recorded = match event {
                Event::Called(id, _) if answer(id) == Some(&Answer::Refused) => continue,
                Event::Called(id, call) => tester.on_invoke(*id, call.clone()),
                Event::Answered(id, Answer::Reply(reply)) => tester.on_return(*id, seen(reply)),
                Event::Answered(..) => continue,
            };
            recorded.expect("each request is a thread of its own");
        }
        tester.is_consistent()
    }
}

/// A sequential object, in the form that stateright takes.
#[derive(Clone)]
struct Object<S, C, R>(S, fn(&mut S, &C) -> R);

impl<S, C, R: PartialEq> SequentialSpec for Object<S, C, R> {
    type Op = C;
    type Ret = R;

    fn invoke(&mut self, call: &C) -> R {
        (self.1)(&mut self.0, call)
    }
}

/// The key of one node. Its signature is a hash of the node and the statement. No other crate can
/// make a key, so the Byzantine node signs only in its own name.
#[derive(Debug)]
pub struct Key(NodeId);

impl Signer for Key {
    fn sign(&self, statement: &[u8]) -> Signature {
        let mut hasher = DefaultHasher::new();
        (self.0, statement).hash(&mut hasher);
        Signature(hasher.finish().to_le_bytes().into())
    }

    fn verify(&self, by: NodeId, statement: &[u8], signature: &Signature) -> bool {
        *signature == Self(by).sign(statement)
    }
}
