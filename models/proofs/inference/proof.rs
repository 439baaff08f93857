//! Writes candidates as the lines of a proof.

mod clauses;
mod ghosts;
mod words;

use std::collections::{BTreeMap, BTreeSet};

use quorate_proofs::logic::{
    Column, Extent, Formula, Kind, Symbol, SymbolId, System, Term, VariableId,
};
use quorate_proofs::{Specification, SpecificationError};

use crate::features::{Feature, Spelling, functions_of_members};
use crate::induction::CandidateId;
use crate::rewriting::{
    all, any, at_most, conjuncts, map_terms, variable_of, variables_in_order, with_truth,
};
use crate::samples::{Cube, Literal};
use crate::search::Search;
use clauses::Clause;
use ghosts::Ghost;
use words::{Letters, Names};

/// One promise or invariant of a draft.
struct Entry {
    name: String,
    /// The formula, or `None` if the author has written it.
    formula: Option<String>,
    comment: String,
    support: Vec<CandidateId>,
    /// The ghosts whose functions its formula mentions. Each has an invariant of the same name.
    ghosts: Vec<String>,
}

/// Some candidates in words, with the ghosts and the definitions that they need.
pub(crate) struct Draft<'a> {
    given: &'a System,
    /// The ghosts and the definitions.
    preamble: Vec<String>,
    /// The name of each new ghost, which is also that of its invariant.
    pub(crate) ghosts: Vec<String>,
    pub(crate) order: Vec<CandidateId>,
    entries: BTreeMap<CandidateId, Entry>,
}

impl<'a> Draft<'a> {
    /// Words the given invariants, and the candidates `ids`, which must include their supports.
    pub(crate) fn new(
        specification: &Specification,
        search: &Search<'a>,
        ids: &[CandidateId],
    ) -> Result<Self, SpecificationError> {
        let cube = |id: &CandidateId| search.candidates[*id].cube.as_ref();
        let literals = ids.iter().filter_map(cube).flat_map(|it| &it.literals);
        let used: BTreeSet<usize> = literals.map(|it| it.feature).collect();
        let mut writer = Writer::new(specification, search, &used)?;
        let entries = ids.iter().map(|id| {
            let (name, formula, ghosts) = if let Some(cube) = cube(id) {
                let (name, formula) = writer.invariant(cube);
                let bodies = cube
                    .literals
                    .iter()
                    .map(|it| &search.features[it.feature].body);
                (name, Some(formula), writer.ghosts_of(bodies))
            } else {
                let given = &search.system.invariants[*id].formula;
                (given.name.clone(), None, writer.ghosts_of([&given.body]))
            };
            let (support, comment) = (search.candidates[*id].support.clone(), String::new());
            (
                *id,
                Entry {
                    name,
                    formula,
                    comment,
                    support,
                    ghosts,
                },
            )
        });
        let entries = entries.collect();
        Ok(Self {
            given: search.system,
            ghosts: writer
                .ghosts
                .iter()
                .map(|it| it.name(&writer.system).into())
                .collect(),
            preamble: writer.preamble,
            order: ids.to_vec(),
            entries,
        })
    }

    pub(crate) fn name(&self, id: CandidateId) -> &str {
        &self.entries[&id].name
    }

    /// The number of new invariants.
    pub(crate) fn len(&self) -> usize {
        self.ghosts.len()
            + self
                .entries
                .values()
                .filter(|it| it.formula.is_some())
                .count()
    }

