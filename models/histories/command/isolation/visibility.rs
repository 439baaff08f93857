//! Read atomic and causal consistency.
//!
//! Each of these levels names the transactions that a reader *sees*. If a reader sees transaction
//! A, which wrote some key, but read that key from transaction B, then A's version of the key must
//! precede B's. A is called a *rival* of that read. The level holds if these implied dependencies
//! close no cycle, which takes no search (Biswas & Enea, OOPSLA 2019). As in AWDIT (PLDI 2025),
//! only the last rival in each session needs a dependency.
//!
//! A read that has been blamed for an anomaly is *excused*, and is left out from then on.

use quorate_histories::Limit;

use super::anomaly::{Anomaly, AnomalyKind, Dependency, DependencyKind, Evidence};
use super::dependencies::{Dependencies, describe, shortened};
use super::effort::Effort;
use super::graph::{Edge, Graph, Label, Layout};
use super::history::{Map, NONE, narrow};
use super::level::{ClientOrder, Isolation, Reads};
use super::observations::Observations;

/// Items grouped by transaction.
struct Groups<T> {
    /// The index of the first item of each transaction, and then the number of items.
    starts: Vec<u32>,
    items: Vec<T>,
}

impl<T: Copy + Default> Groups<T> {
    /// Groups the items with a counting sort, which keeps their order within each group.
    fn new(count: usize, items: impl DoubleEndedIterator<Item = (u32, T)> + Clone) -> Self {
        let mut starts = vec![0; count + 1];
        items
            .clone()
            .for_each(|(group, _)| starts[group as usize] += 1);
        for group in 0..count {
            starts[group + 1] += starts[group];
        }
        let mut sorted = vec![T::default(); starts[count] as usize];
        for (group, item) in items.rev() {
            starts[group as usize] -= 1;
            sorted[starts[group as usize] as usize] = item;
        }
        Self {
            starts,
            items: sorted,
        }
    }

    fn of(&self, group: u32) -> &[T] {
        &self.items[self.starts[group as usize] as usize..self.starts[group as usize + 1] as usize]
    }
}

/// The index of a read or of a version, together with the index of its key.
#[derive(Clone, Copy, Default)]
struct OnKey {
    key: u32,
    index: u32,
}

/// The reason why a reader sees a writer.
#[derive(Clone, Copy)]
enum Sight {
    /// The reader read a value of the writer from this key.
    Read(u32),
    Session,
    Causal,
}

/// A read, and another writer of its key that the reader sees.
#[derive(Clone, Copy)]
struct Rival {
    read: u32,
    writer: u32,
    sight: Sight,
}

/// The rivals that were found.
struct Rivals {
    /// The rivals whose version is known to be later than the one that was read, at most one for
    /// each read.
    later: Vec<Rival>,
    /// The rivals whose version has no known order with the one that was read.
    unordered: Vec<Rival>,
    has_later: Vec<bool>,
}

impl Rivals {
    /// Records that the transaction of `read` sees the writer of `seen`, a version of the same key.
    fn note(&mut self, all: &Observations<'_>, read: u32, seen: u32, sight: Sight) {
        let version = all.read(read).version;
        let rival = Rival {
            read,
            writer: all.version(seen).writer,
            sight,
        };
        let rank = all.version(version).rank;
        if rank == NONE && seen != version {
            self.unordered.push(rival);
        } else if all.version(seen).rank > rank
            && !std::mem::replace(&mut self.has_later[read as usize], true)
        {
            self.later.push(rival);
        }
    }

    fn charge(&self, work: usize, effort: &mut Effort) -> Result<(), Limit> {
        // A rival becomes an edge, which is held in a list and in a graph.
        effort.hold(48 * self.unordered.len())?;
        effort.spend(work)
    }
}

pub(super) struct Visibility<'a> {
    all: &'a Observations<'a>,
    level: Isolation,
    /// The reads of each transaction, sorted by key.
    reads: Groups<OnKey>,
    /// The versions that each committed transaction wrote, sorted by key.
    writes: Groups<OnKey>,
    /// The graph of reads and sessions, for causal consistency.
    causes: Option<Graph>,
}

impl<'a> Visibility<'a> {
    pub(super) fn new(all: &'a Observations<'a>, level: Isolation) -> Self {
        let count = all.is_committed.len();
        let reads = (0..narrow(all.reads.len())).map(|index| {
            let read = all.read(index);
            (
                read.reader,
                OnKey {
                    key: read.key,
                    index,
                },
            )
        });
        let writes = (0..narrow(all.keys.len())).flat_map(|key| {
            let versions = all.key(key).versions.clone();
            versions.map(move |index| (all.version(index).writer, OnKey { key, index }))
        });
        let writes = writes.filter(|(writer, _)| all.has_committed(*writer));
        Self {
            all,
            level,
            reads: Groups::new(count, reads),
            writes: Groups::new(count, writes),
            causes: None,
        }
    }

