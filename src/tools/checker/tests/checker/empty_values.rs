//! Messages, timers and calls without content. They add nothing to a hash, so two inputs of
//! different kinds must not be told apart by their content alone.

use std::marker::PhantomData;

use quorate_checker::brute_force;
use quorate_checker::prefix::N0;
use quorate_checker::prelude::*;
use quorate_checker::tooling::DynModel;
use quorate_checker::value::fingerprint;
use quorate_machine::Value;

use crate::engines::check_and_compare;

/// Requires the same counts from brute force, which remembers no step, from the plain definition
/// with remembered steps, and from both searches.
#[track_caller]
fn count_states(model: impl Into<DynModel>) -> usize {
    let model: DynModel = model.into();
    let plain = brute_force::count(model.clone());
    let expected = (plain.unique, plain.generated);
    let report = check_and_compare("test", model.clone()).unwrap();
    assert_eq!((report.unique, report.generated), expected, "{model:?}");
    plain.unique
}

state! {
    /// n0 sends a heartbeat at each tick, and the others note that they have heard it.
    struct Heartbeats;
    enum Beat { Heartbeat }
    enum Clock { Tick, Unused }
}

impl Protocol for Heartbeats {
    type Call = ();
    type Reply = ();
    type Message = Beat;
    type Timer = Clock;
    type Durable = ();
    type Volatile = bool;

    fn on_start(&self, node: &mut Node<Self>) {
        node.set_timer(Clock::Tick);
    }

    fn on_call(&self, _: &mut Node<Self>, _: CallId, (): ()) {}

    fn on_message(&self, node: &mut Node<Self>, _: NodeId, _: Beat) {
        node.volatile = true;
    }

    fn on_timer(&self, node: &mut Node<Self>, _: Clock) {
        if node.id == N0 {
            node.broadcast(Beat::Heartbeat);
        }
        node.set_timer(Clock::Tick);
    }
}

#[test]
fn a_heartbeat_is_not_taken_for_a_timer() {
    let model = || ClusterModel::of("heartbeats", 3, Heartbeats);
    assert_eq!(count_states(model()), 5);
    const UNHEARD: &str = "n2 hears nothing";
    let model = model().always(of_nodes(UNHEARD), |nodes| {
        nodes[2].up().is_none_or(|node| !node.volatile)
    });
    model.assert_violates(UNHEARD);
}

state! {
    /// At each tick, a node that knows the rumour tells it to a random peer.
    struct Rumour;
}

impl Protocol for Rumour {
    type Call = ();
    type Reply = ();
    type Message = ();
    type Timer = Clock;
    type Durable = ();
    type Volatile = ();

    fn on_call(&self, node: &mut Node<Self>, id: CallId, (): ()) {
        node.set_timer(Clock::Tick);
        node.reply(id, ());
    }

    fn on_message(&self, node: &mut Node<Self>, _: NodeId, (): ()) {
        node.set_timer(Clock::Tick);
    }

    fn on_timer(&self, node: &mut Node<Self>, _: Clock) {
        let peers: Vec<NodeId> = node
            .members
            .iter()
            .filter(|peer| *peer != node.id)
            .collect();
        let peer = peers[node.choose(peers.len())];
        node.send(peer, ());
        node.set_timer(Clock::Tick);
    }
}

#[test]
fn gossip_without_content_is_symmetric() {
    let model = || ClusterModel::of("rumour", 3, Rumour).client([()]);
    let reduced = model().symmetric(NodeSet::first(3)).report().unwrap();
    assert_eq!(reduced.mismatch, None);
    assert!(reduced.unique < count_states(model()));
}

/// A type of inputs, with all its values.
trait Alphabet: Value {
    const ALL: &[Self];
}

impl Alphabet for () {
    const ALL: &[Self] = &[()];
}

/// The values are those of the first nodes' ids, and of the first variants of any enum.
impl Alphabet for u64 {
    const ALL: &[Self] = &[0, 1, 2];
}

/// A machine whose behaviour is a hash of its seed, its state and its input. The type parameters
/// are those of its calls, its messages and its timers.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Terse<C, M, T> {
    seed: u64,
    types: PhantomData<(C, M, T)>,
}

impl<C: Alphabet, M: Alphabet, T: Alphabet> Terse<C, M, T> {
    fn react(&self, mood: &mut bool, input: impl std::hash::Hash, out: &mut Outbox<Self>) {
        let before = *mood;
        let draw = |label: &str, count: usize| {
            let hash = fingerprint(&(self.seed, label, before, &input));
            usize::try_from(hash % count as u64).unwrap()
        };
        *mood = draw("mood", 2) == 0;
        if draw("talks", 3) == 0 {
            let to = NodeId(draw("to", 3) as u64);
            out.send(to, M::ALL[draw("says", M::ALL.len())].clone());
        }
        if draw("sets", 4) == 0 {
            out.set_timer(T::ALL[draw("timer", T::ALL.len())].clone());
        }
    }
}

impl<C: Alphabet, M: Alphabet, T: Alphabet> Machine for Terse<C, M, T> {
    type Call = C;
    type Message = M;
    type Timer = T;
    type Event = ();
    type Durable = ();
    type Volatile = bool;

    fn boot(&self, (): &mut (), out: &mut Outbox<Self>) -> bool {
        let mut mood = false;
        self.react(&mut mood, "boot", out);
        mood
    }

    fn on_call(&self, state: &mut State<Self>, call: C, out: &mut Outbox<Self>) {
        self.react(&mut state.volatile, ("call", call), out);
    }

    fn on_message(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        message: M,
        out: &mut Outbox<Self>,
    ) {
        self.react(&mut state.volatile, ("message", from, message), out);
    }

    fn on_timer(&self, state: &mut State<Self>, timer: T, out: &mut Outbox<Self>) {
        self.react(&mut state.volatile, ("timer", timer), out);
    }

    fn delay(&self, _: &T) -> Range<Duration> {
        Duration::ZERO..Duration::from_millis(1)
    }
}

/// Compares the searches in the small ones among some random models.
fn compare_random_models<C: Alphabet, M: Alphabet, T: Alphabet>() {
    let mut states = 0;
    for seed in 0..40 {
        let machine = |me: u64| Terse::<C, M, T> {
            seed: 3 * seed + me,
            types: PhantomData,
        };
        let model = ClusterModel::new(&format!("{seed}"), (0..3).map(machine).collect(), NoGhost)
            .client([C::ALL[0].clone()])
            .crashes(0..3, 1);
        if brute_force::states_up_to(&model, 2_000).is_some() {
            states += count_states(model);
        }
    }
    assert!(states > 1_000, "only {states} states were compared");
}

#[test]
fn all_searches_agree_on_random_machines_with_empty_inputs() {
    compare_random_models::<(), (), ()>();
    compare_random_models::<u64, (), u64>();
    compare_random_models::<(), u64, ()>();
}
