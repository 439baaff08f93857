//! The random runs of these tests make every kind of client request, and reach every limit.
//!
//! A property judges only the code that runs. So these tests repeat the runs of `simulated.rs` and
//! `simulated_models.rs`, until they have met all of this:
//!
//! - Each [kind](kinds) of the protocol's type of requests, such as `Write level All`.
//! - Each limit in the settings of a system under test. A step *reaches* a limit if it would have
//!   gone otherwise with a higher one: a request would not have been refused, or a record not
//!   evicted.
//!
//! A limit that is a constant, such as the length of a key, cannot be made tiny. The book's page
//! `internals/simulation.md` lists those.

mod coverage;
mod kinds;
mod limit;

use quorate_checker::action::Action;
use quorate_checker::check::Suite;
use quorate_checker::tooling::Run;
use quorate_checker::trace::replay;
use quorate_machine::protocol::Numbered;
use quorate_models as models;
use quorate_protocols::clients::batch::Batch;
use quorate_protocols::clients::cache::Cache;
use quorate_protocols::clients::{backoff, retries};
use quorate_protocols::commit::two_phase_commit;
use quorate_protocols::consensus::raft::server::Server;
use quorate_protocols::consensus::raft::{Flow, Snapshots};
use quorate_protocols::membership::lease::Lease;
use quorate_protocols::membership::singleton;
use quorate_protocols::membership::swim::Swim;
use quorate_protocols::storage::causal::Causal;
use quorate_protocols::storage::database::Hints;
use quorate_protocols::storage::gossip::Gossip;
use quorate_protocols::storage::merkle_sync;
use quorate_protocols::storage::quorum_register::Register;
use quorate_protocols::storage::rebalance::Rebalance;
use quorate_protocols::values::kv;
use quorate_simulation::{SimulationModel, SystemUnderTest};

use crate::simulated_models::{first_runs, protocols_without_system};
use coverage::Watch;
use kinds::Kinds;
use limit::{Limit, limits};

/// Kinds that no run needs to meet. Each also excuses the kinds inside it.
type Exceptions = &'static [&'static str];

fn without(mut wanted: Kinds, exceptions: Exceptions) -> Kinds {
    for exception in exceptions {
        let count = wanted.len();
        wanted.retain(|kind| !kinds::is_within(kind, exception));
        assert!(wanted.len() < count, "there is no kind {exception:?}");
    }
    wanted
}

fn assert_met(protocol: &str, missing: &Kinds) {
    assert!(
        missing.is_empty(),
        "no random run of {protocol} meets {missing:#?}. Draw such calls and lower limits, and \
         list each new limit in this test"
    );
}

fn assert_system<S: SystemUnderTest>(
    system: S,
    limits: Vec<Limit<S::Machine>>,
    exceptions: Exceptions,
) {
    let watch = Watch::new(&system, limits, exceptions);
    watch.assert_met_by(&[&watch.on(system)]);
}

fn raft() {
    let mut limits = limits![Server:
        snapshot_bytes,
        kept_bytes_max,
        resend_doublings_max,
        raft.batch_entries_max,
        raft.batch_bytes_max,
        raft.window_bytes_max,
        raft.clients_max,
        raft.pending_max,
        raft.election_doublings_max,
    ];
    limits.push(Limit {
        name: "messages_max",
        raise: |settings| {
            if let Flow::Pipelined { messages_max } = &mut settings.raft.flow {
                *messages_max += 100;
            }
        },
    });
    limits.push(Limit {
        name: "kept_max",
        raise: |settings| {
            if let Snapshots::Every { kept_max, .. } = &mut settings.raft.snapshots {
                *kept_max += 100;
            }
        },
    });
    limits.push(Limit {
        name: "pieces_max",
        raise: |settings| {
            if let Snapshots::Every { pieces_max, .. } = &mut settings.raft.snapshots {
                *pieces_max += 100;
            }
        },
    });
    let exceptions = &[
        // The clients send every read as a read.
        "Command operation Get",
        // A group is a batch with another limit. The server's nemesis sends them.
        "Command operation Group",
        // The simulation wants a reply to each client request. `raft/sizes.rs` tests this refusal.
        "limit command_bytes_max",
    ];
    assert_system(models::consensus::raft::SimulatedRaft, limits, exceptions);
}

