//! Compares the searches of a model: stateright on the compiled form, as in every check, with
//! stateright on the plain definition of a step, or with quorate's own search on one thread.
//!
//! ```sh
//! cargo bench --profile dev --bench engines -- plain PROTOCOL/MODEL...
//! cargo bench --profile dev --bench engines -- own [PROTOCOL | PROTOCOL/MODEL]...
//! ```
//!
//! `plain` checks liveness too, and uses neither symmetry, nor fused steps, nor subsumption, which
//! the plain definition lacks. `own` searches each model as `cargo test` does, and without a name
//! takes all that are not deep. The figures are CPU seconds. The benchmark fails unless both
//! searches pass, with the same number of states.

mod timing;

use std::process::ExitCode;

use quorate_checker::check::{Check, Depth, Settings};
use quorate_checker::engine::{Choice, Options, Reason, Verdict, ignore_progress, search};
use quorate_checker::plain_model::PlainModel;
use quorate_checker::tooling::DynModel;
use stateright::{Checker, Model};

use timing::{arguments, cpu_seconds};

/// Searches a model of a protocol, and returns its number of states.
type Search = fn(&str, &Check) -> usize;

fn without_reductions(check: &Check) -> DynModel {
    let model = check.model().without_symmetry().without_fusion();
    model.for_check().expect("the model is valid")
}

fn plain(_: &str, check: &Check) -> usize {
    let model = PlainModel::new(without_reductions(check));
    let checker = model.checker().spawn_bfs().join();
    checker.assert_properties();
    checker.unique_state_count()
}

fn compiled(_: &str, check: &Check) -> usize {
    let options = Options {
        engine: Choice::Stateright,
        ..Options::default()
    };
    let outcome = search(&without_reductions(check), options, &mut ignore_progress);
    assert_eq!(outcome.verdict, Verdict::Pass, "{}", check.name());
    outcome.unique
}

fn as_in_tests(protocol: &str, check: &Check, engine: Choice) -> usize {
    let mut settings = Settings::one_of(usize::MAX);
    settings.options.engine = engine;
    let report = check.run(protocol, &settings, &mut ignore_progress);
    let report = report.expect("the model is valid");
    assert_eq!(report.mismatch, None, "{}", check.name());
    report.unique
}

fn by_stateright(protocol: &str, check: &Check) -> usize {
    as_in_tests(protocol, check, Choice::Stateright)
}

fn by_own_search(protocol: &str, check: &Check) -> usize {
    as_in_tests(protocol, check, Choice::Quorate(Reason::Requested))
}

fn main() -> ExitCode {
    let arguments = arguments();
    let (titles, searches, chosen): (_, [Search; 2], _) = match arguments.split_first() {
        Some((mode, chosen)) if mode == "plain" && !chosen.is_empty() => {
            (["plain", "compiled"], [plain, compiled], chosen)
        }
        Some((mode, chosen)) if mode == "own" => (
            ["stateright", "own search"],
            [by_stateright, by_own_search],
            chosen,
        ),
        Some(_) | None => {
            eprintln!("usage: engines plain PROTOCOL/MODEL... | engines own [PROTOCOL[/MODEL]]...");
            return ExitCode::from(2);
        }
    };
    println!("{:60}{:>12}{:>12}{:>8}", "", titles[0], titles[1], "ratio");
    let mut total = [0.0; 2];
    for protocol in quorate_models::registry() {
        for check in &protocol.models {
            let name = format!("{}/{}", protocol.name, check.name());
            let is_named = |one: &String| *one == name || one == protocol.name;
            let is_chosen = chosen.is_empty() || chosen.iter().any(is_named);
            if check.depth != Depth::Default || !is_chosen {
                continue;
            }
            let [first, second] =
                searches.map(|search| cpu_seconds(|| search(protocol.name, check)));
            assert_eq!(first.0, second.0, "the states of {name}");
            print(&name, [first.1, second.1]);
            total = [total[0] + first.1, total[1] + second.1];
        }
    }
    print("all", total);
    ExitCode::SUCCESS
}

fn print(name: &str, [first, second]: [f64; 2]) {
    println!("{name:60}{first:12.2}{second:12.2}{:8.2}", first / second);
}
