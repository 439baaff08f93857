//! The text of a specification, places in it, and errors that show their place.

use std::borrow::Cow;
use std::ops::Range;

use annotate_snippets::{AnnotationKind, Group, Level, Renderer, Snippet};

/// One of the two files of a specification. The number is 0 for the specification itself, and
/// counts those that it [includes](Included) from 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum File {
    /// `NAME.spec`, which says what the protocol does and guarantees. A reader has to trust it.
    Specification(usize),
    /// `NAME.proof`, which says why the safety properties hold. The prover checks all of it.
    Proof(usize),
}

impl File {
    pub(crate) const OWN: [Self; 2] = [Self::Specification(0), Self::Proof(0)];

    pub(crate) fn is_proof(self) -> bool {
        matches!(self, Self::Proof(_))
    }
}

/// A range of bytes in a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Span {
    pub file: File,
    pub start: usize,
    pub end: usize,
}

impl Span {
    pub fn mistake(self, message: impl Into<String>) -> Mistake {
        Mistake {
            span: self,
            message: message.into(),
        }
    }

    fn range(self) -> Range<usize> {
        self.start..self.end
    }
}

/// A mistake in a specification. The message says what to change.
#[derive(Clone, Debug)]
pub struct Mistake {
    span: Span,
    message: String,
}

/// The two files of a specification that a line `include "NAME"` names.
#[derive(Clone, Debug)]
pub struct Included {
    pub(crate) name: Cow<'static, str>,
    pub(crate) specification: Cow<'static, str>,
    pub(crate) proof: Cow<'static, str>,
}

impl Included {
    /// The texts of `NAME.spec` and `NAME.proof`.
    pub const fn new(name: &'static str, specification: &'static str, proof: &'static str) -> Self {
        Self {
            name: Cow::Borrowed(name),
            specification: Cow::Borrowed(specification),
            proof: Cow::Borrowed(proof),
        }
    }
}

/// The name and the files of a specification.
#[derive(Clone, Debug)]
pub(crate) struct Source {
    pub name: Cow<'static, str>,
    pub specification: Cow<'static, str>,
    pub proof: Cow<'static, str>,
    /// All that it includes, directly or not.
    pub included: Cow<'static, [Included]>,
}

impl Source {
    pub(crate) fn text(&self, file: File) -> &str {
        // `specification!` fills a `static`, so it cannot do this itself.
        quorate_text::included(match file {
            File::Specification(0) => &self.specification,
            File::Proof(0) => &self.proof,
            File::Specification(number) => &self.included[number - 1].specification,
            File::Proof(number) => &self.included[number - 1].proof,
        })
    }

    /// The names of the specification and of those that it includes, by their numbers.
    fn names(&self) -> impl Iterator<Item = &str> {
        let included = self.included.iter().map(|included| &*included.name);
        std::iter::once(&*self.name).chain(included)
    }

    /// The number that the [files](File) of the specification with this name have.
    pub(crate) fn number_of(&self, name: &str) -> Option<usize> {
        self.names().position(|known| known == name)
    }

    fn file_name(&self, file: File) -> String {
        let (number, extension) = match file {
            File::Specification(number) => (number, "spec"),
            File::Proof(number) => (number, "proof"),
        };
        let name = self.names().nth(number).unwrap_or_default();
        format!("{name}.{extension}")
    }

    /// The text of a span, on one line and without comments.
    pub(crate) fn quote(&self, span: Span) -> String {
        let lines = self.text(span.file)[span.range()].split(['\r', '\n']);
        let code = lines.filter_map(|line| line.split('#').next());
        let words: Vec<&str> = code.flat_map(str::split_whitespace).collect();
        words.join(" ")
    }

    /// The file and the line of a span, such as `raft.spec:12`.
    pub(crate) fn place(&self, span: Span) -> String {
        format!("{}:{}", self.file_name(span.file), self.line(span))
    }

    /// The name of a span's file, unless that is one of the specification's own.
    pub(crate) fn included_file(&self, span: Span) -> Option<String> {
        (!File::OWN.contains(&span.file)).then(|| self.file_name(span.file))
    }

    /// The line in which a span begins, counted from 1.
    pub(crate) fn line(&self, span: Span) -> usize {
        let before = &self.text(span.file)[..span.start];
        before.matches(['\r', '\n']).count() - before.matches("\r\n").count() + 1
    }

    /// The comment at the end of the line in which a span ends. Empty if there is none.
    pub(crate) fn comment(&self, span: Span) -> &str {
        let rest = self.text(span.file)[span.end..].split(['\r', '\n']).next();
        let comment = rest.and_then(|rest| rest.split_once('#'));
        comment.map_or("", |(_, comment)| comment.trim())
    }

    /// The lines of a declaration with the comment right above it, and labels under some `parts`.
    pub(crate) fn excerpt(&self, declaration: Span, parts: &[(Span, String)]) -> String {
        let text = self.text(declaration.file);
        let above = text[..declaration.start].split_inclusive('\n').rev();
        let comment = above.take_while(|line| line.starts_with('#'));
        let start = declaration.start - comment.map(str::len).sum::<usize>();
        let labels = parts.iter().map(|(span, label)| {
            let part = AnnotationKind::Primary.span(span.range());
            part.label(label)
        });
        let snippet = Snippet::source(text)
            .path(self.file_name(declaration.file))
            .annotations(labels)
            .annotation(AnnotationKind::Visible.span(start..declaration.end));
        Renderer::plain().render(&[Group::with_level(Level::ERROR).element(snippet)])
    }

    pub(crate) fn error(&self, Mistake { span, message }: Mistake) -> SpecificationError {
        let snippet = Snippet::source(self.text(span.file))
            .path(self.file_name(span.file))
            .annotation(AnnotationKind::Primary.span(span.range()));
        let report = [Level::ERROR.primary_title(&message).element(snippet)];
        SpecificationError {
            rendered: Renderer::plain().render(&report),
            place: self.place(span),
            message,
        }
    }
}

/// A mistake in the text of a specification or of its proof. Prints as a compiler's error does,
/// with the line and a mark under the place.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{rendered}")]
pub struct SpecificationError {
    /// The file and the line, such as `raft.spec:12`.
    pub place: String,
    /// The mistake, and what to change.
    pub message: String,
    rendered: String,
}
