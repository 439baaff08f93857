//! The JSON of the checker against its schema, and the gallery that is made of it.

mod book;
mod browser;
mod commands;
mod counterexamples;
mod explorer;
mod offers;
mod one_run;
mod playground;
mod recording;
mod server;
mod verdicts;
mod without_state_views;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::sync::LazyLock;

use quorate_checker::tooling::export::{export, schema};
use quorate_models::{ROOT, registry};
use quorate_papers_models::matrix;
use serde_json::Value;

use browser::Browser;

static SITE: LazyLock<PathBuf> = LazyLock::new(|| {
    quorate_checker::trace::set_program("cargo model");
    let out = Path::new(env!("CARGO_TARGET_TMPDIR")).join("gallery");
    let _ = fs::remove_dir_all(&out);
    let all: Vec<_> = registry()
        .into_iter()
        .chain([quorate_models::cap_matrix()])
        .collect();
    quorate_models::gallery(&all, &out).unwrap();
    out.canonicalize().unwrap()
});

/// The texts of all files with this extension.
fn files(folder: &Path, kind: &str) -> BTreeMap<PathBuf, String> {
    let mut found = BTreeMap::new();
    for path in fs::read_dir(folder)
        .unwrap()
        .map(|entry| entry.unwrap().path())
    {
        if path.is_dir() {
            found.extend(files(&path, kind));
        } else if path.extension().is_some_and(|extension| extension == kind) {
            found.insert(path.clone(), fs::read_to_string(path).unwrap());
        }
    }
    found
}

/// The texts between `start` and the next `end`.
fn between<'a>(text: &'a str, start: &'a str, end: char) -> impl Iterator<Item = &'a str> {
    text.split(start)
        .skip(1)
        .filter_map(move |rest| rest.split(end).next())
}

fn model(arguments: &str) -> Output {
    Command::new(env!("CARGO_BIN_EXE_model"))
        .args(arguments.split(' '))
        .output()
        .unwrap()
}

static ALL: LazyLock<Value> = LazyLock::new(|| schema().parse().unwrap());

/// Stricter than JSON Schema: a field that the schema does not describe is wrong, too.
fn fits(value: &Value, schema: &Value) -> bool {
    if let Some(name) = schema["$ref"].as_str() {
        return fits(value, ALL.pointer(&name[1..]).unwrap());
    }
    if let Some(cases) = schema["anyOf"].as_array().or(schema["oneOf"].as_array()) {
        return cases.iter().any(|case| fits(value, case));
    }
    let is_listed = schema["enum"]
        .as_array()
        .is_none_or(|all| all.contains(value));
    let is_constant = schema.get("const").is_none_or(|constant| constant == value);
    let only_type = std::slice::from_ref(&schema["type"]);
    let types = schema["type"].as_array().map_or(only_type, Vec::as_slice);
    is_listed && is_constant && types.iter().any(|one| has_type(value, one, schema))
}

fn has_type(value: &Value, name: &Value, schema: &Value) -> bool {
    match (name.as_str(), value) {
        (None, _) => panic!("{schema} has no type"),
        (Some("array"), Value::Array(items)) => {
            items.iter().all(|item| fits(item, &schema["items"]))
        }
        (Some("object"), Value::Object(fields)) => {
            let described = schema["properties"].as_object().unwrap();
            fields.keys().eq(described.keys())
                && fields
                    .iter()
                    .all(|(name, field)| fits(field, &described[name]))
        }
        (Some("integer"), _) => value.is_u64(),
        (Some("number"), _) => value.is_number(),
        (Some("string"), _) => value.is_string(),
        (Some("boolean"), _) => value.is_boolean(),
        (Some(kind), _) => kind == "null" && value.is_null(),
    }
}

