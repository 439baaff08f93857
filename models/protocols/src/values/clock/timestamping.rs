//! Processes that timestamp their events and send the timestamps to each other.

use quorate_machine::Value;
use quorate_protocols::values::clock::{Hybrid, HybridTime, Lamport, Relation, Stamp, Vector};

use crate::common::prelude::*;

/// The use of a logical clock: its rules for events, and the order of its timestamps.
pub(super) trait Rules:
    Clone + fmt::Debug + Default + Eq + std::hash::Hash + Send + Sync + 'static
{
    type Clock: Value + Default;
    type Stamp: Value;

    /// Timestamps a local event of `me`, or the sending of a message. `now` is the physical time.
    fn tick(&self, clock: &mut Self::Clock, me: NodeId, now: u64) -> Option<Self::Stamp>;

    /// Timestamps the receipt of a message, or refuses the message.
    fn receive(
        &self,
        clock: &mut Self::Clock,
        me: NodeId,
        now: u64,
        sent: &Self::Stamp,
    ) -> Option<Self::Stamp>;

    /// The order of two events by their timestamps. Default: a total order.
    fn compare(&self, one: &Self::Stamp, other: &Self::Stamp) -> Relation {
        match one.cmp(other) {
            std::cmp::Ordering::Less => Relation::Before,
            std::cmp::Ordering::Equal => Relation::Equal,
            std::cmp::Ordering::Greater => Relation::After,
        }
    }

    /// Requires that the timestamps of the `causes` of `event` justify the counter in its `stamp`.
    /// Only hybrid clocks have such a counter, so the default requires nothing.
    fn check_counter(
        event: EventId,
        stamp: &Self::Stamp,
        causes: &mut dyn Iterator<Item = &Self::Stamp>,
    ) -> Result<(), Evidence> {
        let _ = (event, stamp, causes);
        Ok(())
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct LamportRules;

impl Rules for LamportRules {
    type Clock = Lamport;
    type Stamp = Stamp;

    fn tick(&self, clock: &mut Lamport, me: NodeId, _: u64) -> Option<Stamp> {
        clock.tick(me).ok()
    }

    fn receive(&self, clock: &mut Lamport, me: NodeId, _: u64, sent: &Stamp) -> Option<Stamp> {
        clock.receive(me, *sent).ok()
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct VectorRules {
    /// A seeded bug. No handler compares vectors, so no closure around one can make this mistake.
    pub(super) equal_is_concurrent: bool,
}

impl Rules for VectorRules {
    type Clock = Vector;
    type Stamp = Vector;

    fn tick(&self, clock: &mut Vector, me: NodeId, _: u64) -> Option<Vector> {
        clock.tick(me).ok()?;
        Some(clock.clone())
    }

    fn receive(&self, clock: &mut Vector, me: NodeId, _: u64, sent: &Vector) -> Option<Vector> {
        clock.receive(me, sent).ok()?;
        Some(clock.clone())
    }

    fn compare(&self, one: &Vector, other: &Vector) -> Relation {
        if self.equal_is_concurrent && one == other {
            return Relation::Concurrent;
        }
        one.compare(other)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct HybridRules {
    /// The maximum amount by which a message's timestamp may be ahead of the receiver's physical
    /// clock. By default there is no limit.
    pub(super) drift_max: u64,
}

impl Default for HybridRules {
    fn default() -> Self {
        let drift_max = u64::MAX;
        Self { drift_max }
    }
}

impl Rules for HybridRules {
    type Clock = Hybrid;
    type Stamp = HybridTime;

    fn tick(&self, clock: &mut Hybrid, _: NodeId, now: u64) -> Option<HybridTime> {
        clock.tick(now).ok()
    }

    fn receive(
        &self,
        clock: &mut Hybrid,
        _: NodeId,
        now: u64,
        sent: &HybridTime,
    ) -> Option<HybridTime> {
        clock.receive(now, *sent, self.drift_max).ok()
    }

    /// Checks Corollary 3 of the paper on hybrid clocks (Kulkarni et al.): if the counter is k,
    /// then a chain of k events with the same physical part led to this event. At physical time 0,
    /// the initial value of the clocks counts as one of those events.
    fn check_counter(
        event: EventId,
        stamp: &HybridTime,
        causes: &mut dyn Iterator<Item = &HybridTime>,
    ) -> Result<(), Evidence> {
        let HybridTime { physical, counter } = *stamp;
        let sharing = causes.filter(|cause| cause.physical == physical);
        let counter_max = usize::from(physical == 0) + sharing.count();
        require!(
            counter as usize <= counter_max,
            "{event:?} has the timestamp {stamp:?}, but its causes with the physical part \
             {physical} justify a counter of at most {counter_max}."
        )
    }
}

/// A process that timestamps its events.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Process<R> {
    pub(super) me: NodeId,
    pub(super) nodes: NodeSet,
    /// The maximum number of events at each node, including receipts.
    pub(super) events_max: u64,
    /// The last value of the physical clocks, which start at 0.
    pub(super) physical_time_max: u64,
    /// A physical clock may be set back to 0 whenever it shows its highest value so far.
    pub(super) is_set_back: bool,
    pub(super) rules: R,
}

/// The `number`-th event at `node`, from 1.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) struct EventId {
    pub(super) node: NodeId,
    pub(super) number: u64,
}

impl fmt::Debug for EventId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}#{}", self.node, self.number)
    }
}

/// A message with its timestamp. It also names the event that sent it, from which the properties
/// compute the happened-before relation.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) struct Message<S> {
    pub(super) sent: EventId,
    pub(super) stamp: S,
}

