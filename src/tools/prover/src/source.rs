//! The text of a specification, places in it, and errors that show their place.

use std::borrow::Cow;
use std::ops::Range;

use annotate_snippets::{AnnotationKind, Group, Level, Renderer, Snippet};

/// One of the two files of a specification.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum File {
    /// `NAME.spec`, which says what the protocol does and guarantees. A reader has to trust it.
    Specification,
    /// `NAME.proof`, which says why the safety properties hold. The prover checks all of it.
    Proof,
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

/// The name and the two files of a specification.
#[derive(Debug)]
pub(crate) struct Source {
    pub name: Cow<'static, str>,
    pub specification: Cow<'static, str>,
    pub proof: Cow<'static, str>,
}

impl Source {
    pub(crate) fn text(&self, file: File) -> &str {
        // `specification!` fills a `static`, so it cannot do this itself.
        quorate_text::included(match file {
            File::Specification => &self.specification,
            File::Proof => &self.proof,
        })
    }

    fn file_name(&self, file: File) -> String {
        match file {
            File::Specification => format!("{}.spec", self.name),
            File::Proof => format!("{}.proof", self.name),
        }
    }

    /// The text of a span, on one line and without comments.
    pub(crate) fn quote(&self, span: Span) -> String {
        let lines = self.text(span.file)[span.range()].lines();
        let code = lines.filter_map(|line| line.split('#').next());
        let words: Vec<&str> = code.flat_map(str::split_whitespace).collect();
        words.join(" ")
    }

    /// The file and the line of a span, such as `raft.spec:12`.
    pub(crate) fn place(&self, span: Span) -> String {
        format!("{}:{}", self.file_name(span.file), self.line(span))
    }

    /// The line in which a span begins, counted from 1.
    pub(crate) fn line(&self, span: Span) -> usize {
        self.text(span.file)[..span.start].matches('\n').count() + 1
    }

    /// The comment at the end of the line in which a span ends. Empty if there is none.
    pub(crate) fn comment(&self, span: Span) -> &str {
        let rest = self.text(span.file)[span.end..].lines().next();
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
