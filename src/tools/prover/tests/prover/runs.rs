//! Plausible mistakes that an induction alone calls proved, or cannot tell from a missing
//! invariant.

use quorate_prover::{Cause, Failure, Report, Specification, Verdict};

use crate::edited;

type Texts = (&'static str, &'static str);

const ELECTION: Texts = (
    include_str!("../../../../examples/src/bin/election.spec"),
    include_str!("../../../../examples/src/bin/election.proof"),
);

const PBFT: Texts = (
    include_str!("../../../../../models/specs/pbft.spec"),
    include_str!("../../../../../models/specs/pbft.proof"),
);

const TWO_PHASE_COMMIT: Texts = (
    include_str!("../../../../../models/specs/two-phase-commit.spec"),
    include_str!("../../../../../models/specs/two-phase-commit.proof"),
);

/// Chang and Roberts, 1979. A node passes on larger names, and leads when its own comes back.
const RING: Texts = (
    "
    ordered sort node
    immutable relation between(node, node, node)
    axiom [turns] between(A, B, C) -> between(B, C, A)
    axiom [chains] between(A, B, C) & between(A, C, D) -> between(A, B, D)
    axiom [one_way] between(A, B, C) -> !between(A, C, B)
    axiom [total] A = B | A = C | B = C | between(A, B, C) | between(A, C, B)
    definition neighbour(n, m: node) = n != m & forall X. X = n | X = m | between(n, m, X)
    local relation leader(node)
    fact token(node, node)
    safety [one_leader] leader(N) & leader(M) -> N = M
    action start(n, m: node) { require neighbour(n, m);  emit token(n, m) }
    action pass(n, m, x: node) { require neighbour(n, m) & token(x, n) & n < x;  emit token(x, m) }
    action win(n: node) { require token(n, n);  leader(n) := true }",
    "
    invariant [largest] leader(N) -> M <= N
    invariant [back] token(N, N) -> M <= N
    invariant [passed] token(X, N) & between(X, M, N) -> M < X",
);

/// Single-decree Paxos, without a proof.
const PAXOS: &str = "
    sort node
    sort value
    ordered sort ballot
    quorum majority
    axiom [meet] any majority meets any majority
    immutable function owner(ballot): node
    local function promised(node): ballot
    local function voted(node): ballot
    local relation used(node, ballot)
    fact promise(node, ballot, ballot..)
    fact proposal(ballot, value)
    fact vote(node, ballot, value)
    fact decided(value)
    safety [agreement] decided(V) & decided(W) -> V = W
    action join(n: node, b: ballot) {
        require promised(n) < b
        promised(n) := b;  emit promise(n, b, voted(n))
    }
    action propose(n: node, b, a: ballot, v: value) {
        require owner(b) = n & !used(n, b) & a < b & (a = 0 | proposal(a, v))
        require majority M. promise(M, b, a)
        used(n, b) := true;  emit proposal(b, v)
    }
    action accept(n: node, b: ballot, v: value) {
        require promised(n) <= b & proposal(b, v)
        promised(n) := b;  voted(n) := b;  emit vote(n, b, v)
    }
    action decide(n: node, b: ballot, v: value) {
        require majority M. vote(M, b, v)
        emit decided(v)
    }";

#[track_caller]
fn prove(text: &str, proof: &str) -> Report {
    let report = Specification::from_text("small", text, proof).prove();
    report.unwrap_or_else(|error| panic!("{error}"))
}

/// Asserts the verdict VACUOUS and its first reason. Returns the text of the report.
#[track_caller]
fn is_vacuous(text: &str, proof: &str, headline: &str) -> String {
    let report = prove(text, proof);
    assert_eq!(report.verdict(), Verdict::Vacuous, "{report}");
    assert_eq!(report.failures[0].headline(), headline, "{report}");
    report.to_string()
}

#[test]
fn a_proof_comes_with_a_run_for_each_action_and_each_premise() {
    let specification = Specification::new("election", ELECTION.0, ELECTION.1);
    let runs = specification.runs().unwrap();
    assert_eq!(runs.len(), specification.prove().unwrap().runs);
    let subjects: Vec<&str> = runs.iter().map(|run| run.about.as_str()).collect();
    assert_eq!(subjects, ["grant", "win", "one_leader"]);
    for run in &runs {
        assert_eq!(run.sizes[0], ("node".to_owned(), 3));
    }
    assert_eq!(runs[1].steps.last().unwrap().0, "win");
}

