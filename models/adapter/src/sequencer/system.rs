//! One server, with its clients and its log, as a single machine whose timers are all the things
//! that can happen next.
//!
//! A client sends a pipeline one command at a time, and then reads all replies. As go-redis and
//! redis-py do, it sends the whole pipeline again if the first reply is `TRYAGAIN`, or if the
//! connection is closed. Its input pauses only at the end of a pipeline. Its own deadlines are left
//! out: the server keeps them by refusing commands, which it may do at any time here.

use quorate_checker::prelude::*;
use quorate_machine::Never;
use quorate_sequencer::{
    Answer, Ending, Fault, Limits, Next, Outcome, Output, Pipeline, Sequencer, Stage, Ticket,
    Wording, Work,
};

use super::log::{Command, Log};

/// The limit on the commands of a request.
const COMMANDS_MAX: usize = 2;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct System {
    pub(crate) scripts: &'static [&'static str],
    /// The limit on the refusals, timeouts and partly executed requests together.
    pub(crate) faults_max: u8,
    pub(crate) can_settle: bool,
}

state! {
    #[derive(Copy)]
    pub(crate) enum Step {
        /// The next command of this client reaches the server.
        Arrive(u8),
        /// The client has all replies, or sees that its connection is closed.
        Finish(u8),
        /// The connection does what its pipeline says.
        Serve(u8),
        /// The server refuses the connection's next command, since it is overloaded.
        Overload(u8),
        /// The connection stops waiting for its job, as when the node's disk hangs.
        GiveUp(u8),
        End(u8, Ending),
        /// The node takes the sequencer's requests.
        Turn,
        Execute(Ticket),
        /// A long reply ends a request after its first command.
        ExecuteFirst(Ticket),
        /// The leader confirms the read index.
        Confirm,
        Succeed(Ticket),
        Refuse(Ticket),
        TimeOut(Ticket),
    }

    #[derive(Copy)]
    pub(crate) enum Reply {
        Written,
        /// A read has seen this many writes.
        Read(usize),
        TryAgain,
        Unknown,
        /// `UNKNOWN`, for a command that was refused.
        Reworded,
    }

    pub(crate) struct Job {
        client: u8,
        /// Tells a job from those that its connection has given up.
        number: u8,
        commands: Vec<Command>,
    }

    /// A client with the server's end of its connection.
    pub(crate) struct Connection {
        pub(crate) pipeline: Pipeline,
        /// The place in the script at which the current pipeline begins, and that of the next
        /// command to arrive.
        start: u8,
        next: u8,
        sending: u8,
        /// The commands that have arrived, and are not answered.
        input: Vec<Command>,
        /// The number of the job that the connection waits for, and the number of its commands.
        job: Option<(u8, usize)>,
        /// The replies to the current pipeline.
        replies: Vec<(Command, Reply)>,
        /// The place of the reply that is held back.
        pub(crate) held: Option<usize>,
        pub(crate) is_closed: bool,
    }

    pub(crate) struct Volatile {
        pub(crate) sequencer: Sequencer<Job>,
        pub(crate) log: Log,
        pub(crate) connections: Vec<Connection>,
        /// The replies to earlier pipelines.
        received: BTreeSet<(Command, Reply)>,
        /// For each read, the number of writes that were acknowledged or seen when it arrived.
        pub(crate) due: BTreeSet<(Command, usize)>,
        has_new_jobs: bool,
        faults: u8,
        /// The steps whose timers are set.
        steps: BTreeSet<Step>,
    }
}

impl Volatile {
    /// All replies that the server has decided on.
    pub(crate) fn replies(&self) -> impl Iterator<Item = (Command, Reply)> {
        let current = self.connections.iter().flat_map(|it| &it.replies);
        self.received.iter().chain(current).copied()
    }

