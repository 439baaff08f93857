//! Draws the schedule of a seed.
//!
//! Each seed first draws which faults, commands and settings it has at all, and only then the
//! steps. This is swarm testing (Groce, Zhang, Eide, Chen and Regehr, ISSTA 2012). A run with
//! everything at once finds little, because features suppress each other: deletes excuse every nil,
//! and crashes end the long calls inside which something else could happen.
//!
//! Nothing here names a protocol, and no pattern of faults is aimed at a known bug.

use std::collections::BTreeMap;
use std::time::Duration;

use fastrand::Rng;
use quorate_machine::NodeSet;
use quorate_server::served::{Command, MemberChange};
use quorate_server::settings::Cluster;
use quorate_server::settings::profile::{MemberChanges, Profile, Replication, Writes};

use super::bug::Bug;
use super::chance::{about, any_magnitude, one_in, pick, pick_ms, subset, up_to};
use super::commands::{Class, Form, Key, Operation, Repertoire, Verb};
use super::promises::{Concurrency, Guarantee};
use super::schedule::{
    Action, Call, Crash, Damage, Ending, Link, Load, Nuisance, Schedule, Setup, Sharing, Step,
    TIMEOUT_FACTOR_MAX, Window, id,
};
use super::subject::Subject;

/// The number of the first key of the fault phase. Lower numbers are for the other phases.
const FIRST_KEY: u64 = 2;
/// The number of the first key of a steady load.
const FIRST_KEY_OF_LOAD: u64 = 10_000;
/// The most nodes of a cluster.
const NODES_MAX: usize = 7;
/// A timeout that is longer than this outlasts every command, and so paces background work.
const COMMAND_MS: u32 = 3_000;
/// A timeout from this one on is slow.
const SLOW_MS: u32 = 500;
/// The least value to which a timeout is scaled. A healthy cluster still works with it.
const TIMEOUT_MS_MIN: u32 = 20;

impl Schedule {
    /// The schedule of a seed. A bug changes it only if the bug needs plain datagrams.
    pub fn draw(protocol: &Subject, seed: u64, bug: Option<Bug>) -> Self {
        let mut rng = about(seed, protocol);
        let is_own = protocol.workload().is_some();
        let profile = protocol.profile();
        // The endings take turns, so that any few seeds have them all. Most runs have none, because
        // wrong answers are found in the fault phase.
        let ending = match seed % 32 {
            _ if is_own => Some(Ending::Failover),
            // The load is drawn last.
            1 => None,
            3 | 19 => Some(Ending::LastingCut),
            5 | 21 => Some(Ending::Cleanup),
            7 | 15 | 23 | 31 => Some(Ending::Failover),
            _ => Some(Ending::QuietSuffix),
        };
        let has_spares = matches!(ending, Some(Ending::QuietSuffix))
            && profile.member_changes != MemberChanges::Never;
        let spares = usize::from(has_spares && one_in(&mut rng, 10));
        let members = if is_own {
            protocol.usual_members()
        } else {
            // Small clusters are cheaper, and their members have more keys in common.
            let further = pick(&mut rng, &[0, 0, 0, 1, 1, 1, 2, 2, 3, 4]);
            (protocol.usual_members() + further).min(NODES_MAX - spares)
        };
        let mut swarm = Swarm {
            protocol,
            profile,
            rng,
            setup: Setup::plain(profile.name, members, spares),
            steps: Vec::new(),
            has_spares: spares > 0,
            ending,
        };
        swarm.draw_setup();
        swarm.setup.has_keys &= !bug.is_some_and(Bug::needs_plain_datagrams);
        swarm.draw_placement(members);
        swarm.draw_timeouts();
        let repertoire = protocol.repertoire(&swarm.cluster());
        swarm.draw_calls(&repertoire);
        swarm.draw_faults();
        let ending = swarm.ending.take();
        let ending = ending.unwrap_or_else(|| Ending::Load(swarm.draw_load(&repertoire)));
        swarm.steps.sort_by_key(|step| step.at);
        Self {
            setup: swarm.setup,
            steps: swarm.steps,
            ending,
        }
    }
}

/// A schedule that is being drawn.
struct Swarm<'a> {
    protocol: &'a Subject,
    profile: Profile,
    rng: Rng,
    setup: Setup,
    steps: Vec<Step>,
    /// True if an operator changes the members.
    has_spares: bool,
    /// `None` for a steady load.
    ending: Option<Ending>,
}

