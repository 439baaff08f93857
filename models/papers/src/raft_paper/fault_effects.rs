//! The typical effects of faults, which the models that are named after a fault must reach.

use super::properties::{Model, applied, leads};
use crate::faults::{crashed, sometimes_cut_off};

pub(super) fn restarting_a_leader(model: Model) -> Model {
    model.sometimes("a leader restarts with its committed entry", |state| {
        let servers = || state.running().map(|(_, server)| server);
        let mut committed = servers().flat_map(applied);
        // Only a crash ends a leadership within its term.
        servers().count() == state.nodes().len()
            && committed.any(|entry| {
                servers().all(|server| {
                    !leads(server)
                        && server.durable.current_term == entry.term
                        && server.durable.log.iter().any(|own| own == entry)
                })
            })
    })
}

pub(super) fn replacing_a_crashed_leader(model: Model) -> Model {
    let name = "a leader crashes with an entry that nobody else has, and another is elected";
    model.sometimes(name, |state| {
        let servers = || state.running().map(|(_, server)| server);
        crashed(state).any(|(_, old)| {
            !old.log.is_empty()
                && servers().all(|server| server.durable.log.is_empty())
                && servers().any(|new| leads(new) && new.durable.current_term > old.current_term)
        })
    })
}

pub(super) fn committing_an_old_entry(model: Model) -> Model {
    let name = "a leader crashes, and its successor commits its entry beneath a new one";
    model.sometimes(name, |state| {
        let leaders = || state.running().filter(|(_, server)| leads(server));
        let has_crashed = |term| {
            let mut of_term = crashed(state).filter(|(_, old)| old.current_term == term);
            of_term.any(|(id, old)| old.voted_for == Some(id) && !old.log.is_empty())
        };
        leaders().any(|(_, new)| match applied(new)[..] {
            [old, own] => old.term < own.term && has_crashed(old.term),
            _ => false,
        })
    })
}

pub(super) fn replacing_a_cut_off_leader(model: Model) -> Model {
    let name = "a leader is cut off, and its successor commits an entry";
    sometimes_cut_off(model, name, |state, cut_off| {
        let leaders = || state.running().filter(|(_, server)| leads(server));
        leaders().any(|(id, old)| {
            id == cut_off
                && leaders()
                    .flat_map(|(_, new)| applied(new))
                    .any(|entry| entry.term > old.durable.current_term)
        })
    })
}
