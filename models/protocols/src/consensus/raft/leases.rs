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

use quorate_checker::bounds::Bound;
use quorate_checker::clocks::{Count, Timed, TimedEvent, TimedTimer, Timing};
use quorate_checker::prefix::{N0, N1, N2, PrefixStep, deliver, fire, pattern};
use quorate_protocols::consensus::raft::{
    ELECTION_MIN_MS, Elections, FirstEntry, Message, Raft, Reads, Role, Timer,
};

use super::Member;
use super::abstraction::{Voters, refinement};
use super::bounds::{Terms, plain};
use super::clients::{Op, is_new_reply, operators_from};
use super::fault_effects::restarting_under_a_lease;
use super::model::recovering;
use super::properties::{
    LEASE_EXCLUSIVE, a_leader_committed, is_unviolated, linearizable, with_election_safety,
};
use super::state_view::of_timed_member;
use crate::common::prelude::*;

mod bugs;
mod history;

pub(super) use history::LeaseHistory;

/// The shortest election timeout, in ticks.
const TIMEOUT: u64 = 3;
/// The permitted drift: the ticks that a leader's clock may lose during one election timeout.
pub(super) const DRIFT: u64 = 1;
/// The length of a tick in the machine's milliseconds.
pub(super) const TICK_MS: u32 = ELECTION_MIN_MS / 3;

const SUCCESSOR: &str = "another leads after a lease";
const READ_BY_LEASE: &str = "a read is answered by a lease";

const LEADER: NodeId = N0;
const LAST_TERM: u64 = 2;

type LeaseBounds = Bounds<Raft, Op, Limits>;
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
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Rival {
    /// Only node 1 campaigns, although its acknowledgements promise the leader not to support an
    /// election for a while. Node 2 has made no such promise, because it receives nothing from the
    /// leader.
    #[default]
    Follower,
    /// Nodes 1 and 2 campaign, and may vote for each other.
    Another,
}

#[derive(Clone, Copy, Debug, Default)]
struct Limits {
    rival: Rival,
    /// The number of heartbeat rounds that the leader may begin. Each round can renew the lease.
    rounds: u64,
    /// The ticks that the leader's clock may lose in an election timeout, beyond [`DRIFT`].
    excess_drift: u64,
}

/// Applies the [`Limits`] to one node: limits its heartbeats, and loses some messages to it.
#[derive(Debug)]
struct NodeBounds {
    me: NodeId,
    limits: Limits,
}

impl Bound<Raft> for NodeBounds {
    fn describe(&self) -> String {
        let exception = match self.limits.rival {
            Rival::Follower => "",
            Rival::Another => " except the first entry",
        };
        format!(
            "heartbeats end with round {} of term 1, and n0 and n2 get no message from each \
             other{exception}",
            self.limits.rounds
        )
    }

    fn is_beyond(&self, state: &State<Raft>, timer: &Timer) -> bool {
        let is_over = match &state.volatile.role {
            Role::Leader(leader) => {
                self.limits.rounds <= leader.round || LAST_TERM <= state.durable.term.0
            }
            Role::Follower { .. } | Role::PreCandidate { .. } | Role::Candidate { .. } => false,
        };
        *timer == Timer::Heartbeat && is_over
    }

    /// The leader and node 2 receive nothing from each other, except for the leader's first entry
    /// if node 2 campaigns.
    fn is_lost(&self, from: NodeId, message: &Message) -> bool {
        let is_first_entry = matches!(message, Message::AppendEntries { round: 0, .. });
        let is_needed = self.limits.rival == Rival::Another && is_first_entry;
        self.me != NodeId(1) && from != NodeId(1) && !is_needed
    }
}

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
        .always(observed(LEASE_EXCLUSIVE), is_unviolated(LEASE_EXCLUSIVE))
}

fn model(bounds: &LeaseBounds) -> Model {
    let limits = bounds.limits;
    let member = |me: NodeId| {
        let raft = Raft {
            elections: Elections::PreVote,
            first_entry: FirstEntry::NoOp,
            reads: Reads::Lease { drift_ms: TICK_MS },
            ..plain(me, bounds.all())
        };
        let is_rival = me == N1 || (me == N2 && limits.rival == Rival::Another);
        let last = if is_rival { LAST_TERM } else { 1 };
        Timed {
            machine: bounds
                .variant(raft)
                .within(Terms(1..=last))
                .within(NodeBounds { me, limits }),
            timing: Timeouts {
                campaigns: me == LEADER || is_rival,
            },
        }
    };
    let has_read = bounds.requests().any(|op| *op == Op::Get);
    let (more, words): (&[_], _) = match limits.rival {
        Rival::Follower if has_read => (&FIRST_LEASE, ", and n0 obtains a lease"),
        Rival::Follower => (&[], ""),
        Rival::Another => (
            &ENTRY_OF_ANOTHER,
            ", which n2 gets before its clock counts a timeout",
        ),
    };
    let words = format!("n1 elects n0, and the two commit its first entry{words}");
    let history = LeaseHistory::new(DRIFT + limits.excess_drift);
    let mut model = bounds
        .model(history, member, operators_from(1000))
        .state_view(|node| of_timed_member(node.durable, node.volatile))
        .refines(refinement::<Raft>(Voters::Fixed))
        .begins_after(&words, &[&PREFIX[..], more].concat());
    model = with_leases(with_election_safety(model))
        .sometimes(observed(SUCCESSOR), |seen| seen.ghost.has_successor);
    if has_read {
        model = linearizable(model, |history| &history.clients)
            .sometimes(observed(READ_BY_LEASE), |seen| seen.ghost.has_read);
    }
    recovering(
        model,
        false,
        a_leader_committed,
        |event| matches!(event, TimedEvent::Event(event) if is_new_reply(event)),
    )
}

fn rounds(count: u64) -> LeaseBounds {
    nodes(3).limit(|limits: &mut Limits| limits.rounds = count)
}

fn two_rivals() -> LeaseBounds {
    rounds(1).limit(|limits| limits.rival = Rival::Another)
}

fn transferring() -> LeaseBounds {
    rounds(1).client_at(LEADER, [Op::Transfer(N1)])
}

fn reading() -> LeaseBounds {
    rounds(1)
        .client_at(N1, [Op::Put("A")])
        .client_at(LEADER, [Op::Get])
}

pub(super) fn add(suite: &mut Suite) {
    let mut table = suite.table(model).about("leases, with clocks that drift");
    table
        .holds("leases", rounds(2))
        .about("the leader renews its lease, and its follower campaigns")
        .by_subsumption();
    table
        .holds("leases-crash", two_rivals().crashes_of(N1, 1))
        .about("both followers campaign, and the lease rests on the one that crashes")
        .with(restarting_under_a_lease)
        .by_subsumption()
        .long();
    table
        .holds("leases-transfer", transferring())
        .by_subsumption();
    table
        .holds("leases-read", reading())
        .about("the read goes to the holder of the lease")
        // The leader has already begun its round.
        .with(|model| model.never(kind!(fire Timer::Heartbeat)))
        .by_subsumption()
        .long();
    bugs::add(suite);
}
