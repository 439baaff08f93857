//! A mixed cluster, with crashes and a faulty network, run from a seed.

use std::panic::{AssertUnwindSafe, catch_unwind};

use fastrand::Rng;
use quorate_machine::NodeId;
use quorate_protocols::consensus::raft::{Flow, Message};

use crate::history::{History, Property, Violation};
use crate::member::{Effects, Kind, Member, MemberState, Settings, command};
use crate::ours::{Bug, Ours};
use crate::theirs::Theirs;
use crate::translation::{AnyMessage, HEARTBEAT, round_trips};

/// The length of the fault phase.
const STEPS: usize = 300;
/// The capacity of the network; older messages are lost.
const IN_FLIGHT_MAX: usize = 40;
/// The limit on deliveries until the network is quiet, in the fair suffix.
const FAIR_SUFFIX_DELIVERIES_MAX: usize = 10_000;

impl Kind {
    /// A follower in this state, as it is after a restart. The seeded bug applies only to ours.
    pub(crate) fn member(
        self,
        me: NodeId,
        settings: Settings,
        bug: Option<Bug>,
        seen: &MemberState,
    ) -> Box<dyn Member> {
        match self {
            Self::Ours => Box::new(Ours::at(me, settings, bug, seen)),
            Self::Theirs => Box::new(Theirs::at(me, settings, seen)),
        }
    }
}

/// The parameters of a run, drawn from its seed.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    pub seed: u64,
    pub kinds: Vec<Kind>,
    pub settings: Settings,
    /// The percentage of steps in which a member campaigns.
    campaigns: u32,
    /// The percentage of steps in which a member crashes.
    crashes: u32,
    /// The percentage of deliveries that take the oldest message, not a random one.
    in_order: u32,
    /// The seeded bug, and the member that has it.
    pub bug: Option<(Bug, usize)>,
}

impl Plan {
    /// Three or five members, each of either kind. The first of ours, if there is one, has the
    /// seeded bug.
    pub(crate) fn of(seed: u64, bug: Option<Bug>) -> Self {
        let mut rng = Rng::with_seed(seed);
        let members = if rng.bool() { 3 } else { 5 };
        let flow = match rng.u32(..3) {
            0 => Flow::StopAndWait,
            more => Flow::Pipelined {
                messages_max: more + 1,
            },
        };
        let kinds: Vec<Kind> = (0..members)
            .map(|_| if rng.bool() { Kind::Ours } else { Kind::Theirs })
            .collect();
        let first = kinds.iter().position(|kind| *kind == Kind::Ours);
        Self {
            seed,
            settings: Settings {
                members,
                flow,
                batch: rng.u32(1..=3),
            },
            campaigns: rng.u32(2..=8),
            crashes: rng.u32(1..=4),
            in_order: rng.u32(..90),
            bug: bug.zip(first),
            kinds,
        }
    }
}

/// Coverage, to show that runs are not vacuous. Arrays are indexed by [`Kind`]: the receiver first,
/// then the sender.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Counts {
    /// The number of clusters whose members are all of one kind.
    pub homogeneous: [u64; 2],
    pub steps: u64,
    pub received: [[u64; 2]; 2],
    /// Elections won.
    pub elections: [u64; 2],
    /// Deliveries that extended a log.
    pub replicated: [[u64; 2]; 2],
    /// Deliveries that truncated a log.
    pub truncated: [[u64; 2]; 2],
    pub conflicts: [[u64; 2]; 2],
    /// Heartbeats of theirs that arrived, and answers to them.
    pub heartbeats: [[u64; 2]; 2],
    pub restarts: [u64; 2],
    /// Committed entries, by the kind of the leader.
    pub committed: [u64; 2],
    /// Committed entries of an earlier term than the leader's.
    pub indirect: [u64; 2],
}

impl Counts {
    pub(crate) fn add(&mut self, other: &Self) {
        self.steps += other.steps;
        for (sum, other) in [
            (&mut self.homogeneous, other.homogeneous),
            (&mut self.elections, other.elections),
            (&mut self.restarts, other.restarts),
            (&mut self.committed, other.committed),
            (&mut self.indirect, other.indirect),
        ] {
            add(sum, other);
        }
        for (sum, other) in [
            (&mut self.received, other.received),
            (&mut self.replicated, other.replicated),
            (&mut self.truncated, other.truncated),
            (&mut self.conflicts, other.conflicts),
            (&mut self.heartbeats, other.heartbeats),
        ] {
            sum.iter_mut()
                .zip(other)
                .for_each(|(sum, other)| add(sum, other));
        }
    }
}

