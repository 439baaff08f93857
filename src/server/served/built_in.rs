//! The protocols that quorate serves with Redis's commands. Each has one file of glue, with its
//! profile and its implementations of the traits. `register.rs` is the shortest.
//!
//! A store itself [turns an operation into its call](quorate_protocols::values::kv::FromOperation)
//! and [an event into a reply](quorate_protocols::values::kv::IntoReply), so that simulations test
//! the same code. The glue adds what is the server's own: sessions, the suffixes of keys, and the
//! wording of refusals. Only gossip and the cache have their events translated here, because those
//! say more than a reply can.

use quorate_protocols::clients::batch::Batch;
use quorate_protocols::clients::cache::Cache;
use quorate_protocols::consensus::pbft::Pbft;
use quorate_protocols::consensus::raft::server::Server;
use quorate_protocols::membership::Membership;
use quorate_protocols::storage::causal::Causal;
use quorate_protocols::storage::gossip::Gossip;
use quorate_protocols::storage::rebalance::Rebalance;
use quorate_protocols::storage::register::Register;

use super::factory::{Factory, FromSettings};
use crate::settings::profile::Profile;

mod cache;
mod causal;
mod database;
mod gossip;
mod log;
mod membership;
pub mod pbft;
pub(super) mod raft;
mod register;
#[cfg(feature = "built-in")]
pub(crate) mod without_glue;

/// A protocol that quorate serves. Serving one needs the feature `built-in`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum BuiltIn {
    /// The quorum register (ABD).
    Register,
    /// A key-value store that is replicated through a Raft log.
    Raft,
    /// Practical Byzantine fault tolerance.
    Pbft,
    /// The gossip store.
    Gossip,
    /// The causal store.
    Causal,
    /// Membership, and a singleton service on one of the members.
    Membership,
    /// The replicated database, on a ring that can change.
    Database,
    /// One store, and caches in front of it.
    Cache,
    /// An append-only log, and members that send it batches.
    Log,
}

/// A generic operation on the machine of a built-in protocol that is chosen at run time.
pub trait Visitor {
    /// The operation's result.
    type Output;

    /// Runs the operation with machine `M`.
    fn visit<M: FromSettings>(self, factory: Factory<M>) -> Self::Output;
}

impl BuiltIn {
    /// All built-in protocols.
    pub const ALL: [Self; 9] = [
        Self::Register,
        Self::Raft,
        Self::Pbft,
        Self::Gossip,
        Self::Causal,
        Self::Membership,
        Self::Database,
        Self::Cache,
        Self::Log,
    ];

    /// The profiles of all built-in protocols, as [`Settings::cluster`] takes them.
    ///
    /// [`Settings::cluster`]: crate::settings::Settings::cluster
    pub fn profiles() -> [Profile; 9] {
        Self::ALL.map(Self::profile)
    }

    /// The protocol's name in settings.
    pub fn name(self) -> &'static str {
        self.profile().name
    }

    /// The facts about the protocol that need no machine.
    pub fn profile(self) -> Profile {
        match self {
            Self::Register => register::PROFILE,
            Self::Raft => raft::PROFILE,
            Self::Pbft => pbft::PROFILE,
            Self::Gossip => gossip::PROFILE,
            Self::Causal => causal::PROFILE,
            Self::Membership => membership::PROFILE,
            Self::Database => database::PROFILE,
            Self::Cache => cache::PROFILE,
            Self::Log => log::PROFILE,
        }
    }

    /// Runs an operation with the protocol's machine.
    pub fn visit<V: Visitor>(self, visitor: V) -> V::Output {
        let profile = self.profile();
        match self {
            Self::Register => visitor.visit::<Register>(Factory::new(profile)),
            Self::Raft => visitor.visit::<Server>(Factory::new(profile)),
            Self::Pbft => visitor.visit::<Pbft<pbft::KeyRing>>(Factory::new(profile)),
            Self::Gossip => visitor.visit::<Gossip>(Factory::new(profile)),
            Self::Causal => visitor.visit::<Causal>(Factory::new(profile)),
            Self::Membership => visitor.visit::<Membership>(Factory::new(profile)),
            Self::Database => visitor.visit::<Rebalance>(Factory::new(profile)),
            Self::Cache => visitor.visit::<Cache>(Factory::new(profile)),
            Self::Log => visitor.visit::<Batch>(Factory::new(profile)),
        }
    }

    /// Runs an operation with the machine of each protocol that can be served. Without the feature
    /// `built-in` there is none, and the operation is not compiled for any machine.
    pub fn visit_each<V: Visitor + Copy>(visitor: V) -> Vec<(Self, V::Output)> {
        #[cfg(feature = "built-in")]
        return Self::ALL.map(|it| (it, it.visit(visitor))).into();
        #[cfg(not(feature = "built-in"))]
        Vec::new()
    }
}
