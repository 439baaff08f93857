//! Refinement in random walks of the served machines.

use quorate_server::served::BuiltIn;
use quorate_simulator::cluster::{Bug, Walk, WalkError};

/// The served protocols that have a specification.
const SPECIFIED: [BuiltIn; 5] = [
    BuiltIn::Register,
    BuiltIn::Raft,
    BuiltIn::Pbft,
    BuiltIn::Store,
    BuiltIn::Database,
];

fn walk(protocol: BuiltIn, members: usize, steps: u64) -> Walk {
    Walk {
        protocol,
        members,
        steps,
        seed: 0,
        bug: None,
    }
}

#[test]
fn small_and_large_clusters_refine_their_specifications() {
    for protocol in SPECIFIED {
        for members in [4, 25] {
            let title = format!("{} with {members} members", protocol.name());
            let walked = walk(protocol, members, 50_000).run().unwrap();
            assert_eq!(walked.refusal, None, "{title}");
            let is_lively = walked.answers >= 10 && walked.crashes > 0 && walked.old_messages > 0;
            assert!(is_lively, "too little happens in {title}: {walked:?}");
        }
    }
}

/// The axioms are tested when a member first boots, so a walk without steps is enough.
#[test]
fn the_real_quorums_satisfy_the_axioms_at_every_size() {
    for protocol in SPECIFIED {
        // PBFT is served with 4 to 25 members, and the other protocols with up to 64.
        let largest = if protocol == BuiltIn::Pbft { 25 } else { 64 };
        for members in 1..=largest {
            let title = format!("{} with {members} members", protocol.name());
            match walk(protocol, members, 0).run() {
                Ok(walked) => assert_eq!(walked.refusal, None, "{title}"),
                Err(error) => assert!(members < 4, "{title}: {error}"),
            }
        }
    }
}

#[test]
fn a_stale_acknowledgement_is_found_among_five_members() {
    let bug = Some(Bug::StaleAcknowledgement);
    let walk = Walk {
        bug,
        ..walk(BuiltIn::Raft, 5, 50_000)
    };
    let refusal = walk.run().unwrap().refusal.unwrap();
    assert!(refusal.contains("receives Appended"), "{refusal}");
    assert!(refusal.contains("claim stored("), "{refusal}");
}

#[test]
fn the_other_protocols_have_no_walk() {
    for protocol in BuiltIn::ALL
        .into_iter()
        .filter(|it| !SPECIFIED.contains(it))
    {
        let error = walk(protocol, 5, 0).run().unwrap_err();
        assert_eq!(error, WalkError::NoSpecification(protocol.name()));
    }
}
