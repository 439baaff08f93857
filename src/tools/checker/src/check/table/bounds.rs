//! The bounds of one row of a table: its nodes, its faults, its clients and its settings.

use std::fmt::Debug;
use std::sync::{Arc, OnceLock};

use quorate_drawing::{Edit, Node, compact, compact_together, differing_fields};
use quorate_machine::protocol::{CallIds, Calls, Member, Protocol};
use quorate_machine::{CallId, Machine, NodeId, NodeSet, Outbox, State};

use crate::action::Partition;
use crate::calls::ModelOf;
use crate::check::table::bug::{Bug, Setting};
use crate::ghost::Ghost;
use crate::model::ClusterModel;
use crate::variant::Variant;

/// The bounds of the models of a [`Protocol`].
pub type BoundsOf<P, L = ()> = Bounds<Member<P>, <P as Protocol>::Call, L>;

/// The size of one model of the machine `M`. A row of a [table](crate::check::Table) begins it with
/// [`nodes`], and the table's function makes a model of it.
///
/// `R` is a request in the script of a client. `L` has the limits that only this protocol has and
/// that are no settings of its machine, such as the last term.
#[must_use]
#[derive(Clone)]
pub struct Bounds<M: Machine, R, L = ()> {
    /// The number of nodes.
    pub nodes: usize,
    /// The most crashes in one run.
    pub crashes: u32,
    /// The requests of each client.
    pub scripts: Vec<Vec<R>>,
    /// The protocol's own limits.
    pub limits: L,
    /// The nodes that may crash, if not all may.
    pub can_crash: Option<NodeSet>,
    partitions: Option<(Vec<Partition>, u32)>,
    /// For each client, the nodes that it may call, if it has its own.
    contacts: Vec<Option<NodeSet>>,
    settings: Vec<Setting<M>>,
    pub(super) bug: Option<Bug<M>>,
    /// The changes that `settings` have made to the first machine, in words.
    changed: OnceLock<Vec<String>>,
}

/// A cluster of `count` nodes without clients, whose only faults are those of the network.
pub fn nodes<M: Machine, R, L: Default>(count: usize) -> Bounds<M, R, L> {
    Bounds {
        nodes: count,
        crashes: 0,
        scripts: Vec::new(),
        limits: L::default(),
        can_crash: None,
        partitions: None,
        contacts: Vec::new(),
        settings: Vec::new(),
        bug: None,
        changed: OnceLock::new(),
    }
}

/// # In a row
impl<M: Machine, R, L> Bounds<M, R, L> {
    /// Lets any nodes crash and restart, `count` times in all.
    pub fn crashes(mut self, count: u32) -> Self {
        self.crashes = count;
        self.can_crash = None;
        self
    }

    /// Lets only `nodes` crash and restart, `count` times in all.
    pub fn crashes_of(mut self, nodes: impl Into<NodeSet>, count: u32) -> Self {
        self.crashes = count;
        self.can_crash = Some(nodes.into());
        self
    }

    /// Lets a partition of one of these shapes begin and heal, `count` times in all.
    pub fn partitions(mut self, shapes: Vec<Partition>, count: u32) -> Self {
        self.partitions = Some((shapes, count));
        self
    }

    /// Adds a client that makes these requests one after the other, at any node.
    pub fn client(mut self, script: impl IntoIterator<Item = R>) -> Self {
        self.scripts.push(script.into_iter().collect());
        self.contacts.push(None);
        self
    }

    /// Adds a client that calls only these nodes.
    pub fn client_at(
        mut self,
        contacts: impl Into<NodeSet>,
        script: impl IntoIterator<Item = R>,
    ) -> Self {
        self.scripts.push(script.into_iter().collect());
        self.contacts.push(Some(contacts.into()));
        self
    }

    /// Changes the settings of every machine.
    pub fn set(mut self, change: impl Fn(&mut M) + Send + Sync + 'static) -> Self {
        self.settings.push(Arc::new(change));
        self.changed.take();
        self
    }

    /// Changes the protocol's own limits.
    pub fn limit(mut self, change: impl FnOnce(&mut L)) -> Self {
        change(&mut self.limits);
        self
    }

