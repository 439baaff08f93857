//! One independent part of an object, such as a key of a store, together with the operations on it.
//! The types of the specification are erased here, so that the search is compiled only once.

use std::hash::{BuildHasher, Hash, Hasher};

use foldhash::fast::FixedState;
use hashbrown::HashTable;

use crate::history::OperationId;
use crate::specification::{Effect, OperationOf, Specification};

/// The index of a state. Interned states are equal if and only if their indices are.
pub(crate) type State = usize;

/// The slot that holds the state which results from the operation being tried.
pub(crate) const NEXT: State = 0;
/// A second slot, for temporary states that are not worth interning.
pub(crate) const SCRATCH: State = 1;
pub(crate) const INITIAL: State = 2;
/// The time of return of an operation of unknown outcome.
pub(crate) const NEVER: usize = usize::MAX;

/// The id and times of an operation, which do not depend on the types of the specification.
#[derive(Clone, Copy)]
pub(crate) struct Span {
    pub(crate) id: OperationId,
    pub(crate) called: usize,
    pub(crate) returned: usize,
    pub(crate) has_reply: bool,
    pub(crate) pipeline: Option<usize>,
}

/// A [`Specification`] applied to operations, which are named by their index in the order of calls.
pub(crate) trait Object {
    fn len(&self) -> usize;
    fn span(&self, operation: usize) -> Span;
    /// Applies `operation` to the state `from`, and writes the result into the slot `into`. Returns
    /// false if the operation cannot give its recorded reply in that state.
    fn step(&mut self, from: State, operation: usize, into: State) -> bool;
    fn same(&self, one: State, other: State) -> bool;
    /// Interns the state in [`NEXT`].
    fn intern(&mut self) -> State;
    fn reads(&self, operation: usize) -> bool;
    fn effect(&mut self, operation: usize) -> Effect<State>;
    /// The representative of the operations that have the same call and reply as this one.
    fn class(&mut self, operation: usize) -> usize;
    /// True if `operation` can give its reply in `state` or, if it has none, changes `state`.
    fn may_see(&self, state: State, operation: usize) -> bool;
    /// The memory of the interned states.
    fn bytes(&self) -> usize;
    /// Frees all states but the initial one.
    fn reset(&mut self);
}

pub(crate) struct Typed<'a, S: Specification> {
    specification: &'a S,
    operations: &'a [OperationOf<'a, S>],
    states: Vec<S::Part>,
    interned: HashTable<(u64, State)>,
    classes: HashTable<(u64, usize)>,
    heap_bytes: usize,
}

impl<'a, S: Specification> Typed<'a, S> {
    /// The object for the operations of one part. `operations` must not be empty.
    pub(crate) fn new(specification: &'a S, operations: &'a [OperationOf<'a, S>]) -> Self {
        let capacity = operations.len().min(24);
        let mut states = Vec::with_capacity(INITIAL + 1 + capacity);
        states.resize(INITIAL, specification.part(S::key_of(operations[0].call)));
        let interned = HashTable::with_capacity(capacity);
        let classes = HashTable::new();
        let mut typed = Self {
            specification,
            operations,
            states,
            interned,
            classes,
            heap_bytes: 0,
        };
        typed.intern();
        typed
    }
}

impl<S: Specification> Object for Typed<'_, S> {
    fn len(&self) -> usize {
        self.operations.len()
    }

    fn span(&self, operation: usize) -> Span {
        let operation = &self.operations[operation];
        Span {
            id: operation.id,
            called: operation.called_at.min(NEVER - 1),
            returned: operation.returned_at.map_or(NEVER, |at| at.min(NEVER - 1)),
            has_reply: operation.reply.is_some(),
            pipeline: operation.pipeline,
        }
    }

    fn step(&mut self, from: State, operation: usize, into: State) -> bool {
        let operation = &self.operations[operation];
        let next = S::allows(&self.states[from], operation.call, operation.reply);
        next.map(|next| self.states[into] = next).is_some()
    }

    fn same(&self, one: State, other: State) -> bool {
        self.states[one] == self.states[other]
    }

    fn intern(&mut self) -> State {
        let mut hasher = Counting(FixedState::default().build_hasher(), 0);
        self.states[NEXT].hash(&mut hasher);
        let states = &self.states;
        let new = self.states.len();
        let is_equal = |known: State| states[known] == states[NEXT];
        let state = find_or_insert(&mut self.interned, hasher.finish(), new, &is_equal);
        if state == new {
            self.states.push(self.states[NEXT].clone());
            // The hashed bytes understate the size of the state, since they leave out pointers,
            // spare capacity and the allocator's headers.
            self.heap_bytes += 2 * hasher.1 + 32;
        }
        state
    }

    fn reads(&self, operation: usize) -> bool {
        let operation = &self.operations[operation];
        matches!(S::effect(operation.call, operation.reply), Effect::Reads)
    }

    fn effect(&mut self, operation: usize) -> Effect<State> {
        let operation = self.operations[operation];
        let mut intern = |state| {
            self.states[NEXT] = state;
            self.intern()
        };
        match S::effect(operation.call, operation.reply) {
            Effect::Reads => Effect::Reads,
            Effect::Overwrites(state) => Effect::Overwrites(intern(state)),
            Effect::Replaces(state) => Effect::Replaces(intern(state)),
            Effect::Updates => Effect::Updates,
        }
    }

    fn class(&mut self, operation: usize) -> usize {
        let all = self.operations;
        let own = self.operations[operation];
        let hash = FixedState::default().hash_one((own.call, own.reply.is_some()));
        let is_equal = |known: usize| {
            all[known].call == own.call && all[known].reply.is_some() == own.reply.is_some()
        };
        let first = find_or_insert(&mut self.classes, hash, operation, &is_equal);
        // Replies have no hash, so the table ignores their content. If the reply differs from the
        // representative's, the operation gets a class of its own, which is always sound.
        if all[first].reply == own.reply {
            first
        } else {
            operation
        }
    }

    fn may_see(&self, state: State, operation: usize) -> bool {
        let state = &self.states[state];
        let operation = &self.operations[operation];
        let next = S::allows(state, operation.call, operation.reply);
        next.is_some_and(|next| operation.reply.is_some() || next != *state)
    }

    fn bytes(&self) -> usize {
        self.heap_bytes
            + self.states.capacity() * size_of::<S::Part>()
            + self.interned.allocation_size()
    }

    fn reset(&mut self) {
        *self = Self::new(self.specification, self.operations);
    }
}

fn find_or_insert(
    table: &mut HashTable<(u64, usize)>,
    hash: u64,
    new: usize,
    is_equal: &dyn Fn(usize) -> bool,
) -> usize {
    let entry = table.entry(
        hash,
        |known| known.0 == hash && is_equal(known.1),
        |known| known.0,
    );
    entry.or_insert((hash, new)).get().1
}

/// A hasher that counts the bytes it is given. The count estimates the size of a state of any type.
struct Counting<H>(H, usize);

impl<H: Hasher> Hasher for Counting<H> {
    fn write(&mut self, bytes: &[u8]) {
        self.1 += bytes.len();
        self.0.write(bytes);
    }

    fn finish(&self) -> u64 {
        self.0.finish()
    }
}
