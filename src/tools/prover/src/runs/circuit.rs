//! A circuit of "and" gates, whose inputs are the atoms of one state.
//!
//! A circuit is used in two ways. Simulation evaluates it for 64 states at once, and `sat.rs` asks
//! for a state in which some of its gates are true.

use std::collections::HashMap;
use std::ops::Not;

use foldhash::fast::FixedState;

/// One truth in each of 64 states, which are called *lanes*.
pub type Lanes = u64;
/// The number of states that are evaluated at once.
pub const LANES: usize = Lanes::BITS as usize;

/// A wire, or its negation if the number is odd. Wire 0 is true. The inputs follow, and then the
/// outputs of the gates.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct Bit(u32);

impl Not for Bit {
    type Output = Self;

    fn not(self) -> Self {
        Self(self.0 ^ 1)
    }
}

impl Bit {
    pub(crate) const TRUE: Self = Self(0);
    pub(crate) const FALSE: Self = Self(1);

    pub(crate) fn constant(truth: bool) -> Self {
        if truth { Self::TRUE } else { Self::FALSE }
    }

    pub(crate) fn input(atom: usize) -> Self {
        Self::of_wire(atom + 1)
    }

    fn of_wire(wire: usize) -> Self {
        Self(u32::try_from(2 * wire).expect("an instance limits the size of its circuit"))
    }

    pub(crate) fn wire(self) -> usize {
        self.0 as usize / 2
    }

    pub(crate) fn is_negated(self) -> bool {
        self.0 & 1 == 1
    }

    /// The truth of this bit, given the `wires` that [`Circuit::evaluate`] has filled.
    pub(crate) fn read(self, wires: &[Lanes]) -> Lanes {
        wires[self.wire()] ^ Lanes::from(self.is_negated()).wrapping_neg()
    }
}

pub(crate) struct Circuit {
    inputs: usize,
    /// Each gate reads only the wires before its own.
    gates: Vec<[Bit; 2]>,
    /// Equal gates are made once. So the many moves of an action share most of their guards.
    known: HashMap<[Bit; 2], Bit, FixedState>,
}

impl Circuit {
    pub(crate) fn new(inputs: usize) -> Self {
        Self {
            inputs,
            gates: Vec::new(),
            known: HashMap::default(),
        }
    }

    pub(crate) fn wires(&self) -> usize {
        1 + self.inputs + self.gates.len()
    }

    /// The two bits that the gate of a wire reads, or `None` for an input and for wire 0.
    pub(crate) fn gate(&self, wire: usize) -> Option<[Bit; 2]> {
        Some(self.gates[wire.checked_sub(1 + self.inputs)?])
    }

    pub(crate) fn and(&mut self, one: Bit, other: Bit) -> Bit {
        // The two constants are the least bits.
        let first = one.min(other);
        let second = one.max(other);
        if first == Bit::TRUE || first == second {
            return second;
        }
        if first == Bit::FALSE || first == !second {
            return Bit::FALSE;
        }
        let output = Bit::of_wire(self.wires());
        *self.known.entry([first, second]).or_insert_with(|| {
            self.gates.push([first, second]);
            output
        })
    }

    pub(crate) fn or(&mut self, one: Bit, other: Bit) -> Bit {
        !self.and(!one, !other)
    }

    pub(crate) fn all(&mut self, bits: impl IntoIterator<Item = Bit>) -> Bit {
        let bits = bits.into_iter();
        bits.fold(Bit::TRUE, |all, bit| self.and(all, bit))
    }

    pub(crate) fn any(&mut self, bits: impl IntoIterator<Item = Bit>) -> Bit {
        !self.all(bits.into_iter().map(Bit::not))
    }

    /// `then` if the condition holds, and else `otherwise`.
    pub(crate) fn choose(&mut self, condition: Bit, then: Bit, otherwise: Bit) -> Bit {
        if then == Bit::TRUE {
            return self.or(condition, otherwise);
        }
        let first = self.and(condition, then);
        let second = self.and(!condition, otherwise);
        self.or(first, second)
    }

    /// Fills `wires` with the truth of every wire, given that of each input.
    pub(crate) fn evaluate(&self, inputs: &[Lanes], wires: &mut Vec<Lanes>) {
        wires.resize(self.wires(), Lanes::MAX);
        wires[1..=self.inputs].copy_from_slice(inputs);
        for (wire, [one, other]) in (1 + self.inputs..).zip(&self.gates) {
            wires[wire] = one.read(wires) & other.read(wires);
        }
    }
}

/// The numbers of the lanes in which something is true.
pub(crate) fn each_lane(mut lanes: Lanes) -> impl Iterator<Item = usize> {
    std::iter::from_fn(move || {
        let lane = (lanes != 0).then(|| lanes.trailing_zeros() as usize)?;
        lanes &= lanes - 1;
        Some(lane)
    })
}

/// The same state in every lane.
pub(crate) fn in_all_lanes(state: &[bool]) -> Vec<Lanes> {
    let spread = |truth: &bool| Lanes::from(*truth).wrapping_neg();
    state.iter().map(spread).collect()
}

/// The state in one lane.
pub(crate) fn of_lane(states: &[Lanes], lane: usize) -> Vec<bool> {
    states.iter().map(|lanes| lanes >> lane & 1 == 1).collect()
}
