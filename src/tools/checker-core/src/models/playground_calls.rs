//! The calls that a person can make in a [playground](crate::runs::playground), beyond the scripts.
//!
//! Each is made by a new client, which makes no other call. So nobody waits for an answer, any
//! number of calls can overlap, and a guarantee to one client cannot be broken by two calls that do
//! not belong together.
//!
//! The choices are those that `ClusterModel::random_calls` generates: all of them if they are few,
//! so that a key which is written can also be read, and otherwise a sample. Without that function,
//! they are the scripted calls, provided that the model numbers its calls itself, and so can give
//! them new ids. A model may also [list](ClusterModel::playground_calls) its choices.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_machine::{CallId, Machine, NodeId, NodeSet};

use crate::models::mode::Menu;
use crate::models::random_calls::Draw;
use crate::models::{ClusterModel, DynModel};
use crate::nodes::input::NodeInput;
use crate::states::action::Action;
use crate::states::ghost::Ghost;
use crate::states::state::ModelState;
use crate::values::rng::Rng;
use crate::values::value::DynValue;

/// The most calls of new clients in one playground session. A longer history with many unknown
/// outcomes would take too long to check after each step.
const CALLS_MAX: u8 = 50;
/// The size of the sample of each client's choices. A saved run can make only calls that are
/// offered, so a change of the sample would break such files.
const SAMPLE_MAX: usize = 9;
/// The number of draws that are made to find that sample.
const SAMPLE_DRAWS: u64 = 48;
/// A client with at most so many different calls has all of them offered.
const CHOICES_MAX: usize = 24;
/// The number of draws that are made to find all those calls.
const DRAWS: u64 = 512;
/// The number of [shapes](Draw::shape) (random workload settings) among which the most varied is
/// chosen.
const SHAPES: u64 = 12;

/// The function of [`ClusterModel::playground_calls`], without its type.
pub(super) type PlaygroundCalls = Arc<dyn Fn(CallId) -> Vec<DynValue> + Send + Sync>;

/// # Calls in the playground
impl<M: Machine, G: Ghost<M>> ClusterModel<M, G> {
    /// Lists the requests that the model's playground offers, in place of a choice of its
    /// [random calls](Self::random_calls). Use it if those are too many to meet on one key. `list`
    /// gets the id of the next request, which is also a good value to write. The model's safety
    /// properties must hold for any sequence of the listed requests.
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// # state! { enum Call { Put(u64, u64), Get(u64) } }
    /// # fn example<P: Protocol<Call = Call>>(model: ModelOf<P>) -> ModelOf<P> {
    /// model.playground_calls(|id| vec![Call::Put(0, id), Call::Get(0)])
    /// # }
    /// ```
    #[must_use]
    pub fn playground_calls<C: Into<M::Call>>(
        self,
        list: impl Fn(CallId) -> Vec<C> + Send + Sync + 'static,
    ) -> Self {
        let erased = move |id: CallId| -> Vec<DynValue> {
            let calls = list(id).into_iter().map(Into::<M::Call>::into);
            calls.map(DynValue::new).collect()
        };
        self.with(|model| model.playground_calls = Some(Arc::new(erased)))
    }
}

impl Menu {
    pub(crate) fn of(model: &DynModel) -> Self {
        let scripted = || model.scripts.iter().flatten();
        let is_free = |id: &CallId| scripted().all(|call| model.ghost.call_id(call) != Some(*id));
        // As in a simulation, the ids follow the number of scripted calls.
        let first = scripted().count() as CallId + 1;
        let ids = (first..).filter(is_free).take(CALLS_MAX.into()).collect();
        let clients = 0..model.scripts.len().max(1);
        let richness = |shape: &u64| -> usize {
            let count = |client| model.sample_of(client, *shape, first).len();
            clients.clone().map(count).sum()
        };
        let shape = (0..SHAPES).max_by_key(richness).unwrap_or(0);
        let seeds_of = |client| model.seeds_of_all_calls(client, shape, first);
        let seeds = clients.clone().map(seeds_of).collect();
        // A model often ties a client to one node only to have fewer states.
        let contacts = clients.map(|client| model.of_same_kinds(model.contacts_of(client)));
        Self {
            shape,
            contacts: contacts.collect(),
            seeds,
            ids,
        }
    }

    /// The possible calls after so many were `made`, each with the nodes that take it.
    fn offers(&self, model: &DynModel, made: u8) -> BTreeMap<DynValue, NodeSet> {
        let mut offers = BTreeMap::new();
        let Some(id) = self.ids.get(usize::from(made)) else {
            return offers;
        };
        for (client, (contacts, seeds)) in self.contacts.iter().zip(&self.seeds).enumerate() {
            let mut calls = model.sample_of(client, self.shape, *id);
            let draw = |seed: &u64| model.draw_choice(client, self.shape, *id, *seed);
            calls.extend(seeds.iter().filter_map(draw));
            calls.extend(model.listed_calls(*id).into_iter().flatten());
            for call in calls {
                let nodes = offers.entry(call).or_insert(NodeSet::EMPTY);
                *nodes = nodes.union(*contacts);
            }
        }
        offers
    }
}

impl DynModel {
    /// The number of calls that new clients can still make in a playground.
    pub fn calls_left(&self, state: &ModelState) -> usize {
        let all = self.mode.menu().map_or(0, |menu| menu.ids.len());
        all.saturating_sub(state.environment.adversary.new_calls.into())
    }

    /// A call under the id that the next new client of a playground gets in `state`.
    pub fn with_next_id(&self, state: &ModelState, call: &DynValue) -> Option<DynValue> {
        let made = usize::from(state.environment.adversary.new_calls);
        Some(self.ghost.with_id(call, *self.mode.menu()?.ids.get(made)?))
    }

