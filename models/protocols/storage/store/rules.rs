//! The [trials](crate::trials) of a deployed member. A trial gives inputs to a copy of a member, in
//! every reachable state, and checks the reaction.
//!
//! A follower tracks each call that it forwards to the leader in a numbered *slot*. The calls that
//! use one slot get increasing serial numbers.

use quorate_storage::store::server::{SLOTS, Server};
use quorate_storage::store::{
    COMMANDS_MAX, Call, Event, KEY_BYTES_MAX, KEYS_MAX, Leader, Message, Operation, Phase,
    REQUESTS_MAX, Record, Refusal, RequestId, Role, Status, Store, Term, Timer, VALUE_BYTES_MAX,
    Work, Write,
};
use quorate_values::transaction::Batch;

use crate::prelude::*;
use crate::trials::{CALL_ID, Entry, OUTSIDER, Trial, sessions_of};

/// A key that no script writes.
const NEW: &str = "new";
/// A slot for forwarded calls that no script uses.
const FREE_SLOT: u16 = SLOTS - 1;

fn others(node: &Trial<Server>) -> NodeSet {
    let Server(store) = node.machine();
    store.members.difference(store.me.into())
}

fn as_leader(node: &Trial<Server>) -> Option<&Leader> {
    match &node.state.volatile.role {
        Role::Leader(leader) => Some(leader),
        Role::Follower { .. } | Role::Candidate { .. } => None,
    }
}

fn next_term(node: &Trial<Server>) -> Term {
    Term(node.state.durable.term.0 + 1)
}

/// A copy of the node after it has received the first heartbeat from `leader` in the next term.
fn following(node: &Trial<Server>, leader: NodeId) -> Trial<Server> {
    let term = next_term(node);
    let mut follower = node.clone();
    follower.receive(leader, Message::Heartbeat { term });
    follower
}

fn get(call_id: CallId, key: &str) -> Call {
    let key = key.into();
    Call::Get { call_id, key }
}

fn put(key: &str, value: &str) -> Call {
    Call::Put {
        call_id: CALL_ID,
        key: key.into(),
        value: value.into(),
    }
}

fn command(since: u64, operation: Operation) -> Call {
    Call::Command {
        call_id: CALL_ID,
        request_id: RequestId {
            since,
            ..RequestId::new(CALL_ID, 1)
        },
        operation,
    }
}

fn refused(call_id: CallId, refusal: Refusal) -> Event {
    Event::Refused { call_id, refusal }
}

fn commit(term: Term, key: &str, write: Write) -> Message {
    let key = key.into();
    Message::Commit { term, key, write }
}

fn prepare(term: Term, key: &str, write: Write) -> Message {
    Message::Prepare {
        term,
        number: 0,
        key: key.into(),
        write,
    }
}

fn inquire(term: Term, key: &str) -> Message {
    Message::Inquire {
        term,
        number: 0,
        key: key.into(),
    }
}

fn some_write() -> Write {
    Write::new(1, "value".into())
}

/// Checks which calls are refused. Only a leader is tried, because other members forward a call
/// without checking it.
pub(super) fn refuses_exactly(node: &Trial<Server>) -> bool {
    if as_leader(node).is_none() {
        return true;
    }
    let judges =
        |is_too_long, call| node.refuses_iff(is_too_long, call, refused(CALL_ID, Refusal::TooLong));
    let entries = Entry::around(KEY_BYTES_MAX, VALUE_BYTES_MAX);
    let checks_lengths = entries.iter().all(|entry| {
        let swap = |expected: Option<&str>, new: &str| Call::CompareAndSwap {
            call_id: CALL_ID,
            key: entry.key.clone(),
            expected: expected.map(String::from),
            new: new.into(),
        };
        let mut of_key = entry.writes_of_key().into_iter();
        let mut of_value = entry.writes_of_value().into_iter();
        judges(entry.is_key_too_long, get(CALL_ID, &entry.key))
            && judges(entry.is_too_long, put(&entry.key, &entry.value))
            && judges(entry.is_too_long, swap(None, &entry.value))
            && judges(entry.is_too_long, swap(Some(&entry.value), ""))
            && of_key.all(|write| judges(entry.is_key_too_long, command(0, write)))
            && of_value.all(|write| judges(entry.is_too_long, command(0, write)))
    });
    let batch = Operation::Batch(Batch {
        now: 0,
        is_time_trusted: true,
        is_logged: true,
        transactions: Vec::new().into(),
    });
    checks_lengths && judges(true, command(0, batch))
}

