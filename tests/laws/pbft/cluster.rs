//! A simulated PBFT cluster with clients, which checks the promises that hold at all times.
//!
//! Whatever a law does to the cluster, correct replicas agree, clients see a linearizable counter,
//! nobody stores or sends more than the settings allow, and each journal restores its disk.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use quorate_machine::{CallId, Durable as _, Machine as _, NodeId, NodeSet, State};
use quorate_models::pbft::Symbolic;
use quorate_protocols::consensus::pbft::{
    Batch, Call, Durable, Event, Keys as _, Message, Pbft, Request, Sequence, Signed, Sizes,
    Statement, Timeouts, View, ViewChange, Watermarks,
};
use quorate_protocols::values::kv::{CLIENTS_MAX, Operation, Reply, RequestId};
use quorate_simulation::{Simulation, Speed};

pub(super) type Replica = Pbft<Symbolic>;

/// A message with its sender and its receiver.
pub(super) type Sent = (NodeId, NodeId, Message);

/// A faulty client, whose messages the laws inject.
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
        timeouts: Timeouts {
            suspect_ms: 200,
            resend_ms: 20,
            resend_long_ms: 60,
            fetch_ms: 100,
            retry_ms: 50,
        },
        ..Pbft::new(NodeId(0), Sizes::of(4), watermarks, Symbolic::Checked)
    }
}

