//! The meaning of a random specification, by trying every state of some small sizes.
//!
//! The search shares no idea with the prover. A function is a table of results, a quorum is a set
//! of sets of nodes, and statements run one after the other on a copy of the state.

use crate::syntax_tree::{
    Application, Assigned, Connective, Extent, Formula, Kind, Open, Operator, Quantifier, Shape,
    Sort, Statement, Term, Tree, Uses, Variable,
};

/// The value of each variable, by its level.
pub(crate) type Values = [usize; 12];
/// The tables of all symbols, one after the other.
pub(crate) type State = Vec<usize>;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Sizes {
    pub(crate) nodes: usize,
    pub(crate) terms: usize,
}

impl Sizes {
    fn of(self, sort: Sort) -> usize {
        match sort {
            Sort::Node => self.nodes,
            Sort::Term => self.terms,
        }
    }
}

/// A formula to refute. The numbers are indices.
#[derive(Clone, Copy)]
pub(crate) enum Goal {
    /// The formula that the axioms contradict each other, or exclude every quorum of some kind.
    Contradiction,
    Initially {
        invariant: usize,
    },
    Kept {
        action: usize,
        invariant: usize,
    },
    Lemma {
        action: usize,
        lemma: usize,
    },
}

/// All states of a specification whose sorts have certain sizes.
pub(crate) struct Space<'a> {
    tree: &'a Tree,
    sizes: Sizes,
    /// The first cell of each symbol's table.
    offsets: Vec<usize>,
    /// For each cell, its symbol, its arguments and the number of its values.
    pub(crate) cells: Vec<(usize, Vec<usize>, usize)>,
    /// The values of a quorum. A set of nodes is a mask of bits.
    pub(crate) families: Vec<Vec<usize>>,
}

/// The families of sets of nodes that contain all supersets of their sets. Adding a superset to a
/// family changes the truth of no formula, so the other families need not be tried.
fn families(nodes: usize) -> Vec<Vec<usize>> {
    let sets = 0..1_usize << nodes;
    let family = |mask: usize| {
        sets.clone()
            .filter(|set| mask >> set & 1 == 1)
            .collect::<Vec<_>>()
    };
    let is_closed = |family: &Vec<usize>| {
        let has_supersets = |set| sets.clone().all(|more| family.contains(&(set | more)));
        family.iter().all(has_supersets)
    };
    (0..1 << sets.len()).map(family).filter(is_closed).collect()
}

fn covers(extent: Extent, given: usize, asked: usize) -> bool {
    match extent {
        Extent::Exact => asked == given,
        Extent::UpTo => asked <= given,
        Extent::From => asked >= given,
    }
}

impl<'a> Space<'a> {
    /// Returns `None` if there are more than `states_max` states, more than three nodes, or other
    /// terms than those of the enumeration.
    pub(crate) fn new(tree: &'a Tree, sizes: Sizes, states_max: usize) -> Option<Self> {
        if tree.values.is_some_and(|count| count != sizes.terms) {
            return None;
        }
        let mut space = Self {
            tree,
            sizes,
            offsets: Vec::new(),
            cells: Vec::new(),
            families: (sizes.nodes <= 3).then(|| families(sizes.nodes))?,
        };
        for (index, symbol) in tree.symbols.iter().enumerate() {
            let range = match symbol.shape {
                Shape::Relation => 2,
                Shape::Function(sort) => sizes.of(sort),
                Shape::Quorum => space.families.len(),
            };
            let mut rows = vec![Vec::new()];
            for (sort, _) in &symbol.columns {
                let longer = |row: Vec<usize>| {
                    (0..sizes.of(*sort)).map(move |member| [&row, &[member][..]].concat())
                };
                rows = rows.into_iter().flat_map(longer).collect();
            }
            space.offsets.push(space.cells.len());
            let cells = rows.into_iter().map(|row| (index, row, range));
            space.cells.extend(cells);
        }
        let ranges = space.cells.iter().map(|(_, _, range)| *range);
        (ranges.fold(1, usize::saturating_mul) <= states_max).then_some(space)
    }

    /// True if some state that satisfies the axioms refutes the goal.
    pub(crate) fn refutes(&self, goal: Goal) -> bool {
        let is_blank = matches!(goal, Goal::Contradiction | Goal::Initially { .. });
        self.has_state(is_blank, &|state| self.is_refuted_in(goal, state))
    }

    /// True if the axioms allow a run with these actions and arguments, after which the invariant
    /// `broken` is false, if one is given.
    pub(crate) fn has_run(&self, steps: &[(usize, &[usize])], broken: Option<usize>) -> bool {
        let tree = self.tree;
        let none = Values::default();
        self.has_state(true, &|blank| {
            let mut state = blank.clone();
            self.run(&tree.init, &mut state, none);
            for (action, arguments) in steps {
                let action = &tree.actions[*action];
                let mut values = none;
                for (parameter, value) in action.parameters.iter().zip(*arguments) {
                    values[parameter.level] = *value;
                }
                self.run(&action.before, &mut state, values);
                if !self.run(&action.body, &mut state, values) {
                    return false;
                }
            }
            broken.is_none_or(|index| !self.is_valid(&tree.invariants[index].formula, &state, none))
        })
    }