/// True if a full node refuses the next call as busy. Filling a node takes a thousand steps, so
/// this is tried only at a new leader, and at n1 before the first term.
pub(super) fn is_busy_when_full(node: &Trial<Server>) -> bool {
    let busy = |call_id| refused(call_id, Refusal::Busy);
    let of_one_key = |call_id| get(call_id, NEW);
    let with_id = |call_id| Call::Command {
        call_id,
        request_id: RequestId::new(call_id, 1),
        operation: Operation::Delete { key: NEW.into() },
    };
    let of_own_key = |call_id: CallId| get(call_id, &call_id.to_string());
    if let Some(leader) = as_leader(node) {
        return leader.next > 0
            || node.is_full_after(REQUESTS_MAX, of_one_key, busy)
                && node.is_full_after(COMMANDS_MAX, with_id, busy)
                && node.is_full_after(KEYS_MAX, of_own_key, busy);
    }
    let is_fresh = node.state.durable.term == Term(0) && node.state.volatile.pending.is_empty();
    !is_fresh
        || node.machine().0.me != NodeId(1)
        || node.is_full_after(SLOTS.into(), of_one_key, busy)
}

pub(super) fn ignores_invalid_messages(node: &Trial<Server>) -> bool {
    let Server(store) = node.machine();
    let heartbeat = || Message::Heartbeat {
        term: next_term(node),
    };
    let no_member = node.with_machine(Server(Store {
        me: OUTSIDER,
        ..*store
    }));
    let checks_senders = node.ignores(OUTSIDER, heartbeat())
        && node.ignores(store.me, heartbeat())
        && no_member.ignores(store.me, heartbeat());
    let Some(peer) = others(node).iter().next() else {
        return checks_senders;
    };
    let term = node.state.durable.term;
    let forward = |term, slot| Message::Forward {
        term,
        slot,
        serial: 1,
        call: get(CALL_ID, NEW),
    };
    checks_senders
        && node.ignores(peer, forward(term, FREE_SLOT)) == as_leader(node).is_none()
        && node.ignores(peer, forward(term, SLOTS))
        && node.ignores(peer, forward(next_term(node), FREE_SLOT))
        && node.ignores(OUTSIDER, forward(term, FREE_SLOT))
        && takes_only_new_answers(node, peer)
        && counts_only_replies_of_its_term(node, peer)
        && checks_requests(&following(node, peer), peer, term)
        && as_leader(node).is_none_or(|leader| {
            // A term has only one leader, so a leader ignores the requests of another leader of its
            // term.
            let mut work = leader.work.iter();
            ignores_requests_of(node, peer, term)
                && node.ignores(peer, Message::Heartbeat { term })
                && node.ignores(peer, commit(term, NEW, some_write()))
                && work.all(|(key, work)| counts_only_valid_replies(node, peer, key, work))
        })
}

/// True if a slot accepts an answer only in the current term, and only with a new serial number.
fn takes_only_new_answers(node: &Trial<Server>, peer: NodeId) -> bool {
    let term = node.state.durable.term;
    let answer = |term, serial| Message::Answer {
        term,
        slot: 0,
        serial,
        event: Event::Done { call_id: CALL_ID },
    };
    let last = node.state.volatile.serials.get(&0).copied();
    let next = last.unwrap_or(0) + 1;
    last.is_none_or(|last| node.ignores(peer, answer(term, last)))
        && node.ignores(peer, answer(next_term(node), next))
        && node.ignores(OUTSIDER, answer(term, next))
        && !node.ignores(peer, answer(term, next))
        // Serial numbers restart under the next leader.
        && !following(node, peer).ignores(peer, answer(next_term(node), 1))
}

