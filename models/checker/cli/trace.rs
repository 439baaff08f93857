//! The command `trace`: a counterexample, or a run of a world whose properties hold.

use std::path::Path;
use std::process::ExitCode;

use super::arguments::Format;
use super::printing::no_verdict;
use super::{progress, saved};
use crate::check::{Check, Suite};
use crate::report::export::json;

pub(super) fn of_file(registry: &[Suite], file: &Path, format: Format) -> Result<ExitCode, String> {
    let (_, replayed) = saved::open(registry, file)?;
    saved::warn_of_changes(&replayed);
    match format {
        Format::Text => print!("{}", replayed.page()),
        Format::Json => println!("{}", json(&replayed.run)),
    }
    Ok(ExitCode::SUCCESS)
}

pub(super) fn trace(
    (protocol, check): (&Suite, &Check),
    property: Option<String>,
    format: Format,
) -> Result<ExitCode, String> {
    let name = check.name();
    let trace = if let Some(property) = &property {
        check.trace_to(protocol.name, property)
    } else {
        let search = progress::watched(check, |it| check.watched_trace(protocol.name, it))?;
        if search.was_stopped && matches!(search.found, Ok(None)) {
            return Err("the search was stopped before it had a trace".to_owned());
        }
        search.found
    };
    let trace = trace.map_err(|error| no_verdict(protocol, check, &error))?;
    let trace = trace.ok_or_else(|| match property {
        Some(property) => format!(
            "there is no trace to {property:?}: no state of {name} violates it or, for a \
             `sometimes`, reaches it"
        ),
        None => format!(
            "there is no trace: no violation and no finished run without a crash was found in \
             {name}; ask for one of its properties with --property"
        ),
    })?;
    match format {
        Format::Text => println!("{}", trace.text.trim_end()),
        Format::Json => println!("{}", json(&trace.data)),
    }
    Ok(ExitCode::SUCCESS)
}