    /// The number of states in which all that can change is false or 0.
    pub(crate) fn blank_states(&self) -> usize {
        self.ranges(true).into_iter().fold(1, usize::saturating_mul)
    }

    fn ranges(&self, is_blank: bool) -> Vec<usize> {
        let ranges = self.cells.iter().map(|(symbol, _, range)| {
            let is_mutable = self.tree.symbols[*symbol].kind != Kind::Immutable;
            if is_blank && is_mutable { 1 } else { *range }
        });
        ranges.collect()
    }

    fn has_state(&self, is_blank: bool, is_wanted: &dyn Fn(&State) -> bool) -> bool {
        let ranges = self.ranges(is_blank);
        let mut state = vec![0; ranges.len()];
        loop {
            let holds = |axiom| self.is_valid(axiom, &state, Values::default());
            if self.tree.axioms.iter().all(holds) && is_wanted(&state) {
                return true;
            }
            // Counts up, as an odometer does.
            let Some(cell) = (0..state.len()).find(|cell| state[*cell] + 1 < ranges[*cell]) else {
                return false;
            };
            state[cell] += 1;
            state[..cell].fill(0);
        }
    }

    fn is_refuted_in(&self, goal: Goal, state: &State) -> bool {
        let tree = self.tree;
        let none = Values::default();
        match goal {
            Goal::Contradiction => self.has_each_quorum(state),
            Goal::Initially { invariant } => {
                let mut state = state.clone();
                self.run(&tree.init, &mut state, none);
                !self.is_valid(&tree.invariants[invariant].formula, &state, none)
            }
            Goal::Kept { action, invariant } => {
                let own = &tree.invariants[invariant];
                let lemmas = &tree.actions[action].lemmas;
                self.is_valid(&own.formula, state, none)
                    && self.is_assumable(&own.uses, state)
                    && self.has_step(action, lemmas.len(), state, &|_, after| {
                        !self.is_valid(&own.formula, after, none)
                    })
            }
            Goal::Lemma { action, lemma } => {
                // `least` adds an axiom that is true in every finite order, so it is ignored here.
                let own = &tree.actions[action].lemmas[lemma];
                self.is_assumable(&own.uses, state)
                    && self.has_step(action, lemma, state, &|values, _| {
                        !self.is_valid(&own.formula, state, values)
                    })
            }
        }
    }

    fn has_each_quorum(&self, state: &State) -> bool {
        let is_quorum = |symbol: &usize| self.tree.symbols[*symbol].shape == Shape::Quorum;
        (0..self.offsets.len()).filter(is_quorum).all(|symbol| {
            let mut cells = self.cells.iter().zip(state);
            cells.any(|((of, ..), value)| *of == symbol && !self.families[*value].is_empty())
        })
    }

    /// True if the state satisfies the invariants that a proof may assume, and if `emit` could have
    /// made its facts.
    fn is_assumable(&self, uses: &Uses, state: &State) -> bool {
        let mut invariants = self.tree.invariants.iter().enumerate();
        let mut closed = state.clone();
        for ((symbol, row, _), value) in self.cells.iter().zip(state) {
            if *value == 1 && self.tree.symbols[*symbol].kind == Kind::Fact {
                self.emit(*symbol, row, &mut closed);
            }
        }
        closed == *state
            && invariants.all(|(index, invariant)| {
                let is_assumed =
                    uses.named.contains(&index) || !(uses.is_exclusive || invariant.is_hidden);
                !is_assumed || self.is_valid(&invariant.formula, state, Values::default())
            })
    }

    /// True if the action can take a step for which its first `lemmas` lemmas hold, and whose
    /// parameters and new state are `wanted`.
    fn has_step(
        &self,
        action: usize,
        lemmas: usize,
        state: &State,
        wanted: &dyn Fn(Values, &State) -> bool,
    ) -> bool {
        let action = &self.tree.actions[action];
        self.for_some(&action.parameters, Values::default(), &mut |values| {
            let mut lemmas = action.lemmas[..lemmas].iter();
            let mut after = state.clone();
            lemmas.all(|lemma| self.is_valid(&lemma.formula, state, values))
                && self.run(&action.before, &mut after, values)
                && self.run(&action.body, &mut after, values)
                && wanted(values, &after)
        })
    }

    pub(crate) fn for_some(
        &self,
        variables: &[Variable],
        mut values: Values,
        is_found: &mut dyn FnMut(Values) -> bool,
    ) -> bool {
        let Some((first, rest)) = variables.split_first() else {
            return is_found(values);
        };
        (0..self.sizes.of(first.sort)).any(|value| {
            values[first.level] = value;
            self.for_some(rest, values, is_found)
        })
    }

