//! Names that nothing else has, and lines that are not too long.

use std::collections::BTreeSet;

use quorate_proofs::logic::{SortId, System};
use quorate_proofs::source::Source;

/// The width at which a formula or a comment is wrapped.
const WIDTH: usize = 100;

/// The letters of the variables that are nodes, and of no others.
const OF_NODES: [char; 3] = ['N', 'M', 'L'];

/// The names that are taken.
#[derive(Clone)]
pub(super) struct Names(BTreeSet<String>);

impl Names {
    /// Takes every word of a specification and of its proof, apart from the comments.
    pub(super) fn of(source: &Source) -> Self {
        let lines = source.specification.lines().chain(source.proof.lines());
        let code = lines.filter_map(|line| line.split('#').next());
        let words = code.flat_map(|it| it.split(|it: char| !it.is_alphanumeric() && it != '_'));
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
    let symbols = system.vocabulary.symbols.iter().map(|it| &it.name);
    let values = system.vocabulary.sorts.iter().flat_map(|it| &it.values);
    let quorums = system.quorums.iter().map(|it| &it.name);
    let definitions = system.definitions.iter().map(|it| &it.name);
    symbols
        .chain(values)
        .chain(quorums)
        .chain(definitions)
        .any(|it| it == name)
}

/// Names for the variables of one formula. A letter stands for the same sort in the whole proof.
pub(super) struct Letters {
    /// For each sort, its letters, and the number of its variables so far.
    sorts: Vec<(Vec<char>, usize)>,
}

impl Letters {
    /// Gives each sort its initial or, if that is taken, another letter. Then each also gets the
    /// letter after that one, if it is free.
    pub(super) fn new(system: &System) -> Self {
        let mut taken = BTreeSet::from(OF_NODES);
        let mut sorts = vec![(OF_NODES.to_vec(), 0)];
        for sort in &system.vocabulary.sorts[1..] {
            let name = sort.name.to_ascii_uppercase();
            let mut wishes = name.chars().take(1).chain("IXYZ".chars()).chain('A'..='Z');
            let first = wishes.find(|it| it.is_ascii_uppercase() && taken.insert(*it));
            sorts.push((Vec::from_iter(first), 0));
        }
        for (letters, _) in &mut sorts[1..] {
            let next = letters.first().and_then(|it| (*it..='Z').nth(1));
            letters.extend(next.filter(|it| taken.insert(*it)));
        }
        Self { sorts }
    }

    pub(super) fn next(&mut self, sort: SortId) -> String {
        let (letters, count) = &mut self.sorts[sort];
        *count += 1;
        match (letters.get(*count - 1), letters.first()) {
            (Some(letter), _) => letter.to_string(),
            (None, Some(first)) => format!("{first}{}", *count + 1 - letters.len()),
            (None, None) => format!("S{sort}_{count}"),
        }
    }
}

/// The lines of a comment.
pub(super) fn comment(text: &str) -> String {
    wrap(format!("# {text}").split(' '), "# ")
}

/// The lines of a declaration. They are broken before the conclusion if that is enough, or else
/// before the formula, or else before any connective.
pub(super) fn declaration(head: &str, formula: &str) -> String {
    let whole = format!("{head} {formula}");
    let is_outermost = |place: &usize| {
        whole[..*place].matches('(').count() == whole[..*place].matches(')').count()
    };
    let arrow = whole
        .match_indices(" -> ")
        .map(|it| it.0)
        .find(is_outermost);
    let halves = arrow.map(|place| [&whole[..place], &whole[place + 1..]]);
    let texts = halves.into_iter().chain([[head, formula]]);
    let mut texts = texts.map(|halves| wrap(halves.into_iter(), "    "));
    texts
        .find(|text| text.lines().all(|it| it.len() <= WIDTH))
        .unwrap_or_else(|| {
            let marked = ["->", "&", "|"].iter().fold(whole.clone(), |text, sign| {
                text.replace(&format!(" {sign} "), &format!("\n{sign} "))
            });
            wrap(marked.lines(), "    ")
        })
}

/// The lines of a list of names after some words.
pub(super) fn list(head: &str, names: &[&str]) -> String {
    let names = names.join(", ");
    wrap([head].into_iter().chain(names.split(' ')), "    ")
}

/// Joins pieces by blanks, or by a line break and `indent` where a line would be too long.
fn wrap<'p>(mut pieces: impl Iterator<Item = &'p str>, indent: &str) -> String {
    let mut text = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        let used = text.lines().next_back().map_or(0, str::len);
        text += &if used + piece.len() < WIDTH {
            format!(" {piece}")
        } else {
            format!("\n{indent}{piece}")
        };
    }
    text + "\n"
}
