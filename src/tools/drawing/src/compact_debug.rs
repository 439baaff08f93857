//! A compact notation for the `Debug` text of values, with less punctuation and fewer fields.
//!
//! ```text
//! Raft(Append { term: 3, entries: [Entry { command: Put("x", "A") }], read: None }) [call 1]
//! name:   Raft:Append
//! plain:  Raft:Append(term=3, entries=[Entry(Put(x, A))])
//! ```
//!
//! That notation leaves things out, so two values that differ may get the same text. Such values
//! are called *rivals* here. A drawing therefore gives all its values to [`abbreviate`] at once,
//! which never cuts what tells them apart.

use std::collections::{BTreeMap, BTreeSet};

use crate::value::{Tree, is_in_name, outermost};

/// Fields that only match an answer to its client request. A diagram shows that by the order of its
/// steps.
const PLUMBING: [&str; 1] = ["call_id"];
/// Fields whose values are understood without their names, as in `Put(x, A)`.
const EVIDENT: [&str; 10] = [
    "key",
    "value",
    "operation",
    "command",
    "request_id",
    "reply",
    "outcome",
    "entry",
    "record",
    "message",
];
/// A word of at least this many hexadecimal digits is taken for a digest.
const DIGEST_MIN: usize = 12;
/// The number of last digits that remain when a long decimal number is abbreviated, as in
/// `17000…042`. Without them, two times that are close to each other would look equal.
const NUMBER_END: usize = 3;
/// The number of digits that remain of a digest.
const DIGEST_SHOWN: usize = 5;
/// The length limit for important values: those of fields, and those of a step that is wrong, that
/// emits a value which violates the property, or whose protocol has no state views.
pub(crate) const KEY_VALUE_MAX: usize = 180;
/// The deepest level of a value that [`plain`] shows.
const DEPTH_MAX: usize = 6;

/// Cuts a text to at most `limit` characters, the last of which is then an ellipsis.
fn cut(text: &str, limit: usize) -> String {
    if text.chars().count() <= limit {
        return text.to_owned();
    }
    let beginning: String = text.chars().take(limit.saturating_sub(1)).collect();
    beginning.trim_end().to_owned() + "…"
}

/// Keeps only the beginning of each digest, and both ends of each number that is as long as one.
fn without_digests(text: &str) -> String {
    if text.len() < DIGEST_MIN {
        return text.to_owned();
    }
    let pieces = text.split_inclusive(|letter: char| !letter.is_ascii_alphanumeric());
    let shortened = pieces.map(|piece| {
        let digits = piece.trim_start_matches("0x");
        let length = digits.bytes().take_while(u8::is_ascii_hexdigit).count();
        let rest = &digits[length..];
        if length < DIGEST_MIN || rest.starts_with(char::is_alphanumeric) {
            return piece.to_owned();
        }
        let is_number = digits[..length].bytes().all(|byte| byte.is_ascii_digit());
        let end = &digits[length - if is_number { NUMBER_END } else { 0 }..];
        format!("{}…{end}", &digits[..DIGEST_SHOWN])
    });
    shortened.collect()
}

/// The identifier with which a text begins, if it is that of a type or a variant.
fn leading_name(text: &str) -> &str {
    let end = text.find(|letter| !is_in_name(letter));
    let name = &text[..end.unwrap_or(text.len())];
    let is_type = name.starts_with(char::is_uppercase) && !["Some", "None"].contains(&name);
    if is_type { name } else { "" }
}

/// Splits the text of a call or an answer into its value and its end, such as ` [call 1]`.
fn split_call_id(text: &str) -> (&str, &str) {
    let start = text.rfind(" [call ").filter(|_| text.ends_with(']'));
    text.split_at(start.unwrap_or(text.len()))
}

