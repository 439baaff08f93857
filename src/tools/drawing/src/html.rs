//! A counterexample as a web page: the violated property, and beside it two views of the run, the
//! sequence diagram and the cluster. Below them are the code, the clients' history and the details.
//! All parts show the step at one cursor.

mod fields;
mod frames;
mod history;
mod panel;
mod retries;
mod sequence;

use crate::code::Code;
use crate::counterexample::{Counterexample, Narration};
use crate::diagram::Diagram;
use crate::escape;
pub use frames::Frames;
use panel::Panel;
pub use panel::state_views;

/// The style sheet of a [`page`].
pub const STYLE: &str = concat!(
    include_str!("page/layout.css"),
    include_str!("page/diagram.css"),
    include_str!("page/cluster.css"),
    include_str!("page/panes.css")
);
/// The script of a [`page`]. `new Viewer(element)` makes the page move.
pub const SCRIPT: &str = concat!(
    include_str!("page/elements.js"),
    include_str!("page/diagram.js"),
    include_str!("page/cluster.js"),
    include_str!("page/panes.js"),
    include_str!("page/viewer.js")
);

/// Draws a run, with the `code` of its steps, as one element of the class `counterexample`.
pub fn page(run: &Counterexample, code: &Code) -> String {
    let run = run.drawn();
    let diagram = Diagram::of(run);
    // A run that is played by hand keeps only the remarks on its steps.
    let narration = run.narration.as_ref().filter(|told| !told.title.is_empty());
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
    let mut panel = Panel::new(run);
    let sequence = sequence::draw(run, &diagram, &mut panel);
    let frames = serde_json::to_string(&Frames::of(run, code)).expect("keys are strings");
    format!(
        "<section class=counterexample><div class=summary><hgroup>{title}</hgroup>{}{}</div>\n\
         <div class=run id=\"diagram\">{sequence}{CONTROLS}<div class=\"panes scripted\">\
         <section data-pane=code></section>{}{}</div>\n\
         <script type=application/json>{}</script></div></section>\n",
        verdict(run, &diagram),
        told.unwrap_or_default(),
        history::draw(run),
        panel.html(),
        // In a script element, `</` may end the element and `<!` may begin a comment. A browser
        // gives no other text a meaning there.
        frames.replace("</", "<\\/").replace("<!", "\\u003c!"),
    )
}

/// The parts of a page that are the same for every run, and that its script fills.
const CONTROLS: &str = include_str!("page/controls.html");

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
