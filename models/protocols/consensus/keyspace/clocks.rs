//! The comparison of clocks. A member probes the clocks of the others, and puts its own time into
//! log entries only if enough of them agree with it.
//!
//! The worlds `expiry-*` show what clients can rely on if all clocks are within a bound. The worlds
//! here show that a clock beyond the bound is not used. All members are alike, so only n0 sends
//! probes.

use quorate_checker::ghost::NoGhost;
use quorate_machine::Never;
use quorate_values::wall_clock::{Comparison, Message, Witnesses};

use crate::prelude::*;

/// If only one clock is wrong, the member with that clock never puts its time into the log.
const STAMPS_NOTHING: &str = "one wrong clock stamps nothing";
const SERVE: &str = "members with right clocks serve, and no others";

/// The real time, which is constant. Only the uptime of n0 advances, by 1 with each round of
/// probes.
const REAL_TIME: u64 = 1_000;
const AHEAD: u64 = 2_000;
const BEHIND: u64 = 0;
const TOLERANCE: u64 = 100;
const OBSERVED: NodeId = NodeId(0);

/// A member as the server runs it, without its log. A call sets the member's clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Member {
    me: NodeId,
    witnesses: Witnesses,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
struct SetClock(u64);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
struct Probe;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
struct Volatile {
    clock: u64,
    uptime: u64,
    comparison: Comparison,
    /// True if the member would put its clock into the log now.
    serves: bool,
}

impl Member {
    fn check_clock(&self, memory: &mut Volatile) {
        let verdict = memory
            .comparison
            .check(memory.clock, memory.uptime, self.witnesses);
        memory.serves = verdict.is_ok();
    }
}

impl Machine for Member {
    type Call = SetClock;
    type Message = Message;
    type Timer = Probe;
    type Event = Never;
    type Durable = ();
    type Volatile = Volatile;

    fn boot(&self, (): &mut (), out: &mut Outbox<Self>) -> Volatile {
        if self.me == OBSERVED {
            out.set_timer(Probe);
        }
        Volatile {
            clock: REAL_TIME,
            uptime: 0,
            comparison: Comparison::new(TOLERANCE),
            serves: false,
        }
    }

    fn on_call(&self, state: &mut State<Self>, SetClock(clock): SetClock, _: &mut Outbox<Self>) {
        state.volatile.clock = clock;
        self.check_clock(&mut state.volatile);
    }

    fn on_message(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        message: Message,
        out: &mut Outbox<Self>,
    ) {
        let memory = &mut state.volatile;
        let answer = memory
            .comparison
            .on_message(from, message, memory.clock, memory.uptime);
        if let Some(answer) = answer {
            out.send(from, answer);
        }
        self.check_clock(memory);
    }

    fn on_timer(&self, state: &mut State<Self>, _: Probe, out: &mut Outbox<Self>) {
        state.volatile.uptime += 1;
        let probe = state.volatile.comparison.probe(state.volatile.uptime);
        out.broadcast(self.witnesses.others, &probe);
        out.set_timer(Probe);
    }

