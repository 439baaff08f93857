//! Symmetry reduction: one canonical fingerprint for all permutations of a state.
//!
//! Renaming the symmetric nodes of a state gives an *image* of the state. The fingerprint of an
//! image is the sum of the fingerprints of its renamed parts (nodes, messages and environment), and
//! there are few distinct parts. So the image need not be built: only the permutation that leads to
//! the canonical image has to be found.
//!
//! The symmetric nodes are called *members*, and a *class* is a set of members that are
//! interchangeable. The members of each class are sorted by [`Signature`], a hash of the state from
//! the viewpoint of a node. The permutation that sorts them leads to the same image from all
//! equivalent states, unless signatures tie. If swapping neighbours in a tie does not change the
//! state, any order will do; otherwise all orders are tried, and the least fingerprint is
//! canonical.
//!
//! Weak signatures cost time but never lose a state, since images are compared in the end.
//!
//! If there are few permutations, the set of visited states uses [cheaper
//! keys](crate::engine::space::orbits) instead of canonical fingerprints. Properties, fair
//! suffixes and traces always use the canonical image.

use foldhash::fast::FixedState;
use hashbrown::HashMap;
use quorate_machine::{NodeId, NodeSet};
use smallvec::SmallVec;

use crate::engine::space::orbits::{IMAGES, Orbits};
use crate::engine::space::{Space, each_part};
use crate::engine::storage::ids_and_hashes::{
    self, ENVELOPE, ENVIRONMENT, Fingerprint, KINDS, NODE, StateVector, VectorParts, low, widen,
};
use crate::engine::storage::memo::WordMap;
use crate::engine::storage::state_vectors::StateVectors;
use crate::states::symmetry_signature::Signature;
use crate::values::permutation::Permutation;

/// The number of signatures that are summed in one vector operation.
const LANES: usize = 4;
/// The index of the permutation that changes nothing.
const IDENTITY: u32 = 0;

/// Ranges of [`Symmetry::order`] in which all members have the same signature.
type Ties = SmallVec<(usize, usize), 4>;

/// Memo of permutations and of the images of parts.
#[derive(Default)]
pub(crate) struct Symmetry {
    /// Classes of symmetric nodes.
    symmetric: Vec<NodeSet>,
    /// The nodes of all classes, class by class.
    members: Vec<usize>,
    /// The end of each class in `members`.
    ends: Vec<usize>,
    /// The number of nodes.
    count: usize,
    /// The signatures of each part, with one entry for each group of `LANES` members.
    signatures: Vec<[Vec<[u64; LANES]>; KINDS]>,
    /// Maps an order of the members' signatures to the index in `permutations` of the permutation
    /// that sorts them. The order is encoded with one bit for each entry of `pairs`.
    sortings: WordMap<u32>,
    /// All pairs of members that belong to the same class, as indices in `members`.
    pairs: Vec<(usize, usize)>,
    /// Maps a permutation, given as the new node index of each member, to its index in
    /// `permutations`.
    numbers: HashMap<Box<[u8]>, u32, FixedState>,
    permutations: Vec<Permuted>,
    /// The interned number of each permuted part. Needed only where an image is built in full.
    image_numbers: HashMap<PermutedPart, u32, FixedState>,
    // Buffers that are reused between states.
    sums: Vec<u64>,
    order: Vec<usize>,
    places: Vec<u8>,
}

/// A part of a state, and the index of a permutation to apply to it.
#[derive(PartialEq, Eq, Hash)]
struct PermutedPart {
    permutation: u32,
    kind: usize,
    part: u32,
}

/// A permutation, and the fingerprints of the images of parts. Zero stands for a fingerprint that
/// has not been computed yet.
struct Permuted {
    permutation: Permutation,
    fingerprints: [Vec<u64>; KINDS],
}

