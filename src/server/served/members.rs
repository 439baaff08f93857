//! Members that come and go, and members that lose their disks.

use quorate_machine::{Machine, NodeId, State};
use quorate_protocols::storage::replace::Copies;
pub(crate) use quorate_protocols::storage::replace::Mark;
pub use quorate_protocols::storage::replace::Refusal as RebuildRefusal;
use quorate_runtime::net::Membership;

/// The capability of a protocol whose members can change, or can return with an empty disk.
pub trait Members<M: Machine> {
    /// A description of the membership, if it can change. This is called ten times a second, and
    /// each change of the text is logged.
    fn describe(&self, _: &State<M>) -> Option<String> {
        None
    }

    /// Returns the membership in use, if the protocol does not itself tell a removed member of its
    /// removal. The runtime then reports the membership to the other nodes, so that a removed
    /// member finds out.
    fn membership(&self, _: &State<M>) -> Option<Membership> {
        None
    }

    /// True if the protocol stays safe when `node` takes part again with an empty disk. If there is
    /// a [membership](Self::membership), the server first has the node removed from it.
    fn tolerates_empty_disk(&self, _node: NodeId) -> bool {
        false
    }

    /// The command by which a leader upgrades the state, if one is due now that all members speak
    /// this [revision](quorate_runtime::Identity::revisions).
    fn upgrade(&self, _: &State<M>, _revision: u32) -> Option<super::Command> {
        None
    }

    /// Returns the boot count in the durable state, if the protocol's members ignore requests with
    /// a lower boot count than they have seen before. On a new disk, the server sets the count to
    /// the current time in milliseconds, so that it exceeds the count of a lost disk.
    fn boots<'a>(&self, _: &'a mut M::Durable) -> Option<&'a mut u64> {
        None
    }
}

/// The way in which a member that has lost its disk can return.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Recovery {
    /// The member starts with an empty journal, and the others admit that journal.
    Readmit,
    /// The member's journal is rebuilt from those of the others before it starts.
    Rebuild,
    /// The member returns only if all members are restored from backups.
    RestoreAll,
}

/// A function that rebuilds a node's durable state from copies of the other members' states.
pub type Rebuilder<M> = fn(&M, &Copies<M>) -> Result<<M as Machine>::Durable, RebuildRefusal>;
