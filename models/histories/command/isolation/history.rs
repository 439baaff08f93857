//! Transactions as callers give them, and the compact form in which they are kept.

use std::collections::HashMap;
use std::error::Error;
use std::fmt::{self, Display};

use foldhash::fast::FixedState;

/// A step of a transaction: a key, then a value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Access {
    /// Appends to a list.
    Append(usize, usize),
    /// Writes a register.
    Write(usize, usize),
    /// Reads a whole list, or the value of a register if it has one.
    Read(usize, Vec<usize>),
}

/// The end of a transaction, as its client saw it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The transaction committed, and returned at this time.
    Committed(usize),
    /// The transaction has no effect.
    Aborted,
    /// The transaction may commit at any time, or never.
    Unknown,
}

/// A transaction. Its reads count only if it is known to have committed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transaction {
    /// The steps, in order.
    pub accesses: Vec<Access>,
    /// The client, if it is known. A call before the return of the client's last committed
    /// transaction begins a new session.
    pub client: Option<usize>,
    /// The time of the call, in any unit. Another client's transaction that returns at this same
    /// time counts as concurrent.
    pub called_at: usize,
    /// The end of the transaction, as its client saw it.
    pub outcome: Outcome,
}

/// A transaction that makes a history impossible to check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Malformed {
    /// The index of the transaction.
    pub transaction: usize,
    /// The rule that the transaction breaks.
    pub expected: &'static str,
}

impl Display for Malformed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "transaction {}: expected {}",
            self.transaction, self.expected
        )
    }
}

impl Error for Malformed {}

pub(super) type Map<K, V> = HashMap<K, V, FixedState>;

/// The index that stands for "none". Tables hold indices in 32 bits, which halves their size.
pub(super) const NONE: u32 = u32::MAX;

/// The limit on the total number of transactions and steps. It keeps the indices of the nodes and
/// edges of a dependency graph within 32 bits.
const MOST_ITEMS: usize = 1 << 28;

pub(super) fn narrow(index: usize) -> u32 {
    u32::try_from(index).expect("the size of a history is limited")
}

#[derive(Clone, Copy)]
enum Action {
    Write(usize),
    ReadOne(usize),
    /// A read of the first values of one of [`History::lists`].
    ReadPrefix {
        list: u32,
        length: u32,
    },
}

/// A write, or a read of a committed transaction.
#[derive(Clone, Copy)]
pub(super) struct Step {
    pub(super) transaction: u32,
    /// The next step on the same key.
    next: u32,
    action: Action,
}

impl Step {
    pub(super) fn written(&self) -> Option<usize> {
        match self.action {
            Action::Write(value) => Some(value),
            Action::ReadOne(_) | Action::ReadPrefix { .. } => None,
        }
    }
}

pub(super) struct Key {
    pub(super) name: usize,
    /// Whether the key holds a list rather than a register. None if no transaction writes the key.
    pub(super) is_list: Option<bool>,
    first_step: u32,
    last_step: u32,
    /// The index in `History::lists` of the list that holds this key's latest read of several
    /// values.
    list: u32,
}

/// A transaction without its steps.
pub(super) struct Header {
    pub(super) called_at: usize,
    pub(super) outcome: Outcome,
    pub(super) client: u32,
}

impl Header {
    pub(super) fn returned_at(&self) -> Option<usize> {
        match self.outcome {
            Outcome::Committed(time) => Some(time),
            Outcome::Aborted | Outcome::Unknown => None,
        }
    }

    /// A guess of the time at which the transaction took effect.
    pub(super) fn likely_time(&self) -> usize {
        self.called_at
            .midpoint(self.returned_at().unwrap_or(self.called_at))
    }
}

/// Transactions, numbered from 0 as they are added. Reads of a list that are prefixes of each other
/// share one copy, so the size depends on the number of steps and not on the length of the reads.
#[derive(Default)]
pub struct History {
    pub(super) headers: Vec<Header>,
    pub(super) keys: Vec<Key>,
    pub(super) initial: Vec<usize>,
    steps: Vec<Step>,
    lists: Vec<Vec<usize>>,
    values_in_lists: usize,
    key_indices: Map<usize, u32>,
    client_indices: Map<usize, u32>,
}

impl History {
    /// An empty history in which a read of a key that nobody has written returns `initial`.
    /// By default lists are empty at first, and registers have no value.
    pub fn starting_with(initial: Vec<usize>) -> Self {
        Self {
            initial,
            ..Self::default()
        }
    }

