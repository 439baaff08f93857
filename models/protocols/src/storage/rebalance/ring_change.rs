//! The meaning of stages, streams and ballots in the terms of `ring-change.spec`.
//!
//! Each [`Field`] of each key is an instance of the specification. A node knows the rings only of
//! the stages that it passes, and takes them for those of all nodes. That all nodes learn the same
//! steps is a property of its own.
//!
//! A node's *stage* is the ring's epoch together with the last phase of a ring change (announced,
//! switched or settled) that the node has learned. A *stream* copies keys to a node that gains
//! them.

use quorate_checker::refinement::{StateRef, Step};
use quorate_protocols::storage::database::{self, Cell, Key, OperationId, Phase, Promise, Task};
use quorate_protocols::storage::rebalance::{
    self, Log, Message, Proposal, Rebalance, Round, Stage, Stream,
};
use quorate_prover::{
    Abstraction, Argument as _, Quorum, Refinement, Suggestions, Trusted, Value, View, encoded,
    hashed,
};
pub use quorate_specs::RING_CHANGE;

use crate::common::prelude::*;
use crate::storage::database::abstraction::{instances, stamp};

/// The refinement check for a ring that can change.
///
/// A stream must bring a node even the keys that it has never heard of. So each step of a change is
/// also checked for the `keys`, which should be those that clients use.
pub(super) fn refinement(keys: Vec<Key>) -> Refinement<OneField> {
    Refinement::new(&RING_CHANGE, move |step: &Step<'_, Rebalance>| {
        if step.machine.nodes.is_empty() {
            return Vec::new();
        }
        let inner = instances::database_part(step, &step.machine.database);
        let (mut names, _) = instances::concerned(&inner);
        let messages = || {
            step.received
                .iter()
                .chain(&step.sent)
                .map(|(_, message)| *message)
        };
        let is_of_change =
            |message: &Message| !matches!(message, Message::Database { .. } | Message::Poll { .. });
        if step.before.volatile.is_none() || messages().any(is_of_change) {
            let disk = &step.after.durable.database;
            names.extend(
                keys.iter()
                    .chain(disk.table.cells.keys())
                    .chain(disk.promises.keys()),
            );
        }
        let views = views(step);
        let fields = |key: &Key| {
            [Field::Promised, Field::Accepted, Field::Stored].map(|field| OneField {
                field,
                key: key.clone(),
                me: step.node,
                nodes: step.nodes,
                stages: views
                    .iter()
                    .map(|(number, view)| Rings::of(*number, view, key))
                    .collect(),
                first: step.machine.first.epoch().0,
                keeps_the_log: [Log::Members, Log::Node(step.node)].contains(&step.machine.log),
                operations: instances::operations(&inner, key),
            })
        };
        names.into_iter().flat_map(fields).collect()
    })
    .allow_untaken_actions()
}

/// A stamp that a replica keeps for a key, and that only grows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Field {
    Promised,
    Accepted,
    Stored,
}

impl Field {
    fn of(self, cell: Option<&Cell>, promise: Option<&Promise>) -> Value {
        stamp(match self {
            Self::Promised => promise.map(|promise| promise.promised),
            Self::Accepted => promise
                .and_then(|promise| promise.accepted.as_ref())
                .map(|accepted| accepted.ballot),
            Self::Stored => cell.and_then(Cell::stamp),
        })
    }

    /// The stamp that a promise of this ballot shows.
    fn shown(
        self,
        ballot: Value,
        accepted: Option<&database::Accepted>,
        stored: Option<&database::Version>,
    ) -> Value {
        match self {
            Self::Promised => ballot,
            Self::Accepted => stamp(accepted.map(|accepted| accepted.ballot)),
            Self::Stored => stamp(stored.map(|version| version.stamp)),
        }
    }
}

/// The replicas of a key in one stage.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Rings {
    stage: u64,
    replicas: NodeSet,
    incoming: NodeSet,
}

