//! The comparison of clocks. A member probes the clocks of the others, and puts a time into log
//! entries only if enough of them agree with its own.
//!
//! The worlds `expiry-*` show what clients can rely on if all clocks are within a bound. The worlds
//! here show that a clock beyond the bound is not used. All members are alike, so only n0 sends
//! probes.

use quorate_checker::picture::{Drawn, Picture};
use quorate_common_models::picture::{unless_empty, with_facts};
use quorate_machine::Never;
use quorate_values::wall_clock::{Comparison, Message, Witnesses};

use crate::prelude::*;

const STAMPS_NOTHING: Promise = Promise {
    name: "a minority of wrong clocks stamps nothing",
    meaning: "While most clocks are right at every moment, no member puts a wrong time into the \
        log.",
};
const OUTVOTED: Promise = Promise {
    name: "one clock does not move the time",
    meaning: "The error of one clock does not reach the log, even if it is within the tolerance.",
};
const SERVE: Promise = Promise {
    name: "members with right clocks serve, and no others",
    meaning: "Once faults end, a member stamps times if its clock is right, and otherwise does \
        not.",
};

/// The real time, which is constant. Only the uptime of n0 advances, by 1 with each round of
/// probes.
const REAL_TIME: u64 = 1_000;
const AHEAD: u64 = 2_000;
const BEHIND: u64 = 0;
const TOLERANCE: u64 = 100;
const A_LITTLE_AHEAD: u64 = REAL_TIME + TOLERANCE * 9 / 10;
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
    /// The time that the member would put into the log now, if it would trust one.
    stamp: Option<u64>,
}

impl Volatile {
    fn has_right_stamp(&self) -> bool {
        // The member adds the age of a reading to it, although the real time stands still here.
        // It also allows 1 for rounding.
        let precision = self.uptime + 1;
        self.stamp
            .is_some_and(|stamp| stamp.abs_diff(REAL_TIME) <= precision)
    }
}

/// The members whose clocks are wrong now.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct WrongClocks(NodeSet);

impl Ghost<Variant<Member>> for WrongClocks {
    fn on_call(&mut self, _: usize, node: NodeId, SetClock(clock): &SetClock) {
        self.0 = if *clock == REAL_TIME {
            self.0.difference(node.into())
        } else {
            self.0.union(node.into())
        };
    }
}

impl Member {
    fn check_clock(&self, memory: &mut Volatile) {
        let verdict = memory
            .comparison
            .stamp(0, memory.clock, memory.uptime, self.witnesses);
        memory.stamp = verdict.ok();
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
            stamp: None,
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
        let memory = &mut state.volatile;
        memory.uptime += 1;
        let probe = memory.comparison.probe(memory.clock, memory.uptime);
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
    TrustsReadingsFromBeforeAStep,
    StampsOwnClock,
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
        let witnesses = member.witnesses;
        let agreeing = memory
            .comparison
            .agreeing(memory.clock, memory.uptime, witnesses);
        let own_if = |is_trusted: bool| is_trusted.then_some(memory.clock);
        memory.stamp = match self {
            Self::TrustsOwnClock => own_if(true),
            Self::ChecksOnlyAnswers if before.volatile.clock != memory.clock => {
                own_if(before.volatile.stamp.is_some())
            }
            Self::ChecksOnlyAnswers => memory.stamp,
            Self::NeedsEveryClock => own_if(agreeing == witnesses.others),
            Self::OneWitnessOutvotesAll => own_if(!agreeing.is_empty()),
            Self::TrustsReadingsFromBeforeAStep => own_if(witnesses.needed <= agreeing.len()),
            Self::StampsOwnClock => own_if(memory.stamp.is_some()),
        };
        outputs
    }
}

/// Draws a member's clock by its error, and the time that the member would put into the log.
fn draw(node: &Drawn<'_, Variant<Member>>) -> Picture {
    let Some(memory) = node.volatile else {
        return Picture::default();
    };
    let error = |time: u64| match time.abs_diff(REAL_TIME) {
        0 => "right".to_owned(),
        error if time < REAL_TIME => format!("{error}ms behind"),
        error => format!("{error}ms ahead"),
    };
    let witnesses = node.machine.machine().witnesses;
    let comparison = &memory.comparison;
    let agreeing = comparison.agreeing(memory.clock, memory.uptime, witnesses);
    let stamp = memory.stamp.map(|time| format!("stamps {}", error(time)));
    with_facts([
        Some(format!("clock {}", error(memory.clock))),
        unless_empty("agrees with", agreeing),
        (node.id == OBSERVED).then(|| stamp.unwrap_or_else(|| "stamps nothing".to_owned())),
    ])
}

