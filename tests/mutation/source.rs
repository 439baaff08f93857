//! A source file of the protocols: its functions, and the mutations that it allows.

use std::fs;
use std::ops::{Range, RangeInclusive};

use anyhow::{Context, Result};
use syn::spanned::Spanned;
use syn::visit::{self, Visit};
use syn::{BinOp, Expr, Lit, Stmt, UnOp};

/// Operators that replace each other.
const OPERATORS: [(&str, &str); 5] = [
    ("&&", "||"),
    ("==", "!="),
    ("<", "<="),
    (">", ">="),
    ("+", "-"),
];

/// Methods that replace each other, with their number of arguments.
const METHODS: [(&str, &str, usize); 5] = [
    ("min", "max", 1),
    ("any", "all", 1),
    ("is_some", "is_none", 0),
    ("is_some_and", "is_none_or", 1),
    ("saturating_add", "saturating_sub", 1),
];

/// Functions that are not mutated: local invariants are properties, and text is for people.
const EXEMPT: [&str; 3] = ["holds", "still_holds", "fmt"];

/// The number of characters of code in the name of a mutation.
const EXCERPT_MAX: usize = 70;

pub struct Source {
    /// The path, relative to `src/protocols`.
    pub file: String,
    pub text: String,
    /// Each function comes before the functions inside it.
    pub functions: Vec<Function>,
    pub mutations: Vec<Mutation>,
}

pub struct Function {
    /// The file, the type and the function, as in `consensus/raft.rs Raft::boot`.
    pub name: String,
    pub lines: RangeInclusive<usize>,
}

pub struct Mutation {
    /// The function and the change. The name is unique, and stays when other lines change.
    pub name: String,
    pub lines: RangeInclusive<usize>,
    /// The bytes of the expression or statement that changes.
    pub range: Range<usize>,
    pub change: Change,
    /// True for a forgotten test or operand, as opposed to a wrong token or a deleted statement.
    pub is_forgotten: bool,
}

pub enum Change {
    /// The statement is deleted.
    Delete,
    /// This code replaces the expression.
    Replace(String),
    /// The condition is evaluated with all its side effects, but this value is used in its place.
    Force(bool),
    /// A comparison such as `<` becomes `<=`, or the reverse.
    Compare {
        /// The bytes of the operator.
        operator: Range<usize>,
        new: &'static str,
        /// The changed expression, for people to read.
        code: String,
    },
}

impl Mutation {
    /// The code that takes the place of the mutation's range, for people to read.
    pub fn mutated_code(&self) -> String {
        match &self.change {
            Change::Delete => "(deleted)".to_owned(),
            Change::Force(value) => value.to_string(),
            Change::Replace(code) | Change::Compare { code, .. } => code.clone(),
        }
    }
}

impl Source {
    pub fn read(file: &str) -> Result<Self> {
        Self::parse(file, fs::read_to_string(crate::protocols().join(file))?)
    }

    pub fn parse(file: &str, text: String) -> Result<Self> {
        let syntax = syn::parse_file(&text).with_context(|| format!("cannot parse {file}"))?;
        let mut visitor = Visitor {
            source: Self {
                file: file.to_owned(),
                text,
                functions: Vec::new(),
                mutations: Vec::new(),
            },
            owner: String::new(),
            function: None,
        };
        visitor.visit_file(&syntax);
        Ok(visitor.source)
    }

    /// The name of the innermost function at a line, or else that of the file.
    pub fn function_at(&self, line: usize) -> &str {
        let mut functions = self.functions.iter();
        let innermost = functions.rfind(|function| function.lines.contains(&line));
        innermost.map_or(&self.file, |function| &function.name)
    }
}

struct Visitor {
    source: Source,
    /// The type of the enclosing `impl`, followed by `::`; or nothing.
    owner: String,
    /// The name of the enclosing function, if that may be mutated.
    function: Option<String>,
}

impl Visitor {
    fn text(&self, node: &impl Spanned) -> &str {
        &self.source.text[node.span().byte_range()]
    }

    fn visit_function(&mut self, signature: &syn::Signature, body: &syn::Block) {
        let name = format!("{} {}{}", self.source.file, self.owner, signature.ident);
        let lines = signature.span().start().line..=body.span().end().line;
        // A switch is read at run time, so a `const fn` cannot have one.
        let is_exempt =
            signature.constness.is_some() || EXEMPT.iter().any(|it| signature.ident == it);
        let outer = std::mem::replace(&mut self.function, (!is_exempt).then(|| name.clone()));
        self.source.functions.push(Function { name, lines });
        self.visit_block(body);
        self.function = outer;
    }

