//! The quiet suffix after the fault phase: every client must be served again, and the last reads
//! show what has become of each key.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use super::calls::{Outcome, Record, Reply, agree, by_key};
use super::clients::Task;
use super::commands::{Form, Key, PAGE, Verb};
use super::promises::{Concurrency, Guarantee};
use super::schedule::TIMEOUT_FACTOR_MAX;
use super::{Event, FAILOVER_MAX, Phase, QUIET_SUFFIX_MAX, Simulation, Violation};
use crate::lasting_cuts::dispensable;

/// The waits before each look at whether the members have converged, in seconds. Anti-entropy
/// moves a bounded number of keys at a time, so many keys take long.
const CONVERGENCE_WAITS: [u64; 4] = [5, 15, 40, 120];
/// The time that the members of a service get to see each other alive.
const SETTLING: Duration = Duration::from_secs(10);
/// The most clients of a built-in protocol that get a script.
const SCRIPTED_CLIENTS_MAX: usize = 4;

impl Simulation {
    /// Ends all faults, requires that the clients are served, and reads every key.
    pub(super) fn recover(&mut self) -> Result<(), Violation> {
        self.log(|| "the quiet suffix begins".into());
        self.phase = Phase::Scripted;
        self.links.clear();
        for node in 0..self.nodes.len() {
            self.resume(node);
            self.set_clock(node, 0);
            self.start(node);
        }
        self.serves_within(QUIET_SUFFIX_MAX)?;
        if self.plan.protocol.workload().is_some() {
            return Ok(());
        }
        match self.guarantee() {
            Guarantee::Linearizable => self.read_all_keys(None),
            Guarantee::Convergent(_) => self.await_convergence(),
            Guarantee::ExactlyOnce => self.read_log(),
            Guarantee::SingleService => {
                self.wait(SETTLING)?;
                self.read_resource()
            }
        }
    }

    /// Requires that clients write and read within [`FAILOVER_MAX`], at whichever member serves
    /// them. The clients of a protocol of your own have [`QUIET_SUFFIX_MAX`] for all their calls.
    pub(super) fn serves(&mut self) -> Result<(), Violation> {
        let is_own = self.plan.protocol.workload().is_some();
        self.serves_within(if is_own {
            QUIET_SUFFIX_MAX
        } else {
            FAILOVER_MAX
        })
    }

    fn serves_within(&mut self, limit: Duration) -> Result<(), Violation> {
        let key = self.repertoire.key(0);
        let write = task(self.repertoire.write(), key);
        if let Some(workload) = self.plan.protocol.workload() {
            // Each client makes each of its calls once, unless all the members that it may contact
            // are down permanently.
            for (number, client) in self.clients.iter_mut().enumerate() {
                let contacts = workload.contacts(number);
                if contacts.iter().any(|node| !self.nodes[*node].excluded) {
                    client.script = vec![write; workload.script(number).len()].into();
                }
            }
        } else {
            let read = self.repertoire.form(key.class, Verb::Get);
            let script = [Some(write), read.map(|form| task(form, key))];
            for client in self.clients.iter_mut().take(SCRIPTED_CLIENTS_MAX) {
                client.script = script.into_iter().flatten().collect();
            }
        }
        self.finish_scripts(limit)
    }

    /// Requires that every client finishes its script in time.
    pub(super) fn finish_scripts(&mut self, mut limit: Duration) -> Result<(), Violation> {
        if self.setup.has_long_timeouts {
            limit *= TIMEOUT_FACTOR_MAX;
        }
        for client in 0..self.clients.len() {
            self.schedule(Duration::from_micros(1), Event::ClientCall { client });
        }
        let mut is_served = |run: &Self| {
            let mut clients = run.clients.iter();
            clients.all(|client| client.script.is_empty() && client.is_idle())
        };
        if self.run_until(limit, &mut is_served)? {
            return Ok(());
        }
        let mut why = format!("after {limit:?}, clients have not finished");
        for (number, client) in self.clients.iter().enumerate() {
            let mut calls = self.history.iter().rev().filter(|it| it.client == number);
            let last =
                calls.find(|call| call.ended > call.called || call.outcome != Outcome::Unknown);
            if let Some(last) = last.filter(|_| !client.script.is_empty()) {
                why += &format!("\n    {last}");
            }
        }
        Err(Violation::Unavailable(why))
    }

