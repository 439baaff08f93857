//! The part of a verdict about the refinement of the model's [specifications](crate::refinement).

use quorate_checker_core::tooling::{DynModel, guarded};
use quorate_drawing::text::enumeration;

use crate::check::Report;
use crate::engine::{Verdict, Workers};
use crate::error::CheckError;
use crate::refinement::{Conclusion, Part};

/// Judges all steps of a search or of random runs together, and adds the result to its report.
pub(super) fn conclude(
    model: &DynModel,
    verdict: &Verdict,
    workers: &Workers,
    report: &mut Report,
) -> Result<(), CheckError> {
    let conclusions = guarded(|| model.conclude())??;
    // Other processes, or a run before the checkpoint, may have taken the missing actions.
    let has_seen_all = workers.processes.is_none() && workers.checkpoint.is_none();
    report.refined = Refined::all(model, &conclusions, has_seen_all);
    report.refines = report.refined.iter().map(Refined::in_full).collect();
    if has_seen_all && report.mismatch.is_none() {
        report.mismatch = match verdict {
            Verdict::Pass => {
                undeclared(model, &conclusions).or_else(|| wrongly_declared(model, &conclusions))
            }
            // A simulation model may reach what its original never does.
            Verdict::PassRandomRuns { .. } => undeclared(model, &conclusions),
            Verdict::Inconclusive { .. } | Verdict::Violation { .. } => None,
        };
    }
    Ok(())
}

/// The claim that each step of a model refines one specification.
#[derive(Clone, Debug)]
pub(crate) enum Refined {
    /// The specification is proved.
    Proved {
        conclusion: Conclusion,
        /// False if other processes, or a run before a checkpoint, have taken some of the steps.
        has_seen_all: bool,
    },
    /// The oracle with this name judges steps, but shows no proof.
    Unproved(String),
}

impl Refined {
    fn all(model: &DynModel, conclusions: &[Conclusion], has_seen_all: bool) -> Vec<Self> {
        if conclusions.is_empty() {
            let name = model.refined_specification();
            return Vec::from_iter(name.map(|name| Self::Unproved(name.to_owned())));
        }
        let proved = |conclusion: &Conclusion| Self::Proved {
            conclusion: conclusion.clone(),
            has_seen_all,
        };
        conclusions.iter().map(proved).collect()
    }

    /// The claim and its limits, each as a short clause.
    pub(crate) fn summary(&self) -> Vec<String> {
        let (conclusion, has_seen_all) = match self {
            Self::Proved {
                conclusion,
                has_seen_all,
            } => (conclusion, *has_seen_all),
            Self::Unproved(_) => return self.details(),
        };
        let name = &conclusion.specification;
        let mut clauses = vec![match &conclusion.size_limits {
            _ if conclusion.properties.is_empty() => {
                format!("{name}.spec, but none of its proved properties applies to this model")
            }
            Some(limits) => format!("{name}.spec, which is proved only for {limits}"),
            None => format!("{name}.spec, which is proved for any size"),
        }];
        let is_action = |part: &&Part| matches!(part, Part::Action(_));
        let actions = conclusion.unreached.iter().filter(is_action).count();
        if !has_seen_all {
            clauses.push(OWN_STEPS.to_owned());
        } else if actions > 0 {
            clauses.push(format!("{actions} of its actions did not occur"));
        } else if !conclusion.unreached.is_empty() {
            clauses.push("the model does not reach all parts of it".to_owned());
        }
        if !conclusion.trusted.is_empty() {
            clauses.push("part of the mapping from the code to it is not checked".to_owned());
        }
        clauses
    }

