//! The requests that clients make, and the sequential model that their replies must fit.

use std::any::Any;
use std::fmt::Debug;
use std::hash::Hash;
use std::sync::Arc;

use quorate_linearizability::{Limits, Operation, Report, check_function};
use quorate_machine::NodeSet;
use quorate_machine::protocol::Answer;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::properties::{Attempt, Coverage, Properties, Watch};
use crate::violation::Violation;

/// The memory for the search of one history. There is no limit on time, so that a verdict does not
/// depend on the machine.
const LIMITS: Limits = Limits {
    time: None,
    memory_bytes: 256 << 20,
};

type Check<C> = dyn Fn(&[Operation<'_, C, String>], Limits) -> Report + Send + Sync;

/// The clients of a cluster, whose requests have the type `C`.
///
/// A client makes one request at a time, at one of its contacts, and goes on to its next request
/// once it has a reply. A client of the [`Nemesis`](crate::Nemesis) sometimes sends its next few
/// requests at once, as a pipeline.
#[derive(Clone)]
pub struct Workload<C> {
    clients: Vec<(NodeSet, Arc<dyn Fn(RequestKey) -> C + Send + Sync>)>,
    check: Option<Arc<Check<C>>>,
    properties: Option<Arc<dyn Properties<C>>>,
}

/// Determines a request, so that a history need not know the type of requests.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RequestKey {
    pub(crate) client: usize,
    /// The number of requests that the client has completed, plus those before it in its pipeline.
    pub(crate) position: usize,
    /// The index in the history.
    pub(crate) number: usize,
}

impl<C> Default for Workload<C> {
    fn default() -> Self {
        Self {
            clients: Vec::new(),
            check: None,
            properties: None,
        }
    }
}

impl<C: Clone + Debug + Eq + Hash + Send + Sync + 'static> Workload<C> {
    /// Adds a client that repeats `script` for ever. An empty script adds no client.
    #[must_use]
    pub fn script(mut self, contacts: NodeSet, script: Vec<C>) -> Self {
        if !script.is_empty() {
            let request = move |key: RequestKey| script[key.position % script.len()].clone();
            self.clients.push((contacts, Arc::new(request)));
        }
        self
    }

    /// Adds `count` clients. `request` makes each attempt's request from a number that no other
    /// attempt has. Write that number, so that a read shows exactly which write it has seen.
    #[must_use]
    pub fn clients(mut self, count: usize, contacts: NodeSet, request: fn(u64) -> C) -> Self {
        for _ in 0..count {
            let request = move |key: RequestKey| request(key.number as u64);
            self.clients.push((contacts, Arc::new(request)));
        }
        self
    }

    /// Requires the replies to be those of one object, which starts as `S::default()` and executes
    /// each request with `apply`. Requests with different keys go to independent objects, so the
    /// order of a pipeline is only required among its requests with the same key.
    #[must_use]
    pub fn linearizable<S: Clone + Default + Eq + Hash, K: Ord, R: Serialize + Debug>(
        self,
        key: impl Fn(&C) -> K + Send + Sync + 'static,
        apply: impl Fn(&mut S, &C) -> R + Send + Sync + 'static,
    ) -> Self {
        self.checked_by(move |history, limits| {
            let apply = |object: &mut S, request: &C| reply_text(&apply(object, request));
            check_function(S::default(), apply, &key, history, limits)
        })
    }

    /// Requires the history to pass `check`. It lacks the refused requests, and each of its replies
    /// is a [`reply_text`]. The checks of `quorate_linearizability` require the order of each
    /// [`Operation::pipeline`].
    #[must_use]
    pub fn checked_by(
        mut self,
        check: impl Fn(&[Operation<'_, C, String>], Limits) -> Report + Send + Sync + 'static,
    ) -> Self {
        self.check = Some(Arc::new(check));
        self
    }

    /// Requires `properties` to hold too.
    #[must_use]
    pub fn keeping(mut self, properties: impl Properties<C> + 'static) -> Self {
        self.properties = Some(Arc::new(properties));
        self
    }

    /// The [properties](Self::keeping) that the runs so far could judge, and the others.
    pub fn coverage(&self) -> Coverage {
        let properties = self.properties.as_ref();
        properties.map_or_default(|properties| properties.coverage())
    }

    pub(crate) fn request(&self, key: RequestKey) -> C {
        self.clients[key.client].1(key)
    }
}

/// The form in which replies are compared, which is that of the server's client port: JSON, or a
/// string with the `Debug` output if JSON cannot represent the reply.
pub fn reply_text(reply: &(impl Serialize + Debug)) -> String {
    serde_json::to_string(reply)
        .unwrap_or_else(|_| serde_json::Value::from(format!("{reply:?}")).to_string())
}

/// The reply that has this [`reply_text`]. Returns `None` if JSON cannot represent it.
pub fn reply_of<R: DeserializeOwned>(text: &str) -> Option<R> {
    serde_json::from_str(text).ok()
}

/// A watch that gets its requests by their keys.
struct Keyed<C>(Workload<C>, Box<dyn Watch<C>>);

impl<C: Clone + Debug + Eq + Hash + Send + Sync + 'static> Watch<RequestKey> for Keyed<C> {
    fn on_call(&mut self, attempt: Attempt, key: RequestKey) {
        self.1.on_call(attempt, self.0.request(key));
    }

    fn on_answer(&mut self, attempt: Attempt, answer: &Answer<String>) {
        self.1.on_answer(attempt, answer);
    }

    fn check(&mut self, nodes: Option<Vec<Box<dyn Any>>>) -> Result<(), Violation> {
        self.1.check(nodes)
    }
}

/// A [`Workload`] with any type of requests.
pub(crate) trait DynWorkload: Send + Sync {
    /// The contacts of each client.
    fn contacts(&self) -> Vec<NodeSet>;
    fn describe(&self, key: RequestKey) -> String;
    fn is_checked(&self) -> bool;
    fn watch(&self) -> Option<Box<dyn Watch<RequestKey>>>;
    fn check(&self, history: &[Operation<'_, RequestKey, String>]) -> Report;
}

impl<C: Clone + Debug + Eq + Hash + Send + Sync + 'static> DynWorkload for Workload<C> {
    fn contacts(&self) -> Vec<NodeSet> {
        self.clients.iter().map(|(contacts, _)| *contacts).collect()
    }

    fn describe(&self, key: RequestKey) -> String {
        format!("{:?}", self.request(key))
    }

    fn is_checked(&self) -> bool {
        self.check.is_some()
    }

    fn watch(&self) -> Option<Box<dyn Watch<RequestKey>>> {
        let watch = self.properties.as_ref()?.watch()?;
        Some(Box::new(Keyed(self.clone(), watch)))
    }

    fn check(&self, history: &[Operation<'_, RequestKey, String>]) -> Report {
        let Some(check) = &self.check else {
            return Report::default();
        };
        let requests: Vec<C> = history
            .iter()
            .map(|operation| self.request(*operation.call))
            .collect();
        let typed: Vec<_> = history
            .iter()
            .zip(&requests)
            .map(|(operation, request)| operation.with(request, operation.reply))
            .collect();
        check(&typed, LIMITS)
    }
}
