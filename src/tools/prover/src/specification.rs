//! A specification with its proof: the entry to everything that this crate does.

use std::borrow::Cow;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use crate::language;
use crate::logic::System;
use crate::prover::{Effort, Prover};
#[cfg(feature = "refinement")]
use crate::refinement::program::Program;
use crate::report::{GuardReport, Report, Run};
use crate::source::{File, Included, Source, SpecificationError};

/// Embeds the files `NAME.spec` and `NAME.proof` as a [`Specification`]. The files must stand in
/// the folder of the source file that uses the macro, and the second may be empty. Any further
/// names are those of all specifications that the first includes, directly or not.
///
/// ```text
/// static RAFT: Specification = specification!("raft");
/// static STORE: Specification = specification!("store", "raft", "linearizable");
/// ```
#[macro_export]
macro_rules! specification {
    ($name:literal $(, $included:literal)* $(,)?) => {
        $crate::Specification::including(
            $name,
            include_str!(concat!($name, ".spec")),
            include_str!(concat!($name, ".proof")),
            const {
                &[$($crate::Included::new(
                    $included,
                    include_str!(concat!($included, ".spec")),
                    include_str!(concat!($included, ".proof")),
                )),*]
            },
        )
    };
}

/// The text of a specification and of its proof. The text is read when it is first needed, so every
/// method that needs it can fail with a [`SpecificationError`].
#[derive(Debug)]
pub struct Specification {
    pub(crate) source: Source,
    system: OnceLock<Result<System, SpecificationError>>,
    report: OnceLock<Result<Report, SpecificationError>>,
    #[cfg(feature = "refinement")]
    program: OnceLock<Result<Program, SpecificationError>>,
}

/// A file of a specification that cannot be read.
#[derive(Debug, thiserror::Error)]
#[error("cannot read {}: {error}", path.display())]
pub struct ReadError {
    /// The file.
    pub path: PathBuf,
    /// The error of the operating system, or that the file is not UTF-8.
    pub error: io::Error,
}

/// The path of the two files of a specification, without their extensions.
pub(crate) fn stem(path: &Path) -> String {
    let path = path.to_string_lossy();
    let mut stems = [".spec", ".proof"]
        .into_iter()
        .filter_map(|suffix| path.strip_suffix(suffix));
    stems.next().unwrap_or(&path).into()
}

/// Reads the two files with this name. `folder` is empty, or ends with a separator.
fn read_files(folder: &str, name: &str) -> Result<Included, ReadError> {
    let read = |extension: &str| {
        let path = PathBuf::from(format!("{folder}{name}.{extension}"));
        quorate_text::read(&path).map_err(|error| ReadError { path, error })
    };
    let specification = read("spec")?;
    let proof = match read("proof") {
        Err(missing) if missing.error.kind() == io::ErrorKind::NotFound => String::new(),
        proof => proof?,
    };
    Ok(Included {
        name: name.to_owned().into(),
        specification: specification.into(),
        proof: proof.into(),
    })
}

/// The line breaks that leave one empty line between a proof and an addition to it.
pub(crate) fn separator(proof: &str) -> &'static str {
    match proof.bytes().last() {
        None => "",
        Some(b'\n') => "\n",
        Some(_) => "\n\n",
    }
}

impl Specification {
    /// A specification for a `static`. Messages call its two texts `NAME.spec` and `NAME.proof`.
    pub const fn new(name: &'static str, specification: &'static str, proof: &'static str) -> Self {
        Self::including(name, specification, proof, &[])
    }

    /// As [`Specification::new`], with all specifications that it includes, directly or not.
    pub const fn including(
        name: &'static str,
        specification: &'static str,
        proof: &'static str,
        included: &'static [Included],
    ) -> Self {
        Self::of(Source {
            name: Cow::Borrowed(name),
            specification: Cow::Borrowed(specification),
            proof: Cow::Borrowed(proof),
            included: Cow::Borrowed(included),
        })
    }

