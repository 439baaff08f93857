//! The durable state of an [`AnyMachine`](super::AnyMachine), and the entries of its journal.
//!
//! A journal has no change for a field that still has its default, and the next release may have
//! another default. So the journal, and each of its snapshots, begins with the default itself.

use std::any::Any;
use std::cmp::Ordering;
use std::fmt::Debug;
use std::hash::{Hash, Hasher};
use std::sync::{Arc, Mutex};

use quorate_machine::Durable;
use quorate_machine::encoding::{Unencodable, encode_unchecked};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::value::AnyValue;
use crate::locked;

/// An entry of the journal.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Entry {
    /// The state begins anew, as this default value.
    Start(AnyValue),
    /// One of the machine's own changes.
    Change(AnyValue),
    /// Stands for a snapshot that cannot be encoded. Writing it fails, so the journal is kept.
    #[serde(skip)]
    Unencodable,
}

/// A durable state of any type.
#[derive(Clone, Debug)]
pub struct AnyDurable(Form);

#[derive(Clone, Debug)]
enum Form {
    /// The entries of a journal, from its last start on. Only the machine can decode them.
    Read(Arc<Vec<Entry>>),
    /// The state of a machine that has booted.
    Typed(Arc<Version>),
}

/// A state, with the entries of the latest step that has changed it. Those are encoded in that
/// step, where a failure can still stop the node before anything is stored.
#[derive(Debug)]
struct Version {
    state: Box<dyn Erased>,
    /// The entries are moved out when they are first asked for, so that no state keeps them alive.
    latest: Mutex<Vec<Entry>>,
    /// The count of entries that have led to this state, by which an earlier state is recognised.
    entry_count: usize,
    /// False until the journal begins with the default of this program.
    has_own_start: bool,
}

trait Erased: Any + Debug + Send + Sync {
    /// The entries that give this state, whatever came before them.
    fn all_entries(&self) -> Result<Vec<Entry>, Unencodable>;
}

impl<D: Durable> Erased for D {
    fn all_entries(&self) -> Result<Vec<Entry>, Unencodable> {
        let default = D::default();
        let changes = entries_since(self, &default)?;
        let mut entries = vec![Entry::Start(AnyValue::encoded(default)?)];
        entries.extend(changes);
        Ok(entries)
    }
}

fn entries_since<D: Durable>(new: &D, old: &D) -> Result<Vec<Entry>, Unencodable> {
    let mut entries = Vec::new();
    for change in new.changes_since(old) {
        entries.push(Entry::Change(AnyValue::encoded(change)?));
    }
    Ok(entries)
}

impl AnyDurable {
    /// The state, if the machine has booted and its state has this type.
    pub(super) fn get<D: Durable>(&self) -> Option<&D> {
        match &self.0 {
            Form::Read(_) => None,
            Form::Typed(version) => (&*version.state as &dyn Any).downcast_ref(),
        }
    }

    /// Decodes the journal unless that is done, and returns a copy of the state. The error says
    /// what does not fit.
    pub(super) fn recover<D: Durable>(&mut self) -> Result<D, String> {
        if let Some(state) = self.get::<D>() {
            return Ok(state.clone());
        }
        let entries = self.entries();
        let mut state = D::default();
        let own_start = encode_unchecked(&state);
        let mut has_own_start = false;
        for entry in entries {
            match entry {
                Entry::Start(start) => {
                    has_own_start = *start.bytes() == *own_start;
                    state = start.into_typed()?;
                }
                Entry::Change(change) => state.apply(change.into_typed()?),
                Entry::Unencodable => return Err("the state has no encoding".into()),
            }
        }
        self.0 = Form::Typed(Arc::new(Version {
            state: Box::new(state.clone()),
            latest: Mutex::default(),
            entry_count: self.entry_count(),
            has_own_start,
        }));
        Ok(state)
    }

    /// Takes the state after a step. In a new journal, and after an edit of the default or of the
    /// fields, the first step writes the whole state.
    pub(super) fn advance_to<D: Durable>(&mut self, state: &D) -> Result<(), Unencodable> {
        let has_own_start = matches!(&self.0, Form::Typed(version) if version.has_own_start);
        let latest = match self.get::<D>().filter(|_| has_own_start) {
            Some(old) => entries_since(state, old)?,
            None => state.all_entries()?,
        };
        if !latest.is_empty() {
            self.0 = Form::Typed(Arc::new(Version {
                state: Box::new(state.clone()),
                entry_count: self.entry_count() + latest.len(),
                latest: Mutex::new(latest),
                has_own_start: true,
            }));
        }
        Ok(())
    }

    fn entry_count(&self) -> usize {
        match &self.0 {
            Form::Read(entries) => entries.len(),
            Form::Typed(version) => version.entry_count,
        }
    }

    fn entries(&self) -> Vec<Entry> {
        match &self.0 {
            Form::Read(entries) => entries.to_vec(),
            Form::Typed(version) => (*version.state).all_entries().unwrap_or_else(|error| {
                tracing::error!(event = "unencodable", "{error}");
                vec![Entry::Unencodable]
            }),
        }
    }
}

impl Durable for AnyDurable {
    type Change = Entry;

    fn changes_since(&self, older: &Self) -> Vec<Entry> {
        match &self.0 {
            Form::Typed(version) => {
                let mut latest = locked(&version.latest);
                match version.entry_count.checked_sub(older.entry_count()) {
                    Some(0) => return Vec::new(),
                    Some(added) if added == latest.len() => return std::mem::take(&mut latest),
                    Some(_) | None => {}
                }
            }
            Form::Read(_) if self == older => return Vec::new(),
            Form::Read(_) => {}
        }
        // These begin with a start, and so may follow any state.
        self.entries()
    }

    fn apply(&mut self, entry: Entry) {
        if matches!(entry, Entry::Start(_)) {
            *self = Self::default();
        }
        match &mut self.0 {
            Form::Read(entries) => Arc::make_mut(entries).push(entry),
            Form::Typed(_) => self.0 = Form::Read(Arc::new([self.entries(), vec![entry]].concat())),
        }
    }
}

impl Default for AnyDurable {
    fn default() -> Self {
        Self(Form::Read(Arc::default()))
    }
}

impl Ord for AnyDurable {
    fn cmp(&self, other: &Self) -> Ordering {
        self.entries().cmp(&other.entries())
    }
}

compared_by_ord!(AnyDurable);

impl Hash for AnyDurable {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.entries().hash(hasher);
    }
}

impl Serialize for AnyDurable {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.entries().serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for AnyDurable {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Vec::deserialize(deserializer).map(|entries| Self(Form::Read(Arc::new(entries))))
    }
}
