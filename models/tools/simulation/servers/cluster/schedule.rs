//! The schedule of a run: a cluster, a list of timed steps, and an ending.
//!
//! Each step stands alone. A fault says how long it lasts, and a call carries its own value. So any
//! step can be deleted, and the rest is still a schedule.

use std::fmt;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use quorate_machine::{NodeId, NodeSet};
use quorate_runtime::journal::GROWTH_BYTES_MIN;
use quorate_server::served::Command;
use quorate_server::settings::{Member, Settings};

use super::commands::{Form, Key, Operation};

/// The greatest factor by which a run lengthens a timeout.
pub(super) const TIMEOUT_FACTOR_MAX: u32 = 8;

/// Everything that a run does to its cluster.
#[derive(Clone, Debug)]
pub struct Schedule {
    pub(super) setup: Setup,
    /// The steps of the fault phase, in the order of their times.
    pub(super) steps: Vec<Step>,
    pub(super) ending: Ending,
}

impl Schedule {
    /// The number of faults and calls in the fault phase.
    pub fn step_count(&self) -> usize {
        self.steps.len()
    }
}

/// The cluster of a run, and the conditions of its fault phase.
#[derive(Clone, Debug)]
pub(super) struct Setup {
    pub(super) settings: Settings,
    pub(super) clients: usize,
    pub(super) sharing: Sharing,
    /// The time for which a client waits for an answer in the fault phase.
    pub(super) patience: Duration,
    /// True if the members have keys. They then send everything in sessions, and compare their
    /// clocks, as members of `quorate serve` do. Otherwise short messages are plain datagrams.
    pub(super) has_keys: bool,
    /// True if each member first runs alone, so that their terms or views drift apart.
    pub(super) starts_apart: bool,
    /// True if some timeouts are much longer than their defaults, so that the clients are served
    /// later.
    pub(super) has_long_timeouts: bool,
    /// The length of the fault phase.
    pub(super) length: Duration,
    /// The least delay of a datagram.
    pub(super) latency: Duration,
    /// The usual maximum of the further, random delay of a datagram.
    pub(super) jitter: Duration,
    /// The usual maximum of the time that a flush takes.
    pub(super) flush_time: Duration,
    /// The growth of the journal, in bytes, that leads to a snapshot.
    pub(super) journal_growth: u64,
}

/// The way in which the clients share connections in the fault phase.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Sharing {
    /// Each client has its own connection.
    None,
    /// Each attempt borrows an idle connection from the pool of its member, as in redis-py.
    Pools,
    /// As with pools, but commands that need no connection to themselves are all pipelined on one,
    /// as in ioredis.
    Pipelines,
}

impl Setup {
    /// A cluster with default settings, whose last `spares` nodes are not members at first.
    pub(super) fn plain(protocol: &str, members: usize, spares: usize) -> Self {
        let member = |node| Member {
            id: node as u64,
            address: address(node).to_string(),
            clients: None,
        };
        let settings = Settings {
            cluster: Some(7),
            protocol: Some(protocol.into()),
            members: Some((0..members + spares).map(member).collect()),
            spares: (spares > 0).then(|| (members as u64..).take(spares).collect()),
            ..Settings::default()
        };
        Self {
            settings,
            clients: 4,
            sharing: Sharing::None,
            patience: Duration::from_secs(3),
            has_keys: false,
            starts_apart: false,
            has_long_timeouts: false,
            length: Duration::ZERO,
            latency: Duration::ZERO,
            jitter: Duration::from_millis(1),
            flush_time: Duration::from_millis(1),
            journal_growth: GROWTH_BYTES_MIN,
        }
    }

    /// The number of nodes, including spares.
    pub(super) fn nodes(&self) -> usize {
        self.settings.members.as_ref().map_or(0, Vec::len)
    }
}

pub(super) fn address(node: usize) -> SocketAddr {
    let last = u8::try_from(node + 1).unwrap_or(u8::MAX);
    (Ipv4Addr::new(10, 0, 0, last), 7000).into()
}

pub(super) fn id(node: usize) -> NodeId {
    NodeId(node as u64)
}

/// An action, and its time from the start of the fault phase.
#[derive(Clone, Debug)]
pub(super) struct Step {
    pub(super) at: Duration,
    pub(super) action: Action,
}

