//! The commands of the workload, and the way to learn which of them a store accepts.
//!
//! Every value is a number that only one call writes, and every increment adds a number of its own.
//! So a reply shows which calls took effect, and a wrong one is unlikely to look right by chance.

use std::fmt;
use std::sync::Arc;

use quorate_protocols::values::bytes::Bytes;
use quorate_protocols::values::transaction::{Action, Batch, Condition, Expiry};
use quorate_server::served::Command;
use quorate_server::settings::profile::{Deduplication, Profile};

/// The factor between the number of a call and the value that it writes. Increments fit between two
/// such values.
const VALUE_STEP: i64 = 1_000_000;
/// The name of the only key of a store that has no `GET`: a log, or a resource.
const ONLY_KEY: &str = "log";
/// The number of items that a client reads from a log at a time.
pub(super) const PAGE: u32 = 40;
/// The consistency levels that stores are asked about.
const LEVELS: [&str; 7] = [
    "@ONE", "@TWO", "@QUORUM", "@ALL", "@CURRENT", "@CACHED", "@STALE",
];

/// A kind of command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verb {
    Get,
    Set,
    Delete,
    /// A compare-and-set that expects the last value that any client has seen.
    Swap,
    /// `SET NX`.
    Create,
    Add,
    Append,
    /// A read of a log, from this position on.
    Page(u64),
    /// The client's next call, in a protocol of your own.
    Own,
}

impl Verb {
    const OF_STORES: [Self; 7] = [
        Self::Get,
        Self::Set,
        Self::Delete,
        Self::Swap,
        Self::Create,
        Self::Add,
        Self::Append,
    ];

    pub(super) fn is_read(self) -> bool {
        matches!(self, Self::Get | Self::Page(_))
    }
}

/// A way to send a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Form {
    pub(super) verb: Verb,
    /// The key's suffix, such as `@QUORUM`. It is empty for the default level.
    pub(super) level: &'static str,
    /// True if the client first gets a request id, with which it can retry the command.
    pub(super) has_id: bool,
}

impl Form {
    pub(super) fn plain(verb: Verb) -> Self {
        Self::at(verb, "")
    }

    fn at(verb: Verb, level: &'static str) -> Self {
        let has_id = false;
        Self {
            verb,
            level,
            has_id,
        }
    }
}

impl fmt::Display for Form {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = match self.verb {
            Verb::Get => "GET",
            Verb::Set => "SET",
            Verb::Delete => "DEL",
            Verb::Swap => "CAS",
            Verb::Create => "SETNX",
            Verb::Add => "INCRBY",
            Verb::Append => "RPUSH",
            Verb::Page(_) => "LRANGE",
            Verb::Own => "CALL",
        };
        let id = if self.has_id { "+id" } else { "" };
        write!(f, "{name}{}{id}", self.level)
    }
}

/// The use of a key, which decides its commands and the promise that holds for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Class {
    /// The key has the strongest guarantee that the store gives.
    Strongest,
    /// Commands come as transactions, which carry a time, so the key can expire.
    Timed,
    /// Commands come at the weaker levels of a store that also has a linearizable one.
    Levelled,
    /// The key is the only one of a store without `GET`.
    Only,
}

/// A key of the workload.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key {
    pub(super) number: u64,
    pub(super) class: Class,
    /// The bytes by which one value in three is padded. A key with padding gets no increments.
    pub(super) padding: usize,
}

impl Key {
    /// The text of a value of this key.
    pub(super) fn text(self, value: i64) -> String {
        let padding = if value % 3 == 0 { self.padding } else { 0 };
        value.to_string() + &"-".repeat(padding)
    }

    /// The value with this text. A text that no client can have written gives -1.
    pub(super) fn value(self, text: &str) -> i64 {
        let value = text.trim_end_matches('-').parse().ok();
        value.filter(|it| self.text(*it) == text).unwrap_or(-1)
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.class {
            Class::Only => f.write_str(ONLY_KEY),
            Class::Strongest | Class::Timed | Class::Levelled => write!(f, "k{}", self.number),
        }
    }
}

/// A command of the workload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Operation {
    pub(super) form: Form,
    pub(super) key: Key,
    /// A number that no other operation of the run has.
    pub(super) number: u32,
    /// The time to live of the written value, in milliseconds, if it expires.
    pub(super) lifetime_ms: Option<u64>,
    /// The value that a [`Verb::Swap`] expects. The client chooses it when it sends the command.
    pub(super) expected: Option<i64>,
}

impl Operation {
    pub(super) fn new(form: Form, key: Key, number: u32) -> Self {
        Self {
            form,
            key,
            number,
            lifetime_ms: None,
            expected: None,
        }
    }

    /// The value that the operation writes if it succeeds, unless that depends on the previous one.
    pub(super) fn written(&self) -> Option<i64> {
        match self.form.verb {
            Verb::Set | Verb::Swap | Verb::Create | Verb::Append => {
                Some(i64::from(self.number) * VALUE_STEP)
            }
            Verb::Get | Verb::Delete | Verb::Add | Verb::Page(_) | Verb::Own => None,
        }
    }

