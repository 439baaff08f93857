//! The syntax trees of random specifications, and their text. They share no code with the prover.

use std::fmt::{self, Display, Formatter};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Sort {
    Node,
    /// The ordered sort, which may be an enumeration.
    Term,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Local,
    Fact,
    Ghost,
    Immutable,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Shape {
    Relation,
    Function(Sort),
    Quorum,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Extent {
    Exact,
    UpTo,
    From,
}

#[derive(Clone)]
pub(crate) struct Symbol {
    pub(crate) kind: Kind,
    pub(crate) shape: Shape,
    pub(crate) columns: Vec<(Sort, Extent)>,
}

/// A variable is named after the number of variables around it. So names repeat across quantifiers
/// and definitions, and a prover that confuses two variables of one name is caught.
#[derive(Clone, Copy)]
pub(crate) struct Variable {
    pub(crate) level: usize,
    pub(crate) sort: Sort,
    pub(crate) is_parameter: bool,
    /// False if the prover has to infer the sort.
    pub(crate) is_annotated: bool,
}

pub(crate) enum Term {
    Variable(Variable),
    Zero,
    /// The value of the enumeration at this position.
    Value(usize),
    Apply(Application),
}

/// The index of a symbol or of a definition, with arguments.
pub(crate) struct Application {
    pub(crate) index: usize,
    pub(crate) arguments: Vec<Term>,
}

#[derive(Clone, Copy)]
pub(crate) enum Operator {
    Equal,
    Unequal,
    Less,
    AtMost,
    Greater,
    AtLeast,
    Next,
}

/// From the loosest to the tightest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Connective {
    Equivalent,
    Implies,
    Or,
    And,
}

pub(crate) enum Quantifier {
    Forall,
    Exists,
    Members(Application),
    Meets(Vec<Application>),
}

pub(crate) enum Formula {
    Constant(bool),
    Atom(Application),
    Defined(Application),
    Compare(Operator, Term, Term),
    Not(Box<Formula>),
    Binary(Connective, Box<Formula>, Box<Formula>),
    Quantified(Quantifier, Variable, Box<Formula>),
}

/// A formula that holds for all values of some variables. No quantifier binds those that are not
/// annotated.
pub(crate) struct Open {
    pub(crate) variables: Vec<Variable>,
    pub(crate) body: Formula,
}

pub(crate) enum Assigned {
    Term(Term),
    Formula(Formula),
}

pub(crate) enum Statement {
    Require(Open),
    Assign {
        target: Application,
        patterns: Vec<Variable>,
        value: Assigned,
    },
    Emit {
        fact: Application,
        variables: Vec<Variable>,
        filter: Option<Formula>,
    },
    If(Formula, Vec<Statement>, Vec<Statement>),
}

/// The clause `using`, with indices of invariants.
#[derive(Default)]
pub(crate) struct Uses {
    pub(crate) is_exclusive: bool,
    pub(crate) named: Vec<usize>,
}

pub(crate) struct Invariant {
    pub(crate) formula: Open,
    pub(crate) is_hidden: bool,
    pub(crate) uses: Uses,
}

pub(crate) struct Lemma {
    pub(crate) formula: Open,
    pub(crate) least: Option<(Variable, Formula)>,
    pub(crate) uses: Uses,
}

pub(crate) struct Definition {
    pub(crate) parameters: Vec<Variable>,
    pub(crate) body: Formula,
}

pub(crate) struct Action {
    pub(crate) parameters: Vec<Variable>,
    pub(crate) body: Vec<Statement>,
    pub(crate) lemmas: Vec<Lemma>,
    /// The updates of ghosts.
    pub(crate) before: Vec<Statement>,
}

/// A specification with its proof. The first invariant is the safety property.
#[derive(Default)]
pub(crate) struct Tree {
    /// The number of terms, if their sort is an enumeration.
    pub(crate) values: Option<usize>,
    pub(crate) symbols: Vec<Symbol>,
    pub(crate) definitions: Vec<Definition>,
    pub(crate) axioms: Vec<Open>,
    pub(crate) init: Vec<Statement>,
    pub(crate) actions: Vec<Action>,
    pub(crate) invariants: Vec<Invariant>,
}

fn joined(items: impl IntoIterator<Item: Display>, joint: &str) -> String {
    items
        .into_iter()
        .map(|item| item.to_string())
        .collect::<Vec<_>>()
        .join(joint)
}

/// A list in parentheses, or nothing if it is empty.
fn list(items: impl IntoIterator<Item: Display>) -> String {
    match joined(items, ", ").as_str() {
        "" => String::new(),
        items => format!("({items})"),
    }
}

impl Display for Sort {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Node => "node",
            Self::Term => "term",
        })
    }
}

