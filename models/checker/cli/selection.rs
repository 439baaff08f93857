//! Finds the protocols and the checks that the user names, and suggests names after a mistake.

use std::collections::BTreeSet;

use crate::check::{Check, Suite};
use crate::error::CheckError;

/// A name that the registry does not have.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UnknownName {
    /// No protocol has the name.
    #[error("no protocol is called {name:?}; the nearest are {}", nearest.join(", "))]
    Protocol {
        /// The name that was asked for.
        name: String,
        /// Up to three similar names, the most similar first.
        nearest: Vec<String>,
    },
    /// The protocol has no world or seeded bug with the name.
    #[error(
        "{protocol} has no world or seeded bug called {name:?}; the nearest are {}",
        nearest.join(", ")
    )]
    Check {
        /// The protocol that was searched.
        protocol: &'static str,
        /// The name that was asked for.
        name: String,
        /// Up to three similar names, the most similar first.
        nearest: Vec<String>,
    },
}

/// The reason why [`select`] returns no check.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SelectError {
    /// The registry has no such protocol, world or seeded bug.
    #[error(transparent)]
    Unknown(#[from] UnknownName),
    /// The protocol has neither worlds nor seeded bugs.
    #[error("{protocol} has no worlds")]
    NoWorlds {
        /// The name of the protocol.
        protocol: &'static str,
    },
    /// The world of the check is not [valid](crate::world::AnyWorld::validate).
    #[error(transparent)]
    Invalid(#[from] CheckError),
}

/// Lets a function that returns `Result<_, String>` use `?` on this error.
impl From<SelectError> for String {
    fn from(error: SelectError) -> Self {
        error.to_string()
    }
}

/// Lets a function that returns `Result<_, String>` use `?` on this error.
impl From<UnknownName> for String {
    fn from(error: UnknownName) -> Self {
        error.to_string()
    }
}

/// The protocol of this name.
///
/// # Errors
///
/// If there is none. The error lists the most similar names.
pub fn find<'a>(registry: &'a [Suite], name: &str) -> Result<&'a Suite, UnknownName> {
    // A user may type a hyphen for an underscore, or the reverse.
    let plain = |name: &str| name.replace('-', "_");
    let names = registry.iter().map(|protocol| protocol.name.to_owned());
    registry
        .iter()
        .find(|protocol| plain(protocol.name) == plain(name))
        .ok_or_else(|| UnknownName::Protocol {
            name: name.to_owned(),
            nearest: nearest(name, names),
        })
}

/// The protocols with these names, or all protocols if there are no names.
pub(super) fn chosen<'a>(
    registry: &'a [Suite],
    names: &[String],
) -> Result<Vec<&'a Suite>, UnknownName> {
    match names {
        [] => Ok(registry.iter().collect()),
        names => names.iter().map(|name| find(registry, name)).collect(),
    }
}

/// The check of this name.
///
/// # Errors
///
/// If there is none. The error lists the most similar names.
pub fn find_check<'a>(protocol: &'a Suite, name: &str) -> Result<&'a Check, UnknownName> {
    protocol.check(name).ok_or_else(|| UnknownName::Check {
        protocol: protocol.name,
        name: name.to_owned(),
        nearest: nearest(name, protocol.checks().map(Check::name)),
    })
}

/// The check called `name`, or without a name, all checks of the protocol that are `wanted`.
pub(super) fn named_or<'a>(
    protocol: &'a Suite,
    name: Option<&str>,
    wanted: impl Iterator<Item = &'a Check>,
) -> Result<Vec<&'a Check>, UnknownName> {
    match name {
        Some(name) => Ok(vec![find_check(protocol, name)?]),
        None => Ok(wanted.collect()),
    }
}

/// Finds the check called `name` in `protocol`, or the protocol's first check if `name` is `None`.
/// If the registry has only one protocol, `protocol` may be the name of a check instead.
///
/// # Errors
///
/// If there is no such check, or its world is not valid.
pub fn select<'a>(
    registry: &'a [Suite],
    protocol: &str,
    name: Option<String>,
) -> Result<(&'a Suite, &'a Check), SelectError> {
    let (protocol, name) = match registry {
        [only] if only.name != protocol => (only, Some(protocol.to_owned())),
        _ => (find(registry, protocol)?, name),
    };
    let check = match name {
        Some(name) => find_check(protocol, &name)?,
        None => protocol.checks().next().ok_or(SelectError::NoWorlds {
            protocol: protocol.name,
        })?,
    };
    check.world().validate()?;
    Ok((protocol, check))
}

fn nearest(name: &str, known: impl Iterator<Item = String>) -> Vec<String> {
    let mut known: Vec<String> = known.collect();
    known.sort_by_key(|other| strsim::damerau_levenshtein(name, other));
    known.truncate(3);
    known
}

/// Rejects two checks with one name, since commands, checkpoints and records identify a check by
/// its name alone.
pub(super) fn require_distinct_names(protocol: &Suite) -> Result<(), String> {
    let mut names = BTreeSet::new();
    let mut all = protocol.checks().map(Check::name);
    match all.find(|name| !names.insert(name.clone())) {
        Some(name) => Err(format!(
            "{} has two worlds called {name:?}: give one another name, with `.named(..)`",
            protocol.name
        )),
        None => Ok(()),
    }
}
