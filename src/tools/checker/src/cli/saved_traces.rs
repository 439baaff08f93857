//! Counterexamples in files: saving them, opening them, and the command `replay`.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::{fs, io};

use quorate_drawing::terminal::fit;
use quorate_drawing::text::{head, with_single_spaces};
use quorate_text::outln;
use quorate_text::output::notify;

use crate::check::{Check, Suite};
use crate::cli::printing::print_wrapped;
use crate::cli::program;
use crate::cli::totals::Status;
use crate::presentation::export::file_name;
use crate::traces::origin::quoted;
use crate::traces::saved_trace::{self, Ending, ReplayError, Replayed};

/// The reason why a saved counterexample cannot be opened.
#[derive(Debug, thiserror::Error)]
pub(crate) enum OpenError {
    /// The file cannot be read.
    #[error("cannot read {}: {error}", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// The error of the operating system, or that the file is not UTF-8.
        error: io::Error,
    },
    /// The first line names a model that is not in the registry.
    #[error(
        "{} is a run of {model}, which this program does not have: open it with the program \
         that saved it, or, if the model was renamed, write its name from `list` into the first \
         line",
        path.display()
    )]
    UnknownModel {
        /// The file.
        path: PathBuf,
        /// The name in the file, as `PROTOCOL/MODEL`.
        model: String,
    },
    /// The text is no trace, or does not fit its model.
    #[error("{}: {error}", path.display())]
    Replay {
        /// The file.
        path: PathBuf,
        /// The defect of the text or of the model.
        error: ReplayError,
    },
}

/// Lets a function that returns `Result<_, String>` use `?` on this error.
impl From<OpenError> for String {
    fn from(error: OpenError) -> Self {
        error.to_string()
    }
}

/// True if an argument names a saved counterexample.
pub(crate) fn is_trace(argument: &Path) -> bool {
    argument
        .extension()
        .is_some_and(|extension| extension == "txt")
}

/// Writes a trace to `PROTOCOL/MODEL.txt` in `folder`, and returns that path. A failure leaves an
/// earlier trace whole.
pub(super) fn save(
    folder: Option<&Path>,
    protocol: &str,
    model: &str,
    trace: &str,
) -> Result<PathBuf, String> {
    let target = std::env::var_os("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into());
    let usual = Path::new(&target).join("counterexamples");
    let folder = folder.unwrap_or(&usual).join(file_name(protocol));
    let file = folder.join(file_name(model) + ".txt");
    let new = file.with_extension(format!("{}.new", std::process::id()));
    let written = fs::create_dir_all(&folder)
        .and_then(|()| fs::write(&new, trace))
        .and_then(|()| fs::rename(&new, &file));
    written.map_err(|error| {
        let _ = fs::remove_file(new);
        format!("cannot save {}: {error}", file.display())
    })?;
    Ok(file)
}

/// Says what can be done with a counterexample that has just been saved.
pub(super) fn print_next_commands(file: &Path) {
    let file = quoted(&file.to_string_lossy());
    let program = program();
    let advice = "The counterexample is saved. To see all its steps, and to try it after a change:";
    outln!("\n{}", fit(advice));
    outln!("    {program} explore {file}");
    outln!("    {program} replay {file}");
}

/// Reads a saved counterexample, and takes its steps in the model that its first line names.
pub(super) fn open<'a>(
    registry: &'a [Suite],
    file: &Path,
) -> Result<((&'a Suite, &'a Check), Replayed), OpenError> {
    let unfit = |error| OpenError::Replay {
        path: file.to_owned(),
        error,
    };
    let text = quorate_text::read(file).map_err(|error| OpenError::Read {
        path: file.to_owned(),
        error,
    })?;
    let head = head(&text);
    let (title, _) = head
        .split_once(':')
        .ok_or_else(|| unfit(ReplayError::NoTrace))?;
    let named = |protocol: &'a Suite| {
        let rest = head
            .strip_prefix(&with_single_spaces(protocol.name))?
            .strip_prefix('/')?;
        let check = protocol.checks().find(|check| {
            let rest = rest.strip_prefix(&with_single_spaces(&check.name()));
            // A plus sign begins the name of a copy, such as the playground.
            rest.is_some_and(|rest| rest.starts_with([':', '+']))
        })?;
        Some((protocol, check))
    };
    let found = registry.iter().find_map(named);
    let (protocol, check) = found.ok_or_else(|| OpenError::UnknownModel {
        path: file.to_owned(),
        model: title.to_owned(),
    })?;
    let replayed = saved_trace::replay(protocol.name, &check.model(), &text).map_err(unfit)?;
    Ok(((protocol, check), replayed))
}

/// Says on standard error if what is shown is no longer what was saved.
pub(super) fn warn_of_changes(replayed: &Replayed) {
    if replayed.first_change.is_some() || replayed.obstacle.is_some() {
        let warning =
            format!("The code, or the file, has changed since this run was saved. {replayed}");
        notify(fit(&warning));
    }
}

/// Replays saved counterexamples, prints their verdicts, and returns the exit status.
///
/// # Errors
///
/// If a file cannot be read, or is no trace of a model in the registry.
pub(crate) fn replay_traces(registry: &[Suite], files: &[PathBuf]) -> Result<ExitCode, OpenError> {
    let mut status = Status::AsExpected;
    for file in files {
        let (_, replayed) = open(registry, file)?;
        outln!("{}", file.display());
        print_wrapped("    ", &replayed.to_string());
        status = status.max(match replayed.ending {
            Ending::Passes => Status::AsExpected,
            Ending::Differs { .. } => Status::Inconclusive,
            Ending::Fails => Status::Failed,
        });
    }
    Ok(status.into())
}
