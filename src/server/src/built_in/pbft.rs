//! The key-value store on PBFT.
//!
//! The node that a client connects to signs the requests in its own name, and waits for enough
//! equal replies. So a client has to trust that node, and no other.

use std::slice;

use quorate_machine::State;
use quorate_protocols::consensus::pbft::{
    self, DeployedKeys, OPERATION_BYTES_MAX, Pbft, REPLICAS_MAX, ViewStatus,
};
use quorate_protocols::values::kv::{Operation, Reply};
use quorate_protocols::values::timeouts::Timeout;
use quorate_roster::Progress;
use quorate_sequencer::Limits;
use quorate_udp::Deployment;

use super::key_value;
use super::timeouts::{Settings, Tunable};
use crate::failure::Failure;
use crate::memory_estimate::bytes_of;
use crate::pipeline::{BATCH_COMMANDS_MAX, BATCHES_VERSION};
use crate::quota::Usage;
use crate::sequenced::{Batched, Plan};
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
        let mut served = Served::sequenced(deployment.version(BATCHES_VERSION), key_value::execute);
        // The checkpoints share their memory with these values, and still hold deleted ones.
        served.measure = |durable| Usage::of_data(bytes_of(&durable.service.values));
        served.probes.has_liars = true;
        served.probes.progress = progress;
        let served = served.needing(|_, all| super::byzantine_quorum(all));
        Ok(served.adding_data_if(key_value::adds_data).status(fields))
    })
}

impl Batched for Replica {
    type Command = Operation;
    type Result = Reply;
    type Error = Failure;

    const LIMITS: Limits = Limits {
        commands: BATCH_COMMANDS_MAX,
        bytes: OPERATION_BYTES_MAX,
    };
    const READ_INDEX: Option<Operation> = None;

    fn bytes(operation: &Operation) -> usize {
        Operation::batch_bytes(slice::from_ref(operation))
    }

    fn plan(_: &State<Self>, operations: &mut Vec<Operation>) -> Result<Plan, Failure> {
        // The replica would only refuse it, and so advise the client to try again.
        if operations[0].bytes() > OPERATION_BYTES_MAX {
            return Err(Failure::invalid(format!(
                "a key and its values have at most {OPERATION_BYTES_MAX} bytes together"
            )));
        }
        Ok(Plan::Write)
    }

    fn request(jobs: Vec<&mut Vec<Operation>>) -> Operation {
        key_value::joined(jobs, Operation::Batch)
    }

    fn results(reply: Reply) -> Option<(u64, Vec<Reply>)> {
        key_value::results(reply)
    }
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
