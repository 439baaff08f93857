//! Draws the server with its sum and the results that it remembers, and a caller with its breaker,
//! its retry budget, its calls and its bulkhead. `c1#2:+5` is request 2 of client 1, which adds 5.

use crate::common::state_view::{colour_of, unless_zero, with_facts};
use quorate_checker::state_view::{Drawn, StateView, Tile};
use quorate_protocols::clients::retries::{
    Add, Budget, Durable, RequestId, Service, Stage, Tenant, Volatile,
};

use crate::common::prelude::*;

/// The tenants that the models have.
const TENANTS: [Tenant; 2] = [Tenant(0), Tenant(1)];

pub(super) fn draw(node: &Drawn<'_, Variant<Service>>) -> StateView {
    if node.id == node.machine.machine().server {
        return of_server(node.durable).of_kind("server");
    }
    let state_view = node.volatile.map_or_default(of_caller);
    state_view.of_kind("caller")
}

fn of_server(durable: &Durable) -> StateView {
    let results = durable.sessions.results().map(|(id, (add, result))| {
        let note = result.map_or("declined".to_owned(), |sum| format!("→{}", number(sum)));
        request(id, *add).note(note).settled(true)
    });
    let state_view = StateView::new(format!("sum {}", number(durable.state)));
    state_view.row_if_any("results", results)
}

fn of_caller(memory: &Volatile) -> StateView {
    let (stage, count) = match memory.breaker.stage {
        Stage::Closed { failures } => ("closed", unless_zero("failures", failures.into())),
        Stage::Open => ("open", None),
        Stage::HalfOpen { probes } => ("half-open", Some(format!("probes {probes}"))),
    };
    let state_view = with_facts([
        Some(format!("breaker {stage}")),
        count,
        Some(format!("retry budget {}", retries(memory.budget))),
    ]);
    let calls = memory.pending.values().map(|call| {
        let is_stale = call.permit.generation != memory.breaker.generation;
        let permit = if is_stale { ",old-permit" } else { "" };
        let tile = request(call.request.request_id, call.request.operation);
        tile.note(format!("try{}{permit}", call.attempt))
    });
    let bulkhead = TENANTS
        .map(|tenant| (tenant.0, memory.bulkhead.held(tenant)))
        .into_iter()
        .filter(|(_, count)| *count > 0)
        .map(|(tenant, count)| Tile::new(format!("tenant{tenant}×{count}")));
    state_view
        .row("calls", calls)
        .row_if_any("bulkhead", bulkhead)
}

/// The number of retries that the budget pays for.
fn retries(mut budget: Budget) -> usize {
    std::iter::from_fn(|| budget.spend().then_some(())).count()
}

fn request(id: RequestId, add: Add) -> Tile {
    let sign = if add.by < 0 { "" } else { "+" };
    let text = format!("c{}#{}:{sign}{}", id.client, id.serial, number(add.by));
    Tile::new(text).colour(colour_of(&id))
}

/// A number in a few characters. Some models add the largest number, to make the sum overflow.
fn number(number: i64) -> String {
    match number {
        i64::MAX => "max".to_owned(),
        _ if number == -i64::MAX => "-max".to_owned(),
        _ => number.to_string(),
    }
}
