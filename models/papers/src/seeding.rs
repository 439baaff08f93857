//! The helpers that the seeded bugs of the two stores share.

use quorate_checker::calls::WorldOf;
use quorate_checker::check::Check;
use quorate_checker::property::Promise;
use quorate_checker::variant::Modification;
use quorate_machine::Output;
use quorate_machine::protocol::{Answer, Member, Numbered, Protocol};

/// Expects `bug` to violate `property` in `world`.
#[track_caller]
pub(crate) fn violates<P: Protocol>(
    property: Promise,
    name: &'static str,
    bug: impl Modification<Member<P>> + Copy,
    world: fn() -> WorldOf<P>,
    summary: &'static str,
) -> Check {
    Check::violates(property, move || {
        world().named(name).describe(summary).with_bug(bug)
    })
}

/// Tells each client whose call may have taken effect that it has not.
pub(crate) fn report_unknown_as_refused<P: Protocol>(outputs: &mut [Output<Member<P>>]) {
    for output in outputs {
        if let Output::Event(Numbered(_, answer @ Answer::Unknown)) = output {
            *answer = Answer::Refused;
        }
    }
}
