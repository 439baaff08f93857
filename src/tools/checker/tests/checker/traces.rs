//! The diagram and the text of a counterexample: the changed fields, the last state with the values
//! that conflict, and a failing schedule with its repeats folded.

use quorate_checker::drawing::text;
use quorate_checker::explanation::explain;
use quorate_checker::prelude::*;

state! {
    /// A node decides the first value that it is told. With `nags`, it never answers, and instead
    /// sends the other nodes a numbered reminder for ever.
    struct Hasty { nags: bool }
    #[derive(Default)]
    struct Memory { decided: Option<char>, reminders: u32 }
    struct Reminder(u32);
}

impl Protocol for Hasty {
    type Call = char;
    type Reply = ();
    type Message = Reminder;
    type Timer = ();
    type Durable = ();
    type Volatile = Memory;

    fn on_call(&self, node: &mut Node<Self>, id: CallId, value: char) {
        node.volatile.decided.get_or_insert(value);
        if self.nags {
            node.set_timer(());
        } else {
            node.reply(id, ());
        }
    }

    fn on_message(&self, _: &mut Node<Self>, _: NodeId, _: Reminder) {}

    fn on_timer(&self, node: &mut Node<Self>, (): ()) {
        node.volatile.reminders += 1;
        node.send(NodeId(1), Reminder(node.volatile.reminders));
        node.set_timer(());
    }
}

fn agreeing() -> ModelOf<Hasty> {
    let model = ClusterModel::of("hasty", 3, Hasty { nags: false }).client(['A', 'B']);
    model.always("agreement", |state| {
        let decided = state
            .running()
            .filter_map(|(_, node)| node.volatile.decided);
        decided.collect::<BTreeSet<_>>().len() <= 1
    })
}

fn trace(model: ModelOf<Hasty>) -> String {
    model.report().unwrap().trace.unwrap()
}

#[test]
fn a_trace_shows_what_each_step_changes_and_the_values_that_conflict() {
    let trace = trace(agreeing());
    let words = trace.split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(
        words.contains("'s state: decided: None -> Some('A')"),
        "{trace}"
    );
    let (_, last) = words.split_once("The last state:").unwrap();
    assert!(last.contains("volatile: decided: Some('B')"), "{trace}");
    let (_, conflict) = last.split_once("false because of this:").unwrap();
    assert!(
        conflict.contains("has decided = Some('A')")
            && conflict.contains("has decided = Some('B')"),
        "{trace}"
    );
}

fn counterexample<P: Protocol>(model: ModelOf<P>) -> String {
    text::counterexample(&model.report().unwrap().counterexample.unwrap())
}

state! {
    /// A node that also notes each value in six other fields, which come before the decision.
    struct Busy;
    #[derive(Default)]
    struct Notes { a: u8, b: u8, c: u8, d: u8, e: u8, f: u8, idle: u8, decided: Option<u8> }
}

impl Protocol for Busy {
    type Call = u8;
    type Reply = u8;
    type Message = ();
    type Timer = ();
    type Durable = Notes;
    type Volatile = ();

    fn on_call(&self, node: &mut Node<Self>, id: CallId, value: u8) {
        let Notes {
            a, b, c, d, e, f, ..
        } = &mut node.durable;
        for field in [a, b, c, d, e, f] {
            *field = value;
        }
        let decided = *node.durable.decided.get_or_insert(value);
        node.reply(id, decided);
    }

    fn on_message(&self, _: &mut Node<Self>, _: NodeId, (): ()) {}

    fn on_timer(&self, _: &mut Node<Self>, (): ()) {}
}

#[test]
fn a_counterexample_names_the_field_that_the_property_reads_and_no_other() {
    let model = ClusterModel::of("busy", 3, Busy)
        .client([1, 2])
        .always("agreement", |state| {
            let decided = state
                .durable_states()
                .filter_map(|(_, durable)| durable.decided);
            decided.collect::<BTreeSet<_>>().len() <= 1
        });
    let counterexample = counterexample(model.means("All nodes decide the same."));
    assert!(
        counterexample.contains("The property: All nodes decide the same."),
        "{counterexample}"
    );
    let (steps, evidence) = counterexample.split_once("The evidence:").unwrap();
    let clauses: BTreeSet<&str> = evidence
        .lines()
        .filter_map(|line| Some(line.split_once(" has ")?.1))
        .collect();
    assert_eq!(
        clauses,
        ["decided = 1", "decided = 2"].into(),
        "{counterexample}"
    );
    // Without a state view, a step shows the fields that it changes.
    assert!(
        steps.contains("decided None → Some(2)") && !steps.contains("idle"),
        "{counterexample}"
    );
}

