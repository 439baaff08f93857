//! The service that the replicas replicate, which executes each request at most once (§4.1).

use alloc::string::String;

use serde::{Deserialize, Serialize};

use super::keys::Signed;
use super::statements::{Client, Request, Sequence};
use crate::values::kv::{Record, Records, Reply, Seen};
use quorate_machine::Map;

/// The replicated state machine: a key-value store with client sessions.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Service {
    /// The last executed sequence number.
    pub executed: Sequence,
    /// The values by key.
    pub values: Map<String, String>,
    /// The last request of each client, with its sequence number.
    pub sessions: Records<Client>,
}

/// The key of a request's session: the node that signed the request, and the client id in it.
pub fn client(request: &Signed<Request>) -> Client {
    (request.by, request.value.request_id.client)
}

impl Service {
    /// Looks up a request in the sessions.
    fn look(&self, request: &Signed<Request>) -> Seen<'_> {
        let Request {
            request_id,
            operation,
        } = &request.value;
        // An id that names a sequence number beyond this replica's is not refused here, because the
        // replica may only be lagging. `execute` decides, by the sequence number at which the
        // request is ordered.
        self.sessions
            .look(&client(request), *request_id, operation, u64::MAX)
    }

    /// True if the request has been executed, or must never be executed because its id is in
    /// conflict or forgotten.
    ///
    /// This is the only definition of "done". Replicas store, order, wait for and execute exactly
    /// the requests that are not done, and answer all others. A request that was not done after its
    /// execution would keep backups waiting, and they would depose a correct primary.
    pub fn is_done(&self, request: &Signed<Request>) -> bool {
        self.look(request) != Seen::Fresh
    }

    /// Returns the reply to a request if the request [is done](Service::is_done), and otherwise
    /// `None`.
    pub fn reply(&self, request: &Signed<Request>) -> Option<Reply> {
        match self.look(request) {
            Seen::Done(reply) => Some(reply.clone()),
            Seen::Conflict => Some(Reply::Conflict),
            // Reply even if the client has moved on to a later request. A proxy that resumed an old
            // session waits for this answer, and would otherwise keep the client request forever.
            Seen::Forgotten => Some(Reply::Forgotten),
            Seen::Fresh => None,
        }
    }

    /// Executes a request at the current sequence number, unless the request is already done
    /// (§4.1). Afterwards the request is done in any case. Returns true if it took effect.
    pub fn execute(&mut self, request: &Signed<Request>, clients_max: u32) -> bool {
        if self.is_done(request) {
            return false;
        }
        let Request {
            request_id,
            operation,
        } = &request.value;
        // An id whose `since` has not been reached would still look new after its session has
        // expired, so it could take effect twice. The request is refused, and the refusal is
        // recorded like any reply.
        let takes_effect = request_id.since < self.executed.0;
        let reply = if takes_effect {
            operation.execute(&mut self.values)
        } else {
            Reply::Forgotten
        };
        let record = Record {
            serial: request_id.serial,
            digest: operation.digest(),
            reply,
            moment: self.executed.0,
        };
        self.sessions
            .record(client(request), record, clients_max as usize);
        takes_effect
    }
}
