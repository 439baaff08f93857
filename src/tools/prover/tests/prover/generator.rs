//! Makes random specifications that use every part of the language.
//!
//! They have few symbols, so that all their states can be tried, and small formulas, so that a
//! single wrong connective often changes a verdict.

use fastrand::Rng;

use crate::syntax_tree::{
    Action, Application, Assigned, Connective, Definition, Extent, Formula, Invariant, Kind, Lemma,
    Open, Operator, Quantifier, Shape, Sort, Statement, Symbol, Term, Tree, Uses, Variable,
};

/// The symbols that a formula may read. Each reader may read all that those before it may.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Reader {
    /// Immutable symbols.
    Timeless,
    /// The local state of the first parameter too.
    Effect,
    /// Facts too, except under a negation.
    Guard,
    Observer,
}

/// The place of a formula.
#[derive(Clone, Copy)]
struct Place {
    reader: Reader,
    /// False under a negation, and `None` under `<->`.
    is_positive: Option<bool>,
}

impl Reader {
    fn place(self) -> Place {
        Place {
            reader: self,
            is_positive: Some(true),
        }
    }
}

impl Place {
    fn negated(self) -> Self {
        let is_positive = self.is_positive.map(|sign| !sign);
        Self {
            is_positive,
            ..self
        }
    }

    fn may_read(self, kind: Kind) -> bool {
        match (kind, self.reader) {
            (Kind::Immutable, _) | (_, Reader::Observer) => true,
            (Kind::Local, reader) => reader != Reader::Timeless,
            (Kind::Fact, reader) => reader == Reader::Guard && self.is_positive == Some(true),
            (Kind::Ghost, _) => false,
        }
    }
}

struct Generator {
    rng: Rng,
    tree: Tree,
    /// The reader of each definition.
    readers: Vec<Reader>,
    scope: Vec<Variable>,
    /// The symbols that the current block has changed. The language forbids reading them.
    written: Vec<usize>,
}

/// A random specification. It keeps most rules of the language, but not all.
pub(crate) fn generate(seed: u64) -> Tree {
    generate_with(seed, None)
}

/// A random specification whose terms are an enumeration of one to three values.
pub(crate) fn generate_with_enumeration(seed: u64) -> Tree {
    generate_with(seed, Rng::with_seed(!seed).choice([1, 2, 2, 3, 3]))
}

fn generate_with(seed: u64, values: Option<usize>) -> Tree {
    let mut generator = Generator {
        rng: Rng::with_seed(seed),
        tree: Tree {
            values,
            ..Tree::default()
        },
        readers: Vec::new(),
        scope: Vec::new(),
        written: Vec::new(),
    };
    generator.add_symbols();
    for _ in 0..generator.rng.usize(0..=2) {
        generator.add_definition();
    }
    generator.add_axioms();
    let mutable = [Kind::Local, Kind::Fact, Kind::Ghost];
    generator.tree.init = generator.statements(Reader::Timeless, &mutable, 1);
    for _ in 0..2 {
        generator.add_action();
    }
    for index in 0..2 {
        let invariant = Invariant {
            formula: generator.open(Reader::Observer, 2),
            is_hidden: index > 0 && generator.one_in(4),
            uses: generator.uses(),
        };
        generator.tree.invariants.push(invariant);
    }
    generator.tree
}