    pub(crate) fn reword(&mut self, from: Reply, to: Reply) {
        let replies = self.connections.iter_mut().flat_map(|it| &mut it.replies);
        for (_, reply) in replies.filter(|(_, reply)| *reply == from) {
            *reply = to;
        }
    }

    /// The length of the log up to the last write that a client may know of.
    fn known(&self) -> usize {
        let end = |(command, reply)| match reply {
            Reply::Written => Some(self.log.applied.iter().position(|it| *it == command)? + 1),
            Reply::Read(seen) => Some(seen),
            Reply::TryAgain | Reply::Unknown | Reply::Reworded => None,
        };
        self.replies().filter_map(end).max().unwrap_or(0)
    }

    fn on_answer(&mut self, job: &Job, answer: &Answer) {
        let connection = &mut self.connections[usize::from(job.client)];
        let Some((_, count)) = connection.job.take_if(|(number, _)| *number == job.number) else {
            return;
        };
        match *answer {
            Answer::Ready if count == 0 => connection.pipeline.on_settled(),
            Answer::Ready => connection.answer(count, Reply::Read(self.log.local)),
            Answer::Executed(start, end) => {
                connection.pipeline.on_executed(count, end - start);
                connection.answer(end - start, Reply::Written);
            }
            Answer::Refused => connection.fail(1, Fault::Refused),
            Answer::Unknown => connection.fail(count, Fault::Unknown),
        }
    }

    fn report(&mut self, ticket: Ticket, outcome: Outcome) {
        self.log.awaited.remove(&ticket);
        if ticket == Ticket::ReadIndex || outcome == Outcome::Refused {
            self.log.open.remove(&ticket);
        }
        for (job, answer) in self.sequencer.on_outcome(ticket, outcome) {
            self.on_answer(&job, &answer);
        }
        self.has_new_jobs |= self.sequencer.has_waiting_jobs();
    }

    fn turn(&mut self) {
        self.has_new_jobs = false;
        for output in self.sequencer.take_requests() {
            match output {
                Output::Settled(job) => self.on_answer(&job, &Answer::Ready),
                Output::Send(Ticket::ReadIndex) => self.log.send(Ticket::ReadIndex, Vec::new()),
                Output::Send(ticket @ Ticket::Write { session, .. }) => {
                    let jobs = self.sequencer.jobs_of(session);
                    let commands = jobs.flat_map(|job| std::mem::take(&mut job.commands));
                    self.log.send(ticket, commands.collect());
                }
            }
        }
    }
}

impl Connection {
    fn answer(&mut self, count: usize, reply: Reply) {
        let answered = self.input.drain(..count).map(|command| (command, reply));
        self.replies.extend(answered);
    }

    fn fail(&mut self, count: usize, fault: Fault) {
        if self.pipeline.on_fault(fault) {
            self.held = Some(self.replies.len());
        }
        match fault {
            Fault::Refused | Fault::Skipped => self.answer(count, Reply::TryAgain),
            Fault::Unknown => self.answer(count, Reply::Unknown),
        }
    }

    fn end(&mut self, ending: Ending) {
        let wording = self.pipeline.on_ending(ending);
        if let (Some(Wording::Unknown), Some(place)) = (wording, self.held.take())
            && let (_, reply @ Reply::TryAgain) = &mut self.replies[place]
        {
            *reply = Reply::Reworded;
        }
    }
}

impl System {
    /// The letter at this place of a client's script. A space ends a pipeline, and the script.
    fn letter(&self, client: u8, place: u8) -> u8 {
        let script = self.scripts[usize::from(client)].as_bytes();
        script.get(usize::from(place)).copied().unwrap_or(b' ')
    }

    fn is_read(&self, command: Command) -> bool {
        self.letter(command.client, command.number) == b'R'
    }

    fn pipeline(&self) -> Pipeline {
        let commands_max = if self.can_settle { COMMANDS_MAX } else { 1 };
        Pipeline::new(commands_max, self.can_settle)
    }

