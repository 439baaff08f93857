//! The pairs of features of full Raft, and the models that trigger both in one run.

use quorate_checker::property::Kind;
use quorate_checker::tooling::DynProperty;
use quorate_models::consensus::raft;
use quorate_models::consensus::raft::deployed::{DURING_CHANGE, Feature, REELECTED};

use super::default_models;

/// Something that one run of three members must reach, such as a pair of features.
pub struct Situation {
    /// The name of the `sometimes` property that states it.
    pub property: String,
    /// The default models `deployed-*` of three members that have this property, without that
    /// prefix. The check of such a model fails unless the property is reached.
    pub models: Vec<String>,
}

/// Each pair of features, and then two further situations.
pub fn situations() -> Vec<Situation> {
    let mut models = default_models(&raft::protocol());
    models.retain(|model| model.name().starts_with("deployed-") && model.len() == 3);
    let mut names = Vec::new();
    for (place, feature) in Feature::ALL.into_iter().enumerate() {
        let others = Feature::ALL[place + 1..].iter();
        names.extend(others.map(|other| feature.together_with(*other)));
    }
    names.extend([REELECTED, DURING_CHANGE].map(str::to_owned));

    let mut situations = Vec::new();
    for name in names {
        let is_situation =
            |property: &DynProperty| property.kind == Kind::Sometimes && property.name == name;
        let reaching = models
            .iter()
            .filter(|model| model.properties().iter().any(is_situation))
            .map(|model| model.name().trim_start_matches("deployed-").to_owned())
            .collect();
        situations.push(Situation {
            property: name,
            models: reaching,
        });
    }
    situations
}
