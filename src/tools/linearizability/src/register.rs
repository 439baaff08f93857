//! Registers: plain, with compare-and-swap, and one for each key.

use std::collections::BTreeMap;
use std::fmt::{self, Debug, Display};
use std::hash::Hash;

use serde::{Deserialize, Serialize};

use crate::specification::{Effect, Specification};

/// A register, with its initial value.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Register<V>(pub V);

/// A read or a write of a [`Register`] that holds a value of type `V`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum RegisterCall<V> {
    /// Reads the value.
    Get,
    /// Writes a value.
    Put(V),
}

/// The result of a [`RegisterCall`]. Only the reply to a get carries a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum RegisterReply<V> {
    /// The put is done.
    Done,
    /// The value that the get read.
    Value(V),
}

impl<V: Clone + Debug + Eq + Hash> Specification for Register<V> {
    type Call = RegisterCall<V>;
    type Reply = RegisterReply<V>;
    type Key = ();
    type Part = V;

    fn key_of(_: &RegisterCall<V>) -> &() {
        &()
    }

    fn part(&self, (): &()) -> V {
        self.0.clone()
    }

    fn apply(value: &V, call: &RegisterCall<V>) -> (V, RegisterReply<V>) {
        match call {
            RegisterCall::Get => (value.clone(), RegisterReply::Value(value.clone())),
            RegisterCall::Put(new) => (new.clone(), RegisterReply::Done),
        }
    }

    fn effect(call: &RegisterCall<V>, reply: Option<&RegisterReply<V>>) -> Effect<V> {
        match (call, reply) {
            (RegisterCall::Put(new), None | Some(RegisterReply::Done)) => {
                Effect::Overwrites(new.clone())
            }
            (_, _) => Effect::Reads,
        }
    }

    fn only_reads(call: &RegisterCall<V>) -> bool {
        match call {
            RegisterCall::Get => true,
            RegisterCall::Put(_) => false,
        }
    }
}

/// A register with compare-and-swap, with its initial value.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct CasRegister<V>(pub V);

/// A call of a [`CasRegister`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum CasCall<V> {
    /// Reads the value.
    Get,
    /// Writes a value.
    Put(V),
    /// Writes `new` if the value is `expected`.
    CompareAndSwap {
        /// The expected value.
        expected: V,
        /// The new value.
        new: V,
    },
}

/// A reply of a [`CasRegister`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum CasReply<V> {
    /// The put is done.
    Done,
    /// The value that the get read.
    Value(V),
    /// The value was as expected, and was replaced.
    Swapped,
    /// The value was not as expected, and is unchanged.
    Mismatched,
}

impl<V: Clone + Debug + Eq + Hash> Specification for CasRegister<V> {
    type Call = CasCall<V>;
    type Reply = CasReply<V>;
    type Key = ();
    type Part = V;

    fn key_of(_: &CasCall<V>) -> &() {
        &()
    }

    fn part(&self, (): &()) -> V {
        self.0.clone()
    }

    fn apply(value: &V, call: &CasCall<V>) -> (V, CasReply<V>) {
        match call {
            CasCall::Get => (value.clone(), CasReply::Value(value.clone())),
            CasCall::Put(new) => (new.clone(), CasReply::Done),
            CasCall::CompareAndSwap { expected, new } if value == expected => {
                (new.clone(), CasReply::Swapped)
            }
            CasCall::CompareAndSwap { .. } => (value.clone(), CasReply::Mismatched),
        }
    }

    fn effect(call: &CasCall<V>, reply: Option<&CasReply<V>>) -> Effect<V> {
        match (call, reply) {
            (CasCall::Put(new), None | Some(CasReply::Done)) => Effect::Overwrites(new.clone()),
            (CasCall::CompareAndSwap { new, .. }, None | Some(CasReply::Swapped)) => {
                Effect::Replaces(new.clone())
            }
            (_, _) => Effect::Reads,
        }
    }

    fn only_reads(call: &CasCall<V>) -> bool {
        match call {
            CasCall::Get => true,
            CasCall::Put(_) | CasCall::CompareAndSwap { .. } => false,
        }
    }
}

/// A key-value store with its initial content. Each key is a [`CasRegister`], which holds `None`
/// while the key is absent: writing `None` deletes it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct KeyValue<K: Ord, V>(pub BTreeMap<K, V>);

impl<K: Ord, V> Default for KeyValue<K, V> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

/// A call of a [`KeyValue`]. The reply is that of the key's register.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct KeyValueCall<K, V> {
    /// Selects the register. A call on one key does not affect any other key.
    pub key: K,
    /// The call of its register.
    pub call: CasCall<Option<V>>,
}

impl<K: Ord + Hash, V: Clone + Debug + Eq + Hash> Specification for KeyValue<K, V> {
    type Call = KeyValueCall<K, V>;
    type Reply = CasReply<Option<V>>;
    type Key = K;
    type Part = Option<V>;

    fn key_of(call: &KeyValueCall<K, V>) -> &K {
        &call.key
    }

    fn part(&self, key: &K) -> Option<V> {
        self.0.get(key).cloned()
    }

    fn apply(value: &Option<V>, call: &KeyValueCall<K, V>) -> (Option<V>, CasReply<Option<V>>) {
        CasRegister::apply(value, &call.call)
    }

    fn effect(call: &Self::Call, reply: Option<&Self::Reply>) -> Effect<Option<V>> {
        CasRegister::effect(&call.call, reply)
    }

    fn only_reads(call: &KeyValueCall<K, V>) -> bool {
        CasRegister::only_reads(&call.call)
    }
}

// Values are written in their `Debug` form, because `Option` does not implement `Display`, and
// strings should appear in quotes.

impl<V: Debug> Display for RegisterCall<V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            RegisterCall::Get => f.write_str("get"),
            RegisterCall::Put(value) => write!(f, "put {value:?}"),
        }
    }
}

impl<V: Debug> Display for RegisterReply<V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            RegisterReply::Done => f.write_str("done"),
            RegisterReply::Value(value) => write!(f, "{value:?}"),
        }
    }
}

impl<V: Debug> Display for CasCall<V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            CasCall::Get => f.write_str("get"),
            CasCall::Put(value) => write!(f, "put {value:?}"),
            CasCall::CompareAndSwap { expected, new } => write!(f, "swap {expected:?} for {new:?}"),
        }
    }
}

impl<V: Debug> Display for CasReply<V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            CasReply::Done => f.write_str("done"),
            CasReply::Value(value) => write!(f, "{value:?}"),
            CasReply::Swapped => f.write_str("swapped"),
            CasReply::Mismatched => f.write_str("mismatched"),
        }
    }
}

impl<K: Debug, V: Debug> Display for KeyValueCall<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}: {}", self.key, self.call)
    }
}
