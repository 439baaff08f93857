//! A [`Diagram`] as HTML.
//!
//! The diagram is a grid with a row for each line. Its lanes, one for each node, are on the left,
//! and its descriptions on the right, so that no text hides an arrow. An arrow spans the rows from
//! the step that sends a message to the step that receives it, so a late message is steep. A
//! message that never arrives ends in a cross.
//!
//! All steps are in the page. Its script collapses each *fold* (a group of routine steps), and
//! moves the arrows accordingly.

use super::frames::event_class;
use super::inline;
use super::panel::Panel;
use crate::compact_debug::innermost;
use crate::counterexample::{Counterexample, Status, Step, StepKind};
use crate::diagram::{Arrow, Cell, Diagram, Line, Piece, Row};
use crate::escape;

/// A change of a log with more tiles than this leaves out those that are far from the change.
const SHORT_LOG_MAX: usize = 4;

/// Draws the diagram, as one element of the class `diagram`.
pub(super) fn draw<'a>(
    run: &'a Counterexample,
    diagram: &Diagram,
    panel: &mut Panel<'a>,
) -> String {
    let mut grid = Grid {
        run,
        diagram,
        panel,
        items: String::new(),
        height: 0,
        rows: Vec::new(),
    };
    diagram.lines.iter().for_each(|line| grid.line(line));
    let lanes = diagram.lanes.iter().map(|lane| {
        let [name, kind] = [&lane.name, &lane.kind].map(|text| escape(text));
        format!("<b>{name} <small>{kind}</small></b>")
    });
    let arrows: String = diagram
        .arrows
        .iter()
        .map(|arrow| grid.arrow(arrow))
        .collect();
    format!(
        "<section class=diagram style=--lanes:{};--digits:{} \
         aria-label=\"Sequence diagram\" tabindex=0>\n\
         <div class=lanes>{}</div><ol>\n{}<li class=arrows aria-hidden=true>{}{arrows}\n</ol>\n{}\
         </section>\n",
        diagram.lanes.len(),
        diagram.id_width(),
        lanes.collect::<String>(),
        grid.items,
        markers(),
        legend(run)
    )
}

struct Grid<'a, 'run> {
    run: &'run Counterexample,
    diagram: &'a Diagram,
    panel: &'a mut Panel<'run>,
    /// The rows of the grid so far, as HTML, and their number.
    items: String,
    height: usize,
    /// For each step so far, its row in the grid, counted from 1.
    rows: Vec<usize>,
}

impl Grid<'_, '_> {
    fn line(&mut self, line: &Line) {
        match line {
            Line::Step(place) => self.step(*place),
            Line::Folded {
                places,
                text,
                changes,
            } => {
                let html = format!(
                    "<button aria-expanded=true data-steps={}>{}</button>{}",
                    places.len(),
                    escape(text),
                    self.cells(changes)
                );
                let lanes = statuses(&self.diagram.rows[places.start]);
                self.item("fold scripted", &format!("{lanes}<div>{html}</div>"));
                places.clone().for_each(|place| self.step(place));
            }
            Line::Omitted {
                before,
                text,
                changes,
            } => {
                let lanes = statuses(&self.diagram.rows[*before]);
                let html = format!("<p>⋮ {}.</p>{}", escape(text), self.cells(changes));
                self.item("omitted", &format!("{lanes}<div>{html}</div>"));
            }
            Line::Heading { title, text } => {
                self.item(
                    "phase",
                    &format!("<div><b>{title}</b> {}</div>", escape(text)),
                );
            }
            Line::State { title, cells } => {
                let html = format!("<div><b>{title}</b>{}</div>", self.cells(cells));
                self.item("whole", &html);
            }
        }
    }

    fn item(&mut self, class: &str, html: &str) {
        self.height += 1;
        self.items += &format!("<li class=\"{class}\" style=--row:{}>{html}\n", self.height);
    }

    fn cells(&self, cells: &[Cell]) -> String {
        let lines = cells.iter().map(|cell| {
            let names = escape(&self.diagram.names(cell));
            format!(
                "<p class=change><em>{names}</em> {}</p>",
                pieces(&cell.pieces)
            )
        });
        lines.collect()
    }

