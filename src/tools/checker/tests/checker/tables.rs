//! The rows of a table: their descriptions, their seeded bugs, and the code that a page quotes.

use quorate_checker::check::{Settings, SoundnessCheck};
use quorate_checker::counterexample::NO_EVIDENCE;
use quorate_checker::drawing::code::Sources;
use quorate_checker::engine::ignore_progress;
use quorate_checker::prelude::*;
use quorate_checker::property::Violations;
use quorate_machine::Output;

state! {
    /// Hands out numbers that rise by `step`.
    struct Tickets { step: u8 }
    struct Take;
}

impl Protocol for Tickets {
    type Call = Take;
    type Reply = u8;
    type Message = ();
    type Timer = ();
    type Durable = u8;
    type Volatile = ();

    fn on_call(&self, node: &mut Node<Self>, id: CallId, _: Take) {
        node.durable += self.step;
        node.reply(id, node.durable);
    }

    fn on_message(&self, _: &mut Node<Self>, _: NodeId, (): ()) {}
}

const UNIQUE: &str = "no ticket is issued twice";

#[derive(Clone, Debug, Default)]
struct Limits {
    rounds: u8,
}

fn model(bounds: &BoundsOf<Tickets, Limits>) -> ModelOf<Tickets> {
    let model = bounds.model_of(Tickets { step: 1 });
    model.always(observed(UNIQUE), |seen| {
        let mut issued = BTreeSet::new();
        let operations = seen.ghost.operations();
        let mut tickets = operations.iter().filter_map(|one| one.reply);
        tickets.try_for_each(|ticket| require!(issued.insert(ticket), "{ticket} is issued twice."))
    })
}

fn twice() -> BoundsOf<Tickets, Limits> {
    nodes(1).client([Take, Take])
}

/// The trace of a check that has its expected result.
fn trace_of(suite: &Suite, name: &str) -> String {
    let check = suite.check(name).unwrap();
    let report = check.run(suite.name, &Settings::default(), &mut ignore_progress);
    let report = report.unwrap();
    assert_eq!(report.mismatch, None);
    report.trace.unwrap_or_default()
}

#[test]
fn a_description_has_all_that_the_row_changes() {
    let mut suite = Suite::named("tickets", "");
    let mut table = suite.table(model).about("one desk");
    table.holds("plain", twice());
    let bounds = twice().crashes(2).set(|member| member.protocol.step = 3);
    table
        .holds(
            "all",
            bounds.client([Take]).limit(|limits| limits.rounds = 4),
        )
        .about("a long day");
    let summaries: Vec<String> = suite.models.iter().map(Check::summary).collect();
    assert_eq!(
        summaries,
        [
            "one desk; 1 node; client [Take, Take]",
            "one desk; 1 node, 2 crashes; clients [Take, Take], [Take]; rounds = 4, step = 3; a \
             long day",
        ]
    );
    assert_eq!(trace_of(&suite, "all"), "");
}

#[test]
fn each_kind_of_bug_is_caught_and_marked_while_the_same_bounds_hold_without_it() {
    let mut suite = Suite::named("tickets", "");
    let mut table = suite.table(model);
    let bounds = || twice().crashes(1);
    table.holds("twin", bounds());
    let bug = table.bug("before-boot", "").before_boot(|last| *last = 0);
    bug.breaks(UNIQUE, bounds());
    let bug = table.bug("after-boot", "");
    bug.after_boot(|node| *node.durable = 0)
        .breaks(UNIQUE, bounds());
    let bug = table.bug("on-call", "");
    bug.on_call(|node, _| node.state.durable = 0)
        .breaks(UNIQUE, bounds());
    let bug = table.bug("ignores", "").on_call(|_, _| Handling::Ignore);
    bug.breaks(RETURNS, bounds());
    let bug = table.bug("after-step", "").after_step(|node| {
        node.outputs
            .retain(|output| !matches!(output, Output::Event(_)));
    });
    bug.breaks(RETURNS, bounds());
    let bug = table
        .bug("setting", "")
        .set(|member| member.protocol.step = 0);
    bug.breaks(UNIQUE, bounds());
    table
        .again("on-call")
        .named("again", "")
        .breaks(UNIQUE, twice());

    assert_eq!(trace_of(&suite, "twin"), "");
    assert_eq!(suite.bugs.len(), 7);
    for bug in &suite.bugs {
        let trace = trace_of(&suite, &bug.name());
        assert!(trace.contains("The bug acts"), "{trace}");
        assert!(!trace.contains(NO_EVIDENCE), "{trace}");
    }
    assert!(trace_of(&suite, "setting").contains("\n0 is issued twice.\n"));
}

