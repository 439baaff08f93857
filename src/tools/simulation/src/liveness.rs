//! The liveness properties, which a cluster must satisfy once the faults have ended.

use std::time::Duration;

use quorate_checker_core::action::Partition;
use quorate_machine::{NodeId, NodeSet};

use crate::Rng;
use crate::clients::DynCluster;
use crate::cluster::Cluster;
use crate::ms;
use crate::system_under_test::{SystemUnderTest, Tolerance};

/// The time for which a cluster *at rest* (one that has finished all its work) is watched.
const IDLE_TIME: Duration = ms(400);
/// The pause of a client before it tries again.
const PAUSE: Duration = ms(20);
/// The number of writes of a steady load in the time that garbage may last.
const WRITES_PER_PERIOD: u32 = 24;
/// The number of such periods within which garbage must level off.
const PERIODS_MAX: usize = 10;

/// # Liveness
impl<S: SystemUnderTest> Cluster<'_, S> {
    /// Requires that all calls so far are answered within the time of a recovery.
    pub fn assert_all_answered(&mut self) {
        self.erased().assert_all_answered();
    }

    /// Requires that `count` writes get replies, one after the other, within the time of a
    /// recovery. They are made in turn at those of `nodes` that must serve, and at each at least
    /// once. A write that fails is made again.
    pub fn assert_serves(&mut self, nodes: NodeSet, count: usize) {
        self.erased().assert_serves(nodes, count);
    }

    /// Requires that the size of all nodes stops growing under a load that adds no live data, if
    /// the cluster guarantees that.
    pub fn assert_garbage_levels_off(&mut self, rng: &mut Rng) {
        self.erased().assert_garbage_levels_off(rng);
    }

    /// Requires that the cluster finishes all its work, and then stays idle: no node writes to its
    /// disk, so no leader changes, and few messages travel.
    pub fn assert_comes_to_rest(&mut self) {
        self.erased().assert_comes_to_rest();
    }

    /// Requires that a cluster at rest replies at once to the reads of the whole object, and to a
    /// write at each node. One call may take longer, since work in the background can preempt it.
    pub fn assert_serves_at_once(&mut self) {
        self.erased().assert_serves_at_once();
    }
}

