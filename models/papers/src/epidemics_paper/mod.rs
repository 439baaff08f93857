//! The models and seeded bugs of the epidemic algorithms, as Demers and others state them.

mod abstraction;
mod bugs;
mod properties;
mod state_view;

use quorate_checker::action::Partition;
use quorate_checker::calls::ModelOf;
use quorate_checker::check::{Check, Suite};
use quorate_checker::model::{ClusterModel, kind};
use quorate_checker::prefix::{N0, N1, N2};
use quorate_checker::property::Property;
use quorate_machine::NodeId;
use quorate_machine::protocol::Protocol as _;
use quorate_papers::epidemics::{Call, Epidemics, Timer};

use crate::faults::sometimes_cut_off;
pub use abstraction::SPECIFICATION;
use abstraction::refinement;
use bugs::Bug;
use properties::{
    CONVERGE, CONVERGE_WHILE_PARTITION, DIE_OUT, NEVER_RETURNS, STAYS, informed,
    nobody_is_infective, under_partitions, with_properties,
};

type Sites = ModelOf<Epidemics>;

const EVERY_SITE: &str = "the update reaches every site";

fn update(key: &str, value: &str) -> Call {
    Call::Update(key.into(), Some(value.into()))
}

fn delete(key: &str) -> Call {
    Call::Update(key.into(), None)
}

fn read(key: &str) -> Call {
    Call::Read(key.into())
}

/// A model of `count` sites, with at most one client at each.
fn model(name: &str, count: usize, clients: &[(NodeId, &[Call])]) -> Sites {
    model_of(Epidemics, name, count, clients)
}

fn model_of(protocol: Epidemics, name: &str, count: usize, clients: &[(NodeId, &[Call])]) -> Sites {
    let mut model = ClusterModel::of(name, count, protocol).state_view(state_view::draw);
    for (site, calls) in clients {
        model = model.client_at(*site, calls.to_vec());
    }
    let model = with_properties(model).refines(refinement());
    model.random_calls(|draw| {
        let keys = &["x", "y", "z"][..=draw.shape.any_index(3)];
        let key = draw.rng.any_of(keys);
        let write = update(key, &draw.id.to_string());
        draw.rng
            .any_of(&[write.clone(), write, delete(key), read(key)])
    })
}

fn one_update(name: &str, count: usize) -> Sites {
    model(name, count, &[(N0, &[update("x", "a")])])
        .sometimes(EVERY_SITE, move |model| informed(model) == count)
}

fn rumors() -> Sites {
    one_update("rumors", 3)
        .describe("three sites spread one update by rumors alone, which may leave a residue")
        // Anti-entropy begins only in the fair, fault-free run that checks liveness. It must then
        // update the sites that the rumors have missed.
        .timers_fire_if("anti-entropy begins only once faults end", |_, timer| {
            *timer == Timer::Rumors
        })
        .never(kind!(fire Timer::AntiEntropy))
        .sometimes("the rumor dies out before one site hears it", |model| {
            informed(model) == 2 && nobody_is_infective(model)
        })
}

fn push() -> Sites {
    one_update("push", 3)
        .describe("no rumors, and only the sites that have the update begin anti-entropy")
        .timers_fire_if(
            "no rumors spread, and only sites with the update begin anti-entropy",
            |state, timer| *timer == Timer::AntiEntropy && !state.durable.is_empty(),
        )
        .never(kind!(fire Timer::Rumors))
}

fn pull() -> Sites {
    one_update("pull", 3)
        .describe("no rumors, and only the sites that lack the update begin anti-entropy")
        .timers_fire_if(
            "no rumors spread, and only sites without the update begin anti-entropy",
            |state, timer| *timer == Timer::AntiEntropy && state.durable.is_empty(),
        )
        .never(kind!(fire Timer::Rumors))
}

fn crash() -> Sites {
    one_update("crash", 2)
        .describe("two sites, one update, a crash and a partition")
        .crashes(0..2, 1)
        .partitions(Partition::all(2), 1)
        // Without a crash, a site loses interest only once another site knows the rumor.
        .sometimes(
            "a crash ends a rumor that no other site has heard",
            |model| {
                model.running().count() == 2 && informed(model) == 1 && nobody_is_infective(model)
            },
        )
}

fn death_certificate() -> Sites {
    let calls = [update("x", "a"), delete("x")];
    model("death-certificate", 2, &[(N0, &calls)])
        .describe("a key is written and deleted, and nothing crashes")
}

fn deletion() -> Sites {
    model("deletion", 2, &[(N0, &[update("x", "a"), delete("x")])])
        .describe("a key is written and deleted, while old copies of it are on their way")
        .crashes(0..2, 2)
}

fn conflict() -> Sites {
    let first = [update("x", "a")];
    let second = [update("x", "b")];
    model("conflict", 2, &[(N0, &first), (N1, &second)])
        .describe("two sites update one key, concurrently or in turn")
        .crashes(0..2, 1)
}

