//! The last phases of a run, after the cluster has recovered from random faults. It must serve
//! clients while some links are *cut* (drop all datagrams), and it must free the storage of deleted
//! keys.

use std::time::Duration;

use quorate_checker::action::Cut;
use quorate_server::member::requests::CALL_TIMEOUT;
use quorate_server::served::BuiltIn;

use super::commands::Verb;
use super::quiet_suffix::task;
use super::{ALONE, FAILOVER_MAX, Simulation, Violation};
use crate::lasting_cuts::{contacts, cuts_of, dispensable, links};

/// The time for which the leader must stay the same while a cut lasts.
const STEADY: Duration = Duration::from_secs(3);
/// The time after the last delete by which the members must have cleaned up. It is this long
/// because a cache keeps a value for a minute.
const CLEANUP_MAX: Duration = Duration::from_secs(90);
/// The number of deletes that it takes to reach the next PBFT checkpoint.
const DELETES_TO_CHECKPOINT: usize = 35;
/// The interval between two checks of what the members store.
const CLEANUP_POLL: Duration = Duration::from_millis(500);

impl Simulation {
    /// Cuts some links of a random member, requires that clients are served meanwhile, and then
    /// restores the links.
    pub(super) fn endure_any_cut(&mut self) -> Result<(), Violation> {
        let size = self.nodes.len();
        let mut rng = self.rng("cut");
        let member = rng.usize(dispensable(self.plan.protocol.built_in(), size));
        let mut cuts = cuts_of(member, size);
        let cut = cuts.swap_remove(rng.usize(..cuts.len()));
        self.tally.count("lasting cuts");
        self.endure(&cut)?;
        self.log(|| "all links work again".into());
        self.links.clear();
        self.contacts = (0..size).collect();
        self.serves()
    }

    /// Cuts the network. Every client must be served within [`FAILOVER_MAX`] at the members that
    /// are still well connected, and those members must then keep their leader.
    pub(super) fn endure(&mut self, cut: &Cut) -> Result<(), Violation> {
        self.log(|| format!("from now on, {cut}"));
        for (from, to) in links(cut, self.nodes.len()) {
            self.cut(from, to);
        }
        self.contacts = contacts(self.plan.protocol.built_in(), self.nodes.len(), cut);
        for client in 0..self.clients.len() {
            self.change_node(client);
        }
        let explained = |violation| match violation {
            Violation::Unavailable(why) => Violation::Unavailable(format!("while {cut}: {why}")),
            Violation::History(_)
            | Violation::Stopped(_)
            | Violation::Uncollected(_)
            | Violation::Degraded(_) => violation,
        };
        let began = self.now;
        self.serves().map_err(explained)?;
        // A cluster may serve at first, and only later notice that its leader is badly connected.
        self.wait((began + FAILOVER_MAX).saturating_sub(self.now))?;
        let before = self.epochs();
        self.wait(STEADY)?;
        self.serves().map_err(explained)?;
        let after = self.epochs();
        if before != after {
            let why = format!("the leader still changes: from {before:?} to {after:?}");
            return Err(explained(Violation::Unavailable(why)));
        }
        Ok(())
    }

    /// The term or the view of each member in `contacts`. The list is empty if the protocol has
    /// neither.
    fn epochs(&self) -> Vec<u64> {
        let contacts = self.contacts.iter();
        contacts.filter_map(|node| self.epoch(*node)).collect()
    }

    /// Deletes all keys, if the protocol supports deletes. Then every member must free what it
    /// keeps besides live data, down to the [limits](quorate_server::served::Limit) that the
    /// protocol states.
    pub(super) fn clean_up(&mut self) -> Result<(), Violation> {
        self.tally.count("cleanups");
        let key = self.repertoire.key(ALONE);
        let Some(delete) = self.repertoire.form(key.class, Verb::Delete) else {
            return self.await_cleanup(false);
        };
        // A write that its client has given up on may still take effect. The wait keeps such a
        // write from taking effect after the delete.
        self.wait(CALL_TIMEOUT)?;
        // Where writes may conflict, a delete supersedes only the values that its client has read.
        let keys = self.used_keys().into_iter().chain([key]);
        let tasks = keys.map(|key| {
            let forms = [Verb::Get, Verb::Delete].map(|it| self.repertoire.form(key.class, it));
            forms
                .into_iter()
                .flatten()
                .map(|it| task(it, key))
                .collect()
        });
        self.share_out(tasks.collect())?;
        // A PBFT replica that is the only one to have left a view executes nothing until the next
        // checkpoint. Further deletes drive the cluster to that checkpoint.
        let has_no_leader = |node| {
            self.log_status(node)
                .is_some_and(|(leadership, _)| leadership.leader.is_none())
        };
        if self.plan.protocol == BuiltIn::Pbft && (0..self.nodes.len()).any(has_no_leader) {
            self.share_out(vec![vec![task(delete, key); DELETES_TO_CHECKPOINT]])?;
        }
        self.await_cleanup(true)
    }

    /// Requires that within [`CLEANUP_MAX`] no member has anything left to free. If
    /// `are_keys_deleted` is set, no member may have a key either.
    pub(super) fn await_cleanup(&mut self, are_keys_deleted: bool) -> Result<(), Violation> {
        let end = self.now + CLEANUP_MAX;
        while let Some(leftover) = self.leftover(are_keys_deleted) {
            if self.now >= end {
                return Err(Violation::Uncollected(format!(
                    "{CLEANUP_MAX:?} after the last command, {leftover}"
                )));
            }
            self.wait(CLEANUP_POLL)?;
        }
        Ok(())
    }

    /// Describes something that a member should have freed.
    fn leftover(&self, are_keys_deleted: bool) -> Option<String> {
        (0..self.nodes.len()).find_map(|node| {
            let keys = self.status(node).keys.unwrap_or(0);
            if are_keys_deleted && keys > 0 {
                return Some(format!("n{node} has {keys} keys"));
            }
            let stored = self.nodes[node].running.as_ref()?.process.stored();
            let stored = stored.into_iter().find(|it| it.uncollected() > 0)?;
            Some(format!("n{node} keeps {} {}", stored.count, stored.name))
        })
    }
}
