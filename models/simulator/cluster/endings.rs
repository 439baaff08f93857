//! The last phases of a run, after the cluster has recovered from random faults. It must serve
//! clients while some links are *cut* (drop all datagrams), and it must free the storage of deleted
//! keys.

use std::time::Duration;

use quorate_checker::action::Cut;
use quorate_server::member::requests::CALL_TIMEOUT;
use quorate_server::served::{Command, Served};

use super::{
    ALONE, COUNTER, Event, FAILOVER_MAX, KEYS, Phase, RECOVERY_MAX, Simulation, Violation,
};
use crate::lasting_cuts::{contacts, cuts_of, dispensable, links};
use crate::workload::has_deletes;

/// The time for which the leader must stay the same while a cut lasts.
const STEADY: Duration = Duration::from_secs(3);
/// The time after the last delete by which the members must have cleaned up. It is this long
/// because a cache keeps a value for a minute.
const CLEANUP_MAX: Duration = Duration::from_secs(90);
/// The number of rounds of five deletes that it takes to reach the next PBFT checkpoint, which is
/// at most 32 commands ahead.
const DELETES_TO_CHECKPOINT: usize = 7;
/// The interval between two checks of what the members store.
const CLEANUP_POLL: Duration = Duration::from_millis(500);

impl<M: Served> Simulation<M> {
    /// Cuts some links of a random member, requires that clients are served meanwhile, and then
    /// restores the links.
    pub(super) fn endure_any_cut(&mut self) -> Result<(), Violation> {
        let size = self.nodes.len();
        let member = self
            .rng
            .usize(dispensable(self.plan.protocol.built_in(), size));
        let mut cuts = cuts_of(member, size);
        let cut = cuts.swap_remove(self.rng.usize(..cuts.len()));
        self.tally.count("lasting cuts");
        self.endure(&cut)?;
        self.log(|| "all links work again".into());
        self.cut.clear();
        self.contacts = (0..size).collect();
        self.serves()
    }

    /// Cuts the network. Every client must be served within [`FAILOVER_MAX`] at the members that
    /// are still well connected, and those members must then keep their leader.
    pub(super) fn endure(&mut self, cut: &Cut) -> Result<(), Violation> {
        self.log(|| format!("from now on, {cut}"));
        self.phase = Phase::Scripted;
        self.cut.extend(links(cut, self.nodes.len()));
        self.contacts = contacts(self.plan.protocol.built_in(), self.nodes.len(), cut);
        for client in 0..self.clients.len() {
            self.change_node(client, None);
        }
        let explained = |violation| match violation {
            Violation::Unavailable(why) => Violation::Unavailable(format!("while {cut}: {why}")),
            Violation::History(_) | Violation::Stopped(_) | Violation::Uncollected(_) => violation,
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
    fn epochs(&self) -> Vec<String> {
        let epoch = |node: &usize| self.status(*node, "term") + &self.status(*node, "view");
        let epochs = self.contacts.iter().map(epoch);
        epochs
            .filter(|epoch| epoch.parse::<u64>().is_ok())
            .collect()
    }

    /// Deletes all keys, if the protocol supports deletes. Then every member must free what it
    /// keeps besides live data, down to the [limits](quorate_server::served::Limit) that the
    /// protocol states.
    pub(super) fn clean_up(&mut self) -> Result<(), Violation> {
        self.phase = Phase::Scripted;
        self.tally.count("cleanups");
        if has_deletes(self.plan.protocol.built_in()) {
            // A write that its client has given up on may still take effect. The wait keeps such a
            // write from taking effect after the delete.
            self.wait(CALL_TIMEOUT)?;
            self.delete_all_keys()?;
        }
        // A PBFT replica that is the only one to have left a view executes nothing until the next
        // checkpoint. Further deletes drive the cluster to that checkpoint.
        if (0..self.nodes.len()).any(|node| self.status(node, "stance") == "changing") {
            for _ in 0..DELETES_TO_CHECKPOINT {
                self.delete_all_keys()?;
            }
        }
        self.await_cleanup(has_deletes(self.plan.protocol.built_in()))
    }

    fn delete_all_keys(&mut self) -> Result<(), Violation> {
        // Where writes may conflict, a delete supersedes only the values that its client has read.
        let read_and_delete = |key: &str| {
            let key = key.to_owned();
            [Command::Get { key: key.clone() }, Command::Delete { key }]
        };
        let keys = KEYS.into_iter().chain([COUNTER, ALONE]);
        self.clients[0].script = keys.flat_map(read_and_delete).collect();
        self.schedule(Duration::ZERO, Event::ClientCall { client: 0 });
        self.finish_scripts(RECOVERY_MAX)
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
            let keys = self.status(node, "keys");
            if are_keys_deleted && !matches!(keys.as_str(), "" | "0") {
                return Some(format!("n{node} has {keys} keys"));
            }
            let event_loop = self.nodes[node].running.as_ref()?.member.event_loop();
            let stored = event_loop.machine().stored(event_loop.state());
            let stored = stored.into_iter().find(|it| it.uncollected() > 0)?;
            Some(format!("n{node} keeps {} {}", stored.count, stored.name))
        })
    }
}
