//! The sequence diagram of a run, and beside it the nodes after the selected step.
//!
//! The diagram is a grid with a row for each step. An arrow spans the rows from the step that sends
//! a message to the step that receives it, so a late message is steep. A message that never arrives
//! ends in a cross.
//!
//! Each step also holds its details and the new state of its node, hidden. The page's script copies
//! those into the panel when the step is selected.

use std::collections::HashSet;

use super::fields::Fields;
use super::inline;
use crate::counterexample::{Counterexample, Node, Nodes, Status, Step, StepKind};
use crate::escape;
use crate::picture::Painter;
use crate::story::sentence;
use crate::text::without_the_bug;
use crate::words::{name, plain};

/// The most characters of a call, a timer or an event in the diagram.
const LABEL_MAX: usize = 48;

/// Draws the diagram and the panel, as one element of the class `run`.
pub(super) fn draw(run: &Counterexample) -> String {
    let mut diagram = Diagram::new(run);
    let searched = run.prefix.len() + run.steps.len();
    for place in 0..=diagram.steps.len() {
        if let Some(suffix) = run.quiet_suffix.as_ref().filter(|_| place == searched) {
            diagram.band(
                "phase",
                &format!("<b>A fair schedule.</b> {}", escape(&suffix.conditions)),
            );
        }
        if place < diagram.steps.len() {
            diagram.step(place);
        }
    }
    let ends = run.quiet_suffix.iter().map(|suffix| &suffix.end);
    let ends: String = ends
        .chain(&run.findings)
        .map(|it| format!("<p>{}", escape(it)))
        .collect();
    diagram.band(
        "phase end",
        &format!("<b>{}.</b>{ends}", escape(&run.headline)),
    );
    format!(
        "<div class=run id=\"diagram\" style=--lanes:{}>\
         <section class=diagram aria-label=\"Sequence diagram\">\n{}<ol>\n{}{}</ol>\n{}\
         </section>\n{}</div>\n",
        run.nodes.len(),
        diagram.lanes(),
        diagram.items,
        diagram.arrows(),
        legend(run),
        diagram.panel()
    )
}

struct Diagram<'a> {
    run: &'a Counterexample,
    steps: Vec<&'a Step>,
    painter: Painter,
    fields: Fields<'a>,
    nodes: Nodes<'a>,
    /// The rows of the grid so far, as HTML, and their number.
    items: String,
    height: usize,
    /// The row of each step so far, counted from 1.
    rows: Vec<usize>,
}

impl<'a> Diagram<'a> {
    fn new(run: &'a Counterexample) -> Self {
        let mut fields = Fields::default();
        // Nothing changes in a run without steps, so no field would be left to show.
        if run.all_steps().next().is_some() {
            for (place, state) in run.all_states().enumerate() {
                fields.add(state, place < run.nodes.len());
            }
        }
        Self {
            run,
            steps: run.all_steps().collect(),
            painter: Painter::new(run.all_states()),
            fields,
            nodes: Nodes::new(&run.nodes),
            items: String::new(),
            height: 0,
            rows: Vec::new(),
        }
    }

    fn name(&self, node: usize) -> String {
        if self.run.is_cluster() {
            return "The cluster".to_owned();
        }
        format!("n{node} <small>{}</small>", escape(self.run.kind_of(node)))
    }

    fn lanes(&self) -> String {
        let lanes = (0..self.run.nodes.len()).map(|node| format!("<b>{}</b>", self.name(node)));
        format!("<div class=lanes>{}</div>", lanes.collect::<String>())
    }

    /// Adds a row of text across all lanes.
    fn band(&mut self, class: &str, html: &str) {
        self.height += 1;
        self.items += &format!("<li class=\"{class}\" style=--row:{}>{html}\n", self.height);
    }

