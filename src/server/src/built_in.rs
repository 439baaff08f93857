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
use quorate_protocols::membership::lease::{self, Lease};
use quorate_protocols::membership::{Membership, failure_detector::Detector};
use quorate_protocols::membership::{split_brain::SplitBrain, swim::Swim};
use quorate_protocols::storage::causal::{self, Causal};
use quorate_protocols::storage::merkle_sync::{self, Sync as MerkleSync};
use quorate_protocols::values::merkle::Sha256;
use quorate_roster::Progress;
use quorate_udp::{CallError, Deployment};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::failure::Failure;
use crate::service::{Fields, Json, Served, Service};
use timeouts::Tunable;

mod database;
mod gossip;
mod key_value;
mod pbft;
mod quorum_register;
mod raft;
mod timeouts;
mod vsr;

/// How long a protocol keeps its tombstones.
const FOR_EVER: &str = "for ever";
const UNTIL_ALL_HAVE_THEM: &str = "until all their replicas are up, and up to half a minute longer";

/// All built-in protocols.
pub fn services() -> Vec<Service> {
    [stores(), coordination(), clients(), papers()].concat()
}

fn stores() -> Vec<Service> {
    vec![
        raft::service(),
        pbft::service(),
        vsr::service(),
        quorum_register::service(),
        database::service(),
        gossip::service(),
        tunable("causal", 1..=64, Causal::new, |deployment| {
            fallible(deployment)
                .without_quorum()
                .adding_data_if(|request| matches!(request, causal::client::Request::Put { .. }))
        }),
        plain(
            "merkle_sync",
            2..=64,
            |me, members| MerkleSync::new(me, members, Sha256),
            |deployment| {
                let served = fallible(deployment).without_quorum();
                served
                    .keeping_tombstones(FOR_EVER)
                    .adding_data_if(|request| {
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
        plain("two_phase_commit", 1..=64, Commit::new, |deployment| {
            // A transaction needs only its own participants.
            transactions(deployment).without_quorum()
        })
        .without_failover(),
        plain("paxos_commit", 1..=64, paxos_commit, transactions).without_failover(),
        plain("failure_detector", 2..=64, Detector::new, alone).without_failover(),
        plain("swim", 2..=64, swim, alone).without_failover(),
        plain("split_brain", 2..=64, SplitBrain::new, |deployment| {
            // The heartbeats of version 1 have no rounds.
            fallible(deployment.version(2)).without_quorum()
        })
        .without_failover(),
        plain("lease", 3..=64, Lease::new, |deployment| {
            let served = fallible(deployment).needing(|_, all| authority_and_resource(all));
            served.status(|state| resource_fields(&state.durable))
        })
        .without_failover(),
        tunable("membership", 3..=64, membership, |deployment| {
            let served = fallible(deployment).needing(|_, all| authority_and_resource(all));
            served.status(|state| resource_fields(&state.durable.lease))
        }),
    ]
}

/// In each of these, the first node is the server, and the others are its clients.
fn clients() -> Vec<Service> {
    vec![
        tunable("cache", 2..=64, Cache::new, |deployment| {
            of_first_node(Served::calls(deployment))
                .adding_data_if(|request| matches!(request, cache::client::Request::Put { .. }))
        }),
        tunable("batch", 2..=64, Batch::new, |deployment| {
            of_first_node(fallible(deployment))
                .adding_data_if(|request| matches!(request, batch::client::Request::Append { .. }))
        }),
        plain(
            "retries",
            2..=64,
            |me, _| retries::Service::new(me),
            |deployment| of_first_node(counter(deployment)),
        ),
        plain(
            "backoff",
            2..=64,
            |me, _| Backoff::new(me),
            |deployment| of_first_node(Served::calls(deployment)),
        ),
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
        Service::new("raft_paper", 1..=64, |name| {
            let mut served = Served::protocol(name, raft_paper::Raft::default().deployed());
            served.probes.progress = |state| applied(state.volatile.commit_index as u64);
            served
        }),
        Service::new("pbft_paper", 4..=64, pbft_paper),
        cap("cap_store", Cap::CONSISTENT),
        cap("cap_available", Cap::AVAILABLE),
        Service::new("epidemics_paper", 2..=64, |name| {
            alone(Deployment::protocol(name, &Epidemics))
                .keeping_tombstones(FOR_EVER)
                .adding_data_if(|call| matches!(call, epidemics::Call::Update(_, Some(_))))
        }),
        Service::new("strong_store", 1..=64, |name| {
            use strong_store::Call::{Delete, Get};

            judged(name, &strong_store::Store, is_failed_swap)
                .keeping_tombstones(FOR_EVER)
                .adding_data_if(|call| !matches!(call, Get(_) | Delete(_)))
        }),
    ]
}

/// The only obstacle of this protocol is a full log, which stays full.
fn pbft_paper(name: &str) -> Served<Member<pbft_paper::Pbft>> {
    let deployment = Deployment::protocol(name, &pbft_paper::Pbft::default());
    let mut served = Served::new(deployment, async |node, words| {
        let reply = node.call(words.parse()?).await;
        if reply == Err(CallError::Refused)
            && let Ok(Some(obstacle)) = node.obstacle().await
        {
            return Err(Failure::Failed(obstacle));
        }
        Ok(Json::of(&reply?))
    });
    served.probes.has_liars = true;
    served.probes.progress = |state| applied(state.durable.last_executed());
    served.needing(|_, all| byzantine_quorum(all))
}

fn cap(name: &str, protocol: Cap) -> Service {
    Service::new(name, 1..=64, move |name| {
        let served = Served::calls(Deployment::protocol(name, &protocol))
            .keeping_tombstones(FOR_EVER)
            .adding_data_if(|call| matches!(call, cap_store::Call::Put(..)));
        if protocol == Cap::AVAILABLE {
            served.without_quorum()
        } else {
            served
        }
    })
}

fn applied(entries: u64) -> Progress {
    Progress {
        applied: entries,
        fetched: 0,
    }
}

/// Any two such sets of nodes share a correct one, if fewer than a third are Byzantine.
fn byzantine_quorum(all: NodeSet) -> (NodeSet, usize) {
    let liars_max = (all.len() - 1) / 3;
    (all, usize::midpoint(all.len(), liars_max) + 1)
}

/// The last two nodes.
fn authority_and_resource(all: NodeSet) -> (NodeSet, usize) {
    (all.difference(NodeSet::first(all.len() - 2)), 2)
}

/// Serves a machine whose nodes answer without their peers.
fn alone<M>(deployment: Deployment<M>) -> Served<M>
where
    M: Calls<Request: DeserializeOwned + Send, Reply: Serialize + Debug + Send>,
{
    Served::calls(deployment).without_quorum()
}

fn of_first_node<M: Machine>(served: Served<M>) -> Served<M> {
    served.needing(|_, _| (NodeSet::first(1), 1))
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
