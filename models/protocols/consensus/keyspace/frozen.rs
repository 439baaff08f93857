//! A member that is frozen together with its clocks, as in a paused virtual machine.
//!
//! n0 takes commands and stamps them as the server does. Its own keyspace stands for the replicated
//! one, so the world says the same of a leader and of a follower. It may be frozen between any two
//! of its steps, and its clock may be set right at any later time. n1 and n2 have right clocks.

use quorate_checker::ghost::NoGhost;
use quorate_checker::picture::{Drawn, Picture, Tile};
use quorate_common_models::picture::{
    RED, keyspace, operation, unless_empty, unless_zero, with_facts,
};
use quorate_machine::Never;
use quorate_values::bytes::Bytes;
use quorate_values::keyspace::Keyspace;
use quorate_values::kv::{Operation, Reply};
use quorate_values::transaction::{Abort, Action, Batch};
use quorate_values::wall_clock::{self, Comparison, Doubt, Witnesses};

use super::commands::on;
use super::history::{DRIFT, NOT_EARLY, TIME_TO_LIVE};
use super::{FAR_OFF, lock};
use crate::prelude::*;

const ONLY_TIMED: Promise = Promise {
    name: "only what depends on time is refused",
    meaning: "A command that involves no deadline is executed whatever the clocks show.",
    // Such a command sets no deadline, and its key has none.
};
const STAMPED: Promise = Promise {
    name: "every batch is stamped",
    meaning: "Once faults end, each batch of requests gets its time stamp.",
};

