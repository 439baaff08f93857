//! The refinement mapping: the meaning of gossip's states, messages and replies in the terms of
//! `gossip.spec`.
//!
//! Each key is an instance of the specification. An update also speaks of the keys that it does not
//! name: it says that none of their writes in its interval is needed. So one further instance
//! stands for all keys that a step neither names nor changes, and that have no stored write in such
//! an interval. What else the node stores for those keys makes no difference to the step.
//!
//! An *update* carries the writes of one origin node in an interval of logical time. *Sweeps* find
//! out which tombstones can be removed: neighbours in a spanning tree send each other *reports* of
//! the writes that the members on their side have seen. A time is *closed* for a member if it will
//! make no further write up to that time.

use quorate_checker::refinement::{StateRef, Step};
use quorate_protocols::storage::gossip::{
    self, Batch, Call, Cell, Conflicts, Event, Gossip, Key, Message, Side, Tally, Update,
};
use quorate_protocols::values::clock::{Dot, Vector, Version};
use quorate_protocols::values::group::Group;
use quorate_prover::{Abstraction, Refinement, Trusted, Value, View, encoded, hashed};
pub use quorate_specs::GOSSIP as SPECIFICATION;

use crate::common::prelude::*;

type Write = Version<gossip::Value>;

/// Checks that [`Gossip`] refines [`SPECIFICATION`], with either way of resolving conflicts.
pub(super) fn refinement() -> Refinement<OneKey> {
    Refinement::new(&SPECIFICATION, |step: &Step<'_, Gossip>| {
        let keys = keys(step).into_iter().map(Some).chain([None]);
        keys.map(|key| OneKey::new(key, step)).collect::<Vec<_>>()
    })
    .allow_untaken_actions()
}

/// One key, during one step of one node.
#[derive(Hash)]
pub(super) struct OneKey {
    /// `None` stands for any key that the step does not concern.
    key: Option<Key>,
    me: NodeId,
    members: Group,
    radix: u8,
    conflicts: Conflicts,
    /// The writes of the key that occur in the step, by their names in the specification.
    writes: BTreeMap<Value, Write>,
    /// The versions that the node had before the step, which include those of earlier batches.
    fetched: Cell,
    /// The value that the step's client request writes to the key. The specification is told of no
    /// other request, so a write can be made only in the step of its request.
    requested: Option<Value>,
}

impl Abstraction for OneKey {
    type Machine = Gossip;

    /// The last batch of an answer leaves out the keys of the earlier ones, and does not say which
    /// those were. Its receiver is trusted to have stored them. A step knows only its own client
    /// request.
    const TRUSTED: &'static [Trusted] = &[Trusted::Name("obsolete"), Trusted::Name("requested")];

    fn instance(&self) -> Value {
        hashed(&self.key)
    }

    fn state(&self, state: &StateRef<'_, Gossip>, view: &mut View<'_>) {
        let seen = &state.durable.seen;
        for (origin, time) in seen.iter() {
            view.local("seen", (origin, time));
        }
        for write in self.stored(state).into_iter().flat_map(Cell::versions) {
            view.local("holds", self.name(write));
            view.fact("written", self.name(write));
        }
        let Some(volatile) = state.volatile else {
            return;
        };
        for update in volatile.unacknowledged.values() {
            self.add_update(update, view);
        }
        let sweep = &volatile.sweep;
        for (neighbour, side) in &sweep.sides {
            self.add_side((*neighbour, self.me), *side, seen, view);
        }
        for (neighbour, (side, seen)) in &sweep.pending {
            let news = news(*side, sweep.side(*neighbour));
            self.add_side((*neighbour, self.me), news, seen, view);
        }
        self.add_tally(sweep.stable, &sweep.tally, seen, view);
    }

    fn message(&self, from: NodeId, to: NodeId, message: &Message, view: &mut View<'_>) {
        match message {
            Message::Delta(update, Batch::Until(_)) => self.add_writes(update, view),
            Message::Delta(update, Batch::Last) if self.sent(update).is_none() => {
                if to == self.me {
                    add_gaps(update, self.fetched.versions(), view);
                }
            }
            Message::Push(update) | Message::Delta(update, _) => self.add_update(update, view),
            Message::Report { known, side, seen } => {
                self.add_side((from, to), news(*side, *known), seen, view);
            }
            Message::Tally {
                stable,
                tally,
                written,
            } => self.add_tally(*stable, tally, written, view),
            // These only decide who sends what, and when.
            Message::Ack(_)
            | Message::Summary(_)
            | Message::Digest(_)
            | Message::Fetch { .. }
            | Message::Sweep { .. }
            | Message::Poll { .. } => {}
        }
    }