    /// The keys that clients have used.
    pub(super) fn used_keys(&self) -> BTreeSet<Key> {
        self.history.iter().map(|it| it.operation.key).collect()
    }

    /// Deals out groups of tasks to the clients, and requires that they all succeed.
    pub(super) fn share_out(&mut self, groups: Vec<Vec<Task>>) -> Result<(), Violation> {
        let clients = match self.plan.protocol.promises().concurrency {
            Concurrency::Anywhere => self.clients.len().min(SCRIPTED_CLIENTS_MAX),
            Concurrency::OneClient => 1,
        };
        for (number, group) in groups.into_iter().enumerate() {
            self.clients[number % clients].script.extend(group);
        }
        self.finish_scripts(QUIET_SUFFIX_MAX)
    }

    fn read_all_keys(&mut self, final_at: Option<usize>) -> Result<(), Violation> {
        let reads = self.used_keys().into_iter().filter_map(|key| {
            Some(vec![Task {
                form: self.repertoire.form(key.class, Verb::Get)?,
                key,
                final_at,
            }])
        });
        self.share_out(reads.collect())
    }

    /// Reads all keys at each member, until the members agree or their time is over. The last round
    /// of reads counts as final.
    fn await_convergence(&mut self) -> Result<(), Violation> {
        let mut waits = CONVERGENCE_WAITS.to_vec();
        if self.setup.has_long_timeouts {
            // A timeout paces anti-entropy, so the whole time grows by the same factor.
            let usual: u64 = CONVERGENCE_WAITS.iter().sum();
            waits.push(usual * u64::from(TIMEOUT_FACTOR_MAX - 1));
        }
        for seconds in waits {
            self.wait(Duration::from_secs(seconds))?;
            self.history.iter_mut().for_each(|it| it.is_final = false);
            let first = self.history.len();
            for node in dispensable(self.plan.protocol.built_in(), self.nodes.len()) {
                self.read_all_keys(Some(node))?;
            }
            let reads = by_key(&self.history[first..]);
            if reads.values().all(|reads| agree(reads.iter().copied())) {
                break;
            }
        }
        Ok(())
    }

    fn read_log(&mut self) -> Result<(), Violation> {
        let key = self.repertoire.key(0);
        let pages = (0..=self.history.len() as u64).step_by(PAGE as usize);
        let pages = pages.map(|first| task(Form::plain(Verb::Page(first)), key));
        self.clients[0].script = pages.collect::<VecDeque<_>>();
        self.finish_scripts(QUIET_SUFFIX_MAX)
    }

    /// Enters the last write that the resource of a service has taken into the history, as a read.
    /// The resource is the last node. Also requires that all members see each other alive.
    fn read_resource(&mut self) -> Result<(), Violation> {
        for node in 0..self.nodes.len() {
            let suspected = self.status(node).suspected;
            if !suspected.is_empty() {
                return Err(Violation::Unavailable(format!(
                    "n{node} suspects {suspected:?}"
                )));
            }
        }
        let node = self.nodes.len() - 1;
        let key = self.repertoire.key(0);
        let written = self.status(node).written.unwrap_or_default();
        let value = written.split_once('=').map(|(_, text)| key.value(text));
        let read = Record {
            client: 0,
            node,
            session: 0,
            operation: self.new_operation(Form::plain(Verb::Get), key),
            text: String::new(),
            is_final: true,
            called: self.now,
            ended: self.now,
            outcome: Outcome::Applied(Reply::Values(value.into_iter().collect())),
        };
        self.history.push(read);
        Ok(())
    }
}

/// A task that any member may serve.
pub(super) fn task(form: Form, key: Key) -> Task {
    Task {
        form,
        key,
        final_at: None,
    }
}
