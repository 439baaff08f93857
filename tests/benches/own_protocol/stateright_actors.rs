//! The lock server of `src/examples/src/bin/lock.rs` as stateright actors. It checks no liveness.
//!
//! Its states differ from those of quorate's model in these ways:
//!
//! - Clients are actors, so their requests and replies cross the network too. A server remembers
//!   the requests that it has received, to ignore duplicates.
//! - A client does not learn of a crash, so it never abandons a request. The network delivers the
//!   request again after the restart.
//! - The boundary allows one crash in all. For that, a server counts its restarts on disk, so a
//!   state records which server has crashed.
//! - A crashed server keeps its volatile state until it restarts.
//!
//! stateright's duplicating network also records the last message that it delivered. With that, the
//! search takes more than a minute, and breadth first it needs more than 4 GB. `symmetry_fn` erases
//! that message, which no actor reads. The search is depth first, since `spawn_bfs` ignores
//! `symmetry_fn`.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use stateright::actor::{Actor, ActorModel, ActorModelState, Id, Network, Out, model_timeout};
use stateright::semantics::{ConsistencyTester, LinearizabilityTester, SequentialSpec};
use stateright::{Checker, Expectation, Model};

const SERVERS: usize = 3;
const REQUESTS_PER_CLIENT: usize = 2;

/// A client, and the number of its earlier requests.
type RequestId = (Id, usize);
type History = LinearizabilityTester<RequestId, Tokens>;

#[derive(Clone, Debug, Default, Hash, PartialEq)]
struct Tokens(usize);

impl SequentialSpec for Tokens {
    type Op = ();
    type Ret = usize;

    fn invoke(&mut self, (): &()) -> usize {
        self.0 += 1;
        self.0 - 1
    }
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, PartialOrd, Ord)]
enum Message {
    Request(RequestId),
    Acquire(RequestId),
    Granted(RequestId, usize),
    Reply(RequestId, usize),
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, PartialOrd, Ord)]
enum Timer {
    Retry(RequestId),
    Expire,
}

#[derive(Clone, Debug, Default, Hash, PartialEq)]
struct Durable {
    granted: BTreeMap<RequestId, usize>,
    is_held: bool,
    /// Only the boundary reads this, to count crashes.
    restarts: usize,
}

#[derive(Clone, Debug, Default, Hash, PartialEq)]
struct Server {
    durable: Durable,
    /// The requests received since the last start. Duplicates of these are ignored.
    received: BTreeSet<RequestId>,
    waiting: BTreeSet<RequestId>,
}

#[derive(Clone, Debug, Hash, PartialEq)]
enum State {
    Server(Server),
    Client { finished: usize },
}

enum Lock {
    Server,
    Client { contacts: Vec<Id> },
}

impl Actor for Lock {
    type Msg = Message;
    type Timer = Timer;
    type State = State;
    type Storage = Durable;
    type Random = Id;

    fn on_start(&self, _: Id, storage: &Option<Durable>, out: &mut Out<Self>) -> State {
        if let Lock::Client { contacts } = self {
            out.choose_random("contact", contacts.clone());
            return State::Client { finished: 0 };
        }
        let mut server = Server::default();
        if let Some(durable) = storage {
            server.durable = durable.clone();
            server.durable.restarts += 1;
        }
        out.save(server.durable.clone());
        if server.durable.is_held {
            out.set_timer(Timer::Expire, model_timeout());
        }
        State::Server(server)
    }

    fn on_random(&self, client: Id, state: &mut Cow<State>, contact: &Id, out: &mut Out<Self>) {
        if let State::Client { finished } = **state {
            out.send(*contact, Message::Request((client, finished)));
        }
    }