#[test]
fn the_schema_in_the_repository_is_the_generated_one() {
    let file = Path::new(ROOT).join("src/tools/checker/schema.json");
    if std::env::var_os("BLESS").is_some() {
        fs::write(&file, schema()).unwrap();
    }
    let is_current = fs::read_to_string(file).unwrap() == schema();
    assert!(
        is_current,
        "`BLESS=1 cargo test -p quorate-models --test command schema` writes it"
    );
}

#[test]
fn the_commands_of_the_guide_print_what_the_schema_says() {
    let commands: Vec<_> = between(
        include_str!("../../../../src/book/reference/json.md"),
        "| `cargo model ",
        '`',
    )
    .collect();
    for (at, code) in [0, 0, 0].into_iter().enumerate() {
        let output = model(commands[at]);
        assert_eq!(output.status.code(), Some(code), "{output:?}");
        let printed = serde_json::from_slice(&output.stdout).unwrap();
        assert!(fits(&printed, &ALL["anyOf"][at]), "{printed}");
        assert!(!fits(&printed, &ALL["anyOf"][(at + 1) % 3]));
    }
}

#[test]
fn replayed_traces_fit_the_schema_and_equal_searched_ones() {
    let all = files(&SITE, "json");
    for (path, text) in &all {
        let is_other = path.ends_with("schema.json") || path.ends_with("resolvers.json");
        assert!(is_other || fits(&text.parse().unwrap(), &ALL), "{path:?}");
    }
    // A stored trace stays when the search finds another one of the same length. So these traces
    // are short, and have few such alternatives.
    for name in [
        "raft/answer-from-before-removal",
        "quorum_register/no-retries",
        "backoff/fair-but-not-random",
    ] {
        let searched = model(&format!("trace {} --format json", name.replace('/', " ")));
        assert_eq!(
            String::from_utf8_lossy(&searched.stdout).trim(),
            all[&SITE.join(format!("{name}.json"))]
        );
    }
}

#[test]
fn the_site_is_small_and_every_link_leads_somewhere() {
    let pages = files(&SITE, "html");
    let size: usize = pages
        .values()
        .chain(files(&SITE, "json").values())
        .map(String::len)
        .sum();
    assert!(size < 56_000_000, "{size} bytes");
    for (path, html) in &pages {
        let links = between(html, " href=\"", '"').filter(|link| {
            !["https://github.com/", "data:", "?"]
                .iter()
                .any(|other| link.starts_with(other))
        });
        for link in links.chain(between(html, " src=\"", '"')) {
            let exists = match link.strip_prefix('#') {
                Some(id) => html.contains(&format!(" id=\"{id}\"")),
                None => path.with_file_name(link).exists(),
            };
            assert!(exists, "{path:?} links to {link}");
        }
    }
    // A cell without a trace is shown as one that holds.
    let refuted = pages[&SITE.join("matrix/index.html")].matches("<a class=\"fails\"");
    assert_eq!(refuted.count(), matrix::REFUTED.len());
}

#[test]
fn the_page_of_each_protocol_shows_its_documentation() {
    for protocol in registry() {
        let page = fs::read_to_string(SITE.join(protocol.name).join("index.html")).unwrap();
        let heading = "The protocol and its properties";
        assert!(page.contains(heading), "{}", protocol.name);
    }
}

#[test]
fn a_page_that_marks_a_step_shows_the_lines_of_its_bug() {
    let pages = files(&SITE, "html");
    let mut marked = 0;
    for protocol in registry() {
        for bug in &protocol.bugs {
            let path = SITE.join(format!("{}/{}.html", protocol.name, bug.name()));
            let Some(html) = pages
                .get(&path)
                .filter(|page| page.contains("class=deviation"))
            else {
                continue;
            };
            marked += 1;
            let has = |role| html.contains(&format!("\"role\":\"{role}\""));
            assert!(has("bug"), "{path:?}");
            let names_function = protocol.function_changed_by(bug).is_some();
            assert_eq!(has("correct"), names_function, "{path:?}");
        }
    }
    assert!(marked > 500, "the pages are found");
}

