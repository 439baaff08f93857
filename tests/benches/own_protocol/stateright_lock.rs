//! The model of `src/examples/src/bin/lock.rs` for stateright alone, with the same states. It
//! checks no liveness.

use std::collections::BTreeSet;

use stateright::semantics::{ConsistencyTester, LinearizabilityTester, SequentialSpec};
use stateright::{Checker, Model, Property};

#[derive(Clone, Default, Hash, PartialEq)]
struct Tokens(usize);

impl SequentialSpec for Tokens {
    type Op = ();
    type Ret = usize;

    fn invoke(&mut self, (): &()) -> usize {
        self.0 += 1;
        self.0 - 1
    }
}

/// A step at a node, with the id of its client request if it has one.
#[derive(Clone, Copy, Debug, Hash, PartialEq, Eq, PartialOrd, Ord)]
enum Step {
    Call(usize),
    Acquire(usize, usize),
    Granted(usize, usize),
    Retry(usize),
    Expire,
    Crash,
    Restart,
}

#[derive(Clone, Default, Hash, PartialEq)]
struct State {
    granted: Vec<usize>,
    is_held: bool,
    /// Messages that were sent, and timers that are set.
    pending: BTreeSet<(usize, Step)>,
    /// The requests that each client has finished, and the node that it waits for.
    clients: [(usize, Option<usize>); 2],
    down: Option<usize>,
    has_crashed: bool,
    history: LinearizabilityTester<usize, Tokens>,
}

struct Lock;

impl Model for Lock {
    type State = State;
    type Action = (usize, Step);

    fn init_states(&self) -> Vec<State> {
        vec![State::default()]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Self::Action>) {
        for (client, contacts) in [1..2, 0..3].into_iter().enumerate() {
            if let (done @ 0..2, None) = state.clients[client] {
                actions.extend(contacts.map(|node| (node, Step::Call(2 * client + done))));
            }
        }
        actions.extend(&state.pending);
        actions.extend(state.is_held.then_some((0, Step::Expire)));
        actions.extend(
            (0..3)
                .filter(|_| !state.has_crashed)
                .map(|node| (node, Step::Crash)),
        );
        actions.retain(|(node, _)| state.down != Some(*node));
        actions.extend(state.down.map(|node| (node, Step::Restart)));
    }

    fn next_state(&self, last: &State, (node, step): Self::Action) -> Option<State> {
        let waits = |id: usize| last.clients[id / 2] == (id % 2, Some(node));
        let is_idle = match step {
            Step::Acquire(id, _) => last.is_held || last.granted.contains(&id),
            Step::Granted(id, _) => !waits(id),
            Step::Retry(id) => waits(id),
            _ => false,
        };
        let mut next = (!is_idle).then(|| last.clone())?;
        match step {
            Step::Call(id) => {
                next.clients[id / 2].1 = Some(node);
                next.history.on_invoke(id, ()).unwrap();
                next.pending
                    .extend([(0, Step::Acquire(id, node)), (node, Step::Retry(id))]);
            }
            Step::Acquire(id, from) => {
                next.pending
                    .insert((from, Step::Granted(id, last.granted.len())));
                next.granted.push(id);
                next.is_held = true;
            }
            Step::Granted(id, token) => {
                next.clients[id / 2] = (id % 2 + 1, None);
                next.history.on_return(id, token).unwrap();
            }
            Step::Retry(_) => _ = next.pending.remove(&(node, step)),
            Step::Expire => next.is_held = false,
            Step::Crash => {
                next.down = Some(node);
                next.has_crashed = true;
                next.pending
                    .retain(|(at, step)| *at != node || !matches!(step, Step::Retry(_)));
                for client in next.clients.iter_mut().filter(|client| client.1 == Some(node)) {
                    *client = (client.0 + 1, None);
                }
            }
            Step::Restart => next.down = None,
        }
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![Property::always("linearizable", |_, state: &State| {
            state.history.is_consistent()
        })]
    }
}

fn main() {
    let checker = Lock.checker().spawn_bfs().join();
    assert!(checker.discoveries().is_empty());
    println!("{} states", checker.unique_state_count());
}
