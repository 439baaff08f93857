//! The dependencies between transactions that hold however the versions of each key are ordered,
//! and the cycles among them.
//!
//! A version of a key is *unplaced* if no read of a list shows its position among the other
//! versions. A dependency is *excused* once it has been blamed for an anomaly, and is then left out
//! of the graph.

use quorate_histories::Limit;

use super::anomaly::{Anomaly, AnomalyKind, Dependency, DependencyKind, Evidence, Shape};
use super::effort::Effort;
use super::graph::{Edge, Graph, Label, Layout};
use super::history::{NONE, narrow};
use super::level::{ClientOrder, Isolation, Reads};
use super::observations::Observations;

/// The dependencies that must not form a cycle at one isolation level.
#[derive(Clone, Copy)]
pub(super) struct Dependencies<'a> {
    pub(super) observations: &'a Observations<'a>,
    pub(super) level: Isolation,
    /// Further write-write dependencies, which follow from what the level lets readers see.
    pub(super) implied: &'a [Edge],
}

impl Dependencies<'_> {
    /// The topologically sorted graph, or None if it has a cycle.
    pub(super) fn graph(self, effort: &mut Effort) -> Result<Option<Graph>, Limit> {
        let mut graph = self.unsorted(effort)?;
        Ok(graph.sort().then_some(graph))
    }

    /// Builds the topologically sorted graph, leaving out each edge that would close a cycle.
    /// `refuse` is called with each such cycle, which begins with the edge that was left out.
    pub(super) fn graph_without_cycles(
        self,
        effort: &mut Effort,
        mut refuse: impl FnMut(&[Edge], &mut Effort) -> Result<(), Limit>,
    ) -> Result<Graph, Limit> {
        let mut whole = self.unsorted(effort)?;
        if whole.sort() {
            return Ok(whole);
        }
        // The graph is rebuilt edge by edge, starting from the order that the failed sort left. In
        // that order nearly all edges lead forwards, and such edges are cheap to insert.
        let order = std::mem::take(&mut whole.order);
        drop(whole);
        let (mut graph, fans) = self.frame();
        graph.order = order;
        graph.sort();
        graph.take_work();
        self.each_edge(graph.layout, &fans, |edge| {
            if !graph.insert(edge) {
                refuse(&graph.cycle_with(edge, Label::cost), effort)?;
            }
            effort.spend(graph.take_work())
        })?;
        Ok(graph)
    }

    fn unsorted(self, effort: &mut Effort) -> Result<Graph, Limit> {
        effort.spend(2 * self.observations.timeline.history.size())?;
        let (mut graph, fans) = self.frame();
        self.each_edge(graph.layout, &fans, |edge| {
            graph.add(edge);
            Ok(())
        })?;
        Ok(graph)
    }

    /// Builds the acyclic graph of the session order and real-time order that the level requires.
    ///
    /// Also returns the *fan* of each key: an auxiliary node that precedes the commits of all
    /// unplaced versions, so that one edge to the fan puts a reader before all of them. The fan is
    /// [`NONE`] if no read needs one.
    fn frame(self) -> (Graph, Vec<u32>) {
        let all = self.observations;
        let history = all.timeline.history;
        let layout = Layout {
            transactions: narrow(history.headers.len()),
            has_snapshots: self.level.reads() == Reads::Snapshot,
        };
        let mut graph = Graph::new(layout, &all.timeline.by_time);
        let order = self.level.client_order();
        for (&earlier, later) in all.timeline.predecessors.iter().zip(0..) {
            let is_needed = |earlier| match order {
                ClientOrder::None => false,
                ClientOrder::Session => true,
                // Real time already orders a session's transactions, unless one is called at the
                // very time at which its predecessor returns.
                ClientOrder::RealTime => {
                    history.header(earlier).returned_at() == Some(history.header(later).called_at)
                }
            };
            if earlier != NONE && is_needed(earlier) {
                graph.add(layout.before(earlier, later, Label::Session));
            }
        }
        if order == ClientOrder::RealTime {
            self.add_real_time(&mut graph);
        }
        let mut fans = vec![NONE; all.keys.len()];
        for (key, fan) in all.keys.iter().zip(&mut fans) {
            if self.level.reads() >= Reads::Snapshot
                && all
                    .binding_reads(key.last_placed, self.level)
                    .next()
                    .is_some()
            {
                *fan = graph.auxiliary();
                for version in all.unplaced(key) {
                    graph.link(
                        *fan,
                        layout.commit(all.version(version).writer),
                        Label::Silent,
                    );
                }
            }
        }
        (graph, fans)
    }

    /// Lets each transaction precede those that were called after it returned, through a chain of
    /// auxiliary nodes that stand for points in time.
    fn add_real_time(self, graph: &mut Graph) {
        let history = self.observations.timeline.history;
        let mut calls = self.observations.timeline.by_time.clone();
        calls.retain(|&at| self.observations.has_committed(at));
        let mut returns = calls.clone();
        returns.retain(|&at| history.header(at).returned_at().is_some());
        calls.sort_by_key(|&at| history.header(at).called_at);
        returns.sort_by_key(|&at| history.header(at).returned_at());
        let mut returns = returns.into_iter().peekable();
        let mut now = NONE;
        for called in calls {
            let before = now;
            let time = Some(history.header(called).called_at);
            while let Some(returned) =
                returns.next_if(|&at| history.header(at).returned_at() < time)
            {
                if now == before {
                    now = graph.auxiliary();
                }
                graph.link(graph.layout.commit(returned), now, Label::Silent);
            }
            if before != NONE && before != now {
                graph.link(before, now, Label::Silent);
            }
            if now != NONE {
                graph.link(now, graph.layout.start(called), Label::RealTime);
            }
        }
    }

    /// Visits the write-write dependencies, then the write-read ones, and the anti-dependencies
    /// last. A cycle is blamed on the edge that closes it, so this order finds the gravest classes
    /// of cycles first, and a milder cycle cannot hide them.
    fn each_edge(
        self,
        layout: Layout,
        fans: &[u32],
        mut visit: impl FnMut(Edge) -> Result<(), Limit>,
    ) -> Result<(), Limit> {
        let all = self.observations;
        let level = self.level;
        for (overwrite, at) in all.overwrites.iter().zip(0..) {
            if all.has_committed(overwrite.later) && !overwrite.excuse.applies_at(level) {
                visit(layout.before(overwrite.earlier, overwrite.later, Label::Overwrite(at)))?;
            }
        }
        for (read, at) in all.reads.iter().zip(0..) {
            let writer = all.version(read.version).writer;
            if writer != NONE && !read.excuse_for_seeing.applies_at(level) {
                visit(layout.before(writer, read.reader, Label::Seen(at)))?;
            }
        }
        self.implied.iter().copied().try_for_each(&mut visit)?;
        if level.reads() < Reads::Snapshot {
            return Ok(());
        }
        for (read, at) in all.reads.iter().zip(0..) {
            let mut precede = |to| {
                if to == layout.commit(read.reader) || read.excuse_for_missing.applies_at(level) {
                    return Ok(());
                }
                visit(Edge {
                    from: layout.start(read.reader),
                    to,
                    label: Label::Missed(at),
                })
            };
            let commit_of = |version| layout.commit(all.version(version).writer);
            let key = all.key(read.key);
            let next = all.version(read.version).next;
            if read.version != key.last_placed {
                (next != NONE)
                    .then(|| precede(commit_of(next)))
                    .transpose()?;
            } else if next != NONE && all.version(next).writer == read.reader {
                // The reader wrote one of the unplaced versions, so an edge to the fan would make
                // it precede its own commit. It gets an edge to each of the other writers instead.
                all.unplaced(key).map(commit_of).try_for_each(precede)?;
            } else {
                precede(fans[read.key as usize])?;
            }
        }
        Ok(())
    }

    /// Turns a cycle into an anomaly, and excuses the first edge of the cycle.
    pub(super) fn blame(self, layout: Layout, cycle: &[Edge]) -> Anomaly {
        use DependencyKind::{ReadWrite, WriteWrite};
        let all = self.observations;
        let dependencies = shortened(describe(all, layout, cycle, |_| None));
        let shape = Shape::of(&dependencies);
        let mut anomaly = Anomaly::new(AnomalyKind::Cycle(shape), shape.forbidden_by());
        if !all.is_dirty {
            anomaly.level = anomaly.level.max(Isolation::ReadCommitted);
        }
        if let [one, other] = dependencies[..]
            && let (ReadWrite(read), WriteWrite(written)) | (WriteWrite(written), ReadWrite(read)) =
                (one.kind, other.kind)
            && read == written
        {
            anomaly.kind = AnomalyKind::LostUpdate;
            anomaly.key = Some(read);
        }
        match cycle[0].label {
            Label::Overwrite(at) => {
                let overwrite = &all.overwrites[at as usize];
                overwrite.excuse.grant_from(anomaly.level);
                all.key(overwrite.key).excuse.grant_from(anomaly.level);
            }
            Label::Seen(at) => {
                let read = all.read(at);
                read.excuse_for_seeing.grant_from(anomaly.level);
                read.excuse_for_missing.grant_from(anomaly.level);
                all.key(read.key).excuse.grant_from(anomaly.level);
            }
            Label::Missed(at) => all.read(at).excuse_for_missing.grant_from(anomaly.level),
            Label::Silent
            | Label::Session
            | Label::RealTime
            | Label::Implied(_)
            | Label::ChosenWrite(_)
            | Label::ChosenRead(_) => {}
        }
        anomaly.with_cycle(dependencies)
    }
}