impl Rings {
    fn of(stage: u64, view: &rebalance::View, key: &str) -> Self {
        Self {
            stage,
            replicas: view.readers(key),
            incoming: view.writers(key).new,
        }
    }

    fn gains(self, node: NodeId) -> bool {
        self.incoming.contains(node) && !self.replicas.contains(node)
    }
}

/// The value of a stage, where the `first` epoch begins with 0.
fn number(stage: Stage, first: u64) -> u64 {
    let number = 3 * stage.epoch.0.saturating_sub(first) + stage.step as u64;
    encoded("stage", number.into(), &stage);
    number
}

/// The views that a node has in a step, each with the number of its stage. An abort passes through
/// a stage with the old ring.
fn views(step: &Step<'_, Rebalance>) -> Vec<(u64, rebalance::View)> {
    let [mut view, last] =
        [&step.before, &step.after].map(|state| step.machine.view(state.durable));
    let first = step.machine.first.epoch().0;
    let mut views = Vec::new();
    loop {
        let stage = view.stage();
        views.push((number(stage, first), view.clone()));
        if stage >= last.stage() {
            return views;
        }
        // Only a node of the log takes several steps at once, and it records their proposals.
        let changes = &step.after.durable.changes;
        let next = view
            .advanced(changes.get(&stage).copied())
            .filter(|_| !changes.is_empty())
            .unwrap_or_else(|| last.clone());
        if number(next.stage(), first) > number(stage, first) + 1 {
            views.push((number(stage, first) + 1, next.clone()));
        }
        view = next;
    }
}

/// The abstraction of one field of one key, in one step of one node.
#[derive(Debug)]
pub(super) struct OneField {
    field: Field,
    key: Key,
    me: NodeId,
    nodes: NodeSet,
    /// The stages that the node is in during the step.
    stages: Vec<Rings>,
    /// The epoch of the first ring.
    first: u64,
    keeps_the_log: bool,
    /// The operations on this key, with their coordinators. An answer names only its operation.
    operations: Vec<(NodeId, OperationId)>,
}

/// The other fields only decide what the views contain.
impl std::hash::Hash for OneField {
    fn hash<H: std::hash::Hasher>(&self, hasher: &mut H) {
        self.stages.hash(hasher);
    }
}

impl OneField {
    /// The rings of a stage. No action reads those of a stage that the node is not in.
    fn rings(&self, stage: Value) -> Rings {
        let known = self
            .stages
            .iter()
            .find(|known| Value::from(known.stage) == stage);
        *known.unwrap_or(&self.stages[0])
    }

    fn add_ready(&self, node: NodeId, stage: u64, view: &mut View<'_>) {
        let rings = self.rings(stage.into());
        if rings.stage == stage && rings.gains(node) {
            view.fact("ready", (node, stage));
        }
    }

    /// Adds the facts that a proposal of this step after `stage` implies. Only the switch of reads
    /// implies any.
    fn add_step(&self, stage: Stage, proposal: Option<Proposal>, view: &mut View<'_>) {
        if stage.step == rebalance::Step::Announced && proposal.is_none() {
            view.fact("streamed", number(stage, self.first));
        }
    }

    fn add_phase(&self, stage: u64, ballot: Value, phase: &Phase, view: &mut View<'_>) {
        if let Phase::Prepare {
            promised,
            accepted,
            version,
            ..
        } = phase
        {
            let latest = self
                .field
                .shown(ballot, accepted.as_ref(), version.as_ref());
            promised
                .iter()
                .for_each(|node| view.fact("shows", (node, stage, latest)));
        } else if let (Field::Accepted, Phase::Recall { .. } | Phase::Propose { .. }) =
            (self.field, phase)
        {
            view.fact("found", (stage, ballot));
        }
        let answered = match (self.field, phase) {
            (Field::Promised, Phase::Prepare { promised, .. }) => *promised,
            (Field::Accepted, Phase::Propose { accepted, .. }) => *accepted,
            (Field::Promised, Phase::Recall { .. } | Phase::Propose { .. })
            | (Field::Accepted, Phase::Commit { .. }) => {
                return view.fact("complete", (stage, ballot));
            }
            _ => return,
        };
        answered
            .iter()
            .for_each(|node| view.fact("stored", (node, stage, ballot)));
    }

