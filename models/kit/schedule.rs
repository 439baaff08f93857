//! Plays the steps of a script, and the random steps that vary it.
//!
//! The *critical situation* is the moment at which an implementation that has the script's bug
//! would go wrong. A *recovery* is the final phase of some scripts: faults end, and the cluster
//! must commit a new write.

use std::collections::BTreeMap;

use fastrand::Rng;

use crate::cluster::{Cluster, Played, Stop};
use crate::history::Envelope;
use crate::interface::{Driver, Feature, Id, Input, Kind, Timer};
use crate::script::Step;

/// The number of election timeouts that a recovery may take.
const ROUNDS: usize = 24;
/// The number of deliveries after which nodes that keep answering each other are interrupted.
const DELIVERIES_MAX: usize = 200;

impl<D: Driver> Cluster<'_, D> {
    /// Plays a script. `variation` seeds random steps that are mixed into the script until the
    /// critical situation arises. `sequel` seeds random steps that follow the script. Where a seed
    /// is 0, there are no such steps.
    pub(crate) fn run(&mut self, steps: &[Step], variation: u64, sequel: u64) -> Played {
        for id in self.all() {
            self.give(id, &Input::Boot)?;
        }
        let (steps, down) = match steps {
            [steps @ .., Step::Recover { down }] => (steps, Some(down)),
            _ => (steps, None),
        };
        let mut rng = Rng::with_seed(variation);
        let detours = [rng.usize(..=steps.len()), rng.usize(..=steps.len())];
        let mut ends = BTreeMap::new();
        for (number, step) in (1..).zip(steps) {
            self.step = number;
            self.play(step, &ends)?;
            ends.extend(self.events.last().map(|it| (number, it.after.end())));
            self.step = 0;
            if 0 < variation && detours.contains(&number) {
                self.seek(rng.usize(..5), &mut rng)?;
            }
        }
        // No random steps follow a script that ends in a recovery: a random election could end the
        // very deadlock that the recovery tests for.
        if let Some(down) = down {
            return self.recover(down);
        }
        if 0 < variation {
            self.seek(20, &mut rng)?;
        }
        if 0 < sequel {
            let mut rng = Rng::with_seed(sequel);
            (0..12).try_for_each(|_| self.random_step(&mut rng))?;
            self.settle(&self.all())?;
        }
        Ok(())
    }

    fn all(&self) -> Vec<Id> {
        (0..self.config.nodes).collect()
    }

    fn leaders(&self) -> Vec<Id> {
        let leads = |id: &Id| self.is_up[*id] && self.state(*id).leads;
        (0..self.config.nodes).filter(leads).collect()
    }

    /// Plays a step. `ends` maps the number of each earlier step to the term and the index of the
    /// last log entry, at the node that acted last in that step. A delivery uses it to look up the
    /// entry that an earlier step created.
    fn play(&mut self, step: &Step, ends: &BTreeMap<usize, (u64, usize)>) -> Played {
        match *step {
            Step::Give { node, ref input } => self.give(node, input)?,
            Step::Deliver {
                from,
                to,
                kind,
                sent_in,
                entry_of,
            } => {
                let entry = entry_of.and_then(|step| ends.get(&step).copied());
                self.transmit([from, to], kind, sent_in, entry)?;
            }
            Step::Crash { node } => self.is_up[node] = false,
            Step::ReplaceDisk { node } => {
                let is_removed = |it: &Self| match it.leaders()[..] {
                    [id] => !it.state(id).has_member(node) && !it.state(id).is_changing(),
                    _ => false,
                };
                self.exchange(&self.all(), is_removed)?;
                if is_removed(self) {
                    self.empty_disk(node)?;
                }
            }
            Step::Wait { ticks } => {
                for _ in 0..ticks {
                    self.history.now += 1;
                    (0..self.config.nodes).try_for_each(|id| self.give(id, &Input::Tick))?;
                }
            }
            Step::Settle { ref nodes } => self.settle(nodes)?,
            Step::Recover { ref down } => self.recover(down)?,
        }
        Ok(())
    }

    /// Plays [`Step::Deliver`]. `entry` is the term and the index of the entry to replicate.
    fn transmit(
        &mut self,
        pair: [Id; 2],
        kind: Kind,
        sent_in: usize,
        entry: Option<(u64, usize)>,
    ) -> Played {
        // The best match is a message that the step `sent_in` caused. The second criterion is that
        // the message has entries if and only if the step replicates one. Among equals,
        // `max_by_key` returns the latest.
        let best = |it: &Self| {
            let all = it.network.iter().map(|it| &it.envelope).enumerate();
            let fitting = all.filter(|(_, it)| [it.from, it.to] == pair && it.kind == kind);
            let best = fitting.max_by_key(|(_, it)| {
                (
                    it.step == sent_in,
                    (it.previous < it.last) == entry.is_some(),
                )
            });
            best.map(|(position, _)| position)
        };
        if kind == Kind::VoteRequest && !self.config.has(Feature::PreVote) {
            // Some implementations cannot switch their pre-votes off.
            self.canvass(pair[0], [Kind::PreVoteRequest, Kind::PreVote])?;
        } else if matches!(kind, Kind::Append | Kind::Snapshot | Kind::TimeoutNow) {
            self.exchange(&pair, |it| best(it).is_some())?;
        }
        if let Some(position) = best(self) {
            self.deliver(position)?;
        }
        self.exchange(&pair, |it| {
            entry.is_none_or(|(term, index)| it.state(pair[1]).term_at(index) == term)
        })
    }

    /// Delivers the messages in flight for which `is_chosen` is true, oldest first, until `goal` is
    /// true or no such message is left.
    fn flush(
        &mut self,
        is_chosen: impl Fn(&Envelope) -> bool,
        goal: impl Fn(&Self) -> bool,
    ) -> Played {
        for _ in 0..DELIVERIES_MAX {
            match self
                .network
                .iter()
                .position(|it| it.in_flight && is_chosen(&it.envelope))
            {
                Some(position) if !goal(self) => self.deliver(position)?,
                _ => break,
            }
        }
        Ok(())
    }

    /// Delivers a candidate's messages of the kind `request`, and the messages of the kind `answer`
    /// that are addressed to the candidate.
    fn canvass(&mut self, id: Id, [request, answer]: [Kind; 2]) -> Played {
        self.flush(
            |it| (it.from, it.kind) == (id, request) || (it.to, it.kind) == (id, answer),
            |_| false,
        )
    }

    /// Lets some nodes communicate, with up to two rounds of heartbeats, until the goal is reached.
    fn exchange(&mut self, nodes: &[Id], goal: impl Fn(&Self) -> bool) -> Played {
        for round in 0..3 {
            if 0 < round && !goal(self) {
                nodes
                    .iter()
                    .try_for_each(|id| self.fire(*id, Timer::Heartbeat))?;
            }
            self.flush(
                |it| nodes.contains(&it.from) && nodes.contains(&it.to),
                &goal,
            )?;
        }
        Ok(())
    }

    /// Lets some nodes exchange all their messages, with two rounds of heartbeats.
    fn settle(&mut self, nodes: &[Id]) -> Played {
        self.exchange(nodes, |_| false)
    }

    /// Asks node `id` to write a number that no other write uses, so that the write can be
    /// recognised.
    fn write(&mut self, id: Id) -> Played {
        let add = 100 + self.events.len() as u64;
        self.give(id, &Input::Write { add, request: None })
    }

    /// Takes up to `steps` random steps, and stops once the critical situation has arisen.
    fn seek(&mut self, steps: usize, rng: &mut Rng) -> Played {
        for _ in 0..steps {
            if self.critical.is_none() {
                self.random_step(rng)?;
            }
        }
        Ok(())
    }

    fn random_step(&mut self, rng: &mut Rng) -> Played {
        let [node, other] = [(); 2].map(|()| rng.usize(..self.config.nodes));
        let leader = rng.choice(self.leaders()).unwrap_or(node);
        let sent = self.network.len();
        let had_arisen = self.critical.is_some();
        match rng.u8(..10) {
            0 => self.write(leader),
            1 => self.fire(leader, Timer::Heartbeat),
            2 | 9 => {
                self.fire(node, Timer::Election)?;
                self.canvass(node, [Kind::PreVoteRequest, Kind::PreVote])?;
                self.canvass(node, [Kind::VoteRequest, Kind::Vote])?;
                (0..rng.u8(..2)).try_for_each(|_| self.write(node))
            }
            3 | 4 => {
                let end = self.events.len() + rng.usize(1..16);
                let nodes = if rng.u8(..3) == 0 {
                    self.all()
                } else {
                    vec![leader, other]
                };
                self.exchange(&nodes, |it| {
                    end <= it.events.len() || it.critical.is_some() != had_arisen
                })
            }
            5 => {
                let lost = self.network.iter_mut().filter(|it| it.envelope.to == node);
                lost.for_each(|it| it.in_flight = false);
                Ok(())
            }
            choice => {
                let oldest = if choice == 6 {
                    0
                } else {
                    sent.saturating_sub(4)
                };
                rng.choice(oldest..sent)
                    .map_or(Ok(()), |position| self.deliver(position))
            }
        }
    }

    /// Plays [`Step::Recover`].
    fn recover(&mut self, down: &[Id]) -> Played {
        for packet in self.network.iter_mut().filter(|it| it.in_flight) {
            packet.in_flight = false;
            self.history.lost.push(packet.envelope.clone());
        }
        let mut up = self.all();
        up.retain(|id| !down.contains(id));
        down.iter().for_each(|id| self.is_up[*id] = false);
        for &id in &up {
            if !self.is_up[id] {
                self.give(id, &Input::Boot)?;
            }
        }
        // `write` adds 100 plus the number of events so far, so every write from here on adds at
        // least this much.
        let first_write = 100 + self.events.len() as u64;
        let mut rng = Rng::with_seed(0);
        for _ in 0..ROUNDS {
            self.settle(&up)?;
            let start = self.events.len();
            up.iter().try_for_each(|id| self.write(*id))?;
            self.settle(&up)?;
            for leader in self.leaders() {
                let has_applied = |id: &Id| {
                    self.history
                        .writes(self.state(*id).commit)
                        .any(|add| first_write <= add)
                };
                if up
                    .iter()
                    .filter(|id| **id == leader || self.state(leader).has_member(**id))
                    .all(has_applied)
                {
                    return Ok(());
                }
                for (feature, timer) in [
                    (Feature::Transfer, Timer::Transfer),
                    (Feature::CheckQuorum, Timer::Quorum),
                ] {
                    if self.config.has(feature) {
                        self.fire(leader, timer)?;
                    }
                }
            }
            // Each node that hears no leader times out, in a random order, and its election runs
            // undisturbed.
            rng.shuffle(&mut up);
            for &id in &up {
                if !self.events[start..]
                    .iter()
                    .any(|it| it.id == id && it.of_leader().is_some())
                {
                    self.fire(id, Timer::Election)?;
                    self.settle(&up)?;
                }
            }
        }
        // The running nodes may be too few for a quorum of the membership that is still in use. A
        // correct Raft makes no progress then either, so the run counts as not played.
        if up
            .iter()
            .any(|id| self.state(*id).leads && !self.state(*id).is_quorum(|id| up.contains(&id)))
            || up
                .iter()
                .all(|id| !self.state(*id).is_quorum(|id| up.contains(&id)))
        {
            self.critical = None;
            return Ok(());
        }
        Err(Stop::Violation(format!(
            "a leader commits: no write reaches all running members in {ROUNDS} election timeouts \
             without faults"
        )))
    }
}
