//! The driver that gives libFuzzer's inputs to the fuzz targets.

mod datagrams;
mod ports;

use std::cell::OnceCell;
use std::fs;
use std::path::Path;

use quorate_workspace_tests::fuzz::{Case, journals, run_selected};

thread_local! {
    /// The cases of the target that this process runs. libFuzzer calls from one thread only.
    static CASES: OnceCell<Vec<Case>> = const { OnceCell::new() };
}

/// Prepares the target of this name, and writes its seeds into the folder that `cargo fuzz` gives
/// to libFuzzer as the corpus. libFuzzer reads the folder afterwards.
pub fn prepare(target: &str) {
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    let cases = match target {
        "client_port" => ports::cases(),
        "datagrams" => datagrams::cases(),
        "journals" => journals::cases(),
        _ => panic!("there is no target {target}"),
    };
    let folder = package.join("corpus").join(target);
    fs::create_dir_all(&folder).unwrap();
    for (index, case) in cases.iter().enumerate() {
        let selector = u8::try_from(index).expect("one byte selects the case");
        for (number, seed) in case.seeds.iter().enumerate() {
            let file = folder.join(format!("{}-{number}", case.name));
            fs::write(file, [&[selector], &seed[..]].concat()).unwrap();
        }
    }
    CASES.with(|cell| assert!(cell.set(cases).is_ok(), "a process has one target"));
}

/// Runs one input of the prepared target.
pub fn run(input: &[u8]) {
    CASES.with(|cell| run_selected(cell.get().expect("a prepared target"), input));
}