#[test]
fn each_run_of_a_byzantine_protocol_has_a_node_that_lies() {
    for run in Specification::new("pbft", PBFT.0, PBFT.1).runs().unwrap() {
        let honest = run.to_string().matches("honest(n").count();
        let (_, nodes) = run.sizes[0];
        assert!((1..nodes).contains(&honest), "{run}");
    }
}

#[test]
fn an_action_that_no_state_allows_is_named_with_its_guard() {
    let text = edited(ELECTION.0, "    term(n) := t\n", "");
    let text = edited(&text, "term(n) < t", "term(n) < T");
    let words = is_vacuous(&text, ELECTION.1, "`grant` is never possible");
    assert!(
        words.contains("(small.spec:18):\n    term(n) < T"),
        "{words}"
    );
}

#[test]
fn an_action_that_no_run_reaches_is_named_with_its_guard() {
    // Nobody votes in the term 0.
    let text = edited(
        ELECTION.0,
        "majority M. vote(M, t, n)",
        "t = 0 & majority M. vote(M, t, n)",
    );
    let words = is_vacuous(&text, ELECTION.1, "no run was found that takes `win`");
    let guard = "together with those before it:\n    majority M. vote(M, t, n)";
    assert!(words.contains(guard), "{words}");
}

#[test]
fn an_action_that_only_a_lone_node_can_take_does_not_count() {
    let text = edited(
        ELECTION.0,
        "require majority",
        "require N = n;  require majority",
    );
    is_vacuous(&text, ELECTION.1, "no run was found that takes `win`");
}

#[test]
fn an_axiom_may_not_rule_out_the_faulty_nodes() {
    let text = edited(PBFT.0, " & checkpoints M. checkpoint(M, s)", "");
    assert_eq!(prove(&text, PBFT.1).verdict(), Verdict::Violation);
    let text = format!("{text}axiom [someone_is_honest] honest(N)");
    is_vacuous(&text, PBFT.1, "the axioms make `honest` true everywhere");
}

#[test]
fn an_action_must_be_possible_beside_a_faulty_node() {
    let text = edited(
        PBFT.0,
        "require stable(s) & last(n) < s",
        "require stable(s) & last(n) < s & honest(N)",
    );
    is_vacuous(&text, PBFT.1, "no run was found that takes `install`");
}

#[test]
fn an_axiom_may_not_leave_a_single_node() {
    assert_eq!(
        prove(RING.0, RING.1).to_string(),
        "PROVED for any size: one_leader\n  not needed: axiom `total`"
    );
    let text = edited(RING.0, "A = C | ", "");
    is_vacuous(&text, RING.1, "the axioms allow only one `node`");
}

#[test]
fn a_ring_of_two_nodes_is_no_ring() {
    let text = edited(RING.0, "-> !between(A, C, B)", "-> !between(B, C, A)");
    is_vacuous(&text, RING.1, "the axioms make `between` false everywhere");
}

#[test]
fn a_verdict_names_the_limit_that_the_axioms_set() {
    let three = "axiom [few] exists A, B, C. forall N: node. N = A | N = B | N = C";
    let report = prove(&format!("{}{three}", ELECTION.0), ELECTION.1);
    let expected = "PROVED for at most 3 of `node`, as the axioms allow no more: one_leader";
    assert_eq!(report.to_string(), expected);
}

#[test]
fn sorts_grow_together_where_the_axioms_tie_them() {
    let names = "
        sort name
        immutable function name(node): name
        axiom [distinct] name(N) = name(M) -> N = M";
    let text = format!("{}{names}", ELECTION.0);
    let runs = Specification::from_text("small", &text, ELECTION.1)
        .runs()
        .unwrap();
    assert_eq!(runs[0].sizes[0], ("node".to_owned(), 3));
}

#[test]
fn a_property_must_speak_of_something_that_happens() {
    let text = edited(ELECTION.0, "emit leader(n, t)", "");
    let headline = "no run breaks `one_leader`, even without the guards";
    let words = is_vacuous(&text, ELECTION.1, headline);
    assert!(
        words.contains("never changes in the runs: `leader`\n"),
        "{words}"
    );
}

