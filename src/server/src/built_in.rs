//! The protocols that the command `quorate` serves.
//!
//! Each is served through its implementation of [`Calls`], as an application would use it. This
//! module adds the settings, Redis's commands, the fields of `status`, and the database's clock.

use std::fmt::{Debug, Display};
use std::ops::RangeInclusive;

use quorate_machine::protocol::{Calls, Member, Protocol};
use quorate_machine::{Machine, NodeId, NodeSet, Quorums};
use quorate_papers::{
    cap_store::{self, Cap},
    epidemics::{self, Epidemics},
    paxos, pbft as pbft_paper, raft as raft_paper, strong_store,
};
use quorate_protocols::clients::backoff::Backoff;
use quorate_protocols::clients::batch::{self, Batch};
use quorate_protocols::clients::cache::{self, Cache};
use quorate_protocols::clients::retries::{self, Add, Tenant};
use quorate_protocols::commit::paxos_commit::{self, PaxosCommit};
use quorate_protocols::commit::two_phase_commit::{self, Commit};
use quorate_protocols::consensus::vsr::Vsr;
use quorate_protocols::membership::lease::{self, Lease};
use quorate_protocols::membership::{Membership, failure_detector::Detector};
use quorate_protocols::membership::{split_brain::SplitBrain, swim::Swim};
use quorate_protocols::storage::causal::{self, Causal};
use quorate_protocols::storage::merkle_sync::{self, Sync as MerkleSync};
use quorate_protocols::values::merkle::Sha256;
use quorate_udp::{CallError, Deployment};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::failure::Failure;
use crate::service::{Fields, Json, Served, Service};
use timeouts::Tunable;

mod database;
mod gossip;
mod groups;
mod key_value;
mod pbft;
mod quorum_register;
mod raft;
mod timeouts;

/// All built-in protocols.
pub fn services() -> Vec<Service> {
    [stores(), coordination(), clients(), papers()].concat()
}

fn stores() -> Vec<Service> {
    vec![
        raft::service(),
        pbft::service(),
        Service::new("vsr", 3..=64, |name| {
            Served::new(
                Deployment::protocol(name, &Vsr::default()),
                async |node, words| {
                    let key_value::Call(operation) = words.parse()?;
                    let reply = node.call(operation).await;
                    if reply == Err(CallError::Refused) {
                        let obstacle = node.obstacle().await.ok().flatten();
                        let too_long = || "the request exceeds the room left in the log".into();
                        return Err(Failure::Refused(obstacle.unwrap_or_else(too_long)));
                    }
                    key_value::json(&reply?)
                },
            )
        }),
        quorum_register::service(),
        database::service(),
        gossip::service(),
        tunable("causal", 1..=64, Causal::new, |deployment| {
            fallible(deployment)
                .adding_data_if(|request| matches!(request, causal::client::Request::Put { .. }))
        }),
        plain(
            "merkle_sync",
            2..=64,
            |me, members| MerkleSync::new(me, members, Sha256),
            |deployment| {
                fallible(deployment).adding_data_if(|request| {
                    matches!(request, merkle_sync::client::Request::Put { .. })
                })
            },
        ),
    ]
}

/// Most requests of these protocols are about the node that gets them: its own part of the data,
/// its own lease, or its own view.
fn coordination() -> Vec<Service> {
    let membership = |me, members: NodeSet| Membership::new(me, &members.into());
    let swim = |me, members: NodeSet| Swim::new(me, members.into());
    vec![
        plain("two_phase_commit", 1..=64, Commit::new, transactions).without_failover(),
        plain("paxos_commit", 1..=64, paxos_commit, transactions).without_failover(),
        plain("failure_detector", 2..=64, Detector::new, Served::calls).without_failover(),
        plain("swim", 2..=64, swim, Served::calls).without_failover(),
        plain("split_brain", 2..=64, SplitBrain::new, |deployment| {
            // The heartbeats of version 1 have no rounds.
            fallible(deployment.version(2))
        })
        .without_failover(),
        plain("lease", 3..=64, Lease::new, |deployment| {
            fallible(deployment).status(|state| resource_fields(&state.durable))
        })
        .without_failover(),
        tunable("membership", 3..=64, membership, |deployment| {
            fallible(deployment).status(|state| resource_fields(&state.durable.lease))
        }),
    ]
}

/// In each of these, the first node is the server, and the others are its clients.
fn clients() -> Vec<Service> {
    vec![
        tunable("cache", 2..=64, Cache::new, |deployment| {
            Served::calls(deployment)
                .adding_data_if(|request| matches!(request, cache::client::Request::Put { .. }))
        }),
        tunable("batch", 2..=64, Batch::new, |deployment| {
            fallible(deployment)
                .adding_data_if(|request| matches!(request, batch::client::Request::Append { .. }))
        }),
        plain(
            "retries",
            2..=64,
            |me, _| retries::Service::new(me),
            counter,
        ),
        plain("backoff", 2..=64, |me, _| Backoff::new(me), Served::calls),
    ]
}

