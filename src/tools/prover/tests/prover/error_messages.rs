//! A wrong text is refused with its line and a remedy, and no text makes the prover panic.

use fastrand::Rng;
use quorate_prover::{Specification, SpecificationError, Verdict};

use crate::{ELECTION, ELECTION_PROOF, edited};

/// Ten lines of a correct specification, after which each test adds a wrong one.
const OPENING: &str = "\
sort node
ordered sort term
quorum majority
immutable relation honest(node)
local relation voted(node)
local function now(node): term
fact vote(node, term)
ghost relation seen(term)
safety [safe] true
action idle(n: node) { require voted(n) }
";

#[track_caller]
fn mistake(text: &str, proof: &str) -> SpecificationError {
    match Specification::from_text("wrong", text, proof).actions() {
        Ok(_) => panic!("this is accepted:\n{text}\n{proof}"),
        Err(error) => error,
    }
}

/// Each case is a line, and below it a part of its message. `read` gives the line to the prover.
#[track_caller]
fn assert_messages(cases: &str, place: &str, read: impl Fn(&str) -> SpecificationError) {
    let lines = cases.trim().lines().map(str::trim).collect::<Vec<_>>();
    for case in lines.chunks(2) {
        let line = case[0];
        let error = read(case[0]);
        assert!(error.message.contains(case[1]), "{error}");
        assert_eq!(error.place, place, "{error}");
        assert!(error.to_string().contains(line), "{error}");
    }
}

#[track_caller]
fn assert_refused(cases: &str) {
    let read = |line: &str| mistake(&format!("{OPENING}{line}"), "");
    assert_messages(cases, "wrong.spec:11", read);
}

#[test]
fn a_mistake_is_marked_in_its_line() {
    let error = mistake(&edited(ELECTION, "!voted(n)", "!votted(n)"), "");
    let expected = "\
error: `votted` is unknown: did you mean `voted`?
  --> wrong.spec:12:14
   |
12 |     require !votted(n)
   |              ^^^^^^";
    assert_eq!(error.to_string(), expected);
}

#[test]
fn the_remedy_for_an_unknown_name_fits_its_place() {
    assert_refused(
        "
        invariant [a] most M. voted(M)
            by `quorum most`
        axiom [a] any majority meets any few
            by `quorum few`
        invariant [a] leads(N)
            as a relation, a `fact` or a `definition`
        invariant [a] seen(round(N))
            as a function
        invariant [a] seen(round)
            make it a parameter
        action a(n: node) { emit leads(n) }
            as a `fact`
        action a(n: node) { leads(n) := true }
            as a relation or a function
        ",
    );
}

