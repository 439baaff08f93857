//! Seeded bugs of the epidemic algorithms. Most are shortcuts that the paper warns against.

use quorate_checker::variant::Mutation;
use quorate_machine::protocol::{Member, Numbered};
use quorate_machine::{Coins, Input, NodeId, Outbox, Output, State, handle};
use quorate_papers::epidemics::{Call, Epidemics, Message, Timer, ValueOf, Volatile};

type Site = Member<Epidemics>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Bug {
    NoAntiEntropy,
    NoDeathCertificate,
    CertificateDiscarded,
    LastArrivalWins,
    EqualTimestamps,
    SlowClock,
    FixedPartner,
    NoFeedback,
    DatabaseInMemory,
    FirstPartOnly,
}

impl Mutation<Site> for Bug {
    fn boot(
        &self,
        correct: &dyn Fn(&mut ValueOf, &mut Outbox<Site>) -> Volatile,
        durable: &mut ValueOf,
        out: &mut Outbox<Site>,
    ) -> Volatile {
        if *self == Self::DatabaseInMemory {
            durable.clear();
        }
        correct(durable, out)
    }

    fn modify_input(
        &self,
        correct: &Site,
        state: &mut State<Site>,
        input: Input<Site>,
        out: &mut Outbox<Site>,
    ) -> Option<Input<Site>> {
        match (self, &input) {
            (Self::NoAntiEntropy, Input::Timer(Timer::AntiEntropy)) => return None,
            (Self::FixedPartner, Input::Timer(_)) => {
                let mut loaded = Coins::given(&[0]).outbox();
                handle(correct, state, input, &mut loaded);
                loaded.drain().for_each(|output| out.push(output));
                return None;
            }
            // Without the old entry, the site takes the earliest timestamp that there is.
            (Self::SlowClock, Input::Call(Numbered(_, Call::Update(key, _)))) => {
                state.durable.remove(key);
            }
            (Self::NoFeedback, Input::Message { message, .. }) => {
                if matches!(message, Message::AlreadyKnown(..)) {
                    return None;
                }
            }
            (Self::FirstPartOnly, Input::Message { message, .. }) => {
                if matches!(message, Message::Taken(_)) {
                    return None;
                }
            }
            (Self::LastArrivalWins, Input::Message { message, .. }) => {
                if let Message::Rumor(key, entry) = message
                    && state.durable.get(key) != Some(entry)
                {
                    state.durable.remove(key);
                }
            }
            _ => {}
        }
        Some(input)
    }

    fn modify_output(
        &self,
        _: &Site,
        _: &State<Site>,
        state: &mut State<Site>,
        outputs: Vec<Output<Site>>,
    ) -> Vec<Output<Site>> {
        let database = &mut state.durable;
        let hot = &mut state.volatile.hot;
        if *self == Self::NoDeathCertificate {
            database.retain(|_, entry| entry.v.is_some());
            hot.retain(|key| database.contains_key(key));
        } else if *self == Self::CertificateDiscarded {
            database.retain(|key, entry| entry.v.is_some() || hot.contains(key));
        } else if *self == Self::EqualTimestamps {
            for (key, entry) in &database.clone() {
                let mut entry = entry.clone();
                entry.t.site = NodeId(0);
                database.insert(key.clone(), entry);
            }
        }
        outputs
    }
}