    /// False for a call of a new client that only a recording or a saved run may make in `state`.
    /// The call of a fair suffix keeps its id, and a random call gives way to the model's list.
    pub fn is_on_menu(&self, state: &ModelState, call: &DynValue) -> bool {
        let made = usize::from(state.environment.adversary.new_calls);
        let id = self.mode.menu().and_then(|menu| menu.ids.get(made));
        let listed = id.and_then(|id| self.listed_calls(*id));
        !self.is_call_of_fair_suffix(call) && listed.is_none_or(|listed| listed.contains(call))
    }

    /// The calls with this `id` that the model [lists](ClusterModel::playground_calls), if it has a
    /// list.
    fn listed_calls(&self, id: CallId) -> Option<Vec<DynValue>> {
        let list = self.playground_calls.as_ref()?;
        let numbered = |call: &DynValue| self.ghost.with_id(call, id);
        Some(list(id).iter().map(numbered).collect())
    }

    /// The call with this `id` that a `seed` draws for a client, if the model has random calls.
    fn draw_choice(&self, client: usize, shape: u64, id: CallId, seed: u64) -> Option<DynValue> {
        let random_calls = self.random_calls.as_ref()?;
        let call = random_calls(&mut Draw {
            rng: Rng::of_run(seed),
            shape: Rng::of_run(!shape),
            id,
            client,
            nodes: NodeSet::first(self.len()),
        });
        Some(self.ghost.with_id(&call, id))
    }

    /// A seed for each different call that a client draws, or none if they are too many.
    fn seeds_of_all_calls(&self, client: usize, shape: u64, id: CallId) -> Vec<u64> {
        let mut calls = BTreeSet::new();
        let is_new = |seed: &u64| {
            let call = self.draw_choice(client, shape, id, *seed);
            call.is_some_and(|call| calls.insert(call))
        };
        let mut seeds: Vec<u64> = (0..DRAWS).filter(is_new).take(CHOICES_MAX + 1).collect();
        if seeds.len() > CHOICES_MAX {
            seeds.clear();
        }
        seeds
    }

    /// Different calls with this `id`, like those that one of the model's clients makes.
    fn sample_of(&self, client: usize, shape: u64, id: CallId) -> BTreeSet<DynValue> {
        let mut calls = BTreeSet::new();
        if self.random_calls.is_some() {
            for seed in 0..SAMPLE_DRAWS {
                calls.extend(self.draw_choice(client, shape, id, seed));
                if calls.len() == SAMPLE_MAX {
                    break;
                }
            }
        } else if !self.liveness.reruns.is_empty() {
            // Only a model that numbers its calls itself has reruns.
            let script = self.scripts[client].iter();
            calls.extend(script.map(|call| self.ghost.with_id(call, id)));
        }
        calls
    }

    /// The nodes whose state views name the same kind, such as "coordinator", as one of `nodes`.
    fn of_same_kinds(&self, nodes: NodeSet) -> NodeSet {
        let mut by_kind: BTreeMap<String, NodeSet> = BTreeMap::new();
        for (id, node) in (0..).map(NodeId).zip(self.print_nodes(&self.booted())) {
            let kind = node.state_view.unwrap_or_default().kind().to_owned();
            by_kind.entry(kind).or_default().insert(id);
        }
        by_kind
            .into_values()
            .filter(|alike| !alike.intersection(nodes).is_empty())
            .fold(NodeSet::EMPTY, NodeSet::union)
    }

    /// In the model of a seeded bug, true for the calls that fair suffixes add to the scripts.
    pub fn is_call_of_fair_suffix(&self, call: &DynValue) -> bool {
        self.expects_violation
            && (self.liveness.reruns.contains(call) || self.liveness.new_calls.contains(call))
    }

    /// The index under which the ghost sees the new client that makes this call in `last`. The
    /// first index after the scripts is that of the client of a fair suffix.
    pub fn new_client(&self, last: &ModelState, call: &DynValue) -> usize {
        if self.is_call_of_fair_suffix(call) {
            return self.scripts.len();
        }
        self.scripts.len() + 1 + usize::from(last.environment.adversary.new_calls)
    }

    /// Offers the calls of new clients. The playground of a seeded bug also has those of its fair
    /// suffixes, since its counterexample may end with one.
    pub(crate) fn offer_new_calls(&self, last: &ModelState, visit: &mut dyn FnMut(Action)) {
        let running: NodeSet = last.running().collect();
        let mut offer = |call: &DynValue, contacts: NodeSet| {
            for node in contacts.intersection(running) {
                let call = call.clone();
                visit(Action::NewCall { node, call });
            }
        };
        if let Some(menu) = self.mode.menu() {
            for (call, contacts) in menu.offers(self, last.environment.adversary.new_calls) {
                offer(&call, contacts);
            }
        }
        if self.expects_violation {
            for call in self.liveness.reruns.iter().chain(&self.liveness.new_calls) {
                offer(call, running);
            }
        }
    }

    /// The state after [`Action::NewCall`].
    pub(crate) fn make_new_call(
        &self,
        last: &ModelState,
        node: NodeId,
        call: &DynValue,
        outcomes: &[usize],
    ) -> Option<ModelState> {
        let mut next = last.clone();
        let environment = &mut next.environment;
        let client = self.new_client(last, call);
        environment.ghost = self
            .caches
            .memo
            .on_call(&environment.ghost, client, node, call);
        if !self.is_call_of_fair_suffix(call) {
            environment.adversary.new_calls = environment.adversary.new_calls.checked_add(1)?;
        }
        let after = self.happen(&next, node, &NodeInput::Call(call), outcomes);
        Some(after.unwrap_or(next))
    }
}
