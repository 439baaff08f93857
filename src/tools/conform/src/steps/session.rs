//! Follows the runs of a log line by line, and counts their verdicts.

use quorate_drawing::text;
use quorate_prover::conformance::{Judge, Objection, Step};

use super::Options;
use super::diagram::{self, Window};
use super::log_line::Line;
use super::reader::Reader;
use super::report::{self, Cause, Finding, Tally};
use crate::Verdict;
use crate::pieces::Piece;

/// The first steps of so many causes are reported in full. Further ones are only counted.
const REPORTS_MAX: usize = 5;
/// The number of steps on a web page, unless `--steps` says otherwise.
const STEPS_ON_PAGE: u16 = 30;

pub(super) struct Session<'a> {
    /// The name of the specification.
    name: &'a str,
    options: &'a Options,
    print: fn(&str),
    judge: Judge<'a>,
    /// The number of the current line, counted from 1.
    line: usize,
    run: Option<Run<'a>>,
    tally: Tally,
}

struct Run<'a> {
    reader: Reader<'a>,
    note: Option<String>,
    /// The last steps, if they may have to be drawn.
    window: Option<Window>,
    /// The steps that were accepted.
    steps: usize,
    /// True once a step was not accepted. The later ones would be judged from a wrong state.
    is_over: bool,
}

impl<'a> Session<'a> {
    pub(super) fn new(
        name: &'a str,
        judge: Judge<'a>,
        options: &'a Options,
        print: fn(&str),
    ) -> Self {
        Self {
            name,
            options,
            print,
            judge,
            line: 0,
            run: None,
            tally: Tally::default(),
        }
    }

    /// Judges the line with this number. Fails if it has a mistake.
    pub(super) fn read(&mut self, number: u64, piece: Piece<'_>) -> Result<(), String> {
        self.line = usize::try_from(number).unwrap_or(usize::MAX);
        let result = Line::read(piece).and_then(|line| match (&line.nodes, &line.node) {
            (Some(_), None) => self.begin(line),
            (None, Some(_)) => self.step(&line),
            (Some(_), Some(_)) | (None, None) => {
                Err("a line has either `nodes`, to begin a run, or `node`, for a step".to_owned())
            }
        });
        result.map_err(|mistake| format!("line {}: {mistake}.", self.line))
    }

    fn begin(&mut self, mut line: Line) -> Result<(), String> {
        if line.hears.is_some() || line.state.is_some() || line.says.is_some() || line.restart {
            return Err(
                "the line that begins a run has only `nodes`, `given` and `note`".to_owned(),
            );
        }
        self.end_run()?;
        let nodes = line.nodes.take().unwrap_or_default();
        let node_count = nodes.len();
        let mut reader = Reader::new(self.judge.system(), nodes)?;
        self.judge.begin(node_count);
        reader.give(&line, &mut self.judge)?;
        let Options { steps, html, .. } = self.options;
        let steps = steps
            .or(html.as_ref().map(|_| STEPS_ON_PAGE))
            .filter(|count| *count > 0 && self.tally.causes.is_empty());
        self.tally.runs += 1;
        self.run = Some(Run {
            reader,
            note: line.note,
            window: steps.map(|count| Window::new(node_count, count.into())),
            steps: 0,
            is_over: false,
        });
        Ok(())
    }

    fn end_run(&mut self) -> Result<(), String> {
        let Some(run) = self.run.take().filter(|run| !run.is_over) else {
            return Ok(());
        };
        if self.judge.run_tests_a_property() {
            self.tally.testing_runs += 1;
            self.tally.testing_steps += run.steps;
        }
        let verdict = self.judge.end(&|sort, value| run.reader.name(sort, value));
        verdict.map_err(|mistake| format!("in the run that ends here, {mistake}"))
    }

    fn step(&mut self, line: &Line) -> Result<(), String> {
        let (Some(run), Some(node)) = (&mut self.run, &line.node) else {
            return Err(
                r#"begin each run with a line such as {"nodes": ["a", "b", "c"]}"#.to_owned(),
            );
        };
        if run.is_over {
            return Ok(());
        }
        run.reader.give(line, &mut self.judge)?;
        let step = run.reader.step(node, line)?;
        let verdict = self
            .judge
            .step(&step, &|sort, value| run.reader.name(sort, value));
        if let Some(window) = &mut run.window {
            let actions = verdict.as_deref().unwrap_or_default();
            window.push(self.line, line.note.clone(), &step, actions, &self.judge);
        }
        match verdict {
            Ok(_) => {
                run.steps += 1;
                self.tally.steps += 1;
                Ok(())
            }
            Err(objection) => {
                run.is_over = true;
                self.object(line, &step, objection)
            }
        }
    }

    /// Reports a step that is not accepted: in full if it is the first with its cause.
    fn object(&mut self, line: &Line, step: &Step, objection: Objection) -> Result<(), String> {
        let (explanation, is_refused, count) = match objection {
            Objection::Mistake(mistake) => return Err(mistake.to_string()),
            Objection::Refused(explanation) => (explanation, true, &mut self.tally.refused),
            Objection::GaveUp(explanation) => (explanation, false, &mut self.tally.given_up),
        };
        *count += 1;
        let run = self.run.as_ref().expect("a step belongs to a run");
        let finding = Finding {
            specification: self.name,
            is_refused,
            line: self.line,
            run: self.tally.runs,
            run_note: run.note.as_deref(),
            step_note: line.note.as_deref(),
            reader: &run.reader,
            step,
            explanation: &explanation,
        };
        let (words, causes) = (finding.cause(), &mut self.tally.causes);
        if let Some(known) = causes.iter_mut().find(|cause| cause.words == words) {
            known.runs += 1;
            return Ok(());
        }
        causes.push(Cause {
            words,
            runs: 1,
            first_line: self.line,
        });
        if causes.len() > REPORTS_MAX {
            return Ok(());
        }
        let drawn = run
            .window
            .as_ref()
            .map(|window| window.draw(&finding, self.judge.system()));
        if let Some(drawn) = drawn.as_ref().filter(|_| self.options.steps.is_some()) {
            (self.print)(&(text::counterexample(drawn) + "\n"));
        }
        (self.print)(&finding.full());
        if let Some((drawn, path)) = drawn.zip(self.options.html.as_ref()) {
            std::fs::write(path, diagram::document(drawn, &finding))
                .map_err(|error| format!("cannot write {}: {error}", path.display()))?;
        }
        Ok(())
    }

    /// Prints the verdict on the whole log, and returns it.
    pub(super) fn finish(mut self) -> Result<Verdict, String> {
        self.end_run()
            .map_err(|mistake| format!("line {}: {mistake}.", self.line))?;
        let (summary, verdict) = report::summary(self.name, &self.tally, &self.judge);
        (self.print)(&summary);
        Ok(verdict)
    }
}
