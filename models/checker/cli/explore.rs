//! The command `explore`: a world in stateright's Explorer.

use std::net::{SocketAddr, TcpListener};
use std::process::ExitCode;

use crate::check::{Check, Suite};
use crate::report::explorer::{Explorer, Violation};
use crate::report::trace;

pub(super) fn explore(
    (protocol, check): (&Suite, &Check),
    address: SocketAddr,
) -> Result<ExitCode, String> {
    let cannot_listen =
        |error| format!("cannot listen at {address}: {error}; choose another --address");
    let listener = TcpListener::bind(address).map_err(cannot_listen)?;
    // With port 0 the system has chosen one.
    let address = listener.local_addr().map_err(cannot_listen)?;
    let world = check.world();
    let violation = check
        .may_have_counterexample()
        .then(|| check.violation(&world))
        .flatten();
    let violation = violation.map(|(property, path)| Violation {
        property,
        link: trace::link(&world, &path),
    });
    let steps = violation.as_ref().map(|it| format!("#/steps/{}", it.link));
    let title = format!("{}/{}: {}", protocol.name, world.name(), world.summary());
    let explorer = Explorer::start(listener, title.clone(), world, violation)
        .map_err(|error| format!("cannot start the Explorer: {error}"))?;
    println!("{title}");
    println!(
        "http://{address}/{} (Ctrl-C to stop)",
        steps.unwrap_or_default()
    );
    explorer.serve();
    Ok(ExitCode::SUCCESS)
}