impl Symbol {
    fn declaration(&self, index: usize) -> String {
        let columns = list(self.columns.iter().map(|(sort, extent)| match extent {
            Extent::Exact => format!("{sort}"),
            Extent::UpTo => format!("..{sort}"),
            Extent::From => format!("{sort}.."),
        }));
        let kind = match self.kind {
            Kind::Local => "local",
            Kind::Ghost => "ghost",
            Kind::Immutable => "immutable",
            Kind::Fact => return format!("fact s{index}{columns}"),
        };
        match self.shape {
            Shape::Relation => format!("{kind} relation s{index}{columns}"),
            Shape::Function(to) if columns.is_empty() => format!("{kind} constant s{index}: {to}"),
            Shape::Function(to) => format!("{kind} function s{index}{columns}: {to}"),
            Shape::Quorum => format!("quorum s{index}{columns}"),
        }
    }
}

impl Display for Variable {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let letter = if self.is_parameter { 'p' } else { 'X' };
        write!(f, "{letter}{}", self.level)
    }
}

impl Variable {
    fn declaration(&self) -> String {
        if self.is_annotated {
            format!("{self}: {}", self.sort)
        } else {
            self.to_string()
        }
    }
}

impl Display for Term {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Variable(variable) => variable.fmt(f),
            Self::Zero => f.write_str("0"),
            Self::Value(position) => write!(f, "v{position}"),
            Self::Apply(application) => application.fmt(f),
        }
    }
}

impl Display for Application {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "s{}{}", self.index, list(&self.arguments))
    }
}

impl Display for Formula {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text(Some(Connective::Equivalent), true))
    }
}

impl Formula {
    /// The text with as few parentheses as possible, so that precedence is tested too. `loosest` is
    /// the loosest connective that needs none here. `is_last` is true if no operand follows.
    fn text(&self, loosest: Option<Connective>, is_last: bool) -> String {
        match self {
            Self::Constant(truth) => truth.to_string(),
            Self::Atom(application) => application.to_string(),
            Self::Defined(defined) => format!("d{}{}", defined.index, list(&defined.arguments)),
            Self::Compare(operator, left, right) => match operator {
                Operator::Equal => format!("{left} = {right}"),
                Operator::Unequal => format!("{left} != {right}"),
                Operator::Less => format!("{left} < {right}"),
                Operator::AtMost => format!("{left} <= {right}"),
                Operator::Greater => format!("{left} > {right}"),
                Operator::AtLeast => format!("{left} >= {right}"),
                Operator::Next => format!("next({left}, {right})"),
            },
            Self::Not(body) => format!("!{}", body.text(None, is_last)),
            Self::Binary(own, ..) if loosest.is_none_or(|bound| *own < bound) => {
                format!("({self})")
            }
            Self::Binary(connective, left, right) => {
                let (mark, on_left, on_right) = match connective {
                    Connective::Equivalent => ("<->", Connective::Implies, Connective::Implies),
                    Connective::Implies => ("->", Connective::Or, Connective::Implies),
                    Connective::Or => ("|", Connective::Or, Connective::Or),
                    Connective::And => ("&", Connective::And, Connective::And),
                };
                let left = left.text(Some(on_left), false);
                format!("{left} {mark} {}", right.text(Some(on_right), is_last))
            }
            Self::Quantified(..) if !is_last => format!("({self})"),
            Self::Quantified(quantifier, variable, body) => {
                let opening = match quantifier {
                    Quantifier::Forall => "forall".into(),
                    Quantifier::Exists => "exists".into(),
                    Quantifier::Members(quorum) => quorum.to_string(),
                    Quantifier::Meets(all) => format!("any {} in", joined(all, " meets any ")),
                };
                // The language demands brackets where the quantifier could seem to end early.
                let text = body.to_string();
                let ending = text.rsplit(['&', '|', '>']).next().unwrap();
                let is_clear = ending.contains(&variable.to_string())
                    && (matches!(quantifier, Quantifier::Forall | Quantifier::Members(_))
                        || !text.contains("->"));
                let text = if is_clear { text } else { format!("({text})") };
                format!("{opening} {}. {text}", variable.declaration())
            }
        }
    }
}