    fn event(&self, event: &Event, step: &Step<'_, Gossip>, view: &mut View<'_>) {
        if let Some(write) = self.acknowledged(event, step) {
            view.fact("written", self.name(&write));
        }
        if let (Event::Got { values, .. }, Some(Call::Get { key, .. })) = (event, step.call)
            && self.key.as_ref() == Some(key)
        {
            self.add_reply(values, view);
        }
    }

    fn relation(&self, name: &str, arguments: &[Value]) -> Option<bool> {
        if name == "last_writer_wins" {
            return Some(self.conflicts == Conflicts::LastWriterWins);
        }
        let write = self.writes.get(arguments.first()?)?;
        match name {
            "tombstone" => Some(write.value.is_none()),
            "requested" => Some(self.requested == Some(hashed(&write.value))),
            _ => None,
        }
    }

    fn function(&self, name: &str, arguments: &[Value]) -> Option<Value> {
        let write = self.writes.get(arguments.first()?)?;
        let result = match (name, arguments) {
            ("value", _) => return Some(hashed(&write.value)),
            ("origin", _) => write.dot.node.0,
            ("time", _) => write.dot.counter,
            ("past", &[_, node]) => self.past(write, NodeId(node.try_into().ok()?)),
            _ => return None,
        };
        Some(result.into())
    }
}

impl OneKey {
    fn new(key: Option<&Key>, step: &Step<'_, Gossip>) -> Self {
        let written = step.call.and_then(write_of);
        let requested = written.filter(|(named, _)| key == Some(*named));
        let mut this = Self {
            key: key.cloned(),
            me: step.node,
            members: step.machine.members.clone(),
            radix: step.machine.radix,
            conflicts: step.machine.conflicts,
            writes: BTreeMap::new(),
            fetched: Cell::default(),
            requested: requested.map(|(_, value)| hashed(&value)),
        };
        let stored = [&step.before, &step.after].map(|state| this.stored(state));
        let updates = exchanged(step).chain(kept(step));
        let sent = updates.map(|update| this.sent(update));
        let cells = stored.into_iter().chain(sent).flatten();
        let events = step.events.iter();
        let acknowledged = events.filter_map(|event| this.acknowledged(event, step));
        let writes = cells.flat_map(Cell::versions).cloned().chain(acknowledged);
        this.writes = writes.map(|write| (this.name(&write), write)).collect();
        this.fetched = this.stored(&step.before).cloned().unwrap_or_default();
        this
    }

    fn stored<'a>(&self, state: &StateRef<'a, Gossip>) -> Option<&'a Cell> {
        state.durable.cells.get(self.key.as_ref()?)
    }

    fn sent<'a>(&self, update: &'a Update) -> Option<&'a Cell> {
        let key = self.key.as_ref()?;
        let (_, cell) = update.cells.iter().find(|(named, _)| named == key)?;
        Some(cell)
    }

    /// The write of this key that a reply acknowledges, as its client knows it.
    fn acknowledged(&self, event: &Event, step: &Step<'_, Gossip>) -> Option<Write> {
        let Event::Done { dot, past, .. } = event else {
            return None;
        };
        let (key, value) = write_of(step.call?)?;
        (self.key.as_ref() == Some(key)).then(|| Version {
            dot: *dot,
            past: past.clone(),
            value: value.cloned(),
        })
    }

    /// A write as a member of the sort `write`. If the last writer wins, the field `past` is a
    /// node's own note of the losers, and no part of the write.
    fn name(&self, write: &Write) -> Value {
        let past = (self.conflicts == Conflicts::Siblings).then_some(&write.past);
        encoded("write", hashed(&(write.dot, past, &write.value)), write)
    }

    /// The time up to which `write` overwrites the writes of `node`.
    fn past(&self, write: &Write, node: NodeId) -> u64 {
        match self.conflicts {
            Conflicts::Siblings => write.past.get(node),
            // Of two writes with one time, that of the higher node wins.
            Conflicts::LastWriterWins if node < write.dot.node => write.dot.counter,
            Conflicts::LastWriterWins => write.dot.counter.saturating_sub(1),
        }
    }

    /// Adds the values that a get returns, and that it leaves out all others that the step knows.
    fn add_reply(&self, values: &[String], view: &mut View<'_>) {
        for value in values {
            view.fact("returned", (self.me, hashed(&Some(value))));
        }
        for write in self.writes.values() {
            if write
                .value
                .as_ref()
                .is_none_or(|value| !values.contains(value))
            {
                view.fact("omitted", (self.me, hashed(&write.value)));
            }
        }
    }

    fn add_writes(&self, update: &Update, view: &mut View<'_>) {
        for write in self.sent(update).into_iter().flat_map(Cell::versions) {
            view.fact("written", self.name(write));
        }
    }

    /// Adds an update that claims to have all that matters from its interval.
    fn add_update(&self, update: &Update, view: &mut View<'_>) {
        self.add_writes(update, view);
        add_gaps(update, self.sent(update).map_or(&[], Cell::versions), view);
    }

    /// Adds a report on the members that lie behind `from`, as `to` sees the tree of the sweeps.
    /// `seen` has the last write of each of them before the time that is closed.
    fn add_side(
        &self,
        (from, to): (NodeId, NodeId),
        side: Side,
        seen: &Vector,
        view: &mut View<'_>,
    ) {
        let members = self.members.ids().iter().copied();
        for member in members.filter(|member| self.towards(to, *member) == Some(from)) {
            add_closed(member, side.closed, seen, view);
            add_acknowledged(member, side.acknowledged, view);
        }
    }

    fn add_tally(&self, stable: u64, tally: &Tally, seen: &Vector, view: &mut View<'_>) {
        for (member, closed) in tally.closed.iter() {
            add_closed(member, closed, seen, view);
        }
        for &member in self.members.ids() {
            add_acknowledged(member, stable.max(tally.acknowledged.get(member)), view);
        }
    }

    /// The neighbour of `from` on the path to `to`, in the tree of the sweeps.
    fn towards(&self, from: NodeId, to: NodeId) -> Option<NodeId> {
        let root = *self.members.ids().first()?;
        let parent = |node: &NodeId| self.members.parent(self.radix, root, *node);
        let mut ancestors = std::iter::successors(Some(to), parent);
        let below = ancestors.find(|node| *node == from || parent(node) == Some(from));
        below.or(parent(&from))
    }
}