    /// The sorted graph of the level, or None if the level does not hold.
    pub(super) fn graph(mut self, effort: &mut Effort) -> Result<Option<Graph>, Limit> {
        let Some(rivals) = self
            .rivals(effort)?
            .filter(|rivals| rivals.later.is_empty())
        else {
            return Ok(None);
        };
        let observations = self.all;
        let level = self.level;
        let implied = &self.implied(&rivals);
        drop(self);
        Dependencies {
            observations,
            level,
            implied,
        }
        .graph(effort)
    }

    /// Reports the anomalies of the level, and returns the sorted graph of the remaining
    /// dependencies.
    pub(super) fn explain(
        mut self,
        effort: &mut Effort,
        report: &mut dyn FnMut(Anomaly, &mut Effort),
    ) -> Result<Option<Graph>, Limit> {
        let Some(mut rivals) = self.rivals(effort)? else {
            return Ok(None);
        };
        for &rival in &rivals.later {
            report(self.anomaly(rival, Evidence::Direct), effort);
            effort.spend(self.causes.as_mut().map_or(1, Graph::take_work))?;
        }
        // A cycle is blamed on the edge that is inserted last. The rivals that are seen through a
        // session go first, so that a client is said to have missed its own write only if no
        // fractured read explains the cycle.
        let place = |rival: &Rival| {
            let is_by_read = matches!(rival.sight, Sight::Read(_));
            (is_by_read, rival.read, rival.writer)
        };
        rivals.unordered.sort_by_key(place);
        let all = self.all;
        let level = self.level;
        let layout = self.layout();
        let dependencies = Dependencies {
            observations: all,
            level,
            implied: &self.implied(&rivals),
        };
        let graph = dependencies.graph_without_cycles(effort, |cycle, effort| {
            let Label::Implied(read) = cycle[0].label else {
                report(dependencies.blame(layout, cycle), effort);
                return Ok(());
            };
            if all.read(read).excuse_for_missing.applies_at(level) {
                return Ok(());
            }
            let find = |is_by_read| {
                let sought = (is_by_read, read, cycle[0].from);
                rivals.unordered.binary_search_by_key(&sought, place)
            };
            let at = find(false)
                .or_else(|_| find(true))
                .expect("a rival implied this edge");
            let mut anomaly = self.anomaly(
                rivals.unordered[at],
                Evidence::SupposedAfter(cycle[0].to as usize),
            );
            let mut opposite = describe(all, layout, cycle, |_| None);
            opposite[0].evidence = Evidence::SupposedAfter(opposite[0].from);
            anomaly = anomaly.with_cycle(shortened(opposite));
            report(anomaly, effort);
            effort.spend(self.causes.as_mut().map_or(1, Graph::take_work))
        });
        graph.map(Some)
    }

    fn layout(&self) -> Layout {
        Layout {
            transactions: narrow(self.all.is_committed.len()),
            has_snapshots: false,
        }
    }

    fn implied(&self, rivals: &Rivals) -> Vec<Edge> {
        let edge = |rival: &Rival| {
            let read_from = self.all.version(self.all.read(rival.read).version).writer;
            self.layout()
                .before(rival.writer, read_from, Label::Implied(rival.read))
        };
        rivals.unordered.iter().map(edge).collect()
    }

    /// Builds the anomaly for a read that missed the later version of a rival, and excuses the
    /// read.
    fn anomaly(&mut self, rival: Rival, evidence: Evidence) -> Anomaly {
        let all = self.all;
        let layout = self.layout();
        let read = all.read(rival.read);
        read.excuse_for_missing.grant_from(self.level);
        let from = rival.writer as usize;
        let to = read.reader as usize;
        let direct = |kind| {
            vec![Dependency {
                from,
                to,
                kind,
                evidence: Evidence::Direct,
            }]
        };
        let mut cycle = match rival.sight {
            Sight::Read(key) => direct(DependencyKind::WriteRead(all.key(key).name)),
            Sight::Session => direct(DependencyKind::Session),
            Sight::Causal => {
                let causes = self.causes.as_mut().expect("the graph found this rival");
                describe(
                    all,
                    layout,
                    &causes.path(rival.writer, read.reader, Label::cost),
                    |_| None,
                )
            }
        };
        let key = all.key(read.key).name;
        cycle.push(Dependency {
            from: to,
            to: from,
            kind: DependencyKind::ReadWrite(key),
            evidence,
        });
        let has_sessions = self.level.client_order() != ClientOrder::None;
        let kind = match rival.sight {
            Sight::Read(_) if has_sessions => AnomalyKind::FracturedReadBySessions,
            Sight::Read(_) => AnomalyKind::FracturedRead,
            Sight::Session => AnomalyKind::StaleSessionRead,
            Sight::Causal => AnomalyKind::CausalityViolation,
        };
        Anomaly {
            key: Some(key),
            ..Anomaly::new(kind, self.level)
        }
        .with_cycle(shortened(cycle))
    }

