//! The structure of one Rust file, as parsed by `syn`.

use std::ops::Range;

use proc_macro2::{Delimiter, TokenStream, TokenTree};
use syn::punctuated::Punctuated;
use syn::spanned::Spanned;
use syn::visit::{self, Visit};
use syn::{Attribute, Expr, Lit, Member, Pat, Token, Type};

/// Consecutive lines of a file, counted from 0.
pub(crate) type Lines = Range<usize>;

/// The parts of a file that the gallery quotes or searches, each list in the order of the source.
#[derive(Default)]
pub(crate) struct Outline {
    /// The module's documentation, as Markdown.
    pub(crate) documentation: String,
    /// The names of the protocols that the file declares, taken from its `Suite { name, .. }`
    /// expressions.
    pub(crate) protocols: Vec<String>,
    pub(crate) enums: Vec<Enum>,
    pub(crate) unit_structs: Vec<String>,
    pub(crate) impls: Vec<Impl>,
    pub(crate) functions: Vec<Definition>,
    pub(crate) variables: Vec<Definition>,
    /// The lines of each statement, each match arm, and each field of a struct expression.
    pub(crate) statements: Vec<Lines>,
    /// The elements of arrays, and the arguments of macros such as `vec!`.
    pub(crate) elements: Vec<Lines>,
    pub(crate) names: Vec<Name>,
}

pub(crate) struct Enum {
    pub(crate) name: String,
    pub(crate) variants: Vec<String>,
}

pub(crate) struct Impl {
    pub(crate) trait_name: Option<String>,
    pub(crate) type_name: String,
    pub(crate) lines: Lines,
}

/// The name and the lines of a function (without its attributes) or of a `let` statement.
pub(crate) struct Definition {
    pub(crate) name: String,
    pub(crate) lines: Lines,
}

/// One occurrence of an identifier or a keyword.
pub(crate) struct Name {
    pub(crate) text: String,
    pub(crate) line: usize,
    pub(crate) qualifier: Qualifier,
    /// True if parentheses follow.
    pub(crate) is_called: bool,
}

/// The path segment or the receiver before a [`Name`]. The string is empty if something other than
/// an identifier precedes the `::` or the `.`, as in `f().name`.
pub(crate) enum Qualifier {
    None,
    /// `parent::name`
    Path(String),
    /// `receiver.name`
    Receiver(String),
}

impl Outline {
    pub(crate) fn parse(text: &str) -> syn::Result<Self> {
        let tokens: TokenStream = text.parse()?;
        let file: syn::File = syn::parse2(tokens.clone())?;
        let mut outline = Self {
            documentation: documentation(&file.attrs),
            ..Self::default()
        };
        outline.visit_file(&file);
        // The syntax tree does not cover the inside of a macro such as `matches!`, so names are
        // collected from the tokens instead.
        outline.add_tokens(tokens);
        Ok(outline)
    }

    pub(crate) fn names_in(&self, lines: &Lines) -> &[Name] {
        let first_from = |line| self.names.partition_point(|name| name.line < line);
        &self.names[first_from(lines.start)..first_from(lines.end)]
    }

    pub(crate) fn mentions(&self, lines: &Lines, name: &str) -> bool {
        self.names_in(lines).iter().any(|found| found.text == name)
    }

    pub(crate) fn begins_with(&self, lines: &Lines, name: &str) -> bool {
        self.names_in(lines)
            .first()
            .is_some_and(|first| first.text == name)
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
                    qualifier: qualifier(&tokens[..at]),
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
            lines: lines(signature).start..body.brace_token.span.close().end().line,
        });
    }
}

impl Visit<'_> for Outline {
    fn visit_item_enum(&mut self, item: &syn::ItemEnum) {
        let variants = item
            .variants
            .iter()
            .map(|variant| variant.ident.to_string());
        self.enums.push(Enum {
            name: item.ident.to_string(),
            variants: variants.collect(),
        });
    }

    fn visit_item_struct(&mut self, item: &syn::ItemStruct) {
        if item.fields.is_empty() {
            self.unit_structs.push(item.ident.to_string());
        }
    }

    fn visit_item_impl(&mut self, item: &syn::ItemImpl) {
        if let Type::Path(own) = &*item.self_ty {
            self.impls.push(Impl {
                trait_name: item.trait_.as_ref().map(|(_, path, _)| last_segment(path)),
                type_name: last_segment(&own.path),
                lines: lines(&item.brace_token.span.join()),
            });
        }
        visit::visit_item_impl(self, item);
    }

    fn visit_item_fn(&mut self, item: &syn::ItemFn) {
        self.add_function(&item.sig, &item.block);
        visit::visit_item_fn(self, item);
    }

    fn visit_impl_item_fn(&mut self, item: &syn::ImplItemFn) {
        self.add_function(&item.sig, &item.block);
        visit::visit_impl_item_fn(self, item);
    }

    fn visit_local(&mut self, local: &syn::Local) {
        if let Pat::Ident(pattern) = &local.pat {
            self.variables.push(Definition {
                name: pattern.ident.to_string(),
                lines: lines(local),
            });
        }
        visit::visit_local(self, local);
    }

    fn visit_stmt(&mut self, statement: &syn::Stmt) {
        self.statements.push(lines(statement));
        visit::visit_stmt(self, statement);
    }

    fn visit_arm(&mut self, arm: &syn::Arm) {
        self.statements.push(lines(arm));
        visit::visit_arm(self, arm);
    }

    fn visit_expr_struct(&mut self, value: &syn::ExprStruct) {
        for field in &value.fields {
            self.statements.push(lines(field));
            let is_name = matches!(&field.member, Member::Named(name) if name == "name");
            if is_name && value.path.is_ident("Suite") {
                self.protocols.extend(string(&field.expr));
            }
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

/// The value of an expression that is a string literal.
fn string(expression: &Expr) -> Option<String> {
    if let Expr::Lit(literal) = expression
        && let Lit::Str(string) = &literal.lit
    {
        Some(string.value())
    } else {
        None
    }
}

/// The text of the doc comments among these attributes.
fn documentation(attributes: &[Attribute]) -> String {
    let comments = attributes
        .iter()
        .filter(|attribute| attribute.path().is_ident("doc"));
    let lines = comments.filter_map(|comment| {
        let line = string(&comment.meta.require_name_value().ok()?.value)?;
        Some(line.strip_prefix(' ').unwrap_or(&line).to_owned())
    });
    lines.collect::<Vec<_>>().join("\n")
}

fn qualifier(before: &[TokenTree]) -> Qualifier {
    let is = |token: &TokenTree, sign| match token {
        TokenTree::Punct(punct) => punct.as_char() == sign,
        TokenTree::Group(_) | TokenTree::Ident(_) | TokenTree::Literal(_) => false,
    };
    let name = |token: &TokenTree| match token {
        TokenTree::Ident(name) => name.to_string(),
        TokenTree::Group(_) | TokenTree::Punct(_) | TokenTree::Literal(_) => String::new(),
    };
    match before {
        [.., parent, one, two] if is(one, ':') && is(two, ':') => Qualifier::Path(name(parent)),
        [.., receiver, dot] if is(dot, '.') => Qualifier::Receiver(name(receiver)),
        _ => Qualifier::None,
    }
}
