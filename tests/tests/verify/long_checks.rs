//! The rows that say `.long()` must not leave `cargo test` blind to a property.

use std::collections::BTreeSet;

use libtest_mimic::Failed;
use quorate_checker::check::{Check, Depth, Suite};
use quorate_checker::property::Kind;
use quorate_papers_models::counts::name;

/// Requires that each property of a long model is also checked in one that is not long, and that a
/// replay can show each long seeded bug.
pub(super) fn hide_no_property(registry: &[Suite]) -> Result<(), Failed> {
    for protocol in registry {
        let models = protocol.models.iter();
        let (long, quick): (Vec<&Check>, Vec<&Check>) = models
            .filter(|check| check.depth == Depth::Default)
            .partition(|check| check.is_long);
        let covered: BTreeSet<Covered> = quick.into_iter().flat_map(properties).collect();
        for check in long {
            if let Some(Covered { property, .. }) = properties(check).difference(&covered).next() {
                let name = name(protocol.name, check);
                return Err(format!("only long models, such as {name}, check {property:?}").into());
            }
        }
        for bug in protocol.bugs.iter().filter(|bug| bug.is_long) {
            // Only a search can tell that an endless run is fair.
            let model = bug.model();
            let mut kinds = model.properties().iter().map(|property| property.kind);
            if kinds.any(|kind| kind == Kind::Eventually) {
                let name = name(protocol.name, bug);
                return Err(format!("no replay can show {name}: remove its `.long()`").into());
            }
        }
    }
    Ok(())
}

/// A property that a model covers for one machine. The settings of `quorate serve` make another
/// machine, so the models that have them are counted apart.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Covered {
    property: &'static str,
    is_deployed: bool,
}

fn properties(check: &Check) -> BTreeSet<Covered> {
    let model = check.model();
    let is_deployed = model.name().starts_with("deployed");
    model
        .properties()
        .iter()
        // A `sometimes` property guarantees nothing. It shows that its model is not vacuous.
        .filter(|property| property.kind != Kind::Sometimes)
        .map(|property| Covered {
            property: property.name,
            is_deployed,
        })
        .collect()
}
