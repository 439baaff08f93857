//! The crate `raft` of `TiKV` behind the interface of the kit.

use quorate_raft_kit::{
    self as kit, Driver, ELECTION_TICKS, Feature, Id, Input, Kind, Output, State, Timer,
};
use raft::eraftpb::{ConfChangeTransition, ConfChangeType, Entry, EntryType, Message, MessageType};
use raft::{Config, ReadOnlyOption, StateRole};

use crate::application::{Durable, Host, number};

/// An election timeout that ticks never reach: the schedule says who campaigns, and when.
const NEVER: usize = 1000;

/// The library's ids count from 1.
fn their_id(id: Id) -> u64 {
    id as u64 + 1
}

fn settings(id: u64, config: &kit::Config) -> Config {
    let mut own = Config {
        election_tick: ELECTION_TICKS,
        min_election_tick: NEVER,
        max_election_tick: NEVER + 1,
        // One entry in each message.
        max_size_per_msg: 0,
        pre_vote: config.has(Feature::PreVote),
        // Only with `check_quorum` does a follower refuse candidates while it has a leader.
        check_quorum: config.has(Feature::CheckQuorum) || config.has(Feature::PreVote),
        ..Config::new(id)
    };
    if config.has(Feature::Leases) {
        own.read_only_option = ReadOnlyOption::LeaseBased;
    }
    own
}

impl Host {
    fn handle(&mut self, input: Input<Message>, config: &kit::Config) -> raft::Result<()> {
        use ConfChangeTransition::{Auto, Implicit};
        use ConfChangeType::{AddLearnerNode, RemoveNode};
        let node = &mut self.node;
        match input {
            Input::Boot => *self = Self::start(settings(node.raft.id, config), self.durable())?,
            Input::Message { body, .. } => node.step(body)?,
            Input::Timeout {
                timer: Timer::Heartbeat,
            } => node.ping(),
            // With leases the clock ticks, and the ticks have already fired a leader's timers.
            Input::Timeout { timer } if timer != Timer::Election && config.has(Feature::Leases) => {
            }
            Input::Timeout { .. } => {
                node.raft.election_elapsed = NEVER;
                node.tick();
            }
            Input::Tick => _ = node.tick(),
            Input::Write { add, .. } => node.propose(Vec::new(), add.to_le_bytes().into())?,
            Input::Read { id } => node.read_index(id.to_le_bytes().into()),
            Input::Transfer { to } => node.transfer_leader(their_id(to)),
            Input::AddLearner { member } => {
                self.change(AddLearnerNode, [their_id(member)], Auto)?;
            }
            Input::Remove { member } => self.change(RemoveNode, [their_id(member)], Auto)?,
            Input::Replace { voters } => {
                let mut leaving = self.state(config).voters;
                leaving.retain(|id| !voters.contains(id));
                self.change(RemoveNode, leaving.into_iter().map(their_id), Implicit)?;
            }
        }
        Ok(())
    }

    fn state(&self, config: &kit::Config) -> State {
        let raft = &self.node.raft;
        let Durable {
            compacted: (base, base_term),
            log,
            ..
        } = self.durable();
        let members = raft.prs().conf().to_conf_state();
        let ids = |ids: &[u64]| ids.iter().map(|id| *id as Id - 1).collect();
        let matched = |id| raft.prs().get(id).map_or(0, |it| it.matched as usize);
        State {
            term: raft.term,
            leads: raft.state == StateRole::Leader,
            compacted: (base as usize, base_term),
            log: log.iter().map(described).collect(),
            commit: raft.raft_log.committed as usize,
            sum: self.applied.iter().map(|entry| described(entry).add).sum(),
            matched: (1..=config.nodes as u64).map(matched).collect(),
            voters: ids(&members.voters),
            outgoing: ids(&members.voters_outgoing),
            learners: ids(&members.learners),
        }
    }
}

fn outgoing(body: Message) -> kit::Message<Message> {
    let mut span = (
        body.index as usize,
        body.index as usize + body.entries.len(),
    );
    let kind = match (body.msg_type, body.reject) {
        (MessageType::MsgRequestPreVote, _) => Kind::PreVoteRequest,
        (MessageType::MsgRequestPreVoteResponse, false) => Kind::PreVote,
        (MessageType::MsgRequestVote, _) => Kind::VoteRequest,
        (MessageType::MsgRequestVoteResponse, false) => Kind::Vote,
        (MessageType::MsgAppend | MessageType::MsgHeartbeat, _) => Kind::Append,
        (MessageType::MsgAppendResponse | MessageType::MsgHeartbeatResponse, _) => Kind::Reply,
        (MessageType::MsgTimeoutNow, _) => Kind::TimeoutNow,
        (MessageType::MsgSnapshot, _) => {
            span = (0, body.get_snapshot().get_metadata().index as usize);
            Kind::Snapshot
        }
        _ => Kind::Other,
    };
    kit::Message {
        to: body.to as Id - 1,
        kind,
        term: body.term,
        span: Some(span),
        body,
    }
}

fn described(entry: &Entry) -> kit::Entry {
    let term = entry.term;
    let change = entry.entry_type != EntryType::EntryNormal;
    let add = if change { 0 } else { number(&entry.data) };
    kit::Entry { term, add, change }
}

pub struct Tikv;

impl Driver for Tikv {
    type Instance = (Host, kit::Config);
    type Body = Message;
    type Error = raft::Error;

    fn features(&self) -> Vec<Feature> {
        use Feature as F;
        vec![
            F::PreVote,
            F::CheckQuorum,
            F::Reads,
            F::Leases,
            F::Snapshots,
            F::Membership,
            F::Learners,
            F::JointConsensus,
            F::Transfer,
        ]
    }

    fn create(&self, id: Id, config: &kit::Config) -> Self::Instance {
        let durable = Durable::new(config.voters.iter().copied().map(their_id));
        let host = Host::start(settings(their_id(id), config), durable);
        (host.expect("the configuration is sound"), config.clone())
    }

    fn step(
        &self,
        (host, config): &mut Self::Instance,
        input: Input<Message>,
    ) -> raft::Result<Output<Message>> {
        match host.handle(input, config) {
            Ok(()) | Err(raft::Error::ProposalDropped | raft::Error::StepPeerNotFound) => {}
            Err(error) => return Err(error),
        }
        let sent = host.finish_step()?;
        if config.has(Feature::Snapshots) {
            host.compact()?;
        }
        let state = host.state(config);
        let applied = host.applied.len() as u64;
        let ready = host.reads.iter().filter(|(_, index)| **index <= applied);
        let answers = ready.map(|(id, _)| (*id, state.sum)).collect();
        host.reads.retain(|_, index| applied < *index);
        Ok(Output {
            state,
            sent: sent.into_iter().map(outgoing).collect(),
            answers,
        })
    }
}
