//! The promises of the log, in simulated clusters whose seed draws tiny limits and the faults.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_machine::{CallId, Machine, NodeId, NodeSet};
use quorate_protocols::clients::batch::{Batch, Call, Durable, Event, Outcome, Refusal};
use quorate_simulation::{FAST, Simulation};

use crate::harness::pick;
use crate::shake::Shake as _;

const SERVER: NodeId = NodeId(0);
const BATCHERS: [NodeId; 2] = [NodeId(1), NodeId(2)];

/// A cluster, and all that its clients know.
struct Log {
    cluster: Simulation<Batch>,
    limits: Batch,
    /// The batcher and the item of each call. The id of a call is its position here.
    calls: Vec<(NodeId, String)>,
    /// The unanswered calls, each with its batcher and that batcher's incarnation.
    pending: BTreeMap<CallId, (NodeId, u64)>,
    /// The acknowledged items, by index.
    acknowledged: BTreeMap<u64, String>,
}

impl Log {
    fn new(seed: u64) -> Self {
        let mut cluster = Simulation::new([], FAST, seed);
        let limits = Batch {
            items_max: cluster.dice.any_of(&[1, 2, 5]),
            bytes_max: cluster.dice.any_of(&[7, 12, 40]),
            item_bytes_max: 6,
            room: cluster.dice.any_of(&[1, 3, 100]),
            queue_max: cluster.dice.any_of(&[2, 9]),
            page_items_max: cluster.dice.any_of(&[2, 9]),
            page_bytes_max: cluster.dice.any_of(&[5, 12, 100]),
            ..Batch::new(SERVER, NodeSet::first(3))
        };
        for me in NodeSet::first(3) {
            let limits = limits.clone();
            cluster.start(me, Batch { me, ..limits }, Durable::default());
        }
        Self {
            cluster,
            limits,
            calls: Vec::new(),
            pending: BTreeMap::new(),
            acknowledged: BTreeMap::new(),
        }
    }

    /// Appends a new item of 4 to 8 bytes at a random batcher, unless that is down.
    fn append(&mut self) {
        let node = self.cluster.dice.any_of(&BATCHERS);
        let Some(member) = self.cluster.members.get(&node) else {
            return;
        };
        let call_id = self.calls.len() as u64;
        let incarnation = member.state.durable.incarnation;
        self.pending.insert(call_id, (node, incarnation));
        let bytes = self.cluster.dice.any_of(&[4, 5, 6, 7, 8]);
        let value = format!("{call_id:0bytes$}");
        self.calls.push((node, value.clone()));
        self.cluster.call(node, |_| Call::Append { call_id, value });
    }

    /// Runs for a while, and judges the replies.
    fn run_for(&mut self, duration: Duration) {
        // A batcher that has crashed owes no reply.
        self.pending.retain(|_, (node, incarnation)| {
            let member = self.cluster.members.get(node);
            member.is_some_and(|it| it.state.durable.incarnation == *incarnation)
        });
        let events = self.cluster.run_for(duration);
        // The server regains its capacity at most once in each `drain_ms`.
        let drains = duration.as_millis() / u128::from(self.limits.timeouts.drain_ms) + 1;
        let appended = pick!(&events, (_, Event::Appended { .. }) => ()).len();
        assert!(appended as u128 <= (drains + 1) * u128::from(self.limits.room));
        for (node, event) in events {
            if let Event::Returned { call_id, .. } | Event::Refused { call_id, .. } = event {
                assert!(self.pending.remove(&call_id).is_some(), "answered twice");
                self.judge(node, usize::try_from(call_id).unwrap(), event);
            }
        }
        for member in self.cluster.members.values() {
            assert!(member.machine.holds(&member.state));
        }
    }

    fn judge(&mut self, node: NodeId, call: usize, reply: Event) {
        let value = self.calls[call].1.clone();
        let bytes = u32::try_from(value.len()).unwrap();
        if let Event::Returned { outcome, .. } = reply {
            let is_too_long = bytes > self.limits.item_bytes_max;
            assert_eq!(outcome == Outcome::TooLong, is_too_long);
            if let Outcome::Appended(index) = outcome {
                assert_eq!(self.acknowledged.insert(index, value), None);
            }
        } else if let Event::Refused { refusal, .. } = reply {
            let queued = self.pending.values().filter(|(at, _)| *at == node).count();
            match refusal {
                Refusal::TooLong => assert!(bytes > self.limits.bytes_max),
                Refusal::Full => assert_eq!(queued, self.limits.queue_max),
                Refusal::NoBatcher | Refusal::NotHere => panic!("{refusal:?}"),
            }
        }
    }

    /// Reads the whole log, page by page.
    fn read(&mut self) -> Vec<String> {
        let mut log = Vec::new();
        loop {
            let first = log.len() as u64;
            let count = self.cluster.dice.any_of(&[1, 3, u32::MAX]);
            self.cluster.call(SERVER, |call_id| Call::Read {
                call_id,
                first,
                count,
            });
            let events = self.cluster.run_for(FAST.round_trip);
            let page = pick!(events, (_, Event::Read { values, .. }) => values).remove(0);
            if page.is_empty() {
                return log;
            }
            assert!(page.len() <= self.limits.page_items_max.min(count as usize));
            assert!(page.len() == 1 || page.concat().len() <= self.limits.page_bytes_max);
            log.extend(page);
        }
    }
}

#[test]
fn every_acknowledged_item_is_in_the_log_once_and_in_order_whatever_the_faults() {
    for seed in 0..64 {
        println!("seed {seed}");
        let mut log = Log::new(seed);
        for _ in 0..12 {
            log.cluster.shake(Duration::from_millis(400));
            for _ in 0..20 {
                log.append();
                let pause = log.cluster.dice.any_of(&[10, 10, 1_000, 50_000]);
                log.run_for(Duration::from_micros(pause));
            }
        }
        log.cluster.heal();
        log.run_for(Duration::from_secs(5));
        assert_eq!(log.pending, BTreeMap::new(), "every call is answered");

        let items = log.read();
        for (index, value) in &log.acknowledged {
            assert_eq!(&items[usize::try_from(*index).unwrap()], value);
        }
        let mut last_calls = BTreeMap::new();
        for item in &items {
            let call: usize = item.parse().unwrap();
            assert!(last_calls.insert(log.calls[call].0, call) < Some(call));
        }
        let live_bytes: usize = items.iter().map(|item| item.len() + 1).sum();
        assert!(log.cluster.members[&SERVER].footprint() < live_bytes + 100);

        let before = log.cluster.traffic.messages;
        log.run_for(Duration::from_secs(5));
        assert_eq!(log.cluster.traffic.messages, before, "idle, and so silent");
    }
}

#[test]
fn the_linger_time_can_be_set_by_name() {
    let mut machine = Batch::new(SERVER, NodeSet::first(2));
    let timeouts = machine.timeouts_by_name();
    assert!(timeouts.iter().any(|it| it.name == "linger_ms"));
}
