//! Lease-based reads, with clocks that may drift (thesis §6.4.1).
//!
//! Two timers of a node are [timed](quorate_checker::clocks): the election timer fires after
//! [`TIMEOUT`] ticks of its clock or at any time later, and the lease timer fires [`DRIFT`] ticks
//! sooner. All other timers fire at any time, and each clock ticks at any pace. The
//! [`LeaseHistory`] measures how far the clocks differ. The properties assume that the leader's
//! clock counts at least a whole lease while a follower's clock counts an election timeout.
//!
//! Each model begins once node 0 leads the first term and has committed its first entry with the
//! acknowledgement of one other member. From then on node 0 may begin heartbeat rounds, and other
//! nodes campaign for the second and last term.

use std::ops::Range;
use std::time::Duration;

use quorate_checker::bounds::Bound;
use quorate_checker::check::Check;
use quorate_checker::clocks::{Count, Timed, TimedEvent, TimedTimer, Timing};
use quorate_checker::ghost::Ghost;
use quorate_checker::model::{ClusterModel, kind};
use quorate_checker::prefix::{N0, N1, N2, PrefixStep, deliver, fire, pattern};
use quorate_checker::scope::observed;
use quorate_checker::variant::{Make, Variant};
use quorate_machine::{Machine, NodeId, NodeSet, State};
use quorate_protocols::consensus::raft::{
    Call, ELECTION_MIN_MS, Elections, Message, Raft, Reads, Role, Timer,
};

use super::abstraction::{Voters, refinement};
use super::fault_effects::restarting_under_a_lease;
use super::properties::{ELECTION_SAFETY, LEASE_EXCLUSIVE, LINEARIZABLE, a_leader_committed};
use super::state_view::of_timed_member;
use super::{Cluster, Member, NO_OPS, Terms, calls, is_new_reply, recovering};
use crate::common::prelude::with;

mod bugs;
mod history;

use super::script::Op::{Get, Put};
use bugs::Bug;
pub(super) use history::LeaseHistory;

/// The shortest election timeout, in ticks.
const TIMEOUT: u64 = 3;
/// The permitted drift: the ticks that a leader's clock may lose during one election timeout.
pub(super) const DRIFT: u64 = 1;
/// The length of a tick in the machine's milliseconds.
pub(super) const TICK_MS: u32 = ELECTION_MIN_MS / 3;

const SUCCESSOR: &str = "another leads after a lease";
const READ_BY_LEASE: &str = "a read is answered by a lease";

const LEADER: NodeId = NodeId(0);

type Model = ClusterModel<Timed<Member, Timeouts>, LeaseHistory>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Timeouts {
    /// Whether this node may campaign. If it may not, its election timer is not timed, because it
    /// does not matter when that timer fires.
    pub(super) campaigns: bool,
}

/// A machine whose timers include those of Raft.
pub(super) trait HasTimers: Machine {
    /// Returns the Raft timer that `timer` stands for, if any.
    fn raft_timer(timer: &Self::Timer) -> Option<Timer>;
}

impl HasTimers for Member {
    fn raft_timer(timer: &Timer) -> Option<Timer> {
        Some(*timer)
    }
}

impl<M: HasTimers> Timing<M> for Timeouts {
    const TICK: Duration = Duration::from_millis(TICK_MS as u64);

    fn count(&self, machine: &M, timer: &M::Timer) -> Option<Count> {
        let ticks = |delay: Duration| {
            u64::try_from(delay.as_millis() / u128::from(TICK_MS)).expect("a few ticks")
        };

        let Range { start, end } = machine.delay(timer);
        match M::raft_timer(timer)? {
            Timer::Election | Timer::LongElection(_) => self.campaigns.then(|| Count {
                least: ticks(start),
                most: None,
            }),
            // A lease timer fires at the last tick before the lease ends.
            Timer::Lease(_) => {
                let before = ticks(end.saturating_sub(Duration::from_millis(1)));
                Some(Count {
                    least: before,
                    most: Some(before),
                })
            }
            Timer::Heartbeat | Timer::Quorum | Timer::Transfer | Timer::Spooled { .. } => None,
        }
    }