    /// Submits the connection's next job, or refuses its input.
    fn serve(&self, state: &mut Volatile, client: u8) {
        let connection = &mut state.connections[usize::from(client)];
        let (commands, work) = match connection.pipeline.next() {
            Next::Refuse => return connection.answer(connection.input.len(), Reply::TryAgain),
            Next::Settle => (Vec::new(), Work::Settle),
            Next::Execute(_) if self.is_read(connection.input[0]) => {
                (connection.input[..1].to_vec(), Work::Read)
            }
            Next::Execute(count) => {
                let offered = connection.input.iter().copied().take(count);
                let writes: Vec<_> = offered.take_while(|it| !self.is_read(*it)).collect();
                let work = Work::Write {
                    commands: writes.len(),
                    bytes: 0,
                    is_alone: !self.can_settle,
                };
                (writes, work)
            }
        };
        // To give up a job is a fault, so this number differs from those of such jobs.
        let number = state.faults;
        connection.job = Some((number, commands.len()));
        let job = Job {
            client,
            number,
            commands,
        };
        state.sequencer.submit(job, work);
        state.has_new_jobs = true;
    }

    fn finish(&self, state: &mut Volatile, client: u8) {
        let connection = &mut state.connections[usize::from(client)];
        let is_refused = matches!(connection.replies.first(), Some((_, Reply::TryAgain)));
        if connection.is_closed {
            connection.pipeline = self.pipeline();
            connection.is_closed = false;
            connection.input.clear();
        } else if !is_refused {
            connection.start = connection.next + 1;
        }
        connection.next = connection.start;
        connection.sending += 1;
        state.received.extend(connection.replies.drain(..));
    }

    fn take(&self, state: &mut Volatile, step: Step) {
        match step {
            Step::Arrive(client) => {
                let known = state.known();
                let connection = &mut state.connections[usize::from(client)];
                let command = Command {
                    client,
                    sending: connection.sending,
                    number: connection.next,
                };
                connection.next += 1;
                connection.input.push(command);
                state
                    .due
                    .extend(self.is_read(command).then_some((command, known)));
            }
            Step::Finish(client) => self.finish(state, client),
            Step::Serve(client) => self.serve(state, client),
            Step::Overload(client) => {
                state.connections[usize::from(client)].fail(1, Fault::Refused);
            }
            Step::GiveUp(client) => {
                let connection = &mut state.connections[usize::from(client)];
                let (_, count) = connection.job.take().unwrap_or_default();
                if count == 0 || self.is_read(connection.input[0]) {
                    connection.fail(1, Fault::Refused);
                } else {
                    connection.fail(count, Fault::Unknown);
                }
            }
            Step::End(client, ending) => state.connections[usize::from(client)].end(ending),
            Step::Turn => state.turn(),
            Step::Execute(ticket) => state.log.execute(ticket, COMMANDS_MAX),
            Step::ExecuteFirst(ticket) => state.log.execute(ticket, 1),
            Step::Confirm => state.log.execute(Ticket::ReadIndex, 0),
            Step::Succeed(ticket) => {
                let result = state.log.awaited[&ticket].unwrap_or(0);
                if ticket == Ticket::ReadIndex {
                    state.log.local = result;
                }
                state.report(ticket, Outcome::Done(result));
            }
            Step::Refuse(ticket) => state.report(ticket, Outcome::Refused),
            Step::TimeOut(ticket) => state.report(ticket, Outcome::Unknown),
        }
        state.faults += u8::from(step.is_fault());
        for connection in state
            .connections
            .iter_mut()
            .filter(|it| it.input.is_empty())
        {
            connection.pipeline.on_drained();
        }
    }

