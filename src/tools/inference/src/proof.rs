//! Writes candidate invariants as the lines of a proof. That text is a *draft* until the prover
//! accepts it. The *support* of a candidate is the set of others that keep it true in every step.
//!
//! The search never changes what the author has written. It adds invariants, the ghosts and
//! definitions that they need, and sometimes a line such as `safety [agreement] using one_vote`,
//! which lets the proof of a given invariant assume more.

mod clauses;
mod formatting;
mod ghosts;
mod writer;

use std::collections::{BTreeMap, BTreeSet};

use quorate_prover::SpecificationError;
use quorate_prover::toolkit::{Invariant, System};

use crate::candidates::CandidateId;
use crate::cube::Cube;
use crate::search::Search;
use writer::{Writer, Written};

/// One safety property or invariant of a draft.
struct Entry {
    name: String,
    /// The formula, or `None` if the author has written it.
    formula: Option<String>,
    comment: String,
    support: Vec<CandidateId>,
    /// The ghosts whose functions its formula mentions. Each has an invariant of the same name.
    ghosts: Vec<String>,
}

impl Entry {
    fn new(search: &Search<'_>, writer: &mut Writer<'_>, id: CandidateId) -> Self {
        let support = search.candidates[id].support.clone();
        let comment = String::new();
        let Some(cube) = &search.candidates[id].cube else {
            let given = &search.system.invariants[id].formula;
            return Self {
                name: given.name.clone(),
                formula: None,
                comment,
                support,
                ghosts: writer.ghosts_of([&given.body].into_iter()),
            };
        };
        let Written { name, formula } = writer.invariant(cube);
        Self {
            name,
            formula: Some(formula),
            comment,
            support,
            ghosts: writer.ghosts_of(
                cube.features()
                    .map(|feature| &search.features[feature].body),
            ),
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Comments {
    With,
    Without,
}

/// Some candidates in words, with the ghosts and the definitions that they need.
pub(crate) struct Draft<'a> {
    system: &'a System,
    /// The ghosts and the definitions.
    preamble: Vec<String>,
    /// The name of each new ghost, which is also that of its invariant.
    pub(crate) ghosts: Vec<String>,
    pub(crate) order: Vec<CandidateId>,
    entries: BTreeMap<CandidateId, Entry>,
}

impl<'a> Draft<'a> {
    /// Writes the candidates `ids`, which must include their supports.
    pub(crate) fn new(
        search: &Search<'a>,
        ids: &[CandidateId],
    ) -> Result<Self, SpecificationError> {
        let cubes = search.candidates.cubes(ids);
        let mut writer = Writer::new(search, &cubes.flat_map(Cube::features).collect())?;
        let mut entries = BTreeMap::new();
        for &id in ids {
            entries.insert(id, Entry::new(search, &mut writer, id));
        }
        Ok(Self {
            system: search.system,
            ghosts: writer.ghost_names(),
            preamble: writer.preamble,
            order: ids.to_vec(),
            entries,
        })
    }

    pub(crate) fn name(&self, id: CandidateId) -> &str {
        &self.entries[&id].name
    }

    /// The safety property or invariant of the author, if this candidate is one.
    fn given(&self, id: CandidateId) -> Option<&'a Invariant> {
        self.system.invariants.get(id)
    }

    /// The number of new invariants.
    pub(crate) fn len(&self) -> usize {
        let found = self.order.iter().filter(|id| self.given(**id).is_none());
        self.ghosts.len() + found.count()
    }

    /// Gives each new invariant a comment that says which action and which safety property need it.
    pub(crate) fn explain(&mut self, search: &mut Search<'_>) {
        let needed = search.candidates.needed();
        for &id in &self.order {
            // The needed ones are listed nearest first, so first users lead to a given invariant.
            let first_user = |id: &CandidateId| {
                let users = search.candidates.users(*id, &needed);
                users.first().copied().filter(|_| self.given(*id).is_none())
            };
            let chain: Vec<_> = std::iter::successors(first_user(&id), first_user).collect();
            let (Some(&user), Some(&goal)) = (chain.first(), chain.last()) else {
                continue;
            };
            let action = match search.action_that_needs(user, id) {
                Some(action) => format!("`{}`", self.system.actions[action].name),
                None => "An action".into(),
            };
            let goal = &self.system.invariants[goal].formula.name;
            let comment = if chain.len() == 1 {
                format!("{action} needs this to keep `{goal}`.")
            } else if let Some(Entry { name, .. }) = self.entries.get(&user) {
                format!("{action} needs this to keep `{name}`, and so `{goal}`.")
            } else {
                // The user is a guess, which the proof does not show.
                format!("{action} may need this to keep `{goal}`.")
            };
            if let Some(entry) = self.entries.get_mut(&id) {
                entry.comment = formatting::comment(&comment);
            }
        }
    }

    /// The lines to add to the proof. The proofs of the candidates that are `narrowed` assume only
    /// their supports. That is harder to read, but keeps the prover's searches small.
    pub(crate) fn text(&self, narrowed: &[CandidateId]) -> String {
        self.text_of(&self.order, narrowed, Comments::With)
    }

    /// The lines that the proof of one candidate needs. They have no comments, so they are the same
    /// before and after [`Draft::explain`].
    pub(crate) fn excerpt(&self, id: CandidateId) -> String {
        // The prover's luck depends on the order of the invariants, so it is that of the whole
        // text.
        let support = &self.entries[&id].support;
        let mut ids = self.order.clone();
        ids.retain(|other| *other == id || support.contains(other));
        self.text_of(&ids, &[id], Comments::Without)
    }

    fn text_of(&self, ids: &[CandidateId], narrowed: &[CandidateId], comments: Comments) -> String {
        let mut invariants = String::new();
        let mut further_uses = String::new();
        for &id in ids {
            let entry = &self.entries[&id];
            let name = &entry.name;
            let is_narrowed = narrowed.contains(&id);
            let uses = self.uses(id, is_narrowed, ids);
            let using = |head: &str| match (uses.is_empty(), is_narrowed) {
                (true, _) => String::new(),
                (false, true) => formatting::list(&format!("{head}using only"), &uses),
                (false, false) => formatting::list(&format!("{head}using"), &uses),
            };
            if let Some(formula) = &entry.formula {
                if comments == Comments::With {
                    invariants += &entry.comment;
                }
                invariants += &formatting::declaration(&format!("invariant [{name}]"), formula);
                invariants += &using("    ");
            } else if self.system.invariants[id].is_safety {
                further_uses += &using(&format!("safety [{name}] "));
            } else {
                further_uses += &using(&format!("invariant [{name}] "));
            }
        }
        let mut paragraphs = self.preamble.clone();
        paragraphs.extend([invariants, further_uses]);
        paragraphs.retain(|paragraph| !paragraph.is_empty());
        paragraphs.join("\n")
    }

    /// The invariants that the proof of a candidate has to name, among those that are `written`.
    ///
    /// A proof with `using only` has to name all of its support. Any other sees every invariant
    /// that is not hidden.
    fn uses(&self, id: CandidateId, is_narrowed: bool, written: &[CandidateId]) -> Vec<&str> {
        let entry = &self.entries[&id];
        let authors = self.given(id).map(|given| &given.uses);
        let was_narrowed = authors.is_some_and(|uses| uses.is_exclusive);
        let mut named = entry.support.clone();
        named.retain(|other| written.contains(other));
        let mut ghosts: Vec<&str> = Vec::new();
        if is_narrowed || was_narrowed {
            for other in named.iter().chain([&id]) {
                for ghost in &self.entries[other].ghosts {
                    if !ghosts.contains(&ghost.as_str()) {
                        ghosts.push(ghost);
                    }
                }
            }
        } else {
            named.retain(|other| self.given(*other).is_some_and(|given| given.is_hidden));
        }
        let mut names: Vec<&str> = named.iter().map(|other| self.name(*other)).collect();
        names.extend(ghosts);
        if let Some(authors) = authors {
            names.retain(|name| authors.names.iter().all(|known| known != name));
        }
        // `using only` needs a name, and every proof may assume its own invariant.
        if names.is_empty() && is_narrowed && !was_narrowed {
            names.push(&entry.name);
        }
        names
    }
}

/// The formulas of some candidates, for a person to read. They need no ghost and no new definition.
pub(crate) fn formulas(
    search: &Search<'_>,
    ids: &[CandidateId],
) -> Result<Vec<String>, SpecificationError> {
    let mut writer = Writer::new(search, &BTreeSet::new())?;
    let cubes = search.candidates.cubes(ids);
    Ok(cubes.map(|cube| writer.invariant(cube).formula).collect())
}
