//! The messages that can no longer have an effect, and that a model therefore drops.

use quorate_checker::calls::MachineOf;
use quorate_checker::state::{Envelope, NodeState};
use quorate_papers::raft::{Message, Raft, Role, Term};

type Server = NodeState<MachineOf<Raft>>;

fn term_of(server: &Server) -> Term {
    server.durable().map_or(0, |durable| durable.current_term)
}

fn role_of(server: &Server) -> Option<&Role> {
    server.up().map(|state| &state.volatile.role)
}

/// True if the sender of this request no longer needs a response. Even a rejection can tell the
/// sender of a later term, so a request matters until its sender has reached the last term of the
/// model.
pub(super) fn for_sender(sent: &Envelope<'_, Message>, sender: &Server, last_term: Term) -> bool {
    match *sent.message {
        Message::RequestVote { term, .. } => {
            let is_candidate = matches!(role_of(sender), Some(Role::Candidate(_)));
            term_of(sender) == last_term && (term < last_term || !is_candidate)
        }
        Message::AppendEntries { .. } => term_of(sender) == last_term,
        Message::RequestVoteResult { .. } | Message::AppendEntriesResult { .. } => true,
    }
}

/// True if the message will never change its receiver.
pub(super) fn for_receiver(sent: &Envelope<'_, Message>, receiver: &Server) -> bool {
    if sent.message.term() != term_of(receiver) {
        return sent.message.term() < term_of(receiver);
    }
    match (sent.message, role_of(receiver)) {
        (Message::RequestVote { .. }, _) => receiver
            .durable()
            .is_some_and(|durable| durable.voted_for.is_some()),
        (Message::AppendEntries { .. }, _) => false,
        (Message::RequestVoteResult { vote_granted, .. }, Some(Role::Candidate(votes))) => {
            !vote_granted || votes.contains(sent.from)
        }
        (Message::AppendEntriesResult { index, .. }, Some(Role::Leader(leader))) => {
            *index <= leader.followers[&sent.from].match_index
        }
        (Message::RequestVoteResult { .. } | Message::AppendEntriesResult { .. }, _) => true,
    }
}
