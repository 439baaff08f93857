//! The exercises of `cargo exercise`: each fails as its solution says, and the paper's code passes.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use quorate_checker::check::{Check, Suite};
use quorate_checker::tooling::DynModel;
use quorate_papers_models::exercises::examiner::{self, Finding};
use quorate_papers_models::exercises::{Attempt, EXERCISES, Paper, Patch, TOUR_BUILD};
use quorate_papers_models::raft_paper;
use quorate_papers_models::{cap_store, epidemics_paper, paxos_paper, pbft_paper};
use tempfile::TempDir;

fn read(path: &str) -> String {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    fs::read_to_string(root.join(path)).expect("the file can be read")
}

fn suite(paper: &Paper) -> Suite {
    match paper.module {
        "cap_store" => cap_store::protocol(),
        "epidemics" => epidemics_paper::protocol(),
        "paxos" => paxos_paper::protocol(),
        "pbft" => pbft_paper::protocol(),
        "raft" => raft_paper::protocol(),
        other => panic!("add the model of {other}"),
    }
}

/// A user of the command, with a folder of their own.
struct Student(TempDir);

impl Student {
    fn new() -> Self {
        Self(TempDir::new().expect("a folder can be made"))
    }

    fn file(&self, number: usize) -> PathBuf {
        let attempt = Attempt::new(number, self.0.path());
        attempt.expect("the exercise exists").file()
    }

    fn edit(&self, number: usize, old: &str, new: &str) {
        let text = fs::read_to_string(self.file(number)).expect("the copy exists");
        assert!(text.contains(old), "the copy lacks {old}");
        fs::write(self.file(number), text.replace(old, new)).expect("the copy can be written");
    }

    /// Runs `cargo exercise` with these arguments, which must exit with `code` and print `words`.
    #[track_caller]
    fn expect(&self, arguments: &str, code: i32, words: &str) {
        let mut command = Command::new(env!("CARGO_BIN_EXE_exercise"));
        command.args(arguments.split(' '));
        command.arg("--folder").arg(self.0.path());
        let output = command.output().expect("the program starts");
        let bytes = [output.stdout, output.stderr].concat();
        let text = String::from_utf8_lossy(&bytes);
        assert_eq!(output.status.code(), Some(code), "{arguments}: {text}");
        let unwrapped = text.split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(
            unwrapped.contains(words),
            "{arguments} lacks {words}: {text}"
        );
    }
}

/// This is one test, so that all its checks share the compiler's cache.
#[test]
fn a_student_takes_the_course() {
    let student = Student::new();
    gets_from_the_question_to_a_fix(&student);
    finds_the_violation_that_each_solution_names(&student);
}

fn finds_the_violation_that_each_solution_names(student: &Student) {
    for (number, exercise) in (1..).zip(&EXERCISES) {
        // This fails unless each hunk of the patch fits at exactly one place.
        student.expect(&number.to_string(), 0, exercise.violates);
        let verdict = format!("Not fixed: {:?} is violated", exercise.violates);
        student.expect(&format!("{number} check"), 1, &verdict);
        student.expect(&format!("{number} solution"), 0, exercise.violates);
    }
}

/// A solution is the paper's own text, which the crates of the models have compiled already.
#[test]
fn each_solution_passes_the_models_of_its_exercise() {
    let mut passed = Vec::new();
    for exercise in &EXERCISES {
        let suite = suite(exercise.paper);
        for name in exercise.models {
            if passed.contains(&(suite.name, name, exercise.keeps_obsolete)) {
                continue;
            }
            let model = examiner::model(&suite, name, exercise.keeps_obsolete);
            let finding =
                examiner::examine(&model, exercise.violates).expect("the model can be searched");
            assert_eq!(finding, Finding::Holds, "{}/{name}", suite.name);
            passed.push((suite.name, name, exercise.keeps_obsolete));
        }
    }
}

fn gets_from_the_question_to_a_fix(student: &Student) {
    student.expect("2 check", 2, "`cargo exercise 2` writes one");
    student.expect("2", 0, "paxos.rs:");

    student.edit(2, "may_accept = true", "may_accept = perhaps");
    student.expect("2 check", 2, "paxos.rs does not compile");

    // To accept nothing is safe, but it is no fix.
    student.edit(2, "= perhaps", "= false");
    student.expect("2 check", 1, "Not fixed");

    let rule = "may_accept = proposal.number >= acceptor.durable.promised";
    student.edit(2, "may_accept = false", rule);
    student.expect("2", 0, "as you left it");
    student.expect("2 check", 0, "Fixed");

    student.expect("2 --reset", 0, "paxos.rs:");
    let copy = fs::read_to_string(student.file(2)).expect("the copy exists");
    assert!(!copy.contains(rule));
}

#[test]
fn an_unknown_number_is_refused() {
    for number in [0, EXERCISES.len() + 1] {
        Student::new().expect(&number.to_string(), 2, "there is no exercise");
    }
}

#[test]
fn a_patch_must_fit_at_exactly_one_place() {
    let patch = Patch("@@\n one\n-two\n+three\n");
    assert_eq!(patch.apply("one\ntwo\n").ok(), Some("one\nthree\n".into()));
    assert!(patch.apply("two\n").is_err());
    assert!(patch.apply("one\ntwo\none\ntwo\n").is_err());
    assert_eq!(patch.reversed(), " one\n-three\n+two\n");
}

#[test]
fn each_choice_in_a_question_is_a_property_of_the_model() {
    for exercise in &EXERCISES {
        let suite = suite(exercise.paper);
        let models: Vec<_> = suite.models.iter().map(Check::model).collect();
        for choice in exercise.paper.properties {
            let name = choice.split(':').next();
            let mut properties = models.iter().flat_map(DynModel::properties);
            let exists = properties.any(|property| Some(property.name) == name);
            assert!(exists, "{} has no property {name:?}", suite.name);
        }
    }
}

#[test]
fn the_book_lists_the_exercises() {
    let mut table = "| | paper | subject |\n|---|---|---|\n".to_owned();
    for (number, exercise) in (1..).zip(&EXERCISES) {
        let paper = exercise.paper.title;
        table += &format!("| {number} | {paper} | {} |\n", exercise.title);
    }
    let page = read("src/book/tutorial/exercises.md");
    assert!(page.contains(&(table.clone() + "\n")), "write\n{table}");
}

/// With other settings, a student would wait for the checker to compile a second time.
#[test]
fn the_exercises_use_the_build_of_the_tour() {
    let settings = read(".cargo/config.toml");
    for program in ["tour", "exercise"] {
        let alias = format!(
            "{program} = \"run {} --bin {program} --\"",
            TOUR_BUILD.join(" ")
        );
        assert!(settings.contains(&alias), "write {alias}");
    }
}