#[test]
fn a_premise_that_never_occurs_is_refused() {
    let proof = format!("{}invariant [late] vote(N, T, C) -> 0 < T", ELECTION.1);
    for (property, premise) in [
        ("vote(N, 0, C) -> N = C", "vote(N, 0, C)"),
        ("leader(N, T) | vote(N, 0, C) -> 0 < T", "vote(N, 0, C)"),
        (
            "leader(N, T) -> (vote(M, 0, N) -> M = N)",
            "leader(N, T) & vote(M, 0, N)",
        ),
        (
            "leader(N, T) -> forall M. (vote(M, 0, N) -> M = N)",
            "leader(N, T) & vote(M, 0, N)",
        ),
        (
            "(leader(N, T) -> 0 < T) & forall M. vote(M, 0, M) -> M = N",
            "vote(M, 0, M)",
        ),
        ("!(vote(N, 0, C) & vote(M, 0, N))", "vote(N, 0, C)"),
    ] {
        let text = format!("{}safety [extra] {property}", ELECTION.0);
        let headline = "no run was found that reaches the premise of `extra`";
        let words = is_vacuous(&text, &proof, headline);
        assert!(words.contains(&format!("run:\n    {premise}\n")), "{words}");
    }
}

/// Each of these can be read as an implication whose premise occurs.
#[test]
fn a_property_that_is_only_weaker_than_it_could_be_is_named() {
    let proof = format!("{}invariant [late] vote(N, T, C) -> 0 < T", ELECTION.1);
    for (property, premise) in [
        ("!(leader(N, T) & vote(M, 0, N))", "vote(M, 0, N)"),
        ("!(vote(M, 0, N) & leader(N, T))", "vote(M, 0, N)"),
        ("leader(N, T) -> !vote(M, 0, N)", "vote(M, 0, N)"),
        ("leader(N, T) & vote(M, 0, N) -> false", "vote(M, 0, N)"),
    ] {
        let text = format!("{}safety [extra] {property}", ELECTION.0);
        let report = prove(&text, &proof);
        assert_eq!(report.verdict(), Verdict::Proved, "{report}");
        let words = report.to_string();
        assert!(
            words.contains(&format!("`{premise}` (in extra)")),
            "{words}"
        );
    }
}

/// Its properties forbid that `committed` and `aborted` occur together, but each of them occurs.
#[test]
fn what_a_property_forbids_need_not_occur() {
    let report = prove(TWO_PHASE_COMMIT.0, TWO_PHASE_COMMIT.1);
    assert_eq!(report.verdict(), Verdict::Proved);
    assert_eq!(report.remarks, []);
}

#[test]
fn a_wrong_protocol_is_told_from_a_missing_invariant() {
    let report = prove(PAXOS, "");
    assert_eq!(report.verdict(), Verdict::NotProved);
    let first_line = "NOT PROVED: not inductive, and no run was found\n";
    assert!(report.to_string().starts_with(first_line), "{report}");
    for guard in [
        "promised(n) <= b & ",
        " & (a = 0 | proposal(a, v))",
        " & !used(n, b)",
    ] {
        let report = prove(&edited(PAXOS, guard, ""), "");
        assert_eq!(report.verdict(), Verdict::Violation, "{guard}");
    }
}

#[test]
fn an_unsafe_run_is_short_and_has_the_usual_majorities() {
    let text = edited(ELECTION.0, "term(n) < t", "term(n) <= t");
    let report = prove(&text, ELECTION.1);
    let Cause::Violation(run) = &report.failures[0].cause else {
        panic!("{report}");
    };
    // Each of two leaders needs two votes.
    assert_eq!(run.steps.len(), 2 * 3, "{run}");
    let words = report.to_string();
    for part in [
        "VIOLATION\n  - a run of 6 steps breaks `one_leader`\n",
        "quorum majority: {n0,n1}; {n0,n2}; {n1,n2}\n",
        "  6. win(n = ",
        "Then `one_leader` (small.spec:15) is false for N = ",
    ] {
        assert!(words.contains(part), "{words}");
    }
}

#[test]
fn a_false_invariant_comes_with_its_run() {
    let report = prove(
        PAXOS,
        "invariant [one_value] proposal(A, V) & proposal(B, W) -> V = W",
    );
    assert_eq!(report.verdict(), Verdict::FalseInvariant, "{report}");
    let headlines: Vec<String> = report.failures.iter().map(Failure::headline).collect();
    assert_eq!(headlines, ["a run of 6 steps breaks `one_value`"]);
}

/// A vault opens if 40 switches are up, and each can be set only once. A random run would have to
/// guess them all. Returns the specification, and a proof with the run that opens it.
fn vault(property: &str) -> (String, String) {
    let mut text = "sort node\nfact opened\nfact tried\n".to_owned();
    let mut code = Vec::new();
    let mut steps = Vec::new();
    for switch in 0..40 {
        text += &format!(
            "local relation up{switch}(node)\n\
             local relation down{switch}(node)\n\
             action raise{switch}(n: node) {{ require !down{switch}(n);  up{switch}(n) := true }}\n\
             action lower{switch}(n: node) {{ require !up{switch}(n);  down{switch}(n) := true }}\n"
        );
        code.push(format!("up{switch}(n)"));
        steps.push(format!("raise{switch}"));
    }
    let code = code.join(" & ");
    text +=
        &format!("action open(n: node) {{ require ({code}) | false;  emit opened;  emit tried }}");
    text += &format!("safety [guarded] {property}");
    (text, format!("run [code] {}, open", steps.join(", ")))
}

