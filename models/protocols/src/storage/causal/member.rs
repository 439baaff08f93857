//! A node of the causal store, with clients that carry their tokens from node to node.
//!
//! A token is the vector clock of the updates that a client has seen. The scripts of a model are
//! fixed, so their client requests cannot carry the tokens of earlier answers. Instead the token is
//! a message: the node that answers sends it to all nodes, and the next request of the session
//! begins at its node when the token arrives there. A session whose token is lost ends.

use quorate_checker::refinement::{Contains, StateRef};
use quorate_machine::protocol::Answer;
use quorate_protocols::storage::causal::{self, Call, Causal, Durable, Event, Timer};
use quorate_protocols::values::clock::Vector;

use crate::common::prelude::*;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Member {
    /// The node itself.
    pub store: Variant<Causal>,
    /// For each client that carries a token, the ids of its requests in order.
    pub(super) sessions: Vec<Vec<CallId>>,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Message {
    Store(causal::Message),
    /// The token that the answer to this client request returned.
    Token(CallId, Vector),
}

impl fmt::Debug for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Store(message) => message.fmt(f),
            Self::Token(call_id, token) => write!(f, "Token({call_id}, {token:?})"),
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Volatile {
    pub(super) store: causal::Volatile,
    /// Client requests whose token has not arrived.
    pub(super) early: Vec<Call>,
}

impl Machine for Member {
    type Call = Call;
    type Message = Message;
    type Timer = Timer;
    type Event = Event;
    type Durable = Durable;
    type Volatile = Volatile;

    fn boot(&self, durable: &mut Durable, out: &mut Outbox<Self>) -> Volatile {
        let mut outbox = out.nested();
        let store = self.store.boot(durable, &mut outbox);
        self.pass(outbox, out);
        let early = Vec::new();
        Volatile { store, early }
    }

    fn on_call(&self, state: &mut State<Self>, call: Call, out: &mut Outbox<Self>) {
        if self.call_before(call.call_id()).is_some() {
            state.volatile.early.push(call);
        } else {
            self.act(state, out, |state, out| {
                self.store.on_call(state, call, out);
            });
        }
    }

    fn on_message(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        message: Message,
        out: &mut Outbox<Self>,
    ) {
        match message {
            Message::Store(message) => self.act(state, out, |state, out| {
                self.store.on_message(state, from, message, out);
            }),
            Message::Token(call_id, given) => {
                let early = &mut state.volatile.early;
                let is_next = |call: &Call| self.call_before(call.call_id()) == Some(call_id);
                let Some(place) = early.iter().position(is_next) else {
                    return;
                };
                let mut call = early.remove(place);
                let (Call::Put { token, .. } | Call::Get { token, .. }) = &mut call;
                *token = given;
                self.act(state, out, |state, out| {
                    self.store.on_call(state, call, out);
                });
            }
        }
    }

    fn on_timer(&self, state: &mut State<Self>, timer: Timer, out: &mut Outbox<Self>) {
        // A client that is refused keeps its token.
        if let Timer::GiveUp(call_id) = timer {
            let mut waiting = state.volatile.store.waiting.iter();
            if let Some(call) = waiting.find(|call| call.call_id() == call_id) {
                self.send_token(call_id, call.token(), out);
            }
        }
        self.act(state, out, |state, out| {
            self.store.on_timer(state, timer, out);
        });
    }

    fn delay(&self, timer: &Timer) -> Range<Duration> {
        self.store.delay(timer)
    }

    fn holds(&self, state: &State<Self>) -> bool {
        self.store.holds(&Self::store_state(state))
    }

    fn still_holds(&self, before: &Self::Durable, after: &State<Self>) -> bool {
        self.store.still_holds(before, &Self::store_state(after))
    }

    fn call_id(call: &Call) -> Option<CallId> {
        Causal::call_id(call)
    }

    fn answered(event: &Event) -> Option<(CallId, Answer<()>)> {
        Causal::answered(event)
    }
}

/// Refinement sees only the store. The tokens that travel as messages belong to the clients.
impl Contains<Causal> for Member {
    fn machine(&self) -> &Causal {
        self.store.machine()
    }

    fn state(StateRef { durable, volatile }: StateRef<'_, Self>) -> StateRef<'_, Causal> {
        let volatile = volatile.map(|member| &member.store);
        StateRef { durable, volatile }
    }

    fn call(call: &Call) -> Option<&Call> {
        Some(call)
    }

    fn message(message: &Message) -> Option<&causal::Message> {
        match message {
            Message::Store(message) => Some(message),
            Message::Token(..) => None,
        }
    }

    fn event(event: &Event) -> Option<&Event> {
        Some(event)
    }
}

impl Member {
    fn store_state(state: &State<Self>) -> State<Variant<Causal>> {
        State {
            volatile: state.volatile.store.clone(),
            durable: state.durable.clone(),
        }
    }

    /// The client request before `call_id` in its session. Returns `None` for a session's first
    /// request, and for a client that carries no token.
    fn call_before(&self, call_id: CallId) -> Option<CallId> {
        let mut sessions = self.sessions.iter().flat_map(|calls| calls.windows(2));
        sessions.find_map(|pair| (pair[1] == call_id).then_some(pair[0]))
    }

    /// Sends the token to every node, if the session has a further client request.
    fn send_token(&self, call_id: CallId, token: &Vector, out: &mut Outbox<Self>) {
        let mut sessions = self.sessions.iter().flat_map(|calls| calls.windows(2));
        if sessions.any(|pair| pair[0] == call_id) {
            let members = self.store.machine().members;
            out.broadcast(members, &Message::Token(call_id, token.clone()));
        }
    }

    /// Lets the store act, and passes on its outputs.
    fn act(
        &self,
        state: &mut State<Self>,
        out: &mut Outbox<Self>,
        act: impl FnOnce(&mut State<Variant<Causal>>, &mut Outbox<Variant<Causal>>),
    ) {
        let mut inner = Self::store_state(state);
        let mut outbox = out.nested();
        act(&mut inner, &mut outbox);
        state.durable = inner.durable;
        state.volatile.store = inner.volatile;
        self.pass(outbox, out);
    }

    fn pass(&self, mut outbox: Outbox<Variant<Causal>>, out: &mut Outbox<Self>) {
        for output in outbox.drain() {
            match output {
                Output::Send { to, message } => out.send(to, Message::Store(message)),
                Output::SetTimer(timer) => out.set_timer(timer),
                Output::CancelTimer(timer) => out.cancel_timer(timer),
                Output::Event(event) => {
                    if let Event::Done { call_id, token } | Event::Got { call_id, token, .. } =
                        &event
                    {
                        self.send_token(*call_id, token, out);
                    }
                    out.emit(event);
                }
            }
        }
    }
}
