//! Draws a member of the strong store: its role and term, its records, and the calls that it works
//! on. The note of a record, such as `v2/t1`, has its version and the term that prepared it.

use quorate_checker::picture::{Drawn, Picture, Tile};
use quorate_checker::variant::Variant;
use quorate_common_models::picture::operation;
use quorate_storage::expired::Expired;
use quorate_storage::store::server::Server;
use quorate_storage::store::{
    Action, Call, Durable, Operation, Phase, Purpose, Role, Status, Store, Volatile, Work,
};

use crate::picture::{captioned, fact_about, in_memory, reading, request_ids, tally, written};

pub(super) fn draw(member: &Drawn<'_, Variant<Store>>) -> Picture {
    of_node(member.durable, member.volatile)
}

/// The picture of a member of the core protocol. `volatile` is `None` while the member is down.
pub(crate) fn of_node(durable: &Durable, volatile: Option<&Volatile>) -> Picture {
    of_member(durable, volatile.map(|it| (&it.role, &it.expired)), [])
}

/// The picture of a served member, which also holds pre-votes and forwards calls.
pub(super) fn of_server(member: &Drawn<'_, Variant<Server>>) -> Picture {
    let Some(memory) = member.volatile else {
        return of_member(member.durable, None, []);
    };
    let doublings = memory.growth.doublings;
    let facts = [
        fact_about("pre-votes", memory.pre_votes),
        (doublings > 0).then(|| format!("timeout ×{}", 2_u64.saturating_pow(doublings))),
    ];
    let picture = of_member(member.durable, Some((&memory.role, &memory.expired)), facts);
    // A leader's own calls are drawn as its pending work.
    let is_leader = matches!(memory.role, Role::Leader(_));
    let calls = memory.pending.values().filter(|_| !is_leader);
    let calls = calls
        .map(|(call, is_sent)| of_call(call).note(if *is_sent { "forwarded" } else { "unsent" }));
    let slots = memory
        .slots
        .iter()
        .filter(|((node, _), _)| *node != member.id);
    let slots = slots.map(|((node, _), call)| Tile::new(format!("{node}#{}", call.serial)));
    picture
        .row_if_any("holds", calls)
        .row_if_any("received", slots)
}

fn of_member(
    durable: &Durable,
    memory: Option<(&Role, &Expired)>,
    further_facts: impl IntoIterator<Item = Option<String>>,
) -> Picture {
    let role = memory.map(|(role, _)| role);
    let facts = [
        role.map(|role| match role {
            Role::Follower { leader: None } => "follower".to_owned(),
            Role::Follower { leader: Some(it) } => format!("follows {it}"),
            Role::Candidate { .. } => "candidate".to_owned(),
            Role::Leader(_) => "leader".to_owned(),
        }),
        Some(format!("term {}", durable.term.0)),
        durable.vote.map(|vote| format!("voted {vote}")),
    ];
    let records = |status| {
        let records = durable.records.iter();
        let records = records.filter(move |(_, record)| record.status == status);
        records.map(move |(key, record)| {
            written(key, record.value.as_deref())
                .note(format!("v{}/{:?}", record.version, record.term))
                .settled(status == Status::Committed)
        })
    };
    let ids = durable.records.values();
    let ids = ids.flat_map(|record| request_ids(&record.sessions));
    let expired = memory.and_then(|(_, expired)| in_memory(expired));
    let mut picture = captioned(facts.into_iter().chain(further_facts));
    picture = picture
        .row_if_any("committed", records(Status::Committed))
        .row_if_any("prepared", records(Status::Prepared))
        .row_if_any("ids", ids.chain(expired));
    let Some(Role::Leader(leader)) = role else {
        return picture;
    };
    let pending = leader
        .work
        .iter()
        .flat_map(|(key, work)| of_work(key, work));
    picture.row_if_any("pending", pending)
}

/// The requests for one key, each with the members that have answered in the current round.
fn of_work(key: &str, work: &Work) -> Vec<Tile> {
    let progress = match work.phase {
        Phase::Inquiring { answered, .. } => tally("heard", answered),
        Phase::Preparing { prepared, purpose } => match purpose {
            Purpose::Finish => tally("finishing", prepared),
            Purpose::Request => tally("acks", prepared),
        },
    };
    let tiles = work.requests.iter().enumerate().map(|(place, request)| {
        let tile = match &request.action {
            Action::Get => reading(key, None),
            Action::Put(value) => written(key, Some(value)),
            Action::CompareAndSwap { expected, new } => swap(key, expected.as_deref(), new),
            Action::Once { operation: it, .. } | Action::Apply(it) => Tile::new(operation(it)),
        };
        let is_queued = place >= work.group;
        tile.note(if is_queued { "queued" } else { &progress })
    });
    tiles.collect()
}

fn of_call(call: &Call) -> Tile {
    match call {
        Call::Get { key, .. } => reading(key, None),
        Call::Put { key, value, .. } => written(key, Some(value)),
        Call::CompareAndSwap {
            key, expected, new, ..
        } => swap(key, expected.as_deref(), new),
        Call::Command { operation: it, .. } | Call::Apply { operation: it, .. } => {
            Tile::new(operation(it))
        }
    }
}

fn swap(key: &str, expected: Option<&str>, new: &str) -> Tile {
    Tile::new(operation(&Operation::CompareAndSwap {
        key: key.to_owned(),
        expected: expected.map(str::to_owned),
        new: new.to_owned(),
    }))
}
