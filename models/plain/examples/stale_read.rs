//! Shows in stateright's own Explorer that a store which is always available has stale reads.
//!
//! `cargo run -p quorate-plain-model --example stale_read`, and open the address that it prints.

use quorate_papers::cap_store::Call::{Delete, Get, Put};
use quorate_papers::cap_store::{Call, Cap};
use quorate_plain_model::{Cluster, Snapshot};
use stateright::{Model, Property};

/// The specification: one register. Each request returns the value that it leaves.
fn register(value: &mut Option<String>, call: &Call) -> Option<String> {
    match call {
        Put(_, new) => *value = Some(new.clone()),
        Delete(_) => *value = None,
        Get(_) => {}
    }
    value.clone()
}

fn main() {
    let linearizable = Property::always("linearizable", |_, now: &Snapshot<Cap>| {
        now.is_linearizable(register, |record| record.value.clone())
    });
    let cluster = Cluster {
        scripts: vec![vec![Put("x".into(), "A".into()), Get("x".into())]],
        may_fire: |_, _| false,
        properties: vec![linearizable],
        ..Cluster::new(Cap::AVAILABLE, 2)
    };
    let address = std::env::args().nth(1);
    let address = address.as_deref().unwrap_or("127.0.0.1:3000");
    println!("Open http://{address}, and choose \"Run to completion\". End with Ctrl-C.");
    cluster.checker().serve(address);
}
