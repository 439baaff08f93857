//! The history variable of the cache, and the properties that it judges. Replies do not tell the
//! true age of a value, so it records the store's version at each tick of a cache's timer, besides
//! the puts and the versions that each cache returned.

use std::collections::VecDeque;

use quorate_protocols::clients::cache::{Age, Cache, Call, Event, Fallback, Need, Reach, Version};

use crate::common::prelude::*;

pub(super) const AGE: Property = Property {
    name: "reported age is an upper bound",
    meaning: "A value is never older than the age that the cache reports for it.",
    // A value with age `a` was the store's current value less than `a + 1` ticks ago.
};
pub(super) const BOUND: Property = Property {
    name: "bounded staleness",
    meaning: "No get returns a value older than the configured lifetime, unless its caller \
        allowed that.",
    // Even then, the value is within the caller's bound.
};
pub(super) const CURRENT: Property = Property {
    name: "current reads are not stale",
    meaning: "An answer marked current is at least as new as the store's value when the call \
        began.",
};
pub(super) const EVERYWHERE: Property = Property {
    name: "acknowledged invalidation is complete",
    meaning: "Once a put is reported as invalidated at all caches, no later get returns an older \
        value.",
};
pub(super) const NEVER_BACK: Property = Property {
    name: "a cache never goes back",
    meaning: "No get at a cache returns an older value than an earlier get there.",
};
pub(super) const WHAT_WAS_PUT: Property = Property {
    name: "gets return written values",
    meaning: "The value that a get returns is the one that was put under the returned version.",
};
pub(super) const ANSWERS_FIT: Property = Property {
    name: "answers fit their calls",
    meaning: "Each call gets at most one fitting answer, and a put succeeds only if it was \
        stored.",
    // The answer matches the kind of the request, and comes from the node that got the request. A
    // request is refused if and only if its node is not a cache, or has too many requests in
    // progress.
};

pub(super) const KEY: &str = "k";

/// The value that a client request puts.
pub(super) fn value_of(call_id: CallId) -> String {
    format!("put{call_id}")
}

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
    pub(super) violations: Violations,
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

impl fmt::Display for Answer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::OfGet => "the answer to a get",
            Self::OfPut => "the answer to a put",
            Self::Refusal => "a refusal",
        })
    }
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
        write!(f, "{}", self.violations)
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
            } => self.on_stored(*from, *version, value),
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
        // The ticks stay: a value from before the crash must not pass for a young one.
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
            violations: Violations::default(),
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
        let fits = match self.open.remove(&call_id) {
            Some(open) => require!(
                open == Open { node, answer },
                "{node} emits {event:?}, but that call must get {} from {}.",
                open.answer,
                open.node
            ),
            None => Err(format!("{node} emits {event:?}, but that call is not waiting.").into()),
        };
        self.violations.check(ANSWERS_FIT, fits);
    }

    fn current(&self) -> Version {
        self.stored
            .last()
            .map_or_else(Version::default, |(version, _)| *version)
    }

    fn on_stored(&mut self, from: NodeId, version: Version, value: &str) {
        if let Some(before) = self.stored.insert(version, value.to_owned()) {
            let is_same = require!(
                before == value,
                "The store has given {version:?} to {before:?}, and now gives it to {value:?}."
            );
            self.violations.check(WHAT_WAS_PUT, is_same);
        }
        let is_of_cache = require!(
            self.settings.caches.contains(from),
            "The store takes {value:?} from {from}, which is no cache."
        );
        self.violations.check(WHAT_WAS_PUT, is_of_cache);
    }

    fn on_got(&mut self, node: NodeId, call_id: CallId, got: (Version, Option<&String>), age: Age) {
        let (version, value) = got;
        let Some(get) = self.gets.remove(&call_id) else {
            return;
        };
        let mut check = |property, result: Result<(), Evidence>| {
            let result = result.map_err(|evidence| evidence.with_calls([call_id]));
            self.violations.check(property, result);
        };
        if get.is_of_other_key {
            let is_empty = require!(
                value.is_none(),
                "{node} returns {value:?} for a key that nobody puts."
            );
            return check(WHAT_WAS_PUT, is_empty);
        }
        let put = self.stored.get(&version);
        let was_put = require!(
            value == put,
            "{node} returns {value:?} as {version:?}, under which the store has put {put:?}."
        );
        check(WHAT_WAS_PUT, was_put);
        let Get {
            current,
            everywhere,
            ..
        } = get;
        let is_invalidated = require!(
            everywhere <= version,
            "{node} returns {version:?} to a get that began after the put of {everywhere:?} was \
             reported to be everywhere."
        );
        check(EVERYWHERE, is_invalidated);
        let last = self.returned.insert(node, version).unwrap_or_default();
        let goes_on = require!(
            last <= version,
            "{node} returns {version:?} after it has returned {last:?}."
        );
        check(NEVER_BACK, goes_on);
        let Age::Ticks(ticks) = age else {
            let is_current = require!(
                current <= version,
                "{node} returns {version:?} as current, but the store had {current:?} when the \
                 get began."
            );
            return check(CURRENT, is_current);
        };
        let is_allowed = match get.fallback {
            Fallback::Never => false,
            Fallback::Within(at_most) => ticks <= at_most,
        };
        let lifetime = self.settings.lifetime_ticks;
        let is_fresh = get.need == Need::Cached && ticks <= lifetime;
        let is_bounded = require!(
            is_fresh || is_allowed,
            "{node} returns a cached value of age {age:?} to a get with the need {:?} and the \
             fallback {:?}. The lifetime is {lifetime} ticks.",
            get.need,
            get.fallback
        );
        check(BOUND, is_bounded);
        if let Some(then) = self
            .ticks
            .get(&node)
            .and_then(|all| all.get(ticks as usize))
        {
            let is_so_young = require!(
                *then <= version,
                "{node} returns {version:?} with the age {age:?}, but the store replaced it by \
                 {then:?} longer ago than that."
            );
            check(AGE, is_so_young);
        }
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
        let is_stored = require!(
            version.is_some(),
            "The put of {value:?} is reported as stored, but the store has not executed it."
        );
        self.violations.check(ANSWERS_FIT, is_stored);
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