const FROZEN: NodeId = NodeId(0);
/// The number of rounds of probes during the search.
const ROUNDS: u64 = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Member {
    me: NodeId,
    witnesses: Witnesses,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
enum Call {
    /// Lets real time pass, while the member's clock and uptime stand still.
    Freeze,
    /// Sets the member's clock to the real time.
    SetClock,
    /// Takes a lock with a time to live.
    Lock,
    /// Increments a key that has no deadline.
    Increment,
}

/// A message of the comparison, with the real time at which it was sent. A right clock shows at
/// least that time when the message arrives.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
struct Note {
    sent_at: u64,
    message: wall_clock::Message,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
enum Timer {
    Probe,
    /// Ends the wait for readings.
    GiveUp,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
struct Volatile {
    real_time: u64,
    clock: u64,
    comparison: Comparison,
    /// The batches that wait for readings, each with the first round that counts.
    held: Vec<(u64, Batch)>,
    keyspace: Keyspace,
    /// The real time at which the client asked for the lock.
    lock_sent_at: Option<u64>,
    /// The keys of the commands that were refused.
    refused: Vec<Bytes>,
}

impl Member {
    /// Stamps and executes the batches whose wait is over.
    fn release(&self, memory: &mut Volatile, gives_up: bool) {
        for (first_round, mut batch) in std::mem::take(&mut memory.held) {
            let verdict = memory
                .comparison
                .stamp(first_round, memory.clock, 0, self.witnesses);
            if verdict == Err(Doubt::Uncompared) && !gives_up {
                memory.held.push((first_round, batch));
                continue;
            }
            batch.now = verdict.unwrap_or(memory.clock);
            batch.is_time_trusted = verdict.is_ok();
            let key = batch.transactions[0][0].0.clone();
            let reply = memory.keyspace.execute(&Operation::Batch(batch));
            if reply == Reply::Batch([Err(Abort::NoTime)].into()) {
                memory.refused.push(key);
            }
        }
    }
}

impl Machine for Member {
    type Call = Call;
    type Message = Note;
    type Timer = Timer;
    type Event = Never;
    type Durable = ();
    type Volatile = Volatile;

    fn boot(&self, (): &mut (), out: &mut Outbox<Self>) -> Volatile {
        if self.me == FROZEN {
            out.set_timer(Timer::Probe);
        }
        Volatile {
            real_time: 0,
            clock: 0,
            comparison: Comparison::new(DRIFT),
            held: Vec::new(),
            keyspace: Keyspace::default(),
            lock_sent_at: None,
            refused: Vec::new(),
        }
    }

    fn on_call(&self, state: &mut State<Self>, call: Call, out: &mut Outbox<Self>) {
        let memory = &mut state.volatile;
        let step = match call {
            Call::Freeze => return memory.real_time += FAR_OFF,
            Call::SetClock => return memory.clock = memory.real_time,
            Call::Lock => {
                memory.lock_sent_at = Some(memory.real_time);
                on("lock", lock())
            }
            Call::Increment => on("x", Action::Increment(1)),
        };
        let batch = Batch::new(0, [[step].into()].into());
        let first_round = memory.comparison.first_round_for(&batch);
        memory.held.push((first_round, batch));
        self.release(memory, false);
        if !memory.held.is_empty() {
            out.set_timer(Timer::GiveUp);
        }
    }

    fn on_message(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        note: Note,
        out: &mut Outbox<Self>,
    ) {
        let memory = &mut state.volatile;
        if self.me != FROZEN {
            memory.real_time = memory.real_time.max(note.sent_at);
            memory.clock = memory.real_time;
        }
        let comparison = &mut memory.comparison;
        if let Some(message) = comparison.on_message(from, note.message, memory.clock, 0) {
            let sent_at = memory.real_time;
            out.send(from, Note { sent_at, message });
        }
        self.release(memory, false);
    }

    fn on_timer(&self, state: &mut State<Self>, timer: Timer, out: &mut Outbox<Self>) {
        let memory = &mut state.volatile;
        match timer {
            Timer::Probe => {
                let note = Note {
                    sent_at: memory.real_time,
                    message: memory.comparison.probe(memory.clock, 0),
                };
                out.broadcast(self.witnesses.others, &note);
                out.set_timer(Timer::Probe);
            }
            Timer::GiveUp => self.release(memory, true),
        }
    }

    fn delay(&self, _: &Timer) -> Range<Duration> {
        Duration::from_secs(1)..Duration::from_millis(1_001)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Bug {
    TrustsEarlierReadings,
    RefusesEveryCommand,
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
        match self {
            Self::TrustsEarlierReadings => {
                for (first_round, _) in &mut memory.held {
                    *first_round = 0;
                }
                member.release(memory, false);
            }
            Self::RefusesEveryCommand => {
                let verdict = memory.comparison.check(memory.clock, 0, member.witnesses);
                if verdict.is_err() && memory.keyspace != before.volatile.keyspace {
                    memory.keyspace = before.volatile.keyspace.clone();
                    memory.refused.push("x".into());
                }
            }
        }
        outputs
    }
}

/// Draws a member's clock beside the real time, and the fate of its commands.
fn draw(node: &Drawn<'_, Variant<Member>>) -> Picture {
    let Some(memory) = node.volatile else {
        return Picture::default();
    };
    let witnesses = node.machine.machine().witnesses;
    let agreeing = memory.comparison.agreeing(memory.clock, 0, witnesses);
    let picture = with_facts([
        Some(format!("clock {}", memory.clock)),
        Some(format!("real time {}", memory.real_time)),
        unless_zero("probe", memory.comparison.round()),
        unless_empty("agrees with", agreeing),
    ]);
    let held = memory.held.iter();
    let held = held.map(|(_, batch)| Tile::new(operation(&Operation::Batch(batch.clone()))));
    let refused = memory.refused.iter();
    let refused = refused.map(|key| Tile::new(key.escape_ascii()).colour(RED));
    picture
        .row_if_any("waiting", held)
        .row_if_any("refused", refused)
        .row_if_any("values", keyspace(&memory.keyspace))
}

fn frozen() -> World<Variant<Member>, NoGhost> {
    let all = NodeSet::first(3);
    let member = |me: NodeId| {
        let others = all.difference(me.into());
        let witnesses = Witnesses::against_a_minority(others);
        Variant::correct(Member { me, witnesses })
    };
    World::new("", all.iter().map(member).collect(), NoGhost)
        .picture(draw)
        .client_at(FROZEN, [Call::Freeze, Call::SetClock])
        .client_at(FROZEN, [Call::Lock, Call::Increment])
        .timers_fire_if(
            &format!("a member sends {ROUNDS} rounds of probes"),
            |state, timer| *timer == Timer::GiveUp || state.volatile.comparison.round() < ROUNDS,
        )
        .always(NOT_EARLY, |it| {
            it.running().all(|(_, it)| {
                let deadline = it.volatile.keyspace.deadline(&"lock".into());
                let lock = it.volatile.lock_sent_at.zip(deadline);
                lock.is_none_or(|(sent_at, deadline)| sent_at + TIME_TO_LIVE <= deadline + DRIFT)
            })
        })
        .always(ONLY_TIMED, |it| {
            it.running()
                .all(|(_, it)| !it.volatile.refused.contains(&"x".into()))
        })
        .sometimes("the lock is granted after the clock is set right", |it| {
            let deadline = Some(FAR_OFF + TIME_TO_LIVE);
            it.running()
                .any(|(_, it)| it.volatile.keyspace.deadline(&"lock".into()) == deadline)
        })
        .sometimes("the lock is refused, and the key is incremented", |it| {
            it.running().any(|(_, it)| {
                !it.volatile.refused.is_empty() && it.volatile.keyspace.get(&"x".into()).is_some()
            })
        })
        .recovers_with(
            STAMPED,
            Duration::from_secs(4),
            |it| it.running().all(|(_, it)| it.volatile.held.is_empty()),
            |it| it.despite(1, NodeId(1).into()),
        )
}

pub(super) fn worlds() -> Vec<Check> {
    vec![Check::holds(|| {
        frozen()
            .named("clocks-frozen")
            .describe("three members; one takes a lock, and is frozen with its clocks at any time")
    })]
}

pub(super) fn bugs() -> Vec<Check> {
    let seeded = |bug: Bug, summary: &str| {
        frozen()
            .with_bug(bug)
            .named(&name_of(bug))
            .describe(summary)
    };
    vec![
        Check::violates(NOT_EARLY, move || {
            let summary = "a stamp is compared only with readings from before its command";
            seeded(Bug::TrustsEarlierReadings, summary)
        }),
        Check::violates(ONLY_TIMED, move || {
            let summary = "a member whose clock is in doubt executes no command at all";
            seeded(Bug::RefusesEveryCommand, summary)
        }),
    ]
}