#[derive(Clone, Debug)]
pub(super) enum Action {
    /// A client calls, unless it still waits for an answer or its member is down.
    Call(Call),
    /// An operator sends a command, and does not wait for the answer.
    Operator { node: usize, command: Command },
    /// The links from some nodes to others are cut or slow.
    Links {
        from: NodeSet,
        to: NodeSet,
        state: Link,
        lasts: Duration,
    },
    /// From now on, some datagrams on all links have this fault.
    Datagrams { fault: Damage, per_thousand: u32 },
    /// Nodes stop at once, and start again later.
    Crash {
        nodes: NodeSet,
        how: Crash,
        lasts: Duration,
    },
    /// The power of `nodes` fails during one of the next flushes of `node`.
    PowerCutInFlush {
        node: usize,
        nodes: NodeSet,
        lasts: Duration,
    },
    /// A process stops, and later continues where it was. If its clocks stop too, as in a paused
    /// virtual machine, they are behind afterwards.
    Pause {
        node: usize,
        stops_clocks: bool,
        lasts: Duration,
    },
    /// A wall clock is set to be this far ahead of the true time.
    Clock { node: usize, error_ms: i64 },
    /// The next write to a disk fails.
    DiskFailure { node: usize },
    /// A bit of a journal flips, at most once in a run. The next start notices it.
    BitFlip { node: usize },
}

/// A call of a client.
#[derive(Clone, Copy, Debug)]
pub(super) struct Call {
    pub(super) client: usize,
    pub(super) node: usize,
    pub(super) operation: Operation,
    /// True if the client takes its session along when it comes from another member.
    pub(super) carries_session: bool,
}

/// A fault of a link in one direction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Link {
    Cut,
    /// Datagrams take this much longer.
    Slow(Duration),
}

/// A fault of one datagram.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Damage {
    Lost,
    /// The datagram is held up for as long as a second.
    Delayed,
    Duplicated,
    /// A bit is flipped.
    Corrupted,
    /// The datagram arrives at a random node.
    Misrouted,
}

impl Damage {
    pub(super) const ALL: [Self; 5] = [
        Self::Lost,
        Self::Delayed,
        Self::Duplicated,
        Self::Corrupted,
        Self::Misrouted,
    ];

    /// The name of the counter of such datagrams.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Lost => "datagrams lost",
            Self::Delayed => "datagrams delayed",
            Self::Duplicated => "datagrams duplicated",
            Self::Corrupted => "datagrams corrupted",
            Self::Misrouted => "datagrams misrouted",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Crash {
    /// Writes that were not flushed are torn.
    PowerCut,
    /// The operating system completes all writes.
    Kill,
}

/// The last phase of a run, after the cluster has recovered from the faults.
#[derive(Clone, Debug)]
pub(super) enum Ending {
    /// The run ends with the quiet suffix.
    QuietSuffix,
    /// One member fails permanently.
    Failover,
    /// Some links of a member stay cut for a while, and then a member fails permanently.
    LastingCut,
    /// All keys are deleted, and the members must free their storage.
    Cleanup,
    /// Clients call without a break.
    Load(Load),
}

/// A steady load: each client makes its next call soon after it has an answer.
#[derive(Clone, Debug)]
pub(super) struct Load {
    pub(super) clients: usize,
    /// The number of members among which the clients are spread.
    pub(super) members: usize,
    /// The commands, of which each call draws one.
    pub(super) forms: Vec<Form>,
    pub(super) keys: Window,
    /// The first key. The others differ from it only in their numbers.
    pub(super) first_key: Key,
    /// Clients call at the multiples of this time, so that their calls coincide.
    pub(super) beat: Duration,
    /// The least delay of a datagram.
    pub(super) latency: Duration,
    /// The trouble of one member, which has no clients.
    pub(super) nuisance: Option<Nuisance>,
}

/// The keys that clients share at one time. As the window moves on, new keys begin empty, and the
/// history of each key stays short enough to check.
#[derive(Clone, Copy, Debug)]
pub(super) struct Window {
    pub(super) width: u64,
    /// The number of calls after which the window moves on by one key.
    pub(super) stride: u64,
}

/// A lasting trouble of one member, which must not take the service from the others.
#[derive(Clone, Copy, Debug)]
pub(super) enum Nuisance {
    /// The links of the member are slower by this much.
    Slow(Duration),
    /// The member is killed and started again at this interval.
    Restarts(Duration),
}

impl fmt::Display for Schedule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.setup)?;
        for Step { at, action } in &self.steps {
            writeln!(f, "{}  {action}", Time(*at))?;
        }
        write!(f, "{}  the faults end", Time(self.setup.length))?;
        match &self.ending {
            Ending::QuietSuffix => Ok(()),
            Ending::Failover => write!(f, "; later a member fails"),
            Ending::LastingCut => write!(f, "; later a cut lasts, and a member fails"),
            Ending::Cleanup => write!(f, "; later all keys are deleted"),
            Ending::Load(load) => write!(f, "; later {load}"),
        }
    }
}

