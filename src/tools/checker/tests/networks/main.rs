//! The choice of a network. These tests need the checker alone, and none of the built-in models.

mod choices;
mod connections;
mod oracle;
mod random_models;
mod verdicts;

use quorate_checker::engine::{Options, Outcome, ignore_progress, search};
use quorate_checker::prelude::*;
use quorate_checker::tooling::DynModel;

const RELIABLE: Network = Network::Ordered { resets: 0 };
const RESETTING: Network = Network::Ordered { resets: 1 };

/// Visits every state, whatever properties are violated.
fn exhaust(model: &DynModel) -> Outcome {
    model.validate().unwrap();
    search(model, Options::default(), &mut ignore_progress)
}