    /// The command to send. That of [`Verb::Own`] still lacks its text.
    pub(super) fn command(&self) -> Command {
        let key = format!("{}{}", self.key, self.form.level);
        let value = self.written().map(|it| self.key.text(it));
        let value = value.unwrap_or_default();
        let expected = self.expected.map(|it| self.key.text(it));
        if self.key.class == Class::Timed {
            let step = (bytes(&key), self.action(&value, expected));
            return Command::Batch(Batch::new(0, Arc::new([Arc::from([step])])));
        }
        match self.form.verb {
            Verb::Get => Command::Get { key },
            Verb::Set => Command::Set { key, value },
            Verb::Delete => Command::Delete { key },
            Verb::Swap | Verb::Create => Command::CompareAndSwap {
                key,
                expected,
                new: value,
            },
            Verb::Add => Command::Add {
                key,
                by: self.number.into(),
            },
            Verb::Append => Command::Append { key, value },
            Verb::Page(first) => Command::Page {
                key,
                first,
                count: PAGE,
            },
            Verb::Own => Command::Call(value),
        }
    }

    fn action(&self, value: &str, expected: Option<String>) -> Action {
        let set = |condition| Action::Set {
            value: bytes(value),
            condition,
            expiry: self.lifetime_ms.map_or(Expiry::Never, Expiry::In),
        };
        match self.form.verb {
            Verb::Set => set(Condition::Always),
            Verb::Swap | Verb::Create => {
                set(expected.map_or(Condition::Absent, |it| Condition::Equals(bytes(&it))))
            }
            Verb::Delete => Action::Delete(Condition::Always),
            // The others are never sent for a key that can expire.
            Verb::Get | Verb::Add | Verb::Append | Verb::Page(_) | Verb::Own => Action::Get,
        }
    }
}

fn bytes(text: &str) -> Bytes {
    Bytes::from(text.as_bytes())
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.form, self.key)?;
        if let Some(expected) = self.expected {
            write!(f, " {expected}")?;
        }
        if let Some(value) = self.written() {
            write!(f, " {value}")?;
        } else if self.form.verb == Verb::Add {
            write!(f, " {}", self.number)?;
        }
        self.lifetime_ms.map_or(Ok(()), |ms| write!(f, " PX {ms}"))
    }
}

/// The commands that a store accepts, for each class of keys that it has. The first class is the
/// default one. Among the forms of one verb, the first is the one that an ordinary client sends.
#[derive(Clone, Debug)]
pub(super) struct Repertoire(pub(super) Vec<(Class, Vec<Form>)>);

impl Repertoire {
    /// The calls of a protocol of your own.
    pub(super) fn own() -> Self {
        Self(vec![(Class::Only, vec![Form::plain(Verb::Own)])])
    }

    /// Offers a store every form of every command. `accepts` tells whether the store takes a
    /// command, and `has_level` whether it knows a consistency level of this name.
    pub(super) fn ask(
        profile: Profile,
        accepts: &dyn Fn(Command) -> bool,
        has_level: &dyn Fn(&str) -> bool,
    ) -> Self {
        let accepted = |verbs: &[Verb], level| -> Vec<Form> {
            let key = Key {
                number: 0,
                class: Class::Only,
                padding: 0,
            };
            let forms = verbs.iter().map(|verb| Form::at(*verb, level));
            let is_accepted = |form: &Form| accepts(Operation::new(*form, key, 1).command());
            forms.filter(is_accepted).collect()
        };
        let suffixes = profile.suffixes;
        let mut strongest = accepted(&Verb::OF_STORES, suffixes.linearizable);
        if !strongest.iter().any(|form| form.verb == Verb::Get) {
            return Self(vec![(Class::Only, strongest)]);
        }
        if profile.deduplication != Deduplication::None {
            let writes = accepted(&Verb::OF_STORES[1..], "");
            let has_id = true;
            strongest.extend(writes.into_iter().map(|form| Form { has_id, ..form }));
        }
        let plain = [Verb::Get, Verb::Set, Verb::Delete];
        let levels = LEVELS.into_iter().filter(|level| has_level(&level[1..]));
        let at_levels = levels.flat_map(|level| accepted(&plain, level));
        let mut others = Vec::new();
        if suffixes.linearizable.is_empty() {
            strongest.extend(at_levels);
        } else {
            // Quorum reads are linearizable too, on a key that is written only with agreement.
            strongest.push(Form::at(Verb::Get, suffixes.quorum));
            let forms = accepted(&plain, "").into_iter().chain(at_levels);
            others.push((Class::Levelled, forms.collect()));
        }
        if profile.has_keyspace() {
            // An increment keeps the deadline but changes the value, by which the check of the
            // history recognises an expiry.
            let forms = strongest.iter().filter(|form| form.verb != Verb::Add);
            others.push((Class::Timed, forms.copied().collect()));
        }
        Self([vec![(Class::Strongest, strongest)], others].concat())
    }

    /// The ordinary form of a verb for keys of this class, if the store has the verb.
    pub(super) fn form(&self, class: Class, verb: Verb) -> Option<Form> {
        let (_, forms) = self.0.iter().find(|(other, _)| *other == class)?;
        forms.iter().find(|form| form.verb == verb).copied()
    }

    /// A key of the default class.
    pub(super) fn key(&self, number: u64) -> Key {
        let class = self.0[0].0;
        Key {
            number: if class == Class::Only { 0 } else { number },
            class,
            padding: 0,
        }
    }

    /// The ordinary form of a write.
    pub(super) fn write(&self) -> Form {
        let write = self.0[0].1.iter().find(|form| !form.verb.is_read());
        *write.expect("every store accepts some write")
    }
}