/// The key for which the search chose an order of two versions, and the evidence for that order.
pub(super) struct Chosen {
    pub(super) key: usize,
    pub(super) evidence: Evidence,
}

/// Translates the edges of a cycle or a path in the graph into dependencies between transactions.
pub(super) fn describe(
    all: &Observations<'_>,
    layout: Layout,
    edges: &[Edge],
    choice: impl Fn(u32) -> Option<Chosen>,
) -> Vec<Dependency> {
    use DependencyKind::{ReadWrite, WriteRead, WriteWrite};
    let key_of = |read| all.key(all.read(read).key).name;
    let reason = |label| match label {
        Label::Silent => None,
        Label::Session => Some((DependencyKind::Session, Evidence::Direct)),
        Label::RealTime => Some((DependencyKind::RealTime, Evidence::Direct)),
        Label::Overwrite(at) => {
            let key = all.key(all.overwrites[at as usize].key);
            Some((WriteWrite(key.name), Evidence::ReadBy(key.witness as usize)))
        }
        Label::Seen(read) => Some((WriteRead(key_of(read)), Evidence::Direct)),
        Label::Missed(read) => Some((ReadWrite(key_of(read)), Evidence::Direct)),
        Label::Implied(read) => Some((WriteWrite(key_of(read)), Evidence::Inferred)),
        Label::ChosenWrite(at) => {
            choice(at).map(|chosen| (WriteWrite(chosen.key), chosen.evidence))
        }
        Label::ChosenRead(at) => choice(at).map(|chosen| (ReadWrite(chosen.key), chosen.evidence)),
    };
    let first = edges
        .iter()
        .position(|edge| layout.transaction(edge.from).is_some());
    let (end, start) = edges.split_at(first.unwrap_or(0));
    let mut dependencies = Vec::new();
    let mut from = 0;
    let mut pending = None;
    for edge in start.iter().chain(end) {
        from = layout.transaction(edge.from).unwrap_or(from);
        pending = pending.or(reason(edge.label));
        if let Some(to) = layout.transaction(edge.to)
            && let Some((kind, evidence)) = pending.take()
        {
            dependencies.push(Dependency {
                from: from as usize,
                to: to as usize,
                kind,
                evidence,
            });
        }
    }
    dependencies
}