impl Counts {
    fn receive(&mut self, kinds: [usize; 2], message: Message) {
        count(&mut self.received, kinds, true);
        let is_conflict = matches!(message, Message::Conflict { .. });
        count(&mut self.conflicts, kinds, is_conflict);
        if let Message::AppendEntries { round, .. } | Message::Appended { round, .. } = message {
            count(&mut self.heartbeats, kinds, round == HEARTBEAT);
        }
    }
}

fn add(sum: &mut [u64; 2], other: [u64; 2]) {
    sum.iter_mut()
        .zip(other)
        .for_each(|(sum, other)| *sum += other);
}

#[derive(Clone, Debug)]
struct Envelope {
    from: NodeId,
    to: NodeId,
    message: AnyMessage,
}

struct Cluster {
    members: Vec<Box<dyn Member>>,
    in_flight: Vec<Envelope>,
    history: History,
    counts: Counts,
    serial: u64,
    /// True in the fault phase.
    lossy: bool,
}

/// Runs a plan, and returns its coverage.
///
/// # Errors
///
/// The first violated property.
pub(crate) fn run(plan: &Plan) -> Result<Counts, Violation> {
    let ran = catch_unwind(AssertUnwindSafe(|| Cluster::new(plan).run(plan)));
    ran.unwrap_or_else(|panic| {
        let text = panic
            .downcast_ref::<String>()
            .cloned()
            .or_else(|| panic.downcast_ref::<&str>().map(ToString::to_string));
        Err(Violation::new(Property::NoPanic, text.unwrap_or_default()))
    })
}

impl Cluster {
    fn new(plan: &Plan) -> Self {
        let member = |(index, kind): (usize, &Kind)| {
            let bug = plan
                .bug
                .filter(|(_, who)| *who == index)
                .map(|(bug, _)| bug);
            kind.member(node_id(index), plan.settings, bug, &MemberState::default())
        };
        Self {
            members: plan.kinds.iter().enumerate().map(member).collect(),
            in_flight: Vec::new(),
            history: History::new(plan.kinds.len()),
            counts: Counts::default(),
            serial: 0,
            lossy: true,
        }
    }

    fn run(mut self, plan: &Plan) -> Result<Counts, Violation> {
        let mut rng = Rng::with_seed(plan.seed ^ 0x5eed);
        for kind in [Kind::Ours, Kind::Theirs] {
            let homogeneous = plan.kinds.iter().all(|other| *other == kind);
            self.counts.homogeneous[kind as usize] += u64::from(homogeneous);
        }
        for _ in 0..STEPS {
            self.counts.steps += 1;
            self.step(plan, &mut rng)?;
        }
        self.recover()?;
        Ok(self.counts)
    }

    fn step(&mut self, plan: &Plan, rng: &mut Rng) -> Result<(), Violation> {
        let index = rng.usize(..self.members.len());
        let draw = rng.u32(..100);
        let crashes = plan.crashes;
        let campaigns = plan.crashes + plan.campaigns;
        if draw < crashes {
            self.restart(index)
        } else if draw < campaigns {
            self.campaign(index)
        } else if draw < 20 {
            self.heartbeat(index)
        } else if draw < 30 {
            self.propose(index)
        } else {
            self.deliver(plan, rng)
        }
    }

    fn restart(&mut self, index: usize) -> Result<(), Violation> {
        let kind = self.members[index].kind();
        self.counts.restarts[kind as usize] += 1;
        let effects = self.members[index].restart();
        self.record(index, effects)
    }

    fn campaign(&mut self, index: usize) -> Result<(), Violation> {
        let effects = self.members[index].campaign();
        self.record(index, effects)
    }

    fn heartbeat(&mut self, index: usize) -> Result<(), Violation> {
        let effects = self.members[index].heartbeat();
        self.record(index, effects)
    }

    fn propose(&mut self, index: usize) -> Result<(), Violation> {
        self.serial += 1;
        let effects = self.members[index].propose(&command(self.serial));
        self.record(index, effects)
    }

    /// Delivers, duplicates or loses a message.
    fn deliver(&mut self, plan: &Plan, rng: &mut Rng) -> Result<(), Violation> {
        if self.in_flight.is_empty() {
            return Ok(());
        }
        let at = if rng.u32(..100) < plan.in_order {
            0
        } else {
            rng.usize(..self.in_flight.len())
        };
        match rng.u32(..10) {
            0 => {
                self.in_flight.remove(at);
                Ok(())
            }
            1 => self.receive(self.in_flight[at].clone()),
            _ => {
                let envelope = self.in_flight.remove(at);
                self.receive(envelope)
            }
        }
    }

