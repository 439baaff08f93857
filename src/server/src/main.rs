//! The `quorate` command, which serves the built-in protocols.

use std::process::ExitCode;

use quorate_server::{built_in, command};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    // The allocator asks for transparent huge pages, with which large values take up to two fifths
    // more memory. If the kernel refuses this call, the node works all the same.
    #[cfg(target_os = "linux")]
    let _ = rustix::thread::disable_transparent_huge_pages(true);
    command::main("quorate", &built_in::services())
}