impl Generator {
    fn one_in(&mut self, count: usize) -> bool {
        self.rng.usize(..count) == 0
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> Option<T> {
        self.rng.choice(choices).copied()
    }

    fn one_of<T: Copy, const N: usize>(&mut self, choices: [T; N]) -> T {
        choices[self.rng.usize(..N)]
    }

    fn sort(&mut self) -> Sort {
        self.one_of([Sort::Node, Sort::Term])
    }

    fn add_symbols(&mut self) {
        let first = self.one_of([Kind::Local, Kind::Local, Kind::Fact]);
        self.add_symbol(first);
        for _ in 0..self.rng.usize(1..=2) {
            let kind = self.one_of([Kind::Local, Kind::Fact, Kind::Ghost, Kind::Immutable]);
            self.add_symbol(kind);
        }
        if self.one_in(3) {
            let column = self.one_in(3).then(|| (self.sort(), Extent::Exact));
            self.tree.symbols.push(Symbol {
                kind: Kind::Immutable,
                shape: Shape::Quorum,
                columns: column.into_iter().collect(),
            });
        }
    }

    fn add_symbol(&mut self, kind: Kind) {
        let mut columns = vec![(Sort::Node, Extent::Exact); usize::from(kind == Kind::Local)];
        for _ in columns.len()..self.one_of([0, 1, 1, 2, 2]) {
            let sort = self.sort();
            let extent = if kind == Kind::Fact && sort == Sort::Term {
                self.one_of([Extent::Exact, Extent::UpTo, Extent::From])
            } else {
                Extent::Exact
            };
            columns.push((sort, extent));
        }
        let shape = if kind == Kind::Fact || self.rng.bool() {
            Shape::Relation
        } else if kind == Kind::Immutable {
            Shape::Function(self.sort())
        } else {
            Shape::Function(Sort::Term)
        };
        self.tree.symbols.push(Symbol {
            kind,
            shape,
            columns,
        });
    }

    /// Brings a new variable into scope.
    fn bind(&mut self, sort: Sort, is_parameter: bool) -> Variable {
        let variable = Variable {
            level: self.scope.len(),
            sort,
            is_parameter,
            is_annotated: is_parameter || !self.one_in(8),
        };
        self.scope.push(variable);
        variable
    }

    /// Brings a node and up to two further parameters into scope.
    fn bind_parameters(&mut self) {
        self.bind(Sort::Node, true);
        for _ in 0..self.one_of([0, 1, 1, 2]) {
            let sort = self.one_of([Sort::Node, Sort::Term, Sort::Term]);
            self.bind(sort, true);
        }
    }

    fn add_definition(&mut self) {
        let reader = self.one_of([Reader::Effect, Reader::Observer]);
        self.bind_parameters();
        let body = self.formula(reader.place(), 1);
        let parameters = std::mem::take(&mut self.scope);
        self.tree.definitions.push(Definition { parameters, body });
        self.readers.push(reader);
    }

    fn add_axioms(&mut self) {
        let has_immutable = self
            .tree
            .symbols
            .iter()
            .any(|symbol| symbol.kind == Kind::Immutable);
        if has_immutable && self.one_in(3) {
            let axiom = self.open(Reader::Timeless, 1);
            self.tree.axioms.push(axiom);
        }
        let variables = vec![self.bind(Sort::Node, false), self.bind(Sort::Term, false)];
        let place = Reader::Timeless.place();
        let [one, other] = [(); 2].map(|()| self.application(place, Shape::Quorum));
        if let (Some(one), Some(other), true) = (one, other, self.rng.bool()) {
            let depth = self.rng.usize(0..=1);
            let mut quorums = vec![one, other];
            if self.rng.bool() {
                quorums.extend(self.application(place, Shape::Quorum));
            }
            let body = self.quantified(Quantifier::Meets(quorums), Sort::Node, place, depth);
            self.tree.axioms.push(Open { variables, body });
        }
        self.scope.clear();
    }

    fn add_action(&mut self) {
        self.written.clear();
        self.bind_parameters();
        let mut lemmas = Vec::new();
        for _ in 0..self.one_of([0, 0, 0, 0, 1, 2]) {
            let formula = self.open(Reader::Observer, 1);
            let least = self.rng.bool().then(|| {
                let variable = self.bind(Sort::Term, false);
                let body = self.formula(Reader::Observer.place(), 1);
                self.scope.pop();
                (variable, body)
            });
            let uses = self.uses();
            lemmas.push(Lemma {
                formula,
                least,
                uses,
            });
        }
        let before = self.statements(Reader::Observer, &[Kind::Ghost], 1);
        let mut body = Vec::new();
        for _ in 0..self.rng.usize(0..=2) {
            body.push(Statement::Require(self.open(Reader::Guard, 1)));
        }
        body.extend(self.statements(Reader::Effect, &[Kind::Local, Kind::Fact], 2));
        self.written.clear();
        self.tree.actions.push(Action {
            parameters: std::mem::take(&mut self.scope),
            body,
            lemmas,
            before,
        });
    }

    fn uses(&mut self) -> Uses {
        if !self.one_in(4) {
            return Uses::default();
        }
        Uses {
            is_exclusive: self.rng.bool(),
            named: vec![self.rng.usize(..2)],
        }
    }

    /// Statements that change symbols of these kinds, with `if`s nested up to `depth`.
    fn statements(&mut self, reader: Reader, kinds: &[Kind], depth: usize) -> Vec<Statement> {
        let mut statements = Vec::new();
        for _ in 0..self.rng.usize(1..=2) {
            if depth == 0 || !self.one_in(4) {
                statements.extend(self.update(reader, kinds));
                continue;
            }
            let condition = self.formula(reader.place(), 1);
            let earlier = self.written.clone();
            let then = self.statements(reader, kinds, depth - 1);
            let in_then = std::mem::replace(&mut self.written, earlier);
            let otherwise = self.statements(reader, kinds, depth - 1);
            self.written.extend(in_then);
            statements.push(Statement::If(condition, then, otherwise));
        }
        statements
    }

    fn update(&mut self, reader: Reader, kinds: &[Kind]) -> Option<Statement> {
        let index = self.symbol(|symbol| kinds.contains(&symbol.kind))?;
        let symbol = self.tree.symbols[index].clone();
        let place = reader.place();
        if symbol.kind == Kind::Fact {
            return Some(self.emission(index, place));
        }
        let outer = self.scope.len();
        let mut arguments = Vec::new();
        // No argument may contain a pattern, so the patterns come into scope afterwards.
        for (column, (sort, _)) in symbol.columns.iter().enumerate() {
            let term = self.argument(place, symbol.kind, column, *sort);
            let is_actor = symbol.kind == Kind::Local && column == 0 && reader == Reader::Effect;
            arguments.push(if is_actor {
                Some(term?)
            } else {
                term.filter(|_| self.rng.bool())
            });
        }
        let arguments = arguments
            .into_iter()
            .zip(&symbol.columns)
            .map(|(term, (sort, _))| {
                term.unwrap_or_else(|| Term::Variable(self.bind(*sort, false)))
            })
            .collect();
        let target = Application { index, arguments };
        let value = match symbol.shape {
            Shape::Function(sort) => self.term(place, sort).map(Assigned::Term),
            Shape::Relation | Shape::Quorum => Some(Assigned::Formula(if self.one_in(3) {
                Formula::Constant(self.rng.bool())
            } else {
                self.formula(place, 1)
            })),
        };
        let patterns = self.scope.split_off(outer);
        self.written.push(index);
        Some(Statement::Assign {
            target,
            patterns,
            value: value?,
        })
    }

    /// An `emit` of one row or, with variables, of a set or a vector.
    fn emission(&mut self, index: usize, place: Place) -> Statement {
        let outer = self.scope.len();
        let has_variables = self.rng.bool();
        let mut arguments = Vec::new();
        for (sort, _) in self.tree.symbols[index].columns.clone() {
            // A later argument may repeat this variable, or apply a function to it.
            let term = self.term(place, sort);
            arguments.push(match term {
                Some(term) if !has_variables || self.rng.bool() => term,
                Some(_) | None => Term::Variable(self.bind(sort, false)),
            });
        }
        let needs_filter = self.scope.len() > outer || self.one_in(8);
        let depth = self.rng.usize(0..=1);
        let filter = needs_filter.then(|| self.formula(place, depth));
        self.written.push(index);
        Statement::Emit {
            fact: Application { index, arguments },
            variables: self.scope.split_off(outer),
            filter,
        }
    }

    /// Chooses a symbol. Now and then it is one that the block has changed: the prover must then
    /// refuse the text, or give it the meaning of statements that run in their order.
    fn symbol(&mut self, fits: impl Fn(&Symbol) -> bool) -> Option<usize> {
        let is_careless = self.one_in(12);
        let is_free = |index: &usize| is_careless || !self.written.contains(index);
        let all = (0..self.tree.symbols.len()).filter(|index| fits(&self.tree.symbols[*index]));
        self.pick(&all.filter(is_free).collect::<Vec<_>>())
    }

    fn application(&mut self, place: Place, shape: Shape) -> Option<Application> {
        let index = self.symbol(|symbol| symbol.shape == shape && place.may_read(symbol.kind))?;
        let Symbol { kind, columns, .. } = self.tree.symbols[index].clone();
        let columns = columns.into_iter().enumerate();
        let arguments = columns
            .map(|(column, (sort, _))| self.argument(place, kind, column, sort))
            .collect::<Option<_>>()?;
        Some(Application { index, arguments })
    }

    fn argument(&mut self, place: Place, kind: Kind, column: usize, sort: Sort) -> Option<Term> {
        let is_action = matches!(place.reader, Reader::Effect | Reader::Guard);
        if is_action && kind == Kind::Local && column == 0 {
            return Some(Term::Variable(self.scope[0]));
        }
        self.term(place, sort)
    }

    /// Returns `None` if no term of the sort was found.
    fn term(&mut self, place: Place, sort: Sort) -> Option<Term> {
        if self.one_in(4)
            && let Some(application) = self.application(place, Shape::Function(sort))
        {
            return Some(Term::Apply(application));
        }
        let variables = self
            .scope
            .iter()
            .copied()
            .filter(|variable| variable.sort == sort);
        let variable = self.pick(&variables.collect::<Vec<_>>());
        match (variable, sort) {
            (_, Sort::Term) if self.tree.values.is_some() && self.one_in(3) => self
                .tree
                .values
                .map(|count| Term::Value(self.rng.usize(..count))),
            (_, Sort::Term) if variable.is_none() || self.one_in(6) => Some(Term::Zero),
            _ => variable.map(Term::Variable),
        }
    }

    fn open(&mut self, reader: Reader, depth: usize) -> Open {
        let outer = self.scope.len();
        let sorts: &[Sort] = match (outer, self.rng.usize(..4)) {
            (0, 0) => &[Sort::Node, Sort::Node, Sort::Term],
            (0, 1) => &[Sort::Node, Sort::Term, Sort::Term],
            (0, _) => &[Sort::Node, Sort::Term],
            (_, 0) => &[Sort::Node],
            (_, 1) => &[Sort::Term],
            (_, _) => &[],
        };
        for sort in sorts {
            self.bind(*sort, false);
        }
        let body = self.formula(reader.place(), depth);
        let variables = self.scope.split_off(outer);
        Open { variables, body }
    }

    fn formula(&mut self, place: Place, depth: usize) -> Formula {
        let Some(rest) = depth.checked_sub(1) else {
            let leaf = (0..8).find_map(|_| self.leaf(place));
            return leaf.unwrap_or(Formula::Constant(true));
        };
        let sort = self.sort();
        match self.rng.usize(..12) {
            0 => self.formula(place, rest),
            1 => Formula::Not(Box::new(self.formula(place.negated(), depth))),
            2 => self.quantified(Quantifier::Forall, sort, place, depth),
            3 => self.quantified(Quantifier::Exists, sort, place, depth),
            4 | 5 => match self.application(place, Shape::Quorum) {
                Some(quorum) => {
                    self.quantified(Quantifier::Members(quorum), Sort::Node, place, rest)
                }
                None => self.formula(place, rest),
            },
            _ => {
                let connective = self.one_of([
                    Connective::Equivalent,
                    Connective::Implies,
                    Connective::Implies,
                    Connective::Or,
                    Connective::And,
                ]);
                let mixed = Place {
                    is_positive: None,
                    ..place
                };
                let places = match connective {
                    Connective::Equivalent => [mixed, mixed],
                    Connective::Implies => [place.negated(), place],
                    Connective::Or | Connective::And => [place, place],
                };
                let [left, right] = places.map(|place| Box::new(self.formula(place, rest)));
                Formula::Binary(connective, left, right)
            }
        }
    }

    fn quantified(&mut self, word: Quantifier, sort: Sort, place: Place, depth: usize) -> Formula {
        let mut variable = self.bind(sort, false);
        let depth = depth.saturating_sub(usize::from(self.scope.len() > 4 || self.rng.bool()));
        let body = self.formula(place, depth);
        self.scope.pop();
        variable.is_annotated |= !body.to_string().contains(&variable.to_string());
        Formula::Quantified(word, variable, Box::new(body))
    }

    fn leaf(&mut self, place: Place) -> Option<Formula> {
        match self.rng.usize(..10) {
            0 => self.defined(place),
            1 => {
                let operator = self.one_of([Operator::Equal, Operator::Unequal]);
                let [left, right] = [(); 2].map(|()| self.term(place, Sort::Node));
                Some(Formula::Compare(operator, left?, right?))
            }
            2..=4 => {
                let operator = self.one_of([
                    Operator::Equal,
                    Operator::Unequal,
                    Operator::Less,
                    Operator::AtMost,
                    Operator::Greater,
                    Operator::AtLeast,
                    Operator::Next,
                ]);
                let result = self.application(place, Shape::Function(Sort::Term));
                let left = result
                    .map(Term::Apply)
                    .or_else(|| self.term(place, Sort::Term))?;
                let right = self.term(place, Sort::Term)?;
                let is_trivial = left.to_string() == right.to_string();
                (!is_trivial).then_some(Formula::Compare(operator, left, right))
            }
            5 => {
                let atom = Formula::Atom(self.application(place.negated(), Shape::Relation)?);
                Some(Formula::Not(Box::new(atom)))
            }
            _ => self.application(place, Shape::Relation).map(Formula::Atom),
        }
    }

    fn defined(&mut self, place: Place) -> Option<Formula> {
        let readable = (0..self.readers.len()).filter(|index| self.readers[*index] <= place.reader);
        let index = self.pick(&readable.collect::<Vec<_>>())?;
        let parameters = self.tree.definitions[index].parameters.clone();
        let arguments = parameters
            .iter()
            .map(|parameter| self.argument(place, Kind::Local, parameter.level, parameter.sort))
            .collect::<Option<_>>()?;
        Some(Formula::Defined(Application { index, arguments }))
    }
}