    /// Seeds a bug into every machine. [`Bug::breaks`] does this itself.
    pub fn with_bug(mut self, bug: Bug<M>) -> Self {
        self.bug = Some(bug);
        self
    }
}

/// # In the function that makes the model
impl<M: Machine, R, L> Bounds<M, R, L> {
    /// All nodes.
    pub fn all(&self) -> NodeSet {
        NodeSet::first(self.nodes)
    }

    /// The requests of all clients.
    pub fn requests(&self) -> impl Iterator<Item = &R> {
        self.scripts.iter().flatten()
    }

    /// True if the row has a seeded bug that changes code, and not only settings. A reduction that
    /// assumes the correct machine could hide such a bug.
    pub fn has_seeded_code(&self) -> bool {
        self.bug.as_ref().is_some_and(Bug::has_code)
    }

    /// True if the row expects a violation, or has a seeded bug for another reason.
    pub fn has_bug(&self) -> bool {
        self.bug.is_some()
    }

    /// The machine with the settings of the row, and with those of its seeded bug.
    pub fn configured(&self, mut machine: M) -> M {
        let is_described = self.settings.is_empty() || self.changed.get().is_some();
        let before = (!is_described).then(|| format!("{machine:?}"));
        self.settings.iter().for_each(|change| change(&mut machine));
        if let Some(before) = before {
            let _ = self.changed.set(changed_fields(before, &machine));
        }
        for change in self.bug.iter().flat_map(|bug| &bug.parts.settings) {
            change(&mut machine);
        }
        machine
    }

    /// The [configured](Self::configured) machine, with the code of the row's seeded bug.
    pub fn variant(&self, machine: M) -> Variant<M> {
        let machine = self.configured(machine);
        match self.bug.as_ref().filter(|bug| bug.has_code()) {
            Some(bug) => Variant::buggy(machine, bug.clone()),
            None => Variant::correct(machine),
        }
    }

    /// A model with these nodes, faults and clients, and without properties.
    ///
    /// `machine` makes the machine of a node, which is a [variant](Self::variant) or has one in it.
    /// `calls` gets the index and the script of each client in turn, and makes the calls.
    pub fn model<N: Machine, G: Ghost<N>>(
        &self,
        ghost: G,
        machine: impl FnMut(NodeId) -> N,
        calls: impl FnMut(usize, &[R]) -> Vec<N::Call>,
    ) -> ClusterModel<N, G> {
        let machines = self.all().iter().map(machine).collect();
        self.added_to(ClusterModel::new("", machines, ghost), calls)
    }

    /// Adds the faults and the clients to a model that has its machines already. `calls` is as for
    /// [`Bounds::model`].
    pub fn added_to<N: Machine, G: Ghost<N>>(
        &self,
        mut model: ClusterModel<N, G>,
        mut calls: impl FnMut(usize, &[R]) -> Vec<N::Call>,
    ) -> ClusterModel<N, G> {
        if self.crashes > 0 {
            let can_crash = self.can_crash.unwrap_or(NodeSet::first(model.len()));
            model = model.crashes(can_crash, self.crashes);
        }
        if let Some((shapes, count)) = &self.partitions {
            model = model.partitions(shapes.clone(), *count);
        }
        for (client, script) in self.scripts.iter().enumerate() {
            let calls = calls(client, script);
            model = match self.contacts[client] {
                Some(contacts) => model.client_at(contacts, calls),
                None => model.client(calls),
            };
        }
        model
    }
}

impl<M: Calls<Request: Clone>, L> Bounds<M, M::Request, L> {
    /// As [`Bounds::model`], for a machine that makes its own [calls](call_of) of requests. The
    /// calls are numbered from 0, in the order of the scripts.
    pub fn model_of_machine<G: Ghost<Variant<M>>>(
        &self,
        ghost: G,
        machine: impl Fn(NodeId) -> M,
    ) -> ClusterModel<Variant<M>, G> {
        let calls = numbered(self.configured(machine(NodeId(0))));
        self.model(ghost, |me| self.variant(machine(me)), calls)
    }
}