    /// Gives each new invariant a comment that says which action and which promise need it.
    pub(crate) fn explain(&mut self, search: &mut Search<'_>) {
        let (needed, given) = (search.needed(), &self.given.invariants);
        // The candidates are listed nearest first, so this leads towards a given invariant.
        let first_user = |search: &Search<'_>, id: CandidateId| {
            let mut users = needed.iter().copied().filter(|_| id >= given.len());
            users.find(|it| search.candidates[*it].support.contains(&id))
        };
        for id in self.order.clone() {
            let Some(user) = first_user(search, id) else {
                continue;
            };
            let goal = std::iter::successors(Some(user), |it| first_user(search, *it)).last();
            let goal = &given[goal.unwrap_or_default()].formula.name;
            let action = search.action_that_needs(user, id);
            let action = action.map_or("An action".into(), |it| {
                format!("`{}`", self.given.actions[it].name)
            });
            let comment = match self.entries.get(&user) {
                _ if user < given.len() => format!("{action} needs this to keep `{goal}`."),
                Some(user) => format!(
                    "{action} needs this to keep `{}`, and so `{goal}`.",
                    user.name
                ),
                // The user is a guess, which the proof does not show.
                None => format!("{action} may need this to keep `{goal}`."),
            };
            self.entries
                .entry(id)
                .and_modify(|it| it.comment = words::comment(&comment));
        }
    }

    /// The lines to add to the proof. The proofs of the candidates that are `narrowed` assume only
    /// their supports. That is harder to read, but keeps the prover's searches small.
    pub(crate) fn text(&self, narrowed: &[CandidateId]) -> String {
        self.text_of(&self.order, narrowed)
    }

    /// The lines that the proof of one candidate needs.
    pub(crate) fn excerpt(&self, id: CandidateId) -> String {
        // The prover's luck depends on the order of the invariants, so it is that of the whole
        // text.
        let is_needed = |it: &CandidateId| *it == id || self.entries[&id].support.contains(it);
        let ids: Vec<CandidateId> = self.order.iter().copied().filter(is_needed).collect();
        self.text_of(&ids, &[id])
    }

    fn text_of(&self, ids: &[CandidateId], narrowed: &[CandidateId]) -> String {
        let (mut invariants, mut further_uses) = (String::new(), String::new());
        for id in ids {
            let Entry {
                name,
                formula,
                comment,
                ..
            } = &self.entries[id];
            let uses = self.uses(*id, narrowed.contains(id), ids);
            let only = if narrowed.contains(id) { " only" } else { "" };
            let using = |head: &str| {
                if uses.is_empty() {
                    String::new()
                } else {
                    words::list(&format!("{head}using{only}"), &uses)
                }
            };
            match formula {
                Some(formula) => {
                    invariants += comment;
                    invariants += &words::declaration(&format!("invariant [{name}]"), formula);
                    invariants += &using("    ");
                }
                None if self.given.invariants[*id].is_safety => {
                    further_uses += &using(&format!("safety [{name}] "));
                }
                None => further_uses += &using(&format!("invariant [{name}] ")),
            }
        }
        let parts = self.preamble.iter().chain([&invariants, &further_uses]);
        let parts: Vec<&str> = parts
            .map(String::as_str)
            .filter(|it| !it.is_empty())
            .collect();
        parts.join("\n")
    }

    /// The invariants that the proof of a candidate has to name, among those that are `written`.
    fn uses(&self, id: CandidateId, is_narrowed: bool, written: &[CandidateId]) -> Vec<&str> {
        let (entry, given) = (&self.entries[&id], &self.given.invariants);
        let own = given.get(id).map(|it| &it.uses);
        let is_exclusive = is_narrowed || own.is_some_and(|it| it.is_exclusive);
        let is_hidden = |id: &CandidateId| given.get(*id).is_some_and(|it| it.is_hidden);
        let support = entry.support.iter().filter(|it| written.contains(it));
        let named = support.clone().filter(|it| is_exclusive || is_hidden(it));
        let mut names: Vec<&str> = named.map(|it| self.name(*it)).collect();
        for other in support.chain([&id]).filter(|_| is_exclusive) {
            for ghost in &self.entries[other].ghosts {
                if !names.contains(&ghost.as_str()) {
                    names.push(ghost);
                }
            }
        }
        names.retain(|name| own.is_none_or(|own| own.names.iter().all(|it| it != name)));
        // `using only` needs a name, and every proof may assume its own invariant.
        if names.is_empty() && is_narrowed && own.is_none_or(|it| !it.is_exclusive) {
            names.push(&entry.name);
        }
        names
    }
}

/// The formulas of some cubes, for a person to read. They need no ghost and no new definition.
pub(crate) fn formulas<'c>(
    specification: &Specification,
    search: &Search<'_>,
    cubes: impl Iterator<Item = &'c Cube>,
) -> Result<Vec<String>, SpecificationError> {
    let mut writer = Writer::new(specification, search, &BTreeSet::new())?;
    Ok(cubes.map(|it| writer.invariant(it).1).collect())
}

