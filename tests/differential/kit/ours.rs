//! Our Raft and its seeded bugs behind the interface of the kit.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use quorate_checker::variant::Variant;
use quorate_machine::{self as machine, Machine as _, NodeId, NodeSet, Outbox};
use quorate_protocols::consensus::raft::{
    Call, Command, Durable, ELECTION_MIN_MS, Entry, Event, MemberChange, Message, Operation, Raft,
    Reply, RequestId, Role, Timer,
};
use quorate_raft_kit::{
    self as kit, Config, Driver, ELECTION_TICKS, Feature, Id, Input, Kind, Output, State,
};

pub(crate) struct Ours {
    /// The settings and the bug of every node.
    pub member: Variant<Raft>,
    pub features: Vec<Feature>,
    /// The messages that the last node sends without writing its disk: a bug of the host, not of
    /// the machine.
    pub unflushed: Option<Kind>,
}

pub(crate) struct Host {
    member: Variant<Raft>,
    state: machine::State<Variant<Raft>>,
    durable: Durable,
    nodes: u64,
    /// The time that is left of each timer.
    timers: BTreeMap<Timer, Duration>,
}

pub(crate) fn ids(nodes: NodeSet) -> Vec<Id> {
    nodes.iter().map(|id| id.0 as Id).collect()
}

pub(crate) fn described(to: NodeId, body: Message) -> kit::Message<Message> {
    let mut span = None;
    let (kind, term) = match &body {
        Message::RequestPreVote { term, .. } => (Kind::PreVoteRequest, term),
        Message::PreVote { term } => (Kind::PreVote, term),
        Message::RequestVote { term, .. } | Message::RequestVoteAsTransferee { term, .. } => {
            (Kind::VoteRequest, term)
        }
        Message::Vote { term } => (Kind::Vote, term),
        Message::Stale { term } => (Kind::Other, term),
        Message::Forward { .. } | Message::Answer { .. } => unreachable!("no trace forwards"),
        Message::TimeoutNow { term } => (Kind::TimeoutNow, term),
        Message::Appended { term, .. }
        | Message::Conflict { term, .. }
        | Message::Received { term, .. } => (Kind::Reply, term),
        Message::AppendEntries {
            term,
            previous,
            entries,
            ..
        } => {
            let previous = previous.index.0 as usize;
            span = Some((previous, previous + entries.len()));
            (Kind::Append, term)
        }
        Message::InstallSnapshot { term, chunk } => {
            span = Some((0, chunk.position.index.0 as usize));
            (Kind::Snapshot, term)
        }
    };
    kit::Message {
        to: to.0 as Id,
        kind,
        term: term.0,
        span,
        body,
    }
}

fn sum(value: Option<&String>) -> u64 {
    value.map_or(0, |it| it.parse().expect("a number"))
}

fn entry(Entry { term, command }: &Entry) -> kit::Entry {
    let mut add = 0;
    if let Command::Apply { operation, .. } = command
        && let Operation::Increment { by, .. } = operation
    {
        add = by.cast_unsigned();
    }
    let term = term.0;
    let change = matches!(command, Command::Members(_));
    kit::Entry { term, add, change }
}

impl Host {
    fn fire(&mut self, timer: Timer, out: &mut Outbox<Variant<Raft>>) {
        if self.timers.remove(&timer).is_some() {
            self.member.on_timer(&mut self.state, timer, out);
        }
    }