    fn step(&mut self, place: usize) {
        let row = &self.diagram.rows[place];
        self.height += 1;
        self.rows.push(self.height);
        let mut class = format!("{:?}", row.kind).to_lowercase();
        if !row.mistake.is_empty() {
            class += " mistake";
        } else if row.is_witness {
            class += " witness";
        }
        let lane = row.node.map_or_else(
            || format!("calc({}/2)", self.diagram.lanes.len().saturating_sub(1)),
            |node| node.to_string(),
        );
        let id = &row.id;
        self.items += &format!(
            "<li id=\"step-{id}\" class=\"step {class}\" style=\"--row:{};--to:{lane}\">\
             <a href=\"#step-{id}\" aria-label=\"Step {id}\">{id}</a>{}\
             <s aria-hidden=true><span>{}</span></s><div>{}</div><div hidden>{}</div>\n",
            self.height,
            statuses(row),
            escape(innermost(&row.label)),
            words(self.run, row, self.run.step(place)),
            self.panel.step(place)
        );
    }

    fn arrow(&self, arrow: &Arrow) -> String {
        let middle = |lane: usize| (100 * lane + 50) / self.diagram.lanes.len();
        let start = middle(arrow.from);
        let goal = middle(arrow.to);
        let top = self.rows[arrow.sent];
        let Some(received) = arrow.received else {
            // The line is level, so that the label below the dot does not hide the cross.
            return format!(
                "<svg class=lost style=grid-row:{top}/{top}><line x1={start}% x2={}%>\
                 <title>{} to n{}</title></line></svg>",
                (2 * start + 3 * goal) / 5,
                escape(&arrow.name),
                arrow.to
            );
        };
        let is_forged = self.diagram.rows[received].kind == StepKind::Forge;
        let bottom = self.rows[received];
        let opening = if arrow.passes_other_steps() {
            // The bend is half a lane from the receiver.
            let parts = 2 * arrow.from.abs_diff(arrow.to);
            let bend = (start + (parts - 1) * goal) / parts;
            format!("<line x1={start}% x2={bend}% y2=15 /><line x1={bend}% y1=15")
        } else {
            format!("<line x1={start}%")
        };
        format!(
            "<svg class={} style=grid-row:{top}/{bottom}>{opening} x2={goal}% y2={} /></svg>",
            if is_forged { "forged" } else { "sent" },
            if top == bottom { "0" } else { "100%" }
        )
    }
}

/// The lanes of the nodes that are down or Byzantine.
fn statuses(row: &Row) -> String {
    row.statuses
        .iter()
        .enumerate()
        .map(|(node, status)| match status {
            Status::Up => String::new(),
            Status::Down => format!("<u style=--to:{node}></u>"),
            Status::Byzantine => format!("<u class=byzantine style=--to:{node}></u>"),
        })
        .collect()
}

/// All that stands to the right of the lanes.
fn words(run: &Counterexample, row: &Row, step: &Step) -> String {
    let sources = row.sources.iter().map(|place| {
        let name = place.file.rsplit(['/', '\\']).next().unwrap_or_default();
        format!(" <cite>{}:{}</cite>", escape(name), place.line)
    });
    let sources: String = sources.collect();
    let mut html = format!("<p class=label>{}{sources}</p>", escape(&row.sentence));
    if !row.change.is_empty() {
        html += &format!("<p class=change>{}</p>", pieces(&row.change));
    }
    for (at, event) in row.events.iter().enumerate() {
        let class = event_class(run, step, at);
        html += &format!("<p class=\"event {class}\">⇒ {}</p>", escape(event));
    }
    for charge in &row.mistake {
        html += &format!("<p class=charge>▲ {}</p>", inline_code(&charge.text));
        if !charge.state_view.is_empty() {
            html += &format!(
                "<p class=\"change other\">{}</p>",
                pieces(&charge.state_view)
            );
        }
        for item in &charge.items {
            html += &format!("<p class=instead>{}</p>", escape(item));
        }
    }
    for remark in &row.remarks {
        html += &format!("<p class=note>{}</p>", escape(remark));
    }
    html
}

