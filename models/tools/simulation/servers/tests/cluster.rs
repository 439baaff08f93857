//! Simulated clusters of the deployed runtime.

use std::fs;
use std::io::Cursor;
use std::ops::Range;
use std::path::PathBuf;

use clap::ValueEnum as _;
use quorate_machine::NodeId;
use quorate_protocols::storage::register::Register;
use quorate_server::member::recording::{self, Recording, RecordingError, replay};
use quorate_server::served::{BuiltIn, Factory, FromSettings, Visitor};
use quorate_server_simulation::recordings::{Protocols, check_history};
use quorate_server_simulation::tooling::cluster::{
    Budget, Bug, Plan, Scenario, Violation, follow, run, run_seeds, shrink, visit_simulated,
};
use tempfile::TempDir;

/// The seeds of each protocol, unless `CLUSTER_SEEDS` says otherwise.
const SEEDS: u64 = 1_000;

/// Runs many seeds of a protocol: none violates anything, and each rare event occurs.
fn survives_faults(protocol: BuiltIn) {
    let seeds = std::env::var("CLUSTER_SEEDS").ok();
    let seeds = seeds.and_then(|seeds| seeds.parse().ok()).unwrap_or(SEEDS);
    // Runs of these two take two to four times as long as the others.
    let is_slow = matches!(protocol, BuiltIn::Pbft | BuiltIn::Database);
    let seeds = if is_slow { seeds / 2 } else { seeds };
    let name = protocol.name();
    let missing_in = |seeds: Range<u64>| {
        let budget = Budget {
            stops_at_first: true,
            ..seeds.into()
        };
        let report = run_seeds(&protocol.into(), budget, None, |_| ());
        if let Some((seed, violation)) = report.violations.first() {
            panic!(
                "seed {seed} of {name}: {violation}\n\
                 To shrink it: cargo servers simulate-cluster {name} --from {seed} --seeds 1"
            );
        }
        let missing = report.tally.missing().into_iter();
        missing.map(String::from).collect::<Vec<_>>()
    };
    // Every change of a member changes all runs, so a small sample may miss an event by chance. The
    // sample then grows, up to the full number of seeds.
    let mut missing = missing_in(0..seeds);
    for first in (seeds..SEEDS).step_by(50) {
        if missing.is_empty() {
            break;
        }
        let still_missing = missing_in(first..first + 50);
        missing.retain(|event| still_missing.contains(event));
    }
    assert_eq!(missing, [""; 0], "{name} never met these");
}

macro_rules! survive_faults {
    ($($name:ident: $protocol:ident,)*) => {
        $(#[test]
        fn $name() {
            survives_faults(BuiltIn::$protocol);
        })*

        /// No protocol is forgotten.
        #[test]
        fn every_protocol_is_simulated() {
            assert_eq!([$(BuiltIn::$protocol),*], BuiltIn::ALL);
        }
    };
}

// One test each, so that they run in parallel.
survive_faults! {
    register_survives_faults: Register,
    raft_survives_faults: Raft,
    pbft_survives_faults: Pbft,
    gossip_survives_faults: Gossip,
    causal_survives_faults: Causal,
    membership_survives_faults: Membership,
    database_survives_faults: Database,
    cache_survives_faults: Cache,
    log_survives_faults: Log,
}

#[test]
fn every_scenario_ends_in_service() {
    for scenario in Scenario::value_variants() {
        let violation = scenario.run(false).violation;
        assert_eq!(violation, None, "cargo servers scenario {scenario} --log");
    }
}

fn plan(protocol: BuiltIn, seed: u64) -> Plan {
    Plan {
        protocol: protocol.into(),
        seed,
        bug: None,
        log: true,
    }
}

/// Seeds that once ended in a violation. A change of the workload may give them other runs.
#[test]
fn seeds_that_once_failed_pass() {
    let seeds = [
        // When the load begins, a batcher has not talked to the server since the server's restart.
        (BuiltIn::Log, 3_201),
        // The worker that runs the service keeps restarting, and a client is referred to it.
        (BuiltIn::Membership, 1_185),
    ];
    for (protocol, seed) in seeds {
        let violation = run(plan(protocol, seed)).violation;
        assert_eq!(violation, None, "seed {seed} of {}", protocol.name());
    }
}

