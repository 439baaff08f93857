//! The model of a user's own state machine finds the bugs in that state machine.

use quorate::checker::{check::Settings, engine::ignore_progress, obsolete_messages};
use quorate::prelude::*;
use quorate::state_machine::{RESTORES, TRANSFERS};

use Command::{Append, Clear, Get, Mark};

state! {
    /// `Clear` and `Mark` are seeded bugs. `Clear` writes although it is answered as a
    /// read, and `Mark` sets a field that snapshots lose.
    #[derive(Default)] struct Text { text: String, #[serde(skip)] is_marked: bool }
    enum Command { Append(String), Get, Clear, Mark }
}

impl StateMachine for Text {
    type Command = Command;
    type Reply = String;

    fn apply(&mut self, command: Command) -> String {
        match command {
            Append(more) => self.text += &more,
            Get => {}
            Clear => self.text.clear(),
            Mark => self.is_marked = true,
        }
        self.text.clone()
    }

    fn read(&self, command: &Command) -> Option<String> {
        match command {
            Get => Some(self.text.clone()),
            Clear => Some(String::new()),
            Append(_) | Mark => None,
        }
    }
}

#[test]
fn each_property_is_violated_by_some_mistake() {
    let model = |terms, calls: &[Command]| replicated::<Text>("text", terms).client(calls.to_vec());
    let a = || Append("a".into());
    let run = |check: Check| check.run("text", &Settings::default(), &mut ignore_progress);
    for (model, property) in [
        (model(2, &[a(), Get]), None),
        (model(1, &[a(), Clear, Get]), Some(LINEARIZABLE.name)),
        (model(1, &[Get]), Some(TRANSFERS)),
    ] {
        let model = quorate::checker::tooling::DynModel::from(model);
        let report = run(Check::holds(move || model.clone()));
        assert_eq!(report.unwrap().refuted, property);
    }
    // A field that a snapshot loses breaks one of the checker's rules for machines, which ends the
    // check before the property is evaluated. Those rules are not tested in the model of a seeded
    // bug, so in such a model the property finds the bug.
    let error = run(Check::holds(move || model(1, &[Mark]))).unwrap_err();
    assert!(error.to_string().contains("is_marked"), "{error}");
    let seeded = run(Check::violates(RESTORES, move || model(1, &[Mark])));
    assert_eq!(seeded.unwrap().refuted, Some(RESTORES));
    obsolete_messages::check_soundness(|| model(1, &[a()]).crashes(0..3, 1)).unwrap();
}

state! {
    /// postcard could read neither this state nor these commands.
    #[derive(Default)] struct Stack {
        #[serde(default, skip_serializing_if = "Vec::is_empty")] items: Vec<u8>,
    }
    #[serde(tag = "move")] enum Move { Push, Pop }
}

impl StateMachine for Stack {
    type Command = Move;
    type Reply = Option<u8>;

    fn apply(&mut self, command: Move) -> Option<u8> {
        match command {
            Move::Push => self.items.push(1),
            Move::Pop => return self.items.pop(),
        }
        None
    }

    fn read(&self, command: &Move) -> Option<Option<u8>> {
        (*command == Move::Pop && self.items.is_empty()).then_some(None)
    }
}

/// The stack may be empty when a `Pop` is taken as a read, and full when that read is answered.
#[test]
fn a_command_may_be_a_read_in_some_states_only() {
    let model = || {
        let model = replicated::<Stack>("stack", 1).client([Move::Push]);
        model.client([Move::Pop, Move::Pop])
    };
    let report = Check::holds(model).run("stack", &Settings::default(), &mut ignore_progress);
    assert_eq!(report.unwrap().refuted, None);
}