    fn step(&mut self, place: usize) {
        let step = self.steps[place];
        if let Some((title, sentences)) = self.run.heading(step) {
            self.band("phase", &format!("<b>{title}</b> {sentences}"));
        }
        let mut states = String::new();
        if let Some(fold) = &step.fold {
            self.band("fold", &format!("{}.", escape(&fold.text)));
            for updated in &fold.updated {
                states += &self.state(updated.node, &updated.state);
            }
        }
        if let Some((node, result)) = step.node.zip(step.result.as_ref()) {
            states += &self.state(node, &result.state);
        }
        self.height += 1;
        self.rows.push(self.height);
        let Step { id, kind, .. } = step;
        let kind = format!("{kind:?}").to_lowercase();
        let is_mistake = step.correct.is_some() || step.refusal.is_some();
        let lane = step.node.map_or_else(
            || format!("calc({}/2)", self.run.nodes.len().saturating_sub(1)),
            |node| node.to_string(),
        );
        let mut html = format!(
            "<li id=\"step-{id}\" class=\"step {kind}{}\" style=\"--row:{};--to:{lane}\">\
             <a href=\"#step-{id}\" aria-label=\"Step {id}\">{id}</a>",
            if is_mistake { " mistake" } else { "" },
            self.height
        );
        for (node, state) in self.nodes.now.iter().enumerate() {
            match state.status {
                Status::Up => {}
                Status::Down => html += &format!("<u style=--to:{node}></u>"),
                Status::Byzantine => html += &format!("<u class=byzantine style=--to:{node}></u>"),
            }
        }
        html += &self.label(place);
        for event in step.result.iter().flat_map(|it| &it.events) {
            html += &format!("<p class=event>⇒ {}</p>", escape(&plain(event, LABEL_MAX)));
        }
        let remarks = self.run.narration.iter().flat_map(|it| &it.remarks);
        for remark in remarks.filter(|remark| remark.step == *id) {
            html += &format!("<p class=note>{}</p>", escape(&remark.text));
        }
        self.items += &format!("{html}<div hidden>{}{states}</div>\n", details(step));
    }

    /// The input of a step in a few words.
    fn label(&self, place: usize) -> String {
        let step = self.steps[place];
        let (Some(from), Some(to), Some(message)) = (step.from, step.node, &step.input) else {
            let words = sentence(self.run, step, |input| plain(input, LABEL_MAX));
            return format!("<p class=\"label box\">{}</p>", escape(&words));
        };
        let how = match step.kind == StepKind::Forge {
            true => "forged ",
            false if self.run.is_duplicate(place) => "duplicate ",
            false if from == to => "own ",
            false => "",
        };
        format!(
            "<p class=label><span class=spoken>n{to} receives from n{from}: </span>{how}{}</p>",
            escape(&name(message))
        )
    }

    /// An arrow for each message that arrives, and half an arrow for each that never does.
    fn arrows(&self) -> String {
        let mut html = String::new();
        let mut arrived = HashSet::new();
        for (place, step) in self.steps.iter().enumerate() {
            let Some((from, to)) = step.from.zip(step.node) else {
                continue;
            };
            arrived.insert((from, to, step.input.as_ref()));
            let sender = self.run.sender_of(place).unwrap_or(place);
            let class = if step.kind == StepKind::Forge {
                "forged"
            } else {
                "sent"
            };
            if from != to {
                html += &self.arrow(class, [from, to], [self.rows[sender], self.rows[place]], "");
            }
        }
        // A fair schedule loses nothing, though the steps in which its messages arrive may be
        // folded away. And the messages of the last step have had no time to arrive.
        let suffix = self.run.quiet_suffix.as_ref();
        let may_be_lost = match suffix {
            Some(suffix) if suffix.delivers && suffix.cut.is_none() => 0,
            Some(_) => self.run.prefix.len() + self.run.steps.len(),
            None => self.steps.len().saturating_sub(1),
        };
        for (step, row) in self.steps.iter().zip(&self.rows).take(may_be_lost) {
            let Some((from, result)) = step.node.zip(step.result.as_ref()) else {
                continue;
            };
            for sent in &result.sent {
                for &to in &sent.to {
                    let is_lost = !arrived.contains(&(from, to, Some(&sent.message)));
                    if is_lost && from != to && to < self.run.nodes.len() as u64 {
                        let title =
                            format!("<title>{} to n{to}</title>", escape(&name(&sent.message)));
                        html += &self.arrow("lost", [from, to], [*row, *row], &title);
                    }
                }
            }
        }
        let marker = |name, shape| {
            format!(
                "<marker id={name} viewBox=\"-9 -5 14 10\" markerWidth=14 markerHeight=10 \
                 markerUnits=userSpaceOnUse orient=auto><path d=\"{shape}\"/></marker>"
            )
        };
        let markers = marker("head", "M-9-4 0 0-9 4z") + &marker("cross", "M-4-4 4 4M-4 4 4-4");
        format!("<li class=arrows aria-hidden=true><svg>{markers}</svg>{html}\n")
    }

