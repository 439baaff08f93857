//! The grammar of specifications and proofs, and their syntax trees.
//!
//! The words are those of Ivy and mypyvy where these have one. As there, a name that begins with a
//! capital letter is a logical variable, and means "for all" unless a quantifier binds it.

use std::cell::Cell;
use std::ops::Range;

use super::syntax_hints::{self, SHARED_STATE, is_letter};
use crate::logic::{Extent, Kind};
use crate::source::{File, Mistake, Source, Span};

/// The deepest nesting of formulas, terms and blocks. Recursion over deeper ones could overflow the
/// stack.
const DEPTH_MAX: usize = 60;
const TOO_DEEP: &str = "less nesting: move a part into a `definition`";
const EMIT_IF: &str = "a block after this `if`. For a condition on the `emit` before it, write \
                       `where` in place of `if`";
/// The expectations of the grammar that are a whole message.
const ADVICE: [&str; 2] = [TOO_DEEP, EMIT_IF];

/// A part of the text, with its place.
#[derive(Clone, Debug)]
pub(super) struct At<T> {
    pub(super) span: Span,
    pub(super) value: T,
}

pub(super) type Name<'a> = At<&'a str>;

#[derive(Debug)]
pub(super) enum Declaration<'a> {
    Include(Name<'a>),
    Sort {
        name: Name<'a>,
        is_ordered: bool,
        /// Empty unless the sort is an enumeration.
        values: Vec<Name<'a>>,
    },
    Symbol {
        kind: Kind,
        name: Name<'a>,
        columns: Vec<(Name<'a>, Extent)>,
        result: Option<Name<'a>>,
    },
    Quorum {
        name: Name<'a>,
        parameters: Vec<Name<'a>>,
    },
    Definition {
        name: Name<'a>,
        parameters: Vec<Parameter<'a>>,
        body: Formula<'a>,
    },
    Axiom(NamedFormula<'a>),
    Safety {
        formula: NamedFormula<'a>,
        is_by_construction: bool,
        uses: Uses<'a>,
    },
    /// Further invariants that the proof of an earlier safety property or invariant may assume.
    FurtherUses(Name<'a>, Uses<'a>),
    Invariant {
        formula: NamedFormula<'a>,
        is_hidden: bool,
        uses: Uses<'a>,
    },
    Init(Vec<At<Statement<'a>>>),
    Action {
        name: Name<'a>,
        parameters: Vec<Parameter<'a>>,
        body: Vec<At<Statement<'a>>>,
    },
    Before {
        action: Name<'a>,
        body: Vec<At<Statement<'a>>>,
    },
    Run {
        name: Name<'a>,
        actions: Vec<Name<'a>>,
    },
}

impl<'a> Declaration<'a> {
    /// The formulas that stand in the declaration, and not within another formula.
    pub(super) fn formulas(&self) -> Vec<&Formula<'a>> {
        match self {
            Self::Include(_)
            | Self::Sort { .. }
            | Self::Symbol { .. }
            | Self::Quorum { .. }
            | Self::FurtherUses(..)
            | Self::Run { .. } => Vec::new(),
            Self::Definition { body, .. } => vec![body],
            Self::Axiom(formula)
            | Self::Safety { formula, .. }
            | Self::Invariant { formula, .. } => {
                vec![&formula.body]
            }
            Self::Init(body) | Self::Action { body, .. } | Self::Before { body, .. } => body
                .iter()
                .flat_map(|statement| statement.value.formulas())
                .collect(),
        }
    }
}

#[derive(Debug)]
pub(super) struct Parameter<'a> {
    pub(super) name: Name<'a>,
    pub(super) sort: Name<'a>,
}

#[derive(Debug)]
pub(super) struct NamedFormula<'a> {
    pub(super) name: Name<'a>,
    pub(super) body: Formula<'a>,
}

#[derive(Debug, Default)]
pub(super) struct Uses<'a> {
    pub(super) is_exclusive: bool,
    pub(super) names: Vec<Name<'a>>,
}