    /// As [`Specification::new`], for texts that are made while the program runs.
    pub fn from_text(name: &str, specification: &str, proof: &str) -> Self {
        Self::of(Source {
            name: Cow::Owned(name.into()),
            specification: Cow::Owned(specification.into()),
            proof: Cow::Owned(proof.into()),
            included: Cow::Borrowed(&[]),
        })
    }

    /// Reads `PATH.spec`, and `PATH.proof` if it exists. `path` may end with either extension. The
    /// specifications that it includes are read from the same folder.
    ///
    /// # Errors
    ///
    /// If the first file is missing, or if a file cannot be read.
    pub fn read(path: &Path) -> Result<Self, ReadError> {
        let stem = stem(path);
        let name = stem.rsplit(std::path::is_separator).next().unwrap_or(&stem);
        let folder = &stem[..stem.len() - name.len()];
        let own = read_files(folder, name)?;
        let mut source = Self::from_text(name, &own.specification, &own.proof).source;
        let mut names = language::included_by(&source, 0);
        while let Some(name) = names.pop() {
            // A name stands for one file, wherever it is written. So it is no path.
            if source.number_of(&name).is_some() || name.contains(std::path::is_separator) {
                continue;
            }
            match read_files(folder, &name) {
                // The error then shows the line that names it.
                Err(missing) if missing.error.kind() == io::ErrorKind::NotFound => continue,
                files => source.included.to_mut().push(files?),
            }
            names.extend(language::included_by(&source, source.included.len()));
        }
        Ok(Self::of(source))
    }

    const fn of(source: Source) -> Self {
        Self {
            source,
            system: OnceLock::new(),
            report: OnceLock::new(),
            #[cfg(feature = "refinement")]
            program: OnceLock::new(),
        }
    }

    /// The same specification, with some more lines at the end of its proof.
    #[must_use]
    pub fn extended(&self, addition: &str) -> Self {
        let proof = [self.proof(), separator(self.proof()), addition].concat();
        self.with_texts(self.text(), &proof)
    }

    /// A specification with other texts, which has the same name and includes the same files.
    #[must_use]
    pub fn with_texts(&self, specification: &str, proof: &str) -> Self {
        Self::of(Source {
            specification: Cow::Owned(specification.into()),
            proof: Cow::Owned(proof.into()),
            ..self.source.clone()
        })
    }

    /// The name of the two files, without their extensions.
    pub fn name(&self) -> &str {
        &self.source.name
    }

    /// The text of `NAME.spec`.
    pub fn text(&self) -> &str {
        self.source.text(File::Specification(0))
    }

    /// The text of `NAME.proof`.
    pub fn proof(&self) -> &str {
        self.source.text(File::Proof(0))
    }

    /// The names of the `safety` lines, in the order of the text.
    ///
    /// # Errors
    ///
    /// If the text has a mistake.
    pub fn properties(&self) -> Result<Vec<&str>, SpecificationError> {
        let properties = self
            .system()?
            .invariants
            .iter()
            .filter(|invariant| invariant.is_safety);
        Ok(properties.map(|property| &*property.formula.name).collect())
    }

    /// The names of the actions, in the order of the text.
    ///
    /// # Errors
    ///
    /// If the text has a mistake.
    pub fn actions(&self) -> Result<Vec<&str>, SpecificationError> {
        Ok(self
            .system()?
            .actions
            .iter()
            .map(|action| &*action.name)
            .collect())
    }

    /// Tries to prove that the axioms are satisfiable, that the invariants hold at first, and that
    /// every action keeps them. If so, looks for the [`Specification::runs`] which show that the
    /// proof is not vacuous. If not, looks for a run that breaks a safety property or an invariant.
    ///
    /// # Errors
    ///
    /// If the text has a mistake. A proof that fails is no error, but a [`Report`] that says so.
    pub fn prove(&self) -> Result<Report, SpecificationError> {
        self.prove_with(Effort::FULL)
    }

