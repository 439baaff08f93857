//! `cargo test -p quorate-protocols-models --test oracles`: the engine against simpler searches, in the
//! models of the registry.
//!
//! - The search by subsumption must agree with the search of every state: see [`subsumption`].
//! - The reductions of the deep models pass an audit, so that a change which breaks one is noticed
//!   without the hours that searching those models takes.
//!
//! These tests are part of `cargo test --workspace`, because they add no verdict on a protocol.
//! `DEEP=1` adds larger models.

mod subsumption;

use std::process::ExitCode;
use std::sync::Arc;

use libtest_mimic::{Arguments, Trial};
use quorate_checker::check::Depth;
use quorate_models::AUDITED_STATES;

fn main() -> ExitCode {
    let arguments = Arguments::from_args();
    let mut registry = quorate_models::registry();
    registry.push(quorate_models::cap_matrix());
    let registry = Arc::new(registry);
    let mut tests = subsumption::tests(&registry);
    for (suite_index, suite) in registry.iter().enumerate() {
        for (model_index, check) in suite.models.iter().enumerate() {
            if check.depth == Depth::Deep {
                let name = format!("deep::{}::{} audited", suite.name, check.name());
                let registry = Arc::clone(&registry);
                tests.push(Trial::test(name, move || {
                    registry[suite_index].models[model_index].audit(AUDITED_STATES)?;
                    Ok(())
                }));
            }
        }
    }
    libtest_mimic::run(&arguments, tests).exit_code()
}
