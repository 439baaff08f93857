//! The models called `deployed-*` have the machines that the server's constructors build, except
//! for their sizes.
//!
//! Machines are compared by their `Debug` text, field by field, so a new setting is compared
//! without a change here. Only the fields that are listed below may differ.

use std::collections::BTreeSet;
use std::fmt::Debug;

use quorate_checker::check::Check;
use quorate_checker::tooling::DynModel;
use quorate_checker::variant::Variant;
use quorate_machine::signatures::Signer;
use quorate_machine::{Machine, NodeId, NodeSet, Quorums, Signature};
use quorate_models::consensus::{pbft::Symbolic, raft};
use quorate_models::storage::causal;
use quorate_protocols::clients::{batch::Batch, cache::Cache};
use quorate_protocols::consensus::pbft::{Pbft, Sizes, WhenIdle};
use quorate_protocols::consensus::raft::server::Server;
use quorate_protocols::membership::Membership;
use quorate_protocols::storage::{
    causal::Causal, gossip::Gossip, quorum_register::Register, rebalance::Rebalance,
};

/// The fields that name nodes or hold their keys. They are not compared, except for the sizes of
/// their quorums: see [`has_deployed_quorums`].
const NODES: &str = "me members spares nodes first placement quorums sizes keys authority racks \
                     resource holders store caches server batchers";

/// The fields that hold sizes. Their numbers may differ, and nothing else about them. Zero does not
/// count as a size: it turns a mechanism off.
const SIZES: &str = "batch_entries_max batch_bytes_max messages_max entries kept kept_max \
                     pieces_max snapshot_bytes kept_bytes_max command_bytes_max \
                     clients_max pending_max drift_ms \
                     window_bytes_max election_doublings_max snapshot_resend_ms commit_interval \
                     resend_doublings_max give_up_ms \
                     interval window batch_requests_max page_bytes_max waiting_max fetch_ms \
                     batch_max block_size radix retries_max bypassed_max \
                     neighbours_max helpers updates_max update_pings suspicion_periods \
                     max fan_bits bucket_max delivered_max handover_keys_max chunk_keys_max \
                     collected_keys_max missed_polls_max flight_bytes_max short_bytes_max \
                     lifetime_ticks kept_ticks resend_long_ms transfer_bytes wanted_max rounds_max \
                     items_max bytes_max item_bytes_max room queue_max page_items_max";

/// The lines of a machine's `Debug` text, without its nodes and the numbers of its sizes.
fn settings(machine: &dyn Debug) -> String {
    let is_listed = |list: &str, field: &str| list.split(' ').any(|name| name == field);
    let mut kept = String::new();
    // The indentation of the field whose lines are being read, if it is a listed one.
    let mut inside: Option<(usize, bool)> = None;
    for line in format!("{machine:#?}").lines() {
        let depth = line.len() - line.trim_start().len();
        let field = line.trim_start().split_once(": ").map(|(field, _)| field);
        if let Some(field) = field
            && inside.is_none_or(|(outer, _)| depth <= outer)
        {
            let is_nodes = is_listed(NODES, field);
            inside = (is_nodes || is_listed(SIZES, field)).then_some((depth, is_nodes));
        }
        inside = inside.filter(|(outer, _)| *outer <= depth);
        match inside {
            Some((_, true)) => continue,
            Some((_, false)) => kept += &without_numbers(line),
            None => kept += line,
        }
        kept += "\n";
    }
    kept
}

/// A line without its digits, unless its number is zero.
fn without_numbers(line: &str) -> String {
    // The book's page `deployed-settings.md` lists these exceptions, and the models that have each
    // mechanism.
    let may_be_zero = [
        "retries_max: 0,",
        "election_doublings_max: 0,",
        "commit_interval: 0,",
        "resend_doublings_max: 0,",
    ];
    if line.ends_with(" 0,") && !may_be_zero.contains(&line.trim()) {
        return line.to_owned();
    }
    line.replace(|letter: char| letter.is_ascii_digit(), "")
}

/// True if the quorums are those that `serve` gives a cluster of this size. The database's
/// replication factor is a setting, so it may be any.
fn has_deployed_quorums(model: &DynModel) -> bool {
    if let Some(register) = correct::<Register>(model) {
        let members = register.quorums.members();
        Quorums::new(members, members.majority(), members.majority()) == Ok(register.quorums)
    } else if let Some(pbft) = correct::<Pbft<Symbolic>>(model) {
        pbft.sizes == Sizes::of(pbft.sizes.replicas.len())
    } else {
        true
    }
}

/// The first machine of a model without its bounds, if it is of this type.
fn correct<M: Machine>(model: &DynModel) -> Option<&M> {
    Some(model.first_machine::<Variant<M>>()?.machine())
}

/// The keys are not compared.
#[derive(Debug)]
struct NoKeys;

impl Signer for NoKeys {
    fn sign(&self, _: &[u8]) -> Signature {
        Signature::default()
    }