    fn add(&mut self, node: &impl Spanned, verb: &str, change: Change) {
        let Some(function) = &self.function else {
            return;
        };
        let words: Vec<&str> = self.text(node).split_whitespace().collect();
        let excerpt: String = words.join(" ").chars().take(EXCERPT_MAX).collect();
        let first = format!("{function}: {verb} `{excerpt}`");
        let mutations = &mut self.source.mutations;
        let name = match mutations
            .iter()
            .filter(|it| it.name.starts_with(&first))
            .count()
        {
            0 => first,
            earlier => format!("{first} ({})", earlier + 1),
        };
        mutations.push(Mutation {
            name,
            lines: node.span().start().line..=node.span().end().line,
            range: node.span().byte_range(),
            change,
            is_forgotten: verb.starts_with("forget"),
        });
    }

    /// Adds the mutation that replaces one token of an expression.
    fn replace(&mut self, expression: &Expr, token: &impl Spanned, new: &'static str) {
        let whole = expression.span().byte_range();
        let part = token.span().byte_range();
        let text = &self.source.text;
        let before = &text[whole.start..part.start];
        let after = &text[part.end..whole.end];
        let code = format!("{before}{new}{after}");
        let change = match new {
            "<" | "<=" | ">" | ">=" => Change::Compare {
                operator: part,
                new,
                code,
            },
            _ => Change::Replace(code),
        };
        let verb = match new {
            "" => format!("drop {} of", self.text(token)),
            _ => format!("{} to {new} in", self.text(token)),
        };
        self.add(expression, &verb, change);
    }

    /// Adds the mutation in which the test of an `if` without `else` is forgotten. A block that
    /// leaves, as in `if is_stale { return; }`, then never runs, and any other block always does.
    fn forget_test(&mut self, branch: &syn::ExprIf) {
        if branch.else_branch.is_some() || binds(&branch.cond) {
            return;
        }
        let leaves = matches!(
            branch.then_branch.stmts.last(),
            Some(Stmt::Expr(
                Expr::Return(_) | Expr::Continue(_) | Expr::Break(_),
                _
            ))
        );
        self.add(&branch.cond, "forget test", Change::Force(!leaves));
    }

    /// Adds the mutations in which one operand of `&&` or `||`, or a `+ 1` or `- 1`, is forgotten.
    fn forget_operands(&mut self, binary: &syn::ExprBinary) {
        let neutral = match binary.op {
            BinOp::And(_) => true,
            BinOp::Or(_) => false,
            BinOp::Add(_) | BinOp::Sub(_) if self.text(&binary.right) == "1" => {
                let rest = self.text(&binary.left).to_owned();
                return self.add(binary, "forget the 1 in", Change::Replace(rest));
            }
            _ => return,
        };
        for operand in [&*binary.left, &*binary.right] {
            // `a && b && c` has three operands, although the parser sees `a && b` as one.
            let is_chain =
                matches!(operand, Expr::Binary(it) if self.text(&it.op) == self.text(&binary.op));
            if !is_chain && !binds(operand) {
                self.add(operand, "forget operand", Change::Force(neutral));
            }
        }
    }

    /// Adds the negation of a condition, unless another mutation of it has the same effect.
    fn negate(&mut self, condition: &Expr) {
        let is_repeated = match condition {
            Expr::Binary(binary) => matches!(binary.op, BinOp::Eq(_) | BinOp::Ne(_)),
            Expr::MethodCall(call) => call.method == "is_some" || call.method == "is_none",
            Expr::Unary(unary) => matches!(unary.op, UnOp::Not(_)),
            _ => false,
        };
        if !is_repeated && !binds(condition) {
            let replacement = format!("!({})", self.text(condition));
            self.add(condition, "negate", Change::Replace(replacement));
        }
    }
}

/// True for a chain of conditions with a `let`, which is no expression of its own.
fn binds(condition: &Expr) -> bool {
    match condition {
        Expr::Let(_) => true,
        Expr::Binary(binary) => binds(&binary.left) || binds(&binary.right),
        _ => false,
    }
}

/// The other of two words that replace each other.
fn other<'a>(word: &str, (one, two): (&'a str, &'a str)) -> Option<&'a str> {
    (word == one)
        .then_some(two)
        .or((word == two).then_some(one))
}

impl<'ast> Visit<'ast> for Visitor {
    fn visit_item_impl(&mut self, item: &'ast syn::ItemImpl) {
        let name = self.text(&item.self_ty).split('<').next();
        let owner = format!("{}::", name.unwrap_or_default());
        let outer = std::mem::replace(&mut self.owner, owner);
        visit::visit_item_impl(self, item);
        self.owner = outer;
    }

    fn visit_item_fn(&mut self, item: &'ast syn::ItemFn) {
        self.visit_function(&item.sig, &item.block);
    }

