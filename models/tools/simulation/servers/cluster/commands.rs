//! The commands of the workload, and the way to learn which of them a store accepts.
//!
//! The [verbs](Verb) and their values are those of the simulation of machines. This module adds
//! the forms of the Redis port: request ids, consistency levels, times to live, and transactions.

use std::fmt;

pub(super) use quorate_common_models::workload::Verb;
use quorate_protocols::values::kv;
use quorate_server::ports::redis::simulated::command_of;
use quorate_server::served::Command;
use quorate_server::settings::profile::{Deduplication, Profile, Writes};

/// The name of the only key of a store that has no `GET`: a log, or a resource.
const ONLY_KEY: &str = "log";
/// The padding of the values of a resource, in bytes. A resource takes few writes, so they have to
/// exceed a disk sector for a power cut to tear any.
const RESOURCE_PADDING: usize = 600;
/// The number of items that a client reads from a log at a time.
pub(super) const PAGE: u32 = 40;
/// The consistency levels that stores are asked about.
const LEVELS: [&str; 7] = [
    "@ONE", "@TWO", "@QUORUM", "@ALL", "@CURRENT", "@CACHED", "@STALE",
];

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
            Verb::Replace => "SETXX",
            Verb::Exchange => "GETSET",
            Verb::Add => "INCRBY",
            Verb::Increment => "INCR",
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
    /// Most writes give the key a time to live.
    Timed,
    /// The key has a twin, and each call is a transaction that does the same to both. So the two
    /// replies must be equal. A compare-and-set is made of `WATCH`, a read, and such a transaction.
    Paired,
    /// The last write wins, and commands come at any of the store's consistency levels.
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
    /// The key of [`Class::Only`], in a store that takes these commands.
    pub(super) fn only(forms: &[Form]) -> Self {
        let is_resource = forms.iter().any(|form| form.verb == Verb::Set);
        Self {
            number: 0,
            class: Class::Only,
            padding: if is_resource { RESOURCE_PADDING } else { 0 },
        }
    }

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
            Class::Paired => write!(f, "pair{}", self.number),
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
        self.form.verb.written(self.number)
    }

    /// The amount that the operation adds, if its verb [adds](Verb::adds).
    pub(super) fn amount(&self) -> i64 {
        self.form.verb.amount(self.number)
    }

    /// The operation as the oracles know it, without its padding. A log has no such operations.
    pub(super) fn on_store(&self) -> Option<kv::Operation> {
        let expected = self.expected.map(|it| it.to_string());
        self.form
            .verb
            .operation(self.key.to_string(), self.number, 0, expected)
    }

    /// True if the operation's command has an option for a time to live.
    pub(super) fn can_expire(&self) -> bool {
        self.key.class == Class::Timed && self.written().is_some() && self.form.verb != Verb::Swap
    }

    /// True if the client first watches and reads the key, and writes only if it finds the expected
    /// value.
    pub(super) fn watches(&self) -> bool {
        self.key.class == Class::Paired && self.form.verb == Verb::Swap
    }

    /// The requests with which an operation that [watches](Self::watches) begins.
    pub(super) fn watch(&self) -> Vec<Words> {
        let [key, twin] = self.twins();
        vec![words(["WATCH", &key, &twin]), words(["GET", &key])]
    }

    /// The requests that carry the operation out. The reply to the last one has its outcome.
    pub(super) fn requests(&self, request_id: Option<&str>) -> Vec<Words> {
        let once = request_id.map_or_else(Words::new, |id| words(["ONCE", id]));
        if self.key.class != Class::Paired {
            return vec![[once, self.request(&self.key_with_level())].concat()];
        }
        let [first, second] = self.twins().map(|key| self.request(&key));
        let exec = [once, words(["EXEC"])].concat();
        vec![words(["MULTI"]), first, second, exec]
    }

    /// The key as the command names it.
    pub(super) fn key_with_level(&self) -> String {
        format!("{}{}", self.key, self.form.level)
    }

    fn twins(&self) -> [String; 2] {
        [self.key.to_string(), format!("{}.twin", self.key)]
    }

    /// The command on one key. That of [`Verb::Own`] still lacks its text.
    fn request(&self, key: &str) -> Words {
        let written = self.written().map(|it| self.key.text(it));
        let value = &written.unwrap_or_default();
        let expected = self.expected.map(|it| self.key.text(it));
        let mut request = match (self.form.verb, expected) {
            (Verb::Get, _) => words(["GET", key]),
            (Verb::Set, _) => words(["SET", key, value]),
            (Verb::Swap, _) if self.watches() => words(["SET", key, value]),
            (Verb::Swap, Some(expected)) => words(["CAS", key, &expected, value]),
            (Verb::Swap, None) => words(["SETNX", key, value]),
            (Verb::Create, _) => words(["SET", key, value, "NX"]),
            (Verb::Replace, _) => words(["SET", key, value, "XX"]),
            (Verb::Exchange, _) if self.lifetime_ms.is_none() => words(["GETSET", key, value]),
            (Verb::Exchange, _) => words(["SET", key, value, "GET"]),
            (Verb::Delete, _) => words(["DEL", key]),
            (Verb::Add, _) => words(["INCRBY", key, &self.amount().to_string()]),
            (Verb::Increment, _) => words(["INCR", key]),
            (Verb::Append, _) => words(["RPUSH", key, value]),
            (Verb::Page(first), _) => {
                let last = first + u64::from(PAGE) - 1;
                words(["LRANGE", key, &first.to_string(), &last.to_string()])
            }
            (Verb::Own, _) => words(["CALL"]),
        };
        if let Some(ms) = self.lifetime_ms {
            request.extend(words(["PX", &ms.to_string()]));
        }
        request
    }

    /// The operation's request as the port reads it for a machine without a keyspace. The operation
    /// must have no time to live.
    pub(super) fn command(&self) -> Command {
        let request = self.request(&self.key_with_level());
        let words: Vec<&str> = request.iter().map(String::as_str).collect();
        command_of(words[0], &words[1..]).expect("the port knows the commands of the workload")
    }
}

