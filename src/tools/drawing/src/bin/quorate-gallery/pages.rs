//! Renders the pages of the gallery from the JSON that `quorate_checker::export` writes.

use std::path::Path;

use minijinja::value::Serde;
use minijinja::{Environment, context};
use pulldown_cmark::{BrokenLink, Event, Options, Parser, Tag, TagEnd};
use quorate_drawing::code::{Code, Function, Sources};
use quorate_drawing::{Counterexample, Place, html};
use serde::Deserialize as _;
use serde_json::{Value, json};

use crate::data::{is_in_name, items, read, text, write};
use crate::documentation;
use crate::error::{RenderError, Result};

macro_rules! files {
    ($($name:literal),*) => { [$(($name, include_str!(concat!("site/", $name)))),*] };
}

/// Writes the pages beside the JSON in `out`, and returns the number of traces.
///
/// If `repository` is the path of quorate's repository, the pages also show the documentation of
/// protocols, the words that people search for (`notes.toml`), and the real bugs of other projects
/// that traces correspond to (`real_bugs.toml`).
///
/// # Errors
///
/// If a file cannot be read or written, or one of those two cites a trace that does not exist.
pub(crate) fn render(out: &Path, repository: Option<&Path>) -> Result<usize> {
    let ours = |file| {
        repository.map_or(Ok(Value::Null), |root| {
            read(&root.join("tests/traces").join(file))
        })
    };
    let notes = ours("notes.toml")?;
    let bugs = ours("real_bugs.toml")?["bugs"].take();
    let sources = repository.map_or_else(Sources::nearby, |root| Sources::within([root.into()]));
    let resolvers = repository
        .map(|_| read(&out.join("resolvers.json")))
        .transpose()?;
    let mut templates = templates()?;
    templates.add_global("bugs", Serde(items(&bugs)));
    templates.add_global(
        "book",
        std::env::var("GALLERY_BOOK_URL").unwrap_or_default(),
    );
    templates.add_global("notes", Serde(&notes));
    let page = |file: &str, template: &str, context: minijinja::Value| {
        let root = if file.contains('/') { "../" } else { "" };
        let html = templates
            .get_template(template)?
            .render(context! { root, file, ..context })?;
        write(&out.join(file), &html)
    };
    let mut protocols = Vec::new();
    let mut ids = Vec::new();
    for listed in items(&read(&out.join("list.json"))?) {
        let (mut protocol, traces) = load(out, listed, &bugs)?;
        let (suite, machine) = (&listed["declared_at"]["file"], &listed["source"]);
        let documented =
            repository.and_then(|_| documentation::of(text(suite), text(machine), &sources));
        if let Some((title, introduction)) = documented {
            protocol["title"] = title.into();
            protocol["documentation"] = introduction.into();
        }
        let folder = text(&protocol["id"]);
        let shared = minijinja::Value::from(Serde(&protocol));
        for (place, (entry, trace)) in items(&protocol["traces"]).iter().zip(traces).enumerate() {
            let id = text(&entry["id"]);
            let run = Counterexample::deserialize(&trace)
                .map_err(|error| RenderError::parse(out.join(format!("{id}.json")), error))?;
            let bug = items(&listed["bugs"])
                .iter()
                .find(|bug| bug["name"] == entry["name"]);
            let declared_at = bug.and_then(|bug| Place::deserialize(&bug["declared_at"]).ok());
            let changed = bug.and_then(|bug| Function::deserialize(&bug["changes"]).ok());
            let code = Code::of(&run, &sources, declared_at.as_ref(), changed.as_ref());
            let context = context! {
                protocol => shared.clone(),
                place,
                trace => Serde(trace),
                drawing => html::page(&run, &code),
            };
            page(&format!("{id}.html"), "trace.html", context)?;
            ids.push(id.to_owned());
        }
        let template = match (repository, folder) {
            (Some(_), "matrix") => "matrix.html",
            _ => "protocol.html",
        };
        page(
            &format!("{folder}/index.html"),
            template,
            context! { protocol => shared.clone() },
        )?;
        protocols.push(shared);
    }
    let all = context! { protocols, traces => ids.len(), resolvers => Serde(resolvers) };
    page("index.html", "index.html", all.clone())?;
    if repository.is_some() {
        page("bugs.html", "bugs.html", all.clone())?;
        page("resolvers.html", "resolvers.html", all)?;
    }
    write_styles_and_scripts(out)?;
    check_citations(&notes, &bugs, &ids)?;
    Ok(ids.len())
}