/// The call with this id that a machine makes after its first boot, of a request. The id also
/// stands for the client, which makes no other request.
pub fn call_of<M: Calls>(machine: &M, id: CallId, request: M::Request) -> M::Call {
    let mut durable = M::Durable::default();
    let volatile = machine.boot(&mut durable, &mut Outbox::default());
    let ids = CallIds {
        call: id,
        client: id,
        serial: 1,
    };
    machine.call(&State { durable, volatile }, ids, request)
}

/// The argument `calls` of [`Bounds::model`] that numbers the [calls](call_of) of all scripts from
/// 0.
pub fn numbered<M: Calls<Request: Clone>>(
    machine: M,
) -> impl FnMut(usize, &[M::Request]) -> Vec<M::Call> {
    let mut ids = 0..;
    move |_, script| {
        let requests = script.iter().cloned().zip(&mut ids);
        requests
            .map(|(request, id)| call_of(&machine, id, request))
            .collect()
    }
}

impl<P: Protocol, L> BoundsOf<P, L> {
    /// As [`ClusterModel::of`], with the faults, the clients, the settings and the bug of the row.
    /// Other machines for fair suffixes have these only if each is a [variant](Self::variant).
    pub fn model_of(&self, protocol: P) -> ModelOf<P> {
        let first = self.configured(Member::new(protocol, NodeId(0), self.all()));
        let mut model = ClusterModel::of("", self.nodes, first.protocol);
        if let Some(bug) = self.bug.as_ref().filter(|bug| bug.has_code()) {
            model = model.with_bug(bug.clone());
        }
        let calls = |_, script: &[P::Call]| script.iter().cloned().map(Into::into).collect();
        self.added_to(model, calls)
    }
}

impl<M: Machine, R: Debug, L: Debug + Default> Bounds<M, R, L> {
    /// The nodes that may crash, the scripts, and the settings and limits that are not the
    /// defaults, each as a clause. The model must have been made, and has so many `clients`.
    pub(super) fn clauses(&self, clients: usize) -> Vec<String> {
        let mut scripts = Vec::new();
        for (script, contacts) in self.scripts.iter().zip(&self.contacts) {
            let requests: Vec<&dyn Debug> = script.iter().map(|request| request as _).collect();
            scripts.push(script_in_words(&requests, *contacts));
        }
        if !scripts.is_empty() && clients > scripts.len() {
            scripts.push(format!("and {} more", clients - scripts.len()));
        }
        let mut values = changed_fields(format!("{:?}", L::default()), &self.limits);
        values.extend(self.changed.get().into_iter().flatten().cloned());
        let can_crash = self.can_crash.filter(|_| self.crashes > 0);
        clauses(can_crash, &scripts, &values)
    }
}

fn script_in_words(requests: &[&dyn Debug], contacts: Option<NodeSet>) -> String {
    let mut words: Vec<String> = requests.iter().map(|one| format!("{one:?}")).collect();
    compact_together(&mut words);
    let contacts = contacts.map_or_default(|nodes| format!(" at {nodes}"));
    format!("[{}]{contacts}", words.join(", "))
}

fn clauses(can_crash: Option<NodeSet>, scripts: &[String], values: &[String]) -> Vec<String> {
    let label = if scripts.len() == 1 {
        "client"
    } else {
        "clients"
    };
    let clauses = [
        can_crash.map(|nodes| format!("only {nodes} may crash")),
        (!scripts.is_empty()).then(|| format!("{label} {}", scripts.join(", "))),
        (!values.is_empty()).then(|| values.join(", ")),
    ];
    clauses.into_iter().flatten().collect()
}

/// Each field in which `new` differs from the value that was printed as `old`, as `field = value`.
fn changed_fields(old: String, new: &dyn Debug) -> Vec<String> {
    let [old, new] = [old, format!("{new:?}")].map(|text| Node {
        durable: Some(text),
        ..Node::default()
    });
    let changes = differing_fields(&old, &new).into_iter();
    let words = changes.filter_map(|change| {
        let Edit::Replaced { new, .. } = change.edit else {
            return None;
        };
        // A value without fields goes by the name of its part. A `Protocol` is a field of `Member`.
        Some(match change.field.trim_start_matches("protocol.") {
            field if field == change.part => compact(&new),
            field => format!("{field} = {}", compact(&new)),
        })
    });
    words.collect()
}