    /// Adds a transaction.
    ///
    /// # Errors
    ///
    /// The transaction returns before its call, uses a list as a register or a register as a list,
    /// or takes the history to 2^28 transactions and steps. The history may then hold a part of the
    /// transaction, and must not be used further.
    pub fn push(&mut self, transaction: &Transaction) -> Result<(), Malformed> {
        let at = self.headers.len();
        let malformed = |expected| {
            Err(Malformed {
                transaction: at,
                expected,
            })
        };
        if matches!(transaction.outcome, Outcome::Committed(time) if time < transaction.called_at) {
            return malformed("a return after the call");
        }
        if self.size() + transaction.accesses.len() >= MOST_ITEMS {
            return malformed("fewer than 2^28 transactions and steps");
        }
        let unused = narrow(self.client_indices.len());
        let client = transaction
            .client
            .map(|name| *self.client_indices.entry(name).or_insert(unused));
        self.headers.push(Header {
            called_at: transaction.called_at,
            outcome: transaction.outcome,
            client: client.unwrap_or(NONE),
        });
        for access in &transaction.accesses {
            let (Access::Append(name, _) | Access::Write(name, _) | Access::Read(name, _)) =
                *access;
            let key = self.key_index(name);
            let action = match access {
                Access::Read(..) if self.headers[at].returned_at().is_none() => continue,
                Access::Read(_, values) => self.share(key, values),
                Access::Append(_, value) | Access::Write(_, value) => {
                    let is_list = matches!(access, Access::Append(..));
                    if self.keys[key].is_list.replace(is_list) == Some(!is_list) {
                        return malformed("either appends or writes of a key, not both");
                    }
                    Action::Write(*value)
                }
            };
            let index = narrow(self.steps.len());
            match std::mem::replace(&mut self.keys[key].last_step, index) {
                NONE => self.keys[key].first_step = index,
                last => self.steps[last as usize].next = index,
            }
            self.steps.push(Step {
                transaction: narrow(at),
                next: NONE,
                action,
            });
        }
        Ok(())
    }

    /// An estimate of the memory that the history and a check of it take, before any search.
    /// A caller that adds transactions under a limit can stop as soon as this exceeds the limit.
    pub fn bytes_to_check(&self) -> usize {
        // Each item has entries in a few tables, and nodes or edges in a graph. The factors cover
        // the measured peak on lists when all levels are examined.
        165 * self.headers.len()
            + 100 * self.steps.len()
            + 160 * self.keys.len()
            + 48 * self.lists.len()
            + 12 * self.values_in_lists
    }

    /// The number of transactions and steps.
    pub(super) fn size(&self) -> usize {
        self.headers.len() + self.steps.len()
    }

    fn key_index(&mut self, name: usize) -> usize {
        *self.key_indices.entry(name).or_insert_with(|| {
            self.keys.push(Key {
                name,
                is_list: None,
                first_step: NONE,
                last_step: NONE,
                list: NONE,
            });
            narrow(self.keys.len() - 1)
        }) as usize
    }

    fn share(&mut self, key: usize, values: &[usize]) -> Action {
        match *values {
            [] => {
                return Action::ReadPrefix {
                    list: NONE,
                    length: 0,
                };
            }
            [value] => return Action::ReadOne(value),
            _ => {}
        }
        let key = &mut self.keys[key];
        let agrees = |list: &Vec<usize>| list.starts_with(values) || values.starts_with(list);
        if !self.lists.get(key.list as usize).is_some_and(agrees) {
            key.list = narrow(self.lists.len());
            self.lists.push(Vec::new());
        }
        let list = &mut self.lists[key.list as usize];
        let more = values.get(list.len()..).unwrap_or_default();
        self.values_in_lists += more.len();
        list.extend(more);
        Action::ReadPrefix {
            list: key.list,
            length: narrow(values.len()),
        }
    }

    /// The steps on a key, by transaction and then in their order.
    pub(super) fn steps_on(&self, key: &Key) -> impl Iterator<Item = &Step> {
        let first = self.steps.get(key.first_step as usize);
        std::iter::successors(first, |step| self.steps.get(step.next as usize))
    }

    /// The values that a step read. None for a write.
    pub(super) fn read_by<'a>(&'a self, step: &'a Step) -> Option<&'a [usize]> {
        match &step.action {
            Action::Write(_) => None,
            Action::ReadOne(value) => Some(std::slice::from_ref(value)),
            Action::ReadPrefix { length: 0, .. } => Some(&[]),
            Action::ReadPrefix { list, length } => {
                Some(&self.lists[*list as usize][..*length as usize])
            }
        }
    }

    pub(super) fn header(&self, transaction: u32) -> &Header {
        &self.headers[transaction as usize]
    }

    /// For each transaction, the committed one before it in its session, or [`NONE`].
    pub(super) fn session_predecessors(&self) -> Vec<u32> {
        let mut by_call: Vec<u32> = (0..narrow(self.headers.len())).collect();
        by_call.sort_by_key(|&at| self.header(at).called_at);
        let mut latest = vec![NONE; self.client_indices.len()];
        let mut predecessors = vec![NONE; self.headers.len()];
        for at in by_call {
            let header = self.header(at);
            let Some(latest) = latest.get_mut(header.client as usize) else {
                continue;
            };
            if *latest != NONE && self.header(*latest).returned_at() <= Some(header.called_at) {
                predecessors[at as usize] = *latest;
            }
            if header.returned_at().is_some() {
                *latest = at;
            }
        }
        predecessors
    }
}
