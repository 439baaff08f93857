//! Sessions: records of executed requests, so that each is executed once.

use core::fmt;

use serde::{Deserialize, Serialize};

use quorate_machine::{Durable, Element, Map};

/// The default for [`Service::records_max`](super::Service::records_max).
pub const RECORDS_MAX: usize = 1024;

/// Identifies a client's request. Every copy has the same id, through whichever caller it is sent.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct RequestId {
    /// The id of the client that made the request.
    pub client: u64,
    /// The request's sequence number among the requests of that client.
    pub serial: u64,
}

/// Prints a short phrase, which keeps traces readable.
impl fmt::Debug for RequestId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "request {} of client {}", self.serial, self.client)
    }
}

/// The executed requests and their results, by client (RIFL's completion records: Lee et al.,
/// *Implementing Linearizability at Large Scale and Low Latency*, SOSP 2015, §3; Ongaro's thesis,
/// §6.3).
///
/// Store the sessions in the same durable value as the effects of the requests, so that a crash
/// keeps both or neither.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Durable)]
pub struct Sessions<O: Element + Ord, R: Element + Ord> {
    clients: Map<u64, Records<O, R>>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
struct Records<O: Element + Ord, R: Element + Ord> {
    /// The lowest serial (sequence number) whose result may still be kept.
    collected: u64,
    done: Map<u64, (O, R)>,
}

/// The result of looking up a request in [`Sessions`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Seen<R> {
    /// Not executed yet.
    Fresh,
    /// Executed, with this result.
    Done(R),
    /// A different request has this id.
    Conflict,
    /// The request is older than those whose results are kept. There is no way to tell whether it
    /// was executed, so it must not be executed now.
    Collected,
    /// Too many results of this client are kept to execute another request.
    Full,
}

impl<O: Element + Ord, R: Element + Ord> Default for Sessions<O, R> {
    fn default() -> Self {
        Self {
            clients: Map::default(),
        }
    }
}

impl<O: Element + Ord, R: Element + Ord> Sessions<O, R> {
    /// Returns what is known about a request. The operation is compared with the recorded one, to
    /// detect an id that is reused for a different request. A client with `records_max` results,
    /// which must not be 0, has no room for a new request.
    pub fn look(&self, request_id: RequestId, operation: &O, records_max: usize) -> Seen<R> {
        let Some(records) = self.clients.get(&request_id.client) else {
            return Seen::Fresh;
        };
        match records.done.get(&request_id.serial) {
            Some((done, result)) if done == operation => Seen::Done(result.clone()),
            Some(_) => Seen::Conflict,
            None if request_id.serial < records.collected => Seen::Collected,
            None if records.done.len() >= records_max => Seen::Full,
            None => Seen::Fresh,
        }
    }

    /// Records an executed request.
    pub fn record(&mut self, request_id: RequestId, operation: O, result: R) {
        let records = self.records(request_id.client);
        records.done.insert(request_id.serial, (operation, result));
    }

    /// Discards the results of the client's requests with serials below `before`. Returns true if
    /// this raised the client's bound.
    pub fn collect(&mut self, client: u64, before: u64) -> bool {
        let known = self
            .clients
            .get(&client)
            .map_or(0, |records| records.collected);
        if before <= known {
            return false;
        }
        let records = self.records(client);
        records.collected = before;
        records.done.retain(|serial, _| *serial >= before);
        true
    }

    /// The operation and result that are recorded for a request, if any.
    pub fn recorded(&self, request_id: RequestId) -> Option<&(O, R)> {
        self.clients
            .get(&request_id.client)?
            .done
            .get(&request_id.serial)
    }

    /// All recorded requests, each with its operation and its result.
    pub fn results(&self) -> impl Iterator<Item = (RequestId, &(O, R))> {
        self.clients.iter().flat_map(|(&client, records)| {
            let done = records.done.iter();
            done.map(move |(&serial, record)| (RequestId { client, serial }, record))
        })
    }

    /// For each client, the serial below which results are discarded and nothing is executed.
    pub fn floors(&self) -> impl Iterator<Item = (u64, u64)> {
        let clients = self.clients.iter();
        clients.map(|(&client, records)| (client, records.collected))
    }

    /// True if the request has been executed, or is too old to be executed.
    pub fn knows(&self, request_id: RequestId) -> bool {
        self.clients.get(&request_id.client).is_some_and(|records| {
            request_id.serial < records.collected || records.done.contains_key(&request_id.serial)
        })
    }

    fn records(&mut self, client: u64) -> &mut Records<O, R> {
        self.clients.entry_or_insert_with(client, || Records {
            collected: 0,
            done: Map::default(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROOM: usize = 3;

    fn request_id(client: u64, serial: u64) -> RequestId {
        RequestId { client, serial }
    }

    #[test]
    fn a_record_answers_for_its_own_request_alone() {
        let mut sessions: Sessions<&str, u32> = Sessions::default();
        assert_eq!(sessions.look(request_id(1, 1), &"add", ROOM), Seen::Fresh);
        sessions.record(request_id(1, 1), "add", 7);
        assert_eq!(sessions.look(request_id(1, 1), &"add", ROOM), Seen::Done(7));
        assert_eq!(
            sessions.look(request_id(1, 1), &"take", ROOM),
            Seen::Conflict
        );
        assert_eq!(sessions.look(request_id(1, 2), &"add", ROOM), Seen::Fresh);
        assert_eq!(sessions.look(request_id(2, 1), &"add", ROOM), Seen::Fresh);
        assert!(sessions.collect(1, 2));
        assert!(!sessions.collect(1, 1), "it never goes back");
        assert_eq!(
            sessions.look(request_id(1, 1), &"add", ROOM),
            Seen::Collected
        );
        assert_eq!(sessions.recorded(request_id(1, 1)), None);
        assert!(sessions.knows(request_id(1, 1)) && !sessions.knows(request_id(1, 2)));
    }

    #[test]
    fn one_client_does_not_fill_the_disk() {
        let mut sessions: Sessions<(), u64> = Sessions::default();
        for serial in (0..).take(ROOM) {
            assert_eq!(sessions.look(request_id(1, serial), &(), ROOM), Seen::Fresh);
            sessions.record(request_id(1, serial), (), serial);
        }
        let next = u64::try_from(ROOM).unwrap();
        assert_eq!(sessions.look(request_id(1, next), &(), ROOM), Seen::Full);
        assert_eq!(sessions.look(request_id(2, next), &(), ROOM), Seen::Fresh);
        assert_eq!(sessions.look(request_id(1, 0), &(), ROOM), Seen::Done(0));
        assert!(sessions.collect(1, 1));
        assert_eq!(sessions.look(request_id(1, next), &(), ROOM), Seen::Fresh);
    }
}
