//! The story with which the page of each counterexample opens.

use quorate_checker::drawing::{Counterexample, Status};
use quorate_models::ROOT;
use serde_json::json;

use super::browser::Browser;
use super::{SITE, between, files};

/// The counterexamples of all seeded bugs.
fn runs() -> Vec<Counterexample> {
    let all = files(&SITE, "json").into_iter();
    let of_protocols = all.filter(|(path, _)| path.parent() != Some(SITE.as_path()));
    let runs = of_protocols.map(|(_, text)| serde_json::from_str(&text).unwrap());
    runs.collect()
}

#[test]
fn every_trace_has_pictures_and_says_what_its_property_means() {
    let mut lacking = Vec::new();
    for run in runs() {
        let name = format!("{}/{}", run.protocol, run.world);
        let property = run.property.as_ref().unwrap();
        if property.meaning.is_empty() {
            lacking.push(format!("{name}: the meaning of {:?}", property.name));
        }
        let outcomes = run.all_steps().filter_map(|step| step.result.as_ref());
        let mut states = run.nodes.iter().chain(outcomes.map(|it| &it.state));
        let is_drawn = states.all(|state| match &state.picture {
            Some(picture) => !picture.to_string().contains("the picture panics"),
            None => state.status == Status::Byzantine,
        });
        if !is_drawn {
            lacking.push(format!("{name}: a picture"));
        }
    }
    assert!(lacking.is_empty(), "{lacking:#?}");
}

#[test]
fn every_narration_fits_the_steps_of_its_trace() {
    let runs = runs();
    let documents = files(format!("{ROOT}/models/protocols").as_ref(), "md");
    for (path, text) in documents
        .iter()
        .filter(|(path, _)| path.ends_with("narrations.md"))
    {
        let protocol = between(text, "# Narrations of `", '`').next().unwrap();
        for bug in between(text, "\n## `", '`') {
            let run = runs
                .iter()
                .find(|it| it.protocol == protocol && it.world == bug);
            let narration = run.and_then(|run| run.narration.as_ref());
            let fits = narration.is_some_and(|it| !it.remarks.is_empty() && !it.source.is_empty());
            assert!(
                fits,
                "{path:?}: {bug} is no seeded bug, or lacks a quoted step"
            );
        }
    }
}

/// Visits every tenth page, and with `DEEP=1` all of them.
#[test]
#[ignore = "needs Chromium"]
fn the_first_screen_has_the_whole_story_in_200_words_in_a_browser() {
    let stride = if std::env::var_os("DEEP").is_some() {
        1
    } else {
        10
    };
    let mut pages = files(&SITE, "html");
    pages.retain(|_, html| html.contains("<section class=story>"));
    assert!(pages.len() > 500);
    let mut browser = Browser::start();
    for path in pages.keys().step_by(stride) {
        browser.open(&format!("file://{}", path.display()));
        let seen = browser.run(include_str!("first_screen.js"));
        assert!(seen["words"].as_u64().unwrap() <= 200, "{path:?}: {seen}");
        assert_eq!(seen["hidden"], json!([]), "{path:?}");
    }
}
