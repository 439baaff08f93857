//! The last phases of a round of fault injection, after the members have recovered. They must serve
//! clients while some links are *cut* (drop all datagrams), and they must free the storage of
//! deleted keys.

use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use quorate_checker::action::Cut;
use quorate_machine::NodeId;
use quorate_server::member::{Status, Value};
use quorate_server::ports::redis::remote::{Remote, display};
use tempfile::TempDir;

use super::{
    CLIENT_TIMEOUT, Failure, Members, NetworkFaults, Plan, RECOVERY_MAX, RETRY_PAUSE, Tally, ask,
    environment, status, write,
};
use crate::lasting_cuts::{contacts, cuts_of, dispensable, links, members_min};
use crate::workload::has_deletes;

/// The longest time without service that a lasting cut may cause.
const OUTAGE_MAX: Duration = Duration::from_secs(5);
/// The time for which a cut is watched. It is longer than every lease and election timeout, since a
/// cluster may serve for a while before it notices the cut.
const WATCH_TIME: Duration = Duration::from_secs(4);
/// The timeout of a write while a cut is watched. The client then tries the next member.
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(700);
/// The time after the first delete by which the members must have cleaned up.
const CLEANUP_MAX: Duration = Duration::from_secs(90);

/// The cuts that [`outage`] can try in a cluster of this size. They hit member 0.
///
/// # Errors
///
/// If the protocol is not built in, or tolerates no cut with so few members.
pub fn cuts(plan: &Plan) -> Result<Vec<Cut>, Failure> {
    if !plan.tolerates_cuts() {
        return Err(Failure::Environment(format!(
            "lasting cuts need a built-in protocol with at least {} members",
            members_min(plan.protocol.built_in())
        )));
    }
    Ok(cuts_of(0, plan.members))
}

/// Starts a cluster, cuts its network permanently, and returns the longest time without service.
///
/// `cut` is an index into [`cuts`]. The cut hits the leader, or where there is none, the first
/// member that the protocol can do without. The cut is returned together with the time.
///
/// # Errors
///
/// If the cluster does not serve for five seconds, or cannot run here.
pub fn outage(program: &Path, plan: &Plan, cut: usize) -> Result<(Cut, Duration), Failure> {
    cuts(plan)?;
    let directory = TempDir::new().map_err(environment)?;
    let mut members = Members::new(program, directory.path(), plan)?;
    for id in 0..plan.members {
        members.start(id, true).map_err(Failure::Environment)?;
    }
    let dispensable = dispensable(plan.protocol.built_in(), plan.members);
    let all: Vec<usize> = dispensable.clone().collect();
    members
        .await_write(&all, RECOVERY_MAX)
        .map_err(Failure::Violation)?;
    let leads = |id: &usize| {
        let leader = status(members.client_addresses[*id]).and_then(|it| it.leader);
        leader == Some(NodeId(*id as u64))
    };
    let target = all.iter().copied().find(leads).unwrap_or(dispensable.start);
    let cut = cuts_of(target, plan.members).into_iter().nth(cut);
    let cut = cut.ok_or_else(|| environment("there is no cut with this index"))?;
    let outage = members.endure(&cut).map_err(Failure::Violation)?;
    Ok((cut, outage))
}

impl Plan {
    fn tolerates_cuts(&self) -> bool {
        let protocol = self.protocol.built_in();
        protocol.is_some() && self.members >= members_min(protocol)
    }
}