/// The last step only makes an earlier conflict count, by a field that is equal at both nodes.
#[test]
fn a_counterexample_names_a_conflict_that_is_older_than_its_last_step() {
    let model = ClusterModel::of("busy", 2, Busy).client([1, 2, 3, 3]);
    let counterexample = counterexample(model.always("agreement at last", |state| {
        let disks: Vec<&Notes> = state.durable_states().map(|(_, disk)| disk).collect();
        disks
            .iter()
            .any(|disk| disk.a != 3 || disk.decided == Some(3))
            || disks[0].decided == disks[1].decided
    }));
    let (_, evidence) = counterexample.split_once("The evidence:").unwrap();
    for wanted in ["has a = 3, decided = 1", "has a = 3, decided = 2"] {
        assert!(evidence.contains(wanted), "{counterexample}");
    }
}

#[test]
fn a_counterexample_names_the_replies_that_cannot_both_be_right() {
    let model = ClusterModel::of("busy", 2, Busy).client([1, 2]);
    let counterexample = counterexample(
        model.linearizable(|first: &mut Option<u8>, proposal| *first.get_or_insert(proposal)),
    );
    assert!(
        counterexample.contains("answers 1 with") && counterexample.contains("answers 2 with"),
        "{counterexample}"
    );
}

#[test]
fn a_trace_without_steps_shows_the_state_that_fails() {
    let trace = trace(agreeing().always("somebody has decided", |state| {
        state
            .running()
            .any(|(_, node)| node.volatile.decided.is_some())
    }));
    assert!(trace.contains("0 steps"), "{trace}");
    assert_eq!(
        trace.matches("volatile: decided: None").count(),
        3,
        "{trace}"
    );
}

#[test]
fn a_property_can_explain_itself() {
    let trace = trace(agreeing().always("nobody decides", |state| {
        let decided = state
            .running()
            .filter(|(_, node)| node.volatile.decided.is_some());
        let count = decided.count();
        explain(|| format!("{count} of 3 nodes have decided."));
        count == 0
    }));
    assert!(
        trace.ends_with("\n\n1 of 3 nodes have decided.\n"),
        "{trace}"
    );
}

#[test]
fn a_failing_schedule_is_folded_and_keeps_its_end() {
    let model = ClusterModel::of("nagging", 2, Hasty { nags: true }).client(['A']);
    let report = model.returns_within(1_000).report().unwrap();
    let trace = report.trace.unwrap();
    assert!(trace.lines().count() < 50, "{trace}");
    assert!(trace.contains("steps like earlier ones"), "{trace}");
    assert!(
        trace.contains("Reminder(1001)") && trace.contains("has not answered 'A'"),
        "{trace}"
    );
    let steps = report.counterexample.unwrap().fair_suffix.unwrap().steps;
    let folded: usize = steps
        .iter()
        .filter_map(|step| Some(step.fold.as_ref()?.steps))
        .sum();
    // The call, 1,001 timers, and the deliveries of all reminders but the last.
    assert_eq!(steps.len() + folded, 2_002);
    assert_eq!(steps.last().unwrap().id, "r2002");
}

#[test]
fn a_protocol_of_your_own_has_a_state_view_that_cannot_lose_the_trace() {
    let drawn = agreeing().state_view(|node| {
        let decided = node.volatile.and_then(|volatile| volatile.decided);
        StateView::new("voter").row(
            "decided",
            decided.map(|value| Tile::new(value).settled(true)),
        )
    });
    assert!(trace(drawn).contains(": voter | decided: [A]"));
    let broken = agreeing().state_view(|_| panic!("no paint"));
    assert!(trace(broken).contains("the state view panics: no paint"));
}
