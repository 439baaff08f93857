//! A member as its host sees it.

use std::time::Duration;

use quorate_machine::{NodeId, NodeSet};
use quorate_protocols::values::{keyspace::Keyspace, wall_clock::Doubt};
use quorate_runtime::Stop;
use quorate_runtime::net::Transport;

use super::requests::Request;
use super::{Chaos, Exclusion};
use crate::served::Line;

/// A [`Member`](super::Member) with the type of its machine erased.
///
/// The tasks of `quorate serve` use only this trait. They are thus compiled once, and not for each
/// machine.
pub(crate) trait Hosted {
    /// See [`Member::run_batch`](super::Member::run_batch).
    fn run_batch(
        &mut self,
        now: Duration,
        requests: &mut dyn Iterator<Item = Request>,
        clock: &dyn Fn() -> Duration,
    ) -> Result<Option<Chaos>, Stop>;

    /// See [`Member::drain`](super::Member::drain).
    fn drain(&mut self, clock: &dyn Fn() -> Duration) -> Result<bool, Stop>;

    /// See [`Member::wakes_at`](super::Member::wakes_at).
    fn wakes_at(&self) -> Option<Duration>;

    fn node_id(&self) -> NodeId;

    fn transport(&self) -> &Transport;

    fn transport_mut(&mut self) -> &mut Transport;

    /// The number of durable commits since the journal was created, if they are counted.
    fn commits(&self) -> Option<u64>;

    /// The machine's lines of `INFO`.
    fn machine_status(&self) -> Vec<Line>;

    /// Sets the members that the settings list. They are told of this member's standing.
    fn set_listed(&mut self, listed: NodeSet);

    /// Sets the reason why clients cannot use this member's port. With one, the member is not
    /// ready, which halts a rolling restart. The other members still count on it.
    fn set_port_fault(&mut self, fault: Option<String>);

    /// Sets the verdict of an earlier process that this member differs from the others. With one,
    /// the member takes no part.
    fn set_verdict(&mut self, verdict: Option<String>);

    /// Sets the time for which the member keeps a call that has no reply yet.
    fn set_call_timeout(&mut self, timeout: Duration);

    /// Counts the duration of a batch, which the caller measures.
    fn record_batch_time(&mut self, time: Duration);

    /// Begins to stop, unless that has begun: see [`departure`](super::departure). Keep running
    /// batches until [`Hosted::has_left`] is true.
    fn leave(&mut self, now: Duration);

    /// True if the member was asked to stop and has handed over, so that its port is to close.
    fn is_draining(&self) -> bool;

    /// True if the member was asked to stop, and has nothing left to wait for except its disk.
    fn has_left(&self, now: Duration, has_clients: bool) -> bool;

    /// True while the member takes no input until a flush has ended.
    fn waits_for_disk(&self) -> bool;

    /// The reason why clients should use another member now, if there is one.
    fn unreadiness(&self) -> Option<String>;

    /// See [`Health::KNOWS_ITS_QUORUMS`](crate::served::Health::KNOWS_ITS_QUORUMS).
    fn knows_its_quorums(&self) -> bool;

    /// The reason why this member must take no part, according to the other members' reports.
    /// Returns `None` if it may take part.
    fn exclusion(&self) -> Option<Exclusion>;

    /// The leader, if the protocol has leaders and this member knows one.
    fn leader(&self) -> Option<NodeId>;

    /// The keyspace, if the protocol has one.
    fn keyspace(&self) -> Option<&Keyspace>;

    /// The reason why the member's clock cannot be trusted for timestamps now, if there is one.
    fn clock_doubt(&self) -> Option<Doubt>;

    /// True if another member will not catch up unless something is written.
    fn needs_a_write(&self, now: Duration) -> bool;

    /// True if this member reaches a quorum now, but would not without `nodes`.
    fn depends_on(&self, nodes: NodeSet) -> bool;

    /// True if the links to and from `node` have lately worked.
    fn reaches(&self, node: NodeId) -> bool;
}
