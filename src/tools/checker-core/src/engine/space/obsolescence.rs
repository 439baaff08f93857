//! A memo table that records which node states consider which messages obsolete.
//!
//! A message is *obsolete* if it can never have an effect again. The search drops such messages.

use crate::engine::space::interner::Interner;
use crate::engine::storage::ids_and_hashes::bits;
use crate::engine::storage::memo::Memo;

/// The maximum number of words in a row. Each word covers 32 messages.
const WIDTH_MAX: usize = 256;

/// A bit matrix with a row for each node state and a column for each message, up to `WIDTH_MAX`
/// words per row. Each cell has two bits: the upper one is set if the answer is known, and the
/// lower one if the node considers the message obsolete.
#[derive(Default)]
pub(crate) struct Obsolescence {
    words: Vec<u64>,
    width: usize,
    /// The answers for messages whose numbers are too large for a row.
    rest: Memo,
}

impl Obsolescence {
    /// True if a node considers a message obsolete, as its sender, its receiver, or both.
    #[inline]
    pub(crate) fn get(&mut self, interner: &Interner<'_>, node: u32, envelope: u32) -> bool {
        let column = envelope as usize / 32;
        if column < self.width
            && let Some(word) = self.words.get(node as usize * self.width + column)
            && let pair = word >> (envelope % 32 * 2)
            && pair & 2 != 0
        {
            return pair & 1 != 0;
        }
        self.learn(interner, node, envelope)
    }

    /// Appends to `selected` the `envelopes` that `node` considers obsolete.
    #[inline]
    pub(crate) fn append(
        &mut self,
        interner: &Interner<'_>,
        node: u32,
        envelopes: &[u32],
        selected: &mut Vec<u32>,
    ) {
        for some in envelopes.chunks(64) {
            let start = node as usize * self.width;
            let row = self
                .words
                .get(start..start + self.width)
                .unwrap_or_default();
            let mut known = 2;
            let mut set = 0;
            // Each round shifts `set` left, so going backwards puts `some[at]` into bit `at`.
            for envelope in some.iter().rev() {
                let pair = row
                    .get(*envelope as usize / 32)
                    .map_or(0, |word| word >> (envelope % 32 * 2));
                known &= pair;
                set = set * 2 + (pair & 1);
            }
            // `known` is zero if any answer is missing from the row, so `set` may be incomplete.
            if known == 0 {
                selected.extend(
                    some.iter()
                        .filter(|envelope| self.get(interner, node, **envelope)),
                );
            } else {
                bits(set).for_each(|at| selected.push(some[at]));
            }
        }
    }

    #[cold]
    #[inline(never)]
    fn learn(&mut self, interner: &Interner<'_>, node: u32, envelope: u32) -> bool {
        let column = envelope as usize / 32;
        let ask = || interner.is_obsolete_for(node, envelope);
        if WIDTH_MAX <= column {
            let known = self.rest.get(node, envelope);
            return known.unwrap_or_else(|| self.rest.insert(node, envelope, ask().into())) != 0;
        }
        if self.width <= column {
            let width = (column + 1).next_power_of_two();
            for row in std::mem::take(&mut self.words).chunks(self.width.max(1)) {
                self.words.extend(row);
                self.words
                    .resize(self.words.len().next_multiple_of(width), 0);
            }
            self.width = width;
        }
        let start = node as usize * self.width;
        let is_obsolete = ask();
        self.words
            .resize(self.words.len().max(start + self.width), 0);
        self.words[start + column] |= (2 + u64::from(is_obsolete)) << (envelope % 32 * 2);
        is_obsolete
    }
}
