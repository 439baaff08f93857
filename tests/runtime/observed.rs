//! A caller whose events are counted, so that tests can tell which retries and refusals took place.

use std::sync::{Arc, Mutex};

use quorate_protocols::clients::service::{Event, Refusal, Tenant};
use quorate_server::caller::{Caller, CallerEvent, Client, Policy};
use quorate_server::settings::Cluster;

/// The events of a caller since its start.
#[derive(Clone, Debug, Default)]
pub(crate) struct Counts {
    pub(crate) retries: u64,
    /// Calls that were refused because their tenant had used up its share.
    pub(crate) shed: u64,
    /// Retries that were refused because the retry budget was empty.
    pub(crate) refused_no_budget: u64,
    /// The states that the circuit breaker entered, in order.
    pub(crate) breaker: Vec<Breaker>,
}

/// The state of a circuit breaker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Breaker {
    Open,
    HalfOpen,
    Closed,
}

impl Counts {
    fn count(&mut self, event: &CallerEvent) {
        match event {
            Event::Attempted { again: true, .. } => self.retries += 1,
            Event::Refused { refusal, .. } => {
                self.shed += u64::from(*refusal == Refusal::Shed);
                self.refused_no_budget += u64::from(*refusal == Refusal::NoRetryBudget);
            }
            Event::Opened { .. } => self.breaker.push(Breaker::Open),
            Event::Cooled { .. } => self.breaker.push(Breaker::HalfOpen),
            Event::Closed { .. } => self.breaker.push(Breaker::Closed),
            _ => {}
        }
    }
}

pub(crate) struct ObservedCaller {
    caller: Caller,
    counts: Arc<Mutex<Counts>>,
}

impl ObservedCaller {
    pub(crate) fn start(cluster: &Cluster, policy: Policy) -> Self {
        let counts = Arc::new(Mutex::new(Counts::default()));
        let shared = Arc::clone(&counts);
        let observer = move |event: &CallerEvent| shared.lock().unwrap().count(event);
        let caller = Caller::start_observed(cluster, policy, observer).unwrap();
        Self { caller, counts }
    }

    pub(crate) fn client(&self, tenant: Tenant) -> Client<'_> {
        self.caller.client(tenant).unwrap()
    }

    pub(crate) fn counts(&self) -> Counts {
        self.counts.lock().unwrap().clone()
    }
}
