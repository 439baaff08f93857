//! The key-value store on PBFT.
//!
//! The node that a client connects to signs the requests in its own name, and waits for enough
//! equal replies. So a client has to trust that node, and no other.

use quorate_machine::State;
use quorate_protocols::consensus::pbft::{
    self, DeployedKeys, OPERATION_BYTES_MAX, Pbft, REPLICAS_MAX, ViewStatus,
};
use quorate_protocols::values::kv::Operation;
use quorate_protocols::values::timeouts::Timeout;
use quorate_roster::Progress;
use quorate_udp::{Deployment, Handle};

use super::groups::Groups;
use super::key_value;
use super::timeouts::{Settings, Tunable};
use crate::failure::Failure;
use crate::memory_estimate::bytes_of;
use crate::pipeline::{BATCHES_VERSION, Command, Replies, Session};
use crate::quota::Usage;
use crate::service::{Fields, Served, Service};

type Replica = Pbft<DeployedKeys>;

/// Four replicas tolerate one that is Byzantine.
pub(super) fn service() -> Service {
    Service::with_settings("pbft", 4..=REPLICAS_MAX, |name, settings: Settings, _| {
        let timeouts = settings.timeouts.apply(pbft::Timeouts::DEFAULT)?;
        let deployment = Deployment::signing(name, move |me, members, signer| Pbft {
            timeouts,
            ..Pbft::deployed(me, members, signer)
        });
        let groups = Groups::new(OPERATION_BYTES_MAX);
        let mut served = Served::batched(
            deployment.version(BATCHES_VERSION),
            async move |node, session, commands| execute(node, &groups, session, commands).await,
        );
        // The checkpoints share their memory with these values, and still hold deleted ones.
        served.measure = |durable| Usage::of_data(bytes_of(&durable.service.values));
        served.probes.has_liars = true;
        served.probes.progress = progress;
        let served = served.needing(|_, all| super::byzantine_quorum(all));
        Ok(served.adding_data_if(key_value::adds_data).status(fields))
    })
}

async fn execute(
    node: &Handle<Replica>,
    groups: &Groups,
    session: &mut Session,
    commands: &[Command],
) -> Replies {
    let call = async |session: &mut Session, operation: Operation| {
        // The replica would only refuse it, and so advise the client to try again.
        if operation.bytes() > OPERATION_BYTES_MAX {
            return Err(Failure::invalid(format!(
                "a key and its values have at most {OPERATION_BYTES_MAX} bytes together"
            )));
        }
        Ok(session.call(node, operation).await?)
    };
    groups.execute(session, commands, call).await
}

fn progress(state: &State<Replica>) -> Progress {
    let fetching = state.volatile.fetching.as_ref();
    Progress {
        applied: state.durable.service.executed.0,
        fetched: fetching.map_or(0, |fetching| fetching.service.values.len() as u64),
    }
}

fn fields(state: &State<Replica>) -> Fields {
    let durable = &state.durable;
    let view_status = match durable.status {
        ViewStatus::Active => "active",
        ViewStatus::Changing => "changing",
    };
    vec![
        ("view", durable.view.0.into()),
        ("view_status", view_status.into()),
        ("executed", durable.service.executed.0.into()),
    ]
}

impl Tunable for pbft::Timeouts {
    fn timeouts(&mut self) -> Vec<Timeout<'_>> {
        self.by_name()
    }

    fn contradiction(&self) -> Option<&'static str> {
        self.conflict()
    }
}
