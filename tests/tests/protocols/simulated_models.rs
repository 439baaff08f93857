//! Every protocol without a simulation of its own satisfies its properties in random runs of its
//! simulation models. `cargo model simulate PROTOCOL` runs further seeds in the same models.

use std::ops::Range;

use quorate::state_machine;
use quorate_checker::action::Action;
use quorate_checker::calls::LINEARIZABLE;
use quorate_checker::check::{Check, Sampling, Suite};
use quorate_checker::model::TransitionKind;
use quorate_checker::saved_trace::{self, Ending};
use quorate_checker::tooling::{DynModel, Run, Scaling};
use quorate_machine::state;
use quorate_papers::pbft::Message;
use quorate_protocols::consensus::raft::StateMachine;
use quorate_simulation::{Plan, SimulationModel};

/// The seeds of each model. So few runs cannot fail for what has never happened in them, which is
/// why other tests require that they catch seeded bugs and meet Byzantine nodes.
pub(crate) const SEEDS: Range<u64> = 0..10;
const SEEDS_WITH_ANOTHER_NODE: Range<u64> = 0..4;

state! {
    /// A user's state. `Clear` is a seeded bug: it writes, and yet is answered as a read.
    #[derive(Default)] struct Sum(u64);
    enum Command { Add(u64), Get, Clear }
}

impl StateMachine for Sum {
    type Command = Command;
    type Reply = u64;

    fn apply(&mut self, command: Command) -> u64 {
        match command {
            Command::Add(more) => self.0 += more,
            Command::Get => {}
            Command::Clear => self.0 = 0,
        }
        self.0
    }

    fn read(&self, command: &Command) -> Option<u64> {
        match command {
            Command::Add(_) => None,
            Command::Get => Some(self.0),
            Command::Clear => Some(0),
        }
    }
}

/// A user's state on Raft, as a protocol with one model and one seeded bug.
fn replicated_state() -> Suite {
    let model = |name, read: Command| {
        state_machine::replicated::<Sum>(name, 1)
            .client([Command::Add(1)])
            .client([read.clone()])
            .crashes(0..3, 1)
            .random_calls(move |draw| draw.rng.any_of(&[Command::Add(draw.id), read.clone()]))
    };
    let bug = Check::violates(LINEARIZABLE, move || model("read-writes", Command::Clear));
    Suite::new(model("replicated", Command::Get).into(), [bug])
}

fn has_system(protocol: &Suite) -> bool {
    let mut systems = quorate_models::simulations().into_iter();
    // The system `database` runs the machine of `rebalance`.
    protocol.name == "rebalance" || systems.any(|system| system.name() == protocol.name)
}

pub(crate) fn protocols_without_system() -> Vec<Suite> {
    let mut protocols = quorate_models::unpinned_registry();
    protocols.retain(|protocol| !has_system(protocol));
    protocols.push(replicated_state());
    protocols
}

/// Describes what is wrong with the runs of a model, if anything is.
fn mistake(protocol: &Suite, check: &Check, sampling: Sampling) -> Option<String> {
    // The searches of these models test the rules for machines.
    let sampling = Sampling {
        inspected: 0,
        ..sampling
    };
    let mistake = match check.simulate(protocol.name, &sampling) {
        Ok(report) => format!("{}\n{}", report.mismatch?, report.trace.unwrap_or_default()),
        Err(error) => error.to_string(),
    };
    let mut command = format!("cargo model simulate {} {}", protocol.name, check.name());
    if let Some(nodes) = sampling.size.nodes {
        command += &format!(" --nodes {nodes}");
    }
    Some(format!("{command}: {mistake}"))
}

#[test]
fn every_protocol_satisfies_its_properties_in_random_runs() {
    let mut mistakes = Vec::new();
    for protocol in protocols_without_system() {
        for check in protocol.models_to_simulate(Scaling::default()) {
            mistakes.extend(mistake(&protocol, check, Sampling::of(SEEDS)));
        }
    }
    assert!(mistakes.is_empty(), "{}", mistakes.join("\n\n"));
}