/// The spontaneous steps of a process.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) enum Step {
    /// An event that sends a message to all other processes. If all copies are lost, this amounts
    /// to a local event.
    Send,
    /// The physical clock advances by one.
    Advance,
    /// The physical clock is set back to 0.
    SetBack,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) enum Event<S> {
    Stamped {
        event: EventId,
        /// The sending of the message, if the event is a receipt.
        cause: Option<EventId>,
        stamp: S,
    },
    /// The message sent by this event was refused.
    Refused(EventId),
}

/// The state that survives a crash: the disk and the physical clock.
#[derive(
    Clone,
    Debug,
    Default,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Serialize,
    Deserialize,
    quorate_machine::Durable,
)]
pub(super) struct Durable<C> {
    /// The number of events so far.
    pub(super) events: u64,
    pub(super) clock: C,
    /// The physical time. `latest` is its highest value so far.
    pub(super) now: u64,
    pub(super) latest: u64,
}

impl<R: Rules> Machine for Process<R> {
    type Call = ();
    type Message = Message<R::Stamp>;
    type Timer = Step;
    type Event = Event<R::Stamp>;
    type Durable = Durable<R::Clock>;
    type Volatile = ();

    fn boot(&self, durable: &mut Durable<R::Clock>, out: &mut Outbox<Self>) {
        self.set_timers(durable, out);
    }

    fn on_call(&self, _: &mut State<Self>, (): (), _: &mut Outbox<Self>) {}

    fn on_message(
        &self,
        state: &mut State<Self>,
        _: NodeId,
        Message { sent, stamp }: Message<R::Stamp>,
        out: &mut Outbox<Self>,
    ) {
        let durable = &mut state.durable;
        if durable.events >= self.events_max {
            return;
        }
        let rules = &self.rules;
        match rules.receive(&mut durable.clock, self.me, durable.now, &stamp) {
            Some(stamp) => {
                self.on_event(durable, Some(sent), stamp, out);
            }
            None => out.emit(Event::Refused(sent)),
        }
    }

    fn on_timer(&self, state: &mut State<Self>, step: Step, out: &mut Outbox<Self>) {
        let durable = &mut state.durable;
        match step {
            Step::Send => {
                let stamp = self.rules.tick(&mut durable.clock, self.me, durable.now);
                if let Some(stamp) = stamp {
                    let sent = self.on_event(durable, None, stamp.clone(), out);
                    let others = self.nodes.difference(self.me.into());
                    out.broadcast(others, &Message { sent, stamp });
                }
            }
            Step::Advance => {
                durable.now += 1;
                durable.latest = durable.latest.max(durable.now);
                self.set_timers(durable, out);
            }
            Step::SetBack => {
                durable.now = 0;
                self.set_timers(durable, out);
            }
        }
    }

    fn delay(&self, _: &Step) -> Range<Duration> {
        Duration::from_millis(1)..Duration::from_millis(2)
    }
}

impl<R: Rules> Process<R> {
    fn on_event(
        &self,
        durable: &mut Durable<R::Clock>,
        cause: Option<EventId>,
        stamp: R::Stamp,
        out: &mut Outbox<Self>,
    ) -> EventId {
        durable.events += 1;
        let event = EventId {
            node: self.me,
            number: durable.events,
        };
        out.emit(Event::Stamped {
            event,
            cause,
            stamp,
        });
        self.set_timers(durable, out);
        event
    }

    /// Sets the timers of the steps that are within the bounds.
    fn set_timers(&self, durable: &Durable<R::Clock>, out: &mut Outbox<Self>) {
        let Durable {
            events,
            now,
            latest,
            ..
        } = *durable;
        for (step, is_possible) in [
            (Step::Send, events < self.events_max),
            (Step::Advance, now < self.physical_time_max),
            (Step::SetBack, self.is_set_back && 0 < now && now == latest),
        ] {
            if is_possible {
                out.set_timer(step);
            } else {
                out.cancel_timer(step);
            }
        }
    }
}
