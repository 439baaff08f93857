//! Tests with small cores whose mistakes are known.

mod answers;
mod hosting;
mod ignored_inputs;
mod methods;
mod replicated_log;
