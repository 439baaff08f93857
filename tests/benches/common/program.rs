//! The choice of the program that a benchmark measures.

use std::env;
use std::io;
use std::path::Path;
use std::process::Command;

/// Returns the path of the program to measure. That is `own`, the program that cargo has built
/// along with the benchmark, unless the variable `BENCH_TREE` names another checkout, as it does
/// under `compare.sh`. Then this function builds the program of the same name in that checkout.
pub(crate) fn measured(own: &str) -> io::Result<String> {
    let Some(tree) = env::var_os("BENCH_TREE") else {
        return Ok(own.to_owned());
    };
    let tree = Path::new(&tree);
    let name = Path::new(own).file_name().unwrap_or_default();
    let failure = |reason: String| {
        let name = name.display();
        io::Error::other(format!(
            "cannot build {name} in {}: {reason}",
            tree.display()
        ))
    };
    let status = Command::new("cargo")
        .current_dir(tree)
        .args([
            "build",
            "-q",
            "--release",
            "--target-dir",
            "target",
            "--bin",
        ])
        .arg(name)
        .status()
        .map_err(|error| failure(error.to_string()))?;
    if !status.success() {
        return Err(failure(status.to_string()));
    }
    Ok(tree.join("target/release").join(name).display().to_string())
}
