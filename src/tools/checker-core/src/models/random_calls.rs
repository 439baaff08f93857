//! Client requests (*calls*) that are generated at random (*drawn*) from a seed, in place of the
//! fixed scripts of a [simulation model](crate::runs::scaling).
//!
//! A seed stands for a numbered list of calls, of which a run makes some. Each call that it makes
//! is appended to the script of its client, and noted in the name of the model. So the name
//! `log+3-nodes-8-rounds-seed-7-calls-19` stands for an ordinary model, whose scripts have the
//! calls 0, 3 and 4 of seed 7: the last number is a set of bits, in hexadecimal. A call depends
//! only on its seed and its number, so it stays the same when shrinking removes others.

use std::sync::Arc;

use quorate_machine::{CallId, Machine, NodeSet};

use crate::error::CheckError;
use crate::models::builder::clients::gets_reply;
use crate::models::mode::{Drawn, Mode, Workload};
use crate::models::{ClusterModel, DynModel};
use crate::nodes::panics::guarded;
use crate::states::action::Action;
use crate::states::ghost::Ghost;
use crate::states::state::ModelState;
use crate::values::rng::Rng;
use crate::values::value::DynValue;

/// The length of a seed's list of calls, for each round (repetition of the workload) of the
/// simulation model.
const CALLS_PER_ROUND: u32 = 16;

/// The random generators and the context from which the function of [`ClusterModel::random_calls`]
/// builds one call.
#[derive(Clone, Debug)]
pub struct Draw {
    /// The generator of this call alone.
    pub rng: Rng,
    /// A generator that gives the same numbers for every call of one run. Use it first, to decide
    /// what the run is like: whether it has any deletions, for example, or how many keys.
    pub shape: Rng,
    /// The id of the call, which no other call of the run or of the model's scripts has. It is at
    /// most 128 above the number of scripted calls, and so is also a good value to write.
    pub id: CallId,
    /// The index of the client that makes the call.
    pub client: usize,
    /// All nodes of the simulation model.
    pub nodes: NodeSet,
}

/// The function of [`ClusterModel::random_calls`], without its type.
pub(super) type RandomCalls = Arc<dyn Fn(&mut Draw) -> DynValue + Send + Sync>;

impl Drawn {
    fn full_name(&self) -> String {
        let Self {
            name, seed, made, ..
        } = self;
        if *made == 0 {
            return name.clone();
        }
        format!("{name}-seed-{seed}-calls-{made:x}")
    }
}

/// # Random calls
impl<M: Machine, G: Ghost<M>> ClusterModel<M, G> {
    /// Lets a simulation generate the clients' requests at random, from the seed of each run. If
    /// there are scripts, every third seed still follows them, as a search does. The clients call
    /// the same nodes as before, and a model without clients gets one. The model's playground
    /// offers a choice of such calls.
    ///
    /// `draw` must depend on nothing but its argument. A model that numbers its calls itself gives
    /// the result its id. In any other, put [`Draw::id`] into the call. The model's properties must
    /// hold for whatever is drawn, and not only for its scripts.
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// # state! { enum Call { Put(u64, u64), Get(u64) } }
    /// # fn example<P: Protocol<Call = Call>>(model: ModelOf<P>) -> ModelOf<P> {
    /// // Some runs have one key, and others up to three. No value is written twice.
    /// model.random_calls(|draw| {
    ///     let keys = 1 + draw.shape.below(3);
    ///     let key = draw.rng.below(keys);
    ///     draw.rng.any_of(&[Call::Put(key, draw.id), Call::Get(key)])
    /// })
    /// # }
    /// ```
    #[must_use]
    pub fn random_calls<C: Into<M::Call>>(
        self,
        draw: impl Fn(&mut Draw) -> C + Send + Sync + 'static,
    ) -> Self {
        let erased = move |source: &mut Draw| DynValue::new(Into::<M::Call>::into(draw(source)));
        self.with(|model| model.random_calls = Some(Arc::new(erased)))
    }
}

impl DynModel {
    /// Removes the properties that the scripted calls are sometimes answered.
    pub(crate) fn drop_properties_of_calls(&mut self) {
        let scripted = self.scripts.iter().flatten();
        let names: Vec<String> = scripted.map(|call| gets_reply(call)).collect();
        self.properties
            .retain(|property| names.iter().all(|name| name != property.name));
    }

    /// Removes the scripted calls, except those that the model's prefix makes, and the properties
    /// that they are answered. The result is a simulation model whose seeds draw so many `rounds`
    /// of calls.
    pub(crate) fn clear_scripts(&mut self, rounds: usize) -> Result<(), CheckError> {
        if self.scripts.is_empty() {
            self.add_client(None, Vec::new());
        }
        self.drop_properties_of_calls();
        let drawn = Some(Drawn {
            name: self.name.clone(),
            seed: 0,
            made: 0,
            scripted: self.scripts.iter().map(Vec::len).collect(),
        });
        self.mode = Mode::Simulation(Workload { rounds, drawn });
        let clients = guarded(|| self.initial())?.environment.clients;
        for (script, client) in self.changing().scripts.iter_mut().zip(clients) {
            script.truncate(client.next as usize + usize::from(client.waiting.is_some()));
        }
        Ok(())
    }