    fn add_database(
        &self,
        from: NodeId,
        to: NodeId,
        stage: u64,
        message: &database::Message,
        view: &mut View<'_>,
    ) {
        use database::Message::{Accepted, Commit, Promised, Propose};
        if let Promised {
            operation,
            ballot,
            accepted,
            version,
            ..
        } = message
            && self.operations.contains(&(to, *operation))
        {
            let shown = self
                .field
                .shown(stamp(*ballot), accepted.as_ref(), version.as_ref());
            view.fact("shows", (from, stage, shown));
        }
        match (self.field, message) {
            (
                Field::Promised,
                Promised {
                    operation, ballot, ..
                },
            )
            | (Field::Accepted, Accepted { operation, ballot })
                if self.operations.contains(&(to, *operation)) =>
            {
                view.fact("stored", (from, stage, stamp(*ballot)));
            }
            (Field::Promised, Propose { key, ballot, .. })
            | (Field::Accepted, Commit { key, ballot, .. })
                if *key == self.key =>
            {
                view.fact("complete", (stage, stamp(*ballot)));
            }
            _ => {}
        }
    }
}

impl Abstraction for OneField {
    type Machine = Rebalance;

    /// The rings differ from run to run, and a step knows only those of its own stages. The facts
    /// of a stream, in states and in messages, depend on those rings.
    const TRUSTED: &'static [Trusted] = &[
        Trusted::Name("replica"),
        Trusted::Name("incoming"),
        Trusted::Name("switches"),
        Trusted::Name("shows"),
        Trusted::Name("ready"),
        Trusted::States,
    ];

    fn instance(&self) -> Value {
        hashed(&(&self.key, self.field))
    }

    fn state(&self, state: &StateRef<'_, Rebalance>, view: &mut View<'_>) {
        let durable = state.durable;
        let disk = &durable.database;
        let has = self.field.of(
            disk.table.cells.get(&self.key),
            disk.promises.get(&self.key),
        );
        view.local("has", has);
        let Some(now) = durable.view.as_ref().map(rebalance::View::stage) else {
            return self.add_memory(0, None, state, view);
        };
        view.local("stage", number(now, self.first));
        // The log tells a node that is behind of each switch, which is a step without a record.
        for epoch in (self.first..=now.epoch.0).filter(|_| self.keeps_the_log) {
            let stage = Stage {
                epoch: quorate_protocols::values::ring::Epoch(epoch),
                step: rebalance::Step::Announced,
            };
            if stage < now {
                self.add_step(stage, durable.changes.get(&stage).copied(), view);
            }
        }
        self.add_memory(number(now, self.first), Some(now), state, view);
    }

    fn message(&self, from: NodeId, to: NodeId, message: &Message, view: &mut View<'_>) {
        let number = |stage: &Stage| number(*stage, self.first);
        match message {
            Message::Database { stage, message } => {
                self.add_database(from, to, number(stage), message, view);
            }
            Message::Chunk {
                stage,
                after,
                items,
                next,
            } => {
                let rings = self.rings(number(stage).into());
                let is_covered = after.as_ref() < Some(&self.key)
                    && next.as_ref().is_none_or(|next| self.key <= *next);
                if is_covered
                    && rings.stage == number(stage)
                    && rings.replicas.contains(from)
                    && rings.gains(to)
                {
                    let item = items.iter().find(|item| item.key == self.key);
                    let shown = item.map_or(0, |item| {
                        self.field.of(Some(&item.cell), item.promise.as_ref())
                    });
                    view.fact("shows", (from, rings.stage, shown));
                }
            }
            Message::Ready { stage } => self.add_ready(from, number(stage), view),
            Message::Accept {
                stage, proposal, ..
            } => self.add_step(*stage, *proposal, view),
            Message::Voted { stage, vote } => {
                vote.accepted
                    .iter()
                    .for_each(|(_, proposal)| self.add_step(*stage, *proposal, view));
            }
            Message::Learn { stage, .. } if stage.step == rebalance::Step::Switched => {
                view.fact("streamed", number(stage) - 1);
            }
            Message::Learn { .. }
            | Message::Propose { .. }
            | Message::Poll { .. }
            | Message::Pull { .. }
            | Message::Prepare { .. } => {}
        }
    }

    fn event(&self, _: &rebalance::Event, _: &Step<'_, Rebalance>, _: &mut View<'_>) {}

    fn quorum(&self, name: &str, _: &[Value]) -> Option<Quorum> {
        let ring = self.stages[0].replicas;
        let minority = ring.len() - ring.majority();
        (name == "most").then(|| Quorum::at_least(self.nodes.len() - minority, self.nodes))
    }

    fn relation(&self, name: &str, arguments: &[Value]) -> Option<bool> {
        let has = |nodes: NodeSet, node: Value| nodes.iter().any(|member| member.value() == node);
        match (name, arguments) {
            ("replica", &[stage, node]) => Some(has(self.rings(stage).replicas, node)),
            ("incoming", &[stage, node]) => Some(has(self.rings(stage).incoming, node)),
            // Only a node that takes the next step asks, and it knows the ring after that step.
            ("switches", &[stage]) => {
                Some(self.rings(stage + 1).replicas != self.rings(stage).replicas)
            }
            _ => None,
        }
    }

    /// A node may pass several stages in one step, and those in between occur in no state.
    fn suggest(&self, _: &Step<'_, Rebalance>, suggestions: &mut Suggestions<'_>) {
        for pair in self.stages.windows(2) {
            let has_switched = pair[0].replicas != pair[1].replicas;
            suggestions.action(if has_switched { "switch" } else { "keep" }, pair[1].stage);
        }
    }
}