/// True if a pre-vote counts only at a member that has requested it in this term, and the reply to
/// a heartbeat counts only at the leader of the reply's term.
fn counts_only_replies_of_its_term(node: &Trial<Server>, peer: NodeId) -> bool {
    let earlier = node.state.durable.term;
    let term = next_term(node);
    let follower = following(node, peer);
    let mut asking = follower.clone();
    asking.fire(Timer::Election);
    let mut leader = asking.clone();
    let elected = Term(term.0 + 1);
    for message in [Message::PreVote { term }, Message::Vote { term: elected }] {
        for voter in others(node) {
            leader.receive(voter, message.clone());
        }
    }
    follower.ignores(peer, Message::PreVote { term })
        && follower.ignores(peer, Message::HeartbeatReply { term })
        && asking.ignores(peer, Message::PreVote { term: earlier })
        && asking.ignores(OUTSIDER, Message::PreVote { term })
        && leader.ignores(peer, Message::HeartbeatReply { term })
        && !leader.ignores(peer, Message::HeartbeatReply { term: elected })
}

/// True if the node answers a heartbeat of an earlier term with its own term, and does not follow
/// the sender.
fn rejects_heartbeat(node: &Trial<Server>, leader: NodeId, earlier: Term) -> bool {
    let term = node.state.durable.term;
    let mut after = node.clone();
    let reaction = after.receive(leader, Message::Heartbeat { term: earlier });
    after.state == node.state
        && reaction.started.is_empty()
        && reaction.sent == [(leader, Message::HeartbeatReply { term })]
}

/// True if the node ignores the requests of this leader in this term.
fn ignores_requests_of(node: &Trial<Server>, leader: NodeId, term: Term) -> bool {
    node.ignores(leader, inquire(term, NEW))
        && node.ignores(leader, prepare(term, NEW, some_write()))
}

/// True if a follower accepts exactly those requests of its leader that stay within the limits.
fn checks_requests(node: &Trial<Server>, leader: NodeId, earlier: Term) -> bool {
    let term = node.state.durable.term;
    let judges = |is_invalid: bool, key: &str, write: Write| {
        node.ignores(leader, prepare(term, key, write.clone())) == is_invalid
            && node.ignores(leader, commit(term, key, write.clone())) == is_invalid
            && node.ignores(leader, commit(earlier, key, write)) == is_invalid
    };
    let entries = Entry::around(KEY_BYTES_MAX, VALUE_BYTES_MAX);
    let checks_lengths = entries.into_iter().all(|entry| {
        node.ignores(leader, inquire(term, &entry.key)) == entry.is_key_too_long
            && judges(entry.is_too_long, &entry.key, Write::new(1, entry.value))
    });
    let clients_max = node.machine().0.clients_max;
    let with_sessions = |clients| Write {
        sessions: sessions_of(clients),
        ..some_write()
    };
    let mut deposed = others(node).difference(leader.into()).iter();
    checks_lengths
        && judges(false, NEW, with_sessions(clients_max))
        && judges(true, NEW, with_sessions(clients_max + 1))
        && ignores_requests_of(node, leader, earlier)
        && rejects_heartbeat(node, leader, earlier)
        && deposed.all(|other| node.ignores(other, commit(earlier, NEW, some_write())))
}

/// True if the leader's `work` on a key ignores replies of another term, request number or phase,
/// and replies with an invalid record.
fn counts_only_valid_replies(node: &Trial<Server>, peer: NodeId, key: &str, work: &Work) -> bool {
    let term = node.state.durable.term;
    let report = |term, number, record| Message::Report {
        term,
        number,
        key: key.into(),
        record,
    };
    let prepared = |term, number| Message::Prepared {
        term,
        number,
        key: key.into(),
    };
    let earlier = Term(term.0 - 1);
    let too_long = Write::new(1, "v".repeat(VALUE_BYTES_MAX + 1));
    let of_later_term = Record::prepared(next_term(node), some_write());
    let invalid = [
        report(earlier, work.number, None),
        prepared(earlier, work.number),
        report(term, work.number + 1, None),
        prepared(term, work.number + 1),
        report(term, work.number, Some(of_later_term)),
        report(term, work.number, Some(Record::prepared(term, too_long))),
        match work.phase {
            Phase::Inquiring { .. } => prepared(term, work.number),
            Phase::Preparing { .. } => report(term, work.number, None),
        },
    ];
    invalid.into_iter().all(|reply| node.ignores(peer, reply))
}

