//! A student's copy of a paper's file, and the program that checks it.
//!
//! The program is one crate, which `rustc` links with the libraries that `cargo tour` has built. A
//! generated Cargo package could not share those libraries: it would be a workspace of its own,
//! with other features and other hashes, and would compile the checker again.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::{env, fs};

use serde_json::Value;

use super::catalogue::{EXERCISES, Exercise};
use super::error::Error;

/// The options with which the alias `cargo tour` builds its program.
pub const TOUR_BUILD: [&str; 4] = ["--profile", "tour", "--package", "quorate-papers-models"];

/// The crates that the papers, their models and the examiner use.
const LIBRARIES: [&str; 6] = [
    "quorate_checker",
    "quorate_machine",
    "quorate_papers_models",
    "quorate_prover",
    "quorate_specs",
    "serde",
];

/// The files of one exercise, which need not exist yet.
#[derive(Debug)]
pub struct Attempt {
    /// The number of the exercise, from 1.
    pub number: usize,
    /// The exercise.
    pub exercise: &'static Exercise,
    /// The folder that holds the attempts at all exercises.
    folder: PathBuf,
}

impl Attempt {
    /// The attempt at the exercise with this number, among those in `folder`.
    ///
    /// # Errors
    ///
    /// If no exercise has this number.
    pub fn new(number: usize, folder: &Path) -> Result<Self, Error> {
        let exercise = number.checked_sub(1).and_then(|at| EXERCISES.get(at));
        Ok(Self {
            number,
            exercise: exercise.ok_or(Error::Unknown(number))?,
            folder: std::path::absolute(folder).map_err(Error::at(folder))?,
        })
    }

    /// The file that the student edits.
    pub fn file(&self) -> PathBuf {
        let name = format!("{}-{}", self.number, self.exercise.name);
        let file = format!("{}.rs", self.exercise.paper.module);
        self.folder.join(name).join(file)
    }

    /// Writes the paper's file without the rule, in place of any earlier copy.
    ///
    /// # Errors
    ///
    /// If the patch does not apply, or a file cannot be read or written.
    pub fn reset(&self) -> Result<(), Error> {
        let paper = self.exercise.paper;
        let source = root().join(format!("src/papers/src/{}.rs", paper.module));
        let text = quorate_text::read(&source).map_err(Error::at(source))?;
        // The header explains the rules, and so would give most solutions away.
        let code: String = text
            .lines()
            .skip_while(|line| line.starts_with("//!"))
            .map(|line| format!("{line}\n"))
            .collect();
        let header = format!(
            "//! {title}, without one of its rules.\n\
             //!\n\
             //! `cargo exercise {number}` asks the question, and `cargo exercise {number} check` \
             checks this file.\n",
            title = paper.title,
            number = self.number,
        );
        write(&self.file(), &(header + &self.exercise.patch.apply(&code)?))
    }

    /// Compiles the student's file with the paper's model, and returns the path of the program.
    /// The compiler prints its errors itself.
    ///
    /// # Errors
    ///
    /// If the student has no copy, if it does not compile, or if the tour does not.
    pub fn compile(&self) -> Result<PathBuf, Error> {
        let file = self.file();
        if !file.exists() {
            return Err(Error::NotBegun(self.number));
        }
        let libraries = libraries()?;
        // All exercises on one paper are compiled in one place, one at a time. The compiler reuses
        // its earlier work only if the name of its output stays the same.
        let module = self.exercise.paper.module;
        let cache = self.folder.join(".cache").join(module);
        fs::create_dir_all(&cache).map_err(Error::at(&cache))?;
        let lock = File::create(cache.join("lock")).map_err(Error::at(&cache))?;
        lock.lock().map_err(Error::at(&cache))?;
        let main = cache.join("main.rs");
        write(&main, &self.main())?;
        let name = format!("model{}", env::consts::EXE_SUFFIX);
        let output = cache.join(&name);

        let rustc = env::var_os("RUSTC").unwrap_or_else(|| "rustc".into());
        let mut command = Command::new(&rustc);
        command.current_dir(root()).arg(main).args(libraries);
        command.args(["--edition=2024", "--crate-name", module]);
        // Warnings would point at the values that the missing rule reads.
        command.arg("--cap-lints=allow");
        command.args(["-Cdebug-assertions=no", "-Coverflow-checks=yes"]);
        // Nothing reads these parts of the output, and they take time to write.
        command.args(["-Cembed-bitcode=no", "-Cstrip=debuginfo"]);
        command.arg(joined("-Cincremental=", &cache));
        command.arg("-o").arg(&output);
        if !command.status().map_err(Error::at(rustc))?.success() {
            return Err(Error::Rejected(file));
        }
        let program = file.with_file_name(name);
        fs::rename(output, &program).map_err(Error::at(&program))?;
        Ok(program)
    }

