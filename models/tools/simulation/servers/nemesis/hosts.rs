//! The faults of the members' hosts: files, disks and connections.

use std::fs;
use std::net::TcpStream;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use quorate_machine::{NodeId, NodeSet};
use quorate_runtime::journal::FileName;
use quorate_server::command::Registry;
use quorate_server::operations::operator::Operator;
use quorate_server::served::{BuiltIn, Factory, FromSettings, Visitor};
use quorate_server::settings::Settings;

use super::{Members, NetworkFaults, RECOVERY_MAX, Tally, status};

/// The limit of a member's file descriptors, and the number of connections in a flood.
pub(super) const DESCRIPTORS: usize = 192;
const LOST_DISKS: &str = "lost disks";

fn text(error: impl ToString) -> String {
    error.to_string()
}

struct IsRebuilt;

impl Visitor for IsRebuilt {
    type Output = bool;

    fn visit<M: FromSettings>(self, _: Factory<M>) -> bool {
        M::REBUILD.is_some()
    }
}

impl Members<'_> {
    pub(super) fn journal(&self, id: usize) -> PathBuf {
        self.local.settings[id].with_extension("")
    }

    fn last_segment(&self, id: usize) -> Option<(PathBuf, Vec<u8>)> {
        let entries = fs::read_dir(self.journal(id)).ok()?;
        let names = entries.filter_map(|entry| FileName::parse(entry.ok()?.file_name().to_str()?));
        let path = self.journal(id).join(names.max()?.to_string());
        fs::read(&path).ok().map(|bytes| (path, bytes))
    }

    /// Truncates the last journal segment of a stopped member, or swaps it for another member's.
    /// The member must refuse to start with the damaged segment, and then gets the original back.
    pub(super) fn damage_journal(&mut self, id: usize, tally: &mut Tally) -> Result<(), String> {
        let (path, whole) = self.last_segment(id).ok_or("a member has no segment")?;
        let other = (id + 1) % self.plan.members;
        let swapped = self
            .last_segment(other)
            .filter(|_| other != id && self.rng.bool());
        struct Damage<'a> {
            fault: &'static str,
            bytes: &'a [u8],
            refusal: &'static str,
        }
        let Damage {
            fault,
            bytes,
            refusal,
        } = if let Some((_, bytes)) = &swapped {
            Damage {
                fault: "swapped files",
                bytes,
                refusal: "is of another node",
            }
        } else {
            let written = whole.iter().rposition(|byte| *byte != 0).unwrap_or(0);
            Damage {
                fault: "truncated files",
                bytes: &whole[..self.rng.usize(..=written)],
                refusal: "is damaged",
            }
        };
        tally.fault(fault);
        fs::write(&path, bytes).map_err(text)?;
        match self.start(id, false) {
            Ok(()) => Err(format!("n{id} started in spite of {fault}")),
            Err(why) if why.contains(refusal) => fs::write(&path, whole).map_err(text),
            Err(why) => Err(why),
        }
    }

    /// Sometimes restarts a member with an empty disk. This happens at most once in a round, and
    /// only after all other members have been in contact with that member.
    pub(super) fn lose_disk(&mut self, tally: &mut Tally) -> Result<Option<usize>, String> {
        let id = self.rng.usize(..self.plan.members);
        let is_drawn = self.rng.u32(..4) == 0 && !tally.faults.contains_key(LOST_DISKS);
        // Until the others reject it, the member takes calls. One that the cluster cannot do
        // without, such as the tail of a chain, may answer them from its empty disk.
        let workload = self.plan.protocol.workload();
        let is_dispensable = workload.is_none_or(|it| it.dispensable.contains(NodeId(id as u64)));
        let is_tolerated = self.plan.members >= 3 && is_dispensable;
        if !(is_drawn && is_tolerated && self.reaches_all(id)) {
            return Ok(None);
        }
        tally.fault(LOST_DISKS);
        self.local.kill(id);
        fs::rename(self.journal(id), self.directory.join("lost")).map_err(text)?;
        self.start(id, true).map(|()| Some(id))
    }

    fn reaches_all(&self, id: usize) -> bool {
        let all = self.local.cluster.quorums.members();
        status(self.client_addresses[id]).is_some_and(|it| it.reachable == Some(all))
    }

    /// Replaces a member that lost its disk, following the operations guide. If the protocol cannot
    /// replace members, the old disk is restored.
    pub(super) fn replace_disk(&mut self, id: usize, tally: &mut Tally) -> Result<(), String> {
        self.set_network(NetworkFaults::default())?;
        let protocol = self.plan.protocol.built_in();
        let is_rebuilt = protocol.is_some_and(|it| it.visit(IsRebuilt));
        let is_readmitted = matches!(
            (protocol, id),
            (Some(BuiltIn::Raft | BuiltIn::Pbft), _) | (Some(BuiltIn::Cache | BuiltIn::Log), 1..)
        ) || protocol == Some(BuiltIn::Membership)
            && id + 2 < self.plan.members;
        if !is_readmitted {
            self.local.kill(id);
            fs::remove_dir_all(self.journal(id)).map_err(text)?;
            if !is_rebuilt {
                fs::rename(self.directory.join("lost"), self.journal(id)).map_err(text)?;
                return self.start(id, false);
            }
        }
        let settings = Settings::read(&self.local.settings[id]).map_err(text)?;
        let operator = &mut Operator::new(&self.local.cluster, RECOVERY_MAX);
        let replaced =
            Registry::built_in().replace(operator, NodeId(id as u64), &settings, NodeSet::EMPTY);
        replaced.map_err(text)?;
        tally.fault("replaced disks");
        self.replaced = Some((id, Instant::now()));
        if is_rebuilt {
            self.start(id, false)
        } else {
            Ok(())
        }
    }

    /// Sometimes opens as many silent connections to a member as it has file descriptors.
    pub(super) fn flood(&mut self, tally: &mut Tally) -> Vec<TcpStream> {
        let id = self.rng.usize(..self.plan.members);
        if self.rng.u32(..4) != 0 {
            return Vec::new();
        }
        tally.fault("floods of connections");
        let connect = |_| {
            TcpStream::connect_timeout(&self.client_addresses[id], Duration::from_millis(10)).ok()
        };
        (0..2 * DESCRIPTORS)
            .filter_map(connect)
            .take(DESCRIPTORS)
            .collect()
    }
}
