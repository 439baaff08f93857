//! A counterexample as HTML: a sequence diagram, and beside it the state of each node.
//!
//! Each step holds the new state of its node. [`SCRIPT`] copies those into the panel when a step is
//! selected. Without the script, the diagram itself shows the changed fields.

use std::collections::BTreeMap;

use crate::counterexample::{Counterexample, Node, Nodes, Status, Step, StepKind};
use crate::escape;
use crate::fields::Fields;
use crate::picture::Picture;
use crate::text::without_the_bug;
use crate::value::is_in_name;

/// The style sheet of a [`drawing`].
pub const STYLE: &str = include_str!("drawing.css");
/// The script that steps through a [`drawing`]. It defines the function `stepper`.
pub const SCRIPT: &str = include_str!("drawing.js");

/// The hand-written additions to a drawing.
#[derive(Debug, Default)]
pub struct Annotations {
    /// Remarks in plain text, by the id of their step.
    pub notes: BTreeMap<String, String>,
    /// True if the world's only node stands for a whole cluster.
    pub is_cluster: bool,
}

/// Draws a counterexample as one element of the class `run`.
pub fn drawing(run: &Counterexample, annotations: &Annotations) -> String {
    let mut drawing = Drawing::new(run, annotations);
    let mut steps = String::new();
    for step in run.prefix.iter().chain(&run.steps) {
        steps += &drawing.step(step);
    }
    if let Some(suffix) = &run.quiet_suffix {
        steps += &phase("A fair schedule.", &suffix.conditions);
        for step in &suffix.steps {
            steps += &drawing.step(step);
        }
    }
    format!(
        "<div class=run style=--lanes:{}>\
         <section class=diagram aria-label=\"Sequence diagram\">\n{}<ol>\n{steps}</ol>\n{}\
         </section>\n{}</div>\n",
        run.nodes.len(),
        drawing.lanes(),
        verdict(run),
        drawing.panel()
    )
}

struct Drawing<'a> {
    run: &'a Counterexample,
    annotations: &'a Annotations,
    fields: Fields<'a>,
    /// The first state of each node, as HTML.
    first: Vec<String>,
    nodes: Nodes<'a>,
    /// The steps that have been drawn.
    earlier: Vec<&'a Step>,
}

impl<'a> Drawing<'a> {
    fn new(run: &'a Counterexample, annotations: &'a Annotations) -> Self {
        let mut fields = Fields::default();
        run.nodes.iter().for_each(|node| fields.add(node, true));
        for step in run.all_steps() {
            let folded = step.fold.iter().flat_map(|it| &it.updated);
            let states = folded.map(|it| &it.state);
            // A field that only the bug keeps from changing is worth seeing too.
            let outcomes = step.result.iter().chain(&step.correct);
            for state in states.chain(outcomes.map(|it| &it.state)) {
                fields.add(state, false);
            }
        }
        if run.all_steps().next().is_none() {
            // Nothing changes in a run without steps, so no field would be left to show.
            fields = Fields::default();
        }
        let first = run.nodes.iter().map(|node| fields.html(node, node, &[]));
        Self {
            run,
            annotations,
            first: first.collect(),
            fields,
            nodes: Nodes::new(&run.nodes),
            earlier: Vec::new(),
        }
    }

    fn name(&self, node: usize) -> String {
        if self.annotations.is_cluster {
            "The cluster".to_owned()
        } else {
            format!("n{node}")
        }
    }

    fn lanes(&self) -> String {
        let lanes = self.run.nodes.iter().enumerate().map(|(id, node)| {
            if node.status == Status::Byzantine {
                format!("<b class=byzantine>n{id} <small>Byzantine</small></b>")
            } else {
                format!("<b>{}</b>", self.name(id))
            }
        });
        format!("<div class=lanes>{}</div>", lanes.collect::<String>())
    }

