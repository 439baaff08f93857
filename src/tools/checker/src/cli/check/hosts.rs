//! The connection to the other processes of a search with `--hosts`.

use std::path::Path;
use std::sync::OnceLock;

use quorate_checker_core::tooling::network::{Connector, Hosts};

use crate::engine::Processes;

static NETWORK: OnceLock<&'static dyn Connector> = OnceLock::new();

/// Sets the network that `check --hosts` uses. `quorate_distributed_search::install` calls this.
/// Only the first call has an effect.
pub fn set_network(network: &'static dyn Connector) {
    NETWORK.get_or_init(|| network);
}

/// Connects to the other processes of a distributed search. `list` is the file of `--hosts`, and
/// `process` is this process's index in that file. Returns `None` if they are not given.
pub(super) fn processes(
    list: Option<&Path>,
    process: Option<usize>,
) -> Result<Option<Processes>, String> {
    let (Some(path), Some(process)) = (list, process) else {
        return Ok(None);
    };
    let network = NETWORK.get().ok_or(
        "--hosts needs the cargo feature `distributed-search` of quorate. Turn it on, or call \
         `quorate_distributed_search::install()` first in `main`. In quorate's repository, use \
         `cargo model`.",
    )?;
    let list = quorate_text::read(path)
        .map_err(|error| format!("cannot read {}: {error}", path.display()))?;
    let hosts =
        Hosts::new(&list, process).map_err(|problem| format!("{}: {problem}", path.display()))?;
    let processes = Processes::connect(hosts, *network).map_err(|error| error.to_string())?;
    Ok(Some(processes))
}
