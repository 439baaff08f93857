//! The register of Attiya, Bar-Noy and Dolev (JACM 42(1), 1995), after `linearizable-register.rs`
//! of stateright's examples.
//!
//! The same actors run in stateright's `ActorModel` and, as machines, in a `World`, with the same
//! clients and the same linearizability tester. On both sides the network is a set that only grows,
//! of which any message may arrive at any time. One rule is added to the example: a server takes
//! each request once. Otherwise a repeated put is written again under a newer version, which is not
//! linearizable and makes infinitely many states.
//!
//! stateright counts more transitions: a delivery that only sends again what was sent before is a
//! self-loop there, and no transition in a `World`.

mod world;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use stateright::actor::register::RegisterActor;
use stateright::actor::register::RegisterMsg::{self, Get, GetOk, Internal, Put, PutOk};
use stateright::actor::{
    Actor, ActorModel, ActorModelAction, ActorModelState, Id, Network, Out, majority, model_peers,
};
use stateright::semantics::register::Register;
use stateright::semantics::{ConsistencyTester as _, LinearizabilityTester};
use stateright::{Model, Property};

pub(crate) use world::world;

const LINEARIZABLE: &str = "linearizable";
const VALUE_CHOSEN: &str = "value chosen";

#[derive(Clone, Copy)]
pub(crate) struct Size {
    pub(crate) servers: usize,
    /// The number of puts of each client. After its puts, a client makes one get.
    pub(crate) puts: &'static [usize],
    pub(crate) states: usize,
}

pub(crate) const SMALL: Size = Size {
    servers: 2,
    puts: &[1, 1],
    states: 7_451,
};

pub(crate) const MEDIUM: Size = Size {
    servers: 2,
    puts: &[3, 1],
    states: 574_175,
};

type Message = RegisterMsg<u64, char, Abd>;
type Tester = LinearizabilityTester<Id, Register<char>>;
/// A logical clock, and the server that wrote.
type Version = (u64, Id);

/// Messages between servers. The first field is the request id.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(crate) enum Abd {
    Query(u64),
    AckQuery(u64, Version, char),
    Record(u64, Version, char),
    AckRecord(u64),
}