    fn step(&mut self, step: &'a Step) -> String {
        let heading = self.run.heading(step);
        let mut html = heading.map_or(String::new(), |(title, rest)| phase(title, rest));
        let mut states = String::new();
        if let Some(fold) = &step.fold {
            html += &format!("<li class=fold>{}.\n", escape(&fold.text));
            for updated in &fold.updated {
                states += &self.state(updated.node, &updated.state);
            }
        }
        if let Some((node, result)) = step.node.zip(step.result.as_ref()) {
            states += &self.state(node, &result.state);
        }
        let Step { id, kind, .. } = step;
        let kind = format!("{kind:?}").to_lowercase();
        let lane = step.node.map_or_else(
            || format!("calc({}/2)", self.run.nodes.len().saturating_sub(1)),
            |node| node.to_string(),
        );
        let from = step.from.map(|from| format!(";--from:{from}"));
        html += &format!(
            "<li id=\"step-{id}\" class=\"step {kind}\" style=\"--to:{lane}{}\">\
             <a href=\"#step-{id}\" aria-label=\"Step {id}\">{id}</a>",
            from.unwrap_or_default()
        );
        for (node, state) in self.nodes.now.iter().enumerate() {
            match state.status {
                Status::Up => {}
                Status::Down => html += &format!("<u style=--to:{node}></u>"),
                Status::Byzantine => html += &format!("<u class=byzantine style=--to:{node}></u>"),
            }
        }
        html += &self.label(step);
        html += &self.outputs(step);
        html += &states;
        html += &self.comments(step);
        self.earlier.push(step);
        html + "\n"
    }

    /// The input of a step: a labelled arrow for a message, and otherwise a box.
    fn label(&self, step: &Step) -> String {
        let input = step.input.as_deref().map(value).unwrap_or_default();
        let (Some(from), Some(to)) = (step.from, step.node) else {
            let content = match step.text.split_once(": ").filter(|_| step.input.is_some()) {
                Some((_, rest)) if self.annotations.is_cluster => value(rest),
                Some((cause, rest)) => format!("{}: {}", escape(cause), value(rest)),
                None => escape(&step.text),
            };
            return format!("<p class=\"label box\">{content}</p>");
        };
        let how = match step.kind == StepKind::Forge {
            true => "forged ",
            false if from == to => "from itself ",
            false => "",
        };
        let choices = step.text.rsplit_once(", and `choose`");
        let choices = choices.map(|(_, rest)| format!(" <small>choose{}</small>", escape(rest)));
        let arrow = match from.cmp(&to) {
            std::cmp::Ordering::Less => "<div class=arrow></div>",
            std::cmp::Ordering::Equal => "",
            std::cmp::Ordering::Greater => "<div class=\"arrow left\"></div>",
        };
        format!(
            "<p class=label><span class=spoken>n{to} receives from n{from}: </span>\
             {how}{input}{}{}</p>{arrow}",
            self.origin(step).unwrap_or_default(),
            choices.unwrap_or_default()
        )
    }

    /// Says in which step a message was sent, unless that was the previous step.
    fn origin(&self, step: &Step) -> Option<String> {
        let (to, message) = step.node.zip(step.input.as_ref())?;
        let has_sent = |other: &&Step| {
            let mut sent = other.result.iter().flat_map(|it| &it.sent);
            other.node == step.from && sent.any(|it| it.message == *message && it.to.contains(&to))
        };
        let since = &self.earlier[self.earlier.iter().rposition(has_sent)?..];
        // The step that has really sent the message may be folded away.
        let is_folded = step.fold.is_some() || since[1..].iter().any(|it| it.fold.is_some());
        let is_again = self.run.network.is_none() && since.iter().any(|it| it.text == step.text);
        let again = if is_again { "a duplicate, " } else { "" };
        (since.len() > 1 && !is_folded && step.kind != StepKind::Forge)
            .then(|| format!(" <small>{again}sent in step {}</small>", since[0].id))
    }

    fn outputs(&self, step: &Step) -> String {
        let mut html = String::new();
        for remark in &step.remarks {
            html += &format!("<p class=remark>{}</p>", escape(remark));
        }
        let Some((node, result)) = step.node.zip(step.result.as_ref()) else {
            return html;
        };
        for event in &result.events {
            if self.annotations.is_cluster {
                html += &format!("<p class=event>{}</p>", value(event));
            } else {
                html += &format!("<p class=event>n{node} emits {}</p>", value(event));
            }
        }
        for sent in &result.sent {
            let message = value(&sent.message);
            html += &format!("<p class=sends>sends {message} to {}</p>", sent.receivers());
        }
        if !step.actions.is_empty() {
            let actions = escape(&step.actions.join(", "));
            html += &format!("<p class=actions>{actions}</p>");
        }
        if let Some(failure) = &result.failure {
            html += &format!("<p class=failure>{}</p>", escape(failure));
        }
        html
    }

