//! The rule that a model which is named after a fault requires the typical effect of that fault.
//!
//! The book states this rule in `internals/tests.md`.

use std::fmt::Write as _;

use libtest_mimic::Failed;
use quorate_checker::check::{Check, Suite};
use quorate_checker::property::Kind;
use quorate_checker::tooling::DynModel;

/// A kind of fault that the name of a model can claim.
struct Fault {
    /// A model claims the fault if one of these is a word of its name.
    in_model: &'static [&'static str],
    /// A `sometimes` property is about the fault if its name contains one of these.
    in_property: &'static [&'static str],
}

const PARTITION: Fault = Fault {
    in_model: &["partition", "partitions", "isolated"],
    in_property: &["partition", "cut off"],
};

const FAULTS: [Fault; 7] = [
    Fault {
        in_model: &["crash", "crashes", "restart", "restarted"],
        in_property: &["crash", "restart"],
    },
    PARTITION,
    Fault {
        in_model: &["byzantine", "forged", "flood"],
        in_property: &["Byzantine", "forge"],
    },
    Fault {
        in_model: &["loss", "lost"],
        in_property: &["lost", "loses"],
    },
    Fault {
        in_model: &["dead"],
        in_property: &["dead", "crash"],
    },
    Fault {
        in_model: &["down"],
        in_property: &["down", "crash"],
    },
    Fault {
        in_model: &["deposed"],
        in_property: &["deposed", "crash"],
    },
];

impl Fault {
    fn is_claimed_by(&self, model: &DynModel) -> bool {
        let mut words = model.name().split('-');
        words.any(|word| self.in_model.contains(&word))
    }

    fn has_effect_in(&self, model: &DynModel) -> bool {
        model.properties().iter().any(|property| {
            let is_effect = property.kind == Kind::Sometimes
                && self
                    .in_property
                    .iter()
                    .any(|words| property.name.contains(words));
            // Liveness under a permanent partition is checked from every state.
            let is_permanent =
                self.in_model == PARTITION.in_model && !property.permanent_partitions().is_empty();
            is_effect || is_permanent
        })
    }
}

/// Requires a `sometimes` property for each fault in the name of a model. The search of the model
/// then fails unless it reaches that property.
pub(super) fn require_effects(registry: &[Suite]) -> Result<(), Failed> {
    let mut wrong = String::new();
    for protocol in registry {
        for model in protocol.models.iter().map(Check::model) {
            for fault in &FAULTS {
                if fault.is_claimed_by(&model) && !fault.has_effect_in(&model) {
                    let _ = writeln!(
                        wrong,
                        "{}/{} has no `sometimes` property whose name contains one of {:?}",
                        protocol.name,
                        model.name(),
                        fault.in_property
                    );
                }
            }
        }
    }
    if wrong.is_empty() {
        return Ok(());
    }
    Err(format!(
        "{wrong}Add one that states the typical effect of the fault, and is false without the \
         fault, such as \"a leader is cut off, and its successor commits an entry\". If the bounds \
         rule that effect out, widen them, or name the model after what it checks."
    )
    .into())
}
