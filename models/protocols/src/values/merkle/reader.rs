//! Clients that read either one entry with its proof, or the whole list, from a log that may give
//! any answer.

use quorate_protocols::values::merkle::Head;

use super::symbolic_hash::{Proven, Term};
use super::tree::Tree;
use crate::common::prelude::*;

/// A client that makes a bounded number of requests.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Reader {
    pub(super) reads_max: u64,
    pub(super) index_max: u64,
    pub(super) tree: Tree,
}

/// Answers of the log.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) enum Message {
    Entry(Proven),
    List(Head<Term>, Vec<String>),
}

/// A request of the client, which it makes when this timer fires.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) enum Timer {
    /// Reads the entry at an index.
    ReadEntry(u64),
    /// Reads all entries.
    ReadList,
}

/// Answers that the client accepted.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) enum Event {
    /// The entry at the requested index.
    Entry(u64, Proven),
    /// A root hash, and the list of entries that hashes to it.
    List(Term, Vec<String>),
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) struct Volatile {
    /// The number of answers that the client has accepted.
    pub(super) reads: u64,
    /// The request in progress.
    pub(super) request: Option<Timer>,
}

impl Machine for Reader {
    type Call = ();
    type Message = Message;
    type Timer = Timer;
    type Event = Event;
    type Durable = ();
    type Volatile = Volatile;

    fn boot(&self, (): &mut (), out: &mut Outbox<Self>) -> Volatile {
        let volatile = Volatile::default();
        self.set_timers(&volatile, out);
        volatile
    }

    fn on_call(&self, _: &mut State<Self>, (): (), _: &mut Outbox<Self>) {}

    fn on_message(
        &self,
        state: &mut State<Self>,
        _: NodeId,
        message: Message,
        out: &mut Outbox<Self>,
    ) {
        let volatile = &mut state.volatile;
        match (&volatile.request, message) {
            (Some(Timer::ReadEntry(index)), Message::Entry(proven))
                if self.tree.includes(*index, &proven) =>
            {
                self.accept(Event::Entry(*index, proven), volatile, out);
            }
            (Some(Timer::ReadList), Message::List(head, entries))
                if self.tree.head(&entries) == head =>
            {
                self.accept(Event::List(head.root, entries), volatile, out);
            }
            (None | Some(_), Message::Entry(_) | Message::List(..)) => {}
        }
    }

    fn on_timer(&self, state: &mut State<Self>, timer: Timer, out: &mut Outbox<Self>) {
        state.volatile.request = Some(timer);
        self.set_timers(&state.volatile, out);
    }

    fn delay(&self, _: &Timer) -> Range<Duration> {
        Duration::from_millis(1)..Duration::from_millis(2)
    }
}

impl Reader {
    /// Ends the request in progress with an answer.
    pub(super) fn accept(&self, answer: Event, volatile: &mut Volatile, out: &mut Outbox<Self>) {
        out.emit(answer);
        volatile.reads += 1;
        volatile.request = None;
        self.set_timers(volatile, out);
    }

    /// Sets a timer for each possible request if the client may make another one, and cancels these
    /// timers otherwise. So at most one request is in progress.
    fn set_timers(&self, volatile: &Volatile, out: &mut Outbox<Self>) {
        let entries = (0..=self.index_max).map(Timer::ReadEntry);
        for timer in entries.chain([Timer::ReadList]) {
            if volatile.request.is_none() && volatile.reads < self.reads_max {
                out.set_timer(timer);
            } else {
                out.cancel_timer(timer);
            }
        }
    }
}
