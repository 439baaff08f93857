//! The faults of the network between real members.

use fastrand::Rng;

use super::Tally;

/// The current faults of the network.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct NetworkFaults {
    /// The percentage of datagrams that are lost.
    pub(super) loss: u32,
    /// The percentage of datagrams that arrive twice.
    pub(super) duplication: u32,
    /// The longest random delay of a datagram, in milliseconds.
    pub(super) delay_ms: u64,
    /// Links that drop everything, as sender and receiver.
    pub(super) cut: Vec<(usize, usize)>,
}

impl NetworkFaults {
    /// Draws a random set of faults. Duplication and reordering are drawn only if `has_proxies` is
    /// set, because the packet filter of network namespaces can only drop datagrams.
    pub(super) fn draw(
        rng: &mut Rng,
        members: usize,
        has_proxies: bool,
        tally: &mut Tally,
    ) -> Self {
        let mut faults = Self::default();
        if rng.u32(..3) == 0 {
            tally.fault("periods of loss");
            faults.loss = rng.u32(5..40);
        }
        if has_proxies && rng.u32(..3) == 0 {
            tally.fault("periods of duplication");
            faults.duplication = rng.u32(5..50);
        }
        if has_proxies && rng.u32(..3) == 0 {
            tally.fault("periods of reordering");
            faults.delay_ms = rng.u64(1..60);
        }
        if rng.bool() {
            let (what, cut) = draw_cut(rng, members);
            tally.fault(what);
            faults.cut = cut;
        }
        faults
    }
}

/// Draws a partition: its name, and the links that it cuts.
fn draw_cut(rng: &mut Rng, members: usize) -> (&'static str, Vec<(usize, usize)>) {
    let mut order: Vec<usize> = (0..members).collect();
    rng.shuffle(&mut order);
    let half = members / 2;
    type IsCut<'a> = &'a dyn Fn(usize, usize) -> bool;
    let kinds: [(&'static str, IsCut<'_>); 5] = [
        ("cuts in halves", &|a, b| (a < half) != (b < half)),
        // Each member reaches its two neighbours only.
        ("cuts into a ring", &|a, b| {
            let distance = a.abs_diff(b);
            distance != 1 && distance != members - 1
        }),
        // The first member of the second half is the bridge, and reaches all members.
        ("cuts with a bridge", &|a, b| {
            a != half && b != half && (a < half) != (b < half)
        }),
        ("cuts in one direction", &|a, b| a < half && b >= half),
        ("cuts of one from all", &|a, b| a == 0 || b == 0),
    ];
    let (what, is_cut) = kinds[rng.usize(..kinds.len())];
    let pairs = (0..members).flat_map(|a| (0..members).map(move |b| (a, b)));
    let cut = pairs.filter(|(a, b)| a != b && is_cut(*a, *b));
    (what, cut.map(|(a, b)| (order[a], order[b])).collect())
}
