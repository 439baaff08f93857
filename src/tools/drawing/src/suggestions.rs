//! Suggestions for a name that the user has mistyped.

/// The most names that are suggested.
const SUGGESTIONS_MAX: usize = 5;
/// A shorter text is a part of too many names to say anything.
const PART_MIN: usize = 3;

/// The reason to suggest a name. Earlier variants are suggested first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Likeness {
    /// The name differs only in case, or in hyphens and underscores.
    Same,
    /// The name contains the typed text.
    Contains,
    /// The name, or one of its words, is this many edits away from the typed text.
    Near(usize),
    /// The typed text contains the name.
    IsContained,
}

/// The known names that the user may have meant: first those that contain `typed`, and then near
/// spellings. The result is empty if no name is near.
///
/// ```
/// use quorate_drawing::suggestions::nearest;
///
/// assert_eq!(nearest("paxos", ["raft", "paxos_commit"]), ["paxos_commit"]);
/// assert_eq!(nearest("ratf", ["raft", "paxos_commit"]), ["raft"]);
/// ```
pub fn nearest(typed: &str, known: impl IntoIterator<Item: Into<String>>) -> Vec<String> {
    let mut similar: Vec<(Likeness, String)> = known
        .into_iter()
        .map(Into::into)
        .filter_map(|name: String| Some((likeness(typed, &name)?, name)))
        .collect();
    similar.sort_by(|(one, name), (other, other_name)| {
        (one, name.len()).cmp(&(other, other_name.len()))
    });
    similar.truncate(SUGGESTIONS_MAX);
    similar.into_iter().map(|(_, name)| name).collect()
}

fn likeness(typed: &str, name: &str) -> Option<Likeness> {
    let [typed, name] = [typed, name].map(|text| text.to_lowercase().replace('-', "_"));
    if typed == name {
        return Some(Likeness::Same);
    }
    if typed.len() >= PART_MIN && name.contains(&typed) {
        return Some(Likeness::Contains);
    }
    let edits = name
        .split('_')
        .chain([name.as_str()])
        .map(|word| strsim::damerau_levenshtein(&typed, word))
        .min()?;
    if edits <= typed.len() / 3 {
        return Some(Likeness::Near(edits));
    }
    (name.len() >= PART_MIN && typed.contains(&name)).then_some(Likeness::IsContained)
}

/// The question that offers these names, or `None` if there are none.
pub fn did_you_mean(names: &[String]) -> Option<String> {
    Some(match names.split_last()? {
        (only, []) => format!("did you mean {only}?"),
        (last, others) => format!("did you mean {} or {last}?", others.join(", ")),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const PROTOCOLS: [&str; 9] = [
        "raft_paper",
        "raft",
        "pbft",
        "paxos_paper",
        "paxos_commit",
        "two_phase_commit",
        "cap_store",
        "strong_store",
        "cache",
    ];

    #[test]
    fn names_that_contain_the_word_are_suggested() {
        for (typed, expected) in [
            ("paxos", ["paxos_paper", "paxos_commit"]),
            ("commit", ["paxos_commit", "two_phase_commit"]),
            ("store", ["cap_store", "strong_store"]),
            ("Raft", ["raft", "raft_paper"]),
        ] {
            assert_eq!(nearest(typed, PROTOCOLS), expected);
        }
    }

    #[test]
    fn near_spellings_follow_the_names_that_contain_the_word() {
        assert_eq!(
            nearest("crash", ["trash", "two-crashes"]),
            ["two-crashes", "trash"]
        );
        assert_eq!(nearest("raft_papr", PROTOCOLS), ["raft_paper", "raft"]);
        assert_eq!(nearest("paxso", PROTOCOLS), ["paxos_paper", "paxos_commit"]);
    }

    #[test]
    fn nothing_is_suggested_if_nothing_is_near() {
        for typed in ["zookeeper", "a", ""] {
            assert_eq!(did_you_mean(&nearest(typed, PROTOCOLS)), None);
        }
    }
}
