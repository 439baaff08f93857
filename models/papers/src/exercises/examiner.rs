//! Searches the models of an exercise, and reports what the student's code violates.

use std::process::ExitCode;

use quorate_checker::check::{Check, Suite};
use quorate_checker::cli;
use quorate_checker::drawing::text;
use quorate_checker::engine::{
    Options, Outcome, Stop, Subsumption, Verdict, Workers, ignore_progress, search_with,
};
use quorate_checker::error::CheckError;
use quorate_checker::property::Kind;
use quorate_checker::refinement::REFINES;
use quorate_checker::tooling::{DynModel, thousands};
use quorate_text::outln;
use quorate_text::output::notify;

/// The limit on the states of a search. Student code may have infinitely many, for example because
/// it counts messages.
const STATES_MAX: usize = 1_000_000;

/// The result of searching one model.
#[derive(Debug, PartialEq, Eq)]
pub enum Finding {
    /// Every property holds.
    Holds,
    /// Some run violates this property.
    Violated(&'static str),
    /// No run reaches this `sometimes` property.
    Unreached(&'static str),
    /// The search has ended at [`STATES_MAX`].
    TooLarge,
}

/// Checks the models with these `names`, up to the first that fails. `lesson` is the property that
/// the exercise is about. The exit code is 0 if all properties hold, and otherwise 1.
///
/// With arguments, the program is the checker's command line for the model that fails, or else for
/// the first one. So it can open the Explorer, and the commands that a trace suggests work.
pub fn main(suite: &Suite, names: &[&str], keeps_obsolete: bool, lesson: &str) -> ExitCode {
    let has_arguments = std::env::args_os().len() > 1;
    for name in names {
        let model = model(suite, name, keeps_obsolete);
        notify(format_args!(
            "Searching the model {name}: {}",
            model.summary()
        ));
        let reason = match examine(&model, lesson) {
            Ok(Finding::Holds) => continue,
            Ok(Finding::Violated(property)) => {
                let check = Check::violates(property, move || model.clone());
                let registry = alone(suite, check);
                if has_arguments {
                    return cli::main(&registry);
                }
                print_counterexample(&registry[0]);
                format!("{property:?} is violated")
            }
            Ok(Finding::Unreached(goal)) => {
                format!("{goal:?} happens in no run, so the code does too little")
            }
            Ok(Finding::TooLarge) => {
                format!("the code has more than {} states", thousands(STATES_MAX))
            }
            Err(error) => format!("the model cannot be searched with this code: {error}"),
        };
        outln!("\nNot fixed: {reason}.");
        return ExitCode::FAILURE;
    }
    if has_arguments {
        let first = model(suite, names[0], keeps_obsolete);
        let check = Check::holds_by_subsumption(move || first.clone());
        return cli::main(&alone(suite, check));
    }
    outln!("\nFixed: no run of these small models violates a property.");
    ExitCode::SUCCESS
}

/// The model of the suite that has this name, with or without the messages that correct code
/// ignores.
pub fn model(suite: &Suite, name: &str, keeps_obsolete: bool) -> DynModel {
    let check = suite.check(name).expect("an exercise names its models");
    if keeps_obsolete {
        check.model().with_obsolete()
    } else {
        check.model()
    }
}

/// Searches a model. Of several violated properties, the result names `lesson` if it can, and
/// refinement only if there is no other.
///
/// # Errors
///
/// If the model cannot be searched, for example because the code panics.
pub fn examine(model: &DynModel, lesson: &str) -> Result<Finding, CheckError> {
    let finding = search(model)?;
    if !matches!(finding, Finding::Violated(property) if property != lesson) {
        return Ok(finding);
    }
    // The search has stopped at the first violation. That is usually a step that the specification
    // forbids, several steps before it does the harm that the student was asked to predict.
    let all = || model.properties().iter().map(|property| property.name);
    let only_lesson: Vec<&str> = all().filter(|name| *name == lesson).collect();
    let all_but_refinement: Vec<&str> = all().filter(|name| *name != REFINES).collect();
    for names in [only_lesson, all_but_refinement] {
        if !names.is_empty()
            && let harm @ Finding::Violated(_) = search(&model.clone().only(&names))?
        {
            return Ok(harm);
        }
    }
    Ok(finding)
}

fn search(model: &DynModel) -> Result<Finding, CheckError> {
    model.validate()?;
    let options = Options {
        stop: Stop::AtViolation,
        subsumption: Subsumption::Always,
        states_max: Some(STATES_MAX),
        without_trace: true,
        ..Options::default()
    };
    let Outcome { verdict, .. } =
        search_with(model, options, &Workers::default(), &mut ignore_progress)?;
    let is_goal = |name| {
        let mut properties = model.properties().iter();
        properties.any(|property| property.name == name && property.kind == Kind::Sometimes)
    };
    Ok(match verdict {
        Verdict::Pass => Finding::Holds,
        Verdict::Violation { property } if is_goal(property) => Finding::Unreached(property),
        Verdict::Violation { property } => Finding::Violated(property),
        Verdict::Inconclusive { .. } | Verdict::PassRandomRuns { .. } => Finding::TooLarge,
    })
}

/// A registry of one protocol with one check, which commands therefore need not name.
fn alone(suite: &Suite, check: Check) -> [Suite; 1] {
    [Suite {
        models: vec![check],
        ..Suite::named(suite.name, suite.summary)
    }]
}

/// Prints a shortest counterexample. If there is none, the verdict stands without it.
fn print_counterexample(suite: &Suite) {
    for check in suite.checks() {
        match check.trace(suite.name) {
            Ok(Some(trace)) => print!("\n{}", text::counterexample(&trace.data)),
            Ok(None) => {}
            Err(error) => eprintln!("There is no trace: {error}"),
        }
    }
}