/// True if exactly the timers that the node needs are set, and the node ignores other timers.
pub(super) fn has_its_timers(node: &Trial<Server>) -> bool {
    let volatile = &node.state.volatile;
    let (of_role, of_other_role) = match as_leader(node) {
        Some(_) => (Timer::Heartbeat, Timer::Election),
        None => (Timer::Election, Timer::Heartbeat),
    };
    let knows_leader = matches!(volatile.role, Role::Follower { leader: Some(_) });
    let mut expected = BTreeSet::from([of_role]);
    if as_leader(node).is_some() {
        expected.insert(Timer::QuorumCheck);
    }
    let doublings = volatile.growth.doublings;
    if 0 < doublings {
        expected.insert(Timer::Shrink);
    }
    if volatile.growth.is_extended {
        expected.retain(|timer| !matches!(timer, Timer::Election | Timer::QuorumCheck));
        expected.insert(Timer::Extension { doublings });
    }
    for slot in volatile.pending.keys() {
        expected.insert(Timer::GiveUp(*slot));
        // A member that has lost its leader does not cancel the resend timer, so the timer may
        // still be set.
        if knows_leader || node.timers.contains(&Timer::Resend(*slot)) {
            expected.insert(Timer::Resend(*slot));
        }
    }
    node.timers == expected
        && node.ignores_timer(of_other_role)
        && (as_leader(node).is_some() || node.ignores_timer(Timer::QuorumCheck))
        && node.ignores_timer(Timer::GiveUp(FREE_SLOT))
        && (volatile.growth.is_extended || node.ignores_timer(Timer::Extension { doublings }))
        && holds_off_elections(node)
}

/// True if a leader keeps sending heartbeats, and if a heartbeat and a vote each restart the
/// election timeout. Otherwise members would depose a healthy leader.
fn holds_off_elections(node: &Trial<Server>) -> bool {
    if as_leader(node).is_some() {
        let term = node.state.durable.term;
        let mut reaction = node.clone().fire(Timer::Heartbeat);
        reaction
            .sent
            .retain(|(_, message)| *message == Message::Heartbeat { term });
        return reaction.receivers() == others(node) && reaction.started == [Timer::Heartbeat];
    }
    let term = next_term(node);
    others(node).iter().all(|peer| {
        let messages = [Message::Heartbeat { term }, Message::RequestVote { term }];
        messages.into_iter().all(|message| {
            let reaction = node.clone().receive(peer, message);
            reaction.started.contains(&Timer::Election)
        })
    })
}

/// Checks the outcome that a failed call reports. The calls tried are a get and a put, both for a
/// new key and for each key with work in progress.
pub(super) fn tells_outcomes(node: &Trial<Server>) -> bool {
    let Some(peer) = others(node).iter().next() else {
        return true;
    };
    let with_work = as_leader(node).into_iter().flat_map(|it| it.work.keys());
    with_work.map(String::as_str).chain([NEW]).all(|key| {
        tells_outcome(node, peer, &get(CALL_ID, key)) && tells_outcome(node, peer, &put(key, "A"))
    })
}

