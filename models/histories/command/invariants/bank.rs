//! Jepsen's bank test: transfers move money between accounts, so every read of all accounts must
//! show the same total. A wrong total reveals a read skew or a lost update (A5A and P4 of Berenson
//! et al., *A critique of ANSI SQL isolation levels*, SIGMOD 1995).
//!
//! Each read is judged alone, in time linear in its size. The check does not ask whether some
//! order of the transfers leads to the balances that a read shows.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// One account, as a read shows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Balance {
    /// The number of the account.
    pub account: usize,
    /// The money in the account, or none if the read gave nil.
    pub amount: Option<i64>,
}

/// The invariant of a bank.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bank {
    /// The accounts that may exist. A read may leave one out, which then counts as empty.
    pub accounts: BTreeSet<usize>,
    /// The sum of all balances.
    pub total: i128,
    /// Whether a transfer may overdraw an account.
    pub allows_negative: bool,
}

/// A way in which a read breaks the invariant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The balances add up to this sum instead of the bank's total.
    WrongTotal(i128),
    /// This account is overdrawn.
    Negative(Balance),
    /// The balance of this account is nil.
    Nil(usize),
    /// The bank has no account of this number.
    Unexpected(usize),
}

/// The sum of the balances, or none if one is nil.
pub fn total(read: &[Balance]) -> Option<i128> {
    let amounts = read.iter().map(|balance| balance.amount.map(i128::from));
    amounts.sum()
}

/// The most frequent total among the reads. In a tie, the total that is shown first wins. None if
/// every read has a nil balance.
pub fn usual_total(reads: &[Vec<Balance>]) -> Option<i128> {
    let totals: Vec<i128> = reads.iter().filter_map(|read| total(read)).collect();
    let mut counts = BTreeMap::new();
    for total in &totals {
        *counts.entry(*total).or_insert(0_usize) += 1;
    }
    totals.into_iter().min_by_key(|sum| Reverse(counts[sum]))
}

/// The accounts that at least half of the reads show.
pub fn usual_accounts(reads: &[Vec<Balance>]) -> BTreeSet<usize> {
    let mut counts = BTreeMap::new();
    for balance in reads.iter().flatten() {
        *counts.entry(balance.account).or_insert(0_usize) += 1;
    }
    counts.retain(|_, count| 2 * *count >= reads.len());
    counts.into_keys().collect()
}

impl Bank {
    /// The faults of one read, at most one of each kind. A read with a nil balance has no total.
    pub fn faults(&self, read: &[Balance]) -> Vec<Fault> {
        let wrong_total = total(read).filter(|total| *total != self.total);
        let lowest = read
            .iter()
            .filter(|balance| !self.allows_negative && balance.amount.is_some_and(i64::is_negative))
            .min_by_key(|balance| balance.amount);
        let nil = read.iter().find(|balance| balance.amount.is_none());
        let unexpected = read
            .iter()
            .find(|balance| !self.accounts.contains(&balance.account));
        let faults = [
            wrong_total.map(Fault::WrongTotal),
            lowest.copied().map(Fault::Negative),
            nil.map(|balance| Fault::Nil(balance.account)),
            unexpected.map(|balance| Fault::Unexpected(balance.account)),
        ];
        faults.into_iter().flatten().collect()
    }
}