#[test]
fn the_page_of_every_protocol_states_its_guarantees() {
    for protocol in registry() {
        let html = fs::read_to_string(SITE.join(protocol.name).join("index.html")).unwrap();
        assert!(html.contains("Guarantees."), "{}", protocol.name);
    }
}

#[test]
fn the_first_page_leads_with_the_narrated_traces() {
    let html = fs::read_to_string(SITE.join("index.html")).unwrap();
    let (_, rest) = html.split_once("<h2>Bugs with a name").unwrap();
    let (named, _) = rest.split_once("<h2>Protocols").unwrap();
    let links: Vec<&str> = between(named, "<li><a href=\"", '"').collect();
    assert!(links.len() >= 40, "{links:?}");
    for link in links {
        let page = fs::read_to_string(SITE.join(link)).unwrap();
        assert!(
            page.contains("class=narration") && page.contains("class=note"),
            "{link}"
        );
    }
}

/// Rendering fails if a real bug names no seeded bug.
#[test]
fn real_bugs_are_distinct_and_have_a_source_a_nearness_and_a_sentence() {
    let html = fs::read_to_string(SITE.join("bugs.html")).unwrap();
    let mut sources = BTreeSet::new();
    for bug in html.split("https://github.com/").skip(1) {
        let (source, rest) = bug.split_once('"').unwrap();
        let parts: Vec<&str> = source.split('/').collect();
        assert!(
            matches!(parts[..], [_, _, "issues", number] if number.parse::<u32>().is_ok()),
            "{source}"
        );
        assert!(
            matches!(
                between(rest, "\"tag ", '"').next(),
                Some("same" | "related")
            ),
            "{source}"
        );
        let words = between(rest, "<p>", '<').next().unwrap();
        assert!(words.ends_with('.') && !words.contains(". "), "{source}");
        assert!(sources.insert(source), "{source} twice");
    }
    assert!(sources.len() >= 40);
}

#[test]
fn any_model_has_a_gallery_which_overwrites_nothing_else() {
    let model = quorate_models::published::two_phase(2)
        .named("../a <b>")
        .always("<i>", |state| state.messages().count() < 2);
    let all = [quorate_checker::check::Suite::new(model.into(), [])];
    let folder = tempfile::tempdir().unwrap();
    let out = folder.path().join("site");
    for _ in 0..2 {
        export(&all, None, &out).unwrap();
        let rendered = quorate_models::renderer().arg(&out).output().unwrap();
        assert!(rendered.stdout.starts_with(b"Traces: 1."), "{rendered:?}");
    }
    let page = fs::read_to_string(out.join("---a--b-/---a--b-.html")).unwrap();
    assert!(page.contains("\"&lt;i>\" is violated") && page.contains("step-1"));
    assert!(
        export(&all, None, folder.path())
            .unwrap_err()
            .to_string()
            .contains("holds other files")
    );
}

/// Needs `chromium` on the path, or a browser in `CHROMIUM`.
#[test]
#[ignore = "needs Chromium"]
fn pages_step_search_and_fit_a_phone_in_a_browser() {
    let pages = "raft/figure-8-counted index bugs resolvers matrix/index raft/index \
        pbft/six-replicas pbft/no-retransmission raft/vote-forgotten split_brain/no-settling \
        backoff/fair-but-not-random";
    let frame = |page| {
        format!(
            "<iframe width=360 height=700 src='file://{}/{page}.html'></iframe>",
            SITE.display()
        )
    };
    let frames: String = pages.split(' ').map(frame).collect();
    let folder = tempfile::tempdir().unwrap();
    let page = folder.path().join("reader.html");
    fs::write(&page, frames).unwrap();
    let mut browser = Browser::start();
    browser.open(&format!("file://{}", page.display()));
    browser.run(include_str!("reader.js"));
}
