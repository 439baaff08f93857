//! The command `audit`: thorough tests of the rules on which a verdict rests.

use std::process::ExitCode;

use crate::check::{Check, Expected, Suite};
use crate::cli::printing::print_wrapped;
use crate::cli::selection::Selection;

pub(super) fn audit(
    registry: &[Suite],
    selection: &Selection,
    states_max: usize,
) -> Result<ExitCode, String> {
    let mut code = ExitCode::SUCCESS;
    let is_model = |check: &Check| !matches!(check.expected, Expected::Violates { .. });
    for (protocol, checks) in selection.checks(registry, is_model)? {
        for check in checks {
            check.model().validate()?;
            let done = match check.audit(states_max) {
                Ok(premises) if premises.is_empty() => "no rule is broken".to_owned(),
                Ok(premises) => format!("no rule is broken; rests on: {}", premises.join("; ")),
                Err(refutation) => {
                    code = ExitCode::FAILURE;
                    format!("VIOLATION: {refutation}")
                }
            };
            let name = format!("{}/{}", protocol.name, check.name());
            print_wrapped(&format!("{name:32} "), &done);
        }
    }
    Ok(code)
}
