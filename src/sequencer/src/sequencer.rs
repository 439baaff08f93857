//! Turns the jobs of all callers into the requests of one node.
//!
//! A *job* is what one caller wants next: some writes, some reads, or to settle. The writes that
//! are submitted between two calls of [`Sequencer::take_requests`] share log entries, and wait for
//! nothing. Requests of different sessions may take effect in any order, so a caller that needs an
//! order submits its next job only when the last one is answered.

use std::mem::take;

use quorate_machine::state;
use serde::{Deserialize, Serialize};

state! {
    /// The limits on a request that holds several commands.
    #[derive(Copy)]
    pub struct Limits {
        /// The number of its commands.
        pub commands: usize,
        /// The sum of their sizes.
        pub bytes: usize,
    }

    /// The kind of a job.
    #[derive(Copy)]
    pub enum Work {
        /// Commands for the log.
        Write {
            /// Their number.
            commands: usize,
            /// Their size.
            bytes: usize,
            /// True if they must not share their request with another job.
            is_alone: bool,
        },
        /// Reads of the node's own store, which must see every write that is complete by now.
        Read,
        /// Waits until no write that was submitted before can still take effect. A caller does this
        /// after an unknown outcome, so that its next commands cannot be overtaken.
        Settle,
    }

    /// Names a request that is under way.
    #[derive(Copy)]
    pub enum Ticket {
        /// A log entry with the [commands of its jobs](Sequencer::jobs_of). Without any, it only
        /// ends the earlier requests of its session.
        Write {
            /// The number of the session, from 0 on.
            session: usize,
            /// The serial number.
            serial: u64,
        },
        /// Waits until the node's store has all writes that were complete when this was sent.
        ReadIndex,
    }

    /// The end of a request.
    #[derive(Copy)]
    pub enum Outcome {
        /// The request has succeeded, and this many of its first commands were executed.
        Done(usize),
        /// It has no effect.
        Refused,
        /// It may have taken effect, or may do so later.
        Unknown,
    }

    /// The end of a job.
    pub enum Answer {
        /// The first commands of the job were executed, from this offset of their request up to
        /// that one. The others may be submitted again: alone, if none was executed.
        Executed(usize, usize),
        /// The caller may read the node's store.
        Ready,
        /// The job has no effect.
        Refused,
        /// Its commands may have taken effect, or may do so later.
        Unknown,
    }
}

/// A decision of a [`Sequencer`].
#[derive(Debug, PartialEq, Eq)]
pub enum Output<J> {
    /// Make this request, and report [its outcome](Sequencer::on_outcome).
    Send(Ticket),
    /// This job has settled.
    Settled(J),
}

/// The write jobs of one request.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Group<J> {
    /// Each job with the number of its commands.
    pub jobs: Vec<(J, usize)>,
    commands: usize,
    bytes: usize,
    is_closed: bool,
}

/// A client as the log sees it. The log remembers only so many, so sessions are used again.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Session<J> {
    /// The jobs of the request that is under way, if there is one.
    pub under_way: Option<Group<J>>,
    /// The serial number of the session's oldest request that may still take effect.
    pub unsettled: Option<u64>,
}

/// Orders the jobs of one node. `J` is whatever the caller needs to execute and answer a job.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Sequencer<J> {
    limits: Limits,
    /// The limit on the jobs of a group. It falls when replies are so long that some jobs of a
    /// group are logged in vain, and then grows again.
    jobs_max: usize,
    /// The write jobs that have yet to be sent.
    groups: Vec<Group<J>>,
    /// By their numbers.
    pub sessions: Vec<Session<J>>,
    /// The numbers of the sessions without a request under way.
    idle: Vec<usize>,
    /// The serial number of the latest request, of any session.
    serial: u64,
    /// The size of the write jobs that are not answered yet.
    bytes: usize,
    /// The read jobs for which a read index is under way. There is none if this is empty.
    pub reading: Vec<J>,
    /// The read jobs that wait for the next read index. The one under way may have been confirmed
    /// before they arrived, and so may lack a write that has completed since.
    pub next_reads: Vec<J>,
    /// Each job that settles, with the serial number of the last request that it waits for. That
    /// is `None` until the writes that were submitted before the job have been sent.
    settling: Vec<(J, Option<u64>)>,
}