#[derive(Debug)]
pub(super) enum Statement<'a> {
    Require(Formula<'a>),
    /// The value is a term if the target is a function. The grammar cannot tell, so a term is a
    /// [`Connective::Atom`] here.
    Assign(Application<'a>, Formula<'a>),
    /// A fact, and the formula after `where`.
    Emit(Application<'a>, Option<Formula<'a>>),
    If {
        condition: Formula<'a>,
        then: Vec<At<Statement<'a>>>,
        otherwise: Vec<At<Statement<'a>>>,
    },
    Lemma {
        formula: NamedFormula<'a>,
        least: Option<(Bound<'a>, Formula<'a>)>,
        uses: Uses<'a>,
    },
    Unneeded {
        guard: Name<'a>,
        reason: Name<'a>,
    },
}

impl<'a> Statement<'a> {
    fn formulas(&self) -> Vec<&Formula<'a>> {
        match self {
            Self::Require(formula) | Self::Assign(_, formula) => vec![formula],
            Self::Emit(_, filter) => filter.iter().collect(),
            Self::If {
                condition,
                then,
                otherwise,
            } => {
                let inner = then
                    .iter()
                    .chain(otherwise)
                    .flat_map(|statement| statement.value.formulas());
                inner.chain([condition]).collect()
            }
            Self::Lemma { formula, least, .. } => {
                let least = least.iter().map(|(_, formula)| formula);
                least.chain([&formula.body]).collect()
            }
            Self::Unneeded { .. } => Vec::new(),
        }
    }
}

/// A name with any arguments: a variable, `0`, a parameter, an atom or a function's result.
#[derive(Debug)]
pub(super) struct Application<'a> {
    pub(super) name: Name<'a>,
    pub(super) arguments: Vec<Application<'a>>,
}

impl Application<'_> {
    pub(super) fn uses(&self, name: &str) -> bool {
        self.name.value == name || self.arguments.iter().any(|argument| argument.uses(name))
    }
}

/// A variable that a quantifier binds.
#[derive(Debug)]
pub(super) struct Bound<'a> {
    pub(super) name: Name<'a>,
    pub(super) sort: Option<Name<'a>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Operator {
    Equal,
    Unequal,
    Less,
    AtMost,
    Greater,
    AtLeast,
    Next,
}

#[derive(Debug)]
pub(super) enum Quantifier<'a> {
    Forall,
    Exists,
    Members(Application<'a>),
    Shared(Vec<Application<'a>>),
}

impl<'a> Quantifier<'a> {
    pub(super) fn quorums(&self) -> &[Application<'a>] {
        match self {
            Self::Forall | Self::Exists => &[],
            Self::Members(quorum) => std::slice::from_ref(quorum),
            Self::Shared(quorums) => quorums,
        }
    }
}

pub(super) type Formula<'a> = At<Box<Connective<'a>>>;

impl<'a> Formula<'a> {
    /// The outermost connective, within any brackets.
    pub(super) fn connective(&self) -> &Connective<'a> {
        if let Connective::Bracketed(inner) = &*self.value {
            return inner.connective();
        }
        &self.value
    }
}