fn overwrite() -> Sites {
    let first = [read("x"), update("x", "b"), read("x")];
    let second = [update("x", "a")];
    model("overwrite", 2, &[(N0, &first), (N1, &second)])
        .describe("a client reads the update of another site, and replaces it")
        .crashes(0..2, 1)
}

fn two_keys() -> Sites {
    let first = [update("x", "a")];
    let second = [update("y", "b")];
    model("two-keys", 2, &[(N0, &first), (N1, &second)])
        .describe("each site is ahead of the other in one key")
}

fn parts() -> Sites {
    let first = [update("x", "a"), update("y", "b")];
    let second = [update("z", "c")];
    let protocol = Epidemics.with_message_limit(100);
    model_of(protocol, "parts", 2, &[(N0, &first), (N1, &second)])
        .describe("a message holds one entry, so anti-entropy pushes three keys in parts")
        .crashes(0..2, 1)
}

fn three_sites() -> Sites {
    let first = [update("x", "a")];
    let second = [read("x"), delete("x")];
    model("three-sites", 3, &[(N0, &first), (N2, &second)])
        .describe("a deletion follows an update, or races with it, among three sites")
        .crashes(0..3, 1)
        .partitions(Partition::all(3), 1)
}

fn partitions() -> Sites {
    let model = under_partitions(one_update("partitions", 3))
        .describe(
            "three sites and one update, with a partition that heals and a partition that lasts",
        )
        .partitions(Partition::all(3), 1);
    let name = "a site is cut off, and the rumor dies out among the others";
    sometimes_cut_off(model, name, |model, cut_off| {
        let mut databases = model.durable_states();
        databases.all(|(site, database)| database.is_empty() == (site == cut_off))
            && nobody_is_infective(model)
    })
}

/// The models and seeded bugs of the epidemic algorithms.
pub fn protocol() -> Suite {
    Suite {
        models: vec![
            Check::holds(rumors),
            Check::holds(push),
            Check::holds(pull),
            Check::holds(crash),
            Check::holds_by_subsumption(death_certificate),
            Check::holds_by_subsumption(deletion),
            Check::holds_by_subsumption(conflict),
            Check::holds_by_subsumption(overwrite),
            Check::holds_by_subsumption(two_keys),
            Check::holds_by_subsumption(parts),
            Check::holds_by_subsumption(partitions),
            Check::holds_by_subsumption(three_sites),
        ],
        bugs: seeded_bugs(),
        ..Suite::named(
            "epidemics_paper",
            "epidemics as in the paper: rumor mongering, backed up by anti-entropy, with \
            death certificates",
        )
    }
    .narrated(include_str!("narrations.md"))
}

#[track_caller]
fn violates(
    property: Property,
    name: &'static str,
    bug: Bug,
    model: fn() -> Sites,
    summary: &'static str,
) -> Check {
    Check::violates(property, move || {
        model().named(name).describe(summary).with_bug(bug)
    })
}

fn seeded_bugs() -> Vec<Check> {
    vec![
        violates(
            CONVERGE,
            "rumors-alone",
            Bug::NoAntiEntropy,
            rumors,
            "without anti-entropy, a rumor that dies out leaves a residue (§1.4)",
        ),
        violates(
            NEVER_RETURNS,
            "no-death-certificate",
            Bug::NoDeathCertificate,
            deletion,
            "a deletion only removes the key, so an old copy resurrects it (§2)",
        ),
        violates(
            NEVER_RETURNS,
            "certificate-discarded",
            Bug::CertificateDiscarded,
            deletion,
            "a death certificate is discarded as soon as it is no longer a hot rumor (§2)",
        ),
        violates(
            NEVER_RETURNS,
            "last-arrival-wins",
            Bug::LastArrivalWins,
            deletion,
            "a rumor replaces a site's entry whatever their timestamps",
        ),
        violates(
            NEVER_RETURNS,
            "slow-clock",
            Bug::SlowClock,
            overwrite,
            "an update gets an earlier timestamp than the entry that it replaces (§1.1)",
        ),
        violates(
            CONVERGE,
            "equal-timestamps",
            Bug::EqualTimestamps,
            conflict,
            "timestamps are not globally unique (§1.1)",
        ),
        violates(
            CONVERGE_WHILE_PARTITION,
            "fixed-partner",
            Bug::FixedPartner,
            partitions,
            "a site always contacts the first of the others, instead of a random one",
        ),
        violates(
            CONVERGE,
            "first-part-only",
            Bug::FirstPartOnly,
            parts,
            "anti-entropy sends only as much of the database as one message holds",
        ),
        violates(
            DIE_OUT,
            "no-feedback",
            Bug::NoFeedback,
            crash,
            "a site never loses interest in a rumor",
        ),
        violates(
            STAYS,
            "database-in-memory",
            Bug::DatabaseInMemory,
            crash,
            "a site restarts with an empty database, and relies on the others to fill it",
        ),
    ]
}
