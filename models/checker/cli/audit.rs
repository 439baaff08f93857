//! The command `audit`: thorough tests of the rules on which a verdict rests.

use std::process::ExitCode;

use super::selection::named_or;
use crate::check::Suite;

pub(super) fn audit(
    protocols: &[&Suite],
    only: Option<&str>,
    states_max: usize,
) -> Result<ExitCode, String> {
    let mut code = ExitCode::SUCCESS;
    for protocol in protocols {
        for check in named_or(protocol, only, protocol.worlds.iter())? {
            check.world().validate()?;
            let done = match check.audit(states_max) {
                Ok(premises) if premises.is_empty() => "no rule is broken".to_owned(),
                Ok(premises) => format!("no rule is broken; rests on {}", premises.join("; ")),
                Err(refutation) => {
                    code = ExitCode::FAILURE;
                    format!("REFUTED: {refutation}")
                }
            };
            println!(
                "{:44} {done}",
                format!("{}/{}", protocol.name, check.name())
            );
        }
    }
    Ok(code)
}