#[test]
fn a_run_is_a_function_of_its_seed() {
    for protocol in BuiltIn::ALL {
        let one = run(plan(protocol, 5));
        let again = run(plan(protocol, 5));
        assert_eq!(one.digest, again.digest);
        assert_eq!(one.tally, again.tally);
        assert_eq!(one.log, again.log);
        assert_eq!(one.recordings, again.recordings);
        assert_ne!(one.digest, run(plan(protocol, 6)).digest);
    }
}

/// A protocol that catches each seeded bug, and the seeds among which one does. The bugs of
/// protocols take minutes to find, so their seeds are known ones. If a change of the protocol or of
/// the workload loses such a seed, find another with
/// `cargo servers simulate-cluster --bug NAME --cpu-seconds 300`.
fn caught_by(bug: Bug) -> (BuiltIn, Range<u64>) {
    let known = |seed| (bug.protocol().unwrap(), seed..seed + 1);
    match bug {
        Bug::NoFlush | Bug::NoJournal => (BuiltIn::Register, 0..100),
        Bug::SendBeforeFlush
        | Bug::BootForgotten
        | Bug::StaleSnapshot
        | Bug::ChecksumUnchecked
        | Bug::ReceiverUnchecked
        | Bug::BlindRetry
        | Bug::UnknownReportedAsFailed
        | Bug::FailureIgnored
        | Bug::RenameBeforeFlush => (BuiltIn::Log, 0..1_000),
        Bug::ReplyBeforeFlush => (BuiltIn::Gossip, 0..200),
        Bug::DamageCut => (BuiltIn::Register, 0..1_000),
        Bug::IdStaysOnConnection | Bug::ExchangeTakesRounds => (BuiltIn::Database, 0..1_000),
        Bug::ClientIdsReused => (BuiltIn::Raft, 0..100),
        Bug::AbsentTakenForDeleted => known(205),
        Bug::TrustsEveryStamp => known(636),
    }
}

#[test]
fn seeded_bugs_are_caught() {
    for bug in Bug::value_variants() {
        let (protocol, seeds) = caught_by(*bug);
        let with = |seed, bug| {
            let log = false;
            let plan = plan(protocol, seed);
            run(Plan { bug, log, ..plan }).violation
        };
        let name = bug.name();
        let of = protocol.name();
        let caught = seeds.clone().find(|seed| with(*seed, Some(*bug)).is_some());
        let seed = caught.unwrap_or_else(|| panic!("no seed in {seeds:?} of {of} catches {name}"));
        println!("seed {seed} of {of} catches {name}");
        // Without the bug the same seed finds nothing.
        assert_eq!(with(seed, None), None, "{name}, seed {seed} of {of}");
    }
}

#[test]
fn a_failing_seed_is_shrunk_to_a_few_steps_that_still_fail() {
    let plans = (0..100).map(|seed| Plan {
        bug: Some(Bug::NoJournal),
        ..plan(BuiltIn::Log, seed)
    });
    let (plan, shrunk) = plans
        .into_iter()
        .find_map(|plan| Some((plan.clone(), shrink(&plan)?)))
        .unwrap();
    assert!(plan.schedule().step_count() >= 50);
    assert!(shrunk.schedule.step_count() <= 5, "{}", shrunk.schedule);
    let violation = follow(plan, &shrunk.schedule).violation;
    assert_eq!(violation, Some(shrunk.violation));
}

/// Replays a recording, and counts its steps and outputs.
struct Replay(Vec<u8>);

impl Visitor for Replay {
    type Output = Result<(usize, usize), RecordingError>;

    fn visit<M: FromSettings>(self, _: Factory<M>) -> Self::Output {
        let mut recording = Recording::open(Cursor::new(self.0))?;
        let settings = recording::settings(&recording)?;
        let cluster = settings.cluster(&BuiltIn::profiles()).unwrap();
        let machine = M::machine(&cluster, NodeId(settings.id.unwrap()));
        let machine = machine.with_timeouts(&cluster).unwrap();
        let replayed = replay(&machine, &mut recording)?;
        Ok((replayed.steps, replayed.outputs))
    }
}

