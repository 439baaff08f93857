//! Clients' access to the cache protocol. The first member is the store, and the other members are
//! caches in front of it.
//!
//! A suffix on the key selects how old the value may be:
//!
//! - `colour@CURRENT` asks the store.
//! - `colour@CACHED`, or just `colour`, accepts a value that is cached and within its lifetime.
//! - `colour@STALE` asks the store. If the store does not answer, it accepts any value that the
//!   cache still keeps.
//!
//! With a suffix, the answer includes the value's maximum age in milliseconds. A command such as
//! `CONSISTENCY CURRENT` changes the default of a connection.

use std::mem::take;

use serde::Serialize;

use crate::ParseError;
use crate::served::key_value;
use crate::served::{
    Answer, Calls, Command, FromSettings, Health, Line, MachineStatus, Members, Served, Stored,
};
use crate::settings::Cluster;
use crate::settings::profile::{Profile, Suggestion};
use quorate_machine::{CallId, Machine, NodeId, NodeSet, State};
use quorate_protocols::clients::cache::{
    Age, Cache, Call, Demand, Event, Fallback, KEPT_TICKS, LIFETIME_TICKS, Need, Reach, TICK_MS,
};
use quorate_protocols::timeouts::Timeout;

const KEY_BYTES_MAX: usize = 128;
const VALUE_BYTES_MAX: usize = 768;

/// The freshness that a read requires. The module documentation describes the three levels.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Freshness {
    Current,
    Cached,
    Stale,
}

impl Freshness {
    fn parse(suffix: &str) -> Result<Self, ParseError> {
        match suffix {
            "CURRENT" => Ok(Self::Current),
            "CACHED" => Ok(Self::Cached),
            "STALE" => Ok(Self::Stale),
            _ => Err(ParseError::Consistency {
                reason: format!(
                    "unknown consistency {suffix}: use CURRENT, CACHED or STALE, or leave it out"
                ),
            }),
        }
    }

    fn demand(self) -> Demand {
        let (need, fallback) = match self {
            Self::Current => (Need::Current, Fallback::Never),
            Self::Cached => (Need::Cached, Fallback::Never),
            Self::Stale => (Need::Current, Fallback::Within(KEPT_TICKS)),
        };
        Demand { need, fallback }
    }
}

/// The session of a client: its default freshness, and whether its pending read asks for the
/// value's age.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Client {
    default_need: Freshness,
    /// The length of the cache's clock tick in milliseconds, if the pending read asks for the age.
    /// The cache reports ages in ticks, and this converts them.
    age_tick_ms: Option<u32>,
}

/// Splits a key into its name and its suffix, if it has one.
fn split(key: String) -> Result<(String, Option<Freshness>), Answer> {
    let (name, suffix) = match key.rsplit_once('@') {
        Some((name, suffix))
            if !suffix.is_empty() && suffix.bytes().all(|it| it.is_ascii_uppercase()) =>
        {
            (
                name,
                Some(Freshness::parse(suffix).map_err(|error| Answer::Refused(error.to_string()))?),
            )
        }
        Some(_) | None => (key.as_str(), None),
    };
    if name.len() > KEY_BYTES_MAX {
        return Err(too_long());
    }
    Ok((name.into(), suffix))
}

fn too_long() -> Answer {
    Answer::Refused(std::format!(
        "a key has at most {KEY_BYTES_MAX} bytes and a value {VALUE_BYTES_MAX}"
    ))
}

/// The settings on which all members must agree. Journals and datagrams carry a digest of the
/// encoded fields, so their order must not change.
#[derive(Debug, Serialize)]
pub struct ClusterParameters {
    members: NodeSet,
    /// The default length of a tick. The configured length may differ between members, because
    /// each cache counts and reports ages in its own ticks.
    default_tick_ms: u32,
    lifetime_ticks: u32,
    kept_ticks: u32,
}

/// The protocol needs a store and at least one cache.
pub(super) const PROFILE: Profile = Profile {
    suggestions: &[
        Suggestion::Redis(1, "set colour green"),
        Suggestion::Program("client get colour"),
    ],
    ..Profile::new("cache", 2..=64)
};

impl FromSettings for Cache {
    const VERSION: &'static str = "cache/2";
    type ClusterParameters = ClusterParameters;

    fn cluster_parameters(cluster: &Cluster) -> Self::ClusterParameters {
        let members = cluster.quorums.members();
        ClusterParameters {
            members,
            default_tick_ms: TICK_MS,
            lifetime_ticks: LIFETIME_TICKS,
            kept_ticks: KEPT_TICKS,
        }
    }

