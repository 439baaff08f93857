//! The command `call`.

use std::time::{Duration, Instant};

use clap::Args;

use super::{Cluster, ConfigFile, RETRY_PAUSE, node_id, print, print_result, seconds};
use crate::failure::Failure;
use crate::service::Service;

pub(super) const HELP: &str = "\
The words are the name of a call and then its fields, such as `Put colour blue`. Each is read by \
the type of its field. `null` is an absent option, and lists and maps are JSON. `@json TEXT` gives \
the whole call as JSON. Without words, the error lists the protocol's calls.

`@upgrade VERSION` converts a state machine of your own, once all nodes run the new program.

Exit status:
  0  the call succeeded
  1  the call was refused, or its reply says that it failed
  2  the call or the config file is invalid
  3  the outcome is unknown: the call may have taken effect, or may do so later";

#[derive(Args)]
pub(super) struct Call {
    /// The request
    #[arg(allow_negative_numbers = true)]
    words: Vec<String>,
    #[command(flatten)]
    config: ConfigFile,
    /// Tries only this node, once. By default, the config's node is tried first, and the others
    /// follow for as long as the request is known to have had no effect. A protocol whose requests
    /// are about the node itself, such as `two_phase_commit` or `swim`, is called only at the
    /// config's node
    #[arg(long, value_name = "NODE", value_parser = node_id)]
    at: Option<u64>,
    /// The time for which the command waits for a reply, and after which it tries no other node
    #[arg(long, value_name = "SECONDS", value_parser = seconds, default_value = "10")]
    timeout: Duration,
}

impl Call {
    pub(super) fn run(self, services: &[Service]) -> Result<(), Failure> {
        match self.call(services) {
            // The other failures would tell a script that it may safely repeat the request.
            Ok(reply) => print_result(&reply.unwrap_or_default())
                .map_err(|error| Failure::Unknown(error.to_string())),
            Err(Failure::Failed(reply)) => {
                print(&reply);
                Err(Failure::Failed(
                    "the reply says that the call failed".into(),
                ))
            }
            Err(failure) => Err(failure),
        }
    }

    fn call(&self, services: &[Service]) -> Result<Option<String>, Failure> {
        let mut cluster = Cluster::open(&self.config)?;
        let words = self.words.iter().map(String::as_str);
        let request: Vec<_> = ["CALL"].into_iter().chain(words).collect();
        let is_bound_to_its_node = services
            .iter()
            .any(|service| service.name() == cluster.config.protocol && !service.has_failover);
        let own = is_bound_to_its_node.then_some(cluster.config.node);
        if let Some(id) = self.at.or(own) {
            if cluster.config.peer(id).is_none() {
                cluster.connect_all();
            }
            let peer = cluster
                .peers()
                .into_iter()
                .find(|peer| peer.id == id)
                .ok_or(Failure::invalid(format!("the cluster has no node n{id}")))?;
            return cluster.connect(&peer)?.request(&request, self.timeout);
        }
        let deadline = Instant::now() + self.timeout;
        loop {
            let mut reasons = Vec::new();
            let mut is_any_up = false;
            for peer in cluster.peers() {
                // Each attempt gets the whole timeout. A last one with no time to speak of would
                // turn a refusal into an unknown outcome.
                let outcome = cluster.connect(&peer).and_then(|mut client| {
                    is_any_up = true;
                    client.request(&request, self.timeout)
                });
                match outcome {
                    Err(Failure::Refused(reason)) => {
                        reasons.push(format!("n{}: {reason}", peer.id));
                    }
                    outcome => return outcome,
                }
                if deadline <= Instant::now() {
                    break;
                }
            }
            if !is_any_up || deadline <= Instant::now() + RETRY_PAUSE {
                let reasons = reasons.join("\n  ");
                return Err(Failure::Refused(format!(
                    "the call had no effect:\n  {reasons}"
                )));
            }
            std::thread::sleep(RETRY_PAUSE);
        }
    }
}