impl Members<'_> {
    /// Cuts some links of a random member, requires that writes succeed meanwhile, and then
    /// restores the links.
    pub(super) fn endure_any_cut(&mut self, tally: &mut Tally) -> Result<(), String> {
        if !self.plan.tolerates_cuts() {
            return Ok(());
        }
        let size = self.plan.members;
        let member = self
            .rng
            .usize(dispensable(self.plan.protocol.built_in(), size));
        let mut cuts = cuts_of(member, size);
        let cut = cuts.swap_remove(self.rng.usize(..cuts.len()));
        tally.fault("lasting cuts");
        tally.outage = self.endure(&cut)?;
        self.set_network(NetworkFaults::default())
    }

    /// Cuts the network, writes continuously, and returns the longest time between two successes.
    fn endure(&self, cut: &Cut) -> Result<Duration, String> {
        self.set_network(NetworkFaults {
            cut: links(cut, self.plan.members),
            ..NetworkFaults::default()
        })?;
        let contacts = contacts(self.plan.protocol.built_in(), self.plan.members, cut);
        let began = Instant::now();
        let mut longest = Duration::ZERO;
        while began.elapsed() < WATCH_TIME {
            let waited = self.await_write(&contacts, OUTAGE_MAX);
            longest = longest.max(waited.map_err(|why| format!("while {cut}, {why}"))?);
            thread::sleep(RETRY_PAUSE);
        }
        Ok(longest)
    }

    /// Tries a write at each member in `contacts` in turn until a write succeeds, and returns how
    /// long that took.
    fn await_write(&self, contacts: &[usize], limit: Duration) -> Result<Duration, String> {
        let began = Instant::now();
        let words = write(&self.plan.protocol, "endured", "yes");
        let mut last = String::new();
        let mut referral = None;
        let mut contacts = contacts.iter().copied().cycle();
        while began.elapsed() < limit
            && let Some(id) = referral.take().or_else(|| contacts.next())
        {
            let remote = Remote::connect(self.client_addresses[id], ATTEMPT_TIMEOUT);
            last = match remote.and_then(|mut remote| remote.ask(&words)) {
                Ok(Value::Error(error)) => error,
                Ok(_) if began.elapsed() < limit => return Ok(began.elapsed()),
                Ok(_) => "it succeeds too late".to_owned(),
                Err(error) => error.to_string(),
            };
            referral = referred_to(&last).filter(|id| *id < self.plan.members);
            thread::sleep(RETRY_PAUSE);
        }
        Err(format!(
            "no write succeeds for {limit:?}; the last answer: {last}\n{}",
            self.all_info()
        ))
    }

    /// Deletes these keys, if the protocol supports deletes. Then every member must say that it has
    /// no keys, and nothing left to collect.
    pub(super) fn clean_up(&self, keys: &[String]) -> Result<Duration, String> {
        let began = Instant::now();
        for round in 0.. {
            let statuses: Vec<Status> = (0..self.plan.members)
                .filter_map(|id| status(self.client_addresses[id]))
                .collect();
            let has_keys = has_deletes(self.plan.protocol.built_in())
                && statuses.iter().any(|it| it.machine.keys > Some(0));
            let all_answer = statuses.len() == self.plan.members;
            if all_answer && !has_keys && statuses.iter().all(|it| it.uncollected == 0) {
                break;
            }
            if began.elapsed() > CLEANUP_MAX {
                let infos = self.all_info();
                return Err(format!(
                    "the members have not cleaned up after {CLEANUP_MAX:?}\n{infos}"
                ));
            }
            // A delete may fail, or lose against a write whose stamp came from a wrong clock.
            if has_keys {
                self.delete(round % self.plan.members, keys);
            }
            thread::sleep(25 * RETRY_PAUSE);
        }
        Ok(began.elapsed())
    }

    /// Tries to delete the keys at a member. Absent keys are deleted too, because a PBFT replica
    /// that is the only one to have left a view catches up only at the next checkpoint.
    fn delete(&self, id: usize, keys: &[String]) {
        let Ok(mut remote) = Remote::connect(self.client_addresses[id], CLIENT_TIMEOUT) else {
            return;
        };
        for key in keys {
            // Where writes may conflict, a delete supersedes only the values that its client has
            // read.
            let read = remote.ask(&["GET", key]);
            let deleted = read.and_then(|_| remote.ask(&["DEL", key]));
            if matches!(deleted, Ok(Value::Error(_)) | Err(_)) {
                return;
            }
        }
    }

    /// The `INFO` of all members, with one line for each.
    pub(super) fn all_info(&self) -> String {
        let line = |id: usize| {
            let info = display(&ask(self.client_addresses[id], &["INFO"]));
            info.replace("\r\n", " ") + "\n"
        };
        (0..self.plan.members).map(line).collect()
    }
}

/// The member that an error such as `NOTLEADER n2 127.0.0.1:6402` names.
fn referred_to(error: &str) -> Option<usize> {
    let rest = error.strip_prefix("NOTLEADER n")?;
    let digits = rest.split(|letter: char| !letter.is_ascii_digit()).next()?;
    digits.parse().ok()
}
