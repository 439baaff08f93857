//! The properties of a replicated log, for Raft, Multi-Paxos and their relatives.
//!
//! Use this module's [`Call`] and [`View`] in your implementation of `Library` (the *glue*), and
//! build the world with [`Cluster::log_world`]. The glue only says who leads and what is committed.
//!
//! A simulation draws the calls, and needs neither clients nor budgets. If there are scripts, it
//! draws only their kinds of calls. Each kind that it makes must succeed in some run: see
//! [`WRITES`], [`READS`] and [`CHANGES`].
//!
//! ```
//! use quorate_hosting::log::{Call, LogWorld, View};
//! use quorate_hosting::prelude::*;
//!
//! #[derive(Clone, Debug, PartialEq)]
//! enum Timer {
//!     Election,
//!     Heartbeat,
//! }
//!
//! fn world<L: Library<Call = Call, View = View, Timer = Timer>>(glue: L) -> LogWorld<L> {
//!     Cluster::new(3, glue)
//!         .client([Call::Write(1)])
//!         .timer_budget(pattern!(Timer::Election), 2)
//!         .log_world("two-elections", Duration::from_secs(1))
//!         .crashes(0..3, 1)
//!         .sometimes(observed("the leader changes"), |it| it.ghost.history.leaders().len() > 1)
//! }
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::mem::discriminant;
use std::time::Duration;

use quorate_checker::property::Promise;
use quorate_checker::property::Violations;
use quorate_checker::scope::observed;
use quorate_checker::state::NodeState;
use quorate_checker::tooling::{Required, with_work};
use quorate_machine::{NodeId, NodeSet};

use crate::{Cluster, Draw, History, Hosted, Library, LibraryWorld, Opaque, views};

/// No two nodes ever lead in the same term, even at different times.
pub const ONE_LEADER: Promise = Promise {
    name: "one leader a term",
    meaning: "No two nodes ever lead in the same term, even at different times.",
};
/// No two nodes ever commit different entries at one index, even at different times.
pub const AGREEMENT: Promise = Promise {
    name: "committed logs agree",
    meaning: "No two nodes ever commit different entries at one index, even at different times.",
};
/// Every committed write is in the script of a client, or was drawn by a simulation. A write may be
/// committed more than once.
pub const VALIDITY: Promise = Promise {
    name: "only requested writes are committed",
    meaning: "Every committed write is in the script of a client, or was drawn by a simulation.",
};
/// A guard against a mistake in a client's script. It fails the check if the reads that follow a
/// write all reuse ids from before that write. Such reads are retries, which need not see the
/// write, so they would test nothing.
pub const FRESH_READS: &str = "a read after a write has a new id (a repeated id is a retry)";
/// A read sees every write that any node had committed when the read was first requested.
pub const LINEARIZABLE_READS: Promise = Promise {
    name: "reads are linearizable",
    meaning: "A read sees every write that any node had committed when the read was first \
        requested.",
};
/// If all nodes restart from their disks, some leader again has every entry that was ever committed
/// in its committed log.
pub const SURVIVAL: Promise = Promise {
    name: "committed entries survive",
    meaning: "If all nodes restart from their disks, some leader again has every entry that was \
        ever committed in its committed log.",
};
/// Once faults end, the cluster has a leader, and at least one node commits a new write.
pub const PROGRESS: Promise = Promise {
    name: "a new write is committed",
    meaning: "Once faults end, the cluster has a leader, and at least one node commits a new \
        write.",
};
/// In some run, a node leads.
pub const ELECTS: &str = "some node leads";
/// If a simulation makes writes, one is committed in some run.
pub const WRITES: &str = "some write is committed";
/// If a simulation makes reads, one is answered in some run. For a library without reads, remove
/// this property with `except`.
pub const READS: &str = "some read is answered";
/// If a simulation adds or removes voters, a change is committed in some run. For a library whose
/// members are fixed, remove this property with `except`.
pub const CHANGES: &str = "some change of the members is committed";

/// The value that [`PROGRESS`] writes. Clients should write other values.
const PROBE: u8 = u8::MAX;

/// A world with the properties of a replicated log.
pub type LogWorld<L> = LibraryWorld<L, LogHistory>;

/// A request to a replicated log. A node refuses a request by ignoring it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Call {
    /// Proposes an entry with this value, which should be below 255.
    Write(u8),
    /// Requests a linearizable read of the whole log. The number identifies the request and is not
    /// a key: a second call with the same id is a retry.
    Read(u8),
    /// Proposes to make this node a voter.
    Add(NodeId),
    /// Proposes to remove this voter.
    Remove(NodeId),
    /// Replaces the node's committed entries by a snapshot.
    Compact,
}

/// A committed entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Entry {
    /// The value of a [`Call::Write`].
    Write(u8),
    /// A change of the membership.
    Membership,
    /// An entry of the library's own, such as a new leader's no-op. The number, usually the term,
    /// tells such entries apart.
    Internal(u64),
}

