//! Checks that the reductions are sound, and that a wrong one is refuted.

use std::error::Error;

use quorate_checker::check::MakeModel;
use quorate_checker::engine::{Options, Stop, Verdict, ignore_progress, search};
use quorate_checker::obsolete_messages::check_soundness;
use quorate_checker::tooling::DynModel;

use super::limits::{
    Behaviour, PbftBounds, checkpoints, first_primary, four, increment, one_id, one_session, put,
    three,
};
use super::{bugs, clients, cluster, deployed, safety};
use crate::common::prelude::*;

pub(super) fn add(suite: &mut Suite) {
    let (obsolete, symmetry) = (SoundnessCheck::obsolete, SoundnessCheck::symmetric);
    let (one_view, fusion) = (obsolete_in_one_view, SoundnessCheck::fused);
    let crash = || four(3, 1).crashes_of(0..3, 1);
    let checkpoint = || three(0, 1).set(checkpoints);

    let mut table = suite.table(safety::reduced);
    table.sound(one_view, "obsolete with a Byzantine primary", four(0, 1));
    table.sound(one_view, "obsolete with a Byzantine backup", four(3, 1));
    table.sound(obsolete, "obsolete after a Byzantine primary", three(0, 2));
    table.sound(obsolete, "obsolete before a Byzantine primary", three(1, 2));
    table.sound(one_view, "obsolete with a checkpoint", checkpoint());
    table.sound(one_view, "obsolete with a crash", crash());
    table.sound(symmetry, "symmetric backups", four(0, 1));
    table.sound(symmetry, "symmetric correct backups", four(3, 1));
    table.sound(symmetry, "symmetric with a checkpoint", checkpoint());

    let mut table = suite.table(clients::model);
    let silent = || first_primary(Behaviour::Silent);
    let shared = one_session().limit(one_id).client([increment(), put("A")]);
    table.sound(obsolete, "obsolete with a client", silent());
    table.sound(one_view, "obsolete with one request id", shared);
    table.sound(symmetry, "symmetric with a client", silent());

    let mut table = suite.table(|bounds: &PbftBounds| {
        let mut wrong = safety::obsolete(bounds);
        wrong.keeps_votes = true;
        cluster::reduced(safety::model(bounds), wrong, NodeSet::EMPTY)
    });
    let name = "counted votes are obsolete despite a crash";
    table.sound(obsolete_unaudited, name, crash()).refuted();

    let mut table = suite.table(safety::fused);
    table.sound(fusion, "fused with a Byzantine primary", four(0, 1));
    table.sound(fusion, "fused after a Byzantine primary", three(0, 2));
    table.sound(fusion, "fused before a Byzantine primary", three(1, 2));
    table.sound(fusion, "fused with a checkpoint", checkpoint());
    table.sound(fusion, "fused with a crash", crash());

    suite.soundness_checks.extend([
        SoundnessCheck::new("fused steps hide no seeded bug", bugs_are_found_fused),
        SoundnessCheck::new("every pair of deployed features shares a model", || {
            Ok(deployed::has_every_pair()?)
        }),
    ]);
}

/// Checks that dropping obsolete messages is sound in a model with one view. Unlike
/// `SoundnessCheck::obsolete`, this does not require that dropping saves states. It saves none in
/// such a model, where the messages in flight follow from the states of the replicas.
fn obsolete_in_one_view(name: &'static str, make: MakeModel<DynModel>) -> SoundnessCheck {
    SoundnessCheck::new(name, move || {
        let done = check_soundness(&make)?;
        if 0 < done.inert && 0 < done.stays {
            return Ok(());
        }
        Err(format!("nothing was checked: {done:?}").into())
    })
}

/// Fails only if dropping obsolete messages is unsound, so that no other failure counts as a
/// refutation.
fn obsolete_unaudited(name: &'static str, make: MakeModel<DynModel>) -> SoundnessCheck {
    SoundnessCheck::new(name, move || Ok(check_soundness(&make).map(drop)?))
}

/// A search with fused steps must find each violation of a property that fusing preserves,
/// including those of the checks that run only with `--deep`.
fn bugs_are_found_fused() -> Result<(), Box<dyn Error>> {
    let options = Options {
        stop: Stop::AtViolation,
        without_trace: true,
        ..Options::default()
    };
    let mut suite = Suite::named("pbft", "");
    bugs::add(&mut suite);
    let mut found = 0;
    for model in suite.bugs.iter().map(|check| check.model().fused()) {
        if let [property] = model.properties() {
            let (name, property) = (model.name(), property.name);
            let verdict = search(&model, options, &mut ignore_progress).verdict;
            if verdict != (Verdict::Violation { property }) {
                return Err(format!("{name} keeps {property:?} with fused steps").into());
            }
            found += 1;
        }
    }
    if found == 0 {
        return Err("no seeded bug was searched".into());
    }
    Ok(())
}
