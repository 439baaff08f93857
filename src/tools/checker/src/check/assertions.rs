//! Checks a model inside a `#[test]`.

use quorate_checker_core::tooling::{DynModel, Scaling};
use quorate_drawing::{Counterexample, text};

use crate::check::{Check, Report, Sampling, Settings};
use crate::engine::ignore_progress;
use crate::error::CheckError;
use crate::property::Property;
use crate::traces::saved_trace::{self, Ending};

const SIMULATED_SEEDS: u64 = 200;

/// The methods by which a `#[test]` checks a [`ClusterModel`](crate::model::ClusterModel). The
/// prelude has this trait.
pub trait Assertions {
    /// Searches every state of the model, and fails the test unless every property holds.
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// # fn example<P: Protocol>(model: ModelOf<P>) {
    /// model.crashes(0..3, 1).assert_holds();
    /// # }
    /// ```
    ///
    /// # Panics
    ///
    /// With the trace, if a property is violated. Also if the search leaves states out, if the
    /// model is invalid, or if the protocol breaks a [rule](crate::error::Rule) such as
    /// determinism.
    #[track_caller]
    fn assert_holds(&self);

    /// Fails the test unless some state of the model, or of a fair suffix, violates the property
    /// with this name. Use this with a seeded bug, to show that the property can fail.
    ///
    /// # Panics
    ///
    /// If the property holds, or if the model is invalid.
    #[track_caller]
    fn assert_violates(&self, property: impl Into<Property>);

    /// [Simulates](Check::simulate) the model with so many nodes, and with up to so many rounds
    /// (repetitions) of its client requests and crashes. Fails the test unless 200 runs keep the
    /// properties, except those that the printed bounds name. This reaches what is too large to
    /// search, and proves nothing.
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// # fn example<P: Protocol>(model: ModelOf<P>) {
    /// // Nine nodes, and eight rounds.
    /// model.assert_holds_in_simulation(9, 8);
    /// # }
    /// ```
    ///
    /// # Panics
    ///
    /// With the shrunk trace, if a property is violated. Also if nothing happens in the runs, if
    /// the protocol breaks a rule, or if the model is invalid or cannot have that many nodes.
    #[track_caller]
    fn assert_holds_in_simulation(&self, nodes: usize, rounds: usize);

    /// Takes the steps of a saved counterexample, and fails the test if they violate a property.
    /// Nothing is searched, so this keeps a fixed bug fixed at almost no cost. `text` is the
    /// content of a file that `check` or the Explorer has saved.
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// # macro_rules! include_str { ($file:literal) => { "" } }
    /// # fn example<P: Protocol>(model: ModelOf<P>) {
    /// model.assert_replay_passes(include_str!("lost-write.txt"));
    /// # }
    /// ```
    ///
    /// The test also passes if a later step has become impossible, which is how most fixes work. A
    /// message that has only got a new name or field is [still followed](saved_trace::follow).
    ///
    /// # Panics
    ///
    /// With the trace, if a property is violated. Also if `text` is no trace of this model: if it
    /// names an unknown property, or if not even its first step is possible.
    #[track_caller]
    fn assert_replay_passes(&self, text: &str);

    /// Searches the model, and returns the report whether or not its properties hold. A test should
    /// call [`Assertions::assert_holds`] instead, unless it examines the report.
    ///
    /// # Errors
    ///
    /// As [`Check::run`].
    fn report(&self) -> Result<Report, CheckError>;
}

impl Assertions for DynModel {
    fn assert_holds(&self) {
        let model = self.clone();
        let report = passed(self, run(self, &Check::holds(move || model.clone())));
        print_verdict(&report, &format!("{} states", report.unique));
    }

    fn assert_violates(&self, property: impl Into<Property>) {
        let property = property.into().name;
        let model = self.clone();
        let check = Check::violates(property, move || model.clone());
        let report = passed(self, run(self, &check));
        let diagram = report.counterexample.as_ref().map(text::counterexample);
        println!("{}", diagram.unwrap_or_default());
        report.notes().for_each(|note| println!("note: {note}"));
    }

    fn assert_holds_in_simulation(&self, nodes: usize, rounds: usize) {
        let size = Scaling {
            nodes: Some(nodes),
            byzantine: None,
            rounds: Some(rounds),
        };
        let sampling = Sampling {
            size,
            ..Sampling::of(0..SIMULATED_SEEDS)
        };
        let model = self.clone();
        let check = Check::holds(move || model.clone());
        let report = passed(self, check.simulate(self.name(), &sampling));
        print_verdict(&report, &format!("{SIMULATED_SEEDS} runs"));
    }

    fn assert_replay_passes(&self, text: &str) {
        let name = self.name();
        let replayed = match saved_trace::replay(name, self, text) {
            Ok(replayed) => replayed,
            Err(error) => panic!("{name}: {error}"),
        };
        match replayed.ending {
            Ending::Fails => {
                panic!(
                    "{name}: {replayed}\n\n{}",
                    text::counterexample(&replayed.run)
                )
            }
            Ending::Differs { step: 1, .. } => {
                panic!("{name}: {replayed} So it tests nothing: is it a trace of this model?")
            }
            Ending::Passes | Ending::Differs { .. } => println!("{name}: {replayed}"),
        }
    }

    fn report(&self) -> Result<Report, CheckError> {
        let model = self.clone();
        run(self, &Check::holds(move || model.clone()))
    }
}

/// The diagram of a counterexample, and then all its steps, since a test saves no file with them.
fn told(run: &Counterexample) -> String {
    let diagram = text::counterexample(run);
    format!(
        "{diagram}\nAll steps, as a file for `replay`:\n\n{}",
        text::page(run)
    )
}

fn run(model: &DynModel, check: &Check) -> Result<Report, CheckError> {
    check.run(model.name(), &Settings::default(), &mut ignore_progress)
}

/// Prints a verdict with its limits, which the test harness shows with `--nocapture`.
fn print_verdict(report: &Report, size: &str) {
    println!("{}: {}, {size}", report.model, report.verdict);
    println!("bounds: {}", report.bounds.join("; "));
    for specification in &report.refines {
        println!("refines: {specification}");
    }
    if !report.premises.is_empty() {
        println!("rests on: {}", report.premises.join("; "));
    }
    report.notes().for_each(|note| println!("note: {note}"));
}

#[track_caller]
fn passed(model: &DynModel, report: Result<Report, CheckError>) -> Report {
    let name = model.name();
    let report = match report {
        Ok(report) => report,
        Err(error) => panic!("{name} has no verdict: {error}"),
    };
    if let Some(mismatch) = &report.mismatch {
        let trace = report.counterexample.as_ref().map(told);
        panic!("{name}: {mismatch}\n\n{}", trace.unwrap_or_default());
    }
    report
}
