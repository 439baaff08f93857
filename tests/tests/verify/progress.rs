//! The output of a run without a filter: a heading for each protocol, not a line for each test.
//!
//! A heading appears when the first test of its subject begins. It says how far the run is, what is
//! checked, and against what. With a filter or a `--format`, the output is that of any Rust test.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::sync::{Once, OnceLock};

use libtest_mimic::{Arguments, Conclusion, Failed, FormatSetting, Trial};
use quorate_checker::check::Suite;
use tempfile::NamedTempFile;

use super::summary;

struct Heading {
    text: String,
    printed: Once,
}

/// The heading of each subject, in a run that prints headings.
static HEADINGS: OnceLock<BTreeMap<String, Heading>> = OnceLock::new();

/// The subject of a test: `raft` for `raft::crash`.
fn subject(name: &str) -> &str {
    name.split("::").next().unwrap_or(name)
}

/// Makes a test that prints its heading if that is due. Use this in place of [`Trial::test`].
pub(super) fn trial(
    name: impl Into<String>,
    body: impl FnOnce() -> Result<(), Failed> + Send + 'static,
) -> Trial {
    let name: String = name.into();
    Trial::test(name.clone(), move || {
        let Some(headings) = HEADINGS.get() else {
            return body();
        };
        let heading = &headings[subject(&name)];
        heading.printed.call_once(|| println!("{}", heading.text));
        // The full report comes only at the end of the run. A panic announces itself.
        body().inspect_err(|_| println!("test {name} ... ERROR"))
    })
}

/// Runs the tests, one subject after another.
pub(super) fn run(arguments: &Arguments, registry: &[Suite], mut tests: Vec<Trial>) -> Conclusion {
    let has_format = arguments.quiet || arguments.format.is_some() || arguments.logfile.is_some();
    if has_format || arguments.list || arguments.filter.is_some() {
        return libtest_mimic::run(arguments, tests);
    }
    // The subjects that are no protocols come first.
    tests.sort_by_cached_key(|test| {
        let subject = subject(test.name());
        let place = registry.iter().position(|suite| suite.name == subject);
        (place, subject.to_owned())
    });
    let wanted = tests.iter().filter(|test| !arguments.is_filtered_out(test));
    let names: Vec<&str> = wanted.map(Trial::name).collect();
    println!("\nrunning {} tests", names.len());
    HEADINGS.get_or_init(|| headings(registry, &names));

    // libtest-mimic cannot be silenced, but it can write to a file.
    let log = NamedTempFile::new().expect("a temporary file can be made");
    let into_log = Arguments {
        format: Some(FormatSetting::Terse),
        logfile: Some(log.path().display().to_string()),
        ..arguments.clone()
    };
    let conclusion = libtest_mimic::run(&into_log, tests);
    let log = fs::read_to_string(log).expect("the log can be read");
    // The failures and the result follow an empty line, the title, and a line of dots.
    print!("\n{}", log.splitn(4, '\n').last().unwrap_or_default());
    conclusion
}

/// The heading of each subject. `names` has the tests in the order in which they begin.
fn headings(registry: &[Suite], names: &[&str]) -> BTreeMap<String, Heading> {
    let mut headings = BTreeMap::new();
    let mut begun = 0;
    for group in names.chunk_by(|name, next| subject(name) == subject(next)) {
        let subject = subject(group[0]);
        let tests: BTreeSet<String> = group.iter().map(|&name| name.to_owned()).collect();
        let lines = summary::of_subject(registry, subject, &tests);
        let position = format!("[{begun:>4}/{}] ", names.len());
        let line_break = format!("\n{}", " ".repeat(position.len() + 2));
        let heading = Heading {
            text: format!("{position}{subject}: {}", lines.join(&line_break)),
            printed: Once::new(),
        };
        headings.insert(subject.to_owned(), heading);
        begun += group.len();
    }
    headings
}