    /// As [`Specification::prove`], with the same verdict, but only the first call does the work,
    /// and none is spent on [`Report::remarks`] or on runs for premises. Each check of a model that
    /// refines the specification begins with this.
    ///
    /// # Errors
    ///
    /// If the text has a mistake.
    pub fn prove_once(&self) -> Result<&Report, SpecificationError> {
        let prove = || Ok(self.prover(Effort::FULL)?.prove_without_remarks());
        let report = self.report.get_or_init(prove);
        report.as_ref().map_err(Clone::clone)
    }

    /// Runs of small clusters, as far as they are found: one that takes each action, and one that
    /// meets a premise of each safety property. No step can be dropped from any of them.
    ///
    /// # Errors
    ///
    /// If the text has a mistake.
    pub fn runs(&self) -> Result<Vec<Run>, SpecificationError> {
        Ok(self.prover(Effort::FULL)?.runs())
    }

    /// As [`Specification::prove`], but seeks no runs, and gives up much sooner. This suits
    /// tests that try thousands of specifications. It may miss that a proof is vacuous.
    ///
    /// # Errors
    ///
    /// If the text has a mistake.
    pub fn prove_briefly(&self) -> Result<Report, SpecificationError> {
        Ok(self.prover(Effort::BRIEF)?.induction_alone())
    }

    /// Removes each guard in turn, and reports whether the proof then fails. Each conjunct of a
    /// `require` is one guard. The result means something only if the whole proof succeeds.
    ///
    /// # Errors
    ///
    /// If the text has a mistake.
    pub fn guards(&self) -> Result<Vec<GuardReport>, SpecificationError> {
        self.guards_with(Effort::FULL)
    }

    /// As [`Specification::prove`], with a limit of work or with notices of slow obligations.
    ///
    /// # Errors
    ///
    /// If the text has a mistake.
    pub fn prove_with(&self, effort: Effort) -> Result<Report, SpecificationError> {
        Ok(self.prover(effort)?.prove())
    }

    /// As [`Specification::guards`], with a limit of work or with notices of slow obligations.
    ///
    /// # Errors
    ///
    /// If the text has a mistake.
    pub fn guards_with(&self, effort: Effort) -> Result<Vec<GuardReport>, SpecificationError> {
        Ok(self.prover(effort)?.guards())
    }

    /// The proof obligations as one SMT-LIB script. For each obligation, a solver prints a line
    /// with the action and the invariant, and then `unsat` if it confirms the obligation.
    ///
    /// # Errors
    ///
    /// If the text has a mistake.
    pub fn smtlib(&self) -> Result<String, SpecificationError> {
        Ok(self.prover(Effort::FULL)?.smtlib())
    }

    fn prover(&self, effort: Effort) -> Result<Prover<'_>, SpecificationError> {
        Ok(Prover::new(&self.source, self.system()?, effort))
    }

    pub(crate) fn system(&self) -> Result<&System, SpecificationError> {
        let read = || language::read(&self.source).map_err(|mistake| self.source.error(mistake));
        let system = self.system.get_or_init(read);
        system.as_ref().map_err(Clone::clone)
    }
}

#[cfg(feature = "refinement")]
impl Specification {
    /// The actions that no step has needed so far, in any check or simulation of this process. This
    /// is the test for a [`Refinement`](crate::Refinement) whose actions no single model reaches:
    /// see [`allow_untaken_actions`](crate::Refinement::allow_untaken_actions).
    ///
    /// # Errors
    ///
    /// If the text has a mistake.
    pub fn untaken_actions(&self) -> Result<Vec<&str>, SpecificationError> {
        let taken = &self.program()?.taken;
        let actions = self.actions()?.into_iter().enumerate();
        let untaken = actions.filter(|(index, _)| !taken.has(*index));
        Ok(untaken.map(|(_, name)| name).collect())
    }

    pub(crate) fn program(&self) -> Result<&Program, SpecificationError> {
        let compile = || Program::new(self.system()?).map_err(|error| self.source.error(error));
        self.program
            .get_or_init(compile)
            .as_ref()
            .map_err(Clone::clone)
    }
}
