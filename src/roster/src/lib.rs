//! The members of a served cluster: their addresses and keys, the changes to them, and their
//! health.
//!
//! [`Members`] is a pure state machine, which each node of the server runs beside its protocol. It
//! is public only for the server and for its model, `cargo model check roster`.
//!
//! | file | job |
//! |---|---|
//! | `listings.rs` | spreads the addresses and keys of later members, and retires removed ones |
//! | `requests.rs` | carries an operator's change to the leader, and tries again |
//! | `leader.rs` | checks a change, has a majority store its listing, and gives it to Raft |
//! | `health.rs` | tells which peers are heard or full, and whether this node lags |
//!
//! Raft's own forwarding cannot carry a change. It repeats a request at any time, and only the
//! leader's roster shows that a late addition names an id that has been retired since.
#![allow(missing_docs, reason = "this is no interface for users")]

mod error;
mod health;
mod leader;
mod listings;
mod requests;

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::time::Duration;

use quorate_machine::{Machine, NodeId, NodeSet, Outbox, State, state};
use quorate_protocols::consensus::raft::{MemberChange, Membership};

pub use error::{Failure, MemberError};
pub use health::{Health, Lag, Limits, Progress, STALL};
pub use leader::{Job, Stage};
pub use listings::{Hints, Peer, Roster};
pub use requests::{Change, Patience, Request, Step, Ticket};

/// The settings of one node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Members {
    pub me: NodeId,
    /// The number of the nodes that `init` has created, which have the lowest ids.
    pub founders: u64,
    /// The nodes in this node's config file or options.
    pub configured: Vec<Peer>,
    /// True if the protocol is Raft. With any other, the members are fixed.
    pub has_log: bool,
    /// The number of peers that may be Byzantine.
    pub liars_max: usize,
    /// The time for which a change is tried.
    pub call_timeout: Duration,
}

state! {
    /// What the protocol and the disk of this node show.
    #[derive(Copy, Default)]
    pub struct View {
        pub limits: Limits,
        pub progress: Progress,
        pub log: Option<Logged>,
    }

    /// The members by one node's log.
    #[derive(Copy)]
    pub struct Logged {
        pub leader: Option<NodeId>,
        /// The latest membership.
        pub members: Membership,
        /// The commit index, if that membership is known to be committed.
        pub commit: Option<u64>,
    }

    pub enum Call {
        /// Precedes any other input, if the view has changed.
        Observe(View),
        /// An operator's change, with an id that no other request to this node has ever had.
        Take(u64, Change, Patience),
        /// Nobody waits for this request any longer.
        Abandon(u64),
        /// The outcome of an [`Event::Raft`].
        Done(Purpose, Result<(), Failure>),
    }

    pub enum Message {
        Health(Health),
        Hints { hints: Hints, is_reply: bool },
        Ask(Ticket, Change),
        Answer(Ticket, Result<bool, Failure>),
    }

    #[derive(Copy)]
    pub enum Timer {
        /// Sends the node's health and its hints, and lets the roster follow the log.
        Tick,
        /// This peer has not been heard for a while.
        Silence(NodeId),
        /// This node has been behind its peers for a while, and has made no progress.
        Stall,
        /// Ends the pause between two attempts of a request.
        Retry(u64),
        /// The leader has not answered a request.
        NoAnswer(u64),
        /// A request has used up its time, apart from that for a learner to catch up.
        GiveUp(u64),
        GiveUpLearner(u64),
        /// No majority has stored the hints of the leader's job.
        NoAgreement,
        /// Raft has not answered the leader's job.
        NoOutcome,
    }

    pub enum Event {
        /// The transport is to accept this peer, in place of any other with its id.
        Admit(Peer),
        Revoke(NodeId),
        Raft(Purpose, RaftCall),
        /// The outcome of a request: true if its step had been taken before.
        Answered(u64, Result<bool, Failure>),
    }

    #[derive(Copy)]
    pub enum RaftCall {
        /// Ends once this node has applied all that is committed by now.
        CatchUp,
        Members(MemberChange),
        Transfer(NodeId),
    }

    #[derive(Copy)]
    pub enum Purpose {
        Job(Ticket),
        Request(u64),
    }

    #[derive(Default)]
    pub struct Volatile {
        /// The present nodes, this one included.
        pub peers: BTreeMap<NodeId, Link>,
        pub view: View,
        pub lag: Lag,
        /// The operators' requests to this node.
        pub requests: BTreeMap<u64, Request>,
        /// The changes that this node has taken as the leader. The first is under way.
        pub jobs: VecDeque<Job>,
        /// The last of those, since a transport may deliver a message twice.
        pub taken: VecDeque<Ticket>,
        /// True if a peer has been answered since the last tick. A member that has asked for its
        /// own removal must get the answer before its key is revoked.
        pub has_just_answered: bool,
    }

    pub struct Link {
        pub listing: Peer,
        /// `None` while the peer is not heard.
        pub health: Option<Health>,
        /// True once the peer has sent its hints, and so has shown that it has the listed key.
        pub is_proved: bool,
        /// True if those equal this node's.
        pub has_hints: bool,
    }
}

