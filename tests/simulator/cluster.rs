//! Simulated clusters of the deployed runtime.

use std::fs;
use std::io::Cursor;
use std::path::PathBuf;

use clap::ValueEnum as _;
use quorate_machine::NodeId;
use quorate_protocols::storage::register::Register;
use quorate_server::member::recording::{self, Recording, RecordingError, replay};
use quorate_server::served::{BuiltIn, Factory, FromSettings, Visitor};
use quorate_simulator::cluster::{Bug, Plan, Scenario, Violation, run, run_seeds, visit_simulated};
use quorate_simulator::recordings::{Protocols, check_history};
use tempfile::TempDir;

/// The seeds of each protocol, unless `CLUSTER_SEEDS` says otherwise.
const SEEDS: u64 = 1_000;

/// Runs many seeds of a protocol: none violates anything, and each kind of fault occurs.
fn survives_faults(protocol: BuiltIn) {
    let seeds = std::env::var("CLUSTER_SEEDS").ok();
    let seeds = seeds.and_then(|seeds| seeds.parse().ok()).unwrap_or(SEEDS);
    let report = run_seeds(&protocol.into(), 0..seeds, None);
    let name = protocol.name();
    if let Some((seed, violation)) = report.violations.first() {
        let log = run(plan(protocol, *seed)).log;
        let end = log.len().saturating_sub(200);
        panic!(
            "{} of {} runs of {name} violate something; seed {seed}: {violation}\n\
             cargo simulator simulate-cluster {name} --from {seed} --seeds 1 --log\n{}",
            report.violations.len(),
            report.runs,
            log[end..].join("\n")
        );
    }
    for what in [
        "acknowledged",
        "unknown",
        "power cuts",
        "bytes lost in power cuts",
        "torn journal ends",
        "snapshots",
        "kills",
        "pauses",
        "partitions",
        "disk failures",
        "datagrams lost",
        "second failures",
        "lasting cuts",
        "cleanups",
    ] {
        assert!(report.tally.of(what) > 0, "{name} had no {what}");
    }
    if let BuiltIn::Raft | BuiltIn::Pbft = protocol {
        assert!(report.tally.of("starts apart") > seeds / 2);
    }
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
    store_survives_faults: Store,
    cap_cp_survives_faults: CapCp,
    cap_ap_survives_faults: CapAp,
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
        let violation = scenario.run(0, false).violation;
        assert_eq!(violation, None, "cargo simulator scenario {scenario} --log");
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

/// The protocol that catches each seeded bug, and the number of seeds in which one does.
fn caught_by(bug: Bug) -> (BuiltIn, u64) {
    match bug {
        Bug::NoFlush => (BuiltIn::Register, 10),
        Bug::SendBeforeFlush | Bug::BootForgotten => (BuiltIn::Log, 10),
        Bug::ReplyBeforeFlush => (BuiltIn::Gossip, 50),
        Bug::NoJournal => (BuiltIn::Raft, 10),
        Bug::DamageCut => (BuiltIn::Database, 100),
        Bug::FailureIgnored => (BuiltIn::Causal, 50),
        Bug::StaleSnapshot | Bug::ChecksumUnchecked => (BuiltIn::Log, 20),
        Bug::RenameBeforeFlush => (BuiltIn::Database, 50),
        Bug::ClientIdsReused => (BuiltIn::Database, 20),
        Bug::UnknownReportedAsFailed => (BuiltIn::CapCp, 10),
        Bug::BlindRetry => (BuiltIn::Raft, 20),
        Bug::ReceiverUnchecked => (BuiltIn::Log, 300),
    }
}

#[test]
fn every_bug_is_caught() {
    for bug in Bug::value_variants() {
        let (protocol, seeds) = caught_by(*bug);
        let with = |seed, bug| {
            let log = false;
            let plan = plan(protocol, seed);
            run(Plan { bug, log, ..plan }).violation
        };
        let name = bug.name();
        let of = protocol.name();
        let caught = (0..seeds).find(|seed| with(*seed, Some(*bug)).is_some());
        let seed = caught.unwrap_or_else(|| panic!("no seed of {seeds} of {of} catches {name}"));
        // Without the bug the same seed finds nothing.
        assert_eq!(with(seed, None), None, "{name}, seed {seed} of {of}");
    }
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
        for seed in 0..20 {
            for recording in run(plan(protocol, seed)).recordings {
                let counts = visit_simulated(protocol, Replay(recording)).unwrap();
                boots += 1;
                steps += counts.0;
                outputs += counts.1;
            }
        }
        assert!(
            boots > 100 && steps > 1_000 && outputs > 1_000,
            "{boots} {steps} {outputs}"
        );
    }
}

#[test]
fn the_recordings_of_a_run_lead_to_the_same_verdict() {
    let verdicts = |bug, seed| {
        let outcome = run(Plan {
            bug,
            ..plan(BuiltIn::Raft, seed)
        });
        let directory = TempDir::new().unwrap();
        let files =
            (0..outcome.recordings.len()).map(|number| directory.path().join(number.to_string()));
        let files: Vec<PathBuf> = files.collect();
        for (file, recording) in files.iter().zip(outcome.recordings) {
            fs::write(file, recording).unwrap();
        }
        (
            outcome.violation,
            check_history(&files, 0, &Protocols::built_in()),
        )
    };
    for seed in 0..10 {
        let (violation, checked) = verdicts(None, seed);
        assert_eq!(violation, None);
        assert!(checked.unwrap().ends_with("are linearizable"));
    }
    let mut refuted = 0;
    for seed in 0..20 {
        let (violation, checked) = verdicts(Some(Bug::NoJournal), seed);
        if matches!(violation, Some(Violation::History(_))) {
            refuted += usize::from(checked.is_err());
        }
    }
    assert!(refuted > 3, "{refuted} histories were refuted twice");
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