    fn is_observed(&self, _: &M::Timer) -> bool {
        true
    }
}

/// The nodes that campaign for the second term.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Rival {
    /// Only node 1 campaigns, although its acknowledgements promise the leader not to support an
    /// election for a while. Node 2 has made no such promise, because it receives nothing from the
    /// leader.
    Follower,
    /// Nodes 1 and 2 campaign, and may vote for each other.
    Another,
}

/// The bounds of a model.
#[derive(Clone, Copy, Debug)]
struct Bounds {
    rival: Rival,
    /// The number of heartbeat rounds that the leader may begin. Each round can renew the lease.
    rounds: u64,
    /// The number of times that node 1 may crash.
    crashes: u32,
    /// True if one client puts at node 1, and another client reads at the leader.
    has_clients: bool,
    transferee: Option<NodeId>,
    /// The ticks that the leader's clock may lose in an election timeout.
    drift: u64,
}

const ONE_ROUND: Bounds = Bounds {
    rival: Rival::Follower,
    rounds: 1,
    crashes: 0,
    has_clients: false,
    transferee: None,
    drift: DRIFT,
};

const TWO_ROUNDS: Bounds = Bounds {
    rounds: 2,
    ..ONE_ROUND
};

const RIVAL: Bounds = Bounds {
    rival: Rival::Another,
    ..ONE_ROUND
};

const CRASH: Bounds = Bounds {
    crashes: 1,
    ..RIVAL
};

const TRANSFER: Bounds = Bounds {
    transferee: Some(NodeId(1)),
    ..ONE_ROUND
};

const CLIENTS: Bounds = Bounds {
    has_clients: true,
    ..ONE_ROUND
};

/// Applies the model's `Bounds` to one node: limits its heartbeats, and loses some messages to it.
#[derive(Debug)]
struct NodeBounds {
    me: NodeId,
    bounds: Bounds,
}

impl Bound<Raft> for NodeBounds {
    fn describe(&self) -> String {
        let exception = match self.bounds.rival {
            Rival::Follower => "",
            Rival::Another => " except the first entry",
        };
        format!(
            "heartbeats end with round {} of term 1, and n0 and n2 get no message from each \
             other{exception}",
            self.bounds.rounds
        )
    }

    fn is_beyond(&self, state: &State<Raft>, timer: &Timer) -> bool {
        let is_over = match &state.volatile.role {
            Role::Leader(leader) => {
                self.bounds.rounds <= leader.round || LEASED.terms <= state.durable.term.0
            }
            Role::Follower { .. } | Role::PreCandidate { .. } | Role::Candidate { .. } => false,
        };
        *timer == Timer::Heartbeat && is_over
    }

    /// The leader and node 2 receive nothing from each other, except for the leader's first entry
    /// if node 2 campaigns.
    fn is_lost(&self, from: NodeId, message: &Message) -> bool {
        let is_first_entry = matches!(message, Message::AppendEntries { round: 0, .. });
        let is_needed = self.bounds.rival == Rival::Another && is_first_entry;
        self.me != NodeId(1) && from != NodeId(1) && !is_needed
    }
}

const LEASED: Cluster = Cluster {
    elections: Elections::PreVote,
    reads: Reads::Lease { drift_ms: TICK_MS },
    ..NO_OPS
};

