//! A counterexample as HTML: the violated property on the left, and the sequence diagram beside it.

mod fields;
mod panel;
mod sequence;

use crate::counterexample::{Counterexample, Narration};
use crate::diagram::Diagram;
use crate::escape;
pub use panel::state_views;

/// The style sheet of a [`page`].
pub const STYLE: &str = include_str!("drawing.css");
/// The script that steps through a [`page`]. It defines the function `stepper`.
pub const SCRIPT: &str = include_str!("drawing.js");

/// Draws a run as one element of the class `counterexample`. Its second part, of the class `run`,
/// is the sequence diagram.
pub fn page(run: &Counterexample) -> String {
    let run = run.drawn();
    let diagram = Diagram::of(run);
    let narration = run.narration.as_ref();
    let summary = if run.summary.is_empty() {
        &run.model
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
        "<section class=counterexample><div><hgroup>{title}</hgroup>{}{}</div>\n{}</section>\n",
        verdict(run, &diagram),
        told.unwrap_or_default(),
        sequence::draw(run, &diagram)
    )
}

/// The violated property with its meaning, and the values that violate it.
fn verdict(run: &Counterexample, diagram: &Diagram) -> String {
    let Some(property) = run.property.as_ref().filter(|_| run.is_violation()) else {
        return format!(
            "<div class=verdict><h2>{}</h2></div>",
            escape(&run.headline)
        );
    };
    let evidence = diagram
        .evidence
        .iter()
        .map(|sentence| format!("<li>{}", escape(sentence)));
    format!(
        "<div class=\"verdict violation\"><h2><small>Violated</small> {}</h2><p>{}</p>\
         <ul>{}</ul></div><p class=headline>{}.</p>",
        escape(&capitalized(&property.name)),
        escape(&property.labelled_meaning()),
        evidence.collect::<String>(),
        escape(&run.headline)
    )
}

/// Begins a text with a capital letter, unless it begins with a name such as n0.
fn capitalized(text: &str) -> String {
    let mut letters = text.chars();
    let first: String = letters
        .next()
        .into_iter()
        .flat_map(char::to_uppercase)
        .collect();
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
    let marks = [("`", "code"), ("**", "b"), ("*", "i")].into_iter();
    marks.fold(escape(text), |html, (mark, tag)| marked(&html, mark, tag))
}

/// Puts each text between two `mark`s into an element.
fn marked(html: &str, mark: &str, tag: &str) -> String {
    html.split(mark)
        .enumerate()
        .map(|(at, piece)| match at % 2 {
            0 => piece.to_owned(),
            _ => format!("<{tag}>{piece}</{tag}>"),
        })
        .collect()
}
