//! Every protocol without a simulation of its own satisfies its properties in random runs of its
//! simulation models. `cargo model simulate PROTOCOL` runs further seeds.

use std::collections::BTreeSet;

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

/// The numbers of nodes that are added to each model. Most models have three nodes, or four if one
/// is Byzantine. At those sizes a wrong formula for a quorum is most often right, and a vote that
/// counts twice does no harm.
const ADDED_NODES: [usize; 3] = [0, 1, 2];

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
    let name = check.name();
    let first = sampling.seeds.start;
    let mut command = format!(
        "cargo model simulate {} {name} --from {first}",
        protocol.name
    );
    if let Some(nodes) = sampling.size.nodes {
        command += &format!(" --nodes {nodes}");
    }
    Some(format!("{command}: {mistake}"))
}

/// Declares a test for each protocol, which takes so many runs of each model at each size. So few
/// runs cannot fail for what has never happened in them, which is why other tests require that they
/// catch seeded bugs, meet Byzantine nodes and make every kind of request.
macro_rules! first_seeds {
    ($($name:ident: $count:literal,)+) => {
        $(
            #[test]
            fn $name() {
                assert_first_runs_pass(stringify!($name));
            }
        )+

        fn seeds_per_model(protocol: &Suite) -> u64 {
            match protocol.name {
                $(stringify!($name) => $count,)+
                new => panic!("list {new} in {}", file!()),
            }
        }
    };
}

first_seeds! {
    paxos_paper: 8,
    raft_paper: 8,
    pbft_paper: 3,
    cap_store: 8,
    strong_store: 8,
    epidemics_paper: 3,
    vsr: 4,
    two_phase_commit: 4,
    paxos_commit: 4,
    merkle: 4,
    merkle_sync: 4,
    clock: 4,
    failure_detector: 8,
    split_brain: 8,
    singleton: 8,
    backoff: 8,
    retries: 8,
    replicated: 8,
}

/// The runs of the quick tests: each model at each size that it can have. No two take the same seeds,
/// since many models are alike once their bounds are lifted.
pub(crate) fn first_runs(protocol: &Suite) -> Vec<(&Check, Sampling)> {
    let count = seeds_per_model(protocol);
    let mut runs = Vec::new();
    for added in ADDED_NODES {
        for check in &protocol.models {
            let model = check.model();
            let first = count * runs.len() as u64;
            let mut sampling = Sampling::of(first..first + count);
            sampling.size.nodes = Some(model.len() + added);
            if added == 0 || model.simulation_model(sampling.size).is_ok() {
                runs.push((check, sampling));
            }
        }
    }
    runs
}

fn assert_first_runs_pass(name: &str) {
    let mut protocols = protocols_without_system().into_iter();
    let protocol = protocols.find(|protocol| protocol.name == name).unwrap();
    for (check, sampling) in first_runs(&protocol) {
        if let Some(mistake) = mistake(&protocol, check, sampling) {
            panic!("{mistake}");
        }
    }
}

#[test]
fn every_protocol_has_runs_and_those_with_quorums_also_with_more_nodes() {
    let mut grown = Vec::new();
    for protocol in protocols_without_system() {
        if first_runs(&protocol).len() > protocol.models.len() {
            grown.push(protocol.name);
        }
    }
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

/// A simulation can be asked for any model, also for one of a system under test.
#[test]
#[ignore = "slow"]
fn every_model_satisfies_its_properties_in_a_random_run() {
    let mut mistakes = Vec::new();
    for protocol in quorate_models::unpinned_registry() {
        // Each model takes another seed, since neighbouring models are much alike.
        for (seed, check) in (0..).zip(&protocol.models) {
            let in_runs = |count| mistake(&protocol, check, Sampling::of(seed..seed + count));
            // One run may take no step, which counts as a mistake. A violation stays among more.
            mistakes.extend(in_runs(1).and_then(|_| in_runs(4)));
        }
    }
    assert!(mistakes.is_empty(), "{}", mistakes.join("\n\n"));
}

/// With seven replicas, two are Byzantine, and they can build far more certificates than one.
#[test]
#[ignore = "slow"]
fn every_model_of_pbft_paper_runs_with_seven_replicas() {
    let protocol = quorate_papers_models::pbft_paper::protocol();
    for check in &protocol.models {
        let mut sampling = Sampling::of(0..2);
        sampling.size.nodes = Some(7);
        assert_eq!(mistake(&protocol, check, sampling), None);
    }
}

fn simulation_model(check: &Check) -> SimulationModel {
    SimulationModel::new(&check.model(), Scaling::default()).unwrap()
}

#[test]
#[ignore = "slow"]
fn ten_runs_catch_a_seeded_bug_of_every_protocol() {
    for protocol in protocols_without_system() {
        let is_caught = |bug: &Check| {
            let plan = simulation_model(bug);
            (0..10).any(|seed| plan.run(seed).is_err())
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
    let mut unmet = BTreeSet::new();
    let mut met = BTreeSet::new();
    for (check, mut sampling) in first_runs(&protocol) {
        let model = check.model();
        let byzantine = model.faults.byzantine;
        if !has_byzantine_sender(&model) || met.contains(&byzantine) {
            continue;
        }
        let plan = SimulationModel::new(&model, sampling.size).unwrap();
        if sampling.seeds.any(|seed| plan.with_run(seed, has_both)) {
            met.insert(byzantine);
        } else {
            unmet.insert(byzantine);
        }
    }
    assert!(!met.is_empty() && unmet.is_subset(&met), "{unmet:?}");
}
