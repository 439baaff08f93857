//! Clients that write at a steady rate while members restart, and the record of what they saw.
//!
//! A write begins every 5 ms, whether or not the earlier ones have been answered. A single write
//! that hangs therefore counts as a failed command, but not as a gap in service.
//!
//! A member of quorate that stops answers the commands that it has read, and closes the connection.
//! If a member ends or refuses a connection, the client repeats its write at another member, if it
//! has one, and stays there. It repeats nothing else. A command *fails* if it gets any other error,
//! if it gets no reply within five seconds, or if none of the client's members takes it.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::net::TcpStream;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard};
use std::thread;
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};

use crate::client::Writer;
use crate::network::MEMBERS;
use crate::ports::Ports;

/// The time between two writes, which is also the shortest gap that can be measured.
const INTERVAL: Duration = Duration::from_millis(5);
/// Each client has one connection. With this many, the rate holds through a gap of one second.
const CLIENTS: usize = 200;
/// The time after which a client gives a command up. This is the default of `etcdctl`.
const PATIENCE: Duration = Duration::from_secs(5);
/// The time in which the clients connect, before a scenario begins.
pub(crate) const WARM_UP: Duration = Duration::from_secs(1);

/// The members that the clients ask.
#[derive(Clone, Copy)]
pub(crate) enum Placement<'a> {
    /// The clients are spread over all members, and leave a member that stops.
    Anywhere,
    /// Each client asks only one of these members.
    Fixed(&'a [usize]),
}

impl Placement<'_> {
    /// The members of one client, in the order in which it tries them.
    fn members(self, client: usize) -> Vec<usize> {
        match self {
            Self::Anywhere => {
                let mut members: Vec<usize> = (0..MEMBERS).collect();
                members.rotate_left(client % MEMBERS);
                // The clients of a member that stops go to both others in equal numbers.
                members[1..].rotate_left(client % 2);
                members
            }
            Self::Fixed(members) => vec![members[client % members.len()]],
        }
    }
}

struct Command {
    sent: Instant,
    ended: Instant,
    /// The member that acknowledged the write, or the error.
    result: io::Result<usize>,
    /// Whether the command was sent to a member that was stopping, and then to another.
    was_repeated: bool,
}

/// The commands that have ended so far.
#[derive(Default)]
pub(crate) struct History(Mutex<Vec<Command>>);

/// The fate of the commands that were sent in some period.
pub(crate) struct Tally {
    pub(crate) failed: u32,
    pub(crate) text: String,
}

impl History {
    fn commands(&self) -> MutexGuard<'_, Vec<Command>> {
        self.0.lock().expect("nothing panics under this lock")
    }

    /// Whether one of `members` has acknowledged a write that was sent after `since`.
    pub(crate) fn has_served(&self, members: &[usize], since: Instant) -> bool {
        let commands = self.commands();
        let mut recent = commands.iter().rev().take_while(|it| it.ended >= since);
        recent.any(|it| it.sent >= since && it.is_acknowledged_by(members))
    }

    /// The longest part of a period in which none of `members` acknowledged a write, in seconds.
    pub(crate) fn longest_gap(&self, members: &[usize], period: &Range<Instant>) -> f64 {
        let commands = self.commands();
        let acknowledged = commands.iter().filter(|it| it.is_acknowledged_by(members));
        let mut times: Vec<Instant> = acknowledged.map(|it| it.ended).collect();
        times.retain(|time| period.contains(time));
        times.extend([period.start, period.end]);
        times.sort();
        let gaps = times.windows(2).map(|pair| pair[1] - pair[0]);
        gaps.max().unwrap_or_default().as_secs_f64()
    }

    pub(crate) fn tally(&self, period: &Range<Instant>) -> Tally {
        let (mut sent, mut failed, mut repeated) = (0, 0, 0);
        let mut errors = BTreeMap::<String, u32>::new();
        let commands = self.commands();
        for command in commands.iter().filter(|it| period.contains(&it.sent)) {
            sent += 1;
            match &command.result {
                Ok(_) => repeated += u32::from(command.was_repeated),
                Err(error) => {
                    failed += 1;
                    *errors.entry(error.to_string()).or_default() += 1;
                }
            }
        }
        let mut text = format!("{failed} of {sent} commands failed");
        if let Some((error, count)) = errors.iter().max_by_key(|(_, count)| **count) {
            text += &format!(" ({count} with `{error:.40}`)");
        }
        if repeated > 0 {
            text += &format!(", and {repeated} were repeated at another member");
        }
        Tally { failed, text }
    }
}