/// Removes the variants that only wrap another one. Returns their names, each followed by a colon,
/// and the wrapped value. With `opens_envelopes`, so are those that add a number to a message,
/// such as a session or an epoch.
fn unwrapped(text: &str, opens_envelopes: bool) -> (String, Tree<'_>) {
    let (text, _) = split_call_id(text);
    let mut wrappers = String::new();
    let mut tree = Tree::parse("", text);
    loop {
        let outer = leading_name(tree.head);
        let is_tuple = tree.head.ends_with('(') && tree.tail == ")";
        let is_wrapper = match tree.children.as_slice() {
            [_] => is_tuple,
            [number, last] if opens_envelopes => {
                last.key == "message" || is_tuple && number.text.parse::<u64>().is_ok()
            }
            _ => false,
        };
        let inner = tree
            .children
            .last()
            .map_or("", |child| leading_name(child.text));
        if !is_wrapper || outer.is_empty() || inner.len() < 2 {
            return (wrappers, tree);
        }
        // `Reply` wraps the answer to every call.
        if inner != outer && outer != "Reply" {
            wrappers += &format!("{outer}:");
        }
        tree = tree.children.remove(tree.children.len() - 1);
    }
}

/// The name of a message or a timer, without its content. `text` is the value as `Debug` prints it.
pub fn name(text: &str) -> String {
    let (wrappers, tree) = unwrapped(text, true);
    match leading_name(tree.text) {
        "" => plain(text, 16, Style::Short),
        name => wrappers + name,
    }
}

/// The last of the variants in a [`name`], such as `Append` for `Raft:Append`.
pub(crate) fn innermost(mut name: &str) -> &str {
    while let Some((outer, inner)) = name.split_once(':')
        && outer == leading_name(outer)
        && !leading_name(inner).is_empty()
    {
        name = inner;
    }
    name
}

/// The value of a field, inside any variants that wrap its struct. An absent value counts as none.
pub(crate) fn field<'a>(text: &'a str, key: &str) -> Option<&'a str> {
    let mut fields = unwrapped(text, false).1.children.into_iter();
    let found = fields.find(|child| child.key == key && !child.is_absent());
    found.map(|child| child.text)
}

/// Removes the variants that wrap each of the `values`, and so do not tell them apart.
pub(crate) fn without_common_wrappers(values: &mut [String]) {
    let split = |text: &String| {
        let tree = Tree::parse("", text);
        let [inner] = tree.children.as_slice() else {
            return None;
        };
        let is_wrapper = tree.tail == ")"
            && !leading_name(tree.head).is_empty()
            && leading_name(inner.text).len() > 1;
        is_wrapper.then(|| (tree.head.to_owned(), inner.text.to_owned()))
    };
    while let Some(parts) = values.iter().map(split).collect::<Option<Vec<_>>>()
        && !parts.is_empty()
        && parts.iter().all(|(head, _)| *head == parts[0].0)
    {
        for (value, (_, inner)) in values.iter_mut().zip(parts) {
            *value = inner;
        }
    }
}

/// A value as a diagram shows it. `text` is the value as `Debug` prints it.
pub fn compact(text: &str) -> String {
    plain(text, KEY_VALUE_MAX, Style::Short)
}

/// Replaces each value by its [compact] form. Values that differ still do so afterwards. A field
/// that is `None` is kept, since it matters in a request: a swap may expect that there is no value.
pub fn compact_together<'a>(values: impl IntoIterator<Item = &'a mut String>) {
    let values = values.into_iter().map(|value| (value, KEY_VALUE_MAX));
    abbreviate_in(Style::ShortWithNone, values);
}