#[test]
fn recordings_replay() {
    for protocol in BuiltIn::ALL {
        let mut boots = 0;
        let mut steps = 0;
        let mut outputs = 0;
        for seed in 0..8 {
            for recording in run(plan(protocol, seed)).recordings {
                let counts = visit_simulated(protocol, Replay(recording)).unwrap();
                boots += 1;
                steps += counts.0;
                outputs += counts.1;
            }
        }
        assert!(
            boots > 24 && steps > 1_000 && outputs > 1_000,
            "{boots} {steps} {outputs}"
        );
    }
}

#[test]
fn the_recordings_of_a_run_lead_to_the_same_verdict() {
    let verdicts = |protocol, bug, seed| {
        let outcome = run(Plan {
            bug,
            ..plan(protocol, seed)
        });
        let directory = TempDir::new().unwrap();
        let files =
            (0..outcome.recordings.len()).map(|number| directory.path().join(number.to_string()));
        let files: Vec<PathBuf> = files.collect();
        for (file, recording) in files.iter().zip(outcome.recordings) {
            fs::write(file, recording).unwrap();
        }
        // A recording has the times of its member's clock, and shows a retry as a second call.
        let is_misleading = ["pauses with clocks", "retries answered"]
            .iter()
            .any(|event| outcome.tally.of(event) > 0);
        let checked = || check_history(&files, 0, &Protocols::built_in());
        (!is_misleading).then(|| (outcome.violation, checked()))
    };
    let correct = (0..).filter_map(|seed| verdicts(BuiltIn::Raft, None, seed));
    for (violation, checked) in correct.take(5) {
        assert_eq!(violation, None);
        assert!(checked.unwrap().ends_with("are linearizable"));
    }
    // The register has no common order of commands, so only the replies can refute its recordings.
    let bug = Some(Bug::NoJournal);
    let mut buggy = (0..200).filter_map(|seed| verdicts(BuiltIn::Register, bug, seed));
    let is_refuted_twice = buggy.any(|(violation, checked)| {
        matches!(violation, Some(Violation::History(_))) && checked.is_err()
    });
    assert!(is_refuted_twice);
}

#[test]
fn a_truncated_recording_replays_to_its_end() {
    // Recordings of first boots, which begin with an empty disk.
    let recordings = run(plan(BuiltIn::Raft, 1)).recordings.into_iter().take(3);
    let whole = recordings.max_by_key(Vec::len).unwrap();
    let all = BuiltIn::Raft.visit(Replay(whole.clone())).unwrap();
    let mut fewer = 0;
    for end in (600..whole.len()).step_by(whole.len() / 50) {
        let some = BuiltIn::Raft.visit(Replay(whole[..end].to_vec())).unwrap();
        assert!(some <= all);
        fewer += usize::from(some < all);
    }
    assert!(fewer > 40);
}

#[test]
fn a_damaged_recording_is_refused_and_another_machine_differs() {
    let recordings = run(plan(BuiltIn::Register, 1)).recordings;
    let whole = recordings.into_iter().max_by_key(Vec::len).unwrap();
    for at in (0..whole.len()).step_by(whole.len() / 100) {
        let mut damaged = whole.clone();
        damaged[at] ^= 1;
        match BuiltIn::Register.visit(Replay(damaged)) {
            Err(RecordingError::Damaged { .. } | RecordingError::NotARecording) => {}
            // A length beyond the end of the file looks like a truncated recording.
            Ok((steps, _)) => {
                let all = BuiltIn::Register.visit(Replay(whole.clone())).unwrap();
                assert!(steps <= all.0, "byte {at}");
            }
            Err(error) => panic!("byte {at}: {error}"),
        }
    }
    let mut recording = Recording::open(Cursor::new(whole)).unwrap();
    let settings = recording::settings(&recording).unwrap();
    let other = NodeId((settings.id.unwrap() + 1) % 3);
    let machine = Register::machine(&settings.cluster(&BuiltIn::profiles()).unwrap(), other);
    let replayed = replay(&machine, &mut recording);
    assert!(matches!(replayed, Err(RecordingError::Differs { .. })));
}