/// Most models have three nodes, or four if one is Byzantine. Those are the sizes at which a wrong
/// formula for a quorum is most often right, so each protocol also runs with one node more.
#[test]
fn every_protocol_that_can_grow_satisfies_its_properties_with_another_node() {
    let mut grown = Vec::new();
    let mut mistakes = Vec::new();
    for protocol in protocols_without_system() {
        let first_that_grows = protocol.models.iter().find_map(|check| {
            let mut sampling = Sampling::of(SEEDS_WITH_ANOTHER_NODE);
            let model = check.model();
            sampling.size.nodes = Some(model.len() + 1);
            model
                .simulation_model(sampling.size)
                .is_ok()
                .then_some((check, sampling))
        });
        if let Some((check, sampling)) = first_that_grows {
            grown.push(protocol.name);
            mistakes.extend(mistake(&protocol, check, sampling));
        }
    }
    assert!(mistakes.is_empty(), "{}", mistakes.join("\n\n"));
    for name in [
        "paxos_paper",
        "raft_paper",
        "pbft_paper",
        "vsr",
        "cap_store",
        "strong_store",
    ] {
        assert!(grown.contains(&name), "{name} can no longer grow");
    }
}

/// A simulation can be asked for any model, also for one of a system under test, or one that the
/// rule for a whole protocol leaves out.
#[test]
#[ignore = "slow"]
fn every_model_satisfies_its_properties_in_a_random_run() {
    let mut mistakes = Vec::new();
    for protocol in quorate_models::unpinned_registry() {
        // Each model takes another seed, since neighbouring models are much alike.
        for (seed, check) in (0..).zip(&protocol.models) {
            mistakes.extend(mistake(&protocol, check, Sampling::of(seed..seed + 1)));
        }
    }
    assert!(mistakes.is_empty(), "{}", mistakes.join("\n\n"));
}

fn simulation_model(check: &Check) -> SimulationModel {
    SimulationModel::new(&check.model(), Scaling::default()).unwrap()
}

#[test]
#[ignore = "slow"]
fn as_many_runs_catch_a_seeded_bug_of_every_protocol() {
    for protocol in protocols_without_system() {
        let is_caught = |bug: &Check| {
            let plan = simulation_model(bug);
            SEEDS.into_iter().any(|seed| plan.run(seed).is_err())
        };
        assert!(protocol.bugs.iter().any(is_caught), "{}", protocol.name);
    }
}

/// No random client request clears the sum, so only a run that follows the scripts can meet the
/// bug.
#[test]
fn some_runs_follow_the_scripts_although_calls_can_be_drawn() {
    let bug = Check::violates(LINEARIZABLE, || {
        state_machine::replicated::<Sum>("scripted-clear", 1)
            .client([Command::Add(1), Command::Clear, Command::Get])
            .random_calls(|draw| Command::Add(draw.id))
    });
    let report = bug.simulate("sum", &Sampling::of(0..300)).unwrap();
    assert_eq!(report.mismatch, None);
    let replayed = saved_trace::replay("sum", &bug.model(), &report.trace.unwrap()).unwrap();
    assert_eq!(replayed.ending, Ending::Fails);
}

fn has_byzantine_sender(model: &DynModel) -> bool {
    model.fault_budget().byzantine > 0 && !model.never.contains(&TransitionKind::FORGE)
}

#[test]
fn each_byzantine_node_of_pbft_acts_in_a_run_that_reaches_a_third_view() {
    let begins_third_view = |action: &Action| {
        matches!(action.plain(), Action::Deliver(sent)
            if matches!(sent.message.typed(), Message::NewView(start) if start.value.view >= 2))
    };
    let is_forgery = |action: &Action| matches!(action.plain(), Action::Forge(_));
    let has_both =
        |run: &Run| run.path.iter().any(is_forgery) && run.path.iter().any(begins_third_view);
    let protocol = quorate_papers_models::pbft_paper::protocol();
    let mut models = protocol.models_to_simulate(Scaling::default());
    models.retain(|check| has_byzantine_sender(&check.model()));
    assert!(!models.is_empty());
    for check in models {
        let plan = simulation_model(check);
        let is_met = SEEDS.into_iter().any(|seed| plan.with_run(seed, has_both));
        assert!(is_met, "{}", check.name());
    }
}