#[derive(Debug)]
pub(super) enum Connective<'a> {
    Constant(bool),
    Atom(Application<'a>),
    Compare(Operator, Application<'a>, Application<'a>),
    Bracketed(Formula<'a>),
    Not(Formula<'a>),
    And(Vec<Formula<'a>>),
    Or(Vec<Formula<'a>>),
    Implies(Formula<'a>, Formula<'a>),
    Equivalent(Formula<'a>, Formula<'a>),
    Quantified(Quantifier<'a>, Vec<Bound<'a>>, Formula<'a>),
}

/// The state of the parser.
struct Cursor {
    file: File,
    depth: Cell<usize>,
}

impl Cursor {
    fn at<T>(&self, start: usize, end: usize, value: T) -> At<T> {
        let file = self.file;
        let span = Span { file, start, end };
        At { span, value }
    }

    /// Joins one or more formulas by a connective.
    fn join<'a>(
        &self,
        mut parts: Vec<Formula<'a>>,
        connective: fn(Vec<Formula<'a>>) -> Connective<'a>,
    ) -> Formula<'a> {
        match parts.as_slice() {
            [first, .., last] => {
                let start = first.span.start;
                let end = last.span.end;
                self.at(start, end, Box::new(connective(parts)))
            }
            _ => parts.remove(0),
        }
    }

    fn pair<'a>(
        &self,
        left: Formula<'a>,
        right: Option<Formula<'a>>,
        connective: fn(Formula<'a>, Formula<'a>) -> Connective<'a>,
    ) -> Formula<'a> {
        let Some(right) = right else {
            return left;
        };
        let start = left.span.start;
        let end = right.span.end;
        self.at(start, end, Box::new(connective(left, right)))
    }
}

const KEYWORDS: [&str; 36] = [
    "action",
    "any",
    "axiom",
    "because",
    "before",
    "constant",
    "definition",
    "else",
    "emit",
    "exists",
    "fact",
    "false",
    "forall",
    "function",
    "ghost",
    "hidden",
    "if",
    "immutable",
    "in",
    "init",
    "invariant",
    "least",
    "lemma",
    "local",
    "meets",
    "next",
    "only",
    "ordered",
    "quorum",
    "relation",
    "require",
    "safety",
    "sort",
    "true",
    "using",
    "where",
];

peg::parser! {
    // Each token skips the blanks before it, so that a span ends with its last token.
    grammar grammar(cursor: &Cursor) for str {
        pub(super) rule file() -> Vec<At<Declaration<'input>>>
            = all:at(<declaration()>)* _ { all }

        rule declaration() -> Declaration<'input>
            = is_ordered:word("ordered")? word("sort") name:name() values:values()
                { Declaration::Sort { name, is_ordered: is_ordered.is_some(), values } }
            / kind:kind() word("relation") name:name() columns:list(<column()>)
                { Declaration::Symbol { kind, name, columns, result: None } }
            / kind:kind() word("function") name:name() columns:list(<column()>) mark(":") to:name()
                { Declaration::Symbol { kind, name, columns, result: Some(to) } }
            / kind:kind() word("constant") name:name() mark(":") to:name()
                { Declaration::Symbol { kind, name, columns: Vec::new(), result: Some(to) } }
            / word("fact") name:name() columns:list(<column()>)
                { Declaration::Symbol { kind: Kind::Fact, name, columns, result: None } }
            / word("quorum") name:name() parameters:list(<name()>)
                { Declaration::Quorum { name, parameters } }
            / word("definition") name:name() parameters:parameters() mark("=") body:formula()
                { Declaration::Definition { name, parameters, body } }
            / word("axiom") formula:named_formula() { Declaration::Axiom(formula) }
            / word("safety") formula:named_formula() is_by_construction:by_construction()
                uses:uses()
                { Declaration::Safety { formula, is_by_construction, uses } }
            / is_hidden:word("hidden")? word("invariant") formula:named_formula() uses:uses()
                { Declaration::Invariant { formula, is_hidden: is_hidden.is_some(), uses } }
            / (word("safety") / word("invariant")) mark("[") name:name() mark("]")
                &quiet!{word("using")} uses:uses()
                { Declaration::FurtherUses(name, uses) }
            / quiet!{word("include")} name:string() { Declaration::Include(name) }
            / word("init") body:block() { Declaration::Init(body) }
            / word("action") name:name() parameters:parameters() body:block()
                { Declaration::Action { name, parameters, body } }
            / word("before") action:name() body:block() { Declaration::Before { action, body } }
            / word("run") mark("[") name:name() mark("]") actions:name() ++ mark(",")
                { Declaration::Run { name, actions } }

        rule values() -> Vec<Name<'input>>
            = mark("=") mark("{") names:name() ++ mark(",") mark("}") { names }
            / { Vec::new() }

        rule kind() -> Kind
            = word("local") { Kind::Local }
            / word("ghost") { Kind::Ghost }
            / word("immutable") { Kind::Immutable }

        rule column() -> (Name<'input>, Extent)
            = mark("..") sort:name() { (sort, Extent::UpTo) }
            / sort:name() open:mark("..")? { (sort, open.map_or(Extent::Exact, |()| Extent::From)) }

        // In `(n, m: node, t: term)`, both `n` and `m` are nodes.
        rule parameters() -> Vec<Parameter<'input>>
            = groups:list(<parameter_group()>) { groups.into_iter().flatten().collect() }

        rule parameter_group() -> Vec<Parameter<'input>>
            = names:name() ++ mark(",") mark(":") sort:name()
                { names.into_iter().map(|name| Parameter { name, sort: sort.clone() }).collect() }

        rule named_formula() -> NamedFormula<'input>
            = mark("[") name:name() mark("]") body:formula() { NamedFormula { name, body } }

        rule by_construction() -> bool
            = quiet!{word("by")} word("construction") { true }
            / { false }

        rule uses() -> Uses<'input>
            = word("using") only:word("only")? names:name() ++ mark(",")
                { Uses { is_exclusive: only.is_some(), names } }
            / { Uses::default() }

        rule block() -> Vec<At<Statement<'input>>>
            = mark("{") all:nested(<(one:at(<statement()>) mark(";")? { one })*>) mark("}")
                { all }

        rule statement() -> Statement<'input>
            = word("require") formula:formula() { Statement::Require(formula) }
            / word("emit") fact:application() filter:filter() { Statement::Emit(fact, filter) }
            / word("if") condition:formula() then:block() otherwise:otherwise()
                { Statement::If { condition, then, otherwise } }
            / word("lemma") formula:named_formula() least:least()? uses:uses()
                { Statement::Lemma { formula, least, uses } }
            / word("unneeded") guard:string() word("because") reason:string()
                { Statement::Unneeded { guard, reason } }
            / target:application() mark(":=") value:formula() { Statement::Assign(target, value) }

        // An `if` after an `emit` begins the next statement. If it lacks a block, it was meant as
        // a `where`.
        rule filter() -> Option<Formula<'input>>
            = word("where") formula:formula() { Some(formula) }
            / word("if") formula() !mark("{") _ fail(EMIT_IF) { None }
            / { None }

        rule otherwise() -> Vec<At<Statement<'input>>>
            = word("else") &word("if") branch:nested(<at(<statement()>)>) { vec![branch] }
            / word("else") all:block() { all }
            / { Vec::new() }

        rule least() -> (Bound<'input>, Formula<'input>)
            = word("least") variable:bound() mark(".") formula:formula() { (variable, formula) }

        // From the loosest connective to the tightest.
        rule formula() -> Formula<'input>
            = left:implication() right:(mark("<->") side:implication() { side })?
                { cursor.pair(left, right, Connective::Equivalent) }

        rule implication() -> Formula<'input>
            = left:disjunction() right:(mark("->") side:nested(<implication()>) { side })?
                { cursor.pair(left, right, Connective::Implies) }

        rule disjunction() -> Formula<'input>
            = parts:conjunction() ++ mark("|") { cursor.join(parts, Connective::Or) }

        rule conjunction() -> Formula<'input>
            = parts:unary() ++ mark("&") { cursor.join(parts, Connective::And) }

        rule unary() -> Formula<'input>
            = at(<connective:nested(<connective()>) { Box::new(connective) }>)

        // The body of a quantifier reaches as far to the right as it can: see
        // `quantifier_scope.rs`.
        rule connective() -> Connective<'input>
            = mark("(") inner:formula() mark(")") { Connective::Bracketed(inner) }
            / (mark("!") / quiet!{mark("~")}) body:unary() { Connective::Not(body) }
            / word("true") { Connective::Constant(true) }
            / word("false") { Connective::Constant(false) }
            / word("forall") all:bound() ++ mark(",") mark(".") body:formula()
                { Connective::Quantified(Quantifier::Forall, all, body) }
            / word("exists") all:bound() ++ mark(",") mark(".") body:formula()
                { Connective::Quantified(Quantifier::Exists, all, body) }
            / quorums:(word("any") quorum:application() { quorum }) **<2,> word("meets")
                place:(word("in") members:members() { members })?
                {
                    let (node, body) = place.unwrap_or_else(|| any_node(quorums[0].name.span));
                    Connective::Quantified(Quantifier::Shared(quorums), vec![node], body)
                }
            / word("next") mark("(") left:application() mark(",") right:application() mark(")")
                { Connective::Compare(Operator::Next, left, right) }
            / left:application() rest:after_application()
                {
                    match rest {
                        Rest::Nothing => Connective::Atom(left),
                        Rest::Comparison(operator, right) => {
                            Connective::Compare(operator, left, right)
                        }
                        Rest::Members(node, body) => {
                            Connective::Quantified(Quantifier::Members(left), vec![node], body)
                        }
                    }
                }

        rule after_application() -> Rest<'input>
            = operator:operator() right:application() { Rest::Comparison(operator, right) }
            / members:members() { Rest::Members(members.0, members.1) }
            / { Rest::Nothing }

        rule members() -> (Bound<'input>, Formula<'input>)
            = node:bound() mark(".") body:formula() { (node, body) }

        rule operator() -> Operator
            = _ operator:(quiet!{
                "!=" { Operator::Unequal } / "~=" { Operator::Unequal } / "=" { Operator::Equal }
                / "<=" { Operator::AtMost } / "<" !"->" { Operator::Less }
                / ">=" { Operator::AtLeast } / ">" { Operator::Greater }
            } / expected!("a comparison")) { operator }

        rule bound() -> Bound<'input>
            = name:variable() sort:(mark(":") sort:name() { sort })? { Bound { name, sort } }

        rule application() -> Application<'input>
            = name:(variable() / at(<quiet!{$(['0'..='9']+)}>))
                { Application { name, arguments: Vec::new() } }
            / name:name() arguments:list(<nested(<application()>)>)
                { Application { name, arguments } }

        // A list in parentheses. An empty list may be left out.
        rule list<T>(item: rule<T>) -> Vec<T>
            = mark("(") items:item() ** mark(",") mark(")") { items }
            / !mark("(") { Vec::new() }

        rule name() -> Name<'input>
            = at(<quiet!{!keyword() text:$(['a'..='z'] letter()*) { text }}
                / expected!("a name in lower case")>)

        rule variable() -> Name<'input>
            = at(<quiet!{$(['A'..='Z'] letter()*)} / expected!("a variable in upper case")>)

        rule string() -> Name<'input>
            = at(<"\"" text:$([^'"']*) "\"" { text }>)

        rule keyword()
            = text:$(letter()+) {? KEYWORDS.contains(&text).then_some(()).ok_or("") }

        rule letter() = ['a'..='z' | 'A'..='Z' | '0'..='9' | '_']

        rule word(word: &'static str) -> ()
            = _ (quiet!{text:$(letter()+) {? (text == word).then_some(()).ok_or("") }} / fail(word))

        rule mark(mark: &'static str) -> ()
            = _ (quiet!{text:$([_]*<{mark.len()}>) {? (text == mark).then_some(()).ok_or("") }}
                / fail(mark))

        rule fail(expected: &'static str) = {? Err(expected) }

        rule at<T>(item: rule<T>) -> At<T>
            = _ start:position!() value:item() end:position!() { cursor.at(start, end, value) }

        rule nested<T>(item: rule<T>) -> T
            = enter() parsed:item()?
                {? cursor.depth.set(cursor.depth.get() - 1); parsed.ok_or("") }

        rule enter() = _ {?
            let depth = cursor.depth.get() + 1;
            (depth <= DEPTH_MAX).then(|| cursor.depth.set(depth)).ok_or(TOO_DEEP)
        }

        rule _ = quiet!{([' ' | '\t' | '\r' | '\n'] / comment())*}

        // A comment ends wherever some editor would begin a new line, so that it hides no code.
        rule comment() = "#" [^'\n'..='\r' | '\u{85}' | '\u{2028}' | '\u{2029}']*
    }
}

/// The text that follows an application in a formula.
enum Rest<'a> {
    Nothing,
    Comparison(Operator, Application<'a>),
    Members(Bound<'a>, Formula<'a>),
}

/// The clause `in Node. true`, which `any .. meets any ..` may leave out.
fn any_node<'a>(span: Span) -> (Bound<'a>, Formula<'a>) {
    let name = At {
        span,
        value: "Node",
    };
    let value = Box::new(Connective::Constant(true));
    (Bound { name, sort: None }, At { span, value })
}

pub(super) fn parse(source: &Source, file: File) -> Result<Vec<At<Declaration<'_>>>, Mistake> {
    let text = source.text(file);
    let depth = Cell::new(0);
    grammar::file(text, &Cursor { file, depth }).map_err(|error| {
        let tried: Vec<&str> = error.expected.tokens().collect();
        let found = token_at(text, error.location.offset);
        let (Range { start, end }, message) = match habit(source, file, &found, &tried) {
            Some((place, remedy)) => (place.clone(), format!("found `{}`: {remedy}", &text[place])),
            None => (found.clone(), unexpected(&text[found], tried)),
        };
        Span { file, start, end }.mistake(message)
    })
}

/// The place of a habit from another language that has stopped the parser at `found`, with its
/// remedy.
fn habit(
    source: &Source,
    file: File,
    found: &Range<usize>,
    tried: &[&str],
) -> Option<(Range<usize>, String)> {
    if tried.contains(&TOO_DEEP) {
        return None;
    }
    let text = source.text(file);
    let files = File::OWN.map(|file| source.text(file));
    let is_keyword = |place: &Range<usize>| KEYWORDS.contains(&&text[place.clone()]);
    let mut earlier = syntax_hints::words_before(text, found.start, files).into_iter();
    if let Some(place) = earlier.find(|word| !is_keyword(word)) {
        return Some((place.clone(), syntax_hints::remedy(&text[place])?));
    }
    // Two habits have no token of their own: `(a, b)` as a value, and `next(a)` as a function.
    let implied = match &text[found.clone()] {
        "," if tried.contains(&")") && tried.contains(&"&") => Some("tuple"),
        ")" if tried.contains(&",") && !tried.contains(&":") => Some("next"),
        _ => None,
    };
    if let Some(token) = implied {
        return Some((found.clone(), syntax_hints::remedy(token)?));
    }
    // A keyword shows a habit only within a formula or a block. Elsewhere it is an unlucky name.
    if is_keyword(found) && !tried.contains(&"a variable in upper case") {
        return None;
    }
    let place = syntax_hints::token_from(text, found)?;
    Some((place.clone(), syntax_hints::remedy(&text[place])?))
}

/// The place of the word, the operator or the single character that includes an offset.
fn token_at(text: &str, offset: usize) -> Range<usize> {
    let (before, rest) = text.split_at(offset);
    let Some(first) = rest.chars().next() else {
        return offset..offset;
    };
    let is_operator = |character: char| "&|<=>-+:/".contains(character);
    let belongs = |character: char| {
        is_letter(first) && is_letter(character) || is_operator(first) && is_operator(character)
    };
    let length = rest.len() - rest.trim_start_matches(belongs).len();
    before.trim_end_matches(belongs).len()..offset + length.max(first.len_utf8())
}

/// Words the error for the token `found`, in whose place the parser has tried the tokens `tried`.
fn unexpected(found: &str, mut tried: Vec<&str>) -> String {
    if let Some(advice) = ADVICE.iter().find(|advice| tried.contains(advice)) {
        return format!("expected {advice}");
    }
    if ["relation", "function", "constant"].contains(&found) && tried.contains(&"local") {
        return format!(
            "found `{found}`: write `local`, `ghost` or `immutable` before it. {SHARED_STATE}"
        );
    }
    if ["<", "<=", ">", ">=", "=", "!=", "<->"].contains(&found) && tried.contains(&"&") {
        return format!("`{found}` cannot continue a chain: use `&` or parentheses");
    }
    // Each group is all that can begin its construct. Naming the construct is clearer.
    let groups = [
        (
            "a declaration (such as `sort`, `local`, `fact`, `action` or `invariant`)",
            "action axiom before definition fact ghost hidden immutable init invariant local \
             ordered quorum run safety sort EOF",
        ),
        (
            "a statement (`require`, `emit`, `if` or an assignment)",
            "require emit if lemma unneeded",
        ),
        ("a formula", "forall exists any next true false ! ("),
        ("a connective (`&`, `|`, `->` or `<->`)", "& | -> <->"),
    ];
    let mut expected = Vec::new();
    for (construct, tokens) in groups {
        let tokens: Vec<&str> = tokens.split(' ').collect();
        if tried.contains(&tokens[0]) {
            tried.retain(|token| !tokens.contains(token));
            expected.push(construct.to_owned());
        }
    }
    let is_grouped = !expected.is_empty();
    expected.extend(tried.iter().filter_map(|token| match *token {
        "" => None,
        _ if token.starts_with("a ") => (!is_grouped).then(|| (*token).to_owned()),
        "[" => Some("a name in brackets, such as `[one_leader]`,".to_owned()),
        _ if token.starts_with(['"', '[']) => Some("a text in double quotes".to_owned()),
        _ => Some(format!("`{token}`")),
    }));
    expected.dedup();
    let found = match found {
        "" => "the end of the file".to_owned(),
        _ if KEYWORDS.contains(&found) => format!("the keyword `{found}`"),
        _ => format!("`{}`", found.escape_debug()),
    };
    format!("found {found}: write {} here", expected.join(", or "))
}