    fn handle(&mut self, input: Input<Message>, out: &mut Outbox<Variant<Raft>>) {
        let node = |id| NodeId(id as u64);
        let key = "x".to_owned();
        let members = |change| Call::Members { call_id: 0, change };
        let call = match input {
            Input::Boot => {
                self.timers.clear();
                self.state.durable = self.durable.clone();
                self.state.volatile = self.member.boot(&mut self.state.durable, out);
                return;
            }
            Input::Message { from, body } => {
                return self
                    .member
                    .on_message(&mut self.state, node(from), body, out);
            }
            Input::Timeout { timer } => {
                let timer = match timer {
                    kit::Timer::Election => Timer::Election,
                    kit::Timer::Heartbeat => Timer::Heartbeat,
                    kit::Timer::Quorum => Timer::Quorum,
                    kit::Timer::Transfer => Timer::Transfer,
                };
                return self.fire(timer, out);
            }
            Input::Tick => {
                let tick = Duration::from_millis(ELECTION_MIN_MS.into()) / ELECTION_TICKS as u32;
                for (timer, left) in self.timers.clone() {
                    self.timers.insert(timer, left.saturating_sub(tick));
                    if left <= tick && matches!(timer, Timer::Lease(_)) {
                        self.fire(timer, out);
                    }
                }
                return;
            }
            Input::Write { add, request } => {
                let index = self.state.durable.log.last().index.0 + 1;
                let (client, serial) = request.unwrap_or((0, index));
                let by = add.cast_signed();
                Call::Command {
                    // A retry is another call.
                    call_id: index << 32 | add,
                    request_id: RequestId::new(client, serial),
                    operation: Operation::Increment { key, by },
                }
            }
            Input::Read { id } => Call::Read { call_id: id, key },
            Input::Transfer { to } => Call::Transfer {
                call_id: 0,
                to: node(to),
            },
            Input::AddLearner { member } => members(MemberChange::AddLearner(node(member))),
            Input::Remove { member } => members(MemberChange::Remove(node(member))),
            Input::Replace { voters } => members(MemberChange::Replace(
                voters.into_iter().map(node).collect(),
            )),
        };
        self.member.on_call(&mut self.state, call, out);
    }

    fn state(&self) -> State {
        let memory = &self.state.volatile;
        let log = &self.durable.log;
        let members = memory.members.membership;
        let mut matched = vec![0; self.nodes as usize];
        if let Role::Leader(leader) = &memory.role {
            leader
                .progress
                .iter()
                .for_each(|(id, it)| matched[id.0 as Id] = it.matching.0 as usize);
        }
        State {
            term: self.state.durable.term.0,
            leads: matches!(memory.role, Role::Leader(_)),
            compacted: (log.base().index.0 as usize, log.base().term.0),
            log: log.entries().map(entry).collect(),
            commit: memory.commit.0 as usize,
            sum: sum(memory.store.values.values().next()),
            matched,
            voters: ids(members.voters),
            outgoing: ids(members.outgoing),
            learners: ids(members.learners),
        }
    }
}

impl Driver for Ours {
    type Instance = Host;
    type Body = Message;
    type Error = Infallible;

    fn features(&self) -> Vec<Feature> {
        self.features.clone()
    }

    fn create(&self, id: Id, config: &Config) -> Host {
        let mut raft = self.member.machine().clone();
        raft.me = NodeId(id as u64);
        raft.members = NodeSet::first(config.voters.len());
        let member = self.member.seeded_in(raft);
        Host {
            state: machine::boot(&member, Durable::default()).state,
            member,
            durable: Durable::default(),
            nodes: config.nodes as u64,
            timers: BTreeMap::new(),
        }
    }

    fn step(&self, host: &mut Host, input: Input<Message>) -> Result<Output<Message>, Infallible> {
        let mut out = Outbox::default();
        let mut sent = Vec::new();
        let mut answers = Vec::new();
        host.handle(input, &mut out);
        for output in out.drain() {
            match output {
                machine::Output::Send { to, message } => sent.push(described(to, message)),
                machine::Output::SetTimer(timer) => {
                    host.timers.insert(timer, host.member.delay(&timer).start);
                }
                machine::Output::CancelTimer(timer) => _ = host.timers.remove(&timer),
                machine::Output::Event(Event::Replied {
                    call_id,
                    reply: Reply::Value(value),
                }) => answers.push((call_id % (1 << 32), sum(value.as_ref()))),
                machine::Output::Event(_) => {}
            }
        }
        let is_last = host.member.machine().me.0 + 1 == host.nodes;
        if !(is_last && sent.iter().any(|it| Some(it.kind) == self.unflushed)) {
            host.durable = host.state.durable.clone();
        }
        Ok(Output {
            state: host.state(),
            sent,
            answers,
        })
    }
}
