//! Tests of the public interface that span several machines.

mod timeout_conflicts;