fn write_styles_and_scripts(out: &Path) -> Result<()> {
    let of_drawing = [("drawing.css", html::STYLE), ("drawing.js", html::SCRIPT)];
    let mut all = of_drawing
        .into_iter()
        .chain(files!("gallery.css", "gallery.js"));
    all.try_for_each(|(name, content)| write(&out.join(name), content))
}

/// Checks that every trace that a symptom or a real bug cites is among `ids`.
fn check_citations(notes: &Value, bugs: &Value, ids: &[String]) -> Result<()> {
    let tagged = items(&notes["symptoms"])
        .iter()
        .flat_map(|symptom| items(&symptom["traces"]));
    let mut cited = items(bugs)
        .iter()
        .map(|bug| &bug["seeded_bug"])
        .chain(tagged)
        .map(text);
    match cited.find(|cited| !ids.iter().any(|id| id == cited)) {
        Some(id) => Err(RenderError::UnknownTrace { id: id.to_owned() }),
        None => Ok(()),
    }
}

/// Loads the traces of the protocol `listed`. Returns the protocol with a summary of each trace
/// added, and the full traces in the same order. The id of a trace is its path in the site, without
/// the extension.
fn load(out: &Path, listed: &Value, bugs: &Value) -> Result<(Value, Vec<Value>)> {
    let file_name = |named: &Value| match named["name"].as_str() {
        None | Some("" | "index") => Err(RenderError::PageName {
            name: named["name"].to_string(),
        }),
        Some(name) => Ok(name.replace(|letter| !is_in_name(letter), "-")),
    };
    let mut entries = Vec::new();
    let mut traces = Vec::new();
    let folder = file_name(listed)?;
    for model in items(&listed["models"])
        .iter()
        .chain(items(&listed["bugs"]))
    {
        let id = format!("{folder}/{}", file_name(model)?);
        let file = out.join(format!("{id}.json"));
        if file.exists() || model["expected"]["violates"].is_object() {
            let trace = read(&file)?;
            let bugs: Vec<_> = items(bugs)
                .iter()
                .filter(|bug| bug["seeded_bug"] == id)
                .collect();
            entries.push(json!({
                "id": id, "name": model["name"], "model": model, "bugs": bugs,
                "property": trace["property"]["name"],
                "meaning": trace["property"]["meaning"],
                "title": trace["narration"]["title"],
                "kind": trace["property"]["kind"],
                "steps": items(&trace["steps"]).len(),
            }));
            traces.push(trace);
        }
    }
    let mut protocol = listed.clone();
    protocol["id"] = folder.into();
    protocol["traces"] = entries.into();
    Ok((protocol, traces))
}

fn templates() -> Result<Environment<'static>> {
    let mut templates = Environment::new();
    let mut syntax = minijinja::syntax::SyntaxConfig::builder();
    templates.set_syntax(syntax.trim_blocks(true).lstrip_blocks(true).build()?);
    templates.set_undefined_behavior(minijinja::UndefinedBehavior::Chainable);
    let parts = files!("base.html", "parts.html", "index.html", "protocol.html");
    let pages = files!("trace.html", "matrix.html", "resolvers.html", "bugs.html");
    for (name, template) in parts.into_iter().chain(pages) {
        templates.add_template(name, template)?;
    }
    let safe = minijinja::Value::from_safe_string;
    templates.add_filter("markdown", move |text: &str| safe(markdown(text)));
    templates.add_filter("sentence", |text: &str| {
        let mut letters = text.chars();
        letters.next().unwrap_or(' ').to_uppercase().to_string() + letters.as_str()
    });
    templates.add_filter("thousands", |number: u64| {
        let digits = number.to_string();
        let groups = digits
            .as_bytes()
            .rchunks(3)
            .rev()
            .map(String::from_utf8_lossy);
        groups.collect::<Vec<_>>().join(",")
    });
    Ok(templates)
}

/// Renders a doc comment as HTML. The comment's links point into rustdoc, which the site lacks, so
/// only the text of each link is kept.
fn markdown(text: &str) -> String {
    let item = |link: BrokenLink<'_>| {
        link.reference
            .starts_with('`')
            .then(|| ("".into(), "".into()))
    };
    let text = text.replace("[`crate::", "[`");
    let events = Parser::new_with_broken_link_callback(&text, Options::ENABLE_TABLES, Some(item))
        .filter(|event| {
            !matches!(
                event,
                Event::Start(Tag::Link { .. }) | Event::End(TagEnd::Link)
            )
        });
    let mut html = String::new();
    pulldown_cmark::html::push_html(&mut html, events);
    html
}