fn pbft() {
    let limits = limits![<models::consensus::pbft::SimulatedPbft as SystemUnderTest>::Machine:
        batch_requests_max,
        batch_bytes_max,
        orders_max,
        flight_bytes_max,
        short_bytes_max,
        page_bytes_max,
        transfer_bytes,
        wanted_max,
        rounds_max,
        resent_slots_max,
        forwarded_max,
        clients_max,
        waiting_max,
        pending_max,
        watermarks.window,
    ];
    let exceptions = &[
        // To PBFT a batch is a write like any other. The server's nemesis sends them.
        "operation Batch",
        "operation Group",
    ];
    assert_system(models::consensus::pbft::SimulatedPbft, limits, exceptions);
}

/// The two systems have one machine, and each makes the client requests of one way to write a key.
fn database() {
    let mut limits = limits![Rebalance:
        database.clients_max,
        database.limits.pending_max,
        database.limits.commands_max,
        database.limits.delivered_max,
        database.limits.handover_keys_max,
        database.limits.chunk_keys_max,
        database.limits.collected_keys_max,
        database.limits.expired_min,
    ];
    limits.push(Limit {
        name: "hints",
        raise: |settings| {
            if let Hints::Kept { max } = &mut settings.database.hints {
                *max += 100;
            }
        },
    });
    limits.push(Limit {
        name: "bucket_max",
        raise: |settings| {
            if let Some(shape) = &mut settings.database.anti_entropy {
                shape.bucket_max += 100;
            }
        },
    });
    limits.push(Limit {
        name: "retries_max",
        raise: |settings| settings.database.retries_max = None,
    });
    limits.push(Limit {
        name: "missed_polls_max",
        raise: |settings| {
            settings.missed_polls_max = settings.missed_polls_max.map(|polls| polls + 100);
        },
    });
    let exceptions = &[
        // The server never makes this call, and the simulation wants an answer to each.
        "Database Suspect",
        // The database refuses it, since its keys have no common log.
        "Database Transact operation Batch",
        "Database Transact operation Group",
    ];
    let agreed = models::storage::rebalance::SimulatedDatabase;
    let watch = Watch::new(&agreed, limits, exceptions);
    let last_write_wins = watch.on(models::storage::rebalance::SimulatedLastWriteWins);
    watch.assert_met_by(&[&watch.on(agreed), &last_write_wins]);
}

fn swim() {
    let mut limits = limits![Swim: updates_max, health_max, confirmations_max, relays_max];
    limits.push(Limit {
        name: "neighbours_max",
        raise: |settings| settings.neighbours_max = None,
    });
    assert_system(models::membership::swim::SimulatedSwim, limits, &[]);
}

fn membership() {
    let exceptions = &[
        // The system `swim` reaches these.
        "limit neighbours_max",
        "limit updates_max",
        "limit health_max",
        "limit confirmations_max",
        "limit relays_max",
        // Only models set this bound, to keep their search finite.
        "limit requests_max",
    ];
    assert_system(
        models::membership::membership::SimulatedMembership,
        vec![],
        exceptions,
    );
}

fn batch() {
    let limits = limits![Batch:
        items_max,
        bytes_max,
        item_bytes_max,
        room,
        queue_max,
        page_items_max,
        page_bytes_max,
    ];
    assert_system(models::clients::batch::SimulatedLog, limits, &[]);
}

#[test]
fn the_runs_of_each_system_make_every_kind_of_call_and_reach_every_limit() {
    for system in models::simulations() {
        match system.name() {
            "quorum_register" => assert_system(
                models::storage::quorum_register::SimulatedRegister,
                limits![Register: pending_max],
                &[],
            ),
            "raft" => raft(),
            "pbft" => pbft(),
            "database" => database(),
            "last-write-wins" => {}
            "gossip" => {
                let limits = limits![Gossip: batch_max, retries_max, bypassed_max, siblings_max];
                assert_system(models::storage::gossip::SimulatedGossip, limits, &[]);
            }
            "causal" => {
                let limits = limits![Causal: held_max, pushed_max, catch_up_max, waiting_max];
                assert_system(models::storage::causal::SimulatedCausal, limits, &[]);
            }
            "swim" => swim(),
            "lease" => assert_system(
                models::membership::lease::SimulatedLease,
                limits![Lease: attempts],
                &[],
            ),
            "membership" => membership(),
            "cache" => {
                let limits = limits![Cache: waiting_max, lifetime_ticks, kept_ticks];
                assert_system(models::clients::cache::SimulatedCache, limits, &[]);
            }
            "batch" => batch(),
            new => panic!("list the limits of {new} in this test"),
        }
    }
}