    /// The rivals of all reads. None if reads and sessions form a cycle, which refutes the level.
    fn rivals(&mut self, effort: &mut Effort) -> Result<Option<Rivals>, Limit> {
        let mut rivals = Rivals {
            later: Vec::new(),
            unordered: Vec::new(),
            has_later: vec![false; self.all.reads.len()],
        };
        if self.level.reads() == Reads::Causal {
            let mut causes = self.causal_graph();
            if !causes.sort() {
                return Ok(None);
            }
            self.by_causes(&causes, &mut rivals, effort)?;
            causes.take_work();
            self.causes = Some(causes);
        } else {
            self.by_reads(&mut rivals, effort)?;
            if self.level.client_order() == ClientOrder::Session {
                self.by_sessions(&mut rivals);
            }
        }
        Ok(Some(rivals))
    }

    /// The reads of `reader` that are not excused, and so must reflect the writes of every
    /// transaction that it sees.
    fn binding_reads(&self, reader: u32) -> impl Iterator<Item = OnKey> {
        let reads = self.reads.of(reader).iter().copied();
        reads.filter(|read| {
            !self
                .all
                .read(read.index)
                .excuse_for_missing
                .applies_at(self.level)
        })
    }

    /// Finds the rivals among the transactions whose values a reader read.
    fn by_reads(&self, rivals: &mut Rivals, effort: &mut Effort) -> Result<(), Limit> {
        let all = self.all;
        let mut last_reader = vec![NONE; all.is_committed.len()];
        for reader in 0..self.layout().transactions {
            let reads = self.reads.of(reader);
            let binding: Vec<OnKey> = self.binding_reads(reader).collect();
            let mut work = 0;
            for source in reads.iter().filter(|_| reads.len() > 1) {
                let read = all.read(source.index);
                if read.excuse_for_seeing.applies_at(self.level) {
                    continue;
                }
                for version in self.versions_in(source.index) {
                    let writer = all.version(version).writer;
                    if writer == NONE
                        || std::mem::replace(&mut last_reader[writer as usize], reader) == reader
                    {
                        continue;
                    }
                    let writes = self.writes.of(writer);
                    work += writes.len().min(binding.len());
                    common_keys(&binding, writes, |read, seen| {
                        rivals.note(all, read, seen, Sight::Read(source.key));
                    });
                }
            }
            rivals.charge(work, effort)?;
        }
        Ok(())
    }

    /// The versions whose values a read returned: one version of a register, or all versions of a
    /// list up to the one that was read.
    fn versions_in(&self, read: u32) -> impl Iterator<Item = u32> {
        let read = self.all.read(read);
        let key = self.all.key(read.key);
        let first = if key.is_list {
            key.versions.start
        } else {
            read.version
        };
        std::iter::successors(Some(first), move |&at| {
            (at != read.version).then(|| self.all.version(at).next)
        })
    }

    /// The committed transactions, as one ordered list for each session. A transaction of unknown
    /// outcome need not precede the later ones of its client, so it gets a list of its own.
    fn sessions(&self) -> impl Iterator<Item = Vec<u32>> {
        let timeline = self.all.timeline;
        let mut successors = vec![NONE; timeline.predecessors.len()];
        let mut is_first = self.all.is_committed.clone();
        for (&earlier, later) in timeline.predecessors.iter().zip(0..) {
            if earlier != NONE && timeline.history.header(later).returned_at().is_some() {
                successors[earlier as usize] = later;
                is_first[later as usize] = false;
            }
        }
        (0..self.layout().transactions)
            .filter(move |&at| is_first[at as usize])
            .map(move |first| {
                let next = |&at: &u32| Some(successors[at as usize]).filter(|&next| next != NONE);
                std::iter::successors(Some(first), next).collect()
            })
    }

    /// Finds the rivals among the earlier transactions of a reader's session.
    fn by_sessions(&self, rivals: &mut Rivals) {
        for session in self.sessions() {
            let mut latest: Map<u32, u32> = Map::default();
            for member in session {
                for read in self.binding_reads(member) {
                    if let Some(&seen) = latest.get(&read.key) {
                        rivals.note(self.all, read.index, seen, Sight::Session);
                    }
                }
                latest.extend(
                    self.writes
                        .of(member)
                        .iter()
                        .map(|write| (write.key, write.index)),
                );
            }
        }
    }

