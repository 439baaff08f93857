//! Draws a site: its entries with their timestamps, and the keys of its hot rumors. A death
//! certificate is drawn as `x=∅`.

use quorate_checker::calls::MachineOf;
use quorate_checker::picture::{Drawn, Picture, Tile};
use quorate_papers::epidemics::Epidemics;

use crate::picture::written;

pub(super) fn draw(site: &Drawn<'_, MachineOf<Epidemics>>) -> Picture {
    let stored = site.durable.iter().map(|(key, entry)| {
        let timestamp = format!("{}@{}", entry.t.count, entry.t.site);
        written(key, entry.v.as_deref())
            .note(timestamp)
            .settled(true)
    });
    let hot = site.volatile.into_iter().flat_map(|it| &it.hot);
    Picture::default()
        .row_if_any("stores", stored)
        .row_if_any("rumors", hot.map(Tile::new))
}
