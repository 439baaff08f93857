//! Tests with small cores whose mistakes are known.

mod answers;
mod hosting;
mod ignored_inputs;
mod living_cores;
mod methods;
mod mistakes;
mod named_faults;
mod reliable_channel;
mod replicated_data;
mod replicated_log;