impl<J> Group<J> {
    const EMPTY: Self = Self {
        jobs: Vec::new(),
        commands: 0,
        bytes: 0,
        is_closed: false,
    };
}

impl<J> Sequencer<J> {
    /// A sequencer without any job.
    pub fn new(limits: Limits) -> Self {
        Self {
            limits,
            jobs_max: limits.commands,
            groups: Vec::new(),
            sessions: Vec::new(),
            idle: Vec::new(),
            serial: 0,
            bytes: 0,
            reading: Vec::new(),
            next_reads: Vec::new(),
            settling: Vec::new(),
        }
    }

    /// The number of write requests that are under way or ready to be sent, and their size.
    pub fn load(&self) -> (usize, usize) {
        let under_way = self.sessions.len() - self.idle.len();
        (under_way + self.groups.len(), self.bytes)
    }

    /// Takes a job. Call [`Sequencer::take_requests`] once no further one is at hand.
    pub fn submit(&mut self, job: J, work: Work) {
        match work {
            Work::Read => self.next_reads.push(job),
            Work::Settle => self.settling.push((job, None)),
            Work::Write {
                commands,
                bytes,
                is_alone,
            } => {
                let fits = |group: &Group<J>| {
                    !group.is_closed
                        && group.jobs.len() < self.jobs_max
                        && group.commands + commands <= self.limits.commands
                        && group.bytes + bytes <= self.limits.bytes
                };
                let open = self.groups.pop_if(|last| !is_alone && fits(last));
                let mut group = open.unwrap_or(Group::EMPTY);
                group.jobs.push((job, commands));
                group.commands += commands;
                group.bytes += bytes;
                group.is_closed = is_alone;
                self.groups.push(group);
                self.bytes += bytes;
            }
        }
    }

    /// Begins all requests that can begin now.
    pub fn take_requests(&mut self) -> Vec<Output<J>> {
        let mut outputs = Vec::new();
        if !self.settling.is_empty() {
            // A request without commands supersedes those of its session whose outcome is unknown.
            let in_doubt = |number: &mut usize| self.sessions[*number].unsettled.is_some();
            for number in self.idle.extract_if(.., in_doubt).collect::<Vec<_>>() {
                outputs.push(self.send(number, Group::EMPTY));
            }
        }
        for group in take(&mut self.groups) {
            let number = self.idle.pop().unwrap_or_else(|| {
                self.sessions.push(Session {
                    under_way: None,
                    unsettled: None,
                });
                self.sessions.len() - 1
            });
            outputs.push(self.send(number, group));
        }
        if self.reading.is_empty() && !self.next_reads.is_empty() {
            self.reading = take(&mut self.next_reads);
            outputs.push(Output::Send(Ticket::ReadIndex));
        }
        if !self.settling.is_empty() {
            let serial = self.serial;
            let oldest = self.sessions.iter().filter_map(|it| it.unsettled).min();
            let settled = self.settling.extract_if(.., |(_, last)| {
                let last = *last.get_or_insert(serial);
                oldest.is_none_or(|oldest| last < oldest)
            });
            outputs.extend(settled.map(|(job, _)| Output::Settled(job)));
        }
        outputs
    }

    /// True if [`Sequencer::take_requests`] may have something to do, although no job is new.
    pub fn has_waiting_jobs(&self) -> bool {
        !self.settling.is_empty() || self.reading.is_empty() && !self.next_reads.is_empty()
    }

    fn send(&mut self, number: usize, group: Group<J>) -> Output<J> {
        self.serial += 1;
        let session = &mut self.sessions[number];
        session.under_way = Some(group);
        session.unsettled.get_or_insert(self.serial);
        Output::Send(Ticket::Write {
            session: number,
            serial: self.serial,
        })
    }

    /// The jobs whose commands make up the request of a session, in their order.
    pub fn jobs_of(&mut self, session: usize) -> impl Iterator<Item = &mut J> {
        let jobs = self.sessions[session].under_way.iter_mut();
        jobs.flat_map(|group| &mut group.jobs).map(|(job, _)| job)
    }

