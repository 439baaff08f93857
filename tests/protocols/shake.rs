//! Random faults for the protocols that are not yet a [`Subject`](quorate_simulation::Subject), and
//! so bring their own clients and checks.

use std::time::Duration;

use quorate_machine::{Machine, NodeId};
use quorate_simulation::{Faults, Simulation};

pub(crate) trait Shake {
    /// Replaces the faults by random ones: lost, repeated and late messages, cut links, and a crash
    /// or a restart. Each kind is often absent, since together they would suppress each other.
    fn shake(&mut self, lateness_max: Duration);
}

impl<M: Machine> Shake for Simulation<M> {
    fn shake(&mut self, lateness_max: Duration) {
        self.heal();
        let mut percent = || self.dice.below(2) * self.dice.below(30);
        self.faults = Faults {
            lost_percent: percent(),
            repeated_percent: percent(),
            late_percent: percent(),
            lateness_max,
            ..Faults::default()
        };
        let nodes: Vec<NodeId> = self.members.keys().copied().collect();
        let victim = self.dice.any_of(&nodes);
        match self.dice.below(8) {
            0 => self.crash(victim),
            1 => self.restart(victim),
            2 | 3 => self.isolate(victim),
            4 => {
                for from in &nodes {
                    let to = self.dice.any_of(&nodes);
                    self.faults
                        .cuts
                        .extend((*from != to).then_some((*from, to)));
                }
            }
            _ => {}
        }
    }
}
