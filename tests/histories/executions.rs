//! The isolation levels by their definitions: an oracle that tries every order of commits, and
//! every snapshot or source of a read. It knows nothing of dependency graphs.

use quorate_check_history::isolation::Isolation::{self, *};
use quorate_check_history::isolation::{Access, Outcome, Transaction};

use crate::generate::{Database, execute, written};

/// Decides by brute force whether the transactions in `all` meet `level`. `initial` is the content
/// of each key before the first write.
pub(crate) struct Oracle<'a> {
    pub(crate) all: &'a [Transaction],
    pub(crate) initial: &'a [usize],
    pub(crate) level: Isolation,
}

/// The number of keys that get the initial value. A history with an initial value must use only
/// keys below this number.
const KEYS: usize = 5;

/// A version that a read may have returned: the content of `key` after the first `commits`
/// transactions of the commit order.
#[derive(Clone, Copy)]
struct Source {
    key: usize,
    commits: usize,
}

fn is_committed(transaction: &Transaction) -> bool {
    matches!(transaction.outcome, Outcome::Committed(_))
}

fn values_written(accesses: &[Access], key: usize) -> Vec<usize> {
    let value = |access: &Access| match *access {
        Access::Append(own, value) | Access::Write(own, value) if own == key => Some(value),
        Access::Append(..) | Access::Write(..) | Access::Read(..) => None,
    };
    accesses.iter().filter_map(value).collect()
}

/// The step index, key and result of each read of a transaction. Empty unless the transaction is
/// known to have committed.
fn reads(transaction: &Transaction) -> impl Iterator<Item = (usize, usize, &[usize])> {
    let steps = transaction.accesses.iter().enumerate();
    steps.filter_map(|(step, access)| match access {
        Access::Read(key, values) if is_committed(transaction) => Some((step, *key, &values[..])),
        Access::Read(..) | Access::Append(..) | Access::Write(..) => None,
    })
}

