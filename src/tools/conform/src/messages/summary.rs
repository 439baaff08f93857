//! The verdict on all runs of some logs.

use std::fmt;

use quorate_drawing::terminal::WIDTH_MAX;
use quorate_drawing::text::wrap;

use super::breach::Rule;
use super::damage::Damage;
use super::omissions::Omissions;
use super::replay::{Findings, Objection};
use super::reruns;
use super::run::{Place, slot};
use super::traffic::Traffic;
use super::wording::Wording;
use crate::Verdict;
use crate::formatting::{at_most, counted, enumeration, paragraph};

/// The most damaged lines, gaps or lines without a verdict that are named.
const NOTES_MAX: usize = 3;

/// The runs that break one rule.
#[derive(Debug)]
struct Refusals {
    rule: Rule,
    runs: usize,
    /// The file and line of the first refusal, and its report.
    place: String,
    report: String,
}

/// Some sentences of one kind, of which only the first are kept.
#[derive(Debug, Default)]
struct Notes {
    first: Vec<String>,
    count: usize,
}

impl Notes {
    fn add(&mut self, sentence: impl FnOnce() -> String) {
        self.count += 1;
        if self.first.len() < NOTES_MAX {
            self.first.push(sentence());
        }
    }

    fn write(&self, f: &mut fmt::Formatter<'_>, heading: &str) -> fmt::Result {
        if self.count > 0 {
            f.write_str(&paragraph(heading))?;
        }
        for sentence in &self.first {
            f.write_str(&wrap("- ", "  ", sentence, WIDTH_MAX))?;
        }
        match self.count - self.first.len() {
            0 => Ok(()),
            more => writeln!(f, "- and {more} more."),
        }
    }
}

/// The result of [`judge`](super::judge). It prints as the report of the command `conform`.
#[derive(Debug, Default)]
pub struct Summary {
    runs: usize,
    lines: usize,
    refusals: Vec<Refusals>,
    /// The lines that could not be read, or not be judged in a run that breaks no rule.
    doubts: Notes,
    /// The passing runs in which an applied command was compared, and the number of comparisons.
    tested_runs: usize,
    compared: u64,
    gaps: Notes,
    /// The lines of plain text, and those that a crash has torn.
    text: Vec<String>,
    torn: Vec<String>,
    omissions: Omissions,
    /// The nodes of the last run.
    members: Vec<String>,
}

impl Summary {
    /// PASS needs a run in which applied commands could be compared, and no line without a verdict.
    pub fn verdict(&self) -> Verdict {
        if !self.refusals.is_empty() {
            Verdict::Violation
        } else if self.doubts.count > 0 || self.tested_runs == 0 {
            Verdict::Inconclusive
        } else {
            Verdict::Pass
        }
    }

    /// The rules that some run breaks. A run ends at the first.
    pub fn broken_rules(&self) -> impl Iterator<Item = Rule> {
        self.refusals.iter().map(|refusals| refusals.rule)
    }

    /// The number of lines that cannot be read, or that break a rule unless others are missing.
    pub fn doubtful_lines(&self) -> usize {
        self.doubts.count
    }

    pub(super) fn add(&mut self, wording: Wording<'_>, traffic: &Traffic, findings: &Findings) {
        let run = wording.run;
        self.runs += 1;
        let members = run.members.iter().map(|id| run.node(id).name.clone());
        self.members = members.collect();
        self.members.sort_unstable();
        self.omissions.add(wording);
        for (id, node) in run.all().iter().zip(&run.nodes) {
            self.lines += node.events.len();
            if let Some(gap) = traffic.gaps[slot(id)].filter(|_| run.members.contains(id)) {
                self.gaps.add(|| format!("{}.", wording.gap(id, gap)));
            }
        }
        if let Some(objection) = &findings.objection {
            self.refuse(wording, objection);
        } else if !findings.doubts.is_empty() {
            for doubt in &findings.doubts {
                self.doubts.add(|| {
                    format!(
                        "{} is not judged by the rule that {}, because {}.",
                        wording.place(doubt.source.place),
                        doubt.rule,
                        wording.excuse(doubt.excuse)
                    )
                });
            }
        } else if findings.compared > 0 {
            self.tested_runs += 1;
            self.compared += findings.compared;
        }
    }

    /// Adds lines that are not judged, since a second run seems to begin at `start`.
    pub(super) fn add_several(&mut self, wording: Wording<'_>, start: Place) {
        self.runs += 1;
        self.lines += wording.run.events().count();
        self.doubts.add(|| {
            format!(
                "The files seem to hold two runs or more, so none is judged: at {}, and at a \
                 `Start` of each other node, the cluster begins anew. Give each run its own files, \
                 or a `NewRun` line. If it is one run, all nodes have lost their terms and their \
                 logs, which breaks Raft.",
                wording.place(start)
            )
        });
    }

    pub(super) fn note_damage(&mut self, damage: &Damage, files: &[String]) {
        let name = |place: &Place| format!("{}:{}", files[place.file], place.line);
        self.text = damage.text.iter().map(name).collect();
        self.torn = damage.torn.iter().map(name).collect();
        // These come first, since they may be the cause of the other doubts.
        let others = std::mem::take(&mut self.doubts);
        for (place, reason) in &damage.unreadable {
            self.doubts.add(|| format!("{} {reason}.", name(place)));
        }
        self.doubts.first.extend(others.first);
        self.doubts.first.truncate(NOTES_MAX);
        self.doubts.count += others.count;
    }

