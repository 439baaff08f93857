//! The structure of one Rust file, as parsed by `syn`.

use std::ops::Range;

use proc_macro2::{Delimiter, TokenStream, TokenTree};
use syn::punctuated::Punctuated;
use syn::spanned::Spanned;
use syn::visit::{self, Visit};
use syn::{Expr, Pat, Token, Type};

/// Consecutive lines of a file, counted from 0.
pub(crate) type Lines = Range<usize>;

/// The parts of a file that a page quotes or searches. The functions and the names are in
/// the order of the source.
#[derive(Debug, Default)]
pub(super) struct Outline {
    pub(super) functions: Vec<Definition>,
    /// The lines of each statement, each match arm, and each field of a struct expression.
    pub(super) statements: Vec<Lines>,
    /// The elements of arrays, and the arguments of macros such as `vec!`.
    pub(super) elements: Vec<Lines>,
    pub(super) arms: Vec<Arm>,
    pub(super) names: Vec<Name>,
    /// During the visit, the type whose `impl` block is being read.
    owner: Option<String>,
}

/// An arm of a `match`.
#[derive(Debug)]
pub(super) struct Arm {
    pub(super) lines: Lines,
    /// The line at which its `match` begins.
    pub(super) of_match: usize,
    /// The variants in its pattern, each after the name of its enum, which is empty if not written.
    pub(super) variants: Vec<(String, String)>,
    /// The name of the function that it calls, if it does nothing else.
    pub(super) only_call: Option<String>,
}

/// The name and the lines of a function (without its attributes).
#[derive(Debug)]
pub(super) struct Definition {
    pub(super) name: String,
    /// The type whose method it is.
    pub(super) owner: Option<String>,
    pub(super) lines: Lines,
}

/// One occurrence of an identifier or a keyword.
#[derive(Debug)]
pub(super) struct Name {
    pub(super) text: String,
    pub(super) line: usize,
    /// True if `::` or `.` precedes it.
    pub(super) is_qualified: bool,
    /// True if parentheses follow.
    pub(super) is_called: bool,
}

impl Outline {
    pub(super) fn parse(text: &str) -> syn::Result<Self> {
        let tokens: TokenStream = text.parse()?;
        let file: syn::File = syn::parse2(tokens.clone())?;
        let mut outline = Self::default();
        outline.visit_file(&file);
        // The syntax tree does not cover the inside of a macro such as `matches!`, so names are
        // collected from the tokens instead.
        outline.add_tokens(tokens);
        Ok(outline)
    }

    pub(super) fn names_in(&self, lines: &Lines) -> &[Name] {
        let first_from = |line| self.names.partition_point(|name| name.line < line);
        &self.names[first_from(lines.start)..first_from(lines.end)]
    }

    /// The innermost function that has this line.
    pub(super) fn function_around(&self, line: usize) -> Option<&Definition> {
        let mut functions = self.functions.iter();
        functions.rfind(|function| function.lines.contains(&line))
    }

    /// The piece around a line that begins last. Of several that begin on one line, it is the
    /// longest, because an excerpt consists of whole lines.
    pub(super) fn innermost(pieces: &[Lines], line: usize) -> Option<Lines> {
        let around = pieces.iter().filter(|lines| lines.contains(&line));
        around.max_by_key(|lines| (lines.start, lines.end)).cloned()
    }

    fn add_tokens(&mut self, tokens: TokenStream) {
        let tokens: Vec<TokenTree> = tokens.into_iter().collect();
        for (at, token) in tokens.iter().enumerate() {
            let line = token.span().start().line - 1;
            match token {
                TokenTree::Group(group) => self.add_tokens(group.stream()),
                TokenTree::Ident(name) => self.names.push(Name {
                    text: name.to_string(),
                    line,
                    is_qualified: is_qualified(&tokens[..at]),
                    is_called: matches!(
                        tokens.get(at + 1),
                        Some(TokenTree::Group(next)) if next.delimiter() == Delimiter::Parenthesis
                    ),
                }),
                TokenTree::Literal(_) | TokenTree::Punct(_) => {}
            }
        }
    }

