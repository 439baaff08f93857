//! The bugs that are seeded into the application of `noraft`.

use quorate_hosting::prelude::*;

use super::application::{Body, Durable, Host};
use super::glue::Glue;

pub fn forget_vote(durable: &mut Durable) {
    durable.vote = None;
}

pub fn forget_commands(durable: &mut Durable) {
    durable.commands.clear();
}

pub fn empty_snapshot(_: &mut Host, input: &mut Input<Glue>) {
    if let Input::Message(_, Body::Snapshot { records, .. }) = input {
        records.iter_mut().for_each(|record| record.value = None);
    }
}