    /// An arrow between two lanes and two rows. That of a lost message ends on the way.
    fn arrow(
        &self,
        class: &str,
        [from, to]: [u64; 2],
        [top, bottom]: [usize; 2],
        title: &str,
    ) -> String {
        let lanes = self.run.nodes.len() as u64;
        let start = (100 * from + 50) / lanes;
        let goal = (100 * to + 50) / lanes;
        let (end, drop) = match class {
            "lost" => ((2 * start + 3 * goal) / 5, "11"),
            _ if top == bottom => (goal, "0"),
            _ => (goal, "100%"),
        };
        format!(
            "<svg class={class} style=grid-row:{top}/{bottom}>\
             <line x1={start}% x2={end}% y2={drop}>{title}</line></svg>"
        )
    }

    /// The new picture of a node if that has changed, and its fields with their changes marked.
    fn state(&mut self, node: u64, state: &'a Node) -> String {
        let place = usize::try_from(node).unwrap_or(usize::MAX);
        let Some(&previous) = self.nodes.now.get(place) else {
            return String::new();
        };
        let before = self.nodes.update(node, state).unwrap_or(previous);
        let mut html = card(place, state, &self.fields.html(state, Some(before)));
        let picture = self.painter.picture(state);
        if picture != self.painter.picture(previous) {
            html += &format!(
                "<div class=picture data-node={node}>{}</div>",
                picture.html()
            );
        }
        html
    }

    fn panel(&self) -> String {
        let mut pictures = String::new();
        let mut cards = String::new();
        for (id, node) in self.run.nodes.iter().enumerate() {
            let heading = format!("<h3>{} <em></em></h3>", self.name(id));
            let picture = self.painter.picture(node).html();
            pictures += &format!("<div>{heading}<div class=picture>{picture}</div></div>");
            let card = card(id, node, &self.fields.html(node, None));
            cards += &format!("<div class=node>{heading}{card}</div>\n");
        }
        format!(
            "<section class=\"panel scripted\" aria-label=\"State of the nodes\">\
             <div class=controls><button id=back aria-keyshortcuts=ArrowLeft>← Back</button>\
             <button id=forward aria-keyshortcuts=ArrowRight>Step →</button>\
             <output><span id=place></span> <span id=said class=spoken></span></output></div>\n\
             <div class=scrolled tabindex=0 role=group aria-label=Nodes>\
             <div class=pictures>{pictures}</div>\n\
             <details id=effects><summary>The input and the effects of this step</summary>\
             <div class=details></div></details>\n\
             <details id=fields><summary>The fields of the nodes</summary>\
             <label><input type=checkbox id=all> also those that never change</label>\
             {cards}<p id=history></p></details></div></section>\n"
        )
    }
}

/// The input and all effects of a step, as `Debug` prints them.
fn details(step: &Step) -> String {
    let mut html = String::new();
    let mut add = |class: &str, text: &str| html += &format!("<p class={class}>{}", escape(text));
    add("input", &step.text);
    step.remarks.iter().for_each(|remark| add("remark", remark));
    if let Some(result) = &step.result {
        for event in &result.events {
            add("output", &format!("emits {event}"));
        }
        for sent in &result.sent {
            add(
                "output",
                &format!("sends {}: {}", sent.receivers(), sent.message),
            );
        }
        result
            .failure
            .iter()
            .for_each(|failure| add("refusal", failure));
    }
    if !step.actions.is_empty() {
        add(
            "actions",
            &format!("In the specification: {}", step.actions.join(", ")),
        );
    }
    if step.correct.is_some() {
        let instead = without_the_bug(step).join("; ");
        add(
            "deviation",
            &format!("Without the bug there would be {instead}."),
        );
    }
    if let Some(refusal) = &step.refusal {
        add(
            "refusal",
            &format!("The specification forbids this: {refusal}"),
        );
    }
    let history = step
        .history
        .iter()
        .map(|it| format!("<p class=history>{}</p>", escape(it)));
    format!(
        "<div class=details>{html}</div>{}",
        history.collect::<String>()
    )
}

fn card(id: usize, node: &Node, fields: &str) -> String {
    let status = if node.status == Status::Down {
        " data-status=down"
    } else {
        ""
    };
    format!("<dl class=state data-node={id}{status}>{fields}</dl>")
}

/// Says how the story and the diagram are read, and under which assumptions the run takes place.
fn legend(run: &Counterexample) -> String {
    let mut html = "<p>Time runs down. A cross ends a message that does not arrive in this run, \
        and ⇒ marks what a node answers or reports. In a yellow step the mistake acts. A tile with \
        a solid border is final."
        .to_owned();
    if let Some(network) = &run.network {
        html += &format!(" The run is on {}.", escape(network));
    }
    if let Some(assumption) = &run.assumption {
        html += &format!(" It assumes that {}.", escape(assumption));
    }
    format!("<div class=legend>{html}<p>{}</div>", inline(&run.notation))
}
