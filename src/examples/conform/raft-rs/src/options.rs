//! The command line.

pub const USAGE: &str = "\
--runs N      the number of runs (1)
--seed N      the seed of the first run; each further run adds 1 (1)
--steps N     the number of random events in each run (2000)
--nodes N     the number of nodes, at least 2 (3)
--async       complete the writes to disk later, while the node goes on
--members     turn voters into learners and back, also two at once in a joint change
--state       log steps with their state, and not messages; not with --async or --members
--mistake M   add a bug of the application:
                vote-not-stored     a restart forgets the vote
                reply-before-write  messages do not wait for the disk; use it with --async
                stale-members       a snapshot keeps the old members; use it with --members";

#[derive(Clone, Copy, PartialEq)]
pub enum Mistake {
    VoteNotStored,
    ReplyBeforeWrite,
    StaleMembers,
}

#[derive(Clone, Copy)]
pub struct Options {
    pub runs: u64,
    pub first_seed: u64,
    pub steps: u64,
    pub nodes: u64,
    pub writes_later: bool,
    pub changes_members: bool,
    pub logs_state: bool,
    pub mistake: Option<Mistake>,
}

impl Options {
    /// Returns `None` if the arguments do not follow [`USAGE`].
    pub fn parse(mut arguments: impl Iterator<Item = String>) -> Option<Self> {
        let mut options = Self {
            runs: 1,
            first_seed: 1,
            steps: 2000,
            nodes: 3,
            writes_later: false,
            changes_members: false,
            logs_state: false,
            mistake: None,
        };
        while let Some(flag) = arguments.next() {
            match flag.as_str() {
                "--runs" => options.runs = arguments.next()?.parse().ok()?,
                "--seed" => options.first_seed = arguments.next()?.parse().ok()?,
                "--steps" => options.steps = arguments.next()?.parse().ok()?,
                "--nodes" => options.nodes = arguments.next()?.parse().ok()?,
                "--async" => options.writes_later = true,
                "--members" => options.changes_members = true,
                "--state" => options.logs_state = true,
                "--mistake" => {
                    options.mistake = Some(match arguments.next()?.as_str() {
                        "vote-not-stored" => Mistake::VoteNotStored,
                        "reply-before-write" => Mistake::ReplyBeforeWrite,
                        "stale-members" => Mistake::StaleMembers,
                        _ => return None,
                    });
                }
                _ => return None,
            }
        }
        let needs_messages = options.writes_later || options.changes_members;
        (options.nodes >= 2 && !(options.logs_state && needs_messages)).then_some(options)
    }
}
