//! A steady load on a cluster without faults, and the promises that hold under it.
//!
//! - No command fails. Only under overload may one be refused, and then as not executed. So may a
//!   command whose request id has outlived the tombstones: see [`has_outlived`].
//! - Every client gets its share of the calls.
//! - The items that members keep besides live data level off.
//! - A member that is slow, or keeps restarting, does not take the service from the others. Calls
//!   may then fail, but each client must succeed with most of its calls.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_machine::NodeSet;

use super::calls::{Outcome, Record};
use super::chance::pick;
use super::clients::Client;
use super::commands::{Class, Key};
use super::schedule::{Action, Call, Crash, Link, Load, Nuisance, id};
use super::{Event, FAILOVER_MAX, Simulation, Violation};
use crate::lasting_cuts::dispensable;

/// The time that a cluster gets after the quiet suffix, for catching up and for its leader to
/// settle.
const REST: Duration = Duration::from_secs(5);
/// The time after which the transport ends an unused session.
const SESSION_IDLE_MAX: Duration = Duration::from_secs(30);
/// The length of a load, unless it reaches [`CALLS_MAX`] first.
const LENGTH: Duration = Duration::from_secs(6);
const CALLS_MAX: u64 = 1_000;
/// The length to which a load is extended while some kind of item keeps growing.
const EXTENDED_LENGTH: Duration = Duration::from_secs(24);
/// The interval between two counts of the stored items.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);
/// The most clients that are no overload, even on one key.
const CLIENTS_WITHOUT_OVERLOAD: usize = 16;
/// The most by which one client may be ahead of another, as a factor. A client at the leader needs
/// half the round trips of the others.
const SHARE_FACTOR_MAX: usize = 4;
/// The number of calls by which a client may be ahead besides, by chance.
const SHARE_SLACK: usize = 20;

/// A load that is under way.
pub(super) struct Loading {
    load: Load,
    calls: u64,
    /// The members among which the clients are spread.
    members: Vec<usize>,
}

impl Loading {
    /// The member at which a client begins, and to which it returns after a call has failed.
    pub(super) fn home(&self, client: usize) -> usize {
        self.members[client % self.members.len()]
    }
}

/// The number of items that have yet to be freed, at each sample, by their name.
type Samples = BTreeMap<&'static str, Vec<usize>>;

impl Simulation {
    pub(super) fn bear(&mut self, load: &Load) -> Result<(), Violation> {
        self.tally.count("steady loads");
        self.latency = load.latency;
        self.rest()?;
        self.serves()?;
        let mut rng = self.rng("load");
        let mut members: Vec<usize> =
            dispensable(self.plan.protocol.built_in(), self.nodes.len()).collect();
        rng.shuffle(&mut members);
        let troubled = load.nuisance.and_then(|it| Some((members.pop()?, it)));
        members.truncate(load.members);
        if let Some((node, nuisance)) = troubled {
            self.trouble(node, nuisance);
        }
        let first = self.history.len();
        let clients = load.clients.max(self.clients.len());
        self.clients.resize_with(clients, Client::default);
        let loading = Loading {
            load: load.clone(),
            calls: 0,
            members,
        };
        for client in 0..load.clients {
            self.clients[client].node = loading.home(client);
        }
        self.loading = Some(loading);
        for client in 0..load.clients {
            self.schedule(self.time_to_next_call(), Event::ClientCall { client });
        }
        let growing = self.watch_growth(troubled.is_none())?;
        self.loading = None;
        self.finish_scripts(2 * FAILOVER_MAX)?;
        let calls = &self.history[first..];
        let timeouts = self.setup.settings.timeouts.as_ref();
        let tombstones_ms = timeouts.and_then(|it| it.get("collect_ms").copied());
        let checked = match troubled {
            Some(_) => is_mostly_served(calls, load),
            None => has_no_errors(calls, load, tombstones_ms).and_then(|()| is_fair(calls, load)),
        };
        checked.map_err(Violation::Degraded)?;
        growing.map_or(Ok(()), |why| Err(Violation::Uncollected(why)))
    }

    /// Waits until the faults have no more effects.
    ///
    /// Simulated members open their sessions on demand. So a member that had nothing to send may
    /// still have a session with an earlier boot of its peer, in which its next message is lost.
    fn rest(&mut self) -> Result<(), Violation> {
        // A member that has written nothing since its disk was to fail would stop during the load.
        for host in &self.nodes {
            host.disk.spare_next_write();
        }
        if self.setup.has_keys && self.nodes.iter().any(|host| host.boots > 1) {
            self.wait(SESSION_IDLE_MAX)?;
        }
        self.wait(REST)
    }

    fn trouble(&mut self, node: usize, nuisance: Nuisance) {
        self.log(|| format!("n{node} is in trouble: {nuisance:?}"));
        let nodes = NodeSet::from(id(node));
        let all = NodeSet::first(self.nodes.len());
        match nuisance {
            Nuisance::Slow(delay) => {
                self.tally.count("loads with a slow member");
                for (from, to) in [(nodes, all), (all, nodes)] {
                    self.act(Action::Links {
                        from,
                        to,
                        state: Link::Slow(delay),
                        lasts: EXTENDED_LENGTH,
                    });
                }
            }
            Nuisance::Restarts(interval) => {
                self.tally.count("loads with a restarting member");
                let how = Crash::Kill;
                let lasts = interval / 4;
                for at in (0..).map(|it| interval * it).take_while(|at| *at < LENGTH) {
                    self.schedule(at, Event::Step(Action::Crash { nodes, how, lasts }));
                }
            }
        }
    }

