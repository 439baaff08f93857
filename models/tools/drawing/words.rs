//! Values as a reader wants them: short, and without the punctuation of `Debug`.
//!
//! ```text
//! Raft(Append { term: 3, entries: [Entry { command: Put("x", "A") }], read: None }) [call 1]
//! name:   Raft:Append
//! plain:  Raft:Append(term=3, entries=[Entry(Put(x, A))])
//! ```

use crate::value::{Tree, is_in_name};

/// Fields that only tie an answer to its call. A diagram shows that tie by its order.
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
pub(crate) fn without_digests(text: &str) -> String {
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
        let is_number = digits[..length].bytes().all(|it| it.is_ascii_digit());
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

/// Removes the variants that only wrap another one. Returns their names, each followed by a colon,
/// and the wrapped value. With `opens_envelopes`, so are those that add a number to a message,
/// such as a session or an epoch.
fn unwrapped(text: &str, opens_envelopes: bool) -> (String, Tree<'_>) {
    let text = text.rsplit_once(" [call ").map_or(text, |(value, _)| value);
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
        let inner = tree.children.last().map_or("", |it| leading_name(it.text));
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
        "" => plain(text, 16),
        name => wrappers + name,
    }
}

/// A value in at most `limit` characters. The innermost parts are left out first.
pub(crate) fn plain(text: &str, limit: usize) -> String {
    let text = without_digests(text);
    let is_long = print(&unwrapped(&text, false).1, DEPTH_MAX).len() > limit;
    let (wrappers, tree) = unwrapped(&text, is_long);
    let mut forms = (1..=DEPTH_MAX).rev().map(|depth| print(&tree, depth));
    let fitting = forms.find(|form| wrappers.len() + form.chars().count() <= limit);
    let form = fitting.unwrap_or_else(|| print(&tree, 2));
    cut(&(wrappers + &form), limit)
}

/// A value with all its levels, in the notation of [`plain`].
pub(crate) fn whole(text: &str) -> String {
    let text = without_digests(text);
    let (wrappers, tree) = unwrapped(&text, false);
    wrappers + &print(&tree, usize::MAX)
}

/// Prints a value down to `depth` levels of brackets.
fn print(tree: &Tree<'_>, depth: usize) -> String {
    if tree.children.is_empty() {
        return without_quotes(tree.text);
    }
    if let Some(name) = tree.text.strip_suffix("(())") {
        return name.to_owned();
    }
    if let ("Some(", [only]) = (tree.head, tree.children.as_slice()) {
        return print(only, depth) + &without_quotes(&tree.tail.trim_start()[1..]);
    }
    let is_struct = tree.is_struct();
    let (head, tail) = match tree.tail.strip_prefix(" }").filter(|_| is_struct) {
        Some(rest) => (tree.head.replace(" { ", "("), format!("){rest}")),
        None => (tree.head.to_owned(), tree.tail.to_owned()),
    };
    let content = if depth == 0 {
        "…".to_owned()
    } else {
        let is_needed = |child: &&Tree<'_>| !(is_struct && PLUMBING.contains(&child.key));
        let children: Vec<&Tree<'_>> = tree.children.iter().filter(is_needed).collect();
        // The first field is the main one, so it is shown even if it is empty.
        let is_shown = |(place, child): &(usize, &&Tree<'_>)| {
            let is_absent = ["{}", "[]", "()", "None"].contains(&child.text);
            let is_idle = is_absent || child.is_struct() && child.is_empty();
            !is_struct || !is_idle || *place == 0 || children.len() < 3
        };
        let shown = children
            .iter()
            .enumerate()
            .filter(is_shown)
            .map(|(_, child)| {
                let value = print(child, depth - 1);
                // In `token: Token { .. }` the type only repeats the field.
                let type_name = leading_name(&value);
                let is_repeated = type_name.eq_ignore_ascii_case(&child.key.replace('_', ""));
                let is_repeated = is_repeated || type_name == leading_name(tree.head);
                let rest = value
                    .strip_prefix(type_name)
                    .filter(|it| is_repeated && it.starts_with('('));
                let value = rest.unwrap_or(&value);
                match child.key {
                    "" => value.to_owned(),
                    // A number is never evident.
                    key if is_struct
                        && EVIDENT.contains(&key)
                        && !value.starts_with(char::is_numeric) =>
                    {
                        value.to_owned()
                    }
                    key => format!("{}={value}", without_quotes(key)),
                }
            });
        shown.collect::<Vec<_>>().join(", ")
    };
    let whole = without_quotes(&head) + &content + &without_quotes(&tail);
    whole
        .strip_suffix("()")
        .filter(|_| is_struct)
        .map_or(whole.clone(), str::to_owned)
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
        assert_eq!(name(text), "Raft:Append");
        assert_eq!(plain(text, 80), "Raft:Append(term=3, log=[Put(x, A)])");
        assert_eq!(plain(text, 34), "Raft:Append(term=3, log=[Put(…)])");
        assert_eq!(plain(text, 10), "Raft:Appe…");
        assert_eq!(plain("Reply(Value(None)) [call 2]", 80), "Value(None)");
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
            plain(&text, 3);
        }
    }
}
