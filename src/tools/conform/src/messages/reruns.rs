//! Notices that a test has appended a second run to the files of its first.
//!
//! Such files look like one run in which all nodes lose all that they have. So each node must start
//! as it first did, no message may pass from before those starts to after them, and the elections
//! must then begin again.

use foldhash::HashSet;

use super::run::{Body, Event, Message, Node, Place, Position, Run, Term, slot};

type Lines<'a> = &'a [(Place, Event)];

/// The `Start` of some node with which a second run seems to begin. Unless the logs are refused as
/// one run, that takes a term which no leader could have in the same run.
pub(super) fn second_run(run: &Run, is_refused: bool) -> Option<Place> {
    let starts: Vec<_> = run.nodes.iter().map(fresh_starts).collect();
    if !is_refused && !starts.iter().flatten().any(|(_, relapses)| *relapses) {
        return None;
    }
    [true, false].into_iter().find_map(|prefers_relapse| {
        let mut parts: [Vec<Lines<'_>>; 2] = Default::default();
        for (node, starts) in run.nodes.iter().zip(&starts) {
            let relapse = starts
                .iter()
                .find(|(_, relapses)| *relapses && prefers_relapse);
            let cut = match relapse.or(starts.first()) {
                Some((at, _)) => *at,
                None if node.events.is_empty() => 0,
                None => return None,
            };
            let (first, second) = node.events.split_at(cut);
            parts[0].push(first);
            parts[1].push(second);
        }
        let (start, _) = parts[1].iter().find_map(|lines| lines.first())?;
        let [first, second] = [Outline::of(run, &parts[0])?, Outline::of(run, &parts[1])?];
        let is_again = second.election.1 == first.election.1
            && second.election.0 <= first.last_leader
            && (is_refused || second.first_leader <= first.last_leader);
        is_again.then_some(*start)
    })
}

/// True if the files may hold several runs, although [`second_run`] cannot tell where one begins.
pub(super) fn is_possible(run: &Run) -> bool {
    let starts: Vec<_> = run.nodes.iter().map(fresh_starts).collect();
    let restarted = starts.iter().filter(|starts| !starts.is_empty()).count();
    restarted >= run.members.majority() && starts.iter().flatten().any(|(_, relapses)| *relapses)
}

/// The later `Start` lines that tell nothing else than the first, by their offsets. Each comes with
/// true if the node then falls back to an earlier term.
fn fresh_starts(node: &Node) -> Vec<(usize, bool)> {
    let first = node.events.iter().find_map(|(_, event)| event.disk());
    let mut starts: Vec<(usize, bool)> = Vec::new();
    let mut highest = Term::NONE;
    // True from such a `Start` until the node's next claim.
    let mut is_silent = false;
    for (at, (_, event)) in node.events.iter().enumerate() {
        if let Some(disk) = event.disk() {
            let is_later = at > 1 || at == 1 && node.events[0].1.disk().is_some();
            is_silent = is_later && (!disk.is_told() || Some(disk) == first);
            starts.extend(is_silent.then_some((at, false)));
        } else if let Event::Sent(Message { term, body, .. }) = *event
            && !matches!(body, Body::Other | Body::Rejection(_))
        {
            if std::mem::take(&mut is_silent)
                && let Some(start) = starts.last_mut()
            {
                start.1 = term < highest || term == highest && matches!(body, Body::Request(_));
            }
            highest = highest.max(term);
        }
    }
    starts
}

/// What some lines of each node show of a whole run.
struct Outline {
    /// The first term with a candidate, and the oldest log with which one asks there.
    election: (Term, Position),
    first_leader: Term,
    last_leader: Term,
}

impl Outline {
    /// Fails if the lines have no leader, or receive what they do not send.
    fn of(run: &Run, lines: &[Lines<'_>]) -> Option<Self> {
        let events = || lines.iter().copied().flatten().map(|(_, event)| event);
        let sent = |event: &Event| event.message().filter(|_| matches!(event, Event::Sent(_)));
        let sent: HashSet<Message> = events().filter_map(sent).collect();
        let is_explained = |message: Message| {
            sent.contains(&message) || run.nodes[slot(message.from)].events.is_empty()
        };
        let messages = || events().filter_map(Event::message);
        messages().all(is_explained).then_some(())?;
        let requests = messages().filter_map(|message| {
            let Body::Request(last) = message.body else {
                return None;
            };
            Some((message.term, last))
        });
        let leaders = || messages().filter_map(|one| one.leader_index().map(|_| one.term));
        Some(Self {
            election: requests.min()?,
            first_leader: leaders().min()?,
            last_leader: leaders().max()?,
        })
    }
}