    fn machine(cluster: &Cluster, me: NodeId) -> Self {
        Self::new(me, cluster.quorums.members())
    }
}

impl Served for Cache {
    fn timeouts(&mut self) -> Vec<Timeout<'_>> {
        self.timeouts_by_name()
    }

    fn timeouts_conflict(&self) -> Option<&'static str> {
        self.conflict()
    }

    fn as_members(&self) -> Option<&dyn Members<Self>> {
        Some(self)
    }
}

impl Calls for Cache {
    const WHY_LACKING: &'static str = "it only puts and gets; use raft";
    type Session = Client;

    fn name(&self) -> &'static str {
        PROFILE.name
    }

    fn session(_: u64) -> Client {
        Client {
            default_need: Freshness::Cached,
            age_tick_ms: None,
        }
    }

    fn set_consistency(&self, client: &mut Client, consistency: &str) -> Result<(), ParseError> {
        client.default_need = Freshness::parse(consistency)?;
        Ok(())
    }

    fn call(
        &self,
        call_id: CallId,
        client: &mut Client,
        _: &State<Self>,
        mut command: Command,
    ) -> Result<Call, Answer> {
        client.age_tick_ms = None;
        let mut freshness = client.default_need;
        if let Command::Get { key } = &mut command {
            let (name, suffix) = split(take(key))?;
            *key = name;
            client.age_tick_ms = suffix.is_some().then_some(self.tick_ms);
            freshness = suffix.unwrap_or(freshness);
        } else if let Command::Set { key, value } = &command {
            if key.len() > KEY_BYTES_MAX || value.len() > VALUE_BYTES_MAX {
                return Err(too_long());
            }
            let (name, ..) = split(key.clone())?;
            if name != *key {
                return Err(Answer::Refused(
                    "writes always go to the store: leave out the @ and the word after it".into(),
                ));
            }
        }
        let call = key_value::call(self, call_id, command, freshness.demand())?;
        // Only caches accept clients' commands, so the store redirects the client to a cache.
        if self.me == self.store {
            return Err(Answer::NotLeader(self.caches.iter().next()));
        }
        Ok(call)
    }

    fn answer(&self, event: Event, client: &mut Client, _: &State<Self>) -> Answer {
        match event {
            Event::Got { value, age, .. } => match (client.age_tick_ms, age) {
                (None, _) => Answer::Value(value),
                (Some(_), Age::Current) => Answer::Aged { value, age_ms: 0 },
                (Some(tick_ms), Age::Ticks(ticks)) => {
                    let age_ms = (u64::from(ticks) + 1) * u64::from(tick_ms);
                    Answer::Aged { value, age_ms }
                }
            },
            Event::Put { reach, .. } => match reach {
                Reach::Everywhere => Answer::Done,
                Reach::Store => Answer::Stored,
            },
            Event::Unanswered { .. } => Answer::Unanswered,
            Event::Refused { .. } => Answer::Busy,
            // `Ticked` and `Stored` answer no call.
            Event::Unknown { .. } | Event::Ticked | Event::Stored { .. } => Answer::Unknown,
        }
    }
}

impl Health for Cache {
    fn is_ready(&self, _: &State<Self>, reachable: NodeSet) -> bool {
        reachable.contains(self.store) && !self.caches.is_disjoint(reachable)
    }

    fn status(state: &State<Self>) -> MachineStatus {
        let volatile = &state.volatile;
        MachineStatus::new([
            Line::count("cached", volatile.entries.len()),
            Line::count("asked", volatile.fetches.len()),
            Line::count("waiting", volatile.waiting.len()),
        ])
        .with_keys(state.durable.values.len())
    }

    fn stored(&self, state: &State<Self>) -> Vec<Stored> {
        let State { durable, volatile } = state;
        std::vec![
            // These take `KEPT_TICKS` to expire, which is a minute by default.
            Stored::freed("cached_values", volatile.entries.len()),
            Stored::freed("fetches", volatile.fetches.len()),
            Stored::freed("waiting_calls", volatile.waiting.len()),
            Stored::freed("invalidations", volatile.invalidations.len()),
            Stored::at_most(
                "request_ids",
                durable.executed.len(),
                self.caches.len() * self.waiting_max
            ),
        ]
    }
}

impl Members<Self> for Cache {
    fn tolerates_empty_disk(&self, node: NodeId) -> bool {
        node != self.store
    }

    fn boots<'a>(&self, durable: &'a mut <Self as Machine>::Durable) -> Option<&'a mut u64> {
        self.caches
            .contains(self.me)
            .then_some(&mut durable.incarnation)
    }
}
