//! Worlds in which a faulty member of PBFT signs a request with a time from the future. Executing
//! that request would make keys expire early.
//!
//! Four replicas begin with a key that has a deadline. The faulty member skips every check of
//! clocks, and otherwise follows the protocol. The worlds of `pbft` cover all other Byzantine
//! behaviour. During the search, n3 takes no part, no timer fires, and the view does not change.
//! These bounds are lifted in the fault-free runs that check progress.

use quorate_checker::bounds::Bound;
use quorate_checker::ghost::NoGhost;
use quorate_consensus::pbft::{self, Event, Message, Pbft, Sizes, Timer, Watermarks};
use quorate_values::kv::{Operation, RequestId};
use quorate_values::transaction::{Action, Batch, Condition, Expiry};
use quorate_values::wall_clock::Comparison;

use crate::pbft::{Symbolic, picture};
use crate::prelude::*;

const NO_FUTURE: Promise = Promise {
    name: "no time from the future is executed",
    meaning: "No correct replica executes a request whose time is far enough ahead to expire a \
        live key.",
};
const SERVED: Promise = Promise {
    name: "members with right clocks are served",
    meaning: "Once faults end, the members whose clocks are right have their requests served.",
};

const REAL_TIME: u64 = 100;
const TOLERANCE: u64 = 10;
/// The deadline of the key, which is after the latest time that a backup accepts from the primary.
const DEADLINE: u64 = REAL_TIME + 3 * TOLERANCE + 1;
const SILENT: NodeId = NodeId(3);

type Replica = Pbft<Symbolic>;
type Model = World<Variant<Replica>, NoGhost>;

/// The server around a replica. The server drops messages whose times are too far from its own
/// clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Host {
    Correct,
    ChecksNothing,
    /// A seeded bug: the times in the primary's pre-prepares are not checked.
    TrustsThePrimary,
}

impl Modification<Replica> for Host {
    fn boot(
        &self,
        correct: &dyn Fn(&mut pbft::Durable, &mut Outbox<Replica>) -> pbft::Volatile,
        durable: &mut pbft::Durable,
        out: &mut Outbox<Replica>,
    ) -> pbft::Volatile {
        let set = Action::Set {
            value: "1".into(),
            condition: Condition::Always,
            expiry: Expiry::At(DEADLINE),
        };
        durable.service.values.execute(&at(REAL_TIME, "x", set));
        correct(durable, out)
    }

    fn modify_input(
        &self,
        replica: &Replica,
        state: &mut State<Replica>,
        input: Input<Replica>,
        _: &mut Outbox<Replica>,
    ) -> Option<Input<Replica>> {
        let Input::Message { message, .. } = &input else {
            return Some(input);
        };
        let is_checked = match self {
            Self::Correct => true,
            Self::ChecksNothing => false,
            Self::TrustsThePrimary => !matches!(message, Message::PrePrepare { .. }),
        };
        let proposal = replica.proposal(state, message).filter(|_| is_checked);
        let witnesses = replica.clock_witnesses();
        let admits = |it| Comparison::new(TOLERANCE).admits(it, REAL_TIME, 0, witnesses);
        proposal.is_none_or(admits).then_some(input)
    }

    fn modifies_outputs(&self) -> bool {
        false
    }
}

#[derive(Clone, Copy, Debug)]
struct Bounds {
    me: NodeId,
}

impl Bound<Replica> for Bounds {
    fn describe(&self) -> String {
        format!("no timer fires, {SILENT} gets no message, and no answer reaches a client")
    }

    fn is_beyond(&self, _: &State<Replica>, _: &Timer) -> bool {
        true
    }

    /// Loses all messages to n3. Answers to clients are lost as well, since no property here looks
    /// at them.
    fn is_lost(&self, _: NodeId, message: &Message) -> bool {
        self.me == SILENT || matches!(message, Message::Answer(_))
    }
}

fn at(now: u64, key: &str, action: Action) -> Operation {
    let steps = [(key.into(), action)];
    Operation::Batch(Batch::new(now, [steps.into()].into()))
}

/// A write to `y`, which is not the key with the deadline.
fn write(client: u64, now: u64) -> pbft::Call {
    pbft::Call {
        call_id: client,
        request_id: RequestId::new(client, 1),
        operation: at(now, "y", Action::Increment(1)),
    }
}

/// A world in which the `faulty` member signs one request with the latest time that every replica
/// accepts, and one with a time after the deadline.
fn world(faulty: NodeId, others: Host) -> Model {
    let sizes = Sizes::of(4);
    let watermarks = Watermarks {
        interval: 8,
        window: 16,
    };
    let replica = |me| {
        let host = if me == faulty {
            Host::ChecksNothing
        } else {
            others
        };
        let replica = Pbft {
            orders_max: 1,
            ..Pbft::new(me, sizes, watermarks, Symbolic::Checked)
        };
        Variant::correct(replica)
            .within(Bounds { me })
            .bounded("every disk begins with a key that has a deadline", host)
    };
    let correct = sizes.replicas.difference(faulty.into());
    World::new("", sizes.replicas.iter().map(replica).collect(), NoGhost)
        .picture(picture::draw)
        .client_at(faulty, [write(1, REAL_TIME + TOLERANCE)])
        .client_at(faulty, [write(2, DEADLINE + 1)])
        .always(NO_FUTURE, move |it| {
            let mut disks = it.durable_states().filter(|(node, _)| *node != faulty);
            disks.all(|(_, durable)| durable.service.values.get(&"x".into()).is_some())
        })
        .sometimes("a time within the tolerance is executed", |it| {
            it.durable_states()
                .any(|(_, durable)| 0 < durable.service.executed.0)
        })
        .recovers_with(
            SERVED,
            Duration::from_secs(10),
            |_| true,
            |it| {
                let is_reply = |event: &Event| matches!(event, Event::Replied { call_id: 3, .. });
                it.then_serves(correct, write(3, REAL_TIME), is_reply)
                    .despite(1, faulty.into())
                    .without_history()
                    .without_messages()
            },
        )
        .never(kind!(deliver Message::Answer))
        .never(kind!(fire Timer::Resend))
        .never(kind!(fire Timer::Retry))
        .never(kind!(fire Timer::Suspect))
}

pub(super) fn worlds() -> Vec<Check> {
    vec![
        Check::holds_by_subsumption(|| {
            world(NodeId(2), Host::Correct)
                .named("pbft-backup-from-future")
                .describe("four replicas of PBFT; a backup signs a request from the future")
        }),
        Check::holds_by_subsumption(|| {
            world(NodeId(0), Host::Correct)
                .named("pbft-primary-from-future")
                .describe("four replicas of PBFT; the primary orders a request from the future")
        }),
    ]
}

pub(super) fn bugs() -> Vec<Check> {
    vec![
        Check::violates(NO_FUTURE, || {
            world(NodeId(2), Host::ChecksNothing)
                .compared_with(world(NodeId(2), Host::Correct))
                .named("pbft-takes-any-time")
                .describe("replicas rely on each member to check its own clock")
        }),
        Check::violates(NO_FUTURE, || {
            world(NodeId(0), Host::TrustsThePrimary)
                .compared_with(world(NodeId(0), Host::Correct))
                .named("pbft-trusts-time-of-primary")
                .describe("replicas check the times of requests, but not those of orders")
        }),
    ]
}