/// The cycle without its redundant transactions: two consecutive dependencies are joined where they
/// imply a single one.
pub(super) fn shortened(cycle: Vec<Dependency>) -> Vec<Dependency> {
    use DependencyKind::{ReadWrite, RealTime, Session, WriteRead, WriteWrite};
    let anti = cycle
        .iter()
        .filter(|edge| matches!(edge.kind, ReadWrite(_)))
        .count();
    let join = |first: Dependency, second: Dependency| {
        let is_listed = |edge: Dependency| matches!(edge.evidence, Evidence::ReadBy(_));
        let kept = match (first.kind, second.kind) {
            (Session | RealTime, Session) => first,
            (Session | RealTime, RealTime) => second,
            (WriteWrite(one), WriteWrite(other))
                if one == other && is_listed(first) && is_listed(second) =>
            {
                first
            }
            (WriteWrite(one), WriteRead(other)) if one == other && is_listed(first) => second,
            // If the cycle had several anti-dependencies, this join could make two of them
            // adjacent, which would change the class of the cycle.
            (ReadWrite(one), WriteWrite(other))
                if one == other && is_listed(second) && anti == 1 =>
            {
                first
            }
            _ => return None,
        };
        (first.from != second.to).then_some(Dependency {
            from: first.from,
            to: second.to,
            ..kept
        })
    };
    let mut short: Vec<Dependency> = Vec::new();
    for mut edge in cycle {
        while let Some(joined) = short.last().and_then(|&last| join(last, edge)) {
            short.pop();
            edge = joined;
        }
        short.push(edge);
    }
    while let [first, .., last] = short[..]
        && let Some(joined) = join(last, first)
    {
        short.pop();
        short[0] = joined;
    }
    short
}