/// One step of a node.
struct Node<'a> {
    settings: &'a Members,
    me: NodeId,
    roster: &'a mut Roster,
    volatile: &'a mut Volatile,
    out: &'a mut Outbox<Members>,
}

impl Members {
    fn node<'a>(&'a self, state: &'a mut State<Self>, out: &'a mut Outbox<Self>) -> Node<'a> {
        Node {
            settings: self,
            me: self.me,
            roster: &mut state.durable,
            volatile: &mut state.volatile,
            out,
        }
    }
}

impl Node<'_> {
    fn others(&self) -> NodeSet {
        let all: NodeSet = self.volatile.peers.keys().copied().collect();
        all.difference(self.me.into())
    }

    fn leader(&self) -> Option<NodeId> {
        self.volatile.view.log?.leader
    }
}

impl Machine for Members {
    type Call = Call;
    type Message = Message;
    type Timer = Timer;
    type Event = Event;
    type Durable = Roster;
    type Volatile = Volatile;

    /// The transport begins with the configured nodes, except for the retired ones.
    fn boot(&self, roster: &mut Roster, out: &mut Outbox<Self>) -> Volatile {
        let mut volatile = Volatile::default();
        for peer in &self.configured {
            if !roster.retired.contains(&peer.id) {
                volatile.peers.insert(NodeId(peer.id), Link::to(peer));
            }
        }
        let mut node = Node {
            settings: self,
            me: self.me,
            roster,
            volatile: &mut volatile,
            out,
        };
        node.update_peers();
        out.set_timer(Timer::Tick);
        volatile
    }

    fn on_call(&self, state: &mut State<Self>, call: Call, out: &mut Outbox<Self>) {
        let mut node = self.node(state, out);
        match call {
            Call::Observe(view) => {
                node.observe(view);
                node.notice_new_leader();
            }
            Call::Take(id, change, patience) => node.take(id, change, patience),
            Call::Abandon(id) => node.lose_patience(id, Patience::None),
            Call::Done(Purpose::Job(ticket), outcome) => node.on_outcome(ticket, outcome),
            Call::Done(Purpose::Request(id), _) => node.on_caught_up(id),
        }
    }

    fn on_message(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        message: Message,
        out: &mut Outbox<Self>,
    ) {
        let mut node = self.node(state, out);
        match message {
            _ if !node.others().contains(from) => {}
            Message::Health(health) => node.on_health(from, Some(health)),
            _ if !self.has_log => {}
            Message::Hints { hints, is_reply } => {
                node.on_hints(from, &hints, is_reply);
                node.count_hints(from, &hints);
            }
            Message::Ask(ticket, change) if ticket.origin == from => node.on_ask(ticket, change),
            Message::Ask(..) => {}
            Message::Answer(ticket, outcome) => node.on_answer(ticket, outcome),
        }
    }

    fn on_timer(&self, state: &mut State<Self>, timer: Timer, out: &mut Outbox<Self>) {
        let mut node = self.node(state, out);
        match timer {
            Timer::Tick => {
                node.out.set_timer(Timer::Tick);
                let has_just_answered = std::mem::take(&mut node.volatile.has_just_answered);
                if node.volatile.jobs.is_empty() && !has_just_answered {
                    node.follow_log();
                }
                node.send_health();
                node.spread_hints();
            }
            Timer::Silence(peer) => node.on_health(peer, None),
            Timer::Stall => node.volatile.lag.is_stalled = true,
            Timer::Retry(id) => node.attempt(id),
            Timer::NoAnswer(id) => node.end_attempt(id, Err(Failure::Unknown)),
            Timer::GiveUp(id) => node.lose_patience(id, Patience::ForLearner),
            Timer::GiveUpLearner(id) => node.lose_patience(id, Patience::None),
            Timer::NoAgreement | Timer::NoOutcome => node.on_job_timeout(),
        }
    }

    fn delay(&self, timer: &Timer) -> Range<Duration> {
        let delay = match timer {
            Timer::Retry(_) => Duration::from_millis(25),
            Timer::Tick => Duration::from_millis(250),
            Timer::Silence(_) | Timer::NoAgreement => Duration::from_secs(2),
            Timer::NoAnswer(_) => Duration::from_secs(3),
            Timer::Stall => STALL,
            Timer::GiveUp(_) | Timer::NoOutcome => self.call_timeout,
            Timer::GiveUpLearner(_) => Duration::from_secs(60).max(self.call_timeout),
        };
        delay..delay + Duration::from_millis(1)
    }
}
