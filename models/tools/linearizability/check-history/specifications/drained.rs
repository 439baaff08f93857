//! A FIFO queue that clients also drain, as at the end of Jepsen's queue tests.

use std::hash::Hash;
use std::marker::PhantomData;

use quorate_linearizability::{Effect, OperationOf, Specification};

use super::collections::{Queue, QueueCall, places, places_of};
use super::treap::Treap;

/// A [`Queue`] in which some dequeues are the steps of a *drain*: a loop that dequeues until it
/// finds the queue empty. A drain is not atomic, and the history has only the times of the whole
/// loop. Give each step the call and return time of the whole loop; this specification keeps the
/// steps of a drain in order.
#[derive(Clone, Copy, Debug, Default)]
pub struct DrainedQueue<V>(pub PhantomData<V>);

/// The position of a dequeue within a drain.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DrainStep {
    /// A number that no other drain has.
    pub drain: usize,
    /// The rank of the dequeue in its drain. Dequeues of equal rank may come in any order.
    pub index: usize,
}

/// A call of a [`DrainedQueue`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct DrainedCall<V> {
    /// The enqueue or dequeue. Each step of a drain is a dequeue.
    pub call: QueueCall<V>,
    /// The position of the call in its drain, or none for a call that stands alone.
    pub step: Option<DrainStep>,
}

/// The state of a [`DrainedQueue`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct DrainedState<V: Clone + Ord + Hash> {
    queue: <Queue<V> as Specification>::Part,
    /// The latest step of each drain that has begun.
    progress: Treap<DrainStep>,
}

impl<V: Clone + Ord + Hash> DrainedState<V> {
    /// The new value of `progress` after `step`, or none if a later step of the same drain has
    /// already been taken. Steps may be skipped, because the search for an explanation leaves
    /// operations out.
    fn progress_after(&self, step: Option<DrainStep>) -> Option<Treap<DrainStep>> {
        let Some(step) = step else {
            return Some(self.progress.clone());
        };
        let end = DrainStep {
            index: usize::MAX,
            ..step
        };
        match self.progress.last_up_to(&end) {
            Some(latest) if latest.drain == step.drain => {
                (latest.index <= step.index).then(|| self.progress.without(latest).with(&step))
            }
            _ => Some(self.progress.with(&step)),
        }
    }
}

impl<V: Clone + Ord + Hash> Specification for DrainedQueue<V> {
    type Call = DrainedCall<V>;
    type Reply = Option<V>;
    type Key = ();
    type Part = DrainedState<V>;
    const UNHASHED_BYTES: usize = Queue::<V>::UNHASHED_BYTES;

    fn key_of(_: &Self::Call) -> &() {
        &()
    }

    fn part(&self, (): &()) -> Self::Part {
        DrainedState {
            queue: Queue(PhantomData).part(&()),
            progress: Treap::EMPTY,
        }
    }

    fn apply(state: &Self::Part, call: &Self::Call) -> (Self::Part, Option<V>) {
        let (queue, reply) = Queue::apply(&state.queue, &call.call);
        let progress = state.progress_after(call.step);
        let progress = progress.unwrap_or_else(|| state.progress.clone());
        (DrainedState { queue, progress }, reply)
    }

    fn only_reads(_: &Self::Call) -> bool {
        false
    }

    fn allows(
        state: &Self::Part,
        call: &Self::Call,
        reply: Option<&Option<V>>,
    ) -> Option<Self::Part> {
        Some(DrainedState {
            queue: Queue::allows(&state.queue, &call.call, reply)?,
            progress: state.progress_after(call.step)?,
        })
    }

    fn effect(call: &Self::Call, reply: Option<&Option<V>>) -> Effect<Self::Part> {
        if call.step.is_none() && Queue::effect(&call.call, reply) == Effect::Reads {
            Effect::Reads
        } else {
            Effect::ANY
        }
    }

    fn precedences(
        &self,
        all: &[OperationOf<'_, Self>],
        required: &[bool],
        before: &mut dyn FnMut(usize, usize),
    ) {
        let plain: Vec<_> = all
            .iter()
            .map(|one| one.with(&one.call.call, one.reply))
            .collect();
        Queue(PhantomData).precedences(&plain, required, before);

        let enqueues = places(all.iter().map(|one| one.call.call.enqueued()));
        let only_enqueue_of = |dequeue: usize| {
            let element = all[dequeue].reply?.as_ref()?;
            match places_of(&enqueues, element) {
                [only] => Some(*only),
                _ => None,
            }
        };
        let mut steps: Vec<_> = all
            .iter()
            .enumerate()
            .filter(|(at, one)| required[*at] && one.call.call == QueueCall::Dequeue)
            .filter_map(|(at, one)| Some((one.call.step?, at)))
            .collect();
        steps.sort_unstable();
        // The times of a drain's steps are all equal, so they do not order concurrent enqueues. The
        // search would learn of a wrong choice only at the drain, long after making it.
        let sources = steps
            .iter()
            .filter_map(|&(step, at)| Some((step, only_enqueue_of(at)?)))
            .collect();
        for chain in [steps, sources] {
            // Each fact is reported in both directions along the chain, because the search
            // propagates times of calls forwards and deadlines backwards.
            for pair in chain.windows(2).chain(chain.windows(2).rev()) {
                let (first, earlier) = pair[0];
                let (second, later) = pair[1];
                if first.drain == second.drain && first.index < second.index {
                    before(earlier, later);
                }
            }
        }
    }
}
