//! # Replacing a lost disk
//!
//! A replica that has lost its disk has lost its promises and its counters along with its data.
//! Reading from a quorum does not restore them, as the example below shows. The stores share one
//! procedure that does restore the replica safely, while the other nodes keep serving:
//!
//! 1. **Fence.** Every other node permanently rejects the lost journal (write-ahead log), and
//!    restarts its machine. From then on, no node has any message from the lost journal in memory.
//! 2. **Copy.** Once *all* nodes are fenced, each provides a copy of its disk and ends its network
//!    sessions, so that no message from before the fences can arrive after the copy.
//! 3. **Rebuild.** The new disk is the merge of the copies, and the node boots from it.
//!
//! - **Source.** Michael, Ports, Sharma, Szekeres, *Recovering Shared Objects Without Stable
//!   Storage*, DISC 2017, for unstable quorums. Their crash vectors need only a majority, and a
//!   field in every message; asking all nodes leaves the protocols as they are.
//! - **Guarantees.** A linearizable store stays so, and no vote is taken back. The other stores
//!   converge, and lose no write that another node acknowledged.
//! - **Assumes.** All other nodes take part, and have their disks. If a journal has lost commits
//!   that it had reported to some node, it contacts that node before it has made as many new
//!   commits. The database runs anti-entropy (`replace/hints-alone`).
//! - **Leaves out.** Writes and hints that only the lost disk had; a client's token or context that
//!   counts such a write must be discarded, as its dot is used again. Two lost disks at once.
//!
//! The book's page `models/book/protocols/replace.md` has the promises, assumptions and limits.
//!
//! # An example
//!
//! A [`register`] has the replicas n0, n1 and n2, and n3 coordinates a put of A. This is what goes
//! wrong if n0 merely copies the other replicas:
//!
//! ```text
//! n0  n1  n2
//! A   -   -   `Store` reaches n0, and n3 counts its acknowledgement.
//! -   -   -   n0 loses its disk. It copies n1 and n2, which have nothing yet.
//! -   A   -   `Store` reaches n1. n3 has two acknowledgements, so the put returns.
//!             A get asks n0 and n2, and finds nothing. The put is lost.
//! ```
//!
//! n0 and n1 were an *unstable quorum*: one member no longer has what it acknowledged. With the
//! procedure, the fence restarts n3 before any copy is taken. If the put had not returned by then,
//! n3 forgets it along with the acknowledgement of n0, and it never returns. If it had, A is on a
//! second replica's disk, and so in one of the copies.
//!
//! The same holds for counters. Every tag, ballot or dot from the lost disk that still exists is in
//! some copy, so the new disk continues with higher numbers.
//!
//! # The names
//!
//! This file has only the third step: [`Rebuild`] merges the [`Copies`], with one implementation
//! for each store. That of [`Register`] is the shortest. The command `quorate replace` carries out
//! the whole procedure.
//!
//! A [`Mark`] identifies a journal, and says how far it has advanced. Until the disk is rebuilt,
//! the other nodes reject the node, because its journal does not match the mark that they have on
//! record.

use alloc::vec::Vec;

use super::causal::{self, Causal};
use super::database::{self, Database};
use super::gossip::{self, Gossip};
use super::rebalance::{self, Rebalance, Step};
use super::register::{self, Register};
pub use quorate_machine::Mark;
use quorate_machine::{Machine, NodeId, NodeSet, State};
use quorate_values::clock::Vector;

/// The reason why a disk cannot be rebuilt from the given copies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// No other node replicates the keys.
    OnlyReplica,
    /// The copies of these replicas are missing.
    Missing(NodeSet),
    /// The ring is changing, or the copies disagree about the ring.
    RingChanges,
}

/// The disks of other nodes.
pub type Copies<M> = [(NodeId, <M as Machine>::Durable)];

/// A machine whose disk can be rebuilt from the others.
pub trait Rebuild: Machine {
    /// Builds this node's new durable state from copies that were taken after all other nodes were
    /// fenced.
    ///
    /// # Errors
    ///
    /// Fails if a replica's copy is missing, if there is no other replica, or if the ring is
    /// changing.
    fn rebuild(&self, copies: &Copies<Self>) -> Result<Self::Durable, Refusal>;
}

/// Returns the copied disks, if there is a copy from every replica other than `me`.
fn disks<D>(copies: &[(NodeId, D)], mut replicas: NodeSet, me: NodeId) -> Result<Vec<&D>, Refusal> {
    replicas.remove(me);
    let missing = replicas.difference(copies.iter().map(|(node, _)| *node).collect());
    if replicas.is_empty() {
        Err(Refusal::OnlyReplica)
    } else if missing.is_empty() {
        Ok(copies.iter().map(|(_, durable)| durable).collect())
    } else {
        Err(Refusal::Missing(missing))
    }
}