impl Command {
    fn is_acknowledged_by(&self, members: &[usize]) -> bool {
        self.result.as_ref().is_ok_and(|id| members.contains(id))
    }
}

struct Connection {
    writer: Writer,
    /// A second handle of the writer's socket.
    socket: TcpStream,
}

impl Connection {
    fn open(ports: &Ports<'_>, member: usize) -> io::Result<Self> {
        let socket = ports.connect(member, PATIENCE)?;
        let writer = ports.writer_on(socket.try_clone()?)?;
        Ok(Self { writer, socket })
    }

    /// Whether the member has left the connection open. Pools of connections check this too.
    fn is_open(&self) -> bool {
        let mut polled = [PollFd::new(&self.socket, PollFlags::RDHUP)];
        poll(&mut polled, Some(&Timespec::default())) == Ok(0)
    }
}

struct Client<'a> {
    ports: &'a Ports<'a>,
    /// The client asks the first of these members.
    members: Vec<usize>,
    connection: Option<Connection>,
    value: Vec<u8>,
}

impl Client<'_> {
    /// Connects to the first member that accepts, so that the client does not later find its way
    /// to a member that was down at the beginning and is not ready yet.
    fn connect(&mut self) {
        for _ in 0..self.members.len() {
            self.connection = Connection::open(self.ports, self.members[0]).ok();
            if self.connection.is_some() {
                return;
            }
            self.members.rotate_left(1);
        }
    }

    fn write(&mut self) -> Command {
        let key = format!("{:016x}", fastrand::u64(..));
        fastrand::fill(&mut self.value);
        let sent = Instant::now();
        let mut was_repeated = false;
        let mut untried = self.members.len();
        let result = loop {
            let member = self.members[0];
            untried -= 1;
            let kept = self.connection.take().filter(Connection::is_open);
            let connection = kept.map_or_else(|| Connection::open(self.ports, member), Ok);
            let is_connected = connection.is_ok();
            let result = connection.and_then(|mut connection| {
                connection.writer.set(&key, &self.value)?;
                // After a failure, a late reply could still arrive, so the connection is not kept.
                self.connection = Some(connection);
                Ok(member)
            });
            match result {
                Err(error) if is_farewell(&error) && untried > 0 => {
                    was_repeated |= is_connected;
                    self.members.rotate_left(1);
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    break Err(io::Error::other("no reply in time"));
                }
                result => break result,
            }
        };
        Command {
            sent,
            ended: Instant::now(),
            result,
            was_repeated,
        }
    }
}

/// Whether an error says that the member has stopped, or is about to.
fn is_farewell(error: &io::Error) -> bool {
    use ErrorKind::{BrokenPipe, ConnectionRefused, ConnectionReset, UnexpectedEof};
    let text = error.to_string();
    // No present member sends this reply. It counts as a closed connection only so that older
    // commits, such as 4c384cc1, can be measured.
    let is_old_refusal = text.starts_with("-BUSY") && text.contains("is stopping");
    [
        BrokenPipe,
        ConnectionRefused,
        ConnectionReset,
        UnexpectedEof,
    ]
    .contains(&error.kind())
        || is_old_refusal
}

/// Runs `scenario` on this thread while the clients write. The returned history also has the
/// commands that outlasted the scenario.
pub(crate) fn during<T>(
    ports: &Ports<'_>,
    placement: Placement<'_>,
    value_bytes: usize,
    scenario: impl FnOnce(&History) -> io::Result<T>,
) -> io::Result<(T, History)> {
    let history = History::default();
    let is_over = AtomicBool::new(false);
    let due = Mutex::new(Instant::now());
    // One idle client sleeps with the lock until the next write is due, and the others queue.
    let await_turn = || {
        let mut due = due.lock().expect("nothing panics under this lock");
        if is_over.load(Ordering::Relaxed) {
            return false;
        }
        thread::sleep(due.saturating_duration_since(Instant::now()));
        *due = Instant::now().max(*due + INTERVAL);
        true
    };
    let run_client = |id| {
        let mut client = Client {
            ports,
            members: placement.members(id),
            connection: None,
            value: vec![0; value_bytes],
        };
        client.connect();
        while await_turn() {
            let command = client.write();
            history.commands().push(command);
        }
    };
    let result = thread::scope(|scope| {
        for id in 0..CLIENTS {
            scope.spawn(move || run_client(id));
        }
        thread::sleep(WARM_UP);
        let result = scenario(&history);
        is_over.store(true, Ordering::Relaxed);
        result
    });
    Ok((result?, history))
}
