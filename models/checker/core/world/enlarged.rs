//! The enlarged copy of a world, which a simulation samples: more nodes, calls and crashes, and no
//! bounds. Like a playground, it is never searched.
//!
//! Its name says how it was made, as in `chain+9-nodes-8-rounds`. So a saved run of it can be
//! replayed and explored by a program that knows only the original world.

use quorate_machine::{CallId, NodeSet};

use crate::error::CheckError;
use crate::world::AnyWorld;
use crate::world::property::{Kind, Within};
use crate::world::state::Client;

/// The number of rounds of a world that can repeat its calls, unless another is asked for.
const ROUNDS: usize = 8;
/// The most rounds. The history of more calls takes too long to check after each answer.
const ROUNDS_MAX: usize = 100;

impl AnyWorld {
    /// A copy without bounds, with so many `nodes`, in which each client makes all its calls
    /// `rounds` times, and which has the budget of crashes as often. If the world has
    /// [random calls](super::drawn), its scripts are empty instead, until a run draws them.
    ///
    /// A client that could call every node can call the new ones too, and if every correct node
    /// could crash, so can they. No new node is Byzantine. The properties that hold only within the
    /// bounds are dropped.
    ///
    /// # Errors
    ///
    /// If the world is not valid, or cannot be enlarged in this way.
    #[doc(hidden)]
    pub fn enlarged(
        &self,
        nodes: Option<usize>,
        rounds: Option<usize>,
    ) -> Result<Self, CheckError> {
        self.validate()?;
        let name = &self.name;
        let refuse = |why: String| Err(CheckError::InvalidWorld(format!("{name} {why}")));
        let nodes = nodes.unwrap_or(self.len());
        // Only a world that numbers its calls itself has reruns.
        let can_repeat = !self.reruns.is_empty() || self.random_calls.is_some();
        let rounds = rounds.unwrap_or(if can_repeat { ROUNDS } else { 1 });
        let is_fixed = !self.prefix.is_empty() || self.quiet_suffix_machines.is_some();
        let resize = self.resize.filter(|_| !is_fixed);
        if nodes != self.len() && resize.is_none() {
            return refuse(format!(
                "can only have its {} nodes: for another number, build it by `World::of`, without \
                 `.begins_after(..)` and `.quiet_suffix_machines(..)`",
                self.len()
            ));
        } else if !(self.len()..=64).contains(&nodes) {
            return refuse(format!(
                "cannot have {nodes} nodes: choose {} to 64",
                self.len()
            ));
        } else if !(1..=ROUNDS_MAX).contains(&rounds) {
            return refuse(format!(
                "cannot have {rounds} rounds: choose 1 to {ROUNDS_MAX}"
            ));
        } else if rounds > 1 && !can_repeat {
            return refuse("has no calls that can be repeated: choose one round".into());
        }
        let mut world = self.clone();
        world.name = format!("{name}+{nodes}-nodes-{rounds}-rounds");
        if let Some(resize) = resize.filter(|_| nodes != self.len()) {
            world.machines = resize(&self.machines, nodes);
            world.summary = format!("{}, enlarged to {nodes} nodes", self.summary);
            world.include_new_nodes(self.correct_nodes());
            world.adapt_progress(nodes.div_ceil(self.len()));
            // The new machines have no bounds, on which this reduction may rely.
            world.obsolete = None;
        }
        world.rounds = rounds;
        let factor = u32::try_from(rounds).unwrap_or(u32::MAX);
        world.faults.crashes = self.faults.crashes.saturating_mul(factor);
        world.use_sampled_machines();
        world.symmetric.clear();
        world.lift_bounds();
        let bounded = &self.only_within_bounds;
        world.properties.retain(|it| !bounded.contains(&it.name));
        world.is_enlarged = true;
        if world.random_calls.is_some() {
            world.clear_scripts()?;
        } else {
            world.repeat(rounds);
        }
        Ok(world)
    }

    /// Extends each set of nodes that had all of `old` to all correct nodes.
    fn include_new_nodes(&mut self, old: NodeSet) {
        let new = self.correct_nodes();
        let sets = [&mut self.contacts, &mut self.faults.can_crash];
        for set in self.own_contacts.iter_mut().flatten().chain(sets) {
            if old.is_subset(*set) {
                *set = set.union(new);
            }
        }
    }

    /// Adapts the progress properties to a cluster that is up to `factor` times as large. Those
    /// about lasting cuts are dropped, since a side that had a majority may no longer have one.
    fn adapt_progress(&mut self, factor: usize) {
        let factor = u32::try_from(factor).unwrap_or(u32::MAX);
        let scale = |kind: &mut Kind| {
            // The timers of all nodes count.
            if let Kind::Recovers {
                within: Within::Timers(count),
            } = kind
            {
                *count = count.saturating_mul(factor);
            }
        };
        self.properties.retain(|it| it.lasting_cuts().is_empty());
        for property in &mut self.properties {
            scale(&mut property.kind);
            property.cases.iter_mut().for_each(|it| scale(&mut it.kind));
        }
    }

    /// The number of calls in the script of a client, before it was repeated or drawn.
    pub(super) fn calls_per_round(&self, client: usize) -> usize {
        match &self.drawn {
            Some(drawn) => drawn.scripted[client],
            None => self.scripts[client].len() / self.rounds,
        }
    }

    /// For each client, the place in its script at which its present round ends.
    pub(super) fn ends_of_rounds(&self, clients: &[Client]) -> Vec<usize> {
        let end = |(client, at): (usize, &Client)| {
            let round = self.calls_per_round(client).max(1);
            let end = (at.next as usize / round + 1) * round;
            end.min(self.scripts[client].len())
        };
        clients.iter().enumerate().map(end).collect()
    }

    /// Repeats the scripts. The first round keeps the ids of its calls, to which properties refer.
    pub(super) fn repeat(&mut self, rounds: usize) {
        let mut last_id = self.scripts.iter().flatten().count() as CallId;
        let first_round = self.scripts.clone();
        for _ in 1..rounds {
            for (script, calls) in self.scripts.iter_mut().zip(&first_round) {
                for call in calls {
                    last_id += 1;
                    script.push(self.ghost.with_id(call, last_id));
                }
            }
        }
        self.rounds = rounds;
    }

    /// The copy of this world that has the given name: its playground, or an enlarged one. For any
    /// other name, this is the world itself.
    ///
    /// # Errors
    ///
    /// As [`AnyWorld::enlarged`].
    #[doc(hidden)]
    pub fn copy_named(&self, name: &str) -> Result<Self, CheckError> {
        let size = || {
            let (size, calls) = name.rsplit_once('+')?.1.split_once("-rounds")?;
            let (nodes, rounds) = size.split_once("-nodes-")?;
            Some((nodes.parse().ok()?, rounds.parse().ok()?, calls))
        };
        match size() {
            Some((nodes, rounds, calls)) => {
                let world = self.enlarged(Some(nodes), Some(rounds))?;
                world.with_calls_named(calls).ok_or_else(|| {
                    CheckError::InvalidWorld(format!(
                        "{name} names calls that {} cannot draw: restore that name, or the \
                         world's `.random_calls(..)`",
                        self.name
                    ))
                })
            }
            None if name.ends_with(Self::PLAYGROUND) => Ok(self.clone().playground()),
            None => Ok(self.clone()),
        }
    }
}
