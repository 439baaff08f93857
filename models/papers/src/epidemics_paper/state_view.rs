//! Draws a site: its entries with their timestamps, and the keys of its hot rumors. A death
//! certificate is drawn as `x=∅`.

use quorate_checker::calls::MachineOf;
use quorate_checker::state_view::{Drawn, StateView, Tile};
use quorate_papers::epidemics::Epidemics;

use crate::state_view::written;

pub(super) fn draw(site: &Drawn<'_, MachineOf<Epidemics>>) -> StateView {
    let stored = site.durable.iter().map(|(key, entry)| {
        let timestamp = format!("{}@{}", entry.t.count, entry.t.site);
        written(key, entry.v.as_deref())
            .note(timestamp)
            .settled(true)
    });
    let hot = site.volatile.into_iter().flat_map(|volatile| &volatile.hot);
    StateView::default()
        .row_if_any("stores", stored)
        .row_if_any("rumors", hot.map(Tile::new))
}