impl Display for Open {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let bound = self
            .variables
            .iter()
            .filter(|variable| variable.is_annotated);
        match joined(bound.map(Variable::declaration), ", ").as_str() {
            "" => self.body.fmt(f),
            bound => write!(f, "forall {bound}. ({})", self.body),
        }
    }
}

impl Display for Statement {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Require(guard) => write!(f, "require {guard}"),
            Self::Assign { target, value, .. } => match value {
                Assigned::Term(term) => write!(f, "{target} := {term}"),
                Assigned::Formula(formula) => write!(f, "{target} := {formula}"),
            },
            Self::Emit { fact, filter, .. } => match filter {
                Some(filter) => write!(f, "emit {fact} where {filter}"),
                None => write!(f, "emit {fact}"),
            },
            Self::If(condition, then, otherwise) => {
                write!(f, "if {condition} {{ {} }}", joined(then, "; "))?;
                if otherwise.is_empty() {
                    return Ok(());
                }
                if let [only @ Self::If(..)] = otherwise.as_slice() {
                    return write!(f, " else {only}");
                }
                write!(f, " else {{ {} }}", joined(otherwise, "; "))
            }
        }
    }
}

impl Display for Uses {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        if self.named.is_empty() {
            return Ok(());
        }
        let only = if self.is_exclusive { "only " } else { "" };
        let names = self.named.iter().map(|index| format!("i{index}"));
        write!(f, " using {only}{}", joined(names, ", "))
    }
}

impl Lemma {
    fn text(&self, index: usize) -> String {
        let least = self
            .least
            .as_ref()
            .map(|(variable, body)| format!(" least {}. {body}", variable.declaration()));
        let formula = &self.formula;
        let least = least.unwrap_or_default();
        format!("lemma [l{index}] {formula}{least}{}", self.uses)
    }
}

fn block(lines: impl IntoIterator<Item: Display>) -> String {
    let lines = lines.into_iter().map(|line| format!("    {line}\n"));
    format!("{{\n{}}}", lines.collect::<String>())
}

impl Tree {
    /// The texts of the specification and of the proof.
    pub(crate) fn texts(&self) -> [String; 2] {
        let parameters = |all: &[Variable]| list(all.iter().map(Variable::declaration));
        let terms = self.values.map_or("ordered sort term".to_owned(), |count| {
            format!(
                "sort term = {{{}}}",
                joined((0..count).map(Term::Value), ", ")
            )
        });
        let mut lines = vec!["sort node".to_owned(), terms];
        for (index, symbol) in self.symbols.iter().enumerate() {
            lines.push(symbol.declaration(index));
        }
        for (index, definition) in self.definitions.iter().enumerate() {
            let parameters = parameters(&definition.parameters);
            let body = &definition.body;
            lines.push(format!("definition d{index}{parameters} = {body}"));
        }
        for (index, axiom) in self.axioms.iter().enumerate() {
            lines.push(format!("axiom [x{index}] {axiom}"));
        }
        lines.push(format!("init {}", block(&self.init)));
        for (index, action) in self.actions.iter().enumerate() {
            let parameters = parameters(&action.parameters);
            let body = block(&action.body);
            lines.push(format!("action a{index}{parameters} {body}"));
            let lemmas = action
                .lemmas
                .iter()
                .enumerate()
                .map(|(index, lemma)| lemma.text(index));
            let updates = action.before.iter().map(Statement::to_string);
            lines.push(format!("before a{index} {}", block(lemmas.chain(updates))));
        }
        let mut proof = Vec::new();
        for (index, invariant) in self.invariants.iter().enumerate() {
            let formula = format!("[i{index}] {}{}", invariant.formula, invariant.uses);
            match (index, invariant.is_hidden) {
                (0, _) => lines.push(format!("safety {formula}")),
                (_, true) => proof.push(format!("hidden invariant {formula}")),
                (_, false) => proof.push(format!("invariant {formula}")),
            }
        }
        [lines.join("\n"), proof.join("\n")]
    }
}
