//! A counterexample as HTML: its story on one screen, and below it a sequence diagram.

mod diagram;
mod fields;

use crate::counterexample::{Counterexample, Narration};
use crate::escape;
use crate::story::{Story, svg};

/// The style sheet of a [`page`].
pub const STYLE: &str = concat!(include_str!("drawing.css"), include_str!("story/table.css"));
/// The script that steps through a [`page`]. It defines the function `stepper`.
pub const SCRIPT: &str = include_str!("drawing.js");

/// Draws a run as two elements: its story, of the class `story`, and its sequence diagram, of the
/// class `run`.
pub fn page(run: &Counterexample) -> String {
    let story = Story::of(run);
    let narration = run.narration.as_ref();
    let summary = if run.summary.is_empty() {
        &run.world
    } else {
        &run.summary
    };
    let title = match narration {
        Some(Narration { title, .. }) => {
            format!(
                "<h1>{}</h1><p>{}.</p>",
                escape(title),
                escape(&capitalized(summary))
            )
        }
        None => format!("<h1>{}</h1>", escape(&capitalized(summary))),
    };
    let told = narration.map(|Narration { why, source, .. }| {
        let source = escape(source);
        format!(
            "<div class=narration><p>{}</p><cite>{source}</cite></div>",
            inline(why)
        )
    });
    format!(
        "<section class=story><div><hgroup>{title}</hgroup>{}{}</div>\n\
         <figure>{}<figcaption>▢ unchanged \
         <a href=\"#diagram\">All steps ↓</a></figcaption></figure>\
         </section>\n{}",
        verdict(run, &story),
        told.unwrap_or_default(),
        svg::element(&story),
        diagram::draw(run)
    )
}

/// The story of a run as an SVG file.
pub fn svg(run: &Counterexample) -> String {
    let property = run.property.as_ref().filter(|_| run.is_violation());
    let verdict = property.map(|it| format!("Violated: {}. {}", it.name, it.meaning));
    svg::file(&Story::of(run), verdict)
}

/// The violated property with its meaning, and the values that violate it.
fn verdict(run: &Counterexample, story: &Story) -> String {
    let Some(property) = run.property.as_ref().filter(|_| run.is_violation()) else {
        return format!(
            "<div class=verdict><h2>{}</h2></div>",
            escape(&run.headline)
        );
    };
    let ending = story.ending.iter().map(|it| format!("<li>{}", escape(it)));
    format!(
        "<div class=\"verdict violation\"><h2><small>Violated</small> {}</h2><p>{}</p>\
         <ul>{}</ul></div>",
        escape(&capitalized(&property.name)),
        escape(&property.meaning),
        ending.collect::<String>()
    )
}

/// Begins a text with a capital letter, unless it begins with a name such as n0.
fn capitalized(text: &str) -> String {
    let mut letters = text.chars();
    let first = letters.next().into_iter().flat_map(char::to_uppercase);
    let first: String = first.collect();
    if letters
        .as_str()
        .starts_with(|letter: char| letter.is_ascii_digit())
    {
        return text.to_owned();
    }
    first + letters.as_str()
}

/// Renders the marks of Markdown for code and for emphasis.
fn inline(text: &str) -> String {
    let mut html = escape(text);
    for (mark, tag) in [("`", "code"), ("**", "b"), ("*", "i")] {
        let pieces = html
            .split(mark)
            .enumerate()
            .map(|(at, piece)| match at % 2 {
                0 => piece.to_owned(),
                _ => format!("<{tag}>{piece}</{tag}>"),
            });
        html = pieces.collect();
    }
    html
}
