//! Names that nothing else has, and lines that are not too long.

use std::collections::BTreeSet;

use quorate_drawing::text::lines_of;
use quorate_prover::Specification;
use quorate_prover::toolkit::{SortId, System};

/// The width at which a formula or a comment is wrapped.
const WIDTH: usize = 100;

/// The letters of the variables that are nodes, and of no others.
const OF_NODES: [char; 3] = ['N', 'M', 'L'];

/// The names that are taken.
pub(super) struct Names(BTreeSet<String>);

impl Names {
    /// Takes every word of a specification and of its proof, apart from the comments.
    pub(super) fn of(specification: &Specification) -> Self {
        let lines = specification
            .text()
            .lines()
            .chain(specification.proof().lines());
        let code = lines.filter_map(|line| line.split('#').next());
        let is_separator = |letter: char| !letter.is_alphanumeric() && letter != '_';
        let words = code.flat_map(|line| line.split(is_separator));
        Self(words.map(str::to_owned).collect())
    }

    /// Takes a name: `wanted`, with a number if need be.
    pub(super) fn fresh(&mut self, wanted: &str) -> String {
        let numbered = (2..=u32::MAX).map(|number| format!("{wanted}_{number}"));
        let mut names = [wanted.to_owned()].into_iter().chain(numbered);
        names
            .find(|name| self.0.insert(name.clone()))
            .unwrap_or_default()
    }
}

/// True if a formula could mean something by this name already.
pub(super) fn is_defined(system: &System, name: &str) -> bool {
    let symbols = system.vocabulary.symbols.iter().map(|symbol| &symbol.name);
    let values = system.vocabulary.sorts.iter().flat_map(|sort| &sort.values);
    let quorums = system.quorums.iter().map(|quorum| &quorum.name);
    let definitions = system.definitions.iter().map(|definition| &definition.name);
    let mut names = symbols.chain(values).chain(quorums).chain(definitions);
    names.any(|known| known == name)
}

/// Names for the variables of one formula. A letter stands for the same sort in the whole proof.
pub(super) struct Letters {
    sorts: Vec<Supply>,
}

/// The letters of one sort.
struct Supply {
    letters: Vec<char>,
    /// The number of variables that have a name so far.
    used: usize,
}

impl Letters {
    /// Gives each sort its initial or, if that is taken, another letter. Then each also gets the
    /// letter after that one, if it is free.
    pub(super) fn new(system: &System) -> Self {
        let mut taken = BTreeSet::from(OF_NODES);
        let mut sorts = vec![OF_NODES.to_vec()];
        for sort in &system.vocabulary.sorts[1..] {
            let name = sort.name.to_ascii_uppercase();
            let mut wishes = name.chars().take(1).chain("IXYZ".chars()).chain('A'..='Z');
            let first = wishes.find(|wish| wish.is_ascii_uppercase() && taken.insert(*wish));
            sorts.push(Vec::from_iter(first));
        }
        for letters in &mut sorts[1..] {
            let second = letters.first().and_then(|first| (*first..='Z').nth(1));
            letters.extend(second.filter(|second| taken.insert(*second)));
        }
        let sorts = sorts.into_iter().map(|letters| Supply { letters, used: 0 });
        Self {
            sorts: sorts.collect(),
        }
    }

    /// The next name for a variable of this sort: `V`, `W`, `V2`, `V3`, and so on.
    pub(super) fn next(&mut self, sort: SortId) -> String {
        let Supply { letters, used } = &mut self.sorts[sort];
        *used += 1;
        if let Some(letter) = letters.get(*used - 1) {
            return letter.to_string();
        }
        match letters.first() {
            Some(first) => format!("{first}{}", *used + 1 - letters.len()),
            None => format!("S{sort}_{used}"),
        }
    }
}

/// The lines of a comment.
pub(super) fn comment(text: &str) -> String {
    text_of(format!("# {text}").split(' '), "# ")
}

/// The lines of a declaration. They are broken before the conclusion if that is enough, or else
/// before the formula, or else before any connective.
pub(super) fn declaration(head: &str, formula: &str) -> String {
    let whole = format!("{head} {formula}");
    let mut layouts = Vec::new();
    if let Some(arrow) = outermost_arrow(&whole) {
        layouts.push([&whole[..arrow], &whole[arrow + 1..]]);
    }
    layouts.push([head, formula]);
    for halves in layouts {
        let text = text_of(halves.into_iter(), "    ");
        if text.lines().all(|line| line.len() <= WIDTH) {
            return text;
        }
    }
    let mut pieces = whole.clone();
    for sign in ["->", "&", "|"] {
        pieces = pieces.replace(&format!(" {sign} "), &format!("\n{sign} "));
    }
    text_of(pieces.lines(), "    ")
}

/// The place of the blank before the first `->` that stands in no brackets.
fn outermost_arrow(text: &str) -> Option<usize> {
    let mut places = text.match_indices(" -> ").map(|(place, _)| place);
    places.find(|place| {
        let before = &text[..*place];
        before.matches('(').count() == before.matches(')').count()
    })
}

/// The lines of a list of names after some words.
pub(super) fn list(head: &str, names: &[&str]) -> String {
    let names = names.join(", ");
    text_of([head].into_iter().chain(names.split(' ')), "    ")
}

/// Some pieces as whole lines of a proof.
fn text_of<'p>(pieces: impl Iterator<Item = &'p str>, indent: &str) -> String {
    lines_of(pieces, indent, WIDTH).join("\n") + "\n"
}
