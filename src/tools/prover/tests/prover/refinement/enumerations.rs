//! An abstraction gives a value of an enumeration by its name or its position, and no other.

use quorate_machine::NodeSet;
use quorate_prover::{Argument, Value};

use super::literal_machine::{Literal, Row};
use super::{assert_says, leaked};

const TEXT: &str = "\
sort node
sort phase = {idle, trying, holding}
local function phase(node): phase
safety [nothing] true
action advance(n: node, p: phase) { require next(phase(n), p)  phase(n) := p }
";

fn row(name: &str, value: u64) -> Vec<Row> {
    vec![Row {
        is_fact: false,
        name: name.into(),
        arguments: vec![value],
    }]
}

#[test]
fn a_step_is_checked_by_positions_and_explained_by_names() {
    let check = |before, after, suggested| {
        let literal = Literal {
            suggested,
            ..Literal::default()
        };
        literal.check(
            leaked(TEXT),
            [&row("phase", before), &row("phase", after)],
            &[],
        )
    };
    assert_eq!(check(0, 2, Vec::new()), Ok(()));
    assert_says(
        &check(2, 1, Vec::new()).unwrap_err(),
        "set phase(n0) = trying",
    );
    assert_says(
        &check(2, 3, Vec::new()).unwrap_err(),
        r#"gives `phase` a value that `phase` lacks: give one of the names ["idle", "trying","#,
    );
    assert_says(
        &check(0, 1, row("advance", 3)).unwrap_err(),
        "gives `advance` a value that `phase` lacks",
    );
}

#[test]
fn a_name_stands_for_its_position() {
    let text = format!("{TEXT} immutable constant last: phase  axiom [last] last = holding");
    let check = |last: Value| {
        let mut literal = Literal::default();
        literal
            .immutable
            .insert("last".into(), [(Vec::new(), last)].into());
        let tested = leaked(&text).check_axioms(&literal, NodeSet::first(2), &[]);
        tested.map_err(|error| error.to_string())
    };
    assert_eq!(check(2), Ok(()));
    assert_eq!(check("holding".value()), Ok(()));
    assert_says(&check("trying".value()).unwrap_err(), "the axiom `last`");
    assert_says(
        &check("held".value()).unwrap_err(),
        "gives `last` a value that `phase` lacks",
    );
}
