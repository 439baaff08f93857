//! Draws a node as the lease protocol does, and adds a worker's role and the workers that it sees.

use crate::common::state_view::unless_empty;
use quorate_checker::state_view::{Drawn, StateView, nodes};
use quorate_checker::variant::Variant;
use quorate_protocols::membership::lease::{Durable, Part};
use quorate_protocols::membership::singleton::{Links, Role, Singleton, UNANSWERED_MAX, Volatile};

use crate::membership::lease::state_view::of_part;

pub(super) fn draw(node: &Drawn<'_, Variant<Singleton>>) -> StateView {
    of_service(node.machine.machine(), node.durable, node.volatile)
}

/// The state view of a node's part in the singleton service.
pub(crate) fn of_service(
    singleton: &Singleton,
    durable: &Durable,
    volatile: Option<&Volatile>,
) -> StateView {
    let worker = volatile.filter(|_| singleton.lease.part() == Part::Holder);
    let role = worker.map(|worker| match worker.role {
        Role::Aside => "stands aside",
        Role::Second => "waits its turn",
        Role::Runs => "runs service",
    });
    let view = worker.and_then(|worker| worker.view.as_ref());
    let silent = |peer: &str, answered: fn(&Links) -> u64| {
        let links = &worker?.links;
        let unanswered = links.pings.saturating_sub(answered(links));
        (unanswered > UNANSWERED_MAX).then(|| format!("{peer} silent"))
    };
    let facts = [
        role.map(str::to_owned),
        view.map(|(_, reports)| format!("sees {}", nodes(reports.keys().copied().collect()))),
        volatile.and_then(|volatile| unless_empty("passes over", volatile.links.passed_over)),
        silent("authority", |links| links.answered_by_authority),
        silent("resource", |links| links.answered_by_resource),
    ];
    let holder = volatile.map(|volatile| &volatile.lease);
    of_part(&singleton.lease, durable, holder, facts)
}