impl Symmetry {
    pub(crate) fn new(count: usize, symmetric: &[NodeSet]) -> Self {
        let mut new = Self {
            symmetric: symmetric.to_vec(),
            count,
            ..Self::default()
        };
        for kind in symmetric {
            let start = new.members.len();
            new.members
                .extend(kind.iter().filter_map(|id| usize::try_from(id.0).ok()));
            new.ends.push(new.members.len());
            new.pairs.extend(
                (start..new.members.len())
                    .flat_map(|one| (start..one).map(move |other| (other, one))),
            );
        }
        new.signatures
            .resize_with(new.members.len().div_ceil(LANES), Default::default);
        new.sums = vec![0; new.signatures.len() * LANES];
        new.places = new.members.iter().map(|place| short(*place)).collect();
        // `places` holds the identity here, so the identity gets the index `IDENTITY`.
        new.number();
        new
    }

    /// Creates the `Orbits` that compute cheaper keys for the visited states. Returns `None` unless
    /// `permutations`, the size of the permutation group, is between 2 and `IMAGES`.
    pub(crate) fn orbits(&mut self, permutations: usize) -> Option<Orbits> {
        (2..=IMAGES).contains(&permutations).then(|| {
            let classes: Vec<_> = [0]
                .into_iter()
                .chain(self.ends.clone())
                .zip(self.ends.clone())
                .filter(|(start, end)| start < end)
                .collect();
            self.order = (0..self.members.len()).collect();
            // Treating each class as one tie numbers every permutation. The group then has the same
            // indices as `permutations`, which `learn` relies on.
            self.permute(&classes, 0, &mut |_, _| {});
            let group = self
                .permutations
                .iter()
                .map(|element| element.permutation.clone());
            Orbits::new(group.collect(), self.count)
        })
    }

    /// True if no two nodes are symmetric.
    pub(crate) fn is_trivial(&self) -> bool {
        self.pairs.is_empty()
    }

    /// The permutation at an index, unless it changes nothing.
    pub(crate) fn permutation(&self, at: u32) -> Option<&Permutation> {
        (at != IDENTITY).then(|| &self.permutations[at as usize].permutation)
    }

    /// A hash of a node's state that no permutation changes. The node must belong to a visited
    /// state, so that its signatures are known.
    pub(crate) fn class(&self, node: u32) -> u64 {
        if self.is_trivial() {
            return node.into();
        }
        self.signatures
            .iter()
            .flat_map(|of| of[NODE][node as usize])
            .fold(0, u64::wrapping_add)
    }

    /// Hashes the nodes and the environment of a state in such a way that all images of the state
    /// have the same hash.
    #[inline]
    pub(crate) fn class_of_core(&mut self, space: &Space<'_>, vector: &StateVector) -> u64 {
        let core = &vector[..=space.node_count];
        if self.is_trivial() {
            return low(space.fingerprint(core));
        }
        self.add_signatures(space, core);
        // A permutation only reorders the members' signatures, so their sum stays the same.
        self.sums.iter().copied().fold(0, u64::wrapping_add)
    }

    /// Replaces the fingerprint of each state by a key that is the same for all images of the
    /// state.
    pub(crate) fn identify(&mut self, space: &Space<'_>, vectors: &mut StateVectors) {
        if let Some(orbits) = &space.orbits {
            vectors.rekey(|vector, _| orbits.key(space.parts(vector)));
        } else if !self.is_trivial() {
            vectors.rekey(|vector, fingerprint| self.canonical(space, vector, fingerprint).0);
        }
    }

    /// The canonical fingerprint of a state whose own fingerprint is `fingerprint`, and a
    /// permutation that leads to the canonical image.
    #[inline]
    pub(crate) fn canonical(
        &mut self,
        space: &Space<'_>,
        vector: &StateVector,
        fingerprint: Fingerprint,
    ) -> (Fingerprint, u32) {
        let sorting = self.sorting(space, vector);
        self.canonical_by(sorting, space, vector, fingerprint)
    }