/// The methods of [`Cluster`] with the same names are described there.
impl dyn DynCluster + '_ {
    /// The correct nodes at which clients must be served.
    fn correct_serving(&mut self) -> NodeSet {
        let serving = self.serving().intersection(self.simulation().live());
        serving.difference(self.monitor().byzantine)
    }

    pub(crate) fn assert_all_answered(&mut self) {
        let recovery = self.guarantees.recovery;
        if !self.reaches(recovery, |cluster| cluster.unanswered().is_empty()) {
            let id = self.unanswered()[0];
            panic!("every call returns: call {id} has no answer {recovery:?} after the faults");
        }
    }

    pub(crate) fn assert_serves(&mut self, nodes: NodeSet, count: usize) {
        let recovery = self.guarantees.recovery;
        let end = self.now() + recovery;
        let mut done = 0;
        loop {
            // The members may still be changing.
            let serving = self.correct_serving().intersection(nodes);
            if done >= count.max(serving.len()).max(1) {
                return;
            }
            let time_left = end.saturating_sub(self.now());
            let node = serving.iter().nth(done % serving.len().max(1));
            assert!(
                !time_left.is_zero(),
                "new calls are served: {recovery:?} after the faults, {node:?} of {serving} is not"
            );
            let request = node.map(|node| self.call(node, self.workload.write(done), false));
            let answered = request.filter(|request| {
                self.reaches(time_left, |cluster| !cluster.is_waiting(*request));
                self.first_reply(*request).is_some()
            });
            match answered {
                Some(_) => done += 1,
                None => self.run(PAUSE),
            }
        }
    }

    /// Lets a random node crash, if the others are guaranteed to repair that, and requires that
    /// they do. Then the node restarts.
    pub(crate) fn assert_survivors_repair(&mut self, rng: &mut Rng) {
        let Some(limit) = self.guarantees.repair else {
            return;
        };
        let Some(victim) = rng.any_node(self.simulation().live()) else {
            return;
        };
        self.note(|| format!("{victim} crashes until the others have repaired that"));
        self.simulation_mut().crash(victim);
        if !self.reaches(limit, |cluster| cluster.unrepaired().is_none()) {
            let work = self.unrepaired().unwrap_or_default();
            panic!("the survivors of a crash repair it: after {limit:?}, {work}");
        }
        self.simulation_mut().restart(victim);
    }

    /// Garbage is freed in batches, so each period is measured by its least size. Tables fill up at
    /// first, and counters get longer. But a leak costs at least a byte for each write, in every
    /// period.
    pub(crate) fn assert_garbage_levels_off(&mut self, rng: &mut Rng) {
        let Some(collection) = self.guarantees.collection else {
            return;
        };
        let all = self.simulation().live();
        if collection.survives_a_broken_link && all.len() >= 3 {
            let one = rng.any_node(all).expect("three nodes");
            let other = rng.any_node(all.difference(one.into()));
            let partition = Partition::Link(one, other.expect("three nodes"));
            self.note(|| format!("during the load, {partition}"));
            self.simulation_mut().partition(&partition);
        }
        let mut sizes: Vec<usize> = Vec::new();
        let leak = WRITES_PER_PERIOD as usize;
        while !matches!(sizes[..], [.., before, last] if last < before + leak) {
            assert!(
                sizes.len() < PERIODS_MAX,
                "garbage levels off: in periods of {:?}, the nodes grow to {sizes:?} bytes",
                collection.within
            );
            let write = |_| -> usize {
                self.churn(collection.frees_deleted_keys, rng);
                self.run(collection.within / WRITES_PER_PERIOD);
                let nodes = self.simulation().live_nodes().into_iter();
                nodes.map(|node| self.simulation().footprint(node)).sum()
            };
            sizes.extend((0..WRITES_PER_PERIOD).map(write).min());
        }
        self.simulation_mut().faults.partitions.clear();
        self.monitor()
            .tally
            .count("loads under which garbage levels off");
    }

    /// Overwrites a key at a random node, or perhaps deletes a new one. The call has no request id,
    /// since stores remember many of those on purpose.
    fn churn(&mut self, may_delete: bool, rng: &mut Rng) {
        let number = self.request_count();
        let delete = self.workload.delete(number);
        let operation = delete
            .filter(|_| may_delete && rng.one_in(2))
            .unwrap_or_else(|| self.workload.write(number));
        if let Some(node) = rng.any_node(self.correct_serving()) {
            self.call(node, operation, false);
        }
    }

    pub(crate) fn assert_comes_to_rest(&mut self) {
        let recovery = self.guarantees.recovery;
        if !self.reaches(recovery, |cluster| cluster.unfinished().is_none()) {
            let work = self.unfinished().unwrap_or_default();
            panic!("the cluster comes to rest: after {recovery:?}, {work}");
        }
        // The last messages of that work arrive.
        self.run(self.guarantees.latency);
        self.observe_rest();
        let serving = self.correct_serving();
        let disks: Vec<_> = serving
            .iter()
            .map(|node| self.simulation().disk(node))
            .collect();
        let sent_before = self.simulation().traffic.messages;
        self.run(IDLE_TIME);
        for (node, before) in serving.iter().zip(&disks) {
            if let Some(write) = self.simulation().describe_write(node, &**before) {
                panic!("an idle cluster writes nothing: {write}");
            }
        }
        let sent = (self.simulation().traffic.messages - sent_before) as u128;
        let nodes = self.monitor().nodes.len() as u128;
        let interval = self.guarantees.idle_interval;
        let per_link = interval.map_or(0, |interval| {
            IDLE_TIME.as_micros() / interval.as_micros() + 1
        });
        assert!(
            sent <= nodes * (nodes - 1) * per_link,
            "an idle cluster sends little: it has sent {sent} messages in {IDLE_TIME:?}"
        );
    }

    pub(crate) fn assert_serves_at_once(&mut self) {
        let nodes: Vec<NodeId> = self.correct_serving().iter().collect();
        let writes = (0..nodes.len()).map(|number| self.workload.write(number));
        let operations: Vec<_> = self.workload.reads().into_iter().chain(writes).collect();
        let mut limit = self.guarantees.recovery;
        for (operation, node) in operations.into_iter().zip(nodes.into_iter().cycle()) {
            let start = self.now();
            let request = if self.workload.only_reads(&operation) {
                self.read_finally(node, operation.clone())
            } else {
                self.call(node, operation.clone(), false)
            };
            self.reaches(limit, |cluster| !cluster.is_waiting(request));
            assert!(
                self.first_reply(request).is_some(),
                "a cluster at rest replies at once: {node} has no reply to {operation:?} in \
                 {limit:?}"
            );
            if self.now() > start + self.guarantees.latency {
                limit = self.guarantees.latency;
            }
        }
    }

    /// Lets one node fail for good, in a way that the protocol tolerates, and requires that the
    /// nodes which the failure does not touch serve. The node is `preferred` if it can be.
    pub(crate) fn assert_survives_a_failure(&mut self, preferred: NodeId, rng: &mut Rng) {
        let (nodes, may_partition) = match self.tolerance() {
            Tolerance::Nothing => return,
            Tolerance::Crash(nodes) => (nodes, false),
            Tolerance::Partition(nodes) => (nodes, true),
        };
        let preferred = Some(preferred).filter(|node| nodes.contains(*node) && !rng.one_in(3));
        let Some(victim) = preferred.or_else(|| rng.any_node(nodes)) else {
            return;
        };
        let all = self.simulation().live();
        let mut untouched = all.difference(victim.into());
        let other = rng.any_node(nodes.intersection(untouched));
        if let Some(other) = other.filter(|_| may_partition && !rng.one_in(5)) {
            let partition = rng.any_of(&[
                Partition::Deaf(victim),
                Partition::Mute(victim.into()),
                Partition::Link(victim, other),
                Partition::OneWay {
                    from: victim,
                    to: other,
                },
                Partition::OneWay {
                    from: other,
                    to: victim,
                },
            ]);
            if matches!(partition, Partition::Link(..) | Partition::OneWay { .. }) {
                untouched.remove(other);
            }
            self.note(|| format!("for good, {partition}"));
            self.simulation_mut().partition(&partition);
            self.monitor().tally.count("permanent partitions");
        } else {
            self.note(|| format!("{victim} crashes for good"));
            self.simulation_mut().crash(victim);
            self.monitor().tally.count("lasting crashes");
        }
        self.assert_serves(untouched, 2);
    }
}
