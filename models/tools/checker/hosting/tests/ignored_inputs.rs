//! The ready-made digest: the list of the inputs that were not ignored.

use quorate_checker::error::Rule;
use quorate_hosting::prelude::*;

/// n0 sends each number that it is given to n1, which ignores duplicates. An instance shows only
/// how many numbers it has, until a call of 0 reveals their order.
#[derive(Default)]
struct Collector {
    /// A mistake: a duplicate is declared to be ignored, but moves to the front.
    duplicates_move: bool,
    has_own_digest: bool,
}

impl Library for Collector {
    /// The numbers, and their order when it was last revealed.
    type Instance = (Vec<u8>, Vec<u8>);
    type Call = u8;
    type Message = u8;
    type Timer = ();
    type Durable = ();
    type View = (usize, Vec<u8>);

    const DIGESTS_INPUTS: bool = true;

    fn start(&self, _: Option<()>, _: &mut Io<Self>) -> Fallible<Self::Instance> {
        Ok(Default::default())
    }

    fn step(
        &self,
        instance: &mut Self::Instance,
        input: Input<Self>,
        io: &mut Io<Self>,
    ) -> Fallible {
        let (numbers, revealed) = instance;
        match input {
            Input::Call(0) => revealed.clone_from(numbers),
            Input::Call(number) => {
                io.send(NodeId(1), number);
                io.ignore_input();
            }
            Input::Message(_, number) if numbers.contains(&number) => {
                if self.duplicates_move {
                    numbers.sort_by_key(|it| *it != number);
                }
                io.ignore_input();
            }
            Input::Message(_, number) => numbers.push(number),
            Input::Timer(()) => {}
        }
        Ok(())
    }

    fn view(&self, (numbers, revealed): &Self::Instance) -> Self::View {
        (numbers.len(), revealed.clone())
    }

    fn digest(&self, _: &Self::Instance) -> Option<String> {
        self.has_own_digest.then(String::new)
    }
}

/// The default network repeats messages, so this world would be infinite without a digest.
fn world(glue: Collector) -> LibraryWorld<Collector> {
    Cluster::new(2, glue)
        .client_at(0..1, [1, 2])
        .client_at(1..2, [0])
        .world("test")
        .sometimes("1 is first", |state| {
            views(state).any(|(_, it)| it.1 == [1, 2])
        })
        .sometimes("2 is first", |state| {
            views(state).any(|(_, it)| it.1 == [2, 1])
        })
}

#[test]
fn repetitions_make_no_new_states_but_orders_do() {
    world(Collector::default()).assert_holds();
}

#[test]
fn the_verdict_names_the_digest() {
    let premises = world(Collector::default())
        .report()
        .unwrap()
        .premises
        .concat();
    assert!(
        premises.contains("inputs that were not ignored"),
        "{premises}"
    );
}

#[test]
fn an_ignored_input_that_changes_the_instance_is_refuted() {
    let glue = Collector {
        duplicates_move: true,
        ..Collector::default()
    };
    match world(glue).report() {
        Err(CheckError::Broken { rule, evidence }) => {
            assert_eq!(rule, Rule::CompleteDigest);
            assert!(evidence.contains("ignore_input"), "{evidence}");
        }
        other => panic!("expected a broken rule, got {other:?}"),
    }
}

#[test]
fn two_digests_are_refused() {
    let glue = Collector {
        has_own_digest: true,
        ..Collector::default()
    };
    let error = world(glue).report().unwrap_err().to_string();
    assert!(error.contains("two digests"), "{error}");
}
