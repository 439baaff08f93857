//! The command `trace`: a counterexample, or a run of a model whose properties hold.

use std::path::Path;
use std::process::ExitCode;

use quorate_drawing::{Counterexample, svg, text};
use quorate_text::outln;
use quorate_text::output::print;

use crate::check::{Check, Expected, Suite};
use crate::cli::arguments::TraceFormat;
use crate::cli::printing::{no_verdict, print_error, warn_of_unknown_function};
use crate::cli::totals::Status;
use crate::cli::{progress, saved_traces};
use crate::presentation::export::json;
use crate::traces::counterexample::describe;
use crate::traces::trace::Source;
use crate::traces::{good_run, saved_steps};

pub(super) fn of_file(
    registry: &[Suite],
    file: &Path,
    format: TraceFormat,
) -> Result<ExitCode, String> {
    let (_, replayed) = saved_traces::open(registry, file)?;
    saved_traces::warn_of_changes(&replayed);
    if let TraceFormat::Steps = format {
        print(saved_steps::write(&replayed.steps, &replayed.run.protocol));
    } else {
        print_run(&replayed.run, format);
    }
    Ok(ExitCode::SUCCESS)
}

pub(super) fn fault_free((protocol, check): (&Suite, &Check), format: TraceFormat) -> ExitCode {
    let model = check.model();
    let (path, violated) = good_run::run(&model);
    print_run(
        &describe(protocol.name, &model, violated, &path, Source::Given),
        format,
    );
    ExitCode::SUCCESS
}

pub(super) fn trace(
    (protocol, check): (&Suite, &Check),
    property: Option<String>,
    format: TraceFormat,
) -> Result<ExitCode, String> {
    let name = check.name();
    warn_of_unknown_function(protocol, check);
    let trace = if let Some(property) = &property {
        check.trace_to(protocol.name, property)
    } else {
        let search = progress::watched(check, |watch| check.watched_trace(protocol.name, watch))?;
        if search.was_stopped && matches!(search.found, Ok(None)) {
            print_error("the search was stopped before it had a trace");
            return Ok(Status::Inconclusive.into());
        }
        if let (Expected::Violates { property, .. }, Ok(None)) = (check.expected, &search.found) {
            return Err(format!(
                "there is no trace: the bug {name} is not caught, since {property:?} holds"
            ));
        }
        search.found
    };
    let trace = trace
        .map_err(|error| no_verdict(protocol, check, &error))?
        .ok_or_else(|| match property {
            Some(property) => format!(
                "there is no trace to {property:?}: no state of {name} violates it or, for a \
             `sometimes`, reaches it"
            ),
            None => format!(
                "there is no trace: no violation and no finished run without a crash was found in \
             {name}; ask for one of its properties with --property"
            ),
        })?;
    print_run(&trace.data, format);
    Ok(ExitCode::SUCCESS)
}

fn print_run(run: &Counterexample, format: TraceFormat) {
    match format {
        TraceFormat::Diagram => {
            print(text::counterexample(run));
            outln!("\nFor every step with all its effects, add `--format steps`.");
        }
        TraceFormat::Steps => print(text::page(run)),
        TraceFormat::Svg => print(svg::file(run)),
        TraceFormat::Json => outln!("{}", json(run)),
    }
}
