//! Adapts the crate `raft` to the checker. The library's node ids count from 1, and the checker's
//! from 0.

use quorate_hosting::log::{Call, Entry, View};
use quorate_hosting::prelude::*;
use raft::StateRole::{Candidate, Leader};
use raft::prelude::ConfChangeType::{AddNode, RemoveNode};
use raft::prelude::{ConfChangeTransition::Auto, Config, EntryType, Message};

use super::application::{Durable, Host, number};
use crate::common::{Timer, set_timer_of_role};

pub(crate) struct Raft {
    /// The number of nodes that are voters from the start.
    pub voters: u64,
}

impl Library for Raft {
    type Instance = Host;
    type Call = Call;
    type Message = Message;
    type Timer = Timer;
    type Durable = Durable;
    type View = View;

    fn start(&self, durable: Option<Durable>, io: &mut Io<Self>) -> Fallible<Host> {
        set_timer_of_role(false, io);
        let durable = durable.unwrap_or_else(|| Durable::new(1..=self.voters));
        Ok(Host::start(Config::new(io.id().0 + 1), durable)?)
    }

    fn step(&self, host: &mut Host, input: Input<Self>, io: &mut Io<Self>) -> Fallible {
        let node = &mut host.node;
        // Nothing ticks here. The timer restarts if it has fired, or if the library zeroes this.
        node.raft.election_elapsed = usize::from(!matches!(input, Input::Timer(_)));
        let bytes = |number: u8| u64::from(number).to_le_bytes().to_vec();
        match input {
            Input::Message(_, message) => match node.step(message) {
                Err(raft::Error::StepPeerNotFound) => {} // The sender has been removed.
                result => result?,
            },
            Input::Timer(Timer::Election) if node.raft.promotable() => node.campaign()?,
            Input::Timer(_) => node.ping(),
            Input::Call(Call::Read(id)) => node.read_index(bytes(id)),
            Input::Call(Call::Compact) => host.compact()?,
            Input::Call(_) if node.raft.state != Leader => {}
            Input::Call(Call::Write(value)) => node.propose(Vec::new(), bytes(value))?,
            Input::Call(Call::Add(id)) => host.change(AddNode, [id.0 + 1], Auto)?,
            Input::Call(Call::Remove(id)) => host.change(RemoveNode, [id.0 + 1], Auto)?,
        }
        for message in host.finish_step()? {
            io.send(NodeId(message.to - 1), message);
        }
        let raft = &host.node.raft;
        if raft.election_elapsed == 0 {
            set_timer_of_role(raft.state == Leader, io);
        }
        Ok(())
    }

    fn durable(&self, host: &Host) -> Option<Durable> {
        Some(host.durable())
    }

    fn view(&self, host: &Host) -> View {
        let committed = host.applied.iter().map(|entry| match entry.entry_type {
            EntryType::EntryNormal if entry.data.is_empty() => Entry::Internal(entry.term),
            EntryType::EntryNormal => Entry::Write(number(&entry.data) as u8),
            _ => Entry::Membership,
        });
        View {
            leads: (host.node.raft.state == Leader).then_some(host.node.raft.term),
            committed: committed.collect(),
            reads: host.reads.iter().map(|(id, at)| (*id as u8, *at)).collect(),
        }
    }

    fn digest(&self, host: &Host) -> Option<String> {
        let raft = &host.node.raft;
        let votes = (raft.state == Candidate).then(|| raft.prs().votes());
        let mut digest = format!("{} {votes:?} {:?}", raft.leader_id, raft.read_only);
        if raft.state == Leader {
            digest += &raft.pending_conf_index.to_string();
            // The window of messages in flight is left out, since small worlds never fill it.
            for (id, peer) in raft.prs().iter() {
                let flow = (peer.state, peer.paused, peer.recent_active);
                digest += &format!("{:?}", (id, peer.matched, peer.next_idx, flow));
            }
        }
        Some(digest)
    }

    fn describe(&self, message: &Message) -> String {
        format!("{message:?}").replace("msg_type: Msg", "")
    }
}