/// A value in at most `limit` characters. The innermost parts are left out first.
fn plain(text: &str, limit: usize, style: Style) -> String {
    let text = without_digests(text);
    let short = |tree: &Tree<'_>, depth| print(tree, depth, &[], style);
    let is_long = short(&unwrapped(&text, false).1, DEPTH_MAX).len() > limit;
    let (wrappers, tree) = unwrapped(&text, is_long);
    let depth_max = if is_long { DEPTH_MAX } else { usize::MAX };
    let depths = [depth_max].into_iter().chain((1..=DEPTH_MAX).rev());
    let mut forms = depths.map(|depth| short(&tree, depth));
    let fitting = forms.find(|form| wrappers.len() + form.chars().count() <= limit);
    let form = fitting.unwrap_or_else(|| short(&tree, 2));
    cut(&(wrappers + &form), limit)
}

/// A value with all its levels and all its fields, in the notation of [`plain`].
pub(crate) fn exact(text: &str) -> String {
    let (value, call_id) = split_call_id(text);
    print(&Tree::parse("", value), usize::MAX, &[], Style::Exact) + call_id
}

/// The path of a field, such as `log[Id { slot: 1 }].deps`, with its keys in the notation of
/// [`plain`]. No key is shortened.
pub(crate) fn path(field: &str) -> String {
    let mut words = String::new();
    let mut done = 0;
    for brackets in outermost(field, b"[]").as_chunks::<2>().0 {
        let (open, close) = (brackets[0], brackets[1]);
        words += &field[done..=open];
        words += &exact(&field[open + 1..close]);
        done = close;
    }
    words + &field[done..]
}

/// Replaces each value, as `Debug` prints it, by its words in about so many characters.
///
/// Values that differ get different words. Where the short words of several would be equal, the
/// parts in which those values differ are shown in any case, even beyond the limit.
pub(crate) fn abbreviate<'a>(values: impl IntoIterator<Item = (&'a mut String, usize)>) {
    abbreviate_in(Style::Short, values);
}

fn abbreviate_in<'a>(style: Style, values: impl IntoIterator<Item = (&'a mut String, usize)>) {
    let values: Vec<(&mut String, usize)> = values.into_iter().collect();
    let distinct = values.iter().map(|(text, limit)| (text.as_str(), *limit));
    let mut forms: BTreeMap<(&str, usize), String> = BTreeMap::new();
    for (text, limit) in distinct.clone() {
        forms
            .entry((text, limit))
            .or_insert_with(|| plain(text, limit, style));
    }
    // The last of these prints the text itself, so that no two forms remain alike.
    let attempts: [fn(&str, usize, &[&str], Style) -> String; 3] = [
        with_differences,
        |text, _, _, _| exact(text),
        |text, _, _, _| text.to_owned(),
    ];
    for attempt in attempts {
        let mut alike: BTreeMap<String, BTreeSet<&str>> = BTreeMap::new();
        for ((text, _), form) in &forms {
            alike.entry(form.clone()).or_default().insert(text);
        }
        for ((text, limit), form) in &mut forms {
            let mut rivals: Vec<&str> = alike[form.as_str()].iter().copied().collect();
            rivals.retain(|rival| rival != text);
            if !rivals.is_empty() {
                *form = attempt(text, *limit, &rivals, style);
            }
        }
    }
    let words: Vec<String> = distinct.map(|key| forms[&key].clone()).collect();
    for ((text, _), words) in values.into_iter().zip(words) {
        *text = words;
    }
}

/// A value with the parts in which it differs from its `rivals`, and with as much of the rest as
/// fits. If those parts alone are far too long, only the first difference from each rival is shown.
fn with_differences(text: &str, limit: usize, rivals: &[&str], style: Style) -> String {
    let (_, call_id) = split_call_id(text);
    let text = without_digests(text);
    let (wrappers, tree) = unwrapped(&text, false);
    let texts: Vec<String> = rivals.iter().map(|rival| without_digests(rival)).collect();
    let trees: Vec<Tree<'_>> = texts.iter().map(|text| unwrapped(text, false).1).collect();
    let has_twin = trees.iter().any(|rival| rival.text == tree.text);
    let rivals: Vec<&Tree<'_>> = trees
        .iter()
        .filter(|rival| rival.text != tree.text)
        .collect();
    let form = |depth, style| wrappers.clone() + &print(&tree, depth, &rivals, style);
    let fitting = |depth_max: usize, limit: usize| {
        let mut forms = (0..=depth_max).rev().map(|depth| form(depth, style));
        forms.find(|form| form.chars().count() <= limit)
    };
    let form = fitting(DEPTH_MAX, limit.saturating_add(limit / 2))
        .or_else(|| fitting(0, limit.saturating_mul(4)))
        .unwrap_or_else(|| form(0, Style::FirstDifferences));
    form + if has_twin { call_id } else { "" }
}