#[test]
fn a_mistake_of_syntax_says_what_to_write() {
    assert_refused(
        "
        sort Value
            found `Value`: write a name in lower case here
        fact next(node)
            found the keyword `next`: write a name in lower case here
        relation led(node)
            write `local`, `ghost` or `immutable` before it
        local function last(node) -> term
            found `->`: write `:` here
        invariant voted(N)
            write a name in brackets, such as `[one_leader]`, here
        invariant [a] voted(N) &
            found the end of the file: write a formula here
        invariant [a] forall n. voted(n)
            write a variable in upper case here
        invariant [a] 0 < now(N) < T
            `<` cannot continue a chain: use `&` or parentheses
        invariant [a] voted(N) <-> voted(M) <-> honest(M)
            `<->` cannot continue a chain
        action a(n: node) { voted(n) = true }
            found `=`: write `:=` here
        action a(n: node) { voted(n) := true
            write a statement (`require`, `emit`, `if` or an assignment), or a connective
        before idle { unneeded voted(n) }
            write a text in double quotes
        ",
    );
}

#[test]
fn a_habit_from_another_language_is_translated() {
    assert_refused(
        "
        invariant [a] voted(N) && voted(M)
            found `&&`: write `&`
        invariant [a] voted(N) or voted(M)
            found `or`: write `|`
        invariant [a] not voted(N)
            found `not`: write `!`
        invariant [a] voted(N) => voted(M)
            found `=>`: write `->`
        invariant [a] now(N) == 0
            found `==`: write `=`
        invariant [a] now(N) + 1 = T
            write `next(a, b)` for b = a + 1
        action a(n: node) { assume voted(n) }
            found `assume`: write `require`
        // A comment.
            begin a comment with `#`
        type value
            found `type`: write `sort`
        ",
    );
}

#[test]
fn a_feature_that_is_missing_is_named_as_such() {
    let mut unnamed = Vec::new();
    for paragraph in include_str!("missing_features.txt").split("\n\n").skip(1) {
        let (feature, cases) = paragraph.split_once('\n').unwrap();
        for case in cases.lines() {
            let line = match case.trim().split_once(' ').unwrap() {
                ("formula", text) => format!("invariant [a] {text}"),
                ("statement", text) => format!("action a(n: node, t: term) {{ {text} }}"),
                (_, declaration) => declaration.to_owned(),
            };
            let error = mistake(&format!("{OPENING}{line}"), "");
            if !error
                .message
                .contains(&format!("the language has no {feature}"))
            {
                unnamed.push(error.to_string());
            }
        }
    }
    assert!(unnamed.is_empty(), "{}", unnamed.join("\n"));
}

#[test]
fn a_declared_name_is_not_taken_for_a_missing_feature() {
    assert_refused(
        "
        fact count(node)  invariant [a] count(N) &
            found the end of the file: write a formula here
        action a(n: node, len, max: term) { require len < max & }
            found `}`: write a formula here
        invariant [always] voted(N) &
            found the end of the file: write a formula here
        invariant [a] count(N)
            If the name is your own, declare it above this line
        ",
    );
}

#[test]
fn names_and_sorts_are_checked() {
    assert_refused(
        "
        sort node
            a sort called `node` exists already
        sort phase = {idle, busy, idle}
            `idle` is declared at wrong.spec:11 too
        sort phase = {}
            write a name in lower case
        sort letter = {a, b, c, d, e, f, g, h, i, j, k, l, m, n, o, p, q}
            an enumeration has at most 16 values
        sort phase = {busy}  invariant [a] busy
            `busy` is a value, not a formula
        sort phase = {busy}  invariant [a] now(N) = busy
            this has the sort `phase`, but `term` is needed here
        axiom [a] any majority
            `meets`
        fact voted(node)
            `voted` is declared at wrong.spec:5 too
        fact said(value)
            declare it above this line, by `sort value`
        fact said(..node)
            declare it as `ordered sort node`
        local relation log(node, ..term)
            only a fact can have `..`
        local relation log(term)
            make `node` its first argument
        local function leader(node): node
            a function that changes begins as 0
        fact wide(node, node, node, node, node, node, node, node)
            too many arguments: remove 1
        definition circular(n: node) = circular(n)
            `circular` is unknown
        definition open(n: node) = vote(n, T)
            `T` is not bound
        invariant [safe] true
            an invariant called `safe` exists already
        invariant [a] voted(n)
            write it in upper case to mean \"for all\"
        invariant [a] voted(N, M)
            `voted` takes these arguments: (node)
        invariant [a] vote(T, N) & now(N) = T
            this has the sort `term`, but `node` is needed here
        invariant [a] X = Y
            nothing shows the sort of `X`
        invariant [a] now(N) = 1
            0 is the only number
        invariant [a] now(N)
            `now` is a value, not a formula
        invariant [a] voted(N) = honest(N)
            join formulas by `<->`
        invariant [a] voted(N) & exists N. honest(N)
            `N` is a variable here already
        invariant [a] majority
            say what its members satisfy
        invariant [a] true using saef
            did you mean `safe`?
        action a(t: term) { }
            make `n: node` its first parameter
        action a(n: node, voted: term) { }
            `voted` means something else already
        action a(n: node) { n := n }
            `n` is a parameter or a variable
        before missing { }
            name an action above this line
        before idle { lemma [a] true least N: node. voted(N) }
            the sort `node` has no order
        before idle { unneeded \"honest(n)\" because \"it is fair\" }
            quote one of [\"voted(n)\"]
        ",
    );
}

/// Refinement checks one node alone, which is sound only because of these rules.
#[test]
fn an_action_reads_and_changes_only_what_its_node_can() {
    assert_refused(
        "
        action a(n, m: node) { require voted(m) }
            reads `voted` of another node than `n`
        action a(n, m: node) { emit vote(n, now(m)) }
            reads `now` of another node than `n`
        action a(n: node) { require majority M. voted(M) }
            reads `voted` of another node than `n`
        definition d(m: node) = voted(m)  action a(n, m: node) { if d(m) { } }
            reads `voted` of another node than `n`
        action a(n, m: node) { voted(m) := true }
            an action can change only its own node
        action a(n: node) { voted(N) := true }
            an action can change only its own node
        action a(n: node) { require !vote(n, 0) }
            no node can know that the fact `vote` is false
        action a(n: node) { require vote(n, 0) -> voted(n) }
            no node can know that the fact `vote` is false
        action a(n: node) { require voted(n) <-> vote(n, 0) }
            no node can know that the fact `vote` is false
        action a(n: node) { require !majority M. vote(M, 0) }
            no node can know that the fact `vote` is false
        action a(n: node) { voted(n) := vote(n, 0) }
            an effect cannot depend on the fact `vote`
        action a(n: node) { if vote(n, 0) { voted(n) := true } }
            an effect cannot depend on the fact `vote`
        action a(n: node) { require seen(0) }
            no node can read the ghost `seen`
        action a(n: node) { seen(0) := true }
            change it in `before ACTION`
        action a(n: node) { vote(n, 0) := false }
            is a fact, which never becomes false
        action a(n: node) { emit voted(n) }
            is no fact: assign it with `:=`
        action a(n: node) { honest(n) := true }
            state what is true of it as an `axiom`
        ",
    );
}

/// Each way in which a user may try to send a set leads to `where`, and that is accepted.
#[test]
fn each_attempt_to_send_a_set_is_shown_the_way() {
    assert_refused(
        "
        action a(n: node) { emit vote(n, T) }
            as in `emit vote(n, T) where FORMULA`
        action a(n: node) { forall T. emit vote(n, T) }
            as in `emit sent(n, M) where seen(n, M)`
        action a(n: node) { emit forall T. vote(n, T) }
            as in `emit sent(n, M) where seen(n, M)`
        action a(n: node) { vote(n, T) := T < now(n) }
            `emit FACT where FORMULA` to send a set
        action a(n: node) { if T < now(n) { emit vote(n, T) } }
            `emit FACT where CONDITION`
        action a(n: node) { emit vote(n, T) if T < now(n) }
            write `where` in place of `if`
        action a(n: node) { emit vote(n, {T | T < now(n)}) }
            `emit sent(n, M) where voted(n, M)` sends the members
        action a(n: node) { emit vote(n, T) where vote(n, T) }
            an effect cannot depend on the fact `vote`
        action a(n: node) { emit vote(M, 0) where voted(M) }
            reads `voted` of another node than `n`
        action a(n: node) { emit vote(n, 0) where T < now(n) }
            `T` is not bound
        ",
    );
    let text = format!("{OPENING}action a(n: node) {{ emit vote(n, T) where T < now(n) }}");
    Specification::from_text("right", &text, "")
        .actions()
        .unwrap();
}

#[test]
fn each_attempt_to_share_state_or_to_consume_a_message_is_shown_the_way() {
    for line in [
        "relation held(term)",
        "mutable relation held(term)",
        "shared relation held(term)",
        "local relation held(term)",
        "action a(t: term) { }",
        "action a(n, m: node) { require voted(m) }",
        "action a(n, m: node) { voted(m) := true }",
        "action a(n: node) { require seen(0) }",
        "action a(n: node) { require !vote(n, 0) }",
        "action a(n: node) { vote(n, 0) := false }",
        "action a(n: node) { consume vote(n, 0) }",
    ] {
        let error = mistake(&format!("{OPENING}{line}"), "");
        let advice = "let each `node` be a copy of the whole system";
        assert!(error.message.contains(advice), "{error}");
    }
}

#[test]
fn a_statement_has_only_one_meaning() {
    assert_refused(
        "
        action a(n: node, t: term) { now(n) := t; emit vote(n, now(n)) }
            reads `now` after a statement that changes it
        action a(n: node) { if honest(n) { voted(n) := true } require voted(n) }
            reads `voted` after a statement that changes it
        action a(n: node) { if honest(n) { voted(n) := true } voted(n) := false }
            has been assigned already
        before idle { seen(0) := true }  before idle { lemma [a] seen(0) }
            reads `seen` after a statement that changes it
        action a(n: node) { if honest(n) { require voted(n) } }
            outside of any `if`
        ghost relation both(term, term)  before idle { both(T, T) := true }
            a variable must be a whole argument, and only one
        before idle { seen(now(N)) := true }
            a variable must be a whole argument
        action a(n: node) { now(n) := true }
            a function needs a value here
        axiom [a] voted(N)
            can read only what is immutable
        init { voted(N) := seen(0) }
            can read only what is immutable
        axiom [a] !any majority meets any majority
            `meets` can only be the conclusion of an `axiom`
        invariant [a] any majority meets any majority
            `meets` can only be the conclusion of an `axiom`
        ",
    );
}

#[test]
fn a_quantifier_whose_reach_can_be_misread_needs_brackets() {
    assert_refused(
        "
        invariant [a] exists T. vote(N, T) & seen(T) -> voted(N)
            `(exists T. vote(N, T) & seen(T)) -> voted(N)` to end it early, or `exists T. (vote
        invariant [a] exists T. vote(N, T) -> seen(T)
            or `exists T. (vote(N, T) -> seen(T))` if you mean it as it stands
        invariant [a] exists T. vote(N, T) <-> voted(N)
            write `(exists T. vote(N, T)) <-> voted(N)`
        invariant [a] majority M. vote(M, T) -> seen(T)
            write `(majority M. vote(M, T)) -> seen(T)`
        invariant [a] voted(N) & forall M. vote(M, T) -> seen(T)
            write `(forall M. vote(M, T)) -> seen(T)`
        invariant [a] exists T. majority M. vote(M, T) -> voted(N)
            write `(exists T. majority M. vote(M, T)) -> voted(N)`
        invariant [a] !exists T. vote(N, T) & voted(N)
            write `(exists T. vote(N, T)) & voted(N)`
        invariant [a] seen(0) & (voted(N) & exists T. vote(N, T) | honest(N))
            write `(exists T. vote(N, T)) | honest(N)`
        action a(n: node) { require forall M. honest(M) -> vote(M, 0) & voted(n) }
            write `(forall M. honest(M) -> vote(M, 0)) & voted(n)`
        action a(n: node) { require voted(n) & majority M. vote(M, 0) | honest(n) }
            write `(majority M. vote(M, 0)) | honest(n)`
        before idle { if seen(0) { seen(T) := exists M. vote(M, T) -> seen(T) } }
            write `(exists M. vote(M, T)) -> seen(T)`
        ",
    );
}

#[test]
fn a_quantifier_that_has_one_reading_needs_no_brackets() {
    for line in [
        "invariant [a] (exists T. vote(N, T) & seen(T)) -> voted(N)",
        "invariant [a] exists T. (vote(N, T) -> voted(N))",
        "invariant [a] voted(N) -> exists T. vote(N, T) & seen(T)",
        "invariant [a] voted(N) -> majority M. vote(M, 0) & honest(N)",
        "invariant [a] majority M. honest(M) -> vote(M, 0)",
        "invariant [a] exists T. seen(T) & forall M. honest(M) -> vote(M, T)",
        "invariant [a] seen(0) | exists T. vote(N, T) & seen(T) | voted(N)",
        "axiom [a] any majority meets any majority & honest(N) | honest(M)",
    ] {
        let text = format!("{OPENING}{line}");
        if let Err(error) = Specification::from_text("right", &text, "").actions() {
            panic!("{error}");
        }
    }
}

/// A reader trusts the specification alone.
#[test]
fn a_proof_cannot_assume_anything_or_change_the_protocol() {
    let cases = "
        axiom [a] false
            move this to the specification
        sort value
            move this to the specification
        quorum all
            move this to the specification
        immutable constant first: node
            move this to the specification
        action a(n: node) { }
            move this to the specification
        safety [a] true
            move this to the specification
        init { voted(N) := true }
            `voted` belongs to the specification
        init { emit vote(0, 0) }
            `vote` belongs to the specification
        init { seen(0) := true }
            `seen` belongs to the specification
        before idle { seen(0) := true }
            `seen` belongs to the specification
        before idle { voted(n) := false }
            `voted` is no ghost
        before idle { emit vote(n, 0) }
            `vote` is no ghost
        before idle { require false }
            put `require` into an action
        definition voted(n: node) = false
            `voted` is declared at wrong.spec:5 too
        invariant [safe] true
            an invariant called `safe` exists already
        safety [saef] using safe
            did you mean `safe`?
        safety [safe] using missing
            `missing` is unknown
        ";
    assert_messages(cases, "wrong.proof:1", |line| mistake(OPENING, line));
}

#[test]
fn a_false_lemma_or_invariant_does_not_make_a_proof() {
    for proof in [
        "invariant [absurd] false",
        "hidden invariant [absurd] false using only absurd",
        "before win { lemma [absurd] false }",
        "before win { lemma [absurd] false  lemma [again] false }",
    ] {
        let report = Specification::from_text("election", ELECTION, proof).prove_briefly();
        assert_eq!(report.unwrap().verdict(), Verdict::NotProved, "{proof}");
    }
}

#[test]
fn a_specification_needs_nodes_and_a_property() {
    let message = |text| mistake(text, "").message;
    assert!(message("sort value").contains("begin the specification with `sort node`"));
    assert!(message("sort node = {a, b}").contains("for any number of nodes"));
    assert!(message("sort node").contains("there is nothing to prove"));
    assert!(message("").contains("there is nothing to prove"));
}

#[test]
fn a_text_that_would_exhaust_the_stack_or_the_memory_is_refused() {
    let message = |text: String| mistake(&format!("{OPENING}{text}"), "").message;
    for opening in ["(", "!", "true -> ", "forall N. ", "now("] {
        let deep = format!("invariant [a] {}", opening.repeat(10_000));
        assert!(message(deep).contains("less nesting"), "{opening}");
    }
    let blocks = format!("init {{ {}", "if true { ".repeat(10_000));
    assert!(message(blocks).contains("less nesting"));
    let chain = format!("init {{ {}", "if true { } else ".repeat(10_000));
    assert!(message(chain).contains("less nesting"));
    let definitions =
        (0..60).map(|level| format!("definition d{} = d{level} & d{level}\n", level + 1));
    let doublings = format!("definition d0 = true\n{}", definitions.collect::<String>());
    assert!(message(doublings).contains("split it into several"));
}

/// Cuts a text short, or removes, moves or replaces a part of it.
fn garbled(text: &str, rng: &mut Rng) -> String {
    let mut letters: Vec<char> = text.chars().collect();
    let start = rng.usize(..letters.len());
    let end = letters.len().min(start + rng.usize(1..12));
    match rng.usize(..4) {
        0 => letters.truncate(start),
        1 => _ = letters.drain(start..end),
        2 => letters[start..].rotate_left(end - start),
        _ => letters[start] = rng.choice(ODD.chars().collect::<Vec<_>>()).unwrap(),
    }
    letters.into_iter().collect::<String>()
}

const ODD: &str = "(){}[].,:;=<>!&|#\"0Nn \t\r\n\0é§語\u{301}\u{202e}🦀";

#[test]
fn no_garbled_text_panics() {
    let raft = [
        include_str!("../../../../../models/specs/raft.spec"),
        include_str!("../../../../../models/specs/raft.proof"),
    ];
    let mut rng = Rng::with_seed(68);
    let mut refused = 0;
    let mut tried = 0;
    // Raft has more syntax. The election is so small that what remains of it can be proved too.
    for (texts, rounds) in [(raft, 400), ([ELECTION, ELECTION_PROOF], 3_000)] {
        for _ in 0..rounds {
            let mut changed = texts.map(str::to_owned);
            let file = rng.usize(..2);
            changed[file] = garbled(texts[file], &mut rng);
            let specification = Specification::from_text("garbled", &changed[0], &changed[1]);
            if let Err(error) = specification.actions() {
                assert!(error.to_string().contains("--> garbled."), "{error}");
                refused += 1;
            } else if texts != raft {
                specification
                    .prove_briefly()
                    .expect("the text was read before");
                tried += 1;
            }
        }
    }
    assert!(refused > 2_000 && tried > 100, "{refused} and {tried}");
}
