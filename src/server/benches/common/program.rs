//! The choice of the program that a benchmark measures.

use std::path::Path;
use std::process::Command;
use std::{env, io};

use super::process::run;

/// Returns the path of the `quorate` that cargo has built along with the benchmark. If the variable
/// `BENCH_TREE` names another checkout, as it does under `compare.sh`, builds that one's instead.
pub(crate) fn measured() -> io::Result<String> {
    let Some(tree) = env::var_os("BENCH_TREE") else {
        return Ok(env!("CARGO_BIN_EXE_quorate").to_owned());
    };
    let build = "build --release --workspace --target-dir target --bin quorate".split(' ');
    run(Command::new("cargo").current_dir(&tree).args(build))?;
    let program = Path::new(&tree).join("target/release/quorate");
    Ok(program.display().to_string())
}