    /// The root of the program's crate. The crate calls itself `quorate_papers`, so the model's
    /// imports lead to the student's file.
    fn main(&self) -> String {
        let exercise = self.exercise;
        let literal = |path: PathBuf| format!("{:?}", path.to_string_lossy());
        format!(
            "extern crate alloc;\n\
             extern crate self as quorate_papers;\n\
             #[path = {file}] pub mod {module};\n\
             #[path = {model}] mod model;\n\
             #[path = {state_view}] mod state_view;\n\
             use quorate_papers_models::{{exercises::examiner, faults}};\n\
             fn main() -> std::process::ExitCode {{\n\
             examiner::main(&model::protocol(), &{models:?}, {keeps_obsolete}, {property:?})\n\
             }}\n",
            file = literal(self.file()),
            module = exercise.paper.module,
            model = literal(root().join(exercise.paper.model).join("mod.rs")),
            state_view = literal(root().join("models/papers/src/state_view.rs")),
            models = exercise.models,
            keeps_obsolete = exercise.keeps_obsolete,
            property = exercise.violates,
        )
    }
}

/// The root of the repository.
fn root() -> &'static Path {
    Path::new(crate::ROOT)
}

fn write(file: &Path, text: &str) -> Result<(), Error> {
    if let Some(folder) = file.parent() {
        fs::create_dir_all(folder).map_err(Error::at(folder))?;
    }
    fs::write(file, text).map_err(Error::at(file))
}

fn joined(option: &str, path: &Path) -> OsString {
    let mut argument = OsString::from(option);
    argument.push(path);
    argument
}

/// Builds the tour, if that has not been done, and returns the arguments with which `rustc` finds
/// its [`LIBRARIES`]. Cargo prints its progress, since a first build takes a minute or two.
fn libraries() -> Result<Vec<OsString>, Error> {
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args(["build", "--lib"]).args(TOUR_BUILD);
    cargo.arg("--message-format=json-render-diagnostics");
    cargo.current_dir(root()).stderr(Stdio::inherit());
    let output = cargo.output().map_err(Error::at(env!("CARGO")))?;
    let messages: Vec<Value> = serde_json::Deserializer::from_slice(&output.stdout)
        .into_iter()
        .map_while(Result::ok)
        .collect();
    let mut arguments = Vec::new();
    for name in LIBRARIES {
        let artifacts = messages
            .iter()
            .filter(|message| message["target"]["name"] == name);
        let library = artifacts
            .flat_map(files)
            .find(|file| {
                file.extension()
                    .is_some_and(|extension| extension == "rlib")
            })
            .ok_or(Error::NoLibrary(name))?;
        arguments.push(joined(&format!("--extern={name}="), library));
    }
    // Cargo gives each library that these depend on a folder of its own.
    let all = messages.iter().flat_map(files);
    let folders: BTreeSet<_> = all.filter_map(Path::parent).collect();
    arguments.extend(folders.iter().map(|folder| joined("-Ldependency=", folder)));
    Ok(arguments)
}

/// The files that one of Cargo's messages reports as built.
fn files(message: &Value) -> impl Iterator<Item = &Path> {
    let names = message["filenames"].as_array().into_iter().flatten();
    names.filter_map(|name| name.as_str().map(Path::new))
}