    /// Like `canonical`, given the result of [`Self::sorting`]. That call must come immediately
    /// before, because its signatures are reused.
    #[inline]
    pub(crate) fn canonical_by(
        &mut self,
        sorting: Option<u32>,
        space: &Space<'_>,
        vector: &StateVector,
        fingerprint: Fingerprint,
    ) -> (Fingerprint, u32) {
        if let Some(permutation) = sorting {
            return (
                self.image(space, permutation, vector, fingerprint),
                permutation,
            );
        }
        let mut least = None;
        self.each_candidate(space, vector, fingerprint, &mut |symmetry, permutation| {
            let image = symmetry.image(space, permutation, vector, fingerprint);
            if least.is_none_or(|(least, _)| low(image) < low(least)) {
                least = Some((image, permutation));
            }
        });
        least.expect("there is an order")
    }

    /// The canonical fingerprint of a state. Also appends to `all` every permutation that leads to
    /// the canonical image.
    #[inline]
    pub(crate) fn all_canonical(
        &mut self,
        space: &Space<'_>,
        vector: &StateVector,
        all: &mut Vec<u32>,
    ) -> Fingerprint {
        let fingerprint = space.fingerprint(vector);
        let start = all.len();
        if let Some(only) = self.sorting(space, vector) {
            all.push(only);
            return self.image(space, only, vector, fingerprint);
        }
        self.sort_members();
        // Unlike `each_candidate`, this also permutes the ties that leave `vector` unchanged. The
        // caller passes a core, and those permutations may still change the other messages.
        let ties = self.ties();
        let mut least = Fingerprint::MAX;
        self.permute(&ties, 0, &mut |symmetry, permutation| {
            let image = symmetry.image(space, permutation, vector, fingerprint);
            if image < least {
                least = image;
                all.truncate(start);
            }
            if image == least {
                all.push(permutation);
            }
        });
        least
    }

    /// The permutation that sorts the members by their signatures. Returns `None` if two signatures
    /// tie, or if there are more than 64 pairs to compare.
    #[inline]
    pub(crate) fn sorting(&mut self, space: &Space<'_>, vector: &StateVector) -> Option<u32> {
        if self.is_trivial() {
            return Some(IDENTITY);
        }
        self.add_signatures(space, vector);
        let mut order = 0;
        // `order` has one bit for each pair. With more pairs, different orders would share a key.
        let mut ties = self.pairs.len() > 64;
        for (one, other) in &self.pairs {
            order = order << 1 | u64::from(self.sums[*one] < self.sums[*other]);
            ties |= self.sums[*one] == self.sums[*other];
        }
        if ties {
            return None;
        }
        self.sortings.get(&order).copied().or_else(|| {
            // Without ties there is one candidate, and the fingerprint is not read, so 0 will do.
            self.each_candidate(space, vector, 0, &mut |symmetry, only| {
                symmetry.sortings.insert(order, only);
            });
            self.sortings.get(&order).copied()
        })
    }

    /// The canonical image of a state, with its messages in the order of their content.
    pub(crate) fn canonical_vector(
        &mut self,
        space: &mut Space<'_>,
        vector: &StateVector,
    ) -> Vec<u32> {
        let mut image = match self.canonical(space, vector, space.fingerprint(vector)) {
            (_, IDENTITY) => vector.to_vec(),
            (_, permutation) => self.image_vector(space, permutation, vector),
        };
        space.interner.sort(&mut image[space.node_count + 1..]);
        image
    }

    /// Calls `visit` with permutations, one of which leads to the canonical image. `add_signatures`
    /// must have been called for this state.
    fn each_candidate(
        &mut self,
        space: &Space<'_>,
        vector: &StateVector,
        fingerprint: Fingerprint,
        visit: &mut dyn FnMut(&mut Self, u32),
    ) {
        self.sort_members();
        let mut open = self.ties();
        open.retain(|tie| !self.is_invariant(space, vector, fingerprint, *tie));
        self.permute(&open, 0, visit);
    }

    /// Fills `order` with the members of each class, sorted by the signatures that `add_signatures`
    /// last computed.
    fn sort_members(&mut self) {
        self.order.clear();
        self.order.extend(0..self.members.len());
        let mut start = 0;
        for end in &self.ends {
            self.order[start..*end].sort_by_key(|member| self.sums[*member]);
            start = *end;
        }
    }

