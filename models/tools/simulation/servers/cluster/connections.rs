//! The clients' connections to the members' Redis ports, and the pools in which they share them.
//!
//! A connection either belongs to one client, or is in the *pool* of its member. A client borrows
//! an idle connection from there, or pipelines its requests on one that stays in the pool.

use std::collections::VecDeque;
use std::time::Duration;

use quorate_server::member::Value;
use quorate_server::ports::redis::resp::{self, write_request};
use quorate_server::ports::redis::simulated::ClientEnd;

use super::calls::AttemptId;
use super::commands::Words;
use super::schedule::Sharing;
use super::{Event, Phase, Simulation, Violation};

/// The time from a client's request to the member's next batch.
const DELAY: Duration = Duration::from_micros(1);

pub(super) struct Connection {
    pub(super) node: usize,
    /// The number by which the history knows the session.
    pub(super) session: u64,
    end: ClientEnd,
    is_pooled: bool,
    /// The bytes of a reply that has arrived only in part.
    input: Vec<u8>,
    /// The replies that have arrived for the first of `awaited`.
    replies: Vec<Value>,
    awaited: VecDeque<Awaited>,
}

/// Requests that were sent together, and are not all answered.
struct Awaited {
    /// The client and its attempt, unless nobody wants the replies.
    by: Option<(usize, AttemptId)>,
    count: usize,
}

impl Connection {
    fn send(&mut self, by: Option<(usize, AttemptId)>, requests: &[Words]) {
        let mut bytes = Vec::new();
        for request in requests {
            write_request(request, &mut bytes);
        }
        self.end.send(&bytes);
        let count = requests.len();
        self.awaited.push_back(Awaited { by, count });
    }

    /// Parses what has arrived, and returns the next group of requests that is fully answered.
    fn next_answered(&mut self) -> Result<Option<(Awaited, Vec<Value>)>, resp::Malformed> {
        while let Some(awaited) = self.awaited.front() {
            if self.replies.len() == awaited.count {
                let replies = std::mem::take(&mut self.replies);
                return Ok(self.awaited.pop_front().map(|it| (it, replies)));
            }
            let Some((reply, length)) = resp::reply(&self.input)? else {
                break;
            };
            self.input.drain(..length);
            self.replies.push(reply);
        }
        Ok(None)
    }
}

impl Simulation {
    /// The way in which connections are shared now. After the fault phase each client has its own,
    /// so that the bounds on time need not allow for the commands of other clients.
    pub(super) fn sharing(&self) -> Sharing {
        if self.phase == Phase::Faults {
            self.setup.sharing
        } else {
            Sharing::None
        }
    }

    pub(super) fn own_connection(&self, client: usize) -> Option<&Connection> {
        self.connections.get(&self.clients[client].connection?)
    }

    fn own_connection_mut(&mut self, client: usize) -> Option<&mut Connection> {
        self.connections.get_mut(&self.clients[client].connection?)
    }

    /// Gives a client a connection of its own to its member: the one that it has, an idle one of
    /// the pool, or a new one. Returns false if the member is down.
    pub(super) fn take_connection(&mut self, client: usize) -> bool {
        let node = self.clients[client].node;
        let fits = |it: &Connection| it.node == node;
        if self.own_connection(client).is_some_and(fits) {
            return true;
        }
        self.disconnect(client);
        let may_borrow = self.sharing() != Sharing::None;
        let is_idle = |it: &Connection| may_borrow && it.is_pooled && it.awaited.is_empty();
        let all = self.connections.iter();
        let idle = all.filter(|(_, it)| fits(it) && is_idle(it));
        let idle: Vec<u64> = idle.map(|(number, _)| *number).collect();
        let borrowed = self.rng(("pool", client, self.now)).choice(idle);
        if borrowed.is_some() {
            self.tally.count("connections borrowed from a pool");
        }
        self.clients[client].connection = borrowed.or_else(|| self.open_connection(node));
        let connection = self.own_connection_mut(client);
        connection.map(|it| it.is_pooled = false).is_some()
    }