/// A moment of a run, in milliseconds.
pub(super) struct Time(pub(super) Duration);

impl fmt::Display for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let micros = self.0.as_micros();
        write!(f, "{:>6}.{:03} ms", micros / 1000, micros % 1000)
    }
}

impl fmt::Display for Setup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let keys = if self.has_keys { "with" } else { "without" };
        writeln!(
            f,
            "{} nodes {keys} keys; datagrams take {:?} and up to {:?} more, flushes up to {:?}, \
             and clients wait {:?}",
            self.nodes(),
            self.latency,
            self.jitter,
            self.flush_time,
            self.patience
        )?;
        match self.sharing {
            Sharing::None => {}
            Sharing::Pools => writeln!(f, "clients borrow their connections from pools")?,
            Sharing::Pipelines => writeln!(f, "clients pipeline on shared connections")?,
        }
        if self.starts_apart {
            writeln!(f, "each member first runs alone")?;
        }
        write!(f, "settings:")?;
        let settings = serde_json::to_value(&self.settings).map_err(|_| fmt::Error)?;
        for (name, value) in settings.as_object().into_iter().flatten() {
            if !value.is_null() && !matches!(name.as_str(), "cluster" | "members") {
                write!(f, " {name}={value}")?;
            }
        }
        Ok(())
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Call(call) => write!(f, "c{} at n{}: {}", call.client, call.node, call.operation),
            Self::Operator { node, command } => write!(f, "an operator at n{node}: {command:?}"),
            Self::Links {
                from,
                to,
                state,
                lasts,
            } => {
                write!(f, "for {lasts:.0?}, links from {from} to {to} ")?;
                match state {
                    Link::Cut => write!(f, "are cut"),
                    Link::Slow(delay) => write!(f, "take {delay:.0?} longer"),
                }
            }
            Self::Datagrams {
                fault,
                per_thousand,
            } => write!(f, "from now on, {per_thousand} in 1,000 {}", fault.name()),
            Self::Crash { nodes, how, lasts } => match how {
                Crash::PowerCut => write!(f, "for {lasts:.0?}, the power of {nodes} fails"),
                Crash::Kill => write!(f, "for {lasts:.0?}, the process of {nodes} is killed"),
            },
            Self::PowerCutInFlush { node, nodes, lasts } => write!(
                f,
                "in a coming flush of n{node}, the power of {nodes} fails for {lasts:.0?}"
            ),
            Self::Pause {
                node,
                stops_clocks,
                lasts,
            } => {
                let clocks = if *stops_clocks {
                    " with its clocks"
                } else {
                    ""
                };
                write!(f, "for {lasts:.0?}, n{node} is paused{clocks}")
            }
            Self::Clock { node, error_ms } => {
                write!(f, "the clock of n{node} is set to {error_ms:+} ms")
            }
            Self::DiskFailure { node } => write!(f, "the next write of n{node} fails"),
            Self::BitFlip { node } => write!(f, "a bit flips in the journal of n{node}"),
        }
    }
}

impl fmt::Display for Load {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let forms: Vec<String> = self.forms.iter().map(Form::to_string).collect();
        write!(
            f,
            "{} clients at {} members send {} every {:?}, on {} keys with a new one every {} \
             calls, and datagrams take {:?}",
            self.clients,
            self.members,
            forms.join(" or "),
            self.beat,
            self.keys.width,
            self.keys.stride,
            self.latency
        )?;
        match self.nuisance {
            None => Ok(()),
            Some(Nuisance::Slow(delay)) => write!(f, "; one member is {delay:?} farther away"),
            Some(Nuisance::Restarts(time)) => write!(f, "; one member restarts every {time:?}"),
        }
    }
}