    fn delay(&self, _: &Probe) -> Range<Duration> {
        Duration::from_secs(1)..Duration::from_millis(1_001)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Bug {
    TrustsOwnClock,
    ChecksOnlyAnswers,
    NeedsEveryClock,
    OneWitnessOutvotesAll,
}

impl Modification<Member> for Bug {
    fn modify_output(
        &self,
        member: &Member,
        before: &State<Member>,
        state: &mut State<Member>,
        outputs: Vec<Output<Member>>,
    ) -> Vec<Output<Member>> {
        let memory = &mut state.volatile;
        let agrees = |other: NodeId| {
            let others = other.into();
            let witness = Witnesses { others, needed: 1 };
            let verdict = memory
                .comparison
                .check(memory.clock, memory.uptime, witness);
            verdict.is_ok()
        };
        memory.serves = match self {
            Self::TrustsOwnClock => true,
            Self::ChecksOnlyAnswers if before.volatile.clock != memory.clock => {
                before.volatile.serves
            }
            Self::ChecksOnlyAnswers => memory.serves,
            Self::NeedsEveryClock => member.witnesses.others.iter().all(agrees),
            Self::OneWitnessOutvotesAll => member.witnesses.others.iter().any(agrees),
        };
        outputs
    }
}

type Model = World<Variant<Member>, NoGhost>;

/// A world of `count` Raft members, in which n0 sends `rounds` rounds of probes during the search.
/// Once faults end, n0 probes on, and must come to serve if and only if its clock is right.
///
/// This must hold even if n1 stays down, because in every world most of the remaining clocks are
/// still right. No other node may stay down: that might leave as many right as wrong clocks, and no
/// comparison can decide such a tie.
fn members(count: usize, rounds: u64) -> Model {
    let all = NodeSet::first(count);
    let member = |me: NodeId| {
        let others = all.difference(me.into());
        let witnesses = Witnesses { others, needed: 1 };
        Variant::correct(Member { me, witnesses })
    };
    World::new("", all.iter().map(member).collect(), NoGhost)
        .timers_fire_if(
            &format!("n0 sends {rounds} rounds of probes"),
            move |state, _| state.volatile.uptime < rounds,
        )
        .recovers_with(
            SERVE,
            Duration::from_secs(4),
            |it| {
                let mut observed = it.running().filter(|(node, _)| *node == OBSERVED);
                observed.all(|(_, it)| it.volatile.serves == (it.volatile.clock == REAL_TIME))
            },
            |it| it.despite(1, NodeId(1).into()),
        )
}

/// Of three members, one has a clock that steps ahead, back to the real time, and behind.
fn one_wrong(wrong: NodeId) -> Model {
    members(3, 2)
        .client_at(wrong, [AHEAD, REAL_TIME, BEHIND].map(SetClock))
        .always(STAMPS_NOTHING, |it| {
            let mut serving = it.running().filter(|(_, it)| it.volatile.serves);
            serving.all(|(_, it)| it.volatile.clock == REAL_TIME)
        })
        .sometimes("a member serves", |it| {
            it.running().any(|(_, it)| it.volatile.serves)
        })
}

/// Of five members, two have clocks that step ahead by the same amount. These two may agree with
/// each other before they have heard from the other members, so `STAMPS_NOTHING` does not hold
/// here, and only `SERVE` is checked.
fn two_wrong() -> Model {
    members(5, 1)
        .client_at(OBSERVED, [SetClock(AHEAD)])
        .client_at(NodeId(1), [SetClock(AHEAD)])
}

pub(super) fn worlds() -> Vec<Check> {
    vec![
        Check::holds(|| {
            one_wrong(OBSERVED)
                .named("clocks-own-steps")
                .describe("three members; the clock of the one that asks steps ahead and behind")
        }),
        Check::holds(|| {
            one_wrong(NodeId(1))
                .named("clocks-other-steps")
                .describe("three members; the clock of one that answers steps ahead and behind")
        }),
        Check::holds(|| {
            two_wrong()
                .named("clocks-two-wrong")
                .describe("five members, of which two have clocks that step ahead alike")
        }),
    ]
}

pub(super) fn bugs() -> Vec<Check> {
    let seeded = |world: Model, bug: Bug, summary: &str| {
        world.with_bug(bug).named(&name_of(bug)).describe(summary)
    };
    vec![
        Check::violates(STAMPS_NOTHING, move || {
            let summary = "a member puts its clock into the log, whatever the other clocks show";
            seeded(one_wrong(OBSERVED), Bug::TrustsOwnClock, summary)
        }),
        Check::violates(STAMPS_NOTHING, move || {
            let summary = "a member checks its clock when an answer arrives, and misses a step";
            seeded(one_wrong(OBSERVED), Bug::ChecksOnlyAnswers, summary)
        }),
        Check::violates(SERVE, move || {
            let summary = "a member needs all clocks to agree, so one wrong clock stops everybody";
            seeded(one_wrong(NodeId(1)), Bug::NeedsEveryClock, summary)
        }),
        Check::violates(SERVE, move || {
            let summary = "one clock that agrees is enough, although three others object";
            seeded(two_wrong(), Bug::OneWitnessOutvotesAll, summary)
        }),
    ]
}