/// A key, with the commands that clients send for it.
#[derive(Clone)]
struct Usage {
    key: Key,
    forms: Vec<Form>,
}

impl Swarm<'_> {
    fn cluster(&self) -> Cluster {
        let cluster = self.setup.settings.cluster(&[self.profile]);
        cluster.expect("the simulator draws only valid settings")
    }

    fn is_own(&self) -> bool {
        self.protocol.workload().is_some()
    }

    fn draw_setup(&mut self) {
        let Self { rng, setup, .. } = self;
        setup.clients = pick(rng, &[4, 16, 50, 50]);
        setup.patience = pick_ms(rng, &[800, 3_000, 3_000]);
        setup.length = pick_ms(rng, &[1_000, 1_000, 2_000, 2_000, 3_000, 6_000]);
        setup.latency = pick_ms(rng, &[0, 0, 0, 2, 10, 30]);
        setup.jitter = pick_ms(rng, &[1, 1, 1, 5, 30, 90]);
        setup.flush_time = pick_ms(rng, &[1, 1, 4, 15]);
        setup.journal_growth = pick(rng, &[500, 2_000, 100_000, 100_000]);
        setup.starts_apart = self.protocol.workload().is_none() && one_in(rng, 4);
        setup.settings.snapshot_entries = Some(pick(rng, &[5, 20, 100]));
        // Sessions take much of the time of a run. They are worth it where clocks are compared.
        setup.has_keys = one_in(rng, if self.profile.has_keyspace() { 2 } else { 8 });
        if self.profile.has_keyspace() {
            setup.settings.clock_tolerance_ms = Some(pick(rng, &[20, 100, 1_000]));
        }
        if self.profile.writes.is_some() {
            setup.settings.writes = Some(pick(rng, &[Writes::LastWriteWins, Writes::Agreed]));
        }
        if self.profile.has_lease_reads && one_in(rng, 6) {
            setup.settings.lease_drift_ms = Some(10);
        }
        if let Some(workload) = self.protocol.workload() {
            setup.clients = workload.scripts.len();
        } else {
            setup.sharing = pick(rng, &[Sharing::None, Sharing::Pools, Sharing::Pipelines]);
        }
    }

    /// True if the run ends with the quiet suffix. The other endings have bounds on time, and need
    /// a member that the cluster can do without, so they rule some settings out.
    fn is_unconstrained(&self) -> bool {
        matches!(self.ending, Some(Ending::QuietSuffix))
    }

    fn draw_placement(&mut self, members: usize) {
        if self.profile.replication != Replication::Ring {
            return;
        }
        let least = if self.is_unconstrained() { 1 } else { 3 };
        let nodes = self.setup.nodes();
        let settings = &mut self.setup.settings;
        if one_in(&mut self.rng, 3) {
            settings.replication_factor = self.rng.usize(least..=members.min(5)).try_into().ok();
        }
        if one_in(&mut self.rng, 4) {
            let mut racks: BTreeMap<String, Vec<u64>> = BTreeMap::new();
            for node in 0..nodes as u64 {
                let name = pick(&mut self.rng, &["east", "west", "north"]);
                racks.entry(name.into()).or_default().push(node);
            }
            settings.racks = Some(racks);
        }
    }

    /// Scales the timeouts, so that any two timers may change their order.
    ///
    /// - In half of the runs they are *inverted*: background work gets so fast, and retries so
    ///   slow, that the work falls inside calls.
    /// - In a quarter they are *hasty*: all are so short that members give up on each other.
    /// - In the rest, each one is shortened, lengthened or kept on its own.
    ///
    /// A steady load must meet no error, so it keeps the timeouts for which a call may wait.
    fn draw_timeouts(&mut self) {
        if self.is_own() {
            return;
        }
        let has_load = self.ending.is_none();
        let may_lengthen = self.is_unconstrained();
        let is_inverted = !has_load && self.rng.bool();
        let is_hasty = !has_load && !is_inverted && self.rng.bool();
        let mut cluster = self.cluster();
        let deployment = self.protocol.deployment();
        let defaults = deployment.timeouts(&cluster);
        for &(name, default) in &defaults {
            let (min, max) = match self.rng.u32(..3) {
                _ if default > COMMAND_MS && has_load => (100, 200),
                _ if default > COMMAND_MS => (TIMEOUT_MS_MIN, 80),
                _ if is_hasty => (default.min(TIMEOUT_MS_MIN).max(default / 16), default / 4),
                _ if default >= SLOW_MS && is_inverted => (default / 16, default / 8),
                0 | 1 if is_inverted && may_lengthen && default < SLOW_MS => {
                    (4 * default, TIMEOUT_FACTOR_MAX * default)
                }
                0 if !has_load => (default.min(TIMEOUT_MS_MIN).max(default / 16), default / 2),
                1 if may_lengthen && default <= 1_000 => {
                    (2 * default, TIMEOUT_FACTOR_MAX * default)
                }
                _ => continue,
            };
            let ms = any_magnitude(&mut self.rng, min.max(1).into(), max.into());
            let before = cluster.timeouts.clone();
            cluster
                .timeouts
                .insert(name.into(), ms.try_into().unwrap_or(max));
            // A timeout may have to stay below another one, which then grows with it.
            let mut others = defaults.iter().filter(|it| may_lengthen && it.0 != name);
            let drawn = cluster.timeouts.clone();
            while !deployment.allows_timeouts(&cluster) {
                let Some((other, default)) = others.next() else {
                    cluster.timeouts = before;
                    break;
                };
                cluster.timeouts.clone_from(&drawn);
                cluster
                    .timeouts
                    .insert((*other).into(), default.saturating_mul(TIMEOUT_FACTOR_MAX));
            }
        }
        let is_long = |(name, default): &(&str, u32)| cluster.timeouts.get(*name) > Some(default);
        self.setup.has_long_timeouts = defaults.iter().any(is_long);
        self.setup.settings.timeouts = Some(cluster.timeouts);
    }

    fn draw_calls(&mut self, repertoire: &Repertoire) {
        let nodes = self.setup.nodes();
        let rng = &mut self.rng;
        let classes = repertoire.0.iter();
        let classes = classes.map(|(class, forms)| (*class, some_forms(rng, forms)));
        let classes: Vec<(Class, Vec<Form>)> = classes.collect();
        let classes = subset(rng, &classes.iter().collect::<Vec<_>>());
        let calls = pick(rng, &[50, 100, 100, 200, 300]).min(self.protocol.calls_max());
        let window = Window {
            width: pick(rng, &[1, 2, 3, 5, 8, 20]).min(u64::from(calls) / 10),
            stride: pick(rng, &[3, 4, 6, 10, 40]),
        };
        let moves = pick(rng, &[0, 10, 100]);
        let guarantee = self.protocol.promises().guarantee;
        let has_sessions = matches!(guarantee, Guarantee::Convergent(order) if order.by_session);
        let padding = pick(rng, &[0, self.protocol.promises().long_value]);
        let crowded = one_in(rng, 6).then(|| rng.usize(..nodes));
        let homes = (0..self.setup.clients).map(|_| crowded.unwrap_or_else(|| rng.usize(..nodes)));
        let mut homes: Vec<usize> = homes.collect();
        let times = draw_times(rng, calls, self.setup.length);
        let bursts_share_keys = rng.bool();
        let mut usages = BTreeMap::new();
        let mut key = FIRST_KEY;
        for (number, (at, follows)) in (1..).zip(times) {
            if !(follows && bursts_share_keys) {
                key = FIRST_KEY + window.key(rng, number.into());
            }
            let usage = usages.entry(key).or_insert_with(|| {
                let (class, forms) = pick(rng, &classes);
                Usage::draw(rng, key, *class, forms, padding)
            });
            let mut operation = Operation::new(pick(rng, &usage.forms), usage.key, number);
            if operation.can_expire() && !one_in(rng, 4) {
                operation.lifetime_ms = Some(any_magnitude(rng, 100, 6_400));
            }
            let client = rng.usize(..homes.len());
            if rng.u32(..100) < moves {
                homes[client] = rng.usize(..nodes);
            }
            let action = Action::Call(Call {
                client,
                node: homes[client],
                operation,
                carries_session: has_sessions && rng.bool(),
            });
            self.steps.push(Step { at, action });
        }
    }

    /// Adds steps that `action` draws, at random times. The run has its own rate of them.
    fn repeat(&mut self, intervals_ms: &[u64], action: impl Fn(&mut Rng) -> Action) {
        let interval = pick_ms(&mut self.rng, intervals_ms);
        let mut at = up_to(&mut self.rng, interval.min(self.setup.length));
        while at < self.setup.length {
            let action = action(&mut self.rng);
            self.steps.push(Step { at, action });
            at += up_to(&mut self.rng, 2 * interval);
        }
    }

    fn at_start(&mut self, action: Action) {
        let at = Duration::ZERO;
        self.steps.push(Step { at, action });
    }

    fn draw_faults(&mut self) {
        if !one_in(&mut self.rng, 4) {
            self.draw_links();
        }
        for fault in Damage::ALL {
            if one_in(&mut self.rng, 4) {
                let per_thousand = pick(&mut self.rng, &[20, 100, 200, 300]);
                self.at_start(Action::Datagrams {
                    fault,
                    per_thousand,
                });
            }
        }
        // The few calls of a protocol of your own leave crashes nothing to suppress.
        if self.is_own() || one_in(&mut self.rng, 4) {
            self.draw_crashes();
        }
        let nodes = self.setup.nodes();
        if one_in(&mut self.rng, 5) {
            self.repeat(&[300, 1_000, 3_000], |rng| Action::Pause {
                node: rng.usize(..nodes),
                stops_clocks: false,
                lasts: Duration::from_millis(any_magnitude(rng, 10, 2_000)),
            });
        }
        // A protocol of your own may rely on clocks.
        if !self.is_own() {
            self.draw_clocks();
        }
        if self.has_spares {
            let has_voters = self.profile.member_changes == MemberChanges::Voters;
            self.repeat(&[100, 300, 1_000], |rng| {
                let other = id(rng.usize(..nodes));
                let spare = id(nodes - 1);
                let command = match rng.u32(..6) {
                    0 => Command::Members(MemberChange::AddLearner(spare)),
                    // A ring has no promotions and no leader.
                    1 | 3 if !has_voters => Command::Members(MemberChange::AddLearner(spare)),
                    5 if !has_voters => Command::Members(MemberChange::Remove(spare)),
                    1 => Command::Members(MemberChange::Promote(spare)),
                    2 => Command::Members(MemberChange::AddLearner(other)),
                    3 => Command::Members(MemberChange::Promote(other)),
                    4 => Command::Members(MemberChange::Remove(other)),
                    _ => Command::TransferLeadership(other),
                };
                let node = rng.usize(..nodes);
                Action::Operator { node, command }
            });
        }
    }

    /// Redraws the links about twice a second. A fault may outlast the next redrawing, so that some
    /// links change while others stay as they are.
    fn draw_links(&mut self) {
        let nodes = self.setup.nodes();
        let rng = &mut self.rng;
        let interval = pick_ms(rng, &[125, 250, 500, 500, 1_000]);
        // A cut, a slow link and a very slow one, by their delays in milliseconds.
        let delays = subset(rng, &[None, None, Some((10, 80)), Some((100, 800))]);
        let shapes = subset(
            rng,
            &[Shape::Scattered, Shape::Star, Shape::Member, Shape::Sides],
        );
        let percent = pick(rng, &[5, 10, 20, 35]);
        let mut at = Duration::ZERO;
        while at < self.setup.length {
            for (from, to) in pick(rng, &shapes).draw(rng, nodes, percent) {
                let delay = pick(rng, &delays).map(|(min, max)| any_magnitude(rng, min, max));
                let action = Action::Links {
                    from,
                    to,
                    state: delay.map_or(Link::Cut, |ms| Link::Slow(Duration::from_millis(ms))),
                    lasts: interval / 2 + up_to(rng, 2 * interval),
                };
                self.steps.push(Step { at, action });
            }
            at += interval / 2 + up_to(rng, interval);
        }
    }

    fn draw_crashes(&mut self) {
        let size = self.setup.nodes();
        let downtime = pick_ms(&mut self.rng, &[20, 200, 600]);
        let hits_all = self.rng.bool();
        let victims = move |rng: &mut Rng, node| {
            if hits_all && one_in(rng, 3) {
                NodeSet::first(size)
            } else {
                id(node).into()
            }
        };
        let intervals_ms = [100, 400, 1_500];
        for how in [Crash::PowerCut, Crash::Kill] {
            if self.rng.bool() {
                self.repeat(&intervals_ms, |rng| {
                    let node = rng.usize(..size);
                    let nodes = victims(rng, node);
                    let lasts = up_to(rng, downtime);
                    Action::Crash { nodes, how, lasts }
                });
            }
        }
        if self.rng.bool() {
            // The workers of a service hardly ever flush. Its lease and its data are at the last
            // two nodes.
            let is_service = self.protocol.promises().guarantee == Guarantee::SingleService;
            let first = if is_service { size - 2 } else { 0 };
            self.repeat(&[20, 60, 400], |rng| {
                let node = rng.usize(first..size);
                let nodes = victims(rng, node);
                let lasts = up_to(rng, downtime);
                Action::PowerCutInFlush { node, nodes, lasts }
            });
        }
        if one_in(&mut self.rng, 3) {
            self.repeat(&intervals_ms, |rng| Action::DiskFailure {
                node: rng.usize(..size),
            });
        }
        if self.can_lose_a_disk() && one_in(&mut self.rng, 3) {
            self.repeat(&intervals_ms, |rng| Action::BitFlip {
                node: rng.usize(..size),
            });
        }
    }

    /// False if the cluster may need any one of its disks.
    fn can_lose_a_disk(&self) -> bool {
        let is_needed = match self.protocol.workload() {
            Some(workload) => workload.dispensable.len() < self.setup.nodes(),
            None => self.protocol.promises().guarantee != Guarantee::Linearizable,
        };
        let has_few_replicas = matches!(self.setup.settings.replication_factor, Some(..3));
        !is_needed && !self.has_spares && !has_few_replicas
    }

    /// Lets all clocks differ a little, and one clock jump or stop.
    fn draw_clocks(&mut self) {
        let nodes = self.setup.nodes();
        let settings = &self.setup.settings;
        // The guide promises nothing for a lease if a clock stops, nor for expiry if a wrong clock
        // is not compared with those of a stable set of voters.
        let is_guarded = self.setup.has_keys && !self.has_spares;
        let tolerates_wrong_clock =
            settings.lease_drift_ms.is_none() && (is_guarded || !self.profile.has_keyspace());
        if one_in(&mut self.rng, 3) {
            let tolerance_ms = settings.clock_tolerance_ms.unwrap_or(1_000);
            let skew_ms = any_magnitude(&mut self.rng, 10, tolerance_ms.into()).cast_signed() / 2;
            for node in 0..nodes {
                let error_ms = self.rng.i64(-skew_ms..=skew_ms);
                self.at_start(Action::Clock { node, error_ms });
            }
        }
        if !tolerates_wrong_clock {
            return;
        }
        let node = self.rng.usize(..nodes);
        // Clocks matter most where keys expire.
        let rarity = if self.profile.has_keyspace() { 2 } else { 8 };
        if one_in(&mut self.rng, rarity) {
            self.repeat(&[500, 3_000], |rng| {
                let size_ms = any_magnitude(rng, 10, 20_000).cast_signed();
                let error_ms = size_ms * rng.i64(-1..=1);
                Action::Clock { node, error_ms }
            });
        }
        if one_in(&mut self.rng, rarity) {
            let length = self.setup.length;
            self.repeat(&[500, 2_000], |rng| Action::Pause {
                node,
                stops_clocks: true,
                lasts: up_to(rng, length / 2),
            });
        }
    }

    fn draw_load(&mut self, repertoire: &Repertoire) -> Load {
        let rng = &mut self.rng;
        let (class, forms) = &repertoire.0[rng.usize(..repertoire.0.len())];
        let clients = pick(rng, &[2, 3, 5, 16, 50, 50]);
        let is_usual = |form: &&Form| {
            // A watch fails by right if another client writes the key meanwhile.
            let is_optimistic = *class == Class::Paired && form.verb == Verb::Swap;
            // At the other levels some clients are faster than others by right.
            !is_optimistic && (form.has_id || repertoire.form(*class, form.verb) == Some(**form))
        };
        let forms: Vec<Form> = forms.iter().filter(is_usual).copied().collect();
        let usage = Usage::draw(rng, FIRST_KEY_OF_LOAD, *class, &forms, 0);
        let nuisance = match rng.u32(..6) {
            0 => Some(Nuisance::Slow(pick_ms(rng, &[30, 100, 400]))),
            1 => Some(Nuisance::Restarts(pick_ms(rng, &[100, 400, 1_500]))),
            _ => None,
        };
        let mut load = Load {
            clients,
            members: pick(rng, &[1, 2, 7, 7]),
            forms: usage.forms,
            keys: Window {
                width: pick(rng, &[1, 1, 3, 1_000]),
                stride: pick(rng, &[3, 3, 50, 10_000]),
            },
            first_key: usage.key,
            beat: Duration::from_micros(pick(rng, &[200, 200, 20_000, 100_000])),
            latency: Duration::ZERO,
            nuisance,
        };
        // Distance multiplies the time of a call, and would overload a key that all clients share.
        if load.keys.width > 3 && *class != Class::Only {
            load.latency = pick_ms(rng, &[0, 5, 15]);
        }
        if nuisance.is_some() {
            load.clients = load.clients.min(5);
            load.beat = Duration::from_millis(100);
        }
        match self.protocol.promises().concurrency {
            Concurrency::Anywhere => {}
            Concurrency::OneClient => load.clients = 1,
        }
        load
    }
}