#[test]
fn a_bug_that_changes_nothing_is_not_caught() {
    let mut suite = Suite::named("tickets", "");
    suite
        .table(model)
        .bug("nothing", "")
        .breaks(UNIQUE, twice());
    let report = suite.bugs[0].run("tickets", &Settings::default(), &mut ignore_progress);
    assert!(report.unwrap().mismatch.is_some());
    assert!(suite.bugs[0].trace("tickets").unwrap().is_none());
}

#[test]
fn a_description_counts_the_clients_that_a_row_adds_later() {
    let mut suite = Suite::named("tickets", "");
    suite
        .table(model)
        .holds("more", twice())
        .with(|model| model.client([Take]));
    let summary = suite.models[0].summary();
    assert!(summary.contains("[Take, Take], and 1 more"), "{summary}");
}

#[test]
fn a_row_may_check_a_reduction() {
    let mut suite = Suite::named("tickets", "");
    let mut table = suite.table(|bounds| model(bounds).symmetric(bounds.all()));
    let desks = || nodes(2).client([Take]);
    table.sound(SoundnessCheck::symmetric, "right", desks());
    table
        .sound(SoundnessCheck::symmetric, "not wrong", desks())
        .refuted();
    let results = suite
        .soundness_checks
        .iter()
        .map(|check| check.run().is_ok());
    assert_eq!(results.collect::<Vec<_>>(), [true, false]);
}

#[test]
fn the_function_that_a_bug_changes_is_found_only_by_its_exact_name() {
    let mut suite = Suite::named("tickets", "");
    let mut table = suite.table(model);
    let paths = [
        "on_call",
        "Tickets::on_call",
        "Other::on_call",
        "on_cal",
        "Tickets::on_call#node",
        "Tickets::on_call#nod",
    ];
    for path in paths {
        table.bug(path, "").changes(path).breaks(UNIQUE, twice());
    }
    let sources = Sources::nearby();
    let exists = |bug| suite.function_changed_by(bug).unwrap().exists(&sources);
    let found: Vec<bool> = suite.bugs.iter().map(exists).collect();
    // The history below has a function `on_call` too.
    assert_eq!(found, [false, true, false, false, true, false]);
}

/// A history that judges each call as it records it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Callers(Violations);

impl Ghost<MachineOf<Tickets>> for Callers {
    fn on_call(&mut self, client: usize, _: NodeId, _: &<MachineOf<Tickets> as Machine>::Call) {
        self.0
            .check("another", require!(false, "This is of another property."));
        self.0.check(
            "first only",
            require!(client == 0, "Client {client} calls."),
        );
    }
}

#[test]
fn the_evidence_of_a_history_reaches_the_trace_of_its_own_property() {
    let bounds = twice().client([Take]);
    let member = |me| quorate_machine::protocol::Member::new(Tickets { step: 1 }, me, bounds.all());
    let model = bounds
        .model(
            Callers::default(),
            |me| bounds.variant(member(me)),
            quorate_checker::check::numbered(member(NodeId(0))),
        )
        .always(observed("first only"), |seen| {
            !seen.ghost.0.of("first only")
        });
    let trace = model.named("callers").report().unwrap().trace.unwrap();
    assert!(trace.contains("\nClient 1 calls.\n"), "{trace}");
    assert!(!trace.contains("another property"), "{trace}");
}
