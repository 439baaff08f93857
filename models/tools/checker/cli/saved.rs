//! Counterexamples in files: saving them, opening them, and the command `replay`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use quorate_drawing::text::{head, with_single_spaces};

use super::printing::print_wrapped;
use super::program;
use crate::check::{Check, Suite};
use crate::report::export::file_name;
use crate::report::origin::quoted;
use crate::report::stored::{self, Ending, ReplayError, Replayed};

/// The exit status of `replay` if a step has become impossible.
const DIFFERS: u8 = 3;

/// True if an argument names a saved counterexample.
pub fn is_trace(argument: &Path) -> bool {
    argument.extension().is_some_and(|it| it == "txt")
}

/// Writes a trace to `PROTOCOL/WORLD.txt` in `folder`, and returns that path. A failure is only
/// reported, since the verdict is worth having without the file.
pub(super) fn save(
    folder: Option<&Path>,
    protocol: &str,
    world: &str,
    trace: &str,
) -> Option<PathBuf> {
    let target = std::env::var_os("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into());
    let usual = Path::new(&target).join("counterexamples");
    let folder = folder.unwrap_or(&usual).join(file_name(protocol));
    let file = folder.join(file_name(world) + ".txt");
    let written = fs::create_dir_all(&folder).and_then(|()| fs::write(&file, trace));
    let complain = |error: &_| eprintln!("{}: cannot save {}: {error}", program(), file.display());
    written.inspect_err(complain).ok().map(|()| file)
}

/// Says what can be done with a counterexample that has just been saved.
pub(super) fn print_next_commands(file: &Path) {
    let file = quoted(&file.to_string_lossy());
    let program = program();
    println!("\nThe counterexample is saved. To see all its steps, and to try it after a change:");
    println!("    {program} explore {file}");
    println!("    {program} replay {file}");
}

/// Reads a saved counterexample, and takes its steps in the world that its first line names.
pub(super) fn open<'a>(
    registry: &'a [Suite],
    file: &Path,
) -> Result<((&'a Suite, &'a Check), Replayed), String> {
    let path = file.display();
    let text = fs::read_to_string(file).map_err(|error| format!("cannot read {path}: {error}"))?;
    let head = head(&text);
    let (title, _) = head
        .split_once(':')
        .ok_or_else(|| format!("{path}: {}", ReplayError::NoTrace))?;
    let named = |protocol: &'a Suite| {
        let rest = head
            .strip_prefix(&with_single_spaces(protocol.name))?
            .strip_prefix('/')?;
        let check = protocol.checks().find(|check| {
            let rest = rest.strip_prefix(&with_single_spaces(&check.name()));
            // A plus sign begins the name of a copy, such as the playground.
            rest.is_some_and(|it| it.starts_with([':', '+']))
        })?;
        Some((protocol, check))
    };
    let (protocol, check) = registry.iter().find_map(named).ok_or_else(|| {
        format!(
            "{path} is a run of {title}, which this program does not have: write a name that \
             `list` prints into the first line"
        )
    })?;
    let replayed = stored::replay(protocol.name, &check.world(), &text);
    let replayed = replayed.map_err(|error| format!("{path}: {error}"))?;
    Ok(((protocol, check), replayed))
}

/// Says on standard error if what is shown is no longer what was saved.
pub(super) fn warn_of_changes(replayed: &Replayed) {
    if replayed.first_change.is_some() || matches!(replayed.ending, Ending::Differs { .. }) {
        eprintln!("The code has changed since this run was saved. {replayed}");
    }
}

/// Replays saved counterexamples, prints their verdicts, and returns the exit status.
///
/// # Errors
///
/// If a file cannot be read, or is no trace of a world in the registry.
pub fn replay_traces(registry: &[Suite], files: &[PathBuf]) -> Result<ExitCode, String> {
    let mut endings = Vec::new();
    for file in files {
        let (_, replayed) = open(registry, file)?;
        println!("{}", file.display());
        print_wrapped("    ", &replayed.to_string());
        endings.push(replayed.ending);
    }
    Ok(if endings.contains(&Ending::Fails) {
        ExitCode::FAILURE
    } else if endings.iter().all(|it| *it == Ending::Passes) {
        ExitCode::SUCCESS
    } else {
        ExitCode::from(DIFFERS)
    })
}
