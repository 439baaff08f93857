//! A user's state in a snapshot, which the journal stores through `encode` and `decode`.

use std::cmp::Ordering;
use std::collections::HashMap;
use std::hash::{Hash, Hasher};

use quorate_machine::encoding::{decode, encode};
use quorate_machine::{Data, state};
use quorate_protocols::consensus::raft::{
    Application as _, Encoded, Instruction, StateMachine, Whole,
};
use serde::{Deserialize, Serialize};

/// Like an `im::HashMap`, this is ordered and hashed in the order of its iteration, which differs
/// between equal values.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Counts(HashMap<u32, u32>);

impl Ord for Counts {
    fn cmp(&self, other: &Self) -> Ordering {
        self.0.iter().cmp(&other.0)
    }
}

impl PartialOrd for Counts {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Hash for Counts {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.0.iter().for_each(|entry| entry.hash(hasher));
    }
}

impl Data for Counts {}

impl StateMachine for Counts {
    type Command = u32;
    type Reply = ();

    fn apply(&mut self, key: u32) {
        *self.0.entry(key).or_default() += 1;
    }
}

state! {
    #[derive(Default)] struct Sum { sum: u32 }
    #[derive(Default)] struct SumAndLast { sum: u32, last: Option<u32> }
}

impl StateMachine for Sum {
    type Command = u32;
    type Reply = ();

    fn apply(&mut self, term: u32) {
        self.sum += term;
    }
}

impl StateMachine for SumAndLast {
    type Command = u32;
    type Reply = ();

    fn apply(&mut self, term: u32) {
        self.sum += term;
        self.last = Some(term);
    }
}

fn execute<S: StateMachine<Command = u32>>(member: &mut Whole<S>, command: u32) {
    let encoded = Encoded::command::<S>(&command).unwrap();
    member.execute(&Instruction::Command(encoded));
}

fn after<S: StateMachine<Command = u32>>(commands: impl IntoIterator<Item = u32>) -> Whole<S> {
    let mut member = Whole::default();
    for command in commands {
        execute(&mut member, command);
    }
    member
}

fn restarted<Old: StateMachine, New: StateMachine>(member: &Whole<Old>) -> Whole<New> {
    decode(&encode(member).unwrap()).unwrap()
}

#[test]
fn members_with_a_hash_map_agree_and_can_restart() {
    for count in [8, 800] {
        let one = after::<Counts>(0..count);
        let other = after::<Counts>(0..count);
        assert_eq!(one, other);
        assert_eq!(restarted(&one), other);
    }
}

#[test]
fn a_snapshot_is_read_after_a_harmless_edit_and_then_follows_its_commands() {
    let mut member: Whole<SumAndLast> = restarted(&after::<Sum>([1, 2]));
    assert_eq!(member.get(), Some(&SumAndLast { sum: 3, last: None }));
    execute(&mut member, 4);
    assert_eq!(restarted(&member), after::<SumAndLast>([1, 2, 4]));
}

#[test]
fn a_snapshot_that_would_lose_a_zero_stops_the_member() {
    let member: Whole<Sum> = restarted(&after::<SumAndLast>([0]));
    assert!(member.failure().unwrap().contains("`last`"));
}