/// `raft_paper` and `pbft_paper` log their reads for ever, so all their requests add data.
fn papers() -> Vec<Service> {
    vec![
        Service::new("paxos_paper", 1..=64, |name| {
            judged(
                name,
                &paxos::Paxos,
                |paxos::Call::Propose(value), chosen| chosen != value,
            )
        }),
        paper::<raft_paper::Raft>("raft_paper", 1),
        paper::<pbft_paper::Pbft>("pbft_paper", 4),
        cap("cap_store", Cap::CONSISTENT),
        cap("cap_available", Cap::AVAILABLE),
        Service::new("epidemics_paper", 2..=64, |name| {
            Served::calls(Deployment::protocol(name, &Epidemics))
                .adding_data_if(|call| matches!(call, epidemics::Call::Update(_, Some(_))))
        }),
        Service::new("strong_store", 1..=64, |name| {
            use strong_store::Call::{Delete, Get};

            judged(name, &strong_store::Store, is_failed_swap)
                .adding_data_if(|call| !matches!(call, Get(_) | Delete(_)))
        }),
    ]
}

/// A protocol as its paper has it, without settings.
fn paper<P: Protocol + Default>(name: &str, nodes_min: usize) -> Service {
    Service::new(name, nodes_min..=64, |name| {
        Served::protocol(name, P::default().deployed())
    })
}

fn cap(name: &str, protocol: Cap) -> Service {
    Service::new(name, 1..=64, move |name| {
        Served::calls(Deployment::protocol(name, &protocol))
            .adding_data_if(|call| matches!(call, cap_store::Call::Put(..)))
    })
}

fn is_failed_swap(
    call: &strong_store::Call,
    found: &<strong_store::Store as Protocol>::Reply,
) -> bool {
    matches!(call, strong_store::Call::CompareAndSwap { expected, .. } if expected != found)
}

/// The service of a machine without settings.
fn plain<M: Machine>(
    name: &str,
    sizes: RangeInclusive<usize>,
    build: fn(NodeId, NodeSet) -> M,
    serve: fn(Deployment<M>) -> Served<M>,
) -> Service {
    Service::new(name, sizes, move |name| {
        serve(Deployment::machine(name, build))
    })
}

/// The service of a machine whose only settings are timeouts.
fn tunable<M: Machine + Tunable>(
    name: &str,
    sizes: RangeInclusive<usize>,
    build: fn(NodeId, NodeSet) -> M,
    serve: fn(Deployment<M>) -> Served<M>,
) -> Service {
    Service::with_settings(
        name,
        sizes,
        move |name, settings: timeouts::Settings, founders| {
            settings.timeouts.deploy(name, founders, build).map(serve)
        },
    )
}

/// Serves a machine whose reply may be an error.
fn fallible<M, T, E>(deployment: Deployment<M>) -> Served<M>
where
    M: Calls<Request: DeserializeOwned + Send, Reply = Result<T, E>>,
    T: Serialize + Debug + Send + 'static,
    E: Display + Send + 'static,
{
    Served::new(deployment, async |node, words| {
        let reply = node.call(words.parse()?).await?;
        Ok(Json::of(&reply.map_err(failed)?))
    })
}

/// Serves one of the two protocols of atomic commit.
fn transactions<M, T, E>(deployment: Deployment<M>) -> Served<M>
where
    M: Calls<Request = two_phase_commit::client::Request, Reply = Result<T, E>>,
    T: Serialize + Debug + Send + 'static,
    E: Display + Send + 'static,
{
    use two_phase_commit::client::Request::{Begin, Veto};

    fallible(deployment).adding_data_if(|request| matches!(request, Begin { .. } | Veto { .. }))
}

/// Serves a protocol whose reply shows a failure only in comparison with the request.
fn judged<P: Protocol>(
    name: &str,
    protocol: &P,
    is_failure: fn(&P::Call, &P::Reply) -> bool,
) -> Served<Member<P>> {
    Served::new(
        Deployment::protocol(name, protocol),
        async move |node, words| {
            let call: P::Call = words.parse()?;
            let reply = node.call(call.clone()).await?;
            Json::of(&reply).failed_if(is_failure(&call, &reply))
        },
    )
}

fn failed(reason: impl Display) -> Failure {
    Failure::Failed(reason.to_string())
}

fn no_increment(protocol: &str) -> Failure {
    Failure::invalid(format!("{protocol} has no INCR: use raft or pbft"))
}

fn paxos_commit(me: NodeId, members: NodeSet) -> PaxosCommit {
    PaxosCommit {
        me,
        members,
        acceptors: Quorums::majority(members).expect("a cluster has a member"),
        voting_max: two_phase_commit::VOTING_MAX,
        timeouts: paxos_commit::Timeouts::DEFAULT,
    }
}

/// No request reads the resource that a lease protects, so its node shows it, once it is written.
fn resource_fields(durable: &lease::Durable) -> Fields {
    let resource = &durable.resource;
    if resource.epoch.0 == 0 {
        return Fields::new();
    }
    vec![
        ("written", resource.value.clone().into()),
        ("fencing_token", resource.epoch.0.into()),
    ]
}

/// A sum at the first node, which the other nodes call with retries, a breaker and a bulkhead.
fn counter(deployment: Deployment<retries::Service>) -> Served<retries::Service> {
    #[derive(Deserialize)]
    enum Request {
        Add {
            by: i64,
            #[serde(default)]
            tenant: u32,
        },
    }

    Served::new(deployment, async |node, words| {
        let Request::Add { by, tenant } = words.parse()?;
        let sum = node.call((Tenant(tenant), Add { by })).await?;
        Ok(Json::of(&sum.map_err(failed)?))
    })
}
