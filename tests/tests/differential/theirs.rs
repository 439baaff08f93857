//! A member that runs the crate `raft`.

use quorate_machine::{NodeId, NodeSet};
use quorate_protocols::consensus::raft::{Command, Flow, Term};
use raft::eraftpb;
use raft::storage::MemStorage;
use raft::{Config, RawNode, StateRole};

use crate::application::{Durable, Host};
use crate::member::{Effects, Kind, Member, MemberState, Settings};
use crate::translation::{
    AnyMessage, add_commit_term, encoded, node, our_entry, their_entry, their_id,
};

pub(crate) struct Theirs {
    me: NodeId,
    settings: Settings,
    host: Host,
}

fn boot(me: NodeId, settings: Settings, durable: Durable) -> Host {
    let inflight = match settings.flow {
        Flow::StopAndWait => 1,
        Flow::Pipelined { messages_max } => messages_max as usize,
    };
    let config = Config {
        id: their_id(me),
        // Nothing ticks here: the schedule says who campaigns, and when.
        election_tick: 10,
        heartbeat_tick: 1,
        // The library always sends at least one entry, and an entry has about twenty bytes.
        max_size_per_msg: u64::from(settings.batch - 1) * 25,
        max_inflight_msgs: inflight,
        ..Config::default()
    };
    Host::start(config, durable).expect("the configuration is sound")
}

impl Member for Theirs {
    fn kind(&self) -> Kind {
        Kind::Theirs
    }

    fn receive(&mut self, from: NodeId, message: AnyMessage) -> Effects {
        let message = message.into_theirs(from, self.me);
        self.act(|node| node.step(message).expect("it knows who sent it"))
    }

    fn campaign(&mut self) -> Effects {
        self.act(|node| {
            if node.raft.state != StateRole::Leader {
                node.campaign().expect("a member may campaign");
            }
        })
    }

    fn heartbeat(&mut self) -> Effects {
        self.act(RawNode::ping)
    }

    /// Proposes at a leader only: a follower would forward the command, and ours have no message
    /// for that.
    fn propose(&mut self, command: &Command) -> Effects {
        self.act(|node| {
            if node.raft.state == StateRole::Leader {
                let proposed = node.propose(Vec::new(), encoded(command));
                proposed.expect("a leader takes what it is asked");
            }
        })
    }

    fn restart(&mut self) -> Effects {
        self.host = boot(self.me, self.settings, self.host.durable());
        self.act(|_| {})
    }

    fn seen(&self) -> MemberState {
        let raft = &self.host.node.raft;
        MemberState {
            term: Term(raft.term),
            vote: node(raft.vote),
            log: raft.raft_log.all_entries().iter().map(our_entry).collect(),
            commit: raft.raft_log.committed,
            leads: raft.state == StateRole::Leader,
        }
    }
}

impl Theirs {
    pub(crate) fn at(me: NodeId, settings: Settings, seen: &MemberState) -> Self {
        let ids = NodeSet::first(settings.members).iter().map(their_id);
        let mut durable = Durable::new(ids);
        let entries = (1..)
            .zip(&seen.log)
            .map(|(index, entry)| their_entry(index, entry));
        durable.log = entries.collect();
        durable.state.set_term(seen.term.0);
        durable.state.set_vote(seen.vote.map_or(0, their_id));
        durable.state.set_commit(seen.commit);
        let host = boot(me, settings, durable);
        let mut theirs = Self { me, settings, host };
        theirs.act(|_| {});
        theirs
    }

    /// Takes a step, persists its changes, and then releases its messages.
    fn act(&mut self, act: impl FnOnce(&mut RawNode<MemStorage>)) -> Effects {
        let led = self.led();
        act(&mut self.host.node);
        let applied_before = self.host.applied.len();
        let sent = self.host.finish_step().expect("the disk is written");
        let committed = &self.host.applied[applied_before..];
        let numbered = |entry: &eraftpb::Entry| (entry.get_index(), our_entry(entry));
        Effects {
            sent: sent
                .into_iter()
                .map(|message| self.outgoing(message))
                .collect(),
            committed: committed.iter().map(numbered).collect(),
            elected: self.led().filter(|term| led != Some(*term)),
        }
    }

    fn outgoing(&self, mut message: eraftpb::Message) -> (NodeId, AnyMessage) {
        let log = &self.host.node.raft.raft_log;
        add_commit_term(&mut message, |index| {
            log.term(index).expect("nothing is compacted")
        });
        let to = node(message.get_to()).expect("it is for somebody");
        (to, AnyMessage::Theirs(Box::new(message)))
    }

    fn led(&self) -> Option<Term> {
        let leads = self.host.node.raft.state == StateRole::Leader;
        leads.then(|| Term(self.host.node.raft.term))
    }
}
