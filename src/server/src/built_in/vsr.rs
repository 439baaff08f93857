//! The key-value store on Viewstamped Replication.

use quorate_machine::protocol::Member;
use quorate_protocols::consensus::vsr::Vsr;
use quorate_roster::Progress;
use quorate_udp::{CallError, Deployment, Handle};

use super::key_value;
use crate::failure::Failure;
use crate::service::{Json, Served, Service, Words};

/// An upper bound of the bytes that a request takes in the log besides its key and values.
const REQUEST_BYTES: usize = 100;

pub(super) fn service() -> Service {
    Service::new("vsr", 3..=64, |name| {
        let mut served = Served::new(Deployment::protocol(name, &Vsr::default()), call);
        served.probes.progress = |state| Progress {
            applied: state.volatile.log.commit as u64,
            fetched: 0,
        };
        served
    })
}

/// The log never shrinks, so a request for which it has no room has failed for good.
async fn call(node: &Handle<Member<Vsr>>, words: Words<'_>) -> Result<Json, Failure> {
    let key_value::Call(operation) = words.parse()?;
    let bytes = operation.bytes() + REQUEST_BYTES;
    let reply = node.call(operation).await;
    if reply != Err(CallError::Refused) {
        return key_value::json(&reply?);
    }
    let space = node.inspect(|state, _| state.volatile.space).await;
    let obstacle = node.obstacle().await.ok().flatten();
    Err(match (space.ok().flatten(), obstacle) {
        (Some(space), Some(obstacle)) if space.is_full() => Failure::Failed(obstacle),
        (Some(space), _) if space.bytes + bytes > space.bytes_max => {
            Failure::Failed("the request exceeds the room left in the log".into())
        }
        (_, obstacle) => obstacle.map_or(CallError::Refused.into(), Failure::Refused),
    })
}
