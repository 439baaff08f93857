//! Draws a node as the singleton service does, and adds a worker's view of the others by SWIM.

use quorate_checker::state_view::{Drawn, StateView};
use quorate_checker::variant::Variant;
use quorate_protocols::membership::Membership;

use crate::membership::singleton::state_view::of_service;
use crate::membership::swim::state_view::view;

pub(super) fn draw(node: &Drawn<'_, Variant<Membership>>) -> StateView {
    let machine = node.machine.machine();
    let service = node.volatile.map(|volatile| &volatile.singleton);
    let state_view = of_service(&machine.singleton, &node.durable.lease, service);
    let worker = node.volatile.filter(|_| machine.is_worker(node.id));
    let others = worker
        .into_iter()
        .flat_map(|worker| view(node.id, &worker.swim));
    state_view.row_if_any("SWIM", others)
}
