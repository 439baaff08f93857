//! The checker on small protocols whose mistakes are known. These tests need none of the built-in
//! models. Those that do are in `models/protocols/tests/searches`, at the top of the repository.
#![allow(missing_docs, reason = "the names say it; this crate is not published")]

mod damage;
mod empty_values;
mod false_verdicts;
mod permanent_partitions;
mod marks;
mod mistakes;
mod named_faults;
mod one_verdict;
mod own_protocol;
mod saved_traces;
mod signatures;
mod traces;
