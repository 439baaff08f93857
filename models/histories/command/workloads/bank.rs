//! The model `bank`.

use std::collections::{BTreeMap, BTreeSet};

use quorate_histories::Verdict;

use super::{by_key, refute};
use crate::error::ModelError;
use crate::history::{History, Record};
use crate::invariants::bank::{self, Balance, Bank, Fault};
use crate::models::unknown;
use crate::report::{Finding, Report, counted, listed};
use crate::value::{UnexpectedValue, Value};

/// Assigns a number to each account. The names are owned rather than borrowed from the history,
/// because a read that returns a list names its accounts only by position.
#[derive(Default)]
struct Accounts {
    numbers: BTreeMap<Value, usize>,
    names: Vec<Value>,
}

impl Accounts {
    fn number(&mut self, name: &Value) -> usize {
        *self.numbers.entry(name.clone()).or_insert_with(|| {
            self.names.push(name.clone());
            self.names.len() - 1
        })
    }

    fn balances(&mut self, value: &Value) -> Result<Vec<Balance>, UnexpectedValue> {
        let mut balance = |name: &Value, amount: &Value| {
            let amount = amount
                .present()
                .map(|it| it.integer("an integer as a balance"));
            Ok(Balance {
                account: self.number(name),
                amount: amount.transpose()?,
            })
        };
        if let Some(entries) = value.entries() {
            let entries = entries.iter();
            return entries
                .map(|(name, amount)| balance(name, amount))
                .collect();
        }
        let amounts = (0..).zip(value.items("a map from accounts to balances")?);
        let balances = amounts.map(|(name, amount)| balance(&Value::Integer(name), amount));
        balances.collect()
    }
}

/// The operations on one bank.
#[derive(Default)]
struct Ledger {
    accounts: Accounts,
    /// The accounts that transfers name.
    named: BTreeSet<usize>,
    reads: Vec<Vec<Balance>>,
    /// The record of each read.
    read_records: Vec<usize>,
}

impl Ledger {
    fn add(&mut self, index: usize, record: &Record) -> Result<(), ModelError> {
        match (record.function.name(), record.result()) {
            ("read" | "get", None) => {}
            ("read" | "get", Some(result)) => {
                self.reads.push(self.accounts.balances(result)?);
                self.read_records.push(index);
            }
            ("transfer", _) => {
                for end in ["from", "to"] {
                    let expected = || record.argument.is_not("a map with from, to and amount");
                    let name = record.argument.field(end).ok_or_else(expected)?;
                    self.named.insert(self.accounts.number(name));
                }
            }
            (_, _) => return unknown(record, "read or transfer"),
        }
        Ok(())
    }

    /// The accounts that may exist, and the total that every read must show. `--initial` may give
    /// the total, or both. By default the total is the most frequent one, and the accounts are
    /// those that a transfer names or that at least half of the reads show.
    fn bank(&mut self, initial: &Value, allows_negative: bool) -> Result<Bank, UnexpectedValue> {
        let mut accounts = &bank::usual_accounts(&self.reads) | &self.named;
        let total = if let Value::Integer(total) = initial {
            i128::from(*total)
        } else if *initial == Value::Nil {
            // If there is no usual total, every read has a nil balance and no total is compared. So
            // any number will do.
            bank::usual_total(&self.reads).unwrap_or(0)
        } else {
            let expected = || initial.is_not("a total or a map of balances for --initial");
            let balances = self.accounts.balances(initial).map_err(|_| expected())?;
            accounts = balances.iter().map(|balance| balance.account).collect();
            bank::total(&balances).ok_or_else(expected)?
        };
        Ok(Bank {
            accounts,
            total,
            allows_negative,
        })
    }

