//! The epidemic algorithms of Demers and others, checked and served. Their other worlds are in
//! `cargo model check epidemics_paper`.

use quorate::papers::epidemics::{Call, Epidemics};
use quorate::prelude::*;

fn main() -> ExitCode {
    World::of("epidemics", 3, Epidemics)
        .client([Call::Update("x".into(), Some("a".into()))])
        .crashes(0..3, 1)
        .recovers("all sites converge", Duration::from_secs(20), |world| {
            let copies = world.durable_states().map(|(_, database)| database);
            copies.collect::<BTreeSet<_>>().len() == 1
        })
        .main()
}
