//! A lock with fencing tokens.

use quorate_linearizability::{Effect, Specification};

/// A lock that is free at first, is not reentrant and does not expire. Each fencing token is larger
/// than all before it, by any amount (the sequencers of Burrows, *The Chubby lock service*, OSDI
/// 2006, §2.4).
#[derive(Clone, Copy, Debug, Default)]
pub struct Lock;

/// A call of a [`Lock`], with the number of the caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum LockCall {
    /// Takes the lock if it is free.
    Acquire(usize),
    /// Frees the lock if the caller holds it.
    Release(usize),
}

/// The result of an attempt to acquire or release a [`Lock`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum LockReply {
    /// The lock was released, or acquired without a token.
    Done,
    /// The lock was acquired, with this fencing token.
    Token(u64),
    /// The call changed nothing.
    Refused,
}

impl Specification for Lock {
    type Call = LockCall;
    type Reply = LockReply;
    type Key = ();
    /// The holder, and the last token that a reply showed.
    type Part = (Option<usize>, Option<u64>);

    fn key_of(_: &LockCall) -> &() {
        &()
    }

    fn part(&self, (): &()) -> Self::Part {
        (None, None)
    }

    fn apply(&(holder, token): &Self::Part, call: &LockCall) -> (Self::Part, LockReply) {
        match *call {
            LockCall::Acquire(caller) if holder.is_none() => {
                ((Some(caller), token), LockReply::Done)
            }
            LockCall::Release(caller) if holder == Some(caller) => ((None, token), LockReply::Done),
            LockCall::Acquire(_) | LockCall::Release(_) => ((holder, token), LockReply::Refused),
        }
    }

    fn only_reads(_: &LockCall) -> bool {
        false
    }

    fn allows(part: &Self::Part, call: &LockCall, reply: Option<&LockReply>) -> Option<Self::Part> {
        match (Self::apply(part, call), reply) {
            (((Some(holder), last), LockReply::Done), Some(&LockReply::Token(token))) => {
                (last < Some(token)).then_some((Some(holder), Some(token)))
            }
            ((next, given), _) => reply.is_none_or(|reply| *reply == given).then_some(next),
        }
    }

    fn effect(call: &LockCall, reply: Option<&LockReply>) -> Effect<Self::Part> {
        match (call, reply) {
            (_, Some(LockReply::Refused)) => Effect::Reads,
            (LockCall::Acquire(caller), Some(LockReply::Token(token))) => {
                Effect::Replaces((Some(*caller), Some(*token)))
            }
            (_, _) => Effect::Updates {
                kinds: 1,
                is_blind: false,
            },
        }
    }

    fn may_lead_to(part: &Self::Part, _: u8, _: &LockCall, reply: Option<&LockReply>) -> bool {
        !matches!(reply, Some(&LockReply::Token(token)) if Some(token) <= part.1)
    }
}
