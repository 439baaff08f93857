//! Runs the checks of the package `models/libraries`, and compares them with the page of results.
//!
//! `DEEP=1` adds the largest worlds. `BLESS=1` writes the rows of the page instead.

use std::path::Path;
use std::{env, fs};

use quorate_foreign::checker::check::{Check, Depth, Report, Settings};
use quorate_foreign::checker::engine::ignore_progress;
use quorate_foreign::checker::property::Kind;
use quorate_foreign::prelude::Network;

fn row(check: &Check, report: &Report) -> String {
    let world = check.world();
    let network = match world.chosen_network() {
        Network::Repeating => "repeating".to_owned(),
        Network::AtMostOnce => "at most once".to_owned(),
        Network::Ordered { resets: 0 } => "ordered".to_owned(),
        Network::Ordered { resets } => format!("ordered, {resets} reset"),
    };
    let mut result = match (report.refuted, report.cores) {
        (Some(property), _) => format!("violates *{property}*"),
        (None, Some(_)) => format!("holds in {} maximal states", report.unique),
        (None, None) => format!("holds in {} states", report.unique),
    };
    let mut kinds = world.properties().iter().map(|property| property.kind);
    if report.refuted.is_none() && !kinds.any(|kind| matches!(kind, Kind::Recovers { .. })) {
        result += "; safety only";
    }
    if check.depth == Depth::Deep {
        result += "; deep";
    }
    format!(
        "| `{}` | {} | {network} | {result} |\n",
        world.name(),
        world.summary()
    )
}

#[test]
fn the_page_of_results_is_true() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../book/libraries/results.md");
    let mut page = fs::read_to_string(&path).expect("the page can be read");
    for library in crate::registry() {
        let marker = format!("<!-- {} -->\n", library.name);
        let start = page.find(&marker).expect("the page has a table") + marker.len();
        let end = start + page[start..].find("<!-- end -->").expect("the table ends");
        let pinned = &page[start..end];
        let mut table =
            "\n| world | what happens | network | result |\n|---|---|---|---|\n".to_owned();
        for check in library.checks() {
            if check.depth == Depth::Deep && env::var_os("DEEP").is_none() {
                let cell = format!("| `{}` |", check.name());
                table.extend(
                    pinned
                        .split_inclusive('\n')
                        .find(|row| row.starts_with(&cell)),
                );
                continue;
            }
            let report = check.run(library.name, &Settings::default(), &mut ignore_progress);
            let report = report.unwrap_or_else(|error| panic!("{error}"));
            assert_eq!(report.mismatch, None, "{} {}", library.name, report.world);
            table += &row(check, &report);
        }
        table.push('\n');
        if env::var_os("BLESS").is_some() {
            page.replace_range(start..end, &table);
            fs::write(&path, &page).expect("the page can be written");
        } else {
            assert!(
                table == pinned,
                "expected{pinned}found{table}If that is right, use BLESS=1."
            );
        }
    }
}
