//! Adapts `noraft` to the checker. The library has no linearizable reads.

use noraft::Message;
use quorate_hosting::log::{Call, Entry, View};
use quorate_hosting::prelude::*;

use super::application::{Body, Durable, Host};
use crate::common::{Timer, set_timer_of_role};

pub(crate) struct Glue {
    /// The number of nodes that are voters from the start.
    pub voters: u64,
}

impl Library for Glue {
    type Instance = Host;
    type Call = Call;
    type Message = Body;
    type Timer = Timer;
    type Durable = Durable;
    type View = View;

    fn start(&self, durable: Option<Durable>, io: &mut Io<Self>) -> Fallible<Host> {
        let mut host = Host::start(
            io.id().0,
            durable.unwrap_or_else(|| Durable::new(0..self.voters)),
        );
        finish_step(&mut host, io);
        Ok(host)
    }

    fn step(&self, host: &mut Host, input: Input<Self>, io: &mut Io<Self>) -> Fallible {
        match input {
            Input::Message(_, body) if is_from_removed_candidate(host, &body) => {}
            Input::Message(_, body) => host.receive(body)?,
            Input::Timer(_) => host.node.handle_election_timeout(),
            Input::Call(Call::Write(value)) => host.write(value.into()),
            Input::Call(Call::Add(id)) => host.change_voters(&[id.0.into()], &[]),
            Input::Call(Call::Remove(id)) => host.change_voters(&[], &[id.0.into()]),
            Input::Call(Call::Compact) => host.compact(),
            Input::Call(Call::Read(_)) => {}
        }
        finish_step(host, io);
        Ok(())
    }

    fn durable(&self, host: &Host) -> Option<Durable> {
        Some(host.durable.clone())
    }

    fn view(&self, host: &Host) -> View {
        let node = &host.node;
        let committed = host
            .committed()
            .into_iter()
            .map(|record| match record.value {
                Some(value) => Entry::Write(value as u8),
                None if record.changes_members => Entry::Membership,
                None => Entry::Internal(record.term),
            });
        View {
            leads: node.role().is_leader().then_some(node.current_term().get()),
            committed: committed.collect(),
            ..View::default()
        }
    }

    fn digest(&self, host: &Host) -> Option<String> {
        // `Debug` is derived. The last field of `noraft` has counters that decide nothing.
        let node = format!("{:?}", host.node);
        node.split("metrics").next().map(str::to_owned)
    }
}

/// True for a vote request from a node that is outside the configuration and whose log is behind.
/// Such a request cannot win this node's vote, and would only raise its term. A removed node sends
/// these requests forever (Raft thesis §4.2.3), and `noraft` leaves it to the application to ignore
/// them.
fn is_from_removed_candidate(host: &Host, body: &Body) -> bool {
    let Body::Raft(request @ Message::RequestVoteCall { last_position, .. }, _) = body else {
        return false;
    };
    !host.node.config().contains(request.from()) && *last_position < host.node.log().last_position()
}

fn finish_step(host: &mut Host, io: &mut Io<Glue>) {
    if host.node.actions().set_election_timeout {
        set_timer_of_role(host.node.role().is_leader(), io);
    }
    for (to, body) in host.finish_step() {
        io.send(NodeId(to.get()), body);
    }
}
