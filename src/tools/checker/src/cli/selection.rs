//! Finds the protocols and the checks that the user names, and suggests names after a mistake.

use std::collections::BTreeSet;

use clap::Args;
use quorate_drawing::suggestions::{did_you_mean, nearest};
use quorate_drawing::text::enumeration;

use crate::check::{Check, Suite};
use crate::error::CheckError;

/// A name that the registry does not have.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UnknownName {
    /// No protocol has the name.
    #[error(
        "no protocol is called {name:?}; {}",
        protocol_advice(name, nearest, owners)
    )]
    Protocol {
        /// The name that was asked for.
        name: String,
        /// The similar names, if there are any, with the most similar first.
        nearest: Vec<String>,
        /// The protocols that have a model or a seeded bug with the name.
        owners: Vec<&'static str>,
    },
    /// The protocol has no model or seeded bug with the name.
    #[error(
        "{protocol} has no model or seeded bug called {name:?}; {}",
        advice(nearest)
    )]
    Check {
        /// The protocol that was searched.
        protocol: &'static str,
        /// The name that was asked for.
        name: String,
        /// The similar names, if there are any, with the most similar first.
        nearest: Vec<String>,
    },
    /// The name is that of a copy of a model, such as a simulation model, which is never searched.
    #[error(
        "{name:?} is a copy of the model {original:?}: name that model, or to see a run of the \
         copy, give `trace`, `explore` or `replay` the file in which the run was saved"
    )]
    Copy {
        /// The name that was asked for.
        name: String,
        /// The model from which the copy was made.
        original: String,
    },
}

/// The reason why [`select`] returns no check.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SelectError {
    /// The registry has no such protocol, model or seeded bug.
    #[error(transparent)]
    Unknown(#[from] UnknownName),
    /// The protocol has neither models nor seeded bugs.
    #[error("{protocol} has no models")]
    NoModels {
        /// The name of the protocol.
        protocol: &'static str,
    },
    /// The model of the check is not [valid](crate::tooling::DynModel::validate).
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
            nearest: nearest(name.split_once('/').map_or(name, |(first, _)| first), names),
            owners: registry
                .iter()
                .filter(|protocol| protocol.check(name).is_some())
                .map(|protocol| protocol.name)
                .collect(),
        })
}

/// The protocol with this name, or all protocols if there is no name.
pub(super) fn chosen<'a>(
    registry: &'a [Suite],
    name: Option<&str>,
) -> Result<Vec<&'a Suite>, UnknownName> {
    match name {
        None => Ok(registry.iter().collect()),
        Some(name) => Ok(vec![find(registry, name)?]),
    }
}

/// The check of this name.
///
/// # Errors
///
/// If there is none. The error lists the most similar names.
pub fn find_check<'a>(protocol: &'a Suite, name: &str) -> Result<&'a Check, UnknownName> {
    protocol
        .check(name)
        .ok_or_else(|| match name.split_once('+') {
            Some((original, _)) if protocol.check(original).is_some() => UnknownName::Copy {
                name: name.to_owned(),
                original: original.to_owned(),
            },
            Some(_) | None => UnknownName::Check {
                protocol: protocol.name,
                name: name.to_owned(),
                nearest: nearest(name, protocol.checks().map(Check::name)),
            },
        })
}

/// All protocols, one protocol, or one of its models and seeded bugs.
#[derive(Args)]
pub(super) struct Selection {
    /// The name of a protocol, as `list` prints it. A program with one protocol needs none
    /// [default: all protocols]
    protocol: Option<String>,
    /// Only this model or seeded bug.
    model: Option<String>,
}

impl Selection {
    /// Each selected protocol, with the check that is named, or else with those that are wanted.
    pub(super) fn checks<'a>(
        &self,
        registry: &'a [Suite],
        is_wanted: impl Fn(&Check) -> bool,
    ) -> Result<Vec<(&'a Suite, Vec<&'a Check>)>, UnknownName> {
        let (protocol, model) = match &self.protocol {
            Some(first) => {
                let (protocol, model) = names(registry, first, self.model.clone());
                (Some(protocol), model)
            }
            None => (None, None),
        };
        let with_checks = |protocol: &'a Suite| {
            let checks = match &model {
                Some(name) => vec![find_check(protocol, name)?],
                None => protocol.checks().filter(|check| is_wanted(check)).collect(),
            };
            Ok((protocol, checks))
        };
        let protocols = chosen(registry, protocol)?;
        protocols.into_iter().map(with_checks).collect()
    }
}

/// The names of the protocol and of the check, given the one or two names of a command line.
///
/// In a program with one protocol, a single name is that of a check, unless only the protocol has
/// it. Such a protocol is often named after its first model, and the name then means that model.
/// A single name may also be `PROTOCOL/CHECK`, as the output cites a check.
pub(super) fn names<'a>(
    registry: &[Suite],
    first: &'a str,
    second: Option<String>,
) -> (&'a str, Option<String>) {
    if second.is_none()
        && let Some((protocol, check)) = first.split_once('/')
        && find(registry, protocol).is_ok()
    {
        return (protocol, Some(check.to_owned()));
    }
    match (registry, &second) {
        ([only], None) if only.check(first).is_some() || find(registry, first).is_err() => {
            (only.name, Some(first.to_owned()))
        }
        _ => (first, second),
    }
}

/// Finds the check called `name` in `protocol`, or the protocol's first check if `name` is `None`.
/// If the registry has only one protocol, `protocol` may be the name of a check instead.
///
/// # Errors
///
/// If there is no such check, or its model is not valid.
pub fn select<'a>(
    registry: &'a [Suite],
    protocol: &str,
    name: Option<String>,
) -> Result<(&'a Suite, &'a Check), SelectError> {
    let (protocol, name) = names(registry, protocol, name);
    let protocol = find(registry, protocol)?;
    let check = match name {
        Some(name) => find_check(protocol, &name)?,
        None => protocol.checks().next().ok_or(SelectError::NoModels {
            protocol: protocol.name,
        })?,
    };
    check.model().validate()?;
    Ok((protocol, check))
}

fn advice(nearest: &[String]) -> String {
    did_you_mean(nearest).unwrap_or_else(|| "the command `list` prints the names".to_owned())
}

fn protocol_advice(name: &str, nearest: &[String], owners: &[&str]) -> String {
    let Some(first) = owners.first() else {
        return advice(nearest);
    };
    let hint = format!(
        "it is a model or seeded bug of {}: name the protocol too, as in `{first} {name}`",
        enumeration(owners)
    );
    match did_you_mean(nearest) {
        Some(question) => format!("{hint}; or {question}"),
        None => hint,
    }
}

/// Rejects two checks with one name, since commands, checkpoints and records identify a check by
/// its name alone.
pub(super) fn require_distinct_names(protocol: &Suite) -> Result<(), String> {
    let mut names = BTreeSet::new();
    let mut all = protocol.checks().map(Check::name);
    match all.find(|name| !names.insert(name.clone())) {
        Some(name) => Err(format!(
            "{} has two models called {name:?}: give one another name, with `.named(..)`",
            protocol.name
        )),
        None => Ok(()),
    }
}
