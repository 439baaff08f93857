//! The last lines of `check`, and the exit status of a command.

use std::collections::BTreeMap;
use std::process::ExitCode;

use quorate_text::outln;

use crate::check::{Engine, Report};
use crate::cli::printing::print_wrapped;
use crate::cli::verdict::is_bug;
use crate::engine::Reason;

/// The way in which a check has ended. The gravest of a command's checks gives its exit status.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Status {
    #[default]
    AsExpected,
    Inconclusive,
    Failed,
}

impl Status {
    pub(super) fn of(report: &Report) -> Self {
        match report.mismatch {
            None => Self::AsExpected,
            Some(_) if report.is_inconclusive() => Self::Inconclusive,
            Some(_) => Self::Failed,
        }
    }
}

impl From<Status> for ExitCode {
    fn from(status: Status) -> Self {
        Self::from(match status {
            Status::AsExpected => 0,
            Status::Failed => 1,
            Status::Inconclusive => 3,
        })
    }
}

/// Prints the totals of a command that has these reports, and had so many checks to run.
pub(super) fn print(reports: &[Report], all: usize) {
    outln!();
    print_searches(reports);
    let mut is_all_well = reports.len() == all;
    for (status, title) in [
        (Status::Failed, "Failed"),
        (Status::Inconclusive, "Inconclusive"),
    ] {
        let chosen = reports.iter().filter(|report| Status::of(report) == status);
        let name = |report: &Report| format!("{}/{}", report.protocol, report.model);
        let names: Vec<String> = chosen.map(name).collect();
        if !names.is_empty() {
            is_all_well = false;
            let line = format!("{title}: {} of {all} ({}).", names.len(), names.join(", "));
            print_wrapped("", &line);
        }
    }
    if reports.len() < all {
        outln!("Not run: {} of {all}.", all - reports.len());
    }
    if !is_all_well {
        return;
    }
    let bugs = count(reports, |report| is_bug(report.expected));
    let models = all - bugs;
    let built_in_only = count(reports, |report| report.is_built_in_only);
    if models > 0 {
        let holds = if built_in_only == models {
            "The built-in properties hold"
        } else {
            "Every property holds"
        };
        outln!("Models: {models}. {holds}, within the bounds.");
    }
    if built_in_only > 0 {
        outln!("Models in which only built-in properties were checked: {built_in_only}.");
    }
    if bugs > 0 {
        outln!("Seeded bugs: {bugs}. Every one is caught.");
    }
}

fn count(reports: &[Report], is_counted: impl Fn(&Report) -> bool) -> usize {
    reports.iter().filter(|report| is_counted(report)).count()
}

/// Says which search has explored the models, and in how many of them quorate has chosen the
/// states.
fn print_searches(reports: &[Report]) {
    let all = reports.len();
    let mut sentences = Vec::new();
    let by_stateright = count(reports, |report| report.engine == Engine::Stateright);
    if by_stateright > 0 {
        sentences.push(format!("stateright has searched {by_stateright} of {all}."));
    }
    let skipping = count(reports, |report| {
        report.cores.is_some() || report.is_reduced
    });
    if skipping > 0 {
        sentences.push(format!(
            "In {skipping} of {all}, quorate has skipped the states that others cover."
        ));
    }
    let mut own_search: BTreeMap<Reason, Vec<&str>> = BTreeMap::new();
    for report in reports {
        for reason in &report.own_search {
            own_search.entry(*reason).or_default().push(&report.model);
        }
    }
    let describe = |(reason, names): (Reason, Vec<&str>)| match names.len() {
        count if count == all || reason == Reason::Counterexample => reason.to_string(),
        ..=3 => format!("{reason} ({})", names.join(", ")),
        count => format!("{reason} ({count} checks)"),
    };
    let uses: Vec<String> = own_search.into_iter().map(describe).collect();
    if !uses.is_empty() {
        let uses = uses.join(", and ");
        sentences.push(format!("quorate's own search was used {uses}."));
    }
    if !sentences.is_empty() {
        print_wrapped("", &sentences.join(" "));
    }
}
