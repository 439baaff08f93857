//! The meaning of the sites' databases, messages and replies in the terms of `epidemics.spec`.

use quorate_checker::refinement::{StateRef, Step};
use quorate_machine::NodeId;
use quorate_machine::protocol::{Answer, Member, Numbered};
use quorate_papers::epidemics::{Call, Entry, Epidemics, Key, Message, Timestamp};
use quorate_prover::{Abstraction, Refinement, Trusted, Value, View, encoded, hashed, pair};
pub use quorate_specs::EPIDEMICS as SPECIFICATION;

type Site = Member<Epidemics>;

/// Returns the check that each step of a site refines the specification.
pub(super) fn refinement() -> Refinement<Database> {
    Refinement::new(&SPECIFICATION, |step: &Step<'_, Site>| {
        let write = match step.call {
            Some(Numbered(_, Call::Update(key, value))) => Some([hashed(key), hashed(value)]),
            Some(Numbered(_, Call::Read(_))) | None => None,
        };
        [Database { write }]
    })
    .allow_untaken_actions()
}

/// The abstraction of one site. Which rumors are hot matters only for liveness.
#[derive(Debug, Hash)]
pub(super) struct Database {
    /// The key and the value that the step's client request writes. The specification is told of no
    /// other request, so an old value cannot pass for an update by getting a new timestamp.
    write: Option<[Value; 2]>,
}

impl Abstraction for Database {
    type Machine = Site;

    /// Taken on trust: the abstraction of a step knows only that step's client request.
    const TRUSTED: &'static [Trusted] = &[Trusted::Name("client_writes")];

    fn state(&self, state: &StateRef<'_, Site>, view: &mut View<'_>) {
        for (key, entry) in state.durable {
            view.local("latest", (hashed(key), rank(entry.t)));
            view.local("stores", (hashed(key), hashed(&entry.v)));
            add_entry(key, entry, view);
        }
    }

    fn message(&self, _: NodeId, _: NodeId, message: &Message, view: &mut View<'_>) {
        match message {
            Message::Rumor(key, entry) => add_entry(key, entry, view),
            Message::Push(entries) | Message::Pulled(entries) | Message::Part(entries) => {
                for (key, entry) in entries {
                    add_entry(key, entry, view);
                }
            }
            Message::AlreadyKnown(..) | Message::Taken(_) => {}
        }
    }

    /// A site replies in the step of the client request. An update must then be stored as it was
    /// asked for.
    fn event(
        &self,
        Numbered(_, answer): &Numbered<Answer<Option<String>>>,
        step: &Step<'_, Site>,
        view: &mut View<'_>,
    ) {
        let (Answer::Reply(reply), Some(Numbered(_, call))) = (answer, step.call) else {
            return;
        };
        let (Call::Update(key, _) | Call::Read(key)) = call;
        let latest = step.after.durable.get(key).map_or(0, |entry| rank(entry.t));
        view.fact("replied", (step.node, hashed(key), latest, hashed(reply)));
        if let Call::Update(_, value) = call {
            view.fact("entry", (hashed(key), latest, hashed(value)));
        }
    }

    fn relation(&self, name: &str, arguments: &[Value]) -> Option<bool> {
        (name == "client_writes").then(|| self.write.is_some_and(|write| write == arguments))
    }

    fn function(&self, name: &str, arguments: &[Value]) -> Option<Value> {
        match (name, arguments) {
            ("nil", []) => Some(hashed(&None::<String>)),
            ("site", [timestamp]) => Some(timestamp & Value::from(u64::MAX)),
            _ => None,
        }
    }
}

fn rank(timestamp: Timestamp) -> Value {
    encoded(
        "timestamp",
        pair(timestamp.count, timestamp.site.0),
        &timestamp,
    )
}

fn add_entry(key: &Key, entry: &Entry, view: &mut View<'_>) {
    view.fact("entry", (hashed(key), rank(entry.t), hashed(&entry.v)));
}
