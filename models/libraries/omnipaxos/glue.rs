//! Adapts `omnipaxos` to the checker. The library's node ids count from 1, and the checker's from
//! 0.
//!
//! The library's state is private, so `digest` is not implemented, and the checker treats each
//! sequence of inputs to a node as a different state.

use std::rc::Rc;

use omnipaxos::messages::Message;
use omnipaxos::util::LogEntry;
use omnipaxos::{ClusterConfig, OmniPaxos, ServerConfig};
use quorate_hosting::log::{Call, Entry, View};
use quorate_hosting::prelude::*;

use super::storage::{Durable, Shared, Value};
use crate::common::TIMEOUT;

/// The delay of [`Timer::Takeover`]. The exhaustive search ignores delays, so it fires this timer
/// anyway. The check of progress respects them and never waits this long, so progress must come
/// from the library's own election.
const TAKEOVER_DELAY: Duration = Duration::from_secs(3600);
const TICK: Duration = TIMEOUT.checked_div(2).unwrap();

#[derive(Clone, Debug, PartialEq)]
pub enum Timer {
    /// Ends a round of the leader election, and resends messages.
    Tick,
    /// Calls `try_become_leader`, which starts a ballot without rounds of heartbeats.
    Takeover,
}

pub struct Glue;

pub struct Server {
    pub node: OmniPaxos<Value, Shared>,
    durable: Shared,
}

fn configuration(configuration_id: u32, members: NodeSet) -> ClusterConfig {
    let nodes = members.iter().map(|id| id.0 + 1).collect();
    ClusterConfig {
        configuration_id,
        nodes,
        flexible_quorum: None,
    }
}

impl Server {
    fn send(&mut self, io: &mut Io<Glue>, is_wanted: fn(&Message<Value>) -> bool) {
        let mut messages = Vec::new();
        self.node.take_outgoing_messages(&mut messages);
        for message in messages.into_iter().filter(is_wanted) {
            io.send(NodeId(message.get_receiver() - 1), ByDebug(message));
        }
    }
}

impl Library for Glue {
    type Instance = Server;
    type Call = Call;
    type Message = ByDebug<Message<Value>>;
    type Timer = Timer;
    type Durable = ByDebug<Durable>;
    type View = View;

    fn start(&self, durable: Option<Self::Durable>, io: &mut Io<Self>) -> Fallible<Server> {
        let settings = ServerConfig {
            pid: io.id().0 + 1,
            election_tick_timeout: 1,
            resend_message_tick_timeout: 1,
            // The default reserves megabytes, which every replay would pay for.
            buffer_size: 4,
            ..ServerConfig::default()
        };
        let durable = Shared(Rc::new(durable.map(|it| it.0).unwrap_or_default().into()));
        let node = configuration(1, io.nodes()).build_for_server(settings, durable.clone())?;
        let mut server = Server { node, durable };
        // The first round of heartbeats is lost, as if the links were not up yet. Without a digest,
        // every order of its twelve messages would be a state of its own.
        server.send(io, |message| !matches!(message, Message::BLE(_)));
        io.set_timer(Timer::Tick, TICK);
        io.set_timer(Timer::Takeover, TAKEOVER_DELAY);
        Ok(server)
    }

    fn step(&self, server: &mut Server, input: Input<Self>, io: &mut Io<Self>) -> Fallible {
        let node = &mut server.node;
        match input {
            Input::Message(_, message) => node.handle_incoming(message.0),
            Input::Timer(Timer::Tick) => {
                node.tick();
                io.set_timer(Timer::Tick, TICK);
            }
            Input::Timer(Timer::Takeover) => {
                node.try_become_leader();
                io.set_timer(Timer::Takeover, TAKEOVER_DELAY);
            }
            // A proposal is refused once the configuration has a stop sign.
            Input::Call(Call::Write(value)) => _ = node.append(Value(value)),
            Input::Call(Call::Remove(id)) => {
                let next = configuration(2, io.nodes().difference(id.into()));
                _ = node.reconfigure(next, None);
            }
            Input::Call(Call::Compact) => node.snapshot(None, true)?,
            Input::Call(Call::Add(_) | Call::Read(_)) => {}
        }
        server.send(io, |_| true);
        Ok(())
    }

    fn durable(&self, server: &Server) -> Option<Self::Durable> {
        Some(ByDebug(server.durable.0.borrow().clone()))
    }

    fn view(&self, Server { node, .. }: &Server) -> View {
        let mut view = View::default();
        if node.get_current_leader() == Some((node.get_pid(), true)) {
            // A ballot is a round and its owner.
            view.leads = Some(u64::from(node.get_promise().n) * 10 + node.get_pid());
        }
        for entry in node.read_decided_suffix(0).unwrap_or_default() {
            match entry {
                LogEntry::Decided(Value(value)) => view.committed.push(Entry::Write(value)),
                LogEntry::Snapshotted(entry) => {
                    let values = entry.snapshot.0.iter();
                    view.committed.extend(values.map(|it| Entry::Write(it.0)));
                }
                LogEntry::StopSign(..) => view.committed.push(Entry::Membership),
                other => unreachable!("{other:?} is among the decided entries"),
            }
        }
        view
    }

    fn describe(&self, message: &Self::Message) -> String {
        match &message.0 {
            Message::SequencePaxos(message) => format!("{:?}", message.msg),
            Message::BLE(message) => format!("{:?}", message.msg),
        }
    }
}
