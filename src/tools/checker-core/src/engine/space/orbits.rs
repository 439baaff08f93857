//! Symmetry reduction for small permutation groups: a key that all permutations of a state share,
//! computed without searching for a canonical one.
//!
//! An *image* of a state, or of one of its parts (a node, a message or the environment), is the
//! result of permuting its node ids. All its images together are its *orbit*. Each part stores the
//! fingerprints of all its images in an array. Adding the arrays of a state's parts, element by
//! element, gives the fingerprints of all images of the state.
//!
//! To get the key, each of those fingerprints is hashed and squared, the squares are added, and the
//! middle bits of the sum are taken. The sum ignores order, so it is the same for every image.
//! Without the hashing, the sum of squares would depend on only pairs of parts, and could not tell
//! a ring of messages from one in the other direction.

use std::ops::{AddAssign, SubAssign};

use quorate_machine::NodeId;

use crate::engine::space::interner::Interner;
use crate::engine::storage::ids_and_hashes::{
    ENVELOPE, ENVIRONMENT, Fingerprint, KINDS, NODE, VectorParts, mix, short,
};
use crate::engine::storage::memo::WordMap;
use crate::values::permutation::Permutation;

/// The maximum size of a group, which suffices for three symmetric nodes or two symmetric pairs.
pub(crate) const IMAGES: usize = 6;

/// The fingerprints of all images of a part, or of some parts together. A smaller group fills spare
/// lanes with rehashed copies, which gives the key more bits.
#[derive(Clone, Copy, Default)]
#[repr(align(16))]
pub(crate) struct Images([u64; IMAGES]);

impl AddAssign<&Self> for Images {
    #[inline]
    fn add_assign(&mut self, other: &Self) {
        self.0 = std::array::from_fn(|at| self.0[at].wrapping_add(other.0[at]));
    }
}

impl SubAssign<&Self> for Images {
    #[inline]
    fn sub_assign(&mut self, other: &Self) {
        self.0 = std::array::from_fn(|at| self.0[at].wrapping_sub(other.0[at]));
    }
}

impl Images {
    /// The key of the state whose images these are. If this function were inlined, the images would
    /// not stay in vector registers.
    #[inline(never)]
    pub(crate) fn key(&self) -> Fingerprint {
        let squares = self
            .0
            .iter()
            .map(|sum| Fingerprint::from(mix(0, mix(0, *sum))).pow(2));
        // The table uses the lower 72 bits. The lowest bits of a square are biased (a square is 0
        // or 1 modulo 4), so they are rotated out of that range.
        squares.fold(0, u128::wrapping_add).rotate_right(24)
    }
}

pub(crate) struct Orbits {
    /// All permutations, the identity first.
    group: Vec<Permutation>,
    /// `products[a][b]` is the index in `group` of the permutation that applies `a` and then `b`.
    products: Vec<Vec<usize>>,
    images: [Vec<Images>; KINDS],
    /// Maps the fingerprint of an image to the first known part of its orbit, and to the index in
    /// `group` of the permutation that turns that part into the image.
    known: WordMap<(u32, usize)>,
}

impl Orbits {
    pub(crate) fn new(group: Vec<Permutation>, node_count: usize) -> Self {
        let product = |first: &Permutation, second: &Permutation| {
            let is_product = |candidate: &Permutation| {
                let mut ids = (0..node_count as u64).map(NodeId);
                ids.all(|id| candidate.node(id) == second.node(first.node(id)))
            };
            group
                .iter()
                .position(is_product)
                .expect("a group is closed")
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
    pub(crate) fn image(&self, kind: usize, part: u32, at: usize) -> u64 {
        self.images[kind][part as usize].0[at]
    }

    /// Computes the images of the parts that were interned since the last call. Only the first part
    /// of each orbit is actually permuted; the others reuse its fingerprints.
    pub(crate) fn learn(&mut self, interner: &Interner<'_>) {
        let size = self.group.len();
        for (kind, all) in self.images.iter_mut().enumerate() {
            for part in short(all.len())..short(interner.count(kind)) {
                let own = interner.fingerprint(kind, part);
                let mut images = [0; IMAGES];
                let known = self.known.get(&own).copied();
                for (at, permutation) in self.group.iter().enumerate() {
                    images[at] = match known {
                        // This part is `first` permuted by `from`. So its image under `at` is the
                        // image of `first` under the product of the two.
                        Some((first, from)) => all[first as usize].0[self.products[from][at]],
                        None if at == 0 => own,
                        None => interner.image_fingerprint(kind, part, permutation),
                    };
                    self.known.entry(images[at]).or_insert((part, at));
                }
                // Only whole copies of the group are added. A partial copy would favour some
                // permutations, and the images of a state would get different keys.
                for at in size..IMAGES / size * size {
                    images[at] = mix(0, images[at - size]);
                }
                all.push(Images(images));
            }
        }
    }

    /// The images of each part of a kind.
    pub(crate) fn of_parts(&self, kind: usize) -> &[Images] {
        &self.images[kind]
    }

    /// The sum of the images of these nodes and messages.
    #[inline(never)]
    pub(crate) fn images(&self, nodes: &[u32], envelopes: &[u32]) -> Images {
        let mut sum = Images::default();
        for (kind, parts) in [(NODE, nodes), (ENVELOPE, envelopes)] {
            let known = self.of_parts(kind);
            parts.iter().for_each(|part| sum += &known[*part as usize]);
        }
        sum
    }

    /// The key of a state.
    pub(crate) fn key(&self, parts: VectorParts<'_>) -> Fingerprint {
        let mut images = self.images(parts.nodes, parts.envelopes);
        images += &self.images[ENVIRONMENT][parts.environment as usize];
        images.key()
    }
}