/// Adds that the writes in the interval of `update` are obsolete, except these `versions`.
fn add_gaps(update: &Update, versions: &[Write], view: &mut View<'_>) {
    let within = versions.iter().filter(|write| is_within(write, update));
    let mut start = update.after;
    for end in within
        .map(|write| write.dot.counter)
        .chain([update.upto + 1])
    {
        if start + 1 < end {
            view.fact("obsolete", (update.origin, start, end - 1));
        }
        start = end;
    }
}

/// Adds that `member` has no write up to the time `closed`, other than those in `seen`.
fn add_closed(member: NodeId, closed: u64, seen: &Vector, view: &mut View<'_>) {
    if seen.get(member) < closed {
        view.fact("silent", (member, seen.get(member), closed));
    }
}

fn add_acknowledged(member: NodeId, time: u64, view: &mut View<'_>) {
    if time > 0 {
        view.fact("acknowledged", (member, time));
    }
}

/// The part of a report that goes beyond what its receiver knew. The rest is only an echo.
fn news(side: Side, known: Side) -> Side {
    let if_later = |time: u64, known: u64| if time > known { time } else { 0 };
    Side {
        closed: if_later(side.closed, known.closed),
        acknowledged: if_later(side.acknowledged, known.acknowledged),
    }
}

/// The key and the value that a client request writes.
fn write_of(call: &Call) -> Option<(&Key, Option<&String>)> {
    match call {
        Call::Put { key, value, .. } => Some((key, Some(value))),
        Call::Delete { key, .. } => Some((key, None)),
        Call::Get { .. } => None,
    }
}

fn update_in(message: &Message) -> Option<&Update> {
    if let Message::Push(update) | Message::Delta(update, _) = message {
        return Some(update);
    }
    None
}

/// The updates that a step receives or sends.
fn exchanged<'a>(step: &Step<'a, Gossip>) -> impl Iterator<Item = &'a Update> {
    let messages = step.received.iter().chain(&step.sent);
    messages.filter_map(|(_, message)| update_in(message))
}

/// The updates that a node keeps before or after a step, to push them again.
fn kept<'a>(step: &Step<'a, Gossip>) -> impl Iterator<Item = &'a Update> {
    let states = step.before.volatile.into_iter().chain(step.after.volatile);
    states.flat_map(|volatile| volatile.unacknowledged.values())
}

/// True if `write` is one of those for whose origin and interval `update` speaks.
fn is_within(write: &Write, update: &Update) -> bool {
    let Dot { node, counter } = write.dot;
    node == update.origin && update.after < counter && counter <= update.upto
}

/// The keys that a step names or changes, and those that an update of the step should name.
fn keys<'a>(step: &Step<'a, Gossip>) -> BTreeSet<&'a Key> {
    let before = &step.before.durable.cells;
    let after = &step.after.durable.cells;
    let mut keys = BTreeSet::new();
    if let Some(Call::Put { key, .. } | Call::Delete { key, .. } | Call::Get { key, .. }) =
        step.call
    {
        keys.insert(key);
    }
    keys.extend(after.changed_since(before).map(|(key, _)| key));
    keys.extend(after.removed_since(before));
    for update in exchanged(step).collect::<BTreeSet<_>>() {
        keys.extend(update.cells.iter().map(|(key, _)| key));
        for (key, cell) in after {
            if cell
                .versions()
                .iter()
                .any(|version| is_within(version, update))
            {
                keys.insert(key);
            }
        }
    }
    keys
}
