//! The division of a search among processes, on random models. Threads stand in for the processes
//! and memory for the network; `models/command/tests/distributed_search` has real ones.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

use proptest::prelude::*;
use quorate_checker::engine::{
    Options, Outcome, Processes, Stop, Subsumption, Workers, ignore_progress, search, search_with,
};
use quorate_checker::tooling::DynModel;
use quorate_checker::tooling::network::{Connector, Deliver, Event, Hosts, Link, NetworkError};

use crate::engine::facts;
use crate::random_models::{OWN_SEARCH, comparing, plan};

struct Port {
    deliver: Deliver,
    shares: VecDeque<Vec<u8>>,
}

/// A network to which the processes connect in order, before any of them searches.
#[derive(Clone, Default)]
struct Volatile {
    ports: Arc<Mutex<Vec<Port>>>,
    process: usize,
}

impl Connector for Volatile {
    fn connect(&self, hosts: &Hosts, deliver: Deliver) -> Result<Box<dyn Link>, NetworkError> {
        let shares = VecDeque::new();
        self.ports.lock().unwrap().push(Port { deliver, shares });
        Ok(Box::new(Self {
            ports: Arc::clone(&self.ports),
            process: hosts.process(),
        }))
    }
}

impl Link for Volatile {
    fn send(&self, process: usize, bytes: Vec<u8>) {
        (self.ports.lock().unwrap()[process].deliver)(Event::Message(bytes));
    }

    fn gather(&self, share: Vec<u8>) {
        let mut ports = self.ports.lock().unwrap();
        ports[self.process].shares.push_back(share);
        if ports.iter().all(|port| !port.shares.is_empty()) {
            let shares: Vec<_> = ports
                .iter_mut()
                .filter_map(|port| port.shares.pop_front())
                .collect();
            for port in ports.iter_mut() {
                (port.deliver)(Event::Gathered(shares.clone()));
            }
        }
    }

    fn abort(&self, reason: String) {
        for port in self.ports.lock().unwrap().iter_mut() {
            (port.deliver)(Event::Lost(NetworkError::Reported {
                process: self.process.to_string(),
                reason: reason.clone(),
            }));
        }
    }
}

/// The outcome of each of `count` processes.
fn together(model: &DynModel, options: Options, count: usize, threads: usize) -> Vec<Outcome> {
    let list: String = (1..=count).map(|at| format!("host:{at}\n")).collect();
    let network = Volatile::default();
    let connect = |process| Workers {
        threads,
        processes: Some(Processes::connect(Hosts::new(&list, process).unwrap(), &network).unwrap()),
        checkpoint: None,
    };
    let all: Vec<Workers> = (0..count).map(connect).collect();
    std::thread::scope(|scope| {
        let run = |workers| search_with(model, options, workers, &mut ignore_progress).unwrap();
        let running: Vec<_> = all
            .iter()
            .map(|process| scope.spawn(move || run(process)))
            .collect();
        running
            .into_iter()
            .map(|thread| thread.join().unwrap())
            .collect()
    })
}

proptest! {
    #![proptest_config(comparing(75))]

    #[test]
    fn several_processes_find_what_one_finds(
        plan in plan(),
        count in 2..4_usize,
        threads in 1..3_usize,
    ) {
        prop_assume!(plan.is_small());
        let model = DynModel::from(plan.model());
        for stop in [Stop::Never, Stop::AtViolation] {
            let options = Options { engine: OWN_SEARCH, stop, ..Options::default() };
            let alone = search(&model, options, &mut ignore_progress);
            for outcome in together(&model, options, count, threads) {
                prop_assert_eq!(facts(&outcome), facts(&alone));
            }
        }
        // Without properties, nothing is an obstacle to subsumption.
        let model = model.only(&[]);
        let options = Options { subsumption: Subsumption::Always, ..Options::default() };
        let alone = search(&model, options, &mut ignore_progress);
        for outcome in together(&model, options, count, threads) {
            prop_assert_eq!(outcome.subsumed, alone.subsumed);
            prop_assert_eq!(outcome.verdict.to_string(), alone.verdict.to_string());
        }
    }
}
