//! Two bugs that the Redis port once had, seeded between the port and its member.

use std::collections::BTreeMap;
use std::sync::mpsc::{Receiver, TryRecvError, sync_channel};

use quorate_server::member::requests::{Reply, Request, RequestKind};
use quorate_server::ports::redis::simulated::Relay;
use quorate_server::served::{Answer, Command, IssuedId};

/// The request id that a session would have given to its next command.
fn successor(id: IssuedId) -> IssuedId {
    let client = id.client.wrapping_add(1);
    IssuedId { client, ..id }
}

/// A request id stays on its connection, whose later commands get the ids that follow it. Two
/// connections that have carried the same id then take each other's commands for repetitions.
pub(super) fn id_stays_on_connection() -> Relay {
    let mut latest: BTreeMap<u64, IssuedId> = BTreeMap::new();
    Box::new(move |requests| {
        let mut request = requests.next()?;
        let next = latest.get(&request.connection).copied().map(successor);
        if let (RequestKind::RequestId(draft, _), Some(next)) = (&mut request.kind, next) {
            draft.client = next.client;
        } else if let (RequestKind::Command(command), Some(next)) = (&request.kind, next)
            && !command.is_read()
        {
            // The position of another key would make the store refuse the id.
            let id = IssuedId { since: 0, ..next };
            request.kind = RequestKind::Once(id, command.clone());
        }
        if let RequestKind::Once(id, _) = request.kind {
            latest.insert(request.connection, id);
        }
        Some(request)
    })
}

/// An exchange with a request id is imitated by a read and a compare-and-swap. A repetition reads
/// another value, and so sends another command under the same id.
pub(super) fn exchange_takes_rounds() -> Relay {
    let mut imitations: Vec<Imitation> = Vec::new();
    Box::new(move |requests| {
        let mut next = None;
        imitations.retain_mut(|imitation| {
            if next.is_some() {
                return true;
            }
            match imitation.reply.try_recv() {
                Ok(reply) => next = imitation.advance(reply),
                Err(error) => return error == TryRecvError::Empty,
            }
            next.is_some()
        });
        if next.is_some() {
            return next;
        }
        let request = requests.next()?;
        let RequestKind::Once(id, Command::Exchange { .. }) = request.kind else {
            return Some(request);
        };
        let mut imitation = Imitation {
            request,
            id,
            found: None,
            reply: sync_channel(1).1,
        };
        let read = imitation.read();
        imitations.push(imitation);
        read
    })
}

/// An exchange that is under way.
struct Imitation {
    request: Request,
    /// The request id of the next compare-and-swap.
    id: IssuedId,
    /// The answer to the read, while the compare-and-swap is under way.
    found: Option<Answer>,
    reply: Receiver<Reply>,
}

impl Imitation {
    fn read(&mut self) -> Option<Request> {
        let RequestKind::Once(_, Command::Exchange { key, .. }) = &self.request.kind else {
            return None;
        };
        let key = key.clone();
        Some(self.ask(RequestKind::Command(Command::Get { key })))
    }

    /// Takes the reply to one round. Returns the next request, or answers the client.
    fn advance(&mut self, reply: Reply) -> Option<Request> {
        let RequestKind::Once(_, Command::Exchange { key, new, presence }) = &self.request.kind
        else {
            return None;
        };
        let last = match (self.found.take(), reply) {
            (None, Reply::Answer(Answer::Value(old))) if presence.allows(old.as_ref()) => {
                let swap = Command::CompareAndSwap {
                    key: key.clone(),
                    expected: old.clone(),
                    new: new.clone(),
                };
                self.found = Some(Answer::Value(old));
                return Some(self.ask(RequestKind::Once(self.id, swap)));
            }
            (Some(_), Reply::Answer(Answer::Swapped(false))) => {
                self.id = successor(self.id);
                return self.read();
            }
            (Some(found), Reply::Answer(Answer::Swapped(true))) => Reply::Answer(found),
            (_, reply) => reply,
        };
        // The client may be gone.
        let _ = self.request.reply_to.try_send(last);
        None
    }

    fn ask(&mut self, kind: RequestKind) -> Request {
        let (reply_to, reply) = sync_channel(1);
        self.reply = reply;
        Request {
            connection: self.request.connection,
            kind,
            reply_to,
        }
    }
}