    fn verify(&self, _: NodeId, _: &[u8], _: &Signature) -> bool {
        false
    }
}

/// The machines that `src/server/src/built_in.rs` builds by default, and those that a lease, a
/// spare or agreed writes lead to. Gossip's partial views, from 65 nodes on, need the bare adapter.
fn deployed() -> Vec<(&'static str, String)> {
    let me = NodeId(0);
    let members = NodeSet::first(5);
    let database = |spares| {
        Rebalance::in_racks(me, members.difference(spares), spares, 3, vec![members]).unwrap()
    };
    let spare = NodeSet::from(NodeId(4));
    // A status message in every idle period multiplies the states, so only a few models have it.
    let silent_pbft = Pbft {
        when_idle: WhenIdle::Silent,
        ..Pbft::deployed(me, members, NoKeys)
    };
    let machines: [(&str, &dyn Debug); 15] = [
        ("raft", &Server::new(me, members)),
        ("raft", &<Server>::deployed(me, members, 100, Some(10))),
        ("pbft", &Pbft::deployed(me, members, NoKeys)),
        ("pbft", &silent_pbft),
        (
            "quorum_register",
            &Register::new(me, Quorums::new(members, 3, 3).unwrap()),
        ),
        ("database", &database(NodeSet::EMPTY)),
        ("database", &database(NodeSet::EMPTY).with_agreement()),
        ("database", &database(spare)),
        ("database", &database(spare).with_agreement()),
        ("gossip", &Gossip::new(me, members.into())),
        ("gossip", &Gossip::new(me, (0..65).map(NodeId).collect())),
        ("causal", &Causal::new(me, members)),
        ("membership", &Membership::new(me, &members.into())),
        ("cache", &Cache::new(me, members)),
        ("batch", &Batch::new(me, members)),
    ];
    machines
        .map(|(name, machine)| (name, settings(machine)))
        .into()
}

/// The first machine of a model, if that is of a kind that can be deployed.
fn machine(model: &DynModel) -> Option<&dyn Debug> {
    fn of<M: Machine>(model: &DynModel) -> Option<&dyn Debug> {
        Some(correct::<M>(model)?)
    }
    let kinds = [
        of::<Register>(model),
        of::<Server>(model),
        raft::deployed::timed_server(model).map(|server| server as _),
        of::<Pbft<Symbolic>>(model),
        of::<Gossip>(model),
        model
            .first_machine::<causal::Member>()
            .map(|member| member.store.machine() as _),
        of::<Membership>(model),
        of::<quorate_protocols::membership::swim::Swim>(model),
        of::<Rebalance>(model),
        of::<Cache>(model),
        of::<Batch>(model),
    ];
    kinds.into_iter().flatten().next()
}

#[test]
fn deployed_models_differ_from_the_server_in_sizes_only() {
    let mut expected = deployed();
    // SWIM is deployed as a part of `membership`. Its settings change with the number of workers,
    // and only its own models have those of larger groups.
    for workers in [3, 10, 65] {
        let membership = Membership::new(NodeId(0), &(0..workers + 2).map(NodeId).collect());
        expected.push(("swim", settings(&membership.swim)));
    }

    let mut checked = BTreeSet::new();
    let mut wrong = String::new();
    for protocol in quorate_models::registry() {
        for model in protocol.models.iter().map(Check::model) {
            if model.name().starts_with("deployed") {
                let name = format!("{}/{}", protocol.name, model.name());
                let found = settings(machine(&model).expect(&name));
                assert!(has_deployed_quorums(&model), "{name} has other quorums");
                if !expected.iter().any(|(_, deployed)| *deployed == found) {
                    wrong += &format!("{name} has settings that are not deployed:\n{found}");
                }
                checked.insert(found);
            }
        }
    }
    for (name, deployed) in expected.iter().filter(|(_, text)| !checked.contains(text)) {
        wrong += &format!("no model has these settings of {name}:\n{deployed}");
    }
    assert!(wrong.is_empty(), "{wrong}");
}

#[test]
fn a_mode_is_told_from_a_size() {
    use quorate_protocols::consensus::raft::{Elections, Flow};
    let deployed = <Server>::deployed(NodeId(0), (0..3).map(NodeId).collect(), 100, None);
    let differs = |change: fn(&mut Server)| {
        let mut changed = deployed.clone();
        change(&mut changed);
        settings(&changed) != settings(&deployed)
    };
    assert!(!differs(
        |server| server.raft.flow = Flow::Pipelined { messages_max: 1 }
    ));
    assert!(!differs(
        |server| server.raft.members = (0..1).map(NodeId).collect()
    ));
    assert!(differs(|server| server.raft.flow = Flow::StopAndWait));
    assert!(differs(|server| server.raft.clients_max = 0));
    assert!(differs(|server| server.raft.elections = Elections::Direct));
}