    /// Sums the signatures of all parts for each member.
    fn add_signatures(&mut self, space: &Space<'_>, vector: &StateVector) {
        if (0..KINDS).any(|kind| self.signatures[0][kind].len() < space.count(kind)) {
            self.sign_new_parts(space);
        }
        let VectorParts {
            nodes,
            environment,
            envelopes,
        } = space.parts(vector);
        for (signatures, sums) in self
            .signatures
            .iter()
            .zip(self.sums.as_chunks_mut::<LANES>().0)
        {
            let mut sum = signatures[ENVIRONMENT][environment as usize];
            let mut add = |more: &[u64; LANES]| {
                (0..LANES).for_each(|lane| sum[lane] = sum[lane].wrapping_add(more[lane]));
            };
            nodes
                .iter()
                .for_each(|node| add(&signatures[NODE][*node as usize]));
            envelopes
                .iter()
                .for_each(|envelope| add(&signatures[ENVELOPE][*envelope as usize]));
            *sums = sum;
        }
    }

    #[cold]
    fn sign_new_parts(&mut self, space: &Space<'_>) {
        for (signatures, members) in self.signatures.iter_mut().zip(self.members.chunks(LANES)) {
            for (kind, known) in signatures.iter_mut().enumerate() {
                for part in
                    ids_and_hashes::short(known.len())..ids_and_hashes::short(space.count(kind))
                {
                    let sign = |member: &usize| {
                        space.interner.signature(
                            kind,
                            part,
                            &Signature {
                                kinds: &self.symmetric,
                                me: NodeId(*member as u64),
                                ignores_order: false,
                            },
                        )
                    };
                    known.push(std::array::from_fn(|lane| {
                        members.get(lane).map_or(0, sign)
                    }));
                }
            }
        }
    }

    /// The ranges of `order` in which several members have the same signature.
    fn ties(&self) -> Ties {
        let mut ties = Ties::new();
        let mut start = 0;
        while start < self.order.len() {
            let signature = self.sums[self.order[start]];
            let kind_end = *self.ends.iter().find(|end| start < **end).expect("a kind");
            let mut end = start + 1;
            while end < kind_end && self.sums[self.order[end]] == signature {
                end += 1;
            }
            if start + 1 < end {
                ties.push((start, end));
            }
            start = end;
        }
        ties
    }

    /// True if no swap of neighbours in the tie `order[start..end]` changes the state.
    fn is_invariant(
        &mut self,
        space: &Space<'_>,
        vector: &StateVector,
        fingerprint: Fingerprint,
        (start, end): (usize, usize),
    ) -> bool {
        // Swaps of neighbours generate every order of the tie, so no others need testing.
        (start + 1..end).all(|at| {
            let one = self.order[at - 1];
            let other = self.order[at];
            self.places.clear();
            let places = self.members.iter().map(|place| short(*place));
            self.places.extend(places);
            self.places.swap(one, other);
            let swap = self.number();
            self.image(space, swap, vector, fingerprint) == fingerprint
        })
    }

    /// Calls `visit` for every order of the members within each tie in `open`. The first `at`
    /// members of the first tie are already fixed.
    fn permute(
        &mut self,
        open: &[(usize, usize)],
        at: usize,
        visit: &mut dyn FnMut(&mut Self, u32),
    ) {
        let Some((start, end)) = open.first().copied() else {
            // All ties are resolved. The n-th member in `order` is renamed to the n-th node in
            // `members`, which belongs to the same class.
            self.places.clear();
            self.places.resize(self.members.len(), 0);
            for (place, member) in self.order.iter().enumerate() {
                self.places[*member] = short(self.members[place]);
            }
            let permutation = self.number();
            return visit(self, permutation);
        };
        if start + at + 1 == end {
            return self.permute(&open[1..], 0, visit);
        }
        for other in start + at..end {
            self.order.swap(start + at, other);
            self.permute(open, at + 1, visit);
            self.order.swap(start + at, other);
        }
    }