    /// The graph of causal order: a path leads from each transaction to every transaction that must
    /// see it.
    fn causal_graph(&self) -> Graph {
        let all = self.all;
        let mut graph = Graph::new(self.layout(), &all.timeline.by_time);
        for (&earlier, later) in all.timeline.predecessors.iter().zip(0..) {
            if earlier != NONE {
                graph.link(earlier, later, Label::Session);
            }
        }
        // For each version, the node that precedes its readers. For a register this is the writer.
        // A read of a list sees every append so far, so a list gets an auxiliary node after their
        // writers.
        let mut sources: Vec<u32> = all.versions.iter().map(|version| version.writer).collect();
        for key in all.keys.iter().filter(|key| key.is_list) {
            let mut version = key.versions.start;
            while version != key.last_placed {
                let shorter = sources[version as usize];
                version = all.version(version).next;
                let prefix = graph.auxiliary();
                graph.link(all.version(version).writer, prefix, Label::Silent);
                if shorter != NONE {
                    graph.link(shorter, prefix, Label::Silent);
                }
                sources[version as usize] = prefix;
            }
        }
        for (read, at) in all.reads.iter().zip(0..) {
            let source = sources[read.version as usize];
            if source != NONE && !read.excuse_for_seeing.applies_at(self.level) {
                graph.link(source, read.reader, Label::Seen(at));
            }
        }
        graph
    }

    /// Finds the rivals among all transactions that causally precede a reader. One pass for each
    /// session computes one entry of the vector clocks, so the memory does not grow with the number
    /// of sessions.
    fn by_causes(
        &self,
        causes: &Graph,
        rivals: &mut Rivals,
        effort: &mut Effort,
    ) -> Result<(), Limit> {
        struct Written {
            tick: u32,
            version: u32,
        }
        let all = self.all;
        let mut last_reads = vec![0; all.keys.len()];
        for read in &all.reads {
            let last = &mut last_reads[read.key as usize];
            *last = causes.position(read.reader).max(*last);
        }
        // Transactions get increasing numbers, or *ticks*, session by session. The clock of a node
        // is the highest tick among the transactions that reach it. Clocks left by earlier passes
        // are below every tick of the current session, so they need not be cleared.
        let mut clocks = vec![0; causes.order.len()];
        let mut ticks = vec![0; all.is_committed.len()];
        let mut tick = 0;
        for session in self.sessions() {
            let first_tick = tick + 1;
            let mut written: Map<u32, Vec<Written>> = Map::default();
            let mut end = 0;
            for &member in &session {
                tick += 1;
                ticks[member as usize] = tick;
                for write in self.writes.of(member) {
                    written.entry(write.key).or_default().push(Written {
                        tick,
                        version: write.index,
                    });
                    end = end.max(last_reads[write.key as usize] as usize + 1);
                }
            }
            let start = causes.position(session[0]) as usize;
            for &node in causes.order.get(start..end).unwrap_or_default() {
                let clock = clocks[node as usize];
                let passed_on = clock.max(ticks.get(node as usize).copied().unwrap_or(0));
                if passed_on < first_tick {
                    continue;
                }
                for edge in causes.edges_from(node) {
                    clocks[edge.to as usize] = passed_on.max(clocks[edge.to as usize]);
                }
                for read in causes
                    .layout
                    .transaction(node)
                    .into_iter()
                    .flat_map(|at| self.binding_reads(at))
                {
                    let writes = written.get(&read.key).map_or(&[][..], Vec::as_slice);
                    let Some(seen) =
                        writes[..writes.partition_point(|write| write.tick <= clock)].last()
                    else {
                        continue;
                    };
                    let read_from = all.version(all.read(read.index).version).writer;
                    // A rival that causally precedes `read_from` needs no further dependency.
                    if read_from == NONE || clocks[read_from as usize] < seen.tick {
                        rivals.note(all, read.index, seen.version, Sight::Causal);
                    }
                }
            }
            rivals.charge(end.saturating_sub(start), effort)?;
        }
        Ok(())
    }
}

/// Calls `visit` for each pair of a read and a version with the same key. Both slices are sorted by
/// key, and have no key twice. The function iterates over the shorter slice, and searches the
/// longer one.
fn common_keys(reads: &[OnKey], versions: &[OnKey], mut visit: impl FnMut(u32, u32)) {
    let find = |among: &[OnKey], key| {
        among
            .binary_search_by_key(&key, |item| item.key)
            .ok()
            .map(|at| among[at].index)
    };
    if reads.len() < versions.len() {
        for read in reads {
            find(versions, read.key)
                .into_iter()
                .for_each(|version| visit(read.index, version));
        }
    } else {
        for version in versions {
            find(reads, version.key)
                .into_iter()
                .for_each(|read| visit(read, version.index));
        }
    }
}