fn tells_outcome(node: &Trial<Server>, next_leader: NodeId, call: &Call) -> bool {
    let is_its_forward =
        |sent: &(_, _)| matches!(&sent.1, Message::Forward { call: it, .. } if it == call);
    let term = next_term(node);
    let mut called = node.clone();
    let was_forwarded = called.call(call.clone()).sent.iter().any(is_its_forward);
    let may_take_effect = was_forwarded && matches!(call, Call::Put { .. });
    let failure = [if may_take_effect {
        Event::Unknown { call_id: CALL_ID }
    } else {
        refused(CALL_ID, Refusal::NotLeader { leader: None })
    }];
    let mut deposed = called
        .clone()
        .receive(next_leader, Message::Heartbeat { term });
    deposed
        .events
        .retain(|event| event.call_id() == Some(CALL_ID));
    let is_forwarded_again = deposed.sent.iter().any(is_its_forward);
    if as_leader(node).is_some() {
        return deposed.events == failure;
    }
    let mut pending = called.state.volatile.pending.iter();
    let Some((&slot, _)) = pending.find(|(_, (pending, _))| pending == call) else {
        return false;
    };
    let survives_the_term = if may_take_effect {
        deposed.events == failure && !is_forwarded_again
    } else {
        deposed.events.is_empty() && is_forwarded_again
    };
    survives_the_term && called.clone().fire(Timer::GiveUp(slot)).events == failure
}

/// True if a follower stores a committed record of an earlier term that its leader sends, and if a
/// leader sends its committed record of a key exactly when a forwarded command has an expired
/// request id.
pub(super) fn catches_up(node: &Trial<Server>) -> bool {
    let Some(peer) = others(node).iter().next() else {
        return true;
    };
    let term = node.state.durable.term;
    let mut follower = following(node, peer);
    follower.receive(peer, commit(term, NEW, some_write()));
    let decided = Record::prepared(term, some_write()).committed();
    if follower.state.durable.records.get(NEW) != Some(&decided) {
        return false;
    }
    let Some(leader) = as_leader(node) else {
        return true;
    };
    node.state.durable.records.iter().all(|(key, record)| {
        // The leader must have committed each of its decisions on its own disk, or it would have
        // nothing to send.
        let is_decided = record.term == term && !leader.work.contains_key(key);
        if is_decided && record.status != Status::Committed {
            return false;
        }
        let forgotten = record.sessions.forgotten();
        let decision = (peer, commit(record.term, key, record.write()));
        (0..=forgotten).all(|since| {
            let call = command(since, Operation::Delete { key: key.clone() });
            let forward = Message::Forward {
                term,
                slot: FREE_SLOT,
                serial: 1,
                call,
            };
            let is_due = since < forgotten && record.status == Status::Committed;
            node.clone().receive(peer, forward).sent.contains(&decision) == is_due
        })
    })
}

/// True if a leader finds and commits the newest record of a key before it writes that key.
///
/// The trial gives the leader a record of an earlier term, and then a put of that key. The leader
/// must not build on its own record, since a newer one may exist. Nor may it build on a prepared
/// record that other members report, since that record may still be lost. This is a trial because
/// no world that can be searched completely has enough terms and writes to show all of this.
pub(super) fn recovers_before_it_writes(node: &Trial<Server>) -> bool {
    let others = others(node);
    if as_leader(node).is_none() || others.is_empty() {
        return true;
    }
    let term = node.state.durable.term;
    let earlier = Term(term.0 - 1);
    let mut node = node.clone();
    let own = Record::prepared(earlier, some_write()).committed();
    node.state.durable.records.insert(NEW.into(), own);
    let reaction = node.call(put(NEW, "A"));
    let Some(&(_, Message::Inquire { number, .. })) = reaction.sent.first() else {
        return false;
    };
    let unfinished = Write::new(2, "unfinished".into());
    let report = Message::Report {
        term,
        number,
        key: NEW.into(),
        record: Some(Record::prepared(earlier, unfinished.clone())),
    };
    let prepared_again = Message::Prepare {
        term,
        number: number + 1,
        key: NEW.into(),
        write: unfinished.clone(),
    };
    let acknowledgement = Message::Prepared {
        term,
        number: number + 1,
        key: NEW.into(),
    };
    let mut leads_to = |reply: Message, request: Message| {
        let reactions = others.iter().map(|from| node.receive(from, reply.clone()));
        let sent: Vec<_> = reactions.flat_map(|reaction| reaction.sent).collect();
        others
            .iter()
            .all(|to| sent.contains(&(to, request.clone())))
    };
    leads_to(report, prepared_again) && leads_to(acknowledgement, commit(term, NEW, unfinished))
}
