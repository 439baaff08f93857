//! Tests the program `quorate` as real processes.

mod built_in;
mod client_port;
mod cluster;
mod commands;
mod members;
mod nemesis;
mod saved_files;
