//! The command `random-walk`: random runs of a world that is too large to exhaust.

use std::process::ExitCode;

use super::arguments::Format;
use super::interrupt::{stop_on_interrupt, unless};
use super::progress;
use super::saved::{print_next_commands, save};
use crate::check::{Check, Suite};
use crate::oracles::random_walk::Walks;
use crate::report::export::{WalkReport, json};

pub(super) fn walk(
    (protocol, check): (&Suite, &Check),
    walks: Walks,
    format: Format,
) -> Result<ExitCode, String> {
    let name = check.name();
    let stopped = stop_on_interrupt()?;
    let bar = progress::of_walks(&name, walks.walks);
    let mut watch = |walk: usize| {
        bar.set_position(walk as u64);
        unless(&stopped)
    };
    let (found, trace) = check.walk(protocol.name, walks, &mut watch);
    drop(bar);
    let file = trace
        .as_ref()
        .and_then(|it| save(None, protocol.name, &name, it));
    if format == Format::Json {
        let report = WalkReport::new(protocol.name, check, walks.seed, &found);
        println!("{}", json(&report));
        return Ok(ExitCode::from(u8::from(trace.is_some())));
    }
    println!(
        "{name}: {} walks with seed {}, {} steps in all",
        found.walks, walks.seed, found.steps
    );
    for (property, reached) in found.reached {
        println!(
            "  {}: {property}",
            if reached { "reached" } else { "not reached" }
        );
    }
    if let Some(trace) = trace {
        println!("\n{}", trace.trim_end());
        file.inspect(|file| print_next_commands(file));
        return Ok(ExitCode::from(1));
    }
    println!("no property was violated, which proves nothing");
    Ok(ExitCode::SUCCESS)
}
