//! The worlds called `served-*` have the machines that `quorate serve` builds, except for their
//! sizes.
//!
//! Machines are compared by their `Debug` text, field by field, so a new setting is compared
//! without a change here. Only the fields that are listed below may differ.

use std::collections::BTreeSet;
use std::fmt::Debug;

use quorate_checker::check::Check;
use quorate_checker::tooling::AnyWorld;
use quorate_checker::variant::Variant;
use quorate_machine::{Machine, NodeId, Quorums};
use quorate_models::{causal, pbft::Symbolic, raft};
use quorate_protocols::clients::{batch::Batch, cache::Cache};
use quorate_protocols::consensus::{pbft::Pbft, pbft::Sizes, raft::server::Server};
use quorate_protocols::membership::Membership;
use quorate_protocols::storage::{gossip::Gossip, rebalance::Rebalance, register::Register};
use quorate_server::served::{BuiltIn, Factory, FromSettings, Visitor};
use quorate_server::settings::profile::{Deduplication, MemberChanges, Writes};
use quorate_server::settings::{Cluster, Member, Settings};

/// The fields that name nodes or hold their keys. They are not compared, except for the sizes of
/// their quorums: see [`has_served_quorums`].
const NODES: &str = "me members spares nodes first placement quorums sizes keys authority racks \
                     resource holders store caches server batchers";

/// The fields that hold sizes. Their numbers may differ, and nothing else about them. Zero does not
/// count as a size: it turns a mechanism off.
const SIZES: &str = "batch_entries_max batch_bytes_max messages_max entries kept kept_max \
                     pieces_max snapshot_bytes kept_bytes_max clients_max pending_max drift_ms \
                     window_bytes_max election_doublings_max snapshot_resend_ms commit_interval \
                     interval window batch_requests_max page_bytes_max waiting_max fetch_ms \
                     batch_max block_size radix retries_max bypassed_max \
                     neighbours_max helpers updates_max update_pings suspicion_periods \
                     max fan_bits bucket_max delivered_max handover_keys_max chunk_keys_max \
                     collected_keys_max missed_polls_max flight_bytes_max short_bytes_max \
                     lifetime_ticks kept_ticks resend_long_ms transfer_bytes \
                     items_max bytes_max item_bytes_max room queue_max page_items_max";

/// The lines of a machine's `Debug` text, without its nodes and the numbers of its sizes.
fn settings(machine: &dyn Debug) -> String {
    let is_listed = |list: &str, field: &str| list.split(' ').any(|it| it == field);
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
    // The book's page "What is served" lists these exceptions, and the worlds that have each
    // mechanism.
    let may_be_zero = [
        "retries_max: 0,",
        "election_doublings_max: 0,",
        "commit_interval: 0,",
    ];
    if line.ends_with(" 0,") && !may_be_zero.contains(&line.trim()) {
        return line.to_owned();
    }
    line.replace(|letter: char| letter.is_ascii_digit(), "")
}

/// True if the quorums are those that `serve` gives a cluster of this size. The database's
/// replication factor is a setting, so it may be any.
fn has_served_quorums(world: &AnyWorld) -> bool {
    if let Some(register) = correct::<Register>(world) {
        let members = register.quorums.members();
        Quorums::new(members, members.majority(), members.majority()) == Ok(register.quorums)
    } else if let Some(pbft) = correct::<Pbft<Symbolic>>(world) {
        pbft.sizes == Sizes::of(pbft.sizes.replicas.len())
    } else {
        true
    }
}

/// The first machine of a world without its bounds, if it is of this type.
fn correct<M: Machine>(world: &AnyWorld) -> Option<&M> {
    Some(world.first_machine::<Variant<M>>()?.machine())
}

/// The settings of the first member of a cluster, as `quorate serve` builds it.
struct Build(Cluster);

impl Visitor for Build {
    type Output = String;

    fn visit<M: FromSettings>(self, _: Factory<M>) -> String {
        settings(&M::machine(&self.0, NodeId(0)))
    }
}

/// The settings that are served by default, and those that a lease, a spare, agreed writes or many
/// members lead to.
///
/// An operator can also give the register other quorums and regular reads. The worlds of `register`
/// have those under other names.
fn clusters(protocol: BuiltIn) -> Vec<Cluster> {
    let member = |id| Member {
        id,
        address: format!("127.0.0.1:{}", 7000 + id),
        clients: None,
    };
    let default = Settings {
        cluster: Some(1),
        protocol: Some(protocol.name().to_owned()),
        members: Some((0..5).map(member).collect()),
        insecure: Some(true),
        ..Settings::default()
    };
    let with_lease = Settings {
        lease_drift_ms: Some(10),
        ..default.clone()
    };
    let with_spare = Settings {
        spares: Some(vec![4]),
        ..default.clone()
    };
    // Gossip has partial views from 65 members on.
    let count = if protocol == BuiltIn::Gossip { 65 } else { 5 };
    let large = Settings {
        members: Some((0..count).map(member).collect()),
        ..default.clone()
    };
    let [agreed, agreed_with_spare] = [&default, &with_spare].map(|settings| Settings {
        writes: Some(Writes::Agreed),
        ..settings.clone()
    });
    let clusters = [
        default,
        with_lease,
        with_spare,
        large,
        agreed,
        agreed_with_spare,
    ]
    .map(|settings| settings.cluster(&BuiltIn::profiles()));
    clusters.into_iter().flatten().collect()
}