    fn refuse(&mut self, wording: Wording<'_>, objection: &Objection) {
        let rule = objection.breach.rule();
        if let Some(known) = self.refusals.iter_mut().find(|known| known.rule == rule) {
            known.runs += 1;
            return;
        }
        self.refusals.push(Refusals {
            rule,
            runs: 1,
            place: wording.place(objection.source.place),
            report: report(wording, objection),
        });
    }

    fn headline(&self) -> String {
        let runs = counted(self.runs, "run");
        let lines = counted(self.lines, "line");
        let refused: usize = self.refusals.iter().map(|refusals| refusals.runs).sum();
        match self.verdict() {
            Verdict::Violation => format!("VIOLATION: {refused} of {runs}, with {lines}."),
            Verdict::Inconclusive if self.runs == 0 && self.doubts.count == 0 => {
                "INCONCLUSIVE: the logs have no lines.".to_owned()
            }
            Verdict::Inconclusive if self.doubts.count > 0 => format!(
                "INCONCLUSIVE: no rule is known to be broken in {runs} with {lines}, but {} cannot \
                 be judged.",
                counted(self.doubts.count, "line")
            ),
            Verdict::Inconclusive => format!(
                "INCONCLUSIVE: no rule is broken in {runs} with {lines}, but no applied command \
                 could be compared with a message, or with another node's. Let the cluster commit \
                 some commands, and log an `Apply` line for each, and its `command` in `entries`."
            ),
            Verdict::Pass => format!(
                "PASS: raft-messages.spec allows {}, with {}. Other runs may still break it.",
                counted(self.tested_runs, "run"),
                counted(
                    usize::try_from(self.compared).unwrap_or(usize::MAX),
                    "applied command"
                )
            ),
        }
    }

    /// The sentences that limit a pass.
    fn limits(&self) -> Vec<String> {
        let untested = self.runs - self.tested_runs;
        let empty = (untested > 0).then(|| {
            let runs = counted(untested, "further run");
            format!("Not counted: {runs} without an applied command to compare.")
        });
        let voters = (!self.omissions.names_voters && self.runs == 1)
            .then(|| format!("The voters are taken to be {}.", enumeration(&self.members)));
        let unjudged = format!("Not judged: {}.", enumeration(&self.omissions.unjudged()));
        empty.into_iter().chain(voters).chain([unjudged]).collect()
    }
}

fn report(wording: Wording<'_>, objection: &Objection) -> String {
    let Objection {
        source,
        breach,
        guard,
    } = objection;
    let account = wording.breach(breach);
    let in_run = wording.run.note.as_ref().map(|note| format!(" ({note})"));
    let mut text = paragraph(&format!(
        "VIOLATION at {}{}: {} {}.",
        wording.place(source.place),
        in_run.unwrap_or_default(),
        wording.node(source.node),
        account.clause
    ));
    let mut item = |label: &str, words: &str| {
        text += &wrap(&format!("  {label}: "), "      ", words, WIDTH_MAX);
    };
    for (place, clause) in &account.evidence {
        let is_later = place.file == source.place.file && source.place.line < place.line;
        let later = if is_later { " (a later line)" } else { "" };
        item(&(wording.place(*place) + later), &format!("{clause}."));
    }
    item("The rule", &format!("{}.", breach.rule()));
    item(
        "In the specification",
        &format!("`{}`, at {}.", guard.text, guard.place),
    );
    if let Some(advice) = account.advice {
        item("If the node is right", advice);
    }
    if breach.rests_on_absence() {
        let node = wording.run.node(source.node);
        if wording.run.nodes.iter().any(|node| node.lacks_seq) {
            let advice = "A lost line could explain this. With `seq` in each line, it is noticed.";
            item("If the log is incomplete", advice);
        } else if node.is_renumbered {
            let advice = "A lost line just before a `Start` could explain this, since `seq` begins \
                          anew there. Write each line without a buffer.";
            item("If the log is incomplete", advice);
        }
    }
    if reruns::is_possible(wording.run) {
        let advice = "Most nodes start anew, and one falls back to an earlier term. Give each run \
                      its own files, or a `NewRun` line.";
        item("If the files hold two runs", advice);
    }
    let mut lines = wording.run.node(source.node).events.iter();
    if lines.any(|(place, _)| place.file != source.place.file) {
        let advice = "The node has lines in several files. Give each once, from the oldest on.";
        item("If the files overlap", advice);
    }
    text + "\n"
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for refusals in &self.refusals {
            f.write_str(&refusals.report)?;
        }
        f.write_str(&paragraph(&self.headline()))?;
        for refusals in self.refusals.iter().filter(|_| self.runs > 1) {
            let Refusals { rule, place, .. } = refusals;
            let runs = counted(refusals.runs, "run");
            let sentence = format!("{runs}, first at {place}: {rule}.");
            f.write_str(&wrap("- ", "  ", &sentence, WIDTH_MAX))?;
        }
        if self.verdict() == Verdict::Pass {
            for limit in self.limits() {
                f.write_str(&paragraph(&limit))?;
            }
        }
        self.doubts.write(f, "Lines without a verdict:")?;
        self.gaps.write(f, "The logs have gaps:")?;
        for (kind, places) in [("torn or damaged", &self.torn), ("plain text", &self.text)] {
            if !places.is_empty() {
                let places = enumeration(&at_most(NOTES_MAX, places));
                f.write_str(&paragraph(&format!("Skipped as {kind}: {places}.")))?;
            }
        }
        Ok(())
    }
}
