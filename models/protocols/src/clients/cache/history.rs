//! The history variable (ghost) of the cache's model. It records the puts, the versions that each
//! cache returned, and the store's version at each tick of a cache's timer, from which the true age
//! of a value follows.

use std::collections::VecDeque;

use quorate_protocols::clients::cache::{Age, Cache, Call, Event, Fallback, Need, Reach, Version};

use super::{
    AGE, ANSWERS_FIT, BOUND, CURRENT, EVERYWHERE, KEY, NEVER_BACK, WHAT_WAS_PUT, value_of,
};
use crate::common::prelude::*;

/// The history of [`KEY`]. Other keys are never put, so a get of them must return no value.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct History {
    /// The settings, as the store has them.
    pub(super) settings: Cache,
    /// The client requests without an answer, at nodes that have not crashed since.
    open: Map<CallId, Open>,
    /// The store's value under each version.
    stored: Map<Version, String>,
    /// For each cache, the version that the store had at each of the cache's last ticks, latest
    /// first.
    ticks: Map<NodeId, VecDeque<Version>>,
    gets: Map<u64, Get>,
    /// The newest version whose put reported that all caches have invalidated the older versions.
    everywhere: Version,
    /// The version that each cache returned last.
    returned: Map<NodeId, Version>,
    pub(super) violated: Violations,
    pub(super) reached: BTreeSet<Reached>,
}

/// A client request without an answer.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Open {
    node: NodeId,
    answer: Answer,
}

/// The kind of answer that a client request must get.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Answer {
    OfGet,
    OfPut,
    Refusal,
}

/// A get in progress. `current` is the store's version at the time of the client request, and
/// `everywhere` is the history's field of that name at the same time.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Get {
    is_of_other_key: bool,
    need: Need,
    fallback: Fallback,
    current: Version,
    everywhere: Version,
}

/// Situations that a model must reach, or its properties are vacuous.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Reached {
    /// A get returned an older value than the store's, but one that was still within its lifetime.
    Behind,
    FellBack,
    Unanswered,
    Everywhere,
    NotEverywhere,
    /// A cache refused a client request.
    Busy,
}

impl fmt::Debug for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.stored.last() {
            None => write!(f, "the store is empty")?,
            Some((version, value)) => write!(f, "the store has {value:?} as {version:?}")?,
        }
        if self.everywhere > Version::default() {
            write!(f, "; {:?} is reported to be everywhere", self.everywhere)?;
        }
        for (node, version) in &self.returned {
            write!(f, "; {node} returned {version:?}")?;
        }
        for (node, ticks) in &self.ticks {
            write!(f, "; at the last ticks of {node} the store had {ticks:?}")?;
        }
        write!(f, "{}", self.violated)
    }
}

impl<M: Machine<Call = Call, Event = Event>> Ghost<M> for History {
    fn on_call(&mut self, _: usize, node: NodeId, call: &Call) {
        let in_progress = self.open.values().filter(|open| open.node == node).count();
        let is_refused =
            !self.settings.caches.contains(node) || self.settings.waiting_max <= in_progress;
        let (call_id, answer) = match call {
            Call::Get { call_id, .. } | Call::Put { call_id, .. } if is_refused => {
                (*call_id, Answer::Refusal)
            }
            Call::Get { call_id, .. } => (*call_id, Answer::OfGet),
            Call::Put { call_id, .. } => (*call_id, Answer::OfPut),
        };
        self.open.insert(call_id, Open { node, answer });
        if let Call::Get {
            call_id,
            key,
            need,
            fallback,
        } = call
            && !is_refused
        {
            let get = Get {
                is_of_other_key: key != KEY,
                need: *need,
                fallback: *fallback,
                current: self.current(),
                everywhere: self.everywhere,
            };
            self.gets.insert(*call_id, get);
        }
    }

    fn on_event(&mut self, node: NodeId, event: &Event) {
        self.close(node, event);
        match event {
            Event::Ticked => {
                let current = self.current();
                let ticks = self.ticks.entry_or_insert_with(node, VecDeque::new);
                ticks.push_front(current);
                ticks.truncate(self.settings.kept_ticks as usize + 1);
            }
            Event::Stored {
                from,
                version,
                value,
                ..
            } => {
                let before = self.stored.insert(*version, value.clone());
                let differs = before.is_some_and(|before| before != *value);
                let is_foreign = !self.settings.caches.contains(*from);
                self.violated.note(differs || is_foreign, WHAT_WAS_PUT);
            }
            Event::Got {
                call_id,
                version,
                value,
                age,
            } => self.on_got(node, *call_id, (*version, value.as_ref()), *age),
            Event::Put { call_id, reach } => self.on_put(*call_id, *reach),
            Event::Unanswered { call_id } => {
                self.reached.insert(Reached::Unanswered);
                self.gets.remove(call_id);
            }
            Event::Refused { .. } if self.settings.caches.contains(node) => {
                self.reached.insert(Reached::Busy);
            }
            Event::Unknown { .. } | Event::Refused { .. } => {}
        }
    }