    /// Runs statements in their order. Returns false if a guard is false.
    pub(crate) fn run(&self, statements: &[Statement], state: &mut State, values: Values) -> bool {
        statements.iter().all(|statement| match statement {
            Statement::Require(guard) => self.is_valid(guard, state, values),
            Statement::Assign {
                target,
                patterns,
                value,
            } => {
                let old = state.clone();
                self.for_some(patterns, values, &mut |values| {
                    state[self.cell(target, &old, values)] = match value {
                        Assigned::Term(term) => self.value(term, &old, values),
                        Assigned::Formula(formula) => {
                            usize::from(self.holds(formula, &old, values))
                        }
                    };
                    false
                });
                true
            }
            Statement::Emit {
                fact,
                variables,
                filter,
            } => {
                let old = state.clone();
                self.for_some(variables, values, &mut |values| {
                    if filter
                        .iter()
                        .all(|formula| self.holds(formula, &old, values))
                    {
                        let (symbol, row, _) = &self.cells[self.cell(fact, &old, values)];
                        self.emit(*symbol, row, state);
                    }
                    false
                });
                true
            }
            Statement::If(condition, then, otherwise) => {
                let is_true = self.holds(condition, state, values);
                self.run(if is_true { then } else { otherwise }, state, values)
            }
        })
    }

    pub(crate) fn emit(&self, fact: usize, given: &[usize], state: &mut State) {
        let columns = &self.tree.symbols[fact].columns;
        for ((symbol, asked, _), value) in self.cells.iter().zip(state) {
            let is_covered = |at: usize| covers(columns[at].1, given[at], asked[at]);
            if *symbol == fact && (0..columns.len()).all(is_covered) {
                *value = 1;
            }
        }
    }

    fn cell(&self, application: &Application, state: &State, values: Values) -> usize {
        let columns = &self.tree.symbols[application.index].columns;
        let arguments = application.arguments.iter().zip(columns);
        let row = arguments.fold(0, |row, (term, (sort, _))| {
            row * self.sizes.of(*sort) + self.value(term, state, values)
        });
        self.offsets[application.index] + row
    }

    fn value(&self, term: &Term, state: &State, values: Values) -> usize {
        match term {
            Term::Variable(variable) => values[variable.level],
            Term::Zero => 0,
            Term::Value(position) => *position,
            Term::Apply(application) => state[self.cell(application, state, values)],
        }
    }

    fn is_valid(&self, formula: &Open, state: &State, values: Values) -> bool {
        let mut is_false = |values| !self.holds(&formula.body, state, values);
        !self.for_some(&formula.variables, values, &mut is_false)
    }

    fn holds(&self, formula: &Formula, state: &State, values: Values) -> bool {
        let holds = |part| self.holds(part, state, values);
        let value = |term| self.value(term, state, values);
        match formula {
            Formula::Constant(truth) => *truth,
            Formula::Atom(application) => state[self.cell(application, state, values)] == 1,
            Formula::Defined(Application { index, arguments }) => {
                let mut inner = Values::default();
                for (level, argument) in arguments.iter().enumerate() {
                    inner[level] = value(argument);
                }
                self.holds(&self.tree.definitions[*index].body, state, inner)
            }
            Formula::Compare(operator, left, right) => match operator {
                Operator::Equal => value(left) == value(right),
                Operator::Unequal => value(left) != value(right),
                Operator::Less => value(left) < value(right),
                Operator::AtMost => value(left) <= value(right),
                Operator::Greater => value(left) > value(right),
                Operator::AtLeast => value(left) >= value(right),
                Operator::Next => value(left) + 1 == value(right),
            },
            Formula::Not(body) => !holds(body),
            Formula::Binary(connective, left, right) => match connective {
                Connective::Equivalent => holds(left) == holds(right),
                Connective::Implies => !holds(left) || holds(right),
                Connective::Or => holds(left) || holds(right),
                Connective::And => holds(left) && holds(right),
            },
            Formula::Quantified(quantifier, variable, body) => {
                // The set of the values that satisfy the body.
                let size = self.sizes.of(variable.sort);
                let mut inner = values;
                let mut good = 0_usize;
                for value in 0..size {
                    inner[variable.level] = value;
                    good |= usize::from(self.holds(body, state, inner)) << value;
                }
                let sets = |quorum| self.families[state[self.cell(quorum, state, values)]].iter();
                match quantifier {
                    Quantifier::Forall => good + 1 == 1 << size,
                    Quantifier::Exists => good != 0,
                    Quantifier::Members(quorum) => sets(quorum).any(|set| set & !good == 0),
                    Quantifier::Meets(quorums) => {
                        // The good nodes that each choice of one set from each quorum shares.
                        let shared = quorums.iter().fold(vec![good], |shared, quorum| {
                            let narrowed = |nodes| sets(quorum).map(move |set| set & nodes);
                            shared.into_iter().flat_map(narrowed).collect()
                        });
                        !shared.contains(&0)
                    }
                }
            }
        }
    }
}