#[test]
fn a_written_run_is_evidence() {
    let (text, run) = vault("opened -> tried by construction");
    let words = is_vacuous(&text, "", "no run was found that takes `open`");
    assert!(
        words.ends_with("`run [NAME] ACTION, ACTION, ..`."),
        "{words}"
    );
    assert_eq!(prove(&text, &run).verdict(), Verdict::Proved);
}

#[test]
fn a_written_run_can_break_a_property() {
    let (text, run) = vault("!opened");
    assert_eq!(prove(&text, "").verdict(), Verdict::NotProved);
    assert_eq!(prove(&text, &run).verdict(), Verdict::Violation);
}

/// KAFKA-7128: a follower joins the in-sync replicas too early, and is elected without a record
/// that was acknowledged. The run needs six versions of the metadata.
#[test]
fn a_written_run_of_24_steps_shows_a_lost_record_of_kafka() {
    let run = "run [loss] shrink, elect, lead, produce, follow, truncate, fetch, commit,
        elect, lead, follow, truncate, invite, expand,
        elect, lead, produce, follow, truncate, fetch, follow, truncate, fetch, commit";
    let report = prove(include_str!("kafka-joins-early.spec"), run);
    assert_eq!(report.verdict(), Verdict::Violation, "{report}");
    let headlines: Vec<String> = report.failures.iter().map(Failure::headline).collect();
    assert_eq!(headlines, ["a run of 24 steps breaks `one_record`"]);
}

/// Each of `pigeons` steps takes a hole of its own, and there is one hole too few. A SAT solver
/// needs exponential time to see that. Returns the specification, and a proof with that run.
fn pigeonholes(pigeons: usize, property: &str) -> (String, String) {
    let holes: Vec<String> = (1..pigeons).map(|hole| format!("h{hole}")).collect();
    let text = format!(
        "sort node
        sort hole = {{ {} }}
        immutable constant keeper: node
        local relation taken(node, hole)
        fact announced(hole)
        action take(n: node, h: hole) {{ require n = keeper & !taken(n, h);  taken(n, h) := true }}
        action announce(n: node, h: hole) {{ require taken(n, h);  emit announced(h) }}
        safety [kept] {property}",
        holes.join(", ")
    );
    (
        text,
        format!("run [all] {}\n", vec!["take"; pigeons].join(", ")),
    )
}

#[test]
fn a_solver_that_gives_up_on_a_written_run_is_told_from_one_that_finds_none() {
    let property = "announced(H) -> taken(keeper, H)";
    let invariant = "invariant [only_keeper] taken(N, H) -> N = keeper";

    let (text, run) = pigeonholes(4, property);
    let words = prove(&text, &run).to_string();
    assert!(
        words.starts_with("NOT PROVED: not inductive, and no run was found\n"),
        "{words}"
    );
    is_vacuous(
        &text,
        &(run + invariant),
        "the run `all` stops before `take`",
    );

    let (text, run) = pigeonholes(11, property);
    let words = prove(&text, &run).to_string();
    let first_line = "NOT PROVED: not inductive, and the search for a run gave up\n";
    assert!(words.starts_with(first_line), "{words}");
    assert!(words.contains("its limit on the run `all`"), "{words}");
    let report = prove(&text, &(run + invariant));
    assert_eq!(report.verdict(), Verdict::GaveUp, "{report}");
    assert_eq!(
        report.failures[0].headline(),
        "undecided: the run `all` stops before `take`, but the search gave up"
    );
}

/// The run needs seven numbers, and with those the relation `wide` has too many rows.
#[test]
fn a_written_run_that_fits_into_no_instance_is_not_called_impossible() {
    let text = "
        sort node
        ordered sort number
        immutable constant counter: node
        local function count(node): number
        local function steps(node): number
        fact wide(number, number, number, number, number, number, number)
        fact ended
        action step(n: node, i: number) { require n = counter & next(count(n), i);  count(n) := i }
        action end(n: node) { require steps(n) != 0;  emit ended }
        safety [endless] !ended";
    let report = prove(text, "run [far] step, step, step, step, step, step");
    assert_eq!(report.verdict(), Verdict::NotProved, "{report}");
    let words = report.to_string();
    assert!(words.contains("the search for a run gave up"), "{words}");
    assert!(
        words.contains("a larger cluster than could be tried"),
        "{words}"
    );
    assert!(prove(text, "").to_string().contains("no run was found"));
}