    /// One finding for each kind of fault, with the first read that has it.
    fn findings(&self, bank: &Bank) -> Vec<Finding> {
        let mut findings: BTreeMap<usize, Finding> = BTreeMap::new();
        let mut totals = BTreeSet::new();
        for (read, &record) in self.reads.iter().zip(&self.read_records) {
            for fault in bank.faults(read) {
                let gravity = match fault {
                    Fault::WrongTotal(total) => {
                        totals.insert(total);
                        0
                    }
                    Fault::Negative(_) => 1,
                    Fault::Nil(_) => 2,
                    Fault::Unexpected(_) => 3,
                };
                let first = || self.finding(bank, fault, read, record);
                findings.entry(gravity).or_insert_with(first).count += 1;
            }
        }
        if let (Some(finding), Some(lowest), Some(highest)) =
            (findings.get_mut(&0), totals.first(), totals.last())
            && lowest != highest
        {
            let summary = &finding.summary;
            finding.summary = format!("{summary}; the wrong totals go from {lowest} to {highest}");
        }
        findings.into_values().collect()
    }

    fn finding(&self, bank: &Bank, fault: Fault, read: &[Balance], record: usize) -> Finding {
        let names = &self.accounts.names;
        let (name, summary, remark) = match fault {
            Fault::WrongTotal(total) => {
                let shown = read.iter().map(|balance| balance.account).collect();
                let absent = bank.accounts.difference(&shown);
                let absent: Vec<_> = absent.map(|&account| &names[account]).collect();
                let more = if total < bank.total { "little" } else { "much" };
                let mut remark = format!(
                    "adds up to {total}, {} too {more}",
                    total.abs_diff(bank.total)
                );
                if !absent.is_empty() {
                    remark = format!("{remark}; accounts that it lacks: {}", listed(&absent));
                }
                let summary = format!("the balances must add up to {}", bank.total);
                ("wrong-total", summary, remark)
            }
            Fault::Negative(Balance { account, amount }) => (
                "negative-balance",
                "no account may be overdrawn, unless --negative-balances allows it".into(),
                format!("account {} has {}", names[account], amount.unwrap_or(0)),
            ),
            Fault::Nil(account) => (
                "nil-balance",
                "every account must have a balance".into(),
                format!("account {} has nil", names[account]),
            ),
            Fault::Unexpected(account) => {
                let known: Vec<_> = bank.accounts.iter().map(|&at| &names[at]).collect();
                (
                    "unexpected-account",
                    format!("the accounts are {}", listed(&known)),
                    format!("has account {}", names[account]),
                )
            }
        };
        Finding {
            name: name.into(),
            summary,
            operations: vec![record],
            remarks: vec![remark],
            ..Finding::default()
        }
    }
}

pub(crate) fn check<'a>(
    history: &'a History,
    initial: &Value,
    allows_negative: bool,
) -> Result<Report<'a>, ModelError> {
    let records = &history.records;
    let mut report = Report::new(history, "bank", "balanced");
    let mut totals = BTreeSet::new();
    let mut most_reads = 0;
    for part in by_key(records) {
        let mut ledger = Ledger::default();
        for &index in &part {
            let added = ledger.add(index, &records[index]);
            added.map_err(|error| error.at(records[index].place()))?;
        }
        let bank = ledger.bank(initial, allows_negative)?;
        totals.extend(
            ledger
                .reads
                .iter()
                .find_map(|read| bank::total(read))
                .and(Some(bank.total)),
        );
        most_reads = most_reads.max(ledger.reads.len());
        for mut finding in ledger.findings(&bank) {
            finding.key = records[part[0]].key.clone();
            refute(&mut report, finding);
        }
    }
    if *initial == Value::Nil && !totals.is_empty() {
        let totals = listed(&Vec::from_iter(totals));
        if most_reads == 1 && report.verdict == Verdict::Valid {
            report.declare_vacuous(format!(
                "{} shows a total of {totals}, and nothing tells the right one: give --initial",
                counted(1, "read")
            ));
        } else {
            report.remarks.push(format!(
                "the total was taken to be {totals}, which the most reads show; --initial sets it"
            ));
        }
    }
    Ok(report)
}