/// The steps with which each model begins: node 0 is elected, and commits its first entry. Node 2
/// has been up for longer than a lease lasts, so no promise keeps it from voting.
const PREFIX: [PrefixStep<Message, TimedTimer<Timer>>; 14] = [
    fire(N0, pattern!(TimedTimer::Tick)),
    fire(N0, pattern!(TimedTimer::Tick)),
    fire(N0, pattern!(TimedTimer::Tick)),
    fire(N1, pattern!(TimedTimer::Tick)),
    fire(N1, pattern!(TimedTimer::Tick)),
    fire(N1, pattern!(TimedTimer::Tick)),
    fire(N0, pattern!(TimedTimer::Timer(Timer::Election))),
    fire(N1, pattern!(TimedTimer::Timer(Timer::Election))),
    deliver(N0, N1, pattern!(Message::RequestPreVote { .. })),
    deliver(N1, N0, pattern!(Message::PreVote { .. })),
    deliver(N0, N1, pattern!(Message::RequestVote { .. })),
    deliver(N1, N0, pattern!(Message::Vote { .. })),
    deliver(N0, N1, pattern!(Message::AppendEntries { .. })),
    deliver(N1, N0, pattern!(Message::Appended { .. })),
];

/// Steps that follow `PREFIX` if node 2 campaigns. Node 2 receives the leader's first entry,
/// without which it could not be elected. Node 2 then waits until its promise not to vote has
/// expired.
const ENTRY_OF_ANOTHER: [PrefixStep<Message, TimedTimer<Timer>>; 4] = [
    deliver(N0, N2, pattern!(Message::AppendEntries { .. })),
    fire(N2, pattern!(TimedTimer::Tick)),
    fire(N2, pattern!(TimedTimer::Tick)),
    fire(N2, pattern!(TimedTimer::Tick)),
];

/// Steps that follow `PREFIX`: node 1 answers a heartbeat, which gives the leader a lease.
const FIRST_LEASE: [PrefixStep<Message, TimedTimer<Timer>>; 3] = [
    fire(N0, pattern!(TimedTimer::Timer(Timer::Heartbeat))),
    deliver(N0, N1, pattern!(Message::AppendEntries { round: 1, .. })),
    deliver(N1, N0, pattern!(Message::Appended { round: 1, .. })),
];

/// Adds the assumption about clock drift, and [`LEASE_EXCLUSIVE`], which depends on that
/// assumption.
pub(super) fn with_leases<M: Machine>(
    model: ClusterModel<M, LeaseHistory>,
) -> ClusterModel<M, LeaseHistory>
where
    LeaseHistory: Ghost<M>,
{
    model
        .assuming(
            "the leader's clock loses no more than the permitted drift during a follower's timeout",
            |ghost| !ghost.has_drifted,
        )
        .always(observed(LEASE_EXCLUSIVE), |seen| {
            !seen.ghost.has_violated(LEASE_EXCLUSIVE)
        })
}

fn leased(name: &str, bounds: Bounds, make: Make<'_, Raft>) -> Model {
    let member = |me: NodeId| {
        let is_rival = me == NodeId(1) || (me == NodeId(2) && bounds.rival == Rival::Another);
        let last = if is_rival { LEASED.terms } else { 1 };
        Timed {
            machine: make(LEASED.raft(me))
                .within(Terms(1..=last))
                .within(NodeBounds { me, bounds }),
            timing: Timeouts {
                campaigns: me == LEADER || is_rival,
            },
        }
    };
    let (more, words): (&[_], _) = match bounds.rival {
        Rival::Follower if bounds.has_clients => (&FIRST_LEASE, ", and n0 obtains a lease"),
        Rival::Follower => (&[], ""),
        Rival::Another => (
            &ENTRY_OF_ANOTHER,
            ", which n2 gets before its clock counts a timeout",
        ),
    };
    let words = format!("n1 elects n0, and the two commit its first entry{words}");
    let members = LEASED.nodes().iter().map(member);
    let follower = NodeSet::from_iter([NodeId(1)]);
    let mut model = ClusterModel::new(name, members.collect(), LeaseHistory::new(bounds.drift))
        .state_view(|node| of_timed_member(node.durable, node.volatile))
        .refines(refinement::<Raft>(Voters::Fixed))
        .crashes(follower, bounds.crashes)
        .begins_after(&words, &[&PREFIX[..], more].concat())
        .always(observed(ELECTION_SAFETY), |seen| {
            !seen.ghost.has_violated(ELECTION_SAFETY)
        });
    model = with_leases(model).sometimes(observed(SUCCESSOR), |seen| seen.ghost.has_successor);
    if bounds.has_clients {
        model = model
            .client_at(follower, calls(0, &[Put("A")]))
            .client_at(NodeSet::from_iter([LEADER]), calls(1, &[Get]))
            .always(observed(LINEARIZABLE), |seen| {
                seen.ghost.clients.calls.is_linearizable()
            })
            .sometimes(observed(READ_BY_LEASE), |seen| seen.ghost.has_read);
    }
    if let Some(to) = bounds.transferee {
        let transfer = Call::Transfer { call_id: 1000, to };
        model = model.client_at(NodeSet::from_iter([LEADER]), [transfer]);
    }
    recovering(
        model,
        false,
        a_leader_committed,
        |event| matches!(event, TimedEvent::Event(event) if is_new_reply(event)),
    )
}

