//! Runs the checks of the package `models/libraries`, and compares them with the page of results.
//!
//! `DEEP=1` adds the largest worlds. `BLESS=1` writes the rows of the page instead.

use std::collections::VecDeque;
use std::path::Path;
use std::time::Instant;
use std::{env, fs};

use quorate_hosting::checker::check::{Check, Depth, Report, Settings};
use quorate_hosting::checker::engine::ignore_progress;
use quorate_hosting::checker::property::Kind;
use quorate_hosting::prelude::{Fallible, Input, Network};
use quorate_hosting::replicas::CONVERGENCE;

use crate::common::{N0, N1};
use crate::sctp_proto::glue::End;
use crate::sctp_proto::messages_and_close;

fn row(check: &Check, report: &Report) -> String {
    let world = check.world();
    // A world of replicas decides by itself what arrives, and says so among its bounds.
    let is_of_replicas = world.properties().iter().any(|it| it.name == CONVERGENCE);
    let network = match world.chosen_network() {
        _ if is_of_replicas => "its own".to_owned(),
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
            // A row is about its world alone. A search that keeps going is joined by no random
            // runs, which would leave that world, and meet the bugs that other rows show.
            let settings = Settings {
                keeps_going: !check.world().expects_violation,
                ..Settings::default()
            };
            let report = check.run(library.name, &settings, &mut ignore_progress);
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

/// A search of so many messages would not end, so this follows one run, without any fault.
#[test]
fn four_of_fifty_messages_arrive_before_a_shutdown_of_sctp_proto() -> Fallible {
    let now = Instant::now();
    let mut ends = [End::new(N0, now)?, End::new(N1, now)?];
    let calls = messages_and_close(50).into_iter();
    let mut inputs: VecDeque<_> = calls.map(|call| (0, Input::Call(call))).collect();
    while let Some((node, input)) = inputs.pop_front() {
        for packet in ends[node].step(input)? {
            inputs.push_back((1 - node, Input::Message([N0, N1][node], packet)));
        }
    }
    let [sender, receiver] = ends.map(|end| end.view);
    assert!(sender.has_closed && receiver.has_ended);
    assert_eq!((sender.sent.len(), receiver.received.len()), (50, 4));
    Ok(())
}
