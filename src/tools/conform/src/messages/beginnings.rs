//! Finds the nodes that were running before their logs begin.

use foldhash::HashSet;

use super::run::{Body, Disk, Event, Gap, Message, Node, Place, Position, Run, Source, Term};

/// The first line of a node, and the disk that it tells of if it is a `Start`.
fn first_line(node: &Node) -> Option<(Place, Option<Disk>)> {
    // A node may name its voters before it says that it starts.
    let mut events = node.events.iter();
    let (place, event) = events.find(|(_, event)| !matches!(event, Event::Voters(_)))?;
    Some((*place, event.disk()))
}

/// Notes a gap for each such node. `messages` are in the order of their terms.
pub(super) fn note_late(run: &Run, messages: &[(Message, Source)], gaps: &mut [Option<Gap>]) {
    let messages = || messages.iter().map(|(message, _)| message);
    let is_request = |message: &&Message| matches!(message.body, Body::Request(_));
    let is_leaders = |message: &&Message| message.leader_index().is_some();
    let first_election = messages().find(is_request);
    let election_term = first_election.map_or(Term::MAX, |request| request.term);
    let leader_term = messages().find(is_leaders).map_or(Term::MAX, |m| m.term);
    let is_in_office = leader_term < election_term;
    let shows_birth = !is_in_office
        && first_election.is_some_and(|request| request.body == Body::Request(Position::default()));

    // Without any `Start`, logs are whole only if they show the birth and all later elections.
    if shows_birth && !run.events().any(|(_, event)| event.disk().is_some()) {
        let candidate = |message: &Message| (message.term, message.from);
        let asked: HashSet<_> = messages().filter(is_request).map(candidate).collect();
        let mut leaders = messages().filter(is_leaders).map(candidate);
        if leaders.all(|leader| asked.contains(&leader))
            && gaps
                .iter()
                .all(|gap| matches!(gap, None | Some(Gap::NoLines)))
            && run.nodes.iter().all(|node| node.first_seq <= Some(1))
        {
            return;
        }
    }

    // A first `Start` is a restart if the disk has a term of the run itself.
    let first_term = Some(election_term.min(leader_term));
    let is_late = |disk: Option<Disk>| {
        disk.is_none_or(|disk| disk.term.max(disk.last.map(|last| last.term)) >= first_term)
    };
    let firsts: Vec<_> = run.nodes.iter().map(first_line).collect();
    let is_under_way = !shows_birth
        && (is_in_office && !run.has_sole_voter()
            || firsts.iter().flatten().any(|(_, disk)| is_late(*disk)));
    for (first, gap) in firsts.into_iter().zip(gaps) {
        let Some((place, disk)) = first else { continue };
        let is_empty = disk.and_then(|disk| disk.last) == Some(Position::default());
        if is_late(disk) || is_under_way && !is_empty {
            gap.get_or_insert(Gap::LateBeginning(place));
        }
    }
}