/// Words cubes.
struct Writer<'a> {
    /// The specification, with a symbol for each ghost and for each definition.
    system: System,
    features: &'a [Feature],
    names: Names,
    ghosts: Vec<Ghost>,
    /// For each feature that is written by the name of a definition, its symbol.
    defined: BTreeMap<usize, SymbolId>,
    preamble: Vec<String>,
}

impl<'a> Writer<'a> {
    /// Declares the ghosts and the definitions for the `used` features.
    fn new(
        specification: &Specification,
        search: &Search<'a>,
        used: &BTreeSet<usize>,
    ) -> Result<Self, SpecificationError> {
        let (mut system, features) = (specification.read_again()?, search.features);
        system.vocabulary = search.system.vocabulary.clone();
        let mut names = Names::of(specification.source());
        let bodies = used.iter().map(|it| &features[*it].body);
        let functions = bodies.flat_map(|it| functions_of_members(&system, it));
        let functions: BTreeSet<SymbolId> = functions.collect();
        let ghosts = functions
            .iter()
            .map(|it| Ghost::new(&mut system, *it, &mut names));
        let ghosts: Vec<Ghost> = ghosts.collect();
        let preamble = ghosts.iter().map(|it| it.text(&system)).collect();
        let mut writer = Self {
            system,
            features,
            names,
            ghosts,
            defined: BTreeMap::new(),
            preamble,
        };
        for (index, feature) in features.iter().enumerate() {
            match &feature.spelling {
                Spelling::Defined(name) => writer.declare(index, name.clone()),
                Spelling::Possibility(action) if used.contains(&index) => {
                    writer.define(index, action);
                }
                Spelling::Possibility(_) | Spelling::InFull => {}
            }
        }
        Ok(writer)
    }

    /// Adds the symbol by which a feature is written.
    fn declare(&mut self, feature: usize, name: String) {
        let vocabulary = &mut self.system.vocabulary;
        let sorts = self.features[feature]
            .parameters
            .iter()
            .map(|it| vocabulary.sort_of(*it));
        let columns = sorts
            .map(|sort| Column {
                sort,
                extent: Extent::Exact,
            })
            .collect();
        self.defined.insert(feature, vocabulary.symbols.len());
        vocabulary.symbols.push(Symbol {
            name,
            kind: Kind::Ghost,
            columns,
            is_function: false,
        });
    }

    /// Writes the definition of a feature which says that a guard of an action still can hold.
    fn define(&mut self, feature: usize, action: &str) {
        let Feature {
            parameters, body, ..
        } = &self.features[feature];
        let body = self
            .ghosts
            .iter()
            .fold(body.clone(), |body, ghost| ghost.rewrite(&body));
        let mut letters = self.letters(&body);
        let mut declared = Vec::new();
        for parameter in parameters {
            // A parameter is in lower case, and must not have the name of a symbol.
            let (sort, mut name) = (
                self.system.vocabulary.sort_of(*parameter),
                letters[parameter].to_lowercase(),
            );
            while words::is_defined(&self.system, &name) {
                name.push('_');
            }
            declared.push(format!(
                "{name}: {}",
                self.system.vocabulary.sorts[sort].name
            ));
            letters.insert(*parameter, name);
        }
        let name = self.names.fresh(&format!("can_{action}"));
        let declared = if declared.is_empty() {
            String::new()
        } else {
            format!("({})", declared.join(", "))
        };
        let body = self.system.text_with(&body, &|it| letters[&it].clone());
        self.preamble.push(
            words::comment(&format!(
                "True if a guard of `{action}` holds for these values, or can still come to hold."
            )) + &words::declaration(&format!("definition {name}{declared} ="), &body),
        );
        self.declare(feature, name);
    }

