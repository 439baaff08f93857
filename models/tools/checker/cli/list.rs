//! The command `list`: the protocols, or the worlds and seeded bugs of one.

use std::process::ExitCode;

use crate::check::{Check, Suite};
use crate::cli::arguments::Format;
use crate::cli::printing::print_wrapped;
use crate::cli::selection::{chosen, find};
use crate::presentation::export::{Listed, json};

pub(super) fn list(
    registry: &[Suite],
    protocol: Option<String>,
    format: Format,
) -> Result<ExitCode, String> {
    if format == Format::Json {
        let protocols = chosen(registry, protocol.as_deref())?.into_iter();
        println!("{}", json(&protocols.map(Listed::new).collect::<Vec<_>>()));
        return Ok(ExitCode::SUCCESS);
    }
    let Some(name) = protocol else {
        for protocol in registry {
            print_wrapped(&format!("{:15} ", protocol.name), protocol.summary);
        }
        return Ok(ExitCode::SUCCESS);
    };
    let protocol = find(registry, &name)?;
    println!("{}", protocol.title());
    let (scenarios, worlds) = protocol.worlds.iter().partition(|it| it.is_scenario());
    let blocks: [(&str, Vec<&Check>); 3] = [
        ("Worlds", worlds),
        ("Scenarios: scripts with a little branching", scenarios),
        ("Seeded bugs", protocol.bugs.iter().collect()),
    ];
    for (title, checks) in blocks.iter().filter(|(_, checks)| !checks.is_empty()) {
        println!("\n{title}");
        for check in checks {
            print_wrapped(&format!("  {:32} ", check.name()), &check.summary());
        }
    }
    Ok(ExitCode::SUCCESS)
}