/// Renders the backticks of a sentence. Its asterisks may be part of a formula, and stay.
fn inline_code(text: &str) -> String {
    super::marked(&escape(text), "`", "code")
}

/// The caption of a state view, and then each row, as elements within which a line break is
/// avoided.
fn pieces(pieces: &[Piece]) -> String {
    let piece = |piece: &Piece| match piece {
        Piece::Fact(fact) => format!("<strong>{}</strong>", escape(fact)),
        Piece::LostFact(fact) => format!("<del>{}</del>", escape(fact)),
        Piece::Label(label) => format!("<small>{}</small>", escape(label)),
        Piece::Tile(tile) => tile.html(),
        Piece::KeptTile(tile) => format!("<span class=kept>{}</span>", tile.html()),
        Piece::LostTile(tile) => format!("<del>{}</del>", tile.html()),
        Piece::Fields(fields) => super::panel::line(fields),
    };
    let parts = Piece::parts(pieces).map(|part| {
        let html: Vec<String> = part.iter().map(piece).collect();
        match part {
            [Piece::Label(_), tiles @ ..]
                if tiles.len() > SHORT_LOG_MAX && is_of_log(&tiles[0]) =>
            {
                format!(
                    "<span class=long>{} {}</span>",
                    html[0],
                    near_changes(tiles, &html[1..])
                )
            }
            [Piece::Fields(_)] => html.concat(),
            [Piece::Label(_)] => format!("<span>{} <small>empty</small></span>", html[0]),
            [Piece::Label(_), ..] => format!("<span>{}</span>", html.join(" ")),
            _ => format!("<span>{}</span>", html.join(", ")),
        }
    });
    parts.collect::<Vec<_>>().join(" ")
}

fn is_of_log(piece: &Piece) -> bool {
    matches!(piece, Piece::Tile(tile) | Piece::KeptTile(tile) | Piece::LostTile(tile)
        if tile.index.is_some())
}

/// The `html` of the tiles of a long log that change, and of their neighbours. Each shows its
/// index, so the others need not stand there to tell the place.
fn near_changes(tiles: &[Piece], html: &[String]) -> String {
    let is_kept = |piece: &Piece| matches!(piece, Piece::KeptTile(_));
    let mut shown: Vec<&str> = (0..tiles.len())
        .map(|at| {
            let around = &tiles[at.saturating_sub(1)..tiles.len().min(at + 2)];
            if around.iter().all(is_kept) {
                "…"
            } else {
                &html[at]
            }
        })
        .collect();
    shown.dedup();
    shown.join(" ")
}

/// The heads of the arrows.
fn markers() -> String {
    let marker = |name, shape| {
        format!(
            "<marker id={name} viewBox=\"-13 -5 18 10\" markerWidth=18 markerHeight=10 \
             markerUnits=userSpaceOnUse orient=auto refX=3><path d=\"{shape}\"/></marker>"
        )
    };
    let head = marker("head", "M-9-4 0 0-9 4z");
    format!("<svg>{head}{}</svg>", marker("cross", "M0-3 6 3M0 3 6-3"))
}

/// Says how the diagram is read, and under which assumptions the run takes place.
fn legend(run: &Counterexample) -> String {
    let crosses = if run.property.is_some() {
        "A cross ends a message that does not arrive in this run."
    } else {
        "A cross ends a message that is lost, or that a cut link stops. Any other message has an \
         arrow only if it has arrived."
    };
    let mut html = format!(
        "<p>Time runs down. {crosses} Under each step stands what it changes in its node, and ⇒ \
         marks what the node answers or reports."
    );
    if run.nodes.iter().any(|node| node.state_view.is_some()) {
        html += " A tile with a solid border is final, and a pale one was there before.";
    }
    if let Some(network) = &run.network {
        html += &format!(" The run is on {}.", escape(network));
    }
    if let Some(assumption) = &run.assumption {
        html += &format!(" It assumes that {}.", escape(assumption));
    }
    format!("<div class=legend>{html}<p>{}</div>", inline(&run.notation))
}