    /// Lets the load run. Returns a description of the items that keep growing, if there are any.
    /// A load that is over in a moment shows no growth, because collections take their time.
    fn watch_growth(&mut self, must_level_off: bool) -> Result<Option<String>, Violation> {
        let began = self.now;
        let mut samples = Samples::new();
        let calls = |run: &Self| run.loading.as_ref().map_or(0, |it| it.calls);
        while self.now < began + LENGTH && calls(self) < CALLS_MAX {
            self.run_until(SAMPLE_INTERVAL, &mut |run| calls(run) >= CALLS_MAX)?;
            self.sample(&mut samples);
        }
        let keeps_items_long = self.plan.protocol.promises().keeps_items_long;
        if !must_level_off || keeps_items_long || self.now < began + LENGTH / 3 {
            return Ok(None);
        }
        self.tally.count("loads watched for growth");
        while let Some((name, counts)) = samples.iter().find(|(_, counts)| is_growing(counts)) {
            if self.now >= began + EXTENDED_LENGTH {
                let some: Vec<_> = counts.iter().step_by(counts.len().div_ceil(8)).collect();
                return Ok(Some(format!(
                    "under a steady load of {EXTENDED_LENGTH:?}, the {name} of all members keep \
                     growing: {some:?}"
                )));
            }
            self.wait(SAMPLE_INTERVAL)?;
            self.sample(&mut samples);
        }
        Ok(None)
    }

    fn sample(&self, samples: &mut Samples) {
        let mut sums = BTreeMap::new();
        for running in self.nodes.iter().filter_map(|node| node.running.as_ref()) {
            for stored in running.process.stored() {
                *sums.entry(stored.name).or_default() += stored.uncollected();
            }
        }
        for (name, sum) in sums {
            samples.entry(name).or_default().push(sum);
        }
    }

    /// The time from the end of a client's call to its next one, after the fault phase.
    pub(super) fn time_to_next_call(&self) -> Duration {
        let beat = self.loading.as_ref().map(|it| it.load.beat);
        let beat = beat.unwrap_or(Duration::from_micros(200)).as_nanos();
        Duration::from_nanos(u64::try_from(beat - self.now.as_nanos() % beat).unwrap_or(1))
    }

    /// Makes a client's next call, if a load is under way.
    pub(super) fn call_for_load(&mut self, client: usize) {
        let mut rng = self.rng(("load", self.operations));
        let Some(Loading { load, calls, .. }) = &mut self.loading else {
            return;
        };
        if client >= load.clients {
            return;
        }
        *calls += 1;
        let mut key: Key = load.first_key;
        if key.class != Class::Only {
            key.number += load.keys.key(&mut rng, *calls);
        }
        let form = pick(&mut rng, &load.forms);
        let call = Call {
            client,
            node: self.clients[client].node,
            operation: self.new_operation(form, key),
            carries_session: false,
        };
        self.begin_call(call, false);
    }
}

/// True if the last third of the counts stays well above all of the first third.
fn is_growing(counts: &[usize]) -> bool {
    let third = counts.len() / 3;
    let early = counts[..third].iter().max();
    let late = counts[counts.len() - third..].iter().min();
    early
        .zip(late)
        .is_some_and(|(early, late)| *late > early + early / 4 + 50)
}

/// True if a call was refused as forgotten after it had waited for longer than a tombstone must be
/// kept. An earlier attempt might by then have been executed, deleted and collected without a
/// trace, so no store with bounded garbage can execute the command. With the default timeouts no
/// call waits that long, but the simulator shortens them a hundredfold.
fn has_outlived(call: &Record, tombstones_ms: Option<u32>) -> bool {
    let waited = call.ended.saturating_sub(call.called);
    call.is_forgotten() && tombstones_ms.is_some_and(|ms| waited > Duration::from_millis(ms.into()))
}

fn has_no_errors(calls: &[Record], load: &Load, tombstones_ms: Option<u32>) -> Result<(), String> {
    let is_error = |call: &&Record| match call.outcome {
        Outcome::Applied(_) => false,
        Outcome::NotExecuted(_) => {
            load.clients <= CLIENTS_WITHOUT_OVERLOAD && !has_outlived(call, tombstones_ms)
        }
        Outcome::Unknown => true,
    };
    let errors: Vec<&Record> = calls.iter().filter(is_error).collect();
    errors.first().map_or(Ok(()), |first| {
        Err(format!(
            "{} of {} calls fail without any fault, first\n    {first}",
            errors.len(),
            calls.len()
        ))
    })
}

/// The number of calls of each client for which `counts` is true.
fn per_client(calls: &[Record], load: &Load, counts: fn(&Record) -> bool) -> Vec<usize> {
    let mut sums = vec![0; load.clients];
    for call in calls {
        sums[call.client] += usize::from(counts(call));
    }
    sums
}

fn is_fair(calls: &[Record], load: &Load) -> Result<(), String> {
    let shares = per_client(calls, load, |call| call.reply().is_some());
    let least = shares.iter().copied().min().unwrap_or(0);
    let most = shares.iter().copied().max().unwrap_or(0);
    if least == 0 || most > least * SHARE_FACTOR_MAX + SHARE_SLACK {
        return Err(format!("the clients' shares of the calls are {shares:?}"));
    }
    Ok(())
}

fn is_mostly_served(calls: &[Record], load: &Load) -> Result<(), String> {
    let served = per_client(calls, load, |call| call.reply().is_some());
    let failed = per_client(calls, load, |call| call.reply().is_none());
    let mut clients = served.iter().zip(&failed);
    if clients.any(|(served, failed)| served <= failed) {
        return Err(format!(
            "beside one troubled member, the clients have {served:?} calls served and {failed:?} \
             failed"
        ));
    }
    Ok(())
}