    /// Returns the index in `permutations` of the permutation that the buffer `places` describes,
    /// and adds the permutation if it is new.
    fn number(&mut self) -> u32 {
        if let Some(known) = self.numbers.get(&*self.places) {
            return *known;
        }
        let mut nodes: Vec<NodeId> = NodeSet::first(self.count).iter().collect();
        for (member, place) in self.members.iter().zip(&self.places) {
            nodes[*member] = NodeId(u64::from(*place));
        }
        self.permutations.push(Permuted {
            permutation: Permutation::new(nodes),
            fingerprints: Default::default(),
        });
        let number = ids_and_hashes::short(self.permutations.len() - 1);
        self.numbers.insert(self.places.clone().into(), number);
        number
    }

    /// The fingerprint of the image of a state.
    fn image(
        &mut self,
        space: &Space<'_>,
        permutation: u32,
        vector: &StateVector,
        fingerprint: Fingerprint,
    ) -> Fingerprint {
        if permutation == IDENTITY {
            return fingerprint;
        }
        let VectorParts {
            nodes,
            environment,
            envelopes,
        } = space.parts(vector);
        self.image_of(space, permutation, NODE, nodes)
            .wrapping_add(self.image_of(space, permutation, ENVIRONMENT, &[environment]))
            .wrapping_add(self.image_of(space, permutation, ENVELOPE, envelopes))
    }

    /// The sum of the fingerprints of the images of some parts.
    #[inline]
    pub(crate) fn image_of(
        &mut self,
        space: &Space<'_>,
        permutation: u32,
        kind: usize,
        parts: &[u32],
    ) -> Fingerprint {
        parts.iter().fold(0, |sum: Fingerprint, part| {
            let known = self.permutations[permutation as usize].fingerprints[kind]
                .get(*part as usize)
                .filter(|known| **known != 0)
                .copied();
            sum.wrapping_add(widen(
                known.unwrap_or_else(|| self.learn(space, permutation, kind, *part)),
            ))
        })
    }

    /// The lower half of [`Self::image_of`], which is cheaper to compute.
    #[inline]
    pub(crate) fn hash_of_image(
        &mut self,
        space: &Space<'_>,
        permutation: u32,
        kind: usize,
        parts: &[u32],
    ) -> u64 {
        let known = &self.permutations[permutation as usize].fingerprints[kind][..];
        let mut sum = 0_u64;
        for part in parts {
            match known.get(*part as usize) {
                None | Some(0) => return low(self.image_of(space, permutation, kind, parts)),
                Some(hash) => sum = sum.wrapping_add(*hash),
            }
        }
        sum
    }

    #[cold]
    #[inline(never)]
    fn learn(&mut self, space: &Space<'_>, index: u32, kind: usize, part: u32) -> u64 {
        let images = &mut self.permutations[index as usize];
        let image = match &space.orbits {
            _ if index == IDENTITY => space.interner.fingerprint(kind, part),
            Some(orbits) => orbits.image(kind, part, index as usize),
            None => space
                .interner
                .image_fingerprint(kind, part, &images.permutation),
        };
        images.fingerprints[kind].resize(space.count(kind), 0);
        images.fingerprints[kind][part as usize] = image;
        image
    }

    fn image_vector(
        &mut self,
        space: &mut Space<'_>,
        permutation: u32,
        vector: &StateVector,
    ) -> Vec<u32> {
        let images = &self.permutations[permutation as usize];
        let node_count = space.node_count;
        let mut image = vec![0; vector.len()];
        for (at, (kind, part)) in each_part(node_count, vector).enumerate() {
            let number = self
                .image_numbers
                .entry(PermutedPart {
                    permutation,
                    kind,
                    part,
                })
                .or_insert_with(|| space.image(kind, part, &images.permutation));
            let to = if at < node_count {
                let id = images.permutation.node(NodeId(at as u64));
                usize::try_from(id.0).expect("a node of this model")
            } else {
                at
            };
            image[to] = *number;
        }
        image
    }
}

fn short(place: usize) -> u8 {
    u8::try_from(place).expect("a model has at most 64 nodes")
}
