//! The command `explore`: a run of a model in stateright's Explorer.

use std::io::ErrorKind;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::Path;
use std::process::ExitCode;

use quorate_drawing::terminal::fit;
use quorate_text::outln;
use quorate_text::output::notify;

use crate::check::{Check, Suite};
use crate::cli::printing::{no_verdict, warn_of_unknown_function};
use crate::cli::{progress, saved_traces};
use crate::presentation::explorer::{Catalogue, Session, serve_forever, usual_model};

/// The port of the Explorer, if it is free and the user names no address.
const DEFAULT_PORT: u16 = 3000;

/// The address at which the Explorer listens.
#[derive(Clone, Copy)]
pub(super) struct Address {
    /// The address that the user has named, if any.
    pub(super) named: Option<SocketAddr>,
    /// The option that names it.
    pub(super) flag: &'static str,
}

impl Address {
    fn first_choice(self) -> SocketAddr {
        self.named
            .unwrap_or((Ipv4Addr::LOCALHOST, DEFAULT_PORT).into())
    }
}

/// Serves the counterexample of a check, or else its model. Unless the user has named the check, or
/// the program has only one protocol, nothing is searched, and the model is one that is good to
/// play.
pub(super) fn explore(
    (protocol, check): (&Suite, &Check),
    is_named: bool,
    is_only_protocol: bool,
    traces: Option<&Path>,
    address: Address,
) -> Result<ExitCode, String> {
    let listener = listen(address)?;
    warn_of_unknown_function(protocol, check);
    let mut violation = None;
    if (is_named || is_only_protocol) && check.may_have_counterexample() {
        let search = progress::watched(check, |watch| check.violation(protocol.name, watch))?;
        violation = search
            .found
            .map_err(|error| no_verdict(protocol, check, &error))?;
        if search.was_stopped && violation.is_none() {
            notify("The search was stopped before it had a counterexample.");
        }
    }
    let check = if is_named || violation.is_some() {
        check
    } else {
        usual_model(protocol).unwrap_or(check)
    };
    let session = Session::of_check(protocol.name, check, violation)?;
    serve(
        listener,
        &Catalogue::of_protocol(session, protocol, check, traces),
    )
}

pub(super) fn of_file(
    registry: &[Suite],
    file: &Path,
    traces: Option<&Path>,
    address: Address,
) -> Result<ExitCode, String> {
    let listener = listen(address)?;
    let ((protocol, check), replayed) = saved_traces::open(registry, file)?;
    saved_traces::warn_of_changes(&replayed);
    let session = Session::of_run(protocol.name, replayed.steps);
    serve(
        listener,
        &Catalogue::of_protocol(session, protocol, check, traces),
    )
}

/// Listens at the address. If the user has named none and the default port is in use, the system
/// chooses a free port.
pub(super) fn listen(address: Address) -> Result<TcpListener, String> {
    let wanted = address.first_choice();
    let listener = match TcpListener::bind(wanted) {
        Err(error) if error.kind() == ErrorKind::AddrInUse && address.named.is_none() => {
            TcpListener::bind((wanted.ip(), 0))
        }
        listener => listener,
    };
    listener.map_err(|error| {
        format!(
            "cannot listen at {wanted}: {error}; choose another address with {}=IP:PORT, where \
             port 0 takes any free one",
            address.flag
        )
    })
}

/// Prints the address of the catalogue's first run, and serves until the process ends.
pub(super) fn serve(listener: TcpListener, catalogue: &Catalogue<'_>) -> Result<ExitCode, String> {
    // With port 0 the system has chosen one.
    let address = listener
        .local_addr()
        .map_err(|error| format!("cannot start the Explorer: {error}"))?;
    outln!("{}", fit(&catalogue.title()));
    outln!("http://{address}{} (Ctrl-C to stop)", catalogue.address());
    serve_forever(&listener, catalogue);
    Ok(ExitCode::SUCCESS)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(named: Option<SocketAddr>) -> Address {
        let flag = "--address";
        Address { named, flag }
    }

    #[test]
    fn a_second_explorer_takes_a_free_port() {
        let listeners = [(); 2].map(|()| listen(address(None)).unwrap());
        let [first, second] = listeners.map(|listener| listener.local_addr().unwrap());
        assert_ne!(first.port(), second.port());
    }

    #[test]
    fn a_named_address_that_is_in_use_is_an_error_that_names_the_flag() {
        let taken = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let error = listen(address(taken.local_addr().ok())).unwrap_err();
        assert!(error.contains("--address"), "{error}");
    }
}