    fn receive(&mut self, envelope: Envelope) -> Result<(), Violation> {
        let Envelope { from, to, message } = envelope;
        let [receiver, sender] = [to, from].map(index);
        let kinds = [receiver, sender].map(|index| self.members[index].kind() as usize);
        if kinds[0] != kinds[1] {
            assert!(round_trips(from, to, &message), "{message:?}");
        }
        self.counts.receive(kinds, message.clone().into_ours());
        let before = self.history.log(receiver).to_vec();
        let effects = self.members[receiver].receive(from, message);
        let leads = effects.elected.is_some();
        self.record(receiver, effects)?;
        let after = self.history.log(receiver);
        let kept = after.starts_with(&before);
        // A new leader appends its first entry itself, which does not count as replication.
        let grew = before.len() < after.len() && !leads;
        count(&mut self.counts.replicated, kinds, grew);
        count(&mut self.counts.truncated, kinds, !kept);
        Ok(())
    }

    /// Records the effects of a step, and checks the properties.
    fn record(&mut self, me: usize, effects: Effects) -> Result<(), Violation> {
        let from = node_id(me);
        let sent = effects.sent.into_iter();
        let in_flight = sent.map(|(to, message)| Envelope { from, to, message });
        self.in_flight.extend(in_flight);
        if self.lossy {
            let lost = self.in_flight.len().saturating_sub(IN_FLIGHT_MAX);
            self.in_flight.drain(..lost);
        }
        let seen = self.members[me].seen();
        let kind = self.members[me].kind() as usize;
        if let Some(term) = effects.elected {
            self.counts.elections[kind] += 1;
            self.history.leads(from, term, seen.log.clone())?;
        }
        self.history.has_log(me, seen.log)?;
        for (index, entry) in effects.committed {
            let is_new = self.history.commits(from, seen.term, index, &entry)?;
            let is_older = is_new && entry.term < seen.term;
            self.counts.committed[kind] += u64::from(is_new);
            self.counts.indirect[kind] += u64::from(is_older);
        }
        Ok(())
    }

    /// Runs without faults. Members campaign in turn, until all have committed every committed
    /// entry and a new one.
    ///
    /// Two rounds are enough: in the first the member with the highest term campaigns, and all
    /// adopt its term. In the second a member with the most up-to-date log wins.
    fn recover(&mut self) -> Result<(), Violation> {
        self.lossy = false;
        self.deliver_all()?;
        for turn in 0..2 * self.members.len() {
            let index = turn % self.members.len();
            self.campaign(index)?;
            self.deliver_all()?;
            self.propose(index)?;
            for _ in 0..3 {
                self.deliver_all()?;
                self.heartbeat(index)?;
            }
            self.deliver_all()?;
            if self.all_have_committed_the_last() {
                return Ok(());
            }
        }
        let details = "nobody leads, or its commits do not reach everyone";
        Err(Violation::new(
            Property::ALeaderCommits,
            details.to_string(),
        ))
    }

    /// True if all members have committed all committed entries, the last proposal among them.
    fn all_have_committed_the_last(&self) -> bool {
        let last = command(self.serial);
        let committed: Vec<_> = self.history.committed().cloned().collect();
        let all =
            self.members.iter().map(|member| member.seen()).all(|seen| {
                seen.commit == committed.len() as u64 && seen.log.starts_with(&committed)
            });
        all && committed.iter().any(|entry| entry.command == last)
    }

    /// Delivers messages in order until none is left.
    fn deliver_all(&mut self) -> Result<(), Violation> {
        for _ in 0..FAIR_SUFFIX_DELIVERIES_MAX {
            if self.in_flight.is_empty() {
                return Ok(());
            }
            let envelope = self.in_flight.remove(0);
            self.receive(envelope)?;
        }
        let details = format!("the network does not become quiet: {:?}", self.in_flight);
        Err(Violation::new(Property::ALeaderCommits, details))
    }
}

fn count(counts: &mut [[u64; 2]; 2], [receiver, sender]: [usize; 2], happened: bool) {
    counts[receiver][sender] += u64::from(happened);
}

fn node_id(index: usize) -> NodeId {
    NodeId(index as u64)
}

fn index(node: NodeId) -> usize {
    usize::try_from(node.0).expect("a small cluster")
}