    fn visit_impl_item_fn(&mut self, item: &'ast syn::ImplItemFn) {
        self.visit_function(&item.sig, &item.block);
    }

    fn visit_trait_item_fn(&mut self, item: &'ast syn::TraitItemFn) {
        if let Some(body) = &item.default {
            self.visit_function(&item.sig, body);
        }
    }

    // The expressions in constants, patterns and types are evaluated by the compiler.
    fn visit_item_const(&mut self, _: &'ast syn::ItemConst) {}
    fn visit_pat(&mut self, _: &'ast syn::Pat) {}
    fn visit_type(&mut self, _: &'ast syn::Type) {}

    fn visit_stmt(&mut self, statement: &'ast Stmt) {
        if let Stmt::Expr(
            Expr::Assign(_) | Expr::Binary(_) | Expr::Call(_) | Expr::MethodCall(_) | Expr::Try(_),
            Some(_),
        ) = statement
        {
            self.add(statement, "delete", Change::Delete);
        }
        visit::visit_stmt(self, statement);
    }

    fn visit_arm(&mut self, arm: &'ast syn::Arm) {
        if let Some((_, guard)) = &arm.guard {
            self.negate(guard);
        }
        visit::visit_arm(self, arm);
    }

    fn visit_expr(&mut self, expression: &'ast Expr) {
        match expression {
            Expr::If(branch) => {
                self.negate(&branch.cond);
                self.forget_test(branch);
            }
            Expr::Binary(binary) => {
                let operator = self.text(&binary.op);
                let new = OPERATORS.iter().find_map(|pair| other(operator, *pair));
                if let Some(new) = new.filter(|_| !binds(expression)) {
                    self.replace(expression, &binary.op, new);
                }
                self.forget_operands(binary);
            }
            Expr::Unary(unary) if matches!(unary.op, UnOp::Not(_)) => {
                self.replace(expression, &unary.op, "");
            }
            Expr::MethodCall(call) => {
                let name = call.method.to_string();
                let mut pairs = METHODS.iter().filter(|pair| pair.2 == call.args.len());
                if let Some(new) = pairs.find_map(|pair| other(&name, (pair.0, pair.1))) {
                    self.replace(expression, &call.method, new);
                }
            }
            Expr::Lit(literal) => {
                if let Lit::Bool(flag) = &literal.lit {
                    self.replace(expression, flag, if flag.value { "false" } else { "true" });
                }
            }
            _ => {}
        }
        visit::visit_expr(self, expression);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn changes(text: &str) -> Vec<(String, String)> {
        let source = Source::parse("f.rs", text.to_owned()).unwrap();
        let change = |it: &Mutation| (it.name.clone(), it.mutated_code());
        source.mutations.iter().map(change).collect()
    }

    #[test]
    fn each_token_is_mutated_once() {
        let found = changes("impl<T> A<T> { fn f() { /* é */ if a < b && !c { g(x.min(1)); } } }");
        let expected = [
            ("negate `a < b && !c`", "!(a < b && !c)"),
            ("forget test `a < b && !c`", "true"),
            ("&& to || in `a < b && !c`", "a < b || !c"),
            ("forget operand `a < b`", "true"),
            ("forget operand `!c`", "true"),
            ("< to <= in `a < b`", "a <= b"),
            ("drop ! of `!c`", "c"),
            ("delete `g(x.min(1));`", "(deleted)"),
            ("min to max in `x.min(1)`", "x.max(1)"),
        ];
        let expected = expected.map(|(it, new)| (format!("f.rs A::f: {it}"), new.to_owned()));
        assert_eq!(found, expected);
    }

    #[test]
    fn a_forgotten_guard_lets_everything_pass() {
        let mut found = changes("fn f() { if a || b || c { return d - 1; } if e {} else {} }");
        found.retain(|(name, _)| name.contains("forget"));
        let expected = [
            ("test `a || b || c`", "false"),
            ("operand `c`", "false"),
            ("operand `a`", "false"),
            ("operand `b`", "false"),
            ("the 1 in `d - 1`", "d"),
        ];
        let expected = expected.map(|(it, new)| (format!("f.rs f: forget {it}"), new.to_owned()));
        assert_eq!(found, expected);
    }

    #[test]
    fn equal_statements_have_different_names() {
        let found = changes("fn f() { g(); g(); }");
        assert_eq!(found[1].0, "f.rs f: delete `g();` (2)");
    }

    #[test]
    fn invariants_constants_and_bindings_are_left_alone() {
        let text = "const A: bool = true; fn holds() { a && b } const fn g() { 1 + 1 }
                    fn f() { if let Some(true) = a && let B = b {} }";
        assert_eq!(changes(text), []);
    }
}
