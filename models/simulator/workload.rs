//! The calls that clients make of a registered protocol, and the check of their replies.

use quorate_checker::histories::Operation;
use quorate_machine::NodeSet;
use quorate_server::configuration::ServedProtocol;

/// The clients of a registered protocol. Calls and replies are JSON.
pub struct Workload {
    /// The members that each client calls, and the calls that it makes, over and over. No script is
    /// empty.
    pub scripts: Vec<(NodeSet, Vec<String>)>,
    /// The members of which any one may fail permanently.
    pub dispensable: NodeSet,
    /// Checks a history, and describes the result.
    pub check: Box<dyn Fn(&[Operation<'_, String, String>]) -> Result<String, String> + Sync>,
}

impl Workload {
    pub(crate) fn of(protocol: ServedProtocol) -> Option<&'static Self> {
        protocol.attachment()
    }

    pub(crate) fn script(&self, client: usize) -> &[String] {
        &self.scripts[client].1
    }

    /// The next call of a client that has received `replies` replies.
    pub(crate) fn call(&self, client: usize, replies: usize) -> &str {
        &self.script(client)[replies % self.script(client).len()]
    }

    pub(crate) fn contacts(&self, client: usize) -> Vec<usize> {
        let contacts = self.scripts[client].0.iter();
        contacts.filter_map(|node| node.0.try_into().ok()).collect()
    }
}

/// True if the clients of a built-in protocol can delete keys.
pub(crate) fn has_deletes(protocol: ServedProtocol) -> bool {
    match protocol {
        ServedProtocol::Raft
        | ServedProtocol::Pbft
        | ServedProtocol::Store
        | ServedProtocol::CapCp
        | ServedProtocol::CapAp
        | ServedProtocol::Gossip
        | ServedProtocol::Causal
        | ServedProtocol::Database => true,
        ServedProtocol::Register
        | ServedProtocol::Membership
        | ServedProtocol::Cache
        | ServedProtocol::Log
        | ServedProtocol::Registered(_) => false,
    }
}
