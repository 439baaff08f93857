//! The command `walk`.

use std::process::ExitCode;
use std::time::Instant;

use clap::Args;
use clap::builder::RangedU64ValueParser;
use quorate_server::served::BuiltIn;

use crate::cluster::{Bug, Walk, WalkError};

#[derive(Args)]
pub struct WalkArguments {
    /// The protocols, as in `quorate serve --protocol` [default: all that have a specification]
    protocols: Vec<String>,
    /// The numbers of members. Each gets a walk for each seed.
    #[arg(long, default_value = "4,25", value_delimiter = ',')]
    #[arg(value_parser = RangedU64ValueParser::<usize>::new().range(1..=64))]
    members: Vec<usize>,
    /// The steps of each walk.
    #[arg(long, default_value_t = 100_000)]
    steps: u64,
    /// The number of seeds.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..))]
    seeds: u64,
    /// The first seed.
    #[arg(long, default_value_t = 0)]
    from: u64,
    /// Seed a bug into its protocol. A walk has no runtime, so it refuses the bugs of the runtime.
    #[arg(long, value_enum)]
    bug: Option<Bug>,
}

impl WalkArguments {
    fn protocols(&self) -> Result<Vec<BuiltIn>, String> {
        let is_named = |it: &BuiltIn| self.protocols.iter().any(|name| name == it.name());
        let named: Vec<BuiltIn> = BuiltIn::ALL.into_iter().filter(is_named).collect();
        match self.bug.map(Bug::protocol) {
            Some(None) => Err("a walk has no runtime: name a bug of a protocol".into()),
            Some(Some(buggy)) if named.iter().all(|it| *it == buggy) => Ok(vec![buggy]),
            Some(Some(buggy)) => Err(format!("that bug is in {}: name no other", buggy.name())),
            None if self.protocols.is_empty() => Ok(BuiltIn::ALL.into()),
            None => Ok(named),
        }
    }

    /// Prints a line for each walk, and stops at the first step that does not refine.
    pub(crate) fn run(&self) -> Result<ExitCode, String> {
        let seeds = self.from..self.from.saturating_add(self.seeds);
        let sizes = || {
            self.members
                .iter()
                .flat_map(|it| seeds.clone().map(move |seed| (*it, seed)))
        };
        for protocol in self.protocols()? {
            for (members, seed) in sizes() {
                let (steps, bug, began) = (self.steps, self.bug, Instant::now());
                let walked = match (Walk {
                    protocol,
                    members,
                    steps,
                    seed,
                    bug,
                })
                .run()
                {
                    Err(WalkError::NoSpecification(_)) if self.protocols.is_empty() => break,
                    walked => walked.map_err(|error| error.to_string())?,
                };
                let title = format!("{}, {members} members, seed {seed}", protocol.name());
                if let Some(refusal) = walked.refusal {
                    println!(
                        "{title}: step {} leaves the specification:\n{refusal}",
                        walked.steps
                    );
                    return Ok(ExitCode::FAILURE);
                }
                println!(
                    "{title}: {} steps refine {}, in {:.1} s; {} answers, {} crashes, \
                     {} old messages",
                    walked.steps,
                    walked.specification,
                    began.elapsed().as_secs_f64(),
                    walked.answers,
                    walked.crashes,
                    walked.old_messages
                );
            }
        }
        if self.bug.is_some() {
            println!("the bug was not found: walk further, unless no specification speaks of it");
        }
        Ok(ExitCode::SUCCESS)
    }
}
