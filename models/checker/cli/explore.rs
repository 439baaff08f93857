//! The command `explore`: a world in stateright's Explorer.

use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::process::ExitCode;

use super::{progress, saved};
use crate::check::{Check, Suite};
use crate::report::explorer::{Explorer, Session};

pub(super) fn explore(
    (protocol, check): (&Suite, &Check),
    address: SocketAddr,
) -> Result<ExitCode, String> {
    let listener = listen(address)?;
    let world = check.world();
    let mut violation = None;
    if check.may_have_counterexample() {
        let search = progress::watched(check, |watch| check.violation(&world, watch))?;
        if search.was_stopped && search.found.is_none() {
            eprintln!("The search was stopped before it had a counterexample.");
        }
        violation = search.found;
    }
    let session = match violation {
        Some((property, path)) => Session::new(protocol.name, world, &path, Some(property)),
        None => Session::new(protocol.name, world.playground(), &[], None),
    };
    serve(listener, session)
}

pub(super) fn of_file(
    registry: &[Suite],
    file: &Path,
    address: SocketAddr,
) -> Result<ExitCode, String> {
    let listener = listen(address)?;
    let (check, replayed) = saved::open(registry, file)?;
    saved::warn_of_changes(&replayed);
    let run = &replayed.run;
    let world = check.world().copy_named(&run.world)?;
    let property = run.property.as_ref().map(|it| it.name.as_str());
    serve(
        listener,
        Session::new(&run.protocol, world, &replayed.path, property),
    )
}

pub(super) fn listen(address: SocketAddr) -> Result<TcpListener, String> {
    TcpListener::bind(address)
        .map_err(|error| format!("cannot listen at {address}: {error}; choose another address"))
}

pub(super) fn serve(listener: TcpListener, session: Session) -> Result<ExitCode, String> {
    let cannot_start = |error| format!("cannot start the Explorer: {error}");
    // With port 0 the system has chosen one.
    let address = listener.local_addr().map_err(cannot_start)?;
    let lines = format!(
        "{}\nhttp://{address}/#/steps/{} (Ctrl-C to stop)",
        session.title(),
        session.link()
    );
    let explorer = Explorer::start(listener, session).map_err(cannot_start)?;
    println!("{lines}");
    explorer.serve();
    Ok(ExitCode::SUCCESS)
}