/// The times of the calls, in order. Each comes with true if it follows the call before it in a
/// burst.
///
/// Most runs have lulls, in which nobody calls. Calls that are still under way then meet background
/// work and healing links, and no later call overtakes them.
fn draw_times(rng: &mut Rng, calls: u32, length: Duration) -> Vec<(Duration, bool)> {
    let percent_following = pick(rng, &[0, 0, 50, 80]);
    let spread = pick_ms(rng, &[0, 3, 30]);
    let period = pick_ms(rng, &[300, 600, 1_000]);
    let busy = period * pick(rng, &[1, 1, 2, 4]) / 4;
    let periods = u32::try_from(length.as_millis() / period.as_millis()).unwrap_or(1);
    let mut times: Vec<(Duration, bool)> = Vec::new();
    while times.len() < calls as usize {
        times.push(match times.last() {
            Some((last, _)) if rng.u32(..100) < percent_following => {
                (length.min(*last + up_to(rng, spread)), true)
            }
            Some(_) | None => (period * rng.u32(..periods) + up_to(rng, busy), false),
        });
    }
    times.sort_unstable();
    times
}

/// A random part of `forms` that includes a write. It may be all of them.
fn some_forms(rng: &mut Rng, forms: &[Form]) -> Vec<Form> {
    let percent = pick(rng, &[40, 70, 100]);
    loop {
        // Verbs and levels are left out as a whole, or else every key would get some kind of
        // delete, and some read at a weak level.
        let seed = rng.u64(..);
        let is_kept = |form: &&Form| {
            let verb = std::mem::discriminant(&form.verb);
            let level = (form.level, form.has_id, form.verb.is_read());
            about(seed, verb).u32(..100) < percent && about(seed, level).u32(..100) < percent
        };
        let kept: Vec<Form> = forms.iter().filter(is_kept).copied().collect();
        if kept.iter().any(|form| !form.verb.is_read()) {
            return kept;
        }
    }
}

