//! Actors of stateright as machines, and the linearizability tester as a ghost.

use std::borrow::Cow;
use std::hash::{Hash, Hasher};

use quorate_checker::prelude::*;
use quorate_checker::world::AnyWorld;
use quorate_machine::{CallId, Never};
use serde::{Deserialize, Serialize};
use stateright::actor::register::{RegisterActor, RegisterActorState, RegisterMsg};
use stateright::actor::{Actor as _, Command, Envelope, Id, Out, is_no_op};
use stateright::semantics::ConsistencyTester as _;

use super::{LINEARIZABLE, Message, Server, ServerState, Size, Tester, VALUE_CHOSEN};

#[derive(Clone, Debug, PartialEq, Eq)]
struct ActorMachine {
    id: Id,
    actor: RegisterActor<Server>,
}

impl Hash for ActorMachine {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.id.hash(state);
    }
}

type ActorState = RegisterActorState<ServerState, u64>;

/// [`ActorState`] with the order and the encoding that a machine needs.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
enum Volatile {
    Client {
        awaiting: Option<u64>,
        op_count: u64,
    },
    Server(ServerState),
}

impl From<ActorState> for Volatile {
    fn from(state: ActorState) -> Self {
        match state {
            ActorState::Client { awaiting, op_count } => Self::Client { awaiting, op_count },
            ActorState::Server(state) => Self::Server(state),
        }
    }
}

impl From<Volatile> for ActorState {
    fn from(memory: Volatile) -> Self {
        match memory {
            Volatile::Client { awaiting, op_count } => Self::Client { awaiting, op_count },
            Volatile::Server(state) => Self::Server(state),
        }
    }
}

fn id(node: NodeId) -> Id {
    Id::from(usize::try_from(node.0).expect("nodes are numbered from 0"))
}

impl ActorMachine {
    /// Emits what a client sends and receives: its invocations and returns.
    fn observe(&self, message: &Message, out: &mut Outbox<Self>) {
        if matches!(self.actor, RegisterActor::Client { .. }) {
            out.emit(message.clone());
        }
    }

    fn send(&self, commands: Out<RegisterActor<Server>>, out: &mut Outbox<Self>) {
        for command in commands {
            if let Command::Send(to, message) = command {
                self.observe(&message, out);
                out.send(NodeId(usize::from(to) as u64), message);
            }
        }
    }
}

impl Machine for ActorMachine {
    type Call = Never;
    type Message = Message;
    type Timer = Never;
    type Event = Message;
    type Durable = ();
    type Volatile = Volatile;

    fn boot(&self, (): &mut (), out: &mut Outbox<Self>) -> Volatile {
        let mut commands = Out::new();
        let state = self.actor.on_start(self.id, &None, &mut commands);
        self.send(commands, out);
        state.into()
    }

    fn on_call(&self, _: &mut State<Self>, call: Never, _: &mut Outbox<Self>) {
        match call {}
    }

    fn on_message(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        message: Message,
        out: &mut Outbox<Self>,
    ) {
        let last = ActorState::from(state.volatile.clone());
        let mut next = Cow::Borrowed(&last);
        let mut commands = Out::new();
        let actor = &self.actor;
        let from = id(from);
        actor.on_msg(self.id, &mut next, from, message.clone(), &mut commands);
        if !is_no_op(&next, &commands) {
            self.observe(&message, out);
            self.send(commands, out);
            state.volatile = next.into_owned().into();
        }
    }

    fn on_timer(&self, _: &mut State<Self>, timer: Never, _: &mut Outbox<Self>) {
        match timer {}
    }

    fn delay(&self, timer: &Never) -> Range<Duration> {
        match *timer {}
    }
}

#[derive(Clone, Debug, PartialEq, Hash)]
struct History(Tester);

/// The tester is not `Eq` only because stateright's `Register` is not.
impl Eq for History {}

impl Ghost<ActorMachine> for History {
    fn call_id(call: &Never) -> Option<CallId> {
        match *call {}
    }

    fn finished(_: &Message) -> Option<CallId> {
        None
    }

    fn on_event(&mut self, client: NodeId, message: &Message) {
        let envelope = Envelope {
            src: id(client),
            dst: id(client),
            msg: message,
        };
        let next = RegisterMsg::record_returns(&(), &self.0, envelope)
            .or_else(|| RegisterMsg::record_invocations(&(), &self.0, envelope));
        self.0 = next.expect("clients send and receive nothing else");
    }
}

/// The same system in our world.
pub(crate) fn world(size: Size) -> AnyWorld {
    let nodes = super::actors(size).enumerate();
    let nodes = nodes.map(|(id, actor)| ActorMachine {
        id: id.into(),
        actor,
    });
    World::new("abd", nodes.collect(), History(super::tester()))
        .always_observed(LINEARIZABLE, |observed| observed.ghost.0.is_consistent())
        .sometimes(VALUE_CHOSEN, |world| {
            world.messages().any(|sent| super::is_chosen(sent.message))
        })
        .into()
}