    fn add_function(&mut self, signature: &syn::Signature, body: &syn::Block) {
        self.functions.push(Definition {
            name: signature.ident.to_string(),
            owner: self.owner.clone(),
            lines: lines(signature).start..body.brace_token.span.close().end().line,
        });
    }
}

impl Visit<'_> for Outline {
    fn visit_item_mod(&mut self, module: &syn::ItemMod) {
        if module.ident != "tests" {
            visit::visit_item_mod(self, module);
        }
    }

    fn visit_item_impl(&mut self, item: &syn::ItemImpl) {
        let outer = self.owner.take();
        if let Type::Path(own) = &*item.self_ty {
            self.owner = Some(last_segment(&own.path));
        }
        visit::visit_item_impl(self, item);
        self.owner = outer;
    }

    fn visit_item_fn(&mut self, item: &syn::ItemFn) {
        self.add_function(&item.sig, &item.block);
        visit::visit_item_fn(self, item);
    }

    fn visit_impl_item_fn(&mut self, item: &syn::ImplItemFn) {
        self.add_function(&item.sig, &item.block);
        visit::visit_impl_item_fn(self, item);
    }

    fn visit_stmt(&mut self, statement: &syn::Stmt) {
        self.statements.push(lines(statement));
        visit::visit_stmt(self, statement);
    }

    fn visit_expr_match(&mut self, expression: &syn::ExprMatch) {
        let of_match = lines(&expression.match_token).start;
        for arm in &expression.arms {
            self.statements.push(lines(arm));
            let mut variants = Variants::default();
            if let Pat::Guard(guarded) = &arm.pat {
                variants.visit_pat(&guarded.pat);
            } else {
                variants.visit_pat(&arm.pat);
            }
            self.arms.push(Arm {
                lines: lines(arm),
                of_match,
                variants: variants.0,
                only_call: only_call(&arm.body),
            });
        }
        visit::visit_expr_match(self, expression);
    }

    fn visit_expr_struct(&mut self, value: &syn::ExprStruct) {
        for field in &value.fields {
            self.statements.push(lines(field));
        }
        visit::visit_expr_struct(self, value);
    }

    fn visit_expr_array(&mut self, array: &syn::ExprArray) {
        self.elements.extend(array.elems.iter().map(lines));
        visit::visit_expr_array(self, array);
    }

    fn visit_macro(&mut self, call: &syn::Macro) {
        // A macro with a syntax of its own contributes only its tokens.
        let arguments = call.parse_body_with(Punctuated::<Expr, Token![,]>::parse_terminated);
        for argument in arguments.iter().flatten() {
            self.elements.push(lines(argument));
            self.visit_expr(argument);
        }
    }
}

fn lines(node: &impl Spanned) -> Lines {
    let span = node.span();
    span.start().line - 1..span.end().line
}

fn last_segment(path: &syn::Path) -> String {
    let last = path.segments.last().expect("a path has a segment");
    last.ident.to_string()
}

/// The last two segments of each path of a pattern.
#[derive(Default)]
struct Variants(Vec<(String, String)>);

impl Visit<'_> for Variants {
    fn visit_path(&mut self, path: &syn::Path) {
        let mut names = path.segments.iter().rev().map(|one| one.ident.to_string());
        if let Some(variant) = names.next() {
            self.0.push((names.next().unwrap_or_default(), variant));
        }
    }
}

fn only_call(body: &Expr) -> Option<String> {
    if let Expr::Block(block) = body
        && let [syn::Stmt::Expr(only, _)] = block.block.stmts.as_slice()
    {
        only_call(only)
    } else if let Expr::MethodCall(call) = body {
        Some(call.method.to_string())
    } else if let Expr::Call(call) = body
        && let Expr::Path(function) = &*call.func
    {
        Some(last_segment(&function.path))
    } else {
        None
    }
}

fn is_qualified(before: &[TokenTree]) -> bool {
    let is =
        |token: &TokenTree, sign| matches!(token, TokenTree::Punct(mark) if mark.as_char() == sign);
    matches!(before, [.., dot] if is(dot, '.'))
        || matches!(before, [.., one, two] if is(one, ':') && is(two, ':'))
}
