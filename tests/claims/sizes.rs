//! The sizes of worlds, and the sizes that a plain `cargo test` can afford.

use quorate_checker::check::{Check, Depth, Expected, Size, Suite};

/// A world that is not deep, with its counts.
pub(super) struct Counted<'a> {
    pub(super) check: &'a Check,
    size: Size,
}

/// The most states of a world that `cargo test` runs. The numbers are chosen so that its worlds
/// take about 170 CPU seconds.
struct Limits {
    /// For a world that is run only because it is small.
    small: usize,
    /// For the catcher of a seeded bug.
    catcher: usize,
}

impl Counted<'_> {
    /// A state costs more if each step is compared with a specification. It costs the most if the
    /// world is also searched by subsumption, where it stands for many states.
    fn limits(&self) -> Limits {
        if self.check.world().refined_specification().is_none() {
            return Limits {
                small: 40_000,
                catcher: 150_000,
            };
        }
        match self.size {
            Size::States { .. } => Limits {
                small: 20_000,
                catcher: 70_000,
            },
            Size::Subsumed(_) => Limits {
                small: 50,
                catcher: 35_000,
            },
        }
    }

    /// True if the world is nearly free.
    pub(super) fn is_small(&self) -> bool {
        self.size.states() <= self.limits().small
    }

    /// True if the world is worth its cost when it catches a seeded bug.
    pub(super) fn is_affordable(&self) -> bool {
        self.size.states() <= self.limits().catcher
    }
}

/// The worlds of a protocol that are not deep, from the smallest to the largest.
pub(super) fn by_size(protocol: &Suite) -> Vec<Counted<'_>> {
    let mut worlds = Vec::new();
    for check in &protocol.worlds {
        if let (Depth::Default, Expected::Holds(size)) = (check.depth, check.expected) {
            worlds.push(Counted { check, size });
        }
    }
    worlds.sort_by_key(|world| world.size.states());
    worlds
}
