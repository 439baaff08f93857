//! Writes the negation of a *cube* (a conjunction of literals) as an invariant, in the language of
//! specifications.

use std::collections::{BTreeMap, BTreeSet};

use quorate_prover::SpecificationError;
use quorate_prover::toolkit::{
    self, Column, Extent, Formula, Kind, Symbol, SymbolId, System, Term, VariableId,
};

use super::clauses::{self, Clause, Order};
use super::formatting::{self, Letters, Names};
use super::ghosts::Ghost;
use crate::cube::{Cube, Literal};
use crate::features::{Feature, FeatureId, Spelling, functions_of_members};
use crate::rewriting::{
    all, any, at_most, conjuncts, symbols_of, variable_of, variables_in_order, with_truth,
};
use crate::search::Search;

/// An invariant in words.
pub(super) struct Written {
    pub(super) name: String,
    pub(super) formula: String,
}

pub(super) struct Writer<'a> {
    /// The specification, with a symbol for each ghost and for each definition.
    system: System,
    features: &'a [Feature],
    names: Names,
    ghosts: Vec<Ghost>,
    /// For each feature that is written by the name of a definition, its symbol.
    defined: BTreeMap<FeatureId, SymbolId>,
    /// The text of each new ghost and of each new definition.
    pub(super) preamble: Vec<String>,
}

impl<'a> Writer<'a> {
    /// Declares the ghosts and the definitions for the `used` features. Any other feature is
    /// written without them.
    pub(super) fn new(
        search: &Search<'a>,
        used: &BTreeSet<FeatureId>,
    ) -> Result<Self, SpecificationError> {
        let features = search.features;
        let mut system = toolkit::read(search.specification)?;
        system.vocabulary = search.system.vocabulary.clone();
        let mut names = Names::of(search.specification);
        let mut functions = BTreeSet::new();
        for &feature in used {
            functions.extend(functions_of_members(&system, &features[feature].body));
        }
        let ghosts: Vec<Ghost> = functions
            .into_iter()
            .map(|function| Ghost::new(&mut system, function, &mut names))
            .collect();
        let mut writer = Self {
            preamble: ghosts.iter().map(|ghost| ghost.text(&system)).collect(),
            system,
            features,
            names,
            ghosts,
            defined: BTreeMap::new(),
        };
        for (id, feature) in features.iter().enumerate() {
            match &feature.spelling {
                Spelling::Defined(name) => writer.declare(id, name.clone()),
                Spelling::Possibility(action) if used.contains(&id) => writer.define(id, action),
                Spelling::Possibility(_) | Spelling::InFull => {}
            }
        }
        Ok(writer)
    }

    /// Adds the symbol by which a feature is written.
    fn declare(&mut self, feature: FeatureId, name: String) {
        let vocabulary = &mut self.system.vocabulary;
        let parameters = self.features[feature].parameters.iter();
        let columns = parameters.map(|parameter| Column {
            sort: vocabulary.sort_of(*parameter),
            extent: Extent::Exact,
        });
        let symbol = Symbol {
            name,
            kind: Kind::Ghost,
            columns: columns.collect(),
            is_function: false,
        };
        self.defined.insert(feature, vocabulary.symbols.len());
        vocabulary.symbols.push(symbol);
    }

    /// Writes the definition of a feature which says that a guard of an action still can hold.
    fn define(&mut self, id: FeatureId, action: &str) {
        let feature = &self.features[id];
        let vocabulary = &self.system.vocabulary;
        let body = self.by_ghosts(&feature.body);
        let mut letters = self.letters(&body);
        let mut parameters = Vec::new();
        for parameter in &feature.parameters {
            // A parameter is in lower case, and must not have the name of a symbol.
            let mut name = letters[parameter].to_lowercase();
            while formatting::is_defined(&self.system, &name) {
                name.push('_');
            }
            let sort = &vocabulary.sorts[vocabulary.sort_of(*parameter)].name;
            parameters.push(format!("{name}: {sort}"));
            letters.insert(*parameter, name);
        }
        let name = self.names.fresh(&format!("can_{action}"));
        let head = if parameters.is_empty() {
            format!("definition {name} =")
        } else {
            format!("definition {name}({}) =", parameters.join(", "))
        };
        let comment = formatting::comment(&format!(
            "True if a guard of `{action}` holds for these values, or can still come to hold."
        ));
        let definition = formatting::declaration(&head, &self.text(&body, &letters));
        self.preamble.push(comment + &definition);
        self.declare(id, name);
    }

