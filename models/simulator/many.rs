//! Measures the state machines that `quorate serve` runs for gossip and SWIM, with up to 1,000
//! members. `models/book/internals/large-groups.md` has the results.

use quorate_server::served::BuiltIn;
use std::ops::Range;
use std::path::PathBuf;

use clap::{Args, value_parser};
use quorate_protocols::membership::swim::Swim;
use quorate_protocols::values::group::MEMBERS_MAX;

use crate::cluster::Subject;

pub mod gossip;
mod network;
pub mod swim;

pub use network::{Plan, percentile};

#[derive(Args)]
#[command(next_help_heading = "Many members")]
pub(crate) struct Arguments {
    /// Measure gossip or membership with this many members: the machines alone, without the
    /// runtime.
    #[arg(long, conflicts_with_all = ["log", "bug", "bugs"],
        value_parser = clap::builder::RangedU64ValueParser::<usize>::new().range(2..=MEMBERS_MAX))]
    pub(crate) members: Option<usize>,
    /// The percentages of lost datagrams. The table has a row for each.
    #[arg(
        long,
        requires = "members",
        default_value = "0,5,20",
        value_delimiter = ',',
        value_parser = value_parser!(u8).range(..100)
    )]
    loss: Vec<u8>,
    /// The simulated seconds of each run: for gossip the time in which clients write, for
    /// membership the time before members die.
    #[arg(
        long,
        requires = "members",
        default_value_t = 10,
        value_parser = value_parser!(u32).range(1..=4_000_000)
    )]
    seconds: u32,
    /// The number of members that die: for gossip at the start [default: 0], for membership at the
    /// end [default: 1]
    #[arg(long, requires = "members")]
    deaths: Option<usize>,
    /// For membership: whenever all members agree, skip ahead to the next failed probe, whose time
    /// is drawn at random.
    #[arg(long, requires = "members")]
    skip: bool,
    /// Draw the spread of gossip's writes into this SVG file.
    #[arg(long, requires = "members", value_name = "FILE")]
    plot: Option<PathBuf>,
}

impl Arguments {
    /// Prints a table with a row for each rate of loss. Returns false if some member never learned
    /// of a write or a death.
    pub(crate) fn run(
        &self,
        protocols: &[Subject],
        members: usize,
        seeds: Range<u64>,
    ) -> Result<bool, String> {
        let plans = |rate, deaths| {
            self.loss.iter().map(move |&loss| Plan {
                members,
                loss,
                seconds: self.seconds,
                rate,
                deaths: self.deaths.unwrap_or(deaths),
                is_cut: false,
                skips: self.skip,
            })
        };
        let mut missed = 0;
        match protocols {
            _ if seeds.is_empty() => return Err("give at least one seed".into()),
            _ if self.deaths >= Some(members) => {
                return Err("give fewer --deaths than --members".into());
            }
            [Subject::BuiltIn(BuiltIn::Gossip)] if !self.skip => {
                println!("{}", gossip::HEADER);
                let reports = plans(10, 0).map(|plan| gossip::run(plan, seeds.clone()));
                let reports: Vec<_> = reports.inspect(|report| println!("{report}")).collect();
                missed = reports.iter().map(|report| report.missed).sum();
                if let Some(path) = &self.plot {
                    std::fs::write(path, gossip::plot(&reports))
                        .map_err(|error| format!("cannot write {}: {error}", path.display()))?;
                }
            }
            [Subject::BuiltIn(BuiltIn::Membership)] if self.plot.is_none() => {
                println!("{}", swim::HEADER);
                for report in plans(0, 1).map(|plan| swim::run(plan, seeds.clone(), Swim::new)) {
                    println!("{report}");
                    missed += report.missed;
                }
            }
            _ => {
                return Err(
                    "--members needs exactly one protocol, gossip or membership; --plot needs \
                     gossip, and --skip needs membership"
                        .into(),
                );
            }
        }
        if missed > 0 {
            println!(
                "{missed} times a member knew nothing after a minute; the table leaves these out"
            );
        }
        Ok(missed == 0)
    }
}
