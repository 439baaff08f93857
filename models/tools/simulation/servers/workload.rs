//! The calls that clients make of a registered protocol, and the check of their replies. A
//! *registered* protocol is one of your own, added with `Program::register`.

use std::error::Error;

use quorate_checker::histories::{Limit, Operation};
use quorate_machine::NodeSet;
use quorate_server::ParseError;
use quorate_server::served::BuiltIn;

/// The clients of a registered protocol. Calls and replies are JSON.
pub struct Workload {
    /// For each client, the members that it may contact, and the calls that it repeats in order. No
    /// client may have an empty list of calls.
    pub scripts: Vec<(NodeSet, Vec<String>)>,
    /// The members that the protocol can do without: the cluster must keep serving after any single
    /// one of them has failed permanently.
    pub dispensable: NodeSet,
    /// Checks a history of calls and replies. If the history is valid, returns a line for the
    /// report, such as "120 calls are linearizable".
    pub check:
        Box<dyn Fn(&[Operation<'_, String, String>]) -> Result<String, HistoryError> + Send + Sync>,
}

/// The reason why a history did not pass [`Workload::check`].
#[derive(Debug, thiserror::Error)]
pub enum HistoryError {
    /// The text of a call does not denote a call of the protocol.
    #[error(transparent)]
    Call(#[from] ParseError),
    /// The check gave up without a verdict.
    #[error("unknown whether it is linearizable: {limit} was reached")]
    Undecided {
        /// The limit that stopped the check.
        limit: Limit,
    },
    /// No sequential order of the calls explains their replies.
    #[error("not linearizable: no order explains these calls{}", indented(.conflict))]
    NotLinearizable {
        /// The calls that contradict each other, each with its times and its reply.
        conflict: Vec<String>,
    },
    /// The history violates a guarantee other than linearizability.
    #[error(transparent)]
    Other(Box<dyn Error + Send + Sync>),
}

fn indented(lines: &[String]) -> String {
    lines.iter().map(|line| format!("\n    {line}")).collect()
}

impl Workload {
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
pub(crate) fn has_deletes(protocol: Option<BuiltIn>) -> bool {
    protocol.is_some_and(|protocol| match protocol {
        BuiltIn::Raft | BuiltIn::Pbft | BuiltIn::Gossip | BuiltIn::Causal | BuiltIn::Database => {
            true
        }
        BuiltIn::Register | BuiltIn::Membership | BuiltIn::Cache | BuiltIn::Log => false,
    })
}