    /// A name for each variable of a formula. The free ones choose first.
    fn letters(&self, formula: &Formula) -> BTreeMap<VariableId, String> {
        let mut variables = variables_in_order(formula);
        // A quantifier may bind a variable that its body does not use.
        formula.visit(true, &mut |part, _| {
            if let Formula::Quantified(_, bound, _) = part {
                for variable in bound {
                    if !variables.contains(variable) {
                        variables.push(*variable);
                    }
                }
            }
        });
        let free = formula.free_variables();
        variables.sort_by_key(|variable| !free.contains(variable));
        let mut letters = Letters::new(&self.system);
        let mut names = BTreeMap::new();
        for variable in variables {
            let sort = self.system.vocabulary.sort_of(variable);
            names.insert(variable, letters.next(sort));
        }
        names
    }

    fn text(&self, formula: &Formula, letters: &BTreeMap<VariableId, String>) -> String {
        let name = |variable| letters[&variable].clone();
        self.system.text_with(formula, &name)
    }

    /// The invariant that a cube is false.
    pub(super) fn invariant(&mut self, cube: &Cube) -> Written {
        let mut variables = Vec::new();
        for &sort in &cube.sorts {
            variables.push(Term::Variable(
                self.system.vocabulary.new_variable("X", sort),
            ));
        }
        let literals = cube
            .literals
            .iter()
            .map(|literal| self.literal(literal, &variables));
        let mut parts = conjuncts(all(literals));
        clauses::simplify(&mut parts);
        // The name comes first, so that it speaks of the author's symbols and not of ghosts.
        let name = Clause::forbidding(parts.clone()).name(&self.system.vocabulary);

        let parts = parts.iter().flat_map(|part| self.part_by_ghosts(part));
        let clause = Clause::forbidding(parts.collect());
        let premise = all(clause.premises);
        let conclusion = any(clause.conclusions);
        let letters = self.letters(&premise.clone().implies(conclusion.clone()));
        let left = self.text(&premise, &letters);
        let right = self.text(&conclusion, &letters);
        let formula = match premise {
            _ if premise == Formula::TRUE => right,
            Formula::Atom(..) | Formula::Compare(..) | Formula::Not(_) | Formula::And(_) => {
                format!("{left} -> {right}")
            }
            Formula::Or(_) | Formula::Quantified(..) => format!("({left}) -> {right}"),
        };
        Written {
            name: self.names.fresh(&name),
            formula,
        }
    }

    /// The formula of a literal, given a term for each variable of its cube.
    fn literal(&self, literal: &Literal, variables: &[Term]) -> Formula {
        let feature = &self.features[literal.feature];
        let argument = |place: usize| variables[literal.arguments[place]].clone();
        let formula = match self.defined.get(&literal.feature) {
            Some(&symbol) => {
                Formula::Atom(symbol, (0..literal.arguments.len()).map(argument).collect())
            }
            None => feature.body.map_terms(&mut |term| {
                let variable = variable_of(term)?;
                let place = feature
                    .parameters
                    .iter()
                    .position(|parameter| *parameter == variable)?;
                Some(argument(place))
            }),
        };
        with_truth(&formula, literal.truth)
    }

    fn by_ghosts(&self, formula: &Formula) -> Formula {
        let mut formula = formula.clone();
        for ghost in &self.ghosts {
            formula = ghost.rewrite(&formula);
        }
        formula
    }

    /// Says a part of a cube by the ghosts, so that it says something about the members of a
    /// quorum.
    fn part_by_ghosts(&mut self, part: &Formula) -> Vec<Formula> {
        // `view(N) < X` holds if some `Y` below `X` is not below `view(N)`.
        if let Some(order) = Order::of(part)
            && order.is_strict
            && let Some(ghost) = self
                .ghosts
                .iter()
                .find(|ghost| ghost.stands_for(order.low, order.high))
            && let Some(sort) = self.system.vocabulary.sort_of_term(order.high)
        {
            let between = Term::Variable(self.system.vocabulary.new_variable("X", sort));
            return vec![
                at_most(order.high, &between).negated(),
                ghost.above(order.low, &between).negated(),
            ];
        }
        vec![self.by_ghosts(part)]
    }

    /// The name of each new ghost, which is also that of its invariant.
    pub(super) fn ghost_names(&self) -> Vec<String> {
        let name = |ghost: &Ghost| ghost.name(&self.system).to_owned();
        self.ghosts.iter().map(name).collect()
    }

    /// The names of the ghosts whose functions some formulas mention.
    pub(super) fn ghosts_of<'f>(&self, formulas: impl Iterator<Item = &'f Formula>) -> Vec<String> {
        let mentioned: BTreeSet<SymbolId> = formulas.flat_map(symbols_of).collect();
        let is_mentioned = |ghost: &&Ghost| mentioned.contains(&ghost.function);
        let ghosts = self.ghosts.iter().filter(is_mentioned);
        ghosts
            .map(|ghost| ghost.name(&self.system).into())
            .collect()
    }
}