/// The parts of a value that [`print`] shows.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Style {
    /// The fields that are of interest, and all that differ from those of a rival.
    Short,
    /// The same, and the fields that are `None`.
    ShortWithNone,
    /// The fields that are of interest, and the first that differs from that of each rival.
    FirstDifferences,
    /// All fields.
    Exact,
}

/// Prints a value down to `depth` levels of brackets, and further down to the parts in which it
/// differs from its `rivals`.
fn print(tree: &Tree<'_>, depth: usize, rivals: &[&Tree<'_>], style: Style) -> String {
    if tree.children.is_empty() {
        return without_quotes(tree.text);
    }
    if let Some(name) = tree.text.strip_suffix("(())") {
        return name.to_owned();
    }
    let differences = differences(tree, rivals, style);
    if let ("Some(", [only]) = (tree.head, tree.children.as_slice()) {
        let rivals = differences[0].as_deref().unwrap_or_default();
        return print(only, depth, rivals, style) + &without_quotes(&tree.tail.trim_start()[1..]);
    }
    let is_struct = tree.is_struct();
    let (head, tail) = match tree.tail.strip_prefix(" }").filter(|_| is_struct) {
        Some(rest) => (tree.head.replace(" { ", "("), format!("){rest}")),
        None => (tree.head.to_owned(), tree.tail.to_owned()),
    };
    let mut shown: Vec<String> = Vec::new();
    let are_of_interest = are_of_interest(tree, style);
    for ((child, rivals), is_of_interest) in
        tree.children.iter().zip(differences).zip(are_of_interest)
    {
        let below = depth.saturating_sub(1);
        let value = match rivals {
            // The rivals lack this element, so some of its content is shown too.
            Some(rivals) if rivals.is_empty() => print(child, below.max(1), &[], style),
            Some(rivals) => print(child, below, &rivals, style),
            None if depth == 0 => {
                if shown.last().is_none_or(|last| last != "…") {
                    shown.push("…".to_owned());
                }
                continue;
            }
            None if is_of_interest => print(child, below, &[], style),
            None => continue,
        };
        shown.push(labelled(tree, child, &value, style));
    }
    let whole = without_quotes(&head) + &shown.join(", ") + &without_quotes(&tail);
    whole
        .strip_suffix("()")
        .filter(|_| is_struct)
        .map_or(whole.clone(), str::to_owned)
}

/// For each child of `tree`, the corresponding parts of those `rivals` that differ there. `None` if
/// no rival does, and an empty list if the only difference is that some rival lacks the child.
fn differences<'a, 't>(
    tree: &Tree<'t>,
    rivals: &[&'a Tree<'t>],
    style: Style,
) -> Vec<Option<Vec<&'a Tree<'t>>>> {
    let mut differences = vec![None; tree.children.len()];
    // A rival with another name differs visibly.
    for rival in rivals.iter().filter(|rival| rival.head == tree.head) {
        for (at, counterpart) in tree.counterparts(rival).into_iter().enumerate() {
            let theirs = counterpart.map(|index| &rival.children[index]);
            if theirs.is_none_or(|theirs| theirs.text != tree.children[at].text) {
                differences[at].get_or_insert_with(Vec::new).extend(theirs);
                if style == Style::FirstDifferences {
                    break;
                }
            }
        }
    }
    differences
}

