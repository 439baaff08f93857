//! The features of Ivy, mypyvy, TLA+ and programming languages that users try, with remedies.
//!
//! The table is consulted only for a text that is refused anyway. So it reserves no word: a
//! specification may declare its own `max` or `set`.

use std::ops::Range;

/// The advice for a text that wants one state for all nodes. It ends every error that such a text
/// meets, since to fix only the line would lead to the next of them.
pub(super) const SHARED_STATE: &str = "For state that is shared, or messages that are consumed, \
    let each `node` be a copy of the whole system, as in `local relation in_flight(node, process, \
    value)`: see \"Shared state\" in the book's page on the language";

/// For each habit from another language, the tokens that reveal it, separated by blanks, and the
/// advice.
const HABITS: &[(&str, &str)] = &[
    // Other spellings of what the language has.
    (r"&& and /\ \land ∧", "write `&`"),
    (r"|| or \/ \lor ∨", "write `|`"),
    (r"not \lnot \neg ¬", "write `!`"),
    ("=> ==> implies →", "write `->`"),
    (r"<=> <==> iff \equiv ↔", "write `<->`"),
    ("==", "write `=`"),
    ("/= ≠", "write `!=`"),
    (r"=< \leq ≤", "write `<=`"),
    (r"\geq ≥", "write `>=`"),
    (r"\A ∀", "write `forall X. F`"),
    (r"\E ∃", "write `exists X. F`"),
    ("TRUE True FALSE False", "write `true` or `false`"),
    (r"// /* \* (*", "begin a comment with `#`"),
    ("assume requires when guard await", "write `require`"),
    ("type", "write `sort`"),
    (
        "enum",
        "write an enumeration as `sort phase = {idle, busy}`",
    ),
    (STATE_WORDS, "write `local` or `ghost`"),
    (
        "individual const CONSTANT CONSTANTS",
        "write `immutable constant`",
    ),
    ("ASSUME", "write `axiom [NAME]`"),
    ("transition Next", "write `action NAME(n: node, ..) { .. }`"),
    (
        "after Init",
        "write `init { .. }`, or `before ACTION { .. }` for ghosts",
    ),
    (
        "conjecture property theorem THEOREM",
        "write `safety [NAME]` or `invariant [NAME]`",
    ),
    (
        "derived predicate def",
        "write `definition NAME(..) = FORMULA`",
    ),
    // What the language lacks.
    (
        "+ - += -= ++ -- / % ^ succ pred next",
        "the language has no arithmetic, so take the new value as a parameter, and write \
         `next(a, b)` for b = a + 1, or `a < b` for any larger value",
    ),
    (
        "*",
        "the language has no arithmetic and no arbitrary value, so use a `quorum` for a \
         threshold, and a parameter of the action for a choice",
    ),
    (
        NUMERAL,
        "the language has no numerals, and 0 is the only number: use `<` or `next(a, b)`, or an \
         enumeration such as `sort phase = {idle, busy}`",
    ),
    (
        "int integer nat Int Nat real u8 u32 u64 usize ..",
        "the language has no built-in numbers and no ranges, so declare an `ordered sort`, and \
         compare its members by `<`",
    ),
    (
        "max min Max Min",
        "the language has no maximum and no minimum, so write `if a < b { .. } else { .. }`, or \
         take a parameter and `require` that it is a bound",
    ),
    (
        "|{ card cardinality Cardinality count size sum",
        "the language has no cardinality and counts nothing, so declare `quorum majority`, say in \
         an axiom which quorums meet, and write `majority M. F`",
    ),
    (
        r"{ set Set SUBSET UNION union intersection subset contains member in \in \notin \cup \cap
          \union \intersect \subseteq \ ∈ ∉ ∪ ∩ ⊆",
        "the language has no sets, so use a relation that is true of the members, such as \
         `voted(n, M)`, or a `quorum`. `emit sent(n, M) where voted(n, M)` sends the members",
    ),
    (
        r"<< <<>> \o seq Seq sequence list queue len Len length append Append Head Tail SubSeq",
        "the language has no sequences, so use a relation over an ordered sort, such as \
         `log(node, index, value)`, and a function for the length",
    ),
    (
        "[ array map EXCEPT DOMAIN",
        "the language has no arrays and no maps, so declare a function or a relation, and write \
         `f(n, i)` and `f(n, i) := v`",
    ),
    (
        ". |-> struct record tuple destructor variant",
        "the language has no records and no tuples, so give each field an argument or a function \
         of its own. For a pair that is compared, such as a ballot, declare an `ordered sort`",
    ),
    (
        "bool boolean Bool BOOLEAN true false",
        "the language has no sort of truth values, so declare a `relation`, and write `r(n)` or \
         `!r(n)`; or declare `sort answer = {no, yes}`",
    ),
    (
        "\" string String STRING",
        "the language has no strings, so declare an enumeration, such as \
         `sort phase = {idle, busy}`",
    ),
    (
        "option Option none None null nil Nil",
        "the language has no optional values, so use a relation that is false while there is no \
         value",
    ),
    (
        "if then else ite ? IF THEN ELSE CASE match switch elif",
        "the language has no conditional expression, so write the statement \
         `if F { .. } else { .. }`, or the formula `(F -> A) & (!F -> B)`",
    ),
    (
        "while for foreach loop forall",
        "the language has no loops, so assign for all values at once, as in `seen(n, M) := false`, \
         or emit for all at once, as in `emit sent(n, M) where seen(n, M)`, or let an action do \
         one round",
    ),
    (
        "var let LET local",
        "the language has no variables inside an action, so add a parameter and `require` its \
         value, or write a `definition`",
    ),
    (
        "some choose CHOOSE havoc",
        "the language has no operator of choice, so add a parameter and `require` what is true of \
         it",
    ),
    (
        "call return returns procedure",
        "the language has no calls and no results, so repeat the statements, or `emit` a fact that \
         another action requires",
    ),
    (
        CHANNEL_WORDS,
        "the language has no channels, so `emit` a fact to send, and `require` it to receive",
    ),
    (
        "assert ensure ensures",
        "the language has no assertions, so write a `safety`, or a `lemma` in `before ACTION`",
    ),
    (
        "' new old modifies unchanged UNCHANGED twostate",
        "the language has no primes and no formulas over two states, so assign with `:=`; all else \
         stays unchanged. To speak of the past, keep a `ghost`",
    ),
    (
        "[] <> ~> □ ◇ always eventually globally until leadsto temporal liveness fair fairness \
         ENABLED WF_vars SF_vars",
        "the language has no temporal operators and no liveness. A `safety` holds always; check \
         liveness in a model",
    ),
    (
        "module import include instance instantiate isolate object export extends interpret \
         ---- MODULE EXTENDS INSTANCE",
        "the language has no modules, and all actions are exported. To read another `.spec` file \
         at this place, write `include \"NAME\"`, with the quotes",
    ),
];

