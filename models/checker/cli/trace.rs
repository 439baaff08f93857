//! The command `trace`: a counterexample, or a run of a world whose properties hold.

use std::process::ExitCode;

use super::arguments::Format;
use super::printing::no_verdict;
use crate::check::{Check, Suite};
use crate::report::export::json;

pub(super) fn trace(
    (protocol, check): (&Suite, &Check),
    property: Option<String>,
    format: Format,
) -> Result<ExitCode, String> {
    let name = check.name();
    let trace = match &property {
        Some(property) => check.trace_to(protocol.name, property),
        None => check.trace(protocol.name),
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
