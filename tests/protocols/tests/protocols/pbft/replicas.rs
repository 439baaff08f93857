//! The replicas of PBFT in a simulated cluster, and the client requests that directed tests make
//! there.

use std::collections::BTreeMap;
use std::ops::{Deref, DerefMut};
use std::time::Duration;

use quorate_machine::{CallId, NodeId, NodeSet, State};
use quorate_models::consensus::pbft::{SimulatedPbft, Symbolic, signed};
use quorate_protocols::consensus::pbft::{
    Call, Pbft, Request, Sequence, Signed, Sizes, Timeouts, View, Watermarks,
};
use quorate_protocols::values::kv::{Operation, RequestId};
use quorate_simulation::{Cluster, Speed, Wait};

pub(super) type Replica = Pbft<Symbolic>;

/// A message with its sender and its receiver.
pub(super) type Sent = quorate_simulation::Sent<Replica>;

/// A faulty client, whose messages the tests inject.
pub(super) const OUTSIDER: NodeId = NodeId(9);

/// The time that a message takes.
const TICK: Duration = Duration::from_millis(1);

/// Four replicas with limits that a few requests reach, and short timeouts.
pub(super) fn small() -> Replica {
    let watermarks = Watermarks {
        interval: 2,
        window: 4,
    };
    Pbft {
        batch_requests_max: 3,
        batch_bytes_max: 250,
        flight_bytes_max: 300,
        short_bytes_max: 90,
        page_bytes_max: 400,
        transfer_bytes: 400,
        timeouts: Timeouts {
            suspect_ms: 200,
            resend_ms: 20,
            resend_long_ms: 60,
            fetch_ms: 100,
            retry_ms: 50,
            idle_ms: 100,
        },
        ..Pbft::new(NodeId(0), Sizes::of(4), watermarks, Symbolic::Checked)
    }
}

pub(super) fn increment() -> Operation {
    let key = "counter".into();
    Operation::Increment { key, by: 1 }
}

pub(super) fn get() -> Operation {
    let key = "counter".into();
    Operation::Get { key }
}

pub(super) fn put(key: u64, bytes: usize) -> Operation {
    Operation::Put {
        key: key.to_string(),
        value: "v".repeat(bytes),
    }
}

/// A request of the faulty client.
pub(super) fn request(client: u64, serial: u64, operation: Operation) -> Signed<Request> {
    let request = Request {
        request_id: RequestId::new(client, serial),
        operation,
    };
    signed(OUTSIDER, request)
}

/// A cluster that runs in ticks, so that a test can see and time each message.
pub(super) struct Replicas {
    cluster: Cluster<'static, SimulatedPbft>,
    pub(super) settings: Replica,
    /// The node and the client of each request.
    clients: BTreeMap<CallId, (NodeId, u64)>,
}

impl Deref for Replicas {
    type Target = Cluster<'static, SimulatedPbft>;

    fn deref(&self) -> &Self::Target {
        &self.cluster
    }
}

impl DerefMut for Replicas {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.cluster
    }
}

impl Replicas {
    /// Starts the replicas, and one more node that is only a client.
    pub(super) fn new(settings: Replica) -> Self {
        let node = |me| Pbft {
            me,
            keys: Symbolic::Of(me),
            ..settings.clone()
        };
        let nodes = NodeSet::first(settings.sizes.replicas.len() + 1);
        let mut cluster = Cluster::new(&SimulatedPbft, nodes.iter().map(node).collect(), 0);
        cluster.simulation.sent = Some(Vec::new());
        cluster.simulation.speed = Speed {
            round_trip: 2 * TICK,
            flush: Duration::ZERO,
        };
        Self {
            cluster,
            settings,
            clients: BTreeMap::new(),
        }
    }

    /// The node that is no replica.
    pub(super) fn client(&self) -> NodeId {
        NodeId(self.settings.sizes.replicas.len() as u64)
    }

    /// The states of the replicas that are up.
    pub(super) fn states(&self) -> impl Iterator<Item = &State<Replica>> {
        let nodes = self
            .simulation
            .live()
            .intersection(self.settings.sizes.replicas);
        nodes.iter().map(|node| self.state(node))
    }

    /// The last sequence number that any of those has executed.
    pub(super) fn executed(&self) -> Sequence {
        let all = self.states().map(|state| state.durable.service.executed);
        all.max().unwrap_or_default()
    }

    /// Makes a request for the first client of the node that has none in progress. Replicas keep a
    /// record of each client, so a new one for each request would make their states grow.
    pub(super) fn call(&mut self, node: NodeId, operation: Operation) {
        let unanswered = self.unanswered();
        self.clients
            .retain(|call_id, _| unanswered.contains(call_id));
        let mut client = 0;
        while self.clients.values().any(|busy| *busy == (node, client)) {
            client += 1;
        }
        let since = self.executed().0;
        let call_id = self.send(node, Some(operation.clone()), |call_id| Call {
            call_id,
            request_id: RequestId {
                since,
                ..RequestId::new(client, call_id)
            },
            operation,
        });
        self.clients.insert(call_id, (node, client));
    }

    /// Runs for a millisecond. Returns the messages that were sent, which arrive in the next one.
    pub(super) fn tick(&mut self) -> Vec<Sent> {
        self.run(1)
    }

    /// Runs for so many milliseconds, and returns the messages that were sent.
    pub(super) fn run(&mut self, ms: u32) -> Vec<Sent> {
        self.cluster.run(ms * TICK);
        self.simulation.sent.replace(Vec::new()).unwrap_or_default()
    }

    /// Runs for at least one tick, until the condition is true, which must take at most `ms`.
    #[track_caller]
    pub(super) fn expect_within(&mut self, ms: u32, what: &str, is_true: impl Fn(&Self) -> bool) {
        self.tick();
        let wait = Wait::at_most((ms - 1) * TICK).in_steps_of(TICK);
        if wait
            .until(self, |cluster, _| drop(cluster.tick()), is_true)
            .is_some()
        {
            return;
        }
        let places = self.states().map(|State { durable, .. }| {
            (
                durable.view,
                durable.status,
                durable.low(),
                durable.service.executed,
            )
        });
        panic!(
            "not within {ms} ms: {what}; {:?}",
            places.collect::<Vec<_>>()
        );
    }

    #[track_caller]
    pub(super) fn expect_answers_within(&mut self, ms: u32) {
        self.expect_within(ms, "all calls are answered", |cluster| {
            cluster.unanswered().is_empty()
        });
    }

    #[track_caller]
    pub(super) fn expect_one_state_within(&mut self, ms: u32) {
        self.expect_within(ms, "the replicas have one state", |cluster| {
            let mut services = cluster.states().map(|state| &state.durable.service);
            let first = services.next().unwrap();
            services.all(|service| service == first)
        });
    }

    #[track_caller]
    pub(super) fn expect_rest_in(&mut self, view: View) {
        assert_eq!(self.run(500), [], "an idle cluster is silent");
        assert!(self.states().all(|state| state.durable.view == view));
    }

    /// Writes a long value to each key in turn. Each write must be answered within `ms`.
    #[track_caller]
    pub(super) fn write(&mut self, keys: std::ops::Range<u64>, ms: u32) {
        for key in keys {
            self.call(self.client(), put(key, 100));
            self.expect_answers_within(ms);
        }
    }
}