// The remedies for these tokens are followed by [`SHARED_STATE`].
const STATE_WORDS: &str = "mutable shared global VARIABLE VARIABLES";
const CHANNEL_WORDS: &str = "send broadcast receive recv consume";

/// The token of the table that stands for each number but 0.
pub(super) const NUMERAL: &str = "numeral";

/// The words after which a specification declares a name.
const DECLARERS: [&str; 9] = [
    "sort",
    "relation",
    "function",
    "constant",
    "fact",
    "quorum",
    "definition",
    "action",
    "before",
];

/// The advice for a token, if the table has it.
pub(super) fn remedy(token: &str) -> Option<String> {
    let has_token = |tokens: &str| tokens.split_whitespace().any(|word| word == token);
    let (tokens, remedy) = HABITS.iter().find(|(tokens, _)| has_token(tokens))?;
    if [STATE_WORDS, CHANNEL_WORDS].contains(tokens) {
        return Some(format!("{remedy}. {SHARED_STATE}"));
    }
    Some((*remedy).to_owned())
}

/// The place of the longest token of the table that begins with `found`. The parser knows only its
/// own operators, so it finds `/` where the text has `/\`.
pub(super) fn token_from(text: &str, found: &Range<usize>) -> Option<Range<usize>> {
    let rest = &text[found.start..];
    let is_there = |token: &&str| {
        rest.strip_prefix(token).is_some_and(|after| {
            let splits_word = token.ends_with(is_letter) && after.starts_with(is_letter);
            token.len() >= found.len() && !splits_word
        })
    };
    let tokens = HABITS
        .iter()
        .flat_map(|(words, _)| words.split_whitespace());
    let length = tokens.filter(is_there).map(str::len).max()?;
    Some(found.start..found.start + length)
}

/// The places of the words of the table that stand before `offset` in its line, and that none of
/// the `files` declares. The parser takes `while` or `Len` for a name, and stops only after it.
pub(super) fn words_before(text: &str, offset: usize, files: [&str; 2]) -> Vec<Range<usize>> {
    let line = text[..offset].rfind('\n').map_or(0, |newline| newline + 1);
    let mut places = words(&text[line..offset]);
    for place in &mut places {
        *place = line + place.start..line + place.end;
    }
    places.retain(|place| {
        let word = &text[place.clone()];
        remedy(word).is_some() && !files.iter().any(|file| seems_declared(file, word))
    });
    places
}

/// Guesses whether a text declares a word, since the text cannot be parsed.
fn seems_declared(text: &str, word: &str) -> bool {
    text.lines().any(|line| {
        let mut places = words(line).into_iter();
        places.any(|place| {
            let previous = line[..place.start].split_whitespace().next_back();
            // These marks follow a parameter, a value of an enumeration, or the name of a formula.
            let is_listed = line[place.end..].starts_with([':', ',', '}', ']']);
            line[place] == *word && (is_listed || DECLARERS.contains(&previous.unwrap_or("")))
        })
    })
}

/// The places of the words of a line, up to its comment or its first text in quotes.
fn words(line: &str) -> Vec<Range<usize>> {
    let code = line.split(['#', '"']).next().unwrap_or_default();
    let mut places: Vec<Range<usize>> = Vec::new();
    for (offset, letter) in code.match_indices(is_letter) {
        match places.last_mut() {
            Some(last) if last.end == offset => last.end += letter.len(),
            Some(_) | None => places.push(offset..offset + letter.len()),
        }
    }
    places
}

pub(super) fn is_letter(letter: char) -> bool {
    letter.is_alphanumeric() || letter == '_'
}
