//! Sequential consistency: Lamport, *How to Make a Multiprocessor Computer That Correctly Executes
//! Multiprocess Programs*, IEEE Transactions on Computers C-28(9), 1979.

use std::collections::HashSet;

use quorate_machine::Map;

use quorate_checker::histories::{self, Operation, RegisterCall, RegisterReply};

/// The calls on the one key of a world, and their replies.
pub type Calls = histories::History<RegisterCall<Option<String>>, RegisterReply<Option<String>>>;
type OneCall<'a> = Operation<'a, RegisterCall<Option<String>>, RegisterReply<Option<String>>>;

/// True if the calls are sequentially consistent: there is one order of them in which every get
/// returns the latest put, and the calls of each client keep their order. The order must contain
/// every call that returned. A put of unknown outcome may take effect at any time, or never.
/// `client_of` gives the client of each operation id.
pub fn is_sequential(calls: &Calls, client_of: &Map<u32, u64>) -> bool {
    let mut sessions: Vec<(Option<u64>, Vec<OneCall<'_>>)> = Vec::new();
    for operation in calls.operations() {
        let client = client_of.get(&operation.id.0).copied().unwrap_or_default();
        // A call without a reply has no place in its client's order: it is a session of its own.
        let client = operation.reply.map(|_| client);
        let mut known = sessions.iter_mut();
        match known.find(|(of, _)| client.is_some() && *of == client) {
            Some((_, session)) => session.push(operation),
            None => sessions.push((client, vec![operation])),
        }
    }
    let mut seen = HashSet::new();
    let mut waiting = vec![(vec![0_usize; sessions.len()], None::<String>)];
    while let Some((at, value)) = waiting.pop() {
        let mut ends = sessions.iter().zip(&at);
        if ends.all(|((client, session), at)| client.is_none() || *at == session.len()) {
            return true;
        }
        for (place, (_, session)) in sessions.iter().enumerate() {
            let Some(next) = session.get(at[place]) else {
                continue;
            };
            let after = match (next.call, next.reply) {
                (RegisterCall::Get, Some(RegisterReply::Value(found))) if *found != value => {
                    continue;
                }
                (RegisterCall::Get, _) => value.clone(),
                (RegisterCall::Put(put), _) => put.clone(),
            };
            let mut now = at.clone();
            now[place] += 1;
            if seen.insert((now.clone(), after.clone())) {
                waiting.push((now, after));
            }
        }
    }
    false
}