impl Usage {
    fn draw(rng: &mut Rng, number: u64, class: Class, forms: &[Form], padding: usize) -> Self {
        let forms = some_forms(rng, forms);
        let is_counter = forms.iter().any(|form| form.verb.adds());
        let key = match class {
            Class::Only => Key::only(&forms),
            Class::Strongest | Class::Timed | Class::Paired | Class::Levelled => Key {
                number,
                class,
                padding: if is_counter { 0 } else { padding },
            },
        };
        Self { key, forms }
    }
}

impl Window {
    /// The position of the key of the call with this number, counted from the first key.
    pub(super) fn key(self, rng: &mut Rng, call: u64) -> u64 {
        call / self.stride + rng.u64(..self.width)
    }
}

/// A way to choose the links that fail together.
#[derive(Clone, Copy)]
enum Shape {
    /// Each direction of each link fails on its own.
    Scattered,
    /// About half of the links of one member fail, each direction on its own.
    Star,
    /// All links of one member fail.
    Member,
    /// The links between two sides fail.
    Sides,
}

impl Shape {
    /// Draws groups of links, each as its senders and its receivers. `percent` is the share of the
    /// links that fail on their own.
    fn draw(self, rng: &mut Rng, nodes: usize, percent: u32) -> Vec<(NodeSet, NodeSet)> {
        let all = NodeSet::first(nodes);
        let side: NodeSet = match self {
            Self::Scattered | Self::Star => {
                let centre = matches!(self, Self::Star).then(|| id(rng.usize(..nodes)));
                let links = all
                    .iter()
                    .flat_map(|from| all.iter().map(move |to| (from, to)));
                let failed =
                    links
                        .filter(|(from, to)| from != to)
                        .filter(|(from, to)| match centre {
                            Some(centre) => [*from, *to].contains(&centre) && rng.bool(),
                            None => rng.u32(..100) < percent,
                        });
                return failed.map(|(from, to)| (from.into(), to.into())).collect();
            }
            Self::Member => id(rng.usize(..nodes)).into(),
            Self::Sides => all.iter().filter(|_| rng.bool()).collect(),
        };
        let rest = all.difference(side);
        if side.is_empty() || rest.is_empty() {
            return Vec::new();
        }
        subset(rng, &[(side, rest), (rest, side)])
    }
}
