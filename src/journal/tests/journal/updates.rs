//! An update is stored even if `==` does not see it.

use std::cell::Cell;
use std::cmp::Ordering;
use std::hash::{Hash, Hasher};

use quorate_journal::Start;
use quorate_machine::{Data, Durable, Map, Seq, state};
use serde::{Deserialize, Serialize, Serializer};

use crate::disk::Disk;

thread_local! {
    static ENCODED: Cell<usize> = const { Cell::new(0) };
}

/// Is compared by its id alone, and counts its encodings.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Account {
    id: u32,
    #[serde(serialize_with = "counted")]
    sum: i64,
}

fn counted<T: Serialize, S: Serializer>(value: &T, serializer: S) -> Result<S::Ok, S::Error> {
    ENCODED.set(ENCODED.get() + 1);
    value.serialize(serializer)
}

impl Ord for Account {
    fn cmp(&self, other: &Self) -> Ordering {
        self.id.cmp(&other.id)
    }
}

impl PartialOrd for Account {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Account {
    fn eq(&self, other: &Self) -> bool {
        self.id == other.id
    }
}

impl Eq for Account {}

impl Hash for Account {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.id.hash(hasher);
    }
}

impl Data for Account {}

state! {
    #[derive(Default)]
    struct Bank {
        plain: Account,
        list: Vec<Account>,
        #[serde(serialize_with = "counted")]
        own_encoding: Account,
        values: Map<u32, Account>,
        keys: Map<Account, ()>,
        log: Seq<Account>,
        optional: Option<(Map<u32, Account>, Seq<Account>)>,
        nested: Map<u8, Map<u32, Account>>,
    }
}

fn account(id: u32, sum: i64) -> Account {
    Account { id, sum }
}

fn filled(size: u32) -> Bank {
    let accounts = || (0..size).map(|id| account(id, 0));
    let values: Map<_, _> = (0..).zip(accounts()).collect();
    Bank {
        list: vec![account(0, 0)],
        keys: accounts().map(|key| (key, ())).collect(),
        log: accounts().collect(),
        optional: Some((values.clone(), accounts().collect())),
        nested: Map::from_iter([(0, Map::new()), (1, values.clone())]),
        values,
        ..Bank::default()
    }
}

fn replace_last(log: &mut Seq<Account>) {
    let last = log.pop_back().unwrap();
    log.push(account(last.id, 7));
}

const UPDATES: [fn(&mut Bank); 9] = [
    |bank| bank.plain.sum = 7,
    |bank| bank.list[0].sum = 7,
    |bank| bank.own_encoding.sum = 7,
    |bank| bank.values.entry_or_default(1).sum = 7,
    |bank| {
        bank.keys.remove(&account(1, 0));
        bank.keys.insert(account(1, 7), ());
    },
    |bank| replace_last(&mut bank.log),
    |bank| bank.optional.as_mut().unwrap().0.entry_or_default(1).sum = 7,
    |bank| replace_last(&mut bank.optional.as_mut().unwrap().1),
    |bank| bank.nested.entry_or_default(1).entry_or_default(1).sum = 7,
];

#[test]
fn an_update_that_equals_the_old_value_is_recovered() {
    // With a growth of 0, the update is followed by a snapshot.
    for (size, growth) in [(2, 0), (2, u64::MAX), (17, u64::MAX), (300, u64::MAX)] {
        for (index, update) in UPDATES.iter().enumerate() {
            let disk = Disk::default();
            let (mut journal, empty) = disk.open::<Bank>(Start::Bootstrap).unwrap();
            let old = filled(size);
            journal.commit(&old.changes_since(&empty), &old).unwrap();
            let mut new = old.clone();
            update(&mut new);
            assert_eq!(new, old);
            journal.set_growth(growth);
            journal.commit(&new.changes_since(&old), &new).unwrap();
            disk.run_jobs();
            let (_, recovered) = disk.open::<Bank>(Start::Recover).unwrap();
            let is_same = format!("{recovered:?}") == format!("{new:?}");
            assert!(is_same, "update {index} of {size}");
            assert_eq!(recovered.changes_since(&new), []);
        }
    }
}

#[test]
fn a_collection_that_a_step_has_not_touched_is_not_encoded() {
    let old = filled(5_000);
    let mut new = old.clone();
    new.values.entry_or_default(1).sum = 7;
    new.nested.entry_or_default(0).insert(0, account(0, 7));
    replace_last(&mut new.log);
    ENCODED.set(0);
    assert_eq!(new.changes_since(&old).len(), 4);
    assert!(ENCODED.get() < 30, "{}", ENCODED.get());
}
