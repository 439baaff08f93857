//! The CAP matrix: the table, and the theorems that they illustrate.

use std::sync::LazyLock;

use quorate_checker::calls::{Calls, MachineOf};
use quorate_checker::check::{Check, Counts};
use quorate_checker::ghost::Ghost;
use quorate_machine::NodeId;
use quorate_machine::protocol::{Answer, Numbered};
use quorate_papers::cap_store::{Call, Cap, Level, Record};
use quorate_papers_models::matrix::{
    Fault, Matrix, Place, Property, REFUTED, is_sequential, matrix,
};

/// Computed once: it takes some seconds.
static MATRIX: LazyLock<Matrix> = LazyLock::new(matrix);

const TEXT: &str = "\
gets     puts      no fault    one crash   one partition
local    local     . . . A C   . . . A C   . . . A C
quorum   local     . . . A C   . . . A C   . . . . C
all      local     . . R A C   . . R . C   . . R . C
local    quorum    . . . A .   . . . A .   . . . . .
quorum   quorum    L S R A .   L S R A .   L S R . .
all      quorum    L S R A .   L S R . .   L S R . .
local    all       . . R A C   . . R . .   . . R . C
quorum   all       L S R A C   L S R . .   L S R . C
all      all       L S R A C   L S R . .   L S R . C

L linearizable, S sequential, R read your writes, A available, C convergent; a dot is refuted
";

#[test]
fn the_matrix_is_as_expected() {
    assert_eq!(MATRIX.text(), TEXT, "{}", MATRIX.text());
    assert_eq!(MATRIX.0.len(), 27);
}

#[test]
fn every_refuted_property_is_a_bug_with_as_many_steps() {
    let (found, steps): (Vec<_>, Vec<_>) = MATRIX.refuted().into_iter().unzip();
    assert_eq!(found, REFUTED, "{found:#?}");
    let bugs = quorate_models::cap_matrix().bugs;
    let pinned: Vec<_> = bugs.iter().map(Check::counts).collect();
    let shortest = steps.into_iter().map(|steps| Some(Counts::Trace { steps }));
    assert_eq!(pinned, shortest.collect::<Vec<_>>());
}

/// Gilbert and Lynch: no store is linearizable and available while a node is isolated.
#[test]
fn no_cell_is_linearizable_and_available_during_a_partition() {
    for cell in &MATRIX.0 {
        let both = cell.has(Property::Linearizable) && cell.has(Property::Available);
        assert!(!both || cell.place.fault != Fault::Partition, "{cell:?}");
    }
}

/// Without a partition, some cells are both.
#[test]
fn quorums_are_linearizable_and_available_without_a_partition() {
    for fault in [Fault::None, Fault::Crash] {
        let reads = Level::Quorum;
        let writes = Level::Quorum;
        let place = Place {
            reads,
            writes,
            fault,
        };
        let cell = MATRIX.cell(place).expect("a cell");
        assert!(cell.has(Property::Linearizable) && cell.has(Property::Available));
    }
}

/// Gifford's R + W > N is enough for *read your writes*. *Linearizable* needs majorities on both
/// sides: with R = N and W = 1, a later write may get an earlier tag.
#[test]
fn overlapping_quorums_are_not_enough_to_be_linearizable() {
    let size = |level| match level {
        Level::Local => 1,
        Level::Quorum => 2,
        Level::All => 3,
    };
    for cell in &MATRIX.0 {
        let reads = size(cell.place.reads);
        let writes = size(cell.place.writes);
        let overlap = reads + writes > 3;
        assert_eq!(cell.has(Property::ReadYourWrites), overlap, "{cell:?}");
        let majorities = reads.min(writes) > 1;
        assert_eq!(cell.has(Property::Linearizable), majorities, "{cell:?}");
        assert_eq!(cell.has(Property::Sequential), majorities, "{cell:?}");
    }
}

/// A client request, with its answer.
#[derive(Clone)]
struct Turn {
    client: usize,
    call: Call,
    answer: Answer<Record>,
}

fn get_of(client: usize, value: Option<&str>) -> Turn {
    let record = Record {
        value: value.map(str::to_owned),
        ..Record::NONE
    };
    Turn {
        client,
        call: Call::Get("x".into()),
        answer: Answer::Reply(record),
    }
}

fn put_of(client: usize, value: &str) -> Turn {
    Turn {
        call: Call::Put("x".into(), value.into()),
        ..get_of(client, Some(value))
    }
}

/// Checks client requests that were made one after the other.
fn is_sequential_in_a_row(turns: &[Turn]) -> bool {
    let mut calls = Calls::<Cap>::default();
    calls.record_clients();
    for (id, turn) in (1..).zip(turns) {
        let call = Numbered(id, turn.call.clone());
        Ghost::<MachineOf<Cap>>::on_call(&mut calls, turn.client, NodeId(0), &call);
        let answer = Numbered(id, turn.answer.clone());
        Ghost::<MachineOf<Cap>>::on_event(&mut calls, NodeId(0), &answer);
    }
    is_sequential(&calls)
}

#[test]
fn only_the_writer_must_read_its_write() {
    assert!(is_sequential_in_a_row(&[put_of(0, "A"), get_of(1, None)]));
    assert!(!is_sequential_in_a_row(&[put_of(0, "A"), get_of(0, None)]));
}

#[test]
fn all_clients_must_see_puts_in_one_order() {
    let order_of_client_3 = |first, second| {
        is_sequential_in_a_row(&[
            put_of(0, "A"),
            put_of(1, "B"),
            get_of(2, Some("B")),
            get_of(2, Some("A")),
            get_of(3, Some(first)),
            get_of(3, Some(second)),
        ])
    };
    assert!(order_of_client_3("B", "A"));
    assert!(!order_of_client_3("A", "B"));
}

#[test]
fn a_put_of_unknown_outcome_may_take_effect_late_or_never() {
    let pending = Turn {
        answer: Answer::Unknown,
        ..put_of(0, "A")
    };
    let turns = [pending, get_of(0, None), get_of(0, Some("A"))];
    assert!(is_sequential_in_a_row(&turns[..2]));
    assert!(is_sequential_in_a_row(&turns));
}