impl Oracle<'_> {
    pub(crate) fn holds(&self) -> bool {
        self.extends(&mut Vec::new())
    }

    /// True if this order of commits meets the level.
    pub(crate) fn accepts(&self, order: &[usize]) -> bool {
        let mut order = order.to_vec();
        order.retain(|&at| self.level != ReadUncommitted || is_committed(&self.all[at]));
        (0..order.len()).all(|at| self.may_follow(&order[..at], order[at])) && self.is_whole(&order)
    }

    /// True if `one` is known to have committed, and its client later ran `other`. Comparing the
    /// times of the calls is enough, because a client in these tests makes one call at a time.
    pub(crate) fn in_session(&self, one: usize, other: usize) -> bool {
        let first = &self.all[one];
        let second = &self.all[other];
        is_committed(first)
            && first.client.is_some()
            && first.client == second.client
            && (first.called_at, one) < (second.called_at, other)
    }

    pub(crate) fn in_real_time(&self, one: usize, other: usize) -> bool {
        let called_at = self.all[other].called_at;
        matches!(self.all[one].outcome, Outcome::Committed(time) if time < called_at)
    }

    fn must_precede(&self, one: usize, other: usize) -> bool {
        match self.level {
            ReadUncommitted | ReadCommitted | ReadAtomic | Snapshot | RepeatableRead
            | Serializable => false,
            StrongSessionReadCommitted
            | StrongSessionReadAtomic
            | Causal
            | StrongSessionSnapshot
            | StrongSessionSerializable => self.in_session(one, other),
            StrongSnapshot | StrictSerializable => {
                self.in_session(one, other) || self.in_real_time(one, other)
            }
        }
    }

    /// True if some order of commits that begins with `order` meets the level.
    fn extends(&self, order: &mut Vec<usize>) -> bool {
        self.is_whole(order)
            || (0..self.all.len()).any(|next| {
                if !self.may_follow(order, next) {
                    return false;
                }
                order.push(next);
                let extends = self.extends(order);
                order.pop();
                extends
            })
    }

    /// The state of the database after each prefix of `order`, beginning with the empty prefix.
    fn states(&self, order: &[usize]) -> Vec<Database> {
        // A missing key reads as empty, so keys need entries only if there is an initial value.
        let keys = 0..if self.initial.is_empty() { 0 } else { KEYS };
        let mut state: Database = keys.map(|key| (key, self.initial.to_vec())).collect();
        let mut states = vec![state.clone()];
        for &at in order {
            execute(&mut state, &self.all[at].accesses);
            states.push(state.clone());
        }
        states
    }

    fn is_list(&self, key: usize) -> bool {
        let mut accesses = self.all.iter().flat_map(|one| &one.accesses);
        accesses.any(|access| matches!(access, Access::Append(own, _) if *own == key))
    }

    fn writes(&self, at: usize, key: usize) -> bool {
        written(&self.all[at].accesses).any(|own| own == key)
    }

    /// True if the transaction `next` may commit right after the transactions in `order`.
    fn may_follow(&self, order: &[usize], next: usize) -> bool {
        let transaction = &self.all[next];
        let waits = |other| !order.contains(&other) && self.must_precede(other, next);
        if order.contains(&next)
            || transaction.outcome == Outcome::Aborted
            || (0..self.all.len()).any(waits)
        {
            return false;
        }
        // The reads of a transaction of unknown outcome do not count. At read uncommitted, such a
        // transaction stays out of the order, and `is_whole` checks the reads of the others.
        if !is_committed(transaction) || self.level == ReadUncommitted {
            return is_committed(transaction) || self.level != ReadUncommitted;
        }
        let explains = |state: &Database| {
            execute(&mut state.clone(), &transaction.accesses) == transaction.accesses
        };
        let states = self.states(order);
        match self.level {
            RepeatableRead | Serializable | StrongSessionSerializable | StrictSerializable => {
                explains(&states[order.len()])
            }
            Snapshot | StrongSessionSnapshot | StrongSnapshot => (0..=order.len()).any(|commits| {
                // The first committer wins: a transaction that commits between the snapshot and
                // `next` must not write any key that `next` writes.
                let may_miss = |&other: &usize| {
                    !self.must_precede(other, next)
                        && !written(&transaction.accesses).any(|key| self.writes(other, key))
                };
                order[commits..].iter().all(may_miss) && explains(&states[commits])
            }),
            ReadUncommitted
            | ReadCommitted
            | StrongSessionReadCommitted
            | ReadAtomic
            | StrongSessionReadAtomic
            | Causal => self
                .sources(order, &states, next)
                .iter()
                .all(|sources| !sources.is_empty()),
        }
    }

    /// For each read of `reader`, the versions that would give its result, if `reader` commits
    /// right after `order`. An empty list means that the read is impossible. A read that correctly
    /// returns the reader's own write of a register needs no source, and gets no list.
    fn sources(&self, order: &[usize], states: &[Database], reader: usize) -> Vec<Vec<Source>> {
        let accesses = &self.all[reader].accesses;
        let sources = reads(&self.all[reader]).filter_map(|(step, key, _)| {
            let explains = |commits: usize| {
                execute(&mut states[commits].clone(), accesses)[step] == accesses[step]
            };
            let has_written = !values_written(&accesses[..step], key).is_empty();
            if has_written && !self.is_list(key) {
                return (!explains(0)).then(Vec::new);
            }
            let is_version =
                |&commits: &usize| commits == 0 || self.writes(order[commits - 1], key);
            // An append extends the latest committed version of the list. So a read that follows
            // the reader's own append can have only the latest version as its source.
            let versions = (0..=order.len())
                .rev()
                .filter(is_version)
                .take(if has_written { 1 } else { usize::MAX });
            Some(
                versions
                    .filter(|&commits| explains(commits))
                    .map(|commits| Source { key, commits })
                    .collect(),
            )
        });
        sources.collect()
    }

    /// True if `order` contains every transaction that is known to have committed, and passes the
    /// checks that `may_follow` leaves out: the rules for reads at read uncommitted, and the
    /// visibility rules of read atomic and causal consistency.
    fn is_whole(&self, order: &[usize]) -> bool {
        if (0..self.all.len()).any(|at| is_committed(&self.all[at]) && !order.contains(&at)) {
            return false;
        }
        if self.level == ReadUncommitted {
            return order.iter().all(|&at| {
                reads(&self.all[at])
                    .all(|(step, key, values)| self.is_dirty_read(order, at, step, key, values))
            });
        }
        !matches!(self.level, ReadAtomic | StrongSessionReadAtomic | Causal)
            || self.has_visibility(order, &self.states(order), &[])
    }

    /// Checks the axioms of Biswas & Enea: each read can be given a source such that no transaction
    /// which the reader sees wrote the key after that source.
    ///
    /// Each level of the recursion handles one transaction of `order`. For each transaction handled
    /// so far, `seen` has a bit set of the transactions that it sees, by their positions in
    /// `order`.
    fn has_visibility(&self, order: &[usize], states: &[Database], seen: &[u64]) -> bool {
        let Some(&reader) = order.get(seen.len()) else {
            return true;
        };
        let earlier = &order[..seen.len()];
        let mut choices = vec![Vec::new()];
        for sources in self.sources(earlier, states, reader) {
            let longer = |choice: &Vec<Source>| {
                sources
                    .iter()
                    .map(|&source| [&choice[..], &[source]].concat())
                    .collect::<Vec<_>>()
            };
            choices = choices.iter().flat_map(longer).collect();
        }
        choices.iter().any(|choice| {
            let mut visible = 0;
            for (at, &other) in earlier.iter().enumerate() {
                let is_read = |&Source { key, commits }: &Source| {
                    at + 1 == commits
                        || (at < commits && self.is_list(key) && self.writes(other, key))
                };
                if choice.iter().any(is_read) || self.must_precede(other, reader) {
                    visible |= 1 << at | if self.level == Causal { seen[at] } else { 0 };
                }
            }
            let misses = |source: &Source| {
                (source.commits..earlier.len())
                    .any(|at| visible & 1 << at != 0 && self.writes(earlier[at], source.key))
            };
            !choice.iter().any(misses)
                && self.has_visibility(order, states, &[seen, &[visible]].concat())
        })
    }

    /// True if read uncommitted allows the read at `step` of `reader` to return `values`. `order`
    /// is the commit order of the transactions that are known to have committed.
    fn is_dirty_read(
        &self,
        order: &[usize],
        reader: usize,
        step: usize,
        key: usize,
        values: &[usize],
    ) -> bool {
        let own = values_written(&self.all[reader].accesses[..step], key);
        let written_by = |at: usize| values_written(&self.all[at].accesses, key);
        let others = (0..self.all.len()).filter(|&at| at != reader);
        if !self.is_list(key) {
            return match own.last() {
                Some(&last) => values == [last],
                None => {
                    values == self.initial
                        || others.flat_map(written_by).any(|value| values == [value])
                }
            };
        }
        let Some(foreign) = values
            .strip_prefix(self.initial)
            .and_then(|rest| rest.strip_suffix(&own[..]))
        else {
            return false;
        };
        let before_own = order
            .iter()
            .take_while(|&&at| at != reader || !self.writes(at, key));
        let lasting: Vec<usize> = before_own.flat_map(|&at| written_by(at)).collect();
        let doubtful: Vec<usize> = others
            .filter(|at| !order.contains(at))
            .flat_map(written_by)
            .collect();
        is_merge(foreign, &lasting, &doubtful, !own.is_empty())
    }
}

/// True if `list` interleaves a prefix of `lasting` (the committed appends, in order) with values
/// from `doubtful` (the appends that may have been rolled back). Each doubtful append may appear at
/// most once, at any position. With `needs_all`, the prefix must be the whole of `lasting`.
fn is_merge(list: &[usize], lasting: &[usize], doubtful: &[usize], needs_all: bool) -> bool {
    let Some((first, rest)) = list.split_first() else {
        return lasting.is_empty() || !needs_all;
    };
    (lasting.first() == Some(first) && is_merge(rest, &lasting[1..], doubtful, needs_all))
        || doubtful
            .iter()
            .position(|value| value == first)
            .is_some_and(|at| {
                is_merge(
                    rest,
                    lasting,
                    &[&doubtful[..at], &doubtful[at + 1..]].concat(),
                    needs_all,
                )
            })
}