    /// The claim and all its limits, each as a clause.
    pub(crate) fn details(&self) -> Vec<String> {
        let (conclusion, has_seen_all) = match self {
            Self::Proved {
                conclusion,
                has_seen_all,
            } => (conclusion, *has_seen_all),
            Self::Unproved(name) => return vec![format!("{name}, whose oracle shows no proof")],
        };
        let mut clauses = vec![format!("{}.spec", conclusion.specification)];
        if !has_seen_all {
            clauses.push(OWN_STEPS.to_owned());
        } else if !conclusion.unreached.is_empty() {
            let parts = conclusion.unreached.iter();
            let names: Vec<String> = parts.map(|part| format!("`{}`", part.name())).collect();
            clauses.push(format!("without reaching {}", names.join(", ")));
        }
        if !conclusion.trusted.is_empty() {
            let parts = enumeration(&conclusion.trusted);
            clauses.push(format!("by an abstraction that is trusted for {parts}"));
        }
        clauses.push(theorems(conclusion));
        clauses
    }

    /// The [details](Self::details) as one sentence.
    fn in_full(&self) -> String {
        let mut clauses = self.details();
        let last = clauses.pop().unwrap_or_default();
        if clauses.is_empty() {
            return last;
        }
        format!("{}; {last}", clauses.join(", "))
    }
}

const OWN_STEPS: &str = "with only the steps of this process compared with each other";

/// Names the proved properties that apply to the model. To call only the specification proved would
/// suggest that the model's own properties are, although the specification's properties may be
/// others.
fn theorems(conclusion: &Conclusion) -> String {
    if conclusion.properties.is_empty() {
        return "none of its properties applies, since no step does what they speak of".to_owned();
    }
    let names: Vec<String> = conclusion
        .properties
        .iter()
        .map(|name| format!("`{name}`"))
        .collect();
    format!(
        "the specification is proved to satisfy {} at any size that its axioms allow",
        enumeration(&names)
    )
}

/// Describes the parts that no step has reached, unless the model
/// [declares](crate::model::ClusterModel::never_reaches) them all.
fn undeclared(model: &DynModel, conclusions: &[Conclusion]) -> Option<String> {
    let declared = model.declared_unreached();
    let is_undeclared = |part: &&Part| declared.iter().all(|name| name != part.name());
    for conclusion in conclusions
        .iter()
        .filter(|conclusion| !conclusion.allows_untaken_actions)
    {
        let missing: Vec<&Part> = conclusion.unreached.iter().filter(is_undeclared).collect();
        if !missing.is_empty() {
            let clauses: Vec<String> = missing.iter().map(|part| clause(part)).collect();
            let names: Vec<&str> = missing.iter().map(|part| part.name()).collect();
            return Some(format!(
                "{}.spec says too little about this model, since {}: map what the abstraction \
                 leaves out, or add the clients or faults that lead there, or declare \
                 `.never_reaches(&{names:?})`",
                conclusion.specification,
                clauses.join(", and "),
            ));
        }
    }
    None
}

/// Describes a part that is reached although the model declares that it is not, if there is one.
fn wrongly_declared(model: &DynModel, conclusions: &[Conclusion]) -> Option<String> {
    let declared = model.declared_unreached();
    let unreached = || {
        conclusions
            .iter()
            .flat_map(|conclusion| &conclusion.unreached)
    };
    let is_wrong = |name: &&String| unreached().all(|part| part.name() != *name);
    declared.iter().find(is_wrong).map(|name| {
        format!(
            "remove {name:?} from `.never_reaches(..)`: the model reaches it, or it is no action, \
             axiom of the specification, or fact that a safety property names"
        )
    })
}

fn clause(part: &Part) -> String {
    match part {
        Part::Action(name) => format!("no step takes the action `{name}`"),
        Part::Fact(name) => format!("no step claims the fact `{name}` of a safety property"),
        Part::Axiom(name) => format!("no step has values on which to test the axiom `{name}`"),
        Part::Events => "no event claims a fact, so no property covers any reply".into(),
        Part::Instances => {
            "no two nodes share an instance, although `Abstraction::instance` must be the same at \
             every node"
                .into()
        }
    }
}