/// For each child, false if it is a field that a reader can usually do without.
fn are_of_interest(tree: &Tree<'_>, style: Style) -> Vec<bool> {
    if !tree.is_struct() || style == Style::Exact {
        return vec![true; tree.children.len()];
    }
    let is_needed = |child: &&Tree<'_>| !PLUMBING.contains(&child.key);
    let needed: Vec<&Tree<'_>> = tree.children.iter().filter(is_needed).collect();
    let is_of_interest = |child: &Tree<'_>| {
        let is_idle = child.is_absent() || child.is_struct() && child.is_empty();
        let is_kept = style == Style::ShortWithNone && child.text == "None";
        // The first field is the main one, so it is shown even if it is empty.
        is_needed(&child) && (!is_idle || is_kept || needed[0].key == child.key || needed.len() < 3)
    };
    tree.children.iter().map(is_of_interest).collect()
}

/// The printed `value` of a child of `tree`, with its key unless that is evident.
fn labelled(tree: &Tree<'_>, child: &Tree<'_>, value: &str, style: Style) -> String {
    // In `token: Token { .. }` the type only repeats the field.
    let type_name = leading_name(value);
    let is_repeated = type_name.eq_ignore_ascii_case(&child.key.replace('_', ""))
        || type_name == leading_name(tree.head);
    let rest = value
        .strip_prefix(type_name)
        .filter(|rest| is_repeated && rest.starts_with('('));
    let value = rest.unwrap_or(value);
    // Without its key, a number says nothing, and neither does a `None` that was kept.
    let needs_key =
        value.starts_with(char::is_numeric) || style == Style::ShortWithNone && value == "None";
    match child.key {
        "" => value.to_owned(),
        key if EVIDENT.contains(&key) && tree.is_struct() && !needs_key => value.to_owned(),
        key => {
            let key = print(&Tree::parse("", key), usize::MAX, &[], style);
            format!("{key}={value}")
        }
    }
}