impl OneField {
    /// Adds what a node holds to be true about its present stage, which has this `number`.
    fn add_memory(
        &self,
        number: u64,
        stage: Option<Stage>,
        state: &StateRef<'_, Rebalance>,
        view: &mut View<'_>,
    ) {
        let mut steps = Vec::from_iter(state.durable.vote.accepted.map(|(_, step)| step));
        if let Some(memory) = state.volatile {
            match memory.round {
                Some(Round::Prepare(_, latest)) => steps.extend(latest.map(|(_, step)| step)),
                Some(Round::Accept(_, step)) => steps.push(step),
                None => {}
            }
            memory
                .ready
                .iter()
                .for_each(|node| self.add_ready(node, number, view));
            self.add_stream(number, &memory.stream, view);
            for pending in memory.database.pending.values() {
                if let Task::Transact(transaction) = &pending.task
                    && transaction.key == self.key
                {
                    self.add_phase(number, stamp(transaction.ballot), &transaction.phase, view);
                }
            }
        }
        if let Some(stage) = stage {
            steps
                .into_iter()
                .for_each(|step| self.add_step(stage, step, view));
        }
    }

    fn add_stream(&self, stage: u64, stream: &Stream, view: &mut View<'_>) {
        let rings = self.rings(stage.into());
        match stream {
            Stream::Pulling { cursors, complete } if rings.gains(self.me) => {
                let has_passed = |source: &NodeId| {
                    complete.contains(*source) || cursors.get(source) >= Some(&self.key)
                };
                for source in rings.replicas.iter().filter(has_passed) {
                    view.fact("copied", (self.me, source, stage));
                }
            }
            Stream::Done => self.add_ready(self.me, stage, view),
            Stream::Pulling { .. } | Stream::Nothing => {}
        }
    }
}
