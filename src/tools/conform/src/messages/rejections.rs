//! Tells which rejections confirm a part of the leader's log.
//!
//! A rejection may name an index. In some libraries it is only a hint where to go on, and in others
//! the leader counts it. So it is no claim in itself, and is never refused. A leader may count it
//! if the follower has received the log up to there, in requests that it could accept.

use foldhash::HashMap;

use super::leaders::Leaders;
use super::run::{Body, Event, Message, Place, Run, Term, slot};
use super::traffic::Traffic;

/// Each rejection that confirms its index, with the first line that does.
pub(super) type Confirming = HashMap<Message, Place>;

/// The index up to which a follower may have a leader's log, before and after its latest request.
#[derive(Default)]
struct Held {
    before: u64,
    after: u64,
}

pub(super) fn confirming(run: &Run, traffic: &Traffic, leaders: &Leaders) -> Confirming {
    let mut confirming = Confirming::default();
    for node in run.all() {
        // If its requests may lack lines, a follower is believed, as it is with a success.
        let has_gap = traffic.gap(node).is_some();
        let mut terms: HashMap<Term, Held> = HashMap::default();
        // The greatest length that its log can have had.
        let mut reach = leaders.bootstrap_end;
        let unlogged = traffic.unlogged[slot(node)].iter();
        let unlogged = unlogged.map(|(message, place)| (*place, Event::Sent(*message)));
        for (place, event) in run.node(node).events.iter().copied().chain(unlogged) {
            let Some(message) = event.message() else {
                let last = event.disk().and_then(|disk| disk.last);
                reach = reach.max(last.map_or(0, |last| last.index));
                continue;
            };
            let held = terms.entry(message.term).or_default();
            let (first, last) = match (matches!(event, Event::Sent(_)), message.body) {
                (false, Body::Entries { last, previous }) => (previous, last),
                (false, Body::Snapshot(last)) => (0, last),
                (true, Body::Acknowledgement(index)) => {
                    held.before = held.before.max(index);
                    held.after = held.after.max(index);
                    reach = reach.max(index);
                    continue;
                }
                // The latest request is the one that it rejects.
                (true, Body::Rejection(index)) if index <= held.before || has_gap => {
                    confirming.entry(message).or_insert(place);
                    continue;
                }
                (true, Body::Rejection(_)) => {
                    held.after = held.before;
                    continue;
                }
                (true, Body::Request(own)) => {
                    reach = reach.max(own.index);
                    continue;
                }
                (true, Body::Entries { last, .. }) => {
                    reach = reach.max(last);
                    continue;
                }
                _ => continue,
            };
            held.before = held.after;
            let inherited = leaders.by_term[&message.term].base.index;
            if first <= held.after.max(inherited.min(reach)) {
                held.after = held.after.max(last);
                reach = reach.max(last);
            }
        }
    }
    confirming
}