/// Repeats the first runs of a protocol's models, until `met` has found all `missing` kinds.
fn assert_models_meet(protocol: &Suite, mut missing: Kinds, met: fn(&Run) -> Vec<Kinds>) {
    for (check, sampling) in first_runs(protocol) {
        if missing.is_empty() {
            break;
        }
        // A liveness check takes long, and has no influence on the run.
        let plan = SimulationModel::new(&check.model().without_liveness(), sampling.size).unwrap();
        for kind in sampling
            .seeds
            .flat_map(|seed| plan.with_run(seed, met))
            .flatten()
        {
            missing.remove(&kind);
        }
    }
    assert_met(protocol.name, &missing);
}

fn assert_calls<C: quorate_machine::Value>(protocol: &Suite, exceptions: Exceptions) {
    let wanted = without(kinds::of_type::<C>(), exceptions);
    assert_models_meet(protocol, wanted, |run| {
        let mut scripts: Vec<_> = run
            .model()
            .scripts
            .iter()
            .map(|script| script.iter())
            .collect();
        let mut kinds = Vec::new();
        for action in &run.path {
            if let Action::Call { client, .. } = action.plain() {
                let call = scripts[*client].next().unwrap();
                let numbered = call.get::<Numbered<C>>().map(|Numbered(_, call)| call);
                kinds.push(kinds::of_value(numbered.unwrap_or_else(|| call.typed())));
            }
        }
        kinds
    });
}

#[test]
fn the_runs_of_each_other_protocol_make_every_kind_of_call() {
    use quorate_papers::{cap_store, epidemics, paxos, pbft, raft, strong_store};
    for protocol in &protocols_without_system() {
        match protocol.name {
            "paxos_paper" => assert_calls::<paxos::Call>(protocol, &[]),
            "raft_paper" => assert_calls::<raft::Command>(protocol, &[]),
            "pbft_paper" => assert_calls::<pbft::Operation>(protocol, &[]),
            "cap_store" => assert_calls::<cap_store::Call>(protocol, &[]),
            "strong_store" => assert_calls::<strong_store::Call>(protocol, &[]),
            "epidemics_paper" => assert_calls::<epidemics::Call>(protocol, &[]),
            // The server makes batches only for `raft` and `pbft`.
            "vsr" => assert_calls::<kv::Operation>(protocol, &["Batch", "Group"]),
            "two_phase_commit" | "paxos_commit" => {
                assert_calls::<two_phase_commit::Call>(protocol, &[]);
            }
            "merkle_sync" => assert_calls::<merkle_sync::Call>(protocol, &[]),
            "singleton" => assert_calls::<singleton::Call>(protocol, &[]),
            "retries" => assert_calls::<retries::Call>(protocol, &[]),
            "backoff" => assert_calls::<backoff::Call>(protocol, &[]),
            // The first four have no clients. The last has calls that only its model defines.
            "clock" | "merkle" | "failure_detector" | "split_brain" | "replicated" => {}
            new => panic!("name the type of the calls of {new} in this test"),
        }
    }
}

/// The kinds of each event of a run, whose events have the type `E`.
fn events<E: quorate_machine::Value>(run: &Run) -> Vec<Kinds> {
    let steps = replay(run.model(), &run.path).into_iter();
    steps
        .filter_map(|(state, action)| Some(run.model().events(&state, &action?)))
        .flatten()
        .map(|(_, event)| kinds::of_value(event.typed::<E>()))
        .collect()
}

/// Each limit of the service has an event of its own.
#[test]
fn the_runs_of_the_service_reach_every_limit() {
    let exceptions = &[
        // No client calls the server itself.
        "Refused refusal NoCaller",
    ];
    let wanted = without(kinds::of_type::<retries::Event>(), exceptions);
    let protocol = models::clients::retries::protocol();
    assert_models_meet(&protocol, wanted, events::<retries::Event>);
}

#[test]
fn the_runs_of_atomic_commit_reach_the_limit_of_a_coordinator() {
    for protocol in [
        models::commit::two_phase_commit::protocol(),
        models::commit::paxos_commit::protocol(),
    ] {
        let wanted = Kinds::from(["Refused refusal Busy".to_owned()]);
        assert_models_meet(&protocol, wanted, events::<two_phase_commit::Event>);
    }
}