    /// True for a simulation model whose calls a seed draws.
    pub fn draws_calls(&self) -> bool {
        self.mode.drawn().is_some()
    }

    /// True for a simulation model whose drawn calls take the place of scripted ones.
    pub fn replaces_scripts(&self) -> bool {
        self.mode
            .drawn()
            .is_some_and(|drawn| drawn.scripted.iter().any(|length| *length > 0))
    }

    /// The most calls that a seed draws for one run, if it draws any.
    pub(super) fn drawn_calls_max(&self) -> Option<usize> {
        let most = (CALLS_PER_ROUND as usize * self.mode.rounds()).min(u128::BITS as usize);
        self.draws_calls().then_some(most)
    }

    /// The actions that would make the call with this `number` in `state`, once it is drawn. Its
    /// client must have finished its script.
    pub(crate) fn drawn_calls(&self, state: &ModelState, number: u32) -> Vec<Action> {
        if self.mode.drawn().is_none() {
            return Vec::new();
        }
        let client = number as usize % self.scripts.len();
        let is_due = number < u128::BITS
            && ((number / CALLS_PER_ROUND) as usize) < self.mode.rounds()
            && state.environment.is_running()
            && self
                .call(client, state.environment.clients[client])
                .is_none();
        let contacts = self.contacts_of(client);
        let nodes = state
            .running()
            .filter(|node| is_due && contacts.contains(*node));
        nodes.map(|node| Action::Call { client, node }).collect()
    }

    /// The seed and the number of each call that was drawn, in their order.
    pub(crate) fn drawn_so_far(&self) -> impl Iterator<Item = (u64, u32)> {
        let drawn = self.mode.drawn().into_iter();
        drawn.flat_map(|drawn| numbers(drawn.made).map(|number| (drawn.seed, number)))
    }

    /// The model as it was before any call was drawn.
    pub(crate) fn without_drawn_calls(&self) -> Self {
        let mut model = self.clone();
        for (_, number) in self.drawn_so_far() {
            model.forget_call(number);
        }
        model
    }

    /// Appends the call with this `number` of a `seed` to the script of its client. The numbers
    /// must ascend from call to call.
    pub(crate) fn draw_call(&mut self, seed: u64, number: u32) {
        let nodes = NodeSet::first(self.len());
        let (Some(drawn), Some(random_calls)) = (self.mode.drawn_mut(), &self.random_calls) else {
            return;
        };
        drawn.seed = seed;
        drawn.made |= 1 << number;
        self.name = drawn.full_name();
        // The ids of each four calls descend, since no protocol may rely on their order.
        let id = drawn.scripted.iter().sum::<usize>() as CallId + CallId::from(number ^ 3) + 1;
        let client = number as usize % self.scripts.len();
        // The schedule of the run has the generator of `seed` itself.
        let shape = Rng::of_run(!seed);
        let rng = Rng::of_run(shape.clone().below(1 << 31) << 32 | id);
        let call = random_calls(&mut Draw {
            rng,
            shape,
            id,
            client,
            nodes,
        });
        self.scripts[client].push(self.ghost.with_id(&call, id));
        // The cached copy for fair suffixes has the old scripts.
        self.caches.for_fair_suffixes.take();
    }

    /// Undoes [`DynModel::draw_call`] for the last call of its client.
    pub(crate) fn forget_call(&mut self, number: u32) {
        if let Some(drawn) = self.mode.drawn_mut() {
            drawn.made &= !(1 << number);
            self.name = drawn.full_name();
            let client = number as usize % self.scripts.len();
            self.scripts[client].pop();
            self.caches.for_fair_suffixes.take();
        }
    }

    /// Draws the calls that the end of a name lists, such as `-seed-7-calls-19`. Returns `None` if
    /// the text has another form, or the model draws no calls.
    pub(crate) fn with_calls_named(mut self, end: &str) -> Option<Self> {
        if end.is_empty() {
            return Some(self);
        }
        let (seed, made) = end.strip_prefix("-seed-")?.split_once("-calls-")?;
        let seed = seed.parse().ok()?;
        for number in numbers(u128::from_str_radix(made, 16).ok()?) {
            self.draw_call(seed, number);
        }
        self.draws_calls().then_some(self)
    }
}

/// The members of a set of bits, in ascending order.
fn numbers(bits: u128) -> impl Iterator<Item = u32> {
    (0..u128::BITS).filter(move |number| bits >> number & 1 == 1)
}
