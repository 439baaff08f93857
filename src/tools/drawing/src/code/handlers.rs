//! Finds the functions of a machine that handle the input of a step.
//!
//! A step begins in `on_message`, `on_timer`, `on_call` or `boot`. From there this module follows
//! the calls by their names, except in the arms of a `match` that are for other inputs.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::outline::{Arm, Definition, Lines};
use super::sources::{File, Quoted, Sources};
use crate::counterexample::{Place, Step, StepKind};

/// The source files of a machine.
pub(super) struct Machine(Vec<Arc<File>>);

/// A function that may run in a step.
struct Reached<'a> {
    file: &'a File,
    function: &'a Definition,
    /// The arms for the step's input.
    arms: Vec<&'a Arm>,
    /// The arms for other inputs.
    others: Vec<Lines>,
}

impl Reached<'_> {
    fn quote(&self) -> Quoted {
        let mut quoted = self.file.quote(&self.function.lines, &[], &self.others);
        quoted.focus = self.arms.last().map_or(quoted.focus, |arm| arm.lines.start);
        quoted
    }
}

impl Machine {
    /// The machine whose code is at these places: each module that has `on_message` and contains
    /// one of them, with its submodules.
    pub(super) fn around<'a>(places: impl Iterator<Item = &'a Place>, sources: &Sources) -> Self {
        let senders: BTreeSet<&Path> = places.map(|place| place.file.as_ref()).collect();
        let mut paths = BTreeSet::new();
        for sender in senders {
            let has_handler = |path: &PathBuf| {
                let text = sources.text(path);
                text.is_some_and(|text| text.contains("fn on_message"))
            };
            let mut modules = sender.ancestors().map(|path| path.with_extension("rs"));
            if let Some(root) = modules.find(has_handler) {
                paths.extend(sources.below(&root.with_extension("")));
                paths.extend([root, sender.to_owned()]);
            }
        }
        paths.retain(|path| !path.ends_with("tests.rs"));
        Self(paths.iter().filter_map(|path| sources.file(path)).collect())
    }

    /// The function whose `match` has arms for the step's input. An arm that only calls another
    /// function stands for that one. Without such arms, it is the function in which the step
    /// begins.
    pub(super) fn handlers_of(&self, step: &Step) -> Vec<Quoted> {
        let reached = self.reached(step);
        let Some(dispatcher) = reached.iter().find(|one| !one.arms.is_empty()) else {
            return Vec::from_iter(reached.first().map(Reached::quote));
        };
        // The last arm is the usual case, and those before it have guards.
        let handlers = dispatcher.arms.iter().rev().map(|arm| {
            let is_called = |one: &&Reached<'_>| Some(&one.function.name) == arm.only_call.as_ref();
            reached.iter().find(is_called).unwrap_or(dispatcher).quote()
        });
        handlers.collect()
    }

    fn functions(&self) -> impl Iterator<Item = (&File, &Definition)> {
        self.0.iter().flat_map(|file| {
            let functions = file.outline.functions.iter();
            functions.map(|function| (&**file, function))
        })
    }

    /// The functions that may run in a step, those that are called sooner first.
    fn reached(&self, step: &Step) -> Vec<Reached<'_>> {
        let mut called: Vec<&str> = match step.kind {
            StepKind::Deliver | StepKind::Forge | StepKind::Notice => vec!["on_message"],
            StepKind::Timer => vec!["on_timer"],
            StepKind::Call => vec!["on_call"],
            StepKind::Restart => vec!["boot", "on_start"],
            StepKind::Crash
            | StepKind::Partition
            | StepKind::Heal
            | StepKind::Reset
            | StepKind::Tick
            | StepKind::Network => Vec::new(),
        };
        let input = step.input.as_deref().map_or_default(crate::name);
        let variants: Vec<&str> = input.split(':').collect();
        let mut reached = Vec::new();
        let mut next = 0;
        while let Some(&name) = called.get(next) {
            next += 1;
            for (file, function) in self.functions().filter(|(_, one)| one.name == name) {
                let (arms, others) = arms_for(file, function, &variants);
                let is_run = |line| others.iter().all(|arm| !arm.contains(line));
                for name in file.outline.names_in(&function.lines) {
                    let text = name.text.as_str();
                    if name.is_called && is_run(&name.line) && !called.contains(&text) {
                        called.push(text);
                    }
                }
                reached.push(Reached {
                    file,
                    function,
                    arms,
                    others,
                });
            }
        }
        reached
    }
}

/// The arms of a function for the innermost of these nested `variants`, and the arms that match
/// only other variants of the same enums in the same `match`.
fn arms_for<'a>(
    file: &'a File,
    function: &Definition,
    variants: &[&str],
) -> (Vec<&'a Arm>, Vec<Lines>) {
    let arms = file.outline.arms.iter();
    let arms = arms.filter(|arm| function.lines.contains(&arm.lines.start));
    let is_input = |(_, variant): &&(String, String)| variants.contains(&variant.as_str());
    let matched = arms.clone().flat_map(|arm| {
        let own = arm.variants.iter().filter(is_input);
        own.map(|(name, _)| (arm.of_match, name))
    });
    let enums: BTreeSet<(usize, &String)> = matched.collect();
    let others: Vec<Lines> = arms
        .clone()
        .filter(|arm| {
            let is_of_enum = |(name, _): &(String, String)| enums.contains(&(arm.of_match, name));
            arm.variants.iter().any(is_of_enum) && !arm.variants.iter().any(|one| is_input(&one))
        })
        .map(|arm| arm.lines.clone())
        .collect();
    let live = arms.filter(|arm| others.iter().all(|other| !other.contains(&arm.lines.start)));
    let own = live.filter(|arm| {
        let mut matched = arm.variants.iter();
        matched.any(|(_, variant)| variants.last() == Some(&variant.as_str()))
    });
    (own.collect(), others)
}
