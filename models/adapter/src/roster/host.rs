//! A node as the list of members sees it: with an operator, a transport that checks keys, and a
//! stand-in for Raft.
//!
//! The stand-in commits each change at once, and a follower may skip any of them, as with a
//! snapshot. Each node's leader is fixed, and two nodes may lead at once, which is worse than
//! anything that Raft allows.

use quorate_checker::prelude::*;
use quorate_machine::{Input, Never, Output, handle};
use quorate_protocols::consensus::raft::{MemberChange, Membership};
use quorate_roster::{
    Call, Change, Event, Limits, Logged, Members, Message, Patience, Peer, RaftCall, Roster, Step,
    Timer, View, Volatile,
};

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Host {
    pub(crate) me: NodeId,
    pub(crate) all: NodeSet,
    /// The next node is the one that the operators add.
    pub(crate) founders: u64,
    /// n0 follows itself, and the others follow this node.
    pub(crate) leader: NodeId,
    /// False if the messages about health are left out.
    pub(crate) tells_health: bool,
}

state! {
    pub(crate) enum Op {
        /// An operator adds the new node with this key, and starts it if that succeeds.
        Add(char),
        Remove(NodeId),
        /// The node passes its limit on stored data, or gets back below it.
        Full(bool),
        /// The node's log gets a removal that is never committed, or loses it again.
        Uncommitted(Option<NodeId>),
    }

    pub(crate) enum Packet {
        /// The transport delivers this only if each of the two nodes has listed the other's key.
        Signed { keys: [String; 2], message: Message },
        Committed(Log),
        /// The operator gives the new node its key and its roster.
        Start(Peer, Roster),
    }

    #[derive(Copy, Default)]
    pub(crate) struct Log {
        pub(crate) commit: u64,
        pub(crate) added: NodeSet,
        pub(crate) removed: NodeSet,
    }

    #[derive(Default)]
    pub(crate) struct Disk {
        pub(crate) roster: Roster,
        pub(crate) log: Log,
        pub(crate) uncommitted_removal: NodeSet,
        pub(crate) is_full: bool,
        /// The listing of a new node that has been started.
        pub(crate) own: Option<Peer>,
        /// The listing that an operator at this node has asked for, and whether it was accepted.
        pub(crate) asked: Option<(Peer, bool)>,
        /// This counter stands for random ids.
        pub(crate) requests: u64,
    }
}

pub(crate) fn listing(id: u64, key: char) -> Peer {
    Peer {
        id,
        address: format!("{id}{key}"),
        clients: String::new(),
        key: format!("{id}{key}"),
    }
}

impl Host {
    /// This node's listing, if it has been started.
    pub(crate) fn own(&self, disk: &Disk) -> Option<Peer> {
        let founder = (self.me.0 < self.founders).then(|| listing(self.me.0, 'f'));
        founder.or(disk.own.clone())
    }

    pub(crate) fn members(&self, disk: &Disk) -> Members {
        let founders = (0..self.founders).map(|id| listing(id, 'f'));
        Members {
            me: self.me,
            founders: self.founders,
            configured: founders.chain(disk.own.clone()).collect(),
            has_log: true,
            liars_max: 0,
            call_timeout: Duration::from_secs(3),
        }
    }

    pub(crate) fn membership(&self, log: Log) -> Membership {
        let founders: NodeSet = (0..self.founders).map(NodeId).collect();
        Membership {
            learners: log.added.difference(log.removed),
            ..Membership::of(founders.difference(log.removed))
        }
    }

    fn view(&self, disk: &Disk) -> View {
        let removed = disk.log.removed.union(disk.uncommitted_removal);
        let log = Logged {
            leader: Some(if self.me.0 == 0 { self.me } else { self.leader }),
            members: self.membership(Log {
                removed,
                ..disk.log
            }),
            commit: (removed == disk.log.removed).then_some(disk.log.commit),
        };
        let limits = Limits {
            of_data: disk.is_full,
            of_reads: false,
        };
        View {
            limits,
            log: Some(log),
            ..View::default()
        }
    }

    /// Shows the machine its view, and then gives it `input`.
    fn step(&self, state: &mut State<Self>, input: Option<Input<Members>>, out: &mut Outbox<Self>) {
        if self.own(&state.durable).is_none() {
            return;
        }
        let members = self.members(&state.durable);
        let observe = Input::Call(Call::Observe(self.view(&state.durable)));
        let mut inner = State {
            durable: std::mem::take(&mut state.durable.roster),
            volatile: std::mem::take(&mut state.volatile),
        };
        let mut outputs = out.nested();
        for input in [observe].into_iter().chain(input) {
            handle(&members, &mut inner, input, &mut outputs);
        }
        state.durable.roster = inner.durable;
        state.volatile = inner.volatile;
        self.carry_out(state, outputs, out);
    }