/// Removes the quotes of strings and of characters. An empty string keeps them, and would vanish
/// otherwise.
fn without_quotes(text: &str) -> String {
    // The quotes within a string are part of its content.
    let letters: Vec<char> = text.replace("\\\"", "″").chars().collect();
    let is_at = |at: Option<usize>, letter| at.and_then(|at| letters.get(at)) == Some(&letter);
    let is_paired = |at: usize, distance, quote| {
        is_at(at.checked_sub(distance), quote) || is_at(Some(at + distance), quote)
    };
    let kept = letters
        .iter()
        .enumerate()
        .filter(|&(at, letter)| match letter {
            '"' => is_paired(at, 1, '"'),
            '\'' => !is_paired(at, 2, '\''),
            _ => true,
        });
    kept.map(|(_, letter)| letter).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_loses_its_punctuation_and_then_its_innermost_parts() {
        let text = r#"Raft(Append { term: 3, log: [Put("x", Some("A"))], read: None }) [call 1]"#;
        let plain = |text, limit| plain(text, limit, Style::Short);
        assert_eq!(name(text), "Raft:Append");
        assert_eq!(plain(text, 80), "Raft:Append(term=3, log=[Put(x, A)])");
        assert_eq!(plain(text, 34), "Raft:Append(term=3, log=[Put(…)])");
        assert_eq!(plain(text, 10), "Raft:Appe…");
        assert_eq!(plain("Reply(Value(None)) [call 2]", 80), "Value(None)");
    }

    #[test]
    fn a_label_is_the_innermost_variant() {
        assert_eq!(innermost("Singleton:Lease:Granted"), "Granted");
        assert_eq!(innermost("n0:1"), "n0:1");
    }

    #[test]
    fn only_a_wrapper_that_all_values_share_is_removed() {
        let unwrap = |texts: [&str; 2]| {
            let mut values = texts.map(str::to_owned);
            without_common_wrappers(&mut values);
            values
        };
        let replies = unwrap(["Given(Done)", "Given(Value(None))"]);
        assert_eq!(replies, ["Done", "Value(None)"]);
        for kept in [["Ok(Done)", "Err(Done)"], ["Value(None)", "Value(Some(1))"]] {
            assert_eq!(unwrap(kept), kept);
        }
    }

    #[test]
    fn a_request_keeps_the_fields_that_are_none() {
        let mut swaps =
            [1, 2].map(|id| format!("Swap {{ key: x, expected: None, new: A }} [call {id}]"));
        assert_eq!(compact(&swaps[0]), "Swap(x, new=A)");
        compact_together(&mut swaps);
        assert_eq!(swaps[0], "Swap(x, expected=None, new=A) [call 1]");
    }

    fn abbreviated(texts: &[&str], limit: usize) -> Vec<String> {
        let mut texts: Vec<String> = texts.iter().map(|text| (*text).to_owned()).collect();
        abbreviate(texts.iter_mut().map(|text| (text, limit)));
        texts
    }

    #[test]
    fn the_part_that_tells_two_values_apart_is_never_cut() {
        let accept = |dep| {
            format!(
                "Accept {{ id: Id {{ owner: n2, slot: 0 }}, proof: Proof {{ signers: [n0, n1, n2], \
                 deps: [Id {{ owner: {dep}, slot: 0 }}] }} }}"
            )
        };
        assert_eq!(
            abbreviated(&[&accept("n0"), &accept("n1")], 36),
            [
                "Accept(id=(…), proof=(…, deps=[Id(owner=n0, …)]))",
                "Accept(id=(…), proof=(…, deps=[Id(owner=n1, …)]))"
            ]
        );
    }

    #[test]
    fn nothing_that_the_notation_leaves_out_makes_two_values_alike() {
        for pair in [
            ["Get(1) [call 1]", "Get(1) [call 2]"],
            [
                "Ack { call_id: 1, ok: true }",
                "Ack { call_id: 2, ok: true }",
            ],
            ["At(1700000100042)", "At(1700000200042)"],
            ["Value(None)", "Value(Some(None))"],
            [r#"Keys(["a, b"])"#, r#"Keys(["a", "b"])"#],
            [
                "In(1, Ping { from: n0, to: n1 })",
                "In(2, Ping { from: n0, to: n1 })",
            ],
            [
                "S { a: 1, b: A { n: 0 }, c: 1 }",
                "S { a: 1, b: B { n: 0 }, c: 1 }",
            ],
        ] {
            for limit in [8, 20, 100] {
                let words = abbreviated(&pair, limit);
                assert_ne!(words[0], words[1], "{pair:?} in {limit} characters");
            }
        }
    }

    #[test]
    fn a_large_value_is_told_apart_in_a_line() {
        let list = |odd| {
            format!(
                "{:?}",
                (0..5_000)
                    .map(|number| number + u32::from(number == odd))
                    .collect::<Vec<_>>()
            )
        };
        let words = abbreviated(&[&list(700), &list(4_000)], 40);
        assert_eq!(words, ["[…, 701, …, 4000, …]", "[…, 700, …, 4001, …]"]);
    }

    #[test]
    fn no_digest_is_printed_in_full() {
        assert_eq!(
            without_digests("#1 db1214195e4390eb -> 17"),
            "#1 db121… -> 17"
        );
        assert_eq!(without_digests("at 1700000000042,"), "at 17000…042,");
    }

    /// A protocol may implement `Debug` in any way.
    #[test]
    fn no_text_makes_them_panic() {
        let pieces = [
            "", "Some(", ")", "]", " }", "Ab { ", "a: ", ", ", "\"", "é", "\u{a0}",
        ];
        for text in crate::texts_of(&pieces) {
            name(&text);
            path(&text);
            abbreviated(&[&text, "Ab { a: é }", "Some(é)"], 3);
        }
    }
}
