//! Draws the authority with the lease that it has granted, a worker with the lease that it believes
//! to hold, and the resource with its last write. Each has the colour of its fencing token.
//! The request `2#1` is the first of a worker in its boot 2.

use crate::common::state_view::{short, unless_zero, with_facts};
use quorate_checker::state_view::{Drawn, StateView, Tile};
use quorate_protocols::membership::lease::{Durable, Epoch, Holder, Lease, Part, Timer};

use super::TimedLease;

pub(super) fn draw(node: &Drawn<'_, TimedLease>) -> StateView {
    let holder = node.volatile.map(|timed| &timed.volatile);
    let held = holder.and_then(|holder| holder.holding.as_ref());
    // A worker times each request. Once it holds the lease, only the term of that lease matters.
    let is_shown = |timer: &Timer| match timer {
        Timer::Stop(number) => held.is_none_or(|holding| holding.number == *number),
        Timer::Expire => true,
        Timer::Retry | Timer::Reacquire => false,
    };
    let mut timers = node
        .volatile
        .into_iter()
        .flat_map(|timed| timed.left.running());
    let term = timers.find(|(timer, _)| is_shown(timer));
    let left = term.map(|(_, left)| format!("ticks left {}", left.least));
    of_part(node.machine.machine.machine(), node.durable, holder, [left])
}

/// The state view of a node's part in the lease protocol. The caption ends with `further_facts`.
pub(crate) fn of_part(
    lease: &Lease,
    durable: &Durable,
    holder: Option<&Holder>,
    further_facts: impl IntoIterator<Item = Option<String>>,
) -> StateView {
    match lease.part() {
        Part::Authority => {
            let authority = &durable.authority;
            let last = unless_zero("last token", authority.epoch.0);
            let grant = authority
                .grant
                .as_ref()
                .map(|grant| with_token(grant.to.to_string(), authority.epoch));
            with_facts([last].into_iter().chain(further_facts))
                .of_kind("authority")
                .row("granted", grant)
        }
        Part::Resource => {
            let resource = &durable.resource;
            let write = (resource.epoch.0 > 0)
                .then(|| with_token(short(&resource.value), resource.epoch).settled(true));
            with_facts(further_facts)
                .of_kind("resource")
                .row("stored", write)
        }
        Part::Holder | Part::Other => {
            let acquiring = holder.and_then(|holder| holder.acquiring.as_ref());
            let held = holder.and_then(|holder| holder.holding.as_ref());
            let facts = [
                acquiring.map(|acquiring| match acquiring.number {
                    Some(number) => format!("requests {}#{number}", durable.incarnation),
                    None => "waits to retry".to_owned(),
                }),
                held.and_then(|holding| holding.renewing.as_ref().map(|_| "renewing".to_owned())),
                held.and_then(|holding| {
                    Some(format!(
                        "writing {}",
                        short(&holding.writing.as_ref()?.value)
                    ))
                }),
            ];
            let token = held.map(|holding| Tile::new(token(holding.epoch)).colour(holding.epoch.0));
            with_facts(facts.into_iter().chain(further_facts))
                .of_kind("worker")
                .row("lease", token)
        }
    }
}

fn with_token(text: String, epoch: Epoch) -> Tile {
    Tile::new(text).note(token(epoch)).colour(epoch.0)
}

fn token(epoch: Epoch) -> String {
    format!("token{}", epoch.0)
}