    /// A name for each variable of a formula. The free ones choose first.
    fn letters(&self, formula: &Formula) -> BTreeMap<VariableId, String> {
        let (mut variables, free) = (variables_in_order(formula), formula.free_variables());
        formula.visit(true, &mut |part, _| {
            // A quantifier may bind a variable that its body does not use.
            if let Formula::Quantified(_, bound, _) = part {
                variables.extend(
                    bound
                        .iter()
                        .filter(|it| !variables.contains(it))
                        .collect::<Vec<_>>(),
                );
            }
        });
        variables.sort_by_key(|it| !free.contains(it));
        let mut letters = Letters::new(&self.system);
        let name = |it| (it, letters.next(self.system.vocabulary.sort_of(it)));
        variables.into_iter().map(name).collect()
    }

    /// The name and the text of the invariant that a cube is false.
    fn invariant(&mut self, cube: &Cube) -> (String, String) {
        let vocabulary = &mut self.system.vocabulary;
        let variables = cube
            .sorts
            .iter()
            .map(|sort| Term::Variable(vocabulary.new_variable("X", *sort)));
        let variables: Vec<Term> = variables.collect();
        let literals = cube.literals.iter().map(|it| self.literal(it, &variables));
        let mut parts = conjuncts(all(literals));
        clauses::simplify(&mut parts);
        let clause = Clause::forbidding(&self.system.vocabulary, parts.clone());
        let name = self.names.fresh(&clause.name(&self.system.vocabulary));
        let parts = parts
            .into_iter()
            .flat_map(|it| self.with_ghosts(it))
            .collect();
        let Clause {
            premises,
            conclusions,
        } = Clause::forbidding(&self.system.vocabulary, parts);
        let (premise, conclusion) = (all(premises), any(conclusions));
        let letters = self.letters(&premise.clone().implies(conclusion.clone()));
        let text = |formula: &Formula| self.system.text_with(formula, &|it| letters[&it].clone());
        let formula = match &premise {
            _ if premise == Formula::TRUE => text(&conclusion),
            Formula::Atom(..) | Formula::Compare(..) | Formula::Not(_) | Formula::And(_) => {
                format!("{} -> {}", text(&premise), text(&conclusion))
            }
            Formula::Or(_) | Formula::Quantified(..) => {
                format!("({}) -> {}", text(&premise), text(&conclusion))
            }
        };
        (name, formula)
    }

    fn literal(&self, literal: &Literal, variables: &[Term]) -> Formula {
        let Feature {
            parameters, body, ..
        } = &self.features[literal.feature];
        let arguments: Vec<Term> = literal
            .arguments
            .iter()
            .map(|it| variables[*it].clone())
            .collect();
        let argument = &mut |term: &Term| {
            let variable = variable_of(term)?;
            Some(arguments[parameters.iter().position(|it| *it == variable)?].clone())
        };
        let formula = match self.defined.get(&literal.feature) {
            Some(symbol) => Formula::Atom(*symbol, arguments.clone()),
            None => map_terms(body, argument),
        };
        with_truth(&formula, literal.truth)
    }

    /// Says a part of a cube by the ghosts, so that it says something about the members of a
    /// quorum.
    fn with_ghosts(&mut self, part: Formula) -> Vec<Formula> {
        for ghost in &self.ghosts {
            // `function(N) < X` holds if some `Y` below `X` is not below `function(N)`.
            let vocabulary = &mut self.system.vocabulary;
            if let Some((applied, high, true)) = clauses::as_order(&part)
                && ghost.stands_for(applied, high)
                && let Some(sort) = vocabulary.sort_of_term(high)
            {
                let between = Term::Variable(vocabulary.new_variable("X", sort));
                return vec![
                    at_most(high, &between).negated(),
                    ghost.above(applied, &between).negated(),
                ];
            }
        }
        vec![
            self.ghosts
                .iter()
                .fold(part, |part, ghost| ghost.rewrite(&part)),
        ]
    }

    /// The names of the ghosts whose functions some formulas mention.
    fn ghosts_of<'f>(&self, formulas: impl IntoIterator<Item = &'f Formula>) -> Vec<String> {
        let mut mentioned = BTreeSet::new();
        for formula in formulas {
            formula.mentions(&mut |it| _ = mentioned.insert(it.symbol));
        }
        let ghosts = self
            .ghosts
            .iter()
            .filter(|it| mentioned.contains(&it.function));
        ghosts.map(|it| it.name(&self.system).into()).collect()
    }
}
