//! Tests the program `quorate` as real processes.

mod built_in;
mod client_port;
mod cluster;
mod commands;
mod connection_commands;
mod database;
mod disks;
mod health;
mod members;
mod message_limits;
mod nemesis;
mod old_data;
mod pauses;
mod peers;
mod pipelines;
mod quota;
mod raft_node;
mod redis_rs;
mod restores;
mod saved_files;
mod stops;
