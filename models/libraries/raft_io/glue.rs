//! Adapts `raft-io` to the checker. The glue has no digest and no snapshots.

use std::collections::BTreeMap;
use std::mem::replace;

use quorate_hosting::log::{Call, Entry, View};
use quorate_hosting::prelude::*;
use raft_io::{
    Action, Event, LogEntry, MemoryLog, Message, RaftConfig, RaftLog, RaftNode, TimeoutNow,
};

use crate::common::{Timer, set_timer_of_role};

pub(crate) struct Glue;

/// A node, and what its application keeps beside it.
pub(crate) struct Host {
    node: RaftNode,
    /// The read index of each read that the node has granted, by the read's id.
    reads: BTreeMap<u8, u64>,
    /// The members before the first change.
    founders: NodeSet,
}

impl Library for Glue {
    type Instance = Host;
    type Call = Call;
    type Message = Message;
    type Timer = Timer;
    type Durable = ByDebug<MemoryLog>;
    type View = View;

    fn start(&self, disk: Option<Self::Durable>, io: &mut Io<Self>) -> Fallible<Host> {
        let me = io.id().0;
        let peers = io.nodes().iter().map(|it| it.0).filter(|it| *it != me);
        // Each tick of a leader is a heartbeat. No other node gets ticks.
        let config = RaftConfig::new(me, peers)
            .with_heartbeat_interval(1)
            .with_election_timeout(10, 10);
        set_timer_of_role(false, io);
        Ok(Host {
            node: RaftNode::with_log(config, disk.map(|it| it.0).unwrap_or_default()),
            reads: BTreeMap::new(),
            founders: io.nodes(),
        })
    }

    fn step(&self, host: &mut Host, input: Input<Self>, io: &mut Io<Self>) -> Fallible {
        let Host { node, reads, .. } = host;
        let led = node.is_leader();
        let is_call = matches!(input, Input::Call(_));
        let event = match input {
            // The node is told to campaign, which skips its pre-vote.
            Input::Timer(Timer::Election) => Event::Message(Message::TimeoutNow(TimeoutNow {
                term: node.term(),
                leader: node.id(),
            })),
            Input::Timer(Timer::Heartbeat) => Event::Tick,
            Input::Message(_, message) => Event::Message(message),
            Input::Call(Call::Write(value)) => Event::Propose(vec![value]),
            Input::Call(Call::Read(id)) => Event::Read { id: id.into() },
            Input::Call(Call::Add(id)) => Event::AddServer(id.0),
            Input::Call(Call::Remove(id)) => Event::RemoveServer(id.0),
            Input::Call(Call::Compact) => return Ok(()),
        };
        // An error is a refusal, such as that of a node that does not lead.
        for action in node.step(event).unwrap_or_default() {
            match action {
                Action::Send { to, message } => io.send(NodeId(to), message),
                Action::ReadReady { id, index } => _ = reads.insert(id.try_into()?, index),
                _ => {}
            }
        }
        // A call is no sign of a leader, and must not put an election off.
        if !is_call || led != node.is_leader() {
            set_timer_of_role(node.is_leader(), io);
        }
        Ok(())
    }

    fn durable(&self, host: &Host) -> Option<Self::Durable> {
        Some(ByDebug(host.node.log().clone()))
    }

    fn view(&self, host: &Host) -> View {
        let Host { node, reads, .. } = host;
        let mut members = host.founders;
        let entry = |entry: LogEntry| {
            let Some(listed) = entry.members() else {
                return Entry::Write(entry.command[0]);
            };
            // A new leader's no-op repeats the membership, and must not pass for a change of it.
            let before = replace(&mut members, listed.into_iter().map(NodeId).collect());
            if before == members {
                Entry::Internal(entry.term)
            } else {
                Entry::Membership
            }
        };
        let committed = (1..=node.commit_index()).filter_map(|index| node.log().entry(index));
        View {
            leads: node.is_leader().then_some(node.term()),
            committed: committed.map(entry).collect(),
            reads: reads.clone(),
        }
    }
}