type Model = World<Variant<Member>, WrongClocks>;

/// The time within which n0 has compared its clock once faults end.
const COMPARISON_MAX: Duration = Duration::from_secs(4);

/// A world of `count` Raft members, in which n0 sends `rounds` rounds of probes during the search.
fn members(count: usize, rounds: u64) -> Model {
    let all = NodeSet::first(count);
    let member = |me: NodeId| {
        let witnesses = Witnesses::against_a_minority(all.difference(me.into()));
        Variant::correct(Member { me, witnesses })
    };
    World::new("", all.iter().map(member).collect(), WrongClocks::default())
        .picture(draw)
        .timers_fire_if(
            &format!("n0 sends {rounds} rounds of probes"),
            move |state, _| state.volatile.uptime < rounds,
        )
        .sometimes("a member serves", |it| {
            it.running().any(|(_, it)| it.volatile.stamp.is_some())
        })
}

/// Adds the promises about clocks that are far off. Once faults end, n0 probes on, and must come to
/// serve if and only if its clock is right.
///
/// This must hold even if n1 stays down, because in every world most of the remaining clocks are
/// still right. No other node may stay down: that might leave as many right as wrong clocks, and no
/// comparison can decide such a tie.
fn with_far_off_clocks(world: Model) -> Model {
    world
        .always(STAMPS_NOTHING, |it| {
            it.running()
                .all(|(_, it)| it.volatile.stamp.is_none() || it.volatile.has_right_stamp())
        })
        .recovers_with(
            SERVE,
            COMPARISON_MAX,
            |it| {
                let mut observed = it.running().filter(|(node, _)| *node == OBSERVED);
                observed
                    .all(|(_, it)| it.volatile.stamp.is_some() == (it.volatile.clock == REAL_TIME))
            },
            |it| it.despite(1, NodeId(1).into()),
        )
}

/// Of three members, one has a clock that steps ahead, back to the real time, and behind.
fn one_wrong(wrong: NodeId) -> Model {
    with_far_off_clocks(members(3, 2)).client_at(wrong, [AHEAD, REAL_TIME, BEHIND].map(SetClock))
}

/// Of three members, two have clocks that step ahead by the same amount and back, in either order.
fn wrong_in_turn() -> Model {
    let there_and_back = [AHEAD, REAL_TIME].map(SetClock);
    with_far_off_clocks(members(3, 2))
        .client_at(OBSERVED, there_and_back)
        .client_at(NodeId(1), there_and_back)
        .assuming("one clock is wrong at a time", |wrong| wrong.0.len() <= 1)
}

/// Of five members, two have clocks that step ahead by the same amount.
fn two_wrong() -> Model {
    with_far_off_clocks(members(5, 1))
        .client_at(OBSERVED, [SetClock(AHEAD)])
        .client_at(NodeId(1), [SetClock(AHEAD)])
}

/// Of three members, the one that stamps has a clock that steps ahead by less than the tolerance.
fn a_little_ahead() -> Model {
    members(3, 2)
        .client_at(OBSERVED, [SetClock(A_LITTLE_AHEAD)])
        .recovers_with(
            OUTVOTED,
            COMPARISON_MAX,
            |it| {
                let mut observed = it.running().filter(|(node, _)| *node == OBSERVED);
                observed.all(|(_, it)| it.volatile.has_right_stamp())
            },
            |it| it.despite(1, NodeId(1).into()),
        )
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
            wrong_in_turn()
                .named("clocks-in-turn")
                .describe("three members; two clocks step ahead alike, one after the other")
        }),
        Check::holds(|| {
            two_wrong()
                .named("clocks-two-wrong")
                .describe("five members, of which two have clocks that step ahead alike")
        }),
        Check::holds(|| {
            a_little_ahead()
                .named("clocks-a-little-ahead")
                .describe("three members; one clock steps ahead by less than the tolerance")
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
        Check::violates(STAMPS_NOTHING, move || {
            let summary = "one clock that agrees is enough, although two of five may be wrong";
            seeded(two_wrong(), Bug::OneWitnessOutvotesAll, summary)
        }),
        Check::violates(STAMPS_NOTHING, move || {
            let summary = "a clock that has stepped agrees with an outdated reading of another";
            seeded(wrong_in_turn(), Bug::TrustsReadingsFromBeforeAStep, summary)
        }),
        Check::violates(OUTVOTED, move || {
            let summary = "a member stamps with its own clock, which the others only tolerate";
            seeded(a_little_ahead(), Bug::StampsOwnClock, summary)
        }),
    ]
}