fn served(protocol: BuiltIn) -> Vec<String> {
    let clusters = clusters(protocol).into_iter();
    clusters.map(|it| protocol.visit(Build(it))).collect()
}

/// Asserts that the machine announces the capabilities which its profile promises to clients.
struct KeepsProfile(Cluster);

impl Visitor for KeepsProfile {
    type Output = ();

    fn visit<M: FromSettings>(self, factory: Factory<M>) {
        let profile = self.0.protocol;
        let name = profile.name;
        let machine = factory.machine(&self.0, NodeId(0));
        let has_transactions = machine.as_transactions().is_some();
        assert_eq!(has_transactions, profile.has_keyspace(), "{name}");
        let has_ids = profile.deduplication != Deduplication::None;
        assert_eq!(machine.as_request_ids().is_some(), has_ids, "{name}");
        if profile.member_changes != MemberChanges::Never {
            assert!(machine.as_members().is_some(), "{name}");
        }
    }
}

#[test]
fn machines_have_the_capabilities_that_their_profiles_promise() {
    for protocol in BuiltIn::ALL {
        for cluster in clusters(protocol) {
            protocol.visit(KeepsProfile(cluster));
        }
    }
}

/// The first machine of a world, if that is of a kind that can be served.
fn machine(world: &AnyWorld) -> Option<&dyn Debug> {
    fn of<M: Machine>(world: &AnyWorld) -> Option<&dyn Debug> {
        Some(correct::<M>(world)?)
    }
    let kinds = [
        of::<Register>(world),
        of::<Server>(world),
        raft::served::timed_server(world).map(|server| server as _),
        of::<Pbft<Symbolic>>(world),
        of::<Gossip>(world),
        world
            .first_machine::<causal::Member>()
            .map(|member| member.store.machine() as _),
        of::<Membership>(world),
        of::<quorate_protocols::membership::swim::Swim>(world),
        of::<Rebalance>(world),
        of::<Cache>(world),
        of::<Batch>(world),
    ];
    kinds.into_iter().flatten().next()
}

#[test]
fn served_worlds_differ_from_what_is_served_in_sizes_only() {
    let mut expected: Vec<(&str, String)> = Vec::new();
    for protocol in BuiltIn::ALL {
        let variants = served(protocol);
        assert!(!variants.is_empty(), "{} has no cluster", protocol.name());
        expected.extend(variants.into_iter().map(|it| (protocol.name(), it)));
    }
    // SWIM is served as a part of `membership`. Its settings change with the number of workers, and
    // only its own worlds have those of larger groups.
    for workers in [3, 10, 65] {
        let membership = Membership::new(NodeId(0), &(0..workers + 2).map(NodeId).collect());
        expected.push(("swim", settings(&membership.swim)));
    }

    let mut checked = BTreeSet::new();
    let mut wrong = String::new();
    for protocol in quorate_models::registry() {
        for world in protocol.worlds.iter().map(Check::world) {
            if world.name().starts_with("served") {
                let name = format!("{}/{}", protocol.name, world.name());
                let found = settings(machine(&world).expect(&name));
                assert!(has_served_quorums(&world), "{name} has other quorums");
                if !expected.iter().any(|(_, served)| *served == found) {
                    wrong += &format!("{name} has settings that are not served:\n{found}");
                }
                checked.insert(found);
            }
        }
    }
    for (name, served) in expected.iter().filter(|(_, it)| !checked.contains(it)) {
        wrong += &format!("no world has these settings of {name}:\n{served}");
    }
    assert!(wrong.is_empty(), "{wrong}");
}

#[test]
fn a_mode_is_told_from_a_size() {
    use quorate_protocols::consensus::raft::{Elections, Flow};
    let served = <Server>::deployed(NodeId(0), (0..3).map(NodeId).collect(), 100, None);
    let differs = |change: fn(&mut Server)| {
        let mut changed = served.clone();
        change(&mut changed);
        settings(&changed) != settings(&served)
    };
    assert!(!differs(
        |it| it.raft.flow = Flow::Pipelined { messages_max: 1 }
    ));
    assert!(!differs(|it| it.raft.members = (0..1).map(NodeId).collect()));
    assert!(differs(|it| it.raft.flow = Flow::StopAndWait));
    assert!(differs(|it| it.raft.clients_max = 0));
    assert!(differs(|it| it.raft.elections = Elections::Direct));
}