    fn on_msg(&self, _: Id, state: &mut Cow<State>, from: Id, msg: Message, out: &mut Out<Self>) {
        match (self, &**state, msg) {
            (Lock::Client { contacts }, &State::Client { finished }, Message::Reply(id, _))
                if id.1 == finished =>
            {
                let finished = finished + 1;
                *state = Cow::Owned(State::Client { finished });
                if finished < REQUESTS_PER_CLIENT {
                    out.choose_random("contact", contacts.clone());
                }
            }
            (_, State::Server(server), Message::Request(id)) if !server.received.contains(&id) => {
                let server = server_mut(state);
                server.received.insert(id);
                server.waiting.insert(id);
                ask_for_lock(id, out);
            }
            (_, State::Server(server), Message::Acquire(id)) => {
                if let Some(&token) = server.durable.granted.get(&id) {
                    out.send(from, Message::Granted(id, token));
                } else if !server.durable.is_held {
                    let durable = &mut server_mut(state).durable;
                    let token = durable.granted.len();
                    durable.granted.insert(id, token);
                    durable.is_held = true;
                    out.save(durable.clone());
                    out.set_timer(Timer::Expire, model_timeout());
                    out.send(from, Message::Granted(id, token));
                }
            }
            (_, State::Server(server), Message::Granted(id, token))
                if server.waiting.contains(&id) =>
            {
                server_mut(state).waiting.remove(&id);
                out.send(id.0, Message::Reply(id, token));
            }
            _ => {}
        }
    }

    fn on_timeout(&self, _: Id, state: &mut Cow<State>, timer: &Timer, out: &mut Out<Self>) {
        match (&**state, timer) {
            (State::Server(server), &Timer::Retry(id)) if server.waiting.contains(&id) => {
                ask_for_lock(id, out);
            }
            (_, Timer::Retry(_)) => {}
            (_, Timer::Expire) => {
                let durable = &mut server_mut(state).durable;
                durable.is_held = false;
                out.save(durable.clone());
            }
        }
    }
}

fn ask_for_lock(id: RequestId, out: &mut Out<Lock>) {
    out.send(Id::from(0), Message::Acquire(id));
    out.set_timer(Timer::Retry(id), model_timeout());
}

fn server_mut<'a>(state: &'a mut Cow<State>) -> &'a mut Server {
    match state.to_mut() {
        State::Server(server) => server,
        State::Client { .. } => unreachable!("only servers call this"),
    }
}

/// `max_crashes` limits only the actors that are down at once, and lets clients crash too.
fn has_at_most_one_server_crash(state: &ActorModelState<Lock, History>) -> bool {
    let disks = state.actor_storages.iter().flatten();
    let restarts: usize = disks.map(|durable| durable.restarts).sum();
    let is_server_down = state.crashed[..SERVERS].contains(&true);
    restarts + usize::from(is_server_down) <= 1 && !state.crashed[SERVERS..].contains(&true)
}

fn without_last_message(state: &ActorModelState<Lock, History>) -> ActorModelState<Lock, History> {
    let mut state = state.clone();
    if let Network::UnorderedDuplicating(_, last_message) = &mut state.network {
        *last_message = None;
    }
    state
}

fn main() {
    let checker = ActorModel::new((), History::default())
        .actors((0..SERVERS).map(|_| Lock::Server))
        .actors([1..2, 0..SERVERS].map(|servers| Lock::Client {
            contacts: Id::vec_from(servers),
        }))
        .init_network(Network::new_unordered_duplicating([]))
        .max_crashes(1)
        .within_boundary(|(), state| has_at_most_one_server_crash(state))
        .record_msg_out(|(), history, envelope| {
            let &Message::Request(id) = envelope.msg else {
                return None;
            };
            let mut history = history.clone();
            history.on_invoke(id, ()).unwrap();
            Some(history)
        })
        .record_msg_in(|(), history, envelope| {
            let &Message::Reply(id, token) = envelope.msg else {
                return None;
            };
            let mut history = history.clone();
            history.on_return(id, token).unwrap();
            Some(history)
        })
        .property(Expectation::Always, "linearizable", |_, state| {
            state.history.is_consistent()
        })
        .checker()
        .symmetry_fn(without_last_message)
        .spawn_dfs()
        .join();
    checker.assert_properties();
    println!("{} states", checker.unique_state_count());
}
