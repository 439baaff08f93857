//! The faults and client requests that a seed draws.
//!
//! A schedule is a list of steps, each with its own time and its own generator. So any steps can be
//! deleted without changing the others, which is how a failing run is shrunk.

use std::time::Duration;

use crate::Rng;
use crate::ms;

/// The number of periods of a run. Each has its own faults.
const PERIODS: usize = 12;

/// A thing that is done to a cluster. The generator of its step decides the details.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    Call,
    Retry,
    Operate,
    /// All faults end, and crashed nodes restart.
    Heal,
    Crash,
    Restart,
    Partition,
    /// Each direction of each link is cut or healed at random.
    RandomLinks,
    /// Shares of all messages are lost, repeated and late.
    BadLinks,
    /// Up to half of all messages are lost.
    HeavyLoss,
    /// All messages from and to one node are late.
    SlowNode,
    /// All links get another round-trip time.
    Distance,
    /// All messages of one kind are lost on their way to some nodes.
    LoseKind,
    /// Nodes are cut off just when they have something to tell the others.
    Ambush,
    /// The same, at every broadcast of some kinds of messages, and at no other.
    AmbushKinds,
    /// A node restarts with an empty disk, if the protocol allows that.
    LoseDisk,
    /// Some messages arrive again, perhaps many terms after they were sent.
    OldMessages,
    WrongClock,
    /// The Byzantine nodes choose anew whom they lie to.
    Equivocate,
    /// A Byzantine node sends a message that it has invented or overheard.
    Meddle,
}

impl Action {
    pub(crate) const FAULTS: [Self; 10] = [
        Self::Crash,
        Self::Restart,
        Self::Partition,
        Self::RandomLinks,
        Self::BadLinks,
        Self::SlowNode,
        Self::Distance,
        Self::LoseKind,
        Self::OldMessages,
        Self::WrongClock,
    ];

    /// The name of the action in a tally.
    pub(crate) fn kind(self) -> String {
        format!("action {self:?}")
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Step {
    pub(crate) at: Duration,
    pub(crate) action: Action,
    pub(crate) rng: Rng,
}

/// The steps so far, and the time of the next one.
#[derive(Default)]
struct Schedule {
    steps: Vec<Step>,
    now: Duration,
}

impl Schedule {
    fn add(&mut self, rng: &mut Rng, action: Action) {
        // No two steps have the same time, so each sees the immediate effect of the one before.
        self.now += Duration::from_micros(1);
        self.steps.push(Step {
            at: self.now,
            action,
            rng: rng.fork(),
        });
    }

    /// Lets a random time pass, up to one of these limits.
    fn pause(&mut self, rng: &mut Rng, limits: &[Duration]) {
        let longest = rng.any_of(limits);
        self.now += rng.any_duration(Duration::ZERO..longest);
    }
}

/// Draws the steps of a run. A run has only some kinds of faults, since all together would suppress
/// each other. This is swarm testing (Groce, Zhang, Eide, Chen and Regehr, ISSTA 2012).
pub(crate) fn draw(rng: &mut Rng, has_byzantine: bool) -> Vec<Step> {
    let mut faults = Action::FAULTS.to_vec();
    faults.retain(|_| !rng.one_in(3));
    faults.push(rng.any_of(&[Action::Partition, Action::LoseKind]));
    let mut calls = vec![Action::Call; 6];
    calls.extend([Action::Retry].repeat(rng.any_of(&[0, 1, 2])));
    calls.extend([Action::Operate].repeat(rng.any_of(&[0, 2, 4])));
    calls.extend([Action::LoseDisk].repeat(rng.any_of(&[0, 0, 1])));
    if has_byzantine {
        faults.push(Action::Equivocate);
        calls.extend([Action::Meddle; 4]);
    }
    // A partition loses whole exchanges. It takes one of these in every period to leave many of
    // them half done, and then few other faults, or nothing would get far enough.
    let mut lasting = vec![None, None, Some(Action::HeavyLoss)];
    lasting.extend([Some(Action::Ambush), Some(Action::AmbushKinds)].repeat(3));
    let lasting = rng.any_of(&lasting);
    let faults_max = rng.any_of(if lasting.is_some() {
        &[0, 0, 0, 2]
    } else {
        &[2, 2, 4, 4]
    });
    // An ambush at every broadcast of a kind always has a victim. Only a heal lets all nodes see
    // the half-finished work of the victims.
    let heals_one_in = if lasting == Some(Action::AmbushKinds) {
        1
    } else {
        rng.any_of(&[1, 2, 2])
    };
    let pause_max = ms(rng.any_of(&[60, 150, 300]));
    // Most protocols elect a leader within this time.
    let election = ms(400);
    let is_patient = rng.one_in(4);

    let mut schedule = Schedule {
        now: rng.any_of(&[Duration::ZERO, election, election]),
        ..Schedule::default()
    };
    schedule.add(rng, Action::Equivocate);
    for _ in 0..PERIODS {
        if rng.one_in(heals_one_in) {
            schedule.add(rng, Action::Heal);
        }
        if let Some(fault) = lasting {
            schedule.add(rng, fault);
        }
        for _ in 0..rng.below(faults_max + 1) {
            let fault = rng.any_of(&faults);
            schedule.add(rng, fault);
        }
        let count = 2 + rng.below(9);
        let slowest = rng.below(count);
        for number in 0..count {
            schedule.pause(rng, &[ms(0), ms(2), ms(20), pause_max]);
            if is_patient && number == slowest {
                schedule.now += election;
            }
            let call = rng.any_of(&calls);
            schedule.add(rng, call);
        }
        // The next faults often strike while the last call is under way.
        schedule.pause(rng, &[ms(3), ms(3), pause_max]);
    }
    schedule.steps
}