impl Rebuild for Register {
    fn rebuild(&self, copies: &Copies<Self>) -> Result<Self::Durable, Refusal> {
        let mut new = register::Durable::default();
        for durable in disks(copies, self.quorums.members(), self.me)? {
            durable
                .versions
                .iter()
                .for_each(|(key, version)| new.keep(key, version));
        }
        Ok(new)
    }
}

impl Rebuild for Gossip {
    fn rebuild(&self, copies: &Copies<Self>) -> Result<Self::Durable, Refusal> {
        let disks = disks(
            copies,
            self.members.ids().iter().copied().collect(),
            self.me,
        )?;
        if disks.len() + 1 < self.members.ids().len() {
            // The missing members have ids that are too large for a `NodeSet`.
            return Err(Refusal::Missing(NodeSet::EMPTY));
        }
        let mut new = gossip::Durable::default();
        let mut index = gossip::Index::default();
        // A tombstone is removed only once all have seen it, so no copy has what it deleted.
        for (key, cell) in disks.iter().flat_map(|durable| &durable.cells) {
            new.take(self.conflicts, key, cell.versions(), &mut index);
        }
        for durable in disks {
            new.seen.merge(&durable.seen);
        }
        // This node's own writes that reached a peer after a gap are in no digest, so count them
        // from the cells.
        for cell in new.cells.values() {
            new.seen.raise(self.me, cell.context().get(self.me));
        }
        Ok(new)
    }
}

impl Rebuild for Causal {
    fn rebuild(&self, copies: &Copies<Self>) -> Result<Self::Durable, Refusal> {
        let mut new = causal::Durable::default();
        let mut stable = Vector::new();
        for durable in disks(copies, self.members, self.me)? {
            new.clock.merge(&durable.clock);
            stable.merge(&durable.stable);
            durable
                .log
                .values()
                .for_each(|update| new.take(update.clone()));
            for (key, version) in &durable.store {
                let key = key.clone();
                let version = version.clone();
                new.take(causal::Update { key, version });
            }
        }
        for (node, durable) in copies {
            new.learn(*node, &durable.clock);
            // Other copies may show that this member has delivered more: the updates that have
            // become stable, and its own updates, which it never acknowledges
            // (`replace/origin-unknown`).
            new.learn(*node, &stable);
            new.learn(
                *node,
                &new.clock
                    .iter()
                    .filter(|(origin, _)| origin == node)
                    .collect(),
            );
        }
        self.truncate_log(&mut new);
        Ok(new)
    }
}

impl Rebuild for Database {
    fn rebuild(&self, copies: &Copies<Self>) -> Result<Self::Durable, Refusal> {
        let disks = disks(copies, self.placement.members(), self.me)?;
        let mut new = State::<Self> {
            durable: database::Durable::default(),
            volatile: database::Volatile::default(),
        };
        for durable in &disks {
            let ballots = durable
                .promises
                .values()
                .map(|promise| promise.promised.time);
            new.durable.time = ballots.fold(new.durable.time.max(durable.time), Ord::max);
            for key in durable.table.cells.keys().chain(durable.promises.keys()) {
                if self.placement.replicas(key).contains(self.me) {
                    Self::merge_streamed(
                        &mut new,
                        key,
                        &durable.table.cell(key),
                        durable.promises.get(key),
                    );
                }
            }
        }
        // A collection ends only after all replicas have its tombstones, and none can end once all
        // nodes are fenced. So no copy has a value that a removed tombstone deleted.
        let fences = disks.iter().flat_map(|durable| &durable.fences);
        for (group, fence) in fences.filter(|(group, _)| group.contains(self.me)) {
            let own = new.durable.fences.entry_or_insert_with(*group, || *fence);
            own.upto = own.upto.max(fence.upto);
            own.swept = own.swept.max(fence.swept);
        }
        Ok(new.durable)
    }
}

impl Rebuild for Rebalance {
    fn rebuild(&self, copies: &Copies<Self>) -> Result<Self::Durable, Refusal> {
        let (_, first) = copies
            .first()
            .filter(|_| self.first.factor() > 1)
            .ok_or(Refusal::OnlyReplica)?;
        let mut new = first.clone();
        let view = self.view(first);
        let mut databases = Vec::new();
        for (node, durable) in copies {
            if self.view(durable) != view || view.stage().step != Step::Settled {
                return Err(Refusal::RingChanges);
            }
            new.vote = rebalance::Vote {
                promised: new.vote.promised.max(durable.vote.promised),
                accepted: new.vote.accepted.max(durable.vote.accepted),
            };
            databases.push((*node, durable.database.clone()));
        }
        new.database = self.database_for(&view).rebuild(&databases)?;
        Ok(new)
    }
}