    fn possible_steps(&self, state: &Volatile) -> BTreeSet<Step> {
        let mut steps = vec![(Step::Turn, state.has_new_jobs)];
        for (client, it) in (0..).zip(&state.connections) {
            let has_sent_all = self.letter(client, it.next) == b' ';
            let has_work = !it.input.is_empty() && it.job.is_none();
            let is_answered = it.input.is_empty() && it.held.is_none() && !it.replies.is_empty();
            let stage = it.pipeline.stage;
            let may_pause = has_sent_all && it.input.is_empty() && stage != Stage::Running;
            steps.extend([
                (Step::Arrive(client), !has_sent_all),
                (
                    Step::Finish(client),
                    it.is_closed || has_sent_all && is_answered,
                ),
                (Step::Serve(client), has_work),
                (Step::Overload(client), has_work && stage == Stage::Running),
                (Step::GiveUp(client), it.job.is_some()),
                (Step::End(client, Ending::Pause), may_pause),
                (Step::End(client, Ending::NoPause), it.held.is_some()),
            ]);
        }
        for (&ticket, commands) in &state.log.open {
            let is_write = ticket != Ticket::ReadIndex;
            steps.push((
                if is_write {
                    Step::Execute(ticket)
                } else {
                    Step::Confirm
                },
                true,
            ));
            steps.push((Step::ExecuteFirst(ticket), commands.len() > 1));
        }
        for (&ticket, result) in &state.log.awaited {
            steps.push((Step::Succeed(ticket), result.is_some()));
            steps.push((Step::Refuse(ticket), result.is_none()));
            steps.push((Step::TimeOut(ticket), true));
        }
        let may_fail = state.faults < self.faults_max;
        steps.retain(|(step, is_possible)| *is_possible && (may_fail || !step.is_fault()));
        steps.into_iter().map(|(step, _)| step).collect()
    }

    fn set_timers(&self, state: &mut Volatile, out: &mut Outbox<Self>) {
        let steps = self.possible_steps(state);
        for step in state.steps.difference(&steps) {
            out.cancel_timer(*step);
        }
        for step in steps.difference(&state.steps) {
            out.set_timer(*step);
        }
        state.steps = steps;
    }
}

impl Step {
    fn is_fault(self) -> bool {
        matches!(
            self,
            Self::Overload(_)
                | Self::GiveUp(_)
                | Self::ExecuteFirst(_)
                | Self::Refuse(_)
                | Self::TimeOut(_)
        )
    }
}

impl Machine for System {
    type Call = Never;
    type Message = Never;
    type Timer = Step;
    type Event = Never;
    type Durable = ();
    type Volatile = Volatile;

    fn boot(&self, (): &mut (), out: &mut Outbox<Self>) -> Volatile {
        let connection = Connection {
            pipeline: self.pipeline(),
            start: 0,
            next: 0,
            sending: 0,
            input: Vec::new(),
            job: None,
            replies: Vec::new(),
            held: None,
            is_closed: false,
        };
        let mut state = Volatile {
            sequencer: Sequencer::new(Limits {
                commands: COMMANDS_MAX,
                bytes: 0,
            }),
            log: Log::default(),
            connections: vec![connection; self.scripts.len()],
            received: BTreeSet::new(),
            due: BTreeSet::new(),
            has_new_jobs: false,
            faults: 0,
            steps: BTreeSet::new(),
        };
        self.set_timers(&mut state, out);
        state
    }

    fn on_call(&self, _: &mut State<Self>, call: Never, _: &mut Outbox<Self>) {
        match call {}
    }

    fn on_message(&self, _: &mut State<Self>, _: NodeId, message: Never, _: &mut Outbox<Self>) {
        match message {}
    }

    fn on_timer(&self, state: &mut State<Self>, step: Step, out: &mut Outbox<Self>) {
        let state = &mut state.volatile;
        state.steps.remove(&step);
        // A seeded bug may have changed the state since the timer was set.
        if self.possible_steps(state).contains(&step) {
            self.take(state, step);
        }
        self.set_timers(state, out);
    }

    fn delay(&self, _: &Step) -> Range<Duration> {
        Duration::from_millis(1)..Duration::from_millis(10)
    }
}
