//! Decides what one connection does next.
//!
//! A connection has one job at a time, so no command can overtake another while all goes well.
//! Once one fails, those that the client has already sent are refused. Each would take as long to
//! fail, or might overtake a command whose outcome is unknown.
//!
//! Redis's protocol does not mark the end of a pipeline, and client libraries send a whole pipeline
//! again if its first reply is `TRYAGAIN` or if the connection is closed. So the reply to the
//! failed command is held back until the input pauses, which shows that nothing more of its
//! pipeline will run. If no pause comes, that reply says `UNKNOWN`, which no library retries.

use quorate_machine::state;

state! {
    /// The way in which a command has failed, from the least to the most serious.
    #[derive(Copy)]
    pub enum Fault {
        /// It has no effect, and neither has any later command.
        Refused,
        /// It has no effect, but a later command has been executed.
        Skipped,
        /// It, or a later command, may have taken effect or may do so later.
        Unknown,
    }

    /// The reason why a connection no longer holds back the reply to a failed command.
    #[derive(Copy)]
    pub enum Ending {
        /// The client has sent only whole requests, and then nothing for a while.
        Pause,
        /// The client goes on sending, or has to read first.
        NoPause,
    }

    /// The first word of the reply that was held back.
    #[derive(Copy)]
    pub enum Wording {
        /// That of its own failure.
        Unchanged,
        /// `UNKNOWN`, so that the client does not repeat the commands that may follow.
        Unknown,
    }

    /// The thing to do with the next commands of a connection.
    #[derive(Copy)]
    pub enum Next {
        /// Submit at most this many.
        Execute(usize),
        /// First submit a job that [settles](crate::Work::Settle).
        Settle,
        /// Refuse them.
        Refuse,
    }

    /// The stages of a connection. It returns to the first after the other two.
    #[derive(Copy)]
    pub enum Stage {
        /// Commands are executed.
        Running,
        /// Commands are refused, and no reply is sent from the failed command on.
        Holding(Fault),
        /// Commands are refused, until those that have arrived are gone.
        Draining,
        /// Commands are refused until the input pauses, since nothing else keeps them behind the
        /// command whose outcome is unknown.
        AwaitingPause,
    }

    /// The state of one connection.
    pub struct Pipeline {
        /// True if the protocol can make sure that an earlier write no longer takes effect.
        can_settle: bool,
        commands_max: usize,
        /// The number of commands for the next job. It follows the number that was executed last,
        /// since the rest of a job is logged in vain.
        offer: usize,
        /// The current stage.
        pub stage: Stage,
        /// True if an earlier write of this connection may still take effect.
        pub is_in_doubt: bool,
    }
}

impl Pipeline {
    /// A new connection, to a protocol that takes this many commands in one job.
    pub fn new(commands_max: usize, can_settle: bool) -> Self {
        Self {
            can_settle,
            commands_max,
            offer: commands_max,
            stage: Stage::Running,
            is_in_doubt: false,
        }
    }

    /// Says what becomes of the next commands.
    pub fn next(&self) -> Next {
        match self.stage {
            Stage::Running if self.is_in_doubt => Next::Settle,
            Stage::Running => Next::Execute(self.offer),
            Stage::Holding(_) | Stage::Draining | Stage::AwaitingPause => Next::Refuse,
        }
    }

    /// The job that settles has succeeded.
    pub fn on_settled(&mut self) {
        self.is_in_doubt = false;
    }

    /// Of the commands that were `offered`, the first were `executed`, and the others not begun.
    pub fn on_executed(&mut self, offered: usize, executed: usize) {
        self.offer = if executed < offered {
            (2 * executed).clamp(1, offered)
        } else {
            self.offer.max(2 * executed).min(self.commands_max)
        };
    }

    /// A command has failed. Returns true if its reply is to be held back, with all later ones.
    pub fn on_fault(&mut self, fault: Fault) -> bool {
        self.is_in_doubt |= fault == Fault::Unknown && self.can_settle;
        let is_first = self.stage == Stage::Running;
        if is_first {
            self.stage = Stage::Holding(fault);
        }
        is_first
    }

    /// Ends the wait for a pause. If a reply was held back, says how to send it.
    pub fn on_ending(&mut self, ending: Ending) -> Option<Wording> {
        let Stage::Holding(fault) = self.stage else {
            if ending == Ending::Pause {
                self.stage = Stage::Running;
            }
            return None;
        };
        self.stage = match (ending, fault) {
            (Ending::Pause, _) => Stage::Running,
            (Ending::NoPause, Fault::Unknown) if !self.can_settle => Stage::AwaitingPause,
            (Ending::NoPause, _) => Stage::Draining,
        };
        Some(match (ending, fault) {
            (Ending::Pause, Fault::Refused) => Wording::Unchanged,
            _ => Wording::Unknown,
        })
    }

    /// All commands that have arrived are answered.
    pub fn on_drained(&mut self) {
        if self.stage == Stage::Draining {
            self.stage = Stage::Running;
        }
    }
}
