//! Tests with small cores whose mistakes are known.

mod hosting;
mod ignored_inputs;
mod replicated_log;