    /// Puts a client's connection into the pool, if the clients have pools.
    pub(super) fn return_connection(&mut self, client: usize) {
        if self.sharing() != Sharing::None
            && let Some(connection) = self.own_connection_mut(client)
        {
            connection.is_pooled = true;
            self.clients[client].connection = None;
        }
    }

    /// Closes a client's own connection, if it has one.
    pub(super) fn disconnect(&mut self, client: usize) {
        let number = self.clients[client].connection.take();
        if let Some(closed) = number.and_then(|it| self.connections.remove(&it)) {
            self.wake_port(closed.node);
        }
    }

    /// Notes that a client's connection now continues `session`.
    pub(super) fn continue_session(&mut self, client: usize, session: u64) {
        if let Some(connection) = self.own_connection_mut(client) {
            connection.session = session;
        }
    }

    /// Opens a connection, which is in the pool at first, and returns its number. Returns `None` if
    /// the member is down.
    fn open_connection(&mut self, node: usize) -> Option<u64> {
        let end = self.nodes[node].running.as_mut()?.process.connect();
        self.last_connection += 1;
        let number = self.last_connection;
        let connection = Connection {
            node,
            session: number,
            end,
            is_pooled: true,
            input: Vec::new(),
            replies: Vec::new(),
            awaited: VecDeque::new(),
        };
        self.connections.insert(number, connection);
        Some(number)
    }

    /// The connection on which the clients of a member pipeline their calls.
    fn shared_connection(&mut self, node: usize) -> Option<u64> {
        let fits = |it: &Connection| it.is_pooled && it.node == node;
        let oldest = self.connections.iter().find(|(_, it)| fits(it));
        let oldest = oldest.map(|(number, _)| *number);
        oldest.or_else(|| self.open_connection(node))
    }

    /// Sends the requests of an attempt: on the client's own connection, or else on the shared one
    /// of its member. Returns the member and the number of the session, or `None` if the member is
    /// down.
    pub(super) fn send_requests(
        &mut self,
        client: usize,
        attempt: AttemptId,
        requests: &[Words],
    ) -> Option<(usize, u64)> {
        let own = self.clients[client].connection;
        let number = own.or_else(|| self.shared_connection(self.clients[client].node))?;
        let connection = self.connections.get_mut(&number)?;
        if !connection.awaited.is_empty() {
            self.tally.count("commands pipelined");
        }
        connection.send(Some((client, attempt)), requests);
        let sent = (connection.node, connection.session);
        self.wake_port(sent.0);
        Some(sent)
    }

    /// Sends a request on a client's own connection, whose reply nobody waits for.
    pub(super) fn send_and_forget(&mut self, client: usize, request: Words) {
        if let Some(connection) = self.own_connection_mut(client) {
            connection.send(None, &[request]);
            let node = connection.node;
            self.wake_port(node);
        }
    }

    fn wake_port(&mut self, node: usize) {
        let boot = self.nodes[node].boots;
        self.schedule(DELAY, Event::Wake { node, boot });
    }

    /// Hands the replies of a member to the clients, and tells them of closed connections.
    pub(super) fn take_replies(&mut self, node: usize) {
        let mut answered = Vec::new();
        let mut lost = Vec::new();
        self.connections.retain(|_, connection| {
            if connection.node != node {
                return true;
            }
            let is_open = connection.end.receive(&mut connection.input);
            loop {
                match connection.next_answered() {
                    Ok(Some((awaited, replies))) => answered.push((awaited.by, replies)),
                    Ok(None) => break,
                    Err(why) => {
                        let why = format!("n{node} sent a malformed reply: {why}");
                        self.violation = Some(Violation::History(why));
                        break;
                    }
                }
            }
            if !is_open {
                lost.extend(connection.awaited.iter().filter_map(|it| it.by));
            }
            is_open
        });
        for (by, replies) in answered {
            if let Some((client, attempt)) = by {
                self.on_replies(client, attempt, &replies);
            }
        }
        for (client, attempt) in lost {
            self.give_up(client, attempt);
        }
    }
}