/// The facts that the properties need about a node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct View {
    /// The term, ballot or view in which this node leads, or `None` if it does not lead.
    pub leads: Option<u64>,
    /// The entries that this node knows to be committed, beginning with the first entry and
    /// including those in its snapshot. The list may be shorter after a restart.
    pub committed: Vec<Entry>,
    /// For each read that the library has granted, its id and its read index: the length of the log
    /// that the read must wait for. The read counts as answered from `committed` as soon as that
    /// list is at least as long as the read index.
    pub reads: BTreeMap<u8, u64>,
}

/// The history variable of a [`LogWorld`]: what the nodes have reported in their views, as far as
/// the properties need it.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub struct LogHistory {
    leaders: BTreeMap<u64, NodeId>,
    committed: Vec<Entry>,
    /// For each unanswered read, by id, the number of writes that were committed when it was first
    /// requested. The read has to see at least those.
    open_reads: BTreeMap<u8, usize>,
    answered_reads: BTreeSet<u8>,
    violations: Violations,
    /// The values of the requested writes, as a set of bits. Those of the scripts are in it from
    /// the start, so that a search does not tell histories apart by them.
    requested: [u64; 4],
}

/// Leaves out the requested writes, which a trace shows as calls.
impl fmt::Debug for LogHistory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LogHistory")
            .field("leaders", &self.leaders)
            .field("committed", &self.committed)
            .field("open_reads", &self.open_reads)
            .field("answered_reads", &self.answered_reads)
            .field("violations", &self.violations)
            .finish_non_exhaustive()
    }
}

impl LogHistory {
    /// The nodes that have led at some time.
    pub fn leaders(&self) -> NodeSet {
        self.leaders.values().copied().collect()
    }

    /// The longest log that any node has committed.
    pub fn committed(&self) -> &[Entry] {
        &self.committed
    }

    fn note_request(&mut self, call: Call) {
        if let Call::Write(value) = call {
            self.requested[usize::from(value / 64)] |= 1 << (value % 64);
        }
    }

    fn is_valid(&self) -> bool {
        self.committed.iter().all(|entry| match entry {
            Entry::Write(value) => self.requested[usize::from(value / 64)] >> (value % 64) & 1 == 1,
            Entry::Membership | Entry::Internal(_) => true,
        })
    }

    /// True if the call has had its effect. A compaction has no effect that a view shows, so it
    /// always counts as served.
    fn has_served(&self, call: Call) -> bool {
        match call {
            Call::Write(value) => self.committed.contains(&Entry::Write(value)),
            Call::Read(id) => self.answered_reads.contains(&id),
            Call::Add(_) | Call::Remove(_) => self.committed.contains(&Entry::Membership),
            Call::Compact => true,
        }
    }
}

fn writes(log: &[Entry]) -> usize {
    log.iter()
        .filter(|it| matches!(it, Entry::Write(_)))
        .count()
}

impl<L: Library<Call = Call, View = View>> History<L> for LogHistory {
    fn on_call(&mut self, _: NodeId, call: &Call) {
        self.note_request(*call);
        // A node may acknowledge a write as soon as it has committed the write. Other entries do
        // not change what a read returns, so missing them is no violation.
        if let Call::Read(id) = call
            && !self.answered_reads.contains(id)
        {
            self.open_reads
                .entry(*id)
                .or_insert(writes(&self.committed));
        }
    }

    fn on_view(&mut self, node: NodeId, view: &View) {
        if let Some(term) = view.leads {
            let first = *self.leaders.entry(term).or_insert(node);
            self.violations.note(first != node, ONE_LEADER);
        }
        if view.committed.starts_with(&self.committed) {
            self.committed.clone_from(&view.committed);
        }
        let agrees = self.committed.starts_with(&view.committed);
        self.violations.note(!agrees, AGREEMENT);
        for (id, index) in &view.reads {
            if *index <= view.committed.len() as u64
                && let Some(required) = self.open_reads.remove(id)
            {
                self.answered_reads.insert(*id);
                let is_stale = writes(&view.committed) < required;
                self.violations.note(is_stale, LINEARIZABLE_READS);
            }
        }
    }
}

/// True if some write of the script is followed by reads, all of which retry earlier reads.
fn only_retries_follow_a_write(script: &[Call]) -> bool {
    (0..script.len()).any(|index| {
        let (before, after) = script.split_at(index);
        let mut reads = after
            .iter()
            .filter(|it| matches!(it, Call::Read(_)))
            .peekable();
        matches!(script[index], Call::Write(_))
            && reads.peek().is_some()
            && reads.all(|read| before.contains(read))
    })
}

