//! Draws a host as its store is drawn, and adds the progress of the replacement. The disks of n0
//! are numbered from 1, so `disk2` is the first replacement.

use quorate_checker::picture::{Drawn, Picture, Tile};

use super::host::{Host, LOST};
use super::stores::Replica;

pub(super) fn draw<M: Replica>(host: &Drawn<'_, Host<M>>) -> Picture {
    let disk = host.durable;
    let memory = host.volatile.and_then(|it| it.store.as_ref());
    let picture = host.machine.store.machine().picture(&disk.store, memory);
    // The model erases the disk only at the restart, but it is the crash that destroys it.
    if host.id == LOST && host.volatile.is_none() {
        return Picture::new("disk destroyed").of_kind(picture.kind());
    }
    if disk.journal <= 1 {
        return picture;
    }
    let is_copied = disk.copied == disk.journal;
    let (label, note) = if host.id != LOST {
        ("admits n0's", if is_copied { "copy-given" } else { "" })
    } else if memory.is_some() {
        ("has", "rebuilt")
    } else {
        ("has", "empty")
    };
    let tile = Tile::new(format!("disk{}", disk.journal)).note(note);
    picture.row(label, [tile.colour(disk.journal.into()).settled(is_copied)])
}
