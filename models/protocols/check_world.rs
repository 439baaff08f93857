//! Checks one world for `cargo mutation-test` and `cargo coverage`, which build this program with
//! instrumented protocols.
//!
//! Unlike `cargo model check`, it looks for no trace and compares no counts: the only question is
//! whether a property is violated.
//!
//! - Without arguments, it prints `PROTOCOL NUMBER NAME STATES` for each correct default world.
//!   `STATES` is the pinned size, or 0.
//! - With `PROTOCOL NUMBER`, it prints one line: `holds`, `violates PROPERTY` or `no-verdict WHY`.

use std::process::ExitCode;

use quorate_checker::check::{Check, Depth, Expected, Size, Suite};
use quorate_checker::engine::{
    Options, Stop, Subsumption, Verdict, Workers, ignore_progress, search_with,
};
use quorate_checker::error::{CheckError, Rule};
use quorate_models::counts::Table;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    if arguments.is_empty() {
        quorate_models::registry().iter().for_each(list);
    } else if let Some(check) = find(&arguments) {
        println!("{}", verdict(&check));
    } else {
        eprintln!("no such world. To check a world by hand, use `cargo model check`");
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}

fn list(protocol: &Suite) {
    for (number, check) in protocol.worlds.iter().enumerate() {
        let states = match check.expected {
            _ if check.depth == Depth::Deep => continue,
            Expected::Violates { .. } => continue,
            Expected::Unpinned => 0,
            Expected::Holds(size) => size.states(),
        };
        println!("{} {number} {} {states}", protocol.name, check.name());
    }
}

/// Builds no other world, since that would take longer than most searches, and would execute code
/// that has no bearing on this one.
fn find(arguments: &[String]) -> Option<Check> {
    let [name, number] = arguments else {
        return None;
    };
    let mut registry = quorate_models::unpinned_registry().into_iter();
    let protocol = registry.find(|protocol| protocol.name == name)?;
    let world = protocol.worlds.into_iter().nth(number.parse().ok()?)?;
    let alone = Suite {
        worlds: vec![world],
        bugs: Vec::new(),
        ..protocol
    };
    Table::built_in().pin(alone).worlds.pop()
}

fn verdict(check: &Check) -> String {
    let options = Options {
        stop: Stop::AtViolation,
        // The search that `cargo model check` makes.
        subsumption: match check.expected {
            Expected::Holds(Size::States { .. }) => Subsumption::Never,
            Expected::Holds(Size::Subsumed(_)) => Subsumption::Always,
            Expected::Unpinned | Expected::Violates { .. } => Subsumption::IfLarge,
        },
        without_trace: true,
        samples: 0,
        ..Options::default()
    };
    let workers = Workers {
        threads: 1,
        ..Workers::default()
    };
    let world = check.world();
    let outcome = world
        .validate()
        .and_then(|()| search_with(&world, options, &workers, &mut ignore_progress));
    match outcome.map(|outcome| outcome.verdict) {
        Ok(Verdict::Exhausted) => "holds".to_owned(),
        Ok(Verdict::Refuted { property }) => format!("violates {property}"),
        Ok(partial @ (Verdict::Bounded { .. } | Verdict::Sampled { .. })) => {
            format!("no-verdict {partial}")
        }
        // These rules are properties in all but name: every distinct step of every world must keep
        // them.
        Err(CheckError::Broken {
            rule: Rule::Journaled,
            ..
        }) => "violates the journal restores the disk".to_owned(),
        Err(CheckError::Broken {
            rule: Rule::Encodable,
            ..
        }) => "violates values survive their encoding".to_owned(),
        Err(error) => format!("no-verdict {}", error.to_string().replace('\n', " ")),
    }
}