#[test]
fn a_written_run_is_not_believed() {
    let proof = format!("{}run [hasty] win, grant", ELECTION.1);
    is_vacuous(ELECTION.0, &proof, "the run `hasty` stops before `win`");
    let unknown = Specification::from_text("small", ELECTION.0, "run [a] grant, wins").prove();
    assert!(unknown.unwrap_err().message.contains("`win`"));
}

/// Random runs find only a false invariant here: the property needs three elections to break.
#[test]
fn a_written_run_shows_figure_8_of_raft() {
    let text = include_str!("../../../../../models/specs/raft.spec");
    let text = edited(text, " & u = term(n)\n", "\n");
    let election = "advance, campaign, advance, grant, win";
    let run = format!(
        "run [figure_8] {election}, send, propose, store, {election}, propose, resign, {election},
            send, send, store, acknowledge, acknowledge, decide, apply"
    );
    let report = prove(&text, &run);
    assert_eq!(report.verdict(), Verdict::Violation, "{report}");
    assert_eq!(report.failures[0].formula, "write_stays");
}

/// Each node votes only for itself, so only a quorum of one node could elect anybody.
#[test]
fn a_quorum_of_one_node_is_no_evidence() {
    let text = edited(ELECTION.0, "emit vote(n, t, c)", "emit vote(n, t, n)");
    is_vacuous(&text, ELECTION.1, "no run was found that takes `win`");
    // The same with quorums as a sort, as in Ivy.
    let sets = "
        sort set
        immutable relation member(node, set)
        axiom [meet] exists N. member(N, Q) & member(N, R)";
    let text = edited(&text, "quorum majority\n", sets);
    let text = edited(
        &text,
        "axiom [majorities_meet] any majority meets any majority",
        "",
    );
    let quorum = "exists Q. forall M. member(M, Q) ->";
    let text = text.replace("majority M.", quorum);
    let proof = ELECTION.1.replace("majority M.", quorum);
    is_vacuous(&text, &proof, "no run was found that takes `win`");
}

#[test]
fn axioms_must_leave_functions_and_quorums_some_freedom() {
    let kinds = "sort kind = {good, slow, lying}  immutable function kind(node): kind";
    for (axiom, headline) in [
        (
            "kind(N) = good",
            "the axioms make `kind` the same everywhere",
        ),
        (
            "kind(N) != lying",
            "the axioms make `kind` other than `lying` everywhere",
        ),
        (
            "any majority meets any majority in M. M = N",
            "the axioms make each `majority` the set of all nodes",
        ),
    ] {
        is_vacuous(
            &format!("{}{kinds} axiom [slip] {axiom}", ELECTION.0),
            ELECTION.1,
            headline,
        );
    }
}

#[test]
fn an_action_must_do_something() {
    let text = format!(
        "{}action idle(n: node) {{ if term(n) < 0 {{ term(n) := 0 }} }}",
        ELECTION.0
    );
    let words = is_vacuous(&text, ELECTION.1, "no run was found that takes `idle`");
    assert!(words.contains("each of its `if`s was false"), "{words}");
}

#[test]
fn an_action_that_raises_an_alarm_need_not_happen_but_its_guards_are_premises() {
    let with_alarm = |second: &str| {
        format!(
            "{}fact conflict  safety [agreed] !conflict
            action notice(n, m: node, t: term) {{
                require leader(n, t) & {second} & n != m
                emit conflict
            }}",
            ELECTION.0
        )
    };
    let report = prove(&with_alarm("leader(m, t)"), ELECTION.1);
    assert_eq!(
        report.to_string(),
        "PROVED for any size: one_leader, agreed"
    );
    let proof = format!("{}invariant [late] vote(N, T, C) -> 0 < T", ELECTION.1);
    let report = prove(&with_alarm("vote(m, 0, n)"), &proof);
    assert_eq!(report.verdict(), Verdict::Proved, "{report}");
    let words = report.to_string();
    assert!(
        words.contains("`leader(n, t) & vote(m, 0, n)` (in agreed)"),
        "{words}"
    );
}

#[test]
fn a_cluster_grows_until_the_axioms_hold() {
    let text = format!(
        "{}axiom [two_may_fail] majority M. M != A & M != B",
        ELECTION.0
    );
    let specification = Specification::from_text("small", &text, ELECTION.1);
    assert_eq!(
        specification.runs().unwrap()[1].sizes[0],
        ("node".to_owned(), 5)
    );
}
