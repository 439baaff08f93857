//! Draws a node as the singleton service does, and adds a worker's view of the others by SWIM.

use quorate_checker::picture::{Drawn, Picture};
use quorate_checker::variant::Variant;
use quorate_protocols::membership::Membership;

use crate::membership::singleton::picture::of_service;
use crate::membership::swim::picture::view;

pub(super) fn draw(node: &Drawn<'_, Variant<Membership>>) -> Picture {
    let machine = node.machine.machine();
    let service = node.volatile.map(|it| &it.singleton);
    let picture = of_service(&machine.singleton, &node.durable.lease, service);
    let worker = node.volatile.filter(|_| machine.is_worker(node.id));
    let others = worker.into_iter().flat_map(|it| view(node.id, &it.swim));
    picture.row_if_any("SWIM", others)
}
