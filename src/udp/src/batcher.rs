//! Lets an application combine the commands of many callers into few client requests.

use quorate_machine::State;
use quorate_machine::protocol::{CallIds, Calls};

use crate::call_error::CallError;
use crate::queue::{AnyBatcher, Call};

/// Makes client requests on the node's thread: see [`Handle::batch`](crate::Handle::batch). The
/// commands that arrive while the node flushes can so share one request, and none waits for that.
pub trait Batcher<M: Calls>: Send + 'static {
    /// Tells one request from the others that are under way.
    type Tag: Send;

    /// Returns the new requests, at the start of each turn of the event loop.
    fn take_requests(&mut self, state: &State<M>) -> Vec<Batch<Self::Tag, M::Request>>;

    /// Gets the outcome of a request. The node takes another turn at once if this returns true.
    fn on_outcome(
        &mut self,
        state: &State<M>,
        tag: Self::Tag,
        outcome: Result<M::Reply, CallError>,
    ) -> bool;
}

/// A client request of a [`Batcher`]. The node treats it as one of
/// [`Handle::call`](crate::Handle::call).
#[derive(Debug)]
pub struct Batch<Tag, Request> {
    /// Comes back with the outcome.
    pub tag: Tag,
    /// The client and the serial number of the request id, unless the node is to choose them.
    pub session: Option<(u64, u64)>,
    /// The request.
    pub request: Request,
}

type Outcome<M, B> = (
    <B as Batcher<M>>::Tag,
    Result<<M as Calls>::Reply, CallError>,
);

pub(crate) struct Attached<M: Calls, B: Batcher<M>> {
    batcher: B,
    sender: flume::Sender<Outcome<M, B>>,
    outcomes: flume::Receiver<Outcome<M, B>>,
}

impl<M: Calls, B: Batcher<M>> Attached<M, B> {
    pub(crate) fn new(batcher: B) -> Self {
        let (sender, outcomes) = flume::unbounded();
        Self {
            batcher,
            sender,
            outcomes,
        }
    }
}

impl<M: Calls<Request: Send, Reply: Send>, B: Batcher<M>> AnyBatcher<M> for Attached<M, B> {
    fn take_calls(&mut self, state: &State<M>) -> Vec<Call<M>> {
        let call = |batch: Batch<_, _>| {
            let sender = self.sender.clone();
            let choose = move |ids: CallIds| {
                let (client, serial) = batch.session.unwrap_or((ids.client, ids.serial));
                CallIds {
                    client,
                    serial,
                    ..ids
                }
            };
            let respond = move |outcome| drop(sender.send((batch.tag, outcome)));
            Call::of_request(batch.request, choose, respond)
        };
        let batches = self.batcher.take_requests(state);
        batches.into_iter().map(call).collect()
    }

    fn deliver(&mut self, state: &State<M>) -> bool {
        let mut is_due = false;
        for (tag, outcome) in self.outcomes.try_iter() {
            is_due |= self.batcher.on_outcome(state, tag, outcome);
        }
        is_due
    }
}