    /// The new state of a node with its changes marked, after its picture if that has changed.
    fn state(&mut self, node: u64, state: &'a Node) -> String {
        let place = usize::try_from(node).unwrap_or(usize::MAX);
        let Some(&previous) = self.nodes.now.get(place) else {
            return String::new();
        };
        let before = self.nodes.update(node, state).unwrap_or(previous);
        let picture = state.picture.as_ref();
        let picture = picture.filter(|_| previous.picture != state.picture);
        let picture = picture.map(|picture| {
            let html = picture.html();
            format!("<div class=picture data-node={node} style=--x:{node}>{html}</div>")
        });
        let fields = self.fields.html(state, before, &self.first);
        picture.unwrap_or_default() + &card(place, state, &fields)
    }

    /// The marks of the seeded bug and of the specification, and a hand-written note.
    fn comments(&self, step: &Step) -> String {
        let mut html = String::new();
        if let Some(history) = &step.history {
            html += &format!("<p class=history hidden>{}</p>", escape(history));
        }
        if step.correct.is_some() {
            let first = self.run.first_deviation();
            let is_first = first.is_some_and(|it| it.id == step.id);
            let [open, when] = if is_first {
                [" open", "here"]
            } else {
                ["", "again"]
            };
            let clauses = without_the_bug(step);
            let items: String = clauses
                .iter()
                .map(|it| format!("<li>{}", escape(it)))
                .collect();
            html += &format!(
                "<details class=\"deviation\"{open}><summary>The bug acts {when}</summary>\
                 Without it there would be<ul>{items}</ul></details>"
            );
        }
        if let Some(refusal) = &step.refusal {
            html += &format!(
                "<details class=refusal open><summary>The specification forbids this step\
                 </summary>{}</details>",
                escape(refusal)
            );
        }
        if let Some(note) = self.annotations.notes.get(&step.id) {
            html += &format!("<div class=note>{}</div>", escape(note));
        }
        html
    }

    fn panel(&self) -> String {
        let mut pictures = String::new();
        let mut cards = String::new();
        let has_pictures = self.run.nodes.iter().any(|node| node.picture.is_some());
        for (id, node) in self.run.nodes.iter().enumerate() {
            let heading = format!("<h3>{} <small></small></h3>", self.name(id));
            if has_pictures {
                let picture = node.picture.as_ref().map(Picture::html).unwrap_or_default();
                pictures += &format!("<div>{heading}<div class=picture>{picture}</div></div>");
            }
            let card = card(id, node, &self.first[id]);
            cards += &format!("<div class=node>{heading}{card}</div>\n");
        }
        format!(
            "<section class=\"panel scripted\" aria-label=\"State of the nodes\">\
             <div class=controls><button id=back aria-keyshortcuts=ArrowLeft>← Back</button>\
             <button id=forward aria-keyshortcuts=ArrowRight>Step →</button>\
             <output><span id=place></span> <span id=said class=spoken></span></output>\
             <label><input type=checkbox id=all> all fields</label></div>\n\
             <div class=pictures>{pictures}</div>\n\
             <div class=nodes tabindex=0 role=group aria-label=Nodes>{cards}<p id=history></p>\
             <p class=hint>Press <kbd>←</kbd> <kbd>→</kbd> or click a step. It marks what is \
             <ins>new</ins> and <del>gone</del>. Fields that never change are hidden. A crash \
             keeps only the durable state.{}</p></div></section>\n",
            if has_pictures {
                " A tile with a solid border is final."
            } else {
                ""
            }
        )
    }
}

fn phase(title: &str, sentences: &str) -> String {
    format!("<li class=phase><b>{title}</b> {}\n", escape(sentences))
}

fn card(id: usize, node: &Node, fields: &str) -> String {
    let status = match node.status {
        Status::Up => "",
        Status::Down => " data-status=down",
        Status::Byzantine => " data-status=Byzantine",
    };
    format!("<dl class=state data-node={id}{status}>{fields}</dl>")
}

/// A message or an event, with the name of its variant in bold.
fn value(text: &str) -> String {
    let end = text.find(|letter| !is_in_name(letter));
    let (name, rest) = text.split_at(end.unwrap_or(text.len()));
    format!("<code><b>{name}</b><span>{}</span></code>", escape(rest))
}

fn verdict(run: &Counterexample) -> String {
    let class = if run.is_violation() {
        "\"verdict violation\""
    } else {
        "verdict"
    };
    let mut html = format!("<div class={class}><b>{}.</b>", escape(&run.headline));
    let end = run.quiet_suffix.iter().map(|suffix| &suffix.end);
    for sentence in end.chain(&run.findings) {
        html += &format!("<p>{}</p>", escape(sentence));
    }
    if !run.history.is_empty() {
        let history = escape(&run.history);
        html += &format!("<p>The history of the run: <code>{history}</code></p>");
    }
    html + "</div>"
}