    /// Ends a request, and returns the jobs that end with it.
    pub fn on_outcome(&mut self, ticket: Ticket, outcome: Outcome) -> Vec<(J, Answer)> {
        let all = |jobs: Vec<J>, answer: Answer| {
            jobs.into_iter().map(|job| (job, answer.clone())).collect()
        };
        let Ticket::Write { session, serial } = ticket else {
            // A read has no effect, whatever became of its index.
            return match outcome {
                Outcome::Done(_) => all(take(&mut self.reading), Answer::Ready),
                Outcome::Refused | Outcome::Unknown => {
                    all(take(&mut self.reading), Answer::Refused)
                }
            };
        };
        let Session {
            under_way,
            unsettled,
        } = &mut self.sessions[session];
        let Some(group) = under_way.take() else {
            return Vec::new();
        };
        self.idle.push(session);
        self.bytes -= group.bytes;
        let answer = match outcome {
            Outcome::Done(executed) => {
                *unsettled = None;
                return self.share_out(group, executed);
            }
            Outcome::Refused => {
                // The earlier requests of the session remain in doubt.
                unsettled.take_if(|oldest| *oldest == serial);
                Answer::Refused
            }
            Outcome::Unknown => Answer::Unknown,
        };
        if group.jobs.is_empty() {
            let settling = take(&mut self.settling).into_iter();
            return all(settling.map(|(job, _)| job).collect(), Answer::Refused);
        }
        all(group.jobs.into_iter().map(|(job, _)| job).collect(), answer)
    }

    /// Gives each job its part of the `executed` first commands of a group.
    fn share_out(&mut self, group: Group<J>, executed: usize) -> Vec<(J, Answer)> {
        let mut start = 0;
        let mut served = 0;
        let share = |(job, commands)| {
            let offsets = start..executed.min(start + commands);
            start = offsets.end;
            served += usize::from(!offsets.is_empty());
            (job, Answer::Executed(offsets.start, offsets.end))
        };
        let answers: Vec<_> = group.jobs.into_iter().map(share).collect();
        if served < answers.len() {
            self.jobs_max = served.max(1);
        } else if served >= self.jobs_max {
            self.jobs_max = (served + served.div_ceil(2)).min(self.limits.commands);
        }
        answers
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(commands: usize, bytes: usize) -> Work {
        Work::Write {
            commands,
            bytes,
            is_alone: false,
        }
    }

    /// The jobs of each request that begins now, with its ticket.
    fn send(sequencer: &mut Sequencer<u32>) -> Vec<(Ticket, Vec<u32>)> {
        let outputs = sequencer.take_requests();
        let request = |output| match output {
            Output::Send(ticket @ Ticket::Write { session, .. }) => {
                (ticket, sequencer.jobs_of(session).map(|job| *job).collect())
            }
            Output::Send(Ticket::ReadIndex) | Output::Settled(_) => panic!("{output:?}"),
        };
        outputs.into_iter().map(request).collect()
    }

    fn sequencer() -> Sequencer<u32> {
        Sequencer::new(Limits {
            commands: 8,
            bytes: 100,
        })
    }

    #[test]
    fn jobs_share_a_request_up_to_its_limits() {
        let alone = Work::Write {
            commands: 1,
            bytes: 1,
            is_alone: true,
        };
        let (short, long) = (write(1, 1), write(1, 99));
        let works = [
            write(7, 1),
            short,
            short,
            long,
            short,
            alone,
            short,
            write(1, 500),
        ];
        let mut sequencer = sequencer();
        for (job, work) in (0..).zip(works) {
            sequencer.submit(job, work);
        }
        let groups = send(&mut sequencer).into_iter().map(|(_, jobs)| jobs);
        let expected: [&[u32]; 6] = [&[0, 1], &[2, 3], &[4], &[5], &[6], &[7]];
        assert_eq!(groups.collect::<Vec<_>>(), expected);
        assert_eq!(sequencer.load(), (6, 605));
    }

    #[test]
    fn groups_shrink_while_replies_are_long_and_then_grow_again() {
        let mut sequencer = sequencer();
        let mut first_group = |executed_max: usize| {
            (0..8).for_each(|job| sequencer.submit(job, write(1, 1)));
            let requests = send(&mut sequencer);
            for (ticket, jobs) in &requests {
                sequencer.on_outcome(*ticket, Outcome::Done(jobs.len().min(executed_max)));
            }
            requests[0].1.len()
        };
        assert_eq!(
            [1, 1, 8, 8, 8, 8, 8].map(&mut first_group),
            [8, 1, 2, 3, 5, 8, 8]
        );
        assert_eq!(sequencer.load(), (0, 0));
    }
}