pub(super) fn models() -> Vec<Check> {
    vec![
        Check::holds_by_subsumption(|| {
            leased("leases", TWO_ROUNDS, &Variant::correct).describe(
                "three members with clocks; a leader renews its lease, and its follower campaigns",
            )
        }),
        Check::holds_by_subsumption(|| {
            restarting_under_a_lease(leased("leases-crash", CRASH, &Variant::correct)).describe(
                "the same with one round; both followers campaign, and the one on which the lease \
                     rests crashes",
            )
        }),
        Check::holds_by_subsumption(|| {
            leased("leases-transfer", TRANSFER, &Variant::correct).describe(
                "three members with clocks; a leader has a lease, and transfers its leadership",
            )
        }),
        Check::holds_by_subsumption(|| {
            leased("leases-read", CLIENTS, &Variant::correct)
                .describe(
                    "three members with clocks; a leader with a lease reads a key that another \
                     client puts",
                )
                // The leader has already begun its round.
                .never(kind!(fire Timer::Heartbeat))
        }),
    ]
}

pub(super) fn bugs() -> Vec<Check> {
    vec![
        Check::violates(LEASE_EXCLUSIVE, || {
            leased("lease-without-promises", RIVAL, &with(Bug::PromisesNothing))
                .describe("a member that follows a leader votes for another all the same")
        }),
        Check::violates(LEASE_EXCLUSIVE, || {
            leased("lease-from-answer", ONE_ROUND, &with(Bug::CountsFromAnswer))
                .describe("a lease begins with the answer to its round, not with the round")
        }),
        Check::violates(LEASE_EXCLUSIVE, || {
            leased("promise-forgotten", CRASH, &with(Bug::PromiseForgotten))
                .describe("a member that restarts votes at once, whatever it promised before")
        }),
        Check::violates(LEASE_EXCLUSIVE, || {
            leased(
                "lease-kept-during-transfer",
                TRANSFER,
                &with(Bug::KeepsLease),
            )
            .describe("a leader keeps its lease after it has asked the transferee to campaign")
        }),
        Check::violates(LEASE_EXCLUSIVE, || {
            leased("lease-after-transfer", TRANSFER, &with(Bug::LeasesAgain)).describe(
                "a leader obtains leases after a transfer timed out, and the transferee campaigns \
                 late",
            )
        }),
        Check::violates(LINEARIZABLE, || {
            let bounds = Bounds {
                drift: DRIFT + 1,
                ..CLIENTS
            };
            leased("lease-drift-past-the-bound", bounds, &Variant::correct)
                .compared_with(leased("", CLIENTS, &Variant::correct))
                .describe("the leader's clock loses more than the permitted drift")
        }),
    ]
}