    fn on_crash(&mut self, node: NodeId) {
        // A crash empties the cache, so its past ticks no longer determine the age of any value.
        self.ticks.remove(&node);
        self.open.retain(|_, open| open.node != node);
    }
}

impl History {
    pub(super) fn new(settings: Cache) -> Self {
        Self {
            settings,
            open: Map::new(),
            stored: Map::new(),
            ticks: Map::new(),
            gets: Map::new(),
            everywhere: Version::default(),
            returned: Map::new(),
            violated: Violations::default(),
            reached: BTreeSet::new(),
        }
    }

    /// True if this client request is a get in progress that accepts a cached value.
    pub(super) fn accepts_cached(&self, call_id: CallId) -> bool {
        self.gets
            .get(&call_id)
            .is_some_and(|get| get.need == Need::Cached)
    }

    /// True if a tick of some cache has been recorded. Without recorded ticks, no reported age is
    /// checked.
    pub(super) fn has_ticks(&self) -> bool {
        !self.ticks.is_empty()
    }

    /// Ends the client request that an event answers, if it answers one.
    fn close(&mut self, node: NodeId, event: &Event) {
        let (call_id, answer) = match *event {
            Event::Got { call_id, .. } | Event::Unanswered { call_id } => (call_id, Answer::OfGet),
            Event::Put { call_id, .. } | Event::Unknown { call_id } => (call_id, Answer::OfPut),
            Event::Refused { call_id } => (call_id, Answer::Refusal),
            Event::Ticked | Event::Stored { .. } => return,
        };
        let fits = self.open.remove(&call_id) == Some(Open { node, answer });
        self.violated.note(!fits, ANSWERS_FIT);
    }

    fn current(&self) -> Version {
        self.stored
            .last()
            .map_or_else(Version::default, |(version, _)| *version)
    }

    fn on_got(&mut self, node: NodeId, call_id: CallId, got: (Version, Option<&String>), age: Age) {
        let (version, value) = got;
        let Some(get) = self.gets.remove(&call_id) else {
            return;
        };
        let violated = &mut self.violated;
        if get.is_of_other_key {
            return violated.note(value.is_some(), WHAT_WAS_PUT);
        }
        violated.note(self.stored.get(&version) != value, WHAT_WAS_PUT);
        violated.note(version < get.everywhere, EVERYWHERE);
        let last = self.returned.insert(node, version);
        violated.note(last.is_some_and(|last| version < last), NEVER_BACK);
        let ticks = match age {
            Age::Current => return violated.note(version < get.current, CURRENT),
            Age::Ticks(ticks) => ticks,
        };
        let is_allowed = match get.fallback {
            Fallback::Never => false,
            Fallback::Within(at_most) => ticks <= at_most,
        };
        let is_fresh = get.need == Need::Cached && ticks <= self.settings.lifetime_ticks;
        violated.note(!is_fresh && !is_allowed, BOUND);
        let then = self
            .ticks
            .get(&node)
            .and_then(|then| then.get(ticks as usize));
        violated.note(then.is_some_and(|then| version < *then), AGE);
        if !is_fresh {
            self.reached.insert(Reached::FellBack);
        } else if version < self.current() {
            self.reached.insert(Reached::Behind);
        }
    }

    /// Records the reply to a put, and checks that the put was stored. The put's version is found
    /// by its value, which no other put has.
    fn on_put(&mut self, call_id: CallId, reach: Reach) {
        let value = value_of(call_id);
        let version = self.stored.iter().find(|(_, stored)| **stored == value);
        self.violated.note(version.is_none(), ANSWERS_FIT);
        let version = version.map_or_else(Version::default, |(version, _)| *version);
        match reach {
            Reach::Everywhere => {
                self.everywhere = self.everywhere.max(version);
                self.reached.insert(Reached::Everywhere);
            }
            Reach::Store => {
                self.reached.insert(Reached::NotEverywhere);
            }
        }
    }
}
