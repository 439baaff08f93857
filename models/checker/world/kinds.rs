//! Finds the names in [`World::never`](crate::world::World::never) that no kind of transition has.
//!
//! A kind is a verb followed by the names of variants, such as `deliver Vote`. A kind that a search
//! has not met may still be a right name, of a message that this world never sends. Only the type
//! of the messages can tell the two cases apart, and serde reveals the variants of a type. The
//! names of nested variants, such as `Election` in `fire Raft Election`, are not checked.

use quorate_machine::Machine;
use serde::de::{self, DeserializeOwned, Visitor};

/// The kinds that name no call, message or timer.
const FAULTS: [&str; 7] = [
    "crash",
    "restart",
    "restart, writes lost",
    "cut",
    "heal",
    "reset",
    "forge",
];

/// The names of the variants of a machine's inputs. A list is empty if the type is not an enum.
#[derive(Clone, Copy, Default)]
pub(crate) struct Kinds {
    calls: &'static [&'static str],
    messages: &'static [&'static str],
    timers: &'static [&'static str],
}

impl Kinds {
    pub(super) fn of<M: Machine>() -> Self {
        Self {
            calls: variants::<M::Call>(),
            messages: variants::<M::Message>(),
            timers: variants::<M::Timer>(),
        }
    }

    /// Says why no transition can have the name `kind`. Returns `None` if some transition may have
    /// it. `met` lists the kinds that a search has met.
    pub(crate) fn mistake_in(&self, kind: &str, met: &[&str]) -> Option<String> {
        let (verb, variant) = verb_and_variant(kind);
        let variants = match verb {
            "call" => self.calls,
            "deliver" => self.messages,
            "fire" => self.timers,
            _ if FAULTS.contains(&kind) => return None,
            _ => {
                return Some(format!(
                    "no kind is called {kind:?}: begin it with `call`, `deliver` or `fire`, or \
                     choose from {FAULTS:?}"
                ));
            }
        };
        // Kinds are named by `Debug`. If it prints other names than serde has, as for a wrapper
        // that prints only its content, then the variants prove nothing.
        let met = met.iter().map(|kind| verb_and_variant(kind));
        let printed: Vec<&str> = met.filter(|it| it.0 == verb).map(|it| it.1).collect();
        let is_faithful = !printed.is_empty() && printed.iter().all(|it| variants.contains(it));
        (is_faithful && !variants.contains(&variant)).then(|| {
            format!("no kind is called {kind:?}: after `{verb}`, choose from {variants:?}")
        })
    }
}

fn verb_and_variant(kind: &str) -> (&str, &str) {
    let mut words = kind.split(' ');
    let verb = words.next().unwrap_or_default();
    (verb, words.next().unwrap_or_default())
}

fn variants<T: DeserializeOwned>() -> &'static [&'static str] {
    let mut variants: &[&str] = &[];
    // The probe always fails, once it has noted what the type asks for.
    let _ = T::deserialize(Probe(&mut variants));
    variants
}

/// A deserializer that only notes the variants of an enum. It never calls a visitor, so hardly any
/// code is compiled for each type.
struct Probe<'a>(&'a mut &'static [&'static str]);

impl<'de> de::Deserializer<'de> for Probe<'_> {
    type Error = de::value::Error;

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Self::Error> {
        Err(de::Error::custom("the probe has no values"))
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Self::Error> {
        // This wrapper prints one of its variants by name and the other by its content. A search
        // that meets only the former would take it for an ordinary enum.
        if name != "TimedTimer" {
            *self.0 = variants;
        }
        self.deserialize_any(visitor)
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf option
        unit unit_struct newtype_struct seq tuple tuple_struct map struct identifier ignored_any
    }
}
