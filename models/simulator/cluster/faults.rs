//! The faults of a run, drawn from its seed.
//!
//! Each run draws its own fault rates, because some bugs appear only if one kind of fault is
//! frequent and another is rare. This is swarm testing (Groce, Zhang, Eide, Chen and Regehr, ISSTA
//! 2012).

use std::time::Duration;

use fastrand::Rng;

/// The fault rates of a run. Chances are per 1,000.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct FaultRates {
    pub(super) loss: u32,
    pub(super) duplication: u32,
    /// The chance that a bit of a datagram is flipped.
    pub(super) corruption: u32,
    /// The chance that a datagram arrives at a random node.
    pub(super) misrouting: u32,
    delay: Duration,
    flush_time: Duration,
    /// The chance that the power of one node, or of all nodes, fails during a flush.
    pub(super) power_cut_in_flush: u32,
    /// The average time between two faults.
    pub(super) interval: Duration,
    /// The longest time that a crashed node stays down.
    pub(super) downtime: Duration,
    /// The weight of each kind of fault.
    pub(super) weights: [u32; Fault::ALL.len()],
    /// The growth of the journal, in bytes, that leads to a snapshot.
    pub(super) journal_growth: u64,
}

/// A fault of a node or of the network.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    PowerCut,
    PowerCutOfAll,
    /// A process is killed. The operating system still writes what it has buffered.
    Kill,
    /// A process stops for a while, and continues where it was.
    Pause,
    /// Links are cut: all links of one node, its outgoing links, or the links between two nodes.
    Partition,
    /// All links work again.
    Heal,
    /// The next write to a disk fails.
    DiskFailure,
    /// A bit of the journal flips, at most once in a run. The next start notices it.
    BitFlip,
}

impl Fault {
    pub(super) const ALL: [Self; 8] = [
        Self::PowerCut,
        Self::PowerCutOfAll,
        Self::Kill,
        Self::Pause,
        Self::Partition,
        Self::Heal,
        Self::DiskFailure,
        Self::BitFlip,
    ];
}

fn pick<T: Copy>(rng: &mut Rng, of: &[T]) -> T {
    of[rng.usize(..of.len())]
}

impl FaultRates {
    pub(super) fn draw(rng: &mut Rng) -> Self {
        let ms = Duration::from_millis;
        Self {
            loss: pick(rng, &[0, 10, 50, 150, 300]),
            duplication: pick(rng, &[0, 0, 20, 200]),
            corruption: pick(rng, &[0, 0, 10, 30]),
            misrouting: pick(rng, &[0, 0, 20, 100]),
            delay: pick(rng, &[ms(1), ms(1), ms(5), ms(20)]),
            flush_time: pick(rng, &[ms(1), ms(1), ms(4), ms(15)]),
            power_cut_in_flush: pick(rng, &[0, 20, 100]),
            interval: pick(rng, &[ms(60), ms(150), ms(400)]),
            downtime: pick(rng, &[ms(20), ms(200), ms(600)]),
            weights: Fault::ALL.map(|fault| match fault {
                Fault::PowerCut | Fault::Kill | Fault::Partition => pick(rng, &[0, 2, 8]),
                Fault::Heal => 4,
                Fault::PowerCutOfAll | Fault::Pause => pick(rng, &[0, 1, 3]),
                Fault::DiskFailure => pick(rng, &[0, 0, 4]),
                Fault::BitFlip => pick(rng, &[0, 0, 2]),
            }),
            journal_growth: pick(rng, &[500, 2_000, 100_000]),
        }
    }

    /// Draws a fault by its weight.
    pub(super) fn fault(&self, rng: &mut Rng) -> Fault {
        let total: u32 = self.weights.iter().sum();
        let mut drawn = rng.u32(..total.max(1));
        for (fault, weight) in Fault::ALL.into_iter().zip(self.weights) {
            if drawn < weight {
                return fault;
            }
            drawn -= weight;
        }
        Fault::Heal
    }

    /// Draws the delay of a datagram. For one datagram in eight, the maximum is ten times the usual
    /// one.
    pub(super) fn delay(&self, rng: &mut Rng) -> Duration {
        let factor = if rng.u32(..8) == 0 { 10 } else { 1 };
        random_duration(rng, self.delay * factor)
    }

    /// Draws the duration of a flush. For one flush in sixteen, the maximum is twenty times the
    /// usual one.
    pub(super) fn flush_time(&self, rng: &mut Rng) -> Duration {
        let factor = if rng.u32(..16) == 0 { 20 } else { 1 };
        random_duration(rng, self.flush_time * factor)
    }
}

/// Draws a duration between a microsecond and `max`.
pub(super) fn random_duration(rng: &mut Rng, max: Duration) -> Duration {
    let max = u64::try_from(max.as_nanos()).unwrap_or(u64::MAX);
    Duration::from_nanos(rng.u64(1_000..max.max(1_001)))
}

/// Returns true with a probability of `per_thousand` in 1,000.
pub(super) fn chance(rng: &mut Rng, per_thousand: u32) -> bool {
    rng.u32(..1000) < per_thousand
}
