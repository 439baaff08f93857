//! The promises of each protocol to its clients, and their documented limits.
//!
//! The workload names no protocol. It learns the commands from the machine, and the rest from the
//! protocol's profile and from this table.

pub(super) use quorate_common_models::workload::ordered::Order;
use quorate_server::served::BuiltIn;

/// The consistency guarantee of a protocol, against which the history of all its clients is
/// checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Guarantee {
    /// The store is linearizable. But if it is set so that the last write wins, its keys
    /// have the order of [`Order::STAMPS`].
    Linearizable,
    /// The writes of a key are in this order, and all members end with the same, newest values.
    Convergent(Order),
    /// The log has every acknowledged item once, and every other item at most once.
    ExactlyOnce,
    /// Only the member that currently holds the lease writes, and all members see each other alive.
    SingleService,
}

/// The facts about a protocol that neither its machine nor its profile states.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Promises {
    pub(crate) guarantee: Guarantee,
    /// The length of a long value, in bytes. If the protocol allows it, this exceeds a disk sector.
    pub(super) long_value: usize,
    /// The clients that can keep calling without getting in each other's way.
    pub(super) concurrency: Concurrency,
    /// True if the protocol keeps items on purpose for longer than a steady load lasts.
    pub(super) keeps_items_long: bool,
    /// Events of this protocol that some run must meet, by their names in the report.
    pub(super) rare_events: &'static [&'static str],
}

/// The clients that a protocol serves at the same time without errors.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Concurrency {
    Anywhere,
    /// A second call at the same time is refused as busy.
    OneClient,
}

impl Promises {
    /// The promises of a built-in protocol, or else of a protocol of your own.
    pub(super) fn of(protocol: Option<BuiltIn>) -> Self {
        let usual = Self {
            guarantee: Guarantee::Linearizable,
            long_value: 600,
            concurrency: Concurrency::Anywhere,
            keeps_items_long: false,
            rare_events: &[],
        };
        match protocol {
            None | Some(BuiltIn::Register) => usual,
            Some(BuiltIn::Raft) => Self {
                rare_events: &["event Installed", "starts apart"],
                ..usual
            },
            Some(BuiltIn::Pbft) => Self {
                rare_events: &["event Transferred", "event Entered", "starts apart"],
                ..usual
            },
            Some(BuiltIn::Database) => Self {
                rare_events: &["tombstones freed inside a call"],
                ..usual
            },
            Some(BuiltIn::Gossip) => Self {
                guarantee: Guarantee::Convergent(Order::LOCAL),
                long_value: 200,
                ..usual
            },
            Some(BuiltIn::Causal) => Self {
                guarantee: Guarantee::Convergent(Order::CAUSAL),
                long_value: 200,
                ..usual
            },
            Some(BuiltIn::Cache) => Self {
                guarantee: Guarantee::Convergent(Order::CACHED),
                keeps_items_long: true,
                ..usual
            },
            Some(BuiltIn::Log) => Self {
                guarantee: Guarantee::ExactlyOnce,
                ..usual
            },
            Some(BuiltIn::Membership) => Self {
                guarantee: Guarantee::SingleService,
                concurrency: Concurrency::OneClient,
                ..usual
            },
        }
    }
}