/// A replica, and the coordinator of one request at a time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Server {
    peers: Vec<Id>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(crate) struct ServerState {
    version: Version,
    value: char,
    phase: Option<Phase>,
    /// The requests taken so far.
    taken: BTreeSet<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
enum Phase {
    Query {
        request: u64,
        client: Id,
        write: Option<char>,
        replies: BTreeMap<Id, (Version, char)>,
    },
    Record {
        request: u64,
        client: Id,
        read: Option<char>,
        acks: BTreeSet<Id>,
    },
}

impl ServerState {
    fn is_querying(&self, id: u64) -> bool {
        matches!(&self.phase, Some(Phase::Query { request, .. }) if *request == id)
    }

    fn awaits_ack(&self, id: u64, from: Id) -> bool {
        matches!(&self.phase, Some(Phase::Record { request, acks, .. })
            if *request == id && !acks.contains(&from))
    }

    fn record(&mut self, version: Version, value: char) {
        if version > self.version {
            self.version = version;
            self.value = value;
        }
    }
}

impl Server {
    fn on_ack_query(
        &self,
        me: Id,
        state: &mut ServerState,
        from: Id,
        version: Version,
        value: char,
        out: &mut Out<Self>,
    ) {
        let Some(Phase::Query {
            request,
            client,
            write,
            replies,
        }) = &mut state.phase
        else {
            return;
        };
        replies.insert(from, (version, value));
        if replies.len() != majority(self.peers.len() + 1) {
            return;
        }
        let Some(&(version, value)) = replies.values().max() else {
            return;
        };
        let read = write.is_none().then_some(value);
        let (version, value) = match *write {
            Some(written) => ((version.0 + 1, me), written),
            None => (version, value),
        };
        out.broadcast(
            &self.peers,
            &Internal(Abd::Record(*request, version, value)),
        );
        state.phase = Some(Phase::Record {
            request: *request,
            client: *client,
            read,
            acks: BTreeSet::from([me]),
        });
        state.record(version, value);
    }

    fn on_ack_record(&self, state: &mut ServerState, from: Id, out: &mut Out<Self>) {
        let Some(Phase::Record {
            request,
            client,
            read,
            acks,
        }) = &mut state.phase
        else {
            return;
        };
        acks.insert(from);
        if acks.len() == majority(self.peers.len() + 1) {
            out.send(
                *client,
                read.map_or(PutOk(*request), |value| GetOk(*request, value)),
            );
            state.phase = None;
        }
    }
}

impl Actor for Server {
    type Msg = Message;
    type State = ServerState;
    type Timer = ();
    type Random = ();
    type Storage = ();

    fn on_start(&self, me: Id, _: &Option<()>, _: &mut Out<Self>) -> ServerState {
        ServerState {
            version: (0, me),
            value: char::default(),
            phase: None,
            taken: BTreeSet::new(),
        }
    }

    /// Calls `to_mut` only where the state changes: to stateright, anything else is no transition.
    fn on_msg(
        &self,
        me: Id,
        state: &mut Cow<'_, ServerState>,
        from: Id,
        message: Message,
        out: &mut Out<Self>,
    ) {
        match message {
            Put(request, _) | Get(request)
                if state.phase.is_none() && !state.taken.contains(&request) =>
            {
                out.broadcast(&self.peers, &Internal(Abd::Query(request)));
                let write = match message {
                    Put(_, value) => Some(value),
                    Get(_) | PutOk(_) | GetOk(..) | Internal(_) => None,
                };
                let state = state.to_mut();
                state.taken.insert(request);
                state.phase = Some(Phase::Query {
                    request,
                    client: from,
                    write,
                    replies: BTreeMap::from([(me, (state.version, state.value))]),
                });
            }
            Internal(Abd::Query(request)) => {
                out.send(
                    from,
                    Internal(Abd::AckQuery(request, state.version, state.value)),
                );
            }
            Internal(Abd::AckQuery(id, version, value)) if state.is_querying(id) => {
                self.on_ack_query(me, state.to_mut(), from, version, value, out);
            }
            Internal(Abd::Record(request, version, value)) => {
                out.send(from, Internal(Abd::AckRecord(request)));
                if version > state.version {
                    state.to_mut().record(version, value);
                }
            }
            Internal(Abd::AckRecord(id)) if state.awaits_ack(id, from) => {
                self.on_ack_record(state.to_mut(), from, out);
            }
            Put(..) | Get(_) | PutOk(_) | GetOk(..) | Internal(_) => {}
        }
    }
}

/// stateright's `ActorModel` without one field of its state: its duplicating network remembers the
/// last delivery, which tells apart states that are otherwise equal.
pub(crate) struct AbdModel(ActorModel<RegisterActor<Server>, (), Tester>);

type ModelState = ActorModelState<RegisterActor<Server>, Tester>;

impl Model for AbdModel {
    type State = ModelState;
    type Action = ActorModelAction<Message, (), ()>;

    fn init_states(&self) -> Vec<ModelState> {
        self.0.init_states()
    }

    fn actions(&self, state: &ModelState, actions: &mut Vec<Self::Action>) {
        self.0.actions(state, actions);
    }

    fn next_state(&self, last: &ModelState, action: Self::Action) -> Option<ModelState> {
        let mut next = self.0.next_state(last, action)?;
        if let Network::UnorderedDuplicating(_, last_delivery) = &mut next.network {
            *last_delivery = None;
        }
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(LINEARIZABLE, |_, state: &ModelState| {
                state.history.is_consistent()
            }),
            Property::sometimes(VALUE_CHOSEN, |_, state: &ModelState| {
                let mut messages = state.network.iter_deliverable();
                messages.any(|envelope| is_chosen(envelope.msg))
            }),
        ]
    }
}

fn is_chosen(message: &Message) -> bool {
    matches!(message, GetOk(_, value) if *value != char::default())
}

fn tester() -> Tester {
    LinearizabilityTester::new(Register(char::default()))
}

/// The servers, then the clients.
fn actors(size: Size) -> impl Iterator<Item = RegisterActor<Server>> {
    let Size { servers, puts, .. } = size;
    let server = move |me| Server {
        peers: model_peers(me, servers),
    };
    let clients = puts.iter().map(move |puts| RegisterActor::Client {
        put_count: *puts,
        server_count: servers,
    });
    let servers = (0..servers).map(server).map(RegisterActor::Server);
    servers.chain(clients)
}

pub(crate) fn model(size: Size) -> AbdModel {
    let model = ActorModel::new((), tester())
        .actors(actors(size))
        .init_network(Network::new_unordered_duplicating([]))
        .record_msg_in(RegisterMsg::record_returns)
        .record_msg_out(RegisterMsg::record_invocations);
    AbdModel(model)
}
