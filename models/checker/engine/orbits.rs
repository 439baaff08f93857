//! Keys of states under a small group of permutations, without a search for the canonical one.
//!
//! Each part has the fingerprints of all its images side by side, so their sums are the fingerprints of all images of a
//! state. The sum of the squares of their hashes is the same for every image, and its middle bits are the key. Without those
//! hashes it would see only pairs of parts, and could not tell a ring of messages from one in the other direction.

use quorate_machine::NodeId;

use super::interner::Interner;
use super::memo::WordMap;
use super::numbers::{ENVELOPE, ENVIRONMENT, Fingerprint, KINDS, NODE, mix, short};
use crate::permutation::Permutation;

/// The size of a group at most: three symmetric nodes, or two pairs.
pub(super) const IMAGES: usize = 6;

pub(super) struct Orbits {
    /// All permutations, the identity first.
    group: Vec<Permutation>,
    /// For each permutation, the index of each other one applied after it.
    products: Vec<Vec<usize>>,
    /// The fingerprints of the images of each part. A smaller group has them again, mixed, for more bits.
    images: [Vec<[u64; IMAGES]>; KINDS],
    /// The first known part of each orbit and an index in `group`, by the fingerprint of that image.
    known: WordMap<(u32, usize)>,
}

impl Orbits {
    pub(super) fn new(group: Vec<Permutation>, node_count: usize) -> Self {
        let product = |first: &Permutation, second: &Permutation| {
            let is_it = |it: &Permutation| {
                let mut ids = (0..node_count as u64).map(NodeId);
                ids.all(|id| it.node(id) == second.node(first.node(id)))
            };
            group.iter().position(is_it).expect("a group is closed")
        };
        let products = |first| group.iter().map(|second| product(first, second)).collect();
        Self {
            products: group.iter().map(products).collect(),
            group,
            images: Default::default(),
            known: WordMap::default(),
        }
    }

    /// The fingerprint of the image of a part under the permutation at an index.
    pub(super) fn image(&self, kind: usize, part: u32, at: usize) -> u64 {
        self.images[kind][part as usize][at]
    }

    /// Computes the images of new parts, once for each orbit.
    pub(super) fn learn(&mut self, interner: &Interner<'_>) {
        let size = self.group.len();
        for (kind, all) in self.images.iter_mut().enumerate() {
            for part in short(all.len())..short(interner.count(kind)) {
                let (own, mut images) = (interner.fingerprint(kind, part), [0; IMAGES]);
                let known = self.known.get(&own).copied();
                for (at, permutation) in self.group.iter().enumerate() {
                    images[at] = match known {
                        Some((first, from)) => all[first as usize][self.products[from][at]],
                        None if at == 0 => own,
                        None => interner.image_fingerprint(kind, part, permutation),
                    };
                    self.known.entry(images[at]).or_insert((part, at));
                }
                for at in size..IMAGES / size * size {
                    images[at] = mix(0, images[at - size]);
                }
                all.push(images);
            }
        }
    }

    /// The key of a state.
    #[inline]
    pub(super) fn key(
        &self,
        (nodes, environment, envelopes): (&[u32], u32, &[u32]),
    ) -> Fingerprint {
        let sums = self.sums(nodes, environment, envelopes);
        let squares = sums.map(|sum| Fingerprint::from(mix(0, mix(0, sum))).pow(2));
        squares
            .into_iter()
            .fold(0, u128::wrapping_add)
            .rotate_right(24)
    }

    /// The fingerprints of the images of a state. If it were inlined, they would not stay in vector registers.
    #[inline(never)]
    fn sums(&self, nodes: &[u32], environment: u32, envelopes: &[u32]) -> [u64; IMAGES] {
        let mut sums = self.images[ENVIRONMENT][environment as usize];
        let mut add = |images: &[u64; IMAGES]| {
            (0..IMAGES).for_each(|at| sums[at] = sums[at].wrapping_add(images[at]));
        };
        let [of_nodes, of_envelopes] = [NODE, ENVELOPE].map(|kind| &self.images[kind][..]);
        nodes.iter().for_each(|it| add(&of_nodes[*it as usize]));
        envelopes
            .iter()
            .for_each(|it| add(&of_envelopes[*it as usize]));
        sums
    }
}