pub(super) fn signed<T: Statement>(by: NodeId, value: T) -> Signed<T> {
    Symbolic::Of(by).signed(by, value)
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

pub(super) fn empty_view_change(by: NodeId, view: View) -> Signed<ViewChange> {
    let change = ViewChange {
        view,
        stable: None,
        prepared: Vec::new(),
    };
    signed(by, change)
}

struct OpenCall {
    node: NodeId,
    client: u64,
    operation: Operation,
    /// The highest value of the counter that a client had seen when this call began.
    seen_before: u64,
}

pub(super) struct Cluster {
    pub(super) net: Simulation<Replica>,
    pub(super) settings: Replica,
    /// The Byzantine replicas, of which nothing is expected.
    pub(super) faulty: NodeSet,
    /// The messages of the current tick, as their senders made them.
    sent: Rc<RefCell<Vec<Sent>>>,
    open: BTreeMap<CallId, OpenCall>,
    calls: u64,
    increments: u64,
    /// The replies to increments.
    counted: BTreeSet<u64>,
    /// The highest value of the counter that a client has seen.
    seen: u64,
    log: BTreeMap<Sequence, Batch>,
    executions: BTreeSet<(NodeId, Sequence)>,
    /// The disk of each node, as its journal restores it.
    restored: BTreeMap<NodeId, Durable>,
}

impl Cluster {
    /// Starts the replicas, and one more node that is only a client.
    pub(super) fn new(settings: Replica, seed: u64) -> Self {
        let node = |me| Pbft {
            me,
            keys: Symbolic::Of(me),
            ..settings.clone()
        };
        let nodes = NodeSet::first(settings.sizes.replicas.len() + 1);
        let speed = Speed {
            round_trip: 2 * TICK,
            flush: Duration::ZERO,
        };
        let mut cluster = Self {
            net: Simulation::new(nodes.iter().map(node), speed, seed),
            settings,
            faulty: NodeSet::EMPTY,
            sent: Rc::default(),
            open: BTreeMap::new(),
            calls: 0,
            increments: 0,
            counted: BTreeSet::new(),
            seen: 0,
            log: BTreeMap::new(),
            executions: BTreeSet::new(),
            restored: BTreeMap::new(),
        };
        cluster.lose(|_, _, _| false);
        cluster
    }

    /// The node that is no replica.
    pub(super) fn client(&self) -> NodeId {
        NodeId(self.settings.sizes.replicas.len() as u64)
    }

    pub(super) fn state(&self, node: NodeId) -> &State<Replica> {
        &self.net.members[&node].state
    }

    /// The states of the correct replicas that are up.
    pub(super) fn correct(&self) -> impl Iterator<Item = &State<Replica>> {
        let nodes = self.settings.sizes.replicas.difference(self.faulty);
        let members = nodes.iter().filter_map(|node| self.net.members.get(&node));
        members.map(|member| &member.state)
    }

    /// From now on, replaces each message by those that `replace` returns.
    pub(super) fn intercept(
        &mut self,
        mut replace: impl FnMut(NodeId, NodeId, Message) -> Vec<Message> + 'static,
    ) {
        let sent = Rc::clone(&self.sent);
        self.net.interceptor = Some(Box::new(move |from, to, message| {
            sent.borrow_mut().push((from, to, message.clone()));
            replace(from, to, message)
        }));
    }

    /// From now on, loses exactly the messages for which `is_lost` is true.
    pub(super) fn lose(
        &mut self,
        mut is_lost: impl FnMut(NodeId, NodeId, &Message) -> bool + 'static,
    ) {
        self.intercept(move |from, to, message| {
            let is_kept = !is_lost(from, to, &message);
            is_kept.then_some(message).into_iter().collect()
        });
    }

    /// Makes a call for the first client of the node that has none in progress.
    pub(super) fn call(&mut self, node: NodeId, operation: Operation) {
        let mut client = 0;
        let open = &self.open;
        while open
            .values()
            .any(|it| (it.node, it.client) == (node, client))
        {
            client += 1;
        }
        self.calls += 1;
        self.increments += u64::from(operation == increment());
        let request_id = RequestId {
            since: self.executed().0,
            ..RequestId::new(client, self.calls)
        };
        let call = Call {
            call_id: self.calls,
            request_id,
            operation: operation.clone(),
        };
        self.net.call(node, |_| call);
        let open = OpenCall {
            node,
            client,
            operation,
            seen_before: self.seen,
        };
        self.open.insert(self.calls, open);
    }

    /// The last sequence number that a correct replica has executed.
    pub(super) fn executed(&self) -> Sequence {
        self.log.keys().last().copied().unwrap_or_default()
    }

    /// Gives up the calls whose node has crashed since they began.
    pub(super) fn abandon_lost_calls(&mut self) {
        self.open.retain(|_, call| {
            let member = self.net.members.get(&call.node);
            member.is_some_and(|it| !it.state.volatile.waiting.is_empty())
        });
    }

    /// Runs for a millisecond. Returns the messages that were sent, which arrive in the next one.
    pub(super) fn tick(&mut self) -> Vec<Sent> {
        for (node, event) in self.net.run_for(TICK) {
            if !self.faulty.contains(node) {
                self.check_event(node, event);
            }
        }
        let sent = self.sent.take();
        let senders: NodeSet = sent.iter().map(|(from, ..)| *from).collect();
        for node in senders {
            self.check_node(node);
        }
        for (_, _, message) in &sent {
            self.check_size(message);
        }
        sent
    }

    pub(super) fn run(&mut self, ms: u32) -> Vec<Sent> {
        (0..ms).flat_map(|_| self.tick()).collect()
    }

    /// Runs until the condition is true, which must take at most `ms`.
    #[track_caller]
    pub(super) fn expect_within(&mut self, ms: u32, what: &str, is_true: impl Fn(&Self) -> bool) {
        for _ in 0..ms {
            self.tick();
            if is_true(self) {
                return;
            }
        }
        let places = self
            .correct()
            .map(|State { durable: it, .. }| (it.view, it.status, it.low(), it.service.executed));
        panic!(
            "not within {ms} ms: {what}; {:?}",
            places.collect::<Vec<_>>()
        );
    }

    #[track_caller]
    pub(super) fn expect_answers_within(&mut self, ms: u32) {
        self.expect_within(ms, "all calls are answered", |it| it.open.is_empty());
    }

    #[track_caller]
    pub(super) fn expect_one_state_within(&mut self, ms: u32) {
        self.expect_within(ms, "the correct replicas have one state", |cluster| {
            let mut services = cluster.correct().map(|it| &it.durable.service);
            let first = services.next().unwrap();
            first.executed == cluster.executed() && services.all(|it| it == first)
        });
    }

    #[track_caller]
    pub(super) fn expect_rest_in(&mut self, view: View) {
        self.net.run_for(500 * TICK);
        assert_eq!(self.sent.take(), [], "an idle cluster is silent");
        assert!(self.correct().all(|it| it.durable.view == view));
    }

    /// Writes a long value to each key in turn. Each write must be answered within `ms`.
    #[track_caller]
    pub(super) fn write(&mut self, keys: std::ops::Range<u64>, ms: u32) {
        for key in keys {
            self.call(self.client(), put(key, 100));
            self.expect_answers_within(ms);
        }
    }

    fn check_event(&mut self, node: NodeId, event: Event) {
        if let Event::Executed {
            sequence, batch, ..
        } = event
        {
            assert!(self.executions.insert((node, sequence)), "executed twice");
            let first = self.log.entry(sequence).or_insert_with(|| batch.clone());
            assert_eq!(*first, batch, "replicas disagree at {sequence:?}");
        } else if let Event::Replied { call_id, reply } = event {
            let call = self.open.remove(&call_id).expect("one reply to a call");
            self.check_reply(&call, &reply);
        }
    }

    fn check_reply(&mut self, call: &OpenCall, reply: &Reply) {
        if *reply == Reply::Forgotten && self.settings.clients_max < CLIENTS_MAX {
            return;
        }
        if call.operation.key() != "counter" {
            return assert_eq!(*reply, Reply::Done);
        }
        let Reply::Value(value) = reply else {
            panic!("{reply:?} is no value of the counter");
        };
        let value = value.as_ref().map_or(0, |it| it.parse().unwrap());
        assert!(value >= call.seen_before, "{value} is stale");
        assert!(value <= self.increments, "nobody has counted to {value}");
        if call.operation == increment() {
            let is_new = value > call.seen_before && self.counted.insert(value);
            assert!(is_new, "an increment to {value} was lost");
        }
        self.seen = self.seen.max(value);
    }

    /// Checks the journal, and the book's table of what is stored.
    fn check_node(&mut self, node: NodeId) {
        let Some(member) = self.net.members.get(&node) else {
            return;
        };
        let State { durable, volatile } = &member.state;
        assert!(member.machine.holds(&member.state));
        let disk = self.restored.entry(node).or_default();
        assert!(durable.view >= disk.view && durable.low() >= disk.low());
        assert!(durable.service.executed >= disk.service.executed);
        for change in durable.changes_since(disk) {
            disk.apply(change);
        }
        assert!(disk == durable, "the journal of {node} restores its disk");
        assert_eq!(durable.changes_since(disk), [], "nothing is written twice");
        disk.clone_from(durable); // Shared memory makes the next comparison cheap.

        let limits = &self.settings;
        // Others would refuse the view changes of a replica whose proofs have another size.
        let mut stable = durable.stable.iter();
        assert!(stable.all(|it| it.proof.0.len() == limits.sizes.checkpoints));
        let mut certificates = durable.certificates.values();
        assert!(certificates.all(|it| it.prepares.0.len() == limits.sizes.prepares));
        let size = |number: u64| usize::try_from(number).unwrap();
        let window = size(limits.watermarks.window);
        let checkpoints = window / size(limits.watermarks.interval) + 1;
        let replicas = limits.sizes.replicas.len();
        assert!(durable.batches.len() <= window * size(durable.view.next().0));
        assert!(durable.snapshots.len() <= checkpoints);
        assert!(durable.service.sessions.len() <= size(limits.clients_max.into()));
        assert!(volatile.pending.len().max(volatile.arrivals.len()) <= limits.pending_max);
        assert!(volatile.reads.len() <= limits.pending_max);
        assert!(volatile.votes.len() <= window);
        assert!(volatile.checkpoints.len() < checkpoints + replicas);
        assert!(volatile.view_changes.len().max(volatile.loans.len()) <= replicas);
    }

    /// A message beyond the limits might not fit the transport.
    fn check_size(&self, message: &Message) {
        let limits = &self.settings;
        if let Message::PrePrepare { batch, .. } = message {
            assert!(batch.0.len() <= limits.batch_requests_max as usize);
            assert!(batch.0.len() == 1 || batch.bytes() <= limits.batch_bytes_max);
        } else if let Message::State { page, .. } | Message::Page { page, .. } = message {
            assert!(page.entries.len() == 1 || bytes(&page.entries) <= limits.page_bytes_max);
        } else if let Message::Patches { patches, .. } = message {
            assert!(patches.len() == 1 || bytes(patches) <= limits.page_bytes_max);
        }
    }
}

pub(super) fn bytes(value: &impl serde::Serialize) -> usize {
    postcard::experimental::serialized_size(value).expect("plain data can be encoded")
}