    fn carry_out(
        &self,
        state: &mut State<Self>,
        mut outputs: Outbox<Members>,
        out: &mut Outbox<Self>,
    ) {
        let mut calls = Vec::new();
        for output in outputs.drain() {
            match output {
                Output::Send {
                    message: Message::Health(_),
                    ..
                } if !self.tells_health => {}
                Output::Send { to, message } => {
                    let key = |id| Some(state.volatile.peers.get(&id)?.listing.key.clone());
                    if let (Some(own), Some(theirs)) = (key(self.me), key(to))
                        && self.all.contains(to)
                    {
                        let keys = [own, theirs];
                        out.send(to, Packet::Signed { keys, message });
                    }
                }
                Output::SetTimer(timer) => out.set_timer(timer),
                Output::CancelTimer(timer) => out.cancel_timer(timer),
                Output::Event(Event::Raft(purpose, call)) => calls.push((purpose, call)),
                Output::Event(Event::Answered(_, Ok(_))) => {
                    if let Some((_, is_accepted)) = &mut state.durable.asked {
                        *is_accepted = true;
                    }
                    self.repeat(&state.durable, out);
                }
                Output::Event(Event::Answered(..) | Event::Admit(_) | Event::Revoke(_)) => {}
            }
        }
        for (purpose, call) in calls {
            let log = &mut state.durable.log;
            if let RaftCall::Members(change) = call {
                log.commit += 1;
                if let MemberChange::AddLearner(node) = change {
                    log.added.insert(node);
                } else if let MemberChange::Remove(node) = change {
                    log.removed.insert(node);
                }
                self.repeat(&state.durable, out);
            }
            self.step(state, Some(Input::Call(Call::Done(purpose, Ok(())))), out);
        }
    }

    /// Raft and the operator keep trying.
    fn repeat(&self, disk: &Disk, out: &mut Outbox<Self>) {
        if disk.log.commit > 0 && self.view(disk).log.and_then(|log| log.leader) == Some(self.me) {
            let others = self.all.difference(self.me.into());
            out.broadcast(others, &Packet::Committed(disk.log));
        }
        if let Some((peer, true)) = &disk.asked
            && self.all.contains(NodeId(peer.id))
        {
            let mut roster = Roster::default();
            roster.added.insert(peer.id, peer.clone());
            out.send(NodeId(peer.id), Packet::Start(peer.clone(), roster));
        }
    }
}

impl Machine for Host {
    type Call = Op;
    type Message = Packet;
    type Timer = Timer;
    type Event = Never;
    type Durable = Disk;
    type Volatile = Volatile;

    fn boot(&self, disk: &mut Disk, out: &mut Outbox<Self>) -> Volatile {
        if self.own(disk).is_none() {
            return Volatile::default();
        }
        let mut outputs = out.nested();
        let volatile = self.members(disk).boot(&mut disk.roster, &mut outputs);
        let durable = std::mem::take(disk);
        let mut state = State { durable, volatile };
        self.carry_out(&mut state, outputs, out);
        self.step(&mut state, None, out);
        *disk = state.durable;
        state.volatile
    }

    fn on_call(&self, state: &mut State<Self>, op: Op, out: &mut Outbox<Self>) {
        let disk = &mut state.durable;
        let mut step = None;
        match op {
            Op::Add(key) => {
                let peer = listing(self.founders, key);
                disk.asked = Some((peer.clone(), false));
                step = Some(Step::Add(peer));
            }
            Op::Remove(node) => step = Some(Step::Remove(node.0)),
            Op::Full(is_full) => disk.is_full = is_full,
            Op::Uncommitted(node) => disk.uncommitted_removal = node.into_iter().collect(),
        }
        let take = step.map(|step| {
            disk.requests += 1;
            let change = Change {
                step,
                at_same_address: NodeSet::EMPTY,
            };
            Input::Call(Call::Take(disk.requests, change, Patience::None))
        });
        self.step(state, take, out);
    }

    fn on_message(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        packet: Packet,
        out: &mut Outbox<Self>,
    ) {
        match packet {
            Packet::Signed { keys, message } => {
                let key = |id| Some(&state.volatile.peers.get(&id)?.listing.key);
                if [key(from), key(self.me)] == keys.each_ref().map(Some) {
                    self.step(state, Some(Input::Message { from, message }), out);
                }
            }
            Packet::Committed(log) => {
                if log.commit > state.durable.log.commit && self.own(&state.durable).is_some() {
                    state.durable.log = log;
                    self.step(state, None, out);
                }
            }
            Packet::Start(own, roster) => {
                if state.durable.own.is_none() {
                    state.durable.own = Some(own);
                    state.durable.roster = roster;
                    state.volatile = self.boot(&mut state.durable, out);
                }
            }
        }
    }

    fn on_timer(&self, state: &mut State<Self>, timer: Timer, out: &mut Outbox<Self>) {
        if timer == Timer::Tick {
            self.repeat(&state.durable, out);
        }
        self.step(state, Some(Input::Timer(timer)), out);
    }

    fn delay(&self, timer: &Timer) -> Range<Duration> {
        self.members(&Disk::default()).delay(timer)
    }
}