/// Draws a call of one of the kinds that are `scripted`, or of any kind if none is. Each run weighs
/// the kinds anew, and may leave some out.
fn any_call(draw: &mut Draw, scripted: &BTreeSet<Call>) -> Call {
    let number = u8::try_from(draw.id % u64::from(PROBE)).unwrap_or_default();
    let node = draw.rng.any_node(draw.nodes).unwrap_or(NodeId(0));
    let mut kinds = vec![
        Call::Write(number),
        Call::Read(number),
        Call::Add(node),
        Call::Remove(node),
        Call::Compact,
    ];
    let is_scripted = |kind: &Call| {
        scripted
            .iter()
            .any(|it| discriminant(it) == discriminant(kind))
    };
    kinds.retain(|kind| scripted.is_empty() || is_scripted(kind));
    let mut weighted = vec![kinds[0]];
    for kind in kinds {
        weighted.extend(std::iter::repeat_n(kind, draw.shape.any_of(&[0, 1, 1, 3])));
    }
    draw.rng.any_of(&weighted)
}

/// Makes a simulation fail unless each kind of call in `calls` succeeds in some run. A search
/// requires that of every scripted call. Compactions are exempt, since no view shows their success.
fn with_kinds_of_work<L: Library<Call = Call, View = View>>(
    mut world: LogWorld<L>,
    calls: &[Call],
) -> LogWorld<L> {
    let is_made = |is_of_kind: fn(&Call) -> bool| calls.iter().any(is_of_kind);
    let required = Required::InSimulations;
    if is_made(|call| matches!(call, Call::Write(_))) {
        world = with_work(world, required, observed(WRITES), |it| {
            writes(&it.ghost.history.committed) > 0
        });
    }
    if is_made(|call| matches!(call, Call::Read(_))) {
        world = with_work(world, required, observed(READS), |it| {
            !it.ghost.history.answered_reads.is_empty()
        });
    }
    if is_made(|call| matches!(call, Call::Add(_) | Call::Remove(_))) {
        world = with_work(world, required, observed(CHANGES), |it| {
            it.ghost.history.committed.contains(&Entry::Membership)
        });
    }
    world
}

fn has_committed_probe<L: Library>(node: &NodeState<Hosted<L>>) -> bool {
    let view = node.up().and_then(|state| state.volatile.view.as_ref());
    view.is_some_and(|view| view.get::<View>().committed.contains(&Entry::Write(PROBE)))
}

impl<L: Library<Call = Call, View = View>> Cluster<L> {
    /// Builds a world with the properties of [this module](self). So that they cannot hold
    /// vacuously, each write and read of the clients must also succeed in some run, and so must a
    /// change of the membership if one is requested. In a simulation, each kind of call must. Add
    /// all clients before this call, because these properties are derived from their scripts.
    ///
    /// `election_timeout` is the longest time for which a node waits before it campaigns.
    /// [`PROGRESS`] and [`SURVIVAL`] allow 20 times as long for each of their goals.
    pub fn log_world(self, name: &str, election_timeout: Duration) -> LogWorld<L> {
        let scripts = self.scripts();
        let mut calls: BTreeSet<Call> = scripts.iter().flatten().copied().collect();
        let mut history = LogHistory::default();
        calls.iter().for_each(|call| history.note_request(*call));
        let scripted = calls.clone();
        let cluster = self.random_calls_by_default(move |draw| any_call(draw, &scripted));
        let typical_calls = cluster.typical_calls();
        let mut world = cluster.world_with(name, history);
        for property in [ONE_LEADER, AGREEMENT, LINEARIZABLE_READS] {
            world = world.always(observed(property), move |it| {
                !it.ghost.history.violations.of(property)
            });
        }
        if scripts.iter().any(|it| only_retries_follow_a_write(it)) {
            world = world.sometimes(observed(FRESH_READS), |_| false);
        }
        world = world.always(observed(VALIDITY), |it| it.ghost.history.is_valid());
        calls.remove(&Call::Compact);
        for call in calls {
            let name: &str = format!("{call:?} succeeds").leak();
            world = world.sometimes(observed(name), move |it| it.ghost.history.has_served(call));
        }
        world = with_work(world, Required::Everywhere, observed(ELECTS), |it| {
            !it.ghost.history.leaders.is_empty()
        });
        let nodes = NodeSet::first(world.len());
        let patience = election_timeout * 20;
        with_kinds_of_work(world, &typical_calls)
            .recovers_with(
                SURVIVAL,
                patience,
                |state| {
                    let committed = state.ghost.history.committed();
                    let has_all = |it: &View| it.leads.is_some() && it.committed == committed;
                    committed.is_empty() || views(state).any(|(_, view)| has_all(view))
                },
                |suffix| suffix.from_durable_states().without_calls(),
            )
            .recovers_with(
                PROGRESS,
                patience,
                |state| views(state).any(|(_, view)| view.leads.is_some()),
                |suffix| {
                    suffix
                        .without_history()
                        .without_calls()
                        .without_messages()
                        // A deposed leader may rightly lose the write, so the write waits until
                        // the leaders have stopped changing.
                        .then_keeps(election_timeout * 2, |state| {
                            views(state).map(|(_, view)| view.leads).collect::<Vec<_>>()
                        })
                        .then_reaches(nodes, Opaque::new(Call::Write(PROBE)), |nodes| {
                            nodes.iter().copied().any(has_committed_probe)
                        })
                },
            )
    }
}
