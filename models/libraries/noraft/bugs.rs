//! The bugs that are seeded into the application of `noraft` and of `raftbare`.

use quorate_foreign::prelude::*;

use super::application::{Body, Disk, Host};
use super::glue::Glue;

pub fn forget_vote(disk: &mut Disk) {
    disk.vote = None;
}

pub fn forget_commands(disk: &mut Disk) {
    disk.commands.clear();
}

pub fn empty_snapshot(_: &mut Host, input: &mut Input<Glue>) {
    if let Input::Message(_, Body::Snapshot { records, .. }) = input {
        records.iter_mut().for_each(|record| record.value = None);
    }
}
