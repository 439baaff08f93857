//! The checker against brute force, stateright and published counts; and the collections of its
//! states.
#![allow(missing_docs, reason = "the names say it; this crate is not published")]

mod causality;
mod collections;
mod damage;
mod derived_journal;
mod empty_values;
mod engine;
mod false_verdicts;
mod histories;
mod lasting_cuts;
mod liveness;
mod marks;
mod mistakes;
mod named_faults;
mod one_verdict;
mod order;
mod own_protocol;
mod processes;
mod random_worlds;
mod reductions;
mod signatures;
mod simulation;
mod storage;
mod stored;
mod subsumption;
mod symmetry;
mod traces;
mod world;

// This links the crate, and with it the allocator.
use quorate_tests as _;
