//! The crate `noraft` behind the interface of the kit.

#[path = "../../../models/libraries/noraft/application.rs"]
mod application;

use std::collections::BTreeSet;
use std::error::Error;

use noraft::{self as library, LogPosition, Message, Node, NodeId};
use quorate_raft_kit::{
    self as kit, Config, Driver, Entry, Feature, Id, Input, Kind, Output, State,
};

use application::{Body, Durable, Host};

pub(crate) struct Noraft;

fn receive(node: &mut Node, message: Message) -> Result<(), noraft::Error> {
    node.handle_message(&message)
}

fn node_id(id: Id) -> NodeId {
    NodeId::new(id as u64)
}

fn index(position: LogPosition) -> usize {
    position.index.get() as usize
}

fn outgoing((to, mut body): (NodeId, Body)) -> kit::Message<Body> {
    let (term, (kind, span)) = match &mut body {
        Body::Raft(message, _) => {
            if let Message::AppendEntriesCall { entries, .. } = message {
                // The bug of Figure 8 does not show if a message carries several entries.
                entries.truncate(1);
            }
            (message.term(), kind_and_span(message))
        }
        Body::Snapshot { term, last, .. } => (*term, (Kind::Snapshot, Some((0, index(*last))))),
    };
    kit::Message {
        to: to.get() as Id,
        kind,
        span,
        term: term.get(),
        body,
    }
}

fn kind_and_span(message: &Message) -> (Kind, Option<(usize, usize)>) {
    match message {
        Message::RequestVoteCall { .. } => (Kind::VoteRequest, None),
        Message::RequestVoteReply { vote_granted, .. } if *vote_granted => (Kind::Vote, None),
        Message::RequestVoteReply { .. } => (Kind::Other, None),
        Message::AppendEntriesReply { .. } => (Kind::Reply, None),
        Message::AppendEntriesCall { entries, .. } => {
            let span = (
                index(entries.prev_position()),
                index(entries.last_position()),
            );
            (Kind::Append, Some(span))
        }
    }
}

impl Host {
    fn handle(&mut self, input: Input<Body>) -> Result<(), Box<dyn Error>> {
        let node = &mut self.node;
        let mut members = node.config().clone();
        match input {
            Input::Boot => *self = Self::start(node.id().get(), self.durable.clone()),
            Input::Message { body, .. } => self.receive(body)?,
            Input::Timeout { .. } => node.handle_election_timeout(),
            Input::Write { add, .. } => self.write(add),
            Input::Remove { member } => self.change_voters(&[], &[node_id(member)]),
            Input::AddLearner { member } => {
                members.non_voters.insert(node_id(member));
                node.propose_config(members);
            }
            Input::Replace { voters } => {
                members.new_voters = voters.into_iter().map(node_id).collect();
                node.propose_config(members);
            }
            Input::Tick | Input::Read { .. } | Input::Transfer { .. } => {
                unreachable!("no such feature")
            }
        }
        Ok(())
    }

    fn state(&self, config: &Config) -> State {
        let node = &self.node;
        let base = self.durable.log.snapshot_position();
        let log = self.log().map(|record| Entry {
            term: record.term,
            add: record.value.unwrap_or(0),
            change: record.changes_members,
        });
        let ids = |ids: &BTreeSet<NodeId>| ids.iter().map(|id| id.get() as Id).collect();
        let mut voters = ids(&node.config().voters);
        let mut outgoing = ids(&node.config().new_voters);
        if node.config().is_joint_consensus() {
            // The kit calls the new voters `voters`, and the old ones `outgoing`.
            std::mem::swap(&mut voters, &mut outgoing);
        }
        let matched = (0..config.nodes).map(|id| node.follower_match_index(node_id(id)));
        State {
            term: node.current_term().get(),
            leads: node.role().is_leader(),
            compacted: (index(base), base.term.get()),
            sum: self.committed().iter().filter_map(|it| it.value).sum(),
            matched: matched
                .map(|it| it.map_or(0, |it| it.get() as usize))
                .collect(),
            learners: ids(&node.config().non_voters),
            log: log.collect(),
            commit: node.commit_index().get() as usize,
            voters,
            outgoing,
        }
    }
}

impl Driver for Noraft {
    type Instance = (Host, Config);
    type Body = Body;
    type Error = Box<dyn Error + Send + Sync>;

    fn features(&self) -> Vec<Feature> {
        use Feature::{JointConsensus, Learners, Membership, Snapshots};
        vec![Snapshots, Membership, Learners, JointConsensus]
    }

    fn create(&self, id: Id, config: &Config) -> Self::Instance {
        let durable = Durable::new(config.voters.iter().map(|id| *id as u64));
        (Host::start(id as u64, durable), config.clone())
    }

    fn step(
        &self,
        (host, config): &mut Self::Instance,
        input: Input<Body>,
    ) -> Result<Output<Body>, Self::Error> {
        host.handle(input).map_err(|error| error.to_string())?;
        let sent = host.finish_step().into_iter().map(outgoing).collect();
        // The library drops conflicting entries from its memory first, and votes by what is left.
        // The kit knows only one log for each node, so the disk drops them too.
        if host.node.log().entries().len() < host.durable.log.entries().len() {
            host.durable.log = host.node.log().clone();
        }
        assert_eq!(host.durable.log, *host.node.log(), "the log is on disk");
        if config.has(Feature::Snapshots) {
            host.compact();
        }
        Ok(Output {
            state: host.state(config),
            sent,
            answers: Vec::new(),
        })
    }
}
