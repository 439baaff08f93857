//! Lists the timeouts of a protocol: `quorate timeouts`.

use quorate_machine::NodeId;

use crate::served::{Factory, Served};
use crate::settings::{ConfigurationError, Member, Settings, timeouts};

/// The timeouts that these settings give, as a table for a settings file. Without members in the
/// settings, they are those of a cluster of the protocol's usual size.
pub(crate) fn list_timeouts<M: Served>(
    factory: &Factory<M>,
    settings: Settings,
) -> Result<String, ConfigurationError> {
    let protocol = factory.profile();
    let members = (0..protocol.usual_size as u64).map(|id| Member {
        id,
        address: format!("127.0.0.1:{}", 7000 + id),
        clients: None,
    });
    let example = Settings {
        cluster: Some(0),
        members: Some(members.collect()),
        ..Settings::default()
    };
    let cluster = &settings.or(example).cluster(&[protocol])?;
    let first = cluster.members.keys().next().copied();
    let mut machine = factory
        .machine(cluster, first.unwrap_or(NodeId(0)))
        .with_timeouts(cluster)?;
    let mut lines = vec!["[timeouts]".to_owned()];
    let mut command_ms = timeouts::command_ms(&cluster.timeouts);
    let of_server = timeouts::of_commands(&mut command_ms);
    for timeout in [of_server].into_iter().chain(machine.timeouts()) {
        lines.push(format!("\n# {}", timeout.about));
        lines.push(format!("{} = {}", timeout.name, timeout.ms));
    }
    Ok(lines.join("\n"))
}
