//! The checker on small protocols whose mistakes are known. These tests need none of the built-in
//! models. Those that do are in `models/protocols/tests/searches`, at the top of the repository.
#![allow(missing_docs, reason = "the names say it; this crate is not published")]

mod crash_stop;
mod damaged_messages;
mod empty_values;
mod engines;
mod false_verdicts;
mod marked_steps;
mod named_faults;
mod own_protocol;
mod permanent_partitions;
mod saved_traces;
mod search_and_random_runs;
mod signatures;
mod tables;
mod traces;
mod user_mistakes;
mod whole_run;
