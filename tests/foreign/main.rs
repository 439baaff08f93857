//! Tests with small cores whose mistakes are known.

mod hosting;
mod replicated_log;
