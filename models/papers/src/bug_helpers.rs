//! The helpers that the seeded bugs of the CAP store and the strong store share.

use quorate_checker::calls::ModelOf;
use quorate_checker::check::Check;
use quorate_checker::property::Property;
use quorate_checker::variant::Mutation;
use quorate_machine::Output;
use quorate_machine::protocol::{Answer, Member, Numbered, Protocol};

/// Expects `bug` to violate `property` in `model`.
#[track_caller]
pub(crate) fn violates<P: Protocol>(
    property: Property,
    name: &'static str,
    bug: impl Mutation<Member<P>> + Copy,
    model: fn() -> ModelOf<P>,
    summary: &'static str,
) -> Check {
    Check::violates(property, move || {
        model().named(name).describe(summary).with_bug(bug)
    })
}

/// Tells each client that its request was refused, when in fact the outcome is unknown.
pub(crate) fn report_unknown_as_refused<P: Protocol>(outputs: &mut [Output<Member<P>>]) {
    for output in outputs {
        if let Output::Event(Numbered(_, answer @ Answer::Unknown)) = output {
            *answer = Answer::Refused;
        }
    }
}