/// The name and the arguments of a request in Redis's protocol.
pub(super) type Words = Vec<String>;

pub(super) fn words<const N: usize>(words: [&str; N]) -> Words {
    words.map(String::from).into()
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
            let key = Key::only(&[]);
            let forms = verbs.iter().map(|verb| Form::at(*verb, level));
            let is_accepted = |form: &Form| accepts(Operation::new(*form, key, 1).command());
            forms.filter(is_accepted).collect()
        };
        let mut strongest = accepted(&Verb::OF_STORES, "");
        if !strongest.iter().any(|form| form.verb == Verb::Get) {
            return Self(vec![(Class::Only, strongest)]);
        }
        if profile.deduplication != Deduplication::None {
            let has_id = true;
            let plain = strongest.clone().into_iter();
            strongest.extend(plain.map(|form| Form { has_id, ..form }));
        }
        let plain = [Verb::Get, Verb::Set, Verb::Delete];
        let levels = LEVELS.into_iter().filter(|level| has_level(&level[1..]));
        strongest.extend(levels.flat_map(|level| accepted(&plain, level)));
        if profile.writes == Some(Writes::LastWriteWins) {
            return Self(vec![(Class::Levelled, strongest)]);
        }
        let mut others = Vec::new();
        if profile.has_keyspace() {
            // An increment keeps the deadline but changes the value, by which the check of the
            // history recognises an expiry.
            let forms = strongest.iter().filter(|form| !form.verb.adds());
            others.push((Class::Timed, forms.copied().collect()));
            // The port refuses a request id for a transaction that watches keys.
            let is_retried_watch = |form: &&Form| form.verb == Verb::Swap && form.has_id;
            let forms = strongest.iter().filter(|form| !is_retried_watch(form));
            others.push((Class::Paired, forms.copied().collect()));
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
        let (class, forms) = &self.0[0];
        if *class == Class::Only {
            return Key::only(forms);
        }
        Key {
            number,
            class: *class,
            padding: 0,
        }
    }

    /// The ordinary form of a write.
    pub(super) fn write(&self) -> Form {
        let write = self.0[0].1.iter().find(|form| !form.verb.is_read());
        *write.expect("every store accepts some write")
    }
}
